//! One round of each deployment, one above the other, on the same axes, with time counted from the first fault.
//!
//! Requests that fall on the same spot are drawn once. If that leaves too many, the spots grow. So the file's size has a
//! bound, and a lone slow request is never thinned away.

use std::collections::BTreeSet;

use maud::{Html, html};
use redoubt_harness::compare::results::{Outcome, Point};

use super::figures::{Column, Shown, clipped, counted, number};
use super::metrics::PHASES;
use super::scale::{CANVAS, LatencyScale, axis, canvas, percent};

/// The maximum number of dots of all timelines together; each takes 12 bytes.
const DOTS: usize = 40_000;
/// The share of a plot's width that one letter takes on a phone.
const LETTER: f64 = 0.03;

struct Axes {
    from_ms: f64,
    to_ms: f64,
    latency: LatencyScale,
}

pub fn render(series: &[Column<'_>]) -> Html {
    let drawn =
        Vec::from_iter(series.iter().filter_map(|column| Some((column, column.shown_round.as_ref()?))));
    let rounds = || drawn.iter().map(|(_, shown)| shown);
    let succeeded =
        rounds().flat_map(|shown| &shown.round.requests).filter(|point| point.outcome == Outcome::Ok);
    let axes = Axes {
        from_ms: rounds().map(|shown| -shown.zero_ms).fold(0.0, f64::min),
        to_ms: rounds().map(|shown| shown.round.duration_ms - shown.zero_ms).fold(1.0, f64::max),
        latency: LatencyScale::around(succeeded.map(|point| point.latency_ms)),
    };
    // Systems differ a hundredfold in these phases, so only the bars of one system share a scale.
    let scale_ms = |system: &str| {
        let of_system = drawn.iter().filter(|(column, _)| column.system == system);
        of_system.map(|(_, shown)| after_detection_ms(shown)).fold(0.0, f64::max)
    };
    html! {
        .timelines {
            @for (column, shown) in &drawn {
                figure.(column.class()) {
                    h3 { span.badge { (column.side()) } " " (column.mode_name()) " " small { (column.deployment) " · round " (shown.number) } }
                    (Timeline { axes: &axes, shown }.plot(DOTS / drawn.len()))
                    (legend(shown, scale_ms(column.system)))
                }
            }
        }
    }
}

impl Axes {
    fn place(&self, ms: f64) -> f64 {
        ((ms - self.from_ms) / (self.to_ms - self.from_ms)).clamp(0.0, 1.0)
    }

    /// The ticks of the time axis: at most eight, at round times.
    fn ticks(&self) -> Vec<(f64, String)> {
        let step = round_step((self.to_ms - self.from_ms) / 7.5);
        let times = ((self.from_ms / step).ceil() as i32..=(self.to_ms / step) as i32)
            .map(|index| f64::from(index) * step);
        times.map(|ms| (self.place(ms), format!("{} s", number(ms.round() / 1e3)))).collect()
    }
}

/// The smallest of 1, 2 and 5 times a power of ten that is at least `least`.
fn round_step(least: f64) -> f64 {
    let power = 10f64.powf(least.log10().floor());
    [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power >= least).unwrap_or(10.0) * power
}

struct Timeline<'a> {
    axes: &'a Axes,
    shown: &'a Shown<'a>,
}

