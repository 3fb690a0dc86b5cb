//! The database: commands in, replies and effects out; no I/O, no clock.
//!
//! [`Engine`] is a plain struct with one owner. The driver begins a batch for a client with the
//! time of the batch, executes commands against it, and afterwards takes what has to reach the
//! outside: the stream of effects, pushes to other clients, requests that only the outside can
//! fulfil. Given the same inputs it gives the same outputs.

use std::sync::Arc;

use rand::rngs::StdRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::SeedableRng;
use redoubt_replication::role::Replication;
use redoubt_wire::resp::http;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::session::tracking::Tracking;

use crate::config::{Config, KeyspaceEvents};

pub mod access;
pub mod acl;
pub mod blocking;
pub mod clients;
pub mod cluster;
pub mod commands;
pub mod config;
pub mod cycle;
pub mod effects;
pub mod error;
pub mod evict;
pub mod execute;
pub mod facts;
mod field_expiry;
mod gates;
pub mod holds;
pub mod insync;
pub mod key_index;
pub mod limits;
pub mod load;
mod look_ahead;
pub mod lru;
pub mod monitor;
pub mod own_expiry;
pub mod pause;
pub mod pubsub;
mod quiet;
pub mod redact;
pub mod replication;
pub mod request;
pub mod resharding;
pub mod scripts;
pub mod session;
pub mod slowlog;
pub mod snapshot;
pub mod stats;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tracking;
pub mod transaction;
pub mod typed;
pub mod wait;

use acl::Acl;
use clients::Clients;
use effects::Effects;
use facts::Facts;
use key_index::KeyIndex;
use load::Loading;
use own_expiry::OwnExpiring;
use pause::Pauses;
use pubsub::PubSub;
use redoubt_keyspace::Keyspace;
use redoubt_keyspace::database::Layout;
use request::{Hole, Output};
use session::{ClientId, Session};
use slowlog::SlowLog;
use stats::Stats;

/// The role of this node, as far as commands have to know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// Takes writes.
    Master,
    /// Follows the master at this address.
    Replica {
        /// Host name or address, as REPLICAOF gave it.
        host: String,
        /// Port.
        port: u16,
        /// The link is up and in sync.
        link_up: bool,
    },
}

/// The whole database.
#[derive(Debug)]
pub struct Engine {
    /// The directives in force.
    pub config: Config,
    /// The databases. Only this folder changes them; see `door`.
    pub(crate) keyspace: Keyspace,
    /// A dataset that is loaded beside the other, whose place it will take.
    incoming: Option<Keyspace>,
    /// All sessions but the running one.
    pub clients: Clients,
    /// Who listens to what.
    pub pubsub: PubSub,
    /// Who listens to which shard channel.
    pub shard_pubsub: PubSub,
    /// The node's part in its cluster, in cluster mode.
    pub cluster: Option<Box<cluster::Member>>,
    /// What changed, for those who replay it.
    pub effects: Effects,
    /// Counters for INFO.
    pub stats: Stats,
    /// What the outside knows, for INFO.
    pub facts: Facts,
    /// Who may do what.
    pub acl: Acl,
    /// Scripts and functions.
    pub scripts: scripts::Scripts,
    /// Commands that took long.
    pub slowlog: SlowLog,
    /// Those who watch all commands, in the order in which they asked to.
    monitors: Vec<ClientId>,
    /// Master or replica.
    pub role: Role,
    /// Whether a dataset is being read.
    pub loading: Loading,
    /// DEBUG SET-ACTIVE-EXPIRE: the active expiry cycle runs.
    pub active_expire: bool,
    /// DEBUG PAUSE-CRON: the timer's work is left undone.
    pub cron_paused: bool,
    /// DEBUG SET-SKIP-CHECKSUM-VALIDATION: payloads of RESTORE need no right checksum.
    pub skip_checksums: bool,
    /// DEBUG QUICKLIST-PACKED-THRESHOLD: from this length on a list's element has a node of its own.
    pub list_packed_threshold: usize,
    /// The last save failed: with `stop-writes-on-bgsave-error` writes and PING answer MISCONF.
    pub save_failed: bool,
    /// The stream of effects, those who take it, and the master that it may come from.
    pub replication: Replication,
    /// Commands have run whose replies must wait for the in-sync set.
    pub saw_keys: bool,
    /// The node has asked for a successor, and will end.
    pub hands_over: bool,
    /// Reads the clock of the in-sync set, in ms. It goes on while the machine is suspended.
    pub boot_ms: fn() -> u64,
    /// Unix time of the running command, in ms.
    pub now_ms: i64,
    /// What `now_ms` leaves out, in µs: less than a millisecond, except in a slow script.
    us_of_ms: i64,
    /// What is held back, and until when.
    pub pauses: Pauses,
    /// What is held back while keys move to another node.
    pub holds: holds::Holds,
    /// Slots that move atomically.
    pub resharding: resharding::Resharding,
    /// Carries the keys of MIGRATE; without one no target can be reached.
    pub courier: Option<Arc<dyn commands::migrate::Courier>>,
    /// Which connections that spoke HTTP the log is told of.
    http_warnings: http::Warnings,
    own_expiring: OwnExpiring,
    eviction: evict::Eviction,
    /// Who watches keys, waits for them, or has them cached.
    watch: KeyIndex,
    /// Clients whose watched keys changed since they were last told.
    dirty_watchers: Vec<ClientId>,
    /// What the last look at the key index knew of `loading`: a dataset that was loaded since has changed all keys.
    seen_loading: Loading,
    /// There are clients to be told of keys, or the running one tracks what it reads: commands are looked at more closely.
    has_key_observers: bool,
    /// CLIENT TRACKING of the running client, if it is on.
    tracker: Option<Arc<Tracking>>,
    /// The running command waits for keys and has no reply yet.
    has_begun_to_wait: bool,
    /// The running command is one that has waited.
    is_serving: bool,
    outputs: Vec<Output>,
    holes: Vec<Hole>,
    /// Pushes to the running client, which follow the reply of the running command.
    own_pushes: Vec<u8>,
    /// So many bytes of them are of keys that were evicted for the command, and go before its reply.
    early_pushes: usize,
    /// The running client and the protocol it speaks.
    current: Option<(ClientId, Protocol)>,
    /// The commands come from our master's stream: they always pass and leave no effects of
    /// their own, since the stream's bytes go on as they are.
    applying: bool,
    /// The running command visits keys that it was not given (SCAN, RANDOMKEY): what expires on its
    /// way are units of their own.
    units_apart: bool,
    /// The running client asked not to touch access fields.
    no_touch: bool,
    /// Commits and effects of the running command, for the check that both or neither exist.
    commits: usize,
    effects_seen: usize,
    /// Tells how many bytes the process has allocated; `maxmemory` is held against it.
    pub memory_used: fn() -> usize,
    /// Reads a monotonic counter in ns; it only times commands.
    ticks: fn() -> u64,
    last_tick: u64,
    rng: Xoshiro256PlusPlus,
    /// Keys the hash of sets' members.
    member_seed: u64,
}

