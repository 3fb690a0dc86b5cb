//! Whether a replica could take over from its master.

use redoubt_cluster::message::Flags;

use super::{Deployment, Node};
use crate::link::info::{Info, Replica};

/// A replica acknowledges once a second. It lags after this many seconds without doing so.
const MOST_LAG_SECS: u64 = 5;
/// A replica lags if it has not acknowledged this many bytes, which is more than a busy master writes in a second.
const MOST_LAG_BYTES: u64 = 256 << 20;

/// A problem with a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The replica can take over, but its data may differ from its master's.
    Differs,
    /// The replica can take over once its full sync is done.
    Copying,
    /// The replica's settings keep it out of elections.
    NeverStands,
    /// The replica's link is up, but it has stopped acknowledging or is far behind.
    Lags,
    /// The replica refuses to copy its master, which has lost data or is a stranger.
    HoldsBack,
    /// The replica receives nothing from its master.
    Detached,
}

impl Flaw {
    /// Judges a replica by its INFO. `master` is the INFO of its master, if that answers.
    pub fn of(replica: &Info, master: Option<&Info>, never_stands: bool) -> Option<Flaw> {
        if !replica.master_sync_held.is_empty() {
            Some(Flaw::HoldsBack)
        } else if !replica.is_linked() {
            let copies = replica.master_sync_in_progress || replica.loading;
            let waits =
                master.is_some_and(|master| master.replicas.iter().any(|it| it.state == "wait_bgsave"));
            Some(if copies || waits { Flaw::Copying } else { Flaw::Detached })
        } else if never_stands {
            Some(Flaw::NeverStands)
        } else {
            (replica.replica_may_differ || replica.master_failed_commands > 0).then_some(Flaw::Differs)
        }
    }

    /// The flaw in words, to follow the replica's name.
    pub fn describe(self, replica: &Info) -> String {
        match (self, replica.master_link_down_since_seconds) {
            (Flaw::Differs, _) if replica.replica_keys_differ => {
                "has other numbers of keys than its master".into()
            }
            (Flaw::Differs, _) => {
                "may hold other data than its master: it was writable, evicted keys, or failed a command"
                    .into()
            }
            (Flaw::Copying, _) => "is still copying its master, and cannot take over until it has".into(),
            (Flaw::Lags, _) => "is far behind its master, or has stopped acknowledging".into(),
            (Flaw::NeverStands, _) => "never takes over".into(),
            (Flaw::HoldsBack, _) => format!(
                "keeps its data and does not copy its master ({})",
                replica.master_sync_held.as_bytes().escape_ascii()
            ),
            (Flaw::Detached, None) => "has not reached its master since it started or got this master".into(),
            (Flaw::Detached, Some(seconds)) => format!("has had no link to its master for {seconds} s"),
        }
    }
}

impl Deployment {
    /// The flaw of a node that should be a replica. One that does not answer, or acts as a master, is detached.
    pub fn flaw_of(&self, node: &Node) -> Option<Flaw> {
        let master = &self.master_of(node.shard).member;
        let never_stands = match &node.cluster {
            Some(view) => view.me.flags.any(Flags::NO_FAILOVER),
            None => node.member.info.slave_priority == Some(0) || self.is_chained(node),
        };
        let flaw = Flaw::of(&node.member.info, master.answers().then_some(&master.info), never_stands);
        let is_linked = matches!(flaw, None | Some(Flaw::Differs | Flaw::NeverStands));
        match is_linked {
            true if self.follows_another(node) => Some(Flaw::Detached),
            true if self.lags(node) => Some(Flaw::Lags),
            _ => flaw,
        }
    }

    /// Whether a replica follows another replica. Sentinels never learn of such a node.
    pub fn is_chained(&self, node: &Node) -> bool {
        let Some(followed) = node.member.info.master() else { return false };
        self.replicas_of(node.shard).any(|other| other.member.is_at(&followed))
    }

    /// Whether a replica that is meant to be a successor follows another replica, where no Sentinel finds it.
    pub(super) fn is_overlooked(&self, node: &Node) -> bool {
        let is_meant =
            node.member.info.slave_priority != Some(0) && node.member.info.replica_announced != Some(false);
        !self.sentinels.is_empty() && is_meant && self.is_chained(node)
    }

    /// Whether the master misses a replica's acknowledgements. A link that drops packets counts as up for a minute.
    fn lags(&self, node: &Node) -> bool {
        let master = &self.master_of(node.shard).member.info;
        let is_meant =
            |replica: &&Replica| replica.address().is_some_and(|address| node.member.is_at(&address));
        let Some(replica) = master.replicas.iter().find(is_meant) else { return false };
        let behind = master.master_repl_offset.unwrap_or(0).saturating_sub(replica.offset);
        // The offset is 0 until the first acknowledgement.
        let is_far_behind = replica.offset > 0 && behind > MOST_LAG_BYTES;
        replica.state == "online" && (replica.lag > MOST_LAG_SECS || is_far_behind)
    }

    /// Whether a replica is of a kind that an in-sync set takes, and in a state to join one.
    pub fn may_join_set(&self, node: &Node) -> bool {
        let may_change_data =
            node.setting("replica-read-only") == "no" || node.setting("replica-ignore-maxmemory") == "no";
        self.flaw_of(node).is_none() && node.member.is_redoubt() && !may_change_data && !self.stands_by(node)
    }

    /// Whether a replica's link is up, to a master of another history than that of its shard's.
    pub fn follows_another(&self, node: &Node) -> bool {
        let (ours, master) = (&node.member.info, &self.master_of(node.shard).member);
        master.answers() && ours.is_linked() && ours.master_replid != master.info.master_replid
    }

    /// Whether a failover could promote this replica now, with all of its master's data but the latest writes.
    pub fn can_take_over(&self, node: &Node) -> bool {
        let is_well = node.member.info.sickness.is_none();
        is_well && self.flaw_of(node).is_none() && (!self.has_set(node) || self.is_in_set(node))
    }
}

#[cfg(test)]
mod tests {
    use super::Flaw;
    use crate::deployment::testing::under_sentinels;

    #[test]
    fn a_replica_whose_link_drops_packets_is_no_successor() {
        let mut deployment = under_sentinels("ab", "abc");
        deployment.nodes[0].member.info.read("\nslave0:ip=b,port=7001,state=online,offset=9,lag=40");
        assert_eq!(deployment.flaw_of(&deployment.nodes[1]), Some(Flaw::Lags));
        assert_eq!(deployment.losses().of_host("a").loses.len(), 1);
        assert!(deployment.losses().of_host("b").is_harmless());
    }

    #[test]
    fn a_replica_of_a_replica_keeps_the_data_and_does_not_take_over() {
        let mut deployment = under_sentinels("aab", "cde");
        deployment.nodes[2].member.info.read("\nmaster_host:a\nmaster_port:7001");
        let loss = deployment.losses().of_host("a");
        assert_eq!((loss.stops.len(), loss.loses.len()), (1, 0));
        assert!(deployment.findings().iter().any(|finding| finding.name == "replica-chained"));
    }
}
