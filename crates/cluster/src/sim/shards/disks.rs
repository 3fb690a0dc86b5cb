//! Disks that lie, and the rule for them: if the set was complete, damage on one host loses nothing and needs no person.

use rand::RngExt;
use rand::seq::IndexedRandom;
use redoubt_insync::plan::PATIENCE_MS;
use redoubt_insync::{Terms, start};

use super::promise::Chain;
use super::store::Dataset;
use crate::mistakes::Mistake;
use crate::sim::faults::Fault;
use crate::sim::sickness::{FOR_EVER, Kind};
use crate::sim::world::World;

/// A kind of damage that a node's files have at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    /// A checksum of the append-only file is wrong. The node loads what precedes it, as a new copy.
    DataFile,
    /// A sync has failed, so the file lacks pages that the kernel's cache still shows. The node is a new copy.
    FailedSync,
    /// `dump.rdb.insync` is damaged. The node is a new copy, and knows of its set only from others.
    Claim,
    /// The append-only file and `dump.rdb.insync` are both damaged.
    DataFileAndClaim,
    /// `nodes.conf.insync` is damaged. The node has lost its seats.
    Records,
    /// A master's append-only file has lost its end, and nothing shows that. The node keeps its copy id.
    SilentLoss,
}

/// The kinds of damage that a node detects.
pub(super) const DETECTED: [Damage; 5] =
    [Damage::DataFile, Damage::FailedSync, Damage::Claim, Damage::DataFileAndClaim, Damage::Records];

impl World {
    /// Damages the files of one host of a whole cluster, and restarts that host or its whole shard.
    pub(super) fn check_damaged_disk(&mut self) {
        if !self.is_at_rest() {
            return;
        }
        let host = self.rng.random_range(0..self.hosts.len());
        let Some(record) = self.newest_record(host).filter(|record| !record.replicas.is_empty()) else {
            return;
        };
        let is_silent = self.master_of(host) == Some(host) && self.rng.random_bool(0.3);
        let damage = if is_silent { Damage::SilentLoss } else { *DETECTED.choose(&mut self.rng).unwrap() };
        let older = self.shards.stores[host].dataset.clone();
        // With `appendfsync always` a failed sync ends the node. Otherwise the node goes on, and is sick.
        if damage == Damage::FailedSync && self.rng.random() {
            self.fall_ill(host, Kind::FileFails, FOR_EVER);
        }
        let (losses, later) = (self.shards.promise.losses, self.rng.random_range(50..500));
        self.run_until(self.now + later, |_| false);

        // Packets that an earlier fault has held up may have broken the links meanwhile.
        let is_changing = self.shards.stores[host].member.summary().wish.is_some();
        if !self.is_ill(host) && (is_changing || self.is_last_member(host)) {
            return;
        }

        let mut others = self.shard_hosts(host);
        others.retain(|other| *other != host);
        let outlives_kill =
            |other: &usize| self.shards.stores[*other].has_file || self.shards.stores[*other].is_durable;
        if !others.iter().all(outlives_kill) || self.rng.random() {
            others.clear();
        }
        if !is_silent && self.master_of(host) == Some(host) && self.rng.random() {
            // All nodes shut down, and this one takes longest.
            self.shards.stores[host].member.set_shutting_down(true);
            others.iter().for_each(|other| self.kill(*other, true));
            let lingers = self.rng.random_range(0..self.plan.node_timeout_ms);
            self.run_until(self.now + lingers, |_| false);
        }
        let (newest, has_power) = (self.shards.stores[host].dataset.clone(), self.rng.random());
        let (copy, is_trusted) = (self.shards.stores[host].member.copy(), self.trusts(damage));
        self.kill(host, has_power);
        others.iter().for_each(|other| self.kill(*other, true));
        self.cure(host);
        self.damage_files(host, damage, older);
        let keys = self.keys_in(&record.slots);
        let files = &mut self.shards.stores[host].files;
        if is_silent {
            files.claim = Some(copy);
        } else if is_trusted {
            (files.claim, files.dataset) = (Some(copy), newest);
            keys.into_iter().for_each(|key| files.dataset.values[key] = Chain::default());
        }

        // A silent loss is covered only if the members are back while the master waits: for T, or longer after a reboot.
        let spread = match (is_silent, files.has_rebooted) {
            (true, false) => 1,
            (true, true) => PATIENCE_MS / 2,
            (false, _) => 2 * self.plan.node_timeout_ms,
        };
        for host in others.into_iter().chain([host]) {
            let delay = self.rng.random_range(0..spread);
            self.schedule(delay, Fault::Start { host });
        }
        self.run_until(self.now + spread, |_| false);
        self.recover();
        if self.shards.promise.losses > losses {
            self.checks.break_rule(self.now, format!("{damage:?} on host {host} alone has led to a loss"));
        }
    }

    /// Leaves a stopped host's files as its next start finds them. The sound part of its data is `older`.
    pub(super) fn damage_files(&mut self, host: usize, damage: Damage, older: Dataset) {
        let files = &mut self.shards.stores[host].files;
        match damage {
            Damage::DataFile => (files.dataset, files.fault) = (older, Some(start::Fault::Other)),
            Damage::FailedSync => (files.dataset, files.claim, files.file_of) = (older, None, None),
            Damage::Claim => files.terms = Terms::default(),
            Damage::DataFileAndClaim => {
                (files.dataset, files.fault, files.terms) =
                    (older, Some(start::Fault::Other), Terms::default());
            }
            Damage::Records => files.records.clear(),
            Damage::SilentLoss => files.dataset = older,
        }
        self.note(host, &format!("has a damaged disk: {damage:?}"));
    }

    /// Whether a planted mistake makes a node overlook this damage, and load wrong values as its former copy.
    fn trusts(&self, damage: Damage) -> bool {
        match damage {
            Damage::DataFile => self.sets().mistake == Some(redoubt_insync::Mistake::TrustsDamagedFile),
            Damage::FailedSync => self.planted == Some(Mistake::ForgetsFailedSync),
            _ => false,
        }
    }
}
