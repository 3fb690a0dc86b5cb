//! A set in the order of its items' keys, of any size, whose copies share what they have in common.
//!
//! A consumer group's unacknowledged entries can number millions, and groups and consumers many thousands. They are
//! kept in chunks of a rope, so that a change moves one chunk at most, and a snapshot freezes them at no cost.

use std::borrow::Borrow;

use super::StreamId;
use crate::rope::{Leaf, Rope};
use crate::steps::steps;

/// An item that is sorted and found by a key.
pub trait Keyed: Clone {
    /// The sort key: an ID or a name.
    type Key: Ord + ?Sized;
    /// The maximum number of items in a chunk.
    const CHUNK: usize = 64;

    /// The key by which the item is sorted.
    fn key(&self) -> &Self::Key;
}

impl Keyed for StreamId {
    type Key = StreamId;

    fn key(&self) -> &StreamId {
        self
    }
}

/// A chunk of items with distinct keys, in key order. Never empty within a rope.
#[derive(Clone, Debug)]
struct Chunk<T>(Vec<T>);

impl<T: Keyed> Leaf for Chunk<T> {
    fn weight(&self) -> usize {
        self.0.len()
    }
}

/// The position at which a key is, or would be inserted.
struct Spot<'a, T> {
    /// The rank of the first item in the key's chunk.
    begin: usize,
    /// The key's index within its chunk.
    index: usize,
    is_full: bool,
    /// The item with the key, if there is one.
    item: Option<&'a T>,
}

/// A collection of items, sorted by their keys.
#[derive(Clone, Debug)]
pub struct Sorted<T> {
    chunks: Rope<Chunk<T>>,
}

impl<T: Keyed> Default for Sorted<T> {
    fn default() -> Self {
        Sorted { chunks: Rope::new() }
    }
}

impl<T: Keyed> Sorted<T> {
    /// The number of items in the collection.
    pub fn len(&self) -> usize {
        self.chunks.weight()
    }

    /// Whether the collection has no items.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Finds where a key is or belongs, in one descent. `None` if there is no item.
    fn search(&self, key: &T::Key) -> Option<Spot<'_, T>> {
        // Queues work at their ends, so those are tried before a search.
        let Chunk(last) = self.chunks.last()?;
        let (begin, items) = if last[0].key() <= key {
            (self.len() - last.len(), last)
        } else {
            let Chunk(first) = self.chunks.first()?;
            let is_behind = first[first.len() - 1].key() < key;
            let is_before = |Chunk(items): &Chunk<T>| items[0].key() <= key;
            let reaches = |Chunk(items): &Chunk<T>| key <= items[items.len() - 1].key();
            let found = is_behind.then(|| self.chunks.last_before_again(is_before, reaches));
            found.flatten().map_or((0, first), |(begin, chunk)| (begin, &chunk.0))
        };
        let index = match items[items.len() - 1].key() < key {
            true => items.len(),
            false => items.partition_point(|item| item.key() < key),
        };
        let item = items.get(index).filter(|item| item.key() == key);
        Some(Spot { begin, index, is_full: items.len() >= T::CHUNK, item })
    }

    /// The rank of the item with this key, if there is one.
    fn rank_of(&self, key: &T::Key) -> Option<usize> {
        self.search(key).filter(|spot| spot.item.is_some()).map(|spot| spot.begin + spot.index)
    }

    fn at(&self, rank: usize) -> Option<&T> {
        self.chunks.locate(rank).map(|(chunk, inner)| &chunk.0[inner])
    }

    /// The item with this key.
    pub fn get(&self, key: impl Borrow<T::Key>) -> Option<&T> {
        self.search(key.borrow())?.item
    }

    /// The item with this key, to be changed. Its key must stay the same.
    pub fn get_mut(&mut self, key: impl Borrow<T::Key>) -> Option<&mut T> {
        let (chunk, inner) = self.chunks.locate_mut(self.rank_of(key.borrow())?)?;
        Some(&mut chunk.0[inner])
    }

    /// The item with the lowest key.
    pub fn first(&self) -> Option<&T> {
        self.at(0)
    }

    /// The item with the greatest key.
    pub fn last(&self) -> Option<&T> {
        self.at(self.len().checked_sub(1)?)
    }

    /// Inserts an item at its sorted position. Returns the item with the same key that it replaces, if any.
    pub fn insert(&mut self, item: T) -> Option<T> {
        let (rank, item) = self.try_add(item).err()?;
        self.chunks.update(rank, |chunk, inner| std::mem::replace(&mut chunk.0[inner], item))
    }

    /// Adds an item unless there is one with its key. Returns whether it was added.
    pub fn add(&mut self, item: T) -> bool {
        self.try_add(item).is_ok()
    }

    /// Adds an item, or gives it back with the rank of the item that has its key.
    fn try_add(&mut self, item: T) -> Result<(), (usize, T)> {
        match self.search(item.key()) {
            Some(Spot { begin, index, item: Some(_), .. }) => return Err((begin + index, item)),
            Some(Spot { begin, index, is_full: false, .. }) => {
                self.chunks.update(begin, |chunk, _| {
                    if chunk.0.len() == chunk.0.capacity() {
                        chunk.0.reserve_exact(1 + chunk.0.len() / 2);
                    }
                    steps(chunk.0.len() + 1 - index);
                    chunk.0.insert(index, item);
                });
            }
            Some(Spot { begin, index, .. }) if begin + index < self.len() => {
                let behind = self.chunks.update(begin, |chunk, _| chunk.0.split_off(T::CHUNK / 2));
                self.chunks.insert(begin + T::CHUNK / 2, Chunk(behind.unwrap_or_default()));
                return self.try_add(item);
            }
            // Start a new chunk instead of splitting the last one, so that items added in order leave full chunks
            // behind.
            _ => self.chunks.push_back(Chunk(vec![item])),
        }
        Ok(())
    }

    /// Removes and returns the item with this key.
    pub fn remove(&mut self, key: impl Borrow<T::Key>) -> Option<T> {
        let rank = self.rank_of(key.borrow())?;
        self.chunks.update(rank, |chunk, inner| {
            steps(chunk.0.len() - inner);
            let item = chunk.0.remove(inner);
            if chunk.0.len() * 2 < chunk.0.capacity() {
                chunk.0.shrink_to_fit();
            }
            item
        })
    }

    /// The items from this key on.
    pub fn iter_from(&self, key: impl Borrow<T::Key>) -> impl Iterator<Item = &T> {
        let rank = self.search(key.borrow()).map_or(0, |spot| spot.begin + spot.index);
        let leaves = self.chunks.leaves_from(rank);
        leaves.flat_map(move |(begin, chunk)| &chunk.0[rank.saturating_sub(begin)..])
    }

    /// All items, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.leaves().flat_map(|chunk| &chunk.0)
    }

    /// The items' memory in bytes, estimated from their number.
    pub fn memory_usage(&self) -> usize {
        self.len() * size_of::<T>() + self.len().div_ceil(T::CHUNK) * Rope::<Chunk<T>>::LEAF_OVERHEAD
    }
}

