//! A set of small numbers that finds its next member in a few steps, however far away that is.
//!
//! It tells which buckets of a table, and which slots of a database, hold keys with an expiry. Each number is a bit, and the words
//! that are not zero are such a set again. The first 64 numbers need no allocation, which is all that the table of a slot mostly has.

use redoubt_values::steps::step;

const BITS: usize = u64::BITS as usize;

/// A hierarchical bit set. It takes one bit for each number up to the greatest.
#[derive(Debug, Default)]
pub(super) struct BitTree {
    first: u64,
    rest: Option<Box<Rest>>,
}

/// The part of a `BitTree` that holds the numbers from 64 on.
#[derive(Debug, Default)]
struct Rest {
    words: Vec<u64>,
    /// The indexes of the words that are not zero.
    in_use: BitTree,
}

impl BitTree {
    /// Adds a number to the set.
    pub fn insert(&mut self, number: usize) {
        let bit = 1 << (number % BITS);
        let Some(index) = (number / BITS).checked_sub(1) else {
            self.first |= bit;
            return;
        };
        let rest = self.rest.get_or_insert_default();
        if index >= rest.words.len() {
            rest.words.resize(index + 1, 0);
        }
        if rest.words[index] == 0 {
            rest.in_use.insert(index);
        }
        rest.words[index] |= bit;
    }

    /// Removes a number from the set, if it is present.
    pub fn remove(&mut self, number: usize) {
        let bit = 1 << (number % BITS);
        let Some(index) = (number / BITS).checked_sub(1) else {
            self.first &= !bit;
            return;
        };
        if let Some(rest) = &mut self.rest
            && let Some(word) = rest.words.get_mut(index).filter(|word| **word & bit != 0)
        {
            *word &= !bit;
            if *word == 0 {
                rest.in_use.remove(index);
            }
        }
    }

    /// The least member that is `from` or above.
    pub fn next(&self, from: usize) -> Option<usize> {
        step();
        let index = from / BITS;
        let word = match index.checked_sub(1) {
            None => self.first,
            Some(index) => *self.rest.as_ref()?.words.get(index)?,
        };
        let ahead = word >> (from % BITS);
        if ahead != 0 {
            return Some(from + ahead.trailing_zeros() as usize);
        }
        let rest = self.rest.as_ref()?;
        let next = rest.in_use.next(index)?;
        Some((next + 1) * BITS + rest.words[next].trailing_zeros() as usize)
    }

    /// Frees the memory for the numbers from `end` on, none of which may be a member.
    pub fn shrink_to(&mut self, end: usize) {
        debug_assert_eq!(self.next(end), None);
        let words = end.div_ceil(BITS).saturating_sub(1);
        match &mut self.rest {
            Some(rest) if words > 0 => {
                rest.words.truncate(words);
                rest.words.shrink_to(words);
                rest.in_use.shrink_to(words);
            }
            _ => self.rest = None,
        }
    }

    /// The bytes that the set has allocated.
    pub fn bytes(&self) -> usize {
        let of =
            |rest: &Rest| size_of::<Rest>() + rest.words.capacity() * size_of::<u64>() + rest.in_use.bytes();
        self.rest.as_deref().map_or(0, of)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_an_ordered_set(
            changes in prop::collection::vec((any::<bool>(), prop_oneof![0..200usize, 4100..4200usize, 0..400_000usize]), 0..200),
        ) {
            let (mut tree, mut model) = (BitTree::default(), BTreeSet::new());
            for (add, number) in changes {
                if add {
                    tree.insert(number);
                    model.insert(number);
                } else {
                    let number = model.range(number..).next().copied().unwrap_or(number);
                    tree.remove(number);
                    model.remove(&number);
                    tree.shrink_to(model.last().map_or(0, |last| last + 1));
                }
                for from in [0, number, number + 1] {
                    prop_assert_eq!(tree.next(from), model.range(from..).next().copied());
                }
            }
            prop_assert!(std::iter::successors(tree.next(0), |last| tree.next(last + 1)).eq(model));
        }
    }
}
