//! Annotations: lines between the commands that begin with `#`, and that change no data.
//!
//! Redis writes `#TS:<Unix time>` if `aof-timestamp-enabled` is set, and skips all others. Redoubt also notes where in the
//! replication history the commands stand, so that a node that was restarted with this file can go on with a partial
//! synchronisation. [`History`] follows that place.

use redoubt_replication::lineage::{REPLID_LEN, ReplId};

/// A line that is no command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Annotation {
    /// The commands that follow were written at this Unix time, in seconds.
    Time(i64),
    /// What stands before is the dataset at this offset of that history. `None`: nobody can continue from here.
    Place(Option<(ReplId, u64)>),
    /// Something of another program.
    Unknown,
}

impl Annotation {
    /// Reads a line, with or without its end.
    pub fn parse(line: &[u8]) -> Annotation {
        let line = line.trim_ascii_end();
        if let Some(seconds) = line.strip_prefix(b"#TS:") {
            number(seconds).map_or(Annotation::Unknown, Annotation::Time)
        } else if let Some(place) = line.strip_prefix(b"#REPL:") {
            // What cannot be understood must not let anybody continue at a wrong place.
            Annotation::Place(parse_place(place))
        } else {
            Annotation::Unknown
        }
    }
}

fn parse_place(text: &[u8]) -> Option<(ReplId, u64)> {
    let (replid, offset) = text.split_at_checked(REPLID_LEN)?;
    Some((ReplId::parse(replid)?, number(offset.strip_prefix(b" ")?)?))
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// A place in a replication history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The history's name.
    pub replid: ReplId,
    /// The offset in it.
    pub offset: u64,
    /// The database that is selected there.
    pub db: u32,
}

/// The place in the replication history that a reader of the file has reached.
///
/// It moves with each byte of a command. Where that would be wrong the writer notes that no place is known, and later the
/// next one:
///
/// ```text
/// #REPL:<id> 100            offset 100
/// *3 SET k v                27 bytes: offset 127
/// #REPL:?                   what follows is no part of the stream
/// *3 SET own v
/// #REPL:<id> 141            a PING of 14 bytes went to replicas alone
/// ```
///
/// Another program may go on with the file, without notes. It begins with a SELECT, as Redis does after each start. So no place
/// is known after a SELECT of the database that is selected already; where the stream itself has one, the next note follows it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct History {
    place: Option<(ReplId, u64)>,
    /// The database that the stream has selected, as far as it has.
    db: Option<u32>,
    /// The last command, if it was a SELECT and no place was known.
    selected: Option<u32>,
    /// A SELECT has made the place unknown. If a note follows, the commands before it were the stream's.
    doubts: bool,
}

impl History {
    /// What comes before the file is at this place.
    pub(super) fn after(place: Option<Place>) -> History {
        // Whoever adds commands notes a place first.
        let mut history = History::default();
        if let Some(Place { replid, offset, db }) = place {
            history.annotate(Annotation::Place(Some((replid, offset))));
            history.db = Some(db);
        }
        history
    }

    /// The place, if one is known.
    pub(super) fn place(&self) -> Option<Place> {
        let (replid, offset) = self.place?;
        Some(Place { replid, offset, db: self.db.unwrap_or(0) })
    }

    pub(super) fn annotate(&mut self, annotation: Annotation) {
        if let Annotation::Place(place) = annotation {
            self.place = place;
            self.doubts = false;
            // A SELECT that leads back to the stream is for the file alone.
            self.db = self.selected.take().or(self.db);
        }
    }

    /// A command of `bytes` follows, which selects a database or not.
    pub(super) fn command(&mut self, bytes: u64, selects: Option<u32>) {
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
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_are_told_apart() {
        let id = "5a".repeat(20);
        let replid = ReplId::parse(id.as_bytes()).unwrap();
        for (line, annotation) in [
            ("#TS:1628217470\r\n".to_owned(), Annotation::Time(1_628_217_470)),
            (format!("#REPL:{id} 700\r\n"), Annotation::Place(Some((replid, 700)))),
            ("#REPL:?\r\n".into(), Annotation::Place(None)),
            ("#REPL:short 7\r\n".into(), Annotation::Place(None)),
            ("#TS:soon\n".into(), Annotation::Unknown),
            ("# a word of somebody\r\n".into(), Annotation::Unknown),
        ] {
            assert_eq!(Annotation::parse(line.as_bytes()), annotation, "{line}");
        }
    }
}
