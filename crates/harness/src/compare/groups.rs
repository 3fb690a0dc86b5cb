//! Many groups under the same Sentinels. `redoubtctl init` writes one group, and the others are copies of it on other ports.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::{select_ok, try_join_all};
use nix::sys::signal::Signal;
use redoubt_net::open_files;

use super::cost;
use super::hosts::Hosts;
use super::init::{self, Installed};
use super::results::Cost;
use super::round::Order;
use crate::client::{self, LONG_TIMEOUT, Role};
use crate::deployment::set_is_full;
use crate::error::{LabError, Result};
use crate::scratch::Scratch;
use crate::server::Server;
use crate::wait;

/// The time in which groups that overload the machine have to become whole, and to fail over.
const LIMIT: Duration = Duration::from_secs(300);
/// The pause between two writes to a node that refuses them.
const WRITE_PAUSE: Duration = Duration::from_millis(25);

/// The running servers. Each host has a Sentinel, and a node of each group.
pub struct Groups {
    installed: Installed,
    hosts: Hosts,
}

impl Groups {
    /// Starts `count` groups in `folder`, and waits until all are whole.
    pub async fn start(order: &Order, count: usize, folder: &Path) -> Result<Groups> {
        // The lab has a few connections to each node, and holds its ports.
        open_files::raise_to(1_024 + 20 * count as u64);
        let (hosts, binaries) = (Hosts::new(order, folder)?, order.system.binaries(order.mode, folder)?);
        let installed = init::install(order, &hosts, &binaries, &Scratch::at(folder), count - 1).await?;
        let groups = Groups { installed, hosts };
        groups.masters().await?;
        Ok(groups)
    }

    fn each(&self) -> impl Iterator<Item = &[Server]> {
        self.installed.nodes.chunks(self.hosts.count)
    }

    /// Waits until all groups are whole and known to all Sentinels. Returns the host of each group's master.
    async fn masters(&self) -> Result<Vec<usize>> {
        let (sentinels, mut hosts) = (&self.installed.sentinels, Vec::new());
        for nodes in self.each() {
            let is_whole = async || {
                let mut masters = Vec::new();
                for sentinel in sentinels {
                    let lines = sentinel.info("sentinel").await?;
                    let is_master = |node: &Server| {
                        let (replicas, all) = (nodes.len() - 1, sentinels.len());
                        let state =
                            format!("status=ok,address={},slaves={replicas},sentinels={all}", node.addr());
                        lines.values().any(|line| line.contains(&state))
                    };
                    masters.push(nodes.iter().position(is_master));
                }
                let Some(host) = masters[0].filter(|_| masters.iter().all(|other| *other == masters[0]))
                else {
                    return Err(LabError::Other(format!("the Sentinels name the hosts {masters:?}")));
                };
                match nodes[host].role().await? {
                    Role::Master { online_replicas, .. } if online_replicas + 1 == nodes.len() => {
                        set_is_full(&nodes[host], online_replicas).await.map(|()| host)
                    }
                    role => Err(LabError::Other(format!("{role:?}"))),
                }
            };
            hosts.push(
                wait::calmly_until(&format!("the group of {} is whole", nodes[0].name()), LIMIT, is_whole)
                    .await?,
            );
        }
        Ok(hosts)
    }

    /// The cost of the Sentinels without clients.
    pub async fn cost_of_sentinels(&self, time: Duration) -> Result<Cost> {
        let pids = self.installed.sentinels.iter().map(Server::pid).collect::<Result<Vec<_>>>()?;
        cost::of_processes(&self.hosts, &pids, time).await
    }

    /// Kills the servers of the host with most masters. Returns for each group that has lost its master the time until it has
    /// acknowledged a write again.
    pub async fn lose_host(&self) -> Result<Vec<Duration>> {
        let masters = self.masters().await?;
        let on = |host: &usize| masters.iter().filter(|other| *other == host).count();
        let host = (0..self.hosts.count).max_by_key(on).unwrap_or(0);
        let victims = self.each().map(|nodes| &nodes[host]).chain([&self.installed.sentinels[host]]);
        let victims = Vec::from_iter(victims);
        let hit = self.each().zip(&masters).filter(|(_, master)| **master == host);
        let start = Instant::now();
        victims.iter().try_for_each(|server| server.running()?.signal(Signal::SIGKILL))?;
        try_join_all(hit.map(async |(nodes, _)| {
            let survivors = nodes.iter().filter(|node| node.addr() != nodes[host].addr());
            select_ok(survivors.map(|node| Box::pin(takes_a_write(node.addr())))).await?;
            Ok(start.elapsed())
        }))
        .await
    }
}

/// Writes to a node until it acknowledges that. The connection is kept, since handshakes would slow the servers down.
async fn takes_a_write(addr: SocketAddr) -> Result<()> {
    let mut kept = None;
    let mut write = async || {
        let mut connection = match kept.take() {
            Some(connection) => connection,
            None => client::connect(addr, LONG_TIMEOUT).await?,
        };
        let reply = client::cmd(&["SET", "lab:back", "1"]).exec_async(&mut connection).await;
        kept = reply.as_ref().is_err_and(|error| error.code().is_some()).then_some(connection);
        reply
    };
    wait::probing(&format!("{addr} takes a write"), LIMIT, WRITE_PAUSE, &mut write).await
}
