//! Backups of a deployment of either mode: a folder with a snapshot of each master, and two files that describe them.
//!
//! ```text
//! redis-node-HOST-PORT-NAME.rdb   the snapshot of a master
//! nodes.json                      the nodes and their slots; outside of a cluster the master has all slots
//! backup.json                     the time, and the size and SHA-256 of each other file
//! ```
//!
//! The first two are the files of `redis-cli --cluster backup`. Its backups, and those of Redoubt's first release, have
//! no `backup.json`. `nodes.json` is written last, so a folder without it is no backup. Only their owner can read the files.

pub mod room;
pub mod take;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use redoubt_cluster::id::NodeId;
use redoubt_cluster::message::Flags;
use redoubt_cluster::nodes_conf::NodeLine;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::deployment::{Deployment, Mode};
use crate::link::Address;
use crate::{Result, error};

/// The file that lists the nodes.
pub const TABLE: &str = "nodes.json";
/// The file with the time and the checksums.
pub const SUMMARY: &str = "backup.json";

/// A node in `nodes.json`.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The node's id in a cluster. Other nodes have none, and are called `master` and `replica`.
    pub(super) name: String,
    host: String,
    port: u16,
    pub(super) replicate: Option<String>,
    /// The node's slot ranges: each is a first and a last slot, or a single slot.
    pub(super) slots: Vec<Vec<u16>>,
    slots_count: usize,
    flags: String,
    current_epoch: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) migrating: BTreeMap<u16, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) importing: BTreeMap<u16, String>,
}

impl Entry {
    /// The entries of a deployment. A cluster's nodes that do not answer have none.
    pub fn all_of(deployment: &Deployment) -> Vec<Entry> {
        let entries = deployment.nodes.iter().filter_map(|node| match &node.cluster {
            Some(view) => Some(Entry::of(&view.me, &node.member.address)),
            None if deployment.mode == Mode::Cluster => None,
            None if deployment.is_master(node) => {
                Some(Entry::new("master".into(), &node.member.address, None, &SlotSet::full()))
            }
            None => {
                let master = Some("master".into());
                Some(Entry::new("replica".into(), &node.member.address, master, &SlotSet::default()))
            }
        });
        entries.collect()
    }

    /// The entry of a cluster's node, from its own line of CLUSTER NODES.
    pub fn of(me: &NodeLine, address: &Address) -> Entry {
        let open = |slots: &[(u16, NodeId)]| slots.iter().map(|(slot, id)| (*slot, id.to_string())).collect();
        Entry {
            migrating: open(&me.migrating),
            importing: open(&me.importing),
            ..Entry::holding(me, address, &me.slots)
        }
    }

    /// The entry of a cluster's node whose snapshot file is to be used for these slots.
    pub fn holding(me: &NodeLine, address: &Address, slots: &SlotSet) -> Entry {
        Entry {
            flags: if me.flags.any(Flags::REPLICA) { "slave" } else { "master" }.into(),
            current_epoch: me.config_epoch,
            ..Entry::new(me.id.to_string(), address, me.master.map(|id| id.to_string()), slots)
        }
    }

    fn new(name: String, address: &Address, replicate: Option<String>, slots: &SlotSet) -> Entry {
        Entry {
            name,
            host: address.host.clone(),
            port: address.port,
            flags: if replicate.is_some() { "slave" } else { "master" }.into(),
            replicate,
            slots: slots.ranges().into_iter().map(|(first, last)| vec![first, last]).collect(),
            slots_count: slots.len(),
            ..Entry::default()
        }
    }

    /// The node's slots.
    pub(super) fn slots(&self) -> SlotSet {
        let ranges = self.slots.iter().filter_map(|range| Some(*range.first()?..=*range.last()?));
        ranges.flatten().filter(|slot| *slot < SLOT_COUNT).collect()
    }

    /// Whether the backup has a snapshot of this node.
    pub fn is_master(&self) -> bool {
        self.flags == "master"
    }

    /// The address at which the node was reached.
    pub fn address(&self) -> Address {
        Address { host: self.host.clone(), port: self.port }
    }

    /// The path of this master's snapshot file.
    pub fn file(&self, directory: &Path) -> PathBuf {
        directory.join(format!("redis-node-{}-{}-{}.rdb", self.host, self.port, self.name).replace('/', "_"))
    }
}

