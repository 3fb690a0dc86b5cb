//! A group's pending entries in the order of their deliveries, which XREADGROUP CLAIM needs.
//!
//! Most entries are delivered once, in the order of their IDs, so the group's own list has them in this order already.
//! Only the *strays* need an index: entries that were delivered again, or claimed with an earlier time. The order of all
//! is a merge of the two, and never has to be sorted.

use super::StreamId;
use super::groups::Pending;
use super::sorted::{Keyed, Sorted};

/// The time of an entry's last delivery, and its ID.
type Delivery = (i64, StreamId);

impl Keyed for Delivery {
    type Key = Delivery;

    fn key(&self) -> &Delivery {
        self
    }
}

fn delivery(pending: &Pending) -> Delivery {
    (pending.delivered_ms, pending.id)
}

/// An index that gives a group's pending entries in the order of their delivery.
#[derive(Clone, Debug)]
pub(super) struct Deliveries {
    strays: Sorted<Delivery>,
    /// The number of the other entries, which are *regular*.
    regular: usize,
    /// No regular entry has a lower ID. A walk moves this past the strays, so that the next one need not pass them again.
    start: StreamId,
    /// No regular entry has a later time or a higher ID.
    latest: Delivery,
}

impl Deliveries {
    pub(super) fn new() -> Deliveries {
        Deliveries { strays: Sorted::default(), regular: 0, start: StreamId::MIN, latest: (0, StreamId::MIN) }
    }

    /// Enters a delivery, and marks the entry if it is a stray.
    pub(super) fn add(&mut self, pending: &mut Pending) {
        let (latest_ms, latest_id) = self.latest;
        pending.is_stray = self.regular > 0 && (pending.delivered_ms < latest_ms || pending.id <= latest_id);
        if pending.is_stray {
            self.strays.insert(delivery(pending));
            return;
        }
        if self.regular == 0 {
            self.start = pending.id;
        }
        self.regular += 1;
        self.latest = delivery(pending);
    }

    /// Takes out a delivery that was entered.
    pub(super) fn remove(&mut self, pending: &Pending) {
        match pending.is_stray {
            true => _ = self.strays.remove(delivery(pending)),
            false => self.regular -= 1,
        }
    }

    /// The entries of `all`, from the earliest delivery to the latest.
    pub(super) fn walk<'a>(&'a mut self, all: &'a Sorted<Pending>) -> impl Iterator<Item = &'a Pending> {
        let mut regular =
            all.iter_from(self.start).filter(|pending| !pending.is_stray).take(self.regular).peekable();
        self.start = regular.peek().map_or(self.start, |first| first.id);
        let mut strays = self.strays.iter().peekable();
        std::iter::from_fn(move || {
            let next_regular = regular.peek().copied().map(delivery);
            match strays.next_if(|stray| next_regular.is_none_or(|next| **stray < next)) {
                Some((_, id)) => all.get(*id),
                None => regular.next(),
            }
        })
    }

    pub(super) fn memory_usage(&self) -> usize {
        self.strays.memory_usage()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::groups::Group;
    use super::*;

    fn id(ms: u64) -> StreamId {
        StreamId { ms, seq: 0 }
    }

    proptest! {
        #[test]
        fn the_walk_is_the_sorted_order(steps in prop::collection::vec((0..8, 0u64..12, 0i64..9), 1..200)) {
            let mut group = Group::new(b"g", StreamId::MIN, None);
            for (now, (kind, back, earlier_ms)) in (20..).zip(steps) {
                let (old, now_ms) = (id(now - back), now as i64 / 3);
                group.add_consumer(b"a", now_ms);
                group.add_consumer(b"b", now_ms);
                match kind {
                    0 | 1 => _ = group.assign(id(now), b"a", now_ms, 1),
                    2 => _ = group.assign(old, b"b", now_ms + 2 - earlier_ms, 2),
                    3 => _ = group.delivered_again(old, now_ms),
                    4 => group.release(old, 1),
                    5 if back == 0 => _ = group.remove_consumer(b"a"),
                    _ => _ = group.acknowledge(old),
                }
                let mut sorted = Vec::from_iter(group.pending().iter().map(delivery));
                sorted.sort();
                prop_assert_eq!(Vec::from_iter(group.pending_by_time().map(delivery)), sorted);
            }
        }
    }

    #[test]
    fn entries_that_are_delivered_once_need_no_index() {
        let mut group = Group::new(b"g", StreamId::MIN, None);
        group.add_consumer(b"a", 0);
        (1..1000).for_each(|ms| _ = group.assign(id(ms), b"a", ms as i64 / 10, 1));
        group.delivered_again(id(1), 500);
        let strays = group.pending().iter().filter(|pending| pending.is_stray);
        assert_eq!(Vec::from_iter(strays.map(|pending| pending.id)), [id(1)]);
    }
}
