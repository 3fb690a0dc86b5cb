//! The choice of the nodes that keep a shard's record.
//!
//! Any change of the list is safe ([`redoubt_insync::record`]), so the choice is only policy. The loss of a zone
//! (`availability-zone`) or a host should cost as few seats as possible, a seat should be on a node that works, and it should stay where it is.
//! Seats prefer replicas, so that whatever kills many masters together, such as a bad script, leaves the seats to replace them.
//! An automatic set has its seats on masters instead. They are Redis's own voters, so the same nodes may be down as with Redis.
//! With a serving site, a node elsewhere than the master gets a seat only if the master's site has too few.

use std::collections::BTreeSet;

use redoubt_insync::record::Seat;

use super::Scene;
use crate::Ms;
use crate::id::NodeId;
use crate::insync::keeper::Peer;
use crate::insync::note::{ShardRecord, node_of};
use crate::insync::shard_number;
use crate::members::{Key, Node};
use crate::mistakes::Mistake;

/// The number of seats that a first record needs.
pub(super) const FEWEST_SEATS: usize = redoubt_insync::FEWEST_VOTERS;
/// The number of seats in a cluster with that many hosts.
const MOST_SEATS: usize = 5;
/// The time for which a node's word that it resigns counts. It may be restarted meanwhile, and then never take it back.
const RESIGNED_MS: Ms = 120_000;
/// The time without a failover after which a seat leaves a master. A rolling restart has them more often.
const STABLE_ROLES_MS: Ms = 60_000;

/// A node's rank as the next one to get a seat. The smallest is the best; the fields are compared in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_at_other_site: bool,
    /// Hosts come before zones, since the nodes of one host name different zones while those are being set.
    seats_on_host: usize,
    seats_in_zone: usize,
    /// The node is down or sick.
    is_ailing: bool,
    /// The set is automatic, and the node has no vote in usual elections.
    is_no_voter: bool,
    /// The record has to change when a process of the shard ends, so that end should not cost a vote as well.
    is_in_shard: bool,
    /// The node is a master, and roles are stable enough to move a seat for that.
    is_lasting_master: bool,
    is_new: bool,
    is_master: bool,
    /// A hash of shard and node, which spreads the seats of many shards over the cluster.
    lot: u64,
}

/// Whether the loss of one zone would leave `seats` without their majority.
fn depend_on_a_zone(seats: &[&Node]) -> bool {
    seats.iter().any(|seat| 2 * seats.iter().filter(|other| other.zone == seat.zone).count() >= seats.len())
}

