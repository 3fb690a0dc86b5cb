//! Annotations: lines between the commands that begin with `#`, and that change no data.
//!
//! Redis writes `#TS:<Unix time>` if `aof-timestamp-enabled` is set, and skips all others. Redoubt also notes the
//! commands' position in the replication history, so that a node that was restarted with this file can continue with a
//! partial synchronisation. [`History`] tracks that position. Two more annotations let a reader find damage (`sum.rs`).
//!
//! `#UNSYNCED` follows a sync that has failed. The kernel reports that once, and then shows the pages that it could not
//! write as if the disk had them. The annotation is in the same cache, so a reader that is shown such pages is warned.

use redoubt_replication::lineage::{REPLID_LEN, ReplId};

/// A line of the AOF that is not a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Annotation {
    /// The commands that follow were written at this Unix time, in seconds.
    Time(i64),
    /// The commands so far produce the dataset at this offset of this replication history. `None`: no partial sync is
    /// possible from this point.
    HistoryPoint(Option<(ReplId, u64)>),
    /// The checksum of all bytes of the file before this line.
    Sum(u32),
    /// The last increment before this one that is not empty has this many bytes.
    After(u64),
    /// A sync has failed, so the disk may lack some of what comes before this line.
    Unsynced,
    /// An annotation written by another program.
    Unknown,
}

impl Annotation {
    /// Parses an annotation line, with or without its line break.
    pub fn parse(line: &[u8]) -> Annotation {
        let line = line.trim_ascii_end();
        if let Some(digits) = line.strip_prefix(b"#SUM:") {
            parse_sum(digits).map_or(Annotation::Unknown, Annotation::Sum)
        } else if let Some(bytes) = line.strip_prefix(b"#AFTER:") {
            number(bytes).map_or(Annotation::Unknown, Annotation::After)
        } else if let Some(seconds) = line.strip_prefix(b"#TS:") {
            number(seconds).map_or(Annotation::Unknown, Annotation::Time)
        } else if let Some(place) = line.strip_prefix(b"#REPL:") {
            // An unreadable position becomes "unknown", so that no partial sync continues from a wrong offset.
            Annotation::HistoryPoint(parse_place(place))
        } else if line == b"#UNSYNCED" {
            Annotation::Unsynced
        } else {
            Annotation::Unknown
        }
    }
}

fn parse_sum(digits: &[u8]) -> Option<u32> {
    let digits: &[u8; 8] = digits.try_into().ok()?;
    digits.iter().try_fold(0, |sum, &digit| Some(sum << 4 | char::from(digit).to_digit(16)?))
}

fn parse_place(text: &[u8]) -> Option<(ReplId, u64)> {
    let (replid, offset) = text.split_at_checked(REPLID_LEN)?;
    Some((ReplId::parse(replid)?, number(offset.strip_prefix(b" ")?)?))
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// A position in a replication history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryPoint {
    /// The history's replication id.
    pub replid: ReplId,
    /// The offset in the replication history.
    pub offset: u64,
    /// The database that the stream has selected at `offset`.
    pub db: u32,
    /// The offset after the last change of the data, or a later one. Heartbeats and messages move only `offset`.
    pub changed_at: u64,
}

/// The position in the replication history that a reader of the file has reached.
///
/// The position advances with each byte of a command. Where that would be wrong, the writer notes that the position is
/// unknown, and later notes the next one:
///
/// ```text
/// #REPL:<id> 100            offset 100
/// *3 SET k v                27 bytes: offset 127
/// #REPL:?                   what follows is no part of the stream
/// *3 SET own v
/// #REPL:<id> 141            a PING of 14 bytes went to replicas alone
/// ```
///
/// Another program may append to the file without annotations. It begins with a SELECT, as Redis does after each start.
/// So the position is unknown after a SELECT of the database that is already selected; where the stream itself has such
/// a SELECT, an annotation follows it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct History {
    place: Option<(ReplId, u64)>,
    /// The database that the stream has selected, if any.
    db: Option<u32>,
    /// The database of the last command, if that was a SELECT and the replication position was unknown.
    selected: Option<u32>,
    /// A SELECT has made the replication position unknown. If an annotation follows, the commands before it were the
    /// stream's.
    doubts: bool,
    /// The last known position, while only annotations and SELECT have followed it. The data are still those of that
    /// position, and a power cut may end the file before the next one is noted.
    last_known: Option<HistoryPoint>,
    /// The first known offset after the last command that was no SELECT.
    changed_at: Option<u64>,
    /// The position is that of the preceding data, and this file has noted none yet.
    is_inherited: bool,
}

