//! The planner's choices for a set of `a` and `b`, of which `a` was the master, and the spare `c`.

use super::*;

const T: Ms = 500;

fn copy(key: char) -> CopyId {
    CopyId(u64::from(key) << 32)
}

fn node(key: char, offset: u64) -> Node<char> {
    let holding = Holding {
        copy: copy(key),
        known_epoch: 7,
        data_epoch: 7,
        offset,
        is_master: key == 'a',
        serves_set: false,
        is_restored: false,
        may_differ: false,
        has_rebooted: false,
        is_damaged: false,
        has_sessions: false,
    };
    Node { listed_copy: (key != 'c').then_some(copy(key)), ..Node::new(key, holding) }
}

fn after_cut(key: char, offset: u64) -> Node<char> {
    let mut node = node(key, offset);
    node.holding.copy = copy(key).after_power_cut(CopyId(5));
    node
}

fn rebooted(key: char, offset: u64) -> Node<char> {
    let mut node = node(key, offset);
    node.holding.has_rebooted = true;
    node
}

fn sick(node: Node<char>) -> Node<char> {
    Node { is_healthy: false, ..node }
}

fn loading(key: char) -> Node<char> {
    let mut node = node(key, 0);
    (node.is_loading, node.holding.copy) = (true, CopyId(1));
    node
}

fn view(nodes: &[Node<char>]) -> View<char> {
    let roster = Roster {
        epoch: 7,
        appointed: 6,
        copies: vec![copy('a'), copy('b')],
        unplaced: Set::default(),
        ack_timeout_ms: T,
        is_automatic: false,
        replies_wait: true,
    };
    let absent = "abc".chars().filter(|key| nodes.iter().all(|node| node.key != *key)).collect();
    View { absent, ..View::new(roster, nodes.to_vec()) }
}

fn plan(master: char, set: &str) -> Plan<char> {
    Plan { master, set: set.chars().map(copy).collect() }
}

fn master(planned: Result<Plan<char>, Obstacle<char>>) -> Result<char, Obstacle<char>> {
    planned.map(|plan| plan.master)
}

#[test]
fn a_member_that_is_ahead_of_a_restarted_master_takes_over_and_a_spare_never() {
    assert_eq!(view(&[node('a', 90), node('b', 100), node('c', 200)]).successor(0), Ok(plan('b', "ab")));
    assert_eq!(view(&[node('b', 100), node('a', 100), node('c', 200)]).successor(0), Ok(plan('a', "ab")));
    let members = vec![copy('a'), copy('b')];
    assert_eq!(view(&[node('c', 200)]).successor(0), Err(Obstacle::NoMember { members, awaited: vec![] }));
}

#[test]
fn a_member_with_the_sessions_of_proxies_goes_before_a_restarted_master() {
    let mut replica = node('b', 100);
    replica.holding.has_sessions = true;
    assert_eq!(view(&[node('a', 100), replica]).successor(0), Ok(plan('b', "ab")));
    assert_eq!(view(&[node('a', 101), replica]).successor(0), Ok(plan('b', "b")));
    assert_eq!(view(&[node('a', 100), sick(replica)]).successor(0), Ok(plan('a', "ab")));
}

#[test]
fn sessions_do_not_count_where_their_member_may_lack_acknowledged_writes() {
    let mut bounded = view(&[node('a', 101), node('b', 100)]);
    (bounded.nodes[1].holding.has_sessions, bounded.roster.replies_wait) = (true, false);
    assert_eq!(master(bounded.successor(0)), Ok('a'));
    let mut unconfirmed = view(&[node('a', 101), rebooted('b', 100)]);
    unconfirmed.nodes[1].holding.has_sessions = true;
    assert_eq!(master(unconfirmed.successor(0)), Ok('a'));
}

