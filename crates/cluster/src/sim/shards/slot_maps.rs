//! Stories of the slot maps that clients get while a shard changes its master.

use super::size::spread;
use crate::sim::World;
use crate::sim::plan::{Plan, id};
use crate::tests::replied;
use crate::{Audience, Cluster, Command, Endpoints, Takeover};

impl World {
    fn running_nodes(&self) -> impl Iterator<Item = &Cluster> {
        (0..self.hosts.len()).filter_map(|host| self.bus(host))
    }
}

fn slot_map(bus: &Cluster) -> String {
    replied(|reply| bus.reply_slots(Audience::default(), reply))
}

#[test]
fn a_master_that_hands_over_is_listed_as_a_replica_at_once() {
    let mut world = World::with_whole_sets(1, spread(3, 3));
    let (master, replica, timeout) = (0, 3, world.plan.node_timeout_ms);
    world.wait(timeout);
    world.command(replica, Command::Failover(Takeover::Agreed)).unwrap();
    // The roles change within milliseconds. The other nodes then learn the new replica's offset from its heartbeats.
    for step in [&[1; 100][..], &[timeout / 10; 20]].concat() {
        world.wait(step);
        for bus in world.running_nodes() {
            let slots = slot_map(bus);
            assert!([master, replica].iter().all(|host| slots.contains(id(*host).as_str())), "{slots}");
            let shards = replied(|reply| bus.reply_shards(Endpoints::Ip, reply));
            assert!(!shards.contains("loading"), "{shards}");
        }
    }
    assert_eq!(world.master_of(master), Some(replica));
}

#[test]
fn a_master_that_has_died_is_not_listed_as_its_successors_replica() {
    for keeps_power in [true, false] {
        let mut world = World::with_whole_sets(1, spread(3, 3));
        let (master, replica) = (0, 3);
        world.kill(master, keeps_power);
        let has_taken_over =
            |bus: &Cluster| bus.members[bus.members.find(&id(replica)).unwrap()].slot_count > 0;
        assert!(world.run_until(world.now + 30_000, |world| world.running_nodes().all(has_taken_over)));
        assert!(!world.running_nodes().any(|bus| slot_map(bus).contains(id(master).as_str())));
    }
}

#[test]
fn a_master_that_ends_right_after_a_switchover_no_longer_counts_as_having_data() {
    let mut world = World::with_whole_sets(1, Plan { down_on_refused_ms: 0, ..spread(3, 3) });
    let (master, replica) = (0, 3);
    world.command(replica, Command::Failover(Takeover::Agreed)).unwrap();
    let has_told_all = |world: &World| {
        world.running_nodes().all(|bus| bus.members[bus.members.find(&id(master)).unwrap()].is_replica())
    };
    assert!(world.run_until(world.now + 1000, has_told_all));
    world.kill(master, true);
    world.wait(50);
    assert!(
        !world.running_nodes().any(|bus| bus.has_just_handed_over(bus.members.find(&id(master)).unwrap()))
    );
}
