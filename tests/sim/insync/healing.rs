//! Runs in which a host is sick, a process is killed or the power is cut, and service has to return without a person.

use super::*;

/// Three nodes with the timeouts that `redoubtctl init` writes.
pub(super) fn as_init() -> Plan {
    Plan {
        down_after_ms: 3000,
        down_on_refused_ms: 50,
        recovers: true,
        syncs_alone: true,
        delay: (50, 300),
        write: 2 * MS,
        ..plan(3, 1)
    }
}

/// The replica in the set, and the spare, while A is the master.
pub(super) fn member_and_spare(w: &World) -> (usize, usize) {
    if w.members().contains(&B) { (B, C) } else { (C, B) }
}

/// The time until a write is acknowledged that a client, which tries every millisecond, sends after `fault`.
pub(super) fn outage(w: &mut World, fault: impl FnOnce(&mut World)) -> Us {
    fault(w);
    let began = w.now;
    while w.service.written_at < began + 5 * MS && w.now < began + 60 * SECOND && w.violation.is_none() {
        for n in 0..w.nodes.len() {
            if w.servers[n].life == Life::Running {
                w.execute(n, true);
            }
        }
        w.run(MS);
    }
    println!("outage: {} ms", (w.now - began) / MS);
    w.now - began
}

#[test]
fn a_crash_of_the_master_or_its_replica_costs_a_tenth_of_a_second() {
    tell(as_init(), &[], |w| {
        let (member, spare) = member_and_spare(w);
        let took = outage(w, |w| w.kill_node(member));
        expect(w, took < 100 * MS && w.members() == [A, spare]);
        let took = outage(w, |w| w.kill_node(A));
        expect(w, took < 120 * MS);
    });
}

#[test]
fn sentinels_that_have_stalled_keep_a_healthy_master_and_replace_a_dead_one_at_once() {
    tell(as_init(), &[], |w| {
        (0..3).for_each(|s| w.stop_sentinel(s));
        w.run(5 * SECOND);
        (0..3).for_each(|s| w.continue_sentinel(s));
        w.run(SECOND);
        expect(w, (0..3).all(|s| w.saw(s, "+odown").is_none()));
        let took = outage(w, |w| w.kill_node(A));
        expect(w, took < 120 * MS);
    });
}

#[test]
fn a_replica_that_hangs_gives_way_to_the_spare() {
    tell(as_init(), &[], |w| {
        let (member, spare) = member_and_spare(w);
        let took = outage(w, |w| w.stop_node(member));
        expect(w, took < 300 * MS && w.members() == [A, spare]);
    });
}

#[test]
fn a_master_that_only_its_own_sentinel_reaches_is_replaced() {
    for has_third in [true, false] {
        tell(as_init(), &[], |w| {
            let (member, _) = member_and_spare(w);
            if !has_third {
                // One Sentinel alone is no quorum.
                w.crash_sentinel(2);
            }
            cut(w, w.host_of_node(A), &[1, 2, w.host_of_node(B), w.host_of_node(C)]);
            takes_over(w, member);
        });
    }
}

#[test]
fn a_cut_off_master_keeps_a_replica_that_joined_before_the_sentinels_had_reconnected_to_it() {
    tell(Plan { replicas: 1, ..as_init() }, &[], |w| {
        let [master, replica] = [A, B].map(|n| w.host_of_node(n));
        w.partition(&[replica]);
        w.run(5 * SECOND);
        w.routes.heal_all();
        cut(w, replica, &[1, 2]);
        until(w, |w| w.members() == [A, B]);
        cut(w, master, &[1, 2, replica]);
        w.run(1500 * MS);
        w.routes.heal_all();
        cut(w, master, &[1, 2, replica]);
        takes_over(w, B);
    });
}

#[test]
fn a_sick_master_keeps_a_replica_to_which_the_sentinels_are_still_reconnecting() {
    tell(Plan { replicas: 1, ..as_init() }, &[], |w| {
        cut(w, w.host_of_node(B), &[0, 1, 2]);
        w.run(5 * SECOND);
        cut_nodes(w, A, B);
        w.nodes[A].sickness = Some(Sickness::DiskFails);
        w.run(1500 * MS);
        w.routes.heal_all();
        cut_nodes(w, A, B);
        takes_over(w, B);
    });
}

