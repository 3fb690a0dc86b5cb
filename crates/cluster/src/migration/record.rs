//! What a shard remembers of a migration, and the text in which that is stored: a line for each record,
//! `<name> <stage> <id of the other node> <slots>`, with slots as in `0-99 200-200`. Between shards with in-sync
//! sets, the node's id is followed by `/<own shard>/<other shard>`.

use std::fmt;
use std::sync::Arc;

use redoubt_wire::slot_set::{SlotSet, parse_ranges, ranges_text};

use super::Name;
use crate::id::NodeId;

/// How far a shard has got in a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The shard has some of the slots' keys, which must stay hidden.
    Receiving,
    /// The shard has all of the slots' keys, and may have served them.
    Taken,
    /// The shard may have asked the other shard to take the slots.
    Offered,
}

/// The stages and their names, in the order of [`Stage`].
const STAGES: [(Stage, &str); 3] =
    [(Stage::Receiving, "receiving"), (Stage::Taken, "taken"), (Stage::Offered, "offered")];

/// The two shards of a migration between in-sync sets, as one of them sees it. Its nodes may be replaced, forgotten or
/// moved to a third shard while the outcome is open, so the shard's id says whose answer counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shards {
    /// The id of this side's shard.
    pub own: NodeId,
    /// The id of the other side's shard.
    pub other: NodeId,
}

impl Shards {
    pub(super) fn parse(word: &str) -> Option<Shards> {
        let (own, other) = word.split_once('/')?;
        Some(Shards { own: NodeId::parse(own.as_bytes())?, other: NodeId::parse(other.as_bytes())? })
    }

    /// The same shards, as the other side sees them.
    pub(super) fn reversed(self) -> Shards {
        Shards { own: self.other, other: self.own }
    }
}

impl fmt::Display for Shards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.own, self.other)
    }
}

/// A migration that the master of a shard has to finish.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// The migration's name.
    pub name: Name,
    /// The stage that this shard has reached.
    pub stage: Stage,
    /// The master of the other shard when the record was made.
    pub peer: NodeId,
    /// The two shards, if they have in-sync sets.
    pub shards: Option<Shards>,
    /// The slots being moved.
    pub slots: Arc<SlotSet>,
}

impl Record {
    /// Encodes all migration records as text.
    pub fn write_all(records: &[Record]) -> String {
        let line = |Record { name, stage, peer, shards, slots }: &Record| {
            let shards = shards.map_or(String::new(), |shards| format!("/{shards}"));
            format!("{name} {} {peer}{shards} {}\n", STAGES[*stage as usize].1, ranges_text(slots))
        };
        records.iter().map(line).collect()
    }

    /// Parses migration records from text; `None` if the text is damaged.
    pub fn parse_all(text: &[u8]) -> Option<Vec<Record>> {
        let record = |line: &str| {
            let [name, stage, peer, slots] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else { return None };
            let (peer, shards) = peer.split_once('/').map_or((peer, None), |(peer, rest)| (peer, Some(rest)));
            Some(Record {
                name: Name::parse(name.as_bytes())?,
                stage: STAGES.iter().find(|(_, word)| *word == stage)?.0,
                peer: NodeId::parse(peer.as_bytes())?,
                shards: shards.map_or(Some(None), |word| Shards::parse(word).map(Some))?,
                slots: Arc::new(parse_ranges(slots)?),
            })
        };
        std::str::from_utf8(text).ok()?.lines().map(record).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_read_back_and_damaged_ones_do_not() {
        let line =
            |stage: &str, slots: &str| format!("{} {stage} {} {slots}\n", "a".repeat(40), "b".repeat(40));
        let text = line("receiving", "0-9 16383-16383") + &line("taken", "20-20") + &line("offered", "30-31");
        let text = text.replacen(" 30-31", &format!("/{}/{} 30-31", "c".repeat(40), "d".repeat(40)), 1);
        assert_eq!(Record::write_all(&Record::parse_all(text.as_bytes()).unwrap()), text);
        assert_eq!(Record::parse_all(b""), Some(Vec::new()));
        for slots in ["", "5", "9-0", "0-16384", "0-5 5-6", "-1-2"] {
            assert_eq!(Record::parse_all(line("taken", slots).as_bytes()), None, "{slots}");
        }
        assert_eq!(Record::parse_all(line("lost", "0-0").as_bytes()), None);
    }
}
