//! The simulated cluster: its network, the drivers of its nodes, its clients, and the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use rand::RngExt;
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_simkit::network::InOrder;
use redoubt_simkit::queue::Queue;

use super::node::{Dataset, Node, SLOT};
use super::{Blow, Fault};
use crate::id::NodeId;
use crate::migration::{self, Answer, Mark, Name, Next, Phase, Request, Verb};
use crate::mistakes::{Mistake, Planted};
use crate::nodes_conf::NodesConf;
use crate::sim::plan::{Plan, id, ip};
use crate::{Cluster, Command, ConnId, Input, Ms, Now, Output, Takeover};

/// The initial masters of the source and target shards.
pub const SOURCE: usize = 0;
pub const TARGET: usize = 1;
/// The number of shards. The three besides source and target are a majority, so both of those masters can be replaced
/// at once.
const SHARDS: usize = 5;
/// The time at which the migration begins. Masters serve only two seconds after their start.
const BEGIN_MS: Ms = 2100;
const END_MS: Ms = 40_000;

/// An outgoing channel of a host. Messages on one channel arrive in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Channel {
    Bus,
    Stream,
    /// The connection that carries the keys.
    Keys,
    /// Connections that are opened for a single request.
    Questions,
    Disk,
}

enum Event {
    Bus(Input),
    Written(u64, String),
    Saved(Name, Dataset),
    Stream(Dataset),
    Ack(Mark),
    /// A request, with its number and the writes that precede it on its connection.
    Request(u64, Request, BTreeSet<u32>),
    Answer(u64, Answer),
    Fault(Fault),
    Start(Dataset),
}

pub struct World {
    pub traces: bool,
    /// The longest virtual time in which no node served the slot, since the migration began.
    pub longest_outage_ms: Ms,
    served_at: Ms,
    rng: Xoshiro256PlusPlus,
    plan: Plan,
    planted: Option<Mistake>,
    now: Now,
    nodes: Vec<Node>,
    /// The scheduled events, each preceded by its sending and its receiving host.
    events: Queue<(usize, usize, Event)>,
    channels: BTreeMap<(usize, Channel), InOrder>,
    /// The other end of each connection of the bus.
    ends: BTreeMap<(usize, ConnId), (usize, ConnId)>,
    blows: Vec<Blow>,
    /// The time until which a fault is in effect.
    troubled_until: Ms,
    waits_for_replicas: bool,
    /// A master without a replica may return with an older snapshot.
    loses_recent_writes: bool,
    acknowledged: BTreeSet<u32>,
}

impl World {
    pub fn new(rng: Xoshiro256PlusPlus, replicas: usize, blows: &[Blow], planted: Option<Mistake>) -> World {
        let forgets = |blow: &Blow| matches!(blow.3, Fault::OldSnapshot(_));
        let replaces = |blow: &Blow| forgets(blow) || matches!(blow.3, Fault::Crash(_) | Fault::Freeze(_));
        let mut world = World {
            traces: false,
            longest_outage_ms: 0,
            served_at: BEGIN_MS,
            rng,
            plan: Plan::small(SHARDS, replicas),
            planted,
            now: Now::default(),
            nodes: Vec::new(),
            events: Queue::default(),
            channels: BTreeMap::new(),
            ends: BTreeMap::new(),
            blows: blows.to_vec(),
            troubled_until: BEGIN_MS,
            waits_for_replicas: replicas > 0 && blows.iter().any(replaces),
            loses_recent_writes: replicas == 0 && blows.iter().any(forgets),
            acknowledged: BTreeSet::new(),
        };
        for (host, file) in world.plan.files().into_iter().enumerate() {
            let node = world.start(host, file, Dataset::default());
            world.nodes.push(node);
        }
        world
    }

    /// Makes the target a new shard that has no slots yet.
    pub fn with_new_target(mut self) -> World {
        for host in 0..self.nodes.len() {
            let mut conf = NodesConf::parse(&self.nodes[host].file, false).unwrap();
            let slots = std::mem::take(&mut conf.nodes[TARGET].slots);
            conf.nodes[TARGET + 1].slots.extend(&slots);
            self.nodes[host] = self.start(host, conf.to_text(), Dataset::default());
        }
        self
    }

