//! Verdicts on invented rounds.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_harness::compare::results::Mode::{Cluster, Sentinel};
use redoubt_harness::compare::results::{Replayed, Round, Series};
use redoubt_workload::fitness::Finding;

use super::*;

/// A series with these outages, whose first round lost `lost` writes.
fn series(mode: Mode, target_sync_replicas: usize, outages: &[u32], lost: usize) -> Series {
    let mut rounds = vec![Round { ranges: 1, ..Round::default() }; outages.len()];
    for (round, ms) in rounds.iter_mut().zip(outages) {
        (round.outage.to_ms, round.findings.requests) = (f64::from(*ms), 100);
    }
    rounds.iter_mut().take(1).for_each(|round| round.findings.lost = lost);
    let (system, version, deployment, lab_failures) = Default::default();
    Series { system, version, mode, target_sync_replicas, deployment, rounds, lab_failures }
}

/// The sentence, and then the reasons.
fn judged(all: &[Series], workload: Option<&WorkloadText>) -> (String, String) {
    let (sentence, reasons) = of(&Vec::from_iter(all.iter().map(|series| Column::of(series, 0))), workload);
    (sentence, reasons.join(" "))
}

#[track_caller]
fn ends(all: &[Series], end: &str) {
    let (sentence, _) = judged(all, None);
    assert!(sentence.ends_with(end), "{sentence}");
}

/// Both modes with a set, in four rounds with these outages.
fn two(sentinel_ms: u32, cluster_ms: u32) -> [Series; 2] {
    [series(Sentinel, 1, &[sentinel_ms; 4], 0), series(Cluster, 1, &[cluster_ms; 4], 0)]
}

/// Both modes without a set and with one, in four rounds with equal outages.
fn four(lost: [usize; 4]) -> [Series; 4] {
    [0, 1, 2, 3].map(|at| series([Sentinel, Cluster][at % 2], at / 2, &[1_000; 4], lost[at]))
}

fn workload(gravity: Gravity) -> WorkloadText {
    let findings = vec![Finding { gravity, name: "SINTER".into(), percent: None, text: String::new() }];
    WorkloadText { description: String::new(), per_second: 1_000.0, findings }
}

fn replay(series: &mut Series, peak_per_second: f64, refused: u64) {
    for round in &mut series.rounds {
        let replayed = round.replayed.insert(Replayed { peak_per_second, ..Replayed::default() });
        (replayed.counts.served, replayed.counts.refused) = (100, refused);
    }
}

#[test]
fn a_winner_needs_enough_rounds_that_are_clearly_apart() {
    let noise = "choose either mode, since their differences are within the noise.";
    for (sentinel, cluster, end) in [
        (
            &[2_000, 2_100, 2_100, 2_500][..],
            &[900, 1_000, 1_000, 1_100][..],
            "No acknowledged write was lost; choose Cluster mode, for a shorter outage (1,000 ms against 2,100 ms).",
        ),
        (&[1_000, 1_000, 1_000, 2_500], &[2_000; 4], noise),
        (&[1_000; 4], &[1_080; 4], noise),
        (&[5; 4], &[40; 4], noise),
        (&[100], &[9_000], "1 round cannot tell the modes apart, so repeat with `--rounds 4` or more."),
        (
            &[100; 3],
            &[9_000; 5],
            "3 rounds cannot tell the modes apart, so repeat with `--rounds 4` or more.",
        ),
        (&[], &[700], "lost; Cluster mode took no writes for 700 ms."),
        (&[], &[], "could not measure the rounds for it."),
    ] {
        ends(&[series(Sentinel, 0, sentinel, 0), series(Cluster, 0, cluster, 0)], end);
    }
}

#[test]
fn equal_modes_seldom_get_a_winner() {
    let mut random = SmallRng::seed_from_u64(1);
    let mut has_winner = |rounds: usize| {
        let mut draw =
            |mode| series(mode, 1, &Vec::from_iter((0..rounds).map(|_| random.random_range(200..2_000))), 0);
        judged(&[draw(Sentinel), draw(Cluster)], None).0.contains("shorter outage")
    };
    let winners = [1, 3, 5].map(|rounds| (0..1_000).filter(|_| has_winner(rounds)).count());
    assert!(winners[0] + winners[1] == 0 && winners[2] < 20, "{winners:?}");
}

#[test]
fn the_time_without_a_second_copy_is_weighed_and_failed_requests_are_not() {
    let with = |mut all: [Series; 2]| {
        for (series, (alone_ms, failed)) in all.iter_mut().zip([(26.0, 30), (2_631.0, 10)]) {
            series
                .rounds
                .iter_mut()
                .for_each(|it| (it.alone_ms, it.findings.failed) = (Some(alone_ms), failed));
        }
        all
    };
    ends(
        &with(two(500, 500)),
        "choose Sentinel mode, for less time in which an average key lacks a second copy (26 ms against 2,631 ms).",
    );
    let (sentence, reasons) = judged(&with(two(900, 500)), None);
    assert!(
        sentence.contains("neither mode wins") && sentence.contains("Cluster mode a shorter outage"),
        "{sentence}"
    );
    assert!(reasons.contains("does not show that your application can run on a cluster"), "{reasons}");
}

