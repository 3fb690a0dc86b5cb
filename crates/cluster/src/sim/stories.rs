//! Test scenarios with one event each: how the cluster reacts, and how soon.

use redoubt_wire::slot_set::SlotSet;

use super::World;
use super::host::Host;
use super::plan::{Plan, ip};
use super::returns::Files;
use crate::id::NodeId;
use crate::nodes_conf::NodesConf;
use crate::{Command, Done, Ms, SlotChange, Takeover};

const TIMEOUT: Ms = 1000;

impl World {
    /// A healthy cluster without faults.
    pub(super) fn peaceful(seed: u64, plan: Plan) -> World {
        let mut world = World::new(seed, plan, None);
        world.settle(10_000);
        world
    }

    /// Waits until all nodes agree. Returns how long it took.
    pub(super) fn settle(&mut self, within: Ms) -> Ms {
        let from = self.now;
        while let Err(missing) = self.agreement() {
            assert!(self.checks.broken.is_none(), "{:?}", self.checks.broken);
            assert!(self.now < from + within, "no agreement after {within} ms: {missing}");
            self.run_until(self.now + 10, |_| false);
        }
        self.now - from
    }

    pub(super) fn id(&self, host: usize) -> NodeId {
        self.hosts[host].machine.as_ref().unwrap().id()
    }

    pub(super) fn do_well(&mut self, host: usize, command: Command) {
        assert_eq!(self.command(host, command), Ok(Done::Ok));
    }

    /// Waits until one of the hosts accepts writes for a slot. Returns how long it took.
    fn until_served(&mut self, slot: u16, within: Ms) -> Ms {
        let from = self.now;
        let served = self.run_until(from + within, |world| world.hosts.iter().any(|host| host.serves(slot)));
        assert!(served, "slot {slot} is not served after {within} ms");
        self.now - from
    }

    pub(super) fn server(&self, slot: u16) -> Option<usize> {
        self.hosts.iter().position(|host: &Host| host.serves(slot))
    }
}

#[test]
fn a_killed_master_is_replaced_when_the_timeout_is_over() {
    for seed in 0..6 {
        let mut world = World::peaceful(seed, Plan::small(3, 1 + seed as usize % 2));
        world.kill(0, seed < 3);
        // After a power loss the peers do not see the connections close; only the next PING reveals the failure.
        let took = world.until_served(0, TIMEOUT + if seed < 3 { 30 } else { 30 + TIMEOUT / 10 });
        assert!(took >= TIMEOUT - 5, "a shorter silence is no failure: {took} ms");
        world.start(0);
        world.settle(5000);
        assert_ne!(world.server(0), Some(0), "the old master follows its successor");
    }
}

#[test]
fn two_of_six_masters_that_die_together_are_both_replaced_soon() {
    for seed in 0..6 {
        let mut world = World::peaceful(seed, Plan::small(6, 1));
        let samples = world.plan.samples();
        world.kill(1, true);
        world.kill(4, true);
        let first = world.until_served(samples[1], TIMEOUT + 200);
        world.until_served(samples[4], TIMEOUT + 200 - first.min(TIMEOUT));
    }
}

#[test]
fn a_master_that_stands_still_is_replaced_and_follows_when_it_goes_on() {
    let mut world = World::peaceful(1, Plan::small(3, 1));
    world.hosts[0].stopped_until = world.now + 3 * TIMEOUT;
    let others = |world: &World| world.hosts[1..].iter().any(|host| host.serves(0));
    assert!(world.run_until(world.now + TIMEOUT + 150, others));
    // The old master must not serve even briefly when its process resumes; `checks` verifies that too.
    let woke = world.hosts[0].stopped_until;
    world.run_until(woke + 1, |_| false);
    assert!(!world.hosts[0].serves(0));
    world.settle(5000);
}

#[test]
fn the_minority_takes_no_writes() {
    let mut world = World::peaceful(2, Plan::small(3, 1));
    for host in 1..6 {
        world.net.routes.cut(0, host);
        world.net.routes.cut(host, 0);
    }
    let cut = world.now;
    world.run_until(cut + TIMEOUT, |world| !world.hosts[0].serves(0));
    assert!(!world.hosts[0].serves(0), "it stops before the others have replaced it");
    world.until_served(0, cut + TIMEOUT + TIMEOUT / 10 + 50 - world.now);
    world.net.routes.heal_all();
    world.settle(5000);
    assert_ne!(world.server(0), Some(0));
}

