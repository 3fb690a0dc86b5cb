//! How a replica's writer reads the stream.

use std::ops::{Deref, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Stream;
use super::segment::Segment;

/// One replica's position in the stream, as a replication offset.
#[derive(Debug)]
pub struct Reader {
    stream: Arc<Stream>,
    position: u64,
    offset: u64,
    /// The sealed segment that the reader's position is in, so that further reads need no lock.
    current: Option<Arc<Segment>>,
    /// Pins the segment at the reader's position, and with it all later ones.
    pin: Option<Arc<()>>,
    /// The stream position at which the reader's replication history ended, if it has.
    ends: Arc<AtomicU64>,
    shared_offset: Arc<AtomicU64>,
}

impl Drop for Reader {
    /// Frees the segments that only this reader kept, so that a slow replica's memory is released at once.
    fn drop(&mut self) {
        let mut inner = self.stream.inner.lock();
        self.pin = None;
        inner.release();
    }
}

impl Reader {
    pub(super) fn new(
        stream: Arc<Stream>,
        position: u64,
        offset: u64,
        pin: Arc<()>,
        ends: Arc<AtomicU64>,
    ) -> Reader {
        let shared_offset = Arc::new(AtomicU64::new(offset));
        Reader { stream, position, offset, current: None, pin: Some(pin), ends, shared_offset }
    }

    fn end(&self) -> u64 {
        self.stream.end().min(self.ends.load(Ordering::Acquire))
    }

    /// The next bytes of the stream, at most `max`, or `None` if there are no more for now. Several
    /// slices can be gathered and written with one vectored write.
    pub fn read(&mut self, max: usize) -> Option<Slice> {
        let end = self.end();
        while max > 0 && self.position < end {
            if self.current.as_ref().is_none_or(|segment| self.position >= segment.end()) {
                self.current = None;
                let inner = self.stream.inner.lock();
                let Some(segment) = inner.segment_at(self.position) else {
                    // Bytes of the open segment are copied; a reader that keeps up copies only the new ones.
                    let open = &inner.open;
                    let range = open.for_replicas(
                        (self.position - open.start) as usize,
                        (end - open.start) as usize,
                        max,
                    );
                    self.pin = Some(open.pin.clone());
                    let (bytes, position) =
                        (open.bytes[range.clone()].to_vec(), open.start + range.end as u64);
                    drop(inner);
                    self.move_to(position, bytes.len());
                    if bytes.is_empty() {
                        continue;
                    }
                    return Some(Slice(Source::Copied(bytes)));
                };
                self.pin = Some(segment.pin.clone());
                self.current = Some(Arc::clone(segment));
            }
            let segment = Arc::clone(self.current.as_ref()?);
            let range = segment.for_replicas(
                (self.position - segment.start) as usize,
                (end - segment.start) as usize,
                max,
            );
            self.move_to(segment.start + range.end as u64, range.len());
            if !range.is_empty() {
                return Some(Slice(Source::Shared(segment, range)));
            }
        }
        None
    }

    fn move_to(&mut self, position: u64, read: usize) {
        self.position = position;
        self.offset += read as u64;
        self.shared_offset.store(self.offset, Ordering::Release);
    }

    /// The replication offset up to which this reader has read.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether the stream may have bytes that this reader has not read.
    pub fn has_more(&self) -> bool {
        self.position < self.end()
    }

    /// A view of the reader's offset that stays current while the reader is used elsewhere.
    pub fn probe(&self) -> ReaderProbe {
        ReaderProbe(Arc::clone(&self.shared_offset))
    }
}

/// Shows the offset of a [`Reader`] that another thread uses.
#[derive(Clone, Debug)]
pub struct ReaderProbe(Arc<AtomicU64>);

impl ReaderProbe {
    /// The bytes that the reader has not read yet, if the stream ends at offset `end`.
    pub fn lag(&self, end: u64) -> u64 {
        end.saturating_sub(self.0.load(Ordering::Acquire))
    }
}

/// Bytes of the stream, in memory that does not change.
#[derive(Debug)]
pub struct Slice(Source);

#[derive(Debug)]
enum Source {
    Shared(Arc<Segment>, Range<usize>),
    Copied(Vec<u8>),
}

impl Deref for Slice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Source::Shared(segment, range) => &segment.bytes[range.clone()],
            Source::Copied(bytes) => bytes,
        }
    }
}
