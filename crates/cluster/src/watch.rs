//! Sparse pings: if all shards have in-sync sets, a node's traffic follows its shard and not the size of the cluster.
//!
//! A shard's fate then depends only on its own nodes and its seats. So a node watches these *close* nodes: those of its
//! shard, its shard's seats, and the nodes of the shards for which it has a seat. The *far* nodes share a fixed number of
//! PINGs, and announce what changes about them.
//!
//! Two rules of the classic bus rest on frequent PINGs between all masters, and get a substitute:
//!
//! - A node has failed (FAIL) also if most seats of its shard suspect it (`failure`).
//! - A node is not cut off while it hears from most seats of its shard. When they fall silent, it returns to the classic
//!   pings, in time for the masters' answers to count instead.
//!
//! All nodes keep the classic pings while a shard has no set, a slot has no owner, or a node is Redis, Valkey or an older
//! release. A single node does while its shard moves slots or disputes them, since it then has to hear the other shard.

use std::sync::Arc;

use super::id::NodeId;
use super::insync::{Mode, ShardRecord, node_of};
use super::links::ROUND_MS;
use super::members::{Key, Node};
use super::message::Heartbeat;
use super::{Cluster, Ms};

/// The number of PINGs that the far nodes share in a node timeout, rounded to a whole number in each round.
const FAR_PINGS: Ms = 15;
/// The time for which news of a new node have to spread, in node timeouts.
const NEWCOMER_TIMEOUTS: Ms = 2;

/// The choice between sparse and classic pings.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// The cluster as a whole is fit for sparse pings.
    pub is_allowed: bool,
    pub is_sparse: bool,
    /// Some nodes may not know a node yet that we have just learned of.
    pub has_newcomers: bool,
    /// The time up to which sparse pings have shown that we were not cut off.
    pub in_touch_at: Option<Ms>,
}

impl Cluster {
    /// Chooses between sparse and classic pings. The checks of all nodes are made only once a round.
    pub(super) fn review_watch(&mut self) {
        let (now, timeout) = (self.now.ms, self.config.node_timeout_ms);
        if self.next_round_at <= now {
            self.watch.is_allowed =
                self.config.ping_interval_ms.is_none() && self.all_have_sets() && self.is_covered();
            self.watch.has_newcomers =
                self.members.iter().any(|(_, node)| now < node.created_at + NEWCOMER_TIMEOUTS * timeout);
            self.find_close_nodes();
        }
        let may_be_sparse = self.watch.is_allowed && self.dispute().is_none() && !self.scene().is_migrating();
        let in_touch_at = may_be_sparse.then(|| self.seats_heard_at()).flatten();
        let in_touch_at = in_touch_at.filter(|at| now < at + timeout / 2);
        let was_sparse = std::mem::replace(&mut self.watch.is_sparse, in_touch_at.is_some());
        if let Some(at) = in_touch_at {
            self.watch.in_touch_at = Some(at);
            self.wake_at(at + timeout / 2);
            if !was_sparse {
                // The far nodes may have missed what has changed since our last PING.
                self.announce();
            }
        }
    }

    /// Whether all nodes that have spoken since our start take part, and their shards have sets or no slots.
    fn all_have_sets(&self) -> bool {
        let is_fit = |node: &Node| {
            let master = node.master().map_or(node, |master| &self.members[master]);
            node.light && (master.slot_count == 0 || [node, master].iter().any(|n| n.insync.mode == Mode::On))
        };
        self.members.iter().all(|(_, node)| node.offset_at == 0 || is_fit(node))
    }

    /// The last time at which we had heard from most seats of our shard.
    fn seats_heard_at(&self) -> Option<Ms> {
        let record = self.record()?;
        let heard_at = |key: Key| match &self.members[key] {
            _ if key == self.me => Some(self.now.ms),
            node => node.is_up().then_some(node.heard_at),
        };
        let mut times = Vec::from_iter(self.seats_of(record).filter_map(heard_at));
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(record.seats.len() / 2).copied()
    }

    /// The known nodes among a record's seats, without those that are only its former ones.
    pub(super) fn seats_of(&self, record: &ShardRecord) -> impl Iterator<Item = Key> {
        record.seats.iter().filter_map(|seat| self.members.find(&node_of(seat)?))
    }

    fn find_close_nodes(&mut self) {
        let own_seats = Vec::from_iter(self.record().into_iter().flat_map(|record| record.seated()));
        let voted_for = self.insync.kept.keys().filter(|shard| self.record_with_our_seat(shard).is_some());
        let shards = Vec::from_iter(voted_for.copied().chain([self.shard()]));
        for (_, node) in self.members.iter_mut() {
            node.is_close = shards.contains(&node.shard) || own_seats.contains(&node.id);
        }
    }

    fn record_with_our_seat(&self, shard: &NodeId) -> Option<&Arc<ShardRecord>> {
        self.insync.kept.get(shard)?.in_force().filter(|record| record.seated().any(|id| id == self.id()))
    }

    /// The record of a node's shard, if we are one of the seats that can declare the node failed.
    pub(super) fn record_to_judge_by(&self, key: Key) -> Option<&Arc<ShardRecord>> {
        self.record_with_our_seat(&self.members[key].shard).filter(|_| self.watch.is_allowed)
    }

    /// Whether it is left to others to notice soon that a node has died.
    pub(super) fn is_far(&self, node: &Node) -> bool {
        self.watch.is_sparse && !node.is_close
    }

    /// Whether a node only gets a share of the far nodes' PINGs. One that is not up gets its own, so that its return is
    /// noticed soon. So does one without a connection to us, which may have forgotten us and have more to say.
    pub(super) fn shares_pings(&self, node: &Node) -> bool {
        self.is_far(node) && node.is_up() && node.inbound.is_some()
    }

    /// The number of far nodes to ping in a round.
    pub(super) fn far_pings(&self) -> usize {
        (FAR_PINGS * ROUND_MS / self.config.node_timeout_ms.max(ROUND_MS)).max(1) as usize
    }

    /// Pings all far nodes, because our address, names or settings may have changed.
    pub(super) fn ping_far_nodes(&mut self) {
        for key in self.members.keys() {
            if self.shares_pings(&self.members[key]) {
                self.ping(key, Heartbeat::Ping);
            }
        }
    }

    /// Pings a far node that another reports as ailing. If its seats have died with it, the masters have to suspect it at
    /// about the same time. Two nodes that suspect each other say so in every answer, so a recent answer is enough.
    pub(super) fn check_far_node(&mut self, key: Key) {
        let node = &self.members[key];
        let is_due = node.pong_at.is_none_or(|at| at + self.config.node_timeout_ms / 2 <= self.now.ms);
        if self.shares_pings(node) && node.asked_at.is_none() && is_due {
            self.ping(key, Heartbeat::Ping);
        }
    }

    /// The longest time for which a node that lives may send us no PING.
    pub(super) fn longest_quiet_ms(&self) -> Ms {
        let rounds = if self.watch.is_allowed { self.members.len().div_ceil(self.far_pings()) } else { 0 };
        rounds as Ms * ROUND_MS + self.config.node_timeout_ms
    }
}
