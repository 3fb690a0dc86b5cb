//! Walking the trie in hash order: whole, or in steps that survive changes between them.

use std::marker::PhantomData;
use std::ops::Range;

use super::branch::{Child, Node};
use super::leaf::Leaf;
use super::{KeyHasher, Layout};

/// The leaves under a child, in hash order.
#[derive(Debug, Clone)]
pub(super) struct Leaves<'a> {
    /// The unvisited children of each branch on the path to the next leaf.
    path: Vec<std::slice::Iter<'a, Child>>,
}

impl<'a> Leaves<'a> {
    pub(super) fn new(root: &'a Child) -> Self {
        Leaves { path: vec![std::slice::from_ref(root).iter()] }
    }
}

impl<'a> Iterator for Leaves<'a> {
    type Item = &'a Leaf;

    fn next(&mut self) -> Option<&'a Leaf> {
        loop {
            match self.path.last_mut()?.next().map(|child| &child.node) {
                None => drop(self.path.pop()),
                Some(Node::Leaf(leaf)) => return Some(leaf),
                Some(Node::Branch(branch)) => self.path.push(branch.children().iter()),
            }
        }
    }
}

/// All entries of a table in hash order, as keys and values.
#[derive(Debug, Clone)]
pub struct Iter<'a, L> {
    leaves: Leaves<'a>,
    leaf: Option<&'a Leaf>,
    index: usize,
    layout: PhantomData<L>,
}

impl<'a, L> Iter<'a, L> {
    pub(super) fn new(root: &'a Child) -> Self {
        Iter { leaves: Leaves::new(root), leaf: None, index: 0, layout: PhantomData }
    }
}

impl<'a, L: Layout> Iterator for Iter<'a, L> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(leaf) = self.leaf.filter(|leaf| self.index < leaf.len()) {
                self.index += 1;
                return Some(L::split(leaf.entry(self.index - 1)));
            }
            self.leaf = Some(self.leaves.next()?);
            self.index = 0;
        }
    }
}

/// The state of one scan call.
pub(super) struct Scan<'a, F> {
    pub(super) hasher: &'a KeyHasher,
    /// The lowest scan position that this call visits.
    pub(super) cursor: u64,
    /// The number of entries that this scan call is still to visit.
    pub(super) left: usize,
    pub(super) visit: &'a mut F,
}

impl<F: FnMut(&[u8], &[u8])> Scan<'_, F> {
    /// Visits the entries under `child`, which covers `positions`. Returns the position to resume from if the scan call
    /// ends here.
    pub(super) fn walk<L: Layout>(&mut self, child: &Child, positions: Range<u64>) -> Option<u64> {
        if positions.end <= self.cursor {
            return None;
        }
        match &child.node {
            Node::Leaf(leaf) if positions.start < self.cursor || leaf.len() > self.left => {
                self.visit_part::<L>(leaf).or((self.left == 0).then_some(positions.end))
            }
            Node::Leaf(leaf) => {
                self.visit_all::<L>(leaf);
                (self.left == 0).then_some(positions.end)
            }
            // Below the last level that positions distinguish, all entries share one position.
            Node::Branch(_) if positions.end - positions.start == 1 => {
                Leaves::new(child).for_each(|leaf| self.visit_all::<L>(leaf));
                (self.left == 0).then_some(positions.end)
            }
            Node::Branch(branch) => {
                let slot_len = (positions.end - positions.start) >> super::BITS;
                let at = |slot: u32| positions.start + u64::from(slot) * slot_len;
                branch.spans().find_map(|(child, span)| self.walk::<L>(child, at(span.start)..at(span.end)))
            }
        }
    }

    fn visit_all<L: Layout>(&mut self, leaf: &Leaf) {
        leaf.entries().map(L::split).for_each(|(key, value)| (self.visit)(key, value));
        self.left = self.left.saturating_sub(leaf.len());
    }

    /// Visits a leaf's entries from the cursor on in the order of their positions, as many as are wanted. Returns the
    /// position of the first unvisited one.
    fn visit_part<L: Layout>(&mut self, leaf: &Leaf) -> Option<u64> {
        let placed = leaf.entries().map(|entry| (self.hasher.hash(L::split(entry).0).position(), entry));
        let mut ahead: Vec<_> = placed.filter(|(position, _)| *position >= self.cursor).collect();
        ahead.sort_unstable_by_key(|(position, _)| *position);
        // Visit entries with the same scan position together: a cursor cannot separate them.
        for alike in ahead.chunk_by(|a, b| a.0 == b.0) {
            if self.left == 0 {
                return Some(alike[0].0);
            }
            alike.iter().map(|(_, entry)| L::split(entry)).for_each(|(key, value)| (self.visit)(key, value));
            self.left = self.left.saturating_sub(alike.len());
        }
        None
    }
}
