//! Keeps the notes about a node's data files up to date (`past.rs`), and brings them back at a start.
//!
//! The notes also say how far a master may vouch. A former master that hears a later offset than its fork tells its workers
//! that their jobs are still in the queue (rule 12). If a power cut could still take the new master back into the former
//! epoch, a file with those pops would be the fullest, and the jobs would be gone. So a master vouches for nothing in an
//! epoch until its file has reached that epoch on disk, and the notes there say so.

use redoubt_insync::Terms;
use redoubt_insync::start::{Origin, Start};

use super::mistakes::Mistake;
use super::past::{At, Past, Present};
use super::role::Replication;

/// The interval at which the notes take in how far the append-only file is synced, in ms.
const NOTE_SYNC_MS: u64 = 1000;

/// The state of a node's files.
#[derive(Clone, Copy, Debug)]
pub struct Files {
    /// The data are being replaced.
    pub is_loading: bool,
    /// The append-only file holds the data, and takes every change.
    pub is_sound: bool,
    /// The offset up to which the append-only file is on disk; `None` if the node syncs no such file.
    pub synced_offset: Option<u64>,
    /// The notes of the last update are on disk.
    pub has_notes: bool,
}

/// The keeper of the notes about the files of a node's present copy.
#[derive(Debug, Default)]
pub struct Recorder {
    past: Option<Past>,
    /// The time at which the notes next take in how far the append-only file is synced.
    notes_sync_at_ms: u64,
    /// The epoch that the data would have after a power cut, at least.
    lasting_epoch: u64,
    /// See [`Recorder::unsynced_from`].
    unsynced_from: Option<u64>,
}

impl Recorder {
    /// Gives a node that has loaded its files what its `start` has concluded. `terms` and `past` are those of its last run,
    /// and the files `end` at this place, if they tell one. Also returns the copy that the node goes on as.
    pub fn recall(
        replication: &mut Replication,
        mut start: Start,
        terms: Terms,
        past: Option<&Past>,
        end: Option<At>,
    ) -> (Recorder, Origin) {
        let feed = &mut replication.feed;
        if terms.shard == feed.insync.terms().shard {
            // Versions before 0.3.0 wrote no notes.
            let epoch_of = |end| past.map_or(terms.epoch, |past| past.epoch_of(end));
            feed.insync.set_data_epoch(end.map_or(0, epoch_of));
            if let Some(lossless) = past.and_then(|past| past.lossless) {
                feed.insync.learn_lossless(lossless);
            }
            if let Some(past) = past {
                feed.insync.recall_last_run(past.copy, past.served.clone());
            }
            if let (Some(past), Some((replid, _))) = (past, end) {
                feed.recall_formers(past.formers_of(replid));
            }
        } else if terms.settings.is_on() {
            // A node that has lost `nodes.conf` has left its shard's set. Its data may change without the set's knowledge.
            start.origin = Origin::New;
        }
        let random = feed.new_copy_id();
        feed.insync.start_as(&start, random);
        let past = match (start.origin, past) {
            (Origin::Copy(former) | Origin::RebootedCopy(former) | Origin::FileOf(former), Some(past))
                if past.copy == former =>
            {
                Some(past.clone().passed_to(feed.insync.copy()))
            }
            _ => None,
        };
        (Recorder { past, ..Recorder::default() }, start.origin)
    }

    /// The notes, if the node has an in-sync set.
    pub fn past(&self) -> Option<&Past> {
        self.past.as_ref()
    }

    /// Makes the next update note how far the file is synced.
    pub fn hurry(&mut self) {
        self.notes_sync_at_ms = 0;
    }

    /// The offset at which the first epoch begins that the disk may lack. A master must not vouch beyond it.
    pub fn unsynced_from(&self) -> Option<u64> {
        self.unsynced_from
    }

    /// Takes in the node's present state. `synced` tells the place at which the synced part of the file ends.
    pub fn update(
        &mut self,
        now_ms: u64,
        replication: &Replication,
        files: Files,
        synced: impl FnOnce() -> Option<At>,
    ) {
        let (lineage, insync) = (replication.feed.lineage(), &replication.feed.insync);
        if self.past.as_ref().is_some_and(|past| past.copy != insync.copy() || !insync.is_on()) {
            *self = Recorder::default();
        }
        if !insync.is_on() {
            return;
        }
        let past = self.past.get_or_insert_with(|| Past::of(insync.copy()));
        if let Some(offset) = files.synced_offset
            && files.has_notes
        {
            self.lasting_epoch = past.epoch_at(offset);
        }

        let has_history = !files.is_loading && replication.link().is_none_or(|link| link.is_resumable());
        let mut present = Present {
            last_change: has_history.then(|| (lineage.known_replid(), lineage.changed_at())),
            epoch: insync.data_epoch(),
            is_sound: files.is_sound && !replication.may_differ(),
            synced: None,
        };
        if now_ms >= self.notes_sync_at_ms {
            self.notes_sync_at_ms = now_ms + NOTE_SYNC_MS;
            present.synced = synced();
        }
        past.follow(present);
        past.note_origin(present, lineage, insync.lossless());
        if past.served.as_ref() != insync.last_set() {
            past.served = insync.last_set().cloned();
        }

        let waits = files.synced_offset.is_some() && !replication.planted.is(Mistake::VouchesBeforeSync);
        self.unsynced_from = if waits { past.end_of_epoch(self.lasting_epoch) } else { None };
    }
}
