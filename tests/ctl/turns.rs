//! One verb at a time: each verb that changes a deployment against the others, and the end of a lease whose verb is gone.

use std::process::Stdio;

use futures_util::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::client::Blocking;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;

use crate::unfinished::backed_up_cluster;
use crate::{Run, ctl, program};

/// The verbs that take turns, with their arguments. `@` stands for a node.
const CHANGING: [(&str, &str); 23] = [
    ("restore", "@ BACKUP"),
    ("cluster restore", "@ BACKUP"),
    ("cluster import", "@ --cluster-from @"),
    ("move", "FILE @ --merge --match none"),
    ("add", "@ 127.0.0.1"),
    ("remove", "@ @"),
    ("config", "@ set hz 20"),
    ("user", "@ set ann on"),
    ("password", "@ add"),
    ("switchover", "@"),
    ("switch-site", "@ south"),
    ("pause", "@"),
    ("resume", "@"),
    ("drain", "@ @"),
    ("undrain", "@ @"),
    ("restart", "@ --command true-{host}-{port}"),
    ("cluster create", "@"),
    ("cluster fix", "@"),
    ("cluster add-node", "@ @"),
    ("cluster del-node", "@ @"),
    ("cluster reshard", "@"),
    ("cluster rebalance", "@"),
    ("cluster set-timeout", "@ 30000"),
];
/// The verbs that only read, that send the operator's own command, or that have to work while another is stuck.
/// `deploy` takes turns too, but needs hosts, so `tests/booted/` shows that. The hooks of `kubernetes` do so in pods.
const FREE: &str = "init,adopt,cert,rebuild,deploy,status,history,report,can-stop,backup,verify,record,console,recover,help,cluster,cluster check,cluster info,\
                    cluster call,cluster backup,cluster help,kubernetes,archive";

/// Puts a node, a backup and one of its files into a command line.
fn filled(line: &str, address: &str, backup: &str) -> String {
    let mut files =
        std::fs::read_dir(backup).unwrap().map(|entry| entry.unwrap().path().display().to_string());
    let file = files.find(|file| file.ends_with(".rdb")).unwrap();
    line.replace('@', address).replace("BACKUP", backup).replace("FILE", &file)
}

