//! The parts of the [`Engine`](crate::Engine), by owner and lifetime.
//!
//! A method that concerns one part alone belongs to that part, and is defined in the file of its subject. A field is
//! `pub` only if a driver of the node needs it.

use std::sync::Arc;

use redoubt_history::Journal;
use redoubt_keyspace::Keyspace;
use redoubt_wire::resp::http;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::session::tracking::Tracking;

use crate::acl::Acl;
use crate::clients::Sessions;
use crate::commands::COMMANDS;
use crate::commands::migrate::Courier;
use crate::config::{Config, KeyspaceEvents};
use crate::defrag::RunningDefrag;
use crate::evict::Eviction;
use crate::facts::Facts;
use crate::holds::Holds;
use crate::key_index::KeyIndex;
use crate::latency_monitor::LatencyMonitor;
use crate::load::Loading;
use crate::notifications::Move;
use crate::own_expiry::OwnExpiring;
use crate::pause::Pauses;
use crate::pubsub::PubSub;
use crate::request::{Hole, Task};
use crate::session::{ClientId, Session};
use crate::slowlog::CommandLogs;
use crate::stats::Stats;
use crate::takeover::Takeover;

/// The keys, and the state of loading, expiry and eviction.
#[derive(Debug)]
pub struct Dataset {
    /// The databases. Only this crate changes them, through `access.rs`.
    pub(crate) keyspace: Keyspace,
    /// A dataset that is being loaded beside the current one, and will replace it.
    pub(crate) incoming: Option<Keyspace>,
    /// The keys are only the sound part of damaged files, and no master has made up for the rest yet. The driver writes no
    /// data file meanwhile.
    pub is_partial: bool,
    /// Whether a dataset is being loaded.
    pub loading: Loading,
    /// The value of `loading` at the last check of the key index: a dataset that was loaded since has changed all keys.
    pub(crate) seen_loading: Loading,
    /// The keys to which a writable replica has given an expiry of its own.
    pub(crate) own_expiring: OwnExpiring,
    /// The state of eviction for `maxmemory`.
    pub(crate) eviction: Eviction,
    /// The pass of `activedefrag` that is under way.
    pub(crate) defrag: RunningDefrag,
    /// The last save failed: with `stop-writes-on-bgsave-error` writes and PING answer MISCONF.
    pub save_failed: bool,
}

impl Dataset {
    pub(crate) fn new(keyspace: Keyspace) -> Self {
        Dataset {
            is_partial: false,
            keyspace,
            incoming: None,
            loading: Loading::No,
            seen_loading: Loading::No,
            own_expiring: OwnExpiring::default(),
            eviction: Eviction::default(),
            defrag: RunningDefrag::default(),
            save_failed: false,
        }
    }
}

/// The client sessions, and all state that refers to them: subscriptions, watched keys, pauses and users.
#[derive(Debug)]
pub struct Clients {
    /// All sessions but the running one.
    pub sessions: Sessions,
    /// The subscriptions to channels and patterns.
    pub pubsub: PubSub,
    /// The subscriptions to shard channels.
    pub(crate) shard_pubsub: PubSub,
    /// The clients in reserved connection slots (`maxclients-reserved`), the oldest first.
    pub(crate) reserved: Vec<ClientId>,
    /// The clients that have sent MONITOR, in the order in which they sent it.
    pub(crate) monitors: Vec<ClientId>,
    /// The clients that watch keys, wait for them, or have them cached.
    pub(crate) watch: KeyIndex,
    /// Clients whose watched keys changed and whose transactions are not yet marked.
    pub(crate) dirty_watchers: Vec<ClientId>,
    /// The pauses in force, and when they end.
    pub pauses: Pauses,
    /// The holds on keys and slots that are moving to another node.
    pub holds: Holds,
    /// The request to take over that waits for the rest of the stream.
    pub(crate) takeover: Option<Takeover>,
    /// The move that the newest pause or hold is for, once a client was told of it.
    pub(crate) current_move: Option<Arc<Move>>,
    /// The Unix time in ms until which a node that has handed over dismisses its clients.
    pub(crate) dismisses_until_ms: i64,
    /// The ACL users and their rules.
    pub acl: Acl,
    /// Decides which connections that spoke HTTP are logged.
    pub(crate) http_warnings: http::Warnings,
}

