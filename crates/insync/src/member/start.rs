//! A node takes on what its [`Start`] says.

use super::{Member, Role};
use crate::start::{Origin, Repair, Start};
use crate::{CopyId, Mistake};

/// The origin of a node's data. A start sets it, and it lasts until a record or a master has confirmed the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provenance {
    /// Nothing sets the data apart.
    Trusted,
    /// See [`Member::has_rebooted`].
    Rebooted,
    /// The node has started with damaged files and without a set.
    Damaged,
    /// This master was started from a backup.
    Restored,
}

impl Provenance {
    /// Lets the data be trusted, if they are in this `state`.
    pub fn end(&mut self, state: Provenance) {
        if *self == state {
            *self = Provenance::Trusted;
        }
    }
}

impl Member {
    /// Gives a node that has loaded its files the copy id that they prove. `random` is a fresh id.
    pub fn start_as(&mut self, start: &Start, random: CopyId) {
        if let Some(copy) = start.origin.copy(random) {
            self.replace_copy(copy);
        }
        self.is_damaged = start.repair == Repair::KeepDamagedFiles;
        // These exclude each other and a restore: damage refutes a claim, and a restore has no claim and loads no damaged file.
        if start.repair == Repair::KeepDamagedFiles && !self.is_on() {
            self.provenance = Provenance::Damaged;
        } else if matches!(start.origin, Origin::RebootedCopy(_))
            && !self.planted.is(Mistake::OverlooksReboot)
        {
            self.provenance = Provenance::Rebooted;
        }
    }

    /// Whether only the disk of a host that has booted vouches for the node's copy. Leaders doubt such a copy until the
    /// node is told a record, or has caught up with a master. The driver carries that over to the node's next start.
    pub fn has_rebooted(&self) -> bool {
        self.provenance == Provenance::Rebooted
    }

    /// Records the offset of a master that this replica has connected to.
    pub fn note_master_offset(&mut self, offset: u64) {
        self.master_offset = offset;
    }

    /// Records that this replica has its master's data and follows its stream.
    pub fn note_synchronised(&mut self) {
        self.is_damaged = false;
        self.provenance.end(Provenance::Damaged);
    }

    /// Whether this master has loaded only a part of its data, and knows of no set that could replace it. It has to
    /// give way to a replica by the means that a sick master has.
    pub fn is_unfit_master(&self) -> bool {
        self.provenance == Provenance::Damaged && !self.is_on() && !matches!(self.role, Role::Replica)
    }
}
