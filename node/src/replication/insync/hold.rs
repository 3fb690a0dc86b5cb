//! Holds: a reply waits until the in-sync set has the changes that it reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use crate::persistence::watermark::{Ticket, Watermark};

/// A period in which the positions of holds are comparable. It ends when the master can no longer tell which writes
/// will be kept.
#[derive(Debug, Default)]
pub struct Term {
    kept: AtomicU64,
    /// The stream position up to which it is known whether writes were kept or lost.
    decided: Watermark,
    /// The term has ended with a handover.
    is_handed_over: AtomicBool,
}

impl Term {
    /// Records that the in-sync set has everything up to `place`.
    pub fn keep(&self, place: u64) {
        self.kept.fetch_max(place, Ordering::AcqRel);
        self.decided.raise(place);
    }

    /// Ends the term: the in-sync set will confirm no further position in it.
    pub fn end(&self) {
        self.decided.raise(u64::MAX);
    }

    /// Ends the term on a master that has a successor and will exit. Its clients only have to connect again, and get no
    /// error.
    pub fn hand_over(&self) {
        self.is_handed_over.store(true, Ordering::Release);
        self.end();
    }

    /// A hold that waits until `place` is kept.
    pub fn hold(self: &Arc<Self>, place: u64) -> Hold {
        Hold { term: self.clone(), place, ticket: Ticket::default() }
    }
}

/// A wait for the in-sync set to confirm one position in one term.
#[derive(Debug)]
pub struct Hold {
    term: Arc<Term>,
    place: u64,
    ticket: Ticket,
}

impl Hold {
    /// Whether the in-sync set has confirmed the position; `None` while that is undecided.
    pub fn outcome(&self) -> Option<bool> {
        let is_decided = self.term.decided.reached() >= self.place;
        is_decided.then(|| self.term.kept.load(Ordering::Acquire) >= self.place)
    }

    /// Whether the hold's term has ended by [`Term::hand_over`].
    pub fn is_handed_over(&self) -> bool {
        self.term.is_handed_over.load(Ordering::Acquire)
    }

    /// Polls until the hold is confirmed or has failed.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.term.decided.poll(self.place, &mut self.ticket, cx)
    }
}

impl Clone for Hold {
    fn clone(&self) -> Hold {
        self.term.hold(self.place)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.term.decided.leave(&mut self.ticket);
    }
}
