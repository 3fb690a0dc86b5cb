//! Commands that report how time and memory are used.

use crate::commands::keys::{access, key_at};
use crate::commands::spec::{
    Argument, CommandSpec, Group, block, command, flag, flags, integer, key, one_of, string,
};

/// The spec of `COMMANDLOG`.
pub static COMMANDLOG: CommandSpec = command(
    "commandlog",
    -2,
    Group::Server,
    "8.1.0",
    "Depends on the subcommand",
    "Groups the commands about the logs of slow and large commands.",
)
.subcommands(&[&COMMANDLOG_GET, &COMMANDLOG_HELP, &COMMANDLOG_LEN, &COMMANDLOG_RESET]);

const LOG_TYPE: Argument = one_of(
    "type",
    &[flag("slow", "SLOW"), flag("large-request", "LARGE-REQUEST"), flag("large-reply", "LARGE-REPLY")],
);

/// The spec of `COMMANDLOG GET`.
pub static COMMANDLOG_GET: CommandSpec = command(
    "get",
    4,
    Group::Server,
    "8.1.0",
    "O(N) in the entries returned",
    "Shows the latest entries of a command log.",
)
.of("commandlog")
.flags(flags![ADMIN LOADING STALE])
.tips(&["request_policy:all_nodes", "nondeterministic_output"])
.args(&[integer("count"), LOG_TYPE]);

/// The spec of `COMMANDLOG HELP`.
pub static COMMANDLOG_HELP: CommandSpec =
    command("help", 2, Group::Server, "8.1.0", "O(1)", "Explains the subcommands of COMMANDLOG.")
        .of("commandlog")
        .flags(flags![LOADING STALE]);

/// The spec of `COMMANDLOG LEN`.
pub static COMMANDLOG_LEN: CommandSpec =
    command("len", 3, Group::Server, "8.1.0", "O(1)", "Counts the entries of a command log.")
        .of("commandlog")
        .flags(flags![ADMIN LOADING STALE])
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"])
        .args(&[LOG_TYPE]);

/// The spec of `COMMANDLOG RESET`.
pub static COMMANDLOG_RESET: CommandSpec = command(
    "reset",
    3,
    Group::Server,
    "8.1.0",
    "O(N) in the entries",
    "Forgets all entries of a command log.",
)
.of("commandlog")
.flags(flags![ADMIN LOADING STALE])
.tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
.args(&[LOG_TYPE]);

/// The spec of `HISTORY`, which is Redoubt's own.
pub static HISTORY: CommandSpec = command(
    "history",
    1,
    Group::Server,
    "7.2.0",
    "O(N) in the records",
    "Lists the failovers, restarts, stalls and full synchronisations that this node remembers.",
)
.flags(flags![ADMIN NOSCRIPT LOADING STALE])
.tips(&["nondeterministic_output"]);

/// The spec of `HOTKEYS`.
pub static HOTKEYS: CommandSpec = command(
    "hotkeys",
    -2,
    Group::Server,
    "8.6.0",
    "Depends on the subcommand",
    "Groups the commands that find the busiest keys.",
)
.subcommands(&[&HOTKEYS_GET, &HOTKEYS_HELP, &HOTKEYS_RESET, &HOTKEYS_START, &HOTKEYS_STOP]);

/// The spec of `HOTKEYS GET`.
pub static HOTKEYS_GET: CommandSpec = command(
    "get",
    2,
    Group::Server,
    "8.6.0",
    "O(1)",
    "Shows the keys that have taken the most time or traffic.",
)
.of("hotkeys")
.flags(flags![ADMIN NOSCRIPT])
.tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"]);

/// The spec of `HOTKEYS HELP`.
pub static HOTKEYS_HELP: CommandSpec =
    command("help", 2, Group::Server, "8.6.0", "O(1)", "Explains the subcommands of HOTKEYS.")
        .of("hotkeys")
        .flags(flags![LOADING STALE]);

/// The spec of `HOTKEYS RESET`.
pub static HOTKEYS_RESET: CommandSpec =
    command("reset", 2, Group::Server, "8.6.0", "O(1)", "Forgets the busiest keys.")
        .of("hotkeys")
        .flags(flags![ADMIN NOSCRIPT])
        .tips(&["request_policy:special"]);

