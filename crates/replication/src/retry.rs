//! How long to wait before a full synchronisation is tried again.
//!
//! A snapshot costs the master a walk through all of its data. A replica whose disk is full, or which cannot read what
//! it gets, would ask for one after the other, and the master's own saves would never get to run, since there is only
//! one snapshot at a time. So the delay grows with every failure in a row, on both sides: the replica waits before it
//! asks again, and the master before it starts another snapshot after one that failed.
//!
//! A link that was up is reconnected at once, so that as little as possible of the master's backlog is lost. Only a
//! link that is lost again and again, shortly after it came up, has to wait as well: as long as above if it took a
//! snapshot each time, and a hundredth of that if it only did partial syncs, which cost the master nothing.
//!
//! Attempts that get nowhere, since the master is gone or refuses, cost it next to nothing. They come each second, and after
//! a while without a master less often: a twentieth of that time apart, 5 s at most.
//!
//! ```text
//! snapshots that failed in a row   1   2   3   4    5    6    7
//! pause before the next, in s      1   2   4   8   16   32   60
//! ```

use redoubt_wire::log::Level;

use super::link::{LinkConfig, LinkOutput, ReplicaLink, State, Step, TICK_MS};

/// The retry delay after the first failure, in milliseconds.
const FIRST_MS: u64 = 1_000;
/// The shortest delay before a master that waits for its in-sync set is asked again, in milliseconds.
const SOONEST_MS: u64 = 25;
/// The longest retry delay, in milliseconds.
const LONGEST_MS: u64 = 60_000;
/// The longest delay between two attempts that find the master gone or refusing, in milliseconds.
const LONGEST_ATTEMPT_MS: u64 = 5_000;
/// The longest timeout for connecting to an IP address, in milliseconds.
const LONGEST_CONNECT_MS: u64 = 8_000;
/// The time, in milliseconds, for which a link must stay up to count as stable.
const STEADY_MS: u64 = 10_000;
/// The factor by which all retry delays are shorter for a link that took no snapshot.
const CHEAPER: u64 = 100;

/// The delay after `failures` failures in a row, in milliseconds; 0 without a failure.
pub fn pause_ms(failures: u32) -> u64 {
    match failures.checked_sub(1) {
        None => 0,
        Some(doublings) => (FIRST_MS << doublings.min(16)).min(LONGEST_MS),
    }
}

/// A replica's record of its attempts to follow one master.
#[derive(Debug, Default)]
pub(super) struct Retry {
    /// Full synchronisations that failed since the link was last up.
    failed_syncs: u32,
    /// The number of links that took a snapshot and were lost, since the last stable one.
    short_links: u32,
    /// The number of links that took no snapshot and were lost, since the last stable one.
    short_continuations: u32,
    /// The number of consecutive attempts in which no connection to the master was made in time.
    pub(super) hung_connects: u32,
    /// Whether the master has been seen to be down since the link was lost: the first attempt found no listener, and no
    /// attempt hung.
    pub(super) saw_master_down: Option<bool>,
    up_since: u64,
    /// The link came up through a full sync.
    took_snapshot: bool,
    /// The time since which every attempt has found the master gone or refusing.
    astray_since: Option<u64>,
    /// The time at which the master was first found waiting for its in-sync set.
    awaited_since: Option<u64>,
}

impl Retry {
    /// Records that the link is up.
    pub(super) fn link_up(&mut self, now_ms: u64, took_snapshot: bool) {
        self.failed_syncs = 0;
        (self.astray_since, self.awaited_since) = (None, None);
        self.saw_master_down = None;
        self.up_since = now_ms;
        self.took_snapshot = took_snapshot;
    }

    /// Records the loss of a link that was up. Returns the delay before the next attempt, in milliseconds.
    pub(super) fn link_lost(&mut self, now_ms: u64) -> u64 {
        if now_ms >= self.up_since + STEADY_MS {
            self.short_links = 0;
        }
        if now_ms >= self.up_since + STEADY_MS / CHEAPER {
            self.short_continuations = 0;
        }
        let (lost, divisor) = match self.took_snapshot {
            true => (&mut self.short_links, 1),
            false => (&mut self.short_continuations, CHEAPER),
        };
        let pause = pause_ms(*lost) / divisor;
        *lost = lost.saturating_add(1);
        pause
    }

    /// Records that the master is gone or refuses. Returns the delay before the next attempt, in milliseconds.
    pub(super) fn got_nowhere(&mut self, now_ms: u64) -> u64 {
        let since = *self.astray_since.get_or_insert(now_ms);
        ((now_ms - since) / 20).clamp(TICK_MS, LONGEST_ATTEMPT_MS)
    }

    /// Like [`Retry::got_nowhere`], for a master that waits for its in-sync set. That usually takes milliseconds.
    fn found_master_waiting(&mut self, now_ms: u64) -> u64 {
        let since = *self.awaited_since.get_or_insert(now_ms);
        (now_ms - since).clamp(SOONEST_MS, self.got_nowhere(now_ms))
    }

    /// Records that a granted snapshot did not become our dataset. Returns the delay before the next attempt, in
    /// milliseconds.
    pub(super) fn sync_failed(&mut self) -> u64 {
        self.failed_syncs = self.failed_syncs.saturating_add(1);
        pause_ms(self.failed_syncs)
    }
}

