//! A node as the replica of Redis or Valkey while they move slots among themselves, and the commands that came with that.

use std::collections::BTreeSet;

use redoubt_harness::cluster::key_in;
use redoubt_wire::slots::key_slot;

#[tokio::test]
async fn clusterscan_finds_the_keys_of_all_shards_and_flushslot_deletes_those_of_one_slot() {
    let cluster = crate::cluster(3, 0).await;
    let in_slot = |slot| (0..40).map(move |n| format!("{{{}}}{n}", key_in(slot)));
    let all: BTreeSet<String> = [0, 1, 3300, 9000, 16383].into_iter().flat_map(in_slot).collect();
    for key in &all {
        let owner = cluster.owner(key_slot(key.as_bytes())).await.unwrap();
        let () = cluster.nodes[owner].ask(&["SET", key, "1"]).await.unwrap();
    }
    let scan = async |options: &[&str]| {
        let (mut cursor, mut found) = ("0".to_string(), Vec::new());
        loop {
            let mut answers = Vec::new();
            for node in &cluster.nodes {
                answers.extend(
                    node.ask::<(String, Vec<String>)>(&[&["CLUSTERSCAN", &cursor], options].concat()).await,
                );
            }
            assert_eq!(answers.len(), if cursor == "0" { 3 } else { 1 }, "the others redirect {cursor}");
            let keys;
            (cursor, keys) = answers.remove(0);
            found.extend(keys);
            if cursor == "0" {
                found.sort();
                return found;
            }
        }
    };
    assert_eq!(scan(&["COUNT", "7"]).await, Vec::from_iter(all));
    assert_eq!(scan(&["SLOT", "1"]).await, Vec::from_iter(BTreeSet::from_iter(in_slot(1))));
    assert_eq!(scan(&["MATCH", "*}39"]).await.len(), 5);
    assert!(scan(&["TYPE", "list"]).await.is_empty());

    let refused = cluster.nodes[0].ask::<()>(&["TRIMSLOTS", "RANGES", "1", "0", "1"]).await.unwrap_err();
    assert!(refused.to_string().contains("the slot 0 is served by this node"), "{refused}");
    let () = cluster.nodes[0].ask(&["CLUSTER", "FLUSHSLOT", "1"]).await.unwrap();
    assert_eq!(scan(&[]).await.len(), 160);

    let () = cluster.nodes[0].ask(&["CLUSTER", "SETSLOT", "1", "STABLE", "TIMEOUT", "500"]).await.unwrap();
    let refused = cluster.nodes[0].ask::<()>(&["SHUTDOWN", "SAFE"]).await.unwrap_err();
    assert!(refused.to_string().contains("Errors trying to SHUTDOWN"), "{refused}");
}

mod with_peers {
    use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
    use redoubt_harness::peers;
    use redoubt_harness::server::Server;
    use redoubt_harness::{client, wait};

