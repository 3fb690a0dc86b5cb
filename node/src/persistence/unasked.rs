//! The append-only file of a node whose configuration says nothing on persistence.
//!
//! Nobody has asked for that file, so it must not keep a node from starting that Redis would start, nor hide a snapshot that
//! Redis would load. The node goes on saving snapshots too, which is all that Redis and earlier releases load with such a
//! configuration.

use std::fs::File;
use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;
use nix::unistd::{AccessFlags, access};
use redoubt_engine::config::Config;
use redoubt_persist::rdb::is_being_written;

use super::aside::is_newer;
use super::restore;
use super::save::rdb_file;

/// The room that a first append-only file needs besides its base.
const LEAST_ROOM_BYTES: u64 = 1 << 20;

/// The reason why a node cannot keep an append-only file in its folder.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("another node runs in its folder. Give each node a 'dir' of its own")]
    Shared,
    #[error("its folder is not writable. Correct the directive 'dir'")]
    ReadOnly,
    #[error("its disk lacks the room. Make room in 'dir'")]
    Full,
    #[error("{} is a file of Redis 6 that it has not been asked to load. Move it away, or set 'appendonly yes'", .0.display())]
    SingleFile(PathBuf),
}

/// Takes the node's folder for its append-only file, for as long as the process lives.
pub(super) fn claim_folder(config: &Config) -> Result<(), Obstacle> {
    let is_written = |path: PathBuf| File::open(path).is_ok_and(|file| is_being_written(&file));
    // A damaged manifest is reported when the file is loaded.
    let last =
        config.aof_folder().map(|folder| folder.manifest().parts().last().map(|part| folder.path_of(part)));
    let is_first = matches!(last, Ok(None));
    let folder = File::open(&config.dir).map_err(|_| Obstacle::ReadOnly)?;
    if last.ok().flatten().is_some_and(is_written) || is_being_written(&folder) {
        return Err(Obstacle::Shared);
    }
    access(&config.dir, AccessFlags::W_OK).map_err(|_| Obstacle::ReadOnly)?;
    let single_file = config.dir.join(&config.appendfilename);
    if is_first && single_file.exists() {
        return Err(Obstacle::SingleFile(single_file));
    }
    let needed = LEAST_ROOM_BYTES + rdb_file(config).metadata().map_or(0, |snapshot| snapshot.len());
    let has_room = statvfs(&config.dir)
        .is_ok_and(|disk| disk.blocks() == 0 || disk.blocks_available() * disk.fragment_size() >= needed);
    if is_first && !has_room {
        return Err(Obstacle::Full);
    }
    // The lock lasts while the folder is open.
    std::mem::forget(folder);
    Ok(())
}

/// Whether the snapshot has newer data than the append-only file, or was put there to be loaded.
pub(super) fn prefers_snapshot(config: &Config) -> bool {
    let (snapshot, folder) = (rdb_file(config), config.dir.join(&config.appenddirname));
    // A save gives the file's folder the time of its snapshot, which lacks the writes that came meanwhile.
    let modified = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
    let is_own = modified(&snapshot) == modified(&folder);
    restore::is_declared_for_snapshot(config) || (!is_own && is_newer(&snapshot, &folder).unwrap_or(false))
}
