//! Replicas whose data may differ from their master's.

use super::solo::{REDOUBT_NODE, Solo, master_info, node, replica_info};

const SIGNS: [&str; 2] = ["replica_may_differ:1\r\n", "master_failed_commands:2\r\n"];

/// INFO of node 1, which has the best priority and the highest offset.
fn preferred(more: &str) -> String {
    replica_info(1, 0, 100).replace("priority:100", "priority:1") + more
}

/// A test setup of `nodes` nodes in which node 1's INFO shows `sign`.
fn differing(nodes: usize, sign: &str) -> Solo {
    let mut solo = Solo::new(nodes, 2, &[]);
    solo.infos.insert(node(1), preferred(sign));
    solo.run(11_000);
    solo.answers.clear();
    solo
}

fn promoted(solo: &mut Solo) -> Vec<usize> {
    solo.elect(2, 1);
    solo.run(100);
    (1..3).filter(|n| !solo.sent_to(&node(*n), "SLAVEOF NO ONE").is_empty()).collect()
}

fn kill_master(solo: &mut Solo) {
    solo.kill(&node(0));
    solo.agree(2);
    solo.run_to("+odown");
    solo.answers.clear();
    solo.run_to("+try-failover");
}

#[test]
fn a_replica_that_may_differ_ranks_last_whatever_its_priority() {
    for sign in SIGNS {
        let mut solo = differing(3, sign);
        kill_master(&mut solo);
        assert_eq!(promoted(&mut solo), [2], "{sign}");
        for words in [&["SENTINEL", "FAILOVER", "m"][..], &["SENTINEL", "FAILOVER", "m", "COORDINATED"]] {
            let mut solo = differing(3, sign);
            solo.ask(words);
            assert_eq!(promoted(&mut solo), [2], "{sign} {words:?}");
        }
    }
}

#[test]
fn a_replica_that_may_differ_is_better_than_an_empty_one() {
    let mut solo = differing(3, SIGNS[0]);
    solo.infos.insert(node(2), replica_info(2, 0, 1));
    kill_master(&mut solo);
    assert_eq!(promoted(&mut solo), [1]);
    assert!(solo.warnings.iter().any(|text| text.contains("may differ")), "{:#?}", solo.warnings);
}

#[test]
fn a_failover_that_promises_no_loss_does_not_move_to_a_replica_that_may_differ() {
    let mut solo = differing(2, SIGNS[0]);
    let reply = solo.ask(&["SENTINEL", "FAILOVER", "m", "COORDINATED"]).unwrap();
    assert!(reply.error_text().unwrap().starts_with(b"NOGOODSLAVE No replica of 'm' is known"), "{reply:?}");
    solo.infos.insert(node(0), master_info(0, 100) + REDOUBT_NODE + "master_handover:wanted\r\n");
    solo.run(3_000);
    assert_eq!(solo.count("+try-failover"), 0);
    solo.infos.insert(node(1), preferred(""));
    solo.run_to("+try-failover");
}

#[test]
fn a_coordinated_failover_ends_if_its_replica_fails_one_of_the_last_commands() {
    let mut solo = differing(2, "");
    solo.infos.insert(node(0), master_info(0, 200));
    solo.ask(&["SENTINEL", "FAILOVER", "m", "COORDINATED"]);
    assert_eq!(promoted(&mut solo), [0; 0], "it lags");
    solo.infos.insert(node(1), replica_info(1, 0, 200) + SIGNS[1]);
    assert_eq!(promoted(&mut solo), [0; 0]);
    assert_eq!(solo.sent_to(&node(0), "CLIENT UNPAUSE").len(), 1);
}
