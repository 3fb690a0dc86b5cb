//! An index from keys to the clients that are notified of their changes.
//!
//! Three things lead from a key to clients: WATCH, commands that wait for a key (`blocking.rs`), and client-side
//! caching (`tracking.rs`). One table by key holds all three. So a write costs one lookup in an almost always empty
//! table, by the bytes of the key and without an allocation.
//!
//! ```text
//! WATCH k           watch(0, k, 7)          SET k v  ─►  changed(0, k): client 7 is dirty,
//! BLPOP k 0         wait(0, k, 8)                        (0, k) is ready for client 8,
//! GET k (tracking)  cache(k, 9)                          client 9 has to drop k
//! ```

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use redoubt_values::steps::step;
use smallvec::SmallVec;

use super::clients::ClientSet;
use super::session::ClientId;
use super::tracking::Broadcasts;

/// The estimated memory of a key that a client watches or waits for, besides its name, in bytes.
pub const KEY_OVERHEAD: usize = 400;
/// The estimated memory of a key that clients have cached, besides its name, in bytes.
const CACHED_KEY_OVERHEAD: usize = 200;
/// The bytes for each client that has cached a key, including the list's spare capacity.
const CACHER_BYTES: usize = 12;

/// A blocked client's position in the order of waiting. A number is never reused.
pub type Ticket = u64;

/// Clients that have a key cached, ordered by id.
pub type Cachers = SmallVec<ClientId, 2>;

/// The clients to notify of changes, by key.
#[derive(Debug, Default)]
pub struct KeyIndex {
    keys: HashMap<Arc<[u8]>, Interest, ahash::RandomState>,
    /// Clients that are notified of all keys with a given prefix.
    pub(super) broadcasts: Broadcasts,
    /// How many clients have CLIENT TRACKING on.
    pub(super) trackers: usize,
    /// Keys that have changed while a client waited for them, in the order of the changes, each once.
    ready: VecDeque<(usize, Arc<[u8]>)>,
    /// Keys that become ready at a Unix time in ms, without any change.
    ready_at: BTreeMap<(usize, Arc<[u8]>), i64>,
    /// Keys that clients have cached, oldest first. An item is stale if its key has a different number by now.
    cached: VecDeque<(u64, Arc<[u8]>)>,
    cached_keys: usize,
    cached_items: usize,
    /// The total length of the cached keys' names.
    cached_name_bytes: usize,
    /// The number of times that a client has cached a key since [`KeyIndex::take_newly_cached`].
    newly_cached: usize,
    /// The number of keys that clients watch, counted in each database.
    watched: usize,
    /// The number of keys that clients wait for, counted in each database.
    blocking: usize,
    /// The number of waited-for keys whose deletion ends a wait.
    blocking_on_loss: usize,
    last_number: u64,
}

/// The clients to notify of changes to one key.
#[derive(Debug, Default)]
struct Interest {
    /// The watching and waiting clients, by database: rarely more than one.
    in_dbs: Vec<InDb>,
    /// The clients that have the key cached. A cache does not tell databases apart.
    caching: Cachers,
    /// The number of the key's item in `KeyIndex::cached`.
    cached_since: u64,
}

/// The clients that watch or wait for the key in database `db`.
#[derive(Debug, Default)]
struct InDb {
    db: usize,
    watching: ClientSet,
    /// The watching clients that have been notified of a change. They need no further notice.
    told: ClientSet,
    /// Clients that began to watch when the key had expired but was not yet deleted: its deletion is no change for
    /// them.
    watching_expired: ClientSet,
    waiting: BTreeMap<Ticket, ClientId>,
    /// The number of waiting clients that are also woken when the key is deleted.
    waiting_for_loss: usize,
    /// The key is in `KeyIndex::ready`.
    is_ready: bool,
}

/// Figures of the index, for INFO: [`Clients::key_figures`](crate::parts::Clients::key_figures).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyFigures {
    /// Clients that have CLIENT TRACKING on (`tracking_clients`).
    pub trackers: usize,
    /// Keys that clients watch (`total_watched_keys`).
    pub watched: usize,
    /// Keys that clients wait for (`total_blocking_keys`).
    pub blocking: usize,
    /// Waited-for keys whose deletion also ends a wait (`total_blocking_keys_on_nokey`).
    pub blocking_on_loss: usize,
    /// Keys that clients have cached (`tracking_total_keys`).
    pub cached_keys: usize,
    /// Pairs of a cached key and a client (`tracking_total_items`).
    pub cached_items: usize,
    /// Prefixes of BCAST mode (`tracking_total_prefixes`).
    pub prefixes: usize,
}

