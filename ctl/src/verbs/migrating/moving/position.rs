//! The mark that a target stores for each slot, and the rules for when a source can continue from it.
//!
//! A [`Mark`] states that the target's keys of a slot equal those of one source shard at one offset of its stream. Marks
//! are stored in *cells*: one key for each slot of a cluster, and one for all slots otherwise. A cell changes in the
//! same transaction as the keys, so whatever happens to the target's data also happens to their marks.
//!
//! The cell of an idle slot keeps an old offset, and a slot that never had a key has no cell. The *checkpoint* has newer
//! marks for all slots, each with a fingerprint of the cell as it was then. A newer mark counts only if the cell still
//! matches, so a lost write cannot be skipped.

use std::fmt::{self, Write};

use redoubt_admin::link::info::Info;
use redoubt_persist::rdb::crc64;
use redoubt_wire::slots::{SLOT_COUNT, key_in_slot};

use crate::transfer::filter::POSITION_PREFIX;

pub const SLOTS: usize = SLOT_COUNT as usize;

/// A replication id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History([u8; 40]);

/// A place in a source's stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    pub history: History,
    /// The number of the stream's bytes before this place.
    pub offset: u64,
    /// The database that the stream has selected here.
    pub db: u32,
}

/// The state of one slot on the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The source's state that the keys equal. `None` until a copy of the slot has begun.
    pub at: Option<Point>,
    /// From this Unix time on the keys may differ from that state. A cut-over sets this when it gives keys their true
    /// expiry times. It is 0 while a slot is incomplete.
    pub due_ms: Option<i64>,
}

/// The histories that a source's master holds, and the part that it can still send.
#[derive(Clone, Copy, Debug)]
pub struct Lineage {
    pub history: History,
    pub offset: u64,
    /// The history before the last promotion, with the last offset that the two share.
    pub former: Option<(History, u64)>,
    /// The lowest offset from which the backlog can continue.
    pub backlog: Option<u64>,
}

impl History {
    pub fn parse(text: &str) -> Option<History> {
        let bytes: [u8; 40] = text.as_bytes().try_into().ok()?;
        bytes.iter().all(u8::is_ascii_hexdigit).then_some(History(bytes))
    }

    /// A history that no server has.
    pub fn random() -> History {
        History(std::array::from_fn(|_| b"0123456789abcdef"[rand::random_range(0..16)]))
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.0).unwrap_or_default())
    }
}

impl Mark {
    /// This mark for a slot that has to be copied again. It still tells from which history the slot's keys came.
    pub fn stale(self) -> Mark {
        Mark { due_ms: Some(0), ..self }
    }

    /// Whether the slot has all keys that the source had at some moment.
    pub fn is_whole(&self) -> bool {
        self.at.is_some() && self.due_ms != Some(0)
    }

    /// The point from which the slot can be continued, if there is one.
    pub fn point(&self, now_ms: i64) -> Option<Point> {
        self.at.filter(|_| self.due_ms.is_none_or(|due_ms| now_ms < due_ms))
    }
}

impl Lineage {
    /// Reads INFO replication.
    pub fn of(info: &Info) -> Option<Lineage> {
        let before = |offset: Option<u64>| offset?.checked_sub(1);
        let fork = info.second_repl_offset.and_then(|offset| offset.try_into().ok());
        Some(Lineage {
            history: History::parse(&info.master_replid)?,
            offset: info.master_repl_offset?,
            former: History::parse(&info.master_replid2).zip(before(fork)),
            backlog: if info.repl_backlog_active {
                before(info.repl_backlog_first_byte_offset)
            } else {
                None
            },
        })
    }

    /// Whether the master's data have passed through this place.
    pub fn holds(&self, history: History, offset: u64) -> bool {
        let mut ends = self.former.into_iter().chain([(self.history, self.offset)]);
        ends.any(|(known, end)| known == history && offset <= end)
    }

    /// Whether the master can send all that it has written since this place.
    pub fn continues(&self, history: History, offset: u64) -> bool {
        self.holds(history, offset) && self.backlog.is_some_and(|first| first <= offset)
    }
}

/// The name of one of the move's own keys. With a slot, the key lies in that slot.
pub fn own_key(what: &str, slot: Option<u16>) -> String {
    let name = format!("{POSITION_PREFIX}{what}");
    slot.map_or(name.clone(), |slot| key_in_slot(&name, slot))
}

/// The text of the marks of the slots from `first` on: `;`, and `FIRST LAST HISTORY OFFSET DB [DUE];` for each run of equal ones.
pub fn write_marks(first: usize, marks: &[Mark]) -> String {
    let (mut text, mut slot) = (";".to_owned(), first);
    for run in marks.chunk_by(|a, b| a == b) {
        if let Mark { at: Some(Point { history, offset, db }), due_ms } = run[0] {
            let due = due_ms.map_or(String::new(), |due_ms| format!(" {due_ms}"));
            let _ = write!(text, "{slot} {} {history} {offset} {db}{due};", slot + run.len() - 1);
        }
        slot += run.len();
    }
    text
}

