//! A network of hosts inside one test, without root: namespaces, a switch, and cuts.
//!
//! A test that needs it runs its body through [`isolated`]: the test executable is started once more under `unshare
//! -rn`, where it is root of a user and a network namespace of its own and nothing it does reaches the machine. There
//! [`Net::new`] plugs hosts into a switch. The switch is a bridge in the test's own network namespace; a host is a
//! network namespace whose `eth0` is a veth pair's other end. All of it lives as long as somebody has it open, so
//! that it is gone with the test's process, however that ends.
//!
//! Code of the test runs in a host with [`Host::run`], programs with [`Host::command`]. A cut
//! ([`Net::partition`]) moves ports to bridges of their own: frames stop, but every host keeps its carrier, as when
//! a switch upstream fails; [`Net::unplug`] takes the carrier too; [`Net::silence`] keeps just two hosts from
//! reaching each other's own addresses.

mod clients;
mod delay;
mod prober;
mod wiring;

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub use clients::CLIENTS_VIP;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
pub use prober::{Heard, Prober};
use redoubt_vip_hook::platform::frames::Mac;

use crate::error::{LabError, Result};
use crate::process::Process;
use crate::tool::output_of;

/// The environment variable that is set for a test that runs inside its namespaces.
const INSIDE: &str = "REDOUBT_TEST_ISOLATED";
/// A link-layer address that no host has.
const NOBODY: &str = "02:ff:ff:ff:ff:ff";
/// The interface of every host.
pub const INTERFACE: &str = "eth0";

/// Runs the body of the test of this name (as `cargo test -- --exact` takes it) in namespaces of its own.
///
/// # Panics
/// Panics if the test fails in its namespaces, or if namespaces are not available; `tests/run --full` leaves such tests out by
/// their names, which begin with `with_netns`.
pub fn isolated(test: &str, body: impl FnOnce()) {
    isolated_by(&["--map-root-user", "--net", "--mount"], test, body);
}

/// Like `isolated`, for what root of a user namespace may not do, such as booting a systemd. Must be called as root.
///
/// # Panics
/// Panics if the test fails in its namespaces, or if it may not create namespaces.
pub fn isolated_as_root(test: &str, body: impl FnOnce()) {
    isolated_by(&["--net"], test, body);
}

/// The command prefix, as for `env`, that gives a program its own network and mounts.
///
/// # Errors
/// Fails if namespaces are not available.
pub fn isolating_prefix() -> Result<Vec<String>> {
    let namespaces = ["--map-root-user", "--net", "--mount"];
    allowed(&namespaces)?;
    let inside = format!("{INSIDE}=1");
    Ok([&[&inside, "unshare"][..], &namespaces, &["--"]].concat().into_iter().map(String::from).collect())
}

fn allowed(namespaces: &[&str]) -> Result<()> {
    let tried = Command::new("unshare").args(namespaces).args(["--", "true"]).output();
    if tried.map_err(LabError::io("cannot run unshare (util-linux)"))?.status.success() {
        return Ok(());
    }
    Err(LabError::Other(
        "this machine does not allow user namespaces, in which the hosts would be: `unshare -rn true` fails; try it as root"
            .into(),
    ))
}

fn isolated_by(namespaces: &[&str], test: &str, body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        // Die with the outer process, which waits for this process in the thread that started it.
        set_pdeathsig(Signal::SIGKILL).expect("a process can ask for a signal at its parent's death");
        return body();
    }
    let program = std::env::current_exe().expect("a running test has an executable");
    let status = Command::new("unshare")
        .args(namespaces)
        .arg("--")
        .arg(program)
        .args(["--exact", test, "--nocapture", "--include-ignored"])
        .env(INSIDE, "1")
        .status()
        .expect("unshare (util-linux) makes the namespaces");
    assert!(
        status.success(),
        "{test} failed inside its namespaces ({status}); if `unshare -rn true` fails here, this machine does not \
         allow user namespaces: leave such tests out with `--skip with_netns`"
    );
}

