//! The rule of the last copy: no node gives up its data for a master that forgot them, or for a stranger, unless an operator
//! said so; and in these runs none does. With a set, its last member copies no master that lacks acknowledged writes.

use redoubt_insync::CopyId;
use redoubt_simnode::{Data, Node};

use super::world::World;
use crate::id::NodeId;

/// The master that a host follows, and whether its data came from there.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// The master that the node has been given last.
    master: Option<NodeId>,
    /// The node's data are from that master.
    has_its_data: bool,
    /// That master has replaced the node, which has not followed it yet.
    was_replaced: bool,
}

impl World {
    pub(super) fn note_following(&mut self, host: usize, master: NodeId, is_replaced: bool) {
        let witness = &mut self.hosts[host].witness;
        // A newer epoch has decided against the data from another master.
        if witness.master != Some(master) || is_replaced {
            let was_replaced = is_replaced && !self.nodes[host].is_loading();
            *witness = Witness { master: Some(master), has_its_data: false, was_replaced };
        }
        // Only a running process remembers that it was replaced.
        witness.was_replaced &= !self.nodes[host].is_loading();
    }

    /// Records that a replica has its master's data.
    pub(super) fn note_synchronised(&mut self, host: usize) {
        let witness = &mut self.hosts[host].witness;
        if !std::mem::replace(&mut witness.has_its_data, true) {
            witness.was_replaced = false;
            self.checks.forgotten.remove(&self.id(host));
        }
    }

    /// Checks a replica that gives up its `copy` with the data that it `had`, for those of the node that it is connected to.
    pub(super) fn check_last_copy(&mut self, host: usize, copy: CopyId, had: &Data, by: &Data) {
        let (replica, witness) = (&self.nodes[host], &self.hosts[host].witness);
        let Some(master) = replica.upstream().map(|master| &self.nodes[master]) else { return };
        if replica.config.is_redis() || had.changes_beyond(by) == 0 {
            return;
        }
        let what = if self.plan.sets.is_some() {
            self.loses_last_copy(host, copy, had, by)
                .then_some("the last copy for a master that lacks writes")
        } else if master.id != witness.master.map(|id| id.to_string()) {
            Some("its data for a stranger")
        } else {
            self.has_forgotten(master, host, had, by).then_some("its data for a master that forgot them")
        };
        if let Some(what) = what {
            self.checks.break_rule(self.now, format!("host {host} gave up {what}"));
        }
    }

    /// Whether `master` has lost changes in a restart that a replica `had`, and the replica had to notice that.
    fn has_forgotten(&self, master: &Node, host: usize, had: &Data, by: &Data) -> bool {
        let (replica, witness) = (&self.nodes[host], &self.hosts[host].witness);
        let is_heir = witness.has_its_data && master.shows_loss(replica, had, by);
        let is_predecessor = witness.was_replaced && master.has_started_empty();
        let mut forgotten =
            witness.master.and_then(|id| self.checks.forgotten.get(&id)).into_iter().flatten();
        (is_heir || is_predecessor)
            && forgotten.any(|before| had.changes_beyond(before) < had.changes_beyond(by))
    }
}
