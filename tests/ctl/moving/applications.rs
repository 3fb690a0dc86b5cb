//! Applications that would fail on the target: the dry run names them, and the cut-over refuses.

use std::slice::from_ref;

use redoubt_harness::server::Server;

use super::{Moving, SWITCH, alone, cluster, move_to, pair, send, until_reply};
use crate::record::until_watched;
use crate::{Run, node, program, run, scratch};

const CROSSING: &str = "MULTI; HSET session:7 a 1; SADD user:7 a; EXEC; MGET {a}1 {a}2; SINTER user:7 admins";

fn unwaived(from: &Server, to: &Server, more: &str) -> tokio::process::Command {
    let mut command = program();
    command.args(["move", &from.addr().to_string(), &to.addr().to_string(), "--yes"]).args(more.split(' '));
    command
}

/// Runs `move` while a client of the source sends these commands again and again.
async fn amid(commands: &str, from: &Server, to: &Server, more: &str) -> Run {
    let mut command = unwaived(from, to, more);
    let client = async {
        until_watched(from_ref(from)).await;
        loop {
            send(from, commands).await;
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::select! { ended = run(&mut command) => ended, () = client => unreachable!() }
}

#[tokio::test]
async fn requests_that_a_cluster_refuses_are_named_with_their_keys_unless_those_stay_behind() {
    let (scratch, target) = (scratch(), cluster(&node(), 2, 0).await);
    let (source, target) = (alone(&scratch, "source", &node(), &[]).await, &target.nodes[0]);
    let reads = format!("{CROSSING}; SELECT 2; GET other");
    let dry = amid(&reads, &source, target, "--dry-run --json").await;
    dry.ends(
        0,
        &["'session:{7}' and 'user:{7}'", "SINTER has keys in several slots", "--waive MULTI,SINTER,db2"],
    );
    assert_eq!(dry.json()["obstacles"], serde_json::json!(["MULTI", "SINTER", "db2"]));
    let dry = amid(&reads, &source, target, "--dry-run --json --db 0 --except user:*").await;
    assert_eq!(dry.ends(0, &["A cluster serves the"]).json()["obstacles"], serde_json::json!([]));
    amid(CROSSING, &source, target, "--cut-over")
        .await
        .ends(1, &["--waive MULTI,SINTER.", "Nothing was changed."]);
}

#[tokio::test]
async fn the_cut_over_of_a_stopped_application_needs_a_waiver_for_each_finding() {
    let (scratch, target) = (scratch(), cluster(&node(), 2, 0).await);
    let (source, target) = (alone(&scratch, "source", &node(), &[]).await, &target.nodes);
    send(
        &source,
        &format!("{CROSSING}; ACL SETUSER shop on >secret ~* +@all; ACL SETUSER probe on >x +ping"),
    )
    .await;
    let mut moving = Moving::spawn(unwaived(&source, &target[0], "--watch 50ms"));
    moving.says(&[">>> Following"]).await;
    let cut_over = async |more: &str| {
        run(&mut unwaived(&source, &target[0], &format!("--cut-over --watch 50ms{more}"))).await
    };
    cut_over("").await.ends(
        1,
        &["MGET has run while nobody watched", "--waive MGET,MULTI,SINTER,unchecked-requests,user:shop."],
    );
    // A source that cannot be watched is no reason to let the applications through.
    send(&source, "ACL SETUSER default -monitor").await;
    cut_over(" --waive mget,multi")
        .await
        .ends(1, &["were not watched", "--waive mget,multi,SINTER,unchecked-requests,user:shop."]);
    send(&source, "SET still moving").await;
    until_reply(target, "GET still", "moving").await;
    for node in target {
        send(node, "ACL SETUSER shop on >secret ~* +@all").await;
    }
    send(&source, "ACL SETUSER default -acl|list").await;
    let waiver = " --waive MGET,MULTI,SINTER,unchecked-requests";
    cut_over(waiver).await.ends(1, &["refuses ACL LIST", "unchecked-requests,unchecked-users."]);
    cut_over(&format!("{waiver},unchecked-users")).await.ends(0, &[SWITCH]);
}

#[tokio::test]
async fn the_way_back_into_a_source_that_refuses_writes_fails_at_once_with_the_fix() {
    let scratch = scratch();
    let (source, [target]) = pair(&scratch).await;
    send(&source, "SET a 1").await;
    move_to(&source, &target, "--cut-over").await.ends(0, &[SWITCH]);
    let back = move_to(&target, &source, "--dry-run").await;
    assert!(!back.ends(1, &["CONFIG SET min-replicas-to-write 0"]).out.contains("NOREPLICAS"));
    send(&source, "CONFIG SET min-replicas-to-write 0; FLUSHALL").await;
    move_to(&target, &source, "--cut-over").await.ends(0, &[SWITCH]);
}
