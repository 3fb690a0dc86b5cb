//! `init`, `add` and `remove` on hosts in network namespaces, with the ports, passwords and certificates of `init`.

mod cut_off;
mod declared;
mod groups;
mod large;
mod libraries;
mod limits;
mod queues;
mod report;
mod resends;
mod shards;
mod simple;
mod verdicts;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use redoubt_harness::netns::{Net, isolated};
use redoubt_harness::process::Process;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::{binaries, wait};
use redoubt_net::blocking::Connection;
use redoubt_net::tls::{Certificates, Purpose, Settings};
use redoubt_wire::glob::glob_match;
use redoubt_wire::resp::value::{Value, encode_command};

use crate::{Run, ctl, run, scratch};

const LIMIT: Duration = Duration::from_secs(120);
/// The host of the operator and the application. The others are 10.0.0.1 to 10.0.0.4, numbered from 0.
const DESK: usize = 4;

struct Site {
    /// The programs of each host, by the names of their files.
    programs: BTreeMap<usize, BTreeMap<String, Process>>,
    net: Net,
    scratch: Scratch,
    /// The host whose `redoubtctl.conf` the operator uses.
    logins_of: usize,
}

fn on_a_site(test: &str, body: impl AsyncFnOnce(&mut Site)) {
    on_hosts(test, DESK + 1, body);
}

fn on_hosts(test: &str, hosts: usize, body: impl AsyncFnOnce(&mut Site)) {
    isolated(test, || {
        let net = Net::new(hosts).unwrap();
        let mut site = Site { programs: BTreeMap::new(), net, scratch: scratch(), logins_of: 2 };
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(body(&mut site));
    });
}

impl Site {
    fn out(&self) -> PathBuf {
        self.scratch.path().join("hosts")
    }

    fn folder(&self, host: usize) -> PathBuf {
        self.out().join(self.net.host(host).address.to_string())
    }

    /// Runs `init`. Its line has to end in the option that takes the folder.
    async fn init(&self, line: &str) -> Run {
        let out = self.out().display().to_string();
        let made = ctl(["init"].into_iter().chain(line.split(' ')).chain([out.as_str()])).await;
        made.ends(0, &[]);
        made
    }

    /// The text of a host's file, with its folder in the place of `/etc/redoubt`, and with `/run` in the working directory.
    fn with_own_paths(&self, host: usize, text: &str) -> String {
        text.replace("/etc/redoubt", self.folder(host).to_str().unwrap()).replace("/run/redoubt", "run")
    }

    /// Starts the programs of a host, whose folder stands for `/etc/redoubt`, once `--check-config` has passed their files.
    fn start(&mut self, host: usize) {
        let folder = self.folder(host);
        for entry in fs::read_dir(&folder).unwrap().map(Result::unwrap).collect::<Vec<_>>() {
            let (file, name) = (entry.path().display().to_string(), entry.file_name().into_string().unwrap());
            let args = match name.as_str() {
                "sentinel.conf" => vec![file.clone()],
                "vip-hook.yaml" => vec!["agent".into(), "--config".into(), file.clone()],
                name if name.starts_with("node-") && name.ends_with(".conf") => vec![file.clone()],
                _ => continue,
            };
            let dir = new_folder(self.scratch.path(), &format!("{host}-{name}"));
            let (program, place) = (program_of(&name), self.net.host(host));
            let text = self.with_own_paths(host, &fs::read_to_string(&file).unwrap());
            if name == "vip-hook.yaml" {
                // The path of a socket has to be short. A host that joins has this line from the others already.
                let socket = "socket: /proc/self/cwd/agent.sock\n";
                fs::write(
                    &file,
                    format!("{}{socket}state-dir: {}\n", text.replace(socket, ""), dir.display()),
                )
                .unwrap();
            } else {
                fs::write(&file, text).unwrap();
                let checked = place.command(&program).args(["--check-config", &file]).output().unwrap();
                assert_eq!(String::from_utf8_lossy(&checked.stdout), format!("{file}: no problem found\n"));
            }
            let process = place.start(&program, &args, &dir, &dir.join("log")).unwrap();
            self.programs.entry(host).or_default().insert(name, process);
        }
    }

