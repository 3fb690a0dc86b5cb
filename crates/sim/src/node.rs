//! The data nodes in their world: their processes, their packets, and the clients that try every node which takes itself for a
//! master, whatever the Sentinels say.

use rand::RngExt;
use redoubt_insync::{CopyId, WAKE};
use redoubt_replication::feed::FeedConfig;
use redoubt_simnode::{Breach, Config, Datasets, Key, Kind, Node, Output, Packet, Reply};

use super::checks::Rule;
use super::files::Folder;
use super::last_copy::Witness;
use super::plan::{Flaw, site};
use super::time::{Clock, MS, SECOND, Us};
use super::world::{Event, World};

/// The port of every node.
pub const NODE_PORT: u16 = 6379;
/// The time for which a master that is shutting down waits for a successor.
const HANDOVER: Us = 5 * SECOND;

/// The state of a process: running, stopped or dead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Life {
    /// The process is running.
    Running,
    /// The process is stopped by a signal; its kernel goes on.
    Stopped,
    /// There is no process.
    #[default]
    Dead,
}

/// The world's notes about a data node: its group, its process and its master.
#[derive(Debug, Default)]
pub struct Server {
    /// The number of the master whose group the node belongs to.
    pub group: usize,
    pub life: Life,
    /// The master that this node replicates; `None` if it is a master itself.
    pub of: Option<usize>,
    /// The folder that the node finds at its next start.
    pub folder: Folder,
    /// Whether the node refuses to change its role.
    pub refuses: bool,
    /// The node's offset when it became a master.
    pub promoted_at: u64,
    pub(super) run_id: u64,
    pub(super) started_at: Us,
    /// The last time at which the node was a guarded master.
    pub(super) guarded_at: Us,
    /// The deadline of a planned restart, which happens earlier once the node is a replica.
    pub(super) restarts_at: Option<Us>,
    pub(super) witness: Witness,
    /// The copy that the running process has held last.
    copy: Option<CopyId>,
}

/// The service that clients have got.
#[derive(Debug, Default)]
pub struct Service {
    /// The nodes whose clients do not write.
    pub only_reads: Vec<usize>,
    /// The time of the last acknowledged write.
    pub written_at: Us,
    /// The node that has acknowledged the last write.
    pub written_by: usize,
    /// The time of the last write that each of two sites has acknowledged.
    pub written_by_site: [Us; 2],
    /// The longest time without an acknowledged write.
    pub longest_pause: Us,
}

impl World {
    /// Sets up the nodes of the plan, and starts them.
    pub(super) fn make_nodes(&mut self) {
        let (datasets, per_group) = (Datasets::default(), self.plan.replicas + 1);
        for n in 0..self.plan.nodes() {
            let clock = Clock::new(self.now, self.rng.random_range(-30_000..=30_000));
            let mut node = Node::new(n, self.node_config(n), clock, self.rng.random(), &datasets);
            node.lag = match self.plan.far_nodes.contains(&n) {
                true => self.plan.down_after_ms.min(2000) * MS / 10,
                false => self.rng.random_range(0..=self.plan.lag),
            };
            self.nodes.push(node);
            self.servers.push(Server {
                group: n / per_group,
                run_id: (n as u64 + 1) << 32,
                ..Server::default()
            });
            self.queue.push(self.now, Event::Tick(n));
        }
        (0..self.plan.nodes()).for_each(|n| self.start_slowly(n, 0));
    }

    fn node_config(&self, n: usize) -> Config {
        let (plan, first) = (&self.plan, n - n % (self.plan.replicas + 1));
        let mut config = Config {
            address: self.node_address(n),
            master: (n != first).then(|| self.node_address(first)),
            insync: plan.insync.unwrap_or_default(),
            feed: FeedConfig { hold_timeout_ms: plan.hold_timeout_ms, ..Config::default().feed },
            persistence: plan.persistence,
            syncs_alone: plan.syncs_alone,
            rejoin_guard: plan.rejoin_guard,
            zone: match plan.line {
                Some(_) => format!("{}/rack-{}", site(self.site_of_node(n)), n % 2),
                None => plan.zone_of(n).map_or(String::new(), |zone| format!("zone {zone}")),
            },
            min_zones: plan.min_zones,
            write: plan.write,
            load: plan.sync / 2,
            ..Config::default()
        };
        match plan.planted.get() {
            Some(Flaw::Node(mistake)) => config.member_mistake = Some(mistake),
            Some(Flaw::Replica(mistake)) => config.replication_mistake = Some(mistake),
            _ => {}
        }
        if plan.redis_nodes.contains(&n) { config.of_redis() } else { config }
    }

    pub(super) fn node_address(&self, n: usize) -> (String, u16) {
        (self.node_host_name(n), NODE_PORT)
    }

