//! Nodes that refuse their role, are loading their dataset, or were never sent the new master's address.

use redoubt_wire::resp::value::Value;

use super::solo::{Solo, loading, master_info, node, peer, replica_info};
use crate::core::timers::Ms;

fn done() -> Value {
    Value::Array(vec![Value::Simple(b"OK".to_vec()); 4])
}

fn aborted() -> Value {
    Value::Error(b"EXECABORT Transaction discarded because of previous errors.".to_vec())
}

/// Makes the peers confirm our configuration, so that a stray master is demoted at once.
fn confirmed(solo: &mut Solo) {
    for n in 0..2 {
        solo.epochs.insert(peer(n), (0, 0));
    }
}

/// Kills the master, and lets the Sentinel promote node 1.
fn replace_master(solo: &mut Solo) {
    solo.kill(&node(0));
    solo.elect(2, 1);
    solo.run_to("+elected-leader");
    solo.infos.insert(node(1), master_info(1, 100));
    solo.execs.extend([(node(1), done()), (node(2), done())]);
    solo.answer_all();
}

fn tries(solo: &Solo) -> usize {
    solo.count("+try-failover")
}

#[test]
fn a_node_that_refuses_its_role_is_told_again_after_pauses_that_double() {
    let mut solo = Solo::new(2, 2, &[]);
    confirmed(&mut solo);
    solo.infos.insert(node(1), master_info(1, 100));
    let refusal = b"NOPERM User default has no permissions to run the 'slaveof' command".to_vec();
    solo.replies.insert(format!("{} SLAVEOF 10.0.0.0", node(1)), Value::Error(refusal));
    solo.execs.insert(node(1), aborted());
    solo.run(120_000);
    let told = solo.sent_to(&node(1), "SLAVEOF");
    let pauses: Vec<Ms> = told.windows(2).map(|w| w[1] - w[0]).collect();
    assert!((5..=8).contains(&told.len()), "{pauses:?}");
    assert!(pauses[0] >= 1_000 && pauses[1..].windows(2).all(|w| w[1] == 2 * w[0]), "{pauses:?}");
    let warnings: Vec<&String> = solo.warnings.iter().filter(|w| w.contains("refused to change")).collect();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(
        warnings[0].contains("'slaveof'") && warnings[0].contains("its user needs +multi"),
        "{warnings:?}"
    );
}

#[test]
fn the_log_names_the_first_error_and_no_right_that_is_not_missing() {
    let mut solo = Solo::new(2, 2, &[]);
    confirmed(&mut solo);
    solo.infos.insert(node(1), master_info(1, 100));
    solo.replies.insert(format!("{} SLAVEOF 10.0.0.0", node(1)), loading());
    solo.execs.insert(node(1), aborted());
    solo.run(12_000);
    let text = "10.0.0.1:6379 refused to change its role: LOADING Redis is loading the dataset in memory";
    assert!(solo.warnings.contains(&text.to_string()), "{:?}", solo.warnings);
}

#[test]
fn a_node_that_loads_is_told_its_role_in_the_moment_it_has_loaded() {
    let mut solo = Solo::new(2, 2, &[]);
    confirmed(&mut solo);
    solo.load(1, true);
    solo.run(50);
    solo.infos.insert(node(1), master_info(1, 100));
    solo.run(30_000);
    assert!(solo.sent_to(&node(1), "SLAVEOF").is_empty(), "it would refuse");
    solo.load(1, false);
    let since = solo.now;
    solo.execs.insert(node(1), done());
    solo.run(1_000);
    let told = solo.sent_to(&node(1), "SLAVEOF 10.0.0.0 6379");
    assert!(told[0] - since <= 50, "{told:?}");
}

#[test]
fn one_that_says_master_only_while_it_loads_is_told_nothing() {
    let mut solo = Solo::new(2, 2, &[]);
    confirmed(&mut solo);
    solo.load(1, true);
    solo.infos.insert(node(1), master_info(1, 100));
    solo.run(20_000);
    solo.load(1, false);
    solo.infos.insert(node(1), replica_info(1, 0, 100));
    solo.run(20_000);
    assert!(solo.sent_to(&node(1), "SLAVEOF").is_empty());
}

#[test]
fn a_replica_that_loads_when_the_master_dies_follows_the_new_one_as_soon_as_it_has_loaded() {
    let mut solo = Solo::new(3, 2, &[]);
    solo.load(2, true);
    solo.run(100);
    replace_master(&mut solo);
    assert_eq!((solo.count("+failover-end"), solo.sent_to(&node(2), "SLAVEOF").len()), (1, 0));
    solo.run(15_000);
    solo.load(2, false);
    let since = solo.now;
    solo.run(200);
    let told = solo.sent_to(&node(2), "SLAVEOF 10.0.0.1 6379");
    assert!(told.len() == 1 && told[0] - since <= 50, "{told:?}");
}

