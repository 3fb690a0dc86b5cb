//! CLUSTER, and the commands with which a client says how it wants to be routed.

use crate::commands::keys::{KeyFlags, key_at};
use crate::commands::spec::{
    Argument, ArgumentType, CommandSpec, Flags, Group, acl, arg, block, command, flag, flags, integer,
    one_of, string,
};

const CHANGES: Flags = flags![NO_ASYNC_LOADING ADMIN STALE];
/// The flags of subcommands that report on the cluster and not on the data: they are answered during a load as well, as
/// in Valkey.
const TELLS: Flags = flags![LOADING STALE];
const MIGRATES: Flags = CHANGES.with(Flags::NOSCRIPT);
const WHICH: &[Argument] = &[string("name").token("ID"), flag("all", "ALL")];
const VARIES: &[&str] = &["nondeterministic_output"];
const RANGE: Argument = block("range", &[integer("start-slot"), integer("end-slot")]);

const fn sub(
    name: &'static str,
    arity: i16,
    since: &'static str,
    complexity: &'static str,
    summary: &'static str,
) -> CommandSpec {
    command(name, arity, Group::Cluster, since, complexity, summary).of("cluster")
}

/// The spec of `CLUSTER`.
pub static CLUSTER: CommandSpec = command(
    "cluster",
    -2,
    Group::Cluster,
    "3.0.0",
    "Depends on the subcommand",
    "Groups the commands that show and change a cluster.",
)
.subcommands(&[
    &CLUSTER_ADDSLOTS,
    &CLUSTER_ADDSLOTSRANGE,
    &CLUSTER_BUMPEPOCH,
    &CLUSTER_CANCELSLOTMIGRATIONS,
    &CLUSTER_COUNT_FAILURE_REPORTS,
    &CLUSTER_COUNTKEYSINSLOT,
    &CLUSTER_DELSLOTS,
    &CLUSTER_DELSLOTSRANGE,
    &CLUSTER_FAILOVER,
    &CLUSTER_FLUSHSLOT,
    &CLUSTER_FLUSHSLOTS,
    &CLUSTER_FORGET,
    &CLUSTER_GETKEYSINSLOT,
    &CLUSTER_GETSLOTMIGRATIONS,
    &CLUSTER_HANDOVER,
    &CLUSTER_HELP,
    &CLUSTER_INFO,
    &CLUSTER_INSYNC,
    &CLUSTER_KEYSLOT,
    &CLUSTER_LINKS,
    &CLUSTER_MEET,
    &CLUSTER_MIGRATESLOTS,
    &CLUSTER_MIGRATION,
    &CLUSTER_MYID,
    &CLUSTER_MYSHARDID,
    &CLUSTER_NODES,
    &CLUSTER_REPLICAS,
    &CLUSTER_REPLICATE,
    &CLUSTER_RESET,
    &CLUSTER_RESIGN,
    &CLUSTER_SAVECONFIG,
    &CLUSTER_SET_CONFIG_EPOCH,
    &CLUSTER_SETSLOT,
    &CLUSTER_SHARDS,
    &CLUSTER_SLAVES,
    &CLUSTER_SLOT_STATS,
    &CLUSTER_SLOTS,
    &CLUSTER_SYNCSLOTS,
]);

/// The spec of `CLUSTER ADDSLOTS`.
pub static CLUSTER_ADDSLOTS: CommandSpec =
    sub("addslots", -3, "3.0.0", "O(N) in the slots", "Gives this node slots that have no owner.")
        .flags(CHANGES)
        .args(&[integer("slot").multiple()]);

/// The spec of `CLUSTER ADDSLOTSRANGE`.
pub static CLUSTER_ADDSLOTSRANGE: CommandSpec = sub(
    "addslotsrange",
    -4,
    "7.0.0",
    "O(N) in the slots",
    "Gives this node ranges of slots that have no owner.",
)
.flags(CHANGES)
.args(&[RANGE.multiple()]);

