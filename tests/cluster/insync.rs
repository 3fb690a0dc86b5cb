//! The in-sync set of a cluster's shards, with real processes. The simulator has the faults; these tests show that the
//! drivers and the tools do their parts.

mod healing;

use std::collections::HashMap;

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::fault::Fault;
use redoubt_harness::peers;
use redoubt_harness::server::Server;
use redoubt_harness::wait;

const ON: &str = "target-sync-replicas 1";

async fn with_sets(masters: usize, replicas: usize) -> Cluster {
    let cluster = Cluster::start(&Shape::of(&crate::node(), masters, replicas).line(ON), crate::scratch())
        .await
        .unwrap();
    until_whole(&cluster).await;
    cluster
}

async fn until_info(node: &Server, field: &str, value: &str) {
    let what = format!("{} has {field}:{value}", node.name());
    let has = async || match node.info("replication").await.map_err(|error| error.to_string())? {
        info if info.get(field).is_some_and(|found| found == value) => Ok(()),
        info => Err(format!("{info:?}")),
    };
    wait::until(&what, LIMIT, has).await.unwrap();
}

/// Waits until the master of each slot has a replica in its set.
async fn until_whole(cluster: &Cluster) {
    cluster.settled().await.unwrap();
    for slot in [0, 8192, 16383] {
        until_info(&cluster.nodes[cluster.owner(slot).await.unwrap()], "insync_replicas", "1").await;
    }
}

async fn record(node: &Server) -> HashMap<String, String> {
    node.ask(&["CLUSTER", "INSYNC"]).await.unwrap()
}

/// The replica in the set of the master at `master`. A record may have a replica's copy before it has the node's id.
async fn member(cluster: &Cluster, master: usize) -> usize {
    let named = async || match record(&cluster.nodes[master]).await {
        record if record["replicas"].is_empty() => Err(format!("{record:?}")),
        record => Ok(record["replicas"].clone()),
    };
    let id = wait::until("the record names a replica", LIMIT, named).await.unwrap();
    for node in (0..cluster.nodes.len()).filter(|node| cluster.nodes[*node].is_up()) {
        if cluster.id(node).await.unwrap() == id {
            return node;
        }
    }
    panic!("no node is {id:?}");
}

async fn refusal(node: &Server, words: &[&str]) -> String {
    node.ask::<redis::Value>(words).await.unwrap_err().to_string()
}

/// Reads a key as soon as the node answers for it.
async fn value(node: &Server, key: &str) -> Option<String> {
    wait::until("the node answers for the key", LIMIT, async || node.ask(&["GET", key]).await).await.unwrap()
}

#[tokio::test]
async fn one_shard_on_three_nodes_fails_over_twice_and_keeps_its_writes() {
    let (mut cluster, key) = (with_sets(1, 2).await, key_in(0));
    for round in ["first", "second"] {
        let master = cluster.owner(0).await.unwrap();
        let successor = member(&cluster, master).await;
        let () = cluster.nodes[master].ask(&["SET", &key, round]).await.unwrap();
        cluster.nodes[master].kill().unwrap();
        assert_eq!(value(&cluster.nodes[successor], &key).await.as_deref(), Some(round));
        cluster.nodes[master].revive().await.unwrap();
        until_whole(&cluster).await;
    }
}

#[tokio::test]
async fn a_kill_a_hang_and_a_handover_under_load_lose_nothing() {
    let mut cluster = with_sets(3, 1).await;
    for fault in [Fault::Sigkill, Fault::Sigstop, Fault::Coordinated] {
        let pass;
        (cluster, pass) = cluster.round(fault, 1).await.unwrap();
        assert!(pass.acknowledged > 0 && pass.lost == 0, "{fault:?}: {pass:?}");
    }
}

#[tokio::test]
async fn a_master_that_returns_empty_at_once_is_replaced_by_its_member() {
    let (mut cluster, key) = (with_sets(1, 2).await, key_in(0));
    let successor = member(&cluster, 0).await;
    let () = cluster.nodes[0].ask(&["SET", &key, "kept"]).await.unwrap();
    cluster.nodes[0].kill().unwrap();
    // The node's data folder is lost too, so only the file beside `nodes.conf` says that it has a set.
    std::fs::remove_file(cluster.nodes[0].dir().join("dump.rdb.insync")).unwrap();
    cluster.nodes[0].revive().await.unwrap();
    assert!(cluster.nodes[0].ask::<Option<String>>(&["GET", &key]).await.is_err());
    assert_eq!(value(&cluster.nodes[successor], &key).await.as_deref(), Some("kept"));
}

