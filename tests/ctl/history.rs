//! `history` after a crash, a planned failover and a restart of everything, in both modes.

use std::collections::HashMap;
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::deployment::{Deployment, MASTER_NAME};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use serde_json::{Value, json};

use crate::{ctl, node, scratch, under_sentinels};

/// The length of a value that only the old master gets.
const LOST: usize = 1000;

fn name(server: &Server) -> String {
    server.addr().to_string()
}

async fn order(server: &Server, line: &str) {
    let () = server.ask(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
}

/// Runs `history --json` until `holds` accepts its result.
async fn history(entry: &Server, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let result = wait::calmly_until(what, LIMIT, async || {
        let run = ctl(["history", &name(entry), "--json"]).await;
        if run.code == 0 && holds(&run.json()) { Ok(run.json()) } else { Err(run.out + &run.err) }
    });
    result.await.unwrap()
}

fn events<'a>(history: &'a Value, event: &str) -> Vec<&'a Value> {
    history["events"].as_array().unwrap().iter().filter(|entry| entry["event"] == event).collect()
}

/// The last event of this kind about a member, or null.
fn last<'a>(history: &'a Value, event: &str, member: &Server) -> &'a Value {
    events(history, event).into_iter().rfind(|entry| entry["member"] == name(member)).unwrap_or(&Value::Null)
}

/// Whether the failover with this index is on record with its leader and `witnesses - 1` other members.
fn is_seen(history: &Value, index: usize, witnesses: usize) -> bool {
    events(history, "failover").get(index).is_some_and(|failover| {
        failover["cause"].is_string() && failover["seen_by"].as_array().unwrap().len() >= witnesses
    })
}

fn phases(failover: &Value) -> Vec<&str> {
    failover["phases"].as_array().unwrap().iter().map(|phase| phase["name"].as_str().unwrap()).collect()
}

fn has_note(history: &Value, member: &Server, text: &str) -> bool {
    let fits = |note: &Value| note["member"] == name(member) && note["text"].as_str().unwrap().contains(text);
    history["notes"].as_array().unwrap().iter().any(fits)
}

/// Kills a member once its file has all that it remembers.
async fn kill(member: &mut Server) {
    let command: &[&str] =
        if member.name().starts_with("sentinel") { &["SENTINEL", "HISTORY"] } else { &["HISTORY"] };
    let (_, _, _, _, _, records): (String, u64, String, String, String, Vec<String>) =
        member.ask(command).await.unwrap();
    let files = ["dump.rdb.history", "server.conf.history"].map(|file| member.dir().join(file));
    wait::until("the history is in its file", LIMIT, async || {
        let text: String = files.iter().flat_map(std::fs::read_to_string).collect();
        if records.iter().all(|record| text.contains(record)) { Ok(()) } else { Err(text) }
    })
    .await
    .unwrap();
    member.kill().unwrap();
}

/// Cuts a master off from its replicas, gives it a write that it saves, and kills it.
async fn crash_with_a_write_of_its_own(master: &mut Server) {
    let set = format!("SET {} {}", key_in(0), "x".repeat(LOST));
    for line in ["ACL SETUSER default -psync -sync", "CLIENT KILL TYPE replica", &set, "SAVE"] {
        order(master, line).await;
    }
    kill(master).await;
}

/// Restarts the old master, and checks that its return tells what the failover has lost.
async fn return_tells_the_loss(old: &mut Server, new: &Server, entry: &Server) {
    old.restart().await.unwrap();
    let found = history(entry, "the old master has copied the new one", |found| {
        last(found, "copied", old)["master"] == name(new)
    })
    .await;
    let given_up = last(&found, "copied", old)["lacked_bytes"].as_u64().unwrap();
    let lacked = events(&found, "failover")[0]["lacked"]["at_least"].as_u64().unwrap();
    assert!(given_up > LOST as u64 && lacked >= given_up, "{found:#}");
    assert_eq!(last(&found, "start", old)["last_run"], "unclean");
    let is_for_old = |sync: &&Value| sync["member"] == name(new) && sync["replica"] == name(old);
    let reason = &events(&found, "full-sync").into_iter().find(is_for_old).unwrap()["reason"];
    assert!(reason == "ahead" || reason == "other-history", "{found:#}");
}

