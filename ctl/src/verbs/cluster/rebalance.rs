//! `rebalance`: each master gets its share of the slots, and with `--cluster-spread` each host its share of the masters.

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::args::Rebalance;
use super::hosts::Layout;
use super::survey::{Node, Survey};
use super::transfer::{self, Plan};
use super::{check, create, shares};
use redoubt_admin::deployment::field;
use redoubt_admin::link::fields;
use redoubt_admin::{Admin, Error, Result};

const REQUEST: &str = "rebalance";

pub(super) fn run(admin: &Admin, args: &Rebalance) -> Result {
    let (mut survey, note) = transfer::prepare(admin, &args.entry, &args.moving, "before rebalancing")?;
    let weights = weights(&survey, args)?;
    if args.parts_replicas_first {
        part_replicas_first(admin, &mut survey, &weights)?;
    }
    let owned: Vec<&SlotSet> = survey.nodes.iter().map(|node| &node.me.slots).collect();
    let has: Vec<usize> = owned.iter().map(|slots| slots.len()).collect();
    let wanted = shares::divide(SLOT_COUNT.into(), &weights, &has);
    let pairs = || has.iter().zip(&wanted);
    let is_off =
        pairs().any(|(has, wants)| has.abs_diff(*wants) as f64 * 100.0 > args.threshold * *has as f64);
    if args.spread_only {
        admin.out.record("moves", [(); 0]);
    } else if is_off || note.request == REQUEST {
        let (nodes, total) =
            (pairs().filter(|(has, wants)| *has + *wants > 0).count(), weights.iter().sum::<f64>());
        admin.out.say(format_args!(">>> Rebalancing across {nodes} nodes. Total weight = {total:.2}"));
        let plan = Plan::new(admin, &survey, shares::moves(&owned, &wanted), &args.moving)?;
        if !admin.dry_run {
            plan.carry_out(admin, &mut survey, REQUEST.into())?;
        }
    } else {
        admin.out.record("moves", [(); 0]);
        admin.out.say(format_args!(
            "*** No rebalancing needed! All nodes are within the {:.2}% threshold.",
            args.threshold
        ));
        if !args.use_empty && survey.masters().any(|node| node.me.slots.is_empty()) {
            admin.out.say("*** Masters without slots take part only with --cluster-use-empty-masters.");
        }
    }
    if args.spread || args.spread_only {
        spread(admin, &mut survey)?;
    }
    admin.stops_here();
    Ok(())
}

/// The rebalancing weight of each surveyed node.
fn weights(survey: &Survey, args: &Rebalance) -> Result<Vec<f64>> {
    let takes_part = |node: &Node| node.is_master() && (args.use_empty || !node.me.slots.is_empty());
    let mut weights: Vec<f64> = survey.nodes.iter().map(|node| f64::from(takes_part(node))).collect();
    for (name, weight) in &args.weights {
        // A master that an earlier run emptied has become a replica.
        let named = survey.named(name).filter(|node| node.is_master() || *weight == 0.0);
        let place = survey.nodes.iter().position(|node| Some(node) == named);
        weights[place.ok_or_else(|| Error::refused(format!("No such master node {name}")))?] = *weight;
    }
    match weights.iter().any(|weight| *weight > 0.0) {
        true => Ok(weights),
        false => Err("Every master has the weight 0. One at least must keep slots.".into()),
    }
}

