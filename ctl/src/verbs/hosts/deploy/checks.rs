//! The reasons for which `deploy` changes nothing. No I/O.

use std::collections::BTreeSet;

use redoubt_admin::deployment::Deployment;
use redoubt_admin::terminal::joined;
use redoubt_wire::directives::memory;

use super::facts::Facts;
use super::needs;
use super::network::placements;
use super::plan::{Leaver, Machine, Site, Unit};
use crate::folder::files::{self, CTL, Files, TRUSTED};
use crate::folder::key::Key;
use crate::folder::{Folder, includes, virtual_ip};
use crate::table::size;
use crate::verbs::maintenance::releases::{UPGRADE_FIRST, is_too_old};

/// `status` objects to clocks that are further apart.
const MOST_SKEW_SECS: u64 = 10;

/// Whether a host's files are of the folder's deployment. They have to share its first revision, or else a secret or an
/// authority if there are any. Two deployments may have the same company's authority, so the files also have to name
/// another of its hosts.
pub fn is_ours(folder: &Folder, facts: &Facts) -> bool {
    let marks = |files: &Files| {
        let authorities = files.get(TRUSTED).into_iter().flat_map(|text| files::certificates_in(text));
        BTreeSet::from_iter(files::secrets(files).into_iter().chain(authorities))
    };
    let (ours, theirs) = (BTreeSet::from_iter(folder.hosts.values().flat_map(marks)), marks(&facts.files));
    if !has_same_origin(folder, facts).unwrap_or(ours == theirs || !ours.is_disjoint(&theirs)) {
        return false;
    }
    let (blueprint, ctl) = (&folder.blueprint, facts.settings(CTL));
    let listed = Vec::from_iter(ctl.get("address").into_iter().flat_map(|line| line.words.clone()));
    let known = blueprint.hosts.iter().chain(&folder.ever);
    let common =
        known.filter(|host| blueprint.entry_ports(host).iter().any(|port| listed.contains(&host.at(*port))));
    let name = blueprint.sentinels.as_ref().map(|sentinels| sentinels.master_name.clone());
    BTreeSet::from_iter(common.map(|host| host.address)).len() >= 2 && ctl.value("master-name") == name
}

/// Whether folder and host began with the same revision. Files of release 0.2 have none.
fn has_same_origin(folder: &Folder, facts: &Facts) -> Option<bool> {
    Some(folder.revision().first()? == files::revision(&facts.files).first()?)
}

pub fn has_link(link: &str) -> String {
    format!("has a symbolic link at /etc/redoubt/{link}. Put a copy of its target there.")
}

/// Why a host must not get the folder's files at all.
pub fn stranger(folder: &Folder, Machine { host, facts }: &Machine) -> Option<String> {
    let fix = "If the data may go, stop its services, and move /etc/redoubt/*, /var/lib/redoubt and what is in any `dir` away.";
    if facts.is_removed {
        Some(format!(
            "{host} was removed from a deployment, and still has its data. If a colleague has removed it, use that newer copy of the folder. Otherwise it can join only when it is empty. {fix}"
        ))
    } else if has_same_origin(folder, facts) != Some(false)
        && !folder.revision().starts_with(&files::revision(&facts.files))
    {
        Some(format!(
            "{host} has newer passwords or certificates than this copy of the folder. Use the newest copy, or `redoubtctl rebuild`."
        ))
    } else if (facts.is_configured() || !facts.is_blank()) && !is_ours(folder, facts) {
        Some(format!(
            "{host} has files or data of another deployment, and a host can belong to only one, whatever the ports. Choose other hosts, use that one's folder, or `redoubtctl rebuild`. {fix}"
        ))
    } else if !host.address.is_loopback()
        && !facts.addresses.is_empty()
        && !facts.addresses.contains(&host.address)
    {
        Some(format!("ssh leads from {host} to a machine without that address. Check ~/.ssh/config."))
    } else {
        None
    }
}

/// How a member's new file would shut `deploy` itself out.
fn lockout(wanted: &Files, Unit { file, port, .. }: &Unit) -> Option<String> {
    let (own, ctl, port) =
        (files::settings(wanted, file), files::settings(wanted, CTL), (*port)?.to_string());
    let port_key = if ctl.is_on("tls") { "tls-port" } else { "port" };
    if own.value(port_key).is_some_and(|new| new != port) {
        return Some(format!(
            "would be out of reach with the `{port_key}` in {file}. A member keeps its port, {port}."
        ));
    }
    let [user, password] =
        if file == files::SENTINEL { ["sentinel-user", "sentinel-password"] } else { ["user", "password"] };
    let has_own_user = ctl.has(user) || own.has(Key::user("default"));
    let sent = ctl.value(password).or_else(|| ctl.value("password"));
    let demanded = own.value("requirepass").filter(|password| !has_own_user && !password.is_empty())?;
    (Some(demanded) != sent).then(|| format!("would refuse redoubtctl with the `requirepass` in {file}. Change that with `redoubtctl password add`."))
}

