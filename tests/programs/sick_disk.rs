//! A member whose disk hangs, fails or is full says so, and answers as far as it safely can.

use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

use crate::kills::last_increment;
use crate::played_disk;
use crate::resync::{logged, scratch};

/// The longest wait. An idle Sentinel needs up to 50 seconds to report a disk that hangs.
const LIMIT: Duration = Duration::from_secs(120);

async fn node(scratch: &Scratch) -> Server {
    let program = Binaries::locate(None, None).unwrap().node;
    let spec = ServerSpec::with_file("node", &program, &["appendonly yes", "save \"\"", "io-threads 4"]);
    spec.at(played_disk::location(scratch)).start(scratch).await.unwrap()
}

/// Waits until INFO has this value in a field; the empty one stands for no such field.
pub(crate) async fn shows(node: &Server, field: &str, wanted: &str) {
    let probe = async || match node.info("everything").await.map(|mut info| info.remove(field)) {
        Ok(found) if found.as_deref().unwrap_or_default() == wanted => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until(&format!("{} shows {field}:{wanted}", node.name()), LIMIT, probe).await.unwrap();
}

#[tokio::test]
async fn a_node_is_sick_for_as_long_as_its_disk_is_full_and_serves_what_the_disk_has() {
    for policy in ["always", "everysec"] {
        let scratch = scratch();
        let node = node(&scratch).await;
        let () = node.ask(&["CONFIG", "SET", "appendfsync", policy]).await.unwrap();
        let () = node.ask(&["SET", "safe", "1"]).await.unwrap();
        played_disk::begin(&node, "full");
        for (line, error) in [("SET k v", "UNCOMMITTED"), ("SET k w", "MISCONF"), ("GET k", "UNCOMMITTED")] {
            let reply = node.ask::<()>(&Vec::from_iter(line.split(' '))).await.unwrap_err().to_string();
            assert!(reply.contains(error), "{policy}, {line}: {reply}");
        }
        assert_eq!(node.ask::<u8>(&["GET", "safe"]).await.unwrap(), 1);
        shows(&node, "sickness", "disk-full").await;
        logged(&node, "This node cannot do its job: its disk is full").await;
        played_disk::end(&node, "full");
        shows(&node, "sickness", "").await;
        let () = node.ask(&["SET", "k", "w"]).await.unwrap();
    }
}

#[tokio::test]
async fn a_job_that_is_popped_on_a_full_disk_reaches_its_worker_when_there_is_room() {
    let scratch = scratch();
    let node = node(&scratch).await;
    let () = node.ask(&["RPUSH", "jobs", "a"]).await.unwrap();
    played_disk::begin(&node, "full");
    let repair = async {
        shows(&node, "sickness", "disk-full").await;
        played_disk::end(&node, "full");
    };
    let pop = client::ask::<String>(node.addr(), LIMIT, &["LPOP", "jobs"]);
    assert_eq!(tokio::join!(pop, repair).0.unwrap(), "a");
}

#[tokio::test]
async fn a_replica_on_a_full_disk_does_not_keep_the_whole_stream_and_has_a_file_again_when_there_is_room() {
    let (of_master, scratch) = (scratch(), scratch());
    let (master, mut replica) = (node(&of_master).await, node(&scratch).await);
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.addr().port().to_string()]).await.unwrap();
    shows(&replica, "master_link_status", "up").await;
    shows(&replica, "aof_rewrite_in_progress", "0").await;
    played_disk::begin(&replica, "full");
    let value = "v".repeat(1 << 20);
    for _ in 0..200 {
        let () = master.ask(&["SET", "k", &value]).await.unwrap();
    }
    let () = master.ask(&["SET", "last", "1"]).await.unwrap();
    let has_all = async || replica.ask::<u8>(&["GET", "last"]).await.map_err(|error| error.to_string());
    wait::calmly_until("the replica has the last write", LIMIT, has_all).await.unwrap();
    let used: u64 = replica.info("memory").await.unwrap()["used_memory"].parse().unwrap();
    assert!(used < 150 << 20, "{used}");
    shows(&replica, "aof_last_bgrewrite_status", "err").await;
    played_disk::end(&replica, "full");
    shows(&replica, "aof_last_bgrewrite_status", "ok").await;
    shows(&replica, "sickness", "").await;
    drop(master);
    replica.restart().await.unwrap();
    assert_eq!(replica.ask::<u8>(&["GET", "last"]).await.unwrap(), 1);
}

