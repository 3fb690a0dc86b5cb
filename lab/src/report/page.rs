//! `report.html`: one file without scripts that loads nothing.
//!
//! Texts of users and servers are escaped by the templates, and cut to a length. `report.json` has them whole.

use std::collections::BTreeSet;

use maud::{DOCTYPE, Html, html};
use redoubt_harness::compare::results::WorkloadText;

use super::figures::{Column, Line, Report, Spread, clipped, counted, number};
use super::metrics::{
    ALONE, COST, EXTENT, HEADLINE, HISTORY, JOBS, LATENCY, Metric, OUTAGE, PHASES, RECOVERY, WORKLOAD,
};
use super::{percentiles, timeline};

/// The number of events per deployment that are shown without a click, and printed.
const FIRST_EVENTS: usize = 12;
/// The maximum number of events of all deployments together.
const EVENTS: usize = 400;
const REMARKS: usize = 4;

pub fn render(report: &Report<'_>) -> String {
    let (series, scenario) = (&report.series[..], report.scenario);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                title { (scenario.name) " · Redoubt lab" }
                style { (Html::from_already_escaped(include_str!("page.css").into())) }
            }
            body.many[series.len() > 2].wide[series.len() > 4] style={ "--columns:" (series.len()) } {
                header {
                    p.kicker { "Redoubt lab · scenario " b { (scenario.name) } }
                    h1 { (verdict(&report.verdict)) }
                    @if !report.reasons.is_empty() { p { (verdict(&report.reasons.join(" "))) } }
                    @if let Some(warning) = &report.warning { aside.lab { (clipped(warning, 400)) } }
                    p.lead {
                        (clipped(&scenario.description, 400))
                        " " b { (verdict(&super::text::timeout(report))) }
                        @if let Some(setting) = super::text::setting(report) { " " (setting) }
                    }
                }
                main {
                    section.headline {
                        (table(series, &HEADLINE, None))
                        p.note {
                            "Medians, with the range where rounds differ. Lower is better. "
                            "An outage is a time in which a key range took no write; a cluster has one key range for each master."
                        }
                        (remarks("finding", "Findings", &report.findings))
                        (remarks("lab", "Failures of the lab, which say nothing about the systems", &report.lab_failures))
                    }
                    @if let Some(recorded) = report.workload { (workload(series, recorded)) }
                    @if series.iter().any(|column| column.rounds > 0) { (measurements(series)) }
                    (provenance(report))
                }
            }
        }
    };
    page.into_string()
}

