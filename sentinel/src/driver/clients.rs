//! The clients: who they are, what they subscribed to, and how replies and events reach them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use redoubt_wire::acl::User;
use redoubt_wire::commands::spec::CommandSpec;
use redoubt_wire::glob::glob_match;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::session::tracking::{PrefixChange, Tracking};
use redoubt_wire::session::{Library, ReplyMode};

use super::reserved::TRIAL_MS;
use super::roster::{Listeners, Roster};
use super::server::{Connection, HeldReply, NewClient, Remote};
use super::settings::{OutputLimit, Settings};
use crate::core::ClientId;
use crate::core::timers::Ms;

/// The interval of the check for idle clients, and for clients that have not read their output for too long.
const CHECK_MS: Ms = 1000;

/// The error for a client that is refused because `maxclients` is reached.
const FULL: &[u8] = b"-ERR max number of clients reached\r\n";

/// The error that a remote client gets in protected mode.
const PROTECTED: &[u8] = b"-DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the default user. In this mode connections are only accepted from the loopback interface. To let others connect, set 'protected-mode no' or a password ('requirepass', or an ACL user) in the configuration file of this Sentinel, and restart it.\r\n";

/// A connected client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) id: ClientId,
    pub(crate) remote: Remote,
    pub(crate) name: Arc<[u8]>,
    pub(crate) library: Option<Box<Library>>,
    pub(crate) protocol: Protocol,
    pub(crate) authenticated: bool,
    /// Whether only `anonymous-user` has let the client in. It may be anybody, so it gets little memory.
    pub(crate) is_anonymous: bool,
    /// The user that the client is logged in as, with the rules in force.
    pub(crate) user: Arc<User>,
    /// The names of the users as whom the client has subscribed before its last login.
    pub(crate) former_users: BTreeSet<Arc<[u8]>>,
    pub(crate) no_evict: bool,
    pub(crate) reply_mode: ReplyMode,
    pub(crate) channels: BTreeSet<Vec<u8>>,
    pub(crate) patterns: BTreeSet<Vec<u8>>,
    pub(crate) connected_at: Ms,
    pub(crate) active_at: Ms,
    pub(crate) last_command: Option<&'static CommandSpec>,
    pub(super) tracking: Tracking,
    pub(crate) connection: Connection,
    /// The places of the replies that wait for the disk, oldest first, and whether CLIENT REPLY lets each be sent.
    held: VecDeque<(HeldReply, bool)>,
    /// The time since which the client's output buffer has exceeded its soft limit.
    over_limit_since: Option<Ms>,
}

impl Client {
    /// Whether `unauthenticated-timeout` applies. An anonymous client escapes it by sending a command.
    fn owes_login(&self) -> bool {
        !self.authenticated || (self.is_anonymous && self.last_command.is_none())
    }

    /// Returns whether the client wants a reply to the request that ends.
    fn end_request(&mut self) -> bool {
        let wants_reply = self.reply_mode == ReplyMode::On;
        if self.reply_mode == ReplyMode::SkipNext {
            self.reply_mode = ReplyMode::On;
        }
        wants_reply
    }

    /// The number of channels and patterns that the client subscribes to.
    pub(crate) fn subscriptions(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    /// Drops the client if its output buffer exceeds the hard limit, or the soft limit for too long.
    fn enforce(&mut self, limit: OutputLimit, now: Ms) {
        let waiting = self.connection.unsent();
        let over = |limit: usize| limit != 0 && waiting > limit;
        self.over_limit_since = over(limit.soft_bytes).then(|| self.over_limit_since.unwrap_or(now));
        let too_long = self.over_limit_since.is_some_and(|since| now - since > limit.soft_s * 1000);
        if over(limit.hard_bytes) || too_long {
            redoubt_wire::log::warning!(
                "Client {} scheduled to be closed ASAP for overcoming of output buffer limits.",
                self.remote.addr
            );
            self.connection.abort();
        }
    }
}

/// The deadlines of some clients. Each is the same time after its client connected, so the lowest id's deadline comes
/// first.
#[derive(Debug, Default)]
struct Deadlines(BTreeMap<ClientId, Ms>);

impl Deadlines {
    fn due(&self) -> Ms {
        self.0.first_key_value().map_or(Ms::MAX, |(_, at)| *at)
    }