    /// A cluster whose masters 0 and 1 run the peer's program, and whose replicas 2 and 3 run Redoubt.
    async fn behind(name: &str) -> Cluster {
        let peer = peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT).program;
        let shape = Shape { node_timeout_ms: 60_000, ..Shape::mixed(vec![vec![peer, crate::node()]; 2]) };
        let cluster = Cluster::start(
            &shape.line("cluster-ping-interval 100").line("enable-debug-command yes"),
            crate::scratch(),
        )
        .await
        .unwrap();
        for write in ["SET # 1", "SADD # a", "XADD # 1-1 a b", "HSETEX # EX 9000 FIELDS 1 a 1"] {
            run(&cluster.nodes[0], &write.replace('#', &format!("{{{}}}{}", key_in(5), &write[..3]))).await;
        }
        cluster
    }

    async fn run(server: &Server, line: &str) {
        let _: redis::Value = server.ask(&line.split(' ').collect::<Vec<_>>()).await.expect(line);
    }

    /// Waits until the two replicas have `counts` keys, and checks that no command has failed on them.
    async fn replicas_have(cluster: &Cluster, counts: [u64; 2]) {
        for (shard, count) in counts.into_iter().enumerate() {
            let replica = &cluster.nodes[2 + shard];
            let look = async || match replica.ask::<u64>(&["DBSIZE"]).await.unwrap() {
                keys if keys == count => Ok(()),
                keys => Err(format!("it has {keys}")),
            };
            wait::until(&format!("{} has {count} keys", replica.name()), LIMIT, look).await.unwrap();
            replica.catches_up(&cluster.nodes[shard], LIMIT).await.unwrap();
            assert_eq!(
                replica.info("replication").await.unwrap().get("master_failed_commands"),
                None,
                "{}",
                replica.log()
            );
        }
    }

    #[tokio::test]
    async fn replicas_stay_equal_through_an_atomic_migration_of_redis() {
        let cluster = behind("redis-8.8").await;
        replicas_have(&cluster, [4, 0]).await;
        run(&cluster.nodes[1], "CLUSTER MIGRATION IMPORT 5 6").await;
        replicas_have(&cluster, [0, 4]).await;
    }

    #[tokio::test]
    async fn replicas_have_the_data_of_their_masters_after_a_migration_under_writes() {
        for name in ["redis-8.8", "valkey-9.1"] {
            let cluster = behind(name).await;
            // Valkey's digest leaves out that fields expire.
            run(&cluster.nodes[0], &format!("DEL {{{}}}HSE", key_in(5))).await;
            let mut link = client::connect(cluster.nodes[0].addr(), LIMIT).await.unwrap();
            let mut write = async |rounds: std::ops::Range<u64>| {
                let (mut writes, tags) = (redis::pipe(), [4, 5, 6].map(key_in));
                for (round, tag) in rounds.flat_map(|round| tags.iter().map(move |tag| (round, tag))) {
                    writes.incr(format!("{{{tag}}}{round}"), 1).rpush(format!("{{{tag}}}list"), round);
                    writes.cmd("XADD").arg(format!("{{{tag}}}stream")).arg(&["*", "a", "b"]);
                }
                writes.exec_async(&mut link).await
            };
            write(0..200).await.unwrap();
            let target = cluster.id(1).await.unwrap();
            match name {
                "redis-8.8" => run(&cluster.nodes[1], "CLUSTER MIGRATION IMPORT 5 6").await,
                _ => {
                    run(&cluster.nodes[0], &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 5 6 NODE {target}"))
                        .await
                }
            }
            let is_moved = async || match write(0..10).await {
                Ok(()) => Err("the source takes the writes"),
                Err(_) => Ok(()),
            };
            wait::until("the slots have moved", LIMIT, is_moved).await.unwrap();
            replicas_have(&cluster, [202, 407]).await;
            for (master, replica) in [(0, 2), (1, 3)] {
                let is_equal = async || {
                    let digest =
                        async |node: usize| cluster.nodes[node].ask::<String>(&["DEBUG", "DIGEST"]).await;
                    let both = [digest(master).await.unwrap(), digest(replica).await.unwrap()];
                    if both[0] == both[1] { Ok(()) } else { Err(format!("{both:?}")) }
                };
                wait::until(&format!("node {replica} equals its {name}"), LIMIT, is_equal).await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_replica_hides_an_unfinished_import_and_deletes_it_when_it_is_promoted() {
        let cluster = behind("valkey-9.1").await;
        let (replica, source, target) =
            (&cluster.nodes[3], cluster.id(0).await.unwrap(), cluster.id(1).await.unwrap());
        run(&cluster.nodes[0], "DEBUG SLOTMIGRATION PREVENT-PAUSE 1").await;
        run(&cluster.nodes[0], &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 5 6 NODE {target}")).await;
        let has_key =
            async || replica.info("commandstats").await.unwrap().remove("cmdstat_sadd").ok_or("no SADD");
        wait::until("a key of the import reaches the replica", LIMIT, has_key).await.unwrap();
        replicas_have(&cluster, [4, 0]).await;
        run(replica, "CLUSTER FAILOVER TAKEOVER").await;
        let reopen = async || replica.ask::<()>(&["CLUSTER", "SETSLOT", "5", "IMPORTING", &source]).await;
        wait::until("the import is settled", LIMIT, reopen).await.unwrap();
        assert_eq!(replica.ask::<u64>(&["CLUSTER", "COUNTKEYSINSLOT", "5"]).await.unwrap(), 0);
        assert_eq!(cluster.nodes[0].ask::<u64>(&["DBSIZE"]).await.unwrap(), 4);
    }

    #[tokio::test]
    async fn replicas_stay_equal_through_the_slot_commands_of_valkey() {
        let cluster = behind("valkey-9.1").await;
        let target = cluster.id(1).await.unwrap();
        run(&cluster.nodes[0], &format!("CLUSTER SETSLOT 9 MIGRATING {target} TIMEOUT 20000")).await;
        run(&cluster.nodes[0], "CLUSTER SETSLOT 9 STABLE TIMEOUT 20000").await;
        replicas_have(&cluster, [4, 0]).await;
        run(&cluster.nodes[0], &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 5 6 NODE {target}")).await;
        replicas_have(&cluster, [0, 4]).await;
        run(&cluster.nodes[1], "CLUSTER FLUSHSLOT 5").await;
        replicas_have(&cluster, [0, 0]).await;
    }
}
