//! A leaf: up to 64 members with their scores, in order, in one run of bytes.
//!
//! ```text
//! | members | their ends, 2 bytes each | scores, `width` each | tags, 1 each | seats, 1 each |
//!  \------------ as they came ---------/ \------------------- in order ---------------------/
//! ```
//!
//! A member's seat is its index in storage order. So a write moves only the small arrays after the members, and leaves
//! most of the leaf's cache lines alone.
//!
//! Neighbours have similar scores, so a leaf keeps only the bytes in which its scores differ ([`Frame`]): none where
//! all are equal, two or three for consecutive integers. A tag is eight bits of the member's hash, to reject mismatches
//! quickly.

use std::hint::select_unpredictable;
use std::ops::Range;

use super::{Bound, Member, reserve};
use crate::bytes::{places_of, same};
use crate::memory::{prefetch_compared, prefetch_whole};

/// The maximum number of members in a leaf.
pub(super) const MAX_MEMBERS: usize = 64;
/// The maximum bytes of members in a leaf with more than one, so that a huge member is alone and is never copied for
/// the sake of another.
pub(super) const MAX_BYTES: usize = 4096;

/// The bytes per member for its end offset, its tag and its storage index.
const MARKS: usize = 4;

/// A leaf of a large sorted set: members in order of score and bytes.
#[derive(Debug, Clone)]
pub(super) struct Leaf {
    bytes: Vec<u8>,
    frame: Frame,
    count: u8,
}

/// The offsets of the arrays that follow the members' bytes.
struct Parts {
    ends: usize,
    scores: usize,
    tags: usize,
    seats: usize,
}

/// The encoding of a leaf's scores: the bytes in which they differ, and the value of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
// `Frame` is packed so that a leaf fits into a smaller size class.
#[repr(C, packed)]
struct Frame {
    /// The bits that all scores of the leaf share; zero where they differ.
    common: u64,
    /// The number of bytes stored for each score.
    width: u8,
    /// The number of low bytes of each score that are not stored.
    skipped: u8,
}

impl Frame {
    /// The encoding for scores that equal `bits` except in the bits that are set in `differing`.
    fn new(bits: u64, differing: u64) -> Self {
        if differing == 0 {
            return Frame { common: bits, width: 0, skipped: 0 };
        }
        let skipped = (differing.trailing_zeros() / 8) as u8;
        let width = 8 - (differing.leading_zeros() / 8) as u8 - skipped;
        let frame = Frame { common: 0, width, skipped };
        Frame { common: bits & !frame.mask(), ..frame }
    }

    /// The mask of the score bits that are stored.
    #[inline]
    fn mask(self) -> u64 {
        let kept = u64::MAX.checked_shr(64 - 8 * u32::from(self.width)).unwrap_or(0);
        kept.checked_shl(8 * u32::from(self.skipped)).unwrap_or(0)
    }

    fn holds(self, score: f64) -> bool {
        score.to_bits() & !self.mask() == self.common
    }

    /// An encoding that holds the same scores as this one, and also `score`.
    fn with(self, score: f64) -> Self {
        Frame::new(score.to_bits(), self.mask() | (score.to_bits() ^ self.common))
    }

    /// Writes the stored bytes of a score into `out`, which has exactly their length.
    fn write(self, score: f64, out: &mut [u8]) {
        let skipped = usize::from(self.skipped);
        out.copy_from_slice(&score.to_bits().to_le_bytes()[skipped..skipped + out.len()]);
    }
}

impl Leaf {
    /// A leaf with one member.
    pub(super) fn of(member: &Member<'_>) -> Self {
        let frame = Frame::new(member.score.to_bits(), 0);
        let mut leaf = Leaf { bytes: Vec::new(), frame, count: 0 };
        leaf.insert(0, member);
        leaf
    }

    /// Moves the leaf's bytes if they are due.
    pub(super) fn defrag(&mut self, mover: &mut crate::Mover) {
        mover.vec(&mut self.bytes);
    }

    /// Builds a leaf from ranges of other leaves, which follow each other in order.
    pub(super) fn join(parts: &[(&Leaf, Range<usize>)]) -> Self {
        let members = parts.iter().flat_map(|(leaf, range)| range.clone().map(move |at| (*leaf, at)));
        Leaf::of_all(members.map(|(leaf, at)| (leaf.member(at), leaf.score(at), leaf.tags()[at])))
    }

