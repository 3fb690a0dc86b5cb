//! The choices and secrets from which the files of all hosts follow. It is stored as `deployment.json`. No I/O.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use super::Result;
use redoubt_admin::terminal::joined;
use serde::{Deserialize, Serialize};

/// With fewer hosts, the loss of one leaves no majority.
const FEWEST_HOSTS: usize = 3;
/// The agents of a virtual IP take no more Sentinels than this.
const MOST_SENTINELS: usize = 64;
const BUS_OFFSET: u16 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// One master with replicas, and a Sentinel on each host
    Sentinel,
    /// A master on each host with a share of the keys, and its replicas on the others
    Cluster,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AppendFsync {
    /// Once a second, so a power cut of all hosts may cost a second or two of writes
    #[default]
    Everysec,
    /// Before each reply, so a power cut costs no acknowledged write, and each write waits for the disk
    Always,
}

impl AppendFsync {
    fn is_default(&self) -> bool {
        *self == AppendFsync::default()
    }
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Blueprint {
    /// Under Sentinels, the first host has the first master.
    pub hosts: Vec<Host>,
    /// Each host has a node on each of these ports.
    pub ports: Vec<u16>,
    pub down_after_ms: u64,
    /// The first of a host's ports for HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_port: Option<u16>,
    /// The limit of each node, in bytes.
    pub maxmemory: Option<u64>,
    pub appendonly: bool,
    /// The default is left out, so that the versions without this choice can read the file.
    #[serde(default, skip_serializing_if = "AppendFsync::is_default")]
    pub appendfsync: AppendFsync,
    pub tls: bool,
    pub passwords: Option<Passwords>,
    /// A cluster has no Sentinels.
    pub sentinels: Option<Sentinels>,
    /// The choices for a cluster. Files from before they existed have none, and neither have their hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Cluster>,
}

#[derive(Clone, Copy, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    pub in_sync: bool,
    pub down_on_refused: bool,
    /// All nodes begin in one shard.
    pub one_shard: bool,
}

#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    /// The host as the operator named it, which is also the name of its folder.
    pub name: String,
    pub address: IpAddr,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Sentinels {
    pub port: u16,
    pub master_name: String,
    /// Trust is strict if there is a secret.
    pub trust_secret: Option<String>,
    pub in_sync: bool,
    pub down_on_refused: bool,
    pub virtual_ip: Option<VirtualIp>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct VirtualIp {
    pub address: IpAddr,
    /// The prefix length of the network that all hosts have to be in, if the operator has given it.
    pub prefix: Option<u32>,
    pub interface: String,
}

/// A password for each user. All but the first two fields have their user's name.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Passwords {
    /// The `requirepass` of the nodes.
    pub nodes: String,
    /// The `requirepass` of the Sentinels.
    pub sentinels: String,
    pub application: String,
    pub replica: String,
    pub sentinel: String,
    pub peer: String,
    pub agent: String,
    pub vip: String,
}

/// 256 random bits, as hexadecimal digits.
pub fn secret() -> String {
    joined(rand::random::<[u8; 32]>().map(|byte| format!("{byte:02x}")), "")
}

/// Whether a name is safe as a folder's name, in a directive and in a command.
pub fn is_plain_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    name.len() <= 200
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_plain)
}

impl Passwords {
    pub fn random() -> Passwords {
        let [nodes, sentinels, application, replica, sentinel, peer, agent, vip] =
            std::array::from_fn(|_| secret());
        Passwords { nodes, sentinels, application, replica, sentinel, peer, agent, vip }
    }
}

impl Blueprint {
    pub fn virtual_ip(&self) -> Option<&VirtualIp> {
        self.sentinels.as_ref()?.virtual_ip.as_ref()
    }

    pub fn has_set(&self) -> bool {
        self.sentinels
            .as_ref()
            .map_or(self.cluster.unwrap_or_default().in_sync, |sentinels| sentinels.in_sync)
    }

    pub fn is_one_shard(&self) -> bool {
        self.cluster.is_some_and(|cluster| cluster.one_shard)
    }

