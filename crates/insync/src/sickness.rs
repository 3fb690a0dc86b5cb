//! Why a node cannot do its job. INFO, the bus, the in-sync set and `redoubtctl` all read this one fact.

use std::fmt;

/// The reason why a node that still runs should hand its work to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    /// A write or a sync has not ended within its deadline.
    DiskHangs,
    /// The disk refuses writes or syncs, as when it is full or read-only.
    DiskFails,
    /// A worker thread makes no progress.
    WorkersStuck,
    /// A reason that a later version has added.
    Unknown,
}

impl Sickness {
    /// The value of `sickness` in INFO.
    pub fn word(self) -> &'static str {
        match self {
            Sickness::DiskHangs => "disk-hangs",
            Sickness::DiskFails => "disk-fails",
            Sickness::WorkersStuck => "workers-stuck",
            Sickness::Unknown => "unknown",
        }
    }

    /// Reads the output of [`Sickness::word`].
    pub fn parse(word: &str) -> Sickness {
        let known = [Sickness::DiskHangs, Sickness::DiskFails, Sickness::WorkersStuck];
        known.into_iter().find(|sickness| sickness.word() == word).unwrap_or(Sickness::Unknown)
    }
}

/// A clause about the node, such as "its disk hangs".
impl fmt::Display for Sickness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Sickness::DiskHangs => "its disk hangs",
            Sickness::DiskFails => "its disk takes no writes",
            Sickness::WorkersStuck => "its workers make no progress",
            Sickness::Unknown => "it reports a sickness that this version does not know",
        })
    }
}
