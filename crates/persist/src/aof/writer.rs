//! Writes the stream into an increment of the append-only file.
//!
//! An increment is a text of commands. Two things in it are not in the stream. A SELECT stands where the commands that follow
//! are for another database than the file has selected last. And annotations tell which place in the history of writes the file
//! has reached ([`Annotation`]), so that a node that is started from it can go on with a partial synchronisation. They stand
//! only where the bytes of the commands do not tell it, and not at all while there is no history that replicas could continue.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use redoubt_replication::lineage::ReplId;
use redoubt_replication::stream::{FileReader, Name, Piece};
use redoubt_wire::resp::value::encode_command;

use super::Annotation;

/// How much is made ready before it is written.
const CHUNK_BYTES: usize = 128 * 1024;
/// A buffer that has grown larger than this is given back.
const KEEP_BYTES: usize = 256 * 1024;

/// A replication id and the offset in that history.
pub type At = (ReplId, u64);

/// What the text says so far.
#[derive(Debug, Default)]
struct Text {
    /// The database that it has selected.
    db: Option<u32>,
    /// The place that a reader takes it for.
    told: Option<At>,
    /// A reader may have lost the place at the last SELECT ([`History`](super::annotation::History)).
    is_doubtful: bool,
    /// The time noted last, in s.
    noted_s: i64,
}

impl Text {
    fn select(&mut self, into: &mut Vec<u8>, db: u32) {
        if self.db != Some(db) {
            // A SELECT that is not in the stream must not be counted.
            self.tell(into, None);
            encode_command(into, &[b"SELECT", itoa::Buffer::new().format(db).as_bytes()]);
            self.db = Some(db);
        }
    }

    /// What stands here is the dataset at this place, or at none that is known.
    fn tell(&mut self, into: &mut Vec<u8>, place: Option<At>) {
        if self.told != place || self.is_doubtful {
            Annotation::Place(place).write(into);
            self.told = place;
            self.is_doubtful = false;
        }
    }

    fn add(&mut self, into: &mut Vec<u8>, piece: &Piece<'_>) {
        if let Some(db) = piece.from {
            self.select(into, db);
        }
        if !piece.continues {
            // What no replica gets must not be counted either.
            self.tell(into, piece.place.filter(|_| piece.is_fed).map(at));
        }
        into.extend_from_slice(piece.bytes);
        self.db = piece.to.or(self.db);
        self.is_doubtful |= piece.selects_again && self.told.is_some();
        if let Some((_, offset)) = &mut self.told {
            *offset += piece.bytes.len() as u64;
        }
    }
}

fn at((name, offset): (Name, u64)) -> At {
    (name.replid, offset)
}

impl Annotation {
    /// Appends the line.
    pub fn write(self, into: &mut Vec<u8>) {
        let line = match self {
            Annotation::Time(unix_s) => format!("#TS:{unix_s}\r\n"),
            Annotation::Place(Some((replid, offset))) => format!("#REPL:{replid} {offset}\r\n"),
            Annotation::Place(None) => "#REPL:?\r\n".into(),
            Annotation::Unknown => return,
        };
        into.extend_from_slice(line.as_bytes());
    }
}

/// An increment that is being written.
#[derive(Debug)]
pub struct IncrementWriter {
    reader: FileReader,
    text: Text,
    file: Arc<File>,
    /// Its size up to the end of what was written whole.
    size: u64,
    /// Made and not yet written.
    buffer: Vec<u8>,
    /// The position in the stream up to which the file has all.
    written: u64,
    /// The last chunk ended between units, where comments may stand.
    between_units: bool,
}

/// How a new increment begins.
#[derive(Clone, Copy, Debug, Default)]
pub struct Beginning {
    /// The database that the stream has selected there.
    pub db: Option<u32>,
    /// The place in the history of writes.
    pub place: Option<At>,
}

impl IncrementWriter {
    /// Goes on at the end of `file`, which has `size` bytes and was opened to append, with what `reader` gives.
    pub fn new(reader: FileReader, file: File, size: u64) -> IncrementWriter {
        let written = reader.position();
        IncrementWriter {
            reader,
            text: Text::default(),
            file: Arc::new(file),
            size,
            buffer: Vec::new(),
            written,
            between_units: true,
        }
    }

    /// Says where the file begins, or goes on.
    pub fn begin(&mut self, beginning: Beginning) {
        if beginning.place.is_some() {
            // A reader takes a new file for the place at which the one before has ended, and what is selected here is not in
            // the stream.
            Annotation::Place(None).write(&mut self.buffer);
        }
        if let Some(db) = beginning.db {
            self.text.select(&mut self.buffer, db);
        }
        self.text.tell(&mut self.buffer, beginning.place);
    }

