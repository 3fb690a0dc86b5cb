//! A host's engine: the simulated data node, its clients, and what it reports to its bus.

use std::collections::VecDeque;
use std::sync::Arc;

use rand::RngExt;
use redoubt_insync::{Sickness, Summary};
use redoubt_replication::hold::Hold;
use redoubt_simkit::time::{Clock, MS};
use redoubt_simnode::{Breach, Chain, Config, Data, Datasets, Kind, Node, Packet, Persistence, Promise};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::jobs::{Jobs, records_in};
use crate::insync::Records;
use crate::migration::Service;
use crate::sim::machine::Machine;
use crate::sim::world::World;
use crate::slot_map::SlotMap;
use crate::{Input, Ms, NEVER, Output};

/// The state of a running engine, besides its data node.
#[derive(Debug, Default)]
pub(super) struct Engine {
    pub jobs: Jobs,
    pub map: Arc<SlotMap>,
    /// A long command keeps the engine from everything else until then.
    pub busy_until: Ms,
    /// The node's clients only read until then, so that no write holds their replies up.
    pub reads_until: Ms,
    /// This master dies when it is next told a set with a replica, or has taken slots.
    pub is_doomed: bool,
    /// The operator has told this node to leave its shard.
    pub may_leave: bool,
    pub orders: VecDeque<Output>,
    pub reported: Option<Report>,
}

/// The state of an engine that its bus has been told.
#[derive(Debug, PartialEq)]
pub(super) struct Report {
    /// The offset of the data from the present master, and when that master was heard last.
    progress: (u64, Ms),
    /// The offset of the data from the node's own files, if it has no others.
    loaded_offset: u64,
    is_loading: bool,
    is_fed: bool,
    master_forgot: bool,
    summary: Summary,
}

impl Report {
    fn of(node: &Node) -> Report {
        let master_forgot = matches!(node.repl.hold(), Some(Hold::MasterForgot { .. }));
        let heard_at = node.repl.link().map(|link| link.in_sync_until());
        Report {
            progress: match heard_at {
                Some(None) if !master_forgot => (0, NEVER),
                _ => (node.offset(), heard_at.flatten().unwrap_or(NEVER)),
            },
            loaded_offset: if heard_at == Some(None) && !node.is_loading() { node.offset() } else { 0 },
            is_loading: node.is_loading(),
            is_fed: node.is_linked(),
            master_forgot,
            summary: node.member().summary(),
        }
    }
}

impl World {
    /// Gives a host its data node. Without sets, all data are on disk unless a fault says otherwise.
    pub(super) fn add_node(&mut self, host: usize, datasets: &Datasets) {
        let mut config =
            Config { persistence: Persistence::Always, zone: self.plan.zone(host), ..Config::default() };
        config.replication_mistake = self.plan.replica_mistake;
        if let Some(sets) = self.plan.sets {
            (config.insync, config.syncs_alone, config.member_mistake) =
                (sets.settings, sets.syncs_alone, sets.mistake);
            (config.write, config.load) = (sets.file_ms.0 * MS, sets.file_ms.1 * MS);
            if !self.rng.random_bool(sets.durable) {
                let has_file = self.rng.random_bool(sets.with_file);
                config.persistence = if has_file { Persistence::EverySecond } else { Persistence::Snapshots };
            }
        }
        if self.plan.is_classic(host) {
            config = config.of_redis();
        }
        self.nodes.push(Node::new(host, config, Clock::showing(0, 0, 0), self.rng.random(), datasets));
        self.shards.engines.push(Engine::default());
    }

    pub(super) fn first_slot(&self, key: usize) -> u16 {
        let part = SLOT_COUNT / self.plan.masters as u16;
        (key / 2) as u16 * part + (key % 2) as u16 * (part / 2)
    }

    /// The keys that lie in `slots`.
    pub(super) fn keys_in(&self, slots: &SlotSet) -> Vec<usize> {
        (0..self.shards.keys.len()).filter(|key| slots.contains(self.first_slot(*key))).collect()
    }

    /// The value that a host has for a key.
    pub(super) fn value(&self, host: usize, key: usize) -> Chain {
        self.nodes[host].data.value(self.first_slot(key))
    }

    /// Whether a host routes the commands for a slot to itself.
    pub(super) fn is_routed_here(&self, host: usize, slot: u16) -> bool {
        if let Some(Machine::Classic(classic)) = &self.hosts[host].machine {
            return classic.serves(slot);
        }
        let Engine { jobs, map, .. } = &self.shards.engines[host];
        let service = jobs.migrations.services().find(|(slots, _)| slots.contains(slot));
        self.nodes[host].is_master()
            && map.ok
            && service.map_or(map.is_mine(slot), |(_, service)| service == Service::Here)
    }

