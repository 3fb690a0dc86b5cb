//! The records of the in-sync set on the Sentinels' disks, and the rules that break long before a client can notice:
//!
//! - Each copy of the newest record holds all that clients know.
//! - An epoch has one record.
//! - A master is told only what a majority has had on disk.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_insync::{CopyId, Order, State};
use redoubt_sentinel::core::StateLine;
use redoubt_sentinel::core::insync::{Record, Seat};
use redoubt_simnode::{Chain, Data, Exception, Promise};

use crate::checks::Rule;
use crate::plan::site;
use crate::time::{MS, SECOND};
use crate::world::World;

/// The lag from which a replica in another zone does not displace one in the master's (docs/zones.md).
const LAGGING_MS: u64 = 200;

/// The records, and the orders about them, that have been seen so far.
#[derive(Debug, Default)]
pub struct Records {
    /// The last in-sync order that was sent: by which Sentinel, and to which node.
    pub order: Option<(usize, usize, Order)>,
    /// The reason for which the next records may lose writes. It lasts until all agree.
    pub allowed: Option<Exception>,
    /// The number of times that an operator had to accept a loss.
    pub(super) rescues: u32,
    /// The copies whose files were replaced by a full sync, or damaged.
    pub(super) dropped: Vec<CopyId>,
    pub(super) all: BTreeMap<u64, Record>,
    /// The epochs of the records that may lose writes, and that no master has been told yet.
    pub(super) losses: BTreeMap<u64, Exception>,
    /// The epoch of the last record that a master was told.
    pub(super) told_epoch: u64,
    /// The node that has held each copy.
    pub(super) holders: BTreeMap<CopyId, usize>,
    /// The epoch of the newest record that each Sentinel has had on disk.
    on_disk: BTreeMap<Seat, u64>,
}

/// Reads the Sentinel's seat (its identity in records) and the in-sync record from its file.
fn stored(lines: &[StateLine]) -> Option<(Seat, Record)> {
    let value = |start: &str| lines.iter().find_map(|line| line.text.strip_prefix(start));
    let id = u64::from_str_radix(value("sentinel insync-id m0 ")?, 16).ok()?;
    Some((
        Seat { run_id: value("sentinel myid ")?.into(), id },
        Record::parse(value("sentinel insync-record m0 ")?)?,
    ))
}

impl Records {
    /// The newest in-sync record that any Sentinel's disk has held.
    pub fn newest(&self) -> Option<&Record> {
        self.all.values().next_back()
    }
}

impl World {
    /// Checks that master `n` may acknowledge a write under `min-sync-zones`. Another rule says that all members have it.
    pub(super) fn check_zones(&mut self, n: usize) {
        if self.plan.min_zones < 2 {
            return;
        }
        let Some(set) = self.nodes[n].member().status().set else { return };
        let holders = set.0.iter().filter_map(|copy| self.records.holders.get(copy));
        if BTreeSet::from_iter(holders.map(|holder| self.plan.zone_of(*holder))).len() < 2 {
            self.violated(Rule::TwoZones, format!("{} acknowledges a write in one zone", self.node_name(n)));
        }
    }

    /// Checks that no client knows of the writes that node `n` drops without setting them aside (rule 11).
    pub(super) fn check_drop(&mut self, n: usize, copy: CopyId, had: &Data, by: &Data) {
        let masters = self.servers[n].of.map(|of| self.nodes[of].holds());
        let (members, was_member) =
            (self.members(), self.records.newest().is_some_and(|record| record.has(copy)));
        // A replica that an operator has made a master tells of all that it had. It has to keep those writes itself.
        let is_left_to_set = |changes: &Chain| {
            let has_them = |member: &usize| self.nodes[*member].holds().changes.begins_with(changes);
            self.acts.taken_over.iter().any(|held| held.begins_with(changes))
                || (!was_member && members.iter().any(has_them))
        };
        if let Err(breach) =
            Promise::check_drop(had, by, masters, self.nodes[n].member().terms().epoch, is_left_to_set)
        {
            self.breached(n, breach);
        }
    }

    /// The nodes, dead or alive, that still have a copy of the newest record.
    pub fn members(&self) -> Vec<usize> {
        self.records.newest().map_or_else(Vec::new, |record| self.members_of(record))
    }

    pub(super) fn members_of(&self, record: &Record) -> Vec<usize> {
        let is_member = |n: &usize| self.nodes[*n].copy().is_some_and(|copy| record.has(copy));
        if record.settings.is_on() { (0..self.nodes.len()).filter(is_member).collect() } else { Vec::new() }
    }

    pub(super) fn check_members(&mut self) {
        if !self.records.losses.is_empty() {
            return;
        }
        for n in self.members() {
            let data = self.nodes[n].holds();
            // A member whose disk has lied lacks writes. The replies show whether the leaders make up for that.
            if !self.nodes[n].has_lied() && !self.keys_of(n).all(|key| self.promise.is_whole(key, &data)) {
                let text = format!(
                    "{} is in the newest set, and lacks a write that a client knows of",
                    self.node_name(n)
                );
                self.violated(Rule::Kept, text);
            }
        }
    }

