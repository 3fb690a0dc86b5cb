//! Seeded runs of simulated deployments: no rule is broken, and mistakes that are planted are found.
//!
//! `redoubt-lab sim` runs more of them, and replays one by its seed.

use redoubt_insync::Mistake;
use redoubt_planted::Planted;
use redoubt_sim::campaign::{Campaign, Summary, run_campaign};
use redoubt_sim::checks::Rule;
use redoubt_sim::plan::{Flaw, Plan, ReplicaMistake, Scenario, SentinelMistake};
use redoubt_sim::run::{Trace, run};
use redoubt_simkit::seeds::short_or_long;

/// The number of runs of one test: by default, and with `REDOUBT_LONG=1`.
#[derive(Clone, Copy)]
struct Runs {
    short: u64,
    long: u64,
}

// The long scenarios come in parts, so that all processors have work and no part comes near the time limit of a test on a slow machine.
const STORMS: Runs = Runs { short: 4, long: 150 };
const MIXED: Runs = Runs { short: 5, long: 225 };
const OUTAGES: Runs = Runs { short: 1, long: 28 };
const IN_SYNC: Runs = Runs { short: 5, long: 40 };
const SICK: Runs = Runs { short: 10, long: 300 };
const BAD_DISKS: Runs = Runs { short: 10, long: 300 };
const BOUNDED: Runs = Runs { short: 4, long: 20 };
const SITES: Runs = Runs { short: 5, long: 300 };
/// The number of runs within which a planted mistake has to be found.
const TO_FIND: u64 = 150;

/// Runs one part of a scenario's seeds. No run may break a rule, and the whole part must average `failovers_per_run`.
fn sound(scenario: Scenario, part: u64, runs: Runs, failovers_per_run: u64) -> Summary {
    let first_seed = part * runs.long;
    // Require the average number of failovers only in the long mode: a few runs say little about an average.
    let least_failovers = short_or_long(runs.short, failovers_per_run * runs.long);
    let runs = short_or_long(runs.short, runs.long);
    let campaign = Campaign { scenario: Some(scenario), violations: 5, ..Campaign::new(first_seed, runs) };
    let sum = run_campaign(&campaign, &|_| {});
    for outcome in &sum.violations {
        eprintln!("seed {}: {:?}", outcome.seed, outcome.violation);
    }
    assert!(sum.violations.is_empty(), "`redoubt-lab sim --seed N --scenario … --trace` replays a seed");
    assert!(sum.failovers >= least_failovers, "only {} failovers", sum.failovers);
    println!("{} failovers in {} ms of virtual time", sum.failovers, sum.virtual_ms);
    sum
}

fn storms(part: u64) {
    let sum = sound(Scenario::Storm, part, STORMS, 8);
    assert_eq!(sum.by_original, 0, "there is no other Sentinel in these");
}

fn mixed_quorums(part: u64) {
    let sum = sound(Scenario::Mixed, part, MIXED, 4);
    assert!(
        sum.by_original < short_or_long(MIXED.short, MIXED.long / 5),
        "{} runs ended early",
        sum.by_original
    );
}

fn outages(part: u64) {
    sound(Scenario::Outage, part, OUTAGES, 30);
}

macro_rules! in_parts {
    ($name:ident, $run:ident: $($part:ident = $argument:expr),+) => {
        mod $name {
            $(#[test]
            fn $part() {
                super::$run($argument);
            })+
        }
    };
}

in_parts!(storms_break_no_rule, storms: a = 0, b = 1, c = 2, d = 3, e = 4, f = 5);
in_parts!(mixed_quorums_break_no_rule, mixed_quorums: a = 0, b = 1, c = 2, d = 3);
in_parts!(twenty_masters_that_die_at_once_again_and_again_break_no_rule, outages: a = 0, b = 1, c = 2, d = 3);

#[test]
fn storms_do_not_break_the_promise_of_an_in_sync_set() {
    sound(Scenario::InSync, 0, IN_SYNC, 5);
}

#[test]
fn storms_lose_no_more_than_the_bound_allows() {
    sound(Scenario::BoundedLoss, 0, BOUNDED, 5);
}

#[test]
fn an_in_sync_set_goes_on_serving_whatever_else_is_sick() {
    sound(Scenario::SickHosts, 0, SICK, 1);
}

#[test]
fn wrong_verdicts_on_hosts_cost_neither_a_write_nor_the_service() {
    sound(Scenario::SilentHosts, 0, SICK, 1);
}

#[test]
fn one_bad_disk_costs_no_write_and_needs_no_operator() {
    let runs = short_or_long(BAD_DISKS.short, BAD_DISKS.long);
    let campaign = Campaign { scenario: Some(Scenario::BadDisks), ..Campaign::new(0, runs) };
    let violations = run_campaign(&campaign, &|_| {}).violations;
    assert!(violations.is_empty(), "{violations:?}");
}

