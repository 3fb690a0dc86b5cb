//! `info` and `check`, which prints the findings of `status` in redis-cli's lines.
//!
//! The other verbs run the same check before they change anything.

use std::collections::BTreeMap;

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;
use serde_json::json;

use super::args::Check;
use super::atomic;
use super::hosts::Layout;
use super::survey::{Node, Survey};
use super::verdict::{self, Verdict};
use redoubt_admin::deployment::findings::{Finding, Gravity};
use redoubt_admin::deployment::replica::Flaw;
use redoubt_admin::link::migrations;
use redoubt_admin::link::nodes::ranges_text;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Admin, Error, Result};

/// The findings for which the check has lines of its own, and the one about rights that it does without.
const WORDED_ELSEWHERE: [&str; 9] = [
    "slots-uncovered",
    "slots-open",
    "slots-disputed",
    "migration-in-doubt",
    "master-down",
    "member-down",
    "host-stops-service",
    "host-costs-data",
    "not-checked",
];

/// The level of cluster health that a verb requires. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Demand {
    /// All nodes agree on one owner for each slot, and no slot is open. Verbs that need the slots to be served wait for
    /// that afterwards.
    Slots,
    /// No node refuses to serve a slot.
    Service,
    /// Every replica that answers is attached to its master.
    Replicas,
}

pub(super) fn run(admin: &Admin, args: &Check) -> Result {
    let mut survey = Survey::take(admin, &args.entry.address(admin)?)?;
    info(admin, &survey)?;
    match first_unmet(admin, &mut survey, Demand::Replicas, args.search_owners)? {
        None => Ok(()),
        Some(Demand::Slots) => Err(please_fix("with `redoubtctl cluster fix`")),
        Some(_) => Err(please_fix("as the lines above say")),
    }
}

pub(super) fn info(admin: &Admin, survey: &Survey) -> Result {
    let (mut total, mut masters) = (0, Vec::new());
    for node in survey.masters() {
        let (id, keys, slots) = (node.me.id.as_str(), node.link.count_keys()?, node.me.slots.len());
        let replicas = survey.replicas_of(node.me.id).count();
        admin
            .out
            .say(format_args!("{node} ({id:.8}...) -> {keys} keys | {slots} slots | {replicas} slaves."));
        masters.push(json!({"id": id, "address": node.to_string(), "keys": keys, "slots": slots, "replicas": replicas}));
        total += keys;
    }
    admin.out.say(format_args!("[OK] {total} keys in {} masters.", masters.len()));
    admin.out.say(format_args!("{:.2} keys per slot on average.", total as f64 / f64::from(SLOT_COUNT)));
    admin.out.record("keys", total);
    admin.out.record("masters", masters);
    Ok(())
}

/// Checks the cluster, and fails if its slots have a problem. `when` is the end of the error message.
pub(super) fn demand_health(admin: &Admin, survey: &mut Survey, when: &str) -> Result {
    first_unmet(admin, survey, Demand::Slots, false)?.map_or(Ok(()), |_| Err(please_fix(when)))
}

pub(super) fn please_fix(when: &str) -> Error {
    Error::refused(format_args!("Please fix your cluster problems {when}"))
}

/// Prints the check, and returns the lowest level up to `demand` that the cluster does not meet. A host or master that
/// the cluster cannot afford to lose is only a risk, not a failure: every trial on one machine has one.
pub(super) fn first_unmet(
    admin: &Admin,
    survey: &mut Survey,
    demand: Demand,
    search_owners: bool,
) -> Result<Option<Demand>> {
    let out = &admin.out;
    let verdict = Verdict::reach(admin, survey, demand >= Demand::Service)?;
    out.say(format_args!(">>> Performing Cluster Check (using node {})", survey.nodes[0]));
    show_nodes(admin, survey, &verdict.losses());
    record(admin, survey, risks(&verdict));
    let mut problems = check_slots(admin, survey, &verdict, search_owners)?;
    let mut unmet = (!problems.is_empty()).then_some(Demand::Slots);
    let mut problem = |level: Demand, what: String| {
        out.say(format_args!("[ERR] {what}"));
        problems.push(what);
        unmet.get_or_insert(level);
    };
    let (refusals, others): (Vec<_>, Vec<_>) =
        verdict.findings.iter().partition(|finding| refuses_clients(finding, demand));
    if demand >= Demand::Service {
        refusals.into_iter().for_each(|finding| problem(Demand::Service, printable(finding)));
        for node in survey.masters() {
            atomic::interrupted(survey, node)?.into_iter().for_each(|what| problem(Demand::Service, what));
        }
    }
    for (flaw, text) in verdict.replicas.values() {
        match flaw {
            Flaw::Detached | Flaw::HoldsBack if demand == Demand::Replicas => {
                problem(Demand::Replicas, text.clone())
            }
            _ => out.say(format_args!("*** {text}")),
        }
    }
    if demand == Demand::Replicas {
        let rest = others
            .into_iter()
            .filter(|it| !WORDED_ELSEWHERE.contains(&it.name) && !verdict::is_of_replica(it));
        rest.for_each(|finding| out.say(format_args!("*** {}", printable(finding))));
    }
    out.record("problems", &problems);
    Ok(unmet)
}

