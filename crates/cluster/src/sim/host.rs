//! A machine with one node on it: its process, its disk, its clocks, and what its bus has told its engine.

use std::sync::Arc;

use redoubt_simnode::Point;

use super::last_copy::Witness;
use super::machine::Machine;
use super::returns::Files;
use super::sickness::Illness;
use crate::id::NodeId;
use crate::slot_map::SlotMap;
use crate::{Ms, Now};

/// A simulated machine.
#[derive(Debug, Default)]
pub(super) struct Host {
    /// The node's process, if it is running.
    pub machine: Option<Machine>,
    /// Whether the host runs the model of a classic Redis node.
    pub classic: bool,
    /// The incarnation number of the process.
    pub life: u32,
    /// Whether the machine has power. Without it, peers are not notified that the process has ended.
    pub power: bool,
    /// `nodes.conf` as it would be found after a power cut.
    pub file: String,
    /// The contents of a `nodes.conf` write that is in progress.
    pub writing: Option<String>,
    /// `nodes.conf.insync`, and a write of it that is in progress.
    pub records: String,
    pub writing_records: Option<String>,
    pub slow_disk_until: Ms,
    pub bad_disk_until: Ms,
    pub illness: Option<Illness>,
    /// A firewall drops what is sent to the node's port for clients and replicas until this time.
    pub port_blocked_until: Ms,
    /// The process is suspended until this time.
    pub stopped_until: Ms,
    /// How far the wall clock is ahead of virtual time.
    pub wall_ahead_ms: u64,
    /// When the most recently set timer fires.
    pub timer_at: Option<Ms>,
    /// An older snapshot of the node's data.
    pub snapshot: Point,
    /// The host's own files, kept while it runs on foreign ones.
    pub own: Option<Files>,
    pub witness: Witness,
    pub failing_syncs_until: Ms,
    pub following: Option<NodeId>,
    pub held: bool,
    pub map: Option<Arc<SlotMap>>,
}

impl Host {
    pub fn new(file: String) -> Host {
        Host { power: true, file, wall_ahead_ms: 1_700_000_000_000, ..Host::default() }
    }

    /// Reads the machine's clocks. Each host's monotonic clock has a different origin.
    pub fn clock(&self, now: Ms) -> Now {
        Now { ms: now, unix_ms: now + self.wall_ahead_ms }
    }

    /// Whether clients could write to this slot on this host.
    pub fn serves(&self, slot: u16) -> bool {
        match &self.machine {
            _ if self.held => false,
            None => false,
            Some(Machine::Classic(classic)) => classic.serves(slot),
            Some(Machine::Ours(_)) => self.map.as_ref().is_some_and(|map| map.ok && map.is_mine(slot)),
        }
    }
}
