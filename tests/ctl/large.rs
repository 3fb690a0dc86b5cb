//! Large values: every verb sends them in pieces, and a restore leaves none half written.
//!
//! A target's append-only file shows what it was sent, so nothing here depends on time.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use redoubt_harness::binaries::find_in_path;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::cluster::{Cluster, LIMIT, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use redoubt_wire::resp::value::{Value, decode};

use crate::from_redis::installed;
use crate::{Run, ctl, node, program, scratch};

/// With this many elements, each value and the stream's pending list have more than [`MOST_BYTES`].
const ELEMENTS: u64 = 20_000;
/// The most that one command or transaction may bring.
const MOST_BYTES: usize = 700_000;
const KEYS: [&str; 6] = ["string", "list", "set", "hash", "zset", "stream"];
const RECORDS: [&str; 2] = ["appendonly yes", "auto-aof-rewrite-percentage 0"];

pub async fn alone(scratch: &Scratch, name: &str, program: &Path, lines: &[&str]) -> Server {
    let lines = [&["enable-debug-command yes", "save \"\"", "repl-diskless-sync-delay 0"], lines].concat();
    ServerSpec::with_file(name, program, &lines).start(scratch).await.unwrap()
}

pub async fn tell(server: &Server, lines: &str) {
    let mut link = client::connect(server.addr(), LONG_TIMEOUT).await.unwrap();
    for line in lines.split(';') {
        let words: Vec<&str> = line.split_whitespace().collect();
        client::cmd(&words).exec_async(&mut link).await.unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

/// Writes a value of each type with this many elements, and a string of 80 bytes for each. Of the stream's entries,
/// `pending` are pending in each of two groups, and some of those are trimmed or deleted.
pub async fn fill(server: &Server, elements: u64, pending: u64) {
    let add = "for at = tonumber(ARGV[1]), tonumber(ARGV[2]) do
                   local word = redis.sha1hex(at)
                   redis.call('APPEND', 'string', word .. word)
                   redis.call('RPUSH', 'list', word)
                   redis.call('SADD', 'set', word)
                   redis.call('HSET', 'hash', word, at)
                   redis.call('ZADD', 'zset', at / 7, word)
                   redis.call('XADD', 'stream', at .. '-1', 'word', word)
               end";
    let mut link = client::connect(server.addr(), LONG_TIMEOUT).await.unwrap();
    for first in (1..=elements).step_by(1000) {
        let [first, last] = [first, elements.min(first + 999)].map(|at| at.to_string());
        client::cmd(&["EVAL", add, "0", &first, &last]).exec_async(&mut link).await.unwrap();
    }
    let (half, far) = (pending / 2, 4_000_000_000_000u64);
    let lines = format!(
        "XGROUP CREATE stream g 0; XGROUP CREATE stream h 0; XGROUP CREATECONSUMER stream g idle;
         XREADGROUP GROUP g a COUNT {half} STREAMS stream >; XREADGROUP GROUP g b COUNT {half} STREAMS stream >;
         XREADGROUP GROUP h a COUNT {pending} STREAMS stream >; XCLAIM stream g b 0 5-1 RETRYCOUNT 9; XACK stream h 6-1;
         XTRIM stream MINID 3; XDEL stream 7-1 {elements}-1; PEXPIREAT set {far};
         HSET hash timed 1; HPEXPIREAT hash {far} FIELDS 1 timed"
    );
    tell(server, &lines).await;
}

/// A server with large values, and the folder of its backup.
async fn backed_up(scratch: &Scratch, lines: &str) -> (Server, PathBuf) {
    let (source, folder) = (alone(scratch, "source", &node(), &[]).await, scratch.path().join("backups"));
    fill(&source, ELEMENTS, ELEMENTS).await;
    tell(&source, lines).await;
    let run = verb(&format!("backup {} {} --json", source.addr(), folder.display())).await;
    let backup = run.ends(0, &[]).json()["backup"].as_str().unwrap().into();
    (source, backup)
}

async fn verb(line: &str) -> Run {
    ctl(line.split(' ')).await
}

async fn assert_equal(source: &Server, target: &Server, more: &str) {
    let line = format!("verify {} {} --strict --deliveries{more}", source.addr(), target.addr());
    verb(&line).await.ends(0, &["[OK]"]);
    assert_eq!(own_keys(target).await, [""; 0]);
}

async fn own_keys(server: &Server) -> Vec<String> {
    server.ask(&["KEYS", "redoubtctl*"]).await.unwrap()
}

/// Requires that the server's append-only file has all values, and no command or transaction that is large.
async fn assert_sent_in_pieces(server: &Server) {
    server.ask::<redis::Value>(&["WAITAOF", "0", "0", "0"]).await.unwrap();
    let bytes = std::fs::read(server.dir().join("appendonlydir/appendonly.aof.1.incr.aof")).unwrap();
    let (mut at, mut start, mut is_in_transaction) = (0, 0, false);
    while at < bytes.len() {
        if bytes[at] == b'#' {
            at += bytes[at..].iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |end| end + 1);
            continue;
        }
        let Some((Value::Array(words), len)) = decode(&bytes[at..]).unwrap() else { break };
        if !is_in_transaction {
            start = at;
        }
        at += len;
        let name = String::from_utf8_lossy(words[0].as_bytes().unwrap()).to_uppercase();
        assert!(at - start <= MOST_BYTES, "{} bytes up to a {name}", at - start);
        is_in_transaction = name == "MULTI" || (is_in_transaction && name != "EXEC");
    }
    assert!(at > KEYS.len() * MOST_BYTES, "the file has {at} bytes");
}

#[tokio::test]
async fn a_restore_and_a_move_send_pieces_and_their_dry_runs_send_none() {
    let scratch = scratch();
    let (source, backup) = backed_up(&scratch, "SELECT 2; SETRANGE other 1000000 x").await;
    for (name, line) in [
        ("restore", format!("restore @ {} --no-backup", backup.display())),
        ("move", format!("move {} @", backup.display())),
    ] {
        let target = alone(&scratch, name, &node(), &RECORDS).await;
        let line = line.replace('@', &target.addr().to_string());
        verb(&format!("{line} --dry-run")).await.ends(0, &["7 keys", "nothing was changed"]);
        let stats = target.info("stats").await.unwrap();
        assert!(stats["total_net_input_bytes"].parse::<u64>().unwrap() < 50_000, "{name}: {stats:?}");
        assert_eq!(target.ask::<u64>(&["DBSIZE"]).await.unwrap(), 0);
        verb(&format!("{line} --yes")).await.ends(0, &["[OK]"]);
        assert_sent_in_pieces(&target).await;
        assert_equal(&source, &target, "").await;
        let groups =
            async |it: &Server| it.ask::<redis::Value>(&["XINFO", "GROUPS", "stream"]).await.unwrap();
        assert_eq!(groups(&target).await, groups(&source).await);
    }
}

#[tokio::test]
async fn a_cluster_restores_and_imports_in_pieces_and_replaces_only_when_told_to() {
    let shape = Shape { node_timeout_ms: 60_000, ..Shape::of(&node(), 1, 0) };
    let cluster = Cluster::start(&RECORDS.into_iter().fold(shape, Shape::line), scratch()).await.unwrap();
    let ((source, backup), target) = (backed_up(cluster.scratch(), "SET small 1").await, &cluster.nodes[0]);
    let restore = format!("cluster restore {} {} --yes", target.addr(), backup.display());
    tell(target, "SET list mine; SETRANGE small 500000 x").await;
    verb(&restore).await.ends(0, &["2 keys existed", "Restored 5 keys"]);
    assert_eq!(target.ask::<String>(&["GET", "list"]).await.unwrap(), "mine");
    verb(&format!("{restore} --cluster-replace")).await.ends(0, &["Restored 7 keys"]);
    assert_equal(&source, target, "").await;

    let import = format!("cluster import {} --cluster-from {}", target.addr(), source.addr());
    tell(target, "FLUSHALL; SET list mine").await;
    verb(&format!("{import} --cluster-copy")).await.ends(1, &["having different values"]);
    verb(&format!("{import} --cluster-copy --cluster-replace")).await.ends(0, &[]);
    assert_equal(&source, target, " --expiry-slack 5m").await;
    tell(target, "DEL stream; DEL hash; DEL set").await;
    verb(&format!("{import} --yes")).await.ends(0, &["now holds 0 keys"]);
    assert_eq!(target.ask::<usize>(&["DBSIZE"]).await.unwrap(), KEYS.len() + 1);
    assert_sent_in_pieces(target).await;
}

#[tokio::test]
async fn a_value_that_was_interrupted_or_evicted_never_gets_its_name() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &[]).await;
    tell(&source, "SETRANGE string 30000000 x; SAVE").await;
    let target = alone(&scratch, "target", &node(), &["maxmemory 15mb"]).await;
    let file = source.dir().join("dump.rdb");
    let line = format!("restore {} {} --yes --merge --skip-memory-check", target.addr(), file.display());
    // The restore waits for room in the middle of the value.
    let stalled = async || {
        tell(&target, "CONFIG SET maxmemory 15mb; CONFIG RESETSTAT").await;
        let mut command = program();
        command.args(line.split(' ')).args(["--timeout", "5m"]);
        let child = command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).spawn();
        let is_full = async || {
            let keys = own_keys(&target).await.into_iter().find(|key| key.contains("draft"));
            let is_refused = target.info("errorstats").await.unwrap().contains_key("errorstat_EXECABORT");
            keys.filter(|_| is_refused).ok_or("it has room")
        };
        (child.unwrap(), wait::until("the target is full", LIMIT, is_full).await.unwrap())
    };
    let (child, draft) = stalled().await;
    tell(&target, &format!("DEL {draft}")).await;
    Run::from(child.wait_with_output().await.unwrap()).ends(1, &["first pieces of 'string'", "not complete"]);
    stalled().await.0.kill().await.unwrap();
    assert_eq!(target.ask::<u8>(&["EXISTS", "string"]).await.unwrap(), 0);
    tell(&target, "CONFIG SET maxmemory 0").await;
    verb(&line).await.ends(0, &["Restored 1 keys"]);
    assert_equal(&source, &target, "").await;
}

