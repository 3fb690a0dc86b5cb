//! The simulated world in which the hosts run: it processes events in time order.

use std::ops::Range;
use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_history::Failover;
use redoubt_simkit::queue::{Entry, Queue};
use redoubt_simkit::time::MS;
use redoubt_simnode::Node;

use super::Outcome;
use super::checks::Checks;
use super::classic::Classic;
use super::faults::Fault;
use super::host::Host;
use super::machine::Machine;
use super::network::{End, Item, Network};
use super::plan::{Plan, named};
use super::shards::{self, Shards};
use crate::light::Frame;
use crate::message::{Body, Message};
use crate::mistakes::{Mistake, Planted};
use crate::nodes_conf::NodesConf;
use crate::{Cluster, Command, ConnId, Done, Input, Ms, Now, Output};

/// The interval at which clients write in a run without sets.
const TICK_MS: Ms = 100;
/// The time at which all nodes start.
const START_MS: Ms = 1000;
/// In a larger cluster, the first connections are made to five nodes in each millisecond. Otherwise the first heartbeats
/// of all pairs would be in flight at once, and take 17 GB at 1,000 nodes.
const CROWD: usize = 500;
/// The timeout for an unanswered connection attempt.
const DIAL_TIMEOUT_MS: Ms = 3000;
/// The delay before an undeliverable item on a connection is sent again.
const RESEND_MS: Ms = 200;

#[derive(Debug)]
enum Event {
    /// A host's timer fires.
    Timer {
        host: usize,
    },
    /// An input arrives for a process.
    Input {
        host: usize,
        life: u32,
        input: Input,
    },
    /// A connection attempt reaches its target.
    Dial {
        from: End,
        to: usize,
        until: Ms,
    },
    /// The next item on a connection arrives.
    Arrive {
        wire: u64,
        side: usize,
    },
    /// A write of `nodes.conf` reaches the disk.
    Written {
        host: usize,
        life: u32,
        seq: u64,
        error: bool,
    },
    /// A data node has a packet or a timer to handle.
    Work {
        host: usize,
    },
    /// An event for an engine.
    Engine {
        host: usize,
        life: u32,
        event: shards::Event,
    },
    /// The same, as the first event after a stop.
    Waking {
        host: usize,
        life: u32,
        event: shards::Event,
    },
    /// A watch looks at its host.
    Watch(shards::Watch),
    Fault(Fault),
    /// Clients send their commands.
    Tick,
}

/// The disk writes and the bus traffic of all nodes together.
#[derive(Debug, Default)]
pub(super) struct Costs {
    /// The writes of `nodes.conf` and `nodes.conf.insync`.
    pub writes: usize,
    /// The bytes on the bus, while a test counts them. Slot tables must not change meanwhile.
    pub bytes: Option<usize>,
}

/// A simulated cluster and its environment.
#[derive(Debug)]
pub(crate) struct World {
    pub now: Ms,
    pub plan: Plan,
    pub(super) rng: Xoshiro256PlusPlus,
    pub(super) hosts: Vec<Host>,
    /// The data node of each host.
    pub(super) nodes: Vec<Node>,
    pub(super) net: Network,
    pub(super) checks: Checks,
    pub(super) shards: Shards,
    pub(super) costs: Costs,
    events: Queue<Event>,
    seed: u64,
    pub(super) planted: Option<Mistake>,
    /// The maximum extra latency of messages.
    pub(super) jitter_ms: Ms,
    /// The failovers that their winners have put on record.
    pub(super) history: Vec<Failover>,
    pub trace: bool,
}

impl World {
    /// Creates a cluster according to `plan`, and starts its nodes.
    pub fn new(seed: u64, plan: Plan, planted: Option<Mistake>) -> World {
        let mut world = World {
            now: START_MS,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            hosts: plan.files().into_iter().map(Host::new).collect(),
            nodes: Vec::new(),
            net: Network::default(),
            checks: Checks::new(&plan),
            plan,
            shards: Shards::default(),
            costs: Costs::default(),
            events: Queue::default(),
            seed,
            planted,
            jitter_ms: 0,
            history: Vec::new(),
            trace: std::env::var_os("REDOUBT_SIM_TRACE").is_some(),
        };
        world.prepare_shards();
        for host in 0..world.hosts.len() {
            world.hosts[host].classic = world.plan.is_classic(host);
            world.start(host);
        }
        world.after(TICK_MS, Event::Tick);
        world
    }

