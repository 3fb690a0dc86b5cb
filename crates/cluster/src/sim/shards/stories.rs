//! Stories of shards with in-sync sets: how long clients wait, and the ways out for an operator.

use redoubt_insync::Settings;
use redoubt_replication::hold::Hold;
use redoubt_simkit::time::MS;
use redoubt_simnode::{Damage, Disk, Persistence};

use super::Sets;
use crate::migration::Phase;
use crate::sim::World;
use crate::sim::plan::Plan;
use crate::sim::sickness::Kind;
use crate::{Command, Ms, Takeover};

pub(super) fn plan(masters: usize, replicas: usize) -> Plan {
    let settings = Settings { target: 1, ..Settings::default() };
    let sets = Sets {
        settings,
        toggles: false,
        durable: 0.0,
        with_file: 0.0,
        file_ms: (5, 30),
        recovers: false,
        syncs_alone: false,
        has_plain_reads: false,
        slow_links: 0.0,
        reckless: 1.0,
        bias: None,
        mistake: None,
    };
    Plan { sets: Some(sets), ..Plan::small(masters, replicas) }
}

impl World {
    pub(super) fn with_whole_sets(seed: u64, plan: Plan) -> World {
        let mut world = World::new(seed, plan, None);
        world.become_whole();
        world
    }

    /// Ends all faults, and requires the cluster to become whole.
    pub(super) fn become_whole(&mut self) {
        self.recover();
        assert_eq!(self.checks.broken, None);
    }

    /// The time until the first shard acknowledges a write that is sent from now on, at most `limit`.
    pub(super) fn outage(&mut self, limit: Ms) -> Option<Ms> {
        let outage = self.outage_of(&[0, 1], limit);
        assert_eq!(self.checks.broken, None);
        outage
    }

    pub(super) fn member_of_first_shard(&self) -> usize {
        let members = self.members_of(&self.newest_record(0).unwrap());
        members.into_iter().find(|host| self.master_of(*host) != Some(*host)).unwrap()
    }

    pub(super) fn move_key(&mut self, key: usize, from: usize, to: usize) {
        let order = vec![(self.id(to), self.shards.keys[key].clone())];
        self.with_migrations(from, |all, host| all.export(host, order)).unwrap().unwrap();
    }

    pub(super) fn says(&self, host: usize, field: &str) -> String {
        let fields = self.bus(host).unwrap().describe_insync();
        fields.into_iter().find(|(name, _)| *name == field).unwrap_or_default().1
    }
}

#[test]
fn after_the_death_of_any_one_node_writes_go_on_within_the_node_timeout_and_300_ms() {
    for (masters, replicas, node_timeout_ms) in [(1, 2, 1000), (2, 1, 1000), (3, 1, 1000), (1, 2, 15_000)] {
        for (host, has_power) in (0..masters * (1 + replicas)).flat_map(|host| [(host, true), (host, false)])
        {
            let mut world =
                World::with_whole_sets(host as u64, Plan { node_timeout_ms, ..plan(masters, replicas) });
            world.kill(host, has_power);
            let outage = world.outage(node_timeout_ms + 300);
            assert!(outage.is_some(), "{masters} shards, host {host}, power: {has_power}");
        }
    }
}

#[test]
fn behind_a_master_with_the_longest_lease_refusals_shorten_the_outage_to_twice_t_and_no_further() {
    let mut world =
        World::with_whole_sets(1, Plan { node_timeout_ms: 15_000, down_on_refused_ms: 50, ..plan(1, 2) });
    world.nodes.iter_mut().for_each(|node| node.lag = 200 * MS);
    world.run_until(world.now + 10_000, |_| false);
    world.kill(0, true);
    assert!(world.outage(2400).is_some_and(|ms| ms > 1500));
}

#[test]
fn a_master_behind_a_firewall_that_rejects_answers_no_stale_read() {
    let mut world =
        World::with_whole_sets(2, Plan { node_timeout_ms: 15_000, down_on_refused_ms: 50, ..plan(3, 1) });
    world.shards.engines[0].reads_until = Ms::MAX;
    world.reject(&[0]);
    assert!(world.outage(5000).is_some());
    world.run_until(world.now + 2000, |_| false);
    assert_eq!(world.checks.broken, None);
}

