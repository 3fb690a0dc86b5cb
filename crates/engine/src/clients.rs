//! The registry of sessions, and sets of clients.
//!
//! A client's id is never reused in the life of a process. The driver keeps the connection's own state (socket, outbox)
//! under the same id.
//!
//! INFO must not visit every session, so the registry keeps a [`Census`]. A session is added to it when it is put in,
//! and subtracted when it is taken out or borrowed mutably.
//!
//! Neither must ACL SETUSER. The registry notes a user's new rules, and a session gets them when it is next taken out, which
//! it is for every command.

use std::collections::{BTreeSet, HashMap, btree_set};
use std::sync::Arc;

use redoubt_values::steps::{Counted, step};
use redoubt_wire::acl::User;
use redoubt_wire::session::kill::ClientType;

use super::Engine;
use super::session::{Class, ClientId, Session};
use crate::config::Share;

/// The length of a period for peak buffer sizes: the recent peaks cover the last one or two periods.
const PEAK_PERIOD_MS: u64 = 4000;

/// The id of a session in which the driver reads INFO. No client has it, and the census leaves it out.
pub(crate) const NO_CLIENT: ClientId = 0;

/// All sessions but the one whose batch runs.
#[derive(Debug, Default)]
pub struct Sessions {
    /// Each session with its kind, so that a search for one kind reads no other session. That of `lent` may be outdated.
    sessions: HashMap<ClientId, (ClientType, Box<Session>), ahash::RandomState>,
    next_id: ClientId,
    /// The local address of the newest connection, which most others share.
    laddr: Arc<str>,
    /// INFO's totals over all sessions except `lent`.
    census: Census,
    /// The session that [`Sessions::get_mut`] gave out last, and that may have changed since.
    lent: Option<ClientId>,
    renewals: Renewals,
    /// The peak input and output buffer sizes of the previous period.
    earlier_peaks: (usize, usize),
    period_began_ms: u64,
    /// The ordinary client that had the most unread replies when the period began.
    slowest_reader: Option<ClientId>,
    /// Bytes of buffers whose clients were evicted, and which their connections have yet to free. The driver keeps it up to date.
    pub leaving_bytes: usize,
    /// Bytes that clients hold which are owed their replies (`room.rs`). The driver keeps it up to date.
    pub owed_bytes: usize,
    /// Bytes of spare buffers that are kept for the next client. The driver updates this count.
    pub spare_bytes: usize,
}

/// The new rules of users, which sessions in the registry may still lack.
#[derive(Debug, Default)]
struct Renewals {
    /// The number of changes so far.
    count: u64,
    /// The latest version of each changed user by its name, with the number of that change.
    latest: HashMap<Arc<[u8]>, (u64, Arc<User>), ahash::RandomState>,
}

impl Renewals {
    /// The rules that a session's user has got since the session was put into the registry, if any.
    #[inline]
    fn due(&self, session: &Session) -> Option<&Arc<User>> {
        if session.renewals_seen == self.count {
            return None;
        }
        let (number, user) = self.latest.get(session.user().name())?;
        (*number > session.renewals_seen).then_some(user)
    }

    /// Gives a session the rules that are due.
    #[inline]
    fn apply(&self, session: &mut Session) {
        if let Some(user) = self.due(session) {
            session.become_user(user.clone());
        }
        session.renewals_seen = self.count;
    }
}

/// INFO's totals over all clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The number of clients, excluding replicas.
    pub connected: usize,
    /// Connections with TLS, including those of replicas and to the master.
    pub encrypted: usize,
    /// Connections without TLS, including those of replicas and to the master.
    pub plain: usize,
    /// The number of clients that are blocked on something other than their own input.
    pub blocked: usize,
    /// The number of clients that wait for keys with a timeout.
    pub waits_with_deadline: usize,
    /// Clients that have a subscription.
    pub subscribed: usize,
    /// Clients that watch a key.
    pub watching: usize,
    /// The memory of ordinary clients.
    pub normal_bytes: usize,
    /// The memory of replicas' connections.
    pub replica_bytes: usize,
    /// The largest unparsed input that any client has had recently.
    pub peak_input: usize,
    /// The largest pending output that any client has had recently.
    pub peak_output: usize,
}

impl Census {
    #[inline]
    fn add(&mut self, session: &Session) {
        self.change(session, |sum, part| *sum += part);
        self.peak_input = self.peak_input.max(session.buffers.input);
        self.peak_output = self.peak_output.max(session.buffers.output);
    }

