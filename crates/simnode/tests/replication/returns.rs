//! Tests of masters that restart with less data than their replicas hold, and of how the replicas react.

use redoubt_replication::hold::Hold;
use redoubt_replication::lineage::ReplId;
use redoubt_replication::mistakes::Mistake;
use redoubt_simnode::{Damage, Disk, Point};

use super::*;

const HOLD_MS: u64 = 60_000;

/// The snapshot of a node of another deployment.
fn another_nodes() -> Option<Point> {
    Some(Point::foreign(ReplId::parse(&[b'f'; 40]).expect("an id"), 1 << 40))
}

impl World {
    /// A master, node 0, with supervised replicas that hold its first write.
    fn supervised(seed: u64, nodes: usize) -> World {
        let config = FeedConfig { diskless_sync_delay_ms: 0, ..FeedConfig::default() };
        let mut world = World::new(seed, nodes, &config);
        for who in 1..nodes {
            world.nodes[who].repl.note_sentinel();
            world.follow(who, 0);
        }
        world.write(0, 1, 9);
        world.run_until_in_sync_with(0);
        world
    }

    fn save(&self, who: usize) -> Option<Point> {
        Some(self.nodes[who].point())
    }

    /// Kills a node, and starts it as a master from a snapshot, or from nothing.
    fn restart(&mut self, who: usize, snapshot: Option<Point>) {
        self.isolate(who, true);
        self.run_for(50);
        let node = &mut self.nodes[who];
        node.kill(self.now * MS, false);
        node.disk = Disk::default();
        snapshot.into_iter().for_each(|snapshot| node.disk.suffer(Damage::Snapshot(snapshot)));
        self.start(who);
        self.isolate(who, false);
    }

    /// Starts the last node as another deployment's master, whose role dates from now: by a confirmation, or by its start alone.
    fn start_foreign_master(&mut self, is_confirmed: bool) {
        let last = self.nodes.len() - 1;
        self.restart(last, another_nodes());
        if is_confirmed {
            self.promote(last);
            self.run_for(1);
        }
    }

    /// Lets the last node answer at the master's address.
    fn replace_master(&mut self) {
        self.isolate(0, true);
        self.run_for(1);
        let last = self.nodes.len() - 1;
        let [master, foreign] = self.nodes.get_disjoint_mut([0, last]).expect("there are two nodes");
        std::mem::swap(&mut master.repl, &mut foreign.repl);
        std::mem::swap(&mut master.data, &mut foreign.data);
        self.nodes.pop();
        self.stopped.push(last);
        self.isolate(0, false);
    }

    /// Lets node 0 stand for a redis-server from now on.
    fn make_master_redis(&mut self) {
        self.nodes[0].config = self.nodes[0].config.clone().of_redis();
    }

    fn set_hold_timeout(&mut self, hold_timeout_ms: u64) {
        let node = &mut self.nodes[1];
        node.repl.feed.set_config(self.now, FeedConfig { hold_timeout_ms, ..node.config.feed.clone() });
    }

    fn write_and_wait(&mut self) {
        self.write(0, 1, 9);
        self.run_until_in_sync_with(0);
    }

    fn write_and_wait_after_guard(&mut self) {
        self.run_until_in_sync_with(0);
        assert!(!self.nodes[0].repl.feed.is_guarded());
        self.write_and_wait();
    }

    fn holds_back(&self, who: usize) -> bool {
        matches!(self.nodes[who].repl.hold(), Some(Hold::MasterForgot { .. }))
    }

    /// Restarts the master from `files`, and returns whether replica 1 has kept its data some seconds later.
    fn keeps_data_against(&mut self, files: Option<Point>) -> bool {
        let held = self.nodes[1].data.clone();
        self.restart(0, files);
        self.run_for(15_000);
        assert_eq!(self.holds_back(1), !self.nodes[1].is_linked());
        self.holds_back(1) && self.nodes[1].data == held
    }
}

#[test]
fn a_master_that_returns_with_less_yields_to_its_replica() {
    for seed in 0..9 {
        let mut world = World::supervised(seed, 3);
        let older = world.save(0);
        world.write_and_wait();
        let held = world.nodes[1].data.clone();
        assert!(
            world.keeps_data_against([None, older, another_nodes()][seed as usize / 3].clone()),
            "{seed}"
        );
        assert!(world.nodes[0].repl.feed.is_guarded() && world.nodes[0].repl.feed.stats().full == 0);
        assert!(world.logged(1, "its master was restarted, and lacks writes"));
        world.promote(1);
        world.follow(0, 1);
        world.follow(2, 1);
        world.run_until_in_sync_with(1);
        assert_eq!(world.nodes[0].data, held);
        assert!(!world.nodes[0].repl.feed.is_guarded() && !world.holds_back(2));
    }
}

