//! Deletes the expired fields of hashes and members of sets: when a command accesses them, and by the timer.
//!
//! The rules are those of keys. A master deletes the element and puts HDEL or SREM into the stream. A replica hides the element
//! from its clients and waits for that command. The master's stream and the append-only file see every element.

use redoubt_keyspace::Keyspace;
use redoubt_keyspace::object::{Kind, Object, Value};
use redoubt_values::schedule::Schedule;
use redoubt_values::{Expiring, Hash, HashLimits, Set, SetLimits};
use smallvec::SmallVec;

use super::Engine;
use super::typed::{as_hash, as_hash_mut, as_set, as_set_mut};
use crate::config::KeyspaceEvents;
use crate::error::CommandError;
use crate::parts::{Running, Settings};

/// The maximum number of elements that one step deletes.
pub(crate) const ELEMENTS_PER_STEP: usize = 128;

/// The words in which the expiry of fields and that of members differ.
pub(crate) struct Terms {
    pub kind: Kind,
    /// The keyword before the count and the names of the elements.
    pub keyword: &'static str,
    /// The commands that remove elements, give them a Unix time in ms, and take that away.
    pub remove: &'static [u8],
    pub expire_at: &'static [u8],
    pub persist: &'static [u8],
    /// The class of the keyspace events, and the events of those three commands and of an expiry.
    pub class: KeyspaceEvents,
    pub remove_event: &'static str,
    pub expire_event: &'static str,
    pub persist_event: &'static str,
    pub expired_event: &'static str,
}

/// A type of value whose elements can expire, as the engine reaches it.
pub(crate) trait Collection: Expiring + Send + Sync + 'static {
    const TERMS: Terms;
    /// The value in an object; one of another type is an error.
    fn of(object: &Object) -> Result<&Self, CommandError>;
    fn of_mut(object: &mut Object) -> Result<&mut Self, CommandError>;
    fn limits(settings: &Settings) -> Self::Limits;
    /// The value that a missing key stands for.
    fn empty(limits: &Self::Limits) -> Self;
    fn into_value(self) -> Value;
    /// The keys of this type in `db` that have expiring elements.
    fn scheduled(keyspace: &Keyspace, db: usize) -> &Schedule;
}

impl Collection for Hash {
    const TERMS: Terms = Terms {
        kind: Kind::Hash,
        keyword: "FIELDS",
        remove: b"HDEL",
        expire_at: b"HPEXPIREAT",
        persist: b"HPERSIST",
        class: KeyspaceEvents::HASH,
        remove_event: "hdel",
        expire_event: "hexpire",
        persist_event: "hpersist",
        expired_event: "hexpired",
    };

    fn of(object: &Object) -> Result<&Hash, CommandError> {
        as_hash(object)
    }

    fn of_mut(object: &mut Object) -> Result<&mut Hash, CommandError> {
        as_hash_mut(object)
    }

    fn limits(settings: &Settings) -> HashLimits {
        settings.hash_limits()
    }

    fn empty(_: &HashLimits) -> Hash {
        Hash::new()
    }

    fn into_value(self) -> Value {
        Value::Hash(Box::new(self))
    }

    fn scheduled(keyspace: &Keyspace, db: usize) -> &Schedule {
        keyspace.expiring_hashes(db)
    }
}

impl Collection for Set {
    const TERMS: Terms = Terms {
        kind: Kind::Set,
        keyword: "MEMBERS",
        remove: b"SREM",
        expire_at: b"SPEXPIREAT",
        persist: b"SPERSIST",
        class: KeyspaceEvents::SET,
        remove_event: "srem",
        expire_event: "sexpire",
        persist_event: "spersist",
        expired_event: "sexpired",
    };

    fn of(object: &Object) -> Result<&Set, CommandError> {
        as_set(object)
    }

    fn of_mut(object: &mut Object) -> Result<&mut Set, CommandError> {
        as_set_mut(object)
    }

    fn limits(settings: &Settings) -> SetLimits {
        settings.set_limits()
    }

    fn empty(limits: &SetLimits) -> Set {
        Set::for_loading(0, limits)
    }

    fn into_value(self) -> Value {
        Value::Set(Box::new(self))
    }

