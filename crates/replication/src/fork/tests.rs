//! Tests of a former master that meets its successor. Each side is a real state machine, and the test carries the lines.

use rand::SeedableRng;
use rand::rngs::StdRng;
use redoubt_insync::{Lossless, Settings, Terms};

use super::*;
use crate::lineage::Lineage;
use crate::link::{LinkConfig, LinkOutput};
use crate::refill::Refill;
use crate::role::{Directives, Input};

const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
const ONE: Settings = Settings { is_automatic: false, ..Settings::AUTOMATIC };
/// The epoch of the former master's data. Its successor serves two epochs later.
const EPOCH: u64 = 5;

struct Meeting {
    node: Replication,
    master: Introduction,
    fork: Fork,
}

impl Meeting {
    /// A master whose successor has only its first write, and which has then appended `beyond`.
    fn new(beyond: &'static [u8]) -> Meeting {
        let mut node = Replication::new(0, Directives::default(), StdRng::seed_from_u64(1));
        node.feed.create_backlog();
        node.feed.lineage.tell();
        let offset = node.feed.append(0, SET);
        let fork = Fork { replid: node.feed.lineage.replid(), offset, has_changes: beyond == SET };
        let _ = if fork.has_changes { node.feed.append(0, beyond) } else { node.feed.append_bare(0, beyond) };
        node.follow(0, LinkConfig { timeout_ms: 60_000, ..LinkConfig::default() });
        node.feed.insync.set_data_epoch(EPOCH);
        let successor = ReplId::parse(&[b'b'; 40]).unwrap();
        let text =
            format!("replid={successor}:900 replid2={}:{offset} continues=0 lossless=3-7", fork.replid);
        Meeting { node, master: Introduction::parse(&text).unwrap(), fork }
    }

    /// Runs the handshake, and returns the offset that the node then asks for, if it asks.
    fn shake_hands(&mut self) -> Option<u64> {
        let terms = Terms { epoch: EPOCH + 2, ack_timeout_ms: 500, settings: ONE, shard: 0 };
        while self.node.poll_output(None).is_some() {}
        self.node.handle(0, Input::Connected);
        let replies = format!("+PONG\r\n+OK\r\n+OK {terms}\r\n+OK {}\r\n", self.master);
        assert_eq!(self.node.handle_master_bytes(0, &mut replies.as_bytes()), None);
        std::iter::from_fn(|| self.node.poll_output(None)).find_map(|output| {
            let LinkOutput::Send(bytes) = output else { return None };
            let text = String::from_utf8(bytes).unwrap();
            text.contains("PSYNC").then(|| text.lines().last().unwrap().parse::<u64>().unwrap() - 1)
        })
    }

    /// Has the node do what its driver does when it is to go back.
    fn go_back(&mut self) {
        let fork = self.node.take_fork().unwrap();
        self.node.leave_tail(0, fork);
        self.node.arrive_at(fork, 0);
        self.node.follow_from_start(0);
    }

    /// Whether the node sets its data aside for the snapshot that it gets now.
    fn sets_data_aside(&mut self) -> bool {
        let offer = format!("+FULLRESYNC {} 900\r\n$100\r\n", self.master.current.0);
        assert!(self.node.handle_master_bytes(0, &mut offer.as_bytes()).is_some());
        self.node.gives_up_history()
    }
}

#[test]
fn a_node_goes_back_as_a_new_copy_and_asks_to_continue_from_the_fork() {
    for (beyond, data_epoch) in [(PING, EPOCH), (SET, 0)] {
        let mut meeting = Meeting::new(beyond);
        assert_eq!(meeting.shake_hands(), None);
        let Meeting { node, fork, .. } = &mut meeting;
        let copy = node.feed.insync.copy();
        assert_eq!(node.forks.wanted, Some(*fork));
        meeting.go_back();
        assert_ne!(meeting.node.feed.insync.copy(), copy);
        assert_eq!(meeting.node.feed.insync.data_epoch(), data_epoch);
        assert_eq!(meeting.shake_hands(), Some(meeting.fork.offset));
    }
}

#[test]
fn after_going_back_the_stream_from_before_a_restart_is_offered_only_if_no_write_has_followed_it() {
    for has_later_write in [true, false] {
        let Meeting { mut node, fork, .. } = Meeting::new(PING);
        let end = if has_later_write { 0 } else { fork.offset };
        node.feed.set_refill(Refill::at(0).ending_at(end).unwrap());
        node.leave_tail(0, fork);
        node.arrive_at(fork, 0);
        assert_eq!(node.feed.lowest_offset(), Some(if has_later_write { fork.offset } else { 0 }));
    }
}

