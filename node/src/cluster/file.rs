//! `nodes.conf` on disk, and `nodes.conf.insync` beside it: locked by one node, and each replaced as a whole.
//!
//! A node that mistakes an unreadable file for none takes a new id, and its cluster loses a member. So only a file that is not
//! found, or is empty as Redis leaves it before its first write, makes a new node. A node that has `nodes.conf.insync` goes
//! on with the [`copy`] in that file if `nodes.conf` is damaged.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use redoubt_cluster::insync::Records;
use redoubt_cluster::nodes_conf::NodesConf;
use redoubt_history::{Event, Journal};
use redoubt_wire::damaged::{self, Found};
use redoubt_wire::replace::{recover, refuse_devices, replace};
use redoubt_wire::{checksum, input, warning};

use super::copy;
use crate::persistence::damage::set_small_file_aside;
use crate::persistence::reread::{Pass, SmallFiles};

#[derive(Debug)]
pub(super) struct NodesFile {
    path: PathBuf,
    /// The lock is on a separate file: one on `nodes.conf` itself would be lost with the first replacement.
    _lock: File,
    /// The text that each of the two files is known to have. A file has none while it is replaced.
    texts: Mutex<BTreeMap<PathBuf, String>>,
    parts: Mutex<Parts>,
}

/// The parts of `nodes.conf.insync`.
#[derive(Debug, Default)]
struct Parts {
    /// `None` if the node has no such file.
    records: Option<String>,
    /// The latest text of `nodes.conf`; before the first write, its copy. It is empty if no checksum vouches for that.
    nodes: String,
}

impl Parts {
    fn text(&self) -> Option<String> {
        Some(checksum::add(&copy::join(self.records.as_ref()?, &self.nodes)))
    }
}

impl NodesFile {
    /// Locks the file.
    pub fn open(named: &Path) -> Result<NodesFile, String> {
        let unreadable = |error| unreadable(named, &error);
        // Replace the target of a symbolic link, not the link. A dangling link may be a volume that is not mounted.
        let path =
            if named.is_symlink() { fs::canonicalize(named).map_err(unreadable)? } else { named.into() };
        refuse_devices(&path).map_err(unreadable)?;
        let lock = lock(&path)?;
        recover(&path).map_err(unreadable)?;
        Ok(NodesFile { path, _lock: lock, texts: Mutex::default(), parts: Mutex::default() })
    }

    /// Reads the in-sync records. Only a node that has had to do with an in-sync set has the file. A voter whose
    /// file is damaged has lost its memory, and with it its seats, as if its disk were new.
    pub fn read_records(&self, history: &Journal) -> Result<Option<Records>, String> {
        let path = self.records_path();
        let parse = |bytes: &[u8], has_sum| {
            let text = input::text_of(bytes);
            let (parsed, (records, copy)) = (Records::parse(&text)?, copy::split(&text));
            *self.parts.lock() =
                Parts { records: Some(records), nodes: if has_sum { copy } else { String::new() } };
            Ok(parsed)
        };
        let recovered =
            refuse_devices(&path).and_then(|()| recover(&path)).map_err(|error| error.to_string());
        let found = recovered.and_then(|_| damaged::read(&path, parse)).map_err(|why| {
            format!(
                "Can't read {}: {why}. It has this node's votes on in-sync sets. Remove it on this one node, and the voters are chosen anew.",
                path.display()
            )
        })?;
        match found {
            Found::Absent => Ok(None),
            Found::Sound(records) => Ok(Some(records)),
            Found::Damaged(fault) => {
                set_small_file_aside(&path, &fault, "gives up its votes", history).map(|()| None)
            }
        }
    }

    /// Reads `nodes.conf`, after the records. `tls` is `tls-cluster`, which says what kind the one port in an old file is.
    /// A missing file is damage only if the node still `has_data`: people remove both to make a node new.
    pub fn read_nodes(
        &self,
        tls: bool,
        has_data: bool,
        history: &Journal,
    ) -> Result<Option<NodesConf>, String> {
        // Redis takes a node's name in any encoding. Elsewhere in the file, the parser refuses bytes that are not UTF-8.
        let parse = |bytes: &[u8]| NodesConf::parse_file(&input::text_of(bytes), tls);
        let found = input::read(&self.path);
        let copy = self.parts.lock().nodes.clone();
        if let Ok(conf) = parse(copy.as_bytes()) {
            let fault = match &found {
                Err(error) if error.kind() == ErrorKind::NotFound && !has_data => None,
                Err(error) => damaged::fault_behind(error),
                Ok(bytes) => copy::fault_of(bytes, &copy).map(String::from).or_else(|| {
                    parse(bytes).err().map(|error| format!("line {} is not understood", error.line))
                }),
            };
            if let Some(fault) = fault {
                self.keep_damaged(&fault, history)?;
                return Ok(Some(conf));
            }
        }
        let bytes = match found {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|error| unreadable(&self.path, &error))?,
        };
        // A node that has records has written `nodes.conf` before.
        if bytes.is_empty() && !self.records_path().exists() {
            return Ok(None);
        }
        parse(&bytes).map(Some).map_err(|error| {
            format!(
                "{error}. Correct {}, or remove it to start as a new node that knows no cluster. If other nodes have its data, move all its files away, and run `redoubtctl add`.",
                self.path.display()
            )
        })
    }

    /// Reports that `nodes.conf` is damaged, and keeps it under a second name until the start replaces it.
    fn keep_damaged(&self, fault: &str, history: &Journal) -> Result<(), String> {
        let records = self.records_path();
        let action = format!("takes its id and its cluster from {}", records.display());
        history.add(Event::report_damage(&self.path, fault, &action));
        let kept =
            damaged::keep(&self.path, self.path.parent().unwrap_or(Path::new("."))).map_err(|error| {
                format!("Can't keep the damaged {}: {error}. Make room in its folder.", self.path.display())
            })?;
        // A start that fails leaves the file damaged, and a supervisor repeats that start.
        if damaged::is_surplus(&kept) {
            damaged::discard(&kept);
        }
        Ok(())
    }

    /// Replaces the text of `nodes.conf`; it is on disk when this returns. The copy is written at the same time, so that it
    /// adds no sync to a failover.
    pub fn write(&self, text: &str) -> Result<(), String> {
        self.parts.lock().nodes = text.into();
        let Some(with_copy) = self.parts.lock().text() else { return self.put(&self.path, text) };
        let put_copy = || self.put(&self.records_path(), &with_copy);
        std::thread::scope(|scope| {
            let thread =
                std::thread::Builder::new().name("cluster-copy".into()).spawn_scoped(scope, put_copy);
            self.put(&self.path, text)?;
            thread.ok().and_then(|thread| thread.join().ok()).unwrap_or_else(put_copy)
        })
    }

    /// Replaces the records in `nodes.conf.insync`; they are on disk when this returns.
    pub fn write_records(&self, records: &str) -> Result<(), String> {
        self.parts.lock().records = Some(records.into());
        let text = self.parts.lock().text().unwrap_or_default();
        self.put(&self.records_path(), &text)
    }

    fn put(&self, path: &Path, text: &str) -> Result<(), String> {
        self.texts.lock().remove(path);
        write(path, text)?;
        self.texts.lock().insert(path.into(), text.into());
        Ok(())
    }

    fn records_path(&self) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(".insync");
        path.into()
    }
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!(
        "Loading the cluster node config from {}: {error}. Correct the file, or the directive 'cluster-config-file'.",
        path.display()
    )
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
#[path = "file_tests.rs"]
mod tests;
