//! The number of keys in each hash slot, summed so that a key's rank among all keys gives its slot.
//!
//! A Fenwick tree (P. M. Fenwick, "A new data structure for cumulative frequency tables", 1994): node `i` has the sum of the
//! `i & -i` slots that end with it. Counting and finding take one step for each bit of a slot's number, so nothing that asks for
//! "the next slot with keys" or "a random key" looks at 16,384 tables.

use redoubt_wire::slots::SLOT_COUNT;

const SLOTS: usize = SLOT_COUNT as usize;

/// The key counts of all hash slots.
#[derive(Debug)]
pub(super) struct SlotCounts {
    /// The tree's partial sums. Node 0 is unused.
    sums: Box<[usize]>,
}

impl SlotCounts {
    /// Creates key counts in which all slots are empty.
    pub fn new() -> Self {
        SlotCounts { sums: vec![0; SLOTS + 1].into() }
    }

    /// The number of keys in all slots.
    pub fn total(&self) -> usize {
        self.sums[SLOTS]
    }

    /// The number of keys in the slots below `slot`.
    pub fn below(&self, slot: usize) -> usize {
        let (mut node, mut sum) = (slot, 0);
        while node > 0 {
            sum += self.sums[node];
            node &= node - 1;
        }
        sum
    }

    /// Counts a key that was added to `slot`.
    pub fn increment(&mut self, slot: usize) {
        self.change(slot, |sum| *sum += 1);
    }

    /// Counts a key that was removed from `slot`.
    pub fn decrement(&mut self, slot: usize) {
        self.change(slot, |sum| *sum -= 1);
    }

    /// The slot of the key with number `rank`, counted from 0 over all slots in order; `None` if there are not that
    /// many keys.
    pub fn slot_at(&self, mut rank: usize) -> Option<usize> {
        if rank >= self.total() {
            return None;
        }
        let (mut node, mut step) = (0, SLOTS);
        while step > 0 {
            if node + step <= SLOTS && self.sums[node + step] <= rank {
                node += step;
                rank -= self.sums[node];
            }
            step /= 2;
        }
        Some(node)
    }

    /// The first slot from `slot` on that holds a key.
    pub fn next_occupied(&self, slot: usize) -> Option<usize> {
        self.slot_at(self.below(slot))
    }

    /// Adds the per-slot key counts of `other` to these.
    pub fn add(&mut self, other: &SlotCounts) {
        self.sums.iter_mut().zip(&other.sums).for_each(|(sum, more)| *sum += more);
    }

    /// Removes the key counts of `slots`, and returns them.
    pub fn split_off(&mut self, slots: impl Iterator<Item = u16>) -> SlotCounts {
        let mut taken = SlotCounts::new();
        slots
            .map(usize::from)
            .for_each(|slot| taken.sums[slot + 1] = self.below(slot + 1) - self.below(slot));
        for node in 1..=SLOTS {
            let sum = taken.sums[node];
            self.sums[node] -= sum;
            if let Some(parent) = taken.sums.get_mut(node + node.isolate_lowest_one()) {
                *parent += sum;
            }
        }
        taken
    }

    fn change(&mut self, slot: usize, change: impl Fn(&mut usize)) {
        let mut node = slot + 1;
        while node <= SLOTS {
            change(&mut self.sums[node]);
            node += node.isolate_lowest_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn counts_agree_with_a_plain_list(
            keys in prop::collection::vec(prop_oneof![0..20usize, 0..SLOTS, SLOTS - 2..SLOTS], 0..60),
            gone in 0..60usize,
            from in 0..SLOTS,
        ) {
            let mut counts = SlotCounts::new();
            keys.iter().for_each(|slot| counts.increment(*slot));
            let (gone, mut left) = keys.split_at(gone.min(keys.len()));
            gone.iter().for_each(|slot| counts.decrement(*slot));
            let mut sorted = left.to_vec();
            sorted.sort_unstable();
            left = &sorted;
            prop_assert_eq!(counts.total(), left.len());
            prop_assert_eq!(counts.below(from), left.iter().filter(|slot| **slot < from).count());
            prop_assert_eq!(counts.next_occupied(from), left.iter().copied().find(|slot| *slot >= from));
            let ranked: Vec<_> = (0..=left.len()).map(|rank| counts.slot_at(rank)).collect();
            let expected: Vec<_> = left.iter().copied().map(Some).chain([None]).collect();
            prop_assert_eq!(ranked, expected);
        }
    }
}
