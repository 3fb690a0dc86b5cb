//! Two nodes, with the test acting as the Sentinels: what clients are told, and when a copy outlives its process.

use redoubt_harness::binaries::Binaries;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{LIMIT, answers, field, logs, refuses, say, shows};

pub(super) struct Pair {
    pub master: Server,
    pub replica: Server,
    pub _scratch: Scratch,
}

/// Appoints the first node of `set` as the master of that in-sync set.
pub(super) async fn appoint(epoch: u64, set: &[&Server], settings: &str) {
    let mut copies = Vec::new();
    for node in set {
        copies.push(field(node, "insync_copy").await);
    }
    let (copy, copies) = (&copies[0], copies.join(","));
    for step in [format!("ask {copies}"), format!("tell {copies} {settings} 1000 0")] {
        let () = set[0].ask(&["SLAVEOF", "INSYNC", &format!("{epoch} {copy} {step}")]).await.unwrap();
    }
}

pub(super) async fn pair(settings: &str, lines: &[&str]) -> Pair {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = Binaries::locate(None, None).unwrap().node;
    let lines = [&["save \"\"", "repl-diskless-sync-delay 0", "notify-keyspace-events KA"], lines].concat();
    let master = ServerSpec::with_file("master", &program, &lines).start(&scratch).await.unwrap();
    let spec = ServerSpec::with_file("replica", &program, &lines)
        .line(format!("replicaof 127.0.0.1 {}", master.port()));
    let replica = spec.start(&scratch).await.unwrap();
    replica.follows(&master, LIMIT).await.unwrap();
    appoint(1, &[&master, &replica], settings).await;
    shows(&master, "insync_unacknowledged_bytes", "0").await;
    Pair { master, replica, _scratch: scratch }
}

/// Sends `text` on a new connection, and waits until the node has run the `last` command of it.
pub(super) async fn send(node: &Server, text: &str, last: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.addr()).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    let has_run = async || say(node, "CLIENT LIST").await.find(&format!(" cmd={last} ")).ok_or("not yet");
    wait::until(last, LIMIT, has_run).await.unwrap();
    stream
}

/// Reads everything until the node closes the connection.
pub(super) async fn rest(mut stream: TcpStream) -> String {
    let mut text = String::new();
    timeout(LIMIT, stream.read_to_string(&mut text)).await.unwrap().unwrap();
    text
}

#[tokio::test]
async fn nobody_learns_of_a_write_that_the_set_does_not_confirm() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &["io-threads 2"]).await;
    let listener = send(&master, "PSUBSCRIBE __keyspace*\r\n", "psubscribe").await;
    let waiter = send(&master, "BLPOP list 0\r\n", "blpop").await;
    replica.freeze().unwrap();
    let writer = send(&master, "SET secret 1\r\nRPUSH list secret\r\n", "rpush").await;
    let reader = send(&master, "KEYS *\r\n", "keys").await;
    let sleeper = send(&master, "BZPOPMIN none 0\r\n", "bzpopmin").await;
    let impatient = send(&master, "BRPOP none 0.01\r\n", "brpop").await;
    let validator = send(&master, "WATCH secret\r\nMULTI\r\nEXEC\r\n", "exec").await;
    assert_eq!((&*say(&master, "PING").await, &*say(&master, "PUBLISH news 1").await), ("PONG", "0"));
    for (stream, count) in
        [(writer, 2), (reader, 1), (listener, 0), (sleeper, 0), (impatient, 1), (validator, 3)]
    {
        let text = rest(stream).await;
        assert!(text.matches("-UNCOMMITTED").count() == count && !text.contains("secret"), "{text}");
    }
    refuses(&master, "GET secret", "reaches neither its in-sync set").await;
    // The waiter's reply is the only copy of its element, so it stays behind its barrier.
    assert!(waiter.try_read(&mut [0]).is_err());
    replica.thaw().unwrap();
    assert_eq!(super::pops::rest_after_quit(waiter).await, "*2 $4 list $6 secret +OK");
    shows(&master, "insync_state", "serving").await;
    assert_eq!(say(&master, "GET secret").await, "1");
}

#[tokio::test]
async fn held_replies_leave_when_the_master_is_told_and_fail_when_it_is_demoted() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &[]).await;
    assert_eq!(say(&replica, "CLIENT PAUSE 60000 WRITE").await, "OK");
    let writer = send(&master, "SET k 1\r\nINCR k\r\nQUIT\r\n", "quit").await;
    appoint(2, &[&master], "1,0,0").await;
    assert_eq!(rest(writer).await, "+OK\r\n:2\r\n+OK\r\n");

    appoint(3, &[&master, &replica], "1,0,0").await;
    let writer = send(&master, "DECR k\r\n", "decr").await;
    let demotion = format!(
        "MULTI\r\nSLAVEOF 127.0.0.1 {}\r\nCLIENT KILL TYPE normal\r\nEXEC\r\nQUIT\r\n",
        replica.port()
    );
    let mut sentinel = TcpStream::connect(master.addr()).await.unwrap();
    sentinel.write_all(demotion.as_bytes()).await.unwrap();
    assert!(!rest(sentinel).await.contains('-'));
    assert!(rest(writer).await.starts_with("-UNCOMMITTED"));
}

