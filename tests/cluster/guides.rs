//! What the guides to Redis Cluster have their readers type, with the real redis-cli and again with our verbs.
//!
//! redis-cli waits for a disk at each slot, so it moves 60 here. Under `tests/run --long` it moves the guides' 3,000.

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, Topology};

use crate::typing::Tool::{self, Plain};
use crate::typing::{calm, count_up, logs, slot_counts};

const HEALTHY: [&str; 2] =
    ["[OK] All nodes agree about slots configuration.", "[OK] All 16384 slots covered."];

async fn create(tool: Tool, shape: Shape) -> Cluster {
    let cluster = Cluster::unjoined(&shape, crate::scratch()).await.unwrap();
    let said = tool.answering(&cluster, "create @0 @1 @2 @3 @4 @5 --cluster-replicas 1", "yes\n").await;
    said.has(&HEALTHY).has(&[
        ">>> Performing hash slots allocation on 6 nodes...",
        "Master[0] -> Slots 0 - 5460\nMaster[1] -> Slots 5461 - 10922\nMaster[2] -> Slots 10923 - 16383",
        "Adding replica",
        "Can I set the above configuration? (type 'yes' to accept): ",
        ">>> Sending CLUSTER MEET messages to join the cluster",
    ]);
    cluster.settled().await.unwrap();
    for line in [
        "No cluster configuration found, I'm",
        "configEpoch set to 1 via CLUSTER SET-CONFIG-EPOCH",
        "Cluster state changed: ok",
    ] {
        logs(&cluster.nodes[0], line).await;
    }
    count_up(&cluster, 1).await;
    cluster
}

async fn grow_and_shrink(tool: Tool, slots: usize) {
    let mut cluster = create(tool, calm(3, 1)).await;
    let first = cluster.id(0).await.unwrap();
    let entry = format!(
        "M: {first} {}\n   slots:[0-5460] (5461 slots) master\n   1 additional replica(s)",
        cluster.nodes[0].addr()
    );
    tool.run(&cluster, "check @0")
        .await
        .has(&["5461 slots | 1 slaves.", "[OK] 500 keys in 3 masters.", &entry])
        .has(&HEALTHY);

    cluster.add(&crate::node()).await.unwrap();
    let new = cluster.id(6).await.unwrap();
    tool.run(&cluster, "add-node @6 @0").await.has(&["[OK] New node added correctly."]);
    cluster.settled().await.unwrap();
    let line =
        format!("reshard @0 --cluster-from all --cluster-to {new} --cluster-slots {slots} --cluster-yes");
    tool.run(&cluster, &line)
        .await
        .has(&[&format!("Ready to move {slots} slots."), &format!("Moving slot 0 from {first}")]);
    cluster.settled().await.unwrap();
    // redis-cli rounds each source's share of the slots, and may move one slot less.
    let moved = slot_counts(&cluster).await[6];
    assert!(moved == slots || tool == Tool::RedisCli && moved == slots - 1, "{moved}");
    count_up(&cluster, 2).await;

    cluster.add(&crate::node()).await.unwrap();
    let line = format!("add-node @7 @0 --cluster-slave --cluster-master-id {new}");
    tool.run(&cluster, &line)
        .await
        .has(&[">>> Configure node as replica of", "[OK] New node added correctly."]);
    cluster.nodes[7].follows(&cluster.nodes[6], LIMIT).await.unwrap();
    delete_last(tool, &mut cluster).await;

    tool.run(&cluster, &format!("del-node @0 {new}"))
        .await
        .fails(&["is not empty! Reshard data away and try again."]);
    reshard_by_questions(tool, &cluster, moved, &new, &first).await;
    delete_last(tool, &mut cluster).await;
    count_up(&cluster, 3).await;
    tool.run(&cluster, "check @1").await.has(&["[OK] 500 keys in 3 masters."]).has(&HEALTHY);
}

/// Reshards by answering the tool's prompts. Each answer waits for its prompt, since redis-cli treats all input of one
/// read as one answer.
async fn reshard_by_questions(tool: Tool, cluster: &Cluster, slots: usize, from: &str, to: &str) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut child = tool.spawn(cluster, "reshard @0");
    let mut seen = Vec::new();
    for (question, answer) in [
        ("How many slots do you want to move (from 1 to 16384)? ", &*slots.to_string()),
        ("What is the receiving node ID? ", to),
        ("Source node #1: ", from),
        ("Source node #2: ", "done"),
        ("Do you want to proceed with the proposed reshard plan (yes/no)? ", "yes"),
    ] {
        while !seen.ends_with(question.as_bytes()) {
            let read = tokio::time::timeout(LIMIT, child.stdout.as_mut().unwrap().read_buf(&mut seen)).await;
            assert!(matches!(read, Ok(Ok(1..))), "no {question} in {}", String::from_utf8_lossy(&seen));
        }
        child.stdin.as_mut().unwrap().write_all(format!("{answer}\n").as_bytes()).await.unwrap();
    }
    crate::typing::Said::of(child).await.has(&["Moving slot 0 from"]);
}

