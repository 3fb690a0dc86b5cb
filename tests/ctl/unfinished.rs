//! Restores that could leave a part of the data and say OK, verbs that run at once, and arguments that could be taken for others.

use std::fs;
use std::process::Stdio;

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::{ctl, node, program, scratch};

async fn tell(server: &Server, line: &str) {
    server.ask::<redis::Value>(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
}

/// A cluster of two masters with one key each, its address, and the folder of its backup.
pub async fn backed_up_cluster() -> (Cluster, String, String) {
    let shape = Shape { node_timeout_ms: 30_000, ..Shape::of(&node(), 2, 0) };
    let cluster = Cluster::start(&shape, scratch()).await.unwrap();
    for (node, slot) in cluster.nodes.iter().zip([0, 16383]) {
        tell(node, &format!("SET {} 1", key_in(slot))).await;
    }
    let (address, folder) = (cluster.nodes[0].addr().to_string(), cluster.nodes[0].dir().join("backups"));
    let run = ctl(["backup", &address, folder.to_str().unwrap(), "--json", "--cluster-pause", "0"]).await;
    let backup = run.ends(0, &[]).json()["backup"].as_str().unwrap().to_owned();
    (cluster, address, backup)
}

#[tokio::test]
async fn a_restore_that_has_not_ended_is_a_finding_and_stops_backups() {
    let (cluster, address, backup) = backed_up_cluster().await;
    // The restore's trial of RESTORE uses a key of its own, so it fails only after it has emptied the masters.
    for node in &cluster.nodes {
        tell(node, "ACL SETUSER default resetkeys ~redoubtctl*").await;
    }
    let restore = ["restore", &address, &backup, "--yes", "--no-backup"];
    ctl(restore).await.ends(1, &["The restore is not complete"]);
    for node in &cluster.nodes {
        tell(node, "ACL SETUSER default allkeys").await;
    }
    let status = ctl(["status", &address, "--strict", "--json"]).await;
    assert_eq!(
        status.ends(3, &[]).json()["first"]["acts"][0]["words"],
        serde_json::json!(["restore", backup])
    );
    let later = format!("{backup}/../../later");
    for words in [&["backup", &address, &later][..], &["cluster", "backup", &address, &later]] {
        ctl(words).await.ends(1, &["has not ended", "DEL redoubtctl-restore:source"]);
    }
    ctl(restore).await.ends(0, &["Restored 2 keys"]);
    ctl(["backup", &address, &later, "--cluster-pause", "0"]).await.ends(0, &["(2 keys"]);
}

#[tokio::test]
async fn every_kind_of_restore_is_advised_again_with_its_own_options() {
    let (cluster, address, backup) = backed_up_cluster().await;
    let allow = async |rules: &str| {
        for node in &cluster.nodes {
            tell(node, &format!("ACL SETUSER default {rules}")).await;
        }
    };
    let at_cluster = async |words: &[&str]| {
        crate::run(program().env("REDOUBTCTL_ADDRESS", &address).args(words).arg("--yes")).await
    };
    let first = cluster.nodes.iter().map(Server::addr).min().unwrap().to_string();
    for words in [
        &["restore", &backup][..],
        &["restore", &backup, "--db=0"],
        &["restore", &backup, "--merge"],
        &["cluster", "restore", &first, &backup, "--cluster-replace"],
    ] {
        // A restore of chosen keys first asks whether it may unlink `key`.
        allow("resetkeys ~redoubtctl* ~key +unlink").await;
        at_cluster(words).await.ends(1, &["NOPERM"]);
        // The mark of the restore counts also if that of a move cannot be read.
        allow("allkeys -hget").await;
        allow(if words[0] == "cluster" { "-del +unlink" } else { "+del -unlink" }).await;
        if words.contains(&"--db=0") {
            allow("+unlink").await;
        }
        assert_eq!(
            at_cluster(&["status", "--json"]).await.json()["first"]["acts"][0]["words"],
            serde_json::json!(words)
        );
        at_cluster(&["recover"]).await.ends(3, &["has not ended"]);
        at_cluster(words).await.ends(0, &[]);
        at_cluster(&["recover"]).await.ends(0, &["nothing to recover"]);
    }
}

#[tokio::test]
async fn a_repeated_restore_names_the_backup_of_its_first_run() {
    let (cluster, address, backup) = backed_up_cluster().await;
    let restore = ["restore", &address, &backup, "--yes", "--json"];
    tell(&cluster.nodes[0], "ACL SETUSER default resetkeys ~redoubtctl*").await;
    let first = ctl(restore).await.ends(1, &["The earlier data"]).json();
    tell(&cluster.nodes[0], "ACL SETUSER default allkeys").await;
    let second = ctl(restore).await;
    assert!(!second.ends(0, &[first["backup"].as_str().unwrap()]).err.contains("The earlier data"));
}

#[tokio::test]
async fn a_member_of_a_second_deployment_is_found_and_its_keys_are_not_written_off() {
    let ((mut ours, address, _), (mut theirs, other, _)) =
        tokio::join!(backed_up_cluster(), backed_up_cluster());
    let status = ["status", &format!("{address},{other}"), "--strict"];
    ctl(status).await.ends(3, &["(second-deployment)", "restore FILE --merge"]);
    ours.nodes.iter_mut().chain(&mut theirs.nodes).for_each(|node| node.kill().unwrap());
    ctl(status).await.ends(1, &["None of these members runs"]);
}

#[tokio::test]
async fn a_user_who_may_read_no_keys_gets_a_note_and_no_finding() {
    let scratch = scratch();
    let spec = ServerSpec::with_file("node", &node(), &["user default on nopass +@all"]);
    let server = spec.start(&scratch).await.unwrap();
    let status = ctl(["status", &server.addr().to_string()]).await;
    assert!(!status.ends(0, &["*** Whether a restore"]).out.contains("(not-checked)"), "{}", status.out);
}

#[tokio::test]
async fn a_verb_outlasts_the_timeout_of_idle_connections() {
    let (cluster, address, backup) = backed_up_cluster().await;
    let mut command = program();
    command.args(["cluster", "restore", &address, &backup]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("The cluster holds 2 keys") {}
    for node in &cluster.nodes {
        tell(node, "CONFIG SET timeout 1").await;
        let is_closed = async || {
            let clients: String = node.ask(&["CLIENT", "LIST"]).await.unwrap();
            if clients.contains("cmd=dbsize") { Err(clients) } else { Ok(()) }
        };
        wait::calmly_until("the verb's connection is closed", LIMIT, is_closed).await.unwrap();
    }
    child.stdin.take().unwrap().write_all(b"yes\n").await.unwrap();
    while !lines.next_line().await.unwrap().unwrap().starts_with("[OK] Restored") {}
    assert!(child.wait().await.unwrap().success());
}

#[tokio::test]
async fn a_verb_that_changes_a_deployment_keeps_others_out_until_it_is_killed() {
    let (_cluster, address, backup) = backed_up_cluster().await;
    let mut command = program();
    command
        .args(["restore", &address, &backup])
        .env("USER", "ann")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut first = command.spawn().unwrap();
    let mut lines = BufReader::new(first.stdout.take().unwrap()).lines();
    while lines.next_line().await.unwrap().unwrap() != ">>> The plan:" {}
    let second = ["restore", &address, &backup, "--yes", "--no-backup"];
    for words in [&second[..], &["config", &address, "set", "hz", "20"], &["cluster", "rebalance", &address]]
    {
        ctl(words).await.ends(1, &["`redoubtctl restore` is changing this deployment (ann@"]);
    }
    ctl(["config", &address, "get", "hz"]).await.ends(0, &[]);
    first.kill().await.unwrap();
    ctl(second).await.ends(0, &["Restored 2 keys"]);
}

#[tokio::test]
async fn a_part_of_a_backup_is_refused_and_keys_of_slots_that_moved_during_it_arrive() {
    let (_cluster, address, backup) = backed_up_cluster().await;
    let mut files = fs::read_dir(&backup).unwrap().map(|entry| entry.unwrap().path());
    let snapshot = files.find(|file| file.extension().is_some_and(|ending| ending == "rdb")).unwrap();
    let aside = format!("{backup}/../dump.rdb.aside");
    fs::copy(&snapshot, &aside).unwrap();
    for part in [snapshot.to_str().unwrap(), &aside] {
        ctl(["restore", &address, part, "--yes"]).await.ends(1, &["slots", "--merge", "Nothing was changed"]);
    }
    // This is the backup of redis-cli, if all slots change their master after it has written the table.
    fs::remove_file(format!("{backup}/backup.json")).unwrap();
    let path = format!("{backup}/nodes.json");
    let mut table: [serde_json::Value; 2] = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let [first, second] = &mut table;
    std::mem::swap(&mut first["slots"], &mut second["slots"]);
    fs::write(path, serde_json::to_vec(&table).unwrap()).unwrap();
    let restore = ["restore", &address, &backup, "--yes", "--no-backup"];
    ctl(restore).await.ends(0, &["gives to another master", "Restored 2 keys"]);
}

#[tokio::test]
async fn a_url_is_no_folder_or_host_and_its_password_is_not_repeated() {
    let scratch = scratch();
    let server = ServerSpec::with_file("node", &node(), &[]).start(&scratch).await.unwrap();
    let url = format!("redis://:hunter2@{}", server.addr());
    for verb in ["backup", "restore", "can-stop", "add", "remove", "drain", "cluster info", "cluster create"]
    {
        let mut command = program();
        command.env("REDOUBTCTL_ADDRESS", server.addr().to_string()).current_dir(server.dir());
        let run = crate::run(command.args(verb.split(' ')).arg(&url)).await;
        assert!(run.code != 0 && !(run.out.clone() + &run.err).contains("hunter2"), "{verb}: {run:?}");
    }
    assert!(!server.dir().join("redis:").exists());
    ctl(["restore", &format!("redis://{}/3", server.addr()), "x"]).await.ends(1, &["names database 3"]);
}
