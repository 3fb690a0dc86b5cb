//! A pipeline with streaks against the same commands one by one.

use proptest::prelude::*;
use redoubt_wire::resp::reply::Protocol;
use redoubt_wire::resp::request::Limits;

use super::*;
use crate::engine::commands::COMMANDS;
use crate::engine::execute::Executed;
use crate::engine::testing::Harness;

/// Commands that streaks are made of, and some that fail.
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
];

/// Commands that change what a streak relies on, and those that change it back.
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
];

fn encoded(lines: &[&str]) -> Vec<u8> {
    let mut requests = Reply::new(Protocol::Resp2);
    for line in lines {
        requests.array(line.split(' ').count());
        line.split(' ').for_each(|word| requests.bulk(word.as_bytes()));
    }
    requests.buf
}

/// Executes the lines in one batch, until one has to wait. Returns the replies, and the lengths of the streaks.
fn run(h: &mut Harness, lines: &[&str], room: Option<usize>) -> (String, Vec<usize>) {
    let (bytes, mut pipeline) = (encoded(lines), Pipeline::new());
    pipeline.fill(&bytes, &Limits::default(), lines.len()).unwrap();
    let (mut pending, mut reply, mut streaks) = (&bytes[..], Reply::new(Protocol::Resp2), Vec::new());
    let mut batch = h.engine.begin(h.client, h.now_ms).unwrap();
    while !pipeline.is_empty() {
        let streak = room.and_then(|room| batch.execute_streak(&pipeline, pending, &mut reply, room));
        streaks.extend(streak.map(|streak| streak.commands));
        if streak.is_none() && batch.execute(&pipeline.args(pending), &mut reply) != Executed::Done {
            break;
        }
        batch.engine.take_holes();
        pending = &pending[pipeline.pop(streak.map_or(1, |streak| streak.commands))..];
    }
    (String::from_utf8_lossy(&reply.buf).into_owned(), streaks)
}

/// All that the lines show to anybody.
fn outcome(lines: &[&str], others: &str, room: Option<usize>) -> [String; 5] {
    let mut h = Harness::new();
    h.engine.effects.set_wanted(true);
    let other = h.connect();
    h.run_as(other, others);
    let replies = run(&mut h, lines, room).0;
    let session = h.session();
    [
        replies,
        format!(
            "{:?} {} {} {:?}",
            session.last_command, session.write_offset, session.tx.dirty, session.reply_mode
        ),
        String::from_utf8_lossy(h.engine.effects.bytes()).into_owned(),
        format!("{:?}", h.engine.take_outputs()),
        format!("{:?}", h.engine.stats),
    ]
}

proptest! {
    #[test]
    fn nobody_can_tell_a_streak_from_single_commands(
        lines in prop::collection::vec(prop_oneof![4 => prop::sample::select(PLAIN), 1 => prop::sample::select(OTHERS)], 1..40),
        others in prop::sample::select(&["PING", "PING", "MONITOR", "BLPOP l 0", "WATCH k", "PSUBSCRIBE *", "CLIENT TRACKING on BCAST"][..]),
        room in prop::sample::select(&[0, 20, usize::MAX][..]),
    ) {
        prop_assert_eq!(outcome(&lines, others, Some(room)), outcome(&lines, others, None));
    }
}

#[test]
fn a_streak_ends_before_another_kind_of_command_and_behind_a_refusal_or_its_room() {
    let mut h = Harness::new();
    let lines = ["GET k", "GET k", "SET k v", "LPUSH k a", "PING", "GET k", "GET k"];
    assert_eq!(run(&mut h, &lines, Some(usize::MAX)).1, [3, 1]);
    assert_eq!(run(&mut h, &["GET k"; 5], Some(2 * "$1\r\nv\r\n".len())).1, [2, 2, 1]);
    h.run("CONFIG SET min-replicas-to-write 1");
    let (replies, streaks) = run(&mut h, &["GET k", "GET k", "DEL k", "GET k"], Some(usize::MAX));
    assert!(replies.contains("-NOREPLICAS") && replies.ends_with("v\r\n"), "{replies}");
    assert_eq!(streaks, [2, 1]);
}

#[test]
fn what_a_monitor_sees_of_its_own_streak_goes_to_nobody_else() {
    let mut h = Harness::new();
    let (replies, streaks) = run(&mut h, &["MONITOR", "GET k", "SET secret v"], Some(usize::MAX));
    assert!(streaks == [1] && replies.ends_with("\"SET\" \"secret\" \"v\"\r\n"), "{replies}");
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
