//! Random commands on strings, lists, sets and hashes, and across types, from templates.
//!
//! A type is a row of [`TYPES`]: commands whose arguments are drawn from few keys, elements and numbers, so that they
//! collide.

use rand::RngExt;

use crate::dice::{Dice, Words};

/// The command templates for one type of value, or for commands across all types.
#[derive(Clone, Copy)]
pub struct Type {
    /// The prefix of the type's keys: `hash:0` to `hash:4`.
    name: &'static str,
    /// The type's command templates. As an argument, `key` is a key of the type, `any` one of any type, `el` an
    /// element, `int` and `float` are numbers, `index` a small one, `els` and `pairs` are some of them. `fields` and
    /// `entries` are the same with FIELDS and their number in front. `id` is a stream ID, `ids` some with IDS and
    /// their number in front, `time` one in 1970, `point` two coordinates, and `text` up to 200 letters of few kinds.
    /// Of `a|b|` one word is chosen, or none.
    commands: &'static [&'static str],
}

pub const TYPES: &[Type] = &[
    Type {
        name: "string",
        commands: &[
            "SET key el",
            "SET key int",
            "GET key",
            "SET key el NX|XX| GET| KEEPTTL|",
            "SET key el EXAT 4102444800",
            "SET key el EXAT 4102444801 EXAT|PXAT 4102444802000",
            "GETEX key PERSIST|",
            "GETEX key PXAT 4102444800123",
            "MSET|MSETNX key el key el",
            "INCR|DECR key",
            "DECRBY key index",
            "APPEND key el",
            "INCRBY key int",
            "INCRBYFLOAT key float",
            "GETRANGE key index index",
            "SETRANGE key 3 el",
            "STRLEN key",
            "GETSET key el",
            "GETDEL key",
            "SETNX key el",
            "MGET key any key",
        ],
    },
    Type {
        name: "list",
        commands: &[
            "RPUSH key els",
            "LPUSH key els",
            "LPOP key",
            "RPOP key 2",
            "LRANGE key index index",
            "LLEN key",
            "RPUSH|LPUSH key els els els",
            "LPUSHX|RPUSHX key els",
            "LINDEX key index",
            "LSET key index el",
            "LINSERT key BEFORE|AFTER el el",
            "LREM key index el",
            "LTRIM key 0|1|-20 -1|-2|30",
            "LPOS key el RANK 1|2|-1|-2 COUNT 0|2 MAXLEN 0|9",
            "LPOS key el",
            "LPOS key el COUNT|MAXLEN index x|",
            "SORT key ALPHA STORE key",
            "LMOVE key key LEFT|RIGHT LEFT|RIGHT",
            "RPOPLPUSH key key",
            "LMPOP 2 key key LEFT|RIGHT COUNT index x|||",
            "SORT key ALPHA DESC LIMIT 1 5",
            "SORT key ALPHA GET # GET hash:*->a",
            "DEL page ; RPUSH page els els els ; SORT page BY nosort LIMIT index index ASC|DESC",
            "SORT|SORT_RO key ALPHA ASC|DESC LIMIT index index",
        ],
    },
    Type {
        name: "set",
        commands: &[
            "SADD key els",
            "SADD key int int int",
            "SREM key els",
            "SCARD key",
            "SISMEMBER key el",
            "SMISMEMBER key els",
            "SMOVE key key el",
            "SPOP key 1000|0|x",
            "SUNIONSTORE pool key key key ; SPOP pool 1|2|5|9 ; SCARD pool ; DEL pool",
            "SMEMBERS key",
            "SUNION key key",
            "SINTER key key",
            "SDIFF key key key",
            "SDIFF|SINTER key key key key key",
            "SORT key BY nosort STORE list:0",
            "SINTERCARD 2 key key LIMIT 2",
            "SUNIONSTORE key key key",
            "SINTERSTORE key key key",
            "SDIFFSTORE key key key",
            "SSCAN key 0|-0 COUNT 1000 MATCH *1*",
            "SRANDMEMBER key 1000",
            "SORT key ALPHA",
        ],
    },
    Type {
        name: "hash",
        commands: &[
            "HSET key pairs",
            "HSET key pairs",
            "HMSET key pairs",
            "HSETNX key el el",
            "HGET key el",
            "HMGET key els",
            "HDEL key els",
            "HEXISTS key el",
            "HLEN key",
            "HSTRLEN key el",
            "HINCRBY key el int",
            "HINCRBYFLOAT key el float",
            "HGETALL key",
            "HKEYS key",
            "HVALS key",
            "HSCAN key 0 COUNT 1000",
            "HRANDFIELD key 1000 WITHVALUES",
        ],
    },
    Type {
        name: "zset",
        commands: &[
            "ZADD key float el float el",
            "ZADD key index el",
            "ZADD key NX CH float el",
            "ZINCRBY key float el",
            "ZREM key els",
            "ZSCORE key el",
            "ZRANK key el",
            "ZRANGE key index index WITHSCORES",
            "ZRANGEBYSCORE key float float LIMIT 1 3",
            "ZREMRANGEBYRANK key 0 1",
            "ZCARD key",
            "ZCOUNT key 0x1p-80|-0x1.8p1 float",
            "SORT key ALPHA DESC LIMIT 0 4",
            "ZUNIONSTORE page 1 key ; SORT page BY nosort LIMIT index index ASC|DESC",
            "ZSCAN key 0 COUNT 1000 MATCH *1*|?|[a-f]",
            "ZRANDMEMBER key 1000",
            "ZDIFF 4 key key set:0 key WITHSCORES",
        ],
    },
    Type {
        name: "any",
        commands: &[
            "TYPE any",
            "EXISTS any any",
            "DEL any",
            "UNLINK any",
            "RENAME any any",
            "RENAMENX any any",
            "COPY any any REPLACE",
            "COPY any any",
            "EXPIREAT any 4102444800",
            "PERSIST any",
            "PEXPIRETIME any",
            "KEYS *:1|s*|{set}*|?ash:[0-2]",
            "SCAN 0 COUNT 1000 MATCH *:1|s*|{set}* TYPE set|string",
        ],
    },
];

