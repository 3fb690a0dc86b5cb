//! Values of all types and sizes from each kind of source, the choice of keys, and what the check refuses.

use std::slice::from_ref;

use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::server::Server;

use super::{
    FAILURE_TIMEOUT_MS, Moving, SWITCH, alone, assert_equal, cluster, command, data, move_to, peer, send,
    until_reply, verify, write,
};
use crate::{node, run, scratch};

fn library(name: &str) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function() return 7 end)")
}

/// Writes small values of all types, and large ones that go in pieces.
async fn fill(source: &Server) {
    let (wide, far) = ("w".repeat(300), "4000000000000");
    let mut lines = format!(
        "SET text a; SET number 7; SET expiring a PXAT {far}; SET ages a PXAT 253402300799000; SET minute a EX 600;
         RPUSH list a 1; SADD set a b; SADD numbers 1 2; ZADD zset 1.5 a inf b; HSET hash a 1 b 2; PFADD log a;
         HSET timed a 1 b 2; HPEXPIREAT timed {far} FIELDS 1 a; XADD stream 1-1 a 1; XGROUP CREATE stream g 0;
         XREADGROUP GROUP g c STREAMS stream >; SETRANGE long:text 3000000 end; PEXPIREAT long:text {far};
         RPUSH long:list {};",
        "x".repeat(1_100_000)
    );
    for at in 1..=1000 {
        lines += &format!(
            "RPUSH long:list {wide}{at}; SADD long:set {wide}{at}; ZADD long:zset 0.{at} {wide}{at};
             HSET long:hash {at} {wide}; XADD long:stream {at}-1 {at} {wide};"
        );
    }
    lines += &format!(
        "HPEXPIREAT long:hash {far} FIELDS 2 7 999; XGROUP CREATE long:stream g 0;
         XREADGROUP GROUP g c COUNT 5 STREAMS long:stream >; XDEL long:stream 2-1 1000-1; PEXPIREAT long:set {far}"
    );
    send(source, &lines).await;
    source.ask::<String>(&["FUNCTION", "LOAD", &library("first")]).await.unwrap();
}

/// Writes whose form in the stream needs care.
async fn change(source: &Server) {
    let payload: Vec<u8> = source.ask(&["DUMP", "timed"]).await.unwrap();
    let mut link = redoubt_harness::client::connect(source.addr(), super::LIMIT).await.unwrap();
    redis::cmd("RESTORE").arg("restored").arg(500_000).arg(payload).exec_async(&mut link).await.unwrap();
    source.ask::<String>(&["FUNCTION", "LOAD", &library("second")]).await.unwrap();
    let lines = format!(
        "FUNCTION DELETE first; MSET a 1 b 2 c 3; DEL a text; MULTI; INCR number; SMOVE set other a; EXEC;
         SET session 1 EX 900; EXPIRE session 950 GT; HSETEX timed EX 900 FIELDS 1 c 3; PERSIST expiring;
         XADD long:stream MAXLEN ~ 600 LIMIT 150 * a 1; XREADGROUP GROUP g d COUNT 2 STREAMS long:stream >;
         RENAME b {{b}}2; PUBLISH news 1; SET longer {}; SET done 1",
        "y".repeat(5_000_000)
    );
    send(source, &lines).await;
}

/// Creates a hash with RESTORE, from a payload that the move does not hold in memory.
async fn restore_long(source: &Server) {
    let pairs: String = (0..5).map(|at| format!(" {at} {}", "z".repeat(900_000))).collect();
    send(source, &format!("CONFIG SET rdbcompression no; HSET wide{pairs}; HEXPIRE wide 900 FIELDS 1 3"))
        .await;
    let mut link = redoubt_harness::client::connect(source.addr(), super::LIMIT).await.unwrap();
    let payload: Vec<u8> = super::ask(&mut link, &["DUMP", "wide"]).await;
    assert!(payload.len() > 4 << 20);
    let mut restore = redis::cmd("RESTORE");
    restore.arg("wide").arg(800_000).arg(payload).arg("REPLACE").exec_async(&mut link).await.unwrap();
}

