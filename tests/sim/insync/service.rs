//! Runs in which a simpler protocol stops although it need not, or answers a read with an old value.

use super::*;

/// The bound for an outage: down-after plus 300 ms. It includes the time until a client next tries to write.
const BOUND: Us = 1300 * MS;

/// Slows the stream down until the first master's lease outlasts a failover.
fn lengthen_lease(w: &mut World) {
    w.nodes.iter_mut().for_each(|node| node.lag = 150 * MS);
    w.run(8 * SECOND);
}

#[test]
fn votes_of_a_false_alarm_do_not_freeze_the_set() {
    tell(pair(), &[], |w| {
        w.stop_node(A);
        until(w, |w| w.count("+try-failover") > 0);
        w.continue_node(A);
        w.run(100 * MS);
        w.kill_node(B);
        paused_at_most(w, BOUND);
        expect(w, w.members() == [A]);
    });
}

#[test]
fn sentinels_do_not_hang_with_the_clients() {
    tell(Plan { quorum: 1, ..pair() }, &[], |w| {
        (1..3).for_each(|s| w.crash_sentinel(s));
        w.kill_node(B);
        nothing_is_acknowledged(w);
        expect(w, w.count("+odown") == 0 && w.count("+insync-blocked") == 1);
    });
}

#[test]
fn a_slow_member_leaves_like_a_silent_one() {
    tell(pair(), &[], |w| {
        w.nodes[B].lag = 700 * MS;
        w.run(4 * SECOND);
        expect(w, w.members() == [A] && w.count("+insync") == 0);
        w.nodes[B].lag = 0;
    });
}

#[test]
fn the_last_gasp_of_a_master_does_not_strike_its_successor() {
    tell(pair(), &[], |w| {
        cut_nodes(w, A, B);
        let writes = |w: &World| w.sentinels.iter().map(|s| s.writes).sum::<u32>();
        let before = writes(w);
        until(w, |w| writes(w) > before);
        w.stop_node(A);
        takes_over(w, B);
    });
}

#[test]
fn all_nodes_and_sentinels_may_restart_with_their_files() {
    tell(pair(), &[], |w| {
        (0..3).for_each(|s| w.crash_sentinel(s));
        [A, B].into_iter().for_each(|n| w.kill_node(n));
        heal(w);
        paused_at_most(w, BOUND);
    });
}

#[test]
fn a_master_that_died_alone_is_replaced_only_if_an_operator_accepts_the_loss() {
    tell(pair(), &[], |w| {
        leave_out(w, B);
        says(w, 0, "MASTER m0", "insync-warning The master is alone");
        says(w, 0, "INSYNC m0", "why 10.0.0.1:6379 has not joined");
        restart(w, A, Folder::Empty);
        nothing_is_acknowledged(w);
        says(w, 0, "INSYNC m0", "why no node of the in-sync set (10.0.0.0:6379)");
        says(w, 0, "FAILOVER m0", "NOGOODSLAVE");
        says(w, 0, "FAILOVER m0 ACCEPT-LOSS", "OK");
        takes_over(w, B);
    });
}

#[test]
fn a_member_is_eligible_however_long_its_link_was_down() {
    tell(pair(), &[], |w| {
        (0..3).for_each(|s| w.crash_sentinel(s));
        w.kill_node(A);
        w.run(60 * SECOND);
        (0..3).for_each(|s| w.start_sentinel(s));
        takes_over(w, B);
    });
}

#[test]
fn a_new_master_waits_until_the_old_ones_proof_has_run_out() {
    tell(pair(), &[(Flaw::Node(Mistake::AnswersAtOnce), Rule::Fresh)], |w| {
        lengthen_lease(w);
        w.service.only_reads = vec![A];
        cut(w, w.host_of_node(A), &[0, 1, 2]);
        (0..3).for_each(|s| drop(say(w, s, "SET m0 quorum 4")));
        w.run(1200 * MS);
        // Node A's next heartbeat would hold its reads back, so the failover comes right after a heartbeat.
        let offset = w.nodes[B].offset();
        until(w, |w| w.nodes[B].offset() > offset);
        says(w, 0, "FAILOVER m0", "OK");
        takes_over(w, B);
        w.run(SECOND);
    });
}

#[test]
fn a_successor_that_has_restarted_since_it_heard_the_lease_waits_for_the_longest() {
    tell(pair(), &[(Flaw::Node(Mistake::AssumesShortLease), Rule::Fresh)], |w| {
        lengthen_lease(w);
        w.service.only_reads = vec![A];
        cut(w, w.host_of_node(A), &[0, 1, 2]);
        (0..3).for_each(|s| drop(say(w, s, "SET m0 quorum 4")));
        w.run(1200 * MS);
        let offset = w.nodes[B].offset();
        until(w, |w| w.nodes[B].offset() > offset);
        // Node A stands still, so that no further heartbeat holds its reads back.
        w.run(10 * MS);
        w.stop_node(A);
        restart(w, B, Folder::Whole);
        (0..3).for_each(|s| drop(say(w, s, "SET m0 quorum 2")));
        takes_over(w, B);
        w.continue_node(A);
        w.execute(A, false);
    });
}