    /// Removes and returns a client whose deadline has passed.
    fn pop_passed(&mut self, now: Ms) -> Option<ClientId> {
        Some(self.0.first_entry().filter(|first| *first.get() <= now)?.remove_entry().0)
    }
}

/// All clients, by id.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) all: Roster,
    pub(super) channels: Listeners,
    pub(super) patterns: Listeners,
    /// The prefixes of CLIENT TRACKING BCAST.
    pub(super) prefixes: Listeners,
    /// The clients that have tracking on.
    pub(super) tracking: BTreeSet<ClientId>,
    /// The clients whose output buffer exceeds their soft limit.
    over_limit: BTreeSet<ClientId>,
    /// The clients that have a reserved place beyond `maxclients`.
    reserved: BTreeSet<ClientId>,
    /// The clients that have yet to claim their reserved place beyond `maxclients`, with their deadlines.
    on_trial: Deadlines,
    /// The clients that had to authenticate when they connected.
    unauthenticated: Deadlines,
    /// The time that a client has to authenticate; 0: no limit.
    unauthenticated_timeout_ms: Ms,
    most: usize,
    most_reserved: usize,
    normal_limit: OutputLimit,
    pubsub_limit: OutputLimit,
    /// The idle time after which a client is dropped; 0: never.
    timeout_ms: Ms,
    checked_at: Ms,
    protected_mode: bool,
    pub(crate) connections_received: u64,
    pub(crate) connections_rejected: u64,
    pub(crate) error_replies: u64,
    pub(crate) commands_processed: u64,
}

impl Clients {
    pub(crate) fn new(settings: &Settings, now: Ms) -> Self {
        Clients {
            all: Roster::default(),
            channels: Listeners::default(),
            patterns: Listeners::default(),
            prefixes: Listeners::default(),
            tracking: BTreeSet::new(),
            over_limit: BTreeSet::new(),
            reserved: BTreeSet::new(),
            on_trial: Deadlines::default(),
            unauthenticated: Deadlines::default(),
            unauthenticated_timeout_ms: settings.unauthenticated_timeout_secs * 1000,
            most: settings.maxclients,
            most_reserved: settings.maxclients_reserved,
            normal_limit: settings.normal_limit,
            pubsub_limit: settings.pubsub_limit,
            timeout_ms: settings.timeout_s * 1000,
            checked_at: now,
            protected_mode: settings.protected_mode == Some(true),
            connections_received: 0,
            connections_rejected: 0,
            error_replies: 0,
            commands_processed: 0,
        }
    }

    /// When to call [`Clients::check`].
    pub(crate) fn due(&self) -> Ms {
        self.sweep_due().min(self.on_trial.due()).min(self.unauthenticated.due())
    }

    fn sweep_due(&self) -> Ms {
        let has_work = self.timeout_ms != 0 || !self.over_limit.is_empty();
        if has_work { self.checked_at + CHECK_MS } else { Ms::MAX }
    }

    /// Drops the clients whose deadline or timeout has passed. `default` is the default user.
    pub(crate) fn check(&mut self, default: &User, now: Ms) {
        while let Some(id) = self.on_trial.pop_passed(now) {
            self.turn_away(id);
        }
        while let Some(id) = self.unauthenticated.pop_passed(now) {
            if let Some(client) = self.all.get(&id).filter(|client| client.owes_login() && !default.is_open())
            {
                redoubt_wire::log::verbose!(
                    "Closing client {}, which has not authenticated",
                    client.remote.addr
                );
                client.connection.abort();
            }
        }
        if now >= self.sweep_due() {
            self.sweep(now);
        }
    }

    /// Drops clients that have been idle for too long (subscribers may be silent), and those whose output buffer has
    /// exceeded the soft limit for too long, whether or not more is sent to them.
    fn sweep(&mut self, now: Ms) {
        self.checked_at = now;
        for id in self.over_limit.clone() {
            self.send(id, &[], false, now);
        }
        if self.timeout_ms == 0 {
            return;
        }
        for client in self.all.values() {
            if now - client.active_at > self.timeout_ms && client.subscriptions() == 0 {
                redoubt_wire::log::verbose!("Closing idle client {}", client.remote.addr);
                client.connection.abort();
            }
        }
    }

