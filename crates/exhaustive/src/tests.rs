//! The rules hold, the world is not idle, and a mistake in each rule is found. `--nocapture` shows the traces.
//!
//! `REDOUBT_EXHAUSTIVE_BOUNDS` gives the test `amid_faults` other [`Bounds`].

use redoubt_insync::Mistake as OfMember;

use super::*;

/// Each mistake is looked for within one of these bounds, in which the real rules are checked too.
const ONE_REPLICA: Bounds = Bounds { rounds: 2, writes: 1, node_faults: 1, voter_faults: 1, replicas: 1 };
const TWO_REPLICAS: Bounds = Bounds { voter_faults: 0, replicas: 2, ..ONE_REPLICA };
const SOUND_VOTERS: Bounds = Bounds { voter_faults: 0, ..ONE_REPLICA };

fn story(sight: Sight, trace: &[String]) -> String {
    format!("{sight:?}:\n    {}", trace.join("\n    "))
}

/// Visits all states. None may break the promise, and some must show each thing that the bounds have room for.
fn check_all(bounds: Bounds) {
    let Report { states, combinations, shards, councils, traces } = check(bounds, None, Sight::is_breach);
    for (&sight, trace) in &traces {
        assert!(!sight.is_breach(), "{}", story(sight, trace));
        println!("{}", story(sight, trace));
    }
    println!(
        "{bounds:?}: {states} states, {combinations} combinations, {shards} of the nodes, {councils} of the voters"
    );
    let mut expected = vec![Sight::Failover, Sight::SuccessorAcknowledges, Sight::ReplacedMasterWaits];
    // A full set takes the spare only in the place of a replica.
    if bounds.replicas > 1 || bounds.node_faults > 0 {
        expected.push(Sight::Newcomer);
    }
    if bounds.voter_faults > 0 {
        expected.push(Sight::SeatsChange);
    }
    for sight in expected {
        assert!(traces.contains_key(&sight), "no state shows {sight:?}");
    }
}

/// Requires that a mistake leads to a breach, by a run that has the telling `event`.
fn find(bounds: Bounds, mistake: Mistake, breach: Sight, event: &str) {
    let report = check(bounds, Some(mistake), |sight| sight == breach);
    let trace = report.traces.get(&breach).unwrap_or_else(|| panic!("{mistake:?} has led to no {breach:?}"));
    println!("{mistake:?}, after {} states. {}", report.states, story(breach, trace));
    assert!(trace.iter().any(|line| line.contains(event)), "the trace lacks '{event}'");
}

#[test]
fn the_promise_holds_amid_faults() {
    check_all(std::env::var("REDOUBT_EXHAUSTIVE_BOUNDS").map_or(ONE_REPLICA, |text| text.parse().unwrap()));
}

#[test]
fn the_promise_holds_while_the_set_grows() {
    check_all(TWO_REPLICAS);
}

#[test]
fn the_promise_holds_through_three_rounds() {
    check_all("rounds=3,writes=1,node-faults=0,voter-faults=0,replicas=1".parse().unwrap());
}

#[test]
fn rule_2_a_voter_that_confirms_below_its_promise_is_found() {
    let mistake = Mistake::Round(round::Mistake::ConfirmsOlderRecord);
    find(SOUND_VOTERS, mistake, Sight::LostWrite, "confirmation for epoch 2");
}

#[test]
fn rule_3_a_leader_without_a_majority_is_found() {
    find(SOUND_VOTERS, Mistake::Round(round::Mistake::ElectedByOne), Sight::LostWrite, "stands in epoch 3");
}

#[test]
fn rule_4_a_master_from_outside_of_the_set_is_found() {
    find(SOUND_VOTERS, Mistake::Planner(plan::Mistake::PromotesOutsider), Sight::LostWrite, "c0 is told");
}

#[test]
fn rule_5_a_master_that_is_told_before_the_writing_is_found() {
    for breach in [Sight::LostWrite, Sight::TwoMasters] {
        find(SOUND_VOTERS, Mistake::Round(round::Mistake::TellsBeforeWrite), breach, "b0 is told");
    }
}

#[test]
fn rule_5_a_node_that_obeys_for_another_copy_is_found() {
    find(SOUND_VOTERS, Mistake::Member(OfMember::ObeysForAnother), Sight::LostWrite, "restarts empty");
}

#[test]
fn rule_6_a_newcomer_that_counts_late_is_found() {
    find(TWO_REPLICAS, Mistake::Member(OfMember::NewcomerCountsLate), Sight::LostWrite, "c0 is told");
}

#[test]
fn rule_7_a_wish_for_a_replica_that_lacks_writes_is_found() {
    find(TWO_REPLICAS, Mistake::Member(OfMember::WishesTooEarly), Sight::LostWrite, "c0 connects");
}

#[test]
fn rule_10_a_master_that_serves_after_its_restart_is_found() {
    find(SOUND_VOTERS, Mistake::Member(OfMember::ServesUntold), Sight::TwoMasters, "restarts");
}
