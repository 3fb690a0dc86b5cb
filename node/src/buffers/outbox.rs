//! A connection's outbox: bytes that others send to its client, and the order to close.
//!
//! Publishers, MONITOR and CLIENT KILL run in other connections' batches. They append here and wake the connection,
//! which alone writes to its socket. The output that a slow reader lets pile up is checked against
//! `client-output-buffer-limit` here, where it piles up.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use redoubt_engine::config::OutputLimit;
use redoubt_engine::request::{EndOfWait, Unblock};

use super::hold::Hold;
use super::replies::Replies;
use super::shared_mail::SharedMail;

/// The maximum capacity of an empty outbox. Otherwise the memory left by messages about evicted keys would cause more
/// evictions.
const KEEP_BYTES: usize = 1024;
/// A connection takes shared messages until it has this many bytes for one write.
const WRITE_BYTES: usize = 32 << 10;

/// A connection's outbox, shared between the connection and those that send to it.
#[derive(Debug, Default)]
pub struct Outbox {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The messages that come before `bytes`, and their length together.
    shared: VecDeque<(SharedMail, Awaited)>,
    shared_bytes: usize,
    /// What the bytes wait for that were just taken, if newer ones have stayed here.
    taken: Option<Awaited>,
    bytes: Vec<u8>,
    /// The bytes that the connection has taken from the outbox and not written yet.
    unsent: usize,
    overrun: Overrun,
    unblock: Option<Unblock>,
    /// The queued bytes include the reply that ends a wait for keys.
    answered: bool,
    /// Replies to writes wait here or in the connection, so the client must not be closed for its memory.
    is_owed: bool,
    /// The hold of that reply, if it carries removed data, and the number of queued bytes up to its end. It stays until
    /// the connection has barred the reply.
    removal: Option<(Hold, usize)>,
    /// The hold that the newest bytes about keys wait for. It is set before they are appended. Once the
    /// connection has made a barrier of it, all later bytes stand behind that.
    hold: Option<Hold>,
    close: Option<Close>,
    waker: Option<Waker>,
}

/// The outbox's `hold` as it was when some bytes were appended.
type Awaited = Option<Hold>;

/// Whether a client's pending output is within its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The pending output is within the limit.
    Fine,
    /// The output is beyond the hard limit, or beyond the soft one for too long: the client must be closed.
    TooMuch,
}

/// The outcome of [`Outbox::push`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// [`Outbox::memory_usage`] is as it was.
    Fits,
    /// The outbox holds more memory now.
    Grew,
    /// The client's pending output exceeds its limit. The bytes are dropped, and the caller has to close the connection.
    TooMuch,
}

/// Checks a client's pending output against an output buffer limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overrun {
    /// The Unix time in ms since which the output has exceeded the soft limit.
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

    /// The ms for which the output may keep exceeding the soft limit, if it does now.
    pub fn left_ms(&self, limit: &OutputLimit, now_ms: i64) -> Option<i64> {
        Some(limit.soft_secs as i64 * 1000 - (now_ms - self.over_soft_since_ms?))
    }
}

/// How a connection is to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// Close the connection at once.
    Now,
    /// Close the connection when all its pending output is sent.
    AfterReplies,
}

/// The result of polling an outbox.
#[derive(Debug, PartialEq, Eq)]
pub enum Mail {
    /// Bytes were appended to the buffer that the connection passed.
    Bytes,
    /// Bytes were appended, including the reply that ends the client's wait for keys.
    Answer,
    /// CLIENT UNBLOCK has ended the client's wait.
    Unblock(Unblock),
    /// The connection has to close.
    Close(Close),
}

impl Outbox {
    /// Appends bytes for the client at Unix time `now_ms`. Its pending output, here and in the connection, has to
    /// stay within `limit`.
    #[inline]
    pub fn push(&self, bytes: &[u8], limit: &OutputLimit, now_ms: i64) -> Pushed {
        self.push_with(bytes.len(), limit, now_ms, |state| state.bytes.extend_from_slice(bytes))
    }

