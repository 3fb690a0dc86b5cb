//! Which copy of the data is the fullest. The [planner](crate::plan) goes by this order when writes may be lost.
//!
//! Offsets of different histories say nothing about each other: a replaced master may have gone far beyond its
//! successor with writes that nobody acknowledged. So copies are compared as Raft compares logs. A master begins each
//! epoch with a heartbeat, and a copy's *data epoch* is that of the last heartbeat in its data. Two copies with one
//! data epoch hold parts of one history, and only then do their offsets decide.

use std::cmp::Reverse;

use crate::{CopyId, Set, Status};

/// What one node holds, once it has loaded its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    pub copy: CopyId,
    /// The epoch of the newest record that the node knows, which its data may not have reached.
    pub known_epoch: u64,
    pub data_epoch: u64,
    /// The replication offset; 0 for a node without data.
    pub offset: u64,
    pub is_master: bool,
    /// The node is a master that was told its in-sync set.
    pub serves_set: bool,
    /// An operator has declared a restore on this node, and clients are sent to it.
    pub is_restored: bool,
    /// The node's data may differ from its master's at the same offset.
    pub may_differ: bool,
    /// Only the node's disk vouches for its copy; see [`Member::has_rebooted`](crate::Member::has_rebooted).
    pub has_rebooted: bool,
    /// The node has loaded only the sound part of its files.
    pub is_damaged: bool,
    /// The node has kept sessions of proxies since its start.
    pub has_sessions: bool,
}

/// The rank of a copy. An earlier field counts for more than all later ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Fullness {
    is_restored: bool,
    is_in_set: bool,
    serves_newest_record: bool,
    has_data: bool,
    is_exact: bool,
    data_epoch: u64,
    offset: u64,
    is_master: bool,
}

impl Holding {
    /// The holding of a node by its INFO. `is_named` says that clients are sent to this node.
    pub fn of(status: &Status, offset: u64, is_master: bool, may_differ: bool, is_named: bool) -> Holding {
        Holding {
            copy: status.copy,
            known_epoch: status.epoch,
            data_epoch: status.data_epoch,
            offset,
            is_master,
            serves_set: status.set.is_some(),
            is_restored: status.awaits_restore && is_named,
            may_differ,
            has_rebooted: status.has_rebooted,
            is_damaged: status.is_damaged,
            has_sessions: status.has_sessions,
        }
    }

    /// The indices of `holdings`, the fullest copy first. `record` is the epoch and the set of the newest known record.
    /// It counts for nothing if a node knows a later one.
    pub fn rank(holdings: &[Holding], record: Option<(u64, &Set)>) -> Vec<usize> {
        let newest = holdings.iter().map(|holding| holding.known_epoch).max().unwrap_or(0);
        let set = record.filter(|(epoch, _)| *epoch >= newest).map(|(_, set)| set);
        let serves = |holding: &Holding| holding.serves_set && holding.known_epoch == newest;
        // Clients may have written to a master that serves, since the backup was restored elsewhere.
        let is_served = holdings.iter().any(serves);
        let fullness = |holding: &Holding| Fullness {
            is_restored: holding.is_restored && !is_served,
            is_in_set: set.is_some_and(|set| set.contains(holding.copy)),
            serves_newest_record: serves(holding),
            has_data: holding.offset > 0,
            is_exact: !holding.may_differ,
            data_epoch: holding.data_epoch,
            offset: holding.offset,
            is_master: holding.is_master,
        };
        let mut order: Vec<usize> = (0..holdings.len()).collect();
        order.sort_by_key(|at| Reverse(fullness(&holdings[*at])));
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holding(copy: u64, data_epoch: u64, offset: u64) -> Holding {
        Holding {
            copy: CopyId(copy),
            known_epoch: 9,
            data_epoch,
            offset,
            is_master: false,
            serves_set: false,
            is_restored: false,
            may_differ: false,
            has_rebooted: false,
            is_damaged: false,
            has_sessions: false,
        }
    }

    #[test]
    fn a_replaced_master_with_a_higher_offset_ranks_behind_the_newer_history() {
        let replaced = Holding { is_master: true, ..holding(1, 4, 90_000) };
        let differing = Holding { may_differ: true, ..holding(4, 9, 900) };
        let holdings = [replaced, holding(2, 9, 500), holding(3, 9, 700), differing, holding(5, 9, 0)];
        assert_eq!(Holding::rank(&holdings, None), [2, 1, 0, 3, 4]);
    }

    #[test]
    fn a_restore_and_the_set_come_first_unless_they_are_outdated() {
        let restored = Holding { is_restored: true, ..holding(1, 0, 0) };
        let mut holdings = [restored, holding(2, 8, 500), holding(3, 9, 700)];
        let set: Set = [CopyId(2)].into_iter().collect();
        assert_eq!(Holding::rank(&holdings, Some((9, &set))), [0, 1, 2]);
        holdings[2].serves_set = true;
        assert_eq!(Holding::rank(&holdings, Some((8, &set))), [2, 1, 0]);
    }
}