    /// Adds a client as the default user, or refuses it when there are too many clients.
    pub(crate) fn add(&mut self, new: NewClient, user: &Arc<User>, now: Ms) -> Option<&mut Client> {
        let is_full = self.all.len() - self.reserved.len() >= self.most;
        let displaces = is_full && self.reserved.len() >= self.most_reserved;
        let refusal: Option<&[u8]> = if displaces && self.on_trial.0.is_empty() {
            Some(FULL)
        } else if self.protected_mode && user.needs_no_password() && !new.remote.is_local {
            Some(PROTECTED)
        } else {
            None
        };
        if let Some(text) = refusal {
            self.connections_rejected += 1;
            new.connection.send(text);
            new.connection.close();
            return None;
        }
        // Silent connections must not keep a Sentinel out, so drop the client that has held an unclaimed reserved place
        // longest.
        if displaces && let Some((oldest, _)) = self.on_trial.0.pop_first() {
            self.turn_away(oldest);
        }
        if is_full {
            self.reserved.insert(new.id);
            self.on_trial.0.insert(new.id, now + TRIAL_MS);
        }
        if self.unauthenticated_timeout_ms != 0 && !user.is_open() {
            self.unauthenticated.0.insert(new.id, now + self.unauthenticated_timeout_ms);
        }
        self.connections_received += 1;
        new.connection.set_may_command(user.is_open());
        new.connection.next_request();
        let client = Client {
            id: new.id,
            remote: new.remote,
            name: Arc::default(),
            library: None,
            protocol: Protocol::Resp2,
            authenticated: user.is_open(),
            is_anonymous: false,
            user: user.clone(),
            former_users: BTreeSet::new(),
            no_evict: false,
            reply_mode: ReplyMode::On,
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
            connected_at: now,
            active_at: now,
            last_command: None,
            tracking: Tracking::default(),
            connection: new.connection,
            held: VecDeque::new(),
            over_limit_since: None,
        };
        self.all.insert(client);
        self.all.get_mut(&new.id)
    }

    /// Whether a client has a reserved place beyond `maxclients` that it has not claimed yet.
    pub(super) fn is_on_trial(&self, id: ClientId) -> bool {
        self.on_trial.0.contains_key(&id)
    }

    /// Lets a client keep its reserved place beyond `maxclients`.
    pub(super) fn end_trial(&mut self, id: ClientId) {
        self.on_trial.0.remove(&id);
    }

    /// Drops a client from its reserved place, with the error that it would have got if there were no reserved places.
    pub(super) fn turn_away(&mut self, id: ClientId) {
        if let Some(client) = self.all.get(&id) {
            client.connection.send(FULL);
            client.connection.close();
            self.connections_rejected += 1;
            self.remove(id);
        }
    }

    pub(crate) fn remove(&mut self, id: ClientId) {
        let Some(client) = self.all.remove(id) else { return };
        client.channels.iter().for_each(|channel| self.channels.remove(channel, id));
        client.patterns.iter().for_each(|pattern| self.patterns.remove(pattern, id));
        client.tracking.prefixes().iter().for_each(|prefix| self.prefixes.remove(prefix, id));
        self.tracking.remove(&id);
        self.over_limit.remove(&id);
        self.reserved.remove(&id);
        self.on_trial.0.remove(&id);
        self.unauthenticated.0.remove(&id);
    }

    /// Runs `change` on a client's tracking settings, and keeps the tables of prefixes and tracking clients in step.
    ///
    /// # Errors
    /// Fails with the error that `change` returns.
    pub(super) fn change_tracking(
        &mut self,
        id: ClientId,
        change: impl FnOnce(&mut Tracking, &dyn Fn(u64) -> bool) -> Result<PrefixChange, String>,
    ) -> Result<(), String> {
        let Some(client) = self.all.get_mut(&id) else { return Ok(()) };
        let mut tracking = std::mem::take(&mut client.tracking);
        let changed = change(&mut tracking, &|other| self.all.get(&ClientId(other)).is_some());
        if tracking.is_on() {
            self.tracking.insert(id);
        } else {
            self.tracking.remove(&id);
        }
        if let Some(client) = self.all.get_mut(&id) {
            client.tracking = tracking;
        }
        let PrefixChange { added, removed } = changed?;
        removed.iter().for_each(|prefix| self.prefixes.remove(prefix, id));
        added.iter().for_each(|prefix| self.prefixes.add(prefix, id));
        Ok(())
    }

