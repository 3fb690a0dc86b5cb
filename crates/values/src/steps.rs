//! Counts steps of work, so that tests can show that a job's cost grows no faster than the job.
//!
//! Time would be no measure on a busy machine. So code calls [`step`] where it visits one of many things, and collections of the
//! standard library get [`Counted`] keys, whose comparisons are steps. Outside of tests neither costs anything.

use std::cmp::Ordering;

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts one step of work.
#[inline(always)]
pub fn step() {
    steps(1);
}

/// Counts several steps, for example when that many items are moved.
#[inline(always)]
pub fn steps(_count: usize) {
    #[cfg(any(test, feature = "testing"))]
    STEPS.set(STEPS.get() + _count as u64);
}

/// The number of steps that `work` takes on this thread.
#[cfg(any(test, feature = "testing"))]
pub fn steps_of(work: impl FnOnce()) -> u64 {
    let before = STEPS.get();
    work();
    STEPS.get() - before
}

/// Panics unless a job of ten times the `size` takes at most 15 times the steps. `job` returns its steps for a size.
#[cfg(any(test, feature = "testing"))]
#[track_caller]
pub fn assert_proportional(size: usize, job: impl Fn(usize) -> u64) {
    let (small, large) = (job(size), job(10 * size));
    assert!(small > 0 && large <= 15 * small, "{small} steps for {size}, and {large} for ten times as many");
}

/// A key whose comparisons count as steps.
#[derive(Clone, Copy, Debug)]
pub struct Counted<T>(pub T);

impl<T: Ord> Ord for Counted<T> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        step();
        self.0.cmp(&other.0)
    }
}

impl<T: Ord> PartialOrd for Counted<T> {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Ord> PartialEq for Counted<T> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Ord> Eq for Counted<T> {}
