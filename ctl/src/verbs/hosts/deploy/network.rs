//! The virtual IP and the hosts' networks: the interface that gets the address, and when the address is new. No I/O.

use std::net::IpAddr;

use redoubt_admin::terminal::joined;
use redoubt_wire::input::check_nesting;
use serde_yaml::Value;

use super::facts::Facts;
use super::plan::{Machine, Site};
use crate::folder::files::{AGENT, Files};

/// An address of a host.
#[derive(Clone)]
pub struct Network {
    interface: String,
    address: IpAddr,
    prefix: u32,
}

/// A virtual IP in the agent's file.
#[derive(PartialEq)]
pub struct Placement {
    pub address: IpAddr,
    pub interface: Option<String>,
}

impl Network {
    /// Reads `INTERFACE ADDRESS/PREFIX`.
    pub fn parse(line: &str) -> Option<Network> {
        let (interface, rest) = line.split_once(' ')?;
        let (address, prefix) = rest.split_once('/')?;
        Some(Network {
            interface: interface.into(),
            address: address.parse().ok()?,
            prefix: prefix.parse().ok()?,
        })
    }

    fn is_for_clients(&self) -> bool {
        let is_link_local = matches!(self.address, IpAddr::V6(address) if address.is_unicast_link_local());
        !self.address.is_loopback() && !is_link_local
    }

    /// The virtual IP itself is no sign of its network: it may be on the wrong interface.
    fn has_neighbour(&self, other: IpAddr) -> bool {
        let common_bits = match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        other != self.address && common_bits >= self.prefix
    }
}

impl Facts {
    pub fn has_network_of(&self, address: IpAddr) -> bool {
        !self.interfaces_for(address).is_empty()
    }

    /// The interfaces whose networks contain an address, with that of the smallest network first.
    fn interfaces_for(&self, address: IpAddr) -> Vec<&str> {
        let mut fitting = Vec::from_iter(self.networks.iter().filter(|it| it.has_neighbour(address)));
        fitting.sort_by_key(|it| std::cmp::Reverse(it.prefix));
        fitting.into_iter().map(|it| it.interface.as_str()).collect()
    }
}

impl Site {
    /// Why clients would not find a virtual IP on this host.
    pub fn misfits_of_interfaces(&self, machine: &Machine) -> Vec<String> {
        let facts = &machine.facts;
        let networks = facts.networks.iter().filter(|it| it.is_for_clients());
        let present = match facts.networks.is_empty() {
            true => facts.interfaces.join(", "),
            false => {
                joined(networks.map(|it| format!("{}/{} on {}", it.address, it.prefix, it.interface)), ", ")
            }
        };
        let choice = format!(
            "It has {present}. If the address is mistyped, correct it with `init --change FOLDER --vip ADDRESS`. Otherwise give \
             the host an address in that network. Only if a router sends the address to the hosts, add --interface to \
             that command."
        );
        let new = self.new_addresses(machine);
        let misfit = |Placement { address, interface }| {
            let is_new = new.iter().any(|it| it.address == address);
            if is_new && let Some(own) = facts.networks.iter().find(|it| it.address == address) {
                return Some(format!(
                    "has {address} on {} already. Free that address, or choose an unused one.",
                    own.interface
                ));
            }
            let fitting = facts.interfaces_for(address);
            match (interface, fitting.first()) {
                (Some(name), Some(better)) if !fitting.contains(&&*name) => Some(format!(
                    "has the network of {address} on {better}, and its {AGENT} names the interface {name}. Remove that line."
                )),
                (Some(name), None) if !facts.interfaces.contains(&name) => {
                    Some(format!("has no interface {name}, and none in the network of {address}. {choice}"))
                }
                // A host without `ip` names no networks. There the agent's own check has to do.
                (None, None) if !facts.networks.is_empty() => {
                    Some(format!("has no interface in the network of {address}. {choice}"))
                }
                _ => None,
            }
        };
        placements(self.wanted(machine)).into_iter().filter_map(misfit).collect()
    }

    /// A warning for each new virtual IP that is in none of a host's networks.
    pub fn routed_addresses(&self, machine: &Machine) -> Vec<String> {
        let (facts, mut new) = (&machine.facts, self.new_addresses(machine));
        new.retain(|it| !facts.networks.is_empty() && facts.interfaces_for(it.address).is_empty());
        let warning = |Placement { address, .. }| {
            format!(
                "is in no network with {address}, so clients reach that address only if a router sends it there (docs/routed-networks.md)."
            )
        };
        new.into_iter().map(warning).collect()
    }