    /// Puts the `sentinels:` line that a verb has printed into the file of each running agent, and reloads it.
    fn tell_agents(&self, printed: &str) {
        let line = printed.lines().map(str::trim).find(|line| line.starts_with("sentinels:")).expect(printed);
        for (host, programs) in &self.programs {
            let file = self.folder(*host).join("vip-hook.yaml");
            let text = fs::read_to_string(&file).unwrap();
            let old = text.lines().find(|line| line.starts_with("sentinels:")).unwrap();
            fs::write(&file, text.replace(old, line)).unwrap();
            programs["vip-hook.yaml"].signal(Signal::SIGHUP).unwrap();
        }
    }

    async fn ctl(&self, line: &str) -> Run {
        run(&mut self.command(line)).await
    }

    fn command(&self, line: &str) -> tokio::process::Command {
        let [nsenter, options @ ..] = self.net.host(DESK).prefix();
        let file = self.folder(self.logins_of).join("redoubtctl.conf");
        let mut command = crate::patient(binaries::ctl_command(nsenter.as_ref(), &file));
        command.args(options).arg(binaries::built("redoubtctl").unwrap()).args(line.split(' '));
        command
    }

    /// Repeats a verb until it ends with this code and text. A stall can make a verb refuse for a moment.
    async fn until(&self, line: &str, code: i32, text: &str) -> Run {
        let attempt = async || {
            let ended = self.ctl(line).await;
            let said = format!("{}{}", ended.out, ended.err);
            assert!(!said.contains("Gave up"), "{line}: {said}");
            if ended.code == code && said.contains(text) { Ok(ended) } else { Err(said) }
        };
        wait::calmly_until(&format!("`{line}` ends with {code} and {text:?}"), LIMIT, attempt).await.unwrap()
    }

    /// Waits until `status --strict` finds nothing, and returns what it shows.
    async fn healthy(&self) -> String {
        self.until("status --strict", 0, "").await.out
    }

    /// Removes the copies that replicas have set aside when they were given another master.
    fn discard_former_copies(&self) {
        for folder in fs::read_dir(self.scratch.path()).unwrap() {
            drop(fs::remove_file(folder.unwrap().path().join("dump.rdb.aside")));
        }
    }

    /// Waits until the manual explains every file of the running nodes and Sentinels. Temporary files go by themselves.
    async fn has_only_explained_files(&self) {
        let is_explained = |name: &String| {
            // The test has named the log and the runtime folder.
            let mut patterns = redoubt_manual::files::patterns().chain(["log", "run"]);
            patterns.any(|pattern| glob_match(pattern.as_bytes(), name.as_bytes(), false))
        };
        let check = async || {
            let members = self.programs.values().flatten().filter(|(file, _)| file.ends_with(".conf"));
            let entries =
                members.flat_map(|(_, it)| fs::read_dir(format!("/proc/{}/cwd", it.pid())).unwrap());
            let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            let (explained, others): (Vec<_>, Vec<_>) = names.partition(is_explained);
            assert!(explained.contains(&"dump.rdb.state".into()), "{explained:?}");
            if others.is_empty() { Ok(()) } else { Err(others.join(" ")) }
        };
        wait::calmly_until("crates/manual/src/files.rs lists every file", LIMIT, check).await.unwrap();
    }

    /// Connects from the desk, without a certificate of its own.
    fn open(&self, address: &str) -> std::io::Result<Connection> {
        let (authority, address) =
            (self.out().join("application/ca.crt"), address.parse::<SocketAddr>().unwrap());
        let settings = Settings { ca_cert_file: Some(authority.clone()), ..Settings::default() };
        let tls = authority.exists().then(|| Certificates::load(&settings, Purpose::Client).unwrap());
        let open = || Connection::open([address], Duration::from_secs(10), Default::default(), tls.as_ref());
        self.net.host(DESK).run(open)
    }

