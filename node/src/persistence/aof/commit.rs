//! The one way to commit: two marks in the stream, and the faults that stop them.
//!
//! ```text
//! position     … 700                 900                 1200
//!              on the disk  |  in the kernel's cache  |  only in the stream  |
//!                         synced                   written                  end
//! ```
//!
//! A reply, or a replica's receipt, waits for `synced` with `appendfsync always`, and for `written` otherwise. So with no
//! policy does a kill lose what was acknowledged. A fault ends no process: the replies that wait fail, new writes are
//! refused, and the node is sick until the fault is over.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_engine::config::AppendFsync;
use redoubt_engine::facts::FileFigures;
use redoubt_wire::{notice, warning};

use crate::buffers::hold::{FileMark, Hold};
use crate::clock;

/// The minimum interval between log lines about a file that cannot be written.
const LOG_EVERY_MS: u64 = 30_000;

/// How far the append-only file has come, and how far it is asked to come.
#[derive(Debug)]
pub struct Commit {
    written: Arc<FileMark>,
    synced: Arc<FileMark>,
    /// The end of the stream after the last batch.
    end: AtomicU64,
    /// The position up to which a client waits for a sync, whatever the policy is by now.
    wanted: AtomicU64,
    /// The `appendfsync` that is in force, as its enum discriminant.
    policy: AtomicU8,
    /// The in-sync set acknowledges only what is synced (`sync-when-alone`).
    is_awaited: AtomicBool,
    faults: Mutex<Faults>,
    /// The file may lack changes. It is a copy of what `faults` says, for each batch to read.
    has_gaps: AtomicBool,
    /// Nobody should wait for the file any more.
    is_abandoned: AtomicBool,
    figures: Arc<FileFigures>,
}

#[derive(Debug, Default)]
struct Faults {
    /// A file is being written.
    is_open: bool,
    /// The error numbers of the last write and the last sync, if they have failed.
    write: Option<i32>,
    sync: Option<i32>,
    /// The position before which a failed sync may have lost data, until a new base holds them. The system reports such
    /// a failure once, and no later sync writes those pages.
    suspect: Option<u64>,
    /// The time at which a failed write was last logged, in monotonic ms.
    logged_ms: u64,
}

impl Commit {
    /// The state without a file. INFO and the engine's gates read `figures`.
    pub(super) fn new(figures: Arc<FileFigures>) -> Commit {
        Commit {
            written: Arc::default(),
            synced: Arc::default(),
            end: AtomicU64::new(0),
            wanted: AtomicU64::new(0),
            policy: AtomicU8::new(AppendFsync::No as u8),
            is_awaited: AtomicBool::new(false),
            faults: Mutex::default(),
            has_gaps: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
            figures,
        }
    }

    /// Adds the wait for the stream up to `position` to the hold of the in-sync set, unless the file is that far.
    pub(super) fn hold(&self, position: u64, policy: AppendFsync, of_set: Option<Hold>) -> Option<Hold> {
        let mark = if policy == AppendFsync::Always { &self.synced } else { &self.written };
        if mark.reached() >= position {
            return of_set;
        }
        if policy == AppendFsync::Always {
            self.want_sync(position);
        }
        Some(mark.hold(position, of_set))
    }

    /// The position up to which the file is written.
    pub(crate) fn written(&self) -> u64 {
        self.written.reached()
    }

    /// The position up to which the files that are in force are on disk.
    pub(crate) fn synced(&self) -> u64 {
        self.figures.synced.load(Acquire)
    }

    /// The bytes of the stream that the file has yet to take.
    pub(super) fn unwritten(&self) -> u64 {
        self.end.load(Acquire).saturating_sub(self.written())
    }

    /// Notes the end of the stream. To be called under the engine's lock.
    pub(super) fn note_end(&self, end: u64) {
        self.end.store(end, Release);
    }

    /// Asks for a sync as soon as the stream is written up to `position`.
    pub(super) fn want_sync(&self, position: u64) {
        self.wanted.fetch_max(position, AcqRel);
    }

    /// Whether a client waits for a sync beyond `position`.
    pub(super) fn wants_more_than(&self, position: u64) -> bool {
        self.wanted.load(Acquire) > position
    }

    /// Whether the policy in force is this one.
    pub(super) fn has_policy(&self, policy: AppendFsync) -> bool {
        self.policy.load(Relaxed) == policy as u8
    }

    /// Whether each write is synced at once, since acknowledgements wait for that.
    pub(crate) fn syncs_at_once(&self) -> bool {
        self.has_policy(AppendFsync::Always) || self.is_awaited.load(Acquire)
    }

    /// Sets the policy. Returns whether that is a change.
    pub(super) fn set_policy(&self, policy: AppendFsync) -> bool {
        let is_new = !self.has_policy(policy);
        if is_new {
            self.change(|_| self.policy.store(policy as u8, Relaxed));
        }
        is_new
    }

    /// Sets whether the in-sync set waits for syncs. Returns whether that is a change.
    pub(super) fn set_awaited(&self, is_awaited: bool) -> bool {
        let is_new = self.is_awaited.load(Acquire) != is_awaited;
        if is_new {
            self.change(|_| self.is_awaited.store(is_awaited, Release));
        }
        is_new
    }