impl Scene<'_> {
    /// Whether a node could answer a note now.
    pub fn is_in_reach(&self, key: Key) -> bool {
        let node = &self.members[key];
        key == self.me || (node.is_up() && node.insync.speaks && node.reachable().is_some())
    }

    /// Whether a seat's node is known, and has not said that it has lost the seat with its file.
    pub(super) fn is_held(&self, seat: &Seat) -> bool {
        let Some(id) = node_of(seat).filter(|id| self.members.find(id).is_some()) else { return false };
        if id == self.id() {
            return self.own_seat().as_ref() == Some(seat);
        }
        self.peers.get(&id).is_none_or(|peer| peer.seat == seat.id)
    }

    /// Our seat for our own shard.
    pub(super) fn own_seat(&self) -> Option<Seat> {
        Some(Seat { run_id: self.id().to_string(), id: self.own_kept()?.seat })
    }

    /// The seats for our shard whose nodes have said something that `agrees`, ours included if `we_agree`.
    pub(super) fn seats_where(
        &self,
        we_agree: bool,
        agrees: impl Fn(NodeId, &Peer) -> bool,
    ) -> BTreeSet<Seat> {
        let peers = self.peers.iter().filter(|(id, peer)| agrees(**id, peer));
        let seats = peers.map(|(id, peer)| Seat { run_id: id.to_string(), id: peer.seat });
        seats.chain(self.own_seat().filter(|_| we_agree)).collect()
    }

    /// The seats of a record that could vote now.
    pub fn seats_in_reach(&self, record: &ShardRecord) -> BTreeSet<Seat> {
        let answers = |seat: &&Seat| {
            let key = node_of(seat).and_then(|id| self.members.find(&id));
            self.is_held(seat) && key.is_some_and(|key| self.is_in_reach(key))
        };
        record.seats.iter().chain(&record.former_seats).filter(answers).cloned().collect()
    }

    /// Whether the seats of the nodes that are `chosen` could change a record by themselves.
    pub fn has_majority_of(&self, record: &ShardRecord, chosen: impl Fn(Key) -> bool) -> bool {
        let mut seats = self.seats_in_reach(record);
        seats.retain(|seat| node_of(seat).and_then(|id| self.members.find(&id)).is_some_and(&chosen));
        record.is_majority(&seats)
    }

    /// The nodes that should have the seats, given the `present` ones. There are fewer than three only in a cluster that
    /// has no more.
    pub(super) fn choose_seats(&self, present: &BTreeSet<Seat>) -> BTreeSet<NodeId> {
        let seated: Vec<NodeId> =
            present.iter().filter(|seat| self.is_held(seat)).filter_map(node_of).collect();
        let resigns = |key: Key, id| match self.peers.get(id) {
            _ if key == self.me => self.resigns,
            peer => peer.is_some_and(|peer| peer.resigns && self.now < peer.at + RESIGNED_MS),
        };
        let wished = self.summary.and_then(|me| me.wish.as_ref()).map(|wish| wish.settings);
        let is_automatic =
            self.record().map(|record| record.settings).or(wished).is_some_and(|it| it.is_automatic);
        let mut candidates: Vec<(Key, &Node)> = self
            .members
            .iter()
            .filter(|(key, node)| {
                (self.is_in_reach(*key) || seated.contains(&node.id))
                    && !resigns(*key, &node.id)
                    && !(is_automatic && node.is_foreign)
            })
            .collect();
        let is_far = |node: &Node| self.is_at_other_site(node) && !self.planted.is(Mistake::SeatsStandby);
        let near = candidates.iter().filter(|(_, node)| !is_far(node));
        let hosts: BTreeSet<&str> = near.clone().map(|(_, node)| &*node.ip).collect();
        // In a cluster on one host, processes are all that can fail apart.
        let apart = if hosts.len() == 1 { near.count() } else { hosts.len() };
        let apart = if is_automatic { apart.min(self.members.voters().count()) } else { apart };
        let count = if apart >= MOST_SEATS { MOST_SEATS } else { FEWEST_SEATS };
        let (mut chosen, salt) = (Vec::<&Node>::new(), shard_number(self.shard()));
        let heeds_zones = !self.planted.is(Mistake::SeatsIgnoreZones);
        let is_stable = self.table.master_left_at.is_none_or(|at| self.now >= at + STABLE_ROLES_MS)
            && seated.iter().all(|id| self.members.find(id).is_some_and(|key| self.is_in_reach(key)));
        while chosen.len() < count {
            let rank = |(_, node): &(Key, &Node)| Rank {
                is_at_other_site: is_far(node),
                seats_on_host: chosen.iter().filter(|other| other.ip == node.ip).count(),
                seats_in_zone: chosen.iter().filter(|other| heeds_zones && other.zone == node.zone).count(),
                is_ailing: !node.is_up() || node.standing.is_sick,
                is_no_voter: is_automatic && !node.is_voter(),
                is_lasting_master: is_stable && node.is_voter() && !is_automatic,
                is_new: !seated.contains(&node.id),
                is_master: node.is_voter(),
                is_in_shard: node.shard == self.shard(),
                lot: (shard_number(node.id) ^ salt).wrapping_mul(0x9E37_79B9_7F4A_7C15),
            };
            let Some(best) = (0..candidates.len()).min_by_key(|at| rank(&candidates[*at])) else { break };
            chosen.push(candidates.swap_remove(best).1);
        }
        // Five seats are worse than three if the small zones have no nodes for the last two.
        if chosen.len() > FEWEST_SEATS
            && depend_on_a_zone(&chosen)
            && !depend_on_a_zone(&chosen[..FEWEST_SEATS])
        {
            chosen.truncate(FEWEST_SEATS);
        }
        chosen.into_iter().map(|node| node.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_of_its_own_earns_a_node_no_second_seat_on_its_host() {
        let rank = |seats_on_host, seats_in_zone| Rank {
            is_at_other_site: false,
            seats_on_host,
            seats_in_zone,
            is_ailing: false,
            is_no_voter: false,
            is_lasting_master: false,
            is_new: false,
            is_master: false,
            is_in_shard: false,
            lot: 0,
        };
        assert!(rank(0, 2) < rank(1, 0));
    }
}
