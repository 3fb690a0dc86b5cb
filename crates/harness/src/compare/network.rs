//! The faults of the network: cuts, firewalls, new addresses, and storms of connections.
//!
//! Cuts and firewalls are always set up as a whole, from all faults that are active.

use std::net::SocketAddr;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use redoubt_net::dial;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::faults::Injector;
use super::results::Mode;
use super::schedule::{Action, Port};
use crate::error::Result;
use crate::logins::{Login, User};
use crate::netns::INTERFACE;
use crate::ports::BUS_OFFSET;
use crate::vip::site::SENTINEL_PORT;

/// The interval at which each client of a reconnect storm connects.
const STORM_PERIOD: Duration = Duration::from_millis(100);
/// The size of the largest packet that passes `lose-large-packets`, as through a tunnel that nobody has allowed for.
const LARGEST_PACKET: usize = 1_400;

impl Injector<'_> {
    /// Sets the network up for the active faults, after one with `action` has begun or ended on the hosts `changed`.
    /// Returns whether that is a fault of the network at all.
    pub fn rewire(&self, action: Action, changed: &[usize]) -> Result<bool> {
        let hosts = &self.stage.hosts;
        match action {
            Action::Partition => {
                let mut groups = self.groups(action);
                if let Some(oldest) = groups.first_mut() {
                    oldest.push(hosts.count);
                }
                hosts.net()?.partition(&Vec::from_iter(groups.iter().map(Vec::as_slice)))?;
            }
            Action::CutOutgoing | Action::CutIncoming => {
                let (mute, deaf) = (self.groups(Action::CutOutgoing), self.groups(Action::CutIncoming));
                let parts = |groups: &[Vec<usize>], inner, outer| {
                    groups.iter().any(|group| group.contains(&inner) && !group.contains(&outer))
                };
                for from in 0..hosts.count {
                    hosts.net()?.mute(from, |to| {
                        to < hosts.count && (parts(&mute, from, to) || parts(&deaf, to, from))
                    })?;
                }
            }
            _ if Action::ON_FIREWALLS.contains(&action) => {
                changed.iter().try_for_each(|host| self.set_firewall(*host))?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn set_firewall(&self, host: usize) -> Result<()> {
        let (hosts, mut input, mut output) = (&self.stage.hosts, Vec::new(), Vec::new());
        let set = |members: Vec<usize>| {
            let addresses = members.into_iter().map(|host| hosts.address(host).to_string());
            format!("{{ {} }}", Vec::from_iter(addresses).join(", "))
        };
        let (arrives, leaves) = (format!("iifname {INTERFACE}"), format!("oifname {INTERFACE}"));
        for active in self.active.iter().filter(|active| active.hosts.contains(&host)) {
            match active.fault.action {
                // Nothing tells the host itself that it is cut off: only its refusals get out.
                Action::Reject => {
                    let friends = set([&active.hosts[..], &[hosts.count]].concat());
                    input.push(format!(
                        "{arrives} ip saddr != {friends} ip protocol tcp reject with tcp reset"
                    ));
                    output.push(format!("{leaves} ip daddr != {friends} tcp flags & rst == 0 drop"));
                }
                Action::BlockPort => {
                    for seat in active.seats.iter().filter(|seat| self.stage.host_of(**seat) == host) {
                        let port = match (active.fault.port(), self.order.mode) {
                            (Port::Data, _) => self.stage.nodes()[*seat].port(),
                            (Port::Votes, Mode::Cluster) => self.stage.nodes()[*seat].port() + BUS_OFFSET,
                            (Port::Votes, Mode::Sentinel) => SENTINEL_PORT,
                        };
                        input.push(format!("{arrives} tcp dport {port} drop"));
                    }
                }
                Action::LoseLargePackets => {
                    let (servers, large) =
                        (set((0..hosts.count).collect()), format!("meta length > {LARGEST_PACKET}"));
                    input.push(format!("{arrives} ip saddr {servers} {large} drop"));
                    output.push(format!("{leaves} ip daddr {servers} {large} drop"));
                }
                Action::LosePackets => {
                    let (servers, percent) = (set((0..hosts.count).collect()), active.fault.percent());
                    input.push(format!(
                        "{arrives} ip saddr {servers} numgen random mod 100 <= {} drop",
                        percent - 1
                    ));
                }
                // The kernel of a paused machine answers nothing either.
                Action::PauseHost => input.push(format!("{arrives} drop")),
                _ => {}
            }
        }
        hosts.net()?.filter(host, &input, &output)
    }

    /// Gives hosts of the lab's own deployment new addresses. Each of its seats is a host.
    pub fn renumber(&mut self, hosts: &[usize]) -> Result<()> {
        self.stage.hosts.renumber(hosts)?;
        let addresses = Vec::from_iter(self.stage.hosts.net()?.hosts().iter().map(|host| host.address));
        self.stage.servers_mut().for_each(|(host, server)| server.moved_to(addresses[host].into()));
        self.traffic.set_guides(&self.stage.guides());
        self.logs.learn_addresses(self.stage);
        self.redundancy.learn_addresses(self.stage.nodes());
        // Changing addresses undoes one-way network cuts, so apply those cuts again.
        self.rewire(Action::CutOutgoing, &[]).map(drop)
    }
}

/// Runs one client of a reconnect storm. All of the storm's clients connect at the same moments.
pub(super) async fn reconnect(node: SocketAddr) {
    let login = Login::at(node, User::Application);
    let mut ticks = tokio::time::interval(STORM_PERIOD);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let visit = async {
            let mut link = dial::to_any([node], None, login.certificates.as_ref()).await?;
            // Close with a reset, which leaves no port in TIME_WAIT, so the machine does not run out of ports.
            setsockopt(&link, sockopt::Linger, &libc::linger { l_onoff: 1, l_linger: 0 })?;
            link.write_all(b"PING\r\n").await?;
            link.read_u8().await
        };
        // The attempt's outcome is ignored: only its effect on the load's clients is measured.
        let _ = tokio::time::timeout(10 * STORM_PERIOD, visit).await;
    }
}
