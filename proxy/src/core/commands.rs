//! The proxy's table of commands: whether one may run twice, and what it does to its connection.
//!
//! A command that is not listed counts as a write, which is never wrong for a command about keys. `tests/proxy/commands.rs` compares
//! the lists with the flags that the nodes report.

/// The effect of a command, which decides whether it may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It changes at most its own connection.
    None,
    /// It may change data. A session tells whether it has run.
    Write,
    /// It changes something that is not in the stream, such as a node's settings.
    Foreign,
}

/// The way in which the proxy treats a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A command whose reply a session keeps.
    Plain,
    /// A command about the node, or DUMP, which may answer late. A session keeps no such reply, so no write may follow it in flight.
    Unkept,
    /// EVAL or EVAL_RO, whose script `scripts.rs` keeps.
    Eval,
    /// EVALSHA or EVALSHA_RO.
    EvalSha,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    /// SCAN or one of its siblings, with the position of its cursor.
    Scan(u8),
    /// A command that waits for keys.
    Blocking(Timeout),
    /// WAIT or WAITAOF.
    Wait,
    /// AUTH, HELLO or RESET.
    Login,
    /// A command that `state.rs` has to know of.
    Setting,
    /// A subscription, or its end.
    Subscription,
    /// A request to be told of moves, or sent on to the master. The proxy agrees, and never has a reason to do either.
    Agreed,
    Quit,
    /// Bytes that are no request.
    Invalid,
    /// After this command, replies can no longer be matched with requests.
    Opaque,
}

/// The argument that limits a command's wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeout {
    SecondsAt(u32),
    MillisecondsAt(u32),
}

impl Kind {
    /// Whether the command is sent only when all before it are answered.
    pub fn goes_alone(self) -> bool {
        use Kind::*;
        matches!(self, Login | Setting | Subscription | Agreed | Quit | Invalid | Opaque)
    }

    /// Whether nothing is sent behind the command until it is answered.
    pub fn goes_last(self) -> bool {
        self.goes_alone() || matches!(self, Kind::Blocking(_) | Kind::Wait)
    }
}

/// The effect that the proxy assumes of a call.
pub fn effect_of(args: &[&[u8]]) -> Effect {
    classify(args).1
}

/// A name in lower case. It is empty if no command has such a long one.
pub(super) struct Name([u8; 24], usize);