impl Site {
    /// All that is wrong with the hosts.
    pub fn objections(&self) -> Vec<String> {
        let mut all = self.folder.unread.clone();
        all.extend(self.loss_of_all_volumes());
        if let Some(packages) = &self.packages
            && is_too_old(&packages.version)
        {
            all.push(format!(
                "{} has release {}. This redoubtctl goes back no further than 0.5, whose redoubtctl goes on from there.",
                packages.folder.display(),
                packages.version
            ));
        }
        all.extend(self.misfits_of_certificates());
        if self.is_new() {
            all.extend(self.obstacles_to_founding());
        }
        for machine in &self.machines {
            let mut own = Vec::from_iter(self.lack_of_programs(&machine.facts));
            own.extend(self.misfits_of_volumes(machine));
            // A pulled cable holds up no other change. The rehearsal warns of it.
            if machine.facts.is_blank()
                || placements(&machine.facts.files) != placements(self.wanted(machine))
            {
                own.extend(self.misfits_of_interfaces(machine));
            }
            own.extend(self.misfits_of_files(machine));
            own.extend(self.misfits_of_virtual_ip(machine));
            own.extend(self.lack_of_memory(machine));
            if machine.facts.is_blank() {
                own.extend(needs::lack_of_system(&machine.facts));
                own.extend(self.lack_of_resources(machine));
            }
            if !machine.facts.silent.is_empty() {
                own.push(format!(
                    "does not reach {}. Open these ports between the hosts.",
                    machine.facts.silent.join(", ")
                ));
            }
            all.extend(own.into_iter().map(|why| format!("{} {why}", machine.host)));
        }
        let wanted = self.wanted(&self.machines[0]).get(TRUSTED);
        let is_cut_off =
            |it: &&Leaver| it.trusted.is_some() && files::bundle(&it.trusted) != files::bundle(wanted);
        for leaver in self.leaving.iter().filter(is_cut_off) {
            all.push(format!(
                "{} is to leave, and the change of the authority would cut it off while it works. Stop its services first.",
                leaver.host
            ));
        }
        all
    }

    fn obstacles_to_founding(&self) -> Vec<String> {
        let obstacle = |Leaver { host, is_in_reach, .. }: &Leaver| {
            let fix = if *is_in_reach {
                "Take a backup from it, shut it down, deploy, and restore the backup. If it never was a member, move its \
                 files out of the folder."
            } else {
                "A machine answers at its address, but ssh finds none of this deployment's files there. If that host is \
                 lost for good or never was a member, move its files out of the folder, deploy, and restore a backup or the \
                 archive. Otherwise save its data first."
            };
            format!("{host} is to leave, and all other hosts are empty. {fix}")
        };
        self.leaving.iter().filter(|it| it.may_have_data).map(obstacle).collect()
    }

    pub fn lack_of_programs(&self, facts: &Facts) -> Option<String> {
        match &self.packages {
            _ if is_too_old(&facts.version) && !facts.is_blank() => {
                Some(format!("has release {}. {UPGRADE_FIRST}", facts.version))
            }
            None if facts.version.is_empty() || is_too_old(&facts.version) => {
                Some("lacks Redoubt 0.5 or later. Pass --packages with the folder of `make deb` or `make release`, or install the tarball there.".into())
            }
            Some(_) if facts.is_from_sources => {
                Some("has Redoubt in /usr/local, which would hide the packages. Leave --packages out, and install all hosts in that way.".into())
            }
            Some(_) if facts.platform.architecture.is_empty() => {
                Some("has neither dpkg nor rpm. Install the tarball there, and leave --packages out.".into())
            }
            Some(packages) if !packages.platforms.contains(&facts.platform) => Some(format!(
                "needs {}, and {} has only {}. Build them with `make release`, or install Redoubt there yourself and \
                 leave --packages out.",
                facts.platform,
                packages.folder.display(),
                joined(&packages.platforms, " and ")
            )),
            _ => None,
        }
    }

    /// A fault that the hosts have already holds up no other change. Their clients may know the address only by a name.
    fn misfits_of_virtual_ip(&self, machine: &Machine) -> Vec<String> {
        if machine.host.is_witness() {
            return Vec::new();
        }
        let serves = |it: &&Machine| !it.facts.is_blank() && !it.host.is_witness();
        let site_of = |it: &Machine| self.folder.blueprint.site_of(&it.host);
        let beside = || self.machines.iter().filter(|it| site_of(it) == site_of(machine));
        let present = || beside().filter(serves).map(|it| &it.facts.files);
        let mut all = virtual_ip::faults(self.wanted(machine), beside().map(|it| self.wanted(it)));
        all.retain(|fault| present().all(|own| !virtual_ip::faults(own, present()).contains(fault)));
        all
    }

