//! `restart`, into the same programs and between them and the released ones.
//!
//! The command only creates a file that is named after the member's port. The test then restarts that server, as a
//! service manager would. The servers are started through links, so that a test can install other programs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::cluster::{self, Cluster};
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::history::{self, History};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::traffic::{Group, Kind, Profile, Traffic};
use redoubt_harness::{dataset, wait};

use crate::{Run, ctl, scratch, under_sentinels};

const LIMIT: Duration = Duration::from_secs(90);
const PROGRAMS: [&str; 2] = ["redoubt-node", "redoubt-sentinel"];
/// The directives with which a node goes on after a restart without a full synchronisation.
const LINES: [&str; 2] = ["appendonly yes", "repl-backlog-size 16mb"];

fn current() -> PathBuf {
    binaries::built("").unwrap()
}

/// A set gives these errors when the machine stalls for two seconds, with or without a restart.
const STALLS: [&str; 2] = ["MASTERDOWN", "UNCOMMITTED"];

/// The folders of an upgrade from the last release, and of the way back.
fn up_and_back() -> [PathBuf; 3] {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("released");
    assert!(folder.join(PROGRAMS[0]).exists(), "run tests/released, which fills {}", folder.display());
    [folder.clone(), current(), folder]
}

/// Stands in for the hosts' packages and service managers.
struct Manager {
    folder: Scratch,
    /// The ports of the servers, in the order in which they were restarted.
    restarted: Vec<u16>,
    /// The full synchronisations that processes had served when they were ended.
    full_syncs: u64,
}

impl Manager {
    fn new(programs: &Path) -> Manager {
        let manager = Manager { folder: scratch(), restarted: Vec::new(), full_syncs: 0 };
        manager.install(programs);
        manager
    }

    fn install(&self, programs: &Path) {
        for name in PROGRAMS {
            let link = self.folder.path().join(name);
            drop(std::fs::remove_file(&link));
            std::os::unix::fs::symlink(programs.join(name), link).unwrap();
        }
    }

    fn binaries(&self) -> Binaries {
        let [node, sentinel] = PROGRAMS.map(|name| self.folder.path().join(name));
        Binaries { node, sentinel }
    }

    /// Runs `restart`, and serves its commands. After `limit` restarts the run is killed, and nothing is returned.
    async fn run(&mut self, servers: &mut [&mut Server], more: &[&str], limit: usize) -> Option<Run> {
        let (address, command) =
            (servers[0].addr().to_string(), format!("touch '{}/{{port}}'", self.folder.path().display()));
        let mut run =
            Box::pin(ctl([&["restart", &address, "--yes", "--json", "--command", &command], more].concat()));
        self.restarted.clear();
        loop {
            if let Ok(ended) = tokio::time::timeout(Duration::from_millis(20), &mut run).await {
                return Some(ended);
            }
            let is_due =
                |server: &&mut &mut Server| self.folder.path().join(server.port().to_string()).exists();
            if let Some(server) = servers.iter_mut().find(is_due) {
                self.full_syncs += full_syncs_of(server).await;
                server.terminate().await.unwrap();
                std::fs::remove_file(self.folder.path().join(server.port().to_string())).unwrap();
                self.restarted.push(server.port());
                if self.restarted.len() == limit {
                    drop(run);
                    server.restart().await.unwrap();
                    return None;
                }
                server.restart().await.unwrap();
            }
        }
    }

    /// Restarts all servers into each folder of programs in turn. None may need a full synchronisation.
    async fn roll(&mut self, servers: &mut [&mut Server], folders: &[PathBuf], traffic: &Traffic) {
        let before = self.all_full_syncs(servers).await;
        for folder in folders {
            traffic.flows().await.unwrap();
            self.install(folder);
            let run = self.run(servers, &[], usize::MAX).await.unwrap();
            assert_eq!(run.ends(0, &[]).json()["full_syncs"], 0, "{}", run.err);
            assert_eq!(self.restarted.len(), servers.len());
            for server in servers.iter() {
                let program = std::fs::read_link(format!("/proc/{}/exe", server.pid().unwrap())).unwrap();
                assert_eq!(program.parent().unwrap(), folder.canonicalize().unwrap());
            }
        }
        traffic.flows().await.unwrap();
        assert_eq!(self.all_full_syncs(servers).await, before);
    }

    async fn all_full_syncs(&self, servers: &[&mut Server]) -> u64 {
        let mut count = self.full_syncs;
        for server in servers {
            count += full_syncs_of(server).await;
        }
        count
    }
}

