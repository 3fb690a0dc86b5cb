//! The restores of docs/backups.md, as a reader types them. The nodes end as the shipped unit has them end.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::cluster::{Cluster, LIMIT, Shape};
use redoubt_harness::deployment::{self, Deployment};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use tokio::process::Command;

use crate::typing::{Said, calm, count_up, logs, tell};

const AS_SHIPPED: &str = "shutdown-on-sigterm failover\nsave 3600 1";
const RESTORE: &str = "Start a master from a snapshot";
const MOMENT: &str = "Cut an append-only file";

/// The blocks of commands in a section, each with the last bold label before it, which says where to type it. Every command
/// has to succeed, so the `&&` between two is left out.
fn blocks(heading: &str) -> Vec<(String, Vec<String>)> {
    let page = include_str!("../../docs/backups.md");
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let mut blocks: Vec<(String, Vec<String>)> = Vec::new();
    for line in section.lines() {
        if line.starts_with("    ") {
            blocks.last_mut().unwrap().1.push(line.trim().trim_end_matches(" &&").to_owned());
        } else if let Some(place) = line.split("**").nth(1) {
            blocks.push((place.trim_end_matches(':').to_lowercase(), Vec::new()));
        }
    }
    blocks
}

/// A simulated reader of the manual, who types its commands.
struct Reader {
    backups: PathBuf,
    /// The Unix time to which a point-in-time restore goes back.
    moment: u64,
}

impl Reader {
    fn new(backups: &Path) -> Reader {
        Reader { backups: backups.into(), moment: 0 }
    }

    /// Types `lines` on the host of `server`. The test stands in for systemd.
    async fn types(&self, server: &mut Server, lines: &[String]) {
        for line in lines {
            match line.as_str() {
                "systemctl stop redoubt-node@6379" => server.terminate().await.unwrap(),
                "systemctl start redoubt-node@6379" => server.restart().await.unwrap(),
                _ => drop(self.runs(server, line).await),
            }
        }
    }

    async fn runs(&self, server: &Server, line: &str) -> Said {
        let port = format!("-p {}", server.port());
        let line = (line.replace("-p 6379", &port).replace("-p 26379", &port))
            .replace("10.0.0.1:6379", &server.addr().to_string())
            .replace("1766077200", &self.moment.to_string())
            .replace("-o redoubt", "-o $(id -u)")
            .replace("/var/lib/redoubt/node-6379", "\"$DATA\"")
            .replace("/backups", "\"$BACKUPS\"")
            .replace("redoubtctl ", "echo yes | \"$CTL\" ")
            .replace("redoubt-node ", "\"$NODE\" ");
        let mut shell = Command::new("timeout");
        shell.args(["60", "bash", "-exc", &line]).env_remove("REDISCLI_AUTH").kill_on_drop(true);
        shell.env("DATA", server.dir()).env("BACKUPS", &self.backups).env("NODE", crate::node());
        shell.env("CTL", binaries::built("redoubtctl").unwrap()).env_remove("REDOUBTCTL_ADDRESS");
        shell.env("REDOUBTCTL_CONFIG", "/dev/null").env("REDOUBTCTL_PROBE_TIMEOUT", "5000");
        shell.env("XDG_STATE_HOME", &self.backups).stdin(Stdio::null());
        Said::of(shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()).await.has(&[])
    }

    /// Takes the manual's four steps of a restore, with step 2 from the section `heading`. The first of `nodes` is the
    /// master.
    async fn restores(&self, heading: &str, nodes: &mut [&mut Server], watchers: (&str, &[&Server])) {
        let (master, replicas) = nodes.split_first_mut().unwrap();
        for (place, lines) in blocks(RESTORE) {
            match place.as_str() {
                "on each replica" => {
                    for replica in replicas.iter_mut() {
                        self.types(replica, &lines).await;
                    }
                }
                "on the master" => {
                    let step = blocks(heading).into_iter().find(|(other, _)| *other == place).unwrap();
                    self.types(master, &step.1).await;
                }
                "on each sentinel" | "on each other master" => {
                    for watcher in watchers.1.iter().filter(|_| watchers.0 == place) {
                        self.runs(watcher, &lines.join("\n")).await;
                    }
                }
                _ => panic!("the manual names the unknown place '{place}'"),
            }
        }
    }

