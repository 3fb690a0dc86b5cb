//! Dismissal: closing a client so that it knows the outcome of every command that it has sent.
//!
//! A node dismisses its clients when it exits, and when a Sentinel closes them after a handover. A dismissed client's
//! commands on keys are refused, whether they were held by a pause, blocked, or still in the socket. The driver then
//! closes the connection (`node/src/connection/parting.rs`).
//!
//! Libraries differ in what makes them repeat a command. The refusal takes the form that a library handles like the
//! closed connection that follows it (`last_error`).
//!
//! ioredis and Lettuce reconnect behind the application's back, and go on with the next command. In a transaction that
//! would run the rest without its MULTI or WATCH, so they keep their connection until EXEC has failed. They are also told
//! that a close is a dismissal ([`FAREWELL`]), after which it is safe to send unanswered commands again.
//!
//! A master that has lost its in-sync set does the same for redis-py alone. Celery's workers reconnect after a closed
//! connection or LOADING, and quit on any other error. RQ's do so only while they wait for a job, and otherwise quit on
//! these too.

use redoubt_insync::Refusal;
use redoubt_wire::resp::reply::Protocol;

use super::blocking::ROLE_CHANGED;
use super::error::{self, CommandError};
use super::insync::refused;
use super::request::{EndOfWait, Output, Unblock};
use super::session::{Class, ClientId, Session};
use super::stall::is_of_stall;
use super::{Engine, Role};

/// The time after a client's last command in which its next one is expected, in ms.
const ACTIVE_MS: i64 = 1000;
/// The time after a handover in which clients that still find this node are dismissed too, in ms.
const LATECOMERS_MS: i64 = 1000;

const STOPPING: &str = "READONLY This node is shutting down, and has not executed the command.";
const STOPPING_IN_CLUSTER: &str = "CLUSTERDOWN This node is shutting down, and has not executed the command.";
/// The refusal that makes redis-py reconnect and apply its retry policy.
pub(super) const RECONNECT: &str =
    "LOADING This node no longer serves, and has not executed the command. Reconnect.";

/// The push that ends a dismissed connection of ioredis or Lettuce: no command that is still unanswered was executed.
pub const FAREWELL: &[u8] = b">1\r\n$9\r\ndismissed\r\n";

/// The state of a dismissed client, which decides when its connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dismissal {
    /// No command is expected from the client.
    Idle,
    /// The client's next command may be on its way, and would be in doubt if the connection closed now.
    Active,
    /// A command of the client was refused, so the client knows that it has to leave.
    Refused,
    /// The client has yet to end a transaction, whose rest it would otherwise send to the next master.
    InTransaction,
}

impl Engine {
    /// Dismisses all ordinary clients of a node that is about to exit. A client in SHUTDOWN expects no reply.
    pub fn dismiss_all(&mut self) {
        let is_served = |session: &&Session| {
            session.class == Class::Normal && !session.is_sentinel() && !session.is_in_shutdown()
        };
        let clients =
            Vec::from_iter(self.clients.sessions.iter().filter(is_served).map(|session| session.id));
        clients.into_iter().for_each(|client| self.dismiss(client));
    }

    /// Whether a dismissed client is still connected.
    pub fn has_dismissed_clients(&self) -> bool {
        self.clients.sessions.iter().any(|session| session.dismissal.is_some())
    }

    /// Closes a client for CLIENT KILL: at once, unless this node has just handed over.
    pub(crate) fn kill_or_dismiss(&mut self, client: ClientId) {
        let is_served = |session: &Session| session.class == Class::Normal && !session.is_sentinel();
        if self.sends_clients_away() && self.clients.sessions.get(client).is_some_and(is_served) {
            self.dismiss(client);
        } else {
            self.kill(client);
        }
    }

