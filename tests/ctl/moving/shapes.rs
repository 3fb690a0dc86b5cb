//! Moves between deployments of different shapes, under writes that must not be repeated. The tool is killed again and
//! again, both sides fail over, and each cluster is resharded.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::Cluster;
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::server::Server;
use redoubt_harness::{client, wait};

use super::{
    FAILURE_TIMEOUT_MS, FOLLOWING, LIMIT, Moving, SWITCH, assert_equal, cluster, move_to, peer, snapshots,
    verify,
};
use crate::{node, program, repeats, run, scratch};

/// The writers use this many keys of each type.
const KEYS: u64 = 150;

/// One side of a move. Its first node is a master with a replica, and fails.
enum Side {
    Watched(Deployment),
    Cluster(Cluster),
}

/// Writes that go on until they are stopped, to whichever node takes them.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    done: AtomicU64,
}

impl Side {
    async fn watched(node: &Path, sentinel: &Path) -> Side {
        let binaries = Binaries { node: node.into(), sentinel: sentinel.into() };
        let shape = Shape { replicas: 1, down_after_ms: FAILURE_TIMEOUT_MS, ..Shape::usual(binaries) };
        let started = Deployment::start_adapted(
            &shape,
            scratch(),
            |_, it| it.line("repl-backlog-size 64mb"),
            |_, it| it,
        );
        Side::Watched(started.await.unwrap())
    }

    fn nodes(&self) -> &[Server] {
        match self {
            Side::Watched(deployment) => &deployment.nodes,
            Side::Cluster(cluster) => &cluster.nodes,
        }
    }

    /// A member that does not fail.
    fn entry(&self) -> &Server {
        match self {
            Side::Watched(deployment) => &deployment.sentinels[0],
            Side::Cluster(cluster) => &cluster.nodes[1],
        }
    }

    /// Kills the first master, and has its replica promoted without the wait for a timeout.
    async fn fail_over(&mut self) {
        let replica = self.nodes().last().unwrap().addr();
        let (asked, words): (_, &[&str]) = match self {
            Side::Watched(it) => (it.sentinels[0].addr(), &["SENTINEL", "FAILOVER", "mymaster"]),
            Side::Cluster(_) => (replica, &["CLUSTER", "FAILOVER", "TAKEOVER"]),
        };
        // The old master takes writes for a moment longer, which are lost.
        wait::calmly_until("a failover begins", LIMIT, async || client::ask::<()>(asked, LIMIT, words).await)
            .await
            .unwrap();
        let is_promoted = async || {
            let info =
                self.nodes().last().unwrap().info("replication").await.map_err(|error| error.to_string())?;
            (info["role"] == "master").then_some(()).ok_or_else(|| "a replica".to_owned())
        };
        wait::calmly_until("the replica is promoted", LIMIT, is_promoted).await.unwrap();
        match self {
            Side::Watched(deployment) => deployment.nodes[0].kill().unwrap(),
            Side::Cluster(cluster) => cluster.nodes[0].kill().unwrap(),
        }
    }

    /// Moves slots from the second master to the third, in the way that `flag` asks for.
    async fn reshard(&self, slots: &str, flag: Option<&str>) {
        let Side::Cluster(cluster) = self else { return };
        let [from, to] = [1, 2].map(|at| cluster.nodes[at].addr().to_string());
        let mut verb = program();
        verb.args(["cluster", "reshard", &from, "--from", &from, "--to", &to, "--slots", slots, "--yes"]);
        run(verb.args(flag).env("XDG_STATE_HOME", cluster.scratch().path())).await.ends(0, &[]);
    }
}

impl Load {
    async fn run(self: Arc<Load>, nodes: Vec<SocketAddr>) {
        let mut links = vec![None; nodes.len()];
        for number in (0u64..).take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            let (key, value) = (number / 4 % KEYS, number.to_string());
            let line = match number % 4 {
                0 => format!("INCR counter:{key}"),
                1 => format!("RPUSH list:{key} {value}"),
                2 => format!("XADD stream:{key} * number {value}"),
                _ if number % 3 == 0 => format!("DEL session:{key}"),
                _ => format!("SET session:{key} {value} EX 3600"),
            };
            for (node, link) in nodes.iter().zip(&mut links) {
                if link.is_none() {
                    *link = client::connect(*node, LIMIT).await.ok();
                }
                let Some(open) = link else { continue };
                match client::cmd(&line.split(' ').collect::<Vec<_>>()).exec_async(open).await {
                    Ok(()) => {
                        self.done.fetch_add(1, Ordering::Relaxed);
                        break;
                    }
                    // A Sentinel closes the connections of the replica that it promotes.
                    Err(error) if error.code().is_none() => *link = None,
                    Err(_) => {}
                }
            }
            if number % 4 == 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    }

