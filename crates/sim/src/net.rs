//! The simulated network: routes between hosts, connections, and the delivery of messages.
//!
//! A connection behaves as TCP does. What is sent arrives in order and once, or the connection ends; a lost packet
//! delays what follows it. Where the path is cut, packets wait to be sent again; neither end is notified. A process
//! that is gone refuses connections and resets those it had, if its host is there to do so; a stopped one has its
//! connections accepted by its kernel and stays silent. What a client sent before it closed may still arrive.

use std::collections::VecDeque;

use rand::RngExt;
use redoubt_sentinel::core::link::ConnId;
use redoubt_sentinel::core::value::Value;
/// A machine with one process. Sentinels come first, then the nodes.
pub use redoubt_simkit::network::Host;
use redoubt_simkit::network::InOrder;

use super::time::{SECOND, Us};
use super::world::{Event, World};

/// A command with its arguments.
pub type Command = Vec<Vec<u8>>;

/// The maximum delay before stalled packets are retransmitted once a path opens.
const RETRANSMIT_MAX: Us = SECOND;

/// The id of a connection; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnKey {
    index: u32,
    generation: u32,
}

impl ConnKey {
    /// The connection's key as one number.
    pub fn number(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.index)
    }

    /// Rebuilds a connection's key from what `number` returned.
    pub fn of_number(number: u64) -> Self {
        ConnKey { index: number as u32, generation: (number >> 32) as u32 }
    }
}

/// A direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// The direction away from the Sentinel that connected.
    Out,
    /// The direction back to the Sentinel that connected.
    Back,
}

/// A message on a connection.
#[derive(Debug)]
pub enum Message {
    /// Commands that were sent in one write.
    Commands(Vec<Command>),
    /// The connection is established.
    Connected,
    /// The host is up, but nothing listens on the port.
    Refused,
    /// A reply or a published message.
    Reply(Value),
    /// The answer to IS-MASTER-DOWN-BY-ADDR about the master with this number.
    Answer(usize, Value),
    /// The connection has ended.
    End,
}

/// One direction of a connection: the messages in flight, oldest first.
#[derive(Debug, Default)]
pub struct Pipe {
    queue: VecDeque<Message>,
    order: InOrder,
    /// The number of messages that found the path cut and wait to be retransmitted.
    stalled: usize,
    /// The number of messages that wait in the receiver's kernel, since its process does not run.
    arrived: usize,
}

impl Pipe {
    fn clear(&mut self) {
        self.queue.clear();
        self.stalled = 0;
        self.arrived = 0;
    }
}

/// A connection that a Sentinel made.
#[derive(Debug)]
pub struct Conn {
    generation: u32,
    /// The Sentinel that made the connection.
    pub sentinel: usize,
    /// The id by which the connecting Sentinel knows the connection.
    pub id: ConnId,
    /// The destination host.
    pub to: Host,
    /// Whether the Sentinel's end is still open.
    pub client: bool,
    /// Whether the server's end is open.
    pub server: bool,
    /// Whether the Sentinel's driver watches the host at the other end.
    pub is_watched: bool,
    out: Pipe,
    back: Pipe,
    /// The server's state for this client.
    pub session: Session,
}

/// The server's side of a connection.
#[derive(Debug, Default)]
pub struct Session {
    /// The commands of an open MULTI.
    pub queued: Option<Vec<Command>>,
    /// Whether a command in MULTI was refused, so that the transaction will not be executed.
    pub aborted: bool,
    /// Whether the client is subscribed to the hello channel.
    pub subscribed: bool,
    /// The command to which a Sentinel still owes a reply; later commands wait.
    pub asked: Option<Asked>,
    /// The commands that wait for the reply that the Sentinel still owes.
    pub waiting: VecDeque<Command>,
    /// The places of the votes that a Sentinel holds, and the replies behind them.
    pub unsent: VecDeque<(Asked, Option<Value>)>,
}

/// A command that a Sentinel is busy with.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    /// The master that the command asks about, if it is IS-MASTER-DOWN-BY-ADDR.
    pub about: Option<usize>,
}

/// All connections.
#[derive(Debug, Default)]
pub struct Conns {
    slots: Vec<Conn>,
    free: Vec<u32>,
}

impl Conns {
    /// A connection, unless it is gone.
    pub fn get(&self, key: ConnKey) -> Option<&Conn> {
        self.slots.get(key.index as usize).filter(|c| c.generation == key.generation)
    }

    /// A mutable reference to a connection, unless it is gone.
    pub fn get_mut(&mut self, key: ConnKey) -> Option<&mut Conn> {
        self.slots.get_mut(key.index as usize).filter(|c| c.generation == key.generation)
    }

