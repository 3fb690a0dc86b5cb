//! `bench failover` and `bench vip`: one fault, again and again on the same deployment.
//!
//! Each series is a round of [`compare`](redoubt_harness::compare), and each of its passes is a round here. So an outage means the
//! same in both.

use std::path::{Path, PathBuf};

use redoubt_harness::compare::passes::Pass;
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::round::Measured;
use redoubt_harness::compare::runner::Outcomes;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::compare::{Runner, System};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::fault::Fault;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::statistics::median;
use serde::Serialize;
use serde_json::{Value, json};

use super::table::{Table, figure};

/// The rounds of one system under one fault.
#[derive(Debug)]
pub struct Series {
    /// Its name is that of the row.
    pub system: System,
    /// The deployment and the load, in one mode. The faults are replaced.
    pub scenario: Scenario,
    pub fault: Fault,
    /// How many shards the fault hits at once.
    pub victims: usize,
    pub rounds: usize,
}

/// What the series have measured.
#[derive(Debug)]
pub struct Results {
    rows: Vec<(Series, Vec<Figures>)>,
    /// An error if a round could not be measured, or a deployment did not recover.
    pub verdict: Result<()>,
}

#[derive(Debug, Serialize)]
struct Figures {
    fault: Fault,
    #[serde(flatten)]
    pass: Pass,
    /// The configured part of the outage, and the rest.
    detection_ms: u64,
    beyond_ms: f64,
    /// The file with all requests of the series, if it is kept.
    history: Option<PathBuf>,
}

/// Runs the series one after the other. With `keep`, the servers' files stay.
pub async fn run(mut series: Vec<Series>, tls: bool, keep: bool) -> Result<Results> {
    let scratch = Scratch::new(keep)?;
    let (seed, out) = (rand::random::<u32>().into(), Some(scratch.path().into()));
    let runner = Runner { systems: Vec::new(), seed, jobs: 1, netns: false, tls, out };
    let mut orders = Vec::new();
    for (number, Series { system, scenario, fault, victims, rounds }) in (1..).zip(&mut series) {
        fault.repeat_in(scenario, *victims, *rounds);
        let name = format!("{number}-{}-{}", system.name, fault.name());
        let folder = name.replace(|sign: char| !sign.is_alphanumeric() && sign != '.', "-");
        orders.push(runner.series(scenario, system, scenario.modes[0], 1, &folder));
    }
    let (folder, outcomes) = runner.run("failover", &orders).await?;
    Outcomes::late_warning(&outcomes).iter().for_each(|warning| println!("{warning}"));
    let mut results = Results { rows: Vec::new(), verdict: Outcomes::all_measured(&outcomes) };
    for (series, mut outcomes) in series.into_iter().zip(outcomes) {
        let Some(measured) = outcomes.measured.pop() else { continue };
        let left_out = (measured.passes.len() < series.rounds).then(|| "the fault found no target".into());
        if let Some(why) = measured.round.not_recovered.clone().or(left_out) {
            let why = format!("{}, {}: {why}", series.system.name, series.fault.name());
            results.verdict = results.verdict.and(Err(LabError::Other(why)));
        }
        // Without the keys, the losses are unknown, and a row would show them as 0.
        if !measured.round.unchecked {
            let rounds = figures(&series, measured, keep.then_some(&folder));
            results.rows.push((series, rounds));
        }
    }
    Ok(results)
}

fn figures(series: &Series, measured: Measured, kept_in: Option<&Path>) -> Vec<Figures> {
    let Measured { round, passes, short_timeouts, .. } = measured;
    let detection_ms = series.fault.detection_ms(series.scenario.down_after_ms, short_timeouts);
    let history = kept_in.map(|folder| folder.join(&round.folder).join("history-1.jsonl"));
    Vec::from_iter(passes.into_iter().map(|pass| Figures {
        fault: series.fault,
        beyond_ms: pass.outage_ms - detection_ms as f64,
        pass,
        detection_ms,
        history: history.clone(),
    }))
}

/// How a column sums up the rounds.
#[derive(Clone, Copy)]
enum Summary {
    Median,
    Worst,
    Total,
}