/// A network of hosts on one switch.
#[derive(Debug)]
pub struct Net {
    hosts: Vec<Host>,
    /// The network namespace of the switch, for calls from within a host.
    switch: Namespace,
}

/// A network namespace, which lives as long as the open file.
#[derive(Debug)]
struct Namespace(File);

impl Namespace {
    /// The calling thread's network namespace.
    fn of_this_thread() -> Result<Namespace> {
        let path = Path::new("/proc/thread-self/ns/net");
        File::open(path).map(Namespace).map_err(LabError::file("open", path))
    }

    /// Creates a namespace in a temporary thread, and keeps it after that thread has ended.
    fn new() -> Result<Namespace> {
        std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).map_err(LabError::errno("cannot make a network namespace"))?;
            Namespace::of_this_thread()
        })
        .join()
        .map_err(|_| LabError::Other("the thread that makes a network namespace panicked".into()))?
    }

    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// A command that runs a program in this namespace, under the pid that it is started with.
    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path())).arg("--").arg(program.as_ref());
        command
    }

    /// Runs iproute2's `ip` in this namespace and returns its output.
    fn ip(&self, args: &[&str]) -> Result<String> {
        output_of(self.command("ip").args(args), "")
    }

    fn neighbour(&self, address: IpAddr) -> Result<Option<Mac>> {
        let text = self.ip(&["neigh", "show", "to", &address.to_string()])?;
        let mut words = text.split_whitespace();
        Ok(words.find(|word| *word == "lladdr").and_then(|_| words.next()).and_then(mac_of))
    }

    /// Runs many commands of `ip` in one process, so that they take effect together.
    fn ip_batch(&self, lines: impl IntoIterator<Item = String>) -> Result<()> {
        let input: String = lines.into_iter().map(|line| line + "\n").collect();
        output_of(self.command("ip").args(["-batch", "-"]), &input).map(drop)
    }
}

/// One host: a network namespace with `lo` and `eth0`.
#[derive(Debug)]
pub struct Host {
    /// The host's name: `h0`, `h1`, …
    pub name: String,
    /// The IPv4 address: 10.0.0.1 for the first host, and so on, with prefix 24.
    pub address: Ipv4Addr,
    /// The IPv6 address: fd00::1 for the first host, and so on, with prefix 64.
    pub address6: Ipv6Addr,
    /// The link-layer address of the host's `eth0`.
    pub mac: Mac,
    /// The switch's end of the host's veth pair.
    port: String,
    /// The switch's port for the relay that delays the packets to this host.
    relay_port: Option<String>,
    /// The line into the host's zone, if it has a relay.
    inlet: Option<std::sync::Arc<parking_lot::Mutex<delay::Inlet>>>,
    /// The host's port on the clients' network, if there is one.
    clients_port: Option<String>,
    namespace: Namespace,
}

impl Net {
    /// Creates a switch with `hosts` hosts plugged in (at most 250). Must be called inside of [`isolated`].
    pub fn new(hosts: usize) -> Result<Net> {
        if std::env::var_os(INSIDE).is_none() {
            return Err(LabError::Other("a Net is made inside of netns::isolated alone".into()));
        }
        let switch = Namespace::of_this_thread()?;
        let hosts = (0..hosts).map(|number| Host::new(number, &switch)).collect::<Result<Vec<_>>>()?;
        let net = Net { hosts, switch };
        net.heal()?;
        net.hosts.iter().try_for_each(|host| host.wait_until_up(INTERFACE))?;
        Ok(net)
    }

    /// A host by its number.
    ///
    /// # Panics
    /// Panics if there is no host with this number.
    pub fn host(&self, number: usize) -> &Host {
        &self.hosts[number]
    }

