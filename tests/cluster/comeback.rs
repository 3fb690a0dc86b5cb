//! A cluster that comes back with new addresses, a master that comes back with old files, and the choice among replicas.

use redoubt_harness::cluster::{Cluster, LIMIT, Shape};
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::typing::{calm, count_up, tell};

/// Rewrites a file of a node that is down.
fn edit(node: &Server, file: &str, change: impl Fn(String) -> String) {
    let path = node.dir().join(file);
    std::fs::write(&path, change(std::fs::read_to_string(&path).unwrap())).unwrap();
}

/// Restarts a cluster after a power cut, when every node's file names addresses at which nobody listens any more.
async fn comes_back(by_seed: bool) {
    let mut cluster = Cluster::start(&calm(2, 1), crate::scratch()).await.unwrap();
    count_up(&cluster, 1).await;
    if !by_seed {
        tell(&cluster.nodes[3], "CONFIG SET cluster-announce-hostname localhost").await;
    }
    for node in &cluster.nodes {
        tell(node, "SAVE").await;
        let has_name = async || {
            tell(node, "CLUSTER SAVECONFIG").await;
            let text = std::fs::read_to_string(node.dir().join("nodes.conf")).unwrap();
            if by_seed || text.contains(",localhost") { Ok(()) } else { Err(text) }
        };
        wait::until("nodes.conf has the name", LIMIT, has_name).await.unwrap();
    }
    let seeds = format!("cluster-seeds localhost:{}\n", cluster.nodes[3].port());
    cluster.nodes.iter_mut().for_each(|node| node.kill().unwrap());
    for node in &mut cluster.nodes {
        edit(node, "nodes.conf", |text| text.replace("127.0.0.1:", "127.0.0.9:"));
        edit(node, "server.conf", |text| text + if by_seed { &seeds } else { "" });
        node.revive().await.unwrap();
    }
    cluster.settled().await.unwrap();
    for node in &cluster.nodes {
        let knows_itself = async || {
            let text: String = node.ask(&["CLUSTER", "NODES"]).await.unwrap();
            if text.contains("127.0.0.9") { Err(text) } else { Ok(()) }
        };
        wait::until("no old address is left", LIMIT, knows_itself).await.unwrap();
    }
    count_up(&cluster, 2).await;
}

#[tokio::test]
async fn one_host_name_or_one_seed_brings_a_cluster_back_whose_addresses_have_all_changed() {
    tokio::join!(comes_back(false), comes_back(true));
}

#[tokio::test]
async fn of_equal_replicas_the_one_with_the_lowest_priority_number_takes_over() {
    let shards = [3, 1, 1].map(|nodes| vec![crate::node(); nodes]).into();
    let shape =
        Shape::mixed(shards).line("cluster-allow-replica-migration no").line("repl-ping-replica-period 50");
    let mut cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
    // Give the better priority to the replica with the larger id, since without priorities the smaller id would win.
    let (wanted, other) =
        if cluster.id(3).await.unwrap() > cluster.id(4).await.unwrap() { (3, 4) } else { (4, 3) };
    tell(&cluster.nodes[wanted], "CONFIG SET cluster-replica-priority 1").await;
    tell(&cluster.nodes[other], "CONFIG SET cluster-replica-priority 2").await;
    count_up(&cluster, 1).await;
    cluster.synced_replicas(0).await.unwrap();
    cluster.nodes[0].kill().unwrap();
    assert_eq!(cluster.owner(0).await.unwrap(), wanted);
}

/// Node `returns` of the first shard loads a key of a slot that has since moved to the second shard, and is or becomes
/// the master.
async fn returns_from_before_a_reshard(returns: usize, persistence: &str) {
    let shape = Shape { shards: [2, 1].map(|nodes| vec![crate::node(); nodes]).into(), ..calm(0, 0) };
    let mut cluster = Cluster::start(&shape.line(persistence), crate::scratch()).await.unwrap();
    tell(&cluster.nodes[0], "SET {b}given old").await;
    tell(&cluster.nodes[0], "SET {c}kept old").await;
    cluster.synced_replicas(0).await.unwrap();
    tell(&cluster.nodes[returns], "SAVE").await;
    tell(&cluster.nodes[returns], "CLUSTER SAVECONFIG").await;
    cluster.nodes.iter_mut().for_each(|node| node.kill().unwrap());
    let node = &mut cluster.nodes[returns];
    edit(node, "nodes.conf", |text| {
        text.replace(" 0-8191", " 0-3299 3301-8191").replace(" 8192-16383", " 3300 8192-16383")
    });
    node.revive().await.unwrap();
    let node = &*node;
    if returns != 0 {
        tell(node, "CLUSTER FAILOVER TAKEOVER").await;
    }
    let is_aside =
        async || std::fs::read(node.dir().join("dump.rdb.aside")).map_err(|error| error.to_string());
    let aside = wait::until("the keys are set aside", LIMIT, is_aside).await.unwrap();
    let aside = String::from_utf8_lossy(&aside);
    assert!(aside.contains("{b}given") && !aside.contains("{c}kept"));
    assert_eq!(node.ask::<Vec<String>>(&["KEYS", "*"]).await.unwrap(), ["{c}kept"]);
    assert!(!node.ask::<String>(&["CLUSTER", "NODES"]).await.unwrap().contains('['), "no slot is open");
}

#[tokio::test]
async fn keys_of_slots_that_a_shard_has_given_away_are_set_aside_at_a_start_or_a_promotion() {
    tokio::join!(
        returns_from_before_a_reshard(0, "appendonly yes"),
        returns_from_before_a_reshard(2, "save 3600 1")
    );
}
