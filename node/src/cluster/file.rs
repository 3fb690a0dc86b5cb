//! `nodes.conf` on disk, and `nodes.conf.insync` beside it: locked by one node, and each replaced as a whole.
//!
//! A node that mistakes an unreadable file for none takes a new id, and its cluster loses a member. So only a file that is not
//! found, or is empty as Redis leaves it before its first write, makes a new node. `nodes.conf` has no checksum,
//! since people edit it and Redis allows no comment there. But it has to end with its last line.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use redoubt_cluster::insync::Records;
use redoubt_cluster::nodes_conf::NodesConf;
use redoubt_history::Journal;
use redoubt_wire::replace::{recover, refuse_devices, replace};
use redoubt_wire::{checksum, input, warning};

use crate::persistence::healing::set_record_aside;
use crate::persistence::reread::{Pass, SmallFiles};

#[derive(Debug)]
pub(super) struct NodesFile {
    path: PathBuf,
    /// The lock is on a separate file: one on `nodes.conf` itself would be lost with the first replacement.
    _lock: File,
    /// The text that each of the two files is known to have. Locked during a write.
    texts: Mutex<BTreeMap<PathBuf, String>>,
}

impl NodesFile {
    /// Locks the file and reads it.
    /// `tls` is `tls-cluster`, which says what kind the one port in an old file is.
    pub fn open(named: &Path, tls: bool) -> Result<(NodesFile, Option<NodesConf>), String> {
        let unreadable = |error: std::io::Error| {
            format!(
                "Loading the cluster node config from {}: {error}. Correct the file, or the directive 'cluster-config-file'.",
                named.display()
            )
        };
        // Replace the target of a symbolic link, not the link. A dangling link may be a volume that is not mounted.
        let path =
            if named.is_symlink() { fs::canonicalize(named).map_err(unreadable)? } else { named.into() };
        refuse_devices(&path).map_err(unreadable)?;
        let lock = lock(&path)?;
        recover(&path).map_err(unreadable)?;
        let file = NodesFile { path, _lock: lock, texts: Mutex::default() };
        let bytes = match input::read(&file.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok((file, None)),
            other => other.map_err(unreadable)?,
        };
        // A node that has records has written `nodes.conf` before.
        if bytes.is_empty() && !file.records_path().exists() {
            return Ok((file, None));
        }
        // Redis takes a node's name in any encoding. Elsewhere in the file, the parser refuses bytes that are not
        // UTF-8.
        let text = String::from_utf8_lossy(&bytes);
        let conf = NodesConf::parse_file(text.trim_start_matches('\u{feff}'), tls).map_err(|error| {
            format!(
                "{error}. Correct {}, or remove it to start as a new node that knows no cluster.",
                file.path.display()
            )
        })?;
        Ok((file, Some(conf)))
    }

    /// Replaces the text of `nodes.conf`; it is on disk when this returns.
    pub fn write(&self, text: &str) -> Result<(), String> {
        self.put(self.path.clone(), text.into())
    }

    /// Reads the in-sync records. Only a node that has had to do with an in-sync set has the file. A voter whose
    /// file is damaged has lost its memory, and with it its seats, as if its disk were new.
    pub fn read_records(&self, history: &Journal) -> Result<Option<Records>, String> {
        let path = self.records_path();
        let read = match refuse_devices(&path).and_then(|()| recover(&path)).and_then(|_| input::read(&path))
        {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
            Ok(bytes) => match checksum::check(&bytes) {
                Ok(_) => {
                    let records = Records::parse(&String::from_utf8_lossy(&bytes));
                    self.texts.lock().extend(String::from_utf8(bytes).ok().map(|text| (path.clone(), text)));
                    records.map(Some)
                }
                Err(damage) => {
                    return set_record_aside(&path, damage, "gives up its votes", history).map(|()| None);
                }
            },
        };
        read.map_err(|why| {
            format!(
                "Can't read {}: {why}. It has this node's votes on in-sync sets. Remove it on this one node, and the voters are chosen anew.",
                path.display()
            )
        })
    }

    /// Replaces the text of `nodes.conf.insync`; it is on disk when this returns.
    pub fn write_records(&self, text: &str) -> Result<(), String> {
        self.put(self.records_path(), checksum::add(text))
    }

    fn put(&self, path: PathBuf, text: String) -> Result<(), String> {
        let mut texts = self.texts.lock();
        texts.remove(&path);
        write(&path, &text)?;
        texts.insert(path, text);
        Ok(())
    }

    fn records_path(&self) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(".insync");
        path.into()
    }
}

impl SmallFiles for NodesFile {
    fn reread(&self, pass: &mut Pass<'_>) {
        // A report takes the engine's lock, and votes must not wait for that.
        let known = self.texts.lock().clone();
        for (path, text) in known {
            if pass.finds_other_than(&path, &text, || self.texts.lock().get(&path) == Some(&text))
                && let texts = self.texts.lock()
                && let Some(Err(error)) = texts.get(&path).map(|text| write(&path, text))
            {
                warning!("Can't write {error}. Fix the disk.");
            }
        }
    }
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    replace(path, text.as_bytes()).map(drop).map_err(|error| format!("{}: {error}", path.display()))
}

