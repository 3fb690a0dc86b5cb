//! The words of the in-sync set on the bus: marks in every header, and the notes that carry records and votes.
//!
//! A note's body is one line of text:
//!
//! ```text
//! <verb> <receiver> <shard> <step> <epoch> <seat> <promised> <told> <flags> <copy> [<shard's record>]
//! ```
//!
//! Older versions ignore flags that they do not know, so new facts go there, also those with values.
//!
//! A shard's record is `first` or `later`, its slots as in `0-99,200-200`, and a [`Record`]. An automatic set's record, which
//! 0.5 does not read, has scattered slots as `=` and their bitmap in Base64.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use redoubt_insync::record::{Address, Record, Seat, list_text, parse_epoch};
use redoubt_insync::round::Numbered;
use redoubt_insync::{CopyId, MOST_REPLICAS};
use redoubt_wire::slot_set::SlotSet;

use crate::id::NodeId;
use crate::migration::parse_ranges;

/// The most bytes of a note: twice what a record with every second slot takes.
const LONGEST_NOTE: usize = 200_000;
/// The number of ranges that are about as long as a bitmap.
const MOST_RANGES: usize = 250;

/// Whether a node's shard has an in-sync set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The node knows of no set.
    #[default]
    Off,
    /// The node is a master whose directives ask for a set that it does not have yet.
    Wanted,
    /// A record is in force.
    On,
    /// The node knows that the set was turned off.
    Ended,
}

/// The facts about the in-sync set in a message's header. Redis and Valkey set none of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The mode of the sender's shard.
    pub mode: Mode,
    /// The sender reads notes. It says so only when some node has a set or wants one.
    pub speaks: bool,
    /// The sender is a member of its shard's set.
    pub is_member: bool,
    /// The sender's program knows automatic sets.
    pub knows_automatic: bool,
    /// The set of the sender's shard is automatic.
    pub is_automatic: bool,
    /// The sender's directives keep it out of a set as a replica.
    pub is_barred: bool,
}

/// The record of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRecord {
    /// The part that Sentinels keep too. Members are found by their node ids.
    pub set: Record<NodeId>,
    /// The slots of the shard.
    pub slots: Arc<SlotSet>,
    /// The record turns the set on, and so needs every node of the shard.
    pub is_first: bool,
}

/// The purpose of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// Passes the sender's state on, and asks for the receiver's.
    Hear,
    /// Asks for a promise to confirm no record below the note's epoch.
    Vote,
    /// Asks the receiver to confirm that it has the note's record on disk.
    Write,
    /// Grants the request of the note's step.
    Yes,
    /// Answers a request without granting it.
    No,
}

const VERBS: [(Verb, &str); 5] = [
    (Verb::Hear, "HEAR"),
    (Verb::Vote, "VOTE"),
    (Verb::Write, "WRITE"),
    (Verb::Yes, "YES"),
    (Verb::No, "NO"),
];

/// The state of an attempt to connect to the port of a shard's master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    Trying,
    Connected,
    Failed,
}

const PROBES: [(Probe, &str); 3] =
    [(Probe::Trying, "probes"), (Probe::Connected, "port-open"), (Probe::Failed, "port-blocked")];

/// The data of a node of the shard that a note is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub copy: CopyId,
    /// The epoch of the record under which this master has yielded and is drained, or 0.
    pub sealed_in: u64,
    /// An operator has restored a backup on this master.
    pub awaits_restore: bool,
    /// Only the node's disk vouches for its copy.
    pub has_rebooted: bool,
    /// The node has loaded only the sound part of its files.
    pub is_damaged: bool,
    /// The node has kept sessions of proxies since its start.
    pub has_sessions: bool,
    /// This node is the master of the note's record, no longer serves, and knows that no predecessor does.
    pub has_vacated: bool,
    pub extent: Extent,
}

/// How far a node's data go; the fields are those of a [`Holding`](redoubt_insync::Holding).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub known_epoch: u64,
    pub data_epoch: u64,
    pub offset: u64,
    pub serves_set: bool,
}

/// A message about one shard's record. Every note carries its sender's whole state for that shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub(crate) verb: Verb,
    /// The receiver. Another node may have its address by now.
    pub(crate) to: NodeId,
    /// The sender does not know the receiver as a member of its cluster.
    pub(crate) is_to_stranger: bool,
    pub(crate) shard: NodeId,
    /// A random number that ties an answer to its request.
    pub(crate) step: u64,
    /// The epoch in which the sender is a candidate or the leader, or 0.
    pub(crate) epoch: u64,
    /// The random part of the sender's seat.
    pub(crate) seat: u64,
    pub(crate) promised: u64,
    /// The epoch of the newest record that is known to have been told to its master.
    pub(crate) told: u64,
    /// The sender takes the master of `record` for gone. From that master itself, it is a request to be replaced.
    pub(crate) misses_master: bool,
    /// The replicas of `record` whose hosts the sender finds silent.
    pub(crate) silent_replicas: Vec<CopyId>,
    /// The sender wants to give up its seats.
    pub(crate) resigns: bool,
    /// An operator is stopping or resetting the sender.
    pub(crate) leaves: bool,
    /// The sender is loading data, and may turn out to hold another copy than `held`.
    pub(crate) loads: bool,
    /// The sender is the master, and asks the receiver to connect to its port.
    pub(crate) asks_probe: bool,
    /// The sender's recent attempt to do that.
    pub(crate) probe: Option<Probe>,
    pub(crate) held: Option<Held>,
    pub(crate) record: Option<Arc<ShardRecord>>,
}

