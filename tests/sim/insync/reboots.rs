//! Runs in which a host reboots, and its disk has lost acknowledged writes without a sign.

use redoubt_insync::replace::{Master, Overlap, Own, Verdict, decide};

use super::healing::{as_init, member_and_spare, outage};
use super::*;

const OVERLOOKED: [(Flaw, Rule); 1] = [(Flaw::Node(Mistake::OverlooksReboot), Rule::Kept)];

fn durable() -> Plan {
    Plan { persistence: Persistence::Always, ..as_init() }
}

/// Ends all nodes at once, as a power cut does with `appendfsync always`. The disk of `liar` loses its last writes.
fn cut_power_with_liar(w: &mut World, liar: usize) {
    for n in 0..3 {
        w.kill_node(n);
        w.servers[n].folder = Folder::Lying(if n == liar { 10 } else { 0 });
    }
}

#[test]
fn a_rebooted_master_or_member_waits_for_the_other_one_which_boots_five_seconds_later() {
    for is_master_early in [true, false] {
        tell(durable(), &OVERLOOKED, |w| {
            let (member, spare) = member_and_spare(w);
            let (early, late) = if is_master_early { (A, member) } else { (member, A) };
            cut_power_with_liar(w, early);
            [early, spare].into_iter().for_each(|n| w.start_node(n));
            w.run(5 * SECOND);
            says(w, 0, "INSYNC m0", "may hold writes that a disk has lost");
            w.start_node(late);
            writes_go_on(w);
            expect(w, w.service.written_by != early);
        });
    }
}

#[test]
fn a_spare_takes_over_from_a_rebooted_master_whose_member_stays_away() {
    tell(durable(), &OVERLOOKED, |w| {
        let (member, spare) = member_and_spare(w);
        w.stop_node(A);
        w.run(100 * MS);
        cut_power_with_liar(w, A);
        [A, spare].into_iter().for_each(|n| w.start_node(n));
        w.run(5 * SECOND);
        takes_over(w, spare);
        w.start_node(member);
    });
}

#[test]
fn a_node_that_is_ahead_and_returns_too_late_may_not_drop_its_tail() {
    tell(durable(), &[], |w| {
        let (member, _) = member_and_spare(w);
        cut_power_with_liar(w, A);
        w.records.allowed = Some(Exception::LyingDisk);
        w.start_node(A);
        w.run(5 * SECOND);
        takes_over(w, A);
        let data_epoch = Some(w.nodes[member].member().data_epoch());
        let own = Own { data_epoch, can_go_back: true, ..Own::with(Overlap::Forked { has_writes: true }) };
        let master =
            Master { has_stream: true, lossless: w.nodes[A].member().vouches_for(), ..Master::default() };
        expect(w, decide(&own, &master) == Verdict::Copy { keep: true });
    });
}

#[test]
fn a_master_that_has_served_since_its_reboot_waits_only_briefly_after_a_kill() {
    tell(Plan { replicas: 1, ..durable() }, &[], |w| {
        w.kill_node(B);
        until(w, |w| w.members() == [A]);
        let after_reboot = outage(w, |w| restart(w, A, Folder::Lying(0)));
        w.run(5 * SECOND);
        let after_kill = outage(w, |w| restart(w, A, Folder::Whole));
        expect(w, after_reboot > 10 * SECOND && after_kill < SECOND);
    });
}
