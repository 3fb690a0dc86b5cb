//! `bench scale`: what a node of a large cluster from `redoubtctl init` costs, at idle and in a restart of all nodes.
//!
//! A machine seldom carries two such clusters, so the systems run one after the other.

use std::time::{Duration, Instant};

use redoubt_harness::compare::disks::SlowDisks;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::compare::{System, cost};
use redoubt_harness::error::Result;

use super::by_size::{self, Sample};
use super::loaded::Loaded;

/// Disks that add no time, but count their syncs.
const COUNTING_DISKS: SlowDisks = SlowDisks::of_sync_ms(0);
/// The time in which Redoubt's nodes write the news of other shards.
const LATE_WRITES: Duration = Duration::from_secs(11);
/// The time in which a cluster that overloads the machine has to become whole.
const LIMIT: Duration = Duration::from_secs(600);

/// The options of `bench scale`.
#[derive(Debug)]
pub struct Options {
    /// The cluster, in each size.
    pub scenarios: Vec<Scenario>,
    pub systems: Vec<System>,
    /// The time for which the idle cluster is measured.
    pub idle: Duration,
    pub rounds: usize,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for scenario in &options.scenarios {
        let (_, nodes, _) = scenario.size(scenario.modes[0]);
        let recovery_ms = LIMIT.as_millis() as u64;
        let scenario = Scenario { slow_disks: Some(COUNTING_DISKS), recovery_ms, ..scenario.clone() };
        for system in &options.systems {
            eprintln!("{}: starting {nodes} nodes", system.name);
            let mut cluster = Loaded::start(scenario.clone(), system, options.keep).await?;
            for round in 1..=options.rounds {
                samples.extend(by_size::samples(
                    system,
                    nodes,
                    round,
                    cluster.measure_scale(options.idle).await?,
                ));
            }
        }
    }
    Ok(samples)
}

impl Loaded {
    async fn measure_scale(&mut self, time: Duration) -> Result<[(&'static str, f64); 7]> {
        // For two node timeouts after a start, the nodes gossip more.
        tokio::time::sleep(Duration::from_millis(2 * self.order.scenario.down_after_ms)).await;
        let idle = cost::measure(&self.stage, time).await?;
        let (start, syncs) = (Instant::now(), cost::small_syncs(self.scratch.path())?);
        self.stage.restart_all(LIMIT).await?;
        let (seconds, nodes) = (start.elapsed().as_secs_f64(), self.stage.nodes().len() as f64);
        tokio::time::sleep(LATE_WRITES).await;
        Ok([
            ("connections of a node", 2.0 * idle.connections as f64 / nodes),
            ("messages a second from a node", idle.messages_per_s / nodes),
            ("kB a second from a node", idle.bytes_per_s / 1e3 / nodes),
            ("processor ms a second of a node", idle.cpu_percent * 10.0 / nodes),
            ("MB of memory of a node", idle.memory_bytes as f64 / 1e6 / nodes),
            (
                "syncs of a node in a restart of all",
                (cost::small_syncs(self.scratch.path())? - syncs) as f64 / nodes,
            ),
            ("seconds until all are back", seconds),
        ])
    }
}