    #[inline]
    fn subtract(&mut self, session: &Session) {
        self.change(session, |sum, part| *sum -= part);
    }

    #[inline(always)]
    fn change(&mut self, session: &Session, change: impl Fn(&mut usize, usize)) {
        let has_deadline = session.wait.as_ref().is_some_and(|wait| wait.deadline_ms.is_some());
        change(&mut self.connected, usize::from(session.class != Class::Replica));
        change(if session.is_tls { &mut self.encrypted } else { &mut self.plain }, 1);
        change(&mut self.blocked, usize::from(session.blocked));
        change(&mut self.waits_with_deadline, usize::from(has_deadline));
        change(&mut self.subscribed, usize::from(session.in_pubsub()));
        change(&mut self.watching, usize::from(!session.tx.watched.is_empty()));
        match session.class {
            Class::Normal => change(&mut self.normal_bytes, session.memory()),
            Class::Replica => change(&mut self.replica_bytes, session.memory()),
            Class::Master => {}
        }
    }
}

impl Sessions {
    /// Allocates the id of the next client.
    pub fn next_id(&mut self) -> ClientId {
        self.next_id += 1;
        self.next_id
    }

    /// A connection's local address as a string, shared with the previous connection if it is the same.
    pub fn share_laddr(&mut self, laddr: &str) -> Arc<str> {
        if *self.laddr != *laddr {
            self.laddr = Arc::from(laddr);
        }
        self.laddr.clone()
    }

    /// Adds a session, or puts one back after its batch.
    pub fn put(&mut self, mut session: Box<Session>) {
        session.renewals_seen = self.renewals.count;
        self.census.add(&session);
        self.sessions.insert(session.id, (session.kind(), session));
    }

    /// Removes a session from the registry, for its batch or permanently.
    pub fn take(&mut self, id: ClientId) -> Option<Box<Session>> {
        self.count_lent();
        let (_, mut session) = self.sessions.remove(&id)?;
        self.census.subtract(&session);
        self.renewals.apply(&mut session);
        Some(session)
    }

    /// The user of a session in the registry, with the current rules.
    pub fn user_of<'s>(&'s self, session: &'s Session) -> &'s Arc<User> {
        self.renewals.due(session).unwrap_or(session.user())
    }

    /// Gives a user's new rules to its sessions in the registry, before their next commands.
    pub fn renew_user(&mut self, user: &Arc<User>) {
        self.renewals.count += 1;
        self.renewals.latest.insert(user.name().clone(), (self.renewals.count, user.clone()));
    }

    /// The session with this id.
    pub fn get(&self, id: ClientId) -> Option<&Session> {
        self.sessions.get(&id).map(|(_, session)| &**session)
    }

    /// The session with this id, mutably.
    pub fn get_mut(&mut self, id: ClientId) -> Option<&mut Session> {
        self.count_lent();
        let (_, session) = self.sessions.get_mut(&id)?;
        self.census.subtract(session);
        self.renewals.apply(session);
        self.lent = Some(id);
        Some(session)
    }

    #[inline]
    fn count_lent(&mut self) {
        if let Some((kind, session)) = self.lent.take().and_then(|id| self.sessions.get_mut(&id)) {
            *kind = session.kind();
            self.census.add(session);
        }
    }

    /// The figures of all sessions in the registry, and of the `running` one.
    pub fn census(&self, running: &Session) -> Census {
        let mut census = self.census;
        self.lent
            .and_then(|id| self.get(id))
            .into_iter()
            .chain((running.id != NO_CLIENT).then_some(running))
            .for_each(|session| census.add(session));
        census.peak_input = census.peak_input.max(self.earlier_peaks.0);
        census.peak_output = census.peak_output.max(self.earlier_peaks.1);
        census
    }

    /// Forgets old buffer peaks, if that is due at the monotonic time `now_ms`.
    pub fn age_peaks(&mut self, now_ms: u64) {
        if now_ms.saturating_sub(self.period_began_ms) >= PEAK_PERIOD_MS {
            let mut census = Census::default();
            // This pass over all sessions also lets go of the changed users.
            for (kind, session) in self.sessions.values_mut() {
                *kind = session.kind();
                self.renewals.apply(session);
                census.add(session);
            }
            self.renewals.latest.clear();
            let ordinary = self.iter().filter(|session| session.class == Class::Normal);
            self.slowest_reader =
                ordinary.max_by_key(|session| session.buffers.output).map(|session| session.id);
            self.earlier_peaks = (self.census.peak_input, self.census.peak_output);
            (self.census, self.lent, self.period_began_ms) = (census, None, now_ms);
        }
    }