    fn after(&mut self, delay: Ms, event: Event) {
        self.events.push(self.now + delay, event);
    }

    pub(super) fn schedule(&mut self, delay: Ms, fault: Fault) {
        self.after(delay, Event::Fault(fault));
    }

    /// Drops the ends of earlier partitions, so that the next one lasts.
    pub(super) fn cancel_healing(&mut self) {
        self.events.remove(|event| matches!(event, Event::Fault(Fault::Heal)));
    }

    pub(super) fn plan_look(&mut self, delay: Ms, watch: shards::Watch) {
        self.after(delay, Event::Watch(watch));
    }

    pub(super) fn tell_engine(&mut self, host: usize, delay: Ms, event: shards::Event) {
        self.after(delay, Event::Engine { host, life: self.hosts[host].life, event });
    }

    /// Schedules the next work of a host's data node.
    pub(super) fn wake_node(&mut self, host: usize) {
        if let Some(at) = self.nodes[host].next_wake(self.now * MS) {
            self.events.push(at.div_ceil(MS), Event::Work { host });
        }
    }

    /// Like [`World::tell_engine`], ahead of all that a stopped process finds when it goes on.
    pub(super) fn tell_engine_first(&mut self, host: usize, event: shards::Event) {
        let at = self.hosts[host].stopped_until;
        self.hosts[host].stopped_until += 1;
        self.events.push(at, Event::Waking { host, life: self.hosts[host].life, event });
    }

    pub(super) fn latency(&mut self) -> Ms {
        self.rng.random_range(1..=self.plan.latency_ms) + self.rng.random_range(0..=self.jitter_ms)
    }

    /// Advances time until `done` is true, or up to `until`. Returns whether `done` became true.
    pub fn run_until(&mut self, until: Ms, mut done: impl FnMut(&World) -> bool) -> bool {
        while self.checks.broken.is_none() {
            if done(self) {
                return true;
            }
            let Some(entry) = self.events.pop_due(until) else {
                self.now = self.now.max(until);
                return false;
            };
            self.now = entry.at;
            self.step(entry);
        }
        false
    }

    fn step(&mut self, entry: Entry<Event>) {
        let target = match &entry.event {
            Event::Timer { host } | Event::Input { host, .. } | Event::Engine { host, .. } => Some(*host),
            Event::Arrive { wire, side } => self.net.wires.get(wire).map(|wire| wire.ends[*side].host),
            _ => None,
        };
        // A suspended process receives its events later, in their original order.
        if let Some(until) =
            target.map(|host| self.hosts[host].stopped_until).filter(|until| *until > self.now)
        {
            return self.events.postpone(entry, until);
        }
        match entry.event {
            Event::Timer { host } => {
                if self.hosts[host].timer_at.is_some_and(|at| at <= self.now) {
                    self.hosts[host].timer_at = None;
                    self.with(host, |machine, now| machine.handle_timeout(now));
                }
            }
            Event::Input { host, life, input } => {
                if self.hosts[host].life == life {
                    self.input(host, input);
                }
            }
            Event::Dial { from, to, until } => self.dial(from, to, until),
            Event::Arrive { wire, side } => self.arrive(wire, side),
            event @ Event::Written { host, .. } if self.disk_hangs(host) => self.after(TICK_MS, event),
            Event::Written { host, life, seq, error } => self.written(host, life, seq, error),
            Event::Work { host } if self.is_engine_idle(host) => {
                self.work(host);
                self.settle_engine(host);
            }
            Event::Work { host } if self.disk_hangs(host) => {
                self.after(shards::TICK_MS, Event::Work { host })
            }
            Event::Work { host } => self.events.push(self.busy_until(host), Event::Work { host }),
            Event::Watch(watch) => self.look_at_host(watch),
            Event::Fault(fault) => self.suffer(fault),
            Event::Engine { host, life, event } | Event::Waking { host, life, event } => {
                if self.hosts[host].life == life {
                    self.engine_event(host, event);
                }
            }
            Event::Tick if self.plan.sets.is_some() => {
                self.report_sickness();
                self.tick_engines();
                self.after(shards::TICK_MS, Event::Tick);
            }
            Event::Tick => {
                self.report_sickness();
                self.tick_engines();
                self.checks.served(self.now, &self.hosts);
                self.check_imports();
                self.after(TICK_MS, Event::Tick);
            }
        }
    }

