//! `backup`: a snapshot of each master and the slot table, all of one moment, in the files that redis-cli writes.
//!
//! Every master holds back writes (CLIENT PAUSE). Each is then asked for a snapshot as a replica asks, and answers FULLRESYNC once the
//! snapshot's content is fixed. After the last of those answers writes go on, long before the data have arrived. The pause has a time
//! limit on the nodes, so it also ends if this program is killed.
//!
//! `nodes.json` is written last. A directory without it is no backup.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use redoubt_cluster::id::NodeId;
use redoubt_wire::slot_set::SlotSet;
use serde::{Deserialize, Serialize};

use super::args::Backup;
use super::check;
use super::check::Demand;
use super::survey::{Node, Survey};
use crate::link::{Batch, Link};
use crate::{Admin, Result};

pub(super) const TABLE: &str = "nodes.json";
const CHUNK_BYTES: u64 = 1 << 16;
const MAX_LINE_BYTES: u64 = 1024;

/// A node in `nodes.json`.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub name: String,
    host: String,
    port: u16,
    pub replicate: Option<String>,
    /// The node's slot ranges: each is a first and a last slot, or a single slot.
    pub slots: Vec<Vec<u16>>,
    slots_count: usize,
    flags: String,
    current_epoch: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub migrating: BTreeMap<u16, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub importing: BTreeMap<u16, String>,
}

impl Entry {
    fn of(node: &Node) -> Entry {
        let open = |slots: &[(u16, NodeId)]| slots.iter().map(|(slot, id)| (*slot, id.to_string())).collect();
        Entry {
            migrating: open(&node.me.migrating),
            importing: open(&node.me.importing),
            ..Entry::holding(node, &node.me.slots)
        }
    }

    /// The entry for a node whose snapshot file is to be used for these slots.
    pub fn holding(node: &Node, slots: &SlotSet) -> Entry {
        Entry {
            name: node.me.id.to_string(),
            host: node.link.address.host.clone(),
            port: node.link.address.port,
            replicate: node.me.master.map(|id| id.to_string()),
            slots: slots.ranges().into_iter().map(|(first, last)| vec![first, last]).collect(),
            slots_count: slots.len(),
            flags: if node.is_master() { "master" } else { "slave" }.into(),
            current_epoch: node.me.config_epoch,
            migrating: BTreeMap::new(),
            importing: BTreeMap::new(),
        }
    }

    /// The path of this master's snapshot file.
    pub fn file(&self, directory: &Path) -> PathBuf {
        directory.join(format!("redis-node-{}-{}-{}.rdb", self.host, self.port, self.name).replace('/', "_"))
    }
}

pub(super) fn run(admin: &Admin, args: &Backup) -> Result {
    let (out, directory) = (&admin.out, &args.directory);
    let mut survey = admin.survey(&args.entry)?;
    let healthy = check::first_unmet(admin, &survey, Demand::Slots, false)?.is_none();
    if let Some(node) = survey.absent_with_keys().next() {
        return Err(format!("The backup would lack the keys of {node}. Start that master, or fail it over."));
    }
    let table: Vec<Entry> = survey.nodes.iter().map(Entry::of).collect();
    let files: Vec<PathBuf> = survey.masters().map(|node| Entry::of(node).file(directory)).collect();
    if is_of_another_cluster(directory, &table) {
        return Err(format!(
            "{} holds the backup of another cluster. Name another directory.",
            directory.display()
        ));
    }
    out.record("files", &files);
    if admin.stops_here() {
        return Ok(());
    }
    fs::create_dir_all(directory).map_err(cannot_write(directory))?;
    let links = begin_snapshots(admin, &survey, Duration::from_millis(args.pause_ms.into()))?;
    survey.refresh()?;
    if survey
        .nodes
        .iter()
        .zip(&table)
        .any(|(node, before)| Entry { current_epoch: before.current_epoch, ..Entry::of(node) } != *before)
    {
        return Err("Slots or roles changed while the snapshots began. Run this again when the reshard or failover is over.".into());
    }
    download_all(admin, links, &files)
        .inspect_err(|_| files.iter().for_each(|file| drop(fs::remove_file(partial(file)))))?;
    out.say(format_args!("Saving cluster configuration to: {}", directory.join(TABLE).display()));
    publish(directory, &files, &table).map_err(cannot_write(directory))?;
    if !healthy {
        out.say("*** Cluster seems to have some problems, please be aware of it if you're going to restore this backup.");
    }
    out.say(format_args!("[OK] Backup created into: {}", directory.display()));
    Ok(())
}

/// Whether `directory` holds a backup that has no node in common with `table`.
fn is_of_another_cluster(directory: &Path, table: &[Entry]) -> bool {
    let earlier = serde_json::from_slice::<Vec<Entry>>(&fs::read(directory.join(TABLE)).unwrap_or_default());
    earlier.is_ok_and(|earlier| !earlier.iter().any(|old| table.iter().any(|new| old.name == new.name)))
}

