//! Commands that can answer with more than they were sent, under each limit.

use std::collections::BTreeSet;

use redoubt_wire::quoting::split;
use redoubt_wire::resp::reply::{Protocol, Reply};

use super::LEAST_BYTES;
use crate::commands::COMMANDS;
use crate::commands::spec::Flags;
use crate::request::Output;
use crate::session::ClientId;
use crate::testing::Harness;

const LIMIT: usize = 2000;

/// A call of each command that returns what is stored. `@` stands for a long text, which `filled` has stored.
const READS: &str = "GET k; GETDEL k; GETEX k; GETRANGE k 0 -1; SUBSTR k 0 -1; GETSET k v; SET k v GET; MGET k k; DUMP k;
    LCS short short; KEYS *; SCAN 0 COUNT 100; SORT l ALPHA; SORT_RO l BY nosort GET # GET #;
    HGET h @; HMGET h @ @; HGETALL h; HKEYS h; HVALS h; HRANDFIELD h -99999; HSCAN h 0; HGETDEL h FIELDS 1 @;
    HGETEX h FIELDS 1 @; LINDEX l 0; LRANGE l 0 -1; LPOP l; RPOP l 2; BLPOP l 0; BRPOP l 0; LMPOP 1 l LEFT; BLMPOP 0 1 l LEFT;
    LMOVE l l LEFT LEFT; BLMOVE l l LEFT LEFT 0; RPOPLPUSH l l; BRPOPLPUSH l l 0; LPOS ones 1 COUNT 0;
    SMEMBERS s; SPOP s; SRANDMEMBER s -99999; SSCAN s 0; SUNION s s; SINTER s s; SDIFF s none;
    ZRANGE z 0 -1; ZREVRANGE z 0 -1; ZRANGEBYSCORE z -inf inf; ZREVRANGEBYSCORE z inf -inf; ZRANGEBYLEX z - +;
    ZREVRANGEBYLEX z + -; ZPOPMIN z; ZPOPMAX z; BZPOPMIN z 0; BZPOPMAX z 0; ZMPOP 1 z MIN; BZMPOP 0 1 z MIN;
    ZRANDMEMBER z -99999; ZSCAN z 0; ZUNION 1 z; ZINTER 1 z; ZDIFF 1 z; GEOSEARCH z FROMLONLAT 1 1 BYRADIUS 9 km;
    GEORADIUS z 1 1 9 km; GEORADIUS_RO z 1 1 9 km; GEORADIUSBYMEMBER z @ 9 km; GEORADIUSBYMEMBER_RO z @ 9 km;
    XRANGE x - +; XREVRANGE x + -; XREAD STREAMS x x 0 0; XREADGROUP GROUP g @ STREAMS x 0; XPENDING x g;
    XCLAIM x g other 0 1-1; XAUTOCLAIM x g other 0 0; XINFO STREAM x FULL; XINFO CONSUMERS x g; XINFO GROUPS x;
    EVAL \"return redis.call('get', 'k')\" 0; EVAL_RO \"return {err = string.rep('e', 3000)}\" 0;
    EVAL \"error(string.rep('e', 3000))\" 0; FCALL long 0; FCALL_RO long 0; FUNCTION LIST WITHCODE; FUNCTION DUMP;
    COMMAND; COMMAND DOCS; COMMAND LIST; COMMAND INFO set set set set set set set set; INFO everything; ACL CAT slow";

/// The other commands that only read. Each answers with a few numbers for each of its arguments.
const SHORT_READS: &str = "bitcount bitfield_ro bitpos dbsize digest exists expiretime geodist geohash geopos getbit hexists
    hexpiretime hlen hpexpiretime hpttl hstrlen httl llen lolwut memory|usage object|encoding object|freq object|idletime
    object|refcount pexpiretime pfcount pttl scard sintercard sismember smismember strlen touch ttl type xlen zcard zcount
    zintercard zlexcount zmscore zrank zrevrank zscore";

/// These write their replies as others in `READS` do, but need a cluster, a loaded script, or luck.
const READ_LIKE_OTHERS: &str = "clusterscan evalsha_ro randomkey";

