//! Planned restarts and switchovers under real client libraries whose writes must not be repeated.
//!
//! No write may be lost or doubled, and none may be in doubt for a client that takes the maintenance pushes. The long
//! form runs one series and allows none. The short form has to pass on a machine that stalls programs for longer than a node
//! or an agent waits. So each writer measures how long it was held up when it lost a connection with a write. A write in
//! doubt without such a stall fails the test. A series with a stall is reported and run again, since it proves nothing.

mod interpreters;
mod repeats;

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::reshard::Way;
use redoubt_harness::cluster::{self, Cluster};
use redoubt_harness::deployment::{self, Deployment, MASTER_NAME};
use redoubt_harness::netns::isolated;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::vip::site::{NODE_PORT, SENTINEL_PORT, VIP};
use redoubt_harness::vip::{self, Site};
use redoubt_harness::wait;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

const LIMIT: Duration = Duration::from_secs(60);
/// The failure timeouts, so long that a stall of the machine causes no failover.
const NEVER_DOWN_MS: u64 = 30_000;
const LINES: [&str; 2] = ["appendonly yes", "shutdown-on-sigterm failover"];
const SWITCHOVER: [&str; 4] = ["SENTINEL", "FAILOVER", MASTER_NAME, "COORDINATED"];

/// The restarts in a series of the short form.
const FEW: u64 = 2;
/// The writes that one stall can put in doubt: one of each client that takes the pushes.
const ONE_STALL: u64 = 2;
/// The time for which a node waits for a dismissed client's next command, in ms, less the error of its timer.
const STALL_MS: u64 = 45;

fn restarts() -> u64 {
    repeats::count("REDOUBT_PLANNED_RESTARTS", FEW, 50)
}

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A writer in a process of its own.
struct Writer {
    name: &'static str,
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Writer {
    async fn line(&mut self) -> String {
        let line = tokio::time::timeout(LIMIT, self.lines.next_line()).await;
        line.ok().and_then(Result::unwrap).unwrap_or_else(|| panic!("{} does not write", self.name))
    }
}

/// redis-py, node-redis and a plain RESP2 client.
struct Writers([Writer; 3]);

impl Writers {
    /// Starts the writers, with lists in slot 0. `command` makes the command that runs a program on the clients' host.
    async fn start(
        series: u32,
        mode: &str,
        servers: &[SocketAddr],
        command: impl Fn(&OsStr) -> Command,
    ) -> Writers {
        let writers =
            [("redis-py", Some("3")), ("node-redis", None), ("plain", Some("2"))].map(|(name, protocol)| {
                let (program, script) = match protocol {
                    Some(_) => (interpreters::python(), interpreters::script("python", "planned.py")),
                    None => ("node".into(), interpreters::script("node", "planned.js")),
                };
                let mut command = command(program.as_os_str());
                command.arg(script).arg(format!("{{3560}}{name}:{series}")).args(protocol).arg(mode);
                command
                    .args(servers.iter().map(ToString::to_string))
                    .env("NODE_PATH", interpreters::node_modules());
                let mut process =
                    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
                let lines = BufReader::new(process.stdout.take().unwrap()).lines();
                Writer { name, process, lines }
            });
        let mut writers = Writers(writers);
        writers.flow().await;
        writers
    }

    /// Waits until each writer has had further writes acknowledged.
    async fn flow(&mut self) {
        for writer in &mut self.0 {
            writer.process.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
        }
        for writer in &mut self.0 {
            assert_eq!(writer.line().await, "flows");
        }
    }

    /// Stops the writers and checks their counts. Returns the writes in doubt of those that take the pushes.
    async fn in_doubt(self, what: &str) -> u64 {
        let (mut in_doubt, mut starts) = (0, 0);
        for mut writer in self.0 {
            drop(writer.process.stdin.take());
            let counts: serde_json::Value = serde_json::from_str(&writer.line().await).unwrap();
            println!("{what}, {} restarts, {}: {counts}", restarts(), writer.name);
            for name in ["lost", "doubled", "refused_but_stored"] {
                assert_eq!(counts[name], 0, "{name} of {}", writer.name);
            }
            if writer.name != "plain" {
                let count = |name: &str| counts[name].as_u64().unwrap_or(0);
                // The end of a move does not reach a connection that was lost or dropped.
                let most_starts = count("ends") + count("given_up") + count("in_doubt");
                assert!(
                    (count("ends")..=most_starts).contains(&count("starts")),
                    "pushes to {}",
                    writer.name
                );
                assert!(restarts() <= FEW || count("starts") > 0, "no push reached {}", writer.name);
                for held_up_ms in counts["held_up_ms"].as_array().unwrap() {
                    assert!(
                        held_up_ms.as_u64() >= Some(STALL_MS),
                        "{} was in doubt without a stall",
                        writer.name
                    );
                }
                in_doubt += count("in_doubt");
                starts += count("starts");
            }
        }
        assert!(starts > 0, "no push reached a client");
        in_doubt
    }
}

/// Runs a series, which returns its writes in doubt, and asserts that it has none. The short form repeats it while at most
/// `excused` writes were in doubt in all, each after a stall.
async fn assert_no_doubt(excused: u64, mut series: impl AsyncFnMut(u32) -> u64) {
    let mut total = 0;
    for number in 0.. {
        match series(number).await {
            0 => return,
            in_doubt => total += in_doubt,
        }
        assert!(restarts() <= FEW && total <= excused, "{total} writes were in doubt");
        println!("stalls have put {total} writes in doubt, so the series runs again");
    }
}

async fn restart(node: &mut Server) {
    node.terminate().await.unwrap();
    node.restart().await.unwrap();
}

/// Asks for a switchover until the master, whose INFO `info` returns, is a replica. A stall can call one off.
async fn switch_over(ask: impl AsyncFn() -> bool, info: impl AsyncFn() -> String) {
    let is_replica = async || info().await.contains("role:slave").then_some(()).ok_or("it is the master");
    let attempt = async || match ask().await {
        true => {
            wait::until("the role changes", LIMIT / 6, is_replica).await.map_err(|error| error.to_string())
        }
        false => is_replica().await.map_err(String::from),
    };
    wait::calmly_until("the master has handed over", LIMIT, attempt).await.unwrap();
}

async fn under_sentinels(set_size: u32) {
    let shape = deployment::Shape {
        down_after_ms: NEVER_DOWN_MS,
        ..deployment::Shape::usual(Binaries::locate(None, None).unwrap())
    };
    let adapt = |_, node| {
        LINES.into_iter().fold(node, ServerSpec::line).line(format!("target-sync-replicas {set_size}"))
    };
    let mut deployment = Deployment::start_adapted(&shape, scratch(), adapt, |_, one| one).await.unwrap();
    assert_no_doubt(ONE_STALL, async |series| {
        let sentinels = deployment.sentinel_addrs();
        let mut writers =
            Writers::start(series, "sentinel", &sentinels, |program| Command::new(program)).await;
        for _ in 0..restarts() {
            let master = deployment.settled(LIMIT).await.unwrap();
            restart(&mut deployment.nodes[master]).await;
            writers.flow().await;
        }
        let master = deployment.settled(LIMIT).await.unwrap();
        let ask = async || deployment.sentinels[0].ask::<()>(&SWITCHOVER).await.is_ok();
        // The Sentinel may close the connection that asks.
        let info = async || deployment.nodes[master].ask(&["INFO", "replication"]).await.unwrap_or_default();
        switch_over(ask, info).await;
        writers.flow().await;
        writers.in_doubt(&format!("Sentinels, set of {set_size}")).await
    })
    .await;
}

mod with_python_with_node_js {
    use super::*;