#[tokio::test]
async fn a_long_pipeline_of_large_replies_passes_the_barriers() {
    let Pair { master, replica: _replica, _scratch } = pair("1,0,0", &[]).await;
    let mut stream = TcpStream::connect(master.addr()).await.unwrap();
    let text = "SETRANGE k 9999 x\r\nGET k\r\n".repeat(600) + "QUIT\r\n";
    stream.write_all(text.as_bytes()).await.unwrap();
    assert_eq!(rest(stream).await.matches(":10000\r\n$10000\r\n").count(), 600);
}

#[tokio::test]
async fn bounded_loss_answers_at_once_and_then_refuses() {
    let Pair { master, replica, _scratch } = pair("0,0,1500", &[]).await;
    replica.freeze().unwrap();
    assert_eq!(say(&master, "SET k 1").await, "OK");
    let is_refused = async || say(&master, "SET k 1").await.find("max-unacknowledged-ms").ok_or("taken");
    wait::until("writes are refused", LIMIT, is_refused).await.unwrap();
    refuses(&master, "EVAL redis.call('del','k') 0", "max-unacknowledged-ms").await;
    assert_eq!(say(&master, "GET k").await, "1");
}

/// Waits until the node's file has `text`.
async fn remembers(node: &Server, text: &str) {
    let read = || std::fs::read_to_string(node.dir().join("dump.rdb.insync")).unwrap_or_default();
    wait::until(text, LIMIT, async || read().find(text).ok_or_else(read)).await.unwrap();
}

#[tokio::test]
async fn a_master_that_restarts_empty_serves_nobody_and_wipes_nobody() {
    let Pair { mut master, replica, _scratch } = pair("1,0,0", &[]).await;
    assert_eq!(say(&master, "SET k 1").await, "OK");
    remembers(&master, "terms 1/").await;
    master.restart().await.unwrap();
    refuses(&master, "GET k", "waits for the Sentinels").await;
    for node in [&master, &replica] {
        refuses(node, "REPLICAOF NO ONE", "only the Sentinels make a master").await;
    }
    assert_eq!(say(&master, "REPLICAOF INSYNC FORGET").await, "OK");
    assert_eq!(say(&master, "GET k").await, "");
    logs(&replica, "This replica keeps its data").await;
    assert_eq!(say(&replica, "GET k").await, "1");
}

/// Restarts the node, and returns whether it holds `copy`.
async fn returns_as(node: &mut Server, copy: &str) -> bool {
    node.restart().await.unwrap();
    let has_loaded = async || say(node, "INFO persistence").await.find("\nloading:0").ok_or("it loads");
    wait::until("it has loaded", LIMIT, has_loaded).await.unwrap();
    field(node, "insync_copy").await == copy
}

#[tokio::test]
async fn a_copy_outlives_a_shutdown_with_a_save_but_not_the_next_kill() {
    let Pair { mut master, replica: _replica, _scratch } = pair("1,0,0", &["save 3600 1"]).await;
    let copy = field(&master, "insync_copy").await;
    master.terminate().await.unwrap();
    assert!(returns_as(&mut master, &copy).await);
    assert!(!returns_as(&mut master, &copy).await);
}

#[tokio::test]
async fn without_a_mark_a_copy_outlives_a_kill_only_while_each_write_is_synced() {
    let Pair { mut master, mut replica, _scratch } = pair(
        "1,0,0",
        &["appendonly yes", "appendfsync always", "sync-when-alone no", "runtime-dir /dev/null/none"],
    )
    .await;
    remembers(&replica, "appendonly").await;
    assert_eq!(say(&master, "SET k 1").await, "OK");
    master.kill().unwrap();
    let copy = field(&replica, "insync_copy").await;
    assert!(returns_as(&mut replica, &copy).await);
    assert_eq!(say(&replica, "GET k").await, "1");
    assert_eq!(say(&replica, "CONFIG SET appendfsync everysec").await, "OK");
    assert!(!returns_as(&mut replica, &copy).await);
}

#[tokio::test]
async fn a_replica_that_must_not_be_promoted_is_wished_away() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &[]).await;
    assert_eq!(say(&replica, "CONFIG SET replica-priority 0").await, "OK");
    shows(&master, "insync_wanted", &field(&master, "insync_copy").await).await;
    refuses(&master, "CONFIG SET min-sync-replicas 2", "above target-sync-replicas").await;
    refuses(&replica, "CONFIG SET target-sync-replicas 0", "from its master").await;
}