/// The spec of `HOTKEYS START`.
pub static HOTKEYS_START: CommandSpec =
    command("start", -2, Group::Server, "8.6.0", "O(1)", "Begins to look for the busiest keys.")
        .of("hotkeys")
        .flags(flags![ADMIN NOSCRIPT])
        .tips(&["request_policy:special"])
        .args(&[
            block(
                "metrics",
                &[integer("count"), flag("cpu", "CPU").optional(), flag("net", "NET").optional()],
            )
            .token("METRICS"),
            integer("k").token("COUNT").optional(),
            integer("seconds").token("DURATION").optional(),
            integer("ratio").token("SAMPLE").optional(),
            block("slots", &[integer("count"), integer("slot").multiple()]).token("SLOTS").optional(),
        ]);

/// The spec of `HOTKEYS STOP`.
pub static HOTKEYS_STOP: CommandSpec =
    command("stop", 2, Group::Server, "8.6.0", "O(1)", "Stops looking for the busiest keys.")
        .of("hotkeys")
        .flags(flags![ADMIN NOSCRIPT])
        .tips(&["request_policy:special"]);

/// The spec of `LATENCY`.
pub static LATENCY: CommandSpec = command(
    "latency",
    -2,
    Group::Server,
    "2.8.13",
    "Depends on the subcommand",
    "Groups the commands about the latency monitor.",
)
.subcommands(&[
    &LATENCY_DOCTOR,
    &LATENCY_GRAPH,
    &LATENCY_HELP,
    &LATENCY_HISTOGRAM,
    &LATENCY_HISTORY,
    &LATENCY_LATEST,
    &LATENCY_RESET,
]);

/// The spec of `LATENCY DOCTOR`.
pub static LATENCY_DOCTOR: CommandSpec =
    command("doctor", 2, Group::Server, "2.8.13", "O(1)", "Explains the latency events on record in words.")
        .of("latency")
        .flags(flags![ADMIN NOSCRIPT LOADING STALE])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]);

/// The spec of `LATENCY GRAPH`.
pub static LATENCY_GRAPH: CommandSpec = command(
    "graph",
    3,
    Group::Server,
    "2.8.13",
    "O(1)",
    "Draws the samples of a latency event in characters.",
)
.of("latency")
.flags(flags![ADMIN NOSCRIPT LOADING STALE])
.tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
.args(&[string("event")]);

/// The spec of `LATENCY HELP`.
pub static LATENCY_HELP: CommandSpec =
    command("help", 2, Group::Server, "2.8.13", "O(1)", "Explains the subcommands of LATENCY.")
        .of("latency")
        .flags(flags![LOADING STALE]);

/// The spec of `LATENCY HISTOGRAM`.
pub static LATENCY_HISTOGRAM: CommandSpec = command(
    "histogram",
    -2,
    Group::Server,
    "7.0.0",
    "O(N) in the commands shown",
    "Shows the distribution of execution times of commands.",
)
.of("latency")
.flags(flags![ADMIN NOSCRIPT LOADING STALE])
.tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
.args(&[string("command").optional().multiple()]);

/// The spec of `LATENCY HISTORY`.
pub static LATENCY_HISTORY: CommandSpec =
    command("history", 3, Group::Server, "2.8.13", "O(1)", "Shows the samples of a latency event.")
        .of("latency")
        .flags(flags![ADMIN NOSCRIPT LOADING STALE])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .args(&[string("event")]);

/// The spec of `LATENCY LATEST`.
pub static LATENCY_LATEST: CommandSpec =
    command("latest", 2, Group::Server, "2.8.13", "O(1)", "Shows the latest sample of each latency event.")
        .of("latency")
        .flags(flags![ADMIN NOSCRIPT LOADING STALE])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]);

/// The spec of `LATENCY RESET`.
pub static LATENCY_RESET: CommandSpec = command(
    "reset",
    -2,
    Group::Server,
    "2.8.13",
    "O(1)",
    "Forgets the samples of some or all latency events.",
)
.of("latency")
.flags(flags![ADMIN NOSCRIPT LOADING STALE])
.tips(&["request_policy:all_nodes", "response_policy:agg_sum"])
.args(&[string("event").optional().multiple()]);

