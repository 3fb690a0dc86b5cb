//! The verdict at the top of a report: one sentence on the first system, and the reasons below it.
//!
//! 1. A deployment is no choice if the workload fails in it, if it lost a write or may have, or if it did not recover in
//!    some round. Losses count over all rounds, since a median would hide the one round that lost something.
//! 2. If asynchronous replication lost a write in either mode, it is no choice in the other, which was only lucky.
//! 3. Between two modes that are left, `weighing` says which figures clearly differ. Outage and the time without a second
//!    copy decide first, and only then speed and memory. If each mode wins among the deciding figures, neither is chosen.

use redoubt_harness::compare::results::{Mode, WorkloadText};
use redoubt_workload::fitness::{Gravity, names};

use super::figures::{Column, counted, has_peers, number};
use super::metrics::{OUTAGE, PEAK, REFUSED};
use super::weighing::{ENOUGH_ROUNDS, Weighing};

/// The shortest pause that counts as an outage.
pub const NOTICEABLE_MS: f64 = 100.0;
const EITHER: &str = "either mode";

/// The sentence, and further sentences on what speaks for each mode and on what the figures leave open.
pub fn of(series: &[Column<'_>], workload: Option<&WorkloadText>) -> (String, Vec<String>) {
    let own = series.iter().filter(|column| column.system == series[0].system && column.rounds > 0);
    let own = Vec::from_iter(own);
    if own.is_empty() {
        return (
            "There is no verdict, since the lab could not measure the rounds for it.".into(),
            Vec::new(),
        );
    }
    let mut judge = Judge { own: &own, workload, reasons: Vec::new() };
    let mut sentence = format!("{}; {}.", losses(&own), judge.choice());
    if has_peers(series) {
        sentence = format!("With {}, {}", series[0].system, sentence.replace("No ", "no "));
    }
    (sentence, judge.reasons)
}

pub fn not_recovered(column: &Column<'_>) -> String {
    format!("did not recover in {} of {}", column.rounds_not_recovered, counted(column.rounds, "round"))
}

fn is_lossless(column: &Column<'_>) -> bool {
    column.writes_lost_in_all_rounds + column.rounds_unchecked == 0
}

fn has_set(column: &Column<'_>) -> bool {
    column.target_sync_replicas > 0
}

fn losses(own: &[&Column<'_>]) -> String {
    let mut losers = own.iter().filter(|column| !is_lossless(column));
    let Some(first) = losers.next() else { return "No acknowledged write was lost".into() };
    let who = |column: &Column<'_>| match column.target_sync_replicas {
        0 => format!("{} mode", column.mode_name()),
        _ => format!("{} mode with an in-sync set", column.mode_name()),
    };
    let how_many = |column: &Column<'_>| match (column.writes_lost_in_all_rounds, column.rounds_unchecked) {
        (lost, 0) => number(lost as f64),
        (0, _) => "an unknown number".into(),
        (lost, _) => format!("at least {}", number(lost as f64)),
    };
    let writes = match first.writes_lost_in_all_rounds {
        0 => "of writes",
        1 => "acknowledged write",
        _ => "acknowledged writes",
    };
    let others = String::from_iter(losers.map(|column| format!(", {} {}", who(column), how_many(column))));
    format!("{} lost {} {writes} in {}{others}", who(first), how_many(first), counted(first.rounds, "round"))
}

struct Judge<'a> {
    /// The columns of the first system that have rounds.
    own: &'a [&'a Column<'a>],
    workload: Option<&'a WorkloadText>,
    reasons: Vec<String>,
}

