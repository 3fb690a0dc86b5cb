//! An operator's pause of automatic failover: `failover-paused-until <master> <seconds since 1970>`.
//!
//! A paused Sentinel still sees that the master is down, but it neither reaches ODOWN nor supports the ODOWN of another
//! Sentinel. So the pause holds while fewer Sentinels than the quorum lack it, whatever their program or version.
//!
//! A master that returns with less data is still replaced if a replica holds back, as Redoubt's do. The in-sync set
//! still changes, and a failover that an operator or the master asks for still runs. None of these rests on ODOWN.

use super::model::Target;
use super::timers::{Due, Ms};
use super::{Core, Level};

impl Core {
    /// Tells the state machine the time of day, in milliseconds since 1970. No timer of the protocol runs on it.
    pub fn set_wall_clock(&mut self, now: Ms, unix_ms: u64) {
        self.unix_ahead_ms = unix_ms.wrapping_sub(now);
    }

    /// Whether a master that is down stays the master.
    pub(super) fn is_failover_paused(&self, m: usize) -> bool {
        self.masters[m].cfg.failover_paused_until_secs != 0
    }

    /// Ends a pause whose time is over. Its line leaves the file, since redis-sentinel refuses it.
    pub(super) fn end_failover_pause(&mut self, m: usize, now: Ms, due: &mut Due) {
        let until_ms = Ms::from(self.masters[m].cfg.failover_paused_until_secs) * 1000;
        let left_ms = until_ms.saturating_sub(now.wrapping_add(self.unix_ahead_ms));
        if self.is_failover_paused(m) && due.passed(now, now + left_ms) {
            self.masters[m].cfg.failover_paused_until_secs = 0;
            self.event(Level::Warning, "-failover-paused", m, &Target::Master, "");
            self.save();
        }
    }
}
