//! A node's engine: its data, the real state machines of the in-sync set and of migrations, and its files.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rand::RngExt;
use redoubt_insync::start::{Fault, Origin};
use redoubt_insync::{
    self as insync, CopyId, Facts, Member, Order, Settings, Sickness, Step, Summary, Terms,
};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::Event;
use super::alone::Syncs;
use super::jobs::Jobs;
use super::links::{Feed, Uplink};
use super::promise::{Chain, Reply};
use crate::id::NodeId;
use crate::insync::{Duty, Records, Successor};
use crate::message::Text;
use crate::migration::{Record, Service};
use crate::sim::world::World;
use crate::slot_map::SlotMap;
use crate::{Input, Ms, NEVER, Output};

/// A master looks at its replicas no more often than this while nothing is due. The ticks serve for that.
const SOONEST_LOOK_MS: Ms = 37;

/// A dataset, with the stream that has led to it.
#[derive(Clone, Debug, Default)]
pub(in crate::sim) struct Dataset {
    pub stream: Chain,
    pub values: Vec<Chain>,
    /// The offset after each key's last change on this node.
    pub changed_at: Vec<u64>,
    pub records: Vec<Record>,
    /// The stream's last heartbeat.
    pub beat: insync::Beat,
}

/// The files of a node, besides `nodes.conf`.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub directives: Settings,
    pub dataset: Dataset,
    /// The terms in `dump.rdb.insync`.
    pub terms: Terms,
    /// The copy that the claim in that file names, or the mark of a node that was killed.
    pub claim: Option<CopyId>,
    /// The claim that a master has written in order to be alone. It becomes `claim` when the node ends.
    pub claim_alone: Option<CopyId>,
    /// The copy that `dataset` is the append-only file of, if that file is sound.
    pub file_of: Option<CopyId>,
    /// `nodes.conf.insync`, and a write of it that is in progress.
    pub records: String,
    writing: Option<String>,
    /// The host has booted since the claim was last confirmed.
    pub has_rebooted: bool,
    /// The damage at which the next load stops.
    pub fault: Option<Fault>,
    /// The next start is a declared restore.
    pub is_restore: bool,
}

#[derive(Debug)]
pub(super) struct Store {
    pub files: Files,
    /// The node's disk has everything that it acknowledges.
    pub is_durable: bool,
    /// The node writes everything to an append-only file before it acknowledges, but syncs only now and then.
    pub has_file: bool,
    pub syncs: Syncs,
    /// When the timer of `member` fires.
    pub timer_at: Option<Ms>,
    pub member: Member,
    pub dataset: Dataset,
    /// The id and the address of the master, on a replica.
    pub master: Option<(NodeId, Text)>,
    pub uplink: Uplink,
    pub feeds: BTreeMap<usize, Feed>,
    pub jobs: Jobs,
    pub map: Arc<SlotMap>,
    pub paused_until: Ms,
    /// A long command keeps the engine from everything else until then.
    pub busy_until: Ms,
    /// The node's clients only read until then, so that no write holds their replies up.
    pub reads_until: Ms,
    /// This master dies when it is next told a set with a replica, or has taken slots.
    pub is_doomed: bool,
    /// The operator has told this node to leave its shard.
    pub may_leave: bool,
    orders: VecDeque<Output>,
    /// The replies that wait for the set, each with its place.
    pub waiting: Vec<(u64, Reply)>,
    /// The replies that wait for their fate, each with the time at which it is given up.
    pub doubts: Vec<(Ms, Reply)>,
    reported: Option<Summary>,
    loaded_offset: u64,
}

impl Dataset {
    pub fn empty(keys: usize) -> Dataset {
        Dataset { values: vec![Chain::default(); keys], changed_at: vec![0; keys], ..Dataset::default() }
    }

    pub fn offset(&self) -> u64 {
        self.stream.len()
    }

    pub fn set(&mut self, key: usize, value: Chain) {
        self.values[key] = value;
        self.stream.grow();
        self.changed_at[key] = self.offset();
    }
}

impl Store {
    pub fn new(keys: usize, directives: Settings, is_durable: bool) -> Store {
        Store::started(
            Files { directives, dataset: Dataset::empty(keys), ..Files::default() },
            is_durable,
            false,
        )
    }

