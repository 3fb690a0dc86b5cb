//! An operator who does literally what `status` says first. Service has to return within a few commands, with every
//! acknowledged write that a node in reach still has.

use std::time::Duration;

use redoubt_lab::cluster::{Shape, key_in};
use redoubt_lab::server::{Server, ServerSpec};
use redoubt_lab::wait;
use serde_json::Value;

use crate::hosts::{Hosts, ip};
use crate::{ctl, node, program, run};

const LIMIT: Duration = Duration::from_secs(180);
const MOST_COMMANDS: usize = 5;
const TIMEOUT_MS: u64 = 5000;
const LINES: [&str; 3] = ["target-sync-replicas 1", "appendonly yes", "repl-diskless-sync-delay 0"];

fn words_of(act: &Value) -> Vec<&str> {
    act["words"].as_array().unwrap().iter().map(|word| word.as_str().unwrap()).collect()
}

/// Takes the first act of the first finding that needs no member to be started, until `is_done` holds for the findings.
/// Returns the commands that this took.
async fn obey(entry: &str, is_done: impl Fn(&[Value]) -> bool) -> Vec<String> {
    let commands = std::cell::RefCell::new(Vec::new());
    let step = async || {
        let status = ctl(["status", entry, "--json"]).await.json();
        if status["findings"].as_array().is_some_and(|findings| is_done(findings)) {
            return Ok(());
        }
        let first = &status["first"];
        let act = first["acts"].as_array().into_iter().flatten().find(|act| act["act"] != "start");
        let Some(act) = act.filter(|act| act["act"] == "run") else { return Err(first.to_string()) };
        let done = run(program().env("REDOUBTCTL_ADDRESS", entry).args(words_of(act)).arg("--yes")).await;
        // A verb that answers no has changed nothing, as when the members have not noticed a loss yet.
        if done.code != 3 {
            done.ends(0, &[]);
            commands.borrow_mut().push(words_of(act).join(" "));
        }
        Err(format!("{first}\n{}{}", done.out, done.err))
    };
    wait::calmly_until("status is content", LIMIT, step).await.unwrap();
    assert!(commands.borrow().len() <= MOST_COMMANDS, "{commands:?}");
    commands.into_inner()
}

fn is_whole(findings: &[Value]) -> bool {
    findings.is_empty()
}

fn serves(findings: &[Value]) -> bool {
    findings.iter().all(|finding| finding["gravity"] != "outage" && finding["name"] != "set-blocked")
}

/// Kills all processes of the hosts at one moment, so that none of them sees the others die.
fn lose<'a>(servers: impl Iterator<Item = &'a mut Server>, is_lost: impl Fn(&Server) -> bool) {
    let mut doomed: Vec<_> = servers.filter(|server| is_lost(server)).collect();
    doomed.iter().for_each(|server| server.freeze().unwrap());
    doomed.iter_mut().for_each(|server| server.kill().unwrap());
}

/// Sends a command until one of the nodes takes it, and returns its reply.
async fn ask(nodes: &[Server], words: &[&str]) -> Option<String> {
    let ask = async || {
        for node in nodes.iter().filter(|node| node.is_up()) {
            if let Ok(reply) = node.ask(words).await {
                return Ok(reply);
            }
        }
        Err("no node takes it")
    };
    wait::calmly_until(&words.join(" "), LIMIT, ask).await.unwrap()
}

#[tokio::test]
async fn with_our_sentinel_one_command_brings_service_back_when_two_of_three_hosts_are_gone() {
    // The host that is left has the in-sync replica in one round, and the spare in the other.
    let round = async |survivor: u8| {
        let (hosts, adapt) = (Hosts::default(), |_, node| LINES.into_iter().fold(node, ServerSpec::line));
        let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], TIMEOUT_MS, adapt).await;
        let (entry, left) =
            (deployment.sentinels[usize::from(survivor) - 1].addr().to_string(), usize::from(survivor) - 1);
        obey(&entry, is_whole).await;
        ask(&deployment.nodes, &["SET", "key", "kept"]).await;
        let has_key = async || deployment.nodes[left].ask::<String>(&["GET", "key"]).await;
        wait::calmly_until("the survivor has the key", LIMIT, has_key).await.unwrap();
        let members = deployment.nodes.iter_mut().chain(&mut deployment.sentinels);
        lose(members, |server| server.addr().ip() != ip(survivor));

        let text = ctl(["status", &entry]).await.out;
        let first = text.lines().find(|line| line.starts_with('[')).unwrap();
        assert!(
            first.contains("(no-quorum)") && text.lines().all(|line| line.chars().count() <= 100),
            "{text}"
        );
        ctl(["recover", &entry]).await.ends(1, &["really stopped", "pass --yes"]);
        assert_eq!(obey(&entry, serves).await, ["recover"]);
        assert_eq!(ask(&deployment.nodes, &["SET", "key", "new", "GET"]).await.unwrap(), "kept");
        let is_forgotten =
            |findings: &[Value]| findings.iter().all(|finding| finding["name"] != "member-down");
        let removal = obey(&entry, is_forgotten).await;
        assert!(matches!(&removal[..], [only] if only.starts_with("remove ")), "{removal:?}");
        ctl(["remove", &entry, &removal[0]["remove ".len()..], "--yes"]).await.ends(0, &["No member knows"]);
    };
    tokio::join!(round(2), round(3));
}

