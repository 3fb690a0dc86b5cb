//! Runs in which a node's keys change behind its back, as when it has loaded damaged files.
//!
//! Only the counts of keys change. The data still have their history, so the other checks of a run stay in force.

use std::ops::Range;

use redoubt_simkit::seeds::Seeds;

use super::*;
use redoubt_replication::mistakes::Mistake;

const SEEDS: Range<u64> = 80_000..80_200;
const NODES: usize = 3;
/// The time for a replica to reconnect, load a snapshot, and get the counts.
const NOTICE_MS: u64 = 15_000;

impl World {
    /// A master, node 0, with keys in every database. Node 1 follows it, and node 2 follows `second_master`.
    fn filled(seed: u64, second_master: usize, mistake: Option<Mistake>) -> World {
        let mut world = World::new(
            seed,
            NODES,
            &FeedConfig { diskless_sync_delay_ms: 0, ping_period_ms: 3_000, ..FeedConfig::default() },
        );
        world.nodes.iter_mut().for_each(|node| node.repl.plant(mistake));
        world.follow(1, 0);
        world.follow(2, second_master);
        while world.nodes[0].data.counts.contains(&0) {
            world.write(0, 2, 9);
        }
        world.run_until_in_sync_with(0);
        world.has_damage = true;
        world
    }

    /// Writes and breaks links for a while, and then leaves time for every replica to compare.
    fn go_on(&mut self) {
        for _ in 0..self.rng.random_range(0..20) {
            let (who, pause_ms) = (self.rng.random_range(0..2 * NODES), self.rng.random_range(0..3_000));
            self.write(0, 1, 9);
            self.break_link_of(who);
            self.run_for(pause_ms);
        }
        self.run_for(NOTICE_MS);
        // The engine does this after each batch. A replica that wants a snapshot asks for it on its next connection.
        for who in 1..NODES {
            self.nodes[who].repl.note_difference(self.now, false);
            self.break_link_of(who);
        }
        self.run_for(NOTICE_MS);
    }

    /// Makes a node lose a key, gain one, or have one in another database.
    fn damage(&mut self, who: usize) {
        let (db, keys) = (self.rng.random_range(0..3), &mut self.nodes[who].data.counts);
        match self.rng.random_range(0..3) {
            0 => keys[db] -= 1,
            1 => keys[db] += 1,
            _ => (keys[db], keys[(db + 1) % 3]) = (keys[db] - 1, keys[(db + 1) % 3] + 1),
        }
    }

    /// CLIENT KILL TYPE master.
    fn kill_link_of(&mut self, who: usize) {
        self.nodes[who].repl.note_link_killed();
        self.break_link_of(who);
    }
}

fn demand(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}

/// Damages the master or a replica, and lets an operator mend that. Returns the rule that was broken.
fn damage_and_mend(seed: u64, mistake: Option<Mistake>) -> Result<(), &'static str> {
    let mut world = World::filled(seed, 0, mistake);
    let victim = world.rng.random_range(0..NODES);
    let full_syncs = world.nodes[0].repl.feed.stats().full;
    world.damage(victim);
    world.go_on();
    demand(world.nodes[0].repl.feed.stats().full == full_syncs, "no data are overwritten unasked")?;
    for who in 1..NODES {
        let (replica, differs) = (&world.nodes[who].repl, victim == 0 || victim == who);
        demand(replica.has_other_counts() == differs, "exactly the differences are found")?;
        demand(replica.may_differ() == differs, "a replica that differs ranks last")?;
        if differs {
            demand(world.failover(0, Some(who), 0, false).is_err(), "it takes no handover")?;
            let data = world.nodes[who].data.clone();
            world.kill_link_of(who);
            world.run_for(NOTICE_MS);
            demand(world.aside[who] == Some(data), "its data are set aside")?;
        }
    }
    world.has_damage = false;
    world.go_on();
    world.run_until_in_sync_with(0);
    demand(world.nodes.iter().all(|node| !node.repl.may_differ()), "a new copy ends the difference")
}

/// Lets node 2 copy a replica to which a client has written.
fn copy_writable_replica(seed: u64, mistake: Option<Mistake>) -> Result<(), &'static str> {
    let mut world = World::filled(seed, 1, mistake);
    world.damage(1);
    world.nodes[1].repl.note_own_change();
    world.nodes[1].lacks_backlog = true;
    world.break_link_of(2);
    world.run_for(2 * NOTICE_MS);
    assert_eq!(world.nodes[2].data, world.nodes[1].data);
    demand(world.nodes.iter().all(|node| !node.repl.has_other_counts()), "a known difference is no alarm")
}

fn broken_rule(seed: u64, mistake: Option<Mistake>) -> Option<&'static str> {
    damage_and_mend(seed, mistake).and_then(|()| copy_writable_replica(seed, mistake)).err()
}

#[test]
fn a_difference_is_found_and_nothing_is_overwritten_until_an_operator_says_so() {
    Seeds::new("REPLICATION", SEEDS, 40).run(|seed| broken_rule(seed, None).map(String::from));
}

#[test]
fn each_planted_mistake_is_found() {
    for (mistake, rule) in [
        (Mistake::ComparesOnlyTotals, "exactly the differences are found"),
        (Mistake::ComparesBehindReplica, "a known difference is no alarm"),
        (Mistake::CopiesForCounts, "no data are overwritten unasked"),
        (Mistake::DropsOtherCounts, "its data are set aside"),
    ] {
        assert_eq!(
            SEEDS.into_iter().find_map(|seed| broken_rule(seed, Some(mistake))),
            Some(rule),
            "{mistake:?}"
        );
    }
}

#[test]
fn hidden_writes_raise_no_alarm_also_after_a_failover() {
    let mut world = World::filled(1, 0, None);
    world.has_damage = false;
    world.nodes[0].repl.feed.note_hidden_writes();
    world.damage(0);
    world.go_on();
    world.failover(0, Some(1), 0, false).expect("the replica is not known to differ");
    world.run_for(NOTICE_MS);
    assert_eq!(world.writers().collect::<Vec<_>>(), [1]);
    assert_ne!(world.nodes[0].data, world.nodes[1].data);
}
