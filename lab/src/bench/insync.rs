//! What waiting for the in-sync set costs: two deployments that differ in `target-sync-replicas` alone, loaded in turns.

use std::net::SocketAddr;
use std::time::Duration;

use redoubt_harness::cluster::LIMIT;
use redoubt_harness::compare::System;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::compare::stage::Stage;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::statistics::median;
use redoubt_harness::tls;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};
use serde::Serialize;

use super::table::{Table, figure};
use super::turns::{self, Load, Served};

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
    #[serde(flatten)]
    served: Served,
}

/// A deployment to load, with the folder that has to outlive it.
pub(super) struct Loaded {
    pub stage: Stage,
    pub order: Order,
    pub scratch: Scratch,
}

impl Loaded {
    pub async fn start(scenario: Scenario, system: &System, keep: bool) -> Result<Loaded> {
        let (scratch, mode) = (Scratch::new(keep)?, scenario.modes[0]);
        if keep {
            eprintln!("files and logs stay in {}", scratch.path().display());
        }
        Loaded::start_in(Order::here(scenario, system.clone(), mode), scratch).await
    }

    pub async fn start_in(order: Order, scratch: Scratch) -> Result<Loaded> {
        let stage = Stage::start(&order, scratch.path()).await?;
        Ok(Loaded { stage, order, scratch })
    }

    /// The master of the keys with the tag `{k}`.
    pub fn loaded_master(&self) -> &Server {
        let shard = usize::from(key_slot(b"k")) * self.stage.masters.len() / usize::from(SLOT_COUNT);
        &self.stage.nodes()[self.stage.masters[shard]]
    }

    /// Runs `load` against that master, once its in-sync set is full. Fails if a replica has left the set meanwhile.
    pub async fn measure<T: Send + 'static>(
        &mut self,
        load: impl FnOnce(SocketAddr) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if self.order.system.is_ours() {
            self.stage.whole(LIMIT).await?;
        }
        let master = self.loaded_master();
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
    let Options { clients, duration, keep, .. } = *options;
    let mode = options.scenario.modes[0];
    let (shards, nodes, _) = options.scenario.size(mode);
    let targets = [0, nodes / shards - 1];
    let orders = targets.map(|target| {
        let mut order = Order::here(options.scenario.clone(), options.system.clone(), mode);
        order.system.name = format!("target-sync-replicas {target}");
        order.scenario.node_config.push(order.system.name.clone());
        Order { tls: tls::required().is_some(), ..order }
    });
    let load = Load { clients, pipeline: 1, reads: false, keys: 100_000, duration };
    let mut rounds = vec![[Sample::default(); 2]; options.rounds];
    for turn in turns::take(&orders, &[load], options.rounds, keep).await? {
        rounds[turn.round - 1][turn.deployment] =
            Sample { target_sync_replicas: targets[turn.deployment], served: turn.served };
    }
    Ok(rounds)
}

/// The table of medians over the rounds. Ratios and differences are computed within each round.
pub fn table(rounds: &[[Sample; 2]]) -> Table {
    let mut table =
        Table::new(&["replication", "writes/s", "% of asynchronous", "p50 ms", "p50 ms more", "p99 ms"]);
    for (index, name) in ["asynchronous", "in-sync set"].into_iter().enumerate() {
        let cell = |digits, of: fn(Served, Served) -> f64| {
            figure(median(rounds.iter().map(|round| of(round[index].served, round[0].served))), digits)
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
