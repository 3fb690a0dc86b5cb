//! The zones of a deployment: groups of hosts that fail together.

use std::collections::{BTreeMap, BTreeSet};

use super::loss::{Loss, Losses};
use super::{Deployment, Member, Node};

/// With `no`, the operator has chosen each replica's shard, as the Helm chart does. Zones are then no reason to change that.
pub const MIGRATION: &str = "cluster-allow-replica-migration";

/// Whether two values of `availability-zone` name the same zone. The empty one names none.
pub fn is_same_zone(one: &str, other: &str) -> bool {
    !one.is_empty() && one == other
}

impl Member {
    /// The member's `availability-zone`. It is empty if the member has none, or does not answer.
    pub fn zone(&self) -> &str {
        &self.info.availability_zone
    }
}

impl Node {
    /// Whether this master refuses writes for `min-sync-zones`.
    pub fn lacks_zone(&self) -> bool {
        let info = &self.member.info;
        info.insync_replicas.is_some() && info.insync_zones.unwrap_or(1) < self.number("min-sync-zones")
    }
}

impl Deployment {
    /// The hosts of each zone, if the members name more than one. A member that names none is in the zone of its host.
    /// The zones of a site that stands by are left out.
    pub fn zones(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let (mut zones, serving) = (BTreeMap::<&str, BTreeSet<&str>>::new(), self.serving_site());
        for member in self.members().filter(|it| !it.zone().is_empty() && !serving.leaves_out(it.site())) {
            zones.entry(member.zone()).or_default().insert(&member.host);
        }
        if zones.len() > 1 { zones } else { BTreeMap::new() }
    }

    /// The nodes that name no zone, if others do.
    pub fn nodes_without_zone(&self) -> Vec<&Member> {
        let (lacking, having): (Vec<_>, Vec<_>) = self
            .node_members()
            .filter(|member| member.answers())
            .partition(|member| member.zone().is_empty());
        if having.is_empty() { Vec::new() } else { lacking }
    }

    /// Whether the loss of one host would do harm, or one zone has all copies of a shard although others have nodes to spare.
    pub fn is_badly_spread(&self) -> bool {
        let losses = self.losses();
        let is_harmful = |loss: Loss| !loss.is_harmless() && !loss.only_lacks_zones();
        self.hosts().iter().any(|host| is_harmful(losses.of_host(host)))
            || self.zones().values().any(|hosts| self.can_spread_beyond(hosts, &losses.of_zone(hosts)))
    }

    /// Whether another placement of a cluster's nodes would lessen the `loss` of a zone with these `hosts`.
    pub(super) fn can_spread_beyond(&self, hosts: &BTreeSet<&str>, loss: &Loss) -> bool {
        let is_outside = |node: &&Node| !hosts.contains(node.member.host.as_str()) && !self.stands_by(node);
        let outside = self.nodes.iter().filter(is_outside).count();
        let shards = self.serving().count();
        let has_too_many_masters = loss.lacks_votes
            && 2 * shards.div_ceil(self.zones().len()) < shards
            && self.serving().any(|master| !self.has_set(master));
        let may_move = self.nodes.iter().all(|node| node.setting(MIGRATION) != "no");
        (!loss.lost_shards.is_empty() || has_too_many_masters) && outside >= shards && may_move
    }
}

impl Losses<'_> {
    /// The consequences of losing the zone that has these hosts.
    pub fn of_zone(&self, hosts: &BTreeSet<&str>) -> Loss {
        self.of(|member| hosts.contains(member.host.as_str()))
    }
}
