//! The members' signs of a pause of automatic failover, and of a drained host.
//!
//! A pause is an end time on each Sentinel, or on each node of a cluster. A drained node has [`DRAINED_PRIORITY`] added
//! to its priority. Unlike a priority of 0, that keeps its data from an empty master, and keeps it in the in-sync set.

pub use redoubt_cluster::DRAINED_PRIORITY;

use super::{Deployment, Member, Node, Sentinel};

/// The option of a Sentinel's master that holds the end of a pause, in seconds since 1970.
pub const SENTINEL_PAUSE: &str = "failover-paused-until";
/// The directive of a cluster's node that holds the end of a pause, in seconds since 1970.
pub const CLUSTER_PAUSE: &str = "cluster-failover-paused-until";

impl Member {
    /// The member's own clock at the survey, in seconds since 1970.
    pub fn clock_secs(&self) -> u64 {
        self.info.server_time_usec.unwrap_or(0) / 1_000_000
    }

    fn secs_until(&self, end_secs: u64) -> Option<u64> {
        end_secs.checked_sub(self.clock_secs()).filter(|left| *left > 0)
    }
}

impl Sentinel {
    /// The seconds that are left of this Sentinel's pause, if it has one.
    pub fn pause_left_secs(&self) -> Option<u64> {
        self.member.secs_until(self.number(SENTINEL_PAUSE))
    }
}

impl Node {
    /// The seconds that are left of this node's pause, if it has one. Only a cluster's nodes act on it.
    pub fn pause_left_secs(&self) -> Option<u64> {
        self.id.and(self.member.secs_until(self.number(CLUSTER_PAUSE)))
    }

    /// The directive that ranks this node as a successor.
    pub fn priority_directive(&self) -> &'static str {
        if self.id.is_some() { "cluster-replica-priority" } else { "replica-priority" }
    }

    /// The node's rank as a successor, the lowest first; 0 if it is not known.
    pub fn priority(&self) -> u64 {
        self.number(self.priority_directive())
    }

    /// Whether the node is meant to stay a replica.
    pub fn is_drained(&self) -> bool {
        self.priority() >= DRAINED_PRIORITY.into()
    }
}

impl Deployment {
    /// The members on which automatic failover is paused, each with the seconds that are left.
    pub fn paused(&self) -> Vec<(&Member, u64)> {
        let nodes = self.nodes.iter().filter_map(|node| Some((&node.member, node.pause_left_secs()?)));
        nodes
            .chain(self.sentinels.iter().filter_map(|one| Some((&one.member, one.pause_left_secs()?))))
            .collect()
    }
}

/// A span of time for people, rounded up to its unit: `90 s`, `30 min`, `48 h`.
pub fn span(secs: u64) -> String {
    match secs {
        0..120 => format!("{secs} s"),
        120..=10_800 => format!("{} min", secs.div_ceil(60)),
        _ => format!("{} h", secs.div_ceil(3600)),
    }
}
