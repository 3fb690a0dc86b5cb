//! The promise as an invariant: the deployment answers like one server that forgets nothing.
//!
//! A reply tells its client of all writes in the node's log, or for a plain read of those up to its key's last.
//! So all replies have to tell of one history, and each of at least as
//! much as any reply had told before its command ran. That excludes a lost write, a read of a value that is lost, and a stale read.
//! With bounded loss only the reply to a write tells anything: of the writes that are older than the bound.
//!
//! Three rules are checked besides, since they break long before a client can notice: each copy of the newest record holds that
//! history, an epoch has one record, and a master is told only what a majority has had on disk.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_insync::{CopyId, Order, State};
use redoubt_sentinel::core::StateLine;
use redoubt_sentinel::core::insync::{Record, Seat};

use super::Entry;
use crate::checks::Rule;
use crate::plan::site;
use crate::time::{MS, SECOND, Us};
use crate::world::World;

/// The lag from which a replica in another zone does not displace one in the master's (docs/zones.md).
const LAGGING_MS: u64 = 200;

/// The replies and disk states seen so far, on which the guarantee of no lost writes is checked.
#[derive(Debug, Default)]
pub struct Promise {
    /// Whether an operator has waived the guarantee of no lost writes.
    pub is_waived: bool,
    /// The nodes whose clients do not write.
    pub only_reads: Vec<usize>,
    /// The copies whose files were replaced by a full sync, or damaged.
    pub dropped: Vec<CopyId>,
    /// The time of the last acknowledged write.
    pub written_at: Us,
    /// The node that has acknowledged the last write.
    pub written_by: usize,
    /// The time of the last write that each of two sites has acknowledged.
    pub written_by_site: [Us; 2],
    /// The longest time without an acknowledged write.
    pub longest_pause: Us,
    /// How many replies were UNCOMMITTED.
    pub uncommitted: usize,
    /// How many pops were answered after their master's term had ended.
    pub late_replies: usize,
    /// The ids of the pops that their nodes have taken for lost.
    pub given_up: BTreeSet<u64>,
    /// The last in-sync order that was sent: by which Sentinel, and to which node.
    pub order: Option<(usize, usize, Order)>,
    pub(super) history: Vec<Entry>,
    /// The ids of the last writes that replies have told of, also after the guarantee was waived. Each has the earliest epoch
    /// of a node that told of it.
    told_of: BTreeMap<u64, u64>,
    /// The ids of the entries that each node's file has lacked at a start, although the node had received them.
    pub(super) unsynced: BTreeMap<usize, BTreeSet<u64>>,
    /// The epoch of the last record that a master was told.
    pub(super) told_epoch: u64,
    pub(super) records: BTreeMap<u64, Record>,
    /// The epoch of the newest record that each Sentinel has had on disk.
    on_disk: BTreeMap<Seat, u64>,
    /// The node that has held each copy.
    pub(super) holders: BTreeMap<CopyId, usize>,
    ids: u64,
}

/// A node's reply that has not been sent to its client yet.
#[derive(Debug)]
pub(super) struct Reply {
    is_write: bool,
    /// The length of the log up to the last write that matters, as the command saw it.
    saw: usize,
    /// Whether the node's log lacked a write that a client already knew of when the command ran.
    is_behind: bool,
    /// Whether a recovery has given up the last write that the command saw, while the reply was on its way.
    is_given_up: bool,
}

impl Reply {
    /// The length of the log after the command, if that is a write.
    pub(super) fn written(&self) -> Option<usize> {
        (self.is_write && self.saw > 0).then_some(self.saw)
    }

    /// Notes that a recovery has given up the writes that the node's log lacked when the command ran.
    pub(super) fn excuse_lost_writes(&mut self) {
        self.is_behind = false;
    }

    /// Notes that a recovery has given up some entries of the `log` from which this reply was made.
    pub(super) fn give_up_if(&mut self, log: &[Entry], is_lost: impl Fn(&Entry) -> bool) {
        self.is_given_up |= !self.is_behind && log[..self.saw].last().is_some_and(is_lost);
    }

    /// A reply that promises only the first `saw` entries of the log.
    pub(super) fn vouching_for(saw: usize, is_write: bool) -> Reply {
        Reply { is_write, saw, is_behind: false, is_given_up: false }
    }
}