#[test]
fn the_master_of_an_automatic_set_that_has_lost_its_epochs_is_compared_by_its_offset() {
    // One that still knows its epoch has loaded data of another history.
    for (offset, known_epoch, fullest) in [(300, 0, 'a'), (100, 0, 'c'), (300, 7, 'c')] {
        let mut view = view(&[node('a', offset), node('c', 200)]);
        (view.roster.is_automatic, view.roster.copies) = (true, vec![copy('a')]);
        view.nodes[0].holding =
            Holding { copy: CopyId(1), known_epoch, data_epoch: 0, ..view.nodes[0].holding };
        assert_eq!(master(view.recovery(PATIENCE_MS)), Ok(fullest));
    }
}

#[test]
fn a_higher_offset_in_an_older_history_is_not_ahead() {
    let mut diverged = node('b', 500);
    diverged.holding.data_epoch = 6;
    assert_eq!(view(&[node('a', 100), diverged]).successor(0), Ok(plan('a', "a")));
}

#[test]
fn a_healthy_member_goes_before_a_sick_one_and_leaves_out_what_is_ahead_of_it() {
    assert_eq!(view(&[sick(node('a', 100)), node('b', 100)]).successor(0), Ok(plan('b', "ab")));
    assert_eq!(view(&[sick(node('a', 101)), node('b', 100)]).successor(0), Ok(plan('b', "b")));
}

#[test]
fn a_restarted_master_waits_briefly_for_an_absent_member_and_longer_if_it_is_sick_or_that_loads() {
    for (nodes, limit_ms) in [
        (&[node('a', 100)][..], T),
        (&[sick(node('a', 100))], PATIENCE_MS),
        (&[node('a', 100), loading('b')], PATIENCE_MS),
    ] {
        let waits = Obstacle::AwaitsMember { copy: copy('b'), limit_ms };
        assert_eq!(view(nodes).successor(limit_ms - 1), Err(waits));
        assert_eq!(view(nodes).successor(limit_ms), Ok(plan('a', "a")));
    }
}

#[test]
fn nobody_waits_for_a_member_that_is_back_as_another_copy_or_for_an_absent_master() {
    assert_eq!(view(&[node('a', 100), after_cut('b', 100)]).successor(0), Ok(plan('a', "a")));
    assert_eq!(view(&[loading('a'), node('b', 100)]).successor(0), Ok(plan('b', "b")));
}

#[test]
fn a_switchover_stays_within_the_set_and_a_sick_master_needs_a_healthy_successor() {
    let terms = Switchover { to: None, needs_health: false, master_leaves: false };
    let view = view(&[node('a', 100), sick(node('b', 90)), node('c', 100)]);
    assert_eq!(view.switchover(terms), Some(plan('b', "ab")));
    assert_eq!(view.switchover(Switchover { master_leaves: true, ..terms }), Some(plan('b', "b")));
    assert_eq!(view.switchover(Switchover { needs_health: true, ..terms }), None);
    assert_eq!(view.switchover(Switchover { to: Some('c'), ..terms }), None);
}

#[test]
fn a_recovery_waits_for_members_for_ever_and_for_a_spare_a_while() {
    let without_member = view(&[after_cut('a', 90), after_cut('c', 95)]).recovery(Ms::MAX);
    assert!(matches!(without_member, Err(Obstacle::NoMember { awaited, .. }) if awaited == [copy('b')]));
    let [a, b] = [after_cut('a', 90), after_cut('b', 95)];
    assert_eq!(view(&[a, b]).recovery(PATIENCE_MS - 1), Err(Obstacle::AwaitsSpare('c')));
    assert_eq!(master(view(&[a, b]).recovery(PATIENCE_MS)), Ok('b'));
    assert_eq!(view(&[a, b, loading('c')]).recovery(Ms::MAX), Err(Obstacle::Loading(vec!['c'])));
    assert_eq!(master(view(&[a, b, after_cut('c', 99)]).recovery(0)), Ok('c'));
}

#[test]
fn a_clone_or_a_later_record_rules_a_recovery_out() {
    let [a, b] = [after_cut('a', 90), after_cut('b', 95)];
    let mut later = after_cut('c', 0);
    later.holding.known_epoch = 8;
    assert!(view(&[a, b]).is_back_from_power_cut());
    assert!(!view(&[a, Node { listed_copy: None, ..b }]).is_back_from_power_cut());
    assert!(!view(&[a, b, later]).is_back_from_power_cut());
}