    /// What follows goes into another file, which is empty. All that was read so far must be written.
    pub fn change_file(&mut self, file: File, beginning: Beginning) {
        debug_assert!(self.buffer.is_empty(), "what was made for one file would end up in the next");
        self.file = Arc::new(file);
        self.size = 0;
        self.text = Text::default();
        self.begin(beginning);
    }

    /// What the stream has up to `position`, which lies between units, is not to be written any more.
    pub fn skip_to(&mut self, position: u64) {
        while !self.reader.read(position, |_| {}) {}
        self.buffer.clear();
        self.written = position;
        self.between_units = true;
    }

    /// The file, to be synced by somebody else meanwhile.
    pub fn file(&self) -> Arc<File> {
        self.file.clone()
    }

    /// Puts another file in the place of the present one, as a disk that fails or recovers would.
    #[cfg(any(test, feature = "testing"))]
    pub fn exchange_file(&mut self, file: Arc<File>) -> Arc<File> {
        std::mem::replace(&mut self.file, file)
    }

    /// The size of the file in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The position in the stream up to which the file has all that is for it.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// The end of the stream.
    pub fn end(&self) -> u64 {
        self.reader.end()
    }

    /// The place in the history of writes up to which the file has all.
    pub fn place(&self) -> Option<At> {
        self.reader.place().map(at)
    }

    /// Writes what the stream has up to position `until`, which lies between units. With `now_s` the time is noted where it has
    /// changed.
    ///
    /// # Errors
    /// The file takes no more. What was not written is written by the next call.
    pub fn write(&mut self, until: u64, now_s: Option<i64>) -> io::Result<()> {
        loop {
            self.put()?;
            self.written = self.reader.position();
            if self.written >= until {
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
                // The process may end before the next unit brings the note.
                text.tell(buffer, text.told);
            }
            self.between_units = whole;
        }
    }

    /// Tells the present place, which may lie behind messages to replicas. For the end of the process. `at_end` is the node's
    /// own word on the place of all that is written: a history can get a new name without a byte in the stream.
    ///
    /// # Errors
    /// The file takes no more.
    pub fn close(&mut self, at_end: Option<At>) -> io::Result<()> {
        if let Some(place) = at_end.or(self.place()).filter(|_| self.between_units) {
            self.text.tell(&mut self.buffer, Some(place));
        }
        self.put()
    }

