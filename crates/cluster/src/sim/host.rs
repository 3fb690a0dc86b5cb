//! A machine with one node on it: its process, its disk, its clocks, and a little of its database.

use std::sync::Arc;

use super::data::{Data, Upstream};
use super::machine::Machine;
use super::returns::Files;
use super::sickness::Illness;
use crate::id::NodeId;
use crate::message::Text;
use crate::slot_map::SlotMap;
use crate::{Ms, Now};

/// A simulated machine.
#[derive(Debug)]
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
    /// The node's data. Unless a fault says otherwise, all of them are on its disk.
    pub data: Data,
    /// An older snapshot of the node's data.
    pub snapshot: Data,
    /// The host's own files, kept while it runs on foreign ones.
    pub own: Option<Files>,
    pub master_ip: Text,
    pub upstream: Option<Upstream>,
    /// The replica holds back: it keeps its data rather than copy a master that has lost them.
    pub holds: bool,
    /// The node that has replaced this one as the master, until this one has copied it.
    pub successor: Option<NodeId>,
    /// The process has started as a master without keys.
    pub started_empty: bool,
    pub failing_syncs_until: Ms,
    pub master_heard_at: Ms,
    pub following: Option<NodeId>,
    pub held: bool,
    pub map: Option<Arc<SlotMap>>,
}

impl Host {
    pub fn new(file: String) -> Host {
        Host {
            machine: None,
            classic: false,
            life: 0,
            power: true,
            file,
            writing: None,
            slow_disk_until: 0,
            bad_disk_until: 0,
            illness: None,
            port_blocked_until: 0,
            stopped_until: 0,
            wall_ahead_ms: 1_700_000_000_000,
            timer_at: None,
            data: Data::default(),
            snapshot: Data::default(),
            own: None,
            master_ip: Text::default(),
            upstream: None,
            holds: false,
            successor: None,
            started_empty: false,
            failing_syncs_until: 0,
            master_heard_at: 0,
            following: None,
            held: false,
            map: None,
        }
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
