//! What waiting for the in-sync set costs: two deployments that differ in `target-sync-replicas` alone, loaded in turns.

use std::net::SocketAddr;
use std::time::Duration;

use redoubt_wire::slots::{SLOT_COUNT, key_slot};
use serde::Serialize;

use super::loadgen::{Generator, Request, Workload};
use super::median;
use super::speed::aside;
use super::table::{Table, figure};
use crate::cluster::LIMIT;
use crate::compare::System;
use crate::compare::round::Order;
use crate::compare::scenario::Scenario;
use crate::compare::stage::Stage;
use crate::error::{LabError, Result};
use crate::scratch::Scratch;

/// The request of the load. The part in braces keeps all keys on one master of a cluster.
const REQUEST: &str = "SET {k}:# $";

/// The options of `bench insync`.
#[derive(Debug)]
pub struct Options {
    /// Both deployments, in one mode. In one of them, all replicas are in the in-sync set. Of a cluster's shards, one is
    /// loaded.
    pub scenario: Scenario,
    pub system: System,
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

/// A deployment to load, with the folder that has to outlive it.
pub(super) struct Loaded {
    pub stage: Stage,
    pub order: Order,
    _scratch: Scratch,
}

impl Loaded {
    pub async fn start(scenario: Scenario, system: &System, keep: bool) -> Result<Loaded> {
        let (scratch, mode) = (Scratch::new(keep)?, scenario.modes[0]);
        if keep {
            eprintln!("files and logs stay in {}", scratch.path().display());
        }
        let order = Order::here(scenario, system.clone(), mode);
        let stage = Stage::start(&order, scratch.path()).await?;
        Ok(Loaded { stage, order, _scratch: scratch })
    }

    /// Runs `load` against the master of the keys with the tag `{k}`, once the deployment is whole. Fails if a replica
    /// has left the master's in-sync set meanwhile.
    pub async fn measure<T: Send + 'static>(
        &mut self,
        load: impl FnOnce(SocketAddr) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.stage.whole(LIMIT).await?;
        let shard = usize::from(key_slot(b"k")) * self.stage.masters.len() / usize::from(SLOT_COUNT);
        let master = &self.stage.nodes()[self.stage.masters[shard]];
        let members = async || Ok::<_, LabError>(master.info("replication").await?.remove("insync_replicas"));
        let (addr, before) = (master.addr(), members().await?);
        let seen = aside(move || load(addr)).await?;
        if members().await? < before {
            return Err(LabError::Other("a replica left the in-sync set under the load, so the figures would flatter it: raise --down-after-ms".into()));
        }
        Ok(seen)
    }
}

/// Returns each round's samples, the asynchronous one first.
pub async fn run(options: &Options) -> Result<Vec<[Sample; 2]>> {
    let (shards, nodes, _) = options.scenario.size(options.scenario.modes[0]);
    let targets = [0, nodes / shards - 1];
    let start = |target| {
        let mut scenario = options.scenario.clone();
        scenario.node_config.push(format!("target-sync-replicas {target}"));
        Loaded::start(scenario, &options.system, options.keep)
    };
    let mut deployments = futures_util::future::try_join_all(targets.map(start)).await?;
    let mut rounds = vec![[Sample::default(); 2]; options.rounds];
    for (round, samples) in rounds.iter_mut().enumerate() {
        for index in [round % 2, 1 - round % 2] {
            samples[index] = sample(options, &mut deployments[index], targets[index]).await?;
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

async fn sample(options: &Options, deployment: &mut Loaded, target: usize) -> Result<Sample> {
    let request = Request { line: REQUEST, value_size: 16 };
    let workload =
        Workload { request, keyspace: 100_000, connections: options.clients, pipeline: 1, most: u64::MAX };
    let duration = options.duration;
    let seen = deployment
        .measure(move |addr| Generator::connect(addr, workload, rand::random())?.run(duration))
        .await?;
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