/// Starts the snapshots. Returns a link to each master, on which its snapshot is about to arrive.
fn begin_snapshots(admin: &Admin, survey: &Survey, pause: Duration) -> Result<Vec<Link>> {
    let mut links = Vec::new();
    for node in survey.masters() {
        // A node takes one snapshot at a time, and clients must not wait for the end of another one.
        admin.wait_for_work(|| {
            let info = node.link.info("INFO persistence")?;
            let busy =
                info.get("rdb_bgsave_in_progress") == "1" || info.get("aof_rewrite_in_progress") == "1";
            Ok(busy.then(|| {
                format!(
                    "{node} is busy with another snapshot, at key {}.",
                    info.get("current_save_keys_processed")
                )
            }))
        })?;
        // Without `capa eof` a node begins at once. With it, the node would wait for `repl-diskless-sync-delay`.
        let link = admin.connect(&node.link.address)?;
        link.call("REPLCONF rdb-only 1")?;
        links.push(link);
    }
    if pause.is_zero() {
        return cut(survey, &links, admin.timeout).map(|_| links);
    }
    let start = Instant::now();
    let hold = format!("CLIENT PAUSE {} WRITE", pause.as_millis());
    let held = survey.masters().try_for_each(|node| node.link.call(&hold).map(drop));
    let current = held.and_then(|()| cut(survey, &links, pause));
    let took = start.elapsed();
    // If CLIENT UNPAUSE fails, the pause ends at its time limit.
    survey.masters().for_each(|node| drop(node.link.call("CLIENT UNPAUSE")));
    if !current? || took >= pause {
        return Err(
            "The snapshots did not all begin while writes waited. Run this again, or raise --cluster-pause."
                .into(),
        );
    }
    admin.out.say(format_args!(
        ">>> All shards are cut at one moment. Writes waited for {} ms.",
        took.as_millis()
    ));
    admin.out.record("pause_ms", took.as_millis() as u64);
    Ok(links)
}

/// Requests the snapshots. Returns whether each includes all writes so far: a node may reuse an older one that a
/// replica requested.
fn cut(survey: &Survey, links: &[Link], timeout: Duration) -> Result<bool> {
    let mut offsets = Vec::new();
    for (node, link) in survey.masters().zip(links) {
        offsets.push(node.link.info("INFO replication")?.get("master_repl_offset").parse().unwrap_or(0u64));
        link.send(&Batch::from_iter(["PSYNC ? -1"]))?;
    }
    let mut current = true;
    for (link, offset) in links.iter().zip(offsets) {
        let line = read_line(link, timeout)?;
        let cut_at =
            line.strip_prefix("+FULLRESYNC ").and_then(|rest| rest.split(' ').nth(1)?.parse::<u64>().ok());
        current &= cut_at.ok_or_else(|| no_snapshot(link, &line))? >= offset;
    }
    Ok(current)
}

/// Downloads all snapshots in parallel, because a master drops a reader that keeps it waiting.
fn download_all(admin: &Admin, links: Vec<Link>, files: &[PathBuf]) -> Result {
    links.iter().for_each(|link| admin.out.say(format_args!(">>> Node {} -> Saving RDB...", link.address)));
    let bar = &admin.out.progress(0, "bytes");
    std::thread::scope(|scope| {
        let threads: Vec<_> = links
            .into_iter()
            .zip(files)
            .map(|(link, file)| scope.spawn(move || download(&link, &partial(file), bar)))
            .collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn download(link: &Link, path: &Path, bar: &ProgressBar) -> Result {
    let mut file = File::create(path).map_err(cannot_write(path))?;
    // The node sends empty lines while it writes the snapshot. Only silence makes this wait time out.
    let line = read_line(link, Duration::MAX)?;
    let mut left: u64 =
        line.strip_prefix('$').and_then(|size| size.parse().ok()).ok_or_else(|| no_snapshot(link, &line))?;
    bar.inc_length(left);
    let mut buffer = vec![0; CHUNK_BYTES as usize];
    while left > 0 {
        let chunk = &mut buffer[..left.min(CHUNK_BYTES) as usize];
        link.with_stream(|stream| stream.read_exact(chunk))?;
        file.write_all(chunk).map_err(cannot_write(path))?;
        left -= chunk.len() as u64;
        bar.inc(chunk.len() as u64);
    }
    file.sync_all().map_err(cannot_write(path))
}

/// Gives the files their final names. An earlier backup's node table is deleted first, so that it never describes a mix
/// of old and new snapshots.
pub(super) fn publish(directory: &Path, files: &[PathBuf], table: &[Entry]) -> io::Result<()> {
    let (path, folder) = (directory.join(TABLE), File::open(directory)?);
    let mut file = File::create(partial(&path))?;
    file.write_all(&serde_json::to_vec_pretty(table)?)?;
    file.sync_all()?;
    if path.exists() {
        fs::remove_file(&path)?;
        folder.sync_all()?;
    }
    files.iter().try_for_each(|file| fs::rename(partial(file), file))?;
    folder.sync_all()?;
    fs::rename(partial(&path), path)?;
    folder.sync_all()
}

/// Reads the next non-empty line.
fn read_line(link: &Link, timeout: Duration) -> Result<String> {
    let start = Instant::now();
    while start.elapsed() < timeout {
        let mut line = String::new();
        if link.with_stream(|stream| stream.take(MAX_LINE_BYTES).read_line(&mut line))? == 0 {
            return Err(no_snapshot(link, "it closed the connection"));
        }
        if !line.trim().is_empty() {
            return Ok(line.trim().to_owned());
        }
    }
    Err(no_snapshot(link, &format!("it has begun none within {timeout:?}")))
}

pub(super) fn partial(file: &Path) -> PathBuf {
    file.with_extension("partial")
}

fn no_snapshot(link: &Link, why: &str) -> String {
    format!("Node {} sends no snapshot: {}. See its log.", link.address, why.trim_start_matches('-'))
}

pub(super) fn cannot_write(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("Cannot write to {}: {error}", path.display())
}
