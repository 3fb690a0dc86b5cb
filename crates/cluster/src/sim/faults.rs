//! The faults of a simulated run, and the operators' commands during it.

use rand::RngExt;

use super::Outcome;
use super::plan::Plan;
use super::world::World;
use crate::mistakes::Mistake;
use crate::{Command, Ms, Takeover};

/// A fault or a recovery in the simulated world.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// Injects a random fault, and schedules the next one.
    Any,
    /// A process is killed, and started again later.
    Kill { host: usize },
    /// A process is started again.
    Start { host: usize },
    /// A node begins to shut down.
    ShutDown { host: usize },
    /// A process ends, and is soon started again without its data.
    ReturnEmpty { host: usize },
    /// The host that runs on foreign files gets its own files back.
    Unmask,
    /// A script with a stale address sends one host a CLUSTER MEET for another.
    Meet { host: usize, with: usize },
    /// The network partition ends.
    Heal,
    /// Message latency returns to normal.
    Calm,
}

impl World {
    /// Runs one simulation: a phase with faults, then one without.
    pub fn run(seed: u64, plan: Plan, planted: Option<Mistake>, trace: bool) -> Outcome {
        let mut world = World::new(seed, plan, planted);
        world.trace = trace;
        if world.plan.returns {
            world.prepare_returns();
        }
        let calm = if world.plan.returns { 0 } else { 3000 };
        world.schedule(calm, Fault::Any);
        let end = world.now + calm + world.plan.faults_ms;
        world.run_until(end, |_| false);
        world.plan.faults_ms = 0;
        let awake = world.hosts.iter().map(|host| host.stopped_until).max().unwrap_or(0);
        world.run_until(awake, |_| false);
        world.make_peace();
        world.demand(World::absence_is_known);
        world.unmask();
        let agreed_after_ms = world.demand(World::agreement);
        world.demand(World::slot_is_open);
        if world.plan.returns && world.plan.classic == 0 && world.checks.broken.is_none() {
            world.run_a_clone();
            world.demand(World::agreement);
        }
        Outcome { agreed_after_ms, ..world.outcome() }
    }

    /// Waits for a condition that must come true once the faults have ended. Returns how long it took.
    fn demand(&mut self, state: fn(&World) -> Result<(), String>) -> Ms {
        let from = self.now;
        while self.checks.broken.is_none() {
            let Err(missing) = state(self) else { break };
            if self.now >= from + self.plan.agreement_bound_ms() {
                for (at, host) in self.hosts.iter().enumerate().filter(|_| self.trace) {
                    println!("host {at} sees\n{:#?}", host.machine);
                }
                self.checks.break_rule(self.now, format!("no agreement: {missing}"));
            }
            self.run_until(self.now + 50, |_| false);
        }
        self.now - from
    }

    pub(super) fn make_peace(&mut self) {
        self.net.heal();
        self.jitter_ms = 0;
        for host in 0..self.hosts.len() {
            let machine = &mut self.hosts[host];
            (machine.slow_disk_until, machine.bad_disk_until, machine.failing_syncs_until) = (0, 0, 0);
            machine.port_blocked_until = 0;
            self.ask(host, |bus, now| bus.set_shutting_down(now, false));
            self.cure(host);
            self.start(host);
        }
        if self.trace {
            println!("{:>7} peace", self.now);
        }
    }

