//! The hosts of a round: their network, names, disks and clocks.
//!
//! On the loopback a host is little more than a number. Disks and names are mounts in the round's own mount namespace, so
//! the machine never sees them. With the files of `init`, a host's disk holds its `/etc` and `/var`, and its `/run` is a
//! folder beside that. In the lab's own deployment the disk holds only the data of the host's node.

use std::fs::File;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::disks::{DISK_BYTES, Health, SYNCED, SYNCS, SlowDisks, health_of};
use super::round::Order;
use super::schedule::Action;
use crate::error::{LabError, Result};
use crate::netns::{Host, Net};
use crate::server::{LOGS_IN_UTC, Location};
use crate::tool::output_of;

/// The round's folder, as a program that works in one of its subfolders sees it: short and without blanks, as a Unix
/// socket and LD_PRELOAD need it.
pub(super) const ROUND: &str = "/proc/self/cwd/..";
/// The subfolder for a node's data in the lab's own deployment, if the node has a disk of its own.
pub(super) const DISK: &str = "disk";

pub struct Hosts {
    /// The number of hosts with servers. A network has two more: one for the clients that are cut off, and one that
    /// watches a virtual address from the other side.
    pub count: usize,
    pub net: Option<Net>,
    /// The round's folder.
    pub folder: PathBuf,
    pub have_disks: bool,
    /// The virtual address is on a network of its own.
    pub(super) have_two_networks: bool,
    are_from_init: bool,
    have_names: bool,
    have_clocks: bool,
    have_watched_disks: bool,
    slow_disks: Option<SlowDisks>,
    have_log_pipes: bool,
}

impl Hosts {
    pub(super) fn new(order: &Order, folder: &Path) -> Result<Hosts> {
        let scenario = &order.scenario;
        let count = scenario.host_count(order.mode);
        let mut hosts = Hosts {
            count,
            // Creating the network fails outside of the round's namespaces, before anything is mounted.
            net: order.has_hosts().then(|| Net::new(count + 2)).transpose()?,
            folder: folder.into(),
            have_disks: scenario.memory_disks || scenario.has_any(&Action::ON_DISKS),
            have_two_networks: scenario.has(Action::UnplugClients),
            are_from_init: scenario.init,
            have_names: scenario.host_names,
            have_clocks: scenario.has(Action::ClockJump),
            have_watched_disks: scenario.watches_disks(),
            slow_disks: scenario.slow_disks,
            have_log_pipes: scenario.has(Action::BlockLog),
        };
        if let Some(net) = hosts.net.as_mut().filter(|_| scenario.round_trip_ms > 0) {
            net.delay(&Vec::from_iter(0..count), Duration::from_millis(scenario.round_trip_ms))?;
        }
        if let Some((net, line)) = hosts.net.as_mut().zip(scenario.line) {
            let zones = Vec::from_iter((0..count).filter_map(|host| scenario.zone_of(order.mode, host)));
            net.delay(&zones, Duration::from_millis(line.round_trip_ms))?;
            net.limit_lines(line.kbit);
        }
        hosts.net.iter().try_for_each(Net::join)?;
        if hosts.have_two_networks {
            hosts.net.iter_mut().try_for_each(Net::add_clients_network)?;
        }
        if hosts.have_names {
            hosts.write_names()?;
            mount("--bind hosts", Path::new("/etc/hosts"))?;
        }
        let (_, nodes, _) = scenario.size(order.mode);
        for host in (0..count.min(nodes)).filter(|_| hosts.have_disks) {
            hosts.mount_disk(host)?;
        }
        if hosts.have_clocks {
            hosts.compile("clock.so", include_str!("clock.c"))?;
            (0..count).try_for_each(|host| hosts.set_clock(host, 0))?;
        }
        if hosts.have_watched_disks {
            hosts.compile("disk.so", include_str!("disk.c"))?;
        }
        if scenario.has(Action::Blackout) {
            make_folder(&folder.join(SYNCED))?;
        }
        Ok(hosts)
    }

    /// Hosts for the files of `init`, in two networks and with disks that can fail, for a test that injects its own faults.
    pub fn for_init(count: usize, folder: &Path) -> Result<Hosts> {
        let mut net = Net::new(count + 2)?;
        net.add_clients_network()?;
        let hosts = Hosts {
            count,
            net: Some(net),
            folder: folder.into(),
            have_disks: true,
            have_two_networks: true,
            are_from_init: true,
            have_names: false,
            have_clocks: false,
            have_watched_disks: true,
            slow_disks: None,
            have_log_pipes: false,
        };
        hosts.net()?.join()?;
        (0..count).try_for_each(|host| hosts.mount_disk(host))?;
        hosts.compile("disk.so", include_str!("disk.c"))?;
        make_folder(&folder.join(SYNCED)).map(|()| hosts)
    }

    fn mount_disk(&self, host: usize) -> Result<()> {
        make_folder(&self.disk_of(host))?;
        mount(&format!("-t tmpfs -o size={DISK_BYTES} tmpfs"), &self.disk_of(host))?;
        self.set_health(host, Health::Well)
    }

