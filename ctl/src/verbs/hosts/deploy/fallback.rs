//! The state to which a host goes back when a change fails. No I/O.
//!
//! A host's old file is not its old state. `config set`, `user` and `password` change the members at once, and the files
//! only with the next `deploy`. The later change wins, so the old lines would undo those commands: they would lower a
//! `maxmemory` that is in use, or bring a revoked password back.

use std::collections::BTreeSet;

use redoubt_admin::deployment::{Deployment, Member};

use super::plan::{AGENT_UNIT, Machine, Site};
use crate::folder::files::{self, AGENT, CTL, Files};
use crate::folder::includes;
use crate::folder::key::{Key, is_secret};

/// The settings that commands have changed on these members.
pub fn commanded<'a>(members: impl Iterator<Item = &'a Member>) -> BTreeSet<Key> {
    let mut keys =
        BTreeSet::from_iter(members.flat_map(|it| it.info.config_differs.split(',').map(Key::from)));
    if keys.contains(&Key::user("default")) {
        keys.insert("requirepass".into());
    }
    keys
}

impl Site {
    /// The texts that these files get if the change fails, as far as they are not the present ones.
    pub fn fallback(&self, machine: &Machine, names: &[&str], commanded: &BTreeSet<Key>) -> Files {
        let (present, wanted) = (&machine.facts.files, self.wanted(machine));
        let (of_members, mut all) = (includes::read_by_members(present), Files::new());
        let has_new_secrets = files::revision(present) != files::revision(wanted);
        for &name in names.iter().filter(|name| present.contains_key(**name) && !machine.is_classic(name)) {
            let (mut file, new) = (files::settings(present, name), files::settings(wanted, name));
            let mut staying = file.differences(&new);
            if of_members.contains(name) {
                staying.retain(|key| commanded.contains(key));
            } else if !has_new_secrets {
                continue;
            } else if [AGENT, CTL].contains(&name) {
                staying.retain(|key| is_secret(&key.name));
            } else {
                // This is the revision, or a file with passwords.
                all.insert(name.into(), wanted[name].clone());
                continue;
            }
            if !staying.is_empty() {
                staying.iter().for_each(|key| file.copy(key, &new));
                all.insert(name.into(), file.to_string());
            }
        }
        all
    }

    /// Those of a host's units that may restart now. Another host may have failed, and left its part to this one.
    pub fn free_to_restart(
        &self,
        now: &Deployment,
        machine: &Machine,
        mut units: Vec<String>,
    ) -> Vec<String> {
        let works = |member: &Member| machine.has(member) && member.answers();
        if now.serving().any(|node| works(&node.member)) {
            units.retain(|unit| unit != AGENT_UNIT);
        }
        for member in now.members().filter(|member| works(member)) {
            let serves = now.serving().any(|node| node.member.address == member.address);
            let is_needed = serves || !now.losses().of_stop(|it| it.address == member.address).is_harmless();
            if is_needed && let Some((_, needed)) = self.place_of(member) {
                units.retain(|unit| *unit != needed.name);
            }
        }
        units
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::site;
    use super::*;

    #[test]
    fn what_commands_have_changed_is_not_taken_back() {
        let (mut site, node) = (site("sentinel"), "node-6379.conf");
        site.folder.raise_revision();
        let own = site.folder.hosts.get_mut("10.0.0.1").unwrap();
        *own.get_mut(node).unwrap() += "maxmemory 2gb\nlogfile /nowhere\n";
        *own.get_mut(CTL).unwrap() += "password later\ntls no\n";
        let texts = site.fallback(&site.machines[0], &[node, CTL], &["maxmemory".into()].into());
        assert!(texts[node].contains("maxmemory 2gb") && !texts[node].contains("logfile"));
        assert!(texts[CTL].contains("password later") && !texts[CTL].contains("tls no"));
    }
}
