//! The cells and tables of the benchmarks.

use redoubt_harness::compare::passes::Pass;
use redoubt_harness::error::Result;
use redoubt_harness::statistics::median;
use serde::Deserialize;

use super::{SYSTEMS, TITLES, cells, faults, lacking, whole};
use crate::bench::speed::everyday;
use crate::bench::table::Table;
use crate::bench::{durable, memory, saves, speed, throughput, wide};

/// The rounds of one system in `bench vip`.
#[derive(Deserialize)]
pub struct Suite {
    rounds: Vec<Pass>,
}

pub fn failovers(suites: &[Suite]) -> Result<String> {
    let rounds = || suites.iter().flat_map(|suite| &suite.rounds);
    let times = || rounds().map(|round| round.outage_ms);
    let lost: usize = rounds().map(|round| round.lost).sum();
    faults::timed(median(times()), times().reduce(f64::max), (lost > 0).then(|| lost.to_string()))
}

/// A benchmark's own cells, unless one of them stands for a missing figure.
fn complete(row: &[String]) -> Result<String> {
    let text = row.join(" | ");
    if text.is_empty() || text.split(' ').any(|word| ["-", "NaN", "inf"].contains(&word)) {
        return Err(lacking(&format!("a figure in '{text}'")));
    }
    Ok(text)
}

/// A benchmark's own table.
pub fn table(table: &Table) -> Result<String> {
    complete(&table.body().concat())?;
    Ok(table.markdown().trim_end().into())
}

/// The figures in one row of a benchmark's own table.
fn row<'a>(table: &'a Table, label: &str) -> Result<&'a [String]> {
    let found = table.body().iter().find(|row| row[0] == label);
    found.map(|row| &row[1..]).ok_or_else(|| lacking(&format!("the row '{label}'")))
}

/// A system's heading in the manual. Some benchmarks call Redoubt by the name of its program.
fn title(name: &str) -> String {
    let system = name.strip_suffix("-node").unwrap_or(name);
    SYSTEMS.iter().position(|known| *known == system).map_or(name, |at| TITLES[at]).into()
}

pub fn of_the_set(samples: &[throughput::Sample]) -> Result<String> {
    table(&throughput::cost_table(samples, title))
}

/// The requests a second of so many systems, of which Redoubt is the first.
pub fn rates(samples: &[throughput::Sample], label: &str, systems: usize) -> Result<String> {
    let rates = throughput::rates(samples, label);
    complete(rates.get(..systems).ok_or_else(|| lacking("a server"))?)
}

/// The requests a second of all systems in `bench durable`. The words are Redoubt's `appendfsync`, that of the peers, and the
/// load.
pub fn durable_rates(samples: &[durable::Sample], words: &[&str]) -> Result<String> {
    let [own, of_peers, load @ ..] = words else { return Err(lacking("a policy")) };
    let load = load.join(" ");
    cells(SYSTEMS.map(|system| {
        let policy = if system == SYSTEMS[0] { *own } else { *of_peers };
        let rounds = samples.iter().filter(|it| {
            title(&it.system) == title(system) && it.is_durable == (policy == "always") && it.load == load
        });
        whole(median(rounds.map(|it| it.served.per_second)))
    }))
}

pub fn speed(samples: &[speed::Sample], label: &str) -> Result<String> {
    complete(row(&everyday::table_of(&SYSTEMS.map(String::from), &SYSTEMS[1..], samples), label)?)
}

/// The worst rows of `bench wide`, and the median of all.
pub fn worst_rows(samples: &[wide::Sample]) -> Result<String> {
    let table = wide::table(&wide::outcomes(samples, &SYSTEMS), &TITLES, 8);
    // The names of rows may hold a dash, so only the median is checked.
    complete(table.body().last().map_or(&[][..], Vec::as_slice))?;
    Ok(table.markdown().trim_end().into())
}

pub fn memory(costs: &[memory::Cost], data: &str) -> Result<String> {
    cells(SYSTEMS.map(|system| {
        let cost = costs
            .iter()
            .find(|cost| cost.server == system && cost.data == data)
            .ok_or_else(|| lacking(system))?;
        Ok(format!("{} ({})", whole(Some(cost.used_per_key))?, whole(Some(cost.resident_per_key))?))
    }))
}

pub fn snapshot(costs: &[saves::Cost], system: &str) -> Result<String> {
    let cost = costs.iter().find(|cost| cost.server == system).ok_or_else(|| lacking(system))?;
    let percent = whole(Some(100.0 * cost.saving.per_second / cost.idle.per_second))?;
    Ok(format!(
        "{:.1} | {percent}% | {:.1} | {:.1}",
        cost.save_ms / 1e3,
        cost.saving.worst_ms,
        cost.extra_mib
    ))
}