impl InDb {
    /// Marks the key as ready if a client waits for it. Returns whether it has newly become ready.
    fn becomes_ready(&mut self) -> bool {
        !self.waiting.is_empty() && !std::mem::replace(&mut self.is_ready, true)
    }

    fn watchers(&self) -> [&ClientSet; 3] {
        [&self.watching, &self.watching_expired, &self.told]
    }

    fn is_watched(&self) -> bool {
        !self.watchers().into_iter().all(ClientSet::is_empty)
    }

    fn is_empty(&self) -> bool {
        !self.is_watched() && self.waiting.is_empty()
    }
}

impl KeyIndex {
    /// Whether no client is to be notified of any key.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() & self.broadcasts.is_empty()
    }

    /// Makes `client` watch `key`; `is_expired` says that the key exists but has expired. Returns false if it already
    /// does.
    pub fn watch(&mut self, db: usize, key: Arc<[u8]>, client: ClientId, is_expired: bool) -> bool {
        let place = self.in_db_mut(db, key);
        let is_first = !place.is_watched();
        let new = !place.watchers().into_iter().any(|watchers| watchers.contains(client));
        if new {
            if is_expired { &mut place.watching_expired } else { &mut place.watching }.insert(client);
        }
        self.watched += usize::from(is_first);
        new
    }

    /// Ends the WATCH of `client` on `key`.
    pub fn unwatch(&mut self, db: usize, key: &[u8], client: ClientId) {
        let mut was_last = false;
        self.update(db, key, |place| {
            let was_watched = place.is_watched();
            place.watching.remove(client);
            place.watching_expired.remove(client);
            place.told.remove(client);
            was_last = was_watched && !place.is_watched();
        });
        self.watched -= usize::from(was_last);
    }

    /// Every watched key of database `db`, with the clients for which its deletion is a change.
    pub fn in_db(&self, db: usize) -> impl Iterator<Item = (&Arc<[u8]>, &ClientSet)> {
        self.places()
            .filter(move |(_, place)| place.db == db && !place.watching.is_empty())
            .map(|(key, place)| (key, &place.watching))
    }

    /// Queues `client` to wait for `key`, after all that already do. With `on_loss` it is also woken when the key is
    /// deleted.
    pub fn wait(&mut self, db: usize, key: Arc<[u8]>, client: ClientId, on_loss: bool) -> Ticket {
        self.last_number += 1;
        let ticket = self.last_number;
        let place = self.in_db_mut(db, key);
        place.waiting.insert(ticket, client);
        place.waiting_for_loss += usize::from(on_loss);
        let (is_first, is_first_for_loss) =
            (place.waiting.len() == 1, on_loss && place.waiting_for_loss == 1);
        self.blocking += usize::from(is_first);
        self.blocking_on_loss += usize::from(is_first_for_loss);
        ticket
    }

    /// Removes the client that has `ticket` from the waiters for `key`.
    pub fn end_wait(&mut self, db: usize, key: &[u8], ticket: Ticket, on_loss: bool) {
        let (mut was_last, mut was_last_for_loss) = (false, false);
        self.update(db, key, |place| {
            if place.waiting.remove(&ticket).is_some() {
                place.waiting_for_loss -= usize::from(on_loss);
                (was_last, was_last_for_loss) =
                    (place.waiting.is_empty(), on_loss && place.waiting_for_loss == 0);
            }
        });
        self.blocking -= usize::from(was_last);
        self.blocking_on_loss -= usize::from(was_last_for_loss);
    }

    /// The first client that waits for `key` with a ticket between `after` and `last`.
    pub fn next_waiting(
        &self,
        db: usize,
        key: &[u8],
        after: Ticket,
        last: Ticket,
    ) -> Option<(Ticket, ClientId)> {
        let place = self.place(db, key).filter(|_| after < last)?;
        place.waiting.range(after + 1..=last).next().map(|(ticket, client)| (*ticket, *client))
    }

    /// Whether a client that waits for `key` is woken by its deletion.
    pub fn has_waiting_for_loss(&self, db: usize, key: &[u8]) -> bool {
        self.place(db, key).is_some_and(|place| place.waiting_for_loss > 0)
    }

    /// The last ticket that was issued to a blocked client.
    pub fn last_ticket(&self) -> Ticket {
        self.last_number
    }

    /// Whether a key has changed that a client waits for.
    #[inline]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Takes the first key that has changed while a client waited for it.
    pub fn take_ready(&mut self) -> Option<(usize, Arc<[u8]>)> {
        let (db, key) = self.ready.pop_front()?;
        if let Some(place) = self.keys.get_mut(&key).and_then(|interest| interest.find_mut(db)) {
            place.is_ready = false;
        }
        Some((db, key))
    }

    /// Marks `key` as ready, so that the clients that wait for it retry.
    pub fn make_ready(&mut self, db: usize, key: &[u8]) {
        if self.keys.get_mut(key).and_then(|interest| interest.find_mut(db)).is_some_and(InDb::becomes_ready)
        {
            self.ready.push_back((db, Arc::from(key)));
        }
    }

    /// Makes `key` ready at the Unix time `at_ms`, unless it has an earlier time.
    pub fn make_ready_at(&mut self, db: usize, key: &[u8], at_ms: i64) {
        let time = self.ready_at.entry((db, Arc::from(key))).or_insert(at_ms);
        *time = at_ms.min(*time);
    }

    /// Makes the keys ready whose time has come.
    pub fn make_due_ready(&mut self, now_ms: i64) {
        let mut ready_at = std::mem::take(&mut self.ready_at);
        ready_at.retain(|(db, key), at_ms| {
            if *at_ms <= now_ms {
                self.make_ready(*db, key);
            }
            *at_ms > now_ms
        });
        self.ready_at = ready_at;
    }

    /// Makes all waiting clients retry, in the order in which they came, after whole databases were replaced.
    pub fn make_all_ready(&mut self) {
        let waited_for = self.places().filter_map(|(key, place)| {
            let first = *place.waiting.keys().next()?;
            (!place.is_ready).then(|| (first, place.db, key.clone()))
        });
        let mut all: Vec<_> = waited_for.collect();
        all.sort_unstable();
        for (_, db, key) in all {
            self.update(db, &key, |place| place.is_ready = true);
            self.ready.push_back((db, key));
        }
    }

    /// Records that `client` has read `key` and may have cached it.
    pub fn cache(&mut self, key: &[u8], client: ClientId) {
        if !self.keys.contains_key(key) {
            self.keys.insert(Arc::from(key), Interest::default());
        }
        let Some((name, interest)) = self.keys.get_key_value(key) else { return };
        let Err(index) = interest.caching.binary_search(&client) else { return };
        let new = interest.caching.is_empty().then(|| name.clone());
        if let Some(name) = &new {
            self.last_number += 1;
            self.cached_keys += 1;
            self.cached_name_bytes += key.len();
            self.cached.push_back((self.last_number, name.clone()));
        }
        let number = self.last_number;
        if let Some(interest) = self.keys.get_mut(key) {
            interest.caching.insert(index, client);
            self.cached_items += 1;
            self.newly_cached += 1;
            if new.is_some() {
                interest.cached_since = number;
            }
        }
        self.drop_old_places();
    }

    /// The number of keys that clients have cached.
    pub fn cached_keys(&self) -> usize {
        self.cached_keys
    }

    /// The estimated memory of the table of cached keys, in bytes.
    pub fn cached_bytes(&self) -> usize {
        self.cached_keys * CACHED_KEY_OVERHEAD + self.cached_name_bytes + self.cached_items * CACHER_BYTES
    }

    /// The number of times that a client has cached a key since the last call.
    pub fn take_newly_cached(&mut self) -> usize {
        std::mem::take(&mut self.newly_cached)
    }

    /// Forgets the key that was cached first, and returns it with the clients that have it.
    pub fn forget_oldest(&mut self) -> Option<(Arc<[u8]>, Cachers)> {
        while let Some((number, key)) = self.cached.pop_front() {
            let is_there =
                |interest: &Interest| !interest.caching.is_empty() && interest.cached_since == number;
            if self.keys.get(&key).is_some_and(is_there) {
                let clients = self.forget_cached(&key);
                if self.cached.len() < self.cached.capacity() / 4 {
                    self.cached.shrink_to(2 * self.cached.len());
                }
                return Some((key, clients));
            }
        }
        None
    }

    /// Forgets all cached keys and their clients.
    pub fn forget_all_cached(&mut self) {
        self.keys.retain(|_, interest| {
            interest.caching.clear();
            !interest.in_dbs.is_empty()
        });
        self.cached = VecDeque::new();
        (self.cached_keys, self.cached_items, self.cached_name_bytes) = (0, 0, 0);
        self.give_room_back();
    }

    /// Handles a change of `key`; `exists` says whether it exists now. Adds the clients that watch it to `dirty`, and
    /// returns those that have it cached, once.
    pub fn changed(
        &mut self,
        db: usize,
        key: &[u8],
        exists: impl FnOnce() -> bool,
        dirty: &mut Vec<ClientId>,
    ) -> Cachers {
        let Some(interest) = self.keys.get_mut(key) else { return Cachers::new() };
        let is_cached = !interest.caching.is_empty();
        if let Some(place) = interest.find_mut(db) {
            if !place.watching_expired.is_empty() && exists() {
                place.watching.take_all(&mut place.watching_expired);
            }
            dirty.extend(&place.watching);
            place.told.take_all(&mut place.watching);
            place.watching.take_all(&mut place.watching_expired);
            if place.becomes_ready() {
                self.ready.push_back((db, Arc::from(key)));
            }
        }
        if is_cached { self.forget_cached(key) } else { Cachers::new() }
    }

    /// The index's figures for INFO.
    pub fn figures(&self) -> KeyFigures {
        KeyFigures {
            trackers: self.trackers,
            watched: self.watched,
            blocking: self.blocking,
            blocking_on_loss: self.blocking_on_loss,
            cached_keys: self.cached_keys,
            cached_items: self.cached_items,
            prefixes: self.broadcasts.prefixes(),
        }
    }

    fn forget_cached(&mut self, key: &[u8]) -> Cachers {
        let Some(interest) = self.keys.get_mut(key) else { return Cachers::new() };
        let clients = std::mem::take(&mut interest.caching);
        self.cached_keys -= 1;
        self.cached_name_bytes -= key.len();
        self.cached_items -= clients.len();
        if interest.in_dbs.is_empty() {
            self.keys.remove(key);
            self.give_room_back();
        }
        clients
    }

    /// Shrinks a large table that is mostly empty, since `maxmemory` counts all of it.
    fn give_room_back(&mut self) {
        if self.keys.capacity() > 4 * self.keys.len() + 1024 {
            self.keys.shrink_to(2 * self.keys.len());
        }
    }

    /// Removes stale items from the list of cached keys when there are many, since keys leave it from the middle.
    fn drop_old_places(&mut self) {
        if self.cached.len() > 2 * self.cached_keys + 1024 {
            let keys = &self.keys;
            self.cached.retain(|(number, key)| {
                keys.get(key).is_some_and(|i| !i.caching.is_empty() && i.cached_since == *number)
            });
        }
    }

    fn places(&self) -> impl Iterator<Item = (&Arc<[u8]>, &InDb)> {
        self.keys
            .iter()
            .inspect(|_| step())
            .flat_map(|(key, interest)| interest.in_dbs.iter().map(move |place| (key, place)))
    }

    fn place(&self, db: usize, key: &[u8]) -> Option<&InDb> {
        self.keys.get(key)?.in_dbs.iter().find(|place| place.db == db)
    }

    fn in_db_mut(&mut self, db: usize, key: Arc<[u8]>) -> &mut InDb {
        let in_dbs = &mut self.keys.entry(key).or_default().in_dbs;
        let index = in_dbs.iter().position(|place| place.db == db).unwrap_or_else(|| {
            in_dbs.reserve_exact(1);
            in_dbs.push(InDb { db, ..InDb::default() });
            in_dbs.len() - 1
        });
        &mut in_dbs[index]
    }

    /// Changes the entry of `key`, and removes it if no client is left.
    fn update(&mut self, db: usize, key: &[u8], change: impl FnOnce(&mut InDb)) {
        let Some(interest) = self.keys.get_mut(key) else { return };
        if let Some(place) = interest.find_mut(db) {
            change(place);
            interest.in_dbs.retain(|place| !place.is_empty());
        }
        if interest.in_dbs.is_empty() && interest.caching.is_empty() {
            self.keys.remove(key);
            self.give_room_back();
        }
    }
}