/// Starts a verb that will wait for the answer to its question. It prints nothing before it has its lease.
async fn hold(line: &str) -> Child {
    let mut command = program();
    command.args(line.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdout.as_mut().unwrap().read_u8().await.expect(line);
    child
}

#[tokio::test]
async fn every_verb_takes_turns_or_is_known_to_need_none() {
    for prefix in ["", "cluster "] {
        let help = ctl(format!("{prefix}--help").split(' ')).await.out;
        let list = help.split_once("Commands:\n").unwrap().1.lines().filter(|line| line.starts_with("  "));
        let list = list.take_while(|line| !line.trim_start().starts_with('-'));
        for word in list.filter_map(|line| line[2..].split(' ').next()).filter(|word| !word.is_empty()) {
            let mut known = CHANGING.iter().map(|(verb, _)| *verb).chain(FREE.split(','));
            assert!(known.any(|verb| verb == format!("{prefix}{word}")), "{prefix}{word}");
        }
    }
}

#[tokio::test]
async fn of_two_changing_verbs_the_second_names_the_first_until_that_is_killed() {
    let (_cluster, address, backup) = backed_up_cluster().await;
    let line = |verb: &str| {
        let (_, words) = CHANGING.iter().find(|row| row.0 == verb).unwrap();
        filled(&format!("{verb} {words}"), &address, &backup)
    };
    let all = CHANGING.map(|(verb, _)| verb);
    let (writers, all_but_move) = (&all[..3], [&all[..3], &all[4..]].concat());
    for (first, others) in [
        ("restore", &all[..]),
        ("config", &all_but_move),
        ("cluster reshard", &all_but_move),
        ("move", writers),
    ] {
        let mut holder = hold(&line(first)).await;
        let names =
            [format!("`redoubtctl {first}` is changing"), format!("process {}", holder.id().unwrap())];
        for run in join_all(others.iter().map(async |verb| ctl(line(verb).split(' ')).await)).await {
            run.ends(1, &[&names[0], &names[1], "Nothing was changed"]);
        }
        if first == "move" {
            ctl(line("config").split(' ').chain(["--yes"])).await.ends(0, &[]);
        }
        holder.kill().await.unwrap();
    }
    ctl(line("restore").split(' ').chain(["--yes", "--no-backup"])).await.ends(0, &["Restored 2 keys"]);
}

#[tokio::test]
async fn the_lease_of_a_verb_that_stands_still_ends_and_that_verb_then_changes_nothing() {
    let (cluster, address, _) = backed_up_cluster().await;
    let mut first = hold(&format!("config {address} set hz 20")).await;
    let pid = Pid::from_raw(first.id().unwrap() as i32);
    kill(pid, Signal::SIGSTOP).unwrap();
    let second = async || ctl(["config", &address, "set", "hz", "30", "--yes"]).await;
    second().await.ends(1, &["`redoubtctl config` is changing"]);
    let has_turn = async || (second().await.code == 0).then_some(()).ok_or("it is refused");
    wait::calmly_until("the second verb has its turn", 2 * LIMIT, has_turn).await.unwrap();
    kill(pid, Signal::SIGCONT).unwrap();
    first.stdin.take().unwrap().write_all(b"yes\n").await.unwrap();
    assert_eq!(first.wait_with_output().await.unwrap().status.code(), Some(1));
    assert_eq!(cluster.nodes[0].ask::<Vec<String>>(&["CONFIG", "GET", "hz"]).await.unwrap(), ["hz", "30"]);
}

#[tokio::test]
async fn a_verb_that_loses_its_connections_gives_way_to_one_that_has_begun_meanwhile() {
    for verb in ["cluster restore @ BACKUP", "move FILE @ --merge --match none"] {
        let (cluster, address, backup) = backed_up_cluster().await;
        let mut first = hold(&filled(verb, &address, &backup)).await;
        let mut said = Vec::new();
        while !said.ends_with(b"to accept): ") {
            said.push(first.stdout.as_mut().unwrap().read_u8().await.unwrap());
        }
        let pid = Pid::from_raw(first.id().unwrap() as i32);
        let leases_on = async |node: &Server| {
            let clients: String = node.ask(&["CLIENT", "LIST"]).await.unwrap();
            let own = clients.lines().filter(|line| line.contains(&format!(":pid{pid} ")));
            Vec::from_iter(own.map(|line| line.split(['=', ' ']).nth(1).unwrap().to_owned()))
        };
        kill(pid, Signal::SIGSTOP).unwrap();
        for node in &cluster.nodes {
            node.ask::<u64>(&["CLIENT", "KILL", "ID", &leases_on(node).await[0]]).await.unwrap();
        }
        let _second = hold(&format!("restore {address} {backup}")).await;
        let keeper = &cluster.nodes[0];
        keeper.ask::<()>(&["CONFIG", "RESETSTAT"]).await.unwrap();
        kill(pid, Signal::SIGCONT).unwrap();
        let has_given_way = async || {
            let has_looked = keeper.info("commandstats").await.unwrap().contains_key("cmdstat_client|list");
            (has_looked && leases_on(keeper).await.is_empty()).then_some(()).ok_or("not yet")
        };
        wait::calmly_until("the first verb has seen the second", LIMIT, has_given_way).await.unwrap();
        first.stdin.take().unwrap().write_all(b"yes\n").await.unwrap();
        Run::from(first.wait_with_output().await.unwrap()).ends(1, &["another may have run meanwhile"]);
    }
}

#[tokio::test]
async fn a_verb_waits_for_an_add_node_instead_of_refusing() {
    let (cluster, address, _) = backed_up_cluster().await;
    let keeper = &cluster.nodes[0];
    let mut holder = Blocking::connect(keeper.addr(), LIMIT).unwrap();
    holder.ask::<()>(&["CLIENT", "SETNAME", "redoubtctl-lease:cluster+add-node:ann@host:pid1"]).unwrap();
    let has_waited = async || {
        let figures =
            keeper.info("commandstats").await.unwrap().remove("cmdstat_client|list").unwrap_or_default();
        let attempts = figures.split(['=', ',']).nth(1).and_then(|calls| calls.parse::<u32>().ok());
        (attempts > Some(5)).then_some(()).ok_or(figures)
    };
    let end = async {
        wait::calmly_until("the verb has tried more often than usual", LIMIT, has_waited).await.unwrap();
        drop(holder);
    };
    tokio::join!(ctl(["cluster", "set-timeout", &address, "20000"]), end).0.ends(0, &[]);
}

#[tokio::test]
async fn recover_passes_a_verb_that_is_stuck_and_keeps_later_ones_out() {
    let (mut cluster, address, _) = backed_up_cluster().await;
    let mut stuck = hold(&format!("config {address} set hz 20")).await;
    cluster.nodes[1].kill().unwrap();
    let _first = hold(&format!("recover {address}")).await;
    stuck.kill().await.unwrap();
    for verb in ["recover", "pause"] {
        ctl([verb, &address, "--yes"]).await.ends(1, &["`redoubtctl recover` is changing"]);
    }
}
