//! Runs with `target-sync-replicas auto`, in which the operator gives Redis's commands amid the faults.
//!
//! - The sets begin by themselves, and their promise holds like that of any other.
//! - One ends only for a reason that an operator's act has given, since the cluster was last whole.
//! - It then forms again by itself, and the promise begins anew. The run promises nothing in between.
//!
//! ```text
//! REDOUBT_AUTOMATIC_SEED=17 cargo test -p redoubt-cluster shards::automatic::faults -- --nocapture
//! ```

use rand::RngExt;
use redoubt_insync::plan::PATIENCE_MS;
use redoubt_insync::{Ending, Mistake as OfMember, Settings};
use redoubt_simkit::seeds::Seeds;

use super::biases::{ABSENT_SETS, EVEN, RESTARTS};
use super::tests::biased_plan;
use super::{Sets, stories};
use crate::mistakes::Mistake;
use crate::sim::faults::Fault;
use crate::sim::plan::Plan;
use crate::sim::world::World;
use crate::{Cluster, Command, Ms, SlotChange, Takeover};

/// The operator's acts since the cluster was last whole, and their effect.
#[derive(Debug, Default)]
pub(super) struct Acts {
    /// The reasons for which a set may end.
    reasons: Vec<Ending>,
    pub have_ended_set: bool,
    /// The further time that the sets may need to form again. It outlasts the acts, since a master may get a replica only later.
    pub delay_ms: Ms,
}

impl Acts {
    fn have_moved_slots(&self) -> bool {
        self.reasons.contains(&Ending::OpenSlot)
    }
}

impl World {
    /// Notes the reason that a command may give a set to end.
    pub(in crate::sim) fn note_act(&mut self, command: &Command) {
        if matches!(command, Command::SetSlot { .. }) {
            self.shards.acts.delay_ms = 65_000;
        }
        self.shards.acts.reasons.extend_from_slice(match command {
            Command::Failover(Takeover::Alone) => &[Ending::Takeover],
            Command::Failover(_) => &[Ending::Failover],
            Command::SetSlot { .. } => &[Ending::OpenSlot],
            Command::Forget(_) | Command::Reset { .. } => &[Ending::VotersLeft],
            _ => &[],
        });
    }

    /// Checks the reason for which a host ends its set.
    pub(in crate::sim) fn check_ending(&mut self, host: usize, reason: &str) {
        if !self.shards.acts.reasons.iter().any(|given| given.to_string() == reason) {
            self.checks
                .break_rule(self.now, format!("host {host} ends its set without cause, as if {reason}"));
        }
        // The node that has ended one set may have replaced a voter of others.
        self.shards.acts.reasons.push(Ending::Takeover);
        (self.shards.acts.have_ended_set, self.shards.promise.is_over) = (true, true);
    }

    /// Sends SIGTERM to some hosts at once.
    pub(super) fn stop_some(&mut self) {
        self.shards.acts.reasons.push(Ending::VotersLeft);
        for host in 0..self.hosts.len() {
            if self.rng.random_bool(0.4) {
                self.ask(host, |bus, now| bus.set_shutting_down(now, true));
                let delay = self.rng.random_range(20..200);
                self.schedule(delay, Fault::Kill { host });
            }
        }
    }

    /// Has a replica take over whose set has ended, if its master is gone for good and the other masters are too few to elect it.
    /// Redis needs that command too.
    pub(super) fn take_over_without_majority(&mut self, host: usize) {
        let Some(bus) = self.bus(host).filter(|bus| self.shards.acts.have_ended_set && !bus.has_set()) else {
            return;
        };
        let is_gone = |key| self.host_of(bus.members[key].id).is_none();
        let gone = bus.members.voters().filter(|(key, _)| is_gone(*key)).count();
        if bus.members[bus.me].master().is_some_and(is_gone) && 2 * gone >= bus.members.voters().count() {
            self.order(host, Command::Failover(Takeover::Alone));
        }
    }

