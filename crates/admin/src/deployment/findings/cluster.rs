//! Findings about a cluster's slots, and about what its nodes think of each other.

use redoubt_wire::slot_set::SlotSet;

use super::Gravity::{Degraded, Outage};
use super::{Act, Fix, Found, listed};
use crate::deployment::{ClusterView, Deployment, Member};
use crate::link::nodes::ranges_text;

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    let views: Vec<(&Member, &ClusterView)> =
        deployment.nodes.iter().filter_map(|node| Some((&node.member, node.cluster.as_ref()?))).collect();
    let Some(&(first, its_view)) = views.first() else { return };
    let those = |holds: &dyn Fn(&ClusterView) -> bool| -> Vec<&Member> {
        views.iter().filter(|(_, view)| holds(view)).map(|(member, _)| *member).collect()
    };
    let repair = |before: &str| Fix::of(before, deployment.cluster_verb("fix", &[]), ".");
    let uncovered = deployment.shards.iter().fold(SlotSet::full(), |rest, shard| rest.without(&shard.slots));
    if !uncovered.is_empty() {
        let text = format!("No master owns the slots {}.", ranges_text(&uncovered));
        let is_new = uncovered == SlotSet::full();
        let fix = if is_new {
            "Make a cluster of the nodes with `redoubtctl cluster create`.".into()
        } else {
            repair("Run")
        };
        found.add(Outage, "slots-uncovered", [], text, fix);
    }
    let mut down = those(&|view| !view.is_up);
    if deployment.hidden_master().is_some() {
        // Nodes that stand by take no writes anyway, and say nothing about a site that they miss.
        down.retain(|member| {
            deployment.node_at(&member.address).is_none_or(|node| !deployment.stands_by(node))
        });
    }
    if !down.is_empty() {
        let text = format!("The cluster is down for {}.", listed(&down));
        let fix = "A node serves when it reaches most masters and knows a working owner of every slot: start those that are down.";
        found.add(Outage, "cluster-down", down.iter().copied(), text, fix);
    }
    for (member, view) in &views {
        view.in_doubt
            .iter()
            .for_each(|text| found.add(Outage, "migration-in-doubt", [*member], text, repair("Run")));
    }
    if let open @ [_, ..] = &those(&|view| !view.me.migrating.is_empty() || !view.me.importing.is_empty())[..]
    {
        let text = format!("Slots are being moved key by key, or were left open, on {}.", listed(open));
        found.add(
            Degraded,
            "slots-open",
            open.iter().copied(),
            text,
            repair("Wait for a reshard that runs. Otherwise run"),
        );
    }
    let firewall = "If this lasts, check that the nodes reach each other's bus ports.";
    if let others @ [_, ..] = &those(&|view| view.owners != its_view.owners)[..] {
        let text = format!("The owners of the slots are not the same for {first} as for {}.", listed(others));
        found.add(Degraded, "slots-disputed", others.iter().copied(), text, firewall);
    }
    for (member, view) in &views {
        if let others @ [_, ..] = &those(&|other| !other.alive.contains(&view.me.id))[..] {
            let text =
                format!("Node {member} answers, but is unknown or counts as failed on {}.", listed(others));
            let connect = Act::connect(others.iter().copied().chain([*member]));
            found.add(Degraded, "node-cut-off", [*member], text, Fix::new(firewall, [connect]));
        }
        // A node counts as failed only if most masters miss it. A cut between two hosts shows just as a suspicion.
        let suspected = views.iter().filter(|(other, its)| {
            !other.info.loading && view.alive.contains(&its.me.id) && !view.heard.contains(&its.me.id)
        });
        found.add_apart(member, &suspected.map(|(other, _)| *other).collect::<Vec<_>>(), firewall);
    }
}
