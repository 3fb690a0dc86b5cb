//! The changes that others have made since this copy of the folder saw the hosts. No I/O.
//!
//! A setting has three values: the folder's, the host's, and the one that this copy last saw there. If the host's is
//! neither of the other two, somebody else has changed it, and `deploy` would undo that.

use std::collections::BTreeSet;

use redoubt_admin::deployment::notes::SET_SIZE;
use redoubt_admin::deployment::{Deployment, Member};
use redoubt_admin::terminal::joined;
use redoubt_admin::{Result, printable_error};
use redoubt_wire::acl::PasswordHash;

use super::changes;
use super::plan::{Machine, Site};
use crate::folder::files::{self, AGENT, Files, REVISION, TRUSTED};
use crate::folder::includes;
use crate::folder::key::Key;
use crate::folder::seen::{self, Seen, State, digest};
use crate::folder::settings::{Line, Settings};

impl Site {
    /// Whether a host's files change only when somebody deploys or edits them. Members rewrite classic files.
    fn has_still_files(&self, machine: &Machine) -> bool {
        !self.adopted.contains(&machine.host.name)
    }

    fn states<'a>(&self, seen: &'a Seen, machine: &Machine) -> Option<&'a BTreeSet<State>> {
        if machine.facts.is_blank() || !self.has_still_files(machine) {
            return None;
        }
        seen.hosts.get(&machine.host.address)
    }

    /// The parts of a host's file that others have changed, and that the folder's file would undo.
    fn foreign_parts(&self, states: &BTreeSet<State>, machine: &Machine, name: &str) -> BTreeSet<Key> {
        // The revision has a check of its own, and a file that is missing has nothing to lose.
        if name == REVISION || machine.facts.text(name).is_empty() {
            return BTreeSet::new();
        }
        let (theirs, ours) =
            (seen::parts(&machine.facts.files, name), seen::parts(self.wanted(machine), name));
        let was_seen = |key: &Key| states.iter().any(|state| part_in(state, name, key) == theirs.get(key));
        let keys = theirs.keys().chain(ours.keys());
        let mut foreign = BTreeSet::from_iter(
            keys.filter(|key| theirs.get(key) != ours.get(key) && !was_seen(key)).cloned(),
        );
        if self.has_outdated_list(machine, name) {
            foreign.remove(&"sentinels".into());
        }
        foreign
    }

    /// Whether this is the agent's file, and its list of Sentinels differs from the folder's only in its order, or in hosts
    /// that this run sets up or removes. `recover` leaves such a list, and `deploy` has to complete it.
    fn has_outdated_list(&self, machine: &Machine, name: &str) -> bool {
        let (AGENT, Some(sentinels)) = (name, &self.folder.blueprint.sentinels) else { return false };
        let [theirs, ours] = [&machine.facts.files, self.wanted(machine)].map(|own| {
            let file = files::settings(own, AGENT);
            Vec::from_iter(file.get("sentinels").iter().flat_map(|line| line.words.clone()))
        });
        let joining = self.machines.iter().filter(|it| it.facts.is_blank()).map(|it| &it.host);
        let leaving = self.leaving.iter().map(|it| &it.host);
        let changing = BTreeSet::from_iter(joining.chain(leaving).map(|host| host.at(sentinels.port)));
        let staying = |list: Vec<String>| &BTreeSet::from_iter(list) - &changing;
        theirs != ours && staying(theirs) == staying(ours)
    }

    /// The refusal of a run that would undo other people's changes to files.
    pub fn foreign_edits(&self, seen: &Seen, has_merged: bool) -> Vec<String> {
        let mut all = Vec::new();
        for machine in &self.machines {
            let Some(states) = self.states(seen, machine) else { continue };
            for name in self.differing(machine) {
                let keys = self.foreign_parts(states, machine, name);
                if !keys.is_empty() {
                    let change = describe(name, &keys, &machine.facts.files, self.wanted(machine));
                    all.push(format!("    on {}, {change}", machine.host));
                }
            }
        }
        if !all.is_empty() {
            all.insert(
                0,
                "Somebody has changed the hosts since this copy of the folder saw them. It would undo that:"
                    .into(),
            );
            all.push(match has_merged {
                true => "These cannot be merged with the folder's own edits. Write the hosts' lines into the folder, or add --overwrite.".into(),
                false => "Pass --merge to take their changes into the folder, or --overwrite to undo them.".into(),
            });
        }
        all
    }

    /// The refusal of a run if a host's files are `now` other than those on which its plan rests.
    pub fn late_edit(&self, machine: &Machine, now: &Files) -> Option<String> {
        if !self.has_still_files(machine) {
            return None;
        }
        let name =
            self.wanted(machine).keys().find(|name| now.get(*name) != machine.facts.files.get(*name))?;
        Some(format!("Somebody has changed {name} on {} since this run began. Run it again.", machine.host))
    }

    /// Takes other people's changes into the folder, wherever its operator has not changed the same part.
    pub fn merge(&mut self, seen: &Seen) {
        let mut merged = BTreeSet::new();
        for machine in &self.machines {
            let Some(states) = self.states(seen, machine) else { continue };
            let (theirs, old) = (&machine.facts.files, &self.folder.hosts[&machine.host.name]);
            let (mut new, mut taken) = (old.clone(), Vec::new());
            for (name, text) in theirs {
                let (ours, mut keys) = (seen::parts(old, name), self.foreign_parts(states, machine, name));
                keys.retain(|key| states.iter().all(|state| part_in(state, name, key) == ours.get(key)));
                if keys.is_empty() {
                    continue;
                }
                let own_text = old.get(name).map(|text| digest(text));
                let is_unedited =
                    states.iter().all(|state| state.get(name).map(|it| &it.text) == own_text.as_ref());
                if is_unedited && !self.has_outdated_list(machine, name) {
                    new.insert(name.clone(), text.clone());
                } else if files::has_settings(name) {
                    let model = files::settings(theirs, name);
                    files::edit(&mut new, name, |file| keys.iter().for_each(|key| file.copy(key, &model)));
                }
                if new.get(name) != old.get(name) {
                    taken.push(changes::of_file(name, old, &new));
                    merged.extend(keys.into_iter().map(|key| (name.clone(), key)));
                }
            }
            if !taken.is_empty() {
                self.edits.push(format!("Take from {} into the folder: {}.", machine.host, taken.join(", ")));
                self.folder.hosts.insert(machine.host.name.clone(), new);
            }
        }
        merged.iter().for_each(|(name, key)| self.pass_on(name, key));
    }

    /// Gives new and emptied hosts a merged part of a file, if all other hosts agree in it.
    fn pass_on(&mut self, name: &str, key: &Key) {
        let (blank, used): (Vec<_>, Vec<_>) = self.machines.iter().partition(|it| it.facts.is_blank());
        let models = used.iter().map(|it| self.folder.hosts[&it.host.name].clone());
        let models = Vec::from_iter(models.filter(|own| own.contains_key(name)));
        let values = BTreeSet::from_iter(models.iter().map(|own| seen::parts(own, name).remove(key)));
        // One host alone does not show that the part is not about itself.
        let ([model, _, ..], 1) = (&models[..], values.len()) else { return };
        for machine in blank {
            let own = self.folder.hosts.entry(machine.host.name.clone()).or_default();
            if files::has_settings(name) {
                files::edit(own, name, |file| file.copy(key, &files::settings(model, name)));
            } else {
                own.insert(name.into(), model[name].clone());
            }
        }
    }

    /// The refusal of a run that would undo other people's commands. Those hold until their line in the file is edited.
    pub fn foreign_commands(&self, seen: &Seen, deployment: &Deployment) -> Vec<String> {
        let is_raised = (0..deployment.shards.len()).any(|at| deployment.size_before_raise(at).is_some());
        let mut all = Vec::new();
        for member in deployment.members() {
            let Some((machine, unit)) = self.place_of(member) else { continue };
            if !self.has_still_files(machine) {
                continue;
            }
            let both = [&machine.facts.files, self.wanted(machine)];
            let [old, new] = both.map(|own| includes::settings(own, &unit.file));
            // `user` and `password` raise the revision of the copy from which they are run.
            let has_changed_users = files::revision(both[0]) != files::revision(both[1]);
            for key in member.info.config_differs.split(',').map(Key::from) {
                let is_ours =
                    if key.name == "user" { has_changed_users } else { is_raised && key.name == SET_SIZE };
                if is_ours || old.get(&key) == new.get(&key) {
                    continue;
                }
                let Some([running, wanted]) = values(deployment, member, &key, &new) else { continue };
                if running != wanted && seen.commands.get(&key.name) != Some(&digest(&running)) {
                    let shown = changes::value(&key, &[&Line::new(&key, &[running])], false);
                    let to = shown.map_or(String::new(), |value| format!(" to {value}"));
                    all.push(format!(
                        "A command has changed {key}{to} on {member}, and the folder's edit would undo that."
                    ));
                }
            }
        }
        if !all.is_empty() {
            all.push("Write what the members have into the folder, or pass --overwrite.".into());
        }
        all
    }

    /// A warning if files change on hosts of which this copy has no record. A merge is not possible then.
    pub fn unseen(&self, seen: &Seen, merges: bool) -> Result<Option<String>> {
        let used = self.machines.iter().filter(|it| !it.facts.is_blank() && self.has_still_files(it));
        let unseen = used.filter(|it| self.states(seen, it).is_none() && !self.differing(it).is_empty());
        let hosts = joined(unseen.map(|it| &it.host), ", ");
        let lack = format!("This copy of the folder has no record of {hosts} yet");
        match (hosts.is_empty(), merges) {
            (true, _) => Ok(None),
            (false, false) => Ok(Some(format!("{lack}. Check that the plan undoes nobody's changes."))),
            (false, true) => Err(printable_error!(
                "{lack}, so --merge cannot tell your edits from those of others. `deploy --dry-run` lists both. Write theirs \
                 into the folder, and leave --merge out."
            )),
        }
    }

    /// Notes all states in which the steps may leave the hosts. In a change of certificates they trust `all_authorities`.
    pub fn note_start(&self, seen: &mut Seen, all_authorities: &str) {
        for machine in &self.machines {
            if !self.has_still_files(machine) {
                seen.hosts.remove(&machine.host.address);
                continue;
            }
            let mut between = self.deployed(machine);
            between.entry(TRUSTED.into()).and_modify(|text| *text = all_authorities.into());
            // A host that an earlier run has left halfway may yet go back to its files from before.
            let states = seen.hosts.entry(machine.host.address).or_default();
            states.extend([&machine.facts.files, &between, &self.deployed(machine)].map(seen::state));
        }
    }

    /// The record of a run that has taken all its steps.
    pub fn seen_at_end(&self) -> Seen {
        let mut seen = Seen::default();
        for machine in &self.machines {
            seen.hosts.insert(machine.host.address, [seen::state(&self.deployed(machine))].into());
        }
        seen
    }

    /// A host's files after the run, which deletes none.
    fn deployed(&self, machine: &Machine) -> Files {
        machine.facts.files.clone().into_iter().chain(self.wanted(machine).clone()).collect()
    }
}

