//! What the deployment of `redoubtctl init` serves, beside other systems that run with the same files.
//!
//! Redoubt waits for its in-sync set, and the others replicate asynchronously. All run at once and are loaded in turns, so
//! that a change in the machine's load affects all alike. Half of the requests are SET, and half are GET.

use std::time::Duration;

use serde::Serialize;

use super::insync::Loaded;
use super::loadgen::{Generator, Request, Workload, fill};
use super::median;
use super::table::{Table, figure};
use crate::compare::System;
use crate::compare::scenario::Scenario;
use crate::error::Result;

/// The part in braces keeps all keys on one master of a cluster.
const SET: Request<'static> = Request { line: "SET {k}:# $", value_size: 16 };
const GET: Request<'static> = Request { line: "GET {k}:#", ..SET };
const BOTH: Request<'static> = Request { line: "SET {k}:# $ | GET {k}:#", ..SET };

/// The options of `bench throughput`.
#[derive(Debug)]
pub struct Options {
    /// The deployment, in one mode.
    pub scenario: Scenario,
    /// The first is compared with the best of the others.
    pub systems: Vec<System>,
    pub clients: usize,
    /// The numbers of requests that a client sends together: 1, or even numbers.
    pub pipelines: Vec<usize>,
    pub keys: u64,
    pub rounds: usize,
    /// How long a deployment is loaded for each sample.
    pub duration: Duration,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// The measurement of one system with one pipeline in one round.
#[derive(Debug, Serialize)]
pub struct Sample {
    system: String,
    version: String,
    pipeline: usize,
    round: usize,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
}

pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let Options { clients, keys, duration, .. } = *options;
    let mut deployments = Vec::new();
    for system in &options.systems {
        eprintln!("{}: starting {}", system.name, options.scenario.deployment(options.scenario.modes[0]));
        let mut deployment = Loaded::start(options.scenario.clone(), system, options.keep).await?;
        // Write each key once, so that every GET finds a value.
        deployment.measure(move |addr| fill(addr, SET, keys)).await?;
        deployments.push((system, deployment));
    }
    let mut samples = Vec::new();
    for round in 1..=options.rounds {
        for pipeline in options.pipelines.iter().copied() {
            for (system, deployment) in &mut deployments {
                let (request, copies) = if pipeline == 1 { (SET, 1) } else { (BOTH, pipeline / 2) };
                let workload = Workload {
                    request,
                    keyspace: keys,
                    connections: clients,
                    pipeline: copies,
                    most: u64::MAX,
                };
                let load = move |addr| {
                    let mut generator = Generator::connect(addr, workload, rand::random())?;
                    if pipeline == 1 {
                        generator.alternate_with(GET);
                    }
                    generator.run(duration)
                };
                let seen = deployment.measure(load).await?;
                let (per_second, [p50_ms, p99_ms]) =
                    (seen.per_second(), [0.5, 0.99].map(|share| seen.percentile_us(share) / 1e3));
                eprintln!(
                    "round {round}, pipeline {pipeline}, {}: {per_second:.0} requests a second",
                    system.name
                );
                let (system, version) = (system.name.clone(), system.version.clone());
                samples.push(Sample { system, version, pipeline, round, per_second, p50_ms, p99_ms });
            }
        }
        deployments.rotate_left(1);
    }
    Ok(samples)
}

/// The table of medians over the rounds. The ratio is computed within each round.
pub fn table(options: &Options, samples: &[Sample]) -> Table {
    let mut table =
        Table::new(&["system", "pipeline", "requests/s", "of the best other", "p50 ms", "p99 ms"]);
    for pipeline in &options.pipelines {
        let alike = || samples.iter().filter(|sample| sample.pipeline == *pipeline);
        for system in &options.systems {
            let own = || alike().filter(|sample| sample.system == system.name);
            let ratios = own().filter_map(|sample| {
                let others =
                    alike().filter(|other| other.round == sample.round && other.system != system.name);
                Some(sample.per_second / others.map(|other| other.per_second).reduce(f64::max)?)
            });
            table.row(vec![
                format!("{} {}", system.name, system.version),
                pipeline.to_string(),
                figure(median(own().map(|sample| sample.per_second)), 0),
                figure(median(ratios), 2),
                figure(median(own().map(|sample| sample.p50_ms)), 3),
                figure(median(own().map(|sample| sample.p99_ms)), 3),
            ]);
        }
    }
    table
}
