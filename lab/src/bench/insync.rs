//! What waiting for the in-sync set costs: two deployments that differ in `target-sync-replicas` alone, loaded in turns.

use std::time::Duration;

use serde::Serialize;

use super::loadgen::{Generator, Request, Workload};
use super::median;
use super::speed::aside;
use super::table::{Table, figure};
use crate::cluster::LIMIT;
use crate::deployment::{Deployment, Shape};
use crate::error::{LabError, Result};
use crate::scratch::Scratch;

/// The options of `bench insync`.
#[derive(Debug)]
pub struct Options {
    /// The shape of both deployments. In one of them, all replicas are in the in-sync set.
    pub shape: Shape,
    /// The number of connections, each with one request in flight.
    pub clients: usize,
    /// The number of rounds; each loads both deployments.
    pub rounds: usize,
    /// How long a deployment is loaded in each round.
    pub duration: Duration,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// The measurement of one deployment in one round.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Sample {
    target_sync_replicas: usize,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
}

/// Returns each round's samples, the asynchronous one first.
pub async fn run(options: &Options) -> Result<Vec<[Sample; 2]>> {
    let targets = [0, options.shape.replicas];
    let start = async |target: usize| {
        let line = format!("target-sync-replicas {target}");
        Deployment::start_adapted(
            &options.shape,
            Scratch::new(options.keep)?,
            |_, node| node.line(&line),
            |_, sentinel| sentinel,
        )
        .await
    };
    let deployments = futures_util::future::try_join_all(targets.map(&start)).await?;
    for deployment in deployments.iter().filter(|_| options.keep) {
        eprintln!("files and logs stay in {}", deployment.scratch().path().display());
    }
    let mut rounds = vec![[Sample::default(); 2]; options.rounds];
    for (round, samples) in rounds.iter_mut().enumerate() {
        for index in [round % 2, 1 - round % 2] {
            samples[index] = sample(options, &deployments[index], targets[index]).await?;
        }
        eprintln!(
            "round {}: {:.0} writes a second without the set, {:.0} with it",
            round + 1,
            samples[0].per_second,
            samples[1].per_second
        );
    }
    Ok(rounds)
}

async fn sample(options: &Options, deployment: &Deployment, target: usize) -> Result<Sample> {
    let master = &deployment.nodes[deployment.settled(LIMIT).await?];
    let request = Request { line: "SET key:# $", value_size: 16 };
    let workload =
        Workload { request, keyspace: 100_000, connections: options.clients, pipeline: 1, most: u64::MAX };
    let (addr, duration) = (master.addr(), options.duration);
    let seen = aside(move || Generator::connect(addr, workload, rand::random())?.run(duration)).await?;
    if target > 0 && master.info("replication").await?.get("insync_replicas") != Some(&target.to_string()) {
        return Err(LabError::Other("a replica left the in-sync set under the load, so the figures would flatter it: raise --down-after-ms".into()));
    }
    let [p50_ms, p99_ms] = [0.5, 0.99].map(|share| seen.percentile_us(share) / 1e3);
    Ok(Sample { target_sync_replicas: target, per_second: seen.per_second(), p50_ms, p99_ms })
}

/// The table of medians over the rounds. Ratios and differences are computed within each round.
pub fn table(rounds: &[[Sample; 2]]) -> Table {
    let mut table =
        Table::new(&["replication", "writes/s", "% of asynchronous", "p50 ms", "p50 ms more", "p99 ms"]);
    for (index, name) in ["asynchronous", "in-sync set"].into_iter().enumerate() {
        let cell = |digits, of: fn(Sample, Sample) -> f64| {
            figure(median(rounds.iter().map(|round| of(round[index], round[0]))), digits)
        };
        table.row(vec![
            name.into(),
            cell(0, |own, _| own.per_second),
            cell(0, |own, base| 100.0 * own.per_second / base.per_second),
            cell(3, |own, _| own.p50_ms),
            cell(3, |own, base| own.p50_ms - base.p50_ms),
            cell(3, |own, _| own.p99_ms),
        ]);
    }
    table
}