    /// Starts a host's engine from its files, before the first outputs of its bus are carried out.
    pub(in crate::sim) fn start_engine(&mut self, host: usize) {
        let is_far = self.plan.sets.is_some_and(|sets| self.rng.random_bool(sets.slow_links));
        let (id, node) = (self.id(host), &mut self.nodes[host]);
        (node.id, node.config.address) = (Some(id.to_string()), (self.plan.ip(host), self.plan.port(host)));
        node.lag = if is_far { self.plan.node_timeout_ms / 10 * MS } else { 0 };
        node.start(self.now * MS, 0);
        self.shards.engines[host] = Engine::default();
        let text = &self.hosts[host].records;
        let records =
            (!text.is_empty()).then(|| Records::parse(text).expect("what a node writes can be read"));
        self.ask(host, |bus, now| records.into_iter().for_each(|records| bus.load_records(now, records)));
        self.take_orders(host);

        self.nodes[host].work(self.now * MS, |_| false);
        let node = &self.nodes[host];
        self.shards.started_copies.push(node.member().copy());
        if node.member().summary().awaits_restore {
            self.shards.chosen.insert(node.member().copy(), redoubt_simnode::Exception::AcceptedLoss);
        }
        let migrations = &mut self.shards.engines[host].jobs.migrations;
        migrations.load(records_in(&node.data).to_vec());
        let occupied = node.data.keys().collect::<SlotSet>().without(&self.recorded_slots(host));
        let foreign = self.ask(host, |bus, now| bus.data_loaded(now, &occupied));
        self.drop_keys(host, &foreign.unwrap_or_default());
        self.settle_engine(host);
    }

    /// Ends a host's engine. One without an append-only file sometimes has the time to save.
    pub(in crate::sim) fn stop_engine(&mut self, host: usize, has_power: bool) {
        let is_spared = self.is_last_member(host) && !self.rng.random_bool(self.sets().reckless);
        // A story has no luck.
        let has_luck = self.plan.faults_ms > 0 && self.rng.random();
        self.report_disk(host);
        let node = &mut self.nodes[host];
        if node.config.persistence == Persistence::Snapshots
            && (is_spared || has_luck && self.rng.random_bool(0.4))
        {
            node.shut_down(self.now * MS);
        }
        node.kill(self.now * MS, has_power);
        self.carry_out_node(host);
        if !has_power {
            self.nodes[host].cut_power(has_luck);
            self.nodes.iter_mut().for_each(|node| node.lose_packets_of(host));
        }
    }

    /// Tells a host's data node of the state of its disk.
    fn report_disk(&mut self, host: usize) {
        let (is_ill, feels_ill, node) = (self.is_ill(host), self.feels_ill(host), &mut self.nodes[host]);
        (node.disk.is_stuck, node.sickness) = (is_ill, feels_ill.then_some(Sickness::DiskFails));
        node.fails_syncs = self.now < self.hosts[host].failing_syncs_until;
    }

    /// Deletes a master's keys in `slots`.
    pub(in crate::sim) fn drop_keys(&mut self, host: usize, slots: &SlotSet) {
        let node = &mut self.nodes[host];
        for slot in Vec::from_iter(node.data.keys().filter(|slot| slots.contains(*slot) && node.is_master()))
        {
            node.change(self.now * MS, |data| data.set(slot, Chain::default()));
        }
    }

    /// Sends a client's read or pop to a node, for one of the keys that it takes for its own.
    pub(super) fn run_command(&mut self, host: usize) {
        if self.hosts[host].port_blocked_until > self.now || !self.nodes[host].may_run(self.now * MS, false) {
            return;
        }
        let (count, from) = (self.shards.keys.len(), self.rng.random_range(0..self.shards.keys.len()));
        let mut slots = (0..count).map(|at| self.first_slot((from + at) % count));
        let Some(slot) = slots.find(|slot| self.is_routed_here(host, *slot)) else { return };
        self.report_disk(host);
        let may_write = self.shards.engines[host].reads_until <= self.now
            && self.nodes[host].may_run(self.now * MS, true)
            && !self.is_ill(host);
        let kind = match self.plan.sets {
            None if may_write => Kind::Write,
            Some(_) if may_write && self.rng.random_bool(0.6) => Kind::Pop,
            Some(sets) if sets.has_plain_reads => Kind::PlainRead,
            _ => Kind::Read,
        };
        self.nodes[host].execute(self.now * MS, self.shards.promise.request(slot, kind));
    }

    /// Lets a host's data node handle what has arrived, and its timers.
    pub(in crate::sim) fn work(&mut self, host: usize) {
        let repl = &self.nodes[host].repl;
        if self.hosts[host].machine.is_some() && repl.wants_standing() {
            let since = repl.bus_answer_wanted_since(self.now);
            self.nodes[host].standing =
                self.ask(host, |bus, now| (bus.can_replace_master(), bus.master_answered_since(now, since)));
        }
        self.report_disk(host);
        // A firewall in front of a master's port also stops its replicas.
        let is_blocked =
            |end: &usize| self.hosts[*end].port_blocked_until > self.now && self.nodes[*end].is_master();
        let blocked = Vec::from_iter((0..self.hosts.len()).filter(is_blocked));
        let (hosts, routes, now) = (&self.hosts, &self.net.routes, self.now);
        let passes = |end: usize| hosts[end].power && !blocked.contains(&end);
        self.nodes[host].work(now * MS, |from| passes(from) && passes(host) && routes.is_open(from, host));
        self.carry_out_node(host);
        self.load_migrations(host);
    }

