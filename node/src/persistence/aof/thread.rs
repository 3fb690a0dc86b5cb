//! The thread that brings the append-only file to disk.

use std::fs::File;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::{self, park, park_timeout};
use std::time::{Duration, Instant};

use redoubt_engine::config::AppendFsync;
use redoubt_persist::aof::writer::{At, IncrementWriter};
use redoubt_wire::damaged::drop_cache;
use redoubt_wire::{notice, warning};

use super::{Aof, FileSwitch, flush, rewrite, tell_link};
use crate::fault::Vital;
use crate::persistence::damage;
use crate::shared::Shared;

/// The interval at which the file is synced with `appendfsync everysec`, and a failed write or sync is retried.
const SECOND: Duration = Duration::from_secs(1);
/// The longest time that the next sync waits for the clients that the last one has released.
const LONGEST_GATHERING: Duration = Duration::from_millis(4);
/// A sync that takes this long counts in `aof_delayed_fsync`, unless replies wait for it.
const SLOW_SYNC: Duration = Duration::from_secs(2);

/// Starts the append-only file's threads. They do nothing until a file is written.
///
/// # Errors
/// The system cannot create the thread.
pub fn start(shared: Arc<Shared>) -> std::io::Result<()> {
    let (of_thread, of_relay) = (shared.clone(), shared.clone());
    let relay = thread::Builder::new().name("aof-relay".into()).spawn(move || flush::run_relay(&of_relay))?;
    let handle = thread::Builder::new().name("aof".into()).spawn(move || run(&of_thread))?;
    // The threads are started only once, so storing their handles cannot fail.
    let _ = shared.aof.relay.set(relay.thread().clone());
    let _ = shared.aof.thread.set(handle.thread().clone());
    shared.aof.wake();
    Ok(())
}

fn run(shared: &Arc<Shared>) {
    let _vital = Vital::new("the append-only file");
    let mut state = State::new();
    loop {
        if shared.aof.rewrite.swap(false, Ordering::AcqRel) {
            rewrite::start(shared);
        }
        match state.round(shared) {
            Some(Duration::ZERO) => {}
            Some(time) => park_timeout(time),
            None => park(),
        }
    }
}

pub(super) struct State {
    /// The position in the stream up to which the file was synced, or a sync has failed.
    synced: u64,
    last_sync: Instant,
    /// The file and its size at the last sync; `None` if that has failed.
    on_disk: Option<(Weak<File>, u64)>,
}

impl State {
    pub(super) fn new() -> State {
        State { synced: 0, last_sync: Instant::now(), on_disk: Some((Weak::new(), 0)) }
    }

    /// Writes and syncs whatever is due. Returns the time until there is more to do, unless the thread is woken before.
    pub(super) fn round(&mut self, shared: &Shared) -> Option<Duration> {
        let (aof, commit) = (&shared.aof, &shared.aof.commit);
        let written = {
            let mut slot = aof.writer.lock();
            let writer = slot.as_mut()?;
            aof.write(writer);
            // While `unsynced` is set the thread wakes by itself, and no write needs to wake it.
            aof.unsynced.store(writer.written() > self.synced, Ordering::Release);
            Written::by(writer, aof)
        };
        if written.has_failed {
            // The disk may be full of spare copies.
            damage::trim(shared);
        }
        if !commit.syncs_at_once() {
            tell_link(shared);
        }
        let at_switch = aof.is_at_switch(written.position, written.has_failed);
        // Syncs that came between a failed one and the new base have not counted.
        let is_uncounted = !commit.has_gaps() && written.position > commit.synced();
        let is_new = written.position > self.synced || is_uncounted;
        let is_awaited = commit.syncs_at_once() || commit.wants_more_than(commit.synced());
        let is_periodic = is_awaited || commit.has_policy(AppendFsync::EverySec);
        let is_prompt = is_awaited && !commit.is_suspect();
        if at_switch || (is_new && (is_prompt || (is_periodic && self.last_sync.elapsed() >= SECOND))) {
            self.sync(shared, &written);
        }
        if at_switch {
            aof.take_switch(&written.file, written.position, written.has_failed);
            return Some(Duration::ZERO);
        }
        if written.has_failed {
            return Some(SECOND);
        }
        (is_periodic && is_new).then(|| SECOND.saturating_sub(self.last_sync.elapsed()))
    }

    fn sync(&mut self, shared: &Shared, written: &Written) {
        let present = (Arc::downgrade(&written.file), written.bytes);
        let is_unchanged =
            self.on_disk.as_ref().is_some_and(|(file, bytes)| file.ptr_eq(&present.0) && *bytes == present.1);
        (self.synced, self.last_sync) = (written.position, Instant::now());
        if is_unchanged {
            // The stream has grown only by heartbeats and messages.
            if written.note_sync(shared) {
                shared.aof.commit.release_synced(written.position, Duration::ZERO);
            }
        } else {
            self.on_disk = written.sync(shared, true).then_some(present);
        }
    }
}

/// The state of the file after a write, which a sync then brings to disk.
pub(super) struct Written {
    pub file: Arc<File>,
    bytes: u64,
    /// The position in the stream up to which the file has everything.
    pub position: u64,
    pub has_failed: bool,
    /// The replication offset at that position, or 0, and the place at which a reader of the file arrives. After a failed
    /// write neither is known, since the writer is ahead of the file.
    places: Option<(u64, Option<At>)>,
}

impl Written {
    pub fn by(writer: &IncrementWriter, aof: &Aof) -> Written {
        let has_failed = aof.commit.has_failed_write();
        let places = (writer.place().map_or(0, |(_, offset)| offset), writer.read_place());
        Written {
            file: writer.file(),
            bytes: writer.size(),
            position: writer.written(),
            has_failed,
            places: (!has_failed).then_some(places),
        }
    }

