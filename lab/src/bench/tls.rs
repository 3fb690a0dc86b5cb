//! `bench tls`: what an idle TLS connection costs, and whether a storm of handshakes makes a master look down.
//!
//! Every handshake is a full one, with a client certificate: the lab resumes no sessions.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{Blocking, LONG_TIMEOUT};
use redoubt_harness::cluster::{self, Cluster, Topology};
use redoubt_harness::deployment::{self, Deployment};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::peers::Contestant;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::subscription::Subscription;
use redoubt_net::open_files;
use serde::Serialize;

use super::memory::memory;
use super::speed::PLAIN_OPTIONS;
use super::table::{Table, figure};

/// The file descriptors needed besides those of the idle connections.
const SPARE_FILES: usize = 200;
/// How long the connections stay idle. Servers shrink the buffers of a connection that has been idle for two seconds.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// The maximum number of concurrent handshakes in a storm.
const DIALLERS: usize = 32;
const PING_PAUSE: Duration = Duration::from_millis(10);
/// The pause between two polls of a cluster's other masters.
const WATCH_PAUSE: Duration = Duration::from_millis(50);

/// The options of `bench tls`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The servers whose memory is measured.
    pub contestants: Vec<Contestant>,
    /// The programs that are exposed to the storms of handshakes.
    pub binaries: Binaries,
    /// The number of idle connections.
    pub connections: usize,
    /// Handshakes a second.
    pub rate: u32,
    /// How long a storm of handshakes lasts.
    pub duration: Duration,
    /// `down-after-milliseconds` and `cluster-node-timeout`.
    pub down_after_ms: u64,
    /// Keep the servers' directories.
    pub keep: bool,
}

/// All measurements of a run.
#[derive(Debug, Clone, Serialize)]
pub struct Figures {
    /// The cost of an idle connection, server by server.
    pub idle: Vec<IdleCost>,
    /// The figures of the storm of handshakes in each mode.
    pub storms: Vec<Storm>,
}

/// The memory of one idle connection.
#[derive(Debug, Clone, Serialize)]
pub struct IdleCost {
    /// The server's name.
    pub server: String,
    /// Growth of `used_memory`, in bytes.
    pub used_bytes: f64,
    /// Growth of the resident memory, in bytes.
    pub resident_bytes: f64,
}

/// The figures of one storm of handshakes.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Storm {
    /// The deployment's mode: `sentinel` or `cluster`.
    pub mode: &'static str,
    /// The idle connections that still answered after the storm.
    pub idle_connections: usize,
    /// Completed handshakes a second.
    pub per_second: f64,
    /// New connections that got no PONG.
    pub failed: usize,
    /// The longest PING on a connection that was opened before the storm, in milliseconds.
    pub longest_ping_ms: f64,
    /// The Sentinels that published `+sdown` of the master, or the other masters that flagged it `fail?` or `fail`.
    pub suspected_by: usize,
    /// Whether the master was replaced.
    pub failover: bool,
}

/// Measures the memory of each server, then a storm in each mode. The process has to [require](redoubt_harness::tls) TLS.
pub async fn run(options: &Options) -> Result<Figures> {
    let files = (options.connections + SPARE_FILES) as u64;
    if open_files::raise_to(files) < files {
        return Err(LabError::Other(format!(
            "this takes {files} open files: raise `ulimit -Hn`, or lower --connections"
        )));
    }
    let mut idle = Vec::new();
    for contestant in &options.contestants {
        eprintln!("{}: {} idle connections ...", contestant.name, options.connections);
        idle.push(idle_cost(options, contestant).await?);
    }
    eprintln!("a storm under Sentinels ...");
    let under_sentinels = storm_under_sentinels(options).await?;
    eprintln!("a storm in a cluster ...");
    Ok(Figures { idle, storms: vec![under_sentinels, storm_in_cluster(options).await?] })
}

impl Options {
    fn maxclients(&self) -> String {
        format!("maxclients {}", self.connections + SPARE_FILES / 2)
    }
}

async fn idle_cost(options: &Options, contestant: &Contestant) -> Result<IdleCost> {
    let (scratch, count) = (Scratch::new(options.keep)?, options.connections);
    let spec = ServerSpec::with_options(&contestant.name, &contestant.program, &PLAIN_OPTIONS);
    let server = spec.line(options.maxclients()).start(&scratch).await?;
    let (addr, before) = (server.addr(), memory(&server).await?);
    let _idle = aside(move || open_many(addr, count)).await?;
    tokio::time::sleep(IDLE_TIME).await;
    let after = memory(&server).await?;
    let each = |before: u64, after: u64| after.saturating_sub(before) as f64 / count as f64;
    Ok(IdleCost {
        server: contestant.name.clone(),
        used_bytes: each(before.0, after.0),
        resident_bytes: each(before.1, after.1),
    })
}

async fn storm_under_sentinels(options: &Options) -> Result<Storm> {
    let usual = deployment::Shape::usual(options.binaries.clone());
    let shape = deployment::Shape { down_after_ms: options.down_after_ms, ..usual };
    let node = |_, node: ServerSpec| node.line(options.maxclients());
    let deployment = Deployment::start_adapted(&shape, Scratch::new(options.keep)?, node, |_, it| it).await?;
    let subscription = Subscription::start(&deployment.sentinel_addrs()).await?;
    let storm = storm(options, &deployment.nodes[0]).await?;
    let events = subscription.events(0);
    let downs =
        events.iter().filter(|event| event.channel == "+sdown" && event.message.starts_with("master "));
    Ok(Storm {
        mode: "sentinel",
        suspected_by: BTreeSet::from_iter(downs.map(|event| event.sentinel)).len(),
        failover: events.iter().any(|event| matches!(&*event.channel, "+promoted-slave" | "+switch-master")),
        ..storm
    })
}

