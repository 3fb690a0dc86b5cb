//! The mark: the proof that the append-only file of a killed process has all that its copy has acknowledged.
//!
//! The kernel keeps what a killed process wrote, synced or not. A node writes before it acknowledges
//! (`commit.rs`), so it may go on as the same copy, unless the machine has crashed or somebody has changed the file. The mark
//! rules out both. It lies in `runtime-dir`, holds for one boot and one folder, and names the copy and the place in the
//! replication history that the file had reached before the last acknowledgement.
//!
//! ```text
//! write(2) to the append-only file      the file reaches offset 729
//! the mark is stored                    copy a, offset 729
//! the reply or the receipt leaves
//! ```

mod page;
#[cfg(test)]
mod tests;

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use std::{fs, io};

use page::{Page, Words};
use parking_lot::Mutex;
use redoubt_engine::config::Config;
use redoubt_insync::CopyId;
use redoubt_insync::start::{Place, Proof};
use redoubt_persist::aof::writer::At;
use redoubt_persist::rdb::crc64;
use redoubt_replication::lineage::ReplId;
use redoubt_wire::warning;

/// A random id that the kernel draws at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The version of the mark's layout. A mark of another version proves nothing.
const FORMAT: u32 = 1;

/// A node's mark. Without `runtime-dir` it is never in use.
#[derive(Debug, Default)]
pub struct Mark {
    file: Option<(Page, PathBuf)>,
    /// The mark speaks for the node's present copy.
    is_in_use: AtomicBool,
    /// The checksum that ties the mark to this boot and folder.
    origin: AtomicU64,
    /// The mark is not tied yet, so that the next start learns of the reboot too.
    is_untied: AtomicBool,
    /// The stream position from which on the file's place is one of the present copy. Locked while the place changes.
    placed_from: Mutex<u64>,
}

impl Mark {
    /// Opens the mark that the node's last run has left, or a new one.
    pub fn open(config: &Config) -> Mark {
        let Some(dir) = &config.runtime_dir else { return Mark::default() };
        let (dir, folder) = (config.dir.join(dir), config.dir.join(&config.appenddirname));
        // Several nodes may share the runtime directory.
        let path = dir.join(format!("mark-{:016x}", crc64(folder.as_os_str().as_bytes())));
        let page = fs::create_dir_all(dir).and_then(|()| Page::open(&path));
        let page = page.inspect_err(|error| warn(&path, error)).ok();
        Mark { file: page.map(|page| (page, path)), ..Mark::default() }
    }

    /// The copy and the place that the mark names, unless it has no place.
    pub fn proof(&self) -> Option<Proof> {
        let words = self.words()?;
        let [copy, history, offset] =
            [&words.copy, &words.history, &words.offset].map(|word| word.load(SeqCst));
        let copy = (copy != 0).then_some(CopyId(copy));
        (history != 0).then_some(Proof { copy, written: Place { history, offset } })
    }

    /// Whether the host has booted since the append-only file was last open, or the folder is another one. Without a
    /// mark, the time of the folder's last write tells.
    pub fn has_rebooted(&self, config: &Config) -> bool {
        let folder = config.dir.join(&config.appenddirname);
        if let Some(words) = self.words() {
            return !origin(&folder).is_ok_and(|origin| origin == words.origin.load(SeqCst));
        }
        let uptime = Duration::from_millis(crate::clock::boot_ms());
        let times = folder.read_dir().into_iter().flatten().flat_map(|file| file?.metadata()?.modified());
        times.max().is_some_and(|time| time.elapsed().is_ok_and(|age| age > uptime))
    }

    /// Makes the mark of the last run name no copy.
    pub fn forget_copy(&self) {
        self.words().inspect(|words| words.copy.store(0, SeqCst));
    }

    fn words(&self) -> Option<&Words> {
        self.file.as_ref().map(|(page, _)| page.words())
    }

    /// Whether the node has a mark that it can use.
    pub fn exists(&self) -> bool {
        self.file.is_some()
    }

