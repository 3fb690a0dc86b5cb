//! The append-only file while the node runs: who writes it, when it is on disk, and how it follows the configuration.
//!
//! The file is a reader of the stream, as a replica is (`crates/replication/src/stream/`), and needs nothing of the
//! engine. Replies wait until it is written or synced (`commit.rs`), while their connections go on executing commands. So
//! one write (`flush.rs`) and one sync (`thread.rs`) serve all that has come meanwhile. After a kill, the mark proves that the
//! file has all that was acknowledged (`mark/`).
//!
//! The file changes only at *switches*: positions in the stream from which on another increment is written, or none. A rewrite
//! and a stop set one under the engine's lock; the thread carries it out when all before it is on disk. Writes behind a switch
//! wait for that, and so do their replies.
//!
//! ```text
//! position   … 700              900              1200 …
//! stream       SET a  INCR b  |  SET c            |  SET d
//! file         appendonly.aof.1.incr.aof          appendonly.aof.2.incr.aof
//!                             on disk             ^ switch: the snapshot point of a rewrite
//! ```

mod commit;
mod flush;
mod mark;
#[cfg(test)]
mod moments_tests;
mod reread;
mod rewrite;
mod start;
#[cfg(test)]
mod tests;
mod thread;

use std::collections::VecDeque;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

use commit::Commit;
pub use mark::{Mark, history_number};
use parking_lot::{Condvar, Mutex};
use redoubt_engine::config::{AppendFsync, Config};
use redoubt_engine::facts::{FileFigures, FileMode, Purpose};
use redoubt_engine::load::Loading;
use redoubt_insync::Sickness;
use redoubt_persist::aof::writer::{At, Beginning, IncrementWriter};
use redoubt_persist::aof::{Folder, FolderError, manifest_name};
use redoubt_persist::rdb::{AwaitedSyncs, FileOptions};
use redoubt_replication::lineage::ReplId;
use redoubt_wire::notice;
pub(crate) use reread::reread_append_only_file;
pub(crate) use rewrite::rewrite_if_due;
pub(crate) use start::{open_file_at_start, suspend_file, sync_file};
pub use thread::start as start_thread;

use super::healing::end_keeping_if_confirmed;
use super::save::stream_position;
use super::snapshot_point::{call_off_save, is_cut, take_snapshot_point};
use crate::activity::Activity;
use crate::buffers::hold::Hold;
use crate::clock;
use crate::shared::{Core, Shared};

/// The bytes of heartbeats and messages after which the file of an in-sync set notes its place, although it has no change.
const UNNOTED_BYTES: u64 = 256 * 1024;

/// The driver's part of the append-only file.
#[derive(Debug)]
pub struct Aof {
    /// How far the file is written and synced.
    pub(crate) commit: Commit,
    /// The writer of the current increment; `None` while no file is written.
    writer: Mutex<Option<IncrementWriter>>,
    /// The folder of the file that is written.
    folder: Mutex<PathBuf>,
    /// The manifest that the node has loaded or written last. A rewrite holds this lock, and takes the engine's within it.
    in_force: Mutex<Option<Folder>>,
    /// `appendonly` was `no` since the node last wrote the file, so the folder may hold other files than `in_force`.
    was_turned_off: AtomicBool,
    summed: Mutex<Option<start::Summed>>,
    /// The number of times that the node has begun to write a file.
    openings: AtomicU64,
    /// The replication offset at which the file was last asked to note its place, and whether it has yet to.
    noted_offset: AtomicU64,
    owes_place: AtomicBool,
    /// Notified when the writer has been closed.
    closed: Condvar,
    /// Whether there is a writer, readable without its lock.
    open: AtomicBool,
    switches: Mutex<VecDeque<(u64, FileSwitch)>>,
    /// The stream position of the first pending change of file; `u64::MAX` if there is none.
    next_switch: AtomicU64,
    thread: OnceLock<Thread>,
    /// The thread that writes while the file is being synced, and its turns.
    relay: OnceLock<Thread>,
    relayed: Activity,
    /// The proof that the file has all acknowledged changes.
    pub(crate) mark: Mark,
    /// The place in the replication history at which the synced part of the file ends, if that is known.
    pub(crate) synced_place: Mutex<Option<At>>,
    /// The writes to the file.
    pub(crate) writes: Activity,
    /// The syncs of the file's thread.
    pub(crate) syncs: Activity,
    /// Those of them that acknowledgements wait for.
    pub(crate) awaited_syncs: Arc<AwaitedSyncs>,
    /// A write hangs, or a sync that acknowledgements wait for (`process/health.rs`).
    pub(crate) hangs: AtomicBool,
    /// Held during a sync, and until its result is recorded. Of two syncs at once, the system tells only one of a failure.
    sync_turn: Mutex<()>,
    /// A pass over the files is reading the current increment (`reread.rs`).
    is_being_read: AtomicBool,
    /// A rewrite has claimed the snapshot point, and has yet to be begun.
    rewrite: AtomicBool,
    /// Whether `aof-timestamp-enabled` is on.
    stamps: AtomicBool,
    /// The stream position up to which a client in WAITAOF, here or on the master, waits for a sync.
    asked_for: AtomicU64,
    /// A receipt or the in-sync set waits for the file, so the task that drives replication must be woken when it advances.
    pub(crate) wakes_link: AtomicBool,
    /// The file's thread knows that written data are still to be synced.
    unsynced: AtomicBool,
    /// The total size of the parts that are no longer written, in bytes.
    other_bytes: AtomicU64,
    pause: Mutex<rewrite::Pause>,
    figures: Arc<FileFigures>,
}

