//! A master and its replicas compare their numbers of keys: what that finds, and what it must not take for a difference.

use std::path::Path;
use std::time::Duration;

use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{dataset, wait};

use crate::interop_replication::{count, ours, peer};
use crate::resync::{logged, scratch, start};
use crate::sick_disk::shows;

const LIMIT: Duration = Duration::from_secs(60);
const OFTEN: &str = "repl-ping-replica-period 1";

async fn say(server: &Server, line: &str) {
    server.ask::<redis::Value>(&Vec::from_iter(line.split(' '))).await.unwrap();
}

async fn start_replica(scratch: &Scratch, name: &str, master: &Server, line: &str) -> Server {
    let replica =
        start(scratch, name, &[&format!("replicaof 127.0.0.1 {}", master.port()), OFTEN, line]).await;
    replica.follows(master, LIMIT).await.unwrap();
    replica
}

async fn keys(server: &Server) -> usize {
    server.ask(&["DBSIZE"]).await.unwrap()
}

/// Waits until a replica has run two more REPLCONF of its master, and requires that it has found no difference.
async fn agrees(replica: &Server) {
    let calls = async || {
        let stats = replica.info("commandstats").await.unwrap();
        let calls = stats.get("cmdstat_replconf").and_then(|stat| stat.split(['=', ',']).nth(1));
        calls.map_or(0, |calls| calls.parse::<u64>().unwrap())
    };
    let before = calls().await;
    let has_compared = async || if calls().await >= before + 2 { Ok(()) } else { Err("too few") };
    wait::calmly_until("the master's counts arrive", LIMIT, has_compared).await.unwrap();
    assert!(!replica.log().contains("differs from its master:"), "{}", replica.log());
}

#[tokio::test]
async fn a_replica_with_other_keys_keeps_them_until_an_operator_lets_it_copy() {
    let scratch = scratch();
    let master = start(&scratch, "master", &[OFTEN]).await;
    say(&master, "SET shared 1").await;
    let mut replica = start_replica(&scratch, "replica", &master, "save 3600 1").await;
    agrees(&replica).await;
    say(&replica, "DEBUG POPULATE 5").await;
    logged(&replica, &format!("it has 6 keys, and 127.0.0.1:{} has 1.", master.port())).await;
    shows(&replica, "replica_may_differ", "1").await;

    // Neither a failed command, nor a broken link, nor a restart is a decision.
    say(&master, "LPUSH key:0 element").await;
    shows(&replica, "master_failed_commands", "1").await;
    say(&master, "CLIENT KILL TYPE replica").await;
    say(&master, "SET later 1").await;
    replica.catches_up(&master, LIMIT).await.unwrap();
    let read = || std::fs::read_to_string(replica.dir().join("dump.rdb.replica")).unwrap_or_default();
    wait::until("it is on disk", LIMIT, async || read().find("other-counts").ok_or_else(read)).await.unwrap();
    replica.terminate().await.unwrap();
    replica.restart().await.unwrap();
    replica.catches_up(&master, LIMIT).await.unwrap();
    shows(&replica, "replica_keys_differ", "1").await;
    assert_eq!((keys(&master).await, keys(&replica).await, count(&master, "sync_full").await), (3, 7, 1));

    say(&replica, "CLIENT KILL TYPE master").await;
    logged(&replica, "This node gives up 7 keys").await;
    logged(&replica, "The replaced data are in").await;
    replica.catches_up(&master, LIMIT).await.unwrap();
    assert_eq!(keys(&replica).await, 3);
    let info = replica.info("replication").await.unwrap();
    assert!(!info.contains_key("replica_may_differ") && !info.contains_key("replica_keys_differ"));
}

#[tokio::test]
async fn a_member_that_returns_with_other_keys_leaves_the_set_without_waiting_for_a_ping() {
    let lines =
        "target-sync-replicas 1\nenable-debug-command yes\nrepl-ping-replica-period 3600\nrepl-timeout 7200";
    let cluster = Cluster::start(&Shape::of(&ours(), 1, 2).line(lines), scratch()).await.unwrap();
    let master = &cluster.nodes[0];
    shows(master, "insync_replicas", "1").await;
    for replica in &cluster.nodes[1..] {
        say(replica, "DEBUG POPULATE 1").await;
    }
    say(master, "CLIENT KILL TYPE replica").await;
    for replica in &cluster.nodes[1..] {
        shows(replica, "replica_keys_differ", "1").await;
    }
    shows(master, "insync_replicas", "0").await;
    let refusal = cluster.nodes[1].ask::<()>(&["CLUSTER", "FAILOVER"]).await.unwrap_err().to_string();
    assert!(refusal.contains("differ") || refusal.contains("in-sync"), "{refusal}");
    say(&cluster.nodes[1], "CLIENT KILL TYPE master").await;
    shows(master, "insync_replicas", "1").await;
    assert_eq!((keys(&cluster.nodes[1]).await, keys(&cluster.nodes[2]).await), (0, 1));
}

