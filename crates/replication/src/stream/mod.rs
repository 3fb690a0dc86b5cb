//! The one stream of effects: what the node's data went through, as the commands that replay it.
//!
//! Replicas and the append-only file read it, each at its own position and none under the engine's lock. The stream has
//! a *position* of its own, which counts its bytes and only ever grows. The replication offset is another number: it
//! follows the history that the node holds, and jumps when a replica takes over its master's. [`Name`] converts one to
//! the other.
//!
//! One write on its way, on a master with a replica and an append-only file:
//!
//! ```text
//! SET k v                        a client's command, in a batch under the engine's lock
//! Effects::append                *3 SET k v, for database 0, for everybody
//! Effects::end_unit              the unit is whole: one effect, so it needs no MULTI and EXEC
//! Feed::append_parts             the stream takes the batch: position 700 -> 729, offset 100 -> 129
//!   the lock is free
//! Reader::read                   the replica's writer gets the bytes after its offset 100, and sends them
//! FileReader::read               the file's writer gets them with their database, and writes them
//! Commit::synced reaches 729     after the fsync; with `appendfsync always` the reply leaves now
//! REPLCONF ACK 129 FACK 129      the replica has the write, and has it on its disk
//! ```
//!
//! Not every unit is for every reader ([`Audience`]). PING and PUBLISH are for replicas alone, and what clients write
//! on a writable replica is for its own file alone. So the stream records for each stretch of units which readers it is
//! for and in which database it begins. Stretches that are alike are merged, so a busy master's segment has a single
//! one. A reader that needs units of one kind only (those of a slot, say) would get another field in [`Part`].
//!
//! Bytes are appended to one open segment. When that is full it is sealed: it goes behind an `Arc` and never changes
//! again, so readers share it. Only what a reader takes of the open segment is copied, under a lock that is held for
//! that copy alone. A segment is kept for as long as a reader is in it or in an earlier one, or [`Stream::keep`] asks
//! for it.

mod file;
mod reader;
mod segment;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use file::{FileReader, Piece};
use parking_lot::Mutex;
pub use reader::{Reader, ReaderProbe, Slice};
pub use segment::{Audience, Name, Part, Stretch, join};
use segment::{Run, Segment};

const SEGMENT_MIN: usize = 16 * 1024;
const SEGMENT_MAX: usize = 64 * 1024;

/// The stream of effects. The engine appends to it; replicas and the append-only file read it.
#[derive(Debug)]
pub struct Stream {
    inner: Mutex<Inner>,
    /// The position after the last byte, for readers that only want to know whether there is more. It always lies between
    /// units.
    end: AtomicU64,
    /// The number of stream bytes before `end` that are meant for replicas.
    fed: AtomicU64,
}

#[derive(Debug)]
struct Inner {
    sealed: VecDeque<Arc<Segment>>,
    /// The memory that the sealed segments use.
    sealed_bytes: usize,
    open: Segment,
    /// The number of the stream's last bytes to keep even if no reader needs them.
    keep: Option<u64>,
    /// The replication history that appended units belong to.
    name: Option<Arc<Name>>,
}

/// The result of [`Stream::append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The number of appended bytes that replicas get.
    pub fed: u64,
    /// A segment was sealed, which is the time to check for readers that lag too far behind.
    pub sealed: bool,
}

impl Default for Stream {
    fn default() -> Self {
        let inner = Inner {
            sealed: VecDeque::new(),
            sealed_bytes: 0,
            open: Segment::default(),
            keep: None,
            name: None,
        };
        Stream { inner: Mutex::new(inner), end: AtomicU64::new(0), fed: AtomicU64::new(0) }
    }
}

impl Inner {
    /// The capacity of a new segment: a sixteenth of what is kept, so that trimming is never far off the configured
    /// size.
    fn segment_capacity(&self) -> usize {
        match self.keep {
            Some(bytes) => (bytes / 16).clamp(SEGMENT_MIN as u64, SEGMENT_MAX as u64) as usize,
            None => SEGMENT_MAX,
        }
    }

    fn next_segment(&mut self) {
        let next = self.open.successor(self.segment_capacity());
        let full = std::mem::replace(&mut self.open, next);
        if full.bytes.is_empty() {
            // Move the empty segment's pin to its successor, so that readers in it keep their position.
            self.open.pin = full.pin;
        } else {
            self.sealed_bytes += full.memory_bytes();
            self.sealed.push_back(Arc::new(full));
        }
    }

    fn trim(&mut self) {
        while let Some(first) = self.sealed.front() {
            let wanted = self.keep.is_some_and(|keep| self.open.end() - first.end() < keep);
            if wanted || first.is_pinned() {
                break;
            }
            self.sealed_bytes -= first.memory_bytes();
            self.sealed.pop_front();
        }
    }

    /// Frees segments after a reader has stopped, or when the size to keep has been lowered.
    fn release(&mut self) {
        self.trim();
        if self.keep.is_none() && self.sealed.is_empty() && !self.open.is_pinned() {
            // No reader is left, so free the open segment too.
            self.open = self.open.successor(0);
        }
    }

