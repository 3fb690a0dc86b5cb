//! The interface between replication and the cluster bus: replication reports the state of a replica's data, and asks
//! about the replica's master.
//!
//! An offset shows how far a replica is only while all share one history. Two facts go beyond it, and travel in every
//! message: the master has restarted with less than the replica has, or the replica's data may differ from the
//! master's. The first is a reason to run for election, and both decide the order of candidates (`election`).

use std::cmp::Reverse;

use super::id::NodeId;
use super::insync::shard_number;
use super::members::Key;
use super::message::{Heartbeat, Standing};
use super::mistakes::Mistake;
use super::slot_map::SlotMap;
use super::{Cluster, Level, Ms, Now};

/// The shortest time between two PINGs that replication asks for.
const PROBE_SPACING_MS: Ms = 50;

/// A replica's rank among its siblings. The smallest is the best successor; the fields are compared in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Merit {
    /// The master has lost data in a restart, and this replica does not have them either.
    lacks_forgotten: bool,
    /// The replica has not copied its master yet. Data that may differ are better than none.
    is_empty: bool,
    may_differ: bool,
    is_sick: bool,
    offset: Reverse<u64>,
    priority: u32,
    id: NodeId,
}

impl Cluster {
    /// The id of our master, if this node is a replica and knows it.
    pub fn master_id(&self) -> Option<NodeId> {
        self.members[self.me].master().map(|master| self.members[master].id)
    }

    /// Sets whether our master has restarted with less data than we have. While that holds, this replica runs for
    /// election although the master answers. A change of role or master clears it.
    ///
    /// The caller makes sure that the master in question is [`Cluster::master_id`], and keeps reporting the offset of
    /// the data that it holds.
    pub fn set_master_forgot(&mut self, now: Now, forgot: bool) {
        self.look_at_clock(now);
        let me = &mut self.members[self.me];
        if let Some(master) = me.master()
            && std::mem::replace(&mut me.standing.master_forgot, forgot) != forgot
        {
            if forgot {
                let name = self.name(master);
                self.log(
                    Level::Warning,
                    format!("Master {name} has restarted with less data than this replica has."),
                );
                self.election = Default::default();
                // Ping the master: its answer carries its new offset, which identifies the siblings that have copied
                // it.
                self.ping(master, Heartbeat::Ping);
            }
            self.tell_shard();
        }
        self.finish();
    }

    /// Sets whether our data may differ from our master's. Such a replica is the last choice as a successor.
    pub fn set_may_differ(&mut self, now: Now, differs: bool) {
        self.look_at_clock(now);
        if std::mem::replace(&mut self.members[self.me].standing.may_differ, differs) != differs {
            self.tell_shard();
        }
        self.finish();
    }

    /// Whether this replica could be elected to replace its master at all. It stays true once the replica has won:
    /// replication is notified of that only after a write of `nodes.conf`, and must keep the data meanwhile.
    pub fn can_replace_master(&self) -> bool {
        // A master without slots is replaced too: its shard may be in the middle of receiving its first ones.
        let has_voters = self.members.voters().next().is_some();
        self.members[self.me].is_master()
            || !self.config.replica_no_failover && self.master_id().is_some() && has_voters
    }

    /// Whether `node` is our master, and of the shard that this node was in when it routed by `map`.
    pub fn has_replaced(&self, node: &NodeId, map: &SlotMap) -> bool {
        let master = self.members[self.me].master().map(|master| &self.members[master]);
        master.is_some_and(|master| master.id == *node && shard_number(master.shard) == map.shard)
    }

    /// Whether our master has answered on the bus, under its id and at its current address, at or after `since`. If
    /// not, it is pinged now, unless a PING is outstanding or was just sent; the caller checks again later.
    pub fn master_answered_since(&mut self, now: Now, since: Ms) -> bool {
        self.look_at_clock(now);
        let Some(master) = self.members[self.me].master() else { return false };
        let node = &self.members[master];
        let answered = node.answered_at.is_some_and(|at| at >= since);
        if !answered && node.asked_at.is_none() && self.next_probe_at <= now.ms {
            self.next_probe_at = now.ms + PROBE_SPACING_MS;
            self.ping(master, Heartbeat::Ping);
        }
        self.finish();
        answered
    }

    /// Ranks a replica, this node or another, as a successor.
    pub(super) fn merit(&self, key: Key) -> Merit {
        let node = &self.members[key];
        let Standing { master_forgot, may_differ, is_sick } = node.standing;
        let (offset, priority) = if key == self.me {
            (self.offset, self.config.replica_priority)
        } else {
            (node.offset, node.priority)
        };
        // A sibling that is ahead of the restarted master cannot have copied it: it has yet to notice the restart.
        let is_ahead = self.members[self.me].standing.master_forgot
            && node.master().is_some_and(|master| offset > self.members[master].offset);
        Merit {
            lacks_forgotten: !master_forgot && !is_ahead,
            is_empty: offset == 0,
            may_differ,
            is_sick: is_sick && !self.planted.is(Mistake::ElectsSick),
            offset: Reverse(offset),
            priority,
            id: node.id,
        }
    }

    /// Sends a heartbeat to the other nodes of our shard, which act on the state of our data and on our open slots.
    pub(super) fn tell_shard(&mut self) {
        let head = self.members[self.me].master().unwrap_or(self.me);
        let shard: Vec<Key> = self.members.replicas_of(head).map(|(key, _)| key).chain([head]).collect();
        for key in shard {
            if let Some(conn) = self.members[key].reachable() {
                self.heartbeat(conn, Some(key), Heartbeat::Pong);
            }
        }
    }
}