#[tokio::test]
async fn without_sentinels_a_master_shuts_down_as_before_and_says_so() {
    let Pair { mut master, replica: _replica, _scratch } =
        pair("1,0,0", &["shutdown-on-sigterm failover"]).await;
    refuses(&master, "FAILOVER", "no Sentinel watches").await;
    master.terminate().await.unwrap();
    logs(&master, "without a failover: no Sentinel watches this node").await;
}

#[tokio::test]
async fn a_replica_that_was_written_to_is_another_copy_and_copies_its_master_anew() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &[]).await;
    assert_eq!(say(&master, "SET k 1").await, "OK");
    let copy = field(&replica, "insync_copy").await;
    let text = "CONFIG SET replica-read-only no\r\nDEL k\r\nCONFIG SET replica-read-only yes\r\nECHO x\r\n";
    send(&replica, text, "echo").await;
    assert_ne!(field(&replica, "insync_copy").await, copy);
    wait::until("the key is back", LIMIT, async || {
        (say(&replica, "GET k").await == "1").then_some(()).ok_or("no")
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_missing_password_is_not_taken_for_an_older_epoch() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &[]).await;
    assert_eq!(say(&master, "CONFIG SET requirepass x").await, "OK");
    assert_eq!(say(&replica, "CLIENT KILL TYPE master").await, "1");
    logs(&replica, "Check masterauth").await;
    assert!(!replica.log().contains("FORGET"));
}

#[tokio::test]
async fn a_missing_right_is_not_taken_for_an_older_epoch() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &[]).await;
    assert_eq!(say(&master, "ACL SETUSER limited on >x +ping +psync").await, "OK");
    assert_eq!(say(&replica, "CONFIG SET masteruser limited masterauth x").await, "OK");
    assert_eq!(say(&replica, "CLIENT KILL TYPE master").await, "1");
    logs(&replica, "the rights of masteruser").await;
    assert!(!replica.log().contains("FORGET"));
}

#[tokio::test]
async fn a_copy_does_not_outlive_the_repair_of_its_append_only_file() {
    let Pair { mut master, replica: _replica, _scratch } =
        pair("1,0,0", &["appendonly yes", "appendfsync always"]).await;
    let increment = master.dir().join("appendonlydir/appendonly.aof.1.incr.aof");
    let shorten = || {
        let file = std::fs::File::options().write(true).open(&increment).unwrap();
        file.set_len(file.metadata().unwrap().len() - 3).unwrap();
    };
    assert_eq!(say(&master, "SET k 1").await, "OK");
    let copy = field(&master, "insync_copy").await;
    master.terminate().await.unwrap();
    assert!(returns_as(&mut master, &copy).await);
    master.terminate().await.unwrap();
    shorten();
    assert!(!returns_as(&mut master, &copy).await);

    let copy = field(&master, "insync_copy").await;
    remembers(&master, &copy).await;
    master.kill().unwrap();
    shorten();
    let mut fix = std::process::Command::new("sh");
    fix.args(["-c", "echo y | \"$0\" check-aof --fix \"$1\""]).arg(master.program()).arg(&increment);
    assert!(fix.output().unwrap().status.success());
    assert!(!returns_as(&mut master, &copy).await);
}

#[tokio::test]
async fn a_master_that_asks_for_a_successor_answers_hellos_during_the_pause() {
    let Pair { master, replica: _replica, _scratch } = pair("1,0,0", &[]).await;
    let _sentinel = send(&master, "SUBSCRIBE __sentinel__:hello\r\n", "subscribe").await;
    assert_eq!(say(&master, "FAILOVER TIMEOUT 60000").await, "OK");
    assert_eq!(say(&master, "CLIENT PAUSE 60000 WRITE").await, "OK");
    assert_eq!(say(&master, "PUBLISH __sentinel__:hello x").await, "1");
    assert_eq!(say(&master, "FAILOVER ABORT").await, "OK");
    assert_eq!(field(&master, "master_handover").await, "");
}

#[tokio::test]
async fn commands_that_a_handover_holds_back_leave_the_stream_as_it_is() {
    let pair = pair("1,0,0", &[]).await;
    let master = &pair.master;
    assert_eq!(say(master, "CLIENT PAUSE 60000 WRITE").await, "OK");
    let order = format!("2 {} yield", field(master, "insync_copy").await);
    let () = master.ask(&["SLAVEOF", "INSYNC", &order]).await.unwrap();
    let offset = field(master, "master_repl_offset").await;
    let _held = (send(master, "INCR k\r\n", "incr").await, send(master, "GET k\r\n", "get").await);
    assert_eq!(field(master, "master_repl_offset").await, offset);
}

