//! `switchover`, `pause`, `resume`, `drain` and `undrain`.

use std::collections::HashMap;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{self, Cluster, key_in};
use redoubt_harness::deployment::{Deployment, MASTER_NAME, Shape};
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::{Run, ctl, node, scratch, under_sentinels};

const LIMIT: Duration = Duration::from_secs(90);

/// Runs a verb with `--yes` on the deployment of `member`.
async fn verb(name: &str, member: &Server, more: &[&str]) -> Run {
    ctl([&["--yes", name, &at(member)], more].concat()).await
}

fn at(server: &Server) -> String {
    server.addr().to_string()
}

async fn setting(node: &Server, name: &str) -> String {
    node.ask::<(String, String)>(&["CONFIG", "GET", name]).await.unwrap().1
}

fn file_of(server: &Server) -> String {
    std::fs::read_to_string(server.dir().join("server.conf")).unwrap()
}

async fn until_master(node: &Server) {
    let role =
        async || Some(node.info("replication").await.ok()?.remove("role")? == "master").filter(|is| *is);
    wait::until("it is a master", LIMIT, async || role().await.ok_or("it is not")).await.unwrap();
}

/// Waits until `status` has a finding with this name, or has none.
async fn until_finding(member: &Server, name: &str, is_there: bool) {
    wait::calmly_until(&format!("the finding {name} is there: {is_there}"), LIMIT, async || {
        let run = verb("status", member, &[]).await;
        let is_as_expected = run.code == 0 && run.out.contains(&format!("({name})")) == is_there;
        is_as_expected.then_some(()).ok_or(run.out)
    })
    .await
    .unwrap();
}

/// The node that is not in the in-sync set of `master`.
async fn spare_of<'a>(master: &Server, nodes: &'a [Server]) -> &'a Server {
    let find = async || {
        let set = master.info("replication").await.unwrap().remove("insync_set").unwrap();
        for node in nodes {
            if !set.contains(&node.info("replication").await.unwrap()["insync_copy"]) {
                return Ok(node);
            }
        }
        Err(set)
    };
    wait::until("there is a spare", LIMIT, find).await.unwrap()
}

/// A cluster with these shards, in which a stall of the machine is no failure.
async fn patient_cluster(shards: Vec<Vec<std::path::PathBuf>>) -> Cluster {
    Cluster::start(&cluster::Shape { node_timeout_ms: 5000, ..cluster::Shape::mixed(shards) }, scratch())
        .await
        .unwrap()
}

#[tokio::test]
async fn switchover_and_drain_move_the_master_and_undrain_gives_the_priority_back() {
    let mut deployment = under_sentinels(&["replica-priority 7"], &[]).await;
    let (sentinel, nodes) = (&deployment.sentinels[0], &deployment.nodes);
    let () = nodes[0].ask(&["SET", "key", "kept"]).await.unwrap();
    let () = nodes[1].ask(&["CONFIG", "SET", "replica-priority", "1"]).await.unwrap();
    let third = at(&nodes[2]);
    verb("switchover", sentinel, &["--dry-run"])
        .await
        .ends(0, &[&format!("to {}", at(&nodes[1])), "Dry run"]);
    verb("switchover", sentinel, &["--to", "127.0.0.1"]).await.ends(1, &["Choose one node with --to"]);
    for _ in 0..2 {
        assert_eq!(
            verb("switchover", sentinel, &["--to", &third, "--json"]).await.ends(0, &[]).json()["master"],
            third
        );
    }
    verb("drain", sentinel, &["127.0.0.1"]).await.ends(3, &["No replica can take over"]);
    assert_eq!(setting(&nodes[2], "replica-priority").await, "7", "a refusal changes nothing");
    for _ in 0..2 {
        verb("drain", sentinel, &[&third]).await.ends(0, &["has no master"]);
    }
    assert_eq!(deployment.settled(LIMIT).await.unwrap(), 1);
    deployment.nodes[2].restart().await.unwrap();
    deployment.settled(LIMIT).await.unwrap();
    let (sentinel, nodes) = (&deployment.sentinels[0], &deployment.nodes);
    until_finding(sentinel, "host-drained", true).await;
    verb("switchover", sentinel, &["--to", &third]).await.ends(3, &["is drained"]);
    verb("undrain", sentinel, &[&third]).await.ends(0, &["is not drained"]);
    until_finding(sentinel, "host-drained", false).await;
    assert!(file_of(&nodes[2]).contains("replica-priority 7\n"));
    assert_eq!(nodes[1].ask::<String>(&["GET", "key"]).await.unwrap(), "kept");
}

