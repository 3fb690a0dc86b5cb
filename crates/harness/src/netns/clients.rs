//! A second network, on which clients reach the hosts while the members talk over the first.
//!
//! Each host gets a further card, whose name differs from host to host, as it does between models of servers. The card has
//! the link-layer address of the host's first one, so an answer names its host on either network. Partitions and delays
//! concern only the first network.

use std::net::{IpAddr, Ipv4Addr};

use super::{Host, INTERFACE, Net, mac_text};
use crate::error::Result;

/// An address in the clients' network, 10.0.1.0/24, that no host has.
pub const CLIENTS_VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 100));
const SWITCH: &str = "clients";

impl Net {
    /// Plugs all hosts into the clients' network. The first host is 10.0.1.1 there, and this process 10.0.1.254.
    pub fn add_clients_network(&mut self) -> Result<()> {
        if self.switch.ip(&["link", "show", SWITCH]).is_err() {
            self.switch.ip_batch([
                format!("link add {SWITCH} address 02:00:00:00:01:fe up type bridge forward_delay 0"),
                format!("address add 10.0.1.254/24 dev {SWITCH}"),
            ])?;
        }
        for number in 0..self.hosts.len() {
            self.hosts[number].clients_port = Some(format!("clients{number}"));
            self.add_clients_card(number)?;
        }
        self.hosts.iter().try_for_each(|host| host.wait_until_up(&host.clients_interface()))
    }

    /// Takes a host's cable to the clients out: that card loses its carrier.
    pub fn unplug_clients(&self, number: usize) -> Result<()> {
        self.switch.ip(&["link", "set", self.clients_port(number), "down"]).map(drop)
    }

    /// Undoes [`Net::unplug_clients`]. The kernel takes up to a second to notice.
    pub fn plug_clients(&self, number: usize) -> Result<()> {
        self.switch.ip(&["link", "set", self.clients_port(number), "up"]).map(drop)
    }

    /// Takes a host's card for the clients away, so that it has no such interface.
    pub fn remove_clients_card(&self, number: usize) -> Result<()> {
        self.switch.ip(&["link", "del", self.clients_port(number)]).map(drop)
    }

    /// Undoes [`Net::remove_clients_card`].
    pub fn add_clients_card(&self, number: usize) -> Result<()> {
        let (host, port) = (&self.hosts[number], self.clients_port(number));
        let card = host.clients_interface();
        let end = format!("name {card} address {} netns {}", mac_text(host.mac), host.namespace.path());
        self.switch.ip_batch([format!("link add {port} up master {SWITCH} type veth peer {end}")])?;
        host.namespace.ip_batch([
            format!("address add 10.0.1.{}/24 dev {card}", host.mac[5]),
            format!("link set {card} up"),
        ])
    }

    /// With only one network, the clients are on that.
    fn clients_port(&self, number: usize) -> &str {
        let host = &self.hosts[number];
        host.clients_port.as_ref().unwrap_or(&host.port)
    }
}

impl Host {
    /// The name of the card for the clients' network: `ens1` on the first host, `ens2` on the second, and so on.
    pub fn clients_interface(&self) -> String {
        format!("ens{}", self.mac[5])
    }

    /// The interface in whose network an address is.
    pub(super) fn interface_for(&self, address: IpAddr) -> String {
        let is_for_clients = matches!(address, IpAddr::V4(it) if it.octets().starts_with(&[10, 0, 1]));
        if is_for_clients && self.clients_port.is_some() {
            self.clients_interface()
        } else {
            INTERFACE.into()
        }
    }
}
