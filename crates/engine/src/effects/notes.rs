//! Puts the notes of sessions (`resume.rs`) into the effects, also before units that are there already.

use redoubt_replication::stream::{Audience, Part, Stretch, join};

use super::Effects;

/// The end of the effects before a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    len: usize,
    offset: u64,
    selected: Option<usize>,
    has_stamp_ready: bool,
}

impl Effects {
    /// The present end. No unit may be open.
    #[inline]
    pub(crate) fn mark(&self) -> Mark {
        let has_stamp_ready = self.stamper.is_ready();
        Mark { len: self.bytes.len(), offset: self.offset, selected: self.selected, has_stamp_ready }
    }

    pub(crate) fn has_grown_since(&self, mark: &Mark) -> bool {
        self.offset != mark.offset
    }

    /// Appends encoded notes. No unit may be open.
    pub(crate) fn append_notes(&mut self, notes: &[u8]) {
        if self.wanted && !self.own {
            self.bytes.extend_from_slice(notes);
            self.offset += notes.len() as u64;
            self.finish_bare();
        }
    }

    /// Counts the units that have ended since `mark` among those that need a note, and returns their length in the stream.
    pub(crate) fn need_note(&mut self, mut mark: Mark) -> u64 {
        let is_sent = self.wanted && !self.own;
        let has_stamp = mark.has_stamp_ready && !self.stamper.is_ready() && self.last_stamp.start == mark.len;
        if is_sent && has_stamp && self.unnoted.is_none() {
            // A replica that has the stamp and no more must still know that the command has not run.
            (mark.len, mark.offset) = (self.last_stamp.end, mark.offset + self.last_stamp.len() as u64);
        }
        self.unnoted.get_or_insert(mark);
        if is_sent { self.offset.saturating_sub(mark.offset) } else { 0 }
    }

    #[inline]
    pub(crate) fn lacks_note(&self) -> bool {
        self.unnoted.is_some()
    }

    /// Puts a note before the units that need one.
    pub(crate) fn insert_note(&mut self, note: &[u8]) {
        let (end, added) = (self.bytes.len(), note.len());
        let Some(mark) = self.unnoted.take().filter(|mark| self.wanted && !self.own && mark.len <= end)
        else {
            return;
        };
        let at = mark.len;
        self.bytes.resize(end + added, 0);
        self.bytes.copy_within(at..end, at + added);
        self.bytes[at..at + added].copy_from_slice(note);
        self.offset += added as u64;
        if self.valkey_continues_from > mark.offset {
            self.valkey_continues_from += added as u64;
        }
        self.insert_stretch(at, added, mark.selected.map(|db| db as u32));
    }

    /// Describes `added` bytes for replicas that were inserted at `at`, where the database `db` is selected.
    fn insert_stretch(&mut self, at: usize, added: usize, db: Option<u32>) {
        let first = self.parts.partition_point(|stretch| stretch.end <= at);
        let mut later: smallvec::SmallVec<Stretch, 2> = self.parts.drain(first..).collect();
        if let Some(split) = later.first_mut()
            && self.parts.last().map_or(0, |stretch| stretch.end) < at
        {
            self.parts.push(Stretch { part: Part { to: db, ..split.part }, end: at });
            split.part.from = db;
        }
        join(&mut self.parts, Part::new(Audience::Replicas, db, db), at + added);
        for Stretch { part, end } in later {
            join(&mut self.parts, part, end + added);
        }
    }
}
