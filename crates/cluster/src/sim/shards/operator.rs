//! The operator of a cluster with in-sync sets: commands at any moment, and the repairs that need a person.

use std::collections::BTreeSet;

use rand::RngExt;
use redoubt_insync::Settings;
use redoubt_insync::record::Seat;
use redoubt_simkit::time::MS;
use redoubt_simnode::{Damage, Disk, Exception, Point};

use crate::id::NodeId;
use crate::insync::ShardRecord;
use crate::migration::Phase;
use crate::sim::world::World;
use crate::{Cluster, Command, SlotChange, Takeover};

impl World {
    /// Gives a host a command, and returns whether it was carried out.
    pub(super) fn order(&mut self, host: usize, command: Command) -> bool {
        let text = self.trace.then(|| format!("{command:?}"));
        let done = self.command(host, command);
        self.trace_engine(host, || format!("is told {}: {done:?}", text.unwrap_or_default()));
        self.settle_engine(host);
        done.is_ok()
    }

    /// Gives a random command that concerns a running host.
    pub(super) fn operate(&mut self, host: usize) {
        if self.plan.has_sites() && self.rng.random_bool(0.7) {
            return self.operate_sites(host);
        }
        let toggles = self.sets().toggles;
        match self.rng.random_range(0..24) {
            0 if !toggles => self.move_key_by_key(host),
            0..=9 => self.migrate(host),
            10..=11 => _ = self.order(host, Command::Failover(Takeover::Agreed)),
            12 => _ = self.order(host, Command::Failover(Takeover::Forced)),
            13 if !toggles => {
                let replicas =
                    (0..self.hosts.len()).filter(|host| self.bus(*host).is_some_and(Cluster::has_set));
                for replica in replicas.collect::<Vec<_>>() {
                    self.order(replica, Command::Failover(Takeover::Alone));
                }
            }
            14 if !toggles && self.nodes[host].member().is_on() => _ = self.order(host, Command::BumpEpoch),
            15 => _ = self.ask(host, |bus, now| bus.offer_mastership(now, 0)),
            16 if self.sets().settings.is_automatic => self.stop_some(),
            16 => {
                let target = self.rng.random_range(1..=2);
                self.configure_set(host, target);
            }
            _ if toggles => {
                let target = u32::from(!self.nodes[host].member().is_on());
                self.configure_set(host, target);
            }
            // Nodes keep their shards, so that each shard has some at both sites.
            _ if self.plan.has_sites() => self.admit_and_forget(),
            17..=18 => self.move_replica(host),
            19..=20 => self.remove(host),
            21 if self.rng.random_bool(0.3) => self.restore(host, self.nodes[host].disk.halfway()),
            _ => self.admit_and_forget(),
        }
    }

    /// CONFIG SET target-sync-replicas, which only a master takes.
    pub(super) fn configure_set(&mut self, host: usize, target: u32) {
        let node = &mut self.nodes[host];
        if node.is_master() {
            node.configure(Settings { target, serving: node.config.insync.serving, ..Settings::default() });
            self.trace_engine(host, || format!("gets target-sync-replicas {target}"));
            self.settle_engine(host);
        }
    }

    fn masters(&self) -> Vec<usize> {
        (0..self.hosts.len())
            .filter(|host| self.bus(*host).is_some_and(|bus| bus.master_id().is_none()))
            .collect()
    }