#[test]
fn a_firewall_that_rejects_the_sentinels_does_not_shorten_the_new_masters_wait() {
    let flaws = [(Flaw::Sentinel(SentinelMistake::TrustsRefusals), Rule::Fresh)];
    // With this seed, reads wait for no later heartbeat.
    tell(Plan { seed: 4, down_on_refused_ms: 20, ..pair() }, &flaws, |w| {
        lengthen_lease(w);
        w.service.only_reads = vec![A];
        w.run(SECOND);
        // The firewall closes right after a heartbeat, when most of the lease is left.
        let offset = w.nodes[B].offset();
        until(w, |w| w.nodes[B].offset() > offset);
        w.reject_sentinels(w.host_of_node(A));
        // Node A gets the acknowledgement, but does not hear that its replica leaves.
        w.run(5 * MS);
        cut_nodes(w, A, B);
        until(w, |w| state(w, B) == State::Serving);
        for _ in 0..100 {
            w.execute(B, true);
            w.run(5 * MS);
            w.execute(A, false);
        }
    });
}

#[test]
fn a_proof_that_lay_in_the_socket_is_as_old_as_its_bytes() {
    tell(pair(), &[(Flaw::Node(Mistake::ReadsWithoutProof), Rule::Fresh)], |w| {
        w.service.only_reads = vec![A];
        cut(w, w.host_of_node(A), &[0, 1, 2]);
        until(w, |w| w.nodes[A].offset() > w.nodes[B].offset());
        w.stop_node(A);
        takes_over(w, B);
        w.continue_node(A);
        // A client's command has waited in the stopped node's socket too, and runs before any timer.
        w.execute(A, false);
        w.run(SECOND);
    });
}

#[test]
fn a_deposed_master_answers_no_read() {
    tell(pair(), &[], |w| {
        w.service.only_reads = vec![A];
        w.partition(&[w.host_of_node(A)]);
        takes_over(w, B);
        until(w, |w| state(w, A) == State::Stalled);
    });
}

#[test]
fn any_one_node_may_die_as_soon_as_the_set_is_whole_again() {
    for (nodes, replicas_in_set) in [(2, 1), (3, 1), (3, 2), (5, 2)] {
        tell(plan(nodes, replicas_in_set), &[], |w| {
            for round in 0..6 {
                let is_victim = |n: &usize| w.servers[*n].of.is_none() == (round % 3 != 2);
                let victim = w.members().into_iter().find(is_victim).unwrap();
                if round < 3 {
                    w.kill_node(victim)
                } else {
                    w.stop_node(victim)
                }
                if round % 2 == 1 {
                    w.crash_sentinel(round % 3);
                }
                paused_at_most(w, BOUND);
                heal(w);
            }
        });
    }
}

#[test]
fn a_master_that_restarts_is_not_waited_for() {
    for disk in [Folder::Whole, Folder::Older, Folder::Empty] {
        tell(pair(), &[], |w| {
            restart(w, A, disk);
            paused_at_most(w, 300 * MS);
        });
    }
}

#[test]
fn a_leader_may_die_at_any_moment_of_a_handover() {
    for after_ms in (0..14).step_by(2) {
        tell(pair(), &[], |w| {
            says(w, 0, "FAILOVER m0", "OK");
            let leader = until_asked(w);
            w.run(after_ms * MS);
            w.crash_sentinel(leader);
            paused_at_most(w, 2 * SECOND);
            until(w, |w| w.members() == [A, B]);
        });
    }
}

#[test]
fn the_second_of_two_quick_failovers_waits_for_the_first_masters_lease() {
    let plan = Plan { down_on_refused_ms: 20, ..plan(3, 2) };
    tell(plan, &[(Flaw::Node(Mistake::HidesItsWait), Rule::Fresh)], |w| {
        lengthen_lease(w);
        w.service.only_reads = vec![A];
        w.run(100 * MS);
        let offset = w.nodes[B].offset();
        until(w, |w| w.nodes[B].offset() > offset);
        w.run(10 * MS);
        w.stop_node(A);
        w.nodes.iter_mut().for_each(|node| node.lag = MS);
        w.reject_sentinels(w.host_of_node(A));
        until(w, |w| [B, C].iter().any(|n| state(w, *n) == State::Serving));
        w.run(30 * MS);
        let second = if state(w, B) == State::Serving { B } else { C };
        restart(w, second, Folder::Empty);
        takes_over(w, B + C - second);
        w.continue_node(A);
        w.execute(A, false);
    });
}
