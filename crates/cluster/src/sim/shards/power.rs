//! Power cuts, and the rules for the recovery from one:
//!
//! - A shard goes on by itself only if each member of its record is back with its file, or in an automatic set without its copy.
//! - It then keeps every acknowledged write that one of those files has.
//! - It needs no person for that (`operator`).

use rand::RngExt;
use redoubt_insync::Holding;
use redoubt_simnode::{Exception, Persistence};

use crate::insync::ShardRecord;
use crate::sim::faults::Fault;
use crate::sim::world::World;

impl World {
    /// Whether a host has an append-only file.
    pub(super) fn has_file(&self, host: usize) -> bool {
        self.nodes[host].config.persistence != Persistence::Snapshots
    }

    /// Cuts the power of a host's shard, or of all hosts. They return in any order, and some lose it again.
    pub(super) fn cut_power(&mut self, host: usize) {
        let hosts = if self.rng.random() { self.shard_hosts(host) } else { (0..self.hosts.len()).collect() };
        for host in &hosts {
            self.kill(*host, false);
        }
        for host in hosts {
            let back = self.rng.random_range(10..2 * self.plan.node_timeout_ms);
            self.schedule(back, Fault::Start { host });
            if self.rng.random_bool(0.2) {
                let again = back + self.rng.random_range(0..self.plan.node_timeout_ms);
                self.schedule(again, Fault::Kill { host });
            }
        }
    }

    /// The running hosts that have the files of a record's members, if all of them do.
    pub(super) fn hosts_with_files(&self, record: &ShardRecord) -> Option<Vec<usize>> {
        let has_file = |host: usize, copy| self.nodes[host].member().copy().has_file_of(copy);
        let host_of = |copy| (0..self.hosts.len()).find(|host| has_file(*host, copy));
        record.holders().map(|holder| host_of(holder.copy)).collect()
    }

    /// The running hosts that are the nodes of a record's members, whatever they hold now, if all of them run.
    pub(super) fn nodes_of(&self, record: &ShardRecord) -> Option<Vec<usize>> {
        record.holders().map(|holder| self.host_of(holder.addr?)).collect()
    }

    /// Checks a host that is about to go on from `base` by itself after a power cut.
    pub(super) fn check_recovery(&mut self, host: usize, base: &ShardRecord) {
        if base.settings.is_automatic && self.hosts_with_files(base).is_none() {
            self.shards.chosen.insert(self.nodes[host].member().copy(), Exception::NoCopy);
        }
        let others = match base.settings.is_automatic {
            true => {
                if let Some(away) = self.members_of(base).into_iter().find(|it| self.bus(*it).is_none()) {
                    self.checks.break_rule(
                        self.now,
                        format!("host {host} recovers while host {away} is away with its copy"),
                    );
                }
                Some(base.holders().filter_map(|holder| self.host_of(holder.addr?)).collect())
            }
            false => self.hosts_with_files(base),
        };
        let Some(others) = others else {
            // A member may lose its volume after it has told what its file holds.
            let was_back = |copy| self.shards.started_copies.iter().any(|file| file.has_file_of(copy));
            if !base.holders().all(|holder| was_back(holder.copy)) {
                self.checks.break_rule(self.now, format!("host {host} recovers without a member's file"));
            }
            return;
        };
        let kept =
            |host: usize, key| self.shards.promise.kept_writes(self.first_slot(key), &self.nodes[host].data);
        let keys = self.keys_in(&base.slots);
        // A host that is down again may have been further than the last that was heard of it.
        let is_fuller = |other: &usize| keys.iter().any(|key| kept(*other, *key) > kept(host, *key));
        // A backup has no offset, so nothing shows how far it goes.
        let is_backup = |other: usize| base.settings.is_automatic && self.nodes[other].offset() == 0;
        let mut others = others.into_iter().filter(|other| self.bus(*other).is_some() && !is_backup(*other));
        if let Some(other) = others.find(is_fuller) {
            self.checks.break_rule(self.now, format!("host {host} recovers with less than host {other} has"));
        }
    }

    /// The one of `hosts` that an operator chooses, as `redoubtctl status` advises.
    pub(super) fn host_with_fullest_copy(&self, hosts: &[usize]) -> Option<usize> {
        let holding = |host: &usize| {
            let node = &self.nodes[*host];
            let is_named =
                self.newest_record(*host).is_none_or(|record| record.master.addr == Some(self.id(*host)));
            Holding::of(&node.member().status(), node.offset(), node.is_master(), false, is_named)
        };
        Holding::rank(&hosts.iter().map(holding).collect::<Vec<_>>(), None).first().map(|at| hosts[*at])
    }
}
