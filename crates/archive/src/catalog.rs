//! Finds from the names of an archive's objects what can be restored, and from which of them.
//!
//! A point can be restored if segments lead to it from a base without a gap. A failover that loses archived writes makes
//! a fork, and both branches can be restored.

use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};

use crate::name::{Base, History, Name, Point, Segment, Tag};

/// The most segments that other archivers end while one segment is open. It bounds the search for a point in a gap.
const MOST_OVERLAPS: usize = 2000;

/// The result of one complete listing.
#[derive(Default)]
pub struct Catalog {
    /// All bases, by their points.
    pub bases: Vec<Base>,
    /// All segments, by their ends.
    pub segments: Vec<Segment>,
    /// The times that can be restored.
    pub spans: Vec<Span>,
    pub(crate) pieces: Vec<(Tag, u32)>,
    /// The last segment of each history.
    pub endings: Vec<Segment>,
    /// For each history, the places in others from which a bridge leads to it.
    origins: HashMap<History, Vec<Point>>,
    /// The segments in which a clock goes back.
    setbacks: Vec<Segment>,
    /// For each segment, how it is reached.
    roots: Vec<Option<Root>>,
}

/// A time in which one shard's archive has no gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its first moment.
    pub from_ms: u64,
    /// The segment with its first moment.
    pub first: Segment,
    /// The segment with its last moment.
    pub last: Segment,
    /// The span follows another without any write between them. Only the clock has leapt.
    pub continues: bool,
}

#[derive(Clone, Copy)]
struct Root {
    span: u32,
    /// The segment's start can be restored. Otherwise only its part after a base can.
    is_linked: bool,
}

/// The objects from which a point is restored.
pub struct Path {
    /// The snapshot that is loaded first.
    pub base: Base,
    /// The segments in order, each with the offsets that are replayed.
    pub legs: Vec<(Segment, Range<u64>)>,
}

impl Catalog {
    /// Builds the catalog of the names that `list` hands over, in any order.
    pub fn of<E>(list: impl FnOnce(&mut dyn FnMut(Name)) -> Result<(), E>) -> Result<Catalog, E> {
        let mut catalog = Catalog::default();
        list(&mut |name| match name {
            Name::Base(base) => catalog.bases.push(base),
            Name::Segment(segment) => catalog.segments.push(segment),
            Name::Piece(tag, index) => catalog.pieces.push((tag, index)),
        })?;
        catalog.bases.sort_unstable();
        catalog.segments.sort_unstable();
        let histories = catalog.segments.chunk_by(|one, next| one.to.history == next.to.history);
        catalog.endings = histories.filter_map(<[Segment]>::last).copied().collect();
        for segment in &catalog.segments {
            if segment.is_bridge() {
                catalog.origins.entry(segment.to.history).or_default().push(segment.from);
            }
            if segment.to_ms < segment.from_ms {
                catalog.setbacks.push(*segment);
            }
        }
        catalog.link();
        Ok(catalog)
    }

