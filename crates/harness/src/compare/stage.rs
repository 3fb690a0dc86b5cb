//! A deployment of either mode on the hosts of a round, behind one interface.
//!
//! Sentinel mode counts as one shard. Node n belongs to shard n modulo the number of shards, and stays there. Node n and
//! Sentinel n have the same *seat*, n. Each seat has a host of its own, except in a cluster from `init`, whose hosts have
//! several nodes.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redoubt_net::open_files;
use redoubt_workload::stand_in::StandIn;

use super::System;
use super::hosts::{DISK, Hosts};
use super::init::{self, Held, Installed};
use super::results::Mode;
use super::round::Order;
use super::scenario::{Clients, Mover};
use super::schedule::Action;
use super::virtual_address;
use crate::binaries::is_ours;
use crate::client::{self, Role};
use crate::cluster::{self, Cluster};
use crate::deployment::{self, Deployment, MASTER_NAME};
use crate::error::{LabError, Result};
use crate::fault::ShortTimeouts;
use crate::logins::{Registered, register_proxy};
use crate::process::Process;
use crate::proxy::Proxy;
use crate::scratch::Scratch;
use crate::server::{Server, ServerSpec, word};
use crate::traffic::{Group, Kind, Queue, Replay, Traffic};
use crate::vip::site::{NODE_PORT, SENTINEL_PORT};
use crate::wait;

pub(super) const ASK_LIMIT: Duration = Duration::from_secs(1);
const FAILOVER: [&str; 3] = ["SENTINEL", "FAILOVER", MASTER_NAME];

pub struct Stage {
    pub(super) servers: Servers,
    /// The running agents, by host.
    pub(super) agents: HashMap<usize, Process>,
    /// The agent's program, if agents move a virtual address.
    pub(super) hook: Option<PathBuf>,
    has_virtual_address: bool,
    /// The proxy on the lab's own host, if clients use one.
    proxy: Option<(Proxy, Registered)>,
    /// For each shard, the node that was last seen as its master.
    pub masters: Vec<usize>,
    pub hosts: Hosts,
    /// The host of each seat.
    seats: Vec<usize>,
    /// Present if the deployment is that of `redoubtctl init`.
    pub(super) from_init: Option<Held>,
}

pub(super) enum Servers {
    Sentinel(Deployment),
    Cluster(Cluster),
}

