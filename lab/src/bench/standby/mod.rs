//! `bench standby`: what a standby site costs the site that serves, and how long a switch and a takeover take.
//!
//! Two deployments of `redoubtctl init` run side by side, one of them with a standby. They get the same load in turns.

mod trials;

use std::time::Duration;

use redoubt_harness::compare::System;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::{Line, Scenario};
use redoubt_harness::error::Result;
use redoubt_harness::statistics::median;
use serde::Serialize;

use self::trials::{Figure, Trial};
pub use self::trials::{VERB, serve};
use super::child::Deployed;
use super::table::{Table, figure};

/// The trials of the deployment without a standby. It gets the first before each trial of the line, and the second before a failover.
const WITHOUT: [(&str, Trial); 2] =
    [("without a standby", Trial::Calm), ("failover without a standby", Trial::Failover)];

/// The options of `bench standby`.
#[derive(Debug)]
pub struct Options {
    /// The deployment without a standby, in one mode, with its dataset and its load.
    pub scenario: Scenario,
    pub system: System,
    pub line: Line,
    /// How long latencies are measured in each trial.
    pub duration: Duration,
    pub rounds: usize,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// One figure of one trial.
#[derive(Debug, Serialize)]
pub struct Sample {
    round: usize,
    trial: &'static str,
    figure: Figure,
    value: f64,
}

pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let start = |scenario: Scenario| {
        let order = Order::here(scenario, options.system.clone(), options.scenario.modes[0]);
        let order = Order { netns: true, ..order };
        eprintln!("starting {}", order.scenario.deployment(order.mode));
        let mut child = Deployed::start(VERB, &order, options.keep)?;
        child.send((&order, options.duration)).map(|()| child)
    };
    let mut without = start(options.scenario.clone())?;
    without.answer::<()>().await?;
    let mut with = start(Scenario { standby: true, line: Some(options.line), ..options.scenario.clone() })?;
    with.answer::<()>().await?;
    let mut samples = Vec::new();
    for (round, trial) in (1..=options.rounds).flat_map(|round| Trial::ALL.map(|trial| (round, trial))) {
        let alike = if trial.is_of_line() { Trial::Calm } else { trial };
        let before = WITHOUT.into_iter().find(|(_, trial)| *trial == alike);
        let before = before.map(|(name, trial)| (name, trial, &mut without));
        for (name, trial, child) in before.into_iter().chain([(trial.name(), trial, &mut with)]) {
            child.send(trial)?;
            let figures: Vec<(Figure, f64)> = child.answer().await?;
            let told = figures.iter().map(|(figure, value)| format!("{} {value:.2}", figure.name()));
            eprintln!("round {round}, {name}: {}", Vec::from_iter(told).join(", "));
            samples.extend(figures.into_iter().map(|(figure, value)| Sample {
                round,
                trial: name,
                figure,
                value,
            }));
        }
    }
    Ok(samples)
}

/// The table of each figure's median and range.
pub fn table(samples: &[Sample]) -> Table {
    let mut table = Table::new(&["trial and figure", "median", "least", "most"]);
    for trial in WITHOUT.map(|(name, _)| name).into_iter().chain(Trial::ALL.map(Trial::name)) {
        for kind in Figure::ALL {
            let alike = samples.iter().filter(|sample| (sample.trial, sample.figure) == (trial, kind));
            let values = alike.map(|sample| sample.value);
            let summary = [median(values.clone()), values.clone().reduce(f64::min), values.reduce(f64::max)];
            if summary[0].is_some() {
                let digits = if matches!(kind, Figure::P50 | Figure::P99) { 2 } else { 0 };
                let cells = summary.map(|value| figure(value, digits));
                table.row([format!("{trial}: {}", kind.name())].into_iter().chain(cells).collect());
            }
        }
    }
    table
}