/// The spec of `CLUSTER BUMPEPOCH`.
pub static CLUSTER_BUMPEPOCH: CommandSpec =
    sub("bumpepoch", 2, "3.0.0", "O(N) in the nodes", "Takes a new configuration epoch without an election.")
        .flags(CHANGES)
        .tips(VARIES);

/// The spec of `CLUSTER CANCELSLOTMIGRATIONS`.
pub static CLUSTER_CANCELSLOTMIGRATIONS: CommandSpec = sub(
    "cancelslotmigrations",
    2,
    "9.0.0",
    "O(N) in the migrations",
    "Cancels the atomic migrations that leave this node.",
)
.flags(MIGRATES);

/// The spec of `CLUSTER COUNT-FAILURE-REPORTS`.
pub static CLUSTER_COUNT_FAILURE_REPORTS: CommandSpec = sub(
    "count-failure-reports",
    3,
    "3.0.0",
    "O(N) in the nodes",
    "Counts the masters that cannot reach a node.",
)
.flags(flags![ADMIN STALE])
.tips(VARIES)
.args(&[string("node-id")]);

/// The spec of `CLUSTER COUNTKEYSINSLOT`.
pub static CLUSTER_COUNTKEYSINSLOT: CommandSpec =
    sub("countkeysinslot", 3, "3.0.0", "O(1)", "Counts the keys that this node has of a slot.")
        .flags(flags![STALE])
        .args(&[integer("slot")]);

/// The spec of `CLUSTER DELSLOTS`.
pub static CLUSTER_DELSLOTS: CommandSpec =
    sub("delslots", -3, "3.0.0", "O(N) in the slots", "Has this node forget the owners of slots.")
        .flags(CHANGES)
        .args(&[integer("slot").multiple()]);

/// The spec of `CLUSTER DELSLOTSRANGE`.
pub static CLUSTER_DELSLOTSRANGE: CommandSpec = sub(
    "delslotsrange",
    -4,
    "7.0.0",
    "O(N) in the slots",
    "Has this node forget the owners of ranges of slots.",
)
.flags(CHANGES)
.args(&[RANGE.multiple()]);

/// The spec of `CLUSTER FAILOVER`.
pub static CLUSTER_FAILOVER: CommandSpec =
    sub("failover", -2, "3.0.0", "O(1)", "Has this replica take the place of its master.")
        .flags(CHANGES)
        .args(&[one_of(
            "options",
            &[flag("force", "FORCE"), flag("takeover", "TAKEOVER"), flag("accept-loss", "ACCEPT-LOSS")],
        )
        .optional()]);

/// The spec of `CLUSTER FLUSHSLOT`.
pub static CLUSTER_FLUSHSLOT: CommandSpec = sub(
    "flushslot",
    -3,
    "9.0.0",
    "O(N) in the keys of the slot",
    "Deletes the keys that this node has of a slot.",
)
.flags(flags![WRITE ADMIN NO_ASYNC_LOADING])
.acl(acl![KEYSPACE])
.args(&[integer("slot"), one_of("flush-type", &[flag("async", "ASYNC"), flag("sync", "SYNC")]).optional()]);

/// The spec of `CLUSTER FLUSHSLOTS`.
pub static CLUSTER_FLUSHSLOTS: CommandSpec =
    sub("flushslots", 2, "3.0.0", "O(N) in the slots", "Gives up all slots of this node.").flags(CHANGES);

/// The spec of `CLUSTER FORGET`.
pub static CLUSTER_FORGET: CommandSpec =
    sub("forget", 3, "3.0.0", "O(N) in the nodes", "Takes a node out of the cluster.")
        .flags(CHANGES)
        .args(&[string("node-id")]);

/// The spec of `CLUSTER GETKEYSINSLOT`.
pub static CLUSTER_GETKEYSINSLOT: CommandSpec =
    sub("getkeysinslot", 4, "3.0.0", "O(N) in the keys listed", "Lists keys that this node has of a slot.")
        .flags(flags![STALE])
        .tips(VARIES)
        .args(&[integer("slot"), integer("count")]);

