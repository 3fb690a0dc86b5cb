//! Findings about the Sentinels.

use std::collections::BTreeSet;

use super::Gravity::{Degraded, Risk};
use super::{Act, Fix, Found, listed};
use crate::deployment::{Deployment, Member, Mode, Sentinel, describes, field, has_flag, is_heard};
use crate::link::Fields;
use crate::link::info::Health;
use crate::terminal::joined;

/// The fields of SENTINEL MASTER on which all Sentinels should agree.
const SHARED: [&str; 7] = [
    "quorum",
    "down-after-milliseconds",
    "failover-timeout",
    "down-on-refused",
    "down-on-silent-host",
    "recover-after-power-cut",
    "vip",
];

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    if deployment.mode == Mode::Standalone {
        let master = &deployment.master_of(0).member;
        let text = format!("No Sentinel was heard on {master}, so nothing would replace it.");
        let fix =
            "Start three Sentinels. If they run, name one of them as ADDRESS to see what keeps them away.";
        found.add(Degraded, "no-sentinel", [master], text, fix);
    }

    let answering: Vec<_> = deployment.answering_sentinels().collect();
    let members = || answering.iter().map(|sentinel| &sentinel.member);
    for sentinel in &answering {
        judge_state(sentinel, &deployment.master_of(0).member, found);
        judge_reach(deployment, sentinel, found);
    }
    if let Some(needed) = deployment.missing_quorum() {
        let voters = deployment.sentinels_at(false).filter(|sentinel| sentinel.member.answers()).count();
        let place = if deployment.serving_site().is_named() { " at the master's site" } else { "" };
        let text =
            format!("No failover is possible: it needs {needed} Sentinels{place}, and {voters} answer.");
        found.add(Degraded, "no-quorum", members(), text, Fix::start_or_recover(deployment));
    }
    for stands_by in [false, true] {
        judge_settings(deployment, &Vec::from_iter(deployment.sentinels_at(stands_by)), found);
    }
    judge_ids(&answering, found);
    judge_successors(deployment, &answering, found);
}

/// Compares the Sentinels of one site.
fn judge_settings(deployment: &Deployment, all: &[&Sentinel], found: &mut Found) {
    let answering = Vec::from_iter(all.iter().filter(|sentinel| sentinel.member.answers()));
    let members = || answering.iter().map(|sentinel| &sentinel.member);
    for name in SHARED {
        let values: BTreeSet<_> = answering.iter().map(|sentinel| field(&sentinel.master, name)).collect();
        if values.len() > 1 {
            let values = joined(values.iter().map(|value| format!("\"{value}\"")), ", ");
            let majority = (all.len() / 2 + 1).to_string();
            let fix = match name {
                "quorum" => {
                    Fix::of("To make it the majority, run", Act::run(["config", "set", name, &majority]), ".")
                }
                _ => format!("Run `SENTINEL SET {} {name} VALUE` on each Sentinel.", deployment.name).into(),
            };
            found.add(
                Risk,
                "sentinel-settings-differ",
                members(),
                format!("The Sentinels differ in `{name}`: {values}."),
                fix,
            );
        }
    }
}

fn judge_ids(answering: &[&Sentinel], found: &mut Found) {
    for id in answering.iter().map(|one| &one.id).filter(|id| !id.is_empty()).collect::<BTreeSet<_>>() {
        let twins = Vec::from_iter(answering.iter().filter(|one| one.id == *id).map(|one| &one.member));
        if twins.len() > 1 {
            let text = format!("The Sentinels {} have the same id, and so only one vote.", listed(&twins));
            let fix = "Stop the one whose file is a copy, remove `sentinel myid` from that file (from sentinel.state with `config-read-only`, along with its line `#= sum`), and start it.";
            found.add(Degraded, "sentinel-id-shared", twins, text, fix);
        }
    }
}

