//! `bench scale`: what a node of a large cluster from `redoubtctl init` costs, at idle and in a restart of all nodes.
//!
//! A machine seldom carries two such clusters, so the systems run one after the other.

use std::time::{Duration, Instant};

use serde::Serialize;

use super::insync::Loaded;
use super::median;
use super::table::{Table, figure};
use crate::compare::disks::SlowDisks;
use crate::compare::scenario::Scenario;
use crate::compare::{System, cost};
use crate::error::Result;

/// The names of the figures, in the order in which a round measures them.
const FIGURES: [&str; 7] = [
    "connections",
    "messages a second",
    "kB a second",
    "processor ms a second",
    "MB of memory",
    "syncs in a restart of all",
    "seconds until all are back",
];
/// Disks that add no time, but count their syncs.
const COUNTING_DISKS: SlowDisks = SlowDisks { sync_ms: 0, mb_per_s: 100_000 };
/// The time in which Redoubt's nodes write the news of other shards.
const LATE_WRITES: Duration = Duration::from_secs(11);
/// The time in which a cluster that overloads the machine has to become whole.
const LIMIT: Duration = Duration::from_secs(600);

/// The options of `bench scale`.
#[derive(Debug)]
pub struct Options {
    /// The cluster, in each size.
    pub scenarios: Vec<Scenario>,
    /// The first is compared with the best of the others.
    pub systems: Vec<System>,
    /// The time for which the idle cluster is measured.
    pub idle: Duration,
    pub rounds: usize,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// One figure of one system in one round.
#[derive(Debug, Serialize)]
pub struct Sample {
    system: String,
    version: String,
    nodes: usize,
    round: usize,
    figure: &'static str,
    value: f64,
}

pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for scenario in &options.scenarios {
        let (_, nodes, _) = scenario.size(scenario.modes[0]);
        let recovery_ms = LIMIT.as_millis() as u64;
        let scenario = Scenario { slow_disks: Some(COUNTING_DISKS), recovery_ms, ..scenario.clone() };
        for system @ System { name, version, .. } in &options.systems {
            eprintln!("{name}: starting {nodes} nodes");
            let mut cluster = Loaded::start(scenario.clone(), system, options.keep).await?;
            for round in 1..=options.rounds {
                let values = cluster.measure_scale(options.idle).await?;
                for (figure, value) in FIGURES.into_iter().zip(values) {
                    eprintln!("round {round}, {name}: {value:.1} {figure}");
                    let (system, version) = (name.clone(), version.clone());
                    samples.push(Sample { system, version, nodes, round, figure, value });
                }
            }
        }
    }
    Ok(samples)
}

impl Loaded {
    /// Measures one round, in the order of [`FIGURES`].
    async fn measure_scale(&mut self, time: Duration) -> Result<[f64; 7]> {
        // For two node timeouts after a start, the nodes gossip more.
        tokio::time::sleep(Duration::from_millis(2 * self.order.scenario.down_after_ms)).await;
        let idle = cost::measure(&self.stage, time).await?;
        let (start, syncs) = (Instant::now(), cost::small_syncs(&self.stage)?);
        self.stage.restart_all(LIMIT).await?;
        let (seconds, nodes) = (start.elapsed().as_secs_f64(), self.stage.nodes().len() as f64);
        tokio::time::sleep(LATE_WRITES).await;
        Ok([
            2.0 * idle.connections as f64 / nodes,
            idle.messages_per_s / nodes,
            idle.bytes_per_s / 1e3 / nodes,
            idle.cpu_percent * 10.0 / nodes,
            idle.memory_bytes as f64 / 1e6 / nodes,
            (cost::small_syncs(&self.stage)? - syncs) as f64 / nodes,
            seconds,
        ])
    }
}

/// The table of medians over the rounds.
pub fn table(options: &Options, samples: &[Sample]) -> Table {
    let names = Vec::from_iter(options.systems.iter().map(|it| format!("{} {}", it.name, it.version)));
    let mut head = vec!["for each node", "nodes"];
    head.extend(names.iter().map(String::as_str).chain(["of the best other"]));
    let mut table = Table::new(&head);
    for name in FIGURES {
        for (_, nodes, _) in options.scenarios.iter().map(|scenario| scenario.size(scenario.modes[0])) {
            let alike = || samples.iter().filter(|sample| (sample.figure, sample.nodes) == (name, nodes));
            let of =
                |system: &System| median(alike().filter(|it| it.system == system.name).map(|it| it.value));
            let medians = Vec::from_iter(options.systems.iter().map(of));
            let best_other = medians[1..].iter().flatten().copied().reduce(f64::min);
            let ratio = medians[0].zip(best_other).map(|(own, other)| own / other);
            let mut row = vec![name.into(), nodes.to_string()];
            row.extend(medians.iter().map(|value| figure(*value, 1)).chain([figure(ratio, 2)]));
            table.row(row);
        }
    }
    table
}
