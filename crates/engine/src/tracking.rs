//! Client-side caching: which clients have read which keys, and how they learn that a key has changed.
//!
//! A client that has turned CLIENT TRACKING on may keep what it reads, since it is notified when that is out of date.
//! One read and one change go through these calls:
//!
//! ```text
//! client 7: GET k      remember_keys    the index holds k ─► 7
//! client 8: SET k v    commit ─► tell_of_change ─► tell_invalid     7 is sent  >2 invalidate *1 k
//!                                                                   and forgotten: it will read k again
//! ```
//!
//! In broadcasting mode nothing is remembered. A client is notified of every key with one of its prefixes, once a batch
//! with all that have changed ([`Broadcasts`]).
//!
//! Keys are identified by name alone, in all databases. A closed client stays in the index until its keys change; its
//! id is never reused. So closing a client frees nothing there: the index is limited to half of `maxmemory-clients`
//! instead, as it is limited to `tracking-table-max-keys`, by telling clients to drop the oldest keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use redoubt_values::steps::step;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::session::tracking::{PrefixChange, Tracking};

use super::Engine;
use super::clients::{ClientSet, Sessions};
use super::commands::Command;
use super::commands::spec::Flags;
use super::session::{ClientId, Session};
use crate::parts::{Clients, Running};

/// The channel of invalidation messages for RESP2 clients, which have to subscribe on another connection.
const CHANNEL: &[u8] = b"__redis__:invalidate";
/// The maximum number of keys forgotten after one command when the table is too large, plus as many as the command has
/// read.
const FORGOTTEN_PER_COMMAND: usize = 1000;

/// Keys that have changed, and the client that changed each last.
type Changed = BTreeMap<Arc<[u8]>, Option<ClientId>>;

/// Clients in broadcasting mode, by the prefixes that they have asked for.
#[derive(Debug, Default)]
pub struct Broadcasts {
    by_prefix: BTreeMap<Vec<u8>, ClientSet>,
    /// The distinct lengths of the prefixes, so that a key is looked up once per length and not compared with every
    /// prefix.
    lengths: BTreeMap<usize, usize>,
    /// The changed keys that clients are still to be notified of, by prefix.
    pending: BTreeMap<Vec<u8>, Changed>,
}

/// The keys that an invalidation message tells a client to drop.
enum Invalid<'a> {
    All,
    Keys(&'a [&'a [u8]]),
}

impl Broadcasts {
    /// Whether no client is in broadcasting mode.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_prefix.is_empty()
    }

    /// The number of prefixes that clients track.
    pub fn prefixes(&self) -> usize {
        self.by_prefix.len()
    }

    /// Whether a client is still to be notified of a change.
    #[inline]
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    fn add(&mut self, prefix: &[u8], client: ClientId) {
        step();
        if !self.by_prefix.contains_key(prefix) {
            *self.lengths.entry(prefix.len()).or_default() += 1;
        }
        self.by_prefix.entry(prefix.to_vec()).or_default().insert(client);
    }

    fn remove(&mut self, prefix: &[u8], client: ClientId) {
        step();
        let Some(clients) = self.by_prefix.get_mut(prefix) else { return };
        clients.remove(client);
        if clients.is_empty() {
            self.by_prefix.remove(prefix);
            let count = self.lengths.entry(prefix.len()).or_default();
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
    }

    /// Records that `key` was changed, by the client `by` if there is one.
    fn note(&mut self, key: &[u8], by: Option<ClientId>) {
        let mut name: Option<Arc<[u8]>> = None;
        for (&length, _) in self.lengths.range(..=key.len()) {
            let prefix = &key[..length];
            if self.by_prefix.contains_key(prefix) {
                let name = name.get_or_insert_with(|| Arc::from(key)).clone();
                self.pending.entry(prefix.to_vec()).or_default().insert(name, by);
            }
        }
    }
}

