//! The hosts of a round: their network, names, disks and clocks.
//!
//! Host n has node n and Sentinel n, as far as there are any. On the loopback a host is no more than that. Disks and
//! names are mounts in the round's own mount namespace, so the machine never sees them.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::statvfs::statvfs;

use super::round::Order;
use super::schedule::Action;
use crate::error::{LabError, Result};
use crate::netns::{Host, Net};
use crate::server::{Location, Server};
use crate::tool::output_of;

/// The round's folder as its programs see it: short and without blanks, as a Unix socket and LD_PRELOAD need it.
pub(super) const ROUND: &str = "/proc/self/cwd/..";
/// The subfolder for a node's data, if the node has a disk of its own.
pub(super) const DISK: &str = "disk";
const DISK_BYTES: u64 = 1 << 30;
/// To fill a disk, the lab shrinks it until this many bytes are free, and then writes them.
const FILLER_BYTES: u64 = 1 << 20;

pub(super) struct Hosts {
    /// The number of hosts with servers. A network has one more host, for the clients that are cut off.
    pub count: usize,
    pub net: Option<Net>,
    pub have_disks: bool,
    have_names: bool,
    have_clocks: bool,
}

impl Hosts {
    /// Sets up the hosts. Must be called in the round's folder.
    pub fn new(order: &Order) -> Result<Hosts> {
        let scenario = &order.scenario;
        let (_, nodes, sentinels) = scenario.size(order.mode);
        let count = nodes.max(sentinels);
        let hosts = Hosts {
            count,
            // Creating the network fails outside of the round's namespaces, before anything is mounted.
            net: order.has_hosts().then(|| Net::new(count + 1)).transpose()?,
            have_disks: scenario.memory_disks || scenario.has(Action::DiskFull),
            have_names: scenario.host_names,
            have_clocks: scenario.has(Action::ClockJump),
        };
        hosts.net.iter().try_for_each(Net::join)?;
        if hosts.have_names {
            hosts.write_names()?;
            mount("--bind hosts", Path::new("/etc/hosts"))?;
        }
        for disk in (0..nodes).filter(|_| hosts.have_disks).map(disk_of) {
            std::fs::create_dir_all(&disk).map_err(LabError::file("create", &disk))?;
            mount(&format!("-t tmpfs -o size={DISK_BYTES} tmpfs"), &disk)?;
        }
        if hosts.have_clocks {
            output_of(
                Command::new("cc").args("-shared -fPIC -o clock.so -x c -".split(' ')),
                include_str!("clock.c"),
            )?;
            (0..count).try_for_each(|host| set_clock(host, 0))?;
        }
        Ok(hosts)
    }

    pub fn net(&self) -> Result<&Net> {
        self.net.as_ref().ok_or_else(|| LabError::Other("this needs --netns".into()))
    }

    /// The host of the clients that a partition cuts off.
    pub fn far(&self) -> Option<&Host> {
        self.net.as_ref().map(|net| net.host(self.count))
    }

    /// The location of a program on a host, at `port`. On the loopback the program takes a free port instead.
    pub fn place(&self, host: usize, port: u16) -> Location {
        // Force UTC: events are read from the logs, which do not name their time zone.
        let mut prefix = vec![
            "TZ=UTC0".into(),
            format!("REDOUBT_VIP_CONFIG={ROUND}/{}/vip-hook.yaml", agent_dir(host).display()),
        ];
        if self.have_clocks {
            prefix.push(format!("LD_PRELOAD={ROUND}/clock.so"));
            prefix.push(format!("REDOUBT_LAB_CLOCK={ROUND}/{}", clock_of(host).display()));
        }
        let own = self.net.as_ref().map(|net| net.host(host));
        prefix.extend(own.into_iter().flat_map(Host::prefix));
        Location {
            addr: own.map(|own| SocketAddr::from((own.address, port))),
            host_name: self.have_names.then(|| name_of(host)),
            prefix,
        }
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
        let path = Path::new("hosts");
        std::fs::write(path, lines + "127.0.0.1 localhost\n").map_err(LabError::file("write", path))
    }
}

/// Sets a host's wall clock `ahead_ms` ahead of the machine's.
pub(super) fn set_clock(host: usize, ahead_ms: i64) -> Result<()> {
    let path = clock_of(host);
    // The servers have the clock file mapped, so it must never be truncated.
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    file.and_then(|mut file| file.write_all(&ahead_ms.to_ne_bytes())).map_err(LabError::file("write", &path))
}

/// Removes all that a node has written. Its configuration and its log are not on its volume.
pub(super) fn empty_volume(node: &Server) -> Result<()> {
    let disk = node.dir().join(DISK);
    let volume = if disk.is_dir() { &disk } else { node.dir() };
    for entry in volume.read_dir().map_err(LabError::file("list", volume))? {
        let path = entry.map_err(LabError::file("list", volume))?.path();
        if !path.ends_with("log") && !path.ends_with("server.conf") {
            let removed =
                if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
            removed.map_err(LabError::file("remove", &path))?;
        }
    }
    Ok(())
}

/// Fills a node's disk.
pub(super) fn fill_disk(node: usize) -> Result<()> {
    let disk = disk_of(node);
    let usage = statvfs(&disk).map_err(LabError::errno(format!("cannot measure {}", disk.display())))?;
    resize(&disk, (usage.blocks() - usage.blocks_free()) * usage.fragment_size() + FILLER_BYTES)?;
    let filler = File::create(disk.join("filler"));
    match filler
        .and_then(|mut file| std::io::copy(&mut std::io::repeat(0).take(64 * FILLER_BYTES), &mut file))
    {
        Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
        Err(error) => Err(LabError::file("fill", &disk)(error)),
        Ok(_) => Err(LabError::Other(format!("{} does not get full", disk.display()))),
    }
}

/// Frees the space on a node's disk again.
pub(super) fn free_disk(node: usize) -> Result<()> {
    resize(&disk_of(node), DISK_BYTES)
}

fn resize(disk: &Path, bytes: u64) -> Result<()> {
    // Ignore the mount options that the kernel lists: they hold the owner's id outside the namespace, which is invalid
    // inside.
    mount(&format!("--options-mode ignore -o remount,size={bytes}"), disk)
}

fn mount(options: &str, place: &Path) -> Result<()> {
    output_of(Command::new("mount").arg("--no-mtab").args(options.split(' ')).arg(place), "").map(drop)
}

pub(super) fn agent_dir(host: usize) -> PathBuf {
    format!("agent-{}", host + 1).into()
}

fn clock_of(host: usize) -> PathBuf {
    format!("clock-{}", host + 1).into()
}

fn disk_of(node: usize) -> PathBuf {
    format!("node-{}/{DISK}", node + 1).into()
}

fn name_of(host: usize) -> String {
    format!("host-{}", host + 1)
}
