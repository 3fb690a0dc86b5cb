//! Firewalls that reject, and stories of `cluster-down-on-refused`.

use redoubt_simkit::time::MS;

use super::World;
use super::plan::Plan;
use crate::{Config, Ms};

const TIMEOUT: Ms = 15_000;
const LIMIT: Ms = 50;

impl World {
    /// Cuts hosts off with a firewall that rejects whatever is sent to them, although their nodes live. Their own
    /// packets vanish, so they get no hint and notice last.
    pub(super) fn reject(&mut self, hosts: &[usize]) {
        self.net.routes.partition(hosts.iter().copied());
        self.net.rejecting.extend(hosts);
        for node in &mut self.nodes {
            if node.upstream().is_some_and(|master| hosts.contains(&master)) {
                node.close_links(self.now * MS);
            }
        }
        self.checks.allow_overlap(&self.plan);
        self.note(0, &format!("a firewall rejects what is sent to {hosts:?}"));
    }
}

fn hasty(masters: usize, replicas: usize) -> Plan {
    Plan { node_timeout_ms: TIMEOUT, down_on_refused_ms: LIMIT, ..Plan::small(masters, replicas) }
}

fn is_replaced(world: &World) -> bool {
    world.hosts[1..].iter().any(|host| host.serves(0))
}

#[test]
fn a_killed_master_is_replaced_right_after_the_limit() {
    for seed in 0..6 {
        let mut world = World::peaceful(seed, hasty(3 + seed as usize % 3, 1 + seed as usize % 2));
        let killed = world.now;
        world.kill(0, true);
        assert!(world.run_until(killed + LIMIT + 30, is_replaced), "seed {seed}");
        assert!(world.now >= killed + LIMIT);
        world.start(0);
        world.settle(5000);
    }
}

#[test]
fn a_replica_that_is_elected_right_after_its_start_serves_at_once() {
    let mut world = World::peaceful(6, hasty(3, 1));
    world.kill(3, true);
    world.start(3);
    world.run_until(world.now + 1000, |_| false);
    world.kill(0, true);
    assert!(world.run_until(world.now + LIMIT + 30, is_replaced));
}

#[test]
fn a_host_without_power_and_a_stopped_process_get_the_whole_node_timeout() {
    for has_power in [false, true] {
        let mut world = World::peaceful(1, hasty(3, 1));
        let from = world.now;
        if has_power {
            world.hosts[0].stopped_until = from + 2 * TIMEOUT;
        } else {
            world.kill(0, false);
        }
        assert!(!world.run_until(from + TIMEOUT - 5, is_replaced));
        assert!(world.run_until(from + TIMEOUT + 1000, is_replaced));
    }
}

#[test]
fn a_master_that_is_back_within_the_limit_stays_the_master() {
    let mut world = World::peaceful(2, Plan { down_on_refused_ms: 500, ..hasty(3, 1) });
    world.kill(0, true);
    world.run_until(world.now + 480, |_| false);
    world.start(0);
    world.settle(3000);
    assert_eq!((world.server(0), world.checks.elections()), (Some(0), 0));
}

#[test]
fn a_master_that_no_replica_replaced_serves_soon_after_its_restart() {
    let tune = |_, config: &mut Config| config.replica_no_failover = true;
    let mut world = World::peaceful(3, Plan { tune, ..hasty(3, 1) });
    world.kill(0, true);
    world.run_until(world.now + 1000, |_| false);
    assert_eq!(world.server(world.plan.samples()[1]), None, "the master has failed");
    world.start(0);
    world.settle(3500);
}

#[test]
fn a_minority_of_hasty_masters_changes_nothing() {
    let tune = |host, config: &mut Config| {
        config.down_on_refused_ms = config.down_on_refused_ms.filter(|_| host != 2)
    };
    let mut world = World::peaceful(4, Plan { tune, ..hasty(3, 1) });
    let killed = world.now;
    world.kill(0, true);
    assert!(!world.run_until(killed + TIMEOUT - 5, is_replaced));
    assert!(world.run_until(killed + TIMEOUT + 50, is_replaced));
}

#[test]
fn a_master_behind_a_firewall_that_rejects_is_replaced_early_and_stops_within_the_node_timeout() {
    let mut world = World::peaceful(5, hasty(3, 1));
    let from = world.now;
    world.reject(&[0]);
    assert!(world.run_until(from + 2000, is_replaced));
    assert!(world.hosts[0].serves(0), "the price of the directive without an in-sync set");
    assert!(world.run_until(from + TIMEOUT, |world| !world.hosts[0].serves(0)));
    world.net.heal();
    world.settle(10_000);
    assert_ne!(world.server(0), Some(0));
}
