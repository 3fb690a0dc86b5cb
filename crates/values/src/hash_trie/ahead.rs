//! Prefetches several keys at once, so that their cache misses overlap. The lookups that follow find their paths in the
//! cache.

use super::branch::{Child, Node};
use super::{KeyHasher, LEVELS_PER_HASH, slot_of, tag_of};
use crate::memory::{LOOK_AHEAD, prefetch, prefetch_whole};

/// Prefetches the entries of the first keys. All descend together, and each step reads what the previous one
/// prefetched.
pub(super) fn look(root: &Child, hasher: &KeyHasher, keys: &[&[u8]]) {
    let mut ways = [(root, 0); LOOK_AHEAD];
    let ways = &mut ways[..keys.len().min(LOOK_AHEAD)];
    for ((_, word), key) in ways.iter_mut().zip(keys) {
        *word = hasher.hash(key).word;
    }
    for level in 0..LEVELS_PER_HASH {
        let mut are_there = true;
        for (child, word) in ways.iter_mut() {
            match &child.node {
                Node::Leaf(leaf) => leaf.prefetch_tags(),
                Node::Branch(branch) => {
                    *child = &branch.children()[branch.index_of(slot_of(*word, level))];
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
    for (child, word) in ways.iter() {
        if let Node::Leaf(leaf) = &child.node {
            for index in leaf.tagged(tag_of(*word)) {
                match leaf.is_regular() {
                    true => prefetch_whole(leaf.entry(index)),
                    false => leaf.prefetch_ends(index),
                }
            }
            are_regular &= leaf.is_regular();
        }
    }
    if !are_regular {
        for (child, word) in ways.iter() {
            if let Node::Leaf(leaf) = &child.node {
                leaf.tagged(tag_of(*word)).for_each(|index| prefetch_whole(leaf.entry(index)));
            }
        }
    }
}
