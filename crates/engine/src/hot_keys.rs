//! The keys that take the most time or traffic, during a run of HOTKEYS START.
//!
//! The heaviest keys are found in bounded memory, after Misra and Gries, "Finding repeated elements" (1982). No figure is
//! too high, and a key that has more than a thousandth of the whole is never forgotten.

use std::collections::HashMap;

use rand::RngExt;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use crate::Engine;
use crate::commands::Command;
use crate::facts::Cpu;
use crate::slowlog::request_bytes;

/// The number of keys that remain when a tally has become twice as large.
const KEPT: usize = 1024;
/// The number of bytes at the start of a key's name that tell it from others.
const NAME_BYTES: usize = 512;

/// The weights of the heaviest keys.
#[derive(Debug, Default)]
pub struct Tally(HashMap<Box<[u8]>, Weight, ahash::RandomState>);

#[derive(Clone, Copy, Debug)]
struct Weight {
    /// The key's weight since it entered the tally.
    sum: u64,
    /// The part of that which is left after each pruning has taken the same from all keys.
    credit: u64,
}

impl Tally {
    fn add(&mut self, key: &[u8], weight: u64) {
        let key = &key[..key.len().min(NAME_BYTES)];
        if let Some(known) = self.0.get_mut(key) {
            (known.sum, known.credit) = (known.sum + weight, known.credit + weight);
            return;
        }
        self.0.insert(key.into(), Weight { sum: weight, credit: weight });
        if self.0.len() >= 2 * KEPT {
            let mut credits = Vec::from_iter(self.0.values().map(|weight| weight.credit));
            let median = *credits.select_nth_unstable(KEPT).1;
            self.0.retain(|_, weight| {
                weight.credit = weight.credit.saturating_sub(median);
                weight.credit > 0
            });
        }
    }

    /// The `count` heaviest keys with their weights, the heaviest first.
    pub fn heaviest(&self, count: usize) -> Vec<(&[u8], u64)> {
        let mut all = Vec::from_iter(self.0.iter().map(|(key, weight)| (&**key, weight.sum)));
        all.sort_unstable_by_key(|&(key, sum)| (std::cmp::Reverse(sum), key));
        all.truncate(count);
        all
    }
}

/// The time and the traffic of some commands.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// The time of their execution.
    pub ns: u64,
    /// The bytes of their requests and replies.
    pub bytes: u64,
}

impl Cost {
    fn add(&mut self, other: Cost) {
        (self.ns, self.bytes) = (self.ns + other.ns, self.bytes + other.bytes);
    }
}

/// One run of HOTKEYS START, with its options and its results.
#[derive(Debug, Default)]
pub struct HotKeys {
    /// The number of keys to report.
    pub count: usize,
    /// One in so many commands is sampled.
    pub sample_ratio: u32,
    /// The slots whose commands are sampled, if not all.
    pub slots: Option<Box<SlotSet>>,
    /// The Unix time of the start, in ms.
    pub began_ms: i64,
    /// The Unix time at which the run ends or has ended, in ms.
    pub ends_ms: i64,
    /// The process's processor time at the start.
    pub cpu_before: Cpu,
    /// The keys by ns, if that was asked for.
    pub by_time: Option<Tally>,
    /// The keys by bytes, if that was asked for.
    pub by_traffic: Option<Tally>,
    /// The cost of all commands with keys.
    pub all: Cost,
    /// The part of that which is in the chosen slots.
    pub in_slots: Cost,
    /// The part of that which was sampled.
    pub sampled: Cost,
    /// The time that the tallies themselves have taken, in ns.
    pub own_ns: u64,
}

impl HotKeys {
    /// Whether commands are still counted.
    #[inline]
    pub fn is_active(&self, now_ms: i64) -> bool {
        now_ms < self.ends_ms
    }
}

impl Engine {
    /// Counts a command for the run of HOTKEYS. Its keys share its cost equally.
    #[cold]
    pub(crate) fn count_hot_keys(&mut self, command: &Command, args: &[&[u8]], ns: u64, reply_bytes: usize) {
        let (Some(run), Some(keys)) = (&mut self.figures.hot_keys, command.spec.keys_of(args)) else {
            return;
        };
        let Some(first) = keys.first() else { return };
        let cost = Cost { ns, bytes: (request_bytes(args) + reply_bytes) as u64 };
        run.all.add(cost);
        if run.slots.as_ref().is_some_and(|slots| !slots.contains(key_slot(args[first.position]))) {
            return;
        }
        run.in_slots.add(cost);
        if !self.rng.random_ratio(1, run.sample_ratio) {
            return;
        }
        run.sampled.add(cost);
        let start = (self.driver.ticks)();
        for (tally, weight) in [(&mut run.by_time, cost.ns), (&mut run.by_traffic, cost.bytes)] {
            if let Some(tally) = tally {
                keys.iter().for_each(|key| tally.add(args[key.position], weight / keys.len() as u64));
            }
        }
        run.own_ns += (self.driver.ticks)().saturating_sub(start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_light_key_that_comes_late_and_often_is_found_among_many_heavier_ones() {
        let mut tally = Tally::default();
        for number in 0..100_000u32 {
            tally.add(&number.to_le_bytes(), 100);
            if number >= 50_000 {
                tally.add(b"hot", 1);
            }
            assert!(tally.0.len() < 2 * KEPT);
        }
        assert!(matches!(tally.heaviest(1)[..], [(b"hot", 49_000..=50_000)]), "{:?}", tally.heaviest(1));
    }
}