    /// Waits for this many further writes.
    async fn adds(&self, count: u64) {
        let goal = self.done.load(Ordering::Relaxed) + count;
        let done = async || (self.done.load(Ordering::Relaxed) >= goal).then_some(()).ok_or("too few writes");
        wait::calmly_until("the writers go on", LIMIT, done).await.unwrap();
    }
}

async fn move_through_faults(mut from: Side, mut to: Side) {
    let (load, kills) = (Arc::new(Load::default()), repeats::count("REDOUBT_MOVE_KILLS", 3, 20));
    let writers = tokio::spawn(load.clone().run(from.nodes().iter().map(Server::addr).collect()));
    load.adds(4 * KEYS).await;
    for kill in 0..kills {
        let mut moving = Moving::start(from.entry(), to.entry(), "");
        if kill == kills / 3 {
            moving.says(&[FOLLOWING]).await;
            tokio::join!(to.reshard("600", None), from.reshard("300", None));
            tokio::join!(to.reshard("60", Some("--key-by-key")), from.reshard("60", Some("--key-by-key")));
        } else if kill == kills * 2 / 3 {
            moving.says(&[FOLLOWING]).await;
            to.fail_over().await;
            moving.says(&[FOLLOWING]).await;
            from.fail_over().await;
            moving.says(&[FOLLOWING]).await;
        } else {
            moving.says(&[[">>> Copying", ">>> The plan", FOLLOWING][kill as usize % 3], FOLLOWING]).await;
        }
        load.adds(rand::random_range(0..300)).await;
        println!("{}", moving.kill().await);
    }
    // Copies would hide a position that is wrong, so the last kill must cost none.
    let moving = Moving::following(from.entry(), to.entry(), "").await;
    load.adds(4 * KEYS).await;
    moving.kill().await;
    let before = snapshots(from.nodes()).await;
    load.adds(4 * KEYS).await;
    let ended = move_to(from.entry(), to.entry(), "--cut-over").await;
    println!("{}", ended.ends(0, &[SWITCH, "now refuses them"]).out);
    assert_eq!(snapshots(from.nodes()).await, before, "{}", ended.out);
    load.stop.store(true, Ordering::Relaxed);
    writers.await.unwrap();
    let keys = assert_equal(from.nodes(), to.nodes()).await as u64;
    assert!(keys > 3 * KEYS);
    verify(from.entry(), to.entry()).await;
    println!("No difference in {keys} keys after {:?} writes and {} kills.", load.done, kills + 1);
}

#[tokio::test]
async fn with_peers_from_redis_under_sentinels_into_a_cluster() {
    let redis = peer("redis-8.8").canonicalize().unwrap();
    let (sentinel, node) = (redis.with_file_name("redis-sentinel"), node());
    let (from, to) = tokio::join!(Side::watched(&redis, &sentinel), cluster(&node, 3, 1));
    move_through_faults(from, Side::Cluster(to)).await;
}

#[tokio::test]
async fn with_peers_from_a_valkey_cluster_of_three_into_one_of_five() {
    let (valkey, node) = (peer("valkey-9.1"), node());
    let (from, to) = tokio::join!(cluster(&valkey, 3, 1), cluster(&node, 5, 1));
    move_through_faults(Side::Cluster(from), Side::Cluster(to)).await;
}

#[tokio::test]
async fn from_a_cluster_into_one_master() {
    let Binaries { node, sentinel } = Binaries::locate(None, None).unwrap();
    let (from, to) = tokio::join!(cluster(&node, 3, 1), Side::watched(&node, &sentinel));
    move_through_faults(Side::Cluster(from), to).await;
}
