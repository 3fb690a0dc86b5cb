//! The keyspace operations that a slot migration needs. A member of a cluster has its keys in database 0.

use redoubt_wire::slot_set::SlotSet;

use super::Keyspace;
use super::database::slot_at;
use super::object::Object;
use super::snapshot::Walk;

impl Keyspace {
    /// Hides the keys of these slots, and shows all others; see [`super::database`].
    pub fn hide(&mut self, slots: SlotSet) {
        self.dbs[0].keys.hide(slots);
    }

    /// One step of a walk through the slot that position `from` lies in. Returns the next position, or `None` at the
    /// slot's end.
    pub fn walk_slot(&mut self, from: u64, mut visit: impl FnMut(&Object)) -> Option<u64> {
        self.dbs[0].keys.walk_slot(from, |object| visit(object))
    }

    /// Stores `object` if its key belongs to one of `slots`, and returns whether it did. A new key is hashed only once.
    pub fn put_within(&mut self, slots: &SlotSet, mut object: Object) -> bool {
        let db = &mut self.dbs[0];
        let hash = db.keys.hash(object.key());
        let position = db.keys.position(hash);
        if !slots.contains(slot_at(position)) {
            return false;
        }
        if db.keys.find(hash, object.key()).is_some() {
            self.put(0, object);
        } else {
            object.set_mark(Walk::marks_insert(db.walk, position));
            db.keys.insert(hash, object);
        }
        true
    }
}
