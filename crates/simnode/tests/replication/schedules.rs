//! The fault schedules for the simulated deployments, and the checks at their end.

use std::ops::Range;

use redoubt_simkit::seeds::Seeds;

use super::*;
use redoubt_replication::backlog::{BACKLOG_MIN_SIZE, OutputLimit};
use redoubt_replication::info::FailoverState;

fn config() -> FeedConfig {
    FeedConfig {
        backlog_size: BACKLOG_MIN_SIZE,
        diskless_sync_delay_ms: 500,
        timeout_ms: 10_000,
        ..FeedConfig::default()
    }
}

impl World {
    /// Whether all nodes hold the same data as `master`.
    fn in_sync_with(&self, master: usize) -> bool {
        let expected = &self.nodes[master];
        self.nodes.iter().all(|node| {
            let (ours, theirs) = (node.repl.feed.lineage(), expected.repl.feed.lineage());
            (ours.replid(), ours.offset(), &node.data) == (theirs.replid(), theirs.offset(), &expected.data)
        })
    }

    /// Runs until all nodes hold the same data as `master`, for at most a minute of virtual time.
    #[track_caller]
    pub(super) fn run_until_in_sync_with(&mut self, master: usize) {
        for _ in 0..600 {
            self.run_for(100);
            if self.in_sync_with(master) {
                return;
            }
        }
        let states: Vec<_> =
            self.nodes.iter().map(|n| (n.is_linked(), n.repl.feed.lineage(), &n.data)).collect();
        let tails: Vec<_> =
            self.logs.iter().map(|log| log.iter().rev().take(8).rev().collect::<Vec<_>>()).collect();
        panic!("not in sync after a minute: {states:#?} {tails:#?}");
    }

    fn full_syncs(&self, who: usize) -> u64 {
        self.nodes[who].repl.feed.stats().full
    }

    /// Aborts a FAILOVER that is still waiting. That is safe before the target was asked.
    fn give_up_waiting(&mut self, who: usize) {
        if self.nodes[who].repl.failover_state() == FailoverState::WaitingForSync {
            self.abort_failover(who);
        }
    }

    fn some_node(&mut self) -> usize {
        self.rng.random_range(0..self.nodes.len())
    }

    /// Applies one random event, which may be a fault or a recovery.
    fn disturb(&mut self, master: &mut usize) {
        match self.rng.random_range(0..100) {
            0..60 => {
                let (values, len) = (self.rng.random_range(1..4), self.rng.random_range(1..300));
                self.write(*master, values, len);
            }
            60..64 => {
                // Write more than the backlog holds.
                for _ in 0..60 {
                    self.write(*master, 1, 600);
                }
            }
            64..67 => {
                // Break a replica's newest connection, which is one of two if it has just opened its second.
                let who = self.some_node();
                if let Some((&newest, _)) = self.connections.iter().rfind(|(_, one)| one.replica == who) {
                    self.break_connection(newest);
                }
            }
            67..74 => {
                let who = self.some_node();
                self.break_link_of(who);
            }
            74..80 => {
                let who = self.some_node();
                let isolated = self.routes.is_isolated(who);
                self.isolate(who, !isolated);
            }
            80..86 => {
                let who = self.some_node();
                self.promote(who);
                *master = who;
            }
            86..97 => {
                let (who, whom) = (self.some_node(), self.some_node());
                if who != whom && who != *master {
                    self.follow(who, whom);
                }
            }
            _ => {
                let who = self.some_node();
                self.nodes[who].fails_syncs ^= true;
            }
        }
    }
}

/// A series of seeds, of which the first `short` run unless all are asked for.
fn series(all: Range<u64>, short: u64) -> Seeds {
    Seeds::new("REPLICATION", all, short)
}