    fn start(&mut self, host: usize, file: String, mut dataset: Dataset) -> Node {
        let conf = NodesConf::parse(&file, false).unwrap();
        let mut bus = Cluster::new(self.plan.config(host), Some(conf), self.rng.random(), self.now);
        bus.planted = Planted::new(self.planted);
        let has_visible_keys = !dataset.writes.is_empty() && dataset.records.is_empty();
        if has_visible_keys && !bus.data_loaded(self.now, &[SLOT].into_iter().collect()).is_empty() {
            dataset.writes.clear();
            dataset.offset += 1;
        }
        Node::new(bus, file, dataset)
    }

    /// Returns the shard that has the slot in the end, or the rule that was broken.
    pub fn run(&mut self) -> Result<usize, String> {
        for ms in 0..END_MS {
            self.now = Now { ms, unix_ms: 1_700_000_000_000 + ms };
            if ms == BEGIN_MS {
                self.nodes.iter_mut().for_each(|node| node.snapshot = node.store.dataset.clone());
                let slots = [SLOT].into_iter().collect();
                match self.rng.random() {
                    true => {
                        _ = self.nodes[SOURCE]
                            .with(self.now, |all, host| all.export(host, vec![(id(TARGET), slots)]))?
                    }
                    false => _ = self.nodes[TARGET].with(self.now, |all, host| all.import(host, slots))?,
                }
            }
            while let Some(entry) = self.events.pop_due(ms) {
                let (from, to, _) = entry.event;
                match self.nodes[to].frozen_until {
                    thaw if thaw > ms => self.events.postpone(entry, thaw),
                    _ => self.arrive(from, to, entry.event.2),
                }
            }
            for host in 0..self.nodes.len() {
                if self.runs(host) {
                    self.drive(host);
                }
            }
            self.write().map_err(|rule| format!("at {ms} ms {rule}"))?;
            if ms > self.troubled_until + 100
                && ms % 50 == 0
                && let Ok(shard) = self.settled()
            {
                return Ok(shard);
            }
        }
        self.settled()
    }

    fn runs(&self, host: usize) -> bool {
        self.nodes[host].is_up && self.nodes[host].frozen_until <= self.now.ms
    }

    /// Simulates a client's write at every node that serves the slot.
    fn write(&mut self) -> Result<(), String> {
        let serving: Vec<usize> =
            (0..self.nodes.len()).filter(|host| self.runs(*host) && self.nodes[*host].serves()).collect();
        let host = match serving[..] {
            [] => return Ok(()),
            [host] => host,
            _ => return Err(format!("hosts {serving:?} serve the slot")),
        };
        self.longest_outage_ms = self.longest_outage_ms.max(self.now.ms.saturating_sub(self.served_at));
        self.served_at = self.now.ms;
        // Write often around the handover, and seldom at other times.
        if self.now.ms.abs_diff(BEGIN_MS + 40) > 60 && !self.now.ms.is_multiple_of(25) {
            return Ok(());
        }
        let Node { store, unconfirmed, .. } = &mut self.nodes[host];
        if let Some(lost) = self.acknowledged.difference(&store.dataset.writes).next() {
            return Err(format!("host {host} serves the slot without write {lost}"));
        }
        let write = self.now.ms as u32;
        store.dataset.writes.insert(write);
        store.dataset.offset += 1;
        match self.waits_for_replicas {
            true => unconfirmed.push((store.dataset.offset, write)),
            false if self.loses_recent_writes && self.now.ms >= BEGIN_MS => {}
            false => _ = self.acknowledged.insert(write),
        }
        Ok(())
    }

    fn settled(&self) -> Result<usize, String> {
        let owner = self.nodes.iter().position(Node::serves).ok_or("nobody serves the slot")?;
        for (host, node) in self.nodes.iter().enumerate() {
            let Dataset { writes, records, .. } = &node.store.dataset;
            if node.map.as_ref().and_then(|map| map.owner(SLOT)).is_none_or(|named| named.id != id(owner)) {
                return Err(format!("host {host} does not name host {owner}"));
            }
            if !records.is_empty() || !node.migrations.jobs().is_empty() {
                return Err(format!("host {host} is left with {records:?}, {:?}", node.migrations.jobs()));
            }
            if host % SHARDS != owner % SHARDS && !writes.is_empty() {
                return Err(format!("host {host} is left with keys"));
            }
        }
        Ok(owner % SHARDS)
    }

