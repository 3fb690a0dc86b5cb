//! Hosts that cannot hold the virtual IP. The stories play the agents' reports.

use redoubt_sim::checks::Violation;
use redoubt_sim::node::NODE_PORT;

use super::*;

const ABLE: &str = "ready";
const CUT: &str = "no-carrier";
/// The state of an agent that is ready, but whose file names the wrong interface.
const ASTRAY: &str = "ready eth1";
/// The state of an agent that sends nothing.
const MUTE: &str = "";
/// Down-after and two seconds, less a lease.
const IN_TIME: Us = 2500 * MS;

/// Lets time pass while each node's agent reports the state that `state` gives for a Sentinel and that node.
fn report_each(w: &mut World, time: Us, state: impl Fn(usize, usize) -> &'static str) {
    for _ in 0..time / (250 * MS) {
        for s in 0..w.sentinels.len() {
            for n in 0..w.nodes.len() {
                if state(s, n) != MUTE && w.sentinels[s].runs() && w.sentinels[s].kind == Kind::Redoubt {
                    let (ips, port) = (format!("192.0.2.1,{}", w.node_ip(n)), NODE_PORT.to_string());
                    let line = format!("SENTINEL VOUCH m0 {ips} {port} REPORT {} eth0", state(s, n));
                    w.command(s, &Vec::from_iter(line.split(' ')));
                }
            }
        }
        w.run(250 * MS);
    }
}

