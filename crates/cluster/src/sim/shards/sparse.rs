//! Stories of clusters in which most nodes are far from each other, and of seats that outlive the masters.

use redoubt_simkit::seeds::Seeds;

use super::size::spread;
use crate::members::Node;
use crate::message::Heartbeat;
use crate::sim::World;
use crate::sim::plan::{Plan, id};
use crate::{Command, Config, Takeover};

const SHARDS: usize = 9;

impl World {
    /// A cluster on three machines. A far node gets one PING in a round, which is longer than the node timeout.
    fn sparse() -> World {
        let plan = Plan { node_timeout_ms: 600, down_on_silent_host_ms: 0, ..spread(SHARDS, 3) };
        let mut world = World::with_whole_sets(1, plan);
        world.wait(1000);
        assert_eq!(world.count_sparse(), 2 * SHARDS);
        world
    }

    fn count_sparse(&self) -> usize {
        (0..self.hosts.len()).filter(|host| self.bus(*host).is_some_and(|bus| bus.watch.is_sparse)).count()
    }

    /// The entries that the other running nodes have for a host's node.
    fn views_of(&self, host: usize) -> impl Iterator<Item = &Node> {
        let others =
            (0..self.hosts.len()).filter(move |other| *other != host).filter_map(|other| self.bus(other));
        others.map(move |bus| &bus.members[bus.members.find(&id(host)).unwrap()])
    }

    fn seats_of_shard(&self, host: usize) -> Vec<usize> {
        self.hosts_of_seats(&self.newest_record(host).unwrap())
    }
}

#[test]
fn all_masters_may_end_at_once() {
    for shards in [3, SHARDS] {
        let mut world = World::with_whole_sets(1, spread(shards, 3));
        world.wait(1000);
        assert!(world.longest_outage(&Vec::from_iter(0..shards), true) < 300, "{shards} shards");
    }
}

#[test]
fn a_seat_leaves_a_node_that_has_become_a_master_only_after_a_minute() {
    let mut world = World::with_whole_sets(1, Plan { down_on_silent_host_ms: 0, ..spread(6, 3) });
    // The machine of this replica has one more, which has no seat for its own shard 3.
    let replica = 6;
    let has_seat =
        |world: &World| [1, 2, 4, 5].iter().any(|shard| world.seats_of_shard(*shard).contains(&replica));
    world.wait(1000);
    assert!(world.order(replica, Command::Failover(Takeover::Agreed)));
    world.wait(59_000);
    assert!(world.master_of(replica) == Some(replica) && has_seat(&world));
    world.wait(12_000);
    assert!(!has_seat(&world));
}

#[test]
fn all_nodes_learn_of_a_failure_from_the_seats_and_a_node_that_was_away_learns_of_it_later() {
    let (mut world, replica) = (World::sparse(), SHARDS);
    let away = (1..SHARDS).find(|host| !world.seats_of_shard(0).contains(host)).unwrap();
    world.kill(away, true);
    world.kill(replica, false);
    world.wait(850);
    assert!(world.views_of(replica).all(Node::has_failed));
    world.start(away);
    world.wait(2000);
    assert!(world.views_of(replica).all(Node::has_failed));
}

#[test]
fn the_suspicions_of_two_seats_at_different_times_are_no_verdict() {
    let mut world = World::sparse();
    for seat in world.seats_of_shard(0) {
        world.net.routes.cut(0, seat);
        let is_suspected = |world: &World| !world.views_of(0).all(Node::is_up);
        assert!(world.run_until(world.now + 1000, is_suspected));
        world.wait(20);
        assert!(!world.views_of(0).any(Node::has_failed));
        world.net.heal();
        assert!(world.run_until(world.now + 1000, |world| !is_suspected(world)));
    }
}

#[test]
#[ignore = "takes long: tests/run --full"]
fn a_node_that_dies_with_its_seats_is_declared_failed_by_the_masters() {
    // Here a far node's turn comes once in more than three node timeouts.
    let (plan, replica) = (Plan { node_timeout_ms: 1000, down_on_silent_host_ms: 0, ..spread(30, 3) }, 30);
    let mut world = World::in_service(1, plan);
    world.seats_of_shard(0).into_iter().chain([replica]).for_each(|host| world.kill(host, false));
    world.wait(2100);
    assert!(world.views_of(replica).all(|node| node.asked_at.is_some()));
    world.wait(1100);
    assert!(world.views_of(replica).all(Node::has_failed));
}

