//! Tests of single commands in a batch: time, reply modes, transactions and HTTP.

use crate::request::Output;
use crate::testing::Harness;

#[test]
fn a_lock_behind_a_slow_command_gets_its_whole_time() {
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;
    static NOW_NS: AtomicU64 = AtomicU64::new(0);
    let mut h = Harness::new();
    h.engine.driver.ticks = || NOW_NS.load(Relaxed);
    let mut batch = h.engine.begin(h.client, h.now_ms).unwrap();
    let mut reply = super::Reply::new(batch.session().protocol);
    NOW_NS.store(1_400_000_000, Relaxed);
    batch.execute(&[b"PING"], &mut reply);
    batch.execute(&[b"SET", b"lock", b"me", b"PX", b"150"], &mut reply);
    drop(batch);
    h.now_ms += 1400;
    assert_eq!(h.run("PTTL lock"), ":150\r\n");
}

#[test]
fn a_slow_transaction_of_quicker_commands_is_named() {
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;
    static NOW_NS: AtomicU64 = AtomicU64::new(0);
    let mut h = Harness::new();
    h.engine.driver.ticks = || NOW_NS.fetch_add(100_000_000, Relaxed);
    for line in ["MULTI"].into_iter().chain(["INCR n"; 6]).chain(["EXEC"]) {
        h.run(line);
    }
    let noted = h.engine.figures.slow_command.take();
    assert!(
        matches!(&noted, Some(redoubt_history::Event::SlowCommand { command, .. }) if command == "EXEC"),
        "{noted:?}"
    );
}

#[test]
fn client_reply_off_leaves_what_is_told_of_subscriptions() {
    let mut h = Harness::new();
    h.run("CLIENT REPLY OFF");
    assert_eq!(h.run("SUBSCRIBE c"), "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    assert_eq!(h.run("SUBSCRIBE"), "", "errors are replies");
    assert_eq!(h.run("UNSUBSCRIBE c"), "*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n");
    assert_eq!(h.run("PING"), "");
}

#[test]
fn a_subcommand_named_reset_is_not_taken_for_the_command() {
    let mut h = Harness::new();
    h.run("MULTI");
    assert_eq!(h.run("SLOWLOG RESET"), "+QUEUED\r\n");
    h.run("DISCARD");
    h.run("SUBSCRIBE c");
    assert!(h.run("SLOWLOG RESET").starts_with("-ERR Can't execute 'slowlog|reset'"));
}

#[test]
fn what_comes_behind_an_error_in_a_transaction_does_not_hide_it() {
    let mut h = Harness::new();
    h.run("MULTI");
    h.run("GET");
    assert_eq!(h.run("SET k v"), "+QUEUED\r\n");
    let other = h.connect();
    h.run_as(other, "CONFIG SET min-replicas-to-write 1");
    assert_eq!(h.run("EXEC"), "-EXECABORT Transaction discarded because of previous errors.\r\n");
}

#[test]
fn a_transaction_whose_watched_key_has_changed_is_not_judged_by_its_commands() {
    let mut h = Harness::new();
    let other = h.connect();
    h.run("WATCH k");
    h.run_as(other, "SET k v");
    h.run("MULTI");
    assert_eq!(h.run("SET k w"), "+QUEUED\r\n");
    h.run_as(other, "CONFIG SET min-replicas-to-write 1");
    assert_eq!(h.run("EXEC"), "*-1\r\n");
}

#[test]
fn exec_may_do_no_more_than_each_of_its_commands() {
    let mut h = Harness::new();
    h.run("SET k v");
    h.run("REPLICAOF localhost 1");
    h.run("MULTI");
    h.run("GET k");
    h.run("CONFIG SET replica-serve-stale-data no");
    let other = h.connect();
    h.run_as(other, "CONFIG SET replica-serve-stale-data no");
    assert!(h.run("EXEC").starts_with("-EXECABORT Transaction discarded because of: MASTERDOWN "));
    h.run("MULTI");
    h.run("PUBLISH c m");
    assert_eq!(h.run("EXEC"), "*1\r\n:0\r\n");
}

#[test]
fn a_request_of_http_ends_the_connection_before_its_body_is_read() {
    for first in ["POST / HTTP/1.1", "Host: localhost"] {
        let mut h = Harness::new();
        h.run("MULTI");
        assert_eq!(h.run(first), "");
        assert!(h.session().close_asap);
        assert!(
            matches!(&h.engine.take_outputs()[..], [Output::Log(line)] if line.contains("127.0.0.1:50001"))
        );
    }
}

#[test]
fn a_replica_without_a_whole_copy_does_not_say_that_keys_are_missing() {
    let mut h = Harness::new();
    h.run("REPLICAOF 127.0.0.1 1");
    for line in ["GET k", "EXISTS k", "DBSIZE", "SCAN 0", "EVAL \"return redis.call('get', 'k')\" 0"] {
        assert!(h.run(line).starts_with("-LOADING"), "{line}");
    }
    assert_eq!(h.run("PING"), "+PONG\r\n");
    h.run("CONFIG SET replica-serve-stale-data yes");
    assert_eq!(h.run("GET k"), "$-1\r\n");

    let mut h = Harness::new();
    h.run("SET k v");
    h.run("REPLICAOF 127.0.0.1 1");
    assert_eq!(h.run("GET k"), "$1\r\nv\r\n", "old data are served");
    h.engine.dataset.is_partial = true;
    assert!(h.run("GET other").starts_with("-LOADING"));
}
