//! The verdict at the top of a report: one sentence on how the two modes of the first system did.
//!
//! A mode has the shorter outage only if each of its rounds beats each round of the other mode, and the medians are a tenth
//! apart. If neither has, the same rule is tried on the failed requests.
//!
//! Losses count over all rounds, since a median would hide the one round that lost something.

use super::figures::{Column, Spread, counted, has_peers, number};
use super::metrics::{OUTAGE, TWO_MASTERS, UNSUCCESSFUL};

/// The shortest pause that counts as an outage.
pub const NOTICEABLE_MS: f64 = 100.0;

pub fn of(series: &[Column<'_>]) -> String {
    let own = series.iter().filter(|column| column.system == series[0].system);
    let mut measured = Vec::from_iter(own.filter_map(|column| Some((column, column.figure(&OUTAGE)?))));
    measured.sort_by(|a, b| a.1.median.total_cmp(&b.1.median));
    let mut sentence = match measured[..] {
        [] => return "There is no verdict, since the lab could not measure the rounds for it.".into(),
        [(only, outage)] => {
            format!("{} mode took no writes for {} and lost {}", only.mode_name(), ms(outage), writes(only))
        }
        [quick, slow, ..] => outages(quick, slow) + &losses(quick.0, slow.0),
    };
    for (column, _) in &measured {
        if let Some(both) = column.figure(&TWO_MASTERS).filter(|both| both.max > 0.0) {
            sentence +=
                &format!("; {} mode had two masters for up to {} ms", column.mode_name(), number(both.max));
        }
        if column.rounds_not_recovered > 0 {
            sentence += &format!("; {} mode {}", column.mode_name(), not_recovered(column));
        }
    }
    if has_peers(series) {
        sentence = format!("With {}, {}", series[0].system, sentence.replace("Neither", "neither"));
    }
    sentence + "."
}

pub fn not_recovered(column: &Column<'_>) -> String {
    format!("did not recover in {} of {}", column.rounds_not_recovered, counted(column.rounds, "round"))
}

fn outages((quick, short): (&Column<'_>, &Spread), (slow, long): (&Column<'_>, &Spread)) -> String {
    let but = failed_fewer(quick, slow).or_else(|| failed_fewer(slow, quick)).unwrap_or_default();
    let (quick, slow, longest) = (quick.mode_name(), slow.mode_name(), short.max.max(long.max));
    if longest < NOTICEABLE_MS {
        format!("Neither mode paused for more than {} ms", number(longest))
    } else if is_clearly_below(short, long) {
        format!("{quick} mode had the shorter outage ({} against {})", ms(short), ms(long))
    } else {
        format!("Neither mode had a clearly shorter outage ({quick} {}, {slow} {}){but}", ms(short), ms(long))
    }
}

fn failed_fewer(one: &Column<'_>, other: &Column<'_>) -> Option<String> {
    let (few, many) = (one.figure(&UNSUCCESSFUL)?, other.figure(&UNSUCCESSFUL)?);
    let shares = format!("{}% against {}%", number(few.median), number(many.median));
    is_clearly_below(few, many)
        .then(|| format!(", but {} mode failed fewer requests ({shares})", one.mode_name()))
}

fn is_clearly_below(low: &Spread, high: &Spread) -> bool {
    low.max < high.min && low.median * 1.1 < high.median
}

fn losses(first: &Column<'_>, second: &Column<'_>) -> String {
    let only = |loser: &Column<'_>| format!("; {} mode alone lost {}", loser.mode_name(), writes(loser));
    let both = |rest| {
        format!("; {} mode lost {}, {} mode {rest}", first.mode_name(), writes(first), second.mode_name())
    };
    match (first.writes_lost_in_all_rounds, second.writes_lost_in_all_rounds) {
        _ if first.rounds_unchecked + second.rounds_unchecked > 0 => both(writes(second)),
        (0, 0) => "; neither mode lost an acknowledged write".into(),
        (_, 0) => only(first),
        (0, _) => only(second),
        (_, lost) if first.rounds == second.rounds => both(number(lost as f64)),
        _ => both(writes(second)),
    }
}

fn writes(column: &Column<'_>) -> String {
    match column.writes_lost_in_all_rounds {
        0 if column.rounds_unchecked > 0 => "an unknown number of writes".into(),
        lost if column.rounds_unchecked > 0 => format!("at least {}", counted(lost, "acknowledged write")),
        0 => "no acknowledged write".into(),
        lost => format!("{} in {}", counted(lost, "acknowledged write"), counted(column.rounds, "round")),
    }
}

fn ms(outage: &Spread) -> String {
    format!("{} ms", number(outage.median))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::results::{Mode, Round, Series};

    /// The verdict on rounds with these outages. `change` is applied to Sentinel mode's first round.
    fn verdict(sentinel: &[u32], cluster: &[u32], change: fn(&mut Round)) -> String {
        let mut both = [(Mode::Sentinel, sentinel), (Mode::Cluster, cluster)].map(|(mode, outages)| {
            let mut rounds = vec![Round::default(); outages.len()];
            for (round, ms) in rounds.iter_mut().zip(outages) {
                (round.outage.to_ms, round.findings.requests) = (f64::from(*ms), 100);
            }
            let (system, version, deployment, lab_failures) = Default::default();
            Series { system, version, mode, deployment, rounds, lab_failures }
        });
        both[0].rounds.iter_mut().take(1).for_each(change);
        of(&both.each_ref().map(|series| Column::of(series, 0)))
    }

    #[test]
    fn a_winner_needs_rounds_that_are_clearly_apart() {
        for (sentinel, cluster, start) in [
            (
                &[2_000, 2_100, 2_500][..],
                &[900, 1_100][..],
                "Cluster mode had the shorter outage (1,000 ms against 2,100 ms); neither mode lost",
            ),
            (&[1_000, 1_000, 2_500], &[2_000], "Neither mode had a clearly shorter"),
            (&[1_000], &[1_050], "Neither mode had a clearly shorter"),
            (&[5], &[40], "Neither mode paused for more than 40 ms"),
            (&[], &[700], "Cluster mode took no writes for 700 ms and lost no"),
            (&[], &[], "There is no verdict"),
        ] {
            let said = verdict(sentinel, cluster, |_| {});
            assert!(said.starts_with(start), "{said}");
        }
    }

    #[test]
    fn a_round_that_could_not_be_checked_is_not_called_lossless() {
        let said = verdict(&[500], &[900], |round| round.unchecked = true);
        assert!(said.contains("Sentinel mode lost an unknown number of writes, Cluster mode no"), "{said}");
        assert_eq!(TWO_MASTERS.of(&Round { unchecked: true, ..Round::default() }), None);
    }

    #[test]
    fn failed_requests_tell_equal_outages_apart() {
        let said = verdict(&[1_000], &[1_010], |round| round.findings.failed = 17);
        assert!(said.contains("but Cluster mode failed fewer requests (0% against 17%)"), "{said}");
    }

    #[test]
    fn harm_in_one_round_is_not_hidden_by_the_median() {
        let said = verdict(&[500; 3], &[900; 3], |round| {
            (round.findings.lost, round.findings.two_masters_ms) = (7, 30.0);
            round.not_recovered = Some("no master".into());
        });
        for part in [
            "Sentinel mode alone lost 7 acknowledged writes in 3",
            "two masters for up to 30 ms",
            "recover in 1 of 3",
        ] {
            assert!(said.contains(part), "{said}");
        }
    }
}