    fn started(files: Files, is_durable: bool, has_file: bool) -> Store {
        Store {
            member: Member::new(0, CopyId(0), false, files.directives, files.terms),
            dataset: files.dataset.clone(),
            files,
            is_durable,
            has_file,
            syncs: Syncs::default(),
            timer_at: None,
            master: None,
            uplink: Uplink::default(),
            feeds: BTreeMap::new(),
            jobs: Jobs::default(),
            map: Arc::default(),
            paused_until: 0,
            busy_until: 0,
            reads_until: 0,
            is_doomed: false,
            may_leave: false,
            orders: VecDeque::new(),
            waiting: Vec::new(),
            doubts: Vec::new(),
            reported: None,
            loaded_offset: 0,
        }
    }

    /// Whether this node routes the commands for a slot to itself.
    pub fn is_routed_here(&self, slot: u16) -> bool {
        let service = self.jobs.migrations.services().find(|(slots, _)| slots.contains(slot));
        self.master.is_none()
            && self.map.ok
            && service.map_or(self.map.is_mine(slot), |(_, service)| service == Service::Here)
    }
}

impl World {
    pub(super) fn fresh_copy(&mut self) -> CopyId {
        // The second half is scattered. With small numbers, the changes of three power cuts could cancel each other.
        let number = self.fresh_number();
        CopyId((number << 32) | (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32))
    }

    pub(super) fn first_slot(&self, key: usize) -> u16 {
        let part = SLOT_COUNT / self.plan.masters as u16;
        (key / 2) as u16 * part + (key % 2) as u16 * (part / 2)
    }

    /// The keys that lie in `slots`.
    pub(super) fn keys_in(&self, slots: &SlotSet) -> Vec<usize> {
        (0..self.shards.keys.len()).filter(|key| slots.contains(self.first_slot(*key))).collect()
    }

    /// Starts a host's engine from its files, before the first outputs of its bus are carried out.
    pub(in crate::sim) fn start_engine(&mut self, host: usize) {
        let Some(is_master) = self.bus(host).map(|bus| bus.master_id().is_none()) else { return };
        let (fresh, sets) = (self.fresh_copy(), self.sets());
        let is_far = self.rng.random_bool(sets.slow_links);
        let store = &mut self.shards.stores[host];
        *store = Store::started(std::mem::take(&mut store.files), store.is_durable, store.has_file);
        let start = store.conclude_start(sets.mistake);
        let copy = start.origin.copy(fresh).unwrap_or(fresh);
        store.files.file_of = store.files.file_of.filter(|_| start.origin != Origin::New).map(|_| copy);
        self.shards.returned_files.extend(matches!(start.origin, Origin::FileOf(_)).then_some(copy));
        store.files.claim_alone.take_if(|_| start.ends_claim);
        store.member = Member::new(self.now, copy, is_master, store.files.directives, store.files.terms);
        store.member.set_data_epoch(store.dataset.beat.terms.epoch);
        store.member.set_zone(&self.plan.zone(host), 1);
        if is_far {
            store.uplink.lag_ms = self.plan.node_timeout_ms / 10;
        }
        if let Some(mistake) = sets.mistake {
            store.member.plant(mistake);
        }
        store.member.start_as(&start, fresh);
        if std::mem::take(&mut store.files.is_restore) {
            store.member.declare_restore();
            self.shards.promise.chosen.insert(store.member.copy());
        }
        store.jobs.migrations.load(store.dataset.records.clone());
        let text = &store.files.records;
        let records =
            (!text.is_empty()).then(|| Records::parse(text).expect("what a node writes can be read"));
        self.ask(host, |bus, now| records.into_iter().for_each(|records| bus.load_records(now, records)));
        self.take_orders(host);
        let store = &self.shards.stores[host];
        let is_visible = |key: &usize| {
            let is_recorded =
                store.dataset.records.iter().any(|record| record.slots.contains(self.first_slot(*key)));
            store.dataset.values[*key].len() > 0 && !is_recorded
        };
        let occupied =
            (0..self.shards.keys.len()).filter(is_visible).map(|key| self.first_slot(key)).collect();
        let foreign = self.ask(host, |bus, now| bus.data_loaded(now, &occupied));
        self.drop_keys(host, &foreign.unwrap_or_default());
        self.settle_engine(host);
    }

