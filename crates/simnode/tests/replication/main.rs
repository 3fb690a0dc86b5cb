//! Deployments of nodes without any supervisor, on virtual time: replication alone.
//!
//! The network splits what is sent into random pieces, delays it, and breaks connections. Each replica checks at every change
//! that it has the data that its master had. A run is fixed by its seed.

mod differences;
mod returns;
mod schedules;

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redoubt_replication::failover::FailoverRequest;
use redoubt_replication::feed::FeedConfig;
use redoubt_simkit::network::{InOrder, Routes};
use redoubt_simkit::queue::Queue;
use redoubt_simkit::time::{Clock, MS};
use redoubt_simnode::{Config, Data, Datasets, Node, Output, Packet, Persistence, Word};

/// The capabilities that a node lacks which asks for a snapshot on one connection, as Redis does, or as Valkey does.
const DIALECTS: [&[&str]; 3] =
    [&["rdb-channel-repl", "dual-channel"], &["dual-channel"], &["rdb-channel-repl"]];
/// The largest piece in which bytes arrive.
const MOST_BYTES: usize = 400;

enum Event {
    Work(usize),
    Arrive(usize, Packet),
}

/// A connection from a replica to its master.
struct Connection {
    replica: usize,
    master: usize,
    /// The directions towards the replica, and towards the master.
    order: [InOrder; 2],
}

struct World {
    /// The time in milliseconds.
    now: u64,
    rng: StdRng,
    nodes: Vec<Node>,
    /// The lines that each node has logged.
    logs: Vec<Vec<String>>,
    /// The data that each node has set aside last.
    aside: Vec<Option<Data>>,
    /// The nodes that stand still.
    stopped: Vec<usize>,
    routes: Routes,
    max_delay_ms: u64,
    /// Whether to check that two nodes never accept writes at once, and that no write is lost.
    one_writer: bool,
    /// The data after the last write.
    written: Data,
    /// Whether a test changes keys without telling their node, so that a replica may find other counts.
    has_damage: bool,
    connections: BTreeMap<u64, Connection>,
    events: Queue<Event>,
}

fn address(who: usize) -> (String, u16) {
    ("127.0.0.1".into(), who as u16 + 1)
}

impl World {
    fn new(seed: u64, count: usize, feed: &FeedConfig) -> World {
        let (mut rng, datasets, mut nodes) = (StdRng::seed_from_u64(seed), Datasets::default(), Vec::new());
        for who in 0..count {
            let config = Config {
                address: address(who),
                feed: feed.clone(),
                persistence: Persistence::Snapshots,
                lacks: DIALECTS[(seed as usize + who) % 3],
                load: 3_000 * MS,
                ..Config::default()
            };
            let mut node = Node::new(who, config, Clock::showing(0, 0, 0), rng.random(), &datasets);
            node.window = 8_000;
            nodes.push(node);
        }
        let mut world = World {
            now: 0,
            rng,
            nodes,
            logs: vec![Vec::new(); count],
            aside: vec![None; count],
            stopped: Vec::new(),
            routes: Routes::default(),
            max_delay_ms: 20,
            one_writer: false,
            written: Data::default(),
            has_damage: false,
            connections: BTreeMap::new(),
            events: Queue::default(),
        };
        (0..count).for_each(|who| world.start(who));
        world
    }

    fn start(&mut self, who: usize) {
        self.nodes[who].start(self.now * MS, 0);
        self.work(who);
    }

    fn logged(&self, who: usize, part: &str) -> bool {
        self.logs[who].iter().any(|line| line.contains(part))
    }

