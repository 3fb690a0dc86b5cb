//! Fairness: a thread that has waited long for the engine's lock gets it next.
//!
//! The lock goes to whoever asks first once it is free, which is what keeps short batches quick. But a worker that runs
//! one slow batch after another has the lock again before a thread that it woke has begun to run. The clients of other
//! workers, and the timer with its heartbeats, would wait for as long as that goes on.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::MutexGuard;

/// The time after which a thread that waits for the lock is overdue.
pub const PATIENCE: Duration = Duration::from_millis(1);

/// Counts the threads that are overdue for the engine's lock.
#[derive(Debug, Default)]
pub struct Fairness {
    overdue: AtomicUsize,
}

impl Fairness {
    /// Runs `wait`, which waits for the lock. Meanwhile each holder hands the lock directly to the next in line.
    #[cold]
    pub fn insist<G>(&self, wait: impl FnOnce() -> G) -> G {
        self.overdue.fetch_add(1, Relaxed);
        let guard = wait();
        self.overdue.fetch_sub(1, Relaxed);
        guard
    }

    /// Makes `guard` hand its lock over if a thread is overdue.
    #[inline]
    pub fn hold<'a, T>(&'a self, guard: MutexGuard<'a, T>) -> FairGuard<'a, T> {
        FairGuard { guard: Some(guard), fairness: self }
    }
}

/// A held lock that goes to the next thread in line if one is overdue.
#[derive(Debug)]
pub struct FairGuard<'a, T> {
    /// `None` only while it is dropped.
    guard: Option<MutexGuard<'a, T>>,
    fairness: &'a Fairness,
}

impl<T> Deref for FairGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.guard.as_ref().expect("the lock is held")
    }
}

impl<T> DerefMut for FairGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.guard.as_mut().expect("the lock is held")
    }
}

impl<T> Drop for FairGuard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if let Some(guard) = self.guard.take_if(|_| self.fairness.overdue.load(Relaxed) > 0) {
            MutexGuard::unlock_fair(guard);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use parking_lot::Mutex;

    use super::*;
    use crate::testing::start_until_asleep;

    #[test]
    fn a_holder_cannot_take_the_lock_again_before_an_overdue_thread() {
        let fairness = Fairness::default();
        for _ in 0..100 {
            let lock = Mutex::new(false);
            thread::scope(|scope| {
                let held = fairness.hold(lock.lock());
                start_until_asleep(scope, || fairness.insist(|| *lock.lock() = true));
                drop(held);
                assert!(lock.try_lock().is_none_or(|has_had_it| *has_had_it));
            });
        }
        assert_eq!(fairness.overdue.load(Relaxed), 0);
    }
}
