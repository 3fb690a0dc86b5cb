//! The notes that verbs leave for later ones: the last backup, lost slots, a set that a switchover has made larger, and
//! routed virtual IPs that were seen to move.
//!
//! A note lies outside of the data, in the history of each node that was told. So it outlasts
//! restarts and failovers, and gets into no backup. A node that was down has an older note, so the newest one counts.
//! Redis and Valkey keep none.

use redoubt_history::Event;

use super::{Deployment, Node};
use crate::Admin;
use crate::link::info::Raise;

/// The directive for the number of replicas in an in-sync set.
pub const SET_SIZE: &str = "target-sync-replicas";

/// The newest backup that any node knows of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct LastBackup {
    /// The time since the backup was complete.
    pub age_secs: u64,
    /// The age from which the backup is too old, if the operator has set one.
    pub max_age_secs: Option<u32>,
}

impl Deployment {
    /// The last backup. Each node measures its age by its own clock.
    pub fn last_backup(&self) -> Option<LastBackup> {
        let noted = |Node { member, .. }: &Node| {
            let time_secs = member.info.backup_last_time.filter(|time| *time > 0)?;
            let max_age_secs = Some(member.info.backup_max_age).filter(|secs| *secs > 0);
            Some(LastBackup { age_secs: member.clock_secs().saturating_sub(time_secs), max_age_secs })
        };
        self.nodes.iter().filter_map(noted).min_by_key(|backup| backup.age_secs)
    }

    /// The operator's value of [`SET_SIZE`], if a switchover has raised it in this shard and has not ended. A master with a
    /// value that the note does not name has got it from the operator since.
    pub fn size_before_raise(&self, shard: usize) -> Option<u32> {
        let nodes = self.nodes_of(shard);
        let notes = nodes.filter_map(|node| node.member.info.set_raised.as_ref());
        let Raise { from, to, .. } = *notes.max_by_key(|note| note.time_ms)?;
        let size = self.master_of(shard).setting(SET_SIZE).parse().ok()?;
        (from != to && [from, to].contains(&size)).then_some(from)
    }
}

impl Admin {
    /// Tells the nodes of a complete backup. Without `max_age_secs` the limit of the last one stays, and 0 ends it.
    pub fn note_backup(&self, deployment: &Deployment, max_age_secs: Option<u32>) {
        let limit = max_age_secs.or_else(|| deployment.last_backup()?.max_age_secs).unwrap_or(0);
        if !self.note(deployment.nodes.iter(), &Event::Backup { max_age_secs: limit }) && limit > 0 {
            self.out.say("[WARNING] No node has noted the backup, so `status` cannot watch its age. Redis and Valkey keep no such note.");
        }
    }

    /// Tells a shard's nodes that [`SET_SIZE`] is raised, or with equal sizes that it no longer is. Returns whether any
    /// node has noted it.
    pub fn note_raise(&self, deployment: &Deployment, shard: usize, from: u32, to: u32) -> bool {
        self.note(deployment.nodes_of(shard), &Event::SetRaised { from, to })
    }

    /// Tells a master that the keys of so many slots are given up.
    pub fn note_lost_slots(&self, master: &Node, slots: usize) {
        self.note(std::iter::once(master), &Event::SlotsLost { slots });
    }

    /// Tells the nodes that all virtual IPs have followed the master.
    pub fn note_moved_routes(&self, deployment: &Deployment) {
        let addresses = deployment.virtual_ips.iter().filter_map(|it| it.address.host.parse().ok()).collect();
        self.note(deployment.nodes.iter(), &Event::VipMoved { addresses });
    }

    /// A verb's work is good without its note, so a node that refuses one draws only a warning.
    fn note<'a>(&self, nodes: impl Iterator<Item = &'a Node>, event: &Event) -> bool {
        let (text, mut is_noted) = (serde_json::json!(event).to_string(), false);
        for member in nodes.map(|node| &node.member).filter(|member| member.info.backup_last_time.is_some()) {
            match self
                .connect(&member.address)
                .and_then(|link| link.call_words(&[b"REPLCONF", b"NOTE", text.as_bytes()]))
            {
                Ok(_) => is_noted = true,
                Err(why) => self.out.warn(format!("{member} has not noted this for `status`. {why}")),
            }
        }
        is_noted
    }
}

#[cfg(test)]
mod tests {
    use super::SET_SIZE;
    use crate::deployment::testing::under_sentinels;

    #[test]
    fn the_note_of_a_node_that_was_down_lowers_no_set() {
        let mut deployment = under_sentinels("abc", "abc");
        deployment.nodes[1].member.info.read("\nset_raised:from=1,to=2,time_ms=9");
        for (size, expected) in [("3", None), ("1", Some(1)), ("2", Some(1))] {
            deployment.nodes[0].config = Some([(SET_SIZE.into(), size.into())].into());
            assert_eq!(deployment.size_before_raise(0), expected);
        }
        deployment.nodes[0].member.info.read("\nset_raised:from=1,to=1,time_ms=10");
        assert_eq!(deployment.size_before_raise(0), None);
    }
}
