//! The write that comes before an acknowledgement, unless that waits for a sync.
//!
//! A thread that serves makes that write itself, for all connections that were ready with it. But during a sync a write
//! may block until the sync ends, and with it the whole worker. So the *relay*, a thread of its own, writes then:
//!
//! - Without a mark (`mark/`), writes are put off until the sync ends, and go to the relay after two seconds.
//! - With one, they go to the relay at once, and the serving thread waits for [`PATIENCE`]. If the write takes longer,
//!   the mark runs ahead, and nobody waits again until the file has caught up.
//!
//! Without an in-sync set, or alone in it, a master has no second copy of what it acknowledges. So after two seconds its
//! serving threads wait for the disk, as in Redis. With a mark only the replies to writes wait, so that a replica that
//! returns still gets the data.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::MutexGuard;
use redoubt_persist::aof::writer::IncrementWriter;
use redoubt_wire::notice;

use super::{Aof, SYNC_TIMEOUT_MS};
use crate::clock;
use crate::fault::Vital;

/// The longest time that a thread which serves waits for another thread's write.
const PATIENCE: Duration = Duration::from_millis(50);
/// The unwritten bytes from which on a thread that serves waits for the disk after all, so that memory does not run out.
const MOST_UNWRITTEN_BYTES: u64 = 64 << 20;

impl Aof {
    /// Writes the stream to the file as far as `appendfsync` asks for that. Afterwards the changes that were delivered
    /// so far may be acknowledged without making the mark false.
    pub fn flush(&self) {
        if !self.is_open() {
            return;
        }
        let changed = self.unawaited(self.changed.load(Ordering::Acquire));
        let is_busy =
            self.figures.syncing.load(Ordering::Acquire) || self.is_being_read.load(Ordering::Acquire);
        if self.syncs_at_once() {
            // Replies wait for the file's thread to write and sync.
            self.wake();
        } else if changed.saturating_sub(self.written.load(Ordering::Relaxed)) > MOST_UNWRITTEN_BYTES {
            self.write_due(self.writer.lock());
        } else if self.mark.is_in_use() {
            let may_block = is_busy || self.is_late.load(Ordering::Acquire);
            // Wait for another thread's write too. If that hangs, its worker reads no acknowledgements, and a node that
            // went on would drop a healthy replica as being behind.
            if may_block {
                self.note_postponed();
                self.wake_relay();
            } else {
                self.write_due(self.writer.lock());
            }
        } else if !is_busy || !self.may_postpone() {
            self.write_due(self.writer.lock());
        } else if !self.postpones() {
            match self.has_second_copy.load(Ordering::Relaxed) {
                true => self.wake_relay(),
                false => self.write_due(self.writer.lock()),
            }
        }
        if self.mark.is_in_use() && !self.mark.covers(changed) {
            self.wait_or_run_ahead(changed);
        }
    }

    /// Whether [`Aof::flush`] has to come before a reply that has seen the dataset as it is now.
    pub fn owes_flush(&self) -> bool {
        self.mark.is_in_use() && !self.mark.covers(self.unawaited(self.changed.load(Ordering::Acquire)))
    }

    #[cold]
    fn wait_or_run_ahead(&self, changed: u64) {
        if self.is_late.load(Ordering::Acquire) || !self.mark.waits_to_cover(changed, PATIENCE) {
            self.is_late.store(true, Ordering::Release);
            self.mark.run_ahead(changed);
        }
    }

    /// Writes what is pending, and wakes the file's thread if that has something new to do.
    fn write_due(&self, mut slot: MutexGuard<'_, Option<IncrementWriter>>) {
        let Some(writer) = slot.as_mut() else { return };
        let began_ms = clock::monotonic_ms();
        self.write(writer);
        let at_switch = writer.written() == self.next_switch.load(Ordering::Acquire);
        if at_switch || self.has_failed() || !self.unsynced.swap(true, Ordering::AcqRel) {
            self.wake();
        }
        // A thread with one slow write after another would otherwise have the lock again before any that waits.
        if clock::monotonic_ms() > began_ms {
            MutexGuard::unlock_fair(slot);
        }
    }

    /// Notes that there is something to write, unless older bytes are waiting already.
    fn note_postponed(&self) {
        let now_ms = clock::monotonic_ms().max(1);
        let _ = self.postponed_ms.compare_exchange(0, now_ms, Ordering::AcqRel, Ordering::Acquire);
    }

    fn is_overdue(&self) -> bool {
        let since_ms = self.postponed_ms.load(Ordering::Acquire);
        since_ms != 0 && clock::monotonic_ms().saturating_sub(since_ms) >= SYNC_TIMEOUT_MS
    }

    /// Whether a node with a mark has acknowledged writes two seconds ago that neither its file nor another node has.
    pub(super) fn is_only_copy_overdue(&self) -> bool {
        !self.has_second_copy.load(Ordering::Relaxed) && self.mark.is_in_use() && self.is_overdue()
    }

    /// Whether a write keeps waiting for the sync in progress.
    fn postpones(&self) -> bool {
        self.note_postponed();
        if !self.is_overdue() {
            return true;
        }
        // Without a second copy, every worker waits for the disk from now on, until a write has ended.
        if self.has_second_copy.load(Ordering::Relaxed) {
            self.postponed_ms.store(clock::monotonic_ms(), Ordering::Release);
        }
        self.figures.delayed.fetch_add(1, Ordering::Relaxed);
        notice!(
            "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without waiting for fsync to complete, this may slow down Redis."
        );
        false
    }

    fn wake_relay(&self) {
        if let Some(relay) = self.relay.get() {
            relay.unpark();
        }
    }

    /// Runs the relay, for ever.
    pub(super) fn run_relay(&self) {
        let _vital = Vital::new("the append-only file");
        loop {
            std::thread::park();
            self.write_due(self.writer.lock());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::SeqCst;

    use redoubt_engine::config::Config;

    use super::super::start::open_file_at_start;
    use crate::testing::{Stage, start_until_asleep};

    #[tokio::test]
    async fn after_a_slow_write_the_thread_that_waits_gets_the_file_first() {
        let dir = tempfile::tempdir().expect("a folder");
        let stage = Stage::new(Config { dir: dir.path().into(), appendonly: true, ..Config::default() });
        open_file_at_start(&stage.shared).expect("the folder can be written");
        let aof = &stage.shared.aof;
        aof.figures.flush_sleep_us.store(2000, SeqCst);
        for _ in 0..30 {
            stage.run("INCR n");
            let has_had_it = AtomicBool::new(false);
            std::thread::scope(|scope| {
                let slot = aof.writer.lock();
                start_until_asleep(scope, || {
                    let _slot = aof.writer.lock();
                    has_had_it.store(true, SeqCst);
                });
                aof.write_due(slot);
                assert!(aof.writer.try_lock().is_none_or(|_slot| has_had_it.load(SeqCst)));
            });
        }
    }
}
