//! The deployments under configs/ keep every acknowledged write through a partition of the master and a kill of all members.
//!
//! Each member gets a host of its own, so that it can be cut off. Only addresses and paths of the files change for that.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use redoubt_harness::client::Blocking;
use redoubt_harness::netns::{Net, isolated};
use redoubt_harness::process::Process;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::{binaries, wait};

const LIMIT: Duration = Duration::from_secs(90);
const NODE: &str = "redoubt-node";
const SENTINEL: &str = "redoubt-sentinel";
/// The lines that open a file for loopback to the other hosts.
const OPEN: &str = "bind 0.0.0.0\nprotected-mode no\n";

struct Member {
    program: &'static str,
    port: u16,
    file: String,
    options: Vec<String>,
}

fn shipped(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs").join(name)).unwrap()
}

fn member(program: &'static str, port: u16, file: &str) -> Member {
    Member { program, port, file: file.replace("/run/redoubt", "run"), options: Vec::new() }
}

/// The members of a Compose file, as the image's entry point starts them. Their names become the hosts' addresses.
fn of_compose(name: &str) -> Vec<Member> {
    let mut text = shipped(name);
    for number in 1..=6 {
        text = text.replace(&format!("node-{number}"), &format!("10.0.0.{number}"));
        text = text.replace(&format!("sentinel-{number}"), &format!("10.0.0.{}", number + 3));
    }
    let mut compose: serde_yaml::Value = serde_yaml::from_str(&text).unwrap();
    compose.apply_merge().unwrap();
    compose.apply_merge().unwrap();
    let mut members = Vec::new();
    for service in compose["services"].as_mapping().unwrap().values() {
        let mut words = Vec::from_iter(service["command"].as_str().unwrap().split(' ').map(String::from));
        let first_config = service["environment"]["REDOUBT_FIRST_CONFIG"].as_str().unwrap_or_default();
        let mut one = match words[0].as_str() {
            "node" => member(NODE, 6379, first_config),
            "sentinel" => member(SENTINEL, 26379, first_config),
            "--port" => member(NODE, words[1].parse().unwrap(), &(shipped("cluster-mode/node.conf") + OPEN)),
            _ => member(NODE, 6379, &shipped("cluster-mode/node.conf")),
        };
        words.drain(..usize::from(!words[0].starts_with('-')));
        one.options = words;
        members.push(one);
    }
    members
}

/// An example for systemd with the lines that its comments have for several machines, apart from the passwords.
fn uncommented(name: &str) -> String {
    let mut file = String::new();
    for line in shipped(name).lines() {
        let is_directive = line.starts_with("# target-") || line.starts_with("# sentinel ");
        let is_optional = ["…", "trust", "vip"].iter().any(|word| line.contains(word));
        file += if is_directive && !is_optional { &line[2..] } else { line };
        file += "\n";
    }
    file + OPEN
}

struct Running {
    processes: Vec<Process>,
    members: Vec<Member>,
    /// The last host is the client's.
    net: Net,
    scratch: Scratch,
    acknowledged: Vec<u64>,
    sent: u64,
}

impl Running {
    fn new(members: Vec<Member>) -> Running {
        let (net, scratch) = (Net::new(members.len() + 1).unwrap(), crate::scratch());
        for (host, member) in members.iter().enumerate() {
            fs::write(scratch.subdir(&host.to_string()).unwrap().join("file"), &member.file).unwrap();
        }
        Running { processes: Vec::new(), members, net, scratch, acknowledged: Vec::new(), sent: 0 }
    }

    /// Kills all members that run, and starts all.
    fn start(&mut self) {
        self.processes.iter().for_each(|process| process.signal(nix::sys::signal::SIGSTOP).unwrap());
        self.processes.drain(..).for_each(|mut process| process.kill().unwrap());
        for (host, member) in self.members.iter().enumerate() {
            let dir = self.scratch.path().join(host.to_string());
            let words = [vec![dir.join("file").display().to_string()], member.options.clone()].concat();
            self.processes.push(
                self.net
                    .host(host)
                    .start(&binaries::built(member.program).unwrap(), &words, &dir, &dir.join("log"))
                    .unwrap(),
            );
        }
    }

