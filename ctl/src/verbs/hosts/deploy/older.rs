//! Files for hosts that run release 0.3, or go back to it. Its programs refuse a directive that they do not know.
//!
//! The folder keeps such lines, so that the hosts get them again with the next upgrade.

use std::collections::BTreeSet;

use redoubt_admin::terminal::joined;

use super::plan::{Machine, Site};
use crate::folder::files;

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
            for name in Vec::from_iter(own.keys().filter(|name| files::is_server(name)).cloned()) {
                let before = own[&name].clone();
                files::edit(&mut own, &name, |file| {
                    let newer = Vec::from_iter(
                        file.iter().map(|(key, _)| key.clone()).filter(|key| key.is_since_0_4()),
                    );
                    newer.iter().for_each(|key| file.replace(key, []));
                    file.drop_emptied_paragraphs(&before);
                    left_out.extend(newer);
                });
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

    /// Whether a file on a host has a directive that the host's programs are not to know.
    pub fn is_too_new(&self, machine: &Machine, name: &str) -> bool {
        self.for_older_programs.contains_key(&machine.host.name)
            && files::is_server(name)
            && machine.facts.settings(name).iter().any(|(key, _)| key.is_since_0_4())
    }
}