    fn scheduled(keyspace: &Keyspace, db: usize) -> &Schedule {
        keyspace.expiring_sets(db)
    }
}

impl Engine {
    /// Deletes those of the named elements at `key` that have expired, and the key with its last element.
    pub(super) fn expire_elements<T: Collection>(
        &mut self,
        db: usize,
        key: &[u8],
        names: &[impl AsRef<[u8]>],
    ) {
        let now_ms = self.running.element_clock_ms();
        let Some(mut object) = self.dataset.keyspace.open(db, key) else { return };
        let Ok(value) = T::of_mut(&mut object) else { return };
        if !value.has_expired(now_ms) {
            return;
        }
        let names = names.iter().map(AsRef::as_ref);
        let deleted: Vec<&[u8]> =
            names.filter(|name| value.is_expired(name, now_ms) && value.remove(name)).collect();
        let emptied = value.is_empty();
        drop(object);
        self.tell_expired::<T>(db, key, &deleted, emptied);
    }

    /// Makes the events and effects of the `deleted` elements, and deletes the key if they have `emptied` it.
    fn tell_expired<T: Collection>(&mut self, db: usize, key: &[u8], deleted: &[&[u8]], emptied: bool) {
        if deleted.is_empty() {
            return;
        }
        self.dataset.keyspace.reschedule(db, key);
        self.figures.stats.expired_fields += deleted.len() as u64;
        self.commit(db, key, T::TERMS.class, T::TERMS.expired_event);
        for name in deleted {
            self.effect_of_expiry(db, &[T::TERMS.remove, key, name]);
            if self.running.units_apart {
                self.effects.end_unit();
            }
        }
        if emptied {
            self.dataset.keyspace.remove(db, key);
            self.notify_event(db, key, KeyspaceEvents::GENERIC, "del");
        }
    }

    /// Deletes up to `most` of the expired elements at `key`, the earliest first, and returns how many.
    pub(super) fn expire_earliest<T: Collection>(&mut self, db: usize, key: &[u8], most: usize) -> usize {
        let Some(Ok(value)) = self.dataset.keyspace.find(db, key).map(T::of) else { return 0 };
        let expired = value.expired(self.running.element_clock_ms()).take(most);
        let copies =
            Vec::from_iter(expired.map(|name| name.with_bytes(|name| SmallVec::<u8, 24>::from(name))));
        if copies.is_empty() {
            return 0;
        }
        let names = Vec::from_iter(copies.iter().map(|name| &name[..]));
        let Some(mut object) = self.dataset.keyspace.open(db, key) else { return 0 };
        let Ok(value) = T::of_mut(&mut object) else { return 0 };
        value.remove_earliest(&names);
        let emptied = value.is_empty();
        drop(object);
        self.tell_expired::<T>(db, key, &names, emptied);
        names.len()
    }

    /// One step of the timer on the hashes and one on the sets of `db`. Returns how many elements it dealt with.
    pub(super) fn expire_elements_step(&mut self, db: usize) -> usize {
        let units_apart = std::mem::replace(&mut self.running.units_apart, true);
        let done = self.expire_due::<Hash>(db) + self.expire_due::<Set>(db);
        self.running.units_apart = units_apart;
        done
    }

    fn expire_due<T: Collection>(&mut self, db: usize) -> usize {
        let mut done = 0;
        while done < ELEMENTS_PER_STEP {
            let keyspace = &self.dataset.keyspace;
            let due = T::scheduled(keyspace, db).iter().take_while(|(_, at_ms)| *at_ms < self.running.now_ms);
            let keys = due.map(|(key, _)| key.to_bytes().into_owned());
            let Some(key) = keys.take(ELEMENTS_PER_STEP).find(|key| !keyspace.table(db).hides(key)) else {
                break;
            };
            let deleted = self.expire_earliest::<T>(db, &key, ELEMENTS_PER_STEP);
            if deleted == 0 {
                // No element was deleted: the value was removed together with its whole slot.
                self.dataset.keyspace.reschedule(db, &key);
            }
            done += deleted.max(1);
        }
        done
    }
}

impl Running {
    /// The time against which the running command checks fields and members: one whose expiry is earlier has expired.
    pub(super) fn element_clock_ms(&self) -> i64 {
        if self.applying { i64::MIN } else { self.now_ms }
    }
}
