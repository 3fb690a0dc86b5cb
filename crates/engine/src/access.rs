//! The access layer, the only way to a value: how commands find, open, replace and remove objects, and how a change is
//! published.
//!
//! A read expires its key lazily here. A write opens the object (the keyspace shows it to a snapshot first), changes
//! it, and ends in two calls if and only if something really changed: [`Engine::commit`], which notifies the clients
//! that watch, wait for or have cached the key (`key_index.rs`), publishes keyspace events and counts the change, and
//! [`Engine::effect`], which appends the command that replays it. Debug builds check that a command did both or
//! neither.

use redoubt_keyspace::object::{Kind, Object, ValueMut, ValueRef};
use redoubt_keyspace::table::Opened;
use redoubt_values::{List, Set};
use redoubt_wire::resp::reply::Protocol;

use super::Engine;
use super::error::{CommandError, WRONG_TYPE};
use super::load::Loading;
use crate::config::KeyspaceEvents;
use crate::effects::Effects;
use crate::parts::{Running, Settings};

/// A string of this length or more is overwritten in place only by one of over half its length. Otherwise it is replaced,
/// and freed outside of the engine's lock.
const OVERWRITTEN_BYTES: usize = 1024 * 1024;

/// How a key lookup affects the object's access field (LRU or LFU) and the hit statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A command's read: counts as hit or miss and refreshes the access field.
    Read,
    /// A query about the key (TYPE, TTL, EXISTS): counts as hit or miss, but does not refresh the access field.
    Ask,
    /// A query about the object (OBJECT): counts like `Ask`, but a miss publishes no keyspace event.
    Inspect,
    /// A lookup that changes neither the statistics nor the access field.
    Peek,
}

/// The Unix time in ms before which an expiry has passed; `None` if no object counts as expired.
#[derive(Clone, Copy)]
struct Instant(Option<i64>);

impl Instant {
    #[inline]
    fn is_past(self, object: &Object) -> bool {
        self.0.is_some_and(|now_ms| object.expiry_ms().is_some_and(|at| at < now_ms))
    }
}

impl Engine {
    /// The live object at `key`, or `None` if there is none or it has expired. A miss or a hit is counted unless it is
    /// a [`Access::Peek`].
    pub fn read(&mut self, db: usize, key: &[u8], access: Access) -> Option<&Object> {
        let tells_misses = self.settings.events().has(KeyspaceEvents::KEY_MISS);
        if self.expire_if_past(db, key) || tells_misses && self.dataset.keyspace.find(db, key).is_none() {
            return self.miss(db, key, access);
        }
        if access == Access::Peek {
            return self.dataset.keyspace.find(db, key);
        }
        let object = if self.running.no_touch || access != Access::Read {
            self.dataset.keyspace.find(db, key)
        } else {
            let field = self.next_access(db, key);
            self.dataset.keyspace.touch(db, key, field)
        };
        self.figures.stats.keyspace_hits += u64::from(object.is_some());
        self.figures.stats.keyspace_misses += u64::from(object.is_none());
        object
    }

    /// Computes the access field (LRU or LFU) of `key` after one more access.
    #[inline]
    fn next_access(&mut self, db: usize, key: &[u8]) -> u32 {
        if !self.settings.lfu() {
            return self.running.lru_clock();
        }
        self.dataset.keyspace.find(db, key).map(Object::lru).map_or(0, |old| self.lfu_access(old))
    }

    fn miss(&mut self, db: usize, key: &[u8], access: Access) -> Option<&Object> {
        if access != Access::Peek {
            self.figures.stats.keyspace_misses += 1;
            if access != Access::Inspect && self.settings.events().has(KeyspaceEvents::KEY_MISS) {
                self.notify_event(db, key, KeyspaceEvents::KEY_MISS, "keymiss");
            }
        }
        None
    }

    /// Whether this node decides itself when keys expire. It deletes none while its file takes no changes, since a read
    /// that finds its key expired would have to wait for that.
    pub fn may_expire(&self) -> bool {
        self.is_master()
            && self.dataset.loading == Loading::No
            && !self.writes_paused()
            && !self.figures.facts.persistence.file.is_failing()
    }

