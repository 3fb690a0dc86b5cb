//! A node's knowledge of its data files after a power cut, when they may lack the last writes.
//!
//! These are notes in `dump.rdb.insync`, which older versions skip as comments:
//!
//! ```text
//! #= file-of 5f0c9a1e77b2d403          the copy that wrote the files
//! #= history <replication id>          the histories in which the files can end, oldest first
//! #= epoch 7 from 0                    data that reach this offset have all that came before the record of that epoch
//! #= epoch 9 from 4120
//! #= former <replication id> 4096      the histories before the last one, each with the offset at which it was left
//! #= lossless 5-9                      the records that are known to have lost nothing
//! #= served <copy>,<copy>             the automatic set of the stored terms, if this node was its master
//! #= sound 00000000000000005310        the append-only file takes every change, and is on disk up to this offset
//! ```
//!
//! Nothing waits for the notes, so they may be a moment older than the files. The epoch is then too low, or the history
//! unknown and the file not sound.

use std::fmt;

use redoubt_insync::start::{Notes, Place};
use redoubt_insync::{CopyId, Lossless, Set};

use super::lineage::{Lineage, ReplId};

/// The first word of a line that older versions skip as a comment.
pub const NOTE: &str = "#=";

/// A replication id and an offset in that history.
pub type At = (ReplId, u64);

/// The maximum number of histories, and of epochs, that are noted.
const MOST_ENTRIES: usize = 16;

/// The notes about the files of one copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Past {
    pub(super) copy: CopyId,
    histories: Vec<ReplId>,
    epochs: Vec<Epoch>,
    is_sound: bool,
    synced_offset: u64,
    /// The former histories, and the one that has followed them.
    formers: (Vec<At>, Option<ReplId>),
    pub(super) lossless: Option<Lossless>,
    pub(super) served: Option<Set>,
}

/// The epoch of the data from an offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Epoch {
    epoch: u64,
    from: u64,
}

/// The present state of a node's data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Present {
    /// The history that the data belong to, and the offset of their last change; `None` while they are being replaced.
    pub last_change: Option<At>,
    /// The epoch of the last record in the data.
    pub epoch: u64,
    /// The append-only file holds these data, and takes every change.
    pub is_sound: bool,
    /// The place up to which the append-only file is on disk, if that is to be noted now.
    pub synced: Option<At>,
}

impl Past {
    /// The notes of a copy that has no files yet.
    pub fn of(copy: CopyId) -> Past {
        Past {
            copy,
            histories: Vec::new(),
            epochs: Vec::new(),
            is_sound: false,
            synced_offset: 0,
            formers: (Vec::new(), None),
            lossless: None,
            served: None,
        }
    }

    /// The part of the notes by which a start judges the append-only file. `history_number` stands for a replication id there.
    pub fn evidence(&self, history_number: fn(ReplId) -> u64) -> Notes {
        let histories = self.histories.iter().copied().map(history_number).collect();
        let place = |&(replid, offset): &At| Place { history: history_number(replid), offset };
        let formers = self.formers.0.iter().map(place).collect();
        Notes {
            copy: self.copy,
            histories,
            formers,
            is_sound: self.is_sound,
            synced_offset: self.synced_offset,
        }
    }

    /// The earliest epoch in which the files can end.
    pub fn first_epoch(&self) -> Option<u64> {
        self.epochs.first().map(|entry| entry.epoch)
    }

    /// The epoch of data that end at `loaded`; 0 if it is not known.
    pub fn epoch_of(&self, (replid, offset): At) -> u64 {
        if self.histories.contains(&replid) { self.epoch_at(offset) } else { 0 }
    }

    /// The newest epoch that a file has reached if it is on disk up to `offset`.
    pub(super) fn epoch_at(&self, offset: u64) -> u64 {
        self.epochs.iter().rfind(|entry| entry.from <= offset).map_or(0, |entry| entry.epoch)
    }

    /// The offset at which the first epoch after `epoch` begins, if there is one.
    pub(super) fn end_of_epoch(&self, epoch: u64) -> Option<u64> {
        self.epochs.iter().find(|entry| entry.epoch > epoch).map(|entry| entry.from)
    }

    /// The same notes, for the copy that has taken the files over.
    pub(super) fn passed_to(self, copy: CopyId) -> Past {
        Past { copy, ..self }
    }

