//! The recovery under Sentinels. They go on watching the nodes that are down, so one that returns is made a replica.

use std::cmp::Reverse;

use redoubt_admin::deployment::{Deployment, Node, Sentinel, describes, field, has_flag};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result};

use super::agent::NewList;
use super::{insist, order, takes_writes};
use crate::advice::wrapped;
use crate::ctl::Ctl;
use crate::verbs::hosts::membership;

/// Whether the Sentinels that answer are too few for a failover, or for a change of the record.
fn lacks_voters(deployment: &Deployment) -> bool {
    let lacks_majority = |sentinel: &Sentinel| {
        let count = |name| field(&sentinel.insync, name).parse::<u64>().ok();
        count("sentinels-in-reach").zip(count("sentinels")).is_none_or(|(in_reach, all)| 2 * in_reach <= all)
    };
    deployment.missing_quorum().is_some() || deployment.answering_sentinels().all(lacks_majority)
}

/// The Sentinels that answer at the site which is to serve.
fn survivors(deployment: &Deployment) -> impl Iterator<Item = &Sentinel> {
    let site = deployment.takeover_site(0);
    deployment.answering_sentinels().filter(move |sentinel| match site {
        Some(site) => sentinel.member.site() == site,
        None => !deployment.sentinel_stands_by(sentinel),
    })
}

fn quorum(deployment: &Deployment) -> u64 {
    survivors(deployment).count() as u64 / 2 + 1
}

fn lowers_quorum(deployment: &Deployment) -> bool {
    match deployment.takeover_site(0).is_some() {
        true => survivors(deployment).any(|it| it.number("quorum") > survivors(deployment).count() as u64),
        false => !gone(deployment).is_empty() || deployment.missing_quorum().is_some(),
    }
}

/// The Sentinels that have to be forgotten. A site that takes over needs no vote from the other.
fn gone(deployment: &Deployment) -> Vec<&Sentinel> {
    let down = deployment.sentinels.iter().filter(|sentinel| !sentinel.member.answers());
    down.filter(|_| lacks_voters(deployment) && deployment.takeover_site(0).is_none()).collect()
}

pub fn new_list(deployment: &Deployment) -> Option<NewList> {
    NewList::without(deployment, &gone(deployment))
}

fn has_set(deployment: &Deployment) -> bool {
    deployment.answering_sentinels().any(Sentinel::has_set)
}

/// The node with the fullest copy among those that the Sentinels may promote.
fn successor(deployment: &Deployment) -> Option<&Node> {
    deployment.copies_of(0).into_iter().find(|node| node.member.info.slave_priority != Some(0))
}

/// Fails if the Sentinels would pass over the fullest copy, which the new master would then overwrite.
pub fn demand_fullest_may_lead(deployment: &Deployment) -> Result {
    let will_choose = has_set(deployment) || !deployment.master_of(0).member.answers();
    let Some(best) = deployment.copies_of(0).first().copied().filter(|_| will_choose) else {
        return Ok(());
    };
    let place = |node: &Node| {
        (deployment.holding_of(node).map(|it| it.data_epoch), node.member.info.master_repl_offset)
    };
    match successor(deployment) {
        Some(next) if deployment.has_every_write(next) || place(next) == place(best) => Ok(()),
        _ => Err(Error::no(format_args!(
            "{} has the fullest copy, but its `replica-priority 0` keeps it from becoming the master. Send it \
             `CONFIG SET replica-priority 100`, or stop it to go on without its data. Then run this again.",
            best.member
        ))),
    }
}

pub fn plan(deployment: &Deployment) -> Vec<String> {
    let mut steps = Vec::new();
    if let gone @ [_, ..] = &gone(deployment)[..] {
        steps.push(format!("Make the Sentinels forget {}.", joined(gone.iter().map(|it| &it.member), ", ")));
        steps.extend(new_list(deployment).map(|list| list.step()));
    }
    if lowers_quorum(deployment) {
        steps.push(format!("Set their quorum to {}.", quorum(deployment)));
    }
    steps.extend(successor(deployment).map(|best| match has_set(deployment) {
        true => {
            format!("Have the Sentinels begin a new in-sync set with the fullest copy, on {}.", best.member)
        }
        false => "Wait until they have a master that works.".into(),
    }));
    steps
}

pub fn recover(ctl: &Ctl, deployment: &Deployment) -> Result {
    let (name, gone) = (&deployment.name, gone(deployment));
    for sentinel in deployment.answering_sentinels().filter(|_| !gone.is_empty()) {
        ctl.out.say(format_args!(">>> Making Sentinel {} forget those that are down", sentinel.member));
        let link = ctl.connect_sentinel(&sentinel.member.address)?;
        ctl.wait(|| {
            let prune = order(&link, &["SENTINEL", "PRUNE", name])?;
            let known = membership::view_of(ctl, &sentinel.member.address, name)?;
            let left = gone.iter().find(|other| known.contains(&other.member.address));
            Ok(prune.or(left.map(|other| {
                format!("{} still reaches {}, so that is not gone.", sentinel.member, other.member)
            })))
        })?;
    }
    if let Some(list) = new_list(deployment) {
        ctl.out.say(">>> Giving this host's agent the new list of Sentinels");
        // The master matters more than its address, and the final report says what is left to do.
        if let Err(why) = list.apply() {
            ctl.out.say(wrapped("[WARNING]", &printable(&why)));
        }
    }
    if lowers_quorum(deployment) {
        membership::set_quorum(ctl, deployment, survivors(deployment), quorum(deployment))?;
    }
    if !has_set(deployment) {
        return Ok(());
    }
    ctl.out.say(">>> Beginning a new in-sync set");
    let is_done = |now: &Deployment| {
        takes_writes(now.master_of(0))
            && now.answering_sentinels().all(|sentinel| field(&sentinel.insync, "state") != "blocked")
    };
    insist(
        ctl,
        || ctl.survey(),
        is_done,
        |now| {
            let leader = survivors(now).min_by_key(|sentinel| Reverse(sentinel.number("config-epoch")));
            let leader = leader.ok_or("No Sentinel answers at the site that is to serve. Start one.")?;
            // The Sentinel chooses by the same ranking, but only among the nodes that it reaches.
            if let Some(best) = successor(now) {
                let mut known = [&leader.master].into_iter().chain(&leader.replicas);
                if !known.any(|node| describes(node, &best.member) && !has_flag(node, "disconnected")) {
                    return Ok(Some(format!(
                        "Sentinel {} does not reach {}, which has the fullest copy.",
                        leader.member, best.member
                    )));
                }
            }
            order(
                &ctl.connect_sentinel(&leader.member.address)?,
                &["SENTINEL", "FAILOVER", name, "ACCEPT-LOSS"],
            )
        },
    )
}
