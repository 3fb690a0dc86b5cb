//! The conditions that WAIT and WAITAOF wait for.

use std::sync::atomic::Ordering;

use redoubt_wire::resp::reply::Reply;

use super::Engine;
use super::facts::FileMode;

/// The stage that a write must have reached on replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Done {
    /// The replica has applied the write (WAIT).
    Applied,
    /// The replica has the write in an append-only file on disk (WAITAOF).
    OnDisk,
}

/// A wait until replicas, and for WAITAOF this node, have reached an offset in the stream. The reply counts those that
/// have, once they are enough or at the timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// The replication offset to be acknowledged.
    pub offset: u64,
    /// The stage that replicas must acknowledge.
    pub done: Done,
    /// This node's own append-only file must have the offset on disk as well.
    pub local: bool,
    /// The number of replicas to wait for.
    pub replicas: usize,
    /// The timeout in ms; 0 waits for ever.
    pub timeout_ms: u64,
}

/// The nodes that have reached the awaited offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Have {
    /// This node's own append-only file has the offset on disk.
    pub local: bool,
    /// The number of replicas that have reached the offset.
    pub replicas: usize,
}

impl Wait {
    /// Counts the nodes that have reached the offset.
    pub fn have(&self, engine: &Engine) -> Have {
        let feed = &engine.replication.feed;
        match self.done {
            Done::Applied => Have { local: false, replicas: feed.count_acks(self.offset) },
            Done::OnDisk => {
                Have { local: engine.has_on_disk(self.offset), replicas: feed.count_fsynced(self.offset) }
            }
        }
    }

    /// Whether `have` satisfies the wait.
    pub fn is_met(&self, have: Have) -> bool {
        have.replicas >= self.replicas && (have.local || !self.local)
    }

    /// Writes the reply of WAIT or WAITAOF from `have`.
    pub fn answer(&self, have: Have, reply: &mut Reply) {
        if self.done == Done::OnDisk {
            reply.array(2);
            reply.integer(i64::from(have.local));
        }
        reply.integer(have.replicas as i64);
    }
}

impl Engine {
    /// Whether the append-only file has everything up to a replication offset on disk.
    pub(super) fn has_on_disk(&self, offset: u64) -> bool {
        let file = &self.figures.facts.persistence.file;
        file.mode == FileMode::On && file.figures.synced.load(Ordering::Acquire) >= self.position_of(offset)
    }
}