    /// Dismisses one client, and ends any wait that it is in.
    pub(super) fn dismiss(&mut self, client: ClientId) {
        let Some(session) = self.clients.sessions.get_mut(client) else { return };
        if session.wait.is_some() {
            return self.dismiss_blocked(client);
        }
        // An agent polls with INFO and ROLE, and takes the end of its connection as a hint to ask at once.
        let polls = session.last_command.is_some_and(|last| matches!(last.spec.name, "info" | "role"));
        let is_active = !polls && self.running.now_ms - session.active_ms < ACTIVE_MS;
        session.dismissal.get_or_insert(if is_active { Dismissal::Active } else { Dismissal::Idle });
        // The order ends a WAIT, and wakes any other connection, which then finds its session dismissed.
        self.output(Output::Unblock { client, how: EndOfWait::Order(Unblock::Timeout) });
    }

    /// Dismisses a client that waits for keys, and refuses its command.
    fn dismiss_blocked(&mut self, client: ClientId) {
        let error = if self.sends_clients_away() { CommandError::new(ROLE_CHANGED) } else { self.refusal() };
        let redirection = self.redirection();
        let Some(session) = self.clients.sessions.get_mut(client) else { return };
        let error = last_error(session, redirection.filter(|_| session.follows_redirects).unwrap_or(error));
        session.dismissal = Some(Dismissal::Refused);
        session.close_asap |= error.is_none();
        self.refuse_wait(client, error.as_ref());
    }

    /// Ends the waits of all blocked clients and of listeners, on a master that can no longer serve its in-sync set.
    pub fn end_waits_without_set(&mut self) {
        let reconnect = |session: &Session| session.quits_on_errors().then(|| CommandError::new(RECONNECT));
        for client in self.refuse_waits(|session, _, _| reconnect(session)) {
            if let Some(session) = self.clients.sessions.get_mut(client) {
                session.close_asap = true;
            }
        }
        self.end_all_waits();
        self.close_listeners_in_stall();
    }

    /// Makes StackExchange.Redis reconnect to a node that has just been promoted. The library sends no write to a node
    /// that it knows as a replica, even after MOVED, and by default asks for the role only once a minute.
    pub(super) fn close_clients_that_remember_the_role(&mut self) {
        let has_to_reconnect = |session: &&Session| {
            // A subscriber would miss messages, so it stays. The library's own channel does not count.
            let subscribes =
                session.channels.iter().any(|name| !name.ends_with(b"__Booksleeve_MasterChanged"))
                    || !session.patterns.is_empty()
                    || !session.shard_channels.is_empty();
            session.uses_library("SE.Redis") && !subscribes
        };
        let clients =
            Vec::from_iter(self.clients.sessions.iter().filter(has_to_reconnect).map(|session| session.id));
        clients.into_iter().for_each(|client| self.kill(client));
    }

    /// Notes whether the demotion that is about to happen ends a Sentinel's handover.
    pub(super) fn note_demotion(&mut self) {
        if self.is_master() && self.clients.pauses.is_by_sentinel(self.running.now_ms) {
            self.clients.dismisses_until_ms = self.running.now_ms + LATECOMERS_MS;
        }
    }

    /// Whether this node has just handed over under Sentinels, so that its clients have to look for the master.
    pub(super) fn sends_clients_away(&self) -> bool {
        self.has_handed_over() || (!self.is_master() && self.running.now_ms < self.clients.dismisses_until_ms)
    }

    /// The error for a command that a node no longer runs, since it is stalled, has handed over or is about to exit.
    #[cold]
    pub(super) fn refusal(&self) -> CommandError {
        if let Some(error) = self.replication.feed.insync.may_serve().err().map(refused).filter(is_of_stall) {
            return error;
        }
        match (&self.cluster, self.sends_clients_away()) {
            (Some(_), _) => CommandError::new(STOPPING_IN_CLUSTER),
            (None, false) => CommandError::new(STOPPING),
            (None, true) => error::READ_ONLY,
        }
    }

    /// The error that sends a client with CLIENT CAPA redirect to the master, on a replica outside of a cluster.
    #[cold]
    pub(super) fn redirection(&self) -> Option<CommandError> {
        let (Role::Replica { host, port, .. }, None) = (&self.role, &self.cluster) else { return None };
        Some(CommandError::new(format!("REDIRECT {host}:{port}")))
    }

