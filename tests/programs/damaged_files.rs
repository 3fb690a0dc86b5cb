//! Nodes of an in-sync set whose files were damaged while they were down. No acknowledged write is lost, and no wrong
//! value is served.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{Cluster, Shape, key_in};
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use redoubt_insync::CopyId;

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
    write_keys(&cluster.nodes[0]).await;
    cluster
}

async fn write_keys(master: &Server) {
    for key in keys() {
        let set = async || master.ask::<()>(&["SET", &key, VALUE]).await;
        wait::until("a write is acknowledged", LIMIT, set).await.unwrap();
    }
}

/// The file that the last line of the manifest names.
fn increment(node: &Server) -> PathBuf {
    let folder = node.dir().join("appendonlydir");
    let manifest = fs::read_to_string(folder.join("appendonly.aof.manifest")).unwrap();
    folder.join(manifest.lines().last().unwrap().split(' ').nth(1).unwrap())
}

pub(crate) fn change(path: &Path, how: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    how(&mut bytes);
    fs::write(path, bytes).unwrap();
}

async fn copy_of(node: &Server) -> String {
    shows(node, "loading", "0").await;
    node.info("replication").await.unwrap().remove("insync_copy").unwrap()
}

pub(crate) async fn has_recorded_damage(node: &Server, file: &str) {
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

/// Waits until the node has logged damage exactly `count` times.
pub(crate) async fn has_reported(node: &Server, count: usize) {
    let look = async || match node.log().matches(" is damaged: ").count() {
        reports if reports == count => Ok(()),
        reports => Err(format!("{reports} reports")),
    };
    wait::until("the damage is reported", LIMIT, look).await.unwrap();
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
    // Without the SELECT, this would be a torn write.
    change(&increment(replica), |bytes| bytes.extend(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"));
    change(&increment(replica), |bytes| bytes.extend(b"*2\r\n$4\r\nINCR\r\n$4\r\n{a}0\r\n"));
    replica.restart().await.unwrap();
    assert_ne!(copy_of(replica).await, copy);
}

/// Turns the last balance but nine into 9000.
fn flip_bit(node: &Server) {
    change(&increment(node), |bytes| {
        let at = memchr::memmem::rfind_iter(bytes, b"balance=").nth(9).unwrap();
        bytes[at + 8] ^= 8;
    });
}

/// Zeroes a sector in the middle of the increment.
fn zero_sector(node: &Server) {
    change(&increment(node), |bytes| bytes[4096..4608].fill(0));
}

/// The entries of `folder` that have `word` in their names.
pub(crate) fn named(folder: &Path, word: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    entries
        .filter(|entry| entry.file_name().to_string_lossy().contains(word))
        .map(|entry| entry.path())
        .collect()
}

/// The names and the bytes of the files in `folder`.
fn contents(folder: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let files = fs::read_dir(folder).unwrap().map(Result::unwrap);
    files.map(|file| (file.file_name(), fs::read(file.path()).unwrap())).collect()
}

/// Waits until the node is in the set again, and lets it take over.
async fn takes_over_with_all(cluster: &Cluster, node: usize) {
    let copy = async || cluster.nodes[node].info("replication").await.unwrap()["insync_copy"].clone();
    let takes_over = async || {
        let owner = cluster.owner(0).await.map_err(|error| error.to_string())?;
        let info = cluster.nodes[owner].info("replication").await.map_err(|error| error.to_string())?;
        if owner != node && info.get("insync_set").unwrap_or(&String::new()).contains(&copy().await) {
            // A switchover that is refused or under way is asked for again.
            let _ = cluster.nodes[node].ask::<()>(&["CLUSTER", "FAILOVER"]).await;
        }
        if owner == node { Ok(()) } else { Err(format!("{info:?}")) }
    };
    wait::calmly_until("the healed node takes over", LIMIT, takes_over).await.unwrap();
    serves_all(cluster).await;
}

#[tokio::test]
async fn a_damaged_master_heals_from_its_successor_and_keeps_its_files() {
    fn file(node: &Server, word: &str) -> PathBuf {
        named(&node.dir().join("appendonlydir"), word).remove(0)
    }
    let damages: [fn(&Server); 7] = [
        flip_bit,
        zero_sector,
        |node| fs::remove_file(increment(node)).unwrap(),
        |node| change(&file(node, ".base."), Vec::clear),
        |node| change(&file(node, ".base."), |bytes| bytes[7] ^= 8),
        |node| change(&file(node, ".manifest"), Vec::clear),
        |node| fs::remove_file(file(node, ".manifest")).unwrap(),
    ];
    // In so many rounds, a busy machine would otherwise cause a failover of its own.
    let mut cluster = shard("save \"\"\ncluster-node-timeout 10000").await;
    for (number, damage) in damages.into_iter().enumerate() {
        write_keys(&cluster.nodes[0]).await;
        let node = &mut cluster.nodes[0];
        node.terminate().await.unwrap();
        damage(node);
        let mut damaged = contents(&node.dir().join("appendonlydir"));
        // The full synchronisation of the round before has left a snapshot.
        damaged.extend(fs::read(node.dir().join("dump.rdb")).map(|bytes| ("dump.rdb".into(), bytes)));
        node.restart().await.unwrap();
        serves_all(&cluster).await;
        takes_over_with_all(&cluster, 0).await;

        let node = &cluster.nodes[0];
        let [kept] = &named(node.dir(), ".damaged-")[..] else { panic!("damage {number}: {}", node.log()) };
        assert!(contents(kept) == damaged, "damage {number}");
        shows(node, "damaged_files", "1").await;
        fs::remove_dir_all(kept).unwrap();
        shows(node, "damaged_files", "0").await;
        assert_eq!(named(node.dir(), ".unloaded-"), [] as [PathBuf; 0], "damage {number} leaves a copy");
    }
    has_recorded_damage(&cluster.nodes[0], "appendonly.aof.manifest").await;
    assert_ne!(cluster.nodes[0].info("persistence").await.unwrap()["damage_last_time"], "0");
}

#[tokio::test]
async fn a_replica_with_a_damaged_snapshot_copies_its_master_anew() {
    let mut cluster = shard("appendonly no\nsave 3600 1").await;
    let node = &mut cluster.nodes[1];
    node.terminate().await.unwrap();
    change(&node.dir().join("dump.rdb"), |bytes| *bytes.iter_mut().nth_back(20).unwrap() ^= 1);
    let damaged = fs::read(node.dir().join("dump.rdb")).unwrap();
    node.restart().await.unwrap();
    takes_over_with_all(&cluster, 1).await;
    assert_eq!(fs::read(&named(cluster.nodes[1].dir(), "dump.rdb.damaged-")[0]).unwrap(), damaged);
}

#[tokio::test]
async fn with_all_copies_damaged_the_files_stay_until_a_person_accepts_the_loss() {
    let mut cluster = shard("save 1 1\nrecover-after-power-cut yes").await;
    stop_all(&mut cluster, true).await;
    for (node, damage) in cluster.nodes.iter().zip([zero_sector, flip_bit, zero_sector]) {
        damage(node);
    }
    let files = |cluster: &Cluster| {
        let of_node = |node: &Server| {
            (contents(&node.dir().join("appendonlydir")), fs::read(node.dir().join("dump.rdb")).ok())
        };
        Vec::from_iter(cluster.nodes.iter().map(of_node))
    };
    let damaged = files(&cluster);
    start_all(&mut cluster).await;
    let is_blocked = async || {
        let set = cluster.nodes[0].ask::<HashMap<String, String>>(&["CLUSTER", "INSYNC"]).await.unwrap();
        set.get("why").and_then(|why| why.find("no member of the set")).ok_or(format!("{set:?}"))
    };
    wait::until("the shard waits for a person", LIMIT, is_blocked).await.unwrap();
    cluster.nodes[1].terminate().await.unwrap();
    cluster.nodes[1].restart().await.unwrap();
    shows(&cluster.nodes[1], "damaged_files", "1").await;
    assert!(files(&cluster) == damaged);

    let best = &cluster.nodes[1];
    let accepts = async || best.ask::<()>(&["CLUSTER", "FAILOVER", "ACCEPT-LOSS"]).await;
    wait::until("the loss is accepted", LIMIT, accepts).await.unwrap();
    shows(best, "insync_replicas", "2").await;
    assert_eq!(best.ask::<usize>(&["DBSIZE"]).await.unwrap(), KEYS - 10);
    for (node, (mut folder, snapshot)) in cluster.nodes.iter().zip(damaged) {
        folder.extend(snapshot.map(|bytes| ("dump.rdb".into(), bytes)));
        let is_kept = async || match named(node.dir(), ".damaged-").pop() {
            Some(kept) if contents(&kept) == folder => Ok(()),
            kept => Err(format!("{kept:?}")),
        };
        wait::until("the files are set aside", LIMIT, is_kept).await.unwrap();
    }
}

#[tokio::test]
async fn nodes_whose_append_only_files_are_all_unreadable_offer_their_snapshots() {
    let mut cluster = shard("save \"\"").await;
    for node in &cluster.nodes {
        let () = node.ask(&["SAVE"]).await.unwrap();
    }
    stop_all(&mut cluster, false).await;
    for (node, word) in cluster.nodes.iter().zip([".manifest", ".base.", ".base."]) {
        change(&named(&node.dir().join("appendonlydir"), word)[0], |bytes| bytes[20] ^= 1);
    }
    start_all(&mut cluster).await;
    // A PING between the saves makes the later snapshots the fuller ones, and only the fullest may go on.
    let accepts = async || {
        let mut refusals = Vec::new();
        for node in cluster.nodes.iter().rev() {
            match node.ask::<()>(&["CLUSTER", "FAILOVER", "ACCEPT-LOSS"]).await {
                Ok(()) => return Ok(node),
                Err(refusal) => refusals.push(refusal.to_string()),
            }
        }
        Err(refusals.join("\n"))
    };
    let best = wait::until("the loss is accepted", LIMIT, accepts).await.unwrap();
    shows(best, "insync_replicas", "2").await;
    serves_all(&cluster).await;
    // Until the new append-only file was complete, a restart would have needed the snapshot.
    let kept = async || fs::read(named(best.dir(), ".damaged-").pop().unwrap_or_default().join("dump.rdb"));
    let kept = wait::until("the snapshot is kept", LIMIT, kept).await.unwrap();
    assert!(fs::read(best.dir().join("dump.rdb")).unwrap() == kept);
}

#[tokio::test]
async fn a_hole_in_what_was_never_synced_is_no_damage_after_a_power_cut() {
    let mut cluster = shard("appendfsync no").await;
    let node = &mut cluster.nodes[1];
    let read = || fs::read_to_string(node.dir().join("dump.rdb.insync")).unwrap();
    wait::until("the file is sound", LIMIT, async || read().find("#= sound").ok_or_else(read)).await.unwrap();
    let before = CopyId::parse(&copy_of(node).await).unwrap();
    node.kill().unwrap();
    fs::remove_dir_all(node.dir().join("run")).unwrap();
    zero_sector(node);
    let torn = fs::read(increment(node)).unwrap();
    node.restart().await.unwrap();
    let after = CopyId::parse(&copy_of(node).await).unwrap();
    assert!(after != before && after.has_file_of(before), "{}", node.log());
    assert!(!node.log().contains("damaged"), "{}", node.log());
    let [end] = &named(node.dir(), ".cut-")[..] else { panic!("{}", node.log()) };
    let end = fs::read(end).unwrap();
    assert!(torn.ends_with(&end) && torn.len() - end.len() <= 4096, "{} bytes are kept", end.len());
    assert_eq!(named(node.dir(), ".unloaded-"), [] as [PathBuf; 0]);
    takes_over_with_all(&cluster, 1).await;
}

/// Ends a node as a power cut does that tears its last write, and leaves a wrong byte in it.
fn tear_last_write(node: &mut Server) {
    node.kill().unwrap();
    fs::remove_dir_all(node.dir().join("run")).unwrap();
    change(&increment(node), |bytes| {
        let at = memchr::memmem::rfind(bytes, VALUE.as_bytes()).unwrap();
        bytes[at] ^= 1;
        bytes.truncate(at + VALUE.len() + "\r\n#S".len());
    });
}

#[tokio::test]
async fn a_wrong_byte_in_a_write_that_a_power_cut_has_torn_is_never_served() {
    let mut cluster = shard("appendfsync no").await;
    let node = &mut cluster.nodes[1];
    tear_last_write(node);
    node.restart().await.unwrap();
    takes_over_with_all(&cluster, 1).await;
    assert!(!cluster.nodes[1].log().contains("damaged"), "{}", cluster.nodes[1].log());
}

#[tokio::test]
async fn a_wrong_byte_in_a_torn_write_is_not_served_by_a_node_that_has_also_forgotten_its_set() {
    let forget: [fn(&Path); 2] =
        [|file| change(file, |bytes| bytes.fill(0)), |file| fs::remove_file(file).unwrap()];
    for forget in forget {
        let mut cluster = shard("appendfsync no").await;
        let node = &mut cluster.nodes[1];
        tear_last_write(node);
        forget(&node.dir().join("dump.rdb.insync"));
        node.restart().await.unwrap();
        takes_over_with_all(&cluster, 1).await;
    }
}

#[tokio::test]
async fn a_master_that_shuts_down_keeps_its_last_replica() {
    let shape = Shape::of(&Binaries::locate(None, None).unwrap().node, 3, 1).line(LINES);
    let mut cluster = Cluster::start(&shape.line("shutdown-on-sigterm failover"), scratch()).await.unwrap();
    shows(&cluster.nodes[0], "insync_replicas", "1").await;
    // The master waits for this successor for longer than its set would.
    cluster.nodes[3].freeze().unwrap();
    cluster.nodes[0].terminate().await.unwrap();
    let log = cluster.nodes[0].log();
    let (_, shutdown) = log.split_once("User requested shutdown").unwrap();
    assert!(
        shutdown.contains("without a failover") && !shutdown.contains("is alone in the in-sync set"),
        "{log}"
    );
}

#[tokio::test]
async fn a_flipped_bit_in_a_record_is_recognised_and_the_shard_serves() {
    for (file, before) in [("nodes.conf.insync", " 0-1"), ("dump.rdb.insync", "terms ")] {
        let mut cluster = shard("save \"\"").await;
        stop_all(&mut cluster, false).await;
        change(&cluster.nodes[0].dir().join(file), |bytes| {
            let at = memchr::memmem::find(bytes, before.as_bytes()).unwrap();
            bytes[at + before.len()] ^= 4;
        });
        start_all(&mut cluster).await;
        serves_all(&cluster).await;
        has_recorded_damage(&cluster.nodes[0], file).await;
        shows(&cluster.nodes[0], "damaged_files", "1").await;
        takes_over_with_all(&cluster, 0).await;
        let key = key_in(16_000);
        let set = async || cluster.nodes[0].ask::<()>(&["SET", &key, VALUE]).await;
        wait::until("the last slots are served", LIMIT, set).await.unwrap();
    }
}

#[tokio::test]
async fn a_master_with_a_damaged_nodes_conf_keeps_its_id_and_its_slots() {
    let mut cluster = shard("save \"\"").await;
    let id = async |node: &Server| node.ask::<String>(&["CLUSTER", "MYID"]).await.unwrap();
    let (before, path) = (id(&cluster.nodes[0]).await, cluster.nodes[0].dir().join("nodes.conf"));
    for (count, (how, damage)) in (1..).zip(crate::every_file::DAMAGES) {
        stop_all(&mut cluster, false).await;
        damage(&path);
        start_all(&mut cluster).await;
        serves_all(&cluster).await;
        assert_eq!(id(&cluster.nodes[0]).await, before, "{how}");
        has_reported(&cluster.nodes[0], count).await;
        shows(&cluster.nodes[0], "damaged_files", &count.min(2).to_string()).await;
        shows(&cluster.nodes[cluster.owner(0).await.unwrap()], "insync_replicas", "2").await;
    }
    has_recorded_damage(&cluster.nodes[0], "nodes.conf").await;
}

#[tokio::test]
async fn a_running_node_replaces_its_clusters_files_and_a_folder_that_is_gone() {
    let mut cluster = shard("reread-files-interval 1\nsave \"\"").await;
    let node = &cluster.nodes[0];
    let copy = copy_of(node).await;
    for name in ["nodes.conf", "nodes.conf.insync"] {
        // A write of the node's own may mend the file before a pass sees it.
        let is_found = async || {
            let kept = named(node.dir(), &format!("{name}.damaged-")).pop();
            if kept.is_none() {
                let _ = fs::remove_file(node.dir().join(name));
            }
            kept.ok_or("not yet")
        };
        wait::calmly_until("the loss is found", LIMIT, is_found).await.unwrap();
    }
    fs::remove_dir_all(node.dir().join("appendonlydir")).unwrap();
    has_recorded_damage(node, "appendonly.aof.1.base.rdb").await;
    shows(node, "aof_rewrites", "2").await;
    shows(node, "aof_rewrite_in_progress", "0").await;
    let is_back = async || {
        fs::metadata(node.dir().join("nodes.conf")).and(fs::metadata(node.dir().join("nodes.conf.insync")))
    };
    wait::until("the files are back", LIMIT, is_back).await.unwrap();
    stop_all(&mut cluster, false).await;
    start_all(&mut cluster).await;
    assert_eq!(copy_of(&cluster.nodes[0]).await, copy);
    serves_all(&cluster).await;
}

#[tokio::test]
async fn rereading_takes_no_rewrite_or_growing_file_for_damage() {
    let cluster = shard("reread-files-interval 1\nsave 1 1\nauto-aof-rewrite-min-size 4kb").await;
    let began = std::time::Instant::now();
    while began.elapsed() < Duration::from_secs(5) {
        write_keys(&cluster.nodes[0]).await;
    }
    for node in &cluster.nodes {
        assert_eq!(node.info("persistence").await.unwrap()["damage_last_time"], "0", "{}", node.log());
    }
}

#[tokio::test]
async fn a_rewrite_or_a_full_synchronisation_reports_a_damaged_manifest_that_no_pass_has_found() {
    let cluster = shard("save \"\"\nenable-debug-command yes").await;
    let (master, node) = (&cluster.nodes[0], &cluster.nodes[1]);
    let manifest = node.dir().join("appendonlydir/appendonly.aof.manifest");
    let damages: [fn(&Path); 2] =
        [|path| fs::remove_file(path).unwrap(), |path| change(path, |bytes| bytes[7] ^= 8)];
    for (number, (is_full_sync, damage)) in
        [false, true].into_iter().flat_map(|it| damages.map(|damage| (it, damage))).enumerate()
    {
        let replaced = increment(node);
        damage(&manifest);
        if is_full_sync {
            let () = node.ask(&["DEBUG", "CHANGE-REPL-ID"]).await.unwrap();
            let () = master.ask(&["CLIENT", "KILL", "TYPE", "replica"]).await.unwrap();
        } else {
            let () = node.ask(&["BGREWRITEAOF"]).await.unwrap();
        }
        let is_rewritten = async || if replaced.exists() { Err(node.log()) } else { Ok(()) };
        wait::until("the file is rewritten", LIMIT, is_rewritten).await.unwrap();
        shows(node, "aof_rewrite_in_progress", "0").await;
        has_reported(node, number + 1).await;
        shows(node, "damaged_files", &(number + 1).min(2).to_string()).await;
        assert_eq!(named(node.dir(), ".unloaded-"), [] as [PathBuf; 0], "damage {number}");
    }
    takes_over_with_all(&cluster, 1).await;
}

#[tokio::test]
async fn a_manifest_that_is_removed_while_the_file_is_turned_off_is_no_damage() {
    let cluster = shard("save \"\"").await;
    let node = &cluster.nodes[1];
    let () = node.ask(&["CONFIG", "SET", "appendonly", "no"]).await.unwrap();
    fs::remove_file(node.dir().join("appendonlydir/appendonly.aof.manifest")).unwrap();
    let () = node.ask(&["CONFIG", "SET", "appendonly", "yes"]).await.unwrap();
    let kept = async || named(node.dir(), "appendonlydir.unloaded-").pop().ok_or_else(|| node.log());
    wait::until("the parts are kept", LIMIT, kept).await.unwrap();
    assert!(!node.log().contains("damaged"), "{}", node.log());
}

#[tokio::test]
async fn an_edit_under_a_running_node_costs_none_of_the_files_that_it_was_meant_for() {
    let cluster = shard("reread-files-interval 1").await;
    let (node, folder) = (&cluster.nodes[0], cluster.nodes[0].dir().join("appendonlydir"));
    let () = node.ask(&["BGREWRITEAOF"]).await.unwrap();
    shows(node, "aof_rewrite_in_progress", "0").await;
    let () = node.ask(&["FLUSHALL"]).await.unwrap();
    let (mut edited, increment, copy) = (contents(&folder), increment(node), node.dir().join("edited"));
    edited.insert(increment.file_name().unwrap().into(), Vec::new());
    fs::write(&copy, "").and_then(|()| fs::rename(&copy, &increment)).unwrap();
    let is_rewritten = async || if increment.exists() { Err("not yet") } else { Ok(()) };
    wait::until("the file is rewritten", LIMIT, is_rewritten).await.unwrap();
    assert!(contents(&named(node.dir(), "appendonlydir.damaged-")[0]) == edited);
}
