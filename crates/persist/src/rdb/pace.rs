//! How often a file that is written in the background is synced.
//!
//! A sync of the append-only file waits behind whatever the disk was given before. So while replies wait for such syncs, the
//! background file goes to the disk in small pieces. A disk with slow syncs gets larger ones, or the file would never end.

use std::sync::Mutex;
use std::time::{Duration, Instant};

/// With incremental syncing, how many bytes may wait in the page cache.
pub const SYNC_EVERY_BYTES: u64 = 4 << 20;
const SMALLEST_PIECE_BYTES: u64 = 128 << 10;
/// Small pieces are large enough for this rate, if each sync is as quick as the quickest so far.
const BYTES_A_MICROSECOND: u64 = 100;
/// The time after a sync for which further ones are expected. It is short, so that a trickle of writes slows little.
const EXPECTED: Duration = Duration::from_millis(100);

/// The syncs of the append-only file that replies wait for.
#[derive(Debug, Default)]
pub struct AwaitedSyncs {
    last: Mutex<Option<Instant>>,
}

impl AwaitedSyncs {
    /// Records such a sync.
    pub fn note(&self, now: Instant) {
        if let Ok(mut last) = self.last.lock() {
            *last = Some(now);
        }
    }

    /// Whether there was one a short while ago, so that background work should make way for the next.
    pub fn are_expected(&self, now: Instant) -> bool {
        self.last.lock().is_ok_and(|last| last.is_some_and(|last| now < last + EXPECTED))
    }
}

/// The syncs of one background file.
#[derive(Debug, Default)]
pub(super) struct Pace {
    quickest_sync: Option<Duration>,
}

impl Pace {
    /// The number of bytes after which to sync.
    pub fn piece_bytes(&self, awaited: &AwaitedSyncs, now: Instant) -> u64 {
        if !awaited.are_expected(now) {
            return SYNC_EVERY_BYTES;
        }
        let quickest_us = self.quickest_sync.unwrap_or_default().as_micros() as u64;
        (quickest_us * BYTES_A_MICROSECOND).clamp(SMALLEST_PIECE_BYTES, SYNC_EVERY_BYTES)
    }

    /// Records how long a sync `took`.
    pub fn note_sync(&mut self, took: Duration) {
        self.quickest_sync = Some(self.quickest_sync.map_or(took, |quickest| quickest.min(took)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_small_only_while_replies_wait_for_syncs() {
        let (pace, awaited, start) = (Pace::default(), AwaitedSyncs::default(), Instant::now());
        assert_eq!(pace.piece_bytes(&awaited, start), SYNC_EVERY_BYTES);
        awaited.note(start);
        assert_eq!(pace.piece_bytes(&awaited, start + EXPECTED / 2), SMALLEST_PIECE_BYTES);
        assert_eq!(pace.piece_bytes(&awaited, start + EXPECTED), SYNC_EVERY_BYTES);
    }

    #[test]
    fn a_disk_whose_every_sync_is_slow_gets_larger_pieces() {
        let (mut pace, awaited, now) = (Pace::default(), AwaitedSyncs::default(), Instant::now());
        awaited.note(now);
        for (took_ms, bytes) in
            [(100, SYNC_EVERY_BYTES), (10, 1_000_000), (100, 1_000_000), (0, SMALLEST_PIECE_BYTES)]
        {
            pace.note_sync(Duration::from_millis(took_ms));
            assert_eq!(pace.piece_bytes(&awaited, now), bytes, "after a sync of {took_ms} ms");
        }
    }
}
