//! The choices and secrets from which the files of all hosts follow. It is stored as `deployment.json`. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use super::Result;
use super::sites::Sites;
use redoubt_admin::terminal::joined;
use redoubt_insync::{DOWN_ON_REFUSED_MS, DOWN_ON_SILENT_HOST_MS};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// With fewer hosts, the loss of one leaves no majority.
pub(super) const FEWEST_HOSTS: usize = 3;
/// The agents of a virtual IP take no more Sentinels than this.
const MOST_SENTINELS: usize = 64;
const BACKUP_HOSTS: usize = 3;
const BUS_OFFSET: u16 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// One master with replicas, and a Sentinel on each host
    Sentinel,
    /// A master on each host with a share of the keys, and its replicas on the others
    Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AppendFsync {
    /// Before each reply, so a power cut costs no acknowledged write
    Always,
    /// Once a second, which is quicker, but a power cut of all hosts may cost a second or two of writes
    Everysec,
}

impl AppendFsync {
    /// The choice of a folder that states none: the default up to release 0.5.
    fn unstated() -> AppendFsync {
        AppendFsync::Everysec
    }

    fn is_unstated(&self) -> bool {
        *self == AppendFsync::unstated()
    }
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Blueprint {
    /// Under Sentinels, the first host has the first master, and witnesses come last.
    pub hosts: Vec<Host>,
    /// The ports of a host's nodes. A host with fewer nodes has the first ones.
    pub ports: Vec<u16>,
    pub down_after_ms: u64,
    /// The first of a host's ports for HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_port: Option<u16>,
    /// The limit of each node, in bytes.
    pub maxmemory: Option<u64>,
    /// Whether this is a cache. The nodes' files show that, so it is not stored.
    #[serde(skip)]
    pub is_cache: bool,
    /// The zones of the hosts that have one, by the hosts' names. The members' files show them too.
    #[serde(skip)]
    pub zones: BTreeMap<String, String>,
    /// Whether the nodes have `min-sync-zones 2`.
    #[serde(skip)]
    pub needs_two_zones: bool,
    #[serde(skip)]
    pub sites: Sites,
    /// An earlier group has the same Sentinels and agents, and has chosen their ports for HTTP.
    #[serde(skip)]
    pub borrows_sentinels: bool,
    pub appendonly: bool,
    #[serde(default = "AppendFsync::unstated", skip_serializing_if = "AppendFsync::is_unstated")]
    pub appendfsync: AppendFsync,
    /// The folder in which each node has a folder for its data, unless they are where the units put them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub io_threads: Option<u32>,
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
    /// The replicas with which each master begins. Without this choice, each host begins with one master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<usize>,
}

#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    /// The host as the operator named it, which is also the name of its folder.
    pub name: String,
    pub address: IpAddr,
    /// The number of its nodes, if it has fewer than there are ports. A *witness* has none, and only a Sentinel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<usize>,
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
    /// The prefix length of its network, if the operator has given it.
    pub prefix: Option<u32>,
    /// Without this choice, each agent takes the interface whose network contains the address.
    #[serde(default, serialize_with = "write_interface", deserialize_with = "read_interface")]
    pub interface: Option<String>,
}

/// The word for no choice of an interface. It is stored too, since earlier versions read no file without an interface.
pub const ANY_INTERFACE: &str = "auto";

fn write_interface<S: Serializer>(name: &Option<String>, to: S) -> std::result::Result<S::Ok, S::Error> {
    to.serialize_str(name.as_deref().unwrap_or(ANY_INTERFACE))
}

