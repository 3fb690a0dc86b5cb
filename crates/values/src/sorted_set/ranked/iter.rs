//! Iterators over ranges of ranks in a large sorted set.

use std::ops::Range;

use super::Ranked;
use super::leaf::Leaf;

/// An iterator over a large sorted set's members with their scores, from either end.
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    set: &'a Ranked,
    range: Range<usize>,
    /// The leaves at either end that were read last, each with the rank of its first member.
    front: Option<(&'a Leaf, usize)>,
    back: Option<(&'a Leaf, usize)>,
}

impl<'a> Iter<'a> {
    pub(super) fn new(set: &'a Ranked, range: Range<usize>) -> Self {
        Iter { set, range, front: None, back: None }
    }
}

/// The member at a rank, from the cached leaf, or from the leaf that then replaces it in the cache.
#[inline]
fn read<'a>(set: &'a Ranked, known: &mut Option<(&'a Leaf, usize)>, rank: usize) -> Option<(&'a [u8], f64)> {
    let (leaf, first) = match *known {
        Some((leaf, first)) if rank >= first && rank - first < leaf.len() => (leaf, first),
        _ => {
            let (leaf, at) = set.locate(rank)?;
            *known.insert((leaf, rank - at))
        }
    };
    Some((leaf.member(rank - first), leaf.score(rank - first)))
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a [u8], f64);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let rank = self.range.next()?;
        read(self.set, &mut self.front, rank)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.range.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let rank = self.range.next_back()?;
        read(self.set, &mut self.back, rank)
    }
}

impl ExactSizeIterator for Iter<'_> {}
