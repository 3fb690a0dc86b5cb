//! A node's part in an automatic set (rule 15): its directives stay as they are, and an operator can end it.
//!
//! The voters decide when such a set begins, since only they know each other. The node merely says that it would take one.

use super::{Member, Membership, Output, Provenance, Role};
use crate::mistakes::Mistake;
use crate::record::EPOCHS_WITHOUT_MAJORITY;
use crate::{Beat, CopyId, Ending, Set, Settings, Terms};

impl Member {
    /// Whether the node knows of an automatic set in force.
    pub fn is_automatic(&self) -> bool {
        self.membership.terms.settings.is_automatic
    }

    /// The automatic set of the newest record that the node knows, if the node was its master, with the copies that it has wished
    /// for since. Sentinels that have lost the record go by that.
    pub fn last_set(&self) -> Option<&Set> {
        let (epoch, set) = self.served.as_ref()?;
        (self.is_automatic() && *epoch == self.membership.terms.epoch).then_some(set)
    }

    /// Takes in the copy that the node held before its start, and its [`Member::last_set`] at that time.
    pub fn recall_last_run(&mut self, copy: CopyId, last_set: Option<Set>) {
        self.former_copy = Some(copy);
        self.served = last_set.map(|set| (self.membership.terms.epoch, set));
    }

    /// Makes a master wait for the voters, because it has found its file about the set damaged.
    pub fn doubt_membership(&mut self) {
        self.membership.is_unsure = true;
        if let Role::Plain = self.role {
            self.take_role(Role::Waiting);
        }
    }

    /// Ends the automatic set on this node, without the voters, because an operator makes the node a master.
    pub fn take_over(&mut self, end: u64) {
        self.end_set(self.membership.newest_epoch() + EPOCHS_WITHOUT_MAJORITY, end, Ending::Takeover);
    }

    /// Whether REPLICAOF NO ONE leaves the set as it is.
    pub fn is_free_to_promote(&self, is_master: bool) -> bool {
        self.may_serve().is_ok() && (is_master || !self.is_on())
    }

    /// Whether [`Member::take_over`] is allowed: no set that somebody has asked for is in force or awaited.
    pub fn may_take_over(&self) -> bool {
        self.is_automatic() || (self.settings.is_automatic && !self.is_on())
    }

    /// Records whether the master that this replica follows from now on was named by a person.
    pub fn redirect(&mut self, is_by_person: bool) {
        self.is_redirected = is_by_person;
    }

    /// Leaves the set for a master that cannot be in it. A `foreign` one runs another program, and an `unrelated` one shares no history
    /// with this node. The latter may be our own master that has lost its folder, so it counts only if a person has named it.
    pub fn leave_for(&mut self, is_foreign: bool, is_unrelated: bool) {
        let is_mistaken = self.planted.is(Mistake::LeavesForAnyMaster);
        let leaves =
            (self.is_automatic() && (is_foreign || is_mistaken)) || (self.is_redirected && is_unrelated);
        if self.is_on() && leaves {
            self.has_left_set = !self.is_automatic();
            self.membership = Membership::unknown(Settings::default());
            self.outputs.push_back(Output::Warning(
                "This node leaves its in-sync set, since its master has no part in it".into(),
            ));
        }
    }

    /// Whether the node's directives let it join an automatic set as a replica. One that wants no set would end it as the master.
    pub(super) fn may_join(&self) -> bool {
        self.priority > 0 && (self.settings.is_automatic || self.settings.is_on())
    }

    /// The settings that this master wants in its next record.
    pub(super) fn wanted(&self) -> Settings {
        if self.settings.is_automatic && self.guards_keys() { Settings::AUTOMATIC } else { self.settings }
    }

    /// Takes the `settings` of a record as this node's directives. The record before had the `former` ones.
    pub(super) fn adopt_from_record(&mut self, settings: Settings, former: Settings) {
        // Nobody has asked for an automatic set, so neither its beginning nor its end overrules what the node's file says.
        let was_asked_for = former.is_on() && !former.is_automatic;
        let is_unasked = settings.is_automatic
            || (!settings.is_on() && (former.is_automatic || self.settings.is_automatic));
        if was_asked_for || !is_unasked {
            self.adopt(settings.as_directives());
        }
    }

    /// Takes terms that are off in `epoch`, at the replication offset `end`.
    pub(super) fn end_set(&mut self, epoch: u64, end: u64, why: Ending) {
        let terms =
            Terms { epoch, settings: Settings::default(), shard: self.shard, ..self.membership.terms };
        self.membership.learn(terms);
        // No record covers what the node acknowledges from now on, so it never drops that as a tail (rule 11).
        self.membership.data_epoch = epoch;
        if self.is_serving() {
            self.vouched = end;
            self.release_replies();
        } else if self.is_waiting() {
            self.provenance.end(Provenance::Damaged);
            self.take_role(Role::Plain);
        }
        self.outputs.push_back(Output::Warning(format!(
            "Writes are no longer protected: the in-sync set has ended with epoch {epoch}, since {why}. It forms again by itself when it can."
        )));
    }

    /// Makes a master whose set has ended send the replies that wait, and tell its replicas.
    pub(super) fn release_replies(&mut self) {
        let beat = Beat { terms: self.membership.terms, ..Beat::default() };
        self.outputs.extend([Output::Kept(u64::MAX - 1), Output::Beat(beat)]);
        self.take_role(Role::Plain);
    }
}
