//! The choice of a master among the members of the set, and of the members that stay.
//!
//! Every member has every acknowledged write, so any choice is safe. The best successor is a healthy one that is
//! furthest ahead, since a replica that is ahead of its master needs a full synchronisation. Before that
//! comes one that has the sessions of proxies, which a restart loses: only it can say what has become of their writes in flight.
//! That does not count under bounded loss or after a reboot, where a member that is behind may lack acknowledged writes.
//!
//! The record's master gets no preference beyond a tie once it has restarted. Its word that it has lost nothing rests on
//! one disk, and a member that is ahead of it may hold what that disk has lost. So it also waits for members that are not
//! ready: for T as for any silent replica, and for [`PATIENCE_MS`] while one is loading. A sick master waits that long
//! in any case, because it would take no writes, and its record would keep the healthy members from taking over.
//! After a reboot the waits of `reboot.rs` come first.

use std::cmp::Reverse;

use super::{Mistake, Node, Obstacle, PATIENCE_MS, Plan, View};
use crate::{CopyId, Ms, Set};

/// A member's rank as the next master. The smallest is the best; the fields are compared in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_no_heir: bool,
    may_differ: bool,
    is_sick: bool,
    lacks_sessions: bool,
    /// The data epoch and the offset.
    position: Reverse<(u64, u64)>,
    changes_master: bool,
    priority: i64,
}

/// The terms on which a master that serves hands over.
#[derive(Clone, Copy, Debug)]
pub struct Switchover<K> {
    /// The successor that an operator has named.
    pub to: Option<K>,
    /// The switchover is of use only if the successor is healthy.
    pub needs_health: bool,
    /// The old master is sick or about to exit, so replies must not wait for it.
    pub master_leaves: bool,
}

impl<K: Copy + PartialEq> View<K> {
    /// Plans how a set goes on whose master does not serve. The shard has waited for `waited_ms`.
    ///
    /// # Errors
    /// No member may take over, or a restarted one still waits for other nodes.
    pub fn successor(&self, waited_ms: Ms) -> Result<Plan<K>, Obstacle<K>> {
        let Some(&best) = self.successors().first() else {
            self.ensure_loaded()?;
            return Err(self.lack_of_members());
        };
        self.ensure_disks_checked(waited_ms)?;
        if self.is_records_master(best) && !self.planted.is(Mistake::TrustsRestartedMaster) {
            self.ensure_members_heard(best, waited_ms)?;
        }
        Ok(self.checked(best, self.set_under(best.holding.copy, best.holding.offset)))
    }

    /// The nodes that may take over, the best first. They are members, except after a reboot.
    pub fn successors(&self) -> Vec<&Node<K>> {
        let heirs = self.loaded().filter(|node| self.is_heir(node));
        let mut successors: Vec<&Node<K>> =
            self.members().chain(heirs).filter(|node| node.may_lead).collect();
        successors.sort_by_key(|node| self.rank(node));
        if self.planted.is(Mistake::TrustsRestartedMaster) {
            successors.sort_by_key(|node| !self.is_records_master(node));
        }
        successors
    }

    /// The set under a new master with this copy and offset: itself, and the members that can continue from it.
    pub fn set_under(&self, master: CopyId, offset: u64) -> Set {
        // A member that is behind after a reboot may have lost acknowledged writes, so it has to join again (rule 7).
        let stays = |node: &&Node<K>| {
            if node.holding.has_rebooted {
                node.holding.offset == offset
            } else {
                node.holding.offset <= offset
            }
        };
        let followers = self.members().filter(stays);
        followers.map(|node| node.holding.copy).chain([master]).collect()
    }

    /// Plans that the master hands over, if a member can take its place. All members catch up with it first, so health
    /// and priority decide, and all of them stay.
    pub fn switchover(&self, terms: Switchover<K>) -> Option<Plan<K>> {
        let replicas = self.members().filter(|node| node.may_lead && !node.holding.is_master);
        let best = replicas
            // A clone of the master may have its copy id.
            .filter(|node| !self.is_records_master(node))
            .filter(|node| terms.to.is_none_or(|named| named == node.key))
            .filter(|node| node.is_healthy || !terms.needs_health)
            .min_by_key(|node| (!node.is_healthy, node.priority, Reverse(node.holding.offset)))?;
        let leaves = |node: &Node<K>| terms.master_leaves && self.is_records_master(node);
        let set = self.members().filter(|node| !leaves(node)).map(|node| node.holding.copy).collect();
        Some(self.checked(best, set))
    }

    /// Whether the record's master is in reach with its copy, and has to be appointed again.
    pub fn has_restarted_master(&self) -> bool {
        self.loaded().any(|node| self.is_records_master(node) && !node.holding.serves_set)
    }

    fn rank(&self, node: &Node<K>) -> Rank {
        Rank {
            is_no_heir: !self.is_heir(node),
            may_differ: node.holding.may_differ,
            is_sick: !node.is_healthy,
            lacks_sessions: !(node.holding.has_sessions && self.roster.replies_wait)
                || node.holding.has_rebooted,
            position: Reverse((node.holding.data_epoch, node.holding.offset)),
            changes_master: !self.is_records_master(node),
            priority: node.priority,
        }
    }

    /// Fails while the restarted `master` waits for a member that has not said what it holds.
    fn ensure_members_heard(&self, master: &Node<K>, waited_ms: Ms) -> Result<(), Obstacle<K>> {
        for &copy in &self.roster.copies {
            if self.loaded().any(|node| node.holding.copy == copy) {
                continue;
            }
            let limit_ms = match self.nodes.iter().find(|node| node.listed_copy == Some(copy)) {
                Some(node) if node.is_loading => PATIENCE_MS,
                // The member's node is back as another copy.
                Some(_) => continue,
                None if master.is_healthy => self.roster.ack_timeout_ms,
                None => PATIENCE_MS,
            };
            if waited_ms < limit_ms {
                return Err(Obstacle::AwaitsMember { copy, limit_ms });
            }
        }
        Ok(())
    }

    /// Asserts the rules for a plan that loses nothing.
    fn checked(&self, master: &Node<K>, set: Set) -> Plan<K> {
        if self.planted.get().is_none() {
            assert!(master.may_lead, "only a node that may lead is chosen");
            assert!(!master.is_loading, "a node that loads does not know its copy yet (rule 1)");
            assert!(set.contains(master.holding.copy), "a master is a member of its set (rule 4)");
            let heir = self.is_heir(master).then_some(master.holding.copy);
            assert!(
                set.0.iter().all(|copy| self.roster.copies.contains(copy) || heir == Some(*copy)),
                "a new master's set is a part of the set before (rule 4)"
            );
        }
        Plan { master: master.key, set }
    }
}
