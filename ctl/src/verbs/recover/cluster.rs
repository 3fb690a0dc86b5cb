//! The recovery of a cluster: each shard goes on with its fullest copy, and the slots of one without any go to the others.

use redoubt_admin::Result;
use redoubt_admin::deployment::{Deployment, Node, field};
use redoubt_admin::link::nodes;
use redoubt_admin::terminal::joined;
use redoubt_wire::slot_set::SlotSet;

use super::{insist, order, takeover, takes_writes};
use crate::ctl::Ctl;
use crate::verbs::cluster::Verb;

/// The nodes that have to be forgotten: those of shards without a copy, and voters of a record that has lost most of them.
/// Others stay known, so that they follow their shard's master if they return.
pub fn gone<'a>(deployment: &'a Deployment, shards: &[usize]) -> Vec<&'a Node> {
    let is_lost_voter = |node: &Node, shard: usize| {
        let Some(view) = deployment.copies_of(shard).first().and_then(|best| best.cluster.as_ref()) else {
            return false;
        };
        let ids = |name| field(&view.insync, name).split_whitespace();
        let is_voter =
            node.id.is_some_and(|own| ids("seats").chain(ids("former-seats")).any(|id| id == own.as_str()));
        // A site that takes over needs no vote from the other.
        is_voter && deployment.has_lost_most_voters(&view.insync) && deployment.takeover_site(shard).is_none()
    };
    let is_gone = |node: &&Node| {
        let has_no_copy = shards.contains(&node.shard) && deployment.copies_of(node.shard).is_empty();
        !node.member.answers() && (has_no_copy || shards.iter().any(|shard| is_lost_voter(node, *shard)))
    };
    deployment.nodes.iter().filter(is_gone).collect()
}

/// Whether slots have no owner, as after a run that ended when it had forgotten their master.
fn has_uncovered(deployment: &Deployment) -> bool {
    deployment.finding(&["slots-uncovered"]).is_some()
}

/// The slots of which no node has a copy.
fn lost_slots(deployment: &Deployment, shards: &[usize]) -> SlotSet {
    let kept = (0..deployment.shards.len())
        .filter(|shard| !shards.contains(shard) || !deployment.copies_of(*shard).is_empty());
    kept.fold(SlotSet::full(), |rest, shard| rest.without(&deployment.shards[shard].slots))
}

/// The last word of a recovery that gives slots away without their keys.
pub fn lost_keys(deployment: &Deployment, shards: &[usize]) -> Option<String> {
    let lost = lost_slots(deployment, shards);
    (!lost.is_empty()).then(|| format!(
        "The keys of {} slots are GONE. `redoubtctl restore SOURCE --merge` brings them \
         back, from a backup or from the files of a lost node. `redoubtctl add HOST --shard` makes a new shard.",
        lost.len()
    ))
}

pub fn plan(deployment: &Deployment, shards: &[usize]) -> Vec<String> {
    let mut steps = Vec::new();
    if let gone @ [_, ..] = &gone(deployment, shards)[..] {
        steps.push(format!("Make all nodes forget {}.", joined(gone.iter().map(|node| &node.member), ", ")));
    }
    for &shard in shards {
        let (master, slots) = (&deployment.master_of(shard).member, deployment.shards[shard].slots.len());
        steps.push(match deployment.copies_of(shard).first() {
            Some(best) => format!("Make {} the master of the shard of {master}.", best.member),
            None => format!("Give the {slots} slots of {master} to other masters, WITHOUT their keys."),
        });
    }
    steps.extend(
        has_uncovered(deployment).then(|| "Give the slots without an owner to other masters.".into()),
    );
    steps
}

/// Fails if a node that is to take over cannot write its files. While no client writes, no finding shows that.
pub fn demand_disks(ctl: &Ctl, deployment: &Deployment, shards: &[usize]) -> Result {
    let mut successors = shards.iter().filter_map(|shard| deployment.copies_of(*shard).first().copied());
    successors.try_for_each(|best| demand_disk(ctl, best))
}

