//! Commands about connections.

use crate::commands::spec::{
    Argument, CommandSpec, Group, acl, block, command, flag, flags, integer, one_of, string,
};

/// The spec of `AUTH`.
pub static AUTH: CommandSpec = command(
    "auth",
    -2,
    Group::Connection,
    "1.0.0",
    "O(N) in the passwords of the user",
    "Logs the connection in, as the default user or as another.",
)
.flags(flags![NOSCRIPT LOADING STALE FAST NO_AUTH SENTINEL ALLOW_BUSY])
.acl(acl![CONNECTION])
.args(&[string("username").since("6.0.0").optional(), string("password")]);

/// The spec of `CLIENT CACHING`.
pub static CLIENT_CACHING: CommandSpec = command(
    "caching",
    3,
    Group::Connection,
    "6.0.0",
    "O(1)",
    "Says whether the keys of the next command are tracked.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.args(&[one_of("mode", &[flag("yes", "YES"), flag("no", "NO")])]);

/// The spec of `CLIENT GETNAME`.
pub static CLIENT_GETNAME: CommandSpec =
    command("getname", 2, Group::Connection, "2.6.9", "O(1)", "Tells the name of this connection.")
        .of("client")
        .flags(flags![NOSCRIPT LOADING STALE SENTINEL])
        .acl(acl![CONNECTION]);

/// The spec of `CLIENT GETREDIR`.
pub static CLIENT_GETREDIR: CommandSpec = command(
    "getredir",
    2,
    Group::Connection,
    "6.0.0",
    "O(1)",
    "Tells to which client this connection's invalidation messages go.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION]);

/// The spec of `CLIENT HELP`.
pub static CLIENT_HELP: CommandSpec =
    command("help", 2, Group::Connection, "5.0.0", "O(1)", "Explains the subcommands of CLIENT.")
        .of("client")
        .flags(flags![LOADING STALE SENTINEL])
        .acl(acl![CONNECTION]);

/// The spec of `CLIENT ID`.
pub static CLIENT_ID: CommandSpec = command(
    "id",
    2,
    Group::Connection,
    "5.0.0",
    "O(1)",
    "Tells the number of this connection, which no other one ever gets.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION]);

/// The spec of `CLIENT INFO`.
pub static CLIENT_INFO: CommandSpec =
    command("info", 2, Group::Connection, "6.2.0", "O(1)", "Describes this connection in one line.")
        .of("client")
        .flags(flags![NOSCRIPT LOADING STALE SENTINEL])
        .acl(acl![CONNECTION])
        .tips(&["nondeterministic_output"]);

/// The filters that Redis 7.4 and Valkey have added to CLIENT KILL, and that CLIENT LIST takes too.
const NEWER_FILTERS: Argument = one_of(
    "newer-filter",
    &[
        integer("maxage").token("MAXAGE"),
        integer("idle").token("IDLE"),
        string("name").token("NAME"),
        string("flags").token("FLAGS"),
        string("lib-name").token("LIB-NAME"),
        string("lib-ver").token("LIB-VER"),
        integer("db").token("DB"),
        string("capa").token("CAPA"),
        string("ip").token("IP"),
        string("not-type").token("NOT-TYPE"),
        integer("not-id").token("NOT-ID").multiple(),
        string("not-user").token("NOT-USER"),
        string("not-addr").token("NOT-ADDR"),
        string("not-laddr").token("NOT-LADDR"),
        string("not-name").token("NOT-NAME"),
        string("not-flags").token("NOT-FLAGS"),
        string("not-lib-name").token("NOT-LIB-NAME"),
        string("not-lib-ver").token("NOT-LIB-VER"),
        integer("not-db").token("NOT-DB"),
        string("not-capa").token("NOT-CAPA"),
        string("not-ip").token("NOT-IP"),
    ],
)
.optional();

/// The spec of `CLIENT KILL`.
pub static CLIENT_KILL: CommandSpec = command(
    "kill",
    -3,
    Group::Connection,
    "2.4.0",
    "O(N) in the connections",
    "Closes the connection of an address, or all that match a filter.",
)
.of("client")
.flags(flags![ADMIN NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.args(&[one_of(
    "filter",
    &[
        string("old-format").shown_as("ip:port").deprecated_since("2.8.12"),
        one_of(
            "new-format",
            &[
                integer("client-id").token("ID").since("2.8.12").optional(),
                one_of(
                    "client-type",
                    &[
                        flag("normal", "NORMAL"),
                        flag("master", "MASTER").since("3.2.0"),
                        flag("slave", "SLAVE"),
                        flag("replica", "REPLICA").since("5.0.0"),
                        flag("pubsub", "PUBSUB"),
                    ],
                )
                .token("TYPE")
                .since("2.8.12")
                .optional(),
                string("username").token("USER").optional(),
                string("addr").token("ADDR").shown_as("ip:port").optional(),
                string("laddr").token("LADDR").shown_as("ip:port").since("6.2.0").optional(),
                one_of("skipme", &[flag("yes", "YES"), flag("no", "NO")]).token("SKIPME").optional(),
                NEWER_FILTERS,
            ],
        )
        .multiple(),
    ],
)]);

/// The spec of `CLIENT LIST`.
pub static CLIENT_LIST: CommandSpec = command(
    "list",
    -2,
    Group::Connection,
    "2.4.0",
    "O(N) in the connections",
    "Describes connections, one a line.",
)
.of("client")
.flags(flags![ADMIN NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.tips(&["nondeterministic_output"])
.args(&[
    one_of(
        "client-type",
        &[
            flag("normal", "NORMAL"),
            flag("master", "MASTER"),
            flag("replica", "REPLICA"),
            flag("pubsub", "PUBSUB"),
        ],
    )
    .token("TYPE")
    .since("5.0.0")
    .optional(),
    integer("client-id").token("ID").since("6.2.0").optional().multiple(),
    string("username").token("USER").optional(),
    string("addr").token("ADDR").shown_as("ip:port").optional(),
    string("laddr").token("LADDR").shown_as("ip:port").optional(),
    one_of("skipme", &[flag("yes", "YES"), flag("no", "NO")]).token("SKIPME").optional(),
    NEWER_FILTERS.multiple(),
]);

/// The spec of `CLIENT NO-EVICT`.
pub static CLIENT_NO_EVICT: CommandSpec = command(
    "no-evict",
    3,
    Group::Connection,
    "7.0.0",
    "O(1)",
    "Exempts this connection from being closed to free memory.",
)
.of("client")
.flags(flags![ADMIN NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.args(&[one_of("enabled", &[flag("on", "ON"), flag("off", "OFF")])]);

/// The spec of `CLIENT PAUSE`.
pub static CLIENT_PAUSE: CommandSpec =
    command("pause", -3, Group::Connection, "3.0.0", "O(1)", "Holds up the commands of clients for a time.")
        .of("client")
        .flags(flags![ADMIN NOSCRIPT LOADING STALE SENTINEL])
        .acl(acl![CONNECTION])
        .args(&[
            integer("timeout"),
            one_of("mode", &[flag("write", "WRITE"), flag("all", "ALL")]).since("6.2.0").optional(),
        ]);

/// The spec of `CLIENT REPLY`.
pub static CLIENT_REPLY: CommandSpec = command(
    "reply",
    3,
    Group::Connection,
    "3.2.0",
    "O(1)",
    "Switches the replies to this connection off and on.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.args(&[one_of("action", &[flag("on", "ON"), flag("off", "OFF"), flag("skip", "SKIP")])]);

/// The spec of `CLIENT SETINFO`.
pub static CLIENT_SETINFO: CommandSpec = command(
    "setinfo",
    4,
    Group::Connection,
    "7.2.0",
    "O(1)",
    "Notes the name or version of the client library of this connection.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
.args(&[one_of("attr", &[string("libname").token("LIB-NAME"), string("libver").token("LIB-VER")])]);

/// The spec of `CLIENT SETNAME`.
pub static CLIENT_SETNAME: CommandSpec =
    command("setname", 3, Group::Connection, "2.6.9", "O(1)", "Gives this connection a name.")
        .of("client")
        .flags(flags![NOSCRIPT LOADING STALE SENTINEL])
        .acl(acl![CONNECTION])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .args(&[string("connection-name")]);

/// The spec of `CLIENT TRACKING`.
pub static CLIENT_TRACKING: CommandSpec = command(
    "tracking",
    -3,
    Group::Connection,
    "6.0.0",
    "O(N) in the prefixes",
    "Turns the tracking of keys for this connection on or off.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.args(&[
    one_of("status", &[flag("on", "ON"), flag("off", "OFF")]),
    integer("client-id").token("REDIRECT").optional(),
    string("prefix").token("PREFIX").optional().multiple_token(),
    flag("bcast", "BCAST").optional(),
    flag("optin", "OPTIN").optional(),
    flag("optout", "OPTOUT").optional(),
    flag("noloop", "NOLOOP").optional(),
]);

/// The spec of `CLIENT TRACKINGINFO`.
pub static CLIENT_TRACKINGINFO: CommandSpec = command(
    "trackinginfo",
    2,
    Group::Connection,
    "6.2.0",
    "O(1)",
    "Describes how keys are tracked for this connection.",
)
.of("client")
.flags(flags![NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION]);

/// The spec of `CLIENT UNBLOCK`.
pub static CLIENT_UNBLOCK: CommandSpec = command(
    "unblock",
    -3,
    Group::Connection,
    "5.0.0",
    "O(log N) in the connections",
    "Ends the waiting of a blocked client.",
)
.of("client")
.flags(flags![ADMIN NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION])
.args(&[
    integer("client-id"),
    one_of("unblock-type", &[flag("timeout", "TIMEOUT"), flag("error", "ERROR")]).optional(),
]);

/// The spec of `CLIENT UNPAUSE`.
pub static CLIENT_UNPAUSE: CommandSpec = command(
    "unpause",
    2,
    Group::Connection,
    "6.2.0",
    "O(N) in the paused clients",
    "Lets clients go on that CLIENT PAUSE has held up.",
)
.of("client")
.flags(flags![ADMIN NOSCRIPT LOADING STALE SENTINEL])
.acl(acl![CONNECTION]);

/// The spec of `HELLO`.
pub static HELLO: CommandSpec = command(
    "hello",
    -1,
    Group::Connection,
    "6.0.0",
    "O(1)",
    "Chooses the protocol version, optionally logs in and names the connection, and describes the node.",
)
.flags(flags![NOSCRIPT LOADING STALE FAST NO_AUTH SENTINEL ALLOW_BUSY])
.acl(acl![CONNECTION])
.args(&[block(
    "arguments",
    &[
        integer("protover"),
        block("auth", &[string("username"), string("password")]).token("AUTH").optional(),
        string("clientname").token("SETNAME").optional(),
    ],
)
.optional()]);

/// The spec of `PING`.
pub static PING: CommandSpec =
    command("ping", -1, Group::Connection, "1.0.0", "O(1)", "Answers PONG, or what it was given.")
        .flags(flags![FAST SENTINEL])
        .acl(acl![CONNECTION])
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .args(&[string("message").optional()]);