fn part_in<'a>(state: &'a State, name: &str, key: &Key) -> Option<&'a String> {
    state.get(name)?.part(key)
}

fn describe(name: &str, parts: &BTreeSet<Key>, old: &Files, new: &Files) -> String {
    match files::has_settings(name) {
        true => changes::of_keys(name, parts, old, new),
        false => changes::of_file(name, old, new),
    }
}

/// A setting as a member has it and as a file has it, if the two can be compared. Of a user, the passwords count.
fn values(deployment: &Deployment, member: &Member, key: &Key, file: &Settings) -> Option<[String; 2]> {
    if key.name == "user" {
        let running = member.users.as_ref()?.get(&key.subject).map_or("", String::as_str);
        let declared = file.get(key).pop()?.words.iter().map(String::as_str);
        Some([hashes(running.split(' '))?, hashes(declared)?])
    } else if let Some(option) = key.name.strip_prefix("sentinel ") {
        let sentinel = deployment.sentinels.iter().find(|it| it.member.address == member.address)?;
        let is_single = key.subject == deployment.name && file.get(key).len() == 1;
        is_single.then_some([sentinel.master.get(option)?.clone(), file.value(key)?])
    } else {
        let running = deployment.node_at(&member.address)?.config.as_ref()?.get(&key.name)?;
        Some([running.clone(), includes::node_value(key, &file.get(key))?])
    }
}

/// The hashes of a user's passwords, unless one is in a file.
fn hashes<'a>(rules: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut all = BTreeSet::new();
    for rule in rules {
        if rule.starts_with("password-file=") {
            return None;
        }
        all.extend(rule.strip_prefix('#').map(String::from));
        all.extend(rule.strip_prefix('>').map(|password| PasswordHash::of(password.as_bytes()).to_string()));
    }
    Some(joined(all, " "))
}
