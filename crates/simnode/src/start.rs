//! The end of a node's process, and its start. The real [`start::judge`] and [`start::conclude`] decide what the node is then.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redoubt_insync::start::{self, Claimed, Evidence, OnDamage, Repair};
use redoubt_insync::{CopyId, Member, Mistake};
use redoubt_replication::fork::Fork;
use redoubt_replication::recorder::Recorder;
use redoubt_replication::refill::Refill;
use redoubt_replication::role::{Directives, Replication};
use redoubt_simkit::time::Us;

use crate::syncing::open_claim;
use crate::{Damage, Data, Node, Persistence, Point, Word};

/// A load, during which a node serves nobody.
#[derive(Debug)]
pub(crate) enum Load {
    /// The node's own files, at its start.
    Files(Box<Evidence>),
    /// The append-only file up to a fork, where the stream has selected this database.
    Fork(Fork, u32),
    /// A master's snapshot.
    Snapshot(Data, u32),
}

impl Node {
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    pub(crate) fn is_loading_files(&self) -> bool {
        matches!(self.load, Some((_, Load::Files(_))))
    }

    fn has_loaded(&self) -> bool {
        self.is_running && !self.is_loading_files()
    }

    /// The copy that the node holds, in memory or in its files, unless it would start as a new one.
    pub fn copy(&self) -> Option<CopyId> {
        if self.has_loaded() { Some(self.member().copy()) } else { self.disk.copy(&self.config) }
    }

    /// The data that the node holds, in memory or in its files.
    pub fn holds(&self) -> Data {
        if self.has_loaded() { self.data.clone() } else { self.disk.load(&self.config).0.data }
    }

    /// Whether only the disk of a host that has booted vouches for the node's copy.
    pub fn has_rebooted(&self) -> bool {
        if self.has_loaded() { self.member().has_rebooted() } else { self.disk.has_rebooted }
    }

    /// Whether the node passes for a copy whose writes its disk has lost.
    pub fn has_lied(&self) -> bool {
        self.disk.has_lied
    }

    /// Ends the process at once. Its peers hear of that if its kernel `closes` its connections.
    pub fn kill(&mut self, now: Us, closes: bool) {
        if !self.is_running {
            return;
        }
        self.now = now;
        if self.has_loaded() {
            self.keep_files();
            if let Some((_, claimed)) = self.syncing.claiming
                && !self.disk.is_stuck
                && self.sickness.is_none()
                && self.rng.random()
            {
                self.disk.claim = claimed.map(open_claim);
            }
            (self.disk.mark, self.disk.has_rebooted) = (self.mark(), self.member().has_rebooted());
            self.disk.truncate(self.disk.written);
        }
        if closes {
            for connection in [self.feeding.connections(), self.following.connections()].concat() {
                self.send(connection, Word::Closed);
            }
        }
        (self.is_running, self.load, self.paused_until) = (false, None, 0);
        (self.feeding, self.following, self.waiting, self.syncing) = Default::default();
    }

    /// Ends the process as SHUTDOWN does: it saves, and its claim names the length of the file.
    pub fn shut_down(&mut self, now: Us) {
        let saves = self.has_loaded() && !self.is_loading() && !self.syncing.is_stale && !self.disk.is_stuck;
        let claim = Claimed { is_open_ended: false, ..open_claim(self.member().copy()) };
        if saves {
            self.save();
        }
        self.kill(now, true);
        if saves && self.sickness.is_none() && self.member().is_on() && !self.member().has_rebooted() {
            self.disk.claim = Some(claim);
        }
    }

    /// Cuts the power of a host whose process has ended. The file loses the changes that were not synced, unless by luck it
    /// `keeps_some`.
    pub fn cut_power(&mut self, keeps_some: bool) {
        assert!(!self.is_running, "a process outlives its machine");
        let disk = &mut self.disk;
        let len = if keeps_some { self.rng.random_range(disk.synced..=disk.written) } else { disk.synced };
        let len = disk.hole.take().map_or(len, |hole| hole.min(len));
        disk.truncate(len);
        (disk.synced, disk.has_rebooted) = (disk.written, true);
        // The mark's page may have reached the disk at any time before.
        let end = disk.point_before_end(0).place();
        disk.mark = disk.mark.zip(end).map(|(mark, written)| start::Proof { written, ..mark });
    }

