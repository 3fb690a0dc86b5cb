//! Overwrites a file in a folder where no other file can be created: the usual container is given `sentinel.conf`, but
//! not `/etc`.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

/// The disk space that is reserved beyond the end of the file, for a longer text on a full disk.
const ROOM: i64 = 8192;

/// Overwrites the file with `text` in one call, which is on disk when this returns. Nothing is changed if the disk has
/// no room.
///
/// # Errors
/// Fails on any error in writing or flushing the file.
pub(super) fn write(path: &Path, text: &[u8]) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let old_len = file.metadata()?.len() as usize;
    match fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, text.len().max(1) as i64) {
        // Not every file system supports reserving space with fallocate.
        Ok(()) | Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => {}
        Err(error) => return Err(error.into()),
    }
    // Pad with line ends: an interruption must not leave a tail of the old text to be read as part of the new text.
    let mut padded = text.to_vec();
    padded.resize(text.len().max(old_len), b'\n');
    file.write_all_at(&padded, 0)?;
    file.set_len(text.len() as u64)?;
    // If reserving extra space fails, a longer text has to find room when it is written.
    let _ = fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, text.len() as i64 + ROOM);
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_text_takes_the_place_of_a_longer_or_shorter_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.conf");
        fs::write(&path, "a long old text\n").unwrap();
        for text in ["short\n", "a longer text than that\n", ""] {
            write(&path, text.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
