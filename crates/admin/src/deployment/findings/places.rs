//! Findings about the hosts and zones whose loss the deployment would not survive.

use std::collections::{BTreeMap, BTreeSet};

use super::{Act, Fix, Found, Gravity};
use crate::deployment::{Deployment, Member, Mode};

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    // Where service has stopped already, every host would get the same finding.
    let losses = deployment.losses();
    if !losses.of(|_| false).is_harmless() {
        return;
    }
    let has_trouble = found.0.iter().any(|other| other.gravity < Gravity::Risk);
    for host in deployment.hosts() {
        let loss = losses.of_host(host);
        if !loss.is_harmless() {
            let name = if loss.loses.is_empty() { "host-stops-service" } else { "host-costs-data" };
            let members = deployment.members().filter(|member| member.host == host);
            let text = format!("The loss of host {host} would {loss}.");
            found.add(Gravity::Risk, name, members, text, fix_for_host(deployment, has_trouble));
        }
    }
    for (zone, hosts) in deployment.zones() {
        let is_there = |member: &Member| hosts.contains(member.host.as_str());
        let loss = losses.of(is_there);
        if !loss.is_harmless() && hosts.len() > 1 {
            let name = if loss.loses.is_empty() { "zone-stops-service" } else { "zone-costs-data" };
            let fix = "Give each master a replica in another zone, and keep most voters out of any one zone: `redoubtctl \
                       add`, then `redoubtctl remove`. A master takes such a replica into its in-sync set by itself.";
            let members = deployment.members().filter(|member| is_there(member));
            found.add(Gravity::Risk, name, members, format!("The loss of zone {zone} would {loss}."), fix);
        }
    }
}

fn fix_for_host(deployment: &Deployment, has_trouble: bool) -> Fix {
    let lacks_sets = deployment.needs_sets_to_fail_over()
        && !deployment.masters().any(|master| deployment.has_set(master));
    let lacks_nodes = deployment.hosts().len() < 3
        || deployment.masters().any(|master| deployment.replicas_of(master.shard).next().is_none());
    let has_unfit_host = deployment.nodes_with_agents().any(|node| !deployment.hindrances(node).is_empty());
    if has_trouble || has_unfit_host {
        "Fix the findings above first: a member that is out of order may be the cause.".into()
    } else if !deployment.paused().is_empty() {
        Fix::of("End the pause first, with", Act::run(["resume"]), ".")
    } else if lacks_sets {
        Fix::of(
            "Fewer than three shards fail over only with in-sync sets, on three hosts. Run",
            Act::run(["config", "set", "target-sync-replicas", "1"]),
            ", or add shards with `redoubtctl add --shard`.",
        )
    } else if deployment.mode != Mode::Cluster {
        Fix::add_host(
            deployment,
            ": Sentinels have to run on three hosts, and replicas on other hosts than their master.",
        )
    } else if lacks_nodes {
        Fix::add_host(
            deployment,
            ": a cluster needs three hosts, and a replica for each master. `redoubtctl cluster rebalance --spread` then spreads the nodes.",
        )
    } else {
        Fix::of("Run", deployment.cluster_verb("rebalance", &["--spread"]), ".")
    }
}

impl Deployment {
    /// The hosts of each `availability-zone`, if the nodes name more than one. A Sentinel is in the zone of its host.
    pub fn zones(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut zones = BTreeMap::<&str, BTreeSet<&str>>::new();
        for node in self.nodes.iter().filter(|node| !node.setting("availability-zone").is_empty()) {
            zones.entry(node.setting("availability-zone")).or_default().insert(&node.member.host);
        }
        if zones.len() > 1 { zones } else { BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use crate::deployment::testing::under_sentinels;

    #[test]
    fn an_in_sync_set_inside_of_one_zone_is_a_risk() {
        for (zones, is_risk) in [(["x", "x", "y"], true), (["x", "y", "x"], false), (["x", "x", "x"], false)]
        {
            let mut deployment = under_sentinels("abc", "def");
            for (at, (node, zone)) in deployment.nodes.iter_mut().zip(zones).enumerate() {
                node.config = Some([("availability-zone".into(), zone.into())].into());
                node.member.info.read(&format!("\ninsync_copy:{at}\ninsync_set:0,1"));
            }
            let findings = deployment.findings();
            assert_eq!(
                findings.iter().any(|finding| finding.name == "zone-stops-service"),
                is_risk,
                "{zones:?}"
            );
        }
    }
}
