//! Iterators over ranges of ranks, for both encodings of a sorted set.

use std::ops::Range;

use super::packed::score_of;
use super::ranked::{self, Ranked};
use crate::{Entry, ListPack, listpack};

/// An iterator over a sorted set's members with their scores, from either end.
#[derive(Debug, Clone)]
pub struct Iter<'a>(Source<'a>);

#[derive(Debug, Clone)]
enum Source<'a> {
    /// A listpack, in which members and scores alternate.
    Pack(listpack::Iter<'a>),
    Tree(ranked::Iter<'a>),
}

impl<'a> Iter<'a> {
    pub(super) fn of_pack(pack: &'a ListPack, range: Range<usize>) -> Self {
        Iter(Source::Pack(pack.iter_range(2 * range.start..2 * range.end)))
    }

    pub(super) fn of_tree(tree: &'a Ranked, range: Range<usize>) -> Self {
        Iter(Source::Tree(tree.range(range)))
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (Entry<'a>, f64);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Source::Pack(entries) => Some((entries.next()?, score_of(entries.next()?))),
            Source::Tree(members) => members.next().map(|(member, score)| (Entry::Str(member), score)),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match &self.0 {
            Source::Pack(entries) => (entries.len() / 2, Some(entries.len() / 2)),
            Source::Tree(members) => members.size_hint(),
        }
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Source::Pack(entries) => {
                let score = score_of(entries.next_back()?);
                Some((entries.next_back()?, score))
            }
            Source::Tree(members) => members.next_back().map(|(member, score)| (Entry::Str(member), score)),
        }
    }
}

impl ExactSizeIterator for Iter<'_> {}
