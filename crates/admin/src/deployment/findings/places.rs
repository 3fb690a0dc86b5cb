//! Findings about the hosts and zones whose loss the deployment would not survive.

use super::{Act, Fix, Found, Gravity};
use crate::deployment::{Deployment, Mode};

const THIRD_ZONE: &str = "To go on with `min-sync-zones 2`, each master needs replicas in two other zones: add them with \
    `redoubtctl add`. Or let writes go on in one zone, with `redoubtctl config set min-sync-zones 1`.";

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
            let needs_zone = loss.only_lacks_zones() && !has_trouble;
            let fix = if needs_zone { THIRD_ZONE.into() } else { fix_for_host(deployment, has_trouble) };
            found.add(Gravity::Risk, name, members, text, fix);
        }
    }
    for (zone, hosts) in deployment.zones() {
        let loss = losses.of_zone(&hosts);
        if !loss.is_harmless() && hosts.len() > 1 {
            let name = if loss.loses.is_empty() { "zone-stops-service" } else { "zone-costs-data" };
            let fix = if deployment.mode == Mode::Cluster && deployment.can_spread_beyond(&hosts, &loss) {
                Fix::of("Run", deployment.cluster_verb("rebalance", &["--spread"]), ".")
            } else if loss.only_lacks_zones() {
                THIRD_ZONE.into()
            } else {
                "Give each master a replica in another zone, and keep most voters out of any one zone, which takes three zones: \
                 `redoubtctl add`, then `redoubtctl remove`. A master takes such a replica into its in-sync set by itself."
                    .into()
            };
            let members = deployment.members().filter(|member| hosts.contains(member.host.as_str()));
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

#[cfg(test)]
mod tests {
    use crate::deployment::Deployment;
    use crate::deployment::testing::{cluster, under_sentinels};

    /// Puts the hosts a and b into one zone, c and d into a second, and all others into a third.
    fn in_zones(mut deployment: Deployment) -> Deployment {
        let nodes = deployment.nodes.iter_mut().map(|node| &mut node.member);
        for member in nodes.chain(deployment.sentinels.iter_mut().map(|sentinel| &mut sentinel.member)) {
            member.info.availability_zone =
                ["ab", "cd"].into_iter().find(|zone| zone.contains(&member.host)).unwrap_or("rest").into();
        }
        deployment
    }

    fn about_zones(deployment: &Deployment) -> Vec<String> {
        let findings = deployment.findings().into_iter().filter(|it| it.name.starts_with("zone-"));
        findings.map(|it| format!("{} {}", it.text, it.fix)).collect()
    }

    #[test]
    fn witnesses_count_in_their_zones() {
        assert_eq!(about_zones(&in_zones(under_sentinels("abcd", "abcde"))), [""; 0]);
        let found = about_zones(&in_zones(under_sentinels("ec", "eabfg")));
        assert!(
            matches!(&found[..], [one] if one.contains("zone rest") && one.contains("2 of 5 Sentinels")),
            "{found:?}"
        );
    }

    #[test]
    fn a_shard_in_one_zone_is_spread_if_other_zones_have_nodes_to_spare() {
        for (shards, spreads) in [(&["ab", "ce", "fd"], true), (&["ab", "ac", "be"], false)] {
            let found = about_zones(&in_zones(cluster(shards)));
            assert!(found[0].contains("cost data") && found[0].contains("--spread") == spreads, "{found:?}");
        }
    }

    #[test]
    fn no_spreading_is_advised_that_would_not_help_or_is_ruled_out() {
        assert!(
            !in_zones(cluster(&["ac", "bd", "ce", "ea"])).is_badly_spread(),
            "four masters in three zones"
        );
        let mut confined = in_zones(cluster(&["ab", "ce", "fd"]));
        assert!(confined.is_badly_spread());
        confined.nodes[0].config = Some([(crate::deployment::MIGRATION.into(), "no".into())].into());
        assert!(!confined.is_badly_spread());
    }

    #[test]
    fn min_sync_zones_is_reported_if_replies_wait_for_no_set() {
        for (state, bound, is_reported) in
            [("serving", "0", false), ("serving", "100", true), ("off", "0", true)]
        {
            let mut deployment = in_zones(under_sentinels("ace", "ace"));
            let settings = [("min-sync-zones", "2"), ("max-unacknowledged-ms", bound)];
            deployment.nodes[0].config =
                Some(settings.map(|(name, value)| (name.into(), value.into())).into());
            deployment.nodes[0].member.info.read(&format!("\ninsync_state:{state}"));
            assert_eq!(
                deployment.findings().iter().any(|it| it.name == "zones-need-set"),
                is_reported,
                "{state}"
            );
        }
    }

    #[test]
    fn min_sync_zones_needs_nodes_in_three_zones_to_survive_the_loss_of_one() {
        for (nodes, survives) in [("abcd", false), ("abcde", true)] {
            let mut deployment = in_zones(under_sentinels(nodes, "abcde"));
            for node in &mut deployment.nodes {
                node.config = Some([("min-sync-zones".into(), "2".into())].into());
                node.member.info.read("\ninsync_state:following\nredoubt_version:0.5.0");
            }
            let losses = deployment.losses();
            for zone in ["ab", "cd"] {
                let loss = losses.of_zone(&deployment.zones()[zone]).to_string();
                assert_eq!(loss.contains("`min-sync-zones 2`"), !survives, "{nodes}: {loss}");
            }
            assert!(about_zones(&deployment).iter().all(|it| it.contains("replicas in two other zones")));
            assert!(!deployment.is_badly_spread());
        }
    }

    #[test]
    fn an_in_sync_set_inside_of_one_zone_is_a_risk() {
        for (zones, is_risk) in [(["x", "x", "y"], true), (["x", "y", "x"], false), (["x", "x", "x"], false)]
        {
            let mut deployment = under_sentinels("abc", "def");
            for (at, (node, zone)) in deployment.nodes.iter_mut().zip(zones).enumerate() {
                node.member
                    .info
                    .read(&format!("\ninsync_copy:{at}\ninsync_set:0,1\navailability_zone:{zone}"));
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
