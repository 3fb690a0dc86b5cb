//! Trimming: removes the front of a stream, whole nodes at once; or entry by entry, where consumer groups count.

use super::{Log, Stream, StreamId};
use crate::rope::Leaf;

/// The entries that a trim keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimTo {
    /// Keep the given number of the newest entries.
    Len(u64),
    /// Keep the entries from the given ID on.
    Id(StreamId),
}

/// The parameters of a trim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// The entries that the trim keeps.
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
        // Round the number of entries to remove down to the start of a node.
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

impl Stream {
    /// Whether some group has not read the entry yet, or has not acknowledged it.
    pub fn is_referenced(&self, id: StreamId) -> bool {
        self.groups().iter().any(|group| group.last_id < id || group.pending().get(id).is_some())
    }

    /// The entries that a trim removes when it goes entry by entry, in order. With `spares_referenced` it passes over
    /// those that a group still needs.
    ///
    /// The rules are those of Redis 8.8, since its replicas have to repeat its trims: `~` counts only for the limit, and
    /// the trim ends in the first node that it may not remove as a whole.
    pub fn trimmable(&self, trim: &Trim, spares_referenced: bool) -> Vec<StreamId> {
        let last_ids = self.groups().iter().map(|group| group.last_id);
        let read_by_all = if spares_referenced { last_ids.min() } else { None };
        let mut ids = Vec::new();
        for node in self.log.nodes().take_while(|node| read_by_all.is_none_or(|last| node.id() <= last)) {
            let (taken, entries) = (ids.len(), node.weight());
            if trim.limit.is_some_and(|limit| (taken + entries) as u64 > limit) {
                break;
            }
            for entry in node.walk().filter(|entry| !entry.deleted) {
                let is_done = match trim.to {
                    TrimTo::Len(kept) => (self.len() - ids.len()) as u64 <= kept,
                    TrimTo::Id(least) => entry.id >= least,
                };
                if is_done {
                    return ids;
                }
                if !(spares_referenced && self.is_referenced(entry.id)) {
                    ids.push(entry.id);
                }
            }
            if matches!(trim.to, TrimTo::Len(kept) if ((self.len() - taken - entries) as u64) < kept) {
                break;
            }
        }
        ids
    }
}
