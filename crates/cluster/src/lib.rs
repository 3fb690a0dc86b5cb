//! Redis Cluster's protocol without sockets, clocks or files: every rule and every timer of a node's membership.
//!
//! A driver feeds a [`Cluster`] what happened ([`Cluster::handle`], [`Cluster::command`]) and the passing of time
//! ([`Cluster::handle_timeout`], due at [`Cluster::poll_timeout`]), and carries out what comes out of
//! [`Cluster::poll_output`]. Randomness comes from a seeded generator, so the same inputs give the same outputs, and a
//! simulator runs whole clusters on virtual time (`sim`).
//!
//! It speaks Redis's protocol, and can share a cluster with Redis and Valkey nodes. But it acts on the event that makes
//! an action due, whereas Redis checks everything ten times a second. A master's failure is handled in these steps:
//!
//! 1. The master dies. Each other node notices that it does not answer, and calls it *suspected* (PFAIL) when that has
//!    gone on for a node timeout, or sooner if its host refuses connections: `links`, `failure`, `refused`.
//! 2. Each master notifies the others of its suspicion at once. A node that sees a majority of them suspect the master
//!    broadcasts that it has *failed* (FAIL): `failure`, `gossip`.
//! 3. The replica with the most data asks all masters for their vote, in a new epoch: `election`.
//! 4. A master votes once per epoch. The vote is sent when it is on disk: `disk`.
//! 5. With the votes of a majority the replica owns its master's slots, under the new epoch. It announces that once it
//!    is on disk: `slots`, `disk`.
//! 6. The old master returns, learns of the newer epoch, and becomes a replica: `slots`.
//!
//! Votes and claims of slots leave only when `nodes.conf` holds them. `strangers` keeps out other clusters, clones and
//! forgotten nodes. `open_slots` carries open slots through a failover, and `standing` brings what replication knows of
//! a replica's data into the election. `search` finds members again after all addresses have changed. `migration`
//! decides who serves a slot that moves atomically. In a shard with an in-sync set, `insync` replaces steps 2 to 6. A
//! master whose host is sick does not die, so it makes way by itself: `step_down`. If all shards have sets, a node pings
//! only a few others often: `watch`.

pub mod admission;
pub mod codec;
pub mod id;
pub mod insync;
pub mod light;
pub mod message;
pub mod migration;
pub mod nodes_conf;
pub mod route;
pub mod scale;
pub mod slot_map;

mod commands;
mod disk;
mod election;
mod epochs;
mod failure;
mod gossip;
mod history;
mod links;
mod manual_failover;
mod members;
mod membership;
mod mistakes;
mod open_slots;
mod refused;
mod replica_migration;
mod search;
mod slots;
mod standing;
mod state;
mod step_down;
mod strangers;
mod views;
mod watch;

#[cfg(test)]
mod driven_tests;
#[cfg(test)]
mod interop_tests;
#[cfg(test)]
mod returns_tests;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub use commands::{Command, Done, SlotChange, Takeover};
use id::NodeId;
use members::{Key, Members, Node};
use message::{Message, Text};
use nodes_conf::NodesConf;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_wire::log::{Level, LogLine};
use redoubt_wire::slot_set::SlotSet;
pub use search::BusAddress;
use slot_map::SlotMap;
pub use views::{Audience, Endpoints};

/// A point on a monotonic clock, or a span of it, in milliseconds.
pub type Ms = u64;

/// The timestamp of an event that has not happened.
pub const NEVER: Ms = Ms::MAX;

/// `redoubtctl drain` adds this to a node's priority, in either mode. The node then ranks behind its siblings, and its
/// former priority can be read from the sum.
pub const DRAINED_PRIORITY: u32 = 1_000_000_000;

/// The difference between the monotonic and the wall clock above which the wall clock counts as set or drifted.
const CLOCK_JUMP_MS: Ms = 100;

/// The time, as the driver's clocks show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds of a monotonic clock. Every timer uses this clock.
    pub ms: Ms,
    /// Milliseconds since 1970. Used only in messages and files, and for the end of a pause. It may jump.
    pub unix_ms: u64,
}

/// A connection of the bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConnId {
    /// An outbound connection, numbered by us in [`Output::Connect`].
    Out(u64),
    /// An inbound connection, numbered by the driver in [`Input::Accepted`].
    In(u64),
}

