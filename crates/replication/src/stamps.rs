//! The notes by which a master dates its stream for an archive (`repl-stamps`), and the archiver's report.
//!
//! ```text
//! in the stream   REPLCONF capa stamp capa "<history> <time> <keys> <kept>"     the data here are those of this time
//!                 REPLCONF capa slots capa "<first>-<last> …"                   the slots of the stamps that follow
//! to the master   REPLCONF ARCHIVED "<reach> <gap> <trouble>"
//! ```
//!
//! Redis, Valkey and older releases ignore a capability that they do not know. The notes stand between units, and are no
//! change of the data. A stamp precedes the first write of each [`TICK_MS`], and an idle master writes one a second. They
//! are written whether or not an archiver listens, since it may get them from a backlog later, even from another node's.

use std::fmt;
use std::str::FromStr;

use redoubt_wire::resp::value::encode_command;
use redoubt_wire::slot_set::{SlotSet, parse_ranges, ranges_text};

use super::feed::Feed;
use super::lineage::ReplId;

/// The precision of a write's time. Ticks begin at multiples of this, so they are the same in all shards.
pub const TICK_MS: u64 = 10;
/// The time between the stamps of an idle master. A clock that is back by less was only read before a wait for the lock.
const IDLE_MS: u64 = 1000;
/// The most characters of an archiver's trouble that a master keeps.
const TROUBLE_CHARS: usize = 400;

/// The first 16 digits of a replication id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct History(pub u64);

impl History {
    /// The history of an id. Only a foreign master can have made an id that has none.
    pub fn of(replid: ReplId) -> Option<History> {
        replid.as_str()[..16].parse().ok()
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for History {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<History, Self::Err> {
        u64::from_str_radix(text, 16).map(History)
    }
}

/// A master's statement about the place in its stream at which this stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The history of the master that wrote the stamp.
    pub history: History,
    /// The master's clock, in ms since 1970.
    pub time_ms: u64,
    /// The number of the master's keys.
    pub keys: u64,
    /// The offset up to which the in-sync set holds the stream. `None` without a set.
    pub kept: Option<u64>,
}

/// A command of the stream that is meant for an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The time of this place.
    Stamp(Stamp),
    /// The slots of which the shard has all keys.
    Slots(Box<SlotSet>),
}

impl Note {
    /// Reads a command, if it is a note. Later versions may add words to a stamp.
    pub fn parse(args: &[&[u8]]) -> Option<Note> {
        match args {
            [b"REPLCONF", b"capa", b"slots", b"capa", text] => {
                Some(Note::Slots(parse_slots(str::from_utf8(text).ok()?)?.into()))
            }
            [b"REPLCONF", b"capa", b"stamp", b"capa", text] => {
                let mut words = str::from_utf8(text).ok()?.split(' ');
                Some(Note::Stamp(Stamp {
                    history: words.next()?.parse().ok()?,
                    time_ms: words.next()?.parse().ok()?,
                    keys: words.next()?.parse().ok()?,
                    kept: match words.next()? {
                        "all" => None,
                        offset => Some(offset.parse().ok()?),
                    },
                }))
            }
            _ => None,
        }
    }

    /// Appends the note as a command.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (name, text) = match self {
            Note::Slots(slots) => ("slots", ranges_text(slots)),
            Note::Stamp(Stamp { history, time_ms, keys, kept }) => {
                let kept = kept.map_or("all".into(), |offset| offset.to_string());
                ("stamp", format!("{history} {time_ms} {keys} {kept}"))
            }
        };
        encode_command(out, &["REPLCONF", "capa", name, "capa", &text].map(str::as_bytes));
    }
}

/// Like [`parse_ranges`], for a set that may be empty.
pub fn parse_slots(text: &str) -> Option<SlotSet> {
    if text.is_empty() { Some(SlotSet::default()) } else { parse_ranges(text) }
}

/// An archiver's account of its shard. The times are those of stamps, and 0 stands for none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The latest moment that can be restored.
    pub reach_ms: u64,
    /// The end of the latest gap.
    pub gap_ms: u64,
    /// The error that the archiver has not got over yet, or nothing.
    pub trouble: String,
}

