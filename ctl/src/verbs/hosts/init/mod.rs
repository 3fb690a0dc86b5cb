//! `init`: the files of each host of a new deployment, or of one more host. It contacts nobody.
//!
//! The command line becomes a [`Blueprint`], from which `texts` derives every host's files. The blueprint stays in the
//! folder, so that `--join` can give a later host the same settings and secrets.

#[cfg(test)]
pub mod tests;

use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use clap::value_parser;
use redoubt_admin::terminal::{joined, shell_word};
use redoubt_wire::directives::{memory, memory_text};
use serde_json::json;

use crate::ctl::Ctl;
use crate::folder::blueprint::{self, AppendFsync, Blueprint, Host, Mode, Passwords, Sentinels, VirtualIp};
use crate::folder::{self, Folder, Result, USUAL_FOLDER, files, new_authority, texts};

const NODE_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
/// The share of a host's memory, in percent, for the data. The rest is for buffers, the allocator and the system.
const DATA_SHARE: u64 = 60;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  redoubtctl init --mode sentinel --vip 10.0.0.100/24 10.0.0.1 10.0.0.2 10.0.0.3
  redoubtctl init --mode cluster --memory 16gb db1 db2 db3
  redoubtctl init --join redoubt-hosts --replaces 10.0.0.2 10.0.0.4")]
pub struct Arguments {
    /// The address at which clients and the other hosts reach each host, or a name that leads to it
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    /// Write the files of further hosts for the deployment that was made in this folder
    #[arg(long, value_name = "FOLDER", conflicts_with = "Choices")]
    join: Option<PathBuf>,
    /// With --join: a host that is gone or shall go, which the next `deploy` removes
    #[arg(long, value_name = "HOST", requires = "join", conflicts_with = "Choices")]
    replaces: Vec<String>,
    #[command(flatten)]
    choices: Choices,
}

// The choices for a new deployment.
#[derive(Debug, clap::Args)]
struct Choices {
    /// What replaces a master that fails
    #[arg(long, required_unless_present = "join")]
    mode: Option<Mode>,
    /// The folder to write, which must be new or empty
    #[arg(long, value_name = "FOLDER", default_value = USUAL_FOLDER)]
    out: PathBuf,
    /// An unused address of the hosts' network, which then follows the master
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    vip: Option<String>,
    /// The hosts' interface for that address [default: this machine's if it is a HOST, or else eth0]
    #[arg(long, value_name = "NAME", requires = "vip")]
    interface: Option<String>,
    /// The name by which clients ask the Sentinels for the master [default: mymaster]
    #[arg(long, value_name = "NAME")]
    master_name: Option<String>,
    /// The memory of each host, of which the data may take 60% [default: this machine's]
    #[arg(long, value_name = "SIZE", conflicts_with = "no_maxmemory")]
    memory: Option<String>,
    /// The port of a node on each host; in a cluster, repeat it for each copy of the data [default: 6379, and in a
    /// cluster 6380]
    #[arg(long = "port", value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    ports: Vec<u16>,
    /// Begin a cluster with one master and a node on each host. It fails over without Sentinels, and can grow later
    #[arg(long, conflicts_with = "no_in_sync")]
    one_shard: bool,
    /// The port of the Sentinels [default: 26379]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    sentinel_port: Option<u16>,
    /// A master that is silent for this long is replaced
    #[arg(long = "down-after", value_name = "TIME", default_value = "3s", value_parser = down_after)]
    down_after_ms: u64,
    /// Serve metrics and health checks: the first node on this port, such as 9121, and each further program of a host
    /// on the next one
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// When a node flushes its append-only file to the disk [default: everysec]
    #[arg(long, value_name = "WHEN", conflicts_with = "no_appendonly")]
    appendfsync: Option<AppendFsync>,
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
    no_maxmemory: bool,
    /// Replicate asynchronously, so that a failover may lose the latest writes
    #[arg(long)]
    no_in_sync: bool,
    /// Wait the whole --down-after for a master whose process has ended
    #[arg(long)]
    no_down_on_refused: bool,
}

