//! The leaves of a large sorted set by number, and the index that leads to them. Their order is kept elsewhere, in the
//! tree.
//!
//! Leaves have numbers, because the index has to name them in four bytes and a copy of a leaf must not change its name.
//! All code that moves members from leaf to leaf goes through here, so that index and leaves agree.

use std::ops::Range;

use ahash::RandomState;
use triomphe::Arc;

use super::index::Index;
use super::leaf::{Leaf, MAX_BYTES, MAX_MEMBERS};
use super::pages::Pages;
use super::{Child, Member, tag_of};
use crate::bytes::hash_of;
use crate::memory::defrag::in_two_parts;
use crate::memory::{Ahead, LOOK_AHEAD, prefetch, prefetch_whole};
use crate::{Mover, unshared};

/// The slot for a leaf number: in use, or free for the next leaf.
#[derive(Debug, Clone)]
enum Slot {
    Leaf(Arc<Leaf>),
    Free { next: Option<u32> },
}

impl Slot {
    #[inline]
    fn leaf(&self) -> &Leaf {
        match self {
            Slot::Leaf(leaf) => leaf,
            Slot::Free { .. } => unreachable!("only leaves in use are named"),
        }
    }

    /// The memory of the slot's leaf, and of its place in a branch.
    #[inline]
    fn memory_usage(&self) -> usize {
        match self {
            Slot::Leaf(leaf) => leaf.memory_usage() + size_of::<Child>(),
            Slot::Free { .. } => 0,
        }
    }

    /// Runs a change of the slot, and keeps the total `memory` of all slots up to date.
    #[inline(always)]
    fn change<T>(&mut self, memory: &mut usize, change: impl FnOnce(&mut Slot) -> T) -> T {
        *memory -= self.memory_usage();
        let result = change(self);
        *memory += self.memory_usage();
        result
    }
}

/// A member that was found: its leaf, its index there, and its score.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found {
    pub(super) id: u32,
    pub(super) at: usize,
    pub(super) score: f64,
}

/// The leaves of a sorted set, and the index from members to leaves.
#[derive(Debug, Clone)]
pub(super) struct Store {
    slots: Pages<Slot>,
    free: Option<u32>,
    index: Index,
    /// The number of members in all leaves.
    len: usize,
    /// The memory of all leaves, in bytes.
    memory: usize,
    hasher: RandomState,
}

