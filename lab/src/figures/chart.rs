//! The chart of outage and loss: a row for each scenario, and in each mode a panel for each of the two.

use maud::{Html, html};
use redoubt_harness::compare::results::Mode;
use redoubt_harness::error::Result;
use redoubt_harness::statistics::percentile;

use super::TITLES;
use super::faults::{MODES, dagger, in_mode, outage_ms};
use crate::report::figures::{Column, Report, number};

/// These stay distinct for colour-blind readers.
const COLOURS: [&str; 3] = ["#0072b2", "#d55e00", "#999999"];
const LEFT: usize = 160;
const TOP: usize = 92;
const ROW: usize = 27;
const BAR: usize = 7;
const MODE_WIDTH: usize = 378;

struct Panel {
    title: &'static str,
    left: usize,
    width: usize,
    value: fn(&Column<'_>) -> Result<f64>,
    mark: fn(&Column<'_>) -> &'static str,
}

const PANELS: [Panel; 2] = [
    Panel {
        title: "outage, seconds",
        left: 0,
        width: 210,
        value: |column| Ok(outage_ms(column)? / 1e3),
        mark: dagger,
    },
    Panel {
        title: "writes lost",
        left: 244,
        width: 100,
        value: |column| Ok(column.writes_lost_in_all_rounds as f64),
        mark: |column| if column.rounds_unchecked > 0 { "?" } else { "" },
    },
];

pub fn draw(reports: &[Report<'_>]) -> Result<String> {
    let (width, height) = (LEFT + MODES.len() * MODE_WIDTH, TOP + reports.len() * ROW + 8);
    let chart = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (width) " " (height) } width=(width)
            font-family="sans-serif" font-size="12" fill="#1f2328" {
            title { "Outage and lost writes for each fault" }
            rect width="100%" height="100%" fill="#ffffff" {}
            @for (at, title) in TITLES.iter().enumerate() {
                rect x=(LEFT + at * 110) y="12" width="18" height="10" fill=(COLOURS[at]) {}
                text x=(LEFT + at * 110 + 24) y="21" { (title) }
            }
            text x=(LEFT + 350) y="21" { "† an exit, or no recovery · ? unknown · ▸ beyond the axis" }
            @for (row, report) in reports.iter().enumerate() {
                @if row % 2 == 0 { rect y=(TOP + row * ROW) width="100%" height=(ROW) fill="#f6f8fa" {} }
                text x=(LEFT - 8) y=(TOP + row * ROW + 17) text-anchor="end" { (report.scenario.name) }
            }
            @for (at, (mode, label)) in MODES.into_iter().enumerate() {
                @let left = LEFT + at * MODE_WIDTH;
                text x=(left) y=(TOP - 40) font-weight="bold" font-size="14" { (label) }
                @for panel in &PANELS { (panel.draw(reports, mode, left + panel.left)?) }
            }
        }
    };
    Ok(chart.into_string() + "\n")
}

impl Panel {
    /// A round number with a round half. Nine in ten of the bars fit, so that a few long ones do not make the others
    /// unreadable.
    fn end_of_axis(&self, reports: &[Report<'_>]) -> Result<f64> {
        let columns = reports.iter().flat_map(|report| &report.series);
        let mut values = columns.map(self.value).collect::<Result<Vec<_>>>()?;
        values.retain(|value| *value > 0.0);
        values.sort_by(f64::total_cmp);
        let most = percentile(&values, 90.0).unwrap_or(1.0).max(1.0);
        let step = 2.0 * 10f64.powf(most.log10().floor());
        Ok((most / step).ceil() * step)
    }

    fn draw(&self, reports: &[Report<'_>], mode: Mode, left: usize) -> Result<Html> {
        let end = self.end_of_axis(reports)?;
        Ok(html! {
            text x=(left) y=(TOP - 22) { (self.title) }
            @for halves in 0..3 {
                @let x = left + halves * self.width / 2;
                rect x=(x) y=(TOP) width="1" height=(reports.len() * ROW) fill="#d0d7de" {}
                text x=(x) y=(TOP - 5) text-anchor="middle" font-size="10" { (number(halves as f64 * end / 2.0)) }
            }
            @for (row, report) in reports.iter().enumerate() {
                @let (columns, top) = (in_mode(report, mode)?, TOP + row * ROW);
                @if columns.is_empty() {
                    text x=(left + 4) y=(top + 17) font-size="10" fill="#656d76" { "does not apply" }
                }
                @for (at, column) in columns.into_iter().enumerate() {
                    @let (value, mark, y) = ((self.value)(column)?, (self.mark)(column), top + 2 + at * (BAR + 1));
                    // A single lost write still shows.
                    @let length = ((value / end * self.width as f64) as usize).clamp(2, self.width);
                    @if value > 0.0 { rect x=(left) y=(y) width=(length) height=(BAR) fill=(COLOURS[at]) {} }
                    @if value > end || !mark.is_empty() {
                        text x=(left + length + 1) y=(y + BAR) font-size="8" {
                            @if value > end { "▸" (number(value.round())) }
                            (mark)
                        }
                    }
                }
            }
        })
    }
}