    /// Moves one or all keys of a host's shard to another master. A fault often follows within the handover.
    pub(super) fn migrate(&mut self, host: usize) {
        let Some(source) = self.master_of(host) else { return };
        let mut targets = self.masters();
        targets.retain(|target| *target != source);
        let Some(bus) = self.bus(source).filter(|bus| bus.has_set() && !targets.is_empty()) else { return };
        let mut slots = crate::SlotSet::clone(&bus.members[bus.me].slots);
        let (keys, target) = (self.keys_in(&slots), targets[self.rng.random_range(0..targets.len())]);
        if keys.is_empty() {
            return;
        } else if self.rng.random_bool(0.8) {
            slots = self.shards.keys[keys[self.rng.random_range(0..keys.len())]].clone();
        }
        let to = self.id(target);
        let begun = match self.rng.random_bool(0.7) {
            true => self.with_migrations(source, |all, host| all.export(host, vec![(to, slots)]).map(drop)),
            false => self.with_migrations(target, |all, host| all.import(host, slots).map(drop)),
        };
        self.trace_engine(source, || format!("is to move slots to host {target}: {begun:?}"));
        self.settle_engine(source);
        if begun == Some(Ok(())) && self.rng.random_bool(0.15) {
            let victim = if self.rng.random() { source } else { target };
            self.kill_master_soon(victim, 100 + 30 * self.plan.latency_ms);
        }
    }

    /// Tries to move a key as `redis-cli --cluster reshard` does, which a shard with a set has to refuse.
    pub(super) fn move_key_by_key(&mut self, host: usize) {
        let Some(source) =
            self.master_of(host).filter(|source| self.bus(*source).is_some_and(Cluster::serves_set))
        else {
            return;
        };
        let Some(target) = self.masters().into_iter().find(|target| *target != source) else { return };
        let is_ours = |key: &usize| self.is_routed_here(source, self.first_slot(*key));
        let Some(key) = (0..self.shards.keys.len()).find(is_ours) else { return };
        let (slot, from, to) = (self.first_slot(key), self.id(source), self.id(target));
        if !self.order(source, Command::SetSlot { slot, change: SlotChange::Migrating(to) }) {
            return;
        }
        self.order(target, Command::SetSlot { slot, change: SlotChange::Importing(from) });
        let value = self.value(source, key);
        if self.nodes[target].is_master() {
            self.nodes[target].change(self.now * MS, |data| data.set(slot, value.clone()));
        }
        self.drop_keys(source, &self.shards.keys[key].clone());
        for host in [target, source] {
            self.order(
                host,
                Command::SetSlot { slot, change: SlotChange::Node { owner: to, holds_keys: false } },
            );
        }
        self.plan_ambush(target, 1.0, 0);
    }

    /// Whether a replica's shard keeps two other nodes, of which its master is one.
    fn is_dispensable(&self, host: usize) -> bool {
        let master = self.bus(host).and_then(|bus| self.host_of(bus.master_id()?));
        master.is_some_and(|master| self.bus(master).is_some_and(|bus| bus.serves_set()))
            && self.shard_hosts(host).len() > 2
    }

    pub(super) fn move_replica(&mut self, host: usize) {
        if self.is_dispensable(host) {
            self.join_a_shard(host);
        }
    }

    /// Makes a host a replica of a master that serves a set, and that it has heard from.
    fn join_a_shard(&mut self, host: usize) {
        let knows = |master: &usize| {
            let (Some(ours), Some(theirs)) = (self.bus(host), self.bus(*master)) else { return false };
            let node = ours.members.find(&theirs.id()).map(|key| &ours.members[key]);
            *master != host && theirs.serves_set() && node.is_some_and(|node| node.shard == theirs.shard())
        };
        let masters: Vec<usize> = self.masters().into_iter().filter(knows).collect();
        if !masters.is_empty() {
            let master = self.id(masters[self.rng.clone().random_range(0..masters.len())]);
            let holds_keys = !self.nodes[host].data.is_empty();
            self.leave(host, Command::Replicate { master, holds_keys });
        }
    }

    fn leave(&mut self, host: usize, command: Command) -> bool {
        let is_leaving = std::mem::replace(&mut self.shards.engines[host].may_leave, true);
        let has_left = self.order(host, command);
        // An engine that is busy hears of the new shard only later.
        let shard = self.bus(host).map(|bus| crate::insync::shard_number(bus.shard()));
        let engine = &mut self.shards.engines[host];
        engine.may_leave = (is_leaving || has_left) && shard.is_some_and(|shard| shard != engine.map.shard);
        has_left
    }