impl Store {
    /// An empty store whose hash is keyed by `seed`.
    pub(super) fn new(seed: u64) -> Self {
        let [a, b, c, d] =
            [5, 6, 7, 8].map(|round: u64| seed.wrapping_add(round).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let hasher = RandomState::with_seeds(a, b, c, d);
        Store { slots: Pages::new(), free: None, index: Index::new(), len: 0, memory: 0, hasher }
    }

    /// The number of members in all leaves.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Pairs a member's bytes and score with its hash.
    #[inline]
    pub(super) fn member<'a>(&self, score: f64, bytes: &'a [u8]) -> Member<'a> {
        Member { score, bytes, hash: self.hash(bytes), indexed: None }
    }

    #[inline]
    fn hash(&self, member: &[u8]) -> u32 {
        hash_of(&self.hasher, member) as u32
    }

    #[inline]
    pub(super) fn leaf(&self, id: u32) -> &Leaf {
        self.slots.get(id as usize).leaf()
    }

    #[inline(always)]
    fn change_leaf(&mut self, id: u32, change: impl FnOnce(&mut Leaf)) {
        self.slots.get_mut(id as usize).change(&mut self.memory, |slot| match slot {
            Slot::Leaf(leaf) => change(unshared(leaf)),
            Slot::Free { .. } => unreachable!("only leaves in use are named"),
        });
    }

    /// Finds a member: its leaf, its index there, and its score.
    #[inline]
    pub(super) fn find(&self, member: &Member<'_>) -> Option<Found> {
        self.index.leaves_of(member.hash).find_map(|id| {
            let leaf = self.leaf(id);
            leaf.find(member.tag(), member.bytes).map(|at| Found { id, at, score: leaf.score(at) })
        })
    }

    /// Prefetches `members`, and returns the leaves that are likely to hold them.
    pub(super) fn prefetch_members(&self, members: &[&[u8]]) -> Ahead<&Leaf> {
        let hashes: Ahead<_> = members.iter().map(|member| self.hash(member)).collect();
        self.index.prefetch(&hashes);
        let mut found = Ahead::new();
        for &hash in &hashes {
            match self.index.leaves_of(hash).next() {
                Some(id) => found.push((id, tag_of(hash))),
                None => self.index.prefetch_behind(hash),
            }
        }
        let leaves = self.prefetch_leaves(found.iter().map(|(id, _)| *id), Leaf::prefetch_marks);
        leaves.iter().zip(&found).for_each(|(leaf, (_, tag))| leaf.prefetch_tagged(*tag));
        leaves
    }

    /// Prefetches the leaves with the given `ids`; `part` chooses what is prefetched of each.
    pub(super) fn prefetch_leaves(&self, ids: impl Iterator<Item = u32>, part: fn(&Leaf)) -> Ahead<&Leaf> {
        let slots: Ahead<_> = ids.map(|id| self.slots.get(id as usize)).collect();
        slots.iter().for_each(|slot| prefetch(*slot));
        let leaves: Ahead<_> = slots.iter().map(|slot| slot.leaf()).collect();
        leaves.iter().for_each(|leaf| prefetch_whole(*leaf));
        leaves.iter().for_each(|leaf| part(leaf));
        leaves
    }

    /// Adds a new member to leaf `id`, which has room, before the one at `at`.
    pub(super) fn insert(&mut self, id: u32, at: usize, new: &Member<'_>) {
        self.change_leaf(id, |leaf| leaf.insert(at, new));
        self.enter(new, id);
    }

    /// Adds a new member in a leaf of its own, and returns that leaf's id.
    pub(super) fn insert_alone(&mut self, new: &Member<'_>) -> u32 {
        let id = self.name(Leaf::of(new));
        self.enter(new, id);
        id
    }

    /// Adds members, which are in order and fit, in a leaf of their own. Returns its id, and whether all members are new.
    pub(super) fn insert_leaf(&mut self, members: &[Member<'_>]) -> (u32, bool) {
        let id = self.name(Leaf::of_all(members.iter().map(|new| (new.bytes, new.score, new.tag()))));
        let mut are_new = true;
        for (at, new) in members.iter().enumerate() {
            if at.is_multiple_of(LOOK_AHEAD) {
                self.index
                    .prefetch(&Ahead::from_iter(members[at..].iter().take(LOOK_AHEAD).map(|next| next.hash)));
            }
            // Another member with the same hash may lead to this leaf, and so to the member itself.
            let mut leaves = self.index.leaves_of(new.hash);
            are_new &= leaves.all(|other| {
                self.leaf(other).find(new.tag(), new.bytes).is_none_or(|found| (other, found) == (id, at))
            });
            drop(leaves);
            self.enter(new, id);
        }
        (id, are_new)
    }

    #[inline]
    fn enter(&mut self, new: &Member<'_>, id: u32) {
        self.len += 1;
        match new.indexed {
            Some(old) => self.index.relocate(new.hash, old, id),
            None => self.index.insert(new.hash, id),
        }
    }

    /// Moves a member to its new position within the same leaf.
    pub(super) fn move_within(&mut self, old: Found, new: &Member<'_>) {
        self.change_leaf(old.id, |leaf| {
            leaf.remove(old.at);
            let to = leaf.count_before(&new.place());
            leaf.insert(to, new);
        });
    }

    /// Removes a member. Its leaf may be left empty.
    pub(super) fn remove(&mut self, old: Found, member: &Member<'_>) {
        self.index.remove(member.hash, old.id);
        self.take_out(old);
    }

    /// Removes a member from its leaf but keeps its index entry, because it is re-added at once with
    /// [`Member::indexed`] set.
    pub(super) fn take_out(&mut self, old: Found) {
        self.len -= 1;
        if self.leaf(old.id).len() > 1 {
            self.change_leaf(old.id, |leaf| leaf.remove(old.at));
        } else {
            // Replace the leaf by an empty one: a huge member that a snapshot shares need not be copied to be dropped.
            self.replace(old.id, Leaf::join(&[]));
        }
    }

    /// Removes a range of members of a leaf, which may be left empty.
    pub(super) fn remove_range(&mut self, id: u32, range: Range<usize>) {
        for hash in self.prefetched_hashes(id, range.clone()) {
            self.index.remove(hash, id);
        }
        self.len -= range.len();
        let old = self.leaf(id);
        let rest = Leaf::join(&[(old, 0..range.start), (old, range.end..old.len())]);
        self.replace(id, rest);
    }

    /// Moves the members from `at` on into a new leaf, and returns that leaf's id.
    pub(super) fn split(&mut self, id: u32, at: usize) -> u32 {
        let whole = self.leaf(id);
        let (left, right) = (Leaf::join(&[(whole, 0..at)]), Leaf::join(&[(whole, at..whole.len())]));
        self.replace(id, left);
        let new = self.name(right);
        self.relocate(new, 0..self.leaf(new).len(), id);
        new
    }

    /// Merges two neighbouring leaves if they fit well into one, and returns its id; the other leaf is freed.
    pub(super) fn join(&mut self, left: u32, right: u32) -> Option<u32> {
        let (first, second) = (self.leaf(left), self.leaf(right));
        let (before, behind) = (first.len(), second.len());
        // Leave some room, so that the next members do not split the merged leaf again.
        if before + behind > MAX_MEMBERS * 3 / 4 || first.text_len() + second.text_len() > MAX_BYTES * 3 / 4 {
            return None;
        }
        let joined = Leaf::join(&[(first, 0..before), (second, 0..behind)]);
        let (kept, dropped, moved) =
            if before >= behind { (left, right, before..before + behind) } else { (right, left, 0..before) };
        self.replace(kept, joined);
        self.relocate(kept, moved, dropped);
        self.free(dropped);
        Some(kept)
    }

    /// Updates the index for members that have moved into a leaf from another.
    fn relocate(&mut self, id: u32, range: Range<usize>, from: u32) {
        for hash in self.prefetched_hashes(id, range) {
            self.index.relocate(hash, from, id);
        }
    }

    /// The hashes of a range of a leaf's members, whose index entries are prefetched.
    fn prefetched_hashes(&self, id: u32, range: Range<usize>) -> Ahead<u32> {
        let leaf = self.leaf(id);
        let hashes: Ahead<u32> = range.map(|at| self.hash(leaf.member(at))).collect();
        self.index.prefetch(&hashes);
        hashes
    }

    /// Calls `visit` with members and scores; see [`Index::scan`].
    pub(super) fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(&[u8], f64)) -> u64 {
        let prefetch = |ids: Ahead<u32>| _ = self.prefetch_leaves(ids.into_iter(), Leaf::prefetch_marks);
        self.index.scan(cursor, count, prefetch, |hash, id| {
            let leaf = self.leaf(id);
            let tagged = leaf.tagged(tag_of(hash)).filter(|&at| self.hash(leaf.member(at)) == hash);
            tagged.map(|at| visit(leaf.member(at), leaf.score(at))).count()
        })
    }

    /// The memory in bytes of the leaves, of the index, and of the structures between them.
    pub(super) fn memory_usage(&self) -> usize {
        self.memory + self.index.memory_usage() + self.slots.memory_usage()
    }

    /// Panics unless the count of the leaves' memory is right.
    #[cfg(test)]
    pub(super) fn check_memory(&self) {
        assert_eq!(
            (0..self.slots.len()).map(|id| self.slots.get(id).memory_usage()).sum::<usize>(),
            self.memory
        );
    }

    /// One step of defragmentation: the leaves come first, then the index.
    pub(super) fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        in_two_parts(from, self.slots.len(), |is_second, from| match is_second {
            false => self.slots.defrag(mover, from, |slot, mover| {
                slot.change(&mut self.memory, |slot| {
                    if let Slot::Leaf(leaf) = slot
                        && let Some(leaf) = mover.chunk(leaf)
                    {
                        leaf.defrag(mover);
                    }
                });
            }),
            true => self.index.defrag(mover, from),
        })
    }

    /// Stores a leaf, and returns the number assigned to it.
    fn name(&mut self, leaf: Leaf) -> u32 {
        let slot = Slot::Leaf(Arc::new(leaf));
        let Some(id) = self.free else {
            self.memory += slot.memory_usage();
            self.slots.push(slot);
            return u32::try_from(self.slots.len() - 1).expect("memory does not hold 2^32 leaves");
        };
        match self.put(id, slot) {
            Slot::Free { next } => self.free = next,
            Slot::Leaf(_) => unreachable!("the number was free"),
        }
        id
    }

    fn replace(&mut self, id: u32, leaf: Leaf) {
        self.put(id, Slot::Leaf(Arc::new(leaf)));
    }

    /// Fills a slot, and returns what it held.
    fn put(&mut self, id: u32, new: Slot) -> Slot {
        self.slots.get_mut(id as usize).change(&mut self.memory, |slot| std::mem::replace(slot, new))
    }

    /// Frees the number of an empty leaf.
    pub(super) fn free(&mut self, id: u32) {
        self.put(id, Slot::Free { next: self.free });
        self.free = Some(id);
    }
}
