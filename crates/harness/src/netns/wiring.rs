//! A network in which the lab itself takes part, with links that fail in one direction, slow links, and new addresses.

use std::net::{IpAddr, Ipv4Addr};

use super::{Host, INTERFACE, Mac, NOBODY, Net, mac_text};
use crate::error::Result;
use crate::tool::output_of;

/// How long a packet may queue at a slow link before it is dropped.
const QUEUE: &str = "500ms";

impl Net {
    /// Gives this process the address 10.0.0.254. It reaches the hosts that are in no group of a partition.
    pub fn join(&self) -> Result<()> {
        let lines =
            ["link set lo up", "link set br0 address 02:00:00:00:00:fe", "address add 10.0.0.254/24 dev br0"];
        self.switch.ip_batch(lines.map(String::from))?;
        self.introduce()
    }

    /// Gives the hosts static neighbour entries for each other. All namespaces of a machine share room for 1,024
    /// learned entries, which many networks side by side would use up.
    fn introduce(&self) -> Result<()> {
        (0..self.hosts.len()).try_for_each(|host| self.mute(host, |_| false))
    }

    /// From now on, silently drops a host's packets to the hosts that `towards` selects. Its other packets arrive.
    pub fn mute(&self, host: usize, towards: impl Fn(usize) -> bool) -> Result<()> {
        let others = self.hosts.iter().enumerate().filter(|(number, _)| *number != host);
        self.hosts[host].namespace.ip_batch(others.map(|(number, other)| {
            let mac =
                if towards(number) { NOBODY.into() } else { mac_text(other.mac_for(&self.hosts[host])) };
            format!("neigh replace {} lladdr {mac} nud permanent dev {INTERFACE}", other.address)
        }))
    }

    /// Limits a host's link to `kbit` kbit/s in each direction, or removes the limit.
    pub fn throttle(&self, host: usize, kbit: Option<u64>) -> Result<()> {
        let host = &self.hosts[host];
        for (namespace, device) in [(&host.namespace, INTERFACE), (&self.switch, host.port.as_str())] {
            let line = match kbit {
                Some(kbit) => {
                    format!("qdisc add dev {device} root tbf rate {kbit}kbit burst 4k latency {QUEUE}")
                }
                None => format!("qdisc del dev {device} root"),
            };
            output_of(namespace.command("tc").args(line.split(' ')), "")?;
        }
        Ok(())
    }

    /// Replaces a host's firewall with these rules of nftables, for the packets that arrive and those that leave.
    pub fn filter(&self, host: usize, input: &[String], output: &[String]) -> Result<()> {
        let chain = |hook, rules: &[String]| {
            format!("chain {hook} {{\ntype filter hook {hook} priority 0\n{}\n}}\n", rules.join("\n"))
        };
        let table = format!(
            "flush ruleset\ntable ip lab {{\n{}{}}}\n",
            chain("input", input),
            chain("output", output)
        );
        output_of(self.hosts[host].command("nft").args(["-f", "-"]), &table).map(drop)
    }

    /// The link-layer address that this process's neighbour table has for `address`, if any.
    pub fn neighbour(&self, address: IpAddr) -> Result<Option<Mac>> {
        self.switch.neighbour(address)
    }

    /// Gives hosts other IPv4 addresses: 10.0.0.1 becomes 10.0.0.129, and the other way round.
    pub fn renumber(&mut self, hosts: &[usize]) -> Result<()> {
        for number in hosts {
            let host = &mut self.hosts[*number];
            let old = host.address;
            host.address = Ipv4Addr::from_bits(old.to_bits() ^ 128);
            let changes = [("del", old), ("add", host.address)];
            host.namespace.ip_batch(
                changes.map(|(verb, address)| format!("address {verb} {address}/24 dev {INTERFACE}")),
            )?;
        }
        self.introduce()
    }
}

impl Host {
    /// The command prefix that runs a program in this host.
    pub fn prefix(&self) -> [String; 3] {
        ["nsenter".into(), format!("--net={}", self.namespace.path()), "--".into()]
    }
}
