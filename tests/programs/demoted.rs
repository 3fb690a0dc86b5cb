//! A shard without an in-sync set or files keeps its only keys: no node becomes the master just before it exits, and a
//! master that was replaced does not copy a successor that has restarted empty.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::wait;

use crate::resync::{logged, scratch};
use crate::sick_disk::shows;

/// A cluster whose node 0 has one key, and whose node 3 is its replica.
async fn one_replica(line: &str) -> Cluster {
    let node = Binaries::locate(None, None).unwrap().node;
    let shards = vec![vec![node.clone(); 2], vec![node.clone()], vec![node]];
    let cluster =
        Cluster::start(&Shape::mixed(shards).line("save \"\"").line(line), scratch()).await.unwrap();
    let () = cluster.nodes[0].ask(&["SET", &key_in(0), "kept"]).await.unwrap();
    cluster.nodes[3].catches_up(&cluster.nodes[0], LIMIT).await.unwrap();
    cluster
}

#[tokio::test]
async fn a_demoted_master_takes_over_again_from_a_successor_that_returns_empty() {
    let mut cluster = one_replica("").await;
    cluster.nodes[0].freeze().unwrap();
    shows(&cluster.nodes[3], "role", "master").await;
    let () = cluster.nodes[3].ask(&["CLUSTER", "SAVECONFIG"]).await.unwrap();
    cluster.nodes[3].kill().unwrap();
    // A full synchronisation may have left a snapshot.
    let _ = std::fs::remove_file(cluster.nodes[3].dir().join("dump.rdb"));
    cluster.nodes[3].restart().await.unwrap();
    cluster.nodes[0].thaw().unwrap();
    logged(&cluster.nodes[0], "This replica keeps its data").await;
    cluster.nodes[3].follows(&cluster.nodes[0], LIMIT).await.unwrap();
    let read = async || cluster.nodes[0].ask::<Option<String>>(&["GET", &key_in(0)]).await;
    assert_eq!(wait::until("the shard serves", LIMIT, read).await.unwrap().as_deref(), Some("kept"));
}

#[tokio::test]
async fn a_replica_stands_for_election_only_when_its_shutdown_is_called_off() {
    let cluster = one_replica("enable-debug-command yes").await;
    let replica = &cluster.nodes[3];
    // The timer decides when a signal acts, so this keeps the shutdown pending.
    let () = replica.ask(&["DEBUG", "PAUSE-CRON", "1"]).await.unwrap();
    kill(Pid::from_raw(replica.pid().unwrap() as i32), Signal::SIGTERM).unwrap();
    logged(replica, "Received SIGTERM").await;
    shows(replica, "role", "slave").await;
    cluster.nodes[0].freeze().unwrap();
    logged(replica, "Currently unable to failover: this replica is shutting down").await;
    let () = replica.ask(&["SHUTDOWN", "ABORT"]).await.unwrap();
    shows(replica, "role", "master").await;
}
