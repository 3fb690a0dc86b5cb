//! A whole cluster, of any size and any mix of programs.
//!
//! The lab forms it with the plain CLUSTER commands, which all programs share, so it depends on no admin tool.

pub mod reshard;
pub mod topology;

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use redoubt_wire::slots::{SLOT_COUNT, key_slot};
pub use topology::{Member, Topology};

use crate::binaries::is_ours;
use crate::client::{self, Role};
use crate::deployment::set_is_full;
use crate::error::{LabError, Result};
use crate::scratch::Scratch;
use crate::server::{Server, ServerSpec};
use crate::wait;

/// How many slots a cluster has.
pub const SLOTS: u16 = SLOT_COUNT;
/// How long a cluster may take to agree on a change; several times what Redis needs.
pub const LIMIT: Duration = Duration::from_secs(40);
/// The log's line of a node, Redoubt's or Redis's, that gives a manual failover up after five seconds.
const GIVEN_UP: &str = "Manual failover timed out";
/// The most requests for one manual failover.
const MOST_REQUESTS: usize = 3;

/// The layout and settings of a cluster to start.
#[derive(Debug, Clone)]
pub struct Shape {
    /// The programs of each shard: its master, then its replicas.
    pub shards: Vec<Vec<PathBuf>>,
    /// `cluster-node-timeout`.
    pub node_timeout_ms: u64,
    /// `cluster-down-on-refused` of Redoubt's nodes; other programs do not have it.
    pub down_on_refused_ms: Option<u64>,
    /// Further lines of every node's configuration.
    pub lines: Vec<String>,
    /// The nodes may begin automatic in-sync sets. Otherwise they have only those that their lines ask for.
    pub has_defaults: bool,
}

impl Shape {
    /// A cluster of `masters` masters with `replicas` replicas each, all running one program.
    pub fn of(program: &Path, masters: usize, replicas: usize) -> Shape {
        Shape::mixed(vec![vec![program.to_path_buf(); 1 + replicas]; masters])
    }

    /// A cluster of these shards, with a node timeout of one second.
    pub fn mixed(shards: Vec<Vec<PathBuf>>) -> Shape {
        Shape {
            shards,
            node_timeout_ms: 1_000,
            down_on_refused_ms: None,
            lines: Vec::new(),
            has_defaults: false,
        }
    }

    /// Adds a line to every node's configuration.
    pub fn line(mut self, line: &str) -> Shape {
        self.lines.push(line.into());
        self
    }

    /// Each node's shard and its index within that shard, in the order of [`Cluster::nodes`].
    fn seats(&self) -> Vec<(usize, usize)> {
        let shards = self.shards.iter().enumerate();
        let mut seats: Vec<_> =
            shards.flat_map(|(shard, programs)| (0..programs.len()).map(move |copy| (shard, copy))).collect();
        seats.sort_by_key(|(_, copy)| *copy);
        seats
    }
}

/// The initial slots of `shard` in a cluster of `shards` shards.
pub fn slots_of(shard: usize, shards: usize) -> RangeInclusive<u16> {
    let first = |shard: usize| (shard * usize::from(SLOTS)).div_ceil(shards) as u16;
    first(shard)..=first(shard + 1) - 1
}

/// A key that hashes to this slot; it also serves as a hash tag.
pub fn key_in(slot: u16) -> String {
    let mut keys = (0..u32::MAX).map(|number| format!("k{number}"));
    keys.find(|key| key_slot(key.as_bytes()) == slot % SLOTS).unwrap_or_default()
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The initial masters in slot order, then each shard's first replica, and so on.
    pub nodes: Vec<Server>,
    pub(crate) shape: Shape,
    started: usize,
    // Fields are dropped in this order: the servers before their directories.
    scratch: Scratch,
}

impl Cluster {
    /// Starts the nodes, gives each shard an equal range of slots, and waits until the cluster has settled.
    pub async fn start(shape: &Shape, scratch: Scratch) -> Result<Cluster> {
        Cluster::start_adapted(shape, scratch, |_, node| node).await
    }

    /// Like `start`, but the caller can adjust each node's spec, by index.
    pub async fn start_adapted(
        shape: &Shape,
        scratch: Scratch,
        adapt: impl Fn(usize, ServerSpec) -> ServerSpec,
    ) -> Result<Cluster> {
        let cluster = Cluster::launch(shape, scratch, adapt).await?;
        let shards = shape.shards.len();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let () = node.ask(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]).await?;
            if index < shards {
                let (first, last) = slots_of(index, shards).into_inner();
                let () =
                    node.ask(&["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &last.to_string()]).await?;
            }
        }
        cluster.meet_all().await?;
        for (index, (shard, _)) in shape.seats().into_iter().enumerate().skip(shards) {
            cluster.replicate(index, shard).await?;
        }
        cluster.settled().await?;
        Ok(cluster)
    }