async fn full_syncs_of(server: &Server) -> u64 {
    server.info("stats").await.unwrap().get("sync_full").map_or(0, |count| count.parse().unwrap())
}

fn load() -> Profile {
    Profile { rate: 100, ..Profile::default() }
}

/// Requires the answers of a single server, and no error beyond a reconnect or the `tolerated` ones.
fn judge(history: &History, tolerated: &[&str]) {
    let findings = history::check(history);
    assert!(findings.anomalies.is_empty(), "{:?}", findings.anomalies);
    let mut errors = BTreeMap::<&str, usize>::new();
    history
        .requests
        .iter()
        .filter_map(|request| request.error.as_deref())
        .for_each(|text| *errors.entry(text).or_default() += 1);
    println!(
        "{} requests, {} acknowledged writes, errors: {errors:?}",
        findings.requests, findings.acknowledged
    );
    // The history has an error reply as its code, and any other error in the words of the client library. READONLY
    // is part of a reconnect: the former master answers so before it closes a connection.
    let is_reply = |text: &str| text.bytes().all(|byte| byte.is_ascii_uppercase()) && text != "READONLY";
    errors.retain(|text, _| (is_reply(text) || text.contains("timed out")) && !tolerated.contains(text));
    assert!(errors.is_empty(), "{errors:?}");
}

async fn roll_under_sentinels(folders: &[PathBuf], set_size: u32, tolerated: &[&str]) {
    let mut manager = Manager::new(&folders[0]);
    let shape = Shape { down_after_ms: 10_000, ..Shape::usual(manager.binaries()) };
    let adapt = |_, node| {
        LINES.into_iter().fold(node, ServerSpec::line).line(format!("target-sync-replicas {set_size}"))
    };
    let mut deployment = Deployment::start_adapted(&shape, scratch(), adapt, |_, one| one).await.unwrap();
    let group =
        Group { kind: Kind::Sentinel, clients: 4, masters: vec![deployment.nodes[0].addr()], host: None };
    let traffic = Traffic::of_groups(&[group], &deployment.sentinel_addrs(), load()).unwrap();
    let mut servers: Vec<_> = deployment.sentinels.iter_mut().chain(&mut deployment.nodes).collect();
    manager.roll(&mut servers, &folders[1..], &traffic).await;
    assert!(deployment.sentinels.iter().all(|sentinel| manager.restarted[..3].contains(&sentinel.port())));
    let mut history = traffic.stop().await.unwrap();
    let master = deployment.nodes[deployment.settled(LIMIT).await.unwrap()].addr();
    traffic.read_finals(&mut history, &[master]).await.unwrap();
    judge(&history, tolerated);
}

async fn roll_cluster(folders: &[PathBuf], set_size: u32) {
    let mut manager = Manager::new(&folders[0]);
    let shape =
        cluster::Shape { node_timeout_ms: 10_000, ..cluster::Shape::of(&manager.binaries().node, 3, 1) };
    let shape = if set_size > 0 { shape.line(&format!("target-sync-replicas {set_size}")) } else { shape };
    let mut cluster =
        Cluster::start(&LINES.into_iter().fold(shape, cluster::Shape::line), scratch()).await.unwrap();
    let traffic = Traffic::start(&cluster, load()).await.unwrap();
    manager.roll(&mut Vec::from_iter(&mut cluster.nodes), &folders[1..], &traffic).await;
    for master in &cluster.nodes[..3] {
        assert!(manager.restarted[3..].contains(&master.port()));
        assert_eq!(master.info("replication").await.unwrap()["role"], "master", "each takes its role back");
    }
    judge(&traffic.finish(&cluster).await.unwrap(), &[]);
}

#[tokio::test]
async fn clients_of_sentinels_only_reconnect() {
    roll_under_sentinels(&[current(), current()], 0, &[]).await;
}

#[tokio::test]
async fn an_in_sync_set_loses_nothing() {
    roll_under_sentinels(&[current(), current()], 1, &STALLS).await;
}

#[tokio::test]
async fn clients_of_a_cluster_only_reconnect() {
    roll_cluster(&[current(), current()], 0).await;
}

#[tokio::test]
async fn with_released_programs_sentinels_with_a_set_go_up_and_back_under_load() {
    roll_under_sentinels(&up_and_back(), 1, &STALLS).await;
}

