//! `check` and `fix` after failures: useless replicas, refused slots, old snapshots, and failovers while a slot is open.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client;
use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::server::Server;
use serde_json::json;

use crate::typing::Tool::{Plain, Verbs};
use crate::typing::{calm, tell};

/// The slot of the hash tag `{b}`, which the first master owns.
const SLOT: u16 = 3300;

async fn keys_in_slot(node: &Server) -> usize {
    node.ask(&["CLUSTER", "COUNTKEYSINSLOT", &SLOT.to_string()]).await.unwrap()
}

#[tokio::test]
async fn check_names_replicas_that_cannot_take_over() {
    let cluster = Cluster::start(&calm(2, 1), crate::scratch()).await.unwrap();
    let [master, _, detached, barred] = &cluster.nodes[..] else { panic!("four nodes") };
    let said = Verbs.run(&cluster, "check @0").await.has(&[]);
    assert!(!said.out.contains("take over"), "{}", said.out);
    tell(barred, "CONFIG SET cluster-replica-no-failover yes").await;
    let alone = format!("No replica can take over from {} now", cluster.nodes[1].addr());
    Verbs.run(&cluster, "check @0").await.has(&[&alone, "never takes over"]);

    tell(master, "ACL SETUSER default -psync -sync").await;
    tell(master, "CLIENT KILL TYPE replica").await;
    let text = format!("Replica {} has had no link to its master", detached.addr());
    let said = Verbs.run(&cluster, "check @0 --json").await.fails(&["survives the loss of no master", &text]);
    assert!(said.json()["problems"][0].as_str().unwrap().starts_with(&text));
}

#[tokio::test]
async fn check_fails_while_the_slots_of_an_interrupted_handover_are_refused() {
    let shape = Shape { node_timeout_ms: 30_000, ..calm(1, 0) }.line("appendonly yes");
    let mut cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
    cluster.add(&crate::node()).await.unwrap();
    Verbs.run(&cluster, "add-node @1 @0").await.has(&[]);
    // The source restarts with a record that it has offered slots, and the target is gone.
    let record = format!("{} offered {} 0-9\n", "a".repeat(40), cluster.id(1).await.unwrap());
    cluster.nodes.iter_mut().for_each(|node| node.kill().unwrap());
    let increment = cluster.nodes[0].dir().join("appendonlydir/appendonly.aof.1.incr.aof");
    let command = client::cmd(&["REPLCONF", "capa", "slot-migrations", "capa", &record]).get_packed_command();
    File::options().append(true).open(increment).unwrap().write_all(&command).unwrap();
    cluster.nodes[0].revive().await.unwrap();
    Plain.until(&cluster, "-p :0 cluster info", "cluster_state:ok").await;
    Verbs.run(&cluster, "check @0").await.fails(&["does not serve the slots 0-9", "CLUSTER FORGET"]);
    tell(&cluster.nodes[0], &format!("CLUSTER FORGET {}", record.split(' ').nth(2).unwrap())).await;
    Verbs.run(&cluster, "fix @0").await.has(&[]);
    Verbs.run(&cluster, "check @0").await.has(&[]);
}

/// Moves half of [`SLOT`] from the first master to the second, has one of the two fail over, and runs `fix`.
async fn fail_over_with_an_open_slot(program: PathBuf, victim: usize) {
    let mut cluster = Cluster::start(&Shape::of(&program, 3, 1), crate::scratch()).await.unwrap();
    let (source, target) = (cluster.id(0).await.unwrap(), cluster.id(1).await.unwrap());
    tell(&cluster.nodes[0], "MSET {b}moved 1 {b}unmoved 2").await;
    tell(&cluster.nodes[1], &format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}")).await;
    tell(&cluster.nodes[0], &format!("CLUSTER SETSLOT {SLOT} MIGRATING {target}")).await;
    tell(&cluster.nodes[0], &format!("MIGRATE 127.0.0.1 {} {{b}}moved 0 20000", cluster.nodes[1].port()))
        .await;
    let heir = cluster.synced_replicas(victim).await.unwrap()[0];
    cluster.nodes[victim].kill().unwrap();
    cluster.owner(if victim == 0 { 0 } else { 6000 }).await.unwrap();
    Verbs.until(&cluster, &format!("check @{heir}"), "slots are open").await;
    Verbs.run(&cluster, "fix @2").await.has(&["Fixing open slot 3300", "[OK] All 16384 slots covered."]);
    let owner = &cluster.nodes[cluster.owner(SLOT).await.unwrap()];
    assert_eq!(owner.ask::<Vec<u32>>(&["MGET", "{b}moved", "{b}unmoved"]).await.unwrap(), [1, 2]);
}

