//! The disk as the second copy of a master that is alone in its set (`sync-when-alone`).
//!
//! Such a master is the only node that may serve, so it has to stay the same copy through a crash of its host. For that
//! its file must have all that it has acknowledged, and a *claim* on its disk must say so (rule 1).
//!
//! ```text
//! the master is about to be alone     from now on replies wait for the file's syncs
//! the file is synced up to there      the driver writes the claim
//! the claim is on disk                the master asks for the set without replicas, and replies in it
//! a record has a replica again        the driver removes the claim
//! the claim is gone from the disk     replies no longer wait for syncs
//! ```
//!
//! A master that waits for its record takes the first steps meanwhile, so that they seldom lengthen a failover. A claim
//! that cannot be written holds nothing up: the synced file still has every write, and is recovered as after a power cut.

use super::{Member, Role};
use crate::mistakes::Mistake;

/// The state of a node's append-only file, and of the claim that it has all that the node's copy has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// The file is synced, and has every change up to this replication offset.
    pub synced: u64,
    /// How far the driver has come with [`Member::wants_claim`].
    pub claim: Claim,
}

/// Whether a claim is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The disk has no claim.
    Absent,
    /// The claim is being written or removed.
    Changing,
    /// The claim could not be written or removed, so the disk may have it or not.
    Failed,
    /// The claim is on disk.
    Present,
}

/// A master's progress on its way to a set without replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Solitude {
    Unwanted,
    /// The master wants such a set, and has not asked for it since its last record.
    Wanted,
    /// The master has asked for it, so a leader may be writing it.
    Asked,
    /// The master no longer wants what it has asked for, but a leader may still be writing it.
    Withdrawn,
}

impl Solitude {
    pub fn wish(&mut self, is_wanted: bool) {
        *self = match (is_wanted, self.was_asked()) {
            (false, false) => Solitude::Unwanted,
            (true, false) => Solitude::Wanted,
            (true, true) => Solitude::Asked,
            (false, true) => Solitude::Withdrawn,
        };
    }

    /// Notes that leaders can see the master's wish.
    pub fn ask(&mut self) {
        if *self == Solitude::Wanted {
            *self = Solitude::Asked;
        }
    }

    /// Notes that the master was told a record, after which no leader takes up an earlier wish (rule 4).
    pub fn answer(&mut self) {
        *self = match self {
            Solitude::Wanted | Solitude::Asked => Solitude::Wanted,
            Solitude::Unwanted | Solitude::Withdrawn => Solitude::Unwanted,
        };
    }

    pub fn was_asked(self) -> bool {
        matches!(self, Solitude::Asked | Solitude::Withdrawn)
    }
}

impl Member {
    /// Reports the state of the disk at the replication offset `end`, before each update. It is `None` while the node
    /// has no file that it could sync when it is alone; the driver then ends a claim before anything is acknowledged.
    pub fn set_disk(&mut self, disk: Option<Disk>, end: u64) {
        self.disk = disk;
        self.note_syncing(end);
    }

    /// Whether the driver has to sync each change at once, since nothing is acknowledged before that.
    pub fn syncs(&self) -> bool {
        self.syncs_from.is_some()
    }

    /// Whether the disk is to have the claim.
    pub fn wants_claim(&self) -> bool {
        let has_all = self
            .disk
            .zip(self.syncs_from)
            .is_some_and(|(disk, from)| disk.synced >= from || self.planted.is(Mistake::ClaimsBeforeSync));
        has_all && self.may_be_alone()
    }

    fn is_alone(&self) -> bool {
        self.master_state().is_some_and(|master_state| master_state.set.replicas() == 0)
    }

    fn may_be_alone(&self) -> bool {
        let is_on_its_way = self.is_serving() && self.solitude != Solitude::Unwanted;
        self.is_waiting() || self.is_alone() || is_on_its_way
    }

    pub(super) fn note_syncing(&mut self, end: u64) {
        let may_have_claim =
            |disk: Disk| disk.claim != Claim::Absent && !self.planted.is(Mistake::OutrunsItsClaim);
        let syncs = self.disk.is_some_and(|disk| self.may_be_alone() || may_have_claim(disk));
        self.syncs_from = syncs.then(|| self.syncs_from.unwrap_or(end));
    }

    /// Whether a crash of the host would cost this copy nothing that it has acknowledged, as far as it can see to that.
    pub(super) fn is_ready_to_be_alone(&self) -> bool {
        self.disk
            .is_none_or(|disk| self.wants_claim() && matches!(disk.claim, Claim::Present | Claim::Failed))
    }

    /// The offset beyond which the disk lets the node acknowledge nothing.
    pub(super) fn limit_of_disk(&self) -> u64 {
        let Some(disk) = self.disk.filter(|_| self.syncs()) else { return u64::MAX };
        let ignores_disk = match self.planted.get() {
            Some(Mistake::RepliesBeforeSync) => !matches!(self.role, Role::Replica),
            Some(Mistake::GivesUpOnSickDisk) => self.sickness.is_some(),
            _ => false,
        };
        if ignores_disk {
            u64::MAX
        } else if self.is_alone() && !self.is_ready_to_be_alone() {
            0
        } else {
            disk.synced
        }
    }
}