async fn delete_last(tool: Tool, cluster: &mut Cluster) {
    cluster.settled().await.unwrap();
    let line = format!("del-node @0 {}", cluster.id(cluster.nodes.len() - 1).await.unwrap());
    tool.run(cluster, &line)
        .await
        .has(&[">>> Sending CLUSTER FORGET messages", ">>> Sending CLUSTER RESET SOFT"]);
    assert_eq!(Topology::of(&cluster.nodes.pop().unwrap()).await.unwrap().0.len(), 1);
    assert_eq!(cluster.settled().await.unwrap().0.len(), cluster.nodes.len());
}

/// Kills a master whose replica has all its writes, and waits until that replica has taken over.
async fn fail_over(cluster: &mut Cluster, master: usize) -> usize {
    let replica = cluster.synced_replicas(master).await.unwrap()[0];
    cluster.nodes[master].kill().unwrap();
    Plain.until(cluster, &format!("-p :{replica} info replication"), "role:master").await;
    cluster.settled().await.unwrap();
    replica
}

async fn revive(cluster: &mut Cluster) {
    for node in cluster.nodes.iter_mut().filter(|node| !node.is_up()) {
        node.revive().await.unwrap();
    }
    cluster.settled().await.unwrap();
}

async fn masters_fail_one_by_one(tool: Tool) {
    let mut cluster = create(tool, Shape::of(&crate::node(), 3, 1)).await;
    let heir = fail_over(&mut cluster, 0).await;
    for line in
        ["Start of election delayed for", "Starting a failover election for epoch", "Failover election won"]
    {
        logs(&cluster.nodes[heir], line).await;
    }
    logs(&cluster.nodes[1], "Failover auth granted to").await;
    assert!(cluster.nodes.iter().any(|node| node.log().contains("as failing (quorum reached).")));
    Plain.run(&cluster, "-p :1 cluster nodes").await.has(&["master,fail"]);
    tool.run(&cluster, "check @1").await.has(&["5461 slots | 0 slaves."]).has(&HEALTHY);

    revive(&mut cluster).await;
    cluster.nodes[0].follows(&cluster.nodes[heir], LIMIT).await.unwrap();
    logs(&cluster.nodes[0], "Configuration change detected. Reconfiguring myself as a replica of").await;
    logs(&cluster.nodes[1], "Clear FAIL state for node").await;
    Plain.run(&cluster, "-p :0 cluster failover").await.has(&["OK"]);
    cluster.nodes[heir].follows(&cluster.nodes[0], LIMIT).await.unwrap();
    for line in [
        "Manual failover user request accepted.",
        "All master replication stream processed, manual failover can start.",
    ] {
        logs(&cluster.nodes[0], line).await;
    }
    cluster.settled().await.unwrap();

    for (slot, count) in [(5461, 2), (10923, 3), (0, 4)] {
        let master = cluster.owner(slot).await.unwrap();
        fail_over(&mut cluster, master).await;
        count_up(&cluster, count).await;
    }
    let line = format!("check @{}", cluster.owner(0).await.unwrap());
    tool.run(&cluster, &line).await.has(&["[OK] 500 keys in 3 masters."]).has(&HEALTHY);
}

#[tokio::test]
async fn a_cluster_grows_and_shrinks_by_our_verbs() {
    grow_and_shrink(Tool::Verbs, 3000).await;
}

mod with_redis_tools {
    use super::*;

    const BOTH: [Tool; 2] = [Tool::RedisCli, Tool::Verbs];

    #[tokio::test]
    async fn a_cluster_grows_and_shrinks_by_redis_cli() {
        grow_and_shrink(Tool::RedisCli, if std::env::var_os("REDOUBT_LONG").is_some() { 3000 } else { 60 })
            .await;
    }

    #[tokio::test]
    async fn masters_that_fail_one_by_one_are_replaced_and_can_take_over_again() {
        futures_util::future::join_all(BOTH.map(masters_fail_one_by_one)).await;
    }

