//! Single faults, each with what it must not cost: a write, a new snapshot, or the last copy.

use std::slice::from_ref;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::server::ServerSpec;
use redoubt_harness::wait;

use super::{
    FOLLOWING, LIMIT, Moving, SWITCH, alone, assert_equal, cluster, data, move_to, pair, peer, send,
    snapshots, until_reply,
};
use crate::{node, scratch};

#[tokio::test]
async fn a_key_outlives_its_time_on_the_target_until_the_source_drops_it() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    Moving::following(&source, &target[0], "").await.kill().await;
    // The times are short, but the source extends them in the same instant. The move applies all this much later.
    let lines = "MULTI; SET kept 5 PX 300; SET gone 1 PX 300; HSETEX hash PX 300 FIELDS 1 a 1;
                 INCR kept; EXPIRE kept 900; HPERSIST hash FIELDS 1 a; EXEC";
    send(&source, lines).await;
    until_reply(from_ref(&source), "EXISTS gone", "0").await;
    let moving = Moving::following(&source, &target[0], "").await;
    until_reply(&target, "GET kept", "6").await;
    moving.kill().await;
    move_to(&source, &target[0], "--abandon").await.ends(0, &["abandoned"]);
    assert_eq!(assert_equal(from_ref(&source), &target).await, 2);
    assert_eq!(snapshots(from_ref(&source)).await, 1);
    move_to(&source, &target[0], "--abandon").await.ends(0, &["No move"]);
}

#[tokio::test]
async fn a_target_that_loses_writes_gets_them_again_without_a_snapshot() {
    let (scratch, mut target) = (scratch(), cluster(&node(), 2, 0).await);
    let source = alone(&scratch, "source", &node(), &["repl-backlog-size 16kb"]).await;
    send(&source, "SET idle 1; INCR a; INCR b; SET c 0").await;
    let mut moving = Moving::following(&source, &target.nodes[0], "").await;
    send(&target.nodes[0], "SAVE").await;
    // The writes to `b` outgrow the backlog, and only the shard that has `b` forgets them.
    send(&source, &format!("{} APPEND c {}; INCR b", "INCR a; INCR b;".repeat(1000), "x".repeat(500_000)))
        .await;
    until_reply(&target.nodes, "GET b", "1002").await;
    target.nodes[0].restart().await.unwrap();
    moving.says(&[FOLLOWING]).await;
    until_reply(&target.nodes, "GET b", "1002").await;
    moving.kill().await;
    assert_eq!(snapshots(from_ref(&source)).await, 1);

    // While no run listens, the backlog loses writes, among them a deletion.
    send(&source, &format!("DEL idle; INCR a; {}", format!("SET c {};", "y".repeat(50_000)).repeat(40)))
        .await;
    move_to(&source, &target.nodes[0], "--cut-over").await.ends(0, &["copied again", SWITCH]);
    assert_eq!(assert_equal(from_ref(&source), &target.nodes).await, 3);
}

#[tokio::test]
async fn a_command_across_slots_stops_the_move_and_the_next_run_makes_up_for_it() {
    let (scratch, target) = (scratch(), cluster(&node(), 1, 0).await);
    let source = alone(&scratch, "source", &node(), &[]).await;
    let moving = Moving::following(&source, &target.nodes[0], "").await;
    send(&source, "SET a 1; RENAME a b; RENAME b c; INCR c").await;
    moving.fails("`RENAME a b`, which cannot be moved").await;
    let moving = Moving::following(&source, &target.nodes[0], "").await;
    // The target refuses this command only when its transaction runs.
    send(&target.nodes[0], "SET list foreign").await;
    send(&source, "RPUSH list 1").await;
    moving.fails("refuses `RPUSH list 1`: WRONGTYPE").await;
    // A cut-over that fails leaves the source as it was.
    move_to(&source, &target.nodes[0], "--cut-over --hold 1ms").await.ends(1, &["longer than --hold"]);
    send(&source, "INCR c").await;
    move_to(&source, &target.nodes[0], "--cut-over").await.ends(0, &[SWITCH]);
    assert_eq!(assert_equal(from_ref(&source), &target.nodes).await, 2);
}

