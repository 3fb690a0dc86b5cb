//! The files that a node finds in its folder when it is started.

use redoubt_replication::lineage::ReplId;
use redoubt_simnode::{Damage, Disk, Point};

use super::world::World;

/// The contents of a node's folder at its next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Folder {
    /// The files as the node has left them.
    #[default]
    Whole,
    /// The same without the writes that had not been synced.
    PowerCut,
    /// The same, and the disk has lost so many further writes without a sign.
    Lying(usize),
    /// An append-only file whose checksums prove only a part of it.
    Damaged,
    /// An old snapshot.
    Older,
    /// An old snapshot that an operator has declared a restore.
    Restore,
    /// No data, but the node's small files: a damaged append-only file was moved away.
    Moved,
    /// Only the node's configuration.
    Empty,
    /// The node's own configuration, and the data of the given node.
    FilesOf(usize),
    /// The configuration and the data of the given node, which makes this one a clone.
    CloneOf(usize),
    /// The configuration and the data of another deployment's master, which has taken over the node's address.
    Stranger,
}

impl World {
    /// Changes the files of a node that does not run.
    pub fn fill_folder(&mut self, n: usize, folder: Folder) {
        if let Folder::PowerCut | Folder::Lying(_) = folder {
            self.cut_power(n);
        }
        if let Folder::FilesOf(other) | Folder::CloneOf(other) = folder {
            self.nodes[n].disk = self.nodes[other].disk.clone();
        }
        let node = &mut self.nodes[n];
        let disk = &mut node.disk;
        match folder {
            Folder::Whole | Folder::PowerCut | Folder::FilesOf(_) => {}
            Folder::Lying(lost) => disk.suffer(Damage::Silent(disk.point_before_end(lost))),
            Folder::Damaged => disk.suffer(Damage::Checksum(disk.halfway())),
            Folder::Older => disk.suffer(Damage::Snapshot(disk.halfway())),
            Folder::Restore => disk.suffer(Damage::Restore(disk.halfway())),
            Folder::Moved => disk.suffer(Damage::Moved),
            Folder::Empty => *disk = Disk::default(),
            Folder::CloneOf(other) => self.nodes[n].config.master = self.nodes[other].config.master.clone(),
            Folder::Stranger => {
                let data = Point::foreign(ReplId::random(&mut self.rng), 2 * node.offset() + 1000);
                (node.disk, node.config.master) = (Disk::default(), None);
                node.disk.suffer(Damage::Snapshot(data));
            }
        }
    }
}
