//! A master that came back and waits to be confirmed, while replicas hold more or less than it does.

use redoubt_wire::resp::value::Value;

use super::safety::{confirmations, done};
use super::solo::{Solo, master_info, node, replica_info};

/// The INFO lines for a node's history, and for its previous history with the offset where the two diverge.
pub(super) fn history(replid: char, before: Option<(char, u64)>) -> String {
    let (before, next) = before.map_or(('0', -1), |(id, end)| (id, end as i64 + 1));
    let [replid, before] = [replid, before].map(|id| id.to_string().repeat(40));
    format!("master_replid:{replid}\r\nmaster_replid2:{before}\r\nsecond_repl_offset:{next}\r\n")
}

/// A test setup whose master was at offset 900 in history `a`, with node 1 at 900 and node 2 at 890. The master comes
/// back at `offset` with the given history.
fn returned(offset: u64, history_now: &str, options: &[&str]) -> Solo {
    let mut solo = Solo::new(3, 2, options);
    solo.infos.insert(node(0), master_info(0, 900) + &history('a', None));
    solo.infos.insert(node(1), replica_info(1, 0, 900) + &history('a', None));
    solo.infos.insert(node(2), replica_info(2, 0, 890) + &history('a', None));
    solo.run(11_000);
    solo.kill(&node(0));
    let text = master_info(0, offset).replace("role:master", "role:master\r\nmaster_rejoin_guard:waiting");
    solo.infos.insert(node(0), text + history_now);
    solo.up.insert(node(0));
    solo
}

fn is_replaced_by_node_1(mut solo: Solo) {
    solo.answers.clear();
    solo.run_to("+try-failover");
    solo.elect(2, 1);
    solo.run(100);
    assert_eq!(solo.sent_to(&node(1), "SLAVEOF NO ONE").len(), 1);
    solo.hello(1, 0, 0, 0);
    solo.infos.insert(node(1), master_info(1, 900));
    solo.execs.insert(node(1), done());
    solo.execs.insert(node(0), done());
    solo.answer_all();
    solo.run(100);
    assert!(!solo.sent_to(&node(0), "SLAVEOF 10.0.0.1 6379").is_empty(), "it follows at once");
    assert_eq!((solo.count("+switch-master"), solo.count("+odown")), (1, 0));
    assert!(confirmations(&solo).is_empty());
}

#[test]
fn a_returned_master_is_replaced_if_a_replica_holds_more_of_its_history() {
    is_replaced_by_node_1(returned(500, &history('b', Some(('a', 500))), &[]));
}

#[test]
fn a_returned_master_is_replaced_if_it_lost_all_that_its_replicas_hold() {
    // The master has no snapshot, or a snapshot from before two promotions, whose history id nobody knows any more.
    is_replaced_by_node_1(returned(0, &history('b', None), &[]));
    is_replaced_by_node_1(returned(500, &history('b', Some(('c', 500))), &[]));
}

#[test]
fn a_returned_master_is_replaced_if_its_history_was_renamed_since_its_snapshot() {
    let mut solo = returned(500, &history('b', Some(('c', 500))), &[]);
    // A promotion at offset 700 gave history `c` the name `a`.
    for n in 1..3 {
        solo.infos.insert(node(n), replica_info(n, 0, 902 - n as u64) + &history('a', Some(('c', 700))));
    }
    is_replaced_by_node_1(solo);
}

#[test]
fn a_returned_master_that_another_confirmed_meanwhile_is_left_alone() {
    let mut solo = returned(500, &history('b', Some(('a', 500))), &[]);
    solo.answers.clear();
    solo.run_to("+try-failover");
    // The master takes writes now.
    solo.infos.insert(node(0), master_info(0, 600) + &history('b', Some(('a', 500))));
    solo.elect(2, 1);
    solo.run(30_000);
    assert!(solo.sent_to(&node(1), "SLAVEOF").is_empty() && solo.sent_to(&node(2), "SLAVEOF").is_empty());
    assert_eq!((solo.count("+elected-leader"), solo.count("+switch-master")), (1, 0));
}

