//! Keeps the hosts' files true when hosts come and go. No I/O.
//!
//! The operator may edit any host's files, so they are never written anew. Only their lists of members change, and a new
//! host gets the settings in which all others agree.

use std::collections::BTreeSet;

use super::blueprint::Host;
use super::files::{self, AGENT, APPLICATION, CTL, Files, SENTINEL};
use super::key::Key;
use super::{Folder, Result, virtual_ip};

/// The settings that say who the members are, or which of them this is.
const OF_MEMBERS: [&str; 6] =
    ["bind", "bind-source-addr", "replicaof", "sentinel monitor", "sentinel node", "sentinel known-replica"];
/// The settings in which two sites differ. The last two are of an agent's file.
const OF_SITE: [&str; 4] = ["sentinel vip", "sentinels", "address", "interface"];

impl Folder {
    /// Gives the files of a new host the operator's changes to all other hosts.
    pub fn pass_settings_on(&self, host: &Host, new: &mut Files) {
        let beside =
            Vec::from_iter(self.blueprint.hosts_beside(host).filter_map(|it| self.hosts.get(&it.name)));
        // The new host may have the files of other groups already.
        let others = self.hosts.iter().filter(|(name, _)| **name != host.name).map(|(_, own)| own);
        let models = Vec::from_iter(others.filter(|files| files::are_declared(files)));
        let names = BTreeSet::from_iter(models.iter().flat_map(|own| own.keys()));
        // A witness need not have a file that only nodes include.
        let with_data = Vec::from_iter(models.iter().copied().filter(|own| !files::ports_in(own).is_empty()));
        // Only one host may have a node on some port. The first nodes then show which settings are each host's own.
        let first = files::node(self.blueprint.ports[0]);
        let firsts = Vec::from_iter(with_data.iter().map(|own| files::settings(own, &first)));
        let lens = self.lens();
        let individual = BTreeSet::from_iter(firsts.iter().flat_map(|file| file.differences(&firsts[0])));
        for name in names.into_iter().filter(|name| !name.starts_with("tls/host.")) {
            if files::has_settings(name) {
                let having = models.iter().filter(|own| own.contains_key(name));
                let all = Vec::from_iter(having.map(|own| files::settings(own, name)));
                files::edit(new, name, |file| {
                    for key in &file.differences(&all[0]) {
                        let is_common = match &all[..] {
                            [_] => !individual.contains(key),
                            _ => all.iter().all(|other| other.get(key) == all[0].get(key)),
                        };
                        let is_own_zone = key.name == super::zones::DIRECTIVE && file.has(key);
                        let is_of_site = self.blueprint.has_sites() && OF_SITE.contains(&&*key.name);
                        let is_of_others = OF_MEMBERS.contains(&&*key.name) || lens.is_others_line(key);
                        if is_common && !is_own_zone && !is_of_site && !is_of_others {
                            file.copy(key, &all[0]);
                        }
                    }
                });
            } else if let Some(model) = with_data.first().and_then(|own| own.get(name))
                && with_data.iter().all(|own| own.get(name).map_or("", String::as_str) == model)
            {
                new.insert(name.clone(), model.clone());
            }
        }
        virtual_ip::pass_on(&Vec::from_iter(with_data.into_iter().filter(|own| beside.contains(own))), new);
        self.pass_archive_on(new);
    }

    /// Writes the blueprint's hosts into the lists of all hosts, and into the files for applications.
    pub fn list_members(&mut self, joining: &[Host], keeps_quorum: bool) -> Result {
        let blueprint = &self.blueprint;
        for host in &blueprint.hosts {
            let Some(own) = self.hosts.get_mut(&host.name).filter(|own| files::are_declared(own)) else {
                continue;
            };
            let fresh = super::texts::of_host(blueprint, host, joining.contains(host));
            files::edit(own, CTL, |file| file.copy(&"address".into(), &files::settings(&fresh, CTL)));
            let Some(sentinels) = &blueprint.sentinels else { continue };
            let [monitor, node, replica] = &["monitor", "node", "known-replica"]
                .map(|option| Key::sentinel(option, &sentinels.master_name));
            files::edit(own, SENTINEL, |file| {
                let (fresh, quorum) = (files::settings(&fresh, SENTINEL), file.value(monitor));
                file.copy(monitor, &fresh);
                if keeps_quorum && let Some(quorum) = quorum {
                    file.update(monitor, &quorum);
                }
                file.copy(node, &fresh);
                // Without an in-sync set a new node takes writes, so only `add` may make it known, once it is found empty.
                let mut known = fresh.get(replica);
                // A cache has nothing to lose, and its Sentinels have to find all nodes after a loss of their disks.
                known.retain(|line| blueprint.is_cache || file.get(replica).contains(line));
                file.replace(replica, known.into_iter().cloned());
            });
            if blueprint.is_cache {
                // A node whose disk is emptied takes its first role again, which must not name a host that has left.
                let name = files::node(blueprint.ports[0]);
                files::edit(own, &name, |file| {
                    if file.has("replicaof") {
                        let before = file.to_string();
                        file.copy(&"replicaof".into(), &files::settings(&fresh, &name));
                        file.drop_emptied_paragraphs(&before);
                    }
                });
            }
            let list = blueprint.hosts_beside(host).map(|host| host.at(sentinels.port)).collect();
            if fresh.contains_key(AGENT)
                && files::edit(own, AGENT, |file| file.update_list("sentinels", list)) == Some(false)
            {
                return Err(format!(
                    "The list of Sentinels in {AGENT} of {host} cannot be changed. Write it on one line, in brackets."
                ));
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