    fn compile(&self, library: &str, source: &str) -> Result<()> {
        let mut cc = Command::new("cc");
        cc.current_dir(&self.folder).args(["-shared", "-fPIC", "-o", library, "-x", "c", "-"]);
        output_of(&mut cc, source).map(drop)
    }

    pub fn net(&self) -> Result<&Net> {
        self.net.as_ref().ok_or_else(|| LabError::Other("this needs --netns".into()))
    }

    /// The host of the clients that a partition cuts off.
    pub fn far(&self) -> Option<&Host> {
        self.net.as_ref().map(|net| net.host(self.count))
    }

    /// A host's own address: in the network, or else on the loopback.
    pub fn address(&self, host: usize) -> IpAddr {
        let on_loopback = Ipv4Addr::from_bits(Ipv4Addr::new(127, 0, 0, 11).to_bits() + host as u32);
        self.net.as_ref().map_or(on_loopback, |net| net.host(host).address).into()
    }

    /// The location of a program on a host, at `port`. On the loopback the program takes a free port instead.
    pub fn place(&self, host: usize, port: u16) -> Location {
        self.place_below(ROUND, host, port)
    }

    /// Like `place`, for a program that sees the round's folder as `round`.
    pub(super) fn place_below(&self, round: &str, host: usize, port: u16) -> Location {
        let mut prefix =
            vec![LOGS_IN_UTC.into(), format!("REDOUBT_VIP_CONFIG={round}/{}/vip-hook.yaml", agent_dir(host))];
        let mut libraries = Vec::new();
        if self.have_clocks {
            libraries.push(format!("{round}/clock.so"));
            prefix.push(format!("REDOUBT_LAB_CLOCK={round}/{}", clock_of(host)));
        }
        if self.have_watched_disks {
            libraries.push(format!("{round}/disk.so"));
            prefix.push(format!("REDOUBT_LAB_DISK={round}/{}", health_of(host)));
            prefix.push(format!("REDOUBT_LAB_SYNCED={round}/{SYNCED}"));
        }
        if let Some(SlowDisks { sync_ms, mb_per_s }) = self.slow_disks {
            prefix.push(format!("REDOUBT_LAB_SLOW={sync_ms},{mb_per_s}"));
            prefix.push(format!("REDOUBT_LAB_SYNCS={round}/{SYNCS}"));
        }
        prefix.extend((!libraries.is_empty()).then(|| format!("LD_PRELOAD={}", libraries.join(":"))));
        let own = self.net.as_ref().map(|net| net.host(host));
        prefix.extend(own.into_iter().flat_map(Host::prefix));
        Location {
            addr: own.map(|own| SocketAddr::from((own.address, port))),
            host_name: self.have_names.then(|| name_of(host)),
            prefix,
            pipes_log: self.have_log_pipes,
        }
    }

    pub fn disk_of(&self, host: usize) -> PathBuf {
        self.folder.join(if self.are_from_init { name_of(host) } else { format!("node-{}/{DISK}", host + 1) })
    }

    /// The folder that stands for a host's `/run`.
    pub fn run_of(&self, host: usize) -> PathBuf {
        self.folder.join(run_dir(host))
    }

    /// Gives hosts new addresses; their names follow.
    pub fn renumber(&mut self, hosts: &[usize]) -> Result<()> {
        self.net.iter_mut().try_for_each(|net| net.renumber(hosts))?;
        if self.have_names { self.write_names() } else { Ok(()) }
    }

    fn write_names(&self) -> Result<()> {
        let hosts = self.net()?.hosts().iter().enumerate();
        let lines: String =
            hosts.map(|(number, host)| format!("{} {}\n", host.address, name_of(number))).collect();
        let path = self.folder.join("hosts");
        std::fs::write(&path, lines + "127.0.0.1 localhost\n").map_err(LabError::file("write", &path))
    }

    /// Sets a host's wall clock `ahead_ms` ahead of the machine's.
    pub fn set_clock(&self, host: usize, ahead_ms: i64) -> Result<()> {
        overwrite(&self.folder.join(clock_of(host)), &ahead_ms.to_ne_bytes())
    }
}

/// Writes a file without truncating it, since the servers may have it mapped.
pub(super) fn overwrite(path: &Path, bytes: &[u8]) -> Result<()> {
    let file = File::options().create(true).truncate(false).write(true).open(path);
    file.and_then(|mut file| file.write_all(bytes)).map_err(LabError::file("write", path))
}

pub(super) fn make_folder(path: &Path) -> Result<()> {
    std::fs::create_dir_all(path).map_err(LabError::file("create", path))
}

pub(super) fn mount(options: &str, place: &Path) -> Result<()> {
    output_of(Command::new("mount").arg("--no-mtab").args(options.split(' ')).arg(place), "").map(drop)
}

/// The folder of a host's agent, within the round's.
pub fn agent_dir(host: usize) -> String {
    format!("agent-{}", host + 1)
}

pub(super) fn run_dir(host: usize) -> String {
    format!("run-{}", host + 1)
}

pub(super) fn name_of(host: usize) -> String {
    format!("host-{}", host + 1)
}

fn clock_of(host: usize) -> String {
    format!("clock-{}", host + 1)
}
