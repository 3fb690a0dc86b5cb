//! Atomic slot migration between real processes: CLUSTER MIGRATESLOTS and CLUSTER MIGRATION, the operator's controls,
//! and kills before and during the handover.
//!
//! Nodes 0 and 1 are source and target; if there are replicas, nodes 3 and 4 replicate them.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::cluster::reshard::Way;
use redoubt_harness::cluster::{Cluster, LIMIT, Shape};
use redoubt_harness::history::check;
use redoubt_harness::server::Server;
use redoubt_harness::traffic::{Profile, Traffic};
use redoubt_harness::wait;

use crate::typing::load_library;

/// The slot of the hash tag `{hello}`.
const SLOT: u16 = 866;
const KEYS: usize = 3000;

type Job = HashMap<String, String>;

async fn ask<T: redis::FromRedisValue>(node: &Server, line: &str) -> T {
    let words: Vec<&str> = line.split(' ').collect();
    node.ask(&words).await.unwrap_or_else(|error| panic!("{line:.80}: {error}"))
}

async fn run(node: &Server, line: &str) {
    ask(node, line).await
}

async fn refused(node: &Server, line: &str, text: &str) {
    let error = node.ask::<()>(&line.split(' ').collect::<Vec<_>>()).await.expect_err(line).to_string();
    assert!(error.contains(text), "{line}: {error}");
}

/// A cluster of three shards, with [`KEYS`] keys in [`SLOT`].
async fn filled(replicas: usize, lines: &[&str]) -> Cluster {
    let shape = Shape::of(&crate::node(), 3, replicas).line("enable-debug-command yes");
    let shape = lines.iter().fold(shape, |shape, line| shape.line(line));
    let cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
    let pairs: String = (0..KEYS).map(|n| format!(" {{hello}}{n} value-{n}")).collect();
    run(&cluster.nodes[0], &format!("MSET{pairs}")).await;
    cluster.synced_replicas(0).await.unwrap();
    cluster
}

async fn begin(cluster: &Cluster, from: usize, to: usize) {
    let line = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 999 NODE {}", cluster.id(to).await.unwrap());
    run(&cluster.nodes[from], &line).await;
}

/// Begins a migration, and pauses it when the target has a part of the keys.
async fn begin_and_pause(cluster: &Cluster, from: usize, to: usize) -> Job {
    let source = &cluster.nodes[from];
    run(source, "CONFIG SET cluster-slot-migration-rate-limit 2000").await;
    begin(cluster, from, to).await;
    newest(source, |job| job["state"] == "snapshotting" && job["eta_ms"] != "-1").await;
    assert_eq!(ask::<u8>(source, "CLUSTER MIGRATION PAUSE ALL").await, 1);
    run(source, "CONFIG SET cluster-slot-migration-rate-limit 0").await;
    reaches(source, "paused").await
}

async fn newest(node: &Server, is_awaited: impl Fn(&Job) -> bool) -> Job {
    let look = async || {
        let mut jobs: Vec<Job> =
            node.ask(&["CLUSTER", "GETSLOTMIGRATIONS"]).await.map_err(|error| error.to_string())?;
        if jobs.first().is_some_and(&is_awaited) { Ok(jobs.remove(0)) } else { Err(format!("{jobs:?}")) }
    };
    wait::until(&format!("the migration of {} gets there", node.name()), LIMIT, look).await.unwrap()
}

async fn reaches(node: &Server, state: &str) -> Job {
    newest(node, |job| job["state"] == state).await
}

/// Waits until a node stores `keys` keys, hidden ones included.
async fn stores(node: &Server, keys: usize) {
    let look = async || {
        let stats: HashMap<String, redis::Value> =
            node.ask(&["MEMORY", "STATS"]).await.map_err(|error| error.to_string())?;
        let stored = &stats["keys.count"];
        if *stored == redis::Value::Int(keys as i64) { Ok(()) } else { Err(format!("{stored:?}")) }
    };
    wait::until(&format!("{} stores {keys} keys", node.name()), LIMIT, look).await.unwrap();
}