/// Spreads masters and replicas over the hosts one step at a time, so that at most two shards wait for a replica's
/// first sync.
fn spread(admin: &Admin, survey: &mut Survey) -> Result {
    admin.out.say(">>> Spreading masters and replicas over the hosts");
    let mut layout = check::layout(survey);
    let mut steps = Vec::new();
    loop {
        let spares = spares(survey)?;
        if part_replicas(admin, survey, &mut layout, &spares, &mut steps)? {
            continue;
        }
        let Some(promotions) = layout.part_masters(&spares) else { break };
        for replica in promotions {
            if announce(admin, &mut steps, format!("Failing over to {}", survey.nodes[replica])) {
                let former = survey.nodes[replica].me.master;
                promote(admin, &mut survey.nodes[replica])?;
                survey.settle(admin)?;
                if let Some(former) = former.and_then(|id| survey.get(id)) {
                    admin.until_copied(&former.link)?;
                }
            }
        }
    }
    admin.out.record("spread", steps);
    check::record_nodes(admin, survey);
    let risks = layout.risks(|node| survey.nodes[node].to_string());
    for risk in &risks {
        let place = if risk.starts_with("Zone") { "in other zones" } else { "on other hosts" };
        admin.out.say(format_args!("*** {risk} Add nodes {place}."));
    }
    let has_two_copies = layout.shards.iter().any(|shard| shard.len() == 2);
    if has_two_copies && survey.nodes.iter().any(|node| node.has_setting("min-sync-zones", "2")) {
        admin.out.say("*** With `min-sync-zones 2`, a shard of two nodes refuses writes when it loses one. Add replicas in a third zone.");
    } else if risks.is_empty() {
        admin.out.say("[OK] Placed so, the cluster survives the loss of any one host.");
    }
    for replica in layout.part_masters(&[]).into_iter().flatten() {
        admin.out.say(format_args!(
            "*** Only members of in-sync sets were promoted. For a more even load, run `redoubtctl switchover --to {}`.",
            survey.nodes[replica]
        ));
    }
    Ok(())
}

/// Exchanges replicas before empty masters get slots, so that no keys ever depend on one host.
fn part_replicas_first(admin: &Admin, survey: &mut Survey, weights: &[f64]) -> Result {
    let mut layout = check::layout_of(survey, |node| weights[node] > 0.0);
    // An earlier run may have ended while replicas copied their new masters.
    let mut replicas = layout.shards.iter().flat_map(|shard| &shard[1..]);
    replicas.try_for_each(|replica| admin.until_copied(&survey.nodes[*replica].link))?;
    let mut goes_on = !layout.risks(|node| node.to_string()).is_empty();
    while goes_on {
        let spares = spares(survey)?;
        goes_on = part_replicas(admin, survey, &mut layout, &spares, &mut Vec::new())?;
    }
    let mut empty = layout.shards.iter().filter(|shard| survey.nodes[shard[0]].me.slots.is_empty());
    empty.try_for_each(|shard| create::until_set_is_whole(admin, &survey.nodes[shard[0]], shard.len() - 1))
}

/// Gives replicas other masters, as one step of `layout` says, and waits for their copies. Returns whether there was one.
fn part_replicas(
    admin: &Admin,
    survey: &mut Survey,
    layout: &mut Layout,
    spares: &[usize],
    steps: &mut Vec<String>,
) -> Result<bool> {
    // A shard misses a spare least, and only a member of its in-sync set can take over.
    let Some(changes) = layout.prefer(|node| spares.contains(&node)).part_replicas() else {
        return Ok(false);
    };
    let mut changed = Vec::new();
    for (replica, master) in changes {
        let (replica, master) = (&survey.nodes[replica], &survey.nodes[master]);
        if announce(admin, steps, format!("Making {replica} a replica of {master}")) {
            replica.replicate(master.me.id)?;
            changed.push(replica);
        }
    }
    changed.into_iter().try_for_each(|replica| admin.until_copied(&replica.link))?;
    survey.settle(admin).map(|()| true)
}

/// Prints a step, and adds it to `steps`. Returns whether it is to be taken.
fn announce(admin: &Admin, steps: &mut Vec<String>, step: String) -> bool {
    admin.out.say(&step);
    steps.push(step);
    !admin.dry_run
}

/// The replicas that are outside of their masters' in-sync sets, by their indexes in the survey.
fn spares(survey: &Survey) -> Result<Vec<usize>> {
    let mut spares = Vec::new();
    for master in survey.masters().filter(|master| master.wants_set() == Ok(true)) {
        let set = fields(&master.link.try_call("CLUSTER INSYNC")?);
        let is_spare = |node: &Node| {
            node.me.master == Some(master.me.id) && !field(&set, "replicas").contains(node.me.id.as_str())
        };
        spares.extend((0..survey.nodes.len()).filter(|node| is_spare(&survey.nodes[*node])));
    }
    Ok(spares)
}

fn promote(admin: &Admin, replica: &mut Node) -> Result {
    admin.until_copied(&replica.link)?;
    replica.link.call("CLUSTER FAILOVER")?;
    admin.wait(|| {
        replica.refresh()?;
        Ok((!replica.is_master()).then(|| format!("{replica} has not taken over. See its log.")))
    })
}
