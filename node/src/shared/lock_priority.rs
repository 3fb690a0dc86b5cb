//! Lock priority: clients go before background work that takes the engine's lock again and again, such as a snapshot or
//! a migration.
//!
//! The lock alone does not give that. A thread that waits for it first yields its processor several times, which costs
//! milliseconds each on a busy machine, and meanwhile the work has the lock again. Here a worker sleeps until the
//! work's step ends, and the next step waits for that worker.

use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::clock::nap;

/// The maximum number and the length in ns of the sleeps that background work takes before it locks again, while
/// workers wait.
const NAPS: usize = 20;
const NAP_NS: u64 = 50_000;

/// Gives workers priority over background work for the engine's lock.
#[derive(Debug, Default)]
pub struct LockPriority {
    /// A lock that is held during a step of background work. It is taken after the engine's lock, so nobody waits on it
    /// for a slow script.
    turn: Mutex<()>,
    /// The number of workers that wait for the end of a background step.
    waiting: AtomicUsize,
}

impl LockPriority {
    /// For a worker that has found the lock taken: tries it again when no background step is running.
    #[cold]
    pub fn after_turn<G>(&self, try_lock: impl FnOnce() -> Option<G>) -> Option<G> {
        self.waiting.fetch_add(1, Relaxed);
        drop(self.turn.lock());
        let guard = try_lock();
        self.waiting.fetch_sub(1, Relaxed);
        guard
    }

    /// Runs one step of background `work`, which is given the lock and drops it.
    pub fn turn<G, T>(&self, lock: impl FnOnce() -> G, work: impl FnOnce(G) -> T) -> T {
        for _ in (0..NAPS).take_while(|_| self.waiting.load(Relaxed) > 0) {
            nap(NAP_NS);
        }
        let guard = lock();
        let _turn = self.turn.lock();
        work(guard)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_worker_gets_the_lock_when_the_turn_is_over() {
        let (way, lock) = (LockPriority::default(), parking_lot::Mutex::new("before"));
        thread::scope(|scope| {
            let worker = way.turn(
                || lock.lock(),
                |mut state| {
                    let worker = scope.spawn(|| way.after_turn(|| lock.try_lock()).map(|state| *state));
                    while way.waiting.load(Relaxed) == 0 {
                        thread::yield_now();
                    }
                    *state = "after";
                    worker
                },
            );
            assert_eq!(worker.join().unwrap(), Some("after"));
        });
    }
}
