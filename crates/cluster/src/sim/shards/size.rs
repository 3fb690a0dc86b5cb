//! Large clusters with the times that `redoubtctl init` writes: many nodes on each machine, and slow disks.
//!
//! ```text
//! REDOUBT_LONG=1 cargo test --release -p redoubt-cluster shards::size -- --include-ignored --nocapture
//! ```

use std::collections::BTreeSet;

use redoubt_simkit::seeds::short_or_long;
use redoubt_simkit::time::MS;

use super::Event;
use super::silent_hosts::watchful;
use crate::sim::World;
use crate::sim::plan::Plan;
use crate::{Command, Ms};

/// The pause between two attempts of a client whose shard is out of service.
const RETRY_MS: Ms = 2;

/// A cluster in which each shard has one replica.
pub(super) fn spread(shards: usize, machines: usize) -> Plan {
    Plan { machines, write_ms: 10..11, requires_full_coverage: false, ..watchful(shards, 1) }
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    /// The processes of a third of the masters end.
    Masters,
    Machine,
    Zone,
}

impl World {
    /// The bytes that a node sends in a second without faults.
    pub(super) fn idle_bytes(&mut self) -> usize {
        self.costs.bytes = Some(0);
        self.wait(1000);
        self.costs.bytes.take().unwrap() / self.hosts.len()
    }

    /// Kills the `victims`, and returns the longest time for which one of their shards takes no write.
    pub(super) fn longest_outage(&mut self, victims: &[usize], has_power: bool) -> Ms {
        victims.iter().for_each(|host| self.kill(*host, has_power));
        let (from, shards) = (self.now, self.plan.masters);
        let nodes = |shard: usize| [shard, shard + shards];
        let keys = |shard: usize| [2 * shard, 2 * shard + 1];
        // Only a write that no node has seen so far shows that the shard is back.
        let seen = |shard, key: usize| nodes(shard).map(|host| self.value(host, key).len());
        let newest = |shard| keys(shard).map(|key| (key, seen(shard, key).into_iter().max().unwrap()));
        let mut waiting = Vec::from_iter(victims.iter().map(|host| (host % shards, newest(host % shards))));
        while !waiting.is_empty() {
            assert!(self.now < from + self.plan.node_timeout_ms, "no service: {waiting:?}");
            for host in waiting.iter().flat_map(|(shard, _)| nodes(*shard)) {
                self.tell_engine(host, 0, Event::Command);
            }
            self.wait(RETRY_MS);
            waiting.retain(|(_, newest)| newest.iter().all(|(key, seen)| self.acknowledged(*key) <= *seen));
        }
        self.now - from
    }

    fn outage_after(&mut self, loss: Loss) -> Ms {
        let is_hit = |host: &usize| match loss {
            Loss::Masters => *host < self.plan.masters / 3,
            Loss::Machine => self.plan.machine(*host) == 0,
            Loss::Zone => self.plan.zone(*host) == self.plan.zone(0),
        };
        let victims = Vec::from_iter((0..self.hosts.len()).filter(is_hit));
        self.longest_outage(&victims, matches!(loss, Loss::Masters))
    }
}

fn costs_little_more_than_with_six_nodes(loss: Loss) {
    let (shards, machines) = short_or_long((50, 6), (500, 30));
    let zones = if matches!(loss, Loss::Zone) { 3 } else { 0 };
    let mut world = World::new(1, Plan { zones, ..spread(shards, machines) }, None);
    // The simulated operator would turn off the set of a master that has yet to meet its voters.
    world.wait(1000);
    world.become_whole();
    // The nodes count as newcomers for two node timeouts after their start.
    world.wait(9000 - world.now);
    let (bytes, writes) = (world.idle_bytes(), world.costs.writes);
    assert!((0..world.hosts.len()).all(|host| world.bus(host).is_some_and(|bus| bus.watch.is_sparse)));
    let outage = world.outage_after(loss);
    let writes = (world.costs.writes - writes) as f64 / world.hosts.len() as f64;
    let mut small = World::with_whole_sets(1, Plan { zones, ..spread(3, 3) });
    small.wait(10_000 - small.now);
    let usual = small.outage_after(loss);
    println!("{shards} shards send {bytes} bytes a second for each node");
    println!("{loss:?}: {outage} ms against {usual} ms, and {writes:.1} writes for each node");
    assert!(bytes < 200_000 && writes < 10.0 && 2 * outage <= 3 * usual);
}

