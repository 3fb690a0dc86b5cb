//! A connection's output: replies in their order, and between them what others send to its client.
//!
//! [`Replies::sendable`] is the only way from here to the socket, so what may leave is decided in one place. A reply that lacks a
//! part (a *hole*, see `engine/request.rs`) holds back all that stands behind that part. Pushes go in between whole replies only.
//!
//! The reply of an EXEC whose second command has to wait for a file goes through these steps:
//!
//! ```text
//! writer()            *2 +OK | +AFTER          the engine wrote both replies and said where the hole is
//! hold_back(at)       *2 +OK                   sendable; pushes() is None: the reply is not whole
//! fill("-ERR …")      *2 +OK -ERR …            sendable
//! release()           *2 +OK -ERR … +AFTER     sendable; pushes() is Some again
//! ```
//!
//! What was sent is dropped while the rest still waits, so the memory follows what waits, however long a client keeps its
//! pipeline full.
//!
//! # Barriers
//!
//! A *barrier* holds back whole replies that are known, until what they tell of is on disk. It is a place in the stream of changes
//! that the append-only file has to reach first. Unlike behind a hole, the client's next commands run meanwhile, so that one fsync
//! serves all replies that wait for it:
//!
//! ```text
//! hold_until(0, 70)     | +OK              the file is to reach 70 first: nothing is sendable
//! hold_until(5, 90)     | +OK | :2         the next batch has run; its reply waits for 90
//! lift(80)              +OK | :2           "+OK" is sendable
//! lift(90)              +OK :2             all is
//! ```
//!
//! A barrier may also wait for the in-sync set (`insync/`), and that wait can fail. Each reply behind the barrier then becomes the
//! error UNCOMMITTED, messages are dropped, and the connection ends: its client has to ask again who the master is. After a
//! handover the connection just ends.

use std::collections::VecDeque;

use redoubt_engine::session::Buffers;
use redoubt_wire::resp::reply::{Protocol, Reply};

use super::workspace::KEEP_BYTES;
use crate::replication::insync::Hold;

const UNCOMMITTED: &str = "UNCOMMITTED The command was executed, but the in-sync set has not confirmed it: it may be kept or lost. Connect to the master again, and check.";

/// The output of one connection.
#[derive(Debug)]
pub struct Replies {
    /// All of its bytes may be sent.
    reply: Reply,
    /// How many of them are.
    sent: usize,
    held: Option<Held>,
    /// In the order of their positions.
    barriers: VecDeque<Barrier>,
    /// What stands before this position and is not sent was let go by a barrier, all at once.
    lifted: usize,
    /// The in-sync set has not confirmed a reply. So many bytes are still to be sent, and nothing behind them.
    last_bytes: Option<usize>,
}

/// Replies that wait.
#[derive(Debug)]
struct Barrier {
    /// Where in the buffer they begin.
    from: usize,
    until: Until,
}

#[derive(Debug)]
enum Until {
    /// The append-only file has reached this place in the stream.
    OnDisk(u64),
    /// The in-sync set has what so many replies tell of.
    Kept(Hold, usize),
}

impl Barrier {
    fn count(&mut self) -> Option<&mut usize> {
        if let Until::Kept(_, count) = &mut self.until { Some(count) } else { None }
    }
}

/// What stands behind a hole.
#[derive(Debug)]
struct Held {
    bytes: Vec<u8>,
    /// Where the bytes began in the buffer that the engine wrote.
    start: usize,
    /// How many of them are released.
    released: usize,
    /// The hole is in the midst of a reply, as in one of EXEC.
    in_reply: bool,
}

impl Default for Replies {
    fn default() -> Self {
        Replies {
            reply: Reply::new(Protocol::Resp2),
            sent: 0,
            held: None,
            barriers: VecDeque::new(),
            lifted: 0,
            last_bytes: None,
        }
    }
}

impl Replies {
    /// Where the engine writes replies.
    #[inline]
    pub fn writer(&mut self) -> &mut Reply {
        debug_assert!(self.held.is_none(), "no command runs before the holes are filled");
        &mut self.reply
    }

    /// The protocol of the last reply.
    pub fn protocol(&self) -> Protocol {
        self.reply.protocol
    }

    /// The place in the writer's buffer at which the next reply begins.
    #[inline]
    pub fn position(&self) -> usize {
        self.reply.buf.len()
    }

    /// Bytes that wait, for the socket or for a hole to be filled.
    #[inline]
    pub fn waiting(&self) -> usize {
        let held = self.held.as_ref().map_or(0, |held| held.bytes.len() - held.released);
        self.reply.buf.len() - self.sent + held
    }

    /// Bytes among them that a barrier holds back.
    #[inline]
    pub fn behind_barrier(&self) -> usize {
        self.barriers.front().map_or(0, |barrier| self.sent + self.waiting() - barrier.from)
    }

    /// Bytes that wait since the client does not take them. That the disk was slow is not held against it, neither while it is nor
    /// when it lets go much at once.
    #[inline]
    pub fn charged(&self) -> usize {
        self.waiting() - self.behind_barrier() - self.lifted.saturating_sub(self.sent)
    }

