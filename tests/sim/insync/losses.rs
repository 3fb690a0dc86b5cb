//! Runs in which a simpler protocol loses an acknowledged write.

use super::*;

#[test]
fn a_master_that_restarted_empty_does_not_speak_for_its_address() {
    tell(pair(), &[(Flaw::Node(Mistake::ServesUntold), Rule::Fresh)], |w| {
        cut(w, w.host_of_node(A), &[0, 1, 2]);
        restart(w, A, Folder::Empty);
        takes_over(w, B);
    });
}

#[test]
fn a_member_that_dropped_its_data_for_a_full_sync_is_not_promoted() {
    tell(pair(), &[(Flaw::Node(Mistake::KeepsItsId), Rule::Kept)], |w| {
        // No Sentinel takes B out of the record in time.
        cut(w, w.host_of_node(A), &[0, 1, 2]);
        w.nodes[A].lacks_backlog = true;
        w.close_links(B);
        until(w, |w| w.nodes[B].data.is_empty());
        w.kill_node(A);
        nothing_is_acknowledged(w);
    });
}

#[test]
fn an_order_does_not_reach_another_copy_at_the_same_address() {
    tell(pair(), &[(Flaw::Node(Mistake::ObeysForAnother), Rule::Kept)], |w| {
        // The Sentinels are cut off from node A, but node B is not. B takes a full sync while the order is on its way.
        cut(w, w.host_of_node(A), &[0, 1, 2]);
        w.routes.set_slow(w.host_of_node(B), 150 * MS);
        until_asked(w);
        w.routes.set_slow(w.host_of_node(B), 0);
        w.nodes[B].drop_data(w.now);
        w.close_links(B);
        w.kill_node(A);
        nothing_is_acknowledged(w);
    });
}

#[test]
fn a_replica_that_restarted_empty_is_not_promoted() {
    tell(pair(), &[(Flaw::Sentinel(SentinelMistake::PromotesOutsider), Rule::Kept)], |w| {
        w.kill_node(A);
        restart(w, B, Folder::Empty);
        nothing_is_acknowledged(w);
    });
}

#[test]
fn a_start_that_is_cut_short_does_not_bring_a_lost_copy_back() {
    let plan = Plan { persistence: Persistence::Always, ..pair() };
    tell(plan, &[(Flaw::Node(Mistake::EndsClaimLate), Rule::Kept)], |w| {
        [A, B].into_iter().for_each(|n| w.kill_node(n));
        w.servers[A].folder = Folder::Moved;
        w.start_slowly(A, SECOND);
        w.run(100 * MS);
        restart(w, A, Folder::Whole);
        nothing_is_acknowledged(w);
    });
}

#[test]
fn no_loss_is_advised_or_accepted_while_members_load() {
    tell(plan(3, 1), &[], |w| {
        let members = w.members();
        let spare = (0..3).find(|n| !members.contains(n)).unwrap();
        (0..3).for_each(|n| w.kill_node(n));
        restart(w, spare, Folder::Empty);
        members.iter().for_each(|n| w.start_slowly(*n, 8 * SECOND));
        nothing_is_acknowledged(w);
        for s in 0..3 {
            let view = say(w, s, "INSYNC m0");
            assert!(view.contains("are loading") && !view.contains("ACCEPT-LOSS"), "{view}");
            says(w, s, "FAILOVER m0 ACCEPT-LOSS", "wait until that is over");
        }
        writes_go_on(w);
    });
}

#[test]
fn a_loss_that_was_accepted_waits_for_a_member_that_begins_to_load() {
    tell(pair(), &[], |w| {
        w.kill_node(A);
        restart(w, B, Folder::Empty);
        nothing_is_acknowledged(w);
        w.start_slowly(A, 2 * SECOND);
        // The Sentinel does not know yet that node A has started.
        says(w, 0, "FAILOVER m0 ACCEPT-LOSS", "OK");
        takes_over(w, A);
    });
}

/// Node A continues alone in the set, and Sentinel 2 does not learn of that. Then A's host dies with Sentinel 0.
fn one_sentinel_sleeps_through_a_change(w: &mut World) {
    w.crash_sentinel(2);
    leave_out(w, B);
    w.kill_node(A);
    w.crash_sentinel(0);
}

#[test]
fn the_newest_set_counts_even_if_one_voter_alone_has_it() {
    tell(pair(), &[], |w| {
        one_sentinel_sleeps_through_a_change(w);
        w.start_sentinel(2);
        nothing_is_acknowledged(w);
        expect(w, w.record_of(2) == w.record_of(1));
    });
}

#[test]
fn a_leader_does_not_go_by_the_set_that_it_knew_before_the_vote() {
    tell(pair(), &[(Flaw::Sentinel(SentinelMistake::VoteWithoutRecord), Rule::Kept)], |w| {
        cut(w, 2, &[0, 1]);
        leave_out(w, B);
        w.kill_node(A);
        w.crash_sentinel(0);
        w.crash_sentinel(2);
        w.partition(&[w.host_of_node(A)]);
        w.start_sentinel(2);
        nothing_is_acknowledged(w);
    });
}

