//! Replica migration: spare replicas move to masters that have none.
//!
//! A master whose last replica died is an orphan: if it dies too, its slots are gone. So a replica of the master that has
//! the most of them becomes the orphan's, if its own master keeps enough (`cluster-migration-barrier`). All replicas
//! come to the same conclusion who that is: the one with the smallest id, outside of the orphan's zone if possible.
//! With a serving site, each site counts only its own replicas, so that a shard keeps nodes at both.

use std::collections::BTreeMap;

use super::members::{Key, Node};
use super::mistakes::Mistake;
use super::{Cluster, Level, Ms};

/// How long a master must be an orphan before a replica migrates to it. After a failover its replicas need some time to
/// announce that they follow it.
const ORPHAN_MS: Ms = 5000;

impl Cluster {
    /// Makes this replica follow an orphaned master, if it is the replica chosen to migrate.
    pub(super) fn migrate_if_due(&mut self) {
        let now = self.now.ms;
        // Count the working replicas of each master.
        let mut working: BTreeMap<Key, usize> =
            self.members.iter().filter(|(_, node)| node.is_master()).map(|(key, _)| (key, 0)).collect();
        let serving = self.scene().serving_site();
        let site = serving.is_named().then(|| self.members[self.me].site().or(serving));
        let counts = |node: &Node| node.is_up() && site.is_none_or(|site| node.site().or(serving) == site);
        for (_, replica) in self.members.iter().filter(|(_, node)| counts(node)) {
            if let Some(count) = replica.master().and_then(|master| working.get_mut(&master)) {
                *count += 1;
            }
        }
        for (key, node) in self.members.iter_mut() {
            let replicas = working.get(&key);
            let orphaned = replicas == Some(&0) && node.is_voter() && node.migrate_to && !node.has_failed();
            node.orphaned_since = orphaned.then(|| node.orphaned_since.unwrap_or(now));
        }
        let Some(master) = self.members[self.me].master() else { return };
        let most = working.values().copied().max().unwrap_or(0);
        let mine = working.get(&master).copied().unwrap_or(0);
        let spare = mine == most && mine >= 2 && mine > self.config.migration_barrier;
        // A replica that may have to take over does not migrate, so that it keeps its data.
        let is_needed = !self.members[master].is_up() || self.members[self.me].standing.master_forgot;
        if !spare || is_needed || !self.config.allow_replica_migration || !self.state.ok {
            return;
        }
        let rich = |key: &Key| working.get(key) == Some(&most);
        // A member of an in-sync set stays: it may be the only node that can take over.
        let is_member =
            |key: Key| if key == self.me { self.insync.marks } else { self.members[key].insync }.is_member;
        let is_spare = |key| !is_member(key) || self.planted.is(Mistake::MemberMigrates);
        let candidates = self
            .members
            .iter()
            .filter(|(key, node)| counts(node) && node.master().as_ref().is_some_and(rich) && is_spare(*key));
        let orphan = self
            .members
            .by_id()
            .find(|(_, node)| node.orphaned_since.is_some_and(|since| now >= since + ORPHAN_MS))
            .map(|(key, _)| key);
        let Some(orphan) = orphan else { return };
        // A replica in another zone than the orphan's comes first.
        let zone = &self.members[orphan].zone;
        let first = candidates.min_by_key(|(_, node)| (!zone.is_empty() && node.zone == *zone, node.id));
        if first.is_some_and(|(key, _)| key == self.me) {
            self.log(Level::Notice, format!("Migrating to orphaned master {}", self.members[orphan].id));
            self.follow(orphan);
        }
    }
}