impl Stage {
    /// Starts all servers and waits until the deployment is healthy. `folder` is an absolute path.
    pub async fn start(order: &Order, folder: &Path) -> Result<Stage> {
        let (scenario, hosts) = (&order.scenario, Hosts::new(order, folder)?);
        let (binaries, scratch) = (order.system.binaries(order.mode, folder)?, Scratch::at(folder));
        let has_virtual_address = scenario.has_virtual_address(order.mode);
        let has_agents = has_virtual_address && scenario.sentinel.mover == Mover::Agent;
        let hook = has_agents.then(|| order.system.agent()).transpose()?;
        let (shards, nodes, sentinels) = scenario.size(order.mode);
        let mut scripts = Vec::new();
        if has_virtual_address {
            scripts = virtual_address::prepare(order, &hosts, hook.as_deref())?;
        }
        let node = |host, spec| adapt_node(order, &hosts, host, spec);
        let shape = cluster::Shape {
            node_timeout_ms: scenario.down_after_ms,
            ..cluster::Shape::of(&binaries.node, shards, nodes / shards - 1)
        };
        let (mut seats, mut from_init) = (Vec::from_iter(0..hosts.count), None);
        let servers = match order.mode {
            mode if scenario.init => {
                let Installed { nodes, sentinels, held } =
                    init::install(order, &hosts, &binaries, &scratch, 0).await?;
                let host_of =
                    |node: &Server| (0..hosts.count).find(|host| hosts.address(*host) == node.addr().ip());
                (seats, from_init) = (nodes.iter().filter_map(host_of).collect(), Some(held));
                match mode {
                    Mode::Sentinel => Servers::Sentinel(Deployment::of(nodes, sentinels, scratch)),
                    Mode::Cluster => Servers::Cluster(Cluster::of(nodes, shape, scratch)),
                }
            }
            Mode::Sentinel => {
                let shape = deployment::Shape {
                    replicas: nodes - 1,
                    sentinels,
                    down_after_ms: scenario.down_after_ms,
                    ..deployment::Shape::usual(binaries)
                };
                let sentinel = |host, spec| adapt_sentinel(order, &hosts, host, scripts.get(host), spec);
                Servers::Sentinel(Deployment::start_adapted(&shape, scratch, node, sentinel).await?)
            }
            Mode::Cluster => {
                // Under faults, a replica that left for another shard would no longer fit its seat.
                let has_faults = !scenario.faults.is_empty() || scenario.random.is_some();
                let shape = if has_faults { shape.line("cluster-migration-barrier 99") } else { shape };
                Servers::Cluster(Cluster::start_adapted(&shape, scratch, node).await?)
            }
        };
        let (agents, masters) = (HashMap::new(), (0..shards).collect());
        let mut stage = Stage {
            servers,
            agents,
            hook,
            has_virtual_address,
            proxy: None,
            masters,
            hosts,
            seats,
            from_init,
        };
        if scenario.has(Action::ClockJump) || scenario.watches_disks() {
            stage.servers().try_for_each(|(_, server)| takes_libraries(server))?;
        }
        (0..nodes).try_for_each(|host| stage.start_agent(host))?;
        stage.whole(cluster::LIMIT.max(Duration::from_millis(scenario.recovery_ms))).await?;
        if scenario.dataset.keys > 0 {
            stage.fill(scenario.dataset).await?;
        }
        if scenario.has_proxy(order.mode) {
            let file = folder.join(init::OUTPUT).join("application/proxy.conf");
            let proxy = Proxy::start(vec![file.display().to_string()], folder).await?;
            let login = register_proxy(proxy.addr(), stage.nodes()[0].addr());
            stage.proxy = Some((proxy, login));
        }
        Ok(stage)
    }

    /// A stage of servers on the loopback that were started elsewhere, and have the size that `order` says.
    pub(super) async fn around(servers: Servers, order: &Order, folder: &Path) -> Result<Stage> {
        let (hosts, (shards, ..)) = (Hosts::new(order, folder)?, order.scenario.size(order.mode));
        let mut stage = Stage {
            servers,
            agents: HashMap::new(),
            hook: None,
            has_virtual_address: false,
            proxy: None,
            masters: (0..shards).collect(),
            seats: (0..hosts.count).collect(),
            hosts,
            from_init: None,
        };
        stage.whole(Duration::from_millis(order.scenario.recovery_ms)).await?;
        Ok(stage)
    }