/// Disturbs a deployment, then heals it, and checks that all nodes hold the same data in the end.
fn chaos(seeds: Seeds, nodes: usize, config: &FeedConfig) {
    seeds.run(|seed| {
        let mut world = World::new(seed, nodes, config);
        let mut master = 0;
        for who in 1..nodes {
            world.follow(who, if who == 1 || seed % 2 == 0 { 0 } else { who - 1 });
        }
        for _ in 0..120 {
            world.disturb(&mut master);
            let pause = world.rng.random_range(0..1_500);
            world.run_for(pause);
        }
        for who in 0..nodes {
            world.isolate(who, false);
            world.nodes[who].fails_syncs = false;
        }
        world.promote(master);
        for (i, who) in (0..nodes).filter(|who| *who != master).enumerate() {
            // The last replica follows another replica.
            let chained = i > 0 && i == nodes - 2;
            let whom = if chained {
                (0..nodes).find(|w| *w != master && *w != who).unwrap_or(master)
            } else {
                master
            };
            world.follow(who, whom);
        }
        world.write(master, 2, 100);
        world.run_until_in_sync_with(master);
        None
    });
}

#[test]
fn any_schedule_ends_in_agreement_with_three_nodes() {
    chaos(series(0..60, 20), 3, &config());
}

#[test]
fn any_schedule_ends_in_agreement_with_two_nodes() {
    chaos(series(1000..1040, 20), 2, &config());
}

#[test]
fn any_schedule_ends_in_agreement_with_payloads_from_files() {
    chaos(series(2000..2040, 20), 4, &FeedConfig { diskless_sync: false, ..config() });
}

#[test]
fn any_schedule_ends_in_agreement_with_tight_output_limits() {
    let output_limit = OutputLimit { hard_bytes: 20_000, soft_bytes: 10_000, soft_ms: 1_000 };
    chaos(series(3000..3040, 20), 3, &FeedConfig { output_limit, backlog_ttl_ms: 3_000, ..config() });
}

/// A very long run: `cargo test --release -- --ignored thousands_of_schedules`.
#[test]
#[ignore = "takes minutes"]
fn thousands_of_schedules_end_in_agreement() {
    let output_limit = OutputLimit { hard_bytes: 20_000, soft_bytes: 10_000, soft_ms: 1_000 };
    chaos(series(10_000..11_000, 1000), 3, &config());
    chaos(series(20_000..21_000, 1000), 5, &FeedConfig { output_limit, ..config() });
    chaos(
        series(30_000..31_000, 1000),
        4,
        &FeedConfig { diskless_sync: false, backlog_ttl_ms: 3_000, ..config() },
    );
    failovers(series(50_000..53_000, 3000), 3);
    failovers(series(60_000..61_000, 1000), 2);
    failovers(series(70_000..71_000, 1000), 5);
}

#[test]
fn on_two_connections_a_replica_outlasts_more_writes_than_its_limit() {
    let output_limit = OutputLimit { hard_bytes: 20_000, soft_bytes: 0, soft_ms: 0 };
    for (dialect, has_two) in DIALECTS.into_iter().zip([false, true, true]) {
        let mut world = World::new(13, 2, &FeedConfig { output_limit, ..config() });
        world.nodes[1].config.lacks = dialect;
        world.follow(1, 0);
        for _ in 0..700 {
            world.write(0, 1, 600);
            world.run_for(10);
            assert!(!has_two || world.nodes[0].repl.feed.replica_count() <= 1);
        }
        world.run_until_in_sync_with(0);
        assert_eq!(world.full_syncs(0) == 1, has_two, "{dialect:?}");
        assert_eq!(world.logged(0, "is dropped"), !has_two, "{dialect:?}");
    }
}

#[test]
fn slowed_writers_keep_a_replica_behind_a_narrow_network() {
    let hard = OutputLimit { hard_bytes: 200_000, soft_bytes: 0, soft_ms: 0 };
    let soft = OutputLimit { hard_bytes: 0, soft_bytes: 50_000, soft_ms: 10_000 };
    for (output_limit, max_write_delay_ms) in [(hard, 0), (hard, 50), (soft, 0), (soft, 200)] {
        let mut world = World::new(14, 2, &FeedConfig { output_limit, max_write_delay_ms, ..config() });
        world.follow(1, 0);
        world.run_until_in_sync_with(0);
        world.nodes[0].window = 700;
        while world.now < 30_000 {
            world.write(0, 1, 600);
            world.run_for(10 + world.nodes[0].repl.feed.write_delay_ms());
        }
        assert_eq!(world.logged(0, "is dropped"), max_write_delay_ms == 0, "{output_limit:?}");
        assert_eq!(world.logged(0, "writers are slowed"), max_write_delay_ms > 0, "{output_limit:?}");
        world.run_until_in_sync_with(0);
        world.run_for(1_000);
        assert_eq!(world.nodes[0].repl.feed.write_delay_ms(), 0);
    }
}