#[test]
fn the_second_of_two_quick_failovers_waits_for_the_first_masters_lease() {
    for mistake in [None, Some(redoubt_insync::Mistake::HidesItsWait)] {
        let settings = Settings { target: 2, ..Settings::default() };
        let sets = plan(1, 2).sets.map(|sets| Sets { settings, has_plain_reads: true, mistake, ..sets });
        let mut world = World::with_whole_sets(1, Plan { sets, node_timeout_ms: 15_000, ..plan(1, 2) });
        world.nodes.iter_mut().for_each(|node| node.lag = 200 * MS);
        world.run_until(world.now + 10_000, |_| false);
        world.shards.engines[0].reads_until = Ms::MAX;
        world.run_until(world.now + 300, |_| false);
        world.nodes.iter_mut().for_each(|node| node.lag = 0);
        world.net.routes.partition([0]);
        for successor in [1, 2] {
            assert!(world.order(successor, Command::Failover(Takeover::Forced)));
            assert!(world.run_until(world.now + 500, |world| world.master_of(successor) == Some(successor)));
            world.run_until(world.now + 100, |_| false);
        }
        world.run_until(world.now + 3000, |_| false);
        let is_stale = world.checks.broken.as_ref().map(|what| what.contains("acknowledged write"));
        assert_eq!(is_stale, mistake.map(|_| true), "{:?}", world.checks.broken);
    }
}

#[test]
fn a_handover_needs_no_wait_and_keeps_the_old_master_in_the_set() {
    let mut world = World::with_whole_sets(3, Plan { node_timeout_ms: 15_000, ..plan(1, 2) });
    world.run_until(world.now + 2000, |_| false);
    let (member, copy) = (world.member_of_first_shard(), world.nodes[0].member().copy());
    assert!(world.order(member, Command::Failover(Takeover::Agreed)));
    assert!(world.run_until(world.now + 50, |world| world.master_of(0) == Some(member)));
    assert!(world.outage(300).is_some());
    assert!(world.newest_record(0).unwrap().has(copy));
}

#[test]
fn a_spare_takes_over_only_when_a_person_accepts_the_loss() {
    let mut world = World::with_whole_sets(4, plan(3, 2));
    let member = world.member_of_first_shard();
    let spare = 9 - member;
    for takeover in [Takeover::Agreed, Takeover::Forced, Takeover::Alone, Takeover::AcceptLoss] {
        assert!(!world.order(spare, Command::Failover(takeover)), "{takeover:?}");
    }
    world.kill(0, true);
    world.kill(member, true);
    assert_eq!(world.outage(5000), None);
    assert!(world.says(spare, "why").contains("no member of the set"), "{}", world.says(spare, "why"));
    world.accept_loss_on(spare);
    assert!(world.run_until(world.now + 100, |world| world.master_of(spare) == Some(spare)));
}

#[test]
fn a_member_goes_on_after_its_master_and_most_seats_have_lost_their_volumes() {
    let mut world = World::with_whole_sets(5, plan(1, 2));
    let member = world.member_of_first_shard();
    for host in [0, 3 - member] {
        world.kill(host, true);
        world.hosts[host].file.clear();
        world.hosts[host].records.clear();
        world.nodes[host].disk = Disk::default();
    }
    assert_eq!(world.outage(5000), None);
    assert!(world.says(member, "why").contains("only 1 of the 3 voters"));
    world.command(member, Command::Forget(crate::sim::plan::id(3 - member))).unwrap();
    world.accept_loss_on(member);
    assert!(world.outage(2000).is_some());
}

#[test]
fn a_seat_that_a_record_needs_is_moved_before_its_node_may_go() {
    let mut world = World::with_whole_sets(6, plan(2, 1));
    let seats = world.says(0, "seats");
    let seated: Vec<usize> = (1..4).filter(|host| seats.contains(world.id(*host).as_str())).collect();
    let leaver = *seated.iter().find(|host| **host > 1).unwrap();
    let id = world.id(leaver);
    assert!(world.order(leaver, Command::Resign(true)));
    assert!(world.run_until(world.now + 3000, |world| world.says(leaver, "has-seat-for").is_empty()));
    assert!(!world.says(0, "seats").contains(id.as_str()));
    // Of the three that are left, one is down, so that the record needs both others.
    world.kill(5 - leaver, true);
    world.run_until(world.now + 2000, |_| false);
    assert!(world.command(0, Command::Forget(world.id(1))).unwrap_err().contains("would lose its majority"));
}