impl Timeline<'_> {
    fn plot(&self, dots: usize) -> Html {
        let round = self.shown.round;
        let faults = self.bars(round.faults.iter().map(|fault| (fault.from_ms, fault.to_ms)));
        let starts = self.bars(round.faults.iter().map(|fault| (fault.from_ms, fault.from_ms)));
        let marks = |which: fn(&Point) -> bool| {
            let points = round.requests.iter().filter(move |point| which(point));
            self.bars(points.map(|point| (point.due_ms, point.due_ms)))
        };
        html! {
            .plot {
                svg.names { (self.fault_names()) }
                svg.requests role="img" aria-label="The latency of each request over time" {
                    (self.axes.latency.grid())
                    (canvas(&html! { path.region d=(faults) {} path.start d=(starts) {} path.dots d=(self.dots(dots)) {} }))
                    // Mark the round's end: beside a longer round, the empty rest of the plot would look like an
                    // outage.
                    @let end = self.place(round.duration_ms);
                    @if end < 0.95 {
                        line.end x1=(percent(end)) x2=(percent(end)) y2="100%" {}
                        text x=(percent(end)) dx="4" y="10" { "end" }
                    }
                }
                (band("lost", &html! { path.lost d=(marks(|point| point.is_lost)) {} }))
                (band("failed", &html! { path.failed d=(marks(|point| point.outcome == Outcome::Failed)) {} }))
                (band("no reply", &html! { path.failed d=(marks(|point| point.outcome == Outcome::Unknown)) {} }))
                (band("outage", &self.outages()))
                (axis(&self.axes.ticks()))
            }
        }
    }

    /// The share of the width at which a time of the round lies.
    fn place(&self, ms: f64) -> f64 {
        self.axes.place(ms - self.shown.zero_ms)
    }

    fn dots(&self, limit: usize) -> String {
        let succeeded = self.shown.round.requests.iter().filter(|point| point.outcome == Outcome::Ok);
        let places =
            succeeded.map(|point| [self.place(point.due_ms), self.axes.latency.place(point.latency_ms)]);
        let mut dots = Vec::from_iter(places.map(|dot| dot.map(|share| (share * CANVAS) as u32)));
        for size in 1..CANVAS as u32 {
            let mut taken = BTreeSet::new();
            // Thin the dots on a grid of square cells: a plot is about five times as wide as it is high.
            dots.retain(|[x, y]| taken.insert((x / size, y / (5 * size))));
            if dots.len() <= limit {
                break;
            }
        }
        dots.iter().map(|[x, y]| format!("M{x} {y}h.01")).collect()
    }

    /// An SVG path of bars over these periods. Bars that touch are merged, and no bar is too thin to see.
    fn bars(&self, times_ms: impl Iterator<Item = (f64, f64)>) -> String {
        let unit = |ms| ((self.place(ms) * CANVAS) as u32).min(CANVAS as u32 - 2);
        let covered =
            Vec::from_iter(BTreeSet::from_iter(times_ms.flat_map(|(from, to)| unit(from)..=unit(to) + 1)));
        covered
            .chunk_by(|a, b| a + 1 == *b)
            .map(|run| format!("M{} 0v{CANVAS}h{}V0z", run[0], run.len()))
            .collect()
    }

    fn outages(&self) -> Html {
        let round = self.shown.round;
        let phases = self.shown.phases_ms.iter().scan(round.outage.from_ms, |end, length| {
            *end += length;
            Some((*end - length, *end))
        });
        let whole = round.outages.iter().filter(|outage| round.phases.is_none() || **outage != round.outage);
        html! {
            path.outage d=(self.bars(whole.map(|outage| (outage.from_ms, outage.to_ms)))) {}
            @for (phase, times) in PHASES.iter().zip(phases) {
                path.phase.(phase.key) d=(self.bars(std::iter::once(times))) {}
            }
        }
    }

    /// The labels of the faults. A single fault has its name above it; several get letters, as far as there is room,
    /// which the legend explains.
    fn fault_names(&self) -> Html {
        let faults = &self.shown.round.faults;
        if let [fault] = &faults[..] {
            let place = self.place(fault.from_ms);
            return html! { text.left[place > 0.5] x=(percent(place)) y="50%" { (clipped(&fault.name, 28)) } };
        }
        let mut free = 0.0;
        let letters = faults.iter().filter_map(|fault| {
            let (letter, _) = ('A'..='Z').zip(&self.shown.faults).find(|(_, name)| **name == fault.name)?;
            let wanted = self.place(fault.from_ms);
            let place = Some(wanted.max(free)).filter(|place| *place <= (wanted + 2.0 * LETTER).min(1.0))?;
            free = place + LETTER;
            Some((letter, place))
        });
        html! { @for (letter, place) in letters { text x=(percent(place)) y="50%" { (letter) } } }
    }
}

fn band(name: &str, content: &Html) -> Html {
    html! { svg.band { text.left x="-8" y="50%" { (name) } (canvas(content)) } }
}

fn legend(shown: &Shown<'_>, scale_ms: f64) -> Html {
    html! {
        figcaption.legend {
            (losses(shown))
            b { "Longest outage " (number(shown.outage_ms)) " ms" }
            @for (phase, ms) in PHASES.iter().zip(&shown.phases_ms) {
                span { i.(phase.key) {} (phase.label) " " (number(*ms)) " ms" }
            }
            @if shown.round.outages.len() > 1 {
                span { i.outage {} (if shown.round.phases.is_some() { "Other outages" } else { "Outages of all key ranges" }) }
            }
            (enlarged(shown, scale_ms))
            @if shown.round.faults.len() > 1 {
                .letters {
                    @for (letter, name) in ('A'..='Z').zip(&shown.faults) { span { b { (letter) } " " (clipped(name, 60)) } }
                }
            }
        }
    }
}

fn losses(shown: &Shown<'_>) -> Html {
    html! {
        @if shown.round.unchecked {
            b.loss { "Losses unknown" }
        } @else if shown.writes_lost > 0 {
            b.loss {
                (counted(shown.writes_lost, "write")) " lost"
                // Results of older versions have only the count.
                @if !shown.round.requests.iter().any(|point| point.is_lost) { ", at times that were not recorded" }
            }
        } @else {
            b { "No write lost" }
        }
    }
}

fn after_detection_ms(shown: &Shown<'_>) -> f64 {
    shown.phases_ms.iter().skip(1).sum()
}

/// The phases after detection on a scale up to `scale_ms`, since detection usually takes nearly all of the bar in the plot.
fn enlarged(shown: &Shown<'_>, scale_ms: f64) -> Html {
    if after_detection_ms(shown) <= 0.0 {
        return html! {};
    }
    let step = round_step((scale_ms / 4.0).max(1.0));
    let steps = (scale_ms / step).ceil();
    let ticks = (0..=steps as u32).map(f64::from).map(|at| (at / steps, format!("{} ms", number(at * step))));
    html! {
        .enlarged {
            "After detection"
            div {
                @for (phase, ms) in PHASES.iter().zip(&shown.phases_ms).skip(1) {
                    i.(phase.key) style={ "width:" (percent(ms / (steps * step))) } {}
                }
                (axis(&Vec::from_iter(ticks)))
            }
        }
    }
}
