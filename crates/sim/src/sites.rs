//! Two sites, of which one stands by (rule 14 of the in-sync set).
//!
//! An operator switches sites amid the faults of a storm, as `redoubtctl switch-site` does, and no reply may leave the one
//! history. Then the line is cut. The serving site has to go on by itself, also through a failover, and the standby must not.
//! At last the operator may force a takeover, after which the old site has to follow, and to keep the writes that only it has.
//! The promise then holds anew, amid further faults.

use rand::RngExt;
use redoubt_insync::Settings;

use super::checks::Rule;
use super::faults::Nemesis;
use super::net::Host;
use super::node::{Life, NODE_PORT};
use super::plan::{Scenario, site};
use super::run::{after_loss, await_agreement};
use super::time::{MS, SECOND, Us};
use super::world::World;

impl World {
    /// The number of a node's site.
    pub fn site_of_node(&self, n: usize) -> usize {
        self.plan.site_of(self.host_of_node(n))
    }

    /// Whether a host is at the site that the newest record names, if that names one.
    pub(super) fn serves_at(&self, host: Host) -> bool {
        let own = site(self.plan.site_of(host));
        !self.records.newest().is_some_and(|record| record.settings.serving.leaves_out(own))
    }

    /// The routes between the sites.
    pub(super) fn line_routes(&self) -> Vec<(Host, Host)> {
        let hosts = || 0..self.sentinels.len() + self.nodes.len();
        let pairs = hosts().flat_map(|from| hosts().map(move |to| (from, to)));
        pairs.filter(|(from, to)| self.plan.site_of(*from) != self.plan.site_of(*to)).collect()
    }

    /// The running node that serves the newest record of all that do.
    fn serving_master(&self) -> Option<usize> {
        let serves =
            |n: &usize| self.servers[*n].life == Life::Running && self.nodes[*n].member().is_serving();
        (0..self.nodes.len()).filter(serves).max_by_key(|n| self.nodes[*n].member().terms().epoch)
    }

    /// `CONFIG SET serving-site` on the master.
    pub fn name_serving_site(&mut self, number: usize) {
        let Some(n) = self.serving_master() else { return };
        self.trace(|w| format!("an operator tells {} that {} serves", w.node_name(n), site(number)));
        let node = &mut self.nodes[n];
        node.configure(Settings { serving: site(number), ..node.config.insync });
        self.work(n);
    }

    /// Asks a master outside of the serving site to hand over to a member there, if it has one.
    pub fn pursue_switch(&mut self) {
        let Some(master) = self.serving_master().filter(|n| !self.serves_at(self.host_of_node(*n))) else {
            return;
        };
        let successor = self.members().into_iter().find(|n| self.serves_at(self.host_of_node(*n)));
        let s = 3 * self.site_of_node(master) + self.rng.random_range(0..3);
        if let Some(n) = successor.filter(|_| self.sentinels[s].runs()) {
            let (host, port) = (self.node_host_name(n), NODE_PORT.to_string());
            self.trace(|w| format!("an operator asks for a switchover to {}", w.node_name(n)));
            self.command(s, &["SENTINEL", "FAILOVER", "m0", "COORDINATED", "TO", &host, &port]);
        }
    }

    /// Cuts the line between the sites.
    pub fn cut_line(&mut self) {
        self.trace(|_| "the line is cut".into());
        self.line_routes().into_iter().for_each(|(from, to)| self.routes.cut(from, to));
        self.routes_changed();
    }

    /// Whether a site acknowledges a write within `bound`.
    pub fn site_writes(&mut self, number: usize, bound: Us) -> bool {
        // A reply that is on its way already does not count.
        self.run(self.plan.down_after_ms * MS / 4);
        let since = self.now;
        self.run_until(bound, |w| w.service.written_by_site[number] > since)
    }