    /// Leaves a killed host's files as its next start finds them.
    pub(in crate::sim) fn stop_engine(&mut self, host: usize, has_power: bool, reached_disk: bool) {
        let is_spared = self.is_last_member(host) && !self.rng.random_bool(self.sets().reckless);
        let is_ill = self.is_ill(host);
        let has_file = self.shards.stores[host].has_file && !is_ill;
        let saves = if has_file { has_power } else { self.rng.random_bool(0.2) || is_spared };
        if has_power {
            self.close_links(host);
        }
        let store = &mut self.shards.stores[host];
        let files = &mut store.files;
        if let Some(text) = files.writing.take().filter(|_| reached_disk) {
            files.records = text;
        }
        (files.terms, files.claim) =
            (Some(store.member.terms()).filter(|terms| terms.epoch > 0).unwrap_or_default(), None);
        files.file_of.take_if(|copy| is_ill || *copy != store.member.copy());
        if store.is_durable || saves {
            files.dataset = store.dataset.clone();
            files.file_of = has_file.then(|| store.member.copy());
            files.claim = store.member.is_on().then(|| store.member.copy());
        }
        // A snapshot proves its own length.
        let is_open_ended = store.is_durable || has_file;
        files.has_rebooted = is_open_ended && (!has_power || store.member.has_rebooted());
        store.leave_claim(reached_disk && !is_ill);
    }

