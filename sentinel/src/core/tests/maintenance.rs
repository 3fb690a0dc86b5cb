//! The pause of automatic failover, and a coordinated failover to a named replica.

use super::returned::history;
use super::solo::{Solo, master_info, node, replica_info};

/// The time of day at which the tests begin, in seconds since 1970.
const TODAY: u64 = 1_800_000_000;

/// A Sentinel that was started with a pause of 15 seconds in its file.
fn paused() -> Solo {
    let mut solo = Solo::new(3, 2, &[&format!("failover-paused-until m {}", TODAY + 15)]);
    solo.core.set_wall_clock(solo.now, TODAY * 1000);
    solo
}

fn promoted(solo: &mut Solo) -> Vec<usize> {
    solo.elect(2, solo.core.failover_epoch("m").unwrap());
    solo.run(100);
    (1..3).filter(|n| !solo.sent_to(&node(*n), "SLAVEOF NO ONE").is_empty()).collect()
}

fn keeps_pause(solo: &Solo) -> bool {
    solo.lines.iter().any(|line| line.contains("failover-paused-until"))
}

#[test]
fn a_dead_master_is_replaced_only_when_the_pause_is_over() {
    let mut solo = paused();
    let start = solo.now;
    solo.kill(&node(0));
    solo.agree(2);
    solo.run(14_000);
    assert_eq!((solo.count("+sdown"), solo.count("+odown")), (1, 0));
    assert_eq!(solo.asked(0, "*").0, 0, "a Sentinel without the pause gets no quorum");
    assert_eq!(solo.run_to("-failover-paused"), start + 15_000);
    assert_eq!((solo.count("+odown"), solo.asked(0, "*").0), (1, 1));
    assert!(!keeps_pause(&solo) && solo.field("failover-paused-until").is_none());
}

#[test]
fn a_pause_is_set_shown_saved_and_lifted() {
    let mut solo = Solo::new(3, 2, &[]);
    solo.core.set_wall_clock(solo.now, TODAY * 1000);
    let set = |solo: &mut Solo, value: &str| {
        let reply = solo.ask(&["SENTINEL", "SET", "m", "failover-paused-until", value]).unwrap();
        solo.run(10);
        reply.error_text().is_none()
    };
    let until = (TODAY + 60).to_string();
    for wrong in ["-1", "soon", &format!("{until}000")] {
        assert!(!set(&mut solo, wrong), "{wrong}");
    }
    assert!(set(&mut solo, &until) && keeps_pause(&solo));
    assert_eq!(solo.field("failover-paused-until"), Some(until));
    assert!(set(&mut solo, "0") && !keeps_pause(&solo));
}

#[test]
fn a_master_that_forgot_is_replaced_in_a_pause() {
    let mut solo = paused();
    let holding = replica_info(2, 0, 900).replace("status:up", "status:down") + &history('a', None);
    solo.infos.insert(node(2), holding + "master_sync_held:master-forgot\r\n");
    solo.answers.clear();
    solo.run_to("+try-failover");
    assert_eq!(promoted(&mut solo), [2]);
    assert_eq!(solo.count("-failover-paused"), 0);
}

#[test]
fn the_named_replica_is_promoted_although_another_ranks_first() {
    for (to, expected) in [(&["TO", "10.0.0.2", "6379"][..], 2), (&[], 1)] {
        let mut solo = paused();
        solo.answers.clear();
        solo.ask(&[&["SENTINEL", "FAILOVER", "m", "COORDINATED"], to].concat());
        assert_eq!(promoted(&mut solo), [expected]);
    }
}

#[test]
fn the_pause_of_writes_outlasts_a_stall_of_the_leader_but_not_a_replica_that_lags() {
    let mut solo = Solo::new(2, 2, &["down-after-milliseconds m 30000"]);
    solo.infos.insert(node(0), master_info(0, 200));
    solo.answers.clear();
    solo.ask(&["SENTINEL", "FAILOVER", "m", "COORDINATED"]);
    solo.elect(2, 1);
    solo.run_to("-failover-abort-slave-timeout");
    let paused_at = solo.sent_to(&node(0), "CLIENT PAUSE 4000 WRITE")[0];
    assert_eq!(solo.sent_to(&node(0), "CLIENT UNPAUSE"), [paused_at + 750]);
}

#[test]
fn no_other_replica_takes_the_place_of_the_named_one() {
    let mut solo = Solo::new(3, 2, &[]);
    solo.answers.clear();
    let mut refusal = |host: &str, port: &str| {
        let reply = solo.ask(&["SENTINEL", "FAILOVER", "m", "COORDINATED", "TO", host, port]).unwrap();
        String::from_utf8_lossy(reply.error_text().unwrap_or_default()).into_owned()
    };
    assert!(refusal(&node(0), "6379").contains("is no replica of"));
    assert!(refusal(&node(2), "port").contains("is no replica of"));
    assert_eq!(refusal(&node(2), "6379"), "");
    assert!(refusal(&node(1), "6379").starts_with("INPROG"));
    solo.kill(&node(2));
    assert_eq!(promoted(&mut solo), [0; 0]);
    assert_eq!(solo.count("-failover-abort-no-good-slave"), 1);
}