    /// Checks that a node outside of the serving site becomes the master only as a member of the set (rule 14).
    fn check_site(&mut self, record: &Record) {
        if self.plan.line.is_none() || self.records.allowed.is_some() {
            return;
        }
        let Some(&n) = self.records.holders.get(&record.master.copy) else { return };
        let is_left_out = record.settings.serving.leaves_out(site(self.site_of_node(n)));
        let mut earlier = self.records.all.range(..record.epoch).map(|(_, base)| base);
        let was_member = |base: &Record| {
            base.has(record.master.copy) || base.holders().any(|holder| holder.addr == record.master.addr)
        };
        if is_left_out && earlier.clone().next().is_some() && !earlier.any(was_member) {
            self.violated(Rule::Standby, format!("{} stands by, and is made the master", self.node_name(n)));
        }
    }

    /// Checks the in-sync record in a Sentinel's state when that has reached the disk.
    pub(crate) fn check_record(&mut self, lines: &[StateLine]) {
        let Some((seat, record)) = stored(lines) else { return };
        let before = self.records.on_disk.insert(seat, record.epoch);
        if before > Some(record.epoch) {
            self.violated(Rule::Recorded, format!("a Sentinel's record goes back to epoch {}", record.epoch));
        }
        match self.records.all.insert(record.epoch, record.clone()) {
            Some(other) if other != record => {
                self.violated(Rule::Recorded, format!("two records: {other} and {record}"))
            }
            Some(_) => {}
            None => {
                self.trace(|_| format!("a disk has the record {record}"));
                if let Some(why) = self.judge_loss(&record) {
                    self.records.losses.insert(record.epoch, why);
                }
                self.check_site(&record);
                self.check_lasting(&record);
            }
        }
        self.check_members();
    }

    /// Checks that a master may be sent the record of `epoch`.
    pub(super) fn check_told(&mut self, epoch: u64) {
        let have = self
            .records
            .on_disk
            .iter()
            .filter(|(_, newest)| **newest >= epoch)
            .map(|(seat, _)| seat.clone())
            .collect();
        if !self.records.all.get(&epoch).is_some_and(|record| record.is_majority(&have)) {
            self.violated(
                Rule::Recorded,
                format!("a master is told the record of epoch {epoch}, which no majority has"),
            );
        }
    }

    /// The record on a Sentinel's disk.
    pub fn record_of(&self, s: usize) -> Option<Record> {
        stored(&self.sentinels[s].disk).map(|(_, record)| record)
    }

    /// Whether each Sentinel's record lists exactly the Sentinels that exist, apart from those that stand by.
    pub fn all_count(&self) -> bool {
        let files: Vec<(Seat, Record)> =
            self.sentinels.iter().filter_map(|sentinel| stored(&sentinel.disk)).collect();
        let mut seats: BTreeSet<Seat> = files.iter().map(|(seat, _)| seat.clone()).collect();
        seats.retain(|seat| {
            self.sentinels.iter().position(|it| it.id == seat.run_id).is_some_and(|s| self.serves_at(s))
        });
        files.len() == self.sentinels.len()
            && files.iter().all(|(_, record)| record.seats == seats && record.former_seats.is_empty())
    }

    /// Whether a master acknowledges writes, with a full in-sync set where there is one.
    pub(crate) fn serves(&self, n: usize) -> Result<(), String> {
        if self.plan.insync.is_none() {
            return Ok(());
        }
        let (status, settings) = (self.nodes[n].member().status(), self.nodes[n].member().terms().settings);
        let serving = Vec::from_iter((0..self.nodes.len()).filter(|n| self.serves_at(self.host_of_node(*n))));
        let wanted = settings.replicas().min(serving.len() as u32 - 1);
        let is_whole = status.state == State::Serving
            && self.members().iter().all(|member| serving.contains(member))
            && status.set.as_ref().is_some_and(|set| set.replicas() == wanted)
            && self.all_count()
            && self.spans_zones(n);
        let writes = self.now < self.service.written_at + 2 * (SECOND + self.plan.down_after_ms * MS);
        let is_calm = status.wish.is_none() && self.servers.iter().all(|server| server.restarts_at.is_none());
        if (is_whole || (status.state == State::Off && !self.plan.is_automatic())) && writes && is_calm {
            return Ok(());
        }
        Err(format!(
            "node {n} says {status:?}; writes go on: {writes}; all Sentinels count: {}",
            self.all_count()
        ))
    }

    /// Whether the set of master `n` has a replica in another zone, if one there is prompt enough to join.
    fn spans_zones(&self, n: usize) -> bool {
        let is_elsewhere = |other: &usize| self.plan.zone_of(*other) != self.plan.zone_of(n);
        let is_prompt = |other: &usize| self.nodes[*other].lag + 2 * self.plan.delay.1 < LAGGING_MS * MS;
        self.members().iter().any(is_elsewhere)
            || !(0..self.nodes.len()).filter(is_prompt).any(|other| is_elsewhere(&other))
    }
}
