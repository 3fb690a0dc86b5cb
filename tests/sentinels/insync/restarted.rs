//! A master that restarts before the member of its set, on the simulator's clock.

use redoubt_insync::{Settings, Sickness};
use redoubt_sim::plan::Plan;
use redoubt_sim::time::SECOND;
use redoubt_sim::world::World;

const MASTER: usize = 0;
const MEMBER: usize = 1;

/// Three Sentinels, whose two nodes have served as a set and were then killed together.
fn after_a_kill_of_both() -> World {
    let insync = Some(Settings { target: 1, ..Settings::default() });
    let mut world = World::new(Plan { introduced: true, insync, ..Plan::calm(1, 3, 2) });
    world.start();
    assert!(world.run_until(30 * SECOND, |world| world.members() == [MASTER, MEMBER]));
    world.run(3 * SECOND);
    [MASTER, MEMBER].into_iter().for_each(|node| world.kill_node(node));
    world
}

fn serves(world: &World, node: usize) -> bool {
    world.nodes[node].is_running() && world.nodes[node].member().is_serving()
}

#[test]
fn a_sick_master_is_not_appointed_alone_while_a_healthy_member_may_return() {
    let mut world = after_a_kill_of_both();
    world.nodes[MASTER].sickness = Some(Sickness::DiskFull);
    world.start_node(MASTER);
    assert!(!world.run_until(8 * SECOND, |world| serves(world, MASTER)));
    world.start_node(MEMBER);
    assert!(world.run_until(2 * SECOND, |world| serves(world, MEMBER)));
    assert!(world.violation.is_none(), "{:?}", world.violation);
}

#[test]
fn a_master_whose_member_stays_away_goes_on_alone_and_a_sick_one_does_later() {
    for (sickness, limit) in [(None, 2 * SECOND), (Some(Sickness::DiskFull), 12 * SECOND)] {
        let mut world = after_a_kill_of_both();
        world.nodes[MASTER].sickness = sickness;
        world.start_node(MASTER);
        assert!(world.run_until(limit, |world| serves(world, MASTER)), "{sickness:?}");
    }
}

#[test]
fn a_restarted_master_waits_for_a_member_that_is_loading() {
    let mut world = after_a_kill_of_both();
    world.start_slowly(MEMBER, 5 * SECOND);
    world.start_node(MASTER);
    assert!(!world.run_until(4 * SECOND, |world| serves(world, MASTER)));
    assert!(world.run_until(3 * SECOND, |world| serves(world, MASTER) || serves(world, MEMBER)));
    assert_eq!(world.members(), [MASTER, MEMBER]);
}
