//! The world of one run: Sentinels, nodes and the network between them, on virtual time.
//!
//! [`World::run`] lets time pass: the soonest message or Sentinel timer happens, and the clock is set to that moment.
//! Between calls the caller changes what it likes: kills, cuts, asks. The rules that must never be broken are checked
//! as things happen (see `checks`); the first breach stops the world.

use std::collections::BTreeMap;
use std::io::Write;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_sentinel::core::Input;
use redoubt_simkit::network::Routes;
use redoubt_simkit::queue::Queue;
use redoubt_simnode::{Node, Promise};
use redoubt_wire::resp::reply::Protocol;
use redoubt_wire::resp::value::Value;

use super::automatic::Acts;
use super::checks::{Checks, Rule, Violation};
use super::net::{Command, ConnKey, Conns, Host, Way};
use super::node::{Life, Server, Service};
use super::plan::Plan;
use super::records::Records;
use super::sentinel::Sentinel;
use super::time::{Clock, MS, SECOND, Us};

/// A scheduled event.
#[derive(Debug)]
pub(super) enum Event {
    /// An attempt to connect arrives.
    Syn(ConnKey),
    /// A message arrives.
    Deliver(ConnKey, Way),
    /// A watch looks at its host.
    Watch(super::silent_hosts::Watch),
    /// A Sentinel's disk write ends.
    Written { sentinel: usize, life: u32 },
    /// A node's clients send their commands.
    Tick(usize),
    /// A node has a packet or a timer to handle.
    Work(usize),
    /// The name server answers.
    LookedUp { sentinel: usize, life: u32, host: String, node: Option<usize> },
}

/// An event that a Sentinel published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The time of publication.
    pub at: Us,
    /// The Sentinel that published the event.
    pub by: usize,
    /// The event's name, such as `+sdown`.
    pub event: String,
    /// The event's text.
    pub text: String,
}

/// The whole simulated deployment; see the module documentation.
#[derive(Debug)]
pub struct World {
    /// The time, in microseconds since the world began.
    pub now: Us,
    /// The plan from which the world was made; faults change parts of it.
    pub plan: Plan,
    /// The data nodes; the first of each group began as its master.
    pub nodes: Vec<Node>,
    /// The state of each node's process, and what the rules have noted about it.
    pub servers: Vec<Server>,
    /// The checker of the replies that the nodes' clients got.
    pub promise: Promise,
    pub service: Service,
    pub records: Records,
    pub(super) acts: Acts,
    /// The Sentinels.
    pub sentinels: Vec<Sentinel>,
    /// Which routes are open. Call [`World::routes_changed`] after a change.
    pub routes: Routes,
    /// The hosts whose firewall rejects the Sentinels, and lets clients and replicas through.
    pub rejecting: Vec<Host>,
    /// The number of messages in 10,000 that TCP has to send again.
    pub loss: u32,
    /// The protocol in which [`World::ask`] is answered.
    pub protocol: Protocol,
    /// The events that Sentinels published, if they are recorded.
    pub history: Option<Vec<Published>>,
    /// Whether to print events as they happen.
    pub tracing: bool,
    /// Whether to print the Sentinels' logs as well.
    pub verbose: bool,
    /// The observations on which the rules are checked.
    pub checks: Checks,
    /// The replicas that were made masters, with the time.
    pub promotions: Vec<(Us, usize)>,
    /// The writes that were acknowledged and that no master has any more, since the node which
    /// took them became the replica of one that was promoted without them.
    pub lost_writes: u64,
    /// The first rule that was broken.
    pub violation: Option<Violation>,
    /// The Sentinel that has just sent a promotion, and the node that it promotes: the moment at which a fault would
    /// hurt most.
    pub critical: Option<(usize, usize)>,
    pub(super) conns: Conns,
    /// The connections that each process has accepted.
    pub(super) accepted: Vec<Vec<ConnKey>>,
    pub(super) queue: Queue<Event>,
    pub(super) rng: Xoshiro256PlusPlus,
    pub(super) replies: BTreeMap<u64, Value>,
    pub(super) clients: u64,
}

/// The world's start time. It is not zero, so that long-standing states can have begun earlier.
const BEGIN: Us = 3600 * SECOND;