/// A switch point: a change of file at a position in the stream.
#[derive(Debug)]
enum FileSwitch {
    /// From the switch's position on, the stream is written to this increment file.
    Increment(File, Beginning),
    /// From the switch's position on, the stream is not written to any file.
    End,
}

impl Aof {
    /// The initial state, in which no file is written. INFO shows `figures`.
    pub fn new(figures: Arc<FileFigures>) -> Aof {
        Aof {
            commit: Commit::new(figures.clone()),
            writer: Mutex::default(),
            folder: Mutex::default(),
            in_force: Mutex::default(),
            was_turned_off: AtomicBool::default(),
            summed: Mutex::default(),
            openings: AtomicU64::new(0),
            noted_offset: AtomicU64::new(0),
            owes_place: AtomicBool::new(false),
            closed: Condvar::new(),
            open: AtomicBool::new(false),
            switches: Mutex::default(),
            next_switch: AtomicU64::new(u64::MAX),
            thread: OnceLock::new(),
            relay: OnceLock::new(),
            relayed: Activity::default(),
            mark: Mark::default(),
            synced_place: Mutex::default(),
            writes: Activity::default(),
            syncs: Activity::default(),
            awaited_syncs: Arc::default(),
            hangs: AtomicBool::new(false),
            sync_turn: Mutex::default(),
            is_being_read: AtomicBool::new(false),
            rewrite: AtomicBool::new(false),
            stamps: AtomicBool::new(false),
            asked_for: AtomicU64::new(0),
            wakes_link: AtomicBool::new(false),
            unsynced: AtomicBool::new(false),
            other_bytes: AtomicU64::new(0),
            pause: Mutex::default(),
            figures,
        }
    }

    /// Sets whether the in-sync set waits for syncs. To be called under the engine's lock.
    pub(crate) fn set_awaited(&self, is_awaited: bool) {
        if self.commit.set_awaited(is_awaited) {
            self.wake();
        }
    }

    /// The options of a snapshot's file, which must not hold up the syncs of this one.
    pub(crate) fn file_options(&self, incremental_fsync: bool) -> FileOptions {
        FileOptions { incremental_fsync, awaited: self.awaited_syncs.clone() }
    }

    /// Notes how far the file has to come, after a batch. A file that was turned off may still be open, but gets no more.
    pub(crate) fn note_end(&self, core: &Core) {
        let feed = &core.engine.replication.feed;
        if feed.is_filed() {
            self.commit.note_end(feed.stream().end());
        }
    }

    /// Whether the file is known to commit nothing for now.
    pub(crate) fn is_stuck(&self) -> bool {
        let commit = &self.commit;
        self.hangs.load(Ordering::Relaxed)
            || commit.has_failed_write()
            || (commit.syncs_at_once() && commit.is_suspect())
    }

    fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    pub(crate) fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Writes the stream's pending bytes for the current increment.
    fn write(&self, writer: &mut IncrementWriter) {
        // Read the stream's end before the next switch: a switch is set before anything after it is appended.
        let end = writer.end();
        let until = end.min(self.next_switch.load(Ordering::Acquire));
        let sleep_us = self.figures.flush_sleep_us.load(Ordering::Relaxed);
        let start_ns = clock::monotonic_ns();
        if sleep_us > 0 && writer.written() < until {
            std::thread::sleep(std::time::Duration::from_micros(sleep_us));
        }
        let now_s = self.stamps.load(Ordering::Relaxed).then(|| clock::unix_ms() / 1000);
        let result = self.writes.during(|| {
            writer.write(until, now_s)?;
            // The mark needs a place also in a file that has had no change since its history began.
            let lacks_place = self.mark.is_in_use() && writer.read_place().is_none();
            let owes_place =
                self.owes_place.load(Ordering::Relaxed) && self.owes_place.swap(false, Ordering::Relaxed);
            if lacks_place || owes_place { writer.close(None) } else { Ok(()) }
        });
        if result.is_ok() {
            // The mark comes first, since the commit lets acknowledgements go.
            self.mark.advance(writer.written(), writer.read_place());
        }
        if let ms @ 1.. = clock::monotonic_ns().saturating_sub(start_ns) / 1_000_000 {
            self.figures.longest_write_ms.fetch_max(ms, Ordering::Relaxed);
        }
        self.figures.size.store(self.other_bytes.load(Ordering::Relaxed) + writer.size(), Ordering::Relaxed);
        self.figures.pending.store(end - writer.written(), Ordering::Relaxed);
        self.commit.note_write(writer.written(), result);
    }

    /// Schedules a change of file for when the stream is written up to `position`. To be called under the engine's
    /// lock, before anything is appended after it.
    fn set_switch(&self, position: u64, switch: FileSwitch) {
        let mut switches = self.switches.lock();
        debug_assert!(switches.back().is_none_or(|(last, _)| *last <= position));
        switches.push_back((position, switch));
        self.next_switch.store(switches[0].0, Ordering::Release);
        drop(switches);
        self.wake();
    }

    /// Begins to write a file. To be called under the engine's lock, after [`Aof::wait_closed`].
    fn open(&self, writer: IncrementWriter, folder: &Path, other_bytes: u64) {
        *self.folder.lock() = folder.to_path_buf();
        self.other_bytes.store(other_bytes, Ordering::Relaxed);
        self.figures.size.store(other_bytes + writer.size(), Ordering::Relaxed);
        self.commit.note_open(writer.written());
        *self.synced_place.lock() = None;
        self.openings.fetch_add(1, Ordering::AcqRel);
        *self.writer.lock() = Some(writer);
        self.open.store(true, Ordering::Release);
        self.wake();
    }

    /// Waits until the file that was written before is closed.
    pub(super) fn wait_closed(&self) {
        let mut slot = self.writer.lock();
        while slot.is_some() && !self.switches.lock().is_empty() {
            self.wake();
            self.closed.wait(&mut slot);
        }
    }
}

/// Adds the wait for the file to the hold `of_set`, for the replies and messages of the finished batch. They tell of no
/// change after the offset `seen`, if that is known.
#[inline]
pub(crate) fn hold_for_file(
    shared: &Shared,
    core: &Core,
    seen: Option<u64>,
    of_set: Option<Hold>,
) -> Option<Hold> {
    let engine = &core.engine;
    // A file that was turned off may still be open, but will never reach the stream's end.
    if !engine.replication.feed.is_filed() {
        return of_set;
    }
    // A client that reads another's write must not see it earlier than the writer does.
    let position = engine.position_of(seen.unwrap_or_else(|| engine.last_change()));
    shared.aof.commit.hold(position, policy(core), of_set)
}

/// The `appendfsync` that is in force now.
fn policy(core: &Core) -> AppendFsync {
    let config = &core.engine.settings.config;
    if config.no_appendfsync_on_rewrite && is_cut(core) { AppendFsync::No } else { config.appendfsync }
}

