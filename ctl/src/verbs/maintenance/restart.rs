//! `restart`: all members in turns, each turn when the deployment is whole again. This is the upgrade.
//!
//! The Sentinels go first, since a newer Sentinel understands older nodes. The replicas follow, and then the masters,
//! each of which hands over before it stops. In a cluster it takes its role back, so that the masters stay spread.
//!
//! A turn has one member, or in a cluster all replicas or all masters of a host that the cluster can do without. The first
//! node always goes alone, so that a program or a file that does not start costs only one.
//!
//! No run leaves a note of how far it came. The members' uptimes tell that, given the time at which it began.

use std::collections::BTreeMap;

use redoubt_admin::deployment::{Deployment, Member, Mode, Node, lease};
use redoubt_admin::link::Address;
use redoubt_admin::link::nodes::failed_nodes;
use redoubt_admin::options::Target;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, printable_error};
use redoubt_history::unix_ms;

use super::command::{self, Template};
use super::handover::{self, Choice};
use super::{full_syncs_between, until_whole};
use crate::ctl::Ctl;
use crate::verbs::monitoring::can_stop;

#[derive(Debug, clap::Args)]
#[command(after_help = "A step, such as waiting for a restarted node, fails after --timeout without \
    progress, or after ten times that long in total. If a member does not start, the command stops. In a \
    cluster, the replicas of a host restart together, and so do its masters.")]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// The command that restarts one member, such as 'ssh {host} sudo systemctl restart {unit}'. It may also have {port},
    /// and {kind} for "node" or "sentinel". No shell runs it
    #[arg(long, value_name = "WORDS", value_parser = Template::parse)]
    command: Template,
    /// Leave out the members that were started after this time, in seconds since 1970: goes on with an interrupted run
    #[arg(long, value_name = "TIME")]
    pub since: Option<u64>,
}

/// `began` is the time from which starts count. It is kept for the next group, which has the same Sentinels.
pub fn run(ctl: &Ctl, args: &Arguments, began: &mut Option<u64>) -> Result {
    // A wrong address fails at once. Only a deployment that was found is waited for.
    if ctl.survey()?.trouble().is_some() {
        until_whole(ctl, &[], |_| None)
            .map_err(|why| Error::no(format_args!("Nothing was restarted. {why}")))?;
    }
    let surveyed_at = unix_ms() / 1000;
    let deployment = ctl.with_logins(until_whole(ctl, &[], |_| None)?)?;
    super::releases::demand_recent(&deployment)?;
    let commands = commands(&deployment, &args.command)?;
    let mut due = in_order(&deployment);
    due.retain(|member| began.is_none_or(|since| !has_started_since(member, since, surveyed_at)));
    let line = |member: &&Member| {
        Ok(format!("{}: {}", check(&deployment, member)?, command::shown(&commands[&member.address])))
    };
    let lines = due.iter().map(line).collect::<Result<Vec<_>>>()?;
    if !due.is_empty() && !ctl.agree_to(&lines)? {
        return Ok(());
    }
    let since = *began.get_or_insert_with(|| unix_ms() / 1000 + 1);
    let go_on = format!("To go on after an interruption, run this again with --since {since}.");
    ctl.out.record("since", since);
    ctl.out.say(&go_on);
    let (mut restarted, mut full_syncs) = (Vec::new(), 0);
    let mut begun = 0;
    let mut restart = |member: &Member| {
        begun += 1;
        ctl.out.say(printable(&format!(">>> Restarting {member} ({begun} of {})", due.len())));
        command::run(ctl, &commands[&member.address])
    };
    let outcome = ctl.kept_links.during(|| {
        turns(&deployment, &due).into_iter().try_for_each(|turn| -> Result {
            full_syncs += take(ctl, turn, &mut restart)
                .map_err(|why| format!("{}\n{go_on}", stopped_at(turn, &why)))?;
            restarted.extend(turn.iter().map(ToString::to_string));
            Ok(())
        })
    });
    ctl.out.record("restarted", &restarted);
    ctl.out.record("full_syncs", full_syncs);
    outcome?;
    ctl.out.say(format_args!("[OK] Members restarted: {}. The deployment is healthy.", restarted.len()));
    if ctl.left_out(&deployment).is_some() {
        ctl.out.say(format_args!(
            "*** Only the nodes of {} were restarted. For each other master, run this with its --master-name and --since {since}.",
            printable(ctl.group.as_ref().unwrap_or(&deployment.name))
        ));
    }
    Ok(())
}