    /// The proxy, if the scenario's clients use one.
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref().map(|(proxy, _)| proxy)
    }

    /// The file with which `redoubtctl` reaches a deployment from `init`.
    pub fn ctl_file(&self) -> PathBuf {
        init::ctl_file(&self.hosts)
    }

    /// Runs the `redoubtctl` of `system` on a deployment from `init`.
    pub async fn ctl(&self, system: &System, words: &[&str]) -> Result<Output> {
        init::run_ctl(&system.ctl()?, &self.hosts, words).await
    }

    /// The servers' times for a master that is plainly gone.
    pub async fn short_timeouts(&self) -> ShortTimeouts {
        let (server, words, prefix) = match self.sentinels().first() {
            Some(sentinel) => (sentinel, ["SENTINEL", "MASTER", MASTER_NAME], ""),
            None => (&self.nodes()[0], ["CONFIG", "GET", "cluster-down-on-*"], "cluster-"),
        };
        let fields: HashMap<String, String> = server.ask(&words).await.unwrap_or_default();
        let read = |name| fields.get(&format!("{prefix}{name}"))?.parse().ok().filter(|ms: &u64| *ms > 0);
        ShortTimeouts { refused_ms: read("down-on-refused"), silent_host_ms: read("down-on-silent-host") }
    }

    /// Kills all servers, starts them again together, and waits until the deployment is whole.
    pub async fn restart_all(&mut self, limit: Duration) -> Result<()> {
        // Otherwise the last ones would see the first ones go, and begin failovers.
        self.servers().try_for_each(|(_, server)| server.freeze())?;
        self.servers_mut().try_for_each(|(_, server)| server.kill())?;
        self.servers_mut().try_for_each(|(_, server)| server.spawn())?;
        self.whole(limit).await
    }

    /// Cuts the host of a seat off from all others.
    pub fn cut_off(&self, seat: usize) -> Result<()> {
        self.hosts.net()?.partition(&[&[self.host_of(seat)]])
    }

    /// The virtual address if there is one, and else the servers that clients ask for the masters.
    pub fn entrances(&self) -> Vec<SocketAddr> {
        if self.has_virtual_address { vec![self.hosts.virtual_address()] } else { self.guides() }
    }

    pub fn seat_count(&self) -> usize {
        self.seats.len()
    }

    pub fn host_of(&self, seat: usize) -> usize {
        self.seats[seat]
    }

    pub fn seats_on(&self, hosts: &[usize]) -> Vec<usize> {
        (0..self.seats.len()).filter(|seat| hosts.contains(&self.seats[*seat])).collect()
    }

    pub fn start_load(&self, order: &Order) -> Result<Traffic> {
        let groups = order.scenario.clients(order.mode).iter().map(|clients| self.group(clients));
        // Each client has a connection to each node that it has used.
        let files = (order.groups().len() * self.nodes().len() + 1_024) as u64;
        if open_files::raise_to(files) < (order.groups().len() * self.masters.len() + 512) as u64 {
            return Err(LabError::Other(format!(
                "these clients need more open files: run `ulimit -n {files}`"
            )));
        }
        Traffic::of_groups(&Vec::from_iter(groups), &self.guides(), order.scenario.load.profile(order.seed))
    }

    /// Starts the scenario's queue, if it has one, on the host of its first group of clients.
    pub fn start_queue(&self, order: &Order, traffic: &Traffic) -> Option<Queue> {
        let group = self.group(&order.scenario.clients(order.mode)[0]);
        Some(Queue::start(traffic, &group, &self.guides(), order.scenario.queue?))
    }

    /// The clients of a replay. They are like the first group that writes and is not cut off.
    pub(super) fn replay(&self, order: &Order, stand_in: Arc<StandIn>) -> Result<Replay> {
        let groups = order.scenario.clients(order.mode);
        let clients = groups.iter().find(|clients| !clients.cut_off && clients.kind != Kind::Reader);
        Replay::new(stand_in, &self.group(clients.unwrap_or(&groups[0])), &self.guides(), order.seed)
    }

    fn group(&self, clients: &Clients) -> Group<'_> {
        Group {
            kind: clients.kind,
            clients: clients.count,
            masters: match (clients.kind, self.proxy()) {
                (Kind::VirtualAddress, _) => vec![self.hosts.virtual_address()],
                (Kind::Proxy, Some(proxy)) => vec![proxy.addr()],
                _ => self.master_addrs(),
            },
            host: self.hosts.far().filter(|_| clients.cut_off),
        }
    }

    pub fn nodes(&self) -> &[Server] {
        match &self.servers {
            Servers::Sentinel(deployment) => &deployment.nodes,
            Servers::Cluster(cluster) => &cluster.nodes,
        }
    }

    pub fn nodes_mut(&mut self) -> &mut [Server] {
        match &mut self.servers {
            Servers::Sentinel(deployment) => &mut deployment.nodes,
            Servers::Cluster(cluster) => &mut cluster.nodes,
        }
    }

    pub fn sentinels(&self) -> &[Server] {
        match &self.servers {
            Servers::Sentinel(deployment) => &deployment.sentinels,
            Servers::Cluster(_) => &[],
        }
    }

    /// The nodes, then the Sentinels, each with its seat.
    pub fn servers(&self) -> impl Iterator<Item = (usize, &Server)> {
        self.nodes().iter().enumerate().chain(self.sentinels().iter().enumerate())
    }

    /// Like `servers`, but mutable.
    pub fn servers_mut(&mut self) -> impl Iterator<Item = (usize, &mut Server)> {
        let (nodes, sentinels) = match &mut self.servers {
            Servers::Sentinel(deployment) => (&mut deployment.nodes, &mut deployment.sentinels[..]),
            Servers::Cluster(cluster) => (&mut cluster.nodes, &mut [][..]),
        };
        nodes.iter_mut().enumerate().chain(sentinels.iter_mut().enumerate())
    }

    /// The nodes of a shard.
    pub fn shard(&self, shard: usize) -> impl Iterator<Item = usize> + use<> {
        (shard..self.nodes().len()).step_by(self.masters.len())
    }

    /// The groups of seats that a rolling restart restarts together, one group at a time. The nodes of the lab's own
    /// cluster share as few machines as keep each shard's nodes apart.
    pub fn machines(&self) -> Vec<Vec<usize>> {
        if self.from_init.is_some() {
            return (0..self.hosts.count).map(|host| self.seats_on(&[host])).collect();
        }
        let shards = self.masters.len();
        let count = shards.max(self.nodes().len() / shards).max(self.sentinels().len());
        let mut machines = vec![Vec::new(); count];
        (0..self.hosts.count).for_each(|host| machines[(host % shards + host / shards) % count].push(host));
        machines
    }

    pub fn master_addrs(&self) -> Vec<SocketAddr> {
        self.masters.iter().map(|master| self.nodes()[*master].addr()).collect()
    }

    /// The servers that clients ask for the masters.
    pub fn guides(&self) -> Vec<SocketAddr> {
        let guides = if self.sentinels().is_empty() { self.nodes() } else { self.sentinels() };
        guides.iter().map(Server::addr).collect()
    }

    /// Brings `masters` up to date; of two masters, the one with more replicas counts. Returns each node's INFO
    /// replication, which is empty for a node that is silent or `cut_off`.
    pub async fn look(&mut self, cut_off: &[usize]) -> Vec<HashMap<String, String>> {
        let infos = join_all(self.nodes().iter().enumerate().map(async |(seat, node)| {
            if !node.is_up() || cut_off.contains(&seat) {
                return HashMap::new();
            }
            let text = client::ask::<String>(node.addr(), ASK_LIMIT, &["INFO", "replication"]).await;
            client::info_fields(&text.unwrap_or_default())
        }))
        .await;
        for shard in 0..self.masters.len() {
            let claims = self.shard(shard).filter_map(|node| match Role::from_info(&infos[node]) {
                Ok(Role::Master { online_replicas, offset }) => Some((online_replicas, offset, node)),
                _ => None,
            });
            if let Some((_, _, master)) = claims.max() {
                self.masters[shard] = master;
            }
        }
        infos
    }

    /// Whether a shard could spare any one node's data: all its nodes answer, the replicas follow the master, and an
    /// in-sync set has a replica and is not about to change. `infos` are those of [`Stage::look`].
    pub fn is_redundant(&self, shard: usize, infos: &[HashMap<String, String>]) -> bool {
        let master = &infos[self.masters[shard]];
        let is_well = |node: usize| match Role::from_info(&infos[node]) {
            Ok(Role::Master { .. }) => node == self.masters[shard],
            Ok(Role::Replica { link_up, .. }) => link_up,
            _ => false,
        };
        let field = |name| master.get(name).map_or("", String::as_str);
        let has_member = field("insync_state") == "serving"
            && field("insync_set").contains(',')
            && field("insync_wanted").is_empty();
        self.shard(shard).all(is_well) && (has_member || matches!(field("insync_state"), "" | "off"))
    }

    /// Waits until all servers agree, all replicas follow, in-sync sets are full, and the virtual address leads to the master.
    pub async fn whole(&mut self, limit: Duration) -> Result<()> {
        let settled = match &self.servers {
            Servers::Sentinel(deployment) => deployment.settled(limit).await.map(drop),
            Servers::Cluster(cluster) => cluster.protected_within(limit).await,
        };
        self.look(&[]).await;
        if settled.is_err() || !self.has_virtual_address {
            return settled;
        }
        wait::calmly_until("the virtual address leads to the master", limit, async || {
            let info: String =
                client::ask(self.hosts.virtual_address(), ASK_LIMIT, &["INFO", "replication"]).await?;
            if info.contains("role:master") { Ok(()) } else { Err(LabError::Other("a replica".into())) }
        })
        .await
    }

    /// Does what an operator does for a node of a cluster that has lost its files: once the shard has a master, the others
    /// forget the node's `old_id`, and it joins as a replica.
    pub async fn rejoin(&self, seat: usize, old_id: &str, limit: Duration) -> Result<()> {
        let (nodes, node) = (self.nodes(), &self.nodes()[seat]);
        wait::calmly_until(&format!("{} has joined again", node.name()), limit, async || {
            // Look for the master in each attempt: a node that was replaced may claim the role for a moment longer.
            let mut master = None;
            for other in self.shard(seat % self.masters.len()).filter(|other| *other != seat) {
                if let Ok(Role::Master { .. }) = nodes[other].role().await {
                    master = Some(&nodes[other]);
                }
            }
            let master = master.ok_or_else(|| LabError::Other("no other node serves its slots".into()))?;
            let id: String = master.ask(&["CLUSTER", "MYID"]).await?;
            let (ip, port) = (master.addr().ip().to_string(), master.port().to_string());
            for other in nodes {
                if other
                    .ask::<String>(&["CLUSTER", "NODES"])
                    .await?
                    .lines()
                    .any(|line| line.starts_with(old_id))
                {
                    let () = other.ask(&["CLUSTER", "FORGET", old_id]).await?;
                }
            }
            let () = node.ask(&["CLUSTER", "MEET", &ip, &port]).await?;
            node.ask::<()>(&["CLUSTER", "REPLICATE", &id]).await
        })
        .await
    }

    /// Fails over away from a master, as an operator does. With `is_coordinated`, the master pauses its writes first,
    /// which it always does in a cluster.
    pub async fn fail_over(&self, master: usize, is_coordinated: bool) -> Result<()> {
        let old = &self.nodes()[master];
        if let Some(sentinel) = self.sentinels().iter().find(|sentinel| sentinel.is_up()) {
            if !is_coordinated {
                return ask_for_failover(sentinel, old, &[]).await;
            }
            if can_coordinate(sentinel).await? {
                ask_for_failover(sentinel, old, &["COORDINATED"]).await?;
            } else {
                coordinate_by_hand(sentinel, old).await?;
            }
            return if is_ours(sentinel.program()) { Ok(()) } else { failover_ends(sentinel).await };
        }
        let mut replicas = self
            .shard(master % self.masters.len())
            .filter(|node| *node != master)
            .map(|node| &self.nodes()[node]);
        let Some(replica) = replicas.find(|replica| replica.is_up()) else { return Ok(()) };
        let () = replica.ask(&["CLUSTER", "FAILOVER"]).await?;
        old.follows(replica, client::LONG_TIMEOUT).await
    }
}

