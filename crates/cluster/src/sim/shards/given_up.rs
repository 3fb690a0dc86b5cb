//! Hosts that an operator gives up, and that boot again. They must not serve once they reach a survivor.

use rand::RngExt;

use super::stories::plan;
use crate::id::NodeId;
use crate::sim::faults::Fault;
use crate::sim::world::World;
use crate::{Command, Ms};

impl World {
    /// In a cluster of one shard, goes on with one host as `redoubtctl recover` does, and lets the others return.
    pub(super) fn check_given_up_hosts(&mut self) {
        if self.plan.masters > 1 || !self.is_at_rest() {
            return;
        }
        let survivor = self.rng.random_range(0..self.hosts.len());
        let others: Vec<usize> = (0..self.hosts.len()).filter(|host| *host != survivor).collect();
        if !self.give_up(&others, survivor) {
            return;
        }
        for &host in &others {
            let delay = self.rng.random_range(0..self.plan.node_timeout_ms);
            self.schedule(delay, Fault::Start { host });
        }
        let serves = |world: &World| others.iter().any(|host| world.serves_keys(*host));
        if self.run_until(self.now + 2000 + 2 * self.plan.node_timeout_ms, serves) {
            self.checks
                .break_rule(self.now, format!("a host that was given up serves beside host {survivor}"));
        }
    }

    /// Kills `hosts`, and has `survivor` forget them and accept the loss. Returns whether it serves.
    fn give_up(&mut self, hosts: &[usize], survivor: usize) -> bool {
        let ids: Vec<NodeId> = hosts.iter().map(|host| self.id(*host)).collect();
        hosts.iter().for_each(|host| self.kill(*host, true));
        self.run_until(self.now + 2 * self.plan.node_timeout_ms, |_| false);
        // A replica forgets its master only when it has taken over.
        ids.iter().for_each(|id| _ = self.order(survivor, Command::Forget(*id)));
        self.accept_loss_on(survivor);
        self.run_until(self.now + self.plan.node_timeout_ms, |_| false);
        ids.iter().for_each(|id| _ = self.order(survivor, Command::Forget(*id)));
        self.serves_keys(survivor) && self.bus(survivor).is_some_and(|bus| bus.members.len() == 1)
    }

    fn serves_keys(&self, host: usize) -> bool {
        let has_key = (0..self.shards.keys.len()).any(|key| self.is_routed_here(host, self.first_slot(key)));
        self.bus(host).is_some() && has_key && self.nodes[host].member().may_serve().is_ok()
    }

    pub(super) fn ever_serves(&mut self, hosts: &[usize], within: Ms) -> bool {
        let serves =
            self.run_until(self.now + within, |world| hosts.iter().any(|host| world.serves_keys(*host)));
        assert_eq!(self.checks.broken, None);
        serves
    }
}

#[test]
fn hosts_that_were_given_up_stop_when_they_reach_the_survivor_and_keep_their_data() {
    let mut world = World::with_whole_sets(1, super::healing::with_files(1, 2, false));
    let member = world.member_of_first_shard();
    let (given_up, survivor) = ([0, member], 3 - member);
    let copies = |world: &World| given_up.map(|host| world.nodes[host].member().copy());
    let before = copies(&world);
    assert!(world.give_up(&given_up, survivor));

    world.net.routes.partition([survivor]);
    given_up.into_iter().for_each(|host| world.start(host));
    assert!(world.ever_serves(&given_up, 5000));
    world.net.heal();
    world.run_until(world.now + 2000, |_| false);
    assert!(!world.ever_serves(&given_up, 5000));

    world.kill(survivor, true);
    given_up.into_iter().for_each(|host| world.kill(host, true));
    given_up.into_iter().for_each(|host| world.start(host));
    assert!(!world.ever_serves(&given_up, 5000));
    world.start(survivor);
    assert!(!world.ever_serves(&given_up, 5000) && world.serves_keys(survivor));
    assert!(given_up.iter().all(|host| world.says(*host, "why").contains("was given up")));
    assert_eq!(copies(&world), before);
}

#[test]
fn a_shard_whose_slots_were_given_away_stops_when_it_reaches_their_owner() {
    let mut world = World::with_whole_sets(2, plan(3, 1));
    let (ids, slots) = ([2, 5].map(|host| world.id(host)), world.newest_record(2).unwrap().slots.clone());
    // The keys of these slots are given up.
    world.shards.promise.is_over = true;
    world.net.routes.partition([2, 5]);
    world.run_until(world.now + 3000, |_| false);
    for host in [0, 1, 3, 4] {
        ids.into_iter().for_each(|id| assert!(world.order(host, Command::Forget(id))));
    }
    assert!(world.order(0, Command::AddSlots((*slots).clone())));
    world.run_until(world.now + 3000, |_| false);
    world.net.heal();
    world.run_until(world.now + 3000, |_| false);
    assert!(!world.ever_serves(&[2, 5], 15_000));
    assert!(world.is_routed_here(0, world.first_slot(4)));
}
