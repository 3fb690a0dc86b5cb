//! Clears what interrupted rewrites left in a folder: `.rewrite-….tmp`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Removes our temporary files that nobody writes to, and returns their number. Other programs rewrite their files in
/// the same folder, perhaps at this moment.
pub(crate) fn clear_leftovers(folder: &Path) -> usize {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let is_temporary = |name: &OsStr| {
        let name = name.as_encoded_bytes();
        name.starts_with(b".rewrite-") && name.ends_with(b".tmp")
    };
    let ours = nix::unistd::geteuid().as_raw();
    let temporary = entries.flatten().filter(|entry| is_temporary(&entry.file_name()));
    let mut left: Vec<PathBuf> =
        temporary.filter(|e| e.metadata().is_ok_and(|m| m.uid() == ours)).map(|e| e.path()).collect();
    if !left.is_empty() {
        let open = open_files();
        left.retain(|path| !open.contains(path));
    }
    left.into_iter().filter(|path| fs::remove_file(path).is_ok()).count()
}

/// All files that processes have open, as far as we may see them.
fn open_files() -> Vec<PathBuf> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let descriptors = processes.filter_map(|process| fs::read_dir(process.path().join("fd")).ok());
    descriptors.flatten().flatten().filter_map(|fd| fs::read_link(fd.path()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_temporary_files_go_and_all_others_stay() {
        let folder = tempfile::tempdir().unwrap();
        // Canonicalize the path, since the paths of open files are shown with symbolic links resolved.
        let path = folder.path().canonicalize().unwrap();
        for name in [".rewrite-dead.tmp", "rewrite-mine.tmp", ".rewrite-notes"] {
            fs::write(path.join(name), "x").unwrap();
        }
        let alive = fs::File::create(path.join(".rewrite-alive.tmp")).unwrap();
        assert_eq!(clear_leftovers(&path), 1);
        assert!(!path.join(".rewrite-dead.tmp").exists());
        drop(alive);
        assert_eq!(clear_leftovers(&path), 1);
        assert_eq!(fs::read_dir(&path).unwrap().count(), 2);
    }
}
