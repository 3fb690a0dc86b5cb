//! `bench archive`: what an archive costs a master, and how long a moment takes to rebuild.
//!
//! One deployment of `redoubtctl init` is loaded in turns without an archive and with a new one in a folder. A replica
//! rewrites its append-only file just before the archive begins, so its restart loads the same snapshot and the same writes.

use std::time::{Duration, Instant, SystemTime};

use redoubt_harness::compare::System;
use redoubt_harness::compare::filling::LIMIT;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::{Generator, Request, Workload};
use redoubt_harness::procfs::{cpu_time_ns, peak_resident_bytes};
use redoubt_harness::statistics::median;
use redoubt_harness::wait;
use serde::Serialize;

use super::loaded::Loaded;
use super::table::{Table, figure};

const SET: Request<'static> = Request { line: "SET k:# $", value_size: 100 };
/// The clients and the pipeline of each load.
const LOADS: [(usize, usize); 3] = [(1, 1), (50, 1), (50, 16)];

/// The options of `bench archive`.
#[derive(Debug)]
pub struct Options {
    /// The deployment under Sentinels, with its dataset.
    pub scenario: Scenario,
    pub system: System,
    pub rounds: usize,
    /// How long each load runs.
    pub duration: Duration,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// One figure in one round.
#[derive(Debug, Serialize)]
pub struct Sample {
    figure: String,
    with_archive: f64,
    without: Option<f64>,
}

/// Returns the samples of each round.
pub async fn run(options: Options) -> Result<Vec<Vec<Sample>>> {
    let Options { mut scenario, system, duration, .. } = options;
    eprintln!("writing {} keys", scenario.dataset.keys);
    // A rewrite would fall into only one side of a comparison.
    scenario.node_config.push("auto-aof-rewrite-percentage 0".into());
    let (mut deployment, mut rounds) = (Loaded::start(scenario, &system, options.keep).await?, Vec::new());
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        rounds.push(deployment.measure_archive(duration).await?);
    }
    Ok(rounds)
}

impl Loaded {
    async fn measure_archive(&mut self, duration: Duration) -> Result<Vec<Sample>> {
        let without = self.costs_of_a_write(duration).await?;
        self.replica().ask::<()>(&["BGREWRITEAOF"]).await?;
        self.stage.rest().await?;
        self.master().ask::<()>(&["CONFIG", "SET", "repl-stamps", "yes"]).await?;
        let folder = self.stage.ctl_file().with_file_name("archive");
        let archiver = self.stage.start_archiver(&self.order.system.ctl()?, &folder).await?;
        let with_archive = self.costs_of_a_write(duration).await?;
        let end = self.archived_moment().await?;
        let memory_mb = peak_resident_bytes(archiver.pid())? as f64 / 1e6;
        drop(archiver);
        self.master().ask::<()>(&["CONFIG", "SET", "repl-stamps", "no"]).await?;

        let start = Instant::now();
        let said =
            self.ctl(&["archive", "extract", &folder.to_string_lossy(), "--to", &format!("@{end}")]).await?;
        let extract_secs = start.elapsed().as_secs_f64();
        let rebuild_ms =
            said.split_once("rebuilt in ").and_then(|(_, rest)| rest.split(' ').next()?.parse::<f64>().ok());
        let rebuild_secs =
            rebuild_ms.ok_or_else(|| LabError::Other(format!("no time is named in: {said}")))? / 1e3;
        std::fs::remove_dir_all(&folder).map_err(LabError::file("remove", &folder))?;
        let restart_secs = self.restart(self.order.scenario.dataset.keys).await? / 1e3;

        let sample =
            |figure: &str, with_archive, without| Sample { figure: figure.into(), with_archive, without };
        let mut samples = Vec::new();
        for (at, (clients, pipeline)) in LOADS.into_iter().enumerate() {
            let name = format!("master's µs for a SET (clients {clients}, pipeline {pipeline})");
            samples.push(sample(&name, with_archive[at], Some(without[at])));
        }
        samples.push(sample("seconds to rebuild in memory, or to restart", rebuild_secs, Some(restart_secs)));
        samples.push(sample("the same, and to write a backup", extract_secs, Some(restart_secs)));
        samples.push(sample("archiver's peak MB", memory_mb, None));
        Ok(samples)
    }

    /// The master's processor time for one write under each load, in microseconds.
    async fn costs_of_a_write(&mut self, duration: Duration) -> Result<Vec<f64>> {
        let (pid, mut costs) = (self.master().pid()?, Vec::new());
        for (connections, pipeline) in LOADS {
            let workload = Workload { request: SET, keyspace: 10_000, connections, pipeline, most: u64::MAX };
            let load = move |addr| {
                let mut generator = Generator::connect(addr, workload, rand::random())?;
                let (before_ns, seen) = (cpu_time_ns(pid)?, generator.run(duration)?);
                Ok(cpu_time_ns(pid)?.saturating_sub(before_ns) as f64 / 1e3 / seen.requests as f64)
            };
            costs.push(self.measure(load).await?);
        }
        Ok(costs)
    }

    /// Waits until the archive has all writes so far, and returns a Unix time after them.
    async fn archived_moment(&self) -> Result<u64> {
        let secs = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() + 1;
        let reaches = async || {
            // The archive of an idle master advances only once a minute.
            self.master().ask::<()>(&["INCR", "ticks"]).await?;
            match self
                .master()
                .info("persistence")
                .await?
                .get("archive_reach_time")
                .map(|it| it.parse::<u64>())
            {
                Some(Ok(reach)) if reach >= secs => Ok(secs),
                other => Err(LabError::Other(format!("it reaches to {other:?}"))),
            }
        };
        wait::calmly_until("the archive has all writes", LIMIT, reaches).await
    }
}

/// The table of medians over the rounds. The ratio is computed within each round.
pub fn table(rounds: &[Vec<Sample>]) -> Table {
    let mut table = Table::new(&["", "archive", "without", "ratio"]);
    for (at, first) in rounds.iter().take(1).flatten().enumerate() {
        let cell = |of: fn(&Sample) -> Option<f64>| {
            figure(median(rounds.iter().filter_map(|round| of(&round[at]))), 2)
        };
        table.row(vec![
            first.figure.clone(),
            cell(|it| Some(it.with_archive)),
            cell(|it| it.without),
            cell(|it| Some(it.with_archive / it.without?)),
        ]);
    }
    table
}