fn down_after(word: &str) -> Result<u64> {
    let ms = redoubt_admin::span::timeout(word).ok().filter(|ms| (1000..=3_600_000).contains(ms));
    ms.ok_or_else(|| "write a number with ms, s or m, from 1s to 60m".into())
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let hosts = args.hosts.iter().map(|name| resolve(name)).collect::<Result<Vec<Host>>>()?;
    let is_new = args.join.is_none();
    let out = args.join.as_ref().unwrap_or(&args.choices.out);
    let mut folder = match is_new {
        true => Folder::new(out, args.choices.blueprint(hosts.clone())?),
        false => Folder::read(out)?,
    };
    let mut gone = Vec::from_iter(folder.blueprint.hosts.iter().map(|host| host.address));
    if !is_new {
        folder.blueprint = folder.blueprint.with_hosts(&hosts, &args.replaces)?;
    }
    let blueprint = folder.blueprint.clone();
    gone.retain(|address| blueprint.hosts.iter().all(|host| host.address != *address));
    blueprint.check()?;
    let authority = blueprint.tls.then(|| if is_new { new_authority() } else { folder::read_authority(out) });
    let authority = authority.transpose()?;
    if is_new {
        folder::demand_unused(out)?;
        if let Some(authority) = &authority {
            folder.shared.extend(files::of_authority(&blueprint, authority)?);
        }
        if let Some(passwords) = &blueprint.passwords {
            folder
                .shared
                .insert(format!("{}/password", files::APPLICATION), format!("{}\n", passwords.application));
        }
    }
    let mut added = Vec::new();
    for host in &hosts {
        folder::demand_unused(&out.join(&host.name))?;
        let mut own = texts::of_host(&blueprint, host, !is_new);
        if let Some(authority) = &authority {
            own.extend(files::certificates(&blueprint, host, authority)?);
        }
        folder.pass_settings_on(&mut own);
        added.push((host.name.clone(), own));
    }
    folder.hosts.extend(added);
    if is_new {
        folder.raise_revision();
    }
    folder.list_members(if is_new { &[] } else { &hosts }, false)?;
    let all = folder.changes()?;
    describe(ctl, &blueprint, &hosts);
    ctl.out.record("folder", out.to_string_lossy());
    ctl.out.record("files", Vec::from_iter(all.keys()));
    ctl.out.record("dry_run", ctl.dry_run);
    if ctl.dry_run {
        all.keys().for_each(|name| ctl.out.say(format_args!("  {}", out.join(name).display())));
    }
    if ctl.stops_here() {
        return Ok(());
    }
    folder.save()?;
    if is_new {
        folder.begin_record()?;
    }
    let shown = out.display();
    ctl.out.say(format_args!(
        "[OK] The files are in {shown}. Keep it, and keep it secret: later hosts are made from it."
    ));
    let application = out.join(files::APPLICATION).display().to_string();
    ctl.out.say(match is_new {
        true => format!("What applications need is in {application}, with a file for each common library."),
        false => format!("Copy the files of {application} to your applications again: they list the hosts."),
    });
    ctl.out.say(format_args!(
        "\nThis sets the hosts up over ssh:\n\n    {} --packages target/debian",
        folder.deploy_command()
    ));
    print_commands(ctl, &blueprint, &hosts, &gone, out, is_new);
    Ok(())
}