/// Whether a Sentinel knows SENTINEL FAILOVER ... COORDINATED, as Valkey's do since version 9.
async fn can_coordinate(sentinel: &Server) -> Result<bool> {
    if is_ours(sentinel.program()) {
        return Ok(true);
    }
    let version = sentinel.info("server").await?.remove("valkey_version").unwrap_or_default();
    Ok(version.split('.').next().and_then(|major| major.parse().ok()) >= Some(9))
}

async fn ask_for_failover(sentinel: &Server, old: &Server, options: &[&str]) -> Result<()> {
    let words = [&FAILOVER, options].concat();
    let request = async || sentinel.ask::<()>(&words).await;
    wait::calmly_until("a Sentinel accepts SENTINEL FAILOVER", client::LONG_TIMEOUT, request).await?;
    successor(sentinel, old).await.map(drop)
}

/// Holds the old master's writes back until it is a replica. Redis's Sentinels let it take writes that are then lost.
async fn coordinate_by_hand(sentinel: &Server, old: &Server) -> Result<()> {
    let pause_ms = client::LONG_TIMEOUT.as_millis().to_string();
    wait::calmly_until("a Sentinel accepts SENTINEL FAILOVER", client::LONG_TIMEOUT, async || {
        let () = old.ask(&["CLIENT", "PAUSE", &pause_ms, "WRITE"]).await?;
        let answer = sentinel.ask::<()>(&FAILOVER).await;
        if answer.is_err() {
            let () = old.ask(&["CLIENT", "UNPAUSE"]).await?;
        }
        answer
    })
    .await?;
    let (host, port) = successor(sentinel, old).await?;
    let () = old.ask(&["REPLICAOF", &host, &port.to_string()]).await?;
    let () = old.ask(&["CLIENT", "UNPAUSE"]).await?;
    // A node without a configuration file refuses this, which Sentinels ignore too.
    let _ = old.ask::<()>(&["CONFIG", "REWRITE"]).await;
    Ok(())
}

