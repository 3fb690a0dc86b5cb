//! A cluster with `cluster-databases`: no key of any database stays behind when slots move.

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::server::Server;
use redoubt_harness::{client, wait};

use crate::typing::Tool::Verbs;
use crate::typing::{calm, tell};

const DATABASES: [u32; 3] = [0, 1, 3];

async fn start(shape: Shape) -> Cluster {
    let shape = Shape { node_timeout_ms: 60_000, ..shape }.line("cluster-ping-interval 100");
    Cluster::start(&shape.line("cluster-databases 4"), crate::scratch()).await.unwrap()
}

/// Sends commands, separated by semicolons, on a new connection. Returns the last reply, or the first error.
async fn run(node: &Server, lines: &str) -> String {
    let (mut link, mut last) = (client::connect(node.addr(), LIMIT).await.unwrap(), redis::Value::Nil);
    for line in lines.split("; ") {
        match client::cmd(&line.split(' ').collect::<Vec<_>>()).query_async(&mut link).await {
            Ok(reply) => last = reply,
            Err(error) => return error.code().unwrap_or("no code").to_owned(),
        }
    }
    redis::from_redis_value_ref(&last).unwrap_or_else(|_| format!("{last:?}"))
}

/// Gives a key of the slot another value in each database.
async fn fill(node: &Server, slot: u16) {
    for db in DATABASES {
        assert_eq!(run(node, &format!("SELECT {db}; SET {} in{db}", key_in(slot))).await, "OK");
    }
}

/// Waits until the node has the keys that [`fill`] wrote into these slots, and no others.
async fn has(node: &Server, slots: &[u16]) {
    let look = async || {
        for db in DATABASES {
            let reads = slots.iter().map(|slot| (format!("GET {}", key_in(*slot)), format!("in{db}")));
            for (line, expected) in reads.chain([("DBSIZE".into(), slots.len().to_string())]) {
                let reply = run(node, &format!("READONLY; SELECT {db}; {line}")).await;
                if reply != expected {
                    return Err(format!("{line} in database {db} gives {reply}"));
                }
            }
        }
        Ok(())
    };
    wait::until(&format!("{} has the keys of {slots:?}", node.name()), LIMIT, look).await.unwrap();
}

async fn reshard(cluster: &Cluster, from: usize, to: usize, way: &str) {
    let ends = format!("--from {} --to {}", cluster.id(from).await.unwrap(), cluster.id(to).await.unwrap());
    Verbs.run(cluster, &format!("reshard @0 {ends} --slots 1 --yes{way}")).await.has(&[]);
}

#[tokio::test]
async fn slots_move_with_all_databases_and_a_backup_has_them_all() {
    let cluster = start(calm(2, 1)).await;
    for slot in [0, 1, 2] {
        fill(&cluster.nodes[0], slot).await;
    }
    reshard(&cluster, 0, 1, "").await;
    reshard(&cluster, 0, 1, " --key-by-key").await;
    for (node, slots) in cluster.nodes.iter().zip([&[2][..], &[0, 1], &[2], &[0, 1]]) {
        has(node, slots).await;
    }
    Verbs.run(&cluster, "info @0").await.has(&["[OK] 9 keys"]);
    Verbs.run(&cluster, "backup @0 saved").await.has(&[]);
    tell(&cluster.nodes[1], "CLUSTER FLUSHSLOT 1").await;
    has(&cluster.nodes[3], &[0]).await;
    Verbs.run(&cluster, "restore @0 saved --yes").await.has(&["[OK] Restored 3 keys."]);
    has(&cluster.nodes[3], &[0, 1]).await;
}

