//! `recover`: the one way out of every state that needs a person.
//!
//! Members wait for as long as waiting could save data: for an in-sync replica, or for most voters. This verb shows the
//! copies that are left, and then tells the members to give up the others. Another verb's lease does not keep it out,
//! since that verb may itself be stuck in the outage.

mod agent;
mod cluster;
mod sentinels;
mod takeover;

use std::time::{Duration, Instant};

use redoubt_admin::deployment::findings::Gravity;
use redoubt_admin::deployment::{Absence, Deployment, Mode, Node};
use redoubt_admin::link::{Link, text};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Admin, Error, Result, printable_error};
use serde_json::json;

use crate::advice::wrapped;
use crate::ctl::Ctl;
use crate::table::table;
use crate::verbs::hosts::membership;

/// The time that the agents get for moving the virtual IP to the new master.
const AGENTS_WAIT: Duration = Duration::from_secs(5);
/// The same if this host's agent has got a new list, so that waiting is likely to help.
const TOLD_AGENT_WAIT: Duration = Duration::from_secs(20);

pub fn run(ctl: &Ctl) -> Result {
    let mut deployment = ctl.survey()?;
    let shards = shards_in_need(&deployment);
    if shards.is_empty() {
        ctl.inspect(&mut deployment)?;
        return say_that_nothing_is_needed(ctl, &deployment);
    }
    let before_changes = |error: Error| error.reword(printable).before_changes();
    ensure_offsets_known(&deployment, &shards).map_err(before_changes)?;
    let _lease = if ctl.dry_run { None } else { ctl.lease(&deployment, "recover")? };
    show_copies(ctl, &deployment, &shards);
    if !ctl.agree_to(&plan(&deployment, &shards))? {
        return Ok(());
    }
    ctl.out.ask_no_more();
    // The question may have been open for long, and a member that has returned meanwhile may make the loss needless.
    let now =
        ctl.survey_until(|now| cluster::still_heard(now, &shards_in_need(now))).map_err(before_changes)?;
    ensure_offsets_known(&now, &shards_in_need(&now)).map_err(before_changes)?;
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
    let outcome = wait_for_service(ctl, agents_wait).and_then(|after| report(ctl, &deployment, &after));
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
        first_of(&["master-down", "master-refuses", "cluster-down", "set-blocked", "no-quorum"]).or_else(
            || {
                let is_early =
                    serves_since.get_or_init(Instant::now).elapsed() < agents_wait.min(ctl.timeout / 2);
                first_of(&["virtual-ip-astray"]).filter(|_| is_early)
            },
        )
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
fn report(ctl: &Ctl, before: &Deployment, after: &Deployment) -> Result {
    let masters: Vec<String> = after.serving().map(|it| it.member.to_string()).collect();
    let outage = ctl.findings(after).into_iter().find(|finding| finding.gravity == Gravity::Outage);
    if outage.is_none() {
        ctl.out.say(wrapped("[OK]", &format!("Writes are taken again, by {}.", masters.join(", "))));
    }
    ctl.out.record("masters", masters);
    if after.serving_site() != before.serving_site() {
        takeover::conclude(ctl, before, after);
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

/// Fails while a member that runs may hold more than is known, or while something else holds the failover up.
fn ensure_offsets_known(deployment: &Deployment, shards: &[usize]) -> Result {
    for member in deployment.members() {
        if let Some(Absence::Refused(why)) = &member.absence {
            return Err(why
                .clone()
                .advise("That member runs, and may have the data. Log in so that it answers, or stop it."));
        }
    }
    let mut copies = shards.iter().flat_map(|shard| deployment.copies_of(*shard));
    if let Some(node) = copies.find(|node| node.member.info.loading) {
        return Err(Error::no(format_args!(
            "{} is loading its files, which may have every write. Wait for it.",
            node.member
        )));
    }
    if !deployment.paused().is_empty() {
        return Err(Error::no("Automatic failover is paused. Run `redoubtctl resume` first."));
    }
    match deployment.mode {
        Mode::Sentinel if deployment.copies_of(0).is_empty() => Err(Error::no(
            "No node runs. Start one, also if it is empty, and `redoubtctl restore` a backup afterwards.",
        )),
        Mode::Sentinel => {
            sentinels::demand_links(deployment).and_then(|()| sentinels::demand_fullest_may_lead(deployment))
        }
        _ => Ok(()),
    }
}

fn show_copies(ctl: &Ctl, deployment: &Deployment, shards: &[usize]) {
    let (mut rows, mut records, mut undated) = (Vec::new(), Vec::new(), Vec::new());
    for &shard in shards {
        let down = deployment.nodes_of(shard).filter(|node| !node.member.answers());
        let copies = deployment.copies_of(shard);
        for (rank, node) in copies.iter().copied().chain(down).enumerate() {
            let holding = deployment.holding_of(node);
            let state = match (node.member.answers(), deployment.has_every_write(node), rank) {
                (false, ..) => "down",
                (_, true, _) => "every acknowledged write",
                (_, false, 0) => "the fullest in reach",
                (_, false, _) if deployment.is_of_unknown_age(node) => {
                    undated.push((&node.member, joined(copies[..rank].iter().map(|it| &it.member), " and ")));
                    "of unknown age"
                }
                (_, false, _) => "no fuller",
            };
            let keys = node.member.answers().then(|| node.keys());
            let (epoch, offset) = (holding.map(|it| it.data_epoch), node.member.info.master_repl_offset);
            let master = deployment.master_of(shard).member.to_string();
            records.push(json!({
                "master": master, "node": node.member.to_string(), "copy": state, "keys": keys, "epoch": epoch, "offset": offset,
            }));
            let figures =
                [keys, epoch, offset].map(|figure| figure.map(|it| it.to_string()).unwrap_or_default());
            rows.push([master, node.member.to_string(), state.into()].into_iter().chain(figures).collect());
        }
    }
    ctl.out.say(table(&["SHARD OF", "NODE", "COPY", "KEYS", "EPOCH", "OFFSET"], rows));
    ctl.out.record("copies", records);
    shards.iter().for_each(|shard| ctl.out.say(wrapped("***", &outlook(deployment, *shard))));
    // Each further node that is stopped may cost a cluster its majority.
    for (member, preferred) in undated {
        let text = format!(
            "The files of {member} do not tell how new its keys are. To go on with them, stop only {preferred} first."
        );
        ctl.out.say(wrapped("[WARNING]", &text));
    }
    let copies = shards.iter().flat_map(|shard| deployment.copies_of(*shard));
    let damaged = joined(copies.map(|node| &node.member).filter(|it| it.info.damaged_files > 0), ", ");
    if !damaged.is_empty() {
        let text = format!(
            "These nodes have damaged files, which may hold many more keys than they have loaded: {damaged}. The files are \
             kept. To save more of them first, see \"A data file is damaged\" in docs/troubleshooting.md."
        );
        ctl.out.say(wrapped("[WARNING]", &text));
    }
    let down = joined(deployment.down(), ", ");
    if shards.iter().any(|shard| deployment.takeover_site(*shard).is_some()) {
        takeover::explain(ctl, deployment, shards);
    } else if !down.is_empty() {
        ctl.out.say(wrapped(
            "[WARNING]",
            &format!(
                "Go on only if these are really stopped, and not just cut off from here: {down}. They must not start \
                 again with their old files, or they may form a second deployment."
            ),
        ));
    }
}

/// A sentence on the data that a shard would lose, and on whether waiting could save them.
fn outlook(deployment: &Deployment, shard: usize) -> String {
    let master = &deployment.master_of(shard).member;
    let down = deployment.nodes_of(shard).filter(|node| !node.member.answers());
    let down = joined(down.map(|node| &node.member), ", ");
    let waiting = match down.is_empty() {
        true => "All its nodes run, so waiting saves nothing.".into(),
        false => format!("Waiting helps if one of these returns with its data: {down}."),
    };
    match deployment.copies_of(shard).first() {
        None => format!("The shard of {master} LOSES ALL KEYS, since none of its nodes runs. {waiting}"),
        // Only a majority of the voters is sure to know the newest record.
        Some(best) if deployment.has_every_write(best) && (down.is_empty() || deployment.is_master(best)) => {
            format!("The shard of {master} loses nothing, as far as the members in reach know.")
        }
        Some(best) if deployment.has_every_write(best) => format!(
            "The shard of {master} loses nothing, unless the members that are down went on without {}.",
            best.member
        ),
        Some(best) => format!(
            "The shard of {master} MAY LOSE the latest writes, which {} lacks. {waiting}",
            best.member
        ),
    }
}

fn plan(deployment: &Deployment, shards: &[usize]) -> Vec<String> {
    let steps = match deployment.mode {
        _ if shards.is_empty() => Vec::new(),
        Mode::Cluster => cluster::plan(deployment, shards),
        _ => sentinels::plan(deployment),
    };
    let site = shards.iter().find_map(|shard| deployment.takeover_site(*shard));
    site.map(|site| format!("Let site {site} take over.")).iter().chain(&steps).map(printable).collect()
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