    #[tokio::test]
    async fn clients_of_sentinels_have_no_write_in_doubt() {
        under_sentinels(0).await;
    }

    #[tokio::test]
    async fn clients_of_an_in_sync_set_have_no_write_in_doubt() {
        under_sentinels(1).await;
    }

    #[tokio::test]
    async fn clients_of_a_cluster_have_no_write_in_doubt() {
        let program = Binaries::locate(None, None).unwrap().node;
        let shape = cluster::Shape { node_timeout_ms: NEVER_DOWN_MS, ..cluster::Shape::of(&program, 3, 1) };
        let shape = LINES.into_iter().fold(shape, cluster::Shape::line);
        let mut cluster = Cluster::start(&shape, scratch()).await.unwrap();
        assert_no_doubt(ONE_STALL, async |series| {
            let nodes = Vec::from_iter(cluster.nodes.iter().map(Server::addr));
            let mut writers =
                Writers::start(series, "cluster", &nodes, |program| Command::new(program)).await;
            for _ in 0..restarts() {
                let master = cluster.owner(0).await.unwrap();
                restart(&mut cluster.nodes[master]).await;
                cluster.settled().await.unwrap();
                writers.flow().await;
            }
            let (from, to) =
                (cluster.owner(0).await.unwrap(), cluster.owner(cluster::SLOTS - 1).await.unwrap());
            for (from, to) in [(from, to), (to, from)] {
                cluster.reshard(from, to, 1, Way::Atomic).await.unwrap();
                cluster.settled().await.unwrap();
                writers.flow().await;
            }
            writers.in_doubt("cluster").await
        })
        .await;
    }

    #[test]
    fn with_netns_clients_of_a_virtual_ip_have_no_write_in_doubt() {
        isolated(
            "with_python_with_node_js::with_netns_clients_of_a_virtual_ip_have_no_write_in_doubt",
            || {
                tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap()
                    .block_on(on_site());
            },
        );
    }
}

async fn on_site() {
    /// The host of the site that has only clients.
    const CLIENTS: usize = 3;
    let write_pause = Duration::from_millis(20);
    // With the default lease, a stall of the machine takes the address away.
    let lease_ms = Some(1200);
    let shape =
        vip::Shape { down_after_ms: NEVER_DOWN_MS, lease_ms, write_pause, ..vip::Shape::usual().unwrap() };
    let mut site = Site::start(shape, scratch()).await.unwrap();
    // An agent waits only 100 ms for the last answers, which a busy machine often exceeds.
    assert_no_doubt(6 * ONE_STALL, async |series| {
        let on_host = |program: &OsStr| site.net.host(CLIENTS).command(program).into();
        let mut writers = Writers::start(series, "address", &[(VIP, NODE_PORT).into()], on_host).await;
        for _ in 0..restarts() {
            let master = site.settled().await.unwrap();
            site.ask::<()>(master, NODE_PORT, &["CONFIG", "SET", "shutdown-on-sigterm", "failover"]).unwrap();
            site.node(master).signal(Signal::SIGTERM).unwrap();
            site.node(master).ended(LIMIT).await.unwrap();
            site.start_node(master).unwrap();
            writers.flow().await;
        }
        let master = site.settled().await.unwrap();
        let ask = async || site.ask::<()>(master, SENTINEL_PORT, &SWITCHOVER).is_ok();
        switch_over(ask, async || site.ask(master, NODE_PORT, &["INFO", "replication"]).unwrap_or_default())
            .await;
        writers.flow().await;
        writers.in_doubt("virtual IP").await
    })
    .await;
}
