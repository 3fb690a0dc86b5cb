//! A whole Sentinel deployment: one master, replicas, Sentinels that know each other.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::binaries::{Binaries, is_ours};
use crate::client::Role;
use crate::error::{LabError, Result};
use crate::history::History;
use crate::scratch::Scratch;
use crate::server::{LOGS_IN_UTC, Location, Server, ServerSpec};
use crate::traffic::Traffic;
use crate::wait;

/// The name under which the Sentinels know the master.
pub const MASTER_NAME: &str = "mymaster";
/// The time for a new deployment to settle, which includes several writes to disk on a machine that may be busy.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The layout and settings of a Sentinel deployment to start.
#[derive(Debug, Clone)]
pub struct Shape {
    /// The programs of the nodes and Sentinels.
    pub binaries: Binaries,
    /// How many replicas the master has.
    pub replicas: usize,
    /// The number of Sentinels.
    pub sentinels: usize,
    /// The programs of further Sentinels that watch the same master. The quorum is a majority of all Sentinels.
    pub other_sentinels: Vec<PathBuf>,
    /// `down-after-milliseconds`.
    pub down_after_ms: u64,
    /// `down-on-refused` of Redoubt's Sentinels; other Sentinels do not have it.
    pub down_on_refused_ms: Option<u64>,
}

impl Shape {
    /// The default shape: two replicas, three Sentinels, down-after of one second.
    pub fn usual(binaries: Binaries) -> Shape {
        Shape {
            binaries,
            replicas: 2,
            sentinels: 3,
            other_sentinels: Vec::new(),
            down_after_ms: 1_000,
            down_on_refused_ms: None,
        }
    }
}

/// A running Sentinel deployment.
#[derive(Debug)]
pub struct Deployment {
    /// The data nodes; at the start the first is the master.
    pub nodes: Vec<Server>,
    /// The Sentinels.
    pub sentinels: Vec<Server>,
    // Fields are dropped in this order: the servers before their directories.
    scratch: Scratch,
}

impl Deployment {
    /// Starts the servers and waits until all of them know each other.
    pub async fn start(shape: &Shape, scratch: Scratch) -> Result<Deployment> {
        Deployment::start_adapted(shape, scratch, |_, node| node, |_, sentinel| sentinel).await
    }

    /// Like `start`, but the caller can adjust the spec of each node and each Sentinel, by index.
    pub async fn start_adapted(
        shape: &Shape,
        scratch: Scratch,
        adapt_node: impl Fn(usize, ServerSpec) -> ServerSpec,
        adapt_sentinel: impl Fn(usize, ServerSpec) -> ServerSpec,
    ) -> Result<Deployment> {
        // Diskless synchronisation would otherwise wait five seconds for more replicas.
        let node = ["save \"\"", "appendonly no", "repl-diskless-sync-delay 0"];
        let program = &shape.binaries.node;
        let adapt_node = |index, spec| adapt_node(index, spec).asynchronous_unless_stated();
        let master = adapt_node(0, ServerSpec::with_file("node-1", program, &node)).start(&scratch).await?;
        let mut nodes = vec![master];
        for number in 2..shape.replicas + 2 {
            let replica = ServerSpec::with_file(&format!("node-{number}"), program, &node).line(format!(
                "replicaof {} {}",
                nodes[0].host(),
                nodes[0].port()
            ));
            nodes.push(adapt_node(number - 1, replica).start(&scratch).await?);
        }
        let mut deployment = Deployment { nodes, sentinels: Vec::new(), scratch };
        let (master, replicas) = deployment.nodes.split_first().ok_or_else(no_nodes)?;
        // A master with an in-sync set serves no replica until the Sentinels have contacted it, so list the replicas in
        // the Sentinels' configuration.
        let (needs_sentinels, mut known) = (has_set(&master.info("replication").await?), Vec::new());
        for replica in replicas {
            if needs_sentinels {
                known.push(format!(
                    "sentinel known-replica {MASTER_NAME} {} {}",
                    replica.host(),
                    replica.port()
                ));
            } else {
                replica.follows(master, START_LIMIT).await?;
            }
        }
        let programs = std::iter::repeat_n(&shape.binaries.sentinel, shape.sentinels);
        for (index, program) in programs.chain(&shape.other_sentinels).enumerate() {
            let spec = sentinel_spec(index + 1, program, shape, master);
            let spec = adapt_sentinel(index, known.iter().fold(spec, ServerSpec::line));
            deployment.sentinels.push(spec.start(&deployment.scratch).await?);
        }
        deployment.settled(START_LIMIT).await?;
        Ok(deployment)
    }