/// Restarts the members that are due with `restart`, in the same order and with the same care.
pub fn some(ctl: &Ctl, is_due: impl Fn(&Member) -> bool, restart: impl Fn(&Member) -> Result) -> Result {
    if !ctl.survey()?.members().any(&is_due) {
        return Ok(());
    }
    let deployment = ctl.with_logins(until_whole(ctl, &[], |now| awaited_agent(now, &is_due))?)?;
    let mut due = in_order(&deployment);
    due.retain(|member| is_due(member));
    let lines = due.iter().map(|member| check(&deployment, member)).collect::<Result<Vec<_>>>()?;
    let mut lines = lines.iter();
    ctl.kept_links.during(|| {
        for turn in turns(&deployment, &due) {
            lines.by_ref().take(turn.len()).for_each(|line| ctl.out.say(format_args!("    {line}.")));
            take(ctl, turn, &restart).map_err(|why| stopped_at(turn, &why))?;
        }
        Ok(())
    })
}

fn stopped_at(turn: &[&Member], why: &Error) -> String {
    format!("Stopped at {}. {why}", printable(&joined(turn, ", ")))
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
fn in_order(deployment: &Deployment) -> Vec<&Member> {
    let mut nodes = Vec::from_iter(&deployment.nodes);
    nodes.sort_by_key(|node| (deployment.serves(node), &node.member.host));
    deployment.sentinel_members().chain(nodes.into_iter().map(|node| &node.member)).collect()
}

/// Cuts the members that are `due` into those that restart together.
fn turns<'a, 'm>(deployment: &Deployment, due: &'a [&'m Member]) -> Vec<&'a [&'m Member]> {
    let (losses, mut dispensable) = (deployment.losses(), deployment.hosts());
    dispensable.retain(|host| {
        deployment.mode == Mode::Cluster && losses.of_stop(|member| member.host == *host).is_harmless()
    });
    // A master without slots hands nothing over, and so is no replica when it restarts. It goes alone.
    let serves = |member: &Member| {
        let node = deployment.node_at(&member.address)?;
        Some(deployment.serves(node)).filter(|serves| *serves == deployment.is_master(node))
    };
    let go_together = |one: &&Member, next: &&Member| {
        let has_same_role = serves(one).is_some() && serves(one) == serves(next);
        one.host == next.host && dispensable.contains(&one.host.as_str()) && has_same_role
    };
    let (first, rest) = due.split_at(due.len().min(1));
    first.chunks(1).chain(rest.chunk_by(go_together)).collect()
}

/// The command that restarts each member.
fn commands<'a>(
    deployment: &'a Deployment,
    template: &Template,
) -> Result<BTreeMap<&'a Address, Vec<String>>> {
    let (mut commands, mut seen) = (BTreeMap::new(), BTreeMap::new());
    for member in in_order(deployment) {
        let words = template.words_for(member)?;
        if let Some(other) = seen.insert(words.clone(), member) {
            let line = command::shown(&words);
            return Err(printable_error!(
                "The command is `{line}` both for {other} and for {member}. Tell them apart with {{host}}, {{port}} or {{unit}}."
            ));
        }
        commands.insert(&member.address, words);
    }
    Ok(commands)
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

