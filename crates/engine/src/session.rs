//! A session: what the engine remembers of one client between its commands.
//!
//! Sessions live in the engine, not with their sockets, since other clients' commands reach
//! them too: CLIENT LIST and KILL, PUBLISH, a write to a watched key. While a client's batch
//! runs, its session is taken out of the registry, so that a handler can hold it beside the
//! rest of the engine.

use std::sync::Arc;

use redoubt_replication::feed::ReplicaId;
use redoubt_replication::options::ReplicaOptions;
use redoubt_replication::sessions::Binding;
use redoubt_wire::acl::User;
use redoubt_wire::resp::reply::Protocol;
use redoubt_wire::session::kill::ClientType;
use redoubt_wire::session::tracking::Tracking;
pub use redoubt_wire::session::{Library, ReplyMode};

use super::admission::Admission;
use super::blocking::KeyWait;
use super::commands::Command;
use super::dismissal::Dismissal;
use super::notifications::Move;
use super::pubsub::Subscriptions;
use super::transaction::Transaction;
use crate::config::{OutputLimit, OutputLimits};
use crate::room::Unread;

/// The time for which a client stays owed after it has removed data, although its socket has taken the replies.
const OWED_MS: i64 = 10_000;

/// A client's id: unique as long as the process lives, as in CLIENT ID.
pub type ClientId = u64;

/// The memory of a CLIENT TRACKING prefix in the session and in the table of all prefixes, besides its bytes in both.
const PREFIX_OVERHEAD: usize = 200;

/// The kind of a connection, which decides what it may do and how it is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Class {
    /// An ordinary client (or one in pub/sub mode).
    #[default]
    Normal,
    /// A replica of this node, after SYNC or PSYNC.
    Replica,
    /// The link to this node's master, whose stream is applied.
    Master,
}