    /// The histories before `replid`, as far as the notes tell them.
    pub fn formers_of(&self, replid: ReplId) -> &[At] {
        let (formers, last) = &self.formers;
        let count = formers.iter().position(|(former, _)| *former == replid);
        &formers[..count.unwrap_or(if *last == Some(replid) { formers.len() } else { 0 })]
    }

    /// Takes in where the node's history comes from.
    pub(super) fn note_origin(&mut self, present: Present, lineage: &Lineage, lossless: Option<Lossless>) {
        self.lossless = lossless;
        // A replica that catches up holds more and more of the histories that it has skipped.
        if let Some((replid, _)) = present.last_change
            && (self.formers.1 != Some(replid) || present.synced.is_some())
        {
            self.formers =
                (lineage.formers().take_while(|(former, _)| *former != replid).collect(), Some(replid));
        }
    }

    /// Takes in the node's present state.
    pub(super) fn follow(&mut self, present: Present) {
        self.is_sound = present.is_sound;
        let Some((replid, from)) = present.last_change else { return };
        if !self.histories.contains(&replid) {
            add(&mut self.histories, replid);
        }
        if self.epochs.last().is_none_or(|last| last.epoch != present.epoch) {
            self.epochs.retain(|entry| entry.from < from);
            add(&mut self.epochs, Epoch { epoch: present.epoch, from });
        }
        let Some((replid, offset)) = present.synced.filter(|_| present.is_sound) else { return };
        self.synced_offset = self.synced_offset.max(offset);
        if !self.histories.contains(&replid) && self.histories.len() < MOST_ENTRIES {
            // The file has had no change since before the notes began.
            self.histories.insert(0, replid);
        }
        // The file cannot end before its synced part does.
        let history = self.histories.iter().position(|known| *known == replid).unwrap_or(0);
        let epoch = self.epochs.iter().rposition(|entry| entry.from <= offset).unwrap_or(0);
        self.histories.drain(..history);
        self.epochs.drain(..epoch);
    }

    /// Reads one note, without its first word, into `past`. Notes that are damaged, or of a later version, are skipped.
    pub fn take(past: &mut Option<Past>, words: &[&str]) -> Option<()> {
        match (words, past.as_mut()) {
            (["file-of", copy], _) => *past = CopyId::parse(copy).map(Past::of),
            (["history", replid], Some(past)) => add(&mut past.histories, ReplId::parse(replid.as_bytes())?),
            (["epoch", epoch, "from", from], Some(past)) => {
                add(&mut past.epochs, Epoch { epoch: epoch.parse().ok()?, from: from.parse().ok()? });
            }
            (["former", replid, end], Some(past)) => {
                add(&mut past.formers.0, (ReplId::parse(replid.as_bytes())?, end.parse().ok()?));
                past.formers.1 = past.histories.last().copied();
            }
            (["lossless", epochs], Some(past)) => past.lossless = Lossless::parse(epochs),
            (["served", set], Some(past)) => past.served = Set::parse(set),
            // Require all digits: a number that was cut off would let a short file pass.
            ([state @ ("sound" | "fails"), offset], Some(past)) if offset.len() == 20 => {
                (past.synced_offset, past.is_sound) = (offset.parse().ok()?, *state == "sound");
            }
            _ => {}
        }
        Some(())
    }
}

/// Appends `entry`. A full list loses its second entry: a file that nothing was written to for long ends in the first.
fn add<T>(list: &mut Vec<T>, entry: T) {
    if list.len() >= MOST_ENTRIES {
        list.remove(1);
    }
    list.push(entry);
}

impl fmt::Display for Past {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{NOTE} file-of {}", self.copy)?;
        self.histories.iter().try_for_each(|replid| writeln!(f, "{NOTE} history {replid}"))?;
        self.epochs
            .iter()
            .try_for_each(|Epoch { epoch, from }| writeln!(f, "{NOTE} epoch {epoch} from {from}"))?;
        if self.formers.1 == self.histories.last().copied() {
            self.formers
                .0
                .iter()
                .try_for_each(|(replid, end)| writeln!(f, "{NOTE} former {replid} {end}"))?;
        }
        self.lossless.iter().try_for_each(|epochs| writeln!(f, "{NOTE} lossless {epochs}"))?;
        self.served.iter().try_for_each(|set| writeln!(f, "{NOTE} served {set}"))?;
        // The last line keeps its length, so that it changes in place: cheaply, and also on a full disk.
        let state = if self.is_sound { "sound" } else { "fails" };
        writeln!(f, "{NOTE} {state} {:020}", self.synced_offset)
    }
}

