//! `bench groups`: what many groups cost their Sentinels at idle, and how soon they are back after the loss of a host.

use std::time::Duration;

use redoubt_harness::compare::groups::Groups;
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::compare::{System, cost};
use redoubt_harness::error::Result;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::statistics::median;

use super::by_size::{self, Sample};

/// The time for the work that follows a start, such as the last writes of the Sentinels' files.
const SETTLE: Duration = Duration::from_secs(3);

/// The options of `bench groups`.
#[derive(Debug)]
pub struct Options {
    /// The deployment of one group, with slow disks.
    pub scenario: Scenario,
    /// The numbers of groups.
    pub sizes: Vec<usize>,
    pub systems: Vec<System>,
    /// The time for which the idle Sentinels are measured.
    pub idle: Duration,
    pub rounds: usize,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// Gives each round a new deployment, since the loss of a host spreads the masters over the others.
pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for size in options.sizes.iter().copied() {
        for round in 1..=options.rounds {
            for system in &options.systems {
                eprintln!("round {round}, {}: starting {size} groups", system.name);
                samples.extend(by_size::samples(system, size, round, measure(options, system, size).await?));
            }
        }
    }
    Ok(samples)
}

async fn measure(options: &Options, system: &System, size: usize) -> Result<[(&'static str, f64); 9]> {
    let scratch = Scratch::new(options.keep)?;
    if options.keep {
        eprintln!("files and logs stay in {}", scratch.path().display());
    }
    let order = Order::here(options.scenario.clone(), system.clone(), Mode::Sentinel);
    let groups = Groups::start(&order, size, scratch.path()).await?;
    tokio::time::sleep(SETTLE).await;
    let idle = groups.cost_of_sentinels(options.idle).await?;
    let (sentinels, syncs) = (idle.processes as f64, cost::small_syncs(scratch.path())?);
    let outages_ms = Vec::from_iter(groups.lose_host().await?.iter().map(|time| time.as_secs_f64() * 1e3));
    Ok([
        ("connections of a Sentinel", 2.0 * idle.connections as f64 / sentinels),
        ("messages a second from a Sentinel", idle.messages_per_s / sentinels),
        ("kB a second from a Sentinel", idle.bytes_per_s / 1e3 / sentinels),
        ("processor ms a second of a Sentinel", idle.cpu_percent * 10.0 / sentinels),
        ("MB of memory of a Sentinel", idle.memory_bytes as f64 / 1e6 / sentinels),
        ("masters lost with a host", outages_ms.len() as f64),
        ("ms until half of them are replaced", median(outages_ms.iter().copied()).unwrap_or_default()),
        ("ms until the last is replaced", outages_ms.iter().copied().fold(0.0, f64::max)),
        ("syncs of all servers meanwhile", (cost::small_syncs(scratch.path())? - syncs) as f64),
    ])
}
