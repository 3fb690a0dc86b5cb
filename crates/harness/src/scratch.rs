//! Directories that vanish with their owner.
//!
//! The command line leaves nothing behind, whatever happens. A test that fails is the
//! one case where the directory is worth more than the tidiness: its logs say why, so
//! a test's directory lies under the target folder and stays when the test panics.

use std::path::{Path, PathBuf};

use crate::error::{LabError, Result};

/// A temporary directory, removed on drop.
#[derive(Debug)]
pub struct Scratch {
    dir: Option<tempfile::TempDir>,
    path: PathBuf,
    keep: bool,
    keep_on_panic: bool,
}

impl Scratch {
    /// Creates a directory in the system's folder for temporary files; it is kept only if `keep`.
    pub fn new(keep: bool) -> Result<Scratch> {
        let dir = tempfile::Builder::new()
            .prefix("redoubt-lab-")
            .disable_cleanup(keep)
            .tempdir()
            .map_err(LabError::io("cannot make a temporary directory (is TMPDIR writable?)"))?;
        Ok(Scratch { path: dir.path().to_path_buf(), dir: Some(dir), keep, keep_on_panic: false })
    }

    /// A directory for one test under `root` (`env!("CARGO_TARGET_TMPDIR")`); stays, with
    /// its path on stderr, when the test panics.
    ///
    /// Tests put paths into configuration and commands without quotes. So if `root` has a blank, the directory is in the
    /// system's folder for temporary files.
    pub fn for_test(root: &str) -> Result<Scratch> {
        let root = if root.contains(' ') { std::env::temp_dir() } else { root.into() };
        let dir = tempfile::Builder::new()
            .prefix("lab-")
            .tempdir_in(&root)
            .map_err(LabError::file("make a directory in", &root))?;
        Ok(Scratch { path: dir.path().to_path_buf(), dir: Some(dir), keep: false, keep_on_panic: true })
    }

    /// Uses an existing directory, which is never removed.
    pub fn at(path: &Path) -> Scratch {
        Scratch { path: path.into(), dir: None, keep: true, keep_on_panic: false }
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory is kept after the lab has exited.
    pub fn is_kept(&self) -> bool {
        self.keep
    }

    /// Makes a subdirectory.
    pub fn subdir(&self, name: &str) -> Result<PathBuf> {
        let path = self.path.join(name);
        std::fs::create_dir_all(&path).map_err(LabError::file("create", &path))?;
        Ok(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.keep_on_panic
            && std::thread::panicking()
            && let Some(dir) = self.dir.take()
        {
            eprintln!("the servers' files and logs are kept in {}", dir.keep().display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vanishes_with_its_contents() {
        let scratch = Scratch::new(false).unwrap();
        let path = scratch.path().to_path_buf();
        std::fs::write(scratch.subdir("a").unwrap().join("f"), "x").unwrap();
        drop(scratch);
        assert!(!path.exists());
    }

    #[test]
    fn stays_when_asked_to() {
        let scratch = Scratch::new(true).unwrap();
        let path = scratch.path().to_path_buf();
        drop(scratch);
        assert!(path.exists());
        std::fs::remove_dir(&path).unwrap();
    }
}
