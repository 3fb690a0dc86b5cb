//! The deployment that `redoubtctl init` writes, on three hosts of the loopback, for a test that ends and starts hosts
//! by itself.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use rand::Rng;

use super::System;
use super::hosts::Hosts;
use super::results::Mode;
use super::round::Order;
use super::scenario::Scenario;
use super::stage::Stage;
use crate::binaries::Binaries;
use crate::error::{LabError, Result};
use crate::server::Server;

/// The fault is never injected. It makes the servers record what they have synced.
const SCENARIO: &str = "{init: true, faults: {do: blackout, target: all, at-ms: 0, for-ms: 0}}";

/// A way in which the programs of a host end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Stop,
    Kill,
    PowerCut,
}

pub struct Rig(Stage);

impl Rig {
    pub const HOSTS: [usize; 3] = [0, 1, 2];

    /// Starts three nodes under Sentinels, or three shards, in `folder`. Waits until the in-sync sets are full.
    pub async fn start(mode: Mode, folder: &Path) -> Result<Rig> {
        Rig::start_with(SCENARIO, mode, folder).await
    }

    /// Like `start`, with three more hosts that stand by. All are in a network of their own, so call this within
    /// [`isolated`](crate::netns::isolated).
    pub async fn start_with_standby(mode: Mode, folder: &Path) -> Result<Rig> {
        Rig::start_with("{init: true, standby: true, line: {round-trip-ms: 20}, faults: []}", mode, folder)
            .await
    }

    async fn start_with(scenario: &str, mode: Mode, folder: &Path) -> Result<Rig> {
        let scenario = Scenario::parse(scenario).map_err(LabError::Other)?;
        let order = Order::here(scenario, System::redoubt(Binaries::locate(None, None)?)?, mode);
        Stage::start(&order, folder).await.map(Rig)
    }

    pub fn nodes(&self) -> &[Server] {
        self.0.nodes()
    }

    /// The nodes and Sentinels of these hosts.
    pub fn servers_on(&self, hosts: &[usize]) -> impl Iterator<Item = &Server> + use<'_> {
        let seats = self.0.seats_on(hosts);
        self.0.servers().filter(move |(seat, _)| seats.contains(seat)).map(|(_, server)| server)
    }

    /// The file with which `redoubtctl` reaches the deployment.
    pub fn ctl_file(&self) -> PathBuf {
        self.0.ctl_file()
    }

    /// Waits until all servers agree, all replicas follow, and the in-sync sets are full.
    pub async fn whole(&mut self, limit: Duration) -> Result<()> {
        self.0.whole(limit).await
    }

    /// Ends all programs of these hosts at one moment. Returns the bytes that a power cut has cost their files.
    pub async fn end(&mut self, hosts: &[usize], end: End, random: &mut impl Rng) -> Result<u64> {
        if end == End::Stop {
            return try_join_all(self.servers_mut(hosts).map(Server::terminate)).await.map(|_| 0);
        }
        let running = self.servers_on(hosts).filter(|server| server.is_up());
        let names = Vec::from_iter(running.map(|server| server.name().to_string()));
        self.0.kill(&names)?;
        if end == End::Kill {
            return Ok(0);
        }
        hosts.iter().try_for_each(|host| self.0.hosts.wipe_run(*host))?;
        self.servers_on(hosts).map(|server| self.0.hosts.lose_unsynced(server.dir(), random)).sum()
    }

    /// Cuts the line between two groups of hosts, or with `false` mends it. This process reaches both.
    pub fn cut_line(&self, hosts: &[usize], is_cut: bool) -> Result<()> {
        let Hosts { count, .. } = self.0.hosts;
        let are_apart = |from, to| is_cut && to < count && hosts.contains(&from) != hosts.contains(&to);
        (0..count).try_for_each(|from| self.0.hosts.net()?.mute(from, |to| are_apart(from, to)))
    }

    /// Kills the node at this address, and leaves the rest of its host running.
    pub fn kill_node(&mut self, node: SocketAddr) -> Result<()> {
        let mut found = self.0.servers_mut().filter(|(_, server)| server.addr() == node);
        found.try_for_each(|(_, server)| server.kill())
    }

    /// Starts the node at this address again, and waits until it answers.
    pub async fn start_node(&mut self, node: SocketAddr) -> Result<()> {
        let found = self.0.servers_mut().filter(|(_, server)| server.addr() == node);
        try_join_all(found.map(|(_, server)| server.revive())).await.map(drop)
    }

    /// Starts those programs of these hosts that do not run, and waits until they answer.
    pub async fn boot(&mut self, hosts: &[usize]) -> Result<()> {
        let ended = self.servers_mut(hosts).filter(|server| !server.is_up());
        join_all(ended.map(Server::revive)).await.into_iter().collect()
    }

    fn servers_mut(&mut self, hosts: &[usize]) -> impl Iterator<Item = &mut Server> + use<'_> {
        let seats = self.0.seats_on(hosts);
        self.0.servers_mut().filter(move |(seat, _)| seats.contains(seat)).map(|(_, server)| server)
    }
}
