//! The faults of a round. They pile up: none is mended before the operator has been told to.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use redoubt_harness::client::info_fields;
use redoubt_harness::compare::disks::Health;
use redoubt_harness::tool::output_of;

use super::address::Hindrance;
use super::ledger::BACKUPS;
use super::operator::ask;
use super::rounds::{PAUSE, Round, until};
use super::site::{AGENT, Layout, Return};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    KilledVerb,
    LostHosts,
    /// Hosts go on running, out of the reach of the others and of the operator.
    Partition,
    /// Hosts do not reach each other, and the operator reaches all.
    CutLinks,
    LostVolumes,
    PowerCut,
    OldFiles,
    SickDisks,
    /// Hosts cannot hold the virtual IP.
    Hindered(Hindrance),
    SlowCommand,
    Stall,
}

const FAULTS: [Fault; 8] = [
    Fault::KilledVerb,
    Fault::LostHosts,
    Fault::Partition,
    Fault::CutLinks,
    Fault::LostVolumes,
    Fault::PowerCut,
    Fault::OldFiles,
    Fault::SickDisks,
];

/// The further faults of a deployment with a virtual IP.
const AT_THE_ADDRESS: [Fault; 6] = [
    Fault::Hindered(Hindrance::PulledCable),
    Fault::Hindered(Hindrance::MissingInterface),
    Fault::Hindered(Hindrance::DeadAgent),
    Fault::Hindered(Hindrance::Maintenance),
    Fault::SlowCommand,
    Fault::Stall,
];

/// Whether a node is a replica outside of its master's set. Returns `None` unless it is a replica, and both of them answer.
fn is_spare(node: SocketAddr) -> Option<bool> {
    let info = |node| Some(info_fields(&ask::<String>(node, &["INFO", "replication"])?.ok()?));
    let own = info(node)?;
    let master = info(format!("{}:{}", own.get("master_host")?, own.get("master_port")?).parse().ok()?)?;
    Some(!master.get("insync_set")?.contains(own.get("insync_copy")?))
}

impl Round {
    /// Injects one to three faults, while an application writes.
    pub fn break_things(&mut self) {
        let count = self.random.random_range(1..=3);
        let mut possible = FAULTS.to_vec();
        if self.site.layout == Layout::Sentinels {
            possible.extend(AT_THE_ADDRESS);
        }
        let mut faults = Vec::from_iter((0..count).map(|_| *possible.choose(&mut self.random).unwrap()));
        // Most verbs refuse to begin in a deployment that is broken already.
        faults.sort_by_key(|fault| *fault != Fault::KilledVerb);
        self.write_for(Duration::from_secs(1));
        (0..3).for_each(|host| self.keep_old_files(host));
        self.write_for(Duration::from_secs(1));
        for fault in faults {
            self.inject(fault);
            self.ledger.allow_for_cut_links(&self.site.cuts);
            self.broken_at = Instant::now();
            // The next event comes at once, during a failover, or after it.
            let span_ms = *[0, 2000, 5000].choose(&mut self.random).unwrap();
            self.write_for(Duration::from_millis(span_ms));
        }
    }

    fn write_for(&mut self, span: Duration) {
        let start = Instant::now();
        let is_beyond = |host: &usize| self.site.machines[*host].away.is_some() && self.site.has_power(*host);
        let beyond = Vec::from_iter((0..3).filter(is_beyond));
        while start.elapsed() < span {
            std::thread::sleep(PAUSE);
            self.site.supervise();
            if !beyond.is_empty() {
                self.ledger.write_beyond(&self.site, &beyond);
            }
            self.ledger.write(&self.site);
        }
    }

    /// Copies a host's disk as a snapshot of its machine would.
    fn keep_old_files(&self, host: usize) {
        self.site.signal(host, Signal::SIGSTOP);
        output_of(
            Command::new("cp").arg("-aT").arg(self.site.hosts.disk_of(host)).arg(format!("old-{host}")),
            "",
        )
        .unwrap();
        self.site.signal(host, Signal::SIGCONT);
    }

