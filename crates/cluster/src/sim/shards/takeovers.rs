//! Takeovers by a standby whose shards lag differently, in the middle of a migration (its rule 6).

use rand::RngExt;
use redoubt_simkit::seeds::Seeds;
use redoubt_wire::slot_set::SlotSet;

use super::healing::with_files;
use super::promise::Chain;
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
}

impl World {
    /// Sets the keys of other shards' slots aside. As in the engine, those of a migration are hidden from that.
    pub(super) fn set_foreign_keys_aside(&mut self, host: usize) {
        let Some(foreign) = self.bus(host).map(|bus| bus.foreign_slots(&SlotSet::full())) else { return };
        let dataset = &self.shards.stores[host].dataset;
        let visible = dataset.records.iter().fold(foreign, |left, record| left.without(&record.slots));
        let keys =
            Vec::from_iter(self.keys_in(&visible).into_iter().map(|key| (key, dataset.values[key].clone())));
        self.shards.aside.extend(keys);
        self.drop_keys(host, &visible);
    }

    fn fate_of(&self, key: usize, old: &Chain) -> Fate {
        let masters = self.hosts_at(1).into_iter().filter(|host| self.shards.stores[*host].master.is_none());
        let owns = |host: &usize| {
            self.bus(*host).is_some_and(|bus| bus.members[bus.me].slots.contains(self.first_slot(key)))
        };
        let has = |host: &usize| self.shards.stores[*host].dataset.values[key].begins_with(old);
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
        let values = world.shards.stores.iter().map(|store| &store.dataset.values[key]);
        values.max_by_key(|value| value.len()).cloned().unwrap_or_default()
    };
    let old = Vec::from_iter((0..world.shards.keys.len()).map(longest));
    world.wait_out(300);
    let standby = world.hosts_at(1);
    for &host in &standby {
        let lag_ms = world.rng.random_range(0..400);
        world.shard_hosts(host).into_iter().filter(|other| standby.contains(other)).for_each(|other| {
            world.shards.stores[other].uplink.lag_ms = lag_ms;
        });
    }
    let source = world.rng.random_range(0..3);
    world.migrate(source);
    let for_ms = world.rng.random_range(0..900);
    world.wait_out(for_ms);
    if seed.is_multiple_of(4) {
        // A switch has begun, so the records name the standby's site, and the voters are still at the other.
        (0..3).for_each(|host| world.name_serving_site(host, 1));
        world.wait_out(50);
    }
    if cut != Cut::None {
        let host = standby[world.rng.random_range(0..standby.len())];
        world.net.routes.partition(world.shard_hosts(host).into_iter().filter(|host| standby.contains(host)));
        world.wait_out(300);
    }
    if cut == Cut::Passing {
        world.net.routes.heal_all();
    }
    world.net.routes.partition(world.hosts_at(0));
    world.hosts_at(0).into_iter().for_each(|host| world.kill(host, false));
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
fn the_planted_mistakes_about_migrations_and_the_standby_are_found() {
    for (mistake, cut, first) in
        [(Mistake::OutrunsStandby, Cut::None, 102), (Mistake::StandbyTrustsRecords, Cut::Lasting, 73)]
    {
        let is_found = (first..first + 300).any(|seed| run(seed, cut, Some(mistake), false).0 == Fate::Lost);
        assert!(is_found, "{mistake:?}");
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
    let source = &world.shards.stores[0].jobs.migrations;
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
    let source = &world.shards.stores[0].jobs.migrations;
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