#[tokio::test]
async fn switchover_to_a_spare_takes_it_into_the_in_sync_set_and_leaves_the_sets_size() {
    let deployment = under_sentinels(&["target-sync-replicas 1"], &[]).await;
    let (sentinel, nodes) = (&deployment.sentinels[0], &deployment.nodes);
    let spare = spare_of(&nodes[0], nodes).await;
    verb("switchover", sentinel, &["--to", &at(spare)])
        .await
        .ends(0, &[&format!("[OK] {} is the master", at(spare))]);
    for node in nodes {
        assert_eq!(setting(node, "target-sync-replicas").await, "1");
        assert!(file_of(node).contains("target-sync-replicas 1\n"), "{}", file_of(node));
    }
    verb("drain", sentinel, &[&at(spare)]).await.ends(0, &["has no master"]);
    assert_ne!(nodes[deployment.settled(LIMIT).await.unwrap()].port(), spare.port());
}

#[tokio::test]
async fn a_switchover_that_is_interrupted_or_killed_leaves_no_set_raised() {
    let deployment = under_sentinels(&["target-sync-replicas 1"], &[]).await;
    let (sentinel, nodes) = (&deployment.sentinels[0], &deployment.nodes);
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        let master = deployment.settled(LIMIT).await.unwrap();
        let to = at(spare_of(&nodes[master], nodes).await);
        let mut child = crate::program()
            .args(["switchover", &at(sentinel), "--to", &to, "--yes"])
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let is_raised =
            async || (setting(&nodes[master], "target-sync-replicas").await == "2").then_some(()).ok_or("no");
        wait::until("the set is raised", LIMIT, is_raised).await.unwrap();
        kill(Pid::from_raw(child.id().unwrap() as i32), signal).unwrap();
        child.wait().await.unwrap();
        if signal == Signal::SIGKILL {
            until_finding(sentinel, "switchover-unfinished", true).await;
            deployment.settled(LIMIT).await.unwrap();
            verb("switchover", sentinel, &["--to", &to]).await.ends(0, &["back to 1"]);
        }
        until_finding(sentinel, "switchover-unfinished", false).await;
        for node in nodes {
            assert_eq!(setting(node, "target-sync-replicas").await, "1", "{signal}");
            assert_eq!(setting(node, "replica-priority").await, "100");
            assert!(file_of(node).contains("target-sync-replicas 1\n"), "{}", file_of(node));
        }
    }
}

#[tokio::test]
async fn a_pause_survives_restarts_and_keeps_a_dead_master_until_resume() {
    let mut deployment = under_sentinels(&[], &["sentinel down-on-refused mymaster 100"]).await;
    verb("pause", &deployment.sentinels[0], &["--for", "forever"]).await.ends(2, &["from 1s to 7d"]);
    verb("pause", &deployment.sentinels[0], &[]).await.ends(0, &["For 60 min"]);
    for sentinel in &mut deployment.sentinels {
        sentinel.restart().await.unwrap();
    }
    deployment.settled(LIMIT).await.unwrap();
    until_finding(&deployment.sentinels[0], "failover-paused", true).await;
    verb("can-stop", &deployment.sentinels[0], &[&at(&deployment.nodes[0])]).await.ends(3, &["is paused"]);
    deployment.nodes[0].kill().unwrap();
    for sentinel in &deployment.sentinels {
        wait::until("the master has been down for a second", LIMIT, async || {
            let master: HashMap<String, String> =
                sentinel.ask(&["SENTINEL", "MASTER", MASTER_NAME]).await.unwrap();
            assert!(master["config-epoch"] == "0" && !master["flags"].contains("o_down"), "{master:?}");
            master.get("s-down-time").filter(|ms| ms.len() > 3).map(drop).ok_or("it has not")
        })
        .await
        .unwrap();
    }
    verb("resume", &deployment.sentinels[0], &[]).await.ends(0, &["is not paused"]);
    assert!(deployment.sentinels.iter().all(|sentinel| !file_of(sentinel).contains("paused")));
    until_finding(&deployment.sentinels[0], "member-down", true).await;
}

