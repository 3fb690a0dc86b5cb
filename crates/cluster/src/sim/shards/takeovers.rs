//! Takeovers by a standby whose shards lag differently, in the middle of a migration (its rule 6).

use rand::RngExt;
use redoubt_simkit::seeds::Seeds;
use redoubt_simkit::time::MS;
use redoubt_simnode::Chain;
use redoubt_wire::slot_set::SlotSet;

use super::healing::with_files;
use crate::Command;
use crate::mistakes::Mistake;
use crate::sim::world::World;

/// The state, after a takeover, of a key that the standby had before the migration. The variants go from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Served,
    /// Its slots have no owner or two, and a master has the key.
    Unsettled,
    SetAside,
    Lost,
}

/// A cut that parts one shard's nodes at the standby from all others, shortly before the serving site is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    None,
    Passing,
    /// The standby's shards cannot even tell each other what they know of the slots.
    Lasting,
    /// Only one node of a shard is cut off, from before the migration on. The other is lost with the serving site.
    OneNode,
}

impl World {
    /// Sets the keys of other shards' slots aside. As in the engine, those of a migration are hidden from that.
    pub(super) fn set_foreign_keys_aside(&mut self, host: usize) {
        let Some(foreign) = self.bus(host).map(|bus| bus.foreign_slots(&SlotSet::full())) else { return };
        let visible = foreign.without(&self.recorded_slots(host));
        let keys = Vec::from_iter(self.keys_in(&visible).into_iter().map(|key| (key, self.value(host, key))));
        self.shards.aside.extend(keys);
        self.drop_keys(host, &visible);
    }

    fn fate_of(&self, key: usize, old: &Chain) -> Fate {
        let is_master = |host: &usize| self.bus(*host).is_some() && self.nodes[*host].is_master();
        let masters = self.hosts_at(1).into_iter().filter(is_master);
        let owns = |host: &usize| {
            self.bus(*host).is_some_and(|bus| bus.members[bus.me].slots.contains(self.first_slot(key)))
        };
        let has = |host: &usize| self.value(*host, key).begins_with(old);
        match &Vec::from_iter(masters.clone().filter(owns))[..] {
            [owner] if has(owner) => Fate::Served,
            [] | [_, _, ..] if masters.clone().any(|host| has(&host)) => Fate::Unsettled,
            _ if self.shards.aside.iter().any(|(at, value)| *at == key && value.begins_with(old)) => {
                Fate::SetAside
            }
            _ => Fate::Lost,
        }
    }
}

/// Loses the serving site at some moment of a migration.
fn run(seed: u64, cut: Cut, planted: Option<Mistake>, trace: bool) -> (Fate, Option<String>) {
    let mut world = World::new(seed, with_files(3, 3, true).on_two_sites(), planted);
    world.trace = trace;
    world.become_whole();
    world.wait_out(3000);
    let longest = |key: usize| {
        let values = (0..world.hosts.len()).map(|host| world.value(host, key));
        values.max_by_key(Chain::len).unwrap_or_default()
    };
    let old = Vec::from_iter((0..world.shards.keys.len()).map(longest));
    world.wait_out(300);
    let standby = world.hosts_at(1);
    for &host in &standby {
        let lag_ms = world.rng.random_range(0..400);
        world.shard_hosts(host).into_iter().filter(|other| standby.contains(other)).for_each(|other| {
            world.nodes[other].lag = lag_ms * MS;
        });
    }
    let source = world.rng.random_range(0..3);
    let mut lost = world.hosts_at(0);
    if cut == Cut::OneNode {
        let other = (source + world.rng.random_range(1..3)) % 3;
        let mut far = world.shard_hosts(other);
        far.retain(|host| standby.contains(host));
        world.net.routes.partition(far.pop());
        // A master waits for each node of the standby that it takes for connected, until `repl-timeout`.
        world.nodes[other].close_links(world.now * MS);
        lost.extend(far);
        let for_ms = world.rng.random_range(0..2 * world.plan.node_timeout_ms);
        world.wait_out(for_ms);
    }
    world.migrate(source);
    let for_ms = world.rng.random_range(0..900);
    world.wait_out(for_ms);
    if seed.is_multiple_of(4) && cut != Cut::OneNode {
        // A switch has begun, so the records name the standby's site, and the voters are still at the other.
        (0..3).for_each(|host| world.name_serving_site(host, 1));
        world.wait_out(50);
    }
    if matches!(cut, Cut::Passing | Cut::Lasting) {
        let host = standby[world.rng.random_range(0..standby.len())];
        world.net.routes.partition(world.shard_hosts(host).into_iter().filter(|host| standby.contains(host)));
        world.wait_out(300);
    }
    if cut == Cut::OneNode {
        world.wait_out(2000);
    }
    if matches!(cut, Cut::Passing | Cut::OneNode) {
        world.net.routes.heal_all();
    }
    world.net.routes.partition(world.hosts_at(0));
    lost.into_iter().for_each(|host| world.kill(host, false));
    world.wait_out(2 * world.plan.node_timeout_ms);
    world.shards.promise.is_over = true;
    world.take_over(1);
    let fates = old.iter().enumerate().map(|(key, old)| world.fate_of(key, old));
    (fates.max().unwrap_or(Fate::Lost), world.checks.broken)
}

