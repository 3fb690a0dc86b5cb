//! Shards that heal by themselves, with real processes: on a sick host, behind a closed port, and after a power cut.

#[path = "../../programs/played_disk.rs"]
mod played_disk;

use std::path::Path;

use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::peers;
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use super::{ON, member, record, until_whole, value, with_sets};

async fn until_file_has(node: &Server, name: &str, text: &str) {
    let has = async || match std::fs::read_to_string(node.dir().join(name)) {
        Ok(found) if found.contains(text) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until(&format!("{name} of {} has {text:?}", node.name()), LIMIT, has).await.unwrap();
}

/// Gives the first master's disk a fault, and requires its replica to take over with every acknowledged write. All other
/// nodes run the program `others`.
async fn replaces_a_sick_master(others: &Path, has_set: bool, fault: &str) {
    let (scratch, key) = (crate::scratch(), key_in(0));
    let disk = played_disk::location(&scratch);
    let mut shards = vec![vec![others.to_owned(); 2]; 3];
    shards[0][0] = crate::node();
    // No node is ever silent for this long, so only the master's own word can start a failover.
    let shape = Shape { node_timeout_ms: 600_000, ..Shape::mixed(shards) };
    let shape = shape.line("appendonly yes").line("cluster-ping-interval 100");
    let shape = if has_set { shape.line(ON) } else { shape };
    let cluster = Cluster::start_adapted(&shape, scratch, |_, node| node.at(disk.clone())).await.unwrap();
    if has_set {
        until_whole(&cluster).await;
    }
    let (master, replica) = (&cluster.nodes[0], &cluster.nodes[3]);
    let () = master.ask(&["SET", &key, "kept"]).await.unwrap();
    replica.catches_up(master, LIMIT).await.unwrap();
    played_disk::begin(master, fault);
    // The master notices the fault with this write, which may never be answered.
    let _ = master.ask::<()>(&["SET", &key_in(1), "in doubt"]).await;
    assert_eq!(value(replica, &key).await.as_deref(), Some("kept"));
    if others == crate::node() {
        until_file_has(replica, "dump.rdb.history", r#""cause":"sick""#).await;
    }
    played_disk::end(master, fault);
    master.follows(replica, LIMIT).await.unwrap();
}

#[tokio::test]
async fn a_master_whose_disk_is_full_is_replaced_with_a_set_or_without() {
    let ours = crate::node();
    tokio::join!(replaces_a_sick_master(&ours, true, "full"), replaces_a_sick_master(&ours, false, "full"));
}

#[tokio::test]
async fn a_master_whose_disk_hangs_is_replaced_with_a_set_or_without() {
    let (ours, fault) = (crate::node(), "writes-hang");
    tokio::join!(replaces_a_sick_master(&ours, true, fault), replaces_a_sick_master(&ours, false, fault));
}

#[tokio::test]
async fn with_peers_redis_and_valkey_replace_a_sick_master() {
    for name in ["redis-8.8", "valkey-9.1"] {
        let peer = peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT);
        replaces_a_sick_master(&peer.program, false, "full").await;
    }
}

#[tokio::test]
async fn with_released_nodes_a_sick_master_is_replaced_under_its_set() {
    let released = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("released").join("redoubt-node");
    assert!(released.exists(), "`tests/released` builds {}", released.display());
    for fault in ["full", "writes-hang"] {
        replaces_a_sick_master(&released, true, fault).await;
    }
}

#[tokio::test]
async fn a_master_whose_port_is_closed_while_its_bus_works_is_replaced_by_its_replica() {
    let (cluster, key) = (with_sets(1, 2).await, key_in(0));
    let (master, successor) = (&cluster.nodes[0], member(&cluster, 0).await);
    let () = master.ask(&["SET", &key, "kept"]).await.unwrap();
    // The master goes on announcing its port, but listens on another.
    let elsewhere = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let mut operator = client::connect(master.addr(), LONG_TIMEOUT).await.unwrap();
    for line in [
        format!("CONFIG SET cluster-announce-port {}", master.port()),
        format!("CONFIG SET port {elsewhere}"),
        "CLIENT KILL TYPE replica".into(),
    ] {
        client::cmd(&Vec::from_iter(line.split(' '))).exec_async(&mut operator).await.unwrap();
    }
    assert_eq!(value(&cluster.nodes[successor], &key).await.as_deref(), Some("kept"));
    assert!(master.log().contains("Look for a firewall"), "{}", master.log());
}

#[tokio::test]
async fn after_a_power_cut_a_shard_goes_on_once_its_set_is_back_and_records_that() {
    let shape = Shape::of(&crate::node(), 1, 2)
        .line(ON)
        .line("appendonly yes")
        .line("appendfsync everysec")
        .line("recover-after-power-cut yes");
    let (mut cluster, key) = (Cluster::start(&shape, crate::scratch()).await.unwrap(), key_in(0));
    until_whole(&cluster).await;
    let member = member(&cluster, 0).await;
    let () = cluster.nodes[0].ask(&["SET", &key, "kept"]).await.unwrap();
    for node in [0, member] {
        until_file_has(&cluster.nodes[node], "dump.rdb.insync", "sound").await;
    }
    // Without `runtime-dir` a node cannot tell a kill from a power cut. None of them sees another one die.
    cluster.nodes.iter().for_each(|node| node.freeze().unwrap());
    cluster.nodes.iter_mut().for_each(|node| node.kill().unwrap());
    for node in [0, 3 - member] {
        cluster.nodes[node].revive().await.unwrap();
    }
    let is_blocked = async || match record(&cluster.nodes[0]).await {
        set if set.get("why").is_some_and(|why| why.contains("no member of the set")) => Ok(()),
        set => Err(format!("{set:?}")),
    };
    wait::until("the master waits for its replica", LIMIT, is_blocked).await.unwrap();
    cluster.nodes[member].revive().await.unwrap();
    until_whole(&cluster).await;
    let master = &cluster.nodes[cluster.owner(0).await.unwrap()];
    assert_eq!(value(master, &key).await.as_deref(), Some("kept"));
    until_file_has(master, "dump.rdb.history", r#""cause":"power-cut""#).await;
}

#[tokio::test]
async fn a_replica_that_cannot_write_the_records_says_so_and_takes_over_once_it_can() {
    let (mut cluster, key) = (with_sets(1, 2).await, key_in(0));
    let member = member(&cluster, 0).await;
    let () = cluster.nodes[0].ask(&["SET", &key, "kept"]).await.unwrap();
    // No file can replace a folder.
    let records = cluster.nodes[member].dir().join("nodes.conf.insync");
    let is_blocked = async || std::fs::remove_file(&records).and_then(|()| std::fs::create_dir(&records));
    wait::until("a folder is in the way", LIMIT, is_blocked).await.unwrap();
    cluster.nodes[0].kill().unwrap();
    let replica = &cluster.nodes[member];
    let is_sick = async || match replica.info("replication").await {
        Ok(info) if info.get("sickness").is_some_and(|sickness| sickness == "disk-fails") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until("the replica is sick", LIMIT, is_sick).await.unwrap();
    std::fs::remove_dir(&records).unwrap();
    assert_eq!(value(replica, &key).await.as_deref(), Some("kept"));
}

#[tokio::test]
async fn nodes_that_were_given_up_hear_of_that_from_the_survivor_and_take_no_write() {
    let shape = Shape::of(&crate::node(), 1, 2).line(ON).line("appendonly yes").line("appendfsync always");
    let (mut cluster, key) = (Cluster::start(&shape, crate::scratch()).await.unwrap(), key_in(0));
    until_whole(&cluster).await;
    let member = member(&cluster, 0).await;
    let (given_up, survivor) = ([0, member], 3 - member);
    let ids = [cluster.id(member).await.unwrap(), cluster.id(0).await.unwrap()];
    given_up.iter().for_each(|node| cluster.nodes[*node].freeze().unwrap());
    given_up.iter().for_each(|node| cluster.nodes[*node].kill().unwrap());
    for words in [["FORGET", &ids[0]], ["FAILOVER", "ACCEPT-LOSS"], ["FORGET", &ids[1]]] {
        let obeys = async || cluster.nodes[survivor].ask::<()>(&["CLUSTER", words[0], words[1]]).await;
        wait::until(words[0], LIMIT, obeys).await.unwrap();
    }
    assert_eq!(value(&cluster.nodes[survivor], &key).await, None);

    for node in given_up {
        cluster.nodes[node].revive().await.unwrap();
    }
    for node in given_up.map(|node| &cluster.nodes[node]) {
        until_file_has(node, "nodes.conf.insync", "#= given-up").await;
        assert!(node.ask::<()>(&["SET", &key, "twice"]).await.is_err());
        assert!(record(node).await["why"].contains("was given up"));
    }
    let () = cluster.nodes[survivor].ask(&["SET", &key, "once"]).await.unwrap();
}