impl Interest {
    fn find_mut(&mut self, db: usize) -> Option<&mut InDb> {
        self.in_dbs.iter_mut().find(|place| place.db == db)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Arc<[u8]> {
        Arc::from(name.as_bytes())
    }

    fn dirty(index: &mut KeyIndex, db: usize, key: &[u8]) -> Vec<ClientId> {
        let mut dirty = Vec::new();
        index.changed(db, key, || true, &mut dirty);
        dirty
    }

    fn told(index: &mut KeyIndex, key: &[u8]) -> Vec<ClientId> {
        index.changed(0, key, || true, &mut Vec::new()).to_vec()
    }

    #[test]
    fn a_key_is_watched_once_a_client_and_forgotten_with_the_last_one() {
        let mut index = KeyIndex::default();
        assert!(index.watch(0, key("k"), 1, false));
        assert!(!index.watch(0, key("k"), 1, true));
        assert!(index.watch(0, key("k"), 2, false));
        assert_eq!(index.in_db(0).count(), 1);
        assert_eq!(index.in_db(1).count(), 0);
        assert!(dirty(&mut index, 1, b"k").is_empty());
        assert_eq!(dirty(&mut index, 0, b"k"), [1, 2]);
        assert!(dirty(&mut index, 0, b"k").is_empty() && !index.watch(0, key("k"), 1, false), "both know");
        index.unwatch(0, b"k", 1);
        index.unwatch(0, b"k", 2);
        assert!(index.is_empty());
    }

    #[test]
    fn that_an_expired_key_is_deleted_changes_nothing_for_who_has_watched_it_since() {
        let mut index = KeyIndex::default();
        index.watch(0, key("k"), 1, true);
        index.watch(0, key("k"), 2, false);
        assert_eq!(index.in_db(0).flat_map(|(_, clients)| clients).collect::<Vec<_>>(), [&2]);
        let mut dirty = Vec::new();
        index.changed(0, b"k", || false, &mut dirty);
        assert_eq!(dirty, [2]);
        index.changed(0, b"k", || true, &mut dirty);
        assert_eq!(dirty, [2, 1], "a new key is a change for the other too");
    }

    #[test]
    fn those_who_wait_have_their_tickets_and_a_key_is_ready_once() {
        let mut index = KeyIndex::default();
        let first = index.wait(0, key("k"), 7, false);
        let second = index.wait(0, key("k"), 5, true);
        index.wait(1, key("k"), 9, false);
        dirty(&mut index, 0, b"k");
        dirty(&mut index, 0, b"k");
        assert_eq!(index.take_ready(), Some((0, key("k"))));
        assert!(!index.has_ready());
        let last = index.last_ticket();
        assert_eq!(index.next_waiting(0, b"k", 0, last), Some((first, 7)));
        assert_eq!(index.next_waiting(0, b"k", first, last), Some((second, 5)));
        assert_eq!(index.next_waiting(0, b"k", second, last), None);
        assert!(index.has_waiting_for_loss(0, b"k"));
        assert_eq!((index.figures().blocking, index.figures().blocking_on_loss), (2, 1));
        index.end_wait(0, b"k", second, true);
        assert!(!index.has_waiting_for_loss(0, b"k"));
        dirty(&mut index, 0, b"k");
        assert!(index.has_ready(), "it has changed again");
    }

    #[test]
    fn all_are_ready_in_the_order_in_which_they_came() {
        let mut index = KeyIndex::default();
        for name in ["c", "a", "b"] {
            index.wait(0, key(name), 1, false);
        }
        dirty(&mut index, 0, b"b");
        index.make_all_ready();
        let order: Vec<_> = std::iter::from_fn(|| index.take_ready()).map(|(_, key)| key).collect();
        assert_eq!(order, [key("b"), key("c"), key("a")]);
    }

    #[test]
    fn who_has_cached_a_key_is_told_once_whatever_the_database() {
        let mut index = KeyIndex::default();
        for client in [3, 1, 2, 1] {
            index.cache(b"k", client);
        }
        assert_eq!((index.figures().cached_keys, index.figures().cached_items), (1, 3));
        assert_eq!(told(&mut index, b"k"), [1, 2, 3]);
        assert!(told(&mut index, b"k").is_empty());
        assert!(index.is_empty());
    }

    #[test]
    fn the_oldest_cached_key_is_forgotten_first() {
        let mut index = KeyIndex::default();
        index.cache(b"a", 1);
        index.cache(b"b", 1);
        told(&mut index, b"a");
        index.cache(b"a", 2);
        let oldest = index.forget_oldest().expect("two are cached");
        assert_eq!((&*oldest.0, oldest.1.as_slice()), (&b"b"[..], &[1][..]));
        let oldest = index.forget_oldest().expect("one is cached");
        assert_eq!((&*oldest.0, oldest.1.as_slice()), (&b"a"[..], &[2][..]));
        assert!(index.forget_oldest().is_none() && index.is_empty());
    }

    #[test]
    fn a_key_that_is_read_and_written_in_turns_takes_no_more_and_more_room() {
        let mut index = KeyIndex::default();
        for _ in 0..10_000 {
            index.cache(b"k", 1);
            told(&mut index, b"k");
        }
        assert!(index.cached.len() <= 1025, "{}", index.cached.len());
    }
}
