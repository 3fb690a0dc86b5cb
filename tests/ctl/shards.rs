//! A cluster with in-sync sets, from its creation as one shard to its growth and back.

use std::collections::HashMap;

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::{Run, ctl, node, scratch};

/// Runs `redoubtctl`, with `@N` for the address of node N.
async fn run(cluster: &Cluster, line: &str) -> Run {
    let word = |word: &str| match word.strip_prefix('@') {
        Some(node) => cluster.nodes[node.parse::<usize>().unwrap()].addr().to_string(),
        None => word.to_owned(),
    };
    ctl(line.split(' ').map(word)).await
}

/// Waits until `status` has no finding but risks, and returns its output.
async fn whole(cluster: &Cluster) -> String {
    let is_whole = async || match run(cluster, "status @0").await {
        Run { code: 0, out, .. } => Ok(out),
        run => Err(format!("{run:?}")),
    };
    wait::calmly_until("the cluster is whole", LIMIT, is_whole).await.unwrap()
}

async fn replication(node: &Server, field: &str) -> String {
    node.info("replication").await.unwrap().remove(field).unwrap_or_default()
}

/// Waits until a node has a seat. Masters give a new node one at their leisure, since no client waits for that.
async fn seated(node: &Server) {
    let has_seat = async || match node.ask::<HashMap<String, String>>(&["CLUSTER", "INSYNC"]).await {
        Ok(set) if !set["has-seat-for"].is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until("the node has a seat", LIMIT, has_seat).await.unwrap();
}

#[tokio::test]
async fn one_shard_is_created_switched_grown_and_shrunk() {
    let shape = Shape { node_timeout_ms: 5000, ..Shape::of(&node(), 1, 2) }.line("target-sync-replicas 1");
    let mut cluster = Cluster::unjoined(&shape, scratch()).await.unwrap();
    run(&cluster, "cluster create @0 @1 @2 --replicas 2 --yes")
        .await
        .ends(0, &["Waiting for the in-sync set"]);
    assert_eq!(replication(&cluster.nodes[0], "insync_replicas").await, "1");
    let () = cluster.nodes[0].ask(&["SET", &key_in(0), "kept"]).await.unwrap();
    assert!(whole(&cluster).await.contains("in sync"));

    run(&cluster, "remove @0 @2 --yes").await.ends(3, &["needs three to survive"]);

    let set = replication(&cluster.nodes[0], "insync_set").await;
    let spare = if set.contains(&replication(&cluster.nodes[1], "insync_copy").await) { 2 } else { 1 };
    run(&cluster, &format!("switchover @0 --to @{spare} --yes")).await.ends(0, &[]);
    assert_eq!(cluster.owner(0).await.unwrap(), spare);
    assert_eq!(replication(&cluster.nodes[spare], "insync_replicas").await, "1");

    for _ in 0..2 {
        cluster.add(&node()).await.unwrap();
    }
    run(&cluster, "cluster add-node @3 @0").await.ends(0, &[]);
    assert_eq!(replication(&cluster.nodes[3], "insync_state").await, "serving");
    run(&cluster, "cluster add-node @4 @0 --cluster-slave --cluster-master-id @3").await.ends(0, &[]);
    run(&cluster, &format!("cluster reshard @0 --from @{spare} --to @3 --slots 100 --yes"))
        .await
        .ends(0, &["atomically"]);
    assert_eq!(cluster.nodes[3].ask::<String>(&["GET", &key_in(0)]).await.unwrap(), "kept");
    whole(&cluster).await;

    run(&cluster, &format!("cluster reshard @0 --from @3 --to @{spare} --slots 100 --yes"))
        .await
        .ends(0, &[]);
    seated(&cluster.nodes[4]).await;
    run(&cluster, "cluster del-node @0 @4").await.ends(0, &["Moving the in-sync votes"]);
    run(&cluster, "cluster del-node @0 @3").await.ends(0, &[]);
    assert_eq!(cluster.nodes[spare].ask::<String>(&["GET", &key_in(0)]).await.unwrap(), "kept");
    whole(&cluster).await;

    let (stray, member) = (cluster.nodes[3].addr(), cluster.nodes[0].addr());
    run(&cluster, &format!("config {stray},{member} set target-sync-replicas 0 --yes"))
        .await
        .ends(0, &["on 3 nodes", "cannot fail over by itself"]);
    assert!(whole(&cluster).await.contains("config set target-sync-replicas 1"));
}

#[tokio::test]
async fn a_dead_node_that_only_one_member_remembers_is_removed() {
    let shape = Shape { node_timeout_ms: 15_000, ..Shape::of(&node(), 3, 0) };
    let mut cluster = Cluster::start(&shape, scratch()).await.unwrap();
    // Surveys after the first begin at the lowest address.
    let last = (0..3).max_by_key(|node| cluster.nodes[*node].port()).unwrap();
    let (file, dead) = (cluster.nodes[last].dir().join("nodes.conf"), "d".repeat(40));
    cluster.nodes[last].terminate().await.unwrap();
    let known = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, format!("{dead} :0@0 master,fail,noaddr - 0 0 0 disconnected\n{known}")).unwrap();
    cluster.nodes[last].revive().await.unwrap();
    let removes = async || match run(&cluster, &format!("remove @{last} {dead} --yes")).await {
        Run { code: 0, out, .. } => Ok(out),
        run => Err(format!("{run:?}")),
    };
    let out = wait::calmly_until("the cluster serves, and lets the node go", LIMIT, removes).await.unwrap();
    assert!(out.contains(&format!("have forgotten {dead}")), "{out}");
    assert!(!cluster.nodes[last].ask::<String>(&["CLUSTER", "NODES"]).await.unwrap().contains(&dead));
}

