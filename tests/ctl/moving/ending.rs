//! The end of a move: cut-overs that fail, and runs that come too late.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::slice::from_ref;

use nix::sys::signal::{Signal, kill};
use redoubt_harness::server::Server;
use tokio::io::AsyncWriteExt;

use super::{LIMIT, Moving, SWITCH, alone, asking_command, assert_equal, data, move_to, pair, send};
use crate::{node, scratch};

/// The values of `min-replicas-max-lag` and `min-replicas-to-write`.
async fn settings(node: &Server) -> Vec<u64> {
    let settings: BTreeMap<String, u64> = node.ask(&["CONFIG", "GET", "min-replicas-*"]).await.unwrap();
    settings.into_values().collect()
}

#[tokio::test]
async fn runs_that_wake_up_after_another_has_ended_the_move_change_nothing() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    send(&source, "SET counter 0").await;
    let mut command = asking_command(&source.addr().to_string(), &target[0], "");
    command.stdin(Stdio::piped());
    let mut asker = Moving::spawn(command);
    asker.says(&[">>> The plan"]).await;
    let sleeper = Moving::following(&source, &target[0], "").await;
    let pid = nix::unistd::Pid::from_raw(sleeper.child.id().unwrap() as i32);
    kill(pid, Signal::SIGSTOP).unwrap();
    send(&source, &"INCR counter;".repeat(100)).await;
    move_to(&source, &target[0], "--cut-over").await.ends(0, &[SWITCH]);
    send(&target[0], "INCR counter; SET new 1").await;
    kill(pid, Signal::SIGCONT).unwrap();
    sleeper.fails("has ended the move").await;
    asker.child.stdin.take().unwrap().write_all(b"yes\n").await.unwrap();
    asker.fails("in database 0 already").await;
    assert!(data(&target).await.into_values().eq(["string -1 101", "string -1 1"]));
}

#[tokio::test]
async fn a_cut_over_that_fails_or_is_killed_gives_the_source_its_settings_back() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    send(&source, "CONFIG SET min-replicas-max-lag 0 min-replicas-to-write 2; SET a 1").await;
    Moving::following(&source, &target[0], "").await.kill().await;
    // The last step of the cut-over removes the move's own keys.
    send(&target[0], "ACL SETUSER default -unlink").await;
    move_to(&source, &target[0], "--cut-over").await.ends(1, &["NOPERM"]);
    assert_eq!(settings(&source).await, [0, 2]);
    send(&source, "INCR a").await;
    send(&target[0], "ACL SETUSER default +unlink").await;
    // A kill in that step would have left these settings.
    let refuse = "CONFIG SET min-replicas-max-lag 1000 min-replicas-to-write 1000";
    send(&source, refuse).await;
    Moving::following(&source, &target[0], "").await.kill().await;
    assert_eq!(settings(&source).await, [0, 2]);
    send(&source, refuse).await;
    move_to(&source, &target[0], "--abandon").await.ends(0, &["Let the source take writes again"]);
    assert_eq!(settings(&source).await, [0, 2]);
}

#[tokio::test]
async fn a_hold_that_runs_out_in_the_last_step_gets_no_ok() {
    let scratch = scratch();
    let (source, target) = pair(&scratch).await;
    let line = format!("replicaof 127.0.0.1 {}", target[0].port());
    let replica = alone(&scratch, "replica", &node(), &[&line]).await;
    send(&target[0], "SET theirs 1; DEL theirs").await;
    replica.catches_up(&target[0], LIMIT).await.unwrap();
    let is_online = async || {
        let info = target[0].info("replication").await.unwrap();
        info.get("slave0").filter(|it| it.contains("state=online")).map(drop).ok_or("not online")
    };
    redoubt_harness::wait::calmly_until("the replica is online", LIMIT, is_online).await.unwrap();
    send(&source, "SET a 1").await;
    // The cut-over waits twice for this replica, each time for two seconds.
    send(&target[0], "CONFIG SET repl-timeout 3600").await;
    replica.freeze().unwrap();
    let late = move_to(&source, &target[0], "--match a --cut-over --hold 3500ms").await;
    assert!(!late.ends(1, &["longer than --hold"]).out.contains(SWITCH));
    replica.thaw().unwrap();
    send(&source, "INCR a").await;
    move_to(&source, &target[0], "--match a --cut-over").await.ends(0, &[SWITCH]);
    assert_equal(from_ref(&source), &target).await;
}

#[tokio::test]
async fn a_scanned_source_that_hides_its_events_gets_no_ok() {
    let scratch = scratch();
    let source = alone(&scratch, "source", &node(), &["user default on nopass ~* &* +@all -config"]).await;
    let target = alone(&scratch, "target", &node(), &[]).await;
    let ended = move_to(&source, &target, "--scan --cut-over").await;
    assert!(!ended.ends(0, &["if `redoubtctl verify` finds no difference"]).out.contains(SWITCH));
}
