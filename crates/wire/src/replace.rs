//! Replaces the text of a file that must never be found half written: the configuration that a program rewrites.
//!
//! Usually that is a temporary file beside it, flushed, renamed over it, and the folder
//! flushed, so that there is the old text or the new one whatever happens. Where the file may not be
//! renamed over (it is a mount point, as a single file given into a container is, or stands in
//! a folder with the sticky bit) it is written in place. The flushed temporary file then stays
//! beside it under a name of its own until the writing is done, and [`recover`] finishes at
//! the next start what a crash interrupted.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::directives::holds_password;

/// The way in which a file's text was replaced.
#[derive(Debug)]
pub enum Replaced {
    /// The text was replaced atomically, by renaming a new file over the old.
    Renamed,
    /// The text was written in place, since this error kept the file from being renamed over.
    InPlace(io::Error),
}

/// The result of finishing an in-place write that was interrupted.
#[derive(Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The path of a copy of the text that was found in the file, which may be a mixture of old and new.
    pub found_text: PathBuf,
}

/// Replaces the text of the file at `path`; on disk when this returns. Mode and owner of the
/// file stay, except that other users lose their rights to a text with a password.
///
/// # Errors
/// The file or the temporary one beside it cannot be written or flushed. The old text is then in place, or else
/// [`recover`] will put the new one there.
pub fn replace(path: &Path, text: &[u8]) -> io::Result<Replaced> {
    refuse_devices(path)?;
    let temporary = write_beside(path, text)?;
    match temporary.persist(path) {
        Ok(_) => sync_folder(path).map(|()| Replaced::Renamed),
        Err(refused) if may_be_written_in_place(&refused.error) => {
            let copy = copy_of(path);
            refused.file.persist(&copy).map_err(|e| e.error)?;
            sync_folder(path)?;
            overwrite(path, text)?;
            fs::remove_file(&copy)?;
            Ok(Replaced::InPlace(refused.error))
        }
        Err(refused) => Err(refused.error),
    }
}

/// Finishes an in-place write that was interrupted. To be called before the file is read.
///
/// # Errors
/// The files cannot be read or written.
pub fn recover(path: &Path) -> io::Result<Option<Recovered>> {
    let copy = copy_of(path);
    let text = match fs::read(&copy) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let found = fs::read(path)?;
    if found == text {
        fs::remove_file(&copy)?;
        return Ok(None);
    }
    let found_text = sibling(path, "interrupted");
    write_beside(path, &found)?.persist(&found_text).map_err(|e| e.error)?;
    overwrite(path, &text)?;
    fs::remove_file(&copy)?;
    Ok(Some(Recovered { found_text }))
}

/// Refuses a path that exists and is not a regular file: a rename would replace `/dev/null` by one, for everybody.
///
/// # Errors
/// The reason why the path is refused.
pub fn refuse_devices(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(found) if !found.is_file() => {
            Err(io::Error::new(ErrorKind::InvalidInput, "it is rewritten, and must be a regular file"))
        }
        _ => Ok(()),
    }
}

/// Writes `text` to a flushed temporary file with the same folder, mode and owner as `path`.
fn write_beside(path: &Path, text: &[u8]) -> io::Result<NamedTempFile> {
    let mut temporary =
        tempfile::Builder::new().prefix(".rewrite-").suffix(".tmp").tempfile_in(folder(path))?;
    temporary.write_all(text)?;
    let file = temporary.as_file();
    if let Ok(old) = fs::metadata(path) {
        if file.metadata().is_ok_and(|new| (new.uid(), new.gid()) != (old.uid(), old.gid())) {
            // Only root can change a file's owner; for other users the file becomes theirs, as with every editor.
            let _ = fchown(file, Some(old.uid()), Some(old.gid()));
        }
        file.set_permissions(permissions_for(text, &old))?;
    }
    file.sync_all()?;
    Ok(temporary)
}

fn permissions_for(text: &[u8], old: &Metadata) -> Permissions {
    let is_exposed = old.mode() & 0o007 != 0 && holds_password(text);
    Permissions::from_mode(if is_exposed { old.mode() & !0o007 } else { old.mode() })
}

