//! The options of a new deployment, and the blueprint that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::value_parser;
use redoubt_admin::deployment::Site;
use redoubt_wire::directives::memory;

use crate::folder::blueprint::{self, AppendFsync, Blueprint, Host, Mode, Passwords, Sentinels, VirtualIp};
use crate::folder::sites::Sites;
use crate::folder::{Result, USUAL_FOLDER, certificates, volume};

const CONNECTING: &str = "How clients connect";
/// The value of an option that takes something away.
const NONE: &str = "none";
pub const NODE_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
/// The share of a host's memory, in percent, for the data. The rest is for buffers, the allocator and the system.
pub const DATA_SHARE: u64 = 60;
const CHOOSE_ZONES: &str = "Choose what a master does while it reaches no replica in another zone. With --min-sync-zones 2 it \
    refuses writes, so the loss of a zone costs none, but can stop them. With --min-sync-zones 1 it goes on, and the loss of its \
    zone then costs those writes. Only one site with three zones for each shard needs no choice (docs/zones.md).";

// The choices for a new deployment.
#[derive(Debug, clap::Args)]
pub struct Choices {
    /// What replaces a master that fails
    #[arg(long, required_unless_present_any = ["join", "change"])]
    pub mode: Option<Mode>,
    /// The folder to write, which must be new or empty
    #[arg(long, value_name = "FOLDER", default_value = USUAL_FOLDER)]
    pub out: PathBuf,
    /// The name by which clients ask the Sentinels for the master [default: mymaster]
    #[arg(long, value_name = "NAME")]
    master_name: Option<String>,
    /// The port of a node on each host; in a cluster, repeat it for each copy of the data. With --shards or --replicas,
    /// the first of a host's ports is enough [default: 6379, and in a cluster the next ones]
    #[arg(long = "port", value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    ports: Vec<u16>,
    /// Begin a cluster with one master and a node on each host. It fails over without Sentinels, and can grow later
    #[arg(long, conflicts_with = "no_in_sync")]
    one_shard: bool,
    /// The number of a cluster's masters, each of which runs commands on one core [default: one for each host]
    #[arg(long, value_name = "COUNT", conflicts_with = "one_shard", value_parser = value_parser!(u16).range(1..=500))]
    shards: Option<u16>,
    /// The number of replicas of each of those masters, all on different hosts [default: 1, and 2 with three zones]
    #[arg(long, value_name = "COUNT", conflicts_with = "one_shard", value_parser = value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    /// The threads with which each node reads, writes and encrypts; at most a host's cores divided by its nodes [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..=128))]
    io_threads: Option<u32>,
    /// The folder on each host in which its nodes keep their data, such as one on a volume [default: /var/lib/redoubt]
    #[arg(long, value_name = "FOLDER", value_parser = data_dir)]
    data_dir: Option<String>,
    /// The port of the Sentinels [default: 26379]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub sentinel_port: Option<u16>,
    /// A master that hangs for this long is replaced. A dead host gets a tenth of it, and at least 300ms, or 800ms with zones
    #[arg(long = "down-after", value_name = "TIME", default_value = "3s", value_parser = down_after)]
    down_after_ms: u64,
    /// When a node flushes its append-only file to the disk [default: always]
    #[arg(long, value_name = "WHEN", conflicts_with = "no_appendonly")]
    appendfsync: Option<AppendFsync>,
    /// With 2, refuse a write rather than acknowledge it in one zone only. With 1, go on in one zone [default: 2 if each
    /// shard is in three zones; with two zones you have to choose]
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["no_in_sync", "cache"], value_parser = value_parser!(u32).range(1..=2))]
    min_sync_zones: Option<u32>,
    /// The certificate of your own authority, as PEM. Each host then gets a request, which you have that authority sign
    #[arg(long, value_name = "FILE", conflicts_with_all = ["no_tls", "no_passwords"])]
    pub authority: Option<PathBuf>,
    /// Ask for no passwords
    #[arg(long)]
    no_passwords: bool,
    /// Encrypt nothing, and make no certificates
    #[arg(long)]
    no_tls: bool,
    /// Count Sentinels that have not proved themselves
    #[arg(long)]
    no_strict_trust: bool,
    /// Keep snapshots only, and no append-only file
    #[arg(long)]
    no_appendonly: bool,
    /// Leave the memory unlimited, and the backlog at its default
    #[arg(long)]
    pub no_maxmemory: bool,
    /// Replicate asynchronously, so that a failover may lose the latest writes
    #[arg(long)]
    no_in_sync: bool,
    /// Wait the whole --down-after for a master whose process has ended
    #[arg(long)]
    no_down_on_refused: bool,
}