#[test]
fn a_returned_master_is_confirmed_if_no_replica_holds_more_or_what_it_holds_has_parted() {
    // A replica that cannot continue with the master is first given time to report that it holds back.
    for (offset, history_now, replicas, wait) in [
        (900, history('b', Some(('a', 900))), history('a', None), 0),
        // The replicas have another history, even though their offset is higher.
        (500, history('b', Some(('d', 500))), history('e', None), 3_000),
        // The histories diverged before the master's snapshot.
        (500, history('b', Some(('d', 500))), history('e', Some(('d', 400))), 3_000),
    ] {
        let mut solo = Solo::new(2, 2, &[]);
        solo.infos.insert(node(1), replica_info(1, 0, 900) + &replicas);
        solo.run(500);
        solo.kill(&node(0));
        let text =
            master_info(0, offset).replace("role:master", "role:master\r\nmaster_rejoin_guard:waiting");
        solo.infos.insert(node(0), text + &history_now);
        solo.up.insert(node(0));
        solo.run(100);
        solo.hello(1, 0, 0, 0);
        assert_eq!(confirmations(&solo).is_empty(), wait > 0, "{history_now} {replicas}");
        solo.run(wait);
        assert_eq!(confirmations(&solo).len(), 1, "{history_now} {replicas}");
        assert_eq!(solo.count("+try-failover"), 0);
    }
}

#[test]
fn a_returned_master_waits_for_a_silent_replica_that_held_more_until_failover_timeout() {
    let mut solo = returned(500, &history('b', Some(('a', 500))), &["failover-timeout m 20000"]);
    let since = solo.now;
    solo.kill(&node(1));
    solo.kill(&node(2));
    for _ in 0..30 {
        solo.hello(1, 0, 0, 0);
        solo.run(1_000);
    }
    let first = confirmations(&solo).first().map_or(0, |at| at - since);
    assert!((20_000..22_000).contains(&first), "{first}");
    let waits = solo.warnings.iter().filter(|text| text.contains("holds newer writes"));
    assert_eq!(waits.count(), 2, "{:#?}", solo.warnings);
}

#[test]
fn a_replica_of_priority_0_that_holds_more_does_not_hold_up_its_master() {
    let mut solo = returned(500, &history('b', Some(('a', 500))), &[]);
    for n in 1..3 {
        let text = replica_info(n, 0, 900).replace("slave_priority:100", "slave_priority:0");
        solo.infos.insert(node(n), text + &history('a', None));
    }
    solo.run(100);
    solo.hello(1, 0, 0, 0);
    assert_eq!((confirmations(&solo).len(), solo.count("+try-failover")), (1, 0));
    assert!(solo.warnings.iter().any(|text| text.contains("replica-priority is 0")), "{:#?}", solo.warnings);
}

#[test]
fn a_returned_master_is_not_taken_for_empty_while_it_loads_its_append_only_file() {
    let mut solo = returned(0, &history('b', None), &[]);
    solo.load(0, true);
    solo.answers.clear();
    solo.run(5_000);
    solo.hello(1, 0, 0, 0);
    assert!(confirmations(&solo).is_empty());
    // The master's append-only file holds writes that no replica has.
    let text = master_info(0, 950).replace("role:master", "role:master\r\nmaster_rejoin_guard:waiting");
    solo.infos.insert(node(0), text + &history('b', Some(('a', 950))));
    solo.load(0, false);
    solo.run(3_000);
    solo.hello(1, 0, 0, 0);
    assert!(!confirmations(&solo).is_empty());
    assert_eq!(solo.count("+try-failover"), 0);
}

#[test]
fn a_replica_that_never_tells_what_it_holds_keeps_its_master_waiting_until_failover_timeout() {
    let options = ["failover-timeout m 20000", "known-replica m 10.0.0.3 6379"];
    let mut solo = returned(900, &history('b', Some(('a', 900))), &options);
    let refusal = Value::Error(b"NOPERM no".to_vec());
    for command in ["INFO", "INFO replication"] {
        solo.replies.insert(format!("{} {command}", node(3)), refusal.clone());
    }
    solo.up.insert(node(3));
    solo.up.remove(&node(0));
    solo.answers.clear();
    solo.run(2_000);
    solo.up.insert(node(0));
    let since = solo.now;
    for _ in 0..30 {
        solo.hello(1, 0, 0, 0);
        solo.run(1_000);
    }
    let first = confirmations(&solo).first().map_or(0, |at| at - since);
    assert!((20_000..23_000).contains(&first), "{first}");
}
