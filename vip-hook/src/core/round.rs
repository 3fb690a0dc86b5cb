//! Schedules the rounds of queries to the node and the Sentinels.
//!
//! One round is in flight at most. It ends as soon as its outcome is certain: a slow or dead Sentinel delays neither
//! the proof nor the next round. A hint makes the next round follow at once, and cuts a round short that waits for
//! somebody slow: the hint's news is newer than this round's answers. A round that follows a cut one is not cut, so a
//! stream of hints cannot keep every round from its end.

use std::time::Duration;

use super::types::{Now, QUESTION_LIMIT};

/// The interval at which a node that is not a master is asked. It bounds how long a switch without an event goes
/// unnoticed.
pub(super) const IDLE_PERIOD: Duration = Duration::from_millis(200);

/// The minimum interval between rounds of queries, however many events ask for one.
const SPACING: Duration = Duration::from_millis(5);

/// How long a round waits for the Sentinels' answers when it may be cut short.
const CUT_AFTER: Duration = Duration::from_millis(20);

/// The answers that a round of queries is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The round waits for the local node's answer.
    Node,
    /// The round waits for the Sentinels, which were asked at this time.
    Sentinels { asked: Now },
}

/// A round of queries to the node and the Sentinels that is in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    pub(super) id: u64,
    /// The start of the round, from which its lease counts.
    pub(super) began: Now,
    pub(super) stage: Stage,
    /// The time at which the answers that the round waits for are too late.
    limit: Now,
    cuttable: bool,
    /// The time from which the round waits for no more answers: the votes only need to age, or the missing Sentinel may
    /// be dead.
    enough_at: Option<Now>,
}

/// The schedule of the current round of queries and the next one.
#[derive(Debug)]
pub(super) struct Rounds {
    current: Option<Round>,
    last_id: u64,
    last_began: Option<Now>,
    last_cut: bool,
    due: Now,
    hinted: bool,
}

impl Rounds {
    pub(super) fn new(now: Now) -> Self {
        Rounds { current: None, last_id: 0, last_began: None, last_cut: false, due: now, hinted: false }
    }

    pub(super) fn current(&self) -> Option<Round> {
        self.current
    }

    /// The number of the last round that began; 0 if none has.
    pub(super) fn last(&self) -> u64 {
        self.last_id
    }

    /// Makes another round of queries follow at once.
    pub(super) fn hint(&mut self) {
        self.hinted = true;
    }

    /// Begins a round of queries if one is due, and returns its number.
    pub(super) fn begin(&mut self, now: Now) -> Option<u64> {
        if self.current.is_some() || now < self.due() {
            return None;
        }
        self.last_id += 1;
        self.last_began = Some(now);
        self.hinted = false;
        let cuttable = !std::mem::take(&mut self.last_cut);
        self.current = Some(Round {
            id: self.last_id,
            began: now,
            stage: Stage::Node,
            limit: now + QUESTION_LIMIT,
            cuttable,
            enough_at: None,
        });
        Some(self.last_id)
    }

    pub(super) fn asked_sentinels(&mut self, now: Now, limit: Duration) {
        if let Some(round) = &mut self.current {
            (round.stage, round.limit) = (Stage::Sentinels { asked: now }, now + limit);
        }
    }

    /// Records that the answers so far show when a round will permit holding, so the remaining Sentinels get little
    /// more time.
    pub(super) fn enough(&mut self) {
        if let Some(round) = &mut self.current
            && let Stage::Sentinels { asked } = round.stage
        {
            round.enough_at = Some(asked + CUT_AFTER);
        }
    }

    /// Ends the current round of queries; the next is due `period` after it began.
    pub(super) fn end(&mut self, period: Duration) {
        if let Some(round) = self.current.take() {
            self.due = round.began + period;
        }
    }

    /// Discards the answers to all queries sent so far. The next round is due at once.
    pub(super) fn void(&mut self) {
        self.current = None;
        self.hinted = true;
    }

    /// Makes the next round due at `at`, if it would be later.
    pub(super) fn not_later_than(&mut self, at: Now) {
        self.due = self.due.min(at);
    }

    /// Returns the reason if the current round is to end without its missing answers.
    pub(super) fn over(&mut self, now: Now) -> Option<Over> {
        let round = self.current?;
        if now >= round.limit {
            return Some(Over::Limit);
        }
        if round.enough_at.is_some_and(|at| now >= at) {
            return Some(Over::Enough);
        }
        if self.cut_at().is_some_and(|at| now >= at) {
            self.last_cut = true;
            return Some(Over::Cut);
        }
        None
    }

    fn cut_at(&self) -> Option<Now> {
        match self.current? {
            Round { stage: Stage::Sentinels { asked }, cuttable: true, .. } if self.hinted => {
                Some(asked + CUT_AFTER)
            }
            _ => None,
        }
    }

    fn due(&self) -> Now {
        let soonest = self.last_began.map_or(Now::ZERO, |began| began + SPACING);
        if self.hinted { soonest } else { self.due.max(soonest) }
    }

    /// The time at which a round of queries next has to begin or end.
    pub(super) fn wake(&self) -> Now {
        match self.current {
            Some(round) => {
                let early = [self.cut_at(), round.enough_at].into_iter().flatten();
                early.fold(round.limit, Now::min)
            }
            None => self.due(),
        }
    }
}

/// The reason why a round of queries ends without all its answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Over {
    /// The round's time limit has passed; no further answer counts.
    Limit,
    /// A majority of the Sentinels names this host, and their votes only need to age.
    Enough,
    /// An event has asked for the next round at once.
    Cut,
}