    /// The ordinary client that had the most unread replies a few seconds ago, if it is still there.
    pub fn slowest_reader(&self) -> Option<&Session> {
        self.get(self.slowest_reader?)
    }

    /// All sessions in the registry, ordered by id.
    pub fn sorted(&self) -> Vec<&Session> {
        let mut all: Vec<&Session> = self.iter().collect();
        all.sort_unstable_by_key(|s| s.id);
        all
    }

    /// All sessions in the registry, in no order.
    pub fn iter(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values().inspect(|_| step()).map(|(_, session)| &**session)
    }

    /// The sessions that may be of this kind, or else all, in no order.
    pub fn of_kind(&self, wanted: Option<ClientType>) -> impl Iterator<Item = &Session> {
        let may_be = move |id, kind| wanted.is_none_or(|wanted| kind == wanted) || self.lent == Some(id);
        let found = self.sessions.iter().filter(move |(id, (kind, _))| may_be(**id, *kind));
        found.inspect(|_| step()).map(|(_, (_, session))| &**session)
    }

    /// How many sessions the registry holds.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether the registry holds no session.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }
}

impl Engine {
    /// The current memory limit of all clients together, in bytes, if any. The default limit applies only near
    /// `maxmemory`, where client memory would cause evictions or refused writes.
    #[inline]
    pub fn clients_limit(&self) -> Option<usize> {
        let is_near = |limit: &usize| {
            (self.driver.memory_used)().saturating_add(*limit) as u64 > self.settings.config.maxmemory
        };
        self.settings
            .config
            .clients_limit()
            .filter(|limit| self.settings.config.maxmemory_clients != Share::Auto || is_near(limit))
    }
}

/// A set of clients ordered by id. Insertion and removal stay fast, however large the set is.
#[derive(Debug, Default)]
pub struct ClientSet(BTreeSet<Counted<ClientId>>);

impl ClientSet {
    /// An empty set of clients.
    pub const fn new() -> ClientSet {
        ClientSet(BTreeSet::new())
    }

    /// Adds a client.
    pub fn insert(&mut self, client: ClientId) {
        self.0.insert(Counted(client));
    }

    /// Removes a client, if it is in the set.
    pub fn remove(&mut self, client: ClientId) {
        self.0.remove(&Counted(client));
    }

    /// Moves all clients of `other` into this set.
    pub fn take_all(&mut self, other: &mut ClientSet) {
        match self.is_empty() {
            true => std::mem::swap(self, other),
            false => self.0.extend(std::mem::take(&mut other.0)),
        }
    }

    /// Whether the client is in the set.
    pub fn contains(&self, client: ClientId) -> bool {
        self.0.contains(&Counted(client))
    }

    /// The number of clients in the set.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set has no clients.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All clients in the set.
    pub fn iter(&self) -> impl Iterator<Item = &ClientId> {
        self.into_iter()
    }
}

impl<'a> IntoIterator for &'a ClientSet {
    type Item = &'a ClientId;
    type IntoIter =
        std::iter::Map<btree_set::Iter<'a, Counted<ClientId>>, fn(&Counted<ClientId>) -> &ClientId>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter().map(|client| {
            step();
            &client.0
        })
    }
}

#[cfg(test)]
mod tests {
    use redoubt_values::steps::{assert_proportional, steps_of};

    use super::*;
    use crate::testing::Harness;

    /// Connects `count` clients, each of which sends `line` with `{}` replaced by its number.
    fn crowd(count: usize, line: &str) -> (Harness, Vec<ClientId>) {
        let mut h = Harness::new();
        let clients: Vec<_> = (0..count).map(|_| h.connect()).collect();
        clients.iter().for_each(|client| drop(h.run_as(*client, &line.replace("{}", &client.to_string()))));
        (h, clients)
    }

    #[test]
    fn a_search_for_a_kind_reads_no_other_session_and_follows_changes() {
        let (mut h, clients) = crowd(50, "PING");
        h.run_as(clients[0], "SUBSCRIBE a");
        let sessions = &mut h.engine.clients.sessions;
        let found = |sessions: &Sessions, kind| Vec::from_iter(sessions.of_kind(Some(kind)).map(|it| it.id));
        sessions.get_mut(clients[1]).expect("it is connected").class = Class::Replica;
        assert_eq!(found(sessions, ClientType::Replica), [clients[1]]);
        sessions.get_mut(clients[2]).expect("it is connected").class = Class::Master;
        sessions.age_peaks(u64::MAX);
        assert_eq!(found(sessions, ClientType::Pubsub), [clients[0]]);
        assert_eq!(found(sessions, ClientType::Replica), [clients[1]]);
        assert_eq!(found(sessions, ClientType::Master), [clients[2]]);
    }

