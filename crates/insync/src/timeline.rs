//! When the recent bytes of a master's stream were written: this dates proofs, and tells how late a replica is.
//!
//! The timeline is shown the stream's end again and again. New bytes were written between two such looks. A proof takes the earlier
//! of the two times and a reproach the later, so that a pause of the process flatters no proof and blames no replica.

use std::collections::VecDeque;

use crate::Ms;

/// The bytes behind offset `from`, up to the next stretch.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    from: u64,
    /// They were written at this time or later. Nobody knows that of what the master has inherited.
    after: Option<Ms>,
    /// They were first seen then, by the real clock and by [`Timeline::awake`].
    seen: Ms,
    seen_awake: Ms,
}

#[derive(Clone, Debug)]
pub(crate) struct Timeline {
    stretches: VecDeque<Stretch>,
    /// The end of the stream, and the time, at the last look.
    pub end: u64,
    pub now: Ms,
    /// A clock that stands still while the master does not look: its own lateness is held against nobody.
    pub awake: Ms,
}

impl Timeline {
    pub fn new(now: Ms, end: u64) -> Timeline {
        let inherited = Stretch { from: 0, after: None, seen: now, seen_awake: 0 };
        Timeline { stretches: [inherited].into(), end, now, awake: 0 }
    }

    /// Looks at the stream. At most `step_ms` since the last look count as awake; ages are exact up to `memory_ms`.
    pub fn look(&mut self, now: Ms, end: u64, step_ms: Ms, memory_ms: Ms) {
        debug_assert!(end >= self.end, "the stream of a master that serves a set never shrinks");
        self.awake += now.saturating_sub(self.now).min(step_ms);
        if end > self.end && self.stretches.back().is_none_or(|last| last.after != Some(now)) {
            let (from, after) = (self.end, Some(self.now));
            self.stretches.push_back(Stretch { from, after, seen: now, seen_awake: self.awake });
        }
        (self.now, self.end) = (now, end);
        while self.stretches.get(1).is_some_and(|next| self.awake - next.seen_awake > memory_ms) {
            self.stretches.pop_front();
        }
    }

    /// A copy that has the stream up to `offset` was fed at this time or later.
    pub fn proof(&self, offset: u64) -> Option<Ms> {
        let begun = self.stretches.partition_point(|stretch| stretch.from < offset);
        self.stretches[begun.checked_sub(1)?].after
    }

    /// For how long the master has been awake since the first byte behind `offset`; 0 if there is none.
    pub fn lateness(&self, offset: u64) -> Ms {
        self.behind(offset).map_or(0, |stretch| self.awake - stretch.seen_awake)
    }

    /// How old that byte is at `now`.
    pub fn age(&self, now: Ms, offset: u64) -> Ms {
        self.behind(offset).map_or(0, |stretch| now.saturating_sub(stretch.seen))
    }

    fn behind(&self, offset: u64) -> Option<&Stretch> {
        let begun = || self.stretches.partition_point(|stretch| stretch.from <= offset);
        (offset < self.end).then(|| &self.stretches[begun().saturating_sub(1)])
    }
}