impl Engine {
    /// An empty database with its directives, whose every random choice follows from `seed`.
    /// `ticks` reads a monotonic counter in ns.
    pub fn new(config: Config, seed: u64, ticks: fn() -> u64) -> Self {
        use rand::RngCore;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let hash_seed = [rng.next_u64(), rng.next_u64(), rng.next_u64(), rng.next_u64()];
        let databases = config.databases as usize;
        let layout = if config.cluster_enabled { Layout::BySlot } else { Layout::Together };
        let member_seed = rng.next_u64();
        let role = config.replicaof.as_ref().map_or(Role::Master, |master| Role::Replica {
            host: master.host.clone(),
            port: master.port,
            link_up: false,
        });
        let replication = Replication::new(
            ticks() / 1_000_000,
            replication::directives(&config),
            StdRng::seed_from_u64(rng.next_u64()),
        );
        Engine {
            acl: Acl::new(&config),
            config,
            keyspace: Keyspace::with_layout(layout, databases, hash_seed),
            clients: Clients::default(),
            pubsub: PubSub::default(),
            shard_pubsub: PubSub::default(),
            cluster: None,
            effects: Effects::default(),
            stats: Stats::new(commands::COMMANDS.rows().len()),
            facts: Facts::default(),
            scripts: scripts::Scripts::default(),
            slowlog: SlowLog::default(),
            monitors: Vec::new(),
            role,
            loading: Loading::No,
            incoming: None,
            active_expire: true,
            cron_paused: false,
            skip_checksums: false,
            list_packed_threshold: redoubt_values::ListLimits::default().packed_threshold,
            save_failed: false,
            replication,
            saw_keys: false,
            hands_over: false,
            boot_ms: || 0,
            now_ms: 0,
            us_of_ms: 0,
            pauses: Pauses::default(),
            holds: holds::Holds::default(),
            resharding: resharding::Resharding::default(),
            courier: None,
            http_warnings: http::Warnings::default(),
            own_expiring: OwnExpiring::default(),
            eviction: evict::Eviction::default(),
            watch: KeyIndex::default(),
            dirty_watchers: Vec::new(),
            seen_loading: Loading::No,
            has_key_observers: false,
            tracker: None,
            has_begun_to_wait: false,
            is_serving: false,
            outputs: Vec::new(),
            holes: Vec::new(),
            own_pushes: Vec::new(),
            early_pushes: 0,
            current: None,
            applying: false,
            units_apart: false,
            no_touch: false,
            commits: 0,
            effects_seen: 0,
            memory_used: || 0,
            ticks,
            last_tick: 0,
            member_seed,
            rng,
        }
    }

    /// Takes over a configuration, and returns the one that was in force. `running` is the session that is
    /// not in the registry.
    pub fn adopt(&mut self, config: Config, running: Option<&mut Session>) -> Config {
        self.note_difference();
        let previous = std::mem::replace(&mut self.config, config);
        self.slowlog.trim(self.config.slowlog_max_len as usize);
        self.follow_acl_config(&previous, running);
        if self.config.insync() != previous.insync() {
            self.replication.feed.insync.configure(self.config.insync());
        }
        if let Some(member) = &self.cluster {
            member.bus.configure(&self.config);
        }
        self.configure_replication();
        previous
    }

