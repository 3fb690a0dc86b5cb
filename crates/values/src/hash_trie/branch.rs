//! The tree above the leaves: finding, inserting, removing, and the splits and merges that follow.
//!
//! Each change keeps `memory` up to date, which is the sum of [`memory_of`] over the table's leaves.

use triomphe::Arc;

use super::leaf::{self, Leaf};
use super::{BITS, Hashed, KeyHasher, Layout};
use crate::Mover;

/// The number of slots in a branch.
const SLOTS: u32 = 1 << BITS;

const _: () = assert!(size_of::<Child>() == 32);

/// A subtree and the number of entries in it.
#[derive(Debug, Clone)]
// The alignment keeps a `Child` within one cache line.
#[repr(align(32))]
pub(super) struct Child {
    pub(super) count: usize,
    pub(super) node: Node,
}

#[derive(Debug, Clone)]
pub(super) enum Node {
    Leaf(Leaf),
    Branch(Branch),
}

/// Children in hash order, each over a run of slots that begins where `starts` has a bit. A branch is stored inline in
/// its parent, so that a level costs one memory access.
#[derive(Debug, Clone)]
pub(super) struct Branch {
    starts: u64,
    children: Arc<[Child]>,
}

/// The memory of a leaf, and of its place in a branch.
pub(super) fn memory_of(leaf: &Leaf) -> usize {
    leaf.memory_usage() + size_of::<Child>()
}

/// Runs a change that may move `leaf` into an allocation of another size.
#[inline(always)]
pub(super) fn change(leaf: &mut Leaf, memory: &mut usize, change: impl FnOnce(&mut Leaf)) {
    *memory -= memory_of(leaf);
    change(leaf);
    *memory += memory_of(leaf);
}

impl Child {
    pub(super) fn leaf(leaf: Leaf) -> Self {
        Child { count: leaf.len(), node: Node::Leaf(leaf) }
    }

    /// The leaf and the index in it at which a key lies.
    #[inline(always)]
    pub(super) fn find<L: Layout>(&self, hashed: &Hashed<'_>) -> Option<(&Leaf, usize)> {
        let leaf = self.leaf_of(hashed);
        leaf.find::<L>(hashed).map(|index| (leaf, index))
    }

    /// The leaf that a key belongs into. The leaf itself is not read.
    #[inline(always)]
    fn leaf_of(&self, hashed: &Hashed<'_>) -> &Leaf {
        let (mut child, mut level) = (self, 0);
        loop {
            match &child.node {
                Node::Leaf(leaf) => return leaf,
                Node::Branch(branch) => child = &branch.children[branch.index_of(hashed.slot(level))],
            }
            level += 1;
        }
    }

    /// The leaf that a key belongs into, for a change that keeps the number of its entries.
    pub(super) fn leaf_mut(&mut self, hashed: &Hashed<'_>) -> &mut Leaf {
        let (mut child, mut level) = (self, 0);
        loop {
            match &mut child.node {
                Node::Leaf(leaf) => return leaf,
                Node::Branch(branch) => {
                    let index = branch.index_of(hashed.slot(level));
                    child = &mut branch.children_mut()[index];
                }
            }
            level += 1;
        }
    }

    /// The bytes of the entry at `rank`, which must be below `count`.
    pub(super) fn entry_at(&self, rank: usize) -> &[u8] {
        let (mut child, mut rank) = (self, rank);
        loop {
            match &child.node {
                Node::Leaf(leaf) => return leaf.entry(rank),
                Node::Branch(branch) => {
                    let mut children = branch.children.iter();
                    child = children
                        .find(|child| {
                            let here = rank < child.count;
                            rank -= if here { 0 } else { child.count };
                            here
                        })
                        .expect("the rank is below the count of the branch");
                }
            }
        }
    }

    /// Moves the leaf with the entry at `rank`, which must be below `count`, and the branches that begin there. Returns
    /// the number of entries from `rank` on that this has dealt with.
    pub(super) fn defrag(&mut self, mover: &mut Mover, mut rank: usize, memory: &mut usize) -> usize {
        match &mut self.node {
            Node::Leaf(leaf) => change(leaf, memory, |leaf| leaf.defrag(mover)),
            Node::Branch(branch) => {
                if rank == 0 && mover.wants(&branch.children) {
                    branch.children = branch.children.iter().cloned().collect();
                }
                for child in Arc::get_mut(&mut branch.children).into_iter().flatten() {
                    if rank < child.count {
                        return child.defrag(mover, rank, memory);
                    }
                    rank -= child.count;
                }
            }
        }
        self.count - rank
    }

    /// Adds a key that is not in this subtree yet. `level` is the level this child has or would have as a branch.
    pub(super) fn insert<L: Layout>(
        &mut self,
        hashed: &Hashed<'_>,
        value: &[u8],
        level: u32,
        memory: &mut usize,
    ) {
        let len = L::entry_len(hashed.key, value);
        if let Node::Leaf(leaf) = &mut self.node {
            if leaf.admits(len) {
                change(leaf, memory, |leaf| leaf.push::<L>(hashed, value));
                self.count += 1;
                return;
            }
            self.node = Node::Branch(Branch { starts: 1, children: vec![self.clone()].into() });
        }
        let Node::Branch(branch) = &mut self.node else { unreachable!("it was made a branch above") };
        let slot = hashed.slot(level);
        while branch.must_split(slot, len) {
            branch.split::<L>(slot, hashed.hasher, level, memory);
        }
        let index = branch.index_of(slot);
        branch.children_mut()[index].insert::<L>(hashed, value, level + 1, memory);
        self.count += 1;
    }