/// The cluster settings. Names and defaults are those of the directives.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// `cluster-node-timeout`.
    pub node_timeout_ms: Ms,
    /// `cluster-down-on-refused`; with 0 a refused connection counts like any other failed attempt. `None` is `auto`.
    pub down_on_refused_ms: Option<Ms>,
    /// `cluster-down-on-silent-host`; with 0 a silent host gets the node timeout like a silent process.
    pub down_on_silent_host_ms: Ms,
    /// `cluster-ping-interval`; without it, the interval follows from the node timeout and the number of nodes.
    pub ping_interval_ms: Option<Ms>,
    /// `cluster-replica-validity-factor`; 0 lets replicas run for election however old their data are.
    pub replica_validity_factor: u64,
    /// `repl-ping-replica-period`, in milliseconds.
    pub replica_ping_period_ms: Ms,
    /// `cluster-migration-barrier`.
    pub migration_barrier: usize,
    /// `cluster-allow-replica-migration`.
    pub allow_replica_migration: bool,
    /// `cluster-replica-no-failover`.
    pub replica_no_failover: bool,
    /// `cluster-replica-priority`: among replicas with the same data, the one with the lowest number runs for election
    /// first.
    pub replica_priority: u32,
    /// `cluster-failover-paused-until`, in milliseconds since 1970; 0 without a pause.
    pub failover_paused_until_ms: u64,
    /// `recover-after-power-cut`.
    pub recover_after_power_cut: bool,
    /// `cluster-seeds`.
    pub seeds: Vec<BusAddress>,
    /// `cluster-require-full-coverage`.
    pub require_full_coverage: bool,
    /// Whether the bus uses TLS (`tls-cluster`). This decides which of the two client ports comes first.
    pub tls: bool,
    /// Whether a replica follows its master on the TLS port (`tls-replication`).
    pub tls_replication: bool,
    /// `cluster-announce-ip`, or empty: then our address is the one that others reach us at.
    pub announce_ip: Text,
    /// The announced client port without TLS, or 0.
    pub tcp_port: u16,
    /// The announced client port with TLS, or 0.
    pub tls_port: u16,
    /// The announced bus port.
    pub bus_port: u16,
    /// `cluster-announce-hostname`, or empty.
    pub hostname: Text,
    /// `cluster-announce-human-nodename`, or empty.
    pub nodename: Text,
    /// `availability-zone`, or empty.
    pub zone: Text,
    /// The passwords that other nodes may prove (`admission`). This node proves the first. None is asked for if it is empty.
    pub passwords: Vec<admission::Password>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            node_timeout_ms: 15_000,
            down_on_refused_ms: None,
            down_on_silent_host_ms: 0,
            ping_interval_ms: None,
            replica_validity_factor: 10,
            replica_ping_period_ms: 10_000,
            migration_barrier: 1,
            allow_replica_migration: true,
            replica_no_failover: false,
            replica_priority: 0,
            failover_paused_until_ms: 0,
            recover_after_power_cut: false,
            seeds: Vec::new(),
            require_full_coverage: true,
            tls: false,
            tls_replication: false,
            announce_ip: Text::default(),
            tcp_port: 6379,
            tls_port: 0,
            bus_port: 16379,
            hostname: Text::default(),
            nodename: Text::default(),
            zone: Text::default(),
            passwords: Vec::new(),
        }
    }
}

