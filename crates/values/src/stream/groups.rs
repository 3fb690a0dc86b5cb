//! Consumer groups: which consumers read a stream together, up to where, and what was delivered but not acknowledged.
//!
//! A pending entry is stored twice: in the group, with all its details, and by its ID in the consumer that has it. Only
//! this file changes the two, so that they always agree.

use triomphe::Arc;

use super::StreamId;
use super::named::Named;
use super::sorted::{Keyed, Sorted};

/// A name, shared by a consumer and all of its pending entries.
pub type Name = Arc<Box<[u8]>>;

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The entry's ID.
    pub id: StreamId,
    /// When the entry was last delivered, in Unix ms.
    pub delivered_ms: i64,
    /// The number of times that the entry was delivered.
    pub deliveries: u64,
    /// The consumer that owns the entry.
    pub consumer: Name,
}

impl Keyed for Pending {
    type Key = StreamId;

    fn key(&self) -> &StreamId {
        &self.id
    }
}

/// A consumer of a group.
pub type Consumer = Named<ConsumerState>;

/// All of a consumer but its name.
#[derive(Clone, Debug)]
pub struct ConsumerState {
    /// The name again, for the consumer's pending entries to share. The first of them allocates it.
    shared_name: Option<Name>,
    /// When the consumer last tried to read or to claim, in Unix ms.
    pub seen_ms: i64,
    /// When the consumer last received an entry, in Unix ms.
    pub active_ms: Option<i64>,
    pending: Sorted<StreamId>,
}

impl Consumer {
    /// The entries that the consumer has not acknowledged.
    pub fn pending(&self) -> &Sorted<StreamId> {
        &self.pending
    }
}

/// A consumer group.
pub type Group = Named<GroupState>;

/// All of a group but its name.
#[derive(Clone, Debug)]
pub struct GroupState {
    /// The last entry that was delivered.
    pub last_id: StreamId,
    /// How many entries were ever added up to `last_id`, if that is known.
    pub entries_read: Option<u64>,
    pending: Sorted<Pending>,
    consumers: Sorted<Consumer>,
}

impl Group {
    /// A group that has read up to `last_id`.
    pub fn new(name: &[u8], last_id: StreamId, entries_read: Option<u64>) -> Group {
        let (pending, consumers) = (Sorted::default(), Sorted::default());
        Named::with_name(name, GroupState { last_id, entries_read, pending, consumers })
    }

    /// All entries that are not acknowledged.
    pub fn pending(&self) -> &Sorted<Pending> {
        &self.pending
    }

    /// The consumers in the order of their names.
    pub fn consumers(&self) -> &Sorted<Consumer> {
        &self.consumers
    }

    /// The consumer of this name.
    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.get(name)
    }

    /// Adds a consumer. Returns whether it is new.
    pub fn add_consumer(&mut self, name: &[u8], seen_ms: i64) -> bool {
        let state = ConsumerState { shared_name: None, seen_ms, active_ms: None, pending: Sorted::default() };
        self.consumers.add(Named::with_name(name, state))
    }

    /// Removes a consumer and its pending entries. Returns how many entries it had.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let consumer = self.consumers.remove(name)?;
        if consumer.pending.len() == self.pending.len() {
            self.pending = Sorted::default();
        } else {
            for id in consumer.pending.iter() {
                self.pending.remove(*id);
            }
        }
        Some(consumer.pending.len())
    }

    /// Applies `change` to a consumer, which must exist.
    fn with_consumer(&mut self, name: &[u8], change: impl FnOnce(&mut Consumer)) {
        if let Some(consumer) = self.consumers.get_mut(name) {
            change(consumer);
        }
    }

    /// Records that the consumer has tried to read or to claim.
    pub fn seen(&mut self, consumer: &[u8], now_ms: i64) {
        self.with_consumer(consumer, |consumer| consumer.seen_ms = now_ms);
    }

    /// Records that the consumer has received an entry.
    pub fn active(&mut self, consumer: &[u8], now_ms: i64) {
        self.with_consumer(consumer, |consumer| consumer.active_ms = Some(now_ms));
    }

    /// Makes an entry pending with an existing consumer, whichever had it before. Returns whether the consumer exists.
    pub fn assign(&mut self, id: StreamId, consumer: &[u8], delivered_ms: i64, deliveries: u64) -> bool {
        let Some(holder) = self.value.consumers.get_mut(consumer) else { return false };
        holder.pending.insert(id);
        let shared = Arc::clone(holder.shared_name.get_or_insert_with(|| Arc::new(consumer.into())));
        let pending = Pending { id, delivered_ms, deliveries, consumer: shared };
        if let Some(before) = self.pending.insert(pending).filter(|before| **before.consumer != *consumer) {
            self.with_consumer(&before.consumer, |consumer| {
                consumer.pending.remove(id);
            });
        }
        true
    }

    /// Records that an entry was delivered again to its consumer. Returns its updated pending record.
    pub fn delivered_again(&mut self, id: StreamId, now_ms: i64) -> Option<&Pending> {
        let pending = self.pending.get_mut(id)?;
        pending.delivered_ms = now_ms;
        pending.deliveries = pending.deliveries.saturating_add(1);
        Some(pending)
    }

    /// Removes an entry from the pending list, and returns its record.
    pub fn acknowledge(&mut self, id: StreamId) -> Option<Pending> {
        let pending = self.pending.remove(id)?;
        self.with_consumer(&pending.consumer, |consumer| {
            consumer.pending.remove(id);
        });
        Some(pending)
    }

    /// Bytes that the group takes.
    pub fn memory_usage(&self) -> usize {
        let consumers = self.consumers.iter().map(|consumer| {
            size_of::<Consumer>()
                + size_of::<ConsumerState>()
                + consumer.name().len()
                + 32
                + consumer.pending.memory_usage()
        });
        size_of::<Group>()
            + size_of::<GroupState>()
            + self.name().len()
            + self.pending.memory_usage()
            + consumers.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ms: u64) -> StreamId {
        StreamId { ms, seq: 0 }
    }

    #[test]
    fn an_entry_is_pending_with_one_consumer() {
        let mut group = Group::new(b"g", StreamId::MIN, None);
        assert!(group.add_consumer(b"b", 1) && group.add_consumer(b"a", 1) && !group.add_consumer(b"a", 2));
        assert!(group.assign(id(1), b"a", 5, 1) && group.assign(id(2), b"a", 5, 1));
        assert!(group.assign(id(1), b"b", 6, 2) && !group.assign(id(3), b"c", 6, 1));
        let held = |group: &Group, name: &[u8]| group.consumer(name).unwrap().pending().len();
        assert_eq!((held(&group, b"a"), held(&group, b"b"), group.pending().len()), (1, 1, 2));
        assert_eq!(group.acknowledge(id(1)).unwrap().deliveries, 2);
        assert_eq!((held(&group, b"b"), group.pending().len()), (0, 1));
        let frozen = group.clone();
        assert_eq!(group.remove_consumer(b"a"), Some(1));
        assert!(group.pending().is_empty());
        assert_eq!((held(&frozen, b"a"), frozen.pending().len()), (1, 1));
    }
}