    /// Does what the real engine does after each batch.
    pub(in crate::sim) fn settle_engine(&mut self, host: usize) {
        if self.hosts[host].machine.is_none() || self.disk_hangs(host) {
            return;
        }
        self.take_orders(host);
        self.drive_jobs(host);
        self.report_disk(host);
        self.nodes[host].settle(self.now * MS);
        self.carry_out_node(host);
        self.report_to_bus(host);
    }

    fn report_to_bus(&mut self, host: usize) {
        let (node, news) = (&self.nodes[host], Report::of(&self.nodes[host]));
        let Report {
            progress: (offset, master_heard_at),
            loaded_offset,
            is_loading,
            is_fed,
            master_forgot,
            ..
        } = news;
        let (summary, master) = (news.summary.clone(), node.repl.master_node().map(String::from));
        let old = self.shards.engines[host].reported.replace(news);
        let old = old.as_ref();
        if old.is_none_or(|old| old.progress != (offset, master_heard_at)) {
            self.input(host, Input::Replication { offset, master_heard_at });
        }
        self.ask(host, |bus, now| {
            if master_forgot != old.is_some_and(|old| old.master_forgot) {
                // The bus may have chosen another master, in an order that the engine has not carried out yet.
                bus.set_master_forgot(
                    now,
                    master_forgot && bus.master_id().map(|id| id.to_string()) == master,
                );
            }
            if is_fed != old.is_some_and(|old| old.is_fed) {
                bus.set_fed(now, is_fed);
            }
            if loaded_offset != old.map_or(0, |old| old.loaded_offset) {
                bus.set_loaded_offset(now, loaded_offset);
            }
            if old.is_none_or(|old| old.summary != summary) {
                bus.set_summary(now, Some(summary));
            }
            if is_loading != old.is_some_and(|old| old.is_loading) {
                bus.set_loading(now, is_loading);
            }
        });
    }

    fn carry_out_node(&mut self, host: usize) {
        use redoubt_simnode::Output::{Connect, Log, Replace, Reply, Send, Wake};
        while let Some(output) = self.nodes[host].poll_output() {
            match output {
                Connect((ip, port), packet) => {
                    if let Some(to) = self.host_at(&self.plan.place(ip.into(), port)) {
                        self.post(to, packet);
                    }
                }
                Send(to, packet) => self.post(to, packet),
                Reply(reply) => {
                    let checked = self.shards.promise.check(&reply);
                    self.require_promise(host, checked);
                }
                Replace { copy, had, by, is_set_aside } => {
                    self.trace_engine(host, || format!("gives up {had:?} for {by:?}"));
                    if !is_set_aside {
                        self.check_drop(host, copy, &had, &by);
                    }
                    self.check_last_copy(host, copy, &had, &by);
                }
                // The bus reads the wish itself.
                Wake => {}
                Log(text) => self.note(host, &text),
            }
        }
        if self.nodes[host].is_linked() {
            self.note_synchronised(host);
        }
        self.wake_node(host);
    }

    fn post(&mut self, to: usize, packet: Packet) {
        let at = self.now + self.latency();
        self.nodes[to].post(at * MS, packet);
        self.wake_node(to);
    }

    /// Checks that no client knows of the writes that a node drops without setting them aside (rule 11).
    fn check_drop(&mut self, host: usize, copy: redoubt_insync::CopyId, had: &Data, by: &Data) {
        let master = self.master_of(host).filter(|master| *master != host).map(|master| &self.nodes[master]);
        let is_left_to_set = |changes: &Chain| {
            let has_them = |member: &usize| self.nodes[*member].holds().changes.begins_with(changes);
            self.newest_record(host)
                .is_some_and(|record| !record.has(copy) && self.members_of(&record).iter().any(has_them))
        };
        let checked = Promise::check_drop(
            had,
            by,
            master.map(Node::holds),
            self.nodes[host].member().terms().epoch,
            is_left_to_set,
        );
        self.require_promise(host, checked);
    }

    fn require_promise(&mut self, host: usize, checked: Result<(), Breach>) {
        if let Err(Breach::Lost(what) | Breach::Stale(what)) = checked {
            self.checks.break_rule(self.now, format!("host {host} {what}"));
        }
    }

    pub(super) fn trace_engine(&self, host: usize, text: impl FnOnce() -> String) {
        if self.trace {
            self.note(host, &text());
        }
    }
}
