//! Commands on sorted sets.

use crate::commands::keys::{BeginSearch, FindKeys, KeyFlags, KeySpec, access, key_at, keys_from};
use crate::commands::spec::{
    Argument, ArgumentType, CommandSpec, Group, acl, arg, block, command, flag, flags, integer, key, one_of,
    string,
};

const AGGREGATE: Argument = one_of(
    "aggregate",
    &[flag("sum", "SUM"), flag("min", "MIN"), flag("max", "MAX"), flag("count", "COUNT").since("8.8.0")],
)
.token("AGGREGATE")
.optional();

/// The spec of keys that follow their count, which is argument `index`.
const fn counted_keys(index: u16, flags: KeyFlags) -> KeySpec {
    let find = FindKeys::Count { at: 0, first: 1, step: 1 };
    KeySpec { flags, begin: BeginSearch::Index(index), find }
}

/// The spec of `BZMPOP`.
pub static BZMPOP: CommandSpec = command(
    "bzmpop",
    -5,
    Group::SortedSet,
    "7.0.0",
    "O(K+M*log(N)) for K keys and M members removed",
    "Removes members from the first of several sorted sets that has any, and waits if none has.",
)
.flags(flags![WRITE BLOCKING])
.acl(acl![SORTEDSET])
.keys(&[counted_keys(2, access![RW ACCESS DELETE])])
.args(&[
    arg("timeout", ArgumentType::Double),
    integer("numkeys"),
    key("key", 0).multiple(),
    one_of("where", &[flag("min", "MIN"), flag("max", "MAX")]),
    integer("count").token("COUNT").optional(),
]);

/// The spec of `BZPOPMAX`.
pub static BZPOPMAX: CommandSpec = command(
    "bzpopmax",
    -3,
    Group::SortedSet,
    "5.0.0",
    "O(log(N)) in the members of the sorted set",
    "Removes the highest member of the first sorted set that has any, or waits for one.",
)
.flags(flags![WRITE FAST BLOCKING])
.acl(acl![SORTEDSET])
.keys(&[keys_from(1, -2, 1, access![RW ACCESS DELETE])])
.args(&[key("key", 0).multiple(), arg("timeout", ArgumentType::Double)]);

/// The spec of `BZPOPMIN`.
pub static BZPOPMIN: CommandSpec = command(
    "bzpopmin",
    -3,
    Group::SortedSet,
    "5.0.0",
    "O(log(N)) in the members of the sorted set",
    "Removes the lowest member of the first sorted set that has any, or waits for one.",
)
.flags(flags![WRITE FAST BLOCKING])
.acl(acl![SORTEDSET])
.keys(&[keys_from(1, -2, 1, access![RW ACCESS DELETE])])
.args(&[key("key", 0).multiple(), arg("timeout", ArgumentType::Double)]);

/// The spec of `ZADD`.
pub static ZADD: CommandSpec = command(
    "zadd",
    -4,
    Group::SortedSet,
    "1.2.0",
    "O(log(N)) for each member given",
    "Adds members with their scores to a sorted set, or changes the scores of those that are there.",
)
.flags(flags![WRITE DENYOOM FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[
    key("key", 0),
    one_of("condition", &[flag("nx", "NX"), flag("xx", "XX")]).since("3.0.2").optional(),
    one_of("comparison", &[flag("gt", "GT"), flag("lt", "LT")]).since("6.2.0").optional(),
    flag("change", "CH").since("3.0.2").optional(),
    flag("increment", "INCR").since("3.0.2").optional(),
    block("data", &[arg("score", ArgumentType::Double), string("member")]).multiple(),
]);

/// The spec of `ZCARD`.
pub static ZCARD: CommandSpec =
    command("zcard", 2, Group::SortedSet, "1.2.0", "O(1)", "Tells how many members a sorted set has.")
        .flags(flags![READONLY FAST])
        .acl(acl![SORTEDSET])
        .keys(&[key_at(1, access![RO])])
        .args(&[key("key", 0)]);

/// The spec of `ZCOUNT`.
pub static ZCOUNT: CommandSpec = command(
    "zcount",
    4,
    Group::SortedSet,
    "2.0.0",
    "O(log(N)) in the members of the sorted set",
    "Counts the members whose scores lie in a range.",
)
.flags(flags![READONLY FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), arg("min", ArgumentType::Double), arg("max", ArgumentType::Double)]);