#[test]
fn a_restored_backup_does_not_take_back_slots_that_have_moved_on() {
    let mut world = World::with_whole_sets(7, plan(3, 1));
    world.move_key(0, 0, 1);
    assert!(world.run_until(world.now + 1000, |world| world.is_routed_here(1, 0)));
    let backup = world.nodes[1].point();
    assert_eq!(super::jobs::records_in(&backup.data).len(), 1);
    world.become_whole();
    world.move_key(0, 1, 2);
    world.become_whole();
    world.restore(1, backup);
    world.become_whole();
    assert_eq!((world.shards.losses, world.shards.promise.is_over), (1, false));
    assert!(world.is_routed_here(2, 0) && !world.is_routed_here(1, 0));
}

#[test]
fn a_member_whose_disk_fails_leaves_the_takeover_to_another() {
    let mut world = World::with_whole_sets(8, plan(3, 2));
    world.configure_set(0, 2);
    world.become_whole();
    world.nodes[6].lag = 100 * MS;
    world.run_until(world.now + 300, |_| false);
    world.hosts[3].bad_disk_until = Ms::MAX;
    world.kill(0, true);
    assert!(world.outage(4000).is_some());
    assert_eq!(world.master_of(6), Some(6));
}

#[test]
fn a_master_that_died_while_it_turned_its_set_off_still_waits_after_its_restart() {
    let mut world = World::with_whole_sets(9, plan(1, 2));
    world.nodes[0].config.persistence = Persistence::Always;
    world.run_until(world.now + 20, |_| false);
    world.configure_set(0, 0);
    let is_off =
        |world: &World| world.bus(0).unwrap().record().is_some_and(|record| !record.settings.is_on());
    assert!(world.run_until(world.now + 100, is_off));
    world.net.routes.partition([0]);
    world.run_until(world.now + 20, |_| false);
    world.kill(0, false);
    assert!(world.outage(3000).is_some());
    world.start(0);
    world.run_until(world.now + 5000, |_| false);
    assert!(world.nodes[0].member().is_waiting() && world.checks.broken.is_none());
}

#[test]
fn with_bounded_loss_a_master_that_is_cut_off_stops_as_without_a_set() {
    let settings = Settings { max_unacknowledged_ms: 100, ..Settings::default() };
    let sets = plan(3, 1).sets.map(|sets| Sets { settings: Settings { target: 1, ..settings }, ..sets });
    let mut world = World::with_whole_sets(10, Plan { sets, ..plan(3, 1) });
    world.net.routes.partition([0]);
    assert!(world.run_until(world.now + 2000, |world| !world.shards.engines[0].map.ok));
}

#[test]
fn no_seat_moves_while_the_new_seats_would_have_no_majority() {
    let mut world = World::with_whole_sets(11, plan(1, 2));
    let member = world.member_of_first_shard();
    world.kill(3 - member, true);
    world.run_until(world.now + 2000, |_| false);
    assert!(world.order(member, Command::Resign(true)));
    world.run_until(world.now + 2000, |_| false);
    assert!(world.says(0, "why").contains("the voters cannot change while"), "{}", world.says(0, "why"));
    world.kill(0, true);
    world.start(0);
    assert!(world.outage(5000).is_some());
}

#[test]
fn two_shards_that_were_given_one_slot_stop_until_one_gives_it_up() {
    let mut world = World::with_whole_sets(12, plan(3, 1));
    let slot = || [100].into_iter().collect();
    let serving = |world: &World| [0, 1].map(|host| world.bus(host).unwrap().is_ok());
    assert!(world.command(1, Command::DelSlots(slot())).unwrap_err().contains("would still serve"));
    assert!(world.order(0, Command::DelSlots(slot())));
    world.run_until(world.now + 1000, |_| false);
    for (host, command) in
        [(1, Command::DelSlots(slot())), (1, Command::AddSlots(slot())), (0, Command::AddSlots(slot()))]
    {
        assert!(world.order(host, command));
    }
    assert!(world.run_until(world.now + 5000, |world| serving(world) == [false; 2]));
    assert!(!world.run_until(world.now + 60_000, |world| serving(world) != [false; 2]));
    assert!(world.says(0, "why").contains(world.id(1).as_str()));
    assert!(world.order(1, Command::DelSlots(slot())));
    assert!(world.run_until(world.now + 3000, |world| serving(world) == [true; 2]));
    world.become_whole();
}

