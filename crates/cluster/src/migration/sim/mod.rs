//! One migration in a cluster of five shards, on virtual time. Membership and migration are the real state machines; data,
//! replication, disks and the network are models.
//!
//! Clients write to the moving slot at every node that serves it. Faults strike when the migration reaches a phase that the
//! seed chooses. These rules hold:
//!
//! - A node that serves the slot has every acknowledged write, and no other node serves it at that moment.
//! - In the end one master serves the slot, all nodes name it, no other shard has its keys, and no job or record is left.
//!
//! Replication is asynchronous. So in runs in which a master may be replaced, a write counts as acknowledged when the replica has
//! it (WAIT); in the others, at once. A master without a replica that returns with an older snapshot loses recent writes, with or
//! without a migration. There only those count that the source had saved before the migration.
//!
//! ```text
//! REDOUBT_MIGRATION_SEEDS=10000 cargo test --release -p redoubt-cluster migration::sim::no_fault
//! REDOUBT_MIGRATION_SEED=17 cargo test -p redoubt-cluster migration::sim::no_fault -- --nocapture
//! ```

mod node;
mod world;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_simkit::seeds::Seeds;
use world::{Channel, SOURCE, TARGET, World};

use super::Phase;
use crate::Ms;
use crate::mistakes::Mistake;

/// A fault that is injected into a master.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The master is killed, and restarts after this delay with all its data (`appendfsync always`). Its messages in
    /// flight are lost.
    Crash(Ms),
    /// Like `Crash`, but the master returns with only what it last saved.
    OldSnapshot(Ms),
    /// The master's disk syncs fail from now on.
    FailedSync,
    /// The master's process is suspended for this long.
    Freeze(Ms),
    /// The master's messages on a channel are delayed.
    Delay(Channel, Ms),
    /// The master's migration connection breaks.
    Break,
    /// The master takes a new epoch, well above those of the other nodes.
    Bump,
    /// An operator makes the master's replica take over.
    Failover,
    /// An operator cancels the migration.
    Cancel,
}

/// A scheduled fault: it strikes a host with the given delay after a job has reached a phase.
type Blow = (Phase, Ms, usize, Fault);

const OFFERING: Phase = Phase::Offering(0);
const TAKING: Phase = Phase::Taking(None);

fn random_blows(rng: &mut Xoshiro256PlusPlus) -> Vec<Blow> {
    use Phase::{Clearing, Closing, Copying, Given, Holding, Receiving, Serving};
    let phases =
        [Receiving, Copying, OFFERING, Holding, Holding, TAKING, TAKING, Serving, Given, Closing, Clearing];
    let mut blows = Vec::new();
    for host in [SOURCE, TARGET] {
        let long = *[30, 400, 3000].choose(rng).unwrap();
        let grave = [
            Fault::Crash(long),
            Fault::Crash(long),
            Fault::OldSnapshot(long),
            Fault::Freeze(long),
            Fault::Failover,
        ];
        let slight = [
            Fault::Delay(Channel::Bus, 200),
            Fault::Delay(Channel::Stream, 200),
            Fault::Delay(Channel::Keys, long),
            Fault::Delay(Channel::Disk, 200),
            Fault::Break,
            Fault::Bump,
            Fault::Cancel,
            Fault::FailedSync,
        ];
        for faults in [&grave[..], &slight, &slight] {
            if rng.random_bool(0.55) {
                blows.push((
                    *phases.choose(rng).unwrap(),
                    rng.random_range(0..4),
                    host,
                    *faults.choose(rng).unwrap(),
                ));
            }
        }
    }
    blows
}

#[test]
fn no_fault_loses_a_write_or_leaves_two_owners() {
    let seeds = Seeds::new("MIGRATION", 0..40, 12);
    let (mut moved, mut stayed) = (0, 0);
    seeds.run(|seed| {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let replicas = usize::from(rng.random_bool(0.7));
        let blows = random_blows(&mut rng);
        let is_new = rng.random_bool(0.4);
        let world = World::new(rng, replicas, &blows, None);
        let mut world = if is_new { world.with_new_target() } else { world };
        world.traces = seeds.is_replay();
        match world.run() {
            Ok(TARGET) => moved += 1,
            Ok(_) => stayed += 1,
            Err(rule) => {
                return Some(format!("{rule}; {replicas} replicas, new target: {is_new}, {blows:?}"));
            }
        }
        None
    });
    println!("the slots moved in {moved} runs, and stayed in {stayed}");
    assert!(seeds.is_replay() || moved > 0 && stayed > 0);
}