    /// Removes a key, which must be in this subtree.
    pub(super) fn remove<L: Layout>(&mut self, hashed: &Hashed<'_>, level: u32, memory: &mut usize) {
        self.count -= 1;
        let branch = match &mut self.node {
            Node::Leaf(leaf) => {
                let index = leaf.find::<L>(hashed).expect("the caller found the key");
                return change(leaf, memory, |leaf| leaf.remove(index));
            }
            Node::Branch(branch) => branch,
        };
        let slot = hashed.slot(level);
        let index = branch.index_of(slot);
        branch.children_mut()[index].remove::<L>(hashed, level + 1, memory);
        while branch.merge(slot, memory) {}
        if let [only] = branch.children()
            && matches!(only.node, Node::Leaf(_))
        {
            *self = only.clone();
        }
    }
}

impl Branch {
    /// The children, each with the run of slots that it covers.
    pub(super) fn spans(&self) -> impl Iterator<Item = (&Child, std::ops::Range<u32>)> {
        self.children.iter().scan(self.starts, |starts, child| {
            let first = starts.trailing_zeros();
            *starts &= *starts - 1;
            Some((child, first..starts.trailing_zeros().min(SLOTS)))
        })
    }

    #[inline(always)]
    pub(super) fn children(&self) -> &[Child] {
        &self.children
    }

    /// Mutable access to the branch's children, which are copied first if a frozen table shares them.
    #[inline]
    fn children_mut(&mut self) -> &mut [Child] {
        if !self.children.is_unique() {
            self.children = self.children.iter().cloned().collect();
        }
        Arc::get_mut(&mut self.children).expect("nobody else has them")
    }

    /// Replaces a range of children with `new` ones. The others are moved, since a clone would have to load each one's
    /// reference count.
    fn splice<const N: usize>(&mut self, old: std::ops::Range<usize>, new: [Child; N]) {
        let mut children = Vec::with_capacity(self.children.len() + N);
        children.extend(self.children_mut().iter_mut().map(|child| std::mem::replace(child, new[0].clone())));
        children.splice(old, new);
        self.children = children.into();
    }

    /// The index of the child that covers `slot`: the number of children that begin at or before it, minus one.
    #[inline(always)]
    pub(super) fn index_of(&self, slot: u32) -> usize {
        // Shortcut for full branches, such as the upper ones of a large table: not every processor counts bits in one
        // instruction.
        if self.starts == u64::MAX {
            return slot as usize;
        }
        (self.starts << (SLOTS - 1 - slot)).count_ones() as usize - 1
    }

    /// The first slot of the child that covers `slot`, and the number of slots it covers.
    #[inline]
    fn span(&self, slot: u32) -> (u32, u32) {
        let first = slot - (self.starts << (SLOTS - 1 - slot)).leading_zeros();
        let end = slot + 1 + (self.starts >> slot >> 1).trailing_zeros();
        (first, end.min(SLOTS) - first)
    }

    /// Whether the child at `slot` is a leaf that must be halved before it takes `len` bytes. A leaf of a
    /// single slot is not halved but becomes a branch.
    fn must_split(&self, slot: u32, len: usize) -> bool {
        match &self.children[self.index_of(slot)].node {
            Node::Leaf(leaf) => !leaf.admits(len) && self.span(slot).1 > 1,
            Node::Branch(_) => false,
        }
    }

    /// Splits the leaf at `slot` in two.
    fn split<L: Layout>(&mut self, slot: u32, hasher: &KeyHasher, level: u32, memory: &mut usize) {
        let (index, (first, slots)) = (self.index_of(slot), self.span(slot));
        let middle = first + slots / 2;
        let Node::Leaf(whole) = &self.children[index].node else { unreachable!("only leaves are halved") };
        let halves = whole.halve::<L>(hasher, level, middle);
        *memory = *memory - memory_of(whole) + memory_of(&halves[0]) + memory_of(&halves[1]);
        self.splice(index..index + 1, halves.map(Child::leaf));
        self.starts |= 1 << middle;
    }

    /// Joins the leaf at `slot` with the leaf it was once split from, if both together are at most half full;
    /// says whether it did.
    fn merge(&mut self, slot: u32, memory: &mut usize) -> bool {
        let (index, (first, slots)) = (self.index_of(slot), self.span(slot));
        if slots == SLOTS {
            return false;
        }
        let buddy = if first & slots == 0 { index + 1 } else { index - 1 };
        let (left, right) = (index.min(buddy), index.max(buddy));
        if self.span(first ^ slots).1 != slots {
            return false;
        }
        // The counts settle most cases, and spare a look at the other leaf.
        let counts = [left, right].map(|index| self.children[index].count);
        if !counts.contains(&0) && counts[0] + counts[1] > leaf::MAX_ENTRIES / 2 {
            return false;
        }
        let (Node::Leaf(one), Node::Leaf(other)) = (&self.children[left].node, &self.children[right].node)
        else {
            return false;
        };
        let merged = if one.len() == 0 {
            other.clone()
        } else if other.len() == 0 {
            one.clone()
        } else if one.byte_len() + other.byte_len() <= leaf::MAX_BYTES / 2 {
            let mut merged = one.clone();
            merged.absorb(other);
            merged
        } else {
            return false;
        };
        *memory = *memory - memory_of(one) - memory_of(other) + memory_of(&merged);
        self.starts &= !(1 << (first | slots));
        self.splice(left..right + 1, [Child::leaf(merged)]);
        true
    }
}
