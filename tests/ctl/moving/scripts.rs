//! Scripts from SCRIPT LOAD, which the verbs carry as they do function libraries.

use redoubt_harness::server::Server;
use redoubt_harness::wait;

use super::{LIMIT, Moving, SWITCH, alone, cluster, move_to, pair, send, until_reply};
use crate::{ctl, node, scratch};

async fn load(node: &Server, text: &str) -> String {
    node.ask(&["SCRIPT", "LOAD", text]).await.unwrap()
}

async fn until_loaded(nodes: &[Server], sha: &str) {
    for node in nodes {
        let is_loaded = async || match node.ask::<Vec<bool>>(&["SCRIPT", "EXISTS", sha]).await {
            Ok(found) if found == [true] => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait::calmly_until(&format!("{} has the script", node.name()), LIMIT, is_loaded).await.unwrap();
    }
}

#[tokio::test]
async fn loaded_scripts_reach_every_master_of_a_move_and_a_new_shard() {
    let (scratch, mut target) = (scratch(), cluster(&node(), 2, 1).await);
    let source = alone(&scratch, "source", &node(), &[]).await;
    let early = load(&source, "return 1").await;
    let moving = Moving::following(&source, &target.nodes[0], "").await;
    let flushed = load(&source, "return 2").await;
    send(&source, "SCRIPT FLUSH; SET after 1").await;
    let late = load(&source, "return 3").await;
    until_reply(&target.nodes, "GET after", "1").await;
    for sha in [&early, &flushed, &late] {
        until_loaded(&target.nodes, sha).await;
    }
    moving.kill().await;

    // A master that has lost its scripts is found by `verify`, and gets them again from the next run.
    send(&target.nodes[1], "SCRIPT FLUSH").await;
    let sides = [&source, &target.nodes[0]].map(|side| side.addr().to_string());
    ctl(["verify", &sides[0], &sides[1]]).await.ends(0, &["lacks 1 of the scripts", &late]);
    move_to(&source, &target.nodes[0], "--cut-over").await.ends(0, &[SWITCH]);
    until_loaded(&target.nodes, &late).await;

    let new = target.add(&node()).await.unwrap();
    ctl(["cluster", "add-node", &target.nodes[new].addr().to_string(), &sides[1]])
        .await
        .ends(0, &["3 scripts"]);
    until_loaded(&target.nodes[new..], &early).await;
}

#[tokio::test]
async fn loaded_scripts_are_restored_from_a_backup_and_from_an_append_only_file() {
    let (scratch, target) = (scratch(), cluster(&node(), 2, 0).await);
    let mut source = alone(&scratch, "source", &node(), &["appendonly yes"]).await;
    let sha = load(&source, "return 1").await;
    send(&source, "SET a 1").await;
    let (folder, address) = (scratch.path().join("backups"), target.nodes[0].addr().to_string());
    let backup = ctl(["backup", &source.addr().to_string(), folder.to_str().unwrap(), "--json"]).await;
    let backup = backup.ends(0, &[]).json()["backup"].as_str().unwrap().to_owned();
    source.terminate().await.unwrap();
    let log = source.dir().join("appendonlydir");
    for words in [
        &["restore", &address, &backup, "--no-backup"][..],
        &["restore", &address, &backup, "--merge"],
        &["restore", &address, log.to_str().unwrap(), "--no-backup"],
        &["cluster", "restore", &address, &backup],
    ] {
        for node in &target.nodes {
            send(node, "SCRIPT FLUSH").await;
        }
        ctl([words, &["--yes"]].concat()).await.ends(0, &["Restored"]);
        until_loaded(&target.nodes, &sha).await;
    }
}

#[tokio::test]
async fn a_target_that_refuses_scripts_costs_a_warning() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    load(&source, "return 1").await;
    send(&target[0], "ACL SETUSER default -script").await;
    move_to(&source, &target[0], "--cut-over").await.ends(0, &["refuses to load 1 scripts", SWITCH]);
}
