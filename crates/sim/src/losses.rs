//! The records that may lose acknowledged writes, and the rule for the recovery after a power cut.
//!
//! A record whose master was not in the set gives up the writes that its copy lacks. Without a person's word the Sentinels
//! may write one only if every node of a record that may be the newest still has its file, and none of those files has
//! more of what clients know. For an automatic set, whatever those nodes have left counts. The promise begins anew when such a record is told.

use redoubt_insync::record::has_leapt;
use redoubt_sentinel::core::insync::Record;
use redoubt_simnode::{Exception, Persistence};

use super::checks::Rule;
use super::world::World;

impl World {
    /// The node that has the file of a member of a record.
    fn file_of(&self, copy: redoubt_insync::CopyId) -> Option<usize> {
        self.nodes.iter().position(|node| node.copy().is_some_and(|own| own.has_file_of(copy)))
    }

    /// The nodes that have the files of all members of `record`, unless one of those files is gone.
    fn files_of(&self, record: &Record) -> Option<Vec<usize>> {
        record.holders().map(|holder| self.file_of(holder.copy)).collect()
    }

    /// The number of acknowledged writes that node `n` has.
    pub fn known_part(&self, n: usize) -> u64 {
        let data = self.nodes[n].holds();
        self.keys_of(n).map(|key| self.promise.kept_writes(key, &data)).sum()
    }

    /// Says why a record that has just reached its first disk may lose writes, if it may.
    pub(super) fn judge_loss(&mut self, record: &Record) -> Option<Exception> {
        let (told_epoch, allowed) = (self.records.told_epoch, self.records.allowed);
        // A leader that was overtaken may write its record late, and that will never be in force.
        if self.promise.is_over || told_epoch == 0 || told_epoch >= record.epoch {
            return None;
        }
        // The leader has started from one of these records.
        let bases = Vec::from_iter(self.records.all.range(told_epoch..record.epoch).map(|(_, base)| base));
        let is_member = bases.iter().any(|base| base.has(record.master.copy) || !base.settings.is_on());
        if allowed == Some(Exception::LyingDisk) || has_leapt(told_epoch, record.epoch) {
            return allowed;
        }
        if is_member {
            return None;
        }
        // If the node has lost its file since it was chosen, no client will see this record.
        let Some(chosen) = self.file_of(record.master.copy) else { return Some(Exception::PowerCut) };
        if allowed.is_some() || self.nodes[chosen].member().status().awaits_restore {
            return Some(Exception::AcceptedLoss);
        }
        // The master of a base may have an heir, which has to hold all that clients know, like any member.
        let has_heir = |base: &&Record| {
            self.nodes.iter().any(|node| node.copy() == Some(base.master.copy) && node.has_rebooted())
        };
        if !self.plan.recovers || bases.iter().any(has_heir) {
            return None;
        }
        let justifies =
            |set: Vec<usize>| set.into_iter().all(|n| self.known_part(n) <= self.known_part(chosen));
        if bases.iter().filter_map(|base| self.files_of(base)).any(justifies) {
            return Some(Exception::PowerCut);
        }
        let nodes_of = |base: &&Record| base.holders().map(|it| self.records.holders[&it.copy]).collect();
        if !bases.iter().filter(|base| base.settings.is_automatic).map(nodes_of).any(justifies) {
            let text = format!("{} goes on, and another file may have more", self.node_name(chosen));
            self.violated(Rule::Fullest, text);
        }
        Some(Exception::NoCopy)
    }

    /// Lets the promise begin anew if node `n` has just been told a record that may lose writes, or one that follows from it.
    pub(super) fn note_told_losses(&mut self, n: usize) {
        let (node, keys) = (&self.nodes[n], self.keys_of(n));
        let (terms, records) = (node.member().terms(), &mut self.records);
        if terms.epoch <= records.told_epoch {
            return;
        }
        let has_set = records.told_epoch > 0;
        records.told_epoch = terms.epoch;
        for (epoch, why) in records.losses.extract_if(..=terms.epoch, |_, _| true) {
            let may_lose = why != Exception::PowerCut || self.plan.persistence != Persistence::Always;
            if may_lose && records.all[&epoch].master.copy == node.member().copy() {
                self.promise.begin_anew(why, terms, keys.clone(), &node.data);
            }
        }
        if has_set && !terms.settings.is_on() {
            self.promise.begin_anew(Exception::NoSet, terms, keys, &node.data);
        }
    }

    /// Whether a person has to decide, because a member's file was replaced by a full sync or damaged, and then the
    /// other members lost their power before the record had dropped it.
    pub(crate) fn lacks_a_dropped_file(&self) -> bool {
        let names_one = |record: &Record| self.records.dropped.iter().any(|copy| record.has(*copy));
        self.needs_rescue() && self.records.newest().is_some_and(names_one)
    }

    /// Whether no copy of the in-sync set is left, and the Sentinels may not go on by themselves.
    fn needs_rescue(&self) -> bool {
        let is_stuck = |record: &Record| {
            let recovers =
                self.plan.is_automatic() || (self.plan.recovers && self.files_of(record).is_some());
            self.members_of(record).is_empty() && !recovers
        };
        // The newest record may have been only in a file that is lost.
        let kept =
            (0..self.sentinels.len()).filter_map(|s| self.record_of(s)).max_by_key(|record| record.epoch);
        kept.as_ref().or(self.records.newest()).is_some_and(is_stuck)
    }

    /// Makes an operator accept the loss of writes if, and only if, nothing else helps.
    pub(crate) fn rescue(&mut self) {
        if self.needs_rescue() {
            self.trace(|_| "an operator accepts the loss".into());
            self.records.rescues += 1;
            self.command(0, &["SENTINEL", "FAILOVER", "m0", "ACCEPT-LOSS"]);
        }
    }
}
