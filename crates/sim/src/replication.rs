//! Writes and replication among the model data nodes.
//!
//! Only the start and the end of a synchronisation are events (`last_copy`). A master takes writes at a steady rate
//! while it runs and is not paused, so its offset is a piecewise linear function of time; a replica holds what its
//! master had a lag ago. The state is recorded only when something changes: a process, a network path, a role.

use std::collections::VecDeque;

use rand::RngExt;

use super::insync::Store;
use super::node::{Life, Node};
use super::time::{MS, SECOND, Us};
use super::world::World;

/// Bytes that the clients of one master write in a second.
const WRITES: u64 = 100_000;
/// The silence after which a replica drops the connection to its master (`repl-timeout`).
const SILENCE: Us = 10 * SECOND;
/// The interval between a replica's attempts to connect.
pub(super) const RETRY: Us = SECOND;
/// The maximum depth of a chain of replicas, so that following a cycle terminates.
const DEEPEST: usize = 4;
/// The number of linear pieces that a stream remembers; older pieces are beyond any replica's lag.
const PIECES: usize = 16;

/// The offset of a master's stream over time.
#[derive(Clone, Debug)]
pub struct Stream {
    /// The linear pieces: start time, start offset and rate of growth.
    pieces: VecDeque<(Us, u64, u64)>,
}

impl Stream {
    /// A stream that stays at `offset`.
    pub fn at(offset: u64) -> Self {
        Stream { pieces: VecDeque::from([(0, offset, 0)]) }
    }

    /// The offset at a moment.
    pub fn offset(&self, at: Us) -> u64 {
        let piece = self.pieces.iter().rev().find(|(from, _, _)| *from <= at).or(self.pieces.front());
        piece.map_or(0, |(from, offset, rate)| offset + at.saturating_sub(*from) * rate / SECOND)
    }

    /// Makes the stream grow at `rate` from the time `from` on.
    fn go_on(&mut self, from: Us, rate: u64) {
        let offset = self.offset(from);
        self.pieces.retain(|(at, _, _)| *at < from);
        self.pieces.push_back((from, offset, rate));
        if self.pieces.len() > PIECES {
            self.pieces.pop_front();
        }
    }
}

/// A replica's link to its master.
#[derive(Clone, Debug)]
pub struct Link {
    /// The replica's offset when the state was last recorded.
    pub(super) held: u64,
    /// Whether the replica still has its old data, not yet replaced by its current master's stream.
    pub(super) stale: bool,
    /// Whether the link can carry bytes.
    pub(super) flows: bool,
    /// The time of the replica's next request for the stream, if the link can carry bytes.
    pub(super) asks_at: Us,
    /// Whether the replica could not continue from its offset and needs a full sync.
    pub(super) is_full_sync: bool,
    /// The time at which the synchronisation ends, if the link can carry bytes.
    pub(super) ready_at: Us,
    /// The time at which the link broke.
    broken_at: Us,
    /// The time at which the replica notices the broken link.
    noticed_at: Us,
    /// The time since which the replica has had no link, while it has none.
    down_since: Us,
}

impl Link {
    /// Creates a replication link that has been up for a long time.
    pub fn settled(held: u64) -> Self {
        Link {
            held,
            stale: false,
            flows: true,
            asks_at: Us::MAX,
            is_full_sync: false,
            ready_at: 0,
            broken_at: 0,
            noticed_at: 0,
            down_since: 0,
        }
    }

    /// Whether a snapshot is on its way.
    pub(super) fn is_copying(&self, now: Us) -> bool {
        self.flows && self.is_full_sync && (now + 1..Us::MAX).contains(&self.ready_at)
    }
}

impl World {
    /// A node's replication offset.
    pub fn offset(&self, n: usize) -> u64 {
        self.stores.get(n).map_or_else(|| self.offset_at(n, self.now, 0), Store::offset)
    }

    fn offset_at(&self, n: usize, at: Us, depth: usize) -> u64 {
        let node = &self.nodes[n];
        let Some(of) = node.of else { return node.stream.offset(at) };
        let link = &node.link;
        if !link.flows || at < link.ready_at || depth > DEEPEST {
            return link.held;
        }
        let now = self.offset_at(of, at.saturating_sub(node.lag).max(link.ready_at), depth + 1);
        if link.stale { now } else { now.max(link.held) }
    }

    /// Whether a replica considers its link to its master up.
    pub fn link_up(&self, n: usize) -> bool {
        self.stores.get(n).map_or_else(|| self.link_up_within(n, 0), Store::is_linked)
    }

    fn link_up_within(&self, n: usize, depth: usize) -> bool {
        let node = &self.nodes[n];
        let (Some(of), link) = (node.of, &node.link) else { return false };
        let synced = if link.flows {
            self.now >= link.ready_at
        } else {
            link.ready_at <= link.broken_at && self.now < link.noticed_at
        };
        // A replica serves its own replicas only while it has a master itself.
        synced && (self.nodes[of].of.is_none() || (depth < DEEPEST && self.link_up_within(of, depth + 1)))
    }