/// A sentence, with what stands between backticks set as code.
fn verdict(sentence: &str) -> Html {
    html! {
        @for (index, part) in sentence.replace(" ms", "\u{a0}ms").split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

fn workload(series: &[Column<'_>], workload: &WorkloadText) -> Html {
    let notes = super::text::workload_notes(workload);
    let content = html! {
        (table(series, WORKLOAD.iter().chain([&OUTAGE, &HEADLINE[0], &ALONE]), None))
        p.note {
            "Higher is better for the first two rows. The last three come from the lab's own checked requests, which ran "
            "beside the workload. All servers shared one machine, so a cluster had no more cores than one master."
        }
        (remarks("finding", "In a cluster", &notes[1..]))
    };
    section("The workload", &clipped(&notes[0], 600), &content)
}

fn measurements(series: &[Column<'_>]) -> Html {
    let outage = table(series, PHASES.iter().chain(&EXTENT).chain(&RECOVERY), client_rows(series));
    html! {
        (section(
            "What clients saw",
            "A typical round, or one that lost writes, with time counted from the first fault. \
             A dot is a request that succeeded, at the height of its latency. Faults are shaded.",
            &timeline::render(series),
        ))
        .pairs {
            (section("Where the outage goes", "The parts of the longest outage, if a failover ended it, and whom it hit.", &outage))
            (section(
                "Latency by percentile",
                "Requests that succeeded, from when they were due. Median and range.",
                &html! { (percentiles::render(series)) (table(series, &LATENCY, None)) },
            ))
            @if series.iter().any(Column::has_queue) {
                (section(
                    "The queue",
                    "A job is lost if it was acknowledged, no worker got it, and no list holds it in the end.",
                    &table(series, &JOBS, None),
                ))
            }
            (section(
                "What the checker found",
                "An unanswered request counts as unknown, not as lost.",
                &table(series, &HISTORY, None),
            ))
            (section("Cost at idle", "The whole deployment, before the load.", &table(series, &COST, None)))
        }
        (section("Events", "From the logs of the rounds drawn above, in milliseconds since the first fault.", &events(series)))
    }
}

fn section(title: &str, note: &str, content: &Html) -> Html {
    html! { section { h2 { (title) } p.note { (note) } (content) } }
}

/// A table of metrics. The header gives each column's number of rounds; a cell gives its own only if that is smaller.
fn table<'a>(
    series: &[Column<'_>],
    metrics: impl IntoIterator<Item = &'a Metric>,
    more_rows: Option<Html>,
) -> Html {
    let metrics = Vec::from_iter(metrics);
    let rounds = |column: &Column<'_>| {
        metrics.iter().filter_map(|metric| Some(column.figure(metric)?.rounds)).max().unwrap_or(0)
    };
    html! {
        table {
            thead {
                tr.sides {
                    td {}
                    @for side in series.chunk_by(Column::is_beside) {
                        th.(side[0].class()) scope="colgroup" colspan=(side.len()) style={ "--span:" (side.len()) } {
                            span.badge { (side[0].side()) }
                        }
                    }
                }
                tr {
                    td {}
                    @for column in series {
                        th.(column.class()) scope="col" { (column.mode_name()) small { (counted(rounds(column), "round")) } }
                    }
                }
            }
            tbody {
                @for metric in &metrics {
                    tr data-figure=(metric.key) {
                        th scope="row" { (metric.label) }
                        @for column in series { (cell(column.figure(metric), metric, rounds(column))) }
                    }
                }
                (more_rows.unwrap_or_default())
            }
        }
    }
}

/// The outage rows for each kind of client. They are left out if there is only one kind, since they would repeat the
/// longest outage.
fn client_rows(series: &[Column<'_>]) -> Option<Html> {
    let kinds = BTreeSet::from_iter(series.iter().flat_map(|column| column.outage_ms_by_client.keys()));
    let rows = html! {
        @for kind in kinds {
            tr {
                th scope="row" { "Clients: " (kind) }
                @for column in series { (cell(column.outage_ms_by_client.get(kind), &OUTAGE, column.rounds)) }
            }
        }
    };
    series.iter().any(|column| column.outage_ms_by_client.len() > 1).then_some(rows)
}

fn cell(figure: Option<&Spread>, &Metric { unit, is_harm, .. }: &Metric, rounds: usize) -> Html {
    let Some(figure) = figure else { return html! { td.absent title="not measured" { "–" } } };
    let each = Vec::from_iter(figure.values.iter().copied().map(number)).join(" · ");
    html! {
        td.harm[is_harm && figure.max > 0.0] title={ "Round by round: " (clipped(&each, 160)) } {
            b { (number(figure.median)) }
            @if !unit.is_empty() { " " span.unit { (unit) } }
            @if let Some(range) = figure.range() { small { (range) } }
            @if figure.rounds != rounds { small { (counted(figure.rounds, "round")) } }
        }
    }
}

fn remarks(class: &str, title: &str, texts: &[String]) -> Html {
    html! {
        @if !texts.is_empty() {
            aside.(class) {
                b { (title) }
                @for text in texts.iter().take(REMARKS) { p { (clipped(text, 300)) } }
                @if texts.len() > REMARKS { p { "More are in report.json." } }
            }
        }
    }
}

fn events(series: &[Column<'_>]) -> Html {
    let limit = (EVENTS / series.len()).max(FIRST_EVENTS);
    html! {
        .events {
            @for column in series {
                @let all = column.shown_round.as_ref().map_or(&[][..], |shown| &shown.events);
                div.(column.class()) {
                    h3 { span.badge { (column.side()) } " " (column.mode_name()) }
                    ol { @for line in all.iter().take(FIRST_EVENTS) { (event(line)) } }
                    @if all.is_empty() { p.note { "None." } }
                    @if all.len() > FIRST_EVENTS {
                        details {
                            summary { "Later events" }
                            ol { @for line in all.iter().take(limit).skip(FIRST_EVENTS) { (event(line)) } }
                            @if all.len() > limit { p.note { "More are in report.json." } }
                        }
                    }
                }
            }
        }
    }
}

fn event(line: &Line<'_>) -> Html {
    let servers = match Vec::from_iter(line.servers.iter().copied())[..] {
        [first, _, ..] => format!("{first}, …"),
        ref few => few.concat(),
    };
    html! { li.fault[line.is_fault] { span { (number(line.at_ms)) } p { (clipped(line.text, 120)) } small { (servers) } } }
}

fn provenance(report: &Report<'_>) -> Html {
    html! {
        section {
            h2 { "Run it again" }
            pre { (clipped(report.command, 1_000)) }
            dl {
                dt { "Load" }
                dd { (clipped(&report.scenario.load, 400)) }
                dt { "Setting" }
                dd {
                    "down after " (number(report.scenario.down_after_ms as f64)) " ms · " (report.network)
                    " · seed " (report.seed) " · " (counted(report.jobs, "round")) " at a time"
                }
                dt { "Versions" }
                dd {
                    @for own in report.series.chunk_by(|a, b| a.system == b.system) { (own[0].system) " " (own[0].version) " · " }
                    "lab " (report.lab_version)
                }
                dt { "Machine" }
                dd { (report.machine) " · " (report.started) }
            }
            details { summary { "The scenario's file" } pre { (clipped(&report.scenario.yaml, 16_000)) } }
        }
    }
}
