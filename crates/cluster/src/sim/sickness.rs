//! Sick hosts, on which the bus runs while the disk or the engine does not, and stories of them without in-sync sets.

use rand::RngExt;

use super::machine::Machine;
use super::plan::Plan;
use super::world::World;
use crate::{Config, Ms};

/// The longest time that a node takes to notice that it is sick.
const NOTICED_WITHIN_MS: Ms = 100;

/// A way in which a host is sick. In each, its node takes no writes from clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The append-only file fails, but small files can still be written.
    FileFails,
    DiskFull,
    /// No write ends, and the engine is stuck in one.
    DiskHangs,
}

pub(super) const KINDS: [Kind; 3] = [Kind::FileFails, Kind::DiskFull, Kind::DiskHangs];

#[derive(Clone, Copy, Debug)]
pub(super) struct Illness {
    kind: Kind,
    noticed_at: Ms,
    pub until: Ms,
}

impl World {
    pub(super) fn fall_ill(&mut self, host: usize, kind: Kind, for_ms: Ms) {
        let noticed_at = self.now + self.rng.random_range(0..NOTICED_WITHIN_MS);
        self.hosts[host].illness = Some(Illness { kind, noticed_at, until: self.now + for_ms });
        self.note(host, &format!("falls ill for {for_ms} ms: {kind:?}"));
    }

    pub(super) fn fall_ill_by_chance(&mut self, host: usize, for_ms: Ms) {
        let kind = KINDS[self.rng.random_range(0..KINDS.len())];
        // The model of a classic node has no disk.
        if !self.hosts[host].classic {
            self.fall_ill(host, kind, for_ms);
        }
    }

    /// Makes every node that is sick notice that now.
    pub(super) fn notice_illnesses(&mut self) {
        for illness in self.hosts.iter_mut().filter_map(|host| host.illness.as_mut()) {
            illness.noticed_at = self.now;
        }
        self.report_sickness();
    }

    pub(super) fn cure(&mut self, host: usize) {
        self.hosts[host].illness = None;
    }

    fn illness(&self, host: usize) -> Option<Illness> {
        self.hosts[host].illness.filter(|illness| self.now < illness.until)
    }

    pub(super) fn is_ill(&self, host: usize) -> bool {
        self.illness(host).is_some()
    }

    /// Whether the node on a host has noticed that it is sick.
    pub(super) fn feels_ill(&self, host: usize) -> bool {
        self.illness(host).is_some_and(|illness| illness.noticed_at <= self.now)
    }

    /// Whether a write of a small file fails.
    pub(super) fn disk_fails(&self, host: usize) -> bool {
        let is_full = self.illness(host).is_some_and(|illness| illness.kind == Kind::DiskFull);
        is_full || self.hosts[host].bad_disk_until > self.now
    }

    pub(super) fn disk_hangs(&self, host: usize) -> bool {
        self.illness(host).is_some_and(|illness| illness.kind == Kind::DiskHangs)
    }

    /// Tells each running bus whether its node is sick, as the node's watchdog does.
    pub(super) fn report_sickness(&mut self) {
        for host in 0..self.hosts.len() {
            let is_sick = self.feels_ill(host);
            let Some(Machine::Ours(bus)) = &self.hosts[host].machine else { continue };
            if bus.is_sick(bus.me) != is_sick && self.hosts[host].stopped_until <= self.now {
                self.ask(host, |bus, now| bus.set_sick(now, is_sick));
            }
        }
    }
}

pub(super) const FOR_EVER: Ms = 1_000_000;

/// A node timeout that no story below waits for.
fn patient(masters: usize, replicas: usize) -> Plan {
    Plan { node_timeout_ms: 15_000, ..Plan::small(masters, replicas) }
}

#[test]
fn a_sick_master_is_replaced_long_before_the_node_timeout_and_loses_no_write() {
    for (seed, kind) in KINDS.into_iter().enumerate() {
        let mut world = World::peaceful(seed as u64, patient(3, 1));
        world.run_until(world.now + 2000, |_| false);
        world.fall_ill(0, kind, FOR_EVER);
        let data = world.nodes[0].data.clone();
        assert!(world.run_until(world.now + 1200, |world| world.hosts[3].serves(0)), "{kind:?}");
        assert!(!world.hosts[0].serves(0));
        assert_eq!(data.changes_beyond(&world.nodes[3].data), 0, "{kind:?}");
        world.cure(0);
        world.settle(5000);
    }
}

