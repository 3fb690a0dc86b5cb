//! The findings of `status` on both sides of a move. The tests also obey their advice.

use redoubt_harness::server::Server;
use redoubt_harness::wait;
use serde_json::Value;

use super::{LIMIT, Moving, SWITCH, alone, move_to, pair, peer, send, until_reply};
use crate::{ctl, node, scratch};

async fn finding(node: &Server, name: &str) -> Option<Value> {
    let status = ctl(["status", &node.addr().to_string(), "--json"]).await.json();
    status["findings"].as_array().unwrap().iter().find(|finding| finding["name"] == name).cloned()
}

/// The last command that a finding's fix quotes.
fn advice(finding: &Value) -> &str {
    finding["fix"].as_str().unwrap().rsplit('`').nth(1).unwrap()
}

#[tokio::test]
async fn half_a_copy_is_reported_until_a_person_accepts_it() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    send(&source, "CONFIG SET repl-backlog-size 16kb").await;
    send(&source, &String::from_iter((0..2000).map(|key| format!("SET key:{key} {key:040};")))).await;
    Moving::following(&source, &target[0], "").await.kill().await;
    send(&source, &format!("SET filler {};", "y".repeat(50_000)).repeat(40)).await;
    let mut again = Moving::start(&source, &target[0], "--rate-limit 20k");
    again.says(&[">>> Copying"]).await;
    again.kill().await;
    move_to(&source, &target[0], "--abandon").await.ends(0, &["The copy was not whole"]);
    assert!(target[0].ask::<u64>(&["DBSIZE"]).await.unwrap() < 2000);
    let partial = finding(&target[0], "move-partial").await.unwrap();
    assert!(partial["text"].as_str().unwrap().contains(&source.addr().to_string()), "{partial}");
    assert_eq!(finding(&target[0], "move-unfinished").await, None);
    let third = alone(&scratch, "third", &node(), &[]).await;
    move_to(&target[0], &third, "--dry-run").await.ends(0, &["abandoned before its copy was whole"]);
    send(&target[0], advice(&partial)).await;
    assert_eq!(finding(&target[0], "move-partial").await, None);

    // The other way out is to empty the target and move again. A whole copy is abandoned without a finding.
    send(&target[0], "FLUSHALL").await;
    Moving::following(&source, &target[0], "").await.kill().await;
    move_to(&source, &target[0], "--abandon").await.ends(0, &["abandoned"]);
    assert_eq!(finding(&target[0], "move-partial").await, None);
}

#[tokio::test]
async fn a_whole_copy_is_not_reported_when_the_first_abandon_has_failed() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    send(&source, "SET soon 1 EX 50").await;
    Moving::following(&source, &target[0], "").await.kill().await;
    send(&target[0], "ACL SETUSER default -unlink").await;
    move_to(&source, &target[0], "--abandon").await.ends(1, &["NOPERM"]);
    send(&target[0], "ACL SETUSER default +unlink").await;
    move_to(&source, &target[0], "--abandon").await.ends(0, &["abandoned"]);
    assert_eq!(finding(&target[0], "move-partial").await, None);
}

#[tokio::test]
async fn a_dead_follower_is_told_from_a_working_one_and_a_fence_is_no_outage() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    let says = async |text: &str, gravity: &str| {
        let look = async || match finding(&target[0], "move-unfinished").await.unwrap() {
            found if found["text"].as_str().unwrap().contains(text) && found["gravity"] == gravity => Ok(()),
            found => Err(found.to_string()),
        };
        wait::calmly_until(text, LIMIT, look).await.unwrap();
    };
    for round in ["1", "2"] {
        send(&source, "INCR round").await;
        let moving = Moving::following(&source, &target[0], "").await;
        until_reply(&target, "GET round", round).await;
        says("A `redoubtctl move` is running", "risk").await;
        moving.kill().await;
        says("No `redoubtctl move` is running", "degraded").await;
    }
    move_to(&source, &target[0], "--cut-over").await.ends(0, &[SWITCH]);
    assert_eq!(finding(&target[0], "move-unfinished").await, None);
    assert_eq!(finding(&source, "master-refuses").await, None);
    let fence = finding(&source, "moved-away").await.unwrap();
    assert!(source.ask::<()>(&["INCR", "round"]).await.is_err());
    send(&source, advice(&fence)).await;
    send(&source, "INCR round").await;
    assert_eq!(finding(&source, "moved-away").await, None);
}

#[tokio::test]
async fn a_source_refuses_writes_after_its_restart_unless_it_serves_other_keys() {
    for (options, refuses) in [
        ("", true),
        ("--except other", true),
        ("--db 0", true),
        ("--except other --keep-source-writable", false),
        ("--match key", false),
    ] {
        let scratch = scratch();
        let (mut source, target) = pair(&scratch).await;
        send(&source, "SET key 1; SET other 1").await;
        let ended = move_to(&source, &target[0], &format!("--cut-over --json {options}")).await;
        ended.ends(0, &[if refuses { "now refuses them" } else { "cannot be made to refuse" }]);
        assert_eq!(ended.json()["refusal_outlasts_restart"], refuses);
        source.kill().unwrap();
        source.restart().await.unwrap();
        assert_eq!(source.ask::<()>(&["SET", "key", "2"]).await.is_err(), refuses, "{options}");
    }
}

#[tokio::test]
async fn the_cut_over_says_so_if_the_source_cannot_save_its_refusal() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    send(&source, "SET key 1; ACL SETUSER default -config|rewrite").await;
    let ended = move_to(&source, &target[0], "--cut-over --json").await;
    assert_eq!(ended.ends(0, &["cannot outlast a restart"]).json()["refusal_outlasts_restart"], false);
    assert!(source.ask::<()>(&["SET", "key", "2"]).await.is_err());
}

#[tokio::test]
async fn with_peers_the_cut_over_leaves_the_file_of_a_redis_alone() {
    let scratch = scratch();
    let (_, target) = pair(&scratch).await;
    let source = alone(&scratch, "redis", &peer("redis-8.8"), &[]).await;
    let file = source.info("server").await.unwrap()["config_file"].clone();
    let before = std::fs::read(&file).unwrap();
    move_to(&source, &target[0], "--cut-over").await.ends(0, &["cannot outlast a restart"]);
    assert!(source.ask::<()>(&["SET", "key", "2"]).await.is_err());
    assert_eq!(std::fs::read(&file).unwrap(), before);
}
