//! Faults of a host's storage: a disk that is full, hangs, is read-only or fails to sync, a lost volume, and a power cut.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;
use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};

use super::damage::zero;
use super::hosts::{DISK, Hosts, mount, overwrite};
use crate::error::{LabError, Result};
use crate::server::Server;

pub(super) const DISK_BYTES: u64 = 1 << 30;
/// The folder, within the round's, in which `disk.c` records how much of each file is synced.
pub(super) const SYNCED: &str = "synced";
/// The file, within the round's folder, to which `disk.c` adds a byte for each slow sync of a file without keys.
pub(super) const SYNCS: &str = "syncs";
/// To fill a disk, the lab shrinks it until this many bytes are free, and then writes them.
const FILLER_BYTES: u64 = 1 << 20;

/// The states of a disk, in the order of `disk.c`.
#[derive(Clone, Copy)]
pub enum Health {
    Well,
    Hangs,
    ReadOnly,
    FailsToSync,
}

/// The time that each sync takes, besides that of the machine's own disk.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "kebab-case",
    expecting = "keys such as `{sync-ms: 20, mb-per-s: 50}`"
)]
pub struct SlowDisks {
    pub sync_ms: u64,
    /// The rate for the bytes that the file has gained since its last sync.
    pub mb_per_s: u64,
}

impl SlowDisks {
    /// Disks on which the size of a write adds no time.
    pub const fn of_sync_ms(sync_ms: u64) -> SlowDisks {
        SlowDisks { sync_ms, mb_per_s: 100_000 }
    }
}

impl Hosts {
    pub fn set_health(&self, host: usize, health: Health) -> Result<()> {
        let disk = self.disk_of(host);
        let device = disk.metadata().map_err(LabError::file("examine", &disk))?.dev();
        overwrite(&self.folder.join(health_of(host)), &[health as u64, device].map(u64::to_ne_bytes).concat())
    }

    pub fn fill_disk(&self, host: usize) -> Result<()> {
        let disk = self.disk_of(host);
        let usage = statvfs(&disk).map_err(LabError::errno(format!("cannot measure {}", disk.display())))?;
        resize(&disk, (usage.blocks() - usage.blocks_free()) * usage.fragment_size() + FILLER_BYTES)?;
        let filler = File::create(disk.join("filler"));
        match filler.and_then(|mut file| io::copy(&mut io::repeat(0).take(64 * FILLER_BYTES), &mut file)) {
            Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
            Err(error) => Err(LabError::file("fill", &disk)(error)),
            Ok(_) => Err(LabError::Other(format!("{} does not get full", disk.display()))),
        }
    }

    pub fn free_disk(&self, host: usize) -> Result<()> {
        resize(&self.disk_of(host), DISK_BYTES)
    }

    /// Removes the files in a host's `/run`, as a boot does. The folders stay, since systemd would make them again.
    pub fn wipe_run(&self, host: usize) -> Result<()> {
        let run = self.run_of(host);
        let files = if run.exists() { files_under(&run)? } else { Vec::new() };
        files.iter().try_for_each(|file| fs::remove_file(file).map_err(LabError::file("remove", file)))
    }

    /// Cuts each append-only file below `folder` at a random place behind what was synced, and zeroes what a failed
    /// sync did not write. Returns the bytes that are gone.
    pub fn lose_unsynced(&self, folder: &Path, random: &mut impl Rng) -> Result<u64> {
        let mut lost = 0;
        for path in files_under(folder)?.iter().filter(|path| path.to_string_lossy().ends_with(".incr.aof")) {
            let about = path.metadata().map_err(LabError::file("examine", path))?;
            // Each disk numbers its inodes by itself.
            let record = self.folder.join(SYNCED).join(format!("{}-{}", about.dev(), about.ino()));
            let synced =
                fs::read(&record).ok().and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_ne_bytes);
            let kept = random.random_range(synced.min(about.len())..=about.len());
            let cut = File::options().write(true).open(path).and_then(|file| file.set_len(kept));
            cut.map_err(LabError::file("cut", path))?;
            // The remaining bytes are on the disk, and survive the next power cut.
            overwrite(&record, &kept.to_ne_bytes())?;
            lost += about.len() - kept + zero_unwritten(path, kept, &record.with_extension("failed"))?;
        }
        Ok(lost)
    }
}

/// Zeroes the stretches of a file of `length` bytes that `record` lists, and removes that. Returns their bytes.
fn zero_unwritten(path: &Path, length: u64, record: &Path) -> Result<u64> {
    let Ok(bytes) = fs::read(record) else { return Ok(0) };
    let ends = Vec::from_iter(bytes.as_chunks().0.iter().map(|end| u64::from_ne_bytes(*end).min(length)));
    let file = File::options().write(true).open(path).map_err(LabError::file("open", path))?;
    let (mut zeroed, mut reached) = (0, 0);
    for &[from, to] in ends.as_chunks().0 {
        // Syncs that fail in a row begin at the same place.
        let from = from.max(reached);
        zero(&file, from, to).map_err(LabError::file("zero", path))?;
        (zeroed, reached) = (zeroed + to.saturating_sub(from), reached.max(to));
    }
    fs::remove_file(record).map_err(LabError::file("remove", record)).map(|()| zeroed)
}

/// Whether the lab has put this file into a server's folder.
pub(super) fn is_of_lab(path: &Path) -> bool {
    ["log", "log.pipe", "server.conf"].iter().any(|name| path.ends_with(name))
}

/// Removes all that a node has written. Its configuration and its log are not on its volume.
pub fn empty_volume(node: &Server) -> Result<()> {
    empty_volume_except(node, |_| false)
}

/// Like `empty_volume`, but spares the files whose names `is_kept` selects.
pub fn empty_volume_except(node: &Server, is_kept: impl Fn(&str) -> bool) -> Result<()> {
    let disk = node.dir().join(DISK);
    let volume = if disk.is_dir() { &disk } else { node.dir() };
    for path in entries(volume)? {
        if !is_of_lab(&path) && !is_kept(&path.file_name().unwrap_or_default().to_string_lossy()) {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(LabError::file("remove", &path))?;
        }
    }
    Ok(())
}

/// The files in a folder and in all its subfolders.
pub fn files_under(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in entries(folder)? {
        files.extend(if path.is_dir() { files_under(&path)? } else { vec![path] });
    }
    Ok(files)
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let paths = folder.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(LabError::file("list", folder))
}

/// The name of the file that tells `disk.c` the state of a host's disk.
pub(super) fn health_of(host: usize) -> String {
    format!("health-{}", host + 1)
}

fn resize(disk: &Path, bytes: u64) -> Result<()> {
    // Ignore the mount options that the kernel lists: they hold the owner's id outside the namespace, which is invalid
    // inside.
    mount(&format!("--options-mode ignore -o remount,size={bytes}"), disk)
}
