//! An operator who does literally what `status` says first. Service has to return within a few commands, with every
//! acknowledged write that a node in reach still has. This file has fixed scenarios, and `rounds` the random ones.

mod address;
mod faults;
mod ledger;
mod operator;
mod rounds;
mod site;

use std::process::Stdio;
use std::time::Duration;

use redoubt_harness::cluster::{Shape, key_in};
use redoubt_harness::deployment::MASTER_NAME;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{client, wait};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::hosts::{Hosts, ip};
use crate::{Run, ctl, node, program, run};

const LIMIT: Duration = Duration::from_secs(180);
const MOST_COMMANDS: usize = 5;
const TIMEOUT_MS: u64 = 5000;
const LINES: [&str; 3] = ["target-sync-replicas 1", "appendonly yes", "repl-diskless-sync-delay 0"];
/// Without a sync before each reply, no node can prove after a crash that it has every write.
const UNSYNCED: &str = "appendfsync everysec";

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
            first.starts_with("[ERR] Outage (no-quorum)")
                && text.lines().all(|line| line.chars().count() <= 100),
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
async fn with_our_sentinel_a_reset_during_an_outage_hides_no_spare_from_recover() {
    let (hosts, adapt) = (Hosts::default(), |_, node| LINES.into_iter().fold(node, ServerSpec::line));
    let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], TIMEOUT_MS, adapt).await;
    let entry = deployment.sentinels[0].addr().to_string();
    obey(&entry, is_whole).await;
    ask(&deployment.nodes, &["SET", "key", "kept"]).await;
    for node in &deployment.nodes {
        let has_key = async || node.ask::<String>(&["GET", "key"]).await;
        wait::calmly_until("each node has the key", LIMIT, has_key).await.unwrap();
    }
    // A master that stands still swaps no replica.
    deployment.nodes[0].freeze().unwrap();
    let record: Vec<String> =
        deployment.sentinels[0].ask(&["SENTINEL", "INSYNC", MASTER_NAME]).await.unwrap();
    let members = &record[record.iter().position(|word| word == "replicas").unwrap() + 1];
    let spare =
        deployment.nodes[1..].iter().find(|node| !members.contains(&node.addr().to_string())).unwrap();
    let spare = spare.addr();
    lose(deployment.nodes.iter_mut(), |node| node.addr() != spare);
    for sentinel in &deployment.sentinels {
        let has_noticed = async || {
            let master: Vec<String> = sentinel.ask(&["SENTINEL", "MASTER", MASTER_NAME]).await.unwrap();
            master.iter().any(|word| word.contains("s_down")).then_some(()).ok_or("not yet")
        };
        wait::calmly_until("the master counts as down", LIMIT, has_noticed).await.unwrap();
        sentinel.ask::<()>(&["SENTINEL", "RESET", MASTER_NAME]).await.unwrap();
    }
    assert_eq!(obey(&entry, serves).await, ["recover"]);
    assert_eq!(ask(&deployment.nodes, &["SET", "key", "new", "GET"]).await.unwrap(), "kept");
}

#[tokio::test]
async fn with_our_sentinel_recover_says_no_ok_while_the_virtual_ip_leads_nowhere() {
    let (hosts, adapt) = (Hosts::default(), |_, node| LINES.into_iter().fold(node, ServerSpec::line));
    let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], TIMEOUT_MS, adapt).await;
    let entry = deployment.sentinels[1].addr().to_string();
    obey(&entry, is_whole).await;
    deployment.sentinels[1].ask::<()>(&["SENTINEL", "SET", MASTER_NAME, "vip", "127.0.0.9"]).await.unwrap();
    lose(deployment.nodes.iter_mut().chain(&mut deployment.sentinels), |server| server.addr().ip() != ip(2));
    let done = ctl(["recover", &entry, "--yes"]).await;
    done.ends(1, &["One step is left", &format!("sentinels: [\"{entry}\"]")]);
    assert!(!done.out.contains("[OK]"), "{}", done.out);
    ask(&deployment.nodes, &["SET", "key", "new"]).await;
}

#[tokio::test]
async fn with_our_sentinel_recover_names_the_directive_that_demands_a_replica_which_is_gone() {
    let (hosts, adapt) = (Hosts::default(), |_, node| {
        LINES.into_iter().fold(node, ServerSpec::line).line("min-sync-replicas 1")
    });
    let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], TIMEOUT_MS, adapt).await;
    let entry = deployment.sentinels[1].addr().to_string();
    obey(&entry, is_whole).await;
    lose(deployment.nodes.iter_mut().chain(&mut deployment.sentinels), |server| server.addr().ip() != ip(2));
    ctl(["recover", &entry, "--yes"]).await.ends(1, &["The recovery is complete, but", "min-sync-replicas"]);
}

