//! A run with in-sync sets, the faults that it adds to the usual ones, and the state that it has to end in.

use std::sync::Arc;

use rand::RngExt;
use redoubt_insync::{CopyId, State};
use redoubt_simkit::time::MS;
use redoubt_simnode::{Data, Disk};

use super::Event;
use super::disks::DETECTED;
use crate::id::NodeId;
use crate::insync::ShardRecord;
use crate::members::{Key, Node};
use crate::mistakes::Mistake;
use crate::sim::faults::Fault;
use crate::sim::plan::Plan;
use crate::sim::world::World;
use crate::{Command, Ms, Takeover};

/// The time at which the faults begin. Masters start their sets two seconds after their own start.
const CALM_MS: std::ops::Range<Ms> = 1900..2900;
/// The longest time from the last fault until the cluster is whole. Notes are repeated after ten seconds at the latest.
const RECOVERY_MS: Ms = 40_000;

/// The share of runs that end with faults that last (`service`).
const LASTING_FAULTS: f64 = 0.5;
/// The share of runs in which a whole cluster then gets a damaged disk (`disks`).
const DAMAGED_DISKS: f64 = 0.4;
/// The share of runs that end with hosts that are given up, if the cluster has one shard (`given_up`).
const GIVEN_UP_HOSTS: f64 = 0.3;

/// The result of a run with in-sync sets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    pub broken: Option<String>,
    /// The replies that were checked.
    pub replies: u64,
    /// The replies that were sent after their master's term had ended.
    pub late_replies: u64,
    pub failovers: u64,
    pub migrations: u64,
    /// The losses that the operator accepted, or that a power cut has caused.
    pub losses: u64,
    /// The attempts of shards to go on by themselves after a power cut.
    pub recoveries: u64,
    /// The runs that ended early, because a loss was accepted while slots moved.
    pub cut_short: u64,
    pub recovery_ms: Ms,
    /// The lasting faults under which writes had to resume, and the longest time that took.
    pub outages: u64,
    pub outage_ms: Ms,
}

impl World {
    pub(super) fn run_with_sets(seed: u64, plan: Plan, planted: Option<Mistake>, trace: bool) -> Outcome {
        let mut world = World::new(seed, plan, planted);
        world.trace = trace;
        let (faults_ms, calm) = (std::mem::take(&mut world.plan.faults_ms), world.rng.random_range(CALM_MS));
        world.run_until(world.now + calm, |_| false);
        let mut recovery_ms = world.suffer_faults(faults_ms);
        let is_biased = world.sets().bias.is_some();
        let outage_ms =
            (is_biased || world.rng.random_bool(LASTING_FAULTS)).then(|| world.check_service()).flatten();
        recovery_ms = recovery_ms.max(world.recover());
        if world.rng.random_bool(DAMAGED_DISKS) {
            world.check_damaged_disk();
        }
        if world.sets().syncs_alone {
            world.check_lone_master();
        }
        if world.rng.random_bool(GIVEN_UP_HOSTS) {
            world.check_given_up_hosts();
        }
        let (shards, promise) = (&world.shards, &world.shards.promise);
        Outcome {
            broken: world.checks.broken.clone(),
            replies: promise.replies,
            late_replies: promise.late_replies,
            failovers: shards.failovers,
            migrations: shards.migrations,
            losses: shards.losses,
            recoveries: shards.recoveries,
            cut_short: promise.is_over.into(),
            recovery_ms,
            outages: outage_ms.is_some().into(),
            outage_ms: outage_ms.unwrap_or(0),
        }
    }

    /// Injects faults for a while, and requires the cluster to become whole afterwards. Returns how long that took.
    pub(super) fn suffer_faults(&mut self, faults_ms: Ms) -> Ms {
        self.plan.faults_ms = faults_ms;
        self.schedule(0, Fault::Any);
        let is_over = |world: &World| world.shards.promise.is_over && !world.shards.acts.have_ended_set;
        self.run_until(self.now + faults_ms, is_over);
        self.plan.faults_ms = 0;
        self.recover()
    }

    /// Ends all faults, and requires the cluster to become whole. Returns how long that took.
    pub(super) fn recover(&mut self) -> Ms {
        let from = self.now;
        self.hosts.iter_mut().for_each(|host| host.stopped_until = host.stopped_until.min(from));
        self.nodes.iter_mut().for_each(|node| node.lag = 0);
        self.make_peace();
        while self.checks.broken.is_none()
            && (!self.shards.promise.is_over || self.shards.acts.have_ended_set)
        {
            self.run_until(self.now + 200, |_| false);
            let Err(missing) = self.is_whole() else { break };
            if self.now >= from + RECOVERY_MS + self.shards.acts.delay_ms {
                for host in (0..self.hosts.len()).filter(|_| self.trace) {
                    let bus = self
                        .bus(host)
                        .map(|bus| (bus.describe_nodes(false), bus.describe_insync(), &bus.insync));
                    let (member, jobs) = (self.nodes[host].member(), &self.shards.engines[host].jobs);
                    println!(
                        "host {host}: {bus:?}\n    {:?}\n    {:?}",
                        member.summary(),
                        jobs.migrations.jobs()
                    );
                }
                self.checks.break_rule(self.now, format!("no recovery: {missing}"));
            }
            self.repair();
        }
        self.now - from
    }

