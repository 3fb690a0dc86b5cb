//! Commands on streams.

use crate::commands::keys::{BeginSearch, FindKeys, KeyRef, KeySpec, Keys, access, key_at};
use crate::commands::spec::{
    Argument, ArgumentType, CommandSpec, Flags, Group, acl, arg, block, command, flag, flags, integer, key,
    one_of, string,
};

/// The spec of a command on one stream.
const fn on_stream(
    name: &'static str,
    arity: i16,
    since: &'static str,
    complexity: &'static str,
    summary: &'static str,
    flags: Flags,
) -> CommandSpec {
    command(name, arity, Group::Stream, since, complexity, summary).flags(flags).acl(acl![STREAM])
}

/// The trimming option of XADD and XTRIM.
const TRIM: Argument = block(
    "trim",
    &[
        one_of("strategy", &[flag("maxlen", "MAXLEN"), flag("minid", "MINID").since("6.2.0")]),
        one_of("operator", &[flag("equal", "="), flag("approximately", "~")]).optional(),
        string("threshold"),
        integer("count").token("LIMIT").since("6.2.0").optional(),
    ],
);

/// The option for removing an entry that consumer groups refer to.
const REFERENCES: Argument =
    one_of("condition", &[flag("keepref", "KEEPREF"), flag("delref", "DELREF"), flag("acked", "ACKED")])
        .optional();

const IDS: Argument = block("ids", &[integer("numids"), string("id").multiple()]).token("IDS");

/// The spec of `XACK`.
pub static XACK: CommandSpec = on_stream(
    "xack",
    -4,
    "5.0.0",
    "O(log N) for each ID, N being what is pending",
    "Acknowledges entries that a consumer group has read, and counts those that were pending.",
    flags![WRITE FAST],
)
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[key("key", 0), string("group"), string("ID").multiple()]);

/// The spec of `XACKDEL`.
pub static XACKDEL: CommandSpec = on_stream(
    "xackdel",
    -6,
    "8.2.0",
    "O(G log N) for each ID, G being the groups",
    "Acknowledges entries for a consumer group, and deletes them.",
    flags![WRITE FAST],
)
.keys(&[key_at(1, access![RW UPDATE DELETE])])
.args(&[key("key", 0), string("group"), REFERENCES, IDS]);

/// The spec of `XADD`.
pub static XADD: CommandSpec = on_stream(
    "xadd",
    -5,
    "5.0.0",
    "O(1); O(log N) with a trim",
    "Adds an entry to the end of a stream, which begins empty if it is missing, and returns its ID.",
    flags![WRITE DENYOOM FAST],
)
.tips(&["nondeterministic_output"])
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[
    key("key", 0),
    flag("nomkstream", "NOMKSTREAM").since("6.2.0").optional(),
    REFERENCES.since("8.2.0"),
    one_of(
        "idmp",
        &[string("pid").token("IDMPAUTO"), block("idmp", &[string("pid"), string("iid")]).token("IDMP")],
    )
    .since("8.6.0")
    .optional(),
    TRIM.optional(),
    one_of("id-selector", &[flag("auto-id", "*"), string("id")]),
    block("data", &[string("field"), string("value")]).multiple(),
]);

/// The spec of `XAUTOCLAIM`.
pub static XAUTOCLAIM: CommandSpec = on_stream(
    "xautoclaim",
    -6,
    "6.2.0",
    "O(N log M), N being COUNT and M what is pending",
    "Hands entries that were pending for long to another consumer of the group, going over all of them in turns.",
    flags![WRITE FAST],
)
.tips(&["nondeterministic_output"])
.keys(&[key_at(1, access![RW DELETE])])
.args(&[
    key("key", 0),
    string("group"),
    string("consumer"),
    string("min-idle-time"),
    string("start"),
    integer("count").token("COUNT").optional(),
    flag("justid", "JUSTID").optional(),
]);

/// The spec of `XCFGSET`.
pub static XCFGSET: CommandSpec = on_stream(
    "xcfgset",
    -2,
    "8.6.0",
    "O(N) in the records that a change forgets",
    "Sets for how long a stream recognises the messages of idempotent producers, and how many of them.",
    flags![WRITE FAST],
)
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[
    key("key", 0),
    integer("idmp-duration").token("IDMP-DURATION").optional(),
    integer("idmp-maxsize").token("IDMP-MAXSIZE").optional(),
]);