    fn trace(&self, host: usize, text: impl FnOnce() -> String) {
        if self.traces {
            println!("{:>6} host {host}: {}", self.now.ms, text());
        }
    }

    fn host_of(&self, node: NodeId) -> usize {
        (0..self.nodes.len()).find(|host| id(*host) == node).unwrap()
    }

    fn schedule(&mut self, at: Ms, from: usize, to: usize, event: Event) {
        self.events.push(at, (from, to, event));
    }

    fn send(&mut self, from: usize, to: usize, channel: Channel, event: Event) {
        let earliest = self.now.ms + self.rng.random_range(1..=3);
        let at = self.channels.entry((from, channel)).or_default().arrival(earliest);
        self.schedule(at, from, to, event);
    }

    fn arrive(&mut self, from: usize, host: usize, event: Event) {
        let (now, node) = (self.now, &mut self.nodes[host]);
        match event {
            Event::Start(dataset) => {
                let file = node.file.clone();
                self.nodes[host] = self.start(host, file, dataset);
                self.hold_if_forgotten(host);
            }
            _ if !node.is_up => return,
            Event::Fault(fault) => return self.strike(host, fault),
            Event::Bus(Input::Message { conn, .. } | Input::Connected { conn })
                if !self.ends.contains_key(&(host, conn)) => {}
            Event::Bus(input) => node.bus.handle(now, input),
            Event::Written(seq, text) => {
                node.file = text;
                node.bus.handle(now, Input::Persisted { seq, result: Ok(()) });
            }
            Event::Saved(name, dataset) => {
                node.is_saving = false;
                if !node.fails_to_sync && self.planted != Some(Mistake::NoSnapshot) {
                    node.snapshot = dataset;
                }
                let reports = node.fails_to_sync && self.planted != Some(Mistake::FailedSyncIgnored);
                let result = if reports { Err("the sync failed".into()) } else { Ok(()) };
                node.with(now, |all, host| all.handle(host, name, migration::Input::Saved(result)));
            }
            Event::Stream(dataset) if node.store.master == Some(from) && !node.holds_back => {
                let offset = dataset.offset;
                node.migrations.load(dataset.records.clone());
                node.migrations.defend(&mut node.bus);
                node.store.dataset = dataset;
                node.bus.handle(now, Input::Replication { offset, master_heard_at: now.ms });
                self.send(host, from, Channel::Stream, Event::Ack(offset));
            }
            Event::Stream(_) => {}
            Event::Ack(mark) => {
                node.store.acknowledged = mark;
                self.acknowledged
                    .extend(node.unconfirmed.extract_if(.., |(at, _)| *at <= mark).map(|(_, write)| write));
            }
            Event::Request(number, request, writes) => {
                if let Ok(job) = node.migrations.receiving(request.name) {
                    if node.store.paused || node.store.master.is_some() {
                        job.fail(now, "paused");
                    } else {
                        node.store.dataset.writes.extend(writes);
                        node.store.dataset.offset += 1;
                    }
                }
                node.pending.push((from, number, request.into()));
            }
            Event::Answer(number, answer) if node.asked.is_some_and(|asked| asked.0 == number) => {
                self.answered(host, answer)
            }
            Event::Answer(..) => {}
        }
        self.carry_out(host);
    }

    /// Makes a replica that has more data than its restarted master keep them and run for election. The master takes no
    /// writes.
    fn hold_if_forgotten(&mut self, master: usize) {
        let offset = self.nodes[master].store.dataset.offset;
        let is_ahead = |node: &Node| node.store.master == Some(master) && node.store.dataset.offset > offset;
        let Some(replica) = self.nodes.iter().position(is_ahead) else { return };
        self.nodes[master].store.paused = true;
        self.nodes[replica].holds_back = true;
        self.nodes[replica].bus.set_master_forgot(self.now, true);
    }

    fn answered(&mut self, host: usize, answer: Answer) {
        let Some((_, verb, _)) = self.nodes[host].asked.take() else { return };
        self.trace(host, || format!("{verb:?} is answered {answer:?}"));
        self.nodes[host].with(self.now, |all, host| {
            let Some(name) = all.jobs().first().map(|job| job.name) else { return };
            match (verb, answer) {
                (Verb::Save, Answer::Ok) => all.handle(host, name, migration::Input::Saved(Ok(()))),
                (Verb::Save, Answer::Open) => {}
                (_, answer) => all.handle(host, name, migration::Input::Answered(answer)),
            }
            if verb == Verb::Sync {
                all.handle(host, name, migration::Input::CaughtUp);
            }
        });
        self.aim(host);
    }