/// Whether a finding says that nodes refuse clients' commands, regardless of the slot table.
fn refuses_clients(finding: &Finding, demand: Demand) -> bool {
    let counts = match finding.name {
        "cluster-down" | "master-refuses" => true,
        // No verb of a cluster can repair these.
        "disk-fails" | "memory-full" | "node-sick" | "loading" => demand == Demand::Replicas,
        _ => false,
    };
    counts && finding.gravity == Gravity::Outage
}

/// Prints redis-cli's lines about the slots. Returns the problems.
fn check_slots(
    admin: &Admin,
    survey: &Survey,
    verdict: &Verdict,
    search_owners: bool,
) -> Result<Vec<String>> {
    let out = &admin.out;
    let mut problems = Vec::new();
    let mut problem = |level: &str, what: String| {
        out.say(format_args!("[{level}] {what}"));
        problems.push(what);
    };
    match verdict.has("slots-disputed") {
        false => out.say("[OK] All nodes agree about slots configuration."),
        true => problem("ERR", "Nodes don't agree about configuration!".into()),
    }
    out.say(">>> Check for open slots...");
    for node in survey.masters() {
        for (state, open) in [("migrating", &node.me.migrating), ("importing", &node.me.importing)] {
            if !open.is_empty() {
                let slots = joined(open.iter().map(|open| open.0), ",");
                out.say(format_args!("[WARNING] Node {node} has slots in {state} state {slots}."));
            }
        }
        for job in migrations::running(&node.link)? {
            out.say(format_args!("*** Node {node} is moving {job}."));
        }
    }
    let open = survey.open_slots();
    if !open.is_empty() {
        problem("WARNING", format!("The following slots are open: {}.", joined(open.iter(), ",")));
    }
    out.say(">>> Check slots coverage...");
    match verdict.covers_slots() {
        true => out.say(format_args!("[OK] All {SLOT_COUNT} slots covered.")),
        false => problem("ERR", format!("Not all {SLOT_COUNT} slots are covered by nodes.")),
    }
    if search_owners {
        out.say(">>> Check for multiple slot owners...");
        let shared = shared_slots(survey)?;
        for (slot, nodes) in &shared {
            problem(
                "WARNING",
                format!("Slot {slot} has {} owners:\n    {}", nodes.len(), joined(nodes, "\n    ")),
            );
        }
        if shared.is_empty() {
            out.say("[OK] No multiple owners found.");
        }
    }
    Ok(problems)
}

/// The slots that several masters claim or hold keys of, with those masters.
pub(super) fn shared_slots(survey: &Survey) -> Result<BTreeMap<u16, Vec<&Node>>> {
    let mut holders = BTreeMap::<u16, Vec<&Node>>::new();
    for node in survey.masters() {
        let foreign = node.count_keys(&SlotSet::full().without(&node.me.slots))?;
        let strays = foreign.into_iter().filter(|(_, keys)| *keys > 0).map(|(slot, _)| slot);
        strays.chain(node.me.slots.iter()).for_each(|slot| holders.entry(slot).or_default().push(node));
    }
    holders.retain(|_, nodes| nodes.len() > 1);
    Ok(holders)
}

