//! The facts that one group's part of `deploy` needs about the other groups on the same hosts.
//!
//! A host's facts are narrowed to the group, and its files are widened again when they are written. The Sentinel's file is
//! shown as if the other groups' lines were deployed already, and written with those lines as the host has them. So each
//! group's lines reach a host in that group's own turn.

use redoubt_admin::Result;
use redoubt_admin::deployment::Member;

use super::facts::Facts;
use super::plan::{AGENT_UNIT, Machine, SENTINEL_UNIT, Site};
use super::ssh::Ssh;
use super::{Run, enter_as_deployed};
use crate::ctl::Ctl;
use crate::folder::blueprint::Host;
use crate::folder::files::{self, AGENT, ARCHIVE, CTL, SENTINEL};
use crate::folder::key::Key;
use crate::folder::{Folder, volume};
use crate::verbs::maintenance::restart;

impl Facts {
    /// Like [`Facts::of`], as the group that the folder shows sees the host.
    pub fn of_group(ssh: &Ssh, folder: &Folder, host: &Host, places: &[String]) -> Result<Facts> {
        let group = folder.lens().folder.map(|name| format!("group={name}"));
        let mut facts =
            Facts::of(ssh, &host.name, &Vec::from_iter(group.into_iter().chain(places.to_vec())))?;
        facts.narrow(folder, host);
        Ok(facts)
    }

    pub fn narrow(&mut self, folder: &Folder, host: &Host) {
        let (lens, blueprint) = (folder.lens(), &folder.blueprint);
        self.whole.clone_from(&self.files);
        if lens.is_clear() {
            return;
        }
        self.files = lens.view(&self.whole);
        let monitor = lens.master.as_ref().map(|master| Key::sentinel("monitor", master));
        if !monitor.is_some_and(|key| self.settings(SENTINEL).has(key)) {
            self.files.remove(SENTINEL);
        } else if let Some(wanted) = folder.hosts.get(&host.name).and_then(|own| own.get(SENTINEL)) {
            let (present, text) = (&self.whole[SENTINEL], lens.with_others_of(&self.whole[SENTINEL], wanted));
            self.files.insert(SENTINEL.into(), text.clone());
            // The comments above the other groups' lines come with those.
            if text != *present
                && self
                    .settings(SENTINEL)
                    .differences(&files::settings(&folder.hosts[&host.name], SENTINEL))
                    .is_empty()
            {
                self.files.insert(SENTINEL.into(), wanted.clone());
            }
        }
        let is_others = |unit: &String| match unit.as_str() {
            SENTINEL_UNIT => !self.files.contains_key(SENTINEL),
            AGENT_UNIT => !self.files.contains_key(AGENT),
            node => lens.is_others_node(&format!("{}.conf", node.replace("redoubt-node@", "node-"))),
        };
        self.others_running = self.running.extract_if(.., |unit, _| is_others(unit)).collect();
        if self.others_running.contains_key(SENTINEL_UNIT) {
            self.shared_ports.extend(blueprint.sentinels.iter().map(|it| it.port));
        }
        let own_nodes = Vec::from_iter(blueprint.ports.iter().map(|port| files::node(*port)));
        self.had_data = own_nodes.iter().any(|name| self.noted.contains(name));
        // Only a host of this folder may have data that are none of the group's business.
        if files::revision(&self.whole).first() == folder.revision().first() {
            let wanted = folder.hosts.get(&host.name).unwrap_or(&self.files);
            let is_filled =
                own_nodes.iter().any(|name| self.filled.contains(&volume::of_member(wanted, name)));
            let was_asked = !self.free_bytes.is_empty();
            self.has_data &=
                is_filled || self.files.contains_key(SENTINEL) || (!was_asked && self.is_configured());
        }
    }
}

impl Site {
    /// The path and the text that one of the group's files gets on a host.
    pub fn on_host(&self, machine: &Machine, name: &str, text: &str) -> (String, String) {
        let (lens, whole) = (self.folder.lens(), &machine.facts.whole);
        match name {
            SENTINEL => {
                (name.into(), lens.with_others_of(text, whole.get(SENTINEL).map_or("", String::as_str)))
            }
            _ => lens.unfold(whole, name, text),
        }
    }

    /// The other groups' services on a host that may read one of these files.
    pub fn other_readers<'a>(&self, machine: &'a Machine, names: &[&str]) -> Vec<&'a String> {
        let is_shared =
            |name: &&str| !files::has_settings(name) && ![ARCHIVE, files::REVISION, CTL].contains(name);
        let units = machine.facts.others_running.keys();
        units.filter(|_| names.iter().any(is_shared)).collect()
    }

    /// Whether a host's agent serves another group too, whose master may be there.
    pub fn shares_agent(&self, machine: &Machine) -> bool {
        self.folder.lens().has_others_in_agent(&machine.facts.whole)
    }
}

