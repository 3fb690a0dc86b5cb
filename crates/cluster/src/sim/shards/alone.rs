//! The rule for `sync-when-alone`: if the replicas of a shard have ended and kept their files, the crash of the master's host
//! loses nothing, whenever it comes.

use rand::RngExt;
use redoubt_simnode::Persistence;

use crate::sim::faults::Fault;
use crate::sim::world::World;

impl World {
    /// Kills the replicas of a whole shard, and cuts the master's power at any step of losing or regaining them.
    pub(super) fn check_lone_master(&mut self) {
        let host = self.rng.random_range(0..self.hosts.len());
        if !self.is_at_rest() {
            return;
        }
        let (Some(master), mut replicas) = (self.master_of(host), self.shard_hosts(host)) else { return };
        replicas.retain(|other| *other != master);
        let outlives_kill = |other: &usize| self.has_file(*other);
        if self.nodes[master].config.persistence != Persistence::EverySecond
            || !replicas.iter().all(outlives_kill)
        {
            return;
        }
        let (losses, timeout) = (self.shards.losses, self.plan.node_timeout_ms);
        replicas.iter().for_each(|replica| self.kill(*replica, true));
        let mut crash_after = self.rng.random_range(0..timeout / 2);
        if self.rng.random() {
            self.run_until(self.now + timeout, |_| false);
            replicas.iter().for_each(|replica| self.start(*replica));
            crash_after /= 2;
        } else if self.rng.random() {
            // A random time would hardly ever fall between the record without replicas and the disk's next write.
            self.run_until(self.now + timeout, |world| !world.nodes[master].member().has_second_copy());
            crash_after = 0;
        }
        self.run_until(self.now + crash_after, |_| false);
        self.kill(master, false);
        for host in replicas.into_iter().chain([master]) {
            let delay = self.rng.random_range(0..timeout);
            self.schedule(delay, Fault::Start { host });
        }
        self.run_until(self.now + timeout, |_| false);
        self.recover();
        if self.shards.losses > losses {
            self.checks.break_rule(self.now, format!("the crash of host {master} alone has led to a loss"));
        }
    }
}