    /// Builds a leaf from members with their scores and tags, which are in order and fit.
    pub(super) fn of_all<'a>(members: impl Iterator<Item = (&'a [u8], f64, u8)> + Clone) -> Self {
        let first = members.clone().next().map_or(0, |(_, score, _)| score.to_bits());
        let (mut count, mut text, mut differing) = (0, 0, 0);
        for (member, score, _) in members.clone() {
            (count, text, differing) =
                (count + 1, text + member.len(), differing | (score.to_bits() ^ first));
        }
        let frame = Frame::new(first, differing);
        let width = usize::from(frame.width);
        let mut joined = Leaf { bytes: Vec::new(), frame, count: count as u8 };
        reserve(&mut joined.bytes, text + (width + MARKS) * count);
        joined.bytes.resize(text + (width + MARKS) * count, 0);
        let (Parts { ends, scores, tags, seats }, bytes) = (joined.parts(), &mut joined.bytes);
        let mut end = 0;
        for (to, (member, score, tag)) in members.enumerate() {
            bytes[end..][..member.len()].copy_from_slice(member);
            end += member.len();
            bytes[ends + 2 * to..][..2].copy_from_slice(&(end as u16).to_le_bytes());
            frame.write(score, &mut bytes[scores + width * to..][..width]);
            (bytes[tags + to], bytes[seats + to]) = (tag, to as u8);
        }
        joined
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        usize::from(self.count)
    }

    /// Prefetches the leaf's scores and members.
    pub(super) fn prefetch(&self) {
        prefetch_whole(&self.bytes[..]);
    }

    /// Prefetches what a search or a write reads: the arrays after the members, and the end of the last member.
    pub(super) fn prefetch_marks(&self) {
        prefetch_whole(&self.bytes[self.text_len().saturating_sub(32)..]);
    }

    /// Prefetches the leaf's members that have `tag`, a byte of their hash.
    pub(super) fn prefetch_tagged(&self, tag: u8) {
        self.tagged(tag).for_each(|at| prefetch_whole(self.member(at)));
    }

    /// Prefetches the member that a new one with this score will be compared with, if their scores tie.
    pub(super) fn prefetch_rival(&self, score: f64) {
        let score_at = self.scores();
        let lower = partition(0..self.len() - 1, |at| score_at(at) < score);
        if score_at(lower) == score {
            prefetch_compared(self.member(lower));
        }
    }

    /// The total size of the leaf's members in bytes.
    pub(super) fn text_len(&self) -> usize {
        self.parts().ends
    }

    /// The leaf's memory usage in bytes, its reference count included.
    pub(super) fn memory_usage(&self) -> usize {
        size_of::<usize>() + size_of::<Self>() + self.bytes.capacity()
    }

    /// Whether a member of `len` bytes fits into this leaf.
    pub(super) fn admits(&self, len: usize) -> bool {
        self.len() < MAX_MEMBERS && self.text_len().saturating_add(len) <= MAX_BYTES
    }

    #[inline]
    pub(super) fn score(&self, at: usize) -> f64 {
        self.scores()(at)
    }

    /// [`Leaf::score`] as a closure, for several reads.
    #[inline(always)]
    fn scores(&self) -> impl Fn(usize) -> f64 {
        let (Frame { common, width, skipped }, mask) = (self.frame, self.frame.mask());
        // Read each score as a whole word, at an offset that puts the stored bytes in their final position.
        let (start, width, skipped) = (self.parts().scores, usize::from(width), usize::from(skipped));
        move |at| {
            let from = start + width * at;
            let word = match self.bytes.get(from.wrapping_sub(skipped)..).and_then(<[u8]>::first_chunk) {
                Some(word) => u64::from_le_bytes(*word),
                None => word_of(&self.bytes[from..from + width], skipped),
            };
            f64::from_bits(common | word & mask)
        }
    }

    #[inline]
    pub(super) fn member(&self, at: usize) -> &[u8] {
        &self.bytes[self.span(self.seat(at))]
    }

    /// The index in the leaf of `member`, whose hash has the byte `tag`.
    #[inline]
    pub(super) fn find(&self, tag: u8, member: &[u8]) -> Option<usize> {
        self.tagged(tag).find(|&at| same(self.member(at), member))
    }

    /// The indices of the leaf's members that have `tag`, a byte of their hash.
    #[inline(always)]
    pub(super) fn tagged(&self, tag: u8) -> impl Iterator<Item = usize> + use<> {
        places_of(tag, &self.bytes, self.parts().tags..self.parts().seats)
    }

    /// The number of members before a bound.
    pub(super) fn count_before(&self, bound: &Bound<'_>) -> usize {
        let score_at = self.scores();
        let is_before = |at: usize| bound.is_after(score_at(at), || self.member(at));
        let Some(score) = bound.score() else { return partition(0..self.len(), is_before) };
        // Compare scores first: they nearly always decide, without reading the members.
        let lower = partition(0..self.len(), |at| score_at(at) < score);
        if lower == self.len() || score_at(lower) != score {
            return lower;
        }
        if lower + 1 == self.len() || score_at(lower + 1) != score {
            return lower + usize::from(is_before(lower));
        }
        partition(lower..self.len(), is_before)
    }

    /// Adds a member before the one at `at`. The caller has checked [`Self::admits`].
    pub(super) fn insert(&mut self, at: usize, new: &Member<'_>) {
        if !self.frame.holds(new.score) {
            self.widen(self.frame.with(new.score));
        }
        let (seat, width, len) = (self.count, usize::from(self.frame.width), new.bytes.len());
        let Parts { ends, scores, tags, seats } = self.parts();
        let gaps = [(ends, len), (scores, 2), (scores + width * at, width), (tags + at, 1), (seats + at, 1)];
        let [member, end, score, tag, its_seat] = open_gaps(&mut self.bytes, gaps);
        let bytes = &mut self.bytes[..];
        bytes[member..][..len].copy_from_slice(new.bytes);
        // The end offset of a huge member may overflow, but it is alone in its leaf, so that offset is never read.
        bytes[end..][..2].copy_from_slice(&((ends + len) as u16).to_le_bytes());
        self.frame.write(new.score, &mut bytes[score..][..width]);
        (bytes[tag], bytes[its_seat]) = (new.tag(), seat);
        self.count += 1;
    }

    /// Removes the member at `at`.
    pub(super) fn remove(&mut self, at: usize) {
        let (width, Parts { ends, scores, tags, seats }) = (usize::from(self.frame.width), self.parts());
        let (mut seat, last) = (self.seat(at), self.len() - 1);
        let (mut span, of_last) = (self.span(seat), self.span(last));
        let bytes = &mut self.bytes;
        if span.len() == of_last.len() {
            // The last stored member fills the gap, so no other member moves.
            bytes.copy_within(of_last.clone(), span.start);
            let moved = places_of(last as u8, bytes, seats..bytes.len()).next().expect("every seat is taken");
            bytes[seats + moved] = seat as u8;
            (seat, span) = (last, of_last);
        } else {
            for end in bytes[ends + 2 * seat..scores].as_chunks_mut().0 {
                *end = (u16::from_le_bytes(*end) - span.len() as u16).to_le_bytes();
            }
            bytes[seats..].iter_mut().for_each(|other| *other -= u8::from(*other > seat as u8));
        }
        let (member, end) = ((span.start, span.len()), (ends + 2 * seat, 2));
        close_gaps(bytes, [member, end, (scores + width * at, width), (tags + at, 1), (seats + at, 1)]);
        self.count -= 1;
        if bytes.len() < bytes.capacity() / 2 {
            bytes.shrink_to(bytes.len() + bytes.len() / 8);
        }
    }

    /// Re-encodes all scores of the leaf with `frame`, which must be able to hold them.
    fn widen(&mut self, frame: Frame) {
        let (count, width, Parts { scores, tags, .. }) = (self.len(), usize::from(frame.width), self.parts());
        let mut bytes = Vec::new();
        reserve(&mut bytes, self.bytes.len() + (width - usize::from(self.frame.width)) * count);
        bytes.extend_from_slice(&self.bytes[..scores]);
        bytes.resize(scores + width * count, 0);
        for (at, out) in bytes[scores..].chunks_exact_mut(width).enumerate() {
            frame.write(self.score(at), out);
        }
        bytes.extend_from_slice(&self.bytes[tags..]);
        (self.bytes, self.frame) = (bytes, frame);
    }

    #[inline]
    fn parts(&self) -> Parts {
        let seats = self.bytes.len() - self.len();
        let tags = seats - self.len();
        let scores = tags - usize::from(self.frame.width) * self.len();
        Parts { ends: scores - 2 * self.len(), scores, tags, seats }
    }

    #[inline]
    fn tags(&self) -> &[u8] {
        &self.bytes[self.parts().tags..self.parts().seats]
    }

    #[inline]
    fn seat(&self, at: usize) -> usize {
        self.bytes[self.parts().seats + at].into()
    }

    /// The byte range of the member with this storage index.
    #[inline]
    fn span(&self, seat: usize) -> Range<usize> {
        let ends = self.bytes[self.text_len()..].as_chunks().0;
        let end = |seat: usize| usize::from(u16::from_le_bytes(ends[seat]));
        seat.checked_sub(1).map_or(0, end)..if self.count == 1 { self.text_len() } else { end(seat) }
    }
}

