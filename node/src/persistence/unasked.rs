//! The append-only file of a node whose configuration says nothing on persistence.
//!
//! Nobody has asked for that file, so it must not keep a node from starting that Redis would start, nor hide a snapshot that
//! Redis would load. The node goes on saving snapshots too, which is all that Redis and earlier releases load with such a
//! configuration.

use std::fs::File;
use std::path::PathBuf;

use nix::sys::statvfs::statvfs;
use nix::unistd::{AccessFlags, access};
use redoubt_engine::config::Config;
use redoubt_persist::rdb::is_being_written;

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
    // A damaged manifest is reported when the file is loaded.
    let is_first = config.aof_folder().is_ok_and(|folder| folder.manifest().is_empty());
    let folder = File::open(&config.dir).map_err(|_| Obstacle::ReadOnly)?;
    if is_file_in_use(config) || is_being_written(&folder) {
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

/// Whether a node that runs is writing the append-only file.
pub(super) fn is_file_in_use(config: &Config) -> bool {
    let Ok(folder) = config.aof_folder() else { return false };
    let last = folder.manifest().parts().last().map(|part| folder.path_of(part));
    last.is_some_and(|path| File::open(path).is_ok_and(|file| is_being_written(&file)))
}
