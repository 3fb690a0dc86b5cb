//! The keyspace operations that a slot migration needs. A slot has its keys in all databases.

use redoubt_wire::slot_set::SlotSet;

use super::Keyspace;
use super::database::slot_at;
use super::object::Object;
use super::snapshot::Walk;

impl Keyspace {
    /// Hides the keys of these slots, and shows all others; see [`super::database`].
    pub fn hide(&mut self, slots: SlotSet) {
        self.dbs.iter_mut().for_each(|db| db.keys.hide(slots.clone()));
    }

    /// The number of keys of a slot in all databases; 0 if the slot is hidden.
    pub fn slot_len(&self, slot: u16) -> usize {
        self.dbs.iter().map(|db| db.keys.slot_len(slot)).sum()
    }

    /// The number of keys of a slot in all databases, hidden or not.
    pub fn stored_len(&self, slot: u16) -> usize {
        self.dbs.iter().map(|db| db.keys.stored_len(slot)).sum()
    }

    /// Removes the keys of these slots from all databases by handing their tables over whole, as [`Keyspace::flush`]
    /// does. Returns how many there were.
    pub fn flush_slots(&mut self, slots: &SlotSet) -> usize {
        let before = self.len();
        for db in 0..self.dbs.len() {
            if let Some(keys) = self.dbs[db].keys.split_off(slots) {
                self.discard_tables(keys, self.dbs[db].walk);
            }
        }
        before - self.len()
    }

    /// One step of a walk through the slot that position `from` lies in. Returns the next position, or `None` at the
    /// slot's end.
    pub fn walk_slot(&mut self, db: usize, from: u64, mut visit: impl FnMut(&Object)) -> Option<u64> {
        self.dbs[db].keys.walk_slot(from, |object| visit(object))
    }

    /// Stores `object` in database `number` if its key belongs to one of `slots`, and returns whether it did. A new key
    /// is hashed only once.
    pub fn put_within(&mut self, number: usize, slots: &SlotSet, mut object: Object) -> bool {
        let db = &mut self.dbs[number];
        let hash = db.keys.hash(object.key());
        let position = db.keys.position(hash);
        if !slots.contains(slot_at(position)) {
            return false;
        }
        if db.keys.find(hash, object.key()).is_some() {
            self.put(number, object);
        } else {
            object.set_mark(Walk::marks_insert(db.walk, position));
            db.keys.insert(hash, object);
        }
        true
    }
}
