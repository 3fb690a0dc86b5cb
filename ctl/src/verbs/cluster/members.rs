//! `add-node` and `del-node`.

use redoubt_cluster::id::NodeId;

use super::args::{AddNode, DelNode};
use super::functions::Delivery;
use super::survey::{Node, Survey, name_of};
use super::{check, create};
use redoubt_admin::deployment::field;
use redoubt_admin::interrupt::Careful;
use redoubt_admin::link::{fields, is_error, migrations};
use redoubt_admin::{Admin, Result, error};

pub(super) fn add(admin: &Admin, args: &AddNode) -> Result {
    let out = &admin.out;
    out.say(format_args!(">>> Adding node {} to cluster {}", args.new, args.entry));
    let new = Node::open(admin, &args.new)?;
    let mut survey = Survey::take(admin, &args.entry)?;
    if new == survey.nodes[0] {
        return Err(error!("{new} is named twice. Name the new node first, then a node of the cluster."));
    }
    // An earlier run may already have added the new node to the cluster.
    survey.nodes.retain(|node| *node != new);
    check::demand_health(admin, &mut survey, "before adding a node")?;
    let master =
        args.replica.then(|| choose_master(admin, &survey, &new, args.master.as_deref())).transpose()?;
    let knows_strangers =
        new.view.keys().any(|id| *id != new.me.id && !survey.nodes[0].view.contains_key(id));
    let fits = match new.is_master() {
        true => new.me.slots.is_empty() && new.link.count_keys()? == 0,
        false => new.me.master == master,
    };
    if knows_strangers || !fits {
        return Err(new.not_empty());
    }
    let functions = master.is_none().then(|| plan_functions(admin, &survey, &new)).transpose()?;
    out.record("added", new.me.id.as_str());
    if admin.stops_here() {
        return Ok(());
    }
    if let Some(functions) = functions {
        functions.carry_out(admin)?;
    }
    out.say(format_args!(">>> Send CLUSTER MEET to node {new} to make it join the cluster."));
    let place = survey.nodes.len();
    survey.nodes.push(new);
    survey.join(admin)?;
    if let Some(master) = master.and_then(|id| survey.get(id)) {
        out.say(format_args!(">>> Configure node as replica of {master}."));
        survey.nodes[place].replicate(master.me.id)?;
        survey.settle(admin)?;
    }
    survey.until_up(admin)?;
    if master.is_none() {
        // Slots can move to a master that asks for an in-sync set only once it has that.
        create::until_set_is_whole(admin, &survey.nodes[place], 0)?;
    }
    check::record_nodes(admin, &mut survey);
    out.say("[OK] New node added correctly.");
    Ok(())
}

fn choose_master(admin: &Admin, survey: &Survey, new: &Node, name: Option<&str>) -> Result<NodeId> {
    if let Some(name) = name {
        let master = survey.named(name).filter(|node| node.is_master());
        return master.map(|node| node.me.id).ok_or_else(|| error!("No such master ID {name}"));
    }
    let master =
        new.me.master.and_then(|id| survey.get(id)).map_or_else(|| neediest_master(survey, new, None), Ok)?;
    admin.out.say(format_args!("Automatically selected master {master}"));
    Ok(master.me.id)
}

/// The master with the fewest replicas; of those, one in another zone than `replica`, or on another host.
fn neediest_master<'a>(survey: &'a Survey, replica: &Node, except: Option<NodeId>) -> Result<&'a Node> {
    let (zone, stands_by) = (replica.zone(), replica.stands_by());
    let need = |node: &&Node| {
        let shares_zone = !zone.is_empty() && node.zone() == zone;
        // Each site counts its own.
        let replicas =
            survey.replicas_of(node.me.id).filter(|it| zone.is_empty() || it.stands_by() == stands_by);
        (replicas.count(), shares_zone, node.host() == replica.host())
    };
    let masters = survey.masters().filter(|node| Some(node.me.id) != except);
    masters.min_by_key(need).ok_or_else(|| error!("No master is left for {replica}. Remove that node first."))
}

/// Plans the delivery of all shards' function libraries, which a new master gets before any slot.
fn plan_functions<'a>(admin: &Admin, survey: &'a Survey, new: &'a Node) -> Result<Delivery<'a>> {
    admin.out.say(">>> Getting functions from cluster");
    let owners = survey.masters().filter(|node| !node.me.slots.is_empty());
    let delivery = Delivery::plan(admin, owners.map(|node| &node.link), &new.link, true)?;
    match delivery.target_has_others {
        true => Err("New node already contains functions and can not be added to the cluster. Use FUNCTION FLUSH and try again.".into()),
        false => Ok(delivery),
    }
}