pub(super) fn begins_with(log: &[Entry], start: &[Entry]) -> bool {
    log.get(..start.len()).is_some_and(|part| part.last() == start.last())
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

impl Promise {
    pub(super) fn fresh_id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    /// The id of a copy that continues no file.
    pub(super) fn fresh_copy(&mut self) -> CopyId {
        CopyId(self.fresh_id() << 32)
    }

    pub(super) fn reply_from(&self, log: &[Entry], saw: usize, is_write: bool) -> Reply {
        Reply { is_write, saw, is_behind: !begins_with(log, &self.history), is_given_up: false }
    }

    /// Forgets all records, and ends the guarantee of no lost writes.
    pub(crate) fn forget_records(&mut self) {
        self.records.clear();
        self.is_waived = true;
    }

    /// The newest in-sync record that any Sentinel's disk has held.
    pub fn newest(&self) -> Option<&Record> {
        self.records.values().next_back()
    }
}

impl World {
    /// Checks a reply that a client gets from node `n`.
    pub(super) fn check_reply(&mut self, n: usize, reply: &Reply) {
        if reply.is_write {
            let promise = &mut self.promise;
            let pause = self.now - std::mem::replace(&mut promise.written_at, self.now);
            (promise.longest_pause, promise.written_by) = (promise.longest_pause.max(pause), n);
            self.check_zones(n);
            self.promise.written_by_site[self.site_of_node(n)] = self.now;
        }
        self.check_history(n, None, reply);
    }

    /// Checks that master `n` may acknowledge a write under `min-sync-zones`. Another rule says that all members have it.
    fn check_zones(&mut self, n: usize) {
        if self.plan.min_zones < 2 {
            return;
        }
        let Some(set) = self.stores[n].member.status().set else { return };
        let holders = set.0.iter().filter_map(|copy| self.promise.holders.get(copy));
        if BTreeSet::from_iter(holders.map(|holder| self.plan.zone_of(*holder))).len() < 2 {
            self.violated(Rule::TwoZones, format!("{} acknowledges a write in one zone", self.node_name(n)));
        }
    }

    /// Checks that a reply of node `n` fits the one history. It was made from the node's log, or from its `former` one.
    pub(super) fn check_history(&mut self, n: usize, former: Option<&[Entry]>, reply: &Reply) {
        let (promise, saw) = (&mut self.promise, &former.unwrap_or(&self.stores[n].log)[..reply.saw]);
        if let Some(entry) = saw.last() {
            let epoch = self.stores[n].member.terms().epoch;
            let earliest = promise.told_of.entry(entry.id).or_insert(epoch);
            *earliest = epoch.min(*earliest);
        }
        if promise.is_waived {
            return promise.history.clear();
        }
        if reply.is_given_up {
            return;
        }
        if begins_with(saw, &promise.history) {
            let news = &saw[promise.history.len()..];
            promise.history.extend(news);
            if news.iter().any(|entry| promise.given_up.contains(&entry.id)) {
                self.violated(Rule::Kept, "a pop is kept, although its reply was given up as lost".into());
            }
        } else if !begins_with(&promise.history, saw) {
            self.violated(
                Rule::Kept,
                format!("{} answers without a write that a client knows of", self.node_name(n)),
            );
        } else if reply.is_behind && promise.newest().is_some() {
            // Without an in-sync set, reads may be stale: a master that hands over answers them until it is demoted.
            self.violated(Rule::Fresh, format!("{} answers a read with an old value", self.node_name(n)));
        }
        self.check_members();
    }

    /// Notes that node `n` has failed the reply to a pop because it knows the pop to be lost.
    pub(super) fn give_up(&mut self, n: usize, pop: Entry) {
        self.promise.uncommitted += 1;
        self.promise.given_up.insert(pop.id);
        if self.promise.history.contains(&pop) {
            self.violated(
                Rule::Kept,
                format!("{} gives up the reply to a pop that is kept", self.node_name(n)),
            );
        }
    }

    /// Checks that no client knows of the writes that node `n` drops without setting them aside (rule 11). The node cannot
    /// know that a later master than its own has told of one. It may drop that write if it is outside of the newest set, and a
    /// member has the write.
    pub(super) fn check_tail(&mut self, n: usize, of_master: &[Entry]) {
        let (log, epoch) = (&self.stores[n].log, self.stores[n].member.terms().epoch);
        let shared = log.iter().zip(of_master).take_while(|(own, other)| own == other).count();
        let members = self.members();
        let is_left_to_set = |entry: &Entry| {
            !members.contains(&n) && members.iter().any(|member| self.stores[*member].log.contains(entry))
        };
        let is_needed = |entry: &Entry| {
            self.promise.told_of.get(&entry.id).is_some_and(|told| *told <= epoch || !is_left_to_set(entry))
        };
        if shared > 0 && log[shared..].iter().any(is_needed) {
            self.violated(Rule::Kept, format!("{} drops a write that a client knows of", self.node_name(n)));
        }
    }

    /// The nodes, dead or alive, that still have a copy of the newest record.
    pub fn members(&self) -> Vec<usize> {
        self.promise.newest().map_or_else(Vec::new, |record| self.members_of(record))
    }

    fn members_of(&self, record: &Record) -> Vec<usize> {
        let is_member = |n: &usize| record.settings.is_on() && record.has(self.stores[*n].copy());
        (0..self.stores.len()).filter(is_member).collect()
    }

    pub(super) fn check_members(&mut self) {
        // A member whose disk has lied lacks writes. The replies show whether the leaders make up for that.
        let is_trusted = |n: &usize| {
            !(self.promise.is_waived || self.stores[*n].has_lied && self.stores[*n].rests_on_disk())
        };
        let lacks = |n: &usize| is_trusted(n) && !begins_with(&self.stores[*n].log, &self.promise.history);
        if let Some(n) = self.members().into_iter().find(lacks) {
            self.violated(
                Rule::Kept,
                format!(
                    "{} is in the newest set, and lacks a write that a client knows of",
                    self.node_name(n)
                ),
            );
        }
    }

    /// Checks that a node outside of the serving site becomes the master only as a member of the set (rule 14).
    fn check_site(&mut self, record: &Record) {
        let holder = self.stores.iter().position(|store| store.copy() == record.master.copy);
        let Some(n) = holder.filter(|_| self.plan.line.is_some() && !self.promise.is_waived) else { return };
        let is_left_out = record.settings.serving.leaves_out(site(self.site_of_node(n)));
        let mut earlier = self.promise.records.range(..record.epoch).map(|(_, base)| base);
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
        let before = self.promise.on_disk.insert(seat, record.epoch);
        if before > Some(record.epoch) {
            self.violated(Rule::Recorded, format!("a Sentinel's record goes back to epoch {}", record.epoch));
        }
        match self.promise.records.insert(record.epoch, record.clone()) {
            Some(other) if other != record => {
                self.violated(Rule::Recorded, format!("two records: {other} and {record}"))
            }
            Some(_) => {}
            None => {
                self.trace(|_| format!("a disk has the record {record}"));
                self.check_recovery(&record);
                self.check_site(&record);
            }
        }
        self.check_members();
    }

    /// Checks that a master may be sent the record of `epoch`.
    pub(super) fn check_told(&mut self, epoch: u64) {
        self.promise.told_epoch = self.promise.told_epoch.max(epoch);
        let have = self
            .promise
            .on_disk
            .iter()
            .filter(|(_, newest)| **newest >= epoch)
            .map(|(seat, _)| seat.clone())
            .collect();
        if !self.promise.records.get(&epoch).is_some_and(|record| record.is_majority(&have)) {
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
        let Some(store) = self.stores.get(n) else { return Ok(()) };
        let (status, settings) = (store.member.status(), store.member.terms().settings);
        let serving = Vec::from_iter((0..self.nodes.len()).filter(|n| self.serves_at(self.host_of_node(*n))));
        let wanted = settings.replicas().min(serving.len() as u32 - 1);
        let is_whole = status.state == State::Serving
            && self.members().iter().all(|member| serving.contains(member))
            && status.set.as_ref().is_some_and(|set| set.replicas() == wanted)
            && self.all_count()
            && self.spans_zones(n);
        let writes = self.now < self.promise.written_at + 2 * (SECOND + self.plan.down_after_ms * MS);
        let is_calm = status.wish.is_none() && self.stores.iter().all(|store| store.restarts_at.is_none());
        if (is_whole || status.state == State::Off) && writes && is_calm {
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

    /// Whether a person has to decide, because a member's file was replaced by a full sync or damaged, and then the
    /// other members lost their power before the record had dropped it.
    pub(crate) fn lacks_a_dropped_file(&self) -> bool {
        let names_one = |record: &Record| self.promise.dropped.iter().any(|copy| record.has(*copy));
        self.needs_rescue() && self.promise.newest().is_some_and(names_one)
    }

    /// Whether no copy of the in-sync set is left, and the Sentinels may not go on by themselves.
    fn needs_rescue(&self) -> bool {
        let is_stuck = |record: &Record| {
            self.members_of(record).is_empty() && !(self.plan.recovers && self.files_of(record).is_some())
        };
        // The newest record may have been only in a file that is lost.
        let kept =
            (0..self.sentinels.len()).filter_map(|s| self.record_of(s)).max_by_key(|record| record.epoch);
        kept.as_ref().or(self.promise.newest()).is_some_and(is_stuck)
    }

    /// Makes an operator accept the loss of writes if, and only if, nothing else helps.
    pub(crate) fn rescue(&mut self) {
        if self.needs_rescue() {
            self.trace(|_| "an operator accepts the loss".into());
            self.promise.is_waived = true;
            self.command(0, &["SENTINEL", "FAILOVER", "m0", "ACCEPT-LOSS"]);
        }
    }
}
