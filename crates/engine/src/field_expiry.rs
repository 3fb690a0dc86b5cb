//! Deletes the expired fields of hashes: when a command accesses them, and by the timer.
//!
//! The rules are those of keys. A master deletes the field and puts HDEL into the stream. A replica hides the field from its
//! clients and waits for that HDEL. The master's stream and the append-only file see every field.

use super::Engine;
use super::typed::{as_hash, as_hash_mut};
use crate::config::KeyspaceEvents;
use crate::parts::Running;

/// The maximum number of fields that one step deletes.
const FIELDS_PER_STEP: usize = 128;

impl Engine {
    /// Deletes those of `fields` of the hash at `key` that have expired, and the key with its last field.
    pub(super) fn expire_fields(&mut self, db: usize, key: &[u8], fields: &[impl AsRef<[u8]>]) {
        let now_ms = self.running.field_clock_ms();
        let Some(mut object) = self.dataset.keyspace.open(db, key) else { return };
        let Ok(hash) = as_hash_mut(&mut object) else { return };
        if !hash.has_expired(now_ms) {
            return;
        }
        let fields = fields.iter().map(AsRef::as_ref);
        let deleted: Vec<&[u8]> =
            fields.filter(|field| hash.is_expired(field, now_ms) && hash.remove(field)).collect();
        let emptied = hash.is_empty();
        drop(object);
        if deleted.is_empty() {
            return;
        }
        self.dataset.keyspace.reschedule(db, key);
        self.figures.stats.expired_fields += deleted.len() as u64;
        self.commit(db, key, KeyspaceEvents::HASH, "hexpired");
        for field in deleted {
            self.effect_of_expiry(db, &[b"HDEL", key, field]);
            if self.running.units_apart {
                self.effects.end_unit();
            }
        }
        if emptied {
            self.dataset.keyspace.remove(db, key);
            self.notify_event(db, key, KeyspaceEvents::GENERIC, "del");
        }
    }

    /// Deletes one step's worth of the expired fields of the hash at `key`, and returns how many.
    pub(super) fn expire_earliest_fields(&mut self, db: usize, key: &[u8]) -> usize {
        let Some(Ok(hash)) = self.dataset.keyspace.find(db, key).map(as_hash) else { return 0 };
        let expired = hash.expired(self.running.field_clock_ms()).take(FIELDS_PER_STEP);
        let fields: Vec<Vec<u8>> = expired.map(|field| field.to_bytes().into_owned()).collect();
        if !fields.is_empty() {
            self.expire_fields(db, key, &fields);
        }
        fields.len()
    }

    /// One step of the timer on the hashes of `db`. Returns how many fields it dealt with.
    pub(super) fn expire_fields_step(&mut self, db: usize) -> usize {
        let units_apart = std::mem::replace(&mut self.running.units_apart, true);
        let mut done = 0;
        while done < FIELDS_PER_STEP {
            let due = self
                .dataset
                .keyspace
                .expiring_hashes(db)
                .iter()
                .take_while(|(_, at_ms)| *at_ms < self.running.now_ms);
            let keys = due.map(|(key, _)| key.to_bytes().into_owned());
            let Some(key) =
                keys.take(FIELDS_PER_STEP).find(|key| !self.dataset.keyspace.table(db).hides(key))
            else {
                break;
            };
            let deleted = self.expire_earliest_fields(db, &key);
            if deleted == 0 {
                // No field was deleted: the hash was removed together with its whole slot.
                self.dataset.keyspace.reschedule(db, &key);
            }
            done += deleted.max(1);
        }
        self.running.units_apart = units_apart;
        done
    }
}

impl Running {
    /// The time against which the running command checks hash fields: a field whose expiry is earlier has expired.
    pub(super) fn field_clock_ms(&self) -> i64 {
        if self.applying { i64::MIN } else { self.now_ms }
    }
}