/// The spec of `ZDIFF`.
pub static ZDIFF: CommandSpec = command(
    "zdiff",
    -3,
    Group::SortedSet,
    "6.2.0",
    "O(L+M*log(M)) for L members in all sets and M in the result",
    "Returns the members of a sorted set that none of the others has.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[counted_keys(1, access![RO ACCESS])])
.args(&[integer("numkeys"), key("key", 0).multiple(), flag("withscores", "WITHSCORES").optional()]);

/// The spec of `ZDIFFSTORE`.
pub static ZDIFFSTORE: CommandSpec = command(
    "zdiffstore",
    -4,
    Group::SortedSet,
    "6.2.0",
    "O(L+M*log(M)) for L members in all sets and M in the result",
    "Stores the members of a sorted set that none of the others has.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![OW UPDATE]), counted_keys(2, access![RO ACCESS])])
.args(&[key("destination", 0), integer("numkeys"), key("key", 1).multiple()]);

/// The spec of `ZINCRBY`.
pub static ZINCRBY: CommandSpec = command(
    "zincrby",
    4,
    Group::SortedSet,
    "1.2.0",
    "O(log(N)) in the members of the sorted set",
    "Adds a number to the score of a member; a missing member counts as 0.",
)
.flags(flags![WRITE DENYOOM FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW ACCESS UPDATE])])
.args(&[key("key", 0), integer("increment"), string("member")]);

/// The spec of `ZINTER`.
pub static ZINTER: CommandSpec = command(
    "zinter",
    -3,
    Group::SortedSet,
    "6.2.0",
    "O(N*K+M*log(M)) for N members in the smallest of K sets and M in the result",
    "Returns the members that all of several sorted sets have.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[counted_keys(1, access![RO ACCESS])])
.args(&[
    integer("numkeys"),
    key("key", 0).multiple(),
    integer("weight").token("WEIGHTS").multiple().optional(),
    AGGREGATE,
    flag("withscores", "WITHSCORES").optional(),
]);

/// The spec of `ZINTERCARD`.
pub static ZINTERCARD: CommandSpec = command(
    "zintercard",
    -3,
    Group::SortedSet,
    "7.0.0",
    "O(N*K) for N members in the smallest of K sets",
    "Counts the members that all of several sorted sets have.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[counted_keys(1, access![RO ACCESS])])
.args(&[integer("numkeys"), key("key", 0).multiple(), integer("limit").token("LIMIT").optional()]);

/// The spec of `ZINTERSTORE`.
pub static ZINTERSTORE: CommandSpec = command(
    "zinterstore",
    -4,
    Group::SortedSet,
    "2.0.0",
    "O(N*K+M*log(M)) for N members in the smallest of K sets and M in the result",
    "Stores the members that all of several sorted sets have.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![OW UPDATE]), counted_keys(2, access![RO ACCESS])])
.args(&[
    key("destination", 0),
    integer("numkeys"),
    key("key", 1).multiple(),
    integer("weight").token("WEIGHTS").multiple().optional(),
    AGGREGATE,
]);

/// The spec of `ZLEXCOUNT`.
pub static ZLEXCOUNT: CommandSpec = command(
    "zlexcount",
    4,
    Group::SortedSet,
    "2.8.9",
    "O(log(N)) in the members of the sorted set",
    "Counts the members in a lexicographical range, where all scores are equal.",
)
.flags(flags![READONLY FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("min"), string("max")]);

/// The spec of `BZMOVE`.
pub static BZMOVE: CommandSpec = command(
    "bzmove",
    -5,
    Group::SortedSet,
    "8.12.0",
    "O(M*log(N)) for M members moved",
    "Moves the members with the lowest or highest scores to another sorted set, and waits until there is one.",
)
.flags(flags![WRITE DENYOOM BLOCKING])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW ACCESS DELETE]), key_at(2, access![RW UPDATE])])
.args(&[
    key("source", 0),
    key("destination", 1),
    one_of("where", &[flag("min", "MIN"), flag("max", "MAX")]),
    arg("timeout", ArgumentType::Double),
    integer("count").token("COUNT").optional(),
]);