// The choices that `--change` takes too. Most are of how clients reach the deployment.
#[derive(Debug, clap::Args)]
pub struct Entrance {
    /// The memory of each host, or a group's share of it, of which the data may take 60% [default: this machine's]
    #[arg(long, value_name = "SIZE", conflicts_with = "no_maxmemory")]
    pub memory: Option<String>,
    /// Serve metrics and health checks: the first node on this port, such as 9121, and each further program of a host
    /// on the next one. With none, serve none
    #[arg(long, value_name = "PORT", value_parser = port_or_none)]
    pub http_port: Option<PortOrNone>,
    /// Keep every write for a week, in a folder that all hosts mount, in s3://BUCKET/PREFIX?region=NAME, or with
    /// ?endpoint=URL at another provider. A bucket's keys come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long, value_name = "URL")]
    pub archive: Option<String>,
    /// Make a cache: it evicts keys, keeps none on disk, and comes back by itself after a loss, empty if need be
    // `--change` takes this option only to say what to do instead.
    #[arg(long, conflicts_with_all = ["no_maxmemory", "appendfsync"])]
    pub cache: bool,
    /// For applications that send no user name, or cannot log in to Sentinels: the application's password alone logs
    /// in, and Sentinels name the master without a login
    #[arg(long, help_heading = CONNECTING)]
    pub simple_login: bool,
    /// An unused address of a network that all hosts with data are in, which then follows the master. With none,
    /// there is no virtual IP
    #[arg(long, value_name = "ADDRESS/PREFIX", help_heading = CONNECTING)]
    vip: Option<String>,
    /// The hosts' interface for that address. With auto, each host takes the one whose network contains it [default: auto,
    /// and with --change what each host has]
    #[arg(long, value_name = "NAME", requires = "vip", help_heading = CONNECTING)]
    pub interface: Option<String>,
    /// For a network that allows no virtual IP: write application/haproxy.cfg, and turn on the health checks that it needs
    #[arg(long, help_heading = CONNECTING)]
    pub haproxy: bool,
    /// A further DNS name or address for all certificates, by which clients reach the virtual IP or HAProxy
    #[arg(long = "dns-name", value_name = "NAME", value_delimiter = ',', value_parser = certificates::name)]
    #[arg(conflicts_with = "no_tls", help_heading = CONNECTING)]
    pub names: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct PortOrNone(pub Option<u16>);

fn port_or_none(word: &str) -> Result<PortOrNone> {
    match word.parse() {
        Ok(port @ 1..) => Ok(PortOrNone(Some(port))),
        _ if word == NONE => Ok(PortOrNone(None)),
        _ => Err("write a port from 1 to 65535, or none".into()),
    }
}

impl Entrance {
    /// The limit of each of a host's nodes, in whole megabytes.
    pub fn maxmemory(&self, nodes: usize) -> Result<u64> {
        let bytes = match &self.memory {
            Some(text) => memory(text.as_bytes()).ok_or_else(|| {
                format!("--memory {text} is no size. Write a whole number and a unit, such as 8gb.")
            })?,
            None => own_memory()
                .ok_or("This machine's memory is unknown. Pass that of the hosts with --memory.")?,
        };
        match (bytes / 100 * DATA_SHARE / nodes as u64) >> 20 {
            ..32 if bytes >> 20 > 0 && nodes > 1 => Err(format!(
                "{} MiB are too little for a host with {nodes} nodes, which need {} MiB. Choose fewer --shards, or more hosts.",
                bytes >> 20,
                (32 * 100 * nodes as u64).div_ceil(DATA_SHARE) + 1
            )),
            ..32 => Err(format!(
                "{bytes} bytes are too little for a host. Pass --memory with a unit, such as 8gb."
            )),
            megabytes => Ok(megabytes << 20),
        }
    }

    pub fn drops_virtual_ip(&self) -> bool {
        self.vip.as_deref() == Some(NONE)
    }

