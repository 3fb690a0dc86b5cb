//! The virtual address of a round: what moves it, and which hosts answer for it.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::hosts::{Hosts, ROUND, agent_dir, make_folder};
use super::init;
use super::round::Order;
use super::stage::Stage;
use crate::error::{LabError, Result};
use crate::netns::{CLIENTS_VIP, INTERFACE, Prober};
use crate::process::Process;
use crate::vip::holders::{Answer, Holders};
use crate::vip::site::{NODE_PORT, PROBE_PERIOD, VIP, agent_config, write_recipe};

impl Hosts {
    /// Starts a host's agent, whose folder has its configuration.
    pub fn spawn_agent(&self, host: usize, hook: &Path, log: &Path) -> Result<Process> {
        self.place(host, 0).spawn(hook, &["agent".into()], None, &self.folder.join(agent_dir(host)), log)
    }

    pub(super) fn virtual_address(&self) -> SocketAddr {
        SocketAddr::new(if self.have_two_networks { CLIENTS_VIP } else { VIP }, NODE_PORT)
    }
}

/// Prepares the hosts with a node. Returns the script that each one's Sentinel calls: the agent's program, or else the
/// commonly used shell script.
pub(super) fn prepare(order: &Order, hosts: &Hosts, hook: Option<&Path>) -> Result<Vec<PathBuf>> {
    let ((_, nodes, _), net) = (order.scenario.size(order.mode), hosts.net()?);
    if hook.is_none() {
        // The shell script does nothing at boot, so add the address by hand.
        net.host(0).ip(&["address", "add", &format!("{VIP}/32"), "dev", INTERFACE])?;
    }
    let script = |host: usize| {
        let dir = hosts.folder.join(agent_dir(host));
        make_folder(&dir)?;
        if !order.system.is_ours() {
            // Other systems can bind an address that their host lacks only with this setting.
            let setting = Path::new("/proc/sys/net/ipv4/ip_nonlocal_bind");
            net.host(host).run(|| std::fs::write(setting, "1")).map_err(LabError::file("write", setting))?;
        }
        hook.map_or_else(|| write_recipe(&dir, net.host(host).address, VIP), |hook| Ok(hook.into()))
    };
    (0..nodes).map(script).collect()
}

impl Stage {
    /// Starts the agent of a host that should have one and has none.
    pub(super) fn start_agent(&mut self, host: usize) -> Result<()> {
        let wanted = host < self.nodes().len() && !self.agents.contains_key(&host);
        let Some(hook) = self.hook.as_ref().filter(|_| wanted) else { return Ok(()) };
        let (net, dir) = (self.hosts.net()?, self.hosts.folder.join(agent_dir(host)));
        let config = if self.from_init.is_some() {
            init::agent_config(&self.hosts, host)?
        } else {
            let (sentinels, own_dir) =
                (&net.hosts()[..self.sentinels().len()], Path::new(ROUND).join(agent_dir(host)));
            agent_config(sentinels, net.host(host).address, &[VIP], &own_dir)
        };
        std::fs::write(dir.join("vip-hook.yaml"), config).map_err(LabError::file("write into", &dir))?;
        let agent = self.hosts.spawn_agent(host, hook, &dir.join("log"))?;
        self.agents.insert(host, agent);
        Ok(())
    }

    /// Whether the clients' neighbour table leads the virtual address to this host.
    pub(super) fn is_neighbour(&self, host: usize) -> Result<bool> {
        let net = self.hosts.net()?;
        Ok(net.neighbour(self.hosts.virtual_address().ip())? == Some(net.host(host).mac))
    }
}

/// Asks all the time who has the virtual address, on both sides of a partition. The clients' host sends no such probes,
/// so only announcements change its neighbour table.
pub(super) struct Watch {
    address: IpAddr,
    probers: [Prober; 2],
}

impl Watch {
    pub fn start(hosts: &Hosts) -> Result<Watch> {
        let (net, address) = (hosts.net()?, hosts.virtual_address().ip());
        let probers = [hosts.count, hosts.count + 1].map(|host| net.host(host).prober(address, PROBE_PERIOD));
        Ok(Watch { address, probers })
    }

    /// How long two hosts answered for the address within a period.
    pub fn dual_ms(&self, period: Range<Instant>) -> f64 {
        let heard = self.probers.iter().flat_map(Prober::heard).filter(|heard| period.contains(&heard.asked));
        let answers = heard.map(|heard| Answer {
            at: heard.at,
            asked: heard.asked,
            address: self.address,
            by: heard.by,
        });
        Holders::new(answers.collect()).dual().as_secs_f64() * 1e3
    }
}
