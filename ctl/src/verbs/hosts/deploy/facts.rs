//! The facts that a host reports: its resources, its programs, its services and its files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use redoubt_admin::terminal::printable;
use redoubt_admin::{Error, Result, error};

use super::network::Network;
use super::packages::{Kind, Platform};
use super::ssh::Ssh;
use crate::folder::files::{self, CTL, Files};
use crate::folder::settings::Settings;

#[derive(Clone, Default)]
pub struct Facts {
    pub platform: Platform,
    /// The version of the packages, if both are installed with the same.
    pub package: Option<String>,
    /// The version of the installed node, or nothing.
    pub version: String,
    pub is_from_sources: bool,
    /// The kernel's release, as `uname -r` prints it.
    pub kernel: String,
    pub systemd: Option<u32>,
    pub forbids_user_namespaces: bool,
    /// A drop-in turns `PrivateUsers` of our units off.
    pub waives_private_users: bool,
    pub memory_bytes: u64,
    /// The free space for each folder that was asked about.
    pub free_bytes: BTreeMap<String, u64>,
    /// Those of these folders that have data.
    pub filled: BTreeSet<String>,
    /// The time of a small write with a sync on the data's disk, in µs. Only a host with `appendfsync everysec` measures it.
    pub sync_us: Option<u64>,
    pub clock_ahead_secs: i64,
    pub addresses: Vec<IpAddr>,
    pub interfaces: Vec<String>,
    pub networks: Vec<Network>,
    pub listening: BTreeSet<u16>,
    /// The ports of other hosts that neither take nor refuse a connection from this one.
    pub silent: Vec<String>,
    /// A change is not proven yet, and the host still has what it replaced.
    pub is_on_trial: bool,
    /// That change includes the agent's file.
    pub has_agent_on_trial: bool,
    /// A node has had data here at some start.
    pub had_data: bool,
    /// The files of the members that have had data.
    pub noted: Vec<String>,
    pub has_data: bool,
    /// `deploy` has taken the host out of a deployment, and its data are still there.
    pub is_removed: bool,
    /// The units that run, each with whether its program has been replaced since its start.
    pub running: BTreeMap<String, bool>,
    pub enabled: BTreeSet<String>,
    /// The timer of the nightly backup is enabled, or the operator has masked it.
    pub has_backup_choice: bool,
    pub runs_installed_archiver: bool,
    /// The archiver is enabled, and runs the program that is installed.
    pub has_current_archiver: bool,
    pub archive_drop_in: String,
    pub files: Files,
    /// The files of all groups. The other fields are narrowed to one (`neighbours.rs`).
    pub whole: Files,
    /// Like `running`, for the units that only other groups use so far.
    pub others_running: BTreeMap<String, bool>,
    /// The ports of the group on which such a unit listens already.
    pub shared_ports: Vec<u16>,
    /// The symbolic links among the files, which are not read.
    pub links: Vec<String>,
}

impl Facts {
    /// Asks a host. It also tries each `ADDRESS/PORT` among the `places`, and looks at each `/FOLDER`.
    pub fn of(ssh: &Ssh, host: &str, places: &[String]) -> Result<Facts> {
        let action = Vec::from_iter(["facts"].into_iter().chain(places.iter().map(String::as_str)));
        let said = ssh.run(host, &action, &[])?;
        Facts::parse(&said, (redoubt_history::unix_ms() / 1000) as i64).ok_or_else(|| no_answer(host))
    }

