//! Sources that are newer than Redoubt: their formats, and the types and commands that a node lacks.

use std::slice::from_ref;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt};

use super::{Moving, SWITCH, alone, command, data, move_to, pair, peer, send, until_reply};
use crate::{ctl, node, run, scratch};

#[tokio::test]
async fn the_snapshots_of_newer_servers_are_moved_and_restored() {
    let scratch = scratch();
    let target = alone(&scratch, "target", &node(), &[]).await;
    let address = target.addr().to_string();
    for name in ["compact", "later", "commands", "lz4", "zstd"] {
        let file = format!("{}/../node/tests/stored/newer/{name}.rdb", env!("CARGO_MANIFEST_DIR"));
        let mut restore = crate::program();
        restore.args(["restore", &address, &file, "--yes", "--no-backup"]);
        for mut verb in [command(&file, &target, ""), restore] {
            send(&target, "FLUSHALL").await;
            let ended = run(&mut verb).await;
            assert_eq!(ended.ends(0, &["2 keys"]).out.contains("newer than this program"), name == "later");
            let users = [
                r#"hash -1 {"age": "42", "name": "Ann"} [-1, -1]"#,
                r#"hash -1 {"age": "7", "name": "Bob"} [-1, -1]"#,
            ];
            assert_eq!(Vec::from_iter(data(from_ref(&target)).await.into_values()), users, "{name}");
        }
    }
}

#[tokio::test]
async fn the_members_and_marks_of_redis_8_12_are_moved_and_restored() {
    let scratch = scratch();
    let target = [alone(&scratch, "target", &node(), &[]).await];
    for (name, question, answer) in
        [("members", "OBJECT ENCODING few", "listpackex"), ("redis-8.12", "BLESS SET guarded NO-EVICT", "0")]
    {
        let mut restore = crate::program();
        restore.args(["restore", &target[0].addr().to_string(), &stored(name), "--yes", "--no-backup"]);
        for mut verb in [command(&stored(name), &target[0], ""), restore] {
            send(&target[0], "FLUSHALL").await;
            assert!(!run(&mut verb).await.ends(0, &["4 keys"]).out.contains("BLESS"));
            until_reply(&target, question, answer).await;
        }
    }
}

fn stored(name: &str) -> String {
    format!("{}/../node/tests/stored/newer/{name}.rdb", env!("CARGO_MANIFEST_DIR"))
}

#[tokio::test]
async fn with_peers_a_target_without_the_members_and_marks_of_redis_8_12_is_refused() {
    let scratch = scratch();
    let target = alone(&scratch, "target", &peer("redis-8.8"), &[]).await;
    run(&mut command(&stored("members"), &target, "")).await.ends(1, &["has no members that expire, as '"]);
    run(&mut command(&stored("members"), &target, "--except few --except many")).await.ends(0, &["2 keys"]);
    send(&target, "FLUSHALL").await;
    run(&mut command(&stored("redis-8.12"), &target, "")).await.ends(0, &["4 keys", "such as 'guarded'"]);
    send(&target, "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru").await;
    let mut restore = crate::program();
    restore.args(["restore", &target.addr().to_string(), &stored("redis-8.12"), "--yes", "--no-backup"]);
    run(&mut restore).await.ends(1, &["may evict keys, but BLESS protects 'guarded'"]);
}

#[tokio::test]
async fn the_times_of_members_are_deferred_during_a_move_and_restored_at_its_end() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    send(&source, "SADD s a b c d; SPEXPIREAT s 4000000000000 MEMBERS 2 a b; BLESS SET s NO-EVICT").await;
    let moving = Moving::following(&source, &target[0], "").await;
    let writes =
        "SADDEX t EX 9000 MEMBERS 2 a e; SEXPIRE s 8000 LT MEMBERS 1 b; SMOVE s t b; SUNIONSTORE u s t;
                  BLESS SET u NO-EVICT; SET done 1";
    send(&source, writes).await;
    until_reply(&target, "GET done", "1").await;
    let payload: Vec<u8> = source.ask(&["DUMP", "t"]).await.unwrap();
    let mut link = redoubt_harness::client::connect(source.addr(), super::LIMIT).await.unwrap();
    for key in ["s", "new"] {
        redis::cmd("RESTORE")
            .arg(key)
            .arg(0)
            .arg(&payload[..])
            .arg("REPLACE")
            .exec_async(&mut link)
            .await
            .unwrap();
    }
    let time_of_a = ["SPEXPIRETIME", "u", "MEMBERS", "1", "a"];
    assert_eq!(target[0].ask::<[u64; 1]>(&time_of_a).await.unwrap(), [54_000_000_000_000]);
    move_to(&source, &target[0], "--cut-over").await.ends(0, &[SWITCH]);
    moving.fails("Another run").await;
    for key in ["s", "t", "u"] {
        for words in
            [&["SPEXPIRETIME", key, "MEMBERS", "5", "a", "b", "c", "d", "e"][..], &["BLESS", "GET", key]]
        {
            let (there, here) = (source.ask::<redis::Value>(words).await, target[0].ask(words).await);
            assert_eq!(there.unwrap(), here.unwrap(), "{words:?}");
        }
    }
}

