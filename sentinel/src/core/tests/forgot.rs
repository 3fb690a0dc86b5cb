//! A master that was restarted with less data, and replicas that hold back against it.

use redoubt_wire::resp::value::Value;

use super::returned::history;
use super::safety::{confirmations, done};
use super::solo::{OWN_ID, REDOUBT_NODE, Solo, master_info, node, peer, peer_id, replica_info};

const WATCH: &str = "PUBLISH __sentinel__:watch";
/// The lines that a redoubt-node adds to its INFO when a replica has told it that it forgot writes.
const TOLD: &str = "master_rejoin_guard:waiting\r\nmaster_forgot:1\r\n";

/// INFO of a replica of history `a` that has lost its link.
fn cut_off(n: usize, offset: u64) -> String {
    replica_info(n, 0, offset).replace("status:up", "status:down") + &history('a', None)
}

fn holding(n: usize, offset: u64) -> String {
    cut_off(n, offset) + "master_sync_held:master-forgot\r\n"
}

/// INFO of a replica that has copied the restarted master, and has the best priority.
fn copied(n: usize) -> String {
    replica_info(n, 0, 5_000).replace("priority:100", "priority:1") + &history('b', None)
}

/// INFO of the master in its second run, in which it has taken writes.
fn restarted(more: &str) -> String {
    master_info(9, 2_000) + &history('b', None) + more
}

/// A test setup whose master, of history `a`, was restarted empty a moment ago. No replica has noticed the loss yet.
fn after_restart() -> Solo {
    let mut solo = Solo::new(3, 2, &["failover-timeout m 20000"]);
    solo.infos.insert(node(0), master_info(0, 900) + &history('a', None));
    for n in 1..3 {
        solo.infos.insert(node(n), replica_info(n, 0, 900) + &history('a', None));
    }
    solo.run(11_000);
    solo.infos.insert(node(0), restarted(""));
    solo.reset(&node(0));
    solo.run(300);
    solo.answers.clear();
    solo
}

/// Lets the Sentinel run for election and win, and returns the nodes that it promotes.
fn promoted(solo: &mut Solo) -> Vec<usize> {
    solo.run_to("+try-failover");
    solo.elect(2, solo.core.failover_epoch("m").unwrap());
    solo.run(300);
    (1..3).filter(|n| !solo.sent_to(&node(*n), "SLAVEOF NO ONE").is_empty()).collect()
}

/// Lets seconds pass in which the other Sentinels agree with our configuration.
fn run_in_agreement(solo: &mut Solo, seconds: u64) {
    for _ in 0..seconds {
        solo.hello(0, 0, 0, 0);
        solo.hello(1, 0, 0, 0);
        solo.run(1_000);
    }
}

#[test]
fn each_node_hears_once_on_each_connection_that_it_is_supervised() {
    let mut solo = Solo::new(2, 2, &[]);
    solo.run(30_000);
    assert_eq!(solo.last_to(&node(1), WATCH), Some(format!("{WATCH} {OWN_ID}")));
    solo.reset(&node(1));
    solo.run(100);
    assert_eq!([node(0), node(1), peer(0)].map(|ip| solo.sent_to(&ip, WATCH).len()), [1, 2, 0]);
}

#[test]
fn only_a_redoubt_node_that_refuses_to_hear_of_supervision_is_warned_of_and_told_again() {
    let mut solo = Solo::new(3, 2, &[]);
    solo.infos.insert(node(1), replica_info(1, 0, 100) + REDOUBT_NODE);
    for n in 1..3 {
        solo.replies.insert(format!("{} {WATCH}", node(n)), Value::Error(b"NOPERM no".to_vec()));
        solo.reset(&node(n));
    }
    solo.run(25_000);
    assert_eq!([1, 2].map(|n| solo.sent_to(&node(n), WATCH).len()), [4, 2]);
    let warnings: Vec<_> = solo.warnings.iter().filter(|text| text.contains(WATCH)).collect();
    assert!(matches!(warnings[..], [text] if text.contains("&__sentinel__:*")), "{warnings:?}");
}

#[test]
fn a_replica_that_holds_back_replaces_its_master_at_once_and_one_that_copied_it_never() {
    // Test with and without the rejoin guard: a master that is a redis-server shows none.
    for guard in ["", TOLD] {
        let mut solo = after_restart();
        solo.infos.insert(node(0), restarted(guard));
        solo.infos.insert(node(1), copied(1));
        solo.infos.insert(node(2), holding(2, 900));
        let since = solo.now;
        assert_eq!(promoted(&mut solo), [2], "{guard}");
        assert!(solo.at("+try-failover").unwrap() - since < 200);
        assert!(confirmations(&solo).is_empty());
    }
}

#[test]
fn a_hold_is_enough_for_a_sentinel_that_never_saw_the_old_master() {
    let mut solo = Solo::new(3, 2, &[]);
    solo.infos.insert(node(1), copied(1));
    solo.infos.insert(node(2), holding(2, 900));
    solo.answers.clear();
    assert_eq!(promoted(&mut solo), [2]);
}