impl History {
    /// Starts tracking a file whose preceding data end at the replication position `place`.
    pub(super) fn after(place: Option<HistoryPoint>) -> History {
        // Start from the preceding data's position: a writer that appends commands annotates their position first.
        let mut history = History::default();
        if let Some(HistoryPoint { replid, offset, db, changed_at }) = place {
            history.annotate(Annotation::HistoryPoint(Some((replid, offset))));
            (history.db, history.changed_at) = (Some(db), Some(changed_at));
            history.is_inherited = true;
        }
        history
    }

    /// The current replication position, if it is known.
    pub(super) fn place(&self) -> Option<HistoryPoint> {
        let Some((replid, offset)) = self.place else { return self.last_known };
        Some(HistoryPoint {
            replid,
            offset,
            db: self.db.unwrap_or(0),
            changed_at: self.changed_at.unwrap_or(offset),
        })
    }

    pub(super) fn annotate(&mut self, annotation: Annotation) {
        if let Annotation::HistoryPoint(place) = annotation {
            self.last_known = self.place();
            self.place = place;
            (self.doubts, self.is_inherited) = (false, false);
            if let Some((_, offset)) = place {
                self.changed_at = Some(self.changed_at.map_or(offset, |earlier| earlier.min(offset)));
            }
            // A SELECT just before the annotation exists only in the file, and restores the stream's database.
            self.db = self.selected.take().or(self.db);
        }
    }

    /// Advances over a command of `bytes` bytes; `selects` is its database if it is a SELECT.
    pub(super) fn command(&mut self, bytes: u64, selects: Option<u32>) {
        self.last_known = selects.and_then(|_| self.place());
        // Such a command is another program's, or the file has lost its beginning.
        if std::mem::take(&mut self.is_inherited) {
            self.place = None;
        }
        match &mut self.place {
            Some(_) if selects.is_some() && (selects == self.db || self.db.is_none()) => {
                self.place = None;
                self.db = selects;
                self.doubts = true;
            }
            Some((_, offset)) => {
                *offset = offset.wrapping_add(bytes);
                self.db = selects.or(self.db);
            }
            None if self.doubts => self.db = selects.or(self.db),
            None => self.selected = selects,
        }
        if selects.is_none() {
            self.changed_at = self.place.map(|(_, offset)| offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_emptied_under_its_writer_does_not_continue_the_position_of_its_base() {
        let replid = ReplId::parse(&[b'a'; REPLID_LEN]).unwrap();
        let base = Some(HistoryPoint { replid, offset: 100, db: 0, changed_at: 100 });
        for first in [None, Some(0), Some(3)] {
            let mut history = History::after(base);
            assert_eq!(history.place(), base);
            history.command(27, first);
            history.command(27, None);
            assert_eq!(history.place(), None);
        }
    }

    #[test]
    fn only_commands_move_the_offset_of_the_last_change() {
        let replid = ReplId::parse(&[b'a'; REPLID_LEN]).unwrap();
        let note = |history: &mut History, offset: Option<u64>| {
            history.annotate(Annotation::HistoryPoint(offset.map(|offset| (replid, offset))));
            history.place().map(|place| place.changed_at)
        };
        let mut history = History::default();
        assert_eq!(note(&mut history, Some(100)), Some(100));
        history.command(27, None);
        assert_eq!(note(&mut history, Some(141)), Some(127), "a heartbeat");

        history = History::after(history.place());
        note(&mut history, None);
        history.command(23, Some(0));
        assert_eq!(note(&mut history, Some(155)), Some(127), "the beginning of the next file");

        note(&mut history, None);
        history.command(27, None);
        assert_eq!(note(&mut history, Some(200)), Some(200), "a change at an unknown offset");
    }

    #[test]
    fn annotations_are_told_apart() {
        let id = "5a".repeat(20);
        let replid = ReplId::parse(id.as_bytes()).unwrap();
        for (line, annotation) in [
            ("#TS:1628217470\r\n".to_owned(), Annotation::Time(1_628_217_470)),
            (format!("#REPL:{id} 700\r\n"), Annotation::HistoryPoint(Some((replid, 700)))),
            ("#REPL:?\r\n".into(), Annotation::HistoryPoint(None)),
            ("#REPL:short 7\r\n".into(), Annotation::HistoryPoint(None)),
            ("#SUM:00c0ffee\r\n".into(), Annotation::Sum(0xc0_ffee)),
            ("#SUM:c0ffee\r\n".into(), Annotation::Unknown),
            ("#AFTER:5310\r\n".into(), Annotation::After(5310)),
            ("#UNSYNCED\r\n".into(), Annotation::Unsynced),
            ("#TS:soon\n".into(), Annotation::Unknown),
            ("# a word of somebody\r\n".into(), Annotation::Unknown),
        ] {
            assert_eq!(Annotation::parse(line.as_bytes()), annotation, "{line}");
        }
    }
}