#[test]
fn a_takeover_in_a_migration_loses_no_key_that_the_standby_had() {
    let seeds = Seeds::new("TAKEOVERS", 0..500, 3);
    seeds.run(|seed| {
        let cut = [Cut::None, Cut::Passing, Cut::Lasting][seed as usize % 3];
        let (fate, broken) = run(seed, cut, None, seeds.is_replay());
        let worst = if cut == Cut::Lasting { Fate::SetAside } else { Fate::Served };
        broken.or((fate > worst).then(|| format!("the fate of a key is {fate:?}")))
    });
}

#[test]
fn a_takeover_by_a_node_that_has_missed_a_migration_loses_no_key() {
    let seeds = Seeds::new("STALE_STANDBY", 0..200, 3);
    seeds.run(|seed| {
        let (fate, broken) = run(seed, Cut::OneNode, None, seeds.is_replay());
        broken.or((fate > Fate::Served).then(|| format!("the fate of a key is {fate:?}")))
    });
}

#[test]
fn a_migration_names_the_node_of_the_standby_that_is_down_and_not_a_site_that_was_removed() {
    let has_said = |world: &World, words: &str| {
        world.shards.engines[0].jobs.migrations.history().any(|job| job.message.contains(words))
    };
    let mut world = World::in_service(1, with_files(2, 3, true).on_two_sites());
    let mut far = world.shard_hosts(1);
    far.retain(|host| world.plan.site_of(*host) == 1);
    let ids = Vec::from_iter(far.iter().map(|host| world.id(*host)));
    world.kill(far[0], false);
    world.wait(3 * world.plan.node_timeout_ms);
    world.migrate(0);
    world.wait(100);
    assert!(has_said(&world, &format!("({}) of the target's shard does not answer", ids[0])));

    world.start(far[0]);
    world.become_whole();
    world.wait(3000);
    far.iter().for_each(|host| world.nodes[*host].lag = 5000 * MS);
    world.migrate(0);
    world.wait(200);
    far.iter().for_each(|host| world.kill(*host, false));
    for id in ids {
        assert!(world.order(1, Command::Forget(id)));
    }
    world.wait(200);
    assert!(has_said(&world, "were removed during the migration"));
}

#[test]
fn the_planted_mistakes_about_migrations_and_the_standby_are_found() {
    for (mistake, cut, first) in [
        (Mistake::TrustsOneStandby, Cut::OneNode, 0),
        (Mistake::OutrunsStandby, Cut::None, 108),
        (Mistake::StandbyTrustsRecords, Cut::Lasting, 235),
    ] {
        let found = (first..first + 300).find(|seed| run(*seed, cut, Some(mistake), false).0 == Fate::Lost);
        println!("{mistake:?}: {found:?}");
        assert!(found.is_some(), "{mistake:?}");
    }
}

#[test]
fn a_new_master_that_its_standby_has_not_heard_of_takes_no_slots() {
    let mut world = World::in_service(1, with_files(2, 3, true).on_two_sites());
    world.net.routes.partition(world.hosts_at(0));
    world.kill(1, true);
    world.wait(3000);
    world.start(1);
    world.wait(3000);
    assert_ne!(world.master_of(1), Some(1));
    world.migrate(0);
    world.wait(100);
    let source = &world.shards.engines[0].jobs.migrations;
    assert!(source.history().any(|job| job.message.contains("works at the standby site")));
}

#[test]
fn a_target_that_knows_of_no_standby_takes_the_word_of_the_source() {
    let mut world = World::in_service(1, with_files(2, 3, true).on_two_sites());
    world.net.routes.partition(world.hosts_at(0));
    let far = Vec::from_iter(world.hosts_at(1).into_iter().map(|host| world.id(host)));
    // A node that has just joined knows the zones of only those nodes that it has heard itself.
    world.ask(1, |bus, _| {
        for id in &far {
            let key = bus.members.find(id).unwrap();
            bus.members[key].zone = "".into();
        }
    });
    world.migrate(0);
    world.wait(100);
    let source = &world.shards.engines[0].jobs.migrations;
    assert!(source.history().any(|job| job.message.contains("works at the standby site")));
}

#[test]
fn the_voters_of_a_site_that_was_given_up_let_each_other_go() {
    let mut world = World::in_service(1, with_files(3, 3, true).on_two_sites());
    let records_of = |host| world.bus(host).map(|bus| bus.insync.kept.clone()).unwrap_or_default();
    let records = Vec::from_iter(world.hosts_at(0).into_iter().map(records_of));
    world.net.routes.partition(world.hosts_at(0));
    world.wait(2 * world.plan.node_timeout_ms);
    world.take_over(1);
    world.become_whole();
    for (host, mut old) in world.hosts_at(0).into_iter().zip(records) {
        // A voter whose first note was lost asks again only after a minute, and has the old records of other shards until then.
        world.ask(host, |bus, _| {
            old.remove(&bus.shard());
            bus.insync.kept.extend(old);
        });
        for other in world.hosts_at(0).into_iter().filter(|other| *other != host) {
            assert!(world.order(host, Command::Forget(world.id(other))), "{host} keeps {other}");
        }
    }
}