fn report(w: &mut World, time: Us, states: &[&'static str]) {
    report_each(w, time, |_, n| states[n]);
}

fn all_able(w: &mut World) {
    report_each(w, 3 * SECOND, |_, _| ABLE);
}

fn only_able(w: &mut World, time: Us, able: usize) {
    report_each(w, time, |_, n| if n == able { ABLE } else { CUT });
}

#[track_caller]
fn require(w: &mut World, holds: bool) {
    let text = format!("at {}, seed {}", std::panic::Location::caller(), w.plan.seed);
    if !holds && w.violation.is_none() {
        w.violation = Some(Violation { at_ms: w.age() / MS, rule: Rule::Stranded, text });
    }
}

#[track_caller]
fn is_master_after(w: &mut World, n: usize, moves: usize) {
    let holds = w.told(0, 0) == Some(n) && w.count("+promoted-slave") == moves;
    require(w, holds);
}

fn flaw(mistake: SentinelMistake) -> [(Flaw, Rule); 1] {
    [(Flaw::Sentinel(mistake), Rule::Stranded)]
}

fn spare(w: &World) -> usize {
    if w.members().contains(&B) { C } else { B }
}

#[test]
fn a_master_leaves_a_host_without_a_cable_or_an_agent() {
    for fault in [CUT, MUTE] {
        tell(plan(3, 2), &[], |w| {
            all_able(w);
            report(w, IN_TIME, &[fault, "maintenance", ABLE]);
            is_master_after(w, C, 1);
            paused_at_most(w, 300 * MS);
        });
    }
}

#[test]
fn it_does_so_without_a_set_and_beside_a_redis_sentinel() {
    let mut plan = Plan { insync: None, ..plan(3, 1) };
    plan.sentinels[2] = Kind::Classic;
    let w = &mut begun(plan);
    w.start();
    (0..5).for_each(|_| all_able(w));
    only_able(w, IN_TIME, C);
    is_master_after(w, C, 1);
    assert_eq!(w.violation, None);
}

#[test]
fn a_spare_joins_the_set_and_takes_over() {
    tell(plan(3, 1), &flaw(SentinelMistake::OverlooksSpares), |w| {
        all_able(w);
        let spare = spare(w);
        only_able(w, IN_TIME, spare);
        is_master_after(w, spare, 1);
        until(w, |w| w.members().len() == 2);
    });
}

#[test]
fn a_spare_is_preferred_to_a_member_on_the_wrong_interface() {
    tell(plan(3, 1), &[], |w| {
        all_able(w);
        let (spare, mut states) = (spare(w), [CUT, ASTRAY, ASTRAY]);
        states[spare] = ABLE;
        report(w, IN_TIME, &states);
        is_master_after(w, spare, 1);
    });
}

#[test]
fn a_dead_master_is_replaced_from_the_set_first() {
    tell(plan(3, 1), &[], |w| {
        let spare = spare(w);
        report_each(w, 3 * SECOND, |_, n| if n == A || n == spare { ABLE } else { CUT });
        w.kill_node(A);
        only_able(w, 3 * SECOND, spare);
        is_master_after(w, spare, 2);
    });
}

#[test]
fn a_member_whose_host_is_able_is_preferred() {
    for (able, is_planned) in [(B, true), (C, true), (B, false), (C, false)] {
        tell(plan(3, 2), &[], |w| {
            report_each(w, SECOND, |_, n| if n == A || n == able { ABLE } else { CUT });
            if is_planned {
                w.fail_over(0, 0, true)
            } else {
                w.kill_node(A)
            }
            only_able(w, 3 * SECOND, able);
            is_master_after(w, able, 1);
        });
    }
}

#[test]
fn nothing_moves_unless_a_host_is_known_to_be_better_off() {
    for states in [[MUTE, ABLE], [CUT, MUTE], [CUT, CUT]] {
        tell(pair(), &[], |w| {
            report(w, 6 * SECOND, &states);
            is_master_after(w, A, 0);
        });
    }
}

#[test]
fn restarts_and_stalls_move_nothing() {
    tell(pair(), &[], |w| {
        for state in [MUTE, "silent", MUTE, "silent", "silent"] {
            all_able(w);
            report(w, SECOND, &[state, ABLE]);
        }
        for stall in [SECOND, 5 * SECOND] {
            all_able(w);
            (0..3).for_each(|s| w.stop_sentinel(s));
            w.run(stall);
            (0..3).for_each(|s| w.continue_sentinel(s));
            report(w, SECOND, &[MUTE, ABLE]);
        }
        // All agents are stopped, the master's first.
        all_able(w);
        report(w, 500 * MS, &[MUTE, ABLE]);
        w.run(5 * SECOND);
        is_master_after(w, A, 0);
    });
}

#[test]
fn one_sentinel_that_does_not_hear_the_agent_moves_nothing() {
    tell(pair(), &flaw(SentinelMistake::StrandsAlone), |w| {
        all_able(w);
        report_each(w, 6 * SECOND, |s, n| if (s, n) == (1, A) { MUTE } else { ABLE });
        is_master_after(w, A, 0);
    });
}

#[test]
fn a_pause_of_failovers_holds() {
    tell(pair(), &[], |w| {
        for (until, master, moves) in [(2_000_000_000, A, 0), (0, B, 1)] {
            (0..2).for_each(|s| says(w, s, &format!("SET m0 failover-paused-until {until}"), "OK"));
            only_able(w, 5 * SECOND, B);
            is_master_after(w, master, moves);
        }
    });
}

#[test]
fn a_master_leaves_a_flapping_cable_once() {
    tell(pair(), &[], |w| {
        for state in [ABLE, CUT].repeat(20) {
            report(w, 500 * MS, &[state, ABLE]);
        }
        is_master_after(w, B, 1);
    });
}

#[test]
fn cables_that_fail_in_turn_soon_move_nothing() {
    tell(pair(), &flaw(SentinelMistake::ForgetsDepartures), |w| {
        for able in [B, A].repeat(6) {
            only_able(w, 5 * SECOND, able);
        }
        is_master_after(w, B, 3);
        only_able(w, 4 * SECOND, A);
        is_master_after(w, A, 4);
    });
}

#[test]
fn handovers_that_fail_become_rare() {
    tell(pair(), &[], |w| {
        w.servers[B].refuses = true;
        only_able(w, 20 * SECOND, B);
        let attempts = w.count("+elected-leader");
        only_able(w, 25 * SECOND, B);
        let are_rare = attempts > 0 && w.count("+elected-leader") <= attempts + w.sentinels.len();
        require(w, are_rare);
    });
}

/// Each fault strikes at several moments from the order to widen the set until the spare serves.
#[test]
fn no_fault_on_the_way_to_a_spare_loses_a_write() {
    for seed in 0..25 {
        tell(Plan { seed, ..plan(3, 1) }, &[], |w| {
            let spare = spare(w);
            only_able(w, 2 * SECOND, spare);
            until(w, |w| w.records.order.as_ref().is_some_and(|(.., order)| order.step == Step::Widen));
            w.run((seed / 5).pow(3) * MS);
            match seed % 5 {
                0 => restart(w, A, Folder::Moved),
                1 => restart(w, spare, Folder::Moved),
                2 => cut_nodes(w, A, spare),
                3 => w.partition(&[w.host_of_node(A)]),
                _ => w.crash_sentinel(w.records.order.as_ref().map_or(0, |(leader, ..)| *leader)),
            }
            only_able(w, 2 * SECOND, spare);
            heal(w);
            only_able(w, 8 * SECOND, spare);
            let serves = state(w, spare) == State::Serving;
            require(w, serves);
        });
    }
}
