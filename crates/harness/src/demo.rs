//! `redoubt-lab demo`: one round of [`compare`](crate::compare) in this process, told as it happens.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::binaries::own_name;
use crate::client::{self, Role};
use crate::compare::System;
use crate::compare::faults::Step;
use crate::compare::results::Mode;
use crate::compare::round::{Measured, Order, conduct};
use crate::compare::scenario::Scenario;
use crate::compare::stage::Stage;
use crate::deployment::same_data;
use crate::error::{LabError, Result};
use crate::fault::Fault;
use crate::scratch::Scratch;
use crate::subscription::Subscription;
use crate::up::starting;
use crate::view::View;

/// How long the load runs before the fault, and again before the old master returns.
const STEADY_MS: u64 = 1_500;
const REFRESH: Duration = Duration::from_millis(250);
const ROLE_LIMIT: Duration = Duration::from_millis(200);

/// The main events of a failover, each with its description. The other events repeat them in more detail.
const TOLD: [(&str, &str); 3] = [
    ("+sdown", "a Sentinel has no answer from the master any more"),
    ("+odown", "the Sentinels agree that the master is down"),
    ("+promoted-slave", "a replica is promoted"),
];

/// Shows one failover of `scenario`'s deployment from start to end. Fails if an acknowledged write was lost.
pub async fn demo(mut scenario: Scenario, system: System, fault: Fault, scratch: Scratch) -> Result<()> {
    let (view, mode) = (Arc::new(View::new()), scenario.modes[0]);
    fault.repeat_in(&mut scenario, 1, 1);
    for planned in &mut scenario.faults {
        (planned.at_ms, planned.for_ms) = (planned.at_ms.max(STEADY_MS), STEADY_MS);
    }
    fault.be_patient_in(&mut scenario);
    view.say(&starting(&scenario));
    let order = Order::here(scenario, system, mode);
    let mut stage = Stage::start(&order, scratch.path()).await?;
    view.say(&format!("all of them know each other; files and logs are in {}", scratch.path().display()));

    let mut watchers = JoinSet::new();
    let what = match mode {
        Mode::Sentinel => {
            watchers.spawn(tell_events(view.clone(), Subscription::start(&stage.guides()).await?));
            "the master".into()
        }
        Mode::Cluster => {
            let slots = stage.slots().await.swap_remove(0);
            format!("the master of slots {}-{}", slots.first().unwrap_or(&0), slots.last().unwrap_or(&0))
        }
    };
    let (old, traffic) = (stage.masters[0], stage.start_load(&order)?);
    let nodes = stage.nodes().iter().map(|node| (node.name().to_string(), node.addr())).collect();
    watchers.spawn(show_state(view.clone(), nodes, traffic.counter()));
    let whom = if mode == Mode::Cluster { "all masters" } else { "the master that the Sentinels name" };
    view.say(&format!("{} clients write to {whom}", order.groups().len()));

    let tell = |step: Step<'_>| narrate(&step, fault, &what).iter().for_each(|line| view.say(line));
    let (measured, history) = conduct(&order, &mut stage, &traffic, &tell).await?;
    if let Some(why) = &measured.round.not_recovered {
        return Err(LabError::Other(why.clone()));
    }
    let [old, new] = [old, stage.masters[0]].map(|node| &stage.nodes()[node]);
    if old.name() != new.name() {
        view.say(&format!("{} is back as a replica of {}", old.name(), new.name()));
        if mode == Mode::Sentinel {
            same_data(&traffic, &history, new, old).await?;
            view.say(&format!("{} has all data of {}", old.name(), new.name()));
        }
    }
    watchers.shutdown().await;
    view.finish();
    if let Some(file) = history.keep_in(&scratch)? {
        view.say(&format!("every request is kept: {} history check {}", own_name(), file.display()));
    }
    conclude(&measured, fault.detection_ms(order.scenario.down_after_ms, measured.short_timeouts))
}

/// A step in words for people who see a failover for the first time. `what` says what the victim is.
fn narrate(step: &Step<'_>, fault: Fault, what: &str) -> Option<String> {
    match (step, fault) {
        (Step::Injected(region), Fault::Sigkill) => {
            Some(format!("{}, {what}, is killed (SIGKILL)", region.victims[0]))
        }
        (Step::Injected(region), Fault::Sigstop) => {
            Some(format!("{}, {what}, hangs (SIGSTOP)", region.victims[0]))
        }
        (Step::Injected(region), _) => Some(format!("{}, {what}, is asked to hand over", region.victims[0])),
        (Step::Healed(_), Fault::Coordinated) => None,
        (Step::Healed(region), _) => Some(format!("{} runs again", region.victims[0])),
        (Step::Replaced(_) | Step::Note(_), _) => Some(step.to_string()),
    }
}

/// Prints the round's figures. Fails if an acknowledged write was lost.
fn conclude(Measured { round, .. }: &Measured, detection_ms: u64) -> Result<()> {
    let (outage_ms, acknowledged, lost) =
        (round.outage.length_ms(), round.findings.acknowledged, round.findings.lost);
    println!(
        "\nOutage:  {outage_ms:.0} ms, of which {detection_ms} ms are the set time after which a master counts as down.\n\
         Writes:  {acknowledged} acknowledged, {lost} lost."
    );
    match lost {
        0 => Ok(()),
        _ => Err(LabError::Other(format!("{lost} of {acknowledged} acknowledged writes were lost"))),
    }
}

/// Prints each step of the failover once, when the first Sentinel publishes it.
async fn tell_events(view: Arc<View>, subscription: Subscription) {
    let (mut seen, mut steps) = (0, TOLD.to_vec());
    loop {
        for event in subscription.events(seen) {
            seen += 1;
            // Replicas and Sentinels go down as well, but only the master's events are shown.
            let about_master = event.message.starts_with("master ") || event.channel == "+promoted-slave";
            if let Some(at) = steps.iter().position(|(name, _)| about_master && *name == event.channel) {
                let (name, words) = steps.remove(at);
                view.say_at(event.at, &format!("{words} ({name})"));
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Keeps the nodes' roles and the rate of writes at the bottom of the view.
async fn show_state(view: Arc<View>, nodes: Vec<(String, SocketAddr)>, acknowledged: impl Fn() -> u64) {
    let mut before = (0, Instant::now());
    loop {
        let total = acknowledged();
        let rate = (total - before.0) as f64 / before.1.elapsed().as_secs_f64().max(0.001);
        before = (total, Instant::now());
        let mut state = Vec::new();
        for (name, addr) in &nodes {
            state.push(format!("{name} {addr} {}", describe_role(*addr).await));
        }
        state.push(format!("{rate:.0} writes/s, {total} acknowledged"));
        view.show(state);
        tokio::time::sleep(REFRESH).await;
    }
}

async fn describe_role(addr: SocketAddr) -> String {
    let answer: Result<String> =
        match tokio::time::timeout(ROLE_LIMIT, client::ask(addr, ROLE_LIMIT, &["INFO", "replication"])).await
        {
            Ok(answer) => answer,
            Err(_elapsed) => return "no answer".into(),
        };
    match answer.map(|text| Role::from_info(&client::info_fields(&text))) {
        Ok(Ok(Role::Master { online_replicas, .. })) => format!("master of {online_replicas}"),
        Ok(Ok(Role::Replica { link_up, .. })) => {
            format!("replica, link {}", if link_up { "up" } else { "down" })
        }
        Ok(Err(what)) => what,
        Err(LabError::Redis { source, .. }) if source.is_timeout() => "no answer".into(),
        Err(_) => "down".into(),
    }
}