    /// Kills a node's process.
    pub fn kill_node(&mut self, n: usize) {
        self.trace(|w| format!("{} dies", w.node_name(n)));
        self.end_process(n, true);
        self.drop_all_servers(self.host_of_node(n));
    }

    fn end_process(&mut self, n: usize, closes: bool) {
        self.note_witnesses(n);
        (self.servers[n].life, self.servers[n].copy, self.servers[n].restarts_at) = (Life::Dead, None, None);
        self.nodes[n].kill(self.now, closes);
        self.carry_out_node(n);
    }

    /// Cuts the power of a node's host. Its next start finds a file without its last writes.
    pub fn cut_power(&mut self, n: usize) {
        if self.servers[n].life != Life::Dead {
            self.kill_node(n);
        }
        // A story has no luck.
        self.nodes[n].cut_power(self.plan.rounds > 0 && self.rng.random());
    }

    /// Starts a node's process with the contents of its files.
    pub fn start_node(&mut self, n: usize) {
        self.start_slowly(n, self.plan.sync / 10);
    }

    /// Starts a node that takes `loading` to load its files.
    pub fn start_slowly(&mut self, n: usize, loading: Us) {
        let folder = std::mem::take(&mut self.servers[n].folder);
        self.trace(|w| format!("{} starts ({folder:?})", w.node_name(n)));
        self.fill_folder(n, folder);
        self.nodes[n].start(self.now, loading);
        let of = self.nodes[n].config.master.as_ref().and_then(|(host, _)| self.node_at(host));
        let server = &mut self.servers[n];
        (server.life, server.of, server.run_id) = (Life::Running, of, server.run_id + 1);
        server.started_at = self.now;
        self.note_start(n, folder);
        self.work(n);
    }

    /// Restarts a node as `systemctl restart` does with `shutdown-on-sigterm failover`.
    pub fn restart_gently(&mut self, n: usize) {
        self.trace(|w| format!("{} is to restart", w.node_name(n)));
        self.servers[n].restarts_at = Some(self.now + HANDOVER);
        let node = &mut self.nodes[n];
        let until = node.is_master().then(|| node.clock_ms(self.now + HANDOVER));
        node.repl.feed.insync.hand_over(until);
        self.work(n);
    }

    /// Stops a node's process, as SIGSTOP does.
    pub fn stop_node(&mut self, n: usize) {
        if self.servers[n].life == Life::Running {
            self.trace(|w| format!("{} is stopped", w.node_name(n)));
            self.servers[n].life = Life::Stopped;
        }
    }

    /// Resumes a node's process, as SIGCONT does.
    pub fn continue_node(&mut self, n: usize) {
        if self.servers[n].life == Life::Stopped {
            self.trace(|w| format!("{} goes on", w.node_name(n)));
            self.servers[n].life = Life::Running;
            self.queue.push(self.now, Event::Work(n));
            self.receive_arrived(self.host_of_node(n));
        }
    }

    /// Makes a node's machine vanish with all that ran on it, so that nobody resets its connections.
    pub fn lose_node(&mut self, n: usize) {
        self.trace(|w| format!("the machine of {} is gone", w.node_name(n)));
        self.end_process(n, false);
        self.routes.set_isolated(self.host_of_node(n), true);
        self.nodes.iter_mut().for_each(|node| node.lose_packets_of(n));
    }

    /// Brings a node's machine back, but not its process.
    pub fn return_node(&mut self, n: usize) {
        self.trace(|w| format!("the machine of {} is back", w.node_name(n)));
        let host = self.host_of_node(n);
        self.routes.set_isolated(host, false);
        self.drop_all_servers(host);
        self.routes_changed();
    }

    /// REPLICAOF, from a Sentinel or a person.
    pub fn follow(&mut self, n: usize, of: usize, is_sentinel: bool) {
        let master = self.node_address(of);
        self.servers[n].of = Some(of);
        self.nodes[n].follow(self.now, master, is_sentinel);
        self.carry_out_node(n);
    }

    /// Ends a node's connections to its master and its replicas.
    pub fn close_links(&mut self, n: usize) {
        self.nodes[n].close_links(self.now);
        self.carry_out_node(n);
    }

    /// Lets a node handle what has arrived, and its timers.
    pub fn work(&mut self, n: usize) {
        if self.servers[n].life == Life::Stopped {
            return;
        }
        let (first, routes) = (self.host_of_node(0), &self.routes);
        self.nodes[n].work(self.now, |from| routes.is_open(first + from, first + n));
        self.carry_out_node(n);
    }