#[test]
fn a_short_break_costs_no_full_synchronization() {
    let mut world = World::new(1, 2, &config());
    world.follow(1, 0);
    world.run_until_in_sync_with(0);
    assert!(world.logged(1, "MASTER <-> REPLICA sync: Finished with success"));
    world.nodes[0].repl.feed.reset_stats();
    for _ in 0..5 {
        world.break_link_of(1);
        world.write(0, 1, 50);
        world.run_until_in_sync_with(0);
    }
    assert_eq!(world.full_syncs(0), 0);
    assert_eq!(world.nodes[0].repl.feed.stats().partial_ok, 5);
    assert!(world.logged(1, "Successful partial resynchronization with master."));
}

#[test]
fn a_break_longer_than_the_backlog_costs_a_full_synchronization() {
    let mut world = World::new(2, 2, &config());
    world.follow(1, 0);
    world.run_until_in_sync_with(0);
    world.isolate(1, true);
    for _ in 0..100 {
        world.write(0, 1, 600);
    }
    world.run_for(3_000);
    world.isolate(1, false);
    world.run_until_in_sync_with(0);
    assert_eq!(world.full_syncs(0), 2);
    assert!(world.logged(0, "for lack of backlog"));
    assert!(world.logged(0, "raise repl-backlog-size from 16384"));
}

#[test]
fn after_a_failover_siblings_and_the_old_master_continue() {
    let mut world = World::new(3, 3, &config());
    world.follow(1, 0);
    world.follow(2, 0);
    world.write(0, 3, 40);
    world.run_until_in_sync_with(0);
    world.promote(1);
    world.follow(2, 1);
    world.follow(0, 1);
    world.write(1, 1, 40);
    world.run_until_in_sync_with(1);
    assert_eq!(world.full_syncs(1), 0, "both go on by the second id");
    assert_eq!(world.nodes[1].repl.feed.stats().partial_ok, 2);
}

#[test]
fn an_old_master_with_writes_of_its_own_starts_over() {
    let mut world = World::new(4, 2, &config());
    world.follow(1, 0);
    world.run_until_in_sync_with(0);
    world.isolate(0, true);
    world.write(0, 1, 40);
    world.promote(1);
    world.write(1, 1, 40);
    world.isolate(0, false);
    world.follow(0, 1);
    world.run_until_in_sync_with(1);
    assert_eq!(world.full_syncs(1), 1);
    assert!(world.logged(1, "Requested offset for second ID was"));
}

#[test]
fn a_chain_learns_of_a_failover_without_full_synchronization() {
    let mut world = World::new(5, 4, &config());
    world.follow(1, 0);
    world.follow(2, 1);
    world.follow(3, 2);
    world.write(0, 2, 40);
    world.run_until_in_sync_with(0);
    let before: Vec<u64> = (0..4).map(|who| world.full_syncs(who)).collect();
    world.promote(1);
    world.follow(0, 1);
    world.write(1, 2, 40);
    world.run_until_in_sync_with(1);
    assert_eq!((0..4).map(|who| world.full_syncs(who)).collect::<Vec<_>>(), before);
    assert!(world.logged(3, "Master replication ID changed to"));
}

#[test]
fn replicas_that_arrive_together_share_one_snapshot() {
    // Valkey gets a snapshot of its own, since that may need a version which the others do not load.
    for (diskless_sync, third, snapshots) in [(true, 0, 1), (false, 0, 1), (true, 2, 2)] {
        let mut world = World::new(6, 4, &FeedConfig { diskless_sync, ..config() });
        for (node, dialect) in world.nodes[1..].iter_mut().zip([1, third, 0]) {
            node.config.lacks = DIALECTS[dialect];
        }
        (1..4).for_each(|who| world.follow(who, 0));
        world.run_until_in_sync_with(0);
        let starts = world.logs[0].iter().filter(|line| line.starts_with("Starting BGSAVE for SYNC"));
        assert_eq!(starts.count(), snapshots, "diskless_sync {diskless_sync}");
        assert_eq!(world.full_syncs(0), 3);
    }
}

