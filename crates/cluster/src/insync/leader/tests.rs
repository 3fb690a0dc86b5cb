//! The leader on the replica `b` of a shard whose master is `a`, and whose third voter is the spare `c`.

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_insync::{CopyId, Member, Settings, State, Step, Terms};

use super::*;
use crate::insync::keeper::{Kept, Peer};
use crate::insync::roles::Contest;
use crate::members::{Health, Members, Node, Role};
use crate::slots::Table;
use crate::{Config, ConnId, NodeId};

fn id(letter: char) -> NodeId {
    NodeId::parse(&[letter as u8; 40]).unwrap()
}

/// The owner of all that a scene borrows.
#[derive(Default)]
struct Stage {
    config: Config,
    members: Members,
    table: Table,
    kept: BTreeMap<NodeId, Kept>,
    peers: BTreeMap<NodeId, Peer>,
    contest: Contest,
    summary: Option<Summary>,
    leader: Leader,
}

impl Stage {
    /// The master has failed, and the spare has said so.
    fn without_master() -> Stage {
        let (mut stage, [a, b, c]) = (Stage::default(), ['a', 'b', 'c'].map(id));
        let replica = |id| Node { role: Role::Replica(Some(Key(0))), ..Node::new(id, a, 0) };
        let mut spare = Node { inbound: Some(ConnId::In(1)), ..replica(c) };
        spare.insync.speaks = true;
        for node in [Node { health: Health::Failed, ..Node::new(a, a, 0) }, replica(b), spare] {
            stage.members.add(node);
        }
        let text =
            format!("later 0-9 7 6 0 1,0,0 500 {}@{a} {}@{b} {a}/1,{b}/2,{c}/3 -", CopyId(10), CopyId(11));
        stage.kept.insert(a, Kept::stored(2, 7, 7, ShardRecord::parse(&text).map(Arc::new)));
        let (resigns, leaves, loads, probe, held) = Default::default();
        let peer =
            Peer { at: 0, seat: 3, appointed: 6, misses_master: true, resigns, leaves, loads, probe, held };
        stage.peers.insert(c, peer);
        let settings = Settings { target: 1, ..Settings::default() };
        let terms = Terms { epoch: 7, ack_timeout_ms: 500, settings, shard: 1 };
        stage.summary = Some(Member::new(0, CopyId(11), false, settings, terms).summary());
        stage
    }

    fn scene(&self, now: Ms) -> Scene<'_> {
        Scene {
            now,
            started_at: 0,
            config: &self.config,
            members: &self.members,
            me: Key(1),
            table: &self.table,
            kept: &self.kept,
            peers: &self.peers,
            promised_elsewhere: 0,
            contest: &self.contest,
            summary: self.summary.as_ref(),
            offset: 100,
            data_offset: 100,
            is_loading: false,
            has_set: true,
            resigns: false,
            hands_over: false,
            takes_over: None,
            is_silent: false,
            is_leaving: false,
            is_in_doubt: false,
            is_failover_paused: false,
            planted: Default::default(),
        }
    }

    /// Takes all steps that are due, and returns the actions other than timers and notes.
    fn run(&mut self, now: Ms) -> Vec<Action> {
        let (mut leader, scene) = (std::mem::take(&mut self.leader), self.scene(now));
        leader.watch(&scene);
        while leader.step(&scene, &mut Xoshiro256PlusPlus::seed_from_u64(now)) {}
        let mut actions = leader.take_actions();
        self.leader = leader;
        actions.retain(|action| !matches!(action, Action::WakeAt(_) | Action::Spread));
        actions
    }

    /// Runs for election, and returns the number of that step.
    fn stand(&mut self, now: Ms) -> u64 {
        match self.run(now)[..] {
            [
                Action::Promise(8),
                Action::Save { step },
                Action::Request { to: Key(2), verb: Verb::Vote, .. },
            ] => step,
            ref other => panic!("{other:?}"),
        }
    }

    fn agree(&mut self, step: u64) {
        self.leader.count_answer(step, id('b'), Some(2));
        self.leader.count_answer(step, id('c'), Some(3));
    }
}

