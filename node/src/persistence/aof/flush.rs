//! Who writes the file, so that the replies which wait for it can go.
//!
//! If replies wait for syncs, the file's thread does. Otherwise a thread that serves makes the write itself, for all
//! connections that were ready with it, which spares two wake-ups. But a write may block for as long as the file is being
//! synced or read, and with it the whole worker. So the *relay*, a thread of its own, writes then.

use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;
use redoubt_persist::aof::writer::IncrementWriter;

use super::Aof;
use crate::clock;
use crate::fault::Vital;
use crate::shared::Shared;

/// The unwritten bytes from which on a thread that serves waits for the disk after all, so that memory does not run out.
pub(super) const MOST_UNWRITTEN_BYTES: u64 = 64 << 20;

impl Aof {
    /// Writes the stream to the file, or has another thread do so.
    pub fn flush(&self) {
        if !self.owes_flush() {
            return;
        }
        let may_block = || {
            self.figures.syncing.load(Ordering::Acquire)
                || self.is_being_read.load(Ordering::Acquire)
                || self.relayed.running().is_some()
        };
        if self.commit.unwritten() > MOST_UNWRITTEN_BYTES {
            self.write_due(self.writer.lock());
        } else if self.commit.syncs_at_once() {
            self.wake();
        } else if let Some(relay) = self.relay.get()
            && may_block()
        {
            relay.unpark();
        } else {
            self.write_due(self.writer.lock());
        }
    }

    /// Whether the stream has bytes that the file has yet to take.
    pub fn owes_flush(&self) -> bool {
        self.commit.unwritten() > 0
    }

    /// Writes what is pending, and wakes the file's thread if that has something new to do.
    fn write_due(&self, mut slot: MutexGuard<'_, Option<IncrementWriter>>) {
        let Some(writer) = slot.as_mut() else { return };
        let began_ms = clock::monotonic_ms();
        self.write(writer);
        let at_switch = writer.written() == self.next_switch.load(Ordering::Acquire);
        let is_urgent = at_switch || self.commit.has_failed_write() || self.commit.syncs_at_once();
        if is_urgent || !self.unsynced.swap(true, Ordering::AcqRel) {
            self.wake();
        }
        // A thread with one slow write after another would otherwise have the lock again before any that waits.
        if clock::monotonic_ms() > began_ms {
            MutexGuard::unlock_fair(slot);
        }
    }
}

/// Runs the relay, for ever.
pub(super) fn run_relay(shared: &Shared) {
    let (_vital, aof) = (Vital::new("the append-only file"), &shared.aof);
    loop {
        std::thread::park();
        aof.relayed.during(|| aof.write_due(aof.writer.lock()));
        super::tell_link(shared);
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