    fn first(&self) -> &Segment {
        self.sealed.front().map_or(&self.open, |first| &**first)
    }

    /// The sealed segment with the byte at `position`.
    fn segment_at(&self, position: u64) -> Option<&Arc<Segment>> {
        let after = self.sealed.partition_point(|segment| segment.start <= position);
        self.sealed.get(after.checked_sub(1)?).filter(|segment| position < segment.end())
    }

    /// The sealed segment that holds byte number `fed`, counting only the bytes meant for replicas.
    fn segment_of(&self, fed: u64) -> Option<&Arc<Segment>> {
        let after = self.sealed.partition_point(|segment| segment.fed <= fed);
        self.sealed.get(after.checked_sub(1)?).filter(|segment| fed < segment.fed_end())
    }

    fn pin_at(&self, position: u64) -> Arc<()> {
        self.segment_at(position).map_or(&self.open.pin, |segment| &segment.pin).clone()
    }
}

impl Stream {
    /// Appends whole units to the stream. `parts` covers all of `bytes`.
    pub fn append(&self, bytes: &[u8], parts: &[Stretch]) -> Appended {
        debug_assert_eq!(parts.last().map_or(0, |last| last.end), bytes.len(), "bytes that are for nobody");
        let mut appended = Appended { fed: 0, sealed: false };
        let mut inner = self.inner.lock();
        let mut start = 0;
        for stretch in parts {
            let mut run = Run::new(stretch.part, inner.name.clone());
            while start < stretch.end {
                let room = inner.open.room();
                if room == 0 {
                    appended.sealed |= !inner.open.bytes.is_empty();
                    inner.next_segment();
                    inner.trim();
                    continue;
                }
                let end = stretch.end.min(start + room);
                appended.fed += inner.open.push(&bytes[start..end], &run);
                run = run.rest();
                start = end;
            }
        }
        self.fed.store(inner.open.fed_end(), Ordering::Release);
        self.end.store(inner.open.end(), Ordering::Release);
        appended
    }

    /// The position after the stream's last byte; it lies between units.
    pub fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    /// The number of bytes appended for replicas so far.
    pub fn fed(&self) -> u64 {
        self.fed.load(Ordering::Acquire)
    }

    /// The number of bytes for replicas that precede the first byte that the stream still keeps.
    pub fn first_fed(&self) -> u64 {
        self.inner.lock().first().fed
    }

    /// Keeps the last `bytes` bytes regardless of readers; `None` keeps only what readers still need.
    pub fn keep(&self, bytes: Option<u64>) {
        let mut inner = self.inner.lock();
        inner.keep = bytes;
        // A backlog has its first segment from the start, so that `used_memory` shows what it takes.
        if bytes.is_some() && inner.open.bytes.is_empty() {
            inner.next_segment();
        }
        inner.release();
    }

    /// The number of the stream's last bytes that are kept regardless of readers.
    pub fn kept(&self) -> u64 {
        self.inner.lock().keep.unwrap_or(0)
    }

    /// Sets the replication history that units belong to from now on; `None` if no replica could continue it.
    pub fn set_name(&self, name: Option<Name>) {
        self.inner.lock().name = name.map(Arc::new);
    }

    /// Memory that is held for the stream, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let inner = self.inner.lock();
        inner.sealed_bytes + inner.open.memory_bytes()
    }

    /// The memory of sealed segments beyond what is kept anyway: they wait for a slow replica, or for the disk.
    pub fn surplus_bytes(&self) -> usize {
        let inner = self.inner.lock();
        let kept_in_sealed = (inner.keep.unwrap_or(0) as usize).saturating_sub(inner.open.memory_bytes());
        (inner.sealed_bytes + inner.sealed.capacity() * size_of::<Arc<Segment>>())
            .saturating_sub(kept_in_sealed)
    }

    /// A reader for a replica that has received the first `fed` bytes for replicas. `None` if the bytes after those are
    /// not all kept. `offset` is the replica's replication offset there, and the reader stops at the position in
    /// `ends`.
    pub fn reader(self: &Arc<Self>, fed: u64, offset: u64, ends: Arc<AtomicU64>) -> Option<Reader> {
        let inner = self.inner.lock();
        if !(inner.first().fed..=inner.open.fed_end()).contains(&fed) {
            return None;
        }
        let position = inner.segment_of(fed).map_or(&inner.open, |segment| &**segment).position_of(fed);
        let pin = inner.pin_at(position);
        Some(Reader::new(self.clone(), position, offset, pin, ends))
    }

    /// Keeps the next unit from being merged with the earlier ones, so that a file which begins with it learns its
    /// database.
    pub fn end_stretch(&self) {
        if let Some(last) = self.inner.lock().open.runs.last_mut() {
            last.closed = true;
        }
    }

    /// A reader for the append-only file, starting at the current end.
    pub fn file_reader(self: &Arc<Self>) -> FileReader {
        self.end_stretch();
        let inner = self.inner.lock();
        FileReader::new(self.clone(), inner.open.end(), inner.open.pin.clone())
    }
}
