//! The machines of a round: hosts in namespaces that run the files of `redoubtctl init`, as systemd would.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::compare::disks::Health;
use redoubt_harness::compare::hosts::{Hosts, agent_dir};
use redoubt_harness::compare::init::{CONFIGURATION, OUTPUT, STATE, Unit, agent_config, copy_files};
use redoubt_harness::logins::{self, Registered};
use redoubt_harness::netns::{CLIENTS_VIP, Net};
use redoubt_harness::process::Process;
use redoubt_harness::tool::output_of;

use super::address::Hindrance;
use crate::Run;

const MOST_HOSTS: usize = 7;
pub const VIRTUAL: SocketAddr = SocketAddr::new(CLIENTS_VIP, 6379);
pub const AGENT: &str = "agent";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Sentinels, with a virtual IP on a second network.
    Sentinels,
    ThreeShards,
    OneShard,
}

/// When a host that has no power or is cut off comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Return {
    /// As soon as the operator is told to start its members.
    OnRequest,
    /// Unasked, when service works again. The operator takes the host for gone.
    AfterService,
    /// Unasked, when it has been replaced.
    AfterReplacement,
    Never,
}

#[derive(Default)]
pub struct Machine {
    /// The running programs, by the names of their units.
    programs: BTreeMap<String, Process>,
    pub away: Option<Return>,
    pub has_sick_disk: bool,
    /// The hindrances that outlast a start of the programs.
    pub hindrances: Vec<Hindrance>,
    /// The host has the files of `init --join`, and no `add` has succeeded yet.
    pub is_new: bool,
    /// `init --join --replaces` has named the host.
    is_replaced: bool,
}

pub struct Site {
    pub layout: Layout,
    pub machines: Vec<Machine>,
    /// The host whose `redoubtctl.conf` the operator uses. It always stays in reach, and keeps some files.
    pub home: usize,
    /// The pairs of hosts that do not reach each other, while the operator reaches both.
    pub cuts: Vec<(usize, usize)>,
    pub hosts: Hosts,
    began: Instant,
    logins: Option<Registered>,
}

impl Site {
    /// Sets up three hosts in the working directory, by the steps that `init` prints.
    pub fn new(layout: Layout, home: usize) -> Site {
        let hosts = Hosts::for_init(MOST_HOSTS, &std::env::current_dir().unwrap()).unwrap();
        let (machines, cuts, logins) = Default::default();
        let mut site = Site { layout, machines, home, cuts, hosts, began: Instant::now(), logins };
        let mode = match layout {
            Layout::Sentinels => format!("sentinel --vip {CLIENTS_VIP}/24"),
            Layout::ThreeShards => "cluster".into(),
            Layout::OneShard => "cluster --one-shard".into(),
        };
        let more = std::env::var("REDOUBT_OBEY_INIT").unwrap_or_default();
        let printed = site.init(&format!("--mode {mode} {more} --out {OUTPUT} --memory 1gb"), 3);
        let nodes = Vec::from_iter((0..MOST_HOSTS).flat_map(|host| site.nodes_on(host)).chain([VIRTUAL]));
        site.logins = Some(logins::register(Path::new(OUTPUT), &nodes, &[]).unwrap());
        if let Some((_, create)) = printed.out.split_once("sudo redoubtctl cluster") {
            site.run(
                ["cluster"].into_iter().chain(create.split_whitespace().take_while(|word| *word != "--yes")),
            )
            .ends(0, &[]);
        }
        site
    }

    /// Starts as many new hosts as it takes to have three, and at least one.
    pub fn provide(&mut self) {
        let mut options = format!("--join {OUTPUT}");
        for (host, machine) in self.machines.iter_mut().enumerate() {
            if machine.away.is_some() && !std::mem::replace(&mut machine.is_replaced, true) {
                options += &format!(" --replaces {}", self.hosts.address(host));
            }
        }
        let (known, kept) = (self.machines.len(), self.machines.iter().filter(|it| !it.is_replaced).count());
        self.init(&options, 3 - kept.min(2));
        self.machines[known..].iter_mut().for_each(|machine| machine.is_new = true);
    }

    fn init(&mut self, options: &str, count: usize) -> Run {
        let new = self.machines.len()..self.machines.len() + count;
        assert!(new.end <= MOST_HOSTS, "status asks for ever more hosts");
        let names = Vec::from_iter(new.clone().map(|host| self.name(host)));
        let printed = self.run(format!("init {options} {}", names.join(" ")).split_whitespace());
        printed.ends(0, &[]);
        for host in new.clone() {
            copy_files(&self.hosts, host).unwrap();
            for node in self.nodes_on(host) {
                let file = self.file(host, &format!("node-{}.conf", node.port()));
                fs::write(&file, fs::read_to_string(&file).unwrap() + "enable-debug-command yes\n").unwrap();
            }
            self.machines.push(Machine::default());
            self.boot(host);
        }
        new.for_each(|host| self.until_listening(host));
        printed
    }

