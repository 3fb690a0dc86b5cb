//! The plot of latency by percentile, with all deployments in it. Each further nine takes the same width.

use maud::{Html, html};
use redoubt_harness::compare::results::Mode;

use super::figures::{Column, Spread};
use super::scale::{CANVAS, LatencyScale, axis, canvas};

pub fn render(series: &[Column<'_>]) -> Html {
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
    let curves = html! {
        @for column in series {
            g.(column.class()) {
                polygon.range points=(band(column)) {}
                polyline.curve stroke-dasharray=(dashes(column)) points=(curve(column, |spread| spread.median).concat()) {}
            }
        }
    };
    html! {
        .plot {
            svg.percentiles role="img" aria-label="Latency by percentile" { (scale.grid()) (canvas(&curves)) }
            (axis(&ticks))
        }
        p.legend {
            @for column in series {
                span.(column.class()) {
                    svg width="24" height="8" { line.curve x2="24" y1="4" y2="4" stroke-dasharray=(dashes(column)) {} }
                    (column.name())
                }
            }
        }
    }
}

/// The dash pattern of a column's line. The colour shows the system, and the dashes show the mode.
fn dashes(column: &Column<'_>) -> &'static str {
    if column.mode == Mode::Sentinel { "none" } else { "5 4" }
}
