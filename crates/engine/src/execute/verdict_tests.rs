//! Compares a pipeline that uses a cached verdict with the same commands run one by one, each through all gates.

use proptest::prelude::*;
use redoubt_wire::resp::reply::Protocol;
use redoubt_wire::resp::request::Limits;

use super::*;
use crate::commands::COMMANDS;
use crate::testing::Harness;

/// Commands that a cached verdict covers, including some that fail.
const PLAIN: &[&str] = &[
    "SET k v",
    "set k 1 PX 100",
    "GET k",
    "GET other",
    "INCR k",
    "LPUSH l a",
    "RPOP l",
    "LPUSH k a",
    "SADD s a",
    "DEL k l s",
    "GET",
    "MSET k 1 other 2",
    "TTL k",
    "DEL k 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 l",
];

/// Commands that a bulk load or a queue repeats on one key. `#` is replaced by an element.
const REPEATED: &[&str] = &[
    "LPUSH l #",
    "lpush l #",
    "RPUSH l #",
    "RPUSH other #",
    "RPUSH # a",
    "LPOP l",
    "RPOP l",
    "RPOP l #",
    "LPOP s",
    "SADD s #",
    "SADD s x #",
    "SADD l #",
    "LPUSH k #",
    "LPUSHX l #",
];
/// Commands that change how the commands of `REPEATED` store their elements.
const AROUND_REPEATED: &[&str] = &[
    "OBJECT FREQ l",
    "PEXPIRE l 5",
    "CONFIG SET set-max-intset-entries 0",
    "CONFIG SET set-max-listpack-entries 3",
    "CONFIG SET list-max-listpack-size 2",
    "CONFIG SET list-max-listpack-size 5 list-compress-depth 1",
    "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0",
    "CONFIG SET notify-keyspace-events KEA",
];

/// Commands that change what a cached verdict relies on, and those that change it back.
const OTHERS: &[&str] = &[
    "MULTI",
    "EXEC",
    "WATCH k",
    "SELECT 1",
    "SELECT 0",
    "HELLO 3",
    "RESET",
    "NONSENSE",
    "CLIENT REPLY OFF",
    "CLIENT REPLY SKIP",
    "CLIENT REPLY ON",
    "CLIENT TRACKING on",
    "CLIENT NO-TOUCH on",
    "CLIENT PAUSE 1000 WRITE",
    "SUBSCRIBE __keyspace@0__:k",
    "CONFIG SET notify-keyspace-events KA",
    "MONITOR",
    "CONFIG SET slowlog-log-slower-than 0",
    "SLOWLOG LEN",
    "CONFIG SET min-replicas-to-write 1",
    "CONFIG SET min-replicas-to-write 0",
    "ACL SETUSER default resetkeys ~k",
    "ACL SETUSER default -incr",
    "ACL SETUSER default allkeys +@all",
    "ACL LOG",
    "BLPOP l 0",
    "SCAN 0",
    "",
];

fn encoded(lines: &[&str]) -> Vec<u8> {
    let mut requests = Reply::new(Protocol::Resp2);
    for line in lines {
        requests.array(line.split_whitespace().count());
        line.split_whitespace().for_each(|word| requests.bulk(word.as_bytes()));
    }
    requests.buf
}

/// Executes the lines in one batch, until one has to wait: as a pipeline if `room` for replies is given, or else one by
/// one. Returns the replies, and how many requests each call has tried.
fn run(h: &mut Harness, lines: &[&str], room: Option<usize>) -> (String, Vec<usize>) {
    let (bytes, mut pipeline) = (encoded(lines), Pipeline::new());
    pipeline.fill(&bytes, &Limits::default(), lines.len()).unwrap();
    let (mut pending, mut reply, mut runs) = (&bytes[..], Reply::new(Protocol::Resp2), Vec::new());
    let mut batch = h.engine.begin(h.client, h.now_ms).unwrap();
    while !pipeline.is_empty() {
        let (tried, last) = match (room, &pipeline.args(pending)[..]) {
            (Some(room), _) => {
                let progress = batch.execute_pipeline(&pipeline, pending, &mut reply, room);
                (progress.before_last + 1, progress.last)
            }
            (None, []) => (1, Executed::Done),
            (None, args) => (1, batch.execute(args, &mut reply)),
        };
        runs.push(tried);
        if last != Executed::Done {
            break;
        }
        batch.engine.take_holes();
        pending = &pending[pipeline.pop(tried)..];
    }
    (String::from_utf8_lossy(&reply.buf).into_owned(), runs)
}

