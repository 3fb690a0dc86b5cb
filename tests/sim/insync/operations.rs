//! Turning the in-sync set on and off, changing Sentinels, and planned restarts.

use redoubt_sim::brain::Brain;

use super::*;

#[test]
fn a_change_of_the_set_is_no_failover_to_scripts_and_agents() {
    tell(pair(), &[], |w| {
        says(w, 1, "INSYNC m0", "master 10.0.0.0:6379 replicas 10.0.0.1:6379");
        leave_out(w, B);
        heal(w);
        w.run(3 * SECOND);
        for s in 0..3 {
            let events = w.history.iter().flatten().filter(|p| p.by == s).map(|p| p.event.as_str());
            assert_eq!(events.collect::<Vec<_>>(), ["-insync", "+insync-alone", "+insync"]);
            says(w, s, "MASTER m0", "config-epoch 0");
        }
    });
}

#[test]
fn the_first_record_needs_every_sentinel() {
    for (kind, why) in
        [(Kind::Classic, "All have to be redoubt-sentinels"), (Kind::Redoubt, "is out of reach")]
    {
        let w = &mut begun(Plan { sentinels: vec![Kind::Redoubt, Kind::Redoubt, kind], ..pair() });
        w.start();
        if kind == Kind::Redoubt {
            w.crash_sentinel(2);
        }
        nothing_is_acknowledged(w);
        says(w, 0, "INSYNC m0", why);
    }
}

#[test]
fn sentinels_that_have_not_met_make_one_first_record() {
    let w = &mut begun(Plan { introduced: false, quorum: 1, ..pair() });
    for s in 0..3 {
        w.start_sentinel(s);
        w.run(700 * MS);
    }
    until(w, |w| w.records.newest().is_some());
    assert_eq!(w.records.newest().unwrap().seats.len(), 3);
    heal(w);
}

#[test]
fn the_mode_does_not_start_with_a_master_that_came_back_with_less() {
    // A replica that holds back would take over by itself.
    tell(Plan { hold_timeout_ms: 0, ..plan(2, 0) }, &[], |w| {
        says(w, 0, "FAILOVER m0 ACCEPT-LOSS", "has no in-sync set");
        says(w, 0, "INSYNC m0", "the master 10.0.0.0:6379 asks for no set");
        until(w, |w| w.nodes[A].offset() == w.nodes[B].offset());
        w.nodes[A].config.insync = target(1);
        restart(w, A, Folder::Older);
        nothing_is_acknowledged(w);
        says(w, 0, "INSYNC m0", "holds more than the master");
        says(w, 0, "FAILOVER m0 ACCEPT-LOSS", "OK");
        takes_over(w, B);
    });
}

#[test]
fn sentinels_that_have_all_lost_their_files_make_a_new_record_around_a_master_that_serves() {
    tell(pair(), &[], |w| {
        (0..3).for_each(|s| w.lose_file(s));
        heal(w);
        w.kill_node(A);
        takes_over(w, B);
    });
}

#[test]
fn sentinels_that_have_all_lost_their_files_do_not_start_over_if_the_master_has_restarted() {
    for (folder, fullest) in [(Folder::Whole, A), (Folder::Empty, B)] {
        tell(pair(), &[], |w| {
            (0..3).for_each(|s| w.lose_file(s));
            restart(w, A, folder);
            w.start();
            w.run(4 * SECOND);
            says(w, 0, "INSYNC m0", "which this Sentinel lacks");
            says(w, 0, "CKQUORUM m0", "NOQUORUM");
            says(w, 0, "MASTER m0", "insync-warning The in-sync set cannot change");
            says(w, 0, "FAILOVER m0 ACCEPT-LOSS", "OK");
            takes_over(w, fullest);
        });
    }
}

#[test]
fn all_sentinels_may_be_replaced_one_after_the_other() {
    tell(pair(), &[], |w| {
        for s in 0..2 {
            w.lose_file(s);
            w.sentinels[s].id = s.to_string().repeat(40);
            heal(w);
        }
        says(w, 2, "REMOVE m0", "OK");
        expect(w, w.record_of(2).is_none());
        says(w, 2, "MONITOR m0 10.0.0.0 6379 2", "OK");
        heal(w);
        w.kill_node(A);
        takes_over(w, B);
    });
}