impl Engine {
    /// Notifies the clients that watch, wait for or have cached the changed `key`. NOLOOP hides only changes that the
    /// running client `has_asked` for.
    #[inline(never)]
    pub(super) fn tell_of_change(&mut self, db: usize, key: &[u8], has_asked: bool) {
        let by = self.running.current.map(|(client, _)| client).filter(|_| has_asked);
        self.clients.watch.broadcasts.note(key, by);
        let exists = || self.dataset.keyspace.find(db, key).is_some();
        for client in self.clients.watch.changed(db, key, exists, &mut self.clients.dirty_watchers) {
            let skipped = |tracking: &Tracking| {
                !tracking.is_on() || tracking.broadcasts() || tracking.skips_own() && by == Some(client)
            };
            if self.tracking_of(client).is_some_and(|tracking| !skipped(tracking)) {
                self.tell_invalid(client, &Invalid::Keys(&[key]));
            }
        }
    }

    /// Records the keys that a command has read for the running client, which may cache them.
    pub(super) fn remember_keys(&mut self, session: &Session, command: &Command, args: &[&[u8]]) {
        if !self.running.tracker.as_ref().is_some_and(|tracking| tracking.remembers())
            || !command.has(Flags::READONLY)
            || command.has(Flags::PUBSUB)
            || command.runs_script()
        {
            return;
        }
        for key in command.spec.keys_of(args).unwrap_or_default() {
            self.clients.watch.cache(args[key.position], session.id);
        }
    }

    /// The bytes of the table of cached keys that count against the `limit` of all clients, and the excess bytes.
    pub fn cached_bytes(&self, limit: usize) -> (usize, usize) {
        let bytes = self.clients.watch.cached_bytes();
        (bytes.min(limit / 2), bytes.saturating_sub(limit / 2))
    }

    /// Keeps the table of cached keys within its limits: clients that have a forgotten key are told to drop it.
    pub(super) fn limit_cached_keys(&mut self) {
        let (most_keys, limit) =
            (self.settings.config.tracking_table_max_keys as usize, self.clients_limit());
        for _ in 0..FORGOTTEN_PER_COMMAND + self.clients.watch.take_newly_cached() {
            let has_too_many = most_keys > 0 && self.clients.watch.cached_keys() > most_keys;
            if !has_too_many && limit.is_none_or(|limit| self.cached_bytes(limit).1 == 0) {
                return;
            }
            let Some((key, clients)) = self.clients.watch.forget_oldest() else { return };
            for client in clients {
                if self.tracking_of(client).is_some_and(|t| t.is_on() && !t.broadcasts()) {
                    self.tell_invalid(client, &Invalid::Keys(&[&key]));
                }
            }
        }
    }

    /// Tells every caching client to drop all its keys, after whole databases were emptied or replaced.
    pub(super) fn invalidate_all(&mut self) {
        self.clients.watch.forget_all_cached();
        if self.clients.watch.trackers == 0 {
            return;
        }
        let running =
            self.running.current.filter(|_| self.running.tracker.is_some()).map(|(client, _)| client);
        let others = self.clients.sessions.sorted().into_iter().filter(|session| session.tracking.is_some());
        let all: Vec<ClientId> = others.map(|session| session.id).chain(running).collect();
        for client in all {
            self.tell_invalid(client, &Invalid::All);
        }
    }

    /// Notifies the clients in broadcasting mode of the changes since the last call, to keys that they may read.
    pub(super) fn broadcast_invalid(&mut self) {
        let mut messages: Vec<(ClientId, Arc<Changed>)> = Vec::new();
        for (prefix, changed) in std::mem::take(&mut self.clients.watch.broadcasts.pending) {
            let (clients, changed) =
                (self.clients.watch.broadcasts.by_prefix.get(&prefix), Arc::new(changed));
            messages.extend(clients.into_iter().flatten().map(|client| (*client, changed.clone())));
        }
        for (client, changed) in messages {
            let sessions = &self.clients.sessions;
            let Some(user) = sessions.get(client).map(|session| sessions.user_of(session)) else { continue };
            let skips_own = self.tracking_of(client).is_some_and(Tracking::skips_own);
            let foreign = changed.iter().filter(|(_, by)| !skips_own || **by != Some(client));
            let keys: Vec<&[u8]> = foreign.map(|(key, _)| &**key).filter(|key| user.may_read(key)).collect();
            if !keys.is_empty() {
                self.tell_invalid(client, &Invalid::Keys(&keys));
            }
        }
    }