    /// The nodes that take clients' writes.
    fn writers(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|who| self.nodes[*who].is_master() && !self.nodes[*who].is_paused(0))
    }

    fn follow(&mut self, who: usize, master: usize) {
        self.nodes[who].follow(self.now * MS, address(master), false);
        self.work(who);
    }

    fn promote(&mut self, who: usize) {
        self.nodes[who].promote(self.now * MS);
        self.work(who);
    }

    /// FAILOVER to a given node, or to the first one that catches up.
    fn failover(
        &mut self,
        who: usize,
        target: Option<usize>,
        timeout_ms: u64,
        force: bool,
    ) -> Result<(), &'static str> {
        let request = FailoverRequest { target: target.map(address), timeout_ms, force };
        self.nodes[who].fail_over(self.now * MS, request)?;
        self.work(who);
        Ok(())
    }

    fn abort_failover(&mut self, who: usize) {
        self.nodes[who].abort_failover(self.now * MS);
        self.work(who);
    }

    /// Writes one unit of a few values of `len` bytes to a master, each into a random database.
    fn write(&mut self, who: usize, values: usize, len: usize) {
        assert!(self.writers().any(|writer| writer == who));
        assert!(!self.one_writer || self.nodes[who].data == self.written, "node {who} lacks a write");
        let dbs = Vec::from_iter((0..values).map(|_| self.rng.random_range(0..3)));
        self.nodes[who].change_in(self.now * MS, &dbs, len, |data| data.set(0, data.value(0).grown()));
        self.written = self.nodes[who].data.clone();
        self.work(who);
    }

    fn work(&mut self, who: usize) {
        if self.stopped.contains(&who) {
            return;
        }
        self.nodes[who].work(self.now * MS, |_| true);
        while let Some(output) = self.nodes[who].poll_output() {
            match output {
                Output::Connect((_, port), packet) => self.connect(usize::from(port) - 1, packet),
                Output::Send(to, packet) => self.send(to, packet),
                Output::Replace { had, is_set_aside: true, .. } => self.aside[who] = Some(had),
                Output::Log(line) => self.logs[who].push(line),
                Output::Replace { .. } | Output::Reply(_) | Output::Wake => {}
            }
        }
        assert!(
            self.has_damage || !self.nodes[who].repl.has_other_counts(),
            "node {who} raises a false alarm"
        );
        assert!(!self.one_writer || self.writers().count() <= 1, "two nodes take writes at {}", self.now);
        if let Some(at) = self.nodes[who].next_wake(self.now * MS) {
            self.events.push(at.div_ceil(MS), Event::Work(who));
        }
    }

    fn connect(&mut self, master: usize, packet: Packet) {
        let (replica, number) = (packet.from, packet.connection);
        self.connections.insert(number, Connection { replica, master, order: Default::default() });
        if self.routes.connects(replica, master) {
            self.send(master, packet)
        } else {
            self.break_connection(number)
        }
    }

    /// Sends a packet, split and delayed at random but in order.
    fn send(&mut self, to: usize, Packet { from, connection: number, word }: Packet) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let mut pieces = Vec::new();
        if let Word::Bytes(mut bytes) = word {
            while !bytes.is_empty() {
                let rest = bytes.split_off(self.rng.random_range(1..=MOST_BYTES).min(bytes.len()));
                pieces.push(Word::Bytes(std::mem::replace(&mut bytes, rest)));
            }
        } else {
            pieces.push(word);
        }
        for word in pieces {
            let earliest = self.now + self.rng.random_range(0..=self.max_delay_ms);
            let at = connection.order[usize::from(to == connection.master)].arrival(earliest);
            self.events.push(at, Event::Arrive(to, Packet { from, connection: number, word }));
        }
    }

    /// Breaks a connection in the network: what is on its way is lost, and both ends learn of that.
    fn break_connection(&mut self, number: u64) {
        let Some(Connection { replica, master, .. }) = self.connections.remove(&number) else { return };
        for (from, to) in [(replica, master), (master, replica)] {
            self.nodes[to].post(self.now * MS, Packet { from, connection: number, word: Word::Closed });
            self.events.push(self.now, Event::Work(to));
        }
    }

    fn break_connections(&mut self, is_hit: impl Fn(&Connection) -> bool) {
        let hit = self.connections.iter().filter(|(_, connection)| is_hit(connection));
        Vec::from_iter(hit.map(|(number, _)| *number))
            .into_iter()
            .for_each(|number| self.break_connection(number));
    }

    fn break_link_of(&mut self, replica: usize) {
        self.break_connections(|connection| connection.replica == replica);
    }

    fn isolate(&mut self, who: usize, isolated: bool) {
        self.routes.set_isolated(who, isolated);
        self.break_connections(|connection| {
            isolated && (connection.replica == who || connection.master == who)
        });
    }

    fn run_for(&mut self, ms: u64) {
        let until = self.now + ms;
        (0..self.nodes.len()).for_each(|who| self.work(who));
        while let Some(entry) = self.events.pop_due(until) {
            self.now = entry.at;
            match entry.event {
                Event::Work(who) => self.work(who),
                Event::Arrive(to, packet) if self.connections.contains_key(&packet.connection) => {
                    if let Word::Bytes(bytes) = &packet.word {
                        self.nodes[packet.from].note_delivery(to, packet.connection, bytes.len());
                        self.events.push(self.now, Event::Work(packet.from));
                    }
                    self.nodes[to].post(self.now * MS, packet);
                    self.work(to);
                }
                Event::Arrive(..) => {}
            }
        }
        self.now = until;
    }
}