impl Report {
    /// Reads a report. The trouble becomes one short line, since INFO shows it.
    pub fn parse(text: &[u8]) -> Option<Report> {
        let mut words = str::from_utf8(text).ok()?.splitn(3, ' ');
        let (reach_ms, gap_ms) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        // Client libraries split a value of INFO that has an equals sign.
        let plain = |c: char| if c.is_control() || c == '=' { ' ' } else { c };
        Some(Report {
            reach_ms,
            gap_ms,
            trouble: words.next()?.chars().take(TROUBLE_CHARS).map(plain).collect(),
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.reach_ms, self.gap_ms, self.trouble)
    }
}

/// A master's knowledge of its archiver.
#[derive(Debug)]
pub struct Archiving {
    /// The time since which this node has expected reports, in ms since 1970.
    pub since_ms: u64,
    /// The time of the last report, or else `since_ms`.
    pub heard_ms: u64,
    /// The last report.
    pub report: Report,
}

/// Decides when a master writes its notes.
#[derive(Debug, Default)]
pub struct Stamper {
    /// The stamp that goes before the next write. The data have not changed since its time.
    ready: Option<Stamp>,
    last: Option<Stamp>,
    /// The shard's slots. `None` outside of a cluster.
    slots: Option<Box<SlotSet>>,
    are_slots_noted: bool,
}

impl Stamper {
    /// Whether [`Stamper::prepare`] has to be called before a write at this time.
    #[inline]
    pub fn is_due(&self, now_ms: u64) -> bool {
        match (&self.ready, &self.last) {
            (Some(ready), _) => ready.time_ms != now_ms,
            (None, Some(last)) => now_ms / TICK_MS > last.time_ms / TICK_MS || self.is_overdue(now_ms),
            (None, None) => true,
        }
    }

    /// Whether a stamp is due even without a write.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        !self.are_slots_noted || self.last.is_none_or(|last| last.time_ms.abs_diff(now_ms) >= IDLE_MS)
    }

    /// Sets the stamp for the next write, or withdraws it.
    pub fn prepare(&mut self, stamp: Option<Stamp>) {
        self.ready = stamp;
    }

    /// Whether [`Stamper::write`] would write anything.
    #[inline]
    pub fn is_ready(&self) -> bool {
        self.ready.is_some()
    }

    /// Appends the prepared stamp, behind the slots if a reader may not know them.
    pub fn write(&mut self, out: &mut Vec<u8>) {
        let Some(mut stamp) = self.ready.take() else { return };
        let last = self.last.filter(|last| last.history == stamp.history);
        if !std::mem::replace(&mut self.are_slots_noted, true) || last.is_none() {
            Note::Slots(self.slots.clone().unwrap_or_else(|| SlotSet::full().into())).encode(out);
        }
        if let Some(last) = last.filter(|last| last.time_ms.abs_diff(stamp.time_ms) < IDLE_MS) {
            stamp.time_ms = stamp.time_ms.max(last.time_ms);
        }
        Note::Stamp(stamp).encode(out);
        self.last = Some(stamp);
    }

    /// Sets the slots of which this shard of a cluster has all keys. To be called before it deletes a key of any other.
    pub fn set_slots(&mut self, slots: SlotSet) {
        if self.slots.as_deref() != Some(&slots) {
            self.slots = Some(slots.into());
            self.begin_anew();
        }
    }

    /// Makes both notes due, as after a snapshot point or a promotion.
    pub fn begin_anew(&mut self) {
        (self.ready, self.are_slots_noted) = (None, false);
    }
}

impl Feed {
    /// The stamp of this master at this time. Without a backlog there is none, since nobody could ever read it.
    pub fn stamp(&self, time_ms: u64, keys: u64) -> Option<Stamp> {
        self.backlog.as_ref()?;
        let kept = self.insync.is_on().then(|| self.insync.kept());
        Some(Stamp { history: History::of(self.lineage.replid())?, time_ms, keys, kept })
    }

    /// Whether a stamp may enter the stream without a write.
    pub fn may_stamp_alone(&self) -> bool {
        self.may_inject() && !self.is_guarded() && !self.insync.is_waiting()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_becomes_one_short_line() {
        let report = Report::parse(format!("5 0 a=b\r\nrole:slave{}", "x".repeat(999)).as_bytes()).unwrap();
        assert!(report.trouble.starts_with("a b  role:slavex") && report.trouble.len() == TROUBLE_CHARS);
        assert_eq!(Report::parse(Report::default().to_string().as_bytes()), Some(Report::default()));
        assert_eq!(Report::parse(b"5"), None);
    }

    #[test]
    fn slots_are_read_as_they_were_written() {
        for slots in [SlotSet::default(), SlotSet::full(), SlotSet::from_iter([1, 2, 9])] {
            assert_eq!(parse_slots(&ranges_text(&slots)), Some(slots));
        }
        assert_eq!(["2-1", "0-16384", "1", "0-5 5-6"].map(parse_slots), [None, None, None, None]);
    }
}