#[tokio::test]
async fn with_our_sentinel_recover_makes_no_sentinel_forget_one_that_runs() {
    let hosts = Hosts::default();
    let mut deployment = hosts.under_sentinels(&[1, 2], &[1, 2, 3], TIMEOUT_MS, |_, node| node).await;
    let entry = deployment.sentinels[0].addr().to_string();
    obey(&entry, is_whole).await;
    ctl(["config", &entry, "set", "quorum", "3", "--yes"]).await.ends(0, &[]);
    deployment.sentinels[2].kill().unwrap();
    // The survey needs no PING, so this Sentinel is down only for its peer.
    deployment.sentinels[1].ask::<()>(&["ACL", "SETUSER", "default", "-ping"]).await.unwrap();
    let is_apart =
        async || ctl(["status", &entry]).await.out.contains("(members-apart)").then_some(()).ok_or("not yet");
    wait::calmly_until("the Sentinels are apart", LIMIT, is_apart).await.unwrap();
    ctl(["recover", &entry, "--yes"]).await.ends(3, &["cannot vote with", "Nothing was changed"]);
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
async fn with_our_sentinel_recover_gives_up_no_master_that_the_sentinels_still_reach() {
    let (hosts, adapt) = (Hosts::default(), |_, node| LINES.into_iter().fold(node, ServerSpec::line));
    let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], 30_000, adapt).await;
    let entry = deployment.sentinels[2].addr().to_string();
    obey(&entry, is_whole).await;
    lose(deployment.sentinels.iter_mut(), |server| server.addr().ip() != ip(3));
    // The master keeps the connections that it has, and takes no others.
    deployment.nodes[0].ask::<()>(&["CONFIG", "SET", "bind", "127.0.0.9"]).await.unwrap();
    let refusal = format!("still reaches {}", deployment.nodes[0].addr());
    ctl(["recover", &entry, "--yes", "--timeout", "5s"]).await.ends(1, &[&refusal]);
    let status = ctl(["status", &entry]).await;
    assert!(!status.out.contains("redoubtctl recover"), "{}", status.out);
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
    // The replica has no keys, so it answers LOADING to commands about them for as long as its master is down.
    let is_loaded = async || match deployment.nodes[2].info("persistence").await {
        Ok(info) if info["loading"] == "0" => Ok(()),
        other => Err(format!("{other:?}")),
    };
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

