//! `status`: the members, the holder of each virtual IP, and the findings.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use redoubt_admin::deployment::findings::{Finding, Gravity, by_cause};
use redoubt_admin::deployment::replica::Flaw;
use redoubt_admin::deployment::{Absence, Deployment, Member, Mode, Node};
use redoubt_admin::options::Target;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result};
use serde_json::{Value, json};

use crate::advice::{advice, wrapped};
use crate::ctl::Ctl;
use crate::table::{size, table};
use crate::verbs::monitoring::history::possible_losses;

const WATCH_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// Exit with 3 on any finding, and not only on an outage
    #[arg(long)]
    strict: bool,
    /// Check again every two seconds, until interrupted; with --json, print one line each time
    #[arg(long, conflicts_with = "strict")]
    pub watch: bool,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    report(ctl, ctl.inspected()?, args.strict)
}

/// Prints the state of a deployment, and fails on an outage.
pub fn report(ctl: &Ctl, deployment: Deployment, is_strict: bool) -> Result {
    let findings = ctl.findings(&deployment);
    if ctl.out.is_json() {
        as_json(&deployment, &findings).into_iter().for_each(|(name, value)| ctl.out.record(name, value));
    } else {
        as_text(ctl, &deployment, &findings, ctl.options.verbose).lines().for_each(|line| ctl.out.say(line));
    }
    let losses = possible_losses(ctl, &deployment);
    losses.iter().for_each(|loss| ctl.out.say(wrapped("***", loss)));
    ctl.out.record("possible_losses", losses);
    match findings.first() {
        Some(worst) if worst.gravity == Gravity::Outage => Err(Error::no("Clients are refused.")),
        Some(_) if is_strict => Err(Error::no("There are findings (--strict).")),
        _ if findings.iter().any(|finding| finding.name == "master-hidden") => {
            Err("A master does not answer this host, so it is not known whether clients are served.".into())
        }
        _ if deployment.masters().any(|master| master.member.refuses_login()) => {
            Err("A master refuses the login, so it is not known whether clients are served.".into())
        }
        _ => Ok(()),
    }
}

/// Shows one survey of these groups after the other, until nobody reads them.
pub fn watch(groups: &[Ctl]) -> Result {
    let is_json = groups[0].out.is_json();
    let mut surveys = Vec::from_iter(groups.iter().map(Ctl::inspected));
    if surveys.iter().all(Result::is_err) {
        return surveys.remove(0).map(drop);
    }
    loop {
        let (mut text, mut object) = (String::new(), json!({}));
        for (ctl, surveyed) in groups.iter().zip(surveys) {
            let (own_text, own_object) = match surveyed.map(|it| (ctl.findings(&it), it)) {
                Ok((findings, deployment)) => (
                    as_text(ctl, &deployment, &findings, ctl.options.verbose),
                    Value::from_iter(as_json(&deployment, &findings)),
                ),
                Err(error) => (format!("[ERR] {}\n", printable(&error)), json!({"error": error.to_string()})),
            };
            match ctl.group.as_ref().filter(|_| ctl.covers_all) {
                Some(name) => {
                    text += &format!(">>> The group {}\n{own_text}", printable(name));
                    object["groups"][name] = own_object;
                }
                None => (text, object) = (own_text, own_object),
            }
        }
        if is_json {
            text = object.to_string();
        } else if std::io::stdout().is_terminal() {
            // If the screen cannot be cleared, the surveys follow each other on it.
            drop(console::Term::stdout().clear_screen());
        }
        if writeln!(std::io::stdout(), "{text}").is_err() {
            return Ok(());
        }
        std::thread::sleep(WATCH_PAUSE);
        surveys = groups.iter().map(Ctl::inspected).collect();
    }
}

/// The nodes of each shard, its master first.
fn in_order(deployment: &Deployment) -> impl Iterator<Item = &Node> {
    (0..deployment.shards.len())
        .flat_map(|shard| [deployment.master_of(shard)].into_iter().chain(deployment.replicas_of(shard)))
}