    /// CLIENT TRACKING, CLIENT CACHING: calls `change` on the settings of the running client. They are not copied for
    /// that, since they may have thousands of prefixes.
    pub(super) fn change_tracking(
        &mut self,
        session: &mut Session,
        change: impl FnOnce(&mut Tracking, &Sessions) -> Result<PrefixChange, String>,
    ) -> Result<(), String> {
        self.clients.watch.trackers -= usize::from(session.tracking.take().is_some());
        let mut tracking = self.running.tracker.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        let changed = change(&mut tracking, &self.clients.sessions);
        self.set_tracking(session, Some(tracking));
        let PrefixChange { added, removed } = changed?;
        removed.iter().for_each(|prefix| self.clients.watch.broadcasts.remove(prefix, session.id));
        added.iter().for_each(|prefix| self.clients.watch.broadcasts.add(prefix, session.id));
        Ok(())
    }

    /// Ends the session's current tracking, and gives it other settings. The caller must register their prefixes.
    pub(super) fn set_tracking(&mut self, session: &mut Session, wanted: Option<Tracking>) {
        for prefix in session.tracking.iter().flat_map(|tracking| tracking.prefixes()) {
            self.clients.watch.broadcasts.remove(prefix, session.id);
        }
        self.clients.watch.trackers -= usize::from(session.tracking.is_some());
        session.tracking = wanted.filter(Tracking::is_on).map(Arc::new);
        self.clients.watch.trackers += usize::from(session.tracking.is_some());
        if self.running.current.is_some_and(|(client, _)| client == session.id) {
            self.running.tracker = session.tracking.clone();
            self.running.has_key_observers |= self.running.tracker.is_some();
        }
    }

    /// The tracking settings of a client, which may be the running one.
    fn tracking_of(&self, client: ClientId) -> Option<&Tracking> {
        match self.running.current {
            Some((running, _)) if running == client => self.running.tracker.as_deref(),
            _ => self.clients.sessions.get(client)?.tracking.as_deref(),
        }
    }

    /// Sends an invalidation message to a client, or to its redirection target.
    fn tell_invalid(&mut self, client: ClientId, what: &Invalid<'_>) {
        let Some(tracking) = self.tracking_of(client) else { return };
        let redirect = tracking.redirect();
        let receiver = redirect.unwrap_or(client);
        match self.protocol_of(receiver) {
            None => self.tell_of_broken_redirection(client, receiver),
            Some(Protocol::Resp3) => self.push_to(receiver, |reply| {
                reply.push(2);
                reply.bulk(b"invalidate");
                what.write(reply);
            }),
            // RESP2 has no pushes, so only a subscriber can be notified, and that is never the connection that reads
            // the keys.
            Some(Protocol::Resp2) if redirect.is_some() && self.clients.is_subscriber(receiver) => {
                self.push_to(receiver, |reply| {
                    reply.push(3);
                    reply.bulk(b"message");
                    reply.bulk(CHANNEL);
                    what.write(reply);
                });
            }
            Some(Protocol::Resp2) => {}
        }
    }

