//! The groups of a folder. No I/O.
//!
//! The hosts have the authority, the certificates, the agents, and the Sentinels with their logins. A group has its name,
//! mode, ports, memory, logins, virtual IP and archive. A [`Folder`] shows one group at a time, through that group's [`Lens`].
//!
//! `deployment.json` is a [`Blueprint`] while there is only the first group, and otherwise a list of groups with a blueprint
//! each. Earlier releases refuse the list, and so cannot damage the groups that they do not know.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use redoubt_admin::groups::{FIRST_CLUSTER, FOLDER};
use redoubt_admin::terminal::joined;
use serde::{Deserialize, Serialize};

use super::blueprint::{Blueprint, Host, is_plain_name};
use super::files::{self, APPLICATION, CTL, Files, SENTINEL};
use super::key::Key;
use super::lens::Lens;
use super::settings::{Line, Settings};
use super::{Folder, Result, includes};

/// A name has to fit into that of a unit, and into a Sentinel's history.
const LONGEST_NAME: usize = 64;

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Groups {
    #[serde(rename = "groups")]
    all: Vec<Group>,
    /// The groups that were removed. Their data are still on the hosts, so their names and ports stay taken.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    removed: BTreeMap<String, Vec<u16>>,
    /// The group that the folder shows. Its blueprint in `all` may be outdated.
    #[serde(skip)]
    at: usize,
    /// All files of each host, as they were when that group was chosen.
    #[serde(skip)]
    files: BTreeMap<String, Files>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    pub name: String,
    /// The folder began with this group, whose files therefore are not in `groups`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_first: bool,
    pub blueprint: Blueprint,
}

impl Groups {
    pub(super) fn of(blueprint: Blueprint) -> Groups {
        let name = blueprint.sentinels.as_ref().map_or(FIRST_CLUSTER, |it| &it.master_name).to_owned();
        Groups::of_all(vec![Group { name, is_first: true, blueprint }])
    }

    pub(super) fn of_all(all: Vec<Group>) -> Groups {
        Groups { all, removed: BTreeMap::new(), at: 0, files: BTreeMap::new() }
    }

    /// Reads `deployment.json`.
    pub(super) fn parse(text: &str) -> Result<Groups> {
        let is_list =
            serde_json::from_str::<serde_json::Value>(text).is_ok_and(|it| it.get("groups").is_some());
        let read =
            if is_list { serde_json::from_str(text) } else { serde_json::from_str(text).map(Groups::of) };
        let groups: Groups = read.map_err(|why| why.to_string())?;
        if groups.all.is_empty()
            || groups.all.iter().any(|it| it.blueprint.ports.is_empty() || it.blueprint.hosts.is_empty())
        {
            return Err("it names no port or no host.".into());
        }
        groups.all.iter().filter(|it| !it.is_first).try_for_each(|it| check_name(&it.name))?;
        Ok(groups)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Group> {
        self.all.iter()
    }

    pub fn are_several(&self) -> bool {
        self.all.len() > 1
    }

    pub(super) fn take_files(&mut self, host: &str, files: Files) {
        self.files.insert(host.into(), files);
    }

    fn others(&self) -> impl Iterator<Item = &Group> {
        self.all.iter().enumerate().filter(|(at, _)| *at != self.at).map(|(_, group)| group)
    }
}

pub fn check_name(name: &str) -> Result {
    if is_plain_name(name) && name.len() <= LONGEST_NAME && files::is_managed(name) {
        return Ok(());
    }
    Err(format!(
        "{name:?} cannot name a group. Take up to {LONGEST_NAME} letters and digits, and after the first of them also . - _"
    ))
}

impl Folder {
    pub fn group_name(&self) -> &str {
        &self.groups.all[self.groups.at].name
    }

    pub fn lens(&self) -> Lens {
        let (own, others) = (&self.groups.all[self.groups.at], || self.groups.others());
        Lens {
            folder: (!own.is_first).then(|| own.name.clone()),
            master: self.blueprint.sentinels.as_ref().map(|it| it.master_name.clone()),
            other_ports: others().flat_map(|it| it.blueprint.ports.clone()).collect(),
            other_masters: others()
                .filter(|it| it.blueprint.sentinels.is_some())
                .map(|it| it.name.clone())
                .collect(),
        }
    }

    /// The names of all groups. Those come first that use most of what the hosts share: the agents, and then the Sentinels.
    pub fn group_names(&self) -> Vec<String> {
        let mut all = Vec::from_iter(self.groups.iter());
        all.sort_by_key(|it| (it.blueprint.sentinels.is_none(), it.blueprint.virtual_ip().is_none()));
        all.into_iter().map(|it| it.name.clone()).collect()
    }