    /// All hosts.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Partitions the network: only hosts of the same group reach each other. Hosts in no group form one more group.
    pub fn partition(&self, groups: &[&[usize]]) -> Result<()> {
        for number in 0..=groups.len() {
            let bridge = format!("br{number}");
            if self.switch.ip(&["link", "show", &bridge]).is_err() {
                let options = ["forward_delay", "0", "mcast_snooping", "0"];
                self.switch.ip(&[&["link", "add", &bridge, "type", "bridge"][..], &options].concat())?;
                self.switch.ip(&["link", "set", &bridge, "up"])?;
            }
        }
        self.switch.ip_batch(self.hosts.iter().enumerate().flat_map(|(number, host)| {
            let group = groups.iter().position(|group| group.contains(&number)).map_or(0, |group| group + 1);
            host.ports().map(move |port| format!("link set {port} master br{group}"))
        }))
    }

    /// Undoes [`Net::partition`].
    pub fn heal(&self) -> Result<()> {
        self.partition(&[])
    }

    /// Takes a host's cable out: it loses its carrier.
    pub fn unplug(&self, number: usize) -> Result<()> {
        self.switch.ip(&["link", "set", &self.hosts[number].port, "down"]).map(|_| ())
    }

    /// Plugs a host's cable back in. The kernel takes up to a second to notice.
    pub fn plug(&self, number: usize) -> Result<()> {
        self.switch.ip(&["link", "set", &self.hosts[number].port, "up"]).map(|_| ())
    }

    /// Creates a guest behind a host, like a container: its `eth0` is wired to the host's `guest0`, and the host is its
    /// gateway. Both addresses are given with their prefix.
    pub fn guest(&self, host: usize, host_address: &str, guest_address: &str) -> Result<Host> {
        let (host, namespace) = (&self.hosts[host], Namespace::new()?);
        let address = guest_address.split('/').next().and_then(|address| address.parse().ok());
        let address =
            address.ok_or_else(|| LabError::Other(format!("{guest_address} is no address with a prefix")))?;
        let guest = Host {
            name: format!("{}-guest", host.name),
            address,
            address6: Ipv6Addr::UNSPECIFIED,
            mac: [2, 0, 0, 0, 1, 0],
            port: "guest0".to_owned(),
            relay_port: None,
            inlet: None,
            clients_port: None,
            namespace,
        };
        let cable = ["link", "add", &guest.port, "type", "veth", "peer", "name", INTERFACE];
        let end = ["address", &mac_text(guest.mac), "netns", &guest.namespace.path()];
        host.ip(&[&cable[..], &end].concat())?;
        host.ip(&["link", "set", &guest.port, "up"])?;
        host.ip(&["address", "add", host_address, "dev", &guest.port])?;
        guest.ip(&["link", "set", "lo", "up"])?;
        guest.ip(&["link", "set", INTERFACE, "up"])?;
        guest.ip(&["address", "add", guest_address, "dev", INTERFACE])?;
        let router = host_address.split('/').next().unwrap_or_default();
        guest.ip(&["route", "add", "default", "via", router])?;
        Ok(guest)
    }

    /// Keeps two hosts from reaching each other's own IPv4 addresses; virtual IPs and ARP still work. Each gets a bogus
    /// link-layer address for the other, so packets are lost without an error.
    pub fn silence(&self, a: usize, b: usize) -> Result<()> {
        for (host, other) in [(a, b), (b, a)] {
            let address = self.hosts[other].address.to_string();
            let nobody = ["lladdr", NOBODY, "nud", "permanent", "dev", INTERFACE];
            self.hosts[host].ip(&[&["neigh", "replace", address.as_str()][..], &nobody].concat())?;
        }
        Ok(())
    }

    /// Undoes [`Net::silence`].
    pub fn unsilence(&self, a: usize, b: usize) -> Result<()> {
        for (host, other) in [(a, b), (b, a)] {
            let address = self.hosts[other].address.to_string();
            self.hosts[host].ip(&["neigh", "del", &address, "dev", INTERFACE])?;
        }
        Ok(())
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        // The kernel removes a closed namespace and its veth pairs, but not at once. Delete the pairs now, since the
        // next network uses the same names.
        for port in self.hosts.iter().flat_map(|host| host.ports().chain(&host.clients_port)) {
            let _ = self.switch.ip(&["link", "del", port]);
        }
    }
}

impl Host {
    fn ports(&self) -> impl Iterator<Item = &String> {
        [&self.port].into_iter().chain(&self.relay_port)
    }

