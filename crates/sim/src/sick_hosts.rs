//! Lasting faults, under which an in-sync set has to go on serving by itself.
//!
//! Each round begins with a deployment in good health. It spares a majority of the Sentinels, one member of the set, and
//! the routes among those. Everything else may break, in any way and for good. Writes have to resume within
//! [`Plan::service_bound`](super::plan::Plan::service_bound), on a node that one of the spared Sentinels reaches: a
//! master that is cut off from all of them serves no client that asks them.
//!
//! Other rounds cut the power of all hosts, bring two failovers in quick succession, or check the master's choice of
//! replicas.

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_insync::Sickness;
use redoubt_insync::plan::PATIENCE_MS;

use super::brain::Brain;
use super::checks::Rule;
use super::files::Folder;
use super::net::Host;
use super::node::Life;
use super::time::{MS, Us};
use super::world::World;

/// Separates this random stream from those of the plan and the network.
const STREAM: u64 = 0x7369_636b;

/// The injector of lasting faults.
#[derive(Debug)]
pub struct SickHosts {
    rng: Xoshiro256PlusPlus,
}

impl SickHosts {
    pub fn new(world: &World) -> SickHosts {
        SickHosts { rng: Xoshiro256PlusPlus::seed_from_u64(world.plan.seed ^ STREAM) }
    }

    /// Breaks a healthy deployment, checks that it serves again, and mends it.
    pub fn round(&mut self, world: &mut World) {
        match self.rng.random_range(0..11) {
            10 => world.check_choice_of_replicas(),
            0..2 => self.power_cut(world),
            2..5 => self.quick_succession(world),
            _ => self.lasting_faults(world),
        }
        mend(world);
    }

    fn some_time(&mut self, world: &World, most_down_afters: Us) -> Us {
        self.rng.random_range(0..=most_down_afters * world.plan.down_after_ms * MS)
    }

    fn lasting_faults(&mut self, world: &mut World) {
        await_reconnection(world);
        let mut voters: Vec<Host> = (0..world.sentinels.len()).collect();
        voters.shuffle(&mut self.rng);
        voters.truncate(voters.len() / 2 + 1);
        let Some(&member) = world.members().choose(&mut self.rng) else { return };
        let spared = [voters.clone(), vec![world.host_of_node(member)]].concat();
        world.trace(|_| format!("lasting faults spare the hosts {spared:?}"));
        for _ in 0..self.rng.random_range(1..=4) {
            self.lasting_fault(world, &spared);
        }
        let (since, failovers) = (world.now, world.checks.failovers);
        // Replies that were on their way when the faults began prove nothing.
        world.run(2 * world.plan.down_after_ms * MS);
        expect_service(world, &voters, since, failovers);
    }

    fn lasting_fault(&mut self, world: &mut World, spared: &[Host]) {
        let hosts = world.sentinels.len() + world.nodes.len();
        let others: Vec<Host> = (0..hosts).filter(|host| !spared.contains(host)).collect();
        let master = master_of(world).map(|n| world.host_of_node(n)).filter(|host| others.contains(host));
        let Some(host) = master.filter(|_| self.rng.random()).or(others.choose(&mut self.rng).copied())
        else {
            return;
        };
        match (self.rng.random_range(0..3), host.checked_sub(world.sentinels.len())) {
            (0, _) => {
                // The host loses some of its peers, in one direction or in both.
                let (mute, deaf) = [(true, true), (true, false), (false, true)][self.rng.random_range(0..3)];
                for other in (0..hosts).filter(|other| *other != host && self.rng.random_ratio(3, 4)) {
                    world.trace(|_| format!("host {host} loses host {other}: mute {mute}, deaf {deaf}"));
                    if mute {
                        world.routes.cut(host, other);
                    }
                    if deaf {
                        world.routes.cut(other, host);
                    }
                }
                world.routes_changed();
            }
            (_, Some(n)) if world.servers[n].life == Life::Running => self.break_node(world, n),
            (_, None) if world.sentinels[host].life == Life::Running => self.break_sentinel(world, host),
            _ => {}
        }
    }

    fn break_node(&mut self, world: &mut World, n: usize) {
        match self.rng.random_range(0..8) {
            0 => world.kill_node(n),
            1 => world.stop_node(n),
            2 => world.lose_node(n),
            3 => world.reject_sentinels(world.host_of_node(n)),
            kind => {
                let sickness = if self.rng.random() { Sickness::DiskHangs } else { Sickness::DiskFails };
                world.trace(|w| format!("{} is sick: {sickness}", w.node_name(n)));
                world.nodes[n].sickness = Some(sickness);
                // Some nodes are too sick to take orders.
                world.servers[n].refuses = kind == 4;
            }
        }
    }

    fn break_sentinel(&mut self, world: &mut World, s: usize) {
        match self.rng.random_range(0..4) {
            0 => world.crash_sentinel(s),
            1 => world.stop_sentinel(s),
            kind => {
                world.trace(|w| {
                    format!(
                        "the disk of {} {}",
                        w.sentinel_name(s),
                        if kind == 2 { "fails" } else { "hangs" }
                    )
                });
                (world.sentinels[s].bad_disk, world.sentinels[s].disk_hangs) = (kind == 2, kind == 3);
            }
        }
    }

