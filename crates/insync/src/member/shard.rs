//! The additions to a node's part that a cluster needs. There the node's own bus gives the orders, so it is told the
//! node's state directly, and a node can move from one record to another.

use super::{Member, Membership, Provenance, Role};
use crate::mistakes::Mistake;
use crate::{CopyId, Settings, State, Terms, Wish};

/// The state of a node that its bus decides by. Unlike a [`Status`](crate::Status) it stays the same while writes flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The node's role in in-sync mode.
    pub state: State,
    /// The id of the node's copy of the data.
    pub copy: CopyId,
    /// The terms of the newest record that the node knows. A master that serves was told that record.
    pub terms: Terms,
    /// The epoch of the last heartbeat in the node's data; see [`Holding`](crate::Holding).
    pub data_epoch: u64,
    /// The node refuses orders of lower epochs.
    pub promised: u64,
    /// The record that this master asks for.
    pub wish: Option<Wish>,
    /// This master has yielded, its writes are paused, and its set has the whole stream.
    pub is_sealed: bool,
    /// An operator has chosen this master's data, and no record has named it since.
    pub awaits_restore: bool,
    /// Only the node's disk vouches for its copy.
    pub has_rebooted: bool,
    /// The node has loaded only the sound part of its files.
    pub is_damaged: bool,
    /// The node has kept sessions of proxies since its start.
    pub has_sessions: bool,
    /// As a master, the node takes an automatic set.
    pub is_automatic: bool,
    /// The node's directives keep it out of a set as a replica.
    pub is_barred: bool,
}

impl Summary {
    /// Whether the node is a master that was told its in-sync set.
    pub fn is_told(&self) -> bool {
        matches!(self.state, State::Serving | State::Stalled)
    }
}

impl Member {
    /// The node's state for its bus. The wish is that of the last [`Member::update`].
    pub fn summary(&self) -> Summary {
        let is_drained = self.master_state().is_some_and(|master| master.unacknowledged_bytes() == 0);
        Summary {
            state: self.state(),
            copy: self.copy,
            terms: self.membership.terms,
            data_epoch: self.membership.data_epoch,
            promised: self.membership.newest_epoch(),
            wish: self.last_wish(),
            is_sealed: self.has_yielded() && self.paused && is_drained,
            awaits_restore: self.provenance == Provenance::Restored,
            has_rebooted: self.has_rebooted(),
            is_damaged: self.is_damaged,
            has_sessions: self.has_sessions,
            is_automatic: self.settings.is_automatic,
            is_barred: !self.may_join(),
        }
    }

    /// Whether the in-sync set has acknowledged the stream up to `place`, as for [`Output::Kept`](super::Output::Kept), and
    /// this node's own file has it. Otherwise the node could return from that file as a member, and lack it.
    pub fn is_kept(&self, place: u64) -> bool {
        let is_in_file = self.awaited_sync.is_none_or(|reached| reached >= place);
        is_in_file && self.master_state().is_some_and(|master| master.kept >= place)
    }

    /// Whether this master's set has fewer zones than `min-sync-zones`, so that no slots may move to it (rule 13).
    pub fn lacks_zone(&self) -> bool {
        self.master_state().is_some_and(|master| master.lacked_zone)
    }

    /// The offset up to which the in-sync set has acknowledged this master's stream, or 0.
    pub fn kept(&self) -> u64 {
        self.master_state().map_or(0, |master| master.kept)
    }

    /// Sets the number of the node's shard. A node that knows another shard's record leaves that set, and continues as
    /// `copy`. It keeps its directives until it meets its new master.
    pub fn enter_shard(&mut self, shard: u64, copy: CopyId) {
        self.shard = shard;
        if self.membership.terms.shard == shard || self.planted.is(Mistake::KeepsOldShard) {
            return;
        }
        if self.is_on() {
            self.replace_copy(copy);
            self.has_left_set = !self.is_automatic();
        }
        self.membership = Membership::unknown(self.settings);
        self.configure(self.settings);
    }

    /// Handles a record of this shard that reached the node on the bus, and that no leader will tell it: one that is
    /// in force although the node's files do not say so, or one that has ended the set.
    pub fn learn_record(&mut self, epoch: u64, settings: Settings) {
        if epoch <= self.membership.terms.epoch || settings.is_on() == self.is_on() {
            return;
        }
        let former = self.membership.terms.settings;
        (self.membership.terms.settings, self.membership.terms.shard) = (settings, self.shard);
        if settings.is_on() {
            // The epoch stays: only a master that was told the record, or its replica, may know it (rule 10).
            if let Role::Plain = self.role {
                self.take_role(Role::Waiting);
            }
            return;
        }
        self.membership.learn(Terms { epoch, ..self.membership.terms });
        self.adopt_from_record(settings, former);
        if self.guards_keys() {
            self.take_role(Role::Plain);
        }
    }
}