    /// Repairs what an interrupted move has left on a host, as `redis-cli --cluster fix` does: it closes the open slots, and gives
    /// an owner the slot that it has forgotten.
    pub(super) fn close_slots(&mut self, host: usize) {
        let Some(bus) = self.bus(host).filter(|_| self.shards.acts.have_moved_slots()) else { return };
        let open = Vec::from_iter(bus.table.migrating.keys().chain(bus.table.importing.keys()).copied());
        let owner = |bus: &Cluster, slot| bus.table.owner(slot).map(|key| bus.members[key].id);
        let forgotten = (0..self.shards.keys.len()).map(|key| self.first_slot(key)).find_map(|slot| {
            let target = self.host_of(owner(bus, slot)?)?;
            let is_given_back =
                owner(self.bus(target)?, slot).is_none_or(|id| id == bus.id() && target != host);
            is_given_back.then_some((slot, target))
        });
        for slot in open {
            self.order(host, Command::SetSlot { slot, change: SlotChange::Stable });
        }
        if let Some((slot, target)) = forgotten {
            let change = SlotChange::Node { owner: self.id(target), holds_keys: false };
            self.order(target, Command::SetSlot { slot, change });
            self.order(target, Command::BumpEpoch);
        }
    }
}

/// The course of one run.
#[derive(Debug, Default)]
struct Outcome {
    broken: Option<String>,
    replies: u64,
    failovers: u64,
    endings: u64,
}

fn run(seed: u64, plan: Plan, of_bus: Option<Mistake>, mistake: Option<OfMember>, trace: bool) -> Outcome {
    let mut plan = Plan { classic: 0, ..plan };
    let sets = plan.sets.expect("the plan has sets");
    plan.sets = Some(Sets {
        settings: Settings::AUTO,
        toggles: false,
        recovers: true,
        syncs_alone: true,
        mistake,
        ..sets
    });
    plan.masters = plan.masters.min(4);
    if of_bus == Some(Mistake::RecoversWithoutMember) {
        // A recovery waits that long for any node.
        plan.faults_ms += 2 * PATIENCE_MS;
    }
    let faults_ms = std::mem::take(&mut plan.faults_ms);
    let (mut world, mut endings) = (World::new(seed, plan, of_bus), 0);
    world.trace = trace;
    world.recover();
    world.suffer_faults(faults_ms);
    world.shards.acts.reasons.clear();
    if std::mem::take(&mut world.shards.acts.have_ended_set) {
        world.shards.promise.resume();
        world.shards.chosen.clear();
        endings += 1;
    }
    if endings > 0 || seed.is_multiple_of(4) {
        world.check_service();
        world.recover();
    }
    let (replies, failovers) = (world.shards.promise.replies, world.shards.failovers);
    Outcome { broken: world.checks.broken, replies, failovers, endings }
}

#[test]
fn faults_never_end_a_set_or_break_its_promise() {
    // Few runs end a set, so the short series begins where one does.
    let (seeds, mut total) = (Seeds::new("AUTOMATIC", 10..1010, 12), Outcome::default());
    seeds.run(|seed| {
        let outcome = run(seed, Plan::with_sets(seed), None, None, seeds.is_replay());
        total.replies += outcome.replies;
        total.failovers += outcome.failovers;
        total.endings += outcome.endings;
        outcome.broken
    });
    let runs = seeds.count();
    println!("{runs} runs: {total:?}");
    let is_busy = total.failovers > runs / 2 && total.replies > 50 * runs && total.endings > runs / 20;
    assert!(seeds.is_replay() || is_busy, "{total:?}");
}

fn replays(seed: u64) {
    assert_eq!(run(seed, Plan::with_sets(seed), None, None, false).broken, None);
}

#[test]
fn a_shard_without_slots_gets_its_set_back_after_a_takeover() {
    // One leaves two masters in the shard, and one the replica of a replica.
    [3597, 718].into_iter().for_each(replays);
}

#[test]
fn a_restarted_target_keeps_the_slots_that_its_set_had_taken_before_its_end() {
    replays(4027);
}

fn in_service(seed: u64) -> World {
    let plan = stories::plan(3, 1);
    let sets = plan.sets.map(|sets| Sets { settings: Settings::AUTO, durable: 1.0, ..sets });
    World::in_service(seed, Plan { sets, ..plan })
}

