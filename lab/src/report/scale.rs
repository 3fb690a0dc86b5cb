//! The parts that the plots share: the logarithmic scale of latency, and a canvas that stretches.
//!
//! A plot has no fixed size. Its labels are placed at percentages, so they are as legible on a phone as on a desktop.
//! Only the canvas with the data is stretched, and its strokes keep their width.

use maud::{Html, html};

/// The width and the height of a canvas, in its own units.
pub const CANVAS: f64 = 1_000.0;

/// A logarithmic latency scale, from one power of ten of a millisecond to another.
pub struct LatencyScale {
    low: i32,
    high: i32,
}

impl LatencyScale {
    /// The smallest scale that holds these latencies, within a microsecond and a thousand seconds.
    pub fn around(latencies_ms: impl Iterator<Item = f64>) -> LatencyScale {
        let (low, high) = latencies_ms.fold((1.0, 10.0), |(low, high), ms| (ms.min(low), ms.max(high)));
        LatencyScale { low: low.max(1e-3).log10().floor() as i32, high: high.min(1e6).log10().ceil() as i32 }
    }

    /// A latency's position on the scale, from 0 at the top to 1 at the bottom.
    pub fn place(&self, ms: f64) -> f64 {
        ((f64::from(self.high) - ms.max(0.0).log10()) / f64::from(self.high - self.low)).clamp(0.0, 1.0)
    }

    pub fn grid(&self) -> Html {
        html! {
            @for power in self.low..=self.high {
                @let y = percent(self.place(10f64.powi(power)));
                @let unit = match power { ..0 => "µs", 0..3 => "ms", _ => "s" };
                line.grid x2="100%" y1=(y) y2=(y) {}
                text.scale.left x="-8" y=(y) {
                    (10u32.pow((power - 3 * power.div_euclid(3).min(1)) as u32)) " " (unit)
                }
            }
        }
    }
}

/// The labels below a plot, each at its share of the width.
pub fn axis(ticks: &[(f64, String)]) -> Html {
    html! {
        svg.axis aria-hidden="true" {
            line x2="100%" {}
            @for (place, label) in ticks {
                @let x = percent(*place);
                line x1=(x) x2=(x) y2="4" {}
                text.scale x=(x) y="16" { (label) }
            }
        }
    }
}

pub fn canvas(content: &Html) -> Html {
    html! { svg viewBox={ "0 0 " (CANVAS) " " (CANVAS) } preserveAspectRatio="none" { (content) } }
}

pub fn percent(share: f64) -> String {
    format!("{:.2}%", share * 100.0)
}