/// An in-sync replica that only the Sentinels miss has every write, so its links come before any recovery.
fn judge_successors(deployment: &Deployment, answering: &[&Sentinel], found: &mut Found) {
    if answering.is_empty() || deployment.master_of(0).member.answers() {
        return;
    }
    for node in deployment.replicas_of(0).filter(|node| deployment.is_in_set(node) && !node.acts_as_master())
    {
        let member = &node.member;
        let misses =
            |one: &&Sentinel| one.replicas.iter().any(|it| describes(it, member) && has_flag(it, "s_down"));
        if member.info.sickness.is_none() && answering.iter().all(misses) {
            let all = || answering.iter().map(|one| &one.member).chain([member]);
            let text =
                format!("The in-sync replica {member} runs and could take over, but no Sentinel reaches it.");
            let fix = "Check their password for the nodes (`auth-pass`), TLS and firewalls.";
            found.add(Degraded, "members-apart", all(), text, Fix::new(fix, [Act::connect(all())]));
        }
    }
}

fn judge_state(sentinel: &Sentinel, master: &Member, found: &mut Found) {
    let (member, info) = (&sentinel.member, &sentinel.member.info);
    let mut add = |name, what: &str, fix: Fix| {
        found.add(Degraded, name, [member], format!("Sentinel {member} {what}."), fix)
    };
    if has_flag(&sentinel.master, "failover_in_progress") {
        add("failover-runs", "leads a failover", Fix::wait("Wait for its end."));
    } else if !sentinel.names(master) {
        let what = format!("names another master than {master}");
        add(
            "sentinels-disagree",
            &what,
            Fix::wait("If this lasts, check that the two reach each other and the nodes."),
        );
    }
    if info.sentinel_tilt {
        add(
            "sentinel-tilt",
            "is in TILT mode, and does not act",
            Fix::wait("Wait 30 seconds. Its host stalled, or its clock jumped."),
        );
    }
    if info.sentinel_state_save_status == Health::Bad {
        add(
            "disk-fails",
            "cannot write its file, and so does not vote",
            Fix::new(
                "Its log has the error. Free space, or repair the disk or the rights.",
                [Act::repair(member)],
            ),
        );
    }
}

/// A Sentinel has to know and reach every member that answers the survey.
fn judge_reach(deployment: &Deployment, sentinel: &Sentinel, found: &mut Found) {
    let known: Vec<&Fields> =
        [&sentinel.master].into_iter().chain(&sentinel.replicas).chain(&sentinel.peers).collect();
    // Sentinels do not list a replica of a replica, or one that asks to be left out.
    let is_hidden = |other: &Member| {
        other.info.replica_announced == Some(false)
            || deployment.node_at(&other.address).is_some_and(|node| deployment.is_chained(node))
    };
    let (mut unknown, mut unreached) = (Vec::<&Member>::new(), Vec::new());
    for other in
        deployment.members().filter(|other| other.answers() && other.address != sentinel.member.address)
    {
        match known.iter().find(|instance| describes(instance, other)) {
            Some(instance) if !is_heard(instance) => unreached.push(other),
            None if !is_hidden(other) => unknown.push(other),
            _ => {}
        }
    }
    let member = &sentinel.member;
    if !unreached.is_empty() {
        let text =
            format!("Sentinel {member} does not reach {}, although redoubtctl does.", listed(&unreached));
        let fix = format!(
            "Check its passwords (`SENTINEL SET {} auth-pass …`, `sentinel-pass`), TLS and firewalls.",
            deployment.name
        );
        // Two Sentinels that have started without their files do not even meet across a cut link.
        let unmet = unknown.iter().filter(|other| unreached.iter().any(|beside| beside.host == other.host));
        let peers =
            Vec::from_iter(unreached.iter().chain(unmet).copied().filter(|other| other.is_sentinel()));
        found.add_apart(member, &peers, &fix);
        let fix = Fix::new(fix, [Act::connect(unreached.iter().copied().chain([member]))]);
        found.add(Degraded, "sentinel-cut-off", [member].into_iter().chain(unreached), text, fix);
    }
    if !unknown.is_empty() {
        let text = format!("Sentinel {member} does not know {}.", listed(&unknown));
        let fix = Fix::wait(
            "Wait ten seconds. If this lasts, see its log, and check `trust-secret` and the announced addresses.",
        );
        found.add(Degraded, "sentinel-misses-member", [member].into_iter().chain(unknown), text, fix);
    }
}
