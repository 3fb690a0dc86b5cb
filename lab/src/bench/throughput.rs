//! What the deployment of `redoubtctl init` serves, beside other systems that run with the same files.
//!
//! Redoubt waits for its disk and its in-sync set. The others run as they usually do: they sync once a second, and replicate
//! asynchronously. Half of the requests are SET, and half are GET.

use std::time::Duration;

use redoubt_harness::compare::System;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::error::Result;
use redoubt_harness::statistics::median;
use serde::{Deserialize, Serialize};

use super::table::{Table, figure};
use super::turns::{self, Load, Served, Turn};
use crate::report::figures::number;

/// The name of the first system when it runs with `init --no-in-sync`.
const WITHOUT_SET: &str = "without the set";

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
    /// Whether to measure the first system without its set too, and all systems with one client and in each [`Variant`].
    pub cost: bool,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// How the deployments differ from the one that was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Variant {
    Unchanged,
    WithoutTls,
    /// A round trip between two hosts takes 1 ms longer. Clients are not delayed.
    Distant,
}

/// The measurement of one system under one load in one round.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    pub system: String,
    pub version: String,
    pub variant: Variant,
    pub keys: u64,
    pub clients: usize,
    pub pipeline: usize,
    pub round: usize,
    #[serde(flatten)]
    pub served: Served,
}

impl Sample {
    /// The name of the sample's row in the table of costs.
    fn row(&self) -> String {
        let mut name =
            if self.clients == 1 { "one client".into() } else { format!("{} clients", self.clients) };
        if self.pipeline > 1 {
            name += &format!(", pipelines of {}", self.pipeline);
        }
        name + match self.variant {
            Variant::Unchanged => "",
            Variant::WithoutTls => ", without TLS",
            Variant::Distant => ", 1 ms between hosts",
        }
    }
}

pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let Options { clients, keys, duration, rounds, keep, .. } = *options;
    let many = Load { clients, pipeline: 1, reads: true, keys, value_bytes: 16, duration };
    let mut usual = Vec::from_iter(options.pipelines.iter().map(|&pipeline| Load { pipeline, ..many }));
    let plan = if options.cost {
        // Fail now rather than after minutes, if this machine allows no namespaces.
        redoubt_harness::netns::isolating_prefix()?;
        let one = Load { clients: 1, ..many };
        usual.push(one);
        vec![
            (Variant::Unchanged, usual),
            (Variant::WithoutTls, vec![many]),
            (Variant::Distant, vec![many, one]),
        ]
    } else {
        vec![(Variant::Unchanged, usual)]
    };
    let mut samples = Vec::new();
    for (variant, loads) in plan {
        let orders = orders(options, variant);
        for Turn { round, deployment, load, served } in
            turns::take(&orders, &loads, |_| false, rounds, keep).await?
        {
            let System { name: system, version, .. } = orders[deployment].system.clone();
            let Load { clients, pipeline, .. } = load;
            samples.push(Sample { system, version, variant, keys, clients, pipeline, round, served });
        }
    }
    Ok(samples)
}

fn orders(options: &Options, variant: Variant) -> Vec<Order> {
    let mut scenario = Scenario { idle_ms: 0, ..options.scenario.clone() };
    match variant {
        Variant::Unchanged => {}
        Variant::WithoutTls => scenario.init_options.push("--no-tls".into()),
        Variant::Distant => scenario.round_trip_ms = 1,
    }
    let order = |system: &System| {
        let mut order = Order::here(scenario.clone(), system.clone(), scenario.modes[0]);
        if !system.is_ours() {
            order.scenario.node_config.push("appendfsync everysec".into());
        }
        order
    };
    let mut orders = Vec::from_iter(options.systems.iter().map(order));
    if options.cost {
        let mut without = orders[0].clone();
        without.system.name = WITHOUT_SET.into();
        without.scenario.init_options.push("--no-in-sync".into());
        orders.insert(1, without);
    }
    orders
}

/// The median requests a second, with a column for each system. `title` turns a peer's name into its heading.
pub fn cost_table(samples: &[Sample], title: impl Fn(&str) -> String) -> Table {
    let systems = each_once(samples.iter().map(|sample| sample.system.as_str()));
    let mut head = vec!["requests a second".to_string(), "Redoubt".into()];
    head.extend(
        systems.iter().skip(1).map(|&name| if name == WITHOUT_SET { name.into() } else { title(name) }),
    );
    let mut table = Table::new(&Vec::from_iter(head.iter().map(String::as_str)));
    for row in each_once(samples.iter().map(Sample::row)) {
        let mut cells = vec![row.clone()];
        cells.extend(systems.iter().map(|system| rate(samples, system, &row)));
        table.row(cells);
    }
    table
}

/// The median requests a second of Redoubt and then of each peer, in one row of [`cost_table`].
pub fn rates(samples: &[Sample], row: &str) -> Vec<String> {
    let systems = samples.iter().map(|sample| sample.system.as_str()).filter(|name| *name != WITHOUT_SET);
    each_once(systems).into_iter().map(|system| rate(samples, system, row)).collect()
}

fn rate(samples: &[Sample], system: &str, row: &str) -> String {
    let own = samples.iter().filter(|sample| sample.system == system && sample.row() == row);
    median(own.map(|sample| sample.served.per_second)).map_or("-".into(), |rate| number(rate.round()))
}

/// The distinct values, in the order in which they first appear.
fn each_once<T: PartialEq>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = Vec::new();
    for value in values {
        if !seen.contains(&value) {
            seen.push(value);
        }
    }
    seen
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
                Some(
                    sample.served.per_second
                        / others.map(|other| other.served.per_second).reduce(f64::max)?,
                )
            });
            table.row(vec![
                format!("{} {}", system.name, system.version),
                pipeline.to_string(),
                figure(median(own().map(|sample| sample.served.per_second)), 0),
                figure(median(ratios), 2),
                figure(median(own().map(|sample| sample.served.p50_ms)), 3),
                figure(median(own().map(|sample| sample.served.p99_ms)), 3),
            ]);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_costs_has_a_row_for_each_load_and_a_column_for_each_system() {
        let mut samples = Vec::new();
        for (variant, clients, pipeline) in [(Variant::Unchanged, 4, 16), (Variant::Distant, 1, 1)] {
            for (system, per_second) in [("redoubt-node", 800.0), (WITHOUT_SET, 900.0)] {
                let (system, version) = (system.into(), String::new());
                let served = Served { per_second, ..Served::default() };
                samples.push(Sample {
                    system,
                    version,
                    variant,
                    keys: 1,
                    clients,
                    pipeline,
                    round: 1,
                    served,
                });
            }
        }
        assert_eq!(
            cost_table(&samples, str::to_string).markdown(),
            "| requests a second | Redoubt | without the set |\n|---|--:|--:|\n\
             | 4 clients, pipelines of 16 | 800 | 900 |\n| one client, 1 ms between hosts | 800 | 900 |\n"
        );
        assert_eq!(rates(&samples, "4 clients, pipelines of 16"), ["800"]);
    }
}
