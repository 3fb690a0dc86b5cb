//! Where in the stream each key has changed last, so that a read waits for the in-sync set and for the append-only
//! file only as far as its own keys.
//!
//! A fixed table, indexed by a hash of the key, holds the offset after the key's last change. Keys that share an entry
//! only make a read wait needlessly. A change that names no key, such as FLUSHALL, SWAPDB or a slot that moves, raises a
//! *floor* for all keys. The idea is MemoryDB's.
//!
//! Only *plain reads* qualify: commands that read nothing but the keys that they name. The replies of a batch with any
//! other command about keys wait for the whole stream.

use xxhash_rust::xxh3::xxh3_64;

use crate::Engine;
use crate::commands::Command;
use crate::commands::spec::{CommandSpec, Flags};
use crate::execute::is_plain;

/// The number of entries. With a thousand writes on their way to a replica, one read in sixteen waits needlessly.
const ENTRIES: usize = 16 * 1024;
/// The offset of a change whose unit is not in the stream yet.
const PENDING: u64 = u64::MAX;

/// The copies that have to hold a change before a reply may tell of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Awaits {
    /// The in-sync set.
    pub set: bool,
    /// The node's own append-only file.
    pub file: bool,
}

impl Awaits {
    /// Whether a reply waits for any of them.
    pub fn any(self) -> bool {
        self.set || self.file
    }
}

/// The recent changes of a master whose replies wait for an in-sync set or a file. Any other node notes none.
#[derive(Debug, Default)]
pub struct Changes {
    /// The offsets; empty while no changes are noted.
    table: Vec<u64>,
    /// The entries that are [`PENDING`].
    pending: Vec<usize>,
    floor: u64,
    /// The offset after the last change of any key.
    last: u64,
    /// The running command has made a change without naming its key.
    is_unnamed: bool,
    /// The last change of the keys that this batch has read; `None` before its first command.
    seen: Option<u64>,
}

/// Whether a command reads only the keys that it names. SORT_RO also reads those of its patterns.
pub(crate) fn is_plain_read(spec: &CommandSpec) -> bool {
    is_plain(spec) && !spec.flags.has(Flags::WRITE) && spec.name != "sort_ro"
}

/// Whether a command's reply may reveal anything about keys, or the scripts that are stored with them.
pub(crate) fn may_reveal_keys(command: &Command) -> bool {
    command.has(Flags::WRITE)
        || command.has(Flags::READONLY)
        || command.runs_script()
        || matches!(
            &*command.full_name,
            "function|list"
                | "function|dump"
                | "script|load"
                | "script|flush"
                | "cluster|getkeysinslot"
                | "cluster|countkeysinslot"
        )
}

fn entry_of(key: &[u8]) -> usize {
    xxh3_64(key) as usize % ENTRIES
}

impl Changes {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        !self.table.is_empty()
    }

    /// Notes that `key` has changed, in any database.
    pub(crate) fn note(&mut self, key: &[u8]) {
        let entry = entry_of(key);
        if std::mem::replace(&mut self.table[entry], PENDING) != PENDING {
            self.pending.push(entry);
        }
    }

    /// Notes a change of the running command's keys, or of all keys if it has none.
    pub(crate) fn note_unnamed(&mut self) {
        self.is_unnamed = true;
    }

    /// Makes the replies of this batch wait for the whole stream.
    pub fn see_all(&mut self) {
        self.seen = Some(PENDING);
    }

    /// The last change that the replies of the finished batch tell of, unless they may tell of any.
    #[inline]
    pub fn take_seen(&mut self) -> Option<u64> {
        self.seen.take().filter(|offset| *offset != PENDING).map(|offset| offset.max(self.floor))
    }

    /// Dates the pending changes, now that the stream has them and ends at `offset`.
    pub(crate) fn settle(&mut self, offset: u64, is_wanted: bool) {
        if is_wanted != self.is_on() {
            let table = if is_wanted { vec![0; ENTRIES] } else { Vec::new() };
            *self = Changes { table, floor: offset, last: offset, seen: self.seen, ..Changes::default() };
        }
        if self.is_unnamed || self.floor == PENDING || !self.pending.is_empty() {
            self.last = offset;
        }
        self.pending.drain(..).for_each(|entry| self.table[entry] = offset);
        if std::mem::take(&mut self.is_unnamed) || self.floor == PENDING {
            self.floor = offset;
        }
    }
}

impl Engine {
    /// Notes what a command has read or changed, after its handler has run.
    #[inline(never)]
    pub(crate) fn note_command(&mut self, command: &Command, args: &[&[u8]]) {
        let changes = &mut self.changes;
        let keys = || command.spec.keys_of(args).filter(|keys| !keys.is_empty());
        if std::mem::take(&mut changes.is_unnamed) {
            match keys() {
                Some(keys) => keys.iter().for_each(|key| changes.note(args[key.position])),
                None => changes.floor = PENDING,
            }
        }
        if !command.is_about_keys && command.spec.name != "exec" {
            return;
        }
        if !command.is_plain_read || changes.seen == Some(PENDING) || self.effects.has_unnamed {
            return changes.see_all();
        }
        let offsets = keys().into_iter().flatten().map(|key| changes.table[entry_of(args[key.position])]);
        changes.seen = changes.seen.max(Some(offsets.max().unwrap_or(PENDING)));
    }

    /// Whether replies about keys wait for the append-only file. Those of a read-only replica promise nothing.
    #[inline]
    pub(crate) fn replies_await_file(&self) -> bool {
        self.replication.feed.is_filed() && (self.is_master() || !self.settings.config.replica_read_only)
    }

    /// The replication offset after the last change of the data. That of a writable replica's own writes is not known.
    pub fn last_change(&self) -> u64 {
        let lineage = self.replication.feed.lineage();
        if self.changes.is_on() { self.changes.last.max(lineage.changed_at()) } else { lineage.offset() }
    }

    /// A position in the stream that has all up to the replication `offset`. Positions and offsets grow alike, except for
    /// bytes that only the file gets, which make the position later than it needs to be.
    pub fn position_of(&self, offset: u64) -> u64 {
        let feed = &self.replication.feed;
        feed.stream().end().saturating_sub(feed.lineage().offset().saturating_sub(offset))
    }

    /// Brings the table of changes up to date with the stream.
    #[inline]
    pub(crate) fn settle_changes(&mut self) {
        let feed = &self.replication.feed;
        let is_wanted = feed.insync.replies_wait() || (feed.is_filed() && self.is_master());
        if is_wanted || self.changes.is_on() {
            self.changes.is_unnamed |= std::mem::take(&mut self.effects.has_unnamed);
            self.changes.settle(self.effects.offset(), is_wanted);
        }
    }
}

#[cfg(test)]
mod tests;