    /// The names of all bases, then of all segments, and then of all pieces.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        let bases = self.bases.iter().map(|base| Name::Base(*base));
        let segments = self.segments.iter().map(|segment| Name::Segment(*segment));
        let pieces = self.pieces.iter().map(|(tag, index)| Name::Piece(*tag, *index));
        bases.chain(segments).chain(pieces)
    }

    /// Whether one point lies on the way to another, across any number of failovers.
    pub fn leads_to(&self, earlier: Point, mut later: Point) -> bool {
        // Only names that no archiver has written could lead in a circle.
        for _ in 0..=self.origins.len() {
            if later.history == earlier.history {
                return earlier.offset <= later.offset;
            }
            let origins = self.origins.get(&later.history).into_iter().flatten();
            match origins.filter(|it| it.offset <= later.offset).max_by_key(|it| it.offset) {
                Some(origin) => later = *origin,
                None => return false,
            }
        }
        false
    }

    /// Whether all writes from one point to a later one can be restored.
    pub fn has_no_gap(&self, earlier: Point, later: Point) -> bool {
        let before = |span: &&Span| self.span_of(span.first.from).filter(|_| span.continues);
        let mut spans = std::iter::successors(self.span_of(later), before).take(self.spans.len());
        self.leads_to(earlier, later) && spans.any(|span| Some(span) == self.span_of(earlier))
    }

    /// A key that sorts places by their time, but in the order of their stream where a clock was set back afterwards.
    pub fn order_of(&self, point: Point, time_ms: u64) -> (u64, u64) {
        let later = self.setbacks.iter().filter(|it| it.to_ms < time_ms && self.leads_to(point, it.from));
        (later.map(|it| it.to_ms).min().unwrap_or(time_ms), point.offset)
    }

    /// The time at which the archive ends. A clock that was ahead and has been corrected does not count.
    pub fn end_ms(&self) -> Option<u64> {
        self.endings.iter().map(|last| self.order_of(last.to, last.to_ms).0).max()
    }

    /// The spans that end in a gap or in the present, the newest last. The others end only in a leap of the clock.
    pub fn final_spans(&self) -> Vec<Span> {
        let mut spans = self.spans.clone();
        spans.retain(|span| !self.spans.iter().any(|next| next.continues && next.first.from == span.last.to));
        spans.sort_by_key(|span| self.order_of(span.last.to, span.last.to_ms));
        spans
    }

    /// Follows the segments from the bases on. A segment starts at a higher offset than the one that leads to it.
    fn link(&mut self) {
        let mut order = Vec::from_iter(0..self.segments.len());
        order.sort_unstable_by_key(|at| self.segments[*at].from.offset);
        self.roots = vec![None; order.len()];
        let mut reached: HashMap<History, Vec<(RangeInclusive<u64>, u32)>> = HashMap::new();
        for at in order {
            let segment = self.segments[at];
            let mut span_at = |point: Point| {
                let ranges = reached.entry(point.history).or_default();
                ranges.iter().rfind(|(range, _)| range.contains(&point.offset)).map(|(_, span)| *span)
            };
            let (before, beside) = (span_at(segment.from), span_at(segment.to));
            let Some((first, from_ms)) = self.start_of(&segment, before.is_some()) else { continue };
            let known = if segment.is_leap() { beside } else { before.or(beside) };
            let span = known.unwrap_or_else(|| {
                self.spans.push(Span {
                    from_ms: from_ms.min(segment.to_ms + 1),
                    first: segment,
                    last: segment,
                    continues: before.is_some(),
                });
                self.spans.len() as u32 - 1
            });
            let last = &mut self.spans[span as usize].last;
            *last = std::cmp::max_by_key(*last, segment, |it| (it.to_ms, it.to.offset));
            self.roots[at] = Some(Root { span, is_linked: before.is_some() });
            let ranges = reached.entry(segment.to.history).or_default();
            match ranges.last_mut() {
                Some((range, of)) if *of == span && range.contains(&first) => {
                    *range = *range.start()..=segment.to.offset.max(*range.end());
                }
                _ => ranges.push((first..=segment.to.offset, span)),
            }
        }
    }

    /// The first offset of a segment that can be restored, and the first moment that it answers for.
    fn start_of(&self, segment: &Segment, is_linked: bool) -> Option<(u64, u64)> {
        let first_ms = if segment.is_leap() { segment.to_ms } else { segment.from_ms + 1 };
        if is_linked {
            return Some((segment.from.offset, first_ms));
        }
        let base = self.bases_in(segment, segment.to.offset).first()?;
        Some((base.point.offset, base.time_ms.max(first_ms.min(segment.to_ms))))
    }

    /// The bases from a segment's start up to an offset.
    pub(crate) fn bases_in(&self, segment: &Segment, end: u64) -> &[Base] {
        let [first, last] = [segment.from.offset, end].map(|offset| Point { offset, ..segment.to });
        let rest = &self.bases[self.bases.partition_point(|base| base.point < first)..];
        &rest[..rest.partition_point(|base| base.point <= last)]
    }

    /// The segments with the first stamp at or after a moment, each with its first offset that can be restored.
    pub(crate) fn covering(&self, moment_ms: u64) -> impl Iterator<Item = (&Segment, u64)> {
        self.segments.iter().zip(&self.roots).filter_map(move |(segment, root)| {
            let (first, first_ms) = self.start_of(segment, root.as_ref()?.is_linked)?;
            (first_ms..=segment.to_ms).contains(&moment_ms).then_some((segment, first))
        })
    }

    /// The ends of the histories that may have writes which a bridge has left behind: that of its former master, and any
    /// that ended meanwhile.
    pub(crate) fn branches_beside<'a>(&'a self, bridge: &'a Segment) -> impl Iterator<Item = &'a Segment> {
        self.endings.iter().filter(|last| {
            if last.to.history == bridge.from.history {
                last.to > bridge.from
            } else {
                last.to.history != bridge.to.history && (bridge.from_ms..=bridge.to_ms).contains(&last.to_ms)
            }
        })
    }

    /// The segments through which a point can be restored, the one that ends first before the others.
    fn through(&self, point: Point) -> impl Iterator<Item = (&Segment, Root)> {
        let start = self.segments.partition_point(|segment| segment.to < point);
        let later = self.segments[start..].iter().zip(&self.roots[start..]).take(MOST_OVERLAPS);
        later.take_while(move |(segment, _)| segment.to.history == point.history).filter_map(
            move |(segment, root)| {
                let (first, _) = self.start_of(segment, root.as_ref()?.is_linked)?;
                (first <= point.offset).then_some((segment, (*root)?))
            },
        )
    }

    /// The segment with the command at a point that can be restored, or else one that ends there.
    pub fn segment_at(&self, point: Point) -> Option<&Segment> {
        self.through(point).map(|(segment, _)| segment).max_by_key(|segment| segment.to.offset > point.offset)
    }

    /// The span of a point that can be restored.
    pub fn span_of(&self, point: Point) -> Option<&Span> {
        self.through(point).next().map(|(_, root)| &self.spans[root.span as usize])
    }

    /// The way to a point from the last base before it.
    pub fn path_to(&self, point: Point) -> Option<Path> {
        self.path(point, point.offset)
    }

    /// The way to the point of a base from an earlier one.
    pub fn path_before(&self, base: &Base) -> Option<Path> {
        self.path(base.point, base.point.offset.checked_sub(1)?)
    }

    /// The way to a point from the last base at or below the offset `highest`.
    fn path(&self, mut point: Point, highest: u64) -> Option<Path> {
        let mut legs = Vec::new();
        // Only names that no archiver has written could lead in a circle.
        while legs.len() <= self.segments.len() {
            let base_in = |segment| self.bases_in(segment, point.offset.min(highest)).last().copied();
            let (segment, base) = self.through(point).find_map(|(segment, root)| {
                let (base, leads_back) = (base_in(segment), root.is_linked && segment.from != point);
                (base.is_some() || leads_back).then_some((segment, base))
            })?;
            legs.push((*segment, base.map_or(segment.from, |base| base.point).offset..point.offset));
            if let Some(base) = base {
                legs.reverse();
                return Some(Path { base, legs });
            }
            point = segment.from;
        }
        None
    }
}

impl Path {
    /// The names of its base and segments.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        std::iter::once(Name::Base(self.base))
            .chain(self.legs.iter().map(|(segment, _)| Name::Segment(*segment)))
    }

    /// The size of all that is read.
    pub fn bytes(&self) -> u64 {
        self.legs.iter().map(|(segment, _)| segment.bytes()).fold(self.base.bytes, u64::saturating_add)
    }
}
