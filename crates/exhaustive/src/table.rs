//! Numbers for the states of the search.
//!
//! A state of the world is a few such numbers, so it is small and quickly compared. And the product's code runs only once for
//! each pair of a state and an input, since its outcome can be noted under their numbers.

use std::fmt::Debug;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::num::NonZeroU32;
use std::ops::Index;

use ahash::RandomState;
use indexmap::{IndexMap, IndexSet};

/// The number of a value in its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(NonZeroU32);

impl Id {
    pub fn at(index: usize) -> Id {
        Id(u32::try_from(index + 1).ok().and_then(NonZeroU32::new).expect("the bounds are too large"))
    }

    pub fn index(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// Numbers values that can be compared, in the order in which they come.
pub struct Table<T>(IndexSet<T, RandomState>);

impl<T: Hash + Eq> Table<T> {
    pub fn new() -> Self {
        Table(IndexSet::default())
    }

    pub fn id(&mut self, value: T) -> Id {
        Id::at(self.0.insert_full(value).0)
    }

    pub fn contains(&self, value: &T) -> bool {
        self.0.contains(value)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl<T> Index<Id> for Table<T> {
    type Output = T;

    fn index(&self, id: Id) -> &T {
        &self.0[id.index()]
    }
}

/// Numbers values of the product, which cannot be compared. A digest of 128 bits of their derived `Debug` text stands for
/// them. That text has every field, also those that are added later.
pub struct TextTable<T>(IndexMap<[u64; 2], T, RandomState>);

impl<T: Debug> TextTable<T> {
    pub fn new() -> Self {
        TextTable(IndexMap::default())
    }

    pub fn id(&mut self, value: T) -> Id {
        let text = format!("{value:?}");
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let entry = self.0.entry([1u8, 2].map(|half| hasher.hash_one((half, &text))));
        let id = Id::at(entry.index());
        entry.or_insert(value);
        id
    }
}

impl<T> Index<Id> for TextTable<T> {
    type Output = T;

    fn index(&self, id: Id) -> &T {
        &self.0[id.index()]
    }
}