/// The spec of `MEMORY`.
pub static MEMORY: CommandSpec = command(
    "memory",
    -2,
    Group::Server,
    "4.0.0",
    "Depends on the subcommand",
    "Groups the commands about memory.",
)
.subcommands(&[
    &MEMORY_DOCTOR,
    &MEMORY_HELP,
    &MEMORY_MALLOC_STATS,
    &MEMORY_PURGE,
    &MEMORY_STATS,
    &MEMORY_USAGE,
]);

/// The spec of `MEMORY DOCTOR`.
pub static MEMORY_DOCTOR: CommandSpec =
    command("doctor", 2, Group::Server, "4.0.0", "O(1)", "Explains the use of memory in words.")
        .of("memory")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]);

/// The spec of `MEMORY HELP`.
pub static MEMORY_HELP: CommandSpec =
    command("help", 2, Group::Server, "4.0.0", "O(1)", "Explains the subcommands of MEMORY.")
        .of("memory")
        .flags(flags![LOADING STALE]);

/// The spec of `MEMORY MALLOC-STATS`.
pub static MEMORY_MALLOC_STATS: CommandSpec =
    command("malloc-stats", 2, Group::Server, "4.0.0", "O(1)", "Shows the allocator's own figures.")
        .of("memory")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]);

/// The spec of `MEMORY PURGE`.
pub static MEMORY_PURGE: CommandSpec = command(
    "purge",
    2,
    Group::Server,
    "4.0.0",
    "Depends on how much the allocator holds",
    "Asks the allocator to give back memory that it does not need.",
)
.of("memory")
.tips(&["request_policy:all_shards", "response_policy:all_succeeded"]);

/// The spec of `MEMORY STATS`.
pub static MEMORY_STATS: CommandSpec =
    command("stats", 2, Group::Server, "4.0.0", "O(1)", "Breaks the use of memory down by purpose.")
        .of("memory")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]);

/// The spec of `MEMORY USAGE`.
pub static MEMORY_USAGE: CommandSpec = command(
    "usage",
    -3,
    Group::Server,
    "4.0.0",
    "O(N) in the elements sampled",
    "Estimates how many bytes a key and its value take.",
)
.of("memory")
.flags(flags![READONLY])
.keys(&[key_at(2, access![RO])])
.args(&[key("key", 0), integer("count").token("SAMPLES").optional()]);

/// The spec of `SLOWLOG`.
pub static SLOWLOG: CommandSpec = command(
    "slowlog",
    -2,
    Group::Server,
    "2.2.12",
    "Depends on the subcommand",
    "Groups the commands about the log of slow commands.",
)
.subcommands(&[&SLOWLOG_GET, &SLOWLOG_HELP, &SLOWLOG_LEN, &SLOWLOG_RESET]);

/// The spec of `SLOWLOG GET`.
pub static SLOWLOG_GET: CommandSpec = command(
    "get",
    -2,
    Group::Server,
    "2.2.12",
    "O(N) in the entries returned",
    "Shows the latest entries of the slow log.",
)
.of("slowlog")
.flags(flags![ADMIN LOADING STALE])
.tips(&["request_policy:all_nodes", "nondeterministic_output"])
.args(&[integer("count").optional()]);

/// The spec of `SLOWLOG HELP`.
pub static SLOWLOG_HELP: CommandSpec =
    command("help", 2, Group::Server, "6.2.0", "O(1)", "Explains the subcommands of SLOWLOG.")
        .of("slowlog")
        .flags(flags![LOADING STALE]);

/// The spec of `SLOWLOG LEN`.
pub static SLOWLOG_LEN: CommandSpec =
    command("len", 2, Group::Server, "2.2.12", "O(1)", "Counts the entries of the slow log.")
        .of("slowlog")
        .flags(flags![ADMIN LOADING STALE])
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"]);

/// The spec of `SLOWLOG RESET`.
pub static SLOWLOG_RESET: CommandSpec = command(
    "reset",
    2,
    Group::Server,
    "2.2.12",
    "O(N) in the entries",
    "Forgets all entries of the slow log.",
)
.of("slowlog")
.flags(flags![ADMIN LOADING STALE])
.tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]);