    /// Propagates an expiry to replicas and the append-only file, whatever the script that triggered it has chosen for
    /// its own writes.
    pub(super) fn effect_of_expiry(&mut self, db: usize, args: &[&[u8]]) {
        let reach = std::mem::take(&mut self.effects.reach);
        self.effect(db, args);
        self.effects.reach = reach;
    }

    /// Deletes the expired `key`, with its keyspace event and effect.
    pub fn expire_now(&mut self, db: usize, key: &[u8]) {
        let Some(object) = self.dataset.keyspace.remove(db, key) else { return };
        self.dataset.keyspace.discard(object);
        self.figures.stats.expired_keys += 1;
        self.commit(db, key, KeyspaceEvents::EXPIRED, "expired");
        self.effect_of_expiry(db, &[self.settings.expiry_verb(), key]);
        if self.running.units_apart {
            self.effects.end_unit();
        }
    }

    /// Opens the live object at `key` to be changed in place. Follow a real change by `commit`
    /// and `effect`.
    pub fn open(&mut self, db: usize, key: &[u8]) -> Option<Opened<'_>> {
        self.open_for(db, key, false)
    }

    #[inline(always)]
    fn open_for(&mut self, db: usize, key: &[u8], replaced: bool) -> Option<Opened<'_>> {
        self.expire_before_write(db, key);
        let stamp = self.next_access(db, key);
        let mut object = self.dataset.keyspace.open_for(db, key, replaced)?;
        object.set_lru(stamp);
        Some(object)
    }

    /// Whether `key` exists but has expired. A master deletes it then; a replica waits for its master's DEL.
    #[inline]
    pub fn expire_if_past(&mut self, db: usize, key: &[u8]) -> bool {
        self.dataset.keyspace.table(db).expiring() > 0 && self.check_expiry(db, key)
    }

    fn check_expiry(&mut self, db: usize, key: &[u8]) -> bool {
        let now = self.running.instant();
        let past = self.dataset.keyspace.find(db, key).is_some_and(|o| now.is_past(o));
        if past && self.may_expire() {
            self.expire_now(db, key);
        }
        past
    }

    /// Deletes `key` before a write if it has expired: on a writable replica too, which otherwise would write to a
    /// value that its readers do not see. Returns whether it existed and had expired.
    #[inline]
    pub fn expire_before_write(&mut self, db: usize, key: &[u8]) -> bool {
        let past = self.expire_if_past(db, key);
        if past && self.writes_on_replica() {
            self.expire_now(db, key);
        }
        past
    }

    /// Stores `object` at its key, replacing any old value; a new key triggers the keyspace event `new`.
    pub fn put(&mut self, db: usize, mut object: Object) {
        if self.dataset.keyspace.blessed(db).contains(object.key()) {
            // A key that has expired must not hand its mark down to the new one.
            self.expire_before_write(db, object.key());
        }
        if object.expires() {
            self.expiry_was_set(db, object.key());
        }
        object.set_lru(self.settings.new_access(self.running.now_ms));
        if self.settings.events().has(KeyspaceEvents::NEW) {
            let key: Box<[u8]> = Box::from(object.key());
            if self.dataset.keyspace.put(db, object) {
                self.notify_event(db, &key, KeyspaceEvents::NEW, "new");
            }
        } else {
            self.dataset.keyspace.put(db, object);
        }
    }

    /// Sets `key` to a string, in place if the old value's allocation allows. `keep_ttl` keeps an existing expiry;
    /// otherwise `expiry_ms` replaces it.
    pub fn set_string(
        &mut self,
        db: usize,
        key: &[u8],
        value: &[u8],
        expiry_ms: Option<i64>,
        keep_ttl: bool,
    ) {
        let is_quickly_freed = |object: &Opened<'_>| match object.value() {
            ValueRef::Blob(blob) => blob.len() < OVERWRITTEN_BYTES.max(2 * value.len()),
            _ => object.kind() == Kind::String,
        };
        let old = self.open_for(db, key, true);
        let access = old.as_ref().map(|old| old.lru());
        let overwritten = old.filter(is_quickly_freed).map(|mut object| {
            object.set_string(value);
            object.expiry_ms()
        });
        if let Some(old_expiry_ms) = overwritten {
            if !keep_ttl && (old_expiry_ms.is_some() || expiry_ms.is_some()) {
                self.set_expiry(db, key, expiry_ms);
            }
            return;
        }
        let kept = if keep_ttl {
            self.dataset.keyspace.find(db, key).and_then(Object::expiry_ms)
        } else {
            expiry_ms
        };
        self.put(db, Object::new_string(key, value, kept));
        if let Some(access) = access
            && let Some(mut object) = self.dataset.keyspace.open(db, key)
        {
            object.set_lru(access);
        }
    }

    /// Sets `key` to a string that stays bytes even if it reads as an integer; keeps its expiry.
    pub fn set_raw(&mut self, db: usize, key: &[u8], value: &[u8]) {
        if let Some(mut object) = self.open(db, key) {
            object.set_raw_string(value);
        } else {
            self.put(db, Object::new_raw_string(key, value, None));
        }
    }

    /// Removes the live object at `key` and returns it.
    pub fn take(&mut self, db: usize, key: &[u8]) -> Option<Object> {
        if self.expire_before_write(db, key) {
            return None;
        }
        self.dataset.keyspace.remove(db, key)
    }

    /// Deletes the live object at `key`; its memory is freed at once or later, depending on its size. Returns whether
    /// there was one.
    pub fn delete(&mut self, db: usize, key: &[u8]) -> bool {
        let Some(object) = self.take(db, key) else { return false };
        self.dataset.keyspace.discard(object);
        true
    }

    /// The type of the live object at `key`. Has no side effects, and does not delete an expired object.
    pub fn live_kind(&self, db: usize, key: &[u8]) -> Option<Kind> {
        let object = self.dataset.keyspace.find(db, key)?;
        (!self.running.instant().is_past(object)).then(|| object.kind())
    }

    /// Sets or removes the expiry of the live object at `key`.
    pub fn set_expiry(&mut self, db: usize, key: &[u8], expiry_ms: Option<i64>) -> bool {
        if expiry_ms.is_some() {
            self.expiry_was_set(db, key);
        }
        self.dataset.keyspace.set_expiry(db, key, expiry_ms)
    }

    /// Records a real change of `key`: raises the dirty count, triggers WATCH, and publishes a keyspace event of
    /// `class`.
    #[inline]
    pub fn commit(&mut self, db: usize, key: &[u8], class: KeyspaceEvents, event: &str) {
        self.running.commits += 1;
        self.figures.stats.dirty += 1;
        self.tell_of(db, key, class, event);
    }

    /// Like [`Engine::commit`], for a number of `elements` of `key`, at least one. Each counts as a change for the
    /// `save` rules.
    #[inline]
    pub fn commit_many(
        &mut self,
        db: usize,
        key: &[u8],
        class: KeyspaceEvents,
        event: &str,
        elements: usize,
    ) {
        self.figures.stats.dirty += elements.saturating_sub(1) as u64;
        self.commit(db, key, class, event);
    }

    /// Commits a second key that changed together with an already committed one: the two count as one change.
    pub fn commit_with(&mut self, db: usize, key: &[u8], class: KeyspaceEvents, event: &str) {
        self.running.commits += 1;
        self.tell_of(db, key, class, event);
    }

    #[inline]
    fn tell_of(&mut self, db: usize, key: &[u8], class: KeyspaceEvents, event: &str) {
        if self.changes.is_on() {
            self.changes.note(key);
        }
        if !self.clients.watch.is_empty() {
            self.tell_of_change(db, key, !matches!(event, "expired" | "hexpired" | "sexpired" | "evicted"));
        }
        if !self.settings.events().is_empty() {
            self.notify_event(db, key, class, event);
        }
    }

    /// Appends an effect: the command that replays the change on database `db`. A writable replica does not propagate
    /// its own changes: it passes on its master's stream.
    #[inline]
    pub fn effect(&mut self, db: usize, args: &[&[u8]]) {
        self.effect_by(Effects::append, db, args);
    }

    /// Appends an effect like [`Engine::effect`], with the given method of the stream.
    #[inline(always)]
    pub(crate) fn effect_by(
        &mut self,
        append: impl FnOnce(&mut Effects, usize, &[&[u8]]),
        db: usize,
        args: &[&[u8]],
    ) {
        self.running.effects_seen += 1;
        if !self.running.applying {
            // The commit that goes with this effect names the key.
            let has_unnamed = self.effects.has_unnamed;
            append(&mut self.effects, db, args);
            self.effects.has_unnamed = has_unnamed;
            self.export_effect(db, args);
            if !self.settings.config.replica_read_only {
                self.replication.note_own_change();
            }
        }
    }

    /// Publishes a keyspace event, if its class is enabled.
    pub fn notify_event(&mut self, db: usize, key: &[u8], class: KeyspaceEvents, event: &str) {
        if !self.settings.events().has(class) {
            return;
        }
        if self.settings.events().has(KeyspaceEvents::KEYSPACE) {
            let mut channel = format!("__keyspace@{db}__:").into_bytes();
            channel.extend_from_slice(key);
            self.publish(&channel, event.as_bytes());
        }
        if self.settings.events().has(KeyspaceEvents::KEYEVENT) {
            let channel = format!("__keyevent@{db}__:{event}");
            self.publish(channel.as_bytes(), key);
        }
    }

    /// The protocol that `client` speaks.
    pub(super) fn protocol_of(&self, client: u64) -> Option<Protocol> {
        match self.running.current {
            Some((id, protocol)) if id == client => Some(protocol),
            _ => self.clients.sessions.get(client).map(|s| s.protocol),
        }
    }
}