#[tokio::test]
async fn fix_closes_a_slot_whose_source_or_target_has_failed_over() {
    tokio::join!(
        fail_over_with_an_open_slot(crate::node(), 0),
        fail_over_with_an_open_slot(crate::node(), 1)
    );
}

mod with_redis_server {
    use super::*;

    #[tokio::test]
    async fn fix_closes_a_slot_whose_source_or_target_has_failed_over() {
        let redis = Binaries::redis().unwrap().node;
        tokio::join!(fail_over_with_an_open_slot(redis.clone(), 0), fail_over_with_an_open_slot(redis, 1));
    }

    /// At startup, Redis 7 marks a slot as importing if it has keys there but does not own it; later versions delete
    /// the keys.
    #[tokio::test]
    async fn keys_of_a_snapshot_from_before_a_reshard_are_set_aside_and_never_merged() {
        let shards = vec![vec![Binaries::redis().unwrap().node], vec![crate::node()]];
        let mut cluster = Cluster::start(&Shape { shards, ..calm(0, 0) }, crate::scratch()).await.unwrap();
        let (old, owner) = (&cluster.nodes[0], cluster.id(1).await.unwrap());
        tell(old, "MSET {b}deleted old {b}changed old").await;
        tell(old, "PEXPIREAT {b}deleted 4000000000000").await;
        tell(old, "SAVE").await;
        tell(old, "DEL {b}deleted {b}changed").await;
        tell(
            &cluster.nodes[1],
            &format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", cluster.id(0).await.unwrap()),
        )
        .await;
        for node in [1, 0] {
            tell(&cluster.nodes[node], &format!("CLUSTER SETSLOT {SLOT} NODE {owner}")).await;
        }
        tell(&cluster.nodes[1], "SET {b}changed new").await;
        // Mark the slot as importing in the node's `nodes.conf`, so that every version of Redis keeps the keys at its
        // start.
        tell(old, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {owner}")).await;
        tell(old, "CLUSTER SAVECONFIG").await;
        cluster.nodes[0].kill().unwrap();
        cluster.nodes[0].revive().await.unwrap();
        cluster.settled().await.unwrap();
        let (old, owner) = (&cluster.nodes[0], &cluster.nodes[1]);
        let values =
            async || owner.ask::<Vec<Option<String>>>(&["MGET", "{b}deleted", "{b}changed"]).await.unwrap();

        Verbs.run(&cluster, "backup @0 saved").await.has(&[]);
        Verbs.run(&cluster, "fix @0").await.fails(&["holds 2 keys of slots that it does not own", "--yes"]);
        assert_eq!(keys_in_slot(old).await, 2);
        tell(old, &format!("CLUSTER SETSLOT {SLOT} STABLE")).await;
        let all_back = "reshard @0 --from @1 --to @0 --slots 1 --yes";
        Verbs.run(&cluster, all_back).await.fails(&["holds stray keys of slot 3300"]);
        let line = "fix @0 --cluster-search-multiple-owners --cluster-replace --cluster-yes --json";
        let fixed = Verbs.run(&cluster, line).await.has(&[]).json();
        assert_eq!(keys_in_slot(old).await, 0);
        let restored = Verbs.run(&cluster, "restore @0 saved --cluster-yes --json").await.has(&[]).json();
        assert_eq!(restored["left_out"], json!(2));
        assert_eq!(values().await, [None, Some("new".into())]);

        let aside = std::path::Path::new(fixed["set_aside"].as_str().unwrap()).file_name().unwrap();
        Verbs.run(&cluster, &format!("restore @0 {} --cluster-yes", aside.display())).await.has(&[]);
        assert_eq!(values().await, [Some("old".into()), Some("new".into())]);
        assert!(owner.ask::<i64>(&["PEXPIRETIME", "{b}deleted"]).await.unwrap() >= 4_000_000_000_000);
    }
}