#[test]
fn a_sentinel_that_misses_the_master_does_not_defend_a_dead_replica_for_long() {
    for (refuses, limit) in [(true, 200 * MS), (false, 10 * SECOND)] {
        tell(Plan { replicas: 1, ..as_init() }, &[], |w| {
            w.crash_sentinel(2);
            cut(w, w.host_of_node(A), &[1]);
            let took = outage(w, |w| if refuses { w.kill_node(B) } else { w.lose_node(B) });
            expect(w, took < limit);
            w.return_node(B);
        });
    }
}

#[test]
fn the_wish_that_brought_a_replica_in_is_no_consent_to_drop_it() {
    tell(Plan { replicas: 1, ..as_init() }, &[], |w| {
        leave_out(w, B);
        w.run(SECOND);
        w.partition(&[]);
        until(w, |w| w.members() == [A, B]);
        cut(w, w.host_of_node(A), &[1, 2, w.host_of_node(B)]);
        takes_over(w, B);
    });
}

#[test]
fn a_cut_off_master_keeps_a_replica_that_was_sick_until_now() {
    tell(Plan { replicas: 1, ..as_init() }, &[], |w| {
        w.nodes[B].sickness = Some(Sickness::WorkersStuck);
        w.run(12 * SECOND);
        cut(w, w.host_of_node(A), &[1, 2, w.host_of_node(B)]);
        w.run(1500 * MS);
        w.nodes[B].sickness = None;
        takes_over(w, B);
    });
}

#[test]
fn a_sick_master_does_not_drop_its_healthy_replica_in_favour_of_one_that_hangs() {
    tell(Plan { insync: Some(target(2)), ..as_init() }, &[], |w| {
        cut_nodes(w, A, B);
        w.run(300 * MS);
        w.stop_node(C);
        w.nodes[A].sickness = Some(Sickness::DiskHangs);
        takes_over(w, B);
    });
}

#[test]
fn a_master_that_most_sentinels_reach_drops_the_replica_that_it_has_lost() {
    tell(Plan { replicas: 1, ..as_init() }, &[], |w| {
        let took = outage(w, |w| cut(w, w.host_of_node(A), &[2, w.host_of_node(B)]));
        w.run(10 * SECOND);
        expect(w, took < 1200 * MS && w.members() == [A] && w.count("+try-failover") == 0);
    });
}

#[test]
fn a_sick_master_hands_over_at_once() {
    for sickness in [Sickness::DiskHangs, Sickness::DiskFails] {
        tell(as_init(), &[], |w| {
            let took = outage(w, |w| w.nodes[A].sickness = Some(sickness));
            expect(w, took < 300 * MS && w.promise.uncommitted == 0);
            until(w, |w| w.members() == [B, C]);
        });
    }
}

#[test]
fn a_master_that_is_too_sick_to_hand_over_is_replaced_like_a_silent_one() {
    tell(as_init(), &[], |w| {
        let (member, _) = member_and_spare(w);
        (w.nodes[A].sickness, w.servers[A].refuses) = (Some(Sickness::DiskHangs), true);
        takes_over(w, member);
    });
}

#[test]
fn nothing_moves_while_all_disks_are_full() {
    tell(as_init(), &[], |w| {
        let members = w.members();
        w.nodes.iter_mut().for_each(|node| node.sickness = Some(Sickness::DiskFails));
        w.run(20 * SECOND);
        expect(w, w.members() == members && w.count("+try-failover") == 0 && w.count("+odown") == 0);
    });
}

#[test]
fn a_sick_replica_with_the_last_copy_passes_it_on() {
    tell(as_init(), &[], |w| {
        let (member, spare) = member_and_spare(w);
        w.kill_node(spare);
        w.nodes[member].sickness = Some(Sickness::WorkersStuck);
        w.run(5 * SECOND);
        w.kill_node(A);
        w.servers[spare].folder = Folder::Empty;
        w.start_node(spare);
        takes_over(w, spare);
    });
}

#[test]
fn a_sentinel_whose_disk_hangs_names_the_new_master() {
    tell(as_init(), &[], |w| {
        let (member, _) = member_and_spare(w);
        w.sentinels[2].disk_hangs = true;
        w.kill_node(A);
        takes_over(w, member);
        w.run(2 * SECOND);
        let told = w.told(2, 0);
        expect(w, told == Some(member));
    });
}

