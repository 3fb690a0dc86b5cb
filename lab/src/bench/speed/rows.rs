//! The rows of everyday work: what applications commonly ask of a server, each with its data and its other clients.
//!
//! Every row has many keys and `maxmemory` set. Lines are those of a [`Request`](redoubt_harness::loadgen::Request).

/// One kind of everyday work.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// The row's name on the command line and in the report.
    pub name: &'static str,
    /// The requests to measure.
    pub line: &'static str,
    /// The copies of `line` in one packet.
    pub pipeline: usize,
    /// The requests that fill the server beforehand. Each is sent once for each key, and for each digit if it has `?`.
    pub fill: &'static [&'static str],
    /// The number of keys.
    pub keys: u64,
    /// The size of a value in bytes.
    pub value_size: usize,
    /// Few keys get most of the requests.
    pub is_skewed: bool,
    /// Directives that come after [`DIRECTIVES`].
    pub directives: &'static [&'static str],
    /// The server's other clients.
    pub company: Company,
    /// The row is measured over TLS.
    pub has_tls: bool,
}

/// The clients of a server besides those whose requests are counted. Serving them is part of a request's cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Company {
    /// The server has no other clients.
    Nobody,
    /// A replica of the server's own kind follows it.
    Replica,
    /// This many clients subscribe to [`CHANNEL`].
    Subscribers(usize),
    /// Four in five of the connections wait in BRPOP on [`QUEUE`], and only the others send the row's requests.
    Workers,
}

/// The channel that subscribers listen to.
pub const CHANNEL: &str = "news";
/// The list that workers take their jobs from.
pub const QUEUE: &str = "jobs";

/// The directives of every row: a cache whose limit is not reached.
pub const DIRECTIVES: [&str; 3] =
    ["maxmemory 4gb", "maxmemory-policy allkeys-lru", "repl-diskless-sync-delay 0"];

const GET: &str = "GET key:#";
const SET: &str = "SET key:# $";
const SET_EX: &str = "SET key:# $ EX 3600";
const HSET: &str = "HSET hash:# field:? $16";
const SADD: &str = "SADD set:# member:?";
const ZADD: &str = "ZADD scores:# # member:?";
const XADD: &str = "XADD events:# MAXLEN ~ 100 * field $16";

const fn row(name: &'static str, line: &'static str, pipeline: usize, fill: &'static [&'static str]) -> Row {
    Row {
        name,
        line,
        pipeline,
        fill,
        keys: 200_000,
        value_size: 100,
        is_skewed: false,
        directives: &[],
        company: Company::Nobody,
        has_tls: false,
    }
}

/// All rows. Those over TLS come last, since a process that has begun to use TLS keeps to it.
pub static ROWS: [Row; 26] = [
    row("get", GET, 1, &[SET]),
    row("set-ex", SET_EX, 1, &[SET_EX]),
    row("set-ex-16", SET_EX, 16, &[SET_EX]),
    Row { is_skewed: true, ..row("skewed-16", "GET key:# | GET key:# | GET key:# | SET key:# $", 4, &[SET]) },
    Row { keys: 100_000_000, directives: &["maxmemory 16mb"], ..row("evict-16", SET, 16, &[]) },
    Row { keys: 2_000, value_size: 32 << 10, ..row("get-32k", GET, 1, &[SET]) },
    Row { keys: 2_000, value_size: 32 << 10, ..row("set-32k", SET, 1, &[SET]) },
    Row { keys: 400, value_size: 256 << 10, ..row("get-256k", GET, 1, &[SET]) },
    Row { keys: 400, value_size: 256 << 10, ..row("set-256k", SET_EX, 1, &[SET_EX]) },
    Row {
        keys: 10_000,
        ..row(
            "mixed-sizes",
            "GET key:# | GET page:# | SET key:# $ EX 3600 | GET row:# | SET row:# $1500 | GET key:#",
            1,
            &[SET, "SET row:# $1500", "SET page:# $8000"],
        )
    },
    Row { keys: 20_000, ..row("hset-16", HSET, 16, &[HSET]) },
    Row { keys: 20_000, ..row("hgetall-16", "HGETALL hash:#", 16, &[HSET]) },
    Row { keys: 20_000, ..row("sadd-16", "SADD set:# member:? | SREM set:# member:?", 8, &[SADD]) },
    Row { keys: 20_000, ..row("zadd-16", ZADD, 16, &[ZADD]) },
    Row { keys: 20_000, ..row("lpush-16", "LPUSH list:# $16 | RPOP list:#", 8, &["LPUSH list:# item:?"]) },
    Row { keys: 1_000, ..row("xadd-16", XADD, 16, &[XADD]) },
    Row {
        keys: 20_000,
        ..row(
            "transaction",
            "MULTI | INCR {app}count:# | HSET {app}hash:# field:? $16 | EXPIRE {app}hash:# 3600 | EXEC",
            1,
            &["HSET {app}hash:# field:? $16"],
        )
    },
    row(
        "script",
        "EVAL return(redis.call('incr',KEYS[1])>1)or(redis.call('expire',KEYS[1],60)) 1 limit:#",
        1,
        &[],
    ),
    Row { company: Company::Workers, ..row("job-queue", "LPUSH jobs $", 1, &[]) },
    Row { company: Company::Subscribers(20), ..row("publish", "PUBLISH news $", 1, &[]) },
    Row { company: Company::Subscribers(20), ..row("publish-16", "PUBLISH news $", 16, &[]) },
    Row { company: Company::Replica, ..row("replica", SET, 1, &[SET]) },
    Row { company: Company::Replica, ..row("replica-16", SET, 16, &[SET]) },
    Row {
        directives: &["appendonly yes", "auto-aof-rewrite-percentage 0"],
        ..row("aof-16", SET, 16, &[SET])
    },
    Row { has_tls: true, ..row("tls-get", GET, 1, &[SET]) },
    Row { has_tls: true, ..row("tls-set-16", SET_EX, 16, &[SET_EX]) },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_differ_and_rows_over_tls_come_last() {
        let names: std::collections::BTreeSet<_> = ROWS.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), ROWS.len());
        assert!(ROWS.is_sorted_by_key(|row| row.has_tls));
    }
}