/// Increments two keys at once, and follows MOVED, until it is told to stop. Any other error fails the test.
async fn count_up(mut at: SocketAddr, stop: Arc<AtomicBool>) -> u64 {
    let (mut count, mut both) = (0, redis::pipe());
    both.atomic().incr("{hello}count", 1).rpush("{hello}log", "x");
    loop {
        let mut connection = client::connect(at, LONG_TIMEOUT).await.unwrap();
        while let Ok(counts) = both.query_async::<(u64, u64)>(&mut connection).await {
            count += 1;
            assert_eq!(counts, (count, count));
            if stop.load(Relaxed) {
                return count;
            }
        }
        let error = client::cmd(&["GET", "{hello}count"]).exec_async(&mut connection).await.unwrap_err();
        assert_eq!(error.code(), Some("MOVED"), "{error}");
        at = error.redirect_node().unwrap().0.parse().unwrap();
    }
}

#[tokio::test]
async fn slots_move_there_and_back_with_all_types_and_writes() {
    let cluster = filled(1, &["cluster-node-timeout 3000"]).await;
    let [source, target, _, old_replica, new_replica, _] = &cluster.nodes[..] else { panic!("six nodes") };
    let many: String = (0..8000).map(|n| format!(" {n} member-{n}")).collect();
    for verb in ["RPUSH", "SADD", "HSET", "ZADD"] {
        run(source, &format!("{verb} {{hello}}small-{verb} 1 a")).await;
        run(source, &format!("{verb} {{hello}}large-{verb}{many}")).await;
    }
    for line in ["SETRANGE {hello}long 900000 x", "XADD {hello}stream * f v", "SET {hello}ttl v EX 9000"] {
        run(source, line).await;
    }
    let digest: String = ask(source, "DEBUG DIGEST").await;
    load_library(source, "lib", 1).await;
    let blocked = tokio::spawn(client::ask::<()>(source.addr(), LIMIT, &["BLPOP", "{hello}empty", "0"]));
    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(count_up(source.addr(), stop.clone()));

    begin(&cluster, 0, 1).await;
    let job = reaches(source, "success").await;
    assert_eq!((&*job["operation"], &*job["slot_ranges"]), ("EXPORT", "0-999"));
    assert_eq!(reaches(target, "success").await["name"], job["name"]);
    assert_eq!(ask::<usize>(source, "DBSIZE").await, 0);
    assert!(blocked.await.unwrap().unwrap_err().to_string().contains(&target.addr().to_string()));
    stop.store(true, Relaxed);
    assert_eq!(writer.await.unwrap(), ask::<u64>(target, "GET {hello}count").await);
    run(target, "DEL {hello}count {hello}log").await;
    cluster.synced_replicas(1).await.unwrap();
    assert_eq!(ask::<String>(new_replica, "DEBUG DIGEST").await, digest);
    assert_eq!(ask::<Vec<redis::Value>>(new_replica, "FUNCTION LIST").await.len(), 1);
    stores(old_replica, 0).await;

    let id: String = ask(source, "CLUSTER MIGRATION IMPORT 0 499 500 999").await;
    reaches(source, "success").await;
    let status: Vec<Job> = ask(source, &format!("CLUSTER MIGRATION STATUS ID {id}")).await;
    assert_eq!((status.len(), &*status[0]["operation"], &*status[0]["state"]), (1, "import", "completed"));
    assert_eq!(ask::<String>(source, "DEBUG DIGEST").await, digest);
    stores(new_replica, 0).await;
}