/// The spec of `CLUSTER GETSLOTMIGRATIONS`.
pub static CLUSTER_GETSLOTMIGRATIONS: CommandSpec = sub(
    "getslotmigrations",
    2,
    "9.0.0",
    "O(N) in the migrations",
    "Lists the atomic migrations of this node.",
)
.flags(flags![ADMIN STALE])
.tips(VARIES);

/// The spec of `CLUSTER HANDOVER`.
pub static CLUSTER_HANDOVER: CommandSpec = sub(
    "handover",
    -7,
    "7.2.0",
    "O(N) in the slots",
    "Carries an atomic migration between two nodes. Redoubt's own.",
)
.flags(flags![ADMIN STALE NOSCRIPT NO_MULTI SKIP_SLOWLOG])
.args(&[string("verb"), string("name"), string("argument").multiple()])
.syscmd();

/// The spec of `CLUSTER HELP`.
pub static CLUSTER_HELP: CommandSpec =
    sub("help", 2, "5.0.0", "O(1)", "Explains the subcommands of CLUSTER.").flags(flags![LOADING STALE]);

/// The spec of `CLUSTER INFO`.
pub static CLUSTER_INFO: CommandSpec =
    sub("info", 2, "3.0.0", "O(N) in the nodes", "Tells the state of the cluster, as this node sees it.")
        .flags(TELLS)
        .tips(VARIES);

/// The spec of `CLUSTER INSYNC`.
pub static CLUSTER_INSYNC: CommandSpec = sub(
    "insync",
    2,
    "7.2.0",
    "O(N) in the nodes",
    "Tells the in-sync set of this node's shard. Redoubt's own.",
)
.flags(TELLS)
.tips(VARIES);

/// The spec of `CLUSTER KEYSLOT`.
pub static CLUSTER_KEYSLOT: CommandSpec =
    sub("keyslot", 3, "3.0.0", "O(N) in the length of the key", "Tells the slot of a key.")
        .flags(TELLS)
        .args(&[string("key")]);

/// The spec of `CLUSTER LINKS`.
pub static CLUSTER_LINKS: CommandSpec =
    sub("links", 2, "7.0.0", "O(N) in the nodes", "Lists the connections of the bus.")
        .flags(TELLS)
        .tips(VARIES);

/// The spec of `CLUSTER MEET`.
pub static CLUSTER_MEET: CommandSpec =
    sub("meet", -4, "3.0.0", "O(1)", "Makes one cluster of this node and another.").flags(CHANGES).args(&[
        string("ip"),
        integer("port"),
        integer("cluster-bus-port").optional().since("4.0.0"),
    ]);

/// The spec of `CLUSTER MIGRATESLOTS`.
pub static CLUSTER_MIGRATESLOTS: CommandSpec = sub(
    "migrateslots",
    -4,
    "9.0.0",
    "O(N) in the slots",
    "Moves slots of this node to other masters, atomically.",
)
.flags(MIGRATES)
.args(&[block(
    "migration",
    &[
        RANGE.token("SLOTSRANGE").multiple(),
        string("node-id").token("NODE"),
        block("login", &[string("username"), string("password")]).token("AUTH").optional(),
    ],
)
.multiple()]);

/// The spec of `CLUSTER MIGRATION`.
pub static CLUSTER_MIGRATION: CommandSpec = sub(
    "migration",
    -3,
    "8.4.0",
    "O(N) in the slots",
    "Moves slots to this node atomically, or shows and controls such migrations.",
)
.flags(MIGRATES)
.args(&[one_of(
    "subcommand",
    &[
        RANGE.token("IMPORT").multiple(),
        one_of("status", WHICH).token("STATUS"),
        one_of("cancel", WHICH).token("CANCEL"),
        one_of("pause", WHICH).token("PAUSE"),
        one_of("resume", WHICH).token("RESUME"),
    ],
)]);