#[tokio::test]
async fn a_drained_replica_replaces_a_master_that_returns_empty_in_a_pause() {
    for set in ["target-sync-replicas 0", "target-sync-replicas 1"] {
        let shape =
            Shape { replicas: 1, down_after_ms: 5000, ..Shape::usual(Binaries::locate(None, None).unwrap()) };
        let mut deployment =
            Deployment::start_adapted(&shape, scratch(), |_, node| node.line(set), |_, one| one)
                .await
                .unwrap();
        let (sentinel, nodes) = (&deployment.sentinels[0], &mut deployment.nodes);
        let () = nodes[0].ask(&["SET", "key", "last copy"]).await.unwrap();
        nodes[1].catches_up(&nodes[0], LIMIT).await.unwrap();
        verb("drain", sentinel, &[&at(&nodes[1])]).await.ends(0, &[]);
        verb("pause", sentinel, &[]).await.ends(0, &[]);
        nodes[0].restart().await.unwrap();
        until_master(&nodes[1]).await;
        assert_eq!(deployment.settled(LIMIT).await.unwrap(), 1, "{set}");
        assert_eq!(deployment.nodes[0].ask::<String>(&["GET", "key"]).await.unwrap(), "last copy");
    }
}

#[tokio::test]
async fn a_cluster_is_switched_drained_and_paused() {
    let mut cluster = patient_cluster(vec![vec![node(); 2]; 3]).await;
    let nodes = &mut cluster.nodes;
    let (first, replica) = (at(&nodes[0]), at(&nodes[3]));
    let () = nodes[0].ask(&["SET", &key_in(0), "kept"]).await.unwrap();
    verb("switchover", &nodes[1], &[]).await.ends(1, &["Choose one master with --from"]);
    verb("switchover", &nodes[1], &["--from", &first])
        .await
        .ends(0, &[&format!("[OK] {replica} is the master")]);
    verb("drain", &nodes[1], &[&replica]).await.ends(0, &["has no master"]);
    verb("pause", &nodes[1], &["--for", "10m"]).await.ends(0, &["For 10 min"]);
    nodes[3].restart().await.unwrap();
    cluster.settled().await.unwrap();
    let nodes = &mut cluster.nodes;
    nodes[3].catches_up(&nodes[0], LIMIT).await.unwrap();
    until_finding(&nodes[1], "host-drained", true).await;
    verb("can-stop", &nodes[1], &[&first]).await.ends(3, &["is paused"]);
    nodes[0].kill().unwrap();
    let is_deferred =
        async || nodes[3].log().contains("cluster-failover-paused-until is set").then_some(()).ok_or("no");
    wait::until("the replica says why it does not take over", LIMIT, is_deferred).await.unwrap();
    verb("resume", &nodes[1], &[]).await.ends(1, &[&format!("{first} was left out")]);
    until_master(&nodes[3]).await;
    verb("undrain", &nodes[1], &[&replica]).await.ends(0, &[]);
    assert_eq!(setting(&nodes[3], "cluster-replica-priority").await, "0");
    assert!(!file_of(&nodes[3]).contains("paused"));
    assert_eq!(nodes[3].ask::<u64>(&["DBSIZE"]).await.unwrap(), 1);
}

#[tokio::test]
async fn with_redis_server_the_verbs_do_what_it_allows_and_name_the_rest() {
    let redis = Binaries::redis().unwrap();
    let shape = Shape { down_after_ms: 5000, ..Shape::usual(redis.clone()) };
    let (deployment, cluster) = tokio::join!(
        Deployment::start(&shape, scratch()),
        patient_cluster(vec![vec![redis.node.clone(); 2]; 3])
    );
    let deployment = deployment.unwrap();
    verb("pause", &deployment.sentinels[0], &[]).await.ends(3, &["have no pause"]);
    verb("resume", &deployment.sentinels[0], &[]).await.ends(0, &[]);
    verb("switchover", &deployment.sentinels[0], &[]).await.ends(1, &["without losing writes"]);
    let nodes = &cluster.nodes;
    verb("drain", &nodes[1], &[&at(&nodes[0])]).await.ends(0, &["is no Redoubt", "has no master"]);
    assert_eq!(setting(&nodes[0], "cluster-replica-no-failover").await, "yes");
    verb("undrain", &nodes[1], &[&at(&nodes[0])]).await.ends(0, &[]);
    assert_eq!(setting(&nodes[0], "cluster-replica-no-failover").await, "no");
}

#[tokio::test]
async fn switchover_tries_again_while_a_member_is_late() {
    use tokio::io::{AsyncBufReadExt, BufReader};

    let deployment = under_sentinels(&[], &[]).await;
    let (sentinel, to) = (&deployment.sentinels[0], at(&deployment.nodes[1]));
    let signal = |signal| kill(Pid::from_raw(sentinel.pid().unwrap() as i32), signal).unwrap();
    signal(Signal::SIGSTOP);
    let mut command = crate::program();
    command.args(["switchover", &at(sentinel), "--to", &to, "--yes"]).stdout(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("Trying again") {}
    signal(Signal::SIGCONT);
    assert!(child.wait().await.unwrap().success());
    assert_eq!(deployment.nodes[1].info("replication").await.unwrap()["role"], "master");
}
