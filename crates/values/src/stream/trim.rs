//! Trimming: removes the front of a stream, whole nodes at once.

use super::{Log, StreamId};

/// The entries that a trim keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimTo {
    /// Keep this many of the last entries.
    Len(u64),
    /// Keep the entries from this ID on.
    Id(StreamId),
}

/// The parameters of a trim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// The entries to keep.
    pub to: TrimTo,
    /// Remove only whole nodes (`~`).
    pub whole_nodes: bool,
    /// The maximum number of entries to remove, in whole nodes.
    pub limit: Option<u64>,
}

impl Log {
    /// Removes entries from the front. Returns how many, and the removed nodes: dropping those may take longer than
    /// removing them did.
    pub fn trim(&mut self, trim: &Trim) -> (usize, Log) {
        let len = self.len();
        let excess = match trim.to {
            TrimTo::Len(kept) => len.saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX)),
            TrimTo::Id(id) => self.nodes.partition(|node| node.last_id() < id),
        };
        let limit = trim.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
        // Round down to the start of a node.
        let whole = match self.nodes.locate(excess.min(limit)) {
            Some((_, inner)) => excess.min(limit) - inner,
            None => len,
        };
        let mut removed = Log::default();
        if whole > 0 {
            let rest = self.nodes.split_off(whole);
            removed.nodes = std::mem::replace(&mut self.nodes, rest);
        }
        let mut count = whole;
        if !trim.whole_nodes {
            let some = match trim.to {
                TrimTo::Len(_) => excess - whole,
                TrimTo::Id(_) => usize::MAX,
            };
            let behind = |id| matches!(trim.to, TrimTo::Id(least) if id >= least);
            if some > 0 {
                count +=
                    self.nodes.update(0, |node, _| node.delete_first(some, |id| !behind(id))).unwrap_or(0);
            }
        }
        (count, removed)
    }
}