    /// Ties the mark to this boot, and to the `folder` in which the append-only file is about to be written. Blocks.
    pub(super) fn tie_to(&self, folder: &Path) {
        let Some((_, path)) = self.file.as_ref() else { return };
        self.origin.store(origin(folder).inspect_err(|error| warn(path, error)).unwrap_or(0), SeqCst);
        self.store_origin();
    }

    fn store_origin(&self) {
        let origin = if self.is_untied.load(SeqCst) { 0 } else { self.origin.load(SeqCst) };
        self.words().inspect(|words| words.origin.store(origin, SeqCst));
    }

    /// Keeps the mark from showing this boot while the node's reboot is unconfirmed.
    pub fn set_untied(&self, is_untied: bool) {
        if self.is_untied.load(SeqCst) != is_untied {
            self.is_untied.store(is_untied, SeqCst);
            self.store_origin();
        }
    }

    /// Makes the mark speak for `copy`, whose changes so far end at the stream position `end`, or for none. To be called
    /// under the engine's lock.
    pub fn speak_for(&self, copy: Option<CopyId>, end: u64) {
        let Some(words) = self.words() else { return };
        let id = copy.map_or(0, |copy| copy.0);
        if words.copy.load(SeqCst) != id {
            words.copy.store(0, SeqCst);
            // The place may be that of a former copy, until the file has caught up.
            let mut placed_from = self.placed_from.lock();
            if *placed_from < end {
                words.history.store(0, SeqCst);
                *placed_from = end;
            }
            words.copy.store(id, SeqCst);
        }
        if self.is_in_use() != copy.is_some() {
            self.is_in_use.store(copy.is_some(), SeqCst);
        }
    }

    /// Erases the mark, when the node ends in order.
    pub fn erase(&self) {
        self.speak_for(None, 0);
        // A file that stays names no copy, and is gone after the next boot.
        self.file.as_ref().inspect(|(_, path)| drop(fs::remove_file(path)));
    }

    /// Makes the mark tell no place, before the file goes back to an earlier one.
    pub fn forget_place(&self) {
        let _moving = self.placed_from.lock();
        self.words().inspect(|words| words.history.store(0, SeqCst));
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.is_in_use.load(SeqCst)
    }

    /// Records that the file has the stream up to the position `written`, and that a reader of it arrives at `place`.
    pub(super) fn advance(&self, written: u64, place: Option<At>) {
        let Some(words) = self.words() else { return };
        let mut placed_from = self.placed_from.lock();
        if written < *placed_from {
            return;
        }
        let (history, offset) = place.map_or((0, 0), |(replid, offset)| (history_number(replid), offset));
        // A kill between two stores must not leave one history's id with another's offset.
        let is_renamed = words.history.load(SeqCst) != history;
        if is_renamed {
            words.history.store(0, SeqCst);
        }
        words.offset.store(offset, SeqCst);
        if is_renamed {
            words.history.store(history, SeqCst);
        }
        *placed_from = written;
    }
}

/// The number that stands for a history in the mark, and in the decision of a start.
pub fn history_number(replid: ReplId) -> u64 {
    crc64(replid.as_str().as_bytes())
}

/// The checksum of this boot and of `folder`. Another folder that was moved or copied to its path has another one.
fn origin(folder: &Path) -> io::Result<u64> {
    let boot =
        fs::read_to_string(BOOT_ID).map_err(|error| io::Error::other(format!("{BOOT_ID}: {error}")))?;
    let found = folder.metadata()?;
    let born = found.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let born_ns = born.map_or(0, |since| since.as_nanos());
    Ok(crc64(format!("{FORMAT} {boot} {} {born_ns} {}", found.ino(), folder.display()).as_bytes()))
}

fn warn(path: &Path, error: &io::Error) {
    warning!(
        "Can't use {}: {error}. If this node is killed, it returns as a new copy. Make its folder writable, or correct the directive 'runtime-dir'.",
        path.display()
    );
}
