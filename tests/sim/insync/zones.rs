//! Runs with two zones: A and C are in one, and B is in the other.

use super::*;

fn in_two_zones(min_zones: u32) -> Plan {
    Plan { zones: 2, min_zones, down_after_ms: 2000, ..plan(3, 1) }
}

fn cut_far_zone_off(w: &mut World) {
    cut(w, w.host_of_node(B), &[w.host_of_node(A), w.host_of_node(C)]);
}

#[test]
fn stalls_of_the_line_leave_the_far_replica_in_the_set_so_that_it_can_take_over() {
    tell(in_two_zones(1), &[], |w| {
        for _ in 0..5 {
            cut_far_zone_off(w);
            w.run(500 * MS);
            expect(w, w.members() == [A, B]);
            w.partition(&[]);
            w.run(SECOND);
        }
        cut_far_zone_off(w);
        w.run(500 * MS);
        [A, C].into_iter().for_each(|n| w.kill_node(n));
        takes_over(w, B);
    });
}

#[test]
fn with_min_sync_zones_a_long_stall_stops_the_writes_and_the_far_replica_has_all() {
    let flaws =
        [Mistake::WritesInOneZone, Mistake::RepliesInOneZone].map(|it| (Flaw::Node(it), Rule::TwoZones));
    tell(in_two_zones(2), &flaws, |w| {
        cut_far_zone_off(w);
        nothing_is_acknowledged(w);
        expect(w, w.members() == [A, C]);
        w.partition(&[]);
        writes_go_on(w);
        expect(w, w.members() == [A, B]);
    });
}

#[test]
fn a_far_replica_that_always_lags_does_not_displace_a_prompt_one() {
    tell(in_two_zones(1), &[], |w| {
        w.nodes[B].lag = 400 * MS;
        cut_far_zone_off(w);
        until(w, |w| w.members() == [A, C]);
        w.partition(&[]);
        w.run(10 * SECOND);
        expect(w, w.nodes[B].is_linked() && w.members() == [A, C]);
    });
}