/// Builds a word in which `kept` follows `skipped` low bytes.
#[cold]
fn word_of(kept: &[u8], skipped: usize) -> u64 {
    let mut word = [0; 8];
    word[skipped..][..kept.len()].copy_from_slice(kept);
    u64::from_le_bytes(word)
}

/// Opens gaps at several offsets, each given with its length, in ascending order. Returns where the gaps begin
/// afterwards.
#[inline(always)]
fn open_gaps<const N: usize>(bytes: &mut Vec<u8>, gaps: [(usize, usize); N]) -> [usize; N] {
    let (mut end, mut shift) = (bytes.len(), gaps.iter().map(|(_, len)| len).sum());
    reserve(bytes, shift);
    bytes.resize(end + shift, 0);
    let mut starts = [0; N];
    for (start, (at, len)) in starts.iter_mut().zip(gaps).rev() {
        bytes.copy_within(at..end, at + shift);
        (end, shift) = (at, shift - len);
        *start = at + shift;
    }
    starts
}

/// Removes bytes at several offsets, given as for [`open_gaps`].
#[inline(always)]
fn close_gaps<const N: usize>(bytes: &mut Vec<u8>, gaps: [(usize, usize); N]) {
    let mut shift = 0;
    for (number, (at, len)) in gaps.into_iter().enumerate() {
        let end = gaps.get(number + 1).map_or(bytes.len(), |(next, _)| *next);
        bytes.copy_within(at + len..end, at - shift);
        shift += len;
    }
    bytes.truncate(bytes.len() - shift);
}

