//! `adoption.json`: the servers that `deploy` has yet to replace, and the files with which Redoubt runs beside them.
//!
//! Redis knows neither the in-sync set nor the folder's users. So the members first get *interim* files, which have the
//! folder's settings with the old users and logins, and without the set. The record leaves the folder when the last server has gone.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::folder::files::{self, CTL, SENTINEL};
use crate::folder::key::Key;
use crate::folder::settings::Settings;
use crate::folder::{Folder, Result};

/// The settings that keep their old values until all members are Redoubt's.
const LATER: [&str; 17] = [
    "masteruser",
    "masterauth",
    "target-sync-replicas",
    "rdb-version",
    "cluster-down-on-silent-host",
    "sentinel auth-user",
    "sentinel auth-pass",
    "sentinel sentinel-user",
    "sentinel sentinel-pass",
    "sentinel strict-trust",
    "sentinel down-on-silent-host",
    "sentinel recover-after-power-cut",
    "sentinel node",
    "sentinel vip",
    "password",
    "sentinel-user",
    "sentinel-password",
];

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// By the hosts' names.
    pub hosts: BTreeMap<String, OldHost>,
    /// By the groups' names: the old lines of the settings that change later.
    pub groups: BTreeMap<String, OldLines>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OldHost {
    /// By their ports.
    pub servers: BTreeMap<u16, OldServer>,
    /// The agent takes the place of keepalived.
    pub stops_keepalived: bool,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OldServer {
    pub unit: String,
    pub file: String,
    /// The path of a cluster node's `nodes.conf`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_file: Option<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OldLines {
    pub node: String,
    pub sentinel: String,
    pub ctl: String,
}

/// The two kinds of interim files.
#[derive(Clone, Copy, PartialEq)]
pub enum Stage {
    /// Old servers still run, and all members of a group need the same users.
    Mixed,
    /// The members have the folder's users, but do not log in as those yet.
    NewUsers,
}

fn is_later(name: &str, key: &Key, stage: Stage) -> bool {
    // In `redoubtctl.conf`, `user` is a login. In a member's file it declares one.
    LATER.contains(&key.name.as_str()) || (key.name == "user" && (name == CTL || stage == Stage::Mixed))
}

/// The lines of an old file that the interim ones keep, apart from its users.
pub fn later_lines(name: &str, old: &Settings) -> String {
    old.iter()
        .filter(|(key, _)| is_later(name, key, Stage::NewUsers))
        .map(|(_, line)| format!("{}\n", line.text.trim()))
        .collect()
}

impl Record {
    /// Reads the record of a folder, if that has one.
    pub fn read(folder: &Path) -> Result<Option<Record>> {
        let path = folder.join(files::ADOPTION);
        let read = match redoubt_wire::input::read(&path) {
            Err(why) if why.kind() == ErrorKind::NotFound => return Ok(None),
            Err(why) => Err(why.to_string()),
            Ok(bytes) => {
                serde_json::from_slice(&redoubt_wire::input::decoded(&bytes)).map_err(|why| why.to_string())
            }
        };
        read.map_err(|why| {
            format!("Cannot read {}: {why}. Put back the file that `adopt` wrote.", path.display())
        })
    }

    /// The folder with the interim files. It is never saved.
    pub fn interim(&self, folder: &Folder, stage: Stage) -> Result<Folder> {
        let mut interim = folder.clone();
        for group in folder.group_names() {
            let old = self.groups.get(&group).ok_or_else(|| {
                format!(
                    "The group {group} is not among the adopted ones. Add it after this adoption is deployed."
                )
            })?;
            interim.choose(&group)?;
            let lens = interim.lens();
            for own in interim.hosts.values_mut() {
                for name in
                    Vec::from_iter(own.keys().filter(|it| files::is_server(it) || *it == CTL).cloned())
                {
                    let text = match name.as_str() {
                        CTL => &old.ctl,
                        SENTINEL => &old.sentinel,
                        _ => &old.node,
                    };
                    let model = Settings::parse(&name, text);
                    files::edit(own, &name, |file| {
                        let before = file.to_string();
                        for key in file.differences(&model) {
                            if is_later(&name, &key, stage) && !lens.is_others_line(&key) {
                                file.copy(&key, &model);
                            }
                        }
                        file.drop_emptied_paragraphs(&before);
                    });
                }
            }
        }
        interim.choose(folder.group_name()).map(|()| interim)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::hosts::init::tests::init;

    #[test]
    fn a_stored_record_gives_interim_files_with_the_old_logins_and_no_set() {
        let scratch = tempfile::tempdir().unwrap();
        let first = "--mode sentinel --master-name queues --no-tls --out @ 10.0.0.1 10.0.0.2 10.0.0.3";
        for line in [first, "--add-to @ --group sessions --mode sentinel"] {
            init(scratch.path(), &format!("{line} --memory 1gb")).unwrap();
        }
        let text = include_str!("../../../../../tests/stored/groups/adoption.json");
        std::fs::write(scratch.path().join(files::ADOPTION), text).unwrap();
        let record = Record::read(scratch.path()).unwrap().unwrap();
        assert_eq!(files::stored(&record).unwrap(), text);
        let [mixed, own] = &[Stage::Mixed, Stage::NewUsers].map(|stage| {
            record.interim(&Folder::read(scratch.path()).unwrap(), stage).unwrap().whole()["10.0.0.2"].clone()
        });
        assert!(
            mixed["node-6380.conf"].contains("user default")
                && !mixed["node-6380.conf"].contains("user replica")
        );
        let [node, sentinel] = ["node-6380.conf", SENTINEL].map(|name| files::settings(own, name));
        assert_eq!(
            ["masterauth", "target-sync-replicas"].map(|key| node.value(key).unwrap()),
            ["sessions-secret", "0"]
        );
        assert!(
            !node.has("masteruser")
                && node.has(Key::user("replica"))
                && !sentinel.has("sentinel strict-trust")
        );
        assert_eq!(sentinel.value(Key::sentinel("auth-pass", "queues")).unwrap(), "queues-secret");
        assert_eq!(
            files::settings(own, "groups/sessions/redoubtctl.conf").value("password").unwrap(),
            "sessions-secret"
        );
    }
}