fn lock(path: &Path) -> Result<File, String> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let beside = path.with_file_name(format!(".{name}.lock"));
    let failed = |error| {
        format!(
            "Can't open {} in order to acquire a lock: {error}. Check that its folder exists and is writable.",
            beside.display()
        )
    };
    let file = File::options().create(true).append(true).open(&beside).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::Error(error)) => Err(failed(error)),
        Err(TryLockError::WouldBlock) => Err(format!(
            "Sorry, the cluster configuration file {} is already used by a different Redis Cluster node. Give each node its own 'dir' or 'cluster-config-file'.",
            path.display()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = include_str!("../../tests/stored/30b9606/nodes.conf");

    #[test]
    fn a_stored_file_opens_whole_and_for_one_node_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nodes.conf");
        fs::write(&path, STORED).unwrap();
        let (file, conf) = NodesFile::open(&path, false).unwrap();
        assert_eq!(
            conf.unwrap().to_text(),
            STORED.replace(" connected", " disconnected"),
            "all but the links"
        );
        file.write(STORED).unwrap();
        assert!(NodesFile::open(&path, false).unwrap_err().contains("already used by a different"));
    }

    #[test]
    fn stored_records_open_also_as_an_editor_leaves_them_and_damaged_ones_do_not() {
        const RECORDS: &str = include_str!("../../tests/stored/a518c4f/nodes.conf.insync");
        let dir = tempfile::tempdir().unwrap();
        let (file, _) = NodesFile::open(&dir.path().join("nodes.conf"), false).unwrap();
        assert_eq!(file.read_records(&Journal::default()), Ok(None));
        let read = |text: &str| write(&file.records_path(), text).and(file.read_records(&Journal::default()));
        let records = read(RECORDS).unwrap();
        assert_eq!(read(&format!("\u{feff}{}", RECORDS.replace('\n', " # x\r\n"))).unwrap(), records);
        assert!(read(&RECORDS[..400]).unwrap_err().contains("nodes.conf.insync: line 3 is damaged"));
        assert!(read("# A heading.\n").unwrap_err().contains("'node' is missing"));

        let conf = NodesConf::parse(include_str!("../../tests/stored/a518c4f/nodes.conf"), false).unwrap();
        let now = redoubt_cluster::Now::default();
        let mut cluster = redoubt_cluster::Cluster::new(Default::default(), Some(conf), 0, now);
        cluster.load_records(now, records.unwrap());
        let fields = std::collections::BTreeMap::from_iter(cluster.describe_insync());
        let shown = ["epoch", "slots", "copies", "patience-ms"].map(|name| &*fields[name]);
        assert_eq!(shown, ["4", "0-16383", "3dada31414275250 f625f19895eb31a3", "1000"]);
        assert_eq!(fields["seats"].split(' ').count(), 3);
    }

    #[test]
    fn damaged_records_are_set_aside() {
        const RECORDS: &str = include_str!("../../tests/stored/sums/nodes.conf.insync");
        let dir = tempfile::tempdir().unwrap();
        let (file, _) = NodesFile::open(&dir.path().join("nodes.conf"), false).unwrap();
        file.write_records(RECORDS.split_once('\n').unwrap().1).unwrap();
        assert_eq!(fs::read_to_string(file.records_path()).unwrap(), RECORDS);
        assert!(file.read_records(&Journal::default()).unwrap().is_some());
        for text in [&RECORDS.replace("0-16383", "0-12383"), &RECORDS[..RECORDS.len() - 2], ""] {
            fs::write(file.records_path(), text).unwrap();
            assert_eq!(file.read_records(&Journal::default()), Ok(None));
        }
        assert_eq!(redoubt_wire::damaged::count(dir.path()), 3);
    }

    #[test]
    fn a_file_that_is_cut_off_anywhere_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nodes.conf");
        fs::write(dir.path().join("nodes.conf.insync"), "").unwrap();
        for end in 0..STORED.trim_end().len() {
            fs::write(&path, &STORED[..end]).unwrap();
            assert!(NodesFile::open(&path, false).is_err(), "{end}");
        }
    }

    #[test]
    fn only_a_missing_or_empty_file_makes_a_new_node() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for (name, text) in [("empty", &b""[..]), ("cut", &STORED.as_bytes()[..60]), ("binary", b"\xff\0")] {
            fs::write(path(name), text).unwrap();
        }
        fs::create_dir(path("folder")).unwrap();
        std::os::unix::fs::symlink(path("unmounted"), path("link")).unwrap();
        for name in ["missing", "empty"] {
            assert!(NodesFile::open(&path(name), false).unwrap().1.is_none(), "{name}");
        }
        for name in ["cut", "binary", "folder", "link"] {
            let error = NodesFile::open(&path(name), false).unwrap_err();
            assert!(error.contains(path(name).to_str().unwrap()), "{error}");
        }
    }
}