fn read_interface<'de, D: Deserializer<'de>>(from: D) -> std::result::Result<Option<String>, D::Error> {
    let name = String::deserialize(from)?;
    Ok((name != ANY_INTERFACE).then_some(name))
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
    hex::encode(rand::random::<[u8; 32]>())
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

    /// The virtual IP, if this host has an agent for it.
    pub fn virtual_ip_of(&self, host: &Host) -> Option<&VirtualIp> {
        if host.is_witness() { None } else { self.virtual_ip_at(host) }
    }

    /// The hosts that have nodes.
    pub fn data_hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| !host.is_witness())
    }

    /// The hosts that take a backup every night. Each backup has all data, so a few hosts are enough.
    pub fn backup_hosts(&self) -> impl Iterator<Item = &Host> {
        self.data_hosts().take(if self.is_cache { 0 } else { BACKUP_HOSTS })
    }

    /// The ports of a host's nodes.
    pub fn ports_of(&self, host: &Host) -> &[u16] {
        host.nodes.and_then(|count| self.ports.get(..count)).unwrap_or(&self.ports)
    }

    /// Whether the nodes have the health checks by which HAProxy finds their one master.
    pub fn suits_haproxy(&self) -> bool {
        self.sentinels.is_some() && self.http_port.is_some()
    }

    pub fn has_set(&self) -> bool {
        self.sentinels
            .as_ref()
            .map_or(self.cluster.unwrap_or_default().in_sync, |sentinels| sentinels.in_sync)
    }

    /// The time after which a silent host is replaced, if there is a set. A longer failover timeout lengthens it too.
    /// A line between zones may stall for half a second, and a failover then would leave the set in one zone for a moment.
    pub fn silent_host_ms(&self) -> Option<u64> {
        let spans_zones =
            |host| self.hosts_beside(host).any(|other| self.zone_of(other) != self.zone_of(host));
        let has_zones =
            if self.has_sites() { self.hosts.iter().any(spans_zones) } else { !self.zones.is_empty() };
        let least_ms = if has_zones { 800 } else { DOWN_ON_SILENT_HOST_MS };
        self.has_set().then(|| (self.down_after_ms / 10).max(least_ms))
    }

    /// The value of `down-on-refused`, unless the default is right. That is on with an in-sync set, and otherwise off.
    pub fn refused_ms(&self) -> Option<u64> {
        let is_on = match &self.sentinels {
            Some(sentinels) => sentinels.down_on_refused,
            None => self.cluster.unwrap_or_default().down_on_refused,
        };
        (is_on != self.has_set()).then_some(if is_on { DOWN_ON_REFUSED_MS } else { 0 })
    }

    pub fn is_one_shard(&self) -> bool {
        self.cluster.is_some_and(|cluster| cluster.one_shard)
    }

    /// The ports at which `redoubtctl` asks for the members. Every node of a cluster is named, so that `status` notices one
    /// that returns after it was given up.
    pub fn entry_ports(&self, host: &Host) -> Vec<u16> {
        self.sentinels.as_ref().map_or(self.ports_of(host).to_vec(), |sentinels| vec![sentinels.port])
    }

    /// The ports on which the other hosts talk to this one.
    pub fn member_ports(&self, host: &Host) -> Vec<u16> {
        let nodes = self.ports_of(host);
        let buses = nodes.iter().filter_map(|port| port.checked_add(BUS_OFFSET)).collect();
        [nodes.to_vec(), self.sentinels.as_ref().map_or(buses, |sentinels| vec![sentinels.port])].concat()
    }

    /// The nodes for `cluster create`, and the replicas of each master at its own site.
    pub fn first_cluster(&self) -> (Vec<String>, usize) {
        let nodes = Vec::from_iter(
            self.hosts.iter().flat_map(|host| self.ports_of(host).iter().map(|port| host.at(*port))),
        );
        let copies = if self.is_one_shard() { self.serving_nodes() } else { self.ports.len() };
        (nodes, self.replicas().unwrap_or(copies - 1))
    }

    /// The replicas of each of a cluster's masters, if the operator has chosen their number.
    pub fn replicas(&self) -> Option<usize> {
        self.cluster?.replicas
    }

    /// The number of programs on a host that has all.
    fn programs(&self) -> usize {
        let shared = usize::from(self.sentinels.is_some()) + usize::from(self.virtual_ip().is_some());
        self.ports.len() + if self.borrows_sentinels { 0 } else { shared }
    }

    /// The ports for HTTP: those of the nodes, then the Sentinel's, then the agent's.
    pub fn all_http_ports(&self) -> impl Iterator<Item = u16> {
        self.http_port.into_iter().flat_map(|first| first..=u16::MAX).take(self.programs())
    }

    /// The ports for HTTP of the programs that this host has. A program has the same one on all hosts.
    pub fn http_ports(&self, host: &Host) -> impl Iterator<Item = u16> {
        let lacking = self.ports.len() - self.ports_of(host).len();
        let (first, count) = if host.is_witness() { (lacking, 1) } else { (0, self.programs() - lacking) };
        self.all_http_ports().skip(first).take(count)
    }

    /// The blueprint without the hosts that are `gone`, and with the `new` ones after the others of their kind.
    pub fn with_hosts(mut self, new: &[Host], gone: &[String]) -> Result<Blueprint> {
        // A run that was interrupted has made the change already.
        let is_repeated = new.iter().all(|host| self.hosts.contains(host));
        for name in gone {
            match self.hosts.iter().position(|host| host.is_called(name)) {
                Some(at) if self.hosts[at].is_witness() && !new.iter().any(Host::is_witness) => {
                    return Err(format!(
                        "{name} is a witness, so write --witness before its successor. For a host with data instead, leave \
                         --replaces out, and then run `deploy --remove {name}`."
                    ));
                }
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
        if self.data_hosts().next().is_none() {
            return Err("No earlier host with data would be left to join. Replace one at a time. For a new deployment, use --mode.".into());
        }
        self.hosts.extend_from_slice(new);
        self.hosts.sort_by_key(Host::is_witness);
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
            None if self.hosts.iter().any(Host::is_witness) => {
                return Err(
                    "--witness concerns Sentinels, and a cluster has none. Name that host without it.".into(),
                );
            }
            None if ports.len() < 2 && !self.is_one_shard() && self.replicas().is_none() => {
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
        if self.http_port.is_some() && self.all_http_ports().count() < self.programs() {
            return Err("Each program of a host needs a port from --http-port on. Choose a lower one.".into());
        }
        let mut seen = BTreeSet::new();
        if let Some(port) = ports.into_iter().chain(self.all_http_ports()).find(|port| !seen.insert(*port)) {
            return Err(format!("Port {port} would be used twice on each host. Choose another."));
        }
        for host in &self.hosts {
            let beside = Vec::from_iter(self.hosts_beside(host).cloned());
            self.virtual_ip_at(host).map_or(Ok(()), |virtual_ip| virtual_ip.check(&beside))?;
        }
        Ok(())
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
                "A failover needs a majority of the hosts, so name {FEWEST_HOSTS} or more. Under Sentinels, the third can be a \
                 small --witness. To try Redoubt on one machine, run `redoubt-lab demo`."
            )),
            _ if self.data_hosts().count() < 2 => {
                Err("A failover needs a second host with the data, and a witness has none. Name two or more hosts without --witness.".into())
            }
            _ => Ok(()),
        }
    }
}

impl Host {
    pub fn new(name: impl Into<String>, address: IpAddr) -> Host {
        Host { name: name.into(), address, nodes: None }
    }

    pub fn is_witness(&self) -> bool {
        self.nodes == Some(0)
    }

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

pub(super) fn is_unicast(address: IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && address != IpAddr::from([255; 4])
}
