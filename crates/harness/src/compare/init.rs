//! The deployment that `redoubtctl init` writes, on the hosts of a round.
//!
//! The lab runs the real `init`, copies each host's files as an operator would, and starts the programs as the systemd
//! units do. It moves each absolute path into the host's folders, and keeps all else. In a round with namespaces, files
//! that claim to be only read are mounted read-only.
//!
//! Another system gets the same files, with TLS and passwords. The lab comments out the lines that it refuses, and gives
//! its users all rights, since theirs name commands that only Redoubt has. It keeps its own default for huge pages.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use futures_util::future::try_join_all;
use redoubt_wire::quoting::{quote, split};

use super::disks::files_under;
use super::hosts::{Hosts, ROUND, agent_dir, make_folder, mount, name_of, run_dir};
use super::results::Mode;
use super::round::Order;
use super::scenario::SITES;
use crate::binaries::{self, Binaries, is_ours};
use crate::cluster::{LIMIT, Topology};
use crate::deployment::MASTER_NAME;
use crate::error::{LabError, Result};
use crate::logins::{self, Registered};
use crate::netns::INTERFACE;
use crate::ports::PortLease;
use crate::scratch::Scratch;
use crate::server::{Location, Server, ServerSpec};
use crate::tool::output_of;
use crate::vip::site::{NODE_PORT, SENTINEL_PORT};
use crate::wait;

/// The folder that `init` writes, within the round's.
pub const OUTPUT: &str = "init";
/// The folders of the systemd units, within a host's disk.
pub const CONFIGURATION: &str = "etc/redoubt";
pub const STATE: &str = "var/lib/redoubt";
/// The hosts share one machine, so `init` must not give each of them all its memory. A dataset adds to this.
const HOST_MEMORY_MB: u64 = 1024;
/// The memory for each node of a host that has many.
const NODE_MEMORY_MB: u64 = 200;

/// The servers of a deployment from `init`.
pub(super) struct Installed {
    /// In a cluster, the masters in the order of their slots, then a replica of each, and so on. Under Sentinels, one group
    /// after the other, each in the order of the hosts.
    pub nodes: Vec<Server>,
    pub sentinels: Vec<Server>,
    pub held: Held,
}

/// The resources that have to last as long as the servers.
pub(super) struct Held {
    _logins: Registered,
    _ports: Vec<PortLease>,
}

/// A node or a Sentinel on its host, as systemd would start it.
pub struct Unit {
    pub file: PathBuf,
    /// The working directory.
    pub dir: PathBuf,
    pub place: Location,
}

impl Unit {
    /// Makes the folders of the server whose file and folders are called `name`.
    pub fn prepare(hosts: &Hosts, host: usize, name: &str) -> Result<Unit> {
        let disk = hosts.disk_of(host);
        let (file, dir) =
            (disk.join(CONFIGURATION).join(format!("{name}.conf")), disk.join(STATE).join(name));
        make_folder(&dir)?;
        make_folder(&hosts.run_of(host).join("redoubt").join(name))?;
        let depth = dir.strip_prefix(&hosts.folder).map_or(0, |below| below.iter().count());
        let place = hosts.place_below(&format!("/proc/self/cwd{}", "/..".repeat(depth)), host, 0);
        Ok(Unit { file, dir, place })
    }
}

struct Installer<'a> {
    order: &'a Order,
    hosts: &'a Hosts,
    scratch: &'a Scratch,
    ctl: PathBuf,
    /// Each host's configuration folder. It is opened before it is mounted read-only, so that the lab can still write.
    folders: Vec<File>,
}