/// The spec of `ZMOVE`.
pub static ZMOVE: CommandSpec = command(
    "zmove",
    -4,
    Group::SortedSet,
    "8.12.0",
    "O(M*log(N)) for M members moved",
    "Moves the members with the lowest or highest scores, or with scores in a range, to another sorted set.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW ACCESS DELETE]), key_at(2, access![RW UPDATE])])
.args(&[
    key("source", 0),
    key("destination", 1),
    one_of(
        "where",
        &[
            flag("min", "MIN"),
            flag("max", "MAX"),
            block("range", &[arg("score-min", ArgumentType::Double), arg("score-max", ArgumentType::Double)])
                .token("BYSCORE"),
        ],
    ),
    integer("count").token("COUNT").optional(),
]);

/// The spec of `ZMOVEMEMBER`.
pub static ZMOVEMEMBER: CommandSpec = command(
    "zmovemember",
    -6,
    Group::SortedSet,
    "8.12.0",
    "O(M*log(N)) for M members given",
    "Moves the named members to another sorted set.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW ACCESS DELETE]), key_at(2, access![RW UPDATE])])
.args(&[
    key("source", 0),
    key("destination", 1),
    one_of("condition", &[flag("nx", "NX"), flag("xx", "XX")]).optional(),
    block("members", &[integer("num-members"), string("member").multiple()]).token("MEMBERS"),
]);

/// The spec of `ZMPOP`.
pub static ZMPOP: CommandSpec = command(
    "zmpop",
    -4,
    Group::SortedSet,
    "7.0.0",
    "O(K+M*log(N)) for K keys and M members removed",
    "Removes members with the highest or lowest scores from the first of several sorted sets that has any.",
)
.flags(flags![WRITE])
.acl(acl![SORTEDSET])
.keys(&[counted_keys(1, access![RW ACCESS DELETE])])
.args(&[
    integer("numkeys"),
    key("key", 0).multiple(),
    one_of("where", &[flag("min", "MIN"), flag("max", "MAX")]),
    integer("count").token("COUNT").optional(),
]);

/// The spec of `ZMSCORE`.
pub static ZMSCORE: CommandSpec = command(
    "zmscore",
    -3,
    Group::SortedSet,
    "6.2.0",
    "O(N) in the members given",
    "Returns the scores of several members.",
)
.flags(flags![READONLY FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("member").multiple()]);

/// The spec of `ZPOPMAX`.
pub static ZPOPMAX: CommandSpec = command(
    "zpopmax",
    -2,
    Group::SortedSet,
    "5.0.0",
    "O(M*log(N)) for M members removed",
    "Removes and returns the members with the highest scores.",
)
.flags(flags![WRITE FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW ACCESS DELETE])])
.args(&[key("key", 0), integer("count").optional()]);

/// The spec of `ZPOPMIN`.
pub static ZPOPMIN: CommandSpec = command(
    "zpopmin",
    -2,
    Group::SortedSet,
    "5.0.0",
    "O(M*log(N)) for M members removed",
    "Removes and returns the members with the lowest scores.",
)
.flags(flags![WRITE FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW ACCESS DELETE])])
.args(&[key("key", 0), integer("count").optional()]);

/// The spec of `ZRANDMEMBER`.
pub static ZRANDMEMBER: CommandSpec = command(
    "zrandmember",
    -2,
    Group::SortedSet,
    "6.2.0",
    "O(M*log(N)) for M members returned",
    "Returns members of a sorted set drawn at random.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.tips(&["nondeterministic_output"])
.args(&[
    key("key", 0),
    block("options", &[integer("count"), flag("withscores", "WITHSCORES").optional()]).optional(),
]);

/// The spec of `ZRANGE`.
pub static ZRANGE: CommandSpec = command(
    "zrange",
    -4,
    Group::SortedSet,
    "1.2.0",
    "O(log(N)+M) with M members returned",
    "Returns the members in a range of ranks, of scores or of strings, in either direction.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[
    key("key", 0),
    string("start"),
    string("stop"),
    one_of("sortby", &[flag("byscore", "BYSCORE"), flag("bylex", "BYLEX")]).since("6.2.0").optional(),
    flag("rev", "REV").since("6.2.0").optional(),
    block("limit", &[integer("offset"), integer("count")]).token("LIMIT").since("6.2.0").optional(),
    flag("withscores", "WITHSCORES").optional(),
]);