/// The spec of `XCLAIM`.
pub static XCLAIM: CommandSpec = on_stream(
    "xclaim",
    -6,
    "5.0.0",
    "O(log N) for each ID, N being what is pending",
    "Hands pending entries to another consumer of the group.",
    flags![WRITE FAST],
)
.tips(&["nondeterministic_output"])
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[
    key("key", 0),
    string("group"),
    string("consumer"),
    string("min-idle-time"),
    string("ID").multiple(),
    integer("ms").token("IDLE").optional(),
    arg("unix-time-milliseconds", ArgumentType::UnixTime).token("TIME").optional(),
    integer("count").token("RETRYCOUNT").optional(),
    flag("force", "FORCE").optional(),
    flag("justid", "JUSTID").optional(),
    string("lastid").token("LASTID").optional(),
]);

/// The spec of `XDEL`.
pub static XDEL: CommandSpec = on_stream(
    "xdel",
    -3,
    "5.0.0",
    "O(log N) for each ID",
    "Deletes entries by their IDs, and counts those that were there.",
    flags![WRITE FAST],
)
.keys(&[key_at(1, access![RW DELETE])])
.args(&[key("key", 0), string("ID").multiple()]);

/// The spec of `XDELEX`.
pub static XDELEX: CommandSpec = on_stream(
    "xdelex",
    -5,
    "8.2.0",
    "O(G log N) for each ID, G being the groups",
    "Deletes entries by their IDs, with a choice about those that consumer groups refer to.",
    flags![WRITE FAST],
)
.keys(&[key_at(1, access![RW DELETE])])
.args(&[key("key", 0), REFERENCES, IDS]);

/// The spec of `XGROUP`.
pub static XGROUP: CommandSpec = command(
    "xgroup",
    -2,
    Group::Stream,
    "5.0.0",
    "Depends on the subcommand",
    "Manages the consumer groups of a stream.",
)
.subcommands(&[
    &XGROUP_CREATE,
    &XGROUP_CREATECONSUMER,
    &XGROUP_DELCONSUMER,
    &XGROUP_DESTROY,
    &XGROUP_HELP,
    &XGROUP_SETID,
]);

const ID_OR_LAST: Argument = one_of("id-selector", &[string("id"), flag("new-id", "$")]);

/// The spec of `XGROUP CREATE`.
pub static XGROUP_CREATE: CommandSpec = on_stream(
    "create",
    -5,
    "5.0.0",
    "O(1)",
    "Creates a consumer group that reads from an ID on.",
    flags![WRITE DENYOOM],
)
.of("xgroup")
.keys(&[key_at(2, access![RW INSERT])])
.args(&[
    key("key", 0),
    string("group"),
    ID_OR_LAST,
    flag("mkstream", "MKSTREAM").optional(),
    integer("entries-read").token("ENTRIESREAD").optional(),
]);

/// The spec of `XGROUP CREATECONSUMER`.
pub static XGROUP_CREATECONSUMER: CommandSpec =
    on_stream("createconsumer", 5, "6.2.0", "O(1)", "Creates a consumer in a group.", flags![WRITE DENYOOM])
        .of("xgroup")
        .keys(&[key_at(2, access![RW INSERT])])
        .args(&[key("key", 0), string("group"), string("consumer")]);

/// The spec of `XGROUP DELCONSUMER`.
pub static XGROUP_DELCONSUMER: CommandSpec = on_stream(
    "delconsumer",
    5,
    "5.0.0",
    "O(N log M), N being what is pending with the consumer and M with the group",
    "Removes a consumer from a group together with all that is pending with it.",
    flags![WRITE],
)
.of("xgroup")
.keys(&[key_at(2, access![RW DELETE])])
.args(&[key("key", 0), string("group"), string("consumer")]);

/// The spec of `XGROUP DESTROY`.
pub static XGROUP_DESTROY: CommandSpec =
    on_stream("destroy", 4, "5.0.0", "O(1)", "Removes a consumer group.", flags![WRITE])
        .of("xgroup")
        .keys(&[key_at(2, access![RW DELETE])])
        .args(&[key("key", 0), string("group")]);

/// The spec of `XGROUP HELP`.
pub static XGROUP_HELP: CommandSpec =
    on_stream("help", 2, "5.0.0", "O(1)", "Lists the subcommands.", flags![LOADING STALE]).of("xgroup");

