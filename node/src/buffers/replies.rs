//! A connection's output: replies in their order, and between them the pushes that others send to its client.
//!
//! [`Replies::sendable`] is the only way from here to the socket, so what may be sent is decided in one place. A reply
//! that lacks a part (a *hole*, see `crates/engine/src/request.rs`) holds back everything after that part. Pushes go in
//! between whole replies only.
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
//! Sent bytes are dropped while the rest still waits, so memory follows the pending output, however long a client keeps
//! its pipeline full.
//!
//! # Barriers
//!
//! A *barrier* holds back complete replies until the append-only file and the in-sync set have the changes that they
//! report (`hold.rs`). Unlike with a hole, the client's next commands run meanwhile, so that one sync or one acknowledgement
//! serves all replies that wait for it:
//!
//! ```text
//! bar(0, hold for 70)   | +OK              nothing is sendable
//! bar(5, hold for 90)   | +OK | :2         the next batch has run
//! lift(), at 80         +OK | :2           "+OK" is sendable
//! lift(), at 90         +OK :2             all is
//! ```
//!
//! That wait can fail. Each reply behind the barrier then becomes the error UNCOMMITTED, messages are dropped, and the
//! connection ends: its client has to ask again who the master is. After a handover the connection just ends. So it does for
//! a library that recovers only from that (`crates/engine/src/dismissal.rs`): a closed connection, too, leaves the outcome
//! unknown.
//!
//! A reply that carries removed data does not fail then. It waits until its fate is known, and the replies before it wait
//! with it (`removed.rs`).

use std::collections::VecDeque;

use redoubt_engine::session::Buffers;
use redoubt_wire::resp::reply::{Protocol, Reply};

use super::hold::Hold;
use super::traffic::Traffic;
use super::workspace::KEEP_BYTES;

const UNCOMMITTED: &str = "UNCOMMITTED The command was executed, but the in-sync set has not confirmed it: it may be kept or lost. Connect to the master again, and check.";
const UNWRITTEN: &str = "UNCOMMITTED The command was executed, but this node's disk does not take what it has changed or read: that may be kept or lost. Connect to the master again, and check.";

/// The output of one connection.
#[derive(Debug)]
pub struct Replies {
    /// The output that no hole holds back.
    reply: Reply,
    /// The number of bytes of `reply` that are already sent.
    sent: usize,
    held: Option<Held>,
    /// The barriers, in the order of their positions.
    barriers: VecDeque<Barrier>,
    /// The position up to which unsent bytes are not charged, because barriers have released as many at once.
    lifted: usize,
    /// Set when a hold has failed: this many bytes are still to be sent, and nothing after
    /// them.
    last_bytes: Option<usize>,
    /// A reply with removed data was added since the output was last empty.
    owes_removal: bool,
    /// The buffer's capacity after the last write to the socket.
    last_capacity: usize,
    /// Replies whose hold has failed are left out, instead of becoming errors.
    pub fails_silently: bool,
}

/// A barrier: the replies from a position on wait for the disk or the in-sync set.
#[derive(Debug)]
struct Barrier {
    /// The offset in the buffer at which the held replies begin.
    from: usize,
    hold: Hold,
    /// The number of replies from there to the next barrier.
    count: usize,
}

/// The output that follows a hole.
#[derive(Debug)]
struct Held {
    bytes: Vec<u8>,
    /// The offset at which the bytes began in the buffer that the engine wrote.
    start: usize,
    /// The number of the held bytes that are already released.
    released: usize,
    /// The hole is in the middle of a reply, as in one of EXEC.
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
            owes_removal: false,
            last_capacity: 0,
            fails_silently: false,
        }
    }
}

impl Replies {
    /// The buffer into which the engine writes replies.
    #[inline]
    pub fn writer(&mut self) -> &mut Reply {
        debug_assert!(self.held.is_none(), "no command runs before the holes are filled");
        &mut self.reply
    }

    /// The protocol of the last reply.
    pub fn protocol(&self) -> Protocol {
        self.reply.protocol
    }

    /// The offset in the writer's buffer at which the next reply begins.
    #[inline]
    pub fn position(&self) -> usize {
        self.reply.buf.len()
    }