impl ReplicaLink {
    /// The current timeout for the master's silence, in ms. A hanging connection attempt is soon restarted, since the
    /// system's own retries become ever rarer. A host name may take long to resolve, so its limit grows further.
    pub(super) fn silence_limit_ms(&self) -> u64 {
        let limit_ms = pause_ms(self.retry.hung_connects.saturating_add(1));
        self.config.timeout_ms.min(match self.state {
            State::Connecting if self.config.host.parse::<std::net::IpAddr>().is_ok() => {
                limit_ms.min(LONGEST_CONNECT_MS)
            }
            State::Connecting => limit_ms,
            _ => u64::MAX,
        })
    }

    /// Handles the failure to get the reply that the handshake waits for.
    pub(super) fn no_reply(&mut self, now_ms: u64, reason: &str) {
        self.retry.saw_master_down.get_or_insert(true);
        self.log(Level::Warning, format!("Failed to read response from the server: {reason}"));
        let text = match self.state {
            State::Handshake(Step::Psync) => "Master did not reply to PSYNC, will try later",
            _ => "Master did not respond to command during SYNC handshake",
        };
        self.log(Level::Warning, text.into());
        self.retry_later(now_ms);
    }

    pub(super) fn retry_later(&mut self, now_ms: u64) {
        self.put(LinkOutput::Close);
        self.line.clear();
        let pause_ms = match self.introduction.as_ref().is_some_and(|master| master.is_waiting) {
            true => self.retry.found_master_waiting(now_ms),
            false => self.retry.got_nowhere(now_ms),
        };
        self.state = State::Connect { retry_at: now_ms + pause_ms };
    }

    /// Handles a full sync that the master had granted, but whose snapshot did not become our dataset.
    pub(super) fn sync_failed(&mut self, now_ms: u64) {
        let pause_ms = self.retry.sync_failed();
        self.reconnect_after(now_ms, pause_ms);
    }

    pub(super) fn reconnect_after(&mut self, now_ms: u64, pause_ms: u64) {
        self.put(LinkOutput::Close);
        let LinkConfig { host, port, .. } = &self.config;
        let when = match pause_ms {
            0 => String::new(),
            pause_ms => format!(", in {} s", pause_ms / 1000),
        };
        self.log(Level::Notice, format!("Reconnecting to MASTER {host}:{port} after failure{when}"));
        self.reconnect(now_ms, pause_ms);
    }

    pub(super) fn link_lost(&mut self, now_ms: u64) {
        self.put(LinkOutput::Close);
        self.down_since = Some(now_ms);
        self.fed_until = Some(self.last_io);
        self.log(Level::Notice, "Connection with master lost.".into());
        if self.resumable {
            self.log(Level::Notice, "Caching the disconnected master state.".into());
        }
        let LinkConfig { host, port, .. } = &self.config;
        self.log(Level::Notice, format!("Reconnecting to MASTER {host}:{port}"));
        let pause_ms = self.retry.link_lost(now_ms);
        self.reconnect(now_ms, pause_ms);
    }

    fn reconnect(&mut self, now_ms: u64, pause_ms: u64) {
        self.line.clear();
        match pause_ms {
            0 => self.connect(now_ms),
            pause_ms => self.state = State::Connect { retry_at: now_ms + pause_ms },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_minute() {
        let pauses: Vec<u64> = (0..9).map(pause_ms).collect();
        assert_eq!(pauses, [0, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
        assert_eq!(pause_ms(u32::MAX), LONGEST_MS);
    }

    #[test]
    fn a_link_that_held_is_made_anew_at_once_and_one_that_flutters_is_not() {
        let mut retry = Retry::default();
        retry.link_up(0, true);
        assert_eq!(retry.link_lost(STEADY_MS), 0);
        retry.link_up(STEADY_MS, true);
        assert_eq!(retry.link_lost(STEADY_MS + 1), 1_000);
        retry.link_up(20_000, true);
        assert_eq!(retry.link_lost(20_001), 2_000);
        retry.link_up(30_000, true);
        assert_eq!(retry.link_lost(50_000), 0);
    }

    #[test]
    fn a_network_that_breaks_every_few_seconds_keeps_no_replica_away() {
        let mut retry = Retry::default();
        for second in (0..100).step_by(5) {
            retry.link_up(second * 1_000, false);
            assert_eq!(retry.link_lost(second * 1_000 + 3_000), 0);
        }
        for pause_ms in [10, 20, 40, 80, 160, 320, 600, 600] {
            retry.link_up(100_000, false);
            assert_eq!(retry.link_lost(100_001), pause_ms, "a link that does not hold at all");
        }
    }

    #[test]
    fn a_master_that_is_gone_for_long_is_looked_for_less_often() {
        let mut retry = Retry::default();
        let pauses = [0, 10_000, 40_000, 60_000, 3_600_000].map(|now_ms| retry.got_nowhere(now_ms));
        assert_eq!(pauses, [1_000, 1_000, 2_000, 3_000, 5_000]);
        retry.link_up(3_700_000, false);
        assert_eq!(retry.got_nowhere(3_800_000), 1_000);
    }

    #[test]
    fn a_link_that_comes_up_forgives_failed_synchronisations() {
        let mut retry = Retry::default();
        assert_eq!((retry.sync_failed(), retry.sync_failed()), (1_000, 2_000));
        retry.link_up(0, true);
        assert_eq!(retry.sync_failed(), 1_000);
    }
}
