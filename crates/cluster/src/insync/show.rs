//! The in-sync set for operators: the fields of CLUSTER INSYNC, and the log of what blocks a change.

use redoubt_insync::record::Seat;

use super::note::node_of;
use crate::id::NodeId;
use crate::members::Key;
use crate::migration::ranges_text;
use crate::{Cluster, Level, Ms};

/// The time after which an obstacle to a change is logged. A master that has just started meets one for two seconds.
const LASTING_MS: Ms = 3000;

impl Cluster {
    /// The fields of CLUSTER INSYNC.
    pub fn describe_insync(&self) -> Vec<(&'static str, String)> {
        let obstacle = match (&self.insync.own.obstacle, self.record()) {
            (Some((why, _)), _) => Some(why.clone()),
            (None, record) => record.and_then(|record| self.check_majority(record).err()),
        };
        let obstacle = self.dispute().map(|(rival, _)| self.dispute_text(rival)).or(obstacle);
        let state = match (self.has_set(), &obstacle) {
            (_, Some(_)) => "blocked",
            _ if self.insync.own.due_change.is_some() => "changing",
            (true, None) => "on",
            (false, None) => "off",
        };
        let mut fields = vec![("state", state.to_owned()), ("shard", self.shard().to_string())];
        fields.extend(obstacle.map(|why| ("why", why)));
        if let Some(record) = self.record() {
            let ids = |ids: &mut dyn Iterator<Item = NodeId>| {
                ids.map(|id| id.to_string()).collect::<Vec<_>>().join(" ")
            };
            let nodes = |seats: &std::collections::BTreeSet<Seat>| ids(&mut seats.iter().filter_map(node_of));
            fields.extend([
                ("epoch", record.epoch.to_string()),
                ("master", ids(&mut record.master.addr.into_iter())),
                ("replicas", ids(&mut record.replicas.iter().filter_map(|holder| holder.addr))),
                (
                    "copies",
                    record.holders().map(|holder| holder.copy.to_string()).collect::<Vec<_>>().join(" "),
                ),
                ("slots", ranges_text(&record.slots)),
                ("target-sync-replicas", record.settings.target.to_string()),
                ("min-sync-replicas", record.settings.min.to_string()),
                ("max-unacknowledged-ms", record.settings.max_unacknowledged_ms.to_string()),
                ("patience-ms", record.ack_timeout_ms.to_string()),
                ("seats", nodes(&record.seats)),
                ("former-seats", nodes(&record.former_seats)),
                ("seats-in-reach", nodes(&self.seats_in_reach(record))),
            ]);
        }
        let has_seat = |(shard, kept): &(&NodeId, &super::Kept)| {
            let is_needed = **shard == self.shard() || self.nodes_of(**shard).next().is_some();
            is_needed && kept.in_force().is_some_and(|record| record.seated().any(|id| id == self.id()))
        };
        let shards = self.insync.kept.iter().filter(has_seat).map(|(shard, _)| shard.to_string());
        fields.push(("has-seat-for", shards.collect::<Vec<_>>().join(" ")));
        fields
    }

    /// Notes why a due change cannot be made, and logs a reason that lasts.
    pub(super) fn note_obstacle(&mut self, why: Option<&String>) {
        let (now, own) = (self.now.ms, &mut self.insync.own);
        let Some(why) = why else { return own.obstacle = None };
        own.obstacle.take_if(|(known, _)| known != why);
        let (_, log_at) = own.obstacle.get_or_insert_with(|| (why.clone(), Some(now + LASTING_MS)));
        if log_at.take_if(|at| *at <= now).is_some() {
            let verb = if self.has_set() { "change" } else { "start" };
            self.log(Level::Warning, format!("The in-sync set cannot {verb}: {why}"));
        }
    }

    /// A node's name in messages: its address, and its id.
    pub(super) fn node_name(&self, key: Key) -> String {
        let node = &self.members[key];
        if node.has_address() {
            format!("{}:{} ({})", node.ip, self.replication_port(node), node.id)
        } else {
            node.id.to_string()
        }
    }
}
