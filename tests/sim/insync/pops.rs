//! Replies that carry removed data wait for their fate.

use super::healing::{as_init, cut_all_power, member_and_spare};
use super::*;

/// Lets the replicas get A's writes, while A hears nothing from any other host.
fn deafen_the_master(w: &mut World) {
    let master = w.host_of_node(A);
    let others = Vec::from_iter((0..w.sentinels.len()).chain((1..w.nodes.len()).map(|n| w.host_of_node(n))));
    others.into_iter().filter(|host| *host != master).for_each(|host| w.routes.cut(host, master));
    w.routes_changed();
}

#[test]
fn the_pops_of_a_stall_are_answered_when_the_set_acknowledges_again() {
    tell(pair(), &[], |w| {
        (0..3).for_each(|s| w.crash_sentinel(s));
        cut_nodes(w, A, B);
        until(w, |w| state(w, A) == State::Stalled);
        let pops = w.nodes[A].pops_in_doubt();
        w.run(5 * SECOND);
        expect(w, pops > 0 && w.nodes[A].pops_in_doubt() == pops);
        w.partition(&[]);
        until(w, |w| w.promise.late_replies == pops as u64);
    });
}

#[test]
fn a_former_master_answers_the_pops_that_its_successor_has() {
    tell(pair(), &[], |w| {
        deafen_the_master(w);
        takes_over(w, B);
        until(w, |w| w.nodes[A].pops_in_doubt() > 0);
        heal(w);
        expect(w, w.nodes[A].pops_in_doubt() == 0 && w.promise.late_replies > 0);
    });
}

#[test]
fn a_former_master_fails_the_pops_that_its_successor_lacks() {
    tell(pair(), &[(Flaw::Node(Mistake::OverlooksFork), Rule::Kept)], |w| {
        w.partition(&[w.host_of_node(A)]);
        takes_over(w, B);
        until(w, |w| w.nodes[A].pops_in_doubt() > 0);
        w.run(3 * SECOND);
        heal(w);
        expect(w, w.nodes[A].pops_in_doubt() == 0 && w.promise.lost_pops > 0);
    });
}

#[test]
fn a_master_does_not_vouch_for_pops_that_only_it_has() {
    tell(pair(), &[(Flaw::Node(Mistake::VouchesForItself), Rule::Kept)], |w| {
        w.partition(&[w.host_of_node(A)]);
        takes_over(w, B);
        until(w, |w| state(w, A) == State::Stalled);
    });
}

#[test]
fn a_pop_whose_fate_nobody_tells_is_given_up() {
    tell(pair(), &[], |w| {
        w.partition(&[w.host_of_node(A)]);
        until(w, |w| w.nodes[A].pops_in_doubt() > 0);
        w.run(25 * SECOND);
        expect(w, w.nodes[A].pops_in_doubt() > 0);
        until(w, |w| w.nodes[A].pops_in_doubt() == 0);
        expect(w, w.promise.late_replies == 0);
    });
}

/// Lets only the spare get A's last pops. The member takes over on a disk whose sync takes for ever, and A finds it. Returns the member.
fn replace_the_master_unsynced(w: &mut World) -> usize {
    let (member, spare) = member_and_spare(w);
    w.nodes[member].config.write = 1000 * SECOND;
    w.run(2 * SECOND);
    cut(w, w.host_of_node(A), &[0, 1, 2, w.host_of_node(member)]);
    w.run(SECOND);
    w.nodes[spare].save();
    w.kill_node(spare);
    takes_over(w, member);
    w.partition(&[]);
    until(w, |w| w.servers[A].of == Some(member));
    member
}

fn recover_from_power_cut(w: &mut World, member: usize) {
    cut_all_power(w);
    w.nodes[member].config.write = w.plan.write;
    heal(w);
    writes_go_on(w);
}

#[test]
fn no_worker_hears_that_its_job_is_in_the_queue_while_a_power_cut_could_bring_the_pop_back() {
    let plan = Plan { syncs_alone: false, ..as_init() };
    tell(plan.clone(), &[(Flaw::Replica(ReplicaMistake::VouchesBeforeSync), Rule::Kept)], |w| {
        let member = replace_the_master_unsynced(w);
        w.run_until(SECOND, |w| w.promise.lost_pops > 0);
        expect(w, w.nodes[A].pops_in_doubt() > 0);
        // No disk knows of the new master, so the spare's is the fullest.
        recover_from_power_cut(w, member);
    });
    tell(plan, &[], |w| {
        let member = replace_the_master_unsynced(w);
        w.nodes[member].save();
        until(w, |w| w.promise.lost_pops > 0);
        recover_from_power_cut(w, member);
    });
}
