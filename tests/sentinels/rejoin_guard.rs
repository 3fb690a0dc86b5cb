//! A former master that comes back at its address and refuses writes until a majority of the Sentinels confirms it
//! (`master-rejoin-guard`), or until one of its replicas, which holds more, has replaced it.

use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::deployment::same_data;
use redoubt_harness::deployment::{Deployment, MASTER_NAME, Shape};
use redoubt_harness::history::{Anomaly, check};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::subscription::Subscription;
use redoubt_harness::traffic::{Pace, Traffic};
use redoubt_harness::wait;

const LIMIT: Duration = Duration::from_secs(20);

async fn waits(node: &Server) -> bool {
    let fields = node.info("replication").await.unwrap();
    fields.get("master_rejoin_guard").is_some_and(|state| state == "waiting")
}

async fn writes(node: &Server) -> Result<(), String> {
    node.ask::<String>(&["SET", "key", "value"]).await.map(drop).map_err(|error| error.to_string())
}

/// Checks that the Sentinel has seen that the master waits to be confirmed.
async fn has_noticed(sentinel: &Server) -> Result<(), String> {
    let cache: redis::Value =
        sentinel.ask(&["SENTINEL", "INFO-CACHE", MASTER_NAME]).await.map_err(|error| error.to_string())?;
    if format!("{cache:?}").contains("master_rejoin_guard:waiting") { Ok(()) } else { Err("not yet".into()) }
}

#[tokio::test]
async fn a_majority_of_the_sentinels_lifts_the_guard_and_a_minority_does_not() {
    let binaries = Binaries::locate(None, None).unwrap();
    // A long down-after prevents a failover while the master is away.
    let shape = Shape { replicas: 1, down_after_ms: 60_000, ..Shape::usual(binaries) };
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut deployment = Deployment::start(&shape, scratch).await.unwrap();
    for words in [&["CONFIG", "SET", "master-rejoin-guard", "yes"][..], &["CONFIG", "REWRITE"]] {
        let () = deployment.nodes[0].ask(words).await.unwrap();
    }
    writes(&deployment.nodes[0]).await.unwrap();
    let () = deployment.nodes[0].ask(&["SAVE"]).await.unwrap();

    // Kill the replica, which could otherwise continue with the master and so confirm it.
    deployment.nodes[1].kill().unwrap();
    for sentinel in &mut deployment.sentinels[1..] {
        sentinel.kill().unwrap();
    }
    deployment.nodes[0].restart().await.unwrap();
    let node = &deployment.nodes[0];
    wait::until("the Sentinel sees that the master waits", LIMIT, async || {
        has_noticed(&deployment.sentinels[0]).await
    })
    .await
    .unwrap();
    assert!(waits(node).await, "one of three is no majority");
    let refusal = writes(node).await.unwrap_err();
    assert!(refusal.contains("master-rejoin-guard"), "{refusal}");
    assert_eq!(node.ask::<String>(&["GET", "key"]).await.unwrap(), "value", "reads go on");

    for sentinel in &mut deployment.sentinels[1..] {
        sentinel.restart().await.unwrap();
    }
    let node = &deployment.nodes[0];
    wait::until("the master takes writes", LIMIT, async || writes(node).await).await.unwrap();
    assert!(!waits(node).await);
    assert!(node.log().contains("confirmed by Sentinel"), "{}", node.log());
}

/// Kills the master under load and starts it again at once, long before any Sentinel considers it down.
async fn no_write_is_lost(with_snapshot: bool) {
    let binaries = Binaries::locate(None, None).unwrap();
    let shape = Shape { down_after_ms: 60_000, ..Shape::usual(binaries) };
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut deployment = Deployment::start(&shape, scratch).await.unwrap();
    for words in [&["CONFIG", "SET", "master-rejoin-guard", "yes"][..], &["CONFIG", "REWRITE"]] {
        let () = deployment.nodes[0].ask(words).await.unwrap();
    }
    let marked = deployment.nodes[0].dir().join("dump.rdb.lineage");
    wait::until("the node notes that it has replicas", LIMIT, async || {
        if marked.exists() { Ok(()) } else { Err("not yet") }
    })
    .await
    .unwrap();
    let subscription = Subscription::start(&deployment.sentinel_addrs()).await.unwrap();
    let pace = Pace { writers: 4, interval: Duration::from_millis(1) };
    let traffic = Traffic::of_writers(&deployment, 0, &subscription, pace).unwrap();
    traffic.advances(500).await.unwrap();
    if with_snapshot {
        let () = deployment.nodes[0].ask(&["SAVE"]).await.unwrap();
    }
    traffic.advances(1_000).await.unwrap();
    deployment.nodes[0].kill().unwrap();
    deployment.nodes[0].restart().await.unwrap();
    let old = &deployment.nodes[0];
    let what = "the replica that holds more is the master";
    let first = traffic.acknowledges(what, |write| write.node != old.addr()).await.unwrap();
    let new = &deployment.nodes[deployment.node_at(first.node.port()).unwrap()];
    traffic.advances(500).await.unwrap();
    let mut history = traffic.stop().await.unwrap();
    traffic.read_finals(&mut history, &[new.addr()]).await.unwrap();
    let findings = check(&history);
    assert_eq!(findings.count(Anomaly::Lost), 0, "{findings}");
    old.follows(new, LIMIT).await.unwrap();
    same_data(&traffic, &history, new, old).await.unwrap();
}

#[tokio::test]
async fn a_master_that_is_back_with_an_old_snapshot_is_replaced_and_no_write_is_lost() {
    no_write_is_lost(true).await;
}

#[tokio::test]
async fn a_master_that_is_back_with_nothing_is_replaced_and_no_write_is_lost() {
    no_write_is_lost(false).await;
}