impl Judge<'_> {
    /// The second half of the sentence.
    fn choice(&mut self) -> String {
        let own = self.own;
        if let Some(names) = self.found(Gravity::FailsEverywhere) {
            return format!("neither mode can run the workload, since Redoubt lacks {names}");
        }
        let has_lost = own.iter().any(|column| !has_set(column) && !is_lossless(column));
        let mut candidates = own.to_vec();
        candidates.retain(|column| has_set(column) || !has_lost);
        let Some(first) = candidates.first() else {
            return "try `target-sync-replicas 1`, which is there to prevent that".into();
        };
        // The set has a price, so the lowest setting that did its job is the one to choose.
        let Some(best) = candidates.iter().find(|column| self.flaw(column).is_none()) else {
            if candidates.iter().all(|column| !is_lossless(column)) {
                return "no setting that ran prevented that".into();
            }
            candidates.retain(|column| column.target_sync_replicas == first.target_sync_replicas);
            let flaws = Vec::from_iter(candidates.iter().filter_map(|column| self.flaw(column)));
            return format!("nothing can be recommended, since {}", flaws.join(", and "));
        };
        let target = best.target_sync_replicas;
        let setting = if own.iter().any(|column| column.target_sync_replicas != target) && target > 0 {
            format!(
                " with `target-sync-replicas {target}`{}",
                if has_lost { ", which lost none" } else { "" }
            )
        } else {
            String::new()
        };
        let Some(other) = own.iter().find(|column| column.is_beside(best) && column.mode != best.mode) else {
            self.add_doubts(best);
            let outage_ms = best.figure(&OUTAGE).map_or(0.0, |outage| outage.median);
            return format!(
                "{} mode{setting}{} took no writes for {} ms",
                best.mode_name(),
                if has_lost { "," } else { "" },
                number(outage_ms)
            );
        };
        let weighing = Weighing::of([best, other], self.workload.is_some());
        if let Some(flaw) = self.flaw(other) {
            self.reasons = weighing.reasons();
            self.add_doubts(best);
            return format!("choose {} mode{setting}, since {flaw}", best.mode_name());
        }
        self.reasons = weighing.reasons();
        [best, other].into_iter().for_each(|column| self.add_doubts(column));
        match weighing.deciding() {
            _ if !weighing.has_enough_rounds() => format!(
                "{}{} cannot tell the modes apart, so repeat with `--rounds {ENOUGH_ROUNDS}` or more",
                if setting.is_empty() { String::new() } else { format!("run{setting}, but ") },
                counted(best.rounds.min(other.rounds), "round")
            ),
            [None, None] => format!("choose {EITHER}{setting}, since their differences are within the noise"),
            [Some(gain), None] => format!("choose {} mode{setting}, for {gain}", best.mode_name()),
            [None, Some(gain)] => format!("choose {} mode{setting}, for {gain}", other.mode_name()),
            [Some(one), Some(two)] => format!(
                "neither mode wins{setting}: {} mode has {one}, and {} mode {two}",
                best.mode_name(),
                other.mode_name()
            ),
        }
    }

    /// The reason why a deployment is no choice, as a clause.
    fn flaw(&self, column: &Column<'_>) -> Option<String> {
        let mode = column.mode_name();
        if column.mode == Mode::Cluster
            && let Some(names) = self.found(Gravity::FailsInCluster)
        {
            return Some(format!("a cluster refuses the workload's {names}"));
        }
        if column.figure(&REFUSED).is_some_and(|refused| refused.max > 0.0) {
            return Some(format!("{mode} mode refused some of the workload's requests"));
        }
        if !is_lossless(column) {
            return Some(format!("{mode} mode did not provably keep every write"));
        }
        if column.rounds_not_recovered > 0 {
            return Some(format!("{mode} mode {}", not_recovered(column)));
        }
        let (peak, workload) = (column.figure(&PEAK)?, self.workload?);
        (peak.max < workload.per_second)
            .then(|| format!("{mode} mode cannot keep the workload's rate on this machine (see `--scale`)"))
    }

    /// Adds what the figures cannot say about a deployment that may be chosen.
    fn add_doubts(&mut self, column: &Column<'_>) {
        if column.mode != Mode::Cluster {
            return;
        }
        if self.workload.is_none() {
            self.reasons.push(
                "The lab's own requests have one key each, so this does not show that your application can run on a \
                 cluster. `redoubtctl record` checks that."
                    .into(),
            );
        }
        if let Some(names) = self.found(Gravity::Unchecked) {
            self.reasons.push(format!(
                "The recording has not seen the keys of {names}, so a cluster may refuse these."
            ));
        }
    }

    fn found(&self, gravity: Gravity) -> Option<String> {
        names(&self.workload?.findings, gravity)
    }
}

#[cfg(test)]
mod tests;