#[tokio::test]
async fn expiry_eviction_reloads_and_restarts_are_no_difference() {
    let scratch = scratch();
    let mut master = start(&scratch, "master", &[OFTEN, "save 3600 1"]).await;
    dataset::fill(master.addr()).await.unwrap();
    let mut replica = start_replica(&scratch, "replica", &master, "appendonly yes").await;
    dataset::churn(master.addr(), 2_000, 1).await.unwrap();
    agrees(&replica).await;

    // These keys and fields have expired, but nobody has deleted them yet.
    say(&master, "DEBUG SET-ACTIVE-EXPIRE 0").await;
    for line in
        ["SET brief 1 PX 1", "HSETEX fields PX 1 FIELDS 1 a 1", "SET moved 1", "MOVE moved 3", "SWAPDB 3 4"]
    {
        say(&master, line).await;
    }
    let late = start_replica(&scratch, "late", &master, "databases 64").await;
    say(&replica, "DEBUG RELOAD").await;
    replica.restart().await.unwrap();
    tokio::join!(agrees(&replica), agrees(&late));
    say(&master, "SAVE").await;
    master.terminate().await.unwrap();
    master.restart().await.unwrap();
    tokio::join!(agrees(&replica), agrees(&late));

    say(&master, "CONFIG SET maxmemory-policy volatile-random maxmemory 1").await;
    say(&master, "CONFIG SET maxmemory 0").await;
    say(&master, "DEBUG RELOAD").await;
    assert!(count(&master, "evicted_keys").await > 0);
    tokio::join!(agrees(&replica), agrees(&late));
}

#[tokio::test]
async fn writes_that_are_meant_for_one_node_are_no_difference() {
    let scratch = scratch();
    let mut master = start(&scratch, "master", &[OFTEN, "save 3600 1"]).await;
    let writable = start_replica(&scratch, "writable", &master, "replica-read-only no").await;
    say(&writable, "SET own 1").await;
    let chained = start_replica(&scratch, "chained", &writable, "").await;
    let mut plain = start_replica(&scratch, "plain", &master, "save 3600 1").await;
    agrees(&chained).await;
    let script = "redis.set_repl(redis.REPL_NONE) redis.call('MSET', 'a', 1, 'b', 1)";
    let () = master.ask(&["EVAL", script, "0"]).await.unwrap();
    tokio::join!(agrees(&plain), agrees(&writable), agrees(&chained));
    assert_eq!([keys(&master).await, keys(&chained).await, keys(&plain).await], [2, 1, 0]);

    master.terminate().await.unwrap();
    plain.terminate().await.unwrap();
    master.restart().await.unwrap();
    plain.restart().await.unwrap();
    agrees(&plain).await;
    assert_eq!([keys(&master).await, keys(&plain).await], [2, 0]);
}

#[tokio::test]
async fn keys_that_a_migration_hides_or_deletes_are_no_difference() {
    let cluster = Cluster::start(&Shape::of(&ours(), 2, 1).line(OFTEN), scratch()).await.unwrap();
    let [source, target, replicas @ ..] = &cluster.nodes[..] else { unreachable!() };
    let fill = "for n = 1, 5000 do redis.call('SET', KEYS[1] .. n, n) end";
    let () = source.ask(&["EVAL", fill, "1", "{b}"]).await.unwrap();
    let id: String = target.ask(&["CLUSTER", "MYID"]).await.unwrap();
    say(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {id}")).await;
    let has_moved = async || match (keys(source).await, keys(target).await) {
        (0, 5000) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until("the keys have moved", LIMIT, has_moved).await.unwrap();
    for replica in replicas {
        agrees(replica).await;
        assert!(!replica.info("replication").await.unwrap().contains_key("replica_may_differ"));
    }
}

/// Lets another program follow a master whose stream has counts, pass them on, and take over.
async fn follows_counts(program: &Path) {
    let scratch = scratch();
    let master = start(&scratch, "master", &[OFTEN]).await;
    let reader = start_replica(&scratch, "reader", &master, "").await;
    let follows = format!("replicaof 127.0.0.1 {}", master.port());
    let lines =
        [&follows, "repl-diskless-sync-delay 0", "propagation-error-behavior panic", "appendonly yes"];
    let other = ServerSpec::with_file("other", program, &lines).start(&scratch).await.unwrap();
    other.follows(&master, LIMIT).await.unwrap();
    let chained = start_replica(&scratch, "chained", &other, "").await;
    // A handshake offers options that a master may refuse.
    let errors = count(&other, "total_error_replies").await;
    dataset::fill(master.addr()).await.unwrap();
    tokio::join!(agrees(&reader), agrees(&chained));
    dataset::assert_same(&master, &other).await.unwrap();
    assert_eq!((count(&master, "sync_full").await, count(&master, "sync_partial_ok").await), (2, 0));
    assert_eq!(count(&other, "total_error_replies").await, errors);

    say(&other, "REPLICAOF NO ONE").await;
    say(&reader, &format!("REPLICAOF 127.0.0.1 {}", other.port())).await;
    dataset::churn(other.addr(), 200, 1).await.unwrap();
    reader.follows(&other, LIMIT).await.unwrap();
    dataset::assert_same(&other, &reader).await.unwrap();
}

#[tokio::test]
async fn with_peers_redis_8_ignores_the_counts() {
    follows_counts(&peer("redis-8.8")).await;
}

#[tokio::test]
async fn with_peers_valkey_ignores_the_counts() {
    follows_counts(&peer("valkey-9.1")).await;
}
