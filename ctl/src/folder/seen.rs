//! The record of the hosts' files as this copy of the folder last saw them. With it, `deploy` notices others' edits.
//!
//! The record has digests only, so a revoked password does not live on in it. The folder works without it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use redoubt_wire::acl::PasswordHash;
use serde::{Deserialize, Serialize};

use super::files::{self, Files, TRUSTED};
use super::key::Key;
use super::{Folder, Result};

pub const SEEN: &str = ".seen.json";

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct Seen {
    /// The states in which this copy may have left each host. After a run that has not ended there are several.
    pub hosts: BTreeMap<IpAddr, BTreeSet<State>>,
    /// The digest of each value that `config set` has set from this copy since the last `deploy`, by directive.
    pub commands: BTreeMap<String, String>,
    /// A cluster's placements before those steps of an unfinished run that may give a replica another shard.
    pub placements: Vec<Placement>,
}

/// The files of a host, by their names.
pub type State = BTreeMap<String, Digests>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Digests {
    pub text: String,
    /// The digest of each of the file's [`parts`], by the digest of its key, which in a mistyped line may be a secret.
    parts: BTreeMap<String, String>,
}

/// The nodes of a cluster at one moment, by their addresses.
#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub struct Placement {
    pub unix_ms: u64,
    pub nodes: BTreeMap<String, Place>,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub struct Place {
    pub run_id: String,
    /// The address of the master of the node's shard.
    pub master: String,
    /// The node had no other data than its shard's, in memory or set aside.
    pub is_plain_copy: bool,
    /// No failover in its shard could lose an acknowledged write.
    pub is_lossless: bool,
}

impl Seen {
    pub fn read(path: &Path) -> Result<Seen> {
        let read = match redoubt_wire::input::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Seen::default()),
            Err(error) => Err(error.to_string()),
            Ok(bytes) => serde_json::from_slice(&redoubt_wire::input::decoded(&bytes))
                .map_err(|error| error.to_string()),
        };
        read.map_err(|why| {
            format!(
                "Cannot read {}: {why}. Delete it, and look for other people's changes in the next plan of `deploy`.",
                path.display()
            )
        })
    }

    pub fn save(&self, path: &Path) -> Result {
        let text = serde_json::to_string_pretty(self).map_err(|error| error.to_string())?;
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        super::write(path.parent().unwrap_or(Path::new("")), &[(name, text + "\n")].into())
    }
}

impl Folder {
    /// The file with this group's record.
    pub fn record_path(&self) -> PathBuf {
        let folders = self.lens().folder.map(|name| Path::new(redoubt_admin::groups::FOLDER).join(name));
        self.path.join(folders.unwrap_or_default()).join(SEEN)
    }

    /// Begins the record of a folder that `init` or `rebuild` has just written.
    pub fn begin_record(&self) -> Result {
        let hosts = self.blueprint.hosts.iter().map(|it| (it.address, [state(&self.hosts[&it.name])].into()));
        Seen { hosts: hosts.collect(), ..Seen::default() }.save(&self.record_path())
    }
}

impl Digests {
    pub fn part(&self, key: &Key) -> Option<&String> {
        self.parts.get(&digest(&key.to_string()))
    }
}

pub fn digest(text: &str) -> String {
    PasswordHash::of(text.as_bytes()).to_string()[..16].into()
}

pub fn state(own: &Files) -> State {
    let digests = |name: &str| Digests {
        text: digest(&own[name]),
        parts: parts(own, name).into_iter().map(|(key, part)| (digest(&key.to_string()), part)).collect(),
    };
    own.keys().map(|name| (name.clone(), digests(name))).collect()
}

/// The digests of the parts of a file that change independently: its settings, its authorities, or else all of it.
pub fn parts(own: &Files, name: &str) -> BTreeMap<Key, String> {
    let Some(text) = own.get(name) else { return BTreeMap::new() };
    if name == TRUSTED {
        return files::certificates_in(text).map(|it| (digest(&it).as_str().into(), digest(&it))).collect();
    }
    if !files::has_settings(name) {
        return [("".into(), digest(text))].into();
    }
    let mut all = BTreeMap::<Key, String>::new();
    for (key, line) in files::settings(own, name).iter() {
        let part = all.entry(key.clone()).or_default();
        *part = digest(&format!("{part}\0{}", line.words.join("\0")));
    }
    all
}