#[tokio::test]
async fn large_values_and_fields_whose_time_has_passed_are_not_restored() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &[]).await;
    let add = "redis.call('SETRANGE', 'string', 1000000, 'x') redis.call('PEXPIRE', 'string', 1)
               for _, key in ipairs({'all', 'most'}) do for at = 1, 1000 do
                   redis.call('HSET', key, at, string.rep('v', 1000)) redis.call('HPEXPIRE', key, 1, 'FIELDS', 1, at)
               end end
               redis.call('HSET', 'most', 'lasting', 1)";
    tell(&source, "DEBUG SET-ACTIVE-EXPIRE 0").await;
    source.ask::<()>(&["EVAL", add, "0"]).await.unwrap();
    tell(&source, "SAVE").await;
    let (target, file) = (alone(&scratch, "target", &node(), &[]).await, source.dir().join("dump.rdb"));
    let line = format!("restore {} {} --yes --no-backup", target.addr(), file.display());
    verb(&line).await.ends(0, &["1 keys have expired"]);
    assert_eq!(target.ask::<Vec<String>>(&["KEYS", "*"]).await.unwrap(), ["most"]);
    assert_eq!(target.ask::<Vec<String>>(&["HGETALL", "most"]).await.unwrap(), ["lasting", "1"]);
}

