//! Stories of shards that heal by themselves: after a crash, on a sick host, behind a firewall, and after a power cut.

use redoubt_history::Cause;
use redoubt_simkit::time::MS;
use redoubt_simnode::{Chain, Damage, Disk, Node};

use super::Sets;
use super::stories::plan;
use crate::sim::World;
use crate::sim::plan::Plan;
use crate::sim::sickness::{FOR_EVER, KINDS, Kind};
use crate::{Command, Ms, Takeover};

/// A cluster whose nodes go by refusals, and whose node timeout no story waits for.
fn hasty(masters: usize, replicas: usize) -> Plan {
    Plan { node_timeout_ms: 15_000, down_on_refused_ms: 50, ..plan(masters, replicas) }
}

pub(super) fn with_files(masters: usize, replicas: usize, recovers: bool) -> Plan {
    let plan = plan(masters, replicas);
    Plan { sets: plan.sets.map(|sets| Sets { with_file: 1.0, recovers, ..sets }), ..plan }
}

impl World {
    /// A cluster that has served for some seconds.
    pub(super) fn in_service(seed: u64, plan: Plan) -> World {
        let mut world = World::with_whole_sets(seed, plan);
        world.wait(3000);
        world
    }

    pub(super) fn wait(&mut self, ms: Ms) {
        self.run_until(self.now + ms, |_| false);
        assert_eq!(self.checks.broken, None);
    }

    /// Like [`World::outage`], for clients that try again every millisecond.
    pub(super) fn exact_outage(&mut self, limit: Ms) -> Option<Ms> {
        for host in (0..self.hosts.len()).step_by(self.plan.masters) {
            (0..limit).for_each(|delay| self.tell_engine(host, delay, super::Event::Command));
        }
        self.outage(limit)
    }

    fn causes(&self) -> Vec<Cause> {
        self.history.iter().filter_map(|failover| failover.cause).collect()
    }

    /// Cuts the power of all hosts. The files of the `fullest` have everything, and the others lack the last two seconds.
    fn lose_power_with(&mut self, fullest: &[usize]) {
        let older = Vec::from_iter(self.nodes.iter().map(Node::point));
        self.wait(2000);
        let are_equal = |world: &World| {
            fullest.iter().all(|host| world.nodes[*host].data == world.nodes[fullest[0]].data)
        };
        assert!(self.run_until(self.now + 1000, are_equal));
        for (host, older) in older.into_iter().enumerate() {
            self.nodes[host].save();
            self.kill(host, false);
            if !fullest.contains(&host) {
                self.nodes[host].disk.suffer(Damage::Silent(older));
            }
        }
    }
}

#[test]
fn writes_resume_within_150_ms_after_a_master_or_its_replica_is_killed() {
    for (seed, (masters, replicas)) in [(1, 2), (3, 1), (3, 2)].into_iter().enumerate() {
        for kills_master in [true, false] {
            let mut world = World::in_service(seed as u64, hasty(masters, replicas));
            let victim = if kills_master { 0 } else { world.member_of_first_shard() };
            world.kill(victim, true);
            assert!(world.exact_outage(150).is_some(), "seed {seed}, host {victim}");
        }
    }
}

#[test]
fn a_spare_replaces_a_replica_that_hangs_within_400_ms() {
    let mut world = World::in_service(1, hasty(1, 2));
    let member = world.member_of_first_shard();
    world.hosts[member].stopped_until = world.now + FOR_EVER;
    assert!(world.exact_outage(400).is_some());
}

#[test]
fn a_sick_master_is_replaced_long_before_the_node_timeout() {
    for (masters, replicas) in [(1, 2), (3, 1)] {
        for kind in KINDS {
            let mut world = World::in_service(2, hasty(masters, replicas));
            world.fall_ill(0, kind, FOR_EVER);
            assert!(world.outage(1200).is_some(), "{masters} shards, {kind:?}");
            assert_eq!(world.causes(), [Cause::Sick]);
            assert!(world.history.iter().any(|failover| failover.was_in_sync));
        }
    }
}