/// An event that the driver passes to the state machine.
#[derive(Clone, Debug)]
pub enum Input {
    /// The connection requested with [`Output::Connect`] is established.
    Connected {
        /// The established connection.
        conn: ConnId,
    },
    /// A peer connected.
    Accepted {
        /// The accepted connection.
        conn: ConnId,
        /// The local address of the connection, by which the peer knows us.
        local_ip: Text,
        /// The peer's address.
        peer_ip: Text,
    },
    /// A connection could not be made, or ended.
    Disconnected {
        /// The connection that failed or ended.
        conn: ConnId,
    },
    /// A connection could not be made because the host refused it.
    Refused {
        /// The refused connection.
        conn: ConnId,
    },
    /// The host that [`Output::WatchHost`] is about has been silent for the limit, or answers again after that.
    Host {
        /// The connection to the host.
        conn: ConnId,
        /// Whether the silence has reached the limit, or has ended.
        is_silent: bool,
    },
    /// The peer takes the bytes that we send, but more are queued. A PING may be among them.
    Draining {
        /// The connection with the queue.
        conn: ConnId,
    },
    /// A message arrived.
    Message {
        /// The connection on which the message arrived.
        conn: ConnId,
        /// The received message.
        message: Arc<Message>,
    },
    /// The progress of replication. If it has changed, the driver reports it before other inputs.
    Replication {
        /// The replication offset: written as a master, applied as a replica.
        offset: u64,
        /// As a replica: when the master was last heard from, on the monotonic clock; [`NEVER`] if we do not hold its data.
        master_heard_at: Ms,
    },
    /// Writes are held back, as [`Output::HoldWrites`] asked, so the replication offset no longer advances.
    WritesHeld {
        /// The offset at which writes stopped.
        offset: u64,
    },
    /// A write of `nodes.conf` ended.
    Persisted {
        /// The sequence number given with [`Output::Persist`].
        seq: u64,
        /// The outcome of the write, with the error's text if it failed.
        result: Result<(), String>,
    },
    /// A write of `nodes.conf.insync` ended, with the error's text if it failed.
    RecordsPersisted(Result<(), String>),
    /// The attempt that [`Output::Probe`] asked for has ended.
    Probed {
        /// The shard that the request named.
        shard: NodeId,
        /// Whether a connection was established in time.
        has_connected: bool,
    },
}

/// An action for the driver to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Open a bus connection; answer with `Connected`, `Refused` or `Disconnected`.
    Connect {
        /// The id of the new connection.
        conn: ConnId,
        /// The address to connect to.
        ip: Text,
        /// The peer's bus port.
        port: u16,
    },
    /// Close a connection. The driver must pass no further input from it.
    Close {
        /// The connection to close.
        conn: ConnId,
    },
    /// Send a message.
    Send {
        /// The connection to send on.
        conn: ConnId,
        /// The message to send. A message with many receivers is shared between them.
        message: Arc<Message>,
    },
    /// Watch whether the kernel at the other end still answers, unless that is under way. If it does not, say so with
    /// [`Input::Host`].
    WatchHost {
        /// The connection to the host.
        conn: ConnId,
        /// The time for which an answer has been awaited. It counts towards the limit.
        waited_ms: Ms,
        /// The silence that leads to a verdict.
        limit_ms: Ms,
    },
    /// Write `nodes.conf`, safely against a power cut, and answer with `Persisted`. Only one write is requested at a
    /// time.
    Persist {
        /// The sequence number of this write.
        seq: u64,
        /// The full contents of `nodes.conf`.
        text: String,
    },
    /// Write `nodes.conf.insync` in the same way, and answer with `RecordsPersisted`.
    PersistRecords {
        /// The full contents of the file.
        text: String,
    },
    /// Open a TCP connection to a master's port for clients, close it again, and answer with `Probed`.
    Probe {
        /// The master's shard.
        shard: NodeId,
        /// The master's address.
        ip: Text,
        /// The port at which its replicas follow it.
        port: u16,
        /// The time after which the attempt has failed.
        timeout_ms: Ms,
    },
    /// Act on the node's part in the in-sync set, and report the outcome with [`Cluster::set_summary`].
    InSync(insync::Duty),
    /// Become a replica of this master.
    Follow {
        /// The master's id.
        node: NodeId,
        /// The master's address.
        ip: Text,
        /// The master's client port: the TLS port with `tls-replication`.
        port: u16,
    },
    /// Become a master, and keep the data.
    Promote,
    /// Drop all data: the node leaves its cluster.
    DropData,
    /// Drop the keys of slots that now belong to another master.
    DropKeys {
        /// The slots whose keys are dropped.
        slots: Arc<SlotSet>,
    },
    /// Hold back writes for a limited time, and answer with `WritesHeld` once none is in progress.
    HoldWrites {
        /// The maximum time for which writes are held back, in case no [`Output::ReleaseWrites`] follows.
        for_ms: Ms,
    },
    /// Accept writes again.
    ReleaseWrites,
    /// Slots, nodes or the cluster state changed: route commands by this slot map from now on.
    Route(Arc<SlotMap>),
    /// Hand a message from another node to our subscribers.
    Deliver {
        /// The PUBLISH or PUBLISHSHARD message.
        message: Arc<Message>,
    },
    /// Write a line of the log.
    Log(LogLine),
    /// Add an event to the node's history.
    Record(redoubt_history::Event),
}

