//! CLUSTER, CLUSTERSCAN, TRIMSLOTS, ASKING, READONLY and READWRITE. The handlers parse arguments; the rules are in the state machine
//! (`crates/cluster`).

mod changes;
mod migrations;
mod scan;
mod slot_keys;
mod slot_stats;
mod views;

use redoubt_cluster::id::NodeId;
use redoubt_cluster::{Command, ConnId};
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slots::SLOT_COUNT;

use super::args::{self, is};
use super::help::{container, help};
use super::{Cx, Row, table};
use crate::error::{CommandError, Handled};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::ASKING, choose_routing),
    (&table::CLUSTER, container),
    (&table::CLUSTER_ADDSLOTS, changes::add_or_delete),
    (&table::CLUSTER_ADDSLOTSRANGE, changes::add_or_delete),
    (&table::CLUSTER_BUMPEPOCH, |cx, _, reply| changes::order(cx, Command::BumpEpoch, reply)),
    (&table::CLUSTER_CANCELSLOTMIGRATIONS, migrations::cancel_exports),
    (&table::CLUSTER_COUNT_FAILURE_REPORTS, views::failure_reports),
    (&table::CLUSTER_COUNTKEYSINSLOT, views::count_keys),
    (&table::CLUSTER_DELSLOTS, changes::add_or_delete),
    (&table::CLUSTER_DELSLOTSRANGE, changes::add_or_delete),
    (&table::CLUSTER_FAILOVER, changes::failover),
    (&table::CLUSTER_FLUSHSLOT, slot_keys::flush_slot),
    (&table::CLUSTER_FLUSHSLOTS, changes::flush_slots),
    (&table::CLUSTER_FORGET, changes::forget),
    (&table::CLUSTER_GETKEYSINSLOT, views::list_keys),
    (&table::CLUSTER_GETSLOTMIGRATIONS, migrations::list),
    (&table::CLUSTER_HANDOVER, migrations::handover),
    (&table::CLUSTER_HELP, |cx, args, reply| cx.member().and_then(|_| help(args, HELP, reply))),
    (&table::CLUSTER_INFO, views::info),
    (&table::CLUSTER_INSYNC, views::insync),
    (&table::CLUSTER_KEYSLOT, views::slot_of_key),
    (&table::CLUSTER_LINKS, views::links),
    (&table::CLUSTER_MEET, changes::meet),
    (&table::CLUSTER_MIGRATESLOTS, migrations::migrate_slots),
    (&table::CLUSTER_MIGRATION, migrations::migration),
    (&table::CLUSTER_MYID, views::my_id),
    (&table::CLUSTER_MYSHARDID, views::my_shard),
    (&table::CLUSTER_NODES, views::nodes),
    (&table::CLUSTER_REPLICAS, views::replicas),
    (&table::CLUSTER_REPLICATE, changes::replicate),
    (&table::CLUSTER_RESET, changes::reset),
    (&table::CLUSTER_RESIGN, changes::resign),
    (&table::CLUSTER_SAVECONFIG, |cx, _, reply| changes::order(cx, Command::SaveConfig, reply)),
    (&table::CLUSTER_SET_CONFIG_EPOCH, changes::set_epoch),
    (&table::CLUSTER_SETSLOT, changes::set_slot),
    (&table::CLUSTER_SHARDS, views::shards),
    (&table::CLUSTER_SLAVES, views::replicas),
    (&table::CLUSTER_SLOT_STATS, slot_stats::slot_stats),
    (&table::CLUSTER_SLOTS, views::slots),
    (&table::CLUSTER_SYNCSLOTS, slot_keys::sync_slots),
    (&table::CLUSTERSCAN, scan::scan),
    (&table::READONLY, choose_routing),
    (&table::READWRITE, choose_routing),
    (&table::TRIMSLOTS, slot_keys::trim_slots),
];