#[test]
fn a_node_that_was_cut_off_serves_again_although_it_had_suspected_nobody_yet() {
    let mut world = World::peaceful(2, Plan { node_timeout_ms: 15_000, ..Plan::small(3, 1) });
    world.net.routes.partition([3]);
    let is_down = |world: &World| world.hosts[3].map.as_ref().is_some_and(|map| !map.ok);
    assert!(world.run_until(world.now + 15_000, is_down));
    world.net.heal();
    world.settle(2000);
}

#[test]
fn a_cluster_is_formed_by_hand() {
    let mut world = World::new(3, Plan { fresh: true, ..Plan::small(3, 1) }, None);
    for (host, file) in Plan::small(3, 1).files().iter().enumerate().take(3) {
        let conf = NodesConf::parse(file, false).unwrap();
        world.do_well(host, Command::AddSlots(conf.myself().unwrap().slots.clone()));
        world.do_well(host, Command::SetConfigEpoch(host as u64 + 1));
    }
    for host in 1..6 {
        let meet = Command::Meet { ip: ip(0).into(), port: 7000, bus_port: None };
        world.do_well(host, meet);
    }
    let all_known = |world: &World| {
        world.hosts.iter().all(|host| {
            let view = host.machine.as_ref().unwrap().view();
            view.nodes.len() == 6 && view.nodes.iter().all(|node| node.up)
        })
    };
    let from = world.now;
    assert!(world.run_until(from + 5000, all_known), "{:?}", world.agreement());
    println!("joined after {} ms", world.now - from);
    for host in 3..6 {
        let master = world.id(host - 3);
        world.do_well(host, Command::Replicate { master, holds_keys: false });
    }
    world.settle(5000);
}

#[test]
fn a_failover_by_hand_loses_no_write_and_takes_no_time() {
    let mut world = World::peaceful(4, Plan::small(3, 1));
    world.do_well(3, Command::Failover(Takeover::Agreed));
    assert!(world.run_until(world.now + 1000, |world| world.hosts[0].held), "the master holds writes back");
    let (held, data) = (world.now, world.nodes[0].data.clone());
    assert!(world.run_until(held + 1000, |world| world.hosts[3].serves(0)));
    assert_eq!(data.changes_beyond(&world.nodes[3].data), 0, "it had applied all that the master had taken");
    assert!(world.now - held < 200, "writes were held for {} ms", world.now - held);
    world.settle(1000);
    assert!(!world.hosts[0].held);
}

#[test]
fn a_failover_by_hand_asks_again_in_time_when_voters_have_just_started() {
    let mut world = World::peaceful(4, Plan { node_timeout_ms: 15_000, ..Plan::small(3, 1) });
    for voter in [1, 2] {
        world.kill(voter, false);
        world.start(voter);
    }
    world.run_until(world.now + 300, |_| false);
    world.do_well(3, Command::Failover(Takeover::Agreed));
    assert!(world.run_until(world.now + 4500, |world| world.hosts[3].serves(0)));
}

#[test]
fn a_master_that_was_elected_right_after_its_start_votes_at_once() {
    let mut world = World::peaceful(4, Plan { node_timeout_ms: 15_000, ..Plan::small(3, 1) });
    let samples = world.plan.samples();
    for replica in [4, 5] {
        world.kill(replica, false);
        world.start(replica);
    }
    for (replica, shard) in [(4, 1), (5, 2), (3, 0)] {
        world.run_until(world.now + 200, |_| false);
        world.do_well(replica, Command::Failover(Takeover::Forced));
        assert!(world.run_until(world.now + 200, |world| world.hosts[replica].serves(samples[shard])));
    }
}

#[test]
fn a_failover_by_hand_that_cannot_end_lets_the_clients_go_on() {
    let mut world = World::peaceful(5, Plan::small(3, 1));
    world.do_well(3, Command::Failover(Takeover::Agreed));
    assert!(world.run_until(world.now + 1000, |world| world.hosts[0].held));
    world.kill(3, true);
    assert!(world.run_until(world.now + 5100, |world| world.hosts[0].serves(0)), "held for ever");
}