/// Prints the nodes of a cluster that is only planned, and the losses that it would not survive.
pub(super) fn show_plan(admin: &Admin, survey: &Survey) {
    let layout = layout(survey);
    let mut losses =
        verdict::losses(&layout.deployment(), |shard| survey.nodes[layout.shards[shard][0]].to_string());
    losses.extend(layout.zone_risks(|node| survey.nodes[node].to_string()));
    show_nodes(admin, survey, &losses);
    record(admin, survey, losses);
}

fn show_nodes(admin: &Admin, survey: &Survey, losses: &[String]) {
    survey.nodes.iter().for_each(|node| admin.out.say(describe(survey, node, "")));
    losses.iter().for_each(|loss| admin.out.say(format_args!("*** {loss}")));
    let mut layout = layout(survey);
    if !layout.risks(|_| String::new()).is_empty()
        && (layout.part_replicas().is_some() || layout.part_masters(&[]).is_some())
    {
        admin.out.say("*** `redoubtctl cluster rebalance --cluster-spread` places the nodes better.");
    }
}

/// Puts nodes and risks into the result for `--json`. The verb's work is done, so a failure here is only one more risk.
pub(super) fn record_nodes(admin: &Admin, survey: &mut Survey) {
    let verdict = Verdict::reach(admin, survey, false);
    record(admin, survey, verdict.map_or_else(|why| vec![why.to_string()], |verdict| risks(&verdict)));
}

fn risks(verdict: &Verdict) -> Vec<String> {
    verdict.losses().into_iter().chain(verdict.replicas.values().map(|(_, text)| text.clone())).collect()
}

fn record(admin: &Admin, survey: &Survey, risks: Vec<String>) {
    let entry = |node: &Node| {
        let (id, master) = (node.me.id.as_str(), node.me.master.map(|id| id.to_string()));
        json!({"id": id, "address": node.to_string(), "master": master, "slots": node.me.slots.ranges()})
    };
    admin.out.record("nodes", survey.nodes.iter().map(entry).collect::<Vec<_>>());
    admin.out.record("risks", risks);
}

/// The layout of the shards that have slots: which host each of their nodes runs on. Nodes that stand by are left out.
pub(super) fn layout(survey: &Survey) -> Layout {
    layout_of(survey, |node| !survey.nodes[node].me.slots.is_empty())
}

/// Like [`layout`], for the masters whose index in the survey `is_chosen`.
pub(super) fn layout_of(survey: &Survey, is_chosen: impl Fn(usize) -> bool) -> Layout {
    let (nodes, all) = (&survey.nodes, || 0..survey.nodes.len());
    let shard = |master: usize| {
        let follows = |node: &usize| nodes[*node].me.master == Some(nodes[master].me.id);
        let replicas = all().filter(follows).filter(|node| !nodes[*node].stands_by());
        [master].into_iter().chain(replicas).collect()
    };
    let shards: Vec<Vec<usize>> =
        all().filter(|node| nodes[*node].is_master() && is_chosen(*node)).map(shard).collect();
    let has_sets = shards.iter().all(|shard| nodes[shard[0]].wants_set() == Ok(true));
    let (hosts, mut zones): (_, Vec<String>) = nodes.iter().map(|node| (node.host(), node.zone())).unzip();
    all().filter(|node| shards.iter().all(|shard| !shard.contains(node))).for_each(|node| {
        if !zones[node].is_empty() && nodes[node].stands_by() {
            zones[node].clear();
        }
    });
    if zones.iter().any(|zone| !zone.is_empty())
        && nodes.iter().any(|node| node.has_setting(redoubt_admin::deployment::MIGRATION, "no"))
    {
        zones.fill(String::new());
    }
    Layout { hosts, zones, shards, has_sets }
}

pub(super) fn describe(survey: &Survey, node: &Node, indent: &str) -> String {
    let (letter, role) = if node.is_master() { ('M', "master") } else { ('S', "slave") };
    let mut lines = vec![
        format!("{indent}{letter}: {} {node}", node.me.id),
        format!("slots:{} ({} slots) {role}", ranges_text(&node.me.slots), node.me.slots.len()),
    ];
    match (node.me.master, survey.replicas_of(node.me.id).count()) {
        (Some(master), _) => lines.push(format!("replicates {master}")),
        (None, 0) => {}
        (None, replicas) => lines.push(format!("{replicas} additional replica(s)")),
    }
    lines.join(&format!("\n{indent}   "))
}
