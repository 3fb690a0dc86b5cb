//! The in-sync set in the simulator. Clients write and read all the time, and the simulation stops when a guarantee is
//! violated.
//!
//! `losses` has the runs that lose a write without the rules, `service` those that stop the service or make a read stale, and
//! `healing` sick hosts and power cuts, `stranded` hosts that cannot hold the virtual IP, `pops` the replies
//! that carry removed data, `reboots` disks that lie, `silent_hosts` dead hosts, `zones` the loss of a zone, `sites` a standby,
//! and `operations` what operators do.
//! A story that names mistakes is told again with each of them planted, and must then break a rule.

mod healing;
mod losses;
mod operations;
mod pops;
mod reboots;
mod service;
mod silent_hosts;
mod sites;
mod stranded;
mod zones;

use redoubt_insync::{Mistake, Settings, Sickness, State, Step};
use redoubt_planted::Planted;
use redoubt_sim::checks::Rule;
use redoubt_sim::files::Folder;
use redoubt_sim::node::Life;
use redoubt_sim::plan::{Flaw, Kind, Plan, ReplicaMistake, SentinelMistake};
use redoubt_sim::time::{MS, SECOND, Us};
use redoubt_sim::world::World;
use redoubt_simnode::{Exception, Persistence};

/// The indices of the nodes; A begins as the master. The hosts of the Sentinels are 0, 1 and 2.
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

fn target(target: u32) -> Settings {
    Settings { target, ..Settings::default() }
}

/// A plan with three Sentinels and a down-after of one second.
fn plan(nodes: usize, replicas_in_set: u32) -> Plan {
    Plan { introduced: true, insync: Some(target(replicas_in_set)), ..Plan::calm(1, 3, nodes) }
}

fn pair() -> Plan {
    plan(2, 1)
}

fn begun(plan: Plan) -> World {
    let mut world = World::new(plan);
    world.history = Some(Vec::new());
    (world.tracing, world.verbose) = (std::env::var_os("REDOUBT_SIM_TRACE").is_some(), true);
    world
}

/// Runs the scenario `story` in a deployment that has run for a while. Service has to come back when all faults are
/// healed.
fn tell(plan: Plan, flaws: &[(Flaw, Rule)], story: impl Fn(&mut World)) {
    for flaw in std::iter::once(None).chain(flaws.iter().map(Some)) {
        let mut world = begun(Plan { planted: Planted::new(flaw.map(|f| f.0)), ..plan.clone() });
        heal(&mut world);
        world.run(1500 * MS);
        (world.service.longest_pause, world.history) = (0, Some(Vec::new()));
        story(&mut world);
        heal(&mut world);
        assert_eq!(
            world.violation.as_ref().map(|v| v.rule),
            flaw.map(|f| f.1),
            "{flaw:?}: {:?}",
            world.violation
        );
    }
}

/// Asserts a condition, unless the run has a planted mistake.
#[track_caller]
fn expect(w: &World, holds: bool) {
    let is_flawed = w.plan.planted.get().is_some();
    assert!(
        holds || is_flawed,
        "at {} ms, longest pause {} ms, {:?}",
        w.age() / MS,
        w.service.longest_pause / MS,
        w.violation
    );
}

#[track_caller]
fn until(w: &mut World, done: impl Fn(&World) -> bool) {
    let is_done = w.run_until(10 * SECOND, done);
    expect(w, is_done);
}

/// Heals every fault, and waits until all Sentinels and nodes agree and the in-sync set is complete.
#[track_caller]
fn heal(w: &mut World) {
    w.partition(&[]);
    w.rejecting.clear();
    w.service.only_reads.clear();
    for s in 0..w.sentinels.len() {
        w.cure_disk(s);
        if w.sentinels[s].life == Life::Dead {
            w.start_sentinel(s);
        }
    }
    for n in 0..w.nodes.len() {
        (w.nodes[n].sickness, w.servers[n].refuses) = (None, false);
        if w.servers[n].life == Life::Dead { w.start_node(n) } else { w.continue_node(n) }
    }
    let agrees = (0..600).any(|_| {
        w.run(50 * MS);
        w.agreed().is_ok()
    });
    expect(w, agrees);
}

fn cut(w: &mut World, one: usize, others: &[usize]) {
    for other in others {
        w.routes.cut(one, *other);
        w.routes.cut(*other, one);
    }
    w.routes_changed();
}

fn cut_nodes(w: &mut World, one: usize, other: usize) {
    cut(w, w.host_of_node(one), &[w.host_of_node(other)]);
}

fn restart(w: &mut World, n: usize, folder: Folder) {
    w.kill_node(n);
    w.servers[n].folder = folder;
    w.start_node(n);
}

fn state(w: &World, n: usize) -> State {
    w.nodes[n].member().status().state
}

#[track_caller]
fn takes_over(w: &mut World, n: usize) {
    until(w, |w| state(w, n) == State::Serving);
    writes_go_on(w);
}

#[track_caller]
fn writes_go_on(w: &mut World) {
    let since = w.now + 20 * MS;
    until(w, |w| w.service.written_at > since);
}

#[track_caller]
fn nothing_is_acknowledged(w: &mut World) {
    let since = w.now + 20 * MS;
    w.run(3 * SECOND);
    expect(w, w.service.written_at < since);
}

#[track_caller]
fn paused_at_most(w: &mut World, limit: Us) {
    writes_go_on(w);
    expect(w, w.service.longest_pause <= limit);
}

/// Cuts node `n` off from node A, which then acknowledges writes without it.
fn leave_out(w: &mut World, n: usize) {
    cut_nodes(w, A, n);
    until(w, |w| !w.members().contains(&n));
    writes_go_on(w);
}

/// Waits until a leader's `ask` order to a new master is in flight. Returns the leader.
#[track_caller]
fn until_asked(w: &mut World) -> usize {
    w.records.order = None;
    until(w, |w| w.records.order.as_ref().is_some_and(|(.., order)| matches!(order.step, Step::Ask(..))));
    w.records.order.as_ref().map_or(0, |(leader, ..)| *leader)
}

/// The text of a Sentinel's reply to `SENTINEL <line>`.
fn say(w: &mut World, s: usize, line: &str) -> String {
    let reply = w.ask(s, &["SENTINEL"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    let items = reply.as_slice().unwrap_or(std::slice::from_ref(&reply)).iter();
    let words = items.filter_map(|item| item.error_text().or(item.as_bytes())).map(String::from_utf8_lossy);
    words.collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn says(w: &mut World, s: usize, line: &str, part: &str) {
    let reply = say(w, s, line);
    println!("{line}: {reply}");
    expect(w, reply.contains(part));
}