#[tokio::test]
async fn with_peers_a_cut_over_reads_no_set_of_a_source_whose_members_cannot_expire() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &peer("redis-8.8"), &[]).await;
    let target = alone(&scratch, "target", &node(), &[]).await;
    send(&source, "SADD s a b; HSETEX h EX 9000 FIELDS 1 f v").await;
    move_to(&source, &target, "--cut-over").await.ends(0, &[SWITCH]);
    let calls = target.info("commandstats").await.unwrap();
    assert!(calls.contains_key("cmdstat_hpexpiretime"), "{calls:?}");
    assert!(!calls.contains_key("cmdstat_spexpiretime"), "{calls:?}");
}

#[tokio::test]
async fn with_peers_a_resumed_move_asks_an_older_target_for_no_times_of_members() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &[]).await;
    let target = alone(&scratch, "target", &peer("redis-8.8"), &[]).await;
    send(&source, "SADD s a; SADD t b; SET expiring 1 EX 9000").await;
    Moving::following(&source, &target, "").await.kill().await;
    // This cut-over fails in its last step, after it has restored the times.
    send(&target, "ACL SETUSER default -unlink").await;
    move_to(&source, &target, "--cut-over").await.ends(1, &["NOPERM"]);
    send(&target, "ACL SETUSER default +unlink").await;
    send(&source, "SUNIONSTORE u s t").await;
    move_to(&source, &target, "--cut-over").await.ends(0, &[SWITCH]);
    assert_eq!(target.ask::<u64>(&["SCARD", "u"]).await.unwrap(), 2);
}

#[tokio::test]
async fn the_stream_of_redis_8_10_is_moved() {
    let scratch = scratch();
    let (master, target) = pair(&scratch).await;
    // A replica passes its master's stream on as it is, and so stands in for Redis 8.10 and its HIMPORT.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    send(&master, &format!("REPLICAOF 127.0.0.1 {}", listener.local_addr().unwrap().port())).await;
    let mut link = play_master(&listener).await;
    until_reply(from_ref(&master), "HGET user:1 name", "Ann").await;
    let moving = Moving::following(&master, &target[0], "--except x*").await;
    let payload = b"\x1f\x01\x01\x04name\x03Eve\x0f\x00\0\0\0\0\0\0\0\0";
    let restore =
        redis::cmd("RESTORE").arg("user:3").arg(0).arg(&payload[..]).arg("REPLACE").get_packed_command();
    link.write_all(&restore).await.unwrap();
    until_reply(from_ref(&master), "HGET user:3 name", "Eve").await;
    until_reply(&target, "HGET user:3 name", "Eve").await;
    let mut pass_on = async |lines: &str| {
        for line in lines.split(';') {
            let command = redoubt_harness::client::cmd(&Vec::from_iter(line.split(' '))).get_packed_command();
            link.write_all(&command).await.unwrap();
        }
    };
    pass_on("RPUSH x 1;LMOVEM x x2 LEFT RIGHT;RPUSH a 1 2;LMOVEM a b LEFT RIGHT").await;
    until_reply(&target, "LINDEX b 0", "1").await;
    pass_on("LMOVEM x2 b LEFT RIGHT").await;
    moving.fails("`LMOVEM x2 b …`, which cannot be moved: it uses keys that are moved together").await;
}

/// Sends the first replica that connects a snapshot of Redis 8.10, and returns its connection.
async fn play_master(listener: &tokio::net::TcpListener) -> tokio::io::BufReader<tokio::net::TcpStream> {
    let snapshot = include_bytes!("../../../node/tests/stored/newer/compact.rdb");
    let mut link = tokio::io::BufReader::new(listener.accept().await.unwrap().0);
    loop {
        let mut line = String::new();
        assert!(link.read_line(&mut line).await.unwrap() > 0);
        match line.trim() {
            "PING" => link.write_all(b"+PONG\r\n").await.unwrap(),
            "REPLCONF" => link.write_all(b"+OK\r\n").await.unwrap(),
            "PSYNC" => break,
            _ => {}
        }
    }
    let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), snapshot.len());
    link.write_all(&[head.as_bytes(), snapshot].concat()).await.unwrap();
    link
}

