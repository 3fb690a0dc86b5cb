//! The faults that `demo`, `bench failover` and `bench vip` offer by name, and the scenario that repeats one of them.

use serde::{Deserialize, Serialize};

use crate::compare::System;
use crate::compare::results::Mode;
use crate::compare::scenario::Scenario;
use crate::compare::schedule::{self, Action, Target};
use crate::error::LabError;

/// What happens to a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The master dies at once; its connections are reset
    Sigkill,
    /// The master hangs; its connections stay open and silent
    Sigstop,
    /// A replica of the in-sync set dies
    ReplicaSigkill,
    /// A replica of the in-sync set hangs
    ReplicaSigstop,
    /// The host of a replica of the in-sync set is cut off from all others
    ReplicaCut,
    /// An operator moves the master with SENTINEL FAILOVER ... COORDINATED, or with CLIENT PAUSE where the Sentinel does
    /// not know it; in a cluster, with CLUSTER FAILOVER
    Coordinated,
    /// An operator moves the master with SENTINEL FAILOVER
    Manual,
    /// The master's host is cut off from all others
    Cut,
    /// The same, and its agent is killed at that moment
    CutAgentKilled,
    /// The same, and its agent hangs from that moment on
    CutAgentHangs,
}

/// The times after which a master counts as down before the failover timeout, where the servers have them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ShortTimeouts {
    /// Its host refuses connections.
    pub refused_ms: Option<u64>,
    /// Its host answers nothing.
    pub silent_host_ms: Option<u64>,
}

/// How long a fault lasts after writes have resumed, and how long the load runs before it at least.
const STEADY_MS: u64 = 500;

impl Fault {
    /// The fault's name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Sigkill => "sigkill",
            Fault::Sigstop => "sigstop",
            Fault::ReplicaSigkill => "replica-sigkill",
            Fault::ReplicaSigstop => "replica-sigstop",
            Fault::ReplicaCut => "replica-cut",
            Fault::Coordinated => "coordinated",
            Fault::Manual => "manual",
            Fault::Cut => "cut",
            Fault::CutAgentKilled => "cut, agent killed",
            Fault::CutAgentHangs => "cut, agent hangs",
        }
    }

    pub fn needs_agent(self) -> bool {
        matches!(self, Fault::CutAgentKilled | Fault::CutAgentHangs)
    }

    /// The part of an outage that is configured: the time after which the master counts as down.
    pub fn detection_ms(self, down_after_ms: u64, short: ShortTimeouts) -> u64 {
        let sooner_ms = match self {
            Fault::Coordinated | Fault::Manual => Some(0),
            Fault::ReplicaSigkill | Fault::ReplicaSigstop | Fault::ReplicaCut => Some(0),
            Fault::Sigkill => short.refused_ms,
            Fault::Cut | Fault::CutAgentKilled | Fault::CutAgentHangs => short.silent_host_ms,
            Fault::Sigstop => None,
        };
        sooner_ms.map_or(down_after_ms, |ms| ms.min(down_after_ms))
    }

    /// The error of a test's deployment that cannot suffer this fault.
    pub(crate) fn is_not_offered(self) -> LabError {
        LabError::Other(format!("only a round of `compare` can inject the fault `{}` here", self.name()))
    }

    /// Gives the clients long timeouts, unless only a timeout can show them this fault. On a slow machine, short ones
    /// would cut handshakes off.
    pub(crate) fn be_patient_in(self, scenario: &mut Scenario) {
        if self != Fault::Sigstop {
            scenario.load.timeout_ms = 2_000;
        }
    }

    /// Makes `scenario` inject this fault into `victims` shards at once, `rounds` times. Each lasts until writes have
    /// resumed.
    pub fn repeat_in(self, scenario: &mut Scenario, victims: usize, rounds: usize) {
        let masters = vec![Target::NextMaster; victims];
        let (action, target) = match self {
            Fault::Sigkill => (Action::Kill, masters),
            Fault::Sigstop => (Action::Hang, masters),
            Fault::ReplicaSigkill => (Action::Kill, vec![Target::SyncReplica]),
            Fault::ReplicaSigstop => (Action::Hang, vec![Target::SyncReplica]),
            Fault::ReplicaCut => (Action::Partition, vec![Target::SyncReplica]),
            Fault::Coordinated => (Action::HandOver, masters),
            Fault::Manual => (Action::FailOver, masters),
            Fault::Cut | Fault::CutAgentKilled | Fault::CutAgentHangs => (Action::Partition, masters),
        };
        // The Sentinels take a master that fails within down-after of its promotion for one that flaps, and would delay
        // its replacement.
        let may_flap = scenario.modes == [Mode::Sentinel] && target[0] == Target::NextMaster;
        let rest_ms = if may_flap && self != Fault::Coordinated { scenario.down_after_ms + 200 } else { 0 };
        let at_ms = rest_ms.max(STEADY_MS);
        // A host that returned sooner would count as one with a bad line, and get more time in the next round.
        let is_cut = action == Action::Partition;
        let for_ms = if is_cut && scenario.init { scenario.down_after_ms.max(STEADY_MS) } else { STEADY_MS };
        let mut fault = schedule::Fault::new(action, target, at_ms, for_ms);
        fault.until_served = true;
        scenario.faults.clear();
        if self.needs_agent() {
            let action = if self == Fault::CutAgentKilled { Action::KillAgent } else { Action::HangAgent };
            // The lab heals nothing while it waits for writes, so this fault lasts as long as that.
            scenario.faults.push(schedule::Fault::new(action, vec![Target::Master], at_ms, for_ms));
        } else {
            // The fault falls anywhere between two pings.
            fault.jitter_ms = scenario.down_after_ms.min(1_000) / 2;
        }
        scenario.faults.push(fault);
        (scenario.duration_ms, scenario.repeat, scenario.idle_ms) = (at_ms + for_ms, rounds as u64, 0);
        scenario.recovery_ms = scenario.recovery_ms.max(4 * scenario.down_after_ms);
    }
}

/// Gives Redoubt's servers in `scenario` the time after which a master whose host refuses connections counts as down.
pub fn heed_refusals(scenario: &mut Scenario, system: &System, ms: u64) {
    scenario.cluster.redoubt_config.push(format!("cluster-down-on-refused {ms}"));
    if system.has_our_sentinel() {
        let line = format!("sentinel down-on-refused {} {ms}", crate::deployment::MASTER_NAME);
        scenario.sentinel.sentinel_config.push(line);
    }
}
