//! Findings about a deployment in which one site serves, and another stands by.

use super::Gravity::Risk;
use super::{Act, Fix, Found, listed};
use crate::deployment::{Deployment, Member, Node};

/// The age from which the data of a node that stands by are reported. The alert has the same limit.
const MOST_LAG_MS: u64 = 10_000;

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    let serving = deployment.serving_site();
    if !serving.is_named() {
        return;
    }
    let astray = members(deployment.masters_to_switch().filter(|master| {
        master.member.answers()
            && [deployment.masters_site(master.shard), master.serving_site()] != [serving; 2]
    }));
    if !astray.is_empty() {
        let text = format!(
            "Site {serving} is to serve, but {} has not switched to it. Writes may wait for the line between the sites.",
            listed(&astray)
        );
        let switch = Act::run(["switch-site", serving.name()]);
        let fix = Fix::of("To end the switch, run", switch, ". The same command takes the other site too.");
        return found.add(Risk, "site-switch-unfinished", astray, text, fix);
    }
    // After a takeover, the nodes of the other site are down, and the former masters have no shard.
    let is_site_down = deployment.sites().len() == 1 && deployment.down().next().is_some();
    let has_standby = |master: &&Node| {
        is_site_down || deployment.replicas_of(master.shard).any(|it| deployment.stands_by(it))
    };
    let lacking = members(deployment.serving().filter(|master| !has_standby(master)));
    if !lacking.is_empty() {
        let text = format!(
            "No node of another site follows {}, so the loss of site {serving} would cost data.",
            listed(&lacking)
        );
        let fix = "Add hosts at another site (docs/standby.md). To do without, run `redoubtctl config set serving-site ''`.";
        found.add(Risk, "standby-missing", lacking, text, fix);
    }
    // A node without a link has a finding of its own.
    let lags = |node: &&Node| {
        node.member.info.is_linked() && deployment.stands_by(node) && node.data_age_ms() > Some(MOST_LAG_MS)
    };
    if let Some(worst) = deployment.nodes.iter().filter(lags).filter_map(Node::data_age_ms).max() {
        let lagging = members(deployment.nodes.iter().filter(lags));
        let text = format!(
            "The standby is up to {} s behind, on {}. A takeover would lose the writes of that time.",
            worst / 1000,
            listed(&lagging)
        );
        let fix = Fix::wait(
            "If this lasts, the line between the sites carries less than clients write, or the hosts' clocks differ.",
        );
        found.add(Risk, "standby-lags", lagging, text, fix);
    }
}

fn members<'a>(nodes: impl Iterator<Item = &'a Node>) -> Vec<&'a Member> {
    nodes.map(|node| &node.member).collect()
}
