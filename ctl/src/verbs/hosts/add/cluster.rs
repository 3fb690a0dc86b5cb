//! The steps of `add` in a cluster: which shard each new node joins, and which nodes become the masters of new shards.

use redoubt_admin::Result;
use redoubt_admin::deployment::{Deployment, Node, Site, is_same_zone};
use redoubt_admin::link::Address;

use super::{Newcomer, begin, until_copied};
use crate::ctl::Ctl;
use crate::verbs::cluster::Verb;

/// Returns `false` in a dry run.
pub(super) fn join(
    ctl: &Ctl,
    deployment: &Deployment,
    newcomers: &[Newcomer],
    as_shard: bool,
    leaving: &[String],
) -> Result<bool> {
    let mut shards = Vec::from_iter(deployment.serving().filter(|it| it.member.answers()).map(|it| it.shard));
    let first = shards
        .first()
        .ok_or("No master serves slots. A new cluster is made with `redoubtctl cluster create`.")?;
    let entry = &deployment.master_of(*first).member.address;
    let mut waiting: Vec<&Newcomer> = newcomers.iter().filter(|node| !node.has_role(deployment)).collect();
    // Each step has its sentence, and the verb that takes it.
    let mut steps: Vec<(String, Verb)> = Vec::new();
    let add_replica = |node: &Address, master: &Address| {
        (format!("Make {node} a replica of {master}."), Verb::add_node(node, entry, Some(master)))
    };
    let stands_by = newcomers.iter().any(|newcomer| newcomer.stands_by(deployment));
    if as_shard && stands_by {
        return Err("A site that stands by has no masters. Add the shard at the serving site, and then this host without --shard.".into());
    } else if as_shard {
        let masters = choose_masters(deployment, newcomers)?;
        waiting.retain(|node| masters.iter().all(|master| master.address != node.address));
        for Newcomer { address, .. } in masters.iter().filter(|node| !node.is_master_in(deployment)) {
            steps.push((format!("Add {address} as a master."), Verb::add_node(address, entry, None)));
        }
        let replicas = |node: &&Newcomer| {
            node.node_in(deployment).map_or(0, |it| deployment.replicas_of(it.shard).count())
        };
        let mut sizes = Vec::from_iter(masters.iter().map(replicas));
        for node in waiting.drain(..) {
            let smallest = (0..masters.len()).min_by_key(|at| sizes[*at]).unwrap_or(0);
            sizes[smallest] += 1;
            steps.push(add_replica(&node.address, &masters[smallest].address));
        }
        let sharing = "Exchange replicas so that no shard depends on one host, and then give all masters equal shares of the slots.";
        let lacks_standby = |node: &&Newcomer| {
            let shard = node.node_in(deployment).map(|it| it.shard);
            !shard.is_some_and(|shard| deployment.replicas_of(shard).any(|it| deployment.stands_by(it)))
        };
        if !deployment.standby_hosts().is_empty() && masters.iter().any(lacks_standby) {
            let text = "A shard gets slots only when it has a node at the standby site. So add a host there next, without \
                --shard, and then repeat this command.";
            ctl.out.say(crate::advice::wrapped("***", text));
        } else {
            steps.push((sharing.into(), Verb::part_replicas_and_share_slots(entry)));
        }
    } else if stands_by {
        let awaits_slots = |it: &&Node| {
            it.member.answers()
                && !deployment.serves(it)
                && !deployment.serving_site().leaves_out(it.member.site())
        };
        shards.extend(deployment.masters().filter(awaits_slots).map(|it| it.shard));
    }
    let places_of = |shard: &usize| {
        let stays = |node: &&Node| node.member.answers() && !leaving.contains(&node.member.host);
        deployment
            .nodes_of(*shard)
            .filter(stays)
            .filter(|node| {
                !stands_by
                    || newcomers
                        .iter()
                        .any(|it| Site::of_zone(&it.info.availability_zone) == node.member.site())
            })
            .filter(|node| stands_by || !deployment.stands_by(node))
            .map(|node| (node.member.host.as_str(), node.member.zone()))
            .collect()
    };
    let mut places: Vec<Vec<(&str, &str)>> = shards.iter().map(places_of).collect();
    for node in waiting {
        let (host, zone) = (node.address.host.as_str(), node.info.availability_zone.as_str());
        let need = |at: &usize| {
            let others = places[*at].iter();
            let in_zone = others.clone().filter(|other| is_same_zone(other.1, zone)).count();
            (others.len(), in_zone, others.clone().any(|other| other.0 == host))
        };
        let neediest = (0..shards.len()).min_by_key(need).unwrap_or(0);
        places[neediest].push((host, zone));
        steps.push(add_replica(&node.address, &deployment.master_of(shards[neediest]).member.address));
    }
    let spreading =
        "If the loss of one host would then stop the cluster, spread masters and replicas over the hosts.";
    let texts: Vec<String> = steps.iter().map(|(text, _)| text.clone()).chain([spreading.into()]).collect();
    if !begin(ctl, deployment, newcomers, texts)? {
        return Ok(false);
    }
    // A new shard's first record takes the site from its master, whose file cannot know of a switch.
    let serving = deployment.serving_site();
    for node in
        newcomers.iter().filter(|node| as_shard && serving.is_named() && node.node_in(deployment).is_none())
    {
        ctl.connect(&node.address)?.call(format!("CONFIG SET serving-site {serving}"))?;
    }
    for (_, verb) in steps {
        verb.run(ctl)?;
    }
    newcomers.iter().try_for_each(|node| until_copied(ctl, &node.address))?;
    if ctl.survey()?.is_badly_spread() {
        Verb::spread(entry).run(ctl)?;
    }
    Ok(true)
}

/// The masters of the new shards, which are to be as large as most of those that there are. An earlier run may have made
/// some of them, and ended before they got slots.
fn choose_masters<'a>(deployment: &Deployment, newcomers: &'a [Newcomer]) -> Result<Vec<&'a Newcomer>> {
    let mut masters = Vec::from_iter(
        newcomers.iter().filter(|node| node.is_master_in(deployment) || !node.has_role(deployment)),
    );
    // A master without slots may have exchanged its replicas for those of other hosts already.
    let is_made = |node: &&Newcomer| {
        node.has_role(deployment)
            || node.node_in(deployment).is_some_and(|it| deployment.replicas_of(it.shard).count() > 0)
    };
    masters.sort_by_key(|node| (!is_made(node), !node.is_master_in(deployment)));
    if masters.is_empty() {
        return Err("All these nodes are replicas, and a new shard needs an empty node. Start one more, or take these out with \
             `redoubtctl remove` and start them again without their files."
            .into());
    }
    // The nodes of shards that have slots stay in them.
    let is_free = |node: &&Newcomer| {
        !node.has_role(deployment)
            || node.node_in(deployment).is_some_and(|it| !deployment.serves(deployment.master_of(it.shard)))
    };
    let serving = masters.iter().filter(|node| node.has_role(deployment)).count();
    let mut sizes = Vec::from_iter(
        deployment
            .serving()
            .map(|master| deployment.nodes_of(master.shard).filter(|it| !deployment.stands_by(it)).count()),
    );
    sizes.sort_unstable();
    let usual = sizes.get(sizes.len() / 2).copied().unwrap_or(1);
    let made = masters.iter().copied().filter(is_made).count();
    masters.truncate((serving + newcomers.iter().filter(is_free).count() / usual).max(made).max(1));
    Ok(masters)
}
