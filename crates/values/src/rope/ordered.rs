//! Ropes whose leaves are in an order of their own, such as that of stream IDs.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use super::{Child, Leaf, Node, Rope, child_near_end, unshared};

/// An offset at which a search has ended. It is only a hint, so any value is allowed.
#[derive(Debug, Default)]
pub(super) struct Finger(AtomicU32);

impl Clone for Finger {
    fn clone(&self) -> Self {
        Finger::default()
    }
}

impl<L: Leaf> Rope<L> {
    /// The offset after all leaves for which `before` is true. Those must be the rope's first leaves.
    pub fn partition(&self, before: impl Fn(&L) -> bool) -> usize {
        self.last_before(before).map_or(0, |(begin, leaf)| begin + leaf.weight())
    }

    /// The last leaf for which `before` is true, and the offset at which it begins. Checks a few leaves on each level.
    pub fn last_before(&self, before: impl Fn(&L) -> bool) -> Option<(usize, &L)> {
        let (mut child, mut offset) = (self.root.as_ref().filter(|root| before(root.first_leaf()))?, 0);
        loop {
            match &*child.node {
                Node::Leaf(leaf) => return Some((offset, leaf)),
                Node::Branch(children) => {
                    // Skip the first child: `before` is true for its first leaf, or the search would not have reached
                    // this branch.
                    let last = children[1..].partition_point(|child| before(child.first_leaf()));
                    offset += children[..last].iter().map(|child| child.weight).sum::<usize>();
                    child = &children[last];
                }
            }
        }
    }

    /// [`Rope::last_before`] for searches that often end where the one before did. `reaches` is true only for a leaf behind which
    /// `before` is false.
    pub fn last_before_again(
        &self,
        before: impl Fn(&L) -> bool,
        reaches: impl Fn(&L) -> bool,
    ) -> Option<(usize, &L)> {
        let offset = self.finger.0.load(Relaxed) as usize;
        if let Some((leaf, inner)) = self.locate(offset).filter(|(leaf, _)| before(leaf) && reaches(leaf)) {
            return Some((offset - inner, leaf));
        }
        self.last_before(before).inspect(|(begin, _)| self.finger.0.store(*begin as u32, Relaxed))
    }

    /// [`Rope::locate`] for a change that leaves the leaf's weight as it is. It copies what a frozen copy still shares.
    pub fn locate_mut(&mut self, offset: usize) -> Option<(&mut L, usize)> {
        let mut child = self.root.as_mut().filter(|root| offset < root.weight)?;
        let mut inner = offset;
        loop {
            let weight = child.weight;
            match unshared(&mut child.node) {
                Node::Leaf(leaf) => return Some((leaf, inner)),
                Node::Branch(children) => {
                    let (index, within) = child_near_end(children, weight, inner);
                    (child, inner) = (&mut children[index], within);
                }
            }
        }
    }
}

impl<L> Rope<L> {
    /// The number of branches above the rope's leaves.
    pub fn branch_count(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.branch_count(self.height))
    }
}

impl<L> Child<L> {
    /// Reads no leaf, since those are many.
    fn branch_count(&self, height: u32) -> usize {
        match &*self.node {
            Node::Leaf(_) => 0,
            Node::Branch(_) if height == 1 => 1,
            Node::Branch(children) => {
                1 + children.iter().map(|child| child.branch_count(height - 1)).sum::<usize>()
            }
        }
    }

    fn first_leaf(&self) -> &L {
        let mut child = self;
        loop {
            match &*child.node {
                Node::Leaf(leaf) => return leaf,
                Node::Branch(children) => child = &children[0],
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone)]
    struct Number(usize);

    impl Leaf for Number {
        fn weight(&self) -> usize {
            self.0 % 3 + 1
        }
    }

    #[test]
    fn the_leaves_before_a_number_are_found() {
        for len in [0, 1, 2, 40, 3000] {
            let rope: Rope<Number> = (0..len).map(Number).collect();
            for sought in [0, 1, len / 2, len.saturating_sub(1), len, len + 1] {
                let expected: usize = (0..sought.min(len)).map(|number| Number(number).weight()).sum();
                assert_eq!(rope.partition(|leaf| leaf.0 < sought), expected, "{sought} of {len}");
            }
        }
    }
}
