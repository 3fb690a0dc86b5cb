//! The setup of a run: how many nodes, how they are configured, and how they begin.

use std::fmt::Write;
use std::ops::Range;

use rand::RngExt;
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_wire::slots::SLOT_COUNT;

use super::shards::Sets;
use crate::id::NodeId;
use crate::message::{Flags, Text};
use crate::nodes_conf::{NodeLine, NodesConf};
use crate::{Config, Ms};

const FIRST_PORT: u16 = 7000;

/// The shape of a cluster and its settings.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub masters: usize,
    /// The number of replicas per master.
    pub replicas: usize,
    pub node_timeout_ms: Ms,
    /// `cluster-down-on-refused`; 0 is off.
    pub down_on_refused_ms: Ms,
    /// `cluster-down-on-silent-host`; 0 is off.
    pub down_on_silent_host_ms: Ms,
    /// The maximum latency of a message.
    pub latency_ms: Ms,
    /// Every n-th node is a model of a classic Redis node; 0 for none.
    pub classic: usize,
    /// The nodes start with no cluster configuration, and do not know each other.
    pub fresh: bool,
    /// All masters begin with the same epoch.
    pub one_epoch: bool,
    /// The duration of the run's fault phase.
    pub faults_ms: Ms,
    /// The shift of addresses: each host has the initial address of the host this many positions after it.
    pub shift: usize,
    /// The pairs of hosts that have swapped their addresses, in the order of the swaps.
    pub swaps: Vec<(usize, usize)>,
    /// `cluster-require-full-coverage`.
    pub requires_full_coverage: bool,
    /// Whether nodes also restart with less data, on foreign files, or at other addresses.
    pub returns: bool,
    /// The number of availability zones; 0 if the nodes name none.
    pub zones: usize,
    /// The number of machines that the nodes share, with one address each; 0 if each node has its own.
    pub machines: usize,
    /// The time that a healthy disk needs for one write of a small file.
    pub write_ms: Range<Ms>,
    /// The in-sync sets, in a run that has them.
    pub sets: Option<Sets>,
    /// A mistake that is planted in the replication of the data nodes.
    pub replica_mistake: Option<redoubt_replication::mistakes::Mistake>,
    /// Changes a host's settings.
    pub tune: fn(usize, &mut Config),
}

impl Plan {
    pub fn random(rng: &mut Xoshiro256PlusPlus) -> Plan {
        let masters = rng.random_range(3..=5);
        Plan {
            masters,
            replicas: if masters == 3 { rng.random_range(1..=2) } else { 1 },
            node_timeout_ms: [600, 1000, 2000][rng.random_range(0..3)],
            latency_ms: rng.random_range(1..=10),
            classic: 0,
            fresh: false,
            one_epoch: rng.random_bool(0.2),
            down_on_refused_ms: [0, 0, 0, 0, 20, 150][rng.random_range(0..6)],
            down_on_silent_host_ms: 0,
            faults_ms: 20_000,
            shift: 0,
            swaps: Vec::new(),
            requires_full_coverage: true,
            returns: false,
            zones: 0,
            machines: 0,
            write_ms: 1..5,
            sets: None,
            replica_mistake: None,
            tune: |_, _| {},
        }
    }

    /// The plan for a cluster in which no fault occurs by itself.
    pub fn small(masters: usize, replicas: usize) -> Plan {
        Plan {
            masters,
            replicas,
            node_timeout_ms: 1000,
            down_on_refused_ms: 0,
            down_on_silent_host_ms: 0,
            latency_ms: 1,
            classic: 0,
            fresh: false,
            one_epoch: false,
            faults_ms: 0,
            shift: 0,
            swaps: Vec::new(),
            requires_full_coverage: true,
            returns: false,
            zones: 0,
            machines: 0,
            write_ms: 1..5,
            sets: None,
            replica_mistake: None,
            tune: |_, _| {},
        }
    }

    pub fn nodes(&self) -> usize {
        self.masters * (1 + self.replicas)
    }

    pub fn is_classic(&self, host: usize) -> bool {
        // Beside in-sync sets one replica is classic: its shard must do without a set, and the others must not mind.
        self.classic > 0
            && if self.sets.is_some() { host + 1 == self.nodes() } else { host.is_multiple_of(self.classic) }
    }

    pub fn ip(&self, host: usize) -> String {
        let before = |host, &(a, b): &(usize, usize)| {
            if host == a {
                b
            } else if host == b {
                a
            } else {
                host
            }
        };
        ip(self.machine(self.swaps.iter().rev().fold(host, before)) + self.shift)
    }

    /// The machine of a node. The nodes of a shard are on machines in a row, and so in different zones.
    pub fn machine(&self, host: usize) -> usize {
        (host % self.masters + host / self.masters).checked_rem(self.machines).unwrap_or(host)
    }