    /// Sets whether replies fail instead of waiting for the file, although it reports no error.
    pub(super) fn set_abandoned(&self, is_abandoned: bool) {
        if self.is_abandoned.load(Relaxed) != is_abandoned {
            self.change(|_| self.is_abandoned.store(is_abandoned, Relaxed));
        }
    }

    /// The number of the error for which writes are refused; 0 for none.
    pub(crate) fn error(&self) -> i32 {
        self.figures.error.load(Relaxed)
    }

    /// Whether the file may lack changes, since a write fails or a sync has failed.
    pub(crate) fn has_gaps(&self) -> bool {
        self.has_gaps.load(Acquire)
    }

    /// Whether the last write has failed.
    pub(super) fn has_failed_write(&self) -> bool {
        self.has_gaps() && self.faults.lock().write.is_some()
    }

    /// Whether a sync has failed, and no base has replaced what that may have lost.
    pub(crate) fn is_suspect(&self) -> bool {
        self.has_gaps() && self.faults.lock().suspect.is_some()
    }

    /// Records that a file begins at `position`. Nothing before that is its concern.
    pub(super) fn note_open(&self, position: u64) {
        self.release(position);
        self.change(|faults| faults.is_open = true);
    }

    /// Records that the file ends at `position`. No reply waits for a file that is off, even if it lacks the write.
    pub(super) fn note_closed(&self, position: u64) {
        self.change(|faults| (faults.is_open, faults.write, faults.sync) = (false, None, None));
        self.release(position);
    }

    /// Records the `result` of a write, after which the file has the stream up to `position`.
    pub(super) fn note_write(&self, position: u64, result: io::Result<()>) {
        self.written.raise(position);
        match result {
            Ok(()) if !self.has_failed_write() => {}
            Ok(()) => {
                notice!("AOF write error looks solved, Redis can write again.");
                self.change(|faults| faults.write = None);
            }
            Err(error) => self.change(|faults| {
                let now_ms = clock::monotonic_ms();
                if faults.write.is_none() || now_ms - faults.logged_ms > LOG_EVERY_MS {
                    faults.logged_ms = now_ms;
                    warning!("Error writing to the AOF file: {error}");
                }
                faults.write = Some(number_of(&error));
            }),
        }
    }

    /// Records a sync of the file up to `position`, which is the replication `offset` if that is known. Returns whether it
    /// counts, so that [`Commit::release_synced`] is to follow.
    pub(super) fn note_sync(&self, position: u64, offset: Option<u64>) -> bool {
        if self.has_gaps() {
            self.change(|faults| faults.sync = None);
        }
        let counts = !self.is_suspect();
        if counts {
            self.note_on_disk(position, offset);
        }
        counts
    }

    /// Lets the replies go that wait for a sync up to `position`, and waits `gathering` at most for their clients' next commands.
    pub(super) fn release_synced(&self, position: u64, gathering: Duration) {
        self.synced.raise_and_gather(position, gathering);
    }

    /// Records that a sync up to `position` has failed.
    pub(super) fn note_failed_sync(&self, position: u64, error: &io::Error) {
        self.change(|faults| {
            (faults.sync, faults.suspect) = (Some(number_of(error)), faults.suspect.max(Some(position)));
        });
    }

    /// Records that files in force have the dataset at `position`, which is the replication `offset`, on disk.
    pub(super) fn note_base(&self, position: u64, offset: u64) {
        self.note_on_disk(position, Some(offset));
        self.release(position);
        self.change(|faults| {
            if faults.suspect.is_none_or(|suspect| suspect <= position) {
                (faults.sync, faults.suspect) = (None, None);
            }
        });
    }

    fn note_on_disk(&self, position: u64, offset: Option<u64>) {
        if self.figures.synced.fetch_max(position, AcqRel) <= position
            && let Some(offset) = offset
        {
            self.figures.synced_offset.store(offset, Release);
        }
    }

    fn release(&self, position: u64) {
        self.written.raise(position);
        self.synced.raise(position);
    }

    /// Changes the faults or the policy, and passes on what follows from them.
    fn change(&self, change: impl FnOnce(&mut Faults)) {
        let mut faults = self.faults.lock();
        change(&mut faults);
        let is_suspect = faults.suspect.is_some();
        // A later sync may succeed, but no write that waits for one could be acknowledged.
        let lasting = (is_suspect && faults.is_open && self.syncs_at_once()).then_some(libc::EIO);
        self.figures.error.store(faults.write.or(faults.sync).or(lasting).unwrap_or(0), Relaxed);
        self.has_gaps.store(faults.write.is_some() || is_suspect, Release);
        let takes_nothing = faults.write.is_some() || self.is_abandoned.load(Relaxed);
        self.written.set_stuck(takes_nothing);
        self.synced.set_stuck(takes_nothing || is_suspect);
    }
}

fn number_of(error: &io::Error) -> i32 {
    error.raw_os_error().unwrap_or(libc::EIO)
}