#[tokio::test]
async fn after_a_failed_sync_a_node_takes_writes_again_without_a_restart() {
    let scratch = scratch();
    let node = node(&scratch).await;
    let tainted = last_increment(node.dir());
    let () = node.ask(&["CONFIG", "SET", "appendfsync", "always"]).await.unwrap();
    played_disk::begin(&node, "sync-fails-once");
    assert!(node.ask::<()>(&["SET", "k", "v"]).await.is_err());
    wait::until("a write is acknowledged", LIMIT, async || node.ask::<()>(&["SET", "k", "w"]).await)
        .await
        .unwrap();
    assert_ne!(last_increment(node.dir()), tainted);
}

#[tokio::test]
async fn a_member_of_a_cluster_starts_on_a_full_disk() {
    let scratch = scratch();
    let program = Binaries::locate(None, None).unwrap().node;
    let spec = ServerSpec::with_file("node", &program, &["appendonly yes", "cluster-enabled yes"]);
    let mut node = spec.at(played_disk::location(&scratch)).start(&scratch).await.unwrap();
    let () = node.ask(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]).await.unwrap();
    crate::kills::set(&node, "k").await;
    played_disk::begin(&node, "full");
    node.restart().await.unwrap();
    assert_eq!(
        wait::until("it serves", LIMIT, async || node.ask::<u8>(&["GET", "k"]).await).await.unwrap(),
        1
    );
}

#[tokio::test]
async fn a_failed_sync_is_remembered_until_a_new_base_is_written() {
    for policy in ["always", "everysec", "at the start"] {
        let scratch = scratch();
        let mut node = node(&scratch).await;
        let tainted = last_increment(node.dir());
        if policy == "at the start" {
            let () = node.ask(&["SET", "k", "v"]).await.unwrap();
            node.kill().unwrap();
            played_disk::begin(&node, "syncs-fail");
            // The node may exit before or after it first answers.
            let _ = node.restart().await;
            logged(&node, "Can't create the append-only file").await;
        } else {
            let () = node.ask(&["CONFIG", "SET", "appendfsync", policy]).await.unwrap();
            played_disk::begin(&node, "syncs-fail");
            assert_eq!(node.ask::<()>(&["SET", "k", "v"]).await.is_err(), policy == "always");
            logged(&node, "Input/output error").await;
        }
        node.kill().unwrap();
        // The next sync succeeds, as it does when the kernel has given the pages up.
        played_disk::end(&node, "syncs-fail");
        node.restart().await.unwrap();
        shows(&node, "loading", "0").await;
        assert!(!tainted.exists(), "{policy}: {}", node.log());
        let sound = last_increment(node.dir());
        node.restart().await.unwrap();
        shows(&node, "loading", "0").await;
        assert_eq!(last_increment(node.dir()), sound, "{policy}");
        assert_eq!(node.ask::<String>(&["GET", "k"]).await.unwrap(), "v", "{policy}");
    }
}

#[tokio::test]
async fn a_node_whose_disk_hangs_while_it_starts_does_not_pass_for_one_that_loads() {
    let scratch = scratch();
    let mut node = node(&scratch).await;
    played_disk::begin(&node, "syncs-hang");
    // A restart waits for the end of the load.
    assert!(tokio::time::timeout(Duration::from_secs(1), node.restart()).await.is_err());
    shows(&node, "sickness", "disk-hangs").await;
    shows(&node, "loading", "1").await;
    played_disk::end(&node, "syncs-hang");
    shows(&node, "loading", "0").await;
    shows(&node, "sickness", "").await;
}