    /// Closes the connection of a refused client that should look up the master again. Returns the error that the
    /// client gets, if any.
    pub(super) fn send_away(&self, session: &mut Session, error: CommandError) -> Option<CommandError> {
        if is_of_stall(&error) {
            match session.would_split_transaction() {
                // The client may never send a command outside of a transaction, and may never end its WATCH.
                true => session.dismissal = Some(Dismissal::Refused),
                false => session.close_asap = true,
            }
        }
        // redis-py's client for clusters repeats a command after MASTERDOWN by itself.
        let lacks_set = [Refusal::Waiting, Refusal::Stalled].map(refused).contains(&error);
        if lacks_set && session.quits_on_errors() && !session.is_amid_writes() {
            return Some(CommandError::new(error.0.replacen("MASTERDOWN", "LOADING", 1)));
        }
        let has_to_leave = match session.dismissal {
            Some(_) => error.code() == "READONLY" || error.is_of_routing(),
            None => error == error::READ_ONLY && self.sends_clients_away(),
        };
        if !has_to_leave {
            return Some(error);
        }
        session.dismissal = Some(Dismissal::Refused);
        let error = last_error(session, error);
        session.close_asap |= error.is_none();
        error
    }
}

impl Session {
    /// Whether the client's library passes the errors of an in-sync set on as faults of the application, although it
    /// recovers from a closed connection.
    pub fn quits_on_errors(&self) -> bool {
        self.uses_library("redis-py")
    }

    /// The state of this client if it is dismissed, as of its last command.
    #[inline]
    pub fn dismissal(&self) -> Option<Dismissal> {
        let dismissal = self.dismissal?;
        Some(if self.would_split_transaction() { Dismissal::InTransaction } else { dismissal })
    }

    /// Whether the client gets [`FAREWELL`] when it is dismissed. A subscriber's library might take it for a message.
    pub fn understands_farewell(&self) -> bool {
        self.reconnects_unnoticed() && self.protocol == Protocol::Resp3 && !self.in_pubsub()
    }

    fn reconnects_unnoticed(&self) -> bool {
        self.uses_library("ioredis") || self.uses_library("Lettuce")
    }

    pub(super) fn would_split_transaction(&self) -> bool {
        (self.tx.open || !self.tx.watched.is_empty()) && self.reconnects_unnoticed()
    }
}

