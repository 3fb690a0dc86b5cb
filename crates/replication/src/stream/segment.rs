//! A piece of the stream's memory, and what is known of the units in it.

use std::ops::Range;
use std::sync::Arc;

use crate::lineage::ReplId;

/// The readers of the stream that a unit is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// The units are for replicas and the append-only file.
    All,
    /// The units are for replicas only: keepalives and pub/sub messages.
    Replicas,
    /// The units are for the append-only file only: clients' writes on a replica.
    File,
}

impl Audience {
    /// Whether this audience includes replicas.
    pub fn has_replicas(self) -> bool {
        self != Audience::File
    }

    /// Whether this audience includes the append-only file.
    pub fn has_file(self) -> bool {
        self != Audience::Replicas
    }
}

/// The properties shared by a run of consecutive whole units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The readers that the units are meant for.
    pub audience: Audience,
    /// The database that the first unit assumes to be selected; `None` if it selects one itself.
    pub from: Option<u32>,
    /// The database that is selected after the last unit; `None` if none is.
    pub to: Option<u32>,
    /// The part is a single unit that selects a database which may already be selected.
    pub selects_again: bool,
}

impl Part {
    /// Units for all readers that select their databases themselves.
    pub const ALL: Part = Part::new(Audience::All, None, None);
    /// Units for replicas that need no database.
    pub const BARE: Part = Part::new(Audience::Replicas, None, None);

    /// Describes units for `audience` that begin in database `from` and end in database `to`.
    pub const fn new(audience: Audience, from: Option<u32>, to: Option<u32>) -> Part {
        Part { audience, from, to, selects_again: false }
    }

    /// Extends this part by the units that follow, if they are of the same kind.
    fn extend(&mut self, next: Part) -> bool {
        let alike = self.audience == next.audience
            && (next.from.is_none() || next.from == self.to)
            && !(self.selects_again || next.selects_again);
        if alike {
            self.to = next.to.or(self.to);
        }
        alike
    }
}

/// A run of consecutive units with the same properties, and the offset at which it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The properties of the stretch's units.
    pub part: Part,
    /// The number of bytes up to the stretch's end.
    pub end: usize,
}

/// Adds units that end at offset `end` to `stretches`.
pub fn join(stretches: &mut Vec<Stretch>, part: Part, end: usize) {
    if let Some(last) = stretches.last_mut()
        && last.part.extend(part)
    {
        last.end = end;
    } else {
        stretches.push(Stretch { part, end });
    }
}

/// The replication history that units belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name {
    /// The replication id.
    pub replid: ReplId,
    /// The value to add, with wrapping, to the count of bytes for replicas at a position, to get the replication offset
    /// there.
    pub base: u64,
}

impl Name {
    /// The replication offset at the position before which replicas were given `fed` bytes.
    pub fn offset(&self, fed: u64) -> u64 {
        self.base.wrapping_add(fed)
    }
}

/// A run of consecutive units with the same properties within one segment.
#[derive(Clone, Debug)]
pub(super) struct Run {
    /// The properties of the run's units.
    pub(super) part: Part,
    /// The units' replication history; `None` if no replica could continue it.
    pub(super) name: Option<Arc<Name>>,
    /// The run is the rest of a stretch that did not fit into the previous segment, so its first unit may have begun
    /// there.
    pub(super) continues: bool,
    /// No later units are merged into this run.
    pub(super) closed: bool,
    /// The offset in the segment at which the run ends.
    pub(super) end: usize,
}

impl Run {
    pub(super) fn new(part: Part, name: Option<Arc<Name>>) -> Run {
        Run { part, name, continues: false, closed: false, end: 0 }
    }

    /// The continuation of this run, for the bytes that go into the next segment.
    pub(super) fn rest(self) -> Run {
        Run { part: Part { from: None, ..self.part }, continues: true, ..self }
    }

    fn extend(&mut self, next: &Run) -> bool {
        let same_name = match (&self.name, &next.name) {
            (Some(ours), Some(theirs)) => Arc::ptr_eq(ours, theirs),
            (None, None) => true,
            _ => false,
        };
        same_name && !self.closed && self.part.extend(next.part)
    }
}