#[test]
fn a_set_that_waited_for_a_handover_starts_when_that_times_out() {
    let sets = plan(1, 2).sets.map(|sets| Sets { settings: Settings::default(), toggles: true, ..sets });
    let mut world = World::with_whole_sets(13, Plan { sets, ..plan(1, 2) });
    world.hosts[1].bad_disk_until = world.now + 1000;
    assert!(world.order(1, Command::Failover(Takeover::Agreed)));
    world.net.routes.cut(0, 1);
    world.run_until(world.now + 100, |_| false);
    world.net.routes.heal(0, 1);
    world.kill(1, true);
    world.start(1);
    world.configure_set(0, 1);
    assert!(world.run_until(world.now + 7000, |world| world.bus(0).unwrap().serves_set()));
}

#[test]
fn a_master_serves_again_when_its_set_is_turned_off_before_the_first_record_was_written() {
    let mut world = turned_off_before_the_first_record();
    world.become_whole();
    assert!(!world.nodes[0].member().guards_keys());
}

#[test]
fn the_record_that_releases_a_master_does_not_undo_a_new_wish_for_a_set() {
    let mut world = turned_off_before_the_first_record();
    world.make_peace();
    assert!(world.run_until(world.now + 10_000, |world| world.bus(0).unwrap().is_changing_record()));
    world.configure_set(0, 1);
    world.become_whole();
    assert!(world.bus(0).unwrap().serves_set());
}

/// A cluster whose master is cut off, and waits for a first record that its directives no longer ask for.
fn turned_off_before_the_first_record() -> World {
    let sets = plan(1, 2).sets.map(|sets| Sets { toggles: true, ..sets });
    let mut world = World::new(14, Plan { sets, ..plan(1, 2) }, None);
    world.run_until(2990, |_| false);
    // The engine agrees to be the master only after the bus has given up.
    world.shards.engines[0].busy_until = world.now + 1500;
    assert!(world.run_until(world.now + 500, |world| world.bus(0).unwrap().is_changing_record()));
    world.net.routes.partition([0]);
    world.run_until(world.now + 2000, |_| false);
    world.configure_set(0, 0);
    assert!(world.nodes[0].member().is_waiting());
    world
}

#[test]
fn a_first_record_that_crosses_a_usual_election_leaves_one_master() {
    for seed in 0..40 {
        let mut world = World::new(seed, plan(1, 2), None);
        world.run_until(2990 + seed % 20, |_| false);
        if seed >= 20 {
            // The old master's engine gets the order to ask only after the election.
            world.shards.engines[0].busy_until = world.now + 500;
            world.run_until(world.now + 50, |_| false);
        }
        world.order(2, Command::Failover(Takeover::Forced));
        world.become_whole();
    }
}

#[test]
fn a_failover_ends_although_each_disk_takes_up_to_a_second() {
    for seed in 0..5 {
        let mut world = World::with_whole_sets(seed, plan(1, 2));
        world.hosts.iter_mut().for_each(|host| host.slow_disk_until = Ms::MAX);
        world.kill(0, true);
        assert!(world.outage(15_000).is_some(), "seed {seed}");
    }
}

#[test]
fn a_loss_is_accepted_on_a_master_only_after_a_record_has_replaced_it() {
    let mut world = World::with_whole_sets(14, plan(3, 1));
    assert!(!world.order(0, Command::Failover(Takeover::AcceptLoss)));
    world.net.routes.partition([0]);
    assert!(world.run_until(world.now + 3000, |world| world.bus(3).unwrap().serves_set()));
    world.kill(3, true);
    world.nodes[3].disk.suffer(Damage::NoProof);
    world.become_whole();
    assert_eq!(world.shards.losses, 1);
}