/// One client's state.
#[derive(Debug)]
pub struct Session {
    /// The client's id.
    pub id: ClientId,
    /// The kind of the connection: ordinary client, replica or master.
    pub class: Class,
    /// The database that SELECT chose.
    pub db: usize,
    /// The protocol version that HELLO chose.
    pub protocol: Protocol,
    /// The client may run commands: AUTH succeeded or none was needed.
    pub authenticated: bool,
    /// The client has logged in at some time, even if RESET has logged it out since.
    pub has_logged_in: bool,
    /// The kind of connection slot that the client has: regular or reserved.
    pub admission: Admission,
    /// The connection is encrypted.
    pub is_tls: bool,
    /// The user that the client is logged in as.
    user: Arc<User>,
    /// The client's commands need no check against its user's rules.
    unrestricted: bool,
    /// The number of changes to users that the registry had noted when the session's rules were last current.
    pub(super) renewals_seen: u64,
    /// The name from CLIENT SETNAME.
    pub name: Arc<[u8]>,
    /// The client library named by CLIENT SETINFO, which most clients never send.
    pub library: Option<Box<Library>>,
    /// The peer's address, `ip:port` or the socket's path.
    pub addr: Arc<str>,
    /// Our own address on this connection.
    pub laddr: Arc<str>,
    /// The connection's file descriptor, for CLIENT LIST alone; -1 if there is none.
    pub fd: i32,
    /// Unix time at which the client connected, in ms.
    pub created_ms: i64,
    /// Unix time of the last command, in ms.
    pub active_ms: i64,
    /// The last command looked up, for CLIENT LIST and to save a lookup in pipelines.
    pub last_command: Option<&'static Command>,
    /// The mode set by CLIENT REPLY.
    pub reply_mode: ReplyMode,
    /// CLIENT NO-EVICT is on.
    pub no_evict: bool,
    /// CLIENT NO-TOUCH is on.
    pub no_touch: bool,
    /// ASKING: the next command may use a slot that is being imported.
    pub asking: bool,
    /// READONLY: a replica answers this client's reads, and redirects only its writes.
    pub reads_replicas: bool,
    /// CLIENT CAPA redirect: outside of a cluster, a replica sends this client to its master.
    pub follows_redirects: bool,
    /// CLIENT MAINT_NOTIFICATIONS is on.
    pub wants_notifications: bool,
    /// The move whose start the client was told of, until it is told of its end.
    pub(super) announced: Option<Arc<Move>>,
    /// The client is dismissed: its commands on keys are refused, and its connection is about to be closed.
    pub dismissal: Option<Dismissal>,
    /// The value of `write_offset` when the client's input was last empty.
    write_offset_at_rest: u64,
    /// Close the connection once the reply is sent (QUIT, CLIENT KILL of itself, a replica that has lost its position).
    pub close_asap: bool,
    /// The client's transaction: its MULTI state, its queue, and the watched keys.
    pub tx: Transaction,
    /// The channels that the client is subscribed to.
    pub channels: Subscriptions,
    /// The shard channels that the client is subscribed to.
    pub shard_channels: Subscriptions,
    /// The patterns that the client is subscribed to.
    pub patterns: Subscriptions,
    /// The client waits for something other than its own input: a pause, replicas, a shutdown.
    pub blocked: bool,
    /// The client is in WAIT, which CLIENT UNBLOCK can end.
    pub in_wait: bool,
    /// The client's wait for keys, if it is blocked on any.
    pub wait: Option<Box<KeyWait>>,
    /// The CLIENT TRACKING settings, if tracking is on. While the client's batch runs, `Engine::tracker` is newer.
    pub tracking: Option<Arc<Tracking>>,
    /// The debugger's inbox, after SCRIPT DEBUG SYNC.
    pub(super) debugger: Option<Box<super::scripts::debugger::Inbox>>,
    /// The client is in MONITOR mode.
    pub monitor: bool,
    /// The name of the user who began MONITOR, if the client has logged in as another one since.
    pub(crate) monitors_as: Option<Arc<[u8]>>,
    /// The options that the client has sent with REPLCONF.
    pub replica_options: ReplicaOptions,
    /// The client's replica id, after SYNC or PSYNC.
    pub replica: Option<ReplicaId>,
    /// The replication offset after the client's last write, which WAIT waits for.
    pub write_offset: u64,
    /// The client's last command has removed data (`removal.rs`), and the driver has not taken note yet.
    pub(crate) has_removed: bool,
    /// The client has removed data, and may not have read the replies yet (`room.rs`).
    pub is_owed: bool,
    /// The Unix time at which it last did so.
    pub(crate) removed_at_ms: i64,
    /// The keys of refused reads, which the client's writes must not destroy.
    pub(crate) unread: Option<Box<Unread>>,
    /// The same for the last command that has left its work to the driver, which may yet refuse it.
    pub(crate) unanswered: Vec<u64>,
    /// A command of the client's current pipeline was refused for lack of room, so its further writes are too.
    pub was_refused: bool,
    /// The session of a proxy that this connection carries (`resume.rs`).
    pub(crate) binding: Option<Box<Binding>>,
    /// Bytes of unparsed requests and of unsent replies, as the driver last reported them.
    pub buffers: Buffers,
}

/// Sizes of a connection's buffers in bytes, for CLIENT LIST.
#[derive(Clone, Copy, Debug, Default)]
pub struct Buffers {
    /// The bytes of input that are not parsed yet.
    pub input: usize,
    /// Capacity left in the input buffer.
    pub input_free: usize,
    /// The bytes of replies that are not written yet.
    pub output: usize,
    /// The part of the output that the socket did not take, which counts against the client's limit.
    pub unsent: usize,
    /// The capacity of the buffer for unsent output; 0 while there is none.
    pub unsent_capacity: usize,
}

