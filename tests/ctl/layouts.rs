//! In random layouts, the verdict of `status` on a host's loss agrees with the effect of killing that host.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redoubt_harness::cluster::{self, key_in, slots_of};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{client, wait};

use crate::hosts::{Hosts, ip};
use crate::{ctl, repeats};

const LIMIT: Duration = Duration::from_secs(90);
const FAILURE_TIMEOUT_MS: u64 = 2000;
/// Service counts as stopped when it has not returned for several failure timeouts.
const STAYS_DOWN: Duration = Duration::from_millis(4 * FAILURE_TIMEOUT_MS);
const SHARDS: usize = 3;

/// The hosts of a deployment's members. A layout without Sentinels is a cluster.
#[derive(Clone, Debug)]
struct Layout {
    nodes: Vec<u8>,
    sentinels: Vec<u8>,
    /// A node that never takes over.
    bystander: Option<usize>,
    /// A directive of all nodes.
    line: &'static str,
}

impl Layout {
    fn random(seed: u64) -> Layout {
        let (mut random, is_cluster) = (StdRng::seed_from_u64(seed), seed % 2 == 1);
        let (hosts, copies) = (random.random_range(3..=4), random.random_range(2..=3));
        let (nodes, sentinels) =
            if is_cluster { (SHARDS * copies, 0) } else { (copies, random.random_range(2..=5)) };
        let lines = ["", "", "min-replicas-to-write 1", "target-sync-replicas 1", "target-sync-replicas 2"];
        let line = lines[random.random_range(0..if is_cluster { 3 } else { 5 })];
        let bystander =
            (!is_cluster && copies == 3 && !line.contains("sync") && random.random()).then_some(1);
        let mut place = |count| (0..count).map(|_| random.random_range(1..=hosts)).collect();
        Layout { nodes: place(nodes), sentinels: place(sentinels), bystander, line }
    }
}

/// Writes as a client does that knows all members. Succeeds if every shard takes the write.
async fn write(nodes: &[Server], sentinels: &[Server], keys: &[String]) -> Result<(), String> {
    let mut masters: Vec<SocketAddr> =
        nodes.iter().filter(|_| sentinels.is_empty()).map(Server::addr).collect();
    for sentinel in sentinels.iter().filter(|sentinel| sentinel.is_up()) {
        let named = sentinel.ask::<(String, u16)>(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]).await;
        masters.extend(named.map(|(ip, port)| SocketAddr::new(ip.parse().unwrap(), port)));
    }
    'keys: for key in keys {
        for master in &masters {
            if client::ask::<()>(*master, Duration::from_secs(3), &["SET", key, "1"]).await.is_ok() {
                continue 'keys;
            }
        }
        return Err(format!("nobody takes a write of {key}"));
    }
    Ok(())
}