    fn new(number: usize, switch: &Namespace) -> Result<Host> {
        let last = u8::try_from(number + 1).ok().filter(|last| *last < 251);
        let last = last.ok_or_else(|| LabError::Other("a Net has at most 250 hosts".into()))?;
        let host = Host {
            name: format!("h{number}"),
            address: Ipv4Addr::new(10, 0, 0, last),
            address6: Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, last.into()),
            mac: [2, 0, 0, 0, 0, last],
            port: format!("port{number}"),
            relay_port: None,
            inlet: None,
            clients_port: None,
            namespace: Namespace::new()?,
        };
        let namespace = host.namespace.path();
        let cable = ["link", "add", &host.port, "type", "veth", "peer", "name", INTERFACE];
        switch.ip(&[&cable[..], &["address", &mac_text(host.mac), "netns", &namespace]].concat())?;
        switch.ip(&["link", "set", &host.port, "up"])?;
        host.namespace.ip_batch([
            "link set lo up".into(),
            format!("link set {INTERFACE} up"),
            format!("address add {}/24 dev {INTERFACE}", host.address),
            format!("address add {}/64 dev {INTERFACE} nodad", host.address6),
        ])?;
        Ok(host)
    }

    /// A new veth pair takes up to a second before it carries traffic.
    fn wait_until_up(&self, interface: &str) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(10);
        while !self.ip(&["link", "show", interface])?.contains("state UP") {
            if Instant::now() > deadline {
                return Err(LabError::Other(format!("{interface} of {} does not come up", self.name)));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Runs code of the test in this host and returns what it returns. It runs in a thread of its own, and what it
    /// opens (sockets, runtimes) belongs to this host for good.
    ///
    /// # Panics
    /// Panics if `code` panics.
    pub fn run<T: Send>(&self, code: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                setns(&self.namespace.0, CloneFlags::CLONE_NEWNET)
                    .expect("a thread enters a namespace of its own");
                code()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Starts a thread in this host's network namespace.
    pub fn spawn<T: Send + 'static>(&self, code: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        let enter = self.door();
        std::thread::spawn(move || {
            enter();
            code()
        })
    }

    /// A function that moves the thread that calls it into this host.
    pub fn door(&self) -> impl Fn() + Send + Sync + use<> {
        let namespace = self.namespace.0.try_clone().expect("a descriptor can be duplicated");
        move || setns(&namespace, CloneFlags::CLONE_NEWNET).expect("a thread enters a namespace of its own")
    }

    /// A command that runs a program in this host, under the pid that it is started with.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        self.namespace.command(program)
    }

    /// Starts a program in this host, as [`Process::spawn`] does.
    pub fn start(&self, program: &Path, args: &[String], dir: &Path, log: &Path) -> Result<Process> {
        let [nsenter, options @ ..] = self.prefix();
        let nsenter = crate::binaries::find_in_path(&nsenter)
            .ok_or_else(|| LabError::Other("there is no nsenter: install util-linux".into()))?;
        let words = [&options[..], &[program.display().to_string()], args].concat();
        Process::spawn(&nsenter, &words, None, dir, log)
    }

    /// Runs iproute2's `ip` in this host and returns what it printed.
    pub fn ip(&self, args: &[&str]) -> Result<String> {
        self.namespace.ip(args)
    }

    /// The link-layer address that this host's neighbour table has for `address`, if any.
    pub fn neighbour(&self, address: IpAddr) -> Result<Option<Mac>> {
        self.namespace.neighbour(address)
    }

    /// Probes for an address (ARP or neighbour discovery) in every period until dropped, and records which host
    /// answers. The answers come to this host alone, so they refresh no other host's neighbour table.
    pub fn prober(&self, address: IpAddr, period: Duration) -> Prober {
        Prober::start(self, address, period)
    }
}

/// A link-layer address as tools print it.
pub fn mac_text(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

fn mac_of(text: &str) -> Option<Mac> {
    let bytes: Vec<u8> =
        text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect::<Option<_>>()?;
    bytes.try_into().ok()
}
