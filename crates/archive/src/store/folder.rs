//! An archive in a folder, which several hosts may share. Each object is a file.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{MARKER, Store, no_marker};
use crate::seal::OBJECT_BYTES;
use crate::{Error, Result};

/// The start of the name of a file that is being written.
const PARTIAL: &str = ".partial-";
/// A partial file of this age was left by a process that was killed.
const ABANDONED: Duration = Duration::from_secs(86_400);

/// The folder of an archive.
pub struct Folder(pub PathBuf);

impl std::fmt::Display for Folder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.display().fmt(f)
    }
}

impl Folder {
    fn cannot(&self, verb: &str, name: &str, why: &io::Error) -> Error {
        let path = self.0.join(name);
        Error::Store(format!(
            "Cannot {verb} {}: {why}. Check the folder's mount, owner and free space.",
            path.display()
        ))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.0.join(name);
        let folder = path.parent().unwrap_or(&self.0);
        make_folder(folder)?;
        // The hosts' users may have different numbers, and the content is encrypted. So the umask decides who may read.
        let mut file = tempfile::Builder::new()
            .prefix(PARTIAL)
            .permissions(Permissions::from_mode(0o666))
            .tempfile_in(&self.0)?;
        if name == MARKER {
            // An operator may write the marker as root, and the archivers have to read it. Nobody else may give it away.
            let owner = self.0.metadata()?;
            let _ = fchown(file.as_file(), Some(owner.uid()), Some(owner.gid()));
        }
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist(&path)?;
        File::open(folder)?.sync_all()
    }

    fn walk(&self, folder: &str, after: &str, take: &mut dyn FnMut(&str)) -> io::Result<()> {
        for entry in if_present(self.0.join(folder).read_dir())?.into_iter().flatten() {
            let entry = entry?;
            let name = format!("{folder}{}", entry.file_name().display());
            if self.has_objects_in(&name) {
                self.walk(&format!("{name}/"), after, take)?;
            } else if name.as_str() > after {
                take(&name);
            }
        }
        Ok(())
    }

    fn first_below(&self, folder: &str, after: &str) -> io::Result<Option<String>> {
        let (mut first, mut folders) = (None::<String>, Vec::new());
        for entry in if_present(self.0.join(folder).read_dir())?.into_iter().flatten() {
            let name = format!("{folder}{}", entry?.file_name().display());
            if self.has_objects_in(&name) {
                folders.push(name + "/");
            } else if name.as_str() > after && first.as_ref().is_none_or(|first| name < *first) {
                first = Some(name);
            }
        }
        folders.sort();
        for inner in folders.iter().filter(|inner| inner.as_str() > after || after.starts_with(*inner)) {
            if let Some(name) = self.first_below(inner, after)? {
                return Ok(first.into_iter().chain([name]).min());
            }
        }
        Ok(first)
    }

    /// Whether a name is one of the archive's folders. Others, such as lost+found, may not even be readable.
    fn has_objects_in(&self, name: &str) -> bool {
        let is_history = name.rsplit_once('/').is_some_and(|(parent, last)| {
            parent == "stream" && last.bytes().all(|it| it.is_ascii_hexdigit())
        });
        (is_history || ["bases", "pieces", "stream"].contains(&name)) && self.0.join(name).is_dir()
    }

    fn remove_abandoned(&self) -> io::Result<()> {
        for entry in
            self.0.read_dir()?.flatten().filter(|it| it.file_name().to_string_lossy().starts_with(PARTIAL))
        {
            if entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > ABANDONED) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

impl Store for Folder {
    fn put(&self, name: &str, bytes: &[u8]) -> Result {
        // Without its mount the folder is on the host's own disk, which the archive would fill.
        if name != MARKER && self.get(MARKER)?.is_none() {
            return Err(no_marker(self));
        }
        self.write(name, bytes).map_err(|why| self.cannot("write to", "", &why))
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let mut bytes = Vec::new();
        let read =
            File::open(self.0.join(name)).and_then(|file| file.take(OBJECT_BYTES).read_to_end(&mut bytes));
        if_present(read.map(|_| bytes)).map_err(|why| self.cannot("read", name, &why))
    }

    fn list(&self, folder: &str, after: &str, take: &mut dyn FnMut(&str)) -> Result {
        self.walk(folder, after, take).map_err(|why| self.cannot("list", folder, &why))
    }

    fn first(&self, folder: &str, after: &str) -> Result<Option<String>> {
        self.first_below(folder, after).map_err(|why| self.cannot("list", folder, &why))
    }

    fn delete(&self, name: &str) -> Result {
        if_present(fs::remove_file(self.0.join(name))).map_err(|why| self.cannot("delete", name, &why))?;
        // Leftovers do no harm, so a failure to clear them is none of the deletion.
        let _ = match name.rsplit_once('/') {
            Some((folder, _)) if folder.starts_with("stream/") => fs::remove_dir(self.0.join(folder)),
            _ => self.remove_abandoned(),
        };
        Ok(())
    }

    fn may_be_unmounted(&self) -> bool {
        true
    }
}

/// Makes a folder durably, with those above it.
fn make_folder(folder: &Path) -> io::Result<()> {
    let (Some(parent), false) = (folder.parent(), folder.is_dir()) else { return Ok(()) };
    make_folder(parent)?;
    fs::create_dir_all(folder)?;
    File::open(parent)?.sync_all()
}

fn if_present<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