/// Asks for the verdict on a host, kills it, and compares. Returns whether service went on.
async fn kill_and_compare(nodes: &mut [Server], sentinels: &mut [Server], host: u8, what: &str) -> bool {
    let shards = if sentinels.is_empty() { SHARDS } else { 1 };
    let keys: Vec<_> = (0..shards).map(|shard| key_in(*slots_of(shard, shards).start())).collect();
    wait::calmly_until("the first writes", LIMIT, async || write(nodes, sentinels, &keys).await)
        .await
        .unwrap();
    let entry = sentinels.first().unwrap_or(&nodes[0]).addr().to_string();
    let ask = async || {
        let status = ctl(["status", &entry, "--json"]).await.json();
        let all = |list: &str, holds: &dyn Fn(&serde_json::Value) -> bool| {
            status[list].as_array().is_some_and(|items| items.iter().all(holds))
        };
        let is_settled =
            all("findings", &|found| found["gravity"] == "risk") && all("nodes", &|node| node["keys"] == 1);
        is_settled.then(|| status.clone()).ok_or_else(|| status.to_string())
    };
    let status = wait::calmly_until("the deployment is whole", LIMIT, ask).await.unwrap();
    let mut verdicts = status["hosts"].as_array().unwrap().iter();
    let loss = &verdicts.find(|verdict| verdict["host"] == ip(host).to_string()).unwrap()["loss"];
    let (goes_on, keeps_data) =
        (loss["stops"] == serde_json::json!([]), loss["loses"] == serde_json::json!([]));

    // A master that has lost its in-sync replica and most voters answers no read, so the keys are listed before the kill.
    let mut held = Vec::new();
    for node in nodes.iter() {
        let list = async || node.ask::<Vec<String>>(&["KEYS", "*"]).await;
        held.push(wait::calmly_until("the keys are listed", LIMIT, list).await.unwrap());
    }
    let doomed = nodes.iter_mut().chain(sentinels.iter_mut()).filter(|server| server.addr().ip() == ip(host));
    let mut doomed: Vec<_> = doomed.collect();
    // A host's processes end at one moment, so none of them sees the others die.
    doomed.iter().for_each(|server| server.freeze().unwrap());
    doomed.iter_mut().for_each(|server| server.kill().unwrap());
    let mut left = std::collections::BTreeSet::new();
    for (node, held) in nodes.iter().zip(held).filter(|(node, _)| node.is_up()) {
        let counts = node.info("keyspace").await.unwrap();
        assert!(counts["db0"].starts_with(&format!("keys={},", held.len())), "{what}: {counts:?}");
        left.extend(held);
    }
    assert_eq!(left.len() == keys.len(), keeps_data, "{what}: {loss}");

    let mut last_write = Instant::now();
    let agrees = async || {
        let written = write(nodes, sentinels, &keys).await;
        if written.is_ok() {
            last_write = Instant::now();
        }
        match goes_on {
            true => written,
            false => (last_write.elapsed() > STAYS_DOWN).then_some(()).ok_or("writes succeed".to_owned()),
        }
    };
    wait::calmly_until(&format!("{what} does as predicted: {loss}"), LIMIT, agrees).await.unwrap();
    goes_on
}

async fn try_host(layout: Layout, host: u8) -> bool {
    let hosts = Hosts::default();
    let what = format!("host {host} of {layout:?}");
    if layout.sentinels.is_empty() {
        let shape =
            cluster::Shape::of(&crate::node(), SHARDS, layout.nodes.len() / SHARDS - 1).line(layout.line);
        let mut cluster = hosts
            .cluster(&cluster::Shape { node_timeout_ms: FAILURE_TIMEOUT_MS, ..shape }, &layout.nodes)
            .await;
        return kill_and_compare(&mut cluster.nodes, &mut [], host, &what).await;
    }
    let adapt = |at, node: ServerSpec| {
        node.line(layout.line).line(if layout.bystander == Some(at) { "replica-priority 0" } else { "" })
    };
    let mut deployment =
        hosts.under_sentinels(&layout.nodes, &layout.sentinels, FAILURE_TIMEOUT_MS, adapt).await;
    kill_and_compare(&mut deployment.nodes, &mut deployment.sentinels, host, &what).await
}

#[tokio::test]
async fn the_verdict_on_each_host_is_what_its_kill_does() {
    // A few random layouts may all survive, so the first one has a host that it cannot lose.
    let lopsided = Layout { nodes: vec![1, 2], sentinels: vec![1, 1, 2], bystander: None, line: "" };
    let random = (0..repeats::count("REDOUBT_LAYOUTS", 2, 50)).map(Layout::random);
    let trials = [lopsided].into_iter().chain(random).flat_map(|layout| {
        let hosts: std::collections::BTreeSet<u8> =
            layout.nodes.iter().chain(&layout.sentinels).copied().collect();
        hosts.into_iter().map(move |host| try_host(layout.clone(), host))
    });
    let went_on: Vec<bool> = futures_util::stream::iter(trials).buffer_unordered(3).collect().await;
    let count = went_on.iter().filter(|went_on| **went_on).count();
    println!("service went on after {count} of {} kills", went_on.len());
    assert!(count > 0 && count < went_on.len(), "the layouts show only one verdict");
}
