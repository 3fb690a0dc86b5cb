//! Every write command in a peer's COMMAND LIST reaches a node that follows the peer, with equal data after each.

use std::collections::BTreeSet;

use redoubt_wire::quoting::split;

use crate::server::Program::{self, Ours, Redis8, Valkey9};
use crate::server::Server;
use crate::twins::contents;

/// Calls of the write commands that both peers have, each of which changes data. `@port` is that of another server,
/// `@key` the payload of the key `l`, and `@functions` that of the libraries. A key's name tells [`contents`] to
/// compare the expiry of fields, or pending entries.
const COMMON: &str = r##"
    SET s 1; SETNX s2 a; SETEX s3 9000 b; PSETEX s4 9000000 c; MSET a 1 b 2; MSETNX c 3 d 4; MSETEX 2 e 5 f 6 EX 9000
    APPEND s 0; SETRANGE s2 3 x; GETSET s2 y; GETEX s2 EX 9000; GETDEL s4; SET s2 z IFEQ y KEEPTTL
    INCR s; DECR s; INCRBY s 7; DECRBY s 2; INCRBYFLOAT s 0.1
    SETBIT bits 77 1; BITFIELD bits INCRBY u8 8 3; BITOP XOR bits2 bits s
    PFADD p a b c; PFCOUNT p; PFMERGE p2 p; PFDEBUG TODENSE p
    EXPIRE a 9000; PEXPIRE b 9000000; EXPIREAT c 4102444800; PEXPIREAT d 4102444800001; PERSIST a
    RENAME a a2; RENAMENX b b2; COPY c c2; COPY c c DB 1; MOVE d 1; DEL e; UNLINK f
    RPUSH l 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16; LPUSH l 0; LPUSHX l -1; RPUSHX l 17; LINSERT l AFTER 8 8; LSET l 0 -2
    LREM l 1 8; LTRIM l 0 -2; LPOP l; RPOP l 2; LMPOP 1 l LEFT; LMOVE l l2 LEFT RIGHT; RPOPLPUSH l l2
    BLPOP l 0; BRPOP l 0; BLMPOP 0 1 l RIGHT COUNT 2; BLMOVE l l2 LEFT LEFT 0; BRPOPLPUSH l l2 0; SORT l DESC STORE l3
    RESTORE l4 9000000 @key; RESTORE-ASKING l5 0 @key; MIGRATE 127.0.0.1 @port l5 0 50000
    SADD t a b c d e f; SREM t a; SPOP t 2; SADD t g; SMOVE t t2 g; SUNIONSTORE t3 t t2; SINTERSTORE t4 t t3; SDIFFSTORE t5 t3 t
    HSET expiring a 1 b 2 c 3 d 4 e 5 f 6; HMSET expiring g 7; HSETNX expiring h 8; HDEL expiring h
    HEXPIRE expiring 9000 FIELDS 1 a; HPEXPIRE expiring 9000000 FIELDS 1 b; HEXPIREAT expiring 4102444800 FIELDS 1 c
    HPEXPIREAT expiring 4102444800001 FIELDS 1 d; HPERSIST expiring FIELDS 1 d; HINCRBY expiring a 2; HINCRBYFLOAT expiring b 0.5
    HGETEX expiring EX 9000 FIELDS 1 e; HSETEX expiring EX 9000 FIELDS 1 i 9; HGETDEL expiring FIELDS 1 f; DEL expiring
    ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i 10 j 11 k 12 l 13 m; ZINCRBY z 0.5 a; ZREM z b; ZPOPMIN z; ZPOPMAX z
    BZPOPMIN z 0; BZPOPMAX z 0; ZMPOP 1 z MIN; BZMPOP 0 1 z MAX; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 6 6
    ZADD lex 0 a 0 b 0 g; ZREMRANGEBYLEX lex [a [a; ZRANGESTORE z2 z 0 1; ZUNIONSTORE z3 2 z lex; ZINTERSTORE z4 2 z lex
    ZDIFFSTORE z5 2 z lex
    GEOADD geo 13.3 38.1 a 15.0 37.5 b; GEORADIUS geo 15 37 200 km STORE geo2; GEORADIUSBYMEMBER geo a 200 km STORE geo3
    GEOSEARCHSTORE geo4 geo FROMMEMBER a BYBOX 400 400 km
    XGROUP CREATE groups g 0 MKSTREAM; XADD groups 1-1 a 1; XADD groups 1-2 a 2; XADD groups 1-3 a 3; XADD groups 1-4 a 4
    XADD groups 1-5 a 5; XADD groups 1-6 a 6; XADD groups 1-7 a 7; XADD groups * a 8; XGROUP CREATECONSUMER groups g ann
    XREADGROUP GROUP g bob COUNT 7 STREAMS groups >; XACK groups g 1-1; XCLAIM groups g ann 0 1-2
    XAUTOCLAIM groups g cy 0 1-3 COUNT 1; XGROUP DELCONSUMER groups g cy; XDEL groups 1-3; XTRIM groups MINID 1-2
    XGROUP CREATE groups h $; XGROUP SETID groups h 1-2; XGROUP DESTROY groups h; XSETID groups 9000000000000-0
    EVAL "redis.call('incr', KEYS[1]) redis.call('spop', KEYS[2])" 2 n t
    FUNCTION LOAD "#!lua name=lib\nredis.register_function('up', function(keys) redis.call('incr', keys[1]) end)"
    FCALL up 1 n; FUNCTION RESTORE @functions REPLACE; FUNCTION DELETE lib; FUNCTION FLUSH
"##;

/// The entries of `produced` lie in the future, since each server forgets old records by its own timer.
const OF_REDIS: &str = "
    DELEX s2 IFEQ z; INCREX n BYINT 5 UBOUND 100 EX 9000; XNACK groups g FAIL IDS 1 1-4; XCLAIM groups g ann 0 1-4
    XACKDEL groups g IDS 1 1-5; XDELEX groups DELREF IDS 1 1-6
    XADD produced 4102444800000-1 a 1; XCFGSET produced IDMP-MAXSIZE 5; XADD produced IDMP p m * a 2
    XADD produced IDMP p m * a 2; XADD produced IDMPAUTO q * a 3; XIDMPRECORD produced r m 4102444800000-1
";
const OF_VALKEY: &str = "DELIFEQ s2 z";
const LAST: &str = "SWAPDB 0 1; FLUSHDB; FLUSHALL";

/// The commands on arrays, which a node refuses, and those that need a cluster, which `tests/cluster/peer_migrations.rs`
/// has. The commands on vector sets are not in the category `write`.
fn is_left_out(name: &str) -> bool {
    name.starts_with("ar") || ["trimslots", "cluster|flushslot"].contains(&name)
}

fn follow_all_writes(peer: Program, own: &str) {
    let mut master = Server::start(peer, &["--repl-diskless-sync-delay", "0"], None);
    let (mut node, other) = (master.start_replica(Ours), Server::start(peer, &[], None));
    let (port, mut called) = (other.open_port(), BTreeSet::new());
    let lines = [COMMON, own, LAST].into_iter().flat_map(|text| text.split([';', '\n'])).map(str::trim);
    for line in lines.filter(|line| !line.is_empty()) {
        let mut words = split(line.as_bytes()).expect("balanced quotes");
        for word in &mut words {
            match &word[..] {
                b"@port" => *word = port.clone().into_bytes(),
                b"@key" => *word = master.bytes("DUMP l", &[]),
                b"@functions" => *word = master.bytes("FUNCTION DUMP", &[]),
                _ => {}
            }
        }
        let offset =
            |master: &mut Server| master.run("ROLE", &[]).as_slice().expect("a role")[1].as_integer();
        let (before, reply) = (offset(&mut master), master.client.ask(words.clone()));
        assert!(reply[0] != b'-' && offset(&mut master) > before, "{line}: {}", reply.escape_ascii());
        assert_eq!(master.run("WAIT 1 50000", &[]).as_integer(), Some(1), "{line}");
        let [theirs, ours] = [&mut master, &mut node].map(|server| {
            // Valkey's digest leaves out that fields expire, so it differs from a node's while any does.
            if peer == Valkey9 && line.starts_with('H') {
                let questions =
                    ["HMGET expiring a b c d e f g h i", "HPEXPIRETIME expiring FIELDS 7 a b c d e f i"];
                return format!("{:?}", questions.map(|question| server.run(question, &[])));
            }
            let keys = server.sorted("KEYS *", &[]).into_iter().filter(|key| words.contains(key));
            let named: Vec<String> = keys.map(|key| contents(server, &key)).collect();
            format!("{named:?} {} {:?}", server.digest(), server.run("FUNCTION LIST WITHCODE", &[]))
        });
        assert_eq!(theirs, ours, "{line}");
        let names: Vec<String> = line.to_lowercase().split(' ').take(2).map(String::from).collect();
        called.extend([names[0].clone(), names.join("|")]);
    }
    assert!(String::from_utf8_lossy(&node.bytes("INFO stats", &[])).contains("unexpected_error_replies:0\r"));
    let listed = master.sorted("COMMAND LIST FILTERBY ACLCAT write", &[]);
    let listed = listed.into_iter().map(|name| String::from_utf8(name).expect("a name"));
    let missed: Vec<String> = listed.filter(|name| !called.contains(name) && !is_left_out(name)).collect();
    assert!(missed.is_empty(), "no line calls {missed:?}");
}

#[test]
fn with_peers_every_write_command_of_redis_8_reaches_a_node() {
    follow_all_writes(Redis8, OF_REDIS);
}

#[test]
fn with_peers_every_write_command_of_valkey_9_reaches_a_node() {
    follow_all_writes(Valkey9, OF_VALKEY);
}