impl Clients {
    pub(crate) fn new(acl: Acl) -> Self {
        Clients {
            sessions: Sessions::default(),
            pubsub: PubSub::default(),
            shard_pubsub: PubSub::default(),
            reserved: Vec::new(),
            monitors: Vec::new(),
            watch: KeyIndex::default(),
            dirty_watchers: Vec::new(),
            pauses: Pauses::default(),
            holds: Holds::default(),
            takeover: None,
            current_move: None,
            dismisses_until_ms: 0,
            acl,
            http_warnings: http::Warnings::default(),
        }
    }

    /// Removes a session's subscriptions without notifying it.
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
}

/// The operator's settings. Data commands only read them.
#[derive(Debug)]
pub struct Settings {
    /// The directives in force.
    pub config: Config,
    /// The declared and the kept settings, with `config-read-only`.
    pub ledger: Option<Box<redoubt_wire::directives::declared::Ledger>>,
    /// The switches that DEBUG has set.
    pub debug: DebugSwitches,
    /// The seed for hashing the members of sets.
    pub(crate) member_seed: u64,
}

impl Settings {
    /// The keyspace events that are published.
    pub(crate) fn events(&self) -> KeyspaceEvents {
        self.config.notify_keyspace_events
    }
}

/// The switches of the command DEBUG.
#[derive(Debug)]
pub struct DebugSwitches {
    /// DEBUG SET-ACTIVE-EXPIRE: the active expiry cycle runs.
    pub active_expire: bool,
    /// DEBUG PAUSE-CRON: the timer's work is skipped.
    pub cron_paused: bool,
    /// DEBUG SET-SKIP-CHECKSUM-VALIDATION: the checksums of RESTORE payloads are not checked.
    pub(crate) skip_checksums: bool,
    /// DEBUG QUICKLIST-PACKED-THRESHOLD: from this length on a list's element has a node of its own.
    pub(crate) list_packed_threshold: usize,
}

impl Default for DebugSwitches {
    fn default() -> Self {
        DebugSwitches {
            active_expire: true,
            cron_paused: false,
            skip_checksums: false,
            list_packed_threshold: redoubt_values::ListLimits::default().packed_threshold,
        }
    }
}

/// The figures that INFO, SLOWLOG, COMMANDLOG, LATENCY and HISTORY report.
#[derive(Debug)]
pub struct Figures {
    /// Counters for INFO.
    pub stats: Stats,
    /// The data that the driver supplies for INFO.
    pub facts: Facts,
    /// Commands that were slow or large.
    pub command_logs: CommandLogs,
    /// Work that took long.
    pub(crate) latency: LatencyMonitor,
    /// The node's history. The driver adds to it, and the engine only shows it.
    pub history: Journal,
    /// The latest run of HOTKEYS START.
    pub(crate) hot_keys: Option<Box<crate::hot_keys::HotKeys>>,
    /// The last command that took as long as a stall. The driver takes it for the history.
    pub slow_command: Option<redoubt_history::Event>,
}

impl Default for Figures {
    fn default() -> Self {
        Figures {
            stats: Stats::new(COMMANDS.rows().len()),
            facts: Facts::default(),
            command_logs: CommandLogs::default(),
            latency: LatencyMonitor::new(),
            history: Journal::default(),
            hot_keys: None,
            slow_command: None,
        }
    }
}

