//! Holds: a reply waits until the in-sync set and the append-only file have the changes that it reports.
//!
//! A hold fails when the set's term ends, or while the file takes no changes. One whose reply carries removed data is then
//! *prolonged*: it waits for the file to recover, or for the term's late verdicts, which `replication/insync/doubts.rs` gives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use super::watermark::{Ticket, Watermark};

/// A period in which the positions of holds are comparable. It ends when the master can no longer tell which writes
/// will be kept.
#[derive(Debug, Default)]
pub struct Term {
    /// The verdicts of the master's set while the term lasts.
    pub prompt: Verdicts,
    /// The verdicts that become known after the term has ended.
    pub late: Verdicts,
    /// The term has ended with a handover.
    is_handed_over: AtomicBool,
}

/// The positions in the stream that are known to be kept or lost.
#[derive(Debug, Default)]
pub struct Verdicts {
    kept: AtomicU64,
    /// The stream position up to which it is known whether writes were kept or lost.
    decided: Watermark,
}

impl Verdicts {
    /// Records that an in-sync set has everything up to `place`.
    pub fn keep(&self, place: u64) {
        self.kept.fetch_max(place, Ordering::AcqRel);
        self.decided.raise(place);
    }

    /// Records that no further position will be confirmed.
    pub fn end(&self) {
        self.decided.raise(u64::MAX);
    }

    fn outcome(&self, place: u64) -> Option<bool> {
        let is_decided = self.decided.reached() >= place;
        is_decided.then(|| self.kept.load(Ordering::Acquire) >= place)
    }
}

impl Term {
    /// Notes that the term ends on a master that has a successor and will exit. Its clients only have to connect again,
    /// and get no error.
    pub fn note_handover(&self) {
        self.is_handed_over.store(true, Ordering::Release);
    }

    /// Whether a connection waits for a late verdict.
    pub fn has_prolonged_holds(&self) -> bool {
        self.late.decided.has_waiters()
    }

    /// A hold that waits until `place` is kept.
    pub fn hold(self: &Arc<Self>, place: u64) -> Hold {
        Hold { set: Some(Wait::new(self, place)), file: None, kind: Kind::Plain, late: Ticket::default() }
    }
}

/// The stream position up to which the append-only file is written, or synced.
#[derive(Debug, Default)]
pub struct FileMark {
    reached: Watermark,
    /// The mark is not expected to rise for now, so holds beyond it fail.
    is_stuck: AtomicBool,
}

impl FileMark {
    /// The mark's position.
    #[inline]
    pub fn reached(&self) -> u64 {
        self.reached.reached()
    }

    /// Moves the mark up to `place`.
    pub fn raise(&self, place: u64) {
        self.reached.raise(place);
    }

    /// See [`Watermark::raise_and_gather`].
    pub fn raise_and_gather(&self, place: u64, limit: Duration) {
        self.reached.raise_and_gather(place, limit);
    }

    /// Sets whether the holds beyond the mark fail.
    pub fn set_stuck(&self, is_stuck: bool) {
        if !self.is_stuck.swap(is_stuck, Ordering::SeqCst) && is_stuck {
            self.reached.wake_all();
        }
    }

    /// A hold that waits until the mark has reached `place`, and for the set if `of_set` does.
    pub fn hold(self: &Arc<Self>, place: u64, of_set: Option<Hold>) -> Hold {
        let none = || Hold { set: None, file: None, kind: Kind::Plain, late: Ticket::default() };
        let mut hold = of_set.unwrap_or_else(none);
        hold.file = Some(Wait::new(self, place));
        hold
    }

    fn outcome(&self, place: u64) -> Option<bool> {
        if self.reached() >= place {
            Some(true)
        } else {
            self.is_stuck.load(Ordering::SeqCst).then_some(false)
        }
    }
}

/// A wait for the in-sync set to confirm one offset in one term, for the file to reach one position, or for both.
#[derive(Debug)]
pub struct Hold {
    set: Option<Wait<Term>>,
    file: Option<Wait<FileMark>>,
    kind: Kind,
    /// The entry among the waiters for late verdicts.
    late: Ticket,
}

/// One part of a hold.
#[derive(Debug)]
struct Wait<T> {
    on: Arc<T>,
    place: u64,
    ticket: Ticket,
}

impl<T> Wait<T> {
    fn new(on: &Arc<T>, place: u64) -> Wait<T> {
        Wait { on: on.clone(), place, ticket: Ticket::default() }
    }

    fn again(&self) -> Wait<T> {
        Wait::new(&self.on, self.place)
    }

