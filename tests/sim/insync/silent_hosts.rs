//! Runs with `down-on-silent-host`: a dead host is replaced soon, and one that only looks ill is not.

use super::healing::{as_init, outage};
use super::*;

fn watchful(nodes: usize) -> Plan {
    Plan { down_on_silent_host_ms: 300, replicas: nodes - 1, ..as_init() }
}

fn cut_off(w: &mut World, n: usize) {
    w.partition(&[w.host_of_node(n)]);
}

#[test]
fn a_dead_host_of_the_master_or_of_its_only_replica_costs_less_than_600_ms() {
    for n in [A, B] {
        tell(watchful(2), &[], |w| {
            let took = outage(w, |w| cut_off(w, n));
            expect(w, (300 * MS..600 * MS).contains(&took) && w.members() == [A + B - n]);
        });
    }
}

#[test]
fn a_stopped_process_and_a_cut_of_200_ms_cause_no_failover() {
    tell(watchful(3), &[], |w| {
        w.stop_node(A);
        w.run(2 * SECOND);
        w.continue_node(A);
        for phase_ms in (0..150).step_by(10) {
            w.run(2 * SECOND + phase_ms * MS);
            cut_off(w, A);
            w.run(200 * MS);
            w.partition(&[]);
        }
        expect(w, w.count("+sdown") == 0);
    });
}

#[test]
fn a_network_that_fails_every_few_seconds_for_ten_minutes_causes_at_most_five_failovers() {
    tell(watchful(3), &[], |w| {
        for _ in 0..150 {
            let master = (0..3).find(|n| state(w, *n) == State::Serving).unwrap_or(A);
            cut_off(w, master);
            w.run(500 * MS);
            w.partition(&[]);
            w.run(3500 * MS);
        }
        expect(w, (1..=5).contains(&w.count("+elected-leader")));
    });
}

#[test]
fn a_verdict_does_not_count_where_replies_wait_for_no_set() {
    let bounded = Settings { max_unacknowledged_ms: 100, ..target(1) };
    tell(Plan { insync: Some(bounded), ..watchful(3) }, &[], |w| {
        w.misjudge_host(w.host_of_node(A));
        cut_off(w, A);
        w.run(2 * SECOND);
        expect(w, w.count("+sdown") == 0);
    });
}