    /// The ports at which `redoubtctl` asks for the members. Every node of a cluster is named, so that `status` notices one
    /// that returns after it was given up.
    pub fn entry_ports(&self) -> Vec<u16> {
        self.sentinels.as_ref().map_or(self.ports.clone(), |sentinels| vec![sentinels.port])
    }

    /// The ports on which the hosts talk to each other.
    pub fn member_ports(&self) -> Vec<u16> {
        let buses = self.ports.iter().filter_map(|port| port.checked_add(BUS_OFFSET)).collect();
        [self.ports.clone(), self.sentinels.as_ref().map_or(buses, |sentinels| vec![sentinels.port])].concat()
    }

    /// The nodes for `cluster create`, and the replicas of each master.
    pub fn first_cluster(&self) -> (Vec<String>, usize) {
        let nodes =
            Vec::from_iter(self.hosts.iter().flat_map(|host| self.ports.iter().map(|port| host.at(*port))));
        let copies = if self.is_one_shard() { nodes.len() } else { self.ports.len() };
        (nodes, copies - 1)
    }

    /// The number of programs on each host.
    fn programs(&self) -> usize {
        self.ports.len() + usize::from(self.sentinels.is_some()) + usize::from(self.virtual_ip().is_some())
    }

    /// A host's ports for HTTP: those of the nodes, then the Sentinel's, then the agent's.
    pub fn http_ports(&self) -> impl Iterator<Item = u16> {
        self.http_port.into_iter().flat_map(|first| first..=u16::MAX).take(self.programs())
    }

    /// The blueprint without the hosts that are `gone`, and with the `new` ones at its end.
    pub fn with_hosts(mut self, new: &[Host], gone: &[String]) -> Result<Blueprint> {
        // A run that was interrupted has made the change already.
        let is_repeated = new.iter().all(|host| self.hosts.contains(host));
        for name in gone {
            match self.hosts.iter().position(|host| host.is_called(name)) {
                Some(at) => drop(self.hosts.remove(at)),
                None if is_repeated => {}
                None => {
                    return Err(format!(
                        "--replaces {name}: the hosts are {}. To correct a mistyped host, replace that one.",
                        joined(&self.hosts, ", ")
                    ));
                }
            }
        }
        self.hosts.retain(|host| !new.contains(host));
        if self.hosts.is_empty() {
            return Err("No earlier host would be left to join. For a new deployment, use --mode.".into());
        }
        self.hosts.extend_from_slice(new);
        Ok(self)
    }

    /// Refuses what would not start, or would not survive the loss of a host.
    pub fn check(&self) -> Result {
        self.check_hosts()?;
        let mut ports = self.ports.clone();
        match &self.sentinels {
            Some(_) if ports.len() != 1 => {
                return Err("Under Sentinels a host has one node. Pass --port once.".into());
            }
            Some(_) if self.hosts.len() > MOST_SENTINELS => {
                return Err(format!(
                    "{MOST_SENTINELS} hosts are the limit under Sentinels. Three or five are usual."
                ));
            }
            Some(sentinels) if !is_plain_name(&sentinels.master_name) => {
                return Err(
                    "--master-name takes letters and digits, and after the first of them also . - _".into()
                );
            }
            Some(sentinels) => ports.push(sentinels.port),
            None if ports.len() < 2 && !self.is_one_shard() => {
                return Err(
                    "A cluster needs a replica for each master, and so two nodes a host. Pass --port twice, or --one-shard."
                        .into(),
                );
            }
            None => {
                for port in &self.ports {
                    let too_high =
                        || format!("The bus listens {BUS_OFFSET} above --port {port}. Choose a lower port.");
                    ports.push(port.checked_add(BUS_OFFSET).ok_or_else(too_high)?);
                }
            }
        }
        if self.http_port.is_some() && self.http_ports().count() < self.programs() {
            return Err("Each program of a host needs a port from --http-port on. Choose a lower one.".into());
        }
        let mut seen = BTreeSet::new();
        if let Some(port) = ports.into_iter().chain(self.http_ports()).find(|port| !seen.insert(*port)) {
            return Err(format!("Port {port} would be used twice on each host. Choose another."));
        }
        self.virtual_ip().map_or(Ok(()), |virtual_ip| virtual_ip.check(&self.hosts))
    }