pub(super) fn delete(admin: &Admin, args: &DelNode) -> Result {
    let out = &admin.out;
    out.say(format_args!(">>> Removing node {} from cluster {}", args.id, args.entry));
    let mut survey = Survey::take(admin, &args.entry)?;
    let id = removable(&survey, &args.id)?;
    refuse_to_lose_keys(&survey, id)?;
    out.record("removed", id.as_str());
    if admin.stops_here() {
        return Ok(());
    }
    out.say(">>> Sending CLUSTER FORGET messages to the cluster...");
    for at in 0..survey.nodes.len() {
        let node = &survey.nodes[at];
        if node.me.master == Some(id) {
            let master = neediest_master(&survey, node, Some(id))?;
            out.say(format_args!(">>> {node} as replica of {master}"));
            node.replicate(master.me.id)?;
            survey.nodes[at].refresh()?;
        }
    }
    if let Some(node) = survey.get(id) {
        vacate_seats(admin, node)?;
    }
    // A second run must be able to find what is left to do. So the node that the user named is handled last, and
    // otherwise the leaving node first: once it is forgotten, no node knows its address.
    let mut order: Vec<&Node> = survey.nodes.iter().collect();
    order.sort_by_key(|node| (**node == survey.nodes[0], node.me.id != id));
    for node in order {
        if node.me.id == id {
            out.say(">>> Sending CLUSTER RESET SOFT to the deleted node.");
            node.link.call("CLUSTER RESET SOFT")?;
            continue;
        }
        let reply = node.link.try_call(format!("CLUSTER FORGET {id}"))?;
        if !is_error(&reply, "Unknown node") {
            node.link.accept(reply)?;
        }
    }
    if let Some(master) = survey.get(id).and_then(|node| survey.get(node.me.master?)) {
        admin.wait(|| {
            let set = fields(&master.link.try_call("CLUSTER INSYNC")?);
            let is_listed = field(&set, "replicas").contains(id.as_str());
            Ok(is_listed
                .then(|| format!("the in-sync set of {master} still has the node. CLUSTER INSYNC says why.")))
        })?;
    }
    for node in survey.absent.iter().filter(|node| node.id != id) {
        out.say(format_args!("[WARNING] {node} was not told. If it stays, run this again when it is back."));
    }
    Ok(())
}

/// Has a node's seats for in-sync records moved to other nodes, so that no record loses its majority with the node.
fn vacate_seats(admin: &Admin, node: &Node) -> Result {
    let seats = || -> Result<Vec<String>> {
        let set = fields(&node.link.try_call("CLUSTER INSYNC")?);
        // The record of a master that is alone in its shard ends with it.
        let is_needed = |shard: &&str| !node.is_master() || *shard != field(&set, "shard");
        Ok(field(&set, "has-seat-for").split_whitespace().filter(is_needed).map(str::to_owned).collect())
    };
    if seats()?.is_empty() {
        return Ok(());
    }
    admin.out.say(format_args!(">>> Moving the in-sync votes of {node} to other nodes..."));
    let _careful = Careful::begin();
    node.link.call("CLUSTER RESIGN")?;
    let moved = admin.wait(|| {
        let left = seats()?;
        Ok(left.first().map(|shard| {
            format!("{node} is still a voter for shard {shard}. CLUSTER INSYNC on its master says why.")
        }))
    });
    moved.inspect_err(|_| drop(node.link.try_call("CLUSTER RESIGN ABORT")))
}

/// The id of the named node, if a member knows it and it has no slots.
fn removable(survey: &Survey, name: &str) -> Result<NodeId> {
    let unknown = || format!("No such node ID {name}. Name a node that is down by its id in CLUSTER NODES.");
    let id =
        survey.named(name).map(|node| node.me.id).or(NodeId::parse(name.as_bytes())).ok_or_else(unknown)?;
    let seen = survey
        .get(id)
        .into_iter()
        .chain(&survey.nodes)
        .find_map(|node| node.view.get(&id))
        .ok_or_else(unknown)?;
    match seen.ranges.is_empty() {
        true => Ok(id),
        false => {
            Err(error!("Node {} is not empty! Reshard data away and try again.", name_of(id, &seen.address)))
        }
    }
}

/// Fails if removing the node would lose keys: a master without slots holds keys while it imports its first slot.
fn refuse_to_lose_keys(survey: &Survey, id: NodeId) -> Result {
    let mut holds_keys = survey.is_target(id);
    for node in survey.masters() {
        holds_keys |= match node.me.id == id {
            true => !node.me.importing.is_empty() || node.link.count_keys()? > 0,
            false => migrations::running(&node.link)?.iter().any(|job| job.target() == id.as_str()),
        };
    }
    match holds_keys {
        true => Err(error!(
            "Node {id} is not empty! It holds keys, or slots are moving to it. Run `redoubtctl cluster fix \
             --cluster-search-multiple-owners` first."
        )),
        false => Ok(()),
    }
}
