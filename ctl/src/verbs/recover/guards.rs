//! The reasons for which `recover` must not give anything up yet. They hold in both modes.

use std::time::{Duration, Instant};

use redoubt_admin::deployment::findings::Finding;
use redoubt_admin::deployment::{Absence, Deployment, Member, Mode};
use redoubt_admin::{Error, Result};

use super::{cluster, sentinels, shards_in_need, takeover};
use crate::ctl::Ctl;

/// The time that members get for finding each other, since one may just have started.
const MEETING: Duration = Duration::from_secs(5);

/// Surveys the deployment when nothing speaks against recovering its shards in need, if it still has any.
pub fn pass(ctl: &Ctl) -> Result<Deployment> {
    let began = Instant::now();
    let deployment = ctl.survey_until(|now| {
        let shards = shards_in_need(now);
        if shards.is_empty() || demand_knowledge(now, &shards).is_err() {
            return None;
        }
        match apart(now, &shards) {
            Some(found) if began.elapsed() < MEETING.min(ctl.timeout / 2) => Some(found.text),
            Some(_) => None,
            None => still_heard(now, &shards),
        }
    })?;
    let shards = shards_in_need(&deployment);
    if !shards.is_empty() {
        demand_knowledge(&deployment, &shards)?;
        if let Some(found) = apart(&deployment, &shards) {
            return Err(Error::no(format_args!("{found} If that cannot be mended, stop one side.")));
        }
        if deployment.mode == Mode::Sentinel {
            sentinels::demand_fullest_may_lead(&deployment)?;
        }
    }
    Ok(deployment)
}

/// Fails while a member that runs may hold more than is known, or while something else holds the failover up.
fn demand_knowledge(deployment: &Deployment, shards: &[usize]) -> Result {
    for member in deployment.members() {
        if let Some(Absence::Refused(why)) = &member.absence {
            return Err(why
                .clone()
                .advise("That member runs, and may have the data. Log in so that it answers, or stop it."));
        }
    }
    let mut copies = shards.iter().flat_map(|shard| deployment.copies_of(*shard));
    if let Some(node) = copies.find(|node| node.member.info.loading) {
        return Err(Error::no(match deployment.finding(&["aside-waits"]) {
            Some(found) => found.to_string(),
            None => format!("{} is loading its files, which may have every write. Wait for it.", node.member),
        }));
    }
    if !deployment.paused().is_empty() {
        return Err(Error::no("Automatic failover is paused. Run `redoubtctl resume` first."));
    }
    if deployment.mode == Mode::Sentinel && deployment.copies_of(0).is_empty() {
        return Err(Error::no(
            "No node runs. Start one, also if it is empty, and `redoubtctl restore` a backup afterwards.",
        ));
    }
    Ok(())
}

/// The finding about members that run and do not reach each other. Each side would go on without the other.
fn apart(deployment: &Deployment, shards: &[usize]) -> Option<Finding> {
    // Masters may have marked such a node as failed before they were lost. Elsewhere that mark outlasts a node's return.
    let is_takeover = takeover::site(deployment, shards).is_some() && deployment.sites().len() == 1;
    deployment.finding(if is_takeover { &["members-apart", "node-cut-off"] } else { &["members-apart"] })
}

/// Names a member that the plan gives up or passes over, although another still hears from it. It is then only hidden
/// from here, or has stopped a moment ago.
fn still_heard(deployment: &Deployment, shards: &[usize]) -> Option<String> {
    let mut silent: Vec<&Member> = deployment.down().collect();
    if deployment.mode == Mode::Cluster && takeover::site(deployment, shards).is_none() {
        // Other shards of a cluster stay as they are.
        let nodes = shards.iter().flat_map(|shard| deployment.nodes_of(*shard));
        let concerned =
            Vec::from_iter(nodes.chain(cluster::gone(deployment, shards)).map(|node| &node.member));
        silent.retain(|member| member.is_among(&concerned));
    }
    for member in silent {
        if let Some(witness) = deployment.witness_of(member) {
            return Some(format!(
                "{witness} still reaches {member}, so that is not gone. Let it answer this host, or stop it."
            ));
        }
    }
    None
}
