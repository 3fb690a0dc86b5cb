//! What WAIT and WAITAOF wait for.

use std::sync::atomic::Ordering;

use redoubt_wire::resp::reply::Reply;

use super::Engine;
use super::facts::FileMode;

/// What replicas are to have done with a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Done {
    /// Applied it (WAIT).
    Applied,
    /// Put it in an append-only file on disk (WAITAOF).
    OnDisk,
}

/// Replicas, and for WAITAOF this node, are to have a place in the stream. The reply tells who has it, once they are enough or
/// the time is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// The replication offset to be acknowledged.
    pub offset: u64,
    /// What is acknowledged.
    pub done: Done,
    /// This node's own append-only file is to have it on disk as well.
    pub local: bool,
    /// How many replicas.
    pub replicas: usize,
    /// In ms; 0 waits for ever.
    pub timeout_ms: u64,
}

/// Who has the place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Have {
    /// This node's own append-only file, on disk.
    pub local: bool,
    /// So many replicas.
    pub replicas: usize,
}

impl Wait {
    /// Who has it.
    pub fn have(&self, engine: &Engine) -> Have {
        let feed = &engine.replication.feed;
        match self.done {
            Done::Applied => Have { local: false, replicas: feed.count_acks(self.offset) },
            Done::OnDisk => {
                Have { local: engine.has_on_disk(self.offset), replicas: feed.count_fsynced(self.offset) }
            }
        }
    }

    /// Whether that is enough.
    pub fn is_met(&self, have: Have) -> bool {
        have.replicas >= self.replicas && (have.local || !self.local)
    }

    /// Replies who has it.
    pub fn answer(&self, have: Have, reply: &mut Reply) {
        if self.done == Done::OnDisk {
            reply.array(2);
            reply.integer(i64::from(have.local));
        }
        reply.integer(have.replicas as i64);
    }
}

impl Engine {
    /// Whether the append-only file has all up to a replication offset on disk.
    pub(super) fn has_on_disk(&self, offset: u64) -> bool {
        let file = &self.figures.facts.persistence.file;
        let feed = &self.replication.feed;
        // On a master the two numbers grow alike. What was written before the stream began is in the file's base.
        let position = feed.stream().end() as i64 + offset as i64 - feed.lineage().offset() as i64;
        file.mode == FileMode::On && file.figures.synced.load(Ordering::Acquire) as i64 >= position
    }
}