impl Running {
    /// The point in time against which the running command checks expiries.
    ///
    /// Commands from a master's stream see every object: the master decides when keys expire, and its DEL will follow.
    fn instant(&self) -> Instant {
        Instant((!self.applying).then_some(self.now_ms))
    }
}

impl Settings {
    /// The name of the command that propagates the deletion of an expired key.
    pub(super) fn expiry_verb(&self) -> &'static [u8] {
        if self.config.lazyfree_lazy_expire { b"UNLINK" } else { b"DEL" }
    }
}

/// The list in an object; any other type is an error.
pub fn as_list(object: &Object) -> Result<&List, CommandError> {
    match object.value() {
        ValueRef::List(list) => Ok(list),
        _ => Err(WRONG_TYPE),
    }
}

/// The list in an opened object.
pub fn as_list_mut(object: &mut Object) -> Result<&mut List, CommandError> {
    match object.value_mut() {
        ValueMut::List(list) => Ok(list),
        _ => Err(WRONG_TYPE),
    }
}

/// The set in an object.
pub fn as_set(object: &Object) -> Result<&Set, CommandError> {
    match object.value() {
        ValueRef::Set(set) => Ok(set),
        _ => Err(WRONG_TYPE),
    }
}

/// The set in an opened object.
pub fn as_set_mut(object: &mut Object) -> Result<&mut Set, CommandError> {
    match object.value_mut() {
        ValueMut::Set(set) => Ok(set),
        _ => Err(WRONG_TYPE),
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn a_long_string_that_is_set_again_keeps_its_frequency() {
        let mut h = Harness::new();
        h.run("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0");
        let set = format!("SET long {}", "x".repeat(super::OVERWRITTEN_BYTES));
        for line in [&set, "GETRANGE long 0 0", "GETRANGE long 0 0", &set] {
            h.run(line);
        }
        assert_eq!(h.run("OBJECT FREQ long"), ":8\r\n");
    }

    #[test]
    fn a_string_takes_over_the_frequency_of_the_list_that_it_replaces() {
        let mut h = Harness::new();
        h.run("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0");
        for line in ["RPUSH key a", "LLEN key", "LLEN key", "SET key b"] {
            h.run(line);
        }
        assert_eq!(h.run("OBJECT FREQ key"), ":8\r\n");
    }
}
