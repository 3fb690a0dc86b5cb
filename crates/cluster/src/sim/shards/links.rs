//! Replication between the engines. A packet carries the sender's whole dataset, so a later one makes up for any that a
//! cut has lost, as TCP's repetitions would.

use std::rc::Rc;

use rand::RngExt;
use redoubt_insync::replace::{Master, Overlap, Own, Tenure, Verdict, decide};
use redoubt_insync::{Link, Receipt, Terms};

use super::Event;
use super::promise::Chain;
use super::store::Dataset;
use crate::Ms;
use crate::id::NodeId;
use crate::sim::world::World;

/// The time after which a master repeats what a replica has not acknowledged.
const REPEAT_MS: Ms = 200;
/// The time without a packet after which either side gives a connection up, in node timeouts.
const LINK_TIMEOUTS: Ms = 2;

#[derive(Debug)]
pub(in crate::sim) enum Word {
    /// A replica's handshake: the node that it wants, and the stream that it has.
    Psync(NodeId, Chain),
    /// The master's terms, and unless it refuses: its introduction, its dataset, and the offset that it vouches for.
    Answer(Terms, Option<(Master, Rc<Dataset>, u64)>),
    Stream(Rc<Dataset>),
    Ack(u64, Option<Receipt>),
    Closed,
}

/// A replica's side of its connection.
#[derive(Debug, Default)]
pub(super) struct Uplink {
    /// The master's host, and the connection's number.
    to: Option<(usize, u64)>,
    pub is_up: bool,
    /// The snapshot that is being loaded, and when that ends.
    pub loading: Option<(Rc<Dataset>, Ms)>,
    /// The time at which the replica connects anew unless it has received something.
    pub retry_at: Ms,
    /// When the replica was last in sync, if ever since its start.
    pub heard_at: Option<Ms>,
    /// The stream reaches this replica so much later.
    pub lag_ms: Ms,
    /// The next connection needs a full synchronisation, as after the backlog was overrun.
    pub needs_copy: bool,
}

/// A master's side of a replica's connection.
#[derive(Debug)]
pub(super) struct Feed {
    connection: u64,
    address: String,
    /// The offset that was sent last, and when.
    sent: (u64, Ms),
    /// The offset that was acknowledged last, and when.
    pub acknowledged: (u64, Ms),
    /// Whether the replica has sent an acknowledgement, or is being sent a snapshot.
    is_shown: bool,
    receipt: Option<Receipt>,
}

impl Feed {
    pub fn link(&self) -> Option<Link<'_>> {
        self.is_shown.then_some(Link { address: &self.address, receipt: self.receipt, shares_host: false })
    }
}

impl World {
    fn post(&mut self, from: usize, (to, connection): (usize, u64), word: Word) {
        let lag = if matches!(word, Word::Stream(_)) { self.shards.stores[to].uplink.lag_ms } else { 0 };
        let delay = self.latency() + lag;
        self.tell_engine(to, delay, Event::Packet(from, connection, word));
    }

    /// Ends a node's connections to its master and its replicas.
    pub(super) fn close_links(&mut self, host: usize) {
        let store = &mut self.shards.stores[host];
        let feeds =
            std::mem::take(&mut store.feeds).into_iter().map(|(replica, feed)| (replica, feed.connection));
        (store.uplink.is_up, store.uplink.loading, store.uplink.retry_at) = (false, None, 0);
        for other in feeds.chain(store.uplink.to.take()) {
            self.post(host, other, Word::Closed);
        }
    }

    pub(super) fn feed_replicas(&mut self, host: usize) {
        let (now, store) = (self.now, &mut self.shards.stores[host]);
        let offset = store.dataset.offset();
        let mut due = Vec::new();
        for (to, feed) in &mut store.feeds {
            // An idle master's repetition stands for its PING.
            let pause = if feed.acknowledged.0 < offset { REPEAT_MS } else { 2 * REPEAT_MS };
            if feed.sent.0 < offset || now >= feed.sent.1 + pause {
                feed.sent = (offset, now);
                due.push((*to, feed.connection));
            }
        }
        let dataset = (!due.is_empty()).then(|| Rc::new(store.dataset.clone()));
        for (to, dataset) in due.into_iter().zip(dataset.iter().cycle()) {
            self.post(host, to, Word::Stream(dataset.clone()));
        }
    }