    /// Lets the last changes end. Returns whether the cluster is whole then, and the promise holds for all its keys.
    pub(super) fn is_at_rest(&mut self) -> bool {
        self.run_until(self.now + self.plan.node_timeout_ms, |_| false);
        let is_running = self.checks.broken.is_none() && !self.shards.promise.is_over;
        let is_at_rest = is_running && !self.sets().toggles && self.is_whole().is_ok();
        if is_at_rest {
            // A choice that has come to nothing must not make a later failover pass for an accepted loss.
            self.shards.chosen.clear();
        }
        is_at_rest
    }

    /// Checks that all nodes name one master for each key, which has all its writes, and that all sets are complete.
    pub(super) fn is_whole(&self) -> Result<(), String> {
        let ours = || {
            (0..self.hosts.len()).filter_map(|host| Some((host, self.bus(host)?, &self.shards.engines[host])))
        };
        for (host, bus, engine) in ours() {
            let (node, me) = (&self.nodes[host], self.nodes[host].member().summary());
            // Nodes that have lost their volumes may have formed a shard that has no node at the serving site.
            let is_stranded =
                bus.scene().nodes_of(bus.shard()).chain([bus.me]).all(|key| bus.scene().stands_by(key));
            let may_join = |(key, node): &(Key, &Node)| node.refusals && !bus.scene().stands_by(*key);
            let replicas = bus.members.replicas_of(bus.me).filter(may_join).count() as u32;
            let lacks = |record: &Arc<ShardRecord>| {
                !is_stranded && record.replicas.len() as u32 != record.settings.target.min(replicas)
            };
            let missing = match node.repl.link() {
                _ if !bus.is_ok() || bus.members.len() != self.hosts.len() => {
                    "does not see the whole cluster"
                }
                _ if !engine.jobs.migrations.jobs().is_empty() => "has a migration",
                _ if node.is_master() != bus.members[bus.me].is_master() => "has two roles",
                Some(_) if !node.is_linked() => "is not in sync",
                None if me.wish.is_some() || !matches!(me.state, State::Off | State::Serving) => {
                    "lacks a record"
                }
                None if me.is_automatic && me.state == State::Off && replicas > 0 => "has no set",
                None if bus.record().is_some_and(lacks) => "has an incomplete set",
                None if bus.record().is_some_and(|record| self.working_seats(record) != record.seats) => {
                    "has dead seats"
                }
                None if bus.record().is_some_and(|record| self.depends_on_a_zone(record)) => {
                    "has most seats in one zone"
                }
                None if !is_stranded
                    && bus.record().is_some_and(|record| self.depends_on_standby(record)) =>
                {
                    "depends on the site that stands by"
                }
                _ => continue,
            };
            return Err(format!("host {host} {missing}"));
        }
        for key in 0..self.shards.keys.len() {
            let slot = self.first_slot(key);
            let mut owners = ours().map(|(_, _, engine)| engine.map.owner(slot).map(|node| node.id));
            let owner = owners.next().flatten().filter(|first| owners.all(|owner| owner == Some(*first)));
            let owner = owner.ok_or_else(|| format!("the nodes differ on the owner of key {key}"))?;
            let lacks = |host: usize| !self.shards.promise.is_whole(slot, &self.nodes[host].data);
            if ours().any(|(host, bus, _)| bus.id() == owner && lacks(host)) {
                return Err(format!("the owner of key {key} lacks acknowledged writes"));
            }
        }
        Ok(())
    }

    /// The newest record that any running node has for the shard of a host.
    pub(super) fn newest_record(&self, host: usize) -> Option<Arc<ShardRecord>> {
        let shard = self.shards.engines[host].map.shard;
        let all = (0..self.hosts.len()).filter_map(|host| self.bus(host)).flat_map(|bus| &bus.insync.kept);
        let kept = all.filter(|(id, _)| crate::insync::shard_number(**id) == shard).map(|(_, kept)| kept);
        kept.max_by_key(|kept| (kept.epoch(), kept.told))?.in_force().cloned()
    }

    /// Whether a migration has left a key's slots out of the source's record, and the target's does not list them.
    pub(super) fn has_slots_between_records(&self) -> bool {
        let records: Vec<_> = (0..self.hosts.len()).filter_map(|host| self.newest_record(host)).collect();
        let is_listed = |key| records.iter().any(|record| record.slots.contains(self.first_slot(key)));
        self.shards.has_handed_over && !(0..self.shards.keys.len()).all(is_listed)
    }