#[tokio::test]
async fn with_peers_a_dry_run_lists_what_cannot_move_and_except_passes_over_it() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &peer("redis-8.8"), &["notify-keyspace-events EA"]).await;
    let target = alone(&scratch, "target", &node(), &[]).await;
    let writes = format!(
        "SET plain 1; ARSET x:a 0 word 12 3.5 {}; ARSET x:a 900000 far; ARINSERT x:b 1 2; ARGET x:a 0; ARGET x:a 1;
         VADD x:v VALUES 2 1 1 e; SAVE",
        "long".repeat(50)
    );
    send(&source, &writes).await;
    let lists = [
        "2 keys are each a sparse array, which the target does not hold: 'x:a', 'x:b' in database 0",
        "1 key is a vector set, which the target does not hold: 'x:v' in database 0",
    ];
    for options in ["--dry-run", "--dry-run --scan"] {
        let commands = "ARGET (2), ARINSERT (1), ARSET (2), VADD (1).";
        move_to(&source, &target, options).await.ends(1, &lists).ends(1, &[commands, "Nothing was changed"]);
    }
    let (address, file) = (target.addr().to_string(), source.dir().join("dump.rdb"));
    let restore = ["restore", &address, file.to_str().unwrap(), "--yes", "--no-backup", "--except=x:*"];
    ctl(&restore[..5]).await.ends(1, &lists);
    assert!(data(from_ref(&target)).await.is_empty());
    ctl(restore).await.ends(0, &["Restored 1 keys"]);

    send(&target, "FLUSHALL").await;
    move_to(&source, &target, "--dry-run --except x:*").await.ends(0, &["Copy 1 keys"]);
    move_to(&source, &target, "--dry-run --match p*").await.ends(0, &["takes writes again after the hold"]);
    let moving = Moving::following(&source, &target, "--except x:*").await;
    send(&source, "ARSET x:a 1 again; VADD x:v VALUES 2 1 2 f; INCR plain").await;
    until_reply(from_ref(&target), "GET plain", "2").await;
    send(&source, "COPY x:a x:c; ARSET late 0 1").await;
    moving.fails("ARSET late 0").await;
    Moving::start(&source, &target, "--except x:*")
        .fails("a sparse array, which the target does not hold: 'late'")
        .await;

    until_reply(from_ref(&target), "GET plain", "2").await;

    let redis = alone(&scratch, "redis", &peer("redis-8.8"), &[]).await;
    move_to(&source, &redis, "--cut-over").await.ends(0, &[SWITCH]);
    until_reply(from_ref(&redis), "ARGET x:a 900000", "far").await;
    until_reply(from_ref(&redis), "VCARD x:v", "2").await;
}

#[tokio::test]
async fn with_peers_a_scan_brings_streams_and_arrays_into_redis_8_8() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &peer("redis-8.8"), &["notify-keyspace-events EA"]).await;
    let target = alone(&scratch, "target", &peer("redis-8.8"), &[]).await;
    send(&source, "XADD events 1-1 a 1; ARSET array 0 x").await;
    let moving = Moving::following(&source, &target, "--scan").await;
    until_reply(from_ref(&target), "XLEN events", "1").await;
    until_reply(from_ref(&target), "ARGET array 0", "x").await;
    moving.kill().await;
}

#[tokio::test]
async fn with_peers_a_dry_run_names_a_replicas_commands_and_the_scripts_that_stay() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &peer("redis-8.8"), &["repl-diskless-sync-delay 0"]).await;
    let follows = format!("replicaof 127.0.0.1 {}", source.addr().port());
    let replica = alone(&scratch, "replica", &peer("redis-8.8"), &[&follows]).await;
    let target = alone(&scratch, "target", &node(), &[]).await;
    send(&source, "SET plain 1").await;
    until_reply(from_ref(&replica), "GET plain", "1").await;
    send(&replica, "ARGET array 0").await;
    send(&source, "SCRIPT LOAD return(1)").await;
    move_to(&source, &target, "--dry-run").await.ends(0, &["ARGET (1).", "its cached scripts (1)"]);

    // A replica that cannot be asked costs only a warning.
    replica.freeze().unwrap();
    move_to(&source, &target, "--dry-run --match p*")
        .await
        .ends(0, &["does not answer, so", "takes writes again"]);
    replica.thaw().unwrap();
    let mut listener = tokio::net::TcpStream::connect(source.addr()).await.unwrap();
    listener.write_all(b"SUBSCRIBE news\r\n").await.unwrap();
    listener.readable().await.unwrap();
    send(&source, "ACL SETUSER default -subscribe -pubsub").await;
    move_to(&source, &target, "--dry-run").await.ends(0, &["the replicas' clients use were not checked"]);
}