/// Templates for hashes whose fields expire long ago or in the far future, so that the clock does not matter.
pub const EXPIRING: &[Type] = &[Type {
    name: "expiring",
    commands: &[
        "HSET key pairs pairs",
        "HSET key pairs",
        "HSETNX key el el",
        "HDEL key els",
        "HINCRBY key el int",
        "HINCRBYFLOAT key el float",
        "HEXPIREAT key 4102444800|4102444801|4102444802|1|-1|x|99999999999999 NX|XX|GT|LT| fields",
        "HPEXPIREAT key 4102444800001|4102444801000|4102444801999 NX|XX|GT|LT|| fields",
        "HEXPIRE|HPEXPIRE key 0 fields",
        "HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETDEL key fields",
        "HEXPIRETIME|HPERSIST|HGETDEL|HGETEX key FIELDS|x index els",
        "HEXPIREAT key 4102444800 FIELDS|x index els",
        "HPERSIST expiring:0 FIELDS 2 a b ; HTTL|HPTTL expiring:0 FIELDS 2 a b",
        "HGETEX key PERSIST| fields",
        "HGETEX key EXAT 4102444803|-1 fields",
        "HGETEX key EX|PXAT 0 FIELDS 1 el",
        "HSETEX key FNX|FXX|| KEEPTTL| entries",
        "HSETEX key FNX|FXX|| EXAT 4102444804|4102444805|1 entries",
        "HSETEX key FNX|KEEPTTL|x| FXX|KEEPTTL| FIELDS index pairs",
        "HGETALL|HLEN key",
        "HSCAN key 0 COUNT 1000 NOVALUES|",
        "COPY key key REPLACE|",
        "RENAMENX key key",
    ],
}];