#[test]
fn a_dead_sentinel_is_struck_when_all_others_were_reset_and_counts_again_when_it_returns() {
    tell(Plan { sentinels: vec![Kind::Redoubt; 4], ..pair() }, &[], |w| {
        w.crash_sentinel(3);
        for s in 0..3 {
            says(w, s, "INSYNC m0", "sentinels 4");
            say(w, s, "RESET m0");
            w.run(5 * SECOND);
        }
        says(w, 0, "INSYNC m0", "sentinels 3 sentinels-in-reach 3");
    });
}

#[test]
fn the_mode_ends_and_starts_again_although_a_sentinel_and_a_replica_missed_its_end() {
    tell(pair(), &[], |w| {
        w.crash_sentinel(2);
        cut_nodes(w, A, B);
        w.nodes[A].configure(target(0));
        until(w, |w| state(w, A) == State::Off);
        w.kill_node(A);
        w.start_sentinel(2);
        until(w, |w| w.servers[B].of.is_none() && state(w, B) == State::Off);
        heal(w);
        says(w, 2, "INSYNC m0", "state off");
        w.nodes[B].configure(target(1));
        until(w, |w| w.members() == [A, B]);
    });
}

#[test]
fn planned_restarts_in_quick_succession_take_one_election_each_and_lose_nothing() {
    for (nodes, replicas_in_set) in [(2, 0), (3, 0), (2, 1), (3, 1), (3, 2)] {
        tell(plan(nodes, replicas_in_set), &[], |w| {
            for _ in 0..10 {
                let master = w.servers.iter().position(|server| server.of.is_none()).unwrap();
                w.restart_gently(master);
                assert!(
                    w.run_until(200 * MS, |w| w.servers[master].of.is_some()),
                    "{nodes} nodes, {replicas_in_set}"
                );
                heal(w);
            }
            assert_eq!((w.count("+elected-leader"), w.promise.uncommitted, w.lost_writes), (10, 0, 0));
        });
    }
}

#[test]
fn a_handover_that_failed_is_tried_again() {
    for replicas_in_set in [0, 1] {
        tell(plan(2, replicas_in_set), &[], |w| {
            w.servers[B].refuses = true;
            w.restart_gently(A);
            w.run(SECOND);
            w.servers[B].refuses = false;
            assert!(w.run_until(2 * SECOND, |w| w.servers[A].of == Some(B)));
        });
    }
}

#[test]
fn after_a_tie_of_the_two_that_are_left_one_stands_again_at_once() {
    tell(plan(2, 0), &[], |w| {
        w.crash_sentinel(2);
        w.kill_node(A);
        // The first candidate's request arrives only after the second has stood.
        w.routes.set_slow(0, 40 * MS);
        until(w, |w| w.count("+try-failover") == 2);
        w.routes.set_slow(0, 0);
        assert!(w.run_until(200 * MS, |w| w.servers[B].of.is_none()));
    });
}

#[test]
fn a_member_that_refuses_is_passed_over() {
    for (refuser, other) in [(B, C), (C, B)] {
        tell(plan(3, 2), &[], |w| {
            w.servers[refuser].refuses = true;
            w.kill_node(A);
            takes_over(w, other);
            w.servers[refuser].refuses = false;
        });
    }
}

#[test]
fn a_handover_that_keeps_failing_is_tried_after_growing_pauses() {
    tell(pair(), &[], |w| {
        w.servers[B].refuses = true;
        says(w, 0, "FAILOVER m0", "OK");
        w.run(8 * SECOND);
        assert!((3..=7).contains(&w.count("+elected-leader")), "{}", w.count("+elected-leader"));
    });
}

#[test]
fn a_handover_goes_to_the_member_that_was_named_and_never_to_a_spare() {
    for n in [B, C] {
        let order = format!("FAILOVER m0 COORDINATED TO 10.0.0.{n} 6379");
        tell(plan(3, 2), &[], |w| {
            says(w, 0, &order, "OK");
            takes_over(w, n);
        });
        tell(plan(3, 1), &[], |w| {
            let answer = if w.members().contains(&n) { "OK" } else { "is not in the in-sync set" };
            says(w, 0, &order, answer);
        });
    }
}