impl<T: Keyed> FromIterator<T> for Sorted<T> {
    /// Collects items. This is fastest if they are already in order.
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut sorted = Sorted::default();
        for item in items {
            sorted.insert(item);
        }
        sorted
    }
}

impl<'a, T: Keyed> IntoIterator for &'a Sorted<T> {
    type Item = &'a T;
    type IntoIter = Box<dyn Iterator<Item = &'a T> + 'a>;

    fn into_iter(self) -> Self::IntoIter {
        Box::new(self.iter())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_an_ordered_set(steps in prop::collection::vec((any::<bool>(), 0u64..600), 1..1500)) {
            let (mut model, mut set, mut frozen) = (BTreeSet::new(), Sorted::default(), Vec::new());
            for (at, (add, number)) in steps.iter().enumerate() {
                let id = StreamId { ms: number / 10, seq: number % 10 };
                if *add || at % 3 == 0 {
                    prop_assert_eq!(set.insert(id).is_none(), model.insert(id));
                } else {
                    prop_assert_eq!(set.remove(id).is_some(), model.remove(&id));
                }
                if at % 500 == 0 {
                    frozen.push((set.clone(), model.clone()));
                }
                prop_assert_eq!((set.first(), set.last()), (model.first(), model.last()));
            }
            frozen.push((set, model));
            for (set, model) in frozen {
                prop_assert_eq!(set.len(), model.len());
                prop_assert!(set.iter().eq(model.iter()), "a copy is not what it was");
                let middle = StreamId { ms: 30, seq: 5 };
                prop_assert!(set.iter_from(middle).eq(model.range(middle..)));
                prop_assert_eq!(set.get(middle), model.get(&middle));
            }
        }
    }

    #[test]
    fn items_that_come_in_order_fill_their_chunks() {
        let set: Sorted<StreamId> = (0..6400).map(|ms| StreamId { ms, seq: 0 }).collect();
        assert_eq!(set.chunks.leaf_count(), 6400 / StreamId::CHUNK);
    }
}