/// The spec of `XGROUP SETID`.
pub static XGROUP_SETID: CommandSpec = on_stream(
    "setid",
    -5,
    "5.0.0",
    "O(1)",
    "Sets the ID up to which a consumer group has read.",
    flags![WRITE],
)
.of("xgroup")
.keys(&[key_at(2, access![RW UPDATE])])
.args(&[
    key("key", 0),
    string("group"),
    ID_OR_LAST,
    integer("entriesread").shown_as("entries-read").token("ENTRIESREAD").optional(),
]);

/// The spec of `XIDMPRECORD`.
pub static XIDMPRECORD: CommandSpec = on_stream(
    "xidmprecord",
    5,
    "8.6.2",
    "O(log N)",
    "Records which entry a message of an idempotent producer became: for replication.",
    flags![WRITE DENYOOM FAST],
)
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[key("key", 0), string("pid"), string("iid"), string("stream-id")]);

/// The spec of `XINFO`.
pub static XINFO: CommandSpec = command(
    "xinfo",
    -2,
    Group::Stream,
    "5.0.0",
    "Depends on the subcommand",
    "Tells of a stream, its consumer groups and their consumers.",
)
.subcommands(&[&XINFO_CONSUMERS, &XINFO_GROUPS, &XINFO_HELP, &XINFO_STREAM]);

/// The spec of `XINFO CONSUMERS`.
pub static XINFO_CONSUMERS: CommandSpec =
    on_stream("consumers", 4, "5.0.0", "O(N)", "Lists the consumers of a group.", flags![READONLY])
        .of("xinfo")
        .tips(&["nondeterministic_output"])
        .keys(&[key_at(2, access![RO ACCESS])])
        .args(&[key("key", 0), string("group")]);

/// The spec of `XINFO GROUPS`.
pub static XINFO_GROUPS: CommandSpec =
    on_stream("groups", 3, "5.0.0", "O(N)", "Lists the consumer groups of a stream.", flags![READONLY])
        .of("xinfo")
        .keys(&[key_at(2, access![RO ACCESS])])
        .args(&[key("key", 0)]);

/// The spec of `XINFO HELP`.
pub static XINFO_HELP: CommandSpec =
    on_stream("help", 2, "5.0.0", "O(1)", "Lists the subcommands.", flags![LOADING STALE]).of("xinfo");

/// The spec of `XINFO STREAM`.
pub static XINFO_STREAM: CommandSpec = on_stream(
    "stream",
    -3,
    "5.0.0",
    "O(1); O(N) in what FULL shows",
    "Tells of a stream; with FULL, its entries and consumer groups as well.",
    flags![READONLY],
)
.of("xinfo")
.keys(&[key_at(2, access![RO ACCESS])])
.args(&[
    key("key", 0),
    block("full-block", &[flag("full", "FULL"), integer("count").token("COUNT").optional()]).optional(),
]);

/// The spec of `XLEN`.
pub static XLEN: CommandSpec =
    on_stream("xlen", 2, "5.0.0", "O(1)", "Counts the entries of a stream.", flags![READONLY FAST])
        .keys(&[key_at(1, access![RO])])
        .args(&[key("key", 0)]);

/// The spec of `XNACK`.
pub static XNACK: CommandSpec = on_stream(
    "xnack",
    -7,
    "8.8.0",
    "O(log N) for each ID, N being what is pending",
    "Gives pending entries back to their group, so that any consumer can claim them at once.",
    flags![WRITE FAST],
)
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[
    key("key", 0),
    string("group"),
    one_of("mode", &[flag("silent", "SILENT"), flag("fail", "FAIL"), flag("fatal", "FATAL")]),
    IDS,
    integer("count").token("RETRYCOUNT").optional(),
    flag("force", "FORCE").optional(),
]);

/// The spec of `XPENDING`.
pub static XPENDING: CommandSpec = on_stream(
    "xpending",
    -3,
    "5.0.0",
    "O(log N + M), M being the entries returned, or looked at with IDLE",
    "Tells which entries a consumer group has read and not acknowledged.",
    flags![READONLY],
)
.tips(&["nondeterministic_output"])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[
    key("key", 0),
    string("group"),
    block(
        "filters",
        &[
            integer("min-idle-time").token("IDLE").since("6.2.0").optional(),
            string("start"),
            string("end"),
            integer("count"),
            string("consumer").optional(),
        ],
    )
    .optional(),
]);

/// The spec of `XRANGE`.
pub static XRANGE: CommandSpec = on_stream(
    "xrange",
    -4,
    "5.0.0",
    "O(log N + M), M being the entries returned",
    "Reads the entries between two IDs.",
    flags![READONLY],
)
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("start"), string("end"), integer("count").token("COUNT").optional()]);