    #[test]
    fn the_census_follows_every_way_to_change_a_session() {
        let (mut h, clients) = crowd(5, "SUBSCRIBE a {}");
        h.run_as(clients[0], "RESET");
        h.run_as(clients[0], "BLPOP k 10");
        for id in Vec::from_iter(h.engine.clients.sessions.iter().map(|session| session.id)) {
            h.engine.clients.sessions.get_mut(id).expect("it is connected").buffers.input += 7;
        }
        h.engine.clients.sessions.get_mut(clients[1]).expect("it is connected").blocked = true;
        h.engine.disconnect(clients[1]);
        h.engine.clients.sessions.get_mut(clients[2]).expect("it is connected").class = Class::Replica;
        let running = h.engine.clients.sessions.take(h.client).expect("it is connected");
        h.engine.clients.sessions.get_mut(clients[3]).expect("it is connected").buffers.output = 900;
        let mut counted = Census::default();
        h.engine.clients.sessions.iter().chain([&*running]).for_each(|session| counted.add(session));
        assert_eq!(h.engine.clients.sessions.census(&running), counted);
        assert_eq!((counted.connected, counted.blocked, counted.waits_with_deadline), (4, 1, 1));
        h.engine.clients.sessions.get_mut(clients[3]).expect("it is connected").buffers.output = 900;
        h.engine.disconnect(clients[3]);
        let peaks = [1, 2].map(|periods| {
            h.engine.clients.sessions.age_peaks(periods * PEAK_PERIOD_MS);
            h.engine.clients.sessions.census(&running).peak_output
        });
        assert_eq!(peaks, [900, 0]);
    }

    #[test]
    fn info_and_its_kin_visit_no_client_and_no_key() {
        for line in ["PING", "BLPOP {} 10", "WATCH {}", "CLIENT TRACKING ON BCAST PREFIX {}:", "SUBSCRIBE {}"]
        {
            let (mut h, clients) = crowd(200, line);
            let reader = h.connect();
            h.run_as(reader, "CLIENT TRACKING ON");
            (0..200).for_each(|n| drop(h.run_as(reader, &format!("GET key:{n}"))));
            for call in ["INFO everything", "MEMORY STATS", &format!("CLIENT KILL ID {}", clients[7])] {
                let steps = steps_of(|| drop(h.run(call)));
                assert!(steps < 20, "{call} beside {line}: {steps} steps");
            }
        }
    }

    #[test]
    fn clients_that_share_a_channel_or_a_key_come_and_go_in_proportion_to_their_number() {
        for line in
            ["SUBSCRIBE a", "SSUBSCRIBE a", "PSUBSCRIBE a*", "WATCH a", "CLIENT TRACKING ON BCAST PREFIX a"]
        {
            assert_proportional(1000, |count| {
                steps_of(|| {
                    let (mut h, clients) = crowd(count, line);
                    clients.into_iter().for_each(|client| h.engine.disconnect(client));
                })
            });
        }
    }

    #[test]
    fn a_watcher_is_told_once_however_often_its_key_changes() {
        assert_proportional(500, |count| {
            let (mut h, _) = crowd(count, "WATCH a");
            steps_of(|| (0..count).for_each(|_| drop(h.run("INCR a"))))
        });
    }

    #[test]
    fn info_names_the_client_with_the_most_unread_replies_until_it_reads_them() {
        let mut h = Harness::new();
        let (slow, slower) = (h.connect(), h.connect());
        let set_unread = |h: &mut Harness, client, bytes| {
            h.engine.clients.sessions.get_mut(client).expect("it is connected").buffers.output = bytes;
        };
        set_unread(&mut h, slow, 2 << 20);
        set_unread(&mut h, slower, 3 << 20);
        h.engine.clients.sessions.age_peaks(PEAK_PERIOD_MS);
        let named = format!(
            "id:{slower}\r\nslowest_reader_addr:127.0.0.1:50002\r\nslowest_reader_unread_bytes:3145728"
        );
        assert!(h.run("INFO clients").contains(&named));
        set_unread(&mut h, slower, 0);
        assert!(!h.run("INFO clients").contains("slowest_reader"));
    }
}