/// The spec of `ZRANGEBYLEX`.
pub static ZRANGEBYLEX: CommandSpec = command(
    "zrangebylex",
    -4,
    Group::SortedSet,
    "2.8.9",
    "O(log(N)+M) with M members returned",
    "Returns the members in a lexicographical range, where all scores are equal.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.deprecated("6.2.0", "`ZRANGE` with the `BYLEX` argument")
.args(&[
    key("key", 0),
    string("min"),
    string("max"),
    block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
]);

/// The spec of `ZRANGEBYSCORE`.
pub static ZRANGEBYSCORE: CommandSpec = command(
    "zrangebyscore",
    -4,
    Group::SortedSet,
    "1.0.5",
    "O(log(N)+M) with M members returned",
    "Returns the members whose scores lie in a range.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.deprecated("6.2.0", "`ZRANGE` with the `BYSCORE` argument")
.args(&[
    key("key", 0),
    arg("min", ArgumentType::Double),
    arg("max", ArgumentType::Double),
    flag("withscores", "WITHSCORES").since("2.0.0").optional(),
    block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
]);

/// The spec of `ZRANGESTORE`.
pub static ZRANGESTORE: CommandSpec = command(
    "zrangestore",
    -5,
    Group::SortedSet,
    "6.2.0",
    "O(log(N)+M*log(M)) for M members stored",
    "Stores the members in a range of ranks, of scores or of strings.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![OW UPDATE]), key_at(2, access![RO ACCESS])])
.args(&[
    key("dst", 0),
    key("src", 1),
    string("min"),
    string("max"),
    one_of("sortby", &[flag("byscore", "BYSCORE"), flag("bylex", "BYLEX")]).optional(),
    flag("rev", "REV").optional(),
    block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
]);

/// The spec of `ZRANK`.
pub static ZRANK: CommandSpec = command(
    "zrank",
    -3,
    Group::SortedSet,
    "2.0.0",
    "O(log(N)) in the members of the sorted set",
    "Tells how many members have a lower score than a member, and its score if asked.",
)
.flags(flags![READONLY FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("member"), flag("withscore", "WITHSCORE").optional()]);

/// The spec of `ZREM`.
pub static ZREM: CommandSpec = command(
    "zrem",
    -3,
    Group::SortedSet,
    "1.2.0",
    "O(log(N)) for each member given",
    "Removes members from a sorted set; an emptied one vanishes.",
)
.flags(flags![WRITE FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW DELETE])])
.args(&[key("key", 0), string("member").multiple()]);

/// The spec of `ZREMRANGEBYLEX`.
pub static ZREMRANGEBYLEX: CommandSpec = command(
    "zremrangebylex",
    4,
    Group::SortedSet,
    "2.8.9",
    "O(log(N)+M) with M members removed",
    "Removes the members in a lexicographical range, where all scores are equal.",
)
.flags(flags![WRITE])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW DELETE])])
.args(&[key("key", 0), string("min"), string("max")]);

/// The spec of `ZREMRANGEBYRANK`.
pub static ZREMRANGEBYRANK: CommandSpec = command(
    "zremrangebyrank",
    4,
    Group::SortedSet,
    "2.0.0",
    "O(log(N)+M) with M members removed",
    "Removes the members in a range of ranks.",
)
.flags(flags![WRITE])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW DELETE])])
.args(&[key("key", 0), integer("start"), integer("stop")]);

/// The spec of `ZREMRANGEBYSCORE`.
pub static ZREMRANGEBYSCORE: CommandSpec = command(
    "zremrangebyscore",
    4,
    Group::SortedSet,
    "1.2.0",
    "O(log(N)+M) with M members removed",
    "Removes the members whose scores lie in a range.",
)
.flags(flags![WRITE])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RW DELETE])])
.args(&[key("key", 0), arg("min", ArgumentType::Double), arg("max", ArgumentType::Double)]);

