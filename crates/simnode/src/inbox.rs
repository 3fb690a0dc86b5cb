//! The connections between nodes. What a connection carries arrives in order, and waits while its route is cut.

use std::collections::{BTreeMap, VecDeque};

use redoubt_simkit::time::Us;

/// A piece of a connection's traffic.
#[derive(Debug)]
pub struct Packet {
    /// The number of the node that has sent it.
    pub from: usize,
    /// The connection's number, which no other in the world has.
    pub connection: u64,
    pub word: Word,
}

#[derive(Debug)]
pub enum Word {
    Connect,
    Accepted,
    Bytes(Vec<u8>),
    /// The sender has closed the connection, refuses it, or does not know it.
    Closed,
}

/// The packets on their way to a node, each with its time of arrival.
#[derive(Debug, Default)]
pub(crate) struct Inbox(BTreeMap<(usize, u64), VecDeque<(Us, Word)>>);

impl Inbox {
    pub fn add(&mut self, at: Us, Packet { from, connection, word }: Packet) {
        self.0.entry((from, connection)).or_default().push_back((at, word));
    }

    /// Takes the packet that has arrived first, of those whose route `is_open`.
    pub fn take(&mut self, now: Us, is_open: &impl Fn(usize) -> bool) -> Option<Packet> {
        let arrived = self.0.iter_mut().filter(|((from, _), queue)| queue[0].0 <= now && is_open(*from));
        let (&(from, connection), queue) = arrived.min_by_key(|(_, queue)| queue[0].0)?;
        let (_, word) = queue.pop_front()?;
        if queue.is_empty() {
            self.0.remove(&(from, connection));
        }
        Some(Packet { from, connection, word })
    }

    /// The time of the next arrival after `now`.
    pub fn next_at(&self, now: Us) -> Option<Us> {
        self.0.values().map(|queue| queue[0].0).filter(|at| *at > now).min()
    }

    pub fn has_arrivals(&self, now: Us) -> bool {
        self.0.values().any(|queue| queue[0].0 <= now)
    }

    /// Drops what a node has sent.
    pub fn lose(&mut self, sender: usize) {
        self.0.retain(|(from, _), _| *from != sender);
    }
}
