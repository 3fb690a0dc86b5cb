//! A piece of the stream's memory, and what is known of the units in it.

use std::ops::Range;
use std::sync::Arc;

use crate::lineage::ReplId;

/// Whom units are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Replicas and the append-only file.
    All,
    /// Replicas alone: what keeps a link alive, and messages.
    Replicas,
    /// The append-only file alone: what clients write on a replica.
    File,
}

impl Audience {
    /// Whether replicas get it.
    pub fn has_replicas(self) -> bool {
        self != Audience::File
    }

    /// Whether the append-only file gets it.
    pub fn has_file(self) -> bool {
        self != Audience::Replicas
    }
}

/// What whole units that follow one another have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Whom they are for.
    pub audience: Audience,
    /// The database that the first unit takes for selected; `None` if it selects one itself.
    pub from: Option<u32>,
    /// The database that is selected after the last; `None` if none is.
    pub to: Option<u32>,
    /// It is one unit that selects a database which may be selected already.
    pub selects_again: bool,
}

impl Part {
    /// Units for everybody that select their databases themselves.
    pub const ALL: Part = Part::new(Audience::All, None, None);
    /// Units for replicas that need no database.
    pub const BARE: Part = Part::new(Audience::Replicas, None, None);

    /// Units for `audience` that begin in one database and end in another.
    pub const fn new(audience: Audience, from: Option<u32>, to: Option<u32>) -> Part {
        Part { audience, from, to, selects_again: false }
    }

    /// Takes in the units that follow, if they are of the same kind.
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

/// A part and where it ends in the bytes that it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// What is known of it.
    pub part: Part,
    /// The number of bytes up to its end.
    pub end: usize,
}

/// Adds units that end at `end` to a list of stretches.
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
    /// What has to be added (and may wrap) to the number of bytes that replicas were given before a place, to get the
    /// replication offset there.
    pub base: u64,
}

impl Name {
    /// The replication offset at a place before which replicas were given `fed` bytes.
    pub fn offset(&self, fed: u64) -> u64 {
        self.base.wrapping_add(fed)
    }
}

/// A stretch of a segment.
#[derive(Clone, Debug)]
pub(super) struct Run {
    /// What is known of its units.
    pub(super) part: Part,
    /// Their history; none if no replica could continue it.
    pub(super) name: Option<Arc<Name>>,
    /// It is the rest of a stretch that the segment before it was too small for, so its first unit may have begun there.
    pub(super) continues: bool,
    /// No later units join it.
    pub(super) closed: bool,
    /// Where it ends in the segment.
    pub(super) end: usize,
}

impl Run {
    pub(super) fn new(part: Part, name: Option<Arc<Name>>) -> Run {
        Run { part, name, continues: false, closed: false, end: 0 }
    }

    /// What is left for the next segment.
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
    /// The position of its first byte.
    pub(super) start: u64,
    /// How many bytes before it are for replicas.
    pub(super) fed: u64,
    pub(super) bytes: Vec<u8>,
    /// They cover all bytes.
    pub(super) runs: Vec<Run>,
    /// How many bytes are for the file alone.
    own: usize,
    /// Held by readers that stand in this segment.
    pub(super) pin: Arc<()>,
}

impl Segment {
    /// An empty one that begins where this one ends.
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
        // The segment and its pin each lie behind the two counts of an `Arc`.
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

    /// Adds bytes, for which there is room. Returns how many of them are for replicas.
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

    /// The stretches with their places in `bytes`.
    pub(super) fn each_run(&self) -> impl Iterator<Item = (Range<usize>, &Run)> {
        let starts = std::iter::once(0).chain(self.runs.iter().map(|run| run.end));
        starts.zip(&self.runs).map(|(start, run)| (start..run.end, run))
    }

    /// The next bytes for replicas between places `from` and `until`, at most `max`; empty if there are none.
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

    /// The position of the byte for replicas before which there are `fed` others.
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