    /// Runs the timers of a node's connections.
    pub(super) fn tend_links(&mut self, host: usize) {
        let (now, timeout) = (self.now, LINK_TIMEOUTS * self.plan.node_timeout_ms);
        let store = &mut self.shards.stores[host];
        store.feeds.retain(|_, feed| now < feed.acknowledged.1 + timeout);
        let Some((node, ip)) = &store.master else { return };
        if let Some(((dataset, _), to)) =
            store.uplink.loading.take_if(|(_, until)| *until <= now).zip(store.uplink.to)
        {
            self.take_stream(host, to, &dataset);
            return self.settle_engine(host);
        }
        if store.uplink.to.is_some() && store.uplink.retry_at == 0 {
            store.uplink.retry_at = now + timeout;
        }
        if now < store.uplink.retry_at {
            return;
        }
        let (node, ip) = (*node, ip.clone());
        let stream = if store.uplink.needs_copy { Chain::default() } else { store.dataset.stream.clone() };
        self.close_links(host);
        let Some(to) = self.host_at(&ip).map(|master| (master, self.fresh_number())) else { return };
        let answers = self.bus(to.0).is_some() && self.reaches_port(host, to.0);
        let uplink = &mut self.shards.stores[host].uplink;
        (uplink.to, uplink.retry_at) =
            (answers.then_some(to), now + if answers { timeout } else { REPEAT_MS });
        if answers {
            self.post(host, to, Word::Psync(node, stream));
        }
    }

    pub(super) fn take_word(&mut self, host: usize, from: (usize, u64), word: Word) {
        let (now, store) = (self.now, &mut self.shards.stores[host]);
        let feed = store.feeds.get_mut(&from.0).filter(|feed| feed.connection == from.1);
        match (word, feed) {
            (Word::Psync(node, stream), _) => self.attach(host, from, node, &stream),
            (Word::Ack(offset, receipt), Some(feed)) if offset >= feed.acknowledged.0 => {
                (feed.acknowledged, feed.is_shown, feed.receipt) = ((offset, now), true, receipt)
            }
            (Word::Closed, Some(_)) => drop(store.feeds.remove(&from.0)),
            (Word::Ack(..), _) => {}
            (Word::Stream(_), _) if store.uplink.to != Some(from) => self.post(host, from, Word::Closed),
            _ if store.uplink.to != Some(from) => {}
            (Word::Stream(dataset), _) => {
                if store.uplink.is_up && dataset.offset() >= store.dataset.offset() {
                    self.take_stream(host, from, &dataset);
                }
            }
            (Word::Answer(terms, Some((master, dataset, vouched))), _) => {
                // A dataset has no past to go back to, and its stream does not tell heartbeats from writes.
                let (stream, member) = (&store.dataset.stream, &mut store.member);
                let overlap =
                    Overlap::of_streams(stream.shared_with(&dataset.stream), stream.len(), stream.len());
                let own =
                    Own { data_epoch: member.is_on().then(|| member.data_epoch()), ..Own::with(overlap) };
                let verdict = decide(&own, &master);
                if matches!(verdict, Verdict::Refuse(_)) || !member.greeted(terms) {
                    return self.connect_later(host);
                }
                master.lossless.into_iter().for_each(|lossless| member.learn_lossless(lossless));
                self.settle_doubts(host, &dataset.stream, vouched);
                match verdict {
                    Verdict::Copy { keep } => self.load_snapshot(host, dataset, keep),
                    _ => self.take_stream(host, from, &dataset),
                }
            }
            (Word::Answer(_, None), _) => self.connect_later(host),
            (Word::Closed, _) => self.close_links(host),
        }
    }

    fn connect_later(&mut self, host: usize) {
        self.close_links(host);
        self.shards.stores[host].uplink.retry_at = self.now + REPEAT_MS;
    }