    /// A deployment of servers that were started elsewhere.
    pub(crate) fn of(nodes: Vec<Server>, sentinels: Vec<Server>, scratch: Scratch) -> Deployment {
        Deployment { nodes, sentinels, scratch }
    }

    /// The directory under which the servers' directories lie.
    pub fn scratch(&self) -> &Scratch {
        &self.scratch
    }

    /// The addresses of the Sentinels.
    pub fn sentinel_addrs(&self) -> Vec<SocketAddr> {
        self.sentinels.iter().map(Server::addr).collect()
    }

    /// The index of the node that listens on `port`.
    pub fn node_at(&self, port: u16) -> Result<usize> {
        self.nodes
            .iter()
            .position(|node| node.port() == port)
            .ok_or_else(|| LabError::Other(format!("no node of the deployment has port {port}")))
    }

    /// Waits until the deployment is healthy: one master, the others following it with their links up, every Sentinel
    /// naming it and seeing nothing wrong. Returns the master's index.
    pub async fn settled(&self, limit: Duration) -> Result<usize> {
        let master = wait::calmly_until("the deployment has settled", limit, async || {
            let master = self.only_master().await?;
            for sentinel in &self.sentinels {
                self.sentinel_content(sentinel, &self.nodes[master])
                    .await
                    .map_err(|what| format!("{}: {what}", sentinel.name()))?;
            }
            set_is_full(&self.nodes[master], self.nodes.len() - 1)
                .await
                .map_err(|error| error.to_string())?;
            Ok::<_, String>(master)
        })
        .await?;
        // Redoubt's nodes are required to stream as soon as a link is up, so wait only for other programs.
        if !is_ours(self.nodes[master].program()) {
            self.streaming(&self.nodes[master], limit).await?;
        }
        Ok(master)
    }

    /// Waits until every replica has acknowledged a message. After a diskless synchronisation Redis 7.0
    /// sends a replica nothing before its first acknowledgement, which may come a second after the link
    /// is up; a master killed before then takes all writes since with it.
    async fn streaming(&self, master: &Server, limit: Duration) -> Result<()> {
        let () = master.ask(&["PUBLISH", "lab:settled", master.name()]).await?;
        let written = replication_offset(&master.info("replication").await?)?;
        wait::calmly_until("every replica acknowledges what its master sent", limit, async || {
            let fields = master.info("replication").await.map_err(|error| error.to_string())?;
            let acknowledged =
                fields.iter().filter(|(name, _)| is_replica_field(name)).filter(|(_, value)| {
                    let offset = value.split(',').find_map(|part| part.strip_prefix("offset="));
                    offset
                        .and_then(|offset| offset.parse::<u64>().ok())
                        .is_some_and(|offset| offset >= written)
                });
            match acknowledged.count() {
                count if count == self.nodes.len() - 1 => Ok(()),
                count => Err(format!("{count} replicas have acknowledged offset {written}")),
            }
        })
        .await
    }

    /// Removes all data, for the next round.
    pub async fn clear(&self) -> Result<()> {
        let master = self.settled(Duration::from_secs(40)).await?;
        self.nodes[master].ask(&["FLUSHALL"]).await
    }

    async fn only_master(&self) -> std::result::Result<usize, String> {
        let mut masters = Vec::new();
        let mut followed = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            match node.role().await.map_err(|error| error.to_string())? {
                // On separate hosts all nodes have the same port, so rely on the master's count of replicas.
                Role::Master { online_replicas, .. } if online_replicas + 1 >= self.nodes.len() => {
                    masters.push(index)
                }
                Role::Replica { link_up: true, master_port, .. } => followed.push(master_port),
                role => return Err(format!("{}: {role:?}", node.name())),
            }
        }
        match masters[..] {
            [master] if followed.iter().all(|port| *port == self.nodes[master].port()) => Ok(master),
            _ => Err(format!("masters: nodes {masters:?}; replicas follow ports {followed:?}")),
        }
    }

    async fn sentinel_content(&self, sentinel: &Server, master: &Server) -> std::result::Result<(), String> {
        type Fields = HashMap<String, String>;
        let text = |error: LabError| error.to_string();
        let seen: Fields = sentinel.ask(&["SENTINEL", "MASTER", MASTER_NAME]).await.map_err(text)?;
        let field = |fields: &Fields, name: &str| fields.get(name).cloned().unwrap_or_default();
        let [host, port, flags] = ["ip", "port", "flags"].map(|name| field(&seen, name));
        if host != master.host() || port != master.port().to_string() || flags != "master" {
            return Err(format!("master at {host}:{port}, flags {flags}"));
        }
        let replicas: Vec<Fields> =
            sentinel.ask(&["SENTINEL", "REPLICAS", MASTER_NAME]).await.map_err(text)?;
        let peers: Vec<Fields> = sentinel.ask(&["SENTINEL", "SENTINELS", MASTER_NAME]).await.map_err(text)?;
        // Valkey may keep `master_down` on a peer for good after a failover.
        let good = |list: &[Fields], flags: &str| {
            list.iter().all(|one| field(one, "flags").replace(",master_down", "") == flags)
        };
        if replicas.len() != self.nodes.len() - 1 || !good(&replicas, "slave") {
            let flags: Vec<_> = replicas.iter().map(|one| field(one, "flags")).collect();
            return Err(format!("replicas known with flags {flags:?}"));
        }
        if peers.len() != self.sentinels.len() - 1 || !good(&peers, "sentinel") {
            let flags: Vec<_> = peers.iter().map(|one| field(one, "flags")).collect();
            return Err(format!("other Sentinels known with flags {flags:?}"));
        }
        Ok(())
    }
}