/// The state of the running batch and command.
#[derive(Debug, Default)]
pub struct Running {
    /// Unix time of the running command, in ms.
    pub now_ms: i64,
    /// The µs to add to `now_ms`: less than a millisecond, except in a slow script.
    pub(crate) us_of_ms: i64,
    /// The monotonic time in ns at which the last command ended, or the batch began.
    pub(crate) last_tick: u64,
    /// Some clients must be notified of key changes, or the running one tracks its reads, so commands need extra
    /// checks.
    pub(crate) has_key_observers: bool,
    /// CLIENT TRACKING of the running client, if it is on.
    pub(crate) tracker: Option<Arc<Tracking>>,
    /// The running command waits for keys and has no reply yet.
    pub(crate) has_begun_to_wait: bool,
    /// The running command is a blocked one that is being retried.
    pub(crate) is_serving: bool,
    /// The holes that the running batch has left in its replies.
    pub(crate) holes: Vec<Hole>,
    /// The bytes of strings that the running pipeline may still leave to the driver as holes, within its client's limits.
    pub(crate) lendable_bytes: usize,
    /// The memory of the pushes to other clients that the driver has not taken yet.
    pub(crate) pushed_bytes: usize,
    /// The bytes that the running client's commands may take under `maxmemory-clients` (`room.rs`).
    pub(crate) room: Option<usize>,
    /// The replies to blocked readers of streams that the driver has not sent yet.
    pub(crate) answers: crate::room::Answers,
    /// The bytes of all messages since the driver last took the outputs.
    pub(crate) message_bytes: usize,
    /// The receivers of messages that were dropped for lack of room. They are closed when the driver takes the outputs.
    pub(crate) missed_messages: crate::clients::ClientSet,
    /// Pushes to the running client, which follow the reply of the running command.
    pub(crate) own_pushes: Vec<u8>,
    /// The number of bytes of `own_pushes` that are about keys evicted for the command, and go before its reply.
    pub(crate) early_pushes: usize,
    /// The running client and the protocol it speaks.
    pub(crate) current: Option<(ClientId, Protocol)>,
    /// The commands come from our master's stream: they always pass and leave no effects of their own, since the
    /// stream's bytes are forwarded unchanged.
    pub(crate) applying: bool,
    /// The running command visits keys that it was not given (SCAN, RANDOMKEY): each expiry that it causes is a unit of
    /// its own.
    pub(crate) units_apart: bool,
    /// The running client has CLIENT NO-TOUCH on, so its reads do not refresh access fields.
    pub(crate) no_touch: bool,
    /// The number of commits so far, for the check that a command makes both commits and effects, or neither.
    pub(crate) commits: usize,
    /// The number of effects so far, for the check that a command makes both commits and effects, or neither.
    pub(crate) effects_seen: usize,
    /// The copies that the replies of this batch must wait for, since its commands were about keys.
    pub awaits: crate::changes::Awaits,
}

impl Running {
    /// Whether `maxmemory-clients` limits the running command. A write that another node has made must not fail here.
    #[inline]
    pub(crate) fn has_limited_room(&self) -> bool {
        self.room.is_some_and(|room| room != usize::MAX) && !self.applying
    }

    /// The length of the running command's reply, which begins at `start`, with the strings that it has left as holes.
    #[inline]
    pub(crate) fn reply_bytes(&self, start: usize, reply: &Reply) -> usize {
        let lent = |hole: &Hole| if let Task::Send(string) = &hole.task { string.len() + 2 } else { 0 };
        reply.buf.len().saturating_sub(start) + self.holes.iter().map(lent).sum::<usize>()
    }

    /// Unix time of the running command, in µs.
    pub fn now_us(&self) -> i64 {
        self.now_ms * 1000 + self.us_of_ms
    }
}

/// The services that the driver provides to the engine, which itself reads no clock and opens no connection.
#[derive(Debug)]
pub struct Driver {
    /// Reads the clock of the in-sync set, in ms. It keeps running while the machine is suspended.
    pub boot_ms: fn() -> u64,
    /// Returns how many bytes the process has allocated; this is compared with `maxmemory`.
    pub memory_used: fn() -> usize,
    /// The memory that the host gives the process at most, in bytes.
    pub host_bytes: usize,
    /// Reads a monotonic counter in ns; it only times commands.
    pub(crate) ticks: fn() -> u64,
    /// The courier that sends the keys of MIGRATE; without it no target can be reached.
    pub courier: Option<Arc<dyn Courier>>,
}