    /// The hosts that hold a copy of a record's set, in memory or on their disks.
    pub(super) fn members_of(&self, record: &ShardRecord) -> Vec<usize> {
        (0..self.hosts.len())
            .filter(|host| self.nodes[*host].copy().is_some_and(|copy| record.has(copy)))
            .collect()
    }

    pub(super) fn is_last_member(&self, host: usize) -> bool {
        self.plan.sets.is_some() && self.was_last_member(host, self.nodes[host].member().copy())
    }

    /// Whether no other host has a copy of the set, to which this one belongs or has belonged as `copy`.
    fn was_last_member(&self, host: usize, copy: CopyId) -> bool {
        self.newest_record(host).is_some_and(|record| {
            record.has(copy) && self.members_of(&record).iter().all(|other| *other == host)
        })
    }

    /// Whether the last member of a set loses acknowledged writes if the data that it `had` are replaced `by` others.
    pub(in crate::sim) fn loses_last_copy(&self, host: usize, copy: CopyId, had: &Data, by: &Data) -> bool {
        let (promise, mut slots) = (&self.shards.promise, had.keys());
        let is_own = |slot| self.newest_record(host).is_some_and(|record| record.slots.contains(slot));
        self.was_last_member(host, copy)
            && slots.any(|slot| is_own(slot) && promise.is_whole(slot, had) && !promise.is_whole(slot, by))
    }

    /// The running hosts of the shard of a host, by their own word.
    pub(super) fn shard_hosts(&self, host: usize) -> Vec<usize> {
        let shard = |host| self.bus(host).map(|bus| bus.shard());
        (0..self.hosts.len())
            .filter(|other| shard(*other).is_some() && shard(*other) == shard(host))
            .collect()
    }

    pub(super) fn host_of(&self, id: NodeId) -> Option<usize> {
        (0..self.hosts.len())
            .find(|host| self.hosts[*host].machine.as_ref().is_some_and(|machine| machine.id() == id))
    }

    /// The host that a running host takes for the master of its shard.
    pub(super) fn master_of(&self, host: usize) -> Option<usize> {
        self.bus(host).and_then(|bus| self.host_of(bus.master_id().unwrap_or(bus.id())))
    }

    /// Lets a fault hit a host with some `chance`, within a round trip after `delay`.
    pub(super) fn plan_ambush(&mut self, host: usize, chance: f64, delay: Ms) {
        if self.plan.faults_ms > 0 && self.rng.random_bool(chance) {
            let delay = self.rng.random_range(0..=delay + 2 * self.plan.latency_ms);
            self.tell_engine(host, delay, Event::Ambush);
        }
    }

    pub(super) fn ambush(&mut self, host: usize) {
        let long = self.rng.random_range(10..3 * self.plan.node_timeout_ms);
        match self.rng.random_range(0..5) {
            _ if self.plan.faults_ms == 0 => {}
            _ if self.plan.down_on_silent_host_ms > 0 && self.rng.random_bool(0.3) => {
                self.misjudge_host(host)
            }
            0 => self.kill_for_a_while(host),
            1 => {
                self.kill(host, true);
                self.schedule(long / 100, Fault::Start { host });
            }
            2 => self.stop_with_command(host, long),
            3 => self.isolate_master(host, long),
            _ => {
                // The host's replicas lose it, while its clients and other nodes still reach it.
                self.shard_hosts(host).into_iter().for_each(|replica| self.net.routes.cut(host, replica));
                self.net.routes.heal(host, host);
                self.schedule(long, Fault::Heal);
                self.kill_master_soon(host, 200);
            }
        }
    }

    /// Stops a process, with a client's command as the first thing that it will see afterwards.
    fn stop_with_command(&mut self, host: usize, for_ms: Ms) {
        self.hosts[host].stopped_until = self.now + for_ms;
        self.shards.engines[host].reads_until = self.now + for_ms + 1;
        self.tell_engine_first(host, Event::Command);
        self.note(host, "stands still");
    }