    /// A cluster of nodes that were started and joined elsewhere.
    pub(crate) fn of(nodes: Vec<Server>, shape: Shape, scratch: Scratch) -> Cluster {
        Cluster { started: nodes.len(), nodes, shape, scratch }
    }

    /// Starts the nodes, but assigns no slots and does not join them.
    pub async fn unjoined(shape: &Shape, scratch: Scratch) -> Result<Cluster> {
        Cluster::launch(shape, scratch, |_, node| node).await
    }

    async fn launch(
        shape: &Shape,
        scratch: Scratch,
        adapt: impl Fn(usize, ServerSpec) -> ServerSpec,
    ) -> Result<Cluster> {
        let mut cluster = Cluster { nodes: Vec::new(), shape: shape.clone(), started: 0, scratch };
        for (shard, copy) in shape.seats() {
            let spec = adapt(cluster.nodes.len(), cluster.next_spec(&shape.shards[shard][copy]));
            cluster.start_node(spec).await?;
        }
        Ok(cluster)
    }

    /// Starts one more node, empty and not joined. Returns its index.
    pub async fn add(&mut self, program: &Path) -> Result<usize> {
        let spec = self.next_spec(program);
        self.start_node(spec).await
    }

    async fn start_node(&mut self, spec: ServerSpec) -> Result<usize> {
        let spec = if self.shape.has_defaults { spec } else { spec.asynchronous_unless_stated() };
        self.nodes.push(spec.start(&self.scratch).await?);
        Ok(self.nodes.len() - 1)
    }

    fn next_spec(&mut self, program: &Path) -> ServerSpec {
        self.started += 1;
        let lines = ["cluster-enabled yes", "save \"\"", "appendonly no", "repl-diskless-sync-delay 0"];
        let spec = ServerSpec::with_file(&format!("node-{}", self.started), program, &lines)
            .line(format!("cluster-node-timeout {}", self.shape.node_timeout_ms));
        let refused = self.shape.down_on_refused_ms.filter(|_| is_ours(program));
        let refused = refused.map(|ms| format!("cluster-down-on-refused {ms}"));
        refused.iter().chain(&self.shape.lines).fold(spec, ServerSpec::line)
    }

    /// Introduces a node to the first node. Gossip does the rest.
    pub async fn meet(&self, node: usize) -> Result<()> {
        let first = self.nodes[0].addr();
        self.nodes[node].ask(&["CLUSTER", "MEET", &first.ip().to_string(), &first.port().to_string()]).await
    }

    /// Introduces every node to the first node, with retries: on a busy machine a handshake can time out, and no node
    /// repeats it.
    async fn meet_all(&self) -> Result<()> {
        let (start, mut due) = (Instant::now(), Duration::ZERO);
        wait::calmly_until("the first node and all others have met", LIMIT, async || {
            let knows = |view: &Topology, node: &Server| {
                view.at(node.addr()).is_some_and(|seen| !seen.is("handshake"))
            };
            let (first, mut strangers) = (&self.nodes[0], Vec::new());
            let view = Topology::of(first).await?;
            for (index, node) in self.nodes.iter().enumerate().skip(1) {
                if !knows(&view, node) || !knows(&Topology::of(node).await?, first) {
                    strangers.push(index);
                }
            }
            if start.elapsed() >= due {
                due = 2 * due + Duration::from_secs(2);
                for stranger in &strangers {
                    self.meet(*stranger).await?;
                }
            }
            match strangers.first() {
                Some(index) => Err(LabError::Other(format!("{} has not", self.nodes[*index].name()))),
                None => Ok(()),
            }
        })
        .await
    }

    /// Makes a node the replica of a master, as soon as the node knows that master.
    pub async fn replicate(&self, replica: usize, master: usize) -> Result<()> {
        let (replica, id) = (&self.nodes[replica], self.id(master).await?);
        let what = format!("{} accepts {} as its master", replica.name(), self.nodes[master].name());
        wait::calmly_until(&what, LIMIT, async || replica.ask(&["CLUSTER", "REPLICATE", &id]).await).await
    }

    /// The shape with which the cluster was started.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// The directory under which the nodes' directories lie.
    pub fn scratch(&self) -> &Scratch {
        &self.scratch
    }

    /// A node's id.
    pub async fn id(&self, node: usize) -> Result<String> {
        self.nodes[node].ask(&["CLUSTER", "MYID"]).await
    }

