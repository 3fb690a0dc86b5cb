//! `recover`: the one way out of every state that needs a person.
//!
//! Members wait for as long as waiting could save data: for an in-sync replica, or for most voters. This verb shows the
//! copies that are left, and then tells the members to give up the others. Another verb's lease does not keep it out,
//! since that verb may itself be stuck in the outage.
//!
//! `guards.rs` says when it must not, in both modes. `copies.rs` and `takeover.rs` say what would be lost.

mod agent;
mod cluster;
mod copies;
mod guards;
mod sentinels;
mod takeover;

use std::time::{Duration, Instant};

use redoubt_admin::deployment::findings::Gravity;
use redoubt_admin::deployment::{Deployment, Mode, Node, Site};
use redoubt_admin::link::{Link, text};
use redoubt_admin::terminal::printable;
use redoubt_admin::{Admin, Error, Result, printable_error};

use crate::advice::wrapped;
use crate::ctl::Ctl;
use crate::verbs::hosts::membership;

/// The time that the agents get for moving the virtual IP to the new master.
const AGENTS_WAIT: Duration = Duration::from_secs(5);
/// The same if this host's agent has got a new list, so that waiting is likely to help.
const TOLD_AGENT_WAIT: Duration = Duration::from_secs(20);

pub fn run(ctl: &mut Ctl) -> Result {
    let before_changes = |error: Error| error.reword(printable).before_changes();
    let mut deployment = ctl.survey()?;
    if !shards_in_need(&deployment).is_empty() {
        deployment = guards::pass(ctl).map_err(before_changes)?;
    }
    let shards = shards_in_need(&deployment);
    if shards.is_empty() {
        ctl.inspect(&mut deployment)?;
        return say_that_nothing_is_needed(ctl, &deployment);
    }
    let _lease = if ctl.dry_run { None } else { ctl.lease(&deployment, "recover")? };
    copies::show(ctl, &deployment, &shards);
    if !ctl.agree_to(&plan(&deployment, &shards))? {
        return Ok(());
    }
    ctl.out.ask_no_more();
    // The question may have been open for long, and a member that has returned meanwhile may make the loss needless.
    let now = guards::pass(ctl).map_err(before_changes)?;
    if plan(&now, &shards_in_need(&now)) != plan(&deployment, &shards) {
        return Err(
            Error::no("The deployment has changed since the plan was made. Run this again.").before_changes()
        );
    }
    let shards = shards_in_need(&now);
    if now.mode == Mode::Cluster {
        cluster::demand_disks(ctl, &now, &shards).map_err(Error::before_changes)?;
    }
    let agents_wait = if sentinels::new_list(&now).is_some() { TOLD_AGENT_WAIT } else { AGENTS_WAIT };
    match now.mode {
        Mode::Cluster => cluster::recover(ctl, &now, &shards),
        _ => sentinels::recover(ctl, &now),
    }
    .map_err(|error| error.advise("The recovery is not complete. Run this again."))?;
    let mut outcome = wait_for_service(ctl, agents_wait);
    let site = takeover::site(&now, &shards);
    if let Some(site) = site {
        outcome = outcome.and_then(|after| takeover::complete(ctl, site, after));
    }
    let outcome = outcome.and_then(|after| report(ctl, &deployment, &after, site));
    if let Some(text) = cluster::lost_keys(&now, &shards) {
        ctl.out.say(wrapped("[WARNING]", &text));
    }
    outcome
}

/// Waits until the masters serve, and then a little for the virtual IP, whose agents may need the operator.
fn wait_for_service(ctl: &Ctl, agents_wait: Duration) -> Result<Deployment> {
    let serves_since = std::cell::OnceCell::new();
    ctl.survey_until(|now| {
        let mut findings = now.findings();
        let hopeless = Vec::from_iter(
            now.masters().filter(|it| lacks_replicas(now, it)).map(|it| it.member.to_string()),
        );
        findings
            .retain(|it| it.name != "master-refuses" || !it.members.iter().all(|one| hopeless.contains(one)));
        let first_of = |names: &[&str]| {
            findings
                .iter()
                .find(|finding| names.contains(&finding.name))
                .map(|finding| printable(&finding.text))
        };
        first_of(&[
            "master-down",
            "master-hidden",
            "master-refuses",
            "cluster-down",
            "set-blocked",
            "no-quorum",
        ])
        .or_else(|| {
            let is_early =
                serves_since.get_or_init(Instant::now).elapsed() < agents_wait.min(ctl.timeout / 2);
            first_of(&["virtual-ip-astray"]).filter(|_| is_early)
        })
    })
}

/// Whether a master demands more replicas or zones for its writes than are left, so that waiting for it is in vain.
fn lacks_replicas(deployment: &Deployment, master: &Node) -> bool {
    let replicas = deployment.replicas_of(master.shard).filter(|node| !deployment.stands_by(node));
    let left = replicas.clone().filter(|node| node.member.answers()).count() as u64;
    let mut others = replicas.map(|node| node.member.zone());
    let lacks_zone =
        master.lacks_zone() && others.all(|zone| zone.is_empty() || zone == master.member.zone());
    takes_writes(master)
        && (lacks_zone
            || left < master.number("min-sync-replicas").max(master.number("min-replicas-to-write")))
}