    pub fn virtual_ip(&self) -> Result<Option<VirtualIp>> {
        if self.drops_virtual_ip() && self.interface.is_some() {
            return Err(
                "--interface concerns a virtual IP, and --vip none asks for none. Leave it out.".into()
            );
        } else if self.drops_virtual_ip() {
            return Ok(None);
        }
        let interface = self.interface.clone().filter(|name| name != blueprint::ANY_INTERFACE);
        self.vip.as_deref().map(|text| VirtualIp::parse(text, interface)).transpose()
    }
}

pub fn data_dir(word: &str) -> Result<String> {
    let folder = word.trim_end_matches('/');
    if !folder.starts_with('/') {
        return Err("write a whole path, such as /data/redoubt".into());
    }
    volume::drop_in(folder).map_err(|why| format!("{why}, so choose a path such as /data/redoubt"))?;
    Ok(folder.into())
}

fn down_after(word: &str) -> Result<u64> {
    let ms = redoubt_admin::span::timeout(word).ok().filter(|ms| (1000..=3_600_000).contains(ms));
    ms.ok_or_else(|| "write a number with ms, s or m, from 1s to 60m".into())
}

impl Choices {
    pub fn blueprint(
        &self,
        mut hosts: Vec<Host>,
        zones: BTreeMap<String, String>,
        serving: Site,
        entrance: &Entrance,
        first_port: u16,
    ) -> Result<Blueprint> {
        let stands_by =
            |host: &Host| zones.get(&host.name).is_some_and(|zone| serving.leaves_out(Site::of_zone(zone)));
        // The first host has the first master.
        hosts.sort_by_key(|host| (host.is_witness(), stands_by(host)));
        if let Some(host) = hosts.iter().find(|host| !zones.is_empty() && !zones.contains_key(&host.name)) {
            return Err(format!("Other hosts have a zone, and {host} has none. Write {}=ZONE.", host.name));
        }
        let is_cluster = self.mode == Some(Mode::Cluster);
        let of_sentinels = [
            ("--vip", entrance.vip.is_some()),
            ("--witness", hosts.iter().any(Host::is_witness)),
            ("--master-name", self.master_name.is_some()),
            ("--sentinel-port", self.sentinel_port.is_some()),
            ("--no-strict-trust", self.no_strict_trust),
        ];
        if let Some((flag, _)) = of_sentinels.iter().find(|(_, is_given)| *is_given && is_cluster) {
            return Err(format!("{flag} concerns Sentinels, and a cluster has none. Leave it out."));
        }
        let of_clusters = [
            ("--one-shard", self.one_shard),
            ("--shards", self.shards.is_some()),
            ("--replicas", self.replicas.is_some()),
        ];
        if let Some((flag, _)) = of_clusters.iter().find(|(_, is_given)| *is_given && !is_cluster) {
            return Err(format!("{flag} concerns a cluster. Add --mode cluster, or leave it out."));
        }
        if entrance.cache && self.one_shard {
            return Err("--one-shard fails over only with an in-sync set, and a cache has none. For a cache with one master, use --mode sentinel.".into());
        }
        let in_sync = !self.no_in_sync && !entrance.cache;
        let serving_hosts = hosts.iter().filter(|host| !host.is_witness() && !stands_by(host));
        let data_zones = BTreeSet::from_iter(serving_hosts.filter_map(|host| zones.get(&host.name))).len();
        // Only a shard with a node in each of three zones takes writes in two after the loss of one.
        let fills_zones = is_cluster
            && in_sync
            && data_zones >= 3
            && !self.one_shard
            && self.ports.len() < 2
            && self.min_sync_zones != Some(1);
        let has_shape = self.shards.is_some() || self.replicas.is_some() || fills_zones;
        let replicas = self.replicas.map_or(if fills_zones { 2 } else { 1 }, usize::from);
        let ports = match (&self.ports[..], is_cluster && !self.one_shard) {
            _ if has_shape => {
                let serving = hosts.iter().filter(|host| !stands_by(host)).count();
                self.deal_nodes(&mut hosts, serving, &zones, replicas, in_sync, first_port)?
            }
            ([], false) => vec![first_port],
            ([], true) => vec![first_port, first_port.saturating_add(1)],
            (ports, _) => ports.to_vec(),
        };
        let maxmemory = (!self.no_maxmemory).then(|| entrance.maxmemory(ports.len())).transpose()?;
        let virtual_ip = entrance.virtual_ip()?;
        let sentinels = (!is_cluster).then(|| Sentinels {
            port: self.sentinel_port.unwrap_or(SENTINEL_PORT),
            master_name: self.master_name.clone().unwrap_or("mymaster".into()),
            trust_secret: (!self.no_strict_trust).then(blueprint::secret),
            in_sync,
            down_on_refused: !self.no_down_on_refused,
            virtual_ip,
        });
        let mut blueprint = Blueprint {
            hosts,
            ports,
            down_after_ms: self.down_after_ms,
            http_port: entrance.http_port.and_then(|port| port.0),
            maxmemory,
            is_cache: entrance.cache,
            zones,
            needs_two_zones: self.min_sync_zones == Some(2),
            sites: Sites { serving, ..Sites::default() },
            borrows_sentinels: false,
            appendonly: !self.no_appendonly && !entrance.cache,
            appendfsync: self.appendfsync.unwrap_or(AppendFsync::Always),
            data_dir: self.data_dir.clone(),
            io_threads: self.io_threads,
            tls: !self.no_tls,
            passwords: (!self.no_passwords).then(Passwords::random),
            sentinels,
            cluster: is_cluster.then_some(blueprint::Cluster {
                in_sync,
                down_on_refused: !self.no_down_on_refused,
                one_shard: self.one_shard,
                replicas: has_shape.then_some(replicas),
            }),
        };
        if blueprint.needs_two_zones && blueprint.data_zones() < 2 {
            return Err(
                "--min-sync-zones 2 needs hosts with data in two zones. Name each host as HOST=ZONE.".into(),
            );
        }
        if self.min_sync_zones.is_none() && in_sync && data_zones > 1 {
            // A site that stands by may have other zones, and has to take writes after a takeover.
            if !blueprint.has_three_zones_for_each_shard() || blueprint.has_sites() {
                return Err(CHOOSE_ZONES.into());
            }
            blueprint.needs_two_zones = true;
        }
        Ok(blueprint)
    }

