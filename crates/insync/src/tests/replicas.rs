//! Which replicas a master chooses for its set, and how soon it gives one up (rule 8).

use super::*;

/// A with B in its set, and C as a spare.
pub(super) fn with_spare() -> Stage {
    let mut stage = Stage::pair(ONE);
    stage.pass(20, &[B, C]);
    assert_eq!(stage.wanted(), None);
    stage
}

pub(super) fn receipt_of(stage: &mut Stage, copy: CopyId) -> &mut Receipt {
    stage
        .links
        .iter_mut()
        .filter_map(|link| link.receipt.as_mut())
        .find(|receipt| receipt.copy == copy)
        .unwrap()
}

#[test]
fn a_replica_whose_link_stays_closed_leaves_after_50_ms() {
    let mut stage = Stage::pair(ONE);
    stage.links.clear();
    stage.settle();
    assert_eq!(stage.member.tick_ms(stage.now), Some(50));
    stage.pass(40, &[]);
    assert_eq!(stage.wanted(), None);
    stage.pass(10, &[]);
    assert_eq!(stage.wanted(), Some(set(&[A])));
    stage.ack(B, stage.end);
    assert_eq!(stage.wanted(), None, "it has connected again");
}

#[test]
fn a_replica_on_a_silent_host_leaves_once_it_lags_and_only_until_it_acknowledges() {
    let mut stage = Stage::pair(ONE);
    stage.pass(20, &[B]);
    stage.order(1, Step::SilentHost(B)).unwrap();
    stage.command(30);
    stage.pass(190, &[]);
    assert_eq!(stage.wanted(), None);
    stage.pass(20, &[]);
    assert_eq!(stage.wanted(), Some(set(&[A])));
    stage.ack(B, stage.end);
    stage.command(30);
    stage.pass(210, &[]);
    assert_eq!(stage.wanted(), None, "the verdict has ended");
}

#[test]
fn the_last_replica_in_another_zone_keeps_its_place_on_a_silent_host() {
    let mut stage = Stage::pair(ONE);
    stage.member.set_zone("here", 1);
    receipt_of(&mut stage, B).zone = crate::Zone::named("there");
    stage.settle();
    stage.order(1, Step::SilentHost(B)).unwrap();
    stage.command(30);
    stage.pass(T - 10, &[]);
    assert_eq!(stage.wanted(), None);
}

#[test]
fn one_of_two_replicas_in_another_zone_keeps_its_place_when_both_hosts_are_silent() {
    let mut stage = Stage::started(true, Settings { target: 2, ..ONE });
    stage.order(1, Step::Ask(set(&[A, B, C]), None)).unwrap();
    stage.tell(1, &[A, B, C], 0).unwrap();
    stage.member.set_zone("here", 1);
    for replica in [B, C] {
        stage.ack(replica, stage.end);
        receipt_of(&mut stage, replica).zone = crate::Zone::named("there");
    }
    stage.settle();
    for replica in [B, C, B, C] {
        stage.order(1, Step::SilentHost(replica)).unwrap();
    }
    stage.command(30);
    stage.pass(T - 10, &[]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])));
}

#[test]
fn a_closed_link_takes_the_set_below_its_minimum_only_after_the_timeout() {
    let mut stage = Stage::pair(Settings { min: 1, ..ONE });
    stage.links.clear();
    stage.command(30);
    stage.pass(T - 10, &[]);
    assert_eq!(stage.wanted(), None);
    stage.pass(10, &[]);
    assert_eq!(stage.wanted(), Some(set(&[A])));
}

#[test]
fn a_member_has_the_whole_timeout_to_connect_to_a_new_master() {
    let mut stage = Stage::started(true, ONE);
    stage.order(1, Step::Ask(set(&[A, B]), None)).unwrap();
    stage.tell(1, &[A, B], 0).unwrap();
    stage.pass(T - 10, &[]);
    assert_eq!(stage.wanted(), None);
}

#[test]
fn a_lagging_replica_gives_way_early_only_to_a_spare_that_has_everything() {
    let mut stage = with_spare();
    stage.command(30);
    stage.pass(190, &[C]);
    assert_eq!(stage.wanted(), None);
    stage.pass(20, &[C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])));

    let mut stage = with_spare();
    stage.command(30);
    stage.pass(T - 10, &[]);
    assert_eq!(stage.wanted(), None, "the spare lags too");
}

#[test]
fn a_replica_that_catches_up_only_when_a_spare_has_joined_still_gives_way() {
    let mut stage = with_spare();
    stage.command(30);
    stage.pass(210, &[C]);
    stage.pass(10, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])));
    stage.tell(2, &[A, C], 0).unwrap();
    stage.pass(T, &[B, C]);
    assert_eq!(stage.wanted(), None);
}

