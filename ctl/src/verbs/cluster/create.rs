//! `create`: a cluster out of empty nodes.
//!
//! The plan follows from the command line and the nodes' zones alone. So a second run makes the same plan, and accepts nodes on which part
//! of it is already done.

use redoubt_cluster::id::NodeId;
use redoubt_cluster::message::Flags;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::args::Create;
use super::hosts::Layout;
use super::survey::{Node, Survey};
use super::{check, shares};
use redoubt_admin::deployment::field;
use redoubt_admin::link::fields;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Admin, Error, Result, error};

/// The minimum number of masters. With fewer, the survivors of a failure are not a majority. In-sync sets need as many
/// nodes for their seats, of any role.
const MIN_MASTERS: usize = 3;

/// A node's planned role and slots.
#[derive(Clone, Default)]
struct Part {
    slots: SlotSet,
    master: Option<NodeId>,
}

pub(super) fn run(admin: &Admin, args: &Create) -> Result {
    let wants_set = |address| Node::open(admin, address).and_then(|node| node.wants_set()) == Ok(true);
    // `--replicas` counts at the serving site, and the nodes that stand by come on top.
    let stands_by = |address| Node::open(admin, address).is_ok_and(|node| node.stands_by());
    let standby = Vec::from_iter(args.nodes.iter().map(stands_by));
    let serving = standby.iter().filter(|stands_by| !**stands_by).count();
    let masters = match serving / (usize::from(args.replicas) + 1) {
        masters @ 1..MIN_MASTERS if serving >= MIN_MASTERS && args.nodes.iter().all(wants_set) => masters,
        _ => count_masters(serving, args.replicas.into())?,
    };
    let mut survey = Survey { nodes: Vec::new(), absent: Vec::new() };
    for address in &args.nodes {
        let node = Node::open(admin, address)?;
        if let Some(twin) = survey.get(node.me.id) {
            return Err(error!(
                "{twin} and {node} have the same id. Name each node once, and give each its own nodes.conf."
            ));
        }
        survey.nodes.push(node);
    }
    let zone = |node: &Node| if args.ignores_zones { String::new() } else { node.zone() };
    let (hosts, zones) = survey.nodes.iter().map(|node| (node.link.ip.to_string(), zone(node))).unzip();
    let layout = Layout::with_standby(hosts, zones, &standby, masters);
    let parts = parts(&survey, &layout);
    for (node, part) in survey.nodes.iter().zip(&parts) {
        let fits = node.view.keys().all(|id| survey.get(*id).is_some())
            && node.me.slots.without(&part.slots).is_empty()
            && (node.is_master() || node.me.master == part.master);
        if !fits || may_have_keys(node)? {
            return Err(node.not_empty());
        }
    }
    show_plan(admin, &mut survey, &layout, &parts)?;
    if admin.stops_here() {
        return Ok(());
    }
    admin.out.confirm("Can I set the above configuration? (type 'yes' to accept): ")?;
    build(admin, &mut survey, &parts)?;
    check::demand_health(admin, &mut survey, "before you use it")
}

/// Asks INFO, since a master that an interrupted run has given slots refuses DBSIZE until it has its in-sync set.
fn may_have_keys(node: &Node) -> Result<bool> {
    let info = node.link.info("INFO")?;
    Ok(info.total(|db| db.keys) > 0 || node.is_master() && info.loading)
}

fn count_masters(nodes: usize, replicas: usize) -> Result<usize> {
    match nodes / (replicas + 1) {
        ..MIN_MASTERS => Err(Error::refused(format!(
            "ERROR: Invalid configuration for cluster creation.\n\
             *** Redis Cluster requires at least {MIN_MASTERS} master nodes.\n\
             *** This is not possible with {nodes} nodes and {replicas} replicas per node.\n\
             *** At least {} nodes are required.\n\
             *** With `target-sync-replicas` on all nodes, {MIN_MASTERS} nodes with one master are enough (docs/in-sync.md).",
            MIN_MASTERS * (replicas + 1)
        ))),
        masters if masters > SLOT_COUNT.into() => {
            Err(error!("{SLOT_COUNT} slots are too few for {masters} masters."))
        }
        masters => Ok(masters),
    }
}