#[test]
fn a_replica_that_was_away_during_the_failover_is_told_when_it_is_back() {
    let mut solo = Solo::new(3, 2, &[]);
    solo.kill(&node(2));
    solo.run(2_000);
    replace_master(&mut solo);
    solo.run(20_000);
    solo.up.insert(node(2));
    let since = solo.now;
    solo.run(1_100);
    let told = solo.sent_to(&node(2), "SLAVEOF 10.0.0.1 6379");
    assert!(told.first().is_some_and(|at| at - since <= 1_000), "it is tried to be reached once a second");
}

#[test]
fn a_replica_that_loads_through_two_failovers_is_told_of_the_last_master() {
    let mut solo = Solo::new(4, 2, &[]);
    solo.load(3, true);
    solo.run(100);
    replace_master(&mut solo);
    solo.infos.insert(node(2), replica_info(2, 1, 100));
    solo.run(5_000);
    solo.kill(&node(1));
    solo.elect(2, 2);
    solo.run_to("+elected-leader");
    solo.infos.insert(node(2), master_info(2, 100));
    solo.answer_all();
    solo.run(5_000);
    assert_eq!(solo.count("+failover-end"), 2);
    solo.load(3, false);
    let since = solo.now;
    solo.run(200);
    let told = solo.sent_to(&node(3), "SLAVEOF 10.0.0.2 6379");
    assert!(told.len() == 1 && told[0] - since <= 50, "{told:?}");
}

#[test]
fn a_replica_hears_of_a_new_master_at_once_whatever_it_refused_before() {
    let mut solo = Solo::new(3, 2, &[]);
    confirmed(&mut solo);
    solo.infos.insert(node(2), master_info(2, 100));
    solo.execs.insert(node(2), aborted());
    solo.run(40_000);
    assert!(solo.sent_to(&node(2), "SLAVEOF").len() > 3);
    replace_master(&mut solo);
    let told = solo.sent_to(&node(2), "SLAVEOF 10.0.0.1 6379");
    assert_eq!(told.first().copied(), solo.at("+promoted-slave"));
}

#[test]
fn no_election_is_held_before_the_only_replica_has_loaded() {
    let mut solo = Solo::new(2, 2, &[]);
    solo.load(1, true);
    solo.run(100);
    solo.kill(&node(0));
    solo.agree(2);
    solo.run_to("+odown");
    // A node may say that it is a master while it loads.
    solo.infos.insert(node(1), master_info(1, 100));
    solo.run(60_000);
    assert_eq!(tries(&solo), 0);
    let waits = solo.warnings.iter().filter(|w| w.starts_with("m waits for 10.0.0.1:6379")).count();
    assert_eq!(waits, 1, "{:?}", solo.warnings);
    solo.load(1, false);
    solo.infos.insert(node(1), replica_info(1, 0, 100));
    let since = solo.now;
    assert!(solo.run_to("+try-failover") - since <= 100);
}

#[test]
fn without_any_replica_one_election_tells_of_it_and_the_next_waits_for_one() {
    let mut solo = Solo::new(2, 2, &[]);
    solo.kill(&node(1));
    solo.run(1_500);
    solo.kill(&node(0));
    solo.elect(2, 1);
    solo.run_to("-failover-abort-no-good-slave");
    solo.answers.clear();
    solo.agree(2);
    solo.run(200_000);
    assert_eq!(tries(&solo), 1);
    solo.up.insert(node(1));
    let since = solo.now;
    assert!(solo.run_to("+try-failover") - since <= 1_100, "it is tried to be reached once a second");
}

#[test]
fn a_replica_that_has_just_joined_is_known_when_its_master_dies() {
    let mut solo = Solo::new(2, 2, &[]);
    solo.run(3_000);
    solo.up.insert(node(2));
    let joined = format!("{}slave0:ip=10.0.0.2,port=6379,state=online\r\n", master_info(0, 100));
    solo.infos.insert(node(0), joined);
    solo.run(1_000);
    assert_eq!(solo.count("+slave"), 1);
}

#[test]
fn whatever_is_refused_nothing_is_asked_for_without_a_pause() {
    let answers = ["ERR no", "NOPERM no", "NOAUTH no", "LOADING no", "BUSY no", "DENIED no"];
    let commands = [
        "PING",
        "INFO",
        "INFO replication",
        "PUBLISH __sentinel__:hello",
        "MULTI",
        "SLAVEOF 10.0.0.0",
        "EXEC",
        "CLIENT SETNAME",
        "SENTINEL is-master-down-by-addr",
        "SENTINEL EPOCHS",
    ];
    for text in answers {
        for command in commands {
            let mut solo = Solo::new(3, 2, &[]);
            confirmed(&mut solo);
            solo.infos.insert(node(1), master_info(1, 100));
            solo.execs.insert(node(1), aborted());
            for ip in [node(0), node(1), node(2), peer(0), peer(1)] {
                solo.replies.insert(format!("{ip} {command}"), Value::Error(text.into()));
            }
            let (sent, told) = (solo.sent.len(), solo.warnings.len());
            solo.run(12_000);
            // Five processes answer 20 PINGs a second each, plus the other probes.
            let (sent, told) = (solo.sent.len() - sent, solo.warnings.len() - told);
            assert!(sent < 2_500 && told < 40, "{command}: {text}: {sent} commands, {told} warnings");
        }
    }
}
