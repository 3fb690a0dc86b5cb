//! Two nodes and three Sentinels, through what an operator does and meets.

use redoubt_harness::binaries::Binaries;
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::ServerSpec;

use super::{LIMIT, answers, field, logs, refuses, say, shows};

/// A deployment whose in-sync set is turned on while it runs. No node is ever down for `down-after-milliseconds`.
async fn deployment(line: &str) -> Deployment {
    let shape =
        Shape { replicas: 1, down_after_ms: 60_000, ..Shape::usual(Binaries::locate(None, None).unwrap()) };
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let adapt = |_, node: ServerSpec| node.line(line);
    let deployment = Deployment::start_adapted(&shape, scratch, adapt, |_, sentinel| sentinel).await.unwrap();
    assert_eq!(say(&deployment.nodes[0], "CONFIG SET target-sync-replicas 1").await, "OK");
    shows(&deployment.nodes[0], "insync_replicas", "1").await;
    answers(&deployment.nodes[0], "SET k 1", "OK").await;
    deployment
}

#[tokio::test]
async fn either_node_may_die_and_the_mode_can_be_ended() {
    let mut deployment = deployment("").await;
    let [first, second] = &mut deployment.nodes[..] else { unreachable!() };
    second.kill().unwrap();
    answers(first, "SET k 2", "OK").await;
    assert_eq!(field(first, "insync_replicas").await, "0");
    second.restart().await.unwrap();
    shows(first, "insync_replicas", "1").await;

    first.restart().await.unwrap();
    shows(second, "insync_replicas", "1").await;
    answers(first, "GET k", "2").await;

    assert_eq!(say(second, "CONFIG SET target-sync-replicas 0").await, "OK");
    shows(second, "insync_state", "off").await;
    shows(first, "insync_state", "off").await;
}

#[tokio::test]
async fn when_the_last_copy_is_gone_only_an_operator_goes_on() {
    let mut deployment = deployment("").await;
    let [first, second] = &mut deployment.nodes[..] else { unreachable!() };
    second.freeze().unwrap();
    answers(first, "SET other 2", "OK").await;
    first.restart().await.unwrap();
    second.thaw().unwrap();
    logs(&deployment.sentinels[0], "no node of the in-sync set").await;
    refuses(first, "GET k", "waits for the Sentinels").await;
    answers(&deployment.sentinels[0], "SENTINEL FAILOVER mymaster ACCEPT-LOSS", "OK").await;
    shows(second, "insync_replicas", "1").await;
    answers(first, "GET k", "1").await;
}

#[tokio::test]
async fn a_deployment_that_was_shut_down_with_saves_comes_back_by_itself() {
    let mut deployment = deployment("save 3600 1").await;
    for server in deployment.nodes.iter_mut().rev().chain(&mut deployment.sentinels) {
        server.terminate().await.unwrap();
    }
    for server in deployment.nodes.iter_mut().chain(&mut deployment.sentinels) {
        server.restart().await.unwrap();
    }
    let master = &deployment.nodes[deployment.settled(LIMIT).await.unwrap()];
    shows(master, "insync_replicas", "1").await;
    answers(master, "GET k", "1").await;
}

#[tokio::test]
async fn a_restart_and_failover_hand_the_set_over() {
    let mut deployment = deployment("shutdown-on-sigterm failover").await;
    let [first, second] = &mut deployment.nodes[..] else { unreachable!() };
    first.terminate().await.unwrap();
    logs(first, "A replica has taken over").await;
    answers(second, "SET k 2", "OK").await;
    first.restart().await.unwrap();
    assert_eq!(field(first, "role").await, "slave");
    first.follows(second, LIMIT).await.unwrap();
    shows(second, "insync_replicas", "1").await;
    answers(second, "FAILOVER", "OK").await;
    shows(first, "insync_replicas", "1").await;
    answers(first, "GET k", "2").await;
}

#[tokio::test]
async fn a_replica_that_syncs_each_write_joins_only_when_a_kill_would_not_cost_its_copy() {
    let mut deployment = deployment("appendonly yes\nappendfsync always").await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    answers(master, "EVAL for\ti=1,200\tdo\tredis.call('set',i,i)end 0", "").await;
    // The replica's next AOF base takes 20 s, or until the delay is reset. A write on the replica itself forces a full
    // sync.
    let old = field(replica, "insync_copy").await;
    for line in ["rdb-key-save-delay 100000", "replica-read-only no", "replica-read-only yes"] {
        answers(replica, &format!("CONFIG SET {line}"), "OK").await;
    }
    let writes_base = async || {
        let info = replica.info("persistence").await.unwrap();
        if info["aof_rewrite_in_progress"] == "1" { Ok(()) } else { Err("no rewrite") }
    };
    redoubt_harness::wait::until("the base is begun", LIMIT, writes_base).await.unwrap();
    let copy = field(replica, "insync_copy").await;
    assert_ne!(copy, old);
    shows(master, "insync_replicas", "0").await;
    for _ in 0..5 {
        answers(master, "SET k 2", "OK").await;
        replica.catches_up(master, LIMIT).await.unwrap();
        assert!(!say(master, "INFO replication").await.contains(&copy));
    }
    answers(replica, "CONFIG SET rdb-key-save-delay 0", "OK").await;
    shows(master, "insync_replicas", "1").await;
    replica.restart().await.unwrap();
    shows(replica, "insync_copy", &copy).await;
}
