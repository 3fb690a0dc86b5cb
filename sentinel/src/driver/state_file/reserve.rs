//! Disk space for the next versions of a file, reserved while the disk still has some.
//!
//! A Sentinel that cannot write a vote down cannot give it: two full disks of three would keep a dead master in its
//! place. So a file beside the configuration holds more room than its next text needs. On a full disk the text goes
//! into that file, and the two change places: the old text's room is the next one's.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;

use super::{folder, sibling};

const HEAD: &str = "# Room that redoubt-sentinel keeps for its configuration, in case the disk is full. It may be removed.\n";
/// The usual block size of a disk.
const BLOCK: u64 = 4096;

/// Whether an error says that there is no room, rather than that something is broken.
pub(super) fn says_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Whether the disk has less room than a rewrite takes.
pub(super) fn is_disk_full(path: &Path) -> bool {
    // If `statvfs` fails, assume that there is room: the next write will show.
    statvfs(folder(path)).is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() < 2 * BLOCK)
}

/// Reserves room for twice the text of the file at `path`, and writes into the reserve. An error means that the next
/// text may find no room.
///
/// # Errors
/// Fails if the disk is full and the reserve is smaller than the text needs, or if the disk takes no writes.
pub(super) fn keep(path: &Path) -> io::Result<()> {
    let text_len = fs::metadata(path)?.len();
    let wanted = wanted(text_len);
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(reserve(path))?;
    match fill(&file, wanted) {
        Err(error) if says_full(&error) && file.metadata()?.len() >= text_len.next_multiple_of(BLOCK) => {
            Ok(())
        }
        other => other,
    }
}

/// Whether the reserve is complete, judged by its size alone, since a vote must not wait for a fuller check.
pub(super) fn is_whole(path: &Path) -> bool {
    let len = |path: &Path| fs::metadata(path).map_or(0, |file| file.len());
    len(&reserve(path)) >= wanted(len(path))
}

/// The size of the reserve for a file whose current text has this length.
fn wanted(text_len: u64) -> u64 {
    (2 * text_len).next_multiple_of(BLOCK).max(2 * BLOCK)
}

/// Writes over the whole reserve file: blocks that were never written to would not be allocated.
fn fill(mut file: &File, len: u64) -> io::Result<()> {
    file.write_all(HEAD.as_bytes())?;
    let blank = vec![b'\n'; BLOCK as usize];
    let mut at = HEAD.len() as u64;
    while at < len {
        let piece = (len - at).min(BLOCK) as usize;
        file.write_all_at(&blank[..piece], at)?;
        at += piece as u64;
    }
    file.sync_all()
}

/// Replaces the text of the file at `path` without asking the disk for room; on disk when this returns.
///
/// # Errors
/// Fails if the reserve is too small, or if writing or renaming the files fails.
pub(super) fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let (reserve, former) = (reserve(path), sibling(path, "former"));
    let file = OpenOptions::new().write(true).open(&reserve)?;
    if file.metadata()?.len() < text.len() as u64 {
        return Err(ErrorKind::StorageFull.into());
    }
    let old = fs::metadata(path)?;
    file.write_all_at(text, 0)?;
    file.set_len(text.len() as u64)?;
    // Ignore a failed chown: only root can give a file away. For other users the file is theirs already, or becomes
    // theirs.
    drop(fchown(&file, Some(old.uid()), Some(old.gid())));
    file.set_permissions(old.permissions())?;
    file.sync_all()?;
    // A hard link keeps the old text's blocks from being freed, or other processes would take them.
    drop(fs::remove_file(&former));
    let kept = fs::hard_link(path, &former);
    fs::rename(&reserve, path)?;
    if kept.is_ok() {
        fs::rename(&former, &reserve)?;
    }
    File::open(folder(path))?.sync_all()
}

/// Frees the reserved disk space.
pub(super) fn give_up(path: &Path) {
    // The reserve may be missing or belong to another user. The write that needs the room will report that.
    drop(fs::remove_file(reserve(path)));
}

fn reserve(path: &Path) -> PathBuf {
    sibling(path, "reserve")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn text_and_reserve_change_places() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.conf");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(replace(&path, b"new").is_err(), "there is no room yet");
        keep(&path).unwrap();
        let blocks = fs::metadata(reserve(&path)).unwrap().ino();
        replace(&path, b"new").unwrap();
        let now = fs::metadata(&path).unwrap();
        assert_eq!((fs::read(&path).unwrap(), now.permissions().mode() & 0o777), (b"new".to_vec(), 0o640));
        assert_eq!(now.ino(), blocks, "the text is in the room that was kept");
        assert_eq!(fs::read(reserve(&path)).unwrap(), b"old");
        keep(&path).unwrap();
        assert_eq!(fs::metadata(reserve(&path)).unwrap().len(), 2 * BLOCK);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
        assert!(replace(&path, &[b'x'; 3 * BLOCK as usize]).is_err(), "longer than the room");
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }
}