    /// Starts the process, which takes `loading` to load its files.
    pub fn start(&mut self, now: Us, loading: Us) {
        assert!(!self.is_running, "a node is started twice");
        (self.now, self.is_running, self.was_linked) = (now, true, false);
        let plan = loop {
            match start::judge(&self.disk.evidence(&self.config)) {
                // The node exits. A person removes the damaged file, or cuts it off.
                Err(start::MayHaveSet) => self.remove_damaged_memory(),
                Ok(plan) if plan.on_damage != OnDamage::Heal && self.disk.flaw.is_some() => {
                    self.disk.suffer(Damage::Snapshot(self.disk.load(&self.config).0));
                }
                Ok(plan) => break plan,
            }
        };
        let found = self.disk.evidence(&self.config);
        if self.disk.is_memory_damaged {
            self.remove_damaged_memory();
        }
        if plan.ends_claim {
            self.disk.claim = None;
        }
        if self.disk.points.is_empty() {
            self.disk.begin_with(Point::default());
            self.disk.is_snapshot = self.config.persistence == Persistence::Snapshots;
        }

        let (now_ms, config) = (self.now_ms(), &self.config);
        let link = config.master.clone().map(|master| config.link(master));
        let directives = Directives { feed: config.feed.clone(), link };
        let mut repl = Replication::new(now_ms, directives, StdRng::from_rng(&mut self.rng));
        repl.plant(config.replication_mistake);
        let copy = repl.feed.insync.copy();
        repl.feed.insync = Member::new(now_ms, copy, found.is_master, config.insync, found.terms());
        repl.feed.insync.set_zone(&config.zone, config.min_zones);
        if found.memory == start::File::Damaged {
            repl.feed.insync.doubt_membership();
        }
        if found.is_restore {
            repl.declare_restore();
        }
        if plan.is_guarded {
            repl.feed.set_guard();
        }
        repl.load_from_start();
        (self.repl, self.data, self.recorder) = (repl, Data::default(), Recorder::default());
        self.load = Some((now + loading, Load::Files(Box::new(found))));
        // A node that keeps its id could not even take the one of its files.
        if let Some(mistake) = self.config.member_mistake.filter(|mistake| *mistake != Mistake::KeepsItsId) {
            self.repl.feed.insync.plant(mistake);
        }
    }

    fn remove_damaged_memory(&mut self) {
        self.disk.suffer(Damage::NoMemory);
        self.disk.is_memory_damaged = false;
    }

    /// Ends the node's load, if that is due.
    pub(crate) fn finish_load(&mut self) {
        match self.load.take_if(|(until, _)| *until <= self.now) {
            None => {}
            Some((_, Load::Files(found))) => self.finish_start(&found),
            Some((_, Load::Snapshot(data, db))) => self.finish_loading_snapshot(data, db),
            Some((_, Load::Fork(fork, db))) => {
                self.repl.arrive_at(fork, db);
                self.repl.follow_from_start(self.now_ms());
            }
        }
    }

    fn finish_start(&mut self, found: &Evidence) {
        let (end, loaded) = self.disk.load(&self.config);
        if self.disk.has_sentinels {
            self.repl.note_sentinel();
        }
        if let Some(followed) = self.disk.followed.clone() {
            self.repl.recall_followed(followed);
        }
        let at = end.at().filter(|_| loaded.end.is_some());
        if let Some((replid, offset)) = at {
            self.restore_history(&end, replid, offset);
        }
        let start = start::conclude(found, &loaded);
        if start.ends_claim {
            self.disk.claim = None;
        }
        let past = self.disk.notes.last();
        (self.recorder, _) = Recorder::recall(&mut self.repl, start, found.terms(), past, at);
        if self.config.member_mistake == Some(Mistake::KeepsItsId) {
            self.repl.feed.insync.plant(Mistake::KeepsItsId);
        }

        self.syncing.is_stale = found.is_restore || start.repair == Repair::KeepDamagedFiles;
        if self.config.member_mistake != Some(Mistake::ForgetsFailedSync) {
            // The start syncs the file, and writes a new base if it finds the note of a failed sync.
            self.disk.hole = None;
        }
        (self.disk.synced, self.disk.is_restore) = (self.disk.written, false);
        self.data = end.data;
        if self.data.is_empty() {
            self.repl.feed.note_empty_start();
        }
        self.repl.follow_from_start(self.now_ms());
    }

    /// Lets the node continue the history in which its files `end`.
    fn restore_history(&mut self, end: &Point, replid: redoubt_replication::lineage::ReplId, offset: u64) {
        if self.is_master() {
            self.repl.restore_master(replid, offset, end.db);
            if self.config.rejoin_guard && !self.repl.was_told_at_start() {
                self.repl.feed.set_guard();
            }
        } else {
            self.repl.restore_replica(replid, offset, end.db);
        }
        self.repl.recall_last_change((replid, offset), end.changed_at);
        if self.disk.is_snapshot || self.disk.flaw.is_some() {
            return;
        }
        let known = self.disk.points.iter().rposition(|point| point.replid.is_none()).map_or(0, |at| at + 1);
        let [base, changes @ ..] = &self.disk.points[known..] else { return };
        let mut refill = Refill::at(base.offset);
        for point in changes {
            refill.push(point.offset - point.unit.len() as u64, &point.unit);
        }
        if let Some(refill) = refill.ending_at(offset) {
            self.repl.feed.set_refill(refill);
        }
    }
}