    /// Queues bytes for a client, and drops the client if too many pile up. A push counts against the output limit of
    /// subscribers.
    fn send(&mut self, id: ClientId, bytes: &[u8], is_push: bool, now: Ms) {
        let Some(client) = self.all.get_mut(&id) else { return };
        client.connection.send(bytes);
        let is_subscriber = is_push || client.subscriptions() > 0;
        client.enforce(if is_subscriber { self.pubsub_limit } else { self.normal_limit }, now);
        if client.over_limit_since.is_some() {
            self.over_limit.insert(id);
        } else {
            self.over_limit.remove(&id);
        }
    }

    /// Sends the reply to a client's current request, and lets its next request follow.
    pub(crate) fn finish_request(&mut self, id: ClientId, bytes: &[u8], now: Ms) {
        let Some(client) = self.all.get_mut(&id) else { return };
        self.error_replies += u64::from(bytes.first() == Some(&b'-'));
        if client.end_request() {
            self.send(id, bytes, false, now);
        }
        self.next_request(id);
    }

    /// Lets a client's next request follow. The reply comes first, since it may exceed a limit.
    pub(super) fn next_request(&self, id: ClientId) {
        if let Some(client) = self.all.get(&id) {
            client.connection.next_request();
        }
    }

    /// Keeps a place for the reply to a client's current request, and lets its next request follow.
    pub(crate) fn hold_reply(&mut self, id: ClientId) {
        let Some(client) = self.all.get_mut(&id) else { return };
        let (place, is_wanted) = (client.connection.hold(), client.end_request());
        client.held.push_back((place, is_wanted));
        self.next_request(id);
    }

    /// Fills the oldest place that [`Clients::hold_reply`] has kept.
    pub(crate) fn release_reply(&mut self, id: ClientId, bytes: Vec<u8>) {
        if let Some((place, is_wanted)) = self.all.get_mut(&id).and_then(|client| client.held.pop_front()) {
            place.release(if is_wanted { bytes } else { Vec::new() });
        }
    }

    /// As [`Clients::finish_request`], but ignores CLIENT REPLY.
    pub(crate) fn finish_push(&mut self, id: ClientId, bytes: &[u8], now: Ms) {
        self.send(id, bytes, true, now);
        self.next_request(id);
    }

    /// Answers with an error and closes the connection.
    pub(crate) fn refuse(&mut self, id: ClientId, text: &str) {
        if let Some(client) = self.all.get(&id) {
            self.error_replies += 1;
            let mut reply = Reply::new(client.protocol);
            reply.error(text);
            client.connection.send(&reply.buf);
            client.connection.close();
        }
    }

    /// Sends an event to every client subscribed to its channel or to a pattern that matches it.
    pub(crate) fn publish(&mut self, channel: &str, message: &str, now: Ms) {
        let (channel, message) = (channel.as_bytes(), message.as_bytes());
        let mut hearers: Vec<(ClientId, Option<Vec<u8>>)> =
            self.channels.of(channel).map(|id| (id, None)).collect();
        for (pattern, ids) in self.patterns.iter().filter(|(pattern, _)| glob_match(pattern, channel, false))
        {
            hearers.extend(ids.iter().map(|id| (*id, Some(pattern.clone()))));
        }
        for (id, pattern) in hearers {
            let Some(client) = self.all.get(&id) else { continue };
            let parts: &[&[u8]] = match &pattern {
                None => &[b"message", channel, message],
                Some(pattern) => &[b"pmessage", pattern, channel, message],
            };
            let mut reply = Reply::new(client.protocol);
            reply.push(parts.len());
            parts.iter().for_each(|part| reply.bulk(part));
            self.send(id, &reply.buf, true, now);
        }
    }
}
