//! The hashes of a database that have expiring fields, each under the time of its earliest field.
//!
//! The timer asks for the first hash and need not search. A database updates the list when a hash is added or removed;
//! a command that changes the earliest time of a hash in place calls [`Keyspace::reschedule`].

use ahash::RandomState;
use redoubt_values::schedule::Schedule;

use super::Keyspace;
use super::object::{Object, ValueRef};

/// The keys of hashes with expiring fields, the earliest expiry first.
#[derive(Debug)]
pub struct ExpiringHashes {
    keys: Schedule,
    hash_seed: u64,
}

#[inline]
fn next_expiry_ms(object: &Object) -> Option<i64> {
    if let ValueRef::Hash(hash) = object.value() { hash.next_expiry_ms() } else { None }
}

impl ExpiringHashes {
    pub(super) fn new(hasher: &RandomState) -> Self {
        ExpiringHashes { keys: Schedule::default(), hash_seed: hasher.hash_one("expiring hashes") }
    }

    /// Records that `object` is added to the database.
    #[inline]
    pub(super) fn add(&mut self, object: &Object) {
        if let Some(at_ms) = next_expiry_ms(object) {
            self.keys.set(object.key(), at_ms, self.hash_seed);
        }
    }

    /// Records that `object` was removed from the database.
    #[inline]
    pub(super) fn remove(&mut self, object: &Object) {
        if next_expiry_ms(object).is_some() {
            self.keys.remove(object.key());
        }
    }
}

impl Keyspace {
    /// The keys of the hashes in `db` that have expiring fields.
    pub fn expiring_hashes(&self, db: usize) -> &Schedule {
        &self.dbs[db].keys.expiring_hashes.keys
    }

    /// Whether a field of any hash has an expiry.
    pub fn has_expiring_fields(&self) -> bool {
        (0..self.databases()).any(|db| !self.expiring_hashes(db).is_empty())
    }

    /// Records when the earliest field of the hash at `key` expires, or that none does.
    pub fn reschedule(&mut self, db: usize, key: &[u8]) {
        let next_ms = self.find(db, key).and_then(next_expiry_ms);
        let ExpiringHashes { keys, hash_seed } = &mut self.dbs[db].keys.expiring_hashes;
        match next_ms {
            Some(at_ms) => keys.set(key, at_ms, *hash_seed),
            None => drop(keys.remove(key)),
        }
    }
}
