//! Tests of a connection between a real engine and a client that the test plays.

mod disk;

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use redoubt_engine::config::{Config, OutputLimits};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::timeout;

use super::*;
use crate::shared::MOST_OWNERS;
use crate::testing::Stage;

/// The timeout for any wait in these tests.
const LIMIT: Duration = Duration::from_secs(20);

/// A node whose ACL LOAD lasts until the test lets it go on: its file is a pipe.
struct Slow {
    stage: Stage,
    file: PathBuf,
    _dir: tempfile::TempDir,
}

impl Slow {
    fn new() -> Slow {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("users");
        mkfifo(&file, Mode::S_IRWXU).expect("a pipe");
        let config = Config { aclfile: Some(file.clone()), ..Config::default() };
        Slow { stage: Stage::new(config), file, _dir: dir }
    }
}

async fn let_go_on(file: &Path) {
    tokio::fs::write(file, "user default on nopass ~* &* +@all\n").await.expect("the loader reads it");
}

async fn within<T>(what: impl Future<Output = T>) -> T {
    timeout(LIMIT, what).await.expect("it happens in time")
}

fn serve(mut connection: Connection<UnixStream>) -> JoinHandle<()> {
    tokio::spawn(async move { connection.serve().await })
}

async fn ends(served: JoinHandle<()>) {
    within(served).await.expect("no panic");
}

/// Reads until `text` has come, and asserts that nothing else has.
async fn reads(client: &mut UnixStream, text: &str) {
    let mut seen = vec![0; text.len()];
    within(client.read_exact(&mut seen)).await.expect("the connection stands");
    assert_eq!(String::from_utf8_lossy(&seen), text);
}

