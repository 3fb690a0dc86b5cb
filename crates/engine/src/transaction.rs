//! MULTI, EXEC, DISCARD and WATCH: a session's queue and its watched keys.
//!
//! Queued commands are copied out of the read buffer, each into one allocation. The watchers of a key are found through
//! the key index (`key_index.rs`).

use std::sync::Arc;

use smallvec::SmallVec;

use super::commands::Command;
use super::key_index::KEY_OVERHEAD;

/// A command that waits: for EXEC, or for a key.
#[derive(Debug)]
pub struct Queued {
    /// The queued command's row in the command table.
    pub command: &'static Command,
    bytes: Box<[u8]>,
    ends: SmallVec<u32, 6>,
}

impl Queued {
    /// Copies a command out of the read buffer.
    pub fn new(command: &'static Command, args: &[&[u8]]) -> Self {
        let mut bytes = Vec::with_capacity(args.iter().map(|a| a.len()).sum());
        let mut ends = SmallVec::with_capacity(args.len());
        for arg in args {
            bytes.extend_from_slice(arg);
            ends.push(bytes.len() as u32);
        }
        Queued { command, bytes: bytes.into_boxed_slice(), ends }
    }

    /// The arguments, the command's name first.
    pub fn args(&self) -> SmallVec<&[u8], 8> {
        let mut start = 0;
        self.ends
            .iter()
            .map(|&end| {
                let arg = &self.bytes[start..end as usize];
                start = end as usize;
                arg
            })
            .collect()
    }

    /// The memory of the queued command, in bytes.
    pub fn memory(&self) -> usize {
        self.bytes.len() + 4 * self.ends.len() + size_of::<Self>()
    }
}

/// A session's transaction.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The session is between MULTI and EXEC.
    pub open: bool,
    /// A command was refused while queueing: EXEC will be refused.
    pub aborted: bool,
    /// A watched key changed: EXEC will answer null.
    pub dirty: bool,
    /// The commands that EXEC will run.
    pub queue: Vec<Queued>,
    /// The keys of WATCH, with whether each was alive when it was watched.
    pub watched: Vec<WatchedKey>,
    /// The memory of `queue` in bytes; stale while the queue is empty.
    queued_bytes: usize,
    /// The memory of `watched` in bytes; stale while no key is watched.
    watched_bytes: usize,
}

impl Transaction {
    /// Queues a command.
    pub fn push(&mut self, queued: Queued) {
        self.queued_bytes = self.memory() + queued.memory();
        self.queue.push(queued);
    }

    /// Records a key that the client watches.
    pub fn watch(&mut self, watched: WatchedKey) {
        self.watched_bytes = self.watched_memory() + KEY_OVERHEAD + watched.key.len();
        self.watched.push(watched);
    }

    /// The memory of the watched keys, in the transaction and in the key index, in bytes.
    #[inline]
    pub fn watched_memory(&self) -> usize {
        if self.watched.is_empty() { 0 } else { self.watched_bytes }
    }

    /// The memory of the queued commands, in bytes.
    pub fn memory(&self) -> usize {
        if self.queue.is_empty() { 0 } else { self.queued_bytes }
    }
}

/// One key of a session's WATCH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedKey {
    /// The key's database.
    pub db: usize,
    /// The key's name.
    pub key: Arc<[u8]>,
    /// The key existed and had not expired when watched: only then is its expiry a change.
    pub was_alive: bool,
}
