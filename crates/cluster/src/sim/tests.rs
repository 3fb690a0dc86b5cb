//! Tests that run the cluster simulator over series of seeds.

use redoubt_replication::mistakes::Mistake as OfReplica;
use redoubt_simkit::seeds::{Seeds, replayed};

use super::{Outcome, World};
use crate::mistakes::Mistake;
use crate::sim::plan::Plan;

/// The simulation plan for a seed. In a mixed run every second or third node is a classic Redis node.
fn plan_of(seed: u64, mixed: bool, returns: bool) -> Plan {
    let mut rng = rand::SeedableRng::seed_from_u64(seed);
    let classic = if mixed { 2 + seed as usize % 2 } else { 0 };
    Plan { classic, returns, ..Plan::random(&mut rng) }
}

/// The planted mistakes, each with the seed to try first, which saves time as long as that seed still finds the
/// mistake.
const MISTAKES: [(Mistake, u64); 7] = [
    (Mistake::VoteBeforeDisk, 0),
    (Mistake::VoteTwice, 84),
    (Mistake::NoMajority, 0),
    (Mistake::LateVotes, 34),
    (Mistake::NoCollisions, 23),
    (Mistake::OldClaims, 2),
    (Mistake::ClaimBeforeDisk, 39),
];

/// The mistakes that show only when nodes return changed: each with its first seed, and part of the text of the rule
/// that it breaks.
const MISTAKES_AT_RETURNS: [(Mistake, u64, &str); 4] = [
    (Mistake::NoAddressNoFailure, 77, "a stranger has its address"),
    (Mistake::StandsInShutdown, 10, "while it shuts down"),
    (Mistake::ImportStrayKeys, 7, "that their owner has deleted"),
    (Mistake::OpenSlotsStay, 4, "the open slot leads"),
];

/// The same for the mistakes of replicas.
const MISTAKES_OF_REPLICAS: [(OfReplica, u64, &str); 3] = [
    (OfReplica::CopiesStranger, 4, "for a stranger"),
    (OfReplica::CopiesForgetful, 6, "a master that forgot"),
    (OfReplica::CopiesEmptySuccessor, 11, "a master that forgot"),
];

/// Replays one seed with a full trace; `REDOUBT_CLUSTER_MIXED` adds classic nodes, `REDOUBT_CLUSTER_RETURNS` makes
/// nodes return changed, and `REDOUBT_CLUSTER_MISTAKE` names a mistake to plant.
#[test]
fn one_seed() {
    if let Some(seed) = replayed("CLUSTER") {
        let mixed = std::env::var("REDOUBT_CLUSTER_MIXED").is_ok();
        let returns = std::env::var("REDOUBT_CLUSTER_RETURNS").is_ok();
        let mut all = MISTAKES.map(|row| row.0).into_iter().chain(MISTAKES_AT_RETURNS.map(|row| row.0));
        let planted = std::env::var("REDOUBT_CLUSTER_MISTAKE").ok();
        let planted = planted.and_then(|name| all.find(|mistake| format!("{mistake:?}") == name));
        let outcome = World::run(seed, plan_of(seed, mixed, returns), planted, true);
        assert_eq!(outcome.broken, None, "{outcome:?}");
    }
}

/// Runs a series of seeds. None may break a rule, and their total of elections must exceed `too_few` applied to the
/// number of seeds.
fn campaign(mixed: bool, returns: bool, seeds: Seeds, too_few: fn(u64) -> u64) {
    let mut total = Outcome::default();
    seeds.run(|seed| {
        let outcome = World::run(seed, plan_of(seed, mixed, returns), None, seeds.is_replay());
        total.elections += outcome.elections;
        total.messages += outcome.messages;
        total.agreed_after_ms = total.agreed_after_ms.max(outcome.agreed_after_ms);
        outcome.broken
    });
    println!("{total:?}");
    assert!(seeds.is_replay() || total.elections as u64 > too_few(seeds.count()), "{total:?}");
}

#[test]
fn faults_never_break_a_rule() {
    campaign(false, false, Seeds::new("CLUSTER", 0..8, 8), |runs| runs);
}

#[test]
fn faults_never_break_a_rule_beside_classic_nodes() {
    campaign(true, false, Seeds::new("CLUSTER", 0..8, 5), |runs| runs * 3 / 8);
}

#[test]
fn faults_never_break_a_rule_when_nodes_return_changed() {
    campaign(false, true, Seeds::new("CLUSTER", 0..6, 4), |runs| runs);
}

#[test]
fn faults_never_break_a_rule_when_nodes_return_changed_beside_classic_nodes() {
    campaign(true, true, Seeds::new("CLUSTER", 0..4, 2), |runs| runs / 2);
}

#[test]
fn a_seed_replays_exactly() {
    let run = || World::run(3, plan_of(3, true, true), None, false);
    assert_eq!(run(), run());
}

/// The simulator must find every planted mistake; otherwise its passing runs prove nothing.
#[test]
#[ignore = "searches many seeds: tests/run --full"]
fn each_planted_mistake_is_found() {
    for (mistake, first) in MISTAKES {
        let find = |seed| World::run(seed, plan_of(seed, false, false), Some(mistake), false).broken;
        let found = (first..first + 60).find_map(|seed| find(seed).map(|what| (seed, what)));
        println!("{mistake:?}: {found:?}");
        assert!(found.is_some(), "{mistake:?} was not noticed");
    }
}

#[test]
#[ignore = "searches many seeds: tests/run --full"]
fn each_mistake_that_a_returning_node_shows_is_found() {
    let of_bus = MISTAKES_AT_RETURNS.map(|(mistake, first, rule)| ((Some(mistake), None), first, rule));
    let of_replicas = MISTAKES_OF_REPLICAS.map(|(mistake, first, rule)| ((None, Some(mistake)), first, rule));
    for (mistake @ (of_bus, replica_mistake), first, rule) in of_bus.into_iter().chain(of_replicas) {
        let plan = |seed| Plan { replica_mistake, ..plan_of(seed, false, true) };
        let find = |seed| World::run(seed, plan(seed), of_bus, false).broken;
        let found = (first..first + 60)
            .find_map(|seed| Some(seed).zip(find(seed).filter(|what| what.contains(rule))));
        println!("{mistake:?}: {found:?}");
        assert!(found.is_some(), "{mistake:?} was not noticed");
    }
}