/// A text that does not compress.
fn long() -> String {
    (0..1000u64).map(|n| format!("{:04x}", (n * n * n).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48)).collect()
}

fn filled() -> Harness {
    let mut h = Harness::new();
    let library = "#!lua name=lib\\nredis.register_function{function_name = 'long', flags = {'no-writes'}, \
                   callback = function() return '@' end}";
    let lines = format!(
        "SET k @; SET @ v; SET short {}; HSET h @ @; RPUSH l @ @; RPUSH ones{}; SADD s @; GEOADD z 1 1 @; XADD x 1-1 f @; \
         XGROUP CREATE x g 0; XGROUP CREATE x @ 0; XREADGROUP GROUP g @ STREAMS x >; FUNCTION LOAD \"{library}\"",
        "s".repeat(LIMIT),
        " 1".repeat(1000)
    );
    for line in lines.split(';') {
        let reply = h.run(&line.replace('@', &long()));
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    h
}

/// Runs a command, and returns its reply and the memory that this has taken.
fn run(h: &mut Harness, line: &str) -> (Vec<u8>, usize) {
    let words = split(line.as_bytes()).unwrap();
    let mut reply = Reply::new(Protocol::Resp2);
    let mut batch = h.engine.begin(h.client, h.now_ms).unwrap();
    batch.execute(&Vec::from_iter(words.iter().map(Vec::as_slice)), &mut reply);
    let capacity = reply.buf.capacity();
    (reply.buf, capacity)
}

fn closed(h: &mut Harness) -> Vec<ClientId> {
    let client = |output| if let Output::Close { client, .. } = output { Some(client) } else { None };
    h.engine.take_outputs().into_iter().filter_map(client).collect()
}

/// A node whose data fill its `maxmemory`, with a value of a megabyte at `k`.
fn full() -> Harness {
    let mut h = Harness::new();
    h.run("SETRANGE k 999999 x");
    h.run("CONFIG SET maxmemory 20000000");
    h.engine.driver.memory_used = || 20_000_000;
    h
}

#[test]
fn each_command_that_returns_what_is_stored_stops_at_the_limit() {
    for line in READS.split(';').map(str::trim) {
        let mut h = filled();
        h.run(&format!("CONFIG SET client-output-buffer-limit \"normal {LIMIT} 0 0\""));
        // In a transaction no command leaves its work to the driver.
        h.run("MULTI");
        (0..10).for_each(|_| assert_eq!(h.run(&line.replace('@', &long())), "+QUEUED\r\n", "{line}"));
        h.run("SET last 1");
        let (reply, memory) = run(&mut h, "EXEC");
        assert!(reply.is_empty() && memory <= 3 * LIMIT, "{line}: {} bytes in {memory}", reply.len());
        assert_eq!(closed(&mut h), [h.client], "{line}");
        assert_eq!(h.engine.figures.stats.closed_for_output, 1, "{line}");
        let other = h.connect();
        assert_eq!(h.run_as(other, "EXISTS last"), ":1\r\n", "{line}: a transaction runs to its end");
    }
}

#[test]
fn no_command_that_reads_is_left_untried() {
    let mut known: BTreeSet<&str> =
        [SHORT_READS, READ_LIKE_OTHERS].iter().flat_map(|names| names.split_whitespace()).collect();
    for line in READS.split(';') {
        let words: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        known.insert(&COMMANDS.resolve(&words).unwrap().full_name);
    }
    let reads = COMMANDS.rows().iter().filter(|row| row.has(Flags::READONLY));
    let untried: Vec<&str> = reads.map(|row| &*row.full_name).filter(|name| !known.contains(name)).collect();
    assert!(untried.is_empty(), "{untried:?}");
}

#[test]
fn the_room_of_a_reply_follows_the_memory_that_is_left() {
    let mget = format!("MGET{}", " k".repeat(10));
    let mut h = full();
    let (reply, memory) = run(&mut h, &mget);
    assert!(reply.is_empty() && memory <= 2 * LEAST_BYTES, "{memory}");
    assert_eq!((closed(&mut h), h.engine.figures.stats.evicted_clients), (vec![h.client], 1));
    let ways: [fn(&mut Harness); 4] = [
        |h| h.engine.driver.memory_used = || 1_000_000,
        |h| drop(h.run("CLIENT NO-EVICT on")),
        |h| drop(h.run("CONFIG SET maxmemory-clients 0")),
        |h| drop(h.run("CONFIG SET maxmemory-clients 11mb")),
    ];
    for make_room in ways {
        let mut h = full();
        make_room(&mut h);
        assert!(run(&mut h, &mget).0.len() > 10_000_000 && closed(&mut h).is_empty());
    }
}

#[test]
fn a_reply_that_nobody_gets_closes_nobody() {
    let mut h = full();
    h.run("CLIENT REPLY SKIP");
    assert_eq!(h.run(&format!("MGET{}", " k".repeat(100))), "");
    assert_eq!((h.run("PING"), closed(&mut h)), ("+PONG\r\n".into(), vec![]));
}

#[test]
fn the_reply_to_a_blocked_client_has_a_limit_too() {
    let mut h = full();
    let waiting = h.connect();
    h.run_as(waiting, &format!("XREAD BLOCK 0 STREAMS{}{}", " x".repeat(100), " $".repeat(100)));
    assert_eq!(
        h.run("EVAL \"return redis.call('xadd', 'x', '1-1', 'f', redis.call('get', 'k'))\" 0"),
        "$3\r\n1-1\r\n"
    );
    assert_eq!(closed(&mut h), [waiting]);
}

#[test]
fn a_command_of_a_script_stops_at_the_memory_limit_of_lua() {
    let mut h = full();
    h.run("CONFIG SET lua-memory-limit 4mb");
    // The whole reply would take 7 GB.
    let reply = h.run(
        "EVAL \"local t = {} for i = 1, 7000 do t[i] = 'k' end return #redis.call('mget', unpack(t))\" 0",
    );
    assert!(reply.contains("not enough memory"), "{reply}");
    assert_eq!(h.run("EVAL \"return #redis.call('get', 'k')\" 0"), ":1000000\r\n");
}

#[test]
fn the_receivers_of_more_messages_than_there_is_room_for_are_closed() {
    let mut h = full();
    let (many, other) = (h.connect(), h.connect());
    h.run_as(
        many,
        &format!("PSUBSCRIBE{}", String::from_iter((1..100).map(|n| format!(" c{}", "*".repeat(n))))),
    );
    h.run_as(other, "SUBSCRIBE other");
    assert_eq!(h.run("EVAL \"return redis.call('publish', 'c', redis.call('get', 'k'))\" 0"), ":99\r\n");
    assert!(h.engine.output_bytes() <= 3 * LEAST_BYTES);
    assert_eq!(closed(&mut h), [many]);
    h.run("PUBLISH other next");
    assert_eq!(h.mail().len(), 1);
}

#[test]
fn working_copies_beyond_the_room_are_refused_before_anything_changes() {
    let mut h = full();
    h.run(&format!("RPUSH l{}", " k".repeat(100)));
    h.run("SETRANGE a 10000 x");
    h.run(&format!("SET b {}", "x".repeat(10_000)));
    let bitop = format!("BITOP OR to{}", " b".repeat(1000));
    for line in ["SORT l BY * ALPHA", "SORT l BY nosort GET * STORE to", "LCS a a", &bitop] {
        assert!(h.run(line).starts_with("-OOM The command needs more than"), "{line:.30}");
    }
    assert_eq!((h.run("EXISTS to"), closed(&mut h)), (":0\r\n".into(), vec![]));
}

#[test]
fn tables_that_contain_each_other_twice_count_as_often_as_they_are_written() {
    let mut h = Harness::new();
    h.run("CONFIG SET lua-memory-limit 4mb");
    for result in ["t", "cjson.encode(t)", "cmsgpack.pack(t)"] {
        // At this depth the text alone would fit into the limit.
        let script = |depth| {
            format!("EVAL \"local t = {{}} for i = 1, {depth} do t = {{t, t}} end return {result}\" 0")
        };
        assert!(!h.run(&script(10)).starts_with('-'), "{result}");
        assert!(h.run(&script(15)).contains("not enough memory"), "{result}");
    }
}
