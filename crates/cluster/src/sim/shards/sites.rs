//! Runs with two sites, of which one stands by (rule 14). The first half of each shard's nodes is at the first.
//!
//! An operator switches shards between the sites amid faults, as `redoubtctl switch-site` does, and no reply may leave the one
//! history. Then the line is cut. The serving site has to go on by itself, also through a failover. At last the operator may
//! force a takeover, after which the old site has to follow, and to keep the writes that only it has.
//! The promise then holds anew, amid further faults.

use rand::RngExt;
use redoubt_insync::record::EPOCHS_OF_TAKEOVER;
use redoubt_insync::{Mistake as OfMember, Settings, Site};
use redoubt_simkit::seeds::Seeds;
use redoubt_simkit::time::MS;

use super::Sets;
use super::healing::with_files;
use crate::insync::ShardRecord;
use crate::mistakes::Mistake;
use crate::sim::faults::Fault;
use crate::sim::plan::Plan;
use crate::sim::world::World;
use crate::{Command, Ms, Takeover};

/// The site with this number, 0 or 1.
pub(in crate::sim) fn site(number: usize) -> Site {
    Site::of_zone(["north", "south"][number])
}

impl Plan {
    pub(super) fn on_two_sites(self) -> Plan {
        let with_site = |sets: Sets| Sets {
            settings: Settings { target: sets.settings.target.max(1), serving: site(0), ..sets.settings },
            toggles: false,
            slow_links: 0.0,
            ..sets
        };
        let masters = self.masters.min(3);
        let replicas = if masters == 1 { 5 } else { 3 };
        Plan { masters, replicas, classic: 0, zones: 0, sets: self.sets.map(with_site), ..self }
    }

    pub(in crate::sim) fn has_sites(&self) -> bool {
        self.sets.is_some_and(|sets| sets.settings.serving.is_named())
    }

    pub(in crate::sim) fn site_of(&self, host: usize) -> usize {
        usize::from(2 * host >= self.nodes())
    }
}

