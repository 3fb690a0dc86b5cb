//! Running in the background as a daemon, and the pid file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, umask};

use crate::directives::os_text;
use crate::log::{notice, warning};

/// The default pid file of Redis's daemons.
const DEFAULT: &str = "/var/run/redis.pid";

/// Continues as a process of its own, in a session of its own and with nothing at its standard descriptors. To be
/// called before any thread exists, since it is a fork, and after all messages that an operator should still see.
///
/// # Errors
/// The text says what the system refused.
pub fn daemonize() -> Result<(), String> {
    // Keep the working directory, so that relative paths keep their meaning.
    nix::unistd::daemon(true, false).map_err(|e| format!("Can't run in the background: {}", e.desc()))
}

/// Denies other users all rights to the files that the process makes from now on, since these hold data and passwords.
/// The owner's group keeps what the umask allows.
pub fn keep_files_from_others() {
    let inherited = umask(Mode::S_IRWXO);
    umask(inherited | Mode::S_IRWXO);
}

/// A pid file that this process has written.
#[derive(Debug)]
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes the file that `pidfile` asks for, or the one that every daemon has. As in Redis, a process whose file
    /// cannot be written serves all the same, and says so in its log.
    pub fn write(wanted: Option<&Path>, is_daemon: bool) -> Option<PidFile> {
        let path = wanted.or(is_daemon.then_some(Path::new(DEFAULT)))?;
        // Make the path absolute: the working directory may change before the file is removed.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
        match fs::write(&path, format!("{}\n", std::process::id())) {
            Ok(()) => {
                // Every user may learn the id. A file that is not ours, such as /dev/null, keeps its mode.
                if fs::metadata(&path).is_ok_and(|found| found.is_file()) {
                    let _ = fs::set_permissions(&path, fs::Permissions::from_mode(0o644));
                }
                Some(PidFile(path))
            }
            Err(error) => {
                warning!("Failed to write PID file: {} ({})", os_text(&error), path.display());
                None
            }
        }
    }

    /// Removes the pid file, at exit.
    pub fn remove(&self) {
        notice!("Removing the pid file.");
        // Remove only a regular file: a name such as /dev/null must stay. Somebody else may have removed the file.
        if fs::metadata(&self.0).is_ok_and(|found| found.is_file()) {
            let _ = fs::remove_file(&self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_there_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pid");
        let file = PidFile::write(Some(&path), false).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("{}\n", std::process::id()));
        file.remove();
        assert!(!path.exists());
        assert!(PidFile::write(Some(&dir.path().join("no/such/folder")), true).is_none());
        assert!(PidFile::write(None, false).is_none());
    }
}