fn role(deployment: &Deployment, node: &Node) -> &'static str {
    if deployment.is_master(node) { "master" } else { "replica" }
}

pub fn reach(member: &Member) -> &'static str {
    match member.absence {
        Some(Absence::Down(_)) => "down",
        Some(Absence::Refused(_)) => "no login",
        None if member.info.loading => "loading",
        None => "up",
    }
}

/// The state of a node, and for a replica that of its link.
pub fn state(deployment: &Deployment, node: &Node) -> &'static str {
    match (reach(&node.member), deployment.flaw_of(node)) {
        (reach, _) if reach != "up" || deployment.is_master(node) => reach,
        _ if deployment.mode == Mode::Cluster && node.acts_as_master() => "replaced",
        (_, Some(Flaw::Detached)) => "no link",
        (_, Some(Flaw::HoldsBack)) => "holds back",
        (_, Some(Flaw::Copying)) => "copying",
        _ if deployment.is_in_set(node) => "in sync",
        _ if deployment.stands_by(node) => "stands by",
        _ => "following",
    }
}

pub fn as_text(ctl: &Ctl, deployment: &Deployment, findings: &[Finding], in_full: bool) -> String {
    let mut lines = vec![match deployment.mode {
        Mode::Sentinel => format!(">>> Master {} under Sentinels", printable(&deployment.name)),
        Mode::Cluster => format!(">>> Cluster of {} nodes", deployment.nodes.len()),
        Mode::Standalone => ">>> Master without Sentinels".to_owned(),
    }];
    let nodes = in_order(deployment).map(|node| node_row(deployment, node));
    let sentinels = deployment
        .sentinel_members()
        .map(|one| vec![one.to_string(), "sentinel".into(), reach(one).into(), one.version()]);
    let headings = ["MEMBER", "ROLE", "STATE", "VERSION", "LAG", "KEYS", "MEMORY", "SLOTS"];
    let columns = if deployment.mode == Mode::Cluster { headings.len() } else { headings.len() - 1 };
    lines.push(table(&headings[..columns], nodes.chain(sentinels)));
    for virtual_ip in &deployment.virtual_ips {
        let is_known = deployment.nodes.iter().all(|node| node.member.answers())
            && !deployment.is_out_of_sight(virtual_ip);
        let nobody = if is_known { "no member" } else { "no member that could be checked" };
        let holder = deployment.holder_of(virtual_ip).map_or(nobody, |node| &node.member.host);
        lines.push(printable(&format!("The virtual IP {} is held by {holder}.", virtual_ip.address.host)));
    }
    lines.extend(deployment.describe_sites());
    for (zone, hosts) in deployment.zones() {
        lines.push(wrapped("Zone", &printable(&format!("{zone} has {}.", joined(hosts, ", ")))));
    }
    if let nodes @ [_, ..] = &deployment.nodes_without_zone()[..] {
        let text =
            format!("Unlike the others, these nodes name no `availability-zone`: {}.", joined(nodes, ", "));
        lines.push(wrapped("***", &printable(&text)));
    }
    let commits: BTreeSet<&str> = deployment.members().filter_map(Member::commit).collect();
    lines.extend(
        (!commits.is_empty()).then(|| wrapped("Built from", &format!("commit {}.", joined(commits, ", ")))),
    );
    lines.extend(deployment.protection());
    lines.push(String::new());
    lines.extend(advice(findings, in_full));
    if findings.is_empty() {
        let places = if deployment.zones().is_empty() { "host" } else { "host or zone" };
        lines.push(format!("[OK] No findings. The deployment survives the loss of any one {places}."));
    }
    if let Some((master, why)) = deployment.unprotected() {
        lines.push("Replication is asynchronous, so a failover can lose the latest writes.".into());
        lines.push(wrapped("***", &printable(&format!("{master} has no in-sync set: {why}."))));
    }
    lines.extend(deployment.skipped_checks().iter().map(|note| wrapped("***", note)));
    lines.extend(ctl.left_out(deployment));
    lines.join("\n") + "\n"
}

