//! The access field of an object: 24 bits, either the second of the last access (LRU) or a
//! logarithmic counter of accesses with the minute it last decayed (LFU).
//!
//! Source of the rules: "Key eviction" in the documentation, sections on LRU and LFU.

use rand::Rng;
use redoubt_persist::rdb::KeyMeta;

use super::Engine;
use crate::config::MaxmemoryPolicy;
use crate::parts::{Running, Settings};

/// The largest value of the 24-bit access field.
pub const LRU_MAX: u32 = (1 << 24) - 1;
/// A new key's LFU counter, so that it is not evicted at once.
const LFU_INITIAL: u32 = 5;

/// The LFU field of a key created now.
fn lfu_initial(now_ms: i64) -> u32 {
    lfu_field(now_ms, LFU_INITIAL as u8)
}

/// The LFU field of a key with this counter, touched now.
fn lfu_field(now_ms: i64, counter: u8) -> u32 {
    minute(now_ms) << 8 | u32::from(counter)
}

fn minute(now_ms: i64) -> u32 {
    (now_ms / 60_000) as u32 & 0xffff
}

/// The counter of an LFU field after the decay since it was last touched.
pub fn lfu_decayed(field: u32, now_ms: i64, decay_minutes: u32) -> u32 {
    let elapsed = minute(now_ms).wrapping_sub(field >> 8) & 0xffff;
    let periods = elapsed.checked_div(decay_minutes).unwrap_or(0);
    (field & 0xff).saturating_sub(periods)
}

fn second(now_ms: i64) -> u32 {
    (now_ms / 1000) as u32 & LRU_MAX
}

/// The access data that an RDB stores for each key, as of its snapshot point. The eviction policy at that time decides
/// which.
#[derive(Clone, Copy, Debug)]
pub enum AccessNotes {
    /// No access data: the eviction policy does not use any.
    None,
    /// Each key's idle time is stored (LRU).
    Idle {
        /// The LRU clock at the snapshot point, in seconds.
        clock: u32,
    },
    /// Each key's access frequency is stored (LFU).
    Frequency {
        /// Unix time of the snapshot point, in ms.
        now_ms: i64,
        /// The value of `lfu-decay-time`.
        decay_minutes: u32,
    },
}

impl AccessNotes {
    /// A field whose apparent age is within a day of its clock's wraparound was in fact set after the snapshot point.
    const NEWER_S: u32 = LRU_MAX - 24 * 3600;
    const NEWER_MINUTES: u32 = 0xffff - 24 * 60;

    /// The RDB metadata of a key with this access field.
    pub fn of(self, field: u32) -> KeyMeta {
        match self {
            AccessNotes::None => KeyMeta::default(),
            AccessNotes::Idle { clock } => {
                let idle = clock.wrapping_sub(field) & LRU_MAX;
                let idle = if idle > Self::NEWER_S { 0 } else { idle };
                KeyMeta { idle_s: Some(idle.into()), ..KeyMeta::default() }
            }
            AccessNotes::Frequency { now_ms, decay_minutes } => {
                let is_newer = minute(now_ms).wrapping_sub(field >> 8) & 0xffff > Self::NEWER_MINUTES;
                let counter = if is_newer { field & 0xff } else { lfu_decayed(field, now_ms, decay_minutes) };
                KeyMeta { freq: Some(counter as u8), ..KeyMeta::default() }
            }
        }
    }
}

impl Engine {
    /// The access data that a snapshot taken now would store.
    pub fn access_notes(&self) -> AccessNotes {
        use MaxmemoryPolicy::{AllkeysLfu, AllkeysLru, VolatileLfu, VolatileLru};
        match self.settings.config.maxmemory_policy {
            AllkeysLru | VolatileLru => AccessNotes::Idle { clock: self.running.lru_clock() },
            AllkeysLfu | VolatileLfu => AccessNotes::Frequency {
                now_ms: self.running.now_ms,
                decay_minutes: self.settings.config.lfu_decay_time_mins,
            },
            _ => AccessNotes::None,
        }
    }

    /// The LFU field after one more access.
    pub(super) fn lfu_access(&mut self, field: u32) -> u32 {
        let counter = lfu_decayed(field, self.running.now_ms, self.settings.config.lfu_decay_time_mins);
        let raised = if counter == 255 {
            255
        } else {
            let base = counter.saturating_sub(LFU_INITIAL) as f64;
            let chance = 1.0 / (base * self.settings.config.lfu_log_factor as f64 + 1.0);
            let draw = self.rng.next_u32() as f64 / u32::MAX as f64;
            counter + u32::from(draw < chance)
        };
        minute(self.running.now_ms) << 8 | raised
    }
}

impl Running {
    /// The LRU clock as of this batch, in seconds.
    #[inline]
    pub fn lru_clock(&self) -> u32 {
        second(self.now_ms)
    }

    /// Milliseconds since the access that an LRU field holds.
    pub fn idle_ms(&self, field: u32) -> u64 {
        (self.lru_clock().wrapping_sub(field) & LRU_MAX) as u64 * 1000
    }
}

impl Settings {
    /// The access field of a key that is created at `now_ms`.
    pub fn new_access(&self, now_ms: i64) -> u32 {
        if self.lfu() { lfu_initial(now_ms) } else { second(now_ms) }
    }

    /// The access field for the idle time or frequency that an RDB or RESTORE gives; `None` if the current policy uses
    /// nothing that is given.
    pub fn noted_access(&self, now_ms: i64, idle_s: Option<u64>, freq: Option<u8>) -> Option<u32> {
        if self.lfu() {
            return freq.map(|freq| lfu_field(now_ms, freq));
        }
        idle_s.map(|idle| second(now_ms).wrapping_sub(idle.min(LRU_MAX.into()) as u32) & LRU_MAX)
    }

    /// Whether access fields are LFU counters.
    pub fn lfu(&self) -> bool {
        matches!(self.config.maxmemory_policy, MaxmemoryPolicy::AllkeysLfu | MaxmemoryPolicy::VolatileLfu)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_touched_after_the_cut_is_no_cold_one() {
        let now_ms = 1_700_000_000_000;
        let idle = AccessNotes::Idle { clock: second(now_ms) };
        assert_eq!(idle.of(second(now_ms - 90_000)).idle_s, Some(90));
        assert_eq!(idle.of(second(now_ms + 90_000)).idle_s, Some(0));
        let frequency = AccessNotes::Frequency { now_ms, decay_minutes: 1 };
        assert_eq!(frequency.of(lfu_field(now_ms - 180_000, 20)).freq, Some(17));
        assert_eq!(frequency.of(lfu_field(now_ms + 180_000, 20)).freq, Some(20));
    }

    #[test]
    fn the_counter_decays_by_one_a_period_and_wraps_with_the_clock() {
        let at = |minutes: i64| minutes * 60_000;
        let field = minute(at(100)) << 8 | 40;
        assert_eq!(lfu_decayed(field, at(100), 1), 40);
        assert_eq!(lfu_decayed(field, at(110), 1), 30);
        assert_eq!(lfu_decayed(field, at(110), 5), 38);
        assert_eq!(lfu_decayed(field, at(300), 1), 0);
        assert_eq!(lfu_decayed(field, at(300), 0), 40);
        let late = minute(at(65_535)) << 8 | 9;
        assert_eq!(lfu_decayed(late, at(65_536 + 1), 1), 7);
    }
}
