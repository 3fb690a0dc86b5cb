//! A node's append-only file and its claim, where the plan has `sync-when-alone`.
//!
//! Syncs and changes of the claim take time, and do not end while the node's disk is sick. The disk may also be full, and a
//! sync may fail: the file then looks whole until the next power cut, whatever later syncs say.

use rand::RngExt;
use redoubt_insync::{Claim, CopyId, Mistake, Sickness};

use super::{Disk, Store};
use crate::plan::Flaw;
use crate::time::Us;
use crate::world::{Event, World};

/// The state of a node's files, besides the log that they hold.
#[derive(Debug, Default)]
pub struct File {
    /// Whether the next sync fails.
    pub fails_next_sync: bool,
    /// The sync under way: when it ends, and the length of the log that it covers.
    sync: Option<(Us, usize)>,
    /// The copy that the claim on disk names.
    pub(super) claim: Option<CopyId>,
    /// The write under way: when it ends, and the claim that it leaves.
    change: Option<(Us, Option<CopyId>)>,
    /// The length of the log from which on a failed sync has left the disk without it.
    hole: Option<usize>,
    /// The node knows of the hole, and has a new base at this time.
    rewritten_at: Option<Us>,
    /// The length of the log from which on a full disk has taken nothing.
    full_at: Option<usize>,
    /// The node may have acknowledged what its full disk did not take.
    has_run_ahead: bool,
}

/// What a node's last run has left beside its data.
#[derive(Debug)]
pub(super) struct Left {
    /// The copy that the claim of a lone master names.
    pub claim: Option<CopyId>,
    /// The node may have acknowledged what its full disk did not take.
    pub has_run_ahead: bool,
}

impl File {
    /// Whether a sync has failed, and the node has no new base yet.
    pub fn has_hole(&self) -> bool {
        self.hole.is_some()
    }
}

impl Store {
    /// Makes the disk refuse all further writes, or take them again.
    pub fn set_full(&mut self, is_full: bool) {
        (self.file.full_at, self.file.has_run_ahead) = (is_full.then_some(self.log.len()), false);
    }

    /// The length of the log before its first write beyond `length`.
    fn unchanged_from(&self, length: usize) -> usize {
        let rest = self.log.get(length..).unwrap_or_default();
        rest.iter().position(|entry| entry.beat.is_none()).map_or(self.log.len(), |at| length + at)
    }

    fn report_disk(&mut self, now: Us) {
        let claim = match self.file.change {
            Some((at, _)) if at <= now && self.sickness != Some(Sickness::DiskHangs) => Claim::Failed,
            Some(_) => Claim::Changing,
            None if self.file.claim.is_some() => Claim::Present,
            None => Claim::Absent,
        };
        let disk = redoubt_insync::Disk { synced: self.unchanged_from(self.synced) as u64, claim };
        let stands_in = self.member.terms().settings.replies_wait();
        self.member.set_disk(stands_in.then_some(disk), self.offset());
    }
}

impl World {
    /// Ends the file operations of node `n` that are due, and begins those that its state machine asks for.
    pub(super) fn drive_file(&mut self, n: usize) {
        if !self.plan.syncs_alone || self.stores[n].recalled.is_some() {
            return;
        }
        self.end_file_operations(n);
        let (now, store) = (self.now, &mut self.stores[n]);
        store.report_disk(now);
        let wanted = store.member.wants_claim().then(|| store.member.copy());
        if store.file.change.map_or(store.file.claim, |(_, claim)| claim) != wanted {
            if let Some((_, earlier)) = store.file.change {
                // The write that is overtaken may reach the disk first.
                store.file.claim = store.file.claim.or(earlier);
            }
            let at = now + self.rng.random_range(1..=2 * self.plan.write);
            store.file.change = Some((at, wanted));
            self.queue.push(at, Event::Work(n));
            store.report_disk(now);
        }
        let lacks_write = |length| store.unchanged_from(length) < store.log.len();
        let may_sync =
            store.file.sync.is_none() && store.file.rewritten_at.is_none() && store.file.full_at.is_none();
        let runs_ahead = !store.member.syncs() && store.file.full_at.is_some_and(lacks_write);
        if store.member.syncs() && may_sync && lacks_write(store.synced) {
            let at = now + self.rng.random_range(1..=self.plan.write);
            store.file.sync = Some((at, store.log.len()));
            self.queue.push(at, Event::Work(n));
        }
        store.file.has_run_ahead |= runs_ahead;
    }

    fn end_file_operations(&mut self, n: usize) {
        let (now, Store { file, synced, log, sickness, .. }) = (self.now, &mut self.stores[n]);
        if sickness.is_some() {
            return;
        }
        if let Some((_, claim)) = file.change.take_if(|(at, _)| *at <= now) {
            file.claim = claim;
        }
        if file.rewritten_at.take_if(|at| *at <= now).is_some() {
            (file.hole, *synced) = (None, log.len());
        }
        let Some((_, length)) = file.sync.take_if(|(at, _)| *at <= now) else { return };
        if std::mem::take(&mut file.fails_next_sync) {
            (file.hole, file.rewritten_at) = (file.hole.or(Some(*synced)), Some(now + self.plan.sync));
            self.queue.push(now + self.plan.sync, Event::Work(n));
        } else {
            *synced = length;
        }
    }

    /// Ends the file operations of a node's last run. Its disk would give `length` entries back if it had taken them all.
    /// Returns what the run has left, and the length that the file really has.
    pub(super) fn close_file(&mut self, n: usize, disk: Disk, length: usize) -> (Left, usize) {
        let found = std::mem::take(&mut self.stores[n].file);
        let claim = match found.change {
            Some((_, claim)) if self.stores[n].sickness.is_none() && self.rng.random() => claim,
            _ => found.claim,
        };
        let hole = if disk == Disk::PowerCut { found.hole } else { None };
        let length = found.full_at.into_iter().chain(hole).fold(length, usize::min);
        // A start that finds the note of a failed sync writes a new base.
        let keeps_hole = disk == Disk::Whole && self.plan.planted.is(Flaw::Node(Mistake::ForgetsFailedSync));
        self.stores[n].file = File {
            hole: if keeps_hole { found.hole } else { None },
            full_at: found.full_at.map(|_| length),
            ..File::default()
        };
        (Left { claim, has_run_ahead: found.has_run_ahead }, length)
    }
}
