//! Names in the order of their times: the expiring elements of a hash or a set, and the keys of a database that have such.
//!
//! It is a sorted set whose scores are Unix times in ms. So it finds the time of a name and the earliest names quickly, and a
//! snapshot freezes it at no cost.

use super::sorted_set::Bound;
use super::{Entry, Mover, SortedSet, SortedSetLimits};

/// The latest time that Redis accepts in a file, in the year 10889. A score holds every time up to it exactly.
pub const LATEST_MS: i64 = (1 << 48) - 1;

/// Byte strings, each with a Unix time in ms.
#[derive(Debug, Clone, Default)]
pub struct Schedule(SortedSet);

impl Schedule {
    /// The number of names in the schedule.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the schedule has no names.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The time for which a name is scheduled, in Unix ms.
    pub fn get(&self, name: &[u8]) -> Option<i64> {
        self.0.score(name).map(|at_ms| at_ms as i64)
    }

    /// Prefetches a few names, for lookups that will follow.
    pub fn prefetch(&self, names: &[&[u8]]) {
        self.0.prefetch_members(names);
    }

    /// Sets a name's time, clamped between 1 and [`LATEST_MS`] because files use 0 for no time. The secret `hash_seed`
    /// keys the table of a large schedule.
    pub fn set(&mut self, name: &[u8], at_ms: i64, hash_seed: u64) {
        self.0.insert(name, at_ms.clamp(1, LATEST_MS) as f64, &SortedSetLimits::with_seed(hash_seed));
    }

    /// Removes a name; says whether it was there.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.0.remove(name).is_some()
    }

    /// Removes the `count` earliest names, of which there must be that many.
    pub fn remove_earliest(&mut self, count: usize) {
        self.0.remove_range(0..count);
    }

    /// All names with their times, the earliest first.
    pub fn iter(&self) -> impl Iterator<Item = (Entry<'_>, i64)> {
        self.0.iter().map(|(name, at_ms)| (name, at_ms as i64))
    }

    /// How many names have a time before `now_ms`.
    pub fn count_before(&self, now_ms: i64) -> usize {
        self.0.count_before(&Bound::of_score(now_ms as f64, false))
    }

    /// One step of defragmentation; see [`Mover`].
    pub fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        self.0.defrag(mover, from)
    }

    /// The schedule's memory in bytes.
    pub fn memory_usage(&self) -> usize {
        self.0.memory_usage(0)
    }
}
