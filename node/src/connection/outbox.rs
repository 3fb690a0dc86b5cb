//! A connection's outbox: bytes that others send to its client, and the order to close.
//!
//! Publishers, MONITOR and CLIENT KILL run on other connections' turns. They append here and
//! wake the connection, which alone writes to its socket. What a slow reader lets pile up is
//! held against `client-output-buffer-limit` here, where it piles up.

use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use redoubt_engine::config::OutputLimit;
use redoubt_engine::request::{EndOfWait, Unblock};

use super::replies::Replies;
use crate::replication::insync::Hold;

/// An empty outbox keeps no more memory. What the messages about evicted keys left behind would have more keys evicted.
const KEEP_BYTES: usize = 1024;

/// Shared between the connection and those who send to it.
#[derive(Debug, Default)]
pub struct Outbox {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    bytes: Vec<u8>,
    /// What the connection has taken from here and not written yet.
    unsent: usize,
    overrun: Overrun,
    unblock: Option<Unblock>,
    /// Among the bytes is the reply that ends a wait for keys.
    answered: bool,
    /// What the newest bytes about keys wait for. It stays until it is kept, since it is set before they are appended.
    hold: Option<Hold>,
    /// The place in the stream that the append-only file has to reach before the newest bytes may leave.
    on_disk_at: u64,
    close: Option<Close>,
    waker: Option<Waker>,
}

/// Whether a client reads what it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Within the limit.
    Fine,
    /// Beyond the hard limit, or beyond the soft one for too long: the client has to go.
    TooMuch,
}

/// Holds what waits for a client against an output buffer limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overrun {
    /// Since when more waits than the soft limit allows, in Unix ms.
    over_soft_since_ms: Option<i64>,
}

impl Overrun {
    /// Whether `waiting` bytes are too much at Unix time `now_ms`.
    #[inline]
    pub fn judge(&mut self, waiting: usize, limit: &OutputLimit, now_ms: i64) -> Verdict {
        let waiting = waiting as u64;
        let over_soft = limit.soft_bytes > 0 && waiting >= limit.soft_bytes;
        self.over_soft_since_ms = if over_soft { self.over_soft_since_ms.or(Some(now_ms)) } else { None };
        let too_long = self.left_ms(limit, now_ms).is_some_and(|left_ms| left_ms < 0);
        let too_much = limit.hard_bytes > 0 && waiting >= limit.hard_bytes;
        if too_much || too_long { Verdict::TooMuch } else { Verdict::Fine }
    }

    /// For how many ms more than the soft limit may go on to wait, if it does.
    pub fn left_ms(&self, limit: &OutputLimit, now_ms: i64) -> Option<i64> {
        Some(limit.soft_secs as i64 * 1000 - (now_ms - self.over_soft_since_ms?))
    }
}

/// How a connection is to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// At once.
    Now,
    /// When everything it was sent is out.
    AfterReplies,
}

/// What the connection finds in its outbox.
#[derive(Debug, PartialEq, Eq)]
pub enum Mail {
    /// Bytes were appended to the buffer it passed.
    Bytes,
    /// As `Bytes`, and among them is the reply that ends its wait for keys.
    Answer,
    /// It need not wait any longer.
    Unblock(Unblock),
    /// It has to close.
    Close(Close),
}

impl Outbox {
    /// Appends bytes for the client at Unix time `now_ms`, and says whether what waits now, here
    /// and with the connection, exceeds `limit`.
    pub fn push(&self, bytes: &[u8], limit: &OutputLimit, now_ms: i64) -> Verdict {
        let mut state = self.state.lock();
        if state.close == Some(Close::Now) {
            return Verdict::Fine;
        }
        state.bytes.extend_from_slice(bytes);
        let waiting = state.bytes.len() + state.unsent;
        let verdict = state.overrun.judge(waiting, limit, now_ms);
        wake(state);
        verdict
    }

    /// What is appended next tells of keys, and waits for the in-sync set.
    pub fn hold_next(&self, hold: &Hold) {
        let mut state = self.state.lock();
        if state.hold.as_ref().and_then(Hold::outcome) != Some(false) {
            state.hold = Some(hold.clone());
        }
    }

    /// What is appended next waits until the append-only file has reached `place`.
    pub fn hold_until(&self, place: u64) {
        self.state.lock().on_disk_at = place;
    }

    /// The bytes that were just taken stand behind position `from`, with `count` replies among them. Holds them back until what they
    /// tell of is safe; the append-only file has reached `on_disk`.
    pub fn bar(&self, replies: &mut Replies, from: usize, count: usize, on_disk: u64) {
        let mut state = self.state.lock();
        state.hold.take_if(|hold| hold.outcome() == Some(true));
        replies.hold_until_kept(from, state.hold.clone(), count);
        if state.on_disk_at > on_disk {
            replies.hold_until(from, state.on_disk_at);
        }
    }

    /// The connection says how many bytes it holds that its socket has not taken yet.
    pub fn set_unsent(&self, bytes: usize) {
        self.state.lock().unsent = bytes;
    }

    /// Bytes of memory that what waits here takes.
    pub fn memory_usage(&self) -> usize {
        let state = self.state.lock();
        if state.bytes.is_empty() { 0 } else { state.bytes.capacity() }
    }

    /// Ends the client's wait for others. An answer stands in its place among the bytes that others send.
    pub fn unblock(&self, how: EndOfWait) {
        let mut state = self.state.lock();
        match how {
            EndOfWait::Order(how) => state.unblock = Some(how),
            EndOfWait::Answer(mut bytes) => {
                state.bytes.append(&mut bytes);
                state.answered = true;
            }
        }
        wake(state);
    }