#[test]
fn a_silent_master_is_left_and_a_silent_replica_dropped() {
    let mut world = World::new(7, 2, &config());
    world.follow(1, 0);
    world.run_until_in_sync_with(0);
    // Stall the network: nothing arrives any more, and neither side is notified.
    world.max_delay_ms = 1_000_000;
    world.run_for(25_000);
    assert!(world.logged(1, "MASTER timeout: no data nor PING received..."));
    assert!(world.logged(0, "Disconnecting timedout replica (streaming sync): 127.0.0.1:2"));
    assert!(!world.nodes[1].is_linked());
    world.max_delay_ms = 5;
    world.run_until_in_sync_with(0);
}

#[test]
fn an_unused_backlog_is_freed_and_with_it_the_name_of_the_history() {
    let mut world = World::new(8, 2, &FeedConfig { backlog_ttl_ms: 5_000, ..config() });
    world.follow(1, 0);
    world.run_until_in_sync_with(0);
    let replid = world.nodes[0].repl.feed.lineage().replid();
    world.isolate(1, true);
    world.run_for(4_000);
    assert!(world.nodes[0].repl.feed.backlog().is_some());
    world.run_for(3_000);
    assert!(world.nodes[0].repl.feed.backlog().is_none());
    assert_ne!(world.nodes[0].repl.feed.lineage().replid(), replid);
    world.isolate(1, false);
    world.run_until_in_sync_with(0);
}

#[test]
fn a_failing_disk_delays_but_does_not_wedge() {
    let mut world = World::new(9, 2, &config());
    world.nodes[0].fails_syncs = true;
    world.follow(1, 0);
    world.run_for(10_000);
    assert!(world.logged(0, "BGSAVE for replication failed"));
    world.nodes[0].fails_syncs = false;
    world.nodes[1].fails_syncs = true;
    world.run_for(10_000);
    world.nodes[1].fails_syncs = false;
    world.run_until_in_sync_with(0);
}

/// Moves the master role around with FAILOVER while links break and nodes are cut off. Checks that two nodes never
/// accept writes at once, and that no write is lost.
fn failovers(seeds: Seeds, nodes: usize) {
    let (runs, mut handed_over) = (seeds.count(), 0);
    seeds.run(|seed| {
        let mut world = World::new(seed, nodes, &config());
        (1..nodes).for_each(|who| world.follow(who, 0));
        world.run_until_in_sync_with(0);
        world.one_writer = true;
        let mut last_writer = 0;
        for _ in 0..120 {
            let writer = world.writers().next();
            match (world.rng.random_range(0..100), writer) {
                (0..50, Some(writer)) => world.write(writer, 1, 40),
                (50..75, Some(writer)) => {
                    let target = world.some_node();
                    let target = world.rng.random_bool(0.5).then_some(target);
                    let timeout_ms = world.rng.random_range(0..3) * 1_000;
                    // Ignore errors: the FAILOVER's target may not be a replica of this master.
                    let _ = world.failover(writer, target, timeout_ms, false);
                }
                (75..80, None) => (0..nodes).for_each(|who| world.give_up_waiting(who)),
                (80..90, _) => {
                    let who = world.some_node();
                    world.break_link_of(who);
                }
                (90..96, _) => {
                    let who = world.some_node();
                    let isolated = world.routes.is_isolated(who);
                    world.isolate(who, !isolated);
                }
                _ => {}
            }
            let pause = world.rng.random_range(0..400);
            world.run_for(pause);
            if let Some(writer) = world.writers().next() {
                handed_over += u64::from(writer != last_writer);
                last_writer = writer;
            }
        }
        (0..nodes).for_each(|who| world.isolate(who, false));
        // Abort the FAILOVERs that still wait: a master accepts no replicas during FAILOVER, so it would wait for a
        // lost one in vain.
        (0..nodes).for_each(|who| world.give_up_waiting(who));
        // Let any other FAILOVER in progress finish.
        for _ in 0..600 {
            world.run_for(100);
            let idle = |node: &Node| node.repl.failover_state() == FailoverState::NoFailover;
            if world.nodes.iter().all(idle) && world.writers().next().is_some() {
                break;
            }
        }
        let master = world.writers().next().expect("there is a master when all is well");
        for who in (0..nodes).filter(|who| *who != master) {
            world.follow(who, master);
        }
        world.write(master, 2, 100);
        world.run_until_in_sync_with(master);
        None
    });
    assert!(seeds.is_replay() || handed_over > 3 * runs, "{handed_over} changes of master in {runs} runs");
}