#[tokio::test]
async fn a_cluster_that_has_lost_two_of_three_hosts_keeps_what_is_left_and_serves_all_slots() {
    let shape = Shape { node_timeout_ms: TIMEOUT_MS, ..Shape::of(&node(), 3, 1) };
    let hosts = Hosts::default();
    let mut cluster = hosts.cluster(&LINES.into_iter().fold(shape, Shape::line), &[1, 2, 3, 2, 3, 1]).await;
    let (entry, keys) = (cluster.nodes[0].addr().to_string(), [0, 8000, 16383].map(key_in));
    obey(&entry, is_whole).await;
    for key in &keys {
        ask(&cluster.nodes, &["SET", key, "kept"]).await;
    }
    lose(cluster.nodes.iter_mut(), |server| server.addr().ip() != ip(1));
    let commands = obey(&entry, serves).await;
    assert!(commands.iter().all(|command| command == "recover"), "{commands:?}");
    for (key, expected) in keys.iter().zip([Some("kept"), None, Some("kept")]) {
        assert_eq!(ask(&cluster.nodes, &["SET", key, "new", "GET"]).await.as_deref(), expected);
    }
}

#[tokio::test]
async fn recover_gives_up_no_master_that_is_silent_only_towards_the_operator() {
    let hosts = Hosts::default();
    let shape = Shape { node_timeout_ms: 30_000, ..Shape::of(&node(), 3, 0) };
    let cluster = hosts.cluster(&shape, &[1, 2, 3]).await;
    let (entry, hidden) = (cluster.nodes[0].addr().to_string(), cluster.nodes[2].addr().to_string());
    cluster.nodes[2].ask::<()>(&["CLIENT", "PAUSE", "600000", "ALL"]).await.unwrap();
    ctl(["recover", &entry, "--yes", "--timeout", "5s"]).await.ends(1, &["still reaches", &hidden]);
    let members: String = cluster.nodes[0].ask(&["CLUSTER", "NODES"]).await.unwrap();
    assert!(members.lines().any(|line| line.contains(&hidden) && line.contains("-16383")), "{members}");
}

#[tokio::test]
async fn recover_passes_over_no_replica_that_is_silent_only_towards_the_operator() {
    let shape = Shape { node_timeout_ms: TIMEOUT_MS, ..Shape::of(&node(), 1, 2) };
    let hosts = Hosts::default();
    let mut cluster = hosts.cluster(&shape, &[1, 2, 3]).await;
    let (entry, hidden) = (cluster.nodes[1].addr().to_string(), cluster.nodes[2].addr().to_string());
    cluster.nodes[0].kill().unwrap();
    let is_noticed = async || match cluster.nodes[1].ask::<String>(&["CLUSTER", "NODES"]).await {
        Ok(members) if members.contains("master,fail") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until("the master is suspected", LIMIT, is_noticed).await.unwrap();
    cluster.nodes[2].ask::<()>(&["CLIENT", "PAUSE", "600000", "ALL"]).await.unwrap();
    let refusal = format!("still reaches {hidden}");
    ctl(["recover", &entry, "--yes", "--timeout", "5s"]).await.ends(1, &[&refusal]);
}

#[tokio::test]
async fn with_our_sentinel_recover_passes_over_no_fuller_copy_and_tells_of_a_master_that_refuses() {
    let without_set = &LINES[1..];
    tokio::join!(recover_with_priority_0(&LINES), recover_with_priority_0(without_set));
}

async fn recover_with_priority_0(lines: &[&str]) {
    let (hosts, adapt) = (Hosts::default(), |_, node| lines.iter().copied().fold(node, ServerSpec::line));
    let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], TIMEOUT_MS, adapt).await;
    let entry = deployment.sentinels[1].addr().to_string();
    obey(&entry, is_whole).await;
    deployment.nodes[2].kill().unwrap();
    ask(&deployment.nodes, &["SET", "key", "kept"]).await;
    let has_key = async || deployment.nodes[1].ask::<String>(&["GET", "key"]).await;
    wait::calmly_until("the replica has the key", LIMIT, has_key).await.unwrap();
    let members = deployment.nodes[..1].iter_mut().chain(&mut deployment.sentinels);
    lose(members, |server| server.addr().ip() != ip(2));
    deployment.nodes[2].revive().await.unwrap();
    let is_loaded = async || deployment.nodes[2].ask::<u64>(&["DBSIZE"]).await;
    wait::calmly_until("the stale replica has loaded", LIMIT, is_loaded).await.unwrap();

    let fullest = &deployment.nodes[1];
    fullest.ask::<()>(&["CONFIG", "SET", "replica-priority", "0"]).await.unwrap();
    let advice = "CONFIG SET replica-priority 100";
    ctl(["recover", &entry, "--yes"]).await.ends(3, &[&fullest.addr().to_string(), advice]);
    fullest.ask::<()>(&Vec::from_iter(advice.split(' '))).await.unwrap();
    fullest.ask::<()>(&["CONFIG", "SET", "maxmemory", "1"]).await.unwrap();
    let done = ctl(["recover", &entry, "--yes"]).await;
    assert!(!done.ends(1, &["The recovery is complete", "maxmemory"]).out.contains("[OK]"), "{}", done.out);
    fullest.ask::<()>(&["CONFIG", "SET", "maxmemory", "0"]).await.unwrap();
    assert_eq!(ask(&deployment.nodes, &["SET", "key", "new", "GET"]).await.unwrap(), "kept");
}