    /// Triggers the faults that wait for the current phase of this host's job.
    fn aim(&mut self, host: usize) {
        let Some(phase) = self.nodes[host].migrations.jobs().first().map(|job| job.phase) else { return };
        let is_due = |blow: &mut Blow| discriminant::<Phase>(&blow.0) == discriminant(&phase);
        for (_, after_ms, victim, fault) in self.blows.extract_if(.., is_due).collect::<Vec<_>>() {
            self.schedule(self.now.ms + after_ms, victim, victim, Event::Fault(fault));
        }
    }

    fn strike(&mut self, host: usize, fault: Fault) {
        self.trace(host, || format!("{fault:?}"));
        let (now, node) = (self.now, &mut self.nodes[host]);
        if let Fault::Crash(ms) | Fault::OldSnapshot(ms) | Fault::Freeze(ms) | Fault::Delay(_, ms) = fault {
            self.troubled_until = self.troubled_until.max(now.ms + ms);
        }
        match fault {
            Fault::Crash(ms) | Fault::OldSnapshot(ms) => {
                node.is_up = false;
                let dataset = if let Fault::Crash(_) = fault { &node.store.dataset } else { &node.snapshot };
                let start = Event::Start(dataset.clone());
                self.events.remove(|(from, to, _)| *from == host || *to == host);
                for (_, conn) in self.ends.keys().copied().filter(|end| end.0 == host).collect::<Vec<_>>() {
                    self.close(host, conn);
                }
                self.schedule(now.ms + ms, host, host, start);
            }
            Fault::FailedSync => node.fails_to_sync = true,
            Fault::Freeze(ms) => node.frozen_until = now.ms + ms,
            Fault::Delay(channel, ms) => {
                self.channels.entry((host, channel)).or_default().delay_until(now.ms + ms)
            }
            Fault::Break => self.answered(host, Answer::Refused("the connection broke".into())),
            // Skip the epoch bump on a master that is being replaced: a new epoch would undo its own failover, with or
            // without a migration.
            Fault::Bump
                if node.store.paused
                    || node.store.master.is_some()
                    || node.frozen_until > 0
                    || node.bus.is_in_doubt() => {}
            Fault::Bump => {
                node.bus.current_epoch += 3;
                node.bus.command(now, Command::BumpEpoch).unwrap();
            }
            Fault::Failover => {
                self.troubled_until = self.troubled_until.max(now.ms + 300);
                if let Some(replica) = self.nodes.get_mut(host + SHARDS) {
                    replica.bus.command(now, Command::Failover(Takeover::Agreed)).unwrap();
                }
            }
            Fault::Cancel => node.migrations.jobs.iter_mut().for_each(|job| _ = job.cancel(now)),
        }
    }

    /// Runs one step of a node's timers, answers, job and replication.
    fn drive(&mut self, host: usize) {
        let now = self.now;
        if self.nodes[host].bus.poll_timeout() <= now.ms {
            self.nodes[host].bus.handle_timeout(now);
        }
        self.carry_out(host);
        for (from, number, mut pending) in std::mem::take(&mut self.nodes[host].pending) {
            match self.nodes[host].with(now, |all, host| all.answer(host, &mut pending)) {
                Ok(answer) => {
                    self.send(host, from, channel_of(pending.request.verb), Event::Answer(number, answer))
                }
                Err(_) => self.nodes[host].pending.push((from, number, pending)),
            }
        }
        self.aim(host);
        match self.nodes[host].asked {
            Some((_, _, until)) if until <= now.ms => self.answered(host, Answer::Refused("timeout".into())),
            Some(_) => {}
            None => self.step(host),
        }
        self.aim(host);
        self.carry_out(host);
        let replica = self.nodes.iter().position(|node| node.is_up && node.store.master == Some(host));
        let store = &mut self.nodes[host].store;
        let due = replica.filter(|_| store.master.is_none()).map(|_| store.dataset.offset);
        if std::mem::replace(&mut store.sent, due) != due
            && let Some((replica, _)) = replica.zip(due)
        {
            let dataset = store.dataset.clone();
            self.send(host, replica, Channel::Stream, Event::Stream(dataset));
        }
    }

