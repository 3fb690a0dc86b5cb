//! Files for hosts that run release 0.3 or 0.4, or go back to it. Its programs refuse a directive that they do not know,
//! and the agent of release 0.3 has to be told its interface.
//!
//! The folder keeps such lines, so that the hosts get them again with the next upgrade.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_admin::deployment::Deployment;
use redoubt_admin::terminal::joined;

use super::network;
use super::plan::{Machine, Site};
use crate::folder::files::{self, AGENT, Files};
use crate::folder::key::Key;

/// An earlier release that reads the files of `init`, apart from some lines.
struct Release {
    name: &'static str,
    lacks: fn(&Key) -> bool,
    needs_interface: bool,
}

const RELEASES: [Release; 2] = [
    Release { name: "0.3", lacks: Key::is_since_0_4, needs_interface: true },
    Release { name: "0.4", lacks: Key::is_since_0_5, needs_interface: false },
];

impl Release {
    /// The settings in a file that this release lacks. Any file may be included by a member's.
    fn lacked_keys(&self, own: &Files, name: &str) -> Vec<Key> {
        files::settings(own, name).iter().map(|(key, _)| key.clone()).filter(self.lacks).collect()
    }

    /// The agent's file with the interfaces, if this release needs them and the file lacks them.
    fn agent_file(&self, own: &Files, machine: &Machine) -> Option<String> {
        if self.needs_interface { network::with_interfaces(own, &machine.facts) } else { None }
    }
}

impl Site {
    /// The earlier release that a host is to run, if any.
    fn older_release(&self, machine: &Machine) -> Option<&'static Release> {
        let version = self.packages.as_ref().map_or(&machine.facts.version, |packages| &packages.version);
        RELEASES.iter().find(|release| version.starts_with(&format!("{}.", release.name)))
    }

    /// Takes the newer directives out of the files for such hosts. Returns a warning if there are any.
    pub fn fit_files_to_programs(&mut self) -> Option<String> {
        let mut left_out = BTreeMap::<&str, BTreeSet<Key>>::new();
        for machine in &self.machines {
            let Some(release) = self.older_release(machine) else { continue };
            let mut own = self.folder.hosts[&machine.host.name].clone();
            for name in Vec::from_iter(own.keys().cloned()) {
                let (before, newer) = (own[&name].clone(), release.lacked_keys(&own, &name));
                if !newer.is_empty() {
                    files::edit(&mut own, &name, |file| {
                        newer.iter().for_each(|key| file.replace(key, []));
                        file.drop_emptied_paragraphs(&before);
                    });
                    left_out.entry(release.name).or_default().extend(newer);
                }
            }
            if let Some(text) = release.agent_file(&own, machine) {
                own.insert(AGENT.into(), text);
            }
            self.for_older_programs.insert(machine.host.name.clone(), own);
        }
        let warning = |(release, keys): (&&str, &BTreeSet<Key>)| {
            format!(
                "[WARNING] Release {release} lacks {}. Its hosts get their files without that.",
                joined(keys, " and ")
            )
        };
        (!left_out.is_empty()).then(|| joined(left_out.iter().map(warning), "\n"))
    }

    /// Whether the programs that a host is to have would refuse one of its present files.
    pub fn is_too_new(&self, machine: &Machine, name: &str) -> bool {
        let Some(release) = self.older_release(machine) else { return false };
        let present = &machine.facts.files;
        (name == AGENT && release.agent_file(present, machine).is_some())
            || !release.lacked_keys(present, name).is_empty()
    }

    /// Objections to settings that commands have changed. A member may keep those in its state, where no file of the
    /// folder reaches them.
    pub fn settings_too_new(&self, deployment: &Deployment) -> Vec<String> {
        let mut all = Vec::from_iter(self.sites_too_new(Some(deployment)));
        for member in deployment.members() {
            if let Some(release) = self.place_of(member).and_then(|(machine, _)| self.older_release(machine))
            {
                let differing = member.info.config_differs.split(',').map(Key::from);
                all.extend(differing.filter(release.lacks).map(|key| {
                    format!("A command has changed {key} on {member}, and release {} would not start with that. Write the value into the folder, and deploy it with the present release first.", release.name)
                }));
            }
        }
        all
    }

    /// Objects to programs that cannot read a record with a serving site, which the `deployment` or else the folder names.
    pub fn sites_too_new(&self, deployment: Option<&Deployment>) -> Option<String> {
        let has_sites =
            deployment.map_or(self.folder.blueprint.has_sites(), |now| now.serving_site().is_named());
        let is_older = self.goes_back() || self.machines.iter().any(|it| self.older_release(it).is_some());
        (has_sites && is_older).then(|| {
            "Releases before 0.5 know no standby site. Deploy newer packages, or first remove the standby as docs/standby.md says."
                .into()
        })
    }

    /// Objects to leaving out the lines by which applications log in. Only release 0.3 lacks those.
    pub fn logins_too_new(&self) -> Option<String> {
        let mut logins = BTreeSet::new();
        for machine in &self.machines {
            let (Some(release), own) = (self.older_release(machine), &self.folder.hosts[&machine.host.name])
            else {
                continue;
            };
            let keys = own.keys().flat_map(|name| release.lacked_keys(own, name));
            logins.extend(keys.filter(|key| key.name.ends_with("-user")));
        }
        (!logins.is_empty()).then(|| {
            format!(
                "Release 0.3 lacks `{}`, and would lock out applications that send no user name or no login. Deploy newer packages, or give the applications a login with a name and remove those lines from the folder.",
                joined(logins, "`, `")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn release_0_4_gets_its_files_without_the_limit_for_silent_hosts_and_with_all_else() {
        for mode in ["sentinel --simple-login", "cluster"] {
            let mut site = super::super::tests::site(mode);
            site.machines[0].facts.version = "0.4.0".into();
            assert!(site.fit_files_to_programs().unwrap().contains("Release 0.4 lacks"));
            let text = |at: usize| String::from_iter(site.wanted(&site.machines[at]).values().cloned());
            assert!(!text(0).contains("silent-host") && text(0).contains("sync-when-alone"));
            assert!(text(1).contains("silent-host"));
            assert_eq!(site.logins_too_new(), None);
        }
    }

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
