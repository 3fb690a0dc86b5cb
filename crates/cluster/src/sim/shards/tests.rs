//! Series of random runs with in-sync sets.

use redoubt_insync::Mistake as OfMember;
use redoubt_simkit::seeds::{Seeds, short_or_long};

use super::biases::*;
use super::faults::Outcome;
use crate::mistakes::Mistake;
use crate::sim::World;
use crate::sim::plan::Plan;

/// A mistake of the bus, or of the engine's part in the set.
#[derive(Clone, Copy, Debug)]
enum Planted {
    Bus(Mistake),
    Member(OfMember),
}
use Planted::{Bus, Member};

/// A mistake for each of the rules, and for each way in which a cluster could go around the record. Each has a part of
/// the text of the rule that it breaks, the runs in which to look, and the seed to try first, which saves time as long as
/// that seed still finds the mistake.
const MISTAKES: [(&str, Planted, &str, Option<Bias>, u64); 44] = [
    ("rule 1", Member(OfMember::KeepsItsId), "acknowledged write", FULL_SYNCS, 1103),
    ("rule 2", Bus(Mistake::ConfirmsOlderRecord), "below its promise", EVEN, 241),
    ("rule 2", Bus(Mistake::GrantBeforeDisk), "not on its disk", EVEN, 0),
    ("rule 3", Bus(Mistake::VoteWithoutRecord), "acknowledged write", CUT_REPLICAS, 11),
    ("rule 3", Bus(Mistake::NoMajorityOfSeats), "no majority", EVEN, 0),
    ("rule 4", Bus(Mistake::PromotesOutsider), "acknowledged write", EVEN, 27),
    ("rule 5", Bus(Mistake::TellsBeforeWrite), "no majority", EVEN, 0),
    ("rule 6", Member(OfMember::NewcomerCountsLate), "acknowledged write", LAGGING_NEWCOMERS, 29),
    ("rule 7", Member(OfMember::WishesTooEarly), "acknowledged write", LAGGING_NEWCOMERS, 18),
    ("rule 8", Member(OfMember::LeavesUntold), "acknowledged write", CUT_REPLICAS, 32),
    ("rule 9", Member(OfMember::ReadsWithoutProof), "acknowledged write", LONG_LEASES, 368),
    ("rule 9", Member(OfMember::AnswersAtOnce), "acknowledged write", LONG_LEASES, 3720),
    ("rule 10", Member(OfMember::ServesUntold), "acknowledged write", RESTARTS, 439),
    ("rule 10", Bus(Mistake::ElectsAsUsual), "without a record", LOST_SETS, 1862),
    ("claims on the bus", Bus(Mistake::ClaimsBeatRecord), "without a record", EVEN, 84),
    ("atomic migration", Bus(Mistake::TakeAlone), "acknowledged write", LOST_TARGETS, 1026),
    ("atomic migration", Bus(Mistake::MigratesToPlain), "acknowledged write", PLAIN_TARGETS, 2863),
    ("moving key by key", Bus(Mistake::MovesKeyByKey), "acknowledged write", KEY_BY_KEY, 31),
    ("TAKEOVER", Bus(Mistake::TakesOverAlone), "acknowledged write", TAKEOVERS, 186),
    ("CLUSTER FAILOVER", Bus(Mistake::FailsOverToSpare), "acknowledged write", FORCED_SPARES, 6),
    ("FORGET", Bus(Mistake::ForgetShrinksMajority), "no majority", EVEN, 44),
    ("replica migration", Bus(Mistake::MemberMigrates), "by itself", ORPHANS, 264),
    ("a change of shard", Member(OfMember::KeepsOldShard), "not in sync", MOVING_REPLICAS, 39),
    ("Redis in the shard", Bus(Mistake::StartsBesideRedis), "beside a Redis", BESIDE_REDIS, 184),
    ("a sick master", Bus(Mistake::SickMasterStays), "no service", CALM, 72),
    ("a sick replica", Bus(Mistake::ElectsSick), "although it is sick", CALM_WITH_TWO_MEMBERS, 1107),
    ("a blocked port", Bus(Mistake::DropsSuccessor), "no service", CALM, 170),
    ("a master that cannot drop", Bus(Mistake::StrandedMasterStays), "no service", CALM, 3158),
    ("zones", Bus(Mistake::SeatsIgnoreZones), "in one zone", CALM_IN_ZONES, 200),
    ("rule 9", Member(OfMember::AssumesShortLease), "acknowledged write", FORGETFUL_SUCCESSORS, 4568),
    ("a power cut", Bus(Mistake::RecoversWithoutAll), "without a member's file", POWER_CUTS, 3396),
    ("a power cut", Bus(Mistake::RecoversWithAnyCopy), "recovers with less", POWER_CUTS, 55),
    ("rule 9", Bus(Mistake::OutlastsAtOnce), "acknowledged write", RESTARTED_SUCCESSORS, 1192),
    ("a silent loss", Bus(Mistake::TrustsRestartedMaster), "acknowledged write", CALM, 379),
    ("a damaged file", Member(OfMember::TrustsDamagedFile), "acknowledged write", CALM, 1335),
    ("a failed sync", Member(OfMember::ForgetsFailedSync), "acknowledged write", CALM, 450),
    ("a lone master", Member(OfMember::RepliesBeforeSync), "acknowledged write", CALM_WITH_SYNCS, 632),
    ("a lone master", Member(OfMember::GoesAloneUnsynced), "has led to a loss", CALM_WITH_SYNCS, 395),
    ("a shutdown", Member(OfMember::ShutsDownAlone), "has led to a loss", CALM, 636),
    ("a recovery", Bus(Mistake::IgnoresGivenUp), "was given up", CALM_IN_ONE_SHARD, 90),
    ("rule 6", Member(OfMember::ReadsUnacknowledged), "key", CUT_REPLICAS_WITH_PLAIN_READS, 368),
    ("rule 11", Member(OfMember::OverlooksLoss), "drops an acknowledged write", SETS_GIVEN_UP, 7),
    ("rule 12", Member(OfMember::VouchesForItself), "key", CUT_REPLICAS, 16),
    ("rule 12", Member(OfMember::OverlooksFork), "key", CUT_REPLICAS, 11),
];