#[test]
fn a_sick_master_that_is_alone_passes_its_data_on_and_hands_over() {
    let mut world = World::in_service(3, plan(3, 1));
    world.kill(3, true);
    world.wait(3000);
    world.fall_ill(0, Kind::DiskFull, FOR_EVER);
    world.wait(3000);
    world.start(3);
    assert!(world.outage(3000).is_some());
}

#[test]
fn no_master_moves_while_every_disk_is_full() {
    let mut world = World::in_service(4, plan(3, 1));
    (0..6).for_each(|host| world.fall_ill(host, Kind::FileFails, 15_000));
    world.wait(15_000);
    assert!(world.outage(1000).is_some());
    assert_eq!(world.causes(), []);
}

#[test]
fn a_seat_whose_disk_hangs_or_is_full_holds_no_change_up() {
    for kind in KINDS {
        let mut world = World::in_service(5, hasty(3, 1));
        let seats = world.says(0, "seats");
        let sick = [1, 2, 4, 5].into_iter().find(|host| seats.contains(world.id(*host).as_str())).unwrap();
        world.fall_ill(sick, kind, FOR_EVER);
        world.kill(0, true);
        assert!(world.exact_outage(150).is_some(), "{kind:?}");
    }
}

#[test]
fn a_master_whose_port_is_blocked_keeps_its_replica_and_is_replaced_by_it() {
    for (masters, replicas) in [(1, 2), (3, 1)] {
        let mut world = World::in_service(6, hasty(masters, replicas));
        let member = world.member_of_first_shard();
        world.block_port(0, FOR_EVER);
        assert!(world.outage(3000).is_some(), "{masters} shards");
        assert_eq!(world.master_of(0), Some(member));
    }
}

#[test]
fn a_master_that_was_cut_off_when_it_asked_about_its_port_asks_again() {
    let mut world = World::in_service(6, plan(1, 2));
    let member = world.member_of_first_shard();
    world.block_port(0, FOR_EVER);
    world.net.routes.partition([0]);
    world.run_until(world.now + world.plan.node_timeout_ms * 3 / 4, |_| false);
    world.net.heal();
    assert!(world.outage(5000).is_some());
    assert_eq!(world.master_of(member), Some(member));
}

#[test]
fn a_master_that_only_its_replica_cannot_reach_drops_that_and_stays() {
    let mut world = World::in_service(7, hasty(3, 1));
    world.net.routes.cut(3, 0);
    assert!(world.outage(1200).is_some());
    assert_eq!(world.causes(), []);
}

#[test]
fn the_seats_outlive_any_one_zone() {
    for (masters, replicas) in [(3, 2), (3, 1), (4, 1)] {
        let world = World::with_whole_sets(8, Plan { zones: 3, ..plan(masters, replicas) });
        assert!((0..masters).all(|shard| !world.depends_on_a_zone(&world.newest_record(shard).unwrap())));
    }
    let mut small_zones = plan(3, 1);
    small_zones.tune = |host, config| config.zone = ["a", "a", "a", "a", "b", "c"][host].into();
    let world = World::with_whole_sets(8, small_zones);
    let seats = world.says(0, "seats");
    assert_eq!(seats.split(' ').count(), 3);
    assert!([4, 5].into_iter().all(|host| seats.contains(world.id(host).as_str())));
}

#[test]
fn a_master_without_replicas_gets_a_spare_from_another_zone() {
    let tunes: [fn(usize, &mut crate::Config); 2] = [
        |host, config| config.zone = ["a", "b", "a"][host % 3].into(),
        |host, config| config.zone = ["a", "a", "b"][host % 3].into(),
    ];
    for (far_shard, tune) in [1, 2].into_iter().zip(tunes) {
        let mut world = World::in_service(8, Plan { tune, ..plan(3, 2) });
        [3, 6].into_iter().for_each(|host| world.kill(host, true));
        let newcomer =
            |world: &World| [4, 5, 7, 8].into_iter().find(|host| world.master_of(*host) == Some(0));
        assert!(world.run_until(world.now + 20_000, |world| newcomer(world).is_some()));
        assert_eq!(newcomer(&world).map(|host| host % 3), Some(far_shard));
    }
}