#[test]
fn a_mode_in_which_the_workload_fails_is_never_chosen_but_its_gains_are_named() {
    let (sentence, reasons) = judged(&two(2_000, 500), Some(&workload(Gravity::FailsInCluster)));
    assert!(
        sentence.ends_with("choose Sentinel mode, since a cluster refuses the workload's SINTER."),
        "{sentence}"
    );
    assert!(reasons.contains("Cluster mode has a shorter outage (500 ms against 2,000 ms)."), "{reasons}");

    let said = |all: &[Series], gravity| judged(all, Some(&workload(gravity))).0;
    let mut all = two(2_000, 500);
    assert!(said(&all, Gravity::FailsEverywhere).contains("neither mode can run the workload"));
    assert!(said(&all[1..], Gravity::FailsInCluster).contains("nothing can be recommended"));
    all[0].rounds[0].not_recovered = Some("no master".into());
    assert!(said(&all, Gravity::FailsInCluster).contains("nothing can be recommended"));

    let mut all = two(2_000, 500);
    replay(&mut all[1], 5_000.0, 1);
    assert!(said(&all, Gravity::Hot).contains("choose Sentinel mode, since Cluster mode refused"));
    replay(&mut all[1], 900.0, 0);
    assert!(said(&all, Gravity::Hot).contains("choose Sentinel mode, since Cluster mode cannot keep"));
}

#[test]
fn speed_decides_only_between_modes_that_are_equally_available() {
    for (cluster_ms, choice) in
        [(500, "Cluster mode, for a higher throughput"), (900, "Sentinel mode, for a shorter")]
    {
        let mut all = two(500, cluster_ms);
        replay(&mut all[0], 2_000.0, 0);
        replay(&mut all[1], 5_000.0, 0);
        let (sentence, reasons) = judged(&all, Some(&workload(Gravity::Unchecked)));
        assert!(sentence.contains(choice), "{sentence}");
        for part in
            ["Cluster mode has a higher throughput", "Within the noise: ", "not seen the keys of SINTER"]
        {
            assert!(reasons.contains(part), "{reasons}");
        }
    }
}

#[test]
fn a_loss_in_one_round_comes_first_with_the_setting_that_prevented_it() {
    assert_eq!(
        judged(&four([287, 27, 0, 0]), None).0,
        "Sentinel mode lost 287 acknowledged writes in 4 rounds, Cluster mode 27; choose either mode with \
         `target-sync-replicas 1`, which lost none, since their differences are within the noise."
    );
    assert!(!judged(&four([0; 4]), None).0.contains("target-sync-replicas"));
    let mut all = four([287, 27, 0, 0]);
    all[3] = series(Cluster, 1, &[500; 4], 0);
    ends(
        &all,
        "Cluster mode with `target-sync-replicas 1`, which lost none, for a shorter outage (500 ms against 1,000 ms).",
    );
}

#[test]
fn only_a_set_that_ran_and_lost_nothing_is_said_to_have_lost_nothing() {
    let untried = "; try `target-sync-replicas 1`, which is there to prevent that.";
    ends(&four([7, 1, 0, 0])[..2], untried);
    ends(&four([7, 0, 0, 0])[..2], untried);
    ends(
        &four([7, 1, 2, 0]),
        "Cluster mode with `target-sync-replicas 1`, which lost none, since Sentinel mode did not provably keep every write.",
    );
    ends(&four([7, 1, 2, 2]), "no setting that ran prevented that.");
}

#[test]
fn a_round_that_could_not_be_checked_is_not_called_lossless() {
    let mut all = four([0; 4]);
    all[0].rounds[0].unchecked = true;
    let (sentence, _) = judged(&all, None);
    assert!(sentence.starts_with("Sentinel mode lost an unknown number of writes"), "{sentence}");
}

#[test]
fn a_deployment_that_did_not_recover_is_no_choice() {
    let fail = |mut all: [Series; 4], which: &[usize]| {
        which.iter().for_each(|at| all[*at].rounds[0].not_recovered = Some("no master".into()));
        all
    };
    ends(
        &fail(four([0; 4]), &[0]),
        "choose Cluster mode, since Sentinel mode did not recover in 1 of 4 rounds.",
    );
    ends(&fail(four([7, 1, 0, 0]), &[2, 3]), "4 rounds, and Cluster mode did not recover in 1 of 4 rounds.");
}