#[tokio::test]
async fn a_source_that_comes_back_empty_does_not_empty_the_target() {
    let scratch = scratch();
    let (mut source, target) = pair(&scratch).await;
    send(&source, "MSET a 1 b 2 c 3").await;
    let moving = Moving::following(&source, &target[0], "").await;
    // The move is neither a replica that has a write nor one that is missed at a shutdown.
    send(&source, "CONFIG SET min-replicas-to-write 1").await;
    assert!(source.ask::<()>(&["SET", "d", "4"]).await.unwrap_err().to_string().contains("NOREPLICAS"));
    source.restart().await.unwrap();
    moving.fails("The target may have the last copy").await;
    until_reply(&target, "EXISTS a b c", "3").await;
    let other = alone(&scratch, "other", &node(), &[]).await;
    move_to(&other, &target[0], "").await.ends(1, &["is from 127.", "--abandon"]);
    move_to(&source, &target[0], "--allow-shrink --cut-over").await.ends(0, &[SWITCH]);
    assert!(data(&target).await.is_empty());
}

#[tokio::test]
async fn the_last_copy_is_also_kept_when_it_was_to_be_copied_again() {
    let scratch = scratch();
    let (mut source, target) = pair(&scratch).await;
    send(&source, "MSET a 1 b 2 c 3 x 4").await;
    let moving = Moving::following(&source, &target[0], "--except x").await;
    send(&source, "RENAME x d").await;
    moving.fails("cannot be moved").await;
    source.restart().await.unwrap();
    for _ in 0..2 {
        Moving::start(&source, &target[0], "--except x").fails("The target may have the last copy").await;
    }
    until_reply(&target, "EXISTS a b c", "3").await;
}

#[tokio::test]
async fn a_merge_neither_deletes_nor_overwrites_a_key_of_the_target() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    send(&target[0], "SET own kept").await;
    let moving = Moving::following(&source, &target[0], "--merge").await;
    send(&source, "SET a 1; DEL a own; INCR b; INCR b").await;
    until_reply(&target, "GET b", "2").await;
    send(&source, "SET own lost").await;
    moving.fails("the target has a key 'own' of its own").await;
    Moving::start(&source, &target[0], "--merge").fails("has the key 'own' in database 0 already").await;
    send(&source, "DEL own; INCR b").await;
    move_to(&source, &target[0], "--merge --cut-over").await.ends(0, &[SWITCH]);
    assert!(data(&target).await.into_values().eq(["string -1 3", "string -1 kept"]));
}

#[tokio::test]
async fn with_peers_no_sentinel_promotes_the_move() {
    let (scratch, redis) = (scratch(), peer("redis-8.8").canonicalize().unwrap());
    let ours = Binaries::locate(None, None).unwrap();
    let theirs = Binaries { sentinel: redis.with_file_name("redis-sentinel"), node: redis };
    for (at, Binaries { node, sentinel }) in [ours, theirs].iter().enumerate() {
        let source = alone(&scratch, &format!("source-{at}"), node, &[]).await;
        let target = alone(&scratch, &format!("target-{at}"), node, &[]).await;
        let moving = Moving::following(&source, &target, "").await;
        let line = format!("sentinel monitor m 127.0.0.1 {} 1", source.port());
        let spec = ServerSpec::with_file(&format!("sentinel-{at}"), sentinel, &[&line]);
        let sentinel = spec.start(&scratch).await.unwrap();
        let has_read_info = async || {
            let master: std::collections::BTreeMap<String, String> =
                sentinel.ask(&["SENTINEL", "MASTER", "m"]).await.unwrap();
            (!master["runid"].is_empty()).then_some(()).ok_or("no run id")
        };
        wait::calmly_until("the Sentinel knows the master's replicas", LIMIT, has_read_info).await.unwrap();
        let refusal = sentinel.ask::<()>(&["SENTINEL", "FAILOVER", "m"]).await.unwrap_err().to_string();
        assert!(refusal.contains("NOGOODSLAVE"), "{refusal}");
        moving.kill().await;
    }
}