    pub(super) fn carry_out_node(&mut self, n: usize) {
        while let Some(output) = self.nodes[n].poll_output() {
            match output {
                Output::Connect((host, _), packet) => {
                    if let Some(to) = self.node_at(&host) {
                        self.post(to, packet);
                    }
                }
                Output::Send(to, packet) => self.post(to, packet),
                Output::Reply(reply) => self.check_reply(n, &reply),
                Output::Replace { copy, had, by, is_set_aside } => {
                    self.trace(|w| format!("{} gives up {had:?} for {by:?}", w.node_name(n)));
                    self.check_last_copy(n, &had, &by);
                    if !is_set_aside {
                        self.check_drop(n, copy, &had, &by);
                    }
                    self.check_members();
                }
                Output::Wake => _ = self.publish(n, &["PUBLISH", "__sentinel__:hello", WAKE].map(Vec::from)),
                Output::Log(text) => self.trace(|w| format!("{}: {text}", w.node_name(n))),
            }
        }
        self.observe(n);
        self.wake_node(n);
    }

    /// Notes the changes of a node's state on which rules depend.
    fn observe(&mut self, n: usize) {
        let (node, server) = (&self.nodes[n], &mut self.servers[n]);
        if !node.is_running() {
            return;
        }
        if node.is_master() {
            server.of = None;
        }
        if node.repl.feed.is_guarded() {
            server.guarded_at = self.now;
        }
        let copy = node.member().copy();
        if !node.repl.is_starting() && server.copy != Some(copy) {
            self.records.dropped.extend(server.copy.replace(copy));
            self.records.holders.insert(copy, n);
            self.trace(|w| format!("{} holds copy {copy} up to {}", w.node_name(n), w.nodes[n].offset()));
            self.check_members();
        }
        self.observe_link(n);
    }

    fn post(&mut self, to: usize, packet: Packet) {
        let at = self.now + self.delay(self.host_of_node(packet.from), self.host_of_node(to));
        self.nodes[to].post(at, packet);
        self.wake_node(to);
    }

    fn wake_node(&mut self, n: usize) {
        if let Some(at) = self.nodes[n].next_wake(self.now) {
            self.queue.push(at, Event::Work(n));
        }
    }

    /// Runs one client's read and one client's write on a node. Without a set the rules need only a few writes.
    pub(super) fn tick(&mut self, n: usize) {
        let has_set = self.plan.insync.is_some();
        let longest_ms =
            if has_set { (self.plan.down_after_ms / 16).min(100) } else { self.plan.timers.ping_period / 4 };
        self.queue.push(self.now + self.rng.random_range(1..longest_ms * MS), Event::Tick(n));
        if self.servers[n].life != Life::Running {
            return;
        }
        if self.servers[n].restarts_at.is_some_and(|at| self.now >= at || self.servers[n].of.is_some()) {
            self.nodes[n].shut_down(self.now);
            self.kill_node(n);
            self.start_node(n);
        }
        if has_set {
            self.execute(n, false);
            self.work(n);
        }
        // In every third second of a run with faults, a node has only readers, so that none of its own writes holds
        // their replies back.
        let is_quiet = has_set && self.plan.rounds > 0 && (self.now / SECOND + n as u64).is_multiple_of(3);
        if !is_quiet && !self.service.only_reads.contains(&n) {
            self.execute(n, true);
        }
    }

    /// The keys of a node's group. With one, each reply tells of all writes. Plain reads need a second, which they do not wait for.
    pub(super) fn keys_of(&self, n: usize) -> std::ops::Range<Key> {
        let first = 2 * self.servers[n].group as Key;
        first..first + 1 + Key::from(self.plan.has_plain_reads())
    }

    /// Runs a client's read or write on a node. Every second write is a pop.
    pub fn execute(&mut self, n: usize, writes: bool) {
        if !self.nodes[n].may_run(self.now, writes) {
            return;
        }
        let kind = match writes {
            true if self.rng.random() => Kind::Pop,
            true => Kind::Write,
            false if self.plan.has_plain_reads() => Kind::PlainRead,
            false => Kind::Read,
        };
        let key = self.rng.random_range(self.keys_of(n));
        self.nodes[n].execute(self.now, self.promise.request(key, kind));
        self.carry_out_node(n);
    }

    /// Checks a reply that a client gets from node `n`.
    fn check_reply(&mut self, n: usize, reply: &Reply) {
        if reply.is_prompt_write() {
            let site = self.site_of_node(n);
            let service = &mut self.service;
            let pause = self.now - std::mem::replace(&mut service.written_at, self.now);
            (service.longest_pause, service.written_by) = (service.longest_pause.max(pause), n);
            service.written_by_site[site] = self.now;
            self.check_zones(n);
        }
        if let Err(breach) = self.promise.check(reply) {
            self.breached(n, breach);
        }
        self.check_members();
    }

    pub(super) fn breached(&mut self, n: usize, breach: Breach) {
        let (rule, text) = match breach {
            Breach::Lost(text) => (Rule::Kept, text),
            Breach::Stale(text) => (Rule::Fresh, text),
        };
        self.violated(rule, format!("{} {text}", self.node_name(n)));
    }
}