/// The first index in a range for which `is_before` is false; it is true for all earlier ones. The search is
/// branchless, since a processor could not predict the comparisons.
#[inline]
fn partition(range: Range<usize>, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut from, mut left) = (range.start, range.len());
    while left > 1 {
        let half = left / 2;
        from = select_unpredictable(is_before(from + half), from + half, from);
        left -= half;
    }
    from + usize::from(left == 1 && is_before(from))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn contents(leaf: &Leaf) -> Vec<(u64, Vec<u8>)> {
        (0..leaf.len()).map(|at| (leaf.score(at).to_bits(), leaf.member(at).to_vec())).collect()
    }

    #[test]
    fn scores_take_the_bytes_in_which_they_differ() {
        let mut leaf = Leaf::of(&Member { score: 1000.0, bytes: b"a", hash: 0, indexed: None });
        assert_eq!(leaf.frame.width, 0);
        leaf.insert(1, &Member { score: 1000.0, bytes: b"b", hash: 0, indexed: None });
        assert_eq!(leaf.frame.width, 0);
        leaf.insert(2, &Member { score: 1001.0, bytes: b"a", hash: 0, indexed: None });
        assert_eq!(leaf.frame.width, 1);
        leaf.insert(3, &Member { score: f64::INFINITY, bytes: b"a", hash: 0, indexed: None });
        let scores: Vec<f64> = (0..4).map(|at| leaf.score(at)).collect();
        assert_eq!(scores, [1000.0, 1000.0, 1001.0, f64::INFINITY]);
        assert_eq!(Leaf::join(&[(&leaf, 0..2)]).frame.width, 0);
    }

    #[test]
    fn a_huge_member_is_alone() {
        let huge = vec![b'x'; 100_000];
        let leaf = Leaf::of(&Member { score: 0.5, bytes: &huge, hash: 0, indexed: None });
        assert!(!leaf.admits(0) && leaf.member(0) == huge);
        assert_eq!(contents(&Leaf::join(&[(&leaf, 0..1)])), contents(&leaf));
    }

    fn any_score() -> impl Strategy<Value = f64> {
        prop_oneof![
            (0..100i32).prop_map(f64::from),
            any::<f64>().prop_filter("a score", |score| !score.is_nan())
        ]
    }

    proptest! {
        #[test]
        fn holds_what_was_inserted_and_not_removed(
            steps in prop::collection::vec((any::<prop::sample::Index>(), any_score(), "[a-c]{0,40}", any::<bool>()), 1..120),
        ) {
            let mut leaf = Leaf::of(&Member { score: 1.0, bytes: b"first", hash: 1 << 24, indexed: None });
            let mut model = vec![(1f64.to_bits(), b"first".to_vec())];
            for (at, score, text, removes) in steps {
                if removes && model.len() > 1 {
                    let at = at.index(model.len());
                    leaf.remove(at);
                    model.remove(at);
                } else if leaf.admits(text.len()) {
                    let at = at.index(model.len() + 1);
                    leaf.insert(at, &Member { score, bytes: text.as_bytes(), hash: 5 << 24, indexed: None });
                    model.insert(at, (score.to_bits(), text.into_bytes()));
                }
                prop_assert_eq!(&contents(&leaf), &model);
                prop_assert_eq!(leaf.tagged(5).count() + leaf.tagged(1).count(), model.len());
            }
            let middle = leaf.len() / 2;
            let (left, right) = (Leaf::join(&[(&leaf, 0..middle)]), Leaf::join(&[(&leaf, middle..leaf.len())]));
            prop_assert_eq!(contents(&left), &model[..middle]);
            prop_assert_eq!(contents(&Leaf::join(&[(&left, 0..middle), (&right, 0..right.len())])), model);
        }
    }
}
