//! The engines of the hosts, and the runs in which shards have in-sync sets.
//!
//! An `engine` is a data node of `redoubt_simnode` that takes its bus's `orders`, and has `jobs` for the real state machine of
//! migrations. Clients read and write at every node that takes itself for a slot's master. With sets, all replies have to fit
//! one history, and `votes` checks the seats.
//! `faults` adds to the usual faults, `power` has power cuts, `disks` damaged files, `alone` masters
//! without a replica, and `given_up` hosts that return after a
//! recovery. `service` checks that writes resume under faults that last, and `operator` changes the cluster and repairs what
//! only a person may. `automatic` has runs with default settings, `sites` with a standby site, `sparse` stories of sparse pings, `slot_maps` what clients
//! are told during a failover, and `size` clusters of up to a thousand nodes.
//!
//! ```text
//! REDOUBT_SHARDS_SEED=17 cargo test -p redoubt-cluster shards::tests::faults -- --nocapture
//! REDOUBT_SITES_SEED=17 cargo test -p redoubt-cluster shards::sites::switches -- --nocapture
//! REDOUBT_SHARDS_SEEDS=100000 cargo test --release -p redoubt-cluster shards::tests::faults -- --nocapture
//! ```

mod alone;
mod automatic;
mod biases;
mod disks;
mod engine;
mod faults;
mod given_up;
mod healing;
mod jobs;
mod operator;
mod orders;
mod power;
mod reboots;
mod service;
mod silent_hosts;
mod sites;
mod size;
mod slot_maps;
mod sparse;
mod stories;
mod takeovers;
mod tests;
mod votes;

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_insync::{CopyId, Settings};
use redoubt_simkit::time::MS;
use redoubt_simnode::{Chain, Datasets, Exception, Promise};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use self::engine::Engine;
pub(super) use self::silent_hosts::Watch;
pub(super) use self::sites::site;
use super::machine::Machine;
use super::plan::Plan;
use super::world::World;
use crate::migration::{Answer, Request};
use crate::{Cluster, Command, Ms, Takeover};

/// The interval at which clients send commands.
pub(super) const TICK_MS: Ms = 40;

/// The part of a plan that concerns in-sync sets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sets {
    /// The in-sync directives in the nodes' files.
    pub settings: Settings,
    /// The operator turns sets on and off. No volume is lost then, since a plain shard does not survive that.
    pub toggles: bool,
    /// The share of nodes whose disks have all that they acknowledge.
    pub durable: f64,
    /// The share of nodes with an append-only file that outlives a kill, but loses its end in a power cut.
    pub with_file: f64,
    /// The longest time of a sync, and that in which a snapshot is made or loaded.
    pub file_ms: (Ms, Ms),
    /// `recover-after-power-cut`.
    pub recovers: bool,
    /// `sync-when-alone`.
    pub syncs_alone: bool,
    /// Replies wait only for their own key, as those of plain reads do. Otherwise they wait as those of scripts do.
    pub has_plain_reads: bool,
    /// The share of starts after which the stream reaches a node so late that its master takes a long lease.
    pub slow_links: f64,
    /// The share of faults that may take the memory of a set's last member.
    pub reckless: f64,
    /// A fault that the run favours, and its share of all faults.
    pub bias: Option<(biases::Bias, f64)>,
    pub mistake: Option<redoubt_insync::Mistake>,
}

/// The engines, and what the rules about in-sync sets have noted.
#[derive(Debug, Default)]
pub(super) struct Shards {
    engines: Vec<Engine>,
    /// The slots of each key. A key stands for all keys of its slots, which only move together.
    keys: Vec<SlotSet>,
    promise: Promise,
    /// The copies that were chosen whatever they lack, and that were not told a record since.
    chosen: BTreeMap<CopyId, Exception>,
    /// A source has given slots away, although its migration may never have ended.
    has_handed_over: bool,
    /// The keys that nodes have set aside since other shards own their slots, with their values.
    aside: Vec<(usize, Chain)>,
    votes: votes::Votes,
    acts: automatic::Acts,
    /// The copies as which nodes have started.
    started_copies: Vec<CopyId>,
    /// The last number given to a request.
    requests: u64,
    failovers: u64,
    migrations: u64,
    /// The losses that the operator has accepted, or that a power cut has caused.
    losses: u64,
    /// The number of times that a shard has tried to go on by itself after a power cut.
    recoveries: u64,
}

/// An event for a host's engine.
#[derive(Debug)]
pub(super) enum Event {
    /// The engine takes the orders of its bus.
    Orders,
    /// A client's command arrives.
    Command,
    /// A fault hits the host in the middle of a change.
    Ambush,
    /// The host's node is killed, and started again at once.
    Restart,
    /// An operator tells the host to take over without its master's consent.
    Force,
    /// A migration's request arrives from a host, with its number and the keys that precede it.
    Request(usize, u64, Request, Vec<(u16, Chain)>),
    Answer(usize, u64, Answer),
    /// A write of `nodes.conf.insync` reaches the disk, unless it fails.
    Written {
        error: bool,
    },
}

