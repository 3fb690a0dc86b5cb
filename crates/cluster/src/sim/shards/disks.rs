//! Disks that lie, and the rule for them: if the set was complete, damage on one host loses nothing and needs no person.

use rand::RngExt;
use rand::seq::IndexedRandom;
use redoubt_insync::plan::PATIENCE_MS;
use redoubt_simnode::{Damage as Harm, Point};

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
        if self.newest_record(host).is_none_or(|record| record.replicas.is_empty()) {
            return;
        }
        let is_silent =
            self.master_of(host) == Some(host) && self.has_file(host) && self.rng.random_bool(0.3);
        let damage = if is_silent { Damage::SilentLoss } else { *DETECTED.choose(&mut self.rng).unwrap() };
        let older = self.nodes[host].point();
        // The node may go on after a failed sync, and is sick then.
        if damage == Damage::FailedSync && self.rng.random() {
            self.fall_ill(host, Kind::FileFails, FOR_EVER);
        }
        let (losses, later) = (self.shards.losses, self.rng.random_range(50..500));
        self.run_until(self.now + later, |_| false);

        // Packets that an earlier fault has held up may have broken the links meanwhile.
        let is_changing = self.nodes[host].member().summary().wish.is_some();
        if !self.is_ill(host) && (is_changing || self.is_last_member(host)) {
            return;
        }

        let mut others = self.shard_hosts(host);
        others.retain(|other| *other != host);
        if !others.iter().all(|other| self.has_file(*other)) || self.rng.random() {
            others.clear();
        }
        if !is_silent && self.master_of(host) == Some(host) && self.rng.random() {
            // All nodes shut down, and this one takes longest.
            self.nodes[host].repl.feed.insync.set_shutting_down(true);
            others.iter().for_each(|other| self.kill(*other, true));
            let lingers = self.rng.random_range(0..self.plan.node_timeout_ms);
            self.run_until(self.now + lingers, |_| false);
        }
        let has_power: bool = self.rng.random();
        if is_silent && !has_power {
            // Only a node that syncs each write takes its disk's word after a power cut.
            self.nodes[host].sync_each_write();
        }
        self.kill(host, has_power);
        others.iter().for_each(|other| self.kill(*other, true));
        self.cure(host);
        self.damage_files(host, damage, older);

        // A silent loss is covered only if the members are back while the master waits: for T, or longer after a reboot.
        let spread = match (is_silent, self.nodes[host].has_rebooted()) {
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
        if self.shards.losses > losses {
            self.checks.break_rule(self.now, format!("{damage:?} on host {host} alone has led to a loss"));
        }
    }

    /// Leaves a stopped host's files as its next start finds them. The sound part of its data is `older`.
    pub(super) fn damage_files(&mut self, host: usize, damage: Damage, older: Point) {
        let disk = &mut self.nodes[host].disk;
        match damage {
            Damage::DataFile => disk.suffer(Harm::Checksum(older)),
            Damage::FailedSync => disk.suffer(Harm::FailedSync(older)),
            Damage::Claim => disk.suffer(Harm::Memory),
            Damage::DataFileAndClaim => {
                [Harm::Checksum(older), Harm::Memory].into_iter().for_each(|harm| disk.suffer(harm))
            }
            Damage::Records => self.hosts[host].records.clear(),
            Damage::SilentLoss => disk.suffer(Harm::Silent(older)),
        }
        self.note(host, &format!("has a damaged disk: {damage:?}"));
    }
}