/// Waits until `replica` holds what `master` holds under the keys of a history, and has no other keys.
pub async fn same_data(
    traffic: &Traffic,
    history: &History,
    master: &Server,
    replica: &Server,
) -> Result<()> {
    let what = format!("{} has the data of {}", replica.name(), master.name());
    let read = async |node: &Server| {
        Ok::<_, LabError>((
            node.ask::<u64>(&["DBSIZE"]).await?,
            traffic.contents(history, &[node.addr()]).await?,
        ))
    };
    wait::calmly_until(&what, START_LIMIT, async || {
        let ((keys_there, there), (keys_here, here)) = (read(master).await?, read(replica).await?);
        let differing = there.iter().filter(|(key, content)| here.get(key) != Some(content)).count();
        if differing > 0 || keys_here != keys_there {
            return Err(LabError::Other(format!("{keys_here} of {keys_there} keys, and {differing} differ")));
        }
        Ok(())
    })
    .await
}

fn sentinel_spec(number: usize, program: &Path, shape: &Shape, master: &Server) -> ServerSpec {
    let quorum = (shape.sentinels + shape.other_sentinels.len()) / 2 + 1;
    let refused = shape.down_on_refused_ms.filter(|_| is_ours(program));
    let spec = ServerSpec::with_file(&format!("sentinel-{number}"), program, &[])
        .at(Location { prefix: vec![LOGS_IN_UTC.into()], ..Location::default() })
        .line(format!("sentinel monitor {MASTER_NAME} {} {} {quorum}", master.host(), master.port()))
        .line(format!("sentinel down-after-milliseconds {MASTER_NAME} {}", shape.down_after_ms))
        // Shorten failover-timeout, so that the next round does not wait the default three minutes after a split vote.
        .line(format!("sentinel failover-timeout {MASTER_NAME} 10000"))
        .line(format!("sentinel parallel-syncs {MASTER_NAME} 1"));
    match refused {
        Some(ms) => spec.line(format!("sentinel down-on-refused {MASTER_NAME} {ms}")),
        None => spec,
    }
}

/// Fails while the in-sync set of a master with this many replicas is smaller than it could be.
pub(crate) async fn set_is_full(master: &Server, replicas: usize) -> Result<()> {
    let fields = master.info("replication").await?;
    if !has_set(&fields) && !(fields.contains_key("insync_auto") && replicas > 0) {
        return Ok(());
    }
    let (_, target): (String, String) = master.ask(&["CONFIG", "GET", "target-sync-replicas"]).await?;
    let target = target.parse().unwrap_or(1);
    let members = fields.get("insync_replicas").and_then(|count| count.parse().ok()).unwrap_or(0);
    match fields["insync_state"].as_str() {
        "serving" if members >= replicas.min(target) => Ok(()),
        state => {
            Err(LabError::Other(format!("{} is {state}, with {members} replicas in sync", master.name())))
        }
    }
}

/// Whether INFO replication reports an in-sync set.
fn has_set(fields: &HashMap<String, String>) -> bool {
    fields.get("insync_state").is_some_and(|state| state != "off")
}

/// Whether an INFO field describes a replica: `slave0`, `slave1`, …, but not `slave_repl_offset`.
fn is_replica_field(name: &str) -> bool {
    name.strip_prefix("slave").is_some_and(|number| number.parse::<u32>().is_ok())
}

fn replication_offset(fields: &HashMap<String, String>) -> Result<u64> {
    let offset = fields.get("master_repl_offset").and_then(|offset| offset.parse().ok());
    offset.ok_or_else(|| LabError::Other("INFO replication tells no master_repl_offset".into()))
}

fn no_nodes() -> LabError {
    LabError::Other("a deployment needs at least one node".into())
}
