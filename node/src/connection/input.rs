//! A connection's input: what has arrived and is not executed yet, and the room for the next read.
//!
//! Most reads bring a few bytes, and many connections may hold theirs at once. So a read goes to the thread's scratch buffer, and only
//! what came is kept. A few new or busy connections *own* their buffer instead: they read straight into it, and one that sends large values
//! does not take and clear the memory anew for each.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

use super::workspace::{KEEP_BYTES, READ_BYTES};

/// An owner keeps a buffer up to this size, while its requests fill a quarter of it.
const OWNED_BYTES: usize = 2 * 1024 * 1024;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Input that arrived and is not executed yet.
#[derive(Debug, Default)]
pub struct Input {
    /// What arrived, and behind it the room for reads. All of it is initialised once, when it is taken.
    bytes: Vec<u8>,
    /// Everything before is executed.
    start: usize,
    /// Everything before has arrived.
    end: usize,
    /// The right to own the buffer.
    ownership: Option<OwnedSemaphorePermit>,
    /// Bytes that have arrived since [`Input::rest`] was last called.
    arrived: usize,
}

impl Input {
    /// What is not executed.
    #[inline]
    pub fn pending(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Bytes that fit behind it.
    pub fn free(&self) -> usize {
        self.bytes.len() - self.end
    }

    /// Bytes of its allocation.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Whether the connection owns the buffer.
    #[inline]
    pub fn is_owned(&self) -> bool {
        self.ownership.is_some()
    }

    /// The connection owns the buffer from now on, or not.
    pub fn set_ownership(&mut self, ownership: Option<OwnedSemaphorePermit>) {
        self.ownership = ownership;
        if self.end == 0 {
            self.empty();
        }
    }

    /// Whether it holds memory that a slow client should not have.
    #[inline]
    pub fn has_spare_room(&self) -> bool {
        self.is_owned() || self.free() > KEEP_BYTES
    }

    /// Gives that memory up if less than one read's room has arrived since the last call. Returns whether it did.
    pub fn rest(&mut self) -> bool {
        if std::mem::take(&mut self.arrived) >= READ_BYTES {
            return false;
        }
        self.ownership = None;
        if self.bytes.len() > KEEP_BYTES {
            self.bytes.truncate(self.end);
            self.bytes.shrink_to_fit();
        }
        true
    }

    /// The first `n` bytes are executed.
    #[inline]
    pub fn consume(&mut self, n: usize) {
        self.start += n;
        if self.start == self.end {
            self.empty();
        }
    }

    #[inline]
    fn empty(&mut self) {
        let size = self.bytes.len();
        if size > KEEP_BYTES && !(self.is_owned() && size <= OWNED_BYTES.min(4 * self.end)) {
            self.bytes = Vec::new();
        }
        (self.start, self.end) = (0, 0);
    }

    /// Makes room for the rest of a request of which `wanted` bytes are known to be missing.
    fn reserve(&mut self, wanted: usize) {
        if self.free() < wanted && self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.free() < wanted {
            self.bytes.resize(self.end + wanted, 0);
        }
    }

    /// One read, with room for `wanted` bytes at least.
    pub fn poll_read(
        &mut self,
        wanted: usize,
        socket: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.end == 0 && self.free() < wanted && wanted <= READ_BYTES && !self.is_owned() {
            return SCRATCH.with_borrow_mut(|scratch| {
                let mut buf = ReadBuf::new(scratch);
                ready!(Pin::new(socket).poll_read(cx, &mut buf))?;
                self.bytes.clear();
                self.bytes.extend_from_slice(buf.filled());
                self.end = self.bytes.len();
                Poll::Ready(Ok(self.end))
            });
        }
        self.reserve(wanted);
        let mut buf = ReadBuf::new(&mut self.bytes[self.end..]);
        ready!(Pin::new(socket).poll_read(cx, &mut buf))?;
        let n = buf.filled().len();
        self.end += n;
        self.arrived += n;
        Poll::Ready(Ok(n))
    }
}