#[tokio::test]
async fn a_member_that_has_lost_both_files_of_its_cluster_is_another_copy() {
    let mut cluster = with_sets(1, 2).await;
    let member = member(&cluster, 0).await;
    let node = &mut cluster.nodes[member];
    let copy = async |node: &Server| node.info("replication").await.unwrap()["insync_copy"].clone();
    let before = copy(node).await;
    let () = node.ask(&["CONFIG", "SET", "save", "3600 1"]).await.unwrap();
    node.terminate().await.unwrap();
    assert!(std::fs::read_to_string(node.dir().join("dump.rdb.insync")).unwrap().contains(&before));
    for name in ["nodes.conf", "nodes.conf.insync"] {
        std::fs::remove_file(node.dir().join(name)).unwrap();
    }
    node.revive().await.unwrap();
    wait::until("the node has loaded", LIMIT, async || node.ask::<()>(&["PING"]).await).await.unwrap();
    assert_ne!(copy(node).await, before);
}

#[tokio::test]
async fn without_a_member_only_accept_loss_makes_a_master() {
    let (mut cluster, key) = (with_sets(2, 2).await, key_in(0));
    let member = member(&cluster, 0).await;
    let spare = cluster.synced_replicas(0).await.unwrap().into_iter().find(|node| *node != member).unwrap();
    let () = cluster.nodes[0].ask(&["SET", &key, "copied"]).await.unwrap();
    cluster.synced_replicas(0).await.unwrap();
    for (option, why) in [
        ("FORCE", "not in the in-sync set"),
        ("TAKEOVER", "without votes"),
        ("ACCEPT-LOSS", "let it take over"),
    ] {
        let refusal = refusal(&cluster.nodes[spare], &["CLUSTER", "FAILOVER", option]).await;
        assert!(refusal.contains(why), "{refusal}");
    }
    cluster.nodes[0].freeze().unwrap();
    [member, 0].into_iter().for_each(|node| cluster.nodes[node].kill().unwrap());
    let spare = &cluster.nodes[spare];
    let is_blocked = async || match record(spare).await {
        set if set.get("why").is_some_and(|why| why.contains("no member of the set")) => Ok(()),
        set => Err(format!("{set:?}")),
    };
    wait::until("the spare says why it does not take over", LIMIT, is_blocked).await.unwrap();
    let () = spare.ask(&["CLUSTER", "FAILOVER", "ACCEPT-LOSS"]).await.unwrap();
    assert_eq!(value(spare, &key).await.as_deref(), Some("copied"));
}

#[tokio::test]
async fn a_set_is_turned_on_and_off_in_a_running_cluster_and_slots_move_only_between_equals() {
    let (mut cluster, key) = (crate::cluster(3, 1).await, key_in(0));
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    assert_eq!(record(source).await["state"], "off");
    assert!(!source.dir().join("nodes.conf.insync").exists());
    let () = source.ask(&["SET", &key, "moved"]).await.unwrap();
    let () = source.ask(&["CONFIG", "SET", "target-sync-replicas", "1"]).await.unwrap();
    until_info(source, "insync_replicas", "1").await;

    let to = cluster.id(1).await.unwrap();
    assert!(
        refusal(source, &["CLUSTER", "SETSLOT", "0", "MIGRATING", &to]).await.contains("only atomically")
    );
    let migrate = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "9", "NODE", &to];
    let () = source.ask(&migrate).await.unwrap();
    let is_refused =
        async || match format!("{:?}", source.ask::<redis::Value>(&["CLUSTER", "GETSLOTMIGRATIONS"]).await) {
            jobs if jobs.contains("only one of the two shards") => Ok(()),
            jobs => Err(jobs),
        };
    wait::until("the target refuses", LIMIT, is_refused).await.unwrap();
    let () = target.ask(&["CONFIG", "SET", "target-sync-replicas", "1"]).await.unwrap();
    until_info(target, "insync_replicas", "1").await;
    let () = source.ask(&migrate).await.unwrap();
    assert_eq!(value(target, &key).await.as_deref(), Some("moved"));
    cluster.nodes[1].kill().unwrap();
    assert_eq!(value(&cluster.nodes[4], &key).await.as_deref(), Some("moved"));
    cluster.nodes[1].revive().await.unwrap();
    cluster.settled().await.unwrap();

    let () = cluster.nodes[0].ask(&["CONFIG", "SET", "target-sync-replicas", "0"]).await.unwrap();
    until_info(&cluster.nodes[3], "insync_state", "off").await;
    cluster.nodes[0].kill().unwrap();
    assert_eq!(cluster.owner(10).await.unwrap(), 3, "the usual election works again");
}

