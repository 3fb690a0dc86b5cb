//! The append-only file while the node runs: who writes it, when it is on disk, and how it follows the configuration.
//!
//! The file is a reader of the stream, as a replica is (`crates/replication/src/stream/`), and needs nothing of the
//! engine. It is written in one of two ways:
//!
//! - With `appendfsync always` a thread writes and syncs in groups. While it syncs, connections keep executing commands
//!   and hold their replies back ([`Shared::on_disk`]), so that one sync serves all that was written meanwhile.
//! - Otherwise a connection writes the new effects before it answers, for all connections that were ready with it. So
//!   an acknowledged write outlives the process (`flush.rs`), which the mark proves at the next start (`mark/`). The
//!   thread syncs once a second, or sooner for a client in WAITAOF.
//!
//! A master that is alone in its in-sync set may use the first way for a while (`sync-when-alone`). The set then holds its
//! replies back, so that a write which fails is never acknowledged, and ends no process.
//!
//! The file changes only at *switches*: positions in the stream from which on another increment is written, or none. A rewrite
//! and a stop set one under the engine's lock; the thread carries it out when all before it is on disk. Writes behind a switch
//! wait for that. So do their replies: with `appendfsync no` at once, with `everysec` after two seconds.
//!
//! ```text
//! position   … 700              900              1200 …
//! stream       SET a  INCR b  |  SET c            |  SET d
//! file         appendonly.aof.1.incr.aof          appendonly.aof.2.incr.aof
//!                             on disk             ^ switch: the snapshot point of a rewrite
//! ```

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
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

pub use mark::{Mark, history_number};
use parking_lot::{Condvar, Mutex};
use redoubt_engine::config::{AppendFsync, Config};
use redoubt_engine::facts::{FileFigures, FileMode, Purpose};
use redoubt_engine::load::Loading;
use redoubt_persist::aof::writer::{At, Beginning, IncrementWriter};
use redoubt_persist::aof::{Folder, FolderError, manifest_name};
use redoubt_replication::lineage::ReplId;
use redoubt_wire::{notice, warning};
pub(crate) use reread::reread_append_only_file;
pub(crate) use rewrite::rewrite_if_due;
pub(crate) use start::{open_file_at_start, suspend_file, sync_file};
pub use thread::start as start_thread;

use super::healing::end_keeping_if_confirmed;
use super::save::stream_position;
use super::snapshot_point::{call_off_save, is_cut, take_snapshot_point};
use crate::activity::Activity;
use crate::clock;
use crate::shared::{Core, Shared};

/// The longest time that writes wait for a sync to end.
const SYNC_TIMEOUT_MS: u64 = 2_000;
/// The minimum interval between log lines about a file that cannot be written.
const LOG_EVERY_MS: u64 = 30_000;

/// The bytes of heartbeats and messages after which the file of an in-sync set notes its place, although it has no change.
const UNNOTED_BYTES: u64 = 256 * 1024;