#[test]
fn a_seed_replays_exactly() {
    for scenario in Scenario::ALL {
        let mut plan = Plan::draw(11, scenario);
        plan.rounds = short_or_long(plan.rounds.div_ceil(7), plan.rounds);
        let replay = || run(plan.clone(), scenario, Trace::default());
        let (once, again) = (replay(), replay());
        let told = |o: &redoubt_sim::run::Outcome| (o.failovers, o.virtual_ms, o.agreed_in_ms);
        assert_eq!(told(&once), told(&again), "{scenario:?}");
    }
}

/// The rule that a planted mistake breaks first.
fn found(flaw: Flaw) -> Rule {
    found_in(Scenario::Storm, 0, flaw)
}

/// The same in any scenario. The search begins at `first_seed`, shortly before a seed that has found the mistake.
fn found_in(scenario: Scenario, first_seed: u64, flaw: Flaw) -> Rule {
    let planted = Planted::new(Some(flaw));
    let campaign = Campaign { planted, scenario: Some(scenario), ..Campaign::new(first_seed, TO_FIND) };
    let sum = run_campaign(&campaign, &|_| {});
    let outcome = sum.violations.first().unwrap_or_else(|| panic!("{flaw:?} was not found: {sum:?}"));
    println!("{flaw:?} was found in run {}: {:?}", sum.runs, outcome.violation);
    outcome.violation.as_ref().expect("a violation").rule
}

#[test]
fn a_vote_that_is_told_before_it_is_on_disk_is_found() {
    let rule = found(Flaw::Sentinel(SentinelMistake::VoteBeforeWrite));
    assert!(matches!(rule, Rule::VoteOnDisk | Rule::OneVote), "{rule:?}");
}

#[test]
fn votes_of_older_epochs_that_count_are_found() {
    let rule = found(Flaw::Sentinel(SentinelMistake::OldVotesCount));
    assert!(matches!(rule, Rule::Majority | Rule::OneLeader), "{rule:?}");
}

#[test]
fn a_second_promotion_in_the_same_epoch_is_found() {
    assert_eq!(found(Flaw::Sentinel(SentinelMistake::PromoteAgain)), Rule::OneMaster);
}

#[test]
fn a_sentinel_that_forgets_whom_it_vouched_for_is_found() {
    assert_eq!(found(Flaw::Sentinel(SentinelMistake::ForgetVouches)), Rule::Vouched);
}

#[test]
fn a_replica_that_copies_a_master_which_forgot_is_found() {
    assert_eq!(found(Flaw::Replica(ReplicaMistake::CopiesForgetful)), Rule::LastCopy);
}

#[test]
fn a_node_that_copies_a_new_master_which_has_started_empty_is_found() {
    assert_eq!(found(Flaw::Replica(ReplicaMistake::CopiesEmptySuccessor)), Rule::LastCopy);
}

#[test]
fn a_sentinel_that_tells_a_replica_to_follow_despite_its_hold_is_found() {
    assert_eq!(
        found_in(Scenario::Storm, 483, Flaw::Sentinel(SentinelMistake::CorrectsForAnyMaster)),
        Rule::LastCopy
    );
}

#[test]
fn a_wait_that_is_too_brief_in_the_second_of_two_failovers_is_found() {
    assert_eq!(found_in(Scenario::SickHosts, 190, Flaw::Node(Mistake::HidesItsWait)), Rule::Fresh);
}

#[test]
fn a_master_that_makes_itself_irreplaceable_is_found() {
    assert_eq!(
        found_in(Scenario::SickHosts, 28, Flaw::Sentinel(SentinelMistake::DropsUnasked)),
        Rule::Service
    );
}

#[test]
fn a_sick_master_that_stays_is_found() {
    assert_eq!(
        found_in(Scenario::SickHosts, 0, Flaw::Sentinel(SentinelMistake::KeepsSickMaster)),
        Rule::Service
    );
}

#[test]
fn a_recovery_that_does_not_wait_for_the_whole_set_is_found() {
    assert_eq!(
        found_in(Scenario::SickHosts, 161, Flaw::Sentinel(SentinelMistake::RecoversTooEarly)),
        Rule::Fullest
    );
}

#[test]
fn a_ranking_by_offsets_alone_is_found() {
    assert_eq!(
        found_in(Scenario::SickHosts, 0, Flaw::Sentinel(SentinelMistake::RanksByOffset)),
        Rule::Fullest
    );
}

#[test]
fn a_mark_that_outlives_a_power_cut_is_found() {
    let rule = found_in(Scenario::SickHosts, 0, Flaw::Node(Mistake::TrustsMarkOfEarlierBoot));
    assert!(matches!(rule, Rule::Fresh | Rule::Kept), "{rule:?}");
}

#[test]
fn a_read_that_does_not_wait_for_its_own_key_is_found() {
    let rule = found_in(Scenario::InSync, 0, Flaw::Node(Mistake::ReadsUnacknowledged));
    assert!(matches!(rule, Rule::Fresh | Rule::Kept), "{rule:?}");
}

