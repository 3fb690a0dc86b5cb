//! The fate of replies that carry removed data, and that were still waiting at an [`Output::Void`](super::Output::Void)
//! (rule 12).
//!
//! Such a reply may be the only copy of a job. If it became an error although its pop is kept, the job would be gone. If it
//! were sent although its pop is lost, the job would run twice. So it waits until some node says which of the two is true.
//!
//! ```text
//! the reply's history   ────────a────────b───●────c───►
//!                                     shared  ╲
//! a node's history                             ───────────►
//!
//! the node vouches up to a         a is sent; b and c wait
//! it vouches beyond the fork       a and b are sent; c is lost, since a set holds other bytes in its place
//! ```

use super::Member;
use crate::Ms;
use crate::mistakes::Mistake;

/// How long a reply that carries removed data waits for its fate after the master has lost its set.
pub const LONGEST_DOUBT_MS: Ms = 30_000;

/// The writes of a history that are known to be kept or lost, judged by the offset that one node vouches for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fate {
    /// The writes up to this offset are kept.
    pub kept: u64,
    /// All later writes are lost.
    pub is_final: bool,
}

impl Fate {
    /// Whether the write that ends at `offset` is kept; `None` while that is unknown.
    pub fn of(self, offset: u64) -> Option<bool> {
        let is_kept = offset <= self.kept;
        (is_kept || self.is_final).then_some(is_kept)
    }
}

impl Member {
    /// The offset up to which this node's own history is known to be safe: a master's set has acknowledged it, and had
    /// `min-sync-replicas` replicas.
    pub fn vouched(&self) -> u64 {
        self.vouched
    }

    /// Names the offset beyond which the node vouches for nothing until its file has come further: the end of what that
    /// has committed, or the start of an epoch that its disk lacks.
    pub fn set_awaited_sync(&mut self, synced: Option<u64>) {
        self.awaited_sync = synced;
    }

    /// Judges a history by the word of a node, which may be this one. That node has the history up to `shared`, and
    /// vouches for its own up to `vouched`.
    pub fn fate(&self, shared: u64, vouched: u64) -> Fate {
        let kept = if self.planted.is(Mistake::OverlooksFork) { vouched } else { vouched.min(shared) };
        Fate { kept, is_final: vouched > shared }
    }
}
