//! The report as text: the summary for the terminal, and the Markdown tables of a run's `comparison.md`.

use std::collections::BTreeSet;

use redoubt_harness::compare::results::WorkloadText;
use redoubt_workload::fitness;

use super::figures::{Column, Report, clipped, number};
use super::metrics::{ALONE, COST, HEADLINE, JOBS, LATENCY, Metric, OUTAGE, RECOVERY, WORKLOAD};
use crate::bench::table::{Table, markdown_text};

const WIDTH: usize = 80;

/// The summary for the terminal. Each system and setting has its own table, so that the lines fit.
pub fn summary(report: &Report<'_>) -> String {
    let mut parts = vec![
        wrapped(&format!("Scenario {}. {}", report.scenario.name, report.scenario.description)),
        wrapped(&report.verdict),
    ];
    parts.extend((!report.reasons.is_empty()).then(|| wrapped(&report.reasons.join(" "))));
    parts.extend(report.workload.map(workload));
    parts.extend(report.warning.as_deref().map(wrapped));
    let notes = [Some(format!("{} Medians, with ranges.", timeout(report))), setting(report)];
    parts.push(wrapped(&Vec::from_iter(notes.into_iter().flatten()).join(" ")));
    for columns in report.series.chunk_by(Column::is_beside) {
        let side_by_side = |corner: &str, metrics: &mut dyn Iterator<Item = &Metric>| {
            let mut table = table(corner, columns.iter().map(|column| column.mode_name().into()));
            for metric in metrics {
                table.row(row(&title(metric), columns.iter().map(|column| cell(column, metric))));
            }
            table
        };
        let jobs = if columns.iter().any(Column::has_queue) { &JOBS[..] } else { &[] };
        let mut metrics = HEADLINE.iter().chain(jobs).chain(&LATENCY).chain(&RECOVERY).chain([&ALONE]);
        let mut table = side_by_side(&columns[0].side(), &mut metrics);
        table.row(row("Rounds", columns.iter().map(|column| column.rounds.to_string())));
        parts.push(table.to_string());
        if report.workload.is_some() {
            parts.push(side_by_side("the workload", &mut WORKLOAD.iter()).to_string());
        }
    }
    parts.extend(remarks(report).map(|remark| wrapped(&remark)));
    parts.join("\n")
}

/// A workload for the terminal, with the answer whether a cluster can serve it.
pub fn workload(workload: &WorkloadText) -> String {
    workload_notes(workload).iter().map(|note| wrapped(note)).collect()
}

pub(super) fn workload_notes(workload: &WorkloadText) -> Vec<String> {
    let head = format!("Workload {}. {}", workload.description, fitness::answer(&workload.findings));
    [head].into_iter().chain(workload.findings.iter().map(|finding| finding.text.clone())).collect()
}

