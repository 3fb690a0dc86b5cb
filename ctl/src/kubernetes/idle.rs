//! Finds out whether `settle` has nothing to do, while some pods lack a machine.
//!
//! A drained machine must not fail an upgrade that changes only the application beside the members. But a pod that has
//! never been a member, or slots that have yet to move, are work that is left.

use std::collections::BTreeSet;

use redoubt_admin::Result;
use redoubt_admin::deployment::field;
use redoubt_admin::deployment::findings::Gravity;
use redoubt_admin::link::nodes::lines;
use redoubt_wire::slots::SLOT_COUNT;

use super::files;
use super::hooks::{CURABLE, NOT_IN_FORCE};
use super::layout::Layout;
use super::rollout::Pod;
use crate::ctl::Ctl;

/// Whether the deployment serves, has exactly the layout's members, and uses the release's files wherever it runs.
pub fn is_as_declared(ctl: &Ctl, layout: &Layout, pods: &[Pod]) -> Result<bool> {
    for pod in pods.iter().filter(|pod| !pod.lacks_machine) {
        files::demand_in_force(&ctl.connect(&layout.release.node(&pod.name))?)?;
    }
    let deployment = ctl.survey()?;
    let is_down =
        deployment.troubles().any(|it| it.gravity == Gravity::Outage && !CURABLE.contains(&it.name));
    if is_down || deployment.finding(&NOT_IN_FORCE).is_some() {
        return Ok(false);
    }
    let members: BTreeSet<String> = if let Some(shards) = layout.shards {
        let (_, known) = lines(&ctl.connect(&deployment.master_of(0).member.address)?)?;
        let masters = known.iter().filter(|line| line.master.is_none());
        if !are_shared(&Vec::from_iter(masters.map(|line| line.slots.len())), shards.into()) {
            return Ok(false);
        }
        known.iter().map(|line| line.hostname.to_string()).collect()
    } else {
        // The files declare all nodes, but a Sentinel is known to its peers only once it has run.
        let peers = deployment.sentinels.iter().flat_map(|sentinel| &sentinel.peers);
        peers.map(|peer| field(peer, "ip").to_string()).collect()
    };
    Ok(members == BTreeSet::from_iter(pods.iter().map(|pod| layout.release.node(&pod.name).host)))
}

/// Whether each shard has its share of the slots, within the 2% that `rebalance` leaves alone.
fn are_shared(counts: &[usize], shards: usize) -> bool {
    let share = usize::from(SLOT_COUNT) / shards;
    counts.len() == shards && counts.iter().all(|count| count.abs_diff(share) <= count / 50 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_growth_is_work_that_is_left() {
        assert!(are_shared(&[5461, 5462, 5461], 3));
        assert!(!are_shared(&[5461, 5462, 5461], 4));
        assert!(!are_shared(&[5461, 5462, 5461, 0], 3));
        assert!(!are_shared(&[4096, 5462, 5461, 1365], 4));
    }
}