impl Choices {
    fn blueprint(&self, hosts: Vec<Host>) -> Result<Blueprint> {
        let is_cluster = self.mode == Some(Mode::Cluster);
        let of_sentinels = [
            ("--vip", self.vip.is_some()),
            ("--master-name", self.master_name.is_some()),
            ("--sentinel-port", self.sentinel_port.is_some()),
            ("--no-strict-trust", self.no_strict_trust),
        ];
        if let Some((flag, _)) = of_sentinels.iter().find(|(_, is_given)| *is_given && is_cluster) {
            return Err(format!("{flag} concerns Sentinels, and a cluster has none. Leave it out."));
        }
        if self.one_shard && !is_cluster {
            return Err("--one-shard concerns a cluster. Add --mode cluster, or leave it out.".into());
        }
        let ports = match (&self.ports[..], is_cluster && !self.one_shard) {
            ([], false) => vec![NODE_PORT],
            ([], true) => vec![NODE_PORT, NODE_PORT + 1],
            (ports, _) => ports.to_vec(),
        };
        let maxmemory = (!self.no_maxmemory).then(|| self.maxmemory(ports.len())).transpose()?;
        let interface = || self.interface.clone().or_else(|| own_interface(&hosts)).unwrap_or("eth0".into());
        let virtual_ip = self.vip.as_deref().map(|text| VirtualIp::parse(text, interface())).transpose()?;
        let sentinels = (!is_cluster).then(|| Sentinels {
            port: self.sentinel_port.unwrap_or(SENTINEL_PORT),
            master_name: self.master_name.clone().unwrap_or("mymaster".into()),
            trust_secret: (!self.no_strict_trust).then(blueprint::secret),
            in_sync: !self.no_in_sync,
            down_on_refused: !self.no_down_on_refused,
            virtual_ip,
        });
        Ok(Blueprint {
            hosts,
            ports,
            down_after_ms: self.down_after_ms,
            http_port: self.http_port,
            maxmemory,
            appendonly: !self.no_appendonly,
            appendfsync: self.appendfsync.unwrap_or_default(),
            tls: !self.no_tls,
            passwords: (!self.no_passwords).then(Passwords::random),
            sentinels,
            cluster: is_cluster.then_some(blueprint::Cluster {
                in_sync: !self.no_in_sync,
                down_on_refused: !self.no_down_on_refused,
                one_shard: self.one_shard,
            }),
        })
    }

    /// The limit of each of a host's nodes, in whole megabytes.
    fn maxmemory(&self, nodes: usize) -> Result<u64> {
        let bytes = match &self.memory {
            Some(text) => memory(text.as_bytes()).ok_or_else(|| {
                format!("--memory {text} is no size. Write a whole number and a unit, such as 8gb.")
            })?,
            None => own_memory()
                .ok_or("This machine's memory is unknown. Pass that of the hosts with --memory.")?,
        };
        match (bytes / 100 * DATA_SHARE / nodes as u64) >> 20 {
            ..32 => Err(format!(
                "{bytes} bytes are too little for a host. Pass --memory with a unit, such as 8gb."
            )),
            megabytes => Ok(megabytes << 20),
        }
    }
}

/// Looks a name up once. The files hold addresses only, so that no failover depends on a name server.
fn resolve(name: &str) -> Result<Host> {
    if let Ok(address) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(Host { name: address.to_string(), address: address.to_canonical() });
    }
    if !blueprint::is_plain_name(name) || name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Err(format!("{name:?} is neither an address nor a host's name. Ports go behind --port."));
    }
    let found =
        (name, 0).to_socket_addrs().map_err(|error| format!("{name}: {error}. Name it by its address."))?;
    let address = found.map(|socket| socket.ip()).min_by_key(IpAddr::is_ipv6);
    Ok(Host { name: name.into(), address: address.ok_or_else(|| format!("{name} has no address."))? })
}

fn own_memory() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.trim_end_matches("kB").trim().parse::<u64>().ok()? << 10)
}

/// The interface of this machine that has the address of one of the hosts.
fn own_interface(hosts: &[Host]) -> Option<String> {
    nix::ifaddrs::getifaddrs().ok()?.find_map(|interface| {
        let socket = interface.address?;
        let v4 = socket.as_sockaddr_in().map(|socket| IpAddr::from(socket.ip()));
        let address = v4.or_else(|| Some(socket.as_sockaddr_in6()?.ip().into()))?;
        hosts.iter().any(|host| host.address == address).then_some(interface.interface_name)
    })
}