/// The replication offset up to which the file has every change as the policy asks; `None` if no file is written.
pub(crate) fn committed_offset(core: &Core, aof: &Aof) -> Option<u64> {
    let position = match policy(core) {
        AppendFsync::Always if is_filed(core) => aof.commit.synced(),
        _ => aof.commit.written(),
    };
    core.engine.replication.feed.is_filed().then(|| offset_at(core, position))
}

/// The replication offset up to which the file has every change on disk.
pub(crate) fn synced_offset(core: &Core, aof: &Aof) -> u64 {
    offset_at(core, aof.commit.synced())
}

/// The replication offset up to which a file that has reached `position` has every change.
fn offset_at(core: &Core, position: u64) -> u64 {
    let feed = &core.engine.replication.feed;
    let end = feed.lineage().offset();
    // Positions and offsets grow alike. The file has no part in the heartbeats and messages behind the last change.
    let reached = end.saturating_sub(feed.stream().end().saturating_sub(position));
    if reached >= feed.lineage().changed_at() { end } else { reached }
}

/// Wakes the task that drives replication, if it has to pass on that the file has advanced.
fn tell_link(shared: &Shared) {
    if shared.aof.wakes_link.load(Ordering::Acquire) {
        shared.replication.notify_one();
    }
}

/// Brings the file into line with the configuration and with changes to the dataset. Called after each batch.
pub(crate) fn follow_file(shared: &Shared, core: &mut Core) {
    if core.engine.dataset.is_partial {
        end_keeping_if_confirmed(core);
    }
    let engine = &mut core.engine;
    let file = &engine.figures.facts.persistence.file;
    if !engine.settings.config.appendonly && file.mode == FileMode::Off && !file.rewrite_claimed {
        return;
    }
    if shared.aof.thread.get().is_none() {
        // The node is still starting, and has not started the append-only file's thread yet.
        return;
    }
    take_directives(shared, core);
    let engine = &mut core.engine;
    let (appendonly, loads) = (engine.settings.config.appendonly, engine.dataset.loading != Loading::No);
    // A replica cannot refuse writes, so it would keep all that a full disk does not take. It begins a new file instead.
    let commit = &shared.aof.commit;
    let is_left_behind =
        commit.has_failed_write() && commit.unwritten() > flush::MOST_UNWRITTEN_BYTES && !engine.is_master();
    let file = &mut engine.figures.facts.persistence.file;
    file.stale |= is_left_behind && file.mode == FileMode::On;
    if std::mem::take(&mut file.sync_wanted) && !shared.aof.commit.has_policy(AppendFsync::No) {
        let end = engine.replication.feed.stream().end();
        shared.aof.asked_for.store(end, Ordering::Release);
        shared.aof.commit.want_sync(end);
        shared.aof.wake();
    }
    match file.mode {
        FileMode::Off if appendonly && !loads && !engine.dataset.is_partial => {
            file.stale = false;
            // A node that gave its data up for a master's holds less than the append-only file does, so it must not
            // start a new file.
            if engine.replication.link().is_none_or(|link| link.is_resumable()) {
                start_file(core);
            }
        }
        FileMode::Starting | FileMode::On if !appendonly || file.stale => {
            shared.aof.was_turned_off.fetch_or(!appendonly, Ordering::AcqRel);
            stop_file(shared, core);
        }
        _ => {}
    }
    if std::mem::take(&mut core.engine.figures.facts.persistence.file.rewrite_claimed) {
        let now_ms = clock::unix_ms();
        let _ = take_snapshot_point(core, Purpose::Rewrite, now_ms);
        notice!("Background append only file rewriting started by pid {}", std::process::id());
        shared.aof.rewrite.store(true, Ordering::Release);
        shared.aof.wake();
    }
}

/// Keeps the file's place near the stream's end. An idle node that is killed could otherwise be days of heartbeats
/// behind, and need a full synchronisation for those.
pub(crate) fn note_place_if_due(shared: &Shared, core: &Core) {
    let feed = &core.engine.replication.feed;
    let noted = shared.aof.noted_offset.load(Ordering::Relaxed).max(feed.lineage().changed_at());
    if feed.insync.is_on() && feed.lineage().offset().abs_diff(noted) > UNNOTED_BYTES {
        shared.aof.noted_offset.store(feed.lineage().offset(), Ordering::Relaxed);
        shared.aof.owes_place.store(true, Ordering::Relaxed);
        shared.aof.wake();
    }
}