#[tokio::test]
async fn recover_changes_nothing_if_a_member_has_returned_while_its_question_was_open() {
    let hosts = Hosts::default();
    let shape = Shape { node_timeout_ms: TIMEOUT_MS, ..Shape::of(&node(), 3, 0) };
    let mut cluster =
        hosts.cluster(&shape.line("appendonly yes").line("appendfsync always"), &[1, 2, 3]).await;
    let (entry, key) = (cluster.nodes[0].addr().to_string(), key_in(16383));
    ask(&cluster.nodes, &["SET", &key, "kept"]).await;
    cluster.nodes[2].kill().unwrap();
    let mut recover = program();
    recover.args(["recover", &entry]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut recover = recover.spawn().unwrap();
    let mut lines = BufReader::new(recover.stdout.as_mut().unwrap()).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("WITHOUT their keys") {}

    cluster.nodes[2].revive().await.unwrap();
    ask(&cluster.nodes, &["GET", &key]).await;
    recover.stdin.take().unwrap().write_all(b"yes\n").await.unwrap();
    Run::from(recover.wait_with_output().await.unwrap()).ends(3, &["has changed since the plan"]);
    assert_eq!(ask(&cluster.nodes, &["GET", &key]).await.unwrap(), "kept");
}

#[tokio::test]
async fn recover_does_not_take_a_node_that_loads_for_a_witness_that_a_master_lives() {
    let hosts = Hosts::default();
    let shape = Shape { node_timeout_ms: TIMEOUT_MS, ..Shape::of(&node(), 3, 1) };
    let slow = ["key-load-delay 100000", "loading-process-events-interval-bytes 1024", "rdbcompression no"];
    let mut cluster = hosts.cluster(&slow.into_iter().fold(shape, Shape::line), &[1, 2, 3, 2, 1, 3]).await;
    let (entry, witness) = (cluster.nodes[0].addr().to_string(), 3);
    let fill = "for n = 1, 3000 do redis.call('SET', '{b}' .. n, string.rep('x', 1024)) end";
    ask(&cluster.nodes[..1], &["EVAL", fill, "1", "{b}"]).await;
    let has_all = async || match cluster.nodes[witness].ask::<u64>(&["DBSIZE"]).await {
        Ok(3000) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until("the witness has the keys", LIMIT, has_all).await.unwrap();
    cluster.nodes[witness].ask::<()>(&["SAVE"]).await.unwrap();
    cluster.nodes[witness].kill().unwrap();
    lose(cluster.nodes.iter_mut(), |server| server.addr().ip() == ip(3));
    let addr = cluster.nodes[witness].addr();
    let loads = async || match client::ask::<String>(addr, LIMIT, &["INFO", "persistence"]).await {
        Ok(info) if info.contains("\nloading:1") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    tokio::select! {
        started = cluster.nodes[witness].revive() => panic!("the witness was never seen loading: {started:?}"),
        seen = wait::calmly_until("the witness loads", LIMIT, &loads) => seen.unwrap(),
    }
    let is_forgotten = async || match cluster.nodes[0].ask::<String>(&["CLUSTER", "NODES"]).await {
        Ok(members) if !members.contains(&format!("{}:", ip(3))) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    let end_loading = async {
        wait::calmly_until("the lost host is given up", LIMIT, is_forgotten).await.unwrap();
        loads().await.unwrap();
        cluster.nodes[witness].ask::<()>(&["CONFIG", "SET", "key-load-delay", "0"]).await.unwrap();
    };
    tokio::join!(ctl(["recover", &entry, "--yes"]), end_loading)
        .0
        .ends(0, &["Writes are taken again", "slots are GONE"]);
    for verb in ["history", "status"] {
        let said = ctl([verb, &entry]).await.out;
        assert!(said.contains("`recover` gave up the keys of"), "{said}");
    }
    ask(&cluster.nodes, &["SET", &key_in(16383), "new"]).await;
}

#[tokio::test]
async fn with_our_sentinel_hosts_that_went_on_and_were_given_up_do_not_undo_the_recovery() {
    let (hosts, adapt) = (Hosts::default(), |_, node| {
        LINES.into_iter().fold(node, ServerSpec::line).line("appendfsync always")
    });
    let mut deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], TIMEOUT_MS, adapt).await;
    let entry = deployment.sentinels[2].addr().to_string();
    obey(&entry, is_whole).await;
    let (nodes, sentinels) = (&mut deployment.nodes, &mut deployment.sentinels);
    lose(nodes[2..].iter_mut().chain(&mut sentinels[2..]), |_| true);
    // Each change of the settings takes an epoch, which the third host misses.
    for target in ["2", "3", "4", "5", "6", "1"] {
        nodes[0].ask::<()>(&["CONFIG", "SET", "target-sync-replicas", target]).await.unwrap();
        let is_recorded =
            async || match sentinels[0].ask::<Vec<String>>(&["SENTINEL", "INSYNC", MASTER_NAME]).await {
                Ok(fields)
                    if fields[1] == "on"
                        && fields.chunks(2).any(|pair| pair == ["target-sync-replicas", target]) =>
                {
                    Ok(())
                }
                other => Err(format!("{other:?}")),
            };
        wait::calmly_until("the record has the setting", LIMIT, is_recorded).await.unwrap();
    }
    ask(nodes, &["SET", "key", "given up"]).await;
    lose(nodes[..2].iter_mut().chain(&mut sentinels[..2]), |_| true);
    nodes[2].revive().await.unwrap();
    sentinels[2].revive().await.unwrap();
    assert_eq!(obey(&entry, serves).await, ["recover"]);
    ask(nodes, &["SET", "key", "newest"]).await;

    for server in sentinels[..2].iter_mut().chain(&mut nodes[..2]) {
        server.revive().await.unwrap();
    }
    obey(&entry, |findings| findings.iter().all(|finding| finding["gravity"] == "risk")).await;
    assert_eq!(ask(nodes, &["SET", "key", "new", "GET"]).await.unwrap(), "newest");
}

#[tokio::test]
async fn recover_forgets_nobody_while_the_successor_cannot_write_its_files() {
    let shape = Shape { node_timeout_ms: TIMEOUT_MS, ..Shape::of(&node(), 1, 2) };
    let hosts = Hosts::default();
    let mut cluster = hosts.cluster(&LINES.into_iter().fold(shape, Shape::line), &[1, 2, 3]).await;
    let (entry, file) = (cluster.nodes[0].addr().to_string(), cluster.nodes[0].dir().join("nodes.conf"));
    obey(&entry, is_whole).await;
    let block = async || std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file));
    wait::until("a folder is in the file's way", LIMIT, block).await.unwrap();
    lose(cluster.nodes[1..].iter_mut(), |_| true);
    ctl(["recover", &entry, "--yes"]).await.ends(1, &["repair the disk of 127.0.0.1"]);
    assert_eq!(cluster.nodes[0].ask::<String>(&["CLUSTER", "NODES"]).await.unwrap().lines().count(), 3);
    std::fs::remove_dir(&file).unwrap();
    assert_eq!(obey(&entry, serves).await, ["recover"]);
}