/// Prints what was chosen, and above all what was assumed.
fn describe(ctl: &Ctl, blueprint: &Blueprint, hosts: &[Host]) {
    let (out, ports) = (&ctl.out, joined(&blueprint.ports, " and "));
    out.say(format_args!(">>> Files for {}", joined(hosts, ", ")));
    match &blueprint.sentinels {
        Some(sentinels) => {
            out.say(format_args!(
                "Each host runs a node on port {ports}, and a Sentinel on {}.",
                sentinels.port
            ));
        }
        None => out.say(format_args!("Each host runs cluster nodes on the ports {ports}.")),
    }
    if blueprint.http_port.is_some() {
        let ports = joined(blueprint.http_ports(), ", ");
        out.say(format_args!(
            "Metrics and health checks are on the ports {ports}, without a password or TLS."
        ));
    }
    if let Some(limit) = blueprint.maxmemory {
        out.say(format_args!("Each node may hold {} of data (--memory).", memory_text(limit)));
    }
    if let Some(VirtualIp { address, interface, .. }) = blueprint.virtual_ip() {
        out.say(format_args!("The master's host has {address} on {interface} (--interface)."));
    }
    match (blueprint.tls, &blueprint.passwords, &blueprint.sentinels) {
        (false, None, _) => {
            out.say("*** Whoever reaches these ports has all rights. Close them with a firewall.")
        }
        (true, None, _) => out.say(
            "*** Without passwords, the application's certificate has all rights, as an administrator has.",
        ),
        (false, _, None) => out.say(
            "*** Whoever reaches the bus, 10000 above each port, is a member. Close it with a firewall.",
        ),
        _ => {}
    }
}

fn print_commands(
    ctl: &Ctl,
    blueprint: &Blueprint,
    hosts: &[Host],
    gone: &[IpAddr],
    out: &Path,
    is_new: bool,
) {
    let copy = |host: &Host| {
        let from = shell_word(&out.join(&host.name).to_string_lossy());
        // scp takes a path with a colon before its first slash for another host's.
        let here = if from.starts_with('-') || out.to_string_lossy().contains(':') && out.is_relative() {
            "./"
        } else {
            ""
        };
        let to = if host.name.contains(':') { format!("[{}]", host.name) } else { host.name.clone() };
        format!("scp -r {here}{from}/* {}:/etc/redoubt/", shell_word(&format!("root@{to}")))
    };
    let copies: Vec<String> = hosts.iter().map(copy).collect();
    let mut units: Vec<String> = blueprint.ports.iter().map(|port| format!("redoubt-node@{port}")).collect();
    units.extend(blueprint.virtual_ip().map(|_| "redoubt-vip-agent".into()));
    units.extend(blueprint.sentinels.as_ref().map(|_| "redoubt-sentinel".into()));
    let starts = vec![
        "sudo systemd-tmpfiles --create".into(),
        format!("sudo systemctl enable --now {}", units.join(" ")),
    ];
    let mut last: Vec<String> = Vec::new();
    if !gone.is_empty() {
        last.push(format!("sudo redoubtctl remove {}", joined(gone, ",")));
    }
    if !is_new {
        last.extend(hosts.iter().map(|host| format!("sudo redoubtctl add {}", host.address)));
    } else if blueprint.sentinels.is_none() {
        let (nodes, replicas) = blueprint.first_cluster();
        let nodes = nodes.iter().map(|node| shell_word(node));
        last.push(format!(
            "sudo redoubtctl cluster create {} --replicas {replicas} --yes",
            joined(nodes, " ")
        ));
    }
    last.push("sudo redoubtctl status --strict".into());
    ctl.out.record("commands", json!({"here": copies, "on_each_host": starts, "at_last": last}));
    let at_last = if is_new { "Then on any one host" } else { "Then on a host that is a member already" };
    for (heading, commands) in [
        ("Or do it by hand. On this machine, once Redoubt is installed on the hosts", copies),
        ("On each of these hosts", starts),
        (at_last, last),
    ] {
        ctl.out.say(format_args!("\n{heading}:\n"));
        commands.iter().for_each(|command| ctl.out.say(format_args!("    {command}")));
    }
    if is_new {
        ctl.out
            .say("\nThe members need up to 15 seconds to find each other. Until then `status` has findings.");
    }
}
