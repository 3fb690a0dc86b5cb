//! Simulated deployments in which one thing happens at a time.

use redoubt_sim::files::Folder;
use redoubt_sim::node::Life;
use redoubt_sim::plan::{Kind, Plan};
use redoubt_sim::sentinel::Fuse;
use redoubt_sim::time::{MS, SECOND, Us};
use redoubt_sim::world::World;
use redoubt_simkit::seeds::short_or_long;

/// The deployment of a plan, connected and in good health.
pub fn settled(plan: Plan) -> World {
    let mut world = World::new(plan);
    world.history = Some(Vec::new());
    (world.tracing, world.verbose) = (std::env::var_os("REDOUBT_SIM_TRACE").is_some(), true);
    world.start();
    world.run(25 * SECOND);
    assert_eq!(world.agreed(), Ok(()));
    world
}

pub fn introduced(seed: u64, sentinels: usize, nodes: usize) -> Plan {
    Plan { introduced: true, failover_timeout_ms: 10_000, ..Plan::calm(seed, sentinels, nodes) }
}

/// The times at which an event was published since `from`, in milliseconds after that.
fn times(world: &World, event: &str, from: Us) -> Vec<u64> {
    let history = world.history.as_ref().expect("a history");
    history.iter().filter(|p| p.event == event && p.at >= from).map(|p| (p.at - from) / MS).collect()
}

pub fn await_agreement(world: &mut World, bound: Us) {
    let mut passed = 0;
    while let Err(why) = world.agreed() {
        assert!(passed < bound, "{why}");
        world.run(100 * MS);
        passed += 100 * MS;
    }
    assert_eq!(world.violation, None);
}

#[test]
fn twenty_masters_that_die_at_once_are_replaced_as_fast_as_one() {
    let seeds = short_or_long(3, 20);
    let mut epochs = 0;
    for seed in 0..seeds {
        let mut world = settled(Plan { masters: 20, ..introduced(seed, 3, 3) });
        let died_at = world.now;
        (0..20).for_each(|m| world.kill_node(3 * m));
        world.run(1_500 * MS);
        let switched = times(&world, "+switch-master", died_at);
        assert_eq!(switched.len(), 60, "three Sentinels tell of twenty masters");
        assert!(switched.iter().all(|ms| *ms < 1_250), "{switched:?}");
        epochs += times(&world, "+new-epoch", died_at).len() / 3;
        (0..20).for_each(|m| world.start_node(3 * m));
        await_agreement(&mut world, 40 * SECOND);
    }
    // The number of epochs that a run takes is random, from two to six.
    assert!(
        epochs as u64 <= 4 * seeds,
        "{epochs} epochs in {seeds} runs, whose twenty elections could share one"
    );
}

#[test]
fn every_mixture_with_the_original_fails_over_and_agrees() {
    for seed in 0..4 {
        for ours in 0..8 {
            let kind = |s: usize| if ours & (1 << s) != 0 { Kind::Redoubt } else { Kind::Classic };
            // With a down-after below 1500 ms, redis-sentinel may suspect a new master right after the switch.
            let sentinels = (0..3).map(kind).collect();
            let plan = Plan { sentinels, down_after_ms: 2_000, ..introduced(seed, 3, 3) };
            let mut world = settled(plan);
            for _ in 0..3 {
                let master = (0..3).find(|n| world.servers[*n].of.is_none()).expect("a master");
                world.kill_node(master);
                world.run(12 * SECOND);
                let new = (0..3).find(|n| world.servers[*n].of.is_none() && *n != master);
                assert!(new.is_some(), "seed {seed}, mixture {ours}: nobody took over");
                world.start_node(master);
                // redis-sentinel corrects a stray master only after the grace and INFO periods, and waits after a vote.
                await_agreement(&mut world, 60 * SECOND);
            }
            assert_eq!(world.checks.failovers, 3, "seed {seed}, mixture {ours}");
        }
    }
}