/// Writes the files, starts the servers, and creates the cluster if they are one. Sentinels get `further_groups` besides the
/// one of `init`.
pub(super) async fn install(
    order: &Order,
    hosts: &Hosts,
    binaries: &Binaries,
    scratch: &Scratch,
    further_groups: usize,
) -> Result<Installed> {
    let mut installer = Installer { order, hosts, scratch, ctl: order.system.ctl()?, folders: Vec::new() };
    let (_, nodes, sentinels) = order.scenario.size(order.mode);
    let mut leases = Vec::new();
    let mut port = |usual: u16| {
        if hosts.net.is_some() {
            return Ok(usual);
        }
        leases.push(PortLease::take_with_bus()?);
        Ok::<_, LabError>(leases[leases.len() - 1].port())
    };
    let per_host = nodes / hosts.count;
    let node_ports =
        (NODE_PORT..).take(per_host + further_groups).map(&mut port).collect::<Result<Vec<_>>>()?;
    let sentinel_port = (sentinels > 0).then(|| port(SENTINEL_PORT)).transpose()?;
    installer.run_init(&node_ports[..per_host], sentinel_port)?;
    for host in 0..hosts.count {
        node_ports[per_host..]
            .iter()
            .try_for_each(|port| copy_group(&written_for(hosts, host), node_ports[0], *port))?;
        copy_files(hosts, host)?;
    }

    let are_ours = is_ours(&binaries.node) && (sentinels == 0 || is_ours(&binaries.sentinel));
    if sentinels > 0 && !are_ours {
        node_ports.iter().try_for_each(|port| give_roles(hosts, *port))?;
    }
    for folder in (0..hosts.count).map(|host| hosts.disk_of(host).join(CONFIGURATION)) {
        installer.folders.push(File::open(&folder).map_err(LabError::file("open", &folder))?);
        if are_ours && hosts.net.is_some() {
            protect(&folder, node_ports[0])?;
        }
    }

    let on_all_hosts = |port: &u16| Vec::from_iter((0..hosts.count).map(|host| (host, *port)));
    let node_places = Vec::from_iter(node_ports.iter().flat_map(on_all_hosts));
    let sentinel_places = Vec::from_iter(sentinel_port.iter().flat_map(on_all_hosts));
    let [mut node_addrs, sentinel_addrs] = [&node_places, &sentinel_places].map(|places| {
        Vec::from_iter(places.iter().map(|(host, port)| SocketAddr::new(hosts.address(*host), *port)))
    });
    node_addrs.extend(order.scenario.has_virtual_address(order.mode).then_some(hosts.virtual_address()));
    let logins = logins::register(&hosts.folder.join(OUTPUT), &node_addrs, &sentinel_addrs)?;

    let nodes = (1..).zip(node_places).map(|(number, (host, port))| {
        installer.start(format!("node-{number}"), &binaries.node, host, format!("node-{port}"), port)
    });
    let mut nodes = try_join_all(nodes).await?;
    let sentinels = sentinel_places.into_iter().map(|(host, port)| {
        installer.start(format!("sentinel-{}", host + 1), &binaries.sentinel, host, "sentinel".into(), port)
    });
    let sentinels = try_join_all(sentinels).await?;
    if order.mode == Mode::Cluster {
        installer.create_cluster(&nodes, order.scenario.cluster.replicas).await?;
        nodes = in_order_of_shards(nodes).await?;
    }
    Ok(Installed { nodes, sentinels, held: Held { _logins: logins, _ports: leases } })
}