#[tokio::test]
async fn a_migration_that_is_refused_cancelled_or_given_up_leaves_the_slots_where_they_were() {
    let cluster = filled(0, &["cluster-node-timeout 3000"]).await;
    let (source, target, id) = (&cluster.nodes[0], &cluster.nodes[1], cluster.id(1).await.unwrap());
    for (ranges, text) in [
        ("5", "No end slot"),
        ("9 5", "9 is greater than end"),
        ("0 5 5 9", "5-9 overlaps with previous range 0-5"),
        ("0 16384", "out of range slot"),
        ("0 16383", "span multiple shards"),
        ("16383 16383", "not served by this node"),
    ] {
        refused(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {ranges} NODE {id}"), text).await;
    }
    refused(source, "CLUSTER CANCELSLOTMIGRATIONS", "No migrations ongoing").await;
    for (node, line, state, message) in [
        (source, "CLUSTER CANCELSLOTMIGRATIONS", "cancelled", "operator"),
        (target, "CLUSTER MIGRATION CANCEL ALL", "cancelled", ""),
        (target, "FLUSHALL", "failed", "flushed"),
        (target, "CONFIG SET maxmemory 1", "failed", "OOM"),
    ] {
        assert_eq!(begin_and_pause(&cluster, 0, 1).await["keys_total"], KEYS.to_string());
        assert_eq!(ask::<usize>(target, "DBSIZE").await, 0);
        assert_eq!(ask::<usize>(target, "CLUSTER COUNTKEYSINSLOT 866").await, 0);
        refused(source, &format!("CLUSTER SETSLOT 866 MIGRATING {id}"), "export in progress").await;
        refused(target, "CLUSTER MIGRATION IMPORT 7 8", "already migrating slot 7").await;
        run(node, line).await;
        assert!(reaches(source, state).await["message"].contains(message), "{line}");
        reaches(target, state).await;
        stores(target, 0).await;
        assert_eq!(ask::<usize>(source, "DBSIZE").await, KEYS);
    }
    run(target, "CONFIG SET maxmemory 0").await;
    run(target, "ACL SETUSER mover on >secret +cluster|handover").await;
    run(target, "ACL SETUSER default -cluster|handover").await;
    begin(&cluster, 0, 1).await;
    assert!(reaches(source, "failed").await["message"].contains("masterauth"));
    run(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 5461 NODE {id} AUTH mover secret")).await;
    reaches(source, "success").await;
    assert_eq!(ask::<usize>(target, "DBSIZE").await, KEYS);
    // The source has given away its last slot, so it becomes the target's replica.
    source.follows(target, LIMIT).await.unwrap();
}

#[tokio::test]
async fn successors_clean_up_after_masters_that_were_killed_during_the_copy() {
    let mut cluster = filled(1, &[]).await;
    begin_and_pause(&cluster, 0, 1).await;
    // Restart the target's replica without its dump, so that it learns of the import from a snapshot.
    cluster.nodes[4].kill().unwrap();
    std::fs::remove_file(cluster.nodes[4].dir().join("dump.rdb")).ok();
    cluster.nodes[4].revive().await.unwrap();
    cluster.settled().await.unwrap();
    assert_eq!(ask::<usize>(&cluster.nodes[4], "DBSIZE").await, 0);
    cluster.nodes[1].kill().unwrap();
    reaches(&cluster.nodes[0], "failed").await;
    reaches(&cluster.nodes[4], "failed").await;
    stores(&cluster.nodes[4], 0).await;

    cluster.settled().await.unwrap();
    begin_and_pause(&cluster, 0, 4).await;
    cluster.nodes[0].kill().unwrap();
    reaches(&cluster.nodes[4], "failed").await;
    stores(&cluster.nodes[4], 0).await;
    assert_eq!(cluster.owner(SLOT).await.unwrap(), 3);
    cluster.settled().await.unwrap();
    begin(&cluster, 3, 4).await;
    reaches(&cluster.nodes[3], "success").await;
    assert_eq!(ask::<usize>(&cluster.nodes[4], "DBSIZE").await, KEYS);
}

#[tokio::test]
async fn a_target_that_returns_from_its_file_deletes_a_part_and_keeps_the_whole() {
    let mut cluster = filled(0, &["appendonly yes", "appendfsync always"]).await;
    begin_and_pause(&cluster, 0, 1).await;
    cluster.nodes[1].kill().unwrap();
    cluster.nodes[1].revive().await.unwrap();
    cluster.settled().await.unwrap();
    stores(&cluster.nodes[1], 0).await;
    begin_and_pause(&cluster, 0, 1).await;
    run(&cluster.nodes[0], "CLUSTER MIGRATION RESUME ALL").await;
    reaches(&cluster.nodes[0], "success").await;
    for node in &mut cluster.nodes[..2] {
        node.kill().unwrap();
        node.revive().await.unwrap();
    }
    cluster.settled().await.unwrap();
    assert_eq!(ask::<usize>(&cluster.nodes[1], "DBSIZE").await, KEYS);
    stores(&cluster.nodes[0], 0).await;
}

#[tokio::test]
async fn a_target_with_save_points_saves_keys_functions_and_scripts_before_the_source_gives_them_up() {
    let mut cluster = filled(0, &["cluster-node-timeout 4000", "save 3600 1"]).await;
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    load_library(source, "lib", 1).await;
    load_library(target, "lib", 2).await;
    begin(&cluster, 0, 1).await;
    let job = reaches(source, "failed").await;
    assert!(job["message"].contains("different code in the function library 'lib'"), "{job:?}");
    assert_eq!(job["keys_done"], "0");
    run(target, "FUNCTION FLUSH").await;

    // A folder at the snapshot's path makes saving fail.
    let snapshot = target.dir().join("dump.rdb");
    std::fs::create_dir_all(snapshot.join("obstacle")).unwrap();
    begin(&cluster, 0, 1).await;
    newest(source, |job| job["state"] == "failed" && job["message"].contains("cannot save the keys")).await;
    assert_eq!(ask::<usize>(source, "DBSIZE").await, KEYS);
    std::fs::remove_dir_all(snapshot).unwrap();
    run(target, "FUNCTION FLUSH").await;

    begin_and_pause(&cluster, 0, 1).await;
    load_library(source, "lib", 3).await;
    let script: String = source.ask(&["SCRIPT", "LOAD", "return 4"]).await.unwrap();
    run(source, "CLUSTER MIGRATION RESUME ALL").await;
    reaches(source, "success").await;
    cluster.nodes[1].kill().unwrap();
    cluster.nodes[1].revive().await.unwrap();
    cluster.settled().await.unwrap();
    assert_eq!(ask::<usize>(&cluster.nodes[1], "DBSIZE").await, KEYS);
    assert_eq!(ask::<u8>(&cluster.nodes[1], "FCALL lib 1 {hello}1").await, 3);
    assert_eq!(ask::<u8>(&cluster.nodes[1], &format!("EVALSHA {script} 1 {{hello}}1")).await, 4);
}

/// `REDOUBT_MIGRATION_ROUNDS` asks for more kills. The simulator reaches each step on purpose; this test leaves the
/// moment of the kill to chance.
#[tokio::test]
async fn a_kill_around_the_handover_leaves_one_owner_with_all_keys() {
    let rounds = crate::repeats::count("REDOUBT_MIGRATION_ROUNDS", 2, 16);
    let mut cluster = filled(1, &[]).await;
    for round in 0..rounds {
        let from = cluster.owner(SLOT).await.unwrap();
        let to = cluster.owner(if from % 3 == 0 { 6000 } else { 2000 }).await.unwrap();
        let replica = cluster.synced_replicas(from).await.unwrap()[0];
        // The source cannot offer the slots while its replica is frozen.
        begin_and_pause(&cluster, from, to).await;
        cluster.nodes[replica].freeze().unwrap();
        run(&cluster.nodes[from], "CLUSTER MIGRATION RESUME ALL").await;
        newest(&cluster.nodes[from], |job| job["state"] != "snapshotting").await;
        cluster.nodes[replica].thaw().unwrap();
        let mut watcher = client::connect(cluster.nodes[from].addr(), LONG_TIMEOUT).await.unwrap();
        let list = client::cmd(&["CLUSTER", "GETSLOTMIGRATIONS"]);
        let began = Instant::now();
        while list.query_async::<Vec<Job>>(&mut watcher).await.unwrap()[0]["state"] == "waiting-to-pause" {
            assert!(began.elapsed() < LIMIT, "the handover does not begin");
        }
        std::thread::sleep(Duration::from_micros(round / 2 % 8 * 700));
        let victim = if round % 2 == 0 { to } else { from };
        cluster.nodes[victim].kill().unwrap();

        cluster.owner(if victim % 3 == 0 { 2000 } else { 6000 }).await.unwrap();
        cluster.nodes[victim].revive().await.unwrap();
        let serves = async || {
            let owner = cluster.owner(SLOT).await?;
            cluster.nodes[owner].ask::<String>(&["GET", "{hello}7"]).await.map(|_| owner)
        };
        let owner = wait::until("the slot is served", LIMIT, serves).await.unwrap();
        println!("round {round}: from {from} to {to}, {victim} killed, {owner} owns the slots");
        cluster.settled().await.unwrap();
        for (index, node) in cluster.nodes.iter().enumerate() {
            stores(node, if index % 3 == owner % 3 { KEYS } else { 0 }).await;
        }
    }
}

#[tokio::test]
async fn with_redis_server_as_replicas_slots_move_and_as_target_they_stay() {
    let (ours, redis) = (crate::node(), Binaries::redis().unwrap().node);
    let pair = vec![ours, redis.clone()];
    let shape = Shape { node_timeout_ms: 4000, ..Shape::mixed(vec![pair.clone(), pair, vec![redis]]) };
    let cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
    run(&cluster.nodes[0], "SET {hello}text v").await;
    run(&cluster.nodes[0], "SADD {hello}set a b").await;
    load_library(&cluster.nodes[0], "lib", 1).await;
    begin(&cluster, 0, 2).await;
    assert!(reaches(&cluster.nodes[0], "failed").await["message"].contains("key by key"));
    begin(&cluster, 0, 1).await;
    reaches(&cluster.nodes[0], "success").await;
    stores(&cluster.nodes[3], 0).await;
    stores(&cluster.nodes[4], 2).await;
    assert_eq!(ask::<Vec<redis::Value>>(&cluster.nodes[4], "FUNCTION LIST").await.len(), 1);
    assert!(!cluster.nodes[4].log().contains("CRITICAL"));
}

#[tokio::test]
async fn an_import_that_cannot_fit_does_not_empty_a_cache() {
    let cluster = filled(0, &["cluster-node-timeout 3000", "maxmemory-policy allkeys-lru"]).await;
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    run(source, "DEBUG POPULATE 20000 {hello} 2000").await;
    run(target, "DEBUG POPULATE 4000 {c} 2000").await;
    let used: u64 = target.info("memory").await.unwrap()["used_memory"].parse().unwrap();
    run(target, &format!("CONFIG SET maxmemory {}", used + (8 << 20))).await;
    begin(&cluster, 0, 1).await;
    assert!(reaches(source, "failed").await["message"].contains("OOM"));
    assert!(ask::<usize>(target, "DBSIZE").await > 2000);
}

#[tokio::test]
async fn a_reshard_under_load_only_redirects() {
    let shape = Shape::of(&crate::node(), 2, 1).line("cluster-allow-replica-migration no");
    let cluster = Cluster::start(&Shape { node_timeout_ms: 5_000, ..shape }, crate::scratch()).await.unwrap();
    let profile = Profile { rate: 1_000, timeout: Duration::from_secs(10), ..Profile::default() };
    let traffic = Traffic::start(&cluster, profile).await.unwrap();
    traffic.advances(1_000).await.unwrap();
    cluster.reshard(0, 1, 8_192, Way::Atomic).await.unwrap();
    traffic.advances(300).await.unwrap();
    let history = traffic.finish(&cluster).await.unwrap();
    assert!(history.requests.iter().any(|request| request.redirected));
    assert_eq!(history.requests.iter().find_map(|request| request.error.as_ref()), None);
    let findings = check(&history);
    assert!(findings.is_clean(), "{findings}");
}