#[tokio::test]
async fn a_restore_fails_if_the_target_refuses_to_select_a_database() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &[]).await;
    tell(&source, "SELECT 1; SET one 1; SELECT 2; SET two 2; SAVE").await;
    let (target, file) = (alone(&scratch, "target", &node(), &[]).await, source.dir().join("dump.rdb"));
    // The check before a restore tries only the highest database.
    tell(&target, "ACL SETUSER default -select +select|0 +select|2").await;
    let line = format!("restore {} {} --yes --no-backup", target.addr(), file.display());
    verb(&line).await.ends(1, &["refuses `SELECT 1`", "not complete"]);
}

#[tokio::test]
async fn a_user_without_the_rights_for_pieces_is_warned_and_sends_whole_values() {
    let scratch = scratch();
    let (source, backup) = backed_up(&scratch, "PING").await;
    for lacking in ["zadd", "hpexpireat"] {
        let user = format!("user default on nopass ~* &* +@all -{lacking}");
        let target = alone(&scratch, lacking, &node(), &[&user]).await;
        let line = format!("restore {} {} --yes --no-backup", target.addr(), backup.display());
        verb(&line).await.ends(0, &["Large values are sent whole", &format!("'{lacking}'")]);
        assert_equal(&source, &target, "").await;
    }
}

fn redis_7_0() -> PathBuf {
    find_in_path("redis-server").expect("`tests/setup --full` installs redis-server")
}

/// Writes a stream with the IDs 1 to 20,000.
async fn fill_stream(server: &Server) {
    let add = "for at = 1, 20000 do redis.call('XADD', 'stream', at, 'word', redis.sha1hex(at)) end";
    server.ask::<()>(&["EVAL", add, "0"]).await.unwrap();
}

/// Saves a server's snapshot, and restores it into a new node.
async fn restored_from(scratch: &Scratch, source: &Server) -> Server {
    tell(source, "SAVE").await;
    let (target, file) = (alone(scratch, "target", &node(), &RECORDS).await, source.dir().join("dump.rdb"));
    verb(&format!("restore {} {} --yes --no-backup", target.addr(), file.display())).await.ends(0, &[]);
    target
}

