//! Runs with two sites: A and B serve, and the other two nodes stand by.

use super::*;

fn on_two_sites(line: Us) -> Plan {
    Plan { recovers: true, ..plan(4, 1) }.on_two_sites(line)
}

#[test]
fn a_switch_and_a_switch_back_hold_the_writes_for_less_than_two_seconds() {
    tell(on_two_sites(40 * MS), &[], |w| {
        for site in [1, 0] {
            w.name_serving_site(site);
            until(w, |w| w.members().len() == 4);
            // The Sentinels learn of the new members with their next INFO.
            w.run(2 * SECOND);
            w.pursue_switch();
            until(w, |w| w.members().iter().all(|n| w.site_of_node(*n) == site));
            paused_at_most(w, 2 * SECOND);
        }
    });
}

#[test]
fn after_a_power_cut_the_standby_stays_a_replica_although_it_has_more() {
    tell(on_two_sites(0), &[(Flaw::Sentinel(SentinelMistake::StandbyRecovers), Rule::Standby)], |w| {
        [A, B].into_iter().for_each(|n| w.cut_power(n));
        w.run(SECOND);
        [A, B].into_iter().for_each(|n| w.start_node(n));
        writes_go_on(w);
        expect(w, w.members().iter().all(|n| w.site_of_node(*n) == 0));
    });
}

#[test]
fn a_takeover_leaps_ahead_although_the_other_site_still_seems_to_be_in_reach() {
    tell(on_two_sites(10 * MS), &[], |w| {
        w.cut_line();
        let serves = w.force_takeover(1);
        let epoch = w.records.newest().map_or(0, |record| record.epoch);
        expect(w, serves && epoch > redoubt_insync::record::EPOCHS_OF_TAKEOVER);
    });
}

#[test]
fn a_sentinel_at_either_site_says_how_many_sentinels_the_other_has_also_while_all_have_seats() {
    let all_count = |w: &mut World| {
        for s in 0..w.sentinels.len() {
            says(w, s, "MASTER m0", &format!("other-site-sentinels {}", w.sentinels.len() / 2));
        }
    };
    tell(on_two_sites(10 * MS), &[], |w| {
        all_count(w);
        w.name_serving_site(1);
        until(w, |w| w.members().len() == 4);
        w.run(2 * SECOND);
        w.pursue_switch();
        until(w, |w| w.record_of(0).is_some_and(|record| !record.former_seats.is_empty()));
        all_count(w);
    });
}

#[test]
fn a_power_cut_in_the_middle_of_a_switch_needs_no_person() {
    // The record lists the newcomers, at first without their addresses. Later one of them takes over.
    for (is_handing_over, after) in [(false, 0), (false, 100 * MS), (true, 30 * MS), (true, 150 * MS)] {
        tell(on_two_sites(10 * MS), &[], |w| {
            w.name_serving_site(1);
            until(w, |w| w.members().len() == 4);
            if is_handing_over {
                w.run(2 * SECOND);
                w.pursue_switch();
            }
            w.run(after);
            (0..4).for_each(|n| w.cut_power(n));
            (0..4).for_each(|n| w.start_node(n));
            writes_go_on(w);
            for _ in 0..3 {
                w.run(3 * SECOND);
                w.pursue_switch();
            }
        });
    }
}

#[test]
fn a_site_that_hears_only_the_epoch_of_a_takeover_does_not_outbid_it() {
    tell(on_two_sites(10 * MS), &[], |w| {
        w.cut_line();
        let serves = w.force_takeover(1);
        // One Sentinel of the new site reaches the old master, and publishes its epoch there. The old site then needs a failover.
        let master = w.host_of_node(A);
        w.partition(&[0, 1, 2, 3, master, w.host_of_node(B)]);
        cut(w, 3, &[0, 1, 2, w.host_of_node(B)]);
        w.run(3 * SECOND);
        w.kill_node(A);
        w.run(5 * SECOND);
        heal(w);
        expect(w, serves && w.members().iter().all(|n| w.site_of_node(*n) == 1));
    });
}