impl Session {
    /// A fresh session of the default user `user`.
    pub fn new(id: ClientId, addr: &str, laddr: Arc<str>, fd: i32, user: Arc<User>, now_ms: i64) -> Self {
        Session {
            id,
            class: Class::Normal,
            db: 0,
            protocol: Protocol::Resp2,
            authenticated: user.is_open(),
            has_logged_in: false,
            admission: Admission::Regular,
            is_tls: false,
            renewals_seen: 0,
            unrestricted: user.is_unrestricted(),
            user,
            name: Arc::default(),
            library: None,
            addr: Arc::from(addr),
            laddr,
            fd,
            created_ms: now_ms,
            active_ms: now_ms,
            last_command: None,
            reply_mode: ReplyMode::On,
            no_evict: false,
            no_touch: false,
            asking: false,
            reads_replicas: false,
            follows_redirects: false,
            wants_notifications: false,
            announced: None,
            dismissal: None,
            write_offset_at_rest: 0,
            close_asap: false,
            tx: Transaction::default(),
            channels: Subscriptions::default(),
            shard_channels: Subscriptions::default(),
            patterns: Subscriptions::default(),
            blocked: false,
            in_wait: false,
            wait: None,
            tracking: None,
            debugger: None,
            monitor: false,
            monitors_as: None,
            replica_options: ReplicaOptions::default(),
            replica: None,
            write_offset: 0,
            has_removed: false,
            is_owed: false,
            removed_at_ms: 0,
            unread: None,
            unanswered: Vec::new(),
            was_refused: false,
            binding: None,
            buffers: Buffers::default(),
        }
    }

    /// The user that the client is logged in as. Its rules are current while the client runs a command. For any other, ask
    /// [`crate::clients::Sessions::user_of`].
    pub fn user(&self) -> &Arc<User> {
        &self.user
    }

    /// Switches the session to another user, or to a new version of the same one.
    pub(super) fn become_user(&mut self, user: Arc<User>) {
        if user.name() != self.user.name() {
            for subscriptions in [&mut self.channels, &mut self.shard_channels, &mut self.patterns] {
                subscriptions.leave_to(self.user.name());
            }
            if self.monitor {
                self.monitors_as.get_or_insert_with(|| self.user.name().clone());
            }
        }
        self.unrestricted = self.class == Class::Master || user.is_unrestricted();
        self.user = user;
    }

    /// The names of the users whose rights the client uses: the present one, and former ones as whom it still listens.
    pub(super) fn user_names(&self) -> impl Iterator<Item = &[u8]> {
        let subscriptions = [&self.channels, &self.shard_channels, &self.patterns];
        let former = subscriptions.into_iter().flat_map(Subscriptions::former_users);
        std::iter::once(&**self.user.name()).chain(self.monitors_as.as_deref()).chain(former)
    }

    /// Makes the connection the link to our master, whose commands are always obeyed.
    pub fn become_master(&mut self) {
        self.class = Class::Master;
        self.authenticated = true;
        self.unrestricted = true;
    }

    /// Whether the client's commands need no check against its user's rules.
    #[inline]
    pub(super) fn is_unrestricted(&self) -> bool {
        self.unrestricted
    }