    /// All files of each host, with the changes to this group.
    pub fn whole(&self) -> BTreeMap<String, Files> {
        let lens = self.lens();
        if lens.is_clear() {
            return self.hosts.clone();
        }
        let mut whole = self.groups.files.clone();
        for (host, own) in &self.hosts {
            lens.merge(whole.entry(host.clone()).or_default(), own);
        }
        whole
    }

    /// Shows another group from now on. The changes to this one stay.
    pub fn choose(&mut self, name: &str) -> Result {
        let Some(at) = self.groups.iter().position(|it| it.name == name) else {
            return Err(format!(
                "{} has no group {name}. It has {}.",
                self.path.display(),
                self.group_names().join(", ")
            ));
        };
        self.set_aside();
        self.show(at);
        Ok(())
    }

    /// Makes the same change to each of the other groups.
    pub fn for_other_groups(&mut self, mut change: impl FnMut(&mut Folder) -> Result) -> Result {
        let own = self.group_name().to_owned();
        for name in self.group_names().iter().filter(|name| **name != own) {
            self.choose(name)?;
            change(self).map_err(|why| format!("In the group {name}: {why}"))?;
        }
        if self.groups.are_several() { self.choose(&own) } else { Ok(()) }
    }

    fn set_aside(&mut self) {
        self.groups = Groups { files: self.whole(), ..self.current_groups() };
        let shared = self.placed_shared();
        self.placed.extend(shared);
        self.shared.clear();
    }

    pub(super) fn show(&mut self, at: usize) {
        self.groups.at = at;
        self.blueprint = self.groups.all[at].blueprint.clone();
        self.blueprint.borrows_sentinels = self.blueprint.sentinels.is_some()
            && self.groups.all[..at].iter().any(|it| it.blueprint.sentinels.is_some());
        let lens = self.lens();
        let view =
            |host: &Host| self.groups.files.get(&host.name).map(|all| lens.view(all)).unwrap_or_default();
        self.hosts = self.blueprint.hosts.iter().map(|host| (host.name.clone(), view(host))).collect();
        self.follow_files();
    }

    /// The groups with this one's blueprint, and with its copy of what they share.
    fn current_groups(&self) -> Groups {
        let mut groups = self.groups.clone();
        groups.all[groups.at].blueprint = self.blueprint.clone();
        groups.all.iter_mut().for_each(|group| group.blueprint.share_sentinels_of(&self.blueprint));
        groups
    }

    /// The text of `deployment.json`.
    pub(super) fn stored(&self) -> Result<String> {
        if self.lens().is_clear() && self.groups.removed.is_empty() {
            return files::stored(&self.blueprint);
        }
        files::stored(&self.current_groups())
    }

    /// The folder of this group's files for applications.
    pub fn application_path(&self) -> PathBuf {
        self.path.join(application_of(&self.groups.all[self.groups.at]))
    }

    /// The shared files by their paths. Each group's applications get the authority, and the certificate if they need one.
    pub(super) fn placed_shared(&self) -> Files {
        let mut placed = Files::new();
        for (name, text) in &self.shared {
            let Some(inner) = name.strip_prefix(&format!("{APPLICATION}/")) else {
                placed.insert(name.clone(), text.clone());
                continue;
            };
            let is_for_all = inner.ends_with(".crt") || inner.ends_with(".key");
            for group in self.groups.iter().filter(|it| is_for_all || it.name == self.group_name()) {
                placed.insert(format!("{}/{inner}", application_of(group)), text.clone());
            }
        }
        placed
    }

    /// The first port above those of all groups, also of the removed ones.
    pub fn next_port(&self) -> u16 {
        let used = self
            .groups
            .iter()
            .flat_map(|it| &it.blueprint.ports)
            .chain(self.groups.removed.values().flatten());
        used.max().map_or(0, |port| port.saturating_add(1))
    }

    /// Adds a group without files, and shows it.
    pub fn add_group(&mut self, name: &str, blueprint: Blueprint) -> Result {
        check_name(name)?;
        if self.groups.iter().any(|it| it.name.eq_ignore_ascii_case(name)) {
            return Err(format!("{} has a group {name} already. Choose another name.", self.path.display()));
        }
        if self.groups.removed.contains_key(name) {
            return Err(format!(
                "The hosts still have data and backups of a former group {name}. Choose another name."
            ));
        }
        if self.hosts.contains_key(FOLDER) {
            return Err(format!(
                "The groups need the folder of the host {FOLDER}. Replace that host, and name it by its address."
            ));
        }
        self.set_aside();
        self.groups.all.push(Group { name: name.into(), is_first: false, blueprint });
        self.show(self.groups.all.len() - 1);
        Ok(())
    }

