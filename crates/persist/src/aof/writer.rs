//! Writes the stream into an increment of the append-only file.
//!
//! An increment is a text of commands. Two things in it are not in the stream. A SELECT is inserted where the commands
//! that follow are for another database than the file has selected last. And annotations record which position in the
//! history of writes the file has reached ([`Annotation`]), so that a node that is started from it can continue with a
//! partial synchronisation. They are written only where the position does not follow from the bytes of the commands,
//! and not at all while there is no history that replicas could continue. Each write ends with a checksum
//! ([`RunningSum`]).

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use redoubt_replication::lineage::ReplId;
use redoubt_replication::stream::{FileReader, Name, Piece};
use redoubt_wire::resp::value::encode_command;

use super::{Annotation, RunningSum};

/// The number of bytes that are buffered before a write to the file.
const CHUNK_BYTES: usize = 128 * 1024;
/// A write buffer that has grown larger than this is freed.
const KEEP_BYTES: usize = 256 * 1024;

/// A replication id and the offset in that history.
pub type At = (ReplId, u64);

/// The state that a reader would derive from what has been written to the file so far.
#[derive(Debug, Default)]
struct Text {
    /// The database that the file's commands have selected.
    db: Option<u32>,
    /// The replication position that a reader of the file would assume.
    told: Option<At>,
    /// A reader may have lost the replication position at the last SELECT ([`History`](super::annotation::History)).
    is_doubtful: bool,
    /// The time of the last timestamp annotation, in seconds.
    noted_s: i64,
    /// The place in the buffer behind the last SELECT that stands between two units. It gets a sum of its own, so that a
    /// torn write does not look like another program's (`torn.rs`).
    select_end: Option<usize>,
}

impl Text {
    fn select(&mut self, into: &mut Vec<u8>, db: u32) {
        if self.db != Some(db) {
            // A SELECT that is not in the stream must not count towards the replication offset.
            self.tell(into, None);
            encode_command(into, &[b"SELECT", itoa::Buffer::new().format(db).as_bytes()]);
            self.db = Some(db);
        }
    }

    /// Annotates the replication position that the file has reached at this point, or that it is unknown.
    fn tell(&mut self, into: &mut Vec<u8>, place: Option<At>) {
        if self.told != place || self.is_doubtful {
            Annotation::HistoryPoint(place).write(into);
            self.told = place;
            self.is_doubtful = false;
        }
    }

    fn add(&mut self, into: &mut Vec<u8>, piece: &Piece<'_>) {
        let mut has_selected = piece.from.is_some() && piece.from != self.db;
        if let Some(db) = piece.from {
            self.select(into, db);
        }
        if !piece.continues {
            // Bytes that are not sent to replicas must not count towards the replication offset.
            self.tell(into, piece.place.filter(|_| piece.is_fed).map(at));
        }
        self.db = piece.to.or(self.db);
        let loses_place = piece.selects_again && self.told.is_some();
        self.is_doubtful |= loses_place;
        let mut rest = piece.bytes;
        if !piece.continues
            && let Some((select, unit)) = split_select(rest)
        {
            self.count(into, select);
            // Tell the position right behind the SELECT. A file that a power cut ends within the unit would have none,
            // and so rank below every other copy.
            if loses_place {
                self.tell(into, self.told);
            }
            (rest, has_selected) = (unit, true);
        }
        if has_selected && !piece.continues {
            self.select_end = Some(into.len());
        }
        self.count(into, rest);
    }

    /// Appends commands, over which a reader's position advances.
    fn count(&mut self, into: &mut Vec<u8>, commands: &[u8]) {
        into.extend_from_slice(commands);
        if let Some((_, offset)) = &mut self.told {
            *offset += commands.len() as u64;
        }
    }
}

/// The SELECT with which `commands` begin, if they do, and the rest.
fn split_select(commands: &[u8]) -> Option<(&[u8], &[u8])> {
    const START: &[u8] = b"*2\r\n$6\r\nSELECT\r\n";
    let end = memchr::memchr_iter(b'\n', commands.strip_prefix(START)?).nth(1)?;
    Some(commands.split_at(START.len() + end + 1))
}

fn at((name, offset): (Name, u64)) -> At {
    (name.replid, offset)
}

