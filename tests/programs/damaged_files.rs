//! Nodes of an in-sync set whose files were damaged while they were down. No acknowledged write is lost, and no wrong
//! value is served.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_lab::binaries::Binaries;
use redoubt_lab::cluster::{Cluster, Shape};
use redoubt_lab::server::Server;
use redoubt_lab::wait;

use crate::resync::scratch;
use crate::sick_disk::shows;

const LIMIT: Duration = Duration::from_secs(60);
const LINES: &str =
    "appendonly yes\nruntime-dir run\ntarget-sync-replicas 2\nshutdown-timeout 0\nrepl-diskless-sync-delay 0";
const KEYS: usize = 100;
const VALUE: &str = "balance=1000, and enough text for the file to have a few blocks";

fn keys() -> Vec<String> {
    (0..KEYS).map(|number| format!("{{a}}{number}")).collect()
}

/// One shard whose three nodes are all in the set, and have all keys in their increments. The first is the master.
async fn shard(line: &str) -> Cluster {
    let shape = Shape::of(&Binaries::locate(None, None).unwrap().node, 1, 2).line(LINES).line(line);
    let cluster = Cluster::start(&shape, scratch()).await.unwrap();
    shows(&cluster.nodes[0], "insync_replicas", "2").await;
    for key in keys() {
        let set = async || cluster.nodes[0].ask::<()>(&["SET", &key, VALUE]).await;
        wait::until("a write is acknowledged", LIMIT, set).await.unwrap();
    }
    cluster
}

/// The file that the last line of the manifest names.
fn increment(node: &Server) -> PathBuf {
    let folder = node.dir().join("appendonlydir");
    let manifest = fs::read_to_string(folder.join("appendonly.aof.manifest")).unwrap();
    folder.join(manifest.lines().last().unwrap().split(' ').nth(1).unwrap())
}

fn change(path: &Path, how: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    how(&mut bytes);
    fs::write(path, bytes).unwrap();
}

async fn copy_of(node: &Server) -> String {
    shows(node, "loading", "0").await;
    node.info("replication").await.unwrap().remove("insync_copy").unwrap()
}

async fn has_recorded_damage(node: &Server, file: &str) {
    let event = format!(r#""event":"damaged","file":"{file}"#);
    let read = || fs::read_to_string(node.dir().join("dump.rdb.history")).unwrap_or_default();
    wait::until(&event, LIMIT, async || read().find(&event).ok_or_else(read)).await.unwrap();
}

/// Waits until a master serves, and requires it to have every key with its value.
async fn serves_all(cluster: &Cluster) {
    let keys = keys();
    let words = Vec::from_iter(std::iter::once("MGET").chain(keys.iter().map(String::as_str)));
    let read = async || cluster.nodes[cluster.owner(0).await?].ask::<Vec<Option<String>>>(&words).await;
    let values = wait::until("a master serves", LIMIT, read).await.unwrap();
    assert_eq!(values, vec![Some(VALUE.to_owned()); KEYS]);
}

/// Ends all nodes, so that no replica sees its master go. The master shuts down in order unless it `is_killed`.
async fn stop_all(cluster: &mut Cluster, is_killed: bool) {
    cluster.nodes[1..].iter().for_each(|node| node.freeze().unwrap());
    if is_killed {
        cluster.nodes[0].kill().unwrap();
    } else {
        cluster.nodes[0].terminate().await.unwrap();
    }
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill().unwrap());
}

async fn start_all(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.restart().await.unwrap();
    }
}

#[tokio::test]
async fn a_master_whose_file_has_lost_its_end_is_replaced_after_a_restart_of_all() {
    type Damage = fn(&mut Vec<u8>);
    let zero_end: Damage = |bytes| bytes.iter_mut().rev().take(4096).for_each(|byte| *byte = 0);
    let cut_end: Damage = |bytes| bytes.truncate(bytes.len() - 4096);
    for (line, is_killed, damage) in [
        ("appendfsync everysec", false, zero_end),
        ("appendfsync always", true, cut_end),
        ("appendfsync always", true, Vec::clear),
    ] {
        let mut cluster = shard(line).await;
        let copy = copy_of(&cluster.nodes[0]).await;
        stop_all(&mut cluster, is_killed).await;
        change(&increment(&cluster.nodes[0]), damage);
        start_all(&mut cluster).await;
        assert_ne!(copy_of(&cluster.nodes[0]).await, copy, "{line}");
        serves_all(&cluster).await;
        has_recorded_damage(&cluster.nodes[0], "appendonlydir").await;
    }
}

#[tokio::test]
async fn a_command_that_fails_in_the_load_ends_the_claim() {
    let mut cluster = shard("appendfsync always").await;
    let replica = &mut cluster.nodes[1];
    let copy = copy_of(replica).await;
    replica.kill().unwrap();
    change(&increment(replica), |bytes| bytes.extend(b"*2\r\n$4\r\nINCR\r\n$4\r\n{a}0\r\n"));
    replica.restart().await.unwrap();
    assert_ne!(copy_of(replica).await, copy);
}
