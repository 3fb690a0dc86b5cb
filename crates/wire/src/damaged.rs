//! Damaged files. A member never deletes one: it keeps it as `NAME.damaged-UNIXSECONDS`, and reports the number of such
//! entries in its folder until a person has looked at the disk and removed them.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use crate::directives::declared::with_ending;
use crate::replace::sync_folder;

/// Renames a damaged file or folder, and returns its new path. The new name is on disk when this returns.
///
/// # Errors
/// The system's error.
pub fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let aside = free_name(path);
    fs::rename(path, &aside)?;
    sync_folder(path).map(|()| aside)
}

/// Like [`set_aside`], for a start that cannot go on otherwise.
///
/// # Errors
/// A message for the operator.
pub fn rename(path: &Path) -> Result<(), String> {
    set_aside(path)
        .map(drop)
        .map_err(|error| format!("Can't rename the damaged {}: {error}. Move it away.", path.display()))
}

/// Gives a damaged file a second name in `folder` before it is replaced, or all files of a damaged folder. An empty file
/// stands for one that is missing.
///
/// # Errors
/// The system's error.
pub fn keep(path: &Path, folder: &Path) -> io::Result<()> {
    let kept = free_name(&folder.join(path.file_name().unwrap_or_default()));
    if path.is_dir() {
        fs::create_dir(&kept)?;
        let filled = fs::read_dir(path).and_then(|mut entries| {
            entries.try_for_each(|entry| {
                entry.and_then(|entry| link(&entry.path(), &kept.join(entry.file_name())))
            })
        });
        // A part of the files would be mistaken for all.
        filled
            .and_then(|()| fs::File::open(&kept)?.sync_all())
            .inspect_err(|_| drop(fs::remove_dir_all(&kept)))?;
    } else {
        link(path, &kept)?;
    }
    sync_folder(&kept)
}

fn link(path: &Path, kept: &Path) -> io::Result<()> {
    match fs::hard_link(path, kept) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::write(kept, ""),
        Err(_) if path.is_dir() => Ok(()),
        Err(_) => fs::copy(path, kept).and_then(|_| fs::File::open(kept)?.sync_all()),
        linked => linked,
    }
}

/// The number of damaged files and folders that are kept in `folder`; 0 if it cannot be read.
pub fn count(folder: &Path) -> usize {
    let is_damaged =
        |name: &str| name.rsplit_once(".damaged-").is_some_and(|(_, at)| at.parse::<u64>().is_ok());
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter(|entry| is_damaged(&entry.file_name().to_string_lossy())).count()
}

/// The name with the present second, or with the first later one that is not taken.
fn free_name(path: &Path) -> PathBuf {
    let mut second = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    loop {
        let name = with_ending(path, &format!("damaged-{second}"));
        if name.symlink_metadata().is_err() {
            return name;
        }
        second += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_folders_are_counted_and_none_replaces_another() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("nodes.conf");
        let kept = ["a", "b"].map(|text| fs::write(&path, text).and_then(|()| set_aside(&path)).unwrap());
        assert_eq!(kept.map(|path| fs::read_to_string(path).unwrap()), ["a", "b"]);
        fs::create_dir(&path).and_then(|()| set_aside(&path)).unwrap();
        fs::write(folder.path().join("notes.damaged-disks"), "").unwrap();
        assert_eq!(count(folder.path()), 3);
    }
}
