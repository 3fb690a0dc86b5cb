//! The room that a backup leaves on a disk which also holds the data of nodes. A node whose disk is full refuses writes.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use indicatif::HumanBytes;
use nix::sys::statvfs::statvfs;

use crate::deployment::Deployment;
use crate::{Result, error};

/// The append-only file grows to twice the data before it is rewritten, and the rewrite or a snapshot needs them once more.
const COPIES: u64 = 3;
/// The least room for a node's growth. An append-only file of less than half of this is never rewritten.
const LEAST_GROWTH_BYTES: u64 = 128 << 20;

/// A folder for backups, and the space that has to stay free there.
pub struct Room {
    folder: PathBuf,
    reserved_bytes: u64,
}

impl Room {
    /// Reserves space for each node whose `dir` is on the disk of `folder`, which may not exist yet.
    pub fn beside(deployment: &Deployment, folder: &Path) -> Room {
        let whole = std::path::absolute(folder).unwrap_or_default();
        let folder = whole.ancestors().find(|it| it.exists()).unwrap_or(folder).to_owned();
        let disk_bytes = statvfs(&folder).map_or(0, |it| it.blocks() * it.fragment_size());
        // The nodes of several hosts may have the same `dir`, and only one of them is here.
        let mut needs = BTreeMap::<_, u64>::new();
        for node in &deployment.nodes {
            let dir = node.setting("dir");
            if share_a_disk(Path::new(dir), &folder) {
                let growth = node.number("maxmemory").min(disk_bytes / 10).max(LEAST_GROWTH_BYTES);
                let need = needs.entry((dir, node.member.address.port)).or_default();
                let (data, file) =
                    (node.member.info.used_memory.unwrap_or(0), node.member.info.aof_current_size);
                // The append-only file has a part of its room already.
                *need = (*need).max(COPIES * data - file.min(2 * data) + growth);
            }
        }
        Room { folder, reserved_bytes: needs.values().sum() }
    }

    /// The space that is missing for this many further bytes beside the nodes' room. A disk that does not tell has room.
    pub fn lacks(&self, bytes: u64) -> u64 {
        free_bytes(&self.folder).map_or(0, |free| (self.reserved_bytes + bytes).saturating_sub(free))
    }

    /// Fails if the backup has reached the room of the nodes.
    pub(super) fn demand(&self) -> Result {
        if self.lacks(0) == 0 {
            return Ok(());
        }
        Err(error!(
            "The backup would leave less than {} free on the disk of {}, which nodes need for their data. Choose a folder \
             on another disk, or make room.",
            HumanBytes(self.reserved_bytes),
            self.folder.display()
        ))
    }
}

/// Whether this machine has both folders, and on the same file system.
pub fn share_a_disk(one: &Path, other: &Path) -> bool {
    matches!((one.metadata(), other.metadata()), (Ok(one), Ok(other)) if one.dev() == other.dev())
}

/// The space that this user can still fill on the disk of a folder, unless that tells no size.
pub fn free_bytes(folder: &Path) -> Option<u64> {
    let disk = statvfs(folder).ok()?;
    (disk.blocks() > 0).then(|| disk.blocks_available() * disk.fragment_size())
}