/// Stops every other member and kills the rest, starts all, and checks that nothing is forgotten.
async fn restart_everything(mut members: Vec<&mut Server>, before: &Value) {
    for (index, member) in members.iter_mut().enumerate() {
        if index % 2 == 0 { member.terminate().await.unwrap() } else { kill(member).await }
    }
    for member in members.iter_mut().rev() {
        member.restart().await.unwrap();
    }
    let after = history(members[0], "every member has its restart on record", |found| {
        let last_runs = ["clean", "unclean"].into_iter().cycle();
        members.iter().zip(last_runs).all(|(member, last_run)| {
            let start = last(found, "start", member);
            start["last_run"] == last_run && start["time_ms"] != last(before, "start", member)["time_ms"]
        })
    })
    .await;
    assert_eq!(events(&after, "failover")[..2], events(before, "failover")[..]);
    assert!(last(&after, "stop", members[0]).is_object() && last(&after, "stop", members[1]).is_null());
}

/// Asks a Sentinel for a failover that loses nothing, and again if a stall has made it give up.
async fn switch_over(deployment: &Deployment, old: usize) {
    let sentinel = &deployment.sentinels[0];
    wait::calmly_until("another node is the master", LIMIT, async || {
        let seen: HashMap<String, String> = sentinel.ask(&["SENTINEL", "MASTER", MASTER_NAME]).await.unwrap();
        if seen["port"] != deployment.nodes[old].port().to_string() {
            return Ok(());
        }
        if !seen["flags"].contains("failover_in_progress") {
            let _: Result<(), _> = sentinel.ask(&["SENTINEL", "FAILOVER", MASTER_NAME, "COORDINATED"]).await;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Err(seen["flags"].clone())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn under_sentinels_a_crash_a_switchover_and_stalls_are_on_record_over_a_restart() {
    let mut deployment = under_sentinels(&[], &[]).await;
    let Deployment { nodes, sentinels, .. } = &mut deployment;
    crash_with_a_write_of_its_own(&mut nodes[0]).await;
    let found = history(&sentinels[0], "all Sentinels know the failover", |found| is_seen(found, 0, 3)).await;
    let [crash] = events(&found, "failover")[..] else { panic!("{found:#}") };
    assert_eq!((&crash["from"], &crash["cause"]), (&json!(name(&nodes[0])), &json!("refused")));
    assert_eq!(phases(crash), ["detection", "agreement", "election", "promotion"]);
    assert!(crash["lacked"] != "nothing" && has_note(&found, &nodes[0], "is down"), "{found:#}");
    let (old, replicas) = nodes.split_first_mut().unwrap();
    let new = replicas.iter().find(|node| crash["to"] == name(node)).unwrap();
    return_tells_the_loss(old, new, &sentinels[0]).await;

    switch_over(&deployment, deployment.settled(LIMIT).await.unwrap()).await;
    let Deployment { nodes, sentinels, .. } = &mut deployment;
    let found =
        history(&sentinels[0], "all Sentinels know the second one", |found| is_seen(found, 1, 3)).await;
    let [_, planned] = events(&found, "failover")[..] else { panic!("{found:#}") };
    assert_eq!((&planned["cause"], &planned["lacked"]), (&json!("switchover"), &json!("nothing")));
    assert_eq!(phases(planned), ["election", "catch-up", "promotion"]);
    let (entry, since) = (name(&sentinels[0]), planned["time"].as_str().unwrap());
    let crashed =
        format!("replaced {}, which was down and refused connections; lacked: at least", name(&nodes[0]));
    let switched = "in a planned switchover; lacked: nothing; election ";
    ctl(["history", &entry]).await.ends(0, &[&crashed, switched]);
    assert!(!ctl(["history", &entry, "--since", since]).await.ends(0, &[switched]).out.contains(&crashed));
    assert!(!ctl(["history", &entry, "--until", since]).await.ends(0, &[&crashed]).out.contains(switched));
    ctl(["history", &entry, "--since", "soon"]).await.ends(2, &["write an age"]);

    let stalled = [&nodes[0], &sentinels[1]];
    stalled.iter().for_each(|member| member.freeze().unwrap());
    tokio::time::sleep(Duration::from_millis(1000)).await;
    stalled.iter().for_each(|member| member.thaw().unwrap());
    let has_stalls = |found: &Value| stalled.iter().all(|member| last(found, "stall", member).is_object());
    let found = history(&sentinels[0], "the stalls are on record", has_stalls).await;
    restart_everything(sentinels.iter_mut().chain(nodes).collect(), &found).await;
}

#[tokio::test]
async fn with_an_in_sync_set_the_leader_records_a_switchover_and_a_crash() {
    let mut deployment = under_sentinels(&["target-sync-replicas 2"], &[]).await;
    switch_over(&deployment, 0).await;
    let found =
        history(&deployment.sentinels[0], "the switchover is known", |found| is_seen(found, 0, 3)).await;
    let planned = events(&found, "failover")[0];
    assert_eq!((&planned["cause"], &planned["lacked"]), (&json!("switchover"), &json!("nothing")));
    assert_eq!(phases(planned), ["election", "catch-up", "promotion"]);
    let master = deployment.settled(LIMIT).await.unwrap();
    deployment.nodes[master].kill().unwrap();
    let is_crash = |failover: &&Value| failover["cause"] == "refused";
    let crash = |found: &Value| events(found, "failover").into_iter().find(is_crash).cloned();
    let found = history(&deployment.sentinels[0], "the crash is known", |found| crash(found).is_some()).await;
    let crash = crash(&found).unwrap();
    assert_eq!(crash["from"], name(&deployment.nodes[master]));
    assert!(
        phases(&crash).ends_with(&["election", "promotion"]) && crash["lacked"] != "nothing",
        "{crash:#}"
    );
}

#[tokio::test]
async fn in_a_cluster_a_crash_and_a_switchover_are_on_record_over_a_restart() {
    let shape = Shape { node_timeout_ms: 5000, ..Shape::of(&node(), 3, 1) };
    let mut cluster = Cluster::start(&shape, scratch()).await.unwrap();
    let (old, others) = cluster.nodes.split_first_mut().unwrap();
    let (entry, new) = (&others[0], &others[2]);
    crash_with_a_write_of_its_own(old).await;
    let found = history(entry, "all nodes know the failover", |found| is_seen(found, 0, 5)).await;
    let [crash] = events(&found, "failover")[..] else { panic!("{found:#}") };
    assert_eq!([&crash["from"], &crash["to"], &crash["cause"]], [&name(old), &name(new), "down"]);
    assert_eq!(phases(crash), ["detection", "agreement", "election", "promotion"]);
    assert!(crash["lacked"] != "nothing" && has_note(&found, old, "is down"), "{found:#}");
    return_tells_the_loss(old, new, entry).await;

    cluster.settled().await.unwrap();
    let first = &cluster.nodes[0];
    cluster.hand_over(3, 0).await.unwrap();
    let found =
        history(first, "all nodes know both", |found| is_seen(found, 0, 6) && is_seen(found, 1, 6)).await;
    let [_, planned] = events(&found, "failover")[..] else { panic!("{found:#}") };
    assert_eq!([&planned["to"], &planned["cause"]], [&name(first), "switchover"]);
    assert_eq!(phases(planned), ["catch-up", "election", "promotion"]);
    // A switchover that outlasts the master's pause is not known to have lost nothing.
    let took = planned["phases"].as_array().unwrap().iter().flat_map(|phase| phase["duration_ms"].as_u64());
    assert!(planned["lacked"] == "nothing" || took.sum::<u64>() > 4000, "{planned:#}");
    restart_everything(cluster.nodes.iter_mut().collect(), &found).await;
}

#[tokio::test]
async fn with_redis_server_as_a_replica_and_without_a_usable_file_the_gaps_are_named() {
    let scratch = scratch();
    let lines = ["save \"\"", "repl-diskless-sync-delay 0"];
    let mut master = ServerSpec::with_file("master", &node(), &lines).start(&scratch).await.unwrap();
    let replica = ServerSpec::with_file("replica", &Binaries::redis().unwrap().node, &lines);
    let replica = replica.line(format!("replicaof {} {}", master.host(), master.port()));
    let replica = replica.start(&scratch).await.unwrap();
    replica.follows(&master, LIMIT).await.unwrap();
    let found =
        history(&master, "the cache is noted", |found| has_note(found, &master, "no persistence")).await;
    assert!(has_note(&found, &replica, "which keeps no records"), "{found:#}");
    assert!(last(&found, "full-sync", &master)["replica"] == name(&replica), "{found:#}");
    master.terminate().await.unwrap();
    ctl(["history", &name(&replica)]).await.ends(1, &["is down", "No member has given its records"]);
    let file = master.dir().join("dump.rdb.history");
    assert!(!file.exists(), "a cache leaves no file behind");

    std::fs::write(&file, b"{\"time_ms\":1,\"event\":\"stop\"}\n\0\xff{\"time_").unwrap();
    master.restart().await.unwrap();
    let found =
        history(&master, "the start is known", |found| last(found, "start", &master).is_object()).await;
    assert_eq!(last(&found, "stop", &master)["time_ms"], 1);
    assert_eq!(last(&found, "start", &master)["last_run"], "unknown");
    master.terminate().await.unwrap();

    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    master.restart().await.unwrap();
    history(&master, "the file is noted", |found| has_note(found, &master, "Can't read")).await;
    order(&master, "SET k v").await;
    master.terminate().await.unwrap();
}
