//! Runs the simulator over thousands of seeds, and checks that it notices the planted flaws.
//!
//! A seed means something else as soon as the simulator or the state machine changes. So a bug that a seed found
//! becomes a test of its own, in `core/tests/` or `stories.rs`.

use redoubt_simkit::seeds::{Seeds, replayed};

use super::super::mistakes::Mistake;
use super::{Flaw, Outcome, run};

/// The first seed in which two hosts answer for one address.
fn first_double(seeds: std::ops::Range<u64>, flaw: Flaw) -> Option<(u64, String)> {
    seeds.into_iter().find_map(|seed| {
        let broken = run(seed, Some(flaw), false).broken.filter(|what| what.contains("answer for address"));
        broken.map(|what| (seed, what))
    })
}

/// `REDOUBT_VIP_SEED=17 cargo test -p redoubt-vip-hook --lib one_seed -- --nocapture` shows a run.
#[test]
fn one_seed_replays_exactly() {
    let wish = replayed("VIP");
    let seed = wish.unwrap_or(17);
    let outcome = run(seed, None, wish.is_some());
    assert_eq!(outcome, run(seed, None, false));
    assert_eq!(outcome.broken, None);
}

#[test]
fn no_two_hosts_hold_and_one_does() {
    let mut all = Outcome::default();
    let seeds = Seeds::new("VIP", 0..3000, 500);
    seeds.run(|seed| {
        let outcome = run(seed, None, seeds.is_replay());
        all.events += outcome.events;
        all.failovers += outcome.failovers;
        all.takings += outcome.takings;
        all.checked += outcome.checked;
        all.turns_at_once = all.turns_at_once.max(outcome.turns_at_once);
        outcome.broken
    });
    println!("{all:?}");
    // Check that enough happened in the runs: a simulator in which nothing happens finds nothing.
    let runs = seeds.count();
    let is_eventful = all.failovers > runs && all.takings > 2 * runs && all.checked > 100 * runs;
    assert!(seeds.is_replay() || is_eventful, "{all:?}");
}

/// Asserts that a flaw makes two hosts answer for one address within a bounded number of seeds.
fn assert_noticed(flaw: Flaw) {
    let within = 10_000;
    let Some((seed, what)) = first_double(0..within, flaw) else {
        panic!("{flaw:?} is not noticed in {within} seeds");
    };
    println!("{flaw:?}: seed {seed} {what}");
}

#[test]
fn votes_without_their_age_are_noticed() {
    assert_noticed(Flaw::Holder(Mistake::NoAge));
}

#[test]
fn an_age_without_margin_is_noticed() {
    assert_noticed(Flaw::Holder(Mistake::NoMargin));
}

#[test]
#[ignore = "searches many seeds: tests/run --full"]
fn a_lease_from_the_answers_is_noticed() {
    assert_noticed(Flaw::Holder(Mistake::LeaseFromAnswer));
}

#[test]
#[ignore = "searches many seeds: tests/run --full"]
fn a_release_told_early_is_noticed() {
    assert_noticed(Flaw::Holder(Mistake::EarlyRelease));
}

#[test]
fn a_missing_fence_is_noticed() {
    assert_noticed(Flaw::NoFence);
}

#[test]
fn a_release_that_takes_back_what_another_connection_was_told_is_noticed() {
    assert_noticed(Flaw::ReleaseOverAnyConnection);
}
