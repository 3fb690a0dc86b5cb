//! Connections between hosts: in order, late, cut for a while, or broken off.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use redoubt_simkit::network::Routes;

use crate::ConnId;
use crate::message::Message;

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub host: usize,
    /// Which life of the host's process it belongs to.
    pub life: u32,
    pub conn: ConnId,
}

/// What is on its way.
#[derive(Clone, Debug)]
pub(super) enum Item {
    Message(Arc<Message>),
    /// The end of the connection.
    End,
}

/// A connection: both ends, and what is on its way to each.
#[derive(Debug)]
pub(super) struct Wire {
    pub ends: [End; 2],
    pub toward: [VecDeque<Item>; 2],
}

/// All connections, and who cannot reach whom.
#[derive(Debug, Default)]
pub(super) struct Network {
    pub wires: BTreeMap<u64, Wire>,
    pub ends: BTreeMap<(usize, ConnId), (u64, usize)>,
    next: u64,
    next_inbound: u64,
    pub routes: Routes,
}

impl Network {
    /// Joins two hosts. The caller names the end that connected; the other one gets a number.
    pub fn join(&mut self, from: End, (host, life): (usize, u32)) -> End {
        self.next += 1;
        self.next_inbound += 1;
        let to = End { host, life, conn: ConnId::In(self.next_inbound) };
        self.ends.insert((from.host, from.conn), (self.next, 0));
        self.ends.insert((to.host, to.conn), (self.next, 1));
        self.wires.insert(self.next, Wire { ends: [from, to], toward: Default::default() });
        to
    }

    /// Drops a connection, whatever is on its way.
    pub fn drop_wire(&mut self, wire: u64) -> Option<Wire> {
        let dropped = self.wires.remove(&wire)?;
        for (side, end) in dropped.ends.iter().enumerate() {
            // The next life of a process numbers its connections anew.
            if self.ends.get(&(end.host, end.conn)) == Some(&(wire, side)) {
                self.ends.remove(&(end.host, end.conn));
            }
        }
        Some(dropped)
    }

    /// Takes a host's ends off all its connections, and names these and the sides that are left.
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