#[test]
fn a_failover_ends_although_every_sync_takes_seconds() {
    // A write syncs the file and its folder.
    for (seed, write) in (1..=6).zip([2500 * MS, 5 * SECOND].into_iter().cycle()) {
        tell(Plan { seed, ..as_init() }, &[], |w| {
            // Only old connections are closed for being quiet.
            w.run(15 * SECOND);
            w.sentinels.iter_mut().for_each(|sentinel| sentinel.sync_takes = Some(write));
            let took = outage(w, |w| w.kill_node(A));
            expect(w, took < 5 * write);
        });
    }
}

pub(super) fn cut_all_power(w: &mut World) {
    (0..3).for_each(|s| w.crash_sentinel(s));
    (0..w.nodes.len()).for_each(|n| w.cut_power(n));
    w.partition(&[]);
    (0..3).for_each(|s| w.start_sentinel(s));
}

#[test]
fn after_a_power_cut_the_sentinels_wait_for_the_whole_set_but_not_for_a_spare() {
    tell(as_init(), &[(Flaw::Sentinel(SentinelMistake::RecoversTooEarly), Rule::Fullest)], |w| {
        let (member, spare) = member_and_spare(w);
        cut_all_power(w);
        w.fill_folder(A, Folder::Older);
        [member, spare].into_iter().for_each(|n| w.start_node(n));
        w.run(20 * SECOND);
        says(w, 0, "INSYNC m0", "If 10.0.0.0:6379 can come back with");
        w.start_node(A);
        w.run(20 * SECOND);
        expect(w, w.members().is_empty());
        says(w, 0, "INSYNC m0", "ACCEPT-LOSS");
        say(w, 0, "FAILOVER m0 ACCEPT-LOSS");
    });
    tell(as_init(), &[], |w| {
        let (member, _) = member_and_spare(w);
        cut_all_power(w);
        [A, member].into_iter().for_each(|n| w.start_node(n));
        nothing_is_acknowledged(w);
        says(w, 0, "INSYNC m0", "may hold later writes");
        writes_go_on(w);
    });
}

#[test]
fn without_the_directive_a_power_cut_needs_a_person() {
    tell(Plan { recovers: false, ..as_init() }, &[], |w| {
        cut_all_power(w);
        (0..3).for_each(|n| w.start_node(n));
        w.run(20 * SECOND);
        expect(w, w.members().is_empty());
        w.plan.recovers = true;
        (0..3).for_each(|s| says(w, s, "SET m0 recover-after-power-cut yes", "OK"));
        writes_go_on(w);
    });
}

#[test]
fn a_replaced_master_with_a_higher_offset_is_not_the_fullest_copy() {
    tell(as_init(), &[(Flaw::Sentinel(SentinelMistake::RanksByOffset), Rule::Fullest)], |w| {
        let (member, _) = member_and_spare(w);
        w.partition(&[w.host_of_node(A)]);
        (0..1000).for_each(|_| w.execute(A, true));
        takes_over(w, member);
        w.run(10 * SECOND);
        cut_all_power(w);
        (0..3).for_each(|n| w.start_node(n));
        writes_go_on(w);
        expect(w, w.service.written_by != A);
    });
}

#[test]
fn a_former_master_that_has_kept_its_copy_may_be_the_fullest_after_a_power_cut() {
    tell(as_init(), &[], |w| {
        let (member, _) = member_and_spare(w);
        w.kill_node(A);
        until(w, |w| state(w, member) == State::Serving && w.members().len() == 2);
        [B, C].into_iter().for_each(|n| w.cut_power(n));
        (0..3).for_each(|n| w.start_node(n));
        writes_go_on(w);
    });
}

#[test]
fn a_power_cut_overwrites_no_fuller_copy_on_a_node_that_may_not_be_the_master() {
    tell(as_init(), &[], |w| {
        let (member, spare) = member_and_spare(w);
        w.nodes[spare].config.priority = 0;
        w.run(5 * SECOND);
        [A, member].into_iter().for_each(|n| w.cut_power(n));
        [A, member].into_iter().for_each(|n| w.start_node(n));
        w.run(20 * SECOND);
        says(w, 0, "INSYNC m0", "replica-priority 0");
        w.nodes[spare].config.priority = 100;
        takes_over(w, spare);
    });
}
