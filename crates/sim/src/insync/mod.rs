//! Data nodes that run the real [`Member`], with clients that write and read.
//!
//! Where a plan has an in-sync set, these nodes take the place of the straight lines of `replication`. A node's data are a log, and
//! its offset is the log's length. `links` carries the log to replicas, and `promise` judges every reply that a client gets.
//! Clients try every node that takes itself for a master, whatever the Sentinels say.

mod choice;
mod doubts;
mod file;
mod links;
mod power_cut;
mod promise;
mod start;

use std::collections::{BTreeMap, VecDeque};

pub use file::File;
pub use promise::Promise;
use rand::RngExt;
use redoubt_insync::{
    Beat, CopyId, Facts, Link, Member, Ms, Order, Output, Settings, Sickness, Step, Terms, WAKE,
};
pub use start::Disk;

use super::node::Life;
use super::time::{Clock, MS, SECOND, Us};
use super::world::{Event, World};

/// How long a master that is shutting down waits for a successor.
const HANDOVER: Us = 5 * SECOND;

/// One unit of the replication stream. Ids are unique, so two logs that share an entry share all entries before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    id: u64,
    /// `None` for a write.
    beat: Option<Beat>,
}

/// A node's data and its part in the in-sync set.
#[derive(Debug)]
pub struct Store {
    /// The node's in-sync state machine, the same that real nodes run.
    pub member: Member,
    /// The directives in the node's configuration file.
    pub settings: Settings,
    /// The contents of the disk at the node's next start.
    pub disk: Disk,
    /// Whether the next replica that asks to continue finds its offset no longer in the backlog.
    pub lacks_backlog: bool,
    /// The trouble with the node's host, which outlasts its process. A sick master takes no writes.
    pub sickness: Option<Sickness>,
    /// The syncs and the claim of the append-only file.
    pub file: File,
    log: Vec<Entry>,
    /// The length of the log at the node's last start or sync, which no further power cut takes away.
    synced: usize,
    /// The former copy that the node goes on as once it has loaded its files. Until then it uses a new id.
    recalled: Option<start::Recalled>,
    /// The node's disk has lost acknowledged writes in a reboot that is not confirmed yet.
    has_lied: bool,
    /// The copy id that the node's disk still claims although the data are gone. Only a planted mistake leaves such a
    /// claim.
    false_claim: Option<CopyId>,
    clock: Clock,
    uplink: links::Uplink,
    feeds: BTreeMap<usize, links::Feed>,
    inbox: BTreeMap<usize, VecDeque<links::Packet>>,
    kept: u64,
    /// The replies that are held back, with their stream offsets.
    held: Vec<(u64, promise::Reply)>,
    doubts: Vec<doubts::Doubt>,
    /// With bounded loss: the acknowledged writes that may still be lost, each with its time and its end offset.
    young: VecDeque<(Ms, usize)>,
    /// The deadline of a planned restart, which happens earlier once the node is a replica.
    restarts_at: Option<Us>,
}

impl Store {
    pub fn offset(&self) -> u64 {
        self.log.len() as u64
    }

    /// Records a write. Returns the end offset of the newest write that is now older than `bound_ms`, or 0 if no
    /// further write is.
    fn outgrown(&mut self, now: Ms, bound_ms: Ms) -> usize {
        self.young.push_back((now, self.log.len()));
        let old = self.young.partition_point(|(at, _)| at + bound_ms < now);
        self.young.drain(..old).next_back().map_or(0, |(_, offset)| offset)
    }
}

impl World {
    /// Gives each node its store, if the plan has an in-sync set.
    pub(super) fn make_stores(&mut self) {
        let Some(settings) = self.plan.insync else { return };
        assert_eq!(self.plan.masters, 1, "the promise is kept for one master");
        for n in 0..self.nodes.len() {
            self.stores.push(Store {
                member: Member::new(0, CopyId(0), false, settings, Terms::default()),
                settings,
                disk: Disk::Empty,
                lacks_backlog: false,
                sickness: None,
                file: File::default(),
                log: Vec::new(),
                synced: 0,
                recalled: None,
                has_lied: false,
                false_claim: None,
                clock: Clock::new(self.now, self.rng.random_range(-30_000..=30_000)),
                uplink: links::Uplink::default(),
                feeds: BTreeMap::new(),
                inbox: BTreeMap::new(),
                kept: 0,
                held: Vec::new(),
                doubts: Vec::new(),
                young: VecDeque::new(),
                restarts_at: None,
            });
            self.start_store(n);
            self.queue.push(self.now, Event::Tick(n));
        }
    }

    fn node_ms(&self, n: usize) -> Ms {
        self.stores[n].clock.read_ms(self.now)
    }

    /// Starts a node that takes `loading` to load its files.
    pub fn start_slowly(&mut self, n: usize, loading: Us) {
        self.start_node(n);
        self.nodes[n].loading_until = self.now + loading;
        self.queue.push(self.now + loading, Event::Work(n));
    }

    /// Updates a node's store after the node got another master, or became a master.
    pub(super) fn store_changes_role(&mut self, n: usize) {
        self.close_links(n);
        self.stores[n].young.clear();
        match self.nodes[n].of {
            Some(_) => self.stores[n].member.demoted(),
            None => self.stores[n].member.promoted(),
        }
    }

