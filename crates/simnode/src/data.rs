//! The data of a node. A key's value is the chain of all writes to it, so one reply shows everything that its node has.
//!
//! Each version of the data has a number among the [`Datasets`] of its world. The stream and snapshots carry only that
//! number. A replica that applies a change to other data than its master had panics.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;

use redoubt_replication::counts::KeyCounts;

/// The name of a key. In a cluster it is the key's slot.
pub type Key = u16;

/// A list that only grows, and that shares its beginning with the lists that it grew from.
#[derive(Clone, Default)]
pub struct Chain(Option<Rc<Link>>);

/// The last item of a chain, with what the checker has noted about it.
pub(crate) struct Link {
    len: u64,
    before: Chain,
    /// The earliest epoch of a node that has told a client of this change.
    pub told_in: Cell<Option<u64>>,
    /// The number of accepted losses at the time when a worker was told that this pop is lost.
    pub given_up_at: Cell<Option<u32>>,
}

impl Drop for Link {
    /// Frees a long chain without recursion.
    fn drop(&mut self) {
        let mut next = self.before.0.take();
        while let Some(mut link) = next.and_then(Rc::into_inner) {
            next = link.before.0.take();
        }
    }
}

impl Chain {
    pub fn len(&self) -> u64 {
        self.0.as_ref().map_or(0, |link| link.len)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// This chain with a further item, which no other chain has.
    #[must_use]
    pub fn grown(&self) -> Chain {
        let (told_in, given_up_at) = Default::default();
        Chain(Some(Rc::new(Link { len: self.len() + 1, before: self.clone(), told_in, given_up_at })))
    }

    /// The beginning that this chain shares with `other`.
    pub fn shared_with<'c>(mut self: &'c Chain, mut other: &'c Chain) -> &'c Chain {
        while self != other {
            if self.len() >= other.len() {
                self = self.before();
            } else {
                other = other.before();
            }
        }
        self
    }

    pub fn begins_with(mut self: &Chain, other: &Chain) -> bool {
        while self.len() > other.len() {
            self = self.before();
        }
        self == other
    }

    /// This chain and its beginnings, as long as they have more than `len` items.
    pub(crate) fn beyond(&self, len: u64) -> impl Iterator<Item = (&Chain, &Link)> {
        let beginnings = std::iter::successors(Some(self), |chain| Some(chain.before()));
        beginnings.map_while(move |chain| Some((chain, chain.last().filter(|link| link.len > len)?)))
    }

    pub(crate) fn last(&self) -> Option<&Link> {
        self.0.as_deref()
    }

    fn before(&self) -> &Chain {
        self.0.as_ref().map_or(self, |link| &link.before)
    }
}

impl PartialEq for Chain {
    fn eq(&self, other: &Chain) -> bool {
        self.0.as_ref().map(Rc::as_ptr) == other.0.as_ref().map(Rc::as_ptr)
    }
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} items", self.len())
    }
}

/// One version of a node's data.
#[derive(Clone, Debug, Default)]
pub struct Data {
    /// The changes that have led to these data.
    pub changes: Chain,
    /// The numbers of keys that the node reports for its databases. Each change counts as a new key.
    pub counts: [usize; 3],
    /// Whatever else the world keeps in the data, such as the records of migrations.
    pub note: Option<Rc<dyn Any>>,
    values: Rc<[(Key, Chain)]>,
}

impl Data {
    /// The value of a key, which is empty if the key does not exist.
    pub fn value(&self, key: Key) -> Chain {
        self.values.iter().find(|(name, _)| *name == key).map_or_default(|(_, value)| value.clone())
    }

    /// Gives a key a value. An empty one deletes it.
    pub fn set(&mut self, key: Key, value: Chain) {
        let others = self.values.iter().filter(|(name, _)| *name != key).cloned();
        self.values = others.chain((!value.is_empty()).then_some((key, value))).collect();
    }

    pub fn keys(&self) -> impl Iterator<Item = Key> {
        self.values.iter().map(|(key, _)| *key)
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The number of changes in these data that `other` lacks.
    pub fn changes_beyond(&self, other: &Data) -> u64 {
        self.changes.len() - self.changes.shared_with(&other.changes).len()
    }

    pub(crate) fn key_counts(&self) -> KeyCounts {
        KeyCounts::of(self.counts.into_iter())
    }

    pub(crate) fn key_count(&self) -> u64 {
        self.counts.iter().sum::<usize>() as u64
    }

    /// These data as a node sees them that overlooks damage to its file.
    pub(crate) fn garbled(self) -> Data {
        Data { values: Rc::default(), ..self }
    }

    /// Applies the master's change to database `db`, which has led to the data `after`.
    pub(crate) fn apply(&mut self, db: u32, after: Data) {
        assert!(
            *after.changes.before() == self.changes,
            "a replica with {:?} applies the change that leads to {:?}",
            self.changes,
            after.changes
        );
        *self = Data { counts: self.counts, ..after };
        self.counts[db as usize] += 1;
    }
}

impl PartialEq for Data {
    fn eq(&self, other: &Data) -> bool {
        self.changes == other.changes && self.counts == other.counts
    }
}

/// The versions of the data that the nodes of one world have sent each other.
#[derive(Clone, Default)]
pub struct Datasets(Rc<RefCell<Vec<Data>>>);

impl Datasets {
    /// The word that stands for `data` in a stream or a snapshot.
    pub(crate) fn name(&self, data: &Data) -> String {
        let mut all = self.0.borrow_mut();
        all.push(data.clone());
        (all.len() - 1).to_string()
    }

    pub(crate) fn named(&self, word: &[u8]) -> Data {
        self.0.borrow()[number(word) as usize].clone()
    }
}

impl fmt::Debug for Datasets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} datasets", self.0.borrow().len())
    }
}

/// Reads a number that another node has written.
pub(crate) fn number(word: &[u8]) -> u32 {
    redoubt_wire::resp::number::parse_integer(word).expect("nodes send sound numbers") as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chains_share_what_they_had_before_they_parted() {
        let stem = Chain::default().grown().grown();
        let (one, other) = (stem.grown().grown(), stem.grown());
        assert!(*one.shared_with(&other) == stem && one.begins_with(&stem) && !one.begins_with(&other));
        assert_eq!(one.beyond(stem.len()).count(), 2);
        assert!(one.shared_with(&Chain::default().grown()).is_empty());
    }
}