    pub(super) fn start(&mut self, host: usize) {
        if self.hosts[host].machine.is_some() {
            return;
        }
        let config = self.plan.config(host);
        let seed = self.seed ^ (host as u64) << 32 ^ u64::from(self.hosts[host].life);
        let (now, planted) = (self.now, self.planted);
        let machine = &mut self.hosts[host];
        let clock = machine.clock(now);
        (machine.power, machine.held, machine.following) = (true, false, None);
        let conf = Some(machine.file.as_str()).filter(|file| !file.is_empty());
        let conf = conf.map(|file| NodesConf::parse(file, false).expect("what a node writes can be read"));
        machine.machine = Some(match conf {
            Some(conf) if machine.classic => {
                Machine::Classic(Box::new(Classic::new(config.node_timeout_ms, conf, seed, clock)))
            }
            conf => {
                let mut cluster = Cluster::new(config, conf, seed, clock);
                cluster.planted = Planted::new(planted);
                Machine::Ours(Box::new(cluster))
            }
        });
        self.note(host, "starts");
        self.start_engine(host);
    }

    /// Ends a host's process. Its peers notice, unless the whole machine is gone.
    pub(super) fn kill(&mut self, host: usize, power: bool) {
        let reached_disk = self.rng.random_bool(0.5);
        if self.hosts[host].machine.is_some() {
            self.stop_engine(host, power);
        }
        let machine = &mut self.hosts[host];
        if machine.machine.take().is_none() {
            return;
        }
        machine.life += 1;
        machine.power = power;
        (machine.timer_at, machine.map, machine.stopped_until) = (None, None, 0);
        if let Some(text) = machine.writing.take().filter(|_| reached_disk) {
            machine.file = text;
        }
        if let Some(text) = machine.writing_records.take().filter(|_| reached_disk) {
            machine.records = text;
        }
        self.note(host, if power { "is killed" } else { "loses power" });
        for (wire, side) in self.net.abandon(host) {
            if power {
                self.put(wire, side, Item::End);
            }
        }
    }

    /// Applies `act` to a host's state machine, and performs its outputs.
    fn with(&mut self, host: usize, act: impl FnOnce(&mut Machine, Now)) {
        let machine = &mut self.hosts[host];
        let now = machine.clock(self.now);
        if let Some(machine) = &mut machine.machine {
            act(machine, now);
            self.drain(host);
        }
    }

    /// Calls a host's state machine, if it is running and is not a classic node.
    pub(super) fn ask<R>(&mut self, host: usize, act: impl FnOnce(&mut Cluster, Now) -> R) -> Option<R> {
        let mut result = None;
        self.with(host, |machine, now| {
            if let Machine::Ours(cluster) = machine {
                result = Some(act(cluster, now));
            }
        });
        result
    }

    /// The host that has the given address or host name.
    pub(super) fn host_at(&self, place: &str) -> Option<usize> {
        let host = named(place).filter(|host| *host < self.hosts.len());
        host.or_else(|| (0..self.hosts.len()).find(|host| self.plan.ip(*host) == place))
    }

    /// Whether `from` can connect to the port of `to` for clients and replicas.
    pub(super) fn reaches_port(&self, from: usize, to: usize) -> bool {
        self.net.routes.connects(from, to) && self.hosts[to].port_blocked_until <= self.now
    }

    pub(super) fn input(&mut self, host: usize, input: Input) {
        self.with(host, |machine, now| machine.handle(now, input));
    }

    pub fn command(&mut self, host: usize, command: Command) -> Result<Done, String> {
        self.note_act(&command);
        let mut done = Err("not running".into());
        self.with(host, |machine, now| done = machine.command(now, command));
        done
    }

    fn drain(&mut self, host: usize) {
        while let Some(output) = self.hosts[host].machine.as_mut().and_then(Machine::poll_output) {
            self.carry_out(host, output);
        }
        let machine = &mut self.hosts[host];
        let Some(due) = machine.machine.as_ref().map(Machine::poll_timeout) else { return };
        let due = due.max(self.now + 1);
        if machine.timer_at.is_none_or(|at| at > due) {
            machine.timer_at = Some(due);
            self.events.push_last(due, Event::Timer { host });
        }
    }