    /// Injects a fault of this module, or lets the operator act. Returns false if a usual fault is to follow instead.
    pub(in crate::sim) fn something_hits_a_shard(&mut self) -> bool {
        // Faults gather on the first shards, so that they meet in a large cluster too.
        let near: Vec<usize> = (0..self.hosts.len()).filter(|host| host % self.plan.masters < 3).collect();
        let host = near[self.rng.random_range(0..near.len())];
        if self.bus(host).is_none() || self.hosts[host].stopped_until > self.now {
            return self.sets().bias.is_some();
        }
        if self.plan.down_on_silent_host_ms > 0 && self.rng.random_bool(0.5) {
            self.misjudge_host(self.master_of(host).filter(|_| !host.is_multiple_of(3)).unwrap_or(host));
        }
        if let Some((bias, _)) = self.sets().bias.filter(|(_, share)| self.rng.random_bool(*share)) {
            (bias.fault)(self, host);
            return true;
        }
        let timeout = self.plan.node_timeout_ms;
        let (long, has_file) = (self.rng.random_range(10..3 * timeout), self.has_file(host));
        let node = &mut self.nodes[host];
        match self.rng.random_range(0..38) {
            0 | 25 => node.lag = if node.lag == 0 { long / 6 * MS } else { 0 },
            1 => self.shards.engines[host].busy_until = self.now + long / 2,
            2 => self.force_full_sync(host),
            3 if !has_file => node.save(),
            4..=5 => self.lose_files(host),
            6 if self.plan.classic == 0 => {
                let other = self.rng.random_range(0..self.hosts.len());
                self.kill_for_a_while(host);
                self.kill_for_a_while(other);
                self.plan.swaps.push((host, other));
            }
            7..=8 => self.isolate_master(host, long),
            9 => self.cut_replica_off(host),
            10..=11 => self.kill_master_soon(host, timeout),
            26 if self.plan.faults_ms > 6000 => self.orphan_shard(host),
            26 => self.stop_with_command(self.master_of(host).unwrap_or(host), long),
            12..=24 => self.operate(host),
            32..=33 => self.fall_ill_by_chance(host, 2 * long),
            34 => self.fall_ill_by_chance(self.master_of(host).unwrap_or(host), 3 * long),
            36 if !self.sets().toggles && self.sets().with_file > 0.0 => self.cut_power(host),
            37 => self.fail_over_twice(host),
            35 => self.block_port(self.master_of(host).unwrap_or(host), 2 * long),
            _ => return false,
        }
        true
    }

    /// Cuts the master of a host's shard off with its clients. The host may be told to take over at once.
    fn isolate_master(&mut self, host: usize, for_ms: Ms) {
        let Some(master) = self.master_of(host) else { return };
        self.shards.engines[master].reads_until = self.now + for_ms * Ms::from(self.rng.random_bool(0.7));
        if self.plan.down_on_refused_ms > 0 && self.rng.random_bool(0.5) {
            self.reject(&[master]);
        } else {
            self.net.routes.partition([master]);
            self.note(master, "is cut off");
        }
        self.schedule(for_ms, Fault::Heal);
        if self.rng.random_bool(0.4) {
            self.order(host, Command::Failover(Takeover::Forced));
        }
    }

    /// Cuts a master off with its clients, and has two replicas take over one right after the other.
    pub(super) fn fail_over_twice(&mut self, host: usize) {
        let Some(master) = self.master_of(host) else { return };
        let long = 2 * self.plan.node_timeout_ms;
        self.shards.engines[master].reads_until = self.now + long;
        self.net.routes.partition([master]);
        self.note(master, "is cut off");
        self.schedule(long, Fault::Heal);
        let mut delay = 0;
        for replica in self.shard_hosts(host).into_iter().filter(|other| *other != master) {
            // The master's lease stays long, and the failovers are quick.
            self.nodes[replica].lag = 0;
            self.tell_engine(replica, delay, Event::Force);
            delay += self.rng.random_range(20..self.plan.node_timeout_ms / 3);
        }
    }

    /// Kills the master of a host's shard at about the time at which it would change its set.
    pub(super) fn kill_master_soon(&mut self, host: usize, within: Ms) {
        if let Some(host) = self.master_of(host) {
            let delay = self.rng.random_range(0..within);
            self.schedule(delay, Fault::Kill { host });
        }
    }

    /// Kills a node, and damages its files, or takes some or all of them away.
    fn lose_files(&mut self, host: usize) {
        let is_settled = |host: &usize| {
            self.bus(*host).and_then(|bus| bus.record()).is_some_and(|record| !record.is_first)
        };
        let is_replaceable =
            self.shard_hosts(host).iter().filter(|host| is_settled(host)).count() > 1 && is_settled(&host);
        if self.sets().toggles
            || !is_replaceable
            || self.is_last_member(host) && !self.rng.random_bool(self.sets().reckless)
        {
            return;
        }
        let older = self.nodes[host].disk.synced_point();
        self.kill_for_a_while(host);
        if self.rng.random_bool(0.3) {
            let damage = DETECTED[self.rng.random_range(0..DETECTED.len())];
            return self.damage_files(host, damage, older);
        }
        let what = self.rng.random_range(0..4);
        if what != 0 {
            self.nodes[host].disk = Disk::default();
        }
        if what != 1 {
            self.hosts[host].records.clear();
        }
        if what >= 2 {
            self.hosts[host].file.clear();
        }
        self.note(host, ["loses its records", "loses its data files", "loses its volume"][what.min(2)]);
    }
}