impl Installer<'_> {
    fn run_init(&self, node_ports: &[u16], sentinel_port: Option<u16>) -> Result<()> {
        let Order { scenario, mode, .. } = self.order;
        let mut line =
            format!("init --mode {} --out {OUTPUT} --down-after {}ms", mode.name(), scenario.down_after_ms);
        line.extend(node_ports.iter().map(|port| format!(" --port {port}")));
        line.extend(sentinel_port.map(|port| format!(" --sentinel-port {port} --master-name {MASTER_NAME}")));
        if *mode == Mode::Cluster && scenario.cluster.masters == 1 {
            line += " --one-shard";
        } else if *mode == Mode::Cluster && scenario.cluster.hosts.is_some() {
            line +=
                &format!(" --shards {} --replicas {}", scenario.cluster.masters, scenario.cluster.replicas);
        }
        if scenario.has_virtual_address(*mode) {
            line += &format!(" --vip {}/24", self.hosts.virtual_address().ip());
            // The cards of a second network have another name on each host.
            if !self.hosts.have_two_networks {
                line += &format!(" --interface {INTERFACE}");
            }
        }
        if !scenario.init_words().any(|word| word.starts_with("--memory") || word == "--no-maxmemory") {
            let least_mb = HOST_MEMORY_MB.max(NODE_MEMORY_MB * node_ports.len() as u64);
            // One shard may hold all of a workload's data, so each node of a host needs room for that.
            let recorded = self.order.workload.as_ref().map_or(0, |workload| workload.memory_bytes);
            let bytes = scenario.dataset.bytes() + recorded * node_ports.len() as u64;
            line += &format!(" --memory {}mb", least_mb + 3 * (bytes >> 20));
        }
        line.extend(scenario.standby.then(|| format!(" --serving-site {}", SITES[0])));
        let addresses = (0..self.hosts.count).map(|host| match scenario.zone_of(*mode, host) {
            Some(site) if scenario.standby => format!("{}={}", self.hosts.address(host), SITES[site]),
            Some(zone) => format!("{}=zone-{}", self.hosts.address(host), zone + 1),
            None => self.hosts.address(host).to_string(),
        });
        let mut init = ctl_command(&self.ctl, self.hosts, Path::new("/dev/null"));
        output_of(init.args(line.split(' ')).args(scenario.init_words()).args(addresses), "").map(drop)
    }

    /// Starts the server whose file and folders are called `unit` on its host.
    async fn start(
        &self,
        name: String,
        program: &Path,
        host: usize,
        unit: String,
        port: u16,
    ) -> Result<Server> {
        let (Order { scenario, mode, .. }, disk) = (self.order, self.hosts.disk_of(host));
        let Unit { file, dir, mut place } = Unit::prepare(self.hosts, host, &unit)?;
        place.addr = Some(SocketAddr::new(self.hosts.address(host), port));
        place.prefix.insert(0, "REDOUBT_SHUTDOWN_ON_SIGTERM=failover".into());

        let mut added = scenario.sentinel.sentinel_config.clone();
        let text = fs::read_to_string(&file).map_err(LabError::file("read", &file))?;
        if unit != "sentinel" {
            let own = scenario.redoubt_config(*mode).iter().filter(|_| is_ours(program));
            added = scenario.node_lines().chain(own.cloned()).collect();
        }
        added.iter_mut().for_each(|line| *line = relocated(line, &disk, &self.hosts.run_of(host)));
        let mut lines = Vec::from_iter(text.lines().map(String::from));
        if !is_ours(program) {
            lines.iter_mut().filter(|line| line.starts_with("user ")).for_each(give_all_rights);
            // These programs fork, which huge pages make dearer.
            lines.retain(|line| line != "disable-thp no");
        }
        let writable = format!("/proc/self/fd/{}/{unit}.conf", self.folders[host].as_raw_fd());
        // An older release lacks directives too.
        let must_know_all = is_ours(program) && program.parent() == self.ctl.parent();
        loop {
            let text: String = lines.iter().chain(&added).map(|line| format!("{line}\n")).collect();
            fs::write(&writable, text).map_err(LabError::file("write", &file))?;
            match ServerSpec::installed(&name, program, &file, &dir)
                .at(place.clone())
                .start(self.scratch)
                .await
            {
                Err(LabError::Start { log, .. }) if !must_know_all && leave_out_refused(&mut lines, &log) => {
                }
                started => return started,
            }
        }
    }

    async fn create_cluster(&self, nodes: &[Server], replicas: usize) -> Result<()> {
        let mut words = Vec::from(["cluster", "create", "--yes", "--replicas"].map(String::from));
        words.push(replicas.to_string());
        words.extend(nodes.iter().map(|node| node.addr().to_string()));
        let output = run_ctl(&self.ctl, self.hosts, &words).await?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Err(LabError::Other(format!("`redoubtctl cluster create` has failed:\n{}", said.trim())))
    }
}

/// `redoubtctl` in the round's folder.
fn ctl_command(program: &Path, hosts: &Hosts, configuration: &Path) -> Command {
    let mut ctl = binaries::ctl_command(program, configuration);
    ctl.current_dir(&hosts.folder);
    ctl
}

/// Runs `redoubtctl` on the deployment.
pub(super) async fn run_ctl(program: &Path, hosts: &Hosts, words: &[impl AsRef<OsStr>]) -> Result<Output> {
    let mut ctl = tokio::process::Command::from(ctl_command(program, hosts, &ctl_file(hosts)));
    ctl.args(words).kill_on_drop(true).output().await.map_err(LabError::file("run", program))
}

