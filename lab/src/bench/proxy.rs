//! `bench proxy`: the processor time that `redoubt-proxy` takes, beside HAProxy, and what it costs the master.
//!
//! One deployment of `redoubtctl init` gets each load in turns by every [`Route`].

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::binaries::find_in_path;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::compare::System;
use redoubt_harness::compare::init::OUTPUT;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::{Generator, Request, Workload, fill};
use redoubt_harness::logins::register_proxy;
use redoubt_harness::ports::PortLease;
use redoubt_harness::process::Process;
use redoubt_harness::procfs::cpu_time_ns;
use redoubt_harness::statistics::median;
use redoubt_harness::{client, wait};
use serde::{Deserialize, Serialize};

use super::loaded::Loaded;
use super::table::{Table, figure};

const SET: &str = "SET {k}:# $";
const GET: &str = "GET {k}:#";
/// The loads: the bytes of a value, the clients, and the requests that each sends together.
const LOADS: [(usize, usize, usize); 4] = [(100, 1, 1), (100, 50, 1), (100, 50, 16), (100_000, 10, 1)];
const KEYS: u64 = 500;
/// The most bytes of values that one turn writes. They stay in three append-only files.
const MOST_BYTES: u64 = 100_000_000;
const IDLE_SESSIONS: usize = 200;

/// The options of `bench proxy`.
#[derive(Debug)]
pub struct Options {
    /// The deployment, with a proxy.
    pub scenario: Scenario,
    pub system: System,
    pub rounds: usize,
    /// How long each turn lasts.
    pub duration: Duration,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// The way from the clients to the master.
#[derive(Clone, Copy, Debug)]
enum Route {
    Direct,
    /// Direct, while other clients hold sessions.
    BesideSessions,
    Haproxy,
    Proxy,
}

/// The processor time for one request, in microseconds.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Cost {
    master: f64,
    proxy: f64,
}

/// One load in one round.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    load: String,
    /// In the order of [`Route`].
    costs: [Cost; 4],
}

/// The address and the process of a proxy.
type Relay = (SocketAddr, u32);

pub async fn run(options: Options) -> Result<Vec<Sample>> {
    let Options { mut scenario, system, rounds, duration, keep } = options;
    let haproxy =
        find_in_path("haproxy").or(Some(PathBuf::from("/usr/sbin/haproxy")).filter(|path| path.exists()));
    let haproxy = haproxy
        .ok_or_else(|| LabError::Other("there is no haproxy: run `apt-get install haproxy`".into()))?;
    // A rewrite would hit some turns and spare others.
    scenario.node_config.push("auto-aof-rewrite-percentage 0".into());
    let mut deployment = Loaded::start(scenario, &system, keep).await?;
    let (port, master) = (PortLease::take()?, deployment.master().addr());
    let _login = register_proxy(port.addr(), master);
    let haproxy = start_haproxy(&haproxy, port.addr(), master, deployment.scratch.path()).await?;
    let proxy = deployment.stage.proxy().expect("the scenario has a proxy");
    let relays = [(port.addr(), haproxy.pid()), (proxy.addr(), proxy.pid())];
    let (mut routes, mut samples) =
        ([Route::Direct, Route::BesideSessions, Route::Haproxy, Route::Proxy], Vec::new());
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        for (value_size, connections, pipeline) in LOADS {
            deployment.measure(move |master| fill(master, Request { line: SET, value_size }, KEYS)).await?;
            for line in [GET, SET] {
                let most = if line == SET { MOST_BYTES / value_size as u64 } else { u64::MAX };
                let workload = Workload {
                    request: Request { line, value_size },
                    keyspace: KEYS,
                    connections,
                    pipeline,
                    most,
                };
                let mut costs = [Cost::default(); 4];
                for route in routes {
                    costs[route as usize] = deployment.cost(route, relays, workload, duration).await?;
                }
                let load = format!(
                    "{} of {value_size} bytes, clients {connections}, pipeline {pipeline}",
                    &line[..3]
                );
                samples.push(Sample { load, costs });
            }
        }
        routes.rotate_left(1);
    }
    Ok(samples)
}

