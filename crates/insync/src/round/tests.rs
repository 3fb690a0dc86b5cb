//! The round of epoch 8 among the voters `x`, `y` and `z`. The set of epoch 7 has the master `a` and the replica `b`.

use super::*;

const A: CopyId = CopyId(0xa);
const B: CopyId = CopyId(0xb);

fn record(epoch: u64, master: CopyId, seats: &str) -> Record {
    Record::parse(&format!("{epoch} 6 6 1,0,0 500 {master}@h:1 - {seats}")).unwrap()
}

fn base() -> Record {
    record(7, A, "x/1,y/2,z/3 -")
}

fn voter(promised: u64, record: &Record) -> Voter<'_, Record> {
    Voter { promised, record: Some(record), planted: Planted::default() }
}

fn begin(round: &mut Round, step: u64) -> Task<(String, u16)> {
    round.begin_step(step, 0, voter(8, &base())).unwrap()
}

fn agree(round: &mut Round, step: u64, seats: &[&str]) {
    for seat in seats {
        round.poll_mut().count(step, Seat::parse(seat));
    }
}

fn proposing(record: Record, entry: Entry) -> Round {
    let mut round = Round::new(8, Planted::default());
    assert_eq!(begin(&mut round, 1), Task::Vote);
    agree(&mut round, 1, &["x/1", "y/2"]);
    assert!(round.elect(Some(&base()), Quorum::Majority));
    round.propose(Proposal { record, entry, hush_ms: 1000, lossless_since: Some(6) });
    round
}

#[test]
fn a_handover_stops_the_old_master_asks_the_new_one_writes_and_tells() {
    let next = record(8, B, "x/1,y/2,z/3 -");
    let mut round = proposing(next.clone(), Entry::Handover);
    let order = |text: String| Task::Order(Order::parse(&text).unwrap());
    assert_eq!(begin(&mut round, 2), order(format!("8 {A} yield")));
    assert!(!round.heed(B, 8) && round.heed(A, 8));
    assert_eq!(begin(&mut round, 3), order(format!("8 {B} ask {B} 6")));
    assert!(!round.heed(B, 7) && !round.heed(B, 9) && round.heed(B, 8));
    assert_eq!(begin(&mut round, 4), Task::Write(next));
    assert!(round.is_outrun(voter(9, &base())));
    agree(&mut round, 4, &["y/2", "z/3"]);
    assert!(round.tally_writes(Quorum::Majority));
    assert_eq!(begin(&mut round, 5), order(format!("8 {B} tell {B} 1,0,0 500 1000 6")));
    assert!(!round.is_outrun(voter(9, &base())));
}

#[test]
fn the_seats_of_the_newest_record_elect() {
    let mut round = Round::new(8, Planted::default());
    begin(&mut round, 1);
    agree(&mut round, 1, &["x/1", "y/2"]);
    assert!(!round.elect(None, Quorum::Majority));
    assert!(!round.elect(Some(&record(7, A, "x/1,y/9,z/3 -")), Quorum::Majority));
    assert!(round.elect(None, Quorum::Waived));
}

#[test]
fn a_late_vote_is_no_confirmation_and_new_seats_need_both_majorities() {
    let mut round = proposing(record(8, A, "x/1,v/4,w/5 x/1,y/2,z/3"), Entry::Amendment);
    begin(&mut round, 2);
    agree(&mut round, 1, &["z/3"]);
    agree(&mut round, 2, &["x/1", "v/4"]);
    assert!(!round.tally_writes(Quorum::Majority));
    agree(&mut round, 2, &["z/3"]);
    assert!(round.tally_writes(Quorum::Majority));
}

#[test]
fn a_leader_that_holds_another_record_of_its_epoch_writes_nothing() {
    let mut round = proposing(record(8, A, "x/1,y/2,z/3 -"), Entry::Amendment);
    assert!(round.begin_step(2, 0, voter(8, &record(8, B, "v/4 -"))).is_err());
}

#[test]
#[should_panic = "an amendment keeps the master"]
fn no_new_master_escapes_the_question() {
    proposing(record(8, B, "x/1,y/2,z/3 -"), Entry::Amendment);
}

#[test]
fn a_voter_adopts_a_record_below_its_promise_but_does_not_confirm_it() {
    let (old, new) = (base(), record(8, B, "x/1,y/2,z/3 -"));
    assert!(voter(9, &old).adopts(&new) && !voter(9, &new).adopts(&old));
    assert!(voter(8, &new).confirms(&new) && !voter(9, &new).confirms(&new));
    assert!(!voter(8, &new).confirms(&record(8, A, "v/4 -")));
    assert!(voter(8, &old).votes_in(9) && !voter(8, &old).votes_in(8));
}