    /// A node's port for clients. That of its bus is 10,000 higher.
    pub fn port(&self, host: usize) -> u16 {
        FIRST_PORT + if self.machines == 0 { 0 } else { host as u16 }
    }

    /// The place that names only the node with this address and one of these ports.
    pub fn place(&self, ip: Text, port: u16) -> Text {
        if self.machines == 0 { ip } else { name((port % 10_000 - FIRST_PORT).into()).into() }
    }

    /// A host's availability zone. Neighbours share one, so that an order by chance does not spread anything.
    pub fn zone(&self, host: usize) -> String {
        if self.has_sites() {
            return format!("{}/rack-{}", super::shards::site(self.site_of(host)), host % 2);
        }
        match (self.zones, self.machines) {
            (0, _) => String::new(),
            (zones, 0) => format!("zone-{}", host * zones / self.nodes()),
            (zones, _) => format!("zone-{}", self.machine(host) % zones),
        }
    }

    pub fn config(&self, host: usize) -> Config {
        let mut config = Config {
            node_timeout_ms: self.node_timeout_ms,
            down_on_refused_ms: Some(self.down_on_refused_ms),
            down_on_silent_host_ms: self.down_on_silent_host_ms,
            replica_ping_period_ms: 1000,
            announce_ip: self.ip(host).into(),
            tcp_port: self.port(host),
            bus_port: self.port(host) + 10_000,
            require_full_coverage: self.requires_full_coverage,
            zone: self.zone(host).into(),
            recover_after_power_cut: self.sets.is_some_and(|sets| sets.recovers),
            // Disable replica migration in runs with `returns`: their checks expect every shard to keep its nodes.
            allow_replica_migration: !self.returns,
            ..Config::default()
        };
        (self.tune)(host, &mut config);
        config
    }

    /// The `nodes.conf` of each node: masters first, each with its part of the slots, then their replicas in turn.
    pub fn files(&self) -> Vec<String> {
        if self.fresh {
            return vec![String::new(); self.nodes()];
        }
        let all: Vec<NodeLine> = (0..self.nodes()).map(|host| self.line(host)).collect();
        (0..self.nodes())
            .map(|host| {
                let mut nodes = all.clone();
                nodes[host].flags |= Flags::MYSELF;
                NodesConf { current_epoch: self.masters as u64, last_vote_epoch: 0, nodes }.to_text()
            })
            .collect()
    }

    fn line(&self, host: usize) -> NodeLine {
        let shard = host % self.masters;
        let mut line = NodeLine::new(id(host));
        (line.ip, line.tcp_port, line.bus_port) =
            (ip(self.machine(host)).into(), self.port(host), self.port(host) + 10_000);
        line.shard = Some(id(1000 + shard));
        line.config_epoch = if self.one_epoch { 1 } else { shard as u64 + 1 };
        if host < self.masters {
            line.flags = Flags::MASTER;
            let part = usize::from(SLOT_COUNT) / self.masters;
            let end = if shard + 1 == self.masters { SLOT_COUNT.into() } else { (shard + 1) * part };
            line.slots = (shard * part..end).map(|slot| slot as u16).collect();
        } else {
            line.flags = Flags::REPLICA;
            line.master = Some(id(shard));
        }
        line
    }

    /// One sample slot of each shard. That is enough, because a shard's slots only move together here.
    pub fn samples(&self) -> Vec<u16> {
        (0..self.masters).map(|shard| (shard * (usize::from(SLOT_COUNT) / self.masters)) as u16).collect()
    }

    /// The maximum time from the last fault until all nodes agree. A master that was restarted waits for 2 s. A failed
    /// master that is not replaced counts as failed for two node timeouts. An election that fails repeatedly is retried
    /// after four node timeouts at the latest; it may fail twice before all nodes know each other again. Then the
    /// winner's claim must spread. Classic nodes take twice the time.
    pub fn agreement_bound_ms(&self) -> Ms {
        let mixed = if self.classic > 0 { 2 } else { 1 };
        mixed * (5000 + 12 * self.node_timeout_ms)
    }
}

/// A host's initial node id. The order of ids says nothing about roles.
pub(crate) fn id(host: usize) -> NodeId {
    let mut text = String::new();
    let _ = write!(text, "{:08x}{:032x}", (host as u32).wrapping_mul(0x9E37_79B9), host);
    NodeId::parse(text.as_bytes()).unwrap()
}

pub(crate) fn ip(host: usize) -> String {
    format!("10.0.{}.{}", host / 250, host % 250 + 1)
}

/// A host's DNS name, which follows it to any address.
pub(super) fn name(host: usize) -> String {
    format!("host-{host}.example")
}

/// The host that has this DNS name.
pub(super) fn named(name: &str) -> Option<usize> {
    name.strip_prefix("host-")?.strip_suffix(".example")?.parse().ok()
}