    /// Gives a host this group's `new` files. A Sentinel's file that the host has already gets only what it lacks.
    pub fn take_in(&mut self, host: &Host, mut new: Files) {
        let shared = self.groups.files.get(&host.name).map(|all| self.lens().view(all));
        let own = self.hosts.entry(host.name.clone()).or_insert(shared.unwrap_or_default());
        if let (Some(sentinels), true) = (&self.blueprint.sentinels, own.contains_key(SENTINEL)) {
            let fresh = files::settings(&new, SENTINEL);
            files::edit(own, SENTINEL, |file| add_master(file, &fresh, &sentinels.master_name));
            new.remove(SENTINEL);
        }
        own.extend(new);
    }

    /// Gives a new group's `redoubtctl.conf` the login with which the other groups' reach the Sentinels.
    pub fn log_in_as_the_others(&mut self) {
        for (host, own) in self.hosts.iter_mut().filter(|_| self.blueprint.borrows_sentinels) {
            let all =
                self.groups.files.get(host).map(|all| files::settings_of(all, |name| name.ends_with(CTL)));
            let Some(model) = all.unwrap_or_default().into_iter().find(|it| it.has("sentinel-password"))
            else {
                continue;
            };
            files::edit(own, CTL, |file| {
                ["sentinel-user", "sentinel-password"].map(|key| file.copy(&key.into(), &model))
            });
        }
    }

    /// Takes this group out of the list and of the shared files, and shows another. Returns the paths of its own files.
    pub fn drop_group(&mut self) -> Vec<String> {
        let (lens, name) = (self.lens(), self.group_name().to_owned());
        let password = self.blueprint.passwords.as_ref().map(|it| format!(">{}", it.application));
        let is_used = |rule: &String| {
            self.nodes_of_others().iter().any(|it| it.iter().any(|(_, line)| line.words.contains(rule)))
        };
        let unused = password.filter(|rule| !is_used(rule));
        let mut own_files = Vec::from_iter(self.blueprint.ports.iter().map(|port| files::node(*port)));
        own_files.extend([CTL, files::ARCHIVE].map(|name| lens.path_of(name)));
        if lens.master.is_some() && lens.other_masters.is_empty() {
            own_files.extend([SENTINEL, files::AGENT].map(String::from));
        }
        for own in self.hosts.values_mut() {
            files::edit(own, SENTINEL, |file| drop_master(file, &name, unused.as_deref()));
            own.entry(files::AGENT.into()).and_modify(String::clear);
        }
        self.shared.clear();
        self.set_aside();
        let gone = self.groups.all.remove(self.groups.at);
        let mut paths = vec![application_of(&gone)];
        for (host, all) in &mut self.groups.files {
            paths.extend(
                own_files
                    .iter()
                    .filter(|name| all.remove(*name).is_some())
                    .map(|name| format!("{host}/{name}")),
            );
        }
        self.groups.removed.insert(gone.name, gone.blueprint.ports);
        self.show(0);
        paths
    }

    /// Refuses a port or a virtual IP that two groups would use.
    pub fn check_groups(&self) -> Result {
        let (groups, mut users) = (self.current_groups(), BTreeMap::new());
        for (name, ports) in &groups.removed {
            users.extend(
                ports
                    .iter()
                    .map(|port| (format!("Port {port}"), format!("the data of the former group {name}"))),
            );
        }
        let mut has_sentinels = false;
        for Group { name, blueprint, .. } in groups.iter() {
            let blueprint = Blueprint { borrows_sentinels: has_sentinels, ..blueprint.clone() };
            has_sentinels |= blueprint.sentinels.is_some();
            let mut ports =
                BTreeSet::from_iter(blueprint.hosts.iter().flat_map(|host| blueprint.member_ports(host)));
            ports.retain(|port| {
                !blueprint.borrows_sentinels || blueprint.sentinels.as_ref().is_none_or(|it| it.port != *port)
            });
            ports.extend(blueprint.all_http_ports());
            let address = blueprint.virtual_ip().map(|ip| format!("The virtual IP {}", ip.address));
            for used in ports.iter().map(|port| format!("Port {port}")).chain(address) {
                if let Some(other) = users.insert(used.clone(), format!("the group {name}")) {
                    return Err(format!(
                        "{used} would serve both {other} and the group {name}. Choose another."
                    ));
                }
            }
        }
        Ok(())
    }

    pub fn others_have_agents(&self) -> bool {
        self.groups.others().any(|it| it.blueprint.virtual_ip().is_some())
    }