    fn inject(&mut self, fault: Fault) {
        let Round { site, random, ledger, .. } = self;
        let spares_home = matches!(fault, Fault::LostHosts | Fault::Partition | Fault::LostVolumes);
        let mut hosts = site.in_reach();
        hosts.retain(|host| *host < 3 && !(spares_home && *host == site.home));
        hosts.shuffle(random);
        hosts.truncate(random.random_range(1..=hosts.len().max(1)));
        let names = Vec::from_iter(hosts.iter().map(|host| site.name(*host)));
        site.note(format_args!("FAULT {fault:?} on {names:?}"));
        match fault {
            // A round has one restore at most, since `backup` refuses the data of an unfinished one.
            Fault::KilledVerb if random.random_ratio(1, 3) && !fs::exists(BACKUPS).unwrap() => {
                return self.kill_restore();
            }
            Fault::KilledVerb => return self.kill_verb(hosts[0]),
            Fault::Hindered(hindrance) => return hosts.iter().for_each(|host| site.hinder(*host, hindrance)),
            Fault::SlowCommand => return self.slow_down(&hosts),
            Fault::Stall => {
                return site.stall(&hosts, ["node-6379", "sentinel", AGENT].choose(random).unwrap());
            }
            Fault::CutLinks => {
                let others = (1..=random.random_range(1..=2)).map(|step| (hosts[0], (hosts[0] + step) % 3));
                return site.set_cuts(others.collect());
            }
            Fault::SickDisks => {
                for host in hosts {
                    let (name, done) = match random.random_range(0..3) {
                        0 => ("is full", site.hosts.fill_disk(host)),
                        1 => ("hangs", site.hosts.set_health(host, Health::Hangs)),
                        _ => ("is read-only", site.hosts.set_health(host, Health::ReadOnly)),
                    };
                    done.unwrap();
                    site.note(format_args!("the disk of {} {name}", site.name(host)));
                    site.machines[host].has_sick_disk = true;
                }
                return;
            }
            Fault::LostHosts | Fault::Partition => {
                let last = if fault == Fault::LostHosts { Return::Never } else { Return::OnRequest };
                let back =
                    *[Return::AfterService, Return::AfterReplacement, last, last].choose(random).unwrap();
                site.note(format_args!("they return: {back:?}"));
                site.set_away(&hosts, Some(back));
                if fault == Fault::LostHosts {
                    site.cut_power(&hosts);
                }
                return ledger.take_stock(site);
            }
            Fault::PowerCut => {
                let nodes = site.in_reach().into_iter().flat_map(|host| site.nodes_on(host));
                let spares = Vec::from_iter(nodes.filter(|node| is_spare(*node) == Some(true)));
                site.cut_power(&hosts);
                ledger.note_spares(site, &spares);
            }
            Fault::LostVolumes | Fault::OldFiles => site.cut_power(&hosts),
        }
        for &host in hosts.iter().filter(|_| fault != Fault::PowerCut) {
            site.repair(host);
            fs::remove_dir_all(site.volume(host)).unwrap();
            if fault == Fault::OldFiles {
                output_of(
                    Command::new("cp").arg("-aT").arg(format!("old-{host}")).arg(site.hosts.disk_of(host)),
                    "",
                )
                .unwrap();
            }
        }
        ledger.take_stock(site);
        for host in hosts {
            site.boot(host);
        }
    }

    /// Sends the nodes of these hosts a command that takes longer than an agent's lease, one after the other.
    pub fn slow_down(&self, hosts: &[usize]) {
        for node in hosts.iter().flat_map(|host| self.site.nodes_on(*host)) {
            let reply = ask::<()>(node, &["DEBUG", "SLEEP", "1.5"]);
            self.site.note(format_args!("the slow command on {node} ends with {reply:?}"));
        }
    }

    /// Takes a backup, and kills its restore while that replaces the data.
    fn kill_restore(&mut self) {
        until("a backup is taken", || self.site.run(["backup", BACKUPS]).code == 0);
        self.ledger.note_backup();
        self.kill_halfway(&format!("restore {BACKUPS}"), "From now on", 2);
        // The ledger knows the newest history by its latest key, which the restore may have deleted.
        until("all slots take writes", || self.ledger.write(&self.site));
    }

    /// Kills one of the verbs that change members or settings.
    fn kill_verb(&mut self, host: usize) {
        let mut status = serde_json::Value::Null;
        until("status lists a replica", || {
            status = self.site.run(["status", "--json"]).json();
            status["nodes"].as_array().is_some_and(|nodes| nodes.iter().any(|node| node["role"] == "replica"))
        });
        let first = |role: &str| {
            status["nodes"].as_array().unwrap().iter().find(|node| node["role"] == role).unwrap()
        };
        let [master, replica] = ["master", "replica"].map(|role| first(role)["address"].as_str().unwrap());
        let line = match (self.random.random_range(0..7), first("master")["id"].as_str()) {
            (0, _) => format!("drain {}", self.site.name(host)),
            (1, _) => "config set maxmemory 200mb".into(),
            (2, _) => "user set reader on nopass".into(),
            (3, _) => format!("remove {replica}"),
            (4, _) => {
                self.site.provide();
                format!("add {}", self.site.name(self.site.machines.len() - 1))
            }
            (5, Some(id)) if self.site.layout == Layout::ThreeShards => {
                format!("cluster reshard {master} --from all --to {id} --slots 4000")
            }
            _ => format!("switchover --to {replica}"),
        };
        self.kill_halfway(&line, "plan", 5);
    }

    /// Runs a verb, and kills it a few milliseconds after one of the `most_lines` lines from that with `cue` on.
    pub fn kill_halfway(&mut self, line: &str, cue: &str, most_lines: usize) {
        self.site.note(format_args!("redoubtctl {line}"));
        let mut verb = self.site.ctl(line.split(' ')).spawn().unwrap();
        let mut lines = BufReader::new(verb.stdout.take().unwrap()).lines().map_while(Result::ok);
        let steps =
            lines.by_ref().skip_while(|line| !line.contains(cue)).filter(|line| !line.starts_with("  "));
        steps.take(self.random.random_range(1..=most_lines)).for_each(|line| self.site.note(line));
        std::thread::sleep(Duration::from_millis(1 << self.random.random_range(0..8)));
        verb.kill().unwrap();
        self.site.note(format_args!("the verb has ended with {}", verb.wait().unwrap()));
    }
}
