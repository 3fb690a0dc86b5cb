//! The evidence of a start: the node's small files before the load, and the results of that load.

use crate::{CopyId, Terms};

/// The state of a file that a node writes for itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum File<T> {
    #[default]
    Absent,
    Sound(T),
    Damaged,
}

/// Everything that a node knows before it loads its data. The default is a first start with an empty folder.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    pub directives: Directives,
    /// The kind of the files that the node is about to load.
    pub data: Data,
    /// A person has declared these files a restore.
    pub is_restore: bool,
    /// The directives, the state file or `nodes.conf` name no master.
    pub is_master: bool,
    /// `dump.rdb.lineage` exists, and `master-rejoin-guard` heeds it.
    pub has_lineage: bool,
    /// `dump.rdb.insync`.
    pub memory: File<Memory>,
    /// The mark in `runtime-dir`, if it tells a place.
    pub mark: Option<Proof>,
    /// The host has booted since the append-only file was last open.
    pub has_rebooted: bool,
    pub planted: redoubt_planted::Planted<crate::Mistake>,
}

/// The directives that bear on a start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Directives {
    /// `target-sync-replicas` is above 0.
    pub asks_for_set: bool,
    /// `target-sync-replicas auto`.
    pub is_automatic: bool,
    /// `aof-load-truncated`.
    pub cuts_torn_end: bool,
    /// The node is a cache: it writes no data files, and deletes those that it gets from a master.
    pub keeps_nothing: bool,
}

/// The kind of a node's data files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Data {
    #[default]
    None,
    Snapshot,
    AppendOnly,
}

/// The contents of a sound `dump.rdb.insync`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The newest terms of the in-sync set that the node knew.
    pub terms: Terms,
    pub claim: Option<Claimed>,
    pub notes: Option<Notes>,
}

/// A claim: the statement that a data file has all that a copy has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claimed {
    pub copy: CopyId,
    /// The claim is about an append-only file that was still growing, so it names no length.
    pub is_open_ended: bool,
    /// The files that the node is about to load are of the claimed kind, length and checksum.
    pub fits: bool,
}

/// The notes about an append-only file. They may be a moment older than the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notes {
    /// The copy that wrote the file.
    pub copy: CopyId,
    /// The histories in which the file can end.
    pub histories: Vec<u64>,
    /// The histories that came before those, each with the offset at which it was left. An idle file may end in one.
    pub formers: Vec<Place>,
    /// The file has taken every change.
    pub is_sound: bool,
    /// The file was on disk up to this offset, at least.
    pub synced_offset: u64,
}

/// A mark's proof about the append-only file, which holds for as long as the host does not boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The copy that the mark spoke for. Without one, it may be another file that was written.
    pub copy: Option<CopyId>,
    /// The place up to which the file was written before the last acknowledgement.
    pub written: Place,
}

/// A place in a history of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// A number that stands for the replication id.
    pub history: u64,
    pub offset: u64,
}

/// The results of the load. The default is a load of nothing.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    /// The place at which the loaded data end, if the files tell one.
    pub end: Option<Place>,
    /// The histories that the append-only file passes through.
    pub histories: Vec<u64>,
    /// The damage before which the load has stopped.
    pub fault: Option<Fault>,
    /// The increments of the append-only file have no bytes.
    pub has_no_commands: bool,
    /// Commands have failed that did not when they were written.
    pub has_failed_commands: bool,
    /// The load has cut a torn end off a file whose length is claimed.
    pub has_changed_length: bool,
}

/// The look of damage to a data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Sectors of the last increment read as zeros, as they may after a power cut.
    Hole,
    /// A wrong checksum, a missing part, or anything else that no power cut explains.
    Other,
}

impl Evidence {
    /// The terms that the node starts with.
    pub fn terms(&self) -> Terms {
        self.memory().map(|memory| memory.terms).unwrap_or_default()
    }

    pub(super) fn knows_set(&self) -> bool {
        self.terms().settings.is_on()
    }

    pub(super) fn claim(&self) -> Option<Claimed> {
        self.memory()?.claim
    }

    pub(super) fn notes(&self) -> Option<&Notes> {
        self.memory()?.notes.as_ref()
    }

    fn memory(&self) -> Option<&Memory> {
        if let File::Sound(memory) = &self.memory { Some(memory) } else { None }
    }
}

impl Place {
    /// Whether data that end here have all that came before `other`.
    pub(super) fn reaches(self, other: Place) -> bool {
        self.history == other.history && self.offset >= other.offset
    }
}