impl Plan {
    /// A random plan with in-sync sets. Most clusters are small, since faults meet more often there.
    pub(super) fn with_sets(seed: u64) -> Plan {
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
        let masters = match rng.random_range(0..200) {
            0 => rng.random_range(7..=20),
            1..=8 => rng.random_range(4..=6),
            9..=59 => 3,
            60..=139 => 2,
            _ => 1,
        };
        let replicas = match masters {
            1 => rng.random_range(2..=3),
            2 => rng.random_range(1..=2),
            _ => 1 + usize::from(masters < 7 && rng.random_bool(0.2)),
        };
        let toggles = rng.random_bool(0.2);
        // Each setting is mostly the one that `redoubtctl init` writes.
        let target = if toggles && rng.random_bool(0.5) { 0 } else { [1, 1, 2][rng.random_range(0..3)] };
        let settings =
            Settings { target, min: u32::from(target > 0 && rng.random_bool(0.1)), ..Settings::default() };
        let durable = [0.0, 0.0, 0.5, 1.0, 1.0][rng.random_range(0..5)];
        Plan {
            masters,
            replicas,
            node_timeout_ms: [600, 1000][rng.random_range(0..2)],
            classic: usize::from(toggles && masters > 2 && rng.random_bool(0.3)),
            faults_ms: if rng.random_bool(0.1) { 10_000 } else { 3500 },
            zones: [0, 0, 2, 3][rng.random_range(0..4)],
            sets: Some(Sets {
                settings,
                toggles,
                durable,
                with_file: [0.0, 0.5, 1.0, 1.0, 1.0][rng.random_range(0..5)],
                file_ms: (30, 150),
                recovers: !toggles && rng.random_bool(0.7),
                syncs_alone: !seed.is_multiple_of(3),
                has_plain_reads: seed.is_multiple_of(4),
                slow_links: [0.0, 0.0, 0.9][rng.random_range(0..3)],
                reckless: 0.1,
                bias: None,
                mistake: None,
            }),
            tune: |_, config| config.ping_interval_ms = Some(config.node_timeout_ms * 2 / 5),
            ..Plan::random(rng)
        }
    }
}

impl World {
    fn sets(&self) -> Sets {
        self.plan.sets.expect("the run has in-sync sets")
    }

    /// Gives each host an engine, and each shard two keys.
    pub(super) fn prepare_shards(&mut self) {
        let mut starts = self.plan.samples();
        let half = SLOT_COUNT / self.plan.masters as u16 / 2;
        starts = starts.into_iter().flat_map(|first| [first, first + half]).chain([SLOT_COUNT]).collect();
        self.shards.keys = starts.windows(2).map(|ends| (ends[0]..ends[1]).collect()).collect();
        let datasets = Datasets::default();
        (0..self.hosts.len()).for_each(|host| self.add_node(host, &datasets));
    }

    /// A host's bus, if it runs and is no classic node.
    fn bus(&self, host: usize) -> Option<&Cluster> {
        if let Some(Machine::Ours(cluster)) = &self.hosts[host].machine { Some(cluster) } else { None }
    }

    /// The time until which a stop or a long command keeps a host's engine from all work.
    pub(super) fn busy_until(&self, host: usize) -> Ms {
        self.shards.engines[host].busy_until.max(self.hosts[host].stopped_until)
    }

    /// Whether a host's engine can work now. Without a process, the kernel can.
    pub(super) fn is_engine_idle(&self, host: usize) -> bool {
        self.hosts[host].machine.is_none() || (self.busy_until(host) <= self.now && !self.disk_hangs(host))
    }

    /// Handles an event for a host's engine.
    pub(super) fn engine_event(&mut self, host: usize, event: Event) {
        let busy_until = self.shards.engines[host].busy_until;
        match event {
            Event::Ambush => return self.ambush(host),
            Event::Restart => {
                self.kill(host, true);
                return self.start(host);
            }
            _ if self.disk_hangs(host) => return self.tell_engine(host, TICK_MS, event),
            Event::Written { error } => return self.records_written(host, error),
            _ if busy_until > self.now => return self.tell_engine(host, busy_until - self.now, event),
            Event::Orders => {}
            Event::Command => {
                self.take_orders(host);
                self.run_command(host);
            }
            Event::Force => _ = self.order(host, Command::Failover(Takeover::Forced)),
            Event::Request(from, ..) | Event::Answer(from, ..) if !self.net.routes.is_open(from, host) => {}
            Event::Request(from, number, request, values) => {
                self.take_request(host, (from, number), request, values)
            }
            Event::Answer(_, number, answer) => self.take_answer(host, number, answer),
        }
        self.settle_engine(host);
    }

    /// Runs a client's command at each master, and lets packets arrive whose route has opened.
    pub(super) fn tick_engines(&mut self) {
        for host in 0..self.hosts.len() {
            let node = &self.nodes[host];
            let has_news = node.has_arrivals(self.now * MS)
                || node.disk.is_stuck != self.is_ill(host)
                || self.is_ill(host);
            if !self.is_engine_idle(host) || !(has_news || node.is_master()) {
                continue;
            }
            if has_news {
                self.work(host);
            }
            if self.hosts[host].machine.is_some() {
                self.take_orders(host);
                self.run_command(host);
                self.settle_engine(host);
            }
        }
    }
}