#[tokio::test]
async fn with_redis_server_between_replicas_of_a_set_reconnect() {
    let Pair { master, replica: _replica, _scratch } = pair("1,0,0", &[]).await;
    let ours = master.program().to_owned();
    let mut chain = vec![master];
    for (name, program) in [("redis", &Binaries::redis().unwrap().node), ("second", &ours), ("third", &ours)]
    {
        let before = &chain[chain.len() - 1];
        let spec = ServerSpec::with_file(name, program, &["save \"\"", "repl-diskless-sync-delay 0"]);
        let node =
            spec.line(format!("replicaof 127.0.0.1 {}", before.port())).start(&_scratch).await.unwrap();
        node.follows(before, LIMIT).await.unwrap();
        chain.push(node);
    }
    let [master, redis, second, third] = &chain[..] else { unreachable!() };
    let idle = field(third, "master_repl_offset").await;
    let has_beat = async || (field(third, "master_repl_offset").await != idle).then_some(()).ok_or("no beat");
    wait::until("a beat has passed", LIMIT, has_beat).await.unwrap();
    for middle in [redis, second] {
        assert_eq!(say(middle, "CLIENT KILL TYPE replica").await, "1");
    }
    assert_eq!(say(master, "SET k 1").await, "OK");
    answers(third, "GET k", "1").await;
}

/// Sends SHUTDOWN FAILOVER, and waits until the master has asked the test, as its Sentinel. Returns both connections.
async fn ask_for_handover(master: &Server) -> (TcpStream, TcpStream) {
    let sentinel = send(master, "SUBSCRIBE __sentinel__:hello\r\n", "subscribe").await;
    let operator = send(master, "SHUTDOWN FAILOVER SAVE\r\nQUIT\r\n", "shutdown").await;
    logs(master, "Asking for a failover").await;
    (sentinel, operator)
}

#[tokio::test]
async fn after_a_handover_only_unexecuted_commands_are_refused_and_the_operator_hears_of_a_failed_save() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &[]).await;
    std::fs::create_dir(master.dir().join("dump.rdb")).unwrap();
    let sleeper = send(&master, "BLPOP none 0\r\n", "blpop").await;
    let (_sentinel, operator) = ask_for_handover(&master).await;
    assert_eq!(say(&replica, "CLIENT PAUSE 60000 WRITE").await, "OK");
    let held = send(&master, "INCR k\r\n", "incr").await;
    let demotion =
        format!("MULTI\r\nSLAVEOF 127.0.0.1 {}\r\nCLIENT KILL TYPE normal\r\nEXEC\r\n", replica.port());
    let mut late = TcpStream::connect(master.addr()).await.unwrap();
    late.write_all(format!("{demotion}EVAL \"redis.call('del','k')\" 0\r\n").as_bytes()).await.unwrap();
    assert!(rest(late).await.lines().last().is_some_and(|line| line.starts_with("-READONLY ")));
    assert!(rest(sleeper).await.starts_with("-UNBLOCKED "));
    let text = rest(held).await;
    assert!(!text.contains('-'), "{text}");
    assert!(rest(operator).await.starts_with("-ERR Errors trying to SHUTDOWN"));
}

#[tokio::test]
async fn a_master_whose_replica_ends_too_does_not_wait_for_it() {
    let Pair { master, mut replica, _scratch } = pair("1,0,0", &[]).await;
    let _connections = ask_for_handover(&master).await;
    replica.kill().unwrap();
    logs(&master, "without a failover: no replica is online").await;
}

#[tokio::test]
async fn a_member_that_waits_for_its_own_replica_is_wished_away() {
    let Pair { master, replica, _scratch } = pair("1,0,0", &["shutdown-timeout 600"]).await;
    let spec = ServerSpec::with_file("last", master.program(), &["repl-diskless-sync-delay 0"])
        .line(format!("replicaof 127.0.0.1 {}", replica.port()));
    let last = spec.start(&_scratch).await.unwrap();
    last.follows(&replica, LIMIT).await.unwrap();
    last.freeze().unwrap();
    assert_eq!(say(&master, "SET k 1").await, "OK");
    // Pause writes, so that the master does not ask to drop a replica for being late.
    assert_eq!(say(&master, "CLIENT PAUSE 60000 WRITE").await, "OK");
    let copy = field(&master, "insync_copy").await;
    let () = master.ask(&["SLAVEOF", "INSYNC", &format!("2 {copy} yield")]).await.unwrap();
    shows(&master, "insync_unacknowledged_bytes", "0").await;
    let _operator = send(&replica, "SHUTDOWN\r\n", "shutdown").await;
    shows(&master, "insync_wanted", &copy).await;
}