#[test]
fn a_replaced_source_whose_slow_disk_holds_a_high_epoch_gets_no_slot_back() {
    let blows = [
        (Phase::Copying, 1, SOURCE, Fault::Delay(Channel::Disk, 200)),
        (TAKING, 2, SOURCE, Fault::Failover),
        (TAKING, 3, SOURCE, Fault::Bump),
    ];
    for seed in 0..12 {
        let mut world =
            World::new(Xoshiro256PlusPlus::seed_from_u64(seed), 1, &blows, None).with_new_target();
        assert_eq!(world.run().err(), None, "seed {seed}");
    }
}

#[test]
fn each_rule_is_needed() {
    use Fault::{Break, Bump, Cancel, Crash, Delay};
    use Phase::{Copying, Given, Holding, Serving};
    let late = |phase, host, channel| (phase, 0, host, Delay(channel, 300));
    let stories: [(Mistake, &[Blow]); 6] = [
        (Mistake::Guess, &[late(Holding, SOURCE, Channel::Keys), (Holding, 5, SOURCE, Break)]),
        (Mistake::LateTake, &[late(Holding, SOURCE, Channel::Keys), (Holding, 5, SOURCE, Break)]),
        (Mistake::TakeAlone, &[late(Holding, TARGET, Channel::Stream), (Holding, 100, TARGET, Crash(3000))]),
        (
            Mistake::OfferAlone,
            &[
                late(Copying, SOURCE, Channel::Stream),
                (Holding, 0, TARGET, Delay(Channel::Disk, 2500)),
                (Given, 0, SOURCE, Crash(3000)),
            ],
        ),
        (Mistake::NoDefence, &[late(Holding, TARGET, Channel::Bus), (Serving, 0, SOURCE, Bump)]),
        (Mistake::KeysLeftBehind, &[(OFFERING, 0, SOURCE, Cancel)]),
    ];
    for (mistake, blows) in stories {
        let run = |planted| World::new(Xoshiro256PlusPlus::seed_from_u64(1), 1, blows, planted).run();
        assert_eq!(run(None).err(), None, "the story of {mistake:?}");
        assert!(run(Some(mistake)).is_err(), "{mistake:?} went unnoticed");
    }
}

#[test]
fn a_target_without_a_replica_has_the_keys_on_disk_before_the_source_gives_them_up() {
    let restart = (Phase::Clearing, 0, TARGET, Fault::OldSnapshot(30));
    let stories: [(Mistake, &[Blow], usize); 2] = [
        (Mistake::NoSnapshot, &[restart], TARGET),
        (Mistake::FailedSyncIgnored, &[(Phase::Receiving, 0, TARGET, Fault::FailedSync), restart], SOURCE),
    ];
    for (mistake, blows, owner) in stories {
        let run = |planted| World::new(Xoshiro256PlusPlus::seed_from_u64(1), 0, blows, planted).run();
        assert_eq!(run(None), Ok(owner), "the story of {mistake:?}");
        assert!(
            run(Some(mistake)).is_err_and(|rule| rule.contains("without write")),
            "{mistake:?} went unnoticed"
        );
    }
}

#[test]
fn the_replica_of_a_new_shard_settles_the_handover_at_which_its_master_died() {
    for (phase, fault) in [
        (Phase::Holding, Fault::Crash(6000)),
        (TAKING, Fault::Crash(6000)),
        (Phase::Serving, Fault::Crash(6000)),
        (Phase::Serving, Fault::OldSnapshot(30)),
    ] {
        let rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut world = World::new(rng, 1, &[(phase, 0, TARGET, fault)], None).with_new_target();
        assert_eq!(world.run().err(), None, "{phase:?}, {fault:?}");
        assert!(world.longest_outage_ms < 4000, "{phase:?}, {fault:?}: the slot waited for the old master");
    }
}

#[test]
fn the_replica_of_a_new_shard_stays_while_its_master_outbids_the_source() {
    let late = (Phase::Copying, 1, TARGET, Fault::Delay(Channel::Bus, 200));
    let blows = [(Phase::Copying, 1, SOURCE, Fault::Bump), late, (Phase::Given, 2, SOURCE, Fault::Failover)];
    for seed in 0..4 {
        let mut world =
            World::new(Xoshiro256PlusPlus::seed_from_u64(seed), 1, &blows, None).with_new_target();
        assert_eq!(world.run(), Ok(TARGET), "seed {seed}");
    }
}