/// The state machine of one node's cluster membership. See the module documentation.
#[derive(Debug)]
pub struct Cluster {
    config: Config,
    rng: Xoshiro256PlusPlus,
    now: Now,
    /// One reading of both clocks, used to convert past events to wall time. A fresh reading would round differently
    /// each time.
    clocks: Now,
    /// The deadline for the next check of the timers.
    due: Ms,
    members: Members,
    me: Key,
    current_epoch: u64,
    last_vote_epoch: u64,
    table: slots::Table,
    /// The number of masters that had slots when all slots last had owners.
    electorate: usize,
    conns: BTreeMap<ConnId, links::Conn>,
    next_conn: u64,
    door: admission::Door,
    next_round_at: Ms,
    forgotten: BTreeMap<NodeId, Ms>,
    offset: u64,
    master_heard_at: Ms,
    /// This replica is connected to its master, and follows its stream.
    is_fed: bool,
    /// The last time at which only a pause of failovers kept this replica from running for election.
    deferred_at: Ms,
    /// The earliest time for the next unscheduled PING that verifies our master's identity.
    next_probe_at: Ms,
    suspicions: Vec<Key>,
    /// All nodes that we suspect, and perhaps some that we did. With this, a heartbeat needs no pass over all nodes.
    suspects: BTreeSet<Key>,
    watch: watch::Watch,
    election: election::Election,
    search: search::Search,
    hand_over: manual_failover::HandOver,
    step_down: step_down::StepDown,
    insync: insync::InSync,
    course: history::Course,
    state: state::State,
    disk: disk::Disk,
    map: slot_map::Published,
    traffic: links::Traffic,
    out: VecDeque<Output>,
    planted: mistakes::Planted,
}

impl Cluster {
    /// Creates a node from its `nodes.conf`, or a new node if there is none. `seed` seeds the generator for ids and
    /// random delays.
    pub fn new(config: Config, conf: Option<NodesConf>, seed: u64, now: Now) -> Cluster {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut members = Members::default();
        let fresh = Node::new(NodeId::random(&mut rng), NodeId::random(&mut rng), now.ms);
        let me = members.add(fresh).unwrap_or(Key(0));
        let mut cluster = Cluster {
            config: config.clone(),
            rng,
            now,
            clocks: now,
            due: now.ms,
            members,
            me,
            current_epoch: 0,
            last_vote_epoch: 0,
            table: slots::Table::default(),
            electorate: 0,
            conns: BTreeMap::new(),
            next_conn: 0,
            door: admission::Door::default(),
            next_round_at: now.ms,
            forgotten: BTreeMap::new(),
            offset: 0,
            master_heard_at: now.ms,
            is_fed: false,
            deferred_at: 0,
            next_probe_at: 0,
            suspicions: Vec::new(),
            suspects: BTreeSet::new(),
            watch: watch::Watch::default(),
            election: election::Election::default(),
            search: search::Search::new(conf.is_some()),
            hand_over: manual_failover::HandOver::None,
            step_down: step_down::StepDown::default(),
            insync: insync::InSync::default(),
            course: history::Course::default(),
            state: state::State::new(now.ms),
            disk: disk::Disk::default(),
            map: slot_map::Published::default(),
            traffic: links::Traffic::default(),
            out: VecDeque::new(),
            planted: mistakes::Planted::default(),
        };
        match conf {
            Some(conf) => cluster.load(conf),
            None => {
                cluster.log(Level::Notice, format!("No cluster configuration found, I'm {}", cluster.id()))
            }
        }
        cluster.configure(now, config);
        cluster
    }

    /// Applies changed settings.
    pub fn configure(&mut self, now: Now, config: Config) {
        self.look_at_clock(now);
        if config.announce_ip != self.config.announce_ip {
            // Without an announced address, we learn our own from the next PING that arrives.
            self.members[self.me].ip = Text::default();
        }
        let takes_other_port = config.tls_replication != self.config.tls_replication;
        let has_changed = std::mem::replace(&mut self.config, config) != self.config;
        if takes_other_port {
            self.follow_master();
        }
        self.wake_at(now.ms);
        let Config { announce_ip, tcp_port, tls_port, bus_port, hostname, nodename, zone, .. } = &self.config;
        let me = &mut self.members[self.me];
        if !announce_ip.is_empty() {
            me.ip = announce_ip.clone();
        }
        (me.tcp_port, me.tls_port, me.bus_port) = (*tcp_port, *tls_port, *bus_port);
        (me.hostname, me.nodename, me.zone) = (hostname.clone(), nodename.clone(), zone.clone());
        me.no_failover = self.config.replica_no_failover;
        if has_changed {
            self.ping_far_nodes();
        }
        self.changed();
        self.finish();
    }