#[tokio::test]
async fn a_master_that_hands_over_at_its_shutdown_first_gives_its_successor_a_replica() {
    let (mut cluster, key) = (with_sets(1, 2).await, key_in(0));
    for node in &cluster.nodes {
        // On a busy machine, the replica needs longer to follow its new master than a short timeout allows.
        let () = node.ask(&["CONFIG", "SET", "cluster-node-timeout", "15000"]).await.unwrap();
    }
    let settings = ["CONFIG", "SET", "min-sync-replicas", "1", "shutdown-on-sigterm", "failover"];
    let () = cluster.nodes[0].ask(&settings).await.unwrap();
    let is_recorded =
        async || (record(&cluster.nodes[0]).await["min-sync-replicas"] == "1").then_some(()).ok_or("no");
    wait::until("the setting is in the record", LIMIT, is_recorded).await.unwrap();
    let () = cluster.nodes[0].ask(&["SET", &key, "kept"]).await.unwrap();
    cluster.nodes[0].terminate().await.unwrap();
    assert!(cluster.nodes[0].log().contains("A replica has taken over"), "{}", cluster.nodes[0].log());
    let successor = &cluster.nodes[cluster.owner(0).await.unwrap()];
    assert!(!successor.log().contains("is alone in the in-sync set"), "{}", successor.log());
    assert_eq!(value(successor, &key).await.as_deref(), Some("kept"));
}

#[tokio::test]
async fn a_whole_cluster_that_was_shut_down_with_saves_starts_by_itself() {
    let (mut cluster, key) = (with_sets(1, 2).await, key_in(0));
    let () = cluster.nodes[0].ask(&["SET", &key, "kept"]).await.unwrap();
    for node in &mut cluster.nodes {
        let () = node.ask(&["CONFIG", "SET", "save", "3600 1"]).await.unwrap();
        node.terminate().await.unwrap();
    }
    for node in &mut cluster.nodes {
        node.revive().await.unwrap();
    }
    until_whole(&cluster).await;
    assert_eq!(value(&cluster.nodes[cluster.owner(0).await.unwrap()], &key).await.as_deref(), Some("kept"));
}

#[tokio::test]
async fn with_peers_a_set_does_not_start_beside_a_valkey_and_does_in_the_other_shards() {
    let (ours, valkey) =
        (crate::node(), peers::installed().into_iter().find(|peer| peer.name == "valkey-9.1"));
    let valkey = valkey.expect(peers::HINT).program;
    let shards =
        vec![vec![ours.clone(), valkey.clone()], vec![ours.clone(), ours], vec![valkey.clone(), valkey]];
    let mut cluster = Cluster::start(&Shape::mixed(shards), crate::scratch()).await.unwrap();
    for master in &cluster.nodes[..2] {
        let () = master.ask(&["CONFIG", "SET", "target-sync-replicas", "1"]).await.unwrap();
    }
    until_info(&cluster.nodes[1], "insync_replicas", "1").await;
    assert!(record(&cluster.nodes[0]).await["why"].contains("runs Redis, Valkey or an older Redoubt"));
    cluster.nodes[1].kill().unwrap();
    assert_eq!(cluster.owner(8192).await.unwrap(), 4);
    cluster.nodes[1].revive().await.unwrap();
    cluster.settled().await.unwrap();
    assert!(!cluster.nodes[2].log().contains("unknown"), "{}", cluster.nodes[2].log());
}
