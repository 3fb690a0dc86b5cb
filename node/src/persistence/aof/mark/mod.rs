//! The mark: the proof that the append-only file of a killed process has all that its copy has acknowledged.
//!
//! The kernel keeps what a killed process wrote, synced or not. A node writes before it acknowledges
//! (`commit.rs`), so it may go on as the same copy, unless the machine has crashed or somebody has changed the file. The mark
//! rules out both. It lies in `runtime-dir` or in shared memory, holds for one boot and one folder, and names the copy and the place in the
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
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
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

/// The beginning of the folder for the marks of one user's nodes that have no `runtime-dir`.
const SHARED_MEMORY: &str = "/dev/shm/redoubt-";

/// A node's mark. The default has no path, and is never in use.
#[derive(Debug, Default)]
pub struct Mark {
    path: Option<PathBuf>,
    /// The mapped file, once the node has tried to open it.
    page: OnceLock<Option<Page>>,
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
    /// Opens the mark that the node's last run has left. A new one is made now only in a stated `runtime-dir`.
    pub fn open(config: &Config) -> Mark {
        let dir = match &config.runtime_dir {
            Some(dir) => config.dir.join(dir),
            None => format!("{SHARED_MEMORY}{}", nix::unistd::geteuid()).into(),
        };
        // Several nodes may share the runtime directory.
        let folder = config.dir.join(&config.appenddirname);
        let path = dir.join(format!("mark-{:016x}", crc64(folder.as_os_str().as_bytes())));
        let is_due = config.runtime_dir.is_some() || path.exists();
        let mark = Mark { path: Some(path), ..Mark::default() };
        if is_due {
            mark.page();
        }
        mark
    }

    /// Makes the mark's file if the node has none yet, because it has joined an in-sync set. Blocks once.
    pub fn create(&self) {
        if self.page.get().is_none() && self.page().is_some() {
            self.store_origin();
        }
    }

    fn page(&self) -> Option<&Page> {
        let path = self.path.as_ref()?;
        let open = || make_folder_of(path).and_then(|()| Page::open(path));
        self.page.get_or_init(|| open().inspect_err(|error| warn(path, error)).ok()).as_ref()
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
        self.page.get()?.as_ref().map(Page::words)
    }

    /// Whether the node has a mark that it can use.
    pub fn exists(&self) -> bool {
        self.words().is_some()
    }

    /// Ties the mark to this boot, and to the `folder` in which the append-only file is about to be written. Blocks.
    pub(super) fn tie_to(&self, folder: &Path) {
        let Some(path) = &self.path else { return };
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
        self.path.as_ref().filter(|_| self.exists()).inspect(|path| drop(fs::remove_file(path)));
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

/// Makes the folder of the mark at `path`. Anybody may write into shared memory, so a folder there has to be the user's own.
fn make_folder_of(path: &Path) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    if !dir.as_os_str().as_bytes().starts_with(SHARED_MEMORY.as_bytes()) {
        return fs::create_dir_all(dir);
    }
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let found = dir.symlink_metadata()?;
    if found.is_dir() && found.uid() == nix::unistd::geteuid().as_raw() {
        return Ok(());
    }
    Err(io::Error::other("its folder is a link, or belongs to another user"))
}

fn warn(path: &Path, error: &io::Error) {
    warning!(
        "Can't use {}: {error}. If this node is killed, it returns as a new copy. Make its folder writable, or name another with the directive 'runtime-dir'.",
        path.display()
    );
}
