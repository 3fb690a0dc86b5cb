//! The requests that `bench speed` knows, each with the data that it needs.
//!
//! The requests are redis-benchmark's where that has them: strings under random keys, and one large key for each kind
//! of collection.

/// A kind of request. Its lines are those of a [`Request`](redoubt_harness::loadgen::Request).
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The request's name on the command line and in the report.
    pub name: &'static str,
    /// The request to measure.
    pub line: &'static str,
    /// The request that fills the server beforehand, sent once for each number of the keyspace.
    pub fill: Option<&'static str>,
    /// The key that the request grows or shrinks. It is recreated for each measurement, which ends after as many
    /// requests as the keyspace has numbers.
    pub resizes: Option<&'static str>,
}

const SET: &str = "SET key:# $";
const INCR: &str = "INCR counter:#";
const SADD: &str = "SADD set element:#";
const HSET: &str = "HSET hash element:# $";
const ZADD: &str = "ZADD scores # element:#";

const fn steady(name: &'static str, line: &'static str, fill: &'static str) -> Kind {
    Kind { name, line, fill: Some(fill), resizes: None }
}

/// All kinds of request.
pub static KINDS: [Kind; 14] = [
    steady("SET", SET, SET),
    steady("GET", "GET key:#", SET),
    steady("INCR", INCR, INCR),
    Kind { name: "LPUSH", line: "LPUSH queue $", fill: None, resizes: Some("queue") },
    Kind { name: "RPOP", line: "RPOP queue", fill: Some("LPUSH queue $"), resizes: Some("queue") },
    steady("SADD", SADD, SADD),
    steady("HSET", HSET, HSET),
    steady("ZADD", ZADD, ZADD),
    steady("ZRANGEBYSCORE", "ZRANGEBYSCORE scores # +inf LIMIT 0 10", ZADD),
    steady("LRANGE", "LRANGE list 0 99", "RPUSH list element:#"),
    Kind { name: "XADD", line: "XADD stream * field $", fill: None, resizes: Some("stream") },
    steady(
        "MSET",
        "MSET key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $",
        SET,
    ),
    steady("EVAL", "EVAL redis.call('set',KEYS[1],ARGV[1]);return(redis.call('get',KEYS[1])) 1 key:# $", SET),
    // PING shows the least that a server can spend on a command.
    Kind { name: "PING", line: "PING", fill: None, resizes: None },
];