/// Runs the lines twice, with time for short expiries in between. Returns all that any client sees of them, and the
/// data that they leave.
fn outcome(lines: &[&str], others: &str, room: Option<usize>) -> [String; 6] {
    let mut h = Harness::new();
    h.engine.effects.set_wanted(true);
    let other = h.connect();
    h.run_as(other, others);
    let mut replies = run(&mut h, lines, room).0;
    h.now_ms += 10;
    if h.session().wait.is_none() {
        replies += &run(&mut h, lines, room).0;
    }
    let reader = h.connect();
    let data = ["DEBUG DIGEST", "OBJECT ENCODING l", "OBJECT ENCODING s"]
        .map(|line| h.run_as(reader, line))
        .concat();
    let session = h.session();
    [
        replies,
        data,
        format!(
            "{:?} {} {} {:?}",
            session.last_command, session.write_offset, session.tx.dirty, session.reply_mode
        ),
        String::from_utf8_lossy(h.engine.effects.bytes()).into_owned(),
        format!("{:?}", h.engine.take_outputs()),
        format!("{:?}", h.engine.figures.stats),
    ]
}

proptest! {
    #[test]
    fn a_cached_verdict_changes_no_result(
        lines in prop::collection::vec(prop_oneof![4 => prop::sample::select(PLAIN), 1 => prop::sample::select(OTHERS)], 1..40),
        others in prop::sample::select(&["PING", "PING", "MONITOR", "BLPOP l 0", "WATCH k", "PSUBSCRIBE *", "CLIENT TRACKING on BCAST"][..]),
        room in prop::sample::select(&[0, 20, usize::MAX][..]),
    ) {
        prop_assert_eq!(outcome(&lines, others, Some(room)), outcome(&lines, others, None));
    }

    #[test]
    fn a_cached_verdict_changes_no_result_of_commands_that_repeat(
        parts in prop::collection::vec((
            prop::sample::select(REPEATED),
            prop::collection::vec("[0-9]|[a-c]", 1..20),
            prop_oneof![prop::sample::select(PLAIN), prop::sample::select(OTHERS), prop::sample::select(AROUND_REPEATED)],
        ), 1..12),
        others in prop::sample::select(&["PING", "PING", "MONITOR", "BLPOP l 0", "PSUBSCRIBE *"][..]),
        room in prop::sample::select(&[20, usize::MAX][..]),
    ) {
        let lines: Vec<String> = parts
            .iter()
            .flat_map(|(line, elements, then)| {
                elements.iter().map(move |element| line.replace('#', element)).chain([then.to_string()])
            })
            .collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        prop_assert_eq!(outcome(&lines, others, Some(room)), outcome(&lines, others, None));
    }
}

#[test]
fn each_command_of_a_pipeline_has_its_own_time() {
    thread_local!(static NS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });
    let mut h = Harness::new();
    h.engine.driver.ticks = || NS.replace(NS.get() + 30_000_000);
    assert_eq!(run(&mut h, &["RPUSH l b"; 3], Some(usize::MAX)).1, [3]);
    h.engine.driver.ticks = || 0;
    assert_eq!(h.run("SLOWLOG LEN"), ":3\r\n");
    assert!(h.run("INFO commandstats").contains("calls=3,usec=90000,"));
}

#[test]
fn a_run_ends_behind_another_kind_of_command_a_refusal_or_its_room() {
    let mut h = Harness::new();
    let lines = ["GET k", "GET k", "SET k v", "LPUSH k a", "PING", "GET k", "GET k"];
    assert_eq!(run(&mut h, &lines, Some(usize::MAX)).1, [5, 2]);
    assert_eq!(run(&mut h, &["GET k"; 5], Some(2 * "$1\r\nv\r\n".len())).1, [2, 2, 1]);
    h.run("CONFIG SET min-replicas-to-write 1");
    h.engine.take_holes();
    let (replies, runs) = run(&mut h, &["GET k", "GET k", "DEL k", "GET k"], Some(usize::MAX));
    assert!(replies.contains("-NOREPLICAS") && replies.ends_with("v\r\n"), "{replies}");
    assert_eq!(runs, [3, 1]);
}

#[test]
fn what_a_monitor_sees_of_its_own_pipeline_goes_to_nobody_else() {
    let mut h = Harness::new();
    let (replies, runs) = run(&mut h, &["MONITOR", "GET k", "SET secret v"], Some(usize::MAX));
    assert!(runs == [1, 2] && replies.ends_with("\"SET\" \"secret\" \"v\"\r\n"), "{replies}");
    let other = h.connect();
    assert_eq!(h.run_as(other, "PING"), "+PONG\r\n");
}

#[test]
fn a_watch_of_the_same_batch_sees_the_writes_behind_it() {
    let mut h = Harness::new();
    run(&mut h, &["WATCH k", "GET k", "SET k v"], Some(usize::MAX));
    assert!(h.session().tx.dirty);
}

#[test]
fn what_waits_or_runs_scripts_is_not_plain() {
    let is_plain = |name: &str| COMMANDS.find(name.as_bytes()).unwrap().is_plain;
    assert!(["get", "mset", "lpush", "zadd", "xadd", "del"].into_iter().all(is_plain));
    let others = [
        "blpop",
        "xread",
        "eval_ro",
        "watch",
        "migrate",
        "restore-asking",
        "flushall",
        "swapdb",
        "object|freq",
        "spublish",
    ];
    assert!(!others.into_iter().any(is_plain));
}