/// Restarts the members of one turn. Returns the number of full synchronisations that this took.
fn take(ctl: &Ctl, turn: &[&Member], mut restart: impl FnMut(&Member) -> Result) -> Result<u64> {
    let is_due = |member: &Member| turn.iter().any(|due| due.address == member.address);
    let first = until_whole(ctl, &[], |now| awaited_agent(now, is_due))?;
    let masters = Vec::from_iter(first.serving().filter(|master| is_due(&master.member)));
    let (leaving, mut successors) =
        (Vec::from_iter(first.nodes.iter().filter(|node| is_due(&node.member))), Vec::new());
    for master in &masters {
        successors.push(handover::successor(&first, master, &leaving, &successors)?);
    }
    handover::hand_over_all(ctl, &addresses(successors), Choice::Free)?;
    let before = until_whole(ctl, &[], |now| {
        if let Some(gone) = turn.iter().find(|due| now.member_at(&due.address).is_none()) {
            return Some(format!("{gone} is no longer a member."));
        }
        match now.serving().find(|master| is_due(&master.member)) {
            Some(master) => Some(format!("{} has become a master.", master.member)),
            None => can_stop::obstacle(now, &Vec::from_iter(now.members().filter(|member| is_due(member)))),
        }
    })?;
    for (at, member) in turn.iter().enumerate() {
        if at > 0 {
            until_dispensable(ctl, member, turn)?;
        }
        restart(member)?;
    }
    let is_new = |member: &Member| {
        before.member_at(&member.address).is_some_and(|old| old.info.run_id != member.info.run_id)
    };
    let after = until_whole(ctl, &[], |now| {
        turn.iter().find_map(|due| match now.member_at(&due.address) {
            None => Some(format!("{due} has not come back as a member.")),
            Some(member) => (!is_new(member)).then(|| {
                format!("The command has ended, but the same process still runs at {due}. Check --command.")
            }),
        })
    })?;
    if let Some(other) = after.members().find(|member| !is_due(member) && is_new(member)) {
        return Err(printable_error!(
            "{other} was restarted as well. Check --command, and that member's log."
        ));
    }
    for member in after.members().filter(|member| is_due(member)) {
        ctl.out.say(printable(&format!("{member} is back, and runs {}.", member.version())));
    }
    let full_syncs = full_syncs_between(&first, &after);
    if full_syncs > 0 {
        ctl.out.say("[WARNING] That took a full synchronisation. A node avoids one if it keeps its data on disk, and repl-backlog-size holds the writes that it misses.");
    }
    // A master that is drained, or is set never to take over, stays a replica.
    let may_return =
        |node: &&Node| after.mode == Mode::Cluster && handover::objection(&after, node).is_none();
    let former = masters.iter().filter_map(|master| after.node_at(&master.member.address));
    let returning = addresses(former.filter(may_return));
    if !returning.is_empty() {
        handover::hand_over_all(ctl, &returning, Choice::Named)?;
        until_whole(ctl, &[], |_| None)?;
    }
    Ok(full_syncs)
}

/// Waits until a replica is linked to a master, and knows of no failed node outside of its `turn`. The commands before its
/// own may have taken minutes, in which it may have become its shard's only copy, or a voter that is needed.
fn until_dispensable(ctl: &Ctl, replica: &Member, turn: &[&Member]) -> Result {
    let link = ctl.connect_member(replica)?;
    ctl.wait(|| {
        lease::check()?;
        let info = link.info("INFO replication")?;
        let failed =
            failed_nodes(&link)?.into_iter().find(|node| turn.iter().all(|due| due.address != *node));
        let why = match failed {
            _ if info.is_master() || !info.is_linked() => format!("{replica} follows no master any more."),
            Some(node) => format!("{node} has failed meanwhile."),
            None => return Ok(None),
        };
        Ok(Some(printable(&format!("{why} See `redoubtctl status`."))))
    })
}

fn addresses<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<&'a Address> {
    nodes.into_iter().map(|node| &node.member.address).collect()
}
