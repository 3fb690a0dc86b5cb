//! Files for hosts that run release 0.3, or go back to it. Its programs refuse a directive that they do not know, and
//! its agent has to be told its interface.
//!
//! The folder keeps such lines, so that the hosts get them again with the next upgrade.

use std::collections::BTreeSet;

use redoubt_admin::deployment::Deployment;
use redoubt_admin::terminal::joined;

use super::network;
use super::plan::{Machine, Site};
use crate::folder::files::{self, AGENT, Files};
use crate::folder::key::Key;

impl Site {
    /// Takes the newer directives out of the files for such hosts. Returns a warning if there are any.
    pub fn fit_files_to_programs(&mut self) -> Option<String> {
        let mut left_out = BTreeSet::new();
        for machine in &self.machines {
            let version = self.packages.as_ref().map_or(&machine.facts.version, |packages| &packages.version);
            if !version.starts_with("0.3.") {
                continue;
            }
            let mut own = self.folder.hosts[&machine.host.name].clone();
            for name in Vec::from_iter(own.keys().cloned()) {
                let (before, newer) = (own[&name].clone(), newer_keys(&own, &name));
                if !newer.is_empty() {
                    files::edit(&mut own, &name, |file| {
                        newer.iter().for_each(|key| file.replace(key, []));
                        file.drop_emptied_paragraphs(&before);
                    });
                }
                left_out.extend(newer);
            }
            if let Some(text) = network::with_interfaces(&own, &machine.facts) {
                own.insert(AGENT.into(), text);
            }
            self.for_older_programs.insert(machine.host.name.clone(), own);
        }
        (!left_out.is_empty()).then(|| {
            format!(
                "[WARNING] Release 0.3 lacks {}. Its hosts get their files without that.",
                joined(left_out, " and ")
            )
        })
    }

    /// Whether the programs that a host is to have would refuse one of its present files.
    pub fn is_too_new(&self, Machine { host, facts }: &Machine, name: &str) -> bool {
        let lacks_interface = name == AGENT && network::with_interfaces(&facts.files, facts).is_some();
        self.for_older_programs.contains_key(&host.name)
            && (lacks_interface || !newer_keys(&facts.files, name).is_empty())
    }

    /// Objections to settings that commands have changed. A member may keep those in its state, where no file of the
    /// folder reaches them.
    pub fn settings_too_new(&self, deployment: &Deployment) -> Vec<String> {
        let mut all = Vec::new();
        for member in deployment.members() {
            if self
                .place_of(member)
                .is_some_and(|(it, _)| self.for_older_programs.contains_key(&it.host.name))
            {
                let differing = member.info.config_differs.split(',').map(Key::from);
                all.extend(differing.filter(Key::is_since_0_4).map(|key| {
                    format!("A command has changed {key} on {member}, and release 0.3 would not start with that. Write the value into the folder, and deploy it with the present release first.")
                }));
            }
        }
        all
    }

    /// Objects to leaving out the lines by which applications log in.
    pub fn logins_too_new(&self) -> Option<String> {
        let hosts = self.for_older_programs.keys().map(|host| &self.folder.hosts[host]);
        let keys = hosts.flat_map(|own| own.keys().flat_map(move |name| newer_keys(own, name)));
        let logins = BTreeSet::from_iter(keys.filter(|key| key.name.ends_with("-user")));
        (!logins.is_empty()).then(|| {
            format!(
                "Release 0.3 lacks `{}`, and would lock out applications that send no user name or no login. Deploy newer packages, or give the applications a login with a name and remove those lines from the folder.",
                joined(logins, "`, `")
            )
        })
    }
}

/// The settings in a file that release 0.3 lacks. Any file may be included by a member's.
fn newer_keys(own: &Files, name: &str) -> Vec<Key> {
    files::settings(own, name).iter().map(|(key, _)| key.clone()).filter(Key::is_since_0_4).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn simple_logins_are_not_left_out_for_an_older_release() {
        for (options, objects) in [("sentinel --simple-login", true), ("sentinel --cache", false)] {
            let mut site = super::super::tests::site(options);
            site.machines[0].facts.version = "0.3.0".into();
            site.fit_files_to_programs().unwrap();
            assert_eq!(site.objections().concat().contains("would lock out"), objects, "{options}");
        }
    }
}
