//! The graphs of a deployment or of one node, with the events marked. A line has a gap where its figure is not known.

use std::ops::RangeInclusive;

use maud::{Html, html};
use redoubt_admin::terminal::joined;

use super::parts::{clock, micros, number, percent};
use super::{View, timeline};
use crate::console::board::Board;
use crate::console::series::{Point, Series};
use crate::table::size;
use crate::verbs::monitoring::history::subject;

/// The width and the height of a plot in its own coordinates. The browser stretches it.
const SIDE: u64 = 1000;
/// A plot has this many places for events, so that their marks stay apart.
const MARKS: u64 = 40;

type Figure = fn(&Point) -> Option<u64>;

struct Graph {
    title: &'static str,
    /// How the nodes' figures make that of the deployment.
    scope: &'static str,
    figure: Figure,
    limit: Figure,
    in_words: fn(u64) -> String,
    /// The end of the axis for a highest value.
    top: fn(u64) -> u64,
}

const COUNT: Graph =
    Graph { title: "", scope: "", figure: |_| None, limit: |_| None, in_words: number, top: decimal_top };
const BYTES: Graph = Graph { in_words: size, top: binary_top, ..COUNT };
const GRAPHS: [Graph; 5] = [
    Graph { title: "Requests a second", scope: "all masters", figure: |it| it.requests_per_sec, ..COUNT },
    Graph {
        title: "Latency of PING",
        scope: "slowest node",
        figure: |it| it.latency_us,
        in_words: micros,
        ..COUNT
    },
    Graph {
        title: "Memory",
        scope: "fullest node",
        figure: |it| it.memory_bytes,
        limit: |it| it.limit_bytes,
        ..BYTES
    },
    Graph { title: "Lag", scope: "furthest replica", figure: |it| it.lag_bytes, ..BYTES },
    Graph { title: "Clients", scope: "all nodes", figure: |it| it.clients, ..COUNT },
];

/// The points that all graphs of a page show, with their time axis.
struct Plot<'a> {
    points: &'a [Point],
    period_ms: RangeInclusive<u64>,
}

pub fn draw(board: &Board, series: &Series, view: &View) -> Html {
    let points = if view.is_recent { &series.recent } else { &series.since_start };
    let plot =
        Plot { points, period_ms: points.first().map_or(board.time_ms, |it| it.time_ms)..=board.time_ms };
    let (now, marks) = (series.recent.last().copied().unwrap_or_default(), plot.marks(board, view));
    html! {
        section #graphs {
            header {
                h2 { "Graphs" }
                p.legend { span { i.failover { "◆" } "failover" } span { i { "○" } "other event" } }
                nav aria-label="Period" {
                    @for (is_recent, name) in [(false, "Since the start"), (true, "Last minutes")] {
                        a href={ (View { is_recent, ..view.clone() }.link()) "#graphs" } aria-current=[(is_recent == view.is_recent).then_some("true")] { (name) }
                    }
                }
            }
            div.plots {
                @for graph in &GRAPHS {
                    figure.card {
                        figcaption {
                            h3 { (graph.title) @if view.member.is_none() { " " small { (graph.scope) } } }
                            b { ((graph.figure)(&now).map_or("–".into(), graph.in_words)) }
                        }
                        (plot.draw(graph, &marks))
                    }
                }
            }
        }
    }
}

impl Plot<'_> {
    fn draw(&self, graph: &Graph, marks: &Html) -> Html {
        let peak = self.points.iter().filter_map(graph.figure).max().unwrap_or(0);
        let limit = self.points.last().and_then(graph.limit).filter(|limit| *limit >= peak);
        let top = limit.unwrap_or_else(|| (graph.top)(peak));
        let (line, area) = self.paths(graph.figure, top);
        html! {
            small.top { @if limit.is_some() { "limit " } ((graph.in_words)(top).replace(".00", "")) }
            svg.plot role="img" aria-label={ (graph.title) ", at most " ((graph.in_words)(peak)) } {
                svg viewBox={ "0 0 " (SIDE) " " (SIDE) } preserveAspectRatio="none" {
                    path.grid d={ @for y in [0, SIDE / 2, SIDE] { "M0 " (y) "H" (SIDE) } } {}
                    path.area d=(area) {}
                    path.limit d=(self.paths(graph.limit, top).0) {}
                    path.line d=(line) {}
                }
                (marks)
            }
            div.axis { small { (clock(*self.period_ms.start())) } small { (clock(*self.period_ms.end())) } }
        }
    }

    fn x(&self, time_ms: u64) -> u64 {
        let start_ms = *self.period_ms.start();
        scaled(time_ms.saturating_sub(start_ms), self.period_ms.end().saturating_sub(start_ms))
    }

    /// The line of a figure, and the area below it.
    fn paths(&self, figure: Figure, top: u64) -> (String, String) {
        let (mut line, mut area) = (String::new(), String::new());
        for run in self.points.split(|point| figure(point).is_none()).filter(|run| !run.is_empty()) {
            let corner = |point: &Point| {
                Some(format!("{} {}", self.x(point.time_ms), SIDE - scaled(figure(point)?, top)))
            };
            let corners = joined(run.iter().filter_map(corner), " ");
            // A segment of no length makes a single point visible.
            line += &format!("M{corners}h0");
            area += &format!("M{corners}V{SIDE}H{}z", self.x(run[0].time_ms));
        }
        (line, area)
    }

    fn marks(&self, board: &Board, view: &View) -> Html {
        let mut entries = timeline::entries(board, view);
        entries.retain(|entry| self.period_ms.contains(&entry.record.time_ms));
        let place = |time_ms| self.x(time_ms) * MARKS / SIDE;
        entries.sort_by_key(|entry| (place(entry.record.time_ms), !timeline::is_failover(entry)));
        entries.dedup_by_key(|entry| place(entry.record.time_ms));
        html! {
            @for entry in entries {
                svg.mark.failover[timeline::is_failover(entry)] x=(percent(self.x(entry.record.time_ms), SIDE)) {
                    title { (clock(entry.record.time_ms)) " " (timeline::title(entry)) ": " (subject(entry)) }
                    line y2="100%" {}
                    @if timeline::is_failover(entry) { path d="M0-4l4 4-4 4-4-4z" {} } @else { circle r="3" {} }
                }
            }
        }
    }
}

fn scaled(part: u64, whole: u64) -> u64 {
    (part.saturating_mul(SIDE) / whole.max(1)).min(SIDE)
}

/// The first of 10, 20, 50, 100 and so on that is above `peak`.
fn decimal_top(peak: u64) -> u64 {
    let mut steps = (1..19).flat_map(|power| [1, 2, 5].map(|digit| digit * 10u64.pow(power)));
    steps.find(|step| *step > peak).unwrap_or(peak)
}

fn binary_top(peak: u64) -> u64 {
    peak.max(1024).checked_next_power_of_two().unwrap_or(peak)
}