    /// Deals the nodes of all shards out to the first `serving` hosts, and as many to the others. Returns the ports of a host that
    /// gets the most.
    fn deal_nodes(
        &self,
        hosts: &mut [Host],
        serving: usize,
        zones: &BTreeMap<String, String>,
        replicas: usize,
        in_sync: bool,
        first_port: u16,
    ) -> Result<Vec<u16>> {
        let shards = self.shards.map_or(serving, usize::from);
        let (first, second) = hosts.split_at_mut(serving);
        for site in [first, second].into_iter().filter(|site| !site.is_empty()) {
            deal_to_site(site, zones, shards, replicas, in_sync)?;
        }
        let most = hosts.iter().filter_map(|host| host.nodes).max().unwrap_or(0);
        hosts.iter_mut().for_each(|host| host.nodes = host.nodes.filter(|count| *count != most));
        let mut ports = match self.ports[..] {
            [] => Vec::from_iter((first_port..=u16::MAX).take(most)),
            [first] => Vec::from_iter((first..=u16::MAX).take(most)),
            _ => self.ports.clone(),
        };
        ports.sort_unstable();
        if ports.len() != most {
            return Err(format!(
                "A host gets up to {most} nodes. Pass --port for each of them, or once with room above it."
            ));
        }
        Ok(ports)
    }
}

/// Gives each host of a site its number of nodes.
fn deal_to_site(
    hosts: &mut [Host],
    zones: &BTreeMap<String, String>,
    shards: usize,
    replicas: usize,
    in_sync: bool,
) -> Result {
    let (count, nodes) = (hosts.len(), shards * (replicas + 1));
    if replicas >= count {
        return Err(format!(
            "--replicas {replicas} needs {} hosts, since two copies on one host are lost together. Lower it, or name more hosts.",
            replicas + 1
        ));
    }
    if nodes < count {
        return Err(format!("{nodes} nodes are too few for {count} hosts. Raise --shards or --replicas."));
    }
    if !in_sync && 2 * shards.div_ceil(count) >= shards {
        return Err(format!(
            "With --cache or --no-in-sync most masters have to outlive a host, and one host would have {} of {shards}. Raise --shards.",
            shards.div_ceil(count)
        ));
    }
    let most = nodes.div_ceil(count);
    // The zones take turns at the hosts that get a node less.
    let zone = |at: usize| zones.get(&hosts[at].name);
    let mut order = Vec::from_iter(0..count);
    order.sort_by_cached_key(|at| (0..*at).filter(|other| zone(*other) == zone(*at)).count());
    for (turn, at) in order.into_iter().rev().enumerate() {
        hosts[at].nodes = Some(most - usize::from(turn < most * count - nodes));
    }
    Ok(())
}

fn own_memory() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.trim_end_matches("kB").trim().parse::<u64>().ok()? << 10)
}