    /// Handles an input, and performs all actions that it makes due.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.look_at_clock(now);
        match input {
            Input::Connected { conn } => {
                self.connected(conn);
                self.knock_connected(conn);
            }
            Input::Accepted { conn, local_ip, peer_ip } => self.accepted(conn, local_ip, peer_ip),
            Input::Disconnected { conn } => self.disconnected(conn, None),
            Input::Refused { conn } => self.refused(conn),
            Input::Host { conn, is_silent } => self.host_judged(conn, is_silent),
            Input::Draining { conn } => self.draining(conn),
            Input::Message { conn, message } => {
                if self.admits(conn, &message.header, &message.body) {
                    self.message(conn, &message);
                    self.search_in(conn, &message);
                }
            }
            Input::Replication { offset, master_heard_at } => {
                let had_data = self.offset > 0;
                (self.offset, self.master_heard_at) = (offset, master_heard_at);
                // CLUSTER SLOTS lists a replica only if it has data, and far nodes would not learn that soon.
                if self.watch.is_sparse && had_data != (offset > 0) {
                    self.announce();
                }
            }
            Input::WritesHeld { offset } => self.writes_held(offset),
            Input::Persisted { seq, result } => self.persisted(seq, result),
            Input::RecordsPersisted(result) => self.records_persisted(result),
            Input::Probed { shard, has_connected } => self.probed(shard, has_connected),
        }
        self.finish();
    }

    /// Fires the timers that are due. The driver passes pending input first, so that a message that has arrived is
    /// never treated as missing.
    pub fn handle_timeout(&mut self, now: Now) {
        self.look_at_clock(now);
        self.due = Ms::MAX;
        self.review_watch();
        for key in self.members.keys() {
            if key != self.me && self.members.get(key).is_some() {
                self.tend(key);
            }
        }
        self.make_rounds();
        self.search_if_due();
        self.time_hand_over();
        if self.state.due <= self.now.ms {
            self.state.dirty = true;
        } else {
            self.wake_at(self.state.due);
        }
        self.finish();
    }

    /// The next action for the driver, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.out.pop_front()
    }

    /// When to call [`Cluster::handle_timeout`] at the latest.
    pub fn poll_timeout(&self) -> Ms {
        self.due
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.members[self.me].id
    }

    /// Runs after every input, and performs the actions that it made due.
    fn finish(&mut self) {
        self.tell_suspicions();
        self.advance_hand_over();
        self.tend_records();
        self.step_down_if_due();
        self.stand_if_due();
        self.redirect_open_slots();
        self.judge_state();
        self.write_if_due();
        self.publish_map();
    }

    /// Records the time. If this process is running late, the other nodes' silence during that delay is not counted
    /// against them.
    fn look_at_clock(&mut self, now: Now) {
        let late = now.ms.saturating_sub(self.due.max(self.now.ms));
        self.now = now;
        if self.unix_ms(now.ms).abs_diff(now.unix_ms) > CLOCK_JUMP_MS {
            self.clocks = now;
        }
        if late > links::LATENESS_SLACK_MS {
            self.excuse(late);
        }
    }

    fn wake_at(&mut self, at: Ms) {
        self.due = self.due.min(at);
    }

    /// Marks the cluster state, the slot map and `nodes.conf` as dirty.
    fn changed(&mut self) {
        self.state.dirty = true;
        self.disk.dirty = true;
        self.map.dirty = true;
    }

    /// Like [`Cluster::changed`], for news of another node, which the bus would bring again after a restart.
    fn heard_news_of(&mut self, key: Key) {
        (self.state.dirty, self.map.dirty) = (true, true);
        self.store_news_of(key);
    }

    fn log(&mut self, level: Level, text: String) {
        self.out.push_back(Output::Log(LogLine { level, text }));
    }

    /// A random number below `n`.
    fn random(&mut self, n: Ms) -> Ms {
        if n == 0 { 0 } else { self.rng.random_range(0..n) }
    }

    /// A node's name in the log: its id, and its human-readable name.
    fn name(&self, key: Key) -> String {
        let node = &self.members[key];
        format!("{} ({})", node.id, node.nodename)
    }
}
