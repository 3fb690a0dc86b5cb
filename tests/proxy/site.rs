//! A master with two replicas in either mode, a proxy in front of them, and their faults.

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{self, Cluster, LIMIT};
use redoubt_harness::deployment::{Deployment, MASTER_NAME, Shape};
use redoubt_harness::proxy::Proxy;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

use crate::line::Line;

pub const SET: &str = "target-sync-replicas 1";

/// The failover timeout of `init`. With a short one, a busy machine would keep changing the set.
const DOWN_AFTER_MS: u64 = 3000;
/// The default of `down-on-refused`.
pub const REFUSED_MS: u64 = 50;

pub enum Servers {
    Sentinels(Deployment),
    Cluster(Cluster),
}

pub struct Site {
    pub proxy: Proxy,
    pub servers: Servers,
}

pub fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

pub fn ours() -> Binaries {
    Binaries::locate(None, None).unwrap()
}

pub fn fault_count() -> usize {
    std::env::var("REDOUBT_PROXY_FAULTS").map_or(6, |count| count.parse().unwrap())
}

/// In a switchover the Sentinels close a node's connections, so an error counts as no news.
async fn is_master(node: &Server) -> bool {
    !node.info("replication").await.is_ok_and(|info| info["role"] != "master")
}

/// Waits for as long as one attempt at a switchover may take.
async fn steps_down(node: &Server) -> Result<(), String> {
    let is_replica = async || if is_master(node).await { Err("it is the master") } else { Ok(()) };
    wait::calmly_until("the master steps down", LIMIT / 4, is_replica)
        .await
        .map_err(|error| error.to_string())
}

impl Site {
    /// `lines` are for the nodes, and `options` for the proxy.
    pub async fn under_sentinels(binaries: Binaries, lines: &[&str], options: &[&str]) -> Site {
        Site::with_sentinels_refused_for(REFUSED_MS, binaries, lines, options).await
    }

    pub async fn with_sentinels_refused_for(
        refused_ms: u64,
        binaries: Binaries,
        lines: &[&str],
        options: &[&str],
    ) -> Site {
        let shape = Shape {
            down_after_ms: DOWN_AFTER_MS,
            down_on_refused_ms: Some(refused_ms),
            ..Shape::usual(binaries)
        };
        let node = |_, spec| lines.iter().copied().fold(spec, ServerSpec::line);
        let deployment = Deployment::start_adapted(&shape, scratch(), node, |_, spec| spec).await.unwrap();
        let mut args = Proxy::of_sentinels(&deployment.sentinel_addrs());
        args.extend(options.iter().map(ToString::to_string));
        let proxy = Proxy::start(args, deployment.scratch().path()).await.unwrap();
        Site { proxy, servers: Servers::Sentinels(deployment) }
    }

    /// Our programs, with an in-sync set.
    pub async fn usual() -> Site {
        Site::under_sentinels(ours(), &[SET], &[]).await
    }

    pub async fn in_a_cluster(refused_ms: u64) -> Site {
        let shape = cluster::Shape::of(&ours().node, 1, 2).line(SET);
        let shape =
            cluster::Shape { node_timeout_ms: DOWN_AFTER_MS, down_on_refused_ms: Some(refused_ms), ..shape };
        let cluster = Cluster::start(&shape, scratch()).await.unwrap();
        let args = Proxy::of_cluster(&Vec::from_iter(cluster.nodes.iter().map(Server::addr)));
        let proxy = Proxy::start(args, cluster.scratch().path()).await.unwrap();
        Site { proxy, servers: Servers::Cluster(cluster) }
    }

    pub async fn line(&self) -> Line {
        Line::open(self.proxy.addr()).await
    }

    pub fn nodes(&mut self) -> &mut [Server] {
        match &mut self.servers {
            Servers::Sentinels(deployment) => &mut deployment.nodes,
            Servers::Cluster(cluster) => &mut cluster.nodes,
        }
    }

    /// The master's index, once it could be spared.
    pub async fn master(&self) -> usize {
        match &self.servers {
            Servers::Sentinels(deployment) => deployment.settled(LIMIT).await.unwrap(),
            Servers::Cluster(cluster) => {
                cluster.protected_within(LIMIT).await.unwrap();
                cluster.owner(0).await.unwrap()
            }
        }
    }

    /// Kills the master, and starts it again when the proxy knows its successor.
    pub async fn kill_master(&mut self) {
        let (master, before) = (self.master().await, self.changes().await);
        self.nodes()[master].kill().unwrap();
        self.has_changed(before).await;
        self.nodes()[master].revive().await.unwrap();
    }

    pub async fn switch_over(&mut self) {
        let (master, before) = (self.master().await, self.changes().await);
        let (nodes, asked, words): (_, _, &[&str]) = match &self.servers {
            Servers::Sentinels(deployment) => (
                &deployment.nodes,
                &deployment.sentinels[..1],
                &["SENTINEL", "FAILOVER", MASTER_NAME, "COORDINATED"],
            ),
            // Only the replica in the set accepts this.
            Servers::Cluster(cluster) => (&cluster.nodes, &cluster.nodes[..], &["CLUSTER", "FAILOVER"]),
        };
        // On a busy machine the order may be accepted, and then given up.
        let has_moved = async || {
            for server in asked {
                if !is_master(&nodes[master]).await {
                    return Ok(());
                }
                if server.ask::<()>(words).await.is_ok() {
                    return steps_down(&nodes[master]).await;
                }
            }
            Err("nobody accepts the order".to_owned())
        };
        wait::calmly_until("the master has handed over", LIMIT, has_moved).await.unwrap();
        self.has_changed(before).await;
    }

    /// Kills the master `count` times, with a switchover in the place of every third kill if `with_switchovers`.
    pub async fn inject_faults(&mut self, count: usize, with_switchovers: bool) {
        for number in 0..count {
            if with_switchovers && number % 3 == 2 {
                self.switch_over().await
            } else {
                self.kill_master().await
            }
        }
        self.master().await;
    }

    async fn changes(&self) -> f64 {
        self.proxy.metric("master_changes").await.unwrap()
    }

    async fn has_changed(&self, before: f64) {
        let has_changed = async || if self.changes().await > before { Ok(()) } else { Err(self.proxy.log()) };
        wait::calmly_until("the proxy knows another master", LIMIT, has_changed).await.unwrap();
    }

    /// Waits until the nodes have this many blocked clients.
    pub async fn blocks(&mut self, count: usize) {
        let nodes = &*self.nodes();
        let blocks = async || {
            let mut blocked = 0;
            for node in nodes {
                blocked += node.info("clients").await.unwrap()["blocked_clients"].parse::<usize>().unwrap();
            }
            if blocked == count { Ok(()) } else { Err(format!("{blocked} are")) }
        };
        wait::until("the clients are blocked", LIMIT, blocks).await.unwrap();
    }

    /// Requires that the proxy has closed no client, and prints what it has done.
    pub async fn has_closed_nobody(&self) {
        assert_eq!(self.proxy.metric("closed_clients").await.unwrap(), 0.0, "{}", self.proxy.log());
        for name in ["master_changes", "recovered_replies", "repeated_requests"] {
            println!("{name}: {}", self.proxy.metric(name).await.unwrap());
        }
    }
}
