//! The hash tables of a cluster node's slots.
//!
//! The tables are allocated in groups. The list of groups is short enough to stay in the CPU cache, and a node pays
//! only for the ranges of slots in which it has had keys.

use ahash::RandomState;
use redoubt_wire::slots::SLOT_COUNT;

use super::table::Table;

const GROUP: usize = 32;

/// A database's hash tables, one for each hash slot.
#[derive(Debug)]
pub(super) struct SlotTables(Box<[Option<Box<[Table; GROUP]>>]>);

impl SlotTables {
    pub fn new() -> Self {
        SlotTables(std::iter::repeat_with(|| None).take(usize::from(SLOT_COUNT) / GROUP).collect())
    }

    #[inline]
    pub fn get(&self, slot: usize) -> Option<&Table> {
        Some(&self.0[slot / GROUP].as_ref()?[slot % GROUP])
    }

    #[inline]
    pub fn get_mut(&mut self, slot: usize) -> Option<&mut Table> {
        Some(&mut self.0[slot / GROUP].as_mut()?[slot % GROUP])
    }

    pub fn get_or_make(&mut self, slot: usize, hasher: &RandomState) -> &mut Table {
        let group = || Box::new(std::array::from_fn(|_| Table::new(hasher.clone())));
        &mut self.0[slot / GROUP].get_or_insert_with(group)[slot % GROUP]
    }

    pub fn iter(&self) -> impl Iterator<Item = &Table> {
        self.0.iter().flatten().flat_map(|group| group.iter())
    }
}