async fn until(mut condition: impl FnMut() -> bool) {
    within(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn what_was_sent_is_carried_out_although_the_client_has_gone() {
    let slow = Slow::new();
    let (connection, id, mut client) = slow.stage.connect();
    client.write_all(b"SET a 1\r\nACL LOAD\r\nSET b 2\r\n").await.unwrap();
    drop(client);
    let served = serve(connection);
    until(|| slow.stage.run("EXISTS a") == ":1\r\n").await;
    let_go_on(&slow.file).await;
    ends(served).await;
    assert_eq!(slow.stage.run("EXISTS a b"), ":2\r\n");
    assert!(slow.stage.shared.lock().engine.clients.sessions.get(id).is_none());
}

#[tokio::test]
async fn a_protocol_error_counts_as_an_error_reply() {
    let stage = Stage::new(Config::default());
    let (connection, _, mut client) = stage.connect();
    client.write_all(b"*1\r\n$x\r\n").await.unwrap();
    ends(serve(connection)).await;
    reads(&mut client, "-ERR Protocol error: invalid bulk length\r\n").await;
    assert!(stage.run("INFO errorstats").contains("errorstat_ERR:count=1\r\n"));
}

#[tokio::test]
async fn who_had_gone_before_its_wait_begins_is_not_waited_for() {
    let slow = Slow::new();
    let (connection, _, mut client) = slow.stage.connect();
    client.write_all(b"SET a 1\r\nACL LOAD\r\nSET b 2\r\nWAIT 1 0\r\n").await.unwrap();
    drop(client);
    let served = serve(connection);
    until(|| slow.stage.run("EXISTS a") == ":1\r\n").await;
    let_go_on(&slow.file).await;
    ends(served).await;
    assert_eq!(slow.stage.run("EXISTS b"), ":1\r\n");
}

#[tokio::test]
async fn who_only_stops_sending_gets_its_answers() {
    let slow = Slow::new();
    let (connection, _, mut client) = slow.stage.connect();
    client.write_all(b"ACL LOAD\r\nPING\r\n").await.unwrap();
    client.shutdown().await.unwrap();
    let served = serve(connection);
    let_go_on(&slow.file).await;
    reads(&mut client, "+OK\r\n+PONG\r\n").await;
    assert_eq!(within(client.read(&mut [0])).await.unwrap(), 0);
    ends(served).await;
}

#[tokio::test]
async fn a_killed_client_sees_its_end_and_its_transaction_is_completed() {
    let slow = Slow::new();
    let (connection, id, mut client) = slow.stage.connect();
    let served = serve(connection);
    client.write_all(b"MULTI\r\nACL LOAD\r\nACL GENPASS\r\nEXEC\r\nSET a 1\r\n").await.unwrap();
    reads(&mut client, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n").await;
    assert_eq!(slow.stage.run(&format!("CLIENT KILL ID {id}")), ":1\r\n");
    assert_eq!(within(client.read(&mut [0])).await.unwrap(), 0);
    let_go_on(&slow.file).await;
    ends(served).await;
    assert_eq!(slow.stage.run("EXISTS a"), ":0\r\n");
}

#[tokio::test]
async fn pushes_come_between_whole_replies_only() {
    let slow = Slow::new();
    let (connection, _, mut client) = slow.stage.connect();
    let served = serve(connection);
    client.write_all(b"HELLO 3\r\nSUBSCRIBE c\r\nCLIENT REPLY OFF\r\nCLIENT REPLY ON\r\n").await.unwrap();
    let mut seen = Vec::new();
    while !seen.ends_with(b":1\r\n+OK\r\n") {
        within(client.read_buf(&mut seen)).await.unwrap();
    }
    client.write_all(b"MULTI\r\nACL LOAD\r\nPING\r\nEXEC\r\n").await.unwrap();
    reads(&mut client, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n").await;
    assert_eq!(slow.stage.run("PUBLISH c hello"), ":1\r\n");
    yield_now().await;
    let_go_on(&slow.file).await;
    reads(&mut client, "+OK\r\n+PONG\r\n>3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$5\r\nhello\r\n").await;
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn a_hole_behind_client_reply_off_costs_neither_the_connection_nor_its_place() {
    let stage = Stage::new(Config::default());
    let (connection, _, mut client) = stage.connect();
    let served = serve(connection);
    client
        .write_all(
            b"PING\r\nCLIENT REPLY OFF\r\nMULTI\r\nPING\r\nACL GENPASS\r\nEXEC\r\nCLIENT REPLY ON\r\nPING\r\n",
        )
        .await
        .unwrap();
    reads(&mut client, "+PONG\r\n+OK\r\n+PONG\r\n").await;
    drop(client);
    ends(served).await;
    assert!(stage.shared.lock().engine.clients.sessions.is_empty());
}

#[tokio::test]
async fn a_place_is_given_back_whatever_becomes_of_the_connection() {
    let stage = Stage::new(Config::default());
    let (connection, _, _client) = stage.connect();
    let failed = tokio::spawn(async move {
        let _connection = connection;
        panic!("a fault of this program");
    });
    assert!(failed.await.is_err());
    assert!(stage.shared.lock().engine.clients.sessions.is_empty());
}

#[tokio::test]
async fn more_replies_at_once_than_the_limit_end_a_normal_client() {
    let normal = OutputLimit { hard_bytes: 100_000, soft_bytes: 0, soft_secs: 0 };
    let client_output_buffer_limit = OutputLimits { normal, ..OutputLimits::default() };
    let stage = Stage::new(Config { client_output_buffer_limit, ..Config::default() });
    let (connection, _, mut client) = stage.connect();
    let served = serve(connection);
    stage.run(&format!("SET k {}", "x".repeat(60_000)));
    client.write_all(b"GET k\r\n").await.unwrap();
    reads(&mut client, "$60000\r\n").await;
    // The replies of 50 GETs together exceed the output limit, although one alone does not.
    let _ = client.write_all(&b"GET k\r\n".repeat(50)).await;
    ends(served).await;
}

#[tokio::test]
async fn the_soft_limit_ends_who_takes_nothing_for_too_long() {
    let normal = OutputLimit { hard_bytes: 0, soft_bytes: 100_000, soft_secs: 0 };
    let client_output_buffer_limit = OutputLimits { normal, ..OutputLimits::default() };
    let stage = Stage::new(Config { client_output_buffer_limit, ..Config::default() });
    let (connection, _, mut client) = stage.connect();
    stage.run(&format!("SET k {}", "x".repeat(4_000_000)));
    client.write_all(b"GET k\r\n").await.unwrap();
    ends(serve(connection)).await;
}

#[tokio::test]
async fn a_closing_client_that_does_not_read_can_be_killed() {
    let stage = Stage::new(Config::default());
    let (connection, id, mut client) = stage.connect();
    stage.run(&format!("SET k {}", "x".repeat(4_000_000)));
    client.write_all(b"GET k\r\nQUIT\r\n").await.unwrap();
    let served = serve(connection);
    until(|| stage.run("CLIENT LIST").contains(" cmd=quit ")).await;
    assert_eq!(stage.run(&format!("CLIENT KILL ID {id}")), ":1\r\n");
    ends(served).await;
}

#[tokio::test]
async fn a_client_that_waits_cannot_fill_the_memory() {
    let stage = Stage::new(Config::default());
    let (connection, id, mut client) = stage.connect();
    let served = serve(connection);
    client.write_all(b"SET k v\r\nWAIT 1 0\r\n").await.unwrap();
    reads(&mut client, "+OK\r\n").await;
    let chunk = b"PING\r\n".repeat(10_000);
    let (mut sent, mut refused) = (0, 0);
    while refused < 1_000 && sent < 16 * AHEAD_BYTES {
        match client.try_write(&chunk[sent % chunk.len()..]) {
            Ok(n) => (sent, refused) = (sent + n, 0),
            Err(_) => refused += 1,
        }
        yield_now().await;
    }
    assert!(sent < 4 * AHEAD_BYTES, "{sent} bytes were taken");
    assert_eq!(stage.run(&format!("CLIENT UNBLOCK {id}")), ":1\r\n");
    reads(&mut client, ":0\r\n+PONG\r\n").await;
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn client_unblock_ends_wait_either_way() {
    let stage = Stage::new(Config::default());
    let (connection, id, mut client) = stage.connect();
    let served = serve(connection);
    for (how, answer) in
        [("TIMEOUT", ":0\r\n"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")]
    {
        client.write_all(b"SET k v\r\nWAIT 1 0\r\n").await.unwrap();
        reads(&mut client, "+OK\r\n").await;
        assert_eq!(stage.run(&format!("CLIENT UNBLOCK {id} {how}")), ":1\r\n");
        reads(&mut client, answer).await;
        until(|| !stage.shared.lock().engine.clients.sessions.get(id).unwrap().blocked).await;
        assert_eq!(stage.run(&format!("CLIENT UNBLOCK {id}")), ":0\r\n");
    }
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn reads_and_writes_are_counted() {
    let stage = Stage::new(Config::default());
    let (connection, _, mut client) = stage.connect();
    let served = serve(connection);
    for _ in 0..2 {
        client.write_all(b"PING\r\n").await.unwrap();
        reads(&mut client, "+PONG\r\n").await;
    }
    drop(client);
    ends(served).await;
    let stats = &stage.shared.lock().engine.figures.stats;
    assert_eq!((stats.net_input_bytes, stats.net_output_bytes), (12, 14));
    assert_eq!((stats.reads_processed, stats.writes_processed), (2, 2));
}

#[tokio::test]
async fn an_idle_connection_holds_no_buffers() {
    let stage = Stage::new(Config::default());
    let _owned_by_others = stage.shared.owners.try_acquire_many(MOST_OWNERS as u32).unwrap();
    let (mut connection, _, mut client) = stage.connect();
    client.write_all(b"PING\r\n").await.unwrap();
    assert!(matches!(connection.wait(READ_BYTES, usize::MAX).await, Event::Read));
    assert_eq!(connection.execute().await, Some(READ_BYTES));
    assert!(connection.work.is_some());
    let idle = connection.wait(READ_BYTES, usize::MAX);
    assert!(timeout(Duration::from_millis(1), idle).await.is_err());
    assert!(connection.work.is_none());
    let task = async move { connection.serve().await };
    let bytes = size_of_val(&task);
    assert!(bytes <= 288, "the task of a connection takes {bytes} bytes");
}

#[tokio::test]
async fn the_event_of_a_served_client_comes_before_the_next_reply_of_the_one_that_served_it() {
    let stage = Stage::new(Config::default());
    stage.run("CONFIG SET notify-keyspace-events El");
    let mut ends = [stage.connect(), stage.connect()];
    let lines =
        ["BLPOP q 0\r\n", "HELLO 3\r\nSUBSCRIBE __keyevent@0__:lpop\r\nLPUSH q a\r\nRESET\r\nQUIT\r\n"];
    for ((connection, _, client), line) in ends.iter_mut().zip(lines) {
        client.write_all(line.as_bytes()).await.unwrap();
        connection.wait(READ_BYTES, usize::MAX).await;
        while matches!(connection.turn().0, TurnEnd::More) {}
    }
    let output = String::from_utf8_lossy(ends[1].0.work.as_ref().unwrap().replies.sendable());
    assert!(output.ends_with(":lpop\r\n$1\r\nq\r\n+RESET\r\n+OK\r\n"), "{output}");
}

#[tokio::test]
async fn a_client_that_reads_a_long_reply_is_not_idle() {
    let stage = Stage::new(Config::default());
    stage.run(&format!("RPUSH list {}", "x".repeat(5_000_000)));
    let (mut connection, id, mut client) = stage.connect();
    client.write_all(b"LINDEX list 0\r\n").await.unwrap();
    connection.wait(READ_BYTES, usize::MAX).await;
    connection.execute().await;
    let take_active_ms =
        || std::mem::take(&mut stage.shared.lock().engine.clients.sessions.get_mut(id).unwrap().active_ms);
    take_active_ms();
    connection.send();
    assert_eq!(take_active_ms(), 0);
    tokio::spawn(async move { connection.serve().await });
    client.read_exact(&mut vec![0; 2_000_000]).await.unwrap();
    assert!(take_active_ms() > 0);
}

#[tokio::test]
async fn a_message_that_is_published_while_unsubscribe_is_read_comes_before_its_reply() {
    let stage = Stage::new(Config::default());
    let (mut connection, _, mut client) = stage.connect();
    for line in ["SUBSCRIBE c\r\n", "UNSUBSCRIBE c\r\n"] {
        client.write_all(line.as_bytes()).await.unwrap();
        while !matches!(connection.wait(READ_BYTES, usize::MAX).await, Event::Read) {}
        stage.run("PUBLISH c late");
        connection.execute().await;
    }
    let expected = "*3 $9 subscribe $1 c :1 *3 $7 message $1 c $4 late *3 $11 unsubscribe $1 c :0 ";
    reads(&mut client, &expected.replace(' ', "\r\n")).await;
}

#[tokio::test]
async fn who_waits_for_a_key_is_answered_by_who_writes_it() {
    let stage = Stage::new(Config::default());
    let (connection, id, mut client) = stage.connect();
    let served = serve(connection);
    client.write_all(b"BLPOP k 0\r\nPING\r\n").await.unwrap();
    until(|| stage.run("CLIENT LIST").contains(&format!("id={id} "))).await;
    until(|| stage.run("CLIENT LIST").contains(" flags=bU ")).await;
    assert_eq!(stage.run("RPUSH k a b"), ":2\r\n");
    reads(&mut client, "*2\r\n$1\r\nk\r\n$1\r\na\r\n+PONG\r\n").await;
    assert_eq!(stage.run("LRANGE k 0 -1"), "*1\r\n$1\r\nb\r\n");
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn a_wait_for_a_key_ends_with_its_time_its_client_or_by_order() {
    let stage = Stage::new(Config::default());
    let (connection, id, mut client) = stage.connect();
    let served = serve(connection);
    client.write_all(b"BLPOP k 0.01\r\n").await.unwrap();
    reads(&mut client, "*-1\r\n").await;
    client.write_all(b"BLPOP k 0\r\n").await.unwrap();
    until(|| stage.run(&format!("CLIENT UNBLOCK {id} ERROR")) == ":1\r\n").await;
    reads(&mut client, "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n").await;
    client.write_all(b"BLPOP k 0\r\n").await.unwrap();
    until(|| stage.shared.lock().engine.clients.sessions.get(id).unwrap().wait.is_some()).await;
    drop(client);
    ends(served).await;
    assert_eq!(stage.run("RPUSH k a"), ":1\r\n");
    assert_eq!(stage.run("LLEN k"), ":1\r\n", "nobody is left to take it");
}

#[tokio::test]
async fn a_client_that_leaves_while_it_is_owed_a_job_is_given_no_further_one() {
    let stage = Stage::new(Config::default());
    let (mut connection, id, mut client) = stage.connect();
    let term = Arc::new(crate::buffers::hold::Term::default());
    let replies = &mut connection.work.get_or_insert_with(Workspace::take).replies;
    replies.bar(0, Some(term.hold(70).for_removal(70)), 1);
    let served = serve(connection);
    let waits = || stage.shared.lock().engine.clients.sessions.get(id).unwrap().wait.is_some();
    client.write_all(b"BLPOP k 0\r\n").await.unwrap();
    until(waits).await;
    drop(client);
    until(|| !waits()).await;
    stage.run("RPUSH k a");
    assert_eq!(stage.run("LLEN k"), ":1\r\n");
    term.prompt.keep(70);
    ends(served).await;
}

#[tokio::test]
async fn a_change_of_the_role_ends_waits_for_keys_and_their_connections() {
    let stage = Stage::new(Config::default());
    let (connection, id, mut client) = stage.connect();
    let served = serve(connection);
    client.write_all(b"BLPOP k 0\r\n").await.unwrap();
    until(|| stage.shared.lock().engine.clients.sessions.get(id).unwrap().wait.is_some()).await;
    stage.run("REPLICAOF localhost 1");
    let error =
        "-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)\r\n";
    reads(&mut client, error).await;
    assert_eq!(within(client.read(&mut [0])).await.unwrap(), 0);
    ends(served).await;
}

#[tokio::test]
async fn who_leaves_behind_a_long_pipeline_is_given_no_element() {
    let stage = Stage::new(Config::default());
    let (connection, _, mut client) = stage.connect();
    let served = serve(connection);
    client.write_all(b"BLPOP list 0\r\n").await.unwrap();
    within(client.write_all(&b"PING\r\n".repeat(AHEAD_BYTES / 2))).await.unwrap();
    drop(client);
    ends(served).await;
    stage.run("RPUSH list element");
    assert_eq!(stage.run("LLEN list"), ":1\r\n");
}

#[tokio::test]
async fn the_limit_of_input_holds_in_a_wait_for_keys() {
    let stage = Stage::new(Config { client_query_buffer_limit: 2 * AHEAD_BYTES as u64, ..Config::default() });
    let (connection, _, mut client) = stage.connect();
    let served = serve(connection);
    client.write_all(b"BLPOP list 0\r\n").await.unwrap();
    assert!(within(client.write_all(&b"PING\r\n".repeat(AHEAD_BYTES))).await.is_err());
    ends(served).await;
}

/// The size of a client's input buffer, as CLIENT LIST shows it.
fn input_buffer(stage: &Stage, id: u64) -> usize {
    let buffers = stage.shared.visit().engine.clients.sessions.get(id).expect("it is connected").buffers;
    buffers.input + buffers.input_free
}

#[tokio::test]
async fn a_client_that_stalls_amid_a_large_request_loses_the_room_and_can_go_on() {
    let stage = Stage::new(Config { maxmemory: 1 << 40, ..Config::default() });
    let (connection, id, mut client) = stage.connect();
    serve(connection);
    client.write_all(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000\r\nab").await.unwrap();
    until(|| input_buffer(&stage, id) > 500_000).await;
    until(|| input_buffer(&stage, id) < 100).await;
    client.write_all(&[&[b'c'; 499_998][..], b"\r\nGETRANGE k 0 2\r\n"].concat()).await.unwrap();
    reads(&mut client, "+OK\r\n$3\r\nabc\r\n").await;
    assert_eq!(input_buffer(&stage, id), 0, "where memory is limited nobody owns a buffer");
}

#[tokio::test]
async fn few_clients_own_a_buffer_and_only_while_they_use_it() {
    let stage = Stage::new(Config::default());
    let owners = &stage.shared.owners;
    let (connection, id, mut client) = stage.connect();
    serve(connection);
    let large = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$300000\r\n{}\r\n", "x".repeat(300_000));
    for (request, sizes) in [(&*large, 300_000..400_000), ("SET k v\r\n", READ_BYTES..2 * READ_BYTES)] {
        client.write_all(request.as_bytes()).await.unwrap();
        reads(&mut client, "+OK\r\n").await;
        assert!(sizes.contains(&input_buffer(&stage, id)), "{sizes:?}");
    }
    until(|| input_buffer(&stage, id) == 0).await;
    client.write_all(b"PING\r\n").await.unwrap();
    reads(&mut client, "+PONG\r\n").await;
    assert_eq!(input_buffer(&stage, id), 0, "a heartbeat gets no buffer");
    let _taken = owners.try_acquire_many(MOST_OWNERS as u32).expect("the right is given back");
    client.write_all(large.as_bytes()).await.unwrap();
    reads(&mut client, "+OK\r\n").await;
    assert_eq!(input_buffer(&stage, id), 0);
}

fn dismiss_all(stage: &Stage) {
    let mut core = stage.shared.lock();
    core.engine.dismiss_all();
    let _ = stage.shared.deliver(&mut core);
}

#[tokio::test]
async fn a_dismissed_client_gets_an_answer_to_all_that_it_has_sent() {
    let stage = Stage::new(Config::default());
    let (connection, id, mut client) = stage.connect();
    let served = serve(connection);
    stage.run("CLIENT PAUSE 600000 WRITE");
    client.write_all(b"INCR k\r\nGET k\r\n").await.unwrap();
    until(|| stage.shared.lock().engine.clients.sessions.get(id).is_some_and(|session| session.blocked))
        .await;
    // This command is still in the socket when the client is dismissed.
    client.try_write(b"INCR k\r\n").unwrap();
    dismiss_all(&stage);
    let mut replies = String::new();
    within(client.read_to_string(&mut replies)).await.expect("the connection ends without a reset");
    assert_eq!(replies.lines().filter(|line| line.starts_with("-READONLY ")).count(), 3);
    ends(served).await;
    assert_eq!(stage.run("EXISTS k"), ":0\r\n");
}

#[tokio::test]
async fn redis_py_is_not_told_to_repeat_a_pipeline_whose_first_write_was_executed() {
    for (first, answer, refusal) in [("INCR k", ":2", "-READONLY "), ("EXISTS k", ":1", "-LOADING ")] {
        let stage = Stage::new(Config::default());
        let (connection, _, mut client) = stage.connect();
        let served = serve(connection);
        client.write_all(b"CLIENT SETINFO LIB-NAME redis-py\r\nINCR k\r\n").await.unwrap();
        reads(&mut client, "+OK\r\n:1\r\n").await;
        let pipeline = format!("{first}\r\nCLIENT PAUSE 600000 WRITE\r\nINCR k\r\nINCR k\r\n");
        client.write_all(pipeline.as_bytes()).await.unwrap();
        reads(&mut client, &format!("{answer}\r\n+OK\r\n")).await;
        dismiss_all(&stage);
        let mut replies = String::new();
        within(client.read_to_string(&mut replies)).await.expect("the connection ends without a reset");
        assert_eq!(replies.lines().filter(|line| line.starts_with(refusal)).count(), 2, "{replies}");
        ends(served).await;
    }
}

#[tokio::test]
async fn a_held_client_is_woken_when_the_announced_time_of_a_move_is_over() {
    let stage = Stage::new(Config::default());
    let (connection, _, mut client) = stage.connect();
    let served = serve(connection);
    let lines = "HELLO 3\r\nCLIENT MAINT_NOTIFICATIONS ON\r\nCLIENT SETNAME sentinel-0123abcd-cmd\r\n\
                 CLIENT PAUSE 600000 WRITE\r\nINCR k\r\n";
    client.write_all(lines.as_bytes()).await.unwrap();
    let mut seen = Vec::new();
    while !String::from_utf8_lossy(&seen).contains("FAILED_OVER") {
        assert_ne!(within(client.read_buf(&mut seen)).await.unwrap(), 0);
    }
    assert_eq!(stage.run("EXISTS k"), ":0\r\n");
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn no_key_is_evicted_for_a_long_reply_before_its_client_is_measured() {
    let stage = Stage::new(Config::default());
    stage.run(&format!("RPUSH list {}", "x".repeat(5_000_000)));
    stage.run("CONFIG SET maxmemory 8000000 maxmemory-policy allkeys-lru");
    let (mut connection, _, mut client) = stage.connect();
    client.write_all(b"LINDEX list 0\r\n").await.unwrap();
    connection.wait(READ_BYTES, usize::MAX).await;
    connection.turn();
    let evicts = || {
        let engine = &mut stage.shared.lock().engine;
        engine.driver.memory_used = || 11_000_000;
        engine.evict();
        (engine.figures.stats.evicted_keys, engine.figures.stats.evicted_clients)
    };
    assert_eq!(evicts(), (0, 0));
    connection.send();
    assert_eq!(evicts(), (0, 1));
}
