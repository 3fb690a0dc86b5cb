//! Each kind of damage to each file that a member of a full set keeps. None costs a write, shows a wrong value, or needs a
//! person.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::deployment::Deployment;
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::damaged_files::{change, has_recorded_damage, has_reported, named};
use crate::kills::{copy_of, deployment_with, last_increment};
use crate::sick_disk::shows;

const LIMIT: Duration = Duration::from_secs(60);
const LINES: &str = "config-read-only yes\nsync-when-alone yes\nmaster-rejoin-guard yes\nsave 3600 1\nrepl-diskless-sync-delay 0";
const VALUE: &str = "balance=1000, and enough text for the files to have a few blocks";

pub(crate) type Damage = (&'static str, fn(&Path));

pub(crate) const DAMAGES: [Damage; 5] = [
    ("a flipped bit", |path| {
        change(path, |bytes| {
            // In a manifest, this makes history of an increment.
            let at = memchr::memmem::find(bytes, b"type i").map_or(bytes.len() / 2, |at| at + 5);
            bytes[at] ^= 1;
        });
    }),
    ("a zeroed block", |path| {
        change(path, |bytes| bytes.iter_mut().rev().take(512).for_each(|byte| *byte = 0))
    }),
    ("a lost end", |path| change(path, |bytes| bytes.truncate(bytes.len() / 2))),
    ("no bytes", |path| change(path, Vec::clear)),
    ("no file", |path| fs::remove_file(path).unwrap()),
];

/// The file of `node` that has `word` in its name.
fn file(node: &Server, word: &str) -> PathBuf {
    match word {
        ".incr." => last_increment(node.dir()),
        ".base." | ".manifest" => named(&node.dir().join("appendonlydir"), word).remove(0),
        "mark-" => named(&node.dir().join("run"), word).remove(0),
        name => node.dir().join(name),
    }
}

/// A master and its in-sync replica, and the number of keys that were acknowledged.
struct Pair {
    deployment: Deployment,
    keys: usize,
}

impl Pair {
    async fn start(lines: &str) -> Pair {
        Pair { deployment: deployment_with(1, 5000, &format!("{LINES}\n{lines}")).await, keys: 0 }
    }

    /// Waits for a full set, and adds keys. Returns the index of the master.
    async fn write(&mut self) -> usize {
        let at = self.deployment.settled(LIMIT).await.unwrap();
        let (master, replica) = (&self.deployment.nodes[at], &self.deployment.nodes[1 - at]);
        let is_member = async || {
            let (ours, theirs) = (master.info("replication").await, replica.info("replication").await);
            let (ours, theirs) = (ours.unwrap(), theirs.unwrap());
            ours.get("insync_set").and_then(|set| set.find(&theirs["insync_copy"])).ok_or(format!("{ours:?}"))
        };
        wait::until("the set is full", LIMIT, is_member).await.unwrap();
        for key in self.keys..self.keys + 20 {
            let set = async || master.ask::<()>(&["SET", &key.to_string(), VALUE]).await;
            wait::until("a write is acknowledged", LIMIT, set).await.unwrap();
        }
        self.keys += 20;
        at
    }

    /// Ends the Sentinels at a moment when the set is full, so that no failover takes a victim's place before it is
    /// back. Returns the index of the master.
    async fn end_sentinels(&mut self) -> usize {
        for _ in 0..10 {
            let at = self.write().await;
            self.deployment.sentinels.iter_mut().for_each(|sentinel| sentinel.kill().unwrap());
            // On a busy machine, the master may have given its replica up meanwhile.
            let info = self.deployment.nodes[at].info("replication").await.unwrap();
            if info.get("insync_replicas").is_some_and(|count| count == "1")
                && !info.contains_key("insync_wanted")
            {
                return at;
            }
            for sentinel in &mut self.deployment.sentinels {
                sentinel.restart().await.unwrap();
            }
        }
        panic!("the set does not stay full");
    }

    /// Requires both nodes to have exactly the acknowledged keys.
    async fn check(&mut self, what: &str) {
        self.write().await;
        let keys = Vec::from_iter((0..self.keys).map(|key| key.to_string()));
        let words = Vec::from_iter(std::iter::once("MGET").chain(keys.iter().map(String::as_str)));
        for node in &self.deployment.nodes {
            let read = async || node.ask::<Vec<Option<String>>>(&words).await;
            let values = wait::until("the keys are read", LIMIT, read).await.unwrap();
            assert!(values.iter().all(|value| value.as_deref() == Some(VALUE)), "{what}: {}", node.log());
            assert_eq!(node.ask::<usize>(&["DBSIZE"]).await.unwrap(), self.keys, "{what}");
        }
    }
}

/// Damages these files in each way, while both nodes are down. The victim is the master, unless only a replica has the
/// file.
async fn heal_at_the_start(lines: &str, words: &[&str]) {
    let mut pair = Pair::start(lines).await;
    for (word, (how, damage)) in words.iter().flat_map(|word| DAMAGES.map(|damage| (*word, damage))) {
        let what = format!("{word} with {how}");
        println!("{what}");
        let master = pair.end_sentinels().await;
        let at = if word.ends_with(".replica") { 1 - master } else { master };
        let Deployment { nodes, sentinels, .. } = &mut pair.deployment;
        if word == ".base." {
            let () = nodes[at].ask(&["BGREWRITEAOF"]).await.unwrap();
            shows(&nodes[at], "aof_rewrite_in_progress", "0").await;
        }
        if word == "mark-" {
            nodes[at].kill().unwrap();
        } else {
            nodes[at].terminate().await.unwrap();
        }
        nodes[1 - at].terminate().await.unwrap();
        damage(&file(&nodes[at], word));
        for member in nodes.iter_mut().chain(sentinels) {
            member.restart().await.unwrap();
        }
        pair.check(&what).await;
    }
}

#[tokio::test]
async fn a_member_heals_any_part_of_its_append_only_file() {
    heal_at_the_start("", &[".manifest", ".incr.", ".base."]).await;
}

#[tokio::test]
async fn a_member_heals_a_base_of_commands() {
    heal_at_the_start("aof-use-rdb-preamble no", &[".base."]).await;
}

#[tokio::test]
async fn a_member_without_an_append_only_file_heals_its_snapshot() {
    heal_at_the_start("appendonly no", &["dump.rdb", "dump.rdb.seal"]).await;
}

#[tokio::test]
async fn a_member_heals_its_records() {
    heal_at_the_start("", &["dump.rdb.insync", "dump.rdb.state", "dump.rdb.replica", "mark-"]).await;
}

#[tokio::test]
async fn a_member_heals_when_all_its_files_are_empty() {
    let mut pair = Pair::start("").await;
    let at = pair.end_sentinels().await;
    let Deployment { nodes, sentinels, .. } = &mut pair.deployment;
    nodes.iter_mut().for_each(|node| node.kill().unwrap());
    let dir = nodes[at].dir();
    for path in [named(dir, "dump.rdb"), named(&dir.join("appendonlydir"), "appendonly")].concat() {
        change(&path, Vec::clear);
    }
    nodes[at].restart().await.unwrap();
    shows(&nodes[at], "loading", "0").await;
    let info = nodes[at].info("replication").await.unwrap();
    assert!(info.get("insync_blank").is_none_or(|blank| blank == "0"), "it could found a deployment");
    for member in [&mut nodes[1 - at]].into_iter().chain(sentinels) {
        member.restart().await.unwrap();
    }
    pair.check("all files are empty").await;
}

#[tokio::test]
async fn a_member_does_without_its_other_files() {
    heal_at_the_start("", &["dump.rdb", "dump.rdb.lineage", "dump.rdb.history"]).await;
}

/// Damages these files of a running replica in each way, and requires it to replace them without leaving the set.
async fn heal_while_running(lines: &str, words: &[&str]) {
    let mut pair = Pair::start(&format!("reread-files-interval 1\n{lines}")).await;
    let at = 1 - pair.write().await;
    let copy = copy_of(&pair.deployment.nodes[at]).await;
    let () = pair.deployment.nodes[at].ask(&["SAVE"]).await.unwrap();
    let cases = words.iter().flat_map(|word| DAMAGES.map(|damage| (*word, damage)));
    for (count, (word, (how, damage))) in (1..).zip(cases) {
        println!("{word} with {how}");
        pair.write().await;
        let node = &pair.deployment.nodes[at];
        let path = file(node, word);
        damage(&path);
        let damaged = fs::read(&path).ok();
        has_reported(node, count).await;
        has_recorded_damage(node, &path.file_name().unwrap().to_string_lossy()).await;
        let is_replaced = async || {
            let is_new = if [".incr.", ".base."].contains(&word) {
                let manifest = fs::read_to_string(path.with_file_name("appendonly.aof.manifest")).unwrap();
                !manifest.contains(&*path.file_name().unwrap().to_string_lossy())
            } else {
                fs::read(&path).is_ok_and(|found| Some(found) != damaged)
            };
            if is_new { Ok(()) } else { Err("it is as it was") }
        };
        wait::until("the file is replaced", LIMIT, is_replaced).await.unwrap();
    }
    let node = &mut pair.deployment.nodes[at];
    node.terminate().await.unwrap();
    let before = node.log().len();
    node.restart().await.unwrap();
    assert_eq!(copy_of(node).await, copy);
    assert!(!node.log()[before..].contains("damaged"), "{}", node.log());
    // Two copies of each file stay, and the parts of the append-only file are kept together.
    let files = if words.contains(&".base.") { 1 } else { words.len() };
    assert_eq!(named(node.dir(), ".damaged-").len(), 2 * files);
    pair.check("after the restart").await;
    shows(&pair.deployment.nodes[1 - at], "damage_last_time", "0").await;
}

#[tokio::test]
async fn a_running_node_replaces_any_part_of_its_append_only_file() {
    heal_while_running("", &[".manifest", ".incr.", ".base."]).await;
}

#[tokio::test]
async fn a_running_node_replaces_a_base_of_commands() {
    heal_while_running("aof-use-rdb-preamble no", &[".base."]).await;
}

#[tokio::test]
async fn a_running_node_replaces_its_other_files() {
    // Without syncs the notes in `dump.rdb.insync` stand still, and no write of the node's own mends them.
    heal_while_running(
        "appendfsync no",
        &["dump.rdb", "dump.rdb.insync", "dump.rdb.state", "dump.rdb.replica", "dump.rdb.lineage"],
    )
    .await;
}