#[tokio::test]
async fn a_node_without_a_set_stops_acknowledging_what_its_disk_does_not_take() {
    let scratch = scratch();
    let node = node(&scratch).await;
    let () = node.ask(&["CONFIG", "SET", "appendfsync", "everysec"]).await.unwrap();
    let mut others = Vec::new();
    for _ in 0..4 {
        others.push(client::connect(node.addr(), LONG_TIMEOUT).await.unwrap());
    }
    played_disk::begin(&node, "syncs-hang");
    let () = node.ask(&["SET", "k", "v"]).await.unwrap();
    shows(&node, "aof_pending_bio_fsync", "1").await;
    played_disk::begin(&node, "writes-hang");
    for other in &mut others {
        let set = client::cmd(&["SET", "k", "x"]);
        let reply = tokio::time::timeout(Duration::from_millis(300), set.query_async::<()>(other)).await;
        assert!(reply.is_err(), "a worker has answered: {reply:?}");
    }
    assert_eq!(node.ask::<u8>(&["EXISTS", "quiet"]).await.unwrap(), 0);
    logged(&node, "This node cannot do its job: its disk hangs").await;
}

#[tokio::test]
async fn a_node_whose_syncs_hang_takes_the_orders_of_a_sentinel() {
    let scratch = scratch();
    let node = node(&scratch).await;
    played_disk::begin(&node, "syncs-hang");
    let mut sentinel = client::connect(node.addr(), LONG_TIMEOUT).await.unwrap();
    let mut say = async |line: &str| {
        client::cmd(&Vec::from_iter(line.split(' '))).query_async::<String>(&mut sentinel).await
    };
    say("CLIENT SETNAME sentinel-0123abcd-cmd").await.unwrap();
    say("SLAVEOF 127.0.0.1 1").await.unwrap();
    let late = say("CONFIG REWRITE").await.unwrap_err().to_string();
    assert!(late.contains("goes on in the background"), "{late}");
    assert_eq!(say("PING").await.unwrap(), "PONG");
    played_disk::end(&node, "syncs-hang");
    logged(&node, "CONFIG REWRITE executed with success").await;
}

async fn sentinel(scratch: &Scratch) -> Server {
    let spec = ServerSpec::with_file("sentinel", &Binaries::locate(None, None).unwrap().sentinel, &[]);
    spec.at(played_disk::location(scratch)).start(scratch).await.unwrap()
}

#[tokio::test]
async fn a_sentinel_whose_write_hangs_says_that_it_cannot_save() {
    let scratch = scratch();
    let sentinel = sentinel(&scratch).await;
    played_disk::begin(&sentinel, "syncs-hang");
    let repair = async {
        shows(&sentinel, "sentinel_state_save_status", "err").await;
        logged(&sentinel, "This Sentinel cannot vote until it ends").await;
        played_disk::end(&sentinel, "syncs-hang");
    };
    let save = client::ask::<()>(sentinel.addr(), LIMIT, &["SENTINEL", "FLUSHCONFIG"]);
    tokio::join!(save, repair).0.unwrap();
    shows(&sentinel, "sentinel_state_save_status", "ok").await;
}

#[tokio::test]
async fn a_sentinel_with_nothing_to_save_reports_a_disk_that_hangs() {
    let scratch = scratch();
    let sentinel = sentinel(&scratch).await;
    let () = sentinel.ask(&["SENTINEL", "FLUSHCONFIG"]).await.unwrap();
    played_disk::begin(&sentinel, "syncs-hang");
    shows(&sentinel, "sentinel_state_save_status", "err").await;
    played_disk::end(&sentinel, "syncs-hang");
    shows(&sentinel, "sentinel_state_save_status", "ok").await;
}