#[test]
fn writes_that_may_have_been_acknowledged_are_set_aside_but_heartbeats_are_dropped() {
    for lossless in [None, Some(Lossless { since: EPOCH + 1, until: EPOCH + 2 })] {
        let (mut writes, mut heartbeats) = (Meeting::new(SET), Meeting::new(PING));
        (writes.master.lossless, heartbeats.master.lossless) = (lossless, lossless);
        assert!(writes.shake_hands().is_some() && writes.sets_data_aside());
        assert_eq!((heartbeats.shake_hands(), heartbeats.node.take_fork()), (None, Some(heartbeats.fork)));
    }
}

#[test]
fn the_word_of_a_stranger_counts_for_nothing() {
    let mut meeting = Meeting::new(SET);
    meeting.master.formers.clear();
    assert!(meeting.shake_hands().is_some() && meeting.sets_data_aside());
}

#[test]
fn a_node_that_cannot_continue_from_the_fork_copies_its_master_and_sets_nothing_aside() {
    let mut beyond_backlog = Meeting::new(SET);
    beyond_backlog.master.continues_from = Some(beyond_backlog.fork.offset + 1);
    let mut rewritten = Meeting::new(SET);
    rewritten.node.stay_beyond(rewritten.fork);
    for mut meeting in [beyond_backlog, rewritten] {
        assert!(meeting.shake_hands().is_some() && !meeting.sets_data_aside());
    }
}

#[test]
fn a_fork_is_found_several_failovers_later() {
    let mut meeting = Meeting::new(SET);
    let between = (ReplId::parse(&[b'c'; 40]).unwrap(), 500);
    meeting.master.formers.push(between);
    assert_eq!((meeting.shake_hands(), meeting.node.take_fork()), (None, Some(meeting.fork)));
}

#[test]
fn a_replica_tells_its_masters_histories_whether_it_has_continued_or_copied() {
    for is_copy in [false, true] {
        let mut meeting = Meeting::new(PING);
        let offset = meeting.fork.offset;
        meeting.master.formers =
            vec![(meeting.fork.replid, offset), (ReplId::parse(&[b'c'; 40]).unwrap(), offset)];
        meeting.shake_hands();
        meeting.go_back();
        meeting.shake_hands();
        let Meeting { node, master, .. } = &mut meeting;
        let replid = master.current.0;
        let answer = if is_copy {
            format!("+FULLRESYNC {replid} 900\r\n$1\r\nx")
        } else {
            format!("+CONTINUE {replid}\r\n")
        };
        let mut bytes = answer.as_bytes();
        while node.handle_master_bytes(0, &mut bytes).is_some() {}
        assert_eq!(node.load_succeeded(0, 0), is_copy);
        node.promote(0);
        assert_eq!(node.feed.introduction(0, None).formers[..2], master.formers);
    }
}

#[test]
fn a_master_that_returns_after_forty_elections_sets_nothing_aside_and_does_not_go_back_too_far() {
    for own_elections in [0, 3] {
        let mut meeting = Meeting::new(SET);
        let Meeting { node, master, .. } = &mut meeting;
        let (rng, own) = (&mut StdRng::seed_from_u64(2), &mut node.feed.lineage);
        let elect = |lineage: &mut Lineage, rng: &mut StdRng| {
            lineage.shift(rng);
            lineage.advance(10);
            lineage.note_change();
        };
        (0..own_elections).for_each(|_| elect(own, rng));
        let mut theirs = own.clone();
        own.advance(10);
        own.note_change();
        (0..40).for_each(|_| elect(&mut theirs, rng));
        (master.current, master.formers) = ((theirs.replid(), theirs.offset()), theirs.formers().collect());
        let is_fork_known = own_elections == 0;
        assert_eq!(meeting.shake_hands().is_none(), is_fork_known);
        assert!(is_fork_known || !meeting.sets_data_aside());
    }
}

#[test]
fn a_node_that_has_just_gone_back_can_do_so_again_for_the_next_master() {
    let mut meeting = Meeting::new(SET);
    meeting.shake_hands();
    meeting.go_back();
    meeting.master.formers = vec![(meeting.fork.replid, 0)];
    let earlier = Fork { offset: 0, ..meeting.fork };
    assert_eq!((meeting.shake_hands(), meeting.node.take_fork()), (None, Some(earlier)));
}

#[test]
fn a_master_that_waits_for_its_set_is_asked_again_soon_and_for_no_snapshot() {
    let mut meeting = Meeting::new(SET);
    (meeting.master.is_waiting, meeting.master.lossless) = (true, None);
    assert_eq!((meeting.shake_hands(), meeting.node.take_fork()), (None, None));
    assert_eq!(meeting.node.link().unwrap().poll_timeout(), Some(25));
}