#[test]
fn slots_wait_until_their_target_has_the_zones_that_it_demands() {
    let mut world = World::in_service(8, Plan { zones: 1, ..plan(2, 1) });
    world.nodes[1].repl.feed.insync.set_zone("zone-0", 2);
    world.wait(500);
    world.move_key(0, 0, 1);
    let has_moved = |world: &World| world.is_routed_here(1, 0);
    assert!(!world.run_until(world.now + 500, has_moved) && world.is_routed_here(0, 0));
    world.nodes[3].repl.feed.insync.set_zone("far", 2);
    assert!(world.run_until(world.now + 3000, has_moved));
}

#[test]
fn after_a_power_cut_the_fullest_copy_goes_on_and_the_history_says_so() {
    for fullest in 0..3 {
        let mut world = World::in_service(9, with_files(1, 2, true));
        world.lose_power_with(&[fullest]);
        (0..3).for_each(|host| world.start(host));
        world.wait(3000);
        assert_eq!((world.master_of(0), world.causes()), (Some(fullest), vec![Cause::PowerCut]));
        assert!(world.history.iter().all(|failover| !failover.was_in_sync));
        assert!(world.outage(1000).is_some());
    }
}

#[test]
fn after_a_power_cut_a_spare_is_waited_for_a_while_and_a_member_for_ever() {
    for is_spare in [true, false] {
        let mut world = World::in_service(10, with_files(3, 2, true));
        let member = world.member_of_first_shard();
        let away = if is_spare { 9 - member } else { member };
        world.lose_power_with(&[away]);
        (0..9).filter(|host| *host != away).for_each(|host| world.start(host));
        world.wait(9000);
        assert_eq!(world.master_of(0).map(|host| world.bus(host).unwrap().serves_set()), Some(false));
        world.wait(20_000);
        assert_eq!(world.outage(1000).is_some(), is_spare, "{}", world.says(0, "why"));
        if !is_spare {
            assert!(world.says(0, "why").contains("service returns by itself"), "{}", world.says(0, "why"));
            world.start(away);
            assert!(world.outage(5000).is_some());
        }
    }
}

#[test]
fn nothing_is_decided_without_the_directive_or_for_a_member_that_returns_empty() {
    for recovers in [false, true] {
        let mut world = World::in_service(11, with_files(1, 2, recovers));
        let member = world.member_of_first_shard();
        world.lose_power_with(&[member]);
        if recovers {
            world.nodes[member].disk = Disk::default();
        }
        (0..3).for_each(|host| world.start(host));
        assert_eq!(world.outage(30_000), None);
    }
}

#[test]
fn a_loss_is_accepted_only_on_the_fullest_copy_and_is_on_record_although_the_master_stays() {
    let mut world = World::in_service(12, with_files(1, 2, false));
    world.lose_power_with(&[0]);
    (0..3).for_each(|host| world.start(host));
    world.wait(3000);
    let refusal = world.command(1, Command::Failover(Takeover::AcceptLoss)).unwrap_err();
    assert!(refusal.contains("has a fuller copy") && refusal.contains(world.id(0).as_str()), "{refusal}");
    world.accept_loss_on(0);
    world.wait(3000);
    let [failover] = &world.history[..] else { panic!("{:?}", world.history) };
    assert_eq!((failover.cause, &failover.from), (Some(Cause::AcceptLoss), &failover.to));
}

#[test]
fn after_a_power_cut_a_spare_is_waited_for_as_long_as_it_loads() {
    let mut world = World::in_service(13, with_files(1, 2, true));
    let spare = 3 - world.member_of_first_shard();
    world.lose_power_with(&[spare]);
    (0..3).for_each(|host| world.start(host));
    world.ask(spare, |bus, now| bus.set_loading(now, true));
    assert_eq!(world.outage(20_000), None);
    world.ask(spare, |bus, now| bus.set_loading(now, false));
    world.wait(3000);
    assert_eq!((world.master_of(0), world.causes()), (Some(spare), vec![Cause::PowerCut]));
}

#[test]
fn after_a_power_cut_nobody_waits_for_an_equal_copy_that_may_not_take_over() {
    for barred in [1, 2] {
        let mut world = World::in_service(14, with_files(1, 2, true));
        world.lose_power_with(&[1, 2]);
        (0..3).for_each(|host| world.start(host));
        world.ask(barred, |bus, now| {
            bus.configure(now, crate::Config { replica_no_failover: true, ..bus.config.clone() })
        });
        world.wait(3000);
        assert_eq!(world.master_of(0), Some(3 - barred));
    }
}