/// Reads the text of [`write_marks`] into the marks of the slots from `first` on. Returns `None` if it is damaged.
pub fn read_marks(text: &[u8], first: usize, marks: &mut [Mark]) -> Option<()> {
    for run in str::from_utf8(text).ok()?.split(';').filter(|run| !run.is_empty()) {
        let words: Vec<&str> = run.split(' ').collect();
        let [from, to, history, offset, db, due @ ..] = &words[..] else { return None };
        let index = |word: &str| word.parse::<usize>().ok()?.checked_sub(first);
        let at =
            Point { history: History::parse(history)?, offset: offset.parse().ok()?, db: db.parse().ok()? };
        let due_ms = due.first().map(|due| due.parse()).transpose().ok()?;
        marks.get_mut(index(from)?..=index(to)?)?.fill(Mark { at: Some(at), due_ms });
    }
    Some(())
}

/// The fingerprint of a cell's text.
pub fn fingerprint(text: &[u8]) -> u32 {
    crc64(text) as u32
}

/// A checkpoint: the fingerprints of all cells of a cluster, then the marks.
pub fn write_checkpoint(prints: &[u32], marks: &[Mark]) -> Vec<u8> {
    prints.iter().flat_map(|print| print.to_le_bytes()).chain(write_marks(0, marks).into_bytes()).collect()
}

/// Advances the marks of the slots whose cells are as the checkpoint knew them. A damaged checkpoint advances none.
pub fn apply_checkpoint(checkpoint: &[u8], prints: &[u32], marks: &mut [Mark]) {
    let mut newer = vec![Mark::default(); marks.len()];
    let Some((known, text)) = checkpoint.split_at_checked(4 * prints.len()) else { return };
    if read_marks(text, 0, &mut newer).is_some() {
        for (slot, known) in known.as_chunks().0.iter().enumerate() {
            if u32::from_le_bytes(*known) == prints[slot] {
                marks[slot] = newer[slot];
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use redoubt_wire::slots::key_slot;

    use super::*;

    const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

    fn at(offset: u64) -> Mark {
        Mark { at: Some(Point { history: History::parse(A).unwrap(), offset, db: 2 }), due_ms: None }
    }

    #[test]
    fn the_stored_form_of_marks_and_names_stays() {
        let marks = [at(5), at(5), Mark::default(), Mark { due_ms: Some(99), ..at(7) }];
        let text = format!(";10 11 {A} 5 2;13 13 {A} 7 2 99;");
        assert_eq!(write_marks(10, &marks), text);
        let mut read = [Mark::default(); 4];
        assert!(read_marks(text.as_bytes(), 10, &mut read).is_some() && read == marks);
        for bad in [format!("9 11 {A} 5 2;"), format!("10 14 {A} 5 2;"), "10 11 a 5 2;".into(), "x".into()] {
            assert!(read_marks(bad.as_bytes(), 10, &mut read).is_none(), "{bad}");
        }
        assert_eq!(own_key("position", Some(0)), "redoubtctl-move:position:{3560}");
        assert!((0..SLOT_COUNT).all(|slot| key_slot(own_key("keys", Some(slot)).as_bytes()) == slot));
    }

    #[test]
    fn a_checkpoint_advances_only_the_cells_that_it_knew() {
        let prints = |marks: &[Mark]| -> Vec<u32> {
            let text = |(slot, mark): (usize, &Mark)| write_marks(slot, &[*mark]);
            marks.iter().enumerate().map(|cell| fingerprint(text(cell).as_bytes())).collect()
        };
        let checkpoint = write_checkpoint(&prints(&[at(1), at(40), at(40), at(40)]), &[at(50); 4]);
        // The slots are idle, have lost a write, have a later write, and are being copied again.
        let mut marks = [at(1), at(30), at(60), Mark::default()];
        apply_checkpoint(&checkpoint, &prints(&marks), &mut marks);
        assert_eq!(marks, [at(50), at(30), at(60), Mark::default()]);
        apply_checkpoint(b"short", &[0; 4], &mut marks);
    }

    #[test]
    fn a_promoted_replica_continues_only_what_it_had_received() {
        let lineage = Lineage::of(&Info::parse(&format!(
            "master_replid:{B}\nmaster_replid2:{A}\nmaster_repl_offset:900\nsecond_repl_offset:501\n\
             repl_backlog_active:1\nrepl_backlog_first_byte_offset:101\n"
        )))
        .unwrap();
        let [a, b] = [A, B].map(|text| History::parse(text).unwrap());
        let places = [(a, 99), (a, 100), (a, 500), (a, 501), (b, 900), (b, 901), (History::random(), 200)];
        let continues = places.map(|(history, offset)| lineage.continues(history, offset));
        assert_eq!(continues, [false, true, true, false, true, false, false]);
        assert!(lineage.holds(a, 99));
        let due = Mark { due_ms: Some(10), ..at(1) };
        assert!(due.point(9).is_some() && due.point(10).is_none() && due.stale().point(9).is_none());
    }
}