    /// Has the Sentinels of a site go on without the others. Returns whether the site acknowledges writes.
    pub fn force_takeover(&mut self, number: usize) -> bool {
        self.trace(|_| format!("an operator forces {} to take over", site(number)));
        (0..4).any(|attempt| {
            self.command(3 * number + attempt % 3, &["SENTINEL", "FAILOVER", "m0", "ACCEPT-LOSS"]);
            self.site_writes(number, 6 * SECOND)
        })
    }

    fn require(&mut self, holds: bool, otherwise: &str) {
        if !holds && self.violation.is_none() {
            self.violated(Rule::Standby, otherwise.into());
        }
    }

    /// With the line cut, the serving site replaces its master by itself, and the standby does nothing.
    fn lose_line(&mut self, master: usize) {
        let (serving, bound) = (self.site_of_node(master), self.plan.service_bound());
        self.cut_line();
        self.run(3 * self.plan.down_after_ms * MS);
        let (since, goes_on) = (self.now, self.site_writes(serving, bound));
        self.require(goes_on, "the serving site stops without the line");
        let has_min = self.plan.insync.is_some_and(|settings| settings.min > 0);
        if self.members().len() > 1 && !has_min && self.rng.random() {
            self.kill_node(master);
            let goes_on = self.site_writes(serving, bound);
            self.require(goes_on, "the serving site does not fail over without the line");
            self.start_node(master);
        }
        self.require(self.service.written_by_site[1 - serving] < since, "the standby acknowledges a write");
    }

    /// The standby takes over, while the serving site is cut off or dead. That site then returns, and has to follow.
    fn lose_site(&mut self, serving: usize) -> Us {
        let nodes = Vec::from_iter((0..self.nodes.len()).filter(|n| self.site_of_node(*n) == serving));
        let (sentinels, is_dead) = (3 * serving..3 * serving + 3, self.rng.random());
        if is_dead {
            nodes.iter().for_each(|n| self.kill_node(*n));
            sentinels.clone().for_each(|s| self.crash_sentinel(s));
        }
        let serves = self.force_takeover(1 - serving);
        self.require(serves, "the standby does not take over");
        self.partition(&[]);
        if is_dead {
            nodes.iter().for_each(|n| self.start_node(*n));
            sentinels.for_each(|s| self.start_sentinel(s));
        }
        let agreed_in = await_agreement(self);
        let stays = self.serving_master().is_some_and(|n| self.site_of_node(n) != serving);
        self.require(stays, "the site that was given up serves again");
        agreed_in
    }
}

/// Tells the story. Returns the longest time that the deployment took to agree.
pub(super) fn story(world: &mut World) -> Us {
    let (mut nemesis, unit) = (Nemesis::new(world), world.plan.down_after_ms * MS);
    for _ in 0..world.plan.rounds {
        if world.violation.is_some() {
            return 0;
        }
        if world.rng.random_ratio(1, 2) {
            let number = world.rng.random_range(0..2);
            world.name_serving_site(number);
        }
        // Faults hit a switch in each of its steps.
        for _ in 0..2 {
            let pause = world.rng.random_range(0..2 * unit) >> world.rng.random_range(0..4);
            nemesis.let_pass(world, pause);
            world.pursue_switch();
        }
        if world.rng.random_ratio(1, 4) {
            nemesis.cut_line(world);
        }
        nemesis.round(world, Scenario::InSync);
    }
    nemesis.peace(world);
    let agreed_in = await_agreement(world);
    // Orders that are still under way end.
    world.run(6 * SECOND);
    let agreed_in = agreed_in.max(await_agreement(world));
    let Some(master) = world.serving_master().filter(|_| world.violation.is_none()) else { return agreed_in };
    world.lose_line(master);
    if world.violation.is_none() && world.rng.random() {
        let agreed_in = agreed_in.max(world.lose_site(world.site_of_node(master)));
        return agreed_in.max(after_loss(world, &mut nemesis));
    }
    world.partition(&[]);
    agreed_in.max(await_agreement(world))
}
