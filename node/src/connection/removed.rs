//! Replies that carry removed data (`crates/engine/src/removal.rs`): they outlast the master's term, a fault of its disk, and
//! the order to close.
//!
//! ```text
//! worker     BRPOP jobs 1            the job leaves the list, and the reply waits for the in-sync set
//!            … 2 s later             the term ends. Other replies fail, and this one is prolonged (`Replies::lift`)
//! Sentinel   REPLICAOF, CLIENT KILL  the connection takes no more commands, but stays open
//! successor  vouched=4711            its set holds the pop, so the worker gets its job; then the connection closes
//! ```

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use redoubt_insync::LONGEST_DOUBT_MS;
use tokio::time::timeout;

use super::{AHEAD_BYTES, Connection, Event, Socket};
use crate::buffers::hold::Hold;
use crate::buffers::replies::Replies;
use crate::buffers::workspace::{READ_BYTES, Workspace};

/// The longest wait of a closing connection. The set takes seconds to fail, and a disk that hangs never says so.
const LONGEST_WAIT: Duration = Duration::from_millis(LONGEST_DOUBT_MS + 5000);

/// A command of a batch that has removed data.
pub(super) struct Removal {
    /// The offset in the stream at which the command's effects end.
    pub end: u64,
    /// The position at which its reply ends.
    pub reply_end: usize,
    /// The number of the batch's replies up to there.
    pub answered: usize,
}

/// Holds back the `answered` replies of a batch, which begin at `first`. Each removal ends a barrier of its own, since a
/// successor may have only a part of the batch.
#[inline]
pub(super) fn bar_batch(
    replies: &mut Replies,
    first: usize,
    answered: usize,
    removals: &[Removal],
    hold: Option<Hold>,
) {
    let (mut from, mut barred) = (first, 0);
    let mut bar = |hold, from, count| {
        if count > 0 {
            replies.bar(from, hold, count);
        }
    };
    for removal in removals {
        bar(hold.as_ref().map(|hold| hold.for_removal(removal.end)), from, removal.answered - barred);
        (from, barred) = (removal.reply_end, removal.answered);
    }
    bar(hold, from, answered - barred);
}

impl<S: Socket> Connection<S> {
    /// Whether the connection's commands have to wait for the fate of its replies.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.replies.is_in_doubt())
    }

    /// Whether the unsent output may carry removed data.
    pub(super) fn owes_removal(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.replies.owes_removal())
    }

    /// Keeps a connection that is about to close open while it owes removed data and a barrier holds its output back, unless
    /// its client leaves. Returns whether it owed such data.
    pub(super) async fn wait_for_removed_data(&mut self) -> bool {
        if !self.owes_removal() && !self.outbox.has_removal() {
            return false;
        }
        // A further job would leave its list for a client that may be gone.
        self.client.shared.visit().engine.abandon_wait(self.client.id);
        let replies = &mut self.work.get_or_insert_with(Workspace::take).replies;
        let from = replies.position();
        if self.outbox.has_removal() && replies.pushes().is_some_and(|into| self.outbox.take(into)) {
            self.outbox.bar(replies, from, 1);
            self.client.shared.flush_replicas();
        }
        let is_decided = poll_fn(|cx| {
            self.poll_barriers(cx);
            let _ = self.poll_write(cx);
            while let Poll::Ready(Event::Read) = self.poll_read(cx, READ_BYTES, AHEAD_BYTES) {}
            // A client that has only ended its input gets the replies that come in time, as always.
            let has_left = self.input_ended && self.is_in_doubt();
            let is_barred = self.work.as_ref().is_some_and(|work| work.replies.is_barred());
            if has_left || !is_barred { Poll::Ready(!has_left) } else { Poll::Pending }
        });
        if timeout(LONGEST_WAIT, is_decided).await != Ok(true) {
            self.output_ended = true;
            self.work.iter_mut().for_each(|work| work.replies.discard());
        }
        true
    }
}