    /// Its part of a session's figures, if the socket has left so many bytes `unsent`.
    #[inline]
    pub fn buffers(&self, unsent: usize) -> Buffers {
        let unsent_capacity = if unsent > 0 { self.capacity() } else { 0 };
        Buffers { output: self.waiting(), unsent, unsent_capacity, ..Buffers::default() }
    }

    /// Whether nothing waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.sent == self.reply.buf.len()
            && self.held.is_none()
            && self.barriers.is_empty()
            && !self.has_failed()
    }

    /// The size of the buffer.
    pub fn capacity(&self) -> usize {
        self.reply.buf.capacity()
    }

    /// The bytes that may leave now.
    #[inline]
    pub fn sendable(&self) -> &[u8] {
        let end = self.barriers.front().map_or(self.reply.buf.len(), |barrier| barrier.from);
        &self.reply.buf[self.sent..self.last_bytes.map_or(end, |left| self.sent + left)]
    }

    /// The socket has taken the first `n` sendable bytes.
    #[inline]
    pub fn advance(&mut self, n: usize) {
        self.sent += n;
        if let Some(left) = &mut self.last_bytes {
            *left -= n;
        }
        let buf = &mut self.reply.buf;
        if self.sent == buf.len() {
            self.barriers.iter_mut().for_each(|barrier| barrier.from -= self.sent);
            (self.sent, self.lifted) = (0, 0);
            buf.clear();
            if buf.capacity() > KEEP_BYTES {
                *buf = Vec::new();
            }
        } else if self.sent >= KEEP_BYTES && self.sent >= buf.len() / 2 {
            // What moves is no more than what was sent since the last time.
            buf.drain(..self.sent);
            self.barriers.iter_mut().for_each(|barrier| barrier.from -= self.sent);
            self.lifted = self.lifted.saturating_sub(self.sent);
            self.sent = 0;
            buf.shrink_to(2 * buf.len());
        }
    }

    /// Nobody will read what waits.
    pub fn discard(&mut self) {
        self.barriers.clear();
        let n = self.sendable().len();
        self.advance(n);
    }

    /// Where pushes are appended, if no reply is in the midst of being sent.
    #[inline]
    pub fn pushes(&mut self) -> Option<&mut Vec<u8>> {
        let is_whole = self.held.as_ref().is_none_or(|held| !held.in_reply);
        is_whole.then_some(&mut self.reply.buf)
    }

    /// What stands behind position `from`, and all that will, waits until the append-only file has reached `place`.
    pub fn hold_until(&mut self, from: usize, place: u64) {
        debug_assert!(self.sent <= from, "what was sent cannot be held back");
        if !matches!(self.barriers.back(), Some(Barrier { until: Until::OnDisk(last), .. }) if *last >= place)
        {
            self.barriers.push_back(Barrier { from, until: Until::OnDisk(place) });
        }
    }

    /// Behind position `from` stand `count` replies, and perhaps messages. They wait for the in-sync set if there is a `hold`.
    #[inline]
    pub fn hold_until_kept(&mut self, from: usize, hold: Option<Hold>, count: usize) {
        if let Some(hold) = hold {
            self.barriers.push_back(Barrier { from, until: Until::Kept(hold, count) });
        } else if let Some(earlier) = self.barriers.iter_mut().rev().take(2).find_map(Barrier::count) {
            *earlier += count;
        }
    }

    /// Whether a barrier stands.
    #[inline]
    pub fn is_barred(&self) -> bool {
        !self.barriers.is_empty()
    }

    /// The place that the append-only file has to reach before more may leave, if the first barrier waits for that.
    #[inline]
    pub fn barrier(&self) -> Option<u64> {
        if let Until::OnDisk(place) = self.barriers.front()?.until { Some(place) } else { None }
    }

    /// What the first barrier waits for otherwise.
    pub fn hold(&mut self) -> Option<&mut Hold> {
        if let Until::Kept(hold, _) = &mut self.barriers.front_mut()?.until { Some(hold) } else { None }
    }

    /// Whether the connection has to end when nothing is sendable any more.
    #[inline]
    pub fn has_failed(&self) -> bool {
        self.last_bytes.is_some()
    }

    /// Lifts the barriers whose wait is over. The append-only file has reached `place`.
    pub fn lift(&mut self, place: u64) {
        while let Some(first) = self.barriers.front() {
            let outcome = match &first.until {
                Until::OnDisk(awaited) => (*awaited <= place).then_some(true),
                Until::Kept(hold, _) => hold.outcome(),
            };
            match outcome {
                None => return,
                Some(true) => drop(self.barriers.pop_front()),
                Some(false) => self.fail(first.from),
            }
            self.lifted = self.barriers.front().map_or(self.reply.buf.len(), |barrier| barrier.from);
        }
    }

    /// Puts errors in the place of the replies behind position `from`.
    fn fail(&mut self, from: usize) {
        let count: usize = self.barriers.iter_mut().filter_map(Barrier::count).map(|count| *count).sum();
        let is_handed_over = self.hold().is_some_and(|hold| hold.is_handed_over());
        self.barriers.clear();
        self.reply.buf.truncate(from);
        if !is_handed_over {
            (0..count).for_each(|_| self.reply.error(UNCOMMITTED));
        }
        self.last_bytes.get_or_insert(self.reply.buf.len() - self.sent);
    }

    /// Something is missing at place `at` of the writer's buffer: what stands behind it waits. `in_reply` says whether the reply
    /// has begun before it.
    pub fn hold_back(&mut self, at: usize, in_reply: bool) {
        let bytes = self.reply.buf[at..].to_vec();
        self.reply.buf.truncate(at);
        self.held = Some(Held { bytes, start: at, released: 0, in_reply });
    }

    /// Lets go what stands before the next hole, at place `at` of the buffer as the engine wrote it.
    pub fn release_until(&mut self, at: usize) {
        if let Some(held) = &mut self.held {
            let end = at - held.start;
            self.reply.buf.extend_from_slice(&held.bytes[held.released..end]);
            held.released = end;
        }
    }

    /// Fills the hole.
    pub fn fill(&mut self, bytes: &[u8]) {
        self.reply.buf.extend_from_slice(bytes);
    }

    /// All holes are filled.
    pub fn release(&mut self) {
        if let Some(held) = self.held.take() {
            self.reply.buf.extend_from_slice(&held.bytes[held.released..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stands_behind_a_hole_waits_until_it_is_filled() {
        let mut replies = Replies::default();
        replies.writer().buf.extend_from_slice(b"+A *3 +B +C +D");
        replies.advance(3);
        replies.hold_back(6, true);
        assert_eq!(replies.sendable(), b"*3 ");
        assert!(replies.pushes().is_none(), "a push would stand within the reply");
        replies.release_until(6);
        replies.fill(b"1 ");
        replies.release_until(9);
        replies.fill(b"2 ");
        assert_eq!(replies.sendable(), b"*3 1 +B 2 ");
        assert_eq!(replies.waiting(), 15);
        replies.release();
        assert_eq!(replies.sendable(), b"*3 1 +B 2 +C +D");
        assert!(replies.pushes().is_some());
    }

    #[test]
    fn a_push_goes_before_a_reply_that_has_not_begun() {
        let mut replies = Replies::default();
        replies.writer().buf.extend_from_slice(b"+A ");
        replies.hold_back(3, false);
        replies.pushes().expect("all replies are whole").extend_from_slice(b">push ");
        replies.fill(b"+B");
        replies.release();
        assert_eq!(replies.sendable(), b"+A >push +B");
    }

    #[test]
    fn a_barrier_holds_what_stands_behind_it_until_its_place_is_reached() {
        let mut replies = Replies::default();
        let batch = |replies: &mut Replies, text: &[u8], place| {
            let from = replies.position();
            replies.writer().buf.extend_from_slice(text);
            replies.hold_until(from, place);
        };
        replies.writer().buf.extend_from_slice(b"read ");
        batch(&mut replies, b"one ", 70);
        batch(&mut replies, b"two ", 70);
        batch(&mut replies, b"three ", 90);
        assert_eq!((replies.sendable(), replies.barrier()), (&b"read "[..], Some(70)));
        assert_eq!((replies.behind_barrier(), replies.charged()), (14, 5));
        replies.advance(5);
        assert_eq!((replies.sendable(), replies.waiting()), (&b""[..], 14));
        replies.lift(80);
        assert_eq!((replies.sendable(), replies.charged()), (&b"one two "[..], 0));
        replies.advance(8);
        replies.pushes().expect("all replies are whole").extend_from_slice(b">push ");
        assert_eq!(replies.sendable(), b"", "a push stays behind the replies that were there before");
        replies.lift(90);
        assert_eq!(replies.sendable(), b"three >push ");
        replies.advance(12);
        assert!(replies.is_empty());
    }

    #[test]
    fn a_hole_behind_a_barrier_is_filled_behind_it() {
        let mut replies = Replies::default();
        replies.hold_until(0, 7);
        assert!(!replies.is_empty(), "what is to come waits as well");
        replies.writer().buf.extend_from_slice(b"one three");
        replies.hold_back(4, false);
        replies.fill(b"two ");
        replies.release();
        assert_eq!((replies.sendable(), replies.behind_barrier()), (&b""[..], 13));
        replies.lift(7);
        assert_eq!(replies.sendable(), b"one two three");
    }

    #[test]
    fn memory_follows_what_waits_while_the_client_keeps_reading() {
        let mut replies = Replies::default();
        let chunk = vec![b'x'; 10_000];
        replies.writer().buf.extend_from_slice(&chunk);
        for _ in 0..10_000 {
            replies.writer().buf.extend_from_slice(&chunk);
            replies.advance(chunk.len());
            assert_eq!(replies.waiting(), chunk.len());
        }
        assert!(replies.reply.buf.capacity() < 4 * KEEP_BYTES, "{}", replies.reply.buf.capacity());
    }
}