impl Name {
    pub fn of(args: &[&[u8]], at: usize) -> Name {
        let mut name = Name([0; 24], 0);
        if let Some(word) = args.get(at).filter(|word| word.len() <= 24) {
            name.0[..word.len()].copy_from_slice(word);
            name.0.make_ascii_lowercase();
            name.1 = word.len();
        }
        name
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

#[rustfmt::skip]
pub(super) fn classify(args: &[&[u8]]) -> (Kind, Effect) {
    let last = args.len().saturating_sub(1) as u32;
    match Name::of(args, 0).bytes() {
        b"get" | b"mget" | b"getrange" | b"substr" | b"strlen" | b"lcs" | b"digest" | b"getbit" | b"bitcount" | b"bitpos"
        | b"bitfield_ro" | b"exists" | b"type" | b"ttl" | b"pttl" | b"expiretime" | b"pexpiretime" | b"touch"
        | b"keys" | b"randomkey" | b"dbsize" | b"sort_ro" | b"object" | b"hget" | b"hmget" | b"hgetall" | b"hkeys" | b"hvals"
        | b"hlen" | b"hexists" | b"hstrlen" | b"hrandfield" | b"httl" | b"hpttl" | b"hexpiretime" | b"hpexpiretime" | b"llen"
        | b"lindex" | b"lrange" | b"lpos" | b"scard" | b"smembers" | b"sismember" | b"smismember" | b"srandmember" | b"sinter"
        | b"sintercard" | b"sunion" | b"sunioncard" | b"sdiff" | b"sdiffcard" | b"zcard" | b"zcount" | b"zlexcount" | b"zscore"
        | b"zmscore" | b"zrank" | b"zrevrank" | b"zrange" | b"zrevrange" | b"zrangebyscore" | b"zrevrangebyscore"
        | b"zrangebylex" | b"zrevrangebylex" | b"zrandmember" | b"zinter" | b"zintercard" | b"zunion" | b"zdiff" | b"xlen"
        | b"xrange" | b"xrevrange" | b"xpending" | b"xinfo" | b"geodist" | b"geohash" | b"geopos" | b"geosearch"
        | b"georadius_ro" | b"georadiusbymember_ro" | b"pfcount" | b"fcall_ro" | b"ping" | b"echo"
        | b"sttl" | b"spttl" | b"sexpiretime" | b"spexpiretime" | b"clusterscan" => (Kind::Plain, Effect::None),
        b"eval" => (Kind::Eval, Effect::Write),
        b"eval_ro" => (Kind::Eval, Effect::None),
        b"evalsha" => (Kind::EvalSha, Effect::Write),
        b"evalsha_ro" => (Kind::EvalSha, Effect::None),
        b"scan" => (Kind::Scan(1), Effect::None),
        b"hscan" | b"sscan" | b"zscan" => (Kind::Scan(2), Effect::None),
        b"multi" => (Kind::Multi, Effect::None),
        b"exec" => (Kind::Exec, Effect::None),
        b"discard" => (Kind::Discard, Effect::None),
        b"watch" => (Kind::Watch, Effect::None),
        b"unwatch" => (Kind::Unwatch, Effect::None),
        b"blpop" | b"brpop" | b"brpoplpush" | b"blmove" | b"bzpopmin" | b"bzpopmax" => {
            (Kind::Blocking(Timeout::SecondsAt(last)), Effect::Write)
        }
        b"blmpop" | b"bzmpop" => (Kind::Blocking(Timeout::SecondsAt(1)), Effect::Write),
        b"xread" => of_stream_read(args, 1, Effect::None),
        b"xreadgroup" => of_stream_read(args, 4, Effect::Write),
        b"wait" | b"waitaof" => (Kind::Wait, Effect::None),
        b"auth" | b"hello" | b"reset" => (Kind::Login, Effect::None),
        b"select" | b"readonly" | b"readwrite" => (Kind::Setting, Effect::None),
        b"subscribe" | b"psubscribe" | b"ssubscribe" | b"unsubscribe" | b"punsubscribe" | b"sunsubscribe" => {
            (Kind::Subscription, Effect::None)
        }
        b"quit" => (Kind::Quit, Effect::None),
        b"monitor" | b"sync" | b"psync" | b"replconf" | b"redoubt.session" => (Kind::Opaque, Effect::Foreign),
        b"info" | b"time" | b"role" | b"lastsave" | b"command" | b"pubsub" | b"lolwut" | b"asking" | b"dump" => (Kind::Unkept, Effect::None),
        b"shutdown" | b"migrate" | b"save" | b"bgsave" | b"bgrewriteaof" | b"replicaof" | b"slaveof" | b"failover" | b"debug"
        | b"pfdebug" | b"pfselftest" | b"history" => (Kind::Unkept, Effect::Foreign),
        name @ (b"client" | b"script" | b"function" | b"config" | b"acl" | b"cluster" | b"memory" | b"slowlog" | b"commandlog"
        | b"latency" | b"module" | b"hotkeys" | b"bless") => of_subcommand(name, args),
        _ => (Kind::Plain, Effect::Write),
    }
}

#[rustfmt::skip]
fn of_subcommand(container: &[u8], args: &[&[u8]]) -> (Kind, Effect) {
    match (container, Name::of(args, 1).bytes()) {
        (b"client", b"setname" | b"setinfo" | b"no-evict" | b"no-touch" | b"tracking" | b"caching") => (Kind::Setting, Effect::None),
        (b"client", b"maint_notifications" | b"capa") => (Kind::Agreed, Effect::None),
        (b"client", b"reply") if Name::of(args, 2).bytes() == b"on" => (Kind::Unkept, Effect::None),
        (b"client", b"reply") | (b"script", b"debug") => (Kind::Opaque, Effect::Foreign),
        (b"function", b"load" | b"delete" | b"flush" | b"restore") | (b"cluster", b"flushslot") => (Kind::Plain, Effect::Write),
        (b"bless", b"set" | b"clear") => (Kind::Plain, Effect::Write),
        (b"bless", b"get") => (Kind::Plain, Effect::None),
        (b"bless", b"scan") => (Kind::Scan(2), Effect::None),
        (b"script", b"load" | b"exists")
        | (b"client", b"id" | b"info" | b"list" | b"getname" | b"getredir" | b"trackinginfo")
        | (b"function", b"list" | b"dump" | b"stats")
        | (b"acl", b"whoami" | b"cat" | b"list" | b"users" | b"getuser" | b"genpass" | b"dryrun")
        | (b"cluster", b"info" | b"slots" | b"shards" | b"nodes" | b"keyslot" | b"myid")
        | (b"memory", b"usage" | b"stats" | b"doctor")
        | (b"module", b"list")
        | (_, b"get" | b"len" | b"help") => (Kind::Unkept, Effect::None),
        _ => (Kind::Unkept, Effect::Foreign),
    }
}

/// XREAD or XREADGROUP, whose options begin at `at`.
fn of_stream_read(args: &[&[u8]], mut at: usize, effect: Effect) -> (Kind, Effect) {
    let mut timeout = None;
    while at < args.len() && !args[at].eq_ignore_ascii_case(b"streams") {
        if args[at].eq_ignore_ascii_case(b"block") {
            timeout = Some(Timeout::MillisecondsAt(at as u32 + 1));
        }
        at += 1;
    }
    let Some(timeout) = timeout else { return (Kind::Plain, effect) };
    // On another link, these ids would pass over the entries that have come meanwhile.
    let is_relative = args[at..].iter().any(|arg| matches!(*arg, b"$" | b"+"));
    (Kind::Blocking(timeout), if is_relative { Effect::Foreign } else { effect })
}
