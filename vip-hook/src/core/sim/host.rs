//! A host: its node, its agent with the driver around it, and its kernel.

use std::collections::VecDeque;

use crate::core::Holder;
use crate::core::types::{Action, Input};
use redoubt_simkit::time::{Clock, Us};

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Process {
    Runs,
    /// The process is stopped by a signal, or starved of CPU; later it continues where it was.
    Hangs,
    Dead,
}

/// One simulated host.
pub(super) struct Host {
    pub(super) clock: Clock,
    pub(super) node: Process,
    pub(super) is_master: bool,
    /// The queries that wait while the node hangs.
    pub(super) node_inbox: Vec<u64>,
    pub(super) agent: Process,
    pub(super) holder: Holder,
    /// The number of the agent's current run; events of an earlier one are lost.
    pub(super) boot: u64,
    pub(super) inbox: VecDeque<Input>,
    /// The number of the agent's latest timer; earlier timers are ignored when they fire.
    pub(super) timer: u64,
    pub(super) stored_epoch: Option<u64>,
    /// The connection to each Sentinel.
    pub(super) connections: Vec<Option<u64>>,
    /// The platform's pending actions, in order.
    pub(super) platform: VecDeque<(usize, Action)>,
    pub(super) platform_busy: bool,
    pub(super) platform_fails: bool,
    pub(super) kernel: Vec<Address>,
    pub(super) link_up: bool,
    pub(super) maintenance: bool,
    pub(super) released: bool,
    /// The time since which nothing on this host has kept it from holding the addresses, if it is the master.
    pub(super) fit_since: Option<Us>,
    /// The highest epoch that the host's agent had seen at the last check.
    pub(super) epoch_before: Option<u64>,
    /// For each Sentinel: over which connection it has been reachable, and since when.
    pub(super) reachable_since: Vec<Option<(u64, Us)>>,
}

/// One virtual address in the kernel.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Address {
    /// Whether the address is on the interface.
    pub(super) present: bool,
    /// Whether an agent added the address.
    pub(super) ours: bool,
    /// The end of the kernel's lease.
    pub(super) live_until: Us,
    /// Whether the agent has at some time told the platform to hold the address, or found it at its start.
    pub(super) may_be_removed: bool,
}

impl Address {
    /// Whether the host answers neighbours for this address.
    pub(super) fn answers(&self, now: Us) -> bool {
        self.present && now < self.live_until
    }
}