    /// How long a replica has been without its master.
    pub(super) fn link_down_for(&self, n: usize) -> Us {
        self.now.saturating_sub(self.nodes[n].link.down_since)
    }

    /// Records the replication state up to now, after a change of processes, network paths or roles.
    pub(super) fn replication_changed(&mut self) {
        for n in 0..self.nodes.len() {
            if self.nodes[n].of.is_some() {
                self.link_changed(n);
            } else {
                self.set_writing(n);
            }
        }
    }

    fn set_writing(&mut self, n: usize) {
        let now = self.now;
        let node = &mut self.nodes[n];
        let rate = if node.life == Life::Running && !node.guarded { WRITES } else { 0 };
        if node.paused_until > now && rate > 0 {
            node.stream.go_on(now, 0);
            node.stream.go_on(node.paused_until, rate);
        } else {
            node.stream.go_on(now, rate);
        }
    }

    fn link_changed(&mut self, n: usize) {
        let Some(of) = self.nodes[n].of else { return };
        let runs = |node: &Node| node.life == Life::Running;
        let (own, its) = (self.host_of_node(n), self.host_of_node(of));
        let connects = self.routes.connects(own, its);
        let flows = connects && runs(&self.nodes[n]) && runs(&self.nodes[of]);
        if flows == self.nodes[n].link.flows {
            return;
        }
        if flows {
            let link = &self.nodes[n].link;
            let survived = link.ready_at <= link.broken_at && self.now < link.noticed_at;
            if !survived {
                let at = self.now + self.rng.random_range(0..RETRY);
                self.ask_later(n, at);
                let link = &mut self.nodes[n].link;
                link.down_since = link.down_since.max(link.noticed_at.min(self.now));
            }
            self.nodes[n].link.flows = true;
        } else {
            let reset = connects && self.nodes[of].life == Life::Dead;
            let held = self.offset(n);
            let (now, link) = (self.now, &mut self.nodes[n].link);
            let was_up = now >= link.ready_at;
            link.stale &= !was_up;
            link.held = held;
            link.flows = false;
            link.broken_at = now;
            link.noticed_at = if was_up && !reset { now + SILENCE } else { now };
            if was_up {
                link.down_since = link.noticed_at;
            }
        }
    }

    pub(super) fn sync_time(&mut self) -> Us {
        let most = self.plan.sync;
        self.rng.random_range(most / 10..=most)
    }

    /// Makes a node the replica of another node, or a master.
    pub(super) fn set_role(&mut self, n: usize, of: Option<usize>) {
        if self.nodes[n].of == of {
            self.stores.get_mut(n).into_iter().for_each(Store::hurry);
            return;
        }
        let offset = self.offset(n);
        let asks_at = self.now + self.rng.random_range(MS..10 * MS);
        // The node's replicas keep what they have of its old data.
        self.resync_replicas(n);
        let now = self.now;
        let node = &mut self.nodes[n];
        node.of = of;
        match of {
            None => node.stream = Stream::at(offset),
            Some(_) => {
                node.link =
                    Link { broken_at: now, noticed_at: now, down_since: now, ..Link::settled(offset) };
                self.ask_later(n, asks_at);
            }
        }
        if !self.stores.is_empty() {
            self.store_changes_role(n);
        }
        self.replication_changed();
    }

    /// Makes a node's replicas lose their link for a moment, and ask for the node's new history.
    pub(super) fn resync_replicas(&mut self, n: usize) {
        for r in 0..self.nodes.len() {
            if self.nodes[r].of == Some(n) {
                self.resync(r);
            }
        }
    }

    /// Closes a replica's connection to its master, so that it reconnects.
    pub fn resync(&mut self, n: usize) {
        let held = self.offset(n);
        let asks_at = self.now + self.rng.random_range(MS..10 * MS);
        let (now, link) = (self.now, &mut self.nodes[n].link);
        if now >= link.ready_at && link.flows {
            link.down_since = now;
        }
        link.held = held;
        self.ask_later(n, asks_at);
    }

    /// Resets the links to a node that starts: no connection to its previous process survives.
    pub(super) fn reset_links_to(&mut self, n: usize) {
        for node in self.nodes.iter_mut().filter(|node| node.of == Some(n)) {
            node.link.noticed_at = node.link.noticed_at.min(self.now);
            node.link.down_since = node.link.down_since.min(self.now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_grows_in_pieces_and_remembers_them() {
        let mut stream = Stream::at(100);
        stream.go_on(SECOND, 10);
        stream.go_on(3 * SECOND, 0);
        stream.go_on(4 * SECOND, 20);
        let offsets = [0, 1, 2, 3, 4, 5].map(|s| stream.offset(s * SECOND));
        assert_eq!(offsets, [100, 100, 110, 120, 120, 140]);
        stream.go_on(4 * SECOND, 0);
        assert_eq!(stream.offset(9 * SECOND), 120, "what was planned from there on is void");
    }
}
