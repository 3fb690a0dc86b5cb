//! `dump.rdb.older`: which snapshot the append-only file beside it makes needless.
//!
//! If the configuration does not have `appendonly yes`, a start has to choose between the two. The node's own snapshot lacks
//! the latest writes, while any other was put there to be loaded. Times cannot tell them apart, since `cp`, `mv` and `chown`
//! change them. So the note has the snapshot's length, checksum and creation time:
//!
//! ```text
//! 1204 9127734561209871 1766077200
//! ```
//!
//! It is empty while a save replaces the snapshot.

use std::fs;
use std::io;
use std::path::PathBuf;

use redoubt_engine::config::Config;
use redoubt_wire::replace::replace;
use redoubt_wire::{input, warning};

use super::restore::{creation_time, fingerprint};
use super::save::rdb_file;

/// What the note says about the snapshot that is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Snapshot {
    /// It is the one that the note names.
    Named,
    /// The node has ended during a save, so it is most likely the node's last one or the one before.
    Interrupted,
    Other,
}

pub(super) fn path(config: &Config) -> PathBuf {
    config.dir.join(format!("{}.older", config.dbfilename))
}

fn text(config: &Config) -> String {
    let (length, checksum) = fingerprint(config).unwrap_or_default();
    format!("{length} {checksum} {}\n", creation_time(&rdb_file(config)).unwrap_or_default())
}

/// Compares the snapshot with the note, if there is one.
pub(super) fn read(config: &Config) -> Option<Snapshot> {
    let noted = input::read_text(&path(config)).ok()?;
    Some(if noted == text(config) {
        Snapshot::Named
    } else if noted.ends_with('\n') {
        Snapshot::Other
    } else {
        Snapshot::Interrupted
    })
}

pub(super) fn is_named(config: &Config) -> bool {
    read(config) == Some(Snapshot::Named)
}

/// Notes that the snapshot is about to be replaced. Blocks.
///
/// # Errors
/// The note cannot be written, so the next start would take the new snapshot for a backup.
pub(super) fn begin_save(config: &Config) -> io::Result<()> {
    replace(&path(config), b"").map(drop)
}

/// Names the snapshot that is there. Blocks.
pub(super) fn write(config: &Config) {
    if !is_named(config)
        && let Err(error) = replace(&path(config), text(config).as_bytes())
    {
        warning!("Can't write {}: {error}", path(config).display());
        // Truncating needs no room.
        let _ = fs::write(path(config), "");
    }
}