/// The spec of `ZREVRANGE`.
pub static ZREVRANGE: CommandSpec = command(
    "zrevrange",
    -4,
    Group::SortedSet,
    "1.2.0",
    "O(log(N)+M) with M members returned",
    "Returns the members in a range of ranks, counted from the highest score down.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.deprecated("6.2.0", "`ZRANGE` with the `REV` argument")
.args(&[key("key", 0), integer("start"), integer("stop"), flag("withscores", "WITHSCORES").optional()]);

/// The spec of `ZREVRANGEBYLEX`.
pub static ZREVRANGEBYLEX: CommandSpec = command(
    "zrevrangebylex",
    -4,
    Group::SortedSet,
    "2.8.9",
    "O(log(N)+M) with M members returned",
    "Returns the members in a lexicographical range from its end on, where all scores are equal.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYLEX` arguments")
.args(&[
    key("key", 0),
    string("max"),
    string("min"),
    block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
]);

/// The spec of `ZREVRANGEBYSCORE`.
pub static ZREVRANGEBYSCORE: CommandSpec = command(
    "zrevrangebyscore",
    -4,
    Group::SortedSet,
    "2.2.0",
    "O(log(N)+M) with M members returned",
    "Returns the members whose scores lie in a range, the highest first.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYSCORE` arguments")
.args(&[
    key("key", 0),
    arg("max", ArgumentType::Double),
    arg("min", ArgumentType::Double),
    flag("withscores", "WITHSCORES").optional(),
    block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
]);

/// The spec of `ZREVRANK`.
pub static ZREVRANK: CommandSpec = command(
    "zrevrank",
    -3,
    Group::SortedSet,
    "2.0.0",
    "O(log(N)) in the members of the sorted set",
    "Tells how many members have a higher score than a member, and its score if asked.",
)
.flags(flags![READONLY FAST])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("member"), flag("withscore", "WITHSCORE").optional()]);

/// The spec of `ZSCAN`.
pub static ZSCAN: CommandSpec = command(
    "zscan",
    -3,
    Group::SortedSet,
    "2.8.0",
    "O(1) a call, O(N) for all members",
    "Goes through the members and scores of a sorted set, some at a time.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![RO ACCESS])])
.tips(&["nondeterministic_output"])
.args(&[
    key("key", 0),
    integer("cursor"),
    arg("pattern", ArgumentType::Pattern).token("MATCH").optional(),
    integer("count").token("COUNT").optional(),
    flag("noscores", "NOSCORES").since("8.0.0").optional(),
]);

/// The spec of `ZSCORE`.
pub static ZSCORE: CommandSpec =
    command("zscore", 3, Group::SortedSet, "1.2.0", "O(1)", "Returns the score of a member.")
        .flags(flags![READONLY FAST])
        .acl(acl![SORTEDSET])
        .keys(&[key_at(1, access![RO ACCESS])])
        .args(&[key("key", 0), string("member")]);

/// The spec of `ZUNION`.
pub static ZUNION: CommandSpec = command(
    "zunion",
    -3,
    Group::SortedSet,
    "6.2.0",
    "O(N+M*log(M)) for N members in all sets and M in the result",
    "Returns the members that any of several sorted sets has.",
)
.flags(flags![READONLY])
.acl(acl![SORTEDSET])
.keys(&[counted_keys(1, access![RO ACCESS])])
.args(&[
    integer("numkeys"),
    key("key", 0).multiple(),
    integer("weight").token("WEIGHTS").multiple().optional(),
    AGGREGATE,
    flag("withscores", "WITHSCORES").optional(),
]);

/// The spec of `ZUNIONSTORE`.
pub static ZUNIONSTORE: CommandSpec = command(
    "zunionstore",
    -4,
    Group::SortedSet,
    "2.0.0",
    "O(N+M*log(M)) for N members in all sets and M in the result",
    "Stores the members that any of several sorted sets has.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![SORTEDSET])
.keys(&[key_at(1, access![OW UPDATE]), counted_keys(2, access![RO ACCESS])])
.args(&[
    key("destination", 0),
    integer("numkeys"),
    key("key", 1).multiple(),
    integer("weight").token("WEIGHTS").multiple().optional(),
    AGGREGATE,
]);