#[test]
fn after_a_power_cut_nobody_waits_for_an_equal_copy_on_a_sick_master() {
    let mut world = World::in_service(15, with_files(1, 2, true));
    world.lose_power_with(&[0, 1]);
    world.start(0);
    world.fall_ill(0, Kind::DiskFull, FOR_EVER);
    world.wait(200);
    (1..3).for_each(|host| world.start(host));
    assert!(world.outage(5000).is_some(), "{}", world.says(1, "why"));
}

#[test]
fn a_loss_that_is_accepted_without_a_majority_outranks_what_the_others_have_recorded_meanwhile() {
    let mut world = World::in_service(16, plan(1, 2));
    let member = world.member_of_first_shard();
    let spare = world.id(3 - member);
    [0, 3 - member].into_iter().for_each(|host| world.kill(host, false));
    world.wait(10_000);
    world.command(member, Command::Forget(spare)).unwrap();
    world.accept_loss_on(member);
    assert!(world.outage(5000).is_some());
    let epoch = world.nodes[member].member().status().epoch;
    assert!(epoch > redoubt_insync::record::EPOCHS_WITHOUT_MAJORITY, "{epoch}");
}

#[test]
fn a_killed_master_is_replaced_although_two_of_five_voters_have_full_disks() {
    let mut world = World::in_service(17, hasty(4, 1));
    let seats = world.says(0, "seats");
    let voters = Vec::from_iter((0..8).filter(|host| seats.contains(world.id(*host).as_str())));
    assert!(voters.iter().all(|host| host % 4 != 0), "{voters:?}");
    voters[..2].iter().for_each(|host| world.fall_ill(*host, Kind::DiskFull, FOR_EVER));
    world.kill(0, true);
    assert!(world.outage(1000).is_some());
}

#[test]
fn a_master_that_restarts_without_its_copy_is_replaced_although_only_a_spare_hears_of_it() {
    let mut world = World::in_service(18, plan(1, 2));
    let member = world.member_of_first_shard();
    world.net.routes.cut(0, member);
    world.net.routes.cut(member, 0);
    world.kill(0, false);
    world.nodes[0].disk.suffer(Damage::NoProof);
    world.start(0);
    assert!(world.outage(10_000).is_some(), "{}", world.says(member, "why"));
    assert_eq!(world.master_of(member), Some(member));
}

#[test]
fn a_master_that_restarts_but_cannot_serve_keeps_the_replica_that_can() {
    let troubles: [fn(&mut World); 3] = [
        |world| world.fall_ill(0, Kind::DiskFull, FOR_EVER),
        |world| {
            // No vote shows this fault, so the node has to know of it.
            world.fall_ill(0, Kind::FileFails, FOR_EVER);
            world.notice_illnesses();
        },
        |world| world.block_port(0, FOR_EVER),
    ];
    for (seed, trouble) in (19..).zip(troubles) {
        let mut world = World::in_service(seed, with_files(2, 1, true));
        world.net.routes.cut(0, 2);
        world.net.routes.cut(2, 0);
        world.kill(0, true);
        world.start(0);
        trouble(&mut world);
        assert!(world.outage(10_000).is_some(), "seed {seed}: {}", world.says(2, "why"));
        assert_eq!(world.master_of(2), Some(2));
    }
}

#[test]
fn a_master_that_restarts_within_reach_of_too_few_voters_asks_them_to_replace_it() {
    let mut world = World::in_service(21, with_files(4, 1, true));
    let seats = world.says(0, "seats");
    let voters = Vec::from_iter((0..8).filter(|host| seats.contains(world.id(*host).as_str())));
    // Two voters and two masters still hear it, so neither the others of the five nor the bus can call it gone.
    let hearers = Vec::from_iter(voters.iter().copied().filter(|host| *host < 4).take(2));
    let lost = voters.into_iter().find(|host| *host > 4).unwrap();
    for other in (1..8).filter(|other| !hearers.contains(other)) {
        world.net.routes.cut(0, other);
        world.net.routes.cut(other, 0);
    }
    [0, lost].into_iter().for_each(|host| world.kill(host, true));
    world.start(0);
    assert!(world.outage(10_000).is_some(), "{}", world.says(0, "why"));
}

