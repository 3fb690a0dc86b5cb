//! The driver of an engine's migrations. The keys of a migration travel with its requests.

use std::collections::BTreeMap;

use rand::RngExt;
use redoubt_insync::Member;
use redoubt_wire::slot_set::SlotSet;

use super::Event;
use super::links::Feed;
use super::promise::Chain;
use super::store::{Dataset, Store};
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

/// The parts of an engine that migrations see.
struct View<'a> {
    dataset: &'a mut Dataset,
    member: &'a Member,
    feeds: &'a BTreeMap<usize, Feed>,
    /// The hosts at the other site.
    standby: std::ops::Range<usize>,
    is_master: bool,
    is_paused: bool,
    first_slots: Vec<u16>,
}

impl Data for View<'_> {
    fn is_master(&self) -> bool {
        self.is_master
    }

    fn may_write(&self) -> bool {
        self.is_master && !self.is_paused && !self.member.is_waiting()
    }

    fn note(&mut self, records: &[Record]) -> Mark {
        assert!(self.may_write());
        self.dataset.records = records.to_vec();
        self.dataset.stream.grow();
        self.dataset.offset()
    }

    fn is_kept(&self, mark: Mark, replicas: usize) -> bool {
        self.feeds.values().filter(|feed| feed.acknowledged.0 >= mark).count() >= replicas
    }

    fn is_kept_by_standby(&self, mark: Mark, nodes: usize) -> bool {
        self.feeds.range(self.standby.clone()).filter(|(_, feed)| feed.acknowledged.0 >= mark).count()
            >= nodes
    }

    fn lacks_zone(&self) -> bool {
        self.member.lacks_zone()
    }

    fn is_kept_by_set(&self, mark: Mark) -> bool {
        self.member.is_kept(mark)
    }

    fn first_with_keys(&self, slots: &SlotSet) -> Option<u16> {
        let mut keys = self.first_slots.iter().zip(&self.dataset.values);
        keys.find(|(slot, value)| slots.contains(**slot) && value.len() > 0).map(|(slot, _)| *slot)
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
        let first_slots = (0..self.shards.keys.len()).map(|key| self.first_slot(key)).collect();
        let (now, all) = (self.hosts[host].clock(self.now), self.plan.nodes());
        let standby = if self.plan.site_of(host) == 0 { all / 2..all } else { 0..all / 2 };
        let Some(crate::sim::machine::Machine::Ours(bus)) = &mut self.hosts[host].machine else {
            return None;
        };
        let Store { jobs, dataset, member, feeds, master, paused_until, .. } = &mut self.shards.stores[host];
        let (is_master, is_paused) = (master.is_none(), *paused_until > now.ms);
        let data = &mut View { dataset, member, feeds, standby, is_master, is_paused, first_slots };
        let result =
            act(&mut jobs.migrations, &mut Host { bus, data, now, timeout_ms: 3000, pause_timeout_ms: 1000 });
        self.ask(host, |_, _| ());
        self.take_orders(host);
        Some(result)
    }

    pub(super) fn take_request(
        &mut self,
        host: usize,
        from: (usize, u64),
        request: Request,
        values: Vec<(usize, Chain)>,
    ) {
        self.take_orders(host);
        let (now, store) = (self.hosts[host].clock(self.now), &mut self.shards.stores[host]);
        if let Ok(job) = store.jobs.migrations.receiving(request.name) {
            if store.paused_until > now.ms || store.master.is_some() || store.member.is_waiting() {
                job.fail(now, "paused");
            } else {
                // The keys arrive in order, as on one connection, so an older request changes none.
                let is_newer = |(key, value): &(usize, Chain)| value.len() > store.dataset.values[*key].len();
                let newer: Vec<_> = values.into_iter().filter(is_newer).collect();
                newer.into_iter().for_each(|(key, value)| store.dataset.set(key, value));
            }
        }
        store.jobs.pending.push((from, request.into()));
    }

    pub(super) fn take_answer(&mut self, host: usize, number: u64, answer: Answer) {
        let asked = &mut self.shards.stores[host].jobs.asked;
        let Some((name, (_, verb, _))) =
            asked.iter().find(|(_, asked)| asked.0 == number).map(|(name, asked)| (*name, *asked))
        else {
            return;
        };
        asked.remove(&name);
        self.trace_engine(host, || format!("{verb:?} of {name:?} is answered {answer:?}"));
        self.shards.promise.migrations += u64::from(verb == Verb::Done);
        self.shards.promise.has_handed_over |= answer == Answer::Taken || verb == Verb::Done;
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
        for (from, mut pending) in std::mem::take(&mut self.shards.stores[host].jobs.pending) {
            match self.with_migrations(host, |all, host| all.answer(host, &mut pending)) {
                Some(Ok(answer)) => {
                    // A snapshot of this moment has the record "taken", long after the migration.
                    if answer == Answer::Taken && self.rng.random_bool(0.5) {
                        let store = &mut self.shards.stores[host];
                        store.files.dataset = store.dataset.clone();
                    }
                    if answer == Answer::Taken {
                        self.meet_doom(host);
                    }
                    let delay = self.latency();
                    self.tell_engine(from.0, delay, Event::Answer(host, from.1, answer));
                }
                // A request is given up when its sender has.
                _ if self.shards.stores[from.0].jobs.asked.values().all(|asked| asked.0 != from.1)
                    && self.now.is_multiple_of(3) => {}
                _ => self.shards.stores[host].jobs.pending.push((from, pending)),
            }
        }
        let names: Vec<Name> =
            self.shards.stores[host].jobs.migrations.jobs().iter().map(|job| job.name).collect();
        for name in names {
            match self.shards.stores[host].jobs.asked.get(&name) {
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
        let (number, delay) = (self.fresh_number(), self.latency());
        let carries_keys = matches!(request.verb, Verb::Save | Verb::Sync | Verb::Take);
        let keys = if carries_keys { self.keys_in(&request.slots) } else { Vec::new() };
        let store = &mut self.shards.stores[host];
        store.jobs.asked.insert(request.name, (number, request.verb, self.now + self.plan.node_timeout_ms));
        let values = keys.into_iter().map(|key| (key, store.dataset.values[key].clone())).collect();
        let ip = store.map.endpoint(to).map(|node| node.ip.clone());
        if let Some(to) = ip.and_then(|ip| self.host_at(&ip)) {
            if request.verb == Verb::Take {
                self.plan_ambush(host, 0.15, 0);
                self.plan_ambush(to, 0.25, delay);
            }
            self.tell_engine(to, delay, Event::Request(host, number, request, values));
        }
    }
}