    pub fn until_listening(&self, host: usize) {
        let sentinel =
            (self.layout == Layout::Sentinels).then(|| SocketAddr::new(self.hosts.address(host), 26379));
        for member in self.nodes_on(host).into_iter().chain(sentinel) {
            super::rounds::until("a member listens", || std::net::TcpStream::connect(member).is_ok());
        }
    }

    pub fn note(&self, text: impl Display) {
        println!("{:6.1} {text}", self.began.elapsed().as_secs_f64());
    }

    pub fn net(&self) -> &Net {
        self.hosts.net().unwrap()
    }

    pub fn name(&self, host: usize) -> String {
        self.hosts.address(host).to_string()
    }

    /// The host of `HOST` or `HOST:PORT`. A cluster node that has lost its address has none.
    pub fn host_of(&self, member: &str) -> Option<usize> {
        (0..self.machines.len()).find(|host| member.split(':').next() == Some(&self.name(*host)))
    }

    pub fn in_reach(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|host| self.machines[*host].away.is_none()).collect()
    }

    pub fn has_power(&self, host: usize) -> bool {
        !self.machines[host].programs.is_empty()
    }

    pub fn nodes_on(&self, host: usize) -> Vec<SocketAddr> {
        let count = if self.layout == Layout::ThreeShards { 2 } else { 1 };
        (6379..6379 + count).map(|port| SocketAddr::new(self.hosts.address(host), port)).collect()
    }

    pub fn volume(&self, host: usize) -> PathBuf {
        self.hosts.disk_of(host).join(STATE)
    }

    fn file(&self, host: usize, name: &str) -> PathBuf {
        self.hosts.disk_of(host).join(CONFIGURATION).join(name)
    }

    /// `redoubtctl`, with "yes" as the answer to its question.
    pub fn ctl<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Command {
        let mut command = crate::program().into_std();
        command.env("REDOUBTCTL_CONFIG", self.file(self.home, "redoubtctl.conf"));
        command.env("REDOUBTCTL_PROBE_TIMEOUT", "3000").args(words).args(["--yes", "--timeout", "20s"]);
        command.stdout(Stdio::piped());
        command
    }

    pub fn run<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Run {
        self.ctl(words).output().unwrap().into()
    }

    /// Starts the programs of a host that do not run. Returns whether there were any.
    pub fn boot(&mut self, host: usize) -> bool {
        let mut units =
            Vec::from_iter(self.nodes_on(host).iter().map(|node| format!("node-{}", node.port())));
        if self.layout == Layout::Sentinels {
            units.extend(["sentinel", AGENT].map(String::from));
        }
        units.retain(|unit| !self.runs(host, unit));
        units.iter().for_each(|unit| self.start(host, unit));
        !units.is_empty()
    }

    fn start(&mut self, host: usize, unit: &str) {
        let log = self.hosts.folder.join(format!("{}-{unit}.log", self.name(host)));
        let process = if unit == AGENT {
            let file = self.agent_file(host);
            if fs::create_dir(file.parent().unwrap()).is_ok() {
                fs::write(&file, agent_config(&self.hosts, host).unwrap()).unwrap();
            }
            self.hosts.spawn_agent(host, &binaries::vip_hook().unwrap(), &log)
        } else {
            let Unit { file, dir, place } = Unit::prepare(&self.hosts, host, unit).unwrap();
            let Binaries { node, sentinel } = Binaries::locate(None, None).unwrap();
            let program = if unit == "sentinel" { sentinel } else { node };
            place.spawn(&program, &[file.display().to_string()], None, &dir, &log)
        };
        self.machines[host].programs.insert(unit.into(), process.unwrap());
    }

    /// Restarts the programs that have failed, as their units say.
    pub fn supervise(&mut self) {
        for host in 0..self.machines.len() {
            for (unit, mut process) in std::mem::take(&mut self.machines[host].programs) {
                match process.exit_status().unwrap() {
                    None => drop(self.machines[host].programs.insert(unit, process)),
                    Some(status) if status.success() => {}
                    Some(status) => {
                        self.note(format_args!("{unit} on {} has ended with {status}", self.name(host)));
                        self.start(host, &unit);
                    }
                }
            }
        }
    }

    pub fn signal(&self, host: usize, signal: Signal) {
        self.machines[host].programs.values().for_each(|process| process.signal(signal).unwrap());
    }

    pub fn runs(&self, host: usize, unit: &str) -> bool {
        self.machines[host].programs.contains_key(unit)
    }

    pub fn kill(&mut self, host: usize, unit: &str) {
        self.machines[host].programs.remove(unit);
    }

    /// Stops one program of each of these hosts for a second.
    pub fn stall(&self, hosts: &[usize], unit: &str) {
        self.note(format_args!("{unit} stalls"));
        let programs = hosts.iter().filter_map(|host| self.machines[*host].programs.get(unit));
        programs.clone().for_each(|process| process.signal(Signal::SIGSTOP).unwrap());
        std::thread::sleep(Duration::from_secs(1));
        programs.for_each(|process| process.signal(Signal::SIGCONT).unwrap());
    }

    /// Shuts hosts down together, and starts what ran there, with an empty `/run` and new interfaces for the clients.
    pub fn reboot(&mut self, hosts: &[usize]) {
        hosts.iter().for_each(|host| self.signal(*host, Signal::SIGTERM));
        let mut units = Vec::new();
        for &host in hosts {
            for (unit, mut process) in std::mem::take(&mut self.machines[host].programs) {
                super::rounds::until("a program ends", || process.exit_status().unwrap().is_some());
                units.push((host, unit));
            }
            self.hosts.wipe_run(host).unwrap();
            if !self.machines[host].hindrances.contains(&Hindrance::MissingInterface) {
                self.net().remove_clients_card(host).unwrap();
                self.net().add_clients_card(host).unwrap();
                self.set_cable(host);
            }
        }
        units.iter().for_each(|(host, unit)| self.start(*host, unit));
    }

    /// Ends all programs of the hosts at one moment, and drops what their disks had not synced.
    pub fn cut_power(&mut self, hosts: &[usize]) {
        hosts.iter().for_each(|host| self.signal(*host, Signal::SIGSTOP));
        for &host in hosts {
            self.machines[host].programs.clear();
            self.hosts.wipe_run(host).unwrap();
            self.hosts.lose_unsynced(&self.hosts.disk_of(host), &mut rand::rng()).unwrap();
        }
    }

    /// Takes hosts out of the operator's reach, or with `None` brings them back. Those that are away reach each other.
    pub fn set_away(&mut self, hosts: &[usize], away: Option<Return>) {
        hosts.iter().for_each(|host| self.machines[*host].away = away);
        let far = Vec::from_iter((0..self.machines.len()).filter(|host| self.machines[*host].away.is_some()));
        self.net().partition(&[&far]).unwrap();
        hosts.iter().for_each(|host| self.set_cable(*host));
    }

    pub fn set_cuts(&mut self, cuts: Vec<(usize, usize)>) {
        for host in 0..self.machines.len() {
            self.net()
                .mute(host, |other| cuts.contains(&(host, other)) || cuts.contains(&(other, host)))
                .unwrap();
        }
        self.cuts = cuts;
    }

    /// Returns whether the disk was sick.
    pub fn repair(&mut self, host: usize) -> bool {
        let was_sick = std::mem::take(&mut self.machines[host].has_sick_disk);
        if was_sick {
            self.hosts.set_health(host, Health::Well).unwrap();
            self.hosts.free_disk(host).unwrap();
        }
        was_sick
    }

    /// Replaces the line that begins with `key` in a node's file, on its host and in the folder of `init`, and reloads.
    pub fn declare(&self, host: usize, port: u16, key: &str, line: &str) {
        let (unit, name) = (format!("node-{port}"), format!("node-{port}.conf"));
        let in_folder =
            (!self.machines[host].is_replaced).then(|| Path::new(OUTPUT).join(self.name(host)).join(&name));
        for file in in_folder.into_iter().chain([self.file(host, &name)]) {
            let text = fs::read_to_string(&file).unwrap();
            let others = text.lines().filter(|old| !old.starts_with(&format!("{key} ")));
            fs::write(file, Vec::from_iter(others.chain([line, ""])).join("\n")).unwrap();
        }
        self.machines[host].programs[&unit].signal(Signal::SIGHUP).unwrap();
    }

    fn agent_file(&self, host: usize) -> PathBuf {
        self.hosts.folder.join(agent_dir(host)).join("vip-hook.yaml")
    }

    /// Runs the agent's program on a host. Returns whether it has succeeded.
    pub fn ask_agent(&self, host: usize, words: &[&str]) -> bool {
        let (file, mut command) =
            (self.agent_file(host), self.net().host(host).command(binaries::vip_hook().unwrap()));
        command.current_dir(file.parent().unwrap()).env("REDOUBT_VIP_CONFIG", &file).args(words);
        output_of(&mut command, "").inspect_err(|why| self.note(why)).is_ok()
    }

    /// Has a host's agent run with this list of Sentinels. Returns whether it did not before.
    pub fn tell_agent(&mut self, host: usize, sentinels: &[&str]) -> bool {
        let (text, wanted) =
            (fs::read_to_string(self.agent_file(host)).unwrap(), format!("sentinels: {sentinels:?}"));
        let line = text.lines().find(|line| line.starts_with("sentinels:")).unwrap();
        if line != wanted {
            fs::write(self.agent_file(host), text.replace(line, &wanted)).unwrap();
        }
        if !self.runs(host, AGENT) {
            self.start(host, AGENT);
            return true;
        }
        if line != wanted {
            self.machines[host].programs[AGENT].signal(Signal::SIGHUP).unwrap();
        }
        line != wanted
    }

    /// Resets every connection of a host, so that each link needs a new handshake and login.
    pub fn close_links(&self, host: usize) {
        let closed =
            output_of(self.net().host(host).command("ss").args(["-KHtn", "state", "established"]), "")
                .unwrap();
        self.note(format_args!("{} links of {} are closed", closed.lines().count(), self.name(host)));
    }
}
