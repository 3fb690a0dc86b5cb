//! The verdict at the top of a report: one short sentence on the first system, with the lost writes first and then what
//! to choose.
//!
//! Losses count over all rounds, since a median would hide the one round that lost something. A deployment is a choice
//! only if it provably lost nothing and recovered in every round. The in-sync set is chosen if asynchronous replication
//! lost a write, since it has a price.
//!
//! Between two modes, one has the shorter outage only if each of its rounds beats each round of the other, and the
//! medians are a tenth apart. If neither has, the same rule is tried on the failed requests.

use super::figures::{Column, Spread, counted, has_peers, number};
use super::metrics::{Metric, OUTAGE, UNSUCCESSFUL};

/// The shortest pause that counts as an outage.
pub const NOTICEABLE_MS: f64 = 100.0;

pub fn of(series: &[Column<'_>]) -> String {
    let own = series.iter().filter(|column| column.system == series[0].system && column.rounds > 0);
    let own = Vec::from_iter(own);
    if own.is_empty() {
        return "There is no verdict, since the lab could not measure the rounds for it.".into();
    }
    let sentence = format!("{}; {}.", losses(&own), choice(&own));
    if has_peers(series) {
        format!("With {}, {}", series[0].system, sentence.replace("No ", "no "))
    } else {
        sentence
    }
}

pub fn not_recovered(column: &Column<'_>) -> String {
    format!("did not recover in {} of {}", column.rounds_not_recovered, counted(column.rounds, "round"))
}

fn is_lossless(column: &Column<'_>) -> bool {
    column.writes_lost_in_all_rounds + column.rounds_unchecked == 0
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

fn choice(own: &[&Column<'_>]) -> String {
    let mut sound = own.to_vec();
    sound.retain(|column| is_lossless(column) && column.rounds_not_recovered == 0);
    let has_set = |column: &&Column<'_>| column.target_sync_replicas > 0;
    let has_lost = own.iter().any(|column| !has_set(column) && !is_lossless(column));
    let best = sound.iter().find(|column| has_set(column) == has_lost).or(sound.first());
    let untried = has_lost && !own.iter().any(has_set);
    let Some(target) = best.map(|column| column.target_sync_replicas) else {
        return match own.iter().find(|column| is_lossless(column)) {
            _ if untried => "try `target-sync-replicas 1`, which is there to prevent that".into(),
            Some(column) if has_set(column) => {
                format!(
                    "`target-sync-replicas {}` lost none, but {}",
                    column.target_sync_replicas,
                    not_recovered(column)
                )
            }
            Some(column) => format!("{} mode lost none, but {}", column.mode_name(), not_recovered(column)),
            None => "no setting that ran prevented that".into(),
        };
    };
    sound.retain(|column| column.target_sync_replicas == target);
    let (mode, reason) = match sound[..] {
        [one, other] => better(one, other),
        _ if own.iter().any(|column| column.mode != sound[0].mode) => {
            (format!("{} mode", sound[0].mode_name()), "since only it recovered every time".into())
        }
        _ if !has_lost => {
            return format!("{} mode took no writes for {}", sound[0].mode_name(), outage(sound[0]));
        }
        _ => (format!("{} mode", sound[0].mode_name()), String::new()),
    };
    let setting = if target > 0 { format!(" with `target-sync-replicas {target}`") } else { String::new() };
    if own.iter().all(|column| is_lossless(column)) {
        return format!("choose {mode}{setting}, {reason}");
    }
    // The set alone prevents the loss then, so a preference for one mode needs a reason of its own.
    if target > 0 && sound.len() == 2 && mode != EITHER {
        return format!("choose `target-sync-replicas {target}`, which lost none, and {mode} {reason}");
    }
    format!(
        "choose {mode}{setting}, which lost none{}",
        if untried { ", or try `target-sync-replicas 1`" } else { "" }
    )
}

const EITHER: &str = "either mode";

/// The better of two modes, and the reason.
fn better(one: &Column<'_>, other: &Column<'_>) -> (String, String) {
    let longest = [one, other].map(|column| column.figure(&OUTAGE).map_or(0.0, |outage| outage.max));
    let longest = longest[0].max(longest[1]);
    if longest < NOTICEABLE_MS {
        return (EITHER.into(), format!("since neither paused for more than {} ms", number(longest)));
    }
    let wins = |metric: &Metric, gain: &str, unit: &str| {
        [(one, other), (other, one)].into_iter().find_map(|(winner, loser)| {
            let (low, high) = (winner.figure(metric)?, loser.figure(metric)?);
            let reason =
                format!("for {gain} ({}{unit} against {}{unit})", number(low.median), number(high.median));
            is_clearly_below(low, high).then(|| (format!("{} mode", winner.mode_name()), reason))
        })
    };
    let winner = wins(&OUTAGE, "its shorter outage", " ms")
        .or_else(|| wins(&UNSUCCESSFUL, "fewer failed requests", "%"));
    winner.unwrap_or_else(|| {
        (
            EITHER.into(),
            format!("since neither outage is clearly shorter ({} and {})", outage(one), outage(other)),
        )
    })
}

fn is_clearly_below(low: &Spread, high: &Spread) -> bool {
    low.max < high.min && low.median * 1.1 < high.median
}

fn outage(column: &Column<'_>) -> String {
    format!("{} ms", number(column.figure(&OUTAGE).map_or(0.0, |outage| outage.median)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_harness::compare::results::Mode::{Cluster, Sentinel};
    use redoubt_harness::compare::results::{Mode, Round, Series};

    /// A series with these outages, whose first round lost `lost` writes.
    fn series(mode: Mode, target_sync_replicas: usize, outages: &[u32], lost: usize) -> Series {
        let mut rounds = vec![Round::default(); outages.len()];
        for (round, ms) in rounds.iter_mut().zip(outages) {
            (round.outage.to_ms, round.findings.requests) = (f64::from(*ms), 100);
        }
        rounds.iter_mut().take(1).for_each(|round| round.findings.lost = lost);
        let (system, version, deployment, lab_failures) = Default::default();
        Series { system, version, mode, target_sync_replicas, deployment, rounds, lab_failures }
    }

    fn verdict(all: &[Series]) -> String {
        of(&Vec::from_iter(all.iter().map(|series| Column::of(series, 0))))
    }

    /// Both modes without a set and with one, in three rounds with equal outages.
    fn four(lost: [usize; 4]) -> [Series; 4] {
        [0, 1, 2, 3].map(|at| series([Sentinel, Cluster][at % 2], at / 2, &[1_000; 3], lost[at]))
    }

    #[test]
    fn a_winner_needs_rounds_that_are_clearly_apart() {
        for (sentinel, cluster, end) in [
            (
                &[2_000, 2_100, 2_500][..],
                &[900, 1_100][..],
                "No acknowledged write was lost; choose Cluster mode, for its shorter outage (1,000 ms against 2,100 ms).",
            ),
            (
                &[1_000, 1_000, 2_500],
                &[2_000],
                "either mode, since neither outage is clearly shorter (1,000 ms and 2,000 ms).",
            ),
            (&[1_000], &[1_050], "clearly shorter (1,000 ms and 1,050 ms)."),
            (&[5], &[40], "either mode, since neither paused for more than 40 ms."),
            (&[], &[700], "lost; Cluster mode took no writes for 700 ms."),
            (&[], &[], "could not measure the rounds for it."),
        ] {
            let said = verdict(&[series(Sentinel, 0, sentinel, 0), series(Cluster, 0, cluster, 0)]);
            assert!(said.ends_with(end), "{said}");
        }
    }

    #[test]
    fn a_loss_in_one_round_comes_first_with_the_setting_that_prevented_it() {
        assert_eq!(
            verdict(&four([287, 27, 0, 0])),
            "Sentinel mode lost 287 acknowledged writes in 3 rounds, Cluster mode 27; choose either mode with \
             `target-sync-replicas 1`, which lost none."
        );
        assert!(!verdict(&four([0; 4])).contains("target-sync-replicas"));
        let mut all = four([287, 27, 0, 0]);
        all[3] = series(Cluster, 1, &[500; 3], 0);
        let end = "which lost none, and Cluster mode for its shorter outage (500 ms against 1,000 ms).";
        assert!(verdict(&all).ends_with(end), "{}", verdict(&all));
    }

    #[test]
    fn only_a_set_that_ran_and_lost_nothing_is_said_to_have_lost_nothing() {
        for (said, end) in [
            (
                verdict(&four([7, 1, 0, 0])[..2]),
                "1; try `target-sync-replicas 1`, which is there to prevent that.",
            ),
            (
                verdict(&four([7, 0, 0, 0])[..2]),
                "choose Cluster mode, which lost none, or try `target-sync-replicas 1`.",
            ),
            (
                verdict(&four([7, 1, 2, 0])),
                "in-sync set 2; choose Cluster mode with `target-sync-replicas 1`, which lost none.",
            ),
            (verdict(&four([7, 1, 2, 2])), "no setting that ran prevented that."),
        ] {
            assert!(said.ends_with(end), "{said}");
        }
    }

    #[test]
    fn a_round_that_could_not_be_checked_is_not_called_lossless() {
        let mut all = four([0; 4]);
        all[0].rounds[0].unchecked = true;
        assert!(
            verdict(&all).starts_with("Sentinel mode lost an unknown number of writes"),
            "{}",
            verdict(&all)
        );
    }

    #[test]
    fn a_deployment_that_did_not_recover_is_no_choice() {
        let fail = |mut all: [Series; 4], which: &[usize]| {
            which.iter().for_each(|at| all[*at].rounds[0].not_recovered = Some("no master".into()));
            verdict(&all)
        };
        assert!(
            fail(four([0; 4]), &[0]).ends_with("choose Cluster mode, since only it recovered every time.")
        );
        assert!(
            fail(four([7, 1, 0, 0]), &[2, 3]).ends_with("lost none, but did not recover in 1 of 3 rounds.")
        );
    }

    #[test]
    fn failed_requests_tell_equal_outages_apart() {
        let mut all = [series(Sentinel, 0, &[1_000], 0), series(Cluster, 0, &[1_010], 0)];
        all[0].rounds[0].findings.failed = 17;
        assert!(verdict(&all).ends_with("Cluster mode, for fewer failed requests (0% against 17%)."));
    }
}