#[tokio::test]
async fn with_released_programs_a_cluster_with_sets_goes_up_and_back_under_load() {
    roll_cluster(&up_and_back(), 1).await;
}

#[tokio::test]
async fn with_released_programs_sentinels_without_a_set_go_up_and_back() {
    roll_under_sentinels(&up_and_back(), 0, &[]).await;
}

#[tokio::test]
async fn with_released_programs_a_cluster_without_sets_goes_up_and_back() {
    roll_cluster(&up_and_back(), 0).await;
}

#[tokio::test]
async fn with_released_programs_a_spare_continues_from_the_file_of_a_restarted_master() {
    let [released, ..] = up_and_back();
    let manager = Manager::new(&current());
    let lines = ["target-sync-replicas 1", "appendfsync always"];
    let adapt = |_, node| LINES.into_iter().chain(lines).fold(node, ServerSpec::line);
    let shape = Shape::usual(manager.binaries());
    let mut deployment = Deployment::start_adapted(&shape, scratch(), adapt, |_, one| one).await.unwrap();
    dataset::fill(deployment.nodes[0].addr()).await.unwrap();
    deployment.nodes[2].catches_up(&deployment.nodes[0], LIMIT).await.unwrap();
    deployment.nodes[2].terminate().await.unwrap();
    let has_set = async || match deployment.nodes[0].ask::<()>(&["SET", "probe", "1"]).await {
        Ok(()) => deployment.nodes[1].catches_up(&deployment.nodes[0], LIMIT).await,
        Err(error) => Err(error),
    };
    wait::until("the set goes on", LIMIT, has_set).await.unwrap();
    // The file has no messages, so PINGs stand in for them.
    for seed in 0..5 {
        dataset::churn(deployment.nodes[0].addr(), 50, seed).await.unwrap();
        let _: u64 = deployment.nodes[0].ask(&["PUBLISH", "channel", "message"]).await.unwrap();
    }
    deployment.nodes[..2].iter_mut().for_each(|node| node.kill().unwrap());
    for node in &mut deployment.nodes[..2] {
        node.revive().await.unwrap();
    }
    manager.install(&released);
    deployment.nodes[2].revive().await.unwrap();

    let master = &deployment.nodes[deployment.settled(LIMIT).await.unwrap()];
    dataset::assert_same(master, &deployment.nodes[2]).await.unwrap();
    assert_eq!(full_syncs_of(master).await, 0);
    assert!(master.log().contains("bytes from before this node's restart"));
}

#[tokio::test]
async fn a_run_stops_at_the_first_trouble_and_one_that_was_killed_goes_on() {
    let mut deployment = under_sentinels(&[], &[]).await;
    let address = deployment.sentinels[0].addr().to_string();
    let restart = async |command: &str, more: &[&str]| {
        ctl([&["restart", address.as_str(), "--yes", "--command", command], more].concat()).await
    };
    restart("ssh {hots}", &[]).await.ends(2, &["{hots} is none of"]);
    restart("true {host}", &[]).await.ends(1, &["both for"]);
    restart("false {port}", &["--dry-run"])
        .await
        .ends(0, &["6. Restart master", "keeps no data on disk", "Dry run"]);
    restart("false {port}", &[]).await.ends(1, &["(1 of 6)", "failed (exit status: 1)", "--since"]);
    // An uptime is known to the second, so this time lies well after the servers' start, and well before their restart.
    let since = (UNIX_EPOCH.elapsed().unwrap().as_secs() + 2).to_string();
    let idle = restart("true {port}", &["--timeout", "5000"]).await;
    assert!(!idle.ends(1, &["Gave up"]).out.contains("(2 of 6)"), "{}", idle.out);

    let mut manager = Manager::new(&current());
    let mut servers: Vec<_> = deployment.sentinels.iter_mut().chain(&mut deployment.nodes).collect();
    assert!(manager.run(&mut servers, &[], 4).await.is_none());
    let mut all = manager.restarted.clone();
    let rest = manager.run(&mut servers, &["--since", &since], usize::MAX).await.unwrap();
    rest.ends(0, &["Members restarted: 2.", "That took a full synchronisation"]);
    all.extend(&manager.restarted);
    assert!(servers.iter().all(|server| all.contains(&server.port())), "{all:?}");

    deployment.nodes[0].kill().unwrap();
    restart("false {port}", &["--timeout", "3000"]).await.ends(3, &["Nothing was restarted"]);
}
