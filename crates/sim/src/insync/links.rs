//! Replication between the nodes, message by message.
//!
//! What one node sends another arrives in order, and waits while the way is cut or the receiver is stopped. A replica does with its
//! log what the real [`decide`] says. It is empty while it loads a snapshot, and cuts its log when it goes back to a fork.

use rand::RngExt;
use redoubt_insync::replace::{Master, Overlap, Own, Verdict, decide};
use redoubt_insync::{Link, Receipt, Terms};

use super::doubts::{Testimony, shared_length};
use super::{Entry, File, Store};
use crate::node::Life;
use crate::time::{MS, SECOND, Us};
use crate::world::{Event, World};

/// The delay before a refused replica connects again.
const RETRY: Us = SECOND;

#[derive(Debug)]
enum Word {
    /// A replica's PSYNC: the length of its log, and the log's last entry.
    Psync(usize, Option<Entry>),
    /// The master's answer to PSYNC: its in-sync terms, its introduction and offset, a snapshot unless the replica may
    /// continue, and its history if the replica has a use for that.
    Accepted(Terms, Master, u64, Option<Vec<Entry>>, Option<Testimony>),
    Stream(Vec<Entry>),
    Ack(Option<Receipt>),
    Closed,
}

#[derive(Debug)]
pub(super) struct Packet {
    at: Us,
    connection: u64,
    word: Word,
}

/// A replica's side of its connection.
#[derive(Debug, Default)]
pub(super) struct Uplink {
    /// The replica's master, and the connection's number.
    to: Option<(usize, u64)>,
    is_up: bool,
    snapshot: Option<Vec<Entry>>,
    /// The time at which the replica reconnects unless it has received something.
    retry_at: Us,
}

/// A master's side of a replica's connection.
#[derive(Debug)]
pub(super) struct Feed {
    connection: u64,
    address: String,
    sent: usize,
    /// Whether the replica has sent an acknowledgement, or is being sent a snapshot.
    is_shown: bool,
    receipt: Option<Receipt>,
}

impl Feed {
    pub(super) fn link(&self) -> Option<Link<'_>> {
        self.is_shown.then_some(Link { address: &self.address, receipt: self.receipt, shares_host: false })
    }
}

impl Store {
    pub(crate) fn is_linked(&self) -> bool {
        self.uplink.is_up
    }

    /// Ends a replica's pause before its next attempt to connect.
    pub(crate) fn hurry(&mut self) {
        if self.uplink.to.is_none() {
            self.uplink.retry_at = 0;
        }
    }
}

impl World {
    fn post(&mut self, from: usize, (to, connection): (usize, u64), word: Word) {
        let lag = if matches!(word, Word::Stream(_)) { self.nodes[to].lag } else { 0 };
        let at = self.now + lag + self.delay(self.host_of_node(from), self.host_of_node(to));
        self.stores[to].inbox.entry(from).or_default().push_back(Packet { at, connection, word });
        self.queue.push(at, Event::Work(to));
    }

    /// Ends a node's connections to its master and its replicas.
    pub fn close_links(&mut self, n: usize) {
        let Some(store) = self.stores.get_mut(n) else { return };
        let feeds =
            std::mem::take(&mut store.feeds).into_iter().map(|(replica, feed)| (replica, feed.connection));
        for other in feeds.chain(std::mem::take(&mut store.uplink).to) {
            self.post(n, other, Word::Closed);
        }
    }

    pub(super) fn feed_replicas(&mut self, n: usize) {
        let Store { feeds, log, .. } = &mut self.stores[n];
        let behind = feeds.iter_mut().filter(|(_, feed)| feed.sent < log.len());
        let news = behind.map(|(to, feed)| {
            ((*to, feed.connection), log[std::mem::replace(&mut feed.sent, log.len())..].to_vec())
        });
        for (to, entries) in news.collect::<Vec<_>>() {
            self.post(n, to, Word::Stream(entries));
        }
    }

    /// The time at which `repl-timeout` expires, counted from now.
    fn link_deadline(&self) -> Us {
        self.now + 6 * self.plan.down_after_ms * MS + self.plan.sync
    }

    /// Makes a node handle the messages that have arrived, and connect to its master if that is due.
    pub(crate) fn work(&mut self, n: usize) {
        let is_ready = |w: &World| w.nodes[n].life == Life::Running && w.now >= w.nodes[n].loading_until;
        if self.stores.is_empty() {
            return;
        }
        if self.nodes[n].life != Life::Dead && self.now >= self.nodes[n].loading_until {
            self.stores[n].finish_start();
        }
        if !is_ready(self) {
            return;
        }
        // A snapshot arrives complete only if the master stayed alive until the transfer ended.
        if let (Some(log), Some(to)) = (self.stores[n].uplink.snapshot.take(), self.stores[n].uplink.to) {
            if self.nodes[to.0].life == Life::Dead {
                self.close_links(n);
            } else {
                self.take_word(n, to, Word::Stream(log));
            }
        }
        for from in 0..self.nodes.len() {
            while is_ready(self)
                && self.routes.is_open(self.host_of_node(from), self.host_of_node(n))
                && let Some(queue) = self.stores[n].inbox.get_mut(&from)
                && queue.front().is_some_and(|packet| packet.at <= self.now)
                && let Some(packet) = queue.pop_front()
            {
                self.take_word(n, (from, packet.connection), packet.word);
                self.settle_store(n);
            }
        }
        if let Some(of) = self.nodes[n].of.filter(|_| self.now >= self.stores[n].uplink.retry_at) {
            self.close_links(n);
            let to = (of, self.promise.fresh_id());
            self.stores[n].uplink =
                Uplink { to: Some(to), retry_at: self.link_deadline(), ..Uplink::default() };
            let log = &self.stores[n].log;
            self.post(n, to, Word::Psync(log.len(), log.last().copied()));
        }
        self.settle_store(n);
    }

