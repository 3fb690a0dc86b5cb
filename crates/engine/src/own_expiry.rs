//! The keys to which a writable replica has given an expiry itself.
//!
//! A replica leaves it to its master to delete expired keys. Nobody would ever delete the keys that its own clients
//! wrote, so it keeps a list of those and checks it on the timer.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use super::Engine;
use super::load::Loading;

/// A key with the index of its database.
type DbKey = (usize, Arc<[u8]>);

/// The keys that a writable replica expires itself, in the order in which they are checked, each once.
#[derive(Debug, Default)]
pub struct OwnExpiring {
    queue: VecDeque<DbKey>,
    known: HashSet<DbKey, ahash::RandomState>,
}

impl OwnExpiring {
    /// The number of keys that the replica expires itself, for INFO.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether the list has no keys.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    fn add(&mut self, db: usize, key: &[u8]) {
        let place: DbKey = (db, Arc::from(key));
        if self.known.insert(place.clone()) {
            self.queue.push_back(place);
        }
    }
}

impl Engine {
    /// Whether the running command is a client's, on a replica that lets clients write.
    pub(super) fn writes_on_replica(&self) -> bool {
        !self.is_master() && !self.running.applying && self.dataset.loading != Loading::Exclusive
    }

    /// Records that a client has given `key` an expiry.
    pub(super) fn expiry_was_set(&mut self, db: usize, key: &[u8]) {
        if self.writes_on_replica() {
            self.dataset.own_expiring.add(db, key);
        }
    }

    /// Checks up to `most` of the keys that this replica expires itself. Returns how many it checked and how many it
    /// deleted.
    pub(super) fn expire_own(&mut self, most: usize) -> (usize, usize) {
        if self.is_master() {
            // A master needs no list of its own expiring keys: the active expiry cycle handles them.
            self.dataset.own_expiring = OwnExpiring::default();
        }
        let looked = most.min(self.dataset.own_expiring.queue.len());
        let mut deleted = 0;
        for _ in 0..looked {
            let Some(place) = self.dataset.own_expiring.queue.pop_front() else { break };
            let (db, key) = (place.0, place.1.clone());
            match self.dataset.keyspace.find(db, &key).and_then(|object| object.expiry_ms()) {
                Some(at) if at >= self.running.now_ms => self.dataset.own_expiring.queue.push_back(place),
                Some(_) => {
                    self.expire_now(db, &key);
                    self.effects.end_unit();
                    self.dataset.own_expiring.known.remove(&place);
                    deleted += 1;
                }
                None => drop(self.dataset.own_expiring.known.remove(&place)),
            }
        }
        (looked, deleted)
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    fn writable_replica() -> Harness {
        let mut h = Harness::new();
        h.run("SET old v PX 10");
        h.run("REPLICAOF localhost 7000");
        h.run("CONFIG SET replica-read-only no");
        h
    }

    #[test]
    fn a_writable_replica_expires_what_it_wrote_itself() {
        let mut h = writable_replica();
        h.run("SET a 1 PX 10");
        h.run("SET b 1");
        h.run("PEXPIRE b 10");
        h.run("PEXPIRE b 20");
        h.run("SET c 1 PX 10");
        h.run("PERSIST c");
        assert!(h.run("INFO stats").contains("slave_expires_tracked_keys:3\r\n"));
        h.engine.running.now_ms = h.now_ms + 15;
        assert_eq!(h.engine.expire_own(10), (3, 1));
        h.engine.running.now_ms = h.now_ms + 25;
        assert_eq!(h.engine.expire_own(10), (1, 1));
        assert!(h.engine.dataset.own_expiring.is_empty());
        assert_eq!(h.run("DBSIZE"), ":2\r\n", "its master's key stays until the master deletes it");
        assert!(h.engine.effects.is_empty());
    }

    #[test]
    fn a_write_on_a_replica_begins_anew_where_the_key_has_expired() {
        let mut h = writable_replica();
        h.now_ms += 20;
        assert_eq!(h.run("GET old"), "$-1\r\n");
        assert_eq!(h.run("DBSIZE"), ":1\r\n", "a read deletes nothing");
        assert_eq!(h.run("APPEND old x"), ":1\r\n");
        assert_eq!(h.run("TTL old"), ":-1\r\n");
    }

    #[test]
    fn the_timer_leaves_no_unit_open_for_the_append_only_file() {
        let mut h = writable_replica();
        h.run("SET a 1 PX 10");
        h.engine.running.now_ms += 20;
        assert_eq!(h.engine.expire_own(10), (1, 1));
        assert_eq!(h.engine.effects.end_unit(), 0);
    }
}