#[test]
fn pings_are_no_history() {
    let mut world = World::supervised(1, 2);
    let (files, offset) = (world.save(0), world.nodes[0].offset());
    world.run_for(35_000);
    assert!(world.nodes[1].offset() > offset);
    assert!(!world.keeps_data_against(files));
}

#[test]
fn a_master_that_was_not_restarted_is_followed_under_any_name() {
    let mut world = World::supervised(2, 2);
    world.restart(0, None);
    world.run_for(3_000);
    world.nodes[1].repl.end_hold(world.now, "a test");
    world.write_and_wait_after_guard();
    world.nodes[0].repl.feed.renew_history();
    world.break_link_of(1);
    world.run_for(1_000);
    assert!(!world.holds_back(1));
}

#[test]
fn only_a_supervised_successor_holds_back() {
    let changes: [fn(&mut World); 4] = [
        |world| world.nodes[0].change(world.now * MS, |data| data.set(0, Default::default())),
        |world| world.nodes[1].config.priority = 0,
        |world| world.set_hold_timeout(0),
        |world| {
            world.restart(1, None);
            world.follow(1, 0);
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut world = World::supervised(3, 2);
        change(&mut world);
        world.break_link_of(1);
        world.run_for(10_000);
        assert!(world.nodes[1].is_linked() && !world.keeps_data_against(None), "{index}");
    }
}

#[test]
fn a_decision_or_the_timeout_ends_the_hold() {
    let ends: [fn(&mut World); 4] = [
        |world| world.follow(1, 0),
        |world| world.nodes[0].repl.feed.confirm("a test"),
        |world| world.nodes[0].repl.declare_restore(),
        |world| world.run_for(HOLD_MS - 15_000),
    ];
    for end in ends {
        let mut world = World::supervised(4, 2);
        assert!(world.keeps_data_against(None));
        end(&mut world);
        world.run_for(3_000);
        assert!(!world.holds_back(1));
        world.write_and_wait_after_guard();
    }
}

/// The order was sent before the master forgot, and has waited in the socket of a replica that stood still.
#[test]
fn no_order_of_a_sentinel_that_is_older_than_a_hold_makes_the_replica_copy_the_master_that_forgot() {
    let detours: [fn(&mut World); 3] =
        [|_| {}, |world| world.nodes[1].follow(world.now * MS, address(2), true), |world| world.promote(1)];
    for (index, detour) in detours.into_iter().enumerate() {
        for (mistake, is_redis) in [(None, false), (None, true), (Some(Mistake::ObeysStaleOrder), false)] {
            let mut world = World::supervised(15, 3);
            if is_redis {
                world.make_master_redis();
            }
            // A node would refuse a Redoubt master that has started empty for that reason alone.
            let files = if is_redis { None } else { world.save(0) };
            world.write_and_wait();
            world.isolate(2, true);
            world.nodes[1].repl.plant(mistake);
            let held = world.nodes[1].data.clone();
            assert!(world.keeps_data_against(files));
            detour(&mut world);
            world.run_for(2_000);
            world.nodes[1].follow(world.now * MS, address(0), true);
            world.run_for(15_000);
            assert_eq!(
                world.holds_back(1) && world.nodes[1].data == held,
                mistake.is_none(),
                "detour {index}, Redis: {is_redis}"
            );
        }
    }
}

#[test]
fn a_replica_that_a_sentinel_sends_from_its_running_master_to_an_empty_one_keeps_its_data() {
    let mut world = World::supervised(16, 3);
    world.restart(2, None);
    for _ in 0..5 {
        world.write(0, 1, 9);
        world.run_for(2000);
    }
    let held = world.nodes[1].data.clone();
    world.nodes[1].follow(world.now * MS, address(2), true);
    world.run_for(15_000);
    assert!(world.holds_back(1) && world.nodes[1].data == held);
}

#[test]
fn a_replica_that_was_away_needs_proof() {
    for (knows_more, holds) in [(true, false), (false, true)] {
        let mut world = World::supervised(5, 2);
        world.isolate(1, true);
        world.run_for(2 * HOLD_MS);
        // After two restarts the master's history has an id that the replica has never seen.
        let files = world.save(0);
        world.restart(0, files);
        world.write(0, 1, 9);
        let files = if knows_more { world.save(0) } else { None };
        world.isolate(1, false);
        assert_eq!(world.keeps_data_against(files), holds);
    }
}

#[test]
fn a_master_that_has_served_for_long_is_not_stopped() {
    let mut world = World::supervised(6, 2);
    world.isolate(1, true);
    world.restart(0, None);
    world.run_for(2 * HOLD_MS);
    world.nodes[0].repl.feed.handle_ahead(world.now, &Default::default(), "10.0.0.9", HOLD_MS);
    assert!(!world.nodes[0].repl.feed.is_guarded());
    world.isolate(1, false);
    world.write_and_wait();
}

#[test]
fn behind_redis_the_offset_of_the_snapshot_tells() {
    for seed in 0..3 {
        let mut world = World::supervised(seed, 2);
        world.make_master_redis();
        world.write_and_wait();
        let files = world.save(0);
        assert!(!world.keeps_data_against(files));
        world.write_and_wait();
        assert!(world.keeps_data_against(None));
        assert_eq!(world.nodes[0].repl.feed.stats().full, 1, "it asks for no further snapshots");
    }
}

/// Redis begins at offset zero when it loads an append-only file, and nothing stops it from taking writes during a failover.
#[test]
fn behind_redis_a_master_with_its_keys_and_without_its_offset_is_followed() {
    let mut world = World::supervised(9, 2);
    world.make_master_redis();
    world.write_and_wait();
    let files = world.save(0);
    assert!(!world.keeps_data_against(files.map(Point::without_place)));
}

#[test]
fn a_master_that_was_restarted_twice_unseen_keeps_its_later_writes() {
    let mut world = World::supervised(10, 2);
    world.stopped.push(1);
    for _ in 0..2 {
        let files = world.save(0);
        world.restart(0, files);
        world.write(0, 1, 9);
    }
    world.stopped.clear();
    world.run_for(3_000);
    assert!(!world.holds_back(1));
}

#[test]
fn a_master_that_returns_at_another_address_is_judged_as_well() {
    let mut world = World::supervised(11, 2);
    world.make_master_redis();
    world.nodes[1].repl.set_master_node("a".repeat(40));
    world.nodes[1].standing = Some((true, true));
    world.break_link_of(1);
    world.write_and_wait();
    world.restart(0, None);
    let link = world.nodes[1].repl.link().expect("it is a replica").config().clone();
    world.nodes[1].repl.follow(world.now, link);
    world.run_for(15_000);
    assert!(world.holds_back(1));
}

#[test]
fn a_stranger_is_never_copied() {
    for introduces in [true, false] {
        let mut world = World::supervised(7, 2);
        if !introduces {
            world.make_master_redis();
        }
        world.nodes[1].repl.set_master_node("a".repeat(40));
        world.nodes[1].standing = Some((true, false));
        let held = world.nodes[1].data.clone();
        world.restart(0, another_nodes());
        world.run_for(5 * HOLD_MS);
        assert_eq!((world.nodes[1].repl.hold(), &world.nodes[1].data), (Some(Hold::Stranger), &held));
        assert!(!world.nodes[0].repl.feed.is_guarded());
    }
}

#[test]
fn under_sentinels_a_master_that_served_beside_ours_is_not_copied_until_somebody_says_so() {
    for is_confirmed in [true, false] {
        let mut world = World::supervised(12, 3);
        world.start_foreign_master(is_confirmed);
        // Like Sentinels' hellos, these writes show the replica that its master still runs.
        for _ in 0..3 * HOLD_MS / 2000 {
            world.write(0, 1, 9);
            world.run_for(2000);
        }
        let held = world.nodes[1].data.clone();
        world.replace_master();
        world.run_for(15_000);
        assert!(world.holds_back(1) && world.nodes[1].data == held, "{is_confirmed}");
        assert!(world.logged(1, "another node, with an unrelated history"));
        assert!(!world.nodes[0].repl.feed.is_guarded(), "the stranger goes on serving its own clients");
        world.nodes[0].repl.feed.confirm("a test");
        world.run_for(5_000);
        assert!(!world.holds_back(1));
        world.write_and_wait();
    }
}

#[test]
fn a_restore_is_copied_although_it_was_declared_while_the_old_master_ran() {
    let mut world = World::supervised(13, 3);
    world.start_foreign_master(false);
    world.nodes[2].repl.declare_restore();
    world.run_for(HOLD_MS);
    world.replace_master();
    world.run_for(5_000);
    assert!(!world.holds_back(1));
    world.write_and_wait();
}

#[test]
fn old_bytes_that_a_stopped_replica_reads_do_not_make_its_confirmed_master_a_stranger() {
    let mut world = World::supervised(14, 3);
    world.stopped.push(1);
    world.isolate(0, true);
    world.run_for(5_000);
    world.start_foreign_master(true);
    world.replace_master();
    world.run_for(20_000);
    for late_ms in 0..2 {
        world.nodes[1].repl.handle_master_bytes(world.now + late_ms, &mut &b"*"[..]);
    }
    world.run_for(2);
    world.stopped.retain(|who| *who != 1);
    world.run_for(3_000);
    assert!(!world.holds_back(1));
}

#[test]
fn a_replica_that_differs_takes_no_handover_and_begins_an_unrelated_history() {
    let mut world = World::supervised(8, 3);
    world.nodes[1].repl.note_own_change();
    world.failover(0, Some(1), 0, false).expect("the master has not heard of it yet");
    world.run_for(1_000);
    assert_eq!(world.writers().collect::<Vec<_>>(), [0]);
    world.write_and_wait();
    world.run_for(1_100);
    assert!(world.failover(0, Some(1), 0, false).is_err_and(|error| error.contains("may differ")));
    world.promote(1);
    assert_eq!(world.nodes[1].repl.feed.lineage().former(), None);
    assert!(!world.nodes[1].repl.may_differ());
}

/// Restarts the master again and again from randomly chosen files, while links break and disks fail. A supervisor
/// promotes the replica that holds back. Returns the seeds in which a write was lost that every replica had.
fn runs_that_lose_writes(hold_timeout_ms: u64) -> Vec<u64> {
    let loses = |seed: &u64| {
        let mut world = World::supervised(*seed, 2);
        world.set_hold_timeout(hold_timeout_ms);
        let mut files = vec![None, another_nodes(), another_nodes().map(Point::without_place)];
        for _ in 0..world.rng.random_range(0..6) {
            files.push(world.save(0));
            world.write_and_wait();
            let pause = world.rng.random_range(0..25_000);
            world.run_for(pause);
        }
        files.push(world.save(0));
        let held = world.nodes[1].data.clone();
        for _ in 0..world.rng.random_range(1..4) {
            let pick = files[world.rng.random_range(0..files.len())].clone();
            world.restart(0, pick);
            // The master's run may be cut short by the next restart, and a broken disk may make a synchronisation fail.
            world.nodes[0].fails_syncs = world.rng.random_bool(0.3);
            let pause = world.rng.random_range(0..6_000);
            world.run_for(pause);
            world.break_link_of(1);
        }
        world.nodes[0].fails_syncs = false;
        world.run_for(20_000);
        let master = usize::from(world.holds_back(1));
        if master == 1 {
            world.promote(1);
            world.follow(0, 1);
        }
        world.run_until_in_sync_with(master);
        world.nodes[master].data != held
    };
    (0..60).filter(loses).collect()
}

#[test]
fn no_replica_gives_up_its_data_for_a_master_that_forgot_them() {
    assert_eq!(runs_that_lose_writes(HOLD_MS), [0_u64; 0]);
    assert!(runs_that_lose_writes(0).len() > 10, "without the hold these runs lose writes");
}

#[test]
fn a_replica_passes_on_its_masters_former_history_only_until_it_differs() {
    let mut world = World::supervised(8, 2);
    world.promote(1);
    world.restart(0, None);
    world.follow(0, 1);
    world.run_until_in_sync_with(1);
    let former =
        |world: &World, who: usize| world.nodes[who].repl.feed.introduction(world.now, None).formers.pop();
    assert!(former(&world, 1).is_some());
    assert_eq!(former(&world, 0), former(&world, 1));
    world.nodes[0].repl.note_own_change();
    assert_eq!(former(&world, 0), None);
}

#[test]
fn a_replica_whose_files_differ_does_not_date_its_last_change_back() {
    for (differs, changed_at) in [(false, 100), (true, 128)] {
        let mut world = World::supervised(8, 2);
        let replica = &mut world.nodes[1].repl;
        let replid = replica.feed.lineage().replid();
        if differs {
            replica.recall_difference();
        }
        replica.restore_replica(replid, 128, 0);
        replica.recall_last_change((replid, 128), 100);
        assert_eq!(replica.feed.lineage().changed_at(), changed_at);
    }
}