#[test]
fn classic_nodes_replace_a_sick_master_too() {
    // The sick master's replica is classic, and so is one of the two other masters.
    let mut world = World::peaceful(1, Plan { classic: 2, ..Plan::small(3, 1) });
    world.run_until(world.now + 2000, |_| false);
    let slot = world.plan.samples()[1];
    world.fall_ill(1, Kind::DiskFull, FOR_EVER);
    assert!(world.run_until(world.now + 3000, |world| world.hosts[4].serves(slot)));
    world.cure(1);
    world.settle(10_000);
}

#[test]
fn nothing_moves_where_no_node_is_better_off() {
    let paused: fn(usize, &mut Config) = |_, config| config.failover_paused_until_ms = u64::MAX;
    let barred: fn(usize, &mut Config) = |_, config| config.replica_no_failover = true;
    for (plan, sick) in [
        (Plan::small(3, 1), &[3, 0][..]),
        (Plan::small(3, 1), &[3, 4, 1, 0]),
        (Plan::small(2, 1), &[0]),
        (Plan { tune: paused, ..Plan::small(3, 1) }, &[0]),
        (Plan { tune: barred, ..Plan::small(3, 1) }, &[0]),
    ] {
        let mut world = World::peaceful(2, plan);
        for host in sick {
            world.run_until(world.now + 500, |_| false);
            world.fall_ill(*host, Kind::FileFails, FOR_EVER);
        }
        let has_moved = |world: &World| !world.hosts[0].serves(0);
        assert!(!world.run_until(world.now + 10_000, has_moved), "{sick:?}");
    }
}

#[test]
fn a_healthy_replica_is_elected_before_a_sick_one() {
    for (sick, healthy) in [(3, 6), (6, 3)] {
        let mut world = World::peaceful(3, Plan::small(3, 2));
        world.fall_ill(sick, Kind::FileFails, FOR_EVER);
        world.run_until(world.now + 1000, |_| false);
        world.kill(0, true);
        assert!(world.run_until(world.now + 1500, |world| world.hosts[healthy].serves(0)));
    }
}

#[test]
fn a_sick_master_hands_over_to_a_healthy_replica_if_the_one_that_it_asked_has_just_fallen_sick() {
    for (sick, healthy) in [(3, 6), (6, 3)] {
        let mut world = World::peaceful(3, patient(3, 2));
        world.run_until(world.now + 2000, |_| false);
        world.fall_ill(0, Kind::FileFails, FOR_EVER);
        world.notice_illnesses();
        // The replica's news are still on their way when the master makes its offer.
        world.run_until(world.now + 200, |_| false);
        world.net.routes.cut(sick, 0);
        world.fall_ill(sick, Kind::FileFails, FOR_EVER);
        world.notice_illnesses();
        world.run_until(world.now + 100, |_| false);
        world.net.heal();
        let has_failed =
            |world: &World| matches!(&world.hosts[0].machine, Some(Machine::Ours(bus)) if bus.is_silent());
        let has_moved = |world: &World| world.hosts[sick].serves(0) || world.hosts[healthy].serves(0);
        assert!(world.run_until(world.now + 2000, |world| has_moved(world) || has_failed(world)));
        assert!(world.hosts[healthy].serves(0), "host {sick} is sick");
    }
}

#[test]
fn a_voter_whose_disk_hangs_or_is_full_does_not_hold_an_election_up() {
    for kind in KINDS {
        let mut world = World::peaceful(4, Plan::small(5, 1));
        world.kill(6, true);
        world.fall_ill(1, kind, FOR_EVER);
        world.run_until(world.now + 2000, |_| false);
        world.kill(0, true);
        assert!(world.run_until(world.now + 1200, |world| world.hosts[5].serves(0)), "{kind:?}");
    }
}

#[test]
fn a_silent_master_that_no_replica_replaces_answers_again() {
    let tune =
        |host, config: &mut Config| config.failover_paused_until_ms = if host == 3 { u64::MAX } else { 0 };
    let mut world = World::peaceful(5, Plan { tune, ..Plan::small(3, 1) });
    world.run_until(world.now + 2000, |_| false);
    world.fall_ill(0, Kind::DiskHangs, FOR_EVER);
    let other_shard_serves = |world: &World| world.hosts[1].serves(world.plan.samples()[1]);
    assert!(world.run_until(world.now + 1200, |world| !other_shard_serves(world)));
    assert!(world.run_until(world.now + 6000, other_shard_serves));
}
