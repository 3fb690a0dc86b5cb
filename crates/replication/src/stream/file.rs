//! How the append-only file's writer reads the stream.

use std::sync::Arc;

use super::Stream;
use super::segment::{Audience, Name, Segment};

/// The position of the append-only file's writer in the stream.
#[derive(Debug)]
pub struct FileReader {
    stream: Arc<Stream>,
    position: u64,
    /// Pins the segment at the reader's position, and with it all later ones.
    pin: Option<Arc<()>>,
    /// The replication history at the reader's position, and the offset in it.
    place: Option<(Name, u64)>,
}

/// Consecutive units of the stream for the append-only file. The first may be the rest of a unit that began in the
/// previous piece.
#[derive(Clone, Copy, Debug)]
pub struct Piece<'a> {
    /// The encoded commands.
    pub bytes: &'a [u8],
    /// The bytes continue from the end of the previous segment, perhaps within a command.
    pub continues: bool,
    /// The database that the commands assume to be selected; `None` if that is the file's last one, or if they select
    /// one themselves.
    pub from: Option<u32>,
    /// The database that is selected after the commands, if any.
    pub to: Option<u32>,
    /// The commands select a database that may already be selected.
    pub selects_again: bool,
    /// The replication id and offset before the first byte; `None` if no replica could continue from there.
    pub place: Option<(Name, u64)>,
    /// Whether replicas get these commands, so that they advance the offset.
    pub is_fed: bool,
}

impl Drop for FileReader {
    /// Frees the segments that only the append-only file needed.
    fn drop(&mut self) {
        let mut inner = self.stream.inner.lock();
        self.pin = None;
        inner.release();
    }
}

impl FileReader {
    pub(super) fn new(stream: Arc<Stream>, position: u64, pin: Arc<()>) -> FileReader {
        FileReader { stream, position, pin: Some(pin), place: None }
    }

    /// The stream position up to which this reader has read.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The replication history that the last byte read belongs to, and the offset after it. `None` if no replica could
    /// continue from there.
    pub fn place(&self) -> Option<(Name, u64)> {
        self.place
    }

    /// The position at which the stream ends now.
    pub fn end(&self) -> u64 {
        self.stream.end()
    }

    /// Passes the append-only file's units from one segment to `take`, up to position `until`. Returns whether `until`
    /// is reached.
    pub fn read(&mut self, until: u64, mut take: impl FnMut(Piece<'_>)) -> bool {
        if self.position >= until {
            return true;
        }
        let stream = self.stream.clone();
        let mut inner = stream.inner.lock();
        let (end, place) = match inner.segment_at(self.position) {
            Some(segment) => {
                let segment = segment.clone();
                self.pin = Some(segment.pin.clone());
                drop(inner);
                pieces(&segment, self.position, until, &mut take)
            }
            None => {
                self.pin = Some(inner.open.pin.clone());
                // Trim now, so that after a burst the memory is freed without waiting for the next segment to fill.
                inner.trim();
                pieces(&inner.open, self.position, until, &mut take)
            }
        };
        debug_assert!(end > self.position, "the stream has no byte at {}", self.position);
        self.position = end;
        self.place = place;
        end >= until
    }
}

/// Passes `take` the file's units in `segment` between two positions. Returns the stream position after them, and the
/// replication position there.
fn pieces(
    segment: &Segment,
    position: u64,
    until: u64,
    take: &mut impl FnMut(Piece<'_>),
) -> (u64, Option<(Name, u64)>) {
    let (from, to) =
        ((position - segment.start) as usize, (until.min(segment.end()) - segment.start) as usize);
    let (mut fed, mut place) = (segment.fed, None);
    for (range, run) in segment.each_run() {
        let audience = run.part.audience;
        let (start, end) = (range.start.max(from), range.end.min(to));
        let before = start.saturating_sub(range.start) as u64;
        if start < end && audience.has_file() {
            let is_fed = audience == Audience::All;
            let at = if is_fed { fed + before } else { fed };
            take(Piece {
                bytes: &segment.bytes[start..end],
                continues: start == range.start && run.continues,
                // A reader that resumes in the middle of a stretch has already had its earlier units, and so has its
                // database selected.
                from: run.part.from.filter(|_| start == range.start && !run.continues),
                to: run.part.to,
                selects_again: run.part.selects_again,
                place: run.name.as_ref().map(|name| (**name, name.offset(at))),
                is_fed,
            });
        }
        if start < end {
            let read = if audience.has_replicas() { (end - range.start) as u64 } else { 0 };
            place = run.name.as_ref().map(|name| (**name, name.offset(fed + read)));
        }
        if audience.has_replicas() {
            fed += range.len() as u64;
        }
    }
    (segment.start + to as u64, place)
}
