//! The choice of a master when no member in reach has kept its memory.
//!
//! A member whose host has rebooted says that it has lost nothing, but only its disk vouches for that. A disk that ignores
//! flushes loses its last writes together with every sign of them. Other nodes may still have those writes, so:
//!
//! - The shard waits for all its nodes as it does after a power cut: while one loads, and for [`PATIENCE_MS`] if one is away,
//!   or is sick and may be ahead.
//! - A spare that is ahead of all members becomes the master, if it is certain to have all that they have.
//! - A rebooted member that is behind the new master leaves the set, until it has caught up.
//! - If the new master may lack something after all, its record does not count as free of loss (rule 11).
//!
//! One healthy member that has not rebooted makes all of this needless, so a process that was merely killed costs no wait.

use super::{Node, Obstacle, PATIENCE_MS, View};
use crate::Ms;
use crate::record::{Address, Record};

impl<K: Copy + PartialEq> View<K> {
    /// Whether there are members in reach, and the hosts of all of them have rebooted.
    pub fn rests_on_disks(&self) -> bool {
        self.members().next().is_some() && self.members().all(|node| node.holding.has_rebooted)
    }

    /// A sick node that is ahead of the best successor, if that successor has rebooted.
    pub(super) fn sick_witness(&self) -> Option<K> {
        let sick = self.loaded().filter(|node| !node.is_healthy).max_by_key(|node| node.holding.offset)?;
        let best = self.successors().first()?.holding;
        (best.has_rebooted && best.offset < sick.holding.offset).then_some(sick.key)
    }

    /// Fails while members that have rebooted wait for the nodes that could refute their disks.
    pub fn ensure_disks_checked(&self, waited_ms: Ms) -> Result<(), Obstacle<K>> {
        if waited_ms < PATIENCE_MS
            && let Some(node) = self.sick_witness()
        {
            return Err(Obstacle::AwaitsWitness(node));
        }
        if !self.rests_on_disks() {
            return Ok(());
        }
        // A load on a sick disk may never end.
        if waited_ms < PATIENCE_MS || self.nodes.iter().any(|node| node.is_loading && node.is_healthy) {
            self.ensure_loaded()?;
        }
        match self.absent.first() {
            Some(&node) if waited_ms < PATIENCE_MS => Err(Obstacle::AwaitsWitness(node)),
            _ => Ok(()),
        }
    }

    /// Whether the member `key` has rebooted, and another node may hold acknowledged writes that its disk has lost.
    pub(super) fn may_have_lost_writes(&self, key: K) -> bool {
        let Some(Node { holding, .. }) = self.loaded().find(|node| node.key == key) else { return false };
        let is_confirmed =
            self.members().any(|node| !node.holding.has_rebooted && node.holding.offset <= holding.offset);
        // The data epoch that a node reads from its files may be too low, so any higher offset counts.
        let may_be_ahead = |node: &Node<K>| node.is_loading || node.holding.offset > holding.offset;
        let is_contested = !self.absent.is_empty()
            || self.nodes.iter().any(may_be_ahead)
            || self.standby_offset > holding.offset;
        holding.has_rebooted && !is_confirmed && is_contested
    }

    /// The epoch since which no acknowledged write is lost, if the node `key` becomes the master of the record after `base`.
    pub fn lossless_since<A: Address>(&self, base: &Record<A>, key: K) -> Option<u64> {
        let master = self.loaded().find(|node| node.key == key)?;
        if self.may_have_lost_writes(key) { None } else { base.lossless_since(master.holding.copy) }
    }

    /// Whether a node outside of the set may take over, because it holds more than the members' disks have kept (rule 4).
    pub(super) fn is_heir(&self, node: &Node<K>) -> bool {
        let terms_epochs = self.roster.appointed..=self.roster.epoch;
        // A spare does not count at the master, so only the end of the master's term keeps it from falling behind.
        let has_term_ended = self.loaded().any(|master| {
            self.is_records_master(master)
                && !master.holding.serves_set
                && terms_epochs.contains(&master.holding.known_epoch)
        });
        // The stream of one term is one history, in which a higher offset has all that a lower one has.
        let is_of_term = terms_epochs.contains(&node.holding.data_epoch) && !node.holding.may_differ;
        let is_ahead = self.members().all(|member| member.holding.offset < node.holding.offset);
        self.rests_on_disks() && has_term_ended && is_of_term && is_ahead && node.is_healthy
    }
}