/// The commands that Redis 8.8 has added for strings and sorted sets. The digests are those of `x` and of no string.
pub const OF_REDIS_8: &[Type] = &[
    Type {
        name: "string",
        commands: &[
            "SET key x|el|int|float|inf",
            "SET key x|el|int IFEQ|IFNE x|el XX|NX|||| GET| KEEPTTL|",
            "SET key x|int IFDEQ|IFDNE eaf06c6480b2cd11|EAF06C6480B2CD11|0000000000000000|abc EXAT 4102444800",
            "SET key el NX|IFEQ|IFNE x|XX| IFEQ|IFNE x|el|",
            "DIGEST|PEXPIRETIME|GET key",
            "DELEX key IFEQ|IFNE|IFDEQ|IFDNE|x| x|el|eaf06c6480b2cd11|",
            "MSETEX 2 key int key el NX|XX|| KEEPTTL|GET||",
            "MSETEX 0|1|3|x key x key int",
            "INCREX key SATURATE| PERSIST|ENX||",
            "INCREX key BYINT int LBOUND int SATURATE|",
            "INCREX key BYINT int|el UBOUND int|el SATURATE| EXAT 4102444801|4102444802|1|0 ENX|",
            "INCREX key BYFLOAT float|0.1|inf|x LBOUND float|-inf UBOUND float|inf|el SATURATE| PERSIST|",
            "INCREX key BYINT|BYFLOAT|UBOUND|PERSIST|ENX 5| SATURATE|ENX|LBOUND|BYINT|PERSIST 3||",
            "BITOP DIFF|DIFF1|ANDOR|ONE key key key| key|",
            "SETRANGE key 0|3|40000 el",
            "HOTKEYS START METRICS|x 1|2|3 CPU|NET|x CPU|NET| COUNT|DURATION|SAMPLE|SLOTS|x 0|-1|x",
            "HOTKEYS START METRICS 1 NET COUNT 64 ; HOTKEYS START x ; HOTKEYS RESET|STOP ; HOTKEYS STOP ; HOTKEYS RESET ; \
             HOTKEYS GET",
            "BITCOUNT key 0|-1|-9|x 1|-2|-20|x| BIT|BYTE|bits|| x|||||",
            "BITPOS key 0|1|2 0|-1|x 1|-2|x| BIT|BYTE|bits|| x|||||",
        ],
    },
    Type {
        name: "zset",
        commands: &[
            "ZADD key float el float el float el",
            "ZUNION|ZINTER 2 key key AGGREGATE COUNT WITHSCORES",
            "ZUNIONSTORE|ZINTERSTORE key 2 key key WEIGHTS 1|0.25|inf 3|-inf AGGREGATE COUNT",
        ],
    },
];

/// The commands that Redis 8.8 has added for streams. Commands that `;` joins run one after the other.
pub const GROUPS: &[Type] = &[Type {
    name: "groups",
    commands: &[
        "XGROUP CREATE key g|h 0|$ MKSTREAM",
        "XADD key 1-* f el",
        "XADD key 1-* f el",
        "XADD key KEEPREF|DELREF|ACKED| 1-* f el",
        "XADD key KEEPREF|DELREF|ACKED MAXLEN =|~| 3|8|12 1-* f el",
        "XTRIM key MAXLEN =|~| 0|2|6|9 KEEPREF|DELREF|ACKED|ACKED",
        "XTRIM key ACKED|DELREF MAXLEN ~ 0|4 LIMIT 3|5|8",
        "XTRIM key ACKED|DELREF MINID =|~ id ACKED|||||",
        "XREADGROUP GROUP g|h a|b COUNT 1|3|9 STREAMS key >",
        "XREADGROUP GROUP g|h a|b CLAIM 1000000000000 COUNT 1|2|9 NOACK|| STREAMS key >",
        "XCLAIM key g|h a|b 0 id TIME time JUSTID",
        "XCLAIM key g|h a|b 0 id TIME time JUSTID",
        "XACK key g|h id id id id id id",
        "XACKDEL key g|h KEEPREF|DELREF|ACKED|ACKED| ids",
        "XDELEX key KEEPREF|DELREF|ACKED|ACKED| ids ACKED||||",
        "XDELEX key IDS|x index id id|x",
        "XRANGE key - +",
        "XLEN key ; DEL key|x|x|x",
        // The first XAUTOCLAIM drops deleted entries from the pending list; the last one claims the entries that XNACK
        // has released.
        "XAUTOCLAIM groups:0 g a 9000000000000 0 ; XNACK groups:0 g SILENT|FAIL|FATAL|x ids FORCE| ; \
         XPENDING groups:0 g ; XAUTOCLAIM groups:0 g b 1000000000000 0 JUSTID|",
    ],
}];