    /// [`Outbox::push`] without a copy.
    pub fn push_shared(&self, mail: &SharedMail, limit: &OutputLimit, now_ms: i64) -> Pushed {
        self.push_with(mail.len(), limit, now_ms, |state| {
            state.shared_bytes += state.bytes.len() + mail.len();
            let awaited = state.hold.clone();
            if !state.bytes.is_empty() {
                state
                    .shared
                    .push_back((SharedMail::new(std::mem::take(&mut state.bytes).into()), awaited.clone()));
            }
            state.shared.push_back((mail.clone(), awaited));
        })
    }

    #[inline]
    fn push_with(
        &self,
        len: usize,
        limit: &OutputLimit,
        now_ms: i64,
        append: impl FnOnce(&mut State),
    ) -> Pushed {
        let mut state = self.state.lock();
        if state.close == Some(Close::Now) {
            return Pushed::Fits;
        }
        let waiting = state.len() + state.unsent;
        if (waiting as u64) < limit.soft_bytes {
            // The client has caught up since the last burst.
            state.overrun = Overrun::default();
        }
        if state.overrun.judge(waiting + len, limit, now_ms) == Verdict::TooMuch {
            return Pushed::TooMuch;
        }
        let before = state.memory_usage();
        append(&mut state);
        let pushed = if state.memory_usage() > before { Pushed::Grew } else { Pushed::Fits };
        wake(state);
        pushed
    }

    /// Makes the bytes that are appended next wait for `hold`, since they reveal keys.
    pub fn hold_next(&self, hold: &Hold) {
        let mut state = self.state.lock();
        state.hold = match state.hold.take() {
            Some(earlier) if earlier.has_lost_set() => Some(earlier),
            Some(earlier) if earlier.outcome() != Some(true) => Some(hold.behind(&earlier)),
            _ => Some(hold.clone()),
        };
    }

    /// Holds back the bytes that were just taken, from position `from` on and with `count` replies among them, until
    /// the changes that they report are safe.
    pub fn bar(&self, replies: &mut Replies, from: usize, count: usize) {
        let mut state = self.state.lock();
        state.hold.take_if(|hold| hold.outcome() == Some(true));
        let hold = state.taken.take().unwrap_or_else(|| state.hold.take());
        match state.removal.take_if(|_| count > 0) {
            Some((removal, bytes)) => {
                replies.bar(from, Some(removal), count);
                replies.bar(from + bytes, hold, 0);
            }
            None => replies.bar(from, hold, count),
        }
    }

    /// Records how many bytes the connection holds that its socket has not taken yet.
    pub fn set_unsent(&self, bytes: usize) {
        self.state.lock().unsent = bytes;
    }

    /// Notes that the connection holds replies to removals (`crates/engine/src/room.rs`).
    pub fn owe(&self) {
        self.state.lock().is_owed = true;
    }

    /// Notes that the connection has sent all its replies.
    pub fn settle(&self) {
        let mut state = self.state.lock();
        state.is_owed &= state.answered;
    }

    /// Whether replies to removals wait here or in the connection.
    pub fn is_owed(&self) -> bool {
        self.state.lock().is_owed
    }

    /// The bytes that wait here.
    pub fn waiting(&self) -> usize {
        self.state.lock().len()
    }

    /// This outbox's part of the memory of shared messages. It visits each of them.
    pub fn share(&self) -> usize {
        self.state.lock().shared.iter().map(|(mail, _)| mail.share()).sum()
    }

    /// The memory of the outbox's pending bytes, without those that it shares.
    pub fn memory_usage(&self) -> usize {
        self.state.lock().memory_usage()
    }

    /// Ends a blocked client's wait. An answer keeps its order among the bytes that others send, and waits for
    /// `removal` if it carries removed data. It `is_owed` if its command has removed any.
    pub fn unblock(&self, how: EndOfWait, removal: Option<Hold>, is_owed: bool) {
        let mut state = self.state.lock();
        match how {
            EndOfWait::Order(how) => state.unblock = Some(how),
            EndOfWait::Answer(mut bytes) | EndOfWait::Removal(mut bytes, _) => {
                state.bytes.append(&mut bytes);
                state.answered = true;
                state.is_owed |= is_owed;
                state.removal = removal.map(|hold| (hold, state.len()));
            }
        }
        wake(state);
    }

    /// Clears an unblock order when the wait is over: one that came too late must not end the next wait.
    pub fn forget_unblock(&self) {
        self.state.lock().unblock = None;
    }

