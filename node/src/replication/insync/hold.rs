//! What a reply waits for until the in-sync set has what it tells of.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use crate::persistence::watermark::{Ticket, Watermark};

/// A stretch of time in which places mean the same. It ends when the master cannot tell any more what will be kept.
#[derive(Debug, Default)]
pub struct Term {
    kept: AtomicU64,
    /// Up to where the outcome is known, be it good or bad.
    decided: Watermark,
    /// It has ended with a handover.
    is_handed_over: AtomicBool,
}

impl Term {
    /// The set has everything up to `place`.
    pub fn keep(&self, place: u64) {
        self.kept.fetch_max(place, Ordering::AcqRel);
        self.decided.raise(place);
    }

    /// Nothing more will be kept.
    pub fn end(&self) {
        self.decided.raise(u64::MAX);
    }

    /// The same for a master that has a successor and will end. Its clients only have to connect again, and get no error.
    pub fn hand_over(&self) {
        self.is_handed_over.store(true, Ordering::Release);
        self.end();
    }

    /// A hold until `place` is kept.
    pub fn hold(self: &Arc<Self>, place: u64) -> Hold {
        Hold { term: self.clone(), place, ticket: Ticket::default() }
    }
}

/// One place in one term.
#[derive(Debug)]
pub struct Hold {
    term: Arc<Term>,
    place: u64,
    ticket: Ticket,
}

impl Hold {
    /// Whether the place was kept; `None` while that is open.
    pub fn outcome(&self) -> Option<bool> {
        let is_decided = self.term.decided.reached() >= self.place;
        is_decided.then(|| self.term.kept.load(Ordering::Acquire) >= self.place)
    }

    /// Whether its term has ended by [`Term::hand_over`].
    pub fn is_handed_over(&self) -> bool {
        self.term.is_handed_over.load(Ordering::Acquire)
    }

    /// Ready when there is an outcome.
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