#[test]
fn replicas_that_have_swapped_addresses_find_each_other_in_time_for_a_failover() {
    for seed in 22..28 {
        let mut world = World::in_service(seed, with_files(1, 2, true));
        (1..3).for_each(|host| world.kill(host, true));
        world.plan.swaps.push((1, 2));
        (1..3).for_each(|host| world.start(host));
        world.wait(300);
        world.kill(0, true);
        assert!(world.outage(5000).is_some(), "seed {seed}: {}", world.says(1, "why"));
    }
}

#[test]
fn a_restarted_master_answers_at_once_unless_it_has_yet_to_outlast_its_predecessor() {
    let mut world = World::in_service(28, Plan { node_timeout_ms: 3000, ..with_files(3, 1, true) });
    world.kill(0, true);
    assert!(world.outage(4000).is_some());
    let restart = |world: &mut World| {
        world.kill(3, true);
        world.start(3);
        world.outage(3000).unwrap()
    };
    assert!(restart(&mut world) > 1900);
    world.wait(500);
    for _ in 0..2 {
        assert!(restart(&mut world) < 300);
    }
}

#[test]
fn a_member_that_is_ahead_of_its_restarted_master_takes_over_at_once_also_after_a_kill_of_all() {
    for (masters, replicas, kills_all) in [(1, 2, false), (1, 2, true), (3, 1, false), (3, 1, true)] {
        let mut world =
            World::in_service(29, Plan { node_timeout_ms: 3000, ..with_files(masters, replicas, true) });
        let (member, older) = (world.member_of_first_shard(), world.nodes[0].point());
        world.wait(1000);
        let victims = if kills_all { world.hosts.len() } else { 1 };
        (0..victims).for_each(|host| world.kill(host, true));
        world.nodes[0].disk.suffer(Damage::Silent(older));
        (0..victims).for_each(|host| world.start(host));
        assert!(world.outage(500).is_some(), "{masters} shards: {}", world.says(0, "why"));
        assert_eq!((world.master_of(member), world.causes()), (Some(member), vec![Cause::Restarted]));
        world.become_whole();
    }
}

#[test]
fn a_restarted_master_goes_on_if_the_member_that_is_ahead_does_not() {
    let mut world = World::in_service(30, with_files(3, 1, true));
    // The member gets a change of which no client is told, and the master's disk loses it.
    let older = world.nodes[0].point();
    world.nodes[0].change(world.now * MS, |data| data.set(1, Chain::default().grown()));
    world.settle_engine(0);
    world.kill(0, true);
    world.nodes[0].disk.suffer(Damage::Silent(older));
    world.hosts[3].bad_disk_until = FOR_EVER;
    world.start(0);
    world.wait(3000);
    assert!(world.says(0, "why").contains("is to take over"), "{}", world.says(0, "why"));
    assert!(world.outage(12_000).is_some(), "{}", world.says(0, "why"));
    assert_eq!(world.master_of(0), Some(0));
}

#[test]
fn a_member_that_shuts_down_does_not_replace_its_stalled_master() {
    let mut world = World::in_service(31, plan(3, 1));
    world.ask(3, |bus, now| bus.set_shutting_down(now, true));
    world.hosts[0].stopped_until = world.now + FOR_EVER;
    assert_eq!(world.outage(5000), None);
    world.ask(3, |bus, now| bus.set_shutting_down(now, false));
    assert!(world.outage(1000).is_some());
}

#[test]
fn a_master_whose_host_boots_long_before_the_others_still_gives_way_to_the_member_that_is_ahead() {
    let mut world = World::in_service(32, with_files(1, 2, true));
    let (member, older) = (world.member_of_first_shard(), world.nodes[0].point());
    world.wait(1000);
    (0..3).for_each(|host| world.kill(host, true));
    world.nodes[0].disk.suffer(Damage::Silent(older));
    world.start(0);
    world.wait(20_000);
    world.start(3 - member);
    world.wait(200);
    world.start(member);
    assert!(world.outage(3000).is_some(), "{}", world.says(0, "why"));
    assert_eq!(world.master_of(member), Some(member));
}