#[tokio::test]
async fn config_set_turns_the_sets_on_and_off_and_status_judges_them() {
    let shape = Shape { node_timeout_ms: 5000, ..Shape::of(&node(), 3, 1) };
    let cluster = Cluster::start(&shape, scratch()).await.unwrap();
    let () = cluster.nodes[0].ask(&["CONFIG", "SET", "target-sync-replicas", "2"]).await.unwrap();
    let has_findings = async || match run(&cluster, "status @0").await.out {
        out if out.contains("set-missing") && out.contains("has 1 of 2 replicas") => Ok(()),
        out => Err(out),
    };
    wait::calmly_until("status names the shards without a set", LIMIT, has_findings).await.unwrap();
    for (target, state) in [("1", "following"), ("0", "off")] {
        run(&cluster, &format!("config @0 set target-sync-replicas {target} --yes")).await.ends(0, &[]);
        for replica in &cluster.nodes[3..] {
            assert_eq!(replication(replica, "insync_state").await, state);
        }
        assert!(!whole(&cluster).await.contains("set-"));
    }
}

#[tokio::test]
async fn status_believes_most_listed_members_and_not_a_first_one_that_runs_alone() {
    let shape = Shape { node_timeout_ms: 15_000, ..Shape::of(&node(), 2, 0) };
    let mut cluster = Cluster::start(&shape, scratch()).await.unwrap();
    cluster.add(&node()).await.unwrap();
    let () = cluster.nodes[2].ask(&["CLUSTER", "ADDSLOTSRANGE", "0", "163"]).await.unwrap();
    let listed = [2, 0, 1].map(|at| cluster.nodes[at].addr().to_string());
    let status = ctl(["status", &listed.join(",")]).await;
    status.ends(0, &[&format!("{} is named as a member", listed[0])]);
    assert!(!status.out.contains("redoubtctl recover"), "{}", status.out);
}

#[tokio::test]
async fn a_new_shard_gets_slots_when_it_has_a_node_at_the_standby() {
    let shape = Shape { node_timeout_ms: 5000, ..Shape::of(&node(), 1, 2) }.line("target-sync-replicas 1");
    let shape = shape.line("serving-site north").line("availability-zone north");
    let mut cluster = Cluster::unjoined(&shape, scratch()).await.unwrap();
    run(&cluster, "cluster create @0 @1 @2 --replicas 2 --yes").await.ends(0, &[]);
    let () = cluster.nodes[0].ask(&["SET", &key_in(0), "kept"]).await.unwrap();
    for site in ["south", "north", "south"] {
        cluster.add(&node()).await.unwrap();
        let () =
            cluster.nodes.last().unwrap().ask(&["CONFIG", "SET", "availability-zone", site]).await.unwrap();
    }
    let () = cluster.nodes[4].ask(&["CONFIG", "SET", "serving-site", "south"]).await.unwrap();
    run(&cluster, "add @0 @3 --yes").await.ends(0, &[]);
    run(&cluster, "add @0 @4 --shard --yes").await.ends(0, &["only when it has a node at the standby site"]);
    run(&cluster, "cluster reshard @0 --from @0 --to @4 --slots 100 --yes")
        .await
        .ends(1, &["no node of the target's shard works at the standby site"]);
    run(&cluster, "add @0 @5 --yes").await.ends(0, &[]);
    let knows_zones = async || {
        let shards = format!("{:?}", cluster.nodes[4].ask::<redis::Value>(&["CLUSTER", "SHARDS"]).await);
        if shards.matches("south").count() == 2 { Ok(()) } else { Err(shards) }
    };
    wait::until("the new master knows the zone of its replica", LIMIT, knows_zones).await.unwrap();
    run(&cluster, "add @0 @4 --shard --yes").await.ends(0, &["equal shares"]);
    let owner = cluster.owner(0).await.unwrap();
    assert_eq!(cluster.nodes[owner].ask::<String>(&["GET", &key_in(0)]).await.unwrap(), "kept");
    assert_ne!(cluster.owner(16_383).await.unwrap(), owner);
}