    /// Refuses hosts whose names cannot be those of their folders.
    pub fn check_names(&self) -> Result {
        let is_unfit = |name: &str| {
            super::files::SHARED_NAMES.contains(&name)
                || name.is_empty()
                || name.starts_with('.')
                || name.contains('/')
        };
        self.hosts.iter().find(|host| is_unfit(&host.name)).map_or(Ok(()), |host| {
            Err(format!(
                "A host's folder cannot have the name {:?}. Name that host by its address.",
                host.name
            ))
        })
    }

    fn check_hosts(&self) -> Result {
        self.check_names()?;
        let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for host in &self.hosts {
            let (first, address) = (&self.hosts[0], host.address);
            let is_link_local = matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local());
            if !is_unicast(address) || is_link_local {
                return Err(format!("{host} is no address at which other hosts can reach a host."));
            }
            if !names.insert(&host.name) || !addresses.insert(address) {
                return Err(format!(
                    "{host} is there twice. Name each host once; --replaces drops an earlier one."
                ));
            }
            if address.is_loopback() != first.address.is_loopback()
                || address.is_ipv4() != first.address.is_ipv4()
            {
                return Err(format!(
                    "{first} and {host} cannot reach each other. Name the hosts by addresses of one kind."
                ));
            }
        }
        match self.hosts.len() {
            ..FEWEST_HOSTS => Err(format!(
                "A failover needs a majority of the hosts, so name {FEWEST_HOSTS} or more. To try Redoubt on one machine, \
                 run `redoubt-lab demo`."
            )),
            _ => Ok(()),
        }
    }
}

impl Host {
    pub fn is_called(&self, name: &str) -> bool {
        self.name == name || name.parse() == Ok(self.address)
    }

    /// The host's address with a port, as `10.0.0.1:6379` or `[fd00::1]:6379`.
    pub fn at(&self, port: u16) -> String {
        SocketAddr::new(self.address, port).to_string()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name == self.address.to_string() {
            true => f.write_str(&self.name),
            false => write!(f, "{} ({})", self.name, self.address),
        }
    }
}

impl VirtualIp {
    /// Reads `ADDRESS/PREFIX`, or an address alone.
    pub fn parse(text: &str, interface: String) -> Result<VirtualIp> {
        let (address, prefix) =
            text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        match (address.parse(), prefix.map(str::parse).transpose()) {
            (Ok(address), Ok(prefix)) => Ok(VirtualIp { address, prefix, interface }),
            _ => Err(format!("--vip {text} is no address. Write it like 10.0.0.100/24.")),
        }
    }

    fn check(&self, hosts: &[Host]) -> Result {
        let (address, width) = (self.address, if self.address.is_ipv4() { 32 } else { 128 });
        if !is_unicast(address) || address.is_loopback() || hosts.iter().any(|host| host.address == address) {
            return Err(format!(
                "--vip {address} cannot move between the hosts. Choose an unused address of their network."
            ));
        }
        if !is_plain_name(&self.interface) || self.interface.len() > 15 {
            return Err(format!(
                "--interface {:?} is no interface's name. `ip address` lists them.",
                self.interface
            ));
        }
        let Some(prefix) = self.prefix.filter(|prefix| *prefix != width) else { return Ok(()) };
        if !(1..width).contains(&prefix) {
            return Err(format!("--vip {address}/{prefix} needs a prefix length from 1 to {width}."));
        }
        let host_part = (1u128 << (width - prefix)) - 1;
        if bits(address) & host_part == 0 || address.is_ipv4() && bits(address) & host_part == host_part {
            return Err(format!(
                "--vip {address}/{prefix} stands for the whole network. Choose an unused address in it."
            ));
        }
        let is_outside = |host: &&Host| {
            host.address.is_ipv4() == address.is_ipv4()
                && (bits(host.address) ^ bits(address)) & !host_part != 0
        };
        hosts.iter().find(is_outside).map_or(Ok(()), |host| {
            Err(format!("{host} is not in the network of --vip {address}/{prefix}. A virtual IP moves only within one network."))
        })
    }
}

fn is_unicast(address: IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && address != IpAddr::from([255; 4])
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}