fn node_row(deployment: &Deployment, node: &Node) -> Vec<String> {
    let (member, is_master) = (&node.member, deployment.is_master(node));
    let memory = match (member.info.used_memory, member.info.maxmemory) {
        (Some(used), Some(limit @ 1..)) => format!("{} of {}", size(used), size(limit)),
        (used, _) => used.map(size).unwrap_or_default(),
    };
    let mut row = vec![
        member.to_string(),
        role(deployment, node).into(),
        state(deployment, node).into(),
        member.version(),
        deployment.lag_of(node).filter(|_| !is_master).map(size).unwrap_or_default(),
        if member.answers() { node.keys().to_string() } else { String::new() },
        memory,
    ];
    let has_slots = deployment.mode == Mode::Cluster && is_master;
    row.extend(has_slots.then(|| deployment.shards[node.shard].slots.len().to_string()));
    row
}

fn as_json(deployment: &Deployment, findings: &[Finding]) -> [(&'static str, Value); 14] {
    let node = |node: &Node| {
        let (member, is_master) = (&node.member, deployment.is_master(node));
        let owns_slots = deployment.mode == Mode::Cluster && is_master;
        json!({
            "address": member.to_string(),
            "host": member.host,
            "zone": Some(member.zone()).filter(|zone| !zone.is_empty()),
            "id": node.id.map(|id| id.to_string()),
            "role": role(deployment, node),
            "master": (!is_master).then(|| deployment.master_of(node.shard).member.to_string()),
            "state": state(deployment, node),
            "version": member.version(),
            "commit": member.commit(),
            "agent": deployment.agent_state(node),
            "lag_bytes": deployment.lag_of(node).filter(|_| !is_master),
            "keys": member.answers().then(|| node.keys()),
            "used_memory": member.info.used_memory,
            "maxmemory": member.info.maxmemory,
            "slots": owns_slots.then(|| deployment.shards[node.shard].slots.ranges()),
        })
    };
    let sentinels = deployment.sentinel_members().map(|member| {
        json!({
            "address": member.to_string(),
            "host": member.host,
            "zone": Some(member.zone()).filter(|zone| !zone.is_empty()),
            "state": reach(member),
            "version": member.version(),
            "commit": member.commit(),
        })
    });
    let virtual_ips = deployment.virtual_ips.iter().map(|virtual_ip| {
        let holder = deployment.holder_of(virtual_ip).map(|node| node.member.to_string());
        json!({"address": virtual_ip.address.host, "holder": holder})
    });
    let losses = deployment.losses();
    let hosts =
        deployment.hosts().into_iter().map(|host| json!({"host": host, "loss": losses.of_host(host)}));
    let zone = |(name, hosts)| json!({"zone": name, "loss": losses.of_zone(&hosts), "hosts": hosts});
    [
        ("mode", json!(deployment.mode)),
        ("name", json!(deployment.name)),
        ("nodes", in_order(deployment).map(node).collect()),
        ("sentinels", sentinels.collect()),
        ("virtual_ips", virtual_ips.collect()),
        ("last_backup", json!(deployment.last_backup())),
        ("archive_lag_secs", json!(deployment.archive_lag_secs())),
        ("hosts", hosts.collect()),
        ("zones", deployment.zones().into_iter().map(zone).collect()),
        ("serving_site", json!(Some(deployment.serving_site().name()).filter(|name| !name.is_empty()))),
        ("standby_lag_secs", json!(deployment.standby_lag_ms().map(|ms| ms as f64 / 1e3))),
        ("findings", json!(findings)),
        ("skipped_checks", json!(deployment.skipped_checks())),
        ("first", json!(by_cause(findings).first().map(|cause| cause.finding))),
    ]
}
