//! The replica in another zone, and `min-sync-zones` (rules 8 and 13).

use super::replicas::{receipt_of, with_spare};
use super::*;

/// A in zone "a" with B in its set and C as a spare, which are in the zones `of`.
fn in_zones(of: [&str; 2], min_zones: u32) -> Stage {
    let mut stage = with_spare();
    stage.member.set_zone("a", min_zones);
    receipt_of(&mut stage, B).zone = Zone::named(of[0]);
    receipt_of(&mut stage, C).zone = Zone::named(of[1]);
    stage.settle();
    stage
}

#[test]
fn the_far_replica_gives_way_early_only_to_another_one() {
    for (zone_of_spare, leaves_after_ms) in [("a", T), ("b", 200), ("c", 200)] {
        let mut stage = in_zones(["b", zone_of_spare], 1);
        stage.command(30);
        stage.pass(leaves_after_ms - 10, &[C]);
        assert_eq!(stage.wanted(), None, "{zone_of_spare}");
        stage.pass(20, &[C]);
        assert_eq!(stage.wanted(), Some(set(&[A, C])), "{zone_of_spare}");
    }
}

#[test]
fn the_far_replica_returns_as_soon_as_it_is_prompt_however_often_it_has_left() {
    let mut stage = in_zones(["b", "a"], 1);
    for epoch in [2, 4, 6] {
        stage.command(30);
        stage.pass(T + 10, &[C]);
        stage.tell(epoch, &[A, C], 0).unwrap();
        stage.pass(T, &[C]);
        assert_eq!((stage.wanted(), stage.member.status().zones), (None, Some(1)));
        // The line takes 80 ms, and clients write meanwhile.
        let mut ends = vec![stage.end; 8];
        for at in 0..9 {
            stage.command(30);
            ends.push(stage.end);
            stage.pass(10, &[C]);
            stage.ack(B, ends[at]);
        }
        assert_eq!(stage.wanted(), Some(set(&[A, B])));
        stage.tell(epoch + 1, &[A, B], 0).unwrap();
        stage.pass(10, &[B, C]);
        assert_eq!((stage.wanted(), stage.member.status().zones), (None, Some(2)));
    }
}

#[test]
fn a_replica_that_is_too_far_to_join_tries_only_once() {
    let mut stage = in_zones(["a", "b"], 1);
    stage.links.retain(|link| link.address == "b:1");
    stage.tell(2, &[A, B], 0).unwrap();
    let old_end = stage.end;
    stage.pass(T, &[B]);
    // Each acknowledgement takes more than T/2, and yet leaves the replica less than T/2 behind the next heartbeat.
    let (mut ends, mut attempts, mut was_waiting) = (vec![old_end; 30], 0, false);
    for at in 0..500 {
        stage.pass(10, &[B]);
        ends.push(stage.end);
        let receipt = Receipt { zone: Zone::named("b"), ..Receipt::new(C, ends[at]) };
        stage.links.retain(|link| link.address == "b:1");
        stage.links.push(Link { address: "c:1", receipt: Some(receipt), shares_host: false });
        stage.settle();
        let is_waiting = stage.member.status().unacknowledged_bytes > 0;
        attempts += u32::from(is_waiting && !was_waiting);
        was_waiting = is_waiting;
    }
    assert!(attempts == 1 && !was_waiting, "{attempts}");
}

#[test]
fn a_far_replica_that_is_sick_or_gone_stays_only_if_writes_depend_on_it() {
    let faults: [fn(&mut Stage); 2] = [
        |stage| receipt_of(stage, B).is_sick = true,
        |stage| stage.links.retain(|link| link.address != "b:1"),
    ];
    for fault in faults {
        for (min_zones, wanted) in [(1, Some(set(&[A, C]))), (2, None)] {
            let mut stage = in_zones(["b", "a"], min_zones);
            fault(&mut stage);
            stage.pass(100, &[C]);
            assert_eq!(stage.wanted(), wanted);
        }
    }
}

#[test]
fn a_set_in_one_zone_fails_the_waiting_replies_and_takes_no_writes_until_it_spans_two() {
    let mut stage = in_zones(["b", "a"], 2);
    let place = stage.command(30);
    stage.pass(T + 10, &[C]);
    assert_eq!((stage.voids, stage.member.may_write(|| 0)), (0, Ok(())));
    stage.tell(2, &[A, C], 0).unwrap();
    assert_eq!((stage.voids, stage.member.may_write(|| 0)), (1, Err(Refusal::TooFewZones)));
    assert!(stage.member.may_serve().is_ok() && stage.member.vouched() < place && stage.member.lacks_zone());
    stage.pass(10, &[B, C]);
    assert_eq!(stage.member.may_write(|| 0), Err(Refusal::TooFewZones), "no record names the replica yet");
    stage.tell(3, &[A, B], 0).unwrap();
    assert_eq!((stage.voids, stage.member.may_write(|| 0)), (1, Ok(())));
    assert!(stage.member.vouched() >= place && !stage.member.lacks_zone());
}

#[test]
fn a_new_master_takes_writes_before_it_knows_its_members_zones_and_replies_only_if_they_differ() {
    for (own, other, voids) in [("a", "b", 0), ("a", "a", 1), ("a", "", 1), ("", "b", 1)] {
        let mut stage = Stage::started(true, ONE);
        stage.member.set_zone(own, 2);
        stage.order(1, Step::Ask(set(&[A, B]), None)).unwrap();
        stage.tell(1, &[A, B], 0).unwrap();
        assert_eq!(stage.member.may_write(|| 0), Ok(()));
        let place = stage.command(30);
        let receipt = Receipt { zone: Zone::named(other), ..Receipt::new(B, stage.end) };
        stage.links.push(Link { address: "b:1", receipt: Some(receipt), shares_host: false });
        stage.member.update(stage.now, &Facts { end: stage.end, paused: false, links: &stage.links });
        let mut outputs = std::iter::from_fn(|| stage.member.poll_output());
        let first = outputs.find(|output| matches!(output, Output::Void | Output::Kept(_)));
        assert_eq!(first, Some(if voids > 0 { Output::Void } else { Output::Kept(place) }), "{own}, {other}");
    }
}

#[test]
fn a_master_that_needs_a_successor_and_a_second_zone_adds_all_spares() {
    let mut stage = in_zones(["b", "a"], 2);
    stage.member.set_sickness(Some(Sickness::DiskHangs));
    stage.pass(10, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, B, C])));
}
