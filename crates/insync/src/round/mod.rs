//! One change of a record, from the candidacy to the master that is told (rules 2 to 5). The leaders of both modes run it.
//!
//! The record is a register in the manner of Paxos, and a [`Round`] is one ballot:
//!
//! ```text
//! phase   the leader's task                        the phase ends when
//! vote    gets promises, and the voters' records   a majority of the newest record's seats has voted    Round::elect
//! read    plans from that record                   it has made the record of its epoch                  Round::propose
//! yield   stops a living master (Sentinels only)   that master has obeyed                               Round::heed
//! ask     asks the master, unless this one serves  that copy has agreed                                 Round::heed
//! write   gives the voters the record              a majority of its seats has it on disk               Round::tally_writes
//! tell    tells the master                         (the record is in force)
//! ```
//!
//! After each of these calls that goes on, [`Round::begin_step`] gives the next [`Task`]. [`Voter`] has the answers. A mode
//! supplies the plan, carries the messages, and decides when to stand and when to give up. It may give up in any phase: the
//! nodes then differ from the record, so the next leader finds work.
//!
//! # Invariants
//!
//! 1. The phases only advance, so a round makes one record at most, and asks nobody once it has begun to write.
//! 2. That record has the round's epoch.
//! 3. A record that skips the question keeps the master of the record before. Only that master is told to yield.
//! 4. An answer counts only in the step whose request it answers.
//!
//! The first three are asserted, also in release builds. They depend on the leader's own calls alone, never on a message.

mod poll;
#[cfg(test)]
mod tests;
mod voter;

use std::collections::BTreeSet;

pub use poll::Poll;
pub use voter::{Numbered, Voter};

use crate::record::{Address, Record, Seat};
use crate::{CopyId, Ms, Order, Step};

/// A rule of the round that is deliberately broken, for the checks to notice. Only tests can plant one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Rule 2: a voter confirms a record although it has promised a later epoch.
    ConfirmsOlderRecord,
    /// Rule 3: one vote elects a leader.
    ElectedByOne,
    /// Rule 5: the master is told its record before a majority has it.
    TellsBeforeWrite,
}

/// The planted mistake, if any.
pub type Planted = redoubt_planted::Planted<Mistake>;

/// The phases of a round, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Vote,
    Read,
    Yield,
    Ask,
    Write,
    Tell,
}

/// The work with which a leader begins a phase. Its own vote or record counts like any other, once that is on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task<A> {
    /// Promise the round's epoch, and request the same of the other voters.
    Vote,
    /// Plan the next record from [`Round::base`].
    Read,
    /// Send this order to the node that holds its copy.
    Order(Order),
    /// Keep this record, and request that the other voters confirm it.
    Write(Record<A>),
}

/// Whether a phase needs a majority of the seats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    Majority,
    /// The caller has found its own conditions met in place of that, for a first record or for a loss that a person accepts.
    Waived,
}

/// The record that an elected leader has decided on, and how it takes effect.
#[derive(Clone, Debug)]
pub struct Proposal<A> {
    pub record: Record<A>,
    pub entry: Entry,
    /// The values for the master that [`Step::Tell`] explains.
    pub hush_ms: Ms,
    pub lossless_since: Option<u64>,
}

/// The way in which the master of a proposal comes to serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The master serves the record before, and [may have that amended](Record::may_amend).
    Amendment,
    /// The master is asked first.
    Appointment,
    /// The same, after the master of the record before has yielded.
    Handover,
}

/// A leader's attempt to make the record of one epoch. `A` is the address of a node.
#[derive(Clone, Debug)]
pub struct Round<A = (String, u16)> {
    epoch: u64,
    phase: Phase,
    poll: Poll,
    base: Option<Record<A>>,
    voters: BTreeSet<Seat>,
    proposal: Option<Proposal<A>>,
    planted: Planted,
}

impl<A: Address + Clone> Round<A> {
    /// Begins a candidacy in `epoch`.
    pub fn new(epoch: u64, planted: Planted) -> Round<A> {
        assert!(epoch > 0, "epoch 0 stands for no record");
        let (poll, voters) = (Poll::default(), BTreeSet::new());
        Round { epoch, phase: Phase::Vote, poll, base: None, voters, proposal: None, planted }
    }

    /// Opens the present phase for the answers that bring `step` back, and returns its task. `own` is the leader as a voter.
    ///
    /// # Errors
    /// The round has to be given up.
    pub fn begin_step<R: Numbered>(
        &mut self,
        step: u64,
        now: Ms,
        own: Voter<'_, R>,
    ) -> Result<Task<A>, String> {
        self.poll = Poll::new(step, now);
        let Some(Proposal { record, hush_ms, lossless_since, .. }) = self.proposal.clone() else {
            return Ok(if self.phase == Phase::Vote { Task::Vote } else { Task::Read });
        };
        let step = match self.phase {
            Phase::Vote | Phase::Read => unreachable!("a proposal ends the reading"),
            Phase::Yield => Step::Yield,
            Phase::Ask => Step::Ask(record.set(), lossless_since),
            // Leaders without a majority can share an epoch. Our requests would then carry the other one's record.
            Phase::Write if own.epoch() >= self.epoch => {
                return Err("there is another record of this epoch".into());
            }
            Phase::Write => return Ok(Task::Write(record)),
            Phase::Tell => {
                let Record { settings, ack_timeout_ms, .. } = record;
                Step::Tell { set: record.set(), settings, ack_timeout_ms, hush_ms, lossless_since }
            }
        };
        let copy = self.addressee().expect("each order has a node");
        Ok(Task::Order(Order { epoch: self.epoch, copy, step }))
    }