#[tokio::test]
async fn all_types_and_writes_move_into_a_cluster_and_the_source_then_refuses_writes() {
    let (scratch, target) = (scratch(), cluster(&node(), 2, 0).await);
    let source = alone(&scratch, "source", &node(), &[]).await;
    fill(&source).await;
    move_to(&source, &target.nodes[0], "--dry-run").await.ends(0, &["Copy 19 keys", "nothing was changed"]);
    assert!(data(&target.nodes).await.is_empty());
    let moving = Moving::following(&source, &target.nodes[0], "").await;
    change(&source).await;
    until_reply(&target.nodes, "GET done", "1").await;
    let sides = [source.addr(), target.nodes[0].addr()].map(|address| address.to_string());
    let during = crate::ctl(["verify", &sides[0], &sides[1]]).await;
    during.ends(0, &["a move has deferred expiry times", "Different: 0. Unchecked: 0."]);
    let ended = move_to(&source, &target.nodes[1], "--cut-over --json").await;
    assert_eq!(ended.ends(0, &[SWITCH]).json()["source_refuses_writes"], true);
    moving.fails("Another run").await;
    verify(&source, &target.nodes[0]).await;
    assert_equal(from_ref(&source), &target.nodes).await;
    assert!(source.ask::<()>(&["SET", "late", "1"]).await.unwrap_err().to_string().contains("NOREPLICAS"));
}

#[tokio::test]
async fn with_peers_all_types_and_writes_move_through_redis_and_valkey_and_back() {
    let (scratch, redis, valkey) = (scratch(), peer("redis-8.8"), peer("valkey-9.1"));
    for (at, (from, to)) in [(&redis, &valkey), (&valkey, &node()), (&node(), &redis)].into_iter().enumerate()
    {
        let source = alone(&scratch, &format!("source-{at}"), from, &[]).await;
        let target = alone(&scratch, &format!("target-{at}"), to, &[]).await;
        fill(&source).await;
        let moving = Moving::following(&source, &target, "").await;
        change(&source).await;
        send(&source, "SELECT 3; SET third 1; COPY third copied DB 4; MOVE third 5").await;
        restore_long(&source).await;
        send(&source, "HSET bounds a 1 b 2; HEXPIRE bounds 1000 FIELDS 1 a; HEXPIRE bounds 9000 FIELDS 1 b")
            .await;
        moving.kill().await;
        // A cut-over that fails leaves true times behind, with which these conditions compare.
        move_to(&source, &target, "--cut-over --hold 1ms").await.ends(1, &["longer than --hold"]);
        send(&source, "HEXPIRE bounds 5000 LT FIELDS 2 a b; HEXPIRE bounds 2000 GT FIELDS 2 a b").await;
        move_to(&source, &target, "--cut-over").await.ends(0, &[SWITCH]);
        assert_equal(from_ref(&source), from_ref(&target)).await;
    }
}

#[tokio::test]
async fn with_peers_idempotent_producers_go_on_at_the_target() {
    let (scratch, redis) = (scratch(), peer("redis-8.8"));
    let source = alone(&scratch, "source", &redis, &["stream-idmp-duration 3600"]).await;
    let target = alone(&scratch, "target", &node(), &["stream-idmp-duration 3600"]).await;
    let early = ["XADD small IDMP p 1 * a 1", "XADD long IDMPAUTO p * a 1"];
    let late = ["XADD small IDMP p 2 MAXLEN 0 * a 2", "XADD long IDMPAUTO p MAXLEN ~ 9000 * b 2 c 3"];
    send(&source, &format!("XADD long * a {};", "w".repeat(300)).repeat(1000)).await;
    send(&source, &early.join(";")).await;
    let moving = Moving::following(&source, &target, "").await;
    send(&source, &[&late[..], &late, &early, &["XCFGSET long IDMP-DURATION 3600"]].concat().join(";")).await;
    // Only the source forgets this message, and so takes it twice.
    send(&source, "CONFIG SET stream-idmp-maxsize 1; XADD brief IDMP p 1 * a 1; XADD brief IDMP p 2 * a 2")
        .await;
    send(&source, "XADD brief IDMP p 1 * a 1").await;
    moving.kill().await;
    move_to(&source, &target, "--cut-over").await.ends(0, &[SWITCH]);
    // The target takes each of these for a duplicate.
    send(&target, &[early, late].concat().join(";")).await;
    assert_equal(from_ref(&source), from_ref(&target)).await;
    let valkey = alone(&scratch, "valkey", &peer("valkey-9.1"), &[]).await;
    move_to(&source, &valkey, "").await.ends(1, &["idempotent producers", "Nothing was changed."]);
    // As a replica it would drop the tool's whole transactions.
    let master = alone(&scratch, "master", &node(), &[]).await;
    send(&valkey, &format!("REPLICAOF 127.0.0.1 {}", master.port())).await;
    valkey.catches_up(&master, super::LIMIT).await.unwrap();
    move_to(&source, &master, "").await.ends(1, &[&format!("{} has no streams with", valkey.port())]);
}