    /// The settings of all nodes of the other groups.
    pub fn nodes_of_others(&self) -> Vec<Settings> {
        let (lens, mut all) = (self.lens(), Vec::new());
        for own in self.groups.files.values() {
            all.extend(
                own.keys().filter(|name| lens.is_others_node(name)).map(|name| includes::settings(own, name)),
            );
        }
        all
    }

    /// Changes the `redoubtctl.conf` of the other groups, which log in to the same Sentinels.
    pub fn edit_logins_of_others(&mut self, change: impl Fn(&mut Settings)) {
        let own_path = self.lens().path_of(CTL);
        for all in self.groups.files.values_mut() {
            for name in
                Vec::from_iter(all.keys().filter(|name| name.ends_with(CTL) && **name != own_path).cloned())
            {
                files::edit(all, &name, &change);
            }
        }
    }

    /// Gives the revision to the hosts that have no member of this group.
    pub(super) fn pass_revision_on(&mut self, text: &str) {
        let hosts = BTreeSet::from_iter(
            self.groups.others().flat_map(|it| &it.blueprint.hosts).map(|it| it.name.clone()),
        );
        for (_, all) in
            self.groups.files.iter_mut().filter(|(host, all)| hosts.contains(*host) && !all.is_empty())
        {
            all.insert(files::REVISION.into(), text.into());
        }
    }

    /// Fails if the operator has written further masters into the Sentinels' files, whose lines `what` would leave wrong.
    pub fn demand_known_masters(&self, what: &str) -> Result {
        let mut unknown = BTreeSet::new();
        for own in self.hosts.values() {
            for (key, _) in files::settings(own, SENTINEL).iter() {
                if key.is_monitor() && self.groups.iter().all(|group| group.name != key.subject) {
                    unknown.insert(key.subject.clone());
                }
            }
        }
        if unknown.is_empty() {
            return Ok(());
        }
        Err(format!(
            "{SENTINEL} in {} also has {}, and {what} knows only {}. Take the other masters out of the folder's files, run this \
             again, and write them for each host again before you deploy.",
            self.path.display(),
            joined(&unknown, ", "),
            self.group_names().join(", ")
        ))
    }
}

impl Blueprint {
    /// Takes over the settings of the Sentinels, if both groups have them.
    pub fn share_sentinels_of(&mut self, other: &Blueprint) {
        let (Some(own), Some(theirs)) = (&mut self.sentinels, &other.sentinels) else { return };
        (own.port, own.trust_secret) = (theirs.port, theirs.trust_secret.clone());
        if let (Some(own), Some(theirs)) = (&mut self.passwords, other.passwords.clone()) {
            (own.sentinels, own.peer, own.vip) = (theirs.sentinels, theirs.peer, theirs.vip);
        }
    }
}

fn application_of(group: &Group) -> String {
    if group.is_first { APPLICATION.into() } else { format!("{FOLDER}/{}/{APPLICATION}", group.name) }
}

fn is_about(key: &Key, master: &str) -> bool {
    key.name.starts_with("sentinel ") && key.subject == master
}

/// Adds a master's lines from a `fresh` file, the users that are missing, and the password of that group's applications.
fn add_master(file: &mut Settings, fresh: &Settings, master: &str) {
    let application = Key::user(APPLICATION);
    for (key, line) in fresh.iter().filter(|(key, _)| key.name == "user") {
        let Some(present) = file.get(key).pop().cloned() else {
            file.replace(key, [line.clone()]);
            continue;
        };
        let is_new =
            |rule: &&String| *key == application && rule.starts_with('>') && !present.words.contains(rule);
        let rules = Vec::from_iter(present.words[1..].iter().chain(line.words.iter().filter(is_new)));
        if rules.len() >= present.words.len() {
            file.replace(key, [Line::new(key, &rules)]);
        }
    }
    file.begin_paragraph(&format!("The group {master} (docs/groups.md)."));
    for (key, _) in fresh.iter().filter(|(key, _)| is_about(key, master)) {
        file.copy(key, fresh);
    }
}

/// Removes a master's lines, and this `rule` of the applications' user.
pub fn drop_master(file: &mut Settings, master: &str, rule: Option<&str>) {
    let keys = Vec::from_iter(file.iter().map(|(key, _)| key.clone()).filter(|key| is_about(key, master)));
    file.remove(&keys);
    let key = Key::user(APPLICATION);
    if let Some(line) =
        file.get(&key).pop().filter(|line| line.words.iter().any(|it| Some(it.as_str()) == rule))
    {
        let rules = Vec::from_iter(line.words[1..].iter().filter(|it| Some(it.as_str()) != rule).cloned());
        file.replace(&key, [Line::new(&key, &rules)]);
    }
}