impl Run<'_> {
    /// Restarts the other groups' nodes on a host whose programs are on trial, so that the trial covers them. That also takes
    /// their masters off the host before its agent restarts. A group that is not whole waits for its own turn.
    pub fn upgrade_neighbours(&self, machine: &Machine, restart_unit: impl Fn(&str) -> Result) -> Result {
        let site = self.site;
        if !site.leaving.is_empty() || site.machines.iter().any(|it| it.facts.is_blank()) {
            return Ok(());
        }
        let unit_of = |port: u16| format!("redoubt-node@{port}");
        for group in site.folder.groups.iter().filter(|it| it.name != site.folder.group_name()) {
            let runs_on = |it: &Machine| {
                let own = group.blueprint.hosts.iter().filter(|host| host.address == it.host.address);
                let mut ports = own.flat_map(|host| group.blueprint.ports_of(host));
                ports.all(|port| it.facts.others_running.contains_key(&unit_of(*port)))
            };
            let is_outdated = |port: u16| {
                let is_replaced = machine.facts.others_running.get(&unit_of(port));
                is_replaced.is_some_and(|is_replaced| *is_replaced || site.lacks_packages(machine))
            };
            if !site.machines.iter().all(runs_on)
                || !group.blueprint.ports.iter().any(|port| is_outdated(*port))
            {
                continue;
            }
            let is_due = |it: &Member| machine.has(it) && !it.is_sentinel() && is_outdated(it.address.port);
            restart::some(&self.neighbour(&group.name)?, is_due, |it| {
                restart_unit(&unit_of(it.address.port))
            })?;
        }
        Ok(())
    }

    fn neighbour(&self, name: &str) -> Result<Ctl> {
        let (mut folder, mut ctl) = (self.site.folder.clone(), self.ctl.twin());
        folder.choose(name)?;
        ctl.begin_steps();
        enter_as_deployed(&mut ctl, &folder).map(|()| ctl)
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::Step;
    use super::*;
    use crate::folder::files::Files;
    use crate::verbs::hosts::init::tests::init;

    /// A group's view of hosts that run on these files.
    fn site(folder: &Folder, name: &str, on_hosts: &std::collections::BTreeMap<String, Files>) -> Site {
        let mut folder = folder.clone();
        folder.choose(name).unwrap();
        let machine = |host: &Host| {
            let files = on_hosts[&host.name].clone();
            let nodes = files::ports_in(&files).into_iter().map(|port| format!("redoubt-node@{port}"));
            let enabled = std::collections::BTreeSet::from_iter(
                nodes.chain([SENTINEL_UNIT, AGENT_UNIT].map(String::from)),
            );
            let running = enabled.iter().map(|unit| (unit.clone(), false)).collect();
            let (version, memory_bytes) = ("0.5.0".into(), 1 << 30);
            let mut facts = Facts {
                files,
                running,
                enabled,
                version,
                memory_bytes,
                has_data: true,
                has_backup_choice: true,
                ..Facts::default()
            };
            facts.narrow(&folder, host);
            Machine { host: host.clone(), facts }
        };
        let machines = folder.blueprint.hosts.iter().map(machine).collect();
        Site { folder, packages: None, machines, leaving: Vec::new(), adopted: Vec::new(), edits: Vec::new() }
    }

    #[test]
    fn a_new_groups_lines_reach_the_hosts_in_its_own_turn_and_its_memory_counts_for_all() {
        let scratch = tempfile::tempdir().unwrap();
        let hosts = "--no-tls --out @ 10.0.0.1 10.0.0.2 10.0.0.3";
        init(
            scratch.path(),
            &format!("--mode sentinel --master-name old --vip 10.0.0.100 --memory 1gb {hosts}"),
        )
        .unwrap();
        let mut on_hosts = Folder::read(scratch.path()).unwrap().whole();
        init(scratch.path(), "--add-to @ --group new --mode sentinel --vip 10.0.0.101 --memory 1gb").unwrap();
        let folder = Folder::read(scratch.path()).unwrap();
        for (name, has_new_lines) in [("old", false), ("new", true)] {
            let site = site(&folder, name, &on_hosts);
            assert_eq!(site.is_new(), has_new_lines);
            assert!(site.lack_of_memory(&site.machines[0]).unwrap().contains("--group"));
            for machine in &site.machines {
                let placed = site
                    .differing(machine)
                    .into_iter()
                    .map(|it| site.on_host(machine, it, &site.wanted(machine)[it]));
                let own = on_hosts.get_mut(&machine.host.name).unwrap();
                own.extend(placed);
                assert_eq!(
                    [SENTINEL, AGENT].map(|file| own[file].contains("10.0.0.101")),
                    [has_new_lines; 2]
                );
            }
        }
        assert_eq!(on_hosts, folder.whole());
        for name in ["old", "new"] {
            assert!(matches!(site(&folder, name, &on_hosts).plan(None)[..], [Step::Join]));
        }
    }
}