#[test]
fn a_recovery_needs_only_one_file_of_a_replica_that_the_record_lists_under_two_ids() {
    let holder = |copy, addr| Holder { copy, addr: Some(addr) };
    let is_back = |addr| {
        let record = Record {
            epoch: 7,
            appointed: 6,
            config_epoch: 6,
            settings: crate::Settings::default(),
            ack_timeout_ms: T,
            master: holder(copy('a'), 'a'),
            replicas: vec![holder(copy('b'), 'b'), holder(copy('b').after_power_cut(CopyId(9)), addr)],
            seats: Default::default(),
            former_seats: Default::default(),
        };
        let nodes = vec![after_cut('a', 90), after_cut('b', 95)];
        View::new(Roster::from(&record), nodes).is_back_from_power_cut()
    };
    assert!(is_back('b'));
    assert!(!is_back('c'), "a clone at another address may have more");
}

#[test]
fn only_a_person_passes_over_a_fuller_copy_that_may_not_lead() {
    let with_spare = |offset| {
        view(&[Node { may_lead: false, ..after_cut('c', offset) }, after_cut('a', 90), after_cut('b', 95)])
    };
    assert_eq!(master(with_spare(95).recovery(0)), Ok('b'));
    assert_eq!(with_spare(96).recovery(0), Err(Obstacle::FullestMayNotLead('c')));
    assert_eq!(master(with_spare(96).accepted_loss()), Ok('b'));
}

#[test]
fn a_loss_is_not_accepted_while_a_node_loads_unless_a_member_is_there() {
    assert_eq!(view(&[loading('a'), node('c', 99)]).accepted_loss(), Err(Obstacle::Loading(vec!['a'])));
    assert_eq!(view(&[loading('a'), node('b', 90), node('c', 99)]).accepted_loss(), Ok(plan('b', "b")));
}

#[test]
fn the_stopwatch_runs_only_while_the_shard_could_go_on() {
    let (mut stopwatch, restarted) = (Stopwatch::default(), view(&[node('a', 100)]));
    assert_eq!(stopwatch.observe(1000, &restarted, false), Some(1000 + T));
    assert_eq!(stopwatch.observe(1000 + T, &restarted, false), Some(1000 + PATIENCE_MS));
    assert_eq!(stopwatch.waited_ms(3000), 2000);
    let returned = view(&[after_cut('a', 90), after_cut('b', 95)]);
    assert_eq!((stopwatch.observe(3000, &returned, false), stopwatch.waited_ms(4000)), (None, 0));
    stopwatch.observe(4000, &returned, true);
    assert_eq!(stopwatch.waited_ms(4500), 500);
}

#[test]
fn rebooted_members_wait_for_members_and_spares_as_a_recovery_does() {
    let [a, b] = [rebooted('a', 100), rebooted('b', 100)];
    for (nodes, awaited, goes_on) in
        [(&[a, node('c', 90)][..], 'b', 'a'), (&[a, b], 'c', 'a'), (&[b, node('c', 90)], 'a', 'b')]
    {
        assert_eq!(view(nodes).successor(PATIENCE_MS - 1), Err(Obstacle::AwaitsWitness(awaited)));
        assert_eq!(master(view(nodes).successor(PATIENCE_MS)), Ok(goes_on));
        assert!(view(nodes).may_have_lost_writes(goes_on));
    }
    assert_eq!(view(&[a, b, loading('c')]).successor(Ms::MAX), Err(Obstacle::Loading(vec!['c'])));
    let hanging = view(&[a, b, sick(loading('c'))]);
    assert!(hanging.successor(0).is_err() && hanging.may_have_lost_writes('a'));
    assert_eq!(hanging.successor(PATIENCE_MS), Ok(plan('a', "ab")));
    let all = view(&[a, b, node('c', 100)]);
    assert_eq!((all.successor(0), all.may_have_lost_writes('a')), (Ok(plan('a', "ab")), false));
}