/// The reference times were measured with redis-sentinel 7 on three Sentinels, a master and two replicas, down-after
/// 1000 ms: mean 1043 (1022 to 1064) to the first +sdown, 1242 (1180 to 1275) to +elected-leader, 2197 (2158 to 2253)
/// to +promoted-slave, 2264 (2208 to 2321) to the observers' +switch-master, 3296 (3250 to 3347) to the leader's own.
#[test]
fn the_model_of_the_original_takes_as_long_as_the_original() {
    let (mut elected, mut promoted, mut observed, mut led, mut twice) = (0, 0, 0, 0, 0);
    const ROUNDS: u64 = 20;
    for seed in 0..ROUNDS {
        let plan = Plan { sentinels: vec![Kind::Classic; 3], ..introduced(seed, 3, 3) };
        let mut world = settled(plan);
        let died_at = world.now;
        world.kill_node(0);
        world.run(6 * SECOND);
        let first = |event: &str| times(&world, event, died_at)[0];
        assert!((1_000..1_200).contains(&first("+sdown")), "{}", first("+sdown"));
        elected += first("+elected-leader");
        promoted += first("+promoted-slave");
        let mut switched = times(&world, "+switch-master", died_at);
        switched.sort_unstable();
        // Now and then redis-sentinel replaces the new master as well.
        twice += u64::from(switched.len() > 3);
        observed += switched[0];
        led += switched[2];
    }
    let means = [elected, promoted, observed, led].map(|sum| sum / ROUNDS);
    for (mean, range) in means.iter().zip([1_100..1_450, 1_900..2_500, 2_000..2_600, 3_000..3_600]) {
        assert!(range.contains(mean), "means of election, promotion, observers, leader: {means:?}");
    }
    assert!(twice <= ROUNDS / 4, "{twice} of {ROUNDS} failovers were followed by another");
}

#[test]
fn an_operators_failovers_under_load_lose_no_write() {
    for coordinated in [true, false] {
        let (mut lost, mut done) = (0, 0);
        for seed in 0..10 {
            let plan = Plan { lag: 40 * MS, ..introduced(seed, 3, 3) };
            let mut world = settled(plan);
            for round in 0..3 {
                world.fail_over((seed as usize + round) % 3, 0, coordinated);
                world.run(2 * SECOND);
                await_agreement(&mut world, 40 * SECOND);
            }
            lost += world.lost_writes;
            done += world.checks.failovers;
        }
        assert_eq!(done, 30, "coordinated: {coordinated}");
        assert_eq!(lost, 0, "coordinated: {coordinated}");
    }
}

#[test]
fn a_former_master_that_comes_back_takes_no_writes_behind_its_guard() {
    for rejoin_guard in [true, false] {
        let mut world = settled(Plan { rejoin_guard, ..introduced(3, 3, 3) });
        world.kill_node(0);
        world.run(5 * SECOND);
        let new = (0..3).find(|n| *n != 0 && world.servers[*n].of.is_none()).expect("a new master");
        let lag = world.nodes[0].offset().saturating_sub(world.servers[new].promoted_at);
        world.start_node(0);
        assert_eq!((world.servers[0].of, world.nodes[0].repl.feed.is_guarded()), (None, rejoin_guard));
        // The master is out of the Sentinels' reach for a moment, but not out of its clients'.
        for s in 0..3 {
            world.routes.cut(s, world.host_of_node(0));
        }
        world.routes_changed();
        world.run(200 * MS);
        for s in 0..3 {
            world.routes.heal(s, world.host_of_node(0));
        }
        world.routes_changed();
        await_agreement(&mut world, 20 * SECOND);
        assert!(!world.nodes[0].repl.feed.is_guarded());
        // Writes that the master had beyond its successor when it died are lost either way; with the guard no more are
        // lost.
        let added = world.lost_writes.saturating_sub(lag);
        assert_eq!(added == 0, rejoin_guard, "{added} bytes more than the {lag} at its death");
    }
}

#[test]
fn a_guarded_master_that_nobody_replaced_is_confirmed_and_goes_on() {
    let mut world = settled(Plan { rejoin_guard: true, ..introduced(4, 3, 2) });
    [1, 0].into_iter().for_each(|n| world.kill_node(n));
    world.run(300 * MS);
    world.start_node(0);
    assert!(world.nodes[0].repl.feed.is_guarded());
    assert!(world.run_until(20 * SECOND, |w| !w.nodes[0].repl.feed.is_guarded()), "a majority stands by it");
    assert_eq!((world.servers[0].of, world.checks.failovers), (None, 0));
}

/// Kills the master and restarts it within down-after, with a snapshot that is older than its replicas' data.
fn overtaken(plan: Plan) -> (World, u64) {
    let mut world = settled(Plan { rejoin_guard: true, down_after_ms: 5_000, ..plan });
    world.servers[0].folder = Folder::Older;
    world.kill_node(0);
    world.run(300 * MS);
    let held = world.nodes[1].offset();
    world.start_node(0);
    assert!(world.nodes[0].repl.feed.is_guarded() && world.nodes[0].offset() < held);
    (world, held)
}

