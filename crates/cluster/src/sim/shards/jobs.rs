//! The driver of an engine's migrations. The keys of a migration travel with its requests.

use std::collections::BTreeMap;
use std::rc::Rc;

use rand::RngExt;
use redoubt_simkit::time::MS;
use redoubt_simnode::{Chain, Node};
use redoubt_wire::slot_set::SlotSet;

use super::Event;
use crate::Ms;
use crate::id::NodeId;
use crate::migration::{
    Answer, Data, Host, Input, Mark, Migrations, Name, Next, Pending, Record, Request, Verb,
};
use crate::sim::world::World;

#[derive(Debug, Default)]
pub(super) struct Jobs {
    pub migrations: Migrations,
    /// The request whose answer each job awaits: its number, its verb, and its deadline.
    asked: BTreeMap<Name, (u64, Verb, Ms)>,
    /// The unanswered requests of other nodes, each with its sender's host and its number.
    pending: Vec<((usize, u64), Pending)>,
}

/// The records of migrations in a node's data.
pub(super) fn records_in(data: &redoubt_simnode::Data) -> &[Record] {
    data.note.as_ref().and_then(|note| note.downcast_ref::<Vec<Record>>()).map_or(&[], Vec::as_slice)
}

/// Puts `records` into a master's data.
pub(super) fn note_records(node: &mut Node, now: Ms, records: &[Record]) {
    node.change(now * MS, |data| data.note = Some(Rc::new(records.to_vec())));
    node.repl.feed.request_acks();
}

/// A data node as migrations see it.
struct View<'a> {
    node: &'a mut Node,
    now: Ms,
}

impl Data for View<'_> {
    fn is_master(&self) -> bool {
        self.node.is_master()
    }

    fn may_write(&self) -> bool {
        self.node.is_master() && !self.node.is_paused(self.now * MS) && !self.node.member().is_waiting()
    }

    fn note(&mut self, records: &[Record]) -> Mark {
        assert!(self.may_write());
        note_records(self.node, self.now, records);
        self.node.offset()
    }

    fn is_kept(&self, mark: Mark, replicas: usize) -> bool {
        self.node.repl.feed.count_acks(mark) >= replicas
    }

    fn is_kept_by_standby(&self, mark: Mark, nodes: usize) -> bool {
        self.node.repl.feed.has_standby_acked(mark, nodes)
    }

    fn lacks_zone(&self) -> bool {
        self.node.member().lacks_zone()
    }

    fn is_kept_by_set(&self, mark: Mark) -> bool {
        self.node.member().is_kept(mark)
    }

    fn first_with_keys(&self, slots: &SlotSet) -> Option<u16> {
        self.node.data.keys().filter(|slot| slots.contains(*slot)).min()
    }
}

