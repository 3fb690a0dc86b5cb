//! Series of random runs with in-sync sets.

use redoubt_insync::Mistake as OfMember;
use redoubt_simkit::seeds::{Seeds, short_or_long};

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

/// A mistake for each of the ten rules, and for each way in which a cluster could go around the record. Each has a part of
/// the text of the rule that it breaks, and the seed to try first, which saves time as long as that seed still finds the mistake.
const MISTAKES: [(&str, Planted, &str, u64); 24] = [
    ("rule 1", Member(OfMember::KeepsItsId), "acknowledged write", 1368),
    ("rule 2", Bus(Mistake::ConfirmsOlderRecord), "below its promise", 49),
    ("rule 2", Bus(Mistake::GrantBeforeDisk), "not on its disk", 0),
    ("rule 3", Bus(Mistake::VoteWithoutRecord), "acknowledged write", 51),
    ("rule 3", Bus(Mistake::NoMajorityOfSeats), "no majority", 0),
    ("rule 4", Bus(Mistake::PromotesOutsider), "acknowledged write", 3),
    ("rule 5", Bus(Mistake::TellsBeforeWrite), "no majority", 0),
    ("rule 6", Member(OfMember::NewcomerCountsLate), "acknowledged write", 216),
    ("rule 7", Member(OfMember::WishesTooEarly), "acknowledged write", 604),
    ("rule 8", Member(OfMember::LeavesUntold), "acknowledged write", 35),
    ("rule 9", Member(OfMember::ReadsWithoutProof), "acknowledged write", 156),
    ("rule 9", Member(OfMember::AnswersAtOnce), "acknowledged write", 166),
    ("rule 10", Member(OfMember::ServesUntold), "acknowledged write", 317),
    ("rule 10", Bus(Mistake::ElectsAsUsual), "without a record", 618),
    ("claims on the bus", Bus(Mistake::ClaimsBeatRecord), "without a record", 10),
    ("atomic migration", Bus(Mistake::TakeAlone), "acknowledged write", 2870),
    ("atomic migration", Bus(Mistake::MigratesToPlain), "acknowledged write", 523),
    ("moving key by key", Bus(Mistake::MovesKeyByKey), "acknowledged write", 215),
    ("TAKEOVER", Bus(Mistake::TakesOverAlone), "acknowledged write", 154),
    ("CLUSTER FAILOVER", Bus(Mistake::FailsOverToSpare), "acknowledged write", 25),
    ("FORGET", Bus(Mistake::ForgetShrinksMajority), "no majority", 13),
    ("replica migration", Bus(Mistake::MemberMigrates), "by itself", 9353),
    ("a change of shard", Member(OfMember::KeepsOldShard), "not in sync", 64),
    ("Redis in the shard", Bus(Mistake::StartsBesideRedis), "beside a Redis", 184),
];

fn run(seed: u64, planted: Option<Planted>, trace: bool) -> Outcome {
    let mut plan = Plan::with_sets(seed);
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
    let first = std::env::var("REDOUBT_SHARDS_FIRST").map_or(0, |word| word.parse().expect("a number"));
    let (seeds, mut total, mut largest) =
        (Seeds::new("SHARDS", first..first + 2000, 40), Outcome::default(), 0);
    seeds.run(|seed| {
        let outcome = run(seed, None, seeds.is_replay());
        total.replies += outcome.replies;
        total.failovers += outcome.failovers;
        total.migrations += outcome.migrations;
        total.losses += outcome.losses;
        total.cut_short += outcome.cut_short;
        total.recovery_ms = total.recovery_ms.max(outcome.recovery_ms);
        largest = largest.max(Plan::with_sets(seed).masters);
        outcome.broken
    });
    println!("{} runs of up to {largest} shards: {total:?}", seeds.count());
    let runs = seeds.count();
    let is_busy = total.failovers > runs && total.migrations > runs / 10 && total.replies > 50 * runs;
    assert!(seeds.is_replay() || is_busy && total.cut_short < runs / 10, "{total:?}");
}

#[test]
fn a_seed_replays_exactly() {
    assert_eq!(run(3, None, false), run(3, None, false));
}

/// The random runs must find every planted mistake; otherwise those that pass prove nothing.
#[test]
fn each_planted_mistake_is_found() {
    let only = std::env::var("REDOUBT_SHARDS_MISTAKE").unwrap_or_default();
    let search = short_or_long(1000, 20_000);
    let mut unnoticed = Vec::new();
    for (subject, planted, rule, first) in
        MISTAKES.into_iter().filter(|row| format!("{:?}", row.1).contains(&only))
    {
        let find = |seed| run(seed, Some(planted), false).broken.filter(|what| what.contains(rule));
        let found = (first..first + search).find_map(|seed| Some((seed, find(seed)?)));
        println!("{subject}, {planted:?}: {found:?}");
        unnoticed.extend(found.is_none().then_some(planted));
    }
    assert!(unnoticed.is_empty(), "not noticed: {unnoticed:?}");
}