/// The spec of `CLUSTER MYID`.
pub static CLUSTER_MYID: CommandSpec = sub("myid", 2, "3.0.0", "O(1)", "Tells this node's id.").flags(TELLS);

/// The spec of `CLUSTER MYSHARDID`.
pub static CLUSTER_MYSHARDID: CommandSpec =
    sub("myshardid", 2, "7.2.0", "O(1)", "Tells the id of this node's shard.").flags(TELLS).tips(VARIES);

/// The spec of `CLUSTER NODES`.
pub static CLUSTER_NODES: CommandSpec =
    sub("nodes", 2, "3.0.0", "O(N) in the nodes", "Lists the nodes with their addresses, roles and slots.")
        .flags(TELLS)
        .tips(VARIES);

/// The spec of `CLUSTER REPLICAS`.
pub static CLUSTER_REPLICAS: CommandSpec =
    sub("replicas", 3, "5.0.0", "O(N) in the nodes", "Lists the replicas of a master.")
        .flags(flags![ADMIN STALE])
        .tips(VARIES)
        .args(&[string("node-id")]);

/// The spec of `CLUSTER REPLICATE`.
pub static CLUSTER_REPLICATE: CommandSpec =
    sub("replicate", 3, "3.0.0", "O(1)", "Makes this node a replica of a master.")
        .flags(CHANGES.with(flags![NOSCRIPT]))
        .args(&[string("node-id")]);

/// The spec of `CLUSTER RESET`.
pub static CLUSTER_RESET: CommandSpec = sub(
    "reset",
    -2,
    "3.0.0",
    "O(N) in the nodes",
    "Has this node leave its cluster; HARD also gives it a new id.",
)
.flags(flags![ADMIN STALE NOSCRIPT])
.args(&[one_of("reset-type", &[flag("hard", "HARD"), flag("soft", "SOFT")]).optional()]);

/// The spec of `CLUSTER RESIGN`.
pub static CLUSTER_RESIGN: CommandSpec = sub(
    "resign",
    -2,
    "7.2.0",
    "O(N) in the shards",
    "Moves this node's votes on in-sync sets to other nodes. Redoubt's own.",
)
.flags(CHANGES)
.args(&[flag("abort", "ABORT").optional()]);

/// The spec of `CLUSTER SAVECONFIG`.
pub static CLUSTER_SAVECONFIG: CommandSpec =
    sub("saveconfig", 2, "3.0.0", "O(N) in the nodes", "Writes nodes.conf.").flags(CHANGES);

/// The spec of `CLUSTER SET-CONFIG-EPOCH`.
pub static CLUSTER_SET_CONFIG_EPOCH: CommandSpec =
    sub("set-config-epoch", 3, "3.0.0", "O(1)", "Gives a new node its first configuration epoch.")
        .flags(CHANGES)
        .args(&[integer("config-epoch")]);

/// The spec of `CLUSTER SETSLOT`.
pub static CLUSTER_SETSLOT: CommandSpec =
    sub("setslot", -4, "3.0.0", "O(1)", "Begins or ends the move of a slot, key by key.")
        .flags(CHANGES)
        .args(&[
            integer("slot"),
            one_of(
                "subcommand",
                &[
                    string("importing").token("IMPORTING").shown_as("node-id"),
                    string("migrating").token("MIGRATING").shown_as("node-id"),
                    string("node").token("NODE").shown_as("node-id"),
                    flag("stable", "STABLE"),
                ],
            ),
            integer("timeout").token("TIMEOUT").optional(),
        ]);

/// The spec of `CLUSTER SHARDS`.
pub static CLUSTER_SHARDS: CommandSpec =
    sub("shards", 2, "7.0.0", "O(N) in the nodes", "Lists the shards with their slots and nodes.")
        .flags(TELLS)
        .tips(VARIES);