    /// Orders the connection to close; `Now` overrides `AfterReplies`.
    pub fn close(&self, how: Close) {
        let mut state = self.state.lock();
        if state.close != Some(Close::Now) {
            state.close = Some(how);
        }
        if how == Close::Now && state.removal.is_none() {
            (state.shared, state.shared_bytes, state.bytes) = Default::default();
        }
        wake(state);
    }

    /// Moves the queued bytes to the end of `into`; pending until there is something. Shared messages come a few at a
    /// time, and only while the socket takes them.
    pub fn poll(&self, cx: &mut Context<'_>, into: &mut Vec<u8>) -> Poll<Mail> {
        let mut state = self.state.lock();
        if state.close == Some(Close::Now) {
            return Poll::Ready(Mail::Close(Close::Now));
        }
        if !state.shared.is_empty() && !state.answered && state.unblock.is_none() && state.close.is_none() {
            if into.len() >= WRITE_BYTES {
                state.wake_later(cx);
                return Poll::Pending;
            }
            state.taken = state.move_shared(into, WRITE_BYTES);
            return Poll::Ready(Mail::Bytes);
        }
        if state.len() > 0 || state.answered {
            state.move_bytes(into);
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

    /// Moves the queued bytes to the end of `into`, for a client that waits for nothing. Returns whether there were any.
    #[inline]
    pub fn take(&self, into: &mut Vec<u8>) -> bool {
        let mut state = self.state.lock();
        let has_bytes = state.len() > 0;
        if has_bytes {
            state.move_bytes(into);
        }
        has_bytes
    }

    /// Whether an answer with removed data is still here.
    pub fn has_removal(&self) -> bool {
        self.state.lock().removal.is_some()
    }

    /// Whether the connection has to close at once.
    pub fn is_killed(&self) -> bool {
        self.state.lock().close == Some(Close::Now)
    }

    /// Polls whether the connection has to close at once, and takes nothing out of the outbox.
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
    fn len(&self) -> usize {
        self.shared_bytes + self.bytes.len()
    }

    fn memory_usage(&self) -> usize {
        if self.len() == 0 {
            0
        } else {
            self.bytes.capacity() + self.shared.capacity() * size_of::<(SharedMail, Awaited)>()
        }
    }

    /// Returns what the last of the moved messages waits for.
    fn move_shared(&mut self, into: &mut Vec<u8>, enough_bytes: usize) -> Option<Awaited> {
        let mut last = None;
        while into.len() < enough_bytes
            && let Some((mail, awaited)) = self.shared.pop_front()
        {
            last = Some(awaited);
            self.shared_bytes -= mail.len();
            into.extend_from_slice(&mail);
        }
        if self.shared.is_empty() {
            self.shared.shrink_to(KEEP_BYTES / size_of::<(SharedMail, Awaited)>());
        }
        last
    }

    fn move_bytes(&mut self, into: &mut Vec<u8>) {
        self.move_shared(into, usize::MAX);
        if into.is_empty() && into.capacity() < self.bytes.len() {
            std::mem::swap(into, &mut self.bytes);
        }
        into.append(&mut self.bytes);
        if self.bytes.capacity() > KEEP_BYTES {
            self.bytes = Vec::new();
        }
    }

    fn wake_later(&mut self, cx: &Context<'_>) {
        match &self.waker {
            Some(waker) if waker.will_wake(cx.waker()) => {}
            _ => self.waker = Some(cx.waker().clone()),
        }
    }
}

/// Releases the outbox's lock, and wakes the connection.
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
        assert_eq!(outbox.push(b"12345", &limit, 0), Pushed::Grew);
        assert_eq!(outbox.push(b"6", &limit, 1900), Pushed::Fits);
        assert_eq!(outbox.push(b"7", &limit, 2100), Pushed::TooMuch);
        let mut into = Vec::new();
        let mut cx = Context::from_waker(Waker::noop());
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Bytes));
        assert_eq!(outbox.push(b"1", &limit, 2200), Pushed::Grew);
        outbox.set_unsent(10);
        assert_eq!(outbox.push(b"2", &limit, 2300), Pushed::TooMuch);
        outbox.close(Close::Now);
        assert_eq!(outbox.push(b"3", &limit, 2400), Pushed::Fits, "it is on its way out, and told of once");
    }

    #[test]
    fn bursts_that_are_read_do_not_add_up_to_the_time_of_the_soft_limit() {
        let (outbox, limit) =
            (Outbox::default(), OutputLimit { hard_bytes: 10, soft_bytes: 4, soft_secs: 2 });
        for now_ms in [0, 5000] {
            assert_eq!(outbox.push(b"12345", &limit, now_ms), Pushed::Grew);
            assert!(outbox.take(&mut Vec::new()));
        }
    }

    #[test]
    fn an_answer_keeps_its_place_among_what_others_send() {
        let outbox = Outbox::default();
        let (mut cx, mut into) = (Context::from_waker(Waker::noop()), Vec::new());
        outbox.push(b"before ", &OutputLimit::default(), 0);
        outbox.unblock(EndOfWait::Answer(b"answer ".to_vec()), None, false);
        outbox.push(b"behind", &OutputLimit::default(), 0);
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Answer));
        assert_eq!(into, b"before answer behind");
        assert!(outbox.poll(&mut cx, &mut into).is_pending());
        outbox.unblock(EndOfWait::Answer(Vec::new()), None, false);
        assert_eq!(outbox.poll(&mut cx, &mut into), Poll::Ready(Mail::Answer), "it may be switched off");
    }

    #[test]
    fn an_order_to_end_a_wait_does_not_end_the_next() {
        let outbox = Outbox::default();
        let mut cx = Context::from_waker(Waker::noop());
        outbox.unblock(EndOfWait::Order(Unblock::Timeout), None, false);
        outbox.forget_unblock();
        assert!(outbox.poll(&mut cx, &mut Vec::new()).is_pending());
        outbox.unblock(EndOfWait::Order(Unblock::Error), None, false);
        assert_eq!(outbox.poll(&mut cx, &mut Vec::new()), Poll::Ready(Mail::Unblock(Unblock::Error)));
    }

    #[test]
    fn shared_messages_keep_their_place_and_wait_for_the_socket() {
        let (outbox, limit) = (Outbox::default(), OutputLimit { hard_bytes: 10, ..OutputLimit::default() });
        let (mut cx, mut into) = (Context::from_waker(Waker::noop()), Vec::new());
        let mail = SharedMail::new(b"2345"[..].into());
        outbox.push(b"1", &limit, 0);
        outbox.push_shared(&mail, &limit, 0);
        outbox.push(b"6", &limit, 0);
        assert_eq!((outbox.share(), outbox.push_shared(&mail, &limit, 0)), (3, Pushed::TooMuch));
        assert!(outbox.poll(&mut cx, &mut vec![0; WRITE_BYTES]).is_pending());
        while outbox.poll(&mut cx, &mut into).is_ready() {}
        assert_eq!(into, b"123456");
    }

    #[test]
    fn shared_messages_wait_for_their_own_changes_and_not_for_later_ones() {
        let (outbox, mut replies) = (Outbox::default(), Replies::default());
        let mark = std::sync::Arc::<crate::buffers::hold::FileMark>::default();
        for place in [7, 9] {
            outbox.hold_next(&mark.hold(place, None));
            outbox.push_shared(&SharedMail::new([0; WRITE_BYTES].into()), &OutputLimit::default(), 0);
        }
        for place in [7, 9] {
            assert!(
                outbox.poll(&mut Context::from_waker(Waker::noop()), replies.pushes().unwrap()).is_ready()
            );
            outbox.bar(&mut replies, 0, 0);
            for (reached, held) in [(place - 1, WRITE_BYTES), (place, 0)] {
                mark.raise(reached);
                replies.lift();
                assert_eq!(replies.behind_barrier(), held);
            }
            replies.discard();
        }
    }

    #[test]
    fn a_burst_leaves_no_memory_behind() {
        let outbox = Outbox::default();
        outbox.push(&[0; 40_000], &OutputLimit::default(), 0);
        assert!(outbox.poll(&mut Context::from_waker(Waker::noop()), &mut Vec::new()).is_ready());
        assert!(outbox.state.lock().bytes.capacity() <= KEEP_BYTES);
    }
}