/// The driver's part of the append-only file.
#[derive(Debug)]
pub struct Aof {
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
    /// The time at which the last change of file was scheduled, in monotonic ms.
    switch_ms: AtomicU64,
    thread: OnceLock<Thread>,
    /// The thread that writes while the file is being synced.
    relay: OnceLock<Thread>,
    /// The proof that the file has all acknowledged changes.
    pub(crate) mark: Mark,
    /// The stream position at the end of the last batch that has changed the data.
    changed: AtomicU64,
    /// The replication offset after the last change of the data.
    changed_offset: AtomicU64,
    /// The stream position up to which the file is written.
    written: AtomicU64,
    /// A thread that serves has waited for the file in vain, and the file has not caught up since.
    is_late: AtomicBool,
    /// The place in the replication history at which the synced part of the file ends, if that is known.
    pub(crate) synced_place: Mutex<Option<At>>,
    /// The writes to the file.
    pub(crate) writes: Activity,
    /// The syncs of the file's thread.
    pub(crate) syncs: Activity,
    /// Held during a sync, and until its result is recorded. Of two syncs at once, the system tells only one of a failure.
    sync_turn: Mutex<()>,
    /// A pass over the files is reading the current increment (`reread.rs`).
    is_being_read: AtomicBool,
    /// A rewrite has claimed the snapshot point, and has yet to be begun.
    rewrite: AtomicBool,
    /// The value of `appendfsync`, as its enum discriminant.
    policy: AtomicU8,
    /// Whether `aof-timestamp-enabled` is on.
    stamps: AtomicBool,
    /// Another node of the in-sync set has all that this one acknowledges.
    has_second_copy: AtomicBool,
    /// Syncs are suspended for now (`no-appendfsync-on-rewrite`).
    spared: AtomicBool,
    /// The stream position beyond which the in-sync set acknowledges only what is synced; `u64::MAX` if it does not wait
    /// for syncs.
    awaited_from: AtomicU64,
    /// The stream position up to which a client in WAITAOF, here or on the master, waits for a sync.
    wanted: AtomicU64,
    /// The in-sync set acknowledges only data on disk, so the task that drives replication must be woken after each sync.
    pub(crate) wakes_link: AtomicBool,
    /// The time since which writes have waited for a sync to end, in monotonic ms; 0 if none does.
    postponed_ms: AtomicU64,
    /// The file's thread knows that written data are still to be synced.
    unsynced: AtomicBool,
    /// The total size of the parts that are no longer written, in bytes.
    other_bytes: AtomicU64,
    write_error: AtomicI32,
    sync_error: AtomicI32,
    /// After a failed sync: the position before which data may be lost until a new base holds them. 0 if no sync has
    /// failed.
    suspect: AtomicU64,
    /// The time at which an error was last logged, in monotonic ms.
    logged_ms: AtomicU64,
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
            switch_ms: AtomicU64::new(0),
            thread: OnceLock::new(),
            relay: OnceLock::new(),
            mark: Mark::default(),
            changed: AtomicU64::new(0),
            changed_offset: AtomicU64::new(0),
            written: AtomicU64::new(0),
            is_late: AtomicBool::new(false),
            synced_place: Mutex::default(),
            writes: Activity::default(),
            syncs: Activity::default(),
            sync_turn: Mutex::default(),
            is_being_read: AtomicBool::new(false),
            rewrite: AtomicBool::new(false),
            policy: AtomicU8::new(AppendFsync::EverySec as u8),
            stamps: AtomicBool::new(false),
            has_second_copy: AtomicBool::new(false),
            spared: AtomicBool::new(false),
            awaited_from: AtomicU64::new(u64::MAX),
            wanted: AtomicU64::new(0),
            wakes_link: AtomicBool::new(false),
            postponed_ms: AtomicU64::new(0),
            unsynced: AtomicBool::new(false),
            other_bytes: AtomicU64::new(0),
            write_error: AtomicI32::new(0),
            sync_error: AtomicI32::new(0),
            suspect: AtomicU64::new(0),
            logged_ms: AtomicU64::new(0),
            pause: Mutex::default(),
            figures,
        }
    }

    fn is_always(&self) -> bool {
        self.policy.load(Ordering::Relaxed) == AppendFsync::Always as u8
    }

    fn is_awaited(&self) -> bool {
        self.awaited_from.load(Ordering::Acquire) != u64::MAX
    }

    /// Whether replies wait for the file's syncs.
    pub(crate) fn syncs_at_once(&self) -> bool {
        self.is_always() || self.is_awaited()
    }

    /// Sets whether the in-sync set waits for syncs, at the stream position `end`. To be called under the engine's lock,
    /// before the set releases any reply.
    pub(crate) fn set_awaited(&self, is_awaited: bool, end: u64) {
        if is_awaited == self.is_awaited() {
            return;
        }
        self.awaited_from.store(if is_awaited { end } else { u64::MAX }, Ordering::Release);
        if !is_awaited {
            // Replies that have waited for the file may leave now, although it lacks their changes.
            self.mark.run_ahead(self.changed.load(Ordering::Acquire));
        }
        self.wake();
    }

    /// The part of the stream up to `end` that may be acknowledged without a sync.
    fn unawaited(&self, end: u64) -> u64 {
        end.min(self.awaited_from.load(Ordering::Acquire))
    }

    /// Whether writes wait for a sync in progress. With `appendfsync no` they never do: an acknowledged write has been
    /// handed to the system.
    fn may_postpone(&self) -> bool {
        self.policy.load(Ordering::Relaxed) == AppendFsync::EverySec as u8
    }

    fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    /// The number of the error that keeps the file from being written or synced; 0 for none.
    fn error(&self) -> i32 {
        self.figures.error.load(Ordering::Relaxed)
    }

    /// Like [`Aof::error`]. But while the in-sync set waits for syncs, a failed one counts until there is a new base.
    pub(crate) fn obstacle(&self) -> i32 {
        match self.error() {
            0 if self.is_awaited() && self.has_gaps() => libc::EIO,
            error => error,
        }
    }

    /// Whether the file may lack changes, since a write fails or a sync has failed.
    pub(crate) fn has_gaps(&self) -> bool {
        self.error() != 0 || self.suspect.load(Ordering::Acquire) != 0
    }

    /// Whether the last write has failed.
    fn has_failed(&self) -> bool {
        self.write_error.load(Ordering::Relaxed) != 0
    }

    /// Whether a pending change of file keeps the stream up to `end` from being written for longer than `appendfsync`
    /// allows.
    fn is_held_up(&self, end: u64) -> bool {
        let waited_ms = || clock::monotonic_ms().saturating_sub(self.switch_ms.load(Ordering::Relaxed));
        self.next_switch.load(Ordering::Acquire) < end
            && (!self.may_postpone() || waited_ms() >= SYNC_TIMEOUT_MS)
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
        self.written.store(writer.written(), Ordering::Relaxed);
        match result {
            Ok(()) => self.mark.advance(writer.written(), writer.read_place()),
            // Only the in-sync set waits for a file that fails. The next writes are refused.
            Err(_) => self.mark.run_ahead(self.unawaited(end)),
        }
        if writer.written() == end {
            self.is_late.store(false, Ordering::Release);
        }
        if let ms @ 1.. = clock::monotonic_ns().saturating_sub(start_ns) / 1_000_000 {
            self.figures.longest_write_ms.fetch_max(ms, Ordering::Relaxed);
        }
        self.postponed_ms.store(0, Ordering::Release);
        self.figures.size.store(self.other_bytes.load(Ordering::Relaxed) + writer.size(), Ordering::Relaxed);
        self.figures.pending.store(end - writer.written(), Ordering::Relaxed);
        match result {
            Ok(()) if !self.has_failed() => {}
            Ok(()) => {
                notice!("AOF write error looks solved, Redis can write again.");
                self.set_error(&self.write_error, None);
            }
            Err(error) => {
                let now_ms = clock::monotonic_ms();
                let first = !self.has_failed();
                if first || now_ms - self.logged_ms.load(Ordering::Relaxed) > LOG_EVERY_MS {
                    self.logged_ms.store(now_ms, Ordering::Relaxed);
                    warning!("Error writing to the AOF file: {error}");
                }
                self.set_error(&self.write_error, Some(&error));
            }
        }
    }

    fn set_error(&self, which: &AtomicI32, error: Option<&io::Error>) {
        let number = error.map_or(0, |error| error.raw_os_error().unwrap_or(libc::EIO));
        which.store(number, Ordering::Relaxed);
        let (write, sync) = (&self.write_error, &self.sync_error);
        let present = [write, sync].map(|error| error.load(Ordering::Relaxed)).into_iter().find(|e| *e != 0);
        self.figures.error.store(present.unwrap_or(0), Ordering::Relaxed);
    }

    /// Schedules a change of file for when the stream is written up to `position`. To be called under the engine's
    /// lock, before anything is appended after it.
    fn set_switch(&self, position: u64, switch: FileSwitch) {
        let mut switches = self.switches.lock();
        debug_assert!(switches.back().is_none_or(|(last, _)| *last <= position));
        self.switch_ms.store(clock::monotonic_ms(), Ordering::Relaxed);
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
        self.written.store(writer.written(), Ordering::Relaxed);
        *self.synced_place.lock() = None;
        self.openings.fetch_add(1, Ordering::AcqRel);
        *self.writer.lock() = Some(writer);
        self.open.store(true, Ordering::Release);
        self.wake();
    }

    /// Records that the dataset at stream `position`, which is replication `offset`, is on disk in a file that is in
    /// force.
    fn is_held(&self, position: u64, offset: u64) {
        if self.figures.synced.fetch_max(position, Ordering::AcqRel) <= position {
            self.figures.synced_offset.store(offset, Ordering::Release);
        }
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

/// The stream position that the file has to reach before the replies of this batch may be sent.
pub(crate) fn wait_for_disk(shared: &Shared, core: &Core) -> Option<u64> {
    let feed = &core.engine.replication.feed;
    // An append-only file that was turned off may still be open, but will never reach the stream's end.
    if !feed.is_filed() {
        return None;
    }
    let has_changed = note_change(shared, core);
    // Wait for the whole stream: a client that reads another's write must not see it earlier than the writer does.
    let end = feed.stream().end();
    if core.engine.settings.config.appendfsync != AppendFsync::Always {
        let waits = shared.aof.is_held_up(end) || (has_changed && shared.aof.is_only_copy_overdue());
        if !waits {
            return None;
        }
        shared.aof.wake();
    }
    (shared.on_disk.reached() < end).then_some(end)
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
    let file = &mut engine.figures.facts.persistence.file;
    if std::mem::take(&mut file.sync_wanted) {
        shared.aof.wanted.store(engine.replication.feed.stream().end(), Ordering::Release);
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

/// Notes where the last change of the data ends. The file has no part in the heartbeats and messages after it.
/// Returns whether that change is new.
fn note_change(shared: &Shared, core: &Core) -> bool {
    let feed = &core.engine.replication.feed;
    let offset = feed.lineage().changed_at();
    let is_new = shared.aof.changed_offset.load(Ordering::Relaxed) != offset;
    if is_new {
        shared.aof.changed_offset.store(offset, Ordering::Relaxed);
        shared.aof.changed.store(feed.stream().end(), Ordering::Release);
    }
    is_new
}

fn take_directives(shared: &Shared, core: &Core) {
    let config = &core.engine.settings.config;
    let aof = &shared.aof;
    aof.stamps.store(config.aof_timestamp_enabled, Ordering::Relaxed);
    aof.has_second_copy.store(core.engine.replication.feed.insync.has_second_copy(), Ordering::Relaxed);
    aof.spared.store(config.no_appendfsync_on_rewrite && is_cut(core), Ordering::Relaxed);
    let policy = config.appendfsync as u8;
    if aof.policy.swap(policy, Ordering::Relaxed) != policy {
        // Wake the file's thread: under the new `appendfsync`, a sync that a client waits for may come later, or
        // not at all.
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
