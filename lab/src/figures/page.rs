//! Fills the places of a template with figures. Most are `{{KIND STEP …}}`, and become cells of a table's row.

use std::path::Path;

use redoubt_harness::compare::results::Comparison;
use redoubt_harness::error::{LabError, Result};

use super::store::Store;
use super::template::{self, Step};
use super::{SCENARIOS, SYSTEMS, cells, chart, costs, faults};
use crate::bench::clients::series::Series;
use crate::bench::{clients, proxy};
use crate::report::figures::{Column, Report, number};

/// The results so far.
pub struct Page<'a> {
    store: &'a Store<'a>,
    steps: &'a [Step],
    scenarios: Vec<Comparison>,
}

impl<'a> Page<'a> {
    pub fn load(store: &'a Store<'a>, steps: &'a [Step]) -> Result<Page<'a>> {
        let done = steps.iter().filter(|step| step.is_in(SCENARIOS) && store.has(step));
        Ok(Page { store, steps, scenarios: done.map(|step| store.results(step)).collect::<Result<_>>()? })
    }

    fn reports(&self) -> Vec<Report<'_>> {
        self.scenarios.iter().map(Report::of).collect()
    }

    pub fn chart(&self) -> Result<String> {
        chart::draw(&self.reports())
    }

    /// A template's text with its figures. Where a step is not done it says so, which only a preview may do.
    pub fn fill(&self, file: &Path) -> Result<String> {
        let reports = &self.reports();
        template::fill(file, |words| match words {
            ["version"] => Ok(self.store.origin.version.clone()),
            ["machine"] => Ok(self.store.origin.machine.clone()),
            ["run", _, command @ ..] => Ok(format!("redoubt-lab {}", command.join(" "))),
            ["scenarios"] => faults::scenarios(reports),
            ["harmed"] => faults::cases(reports, |own, _| faults::is_harmed(own)),
            ["misread"] => faults::cases(reports, |own, _| faults::has_misread(own)),
            ["behind"] => faults::cases(reports, faults::is_behind),
            [kind, name, rest @ ..] => match self.steps.iter().find(|step| step.name == *name) {
                Some(step) if !self.store.has(step) => Ok(format!("({name} is not measured yet)")),
                Some(step) if step.is_comparison() => of_comparison(&self.store.results(step)?, kind, rest),
                Some(step) => self.of_benchmark(step, kind, rest),
                None => Err(LabError::Other(format!("there is no step {name}: add a place that runs it"))),
            },
            _ => Err(unknown()),
        })
    }

    fn of_benchmark(&self, step: &Step, kind: &str, words: &[&str]) -> Result<String> {
        let (store, label) = (self.store, &words.join(" "));
        match kind {
            "outage" => costs::failovers(&store.results::<Vec<_>>(step)?),
            "cost" => costs::of_the_set(&store.results::<Vec<_>>(step)?),
            "rates" => costs::rates(&store.results::<Vec<_>>(step)?, label, SYSTEMS.len()),
            "own-rate" => costs::rates(&store.results::<Vec<_>>(step)?, label, 1),
            "durable" => costs::durable_rates(&store.results::<Vec<_>>(step)?, words),
            "pauses" => costs::table(&store.results::<Series>(step)?.table()),
            "proxy" => costs::table(&proxy::table(&store.results::<Vec<_>>(step)?)),
            "libraries" => costs::table(&clients::summary(&store.results::<Vec<_>>(step)?)),
            "speed" => costs::speed(&store.results::<Vec<_>>(step)?, label),
            "wide" => costs::worst_rows(&store.results::<Vec<_>>(step)?),
            "memory" => costs::memory(&store.results::<Vec<_>>(step)?, label),
            "snapshot" => costs::snapshot(&store.results::<Vec<_>>(step)?, label),
            _ => Err(unknown()),
        }
    }
}

/// `{{KIND STEP MODE [SYSTEM …]}}`. A kind that is not listed here is the median of that figure of `report.json`.
fn of_comparison(comparison: &Comparison, kind: &str, words: &[&str]) -> Result<String> {
    let [mode, systems @ ..] = words else { return Err(unknown()) };
    let cell = |column: &Column<'_>| match kind {
        "outage" => faults::outage(column),
        "lost" => faults::lost(column),
        "rounds" => Ok(column.rounds.to_string()),
        key => Ok(number(faults::figure(column, key)?.median)),
    };
    cells(faults::columns(&Report::of(comparison), mode, systems)?.into_iter().map(cell))
}

fn unknown() -> LabError {
    LabError::Other(format!("there is no such place: {} lists them", file!()))
}