#[test]
fn takeover_and_force_need_no_master() {
    let mut world = World::peaceful(6, Plan::small(3, 1));
    world.do_well(4, Command::Failover(Takeover::Forced));
    let slot = world.plan.samples()[1];
    assert!(world.run_until(world.now + 50, |world| world.hosts[4].serves(slot)));
    world.settle(2000);
    // Two of three masters are down, so no replica can be elected, but an operator can choose a successor.
    world.kill(0, true);
    world.kill(4, true);
    world.run_until(world.now + 3 * TIMEOUT, |_| false);
    assert_eq!(world.server(0), None);
    world.do_well(3, Command::Failover(Takeover::Alone));
    world.do_well(1, Command::Failover(Takeover::Alone));
    world.until_served(0, 3 * TIMEOUT);
}

#[test]
fn slots_change_hands_by_setslot() {
    let mut world = World::peaceful(7, Plan::small(3, 1));
    let (from, to) = (world.id(0), world.id(1));
    let set = |world: &mut World, host, change| world.do_well(host, Command::SetSlot { slot: 0, change });
    set(&mut world, 1, SlotChange::Importing(from));
    set(&mut world, 0, SlotChange::Migrating(to));
    let map = world.hosts[0].map.clone().unwrap();
    assert_eq!(map.migrating_to(0).unwrap().id, to);
    assert_eq!(world.hosts[1].map.as_ref().unwrap().importing_from(0).unwrap().id, from);
    let owner = SlotChange::Node { owner: to, holds_keys: false };
    set(&mut world, 1, owner);
    set(&mut world, 0, owner);
    world.settle(1000);
    assert_eq!(world.server(0), Some(1));
    assert_eq!(world.server(1), Some(0));
}

#[test]
fn who_gives_its_last_slot_away_becomes_a_replica() {
    let mut world = World::peaceful(8, Plan::small(3, 1));
    let to = world.id(1);
    let slots: Vec<u16> = (0..world.plan.samples()[1]).collect();
    for host in [1, 0] {
        for &slot in &slots {
            let change = SlotChange::Node { owner: to, holds_keys: false };
            world.do_well(host, Command::SetSlot { slot, change });
        }
    }
    assert!(matches!(world.command(1, Command::BumpEpoch), Ok(Done::Epoch { bumped: true, .. })));
    world.settle(3000);
    assert_eq!(world.hosts[0].following, Some(to));
    assert_eq!(world.hosts[3].following, Some(to), "its replica goes along");
}

#[test]
fn a_forgotten_node_is_forgotten_by_all_and_stays_away() {
    let mut world = World::peaceful(9, Plan::small(3, 1));
    let gone = world.id(5);
    world.kill(5, true);
    world.do_well(0, Command::Forget(gone));
    let forgotten = |world: &World| {
        let knows =
            |host: &Host| host.machine.as_ref().is_some_and(|m| m.view().nodes.iter().any(|n| n.id == gone));
        !world.hosts.iter().any(knows)
    };
    assert!(world.run_until(world.now + 2 * TIMEOUT, forgotten));
    let until = world.now + 10_000;
    assert!(!world.run_until(until, |world| !forgotten(world)), "somebody took it up again");
}

#[test]
fn a_spare_replica_moves_to_the_master_that_has_none() {
    let mut world = World::peaceful(10, Plan::small(3, 2));
    world.kill(3, true);
    world.kill(6, true);
    let orphan = world.id(0);
    let moved = |world: &World| {
        world.hosts.iter().any(|host| host.machine.is_some() && host.following == Some(orphan))
    };
    assert!(world.run_until(world.now + 10_000, moved));
    world.run_until(world.now + 3000, |_| false);
    assert_eq!(
        world.hosts.iter().filter(|host| host.following == Some(orphan)).count(),
        3,
        "one moved, two are dead"
    );
}

#[test]
fn masters_with_one_epoch_end_up_with_different_ones() {
    let mut world = World::new(11, Plan { fresh: true, ..Plan::small(4, 0) }, None);
    for host in 0..4u16 {
        let slots: SlotSet = (host * 4096..(host + 1) * 4096).collect();
        world.do_well(host.into(), Command::AddSlots(slots));
        if host > 0 {
            let meet = Command::Meet { ip: ip(0).into(), port: 7000, bus_port: Some(17000) };
            world.do_well(host.into(), meet);
        }
    }
    world.settle(10_000);
}

#[test]
fn a_whole_cluster_comes_back_from_its_files() {
    let mut world = World::peaceful(12, Plan::small(3, 1));
    for host in 0..6 {
        world.kill(host, false);
    }
    world.run_until(world.now + 5000, |_| false);
    for host in 0..6 {
        world.start(host);
    }
    assert!(world.settle(5000) <= 3000);
}