    /// Notifies a client that its redirection target is gone.
    fn tell_of_broken_redirection(&mut self, client: ClientId, gone: ClientId) {
        let is_running = self.running.current.is_some_and(|(running, _)| running == client);
        let tracking = match is_running {
            true => self.running.tracker.as_mut(),
            false => self.clients.sessions.get_mut(client).and_then(|session| session.tracking.as_mut()),
        };
        if let Some(tracking) = tracking.filter(|tracking| !tracking.redirection_is_broken()) {
            Arc::make_mut(tracking).break_redirection();
        }
        if self.protocol_of(client) == Some(Protocol::Resp3) {
            self.push_to(client, |reply| {
                reply.push(2);
                reply.bulk(b"tracking-redir-broken");
                reply.integer(gone as i64);
            });
        }
    }
}

impl Running {
    /// Resets CLIENT CACHING after the running client's command or transaction: it applies to that one only.
    pub(super) fn end_caching(&mut self, session: &Session) {
        let is_setting = session.last_command.is_some_and(|command| command.spec.parent == Some("client"));
        if let Some(tracking) = &mut self.tracker
            && tracking.has_caching()
            && !session.tx.open
            && !is_setting
        {
            Arc::make_mut(tracking).end_caching();
        }
    }
}

impl Clients {
    fn is_subscriber(&self, client: ClientId) -> bool {
        let session = self.sessions.get(client);
        session.map_or_else(|| self.pubsub.subscribers(CHANNEL).contains(client), Session::in_pubsub)
    }
}