#[test]
fn a_replaced_master_that_hears_of_the_end_of_its_set_serves_no_slot_that_has_moved_on() {
    for seed in 0..10 {
        let sets = plan(2, 1).sets.map(|sets| Sets { toggles: true, ..sets });
        let mut world = World::with_whole_sets(seed, Plan { sets, ..plan(2, 1) });
        world.kill(0, true);
        assert!(world.outage(3000).is_some());
        world.run_until(world.now + 2000, |_| false);
        world.move_key(1, 2, 1);
        assert!(world.run_until(world.now + 3000, |world| world.is_routed_here(1, world.first_slot(1))));
        world.run_until(world.now + 500, |_| false);
        world.configure_set(2, 0);
        assert!(world.run_until(world.now + 3000, |world| !world.bus(2).unwrap().has_set()));
        world.start(0);
        world.shards.engines[0].reads_until = Ms::MAX;
        let serves = |world: &World| {
            let node = &world.nodes[0];
            node.is_master() && world.shards.engines[0].map.ok && !node.member().is_waiting()
        };
        assert!(!world.run_until(world.now + 3000, serves), "seed {seed}");
        world.become_whole();
    }
}

#[test]
fn a_replaced_master_that_accepts_a_loss_takes_no_slot_back_that_has_moved_on() {
    let mut world = World::with_whole_sets(15, plan(2, 1));
    let slot = world.first_slot(1);
    world.kill(0, true);
    assert!(world.outage(3000).is_some());
    world.run_until(world.now + 2000, |_| false);
    world.move_key(1, 2, 1);
    assert!(world.run_until(world.now + 3000, |world| world.is_routed_here(1, slot)));
    world.run_until(world.now + 500, |_| false);
    world.kill(2, true);
    world.start(0);
    world.run_until(world.now + 2000, |_| false);
    world.accept_loss_on(0);
    assert!(world.run_until(world.now + 3000, |world| world.shards.losses == 1));
    assert!(!world.newest_record(0).unwrap().slots.contains(slot));
    world.become_whole();
    assert!(world.is_routed_here(0, 0) && world.is_routed_here(1, slot));
}

#[test]
fn a_master_that_accepts_a_loss_in_a_migration_keeps_no_slot_for_which_it_was_outbid() {
    let mut world = World::with_whole_sets(16, plan(3, 1));
    let slot = world.first_slot(1);
    let lists_slot = |world: &World, host| {
        let bus = world.bus(host).unwrap();
        bus.members[bus.me].slots.contains(slot)
    };
    world.move_key(1, 0, 1);
    assert!(world.run_until(world.now + 3000, |world| lists_slot(world, 1)));
    for host in [0, 3] {
        world.kill(host, false);
        world.nodes[host].disk.suffer(Damage::Moved);
    }
    world.run_until(world.now + 500, |_| false);
    for host in [0, 3] {
        world.start(host);
    }
    world.run_until(world.now + 3000, |_| false);
    assert!(lists_slot(&world, 0) && lists_slot(&world, 1));
    // Keep the target from settling the migration meanwhile.
    world.net.routes.cut(0, 1);
    world.accept_loss_on(0);
    assert!(world.run_until(world.now + 3000, |world| world.shards.losses == 1));
    assert!(!world.newest_record(0).unwrap().slots.contains(slot));
    world.become_whole();
}

#[test]
fn a_migration_outlasts_a_slow_write_in_which_the_successor_of_its_source_claims_the_slots() {
    for seed in 0..10 {
        let mut world = World::with_whole_sets(seed, plan(3, 1));
        let slot = world.first_slot(1);
        let claims =
            |world: &World| world.bus(3).unwrap().disk.claims().any(|claim| claim.slots.contains(slot));
        world.move_key(1, 0, 1);
        // Keep the source from learning that the slots are taken, so that its record keeps them.
        let is_taking = |world: &World| {
            world.shards.engines[1]
                .jobs
                .migrations
                .jobs()
                .iter()
                .any(|job| matches!(job.phase, Phase::Taking(_)))
        };
        assert!(world.run_until(world.now + 3000, is_taking));
        world.kill(0, true);
        assert!(world.run_until(world.now + 500, |world| !claims(world)));
        // Only the write of `nodes.conf` that follows the election is slow.
        world.hosts[3].slow_disk_until = Ms::MAX;
        assert!(world.run_until(world.now + 20_000, claims));
        world.hosts[3].slow_disk_until = 0;
        let has_ended = |world: &World| world.shards.engines[1].jobs.migrations.jobs().is_empty();
        assert!(world.run_until(world.now + 10_000, has_ended));
        assert!(!claims(&world), "seed {seed}");
        world.become_whole();
    }
}