/// The folder in which `init` has written a host's files.
fn written_for(hosts: &Hosts, host: usize) -> PathBuf {
    hosts.folder.join(OUTPUT).join(hosts.address(host).to_string())
}

/// Adds a group with nodes on `port` to a host's files, as a copy of the one on `first`.
fn copy_group(folder: &Path, first: u16, port: u16) -> Result<()> {
    let changes = [
        (first.to_string(), port.to_string()),
        (MASTER_NAME.into(), format!("group-{port}")),
        (format!("/run/redoubt/node-{first}"), format!("/run/redoubt/node-{port}")),
    ];
    let copied = |line: &str| {
        let changed =
            |word| changes.iter().find(|(old, _)| old == word).map_or(word, |(_, new)| new.as_str());
        Vec::from_iter(line.split(' ').map(changed)).join(" ")
    };
    let [original, copy] = [first, port].map(|port| folder.join(format!("node-{port}.conf")));
    fs::copy(&original, &copy).map_err(LabError::file("copy", &original))?;
    change_lines(&copy, copied)?;
    change_lines(&folder.join("sentinel.conf"), |line| {
        let is_of_group = line.starts_with("sentinel ") && line.split(' ').nth(2) == Some(MASTER_NAME);
        if is_of_group { format!("{line}\n{}", copied(line)) } else { line.into() }
    })
}

/// Copies a host's files to its disk, with the paths of this machine in them.
pub fn copy_files(hosts: &Hosts, host: usize) -> Result<()> {
    let from = written_for(hosts, host);
    let (disk, run) = (hosts.disk_of(host), hosts.run_of(host));
    for file in files_under(&from)? {
        let copy = disk.join(CONFIGURATION).join(file.strip_prefix(&from).unwrap_or(&file));
        make_folder(copy.parent().unwrap_or(&disk))?;
        fs::copy(&file, &copy).map_err(LabError::file("copy", &file))?;
        if copy.extension().is_some_and(|ending| ending == "conf") {
            change_lines(&copy, |line| relocated(line, &disk, &run))?;
        }
    }
    Ok(())
}

/// Mounts a host's configuration read-only, unless it is from a release whose members keep their state there.
fn protect(folder: &Path, port: u16) -> Result<()> {
    let file = folder.join(format!("node-{port}.conf"));
    if !fs::read_to_string(&file).map_err(LabError::file("read", &file))?.contains("\nconfig-read-only yes") {
        return Ok(());
    }
    output_of(Command::new("mount").args(["--no-mtab", "--bind"]).args([folder, folder]), "")?;
    mount("-o remount,bind,ro", folder)
}

/// Makes the first host's node the master, since other systems do not choose a first one.
fn give_roles(hosts: &Hosts, port: u16) -> Result<()> {
    (1..hosts.count).try_for_each(|host| {
        let file = hosts.disk_of(host).join(CONFIGURATION).join(format!("node-{port}.conf"));
        let text = fs::read_to_string(&file).map_err(LabError::file("read", &file))?;
        fs::write(&file, format!("{text}replicaof {} {port}\n", hosts.address(0)))
            .map_err(LabError::file("write", &file))
    })
}

/// The file with which `redoubtctl` reaches the deployment.
pub(super) fn ctl_file(hosts: &Hosts) -> PathBuf {
    hosts.disk_of(0).join(CONFIGURATION).join("redoubtctl.conf")
}

/// The configuration of a host's agent. Its socket and its state, for which `init` leaves the defaults, lie in its folder.
pub fn agent_config(hosts: &Hosts, host: usize) -> Result<String> {
    let file = hosts.disk_of(host).join(CONFIGURATION).join("vip-hook.yaml");
    let text = fs::read_to_string(&file).map_err(LabError::file("read", &file))?;
    let mut text = text
        .replace(" /etc/", &format!(" {ROUND}/{}/etc/", name_of(host)))
        .replace(" /run/", &format!(" {ROUND}/{}/", run_dir(host)));
    let dir = agent_dir(host);
    text += &format!("socket: {ROUND}/{dir}/agent.sock\nstate-dir: {ROUND}/{dir}\n");
    Ok(text)
}