    /// Cuts the power of all hosts. They return in random order, and some are cut again meanwhile.
    fn power_cut(&mut self, world: &mut World) {
        if let Some(n) = master_of(world).filter(|_| self.rng.random()) {
            // A replaced master may be far ahead of its successor, with writes that nobody has acknowledged.
            world.partition(&[world.host_of_node(n)]);
            (0..100).for_each(|_| world.execute(n, true));
            world.run(self.some_time(world, 3));
        }
        world.trace(|_| "the power is cut".into());
        let sentinels = world.sentinels.len();
        let mut dark: Vec<Host> = (0..sentinels + world.nodes.len()).collect();
        let cut = |world: &mut World, host: Host| match host.checked_sub(sentinels) {
            Some(n) => world.cut_power(n),
            None => world.crash_sentinel(host),
        };
        dark.iter().for_each(|host| cut(world, *host));
        world.partition(&[]);
        // In some runs one host boots later than a leader waits for a spare.
        let mut late = (world.plan.seed % 8 == 1).then(|| dark.remove(sentinels));
        while (!dark.is_empty() || late.is_some()) && world.violation.is_none() {
            if dark.is_empty() {
                world.run(2 * PATIENCE_MS * MS);
                dark.extend(late.take());
            }
            let host = dark.swap_remove(self.rng.random_range(0..dark.len()));
            match host.checked_sub(sentinels) {
                Some(n) => world.start_node(n),
                None => world.start_sentinel(host),
            }
            let most = if self.rng.random_ratio(1, 4) { 6 } else { 1 };
            world.run(self.some_time(world, most));
            if self.rng.random_ratio(1, 6) {
                cut(world, host);
                dark.push(host);
            }
        }
        if world.lacks_a_dropped_file() {
            // The Sentinels must not decide. Service is required after the round, when the operator has.
            return;
        }
        expect_service(world, &(0..sentinels).collect::<Vec<_>>(), world.now, world.checks.failovers);
    }

    /// Replaces a master that stands still with a fresh lease, and perhaps its successor right afterwards. The first
    /// master then wakes up to a read.
    fn quick_succession(&mut self, world: &mut World) {
        let Some(first) = master_of(world) else { return };
        world.service.only_reads = vec![first];
        world.run(self.some_time(world, 1));
        world.stop_node(first);
        world.reject_sentinels(world.host_of_node(first));
        let (limit, since) = (world.plan.service_bound(), world.now);
        let successor =
            |w: &World| (0..w.nodes.len()).find(|n| *n != first && w.nodes[*n].member().is_serving());
        world.run_until(limit, |w| successor(w).is_some());
        if let Some(second) = successor(world).filter(|_| self.rng.random_ratio(3, 4)) {
            world.run(self.rng.random_range(0..=10 * (world.plan.delay.1 + world.plan.lag)));
            if world.members().iter().any(|n| ![first, second].contains(n)) {
                world.kill_node(second);
                world.servers[second].folder = Folder::Empty;
                world.start_node(second);
            }
        }
        world.run_until(limit, |w| w.service.written_at > since && w.service.written_by != first);
        world.continue_node(first);
        world.execute(first, false);
    }
}

pub(super) fn master_of(world: &World) -> Option<usize> {
    world.nodes.iter().position(|node| node.member().is_serving())
}

/// Requires that each Sentinel reaches the master again after the last round, since this one is to spare such routes.
fn await_reconnection(world: &mut World) {
    let misses_master = |w: &World| {
        let mut brains = w.sentinels.iter().map(|sentinel| &sentinel.brain);
        brains.any(|brain| matches!(brain, Some(Brain::Redoubt(core)) if core.status().contains("down")))
    };
    if misses_master(world) && !world.run_until(world.plan.agreement_bound(), |w| !misses_master(w)) {
        world.violated(Rule::Agreement, "a Sentinel has not reconnected to the master".into());
    }
}

/// Requires a new write on a node that one of `voters` reaches, within the bound after `since`, when there had been
/// this many `failovers`.
fn expect_service(world: &mut World, voters: &[Host], since: Us, failovers: u64) {
    let (from, bound) = (world.now, world.plan.service_bound());
    let serves = |w: &World| {
        let host = w.host_of_node(w.service.written_by);
        let reaches = |s: &Host| w.routes.connects(*s, host);
        // Only a quorum below the majority can lack all voters. The operator has then let a minority choose the master.
        let has_quorum = (0..w.sentinels.len()).filter(reaches).count() >= w.plan.quorum as usize;
        let was_chosen = has_quorum && w.checks.failovers > failovers;
        let is_reached = !w.rejecting.contains(&host) && (voters.iter().any(reaches) || was_chosen);
        w.service.written_at > from && is_reached
    };
    if !world.run_until((since + bound).saturating_sub(from), serves) {
        world.violated(Rule::Service, format!("no write for {} ms", bound / MS));
    }
}

/// Ends all faults.
pub(super) fn mend(world: &mut World) {
    world.trace(|_| "all is mended".into());
    world.partition(&[]);
    world.rejecting.clear();
    world.service.only_reads.clear();
    for s in 0..world.sentinels.len() {
        world.cure_disk(s);
        world.continue_sentinel(s);
        if world.sentinels[s].life == Life::Dead {
            world.start_sentinel(s);
        }
    }
    for n in 0..world.nodes.len() {
        (world.nodes[n].sickness, world.servers[n].refuses) = (None, false);
        world.continue_node(n);
        if world.servers[n].life == Life::Dead {
            world.return_node(n);
            world.start_node(n);
        }
    }
}