#[test]
fn a_reply_to_a_pop_that_is_sent_although_the_pop_is_lost_is_found() {
    for mistake in [Mistake::VouchesForItself, Mistake::OverlooksFork] {
        assert_eq!(found_in(Scenario::InSync, 0, Flaw::Node(mistake)), Rule::Kept, "{mistake:?}");
    }
}

fn trusts_disk((first_seed, mistake): (u64, Mistake)) {
    let rule = found_in(Scenario::BadDisks, first_seed, Flaw::Node(mistake));
    assert!(matches!(rule, Rule::Kept | Rule::Fresh), "{rule:?}");
}

in_parts!(too_much_trust_in_a_disk_is_found, trusts_disk:
    replies_before_sync = (0, super::Mistake::RepliesBeforeSync),
    gives_up_on_sick_disk = (0, super::Mistake::GivesUpOnSickDisk),
    claims_before_sync = (43, super::Mistake::ClaimsBeforeSync),
    outruns_its_claim = (2591, super::Mistake::OutrunsItsClaim),
    goes_alone_unsynced = (35, super::Mistake::GoesAloneUnsynced),
    forgets_its_wish = (208, super::Mistake::ForgetsItsWish),
    forgets_failed_sync = (0, super::Mistake::ForgetsFailedSync),
    trusts_damaged_file = (0, super::Mistake::TrustsDamagedFile)
);

#[test]
fn a_poor_choice_of_replicas_is_found() {
    for (first_seed, mistake, rule) in [
        (53, Mistake::KeepsSickReplica, Rule::Service),
        (5, Mistake::IgnoresZones, Rule::Agreement),
        (286, Mistake::WaitsForDeadReplica, Rule::Service),
    ] {
        assert_eq!(found_in(Scenario::SickHosts, first_seed, Flaw::Node(mistake)), rule);
    }
}

#[test]
fn lost_volumes_heal_and_never_found_a_second_deployment() {
    let campaign =
        Campaign { scenario: Some(Scenario::LostVolumes), ..Campaign::new(0, short_or_long(10, 500)) };
    let violations = run_campaign(&campaign, &|_| {}).violations;
    assert!(violations.is_empty(), "{violations:?}");
}

#[test]
fn a_first_master_beside_a_node_that_is_away_or_has_data_is_found() {
    for mistake in [SentinelMistake::FoundsWithoutAll, SentinelMistake::FoundsOverData] {
        assert_eq!(found_in(Scenario::LostVolumes, 0, Flaw::Sentinel(mistake)), Rule::OneDeployment);
    }
}

#[test]
fn switches_of_sites_amid_faults_keep_one_history() {
    sound(Scenario::Sites, 0, SITES, 2);
}

#[test]
fn an_automatic_set_keeps_its_promise_until_an_operator_ends_it_and_then_forms_again() {
    sound(Scenario::Automatic, 0, SICK, 2);
}

fn mistakes_automatic_set((first_seed, flaw, rules): (u64, Flaw, &[Rule])) {
    let rule = found_in(Scenario::Automatic, first_seed, flaw);
    assert!(rules.contains(&rule), "{rule:?}");
}

const ABSENT_REPLICA: Flaw = Flaw::Sentinel(SentinelMistake::EndsForAbsentReplica);
const ABSENT_MEMBER: Flaw = Flaw::Sentinel(SentinelMistake::RecoversWithoutMember);
const NEW_FILES: Flaw = Flaw::Sentinel(SentinelMistake::RefoundsWithoutMember);
const LOST: &[Rule] = &[Rule::Kept, Rule::Fresh, Rule::Fullest, Rule::Lasts];

in_parts!(a_mistake_in_an_automatic_set_is_found, mistakes_automatic_set:
    ends_for_absent_replica = (1, super::ABSENT_REPLICA, &[super::Rule::Lasts]),
    recovers_without_member = (486, super::ABSENT_MEMBER, &[super::Rule::Fullest, super::Rule::Agreement]),
    refounds_without_member = (187, super::NEW_FILES, super::LOST),
    forgets_it = (0, super::Flaw::Node(super::Mistake::ForgetsAutomaticSet), super::LOST),
    leaves_for_any_master = (1, super::Flaw::Node(super::Mistake::LeavesForAnyMaster), super::LOST)
);

#[test]
fn a_serving_site_that_depends_on_the_standby_is_found() {
    for (first_seed, flaw) in [
        (1, Flaw::Node(Mistake::AdmitsStandby)),
        (7, Flaw::Node(Mistake::StaysAtFormerSite)),
        (12, Flaw::Sentinel(SentinelMistake::SeatsStandby)),
    ] {
        let rule = found_in(Scenario::Sites, first_seed, flaw);
        assert!(matches!(rule, Rule::Standby | Rule::Agreement), "{flaw:?}: {rule:?}");
    }
}
