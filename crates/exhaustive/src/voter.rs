//! One voter with its file, which may also lead: the real [`Round`] and [`Voter`], driven as their documentation says.

use std::collections::BTreeSet;

use redoubt_insync::CopyId;
use redoubt_insync::lead::Outline;
use redoubt_insync::record::{Holder, Record, Seat};
use redoubt_insync::round::{Entry, Phase, Planted, Proposal, Quorum, Round, Task, Voter};

use crate::choice::Choice;
use crate::node::{NOW, Place};

/// The state that a voter has to keep through a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    pub promised: u64,
    pub record: Option<Record<Place>>,
}

#[derive(Clone, Debug)]
pub struct Keeper {
    pub seat: Seat,
    pub memory: Memory,
    /// The memory on disk, from which the voter would restart; `None` if no crash is to come.
    file: Option<Memory>,
    pub round: Option<Round<Place>>,
    planted: Planted,
}

/// The task with which a leader has begun a phase, if it has.
pub type Begun = Option<Task<Place>>;

impl Keeper {
    pub fn new(seat: Seat, record: Record<Place>, planted: Planted) -> Keeper {
        let memory = Memory { promised: record.epoch, record: Some(record) };
        Keeper { seat, file: Some(memory.clone()), memory, round: None, planted }
    }

    pub fn phase(&self) -> Option<Phase> {
        self.round.as_ref().map(Round::phase)
    }

    /// Gives up any earlier round, and stands in `epoch`.
    pub fn stand(&mut self, epoch: u64) -> Begun {
        self.promise(epoch);
        self.round = Some(Round::new(epoch, self.planted));
        self.begin_phase()
    }

    /// Takes in a record that some message has brought.
    pub fn hear(&mut self, record: &Record<Place>) {
        if self.as_voter().adopts(record) {
            self.memory.record = Some(record.clone());
            self.promise(record.epoch);
        }
    }

    /// Answers the request of a leader whose `round` votes or writes. Returns whether it is granted.
    pub fn grant(&mut self, round: &Round<Place>) -> bool {
        let is_granted = match round.record() {
            None => self.as_voter().votes_in(round.epoch()),
            Some(record) => {
                self.hear(record);
                self.as_voter().confirms(record)
            }
        };
        if is_granted {
            self.promise(round.epoch());
            self.save();
        }
        is_granted
    }

    pub fn save(&mut self) {
        if self.file.is_some() {
            self.file = Some(self.memory.clone());
        }
    }

    /// Counts a grant of the present phase's request.
    pub fn count(&mut self, seat: Seat) -> Begun {
        let round = self.round.as_mut()?;
        let step = round.poll().step;
        round.poll_mut().count(step, Some(seat));
        self.tally()
    }

    /// Goes on if the answers so far are enough. A record that the leader hears of may change that too.
    pub fn tally(&mut self) -> Begun {
        let round = self.round.as_mut()?;
        let goes_on = match round.phase() {
            Phase::Vote => round.elect(self.memory.record.as_ref(), Quorum::Majority),
            Phase::Write => round.tally_writes(Quorum::Majority),
            _ => false,
        };
        if goes_on { self.begin_phase() } else { None }
    }

    /// Proposes the record of a choice, with new `seats` or with those that it has.
    pub fn propose(&mut self, choice: &Choice, seats: Option<BTreeSet<Seat>>) -> Begun {
        let round = self.round.as_mut()?;
        let base = round.base()?;
        let outline = Outline {
            epoch: round.epoch(),
            is_amendment: choice.is_amendment,
            master: Holder { copy: choice.master, addr: Some(Place::of(choice.master)) },
            set: &choice.set,
            settings: base.settings,
            ack_timeout_ms: base.ack_timeout_ms,
            seats,
        };
        let record = outline.record(Some(base), |copy| Some(Place::of(copy)))?;
        let entry = if choice.is_amendment { Entry::Amendment } else { Entry::Appointment };
        round.propose(Proposal { record, entry, hush_ms: 0, lossless_since: None });
        self.begin_phase()
    }

    /// Takes the report of a node that was asked.
    pub fn heed(&mut self, copy: CopyId, promised: u64) -> Begun {
        if self.round.as_mut()?.heed(copy, promised) { self.begin_phase() } else { None }
    }

    /// Starts the process again. Without its file, a voter has lost its promises and its seat.
    pub fn restart(&mut self, keeps_file: bool) {
        if !keeps_file {
            self.file = Some(Memory::default());
            self.seat.id += 1;
        }
        (self.memory, self.round) = (self.file.clone().expect("a crash was to come"), None);
    }

    /// Notes that no crash is to come, so that states which differ only in the file become one.
    pub fn ignore_file(&mut self) {
        self.file = None;
    }

    fn as_voter(&self) -> Voter<'_, Record<Place>> {
        self.memory.as_voter(self.planted)
    }

    fn promise(&mut self, epoch: u64) {
        self.memory.promised = self.memory.promised.max(epoch);
        self.round.take_if(|round| round.is_outrun(self.memory.as_voter(self.planted)));
    }

    fn begin_phase(&mut self) -> Begun {
        let round = self.round.as_mut()?;
        let task = round.begin_step(round.phase() as u64, NOW, self.memory.as_voter(self.planted)).ok();
        if task.is_none() || round.phase() == Phase::Tell {
            self.round = None;
        }
        if let Some(Task::Write(record)) = &task {
            self.hear(record);
        }
        task
    }
}

impl Memory {
    fn as_voter(&self, planted: Planted) -> Voter<'_, Record<Place>> {
        Voter { promised: self.promised, record: self.record.as_ref(), planted }
    }
}