    /// Syncs the file, and lets go what has waited for that. If it `gathers`, it then waits a moment for the next commands
    /// of those clients. Blocks. Returns whether the sync has succeeded.
    pub fn sync(&self, shared: &Shared, gathers: bool) -> bool {
        let (aof, figures) = (&shared.aof, &shared.aof.figures);
        let turn = aof.sync_turn.lock();
        let began = Instant::now();
        figures.syncing.store(true, Ordering::Release);
        let result = aof.syncs.during(|| self.file.sync_data());
        figures.syncing.store(false, Ordering::Release);
        let took = began.elapsed();
        if aof.commit.syncs_at_once() {
            aof.awaited_syncs.note(began + took);
            figures.longest_sync_ms.fetch_max(took.as_millis() as u64, Ordering::Relaxed);
        } else if took >= SLOW_SYNC {
            figures.delayed.fetch_add(1, Ordering::Relaxed);
            notice!(
                "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without waiting for fsync to complete, this may slow down Redis."
            );
        }
        if let Err(error) = result {
            self.note_failed_sync(shared, &error);
            return false;
        }
        let counts = self.note_sync(shared);
        drop(turn);
        if counts {
            let gathering = if gathers { LONGEST_GATHERING.min(2 * took) } else { Duration::ZERO };
            aof.commit.release_synced(self.position, gathering);
        }
        true
    }

    /// Records that the file is on disk. Returns whether that counts, which it does not after a failed sync.
    fn note_sync(&self, shared: &Shared) -> bool {
        let commit = &shared.aof.commit;
        let is_asked_for = shared.aof.asked_for.load(Ordering::Acquire) > commit.synced();
        *shared.aof.synced_place.lock() = self.places.and_then(|(_, read_place)| read_place);
        let counts = commit.note_sync(self.position, self.places.map(|(offset, _)| offset));
        shared.acknowledged.notify_waiters();
        if is_asked_for {
            // A replica tells its master of the sync, for a client in WAITAOF.
            shared.replication.notify_one();
        } else {
            tell_link(shared);
        }
        counts
    }

    fn note_failed_sync(&self, shared: &Shared, error: &std::io::Error) {
        // The next start has to know, since the cache still shows the pages that were not written. If it cannot be told,
        // it gets to see the disk, where the checksums find what is missing.
        if !shared.aof.writer.lock().as_mut().is_some_and(IncrementWriter::note_failed_sync) {
            drop_cache(&self.file);
        }
        warning!(
            "Fail to fsync the AOF file: {error}. What it held back may be lost, so the file will be rewritten."
        );
        shared.aof.commit.note_failed_sync(self.position, error);
        shared.visit().engine.figures.facts.persistence.file.rewrite_waits = true;
    }
}

impl Aof {
    /// Whether the stream is written up to the next change of file. A file that ends does not wait for a disk that has
    /// `failed`.
    fn is_at_switch(&self, written: u64, failed: bool) -> bool {
        let switches = self.switches.lock();
        let ends = || switches.iter().any(|(_, switch)| matches!(switch, FileSwitch::End));
        switches.front().is_some_and(|(at, _)| if failed { ends() } else { written == *at })
    }

    /// Skips the increments before `position`: a base in force holds their data, so they need not be completed.
    pub(super) fn leave_replaced(&self, writer: &mut IncrementWriter, position: u64) {
        let mut switches = self.switches.lock();
        while matches!(switches.front(), Some((at, FileSwitch::Increment(..))) if *at <= position) {
            if let Some((at, FileSwitch::Increment(file, beginning))) = switches.pop_front() {
                writer.skip_to(at);
                writer.change_file(file, beginning);
            }
        }
        self.next_switch.store(switches.front().map_or(u64::MAX, |(at, _)| *at), Ordering::Release);
        self.wake();
    }

    /// Changes to another file, or to none, if `file` is synced up to a switch at `written`.
    pub(super) fn take_switch(&self, file: &Arc<File>, written: u64, failed: bool) {
        let mut slot = self.writer.lock();
        // Another thread may have carried out the switch during the sync. The next file then has to be synced first,
        // even for a switch at the same position, since its successor will name its size.
        let is_written = slot.as_ref().is_some_and(|writer| Arc::ptr_eq(&writer.file(), file));
        if !is_written || !self.is_at_switch(written, failed) {
            return;
        }
        let mut switches = self.switches.lock();
        let mut switch = switches.pop_front();
        while failed && matches!(switch, Some((_, FileSwitch::Increment(..)))) {
            // After a failed write, skip the next increment: nothing was written for it, and nothing will be.
            switch = switches.pop_front();
        }
        match (switch, slot.as_mut()) {
            (Some((_, FileSwitch::Increment(file, beginning))), Some(writer)) => {
                self.other_bytes.fetch_add(writer.size(), Ordering::Relaxed);
                writer.skip_to(written);
                writer.change_file(file, beginning);
            }
            (Some((end, FileSwitch::End)), writer) => {
                if let (Some(sum), Ok(found)) = (writer.and_then(|writer| writer.sum()), file.metadata())
                    && !failed
                {
                    self.note_sum(&found, sum);
                }
                // Other threads may have the file open a moment longer. Its lock then ends when they close it.
                let _ = file.unlock();
                *slot = None;
                self.open.store(false, Ordering::Release);
                self.commit.note_closed(end);
                self.closed.notify_all();
            }
            _ => {}
        }
        self.next_switch.store(switches.front().map_or(u64::MAX, |(at, _)| *at), Ordering::Release);
    }
}