/// Reads the `nodes.json` of a backup.
pub fn table_in(directory: &Path) -> Result<Vec<Entry>> {
    let path = directory.join(TABLE);
    read_json(&path).map_err(|error| unfinished(&path, error))
}

/// Whether two tables have a node in common. A cluster knows its nodes by their ids, and other deployments by their
/// addresses.
pub fn share_a_node(ours: &[Entry], theirs: &[Entry]) -> bool {
    let is_same = |a: &Entry, b: &Entry| match [a, b].map(|entry| NodeId::parse(entry.name.as_bytes())) {
        [None, None] => a.address() == b.address(),
        [one, other] => one == other,
    };
    ours.iter().any(|a| theirs.iter().any(|b| is_same(a, b)))
}

/// The name of this machine, if `table` knows a node only by a loopback address, which means another node on each machine.
pub fn local_host_of(table: &[Entry]) -> Option<String> {
    let is_local = |entry: &Entry| {
        let is_loopback = entry.host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
        (is_loopback || entry.host.eq_ignore_ascii_case("localhost"))
            && NodeId::parse(entry.name.as_bytes()).is_none()
    };
    if !table.iter().any(is_local) {
        return None;
    }
    fs::read_to_string("/proc/sys/kernel/hostname").ok().map(|name| name.trim().to_owned())
}

/// The content of `backup.json`.
#[derive(Default, Serialize, Deserialize)]
pub struct Summary {
    /// When the backup was finished, or the moment that was taken from an archive, in seconds since 1970.
    pub time: u64,
    /// The number of keys, if all snapshots could be read.
    pub keys: Option<u64>,
    /// The name that `redoubtctl backup` gave the folder. `--keep` deletes only a backup that still has this name.
    pub name: Option<String>,
    /// The machine that the loopback addresses in `nodes.json` refer to: see [`local_host_of`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_host: Option<String>,
    /// The other files, by name.
    pub files: BTreeMap<String, Seal>,
}

/// The size and the checksum that a file of a backup must have.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct Seal {
    /// The size of the file.
    pub bytes: u64,
    sha256: String,
}

impl Seal {
    fn of(path: &Path) -> io::Result<Seal> {
        let mut digest = digest_io::IoWrapper(Sha256::new());
        let bytes = io::copy(&mut File::open(path)?, &mut digest)?;
        Ok(Seal { bytes, sha256: hex::encode(digest.0.finalize()) })
    }
}

impl Summary {
    /// Reads the `backup.json` of a backup, if it has one.
    pub fn read(directory: &Path) -> Result<Option<Summary>> {
        let path = directory.join(SUMMARY);
        match read_json::<Summary>(&path) {
            Ok(summary) if summary.files.keys().any(|name| name.contains('/')) => {
                Err(error!("Cannot read {}: it names a file outside of the backup.", path.display()))
            }
            Ok(summary) => Ok(Some(summary)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(unfinished(&path, error)),
        }
    }

    /// The size of all files.
    pub fn bytes(&self) -> u64 {
        self.files.values().map(|seal| seal.bytes).sum()
    }

    /// Fails unless all files are as they were written.
    pub fn verify(&self, directory: &Path) -> Result {
        for (name, seal) in &self.files {
            let path = directory.join(name);
            let why = match Seal::of(&path) {
                Ok(found) if found == *seal => continue,
                Ok(found) if found.bytes != seal.bytes => {
                    format!("it has {} bytes, and was written with {}", found.bytes, seal.bytes)
                }
                Ok(_) => format!("its SHA-256 is not the one in {SUMMARY}"),
                Err(error) => error.to_string(),
            };
            return Err(error!(
                "Cannot read {}: {why}. Take another copy, or another backup. If redis-cli or an older release has \
                 since written a backup into this folder, remove {SUMMARY}: the sums are then not checked.",
                path.display()
            ));
        }
        Ok(())
    }
}

/// Makes a backup of shards that have no node. `write` fills the snapshot of each, and returns the number of its keys.
/// Returns their sum.
pub fn assemble<'a>(
    directory: &Path,
    time: u64,
    shards: impl Iterator<Item = &'a SlotSet>,
    mut write: impl FnMut(usize, &mut File) -> Result<u64>,
) -> Result<u64> {
    let (address, mut table, mut keys) = (Address { host: "archive".into(), port: 0 }, Vec::new(), 0);
    for (at, slots) in shards.enumerate() {
        let entry = Entry::new(format!("shard{at}"), &address, None, slots);
        let mut file = create(&partial(&entry.file(directory))).map_err(cannot_write(directory))?;
        keys += write(at, &mut file)?;
        file.sync_all().map_err(cannot_write(directory))?;
        table.push(entry);
    }
    let mut summary = Summary { time, keys: Some(keys), ..Summary::default() };
    publish(directory, &table, &mut summary).map_err(cannot_write(directory))?;
    Ok(keys)
}

