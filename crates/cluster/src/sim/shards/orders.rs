//! An engine carries out the orders of its bus, a moment after they were given. The rules that they have to keep are checked.

use rand::RngExt;
use redoubt_insync::{Order, Step};
use redoubt_simkit::time::MS;
use redoubt_simnode::Exception;

use super::Event;
use super::jobs::note_records;
use crate::id::NodeId;
use crate::insync::{Duty, Successor};
use crate::sim::world::World;
use crate::{Input, Output};

impl World {
    /// Queues an order of a host's bus.
    pub(in crate::sim) fn order_engine(&mut self, host: usize, order: Output) {
        if self.shards.engines[host].orders.is_empty() {
            let delay = self.rng.random_range(0..=1);
            self.tell_engine(host, delay, Event::Orders);
        }
        self.check_order(host, &order);
        self.shards.engines[host].orders.push_back(order);
    }

    /// Checks that in a shard with a set, only the record makes masters and replicas, and no claim deletes keys.
    fn check_order(&mut self, host: usize, order: &Output) {
        if let Output::InSync(Duty::Obey(Order { epoch, step: Step::Tell { .. }, .. })) = order {
            self.check_told(host, *epoch);
        }
        let Some(bus) = self.bus(host) else { return };
        if let Output::InSync(Duty::Obey(Order { step: Step::Ask(..), copy, .. })) = order
            && let Some(base) = bus.record().filter(|_| bus.is_recovering()).cloned()
        {
            self.shards.chosen.entry(*copy).or_insert(Exception::PowerCut);
            self.shards.recoveries += 1;
            return self.check_recovery(host, &base);
        }
        let Some(record) = bus.record().filter(|record| record.settings.is_on() && !record.is_first) else {
            return;
        };
        let what = match order {
            Output::Promote if record.master.addr != Some(bus.id()) => "became a master",
            Output::DropKeys { .. } => "deletes keys",
            _ => return,
        };
        self.checks.break_rule(self.now, format!("host {host} {what} without a record that says so"));
    }

    /// Begins a write of `nodes.conf.insync`.
    pub(in crate::sim) fn write_records(&mut self, host: usize, text: String) {
        let delay = self.begin_write(host, 50..1000);
        self.hosts[host].writing_records = Some(text);
        self.plan_ambush(host, 0.02, delay);
        self.tell_engine(host, delay, Event::Written { error: self.disk_fails(host) });
    }

    pub(super) fn records_written(&mut self, host: usize, error: bool) {
        let machine = &mut self.hosts[host];
        if let Some(text) = machine.writing_records.take().filter(|_| !error) {
            machine.records = text;
        }
        self.input(
            host,
            Input::RecordsPersisted(if error { Err("No space left on device".into()) } else { Ok(()) }),
        );
    }

    pub(super) fn take_orders(&mut self, host: usize) {
        let mut holds = false;
        while let Some(order) = self.shards.engines[host].orders.pop_front() {
            let (engine, node) = (&mut self.shards.engines[host], &mut self.nodes[host]);
            match order {
                Output::Route(map) => {
                    if std::mem::replace(&mut engine.map, map).shard != engine.map.shard {
                        self.enter_shard(host);
                    }
                    // CLUSTER RESET HARD gives a running node another id.
                    if let Some(bus) = self.bus(host) {
                        self.nodes[host].id = Some(bus.id().to_string());
                    }
                }
                Output::Follow { node, ip, port } => self.follow(host, node, (ip.to_string(), port)),
                Output::Promote if node.is_master() => {}
                Output::Promote => node.promote(self.now * MS),
                Output::DropData => {
                    node.drop_data(self.now * MS);
                    self.load_migrations(host);
                }
                Output::DropKeys { slots } => {
                    self.drop_keys(host, &slots.without(&self.recorded_slots(host)))
                }
                Output::HoldWrites { for_ms } => {
                    (node.paused_until, holds) = ((self.now + for_ms) * MS, true)
                }
                Output::ReleaseWrites => node.paused_until = 0,
                Output::InSync(Duty::Learn { epoch, settings }) => {
                    node.repl.feed.insync.learn_record(epoch, settings)
                }
                Output::InSync(Duty::BeginTerm(successor)) => {
                    let migrations = &mut engine.jobs.migrations;
                    if migrations.begin_term(self.hosts[host].clock(self.now), successor) && node.is_master()
                    {
                        note_records(node, self.now, migrations.records());
                    }
                    if successor != Successor::Member {
                        self.set_foreign_keys_aside(host);
                    }
                    self.shards.failovers += 1;
                }
                Output::InSync(Duty::Obey(order)) => self.obey(host, &order),
                other => unreachable!("{other:?} is for the driver"),
            }
        }
        if self.nodes[host].is_master() {
            self.shards.engines[host].jobs.migrations.inherit(self.hosts[host].clock(self.now));
        }
        if holds {
            self.input(host, Input::WritesHeld { offset: self.nodes[host].offset() });
        }
    }