    /// Handles the order `SLAVEOF INSYNC` on a node.
    pub(super) fn obey(&mut self, n: usize, text: &[u8]) -> Result<(), String> {
        let order = Order::parse(&String::from_utf8_lossy(text)).expect("Sentinels send sound orders");
        let (now, store) = (self.node_ms(n), &mut self.stores[n]);
        let obeyed = store.member.obey(now, store.offset(), &order);
        self.trace(|w| format!("{} is ordered {order}: {obeyed:?}", w.node_name(n)));
        obeyed?;
        match order.step {
            Step::Tell { settings, .. } => {
                self.lift_guard(n);
                if settings.is_on() {
                    self.check_told(order.epoch);
                }
            }
            _ => self.set_role(n, None),
        }
        Ok(())
    }

    /// Restarts a node as `systemctl restart` does with `shutdown-on-sigterm failover`.
    pub fn restart_gently(&mut self, n: usize) {
        self.trace(|w| format!("{} is to restart", w.node_name(n)));
        self.stores[n].restarts_at = Some(self.now + HANDOVER);
        let until = self.nodes[n].of.is_none().then(|| self.node_ms(n) + HANDOVER / MS);
        self.stores[n].member.hand_over(until);
        self.settle_store(n);
    }

    /// Runs a node's timer, one client read and one client write.
    pub(super) fn tick(&mut self, n: usize) {
        let longest = (self.plan.down_after_ms * MS / 16).min(100 * MS);
        self.queue.push(self.now + self.rng.random_range(1..longest), Event::Tick(n));
        if self.nodes[n].life != Life::Running {
            return;
        }
        if self.stores[n].restarts_at.is_some_and(|at| self.now >= at || self.nodes[n].of.is_some()) {
            self.kill_node(n);
            self.start_node(n);
        }
        self.execute(n, false);
        self.work(n);
        // In every third second of a run with faults, a node has only readers, so that none of its own writes holds
        // their replies back.
        let is_quiet = self.plan.rounds > 0 && (self.now / SECOND + n as u64).is_multiple_of(3);
        if !is_quiet && !self.promise.only_reads.contains(&n) {
            self.execute(n, true);
        }
    }

    /// Runs a client's read or write on a node.
    pub fn execute(&mut self, n: usize, writes: bool) {
        let (now, node, store) = (self.node_ms(n), &self.nodes[n], &mut self.stores[n]);
        let is_paused = self.now < node.paused_until && (writes || store.member.has_yielded());
        let is_refused = store.member.may_serve().is_err()
            || (writes && (store.sickness.is_some() || store.member.may_write(|| now).is_err()));
        if node.of.is_some() || node.guarded || self.now < node.loading_until || is_paused || is_refused {
            return;
        }
        if writes {
            store.log.push(Entry { id: self.promise.fresh_id(), beat: None });
        }
        // A plain read is about one of two keys, and a write changes the one that its id names.
        let is_plain_read = !writes && self.plan.has_plain_reads();
        let is_seen = |entry: &Entry| entry.beat.is_none() && (!is_plain_read || entry.id % 2 == now % 2);
        let saw = store.log.iter().rposition(is_seen).map_or(0, |at| at + 1);
        let place = match store.member.replies_wait() {
            true if is_plain_read => store.member.place_of_read(now, store.offset(), saw as u64),
            true => store.member.place_of_reply(now, store.offset()),
            false => 0,
        };
        let reply = match store.member.terms().settings.max_unacknowledged_ms {
            0 => self.promise.reply_from(&store.log, saw, writes),
            bound_ms => promise::Reply::vouching_for(
                if writes { store.outgrown(now, bound_ms.into()) } else { 0 },
                writes,
            ),
        };
        store.held.push((place, reply));
        self.settle_store(n);
    }

    /// Brings a node's state machine up to date and carries out its outputs.
    pub(super) fn settle_store(&mut self, n: usize) {
        if self.stores.is_empty() {
            return;
        }
        if self.plan.min_zones > 1 {
            self.promise.holders.insert(self.stores[n].member.copy(), n);
        }
        self.update_member(n);
        while let Some(output) = self.stores[n].member.poll_output() {
            match output {
                Output::Kept(place) => self.stores[n].kept = place,
                Output::Void => {
                    self.release(n);
                    self.void_replies(n);
                    self.stores[n].kept = 0;
                }
                Output::Beat(beat) => {
                    self.stores[n].log.push(Entry { id: self.promise.fresh_id(), beat: Some(beat) });
                    self.update_member(n);
                }
                Output::Wake => {
                    self.publish(n, &["PUBLISH", "__sentinel__:hello", WAKE].map(Vec::from));
                }
                Output::Adopt(settings) => self.stores[n].settings.serving = settings.serving,
                Output::Notice(text) | Output::Warning(text) => {
                    self.trace(|w| format!("{}: {text}", w.node_name(n)))
                }
            }
        }
        self.feed_replicas(n);
        self.release(n);
        self.settle_doubts(n, None);
    }

    fn update_member(&mut self, n: usize) {
        self.drive_file(n);
        let (now, paused, store) =
            (self.node_ms(n), self.now < self.nodes[n].paused_until, &mut self.stores[n]);
        let links: Vec<Link<'_>> = store.feeds.values().filter_map(links::Feed::link).collect();
        store.member.set_sickness(store.sickness);
        store.member.update(now, &Facts { end: store.log.len() as u64, paused, links: &links });
        self.drive_file(n);
    }

    fn release(&mut self, n: usize) {
        let Store { held, kept, .. } = &mut self.stores[n];
        for (_, reply) in held.extract_if(.., |(place, _)| place <= kept).collect::<Vec<_>>() {
            self.check_reply(n, &reply);
        }
    }
}