    fn take_word(&mut self, n: usize, from: (usize, u64), word: Word) {
        let (deadline, store) = (self.link_deadline(), &mut self.stores[n]);
        let feed = store.feeds.get_mut(&from.0).filter(|feed| feed.connection == from.1);
        match (word, feed) {
            (Word::Psync(length, last), _) => self.attach(n, from, length, last),
            (Word::Ack(receipt), Some(feed)) => (feed.is_shown, feed.receipt) = (true, receipt),
            (Word::Closed, Some(_)) => drop(store.feeds.remove(&from.0)),
            _ if store.uplink.to != Some(from) => {}
            (Word::Accepted(terms, master, offset, snapshot, testimony), _)
                if store.member.greeted(terms) =>
            {
                master.lossless.into_iter().for_each(|lossless| store.member.learn_lossless(lossless));
                store.member.note_master_offset(offset);
                self.settle_doubts(n, testimony.as_ref());
                match snapshot {
                    Some(snapshot) => self.replace_log(n, &master, snapshot),
                    None => self.take_word(n, from, Word::Stream(Vec::new())),
                }
            }
            (Word::Stream(entries), _) => {
                entries.iter().filter_map(|entry| entry.beat).for_each(|beat| store.member.heard(beat));
                store.log.extend(entries);
                (store.uplink.is_up, store.uplink.retry_at) = (true, deadline);
                let receipt = store.member.receipt(store.offset());
                self.post(n, from, Word::Ack(receipt));
            }
            _ => {
                let pause = if store.uplink.is_up { 0 } else { RETRY };
                self.close_links(n);
                self.stores[n].uplink.retry_at = self.now + pause;
            }
        }
    }

    /// Has a replica that cannot continue go back, or load its master's `snapshot`.
    fn replace_log(&mut self, n: usize, master: &Master, snapshot: Vec<Entry>) {
        let Store { log, member, .. } = &self.stores[n];
        let (shared, data_epoch) = (shared_length(log, &snapshot), member.data_epoch());
        let changed_at = log.iter().rposition(|entry| entry.beat.is_none()).map_or(0, |at| at + 1);
        let overlap = Overlap::of_streams(shared, changed_at as u64, log.len() as u64);
        let own =
            Own { data_epoch: member.is_on().then_some(data_epoch), can_go_back: true, ..Own::with(overlap) };
        let (verdict, before_fork) = (decide(&own, master), log[..shared as usize].to_vec());
        if verdict != (Verdict::Copy { keep: true }) {
            self.check_tail(n, &snapshot);
        }
        self.nodes[n].loading_until = self.now + self.rng.random_range(1..=self.plan.sync);
        self.drop_data(n);
        if verdict == Verdict::GoBack {
            self.close_links(n);
            self.stores[n].log = before_fork;
            self.stores[n].member.set_data_epoch(if overlap.has_writes() { 0 } else { data_epoch });
        } else {
            let deadline = self.link_deadline();
            let uplink = &mut self.stores[n].uplink;
            (uplink.snapshot, uplink.retry_at) = (Some(snapshot), deadline);
        }
    }

    /// Drops a replica's data as it begins a full sync.
    pub fn drop_data(&mut self, n: usize) {
        self.promise.dropped.push(self.stores[n].copy());
        self.stores[n].member.replace_copy(self.promise.fresh_copy());
        self.stores[n].member.set_data_epoch(0);
        self.stores[n].recalled = None;
        self.stores[n].log.clear();
        (self.stores[n].synced, self.stores[n].file) = (0, File::default());
        self.trace(|w| format!("{} drops its data for copy {}", w.node_name(n), w.stores[n].member.copy()));
        self.check_members();
    }

    fn attach(&mut self, n: usize, replica: (usize, u64), length: usize, last: Option<Entry>) {
        let testifies = self.pops_in_doubt(replica.0) > 0;
        let (address, store) = (self.node_ip(replica.0), &mut self.stores[n]);
        if (self.nodes[n].of.is_some() && !store.uplink.is_up)
            || self.nodes[n].guarded
            || store.member.is_waiting()
        {
            return self.post(n, replica, Word::Closed);
        }
        let has_stream = !std::mem::take(&mut store.lacks_backlog);
        let continues = has_stream && length > 0 && store.log.get(length - 1) == last.as_ref();
        let sent = if continues { length } else { store.log.len() };
        store.feeds.insert(
            replica.0,
            Feed { connection: replica.1, address, sent, is_shown: !continues, receipt: None },
        );
        let word = Word::Accepted(
            store.member.terms(),
            Master { has_stream, lossless: store.member.vouches_for(), ..Master::default() },
            store.offset(),
            (!continues).then(|| store.log.clone()),
            testifies.then(|| Testimony { log: store.log.clone(), vouched: store.member.vouched() }),
        );
        self.post(n, replica, word);
    }
}