/// Waits until a Sentinel names another master than `old`, and returns its address.
async fn successor(sentinel: &Server, old: &Server) -> Result<(String, u16)> {
    wait::until("the Sentinel names another master", client::LONG_TIMEOUT, async || {
        let named: (String, u16) =
            sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME]).await?;
        if named == (old.host(), old.port()) { Err(LabError::Other(old.name().into())) } else { Ok(named) }
    })
    .await
}

/// Waits until a Sentinel has moved the other replicas too, so that its host can be stopped.
async fn failover_ends(sentinel: &Server) -> Result<()> {
    wait::calmly_until("the failover has ended", client::LONG_TIMEOUT, async || {
        let mut fields: HashMap<String, String> = sentinel.ask(&["SENTINEL", "MASTER", MASTER_NAME]).await?;
        let flags = fields.remove("flags").unwrap_or_default();
        if flags.contains("failover_in_progress") { Err(LabError::Other(flags)) } else { Ok(()) }
    })
    .await
}

/// Fails for a server that ignores LD_PRELOAD, on which the faults of clocks and disks depend.
fn takes_libraries(server: &Server) -> Result<()> {
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", server.pid()?));
    if maps.is_ok_and(|maps| maps.contains("[stack]") && !maps.contains(".so")) {
        return Err(LabError::Other(format!(
            "{} is linked statically, so the lab cannot change its clock or its disk",
            server.program().display()
        )));
    }
    Ok(())
}

