//! `sync-when-alone`: the syncs and the claim of a node's append-only file, and the rule for them. If the replicas of a
//! shard have ended and kept their files, the crash of the master's host loses nothing, whenever it comes.

use rand::RngExt;
use redoubt_insync::{Claim, CopyId, Disk};

use super::Event;
use super::store::{Dataset, Store};
use crate::Ms;
use crate::sim::faults::Fault;
use crate::sim::world::World;

/// The longest time of a sync, and of a write of the claim.
const WRITE_MS: Ms = 30;

/// The operations that are under way on a node's files. None ends while its host is sick.
#[derive(Debug, Default)]
pub(super) struct Syncs {
    /// The file has every change up to this offset.
    synced: u64,
    /// When the sync ends, and the data that it covers.
    sync: Option<(Ms, Dataset)>,
    /// When the write ends, and the claim that it leaves.
    change: Option<(Ms, Option<CopyId>)>,
}

impl Store {
    /// Whether the file on disk lacks a change. Heartbeats are none.
    fn lacks_change(&self) -> bool {
        let (file, memory) = (&self.files.dataset, &self.dataset);
        self.files.file_of != Some(self.member.copy())
            || file.records != memory.records
            || file.values.iter().zip(&memory.values).any(|(file, memory)| file.len() != memory.len())
    }

    fn report_disk(&mut self, now: Ms) {
        if !self.lacks_change() {
            self.syncs.synced = self.dataset.offset();
        }
        let claim = match self.syncs.change {
            Some((at, _)) if at <= now => Claim::Failed,
            Some(_) => Claim::Changing,
            None if self.files.claim_alone.is_some() => Claim::Present,
            None => Claim::Absent,
        };
        let stands_in = self.member.terms().settings.replies_wait();
        self.member
            .set_disk(stands_in.then_some(Disk { synced: self.syncs.synced, claim }), self.dataset.offset());
    }

    fn end_operations(&mut self, now: Ms) {
        if let Some((_, claim)) = self.syncs.change.take_if(|(at, _)| *at <= now) {
            self.files.claim_alone = claim;
        }
        let Some((_, dataset)) = self.syncs.sync.take_if(|(at, _)| *at <= now) else { return };
        self.syncs.synced = self.syncs.synced.max(dataset.offset());
        // The periodic sync may have come further meanwhile.
        if self.files.file_of != Some(self.member.copy()) || self.files.dataset.offset() < dataset.offset() {
            (self.files.dataset, self.files.file_of) = (dataset, Some(self.member.copy()));
        }
    }

    /// Lets the claim count for a node that has ended without another proof.
    pub(super) fn leave_claim(&mut self, reached_disk: bool) {
        if let Some((_, claim)) = self.syncs.change.filter(|_| reached_disk) {
            self.files.claim_alone = claim;
        }
        if self.files.claim.is_none() && self.files.claim_alone == Some(self.member.copy()) {
            (self.files.claim, self.files.file_of) = (self.files.claim_alone, self.files.claim_alone);
        }
    }
}

impl World {
    fn syncs_when_alone(&self, host: usize) -> bool {
        let store = &self.shards.stores[host];
        self.sets().syncs_alone && store.has_file && !store.is_durable
    }

    /// Ends the file operations of a host that are due, and begins those that its state machine asks for.
    pub(super) fn drive_file(&mut self, host: usize) {
        if !self.syncs_when_alone(host) {
            return;
        }
        let (now, is_ill) = (self.now, self.is_ill(host));
        let store = &mut self.shards.stores[host];
        if !is_ill {
            store.end_operations(now);
        }
        store.report_disk(now);
        let (wanted, mut delays) = (store.member.wants_claim().then(|| store.member.copy()), Vec::new());
        if store.syncs.change.map_or(store.files.claim_alone, |(_, claim)| claim) != wanted {
            // A write that is overtaken may reach the disk first.
            let overtaken = store.syncs.change.filter(|_| !is_ill).and_then(|(_, claim)| claim);
            store.files.claim_alone = store.files.claim_alone.or(overtaken);
            let delay = self.rng.random_range(1..=WRITE_MS);
            store.syncs.change = Some((now + delay, wanted));
            store.report_disk(now);
            delays.push(delay);
        }
        let may_sync = store.syncs.sync.is_none() && store.uplink.loading.is_none();
        if store.member.syncs() && may_sync && store.lacks_change() {
            let delay = self.rng.random_range(1..=WRITE_MS);
            store.syncs.sync = Some((now + delay, store.dataset.clone()));
            delays.push(delay);
        }
        delays.into_iter().for_each(|delay| self.tell_engine(host, delay, Event::Orders));
    }

    /// Kills the replicas of a whole shard, and cuts the master's power at any step of losing or regaining them.
    pub(super) fn check_lone_master(&mut self) {
        let host = self.rng.random_range(0..self.hosts.len());
        if !self.is_at_rest() {
            return;
        }
        let (Some(master), mut replicas) = (self.master_of(host), self.shard_hosts(host)) else { return };
        replicas.retain(|other| *other != master);
        let outlives_kill = |other: &usize| self.shards.stores[*other].has_file;
        if !self.syncs_when_alone(master) || !replicas.iter().all(outlives_kill) {
            return;
        }
        let (losses, timeout) = (self.shards.promise.losses, self.plan.node_timeout_ms);
        replicas.iter().for_each(|replica| self.kill(*replica, true));
        let mut crash_after = self.rng.random_range(0..timeout / 2);
        if self.rng.random() {
            self.run_until(self.now + timeout, |_| false);
            replicas.iter().for_each(|replica| self.start(*replica));
            crash_after /= 2;
        } else if self.rng.random() {
            // A random time would hardly ever fall between the record without replicas and the disk's next write.
            self.run_until(self.now + timeout, |world| !world.shards.stores[master].member.has_second_copy());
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
        if self.shards.promise.losses > losses {
            self.checks.break_rule(self.now, format!("the crash of host {master} alone has led to a loss"));
        }
    }
}