#[test]
fn a_member_that_is_behind_stays_in_the_set_only_if_it_has_not_rebooted() {
    for (member, set) in [(node('b', 90), "ab"), (rebooted('b', 90), "a"), (rebooted('b', 100), "ab")] {
        assert_eq!(view(&[rebooted('a', 100), member, node('c', 0)]).successor(0), Ok(plan('a', set)));
    }
}

#[test]
fn a_member_that_has_not_rebooted_spares_the_wait_and_the_doubt() {
    let confirmed = view(&[rebooted('a', 100), node('b', 100)]);
    assert_eq!((confirmed.successor(0), confirmed.may_have_lost_writes('a')), (Ok(plan('a', "ab")), false));
    assert!(!view(&[node('a', 100)]).may_have_lost_writes('a'));
    assert!(view(&[rebooted('a', 90), sick(node('b', 100)), node('c', 0)]).may_have_lost_writes('a'));
}

#[test]
fn a_node_that_is_ahead_of_all_rebooted_members_takes_over_from_outside_of_the_set() {
    let [a, c] = [rebooted('a', 90), node('c', 100)];
    assert_eq!(view(&[a, rebooted('b', 95), c]).successor(0), Ok(plan('c', "c")));
    assert_eq!(view(&[a, c, rebooted('b', 100)]).successor(0), Ok(plan('b', "b")));
    assert_eq!(master(view(&[a, after_cut('b', 101), c]).successor(0)), Ok('b'));
    assert_eq!(view(&[a, c]).successor(PATIENCE_MS), Ok(plan('c', "c")));
}

#[test]
fn a_spare_that_may_lack_a_write_is_no_heir_and_keeps_what_it_has() {
    let changed = |mut node: Node<char>, change: fn(&mut Holding)| {
        change(&mut node.holding);
        node
    };
    let [a, b, c] = [rebooted('a', 90), rebooted('b', 90), node('c', 100)];
    for (nodes, why) in [
        ([b, c], "the master may still serve"),
        ([changed(a, |it| it.known_epoch = 5), c], "the master may yet be told its appointment"),
        ([a, changed(c, |it| it.data_epoch = 5)], "its data are of an earlier term"),
        ([a, changed(c, |it| it.may_differ = true)], "its data may differ"),
        ([a, sick(c)], "it is sick"),
        ([a, Node { may_lead: false, ..c }], "it may not lead"),
    ] {
        let view = View { absent: Vec::new(), ..view(&nodes) };
        assert_eq!(master(view.successor(PATIENCE_MS)), Ok(nodes[0].key), "{why}");
        assert!(view.may_have_lost_writes(nodes[0].key), "{why}");
    }
}

#[test]
fn the_time_for_a_successor_begins_when_the_wait_after_a_reboot_ends() {
    let (mut stopwatch, view) = (Stopwatch::default(), view(&[rebooted('a', 90), node('c', 100)]));
    for now in [0, PATIENCE_MS - 1, PATIENCE_MS] {
        stopwatch.observe(now, &view, false);
    }
    assert_eq!(stopwatch.waited_for_successor_ms(PATIENCE_MS + 99), 100);
}

#[test]
fn a_rebooted_member_gives_a_sick_node_that_is_ahead_time_to_recover() {
    for (behind, ahead) in [('a', 'b'), ('b', 'a')] {
        let with_offset = |offset| view(&[rebooted(behind, offset), sick(node(ahead, 100)), node('c', 0)]);
        let contested = with_offset(90);
        assert!(Stopwatch::default().observe(0, &contested, false).is_some());
        assert_eq!(contested.successor(PATIENCE_MS - 1), Err(Obstacle::AwaitsWitness(ahead)));
        assert_eq!(master(contested.successor(PATIENCE_MS)), Ok(behind));
        assert_eq!(master(with_offset(100).successor(0)), Ok(behind));
    }
}
