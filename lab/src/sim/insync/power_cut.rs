//! Power cuts, and the rule for the recovery that follows.
//!
//! A record whose master was in no record before gives up the writes that its copy lacks. The Sentinels may write one
//! only if every node of a record that may be the newest still has its file, and none of those files has more of the
//! history that clients know.

use redoubt_sentinel::core::insync::Record;

use super::Disk;
use crate::sim::checks::Rule;
use crate::sim::node::Life;
use crate::sim::world::World;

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
    fn known_part(&self, n: usize) -> usize {
        self.stores[n].log.iter().zip(&self.promise.history).take_while(|(ours, known)| ours == known).count()
    }

    /// Checks a record that has just reached its first disk, and gives up the writes that a recovery loses.
    pub(super) fn check_recovery(&mut self, record: &Record) {
        let mut earlier = self.promise.records.range(..record.epoch).map(|(_, earlier)| earlier).peekable();
        let is_recovery = earlier.peek().is_some() && !earlier.any(|earlier| earlier.has(record.master.copy));
        if !(is_recovery && self.plan.recovers) || self.promise.is_waived {
            return;
        }
        let Some(chosen) = self.stores.iter().position(|store| store.copy().has_file_of(record.master.copy))
        else {
            // The node has lost its file since it was chosen. No client will see this record.
            return;
        };
        let kept = self.known_part(chosen);
        let justifies = |base: &Record| {
            self.files_of(base).is_some_and(|nodes| nodes.into_iter().all(|n| self.known_part(n) <= kept))
        };
        if self.promise.told_epoch > record.epoch {
            // A leader that was overtaken has written this record late, and it will never be in force.
            return;
        }
        if self.promise.records.range(self.promise.told_epoch..record.epoch).any(|(_, base)| justifies(base))
        {
            self.promise.history.truncate(kept);
        } else {
            let text = format!("{} goes on, and another file may have more", self.node_name(chosen));
            self.violated(Rule::Fullest, text);
        }
    }
}