    fn follow(&mut self, host: usize, master: NodeId, address: (String, u16)) {
        let is_replaced = self.nodes[host].is_master()
            && self.bus(host).is_some_and(|bus| bus.has_replaced(&master, &self.shards.engines[host].map));
        self.note_following(host, master, is_replaced);
        let node = &mut self.nodes[host];
        node.follow(self.now * MS, address, true);
        if !node.config.is_redis() {
            node.repl.set_master_node(master.to_string());
        }
        if is_replaced {
            node.repl.note_replaced();
        }
    }

    fn enter_shard(&mut self, host: usize) {
        let (engine, member) = (&self.shards.engines[host], self.nodes[host].member());
        let mut records = self.bus(host).into_iter().flat_map(|bus| &bus.insync.kept);
        let left = records.find(|(shard, _)| crate::insync::shard_number(**shard) == member.terms().shard);
        let was_member =
            left.and_then(|(_, kept)| kept.in_force()).is_some_and(|record| record.has(member.copy()));
        if was_member
            && engine.map.shard != member.terms().shard
            && engine.reported.is_some()
            && !engine.may_leave
        {
            self.checks.break_rule(self.now, format!("host {host} left its in-sync set by itself"));
        }
        let (engine, feed) = (&mut self.shards.engines[host], &mut self.nodes[host].repl.feed);
        let copy = feed.new_copy_id();
        feed.insync.enter_shard(engine.map.shard, copy);
        engine.may_leave = false;
    }

    fn obey(&mut self, host: usize, order: &Order) {
        let was_automatic = self.nodes[host].member().is_automatic();
        let obeyed = self.nodes[host].obey(self.now * MS, order);
        self.trace_engine(host, || format!("{order}: {obeyed:?}"));
        let (Step::Tell { settings, set, .. }, Ok(())) = (&order.step, obeyed) else { return };
        if was_automatic && !settings.is_on() && !self.shards.acts.have_ended_set {
            self.checks.break_rule(self.now, format!("host {host} is told the end of its set without cause"));
        }
        if set.replicas() > 0 {
            self.meet_doom(host);
        }
        let Some(bus) = self.bus(host) else { return };
        let keys = Vec::from_iter(
            self.keys_in(&bus.members[bus.me].slots).into_iter().map(|key| self.first_slot(key)),
        );
        let has_redis = bus.members.replicas_of(bus.me).any(|(_, node)| !node.refusals);
        if has_redis && bus.record().is_some_and(|record| record.is_first) {
            self.checks.break_rule(self.now, format!("host {host} has begun a set beside a Redis node"));
        }
        self.tell_engine(host, 1, Event::Command);
        let is_durable = self.sets().durable == 1.0;
        let loss =
            self.shards.chosen.remove(&order.copy).filter(|why| *why != Exception::PowerCut || !is_durable);
        if loss.is_some() {
            let is_elsewhere =
                |other: &usize| self.shards.engines[*other].map.shard != self.shards.engines[host].map.shard;
            let is_moving = (0..self.hosts.len())
                .filter(is_elsewhere)
                .any(|other| !self.recorded_slots(other).is_empty());
            // If a loss is accepted while slots move, even their owner is in doubt.
            self.shards.promise.is_over |= is_moving || self.has_slots_between_records();
            self.shards.losses += 1;
        }
        if let Some(why) = if settings.is_on() { loss } else { Some(Exception::NoSet) } {
            let node = &self.nodes[host];
            self.shards.promise.begin_anew(why, node.member().terms(), keys.into_iter(), &node.data);
        }
    }
}
