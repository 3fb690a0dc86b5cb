//! A connection's working state while it has something to do: input, the parser, and output.
//!
//! Thousands of connections are idle most of the time. Each takes a workspace when it looks for something to do, and gives
//! it back when there is nothing: a worker's connections share a few, whose memory the processor still has in its cache. A
//! connection keeps its workspace for as long as anything is left in it, or it owns the buffer for input (`input.rs`).

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use redoubt_wire::resp::pipeline::Pipeline;
use tokio::time::Sleep;

use super::input::Input;
use super::replies::Replies;

/// The minimum buffer space that a read offers.
pub const READ_BYTES: usize = 16 * 1024;
/// The size above which an empty buffer is freed.
pub const KEEP_BYTES: usize = 64 * 1024;
/// A thread keeps an unused workspace if it has fewer than `KEPT` of them, or fewer than `KEPT_SMALL` if the workspace
/// is small.
const KEPT: usize = 16;
const KEPT_SMALL: usize = 128;
const SMALL_BYTES: usize = 8 * 1024;

/// The minimum size of a buffer that counts in [`spare_bytes`], so that a small request costs no atomic operation.
const LEAST_SPARE_BYTES: usize = 4 * 1024;

static SPARE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The bytes of buffers that all threads keep in unused workspaces, and of long replies that no socket has been offered
/// yet. No key is evicted for them.
pub fn spare_bytes() -> usize {
    SPARE_BYTES.load(Relaxed)
}

thread_local! {
    // This thread's pool of unused workspaces. They are boxed, so that only a pointer moves between it and the
    // connections.
    #[expect(clippy::vec_box)]
    static UNUSED: RefCell<Vec<Box<Workspace>>> = const { RefCell::new(Vec::new()) };
}

/// Input, parser and output of one connection.
#[derive(Debug, Default)]
pub struct Workspace {
    /// The input that has arrived and is not executed.
    pub input: Input,
    /// Requests that are parsed and not executed.
    pub pipeline: Pipeline,
    /// The output that is to be sent.
    pub replies: Replies,
    /// The timer for the next check whether the client still uses its room for input.
    pub rest: Option<Pin<Box<Sleep>>>,
    /// The workspace's share of [`spare_bytes`].
    pub spare: Option<Spare>,
    /// The number of the last flush that had begun when the last batch ended.
    pub last_flush: u64,
}

/// A number of bytes that count as spare memory until this value is dropped.
#[derive(Debug)]
pub struct Spare(usize);

impl Spare {
    /// Counts `bytes` as spare.
    pub fn new(bytes: usize) -> Spare {
        SPARE_BYTES.fetch_add(bytes, Relaxed);
        Spare(bytes)
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        SPARE_BYTES.fetch_sub(self.0, Relaxed);
    }
}

impl Workspace {
    /// Takes an empty workspace, a reused one if possible.
    pub fn take() -> Box<Workspace> {
        let mut workspace = UNUSED.with_borrow_mut(Vec::pop).unwrap_or_default();
        workspace.spare = None;
        workspace
    }

    /// Whether the connection can do without this workspace.
    pub fn is_idle(&self) -> bool {
        self.input.pending().is_empty()
            && !self.input.is_owned()
            && self.pipeline.is_empty()
            && self.replies.is_empty()
    }

    /// Returns the workspace to this thread's pool, for the next connection that needs one.
    pub fn give_back(mut self: Box<Self>) {
        debug_assert!(self.is_idle(), "what is left belongs to its connection");
        let bytes = self.input.capacity() + self.replies.capacity() + self.pipeline.memory_usage();
        self.spare = (bytes >= LEAST_SPARE_BYTES).then(|| Spare::new(bytes));
        UNUSED.with_borrow_mut(|unused| {
            if unused.len() < if bytes <= SMALL_BYTES { KEPT_SMALL } else { KEPT } {
                unused.push(self);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_buffers_are_spare_only_while_nobody_uses_them() {
        let spare = || UNUSED.with_borrow(|unused| unused[0].spare.as_ref().map_or(0, |spare| spare.0));
        Workspace::take().give_back();
        assert_eq!(spare(), 0);
        let mut workspace = Workspace::take();
        workspace.replies.pushes().expect("no hole").reserve_exact(30_000);
        workspace.give_back();
        assert!(spare() >= 30_000 && spare_bytes() >= spare());
        assert!(Workspace::take().spare.is_none());
    }
}
