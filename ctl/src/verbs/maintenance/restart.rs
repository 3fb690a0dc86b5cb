//! `restart`: all members one at a time, each when the deployment is whole again. This is the upgrade.
//!
//! The Sentinels go first, since a newer Sentinel understands older nodes. The replicas follow, and then the masters,
//! each of which hands over before it stops. In a cluster it takes its role back, so that the masters stay spread.
//!
//! No run leaves a note of how far it came. The members' uptimes tell that, given the time at which it began.

use std::collections::BTreeMap;

use redoubt_admin::deployment::{Deployment, Member, Mode, Node};
use redoubt_admin::options::Target;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Error, Result, printable_error};
use redoubt_history::unix_ms;

use super::command::{self, Template};
use super::handover::{self, Choice};
use super::{full_syncs_between, until_whole};
use crate::ctl::Ctl;
use crate::verbs::monitoring::can_stop;

#[derive(Debug, clap::Args)]
#[command(after_help = "A step, such as waiting for a restarted node, fails after --timeout without \
    progress, or after ten times that long in total. If a member does not start, the command stops and \
    leaves all others running.")]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// The command that restarts one member, such as 'ssh {host} sudo systemctl restart {unit}'. It may also have {port},
    /// and {kind} for "node" or "sentinel". No shell runs it
    #[arg(long, value_name = "WORDS", value_parser = Template::parse)]
    command: Template,
    /// Leave out the members that were started after this time, in seconds since 1970: goes on with an interrupted run
    #[arg(long, value_name = "TIME")]
    since: Option<u64>,
}

/// A member, and the command that restarts it.
struct Step<'a> {
    member: &'a Member,
    words: Vec<String>,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    // A wrong address fails at once. Only a deployment that was found is waited for.
    if ctl.survey()?.trouble().is_some() {
        until_whole(ctl, &[], |_| None)
            .map_err(|why| Error::no(format_args!("Nothing was restarted. {why}")))?;
    }
    let surveyed_at = unix_ms() / 1000;
    let deployment = ctl.with_logins(until_whole(ctl, &[], |_| None)?)?;
    let mut steps = with_commands(&deployment, &args.command)?;
    steps.retain(|step| args.since.is_none_or(|since| !has_started_since(step.member, since, surveyed_at)));
    let line = |step: &Step<'_>| {
        Ok(format!("{}: {}", check(&deployment, step.member)?, command::shown(&step.words)))
    };
    let lines = steps.iter().map(line).collect::<Result<Vec<_>>>()?;
    if !steps.is_empty() && !ctl.agree_to(&lines)? {
        return Ok(());
    }
    let since = args.since.unwrap_or_else(|| unix_ms() / 1000 + 1);
    let go_on = format!("To go on after an interruption, run this again with --since {since}.");
    ctl.out.record("since", since);
    ctl.out.say(&go_on);
    let (mut restarted, mut full_syncs) = (Vec::new(), 0);
    let outcome = steps.iter().zip(1..).try_for_each(|(Step { member, words }, number)| -> Result {
        ctl.out.say(printable(&format!(">>> Restarting {member} ({number} of {})", steps.len())));
        full_syncs += take(ctl, member, || command::run(ctl, words))
            .map_err(|why| format!("Stopped at {}. {why}\n{go_on}", printable(member)))?;
        restarted.push(member.to_string());
        Ok(())
    });
    ctl.out.record("restarted", &restarted);
    ctl.out.record("full_syncs", full_syncs);
    outcome?;
    ctl.out.say(format_args!("[OK] Members restarted: {}. The deployment is healthy.", restarted.len()));
    Ok(())
}

/// Restarts the members that are due with `restart`, in the same order and with the same care.
pub fn some(ctl: &Ctl, is_due: impl Fn(&Member) -> bool, restart: impl Fn(&Member) -> Result) -> Result {
    if !ctl.survey()?.members().any(&is_due) {
        return Ok(());
    }
    let deployment = ctl.with_logins(until_whole(ctl, &[], |now| awaited_agent(now, &is_due))?)?;
    let due = Vec::from_iter(in_order(&deployment).filter(|member| is_due(member)));
    let lines = due.iter().map(|member| check(&deployment, member)).collect::<Result<Vec<_>>>()?;
    for (member, line) in due.into_iter().zip(lines) {
        ctl.out.say(format_args!("    {line}."));
        take(ctl, member, || restart(member))
            .map_err(|why| format!("Stopped at {}. {why}", printable(member)))?;
    }
    Ok(())
}

/// The reason why a master that is due has no successor, while that may be an agent. After a restart of the agent, its
/// node or the Sentinels, it takes a moment to be ready again.
fn awaited_agent(deployment: &Deployment, is_due: impl Fn(&Member) -> bool) -> Option<String> {
    let master = deployment.serving().find(|master| is_due(&master.member))?;
    if deployment.replicas_of(master.shard).all(|node| deployment.disadvantage_of(node).is_none()) {
        return None;
    }
    handover::successor(deployment, master, &[], &[]).err().map(|why| why.to_string())
}

