//! One run: a deployment settles, faults are injected, then they end, after which everybody must agree within the
//! plan's bound and stay so.

use super::checks::{Rule, Violation};
use super::faults::Nemesis;
use super::plan::{Plan, Scenario};
use super::sick_hosts::SickHosts;
use super::time::{MS, Us};
use super::world::World;

/// The outcome of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The run's seed.
    pub seed: u64,
    /// The run's scenario.
    pub scenario: Scenario,
    /// Failovers that were completed.
    pub failovers: u64,
    /// The simulated time that passed, in milliseconds.
    pub virtual_ms: u64,
    /// The time until all Sentinels and nodes agreed, and the bound for that time, in milliseconds.
    pub agreed_in_ms: (u64, u64),
    /// The behaviour of redis-sentinel itself that ended the run early, if any.
    pub by_original: Option<Violation>,
    /// The first rule that was broken.
    pub violation: Option<Violation>,
}

/// The choice of what a run prints while it goes on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// Print the simulation's events.
    pub events: bool,
    /// Print the Sentinels' logs as well.
    pub logs: bool,
}

/// Runs a plan. A panic is a broken rule as well.
pub fn run(plan: Plan, scenario: Scenario, trace: Trace) -> Outcome {
    let (seed, bound) = (plan.seed, plan.agreement_bound());
    let mut outcome = Outcome {
        seed,
        scenario,
        failovers: 0,
        virtual_ms: 0,
        agreed_in_ms: (0, bound / MS),
        by_original: None,
        violation: None,
    };
    let told = std::panic::catch_unwind(|| {
        let mut world = World::new(plan);
        (world.tracing, world.verbose) = (trace.events, trace.logs);
        let agreed_in = story(&mut world, scenario.story(seed));
        (world.checks.failovers, world.age(), agreed_in, world.violation)
    });
    match told {
        Ok((failovers, age, agreed_in, violation)) => {
            outcome.failovers = failovers;
            outcome.virtual_ms = age / MS;
            outcome.agreed_in_ms.0 = agreed_in / MS;
            match violation {
                Some(v) if v.rule == Rule::OriginalsOwn => outcome.by_original = Some(v),
                other => outcome.violation = other,
            }
        }
        Err(cause) => {
            let text = cause.downcast_ref::<String>().cloned();
            let text = text.or(cause.downcast_ref::<&str>().map(|t| t.to_string()));
            let text = format!("panic: {}", text.unwrap_or_default());
            outcome.violation = Some(Violation { at_ms: 0, rule: Rule::Sound, text });
        }
    }
    outcome
}

/// Settles the deployment, injects faults and ends them. Returns the time from their end until all Sentinels and nodes
/// agreed.
fn story(world: &mut World, scenario: Scenario) -> Us {
    if scenario == Scenario::LostVolumes {
        return super::lost_volumes::story(world);
    }
    world.start();
    settle(world);
    if scenario == Scenario::Sites {
        return super::sites::story(world);
    }
    if scenario == Scenario::Automatic {
        return super::automatic::story(world);
    }
    if scenario == Scenario::BadDisks {
        return super::bad_disks::story(world);
    }
    if scenario == Scenario::SickHosts {
        let mut sick_hosts = SickHosts::new(world);
        let mut slowest = await_agreement(world);
        for _ in 0..world.plan.rounds {
            if world.violation.is_none() {
                sick_hosts.round(world);
                slowest = slowest.max(await_agreement(world));
            }
        }
        return slowest;
    }
    let mut nemesis = Nemesis::new(world);
    for _ in 0..world.plan.rounds {
        if world.violation.is_some() {
            return 0;
        }
        nemesis.round(world, scenario);
    }
    nemesis.peace(world);
    let agreed_in = await_agreement(world);
    if world.records.rescues > 0 {
        return agreed_in.max(after_loss(world, &mut nemesis));
    }
    // No late message or timer may undo the agreement.
    if world.violation.is_none() && world.plan.seed.is_multiple_of(4) {
        world.run(world.plan.agreement_bound() / 4);
        if let Err(why) = world.agreed()
            && world.violation.is_none()
        {
            world.violated(Rule::Agreement, format!("it was undone: {why}"));
        }
    }
    agreed_in
}

/// Lets faults go on after a person has accepted a loss. Returns the time from their end until all agreed.
pub(super) fn after_loss(world: &mut World, nemesis: &mut Nemesis) -> Us {
    for _ in 0..4 {
        if world.violation.is_none() {
            nemesis.round(world, Scenario::InSync);
        }
    }
    nemesis.peace(world);
    await_agreement(world)
}

/// Lets the Sentinels connect to all instances and learn the nodes' roles.
fn settle(world: &mut World) {
    world.run(4 * world.plan.down_after_ms * MS + 20 * world.plan.delay.1);
    if world.plan.insync.is_some() {
        world.run_until(world.plan.agreement_bound(), |w| w.all_count() && w.members().len() > 1);
    }
}

pub(super) fn await_agreement(world: &mut World) -> Us {
    let (began, bound) = (world.now, world.plan.agreement_bound());
    let step = world.plan.down_after_ms.max(200) * MS / 2;
    let mut last = world.agreed();
    while last.is_err() && world.violation.is_none() {
        if world.now - began > bound {
            let why = last.err().unwrap_or_default();
            world.violated(Rule::Agreement, format!("after {} ms of peace: {why}", bound / MS));
            break;
        }
        world.rescue();
        world.pursue_switch();
        world.run(step);
        last = world.agreed();
    }
    world.now - began
}