/// Starts an HAProxy that takes plain connections, and has TLS to the master, on one thread.
async fn start_haproxy(
    program: &Path,
    addr: SocketAddr,
    master: SocketAddr,
    folder: &Path,
) -> Result<Process> {
    let text = format!(
        "global\n nbthread 1\n maxconn 400\n\
         listen master\n mode tcp\n timeout connect 5s\n timeout client 1h\n timeout server 1h\n bind {addr}\n \
         server master {master} ssl verify required ca-file {OUTPUT}/application/ca.crt\n"
    );
    let file = folder.join("haproxy.cfg");
    std::fs::write(&file, text).map_err(LabError::file("write", &file))?;
    let args = ["-db", "-f", "haproxy.cfg"].map(String::from);
    let process = Process::spawn(program, &args, None, folder, &folder.join("haproxy.log"))?;
    wait::until("HAProxy leads to the master", LIMIT, async || {
        client::ask::<()>(addr, LIMIT, &["PING"]).await
    })
    .await?;
    Ok(process)
}

impl Loaded {
    async fn cost(
        &mut self,
        route: Route,
        [haproxy, proxy]: [Relay; 2],
        workload: Workload,
        duration: Duration,
    ) -> Result<Cost> {
        self.stage.rest().await?;
        let master_pid = self.master().pid()?;
        let load = move |master| {
            let (addr, proxy_pid) = match route {
                Route::Direct | Route::BesideSessions => (master, proxy.1),
                Route::Haproxy => haproxy,
                Route::Proxy => proxy,
            };
            let _idle = match route {
                Route::BesideSessions => {
                    let request = Request { line: "SET {k}:idle $", value_size: 1 };
                    Some(connect(proxy.0, Workload { request, connections: IDLE_SESSIONS, ..workload })?)
                }
                _ => None,
            };
            let mut generator = connect(addr, workload)?;
            let before = [cpu_time_ns(master_pid)?, cpu_time_ns(proxy_pid)?];
            let requests = generator.run(duration)?.requests as f64;
            let since = |pid, before_ns| {
                Ok::<_, LabError>(cpu_time_ns(pid)?.saturating_sub(before_ns) as f64 / 1e3 / requests)
            };
            Ok(Cost { master: since(master_pid, before[0])?, proxy: since(proxy_pid, before[1])? })
        };
        self.measure(load).await
    }
}

/// Opens the connections, and has each send one batch, since a session begins with its first command.
fn connect(addr: SocketAddr, workload: Workload) -> Result<Generator> {
    let mut generator = Generator::connect(addr, workload, rand::random())?;
    generator.run(Duration::ZERO)?;
    Ok(generator)
}

/// The table of medians over the rounds. Each ratio is computed within its round.
pub fn table(samples: &[Sample]) -> Table {
    type Column = (&'static str, fn(&[Cost; 4]) -> f64);
    let columns: [Column; 7] = [
        ("proxy µs", |[.., proxy]| proxy.proxy),
        ("HAProxy µs", |[_, _, haproxy, _]| haproxy.proxy),
        ("ratio", |[_, _, haproxy, proxy]| proxy.proxy / haproxy.proxy),
        ("master µs, direct", |[direct, ..]| direct.master),
        ("behind proxy / direct", |[direct, .., proxy]| proxy.master / direct.master),
        ("/ behind HAProxy", |[_, _, haproxy, proxy]| proxy.master / haproxy.master),
        ("beside sessions / direct", |[direct, beside, ..]| beside.master / direct.master),
    ];
    let mut table = Table::new(&[&["load"][..], &columns.map(|(title, _)| title)].concat());
    for first in samples.iter().take(2 * LOADS.len()) {
        let mut cells = vec![first.load.clone()];
        for (_, value) in columns {
            let rounds = samples.iter().filter(|sample| sample.load == first.load);
            cells.push(figure(median(rounds.map(|sample| value(&sample.costs))), 2));
        }
        table.row(cells);
    }
    table
}