/// Whether a member was certainly started at `since` or later. Its uptime may be up to a second too short.
fn has_started_since(member: &Member, since: u64, surveyed_at: u64) -> bool {
    member.info.uptime_in_seconds.is_some_and(|uptime| surveyed_at.saturating_sub(uptime) > since)
}

/// All members in the order of their restarts.
fn in_order(deployment: &Deployment) -> impl Iterator<Item = &Member> {
    let (masters, replicas): (Vec<&Node>, Vec<&Node>) =
        deployment.nodes.iter().partition(|node| deployment.serves(node));
    deployment.sentinel_members().chain(replicas.into_iter().chain(masters).map(|node| &node.member))
}

fn with_commands<'a>(deployment: &'a Deployment, template: &Template) -> Result<Vec<Step<'a>>> {
    let (mut steps, mut seen) = (Vec::new(), BTreeMap::new());
    for member in in_order(deployment) {
        let words = template.words_for(member)?;
        if let Some(other) = seen.insert(words.clone(), member) {
            let line = command::shown(&words);
            return Err(printable_error!(
                "The command is `{line}` both for {other} and for {member}. Tell them apart with {{host}}, {{port}} or {{unit}}."
            ));
        }
        steps.push(Step { member, words });
    }
    Ok(steps)
}

/// Fails if a step could not be taken even in a whole deployment. Returns its line of the plan.
fn check(deployment: &Deployment, member: &Member) -> Result<String> {
    let node = deployment.node_at(&member.address);
    let refuse = |why: String| {
        Error::no(printable(&format!("Nothing was restarted, since {member} must not stop. {why}")))
    };
    let what = match node {
        Some(master) if deployment.serves(master) => {
            handover::successor(deployment, master, &[], &[]).map_err(|why| refuse(why.to_string()))?;
            let back = if deployment.mode == Mode::Cluster { ", and takes it back afterwards" } else { "" };
            format!("master {member}, which first hands its role over{back}")
        }
        _ => {
            if let Some(why) = can_stop::obstacle(deployment, &[member]) {
                return Err(refuse(why));
            }
            format!("{} {member}", if node.is_some() { "node" } else { "Sentinel" })
        }
    };
    let keeps_nothing = |node: &Node| node.setting("appendonly") == "no" && node.setting("save").is_empty();
    let note = if node.is_some_and(keeps_nothing) {
        " (it keeps no data on disk, and will copy its master)"
    } else {
        ""
    };
    Ok(printable(&format!("Restart {what}{note}")))
}

/// Restarts one member. Returns the number of full synchronisations that this took.
fn take(ctl: &Ctl, member: &Member, restart: impl FnOnce() -> Result) -> Result<u64> {
    let address = &member.address;
    let first = until_whole(ctl, &[], |now| awaited_agent(now, |other| other.address == *address))?;
    let master = first.node_at(address).filter(|node| first.serves(node));
    if let Some(master) = master {
        let successor = handover::successor(&first, master, &[], &[])?;
        handover::hand_over(ctl, &successor.member.address, Choice::Free)?;
    }
    let before = until_whole(ctl, &[], |now| match now.member_at(address) {
        None => Some("It is no longer a member.".into()),
        Some(_) if now.node_at(address).is_some_and(|node| now.serves(node)) => {
            Some("It has become a master.".into())
        }
        Some(member) => can_stop::obstacle(now, &[member]),
    })?;
    restart()?;
    let is_new = |member: &Member| {
        before.member_at(&member.address).is_some_and(|old| old.info.run_id != member.info.run_id)
    };
    let after = until_whole(ctl, &[], |now| match now.member_at(address) {
        None => Some("It has not come back as a member.".into()),
        Some(member) => (!is_new(member))
            .then(|| "The command has ended, but the same process still runs. Check --command.".into()),
    })?;
    if let Some(other) = after.members().find(|member| member.address != *address && is_new(member)) {
        return Err(printable_error!(
            "{other} was restarted as well. Check --command, and that member's log."
        ));
    }
    let version = after.member_at(address).map(Member::version).unwrap_or_default();
    ctl.out.say(printable(&format!("{address} is back, and runs {version}.")));
    let full_syncs = full_syncs_between(&first, &after);
    if full_syncs > 0 {
        ctl.out.say("[WARNING] That took a full synchronisation. A node avoids one if it keeps its data on disk, and repl-backlog-size holds the writes that it misses.");
    }
    // A master that is drained, or is set never to take over, stays a replica.
    let may_return = after.node_at(address).is_some_and(|node| handover::objection(&after, node).is_none());
    if master.is_some() && after.mode == Mode::Cluster && may_return {
        handover::hand_over(ctl, address, Choice::Named)?;
        until_whole(ctl, &[], |_| None)?;
    }
    Ok(full_syncs)
}