impl Annotation {
    /// Appends the annotation's line.
    pub fn write(self, into: &mut Vec<u8>) {
        let line = match self {
            // Each write has a sum, so its line is made without an allocation.
            Annotation::Sum(sum) => {
                into.extend_from_slice(b"#SUM:");
                into.extend(
                    (0..8).rev().map(|digit| b"0123456789abcdef"[(sum >> (4 * digit)) as usize & 15]),
                );
                return into.extend_from_slice(b"\r\n");
            }
            // Each write of a proxy's client has such a line, since its note is in the stream and not in the file.
            Annotation::HistoryPoint(Some((replid, offset))) => {
                for part in ["#REPL:", replid.as_str(), " ", itoa::Buffer::new().format(offset), "\r\n"] {
                    into.extend_from_slice(part.as_bytes());
                }
                return;
            }
            Annotation::After(bytes) => format!("#AFTER:{bytes}\r\n"),
            Annotation::Time(unix_s) => format!("#TS:{unix_s}\r\n"),
            Annotation::HistoryPoint(None) => "#REPL:?\r\n".into(),
            Annotation::Unsynced => "#UNSYNCED\r\n".into(),
            Annotation::Unknown => return,
        };
        into.extend_from_slice(line.as_bytes());
    }
}

/// The writer for one increment file of the AOF.
#[derive(Debug)]
pub struct IncrementWriter {
    reader: FileReader,
    text: Text,
    file: Arc<File>,
    /// The file's size up to the end of the last complete write.
    size: u64,
    /// Bytes that are encoded but not yet written.
    buffer: Vec<u8>,
    /// The stream position up to which the file has everything.
    written: u64,
    /// The last chunk ended between two commands or transactions, where an annotation may be inserted.
    between_units: bool,
    /// The sum of the file, and of the first `summed` bytes of `buffer`.
    sum: RunningSum,
    summed: usize,
    /// Bytes were encoded since the last annotation with a sum.
    owes_sum: bool,
    /// The size of the last earlier increment that is not empty, if that is known.
    previous_bytes: Option<u64>,
}

/// The file's state before a writer's first byte. The default stands for a first, empty increment.
#[derive(Clone, Debug, Default)]
pub struct Existing {
    /// The size of the file in bytes.
    pub size: u64,
    /// The sum of the file.
    pub sum: RunningSum,
    /// The result of [`Manifest::bytes_before`](super::Manifest::bytes_before) for the file.
    pub previous_bytes: Option<u64>,
}

/// The state of the stream at the point where a new increment file begins.
#[derive(Clone, Copy, Debug, Default)]
pub struct Beginning {
    /// The database that the stream has selected where the increment begins.
    pub db: Option<u32>,
    /// The position in the replication history where the increment begins.
    pub place: Option<At>,
}

impl IncrementWriter {
    /// Creates a writer that appends what `reader` yields to `file`, which was opened for appending.
    pub fn new(reader: FileReader, file: File, existing: Existing) -> IncrementWriter {
        let Existing { size, sum, previous_bytes } = existing;
        let written = reader.position();
        let mut writer = IncrementWriter {
            reader,
            text: Text::default(),
            file: Arc::new(file),
            size,
            buffer: Vec::new(),
            written,
            between_units: true,
            sum,
            summed: 0,
            owes_sum: false,
            previous_bytes,
        };
        writer.tie_to_previous();
        writer
    }

    /// Begins an empty file with the size of the increment before it.
    fn tie_to_previous(&mut self) {
        if let (0, Some(bytes)) = (self.size, self.previous_bytes) {
            Annotation::After(bytes).write(&mut self.buffer);
        }
    }

    /// Writes the database and the replication position at which the file begins or resumes.
    pub fn begin(&mut self, beginning: Beginning) {
        if beginning.place.is_some() {
            // Mark the position as unknown first: a reader assumes that a new file continues where the previous one
            // ended, and the SELECT that follows is not in the stream.
            Annotation::HistoryPoint(None).write(&mut self.buffer);
        }
        if let Some(db) = beginning.db {
            self.text.select(&mut self.buffer, db);
        }
        self.text.tell(&mut self.buffer, beginning.place);
    }

    /// Switches to another, empty file. Everything read from the stream so far must have been written.
    pub fn change_file(&mut self, file: File, beginning: Beginning) {
        debug_assert!(self.buffer.is_empty(), "what was made for one file would end up in the next");
        self.file = Arc::new(file);
        if self.size > 0 {
            self.previous_bytes = Some(self.size);
        }
        (self.size, self.sum, self.summed, self.owes_sum) = (0, RunningSum::default(), 0, false);
        self.text = Text::default();
        self.tie_to_previous();
        self.begin(beginning);
    }

    /// Skips the stream up to `position`, which lies between units, without writing it. A change of file has to follow.
    pub fn skip_to(&mut self, position: u64) {
        while !self.reader.read(position, |_| {}) {}
        self.buffer.clear();
        self.written = position;
        self.between_units = true;
    }

    /// A handle to the file, so that it can be synced concurrently.
    pub fn file(&self) -> Arc<File> {
        self.file.clone()
    }