    /// The virtual IPs of a host that no agent has been given yet, so that nobody may answer for them.
    pub fn new_addresses(&self, machine: &Machine) -> Vec<Placement> {
        let members = self.machines.iter().filter(|it| !it.facts.is_blank());
        let known = Vec::from_iter(members.flat_map(|it| placements(&it.facts.files)).map(|it| it.address));
        placements(self.wanted(machine)).into_iter().filter(|it| !known.contains(&it.address)).collect()
    }
}

/// The virtual IPs in a host's files. A mistake is left to the agent's check.
pub fn placements(own: &Files) -> Vec<Placement> {
    let text = own.get(AGENT).map_or("", String::as_str);
    if check_nesting(text).is_err() {
        return Vec::new();
    }
    let file: Value = serde_yaml::from_str(text).unwrap_or_default();
    let masters = file["masters"].as_sequence().into_iter().flatten();
    let entries = masters.filter_map(|master| master["addresses"].as_sequence()).flatten();
    let placement = |entry: &Value| {
        let address = without_prefix(entry["address"].as_str()?)?;
        Some(Placement { address, interface: entry["interface"].as_str().map(String::from) })
    };
    entries.filter_map(placement).collect()
}

fn without_prefix(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::tests::site;
    use super::*;

    fn connect(machine: &mut Machine, networks: &str) {
        machine.facts.networks = networks.split(',').map(|line| Network::parse(line).unwrap()).collect();
        machine.facts.interfaces = machine.facts.networks.iter().map(|it| it.interface.clone()).collect();
    }

    #[test]
    fn a_running_host_needs_an_interface_on_which_clients_look_for_the_address() {
        for (flags, networks, why) in [
            (
                "10.0.0.100 --interface eth0",
                "eth0 10.0.1.2/24,eth0 10.0.0.100/32,eth1 10.0.0.2/24",
                "on eth1",
            ),
            ("10.0.0.100 --interface eth0", "eth0 10.0.1.2/24", ""),
            ("10.0.0.100 --interface eth0", "ens2 10.0.1.2/24", "no interface eth0"),
            ("10.0.0.100", "ens2 10.0.0.2/26", "no interface in the network"),
            ("10.0.0.100", "ens2 10.0.0.2/25", ""),
            ("fd00::100 --interface eth0", "eth0 fd01::2/64,eth1 fd00::2/64", "on eth1"),
        ] {
            let mut site = site(&format!("sentinel --vip {flags}"));
            site.machines.iter_mut().for_each(|machine| connect(machine, networks));
            assert!(
                site.objections().is_empty(),
                "a fault that the hosts have already stops no other change"
            );
            site.machines[1].facts.files.remove(AGENT);
            let said = site.objections().concat();
            assert!(said.contains(why) && said.is_empty() == why.is_empty(), "{flags} {networks}: {said}");
        }
    }

    #[test]
    fn a_mistyped_address_is_shown_beside_the_networks_of_the_host() {
        let said = |flags: &str| {
            let mut site = site(&format!("sentinel --vip {flags}"));
            for machine in &mut site.machines {
                machine.facts.files.remove(AGENT);
                connect(machine, "lo 127.0.0.1/8,eth1 10.0.1.2/24,eth1 fe80::1/64");
            }
            (site.objections().concat(), site.routed_addresses(&site.machines[1]).concat())
        };
        assert!(said("10.0.2.100").0.contains("It has 10.0.1.2/24 on eth1. If the address is mistyped"));
        assert!(said("10.0.1.2").0.contains("has 10.0.1.2 on eth1 already"));
        let (objections, warnings) = said("10.0.2.100 --interface eth1");
        assert!(objections.is_empty() && warnings.contains("only if a router"), "{objections}");
        assert_eq!(said("10.0.1.100"), Default::default());
    }

    #[test]
    fn an_address_is_new_until_one_host_has_it_in_its_file() {
        let mut site = site("sentinel --vip 10.0.0.100");
        for at in 0..3 {
            assert!(site.new_addresses(&site.machines[0]).is_empty());
            let text = site.machines[at].facts.files.get_mut(AGENT).unwrap();
            *text = text.replace("10.0.0.100", "10.0.0.99");
        }
        assert_eq!(site.new_addresses(&site.machines[0])[0].address.to_string(), "10.0.0.100");
    }
}
