//! Findings about the in-sync sets: the one that the Sentinels keep, or that of each shard of a cluster.

use super::Gravity::{Degraded, Risk};
use super::{Act, Fix, Found, listed};
use crate::deployment::{Deployment, Member, Mode, Node, field};
use crate::link::Fields;

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    let masters = || deployment.serving();
    for master in masters() {
        let reports = deployment.set_reports(master.shard);
        // Replicas that are cut off from a master which still runs know nothing of its set.
        let is_hidden = !master.member.answers() && deployment.hidden_master().is_some();
        if !reports.is_empty() && !(is_hidden && deployment.has_only_standby(master.shard)) {
            judge_set(deployment, master, &reports, found);
        }
        judge_zones(master, found);
        let is_foreign = |node: &&Node| node.member.answers() && node.member.info.insync_state.is_none();
        let in_cluster = deployment.mode == Mode::Cluster && deployment.has_set(master);
        for node in deployment.replicas_of(master.shard).filter(is_foreign).filter(|_| in_cluster) {
            let text = format!(
                "Replica {} ({}) knows nothing of its shard's in-sync set. If it wins an election, writes are lost.",
                node.member,
                node.member.version()
            );
            let fix = "Upgrade it or remove it. Until then, set `cluster-replica-no-failover yes` on it.";
            found.add(Risk, "set-ignored", [&node.member], text, fix);
        }
    }
    let is_plain = |master: &&Node| {
        let is_asynchronous = master.member.answers() && deployment.set_reports(master.shard).is_empty();
        is_asynchronous && !master.member.info.takes_automatic_set()
    };
    let plain: Vec<&Member> = masters().filter(is_plain).map(|master| &master.member).collect();
    if deployment.mode == Mode::Cluster
        && !plain.is_empty()
        && masters().any(|master| deployment.has_set(master))
    {
        let text = format!(
            "Other shards have an in-sync set, but not those of {}. A failover there may lose writes, and slots cannot move between the two kinds.",
            listed(&plain)
        );
        found.add(
            Risk,
            "set-missing",
            plain,
            text,
            Fix::of("Run", Act::run(["config", "set", "target-sync-replicas", "1"]), "."),
        );
    }
}

/// Reports a `min-sync-zones 2` that does not keep its promise, since replies wait for no replica.
fn judge_zones(master: &Node, found: &mut Found) {
    let (why, remedy) = match master.number("max-unacknowledged-ms") {
        _ if master.number("min-sync-zones") < 2 => return,
        0 if master.member.info.wants_set() => return,
        0 => ("it has no in-sync set", ["config", "set", "target-sync-replicas", "1"]),
        _ => ("it has `max-unacknowledged-ms`", ["config", "set", "max-unacknowledged-ms", "0"]),
    };
    let text =
        format!("{} acknowledges writes in one zone despite `min-sync-zones 2`, since {why}.", master.member);
    found.add(Risk, "zones-need-set", [&master.member], text, Fix::of("Run", Act::run(remedy), "."));
}

fn judge_set(deployment: &Deployment, master: &Node, reports: &[(&Member, &Fields)], found: &mut Found) {
    let in_state = |state: &str| reports.iter().find(|(_, fields)| field(fields, "state") == state);
    let wanted = master.set_size();
    let count = master.member.info.insync_replicas.unwrap_or(0);
    let set = match deployment.mode {
        Mode::Cluster => format!("The in-sync set of {}", master.member),
        _ => "The in-sync set".into(),
    };
    if let Some((member, fields)) = in_state("blocked") {
        let is_unborn = deployment.is_set_unborn(master.shard, fields);
        let effect = if is_unborn { "cannot start" } else { "cannot change, so no failover is possible" };
        let text = format!("{set} {effect}: {}.", field(fields, "why"));
        let (is_all_up, best) = (deployment.down().next().is_none(), deployment.copies_of(master.shard));
        let fix = match (deployment.needs_recovery(master.shard), best.first()) {
            (true, Some(best)) if is_all_up => Fix::of(
                "All members run, so if this lasts it needs your decision:",
                Act::run(["recover"]),
                &match deployment.mode {
                    Mode::Cluster => format!(
                        " goes on with the fullest copy, as `CLUSTER FAILOVER ACCEPT-LOSS` on {} does. It may lack the latest writes.",
                        best.member
                    ),
                    _ => format!(
                        " goes on with the fullest copy, on {}. It may lack the latest writes.",
                        best.member
                    ),
                },
            ),
            (true, _) => Fix::start_or_recover(deployment),
            (false, _) if !is_all_up => {
                Fix::new("Start the members that are down.", [Act::start(deployment.down())])
            }
            (false, _) if is_unborn => {
                Fix::wait("If this lasts, remove that cause, or set `target-sync-replicas 0`.")
            }
            (false, _) => Fix::wait("If this lasts, remove that cause."),
        };
        found.add(Degraded, "set-blocked", [*member], text, fix);
    } else if let Some((member, _)) = in_state("changing") {
        found.add(
            Degraded,
            "set-changes",
            [*member],
            format!("{set} is changing."),
            Fix::wait("Wait for it."),
        );
    } else if count < wanted {
        let why = reports.iter().find_map(|(_, fields)| fields.get("why"));
        let why = why.map(|why| format!(": {why}")).unwrap_or_default();
        let text = format!("{set} has {count} of {wanted} replicas{why}.");

        // Waiting does not fill a set that has too few replicas to choose from.
        let mut replicas = deployment.replicas_of(master.shard);
        let can_grow = replicas.any(|node| deployment.may_join_set(node) && !deployment.is_in_set(node));
        let fix = match deployment.replicas_of(master.shard).count() as u64 >= wanted {
            true => Fix::wait("Start or add replicas, or lower `target-sync-replicas` on the master."),
            // A cluster lists a replaced master apart from its shard until it returns.
            false
                if deployment.masters().any(|other| !other.member.answers() && !deployment.serves(other)) =>
            {
                Fix::new("Start the members that are down.", [Act::start(deployment.down())])
            }
            false => Fix::add_host(deployment, ". Or lower `target-sync-replicas` on the master."),
        };
        found.add(if can_grow { Degraded } else { Risk }, "set-incomplete", [&master.member], text, fix);
    }
}