    fn add(&mut self, sentinel: usize, id: ConnId, to: Host) -> ConnKey {
        let fresh = |generation| Conn {
            generation,
            sentinel,
            id,
            to,
            client: true,
            server: false,
            is_watched: false,
            out: Pipe::default(),
            back: Pipe::default(),
            session: Session::default(),
        };
        match self.free.pop() {
            Some(index) => {
                let slot = &mut self.slots[index as usize];
                *slot = fresh(slot.generation);
                ConnKey { index, generation: slot.generation }
            }
            None => {
                self.slots.push(fresh(1));
                ConnKey { index: self.slots.len() as u32 - 1, generation: 1 }
            }
        }
    }

    fn keys(&self) -> Vec<ConnKey> {
        let key = |(index, c): (usize, &Conn)| ConnKey { index: index as u32, generation: c.generation };
        self.slots.iter().enumerate().filter(|(_, c)| c.client || c.server).map(key).collect()
    }
}

impl World {
    /// The delay of a message from one host to another.
    pub(super) fn delay(&mut self, from: Host, to: Host) -> Us {
        let (least, most) = self.plan.delay;
        let mut delay = self.rng.random_range(least..=most) + self.routes.extra_delay(from, to);
        if self.plan.site_of(from) != self.plan.site_of(to) {
            delay += self.plan.line.unwrap_or(0);
        }
        if self.loss > 0 {
            let mut again = self.plan.retransmit;
            while self.rng.random_range(0..10_000) < self.loss && again < 8 * SECOND {
                delay += again;
                again *= 2;
            }
        }
        delay
    }

    /// Starts a Sentinel's attempt to connect to a host.
    pub(super) fn connect_to(&mut self, s: usize, id: ConnId, to: Host) {
        let key = self.conns.add(s, id, to);
        self.sentinels[s].conns.insert(id, key);
        let at = self.now + self.delay(s, to);
        self.queue.push(at, Event::Syn(key));
    }

    /// Fails a Sentinel's attempt to connect before anything is sent.
    pub(super) fn fail_to_connect(&mut self, s: usize, id: ConnId) {
        let key = self.conns.add(s, id, s);
        self.sentinels[s].conns.insert(id, key);
        self.transmit(key, Way::Back, Message::End);
    }

    /// Delivers a connection's SYN, or loses it so that it is sent again.
    pub(super) fn syn(&mut self, key: ConnKey) {
        let Some(conn) = self.conns.get(key) else { return };
        let (from, to) = (conn.sentinel, conn.to);
        if !self.routes.connects(from, to) {
            return self.queue.push(self.now + SECOND, Event::Syn(key));
        }
        if self.listens(to)
            && !self.rejecting.contains(&to)
            && let Some(conn) = self.conns.get_mut(key)
        {
            conn.server = true;
            self.accepted[to].push(key);
            self.transmit(key, Way::Back, Message::Connected);
        } else {
            self.transmit(key, Way::Back, Message::Refused);
        }
    }

    /// Sends a message in one direction of a connection.
    pub(super) fn transmit(&mut self, key: ConnKey, way: Way, message: Message) {
        let Some(conn) = self.conns.get(key) else { return };
        let (from, to) = match way {
            Way::Out => (conn.sentinel, conn.to),
            Way::Back if conn.client => (conn.to, conn.sentinel),
            Way::Back => return,
        };
        let at = self.now + self.delay(from, to);
        let Some(conn) = self.conns.get_mut(key) else { return };
        let pipe = if way == Way::Out { &mut conn.out } else { &mut conn.back };
        pipe.queue.push_back(message);
        self.queue.push(pipe.order.arrival(at), Event::Deliver(key, way));
    }

    /// Delivers the oldest message in one direction of a connection.
    pub(super) fn deliver(&mut self, key: ConnKey, way: Way) {
        let Some(conn) = self.conns.get(key) else { return };
        let (from, to) = match way {
            Way::Out => (conn.sentinel, conn.to),
            Way::Back => (conn.to, conn.sentinel),
        };
        let runs = self.runs(to);
        let Some(conn) = self.conns.get_mut(key) else { return };
        let pipe = if way == Way::Out { &mut conn.out } else { &mut conn.back };
        if pipe.queue.len() <= pipe.stalled + pipe.arrived {
            // Nothing is left to deliver: closing the connection has cleared its queue.
            return;
        }
        if way == Way::Out && !conn.server {
            // The server no longer has this connection; its client is about to be notified.
            pipe.queue.pop_front();
        } else if pipe.stalled > 0 || !self.routes.is_open(from, to) {
            pipe.stalled += 1;
        } else if pipe.arrived > 0 || !runs {
            pipe.arrived += 1;
        } else {
            self.receive(key, way);
        }
    }

