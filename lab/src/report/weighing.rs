//! The figures in which two modes clearly differ.
//!
//! One mode is better only if each of its rounds beats each round of the other, and the medians are a tenth apart, and
//! further than the lab can measure. With four rounds each, equal modes pass the first test once in 35 runs, and with five
//! once in 126. With fewer rounds nothing counts.
//!
//! The share of failed requests is not weighed. A cluster has only a part of its keys on the host that a fault hits, but a
//! master on every host, so one fault says nothing about that share over time.

use super::figures::{Column, Spread, number};
use super::metrics::{
    ALONE, IDLE_MEMORY, LOADED_MEMORY, Metric, OUTAGE, P99, PEAK, REFUSED, REPLAY_MEDIAN, REPLAY_P99,
};

/// The fewest rounds of each mode that can show a difference.
pub const ENOUGH_ROUNDS: usize = 4;
const CLEAR_RATIO: f64 = 1.1;

/// A figure that the verdict weighs.
struct Criterion {
    metric: Metric,
    /// What the figure is called, and what the better mode has.
    name: &'static str,
    gain: &'static str,
    /// Smaller differences are below the lab's precision, or matter to nobody.
    least_difference: f64,
    is_higher_better: bool,
    /// The figure is about availability, and so decides before speed and memory.
    comes_first: bool,
}

const fn lower(metric: Metric, name: &'static str, gain: &'static str, least_difference: f64) -> Criterion {
    Criterion { metric, name, gain, least_difference, is_higher_better: false, comes_first: false }
}

static AVAILABILITY: [Criterion; 2] = [
    Criterion { comes_first: true, ..lower(OUTAGE, "outage", "a shorter outage", 50.0) },
    Criterion {
        comes_first: true,
        ..lower(
            ALONE,
            "time without a second copy",
            "less time in which an average key lacks a second copy",
            100.0,
        )
    },
];
static OF_OWN_LOAD: [Criterion; 2] =
    [lower(P99, "latency", "a lower latency at p99", 0.5), lower(IDLE_MEMORY, "memory", "less memory", 10.0)];
static OF_WORKLOAD: [Criterion; 4] = [
    Criterion { is_higher_better: true, ..lower(PEAK, "throughput", "a higher throughput", 0.0) },
    lower(REPLAY_MEDIAN, "median latency", "a lower median latency", 0.1),
    lower(REPLAY_P99, "latency at p99", "a lower latency at p99", 0.5),
    lower(LOADED_MEMORY, "memory", "less memory", 10.0),
];

/// Two modes side by side.
pub struct Weighing<'a> {
    columns: [&'a Column<'a>; 2],
    /// For each mode, the criteria in which it is better, each with the words for that.
    gains: [Vec<(&'static Criterion, String)>; 2],
    /// The names of the figures that do not clearly differ.
    within_noise: Vec<&'static str>,
    /// One mode refused requests, so the two did not do the same work.
    is_work_unequal: bool,
}

impl<'a> Weighing<'a> {
    pub fn of(columns: [&'a Column<'a>; 2], has_workload: bool) -> Weighing<'a> {
        let is_work_unequal =
            columns.iter().any(|column| column.figure(&REFUSED).is_some_and(|it| it.max > 0.0));
        let further = match has_workload {
            true if is_work_unequal => &OF_WORKLOAD[3..],
            true => &OF_WORKLOAD[..],
            false => &OF_OWN_LOAD[..],
        };
        let (mut gains, mut within_noise) = ([Vec::new(), Vec::new()], Vec::new());
        for criterion in AVAILABILITY.iter().chain(further) {
            let [Some(one), Some(other)] = columns.map(|column| column.figure(&criterion.metric)) else {
                continue;
            };
            let Some(winner) = criterion.winner([one, other]) else {
                within_noise.push(criterion.name);
                continue;
            };
            let [one, other] =
                [one, other].map(|figure| format!("{} {}", number(figure.median), criterion.metric.unit));
            let [better, worse] = if winner == 0 { [one, other] } else { [other, one] };
            gains[winner].push((criterion, format!("{} ({better} against {worse})", criterion.gain)));
        }
        Weighing { columns, gains, within_noise, is_work_unequal }
    }

    pub fn has_enough_rounds(&self) -> bool {
        self.columns.iter().all(|column| column.rounds >= ENOUGH_ROUNDS)
    }

    /// For each mode, its first gain among the figures that decide.
    pub fn deciding(&self) -> [Option<&str>; 2] {
        let by_availability = self.gains.iter().flatten().any(|(criterion, _)| criterion.comes_first);
        self.gains.each_ref().map(|gains| {
            gains
                .iter()
                .find(|(criterion, _)| criterion.comes_first == by_availability)
                .map(|(_, words)| &**words)
        })
    }

    /// Sentences on what each mode does better, and on what does not differ.
    pub fn reasons(&self) -> Vec<String> {
        if !self.has_enough_rounds() {
            return vec![format!(
                "With fewer than {ENOUGH_ROUNDS} rounds, any difference in the figures may be noise."
            )];
        }
        let mut reasons = Vec::new();
        for (column, gains) in self.columns.iter().zip(&self.gains) {
            let gains = Vec::from_iter(gains.iter().map(|(_, words)| &**words));
            reasons.push(match gains.is_empty() {
                true => format!("{} mode is not clearly better in any figure.", column.mode_name()),
                false => format!("{} mode has {}.", column.mode_name(), listed(&gains)),
            });
        }
        if !self.within_noise.is_empty() {
            reasons.push(format!("Within the noise: {}.", listed(&self.within_noise)));
        }
        if self.is_work_unequal {
            reasons.push(
                "Throughput and latency are not weighed, since the cluster refused a part of the work."
                    .into(),
            );
        }
        reasons
    }
}

impl Criterion {
    /// The index of the figure that is clearly better.
    fn winner(&self, figures: [&Spread; 2]) -> Option<usize> {
        let lower = usize::from(figures[1].median < figures[0].median);
        let (low, high) = (figures[lower], figures[1 - lower]);
        let is_clear = low.rounds.min(high.rounds) >= ENOUGH_ROUNDS
            && low.max < high.min
            && low.median * CLEAR_RATIO < high.median
            && high.median - low.median >= self.least_difference;
        is_clear.then_some(if self.is_higher_better { 1 - lower } else { lower })
    }
}

fn listed(items: &[&str]) -> String {
    match items {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => items.concat(),
    }
}