/// The spec of the keys after STREAMS: the first half of the remaining arguments.
const fn streams_from(from: i16) -> KeySpec {
    let find = FindKeys::Range { last: -1, step: 1, limit: 2 };
    KeySpec { flags: access![RO ACCESS], begin: BeginSearch::Keyword { word: "STREAMS", from }, find }
}

const STREAMS: Argument =
    block("streams", &[key("key", 0).multiple(), string("ID").multiple()]).token("STREAMS");

/// The keys of XREAD and XREADGROUP: the first half of the arguments after STREAMS. That word may also be the name of a
/// group or a key.
fn read_keys(words: &[&[u8]]) -> Keys {
    let mut index = 1;
    while let Some(word) = words.get(index) {
        index += match word.to_ascii_lowercase().as_slice() {
            b"block" | b"claim" | b"count" | b"maxcount" | b"maxsize" => 2,
            b"group" => 3,
            b"noack" => 1,
            b"streams" => {
                let behind = words.len() - index - 1;
                let keys = if behind.is_multiple_of(2) { behind / 2 } else { 0 };
                let key = |position| KeyRef { position, flags: access![RO ACCESS] };
                return (index + 1..=index + keys).map(key).collect();
            }
            _ => break,
        };
    }
    [].into()
}

/// The spec of `XREAD`.
pub static XREAD: CommandSpec = on_stream(
    "xread",
    -4,
    "5.0.0",
    "O(log N + M) for each stream, M being the entries returned",
    "Reads the entries behind given IDs of some streams; with BLOCK, waits for one.",
    flags![READONLY BLOCKING],
)
.keys(&[streams_from(1)])
.key_finder(read_keys)
.args(&[
    integer("count").token("COUNT").optional(),
    integer("maxcount").token("MAXCOUNT").since("8.10.0").optional(),
    integer("maxsize").token("MAXSIZE").since("8.10.0").optional(),
    integer("milliseconds").token("BLOCK").optional(),
    STREAMS,
]);

/// The spec of `XREADGROUP`.
pub static XREADGROUP: CommandSpec = on_stream(
    "xreadgroup",
    -7,
    "5.0.0",
    "O(log N + M) for each stream, M being the entries returned",
    "Reads, as a consumer of a group, entries that nobody of it has read yet, or those that it has not acknowledged; with BLOCK, waits for one.",
    flags![WRITE BLOCKING],
)
.keys(&[streams_from(4)])
.key_finder(read_keys)
.args(&[
    block("group-block", &[string("group"), string("consumer")]).token("GROUP"),
    integer("count").token("COUNT").optional(),
    integer("maxcount").token("MAXCOUNT").since("8.10.0").optional(),
    integer("maxsize").token("MAXSIZE").since("8.10.0").optional(),
    integer("milliseconds").token("BLOCK").optional(),
    integer("min-idle-time").token("CLAIM").since("8.4.0").optional(),
    flag("noack", "NOACK").optional(),
    STREAMS,
]);

/// The spec of `XREVRANGE`.
pub static XREVRANGE: CommandSpec = on_stream(
    "xrevrange",
    -4,
    "5.0.0",
    "O(log N + M), M being the entries returned",
    "Reads the entries between two IDs, the last one first.",
    flags![READONLY],
)
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("end"), string("start"), integer("count").token("COUNT").optional()]);

/// The spec of `XSETID`.
pub static XSETID: CommandSpec = on_stream(
    "xsetid",
    -3,
    "5.0.0",
    "O(1)",
    "Sets what a stream remembers of entries that are gone: for replication.",
    flags![WRITE DENYOOM FAST],
)
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[
    key("key", 0),
    string("last-id"),
    integer("entries-added").token("ENTRIESADDED").since("7.0.0").optional(),
    string("max-deleted-id").token("MAXDELETEDID").since("7.0.0").optional(),
]);

/// The spec of `XTRIM`.
pub static XTRIM: CommandSpec = on_stream(
    "xtrim",
    -4,
    "5.0.0",
    "O(log N)",
    "Deletes entries from the beginning of a stream, by number or by ID.",
    flags![WRITE],
)
.tips(&["nondeterministic_output"])
.keys(&[key_at(1, access![RW DELETE])])
.args(&[key("key", 0), TRIM, REFERENCES.since("8.2.0")]);