#[tokio::test]
async fn a_large_stream_of_rdb_version_9_keeps_the_lag_of_its_groups() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &["rdb-version 9"]).await;
    fill_stream(&source).await;
    tell(&source, "XGROUP CREATE stream g $").await;
    let target = restored_from(&scratch, &source).await;
    let groups: Vec<HashMap<String, redis::Value>> =
        target.ask(&["XINFO", "GROUPS", "stream"]).await.unwrap();
    assert_eq!(groups[0]["lag"], redis::Value::Int(0));
}

#[tokio::test]
async fn very_many_consumers_go_in_pieces() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &[]).await;
    fill(&source, ELEMENTS, 10).await;
    let add =
        "for at = 1, 20000 do redis.call('XGROUP', 'CREATECONSUMER', 'stream', 'g', redis.sha1hex(at)) end";
    source.ask::<()>(&["EVAL", add, "0"]).await.unwrap();
    let target = restored_from(&scratch, &source).await;
    assert_sent_in_pieces(&target).await;
    assert_equal(&source, &target, "").await;
}

#[tokio::test]
async fn with_redis_server_a_large_stream_whose_last_id_has_moved_back_is_restored() {
    // An ID that is still pending is not given out again.
    for (pending, next) in [(1, "19999-1"), (20_000, "20000-1")] {
        let scratch = scratch();
        let source = alone(&scratch, "source", &redis_7_0(), &[]).await;
        fill_stream(&source).await;
        let read = format!("XGROUP CREATE stream g 0; XREADGROUP GROUP g a COUNT {pending} STREAMS stream >");
        tell(&source, &format!("{read}; XDEL stream 20000; XSETID stream 19999")).await;
        let target = restored_from(&scratch, &source).await;
        let id = next.replace("-1", "-*");
        assert_eq!(target.ask::<String>(&["XADD", "stream", &id, "a", "b"]).await.unwrap(), next);
    }
}

#[tokio::test]
async fn with_peers_with_redis_server_redis_7_0_loads_the_append_only_file_of_a_restore() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &installed("redis-8.8"), &[]).await;
    tell(&source, "SADD set a b").await;
    let mut target = restored_from(&scratch, &source).await;
    target.terminate().await.unwrap();
    let dir = format!("dir {}", target.dir().display());
    let redis = alone(&scratch, "redis", &redis_7_0(), &[RECORDS[0], &dir]).await;
    assert_eq!(redis.ask::<u8>(&["SCARD", "set"]).await.unwrap(), 2);
}

#[tokio::test]
async fn a_restore_does_not_go_on_at_the_new_owner_of_a_slot() {
    let shape = Shape { node_timeout_ms: 60_000, ..Shape::of(&node(), 1, 1) };
    let cluster = Cluster::start(&shape.line("maxmemory 15mb"), scratch()).await.unwrap();
    let source = alone(cluster.scratch(), "source", &node(), &[]).await;
    tell(&source, "SETRANGE string 30000000 x").await;
    let folder = cluster.scratch().path().join("backups");
    let made = verb(&format!("backup {} {} --json", source.addr(), folder.display())).await;
    let backup = made.ends(0, &[]).json()["backup"].as_str().unwrap().to_owned();
    let (master, replica) = (&cluster.nodes[0], &cluster.nodes[1]);
    let fail_over = async {
        // The restore waits for room in the middle of the value.
        let is_full = async || {
            let errors = master.info("errorstats").await.unwrap();
            errors.contains_key("errorstat_EXECABORT").then_some(()).ok_or("it has room")
        };
        wait::until("the master is full", LIMIT, is_full).await.unwrap();
        tell(replica, "CONFIG SET maxmemory 0; CLUSTER FAILOVER TAKEOVER").await;
    };
    let line = format!("cluster restore {} {backup} --yes --timeout 5m", master.addr());
    tokio::join!(verb(&line), fail_over).0.ends(1, &["not complete"]);
    assert_eq!(replica.ask::<u8>(&["EXISTS", "string"]).await.unwrap(), 0);
}

#[tokio::test]
async fn with_peers_large_values_go_through_redis_and_valkey_and_back() {
    let scratch = scratch();
    let (source, mut backup) = backed_up(&scratch, "PING").await;
    for (name, program) in
        [("valkey", installed("valkey-9.1")), ("redis", installed("redis-8.8")), ("ours", node())]
    {
        let target = alone(&scratch, name, &program, &[]).await;
        verb(&format!("restore {} {} --yes --no-backup", target.addr(), backup.display())).await.ends(0, &[]);
        assert_equal(&source, &target, "").await;
        backup = scratch.path().join(format!("from-{name}"));
        verb(&format!("backup {} {}", target.addr(), backup.display())).await.ends(0, &["(6 keys"]);
    }
}
