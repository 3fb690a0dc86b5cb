//! Looks for several keys at once, so that they wait for memory together, and leaves a trail to each for the lookup that follows.
//!
//! Where the key is there, its trail spares that lookup the search. It is a guess: the table may have changed since, or be another one. So it counts
//! only if the entry at its end has the key.

use std::cell::Cell;

use super::branch::{Child, Node};
use super::leaf::Leaf;
use super::{KeyHasher, LEVELS_PER_HASH, Layout, slot_of, tag_of};
use crate::memory::{LOOK_AHEAD, prefetch, prefetch_whole};

/// The way from the root to where a key seems to lie.
#[derive(Clone, Copy)]
struct Trail {
    /// The address of the key, by which its lookup is known.
    key: usize,
    /// The index of the child at each level, a byte for each, the first level in the lowest.
    children: u64,
    /// The index in the leaf; beyond all entries if none has the key's tag.
    entry: usize,
}

impl Trail {
    const NONE: Trail = Trail { key: 0, children: 0, entry: usize::MAX };
}

thread_local! {
    /// The trails of this thread's last look ahead.
    static TRAILS: [Cell<Trail>; LOOK_AHEAD] = const { [const { Cell::new(Trail::NONE) }; LOOK_AHEAD] };
    /// Which of them is for the next lookup.
    static NEXT: Cell<usize> = const { Cell::new(0) };
}

/// Starts loading the entries of the first keys. All descend together, and each step reads what the one before asked for.
pub(super) fn look(root: &Child, hasher: &KeyHasher, keys: &[&[u8]]) {
    let mut ways = [(root, 0, 0); LOOK_AHEAD];
    let ways = &mut ways[..keys.len().min(LOOK_AHEAD)];
    for ((_, word, _), key) in ways.iter_mut().zip(keys) {
        *word = hasher.hash(key).word;
    }
    for level in 0..LEVELS_PER_HASH {
        let mut are_there = true;
        for (child, word, children) in ways.iter_mut() {
            match &child.node {
                Node::Leaf(leaf) => leaf.prefetch_tags(),
                Node::Branch(branch) => {
                    let index = branch.index_of(slot_of(*word, level));
                    *child = &branch.children()[index];
                    *children |= (index as u64) << (u8::BITS * level);
                    prefetch(*child);
                    are_there = false;
                }
            }
        }
        if are_there {
            break;
        }
    }
    let mut are_regular = true;
    NEXT.set(0);
    TRAILS.with(|trails| {
        for ((&(child, word, children), key), trail) in ways.iter().zip(keys).zip(trails) {
            let mut entry = Trail::NONE.entry;
            if let Node::Leaf(leaf) = &child.node {
                for index in leaf.tagged(tag_of(word)) {
                    entry = index;
                    match leaf.is_regular() {
                        true => prefetch_whole(leaf.entry(index)),
                        false => leaf.prefetch_ends(index),
                    }
                }
                are_regular &= leaf.is_regular();
            }
            trail.set(Trail { key: key.as_ptr().addr(), children, entry });
        }
    });
    if !are_regular {
        for (child, word, _) in ways.iter() {
            if let Node::Leaf(leaf) = &child.node {
                leaf.tagged(tag_of(*word)).for_each(|index| prefetch_whole(leaf.entry(index)));
            }
        }
    }
}

/// The leaf and the index in it at which `key` lies, if the next trail leads there. `None` tells nothing.
#[inline(always)]
pub(super) fn find<'a, L: Layout>(root: &'a Child, key: &[u8]) -> Option<(&'a Leaf, usize)> {
    let trail = TRAILS.with(|trails| trails.get(NEXT.get()).map(Cell::get))?;
    if trail.key != key.as_ptr().addr() {
        return None;
    }
    NEXT.set(NEXT.get() + 1);
    let (mut child, mut children) = (root, trail.children);
    loop {
        match &child.node {
            Node::Leaf(leaf) => return leaf.has_at::<L>(trail.entry, key).then_some((leaf, trail.entry)),
            Node::Branch(branch) => child = branch.children().get(usize::from(children as u8))?,
        }
        children >>= u8::BITS;
    }
}