#[test]
fn a_sick_replica_leaves_for_a_healthy_spare_and_for_no_other() {
    let mut stage = with_spare();
    receipt_of(&mut stage, B).is_sick = true;
    receipt_of(&mut stage, C).is_sick = true;
    stage.pass(T, &[B, C]);
    assert_eq!(stage.wanted(), None);
    receipt_of(&mut stage, C).is_sick = false;
    stage.pass(10, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])));
    stage.tell(2, &[A, C], 0).unwrap();
    receipt_of(&mut stage, B).is_sick = false;
    stage.pass(T, &[B, C]);
    assert_eq!(stage.wanted(), None, "of two equal replicas the member stays");
}

#[test]
fn the_set_spreads_over_zones_and_hosts() {
    let mut stage = with_spare();
    stage.member.set_zone("a", 1);
    receipt_of(&mut stage, B).zone = Zone::named("a");
    stage.pass(10, &[B, C]);
    assert_eq!(stage.wanted(), None, "C may be in the same zone");
    receipt_of(&mut stage, C).zone = Zone::named("b");
    stage.pass(10, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])));

    let mut stage = with_spare();
    stage.links[0].shares_host = true;
    stage.pass(10, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])));
}

#[test]
fn a_sick_master_wakes_the_sentinels_also_without_a_set() {
    let mut stage = Stage::started(true, Settings::default());
    stage.member.set_sickness(Some(Sickness::DiskHangs));
    assert!(!stage.member.is_idle());
    stage.settle();
    assert_eq!((stage.wanted(), stage.wakes), (None, 1));
    stage.member.set_sickness(None);
    stage.settle();
    assert!(stage.member.is_idle());
}

#[test]
fn a_copy_that_returns_from_a_power_cut_is_another_one_with_the_same_file() {
    let copy = CopyId(0x1234_5678_0000_000a);
    for random in [CopyId(0), CopyId(u64::MAX), copy] {
        let returned = copy.after_power_cut(random);
        assert!(returned != copy && returned.has_file_of(copy) && !A.has_file_of(copy));
    }
}

#[test]
fn a_slow_replica_on_another_host_comes_back_ever_more_rarely() {
    let mut stage = with_spare();
    let waits = [2, 4, 6].map(|epoch| join_and_lag(&mut stage, epoch));
    assert_eq!(waits, [10, 2000, 4000]);
    stage.pass(T + 10, &[B, C]);
    stage.command(30);
    stage.pass(210, &[C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])), "it is still better than a replica that hangs");
}

#[test]
fn a_replica_that_reconnects_just_before_it_is_dropped_joins_again_at_once() {
    let mut stage = Stage::pair(ONE);
    stage.links.clear();
    stage.pass(70, &[]);
    stage.ack(B, stage.end);
    stage.tell(2, &[A], 0).unwrap();
    stage.pass(10, &[B]);
    assert_eq!(stage.wanted(), Some(set(&[A, B])));
}

#[test]
fn a_sick_master_adds_the_spare_that_its_successor_needs_for_the_minimum() {
    let mut stage = Stage::pair(Settings { min: 1, ..ONE });
    stage.member.set_sickness(Some(Sickness::DiskHangs));
    stage.pass(10, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, B, C])));
}

/// Lets C, which is on another host than A and B, join the set and lose its place for lagging. Returns how long it waited to join.
fn join_and_lag(stage: &mut Stage, epoch: u64) -> Ms {
    stage.links.iter_mut().for_each(|link| link.shares_host = link.address == "b:1");
    let began = stage.now;
    while stage.wanted().is_none() {
        stage.pass(10, &[B, C]);
    }
    let waited_ms = stage.now - began;
    stage.tell(epoch, &[A, C], 0).unwrap();
    stage.pass(10, &[B, C]);
    stage.command(30);
    stage.pass(200, &[B]);
    assert_eq!(stage.wanted(), Some(set(&[A, B])));
    stage.tell(epoch + 1, &[A, B], 0).unwrap();
    waited_ms
}

#[test]
fn a_spare_that_keeps_lagging_does_not_take_turns_with_a_member_that_lags() {
    let mut stage = with_spare();
    for epoch in [2, 4, 6, 8, 10] {
        join_and_lag(&mut stage, epoch);
    }
    stage.pass(T + 10, &[B, C]);
    stage.command(30);
    stage.pass(210, &[C]);
    assert_eq!(stage.wanted(), None);
    stage.pass(T, &[C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])), "it still replaces one that hangs");
}

#[test]
fn a_long_probation_keeps_no_sick_replica_in_the_set() {
    let mut stage = with_spare();
    for epoch in [2, 4, 6, 8] {
        join_and_lag(&mut stage, epoch);
    }
    receipt_of(&mut stage, B).is_sick = true;
    stage.pass(2010, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, C])));
}

#[test]
fn a_probation_that_ended_long_ago_does_not_lengthen_the_next() {
    let mut stage = with_spare();
    join_and_lag(&mut stage, 2);
    stage.pass(610_000, &[B, C]);
    assert_eq!([4, 6].map(|epoch| join_and_lag(&mut stage, epoch)), [0, 2000]);
}
