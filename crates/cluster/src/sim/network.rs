//! Simulated connections between hosts: ordered, but delayed, cut for a while, or broken off.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use redoubt_simkit::network::Routes;

use crate::ConnId;
use crate::message::Message;

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub host: usize,
    /// The incarnation of the host's process that this end belongs to.
    pub life: u32,
    pub conn: ConnId,
}

/// An item in flight on a connection.
#[derive(Clone, Debug)]
pub(super) enum Item {
    Message(Arc<Message>),
    /// The connection is closed.
    End,
}

/// A connection: both ends, and the items in flight to each.
#[derive(Debug)]
pub(super) struct Wire {
    pub ends: [End; 2],
    pub toward: [VecDeque<Item>; 2],
    /// The last message from the end that connected has not reached the other host's kernel.
    pub is_unacknowledged: bool,
}

/// All connections, and the pairs of hosts that cannot reach each other.
#[derive(Debug, Default)]
pub(super) struct Network {
    pub wires: BTreeMap<u64, Wire>,
    pub ends: BTreeMap<(usize, ConnId), (u64, usize)>,
    next: u64,
    next_inbound: u64,
    pub routes: Routes,
    /// The hosts for which a firewall answers with a reset wherever a route is cut.
    pub rejecting: BTreeSet<usize>,
    /// The connections whose far host is being watched.
    pub watched: BTreeSet<u64>,
}

impl Network {
    /// Opens all routes, and removes all firewalls.
    pub fn heal(&mut self) {
        self.routes.heal_all();
        self.rejecting.clear();
    }

    /// Whether a firewall rejects the packets of `from` to `to`.
    pub fn rejects(&self, from: usize, to: usize) -> bool {
        self.rejecting.contains(&to) && !self.routes.is_open(from, to)
    }

    /// Connects two hosts. The caller names the end that connected; the accepting end is assigned a connection number.
    pub fn join(&mut self, from: End, (host, life): (usize, u32)) -> End {
        self.next += 1;
        self.next_inbound += 1;
        let to = End { host, life, conn: ConnId::In(self.next_inbound) };
        self.ends.insert((from.host, from.conn), (self.next, 0));
        self.ends.insert((to.host, to.conn), (self.next, 1));
        self.wires.insert(
            self.next,
            Wire { ends: [from, to], toward: Default::default(), is_unacknowledged: false },
        );
        to
    }

    /// Drops a connection, including all items in flight.
    pub fn drop_wire(&mut self, wire: u64) -> Option<Wire> {
        let dropped = self.wires.remove(&wire)?;
        for (side, end) in dropped.ends.iter().enumerate() {
            // A restarted process reuses connection numbers, so check that the entry still belongs to this connection.
            if self.ends.get(&(end.host, end.conn)) == Some(&(wire, side)) {
                self.ends.remove(&(end.host, end.conn));
            }
        }
        Some(dropped)
    }

    /// Removes a host's ends from all its connections. Returns those connections, each with its remaining side.
    pub fn abandon(&mut self, host: usize) -> Vec<(u64, usize)> {
        let own = (host, ConnId::Out(0))..=(host, ConnId::In(u64::MAX));
        let ends: Vec<_> = self.ends.range(own).map(|(end, at)| (*end, *at)).collect();
        ends.into_iter()
            .map(|(end, (wire, side))| {
                self.ends.remove(&end);
                (wire, 1 - side)
            })
            .collect()
    }
}