async fn storm_in_cluster(options: &Options) -> Result<Storm> {
    let usual = cluster::Shape::of(&options.binaries.node, 3, 1).line(&options.maxclients());
    let shape = cluster::Shape { node_timeout_ms: options.down_after_ms, ..usual };
    let cluster = Cluster::start(&shape, Scratch::new(options.keep)?).await?;
    let (master, mut suspecting) = (&cluster.nodes[0], BTreeSet::new());
    // A cluster publishes no events, so the other masters are asked for their view.
    let watch = async {
        loop {
            for other in &cluster.nodes[1..3] {
                let Ok(view) = Topology::of(other).await else { continue };
                if view.at(master.addr()).is_some_and(|seen| seen.is("fail?") || seen.is("fail")) {
                    suspecting.insert(other.port());
                }
            }
            tokio::time::sleep(WATCH_PAUSE).await;
        }
    };
    let storm = tokio::select! {
        storm = storm(options, master) => storm?,
        never = watch => never,
    };
    let failover = cluster.settled().await?.owner(0).is_none_or(|owner| owner.addr != Some(master.addr()));
    Ok(Storm { mode: "cluster", suspected_by: suspecting.len(), failover, ..storm })
}

/// Opens the idle connections and makes the handshakes beside them. Returns what the clients saw.
async fn storm(options: &Options, master: &Server) -> Result<Storm> {
    let (addr, Options { connections, rate, duration, .. }) = (master.addr(), options.clone());
    aside(move || {
        let mut idle = open_many(addr, connections)?;
        let (mut pinger, start, next) = (open_one(addr)?, Instant::now(), AtomicU32::new(0));
        let dial = || {
            let mut outcomes = Vec::new();
            loop {
                let due = Duration::from_secs(next.fetch_add(1, Ordering::Relaxed).into()) / rate;
                if due.max(start.elapsed()) >= duration {
                    return outcomes;
                }
                thread::sleep(due.saturating_sub(start.elapsed()));
                outcomes.push(open_one(addr).is_ok());
            }
        };
        let mut longest = Duration::ZERO;
        let outcomes: Vec<bool> = thread::scope(|scope| {
            let diallers = Vec::from_iter((0..DIALLERS).map(|_| scope.spawn(dial)));
            while start.elapsed() < duration {
                let sent = Instant::now();
                let is_answered = pinger.ask::<()>(&["PING"]).is_ok();
                longest = longest.max(sent.elapsed());
                // Stop pinging if the connection was closed, as a failover does.
                if !is_answered {
                    break;
                }
                thread::sleep(PING_PAUSE);
            }
            diallers
                .into_iter()
                .flat_map(|dialler| dialler.join().expect("dialling does not panic"))
                .collect()
        });
        let failed = outcomes.iter().filter(|is_answered| !**is_answered).count();
        let per_second = (outcomes.len() - failed) as f64 / start.elapsed().as_secs_f64();
        Ok(Storm {
            per_second,
            failed,
            longest_ping_ms: longest.as_secs_f64() * 1e3,
            // Stopping at the first failure keeps a hung server from costing a timeout for each connection.
            idle_connections: idle.iter_mut().map_while(|one| one.ask::<()>(&["PING"]).ok()).count(),
            ..Storm::default()
        })
    })
    .await
}

/// Opens a connection, and waits for the answer to one PING.
fn open_one(addr: SocketAddr) -> Result<Blocking> {
    let opened = Blocking::connect(addr, LONG_TIMEOUT).and_then(|mut one| one.ask(&["PING"]).map(|()| one));
    opened.map_err(LabError::redis(format!("PING to {addr}")))
}

fn open_many(addr: SocketAddr, count: usize) -> Result<Vec<Blocking>> {
    (0..count).map(|_| open_one(addr)).collect()
}

/// The table of memory per idle connection, and the table of the storms of handshakes.
pub fn tables(figures: &Figures) -> [Table; 2] {
    let mut idle =
        Table::new(&["server", "used_memory/connection", "resident/connection", "resident vs best peer"]);
    let least = figures.idle.iter().skip(1).map(|cost| cost.resident_bytes).reduce(f64::min);
    for (index, cost) in figures.idle.iter().enumerate() {
        idle.row(vec![
            cost.server.clone(),
            figure(Some(cost.used_bytes), 0),
            figure(Some(cost.resident_bytes), 0),
            figure(least.filter(|_| index == 0).map(|least| cost.resident_bytes / least), 2),
        ]);
    }
    let mut storms = Table::new(&[
        "mode",
        "idle",
        "handshakes/s",
        "failed",
        "longest PING ms",
        "suspected by",
        "failover",
    ]);
    for storm in &figures.storms {
        storms.row(vec![
            storm.mode.into(),
            storm.idle_connections.to_string(),
            figure(Some(storm.per_second), 0),
            storm.failed.to_string(),
            figure(Some(storm.longest_ping_ms), 1),
            storm.suspected_by.to_string(),
            if storm.failover { "yes" } else { "no" }.into(),
        ]);
    }
    [idle, storms]
}