    /// `bar` is in slot 5061, on node 0; `foo` is in slot 12182, on node 2.
    #[tokio::test]
    async fn a_lost_shard_stops_the_cluster_if_full_coverage_is_required_and_a_lost_majority_always() {
        let mut cluster = crate::cluster(3, 1).await;
        [5, 2].into_iter().for_each(|node| cluster.nodes[node].kill().unwrap());
        Plain.until(&cluster, "-p :0 set bar 1", "(error) CLUSTERDOWN The cluster is down").await;
        logs(&cluster.nodes[0], "Cluster state changed: fail").await;
        for tool in BOTH {
            tool.run(&cluster, "check @0").await.fails(&["[ERR] Not all 16384 slots are covered by nodes."]);
        }
        Plain.run(&cluster, "-p :0 config set cluster-require-full-coverage no").await.has(&["OK"]);
        Plain.until(&cluster, "-p :0 set bar 1", "OK").await;
        Plain.run(&cluster, "-p :0 get foo").await.has(&["MOVED 12182"]);

        revive(&mut cluster).await;
        let masters = [cluster.owner(6000).await.unwrap(), cluster.owner(12182).await.unwrap()];
        // Wait until the failure reports are gone: a report from the first outage would count towards a majority in the
        // second.
        let returned = cluster.id(masters[1]).await.unwrap();
        for node in 0..cluster.nodes.len() {
            Plain
                .until(
                    &cluster,
                    &format!("-p :{node} cluster count-failure-reports {returned}"),
                    "(integer) 0",
                )
                .await;
        }
        masters.into_iter().for_each(|node| cluster.nodes[node].kill().unwrap());
        Plain.until(&cluster, "-p :0 cluster info", "cluster_slots_pfail:10922").await;
        Plain.until(&cluster, "-p :0 get bar", "CLUSTERDOWN The cluster is down").await;
        for tool in BOTH {
            tool.run(&cluster, "check @0").await.fails(&["in 1 masters.", "[ERR] Not all 16384 slots"]);
        }
    }

    #[tokio::test]
    async fn a_cluster_is_made_and_a_slot_is_moved_by_hand() {
        let cluster = &Cluster::unjoined(&calm(4, 0), crate::scratch()).await.unwrap();
        let types = async |line: &str, reply: &str| drop(Plain.run(cluster, line).await.has(&[reply]));
        let (target, source) = (cluster.id(0).await.unwrap(), cluster.id(2).await.unwrap());
        types("-p :0 set foo 1", "CLUSTERDOWN Hash slot not served").await;
        for (node, slots) in [0..=5460, 5461..=10922, 10923..=16383].into_iter().enumerate() {
            let slots = slots.map(|slot| slot.to_string()).collect::<Vec<_>>().join(" ");
            types(&format!("-p :{node} cluster addslots {slots}"), "OK").await;
            types(&format!("-p :0 cluster meet 127.0.0.1 :{}", node + 1), "OK").await;
        }
        Plain.until(cluster, &format!("-p :3 cluster replicate {target}"), "OK").await;
        cluster.settled().await.unwrap();
        types("-p :1 cluster info", "cluster_known_nodes:4\r\ncluster_size:3").await;

        let (there, here) = (cluster.nodes[0].addr(), cluster.nodes[2].addr());
        types("-p :0 set foo hello", &format!("(error) MOVED 12182 {here}")).await;
        let followed = Plain.answering(cluster, "-c -p :0", "set foo hello\n").await;
        followed.has(&[&format!("-> Redirected to slot [12182] located at {here}"), "OK"]);

        types(&format!("-p :0 cluster setslot 12182 importing {source}"), "OK").await;
        types(&format!("-p :2 cluster setslot 12182 migrating {target}"), "OK").await;
        types("-p :2 get foo", "\"hello\"").await;
        types("-p :2 migrate 127.0.0.1 :0 foo 0 20000", "OK").await;
        types("-p :2 get foo", &format!("(error) ASK 12182 {there}")).await;
        let asked = Plain.answering(cluster, "-p :0", "get foo\nasking\nget foo\nget foo\n").await;
        asked.has(&["MOVED", "OK", "\"hello\"", "MOVED"]);
        for tool in BOTH {
            tool.run(cluster, "check @0").await.fails(&["[WARNING] The following slots are open: 12182."]);
        }
        for node in [0, 2] {
            types(&format!("-p :{node} cluster setslot 12182 node {target}"), "OK").await;
        }
        cluster.settled().await.unwrap();
        types("-c -p :1 get foo", "\"hello\"").await;
        for tool in BOTH {
            tool.run(cluster, "check @0")
                .await
                .has(&["slots:[0-5460],[12182] (5462 slots) master"])
                .has(&HEALTHY);
        }
    }
}
