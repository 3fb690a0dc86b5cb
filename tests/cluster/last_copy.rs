//! A master that returns with less data than its replica has, at its old address and long before it counts as failed.

use std::path::PathBuf;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{Cluster, LIMIT, Shape};
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::typing::{count_up, logs};

/// A cluster in which node 0 is a master that runs `program`, and node 3 is its replica and holds all its keys.
async fn filled(program: PathBuf, node_timeout_ms: u64, line: &str) -> Cluster {
    let shards = vec![vec![program, crate::node()], vec![crate::node()], vec![crate::node()]];
    let shape = Shape { node_timeout_ms, ..Shape::mixed(shards) }.line(line);
    let cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
    count_up(&cluster, 1).await;
    assert_eq!(cluster.synced_replicas(0).await.unwrap(), [3]);
    cluster
}

/// Removes what a node has stored, and `nodes.conf` too unless it `keeps_id`.
fn lose_files(node: &Server, keeps_id: bool) {
    for entry in std::fs::read_dir(node.dir()).unwrap().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "appendonlydir" {
            std::fs::remove_dir_all(entry.path()).unwrap();
        } else if name.starts_with("dump.rdb") || (name == "nodes.conf" && !keeps_id) {
            std::fs::remove_file(entry.path()).unwrap();
        }
    }
}

async fn replica_takes_over_with_all_keys(cluster: &Cluster) {
    let is_master = async || {
        let info = cluster.nodes[3].info("replication").await.unwrap();
        if info["role"] == "master" { Ok(()) } else { Err(format!("{info:?}")) }
    };
    wait::until("the replica takes over", LIMIT, is_master).await.unwrap();
    cluster.settled().await.unwrap();
    count_up(cluster, 2).await;
}

async fn a_master_restarts_empty(program: PathBuf) {
    let mut cluster = filled(program, 30_000, "save \"\"").await;
    cluster.nodes[0].kill().unwrap();
    lose_files(&cluster.nodes[0], true);
    cluster.nodes[0].restart().await.unwrap();
    replica_takes_over_with_all_keys(&cluster).await;
}

#[tokio::test]
async fn the_replica_of_a_master_that_restarts_empty_takes_over() {
    a_master_restarts_empty(crate::node()).await;
}

#[tokio::test]
async fn with_redis_server_the_replica_of_a_master_that_restarts_empty_takes_over() {
    a_master_restarts_empty(Binaries::redis().unwrap().node).await;
}

#[tokio::test]
async fn a_replica_that_was_restarted_too_remembers_whom_it_followed() {
    let mut cluster = filled(crate::node(), 30_000, "appendonly yes").await;
    let file = cluster.nodes[3].dir().join("dump.rdb.replica");
    wait::until("the replica has noted its master", LIMIT, async || std::fs::read(&file)).await.unwrap();
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[3].terminate().await.unwrap();
    lose_files(&cluster.nodes[0], true);
    cluster.nodes[3].restart().await.unwrap();
    cluster.nodes[0].restart().await.unwrap();
    replica_takes_over_with_all_keys(&cluster).await;
}

async fn a_master_loses_its_volume(program: PathBuf) {
    let mut cluster = filled(program, 4_000, "appendonly yes").await;
    cluster.nodes[0].kill().unwrap();
    lose_files(&cluster.nodes[0], false);
    cluster.nodes[0].restart().await.unwrap();
    logs(&cluster.nodes[3], "This replica keeps its data: it cannot find its master").await;
    // Kill the node that lost its id: it is not a member, so the cluster could not settle with it.
    cluster.nodes[0].kill().unwrap();
    replica_takes_over_with_all_keys(&cluster).await;
}

#[tokio::test]
async fn a_stranger_at_the_address_of_the_master_is_not_copied() {
    a_master_loses_its_volume(crate::node()).await;
}

#[tokio::test]
async fn with_redis_server_a_stranger_at_the_address_of_the_master_is_not_copied() {
    a_master_loses_its_volume(Binaries::redis().unwrap().node).await;
}