    /// Passes the oldest message in one direction of a connection from the kernel to the process.
    fn receive(&mut self, key: ConnKey, way: Way) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        match way {
            Way::Out => {
                let Some(Message::Commands(commands)) = conn.out.queue.pop_front() else { return };
                if !conn.server {
                    return;
                }
                self.serve(key, commands);
                if self.conns.get(key).is_some_and(|c| !c.client && c.out.queue.is_empty()) {
                    self.free(key);
                }
            }
            Way::Back => {
                let Some(message) = conn.back.queue.pop_front() else { return };
                if conn.client {
                    self.hand_in(key, message);
                }
            }
        }
    }

    /// Delivers the messages that arrived while a process was stopped.
    pub(super) fn receive_arrived(&mut self, host: Host) {
        let mut keys: Vec<(ConnKey, Way)> = self.accepted[host].iter().map(|k| (*k, Way::Out)).collect();
        if let Some(sentinel) = self.sentinels.get(host) {
            keys.extend(sentinel.conns.values().map(|k| (*k, Way::Back)));
        }
        for (key, way) in keys {
            loop {
                let runs = self.runs(host);
                let Some(conn) = self.conns.get_mut(key).filter(|_| runs) else { break };
                let pipe = if way == Way::Out { &mut conn.out } else { &mut conn.back };
                if pipe.arrived == 0 {
                    break;
                }
                pipe.arrived -= 1;
                self.receive(key, way);
            }
        }
    }

    /// Closes the Sentinel's end of a connection. Messages in flight may still arrive.
    pub(super) fn close_client(&mut self, key: ConnKey) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        conn.client = false;
        conn.back.clear();
        let (s, id) = (conn.sentinel, conn.id);
        self.sentinels[s].conns.remove(&id);
        let Some(conn) = self.conns.get_mut(key) else { return };
        if !conn.server || conn.out.queue.is_empty() || self.rng.random() {
            self.free(key);
        }
    }

    /// Drops the server's end of a connection, as the accepting process or its kernel does.
    pub(super) fn drop_server(&mut self, key: ConnKey) {
        let Some(conn) = self.conns.get_mut(key).filter(|c| c.server) else { return };
        conn.server = false;
        conn.out.clear();
        conn.session = Session::default();
        let (client, to) = (conn.client, conn.to);
        self.accepted[to].retain(|k| *k != key);
        if client {
            self.transmit(key, Way::Back, Message::End);
        } else {
            self.free(key);
        }
    }

    /// Drops all connections that a process had accepted.
    pub(super) fn drop_all_servers(&mut self, host: Host) {
        for key in self.accepted[host].clone() {
            self.drop_server(key);
        }
    }

    /// Makes a host's firewall reset the Sentinels' connections and refuse new ones, although its process lives.
    pub fn reject_sentinels(&mut self, host: Host) {
        self.trace(|_| format!("the firewall of host {host} rejects the Sentinels"));
        self.rejecting.push(host);
        self.drop_all_servers(host);
    }

    /// Frees a connection that both ends have closed.
    pub(super) fn free(&mut self, key: ConnKey) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        conn.generation += 1;
        conn.client = false;
        conn.out.clear();
        conn.back.clear();
        conn.session = Session::default();
        let was_server = std::mem::take(&mut conn.server);
        let (s, id, to) = (conn.sentinel, conn.id, conn.to);
        self.conns.free.push(key.index);
        if self.sentinels[s].conns.get(&id) == Some(&key) {
            self.sentinels[s].conns.remove(&id);
        }
        if was_server {
            self.accepted[to].retain(|k| *k != key);
        }
    }

    /// Handles a change of routes: stalled messages are sent again, or their connection does not survive.
    pub fn routes_changed(&mut self) {
        for key in self.conns.keys() {
            let Some(conn) = self.conns.get(key) else { continue };
            let (s, to) = (conn.sentinel, conn.to);
            let out = conn.out.stalled > 0 && self.routes.is_open(s, to);
            let back = conn.back.stalled > 0 && self.routes.is_open(to, s);
            if (out || back) && conn.server && self.rng.random_ratio(1, 4) {
                self.drop_server(key);
            }
            if out {
                self.resend(key, Way::Out);
            }
            if back {
                self.resend(key, Way::Back);
            }
        }
        (0..self.nodes.len()).for_each(|n| self.queue.push(self.now, Event::Work(n)));
    }

    fn resend(&mut self, key: ConnKey, way: Way) {
        let at = self.now + self.rng.random_range(0..RETRANSMIT_MAX);
        let Some(conn) = self.conns.get_mut(key) else { return };
        let pipe = if way == Way::Out { &mut conn.out } else { &mut conn.back };
        let at = pipe.order.arrival(at);
        for _ in 0..std::mem::take(&mut pipe.stalled) {
            self.queue.push(at, Event::Deliver(key, way));
        }
    }

    /// Resets an established connection.
    pub(super) fn reset(&mut self, s: usize, nth: usize) {
        let keys = &self.sentinels[s].conns;
        if let Some(key) = keys.values().nth(nth % keys.len().max(1)).copied() {
            self.drop_server(key);
        }
    }
}