    /// Ends the vote if it is won. `newest` is the leader's own record, which is the newest among the votes, since each of
    /// them has brought the voter's record along.
    pub fn elect(&mut self, newest: Option<&Record<A>>, quorum: Quorum) -> bool {
        assert_eq!(self.phase, Phase::Vote, "a leader is elected once");
        // The seats of the newest record decide, not those that we knew as a candidate. One of this majority has every
        // record that was told to a master, and none of it confirms an older epoch from now on.
        let has_majority = newest.is_some_and(|record| record.is_majority(&self.poll.agreed));
        let is_mistaken = self.planted.is(Mistake::ElectedByOne) && !self.poll.agreed.is_empty();
        if quorum == Quorum::Majority && !has_majority && !is_mistaken {
            return false;
        }
        self.base = newest.cloned();
        self.voters = std::mem::take(&mut self.poll.agreed);
        self.enter(Phase::Read);
        true
    }

    /// Ends the reading with the record that follows the [base](Round::base).
    pub fn propose(&mut self, proposal: Proposal<A>) {
        assert_eq!(self.phase, Phase::Read, "only an elected leader makes a record, and only one (rule 2)");
        assert_eq!(proposal.record.epoch, self.epoch, "a record has its leader's epoch (rule 2)");
        let former = self.base.as_ref().map(|base| base.master.copy);
        let next = match proposal.entry {
            // Each copy of the new set counts at this master already, so the master has nothing to agree to.
            Entry::Amendment => {
                assert_eq!(
                    former,
                    Some(proposal.record.master.copy),
                    "an amendment keeps the master (rule 4)"
                );
                Phase::Write
            }
            // The question comes before the record. A copy that has agreed acknowledges nobody, so a former master cannot
            // get a write past it. And a record that named a copy which is gone would leave no node that may serve.
            Entry::Appointment => Phase::Ask,
            Entry::Handover => {
                assert!(former.is_some(), "only the master of a record yields");
                Phase::Yield
            }
        };
        self.proposal = Some(proposal);
        self.enter(next);
    }

    /// Whether a node has obeyed the order of this phase, by the `copy` and the `promised` epoch that it reports afterwards.
    pub fn is_obeyed(&self, copy: CopyId, promised: u64) -> bool {
        // A node that has restarted may be another copy, and a later promise shows that another leader has overtaken us.
        self.addressee() == Some(copy) && promised == self.epoch
    }

    /// Ends the yielding or the question, if this report shows that the node [has obeyed](Round::is_obeyed).
    pub fn heed(&mut self, copy: CopyId, promised: u64) -> bool {
        assert!(matches!(self.phase, Phase::Yield | Phase::Ask), "no order is open in {:?}", self.phase);
        if !self.is_obeyed(copy, promised) {
            return false;
        }
        self.enter(if self.phase == Phase::Yield { Phase::Ask } else { Phase::Write });
        true
    }

    /// Ends the writing if the record is on enough disks.
    pub fn tally_writes(&mut self, quorum: Quorum) -> bool {
        assert_eq!(self.phase, Phase::Write, "a master is told only after the writing (rule 5)");
        // Once it is told, the master stops waiting for the copies that the record leaves out. Every later leader must
        // therefore find the record. While the seats change, that takes a majority of the old list and of the new one.
        let has_majority = self.record().is_some_and(|record| record.is_majority(&self.poll.agreed));
        if quorum == Quorum::Majority && !has_majority && !self.planted.is(Mistake::TellsBeforeWrite) {
            return false;
        }
        self.enter(Phase::Tell);
        true
    }

    /// Whether the leader, as the voter `own`, has promised a later epoch, and so has to give this round up.
    pub fn is_outrun<R>(&self, own: Voter<'_, R>) -> bool {
        // A record that a majority has is in force, whoever stands next. Its master should still hear of it.
        own.promised > self.epoch && self.phase < Phase::Tell
    }

    fn enter(&mut self, phase: Phase) {
        assert!(phase > self.phase, "a round never goes back (rule 5)");
        // A vote is no confirmation, so no answer carries over.
        (self.phase, self.poll) = (phase, Poll::default());
    }

    /// The copy that gets the order of this phase, if the phase has one.
    fn addressee(&self) -> Option<CopyId> {
        match self.phase {
            Phase::Yield => Some(self.base()?.master.copy),
            Phase::Ask | Phase::Tell => Some(self.record()?.master.copy),
            Phase::Vote | Phase::Read | Phase::Write => None,
        }
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The requests and answers of the present phase.
    pub fn poll(&self) -> &Poll {
        &self.poll
    }

    pub fn poll_mut(&mut self) -> &mut Poll {
        &mut self.poll
    }

    /// The newest record at the election.
    pub fn base(&self) -> Option<&Record<A>> {
        self.base.as_ref()
    }

    /// The seats that have elected the leader.
    pub fn voters(&self) -> &BTreeSet<Seat> {
        &self.voters
    }

    /// The record that the leader has proposed.
    pub fn record(&self) -> Option<&Record<A>> {
        self.proposal.as_ref().map(|proposal| &proposal.record)
    }
}