/// Gives the files of an earlier backup in `directory` a folder of their own, since the new ones of `table` would replace
/// them. Returns that folder. The earlier backup is whole in one of the two places at every moment.
pub(crate) fn keep_earlier(directory: &Path, table: &[Entry]) -> io::Result<Option<PathBuf>> {
    let mut files = BTreeSet::from([directory.join(TABLE), directory.join(SUMMARY)]);
    files.extend(files_of(table, directory));
    files.extend(files_of(&table_in(directory).unwrap_or_default(), directory));
    files.retain(|file| file.exists());
    if files.is_empty() {
        return Ok(None);
    }
    let folder = directory.join(format!("replaced-{}", super::now_ms()));
    make_folder(&folder)?;
    for file in &files {
        let kept = folder.join(file.file_name().unwrap_or_default());
        // Some file systems have no hard links.
        if fs::hard_link(file, &kept).is_err() {
            fs::copy(file, &kept)?;
            File::open(&kept)?.sync_all()?;
        }
    }
    File::open(&folder)?.sync_all()?;
    File::open(directory)?.sync_all()?;
    // A folder without the table is no backup, so that goes first.
    if files.remove(&directory.join(TABLE)) {
        fs::remove_file(directory.join(TABLE))?;
        File::open(directory)?.sync_all()?;
    }
    files.iter().try_for_each(fs::remove_file)?;
    Ok(Some(folder))
}

/// Gives the files their final names, and describes them in `summary`. The directory must hold no other backup.
pub fn publish(directory: &Path, table: &[Entry], summary: &mut Summary) -> io::Result<()> {
    let (table_path, summary_path) = (directory.join(TABLE), directory.join(SUMMARY));
    let mut files = files_of(table, directory);
    write_json(&partial(&table_path), &table)?;
    for file in files.iter().chain([&table_path]) {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        summary.files.insert(name.into_owned(), Seal::of(&partial(file))?);
    }
    summary.local_host = local_host_of(table);
    if summary.time == 0 {
        summary.time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    }
    write_json(&partial(&summary_path), summary)?;
    files.push(summary_path);
    let folder = File::open(directory)?;
    files.iter().try_for_each(|file| fs::rename(partial(file), file))?;
    folder.sync_all()?;
    fs::rename(partial(&table_path), table_path)?;
    folder.sync_all()
}

/// The snapshot files of the masters in `table`.
pub fn files_of(table: &[Entry], directory: &Path) -> Vec<PathBuf> {
    table.iter().filter(|entry| entry.is_master()).map(|entry| entry.file(directory)).collect()
}

/// The name of a file while it is written.
pub fn partial(file: &Path) -> PathBuf {
    file.with_extension("partial")
}

/// Makes a folder for backups and its parents, unless they exist.
pub fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Begins a file of a backup. One that a killed run has left goes first, since it may have another mode.
pub fn create(path: &Path) -> io::Result<File> {
    if path.exists() {
        fs::remove_file(path)?;
    }
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Words an error of writing to `path`.
pub fn cannot_write(path: &Path) -> impl Fn(io::Error) -> crate::Error {
    move |error| error!("Cannot write to {}: {error}", path.display())
}

pub(super) fn unfinished(path: &Path, why: impl std::fmt::Display) -> crate::Error {
    error!("Cannot read {}: {why}. Name the directory of a finished backup.", path.display())
}

fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    let text = redoubt_wire::input::read(path)?;
    Ok(serde_json::from_slice(&redoubt_wire::input::decoded(&text))?)
}

fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut file = create(path)?;
    file.write_all(&serde_json::to_vec_pretty(value)?)?;
    file.sync_all()
}