/// The Markdown report: the scenarios, a table for each headline figure, the cost, and how it was measured.
pub fn markdown(reports: &[Report<'_>]) -> String {
    let columns = || reports.iter().flat_map(|report| &report.series);
    let names = distinct(columns().map(Column::name));
    let across = |report: &Report<'_>, label: &str, metric: &Metric| {
        let named = |name: &String| report.series.iter().find(|column| column.name() == *name);
        row(label, names.iter().map(|name| named(name).map_or("-".into(), |column| cell(column, metric))))
    };
    let described = |report: &Report<'_>| {
        let [name, what] =
            [&report.scenario.name, &report.scenario.description].map(|text| markdown_text(text));
        let notes = [report.verdict.clone()]
            .into_iter()
            .chain(report.reasons.clone())
            .chain(report.workload.map(workload_notes).unwrap_or_default())
            .chain([timeout(report)])
            .chain(setting(report))
            .chain(report.warning.clone());
        let notes = String::from_iter(notes.map(|note| format!("  - {}\n", markdown_text(&note))));
        format!("- **{name}**: {what}\n{notes}")
    };
    let mut text = format!("### Scenarios\n\n{}\n", String::from_iter(reports.iter().map(described)));
    for metric in &HEADLINE {
        let mut table = table("scenario", names.iter().cloned());
        let is_zero = |report: &&Report<'_>| {
            metric.is_harm
                && report.series.iter().all(|column| {
                    column
                        .figure(metric)
                        .is_some_and(|figure| figure.max == 0.0 && column.rounds_unchecked == 0)
                })
        };
        let (zero, others): (Vec<_>, Vec<_>) = reports.iter().partition(is_zero);
        for report in &others {
            let late = if report.warning.is_some() { " (the lab ran late)" } else { "" };
            table.row(across(report, &format!("{}{late}", report.scenario.name), metric));
        }
        let body = match (others.is_empty(), zero.is_empty()) {
            (true, _) => "None in any round.\n".into(),
            (false, true) => table.markdown(),
            (false, false) => table.markdown() + "\nNone in any round of the other scenarios.\n",
        };
        text += &format!("### {}\n\n{body}\n", title(metric));
    }
    for report in reports.iter().filter(|report| report.workload.is_some()) {
        let mut table = table(&format!("scenario {}", report.scenario.name), names.iter().cloned());
        [OUTAGE, ALONE]
            .iter()
            .chain(&WORKLOAD)
            .for_each(|metric| table.row(across(report, &title(metric), metric)));
        text += &format!("### The workload\n\n{}\n", table.markdown());
    }
    let costs =
        |report: &Report<'_>| report.series.iter().filter_map(|column| column.figure(&COST[0])).count();
    // Prefer the scenario `kill` for the cost table, since it has the plainest deployments.
    if let Some(report) = reports.iter().max_by_key(|report| (costs(report), report.scenario.name == "kill"))
    {
        let mut table = table(&format!("scenario {}", report.scenario.name), names.iter().cloned());
        COST.iter().for_each(|metric| table.row(across(report, &title(metric), metric)));
        text += &format!("### Cost at idle\n\n{}\n", table.markdown());
    }
    let each = |what: fn(&Report<'_>) -> String| distinct(reports.iter().map(what));
    let mut facts = vec![
        format!(
            "Medians, with the range where rounds differ. Rounds for each figure: {}. Deployments running at a time: {}.",
            distinct(columns().map(|column| column.rounds.to_string())).join(" or "),
            each(|report| report.jobs.to_string()).join(" or ")
        ),
        format!("Machine: {}.", each(|report| report.machine.clone()).join("; ")),
        format!(
            "Versions: {}.",
            distinct(columns().map(|column| format!("{} {}", column.system, column.version))).join(", ")
        ),
    ];
    facts.extend(reports.iter().flat_map(|report| {
        remarks(report).map(|remark| format!("Scenario {}. {remark}", report.scenario.name))
    }));
    text += "### How it was measured\n\n";
    text.extend(
        each(|report| report.command.replace('\n', " ")).iter().map(|command| format!("    {command}\n")),
    );
    text += "\n";
    text.extend(facts.iter().map(|fact| format!("- {}\n", markdown_text(fact))));
    text
}

pub(super) fn timeout(report: &Report<'_>) -> String {
    let departure =
        report.scenario.departure.as_ref().map_or(String::new(), |sentence| format!(" {sentence}"));
    format!("A master counts as down after {} ms.{departure}", number(report.scenario.down_after_ms as f64))
}

pub(super) fn setting(report: &Report<'_>) -> Option<String> {
    let lines = &report.scenario.directives;
    (!lines.is_empty()).then(|| format!("Directives for {}.", clipped(&lines.join("; for "), 1_000)))
}

fn remarks(report: &Report<'_>) -> impl Iterator<Item = String> {
    let findings = report.findings.iter().map(|what| format!("Finding: {what}"));
    findings
        .chain(report.lab_failures.iter().map(|why| format!("Failure of the lab: {why}")))
        .map(|remark| clipped(&remark, 300))
}

fn table(corner: &str, heads: impl Iterator<Item = String>) -> Table {
    Table::new(&Vec::from_iter(row(corner, heads).iter().map(String::as_str)))
}

fn row(label: &str, cells: impl Iterator<Item = String>) -> Vec<String> {
    std::iter::once(label.into()).chain(cells).collect()
}

fn title(metric: &Metric) -> String {
    if metric.unit.is_empty() { metric.label.into() } else { format!("{} ({})", metric.label, metric.unit) }
}

fn cell(column: &Column<'_>, metric: &Metric) -> String {
    let Some(figure) = column.figure(metric) else { return "-".into() };
    number(figure.median) + &figure.range().map_or(String::new(), |range| format!(" ({range})"))
}

fn distinct(texts: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    texts.filter(|text| seen.insert(text.clone())).collect()
}

fn wrapped(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.replace(char::is_control, " ").split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < WIDTH => line.extend([" ", word]),
            _ => lines.push(word.into()),
        }
    }
    lines.join("\n") + "\n"
}
