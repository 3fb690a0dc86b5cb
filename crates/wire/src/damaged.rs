//! Damaged files. A member never deletes one: it keeps it as `NAME.damaged-UNIXSECONDS`, and reports the number of such
//! entries in its folder until a person has looked at the disk and removed them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io, thread};

use nix::errno::Errno;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use crate::directives::declared::with_ending;
use crate::input;
use crate::replace::sync_folder;

/// The interval at which a [`Tally`] counts again.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// The number of a member's damaged files, for INFO, which must not wait for a disk.
#[derive(Clone, Debug, Default)]
pub struct Tally(Arc<AtomicUsize>);

impl Tally {
    /// The result of the last count.
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Calls `count` now, and then on a thread for as long as it finds any files.
    pub fn watch(&self, count: impl Fn() -> usize + Send + 'static) {
        let tally = self.0.clone();
        let found = count();
        if tally.swap(found, Ordering::Relaxed) == 0 && found > 0 {
            // Without the thread, INFO keeps this number.
            let _ = thread::Builder::new().name("damage-watch".into()).spawn(move || {
                let mut found = found;
                while found > 0 {
                    thread::sleep(COUNT_EVERY);
                    found = count();
                    tally.store(found, Ordering::Relaxed);
                }
            });
        }
    }
}

/// Drops the pages of `file` that the kernel takes for written, so that the next read shows what the disk has.
pub fn drop_cache(file: &fs::File) {
    // This is only advice, which a file system without a cache may refuse.
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
}

/// Reads the small file at `path` past the kernel's cache, and returns its fault unless it `is_sound`. Blocks.
pub fn fault_of_small_file(path: &Path, is_sound: impl FnOnce(&[u8]) -> bool) -> Option<String> {
    match fs::File::open(path).inspect(drop_cache).and_then(|_| input::read(path)) {
        Ok(bytes) => (!is_sound(&bytes)).then(|| "it is not as it was written".into()),
        Err(error) => fault_behind(&error),
    }
}

/// The damage that a failed read shows. Other errors, such as a lack of descriptors, say nothing about the file.
pub fn fault_behind(error: &io::Error) -> Option<String> {
    match error.kind() {
        io::ErrorKind::NotFound => Some("it is missing".into()),
        _ => (error.raw_os_error() == Some(Errno::EIO as i32)).then(|| error.to_string()),
    }
}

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
