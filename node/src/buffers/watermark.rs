//! A mark that only rises, and the waiters for it to reach their positions.
//!
//! The append-only file and the in-sync set each move one through the stream; a connection whose replies must not
//! be sent before their writes are safe waits for it (`hold.rs`). Waiters are kept in the order of their positions, so that moving
//! the mark wakes those whose position it has reached and nobody else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::pace::Cancel;
use crate::worker;

/// The number of times that a worker polls the kernel for the next commands of clients that were released.
const GATHER_ROUNDS: usize = 12;

/// A watermark: a position that only rises, and the waiters for it.
#[derive(Debug, Default)]
pub struct Watermark {
    reached: AtomicU64,
    waiters: Mutex<Waiters>,
}

#[derive(Debug, Default)]
struct Waiters {
    /// The waiters' wakers, by awaited position and waiter number.
    wakers: BTreeMap<(u64, u64), Waker>,
    next: u64,
    /// The worker thread of one of the waiters.
    worker: Option<Handle>,
}

/// A waiter's handle to its entry in the list. When it stops waiting, it passes this to
/// [`Watermark::leave`].
#[derive(Debug, Default)]
pub struct Ticket(Option<(u64, u64)>);

impl Watermark {
    /// The mark's current position.
    #[inline]
    pub fn reached(&self) -> u64 {
        self.reached.load(Ordering::Acquire)
    }

    /// Moves the mark up to `place` and wakes the waiters for it. A mark that is further already stays.
    pub fn raise(&self, place: u64) {
        self.raise_and_gather(place, Duration::ZERO);
    }

    /// Raises the mark like [`Watermark::raise`]; then waits, for `limit` at most, until the waiters' worker has
    /// answered them and read their next input. Without that, clients split into two alternating groups, and each write
    /// waits for two syncs.
    pub fn raise_and_gather(&self, place: u64, limit: Duration) {
        if self.reached.fetch_max(place, Ordering::AcqRel) >= place {
            return;
        }
        let (woken, worker) = {
            let mut waiters = self.waiters.lock();
            let rest = waiters.wakers.split_off(&(place.saturating_add(1), 0));
            (std::mem::replace(&mut waiters.wakers, rest), waiters.worker.clone())
        };
        let Some(worker) = worker.filter(|_| woken.len() > 1 && !limit.is_zero()) else {
            return woken.into_values().for_each(Waker::wake);
        };
        let waiting = Arc::new(Cancel::default());
        let end = waiting.clone();
        // Send one message between threads, not one for each waiter.
        worker.spawn(async move {
            woken.into_values().for_each(Waker::wake);
            for _ in 0..GATHER_ROUNDS {
                tokio::task::yield_now().await;
            }
            end.order();
        });
        // Do not wait on a channel: that would swallow an `unpark` which is meant for the caller.
        waiting.sleep(limit);
    }

    /// Whether anybody waits for the mark to rise.
    pub fn has_waiters(&self) -> bool {
        !self.waiters.lock().wakers.is_empty()
    }

    /// Wakes all waiters, although the mark stays.
    pub fn wake_all(&self) {
        let woken = std::mem::take(&mut self.waiters.lock().wakers);
        woken.into_values().for_each(Waker::wake);
    }

    /// Ready when the mark has reached `place`; else `cx` is woken then. `ticket` remembers the waiter from one call to the next.
    pub fn poll(&self, place: u64, ticket: &mut Ticket, cx: &mut Context<'_>) -> Poll<()> {
        if ticket.0.is_some_and(|(before, _)| before != place) {
            self.leave(ticket);
        }
        if self.reached() >= place {
            self.leave(ticket);
            return Poll::Ready(());
        }
        let mut waiters = self.waiters.lock();
        // Check again under the lock: a raiser takes the list after it has moved the mark, so a raise that is not seen
        // here will see this waiter.
        if self.reached() >= place {
            drop(waiters);
            self.leave(ticket);
            return Poll::Ready(());
        }
        let entry = *ticket.0.get_or_insert_with(|| {
            waiters.next += 1;
            (place, waiters.next)
        });
        if waiters.wakers.is_empty() {
            waiters.worker = worker::current();
        }
        waiters.wakers.insert(entry, cx.waker().clone());
        Poll::Pending
    }

    /// Removes the waiter that has `ticket`.
    pub fn leave(&self, ticket: &mut Ticket) {
        if let Some(entry) = ticket.0.take() {
            self.waiters.lock().wakers.remove(&entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn a_waiter_is_woken_when_the_mark_reaches_its_place_and_not_before() {
        let mark = Arc::new(Watermark::default());
        let waits = |place| {
            let mark = mark.clone();
            tokio::spawn(async move {
                let mut ticket = Ticket::default();
                poll_fn(|cx| mark.poll(place, &mut ticket, cx)).await;
            })
        };
        let (five, nine) = (waits(5), waits(9));
        tokio::task::yield_now().await;
        mark.raise(5);
        five.await.expect("it was woken");
        assert!(!nine.is_finished());
        mark.raise(3);
        assert_eq!(mark.reached(), 5, "the mark never falls");
        mark.raise(10);
        nine.await.expect("it was woken");
        assert!(mark.waiters.lock().wakers.is_empty());
    }

    #[test]
    fn who_waits_no_longer_leaves_nothing_behind() {
        let mark = Watermark::default();
        let mut ticket = Ticket::default();
        assert!(mark.poll(1, &mut ticket, &mut Context::from_waker(Waker::noop())).is_pending());
        mark.leave(&mut ticket);
        assert!(mark.waiters.lock().wakers.is_empty());
    }

    #[test]
    fn a_ticket_waits_for_one_place_at_a_time() {
        let mark = Watermark::default();
        let mut cx = Context::from_waker(Waker::noop());
        let mut ticket = Ticket::default();
        assert!(mark.poll(1, &mut ticket, &mut cx).is_pending());
        assert!(mark.poll(2, &mut ticket, &mut cx).is_pending());
        assert_eq!(mark.waiters.lock().wakers.keys().map(|(place, _)| *place).collect::<Vec<_>>(), [2]);
        mark.raise(2);
        assert!(mark.poll(2, &mut ticket, &mut cx).is_ready());
        assert!(ticket.0.is_none() && mark.waiters.lock().wakers.is_empty());
    }
}
