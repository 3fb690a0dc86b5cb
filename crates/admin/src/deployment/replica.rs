//! Whether a replica could take over from its master.

use redoubt_cluster::message::Flags;

use super::{Deployment, Node};
use crate::link::Info;

/// A problem with a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The replica can take over, but its data may differ from its master's.
    Differs,
    /// The replica can take over once its full sync is done.
    Copying,
    /// The replica's settings keep it out of elections.
    NeverStands,
    /// The replica refuses to copy its master, which has lost data or is a stranger.
    HoldsBack,
    /// The replica receives nothing from its master.
    Detached,
}

impl Flaw {
    /// Judges a replica by its INFO. `master` is the INFO of its master, if that answers.
    pub fn of(replica: &Info, master: Option<&Info>, never_stands: bool) -> Option<Flaw> {
        if !replica.get("master_sync_held").is_empty() {
            Some(Flaw::HoldsBack)
        } else if replica.get("master_link_status") != "up" {
            let copies = replica.get("master_sync_in_progress") == "1" || replica.get("loading") == "1";
            let waits = master.is_some_and(|master| master.mentions("state=wait_bgsave"));
            Some(if copies || waits { Flaw::Copying } else { Flaw::Detached })
        } else if never_stands {
            Some(Flaw::NeverStands)
        } else {
            let has_failed = !matches!(replica.get("master_failed_commands"), "" | "0");
            (replica.get("replica_may_differ") == "1" || has_failed).then_some(Flaw::Differs)
        }
    }

    /// The flaw in words, to follow the replica's name.
    pub fn describe(self, replica: &Info) -> String {
        match (self, replica.get("master_link_down_since_seconds")) {
            (Flaw::Differs, _) => {
                "may hold other data than its master: it was writable, evicted keys, or failed a command"
                    .into()
            }
            (Flaw::Copying, _) => "is still copying its master, and cannot take over until it has".into(),
            (Flaw::NeverStands, _) => "never takes over".into(),
            (Flaw::HoldsBack, _) => format!(
                "keeps its data and does not copy its master ({})",
                replica.get("master_sync_held").as_bytes().escape_ascii()
            ),
            (Flaw::Detached, "-1" | "") => {
                "has not reached its master since it started or got this master".into()
            }
            (Flaw::Detached, seconds) => format!("has had no link to its master for {seconds} s"),
        }
    }
}

impl Deployment {
    /// The flaw of a node that should be a replica. One that does not answer, or acts as a master, is detached.
    pub fn flaw_of(&self, node: &Node) -> Option<Flaw> {
        let master = &self.master_of(node.shard).member;
        let never_stands = match &node.cluster {
            Some(view) => view.me.flags.any(Flags::NO_FAILOVER),
            None => node.member.info.get("slave_priority") == "0",
        };
        let flaw = Flaw::of(&node.member.info, master.answers().then_some(&master.info), never_stands);
        let is_linked = matches!(flaw, None | Some(Flaw::Differs | Flaw::NeverStands));
        if is_linked && self.follows_another(node) { Some(Flaw::Detached) } else { flaw }
    }

    /// Whether a replica's link is up, to a master of another history than that of its shard's.
    pub fn follows_another(&self, node: &Node) -> bool {
        let (ours, master) = (&node.member.info, &self.master_of(node.shard).member);
        master.answers()
            && ours.get("master_link_status") == "up"
            && ours.get("master_replid") != master.info.get("master_replid")
    }

    /// Whether a failover could promote this replica now, with all of its master's data but the latest writes.
    pub fn can_take_over(&self, node: &Node) -> bool {
        self.flaw_of(node).is_none() && (!self.has_set(node) || self.is_in_set(node))
    }
}