    /// Writes the buffer. If that fails midway, what was written of it is taken back.
    fn put(&mut self) -> io::Result<()> {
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
                // It stays, so the next try goes on behind it.
                self.size += done as u64;
                self.buffer.drain(..done);
            }
            return Err(error);
        }
        self.size += done as u64;
        self.buffer.clear();
        if self.buffer.capacity() > KEEP_BYTES {
            self.buffer = Vec::new();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use redoubt_replication::stream::{Audience, Name, Part, Stream, Stretch};

    use super::*;

    fn replid() -> ReplId {
        ReplId::parse(&[b'a'; 40]).expect("forty letters")
    }

    fn append(stream: &Stream, audience: Audience, db: u32, text: &str) {
        let part = Part::new(audience, Some(db), Some(db));
        stream.append(text.as_bytes(), &[Stretch { part, end: text.len() }]);
    }

    struct Stage {
        stream: Arc<Stream>,
        writer: IncrementWriter,
        dir: tempfile::TempDir,
    }

    impl Stage {
        fn new(base: Option<u64>) -> Stage {
            let stream = Arc::new(Stream::default());
            stream.set_name(base.map(|base| Name { replid: replid(), base }));
            let dir = tempfile::tempdir().expect("a folder");
            let writer = IncrementWriter::new(stream.file_reader(), Stage::file(&dir, "1"), 0);
            Stage { stream, writer, dir }
        }

        fn file(dir: &tempfile::TempDir, name: &str) -> File {
            File::options().append(true).create(true).open(dir.path().join(name)).expect("there is room")
        }

        fn write(&mut self, now_s: Option<i64>) {
            self.writer.write(self.stream.end(), now_s).expect("there is room");
        }

        fn text(&self, name: &str) -> String {
            let text = std::fs::read_to_string(self.dir.path().join(name)).expect("it is there");
            text.replace("\r\n", " ").replace(replid().as_str(), "A")
        }
    }

    #[test]
    fn a_file_without_replicas_holds_the_commands_alone() {
        let mut stage = Stage::new(None);
        append(&stage.stream, Audience::All, 0, "*1 ");
        append(&stage.stream, Audience::Replicas, 0, "ping ");
        append(&stage.stream, Audience::All, 2, "*2 ");
        stage.write(None);
        assert_eq!(stage.text("1"), "*2 $6 SELECT $1 0 *1 *2 $6 SELECT $1 2 *2 ");
        assert_eq!(stage.writer.size(), 52);
    }

    #[test]
    fn places_are_noted_where_the_bytes_do_not_tell_them() {
        let mut stage = Stage::new(Some(100));
        stage.writer.begin(Beginning { db: Some(0), place: Some((replid(), 100)) });
        append(&stage.stream, Audience::All, 0, "1234 ");
        append(&stage.stream, Audience::All, 0, "56 ");
        append(&stage.stream, Audience::Replicas, 0, "ping ");
        append(&stage.stream, Audience::All, 0, "7 ");
        append(&stage.stream, Audience::File, 0, "own ");
        append(&stage.stream, Audience::Replicas, 0, "ping ");
        stage.write(None);
        stage.writer.close(None).expect("there is room");
        assert_eq!(
            stage.text("1"),
            "#REPL:? *2 $6 SELECT $1 0 #REPL:A 100 1234 56 #REPL:A 113 7 #REPL:? own #REPL:A 120 "
        );
    }

    #[test]
    fn the_place_is_noted_again_after_a_select_that_a_reader_may_take_for_another_programs() {
        let mut stage = Stage::new(Some(100));
        stage.writer.begin(Beginning { db: Some(0), place: Some((replid(), 100)) });
        let select = "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n";
        let again = Part { selects_again: true, ..Part::new(Audience::All, None, Some(0)) };
        stage.stream.append(select.as_bytes(), &[Stretch { part: again, end: select.len() }]);
        append(&stage.stream, Audience::All, 0, "*1\r\n$1\r\nx\r\n");
        append(&stage.stream, Audience::All, 0, "*1\r\n$1\r\ny\r\n");
        stage.write(None);
        assert_eq!(
            stage.text("1"),
            "#REPL:? *2 $6 SELECT $1 0 #REPL:A 100 *2 $6 SELECT $1 0 #REPL:A 123 *1 $1 x *1 $1 y "
        );
    }

    #[test]
    fn times_stand_between_units_once_a_second() {
        let mut stage = Stage::new(None);
        for (now_s, text) in [(5, "a "), (5, "b "), (7, "c ")] {
            append(&stage.stream, Audience::All, 0, text);
            stage.write(Some(now_s));
        }
        assert_eq!(stage.text("1"), "#TS:5 *2 $6 SELECT $1 0 a b #TS:7 c ");
    }

    #[test]
    fn another_file_begins_with_its_database_and_place() {
        let mut stage = Stage::new(Some(100));
        append(&stage.stream, Audience::All, 3, "one ");
        stage.write(None);
        let beginning = Beginning { db: Some(3), place: stage.writer.place() };
        stage.writer.change_file(Stage::file(&stage.dir, "2"), beginning);
        append(&stage.stream, Audience::All, 3, "two ");
        stage.write(None);
        assert_eq!(stage.text("1"), "*2 $6 SELECT $1 3 #REPL:A 100 one ");
        assert_eq!(stage.text("2"), "#REPL:? *2 $6 SELECT $1 3 #REPL:A 104 two ");
    }

    #[test]
    fn a_file_that_takes_nothing_gets_it_all_later() {
        let mut stage = Stage::new(None);
        // Opened to be read: each write fails.
        let bad = Arc::new(File::open(stage.dir.path().join("1")).expect("it is there"));
        let good = stage.writer.exchange_file(bad);
        append(&stage.stream, Audience::All, 0, "one ");
        assert!(stage.writer.write(stage.stream.end(), None).is_err());
        append(&stage.stream, Audience::All, 0, "two ");
        assert!(stage.writer.write(stage.stream.end(), None).is_err());
        assert_eq!((stage.writer.written(), stage.writer.size()), (0, 0));
        stage.writer.exchange_file(good);
        stage.write(None);
        assert_eq!(stage.text("1"), "*2 $6 SELECT $1 0 one two ");
    }

    #[test]
    fn no_place_is_noted_within_a_command_that_spans_segments() {
        let mut stage = Stage::new(Some(100));
        let unit = "x".repeat(200_000);
        let part = Part { selects_again: true, ..Part::new(Audience::All, None, Some(0)) };
        stage.stream.append(unit.as_bytes(), &[Stretch { part, end: unit.len() }]);
        append(&stage.stream, Audience::All, 0, "next");
        stage.write(None);
        assert!(stage.text("1") == format!("#REPL:A 100 {unit}#REPL:A 200100 next"));
    }

    #[test]
    fn a_file_that_ends_with_a_unit_that_selects_again_knows_its_place() {
        let mut stage = Stage::new(Some(100));
        let part = Part { selects_again: true, ..Part::new(Audience::All, None, Some(0)) };
        stage.stream.append(b"unit ", &[Stretch { part, end: 5 }]);
        stage.write(None);
        assert_eq!(stage.text("1"), "#REPL:A 100 unit #REPL:A 105 ");
    }
}