#[test]
fn a_replaced_target_that_hears_of_the_end_of_its_set_finishes_no_handover() {
    let sets = plan(3, 1).sets.map(|sets| Sets { toggles: true, ..sets });
    let mut world = World::with_whole_sets(17, Plan { sets, ..plan(3, 1) });
    let is_in = |world: &World, host: usize, phase: fn(Phase) -> bool| {
        world.shards.engines[host].jobs.migrations.jobs().iter().any(|job| phase(job.phase))
    };
    // The target gives all its slots away first, so no claim of its successor makes it a replica.
    for key in [2, 3] {
        world.move_key(key, 1, 0);
        world.run_until(world.now + 1000, |_| false);
    }
    let slot = world.first_slot(1);
    world.move_key(1, 0, 1);
    assert!(world.run_until(world.now + 3000, |world| is_in(world, 0, |phase| phase == Phase::Holding)));
    world.net.routes.cut(1, 4);
    assert!(
        world.run_until(world.now + 100, |world| is_in(world, 1, |phase| matches!(phase, Phase::Taking(_))))
    );
    world.net.routes.partition([1]);
    assert!(world.run_until(world.now + 5000, |world| world.bus(4).unwrap().serves_set()));
    world.configure_set(4, 0);
    assert!(world.run_until(world.now + 5000, |world| !is_in(world, 0, |_| true)));
    world.net.routes.heal_all();
    world.net.routes.cut(1, 0);
    let has_given_up =
        |world: &World| !is_in(world, 1, |phase| matches!(phase, Phase::Taking(_) | Phase::Serving));
    assert!(world.run_until(world.now + 6000, has_given_up));
    assert!(!world.run_until(world.now + 6000, |world| world.is_routed_here(1, slot)));
    world.become_whole();
}

#[test]
fn a_replaced_target_that_restarts_takes_no_slot_back_that_its_successor_has_passed_on() {
    for (had_sets, is_drained, is_cut) in (0..8).map(|bits| (bits & 1 > 0, bits & 2 > 0, bits & 4 > 0)) {
        let settings = Settings { target: had_sets.into(), ..Settings::default() };
        let sets = plan(3, 1).sets.map(|sets| Sets { toggles: true, durable: 1.0, settings, ..sets });
        let mut world = World::with_whole_sets(19, Plan { sets, ..plan(3, 1) });
        let slot = world.first_slot(1);
        let serves = |host: usize| move |world: &World| world.is_routed_here(host, slot);
        world.run_until(world.now + 3000, |_| false);
        world.move_key(1, 0, 1);
        // The target dies with the slots in its `nodes.conf`, and the migration's record still in its data.
        assert!(
            world.run_until(world.now + 3000, |world| {
                world.bus(1).unwrap().disk.told().slots.contains(slot)
            })
        );
        world.kill(1, true);
        assert!(world.run_until(world.now + 10_000, serves(4)));
        world.run_until(world.now + 3000, |_| false);
        world.move_key(1, 4, 2);
        assert!(world.run_until(world.now + 3000, serves(2)));
        world.run_until(world.now + 500, |_| false);
        for key in (2..4).filter(|_| is_drained) {
            world.move_key(key, 4, 0);
            world.run_until(world.now + 1000, |_| false);
        }
        world.configure_set(4, 0);
        assert!(world.run_until(world.now + 3000, |world| !world.bus(4).unwrap().has_set()));
        if is_cut {
            world.net.routes.cut(1, 2);
            world.net.routes.cut(2, 1);
        }
        world.start(1);
        world.run_until(world.now + 6000, |_| false);
        let case = format!("sets: {had_sets}, drained: {is_drained}, cut: {is_cut}");
        assert!(!serves(1)(&world), "{case}: {:?}", world.checks.broken);
        world.become_whole();
        assert!(serves(2)(&world), "{case}");
    }
}

#[test]
fn no_loss_is_accepted_while_a_replica_of_the_set_loads_its_files() {
    let mut world = World::with_whole_sets(18, plan(1, 2));
    let member = world.member_of_first_shard();
    let spare = 3 - member;
    for host in [0, member] {
        world.kill(host, false);
    }
    world.nodes[member].disk.suffer(Damage::NoProof);
    world.start(member);
    for (loads, why) in [(true, "is loading its files"), (false, "no member of the set")] {
        world.ask(member, |bus, now| bus.set_loading(now, loads));
        world.run_until(world.now + 3000, |_| false);
        assert!(world.says(spare, "why").contains(why), "{}", world.says(spare, "why"));
        assert_eq!(world.order(spare, Command::Failover(Takeover::AcceptLoss)), !loads);
    }
}

