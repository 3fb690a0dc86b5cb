//! Files in the folder that are named as parts of the append-only file, and that its manifest does not name.
//!
//! They are one of two things. A rewrite that was cut short leaves files that never came into force, and it has *announced* them: the
//! next manifest lies there under its temporary name. Or the manifest was lost, cut short or taken from another time, and they hold data
//! that a node would start without.

use std::ffi::{OsStr, OsString};

use super::manifest::Manifest;

/// The kind of an AOF part, judged by its file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A base file with this sequence number.
    Base(u64),
    /// An increment file with this sequence number.
    Increment(u64),
}

impl Kind {
    /// Parses a file name that Redoubt or Redis would derive from `stem`.
    pub fn of(stem: &str, name: &OsStr) -> Option<Kind> {
        let rest = name.to_str()?.strip_prefix(stem)?;
        if rest.is_empty() {
            // A name without a suffix is the single AOF file of Redis before version 7.
            return Some(Kind::Base(1));
        }
        let (number, ending) = rest.strip_prefix('.')?.split_once('.')?;
        let number = number.parse::<u32>().ok().filter(|number| *number > 0)?.into();
        match ending {
            "base.rdb" | "base.aof" => Some(Kind::Base(number)),
            "incr.aof" => Some(Kind::Increment(number)),
            _ => None,
        }
    }
}

/// A regular, non-empty file that is named like an AOF part, but that the manifest does not list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stray {
    /// The kind of file, judged by its name.
    pub kind: Kind,
    /// The file's name within the folder.
    pub name: OsString,
    /// The file is listed in a manifest that has not come into force.
    pub is_announced: bool,
}

/// The names of the unlisted files without which the dataset of `manifest` may be incomplete.
pub fn missed(manifest: &Manifest, strays: &[Stray]) -> Vec<String> {
    let base = manifest.base().map(|base| base.seq);
    let first = manifest.increments().first().map_or(0, |increment| increment.seq);
    // A backup that is updated and never pruned has the files of earlier rewrites as well.
    let has_earlier = strays.iter().any(|stray| matches!(stray.kind, Kind::Base(seq) if Some(seq) < base));
    let is_missed = |stray: &&Stray| match stray.kind {
        _ if stray.is_announced => false,
        Kind::Base(_) => base.is_none(),
        Kind::Increment(seq) => seq >= first || !has_earlier,
    };
    strays.iter().filter(is_missed).map(|stray| stray.name.to_string_lossy().into_owned()).collect()
}