#[tokio::test]
async fn several_databases_move_into_a_cluster_that_has_them() {
    let scratch = scratch();
    let shape = Shape { node_timeout_ms: FAILURE_TIMEOUT_MS, ..Shape::mixed(vec![vec![node()]]) };
    let target = Cluster::start(&shape.line("cluster-databases 4"), crate::scratch()).await.unwrap();
    let source = alone(&scratch, "source", &node(), &[]).await;
    send(&source, "SET a 0; SELECT 1; SET a 1 EX 900; SELECT 2; SET flushed 1").await;
    let moving = Moving::following(&source, &target.nodes[0], "").await;
    send(&source, "INCR a; SELECT 2; FLUSHDB; SELECT 1; INCR a; COPY a a DB 2; MOVE a 3").await;
    moving.kill().await;
    move_to(&source, &target.nodes[0], "--cut-over").await.ends(0, &[SWITCH]);
    assert_eq!(assert_equal(from_ref(&source), &target.nodes).await, 3);
}

#[tokio::test]
async fn a_snapshot_and_an_append_only_file_move_and_a_damaged_one_changes_nothing() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &["appendonly yes", "appendfsync always"]).await;
    fill(&source).await;
    source.ask::<()>(&["SAVE"]).await.unwrap();
    let (target, cut) = (alone(&scratch, "target", &node(), &[]).await, scratch.path().join("cut.rdb"));
    let bytes = std::fs::read(source.dir().join("dump.rdb")).unwrap();
    std::fs::write(&cut, &bytes[..bytes.len() - 100]).unwrap();
    run(&mut command(cut.to_str().unwrap(), &target, "")).await.ends(1, &["cut off", "Nothing was changed."]);
    let part = source.dir().join("appendonlydir/appendonly.aof.1.incr.aof");
    run(&mut command(part.to_str().unwrap(), &target, "")).await.ends(1, &["only a part", "Name its folder"]);
    for name in ["dump.rdb", "appendonlydir"] {
        let path = source.dir().join(name);
        run(&mut command(path.to_str().unwrap(), &target, "--rate-limit 50mb"))
            .await
            .ends(0, &["Moved 19 keys"]);
        assert_equal(from_ref(&source), from_ref(&target)).await;
        send(&target, "FLUSHALL; FUNCTION FLUSH").await;
    }
}

#[tokio::test]
async fn the_folder_of_an_append_only_file_moves_also_with_backups_in_it() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &["appendonly yes", "appendfsync always"]).await;
    let target = alone(&scratch, "target", &node(), &[]).await;
    let folder = source.dir().join("appendonlydir").display().to_string();
    send(&source, "SET early 1").await;
    crate::ctl(["backup", &source.addr().to_string(), &folder]).await.ends(0, &[]);
    send(&source, "SET late 1").await;
    run(&mut command(&folder, &target, "")).await.ends(0, &["Moved 2 keys"]);
}

#[tokio::test]
async fn a_source_that_refuses_psync_is_scanned() {
    let scratch = scratch();
    let source =
        alone(&scratch, "source", &node(), &["user default on nopass ~* &* +@all -psync -replconf"]).await;
    let target = alone(&scratch, "target", &node(), &[]).await;
    fill(&source).await;
    move_to(&source, &target, "").await.ends(1, &["refuses PSYNC", "--scan"]);
    move_to(&source, &target, "--scan").await.ends(1, &["notify-keyspace-events", "Nothing was changed."]);
    send(&source, "CONFIG SET notify-keyspace-events EA; SELECT 2; SET flushed 1").await;
    let moving = Moving::following(&source, &target, "--scan").await;
    send(&source, "INCR number; DEL text; RENAME list renamed; EXPIRE hash 900; SET done 1").await;
    until_reply(from_ref(&target), "GET done", "1").await;
    until_reply(from_ref(&target), "EXISTS number text list renamed", "2").await;
    send(&source, "CONFIG SET notify-keyspace-events Eg").await;
    moving.fails("does not announce its writes").await;
    move_to(&source, &target, "--scan --cut-over").await.ends(1, &["does not announce its writes"]);
    send(&source, "CONFIG SET notify-keyspace-events EA; DEL set; SELECT 2; FLUSHDB").await;
    move_to(&source, &target, "--scan --cut-over").await.ends(0, &[SWITCH]);
    assert_equal(from_ref(&source), from_ref(&target)).await;
}

