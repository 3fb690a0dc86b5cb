//! The in-sync set for operators: the fields of CLUSTER INSYNC.

use redoubt_insync::record::Seat;

use super::note::node_of;
use crate::Cluster;
use crate::id::NodeId;
use crate::migration::ranges_text;

impl Cluster {
    /// The fields of CLUSTER INSYNC.
    pub fn describe_insync(&self) -> Vec<(&'static str, String)> {
        let obstacle = match (&self.insync.own.leader.blockage.why, self.record()) {
            (Some(why), _) => Some(why.clone()),
            (None, record) => record.and_then(|record| self.scene().check_majority(record).err()),
        };
        let obstacle = self.dispute().map(|(rival, _)| self.dispute_text(rival)).or(obstacle);
        let state = match (self.has_set(), &obstacle) {
            (_, Some(_)) => "blocked",
            _ if self.insync.own.leader.due_since().is_some() => "changing",
            (true, None) => "on",
            (false, None) => "off",
        };
        let mut fields = vec![("state", state.to_owned()), ("shard", self.shard().to_string())];
        let would_take_one = state == "off"
            && self.members[self.me].is_master()
            && self.summary().is_some_and(|me| me.is_automatic);
        let lack = if would_take_one { self.check_automatic_start().err() } else { None };
        fields.extend(obstacle.or(lack).map(|why| ("why", why)));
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
            ]);
            fields.extend(record.setting_fields());
            fields.extend([
                ("seats", nodes(&record.seats)),
                ("former-seats", nodes(&record.former_seats)),
                ("seats-in-reach", nodes(&self.scene().seats_in_reach(record))),
            ]);
            if record.settings.serving.is_named() {
                let scene = self.scene();
                let standby = scene.nodes_of(self.shard()).filter(|key| scene.stands_by(*key));
                fields.push(("standby", ids(&mut standby.map(|key| self.members[key].id))));
            }
        }
        let has_seat = |(shard, kept): &(&NodeId, &super::Kept)| {
            let is_needed = **shard == self.shard() || self.scene().nodes_of(**shard).next().is_some();
            is_needed && kept.in_force().is_some_and(|record| record.seated().any(|id| id == self.id()))
        };
        let shards = self.insync.kept.iter().filter(has_seat).map(|(shard, _)| shard.to_string());
        fields.push(("has-seat-for", shards.collect::<Vec<_>>().join(" ")));
        fields
    }
}
