//! The cells about faults, from the reports of `compare`.

use redoubt_harness::compare::results::Mode;
use redoubt_harness::error::Result;

use super::{SYSTEMS, cells, lacking, whole};
use crate::report::figures::{Column, Report, Spread, number};
use crate::report::metrics::{self, OUTAGE};

pub const MODES: [(Mode, &str); 2] = [(Mode::Sentinel, "under Sentinels"), (Mode::Cluster, "in a cluster")];
/// A single round's outage varies by about this much.
const NOISE_MS: f64 = 500.0;

/// A metric's figure, by its name in `report.json`.
pub fn figure<'a>(column: &'a Column<'_>, key: &str) -> Result<&'a Spread> {
    let found = metrics::all().find(|metric| metric.key == key).and_then(|metric| column.figure(&metric));
    found.ok_or_else(|| lacking(&format!("{key} of {}", column.name())))
}

pub fn outage_ms(column: &Column<'_>) -> Result<f64> {
    Ok(figure(column, OUTAGE.key)?.median)
}

/// The series of these systems in a mode; of all systems if none is named.
pub fn columns<'a>(report: &'a Report<'_>, mode: &str, systems: &[&str]) -> Result<Vec<&'a Column<'a>>> {
    let find = |system: &&str| {
        let found =
            report.series.iter().find(|column| column.system == *system && column.mode.name() == mode);
        found.ok_or_else(|| lacking(&format!("{system} in {mode} mode")))
    };
    if systems.is_empty() { &SYSTEMS[..] } else { systems }.iter().map(find).collect()
}

/// The series of all systems, or none if the scenario does not have that mode.
pub fn in_mode<'a>(report: &'a Report<'_>, mode: Mode) -> Result<Vec<&'a Column<'a>>> {
    let applies = report.series.iter().any(|column| column.mode == mode);
    if applies { columns(report, mode.name(), &[]) } else { Ok(Vec::new()) }
}

/// The number of lost writes, unless it is known to be 0.
fn loss(column: &Column<'_>) -> Option<String> {
    match (column.rounds_unchecked, column.writes_lost_in_all_rounds) {
        (0, 0) => None,
        (0, lost) => Some(number(lost as f64)),
        _ => Some("?".into()),
    }
}

pub fn dagger(column: &Column<'_>) -> &'static str {
    if column.rounds_not_recovered > 0 { "†" } else { "" }
}

/// The median outage and the worst, with any harm.
pub fn outage(column: &Column<'_>) -> Result<String> {
    let Spread { median, max, .. } = *figure(column, OUTAGE.key)?;
    Ok(timed(Some(median), Some(max), loss(column))? + dagger(column))
}

pub fn timed(median: Option<f64>, worst: Option<f64>, loss: Option<String>) -> Result<String> {
    let loss = loss.map(|lost| format!(", **{lost} lost**")).unwrap_or_default();
    Ok(format!("{} ({}){loss}", whole(median)?, whole(worst)?))
}

/// The writes lost in all rounds. Unreadable keys may hide further losses.
pub fn lost(column: &Column<'_>) -> Result<String> {
    let acknowledged = number(figure(column, "writes_acknowledged")?.values.iter().sum());
    let bound = if column.rounds_unchecked > 0 { "at least " } else { "" };
    Ok(format!(
        "{bound}{} of {acknowledged}{}",
        number(column.writes_lost_in_all_rounds as f64),
        dagger(column)
    ))
}

/// A row for each scenario.
pub fn scenarios(reports: &[Report<'_>]) -> Result<String> {
    let cell = |column: &Column<'_>| {
        let loss = loss(column).map(|lost| format!(" (**{lost}**)")).unwrap_or_default();
        Ok(whole(Some(outage_ms(column)?))? + dagger(column) + &loss)
    };
    let mut rows = Vec::new();
    for report in reports {
        let modes = cells(MODES.map(|(mode, _)| match in_mode(report, mode)? {
            columns if columns.is_empty() => Ok(SYSTEMS.map(|_| "-").join(" | ")),
            columns => cells(columns.into_iter().map(cell)),
        }))?;
        let stalled = if report.warning.is_some() { "‡" } else { "" };
        let timeout = report.scenario.down_after_ms as f64 / 1e3;
        rows.push(format!("| `{}`{stalled} | {timeout} | {modes} |", report.scenario.name));
    }
    Ok(rows.join("\n"))
}

/// Lists the scenarios and modes in which Redoubt, beside one of the peers, meets a condition.
pub fn cases(reports: &[Report<'_>], meets: fn(&Column<'_>, &Column<'_>) -> bool) -> Result<String> {
    let mut found = Vec::new();
    for report in reports {
        let mut labels = Vec::new();
        for (mode, label) in MODES {
            if let [own, peers @ ..] = &in_mode(report, mode)?[..]
                && peers.iter().any(|peer| meets(own, peer))
            {
                labels.push(label);
            }
        }
        match labels[..] {
            [] => {}
            [label] => found.push(format!("`{}` {label}", report.scenario.name)),
            _ => found.push(format!("`{}` in both modes", report.scenario.name)),
        }
    }
    Ok(if found.is_empty() { "none".into() } else { found.join(", ") })
}

pub fn is_harmed(column: &Column<'_>) -> bool {
    loss(column).is_some() || column.rounds_not_recovered > 0
}

pub fn has_misread(column: &Column<'_>) -> bool {
    figure(column, "stale_reads").is_ok_and(|reads| reads.max > 0.0)
}

pub fn is_behind(own: &Column<'_>, peer: &Column<'_>) -> bool {
    !is_harmed(peer)
        && matches!((outage_ms(own), outage_ms(peer)), (Ok(own), Ok(peer)) if peer + NOISE_MS < own)
}