/// The spec of `CLUSTER SLAVES`.
pub static CLUSTER_SLAVES: CommandSpec =
    sub("slaves", 3, "3.0.0", "O(N) in the nodes", "Lists the replicas of a master.")
        .flags(flags![ADMIN STALE])
        .tips(VARIES)
        .deprecated("5.0.0", "`CLUSTER REPLICAS`")
        .args(&[string("node-id")]);

/// The spec of `CLUSTER SLOT-STATS`.
pub static CLUSTER_SLOT_STATS: CommandSpec =
    sub("slot-stats", -4, "8.2.0", "O(N) in the slots", "Tells the keys and the load of this shard's slots.")
        .flags(flags![LOADING STALE])
        .tips(VARIES)
        .args(&[one_of(
            "filter",
            &[
                RANGE.token("SLOTSRANGE"),
                block(
                    "orderby",
                    &[
                        string("metric"),
                        integer("limit").token("LIMIT").optional(),
                        one_of("order", &[flag("asc", "ASC"), flag("desc", "DESC")]).optional(),
                    ],
                )
                .token("ORDERBY"),
            ],
        )]);

/// The spec of `CLUSTER SLOTS`.
pub static CLUSTER_SLOTS: CommandSpec =
    sub("slots", 2, "3.0.0", "O(N) in the nodes", "Lists the ranges of slots with their nodes.")
        .flags(TELLS)
        .tips(VARIES)
        .deprecated("7.0.0", "`CLUSTER SHARDS`");

/// The spec of `CLUSTER SYNCSLOTS`.
pub static CLUSTER_SYNCSLOTS: CommandSpec = sub(
    "syncslots",
    -3,
    "8.4.0",
    "O(N) in the slots",
    "Tells a replica of a slot migration of Redis or Valkey.",
)
.flags(MIGRATES)
.args(&[string("argument").multiple()]);

/// The spec of `CLUSTERSCAN`.
pub static CLUSTERSCAN: CommandSpec = command(
    "clusterscan",
    -2,
    Group::Cluster,
    "9.1.0",
    "O(N) in the keys visited",
    "Iterates over the keys of all shards.",
)
.flags(flags![READONLY])
.acl(acl![KEYSPACE])
.tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"])
.keys(&[key_at(1, KeyFlags::NOT_KEY)])
.args(&[
    string("cursor").key_spec(0),
    arg("match-pattern", ArgumentType::Pattern).token("MATCH").optional(),
    integer("count").token("COUNT").optional(),
    string("type").token("TYPE").optional(),
    integer("slot").token("SLOT").optional(),
]);

/// The spec of `TRIMSLOTS`.
pub static TRIMSLOTS: CommandSpec = command(
    "trimslots",
    -5,
    Group::Cluster,
    "8.4.0",
    "O(N) in the keys of the slots",
    "Deletes the keys of slots that other shards own.",
)
.flags(flags![WRITE])
.acl(acl![KEYSPACE DANGEROUS])
.args(&[integer("numranges").token("RANGES"), RANGE.multiple()]);

/// The spec of `ASKING`.
pub static ASKING: CommandSpec =
    command("asking", 1, Group::Cluster, "3.0.0", "O(1)", "Says that the next command follows an ASK.")
        .flags(flags![FAST])
        .acl(acl![CONNECTION]);

/// The spec of `READONLY`.
pub static READONLY: CommandSpec =
    command("readonly", 1, Group::Cluster, "3.0.0", "O(1)", "Lets this connection read from a replica.")
        .flags(flags![FAST LOADING STALE])
        .acl(acl![CONNECTION]);

/// The spec of `READWRITE`.
pub static READWRITE: CommandSpec = command(
    "readwrite",
    1,
    Group::Cluster,
    "3.0.0",
    "O(1)",
    "Has a replica send this connection to its master again.",
)
.flags(flags![FAST LOADING STALE])
.acl(acl![CONNECTION]);