fn change_lines(file: &Path, change: impl Fn(&str) -> String) -> Result<()> {
    let text = fs::read_to_string(file).map_err(LabError::file("read", file))?;
    fs::write(file, String::from_iter(text.lines().map(|line| change(line) + "\n")))
        .map_err(LabError::file("write", file))
}

/// A line of a configuration, with each absolute path moved below `run` if it is in `/run`, and otherwise below `disk`.
fn relocated(line: &str, disk: &Path, run: &Path) -> String {
    let words = split(line.as_bytes()).unwrap_or_default();
    if line.starts_with('#') || !words.iter().any(|word| word.starts_with(b"/")) {
        return line.into();
    }
    let moved = |word: &Vec<u8>| {
        let text = String::from_utf8_lossy(word);
        let path = match (text.strip_prefix("/run/"), text.strip_prefix('/')) {
            (Some(rest), _) => run.join(rest),
            (None, Some(rest)) => disk.join(rest),
            (None, None) => return quote(word),
        };
        quote(path.as_os_str().as_encoded_bytes())
    };
    Vec::from_iter(words.iter().map(moved)).join(" ")
}

/// Replaces the rights in a line such as `user NAME on >PASSWORD RIGHTS`.
fn give_all_rights(line: &mut String) {
    *line = Vec::from_iter(line.split(' ').take(4).chain(["~* &* +@all"])).join(" ");
}

/// Comments out the lines that a log quotes as `>>> 'line'`, and removes that log. Returns whether there were any.
fn leave_out_refused(lines: &mut [String], log: &Path) -> bool {
    let said = fs::read_to_string(log).unwrap_or_default();
    let refused =
        Vec::from_iter(said.lines().filter_map(|line| line.split_once(">>> '")?.1.strip_suffix('\'')));
    let words = |line: &str| split(line.as_bytes()).ok();
    let mut has_changed = false;
    // Redoubt quotes only the name of an unknown directive.
    let is_meant = |quoted: &str, line: &str| match quoted.strip_suffix("...") {
        Some(name) => line.starts_with(name),
        None => words(quoted) == words(line),
    };
    for line in lines.iter_mut().filter(|line| refused.iter().any(|quoted| is_meant(quoted, line))) {
        *line = format!("# Unknown to this program: {line}");
        has_changed = true;
    }
    has_changed && fs::remove_file(log).is_ok()
}

/// Sorts a cluster's nodes, so that node n belongs to shard n modulo the number of shards.
async fn in_order_of_shards(nodes: Vec<Server>) -> Result<Vec<Server>> {
    let places = wait::calmly_until("each node has slots or a master", LIMIT, async || {
        let (view, mut places) = (Topology::of(&nodes[0]).await?, Vec::<(usize, u16)>::new());
        for node in &nodes {
            let unplaced = || LabError::Other(format!("{} has neither", node.name()));
            let own = view.at(node.addr()).ok_or_else(unplaced)?;
            let master = view.0.iter().find(|other| Some(&other.id) == own.master.as_ref());
            let slot = *master.unwrap_or(own).slots.first().ok_or_else(unplaced)?.start();
            let earlier_replicas = places.iter().filter(|(copy, other)| *copy > 0 && *other == slot).count();
            places.push((if master.is_some() { earlier_replicas + 1 } else { 0 }, slot));
        }
        Ok::<_, LabError>(places)
    })
    .await?;
    let mut placed = Vec::from_iter(places.into_iter().zip(nodes));
    placed.sort_by_key(|(place, _)| *place);
    Ok(placed.into_iter().map(|(_, node)| node).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_move_to_the_host_and_all_else_stays() {
        for (line, expected) in [
            (
                "tls-cert-file /etc/redoubt/tls/host.crt",
                r#"tls-cert-file "/my disk/etc/redoubt/tls/host.crt""#,
            ),
            ("any-new-directive /run/redoubt/node-1 yes", "any-new-directive /memory/redoubt/node-1 yes"),
            ("# See /etc/redoubt.", "# See /etc/redoubt."),
            ("user a on \">b\" ~*", "user a on \">b\" ~*"),
        ] {
            assert_eq!(relocated(line, Path::new("/my disk"), Path::new("/memory")), expected);
        }
    }
}