#[test]
fn in_a_pause_the_set_changes_but_a_dead_master_stays() {
    tell(plan(3, 2), &[], |w| {
        (0..3).for_each(|s| says(w, s, "SET m0 failover-paused-until 4000000000", "OK"));
        leave_out(w, C);
        w.kill_node(A);
        nothing_is_acknowledged(w);
        (0..3).for_each(|s| says(w, s, "SET m0 failover-paused-until 0", "OK"));
        takes_over(w, B);
    });
}

#[test]
fn a_handover_waits_for_a_slow_promotion_and_takes_back_one_that_is_too_slow() {
    for (takes, master) in [(SECOND, B), (3500 * MS, A)] {
        tell(Plan { down_after_ms: 5000, ..plan(2, 0) }, &[], |w| {
            w.restart_gently(A);
            until(w, |w| w.count("+failover-state-wait-promotion") > 0);
            w.stop_node(B);
            w.run(takes);
            w.continue_node(B);
            assert_eq!(w.servers[B].of.unwrap_or(B), master);
            assert!(w.run_until(SECOND, |w| w.servers[A].of == Some(B)));
        });
    }
}

#[test]
fn a_master_that_leaves_takes_a_spare_in_where_its_successor_needs_one() {
    tell(Plan { insync: Some(Settings { min: 1, ..target(1) }), ..plan(3, 1) }, &[], |w| {
        w.restart_gently(A);
        until(w, |w| w.servers[A].of.is_some());
        heal(w);
        assert_eq!((w.count("+insync-alone"), w.members()), (0, vec![B, C]));
    });
}

#[test]
fn a_new_sentinel_that_was_given_a_replica_names_the_master_of_the_record() {
    tell(pair(), &[], |w| {
        w.lose_file(2);
        w.start_sentinel(2);
        says(w, 2, "REMOVE m0", "OK");
        says(w, 2, "MONITOR m0 10.0.0.1 6379 2", "OK");
        w.run(6 * SECOND);
        assert_eq!(w.told(2, 0), Some(A));
    });
}

#[test]
fn a_majority_finishes_an_end_of_the_mode_that_was_never_told() {
    tell(pair(), &[], |w| {
        w.nodes[A].configure(target(0));
        until(w, |w| w.members().is_empty());
        w.crash_sentinel((0..3).min_by_key(|s| &w.sentinels[*s].id).unwrap());
        until(w, |w| state(w, A) == State::Off);
    });
}

#[test]
fn info_tells_of_a_set_that_is_blocked() {
    let status = |w: &mut World, word: &str| {
        let Some(Brain::Redoubt(core)) = &w.sentinels[0].brain else { panic!("it runs") };
        let text = core.info_section(w.sentinels[0].clock.read_ms(w.now));
        assert!(text.contains(&format!("status={word},")), "{text}");
    };
    tell(pair(), &[], |w| {
        status(w, "ok");
        [A, B].into_iter().for_each(|n| restart(w, n, Folder::Older));
        nothing_is_acknowledged(w);
        status(w, "blocked");
        says(w, 0, "FAILOVER m0 ACCEPT-LOSS", "OK");
        heal(w);
        status(w, "ok");
    });
}

#[test]
fn a_restored_master_begins_the_set_anew_although_members_are_in_reach() {
    for nodes in [2, 3] {
        tell(plan(nodes, 1), &[], |w| {
            w.kill_node(A);
            w.servers[A].folder = Folder::Restore;
            w.start_slowly(A, 3 * SECOND);
            takes_over(w, A);
            heal(w);
            expect(w, w.servers[A].of.is_none());
            // The guarantee of no lost writes holds again, and the restore counts only once.
            w.partition(&[w.host_of_node(A)]);
            until(w, |w| !w.members().contains(&A));
            heal(w);
            expect(w, w.servers[A].of.is_some());
        });
    }
}

#[test]
fn a_restore_on_a_master_that_was_replaced_meanwhile_costs_no_write() {
    tell(pair(), &[], |w| {
        w.kill_node(A);
        takes_over(w, B);
        restart(w, A, Folder::Restore);
        heal(w);
        expect(w, w.servers[A].of == Some(B));
    });
}