    fn nodes(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|host| self.members[*host].program == NODE).collect()
    }

    /// Asks a member from its own host, where a partition does not hide it.
    fn ask<T: redis::FromRedisValue + Send>(&self, host: usize, words: &[&str]) -> Result<T, String> {
        let address = SocketAddr::from(([127, 0, 0, 1], self.members[host].port));
        let ask = || Blocking::connect(address, Duration::from_secs(3))?.ask(words);
        self.net.host(host).run(ask).map_err(|why| why.to_string())
    }

    fn write(&mut self, host: usize) -> bool {
        self.sent += 1;
        let is_acknowledged = self.ask::<u8>(host, &["SADD", "numbers", &self.sent.to_string()]).is_ok();
        self.acknowledged.extend(is_acknowledged.then_some(self.sent));
        is_acknowledged
    }

    /// Writes to these nodes until one of them acknowledges, and returns that one.
    async fn master_among(&mut self, hosts: &[usize]) -> usize {
        let write = async || hosts.iter().copied().find(|host| self.write(*host)).ok_or("none acknowledges");
        wait::calmly_until("a master takes writes", LIMIT, write).await.unwrap()
    }

    async fn shows(&self, host: usize, words: &[&str], text: &str) {
        let look = async || match self.ask::<String>(host, words)? {
            said if said.contains(text) => Ok(()),
            said => Err(said),
        };
        wait::calmly_until(text, LIMIT, look).await.unwrap();
    }

    async fn create_cluster(&self) {
        let mut create = self.net.host(self.members.len()).command(binaries::built(NODE).unwrap());
        create.args(["cluster", "create", "--cluster-replicas", "1", "--cluster-yes"]);
        for host in self.nodes() {
            self.shows(host, &["PING"], "PONG").await;
            create.arg(format!("{}:{}", self.net.host(host).address, self.members[host].port));
        }
        let output = create.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    async fn has_all_writes(&mut self, hosts: &[usize]) -> usize {
        let master = self.master_among(hosts).await;
        let read = async || self.ask::<Vec<u64>>(master, &["SMEMBERS", "numbers"]);
        let present = wait::calmly_until("the master answers", LIMIT, read).await.unwrap();
        let lost = Vec::from_iter(self.acknowledged.iter().filter(|number| !present.contains(number)));
        assert!(lost.is_empty(), "{lost:?} of {:?} are lost", self.acknowledged);
        master
    }

    async fn survives_a_partition(&mut self) {
        let mut others = self.nodes();
        let master = self.master_among(&others).await;
        self.shows(master, &["INFO", "replication"], "insync_replicas:1").await;
        others.retain(|host| *host != master);
        self.net.partition(&[&[master]]).unwrap();
        for _ in 0..3 {
            self.write(master);
        }
        self.has_all_writes(&others).await;
        self.net.heal().unwrap();
        self.shows(master, &["INFO", "replication"], "master_link_status:up").await;
    }

    async fn survives_a_kill_of_all(&mut self) {
        let nodes = self.nodes();
        for _ in 0..20 {
            self.master_among(&nodes).await;
        }
        self.start();
        self.has_all_writes(&nodes).await;
    }
}

fn keeps_its_writes(test: &str, members: impl FnOnce() -> Vec<Member>) {
    isolated(&format!("shipped::{test}"), || {
        let mut running = Running::new(members());
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            running.start();
            if running.members[0].file.contains("\ncluster-enabled yes") {
                running.create_cluster().await;
            }
            if running.members.len() > 1 {
                running.survives_a_partition().await;
            }
            running.survives_a_kill_of_all().await;
        });
    });
}

#[test]
fn with_netns_the_example_for_systemd() {
    keeps_its_writes("with_netns_the_example_for_systemd", || {
        vec![member(NODE, 6379, &shipped("systemd/node-6379.conf"))]
    });
}

#[test]
fn with_netns_three_machines_by_the_comments_for_systemd() {
    keeps_its_writes("with_netns_three_machines_by_the_comments_for_systemd", || {
        let nodes = (0..3).map(|_| member(NODE, 6379, &uncommented("systemd/node-6379.conf")));
        nodes.chain((0..3).map(|_| member(SENTINEL, 26379, &uncommented("systemd/sentinel.conf")))).collect()
    });
}

#[test]
fn with_netns_the_files_of_sentinel_mode() {
    keeps_its_writes("with_netns_the_files_of_sentinel_mode", || {
        let mut members = Vec::new();
        for (program, name, ports) in [(NODE, "node", 6378), (SENTINEL, "sentinel", 26378)] {
            for number in 1..=3 {
                let mut file = shipped(&format!("sentinel-mode/{name}-{number}.conf")) + OPEN;
                assert!(!file.contains("\nrequirepass"), "a password that everybody knows protects nothing");
                for node in 1..=3 {
                    let port = 6378 + node;
                    file = file.replace(&format!("127.0.0.1 {port}"), &format!("10.0.0.{node} {port}"));
                }
                members.push(member(program, ports + number, &file));
            }
        }
        members
    });
}

#[test]
fn with_netns_compose_under_sentinels() {
    keeps_its_writes("with_netns_compose_under_sentinels", || of_compose("sentinel-mode/compose.yaml"));
}

#[test]
fn with_netns_compose_as_a_cluster() {
    keeps_its_writes("with_netns_compose_as_a_cluster", || of_compose("cluster-mode/compose.yaml"));
}

/// These are also the nodes that the README of cluster-mode starts by hand.
#[test]
fn with_netns_compose_for_clients_on_the_host() {
    keeps_its_writes("with_netns_compose_for_clients_on_the_host", || {
        of_compose("cluster-mode/compose.host.yaml")
    });
}