#[cfg(test)]
mod tests {
    use redoubt_insync::Terms;
    use redoubt_insync::start::{self, Data, Evidence, File, Loaded, Origin};

    use super::*;

    fn history_number(replid: ReplId) -> u64 {
        replid.as_str().as_bytes()[0].into()
    }

    fn at(letter: u8, offset: u64) -> At {
        (ReplId::parse(&[letter; 40]).unwrap(), offset)
    }

    fn present(last_change: At, epoch: u64, synced: At) -> Present {
        Present { last_change: Some(last_change), epoch, is_sound: true, synced: Some(synced) }
    }

    /// Whether a member that has lost its power takes a file which ends at `(replid, offset)` for its own.
    fn vouches(past: &Past, (replid, offset): At) -> bool {
        let terms = Terms::parse("1/500/1,0,0").unwrap();
        let memory =
            File::Sound(start::Memory { terms, claim: None, notes: Some(past.evidence(history_number)) });
        let found = Evidence { data: Data::AppendOnly, memory, ..Evidence::default() };
        let end = Some(Place { history: history_number(replid), offset });
        start::conclude(&found, &Loaded { end, ..Loaded::default() }).origin == Origin::FileOf(past.copy)
    }

    #[test]
    fn a_file_that_ends_before_a_failover_has_the_epoch_before_it() {
        let mut past = Past::of(CopyId(1));
        past.follow(present(at(b'a', 100), 7, at(b'a', 100)));
        past.follow(present(at(b'b', 500), 9, at(b'a', 300)));
        let before = past.clone();
        past.follow(present(at(b'b', 600), 9, at(b'a', 300)));
        assert_eq!(past, before, "writes alone change no note");
        let ends = [at(b'a', 299), at(b'a', 499), at(b'a', 500), at(b'b', 600), at(b'c', 600)];
        assert_eq!(ends.map(|end| past.epoch_of(end)), [7, 7, 9, 9, 0]);
        assert_eq!(ends.map(|end| vouches(&past, end)), [false, true, true, true, false]);
        past.follow(Present { is_sound: false, ..present(at(b'b', 600), 9, at(b'a', 300)) });
        assert!(!vouches(&past, at(b'b', 600)));
    }

    #[test]
    fn a_claim_holds_for_a_file_that_has_been_idle_since_a_history_before_the_notes() {
        let (earlier, now) = (at(b'a', 100), at(b'b', 100));
        let mut with_former = Past::of(CopyId(1));
        with_former.follow(Present { synced: None, ..present(now, 1, now) });
        with_former.formers.0.push(earlier);
        let mut with_sync = Past::of(CopyId(1));
        with_sync.follow(present(now, 1, earlier));
        for (past, offset, holds) in
            [(&with_former, 100, true), (&with_sync, 100, true), (&with_former, 500, false)]
        {
            let claim = Some(start::Claimed { copy: past.copy, is_open_ended: true, fits: true });
            let memory = start::Memory {
                terms: Terms::parse("1/500/1,0,0").unwrap(),
                claim,
                notes: Some(past.evidence(history_number)),
            };
            let found =
                Evidence { data: Data::AppendOnly, memory: File::Sound(memory), ..Evidence::default() };
            let history = history_number(earlier.0);
            let loaded = Loaded {
                end: Some(Place { history, offset }),
                histories: vec![history],
                ..Loaded::default()
            };
            assert_eq!(start::conclude(&found, &loaded).origin == Origin::Copy(past.copy), holds, "{offset}");
        }
    }

    #[test]
    fn an_idle_file_is_known_after_any_number_of_failovers() {
        let mut past = Past::of(CopyId(1));
        for (epoch, letter) in (1..).zip(b'a'..=b'z') {
            past.follow(present(at(letter, 100), epoch, at(b'a', 100)));
        }
        assert!(vouches(&past, at(b'a', 100)) && past.epoch_of(at(b'a', 100)) == 26);
        past.follow(present(at(b'z', 900), 26, at(b'z', 900)));
        assert_eq!((past.histories.len(), past.epochs.len()), (1, 1));
    }
}