#[test]
#[ignore = "takes long: tests/run --full"]
fn the_loss_of_a_third_of_the_masters_costs_little_more_than_with_six_nodes() {
    costs_little_more_than_with_six_nodes(Loss::Masters);
}

#[test]
#[ignore = "takes long: tests/run --full"]
fn the_loss_of_a_machine_costs_little_more_than_with_six_nodes() {
    costs_little_more_than_with_six_nodes(Loss::Machine);
}

#[test]
#[ignore = "takes long: tests/run --full"]
fn the_loss_of_a_zone_costs_little_more_than_with_six_nodes() {
    costs_little_more_than_with_six_nodes(Loss::Zone);
}

/// A cluster whose nodes keep their data when they are killed.
fn with_files(shards: usize) -> World {
    let mut plan = spread(shards, 3);
    plan.sets.iter_mut().for_each(|sets| sets.with_file = 1.0);
    World::with_whole_sets(1, plan)
}

/// The writes of its small files that a node needs on average when all nodes are killed and started again.
fn writes_in_restart(shards: usize) -> f64 {
    let mut world = with_files(shards);
    world.wait(9000 - world.now);
    let writes = world.costs.writes;
    (0..2 * shards).for_each(|host| world.kill(host, true));
    (0..2 * shards).for_each(|host| world.start(host));
    world.become_whole();
    (world.costs.writes - writes) as f64 / (2 * shards) as f64
}

#[test]
fn the_writes_in_a_restart_of_all_do_not_grow_with_the_cluster() {
    let [few, many] = [3, 12].map(writes_in_restart);
    assert!(many < few + 1.0 && many < 4.5, "{few} and {many} writes for each node");
}

#[test]
fn a_restarted_master_keeps_its_epoch_unless_its_shard_knows_a_higher_one() {
    let mut world = with_files(3);
    let epoch = |world: &World| world.bus(0).map(|bus| bus.members[bus.me].config_epoch).unwrap();
    let (first, file) = (epoch(&world), world.hosts[0].file.clone());
    let restart = |world: &mut World| {
        // The replica would take over if it saw its master go, or if it had heartbeats beyond the master's file.
        world.nodes[0].change(world.now * MS, |_| {});
        world.hosts[3].stopped_until = world.now + 20;
        world.kill(0, true);
        world.hosts[0].file.clone_from(&file);
        world.start(0);
        world.wait(3000);
        assert_eq!(world.master_of(0), Some(0));
    };
    restart(&mut world);
    assert_eq!(epoch(&world), first);
    world.order(0, Command::BumpEpoch);
    world.wait(500);
    let bumped = epoch(&world);
    restart(&mut world);
    assert!(first < bumped && bumped < epoch(&world));
}

#[test]
fn many_masters_with_one_epoch_get_distinct_ones_in_a_few_writes() {
    let mut world = World::with_whole_sets(1, spread(16, 3));
    let writes = world.costs.writes;
    for host in 0..16 {
        world.ask(host, |bus, _| {
            (bus.members[bus.me].config_epoch, bus.current_epoch) = (100, 100);
            bus.changed();
            bus.finish();
        });
    }
    world.wait(1000);
    let epoch_of = |host| world.bus(host).map(|bus| bus.members[bus.me].config_epoch);
    assert_eq!(BTreeSet::from_iter((0..16).map(epoch_of)).len(), 16);
    let writes = world.costs.writes - writes;
    assert!(writes < 100, "{writes} writes");
}