#[test]
fn a_takeover_stands_if_a_crash_has_kept_its_end_of_the_set_from_the_file_of_records() {
    let mut world = in_service(1);
    let records = world.hosts[3].records.clone();
    world.net.routes.partition([3]);
    world.order(3, Command::Failover(Takeover::Alone));
    world.wait(200);
    world.kill(3, true);
    world.hosts[3].records = records;
    world.start(3);
    world.become_whole();
    assert_eq!(world.master_of(0), Some(3));
}

#[test]
fn a_master_that_misses_most_masters_serves_only_if_full_coverage_is_not_required() {
    for requires_full_coverage in [true, false] {
        let plan = stories::plan(3, 1);
        let sets = plan.sets.map(|sets| Sets { settings: Settings::AUTO, ..sets });
        let mut world = World::in_service(4, Plan { sets, requires_full_coverage, ..plan });
        world.net.routes.partition([0, 3]);
        world.wait(10_000);
        assert_eq!(world.bus(0).unwrap().is_ok(), !requires_full_coverage);
    }
}

#[test]
fn a_target_defends_its_new_slots_after_its_replica_has_ended_the_set_in_vain() {
    let mut world = in_service(2);
    let slot = world.first_slot(1);
    let defends = |world: &World| world.bus(1).unwrap().table.defended.iter().any(|it| it.contains(slot));
    world.move_key(1, 0, 1);
    assert!(world.run_until(world.now + 3000, |world| world.is_routed_here(1, slot)));
    world.net.routes.cut(0, 1);
    world.net.routes.cut(1, 0);
    world.shards.acts.reasons.push(Ending::Failover);
    world.ask(4, |bus, _| bus.end_automatic_set(Ending::Failover));
    assert!(world.run_until(world.now + 3000, |world| !world.bus(1).unwrap().has_set()));
    world.wait(500);
    assert!(defends(&world));
    world.become_whole();
    assert!(world.is_routed_here(1, slot));
}

#[test]
fn a_replaced_master_that_is_given_a_slot_begins_a_shard_of_its_own() {
    let mut world = in_service(3);
    let slot = world.first_slot(2);
    for change in [SlotChange::Importing(world.id(1)), SlotChange::Stable] {
        assert!(world.order(0, Command::SetSlot { slot, change }));
    }
    world.wait(500);
    world.net.routes.partition([0]);
    assert!(world.run_until(world.now + 10_000, |world| world.master_of(3) == Some(3)));
    for host in [0, 1] {
        let change = SlotChange::Node { owner: world.id(0), holds_keys: false };
        assert!(world.order(host, Command::SetSlot { slot, change }));
    }
    world.become_whole();
    assert_ne!(world.bus(0).unwrap().shard(), world.bus(3).unwrap().shard());
}

#[test]
#[ignore = "searches many seeds: tests/run --full"]
fn each_planted_mistake_is_found() {
    // Each has a part of the text of the rule that it breaks, the runs that favour it, and the seed to try first.
    // `LeavesForAnyMaster` shows only under Sentinels: here the record says whom a replica follows.
    for (of_bus, of_member, rule, bias, first) in [
        (Some(Mistake::EndsForAbsentReplica), None, "without cause", EVEN, 0),
        (Some(Mistake::EndsForAbsentVoters), None, "without cause", EVEN, 3),
        (Some(Mistake::RecoversWithoutMember), None, "away with its copy", ABSENT_SETS, 26),
        (None, Some(OfMember::ForgetsAutomaticSet), "acknowledged write", RESTARTS, 86),
    ] {
        let mut plans = (first..first + 1000).filter_map(|seed| Some((seed, biased_plan(seed, bias)?)));
        let found = plans.find_map(|(seed, plan)| {
            Some((seed, run(seed, plan, of_bus, of_member, false).broken.filter(|it| it.contains(rule))?))
        });
        println!("{of_bus:?} {of_member:?}: {found:?}");
        assert!(found.is_some(), "not noticed: {of_bus:?} {of_member:?}");
    }
}