impl Address for NodeId {
    fn from_word(word: &str) -> Option<NodeId> {
        NodeId::parse(word.as_bytes())
    }

    fn word(&self) -> String {
        self.to_string()
    }
}

/// The node that has a seat.
pub(crate) fn node_of(seat: &Seat) -> Option<NodeId> {
    NodeId::from_word(&seat.run_id)
}

impl Numbered for ShardRecord {
    fn epoch(&self) -> u64 {
        self.set.epoch
    }
}

impl Deref for ShardRecord {
    type Target = Record<NodeId>;

    fn deref(&self) -> &Record<NodeId> {
        &self.set
    }
}

impl ShardRecord {
    pub(crate) fn parse(text: &str) -> Option<ShardRecord> {
        let [kind, slots, set] = text.splitn(3, ' ').collect::<Vec<_>>()[..] else { return None };
        let slots = match slots.strip_prefix('=') {
            Some(bitmap) => SlotSet::from_bytes(BASE64_STANDARD.decode(bitmap).ok()?.as_array()?),
            None if slots == "-" => SlotSet::default(),
            None => parse_ranges(&slots.replace(',', " "))?,
        };
        let is_first = ["later", "first"].iter().position(|word| *word == kind)? == 1;
        Some(ShardRecord { set: Record::parse(set)?, slots: Arc::new(slots), is_first })
    }

    /// The nodes that have a seat, in the present list or the former.
    pub(crate) fn seated(&self) -> impl Iterator<Item = NodeId> {
        self.seats.iter().chain(&self.former_seats).filter_map(node_of)
    }
}

impl fmt::Display for ShardRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_first { "first" } else { "later" })?;
        let (ranges, mut separator) = (self.slots.ranges(), " ");
        if self.settings.is_automatic && ranges.len() > MOST_RANGES {
            let mut bitmap = Vec::new();
            self.slots.write_to(&mut bitmap);
            return write!(f, " ={} {}", BASE64_STANDARD.encode(bitmap), self.set);
        }
        for (first, last) in ranges {
            write!(f, "{separator}{first}-{last}")?;
            separator = ",";
        }
        write!(f, "{} {}", if self.slots.is_empty() { " -" } else { "" }, self.set)
    }
}

impl Held {
    fn parse(word: &str, flags: &str) -> Option<Held> {
        let (copy, sealed_in) = word.split_once('/')?;
        Some(Held {
            copy: CopyId::parse(copy)?,
            sealed_in: parse_epoch(sealed_in)?,
            awaits_restore: flags.split(',').any(|flag| flag == "restored"),
            has_rebooted: flags.split(',').any(|flag| flag == "rebooted"),
            is_damaged: flags.split(',').any(|flag| flag == "damaged"),
            has_sessions: flags.split(',').any(|flag| flag == "sessions"),
            has_vacated: flags.split(',').any(|flag| flag == "vacated"),
            extent: flags.split(',').find_map(Extent::parse)?,
        })
    }
}

impl Extent {
    fn parse(flag: &str) -> Option<Extent> {
        let ["data", known_epoch, data_epoch, offset, serves_set, ..] =
            flag.split(':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        Some(Extent {
            known_epoch: parse_epoch(known_epoch)?,
            data_epoch: parse_epoch(data_epoch)?,
            offset: offset.parse().ok()?,
            serves_set: serves_set == "1",
        })
    }
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "data:{}:{}:{}:{}",
            self.known_epoch,
            self.data_epoch,
            self.offset,
            u8::from(self.serves_set)
        )
    }
}