    /// The letters of the client's capabilities, as CLIENT LIST shows them.
    pub fn capabilities(&self) -> &'static str {
        if self.follows_redirects { "r" } else { "" }
    }

    /// Notes that the socket has taken all replies. The kernel may hold them for a slow client, and drops them if the
    /// connection is reset, so the client stays owed for a while.
    #[inline]
    pub fn note_empty_output(&mut self, now_ms: i64) {
        self.is_owed = self.has_just_removed(now_ms);
    }

    /// Whether the client is owed even if its socket has taken all replies.
    #[inline]
    pub fn has_just_removed(&self, now_ms: i64) -> bool {
        self.is_owed && now_ms - self.removed_at_ms < OWED_MS
    }

    /// Notes that the driver's work for the last command has lacked room. `is_in_pipeline` if more input has arrived.
    pub fn note_late_refusal(&mut self, is_in_pipeline: bool, now_ms: i64) {
        self.was_refused |= is_in_pipeline;
        self.unread.get_or_insert_default().add(std::mem::take(&mut self.unanswered), now_ms);
    }

    /// Whether this call might destroy a key whose read was refused.
    #[inline]
    pub(crate) fn destroys_unread(&self, command: &Command, args: &[&[u8]], now_ms: i64) -> bool {
        self.unread.as_ref().is_some_and(|unread| unread.forbids(command, args, now_ms))
    }

    /// Notes that all of the client's input is executed, so that its next command probably begins a new pipeline.
    #[inline]
    pub fn note_empty_input(&mut self) {
        self.was_refused = false;
        if self.dismissal.is_none() {
            self.write_offset_at_rest = self.write_offset;
        }
    }

    /// Whether a write of the client's current pipeline was executed.
    pub(super) fn is_amid_writes(&self) -> bool {
        self.write_offset != self.write_offset_at_rest
    }

    /// The Unix time in ms at which the client is told that a move has ended, even if its command is still held back.
    pub fn announced_until_ms(&self) -> Option<i64> {
        self.announced.as_ref().map(|announced| announced.until_ms)
    }

    /// Whether the client has named this library with CLIENT SETINFO. Frameworks append their own names to it.
    pub(super) fn uses_library(&self, name: &str) -> bool {
        self.library.as_ref().is_some_and(|library| library.name.starts_with(name.as_bytes()))
    }

    /// Whether the client has the name that Sentinels give their connections. Any client can take such a name, so it
    /// must not grant a right.
    pub fn is_sentinel(&self) -> bool {
        self.name.starts_with(b"sentinel-")
            && (self.name.ends_with(b"-cmd") || self.name.ends_with(b"-pubsub"))
    }

    /// Whether the client waits for the outcome of its SHUTDOWN.
    pub(super) fn is_in_shutdown(&self) -> bool {
        self.blocked && self.last_command.is_some_and(|last| last.spec.name == "shutdown")
    }

    /// Whether the client has any subscription: in RESP2 such a client may only use pub/sub commands.
    #[inline]
    pub fn in_pubsub(&self) -> bool {
        !self.channels.is_empty() || !self.patterns.is_empty() || !self.shard_channels.is_empty()
    }

    /// The kind of the client, as CLIENT LIST and CLIENT KILL name it.
    #[inline]
    pub fn kind(&self) -> ClientType {
        match self.class {
            Class::Master => ClientType::Master,
            Class::Replica => ClientType::Replica,
            Class::Normal if self.in_pubsub() => ClientType::Pubsub,
            Class::Normal => ClientType::Normal,
        }
    }

    /// The client's output buffer limit. Redis counts monitors among the normal clients.
    pub fn output_limit<'a>(&self, limits: &'a OutputLimits) -> &'a OutputLimit {
        if self.in_pubsub() { &limits.pubsub } else { &limits.normal }
    }

    /// The estimated bytes that the engine holds for the client: queued commands, subscriptions, tracked prefixes, and
    /// the keys that it watches or waits for.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        let of_prefixes =
            |tracking: &Tracking| tracking.prefixes().len() * PREFIX_OVERHEAD + 2 * tracking.prefix_bytes();
        self.tx.memory()
            + self.tx.watched_memory()
            + self.channels.memory()
            + self.shard_channels.memory()
            + self.patterns.memory()
            + self.tracking.as_deref().map_or(0, of_prefixes)
            + self.wait.as_ref().map_or(0, |wait| wait.memory)
    }

    /// The client's total memory in bytes, including its buffers.
    #[inline]
    pub fn memory(&self) -> usize {
        size_of::<Session>()
            + self.buffers.input
            + self.buffers.input_free
            + self.buffers.output
            + self.held_bytes()
    }

    /// The number of channels and patterns that the client is subscribed to, as (P)SUBSCRIBE answers.
    pub fn subscriptions(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }
}