    /// The wait is over: an order to end it that came too late must not end the next.
    pub fn forget_unblock(&self) {
        self.state.lock().unblock = None;
    }

    /// Orders the connection to close; `Now` overrides `AfterReplies`.
    pub fn close(&self, how: Close) {
        let mut state = self.state.lock();
        if state.close != Some(Close::Now) {
            state.close = Some(how);
        }
        if how == Close::Now {
            state.bytes = Vec::new();
        }
        wake(state);
    }

    /// Moves what waits to the end of `into`; pending until there is something.
    pub fn poll(&self, cx: &mut Context<'_>, into: &mut Vec<u8>) -> Poll<Mail> {
        let mut state = self.state.lock();
        if state.close == Some(Close::Now) {
            return Poll::Ready(Mail::Close(Close::Now));
        }
        if !state.bytes.is_empty() || state.answered {
            into.append(&mut state.bytes);
            if state.bytes.capacity() > KEEP_BYTES {
                state.bytes = Vec::new();
            }
            let answered = std::mem::take(&mut state.answered);
            return Poll::Ready(if answered { Mail::Answer } else { Mail::Bytes });
        }
        if let Some(how) = state.unblock.take() {
            return Poll::Ready(Mail::Unblock(how));
        }
        if let Some(close) = state.close {
            return Poll::Ready(Mail::Close(close));
        }
        state.wake_later(cx);
        Poll::Pending
    }

    /// Ready when the connection has to close at once; leaves everything else where it is.
    pub fn poll_kill(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.close == Some(Close::Now) {
            return Poll::Ready(());
        }
        state.wake_later(cx);
        Poll::Pending
    }
}

impl State {
    fn wake_later(&mut self, cx: &Context<'_>) {
        match &self.waker {
            Some(waker) if waker.will_wake(cx.waker()) => {}
            _ => self.waker = Some(cx.waker().clone()),
        }
    }
}

/// Wakes the connection, with the outbox free again.
fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_before_a_polite_close_and_not_before_a_hard_one() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut into = Vec::new();
        let outbox = Outbox::default();
        assert!(outbox.poll(&mut cx, &mut into).is_pending());
        outbox.push(b"ab", &OutputLimit::default(), 0);
        outbox.close(Close::AfterReplies);
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Bytes));
        assert_eq!(into, b"ab");
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Close(Close::AfterReplies)));
        outbox.push(b"cd", &OutputLimit::default(), 0);
        outbox.close(Close::Now);
        outbox.close(Close::AfterReplies);
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Close(Close::Now)));
        assert_eq!(into, b"ab");
    }

    #[test]
    fn who_does_not_read_is_over_the_limit_at_once_or_after_a_while() {
        let limit = OutputLimit { hard_bytes: 10, soft_bytes: 4, soft_secs: 2 };
        let outbox = Outbox::default();
        assert_eq!(outbox.push(b"12345", &limit, 0), Verdict::Fine);
        assert_eq!(outbox.push(b"6", &limit, 1900), Verdict::Fine);
        assert_eq!(outbox.push(b"7", &limit, 2100), Verdict::TooMuch);
        let mut into = Vec::new();
        let mut cx = Context::from_waker(Waker::noop());
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Bytes));
        assert_eq!(outbox.push(b"1", &limit, 2200), Verdict::Fine);
        outbox.set_unsent(10);
        assert_eq!(outbox.push(b"2", &limit, 2300), Verdict::TooMuch);
        outbox.close(Close::Now);
        assert_eq!(outbox.push(b"3", &limit, 2400), Verdict::Fine, "it is on its way out, and told of once");
    }

    #[test]
    fn an_answer_keeps_its_place_among_what_others_send() {
        let outbox = Outbox::default();
        let (mut cx, mut into) = (Context::from_waker(Waker::noop()), Vec::new());
        outbox.push(b"before ", &OutputLimit::default(), 0);
        outbox.unblock(EndOfWait::Answer(b"answer ".to_vec()));
        outbox.push(b"behind", &OutputLimit::default(), 0);
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Answer));
        assert_eq!(into, b"before answer behind");
        assert!(outbox.poll(&mut cx, &mut into).is_pending());
        outbox.unblock(EndOfWait::Answer(Vec::new()));
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Answer), "it may be switched off");
    }

    #[test]
    fn an_order_to_end_a_wait_does_not_end_the_next() {
        let outbox = Outbox::default();
        let mut cx = Context::from_waker(Waker::noop());
        outbox.unblock(EndOfWait::Order(Unblock::Timeout));
        outbox.forget_unblock();
        assert!(outbox.poll(&mut cx, &mut Vec::new()).is_pending());
        outbox.unblock(EndOfWait::Order(Unblock::Error));
        assert_eq!(outbox.poll(&mut cx, &mut Vec::new()), Poll::Ready(Mail::Unblock(Unblock::Error)));
    }

    #[test]
    fn a_burst_leaves_no_memory_behind() {
        let outbox = Outbox::default();
        outbox.push(&[0; 40_000], &OutputLimit::default(), 0);
        assert!(outbox.poll(&mut Context::from_waker(Waker::noop()), &mut Vec::new()).is_ready());
        assert!(outbox.state.lock().bytes.capacity() <= KEEP_BYTES);
    }
}
