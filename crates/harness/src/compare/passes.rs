//! The figures of each pass through a scenario's faults, for the benchmarks that repeat one fault on one deployment.
//!
//! A pass's outage is the round's, limited to the time from the pass's first fault to that of the next. So it includes
//! whatever the return of a server costs.

use std::ops::Range;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::results::{Event, FaultRegion, Round};
use super::virtual_address::Watch;
use crate::history::{Gap, History, Op, Outcome, longest_pause_ms, ms};

/// What the injector saw of a pass.
pub(super) struct Course {
    start_us: u64,
    /// The master of the first shard at the start.
    master: usize,
    fault_ms: Option<f64>,
    victims: Vec<String>,
    pub healed_ms: f64,
    /// The node that replaced that master, if a fault waited for one.
    pub successor: Option<usize>,
    pub is_neighbour: Option<bool>,
}

impl Course {
    pub fn new(start_us: u64, master: usize) -> Course {
        let (fault_ms, victims, healed_ms, successor, is_neighbour) = Default::default();
        Course { start_us, master, fault_ms, victims, healed_ms, successor, is_neighbour }
    }

    pub fn note_fault(&mut self, region: &FaultRegion) {
        self.fault_ms.get_or_insert(region.from_ms);
        self.victims.extend_from_slice(&region.victims);
    }
}

/// The figures of a pass. Times are in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Pass {
    pub outage_ms: f64,
    /// The longest that any one client waited between two acknowledgements.
    pub longest_pause_ms: f64,
    /// The time in which a shard took writes without a second copy.
    pub alone_ms: f64,
    pub full_syncs: usize,
    pub acknowledged: usize,
    /// The writes of this pass that were acknowledged, and are missing at the end of the round.
    pub lost: usize,
    /// The time from the fault to the first `+sdown` of a master, and to the first `+switch-master`.
    pub sdown_ms: Option<f64>,
    pub switch_ms: Option<f64>,
    /// The time from the first Sentinel's `+switch-master` to the last one's; `None` unless all logged it.
    pub switch_spread_ms: Option<f64>,
    /// The failovers after the first, as counted by the Sentinel that saw the most.
    pub spurious: usize,
    /// The time from the end of the fault until its victim had synchronised with a master.
    pub follows_after_ms: Option<f64>,
    /// The index of the first shard's master, and of its successor.
    pub from: usize,
    pub to: Option<usize>,
    /// Whether the successor was still the master once the deployment had recovered.
    pub kept: bool,
    /// With a virtual address: how long two hosts answered for it.
    pub dual_ms: Option<f64>,
    /// With a virtual address: whether the clients' neighbour table named the successor once it took writes.
    pub neighbour: Option<bool>,
}

/// What a round has recorded, once its load has ended.
pub(super) struct Records<'a> {
    pub round: &'a Round,
    pub history: &'a History,
    pub waits: &'a [Gap],
    /// The periods without a second copy.
    pub alone: &'a [Range<f64>],
    pub sentinels: Vec<&'a str>,
    pub last_master: usize,
    /// The watch over the virtual address, and the moment from which the round's times count.
    pub watch: Option<(&'a Watch, Instant)>,
}

impl Records<'_> {
    /// The figures of the passes in which a fault was injected.
    pub fn passes(&self, courses: &[Course]) -> Vec<Pass> {
        let nexts = courses.iter().skip(1).map(Some).chain([None]);
        courses.iter().zip(nexts).filter_map(|(course, next)| self.pass(course, next)).collect()
    }

    fn pass(&self, course: &Course, next: Option<&Course>) -> Option<Pass> {
        let (fault_ms, end_ms) = (course.fault_ms?, self.round.duration_ms + 60_000.0);
        let faulty = fault_ms..next.and_then(|next| next.fault_ms).unwrap_or(end_ms);
        let faulty_us = (faulty.start * 1e3) as u64..(faulty.end * 1e3) as u64;
        let waits = self.waits.iter().filter(|gap| faulty_us.contains(&gap.period.to_us));
        // A fault loses the writes just before it, so writes count from the start of the pass.
        let whole = ms(course.start_us)..next.map_or(end_ms, |next| ms(next.start_us));
        let writes = self.round.requests.iter().filter(|point| {
            (point.op, point.outcome) == (Op::Write, Outcome::Ok) && whole.contains(&point.due_ms)
        });
        let events = Vec::from_iter(self.round.events.iter().filter(|event| faulty.contains(&event.at_ms)));
        let first =
            |start: &str| events.iter().find(|event| event.text.starts_with(start)).map(|event| event.at_ms);
        let switches = Vec::from_iter(self.sentinels.iter().map(|sentinel| {
            let own = events.iter().filter(|event| event.source == *sentinel);
            Vec::from_iter(
                own.filter(|event| event.text.starts_with("+switch-master")).map(|event| event.at_ms),
            )
        }));
        let firsts: Option<Vec<f64>> = switches.iter().map(|times| times.first().copied()).collect();
        let last_switch = firsts.and_then(|times| times.into_iter().reduce(f64::max));
        let is_return = |event: &&&Event| {
            event.at_ms >= course.healed_ms
                && course.victims.contains(&event.source)
                && event.is_synchronisation()
        };
        let alone = self.alone.iter().filter(|period| faulty.contains(&period.start));
        Some(Pass {
            outage_ms: waits.max_by_key(|gap| gap.wanted_us).map_or(0.0, |gap| gap.period.length_ms()),
            longest_pause_ms: longest_pause_ms(&self.history.requests, faulty_us.clone()),
            alone_ms: alone.fold(0.0, |sum, period| sum + period.end - period.start),
            full_syncs: events.iter().filter(|event| event.is_full_sync()).count(),
            acknowledged: writes.clone().count(),
            lost: writes.filter(|point| point.is_lost).count(),
            sdown_ms: first("+sdown master").map(|at_ms| at_ms - fault_ms),
            switch_ms: first("+switch-master").map(|at_ms| at_ms - fault_ms),
            switch_spread_ms: last_switch.zip(first("+switch-master")).map(|(last, first)| last - first),
            spurious: switches.iter().map(Vec::len).max().unwrap_or(0).saturating_sub(1),
            follows_after_ms: events.iter().find(is_return).map(|event| event.at_ms - course.healed_ms),
            from: course.master,
            to: course.successor,
            kept: course.successor == Some(next.map_or(self.last_master, |next| next.master)),
            dual_ms: self.watch.map(|(watch, start)| {
                let at = |us| start + Duration::from_micros(us);
                watch.dual_ms(at(faulty_us.start)..at(faulty_us.end))
            }),
            neighbour: course.is_neighbour,
        })
    }
}

impl Event {
    fn is_synchronisation(&self) -> bool {
        let text = self.text.to_lowercase();
        text.contains("successful partial resync") || text.contains("finished with success")
    }
}