    /// Replaces the current file, to simulate a disk that fails or recovers.
    #[cfg(any(test, feature = "testing"))]
    pub fn exchange_file(&mut self, file: Arc<File>) -> Arc<File> {
        std::mem::replace(&mut self.file, file)
    }

    /// The size of the file in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The sum of the file, unless a write has failed and left bytes behind.
    pub fn sum(&self) -> Option<RunningSum> {
        self.buffer.is_empty().then(|| self.sum.clone())
    }

    /// The stream position up to which the file has everything that is meant for it.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// The position of the stream's end.
    pub fn end(&self) -> u64 {
        self.reader.end()
    }

    /// The position in the replication history up to which the file has everything.
    pub fn place(&self) -> Option<At> {
        self.reader.place().map(at)
    }

    /// The position in the replication history at which a reader of the file arrives, after a write that succeeded. It
    /// lies before [`IncrementWriter::place`] by the messages that only replicas got.
    pub fn read_place(&self) -> Option<At> {
        self.text.told
    }

    /// Writes the stream to the file up to position `until`, which lies between units. With `now_s`, a timestamp is
    /// annotated where the time has changed.
    ///
    /// # Errors
    /// Fails if a write to the file fails. The next call writes what is left.
    pub fn write(&mut self, until: u64, now_s: Option<i64>) -> io::Result<()> {
        loop {
            self.put()?;
            // Nothing may be acknowledged before a sum covers it.
            if self.between_units {
                self.written = self.reader.position();
            }
            if self.reader.position() >= until {
                return Ok(());
            }
            let (buffer, text) = (&mut self.buffer, &mut self.text);
            let mut stamp = now_s.filter(|now_s| self.between_units && *now_s > text.noted_s);
            let mut whole = false;
            while buffer.len() < CHUNK_BYTES && !whole {
                whole = self.reader.read(until, |piece| {
                    if let Some(now_s) = stamp.take() {
                        Annotation::Time(now_s).write(buffer);
                        text.noted_s = now_s;
                    }
                    text.add(buffer, &piece);
                });
            }
            if whole && text.is_doubtful {
                // Annotate the replication position now: the process may end before the next unit would do so.
                text.tell(buffer, text.told);
            }
            self.between_units = whole;
        }
    }

    /// Annotates the current replication position, as at process exit. It may lie after messages meant only for
    /// replicas. `at_end` is the node's own value for the position of all that is written: a history can get a new id
    /// without a byte in the stream.
    ///
    /// # Errors
    /// Fails if a write to the file fails.
    pub fn close(&mut self, at_end: Option<At>) -> io::Result<()> {
        if let Some(place) = at_end.or(self.place()).filter(|_| self.between_units) {
            self.text.tell(&mut self.buffer, Some(place));
        }
        self.put()
    }

    /// Annotates that a sync has failed. Returns whether the file has taken that.
    pub fn note_failed_sync(&mut self) -> bool {
        if self.between_units {
            Annotation::Unsynced.write(&mut self.buffer);
        }
        self.between_units && self.put().is_ok()
    }

    /// Takes the buffer's new bytes into the sum, and appends that where an annotation may stand.
    fn add_sum(&mut self) {
        if let Some(at) = self.text.select_end.take() {
            let rest = self.buffer.split_off(at);
            self.sum.add(&self.buffer[self.summed..]);
            self.sum.write(&mut self.buffer);
            (self.summed, self.owes_sum) = (self.buffer.len(), false);
            self.buffer.extend(rest);
        }
        self.owes_sum |= self.summed < self.buffer.len();
        self.sum.add(&self.buffer[self.summed..]);
        if self.between_units && std::mem::take(&mut self.owes_sum) {
            self.sum.write(&mut self.buffer);
        }
        self.summed = self.buffer.len();
    }

    /// Writes the buffer. If that fails midway, the partial write is truncated away.
    fn put(&mut self) -> io::Result<()> {
        self.add_sum();
        let mut done = 0;
        while done < self.buffer.len() {
            let error = match (&*self.file).write(&self.buffer[done..]) {
                Ok(0) => ErrorKind::WriteZero.into(),
                Ok(n) => {
                    done += n;
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => error,
            };
            if done > 0 && self.file.set_len(self.size).is_err() {
                // The partial write cannot be truncated away, so the next attempt continues after it.
                self.size += done as u64;
                self.buffer.drain(..done);
                self.summed -= done;
            }
            return Err(error);
        }
        self.size += done as u64;
        self.buffer.clear();
        self.summed = 0;
        if self.buffer.capacity() > KEEP_BYTES {
            self.buffer = Vec::new();
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "writer_tests.rs"]
mod tests;