/// The idempotent producers of Redis 8.6. The streams begin in the far future, so that `*` does not depend on the clock
/// and no record expires.
pub const PRODUCERS: &[Type] = &[Type {
    name: "produced",
    commands: &[
        "XADD key 9000000000000-* f el",
        "XADD key NOMKSTREAM IDMP p|q|el a|b|c|d|el * f el",
        "XADD key NOMKSTREAM IDMP p|q a|b|c|d MAXLEN 0|3|9 KEEPREF|DELREF|| * f el",
        "XADD key NOMKSTREAM IDMPAUTO p|q * f|g x|y f|g x|y",
        "XADD key NOMKSTREAM IDMPAUTO p|el * pairs",
        "XADD key NOMKSTREAM IDMP|IDMPAUTO p IDMP|IDMPAUTO|a p|*|5-* a|* *|5-1|f x|",
        "XIDMPRECORD key r a|b 9000000000000-0|9000000000000-1|9000000000000-9|x",
        "XCFGSET key IDMP-MAXSIZE 2|3|100|100|0|10001|x IDMP-DURATION|IDMP-MAXSIZE|x 100|500|0|",
        "XLEN key ; DEL key|x|x|x|x",
        "COPY key key REPLACE|",
        "XRANGE key - +",
    ],
}];

/// The commands that Valkey 9.1 has added.
pub const OF_VALKEY_9: &[Type] = &[
    Type {
        name: "string",
        commands: &[
            "SET key x|el|int",
            "SET key x|el IFEQ x|el GET| KEEPTTL|",
            "SET key x IFEQ x|int EXAT 4102444800",
            "DELIFEQ key x|el",
            "MSETEX 2 key x key el NX|XX|| EXAT|PXAT 4102444801000|4102444802000",
            "MSETEX 1 key int NX|XX| KEEPTTL|",
        ],
    },
    Type { name: "hash", commands: &["HSETEX key NX|XX| FNX|FXX| entries", "HGETALL|DEL key"] },
    Type {
        name: "places",
        commands: &[
            "GEOADD key point el point el point el",
            "ZSCAN key 0 COUNT 1000 NOSCORES",
            "GEOSEARCH key BYPOLYGON 3|3|3|2|4|x point point point ASC|DESC| WITHDIST|",
            "GEOSEARCH key BYPOLYGON 5 point point point point point COUNT 3 WITHHASH|",
            "GEOSEARCHSTORE key key BYPOLYGON 4 point point point point",
        ],
    },
];

/// LCS, on strings that fill none, one or several machine words of its table.
pub const SUBSEQUENCES: &[Type] = &[Type {
    name: "string",
    commands: &[
        "SET key text|text|el",
        "LCS key key LEN|IDX||",
        "LCS key key IDX MINMATCHLEN index WITHMATCHLEN|",
        "DEL key|x|x",
    ],
}];

/// The filters of CLIENT LIST and CLIENT KILL. Each call has one for a name, so that it can select only the caller.
pub const FILTERS: &[Type] = &[Type {
    name: "none",
    commands: &[
        "CLIENT SETNAME a|b",
        "CLIENT SETINFO LIB-NAME|LIB-VER a|b",
        "CLIENT NO-EVICT|NO-TOUCH on|off",
        "CLIENT LIST NAME a|b LIB-NAME|LIB-VER|NOT-LIB-NAME|NOT-LIB-VER|NOT-NAME a|b",
        "CLIENT LIST NAME a|b FLAGS|NOT-FLAGS N|U|e|T|eT|UP",
        "CLIENT LIST NAME a|b TYPE|NOT-TYPE normal|pubsub|replica DB|NOT-DB 0|1",
        "CLIENT LIST NAME a|b USER|NOT-USER default SKIPME yes|no",
        "CLIENT LIST NAME a|b CAPA|NOT-CAPA r",
        "CLIENT LIST|KILL NAME a|b MAXAGE|IDLE 100000 SKIPME no",
        "CLIENT KILL NAME a|b",
    ],
}];

