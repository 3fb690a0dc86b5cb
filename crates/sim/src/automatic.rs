//! The story of a deployment with `target-sync-replicas auto`, whose operator gives Redis's commands amid a storm.
//!
//! - The set begins by itself, and its promise holds like that of any other.
//! - It ends only for a reason that one of the operator's acts has given, since all last agreed.
//! - It then forms again by itself, and the promise begins anew. The run promises nothing in between.
//! - No power cut needs a person, and neither does a restart of everything in which the Sentinels get new files.

use rand::RngExt;
use rand::seq::SliceRandom;
use redoubt_history::Event;
use redoubt_insync::Ending;
use redoubt_sentinel::core::insync::Record;
use redoubt_simnode::{Chain, Persistence};

use super::brain::Brain;
use super::checks::Rule;
use super::faults::Nemesis;
use super::node::Life;
use super::plan::Scenario;
use super::run::await_agreement;
use super::time::{MS, SECOND, Us};
use super::world::World;

/// The operator's acts since all last agreed, and their effect.
#[derive(Debug, Default)]
pub struct Acts {
    /// The reasons for which the set may end.
    pub(super) reasons: Vec<Ending>,
    /// The changes that each node held when it was made a master.
    pub(super) taken_over: Vec<Chain>,
    has_ended_set: bool,
}

impl Acts {
    /// Whether a Sentinel may still carry out the failover for which it has ended the set.
    pub(super) fn owe_failover(&self) -> bool {
        self.has_ended_set && self.reasons.contains(&Ending::Failover)
    }
}

/// Tells the story. Returns the longest time that the members needed to agree.
pub(super) fn story(world: &mut World) -> Us {
    let mut nemesis = Nemesis::new(world);
    let mut slowest = await_set(world);
    for _ in 0..world.plan.rounds {
        if world.violation.is_some() {
            return slowest;
        }
        if world.rng.random_ratio(1, 3) {
            world.act(&mut nemesis);
        }
        nemesis.round(world, Scenario::InSync);
        if world.rng.random_ratio(1, if world.acts.has_ended_set { 2 } else { 8 }) {
            nemesis.peace(world);
            slowest = slowest.max(await_set(world));
        }
    }
    nemesis.peace(world);
    slowest = slowest.max(await_set(world));
    if world.violation.is_none() && world.plan.persistence != Persistence::Snapshots && world.rng.random() {
        world.restart_with_first_files();
        slowest = slowest.max(await_set(world));
    }
    slowest
}

/// Waits until all agree on a whole set. If the last one has ended, the promise begins anew.
fn await_set(world: &mut World) -> Us {
    // A failover that the operator has asked for may still be tried.
    world.run(if world.acts.reasons.is_empty() { 0 } else { 6 * SECOND });
    let agreed_in = await_agreement(world);
    if std::mem::take(&mut world.acts).has_ended_set {
        world.promise.resume();
        world.records.losses.clear();
    }
    agreed_in
}

impl World {
    fn act(&mut self, nemesis: &mut Nemesis) {
        let s = self.rng.random_range(0..self.sentinels.len());
        let n = self.rng.random_range(0..self.nodes.len());
        match self.rng.random_range(0..5) {
            0 if self.servers[n].life == Life::Running => self.take_over(n),
            1 if self.all_count() && self.sentinels[s].runs() => {
                // After SENTINEL REMOVE and MONITOR, a Sentinel knows as little as one that has lost its file.
                self.shut_sentinels_down(vec![s], nemesis);
                self.lose_file(s);
            }
            _ => {
                let count = self.rng.random_range(1..=self.sentinels.len());
                self.shut_sentinels_down((s..s + count).map(|s| s % self.sentinels.len()).collect(), nemesis);
            }
        }
    }

    /// Kills all members, and starts them in any order with the configuration that they began with. The nodes keep their data.
    fn restart_with_first_files(&mut self) {
        // The files then name a master that has been replaced, by one that has gone on for a while.
        if let Some(master) = self.told(0, 0).filter(|_| self.rng.random()) {
            self.kill_node(master);
            self.run(self.plan.service_bound());
        }
        let mut hosts = Vec::from_iter(0..self.sentinels.len() + self.nodes.len());
        (0..self.sentinels.len()).for_each(|s| self.lose_file(s));
        for n in 0..self.nodes.len() {
            if self.servers[n].life != Life::Dead {
                self.kill_node(n);
            }
            self.nodes[n].config.master = (n > 0).then(|| self.node_address(0));
        }
        hosts.shuffle(&mut self.rng);
        for host in hosts {
            let pause = self.rng.random_range(0..3 * self.plan.timers.publish_period * MS);
            self.run(pause);
            self.start_host(host);
        }
    }

    /// A person's REPLICAOF NO ONE.
    fn take_over(&mut self, n: usize) {
        if self.nodes[n].take_over(self.now) {
            self.trace(|w| format!("an operator makes {} a master", w.node_name(n)));
            self.acts.reasons.push(Ending::Takeover);
            self.acts.taken_over.push(self.nodes[n].holds().changes);
            self.note_end();
            self.carry_out_node(n);
        }
    }

    /// Sends SIGTERM to these Sentinels at once. Each ends as soon as it has said farewell, and is started again later.
    fn shut_sentinels_down(&mut self, mut leavers: Vec<usize>, nemesis: &mut Nemesis) {
        leavers.retain(|s| self.sentinels[*s].runs());
        self.acts.reasons.push(Ending::VotersLeft);
        let mut staying = Vec::from_iter(leavers.iter().map(|s| (*s, self.sentinels[*s].lives)));
        for s in leavers {
            self.trace(|w| format!("{} is shut down", w.sentinel_name(s)));
            let now = self.sentinels[s].clock.read_ms(self.now);
            if let Some(Brain::Redoubt(core)) = &mut self.sentinels[s].brain {
                core.stop(now);
            }
            self.drain(s);
        }
        while !staying.is_empty() && self.violation.is_none() {
            nemesis.let_pass(self, self.plan.delay.1);
            let has_left = |world: &World, (s, life): (usize, u32)| {
                let sentinel = &world.sentinels[s];
                let now = sentinel.clock.read_ms(world.now);
                sentinel.lives != life
                    || !matches!(&sentinel.brain, Some(Brain::Redoubt(core)) if !core.has_said_farewell(now))
            };
            for (s, life) in Vec::from_iter(staying.extract_if(.., |leaver| has_left(self, *leaver))) {
                if self.sentinels[s].lives == life {
                    self.crash_sentinel(s);
                    nemesis.start_sentinel_later(self, s);
                }
            }
        }
    }

    /// Checks the reason for which a Sentinel ends the set.
    pub(super) fn check_ending(&mut self, s: usize, event: &Event) {
        let Event::SetEnded { reason, .. } = event else { return };
        if !self.acts.reasons.iter().any(|given| given.to_string() == *reason) {
            self.violated(Rule::Lasts, format!("{} ends the set, since {reason}", self.sentinel_name(s)));
        }
        self.note_end();
    }

    /// Checks that no record ends an automatic set without such a reason.
    pub(super) fn check_lasting(&mut self, record: &Record) {
        let was_automatic = self.records.all.values().any(|earlier| earlier.settings.is_automatic);
        if was_automatic && !record.settings.is_on() && !self.acts.has_ended_set {
            self.violated(Rule::Lasts, format!("the record {record} ends the set"));
        }
    }

    fn note_end(&mut self) {
        (self.acts.has_ended_set, self.promise.is_over) = (true, true);
    }
}