    /// The keyspace events that are published.
    pub(crate) fn events(&self) -> KeyspaceEvents {
        self.config.notify_keyspace_events
    }

    /// The mode, as INFO and HELLO name it.
    pub fn mode(&self) -> &'static str {
        if self.cluster.is_some() { "cluster" } else { "standalone" }
    }

    /// Whether this node is a master.
    pub fn is_master(&self) -> bool {
        self.role == Role::Master
    }

    /// Unix time of the running command, in µs.
    pub fn now_us(&self) -> i64 {
        self.now_ms * 1000 + self.us_of_ms
    }

    /// A new client.
    pub fn connect(&mut self, addr: &str, laddr: &str, fd: i32, now_ms: i64) -> ClientId {
        let id = self.clients.next_id();
        let laddr = self.clients.share_laddr(laddr);
        let user = self.acl.users().default_user().clone();
        self.stats.connections_received += 1;
        self.clients.put(Box::new(Session::new(id, addr, laddr, fd, user, now_ms)));
        id
    }

    /// A client is gone: what it watches, waits for and listens to goes with it.
    pub fn disconnect(&mut self, id: ClientId) {
        self.fail_imports_of(id);
        let Some(mut session) = self.clients.take(id) else { return };
        self.unwatch_all(&mut session);
        self.drop_wait(&mut session);
        self.holds.forget(id);
        self.set_tracking(&mut session, None);
        self.unsubscribe_all(&mut session);
        self.set_monitor(&mut session, false);
        if let Some(replica) = session.replica {
            let now_ms = self.monotonic_ms();
            self.replication.feed.detached(now_ms, replica);
        }
    }

    /// Forgets a session's subscriptions without telling it.
    pub(crate) fn unsubscribe_all(&mut self, session: &mut Session) {
        for channel in std::mem::take(&mut session.channels) {
            self.pubsub.unsubscribe(&channel, session.id);
        }
        for channel in std::mem::take(&mut session.shard_channels) {
            self.shard_pubsub.unsubscribe(&channel, session.id);
        }
        for pattern in std::mem::take(&mut session.patterns) {
            self.pubsub.punsubscribe(&pattern, session.id);
        }
    }

    /// Encodes a push for `client` in the protocol it speaks.
    pub(crate) fn push_to(&mut self, client: ClientId, write: impl FnOnce(&mut Reply)) {
        let Some(protocol) = self.protocol_of(client) else { return };
        let mut reply = Reply::new(protocol);
        if self.current.is_some_and(|(id, _)| id == client) {
            reply.buf = std::mem::take(&mut self.own_pushes);
            write(&mut reply);
            self.own_pushes = reply.buf;
        } else {
            write(&mut reply);
            self.outputs.push(Output::Push { client, bytes: reply.buf });
        }
    }

    /// Asks the outside for something.
    pub(crate) fn output(&mut self, output: Output) {
        if matches!(output, Output::RoleChanged) && !self.is_master() {
            self.end_all_waits();
        }
        self.outputs.push(output);
    }

    /// Whether there is something for the outside.
    pub fn has_outputs(&self) -> bool {
        !self.outputs.is_empty() || self.has_key_news()
    }

    /// What the outside has to do, in order. To be called between batches.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        if self.has_key_news() {
            self.tell_key_news();
        }
        self.take_pushes()
    }

    /// The same without serving clients that wait: for what the driver itself has caused.
    pub fn take_pushes(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// Whether clients are still to be told of keys that have changed.
    #[inline]
    fn has_key_news(&self) -> bool {
        self.watch.has_ready() || self.watch.broadcasts.has_pending() || self.loading != self.seen_loading
    }

    /// Tells them what no command of a client has: keys have expired, or a whole dataset was loaded.
    fn tell_key_news(&mut self) {
        if std::mem::replace(&mut self.seen_loading, self.loading) != self.loading {
            self.invalidate_all();
            self.watch.make_all_ready();
        }
        self.serve_waiting();
        self.broadcast_invalid();
    }

    /// The databases, to read. Only commands change them.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Frees an object that is in no database; a large one is freed by another thread.
    pub fn free_object(&mut self, object: redoubt_keyspace::object::Object) {
        self.keyspace.discard(object);
    }

    /// Has another thread free a dataset that was replaced.
    pub fn free_keyspace(&mut self, keyspace: Keyspace) {
        self.keyspace.discard_all(keyspace);
    }

    /// What waits to be freed outside of the lock.
    pub fn take_trash(&mut self) -> Vec<redoubt_keyspace::Trash> {
        self.keyspace.take_trash()
    }

    /// The holes that the running batch left in its replies, in order.
    pub fn take_holes(&mut self) -> Vec<Hole> {
        std::mem::take(&mut self.holes)
    }

    /// Whether the running batch has left holes: no command of the client may run before
    /// they are filled.
    pub fn has_holes(&self) -> bool {
        !self.holes.is_empty()
    }
}