impl World {
    pub(super) fn hosts_at(&self, number: usize) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| self.plan.site_of(*host) == number).collect()
    }

    /// Whether a member or a seat of a record is outside of its serving site.
    pub(super) fn depends_on_standby(&self, record: &ShardRecord) -> bool {
        let mut hosts = self.members_of(record).into_iter().chain(self.hosts_of_seats(record));
        self.plan.has_sites()
            && (hosts.any(|host| record.settings.serving.leaves_out(site(self.plan.site_of(host))))
                || !record.former_seats.is_empty())
    }

    /// `CONFIG SET serving-site` on the master of a host's shard.
    pub(super) fn name_serving_site(&mut self, host: usize, number: usize) {
        let Some(master) = self.master_of(host) else { return };
        let node = &mut self.nodes[master];
        if node.member().is_serving() {
            node.configure(Settings { serving: site(number), ..node.config.insync });
            self.note(master, &format!("is told that {} serves", site(number)));
            self.settle_engine(master);
        }
    }

    /// Has a member at the serving site take over from a master elsewhere.
    pub(super) fn pursue_switch(&mut self, host: usize) {
        let Some(bus) = self.bus(host).filter(|bus| bus.insync.marks.is_member) else { return };
        let stands_by = |key| bus.scene().stands_by(key);
        if !stands_by(bus.me) && bus.members[bus.me].master().is_some_and(stands_by) {
            self.order(host, Command::Failover(Takeover::Agreed));
        }
    }

    /// Takes a step of a switch, or cuts the line for a while.
    pub(super) fn operate_sites(&mut self, host: usize) {
        match self.rng.random_range(0..8) {
            0 => {
                self.net.routes.partition(self.hosts_at(0));
                let for_ms = self.rng.random_range(10..3 * self.plan.node_timeout_ms);
                self.schedule(for_ms, Fault::Heal);
            }
            1..4 => self.name_serving_site(host, self.plan.site_of(host)),
            _ => (0..self.hosts.len()).for_each(|host| self.pursue_switch(host)),
        }
    }

    fn require(&mut self, holds: bool, otherwise: &str) {
        if !holds && self.checks.broken.is_none() && !self.shards.promise.is_over {
            self.checks.break_rule(self.now, otherwise.into());
        }
    }

    fn has_all_masters_at(&self, number: usize) -> bool {
        let masters = (0..self.hosts.len()).filter_map(|host| self.master_of(host));
        masters.into_iter().all(|master| self.plan.site_of(master) == number)
    }

    /// Switches all shards to a site. Returns whether the cluster is at rest there.
    fn switch_to(&mut self, number: usize) -> bool {
        let has_both = |world: &World, host| {
            let sites = world.shard_hosts(host).into_iter().map(|other| world.plan.site_of(other));
            let (here, there): (Vec<usize>, Vec<usize>) = sites.partition(|other| *other == number);
            here.len() * 2 == world.plan.replicas + 1 && here.len() == there.len()
        };
        // A node that has lost its volume may have joined another shard.
        if !self.is_at_rest() || !(0..self.hosts.len()).all(|host| has_both(self, host)) {
            return false;
        }
        (0..self.hosts.len()).for_each(|host| self.name_serving_site(host, number));
        self.recover();
        let is_at_rest = self.is_at_rest();
        self.require(!is_at_rest || self.has_all_masters_at(number), "the switch has not moved all masters");
        is_at_rest
    }

    /// With the line cut, the serving site replaces a master by itself.
    fn lose_line(&mut self, serving: usize) {
        self.cancel_healing();
        self.net.routes.partition(self.hosts_at(serving));
        self.wait_out(2 * self.plan.node_timeout_ms);
        let Some((master, record)) = self.master_of(0).zip(self.newest_record(0)) else { return };
        let (keys, kills) = (self.keys_in(&record.slots), record.settings.min == 0 && self.rng.random());
        self.shards.engines.iter_mut().for_each(|engine| engine.reads_until = 0);
        if kills {
            self.kill(master, true);
        }
        let goes_on = keys.is_empty() || self.outage_of(&keys, 10_000).is_some();
        self.require(goes_on, "the serving site stops without the line");
        self.start(master);
        let standby = self.hosts_at(1 - serving);
        let has_master = standby.iter().any(|host| self.nodes[*host].is_master());
        self.require(!has_master, "the standby has a master");
    }

    /// The standby takes over, while the serving site is cut off or dead. That site then returns, and has to follow.
    fn lose_site(&mut self, serving: usize) {
        if self.rng.random() {
            self.hosts_at(serving).into_iter().for_each(|host| self.kill(host, true));
        }
        self.take_over(1 - serving);
        self.recover();
        self.require(self.has_all_masters_at(1 - serving), "the site that was given up serves again");
    }

    /// Orders the nodes of a site to go on without the other.
    pub(super) fn take_over(&mut self, number: usize) {
        let mut standby = self.hosts_at(number);
        standby.retain(|host| self.bus(*host).is_some());
        let lacks_master = |world: &World, host: usize| {
            let serves = |other: &usize| world.bus(*other).is_some_and(|bus| bus.serves_set());
            !world.shard_hosts(host).iter().filter(|other| standby.contains(other)).any(serves)
        };
        for &host in &standby {
            if lacks_master(self, host) {
                self.accept_loss_on(host);
                self.wait_out(500);
            }
        }
        self.require(!standby.iter().any(|host| lacks_master(self, *host)), "the standby does not take over");
        self.wait_out(self.plan.node_timeout_ms);
    }

    pub(super) fn wait_out(&mut self, for_ms: Ms) {
        self.run_until(self.now + for_ms, |_| false);
    }
}

/// Returns the rule that the run has broken, and whether it has come as far as the loss of the line.
fn run(seed: u64, plan: Plan, planted: Option<Mistake>, trace: bool) -> (Option<String>, bool) {
    let mut world = World::new(seed, plan, planted);
    world.trace = trace;
    let faults_ms = std::mem::take(&mut world.plan.faults_ms).min(3500);
    world.wait_out(3000);
    world.suffer_faults(2 * faults_ms);
    let serving = world.rng.random_range(0..2);
    let is_at_rest = world.switch_to(serving);
    if is_at_rest {
        world.lose_line(serving);
        if world.rng.random() {
            world.lose_site(serving);
            world.suffer_faults(faults_ms);
        }
        world.recover();
    }
    (world.checks.broken, is_at_rest)
}