/// The plan of a seed with a bias, unless it does not fit.
pub(super) fn biased_plan(seed: u64, bias: Option<Bias>) -> Option<Plan> {
    let mut plan = Plan::with_sets(seed);
    let (Some(bias), Some(sets)) = (bias, &mut plan.sets) else { return Some(plan) };
    sets.bias = Some((bias, [0.7, 0.9, 1.0][seed as usize % 3]));
    let sets = *sets;
    (plan.masters <= 6 && (bias.fits)(&plan, sets)).then_some(plan)
}

fn run(seed: u64, mut plan: Plan, planted: Option<Planted>, trace: bool) -> Outcome {
    if let (Some(sets), Some(Member(mistake))) = (&mut plan.sets, planted) {
        sets.mistake = Some(mistake);
    }
    if trace {
        println!("{plan:?}");
    }
    World::run_with_sets(
        seed,
        plan,
        if let Some(Bus(mistake)) = planted { Some(mistake) } else { None },
        trace,
    )
}

#[test]
fn faults_never_break_the_promise() {
    // Only one run in seven completes a migration, so the short series begins where some do.
    let first = std::env::var("REDOUBT_SHARDS_FIRST").map_or(80, |word| word.parse().expect("a number"));
    let (seeds, mut total, mut largest) =
        (Seeds::new("SHARDS", first..first + 2000, 40), Outcome::default(), 0);
    seeds.run(|seed| {
        let outcome = run(seed, Plan::with_sets(seed), None, seeds.is_replay());
        total.replies += outcome.replies;
        total.late_replies += outcome.late_replies;
        total.failovers += outcome.failovers;
        total.migrations += outcome.migrations;
        total.losses += outcome.losses;
        total.recoveries += outcome.recoveries;
        total.cut_short += outcome.cut_short;
        total.recovery_ms = total.recovery_ms.max(outcome.recovery_ms);
        total.outages += outcome.outages;
        total.outage_ms = total.outage_ms.max(outcome.outage_ms);
        largest = largest.max(Plan::with_sets(seed).masters);
        outcome.broken
    });
    println!("{} runs of up to {largest} shards: {total:?}", seeds.count());
    let runs = seeds.count();
    let is_busy = total.failovers > runs
        && total.migrations > runs / 10
        && total.replies > 50 * runs
        && total.late_replies > runs / 10
        && total.outages > runs / 10;
    assert!(seeds.is_replay() || is_busy && total.cut_short < runs / 10, "{total:?}");
}

/// Without its mistake, a biased run has to pass like any other.
#[test]
#[ignore = "takes long: tests/run --full"]
fn biased_faults_never_break_the_promise() {
    let seeds = Seeds::new("SHARDS", 0..3300, 11);
    seeds.run(|seed| {
        let (.., bias, _) = MISTAKES[(seed * 7) as usize % MISTAKES.len()];
        let (seed, plan) = (1000 * seed..).find_map(|seed| Some((seed, biased_plan(seed, bias)?)))?;
        run(seed, plan, None, seeds.is_replay()).broken
    });
}

#[test]
fn a_seed_replays_exactly() {
    let run = || run(3, Plan::with_sets(3), None, false);
    assert_eq!(run(), run());
}

/// The random runs must find every planted mistake; otherwise those that pass prove nothing.
#[test]
#[ignore = "searches many seeds: tests/run --full"]
fn each_planted_mistake_is_found() {
    let only = std::env::var("REDOUBT_SHARDS_MISTAKE").unwrap_or_default();
    let search = short_or_long(500, 20_000);
    let mut unnoticed = Vec::new();
    for (subject, planted, rule, bias, first) in
        MISTAKES.into_iter().filter(|row| format!("{:?}", row.1).contains(&only))
    {
        let find = |(seed, plan)| {
            let broken = run(seed, plan, Some(planted), false).broken;
            Some((seed, broken.filter(|what| what.contains(rule))?))
        };
        let found =
            (first..).filter_map(|seed| Some((seed, biased_plan(seed, bias)?))).take(search).find_map(find);
        println!("{subject}, {planted:?}: {found:?}");
        unnoticed.extend(found.is_none().then_some(planted));
    }
    assert!(unnoticed.is_empty(), "not noticed: {unnoticed:?}");
}