/// The rules of users.
pub const USERS: &[Type] = &[Type {
    name: "none",
    commands: &[
        "ACL SETUSER a|b on|off|reset|nopass|>x|<x ~a*|%R~b|allkeys|resetkeys| &c|resetchannels|allchannels|",
        "ACL SETUSER a|b +get|-get|+@read|-@all|+config|+nothing|(+set)|clearselectors",
        "ACL DELUSER a|b",
        "ACL DRYRUN a|b GET a1|b|c",
        "ACL LIST|USERS",
    ],
}];

/// The number of keys of each type.
const KEYS: u64 = 5;

fn key(dice: &mut Dice, of: &str, types: &[Type]) -> Vec<u8> {
    // Pick a key of another type now and then: the type error is part of a command's behaviour.
    let of = if of == "any" || dice.one_in(30) { dice.pick(types).name } else { of };
    format!("{of}:{}", dice.below(KEYS)).into_bytes()
}

fn int(dice: &mut Dice) -> Vec<u8> {
    let number = match dice.below(10) {
        0 => dice.pick(&[i64::MAX, i64::MIN, 1 << 31, -32769, 128, 4096]),
        1..4 => dice.random_range(-1000..1000),
        _ => dice.random_range(0..12),
    };
    number.to_string().into_bytes()
}

fn id(dice: &mut Dice) -> Vec<u8> {
    format!("1-{}", dice.below(16)).into_bytes()
}

fn element(dice: &mut Dice) -> Vec<u8> {
    match dice.below(12) {
        0 => dice.pick(&[&b""[..], b"-0", b"007", b"\xff\r\n\x00", b" 1", b"1e3"]).to_vec(),
        1 => vec![b'x'; dice.pick(&[19, 21, 63, 64, 65, 300, 5000])],
        2..6 => int(dice),
        _ => vec![dice.random_range(b'a'..=b'p')],
    }
}

/// The commands of a template of one of `types`, with all placeholders filled in.
pub fn commands(dice: &mut Dice, types: &[Type]) -> Vec<Words> {
    let Type { name, commands } = dice.pick(types);
    let mut words = Vec::new();
    for choices in dice.pick(commands).split(' ') {
        let (word, some) = (dice.pick(&choices.split('|').collect::<Vec<_>>()), 1 + dice.below(4));
        if matches!(word, "fields" | "entries") {
            words.extend(["FIELDS".into(), some.to_string().into_bytes()]);
        }
        match word {
            "" => {}
            "key" => words.push(key(dice, name, types)),
            "any" => words.push(key(dice, "any", types)),
            "el" => words.push(element(dice)),
            "els" | "fields" => words.extend((0..some).map(|_| element(dice))),
            "pairs" | "entries" => words.extend((0..2 * some).map(|_| element(dice))),
            "id" => words.push(id(dice)),
            "ids" => words.extend(
                ["IDS".into(), some.to_string().into_bytes()].into_iter().chain((0..some).map(|_| id(dice))),
            ),
            "time" => words.push(dice.random_range(1..1_000_000_000).to_string().into_bytes()),
            "point" => words.extend(
                [10.0, 50.0].map(|from| dice.random_range(from..from + 3.0_f64).to_string().into_bytes()),
            ),
            "text" => words.push((0..dice.below(201)).map(|_| dice.random_range(b'a'..=b'd')).collect()),
            "int" => words.push(int(dice)),
            "index" => words.push(dice.random_range(-8..9).to_string().into_bytes()),
            // Quarters have a short form, which every version of Redis prints alike.
            "float" => words.push((f64::from(dice.random_range(-40..80)) / 4.0).to_string().into_bytes()),
            word => words.push(word.into()),
        }
    }
    words.split(|word| word == b";").map(<[_]>::to_vec).collect()
}
