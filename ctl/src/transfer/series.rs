//! A folder of backups, each in a folder that is named by its time in UTC.
//!
//! A backup has its name only while it is whole. While it is written or deleted, the name ends in `.partial`. The next
//! run removes such a folder, which a kill has left behind.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use redoubt_admin::transfer::backup::{
    Entry, SUMMARY, Summary, TABLE, cannot_write, local_host_of, make_folder, share_a_node, table_in,
};
use redoubt_admin::{Result, error};

/// The start of the name of a backup that `restore` takes of what it replaces.
pub const BEFORE_RESTORE: &str = "before-restore-";
/// The start of the name of a backup that was taken from an archive.
pub const EXTRACT: &str = "extract-";
/// The time in a name has no colons, which scp and some file systems do not take.
const TIME: &str = "%Y-%m-%dT%H-%M-%SZ";
const UNFINISHED: &str = ".partial";

/// A folder of backups that no other run writes to.
pub struct Series {
    folder: PathBuf,
    /// The open folder, which holds the lock.
    handle: File,
}

/// A backup that `redoubtctl backup` has made, and that still has its name.
pub struct Backup {
    pub path: PathBuf,
    table: Vec<Entry>,
    summary: Summary,
}

impl Backup {
    pub fn bytes(&self) -> u64 {
        self.summary.bytes()
    }

    /// Whether both backups are of one deployment.
    pub fn is_like(&self, other: &Backup) -> bool {
        self.is_of(&other.table, other.summary.local_host.as_deref())
    }

    fn is_of(&self, table: &[Entry], local_host: Option<&str>) -> bool {
        share_a_node(&self.table, table) && self.summary.local_host.as_deref() == local_host
    }
}

impl Series {
    /// Makes the folder if it is missing, and clears what an interrupted run has left in it.
    pub fn lock(folder: &Path) -> Result<Series> {
        make_folder(folder).map_err(cannot_write(folder))?;
        let lock = File::open(folder).map_err(cannot_write(folder))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(error!(
                    "Another backup is being written to {}. Wait for its end.",
                    folder.display()
                ));
            }
            Err(TryLockError::Error(error)) => return Err(cannot_write(folder)(error)),
        }
        for (name, path) in folders_in(folder) {
            if name.strip_suffix(UNFINISHED).is_some_and(|name| {
                is_time(name.trim_start_matches(BEFORE_RESTORE).trim_start_matches(EXTRACT))
            }) {
                // A leftover folder that cannot be removed must not stop a new backup.
                let _ = remove(&path);
            }
        }
        Ok(Series { folder: folder.into(), handle: lock })
    }

    /// Has `write` fill a new folder, of which it gets the path and the final name. Returns the final path.
    pub fn add<T>(
        &self,
        prefix: &str,
        write: impl FnOnce(&Path, String) -> Result<T>,
    ) -> Result<(PathBuf, T)> {
        let (name, path) = loop {
            let name = format!("{prefix}{}", Timestamp::now().strftime(TIME));
            match self.folder.join(&name) {
                path if path.exists() => std::thread::sleep(Duration::from_millis(200)),
                path => break (name, path),
            }
        };
        let unfinished = unfinished(&path);
        DirBuilder::new().mode(0o700).create(&unfinished).map_err(cannot_write(&unfinished))?;
        let written = write(&unfinished, name).inspect_err(|_| drop(remove(&unfinished)))?;
        fs::rename(&unfinished, &path).and_then(|()| self.handle.sync_all()).map_err(cannot_write(&path))?;
        Ok((path, written))
    }

    pub fn delete(&self, backup: &Backup) -> Result {
        let unfinished = unfinished(&backup.path);
        fs::rename(&backup.path, &unfinished)
            .and_then(|()| self.handle.sync_all())
            .and_then(|()| remove(&unfinished))
            .map_err(|error| error!("Cannot delete {}: {error}", backup.path.display()))
    }
}

/// The folders in `folder` that are named as regular backups, whole or not, the newest first.
pub fn named_by_time(folder: &Path) -> Vec<PathBuf> {
    let named = folders_in(folder).filter(|(name, _)| is_time(name));
    let mut paths: Vec<PathBuf> = named.map(|(_, path)| path).collect();
    paths.sort_by(|a, b| b.cmp(a));
    paths
}

/// The backups that restores have taken into `folder`, the oldest first.
pub fn before_restores(folder: &Path) -> Vec<PathBuf> {
    let named = folders_in(folder).filter(|(name, _)| name.strip_prefix(BEFORE_RESTORE).is_some_and(is_time));
    let mut paths: Vec<PathBuf> = named.map(|(_, path)| path).collect();
    paths.sort();
    paths
}

/// The regular backups in `folder`, the newest first.
pub fn list(folder: &Path) -> Vec<Backup> {
    let read = |path: PathBuf| {
        let (summary, table) = (Summary::read(&path).ok()??, table_in(&path).ok()?);
        let is_ours = summary.name.as_deref() == path.file_name()?.to_str();
        is_ours.then_some(Backup { path, table, summary })
    };
    named_by_time(folder).into_iter().filter_map(read).collect()
}

/// The backups of the chosen group in a folder that has a folder for each group. Any other source is returned as it is.
pub fn part_of_group(ctl: &crate::ctl::Ctl, source: &Path) -> Result<PathBuf> {
    let Some(name) = &ctl.group else { return Ok(source.into()) };
    if source.join(name).is_dir() {
        return Ok(source.join(name));
    }
    // Backups from the time of one group lie in the folder itself, and may be of any group.
    if ctl.groups.len() > 1 && !named_by_time(source).is_empty() && !source.ends_with(name)
        || ctl.groups.iter().any(|other| source.join(&other.name).is_dir())
    {
        return Err(redoubt_admin::printable_error!(
            "{} has no folder {name} with that group's backups. To restore another backup, name that backup's own folder.",
            source.display()
        ));
    }
    Ok(source.into())
}