#[test]
fn a_master_that_comes_back_with_less_than_its_replicas_hold_is_replaced_and_follows() {
    for classic in 0..2 {
        for seed in 0..10 {
            let mut plan = introduced(seed, 3, 3);
            plan.sentinels[..classic].fill(Kind::Classic);
            let (mut world, held) = overtaken(plan);
            let replaced = |w: &World| (1..3).any(|n| w.servers[n].of.is_none());
            assert!(world.run_until(4 * SECOND, replaced), "seed {seed}: nobody took over within down-after");
            let new = (1..3).find(|n| world.servers[*n].of.is_none()).expect("a new master");
            assert!(world.servers[new].promoted_at >= held.min(world.nodes[3 - new].offset()), "seed {seed}");
            await_agreement(&mut world, 40 * SECOND);
            assert_eq!((world.servers[0].of, world.checks.failovers), (Some(new), 1), "seed {seed}");
            assert!(world.nodes[0].offset() >= held, "seed {seed}: it has the newer writes again");
        }
    }
}

#[test]
fn a_returned_master_waits_for_a_replica_that_holds_more_and_cannot_be_reached() {
    let (mut world, held) = overtaken(introduced(1, 3, 2));
    world.stop_node(1);
    world.run(4 * SECOND);
    assert!(world.nodes[0].repl.feed.is_guarded(), "it is not confirmed at the cost of the newer writes");
    world.continue_node(1);
    assert!(world.run_until(8 * SECOND, |w| w.servers[1].of.is_none()), "the replica is back and takes over");
    await_agreement(&mut world, 40 * SECOND);
    assert!(world.nodes[0].offset() >= held);

    // If the replica does not come back, the master resumes serving after failover-timeout.
    let (mut world, _) = overtaken(introduced(1, 3, 2));
    let since = world.now;
    world.kill_node(1);
    assert!(world.run_until(30 * SECOND, |w| !w.nodes[0].repl.feed.is_guarded()));
    assert!((10 * SECOND..13 * SECOND).contains(&(world.now - since)), "{}", world.now - since);
}

#[test]
fn a_master_whose_host_refuses_is_replaced_sooner_where_that_is_asked_for() {
    let mut took = Vec::new();
    for down_on_refused_ms in [0, 100] {
        let mut world = settled(Plan { down_on_refused_ms, ..introduced(5, 3, 3) });
        let died_at = world.now;
        world.kill_node(0);
        world.run(2 * SECOND);
        took.push(times(&world, "+switch-master", died_at)[0]);
    }
    assert!((900..1_150).contains(&took[0]) && (100..300).contains(&took[1]), "{took:?}");
}

#[test]
fn a_machine_that_vanishes_is_noticed_as_late_as_one_that_hangs_and_no_later() {
    for lost in [true, false] {
        let mut world = settled(introduced(6, 3, 3));
        let at = world.now;
        if lost {
            world.lose_node(0)
        } else {
            world.stop_node(0)
        }
        world.run(2 * SECOND);
        let switched = times(&world, "+switch-master", at);
        assert!(switched.len() == 3 && switched[2] < 1_200, "lost: {lost}, {switched:?}");
    }
}

/// Crashes each Sentinel at each disk write of a failover, before or after the write reached the disk.
#[test]
fn a_crash_at_any_write_of_a_failover_breaks_no_rule() {
    let classic = |classic: usize| {
        let kind = |s: usize| if s < classic { Kind::Classic } else { Kind::Redoubt };
        Plan { sentinels: (0..3).map(kind).collect(), ..introduced(8, 3, 3) }
    };
    let mut points = 0;
    for plan in [classic(0), classic(1), classic(2)] {
        let mut world = settled(plan.clone());
        let before: Vec<u32> = world.sentinels.iter().map(|s| s.writes).collect();
        world.kill_node(0);
        world.run(20 * SECOND);
        let writes: Vec<u32> =
            world.sentinels.iter().zip(before).map(|(s, before)| s.writes - before).collect();
        assert!(writes.iter().all(|n| *n > 0), "{writes:?}");
        for (s, writes) in writes.into_iter().enumerate() {
            for (after, written) in (0..writes).flat_map(|n| [(n, false), (n, true)]) {
                let mut world = settled(plan.clone());
                world.sentinels[s].fuse = Some(Fuse { after, written });
                world.kill_node(0);
                let crashed = world.run_until(20 * SECOND, |w| w.sentinels[s].life == Life::Dead);
                world.run(700 * MS);
                if crashed {
                    world.start_sentinel(s);
                    points += 1;
                }
                // redis-sentinel waits for twice the failover timeout if the Sentinel it voted for did not complete the
                // failover.
                world.run_until(40 * SECOND, |w| w.checks.failovers > 0);
                world.start_node(0);
                let bound = world.plan.agreement_bound();
                await_agreement(&mut world, bound);
                assert_eq!(world.violation, None, "Sentinel {s}, write {after}, on disk: {written}");
                assert!(world.checks.failovers > 0, "Sentinel {s}, write {after}, on disk: {written}");
            }
        }
    }
    println!("{points} crashes");
    assert!(points > 30, "only {points} crashes");
}