    /// Takes those outputs of a host's bus that concern the engine or its files, and returns the others.
    pub(in crate::sim) fn pass_to_engine(&mut self, host: usize, output: Output) -> Option<Output> {
        match output {
            Output::PersistRecords { text } => {
                let delay = self.begin_write(host, 50..1000);
                self.shards.stores[host].files.writing = Some(text);
                self.plan_ambush(host, 0.02, delay);
                self.tell_engine(host, delay, Event::Written { error: self.disk_fails(host) });
            }
            Output::Connect { .. }
            | Output::Close { .. }
            | Output::Send { .. }
            | Output::Persist { .. }
            | Output::Probe { .. }
            | Output::WatchHost { .. }
            | Output::Record(_)
            | Output::Log(_) => {
                return Some(output);
            }
            Output::Deliver { .. } => {}
            order => {
                if self.shards.stores[host].orders.is_empty() {
                    let delay = self.rng.random_range(0..=1);
                    self.tell_engine(host, delay, Event::Orders);
                }
                self.check_order(host, &order);
                self.shards.stores[host].orders.push_back(order);
            }
        }
        None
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
            self.shards.promise.chosen.insert(*copy);
            self.shards.promise.recoveries += 1;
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

    pub(super) fn records_written(&mut self, host: usize, error: bool) {
        let files = &mut self.shards.stores[host].files;
        if let Some(text) = files.writing.take().filter(|_| !error) {
            files.records = text;
        }
        self.input(
            host,
            Input::RecordsPersisted(if error { Err("No space left on device".into()) } else { Ok(()) }),
        );
    }

    pub(super) fn take_orders(&mut self, host: usize) {
        let mut holds = false;
        while let Some(order) = self.shards.stores[host].orders.pop_front() {
            let store = &mut self.shards.stores[host];
            match order {
                Output::Route(map) => {
                    if std::mem::replace(&mut store.map, map).shard != store.map.shard {
                        self.enter_shard(host);
                    }
                }
                Output::Follow { node, ip, port } => self.follow(host, node, self.plan.place(ip, port)),
                Output::Promote => self.promote(host),
                Output::DropData => self.drop_data(host),
                Output::DropKeys { slots } => {
                    let recorded = store
                        .dataset
                        .records
                        .iter()
                        .fold(SlotSet::clone(&slots), |left, record| left.without(&record.slots));
                    self.drop_keys(host, &recorded);
                }
                Output::HoldWrites { for_ms } => (store.paused_until, holds) = (self.now + for_ms, true),
                Output::ReleaseWrites => store.paused_until = 0,
                Output::InSync(Duty::Learn { epoch, settings }) => store.member.learn_record(epoch, settings),
                Output::InSync(Duty::BeginTerm(successor)) => {
                    if store.jobs.migrations.begin_term(self.hosts[host].clock(self.now), successor) {
                        store.dataset.records = store.jobs.migrations.records().to_vec();
                        store.dataset.stream.grow();
                    }
                    if successor != Successor::Member {
                        self.set_foreign_keys_aside(host);
                    }
                    self.shards.promise.failovers += 1;
                }
                Output::InSync(Duty::Obey(order)) => self.obey(host, &order),
                other => unreachable!("{other:?} is for the driver"),
            }
        }
        if self.shards.stores[host].master.is_none() {
            self.shards.stores[host].jobs.migrations.inherit(self.hosts[host].clock(self.now));
        }
        if holds {
            self.input(host, Input::WritesHeld { offset: self.shards.stores[host].dataset.offset() });
        }
    }

    fn enter_shard(&mut self, host: usize) {
        let (copy, store) = (self.fresh_copy(), &self.shards.stores[host]);
        let mut records = self.bus(host).into_iter().flat_map(|bus| &bus.insync.kept);
        let left =
            records.find(|(shard, _)| crate::insync::shard_number(**shard) == store.member.terms().shard);
        let was_member =
            left.and_then(|(_, kept)| kept.in_force()).is_some_and(|record| record.has(store.member.copy()));
        if was_member
            && store.map.shard != store.member.terms().shard
            && store.reported.is_some()
            && !store.may_leave
        {
            self.checks.break_rule(self.now, format!("host {host} left its in-sync set by itself"));
        }
        let store = &mut self.shards.stores[host];
        store.member.enter_shard(store.map.shard, copy);
        store.may_leave = false;
    }

    fn obey(&mut self, host: usize, order: &Order) {
        let store = &mut self.shards.stores[host];
        let obeyed = store.member.obey(self.now, store.dataset.offset(), order);
        let shard = store.map.shard;
        self.trace_engine(host, || format!("{order}: {obeyed:?}"));
        match (&order.step, obeyed) {
            (Step::Ask(..), Ok(())) => self.promote(host),
            (Step::Tell { settings, set, .. }, Ok(())) => {
                if set.replicas() > 0 {
                    self.meet_doom(host);
                }
                let Some(bus) = self.bus(host) else { return };
                let keys = self.keys_in(&bus.members[bus.me].slots);
                let has_redis = bus.members.replicas_of(bus.me).any(|(_, node)| !node.refusals);
                if has_redis && bus.record().is_some_and(|record| record.is_first) {
                    self.checks
                        .break_rule(self.now, format!("host {host} has begun a set beside a Redis node"));
                }
                self.tell_engine(host, 1, Event::Command);
                let is_loss = self.shards.promise.chosen.remove(&order.copy);
                if is_loss {
                    let mut others = self.shards.stores.iter().filter(|store| store.map.shard != shard);
                    let is_moving = others.any(|store| !store.dataset.records.is_empty());
                    self.shards.promise.is_over |= is_moving || self.has_slots_between_records();
                    self.shards.promise.losses += 1;
                }
                if is_loss || !settings.is_on() {
                    self.shards.promise.end(shard, order.epoch, keys.into_iter());
                }
            }
            _ => {}
        }
    }

    fn follow(&mut self, host: usize, node: NodeId, ip: Text) {
        let store = &mut self.shards.stores[host];
        store.uplink.retry_at = 0;
        if store.master.is_none() {
            store.member.demoted();
        }
        if store.master.replace((node, ip.clone())) != Some((node, ip)) {
            self.close_links(host);
        }
    }

    fn promote(&mut self, host: usize) {
        let store = &mut self.shards.stores[host];
        if store.master.take().is_some() {
            store.member.promoted();
            self.close_links(host);
        }
    }

    /// Drops a node's data, for a full synchronisation or a reset.
    pub(super) fn drop_data(&mut self, host: usize) {
        let (copy, keys) = (self.fresh_copy(), self.shards.keys.len());
        let store = &mut self.shards.stores[host];
        store.member.replace_copy(copy);
        store.member.set_data_epoch(0);
        (store.dataset, store.syncs, store.files.claim_alone) =
            (Dataset::empty(keys), Syncs::default(), None);
        let had_records = !store.jobs.migrations.records().is_empty();
        store.jobs.migrations.load(Vec::new());
        if had_records {
            self.with_migrations(host, |migrations, host| migrations.defend(host.bus));
        }
        self.trace_engine(host, || format!("drops its data for copy {copy}"));
    }

    pub(super) fn drop_keys(&mut self, host: usize, slots: &SlotSet) {
        for key in self.keys_in(slots) {
            let dataset = &mut self.shards.stores[host].dataset;
            if dataset.values[key].len() > 0 {
                dataset.set(key, Chain::default());
            }
        }
    }

    /// Sends a client's read or write to a node, for one of the keys that it takes for its own.
    pub(super) fn run_command(&mut self, host: usize) {
        let store = &self.shards.stores[host];
        let is_blocked = self.hosts[host].port_blocked_until > self.now;
        if is_blocked || store.master.is_some() || store.member.may_serve().is_err() {
            return;
        }
        let (count, from) = (self.shards.keys.len(), self.rng.random_range(0..self.shards.keys.len()));
        let mut keys = (0..count).map(|at| (from + at) % count);
        let Some(key) = keys.find(|key| store.is_routed_here(self.first_slot(*key))) else { return };
        let (is_ill, has_plain_reads) = (self.is_ill(host), self.sets().has_plain_reads);
        let store = &mut self.shards.stores[host];
        let is_paused = store.paused_until > self.now;
        if is_paused && store.member.has_yielded() {
            return;
        }
        let may_write =
            !is_paused && store.reads_until <= self.now && store.member.may_write(|| self.now).is_ok();
        let writes = may_write && !is_ill && self.rng.random_bool(0.6);
        if writes {
            let mut value = store.dataset.values[key].clone();
            value.grow();
            store.dataset.set(key, value);
        }
        let terms = store.member.terms();
        let record = store.member.replies_wait().then_some((terms.shard, terms.epoch));
        let mut reply = self.shards.promise.reply(key, &store.dataset.values[key], record);
        reply.written = (writes && record.is_some()).then(|| store.dataset.stream.clone());
        let (end, changed_at) = (store.dataset.offset(), store.dataset.changed_at[key]);
        let place = match record {
            Some(_) if has_plain_reads => store.member.place_of_read(self.now, end, changed_at),
            Some(_) => store.member.place_of_reply(self.now, end),
            None => 0,
        };
        if record.is_none() || store.member.is_kept(place) {
            self.send_reply(host, reply);
        } else {
            store.waiting.push((place, reply));
        }
    }

    pub(super) fn send_reply(&mut self, host: usize, mut reply: Reply) {
        self.shards.told_of.extend(reply.written.take());
        if let Err(rule) = self.shards.promise.send(reply) {
            self.checks.break_rule(self.now, format!("on host {host} {rule}"));
        }
    }

    /// Does what the real engine does after each batch.
    pub(super) fn settle_engine(&mut self, host: usize) {
        if self.bus(host).is_none() || self.disk_hangs(host) {
            return;
        }
        self.take_orders(host);
        self.drive_jobs(host);
        let sickness = self.feels_ill(host).then_some(Sickness::DiskFails);
        self.shards.stores[host].member.set_sickness(sickness);
        self.update_member(host);
        while let Some(output) = self.shards.stores[host].member.poll_output() {
            let store = &mut self.shards.stores[host];
            match output {
                insync::Output::Kept(kept) => {
                    let replies: Vec<_> = store.waiting.extract_if(.., |(place, _)| *place <= kept).collect();
                    replies.into_iter().for_each(|(_, reply)| self.send_reply(host, reply));
                }
                insync::Output::Void => self.void_replies(host),
                insync::Output::Beat(beat) if store.master.is_none() => {
                    store.dataset.beat = beat;
                    store.dataset.stream.grow();
                    self.update_member(host);
                }
                insync::Output::Adopt(settings) => store.files.directives = settings,
                insync::Output::Notice(text) | insync::Output::Warning(text) => self.note(host, &text),
                _ => {}
            }
        }
        let store = &self.shards.stores[host];
        self.settle_doubts(host, &store.dataset.stream.clone(), store.member.vouched());
        self.feed_replicas(host);
        self.set_timer(host);
        let store = &mut self.shards.stores[host];
        let (offset, master_heard_at) = match (&store.master, store.uplink.heard_at) {
            (None, _) => (store.dataset.offset(), NEVER),
            (_, heard_at) => heard_at.map_or((0, NEVER), |at| (store.dataset.offset(), at)),
        };
        let summary = Some(store.member.summary());
        let is_news = std::mem::replace(&mut store.reported, summary.clone()) != summary;
        let loaded = store.dataset.offset() - offset;
        let has_loaded = std::mem::replace(&mut store.loaded_offset, loaded) != loaded;
        self.ask(host, |bus, now| {
            bus.handle(now, Input::Replication { offset, master_heard_at });
            if has_loaded {
                bus.set_loaded_offset(now, loaded);
            }
            if is_news {
                bus.set_summary(now, summary);
            }
        });
    }

    /// Wakes a host's engine if its part in the set has something to do before the next tick.
    fn set_timer(&mut self, host: usize) {
        let store = &mut self.shards.stores[host];
        let Some(delay) = store.member.tick_ms(self.now).filter(|delay| *delay < SOONEST_LOOK_MS) else {
            return;
        };
        if store.timer_at.is_none_or(|at| at > self.now + delay) {
            store.timer_at = Some(self.now + delay);
            self.tell_engine(host, delay, Event::Timer);
        }
    }

    fn update_member(&mut self, host: usize) {
        self.drive_file(host);
        let Store { member, feeds, dataset, paused_until, .. } = &mut self.shards.stores[host];
        let links: Vec<_> = feeds.values().filter_map(Feed::link).collect();
        member.update(
            self.now,
            &Facts { end: dataset.offset(), paused: *paused_until > self.now, links: &links },
        );
        self.drive_file(host);
    }

    pub(super) fn trace_engine(&self, host: usize, text: impl FnOnce() -> String) {
        if self.trace {
            self.note(host, &text());
        }
    }
}