#[test]
fn a_replica_that_is_further_than_the_holder_wins_unless_it_is_being_overwritten() {
    for (more, best) in [("", 1), ("master_sync_in_progress:1\r\n", 2)] {
        let mut solo = after_restart();
        solo.infos.insert(node(1), cut_off(1, 950) + more);
        solo.infos.insert(node(2), holding(2, 900));
        assert_eq!(promoted(&mut solo), [best]);
    }
}

#[test]
fn a_master_that_forgot_and_dies_is_replaced_by_the_holder_however_long_its_link_is_down() {
    let mut solo = after_restart();
    solo.kill(&node(0));
    solo.agree(2);
    solo.infos.insert(node(1), copied(1));
    solo.infos.insert(node(2), holding(2, 900) + "master_link_down_since_seconds:50\r\n");
    solo.answer_all();
    solo.run_to("+odown");
    solo.answers.clear();
    assert_eq!(promoted(&mut solo), [2]);
}

#[test]
fn if_master_and_holder_die_only_a_replica_of_the_old_history_takes_over() {
    for (other, expected) in [(cut_off(1, 890), vec![1]), (copied(1), vec![])] {
        let mut solo = after_restart();
        solo.kill(&node(0));
        solo.infos.insert(node(1), other);
        solo.infos.insert(node(2), holding(2, 900));
        solo.run(200);
        solo.kill(&node(2));
        solo.agree(2);
        solo.answer_all();
        solo.run_to("+odown");
        solo.answers.clear();
        assert_eq!(promoted(&mut solo), expected);
    }
}

#[test]
fn a_hold_counts_no_more_once_its_master_was_promoted_anew() {
    let mut solo = after_restart();
    solo.infos.insert(node(2), holding(2, 900));
    solo.run_to("+try-failover");
    solo.infos.insert(node(2), master_info(2, 900) + &history('c', Some(('a', 900))));
    solo.run(200);
    // The other Sentinels have replaced the master, and later made it the master again.
    solo.hello(1, 5, 0, 5);
    solo.run(5_000);
    assert_eq!(solo.count("+try-failover"), 1);
}

#[test]
fn a_restored_master_is_confirmed_and_never_overtaken() {
    let mut solo = after_restart();
    solo.infos.insert(node(0), restarted("master_restored:1\r\nmaster_rejoin_guard:waiting\r\n"));
    solo.run(200);
    solo.infos.insert(node(1), holding(1, 9_000));
    solo.answers = (0..2).map(|n| (peer(n), (0, "*".into(), 0))).collect();
    solo.answer_all();
    run_in_agreement(&mut solo, 5);
    assert!(!confirmations(&solo).is_empty());
    assert_eq!(solo.count("+try-failover"), 0);
}

#[test]
fn a_hold_that_outlasts_a_confirmation_counts_only_if_it_goes_on() {
    let mut solo = after_restart();
    (1..3).for_each(|n| solo.kill(&node(n)));
    solo.infos.insert(node(0), restarted(TOLD));
    solo.run(200);
    // An operator confirms the master, and the replica does not know that yet.
    solo.infos.insert(node(0), restarted(""));
    solo.run(200);
    solo.infos.insert(node(2), holding(2, 900));
    solo.up.insert(node(2));
    solo.run(2_000);
    assert_eq!(solo.count("+try-failover"), 0);
    assert_eq!(promoted(&mut solo), [2]);
}

#[test]
fn a_sentinel_that_does_not_know_the_holder_does_not_confirm_the_master_before_failover_timeout() {
    let mut solo = Solo::new(1, 0, &["failover-timeout m 20000"]);
    solo.infos.insert(node(0), restarted(TOLD));
    solo.run(19_000);
    assert!(confirmations(&solo).is_empty());
    solo.run(3_000);
    assert!(!confirmations(&solo).is_empty());
}

#[test]
fn a_holder_whose_leader_failed_after_promoting_it_is_elected_again_and_not_demoted() {
    for guard in ["", TOLD] {
        let mut solo = after_restart();
        solo.infos.insert(node(0), restarted(guard));
        solo.infos.insert(node(1), copied(1));
        solo.infos.insert(node(2), holding(2, 900));
        // Another Sentinel saw the replica hold back first. It gets our vote, promotes the replica, and dies.
        solo.asked(1, &peer_id(0));
        solo.infos.insert(node(2), master_info(2, 900) + &history('c', Some(('a', 900))));
        solo.execs.insert(node(2), done());
        solo.kill(&peer(0));
        solo.answers.insert(peer(1), (0, "*".into(), 0));
        solo.answer_all();
        for _ in 0..15 {
            solo.hello(1, 1, 0, 0);
            solo.run(1_000);
        }
        assert!(solo.sent_to(&node(2), "SLAVEOF").is_empty() && confirmations(&solo).is_empty());
        solo.answers.clear();
        solo.run_to("+try-failover");
        let epoch = solo.core.failover_epoch("m").unwrap();
        solo.elect(2, epoch);
        solo.run(300);
        assert_eq!(solo.last_to(&node(2), "SLAVEOF").as_deref(), Some("SLAVEOF NO ONE"), "{guard}");
    }
}