    /// Writes a key, saves it as the section `heading` requires, and then wipes it with FLUSHALL, as if by mistake.
    async fn errs(&mut self, heading: &str, nodes: &mut [&mut Server]) {
        tell(nodes[0], "SET {bar}precious 1").await;
        if heading == MOMENT {
            let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
            self.moment = now();
            let is_over = async || if now() > self.moment { Ok(()) } else { Err("the same second") };
            wait::until("the next second begins", LIMIT, is_over).await.unwrap();
        } else {
            self.types(nodes[0], &blocks("A single snapshot")[0].1).await;
        }
        tell(nodes[0], "FLUSHALL").await;
        tell(nodes[0], "SET {bar}mistake 1").await;
        hold(nodes, "{bar}mistake").await;
    }
}

/// Waits until each of `nodes` has this key and no other.
async fn hold(nodes: &[&mut Server], key: &str) {
    for node in nodes {
        let probe = async || match node.ask::<Vec<String>>(&["KEYS", "*"]).await {
            Ok(keys) if keys == [key] => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait::until(&format!("{} holds only {key}", node.name()), LIMIT, probe).await.unwrap();
    }
}

async fn is_restored(node: &Server) -> bool {
    wait::until("INFO is answered", LIMIT, async || node.info("replication").await)
        .await
        .unwrap()
        .contains_key("master_restored")
}

async fn deployment(lines: &str) -> Deployment {
    let shape =
        deployment::Shape { replicas: 1, ..deployment::Shape::usual(Binaries::locate(None, None).unwrap()) };
    let adapt = |_, node: ServerSpec| node.line(AS_SHIPPED).line(lines);
    Deployment::start_adapted(&shape, crate::scratch(), adapt, |_, sentinel| sentinel).await.unwrap()
}

async fn under_sentinels(heading: &str, lines: &str) {
    let mut deployment = deployment(lines).await;
    let mut reader = Reader::new(deployment.scratch().path());
    let master = deployment.settled(LIMIT).await.unwrap();
    let mut nodes: Vec<&mut Server> = deployment.nodes.iter_mut().collect();
    nodes.swap(0, master);
    reader.errs(heading, &mut nodes).await;
    let sentinels: Vec<&Server> = deployment.sentinels.iter().collect();
    reader.restores(heading, &mut nodes, ("on each sentinel", &sentinels)).await;
    hold(&nodes, "{bar}precious").await;
    assert_eq!(deployment.settled(LIMIT).await.unwrap(), master);
    assert!(is_restored(&deployment.nodes[master]).await);
    tell(&deployment.nodes[master], "SET afterwards 1").await;
}

#[tokio::test]
async fn a_backup_in_the_folder_of_a_master_that_has_handed_over_is_kept() {
    let mut deployment = deployment("").await;
    let [old, new] = &mut deployment.nodes[..] else { unreachable!() };
    tell(old, "SET precious 1").await;
    tell(old, "SAVE").await;
    let backup = std::fs::read(old.dir().join("dump.rdb")).unwrap();
    tell(old, "FLUSHALL").await;
    old.terminate().await.unwrap();
    std::fs::write(old.dir().join("dump.rdb"), &backup).unwrap();
    old.restart().await.unwrap();
    old.follows(new, LIMIT).await.unwrap();
    tell(old, "SAVE").await;
    logs(old, "is not restored").await;
    let log = old.log();
    let kept = log.split_once("is kept as ").unwrap().1.split_once(". ").unwrap().0;
    assert_eq!(std::fs::read(kept).unwrap(), backup);
}

mod with_redis_tools {
    use super::*;

    #[tokio::test]
    async fn a_node_alone_is_restored_over_its_append_only_file_and_for_one_start() {
        let scratch = crate::scratch();
        let lines = [AS_SHIPPED, "appendonly yes", "repl-diskless-sync-delay 0"];
        let mut node = ServerSpec::with_file("node", &crate::node(), &lines).start(&scratch).await.unwrap();
        let (mut reader, nodes) = (Reader::new(scratch.path()), &mut [&mut node]);
        reader.errs(RESTORE, nodes).await;
        reader.restores(RESTORE, nodes, ("", &[])).await;
        hold(nodes, "{bar}precious").await;
        assert!(is_restored(nodes[0]).await);
        tell(nodes[0], "RENAME {bar}precious later").await;
        nodes[0].restart().await.unwrap();
        hold(nodes, "later").await;
        assert!(!is_restored(nodes[0]).await);
    }

    #[tokio::test]
    async fn a_backup_is_restored_under_sentinels() {
        under_sentinels(RESTORE, "").await;
    }

    #[tokio::test]
    async fn a_backup_is_restored_with_the_guard() {
        under_sentinels(RESTORE, "master-rejoin-guard yes").await;
    }

    #[tokio::test]
    async fn a_backup_is_restored_with_an_in_sync_set() {
        under_sentinels(RESTORE, "target-sync-replicas 1\nappendonly yes\nappendfsync always").await;
    }

    #[tokio::test]
    async fn a_deployment_goes_back_to_a_moment() {
        under_sentinels(MOMENT, "master-rejoin-guard yes\nappendonly yes\naof-timestamp-enabled yes").await;
    }

    #[tokio::test]
    async fn a_backup_is_restored_in_one_shard() {
        let shape = Shape::mixed([2, 1, 1].map(|nodes| vec![crate::node(); nodes]).into());
        let shape = Shape { node_timeout_ms: 2000, ..shape.line(AS_SHIPPED) };
        let mut cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
        let mut reader = Reader::new(cluster.scratch().path());
        let [master, second, third, replica] = &mut cluster.nodes[..] else { unreachable!() };
        let nodes = &mut [master, replica];
        reader.errs(RESTORE, nodes).await;
        reader.restores(RESTORE, nodes, ("on each other master", &[second, third])).await;
        hold(nodes, "{bar}precious").await;
        cluster.settled().await.unwrap();
        assert!(is_restored(&cluster.nodes[0]).await);
    }

    #[tokio::test]
    async fn the_file_of_one_node_empties_other_shards_only_if_that_is_allowed() {
        let cluster = Cluster::start(&calm(2, 0), crate::scratch()).await.unwrap();
        let (reader, saved, other) =
            (Reader::new(cluster.scratch().path()), &cluster.nodes[0], &cluster.nodes[1]);
        count_up(&cluster, 1).await;
        reader.runs(saved, &blocks("A single snapshot")[0].1.join("\n")).await;
        let restore = "redoubtctl restore 10.0.0.1:6379 /backups/monday.rdb";
        reader.runs(saved, &format!("! {restore} --yes && {restore} --allow-loss --dry-run")).await.has(&[
            &format!("Leave {} EMPTY", other.addr()),
            &format!("no key for {}", other.addr()),
            "--slots",
        ]);
        count_up(&cluster, 2).await;
        let before = other.ask::<u64>(&["DBSIZE"]).await.unwrap();
        for advice in ["--merge", "--slots 0-8191"] {
            assert!(!reader.runs(saved, &format!("{restore} {advice}")).await.out.contains("EMPTY"));
            assert_eq!(other.ask::<u64>(&["DBSIZE"]).await.unwrap(), before);
        }
    }

    #[tokio::test]
    async fn a_whole_cluster_is_restored() {
        let cluster = Cluster::start(&calm(2, 1), crate::scratch()).await.unwrap();
        let (reader, steps) = (Reader::new(cluster.scratch().path()), blocks("Into a running deployment"));
        count_up(&cluster, 1).await;
        reader.runs(&cluster.nodes[0], "redoubtctl backup 10.0.0.1:6379 /backups").await;
        count_up(&cluster, 2).await;
        tell(&cluster.nodes[0], "SET {bar}mistake 1").await;
        reader.runs(&cluster.nodes[0], &steps[0].1.join("\n")).await;
        let mut keys = 0;
        for (master, replica) in [(0, 2), (1, 3)] {
            cluster.nodes[replica].catches_up(&cluster.nodes[master], LIMIT).await.unwrap();
            for node in [master, replica] {
                keys += cluster.nodes[node].ask::<u64>(&["DBSIZE"]).await.unwrap();
            }
        }
        assert_eq!(keys, 2 * 500);
        count_up(&cluster, 2).await;
    }
}