    fn carry_out(&mut self, host: usize, output: Output) {
        let life = self.hosts[host].life;
        let machine = &mut self.hosts[host];
        match &output {
            Output::Follow { node, .. } => machine.following = Some(*node),
            Output::Promote => machine.following = None,
            Output::HoldWrites { .. } => machine.held = true,
            Output::ReleaseWrites => machine.held = false,
            Output::Route(map) => machine.map = Some(map.clone()),
            _ => {}
        }
        match output {
            Output::Connect { conn, ip, port } => {
                let Some(to) = self.host_at(&self.plan.place(ip, port)) else { return };
                let is_crowded_start = self.hosts.len() > CROWD && self.now < START_MS + TICK_MS;
                let delay = self.latency() + if is_crowded_start { to as Ms / 5 } else { 0 };
                let until = self.now + DIAL_TIMEOUT_MS;
                self.after(delay, Event::Dial { from: End { host, life, conn }, to, until });
            }
            Output::Close { conn } => {
                if let Some(&(wire, side)) = self.net.ends.get(&(host, conn)) {
                    self.put(wire, 1 - side, Item::End);
                    self.net.ends.remove(&(host, conn));
                }
            }
            Output::Send { conn, message } => self.send(host, conn, message),
            Output::Persist { text, .. } if self.hosts[host].classic => self.hosts[host].file = text,
            Output::Persist { seq, text } => {
                let delay = self.begin_write(host, 50..3000);
                self.hosts[host].writing = Some(text);
                let error = self.disk_fails(host);
                // Sometimes kill the process while it writes `nodes.conf`, to expose anything that it announced too
                // early.
                if self.rng.random_bool(0.02) {
                    let within = self.rng.random_range(0..=delay);
                    self.schedule(within, Fault::Kill { host });
                }
                self.after(delay, Event::Written { host, life, seq, error });
            }
            Output::Probe { shard, ip, port, timeout_ms } => {
                let is_open = |to: usize| self.hosts[to].machine.is_some() && self.reaches_port(host, to);
                let has_connected = self.host_at(&self.plan.place(ip, port)).is_some_and(is_open);
                let delay = if has_connected { 2 * self.latency() } else { timeout_ms };
                self.after(delay, Event::Input { host, life, input: Input::Probed { shard, has_connected } });
            }
            Output::WatchHost { conn, waited_ms, limit_ms } => {
                self.watch_host(host, conn, limit_ms.saturating_sub(waited_ms));
            }
            Output::Log(line) => {
                if self.plan.sets.is_none() {
                    self.checks.logged(self.now, host, &line.text);
                }
                self.note(host, &line.text);
            }
            Output::Record(redoubt_history::Event::Failover(failover)) if failover.cause.is_some() => {
                self.note(host, &format!("puts its failover of epoch {} on record", failover.epoch));
                self.history.push(*failover);
            }
            Output::Record(redoubt_history::Event::SetEnded { reason, .. }) => {
                self.check_ending(host, &reason)
            }
            Output::Deliver { .. } | Output::Record(_) => {}
            Output::PersistRecords { text } => self.write_records(host, text),
            order => self.order_engine(host, order),
        }
    }

    /// Counts a write of a small file, and returns how long it takes. A slow disk needs `slow_ms`.
    pub(super) fn begin_write(&mut self, host: usize, slow_ms: Range<Ms>) -> Ms {
        self.costs.writes += 1;
        let is_slow = self.hosts[host].slow_disk_until > self.now;
        self.rng.random_range(if is_slow { slow_ms } else { self.plan.write_ms.clone() })
    }

    fn send(&mut self, host: usize, conn: ConnId, message: Arc<Message>) {
        let Some(&(wire, side)) = self.net.ends.get(&(host, conn)) else { return };
        if let Some(bytes) = &mut self.costs.bytes {
            *bytes += Frame::new(&message).light_size();
        }
        let to = self.net.wires[&wire].ends[1 - side].host;
        if let Body::InSync(note) = &message.body {
            self.check_note(host, message.header.sender, note, to);
        }
        if let (Body::VoteRequest, Some(Machine::Ours(bus))) = (&message.body, &self.hosts[host].machine)
            && bus.state.shuts_down
        {
            self.checks.break_rule(self.now, format!("host {host} stands for election while it shuts down"));
        }
        if self.hosts[host].own.is_none() && self.plan.sets.is_none() {
            self.checks.sent(self.now, &message, to, &self.hosts[host].file);
        }
        if let Some(connection) = self.net.wires.get_mut(&wire).filter(|_| side == 0) {
            connection.is_unacknowledged = !(self.hosts[to].power && self.net.routes.connects(host, to));
        }
        self.put(wire, 1 - side, Item::Message(message));
    }

    /// Sends an item to one end of a connection.
    fn put(&mut self, wire: u64, side: usize, item: Item) {
        let Some(connection) = self.net.wires.get_mut(&wire) else { return };
        connection.toward[side].push_back(item);
        if connection.toward[side].len() == 1 {
            let delay = self.latency();
            self.after(delay, Event::Arrive { wire, side });
        }
    }