/// Makes all servers crash at once, and starts them again. No node can then prove that it has every write.
async fn restart_all(mut servers: Vec<&mut Server>) {
    lose(servers.iter_mut().map(|server| &mut **server), |_| true);
    for server in servers {
        server.revive().await.unwrap();
    }
}

#[tokio::test]
async fn with_our_sentinel_service_returns_with_the_data_after_all_hosts_have_crashed() {
    let (hosts, adapt) = (Hosts::default(), |_, node| LINES.into_iter().fold(node, ServerSpec::line));
    let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], TIMEOUT_MS, adapt).await;
    let entry = deployment.sentinels[0].addr().to_string();
    obey(&entry, is_whole).await;
    ask(&deployment.nodes, &["SET", "key", "kept"]).await;
    restart_all(deployment.nodes.iter_mut().chain(&mut deployment.sentinels).collect()).await;
    assert_eq!(obey(&entry, serves).await, ["recover"]);
    assert_eq!(ask(&deployment.nodes, &["SET", "key", "new", "GET"]).await.unwrap(), "kept");
    let status = ctl(["status", &entry, "--json"]).await.json();
    assert!(status["possible_losses"].to_string().contains("by an operator's decision"), "{status}");
}

#[tokio::test]
async fn a_cluster_returns_with_the_data_after_all_hosts_have_crashed() {
    let shape = Shape { node_timeout_ms: TIMEOUT_MS, ..Shape::of(&node(), 1, 2) };
    let hosts = Hosts::default();
    let mut cluster = hosts.cluster(&LINES.into_iter().fold(shape, Shape::line), &[1, 2, 3]).await;
    let entry = cluster.nodes[2].addr().to_string();
    obey(&entry, is_whole).await;
    ask(&cluster.nodes, &["SET", "key", "kept"]).await;
    restart_all(cluster.nodes.iter_mut().collect()).await;
    assert_eq!(obey(&entry, serves).await, ["recover"]);
    assert_eq!(ask(&cluster.nodes, &["SET", "key", "new", "GET"]).await.unwrap(), "kept");
}

#[tokio::test]
async fn the_fixes_of_settings_users_and_maintenance_can_be_run_as_they_stand() {
    let hosts = Hosts::default();
    let deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], 30_000, |_, node| node).await;
    let entry = deployment.sentinels[0].addr().to_string();
    obey(&entry, is_whole).await;
    ctl(["recover", &entry]).await.ends(0, &["nothing to recover"]);
    ctl(["drain", &entry, "127.0.0.2", "--yes"]).await.ends(0, &[]);
    ctl(["can-stop", &entry, "127.0.0.1"]).await.ends(3, &["Drained hosts count as stopped"]);
    ctl(["pause", &entry, "--yes"]).await.ends(0, &[]);
    deployment.nodes[1].ask::<()>(&["CONFIG", "SET", "save", "900 7"]).await.unwrap();
    deployment.nodes[0].ask::<()>(&["ACL", "SETUSER", "app", "on", ">secret"]).await.unwrap();
    assert_eq!(obey(&entry, is_whole).await.len(), 4);
}