    /// Sends a command after the command `login`.
    fn ask_after(&self, address: &str, login: &str, line: &str) -> Result<Value, String> {
        let ask = || -> std::io::Result<Value> {
            let mut connection = self.open(address)?;
            let mut bytes = Vec::new();
            for line in [login, line] {
                encode_command(&mut bytes, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            }
            connection.write_all(&bytes)?;
            connection.receive()?;
            Ok(connection.receive()?)
        };
        ask().map_err(|error| error.to_string())
    }

    fn login_of_application(&self) -> String {
        let password = fs::read_to_string(self.out().join("application/password"));
        password.map_or("PING".into(), |text| format!("AUTH application {}", text.trim()))
    }

    /// The administrator's login at the `nodes` or at the `sentinels`.
    fn login_at(&self, members: &str) -> String {
        let blueprint: serde_json::Value =
            serde_json::from_str(&fs::read_to_string(self.out().join("deployment.json")).unwrap()).unwrap();
        format!("AUTH {}", blueprint["passwords"][members].as_str().unwrap())
    }

    /// Sends a command as an application does, with its password.
    fn ask(&self, address: &str, line: &str) -> Result<String, String> {
        let reply = self.ask_after(address, &self.login_of_application(), line)?;
        let text = |value: &Value| String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into_owned();
        match (reply.error_text(), reply.as_slice()) {
            (Some(_), _) => Err(text(&reply)),
            (None, Some(items)) => Ok(items.iter().map(text).collect::<Vec<_>>().join(" ")),
            (None, None) => Ok(text(&reply)),
        }
    }

    /// Sends a command until it is answered, following a cluster's redirections.
    async fn answer(&self, address: &str, line: &str) -> String {
        let attempt = async || match self.ask(address, line) {
            Err(moved) if moved.starts_with("MOVED ") => self.ask(moved.rsplit(' ').next().unwrap(), line),
            other => other,
        };
        wait::calmly_until(line, LIMIT, attempt).await.unwrap()
    }
}

/// The program that reads the file of this name.
fn program_of(file: &str) -> PathBuf {
    let program = match file {
        "sentinel.conf" => "redoubt-sentinel",
        "vip-hook.yaml" => "redoubt-vip-hook",
        _ => "redoubt-node",
    };
    binaries::built(program).unwrap()
}

/// A new folder for one run of a program.
fn new_folder(parent: &Path, name: &str) -> PathBuf {
    let mut paths = (0..).map(|run| parent.join(format!("{name}.{run}")));
    paths.find(|path| !path.exists()).inspect(|path| fs::create_dir(path).unwrap()).unwrap()
}

#[test]
fn with_netns_sentinels_are_set_up_and_the_masters_dead_host_is_replaced() {
    on_a_site("setup::with_netns_sentinels_are_set_up_and_the_masters_dead_host_is_replaced", async |site| {
        site.init("--mode sentinel --vip 10.0.0.100/24 --down-after 5s --http-port 9121 10.0.0.1 10.0.0.2 10.0.0.3 --out")
            .await;
        [2, 1, 0].into_iter().for_each(|host| site.start(host));
        site.healthy().await;
        site.answer("10.0.0.100:6379", "SET kept yes").await;
        for address in ["10.0.0.2:9121", "10.0.0.2:9122", "10.0.0.2:9123"] {
            let connected = site.net.host(DESK).run(|| std::net::TcpStream::connect(address));
            connected.unwrap_or_else(|error| panic!("no HTTP port at {address}: {error}"));
        }
        assert!(site.answer("10.0.0.100:6379", "INFO replication").await.contains("insync_replicas:"));
        assert!(
            site.answer("10.0.0.2:26379", "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")
                .await
                .ends_with(" 6379")
        );
        // Below this version, redis-om saves expiring fields without their expiry.
        assert!(site.answer("10.0.0.100:6379", "INFO server").await.contains("redis_version:7.4.0"));
        assert!(site.ask("10.0.0.1:6379", "CONFIG GET masterauth").unwrap_err().starts_with("NOPERM"));
        site.until("remove 10.0.0.1 --yes", 3, "is a master").await;
        for host in ["10.0.0.2", "10.0.0.3"] {
            site.until(&format!("switchover {host} --dry-run"), 0, &format!("to {host}:6379")).await;
        }
        site.until("status --pass wrong", 1, "refuses the login")
            .await
            .ends(1, &["no member that could be checked"]);

        site.programs.remove(&0);
        site.until("remove 10.0.0.1 --dry-run", 0, "Make Sentinel 10.0.0.3:26379 forget").await;
        site.until("remove 10.0.0.1 --yes", 0, r#"sentinels: ["10.0.0.2:26379", "10.0.0.3:26379"]"#).await;
        // Without --replaces, the new Sentinel's file names the dead master.
        site.init("10.0.0.4 --join")
            .await
            .ends(0, &["redoubtctl add 10.0.0.4", "to your applications again"]);
        site.ctl("add 10.0.0.4 --yes").await.ends(1, &["Nothing listens"]);
        site.start(3);
        let added = site.until("add 10.0.0.4 --yes", 0, "know 10.0.0.4:6379, 10.0.0.4:26379").await;
        site.until("status --strict", 3, "agent-missing").await;
        site.tell_agents(&added.out);
        let status = site.healthy().await;
        assert!(status.contains("10.0.0.4:26379") && !status.contains("10.0.0.1:"), "{status}");
        assert_eq!(site.answer("10.0.0.4:6379", "GET kept").await, "yes");
        assert_eq!(site.answer("10.0.0.100:6379", "GET kept").await, "yes");
        let again = site.until("add 10.0.0.4 --yes", 0, "[OK]").await;
        assert!(!again.out.contains("a replica of"), "{}", again.out);
        site.has_only_explained_files().await;
    });
}

#[tokio::test]
async fn init_says_that_a_certificate_in_place_of_a_password_has_all_rights() {
    let scratch = scratch();
    let out = scratch.path().join("hosts").display().to_string();
    let words = "init --mode cluster --no-passwords 10.0.0.1 10.0.0.2 10.0.0.3 --out".split(' ');
    ctl(words.chain([out.as_str()]))
        .await
        .ends(0, &["*** Without passwords, the application's certificate has all rights"]);
}

#[test]
fn with_netns_an_open_deployment_grows_and_shrinks_and_takes_no_node_with_data() {
    on_a_site(
        "setup::with_netns_an_open_deployment_grows_and_shrinks_and_takes_no_node_with_data",
        async |site| {
            let off = "--no-passwords --no-tls --no-strict-trust --no-appendonly --no-maxmemory --no-in-sync --no-down-on-refused";
            let made = site
                .init(&format!("--mode sentinel --down-after 10000 {off} 10.0.0.1 10.0.0.2 10.0.0.3 --out"))
                .await;
            made.ends(0, &["has all rights"]);
            site.init("10.0.0.4 --join").await;
            (0..4).for_each(|host| site.start(host));
            site.answer("10.0.0.4:6379", "SET own data").await;
            site.until("add 10.0.0.4 --yes", 1, "holds data").await;
            assert_eq!(site.answer("10.0.0.4:6379", "GETDEL own").await, "data");
            site.until("add 10.0.0.4 --yes", 0, "quorum of all Sentinels to 3").await;
            site.healthy().await;
            assert!(site.answer("10.0.0.1:26379", "SENTINEL MASTER mymaster").await.contains("quorum 3"));
            site.until(
                "remove 10.0.0.2,10.0.0.3,10.0.0.4,10.0.0.1:26379 --yes",
                3,
                "no Sentinel would be left",
            )
            .await;

            // A node that could not log in again must not be stopped for a while, but it may go for good.
            site.answer("10.0.0.2:6379", "CONFIG SET masterauth wrong").await;
            site.until("can-stop 10.0.0.1:26379 --json 10.0.0.2", 3, "`masterauth` that is wrong").await;
            // A survey that begins at a Sentinel which has forgotten the others still finds them.
            site.answer("10.0.0.3:26379", "SENTINEL RESET mymaster").await;
            let status = site.ctl("status 10.0.0.3:26379").await;
            assert!(status.out.contains("10.0.0.4:26379"), "{}", status.out);
            site.until("remove 10.0.0.2 --yes --json", 0, r#""removed""#).await;
            assert!(!site.healthy().await.contains("10.0.0.2:"));
            assert!(site.answer("10.0.0.4:26379", "SENTINEL MASTER mymaster").await.contains("quorum 2"));
            assert!(site.ask("10.0.0.2:6379", "PING").is_err());
        },
    );
}

#[test]
fn with_netns_a_cluster_is_set_up_gets_a_dead_host_replaced_and_grows() {
    on_a_site("setup::with_netns_a_cluster_is_set_up_gets_a_dead_host_replaced_and_grows", async |site| {
        let made = site
            .init("--mode cluster --down-after 5000 --json 10.0.0.1 10.0.0.2 10.0.0.3 --out")
            .await
            .json();
        (0..3).for_each(|host| site.start(host));
        let create =
            made["commands"]["at_last"][0].as_str().unwrap().strip_prefix("sudo redoubtctl ").unwrap();
        site.until(create, 0, "").await;
        site.healthy().await;
        for key in 0..12 {
            site.answer("10.0.0.3:6379", &format!("SET {key} kept")).await;
        }
        site.until("remove 10.0.0.1 --yes", 3, "is a master").await;
        // A cluster's replication is asynchronous, so the host may die only once both copies of each key are there.
        let copied = async || {
            let nodes = (1..=3).flat_map(|host| [6379, 6380].map(|port| format!("10.0.0.{host}:{port}")));
            let keys = nodes.map(|node| site.ask(&node, "KEYS *")).collect::<Result<Vec<_>, _>>()?.join(" ");
            if keys.split_whitespace().count() == 24 { Ok(()) } else { Err(keys) }
        };
        wait::calmly_until("the keys are copied", LIMIT, copied).await.unwrap();

        site.until("user set reports on >secret ~* +@read --yes", 0, "[OK]").await;
        // The verb has written the user into the folder, which the members run on here.
        site.programs.values().flat_map(BTreeMap::values).for_each(|it| it.signal(Signal::SIGHUP).unwrap());
        site.programs.remove(&0);
        let joined = site.init("10.0.0.4 --replaces 10.0.0.1 --join").await;
        joined.ends(0, &["redoubtctl remove 10.0.0.1", "redoubtctl add 10.0.0.4"]);
        site.start(3);
        site.until("remove 10.0.0.1 --yes", 0, "have forgotten 10.0.0.1:6379, 10.0.0.1:6380").await;
        site.until("add 10.0.0.4 --yes", 0, "know 10.0.0.4:6379, 10.0.0.4:6380").await;
        assert!(!site.healthy().await.contains("10.0.0.1:"));
        site.has_only_explained_files().await;
        // The user was made after `init`, and the new host has it in its files too.
        assert!(
            fs::read_to_string(site.folder(3).join("node-6380.conf")).unwrap().contains("user reports on")
        );

        fs::remove_dir_all(site.folder(0)).unwrap();
        site.init("10.0.0.1 --join").await;
        site.start(0);
        site.until("add 10.0.0.1 --shard --yes", 0, "know 10.0.0.1:6379, 10.0.0.1:6380").await;
        site.discard_former_copies();
        site.healthy().await;
        assert!(site.answer("10.0.0.1:6379", "CLUSTER INFO").await.contains("cluster_size:4"));
        site.until("remove 10.0.0.1:6380 --yes", 0, "then has no replica").await;
        assert!(site.ask("10.0.0.1:6380", "PING").is_err());
        for key in 0..12 {
            assert_eq!(site.answer("10.0.0.3:6379", &format!("GET {key}")).await, "kept");
        }
    });
}

#[test]
fn with_netns_status_finds_a_certificate_that_was_issued_for_another_host() {
    on_a_site(
        "setup::with_netns_status_finds_a_certificate_that_was_issued_for_another_host",
        async |site| {
            site.init("--mode sentinel --down-after 5s 10.0.0.1 10.0.0.2 10.0.0.3 --out").await;
            for file in ["tls/host.crt", "tls/host.key"] {
                fs::copy(site.folder(0).join(file), site.folder(2).join(file)).unwrap();
            }
            (0..3).for_each(|host| site.start(host));
            site.until("status --strict --json", 3, "lacks the address 10.0.0.3").await;
        },
    );
}