fn demand_disk(ctl: &Ctl, node: &Node) -> Result {
    match ctl.connect(&node.member.address)?.call("CLUSTER SAVECONFIG") {
        Err(why) if !why.is_denied() => {
            Err(why.advise(format_args!("Free or repair the disk of {} first.", node.member.host)))
        }
        _ => Ok(()),
    }
}

pub fn recover(ctl: &Ctl, deployment: &Deployment, shards: &[usize]) -> Result {
    let gone = gone(deployment, shards);
    // A replica cannot forget its own master, and need not.
    let awaits_successor =
        |node: &Node| deployment.serves(node) && !deployment.copies_of(node.shard).is_empty();
    let successors: Vec<&Node> =
        shards.iter().filter_map(|shard| deployment.copies_of(*shard).first().copied()).collect();
    // The shards of a standby take over side by side. `promote` repeats an order that has had no effect.
    for best in successors.iter().filter(|best| deployment.takeover_site(best.shard).is_some()) {
        order(&ctl.connect(&best.member.address)?, &["CLUSTER", "FAILOVER", "ACCEPT-LOSS"])?;
    }
    for best in &successors {
        forget(ctl, best, gone.iter().filter(|node| node.shard != best.shard || !awaits_successor(node)))?;
        promote(ctl, deployment, best)?;
    }
    let mut running = deployment.nodes.iter().filter(|node| node.member.answers());
    running.clone().try_for_each(|node| forget(ctl, node, gone.iter()))?;
    // The shards of a standby stand at different moments, so a slot that was moving may have lost its owner only now.
    let is_takeover = takeover::site(deployment, shards).is_some();
    let lacks_owner = has_uncovered(deployment) || (is_takeover && has_uncovered(&ctl.survey()?));
    if let Some(entry) = running.next().filter(|_| successors.len() < shards.len() || lacks_owner) {
        let serving = deployment.nodes.iter().find(|node| node.member.answers() && deployment.serves(node));
        let master = successors.first().copied().or(serving).unwrap_or(entry);
        ctl.note_lost_slots(master, lost_slots(deployment, shards).len());
        Verb::fix(&entry.member.address).run(ctl)?;
    }
    Ok(())
}

fn forget<'a>(ctl: &Ctl, node: &Node, gone: impl Iterator<Item = &'a &'a Node>) -> Result {
    let link = ctl.connect(&node.member.address)?;
    for id in gone.filter_map(|other| other.id) {
        // A replica refuses to forget its master, until it has heard of the successor.
        ctl.wait(|| {
            let Err(why) = link.accept(link.try_call(format!("CLUSTER FORGET {id}"))?) else {
                return Ok(None);
            };
            if link.info("INFO persistence")?.loading {
                return Ok(Some(why.to_string()));
            }
            demand_disk(ctl, node)?;
            Ok(nodes::knows(&link, id)?.then(|| why.to_string()))
        })?;
    }
    Ok(())
}

fn promote(ctl: &Ctl, deployment: &Deployment, best: &Node) -> Result {
    ctl.out.say(format_args!(">>> Making {} the master of its shard", best.member));
    let how = if deployment.set_reports(best.shard).is_empty() { "TAKEOVER" } else { "ACCEPT-LOSS" };
    // A replica of the set may take over by itself as soon as enough voters are left, and then loses nothing.
    let is_done = |now: &Deployment| {
        let shard = now.nodes.iter().find(|node| node.id == best.id).map(|node| node.shard);
        shard.is_some_and(|shard| takes_writes(now.master_of(shard)) && !now.needs_recovery(shard))
    };
    insist(
        ctl,
        || ctl.survey(),
        is_done,
        |_| order(&ctl.connect(&best.member.address)?, &["CLUSTER", "FAILOVER", how]),
    )
}
