//! A master that is alone in its in-sync set, with `sync-when-alone`: its disk has all that it acknowledges.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::deployment::Deployment;
use redoubt_harness::server::Server;
use redoubt_harness::{client, wait};

use crate::kills::{copy_of, deployment_with, set, write_and_sync};
use crate::played_disk;
use crate::resync::scratch;
use crate::sick_disk::shows;

const LIMIT: Duration = Duration::from_secs(60);

/// A master and its in-sync replica, which sync nothing unless they are alone.
async fn pair(down_after_ms: u64) -> Deployment {
    let deployment =
        deployment_with(1, down_after_ms, "sync-when-alone yes\nappendfsync no\nsave \"\"").await;
    deployment.nodes.iter().for_each(note_syncs);
    shows(&deployment.nodes[0], "insync_replicas", "1").await;
    deployment
}

async fn has_claim(node: &Server, wanted: bool) {
    let probe = async || {
        let text = fs::read_to_string(node.dir().join("dump.rdb.insync")).unwrap();
        if text.contains("\ncopy ") == wanted { Ok(()) } else { Err(text) }
    };
    wait::until("the claim is as wanted", LIMIT, probe).await.unwrap();
}

async fn has_keys(node: &Server, count: usize) {
    let size = async || node.ask::<usize>(&["DBSIZE"]).await;
    assert_eq!(wait::until("the node serves", LIMIT, size).await.unwrap(), count);
}

/// Begins to note the node's syncs, for [`cut_power`].
fn note_syncs(node: &Server) {
    fs::create_dir(node.dir().join("synced")).unwrap();
}

/// Kills the node, and takes its `runtime-dir` and all that it has not synced of its last increment.
fn cut_power(node: &mut Server) {
    node.kill().unwrap();
    fs::remove_dir_all(node.dir().join("run")).unwrap();
    let file = fs::File::options().write(true).open(crate::kills::last_increment(node.dir())).unwrap();
    let note = fs::read(node.dir().join("synced").join(file.metadata().unwrap().ino().to_string())).unwrap();
    file.set_len(u64::from_ne_bytes(note.try_into().unwrap())).unwrap();
}

#[tokio::test]
async fn a_master_that_is_alone_loses_nothing_when_its_host_crashes() {
    let mut deployment = pair(60_000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    let copy = copy_of(master).await;
    for round in 0..3 {
        has_claim(master, false).await;
        set(master, &format!("together {round}")).await;
        replica.kill().unwrap();
        shows(master, "insync_replicas", "0").await;
        // In the first round no write follows, so the earlier one was synced before the master was alone.
        for number in 0..round {
            set(master, &format!("alone {round} {number}")).await;
        }
        cut_power(master);
        master.restart().await.unwrap();
        assert_eq!(copy_of(master).await, copy);
        has_keys(master, [1, 3, 6][round]).await;
        replica.restart().await.unwrap();
        shows(master, "insync_replicas", "1").await;
    }
    has_claim(master, false).await;
    played_disk::begin(master, "syncs-hang");
    set(master, "unsynced").await;
}

#[tokio::test]
async fn a_promoted_master_loses_nothing_when_its_host_crashes_too() {
    let mut deployment = pair(3000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    set(master, "before").await;
    master.kill().unwrap();
    set(replica, "promoted").await;
    cut_power(replica);
    replica.restart().await.unwrap();
    set(replica, "restarted").await;
    has_keys(replica, 3).await;
}

#[tokio::test]
async fn a_master_that_is_alone_in_its_shard_needs_no_runtime_dir_to_stay_the_same_copy() {
    let lines = "appendonly yes\ntarget-sync-replicas 1\nsync-when-alone yes";
    let shape = Shape::of(&Binaries::locate(None, None).unwrap().node, 1, 2).line(lines);
    let mut cluster = Cluster::start(&shape, scratch()).await.unwrap();
    shows(&cluster.nodes[0], "insync_replicas", "1").await;
    for replica in &cluster.nodes[1..] {
        let () = replica.ask(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]).await.unwrap();
    }
    let master = &mut cluster.nodes[0];
    shows(master, "insync_replicas", "0").await;
    set(master, "alone").await;
    let copy = copy_of(master).await;
    master.restart().await.unwrap();
    assert_eq!(copy_of(master).await, copy);
    has_keys(master, 1).await;
}

#[tokio::test]
async fn a_master_that_is_alone_acknowledges_no_write_that_its_file_did_not_take() {
    let mut deployment = deployment_with(1, 60_000, "sync-when-alone yes\nsave \"\"").await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    write_and_sync(master, replica).await;
    let copy = copy_of(master).await;
    replica.kill().unwrap();
    for is_killed in [true, false] {
        set(master, "alone").await;
        played_disk::begin(master, "full");
        let reply = client::ask::<()>(master.addr(), LIMIT, &["SET", "refused", "1"]).await;
        assert!(format!("{reply:?}").contains("UNCOMMITTED"), "{reply:?}");
        let reply = master.ask::<()>(&["GET", "refused"]).await;
        assert!(format!("{reply:?}").contains("disk does not take"), "{reply:?}");
        if is_killed {
            master.kill().unwrap();
        } else {
            master.terminate().await.unwrap();
        }
        played_disk::end(master, "full");
        master.restart().await.unwrap();
        assert_eq!(copy_of(master).await, copy);
        has_keys(master, 2).await;
    }
}

#[tokio::test]
async fn a_replica_that_returns_replaces_a_master_whose_disk_hung_while_it_was_alone() {
    let mut deployment = pair(3000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    replica.kill().unwrap();
    set(master, "alone").await;
    played_disk::begin(master, "syncs-hang");
    let reply = client::ask::<()>(master.addr(), LIMIT, &["SET", "refused", "1"]).await;
    assert!(format!("{reply:?}").contains("UNCOMMITTED"), "{reply:?}");
    replica.restart().await.unwrap();
    set(replica, "replaced").await;
    assert_eq!(replica.ask::<u64>(&["EXISTS", "alone"]).await.unwrap(), 1);
}

#[tokio::test]
async fn a_master_that_is_alone_refuses_commands_from_a_failed_sync_until_it_has_a_new_base() {
    let mut deployment = pair(60_000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    replica.kill().unwrap();
    set(master, "alone").await;
    // A snapshot that does not end keeps the rewrite waiting.
    let () = master.ask(&["CONFIG", "SET", "rdb-key-save-delay", "1000000000"]).await.unwrap();
    let () = master.ask(&["BGSAVE"]).await.unwrap();
    played_disk::begin(master, "syncs-hang");
    let mut writer = client::connect(master.addr(), LIMIT).await.unwrap();
    let write = client::cmd(&["SET", "doubtful", "1"]);
    let next_sync = async {
        shows(master, "rdb_changes_since_last_save", "2").await;
        played_disk::begin(master, "sync-fails-once");
        played_disk::end(master, "syncs-hang");
        crate::resync::logged(master, "Fail to fsync").await;
        master.ask::<()>(&["PUBLISH", "any", "message"]).await.unwrap();
    };
    let (reply, ()) = tokio::join!(write.query_async::<()>(&mut writer), next_sync);
    assert!(format!("{reply:?}").contains("UNCOMMITTED"), "{reply:?}");
    let () = master.ask(&["CONFIG", "SET", "rdb-key-save-delay", "0"]).await.unwrap();
    set(master, "rewritten").await;
    has_keys(master, 3).await;
}