    /// Waits until a node that is up claims this slot, and no other does; returns its index.
    pub async fn owner(&self, slot: u16) -> Result<usize> {
        wait::until(&format!("one node that is up owns slot {slot}"), LIMIT, async || {
            let mut owners = Vec::new();
            for (index, node) in self.up() {
                let view = Topology::of(node).await?;
                // A node that has met no other does not know its own address.
                if view.owner(slot).is_some_and(|owner| owner.addr == Some(node.addr()) || view.0.len() == 1)
                {
                    owners.push(index);
                }
            }
            match owners[..] {
                [owner] => Ok(owner),
                _ => Err(LabError::Other(format!("{} nodes claim it", owners.len()))),
            }
        })
        .await
    }

    /// Sends CLUSTER FAILOVER to `replica`, and waits until `master` follows it. A stalling disk can make the replica give
    /// up. Only if its log says so is it asked again, as an operator would, and that is reported.
    pub async fn hand_over(&self, master: usize, replica: usize) -> Result<()> {
        let (old, new) = (&self.nodes[master], &self.nodes[replica]);
        let what = format!("{} takes over from {}", new.name(), old.name());
        for request in 1..=MOST_REQUESTS {
            let earlier = new.log().matches(GIVEN_UP).count();
            let asked = new.ask::<()>(&["CLUSTER", "FAILOVER"]).await;
            // An election that ends late makes the replica a master, which refuses the next request.
            if request == 1 {
                asked?;
            }
            let has_followed = wait::until(&what, LIMIT, async || match old.role().await? {
                Role::Replica { master_port, link_up: true, .. } if master_port == new.port() => Ok(true),
                _ if new.log().matches(GIVEN_UP).count() > earlier => Ok(false),
                role => Err(LabError::Other(format!("{role:?}"))),
            });
            if has_followed.await? {
                return Ok(());
            }
            eprintln!("{} has given up request {request} to take over from {}", new.name(), old.name());
        }
        Err(LabError::Other(format!("{} has given up {MOST_REQUESTS} manual failovers", new.name())))
    }

    /// Waits until a master's replicas that are up have all its writes so far; returns their indices.
    pub async fn synced_replicas(&self, master: usize) -> Result<Vec<usize>> {
        let (master, mut replicas) = (&self.nodes[master], Vec::new());
        for (index, node) in self.up() {
            if matches!(node.role().await?, Role::Replica { master_port, .. } if master_port == master.port())
            {
                node.catches_up(master, LIMIT).await?;
                replicas.push(index);
            }
        }
        Ok(replicas)
    }

    /// Waits until the nodes that are up know and trust each other, agree on slots and roles, say `cluster_state:ok`,
    /// and have their replication links up. Returns what they agree on.
    pub async fn settled(&self) -> Result<Topology> {
        self.settled_within(LIMIT).await
    }

    /// Like `settled`, with the given timeout.
    pub async fn settled_within(&self, limit: Duration) -> Result<Topology> {
        wait::calmly_until("the cluster has settled", limit, async || {
            let mut agreed: Option<Topology> = None;
            for (_, node) in self.up() {
                let view =
                    self.sound_view(node).await.map_err(|error| format!("{}: {error}", node.name()))?;
                match &agreed {
                    Some(first) if !first.agrees_with(&view) => {
                        return Err(format!("{} sees {view:?}, another node {first:?}", node.name()));
                    }
                    _ => agreed = Some(view),
                }
            }
            agreed.ok_or_else(|| "no node is up".to_string())
        })
        .await
    }

    /// Like `settled_within`, and waits until each master that has an in-sync set has filled it from its replicas.
    pub async fn protected_within(&self, limit: Duration) -> Result<()> {
        let start = Instant::now();
        self.settled_within(limit).await?;
        let left = limit.saturating_sub(start.elapsed()).max(Duration::from_secs(1));
        wait::calmly_until("the in-sync sets are full", left, async || {
            for (_, node) in self.up() {
                if let Role::Master { online_replicas, .. } = node.role().await? {
                    set_is_full(node, online_replicas).await?;
                }
            }
            Ok::<_, LabError>(())
        })
        .await
    }

    fn up(&self) -> impl Iterator<Item = (usize, &Server)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.is_up())
    }

    async fn sound_view(&self, node: &Server) -> Result<Topology> {
        let state = client::info_fields(&node.ask::<String>(&["CLUSTER", "INFO"]).await?);
        if state.get("cluster_state").is_none_or(|state| state != "ok") {
            return Err(LabError::Other("cluster_state is not ok".into()));
        }
        if let role @ Role::Replica { link_up: false, .. } = node.role().await? {
            return Err(LabError::Other(format!("{role:?}")));
        }
        let view = Topology::of(node).await?;
        for (_, other) in self.up().filter(|(_, other)| other.addr() != node.addr()) {
            match view.at(other.addr()) {
                Some(member)
                    if member.connected
                        && !["fail", "fail?", "handshake"].iter().any(|flag| member.is(flag)) => {}
                seen => return Err(LabError::Other(format!("it sees {} as {seen:?}", other.name()))),
            }
        }
        Ok(view)
    }
}
