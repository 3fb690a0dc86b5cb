//! A connection's input: the bytes that have arrived and are not executed yet, and the room for the next read.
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

/// The maximum size of an input buffer that a connection keeps as its own, while its requests fill a quarter of it.
const OWNED_BYTES: usize = 2 * 1024 * 1024;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Input that arrived and is not executed yet.
#[derive(Debug, Default)]
pub struct Input {
    /// The received bytes, followed by the room for reads. All of it is initialised once, when it is allocated.
    bytes: Vec<u8>,
    /// The offset up to which the input is executed.
    start: usize,
    /// The offset up to which input has arrived.
    end: usize,
    /// The permit that lets this connection keep an input buffer of its own.
    ownership: Option<OwnedSemaphorePermit>,
    /// Bytes that have arrived since [`Input::rest`] was last called.
    arrived: usize,
}

impl Input {
    /// The input that is not executed yet.
    #[inline]
    pub fn pending(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// The free bytes after the pending input.
    pub fn free(&self) -> usize {
        self.bytes.len() - self.end
    }

    /// The size of the buffer's allocation, in bytes.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Whether the connection owns the buffer.
    #[inline]
    pub fn is_owned(&self) -> bool {
        self.ownership.is_some()
    }

    /// Gives the connection ownership of the buffer, or takes it away.
    pub fn set_ownership(&mut self, ownership: Option<OwnedSemaphorePermit>) {
        self.ownership = ownership;
        if self.end == 0 {
            self.empty();
        }
    }

    /// Whether the buffer holds spare memory that a slow client should not have.
    #[inline]
    pub fn has_spare_room(&self) -> bool {
        self.is_owned() || self.free() > KEEP_BYTES
    }

    /// Frees the spare memory if less than one read's room has arrived since the last call. Returns whether it did.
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

    /// Marks the first `n` bytes as executed.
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

    /// Reads once from the socket, with room for at least `wanted` bytes.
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
