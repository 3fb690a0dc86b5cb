//! The model of the driver's watches of hosts, verdicts that are wrong, and stories of `cluster-down-on-silent-host`.
//!
//! A host's kernel answers while it has power and the routes to it are open, also if its process is stopped or gone. A
//! watch needs a message that the kernel has not acknowledged.

use rand::RngExt;
use redoubt_simkit::seeds::Seeds;

use super::stories::plan;
use crate::sim::World;
use crate::sim::plan::Plan;
use crate::{ConnId, Input, Ms};

/// The time between two looks of a watch.
const PAUSE_MS: Ms = 50;

/// A watch of the host at the accepting end of a connection.
#[derive(Clone, Copy, Debug)]
pub(in crate::sim) struct Watch {
    wire: u64,
    /// The time of the verdict, until that is given.
    verdict_at: Option<Ms>,
}

impl World {
    /// Begins a watch that ends in a verdict after `left_ms`, unless one is under way.
    pub(in crate::sim) fn watch_host(&mut self, host: usize, conn: ConnId, left_ms: Ms) {
        if let Some(&(wire, _)) = self.net.ends.get(&(host, conn))
            && self.net.watched.insert(wire)
        {
            self.plan_look(0, Watch { wire, verdict_at: Some(self.now + left_ms) });
        }
    }

    /// Takes the next look of a watch.
    pub(in crate::sim) fn look_at_host(&mut self, mut watch: Watch) {
        let Some([from, to]) = self.net.wires.get(&watch.wire).map(|wire| wire.ends) else { return };
        if self.net.ends.get(&(from.host, from.conn)) != Some(&(watch.wire, 0)) {
            return;
        }
        if self.hosts[from.host].stopped_until <= self.now {
            let answers = self.hosts[to.host].power && self.net.routes.connects(from.host, to.host);
            if answers || !self.net.wires[&watch.wire].is_unacknowledged {
                self.net.watched.remove(&watch.wire);
                if watch.verdict_at.is_none() {
                    self.input(from.host, Input::Host { conn: from.conn, is_silent: false });
                }
                return;
            }
            if watch.verdict_at.take_if(|at| *at <= self.now).is_some() {
                self.input(from.host, Input::Host { conn: from.conn, is_silent: true });
            }
        }
        self.plan_look(PAUSE_MS, watch);
    }

    /// Makes most nodes take a host for silent, although it answers.
    pub(super) fn misjudge_host(&mut self, host: usize) {
        self.note(host, "is taken for silent");
        let wires = self.net.wires.values().filter(|wire| wire.ends[1].host == host);
        for from in Vec::from_iter(wires.map(|wire| wire.ends[0])) {
            let observer = &self.hosts[from.host];
            if observer.life == from.life && observer.stopped_until <= self.now && self.rng.random_bool(0.9) {
                self.input(from.host, Input::Host { conn: from.conn, is_silent: true });
            }
        }
    }
}

/// A cluster with the times that `redoubtctl init` writes.
pub(super) fn watchful(masters: usize, replicas: usize) -> Plan {
    Plan {
        node_timeout_ms: 3000,
        down_on_refused_ms: 50,
        down_on_silent_host_ms: 300,
        ..plan(masters, replicas)
    }
}

#[test]
fn a_dead_host_of_a_master_or_of_its_replica_costs_less_than_600_ms() {
    // With five shards, no member of a set has a seat for it.
    for (masters, replicas) in [(1, 2), (2, 1), (3, 1), (5, 1)] {
        for hits_master in [true, false] {
            let mut world = World::in_service(1, watchful(masters, replicas));
            world.kill(if hits_master { 0 } else { world.member_of_first_shard() }, false);
            assert!(world.exact_outage(600).is_some(), "{masters} shards, master: {hits_master}");
            world.wait(100);
            let causes = Vec::from_iter(world.history.iter().map(|failover| failover.was_host_silent));
            assert_eq!(causes, if hits_master { &[true][..] } else { &[] });
        }
    }
}

#[test]
fn a_host_that_dies_while_its_node_stands_still_costs_no_more() {
    let mut world = World::in_service(1, watchful(3, 1));
    world.hosts[0].stopped_until = world.now + 2000;
    world.wait(400);
    world.kill(0, false);
    assert!(world.exact_outage(600).is_some());
}

#[test]
fn a_stopped_process_and_a_cut_of_200_ms_cause_no_failover() {
    let mut world = World::in_service(2, watchful(3, 1));
    world.hosts[0].stopped_until = world.now + 2000;
    for phase_ms in (0..150).step_by(10) {
        world.wait(3000 + phase_ms);
        world.net.routes.partition([0]);
        world.wait(200);
        world.net.heal();
    }
    assert_eq!(world.history, []);
}

#[test]
fn a_network_that_fails_every_few_seconds_causes_a_failover_for_each_host_at_most() {
    let mut world = World::in_service(3, watchful(3, 1));
    for _ in 0..20 {
        world.net.routes.partition(world.master_of(0));
        world.wait(500);
        world.net.heal();
        world.wait(3500);
    }
    assert!((1..=2).contains(&world.history.len()), "{:?}", world.history);
}

#[test]
fn a_verdict_does_not_count_without_a_set() {
    let mut world = World::peaceful(4, Plan { sets: None, ..watchful(3, 1) });
    world.misjudge_host(0);
    world.kill(0, false);
    world.wait(2000);
    assert_eq!(world.history, []);
}

#[test]
fn wrong_verdicts_amid_faults_never_break_the_promise() {
    let seeds = Seeds::new("SILENT_HOSTS", 0..2000, 12);
    seeds.run(|seed| {
        let plan = Plan::with_sets(seed);
        let plan =
            Plan { down_on_silent_host_ms: plan.node_timeout_ms / [6, 3][seed as usize / 4 % 2], ..plan };
        World::run_with_sets(seed, plan, None, seeds.is_replay()).broken
    });
}