#[test]
fn a_master_that_has_lost_all_trace_of_its_set_serves_nothing_once_it_hears_of_it() {
    let sets = plan(1, 2).sets.map(|sets| Sets { durable: 1.0, ..sets });
    let mut world = World::with_whole_sets(19, Plan { sets, ..plan(1, 2) });
    for host in [world.member_of_first_shard(), 0] {
        world.kill(host, true);
    }
    world.nodes[0].disk.suffer(Damage::NoMemory);
    (world.nodes[0].config.insync, world.hosts[0].records) = Default::default();
    world.start(0);
    world.run_until(world.now + 1000, |_| false);
    assert!(world.nodes[0].member().is_waiting());
    world.become_whole();
}

#[test]
fn a_first_record_and_a_migration_do_not_wait_for_each_other() {
    for delay in [0, 2, 5, 10, 20, 50, 100] {
        let mut world = World::with_whole_sets(delay, plan(2, 1));
        world.configure_set(1, 0);
        assert!(world.run_until(world.now + 3000, |world| !world.nodes[1].member().is_on()));
        world.configure_set(1, 1);
        world.run_until(world.now + delay, |_| false);
        world.migrate(0);
        assert!(world.run_until(world.now + 5000, |world| world.nodes[1].member().is_serving()), "{delay}");
        world.become_whole();
    }
}

#[test]
fn a_replica_learns_nothing_of_the_set_of_a_stranger_at_its_masters_address() {
    let mut world = World::with_whole_sets(1, plan(3, 1));
    world.configure_set(0, 0);
    assert!(world.run_until(world.now + 3000, |world| !world.nodes[3].member().is_on()));
    // The replica stays one, and finds the master of another shard where its own was.
    world.net.routes.cut(2, 3);
    world.net.routes.cut(4, 3);
    [0, 1].into_iter().for_each(|host| world.kill(host, true));
    world.plan.swaps.push((0, 1));
    world.start(1);
    let is_refused = |world: &World| world.nodes[3].repl.hold() == Some(Hold::Stranger);
    assert!(world.run_until(world.now + 3000, is_refused));
    assert!(!world.nodes[3].member().is_on());
    world.become_whole();
}

#[test]
fn a_master_that_forgot_begins_no_set_that_would_keep_its_replica_from_taking_over() {
    // The master gets its directive after the replica has held back, or just before.
    for is_early in [false, true] {
        let sets = plan(3, 1).sets.map(|sets| Sets { settings: Settings::default(), toggles: true, ..sets });
        let mut world = World::with_whole_sets(1, Plan { sets, ..plan(3, 1) });
        world.run_until(world.now + 2000, |_| false);
        let had = world.nodes[3].data.clone();
        [1, 2].into_iter().for_each(|voter| world.net.routes.cut(voter, 3));
        world.lose_data(0, None);
        world.start(0);
        if !is_early {
            assert!(world.run_until(world.now + 3000, |world| world.nodes[3].repl.hold().is_some()));
        }
        world.configure_set(0, 1);
        world.run_until(world.now + 5000, |_| false);
        world.net.routes.heal_all();
        assert!(world.run_until(world.now + 15_000, |world| world.nodes[3].is_master()), "{is_early}");
        assert!(!had.is_empty() && had.changes_beyond(&world.nodes[3].data) == 0);
    }
}

#[test]
fn a_promoted_master_whose_port_is_blocked_is_replaced_too() {
    let mut world = World::with_whole_sets(1, plan(3, 1));
    world.kill(0, true);
    assert!(world.outage(3000).is_some());
    world.become_whole();
    world.block_port(3, 20_000);
    assert!(world.outage(10_000).is_some());
}

#[test]
fn a_source_whose_file_takes_nothing_hands_no_slots_over() {
    for durable in [0.0, 1.0] {
        let sets = plan(2, 1).sets.map(|sets| Sets { with_file: 1.0, durable, ..sets });
        let mut world = World::with_whole_sets(1, Plan { sets, ..plan(2, 1) });
        world.fall_ill(0, Kind::FileFails, 2000);
        world.move_key(1, 0, 1);
        world.run_until(world.now + 200, |_| false);
        assert!(!world.shards.has_handed_over, "{durable}");
        world.become_whole();
    }
}