    fn parse(said: &str, now_secs: i64) -> Option<Facts> {
        let mut facts = Facts::default();
        for [kind, value, more] in split(said) {
            let (words, bytes) =
                (value.split_whitespace(), || value.trim().parse::<u64>().ok()?.checked_mul(1024));
            match kind {
                "architecture" => {
                    let kind = if more == "rpm" { Kind::Rpm } else { Kind::Debian };
                    facts.platform = Platform { kind, architecture: value.into() };
                }
                "packages" => {
                    let both =
                        value.trim_end_matches(',').split_once(',').filter(|(one, other)| one == other);
                    facts.package =
                        both.and_then(|(one, _)| one.strip_prefix("installed ")).map(String::from);
                }
                "version" => facts.version = value.into(),
                "from-sources" => facts.is_from_sources = true,
                "kernel" => facts.kernel = value.into(),
                "systemd" => facts.systemd = value.parse().ok(),
                "user-namespaces" => facts.forbids_user_namespaces = value == "0",
                "drop-ins" => facts.waives_private_users = value.lines().any(turns_private_users_off),
                "memory" => facts.memory_bytes = bytes()?,
                "disk" => drop(facts.free_bytes.insert(more.into(), bytes()?)),
                "sync-us" => facts.sync_us = value.parse().ok(),
                "filled" => drop(facts.filled.insert(value.into())),
                "had-data" => {
                    facts.had_data = true;
                    facts.noted.push(value.into());
                }
                "agent-on-trial" => facts.has_agent_on_trial = true,
                "on-trial" => facts.is_on_trial = true,
                "networks" => facts.networks = value.lines().filter_map(Network::parse).collect(),
                "addresses" => facts.addresses = words.filter_map(|word| word.parse().ok()).collect(),
                "interfaces" => facts.interfaces = words.map(String::from).collect(),
                "listening" => {
                    facts.listening = words.filter_map(|hex| u16::from_str_radix(hex, 16).ok()).collect()
                }
                "silent" => facts.silent.push(value.replace('/', ":")),
                "data" => facts.has_data = !value.is_empty(),
                "removed" => facts.is_removed = true,
                "runs" => drop(facts.running.insert(value.into(), is_replaced(more))),
                "enabled" => drop(facts.enabled.insert(value.into())),
                "backup-timer" => facts.has_backup_choice = ["enabled", "masked"].contains(&value),
                "archiver" => {
                    facts.runs_installed_archiver = !is_replaced(value);
                    facts.has_current_archiver = facts.runs_installed_archiver && more.starts_with("enabled");
                }
                "archive-drop-in" => facts.archive_drop_in = value.into(),
                "link" => facts.links.push(value.into()),
                // The installation leaves these empty.
                "file" if more.is_empty() && [CTL, files::AGENT, files::ARCHIVE].contains(&value) => {}
                "file" if files::is_managed(value) => {
                    facts.files.insert(value.into(), redoubt_wire::input::text_of(more.as_bytes()));
                }
                "clock" => {
                    return Some(Facts {
                        clock_ahead_secs: value.parse::<i64>().ok()?.checked_sub(now_secs)?,
                        ..facts
                    });
                }
                _ => {}
            }
        }
        None
    }

    /// Whether no member has run here, or its volume is gone.
    pub fn is_blank(&self) -> bool {
        !self.has_data && self.running.is_empty()
    }

    /// Whether the host has files of some deployment, and not just the examples of `make install`.
    pub fn is_configured(&self) -> bool {
        self.files.contains_key(CTL)
    }

    pub fn settings(&self, name: &str) -> Settings {
        files::settings(&self.files, name)
    }

    pub fn text(&self, name: &str) -> &str {
        self.files.get(name).map_or("", String::as_str)
    }
}

/// The kind and the two values of each fact that a host has printed. Its login scripts may have printed something before.
pub fn split(said: &str) -> Vec<[&str; 3]> {
    Vec::from_iter(said.split('\0').skip(1)).as_chunks().0.to_vec()
}

pub fn no_answer(host: &str) -> Error {
    error!("{} has not described itself. Check that --ssh leads to a shell there.", printable(host))
}

/// Whether a process's program, as `/proc` names it, has been replaced since its start.
pub fn is_replaced(program: &str) -> bool {
    program.ends_with(" (deleted)")
}

fn turns_private_users_off(line: &str) -> bool {
    let (name, value) = line.split_once('=').unwrap_or_default();
    name.trim() == "PrivateUsers" && ["no", "false", "off", "0"].contains(&value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_names_no_file_outside_of_its_folder_and_half_an_answer_is_none() {
        let said = "Welcome\n|file|../a|x|file|/b|x|file|tls/../../c|x|file|-it's here|x|clock|7||"
            .replace('|', "\0");
        let facts = Facts::parse(&said, 10).unwrap();
        assert_eq!(Vec::from_iter(facts.files.keys()), ["-it's here"]);
        assert_eq!(facts.clock_ahead_secs, -3);
        assert!(Facts::parse(&said[..said.len() - 3], 10).is_none());
    }
}
