//! A master returns with less data than its replicas hold, before the Sentinels would consider it down.

use redoubt_sim::files::Folder;
use redoubt_sim::plan::{Kind, Plan};
use redoubt_sim::time::{MS, SECOND};
use redoubt_sim::world::World;

use super::stories::{await_agreement, introduced, settled};

fn slow_to_suspect(seed: u64) -> Plan {
    Plan { down_after_ms: 10_000, ..introduced(seed, 3, 3) }
}

/// Kills the master, does `meanwhile`, and restarts the master with `folder`. Also returns what node 2 holds.
fn returned(plan: Plan, folder: Folder, meanwhile: impl FnOnce(&mut World)) -> (World, u64) {
    let mut world = settled(plan);
    world.kill_node(0);
    meanwhile(&mut world);
    world.run(300 * MS);
    let held = world.nodes[2].offset();
    world.servers[0].folder = folder;
    world.start_node(0);
    (world, held)
}

/// Waits for the one failover, and returns the new master.
fn successor(world: &mut World) -> usize {
    assert!(
        world.run_until(5 * SECOND, |w| !w.promotions.is_empty()),
        "nobody took over: {:?}",
        world.violation
    );
    await_agreement(world, 40 * SECOND);
    assert_eq!((world.checks.failovers, world.count("+odown")), (1, 0));
    world.promotions[0].1
}

#[test]
fn a_replica_takes_over_from_a_master_that_returns_with_other_data_than_it_had() {
    for (seed, folder) in [Folder::Empty, Folder::Older, Folder::Stranger].into_iter().enumerate() {
        for (rejoin_guard, redis_nodes) in [(false, vec![]), (true, vec![]), (false, vec![0])] {
            if folder == Folder::Stranger && !redis_nodes.is_empty() {
                // A Redis shows a loss only by a lower offset (docs/last-copy.md).
                continue;
            }
            let (mut world, held) =
                returned(Plan { rejoin_guard, redis_nodes, ..slow_to_suspect(seed as u64) }, folder, |_| {});
            let new = successor(&mut world);
            assert!(world.servers[new].promoted_at.abs_diff(held) < 1000, "{folder:?}, {rejoin_guard}");
        }
    }
}

#[test]
fn a_replica_takes_over_although_it_and_all_sentinels_were_restarted_too() {
    let (mut world, held) =
        returned(Plan { redis_nodes: vec![1], ..slow_to_suspect(1) }, Folder::Empty, |world| {
            world.nodes[1].config.priority = 1;
            world.kill_node(2);
            (0..3).for_each(|s| world.crash_sentinel(s));
        });
    assert!(world.run_until(2 * SECOND, |w| w.nodes[1].is_linked()), "the Redis has copied the empty master");
    world.start_node(2);
    world.start();
    assert_eq!((successor(&mut world), world.servers[2].promoted_at), (2, held));
}

#[test]
fn redis_sentinels_vote_for_the_replica_that_holds_back() {
    let plan = Plan { sentinels: vec![Kind::Classic, Kind::Classic, Kind::Redoubt], ..slow_to_suspect(2) };
    successor(&mut returned(plan, Folder::Empty, |_| {}).0);
}

#[test]
fn a_master_that_returns_whole_or_restored_stays_the_master() {
    for folder in [Folder::Whole, Folder::Restore] {
        let (mut world, _) = returned(slow_to_suspect(3), folder, |_| {});
        world.run(15 * SECOND);
        assert_eq!(
            (world.agreed(), world.checks.holds, world.checks.failovers),
            (Ok(()), 0, 0),
            "{folder:?}"
        );
    }
}

#[test]
fn without_a_majority_of_sentinels_a_hold_ends_by_its_timeout() {
    let plan = Plan { hold_timeout_ms: 20_000, ..slow_to_suspect(4) };
    let (mut world, _) = returned(plan, Folder::Empty, |world| (0..2).for_each(|s| world.crash_sentinel(s)));
    world.run(19 * SECOND);
    assert!(world.nodes[0].repl.feed.is_guarded() && world.holds_back(1) && world.holds_back(2));
    world.run(5 * SECOND);
    assert!(
        !world.nodes[0].repl.feed.is_guarded() && world.nodes[1].is_linked() && world.nodes[2].is_linked()
    );
    assert_eq!(world.violation, None);
}

#[test]
fn a_node_that_sentinels_send_to_a_new_master_which_has_restarted_empty_takes_over() {
    // The node has missed the failover, as the old master or as a replica.
    for absent in [0, 2] {
        let mut world = settled(Plan { down_after_ms: 2000, ..introduced(5, 3, 3) });
        let host = world.host_of_node(absent);
        world.nodes[1].config.priority = 1;
        world.partition(&[host]);
        world.kill_node(2 - absent);
        assert!(world.run_until(20 * SECOND, |w| w.nodes[1].is_master()));
        world.run(SECOND);
        let had = world.nodes[absent].data.clone();
        world.kill_node(1);
        world.servers[1].folder = Folder::Empty;
        world.start_node(1);
        world.partition(&[]);
        assert!(world.run_until(50 * SECOND, |w| w.nodes[1].is_linked()), "{absent}: {:?}", world.violation);
        assert_eq!((had.changes_beyond(&world.nodes[1].data), &world.violation), (0, &None), "{absent}");
    }
}