#[test]
fn a_new_master_has_its_own_set_on_disk_before_it_serves() {
    tell(pair(), &[(Flaw::Sentinel(SentinelMistake::TellsBeforeWrite), Rule::Recorded)], |w| {
        w.stop_node(A);
        w.plan.write = 50 * MS;
        takes_over(w, B);
        w.stop_node(B);
        w.continue_node(A);
        nothing_is_acknowledged(w);
    });
}

/// Node B joins A in the set, and only one Sentinel has that record on disk when all Sentinels crash.
fn a_minority_takes_a_replica_in(w: &mut World) {
    leave_out(w, B);
    w.partition(&[]);
    until(w, |w| w.members() == [A, B]);
    for s in 0..3 {
        w.sentinels[s].bad_disk = true;
        w.crash_sentinel(s);
        w.sentinels[s].bad_disk = false;
    }
}

#[test]
fn a_change_that_got_no_answer_is_not_given_up() {
    tell(pair(), &[(Flaw::Node(Mistake::NewcomerCountsLate), Rule::Kept)], |w| {
        a_minority_takes_a_replica_in(w);
        cut_nodes(w, A, B);
        nothing_is_acknowledged(w);
    });
}

#[test]
fn a_change_that_a_minority_knows_is_good_for_a_failover() {
    tell(pair(), &[], |w| {
        a_minority_takes_a_replica_in(w);
        writes_go_on(w);
        w.kill_node(A);
        (0..3).for_each(|s| w.start_sentinel(s));
        takes_over(w, B);
    });
}

#[test]
fn a_newcomer_has_caught_up_only_with_all_that_its_master_holds() {
    tell(pair(), &[(Flaw::Node(Mistake::WishesTooEarly), Rule::Kept)], |w| {
        w.kill_node(A);
        takes_over(w, B);
        w.nodes[A].lag = 220 * MS;
        restart(w, A, Folder::Empty);
        for _ in 0..3 {
            until(w, |w| w.members() == [A, B]);
            w.stop_node(A);
            until(w, |w| w.members() == [B]);
            w.run(100 * MS);
            w.continue_node(A);
        }
    });
}

#[test]
fn a_silent_member_counts_until_the_sentinels_have_struck_it() {
    tell(pair(), &[(Flaw::Node(Mistake::LeavesUntold), Rule::Kept)], |w| {
        w.partition(&[w.host_of_node(A)]);
        takes_over(w, B);
        until(w, |w| state(w, A) == State::Stalled && w.promise.uncommitted > 0);
    });
}

#[test]
fn a_sentinel_with_a_fresh_file_has_no_vote() {
    tell(pair(), &[(Flaw::Sentinel(SentinelMistake::CountsByHearsay), Rule::Kept)], |w| {
        one_sentinel_sleeps_through_a_change(w);
        w.lose_file(1);
        (1..3).for_each(|s| w.start_sentinel(s));
        // Raise the epoch, as any election for another master would. The lost record's epoch is not used again.
        say(w, 2, "IS-MASTER-DOWN-BY-ADDR 10.0.0.0 6379 50 nobody");
        nothing_is_acknowledged(w);
        says(w, 2, "CKQUORUM m0", "only 1 of the 3 Sentinels that keep the record");
    });
}

#[test]
fn a_sentinel_that_was_reset_is_no_majority_of_one() {
    tell(Plan { quorum: 1, ..pair() }, &[], |w| {
        w.partition(&[2, w.host_of_node(B)]);
        say(w, 2, "RESET m0");
        w.run(4 * SECOND);
        expect(w, state(w, B) == State::Following && w.members() == [A] && w.record_of(2).is_some());
    });
}

#[test]
fn a_forced_failover_needs_votes() {
    tell(pair(), &[], |w| {
        w.partition(&[2, w.host_of_node(B)]);
        says(w, 2, "FAILOVER m0", "OK");
        w.run(7 * SECOND);
        says(w, 2, "FAILOVER m0", "NOQUORUM");
        expect(w, state(w, B) == State::Following && w.members() == [A]);
    });
}

#[test]
fn an_order_that_arrives_after_its_failover_was_given_up_makes_no_master() {
    tell(pair(), &[], |w| {
        says(w, 0, "FAILOVER m0 COORDINATED", "OK");
        until_asked(w);
        w.stop_node(B);
        cut_nodes(w, A, B);
        writes_go_on(w);
        w.continue_node(B);
        expect(w, state(w, B) == State::Waiting && w.members() == [A]);
    });
}

#[test]
fn a_classic_sentinel_that_leads_promotes_nobody() {
    tell(plan(3, 1), &[], |w| {
        w.lose_file(2);
        w.sentinels[2].kind = Kind::Classic;
        w.start_sentinel(2);
        w.run(2 * SECOND);
        w.fail_over(2, 0, false);
        until(w, |w| w.count("+selected-slave") > 0);
        // Fake the hello that the Sentinel would send had it promoted a redis-server.
        let hello = format!("10.1.0.2,26379,{},90,m0,10.0.0.2,6379,90", w.sentinels[2].id);
        w.ask(0, &["PUBLISH", "__sentinel__:hello", &hello]);
        w.run(2 * SECOND);
        says(w, 0, "MASTER m0", "config-epoch 91");
        expect(w, w.count("+switch-master") == 0 && w.promotions.is_empty());
        w.lose_file(2);
        w.sentinels[2].kind = Kind::Redoubt;
    });
}