    /// The number of bytes that wait, for the socket or for a hole to be filled.
    #[inline]
    pub fn waiting(&self) -> usize {
        let held = self.held.as_ref().map_or(0, |held| held.bytes.len() - held.released);
        self.reply.buf.len() - self.sent + held
    }

    /// The pending bytes that a barrier holds back.
    #[inline]
    pub fn behind_barrier(&self) -> usize {
        self.barriers.front().map_or(0, |barrier| self.sent + self.waiting() - barrier.from)
    }

    /// The bytes that wait because the client does not read them. Bytes delayed by a slow disk do not count, neither
    /// while they are held nor when many are released at once.
    #[inline]
    pub fn charged(&self) -> usize {
        self.waiting() - self.behind_barrier() - self.released()
    }

    /// The unsent bytes that barriers have released at once.
    #[inline]
    pub fn released(&self) -> usize {
        self.lifted.saturating_sub(self.sent)
    }

    /// The output figures for a session, given the bytes that the socket has left `unsent`.
    #[inline]
    pub fn buffers(&self, unsent: usize) -> Buffers {
        let unsent_capacity = if unsent > 0 { self.capacity() } else { 0 };
        Buffers { output: self.waiting(), unsent, unsent_capacity, ..Buffers::default() }
    }

    /// Whether no output is pending.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.sent == self.reply.buf.len()
            && self.held.is_none()
            && self.barriers.is_empty()
            && !self.has_failed()
    }

    /// The capacity of the buffers before and after a hole, in bytes.
    pub fn capacity(&self) -> usize {
        self.reply.buf.capacity() + self.held.as_ref().map_or(0, |held| held.bytes.capacity())
    }

    /// The bytes that may be sent now.
    #[inline]
    pub fn sendable(&self) -> &[u8] {
        let end = self.barriers.front().map_or(self.reply.buf.len(), |barrier| barrier.from);
        &self.reply.buf[self.sent..self.last_bytes.map_or(end, |left| self.sent + left)]
    }

    /// Records that the socket has taken the first `n` sendable bytes.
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
            self.owes_removal &= self.held.is_some() || !self.barriers.is_empty();
            buf.clear();
            if buf.capacity() > KEEP_BYTES {
                *buf = Vec::new();
            }
        } else if self.sent >= KEEP_BYTES && self.sent >= buf.len() / 2 {
            // Compact the buffer. That moves no more bytes than were sent since the last compaction.
            buf.drain(..self.sent);
            self.barriers.iter_mut().for_each(|barrier| barrier.from -= self.sent);
            self.lifted = self.lifted.saturating_sub(self.sent);
            self.sent = 0;
            buf.shrink_to(2 * buf.len());
        }
    }

    /// Like [`Replies::advance`], and counts the write and any change of the buffer's size.
    #[inline]
    pub fn advance_counted(&mut self, n: usize, traffic: &mut Traffic) {
        let capacity = self.capacity();
        self.advance(n);
        traffic.written(n, capacity > self.last_capacity, self.capacity() < capacity);
        self.last_capacity = self.capacity();
    }

    /// Discards the pending output, which nobody will read.
    pub fn discard(&mut self) {
        self.barriers.clear();
        let n = self.sendable().len();
        self.advance(n);
    }

    /// The buffer for appending pushes, unless a reply is only partly written.
    #[inline]
    pub fn pushes(&mut self) -> Option<&mut Vec<u8>> {
        let is_whole = self.held.as_ref().is_none_or(|held| !held.in_reply);
        is_whole.then_some(&mut self.reply.buf)
    }

    /// Records `count` replies, and perhaps messages, from position `from` on. With a `hold` they wait for it, and so does
    /// all later output.
    #[inline]
    pub fn bar(&mut self, from: usize, hold: Option<Hold>, count: usize) {
        if let Some(hold) = hold {
            debug_assert!(self.sent <= from, "what was sent cannot be held back");
            self.owes_removal |= hold.is_for_removal();
            self.barriers.push_back(Barrier { from, hold, count });
        } else if let Some(earlier) = self.barriers.back_mut() {
            earlier.count += count;
        }
    }

    /// Whether any barrier holds output back.
    #[inline]
    pub fn is_barred(&self) -> bool {
        !self.barriers.is_empty()
    }

    /// The hold that the first barrier waits for.
    pub fn hold(&mut self) -> Option<&mut Hold> {
        self.barriers.front_mut().map(|barrier| &mut barrier.hold)
    }

    /// Whether the newest reply that waits has failed, or waits for its fate. No further command may run then: its reply
    /// would fail with that one, although it may belong to a later term.
    #[inline]
    pub fn is_in_doubt(&self) -> bool {
        self.barriers.back().is_some_and(|barrier| barrier.hold.is_in_doubt())
    }

    /// Whether the unsent output may carry removed data.
    pub fn owes_removal(&self) -> bool {
        self.owes_removal
    }

    /// Whether the connection has to end when nothing is sendable any more.
    #[inline]
    pub fn has_failed(&self) -> bool {
        self.last_bytes.is_some()
    }

    /// Lifts the barriers whose wait is over.
    pub fn lift(&mut self) {
        let Some(start) = self.barriers.front().map(|barrier| barrier.from) else { return };
        while let Some(first) = self.barriers.front() {
            let from = first.from;
            match first.hold.outcome() {
                None => return,
                Some(true) => drop(self.barriers.pop_front()),
                Some(false) if self.prolong() => continue,
                Some(false) => self.fail(from),
            }
            // Releases do not add up, or a client whose replies all pass a barrier would never be charged.
            let end = self.barriers.front().map_or(self.reply.buf.len(), |barrier| barrier.from);
            self.lifted = self.lifted.max(self.sent + end - start);
        }
    }

    /// Makes the replies that carry removed data wait for their fate, and each earlier reply with the next of
    /// them. Returns whether there were any.
    fn prolong(&mut self) -> bool {
        let mut next: Option<Hold> = None;
        for Barrier { hold, .. } in self.barriers.iter_mut().rev() {
            next = hold.prolonged().or(next);
            if let Some(next) = next.as_ref().filter(|next| next.shares_term_with(hold)) {
                *hold = next.clone();
            }
        }
        next.is_some()
    }

    /// Replaces the replies from position `from` on by errors.
    fn fail(&mut self, from: usize) {
        let count: usize = self.barriers.iter().map(|barrier| barrier.count).sum();
        let error = if self.hold().is_some_and(|hold| hold.has_lost_set()) { UNCOMMITTED } else { UNWRITTEN };
        let is_handed_over = self.hold().is_some_and(|hold| hold.is_handed_over());
        self.barriers.clear();
        self.reply.buf.truncate(from);
        if !is_handed_over && !self.fails_silently {
            (0..count).for_each(|_| self.reply.error(error));
        }
        self.last_bytes.get_or_insert(self.reply.buf.len() - self.sent);
    }

    /// Opens a hole at offset `at` of the writer's buffer: the bytes after it wait. `in_reply` says whether the reply
    /// has begun before it.
    pub fn hold_back(&mut self, at: usize, in_reply: bool) {
        let buf = &mut self.reply.buf;
        // Copy the shorter part.
        self.held = Some(if at < buf.len() / 2 {
            let before = buf[..at].to_vec();
            Held { bytes: std::mem::replace(buf, before), start: 0, released: at, in_reply }
        } else {
            Held { bytes: buf.split_off(at), start: at, released: 0, in_reply }
        });
    }

    /// The number of held bytes before the hole at offset `at`, or of all of them.
    pub fn held_before(&self, at: Option<usize>) -> usize {
        self.held.as_ref().map_or(0, |held| at.map_or(held.bytes.len(), |at| at - held.start) - held.released)
    }

    /// Releases the bytes before the next hole, which is at offset `at` of the buffer as the engine wrote it.
    pub fn release_until(&mut self, at: usize) {
        if let Some(held) = &mut self.held {
            let end = at - held.start;
            self.reply.buf.extend_from_slice(&held.bytes[held.released..end]);
            held.released = end;
        }
    }

    /// Fills the current hole in the replies with `bytes`.
    pub fn fill(&mut self, bytes: &[u8]) {
        self.reply.buf.extend_from_slice(bytes);
    }

    /// Like [`Replies::fill`], but a long reply is not copied if nothing waits before it.
    pub fn fill_with(&mut self, mut bytes: Vec<u8>) {
        if self.reply.buf.is_empty() && bytes.len() > KEEP_BYTES {
            bytes.shrink_to_fit();
            self.reply.buf = bytes;
        } else {
            self.fill(&bytes);
        }
    }

    /// Makes room for `bytes` more bytes of output.
    pub fn reserve(&mut self, bytes: usize) {
        self.reply.buf.reserve(bytes);
    }

    /// Releases all remaining output, once all holes are filled.
    pub fn release(&mut self) {
        if let Some(held) = self.held.take() {
            self.reply.buf.extend_from_slice(&held.bytes[held.released..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::buffers::hold::{FileMark, Term};

    #[test]
    fn a_buffer_is_counted_when_it_grows_and_when_it_is_freed() {
        let (mut replies, mut traffic) = (Replies::default(), Traffic::default());
        for bytes in [100, 100, 4 * KEEP_BYTES] {
            replies.writer().buf.resize(bytes, 0);
            replies.advance_counted(bytes, &mut traffic);
        }
        let mut stats = redoubt_engine::stats::Stats::default();
        traffic.count(&mut stats);
        assert_eq!((stats.reply_buffer_expands, stats.reply_buffer_shrinks), (2, 1));
    }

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
        let (mut replies, mark) = (Replies::default(), Arc::<FileMark>::default());
        let batch = |replies: &mut Replies, text: &[u8], place| {
            let from = replies.position();
            replies.writer().buf.extend_from_slice(text);
            replies.bar(from, Some(mark.hold(place, None)), 1);
        };
        replies.writer().buf.extend_from_slice(b"read ");
        batch(&mut replies, b"one ", 70);
        batch(&mut replies, b"two ", 70);
        batch(&mut replies, b"three ", 90);
        assert_eq!(replies.sendable(), b"read ");
        assert_eq!((replies.behind_barrier(), replies.charged()), (14, 5));
        replies.advance(5);
        assert_eq!((replies.sendable(), replies.waiting()), (&b""[..], 14));
        mark.raise(80);
        replies.lift();
        assert_eq!((replies.sendable(), replies.charged()), (&b"one two "[..], 0));
        replies.advance(8);
        replies.pushes().expect("all replies are whole").extend_from_slice(b">push ");
        assert_eq!(replies.sendable(), b"", "a push stays behind the replies that were there before");
        mark.raise(90);
        replies.lift();
        assert_eq!(replies.sendable(), b"three >push ");
        replies.advance(12);
        assert!(replies.is_empty());
    }

    #[test]
    fn a_reply_that_is_not_confirmed_becomes_an_error_or_the_end_of_the_connection() {
        for (fails_silently, last) in [(false, format!("-{UNCOMMITTED}\r\n")), (true, String::new())] {
            let mut replies = Replies { fails_silently, ..Replies::default() };
            let term = Arc::new(Term::default());
            replies.fill(b"earlier +OK");
            replies.bar(8, Some(term.hold(70)), 1);
            term.prompt.end();
            replies.lift();
            assert_eq!(replies.sendable(), format!("earlier {last}").as_bytes());
            assert!(replies.has_failed());
        }
    }

    #[test]
    fn a_hole_behind_a_barrier_is_filled_behind_it() {
        let (mut replies, mark) = (Replies::default(), Arc::<FileMark>::default());
        replies.bar(0, Some(mark.hold(7, None)), 1);
        assert!(!replies.is_empty(), "what is to come waits as well");
        replies.writer().buf.extend_from_slice(b"one three");
        replies.hold_back(4, false);
        replies.fill(b"two ");
        replies.release();
        assert_eq!((replies.sendable(), replies.behind_barrier()), (&b""[..], 13));
        mark.raise(7);
        replies.lift();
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

    #[test]
    fn a_client_that_never_reads_is_charged_although_every_reply_passes_a_barrier() {
        let (mut replies, mark) = (Replies::default(), Arc::<FileMark>::default());
        for place in 1..=5 {
            let from = replies.position();
            replies.fill(&[0; 100]);
            replies.bar(from, Some(mark.hold(place, None)), 1);
            mark.raise(place);
            replies.lift();
        }
        assert_eq!(replies.charged(), 400);
    }
}