    fn arrive(&mut self, wire: u64, side: usize) {
        let Some(ends) = self.net.wires.get(&wire).map(|connection| connection.ends) else { return };
        let (from, to) = (ends[1 - side], ends[side]);
        if self.net.rejects(from.host, to.host) {
            return self.reset_sender(wire, side, from);
        }
        let reachable = self.hosts[to.host].power && self.net.routes.is_open(from.host, to.host);
        if !reachable {
            return self.after(RESEND_MS, Event::Arrive { wire, side });
        }
        let Some(connection) = self.net.wires.get_mut(&wire) else { return };
        let Some(item) = connection.toward[side].pop_front() else { return };
        if !connection.toward[side].is_empty() {
            // Items that were sent close together arrive close together.
            let delay = self.rng.random_range(0..=1);
            self.after(delay, Event::Arrive { wire, side });
        }
        let here = self.hosts[to.host].life == to.life && self.net.ends.contains_key(&(to.host, to.conn));
        match item {
            Item::Message(message) if here => self.input(to.host, Input::Message { conn: to.conn, message }),
            // The receiving process is gone or has closed the connection, so its machine resets it.
            Item::Message(_) => self.hang_up(wire, from),
            Item::End => {
                self.net.drop_wire(wire);
                if here {
                    self.input(to.host, Input::Disconnected { conn: to.conn });
                }
            }
        }
    }

    /// Resets a connection for its sender alone, as a firewall does. The receiver finds out when it next gets through.
    fn reset_sender(&mut self, wire: u64, side: usize, from: End) {
        self.net.wires.entry(wire).and_modify(|connection| connection.toward[side].clear());
        if self.net.ends.get(&(from.host, from.conn)) == Some(&(wire, 1 - side)) {
            self.net.ends.remove(&(from.host, from.conn));
            let (delay, input) = (self.latency(), Input::Disconnected { conn: from.conn });
            self.after(delay, Event::Input { host: from.host, life: from.life, input });
        }
    }

    fn hang_up(&mut self, wire: u64, end: End) {
        let open = self.net.ends.contains_key(&(end.host, end.conn));
        self.net.drop_wire(wire);
        if open {
            let delay = self.latency();
            let input = Input::Disconnected { conn: end.conn };
            self.after(delay, Event::Input { host: end.host, life: end.life, input });
        }
    }

    fn dial(&mut self, from: End, to: usize, until: Ms) {
        if self.hosts[from.host].life != from.life {
            return;
        }
        let rejected = self.net.rejects(from.host, to);
        let silent = !rejected && (!self.net.routes.connects(from.host, to) || !self.hosts[to].power);
        if silent && self.now < until {
            return self.after(RESEND_MS, Event::Dial { from, to, until });
        }
        let delay = self.latency();
        let input = if silent {
            Input::Disconnected { conn: from.conn }
        } else if rejected || self.hosts[to].machine.is_none() {
            Input::Refused { conn: from.conn }
        } else {
            let life = self.hosts[to].life;
            let there = self.net.join(from, (to, life));
            let (local_ip, peer_ip) = (self.plan.ip(to).into(), self.plan.ip(from.host).into());
            self.events.push(
                self.now,
                Event::Input {
                    host: to,
                    life,
                    input: Input::Accepted { conn: there.conn, local_ip, peer_ip },
                },
            );
            Input::Connected { conn: from.conn }
        };
        self.after(delay, Event::Input { host: from.host, life: from.life, input });
    }

    fn written(&mut self, host: usize, life: u32, seq: u64, error: bool) {
        if self.hosts[host].life != life {
            return;
        }
        let text = self.hosts[host].writing.take();
        let result = if error { Err("No space left on device".into()) } else { Ok(()) };
        if let Some(text) = text.filter(|_| !error) {
            self.hosts[host].file = text;
        }
        self.events.push(self.now, Event::Input { host, life, input: Input::Persisted { seq, result } });
    }

    pub(super) fn note(&self, host: usize, what: &str) {
        if self.trace {
            println!("{:>7} host {host:<2} {what}", self.now);
        }
    }

    pub(super) fn outcome(&self) -> Outcome {
        Outcome {
            broken: self.checks.broken.clone(),
            elections: self.checks.elections(),
            messages: self.checks.messages,
            agreed_after_ms: 0,
        }
    }
}
