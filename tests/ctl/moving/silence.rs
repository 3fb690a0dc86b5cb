//! Masters that fall silent, as when their host dies, and close no connection.

use std::time::{Duration, Instant};

use redoubt_harness::cluster::{Cluster, Shape, key_in};
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use super::{LIMIT, Moving, alone, send, snapshots, until_reply};
use crate::{node, scratch, under_sentinels};

/// Far less than the `--timeout` of two minutes, and enough for a busy machine.
const SOON: Duration = Duration::from_secs(30);

/// Waits until one of the nodes takes a write.
async fn write(nodes: &[Server], key: &str, value: &str) {
    let takes = async || {
        for node in nodes {
            if node.ask::<()>(&["SET", key, value]).await.is_ok() {
                return Ok(());
            }
        }
        Err("none does")
    };
    wait::calmly_until("a master takes writes", LIMIT, takes).await.unwrap();
}

/// Freezes members of a move's source, of which the first is a master. One of the `others` takes over.
async fn source_falls_silent(entry: &Server, frozen: &[&Server], others: &[Server]) {
    let (scratch, key) = (scratch(), key_in(0));
    let target = [alone(&scratch, "target", &node(), &[]).await];
    let mut moving = Moving::following(entry, &target[0], "").await;
    send(frozen[0], &format!("SET {key} before; WAIT {} 0", others.len())).await;
    until_reply(&target, &format!("GET {key}"), "before").await;
    frozen.iter().for_each(|member| member.freeze().unwrap());
    write(others, &key, "after").await;
    let served = Instant::now();
    until_reply(&target, &format!("GET {key}"), "after").await;
    assert!(served.elapsed() < SOON, "{:?}", served.elapsed());
    moving.says(&["is silent, and another has taken its place"]).await;
    assert!(!moving.kill().await.contains("copied again"));
}

/// Three shards, of which the first has a replica, the last node.
async fn cluster() -> Cluster {
    let shards = vec![vec![node(); 2], vec![node()], vec![node()]];
    Cluster::start(&Shape { node_timeout_ms: 3000, ..Shape::mixed(shards) }, scratch()).await.unwrap()
}

#[tokio::test]
async fn a_move_follows_the_successor_of_a_silent_master_under_sentinels() {
    let source = under_sentinels(&[], &[]).await;
    let entry = &source.sentinels[0];
    source_falls_silent(entry, &[&source.nodes[0], entry], &source.nodes[1..]).await;
}

#[tokio::test]
async fn a_move_follows_the_successor_of_a_silent_master_in_a_cluster() {
    let source = cluster().await;
    source_falls_silent(&source.nodes[0], &[&source.nodes[0]], &source.nodes[3..]).await;
}

#[tokio::test]
async fn a_move_and_verify_go_on_with_the_successor_of_a_silent_target() {
    let (scratch, target) = (scratch(), under_sentinels(&[], &[]).await);
    let source = alone(&scratch, "source", &node(), &[]).await;
    send(&source, &String::from_iter((0..300).map(|key| format!("SET key:{key} 1;")))).await;
    let moving = Moving::following(&source, &target.sentinels[0], "").await;
    let mut command = crate::program();
    let sides = [&source, &target.sentinels[0]].map(|side| side.addr().to_string());
    command.arg("verify").args(sides).args(["--timeout", "2m", "--rate", "100", "--match", "key:*"]);
    let mut verify = Moving::spawn(command);
    verify.says(&[">>> Comparing"]).await;
    let is_reading = async || {
        let clients: String = target.nodes[0].ask(&["CLIENT", "LIST"]).await.unwrap();
        clients.contains("redoubtctl-verify").then_some(()).ok_or("no such client")
    };
    wait::until("verify reads the master", LIMIT, is_reading).await.unwrap();
    send(&target.nodes[0], "SET barrier 1; DEL barrier; WAIT 2 0").await;
    target.nodes[0].freeze().unwrap();
    send(&source, "SET during 1").await;
    write(&target.nodes[1..], "barrier", "2").await;
    let served = Instant::now();
    until_reply(&target.nodes[1..], "GET during", "1").await;
    verify.says(&["[OK]"]).await;
    assert!(served.elapsed() < SOON, "{:?}", served.elapsed());
    assert_eq!(snapshots(std::slice::from_ref(&source)).await, 1);
    moving.kill().await;
}