#[tokio::test]
async fn an_open_slot_is_routed_by_database_and_fix_closes_it_in_all() {
    let cluster = start(calm(2, 0)).await;
    let (source, target, key) = (&cluster.nodes[0], &cluster.nodes[1], key_in(0));
    fill(source, 0).await;
    assert_eq!(run(source, &format!("MOVE {key} 2; SELECT 2; COPY {key} {key} DB 0; DEL {key}")).await, "1");
    tell(target, &format!("CLUSTER SETSLOT 0 IMPORTING {}", cluster.id(0).await.unwrap())).await;
    tell(source, &format!("CLUSTER SETSLOT 0 MIGRATING {}", cluster.id(1).await.unwrap())).await;
    let copy = format!("SELECT 3; MIGRATE 127.0.0.1 {} # 3 20000 COPY", target.port());
    for (lines, expected) in [
        (&*format!("MIGRATE 127.0.0.1 {} # 0 20000", target.port()), "OK"),
        (&copy, "OK"),
        ("GET #", "ASK"),
        ("SELECT 1; GET #", "in1"),
        ("CLUSTER COUNTKEYSINSLOT 0", "0"),
        ("SELECT 1; CLUSTER COUNTKEYSINSLOT 0", "1"),
        ("SELECT 1; MOVE # 0", "TRYAGAIN"),
        ("SELECT 1; COPY # # DB 0", "TRYAGAIN"),
        ("SELECT 1; EVAL redis.call('select',0) 1 #", "TRYAGAIN"),
        ("SELECT 1; MULTI; GET #; SELECT 0; SET # lost", "ASK"),
        ("MULTI; SELECT 1; STRLEN #; SELECT 3; STRLEN #; EXEC", "array([ok, int(3), ok, int(3)])"),
        (&format!("CLUSTER SETSLOT 0 NODE {}", cluster.id(1).await.unwrap()), "ERR"),
        ("SELECT 4", "ERR"),
    ] {
        assert_eq!(run(source, &lines.replace('#', &key)).await, expected, "{lines}");
    }
    Verbs.run(&cluster, "fix @0 --yes").await.has(&[]);
    has(target, &[0]).await;
    has(source, &[]).await;
}

#[tokio::test]
async fn no_slot_moves_to_a_node_that_lacks_one_of_its_databases() {
    let mut cluster = start(calm(2, 0)).await;
    fill(&cluster.nodes[0], 0).await;
    let file = cluster.nodes[1].info("server").await.unwrap()["config_file"].clone();
    cluster.nodes[1].terminate().await.unwrap();
    let fewer = std::fs::read_to_string(&file).unwrap().replace("cluster-databases 4", "cluster-databases 2");
    std::fs::write(&file, fewer).unwrap();
    cluster.nodes[1].restart().await.unwrap();
    cluster.settled().await.unwrap();
    let ends = format!("--from {} --to {}", cluster.id(0).await.unwrap(), cluster.id(1).await.unwrap());
    for way in ["", " --key-by-key"] {
        let said = Verbs.run(&cluster, &format!("reshard @0 {ends} --slots 1 --yes{way}")).await;
        said.fails(&["keys in database 3", "cluster-databases"]);
        has(&cluster.nodes[0], &[0]).await;
    }
}

#[tokio::test]
async fn with_peers_all_databases_of_valkey_reach_a_node_and_come_back() {
    let mut peers = redoubt_harness::peers::installed().into_iter();
    let valkey = peers.find(|peer| peer.name == "valkey-9.1").expect(redoubt_harness::peers::HINT).program;
    let shards = vec![
        vec![valkey.clone(), crate::node()],
        vec![valkey.clone(), crate::node()],
        vec![crate::node(), valkey],
    ];
    let cluster = start(Shape::mixed(shards)).await;
    for slot in [0, 1] {
        fill(&cluster.nodes[0], slot).await;
    }
    has(&cluster.nodes[3], &[0, 1]).await;
    let target = cluster.id(1).await.unwrap();
    tell(&cluster.nodes[0], &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {target}")).await;
    has(&cluster.nodes[3], &[1]).await;
    has(&cluster.nodes[4], &[0]).await;
    cluster.settled().await.unwrap();
    reshard(&cluster, 0, 2, " --key-by-key").await;
    has(&cluster.nodes[3], &[]).await;
    has(&cluster.nodes[5], &[1]).await;
    reshard(&cluster, 2, 1, " --key-by-key").await;
    has(&cluster.nodes[4], &[0, 1]).await;
    has(&cluster.nodes[5], &[]).await;
}