    fn misfits_of_files(&self, machine: &Machine) -> Vec<String> {
        let (wanted, facts, mut all) = (self.wanted(machine), &machine.facts, Vec::new());
        let units = self.units(&machine.host);
        for name in units.iter().map(|unit| unit.file.as_str()).chain([CTL]) {
            if !wanted.contains_key(name) {
                all.push(format!("has no {name} in the folder. Put it back, or run `redoubtctl rebuild`."));
            }
        }
        for name in self.differing(machine).into_iter().filter(|name| files::is_server(name)) {
            let is_on_the_host = facts.is_configured() && facts.files.contains_key(name);
            if !is_on_the_host && units.iter().all(|unit| unit.file != name) {
                all.push(format!("runs no member that would read {name}. Delete that file from its folder."));
            }
        }
        if !wanted.is_empty() && files::revision(wanted) != self.folder.revision() {
            all.push("has an older `revision` in the folder than other hosts, since a `cert`, `user` or `password` has not run to its end. Run that command again.".into());
        }
        if wanted.contains_key(CTL) {
            all.extend(units.iter().filter_map(|unit| lockout(wanted, unit)));
        }
        for name in wanted.keys() {
            if let Some(link) = facts.links.iter().find(|link| std::path::Path::new(name).starts_with(link)) {
                all.push(has_link(link));
            }
        }
        all
    }

    /// A limit that a host has already, or a lower one, holds up no change.
    pub fn lack_of_memory(&self, machine: &Machine) -> Option<String> {
        let (whole, facts) = (self.folder.whole(), &machine.facts);
        let wanted = &whole[&machine.host.name];
        let limit_in = |own: &Files| {
            let nodes =
                files::ports_in(wanted).into_iter().map(|port| includes::settings(own, &files::node(port)));
            nodes.filter_map(|file| memory(file.value("maxmemory")?.as_bytes())).fold(0, u64::saturating_add)
        };
        let present = if self.folder.lens().is_clear() { &facts.files } else { &facts.whole };
        let (needed, present) = (limit_in(wanted), if facts.is_blank() { 0 } else { limit_in(present) });
        let group = if self.folder.groups.are_several() { " --group NAME" } else { "" };
        (needed > facts.memory_bytes.max(present)).then(|| {
            format!(
                "has {} of memory, and its nodes may take {}. Lower `maxmemory`, as with `init --change FOLDER{group} --memory SIZE`.",
                size(facts.memory_bytes),
                size(needed)
            )
        })
    }

    /// The checks of a new host. For a member, `status` judges these things, and a change may be their cure.
    fn lack_of_resources(&self, machine: &Machine) -> Vec<String> {
        let (blueprint, facts, mut all) = (&self.folder.blueprint, &machine.facts, Vec::new());
        let ports =
            blueprint.member_ports(&machine.host).into_iter().chain(blueprint.http_ports(&machine.host));
        let taken = joined(
            ports.filter(|port| facts.listening.contains(port) && !facts.shared_ports.contains(port)),
            ", ",
        );
        if !taken.is_empty() {
            all.push(format!(
                "has another program on port {taken}. Choose other ports with `init`. Or stop it and keep it from starting \
                 at boot, as with `systemctl disable --now redis-server`."
            ));
        }
        if facts.forbids_user_namespaces && !facts.waives_private_users {
            all.push(
                "has `user.max_user_namespaces=0`, and the services use a user namespace. Raise that limit, or write the lines \
                 `[Service]` and `PrivateUsers=no` into /etc/systemd/system/redoubt-.service.d/users.conf there.".into(),
            );
        }
        let skew = |other: &&Machine| other.facts.clock_ahead_secs.abs_diff(facts.clock_ahead_secs);
        if let Some(other) = self.machines.iter().find(|other| skew(other) > MOST_SKEW_SECS) {
            all.push(format!(
                "and {} have clocks that are {} s apart. Set them by NTP.",
                other.host,
                skew(&other)
            ));
        }
        all
    }

    /// The signs that the folder is older than the running deployment.
    pub fn signs_of_age(&self, deployment: &Deployment) -> Vec<String> {
        let hosts = self.machines.iter().map(|it| &it.host).chain(self.leaving.iter().map(|it| &it.host));
        let known = BTreeSet::from_iter(hosts.map(|host| host.address.to_string()));
        let unknown = deployment.members().filter(|it| it.address.port != 0 && !known.contains(&it.host));
        let mut all = Vec::from_iter(unknown.map(|member| {
            format!("{member} is a member, and the folder lacks its host. Use a newer folder, `redoubtctl rebuild`, or `redoubtctl remove`.")
        }));
        // A new node would take a password that a command has revoked.
        for master in deployment.masters().filter(|_| self.machines.iter().any(|it| it.facts.is_blank())) {
            let Some((machine, unit)) = self.place_of(&master.member) else { continue };
            let changed = machine
                .facts
                .settings(&unit.file)
                .differences(&files::settings(self.wanted(machine), &unit.file));
            let changes_default = changed.contains(&"requirepass".into());
            let is_declared =
                |key: &Key| changed.contains(key) || (changes_default && key.subject == "default");
            let differing = master.member.info.config_differs.split(',').map(Key::from);
            all.extend(differing.filter(|key| key.name == "user" && !is_declared(key)).map(|key| {
                format!("A command has changed the {key} on {}, and a new host would lack that. Write it into the folder.", master.member)
            }));
        }
        all
    }
}