    /// Drops a replica's data, which a real node sets aside if it is to `keep` them, and begins to load its master's.
    fn load_snapshot(&mut self, host: usize, dataset: Rc<Dataset>, keep: bool) {
        if !keep {
            self.check_tail(host, &dataset);
        }
        self.check_last_copy(host, &dataset);
        self.drop_data(host);
        let until = self.now + self.rng.random_range(1..300);
        let uplink = &mut self.shards.stores[host].uplink;
        (uplink.loading, uplink.needs_copy, uplink.heard_at) = (Some((dataset, until)), false, None);
    }

    fn take_stream(&mut self, host: usize, from: (usize, u64), dataset: &Dataset) {
        let store = &mut self.shards.stores[host];
        store.member.heard(dataset.beat);
        let has_other_records = store.dataset.records != dataset.records;
        store.dataset = dataset.clone();
        // Only a master notes the changes of its keys.
        store.dataset.changed_at.fill(0);
        let uplink = &mut store.uplink;
        (uplink.is_up, uplink.heard_at) = (true, Some(self.now));
        uplink.retry_at = self.now + LINK_TIMEOUTS * self.plan.node_timeout_ms;
        let receipt = store.member.receipt(dataset.offset());
        if has_other_records {
            store.jobs.migrations.load(dataset.records.clone());
            self.with_migrations(host, |migrations, host| migrations.defend(host.bus));
        }
        self.post(host, from, Word::Ack(dataset.offset(), receipt));
    }

    fn attach(&mut self, host: usize, replica: (usize, u64), wanted: NodeId, stream: &Chain) {
        let is_wanted = self.bus(host).is_some_and(|bus| bus.id() == wanted);
        let (address, store) = (self.plan.ip(replica.0), &mut self.shards.stores[host]);
        let terms = store.member.terms();
        if store.master.is_some() && !store.uplink.is_up || store.member.is_waiting() {
            return self.post(host, replica, Word::Answer(terms, None));
        }
        let has_stream = stream.len() > 0 && store.dataset.stream.begins_with(stream);
        // A real replica leaves a stranger before it asks for the stream.
        if is_wanted {
            let (sent, acknowledged) = ((store.dataset.offset(), self.now), (0, self.now));
            let feed = Feed {
                connection: replica.1,
                address,
                sent,
                acknowledged,
                is_shown: !has_stream,
                receipt: None,
            };
            store.feeds.insert(replica.0, feed);
        }
        let tenure = if is_wanted { Tenure::Settled } else { Tenure::Stranger };
        let master = Master { tenure, has_stream, lossless: store.member.vouches_for(), is_waiting: false };
        let word =
            Word::Answer(terms, Some((master, Rc::new(store.dataset.clone()), store.member.vouched())));
        self.post(host, replica, word);
    }

    /// Checks that no client knows of the writes that a node drops without setting them aside (rule 11).
    fn check_tail(&mut self, host: usize, theirs: &Dataset) {
        let own = &self.shards.stores[host].dataset;
        let shared = own.stream.shared_with(&theirs.stream);
        if shared > 0
            && self.shards.told_of.iter().any(|told| told.len() > shared && own.stream.begins_with(told))
        {
            self.checks.break_rule(self.now, format!("host {host} drops an acknowledged write"));
        }
    }

    /// Checks that the last member of a set does not copy a master that lacks acknowledged writes.
    fn check_last_copy(&mut self, host: usize, theirs: &Dataset) {
        let Some(record) = self.newest_record(host).filter(|_| self.is_last_member(host)) else { return };
        let lacks = |key: &usize| !self.shards.promise.is_whole(*key, &theirs.values[*key]);
        let has =
            |key: &usize| self.shards.promise.is_whole(*key, &self.shards.stores[host].dataset.values[*key]);
        if self.keys_in(&record.slots).iter().any(|key| lacks(key) && has(key)) {
            self.checks.break_rule(
                self.now,
                format!("host {host} gave up the last copy for a master that lacks writes"),
            );
        }
    }
}