    /// Takes a replica out of the cluster. The first call makes it resign, and a later one resets it.
    fn remove(&mut self, host: usize) {
        if self.is_dispensable(host) && self.hosts.len() > 3 {
            self.order(host, Command::Resign(true));
            if self.leave(host, Command::Reset { hard: true, holds_keys: false }) {
                // On its old files the node would claim the keys' slots, as a cluster of its own.
                self.nodes[host].disk.suffer(Damage::Snapshot(Point::default()));
            }
        }
    }

    /// Starts a master on a backup, as a declared restore.
    pub(super) fn restore(&mut self, host: usize, backup: Point) {
        let is_moving = self.shards.engines.iter().any(|engine| !engine.jobs.migrations.jobs().is_empty());
        if self.bus(host).is_some_and(|bus| bus.serves_set()) && !is_moving {
            self.kill(host, true);
            self.nodes[host].disk.suffer(Damage::Restore(backup));
            self.note(host, "is restored");
            self.start(host);
        }
    }

    /// Meets the nodes that have lost their volumes or were reset, and forgets their former ids.
    fn admit_and_forget(&mut self) {
        let ids: Option<BTreeSet<NodeId>> = (0..self.hosts.len()).map(|host| self.identity(host)).collect();
        for host in 0..self.hosts.len() {
            let Some(bus) = self.bus(host).filter(|_| self.hosts[host].stopped_until <= self.now) else {
                continue;
            };
            let is_gone = |id: &NodeId| ids.as_ref().is_some_and(|ids| !ids.contains(id));
            let gone: Vec<NodeId> = bus
                .members
                .iter()
                .filter(|(_, node)| !node.handshake)
                .map(|(_, node)| node.id)
                .filter(is_gone)
                .collect();
            let is_unknown = |other: &usize| {
                // Nodes that have swapped addresses may know no address but their own, and have no `cluster-seeds` here.
                let may_be_lost = self.plan.faults_ms == 0 && !self.plan.swaps.is_empty();
                let knows = |one: &Cluster, other: &Cluster| {
                    one.members.find(&other.id()).is_some_and(|key| !may_be_lost || one.members[key].is_up())
                };
                self.bus(*other).is_some_and(|other| !knows(bus, other) || !knows(other, bus))
            };
            let unknown: Vec<usize> =
                (0..self.hosts.len()).filter(is_unknown).filter(|_| bus.members.len() > 1).collect();
            let is_new = bus.members[bus.me].is_master()
                && bus.members[bus.me].slot_count == 0
                && self.shard_hosts(host) == [host];
            for id in gone {
                self.order(host, Command::Forget(id));
            }
            for other in unknown {
                self.order(
                    host,
                    Command::Meet { ip: self.plan.ip(other).into(), port: 7000, bus_port: None },
                );
            }
            if is_new && self.rng.random_bool(0.3) {
                self.join_a_shard(host);
            }
        }
    }

    /// The id that a host's node has, or will have when it starts. One without files has none yet.
    fn identity(&self, host: usize) -> Option<NodeId> {
        match &self.hosts[host].machine {
            Some(machine)
                if self.bus(host).is_none_or(|bus| bus.unsaved().is_none()) || self.plan.faults_ms == 0 =>
            {
                Some(machine.id())
            }
            _ => None,
        }
    }

    /// The seats of a record whose nodes run, and still have them.
    pub(super) fn working_seats(&self, record: &ShardRecord) -> BTreeSet<Seat> {
        let buses = (0..self.hosts.len()).filter_map(|host| self.bus(host));
        let held = buses.flat_map(|bus| {
            bus.insync.kept.values().map(|kept| Seat { run_id: bus.id().to_string(), id: kept.seat })
        });
        held.filter(|seat| record.seats.contains(seat) || record.former_seats.contains(seat)).collect()
    }

    pub(super) fn accept_loss_on(&mut self, host: usize) {
        let answer = self.command(host, Command::Failover(Takeover::AcceptLoss));
        if answer.is_ok() {
            self.shards.chosen.insert(self.nodes[host].member().copy(), Exception::AcceptedLoss);
        }
        self.note(host, &format!("is told to accept the loss: {answer:?}"));
    }