/// Overwrites a file in place: in one call, and without leaving a tail of the old text to be read as part of the new
/// one.
fn overwrite(path: &Path, text: &[u8]) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let old = file.metadata()?;
    // Only the file's owner can change its mode, and has chosen it otherwise.
    let _ = file.set_permissions(permissions_for(text, &old));
    let old_len = old.len() as usize;
    let mut padded = text.to_vec();
    padded.resize(text.len().max(old_len), b'\n');
    file.write_all_at(&padded, 0)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

/// Whether a rename failed for a mount point, another file system behind the name, or a folder whose files only their
/// owners move.
fn may_be_written_in_place(error: &io::Error) -> bool {
    use ErrorKind::{CrossesDevices, PermissionDenied, ResourceBusy};
    matches!(error.kind(), ResourceBusy | CrossesDevices | PermissionDenied)
}

pub(crate) fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(folder(path))?.sync_all()
}

fn folder(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The path of the copy of the new text that is kept while `path` is written in place.
fn copy_of(path: &Path) -> PathBuf {
    sibling(path, "unfinished")
}

fn sibling(path: &Path, ending: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or(OsStr::new("file")));
    name.push(".");
    name.push(ending);
    folder(path).join(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn folder_with(text: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s.conf");
        fs::write(&path, text).unwrap();
        (dir, path)
    }

    fn files_in(dir: &tempfile::TempDir) -> usize {
        fs::read_dir(dir.path()).unwrap().count()
    }

    #[test]
    fn a_file_is_replaced_with_its_mode_and_nothing_stays_beside_it() {
        let (dir, path) = folder_with("old");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(matches!(replace(&path, b"new\n").unwrap(), Replaced::Renamed));
        assert_eq!(fs::read(&path).unwrap(), b"new\n");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(files_in(&dir), 1);
    }

    #[test]
    fn other_users_cannot_read_a_password_that_is_written_into_their_view() {
        for (text, mode) in [
            ("port 7000\nuser default on nopass ~* +@all\n# requirepass foobared\n", 0o644),
            ("requirepass \"secret\"\n", 0o640),
            ("sentinel auth-pass mymaster secret\n", 0o640),
            ("masterauth: secret\n", 0o640),
            (&format!("user app on #{} ~*\n", "ab".repeat(32)), 0o640),
        ] {
            let (_dir, path) = folder_with("old");
            fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
            replace(&path, text.as_bytes()).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, mode, "{text}");
        }
    }

    #[test]
    fn a_folder_in_the_place_of_the_file_is_an_error_and_stays() {
        let (dir, _) = folder_with("old");
        let taken = dir.path().join("taken");
        fs::create_dir(&taken).unwrap();
        assert!(replace(&taken, b"new").is_err());
        assert!(taken.is_dir());
        assert_eq!(files_in(&dir), 2);
    }

    #[test]
    fn text_written_in_place_has_no_tail_of_the_old() {
        let (_dir, path) = folder_with("a long old text\n");
        overwrite(&path, b"short\n").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"short\n");
        overwrite(&path, b"a longer text than that\n").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"a longer text than that\n");
    }

    #[test]
    fn an_interrupted_writing_in_place_is_finished_at_the_next_start() {
        let (dir, path) = folder_with("half new, half o");
        fs::write(copy_of(&path), "all new").unwrap();
        let recovered = recover(&path).unwrap().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"all new");
        assert_eq!(fs::read(&recovered.found_text).unwrap(), b"half new, half o");
        assert_eq!(recover(&path).unwrap(), None);
        assert_eq!(files_in(&dir), 2);
    }

    #[test]
    fn an_interruption_after_the_last_byte_leaves_nothing_to_do() {
        let (dir, path) = folder_with("all new");
        fs::write(copy_of(&path), "all new").unwrap();
        assert_eq!(recover(&path).unwrap(), None);
        assert_eq!(files_in(&dir), 1);
    }
}