#[test]
fn switches_amid_faults_keep_one_history() {
    let first = std::env::var("REDOUBT_SHARDS_FIRST").map_or(0, |word| word.parse().expect("a number"));
    let (seeds, mut complete) = (Seeds::new("SITES", first..first + 500, 12), 0);
    seeds.run(|seed| {
        let (broken, is_complete) = run(seed, Plan::with_sets(seed).on_two_sites(), None, seeds.is_replay());
        complete += u64::from(is_complete);
        broken
    });
    println!("{complete} of {} runs have come as far as the loss of the line", seeds.count());
    assert!(seeds.is_replay() || complete > seeds.count() / 3);
}

#[test]
fn the_planted_mistakes_about_sites_are_found() {
    for (of_bus, of_member) in [
        (Some(Mistake::SeatsStandby), None),
        (None, Some(OfMember::AdmitsStandby)),
        (None, Some(OfMember::StaysAtFormerSite)),
    ] {
        let is_found = (0..10).any(|seed| {
            let plan = Plan::with_sets(seed).on_two_sites();
            let sets = plan.sets.map(|sets| Sets { mistake: of_member, ..sets });
            let (broken, _) = run(seed, Plan { masters: 1, replicas: 5, sets, ..plan }, of_bus, false);
            broken.is_some_and(|rule| rule.contains("depends on the site that stands by"))
        });
        assert!(is_found, "{of_bus:?} {of_member:?}");
    }
}

#[test]
fn a_takeover_leaps_ahead_whenever_it_is_ordered_after_the_line_was_cut() {
    let mut takeovers = 0;
    for pause in 10..30 {
        let mut world = World::new(pause, with_files(3, 3, true).on_two_sites(), None);
        world.become_whole();
        world.wait_out(3000);
        world.net.routes.partition(world.hosts_at(0));
        world.wait_out(pause * world.plan.node_timeout_ms / 20);
        let host = world.hosts_at(1)[0];
        world.accept_loss_on(host);
        world.wait_out(2 * world.plan.node_timeout_ms);
        let member = world.nodes[host].member();
        assert!(!member.is_serving() || member.terms().epoch > EPOCHS_OF_TAKEOVER, "after {pause}");
        takeovers += u32::from(member.is_serving());
    }
    assert!(takeovers > 0);
}

#[test]
fn after_a_power_cut_the_standby_stays_a_replica_although_it_has_more() {
    for planted in [None, Some(Mistake::StandbyRecovers)] {
        let mut world = World::new(9, with_files(1, 5, true).on_two_sites(), planted);
        world.become_whole();
        world.wait_out(3000);
        world.hosts_at(0).into_iter().for_each(|host| world.kill(host, false));
        world.hosts_at(0).into_iter().for_each(|host| world.start(host));
        world.wait_out(5000);
        assert_eq!(world.has_all_masters_at(0), planted.is_none());
        assert!(world.outage(1000).is_some());
    }
}

#[test]
fn after_a_power_cut_in_a_migration_the_advice_names_the_standby_if_that_has_more() {
    let mut world = World::in_service(0, with_files(2, 3, true).on_two_sites());
    world.migrate(0);
    world.run_until(world.now + 2000, |world| world.shards.has_handed_over);
    // The disks have the migration, but not the writes after it.
    world.hosts_at(0).into_iter().for_each(|host| world.nodes[host].save());
    (0..2).for_each(|master| world.nodes[master].change(world.now * MS, |_| {}));
    world.run_until(world.now + 4, |_| false);
    world.hosts_at(0).into_iter().for_each(|host| world.kill(host, false));
    world.hosts_at(0).into_iter().for_each(|host| world.start(host));
    world.wait_out(5000);
    let buses = world.hosts_at(0).into_iter().filter_map(|host| world.bus(host));
    let advice = Vec::from_iter(buses.flat_map(|bus| bus.describe_insync()).map(|(_, text)| text));
    let is_named = |host: &usize| {
        let ending = format!("{}), which has the fullest copy", world.id(*host));
        advice.iter().any(|text| text.ends_with(&ending))
    };
    let named = world.hosts_at(1).into_iter().find(is_named).expect("the advice names a node of the standby");
    assert!(world.order(named, Command::Failover(Takeover::AcceptLoss)));
}