/// Says OK only if clients are served, and prints what is left to the operator.
fn report(ctl: &Ctl, before: &Deployment, after: &Deployment, taker: Option<Site>) -> Result {
    let masters: Vec<String> = after.serving().map(|it| it.member.to_string()).collect();
    let outage = ctl.findings(after).into_iter().find(|finding| finding.gravity == Gravity::Outage);
    if outage.is_none() {
        ctl.out.say(wrapped("[OK]", &format!("Writes are taken again, by {}.", masters.join(", "))));
    }
    ctl.out.record("masters", masters);
    if let Some(site) = taker {
        takeover::conclude(ctl, site, before, after);
    }
    let have_sentinels_changed = after.sentinels.len() != before.sentinels.len();
    // If the only host that is left holds the virtual IP, its agent has the new list.
    let are_agents_told = outage.is_none() && after.sentinels.len() == 1 && after.copies_of(0).len() == 1;
    membership::report(ctl, after, have_sentinels_changed && !are_agents_told);
    match outage {
        Some(found) if found.name == "virtual-ip-astray" && have_sentinels_changed => {
            Err("The master takes writes again, but not yet at the virtual IP.\n\
                 One step is left: give the agents the new list of Sentinels, as shown above."
                .into())
        }
        Some(found) => Err(printable_error!("The recovery is complete, but: {found}")),
        None => Ok(()),
    }
}

fn shards_in_need(deployment: &Deployment) -> Vec<usize> {
    (0..deployment.shards.len()).filter(|shard| deployment.needs_recovery(*shard)).collect()
}

fn say_that_nothing_is_needed(ctl: &Ctl, deployment: &Deployment) -> Result {
    let mut trouble = deployment.trouble();
    ctl.aim(deployment, trouble.as_mut_slice());
    match trouble {
        Some(found) => Err(Error::no(printable(&format_args!("Nothing has to be given up, but: {found}")))),
        None => {
            ctl.out.say("[OK] The deployment works, so there is nothing to recover.");
            Ok(())
        }
    }
}

fn plan(deployment: &Deployment, shards: &[usize]) -> Vec<String> {
    let steps = match deployment.mode {
        _ if shards.is_empty() => Vec::new(),
        Mode::Cluster => cluster::plan(deployment, shards),
        _ => sentinels::plan(deployment),
    };
    takeover::plan(deployment, shards, steps).iter().map(printable).collect()
}

/// Whether a node is a master that clients can use, as far as its shard decides that.
fn takes_writes(node: &Node) -> bool {
    node.acts_as_master() && !node.member.info.awaits_set()
}

/// Sends an order. Returns the member's refusal, which may pass as it learns of the steps before.
fn order(link: &Link, words: &[&str]) -> Result<Option<String>> {
    let reply = link.try_words(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())?;
    match link.accept(reply.clone()) {
        Ok(_) => Ok(None),
        Err(error) if error.is_denied() => Err(error),
        Err(_) => Ok(Some(printable(&format_args!("{} replies: {}", link.address, text(&reply))))),
    }
}

/// Calls `give` until `is_done`. A member retries an order that it has accepted for five seconds, and then drops it.
fn insist<T>(
    admin: &Admin,
    mut survey: impl FnMut() -> Result<T>,
    is_done: impl Fn(&T) -> bool,
    mut give: impl FnMut(&T) -> Result<Option<String>>,
) -> Result {
    const ORDER_LIFETIME: Duration = Duration::from_secs(6);
    let mut accepted_at = None::<Instant>;
    admin.wait(|| {
        let now = match survey() {
            Ok(now) => now,
            Err(why) => return Ok(Some(printable(&why))),
        };
        if is_done(&now) {
            return Ok(None);
        }
        if accepted_at.is_none_or(|at| at.elapsed() > ORDER_LIFETIME) {
            if let Some(refusal) = give(&now)? {
                return Ok(Some(refusal));
            }
            accepted_at = Some(Instant::now());
        }
        Ok(Some("The order was accepted, and has had no effect. See the members' logs.".into()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn an_order_is_repeated_after_a_refusal_and_after_a_survey_that_fails() {
        let admin = Admin::new(&Cli::read(&["redoubtctl".into(), "recover".into()]).unwrap().options);
        let mut surveys = [Ok(false), Err("Nobody answers.".into()), Ok(false), Ok(true)].into_iter();
        let mut refusals = [Some("Not yet.".to_owned()), None].into_iter();
        insist(&admin, || surveys.next().unwrap(), |is_done| *is_done, |_| Ok(refusals.next().unwrap()))
            .unwrap();
        assert_eq!((surveys.len(), refusals.len()), (0, 0));
    }
}