    /// A wait that ends no sooner than this one and an `earlier` one.
    fn behind(later: Option<&Wait<T>>, earlier: Option<&Wait<T>>) -> Option<Wait<T>> {
        match (later, earlier) {
            (Some(later), Some(earlier)) if Arc::ptr_eq(&later.on, &earlier.on) => {
                Some(Wait::new(&later.on, later.place.max(earlier.place)))
            }
            _ => later.or(earlier).map(Wait::again),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Plain,
    /// The reply carries data that a write has removed, which ends at the given offset.
    Removal(u64),
    /// A hold has failed, and this one waits for the fate of the removal that ends at the given offset.
    Prolonged(u64),
}

impl Hold {
    /// Whether the reply may be sent or has failed; `None` while that is undecided.
    pub fn outcome(&self) -> Option<bool> {
        let of_file = self.file.as_ref().map_or(Some(true), |file| file.on.outcome(file.place));
        match (self.outcome_of_set(), of_file, self.kind) {
            (Some(true), Some(true), _) => Some(true),
            // A master vouches only for what its own file has, so this node's file no longer matters.
            (_, _, Kind::Prolonged(end)) => self.set.as_ref()?.on.late.outcome(end),
            (Some(false), _, _) | (_, Some(false), _) => Some(false),
            _ => None,
        }
    }

    fn outcome_of_set(&self) -> Option<bool> {
        self.set.as_ref().map_or(Some(true), |set| set.on.prompt.outcome(set.place))
    }

    /// Whether the set has ended its term without confirming the hold.
    pub fn has_lost_set(&self) -> bool {
        self.outcome_of_set() == Some(false)
    }

    /// Whether the hold has failed, or takes the place of one that has.
    pub fn is_in_doubt(&self) -> bool {
        matches!(self.kind, Kind::Prolonged(_)) || self.outcome() == Some(false)
    }

    /// Whether the hold's term has ended with a handover.
    pub fn is_handed_over(&self) -> bool {
        self.set.as_ref().is_some_and(|set| set.on.is_handed_over.load(Ordering::Acquire))
    }

    /// Whether the hold waits for the append-only file.
    pub fn awaits_file(&self) -> bool {
        self.file.is_some()
    }

    /// The same hold for a reply that carries removed data. The write that has removed them ends at the offset `end`.
    pub fn for_removal(&self, end: u64) -> Hold {
        self.with(Kind::Removal(end))
    }

    /// Whether the hold is that of removed data, or of a reply before them that has failed.
    pub fn is_for_removal(&self) -> bool {
        self.kind != Kind::Plain
    }

    /// The hold that takes over from that of a removal when this or an earlier one has failed.
    pub fn prolonged(&self) -> Option<Hold> {
        if let Kind::Removal(end) = self.kind { Some(self.with(Kind::Prolonged(end))) } else { None }
    }

    /// Whether two holds belong to the same term, or neither waits for a set.
    pub fn shares_term_with(&self, other: &Hold) -> bool {
        let term = |hold: &Hold| hold.set.as_ref().map(|set| Arc::as_ptr(&set.on));
        term(self) == term(other)
    }

    /// A hold that can stand for this one and for an `earlier` one. That of a read may end before that of an earlier write.
    pub fn behind(&self, earlier: &Hold) -> Hold {
        let set = Wait::behind(self.set.as_ref(), earlier.set.as_ref());
        let file = Wait::behind(self.file.as_ref(), earlier.file.as_ref());
        Hold { set, file, kind: self.kind, late: Ticket::default() }
    }

    /// Polls until the hold has an outcome.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let (Kind::Prolonged(end), Some(set)) = (self.kind, &self.set) {
            let _ = set.on.late.decided.poll(end, &mut self.late, cx);
        }
        // The set is usually the slower, and always comes to a verdict. So a connection that asks it first is woken once.
        let is_decided = self
            .set
            .as_mut()
            .is_none_or(|set| set.on.prompt.decided.poll(set.place, &mut set.ticket, cx).is_ready());
        if is_decided && let Some(file) = &mut self.file {
            let _ = file.on.reached.poll(file.place, &mut file.ticket, cx);
        }
        if self.outcome().is_some() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn with(&self, kind: Kind) -> Hold {
        let (set, file) = (self.set.as_ref().map(Wait::again), self.file.as_ref().map(Wait::again));
        Hold { set, file, kind, late: Ticket::default() }
    }
}

impl Clone for Hold {
    fn clone(&self) -> Hold {
        self.with(self.kind)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some(set) = &mut self.set {
            set.on.prompt.decided.leave(&mut set.ticket);
            set.on.late.decided.leave(&mut self.late);
        }
        if let Some(file) = &mut self.file {
            file.on.reached.leave(&mut file.ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hold for offset 7 of a set, and position 70 of a file.
    fn both() -> (Arc<Term>, Arc<FileMark>, Hold) {
        let (term, mark) = (Arc::<Term>::default(), Arc::<FileMark>::default());
        let hold = mark.hold(70, Some(term.hold(7)));
        (term, mark, hold)
    }

    #[test]
    fn a_hold_needs_the_set_and_the_file_and_fails_with_either() {
        let (term, mark, hold) = both();
        term.prompt.keep(7);
        assert_eq!(hold.outcome(), None);
        mark.set_stuck(true);
        assert_eq!((hold.outcome(), hold.has_lost_set()), (Some(false), false));
        mark.raise(70);
        assert_eq!(hold.outcome(), Some(true));

        let (term, mark, hold) = both();
        mark.raise(70);
        assert_eq!(hold.outcome(), None);
        term.prompt.end();
        assert_eq!((hold.outcome(), hold.has_lost_set()), (Some(false), true));
    }

    #[test]
    fn removed_data_wait_for_the_file_to_recover_or_for_a_successors_word() {
        type Event = fn(&Term, &FileMark);
        let events: [(Event, bool); 3] = [
            (|_, mark| mark.raise(70), true),
            (|term, _| term.late.keep(5), true),
            (|term, _| term.late.end(), false),
        ];
        for (event, is_sent) in events {
            let (term, mark, hold) = both();
            term.prompt.keep(7);
            mark.set_stuck(true);
            let prolonged = hold.for_removal(5).prolonged().unwrap();
            assert_eq!(prolonged.outcome(), None);
            event(&term, &mark);
            assert_eq!(prolonged.outcome(), Some(is_sent));
        }
    }

    #[test]
    fn the_hold_of_a_read_does_not_free_what_waits_for_an_earlier_write() {
        let (term, mark, of_write) = both();
        let joined = term.hold(3).behind(&of_write);
        term.prompt.keep(6);
        mark.raise(70);
        assert_eq!(joined.outcome(), None);
        term.prompt.keep(7);
        assert_eq!(joined.outcome(), Some(true));
    }
}