#[tokio::test]
async fn the_check_names_what_the_target_cannot_take() {
    let (scratch, shards) = (scratch(), cluster(&node(), 1, 0).await);
    let (source, target) = (alone(&scratch, "source", &node(), &[]).await, &shards.nodes[0]);
    let refuses = async |more: &str, text: &str| {
        move_to(&source, target, more).await.ends(1, &[text, "Nothing was changed."]);
    };
    send(&source, "SET a 1; RENAME a b; SETRANGE long 20000000 x; SELECT 2; SET c 1").await;
    refuses("", "cannot select database 2").await;
    send(target, "SET b mine; CONFIG SET maxmemory 15mb").await;
    refuses("--db 0", "has the key 'b' in database 0 already").await;
    refuses("--db 0 --merge", "has the key 'b' in database 0 already").await;
    refuses("--db 0 --except b", "`maxmemory`").await;
    move_to(&source, target, "--db 0 --match c* --dry-run").await.ends(0, &["The source has run RENAME"]);
    send(target, "CONFIG SET maxmemory-policy allkeys-lru").await;
    refuses("--db 2 --into-db 0", "may evict keys").await;
    move_to(&source, &source, "").await.ends(1, &["the same deployment"]);
    assert!(data(&shards.nodes).await.into_keys().eq([(0, "b".to_owned())]));
}

#[tokio::test]
async fn a_flush_empties_only_the_keys_that_one_shard_has_brought() {
    let (scratch, source) = (scratch(), cluster(&node(), 2, 0).await);
    // The first shard has `b` and `c`, and the second has `a` and `d`.
    write(&source.nodes, "SET a 1; SET b 1; SET c 1; SET d 1").await;
    let target = [alone(&scratch, "target", &node(), &[]).await];
    send(&target[0], "SELECT 1; SET {b}mine 1; SET c mine; SELECT 0; SET b mine").await;
    let options = "--merge --except c --db 0 --into-db 1";
    let moving = Moving::following(&source.nodes[0], &target[0], options).await;
    send(&source.nodes[0], "SET {b}2 1; FLUSHALL; SET {b}3 1").await;
    move_to(&source.nodes[0], &target[0], "").await.ends(1, &["has the options '--db 0 --except c"]);
    let ended =
        move_to(&source.nodes[0], &target[0], &format!("{options} --cut-over --keep-source-writable")).await;
    ended.ends(0, &[SWITCH, "holds its writes until"]);
    moving.fails("Another run").await;
    let keys: Vec<_> = data(&target).await.into_keys().map(|(db, key)| format!("{db}:{key}")).collect();
    assert_eq!(keys, ["0:b", "1:a", "1:c", "1:d", "1:{b}3", "1:{b}mine"]);
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn with_peers_memory_depends_neither_on_the_keys_nor_on_a_large_value() {
    let (scratch, shards) = (scratch(), cluster(&peer("valkey-9.1"), 1, 0).await);
    let source = alone(&scratch, "source", &peer("redis-8.8"), &["enable-debug-command yes"]).await;
    let keys = crate::repeats::count("REDOUBT_MOVE_KEYS", 1_000_000, 2_000_000);
    let mut link = redoubt_harness::client::connect(source.addr(), super::LIMIT).await.unwrap();
    super::ask::<()>(&mut link, &["DEBUG", "POPULATE", &keys.to_string(), "key", "100"]).await;
    let add = "local part = string.rep('x', 2^20) for at = 1, 64 do redis.call('HSET', KEYS[1], ARGV[1] .. at, part) end";
    for part in 0..16 {
        super::ask::<()>(&mut link, &["EVAL", add, "1", "gigabyte", &format!("{part}:")]).await;
    }
    let moving = Moving::following(&source, &shards.nodes[0], "--skip-memory-check").await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", moving.child.id().unwrap())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    let peak_kib: u64 = peak.unwrap().parse().unwrap();
    println!("{}peak: {peak_kib} KiB", moving.kill().await);
    assert!(peak_kib < 200_000_000 / 1024);
    move_to(&source, &shards.nodes[0], "--cut-over").await.ends(0, &[SWITCH]);
    assert_eq!(shards.nodes[0].ask::<u64>(&["DBSIZE"]).await.unwrap(), keys + 1);
    assert_eq!(shards.nodes[0].ask::<u64>(&["HLEN", "gigabyte"]).await.unwrap(), 1024);
}