fn take_directives(shared: &Shared, core: &Core) {
    let config = &core.engine.settings.config;
    let aof = &shared.aof;
    aof.stamps.store(config.aof_timestamp_enabled, Ordering::Relaxed);
    // A master that was replaced since its disk hangs owes its clients an answer, so that they find the new one.
    let hangs = core.engine.replication.feed.insync.sickness() == Some(Sickness::DiskHangs);
    aof.commit.set_abandoned(hangs && !core.engine.is_master());
    if aof.commit.set_policy(policy(core)) {
        aof.wake();
    }
}

/// Turns the append-only file on: it begins with a base of the present dataset.
fn start_file(core: &mut Core) {
    let keys = core.engine.keyspace().len() as u64;
    let persistence = &mut core.engine.figures.facts.persistence;
    persistence.file.mode = FileMode::Starting;
    if !persistence.claim_rewrite(clock::unix_ms(), keys) {
        persistence.file.rewrite_waits = true;
        notice!(
            "AOF was enabled but there is already another background operation. An AOF background was scheduled to start when possible."
        );
    }
}

/// Creates the folder that the configuration names, if it does not exist.
///
/// # Errors
/// The folder cannot be created, or its contents cannot be continued.
pub(crate) fn check_file_folder(config: &Config) -> Result<(), FolderError> {
    config.aof_folder()?.create()
}

/// Handles a change of the node's directory: the file continues there, with a new base.
pub(crate) fn move_file(shared: &Shared, core: &mut Core) {
    let config = &core.engine.settings.config;
    if shared.aof.is_open() && *shared.aof.folder.lock() != config.dir.join(&config.appenddirname) {
        core.engine.figures.facts.persistence.file.stale = true;
    }
}

/// Stops writing the stream to the file. The file stays as it is.
fn stop_file(shared: &Shared, core: &mut Core) {
    if core.engine.figures.facts.persistence.file.mode == FileMode::On {
        let manifest = manifest_name(&core.engine.settings.config.appendfilename);
        shared.aside.note_own(&shared.aof.folder.lock().join(manifest));
    }
    let persistence = &mut core.engine.figures.facts.persistence;
    persistence.file.mode = FileMode::Off;
    persistence.file.rewrite_waits = false;
    if persistence.cuts_for(Purpose::Rewrite) && call_off_save(core) {
        notice!("Killing running AOF rewrite child: {}", std::process::id());
    }
    close_file(shared, core);
    // Wake the clients that wait for the file, since it is no longer written.
    shared.acknowledged.notify_waiters();
}

fn close_file(shared: &Shared, core: &mut Core) {
    let feed = &mut core.engine.replication.feed;
    if feed.is_filed() {
        feed.close_file();
        shared.aof.mark.speak_for(None, 0);
        shared.aof.set_switch(feed.stream().end(), FileSwitch::End);
        core.engine.settle_stream();
    }
}

/// Whether the append-only file holds the dataset.
pub(crate) fn is_filed(core: &Core) -> bool {
    let file = &core.engine.figures.facts.persistence.file;
    file.mode == FileMode::On && !file.stale
}

/// The replication offset up to which the file is on disk; `None` without a file that is in force.
pub(crate) fn fsynced(core: &Core) -> Option<u64> {
    let file = &core.engine.figures.facts.persistence.file;
    (file.mode == FileMode::On).then(|| file.figures.synced_offset.load(Ordering::Acquire))
}

/// The starting state of an increment that continues from the stream's current end.
fn beginning(core: &Core) -> Beginning {
    let engine = &core.engine;
    let db = match engine.is_master() {
        true => engine.effects.selected().map(|db| db as u32),
        false => Some(engine.replication.stream_db()),
    };
    let place = stream_position(core)
        .and_then(|place| Some((ReplId::parse(place.id.as_bytes())?, place.offset.try_into().ok()?)));
    Beginning { db, place }
}
