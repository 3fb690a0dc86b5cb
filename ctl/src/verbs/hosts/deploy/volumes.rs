//! The reasons for which the members' data folders will not do. No I/O.

use redoubt_admin::terminal::joined;

use super::plan::{Machine, Site};
use crate::folder::files::{self, Files};
use crate::folder::{includes, volume};
use crate::table::size;

const LEAST_DISK_BYTES: u64 = 256 << 20;
/// With another value of these, or of `dir`, a member would start without its data or its role.
const PLACES: [&str; 5] =
    ["dbfilename", "appenddirname", "appendfilename", "cluster-config-file", "cluster-enabled"];

/// The data folders that a host's files name.
pub fn folders(own: &Files) -> Vec<String> {
    own.keys().filter(|name| files::is_server(name)).map(|name| volume::of_member(own, name)).collect()
}

impl Site {
    pub fn misfits_of_volumes(&self, machine: &Machine) -> Vec<String> {
        let (wanted, facts, mut all) = (self.wanted(machine), &machine.facts, Vec::new());
        if facts.is_blank() {
            for folder in folders(wanted) {
                if let Err(why) = volume::drop_in(&folder) {
                    all.push(format!("cannot keep data in {folder}: {why}. Choose another `dir`."));
                }
                if let Some(free) = facts.free_bytes.get(&folder).filter(|free| **free < LEAST_DISK_BYTES) {
                    all.push(format!("has only {} free for {folder}. Make room.", size(*free)));
                }
            }
            return all;
        }
        for name in includes::read_by_members(wanted) {
            let (present, new) = (facts.settings(name), files::settings(wanted, name));
            let mut changed =
                Vec::from_iter(PLACES.into_iter().filter(|key| present.value(*key) != new.value(*key)));
            let is_included_anew = files::is_server(name)
                && volume::of_member(&facts.files, name) != volume::of_member(wanted, name);
            if present.value("dir") != new.value("dir") || is_included_anew {
                changed.push("dir");
            }
            all.extend(changed.into_iter().map(|key| {
                format!("would not find its data with the new `{key}` in {name}. Change one host at a time: stop the member, move its data, change that line on the host too, and deploy.")
            }));
        }
        all
    }

    /// Objects if nodes have had data, and none has any now. Their start would found an empty deployment.
    pub fn loss_of_all_volumes(&self) -> Option<String> {
        let is_node = |name: &&String| files::port_of(name).is_some();
        let has_data = |machine: &Machine| {
            let own = self.wanted(machine);
            let runs = machine.facts.running.keys().any(|unit| unit.starts_with("redoubt-node@"));
            runs || own
                .keys()
                .filter(is_node)
                .any(|name| machine.facts.filled.contains(&volume::of_member(own, name)))
        };
        let emptied = Vec::from_iter(self.machines.iter().filter(|it| it.facts.had_data));
        if emptied.is_empty() || self.machines.iter().any(has_data) {
            return None;
        }
        Some(format!(
            "The nodes of {} have had data, and all data folders are missing or empty. If a volume is not mounted, add it to /etc/fstab on each host, and reboot them. \
             If the data are gone for good, run `sudo rm /etc/redoubt/*.had-data` on each host, and then `redoubtctl status`.",
            joined(emptied.iter().map(|it| &it.host), ", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::site;

    #[test]
    fn hosts_that_have_had_data_start_only_if_one_still_has_some() {
        let mut site = site("sentinel --data-dir /data");
        for machine in &mut site.machines {
            machine.facts.running.remove("redoubt-node@6379");
            machine.facts.filled.insert("/var/lib/redoubt/sentinel".into());
            machine.facts.had_data = true;
        }
        assert!(site.objections()[0].contains("all data folders are missing"));
        site.machines[2].facts.filled.insert("/data/node-6379".into());
        assert!(site.objections().is_empty());
    }

    #[test]
    fn a_copy_that_no_member_reads_moves_no_data() {
        let mut site = site("sentinel --data-dir /data");
        let own = site.folder.hosts.get_mut("10.0.0.1").unwrap();
        own.insert("node-6379 copy.conf".into(), own["node-6379.conf"].clone());
        assert_eq!(site.objections(), [""; 0]);
    }

    #[test]
    fn a_new_host_needs_room_on_its_volume() {
        let mut site = site("sentinel --data-dir /data");
        site.machines[1].facts = Default::default();
        site.machines[1].facts.free_bytes.insert("/data/node-6379".into(), 1 << 20);
        assert!(site.objections().concat().contains("free for /data/node-6379"));
    }
}
