//! Keeps the hosts' files true when hosts come and go. No I/O.
//!
//! The operator may edit any host's files, so they are never written anew. Only their lists of members change, and a new
//! host gets the settings in which all others agree.

use super::Folder;
use super::Result;
use super::blueprint::Host;
use super::files::{self, AGENT, APPLICATION, CTL, Files, SENTINEL};
use super::lines;

/// Whether a setting says who the members are, or which of them this is.
fn is_of_members(key: &str) -> bool {
    let starts = ["bind", "replicaof", "sentinel monitor ", "sentinel node ", "sentinel known-replica "];
    starts.iter().any(|start| key.starts_with(start))
}

impl Folder {
    /// Gives the files of a new host the operator's changes to all other hosts.
    pub fn pass_settings_on(&self, new: &mut Files) {
        let models = Vec::from_iter(self.hosts.values().filter(|files| files::are_declared(files)));
        let Some(first) = models.first() else { return };
        for (name, model) in first.iter().filter(|(name, _)| !name.starts_with("tls/host.")) {
            let others = || models.iter().map(|files| files.get(name).map_or("", String::as_str));
            match new.get_mut(name).filter(|_| files::has_settings(name)) {
                Some(text) => {
                    for key in lines::differences(text, model) {
                        let wanted = lines::get(model, &key);
                        let is_common = others().all(|other| lines::get(other, &key) == wanted);
                        // A nested line of YAML can replace another, but has no meaning at the end of the file.
                        let has_place = name != AGENT
                            || matches!(wanted[..], [one] if !one.starts_with(' ') || lines::get(text, &key).len() == 1);
                        if is_common && has_place && !is_of_members(&key) {
                            lines::set(text, &key, &wanted);
                        }
                    }
                }
                None if others().all(|other| other == model) => drop(new.insert(name.clone(), model.clone())),
                None => {}
            }
        }
    }

    /// Writes the blueprint's hosts into the lists of all hosts, and into the files for applications.
    pub fn list_members(&mut self, joining: &[Host], keeps_quorum: bool) -> Result {
        let blueprint = &self.blueprint;
        let mut lists = vec![(CTL, "address".to_owned()), (AGENT, "sentinels:".into())];
        if let Some(sentinels) = &blueprint.sentinels {
            let key = |option| (SENTINEL, format!("sentinel {option} {}", sentinels.master_name));
            lists.extend(["monitor", "node", "known-replica"].map(key));
        }
        for host in &blueprint.hosts {
            let Some(own) = self.hosts.get_mut(&host.name).filter(|own| files::are_declared(own)) else {
                continue;
            };
            let fresh = super::texts::of_host(blueprint, host, joining.contains(host));
            for (name, key) in &lists {
                let (Some(text), Some(fresh)) = (own.get_mut(*name), fresh.get(*name)) else { continue };
                if *name == AGENT && !lines::get(text, key).iter().all(|line| line.contains(']')) {
                    return Err(format!(
                        "The list of Sentinels in {AGENT} of {host} cannot be changed. Write it on one line, in brackets."
                    ));
                }
                let quorum =
                    lines::value(text, key).filter(|_| keeps_quorum && key.starts_with("sentinel monitor "));
                let mut wanted = lines::get(fresh, key);
                // Without an in-sync set a new node takes writes, so only `add` may make it known, once it is found empty.
                wanted.retain(|line| !key.starts_with("sentinel known-replica ") || text.contains(line));
                lines::set(text, key, &wanted);
                if let Some(quorum) = quorum {
                    lines::update_last(text, key, &quorum);
                }
            }
        }
        self.write_clients();
        Ok(())
    }

    /// Makes the code for applications anew from the blueprint.
    pub fn write_clients(&mut self) {
        self.shared.extend(
            super::clients::files(&self.blueprint)
                .map(|(name, text)| (format!("{APPLICATION}/{name}"), text)),
        );
    }
}