/// A piece of the stream. It does not change once it is sealed.
#[derive(Debug, Default)]
pub(super) struct Segment {
    /// The stream position of the segment's first byte.
    pub(super) start: u64,
    /// The number of bytes for replicas before this segment.
    pub(super) fed: u64,
    pub(super) bytes: Vec<u8>,
    /// The segment's runs, which together cover all of its bytes.
    pub(super) runs: Vec<Run>,
    /// The number of the segment's bytes that are for the append-only file alone.
    own: usize,
    /// A reference-counted token, held by each reader whose position is in this segment.
    pub(super) pin: Arc<()>,
}

impl Segment {
    /// An empty segment that begins where this one ends.
    pub(super) fn successor(&self, capacity: usize) -> Segment {
        Segment {
            start: self.end(),
            fed: self.fed_end(),
            bytes: Vec::with_capacity(capacity),
            ..Segment::default()
        }
    }

    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    pub(super) fn fed_end(&self) -> u64 {
        self.fed + (self.bytes.len() - self.own) as u64
    }

    pub(super) fn is_pinned(&self) -> bool {
        Arc::strong_count(&self.pin) > 1
    }

    pub(super) fn memory_bytes(&self) -> usize {
        // The segment and its pin each carry the two reference counts of an `Arc`.
        let counts = 2 * size_of::<usize>();
        let parts = [
            counts + size_of::<Segment>(),
            counts,
            self.bytes.capacity(),
            self.runs.capacity() * size_of::<Run>(),
        ];
        parts.into_iter().filter(|bytes| *bytes > 0).map(redoubt_values::memory::size_class).sum()
    }

    pub(super) fn room(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Appends bytes to the segment, which must have room for them. Returns how many of them are for replicas.
    pub(super) fn push(&mut self, bytes: &[u8], run: &Run) -> u64 {
        debug_assert!(bytes.len() <= self.room());
        self.bytes.extend_from_slice(bytes);
        let end = self.bytes.len();
        if let Some(last) = self.runs.last_mut()
            && last.extend(run)
        {
            last.end = end;
        } else {
            self.runs.push(Run { end, ..run.clone() });
        }
        if run.part.audience.has_replicas() {
            return bytes.len() as u64;
        }
        self.own += bytes.len();
        0
    }

    /// The segment's runs of units, each with its range in `bytes`.
    pub(super) fn each_run(&self) -> impl Iterator<Item = (Range<usize>, &Run)> {
        let starts = std::iter::once(0).chain(self.runs.iter().map(|run| run.end));
        starts.zip(&self.runs).map(|(start, run)| (start..run.end, run))
    }

    /// The next bytes for replicas between offsets `from` and `until`, at most `max`; empty if there are none.
    pub(super) fn for_replicas(&self, from: usize, until: usize, max: usize) -> Range<usize> {
        let len = self.bytes.len().min(until);
        if self.own == 0 {
            return from..len.min(from.saturating_add(max));
        }
        let mut found = len..len;
        for (range, run) in self.each_run().filter(|(range, _)| range.end > from) {
            match run.part.audience.has_replicas() {
                true if found.is_empty() => found = range.start.max(from).min(len)..range.end.min(len),
                true => found.end = range.end.min(len),
                false if found.is_empty() => {}
                false => break,
            }
        }
        found.start..found.end.min(found.start.saturating_add(max))
    }

    /// The stream position of byte number `fed`, counting only the bytes meant for replicas.
    pub(super) fn position_of(&self, fed: u64) -> u64 {
        let mut left = fed - self.fed;
        for (range, run) in self.each_run().filter(|_| self.own > 0) {
            let len = range.len() as u64;
            match run.part.audience.has_replicas() {
                true if left < len => return self.start + range.start as u64 + left,
                true => left -= len,
                false => {}
            }
        }
        if self.own > 0 { self.end() } else { self.start + left }
    }
}