fn adapt_node(order: &Order, hosts: &Hosts, host: usize, spec: ServerSpec) -> ServerSpec {
    let (scenario, place) = (&order.scenario, hosts.place(host, NODE_PORT));
    let announce = match order.mode {
        Mode::Sentinel => "replica-announce-ip",
        Mode::Cluster => "cluster-announce-hostname",
    };
    let behind_virtual = place.addr.filter(|_| scenario.has_virtual_address(order.mode));
    let known_as = place.host_name.clone().or(behind_virtual.map(|addr| addr.ip().to_string()));
    let mut lines = Vec::from_iter(known_as.map(|name| format!("{announce} {name}")));
    lines.extend(place.addr.map(|_| "protected-mode no".into()));
    lines.extend(hosts.have_disks.then(|| format!("dir {DISK}")));
    let zone = scenario.zone_of(order.mode, host).filter(|_| order.system.is_ours());
    lines.extend(zone.map(|zone| format!("availability-zone zone-{}", zone + 1)));
    let own = scenario.redoubt_config(order.mode).iter().filter(|_| order.system.is_ours());
    lines.extend(scenario.node_lines());
    lines.iter().chain(own).fold(spec.at(place), ServerSpec::line)
}

fn adapt_sentinel(
    order: &Order,
    hosts: &Hosts,
    host: usize,
    script: Option<&PathBuf>,
    spec: ServerSpec,
) -> ServerSpec {
    let place = hosts.place(host, SENTINEL_PORT);
    let mut lines = Vec::from_iter(place.addr.map(|_| "protected-mode no".to_string()));
    if let Some(name) = &place.host_name {
        lines.extend(
            ["resolve-hostnames yes", "announce-hostnames yes", &format!("announce-ip {name}")]
                .map(|line| format!("sentinel {line}")),
        );
    }
    lines.extend(
        script.map(|script| format!("sentinel client-reconfig-script {MASTER_NAME} {}", word(script))),
    );
    lines.iter().chain(&order.scenario.sentinel.sentinel_config).fold(spec.at(place), ServerSpec::line)
}