const HELP: &[&str] = &[
    "ADDSLOTS <slot> [<slot> ...]",
    "    Gives this node slots that have no owner.",
    "ADDSLOTSRANGE <first> <last> [<first> <last> ...]",
    "    Gives this node ranges of slots that have no owner.",
    "BUMPEPOCH",
    "    Takes a new configuration epoch without an election.",
    "CANCELSLOTMIGRATIONS",
    "    Cancels the atomic migrations that leave this node.",
    "COUNT-FAILURE-REPORTS <node-id>",
    "    Counts the masters that cannot reach a node.",
    "COUNTKEYSINSLOT <slot>",
    "    Counts the keys that this node has of a slot.",
    "DELSLOTS <slot> [<slot> ...]",
    "    Has this node forget the owners of slots.",
    "DELSLOTSRANGE <first> <last> [<first> <last> ...]",
    "    Has this node forget the owners of ranges of slots.",
    "FAILOVER [FORCE|TAKEOVER|ACCEPT-LOSS]",
    "    Has this replica take the place of its master.",
    "FLUSHSLOT <slot> [ASYNC|SYNC]",
    "    Deletes the keys that this node has of a slot.",
    "FLUSHSLOTS",
    "    Gives up all slots of this node.",
    "FORGET <node-id>",
    "    Takes a node out of the cluster.",
    "GETKEYSINSLOT <slot> <count>",
    "    Lists keys that this node has of a slot.",
    "GETSLOTMIGRATIONS",
    "    Lists the atomic migrations of this node.",
    "INFO",
    "    Tells the state of the cluster, as this node sees it.",
    "INSYNC",
    "    Tells the in-sync set of this node's shard, or why it cannot change.",
    "KEYSLOT <key>",
    "    Tells the slot of a key.",
    "LINKS",
    "    Lists the connections of the bus.",
    "MEET <ip> <port> [<bus-port>]",
    "    Makes one cluster of this node and another.",
    "MIGRATESLOTS SLOTSRANGE <first> <last> [<first> <last> ...] NODE <node-id> [AUTH <user> <password>] [SLOTSRANGE ...]",
    "    Moves slots of this node to other masters, atomically.",
    "MIGRATION (IMPORT <first> <last> [<first> <last> ...]|(STATUS|CANCEL|PAUSE|RESUME) (ID <name>|ALL))",
    "    Moves slots to this node atomically, or shows and controls such migrations.",
    "MYID",
    "    Tells this node's id.",
    "MYSHARDID",
    "    Tells the id of this node's shard.",
    "NODES",
    "    Lists the nodes with their addresses, roles and slots.",
    "REPLICAS <node-id>",
    "    Lists the replicas of a master.",
    "REPLICATE <node-id>",
    "    Makes this node a replica of a master.",
    "RESET [HARD|SOFT]",
    "    Has this node leave its cluster; HARD also gives it a new id.",
    "RESIGN [ABORT]",
    "    Moves this node's votes on in-sync sets to other nodes.",
    "SAVECONFIG",
    "    Writes nodes.conf.",
    "SET-CONFIG-EPOCH <epoch>",
    "    Gives a new node its first configuration epoch.",
    "SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|NODE <node-id>|STABLE)",
    "    Begins or ends the move of a slot, key by key.",
    "SHARDS",
    "    Lists the shards with their slots and nodes.",
    "SLOT-STATS (SLOTSRANGE <first> <last>|ORDERBY <metric> [LIMIT <count>] [ASC|DESC])",
    "    Tells the keys and the load of this shard's slots.",
    "SLOTS",
    "    Lists the ranges of slots with their nodes.",
];

/// ASKING, READONLY and READWRITE. As in Valkey, the last two also work outside of a cluster, for CLIENT CAPA redirect.
fn choose_routing(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    if cx.command.spec.name == "asking" {
        cx.member()?;
    }
    match cx.command.spec.name {
        "asking" => cx.session.asking = true,
        name => cx.session.reads_replicas = name == "readonly",
    }
    reply.ok();
    Ok(())
}

/// DEBUG CLUSTERLINK KILL (TO | FROM | ALL) node.
pub(super) fn kill_links(cx: &mut Cx<'_>, direction: &[u8], id: &[u8], reply: &mut Reply) -> Handled {
    let all = is(direction, "all");
    let (to, from) = (all || is(direction, "to"), all || is(direction, "from"));
    if !to && !from {
        return Err(about("Unknown direction", direction));
    }
    let (id, chosen) = (node(id)?, |conn| if let ConnId::Out(_) = conn { to } else { from });
    cx.member()?.visit(|cluster, _| cluster.close_links(&id, chosen)).map_err(refusal)?;
    reply.ok();
    Ok(())
}

pub(super) fn slot(arg: &[u8]) -> Result<u16, CommandError> {
    args::int(arg).ok().and_then(as_slot).ok_or_else(|| refusal("Invalid or out of range slot"))
}

fn as_slot(number: i64) -> Option<u16> {
    u16::try_from(number).ok().filter(|slot| *slot < SLOT_COUNT)
}

fn node(arg: &[u8]) -> Result<NodeId, CommandError> {
    NodeId::parse(arg).ok_or_else(|| about("Unknown node", arg))
}

/// An error whose text ends with the offending argument.
fn about(text: &str, arg: &[u8]) -> CommandError {
    refusal(format_args!("{text} {}", arg.escape_ascii()))
}

fn refusal(text: impl std::fmt::Display) -> CommandError {
    CommandError::new(format!("ERR {text}"))
}