#[test]
fn failovers_never_make_two_masters_and_lose_no_write() {
    failovers(series(40_000..40_040, 20), 3);
    failovers(series(41_000..41_020, 20), 2);
}

#[test]
fn a_failover_costs_no_full_synchronization() {
    let mut world = World::new(10, 3, &config());
    (1..3).for_each(|who| world.follow(who, 0));
    world.write(0, 2, 40);
    world.run_until_in_sync_with(0);
    let before = (world.full_syncs(0), world.full_syncs(1));
    world.write(0, 1, 40);
    world.failover(0, Some(1), 0, false).expect("it begins");
    assert_eq!(world.writers().count(), 0);
    world.run_for(1_000);
    assert_eq!(world.writers().collect::<Vec<_>>(), [1]);
    assert!(world.logged(0, "Failover target 127.0.0.1:2 is synced, failing over."));
    world.follow(2, 1);
    world.write(1, 1, 40);
    world.run_until_in_sync_with(1);
    assert_eq!((world.full_syncs(0), world.full_syncs(1)), before);
}

#[test]
fn a_failover_to_a_replica_that_is_cut_off_is_given_up_or_forced() {
    for force in [false, true] {
        let mut world = World::new(11, 3, &config());
        (1..3).for_each(|who| world.follow(who, 0));
        world.run_until_in_sync_with(0);
        // Stall the network: the replica's acknowledgements no longer arrive, and neither side is notified.
        world.max_delay_ms = 1_000_000;
        world.write(0, 1, 40);
        world.failover(0, Some(1), 500, force).expect("it begins");
        world.run_for(400);
        assert_eq!(world.nodes[0].repl.failover_state(), FailoverState::WaitingForSync);
        world.run_for(200);
        let state = if force { FailoverState::InProgress } else { FailoverState::NoFailover };
        assert_eq!(world.nodes[0].repl.failover_state(), state);
        assert_eq!(world.writers().count(), usize::from(!force));
        if force {
            world.abort_failover(0);
            assert_eq!(world.writers().collect::<Vec<_>>(), [0]);
            assert!(world.logged(0, "FAILOVER to 127.0.0.1:2 aborted: Failover manually aborted"));
        }
    }
}

#[test]
fn a_master_promoted_for_a_moment_goes_back_without_a_full_synchronization() {
    let mut world = World::new(12, 2, &config());
    world.follow(1, 0);
    world.write(0, 1, 40);
    world.run_until_in_sync_with(0);
    let full = world.full_syncs(0);
    world.promote(1);
    world.write(0, 3, 40);
    world.follow(1, 0);
    world.run_until_in_sync_with(0);
    assert_eq!(world.full_syncs(0), full);
    world.promote(1);
    world.write(1, 1, 40);
    world.follow(1, 0);
    world.run_until_in_sync_with(0);
    assert_eq!(world.full_syncs(0), full + 1, "its own write had to go");
}

#[test]
fn a_seed_replays_exactly() {
    let run = || {
        let mut world = World::new(77, 3, &config());
        (1..3).for_each(|who| world.follow(who, 0));
        let mut master = 0;
        for _ in 0..40 {
            world.disturb(&mut master);
            world.run_for(300);
        }
        world.logs
    };
    assert_eq!(run(), run());
}
