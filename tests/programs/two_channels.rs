//! A full synchronisation on two connections, among our nodes and with Redis 8 and Valkey on either side.

use std::path::{Path, PathBuf};

use redoubt_harness::client::LONG_TIMEOUT;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{dataset, wait};

use crate::interop_replication::{count, ours, peer};
use crate::relay::Relay;
use crate::resync::{logged, scratch, start};

pub(crate) async fn follow(replica: &Server, port: u16) {
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &port.to_string()]).await.unwrap();
}

/// Waits until the replica holds at least `least` bytes of the stream beside its snapshot, and returns how many.
async fn holds(replica: &Server, least: u64) -> u64 {
    let look = async || {
        let info = replica.info("replication").await.unwrap();
        let held = info.get("replica_full_sync_buffer_size").or(info.get("replicas_repl_buffer_size"));
        held.and_then(|held| held.parse().ok()).filter(|held| *held >= least).ok_or(format!("{info:?}"))
    };
    wait::until("the stream waits at the replica", LONG_TIMEOUT, look).await.unwrap()
}

async fn start_any(scratch: &Scratch, name: &str, program: &Path) -> Server {
    let lines = [
        "save \"\"",
        "repl-diskless-sync-delay 0",
        "user copier on >secret +psync +sync +replconf +ping",
        "user default on nopass ~* &* +@all -psync -sync",
        "masteruser copier",
        "masterauth secret",
        if program.ends_with("valkey-9.1") { "dual-channel-replication-enabled yes" } else { "" },
    ];
    ServerSpec::with_file(name, program, &lines).start(scratch).await.unwrap()
}

async fn the_stream_flows_beside_the_snapshot(master: PathBuf, replica: PathBuf) {
    let scratch = scratch();
    let (master, replica) =
        (start_any(&scratch, "master", &master).await, start_any(&scratch, "replica", &replica).await);
    dataset::fill(master.addr()).await.unwrap();
    let relay = Relay::to(master.addr()).await;
    relay.hold_snapshots(true);
    follow(&replica, relay.port()).await;
    logged(&master, "Starting BGSAVE for SYNC").await;
    dataset::churn(master.addr(), 300, 1).await.unwrap();
    holds(&replica, 5_000).await;
    relay.hold_snapshots(false);
    dataset::churn(master.addr(), 300, 2).await.unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();
    // Break the link: only a replica whose offset is right to the byte can continue without a full sync.
    let _: u64 = replica.ask(&["CLIENT", "KILL", "TYPE", "master"]).await.unwrap();
    dataset::churn(master.addr(), 100, 3).await.unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();
    assert_eq!(count(&master, "sync_full").await, 1);
}

#[tokio::test]
async fn among_ours() {
    the_stream_flows_beside_the_snapshot(ours(), ours()).await;
}

#[tokio::test]
async fn with_peers_as_masters() {
    for name in ["redis-8.8", "valkey-9.1"] {
        the_stream_flows_beside_the_snapshot(peer(name), ours()).await;
    }
}

#[tokio::test]
async fn with_peers_as_replicas() {
    for name in ["redis-8.8", "valkey-9.1"] {
        the_stream_flows_beside_the_snapshot(ours(), peer(name)).await;
    }
}

#[tokio::test]
async fn a_replica_holds_no_more_than_its_limit_and_acknowledges_none_of_it() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["rdb-key-save-delay 100000000"]).await;
    let replica = start(&scratch, "replica", &["replica-full-sync-buffer-limit 100000"]).await;
    let () = master.ask(&["DEBUG", "POPULATE", "100"]).await.unwrap();
    follow(&replica, master.port()).await;
    logged(&replica, "Full resync from master").await;
    dataset::fill(master.addr()).await.unwrap();
    assert_eq!(holds(&replica, 100_000).await, 100_000);
    let info = master.info("replication").await.unwrap();
    assert!(info["connected_slaves"] == "1" && info["slave0"].contains("wait_bgsave,offset=0"), "{info:?}");
    let () = master.ask(&["CONFIG", "SET", "rdb-key-save-delay", "0"]).await.unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();
    assert_eq!(count(&master, "sync_full").await, 1);
    let () = master.ask(&["CONFIG", "RESETSTAT"]).await.unwrap();
    assert_eq!(count(&master, "sync_full").await, 0);
}

#[tokio::test]
async fn a_replica_that_gets_no_second_connection_does_with_one() {
    let scratch = scratch();
    let (master, replica) = (start(&scratch, "master", &[]).await, start(&scratch, "replica", &[]).await);
    let () = master.ask(&["SET", "k", "v"]).await.unwrap();
    let relay = Relay::to(master.addr()).await;
    relay.refuse_second_connections();
    follow(&replica, relay.port()).await;
    logged(&replica, "(second connection)").await;
    dataset::assert_same(&master, &replica).await.unwrap();
}