type Column = (&'static str, Summary, fn(&Figures) -> Option<f64>);

const OUTAGE: Column = ("outage", Summary::Median, |round| Some(round.pass.outage_ms));
const BEYOND: [Column; 2] = [
    ("beyond", Summary::Median, |round| Some(round.beyond_ms)),
    ("worst", Summary::Worst, |round| Some(round.beyond_ms)),
];
const OF_SENTINELS: [Column; 7] = [
    ("longest pause", Summary::Worst, |round| Some(round.pass.longest_pause_ms)),
    ("+sdown", Summary::Median, |round| round.pass.sdown_ms),
    ("+switch-master", Summary::Median, |round| round.pass.switch_ms),
    ("spread", Summary::Median, |round| round.pass.switch_spread_ms),
    ("worst", Summary::Worst, |round| round.pass.switch_spread_ms),
    ("follows again", Summary::Median, |round| round.pass.follows_after_ms),
    ("spurious", Summary::Total, |round| Some(round.pass.spurious as f64)),
];
const OF_VIRTUAL_ADDRESS: [Column; 4] = [
    ("worst", Summary::Worst, |round| Some(round.pass.outage_ms)),
    ("on two hosts", Summary::Median, |round| round.pass.dual_ms),
    ("worst", Summary::Worst, |round| round.pass.dual_ms),
    ("neighbour wrong", Summary::Total, |round| Some(u8::from(!round.pass.neighbour?).into())),
];
const COPIES_AND_WRITES: [Column; 4] = [
    ("longest alone", Summary::Worst, |round| Some(round.pass.alone_ms)),
    ("full syncs", Summary::Total, |round| Some(round.pass.full_syncs as f64)),
    ("acknowledged", Summary::Total, |round| Some(round.pass.acknowledged as f64)),
    ("lost", Summary::Total, |round| Some(round.pass.lost as f64)),
];

impl Results {
    fn is_of_cluster(&self) -> bool {
        self.rows.iter().any(|(series, _)| series.scenario.modes == [Mode::Cluster])
    }

    /// The table of medians and worst rounds. All but the counts are in milliseconds.
    pub fn table(&self) -> Table {
        let set: Column = ("set", Summary::Median, |round| Some(round.detection_ms as f64));
        let is_virtual =
            self.rows.iter().any(|(series, _)| series.scenario.has_virtual_address(Mode::Sentinel));
        let (names, middle) = if self.is_of_cluster() {
            (&["server", "fault", "masters", "rounds"][..], BEYOND.to_vec())
        } else if is_virtual {
            (&["suite", "fault", "rounds"][..], OF_VIRTUAL_ADDRESS.to_vec())
        } else {
            (&["suite", "fault", "rounds"][..], [&[set][..], &BEYOND, &OF_SENTINELS].concat())
        };
        let columns = [&[OUTAGE][..], &middle, &COPIES_AND_WRITES].concat();
        let mut table =
            Table::new(&[names, &Vec::from_iter(columns.iter().map(|(name, ..)| *name))].concat());
        for (series, rounds) in &self.rows {
            let mut row = vec![series.system.name.clone(), series.fault.name().into()];
            let masters = format!("{} of {}", series.victims, series.scenario.cluster.masters);
            row.extend(self.is_of_cluster().then_some(masters));
            row.push(rounds.len().to_string());
            row.extend(columns.iter().map(|(_, summary, read)| {
                let values = rounds.iter().filter_map(read);
                let value = match summary {
                    Summary::Median => median(values),
                    Summary::Worst => values.reduce(f64::max),
                    Summary::Total => values.reduce(|sum, value| sum + value),
                };
                figure(value, 0)
            }));
            table.row(row);
        }
        table
    }

    /// Every round's figures: in a cluster for each series, and otherwise for each system.
    pub fn json(&self) -> Vec<Value> {
        if self.is_of_cluster() {
            return Vec::from_iter(self.rows.iter().map(|(Series { system, scenario, fault, victims, .. }, rounds)| {
                let masters = scenario.cluster.masters;
                json!({"server": system.name, "fault": fault, "victims": victims, "masters": masters, "rounds": rounds})
            }));
        }
        Vec::from_iter(self.rows.chunk_by(|(one, _), (other, _)| one.system.name == other.system.name).map(
            |rows| {
                let rounds = Vec::from_iter(rows.iter().flat_map(|(_, rounds)| rounds));
                json!({"suite": rows[0].0.system.name, "rounds": rounds})
            },
        ))
    }
}