/// A master without replicas that was replaced is no longer an orphan, and above all must not migrate to itself.
#[test]
fn nobody_migrates_to_a_master_that_has_become_a_replica() {
    let mut world = World::peaceful(13, Plan::small(3, 2));
    world.kill(3, true);
    world.kill(6, true);
    world.run_until(world.now + 3 * TIMEOUT, |_| false);
    let slots = world.plan.samples();
    let to = world.id(1);
    for host in [1, 0] {
        for slot in 0..slots[1] {
            let change = SlotChange::Node { owner: to, holds_keys: false };
            world.do_well(host, Command::SetSlot { slot, change });
        }
    }
    assert_eq!(world.hosts[0].following, Some(to));
    world.run_until(world.now + 10_000, |_| false);
    world.start(3);
    world.start(6);
    world.settle(10_000);
}

#[test]
fn the_priority_decides_between_replicas_with_the_same_data() {
    let rising = Plan { tune: |host, config| config.replica_priority = host as u32, ..Plan::small(3, 2) };
    let falling =
        Plan { tune: |host, config| config.replica_priority = 100 - host as u32, ..Plan::small(3, 2) };
    for (plan, lagging, winner) in [(rising.clone(), None, 3), (falling, None, 6), (rising, Some(3), 6)] {
        let mut world = World::peaceful(1, plan);
        if let Some(replica) = lagging {
            world.net.routes.cut(0, replica);
        }
        world.run_until(world.now + 400, |_| false);
        world.kill(0, true);
        world.until_served(0, TIMEOUT + 100);
        assert_eq!(world.server(0), Some(winner));
    }
}

/// Restarts the first master at once, in the state that `change` leaves. One of its replicas must then serve all its
/// keys.
fn a_replica_saves_the_keys(plan: Plan, change: fn(&mut World)) {
    let mut world = World::peaceful(1, plan);
    world.run_until(world.now + 1000, |_| false);
    let had = world.nodes[3].data.clone();
    assert!(!had.is_empty());
    change(&mut world);
    world.start(0);
    let replaced = |world: &World| world.server(0).is_some_and(|host| host != 0);
    assert!(world.run_until(world.now + 2 * TIMEOUT, replaced), "{:?}", world.checks.broken);
    assert_eq!(had.changes_beyond(&world.nodes[world.server(0).unwrap()].data), 0);
    world.unmask();
    world.settle(10_000);
}

#[test]
fn a_master_that_returns_with_an_empty_folder_fails_and_its_replica_takes_over_with_all_keys() {
    a_replica_saves_the_keys(Plan::small(3, 1), |world| world.pose(0, Files::default()));
}

#[test]
fn a_master_that_restarts_empty_is_replaced_although_it_never_failed() {
    // When every second node is a classic Redis node, that includes the restarted master, a voter, and a sibling that
    // copies that master.
    for (replicas, classic) in [(1, 0), (2, 0), (2, 2)] {
        let plan = Plan { classic, ..Plan::small(3, replicas) };
        a_replica_saves_the_keys(plan, |world| world.lose_data(0, None));
    }
}

#[test]
fn a_heartbeat_for_the_former_owner_of_an_address_closes_no_open_slot() {
    let mut world = World::new(1, Plan { returns: true, ..Plan::small(3, 1) }, None);
    world.prepare_returns();
    world.run_until(world.now + 1000, |_| false);
    let imports = |world: &World| world.hosts[4].file.contains("-<-");
    assert!(imports(&world));
    // The importing master's replica gets the address of another shard's. The master calls that, and is not called back.
    for host in [4, 5] {
        world.kill(host, true);
    }
    world.plan.swaps.push((4, 5));
    world.run_until(world.now + 50, |_| false);
    world.start(4);
    assert!(!world.run_until(world.now + 3000, |world| !imports(world)));
}

#[test]
fn a_classic_node_finds_a_member_again_after_a_stranger_at_its_address_has_lost_power() {
    let mut world = World::peaceful(1, Plan { classic: 2, ..Plan::small(3, 1) });
    world.pose(3, Files::default());
    world.start(3);
    world.run_until(world.now + 3 * TIMEOUT, |_| false);
    world.kill(3, false);
    world.unmask();
    world.settle(5 * TIMEOUT);
}