impl Invalid<'_> {
    fn write(&self, reply: &mut Reply) {
        match self {
            Invalid::All => reply.null(),
            Invalid::Keys(keys) => {
                reply.array(keys.len());
                keys.iter().for_each(|key| reply.bulk(key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use redoubt_values::steps::{assert_proportional, steps_of};

    use crate::request::Output;
    use crate::session::ClientId;
    use crate::testing::Harness;

    /// A client that speaks RESP3 and tracks keys as `options` say.
    fn tracker(h: &mut Harness, options: &str) -> ClientId {
        let client = h.connect();
        h.run_as(client, "HELLO 3");
        assert_eq!(h.run_as(client, &format!("CLIENT TRACKING ON {options}")), "+OK\r\n");
        client
    }

    /// The pushes sent to other clients since the last call, with a blank for each line end.
    fn pushes(h: &mut Harness) -> Vec<(ClientId, String)> {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text").replace("\r\n", " ");
        let push = |output| match output {
            Output::Push { client, bytes } => Some((client, text(bytes))),
            _ => None,
        };
        h.engine.take_outputs().into_iter().filter_map(push).collect()
    }

    const K: &str = ">2 $10 invalidate *1 $1 k ";

    #[test]
    fn who_has_read_a_key_is_told_of_its_next_change_alone() {
        let mut h = Harness::new();
        let reader = tracker(&mut h, "");
        h.run("SET k 1");
        assert!(pushes(&mut h).is_empty(), "nobody has read it");
        h.run_as(reader, "GET k");
        h.run_as(reader, "GET k");
        h.run("SET k 2");
        h.run("SET k 3");
        assert_eq!(pushes(&mut h), [(reader, K.into())]);
    }

    #[test]
    fn a_clients_own_change_is_told_behind_its_reply_unless_it_asks_for_silence() {
        let mut h = Harness::new();
        let own = tracker(&mut h, "");
        h.run_as(own, "GET k");
        assert_eq!(h.run_as(own, "SET k 1").replace("\r\n", " "), format!("+OK {K}"));
        h.run_as(own, "MULTI");
        h.run_as(own, "GET k");
        h.run_as(own, "DEL k");
        assert_eq!(h.run_as(own, "EXEC").replace("\r\n", " "), format!("*2 $1 1 :1 {K}"));
        let silent = tracker(&mut h, "NOLOOP");
        h.run_as(silent, "GET k");
        assert_eq!(h.run_as(silent, "SET k 1"), "+OK\r\n");
        h.run_as(silent, "GET k");
        h.run("SET k 2");
        assert_eq!(pushes(&mut h), [(silent, K.into())]);
    }

    #[test]
    fn client_caching_is_meant_for_the_next_command_or_transaction() {
        let mut h = Harness::new();
        let client = tracker(&mut h, "OPTIN");
        h.run_as(client, "GET k");
        h.run("SET k 1");
        assert!(pushes(&mut h).is_empty());
        h.run_as(client, "CLIENT CACHING YES");
        assert!(h.run_as(client, "CLIENT TRACKINGINFO").contains("caching-yes"));
        h.run_as(client, "MULTI");
        h.run_as(client, "GET a");
        h.run_as(client, "GET k");
        h.run_as(client, "EXEC");
        assert!(!h.run_as(client, "CLIENT TRACKINGINFO").contains("caching-yes"));
        h.run_as(client, "GET b");
        h.run("SET k 2");
        h.run("SET b 2");
        assert_eq!(pushes(&mut h), [(client, K.into())]);
    }

    #[test]
    fn broadcasts_name_all_keys_of_a_batch_by_their_beginnings() {
        let mut h = Harness::new();
        let all = tracker(&mut h, "BCAST");
        let some = tracker(&mut h, "BCAST PREFIX ab PREFIX c NOLOOP");
        h.run("MSET abc 1 x 1");
        h.run("SET ab 1");
        h.run_as(some, "SET cc 1");
        let keys = |keys: &str| format!(">2 $10 invalidate {keys} ");
        assert_eq!(
            pushes(&mut h),
            [(all, keys("*4 $2 ab $3 abc $2 cc $1 x")), (some, keys("*2 $2 ab $3 abc"))]
        );
        h.run_as(some, "CLIENT TRACKING OFF");
        h.run_as(all, "RESET");
        h.run("SET ab 2");
        assert!(pushes(&mut h).is_empty() && h.engine.clients.watch.is_empty());
    }

    #[test]
    fn broadcasts_name_no_key_that_the_user_may_not_read() {
        let mut h = Harness::new();
        let client = tracker(&mut h, "BCAST");
        h.run("ACL SETUSER app on nopass ~ok* %W~log +@all");
        h.run_as(client, "AUTH app any");
        h.run("MSET ok 1 log 1 secret 1");
        assert_eq!(pushes(&mut h), [(client, ">2 $10 invalidate *1 $2 ok ".into())]);
    }

    #[test]
    fn a_resp2_client_is_told_through_a_subscriber() {
        let mut h = Harness::new();
        let listener = h.connect();
        h.run_as(listener, "SUBSCRIBE __redis__:invalidate");
        h.run(&format!("CLIENT TRACKING ON REDIRECT {listener}"));
        assert_eq!(h.run("CLIENT GETREDIR"), format!(":{listener}\r\n"));
        h.run("GET k");
        h.run("SET k 1");
        let message = "*3 $7 message $20 __redis__:invalidate *1 $1 k ";
        assert_eq!(pushes(&mut h), [(listener, message.into())]);
        h.run("FLUSHALL");
        assert_eq!(pushes(&mut h), [(listener, "*3 $7 message $20 __redis__:invalidate $-1 ".into())]);
    }

    #[test]
    fn who_has_redirected_to_a_client_that_is_gone_learns_of_it() {
        let mut h = Harness::new();
        let gone = h.connect();
        let client = tracker(&mut h, &format!("REDIRECT {gone}"));
        h.run_as(client, "GET k");
        h.engine.disconnect(gone);
        h.run("SET k 1");
        assert_eq!(pushes(&mut h), [(client, format!(">2 $21 tracking-redir-broken :{gone} "))]);
        assert!(h.run_as(client, "CLIENT TRACKINGINFO").contains("broken_redirect"));
        assert!(h.run("CLIENT LIST").contains(" flags=tR "));
        h.run_as(client, "GET k");
        h.run_as(client, "SET k 1");
        assert!(h.run_as(client, "CLIENT TRACKINGINFO").contains("broken_redirect"));
    }

    #[test]
    fn expired_evicted_and_flushed_keys_are_told_of_as_well() {
        let mut h = Harness::new();
        let reader = tracker(&mut h, "");
        h.run("SET k 1 PX 10");
        h.run_as(reader, "GET k");
        h.now_ms += 20;
        h.run("GET k");
        assert_eq!(pushes(&mut h), [(reader, K.into())]);
        for flush in ["FLUSHALL", "FLUSHDB ASYNC", "SWAPDB 0 1"] {
            h.run(flush);
            assert_eq!(pushes(&mut h), [(reader, ">2 $10 invalidate _ ".into())], "{flush}");
        }
    }

    #[test]
    fn keys_beyond_the_limit_are_dropped_by_those_who_have_them() {
        let mut h = Harness::new();
        let reader = tracker(&mut h, "");
        h.run_as(reader, "MGET k b c");
        h.run("CONFIG SET tracking-table-max-keys 2");
        assert_eq!(pushes(&mut h), [(reader, K.into())]);
        assert_eq!(h.engine.clients.watch.figures().cached_keys, 2);
    }

    #[test]
    fn client_caching_ends_with_a_command_that_comes_to_nothing() {
        for command in ["BLPOP list 0", "NOSUCH"] {
            let mut h = Harness::new();
            let reader = tracker(&mut h, "OPTOUT");
            h.run_as(reader, "CLIENT CACHING NO");
            h.run_as(reader, command);
            h.run(&format!("CLIENT UNBLOCK {reader}"));
            h.run_as(reader, "GET k");
            h.run("SET k 1");
            assert_eq!(pushes(&mut h), [(reader, K.into())], "{command}");
        }
    }

    #[test]
    fn noloop_does_not_hide_an_expiry_that_the_client_comes_upon() {
        let mut h = Harness::new();
        let reader = tracker(&mut h, "NOLOOP");
        h.run("SET k 1 PX 10");
        h.run_as(reader, "GET k");
        h.now_ms += 20;
        assert_eq!(h.run_as(reader, "EXISTS k").replace("\r\n", " "), format!(":0 {K}"));
    }

    #[test]
    fn prefixes_cost_in_proportion_to_their_number() {
        assert_proportional(100, |count| {
            let mut h = Harness::new();
            let client = tracker(&mut h, "BCAST PREFIX -");
            let first = |h: &Harness| Some(h.engine.tracking_of(client)?.prefixes().first()?.as_ptr());
            let place = first(&h);
            steps_of(|| {
                for n in 0..count {
                    assert_eq!(h.run_as(client, &format!("CLIENT TRACKING ON BCAST PREFIX {n}:")), "+OK\r\n");
                    assert_eq!(first(&h), place, "the other prefixes were not copied");
                    h.run(&format!("SET {n}:k 1"));
                    assert_eq!(pushes(&mut h).len(), 1);
                }
                h.run_as(client, "CLIENT TRACKING OFF");
                assert!(h.engine.clients.watch.is_empty());
            })
        });
    }

    #[test]
    fn the_table_of_cached_keys_takes_half_of_what_clients_may_at_most() {
        let mut h = Harness::new();
        let reader = tracker(&mut h, "");
        let keys = |from: usize| (from..from + 10_000).map(|n| format!(" key:{n}")).collect::<String>();
        h.run("CONFIG SET maxmemory 20000000");
        h.run_as(reader, &format!("MGET{}", keys(0)));
        assert_eq!(h.engine.clients.watch.cached_keys(), 10_000, "far from maxmemory there is room");
        h.engine.driver.memory_used = || 19_000_000;
        for from in [10_000, 20_000, 30_000, 40_000, 50_000, 60_000] {
            assert!(h.run_as(reader, &format!("MGET{}", keys(from))).contains("invalidate"));
        }
        assert!((900_000..=1_000_000).contains(&h.engine.clients.watch.cached_bytes()));
    }
}