#[test]
fn nodes_that_suspect_each_other_cause_no_storm_of_pings() {
    let mut world = World::sparse();
    let usual = world.idle_bytes();
    world.net.routes.cut(0, 1);
    world.net.routes.cut(1, 0);
    world.wait(2000);
    assert!(!world.views_of(0).all(Node::is_up) && world.idle_bytes() < 2 * usual);
}

#[test]
fn an_old_verdict_does_not_make_a_replica_take_over() {
    let (mut world, replica) = (World::sparse(), SHARDS);
    world.net.routes.cut(0, 1);
    world.ask(1, |bus, _| bus.told_of_failure(bus.members.find(&id(2)).unwrap(), &id(0)));
    world.net.routes.cut(0, replica);
    world.net.routes.cut(replica, 0);
    // The master cannot drop its replica, which therefore stays able to take over.
    world.shards.engines[0].busy_until = world.now + 5000;
    world.wait(1500);
    world.ask(replica, |bus, _| bus.ping(bus.members.find(&id(1)).unwrap(), Heartbeat::Ping));
    world.wait(1000);
    assert_eq!(world.history, []);
}

#[test]
fn a_node_that_loses_its_seats_stays_in_touch_through_the_masters() {
    let (mut world, replica) = (World::sparse(), SHARDS);
    world.wait(2000);
    world.seats_of_shard(0).into_iter().for_each(|seat| world.kill(seat, false));
    assert!(!world.run_until(world.now + 2000, |world| !world.bus(replica).unwrap().is_ok()));
    assert!(!world.bus(replica).unwrap().watch.is_sparse);
}

#[test]
fn one_shard_without_a_set_brings_the_classic_pings_back() {
    let mut world = World::sparse();
    world.configure_set(0, 0);
    assert!(
        !world.run_until(world.now + 1500, |world| (0..SHARDS).any(|host| !world.bus(host).unwrap().is_ok()))
    );
    assert_eq!(world.count_sparse(), 0);
}

#[test]
fn far_nodes_learn_at_once_of_a_new_name_and_of_a_replica_that_has_its_data_again() {
    let (mut world, replica) = (World::sparse(), SHARDS);
    world.ask(0, |bus, now| bus.configure(now, Config { hostname: "new".into(), ..bus.config.clone() }));
    world.wait(20);
    assert!(world.views_of(0).all(|node| &*node.hostname == "new"));

    world.kill(replica, true);
    world.net.routes.cut(replica, 0);
    world.start(replica);
    world.wait(2400);
    assert!(world.bus(replica).unwrap().watch.is_sparse);
    assert!(world.views_of(replica).skip(1).all(|node| node.offset == 0));
    world.net.heal();
    assert!(world.run_until(world.now + 3000, |world| world.bus(replica).unwrap().offset > 0));
    world.wait(20);
    assert!(world.views_of(replica).all(|node| node.offset > 0));
    assert!(world.run_until(world.now + 5000, |world| world.bus(replica).unwrap().insync.marks.is_member));
    world.wait(20);
    assert!(world.views_of(replica).all(|node| node.insync.is_member));
}

#[test]
fn two_far_masters_with_the_same_slots_stay_stopped() {
    let mut world = World::sparse();
    world.shards.promise.is_over = true;
    let slots = (*world.newest_record(1).unwrap().slots).clone();
    // Commands refuse this, unless the other shard is forgotten for a while.
    world.ask(0, |bus, _| bus.assign(&slots, Some(bus.me)));
    world.wait(5000);
    assert!(!world.ever_serves(&[0, 1], 4000));
}

#[test]
fn the_failover_of_another_shard_is_stored_only_after_a_while() {
    let mut world = World::sparse();
    world.wait(10_000);
    let before = world.hosts[1].file.clone();
    world.kill(0, true);
    world.wait(5000);
    assert_eq!(world.hosts[1].file, before);
    world.wait(5500);
    assert!(
        world.hosts[1]
            .file
            .lines()
            .any(|line| line.starts_with(id(SHARDS).as_str()) && line.contains("master"))
    );
}

#[test]
fn faults_never_break_the_promise_with_sparse_pings() {
    let seeds = Seeds::new("SPARSE", 0..500, 2);
    seeds.run(|seed| {
        let plan =
            Plan { masters: 4 + seed as usize % 4, replicas: 1, tune: |_, _| {}, ..Plan::with_sets(seed) };
        World::run_with_sets(seed, plan, None, seeds.is_replay()).broken
    });
}