/// Those of the `earlier` backups, the newest first, that may go when a new one of the nodes in `table` is there.
pub fn surplus(mut earlier: Vec<Backup>, table: &[Entry], keep: u32, new_one_has_keys: bool) -> Vec<Backup> {
    let local_host = local_host_of(table);
    earlier.retain(|backup| backup.is_of(table, local_host.as_deref()) && is_as_written(backup));
    // The backups of a deployment that was emptied by mistake must not push out the last one with data.
    let last_with_keys =
        earlier.iter().position(|backup| backup.summary.keys != Some(0)).filter(|_| !new_one_has_keys);
    let beyond = earlier.into_iter().enumerate().skip(keep as usize - 1);
    beyond.filter(|(at, _)| Some(*at) != last_with_keys).map(|(_, backup)| backup).collect()
}

/// Whether a backup's folder has its files at their sizes, and nothing that somebody else has put there.
fn is_as_written(Backup { path, summary, .. }: &Backup) -> bool {
    let has =
        |name: &String, bytes: u64| fs::metadata(path.join(name)).is_ok_and(|found| found.len() == bytes);
    summary.files.iter().all(|(name, seal)| has(name, seal.bytes))
        && fs::read_dir(path).is_ok_and(|entries| entries.count() == summary.files.len() + 1)
}

/// Removes the files that belong to a backup, and the folder if that leaves it empty.
fn remove(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with("redis-node-") || name.ends_with(UNFINISHED) || name == TABLE || name == SUMMARY {
            fs::remove_file(folder.join(name))?;
        }
    }
    fs::remove_dir(folder)
}

/// The names and paths of the folders in `folder`, without symbolic links.
fn folders_in(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
}

fn is_time(name: &str) -> bool {
    DateTime::strptime(TIME, name).is_ok()
}

fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(UNFINISHED);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes a backup of the node at `port`, as it was on a day of January.
    fn write(folder: &Path, day: u32, port: u16, keys: u64) -> PathBuf {
        let name = format!("2026-01-{day:02}T02-00-00Z");
        let table = serde_json::json!([{
            "name": "master", "host": "db", "port": port, "replicate": null, "slots": [[0, 16383]],
            "slots_count": 16384, "flags": "master", "current_epoch": 0,
        }]);
        let files = serde_json::json!({TABLE: {"bytes": table.to_string().len(), "sha256": ""}});
        let summary = serde_json::json!({"time": 0, "keys": keys, "name": name, "files": files});
        let path = folder.join(name);
        fs::create_dir(&path).unwrap();
        fs::write(path.join(TABLE), table.to_string()).unwrap();
        fs::write(path.join(SUMMARY), summary.to_string()).unwrap();
        path
    }

    fn surplus_in(folder: &Path, like: &Path, keep: u32, has_keys: bool) -> Vec<PathBuf> {
        let found = surplus(list(folder), &table_in(like).unwrap(), keep, has_keys);
        found.into_iter().map(|backup| backup.path).collect()
    }

    #[test]
    fn only_untouched_backups_of_the_same_deployment_are_surplus() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path();
        let [oldest, renamed, annotated, newest] = [1, 2, 3, 6].map(|day| write(folder, day, 6379, 5));
        fs::rename(renamed, folder.join("2026-01-04T02-00-00Z")).unwrap();
        fs::write(annotated.join("README"), "before the migration").unwrap();
        write(folder, 5, 7000, 5);
        assert_eq!(surplus_in(folder, &newest, 1, true), [newest.as_path(), oldest.as_path()]);
        assert_eq!(surplus_in(folder, &newest, 2, true), [oldest]);
        assert!(surplus_in(folder, &newest, 3, true).is_empty());
    }

    #[test]
    fn equal_addresses_on_two_machines_are_two_deployments() {
        let scratch = tempfile::tempdir().unwrap();
        for day in [1, 2] {
            write(scratch.path(), day, 6379, 5);
        }
        let mut backups = list(scratch.path());
        assert!(backups[0].is_like(&backups[1]));
        backups[0].summary.local_host = Some("one".into());
        backups[1].summary.local_host = Some("other".into());
        assert!(!backups[0].is_like(&backups[1]));
    }

    #[test]
    fn empty_backups_do_not_push_out_the_last_one_with_keys() {
        let scratch = tempfile::tempdir().unwrap();
        let [older, last, empty] =
            [(1, 5), (2, 5), (3, 0)].map(|(day, keys)| write(scratch.path(), day, 1, keys));
        assert_eq!(surplus_in(scratch.path(), &last, 1, false), [empty, older]);
    }

    #[test]
    fn one_run_writes_at_a_time_and_clears_what_a_kill_has_left() {
        let scratch = tempfile::tempdir().unwrap();
        let (left, foreign) =
            (unfinished(&write(scratch.path(), 1, 1, 1)), scratch.path().join("mine.partial"));
        fs::rename(left.with_extension(""), &left).unwrap();
        fs::create_dir(&foreign).unwrap();
        let series = Series::lock(scratch.path()).unwrap();
        assert!(!left.exists() && foreign.exists());
        assert!(Series::lock(scratch.path()).err().unwrap().to_string().contains("Another backup"));
        assert!(series.add("", |_, _| Err::<(), _>("cut".into())).is_err());
        assert_eq!(folders_in(scratch.path()).count(), 1);
    }
}