impl Note {
    /// Parses the body of a message. Flags of later versions are ignored.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Note> {
        let text = std::str::from_utf8(bytes).ok().filter(|text| text.len() <= LONGEST_NOTE)?;
        let words: Vec<&str> = text.splitn(11, ' ').collect();
        let [verb, to, shard, step, epoch, seat, promised, told, flags, held, ref record @ ..] = words[..]
        else {
            return None;
        };
        let has = |flag: &str| flags.split(',').any(|word| word == flag);
        Some(Note {
            verb: VERBS.iter().find(|(_, word)| *word == verb)?.0,
            to: NodeId::from_word(to)?,
            is_to_stranger: has("stranger"),
            shard: NodeId::from_word(shard)?,
            step: step.parse().ok()?,
            epoch: parse_epoch(epoch)?,
            seat: u64::from_str_radix(seat, 16).ok()?,
            promised: parse_epoch(promised)?,
            told: parse_epoch(told)?,
            misses_master: has("misses"),
            silent_replicas: (flags
                .split(',')
                .filter_map(|flag| CopyId::parse(flag.strip_prefix("silent:")?)))
            .take(MOST_REPLICAS as usize)
            .collect(),
            resigns: has("resigns"),
            leaves: has("leaves"),
            loads: has("loads"),
            asks_probe: has("probe-me"),
            probe: PROBES.iter().find(|(_, flag)| has(flag)).map(|(probe, _)| *probe),
            held: if held == "-" { None } else { Some(Held::parse(held, flags)?) },
            record: match record {
                [text] => Some(Arc::new(ShardRecord::parse(text)?)),
                _ => None,
            },
        })
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Note { to, shard, step, epoch, seat, promised, told, held, .. } = self;
        let is_restored = held.is_some_and(|held| held.awaits_restore);
        let flags = [
            ("misses", self.misses_master),
            ("resigns", self.resigns),
            ("leaves", self.leaves),
            ("loads", self.loads),
            ("restored", is_restored),
            ("rebooted", held.is_some_and(|held| held.has_rebooted)),
            ("damaged", held.is_some_and(|held| held.is_damaged)),
            ("sessions", held.is_some_and(|held| held.has_sessions)),
            ("vacated", held.is_some_and(|held| held.has_vacated)),
            ("stranger", self.is_to_stranger),
            ("probe-me", self.asks_probe),
        ];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag);
        let flags = flags.chain(self.probe.map(|probe| PROBES[probe as usize].1)).map(str::to_owned);
        let flags = flags.chain(self.silent_replicas.iter().map(|copy| format!("silent:{copy}")));
        let flags = list_text(flags.chain(held.map(|held| held.extent.to_string())));
        let held = list_text(held.map(|held| format!("{}/{}", held.copy, held.sealed_in)));
        let verb = VERBS[self.verb as usize].1;
        write!(f, "{verb} {to} {shard} {step} {epoch} {seat:016x} {promised} {told} {flags} {held}")?;
        self.record.iter().try_for_each(|record| write!(f, " {record}"))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;
    use redoubt_insync::Settings;

    use super::*;

    pub fn sample() -> String {
        let [a, b] = ["a", "b"].map(|digit| digit.repeat(40));
        format!(
            "WRITE {a} {b} 77 9 00000000000000ff 9 7 misses,leaves,loads,restored,rebooted,damaged,sessions,vacated,stranger,probe-me,port-open,silent:000000000000000a,data:7:6:1234:1 000000000000000b/7 later 0-99,200-200 \
             9 7 0 1,0,0 500 000000000000000b@{b} 000000000000000a {a}/0000000000000001,{b}/0000000000000002 -"
        )
    }

    #[test]
    fn a_note_reads_back() {
        let note = Note::parse(sample().as_bytes()).unwrap();
        assert_eq!(note.to_string(), sample());
        assert_eq!((note.record.unwrap().slots.len(), note.misses_master, note.resigns), (101, true, false));
    }

    #[test]
    fn a_record_with_every_second_slot_fits() {
        let mut note = Note::parse(sample().as_bytes()).unwrap();
        Arc::make_mut(note.record.as_mut().unwrap()).slots = Arc::new((0..16384).step_by(2).collect());
        assert_eq!(Note::parse(note.to_string().as_bytes()), Some(note));
    }

    #[test]
    fn scattered_slots_of_an_automatic_set_make_a_short_note() {
        let mut note = Note::parse(sample().as_bytes()).unwrap();
        let record = Arc::make_mut(note.record.as_mut().unwrap());
        (record.slots, record.set.settings) =
            (Arc::new((0..16384).step_by(2).collect()), Settings::AUTOMATIC);
        let text = note.to_string();
        assert!(
            text.len() < 4000 && text.contains(&format!(" later ={}VVU= ", "VVVV".repeat(682))),
            "{text}"
        );
        assert_eq!(Note::parse(text.as_bytes()), Some(note));
        assert_eq!(Note::parse(text.replacen("VVVV", "", 1).as_bytes()), None);
    }

    proptest! {
        #[test]
        fn a_damaged_note_is_refused_or_read_back(at in 0..sample().len() - 4, cut in 0..4usize, put in "[-,/@ 0-9a\n]{0,3}") {
            let mut text = sample();
            text.replace_range(at..at + cut, &put);
            if let Some(note) = Note::parse(text.as_bytes()) {
                prop_assert_eq!(Note::parse(note.to_string().as_bytes()), Some(note));
            }
        }
    }
}
