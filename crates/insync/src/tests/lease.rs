//! The lease on reads, and the successor's wait (rule 9).

use super::*;

/// A as a replica in epoch 3 that has just been fed, and has heard these heartbeats.
fn replica(beats: &[(u64, Option<Ms>)]) -> Stage {
    let mut stage = Stage::started(false, ONE);
    assert!(stage.member.greeted(terms(3)));
    for &(epoch, lease_ms) in beats {
        stage.member.heard(Beat { terms: terms(epoch), lease_ms, vouched: 0 });
    }
    (stage.now, stage.end) = (5000, 70);
    stage.settle();
    stage
}

/// Promotes A, and returns how long its first reply waits.
fn wait_of(mut stage: Stage) -> Ms {
    stage.order(9, Step::Ask(set(&[A]), None)).unwrap();
    stage.tell(9, &[A], 2 * T).unwrap();
    let (write, began) = (stage.command(30), stage.now);
    while write > stage.kept {
        stage.pass(10, &[]);
    }
    stage.now - began
}

#[test]
fn a_successor_waits_for_the_lease_that_its_last_master_named() {
    assert_eq!(wait_of(replica(&[(3, Some(300)), (3, Some(50))])), 50);
    assert_eq!(wait_of(replica(&[(3, Some(50)), (4, Some(300))])), 300);
}

#[test]
fn a_successor_waits_for_two_timeouts_unless_it_knows_the_lease() {
    assert_eq!(wait_of(replica(&[(3, None)])), 2 * T, "a heartbeat from an older file");
    assert_eq!(wait_of(replica(&[(2, Some(50))])), 2 * T, "a former master's heartbeat, out of the backlog");
    assert_eq!(wait_of(replica(&[(3, Some(u64::MAX))])), 2 * T, "no master names such a lease");
    let mut reconnected = replica(&[(3, Some(50))]);
    assert!(reconnected.member.greeted(terms(4)));
    assert_eq!(wait_of(reconnected), 2 * T);
}

#[test]
fn a_master_names_the_rest_of_its_own_wait() {
    let mut stage = replica(&[]);
    stage.order(4, Step::Ask(set(&[A, B]), None)).unwrap();
    stage.tell(4, &[A, B], 2 * T).unwrap();
    assert!(stage.lease_ms > Some(2 * T));
    stage.pass(T, &[B]);
    assert!(stage.lease_ms > Some(T));
    stage.pass(T, &[B]);
    assert_eq!(stage.lease_ms, Some(50));
}

#[test]
fn an_idle_master_asks_its_set_once_for_the_reads_of_a_lease() {
    let mut stage = Stage::pair(ONE);
    stage.pass(40, &[B]);
    assert!(stage.command(0) <= stage.kept);
    stage.pass(10, &[B]);
    let (first, end) = (stage.command(0), stage.end);
    assert!(first > stage.kept && stage.command(0) == end && stage.end == end);
    stage.ack(B, end);
    stage.pass(30, &[B]);
    assert!(stage.command(0) <= stage.kept);
}

#[test]
fn the_lease_grows_with_a_lasting_round_trip_but_not_with_one_delay() {
    let mut stage = Stage::pair(ONE);
    stage.command(30);
    stage.pass(150, &[]);
    stage.pass(T, &[B]);
    assert_eq!(stage.lease_ms, Some(50));
    for _ in 0..200 {
        let end = stage.command(30).min(stage.end);
        stage.pass(20, &[]);
        stage.ack(B, end);
    }
    assert_eq!(stage.lease_ms, Some(200));
    stage.command(30);
    stage.ack(B, stage.end);
    assert_eq!(stage.lease_ms, Some(50));
}
