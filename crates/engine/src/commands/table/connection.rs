//! Commands about connections that only a node has.

use redoubt_wire::commands::table::*;

use crate::commands::spec::{CommandSpec, Group, acl, command, flag, flags, integer, one_of, string};

/// The spec of `CLIENT`.
pub static CLIENT: CommandSpec = command(
    "client",
    -2,
    Group::Connection,
    "2.4.0",
    "Depends on the subcommand",
    "Groups the commands about connections.",
)
.flags(flags![SENTINEL])
.subcommands(&[
    &CLIENT_CACHING,
    &CLIENT_CAPA,
    &CLIENT_GETNAME,
    &CLIENT_GETREDIR,
    &CLIENT_HELP,
    &CLIENT_ID,
    &CLIENT_INFO,
    &CLIENT_KILL,
    &CLIENT_LIST,
    &CLIENT_MAINT_NOTIFICATIONS,
    &CLIENT_NO_EVICT,
    &CLIENT_NO_TOUCH,
    &CLIENT_PAUSE,
    &CLIENT_REPLY,
    &CLIENT_SETINFO,
    &CLIENT_SETNAME,
    &CLIENT_TRACKING,
    &CLIENT_TRACKINGINFO,
    &CLIENT_UNBLOCK,
    &CLIENT_UNPAUSE,
]);

/// The spec of `CLIENT CAPA`.
pub static CLIENT_CAPA: CommandSpec = command(
    "capa",
    -3,
    Group::Connection,
    "8.0.0",
    "O(1)",
    "Declares what this connection's client can handle.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE ALLOW_BUSY])
.acl(acl![CONNECTION])
.args(&[string("capability").multiple()]);

/// The spec of `CLIENT MAINT_NOTIFICATIONS`.
pub static CLIENT_MAINT_NOTIFICATIONS: CommandSpec = command(
    "maint_notifications",
    -3,
    Group::Connection,
    "8.0.0",
    "O(1)",
    "Asks for pushes when a switchover or slot migration delays this connection.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE ALLOW_BUSY])
.acl(acl![CONNECTION])
.args(&[
    one_of("enabled", &[flag("on", "ON"), flag("off", "OFF")]),
    string("type").token("MOVING-ENDPOINT-TYPE").optional(),
]);

/// The spec of `CLIENT NO-TOUCH`.
pub static CLIENT_NO_TOUCH: CommandSpec = command(
    "no-touch",
    3,
    Group::Connection,
    "7.2.0",
    "O(1)",
    "Keeps this connection's commands from counting as use of their keys.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE])
.acl(acl![CONNECTION])
.args(&[one_of("enabled", &[flag("on", "ON"), flag("off", "OFF")])]);

/// The spec of `ECHO`.
pub static ECHO: CommandSpec =
    command("echo", 2, Group::Connection, "1.0.0", "O(1)", "Answers what it was given.")
        .flags(flags![LOADING STALE FAST])
        .acl(acl![CONNECTION])
        .args(&[string("message")]);

/// The spec of `QUIT`.
pub static QUIT: CommandSpec =
    command("quit", -1, Group::Connection, "1.0.0", "O(1)", "Ends the connection once its replies are sent.")
        .flags(flags![ALLOW_BUSY NOSCRIPT LOADING STALE FAST NO_AUTH])
        .acl(acl![CONNECTION])
        .deprecated("7.2.0", "just closing the connection");

/// The spec of `RESET`.
pub static RESET: CommandSpec = command(
    "reset",
    1,
    Group::Connection,
    "6.2.0",
    "O(1)",
    "Brings the connection back to the state of a new one.",
)
.flags(flags![NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY])
.acl(acl![CONNECTION]);

/// The spec of `SELECT`.
pub static SELECT: CommandSpec = command(
    "select",
    2,
    Group::Connection,
    "1.0.0",
    "O(1)",
    "Chooses the database that this connection works on.",
)
.flags(flags![LOADING STALE FAST])
.acl(acl![CONNECTION])
.args(&[integer("index")]);