    fn step(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        let Some(name) = node.migrations.jobs().first().map(|job| job.name) else { return };
        let (to, request) = match node.with(self.now, |all, host| all.poll_output(host, name)) {
            Next::Ask(to, request) => (to, *request),
            Next::Copy => {
                let job = &node.migrations.jobs[0];
                (id(TARGET), job.request(if job.is_saved() { Verb::Sync } else { Verb::Save }, id(host)))
            }
            Next::Save if !node.is_saving => {
                node.is_saving = true;
                let saved = Event::Saved(name, node.store.dataset.clone());
                return self.send(host, host, Channel::Disk, saved);
            }
            Next::Delete(_) => {
                node.store.dataset.offset += 1;
                return node.store.dataset.writes.clear();
            }
            Next::Save | Next::Wait | Next::End => return,
        };
        let (number, verb) = (self.events.pushed(), request.verb);
        node.asked = Some((number, verb, self.now.ms + self.plan.node_timeout_ms));
        let writes = if matches!(verb, Verb::Save | Verb::Sync | Verb::Take) {
            node.store.dataset.writes.clone()
        } else {
            BTreeSet::new()
        };
        self.send(host, self.host_of(to), channel_of(verb), Event::Request(number, request, writes));
    }

    fn close(&mut self, host: usize, conn: ConnId) {
        if let Some((other, conn)) = self.ends.remove(&(host, conn)) {
            self.ends.remove(&(other, conn));
            self.send(host, other, Channel::Bus, Event::Bus(Input::Disconnected { conn }));
        }
    }

    /// Performs the outputs of the membership state machine.
    fn carry_out(&mut self, host: usize) {
        while let Some(output) = self.nodes[host].bus.poll_output() {
            let node = &mut self.nodes[host];
            match output {
                Output::Connect { conn, ip: address, .. } => {
                    let to = (0..self.nodes.len()).find(|to| ip(*to) == *address).unwrap();
                    let mut input = Input::Disconnected { conn };
                    if self.nodes[to].is_up {
                        let theirs = ConnId::In(self.events.pushed());
                        self.ends.extend([((host, conn), (to, theirs)), ((to, theirs), (host, conn))]);
                        let accepted =
                            Input::Accepted { conn: theirs, local_ip: address, peer_ip: ip(host).into() };
                        self.send(host, to, Channel::Bus, Event::Bus(accepted));
                        input = Input::Connected { conn };
                    }
                    self.send(host, host, Channel::Bus, Event::Bus(input));
                }
                Output::Close { conn } => self.close(host, conn),
                Output::Send { conn, message } => {
                    if let Some(&(to, conn)) = self.ends.get(&(host, conn)) {
                        self.send(host, to, Channel::Bus, Event::Bus(Input::Message { conn, message }));
                    }
                }
                Output::Persist { seq, text } => {
                    self.send(host, host, Channel::Disk, Event::Written(seq, text))
                }
                Output::Follow { node: master, .. } => {
                    let master = Some(self.host_of(master));
                    let node = &mut self.nodes[host];
                    if std::mem::replace(&mut node.store.master, master) != master {
                        (node.holds_back, node.store.paused) = (false, false);
                    }
                }
                Output::Promote => {
                    (node.store.master, node.store.acknowledged, node.holds_back) = (None, 0, false)
                }
                Output::DropKeys { slots }
                    if slots.contains(SLOT) && node.migrations.records().is_empty() =>
                {
                    node.store.dataset.writes.clear();
                    node.store.dataset.offset += 1;
                }
                Output::HoldWrites { .. } => {
                    node.store.paused = true;
                    node.bus.handle(self.now, Input::WritesHeld { offset: node.store.dataset.offset });
                }
                Output::ReleaseWrites => node.store.paused = false,
                Output::Route(map) => node.map = Some(map),
                Output::Log(line) => self.trace(host, || line.text),
                _ => {}
            }
        }
        if self.nodes[host].store.master.is_none() {
            self.nodes[host].migrations.inherit(self.now);
        }
    }
}

fn channel_of(verb: Verb) -> Channel {
    if matches!(verb, Verb::Outcome | Verb::Offer) { Channel::Questions } else { Channel::Keys }
}
