//! The node's files: saving, loading, the append-only file, restores, healing, rereading, and the data that are set aside.
//!
//! The formats are in `redoubt-persist`. This module decides when files are read and written, and on which thread.

pub mod aof;
pub mod aside;
pub mod damage;
pub mod healing;
pub mod leftovers;
pub mod load;
pub mod newest;
mod older;
pub(crate) mod reload;
pub(crate) mod reread;
pub mod restore;
pub mod save;
pub mod snapshot_point;
mod unasked;

use std::fs::File;
use std::io;
use std::path::Path;

/// Syncs the folder that contains `path`.
pub(crate) fn sync_beside(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}