#[test]
fn a_member_is_elected_asks_its_engine_and_is_told_only_what_a_majority_has_written() {
    let mut stage = Stage::without_master();
    let step = stage.stand(5000);
    stage.agree(step);
    assert!(matches!(stage.run(5001)[..], [Action::Ask(Order { epoch: 8, step: Step::Ask(..), .. })]));
    stage.summary.as_mut().unwrap().promised = 8;
    let actions = stage.run(5002);
    let [Action::Keep(record), Action::Save { step }, Action::Request { verb: Verb::Write, .. }] =
        &actions[..]
    else {
        panic!("{actions:?}")
    };
    assert_eq!((record.appointed, record.master.copy, record.replicas.len()), (8, CopyId(11), 0));
    stage.leader.count_answer(*step, id('b'), Some(2));
    assert!(stage.run(5003).is_empty());
    stage.agree(*step);
    let [Action::Tell { draft, order, is_new: true }] = &stage.run(5004)[..] else { panic!() };
    assert!(matches!(order.step, Step::Tell { hush_ms: 1000, lossless_since: Some(6), .. }), "{order}");
    assert_eq!((draft.hush_ms, draft.successor), (1000, crate::insync::Successor::Member));
}

#[test]
fn a_member_that_sick_seats_have_elected_does_not_give_up_while_it_writes_its_record() {
    let mut stage = Stage::without_master();
    stage.members[Key(2)].standing.is_sick = true;
    let step = stage.stand(50_000);
    stage.agree(step);
    stage.run(50_001);
    let summary = stage.summary.as_mut().unwrap();
    (summary.promised, summary.state) = (8, State::Waiting);
    let [Action::Keep(record), ..] = &stage.run(50_002)[..] else { panic!() };
    let scene = stage.scene(50_003);
    assert!(!stage.leader.misses_master(&scene, id('a'), record));
    assert!(Leader::default().misses_master(&scene, id('a'), record));
}

#[test]
fn a_takeover_that_is_repeated_under_its_own_record_is_no_resumption() {
    let mut stage = Stage::without_master();
    let [a, b, c] = ['a', 'b', 'c'].map(id);
    let text = format!("later 0-9 7 7 0 1,0,0 500 {}@{b} - {a}/1,{b}/2,{c}/3 -", CopyId(11));
    stage.kept.insert(a, Kept::stored(2, 7, 6, ShardRecord::parse(&text).map(Arc::new)));
    let step = stage.stand(50_000);
    stage.agree(step);
    stage.run(50_001);
    let draft = stage.leader.change.unwrap().draft.unwrap();
    assert_eq!((draft.plan.purpose, draft.resumes), (Purpose::Reappoint, false));
}

#[test]
fn a_refused_candidate_gives_up_soon_and_pauses_before_it_stands_again() {
    let mut stage = Stage::without_master();
    let step = stage.stand(5000);
    stage.leader.count_answer(step, id('c'), None);
    assert!(stage.run(5049).is_empty());
    assert!(matches!(&stage.run(5050)[..], [Action::Log(_, text)] if text.starts_with("Gave up")));
    assert!(stage.run(5074).is_empty());
    stage.stand(5090);
}

#[test]
fn the_vote_of_a_node_that_has_lost_its_seat_does_not_count() {
    let mut stage = Stage::without_master();
    let step = stage.stand(5000);
    stage.leader.count_answer(step, id('b'), Some(2));
    stage.leader.count_answer(step, id('c'), Some(99));
    assert!(stage.run(5001).is_empty());
}

#[test]
fn a_rebooted_member_waits_for_its_master_and_then_vouches_for_no_earlier_record() {
    let mut stage = Stage::without_master();
    stage.summary.as_mut().unwrap().has_rebooted = true;
    assert!(stage.run(5000).is_empty());
    assert!(matches!(&stage.run(14_999)[..], [Action::Log(_, text)] if text.contains("back from a reboot")));
    let step = stage.stand(15_000);
    stage.agree(step);
    assert!(matches!(stage.run(15_001)[..], [Action::Ask(Order { step: Step::Ask(_, None), .. })]));
}