/// Makes all servers crash at once, and starts them again.
async fn restart_all(mut servers: Vec<&mut Server>) {
    lose(servers.iter_mut().map(|server| &mut **server), |_| true);
    for server in servers {
        server.revive().await.unwrap();
    }
}

#[tokio::test]
async fn with_our_sentinel_service_returns_with_the_data_after_all_hosts_have_crashed() {
    let hosts = Hosts::default();
    let adapt = |_, node| LINES.into_iter().fold(node, ServerSpec::line).line(UNSYNCED);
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
    let shape = Shape { node_timeout_ms: TIMEOUT_MS, ..Shape::of(&node(), 1, 2) }.line(UNSYNCED);
    let hosts = Hosts::default();
    let mut cluster = hosts.cluster(&LINES.into_iter().fold(shape, Shape::line), &[1, 2, 3]).await;
    let entry = cluster.nodes[2].addr().to_string();
    obey(&entry, is_whole).await;
    ask(&cluster.nodes, &["SET", "key", "kept"]).await;
    restart_all(cluster.nodes.iter_mut().collect()).await;
    assert_eq!(obey(&entry, serves).await, ["recover"]);
    assert_eq!(ask(&cluster.nodes, &["SET", "key", "new", "GET"]).await.unwrap(), "kept");
    let status = ctl(["status", &entry, "--json"]).await.json();
    assert!(status["possible_losses"].to_string().contains("by an operator's decision"), "{status}");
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
    deployment.sentinels[1].ask::<()>(&["SENTINEL", "SET", MASTER_NAME, "quorum", "1"]).await.unwrap();
    assert_eq!(obey(&entry, is_whole).await.len(), 5);
}

#[tokio::test]
async fn rights_and_passwords_that_only_a_failover_needs_are_checked_beforehand() {
    let hosts = Hosts::default();
    let deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], 30_000, |_, node| node).await;
    let (nodes, sentinels) = (&deployment.nodes, &deployment.sentinels);
    let entry = sentinels[0].addr().to_string();
    obey(&entry, is_whole).await;
    for (members, right) in [
        (nodes, "psync"),
        (nodes, "slaveof"),
        (nodes, "client|kill"),
        (sentinels, "sentinel|is-master-down-by-addr"),
    ] {
        for member in members {
            member.ask::<()>(&["ACL", "SETUSER", "default", &format!("-{right}")]).await.unwrap();
        }
        ctl(["can-stop", &entry, "127.0.0.1"]).await.ends(3, &[&format!("+{right}")]);
        ctl(["restart", &entry, "--yes", "--command", "false {host} {port}"])
            .await
            .ends(3, &[&format!("+{right}")]);
        assert_eq!(obey(&entry, is_whole).await.len(), 1);
    }
    sentinels[0].ask::<()>(&["SENTINEL", "CONFIG", "SET", "sentinel-pass", "old"]).await.unwrap();
    obey(&entry, is_whole).await;
    sentinels[1].ask::<()>(&["ACL", "SETUSER", "default", ">new"]).await.unwrap();
    run(program().env("REDOUBTCTL_SENTINEL_AUTH", "new").args(["status", &entry, "--strict"]))
        .await
        .ends(3, &["(sentinel-pass-wrong)"]);
}

#[tokio::test]
async fn a_replica_with_a_missing_right_may_be_removed_but_its_drain_is_no_leave_to_stop() {
    let hosts = Hosts::default();
    let deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], 30_000, |_, node| node).await;
    let (entry, replica) = (deployment.sentinels[0].addr().to_string(), &deployment.nodes[2]);
    obey(&entry, is_whole).await;
    replica.ask::<()>(&["ACL", "SETUSER", "default", "-psync"]).await.unwrap();
    ctl(["remove", &entry, &replica.addr().to_string(), "--dry-run"]).await.ends(0, &[]);
    ctl(["drain", &entry, &replica.addr().ip().to_string(), "--yes"]).await.ends(3, &["+psync"]);
}