fn parts(survey: &Survey, layout: &Layout) -> Vec<Part> {
    let mut parts = vec![Part::default(); survey.nodes.len()];
    for (at, shard) in layout.shards.iter().enumerate() {
        let (first, last) = shares::first_range(at, layout.shards.len());
        parts[shard[0]].slots = (first..=last).collect();
        shard[1..].iter().for_each(|replica| parts[*replica].master = Some(survey.nodes[shard[0]].me.id));
    }
    parts
}

fn show_plan(admin: &Admin, survey: &mut Survey, layout: &Layout, parts: &[Part]) -> Result {
    let out = &admin.out;
    out.say(format_args!(">>> Performing hash slots allocation on {} nodes...", parts.len()));
    for at in 0..layout.shards.len() {
        let (first, last) = shares::first_range(at, layout.shards.len());
        out.say(format_args!("Master[{at}] -> Slots {first} - {last}"));
    }
    for shard in &layout.shards {
        for replica in &shard[1..] {
            out.say(format_args!("Adding replica {} to {}", survey.nodes[*replica], survey.nodes[shard[0]]));
        }
    }
    if layout.has_replica_beside_master() {
        out.say(">>> Trying to optimize slaves allocation for anti-affinity");
        out.say("[WARNING] Some slaves are in the same host as their master");
    }
    // Print the nodes as planned, then reload their actual state.
    for (node, part) in survey.nodes.iter_mut().zip(parts) {
        (node.me.slots, node.me.master) = (part.slots.clone(), part.master);
        node.me.flags |= Flags::when(Flags::REPLICA, part.master.is_some());
    }
    check::show_plan(admin, survey);
    survey.refresh()
}

fn build(admin: &Admin, survey: &mut Survey, parts: &[Part]) -> Result {
    for (node, part) in survey.nodes.iter().zip(parts) {
        let missing = part.slots.without(&node.me.slots);
        if !missing.is_empty() {
            node.link.call(format!("CLUSTER ADDSLOTS {}", joined(missing.iter(), " ")))?;
        }
    }
    admin.out.say(">>> Nodes configuration updated");
    admin.out.say(">>> Assign a different config epoch to each node");
    for (at, node) in survey.nodes.iter().enumerate() {
        // A node that already has an epoch refuses SET-CONFIG-EPOCH. That is harmless: nodes resolve epoch collisions
        // themselves.
        node.link.try_call(format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1))?;
    }
    admin.out.say(">>> Sending CLUSTER MEET messages to join the cluster");
    survey.join(admin)?;
    for (node, part) in survey.nodes.iter().zip(parts) {
        if let Some(master) = part.master {
            node.replicate(master)?;
        }
    }
    survey.settle(admin)?;
    survey.until_up(admin)?;
    survey.masters().try_for_each(|master| {
        until_set_is_whole(
            admin,
            master,
            survey.replicas_of(master.me.id).filter(|it| !it.stands_by()).count(),
        )
    })
}

/// Waits until a master that asks for an in-sync set has it, with as many of its `replicas` as it wants.
pub(super) fn until_set_is_whole(admin: &Admin, master: &Node, replicas: usize) -> Result {
    let wants_set = if replicas > 0 { master.gets_set(admin)? } else { master.wants_set()? };
    if !wants_set {
        return Ok(());
    }
    admin.out.say(format_args!(">>> Waiting for the in-sync set of {master}"));
    admin.wait(|| {
        let set = fields(&master.link.call("CLUSTER INSYNC")?);
        let wanted = field(&set, "target-sync-replicas").parse().unwrap_or(1).min(replicas);
        let is_whole = field(&set, "state") == "on" && field(&set, "copies").split(' ').count() > wanted;
        let why = set.get("why").map_or("its replicas have not joined", String::as_str);
        Ok((!is_whole).then(|| format!("the in-sync set of {master} is not complete: {why}")))
    })
}
