//! A model of a Sentinel: what it names as the master, and what it remembers of having vouched.

use super::host::Process;
use crate::core::types::Answer;
use redoubt_simkit::time::{Clock, MS, Us};

/// One simulated Sentinel.
pub(super) struct Sentinel {
    pub(super) host: Option<usize>,
    pub(super) classic: bool,
    pub(super) process: Process,
    pub(super) clock: Clock,
    /// The master that the Sentinel names, and its epoch.
    pub(super) master: usize,
    pub(super) epoch: u64,
    /// Whether the Sentinel leads a failover and may already have promoted another node.
    pub(super) failing_over: bool,
    pub(super) started: Us,
    /// For each host: when the Sentinel last vouched for it, and over which connection.
    pub(super) vouched: Vec<Option<(Us, u64)>>,
    /// The first connection of the Sentinel's current process; older ones are dead.
    pub(super) first_connection: u64,
    /// The queries that wait while the Sentinel hangs.
    pub(super) inbox: Vec<ToSentinel>,
    /// The time since which the Sentinel has not seen its master.
    pub(super) down_since: Option<Us>,
    /// The time until which the Sentinel, having voted or led, leaves the others time for the failover.
    pub(super) waits_until: Us,
    /// The time since which the Sentinel has named its current master.
    pub(super) naming_since: Us,
}

/// A message from an agent to a Sentinel.
#[derive(Clone, Copy, Debug)]
pub(super) struct ToSentinel {
    pub(super) host: usize,
    pub(super) boot: u64,
    pub(super) sentinel: usize,
    pub(super) connection: u64,
    pub(super) what: Said,
}

/// The content of an agent's message to a Sentinel: a query or a release.
#[derive(Clone, Copy, Debug)]
pub(super) enum Said {
    Ask { round: u64 },
    Look { round: u64 },
    Release,
}

impl Sentinel {
    /// The answer to the classic queries for the master, which the Sentinel does not remember as a vouch.
    pub(super) fn named(&self) -> Answer {
        Answer::Names { address: super::world::node_address(self.master), epoch: self.epoch }
    }

    pub(super) fn answer(&mut self, now: Us, host: usize, connection: u64) -> Answer {
        if self.classic {
            return self.named();
        }
        let address = super::world::node_address(self.master);
        if self.master != host {
            let reason = format!("other-master {} {}", address.ip(), address.port());
            return Answer::Refused { epoch: self.epoch, reason };
        }
        if self.failing_over {
            let reason = "failover-in-progress another is being promoted".into();
            return Answer::Refused { epoch: self.epoch, reason };
        }
        let others = self.vouched.iter().enumerate().filter(|(other, _)| *other != host);
        let last = others.filter_map(|(_, vouch)| vouch.map(|(at, _)| at)).fold(self.started, Us::max);
        self.vouched[host] = Some((now, connection));
        let other = std::time::Duration::from_millis(self.clock.elapsed(now - last) / MS);
        Answer::Vouched { epoch: self.epoch, other }
    }

    /// `VOUCH … RELEASE`: takes back what was said over the same connection. A release that was under way on an old
    /// one must not take back what was said on a newer one.
    pub(super) fn release(&mut self, host: usize, connection: u64, any_connection: bool) {
        if self.vouched[host].is_some_and(|(_, over)| over == connection || any_connection) {
            self.vouched[host] = None;
        }
    }

    /// Simulates SENTINEL REMOVE and MONITOR of the same master.
    pub(super) fn monitor_anew(&mut self, now: Us) {
        self.started = now;
        self.vouched.fill(None);
        self.epoch = 0;
        self.naming_since = now;
    }

    pub(super) fn restart(&mut self, now: Us) {
        self.started = now;
        self.vouched.fill(None);
        self.inbox.clear();
        self.failing_over = false;
        self.down_since = None;
        self.naming_since = now;
        self.process = Process::Runs;
    }

    /// Makes the Sentinel name another master from now on.
    pub(super) fn adopt(&mut self, now: Us, master: usize, epoch: u64) {
        self.naming_since = now;
        if master != self.master {
            self.down_since = None;
        }
        self.master = master;
        self.epoch = epoch;
        self.failing_over = false;
    }
}