/// The form of a dismissed client's `error` that does not disturb the application more than a closed connection.
fn last_error(session: &Session, error: CommandError) -> Option<CommandError> {
    // These libraries send unanswered commands again after a reconnect, but pass an error on to the application.
    // ioredis handles all errors of a cluster, and Lettuce only redirections.
    let wants_silence = (session.uses_library("ioredis") && !error.is_of_routing())
        || (session.uses_library("Lettuce") && !matches!(error.code(), "MOVED" | "ASK" | "REDIRECT"));
    if wants_silence && !session.would_split_transaction() {
        None
    } else if session.uses_library("redis-py") && !error.is_of_routing() && !session.is_amid_writes() {
        // redis-py retries after LOADING but not after READONLY, and it would repeat a pipeline from its beginning.
        Some(CommandError::new(RECONNECT))
    } else {
        Some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;

    const READ_ONLY: &str = "-READONLY You can't write against a read only replica.\r\n";

    /// Pauses and demotes the node, and closes its clients, as a Sentinel does that has the connection name `name`.
    fn hand_over(h: &mut Harness, name: &str) {
        let sentinel = h.connect();
        let setname = format!("CLIENT SETNAME {name}");
        let demotion = ["REPLICAOF 10.0.0.2 6379", "CLIENT KILL TYPE normal", "CLIENT UNPAUSE"];
        for line in [&setname, "CLIENT PAUSE 4000 WRITE"].into_iter().chain(demotion) {
            assert!(!h.run_as(sentinel, line).starts_with('-'), "{line}");
        }
    }

    fn dismissal(h: &Harness, client: ClientId) -> Option<Dismissal> {
        h.engine.clients.sessions.get(client).expect("it is connected").dismissal()
    }

    #[test]
    fn after_a_handover_each_library_is_refused_in_the_form_that_it_handles() {
        let reconnect = format!("-{RECONNECT}\r\n");
        for (line, reply) in [
            ("PING", READ_ONLY),
            ("CLIENT SETINFO LIB-NAME redis-py(django)", &reconnect),
            ("CLIENT SETINFO LIB-NAME ioredis", ""),
            ("CLIENT CAPA redirect", "-REDIRECT 10.0.0.2:6379\r\n"),
        ] {
            let mut h = Harness::new();
            h.run(line);
            hand_over(&mut h, "sentinel-0123abcd-cmd");
            assert_eq!(dismissal(&h, h.client), Some(Dismissal::Active));
            assert_eq!(h.run("INCR n"), reply);
            assert_eq!(dismissal(&h, h.client), Some(Dismissal::Refused));
            assert_eq!(h.session().close_asap, reply.is_empty());
        }
    }

    #[test]
    fn a_master_without_its_set_tells_only_redis_py_to_reconnect() {
        for (library, refusal, end_of_wait) in
            [("redis-py", "-LOADING This master waits", RECONNECT), ("ioredis", "-MASTERDOWN ", ROLE_CHANGED)]
        {
            let mut h = Harness::new();
            let blocked = h.connect();
            for client in [h.client, blocked] {
                h.run_as(client, &format!("CLIENT SETINFO LIB-NAME {library}"));
            }
            h.run_as(blocked, "BLPOP list 0");
            h.engine.settings.config.set_insync(redoubt_insync::Settings { target: 1, ..Default::default() });
            h.engine.start_insync(Default::default());
            h.engine.end_waits_without_set();
            assert_eq!(h.answers(), [(blocked, format!("-{end_of_wait}\r\n"))]);
            assert!(h.run("GET k").starts_with(refusal), "{library}");
        }
    }

    #[test]
    fn a_dismissed_client_publishes_nothing() {
        let mut h = Harness::new();
        let other = h.connect();
        h.run_as(other, "MULTI");
        h.run_as(other, "PUBLISH a b");
        hand_over(&mut h, "sentinel-0123abcd-cmd");
        assert_eq!(h.run("PUBLISH a b"), READ_ONLY);
        assert_eq!(dismissal(&h, h.client), Some(Dismissal::Refused));
        assert!(h.run_as(other, "EXEC").starts_with("-EXECABORT Transaction discarded because of: READONLY"));
    }

    #[test]
    fn redis_py_is_told_to_repeat_a_transaction_that_a_handover_cuts() {
        let mut h = Harness::new();
        for line in ["CLIENT SETINFO LIB-NAME redis-py", "MULTI", "INCR n"] {
            h.run(line);
        }
        hand_over(&mut h, "sentinel-0123abcd-cmd");
        assert_eq!(h.run("EXEC"), format!("-{RECONNECT}\r\n"));
    }

    #[test]
    fn a_library_that_would_go_on_elsewhere_stays_until_its_transaction_has_failed() {
        for (library, before, after) in [
            ("Lettuce", &["MULTI", "DECR from"][..], &[][..]),
            ("ioredis", &["MULTI"], &[]),
            ("Lettuce", &["WATCH to"], &["MULTI"]),
            ("Lettuce", &[], &["MULTI"]),
        ] {
            let mut h = Harness::new();
            h.run(&format!("CLIENT SETINFO LIB-NAME {library}"));
            before.iter().for_each(|line| drop(h.run(line)));
            hand_over(&mut h, "sentinel-0123abcd-cmd");
            after.iter().for_each(|line| drop(h.run(line)));
            assert_eq!(h.run("INCR to"), READ_ONLY, "{library} after {before:?}");
            assert_eq!(dismissal(&h, h.client), Some(Dismissal::InTransaction));
            assert!(!h.session().close_asap);
            assert!(h.run("EXEC").starts_with("-EXECABORT"));
            assert_eq!(dismissal(&h, h.client), Some(Dismissal::Refused));
        }
    }

    #[test]
    fn a_promotion_closes_only_stackexchange_redis_and_none_of_its_subscribers() {
        for (library, line, stays) in [
            ("SE.Redis", "PING", false),
            ("SE.Redis-DC", "SUBSCRIBE __Booksleeve_MasterChanged", false),
            ("SE.Redis", "SUBSCRIBE __Booksleeve_MasterChanged news", true),
            ("SE.Redis", "PSUBSCRIBE *", true),
            ("Lettuce", "PING", true),
        ] {
            let mut h = Harness::new();
            h.run(&format!("CLIENT SETINFO LIB-NAME {library}"));
            h.run(line);
            h.engine.close_clients_that_remember_the_role();
            assert_eq!(h.engine.clients.sessions.get(h.client).is_some(), stays, "{library}: {line}");
        }
    }

    #[test]
    fn in_a_cluster_lettuce_gets_only_redirections() {
        let (down, moved) = (STOPPING_IN_CLUSTER, "MOVED 1 10.0.0.2:6379");
        for (library, error, is_sent) in [
            ("Lettuce", down, false),
            ("Lettuce", moved, true),
            ("ioredis", down, true),
            ("redis-py", down, true),
        ] {
            let mut h = Harness::new();
            h.run(&format!("CLIENT SETINFO LIB-NAME {library}"));
            let error = CommandError::new(error);
            assert_eq!(last_error(h.session(), error.clone()), is_sent.then_some(error), "{library}");
        }
    }

    #[test]
    fn a_blocked_client_that_gets_no_refusal_still_gets_its_earlier_replies() {
        let mut h = Harness::new();
        h.run("CLIENT SETINFO LIB-NAME ioredis");
        h.run("BLPOP list 0");
        hand_over(&mut h, "sentinel-0123abcd-cmd");
        assert_eq!(h.answers(), [(h.client, String::new())]);
        assert!(h.session().close_asap);
    }

    #[test]
    fn a_kill_ends_a_wait_that_began_after_the_handover() {
        let mut h = Harness::new();
        h.run("SET k v");
        hand_over(&mut h, "sentinel-0123abcd-cmd");
        let (reader, operator) = (h.connect(), h.connect());
        assert_eq!(h.run_as(reader, "XREAD BLOCK 0 STREAMS log $"), "");
        assert_eq!(h.run_as(operator, &format!("CLIENT KILL ID {reader}")), ":1\r\n");
        assert_eq!(h.answers(), [(reader, format!("-{ROLE_CHANGED}\r\n"))]);
        assert_eq!(dismissal(&h, reader), Some(Dismissal::Refused));
    }

    #[test]
    fn any_other_kill_is_immediate() {
        let mut h = Harness::new();
        hand_over(&mut h, "operator");
        assert!(h.engine.clients.sessions.get(h.client).is_none());
    }

    #[test]
    fn a_client_that_comes_just_after_a_handover_is_dismissed_and_a_later_one_is_not() {
        let mut h = Harness::new();
        hand_over(&mut h, "sentinel-0123abcd-cmd");
        for expected in [Some(Dismissal::Refused), None] {
            let client = h.connect();
            assert_eq!(h.run_as(client, "INCR n"), READ_ONLY);
            assert_eq!(dismissal(&h, client), expected);
            h.now_ms += LATECOMERS_MS;
        }
    }

    #[test]
    fn a_node_that_exits_answers_blocked_and_paused_clients() {
        let mut h = Harness::new();
        let (blocked, stopping) = (h.connect(), format!("-{STOPPING}\r\n"));
        h.run_as(blocked, "BLPOP list 0");
        h.run("CLIENT PAUSE 9000 ALL");
        h.engine.running.now_ms += ACTIVE_MS;
        h.engine.dismiss_all();
        assert_eq!(h.answers(), [(blocked, stopping.clone())]);
        assert_eq!(dismissal(&h, h.client), Some(Dismissal::Idle));
        for line in ["PING", "GET k", "SET k v", "PUBLISH a b"] {
            assert_eq!(h.run(line), stopping);
        }
        [blocked, h.client].into_iter().for_each(|client| h.engine.disconnect(client));
        assert!(!h.engine.has_dismissed_clients());
    }
}