impl World {
    /// Creates the deployment of a plan. Its nodes run, and its Sentinels do not yet.
    pub fn new(plan: Plan) -> World {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(plan.seed);
        let hosts = plan.sentinels.len() + plan.nodes();
        // Without a set, the replicas have followed their masters for a while. With one, they need the Sentinels for that.
        let warm_up = if plan.insync.is_some() { 0 } else { 2 * SECOND + 2 * plan.sync };
        let clocks: Vec<Clock> =
            plan.sentinels.iter().map(|_| Clock::new(BEGIN, rng.random_range(-200..=200))).collect();
        let sentinels = plan.sentinels.iter().zip(clocks).map(|(kind, clock)| Sentinel::new(*kind, clock));
        let mut world = World {
            now: BEGIN - warm_up,
            sentinels: sentinels.collect(),
            nodes: Vec::new(),
            servers: Vec::new(),
            service: Service::default(),
            records: Records::default(),
            acts: Acts::default(),
            promise: Promise::default(),
            routes: Routes::default(),
            rejecting: Vec::new(),
            loss: plan.loss,
            protocol: Protocol::Resp2,
            history: None,
            tracing: false,
            verbose: false,
            checks: Checks::new(plan.sentinels.len(), plan.masters),
            promotions: Vec::new(),
            lost_writes: 0,
            violation: None,
            critical: None,
            conns: Conns::default(),
            accepted: vec![Vec::new(); hosts],
            queue: Queue::default(),
            rng,
            replies: BTreeMap::new(),
            clients: 0,
            plan,
        };
        for s in 0..world.sentinels.len() {
            let digit = |_| char::from_digit(world.rng.random_range(0..16), 16);
            world.sentinels[s].id = (0..40).filter_map(digit).collect();
        }
        world.make_nodes();
        world.run(warm_up);
        world
    }

    /// Starts all Sentinels.
    pub fn start(&mut self) {
        (0..self.sentinels.len()).for_each(|s| self.start_sentinel(s));
    }

    /// Lets time pass, in microseconds.
    pub fn run(&mut self, for_us: Us) {
        self.run_until(for_us, |_| false);
    }

    /// Lets time pass until `done`, at most `for_us`. Returns whether `done` became true.
    pub fn run_until(&mut self, for_us: Us, done: impl Fn(&World) -> bool) -> bool {
        let until = self.now + for_us;
        loop {
            if done(self) {
                return true;
            }
            if self.violation.is_some() {
                return false;
            }
            let event_at = self.queue.next_at();
            let (mut sleeper, mut wake_at) = (0, Us::MAX);
            for (s, sentinel) in self.sentinels.iter().enumerate() {
                if sentinel.wake < wake_at {
                    (sleeper, wake_at) = (s, sentinel.wake);
                }
            }
            if event_at.min(wake_at) > until {
                self.now = until;
                return done(self);
            }
            // Messages that have arrived are handled before a timer fires.
            if event_at <= wake_at {
                self.now = self.now.max(event_at);
                if let Some(entry) = self.queue.pop_due(event_at) {
                    self.happen(entry.event);
                }
            } else {
                self.now = self.now.max(wake_at);
                self.wake(sleeper);
            }
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Tick(n) => self.tick(n),
            Event::Work(n) => self.work(n),
            Event::Syn(key) => self.syn(key),
            Event::Watch(watch) => self.look_at_host(watch),
            Event::Deliver(key, way) => self.deliver(key, way),
            Event::Written { sentinel, life } if self.sentinels[sentinel].lives == life => {
                self.write_ends(sentinel);
            }
            Event::LookedUp { sentinel, life, host, node } if self.sentinels[sentinel].lives == life => {
                let ip = node.map(|n| self.node_ip(n));
                self.input(sentinel, Input::Resolved { host, ip });
            }
            Event::Written { .. } | Event::LookedUp { .. } => {}
        }
    }

    /// Whether a host's process is handling its input.
    pub(super) fn runs(&self, host: Host) -> bool {
        match self.sentinels.get(host) {
            Some(sentinel) => sentinel.runs(),
            None => self.servers[host - self.sentinels.len()].life == Life::Running,
        }
    }

    /// Whether a host accepts connections: it has a process, even if that is stopped.
    pub(super) fn listens(&self, host: Host) -> bool {
        let life = match self.sentinels.get(host) {
            Some(sentinel) => sentinel.life,
            None => self.servers[host - self.sentinels.len()].life,
        };
        life != Life::Dead
    }

    /// Passes commands to a process that is running.
    pub(super) fn serve(&mut self, key: ConnKey, commands: Vec<Command>) {
        let Some(to) = self.conns.get(key).map(|c| c.to) else { return };
        match to.checked_sub(self.sentinels.len()) {
            None => self.serve_sentinel(to, key, commands),
            Some(n) => self.serve_node(n, key, commands),
        }
    }

    /// The host of a node.
    pub fn host_of_node(&self, n: usize) -> Host {
        self.sentinels.len() + n
    }

    /// The IP of a Sentinel.
    pub fn sentinel_ip(&self, s: usize) -> String {
        format!("10.1.0.{s}")
    }

    /// The IP of a node.
    pub fn node_ip(&self, n: usize) -> String {
        let per_group = self.plan.replicas + 1;
        format!("10.0.{}.{}", n / per_group, n % per_group)
    }

    /// The host by which others know a node: its name or its IP.
    pub fn node_host_name(&self, n: usize) -> String {
        if self.plan.hostnames { format!("node{n}.sim") } else { self.node_ip(n) }
    }

