//! Stories of hosts that reboot, and whose disks have lost acknowledged writes without a sign.

use redoubt_insync::replace::{Master, Overlap, Own, Verdict, decide};
use redoubt_insync::{Mistake, Settings};
use redoubt_simnode::Damage;

use super::Sets;
use super::stories::plan;
use crate::sim::World;
use crate::sim::plan::Plan;

/// The hosts of the first shard.
#[derive(Clone, Copy)]
struct Shard {
    master: usize,
    member: usize,
    spare: usize,
}

/// Three shards whose nodes sync each write.
fn durable(mistake: Option<Mistake>) -> (World, Shard) {
    let plan = plan(3, 2);
    let sets = plan.sets.map(|sets| Sets { durable: 1.0, mistake, ..sets });
    let world = World::with_whole_sets(40, Plan { sets, ..plan });
    let member = world.member_of_first_shard();
    (world, Shard { master: 0, member, spare: 9 - member })
}

impl World {
    /// Cuts the power of the first shard. The disk of `liar` loses the last second.
    fn cut_power_with_liar(&mut self, shard: Shard, liar: usize) {
        self.run_until(self.now + 2000, |_| false);
        let older = self.nodes[liar].point();
        self.run_until(self.now + 1000, |_| false);
        self.run_until(self.now + 1000, |world| {
            let offset = |host: usize| world.nodes[host].offset();
            offset(shard.spare) == offset(shard.master)
        });
        [shard.master, shard.member, shard.spare].into_iter().for_each(|host| self.kill(host, false));
        self.nodes[liar].disk.suffer(Damage::Silent(older));
    }

    fn is_served_by(&self, host: usize) -> bool {
        self.bus(host).is_some_and(|bus| bus.serves_set())
    }
}

/// Tells a story that has to keep all writes, and that has to lose some if the nodes overlook their reboots.
fn tell(story: impl Fn(&mut World, Shard)) {
    for mistake in [None, Some(Mistake::OverlooksReboot)] {
        let (mut world, shard) = durable(mistake);
        story(&mut world, shard);
        world.recover();
        let broken = world.checks.broken.map(|rule| rule.contains("acknowledged write"));
        assert_eq!(broken, mistake.map(|_| true));
    }
}

#[test]
fn a_rebooted_master_or_member_waits_for_the_other_one_which_boots_five_seconds_later() {
    for is_master_early in [true, false] {
        tell(|world, shard @ Shard { master, member, spare }| {
            let (early, late) = if is_master_early { (master, member) } else { (member, master) };
            world.cut_power_with_liar(shard, early);
            [early, spare].into_iter().for_each(|host| world.start(host));
            world.run_until(world.now + 5000, |_| false);
            world.start(late);
            let goes_on = world.run_until(world.now + 1000, |world| world.is_served_by(late));
            assert!(goes_on || world.checks.broken.is_some(), "{}", world.says(late, "why"));
        });
    }
}

#[test]
fn a_spare_takes_over_from_a_rebooted_master_whose_member_stays_away() {
    tell(|world, shard @ Shard { master, spare, .. }| {
        world.cut_power_with_liar(shard, master);
        [master, spare].into_iter().for_each(|host| world.start(host));
        let goes_on = world.run_until(world.now + 12_000, |world| world.is_served_by(spare));
        assert!(goes_on || world.checks.broken.is_some(), "{}", world.says(spare, "why"));
    });
}

#[test]
fn a_node_that_is_ahead_and_returns_too_late_may_not_drop_its_tail() {
    let (mut world, shard @ Shard { master, member, .. }) = durable(None);
    world.cut_power_with_liar(shard, master);
    world.shards.promise.is_over = true;
    world.start(master);
    assert!(!world.run_until(world.now + 9900, |world| world.is_served_by(master)));
    assert!(world.run_until(world.now + 2000, |world| world.is_served_by(master)));
    let [master, member] = [master, member].map(|host| world.nodes[host].member());
    let own = Own {
        data_epoch: Some(member.data_epoch()),
        can_go_back: true,
        ..Own::with(Overlap::Forked { has_writes: true })
    };
    let master = Master { has_stream: true, lossless: master.vouches_for(), ..Master::default() };
    assert_eq!(decide(&own, &master), Verdict::Copy { keep: true });
}

#[test]
fn a_rebooted_member_leaves_the_takeover_to_one_that_boots_later_and_holds_more() {
    let plan = plan(3, 2);
    let settings = Settings { target: 2, ..Settings::default() };
    let sets = plan.sets.map(|sets| Sets { durable: 1.0, settings, ..sets });
    let mut world = World::with_whole_sets(40, Plan { sets, ..plan });
    let early = world.member_of_first_shard();
    let late = 9 - early;
    world.cut_power_with_liar(Shard { master: 0, member: early, spare: late }, early);
    world.start(early);
    world.run_until(world.now + 5000, |_| false);
    world.start(late);
    assert!(
        world.run_until(world.now + 12_000, |world| world.is_served_by(late)),
        "{}",
        world.says(late, "why")
    );
    world.become_whole();
}
