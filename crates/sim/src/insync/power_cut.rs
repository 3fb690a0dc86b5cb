//! Power cuts, and the rule for the recovery that follows.
//!
//! A record whose master was not in the set gives up the writes that its copy lacks. The Sentinels may write one
//! only if every node of a record that may be the newest still has its file, and none of those files has more of the
//! history that clients know.

use std::collections::BTreeSet;

use redoubt_sentinel::core::insync::Record;

use super::{Disk, Promise};
use crate::checks::Rule;
use crate::node::Life;
use crate::world::World;

impl World {
    /// Cuts the power of a node's host. Its next start finds a file without its last writes.
    pub fn cut_power(&mut self, n: usize) {
        if self.nodes[n].life != Life::Dead {
            self.kill_node(n);
        }
        if self.stores[n].disk == Disk::Whole {
            self.stores[n].disk = Disk::PowerCut;
        }
    }

    /// The nodes that have the files of all members of `record`, unless one of those files is gone.
    pub(super) fn files_of(&self, record: &Record) -> Option<Vec<usize>> {
        let owner = |copy| self.stores.iter().position(|store| store.copy().has_file_of(copy));
        record.holders().map(|holder| owner(holder.copy)).collect()
    }

    /// How much node `n` has of the history that clients know.
    pub fn known_part(&self, n: usize) -> usize {
        self.stores[n].log.iter().zip(&self.promise.history).take_while(|(ours, known)| ours == known).count()
    }

    /// Checks a record that has just reached its first disk, and gives up the writes that a recovery loses.
    pub(super) fn check_recovery(&mut self, record: &Record) {
        let Promise { records, told_epoch, is_waived, .. } = &self.promise;
        // A leader that was overtaken may write its record late, and that will never be in force.
        if !self.plan.recovers || *is_waived || *told_epoch >= record.epoch {
            return;
        }
        // The leader has started from one of these records.
        let bases: Vec<&Record> = records.range(told_epoch..&record.epoch).map(|(_, base)| base).collect();
        // The master of a base may have an heir, which has to hold all that clients know, like any member.
        let has_heir = |base: &&Record| {
            self.stores.iter().any(|store| store.copy() == base.master.copy && store.rests_on_disk())
        };
        if *told_epoch == 0
            || bases.iter().any(has_heir)
            || bases.iter().any(|base| base.has(record.master.copy))
        {
            return;
        }
        let Some(chosen) = self.stores.iter().position(|store| store.copy().has_file_of(record.master.copy))
        else {
            // The node has lost its file since it was chosen. No client will see this record.
            return;
        };
        let kept = self.known_part(chosen);
        let justifies = |set: &Vec<usize>| set.iter().all(|n| self.known_part(*n) <= kept);
        if let Some(set) = bases.into_iter().filter_map(|base| self.files_of(base)).find(justifies) {
            // The history ends with a write, as replies tell it. A file need not keep the beats after that.
            let last_write = self.promise.history[..kept].iter().rposition(|entry| entry.beat.is_none());
            self.promise.history.truncate(last_write.map_or(0, |at| at + 1));
            self.stores[chosen].held.iter_mut().for_each(|(_, reply)| reply.excuse_lost_writes());
            self.excuse_pops();
            self.give_up_late_replies(&set, chosen);
            // The power cut may have taken the bytes that a set held in the place of a pop, which then returns.
            self.promise.given_up.retain(|pop| self.stores[chosen].log.iter().all(|entry| entry.id != *pop));
        } else {
            let text = format!("{} goes on, and another file may have more", self.node_name(chosen));
            self.violated(Rule::Fullest, text);
        }
    }

    /// Gives up the replies that wait for a write which the whole `set` has received, and which the `chosen` node lacks. A former
    /// master that stood still may yet find the acknowledgements, and its reply might as well have been sent before the power cut.
    fn give_up_late_replies(&mut self, set: &[usize], chosen: usize) {
        let ids = |n: usize| BTreeSet::from_iter(self.stores[n].log.iter().map(|entry| entry.id));
        let received = |n: &usize| &ids(*n) | self.promise.unsynced.get(n).unwrap_or(&BTreeSet::new());
        let lost =
            &set.iter().map(received).reduce(|one, other| &one & &other).unwrap_or_default() - &ids(chosen);
        for store in &mut self.stores {
            for (_, reply) in &mut store.held {
                reply.give_up_if(&store.log, |entry| lost.contains(&entry.id));
            }
        }
    }
}