/// Data read from a replica is not guaranteed to survive a failover. Here it does, because the member with the highest
/// offset is promoted, although another has a better priority.
#[test]
fn what_was_read_from_a_replica_is_not_lost_to_a_better_priority() {
    tell(plan(3, 2), &[], |w| {
        w.nodes[C].config.priority = 1;
        cut_nodes(w, A, C);
        until(w, |w| w.nodes[B].offset() > w.nodes[C].offset() + 1);
        w.kill_node(A);
        takes_over(w, B);
    });
}

#[test]
fn the_settings_outlive_the_master() {
    tell(pair(), &[], |w| {
        w.kill_node(A);
        w.nodes[B].config.insync = target(0);
        restart(w, B, Folder::Whole);
        takes_over(w, B);
        heal(w);
        expect(w, w.members() == [A, B]);
    });
}

#[test]
fn a_member_on_a_second_link_is_still_one_member() {
    tell(plan(3, 2), &[], |w| {
        (0..3).for_each(|s| w.crash_sentinel(s));
        w.stop_node(C);
        w.close_links(B);
        nothing_is_acknowledged(w);
    });
}

#[test]
fn a_master_that_is_being_voted_out_changes_no_set() {
    tell(pair(), &[], |w| {
        w.partition(&[w.host_of_node(A)]);
        until_asked(w);
        expect(w, w.nodes[A].member().status().wish.is_some());
        w.partition(&[]);
        takes_over(w, B);
    });
}

#[test]
fn an_acknowledgement_in_another_mastership_releases_no_reply() {
    tell(pair(), &[], |w| {
        cut_nodes(w, A, B);
        w.run(300 * MS);
        w.stop_node(A);
        takes_over(w, B);
        heal(w);
        says(w, 1, "FAILOVER m0", "OK");
        takes_over(w, A);
        expect(w, w.promise.uncommitted > 0);
    });
}

#[test]
fn a_branch_with_the_larger_offset_does_not_win() {
    tell(plan(3, 2), &[], |w| {
        w.partition(&[w.host_of_node(A)]);
        until(w, |w| w.members() == [B, C]);
        w.run(100 * MS);
        let (new, other) = if w.servers[B].of.is_none() { (B, C) } else { (C, B) };
        writes_go_on(w);
        w.kill_node(new);
        w.partition(&[]);
        expect(w, w.nodes[A].offset() > w.nodes[other].offset());
        takes_over(w, other);
    });
}

#[test]
fn a_master_that_is_cut_off_takes_writes_for_no_longer_than_the_bound() {
    let plan = Plan { insync: Some(Settings { max_unacknowledged_ms: 100, ..target(1) }), ..pair() };
    tell(plan, &[(Flaw::Node(Mistake::LeavesUntold), Rule::Kept)], |w| {
        w.partition(&[w.host_of_node(A)]);
        takes_over(w, B);
    });
}

#[test]
fn a_master_that_returns_after_an_accepted_loss_does_not_take_its_writes_for_unacknowledged() {
    tell(pair(), &[(Flaw::Node(Mistake::OverlooksLoss), Rule::Kept)], |w| {
        leave_out(w, B);
        w.kill_node(A);
        nothing_is_acknowledged(w);
        says(w, 0, "FAILOVER m0 ACCEPT-LOSS", "OK");
        takes_over(w, B);
    });
}

#[test]
fn a_write_stays_with_the_newest_set_when_an_outsider_drops_it_for_a_master_that_was_told_late() {
    const D: usize = 3;
    tell(plan(4, 3), &[], |w| {
        says(w, 0, "FAILOVER m0 COORDINATED TO 10.0.0.1 6379", "OK");
        until_asked(w);
        until(w, |w| {
            w.records.order.as_ref().is_some_and(|(.., order)| matches!(order.step, Step::Tell { .. }))
        });
        w.stop_node(B);
        until(w, |w| [C, D].iter().all(|n| w.nodes[*n].data.changes_beyond(&w.nodes[B].data) > 3));

        // The majority makes C the master, which tells its clients of the writes that B lacks.
        w.kill_node(A);
        w.partition(&[2, w.host_of_node(B), w.host_of_node(D)]);
        takes_over(w, C);
        let (known, copy) = (w.known_part(D), w.nodes[D].member().copy());
        expect(w, known > w.known_part(B));

        // B reads its order at last, and the Sentinel beside it sends D there.
        w.continue_node(B);
        until(w, |w| w.nodes[D].member().copy() != copy);
        expect(w, w.known_part(D) < known && w.known_part(C) >= known && w.members() == [C]);
    });
}