    /// The node that goes by this name or IP.
    pub fn node_at(&self, host: &str) -> Option<usize> {
        let per_group = self.plan.replicas + 1;
        let n = match host.strip_prefix("10.0.") {
            Some(rest) => {
                let (group, at) = rest.split_once('.')?;
                let at = at.parse().ok().filter(|at: &usize| *at < per_group)?;
                group.parse::<usize>().ok()? * per_group + at
            }
            None => host.strip_prefix("node")?.strip_suffix(".sim")?.parse().ok()?,
        };
        (n < self.nodes.len()).then_some(n)
    }

    /// The host with this IP.
    pub(super) fn host_at(&self, ip: &str) -> Option<Host> {
        match ip.strip_prefix("10.1.0.") {
            Some(s) => s.parse().ok().filter(|s| *s < self.sentinels.len()),
            None => self.node_at(ip).map(|n| self.host_of_node(n)),
        }
    }

    /// A node's name in a trace.
    pub fn node_name(&self, n: usize) -> String {
        format!("node {n} ({})", self.node_host_name(n))
    }

    /// A Sentinel's name in a trace.
    pub fn sentinel_name(&self, s: usize) -> String {
        match self.sentinels[s].kind {
            super::plan::Kind::Redoubt => format!("Sentinel {s}"),
            super::plan::Kind::Classic => format!("classic Sentinel {s}"),
        }
    }

    /// Prints a line if tracing is on; only then is the line built.
    pub(super) fn trace(&self, line: impl FnOnce(&World) -> String) {
        if self.tracing {
            let line = format!("{:>12.3} ms  {}", (self.now - BEGIN) as f64 / MS as f64, line(self));
            if writeln!(std::io::stdout(), "{line}").is_err() {
                // Exit quietly if the reader of stdout has closed the pipe.
                std::process::exit(0);
            }
        }
    }

    /// Records that a rule was broken, which stops the simulation.
    pub(super) fn violated(&mut self, rule: Rule, text: String) {
        if self.violation.is_none() {
            self.trace(|_| format!("BROKEN {rule:?}: {text}"));
            self.violation = Some(Violation { at_ms: self.age() / MS, rule, text });
        }
    }

    /// The time since the world began, in microseconds.
    pub fn age(&self) -> Us {
        self.now - BEGIN
    }

    /// Records an event that a Sentinel published.
    pub(super) fn published(&mut self, s: usize, event: &str, text: String) {
        self.trace(|w| format!("{} {event} {text}", w.sentinel_name(s)));
        self.check_event(s, event, &text);
        let at = self.now;
        if let Some(history) = self.history.as_mut() {
            history.push(Published { at, by: s, event: event.to_string(), text });
        }
    }

    /// When a Sentinel published an event for the first time, if the history is kept.
    pub fn saw(&self, s: usize, event: &str) -> Option<Us> {
        self.history.iter().flatten().find(|p| p.by == s && p.event == event).map(|p| p.at)
    }

    /// How often an event was published, by all Sentinels, if the history is kept.
    pub fn count(&self, event: &str) -> usize {
        self.history.iter().flatten().filter(|p| p.event == event).count()
    }

    /// Cuts these hosts off from the others, in both directions. An empty list heals all cuts.
    pub fn partition(&mut self, inside: &[Host]) {
        self.routes.heal_all();
        self.routes.partition(inside.iter().copied());
        self.routes_changed();
    }

    /// The node that a Sentinel tells clients is the master.
    pub fn told(&mut self, s: usize, m: usize) -> Option<usize> {
        let client = self.command(s, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &format!("m{m}")]);
        let reply = self.replies.remove(&client)?;
        let host = reply.as_slice()?.first()?.as_bytes()?;
        self.node_at(std::str::from_utf8(host).ok()?)
    }

    /// Checks that every Sentinel reports the same master for each name, and every node has its proper role.
    ///
    /// # Errors
    /// Fails with a description of the disagreement.
    pub fn agreed(&mut self) -> Result<(), String> {
        let per_group = self.plan.replicas + 1;
        for m in 0..self.plan.masters {
            let group = m * per_group..(m + 1) * per_group;
            let masters: Vec<usize> = group.clone().filter(|n| self.servers[*n].of.is_none()).collect();
            let [master] = masters.as_slice() else {
                return Err(format!("m{m} has the masters {masters:?}"));
            };
            self.serves(*master)?;
            if self.nodes[*master].repl.feed.is_guarded() {
                return Err(format!("m{m}: node {master} waits to be confirmed"));
            }
            let astray = |n: &usize| {
                n != master && (self.servers[*n].of != Some(*master) || !self.nodes[*n].is_linked())
            };
            if let Some(n) = group.clone().find(astray) {
                let of = self.servers[n].of;
                return Err(format!("m{m}: node {n} follows {of:?}, link up: {}", self.nodes[n].is_linked()));
            }
            for s in 0..self.sentinels.len() {
                let told = self.told(s, m);
                if told != Some(*master) {
                    let name = self.sentinel_name(s);
                    return Err(format!("m{m}: node {master} is the master, {name} tells {told:?}"));
                }
            }
        }
        self.records.allowed = None;
        Ok(())
    }
}
