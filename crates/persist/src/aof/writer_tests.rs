//! Tests of the text that a stream becomes in an increment.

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
        let writer = IncrementWriter::new(stream.file_reader(), Stage::file(&dir, "1"), Existing::default());
        Stage { stream, writer, dir }
    }

    fn file(dir: &tempfile::TempDir, name: &str) -> File {
        File::options().append(true).create(true).open(dir.path().join(name)).expect("there is room")
    }

    fn write(&mut self, now_s: Option<i64>) {
        self.writer.write(self.stream.end(), now_s).expect("there is room");
    }

    /// The file's text. Each sum is checked, and shown as `#SUM`.
    fn text(&self, name: &str) -> String {
        let mut text = std::fs::read_to_string(self.dir.path().join(name)).expect("it is there");
        while let Some(at) = text.rfind("#SUM:") {
            let sum = RunningSum::of(&text.as_bytes()[..at]).expect("it is in memory").value();
            let digits = String::from_iter(text.drain(at + 4..at + 13));
            assert_eq!(digits, format!(":{sum:08x}"), "at {at}");
        }
        text.replace("\r\n", " ").replace(replid().as_str(), "A")
    }
}

#[test]
fn a_file_without_replicas_holds_only_the_commands_and_their_sum() {
    let mut stage = Stage::new(None);
    append(&stage.stream, Audience::All, 0, "*1 ");
    append(&stage.stream, Audience::Replicas, 0, "ping ");
    append(&stage.stream, Audience::All, 2, "*2 ");
    stage.write(None);
    assert_eq!(stage.text("1"), "*2 $6 SELECT $1 0 *1 *2 $6 SELECT $1 2 #SUM *2 #SUM ");
    assert_eq!(stage.writer.size(), 82);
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
        "#REPL:? *2 $6 SELECT $1 0 #REPL:A 100 #SUM 1234 56 #REPL:A 113 7 #REPL:? own #SUM #REPL:A 120 #SUM "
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
        "#REPL:? *2 $6 SELECT $1 0 #REPL:A 100 #SUM *2 $6 SELECT $1 0 #REPL:A 123 #SUM *1 $1 x *1 $1 y #SUM "
    );
}

#[test]
fn a_file_that_ends_within_a_new_masters_first_write_still_tells_its_place() {
    use crate::aof::scan::{Scanner, Step};

    let mut stage = Stage::new(Some(100));
    stage.writer.begin(Beginning { db: Some(0), place: Some((replid(), 100)) });
    let unit = "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*1\r\n$1\r\nx\r\n";
    let again = Part { selects_again: true, ..Part::new(Audience::All, None, Some(0)) };
    stage.stream.append(unit.as_bytes(), &[Stretch { part: again, end: unit.len() }]);
    stage.write(None);
    let bytes = std::fs::read(stage.dir.path().join("1")).expect("it is there");
    for (missing, offset) in [(0, 134), (15, 134), (16, 123), (41, 123), (42, 100), (93, 100), (94, 100)] {
        let mut scanner = Scanner::new(0, 0);
        scanner.feed(&bytes[..bytes.len() - missing]);
        while !matches!(scanner.next().expect("it is not damaged"), Step::More) {}
        assert_eq!(scanner.place().map(|place| place.offset), Some(offset));
    }
}

#[test]
fn times_stand_between_units_once_a_second() {
    let mut stage = Stage::new(None);
    for (now_s, text) in [(5, "a "), (5, "b "), (7, "c ")] {
        append(&stage.stream, Audience::All, 0, text);
        stage.write(Some(now_s));
    }
    assert_eq!(stage.text("1"), "#TS:5 *2 $6 SELECT $1 0 #SUM a #SUM b #SUM #TS:7 c #SUM ");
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
    assert_eq!(stage.text("1"), "*2 $6 SELECT $1 3 #REPL:A 100 #SUM one #SUM ");
    assert_eq!(stage.text("2"), "#AFTER:109 #REPL:? *2 $6 SELECT $1 3 #REPL:A 104 #SUM two #SUM ");
}

#[test]
fn a_file_that_takes_nothing_gets_it_all_later() {
    let mut stage = Stage::new(None);
    // The file is opened read-only, so each write fails.
    let bad = Arc::new(File::open(stage.dir.path().join("1")).expect("it is there"));
    let good = stage.writer.exchange_file(bad);
    append(&stage.stream, Audience::All, 0, "one ");
    assert!(stage.writer.write(stage.stream.end(), None).is_err());
    append(&stage.stream, Audience::All, 0, "two ");
    assert!(stage.writer.write(stage.stream.end(), None).is_err());
    assert_eq!((stage.writer.written(), stage.writer.size()), (0, 0));
    stage.writer.exchange_file(good);
    stage.write(None);
    assert_eq!(stage.text("1"), "*2 $6 SELECT $1 0 #SUM one #SUM two #SUM ");
}

#[test]
fn no_place_is_noted_within_a_command_that_spans_segments() {
    let mut stage = Stage::new(Some(100));
    let unit = "x".repeat(200_000);
    let part = Part { selects_again: true, ..Part::new(Audience::All, None, Some(0)) };
    stage.stream.append(unit.as_bytes(), &[Stretch { part, end: unit.len() }]);
    append(&stage.stream, Audience::All, 0, "next");
    stage.write(None);
    assert!(stage.text("1") == format!("#REPL:A 100 {unit}#REPL:A 200100 next#SUM "));
}

#[test]
fn a_file_that_ends_with_a_unit_that_selects_again_knows_its_place() {
    let mut stage = Stage::new(Some(100));
    let part = Part { selects_again: true, ..Part::new(Audience::All, None, Some(0)) };
    stage.stream.append(b"unit ", &[Stretch { part, end: 5 }]);
    stage.write(None);
    assert_eq!(stage.text("1"), "#REPL:A 100 unit #REPL:A 105 #SUM ");
}
