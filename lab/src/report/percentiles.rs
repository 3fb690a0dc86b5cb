//! The plot of latency by percentile, with all deployments in it. Each further nine takes the same width.

use maud::{Markup, html};

use super::figures::{Column, Spread};
use super::scale::{CANVAS, LatencyScale, axis, canvas};

/// The dash patterns of the lines. The colour shows the mode, and the dashes show the system.
const DASHES: [&str; 4] = ["none", "6 4", "2 3", "9 3 2 3"];

pub fn render(series: &[Column<'_>]) -> Markup {
    let all = || series.iter().flat_map(|column| &column.latency_ms_by_percentile);
    let scale = LatencyScale::around(all().flat_map(|(_, spread)| [spread.min, spread.max]));
    let last = all().map(|(percent, _)| *percent).fold(90.0, f64::max);
    let nines = |percent: f64| (50.0 / (100.0 - percent)).log10();
    let place = |percent: f64| nines(percent) / nines(last);
    let ticks = [50.0, 90.0, 99.0, 99.9, 99.99].into_iter().filter(|percent| *percent <= last);
    let ticks = Vec::from_iter(ticks.map(|percent| (place(percent), format!("{percent}%"))));
    let curve = |column: &Column<'_>, pick: fn(&Spread) -> f64| {
        Vec::from_iter(column.latency_ms_by_percentile.iter().map(|(percent, spread)| {
            format!("{:.0},{:.0} ", place(*percent) * CANVAS, scale.place(pick(spread)) * CANVAS)
        }))
    };
    let band = |column: &Column<'_>| {
        String::from_iter(
            curve(column, |spread| spread.max).into_iter().rev().chain(curve(column, |spread| spread.min)),
        )
    };
    let systems = series.chunk_by(|a, b| a.system == b.system).zip(DASHES.iter().cycle());
    let dashed = Vec::from_iter(
        systems.flat_map(|(columns, dashes)| columns.iter().map(move |column| (column, dashes))),
    );
    let curves = html! {
        @for (column, dashes) in &dashed {
            g.(column.mode.name()) {
                polygon.range points=(band(column)) {}
                polyline.curve stroke-dasharray=(dashes) points=(curve(column, |spread| spread.median).concat()) {}
            }
        }
    };
    html! {
        .plot {
            svg.percentiles role="img" aria-label="Latency by percentile" { (scale.grid()) (canvas(&curves)) }
            (axis(&ticks))
        }
        p.legend {
            @for (column, dashes) in &dashed {
                span.(column.mode.name()) {
                    svg width="24" height="8" { line.curve x2="24" y1="4" y2="4" stroke-dasharray=(dashes) {} }
                    (column.name())
                }
            }
        }
    }
}
