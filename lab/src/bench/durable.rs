//! What a sync before the reply costs: the deployment of `redoubtctl init`, beside peers that are made as durable as they can
//! be, and beside the same peers without that.

use std::time::Duration;

use redoubt_harness::compare::System;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::error::Result;
use redoubt_harness::statistics::median;
use serde::{Deserialize, Serialize};

use super::table::{Table, figure};
use super::turns::{self, Load, Served, Turn};

/// The loads: a name, the clients, and the requests that each sends together. One client only writes.
const LOADS: [(&str, usize, usize); 4] = [
    ("one client", 1, 1),
    ("50 clients", 50, 1),
    ("50 clients, pipelines of 16", 50, 16),
    ("500 clients", 500, 1),
];
const KEYS: u64 = 100_000;

/// The options of `bench durable`.
#[derive(Debug)]
pub struct Options {
    /// The deployment, in one mode.
    pub scenario: Scenario,
    /// The first is compared with the best of the peers.
    pub systems: Vec<System>,
    pub value_bytes: usize,
    pub rounds: usize,
    /// How long a deployment is loaded for each sample.
    pub duration: Duration,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// The measurement of one system with one policy under one load in one round.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    pub system: String,
    pub version: String,
    pub is_peer: bool,
    /// The system has `appendfsync always`, and not `everysec`. A peer's clients then also send WAIT.
    pub is_durable: bool,
    pub load: String,
    pub round: usize,
    #[serde(flatten)]
    pub served: Served,
}

pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let Options { value_bytes, rounds, duration, keep, .. } = *options;
    let entrants =
        Vec::from_iter(options.systems.iter().flat_map(|system| [(system, true), (system, false)]));
    let orders =
        Vec::from_iter(entrants.iter().map(|&(system, is_durable)| order(options, system, is_durable)));
    let loads = LOADS.map(|(_, clients, pipeline)| Load {
        clients,
        pipeline,
        reads: clients > 1,
        keys: KEYS,
        value_bytes,
        duration,
    });
    let waits = |deployment: usize| entrants[deployment].1 && !entrants[deployment].0.is_ours();
    let turns = turns::take(&orders, &loads, waits, rounds, keep).await?;
    let sample = |Turn { round, deployment, load, served }| {
        let (system, is_durable): (&System, bool) = entrants[deployment];
        let load = LOADS[loads.iter().position(|known| *known == load).unwrap_or_default()].0.to_string();
        let (is_peer, System { name: system, version, .. }) = (!system.is_ours(), system.clone());
        Sample { system, version, is_peer, is_durable, load, round, served }
    };
    Ok(turns.into_iter().map(sample).collect())
}

fn order(options: &Options, system: &System, is_durable: bool) -> Order {
    let policy = if is_durable { "always" } else { "everysec" };
    let mut scenario = Scenario { idle_ms: 0, ..options.scenario.clone() };
    // A rewrite would hit some samples and spare others.
    scenario.node_config.extend([format!("appendfsync {policy}"), "auto-aof-rewrite-percentage 0".into()]);
    let mode = scenario.modes[0];
    let mut order = Order::here(scenario, system.clone(), mode);
    order.system.name += &format!(" with {policy}");
    order
}

/// The median, over the rounds, of a sample's rate divided by that of the best peer in its round that `is_durable` or not.
fn ratio<'a>(own: impl Iterator<Item = &'a Sample>, all: &[Sample], is_durable: bool) -> Option<f64> {
    median(own.filter_map(|sample| {
        let rivals = all.iter().filter(|other| {
            other.is_peer
                && (other.is_durable, &other.load, other.round) == (is_durable, &sample.load, sample.round)
        });
        Some(sample.served.per_second / rivals.map(|other| other.served.per_second).reduce(f64::max)?)
    }))
}

/// The table of medians over the rounds. Its last rows have the geometric mean of each system's ratios.
pub fn table(samples: &[Sample]) -> Table {
    let mut table = Table::new(&[
        "load",
        "system",
        "appendfsync",
        "requests/s",
        "p99 ms",
        "of the durable peers",
        "of the asynchronous peers",
    ]);
    let mut entrants = Vec::from_iter(samples.iter().map(|it| (it.is_peer, &it.system, !it.is_durable)));
    entrants.sort();
    entrants.dedup();
    let mut means = Vec::new();
    for (_, system, is_lazy) in entrants {
        let of = |load: &'static str| {
            samples
                .iter()
                .filter(move |it| (&it.system, !it.is_durable, it.load.as_str()) == (system, is_lazy, load))
        };
        let row = |load: &str, figures: [String; 4]| {
            let policy = if is_lazy { "everysec" } else { "always" };
            [load, system, policy].map(String::from).into_iter().chain(figures).collect()
        };
        for (load, ..) in LOADS {
            let rate = figure(median(of(load).map(|it| it.served.per_second)), 0);
            let p99 = figure(median(of(load).map(|it| it.served.p99_ms)), 1);
            let [durable, lazy] =
                [true, false].map(|is_durable| figure(ratio(of(load), samples, is_durable), 2));
            table.row(row(load, [rate, p99, durable, lazy]));
        }
        let [durable, lazy] = [true, false].map(|is_durable| {
            let product: Option<f64> =
                LOADS.iter().map(|(load, ..)| ratio(of(load), samples, is_durable)).product();
            figure(product.map(|product| product.powf(1.0 / LOADS.len() as f64)), 2)
        });
        means.push(row("geometric mean", [String::new(), String::new(), durable, lazy]));
    }
    means.into_iter().for_each(|mean| table.row(mean));
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_to_the_better_peer_of_each_kind_and_have_a_geometric_mean() {
        let mut samples = Vec::new();
        for ((load, ..), own) in LOADS.into_iter().zip([100.0, 400.0, 100.0, 400.0]) {
            for (system, is_durable, per_second) in
                [("redoubt", true, own), ("a", true, 50.0), ("b", true, 100.0), ("a", false, 400.0)]
            {
                let served = Served { per_second, ..Served::default() };
                let (is_peer, system, version) = (system != "redoubt", system.into(), String::new());
                let load = load.to_string();
                samples.push(Sample { system, version, is_peer, is_durable, load, round: 1, served });
            }
        }
        let text = table(&samples).markdown();
        assert!(text.contains("| 50 clients | redoubt | always | 400 | 0.0 | 4.00 | 1.00 |"), "{text}");
        assert!(text.contains("| geometric mean | redoubt | always |  |  | 2.00 | 0.50 |"), "{text}");
    }
}