    /// Cancels a host's migrations to shards that have no node any more.
    fn cancel_orphans(&mut self, host: usize) {
        let is_gone =
            |shard| (0..self.hosts.len()).filter_map(|host| self.bus(host)).all(|bus| bus.shard() != shard);
        let jobs = self.shards.engines[host].jobs.migrations.jobs().iter();
        let orphans = jobs.filter(|job| {
            job.phase == Phase::InDoubt && job.shards.is_some_and(|shards| is_gone(shards.other))
        });
        for name in Vec::from_iter(orphans.map(|job| job.name)) {
            self.with_migrations(host, |all, host| all.job(name).map(|job| job.cancel(host.now)));
            self.settle_engine(host);
        }
    }

    /// Repairs, when all hosts run, what the cluster must not repair by itself: it accepts a loss only for a shard
    /// whose members have all lost their memory, or whose seats have lost their majority.
    pub(super) fn repair(&mut self) {
        self.admit_and_forget();
        for host in 0..self.hosts.len() {
            let Some(bus) = self.bus(host) else { continue };
            if bus.members.len() == 1 && bus.members[bus.me].slot_count > 0 && !bus.has_set() {
                // The node died before it had stored that it is a replica, and has claimed the slots of its keys.
                self.kill(host, true);
                self.hosts[host].file.clear();
                self.nodes[host].disk = Disk::default();
                self.start(host);
                continue;
            }
            let (hosts, resigns) = (self.shard_hosts(host), !self.sets().toggles);
            let (record, knows_set) = (self.newest_record(host), self.nodes[host].member().is_on());
            let told = hosts.iter().map(|host| self.nodes[*host].member().terms().epoch).max().unwrap_or(0);
            let mut members = record.as_ref().map(|record| self.members_of(record)).unwrap_or_default();
            members.retain(|member| hosts.contains(member));
            let says = |what: &str| bus.describe_insync().iter().any(|(_, text)| text.contains(what));
            let is_stuck = match &record {
                Some(record) => {
                    let has_files = self
                        .hosts_with_files(record)
                        .is_some_and(|all| all.iter().all(|one| hosts.contains(one)));
                    let recovers = self.sets().recovers && has_files && !says("were moving");
                    let is_damaged = |host: &usize| self.nodes[*host].member().summary().is_damaged;
                    let recovers = recovers
                        || (record.settings.is_automatic
                            && !says("were moving")
                            && self
                                .nodes_of(record)
                                .is_some_and(|all| all.iter().all(|one| hosts.contains(one)))
                            && !hosts.iter().any(is_damaged));
                    (members.is_empty() && !recovers)
                        || !record.is_majority(&self.working_seats(record))
                        || told > record.epoch
                }
                None => knows_set && bus.has_set(),
            };
            let is_held_up = says("holds more than this master");
            let is_named = |other: &usize| says(&format!("{}), which has the fullest copy", self.id(*other)));
            let advised = hosts.iter().copied().find(is_named);
            let cannot_begin = says("cannot take part") || says("restarted in a migration");
            if cannot_begin && !self.sets().settings.is_automatic {
                self.configure_set(host, 0);
            } else if says("give it CLUSTER REPLICATE") && bus.members[bus.me].slot_count == 0 {
                // Without slots and without a set, neither of two masters has a reason to follow the other.
                let master = bus.id();
                for other in hosts.iter().filter(|other| **other != host) {
                    self.order(*other, Command::Replicate { master, holds_keys: false });
                }
            }
            self.cancel_orphans(host);
            self.close_slots(host);
            self.take_over_without_majority(host);
            self.pursue_switch(host);
            if resigns {
                self.ask(host, |bus, now| bus.command(now, Command::Resign(false)));
            }
            let best = members.first().copied().or(self.host_with_fullest_copy(&hosts));
            if (is_stuck && best == Some(host)) || is_held_up {
                self.accept_loss_on(host);
            } else if let Some(advised) = advised.filter(|_| is_stuck) {
                self.accept_loss_on(advised);
            }
        }
    }
}