    pub(super) fn suffer(&mut self, fault: Fault) {
        match fault {
            // With `faults_ms` at 0, inject no new faults; scheduled recoveries still happen.
            Fault::Any
            | Fault::Kill { .. }
            | Fault::ShutDown { .. }
            | Fault::ReturnEmpty { .. }
            | Fault::Unmask
            | Fault::Meet { .. }
                if self.plan.faults_ms == 0 => {}
            Fault::Any if self.plan.sets.is_some() => {
                if !self.something_hits_a_shard() {
                    self.something_happens();
                }
                let next = self.rng.random_range(10..450);
                self.schedule(next, Fault::Any);
            }
            Fault::Any => {
                self.something_happens();
                let next = self.rng.random_range(50..2500);
                self.schedule(next, Fault::Any);
            }
            Fault::Kill { host } => self.kill_for_a_while(host),
            Fault::Start { host } => self.start(host),
            Fault::ShutDown { host } => self.shut_down(host),
            Fault::ReturnEmpty { host } => self.return_empty(host),
            Fault::Unmask => self.unmask(),
            Fault::Meet { host, with } => {
                // Only meet a host that serves slots from foreign files: a new, empty node would rightly be let in.
                if self.hosts[with].own.is_some() && self.hosts[with].serves(0) {
                    let meet = Command::Meet { ip: self.plan.ip(with).into(), port: 7000, bus_port: None };
                    let done = self.command(host, meet);
                    self.note(host, &format!("is told to meet host {with}: {done:?}"));
                }
            }
            Fault::Heal => self.net.heal(),
            Fault::Calm => self.jitter_ms = 0,
        }
    }

    fn something_happens(&mut self) {
        let host = self.rng.random_range(0..self.hosts.len());
        if self.plan.returns && self.rng.random_bool(0.6) {
            return self.something_returns(host);
        }
        let long = 4 * self.plan.node_timeout_ms;
        match self.rng.random_range(0..12) {
            0..=1 => self.kill_for_a_while(host),
            2 => {
                // Simulate a rack failure: several machines go down at the same moment.
                for host in 0..self.hosts.len() {
                    if self.rng.random_bool(0.4) {
                        self.kill_for_a_while(host);
                    }
                }
            }
            3 => self.split(long),
            4 => {
                let other = self.rng.random_range(0..self.hosts.len());
                self.net.routes.cut(host, other);
                self.heal_after(long);
            }
            5..=6 => {
                let machine = &mut self.hosts[host];
                machine.stopped_until = self.now + self.rng.random_range(10..long);
                self.note(host, "stands still");
            }
            7 => {
                // Sometimes the hosts share their storage, and it is slow for all of them.
                let shared = self.rng.random_bool(0.5);
                let until = self.now + long;
                let machines = self.hosts.iter_mut().enumerate().filter(|(at, _)| shared || *at == host);
                machines.for_each(|(_, machine)| machine.slow_disk_until = until);
            }
            8 => self.hosts[host].bad_disk_until = self.now + long / 2,
            9 => self.hosts[host].wall_ahead_ms = self.rng.random_range(0..2_000_000_000_000),
            10 => {
                self.jitter_ms = self.rng.random_range(0..self.plan.node_timeout_ms / 4);
                self.schedule(long, Fault::Calm);
            }
            _ => {
                let takeover = if self.rng.random_bool(0.7) { Takeover::Agreed } else { Takeover::Forced };
                let done = self.command(host, Command::Failover(takeover));
                self.note(host, &format!("is told to fail over: {done:?}"));
            }
        }
    }

    pub(super) fn kill_for_a_while(&mut self, host: usize) {
        let power = self.rng.random_bool(0.7);
        self.kill(host, power);
        let back = self.rng.random_range(10..8 * self.plan.node_timeout_ms);
        self.schedule(back, Fault::Start { host });
    }

    /// Cuts some hosts off from all others.
    fn split(&mut self, long: Ms) {
        let sides: Vec<bool> = self.hosts.iter().map(|_| self.rng.random_bool(0.3)).collect();
        let inside: Vec<usize> = (0..sides.len()).filter(|host| sides[*host]).collect();
        if self.plan.down_on_refused_ms > 0 && self.rng.random_bool(0.5) {
            self.reject(&inside);
        } else {
            self.net.routes.partition(inside);
            self.note(0, &format!("network falls apart: {sides:?}"));
        }
        self.heal_after(long);
    }

    fn heal_after(&mut self, long: Ms) {
        let heal = self.rng.random_range(100..2 * long);
        self.schedule(heal, Fault::Heal);
    }
}