impl World {
    /// Calls `act` with a host's migrations, after the engine has taken the orders of its bus.
    pub(super) fn with_migrations<R>(
        &mut self,
        host: usize,
        act: impl FnOnce(&mut Migrations, &mut Host<'_>) -> R,
    ) -> Option<R> {
        self.take_orders(host);
        let now = self.hosts[host].clock(self.now);
        let Some(crate::sim::machine::Machine::Ours(bus)) = &mut self.hosts[host].machine else {
            return None;
        };
        let data = &mut View { node: &mut self.nodes[host], now: now.ms };
        let migrations = &mut self.shards.engines[host].jobs.migrations;
        let result = act(migrations, &mut Host { bus, data, now, timeout_ms: 3000, pause_timeout_ms: 1000 });
        self.ask(host, |_, _| ());
        self.take_orders(host);
        Some(result)
    }

    /// The slots of the migrations that a host's data have a record of.
    pub(super) fn recorded_slots(&self, host: usize) -> SlotSet {
        records_in(&self.nodes[host].data).iter().flat_map(|record| record.slots.iter()).collect()
    }

    /// Gives a host's migrations the records in its data, if replication or a reset has changed those.
    pub(super) fn load_migrations(&mut self, host: usize) {
        let (node, migrations) = (&self.nodes[host], &mut self.shards.engines[host].jobs.migrations);
        let is_copy = !node.is_master() || node.data.changes.is_empty();
        if node.is_running() && is_copy && migrations.records() != records_in(&node.data) {
            migrations.load(records_in(&node.data).to_vec());
            self.with_migrations(host, |migrations, host| migrations.defend(host.bus));
        }
    }

    pub(super) fn take_request(
        &mut self,
        host: usize,
        from: (usize, u64),
        request: Request,
        values: Vec<(u16, Chain)>,
    ) {
        self.take_orders(host);
        let (now, jobs) = (self.hosts[host].clock(self.now), &mut self.shards.engines[host].jobs);
        let view = View { node: &mut self.nodes[host], now: now.ms };
        match jobs.migrations.receiving(request.name) {
            Ok(job) if !view.may_write() => job.fail(now, "paused"),
            Ok(_) => {
                for (slot, value) in values {
                    // The keys arrive in order, as on one connection, so an older request changes none.
                    if value.len() > view.node.data.value(slot).len() {
                        view.node.change(now.ms * MS, |data| data.set(slot, value.clone()));
                    }
                }
            }
            Err(_) => {}
        }
        jobs.pending.push((from, request.into()));
    }

    pub(super) fn take_answer(&mut self, host: usize, number: u64, answer: Answer) {
        let asked = &mut self.shards.engines[host].jobs.asked;
        let Some((name, (_, verb, _))) =
            asked.iter().find(|(_, asked)| asked.0 == number).map(|(name, asked)| (*name, *asked))
        else {
            return;
        };
        asked.remove(&name);
        self.trace_engine(host, || format!("{verb:?} of {name:?} is answered {answer:?}"));
        self.shards.migrations += u64::from(verb == Verb::Done);
        self.shards.has_handed_over |= answer == Answer::Taken || verb == Verb::Done;
        self.with_migrations(host, |all, host| {
            let is_synced = verb == Verb::Sync && answer == Answer::Ok;
            match (verb, answer) {
                (Verb::Save, Answer::Ok) => all.handle(host, name, Input::Saved(Ok(()))),
                (Verb::Save, Answer::Open) => {}
                (_, answer) => all.handle(host, name, Input::Answered(answer)),
            }
            if is_synced {
                all.handle(host, name, Input::CaughtUp);
            }
        });
    }

    /// Answers the requests that can be answered, and takes a step in each job.
    pub(super) fn drive_jobs(&mut self, host: usize) {
        for (from, mut pending) in std::mem::take(&mut self.shards.engines[host].jobs.pending) {
            match self.with_migrations(host, |all, host| all.answer(host, &mut pending)) {
                Some(Ok(answer)) => {
                    // A snapshot of this moment has the record "taken", long after the migration.
                    if answer == Answer::Taken && self.rng.random_bool(0.5) {
                        self.nodes[host].save();
                    }
                    if answer == Answer::Taken {
                        self.meet_doom(host);
                    }
                    let delay = self.latency();
                    self.tell_engine(from.0, delay, Event::Answer(host, from.1, answer));
                }
                // A request is given up when its sender has.
                _ if self.shards.engines[from.0].jobs.asked.values().all(|asked| asked.0 != from.1)
                    && self.now.is_multiple_of(3) => {}
                _ => self.shards.engines[host].jobs.pending.push((from, pending)),
            }
        }
        let names: Vec<Name> =
            self.shards.engines[host].jobs.migrations.jobs().iter().map(|job| job.name).collect();
        for name in names {
            match self.shards.engines[host].jobs.asked.get(&name) {
                Some(&(number, _, until)) if until <= self.now => {
                    self.take_answer(host, number, Answer::Refused("timeout".into()))
                }
                Some(_) => {}
                None => self.step_job(host, name),
            }
        }
    }

    fn step_job(&mut self, host: usize, name: Name) {
        let step = |all: &mut Migrations, host: &mut Host<'_>| match all.poll_output(host, name) {
            Next::Copy => all.job(name).map(|job| {
                let verb = if job.is_saved() { Verb::Sync } else { Verb::Save };
                Next::Ask(job.peer, job.request(verb, host.bus.id()).into())
            }),
            Next::Save => {
                all.handle(host, name, Input::Saved(Ok(())));
                None
            }
            next => Some(next),
        };
        match self.with_migrations(host, step).flatten() {
            Some(Next::Ask(to, request)) => self.send_request(host, to, *request),
            Some(Next::Delete(slots)) => self.drop_keys(host, &slots),
            _ => {}
        }
    }

    fn send_request(&mut self, host: usize, to: NodeId, request: Request) {
        self.shards.requests += 1;
        let (number, delay) = (self.shards.requests, self.latency());
        let carries_keys = matches!(request.verb, Verb::Save | Verb::Sync | Verb::Take);
        let keys = if carries_keys { self.keys_in(&request.slots) } else { Vec::new() };
        let values = keys.into_iter().map(|key| (self.first_slot(key), self.value(host, key))).collect();
        let engine = &mut self.shards.engines[host];
        engine.jobs.asked.insert(request.name, (number, request.verb, self.now + self.plan.node_timeout_ms));
        let ip = engine.map.endpoint(to).map(|node| node.ip.clone());
        if let Some(to) = ip.and_then(|ip| self.host_at(&ip)) {
            if request.verb == Verb::Take {
                self.plan_ambush(host, 0.15, 0);
                self.plan_ambush(to, 0.25, delay);
            }
            self.tell_engine(to, delay, Event::Request(host, number, request, values));
        }
    }
}
