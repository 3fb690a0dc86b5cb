//! The first `deploy` of an adopted folder: replaces the old servers in place, one at a time, while their group is whole.
//!
//! The Sentinels come first, since only ours move a master without a loss. In each group the replicas follow, and then each
//! master after it has handed over. So every new node begins as a replica, and the old servers' data and files stay as they
//! are. The agents then take keepalived's place. All of this uses the interim files, and an ordinary `deploy` brings the rest.
//!
//! A member is done when its unit runs on its interim file. So a run that is repeated goes on where the last one has stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use redoubt_admin::deployment::{Deployment, Member, lease};
use redoubt_admin::link::Address;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, error, printable_error};

use super::record::{OldServer, Record, Stage};
use super::way_back;
use crate::ctl::Ctl;
use crate::folder::blueprint::Host;
use crate::folder::files::{self, AGENT, CTL, Files, SENTINEL};
use crate::folder::key::Key;
use crate::folder::{self, Folder, volume};
use crate::table::size;
use crate::verbs::hosts::deploy::calls::{Calls, with_rights};
use crate::verbs::hosts::deploy::facts::Facts;
use crate::verbs::hosts::deploy::packages::Packages;
use crate::verbs::hosts::deploy::plan::{AGENT_UNIT, Machine, Site, Unit};
use crate::verbs::hosts::deploy::ssh::{Ssh, for_each};
use crate::verbs::hosts::deploy::{
    Arguments, GO_ON, Run, enter_as_deployed, from_all_hosts, needs, refuse, volumes,
};
use crate::verbs::maintenance::handover::{self, Choice};
use crate::verbs::maintenance::until_whole;
use crate::verbs::monitoring::can_stop;

/// The file in the folder that keeps the way back.
const WAY_BACK: &str = "way-back.txt";
/// The time in which keepalived has to notice a switchover.
const TIME_FOR_KEEPALIVED: Duration = Duration::from_secs(30);

struct Takeover<'a> {
    ssh: &'a Ssh,
    record: Record,
    /// The hosts as each group sees them, with the interim files. Their facts are those of the whole host.
    sites: Vec<Site>,
    /// The files that each host gets when no old server is left.
    with_new_users: BTreeMap<String, Files>,
}

/// Replaces the old servers, if the folder has any left. Returns whether `deploy` goes on.
pub fn run(ctl: &mut Ctl, ssh: &mut Ssh, folder: &Folder, args: &Arguments) -> Result<bool> {
    let Some(record) = Record::read(&folder.path)? else { return Ok(true) };
    if !args.remove.is_empty() || args.remove_group.is_some() {
        return Err(
            "The adoption is not finished. Run `deploy` without --remove and --remove-group first.".into()
        );
    }
    let interim = record.interim(folder, Stage::Mixed)?;
    ssh.secrets = folder.whole().values().chain(interim.whole().values()).flat_map(files::secrets).collect();
    let sites = look(ctl, ssh, &interim, args).map_err(Error::before_changes)?;
    let takeover =
        Takeover { ssh, with_new_users: record.interim(folder, Stage::NewUsers)?.whole(), record, sites };
    takeover.check(ctl).map_err(Error::before_changes)?;
    if !ctl.agree_to(&takeover.plan())? {
        return Ok(false);
    }
    ctl.begin_steps();
    let way_back = way_back::text(&takeover.record, &takeover.sites);
    folder::write(&folder.path, &[(WAY_BACK.into(), way_back.clone())].into())?;
    ctl.out.say(format_args!("{way_back}\nThis text is in {}.", folder.path.join(WAY_BACK).display()));
    takeover.carry_out(ctl).map_err(|why| error!("{}\n{GO_ON}", ssh.hide(&why.to_string())))?;
    for site in &takeover.sites {
        let mut seen = site.folder.clone();
        for host in &site.folder.blueprint.hosts {
            seen.hosts.insert(host.name.clone(), Facts::of_group(ssh, &site.folder, host, &[])?.files);
        }
        seen.begin_record()?;
    }
    folder.move_away(&[files::ADOPTION.into()])?;
    ctl.lease = None;
    ctl.out.say("[OK] All members are Redoubt's. They get their own logins and protections now.");
    Ok(true)
}

fn look(ctl: &Ctl, ssh: &Ssh, interim: &Folder, args: &Arguments) -> Result<Vec<Site>> {
    let whole = interim.whole();
    let mut hosts = Vec::from_iter(interim.groups.iter().flat_map(|group| group.blueprint.hosts.clone()));
    hosts.sort_by_key(|host| host.address);
    hosts.dedup_by_key(|host| host.address);
    ctl.out.say(printable(&format!(">>> Checking {}", joined(&hosts, ", "))));
    let facts = from_all_hosts(for_each(&hosts, |host| {
        Facts::of(ssh, &host.name, &volumes::folders(&whole[&host.name]))
    }))?;
    let mut sites = Vec::new();
    for name in interim.group_names() {
        let mut folder = interim.clone();
        folder.choose(&name)?;
        let machine = |host: &Host| {
            let at = hosts.iter().position(|it| it.address == host.address)?;
            Some(Machine { host: host.clone(), facts: facts[at].clone() })
        };
        let machines = folder.blueprint.hosts.iter().filter_map(machine).collect();
        let packages = args.packages.as_deref().map(Packages::find).transpose()?;
        sites.push(Site {
            folder,
            packages,
            machines,
            leaving: Vec::new(),
            adopted: Vec::new(),
            edits: Vec::new(),
        });
    }
    Ok(sites)
}

impl Takeover<'_> {
    /// The members of a group that are still to be replaced: the Sentinels, or else the nodes.
    fn due<'a>(&self, site: &'a Site, sentinels: bool) -> Vec<(&'a Machine, Unit)> {
        site.members(|machine, unit| {
            let stages = [site.wanted(machine), &self.with_new_users[&machine.host.name]];
            let has_file = stages.iter().any(|own| own[&unit.file] == machine.facts.text(&unit.file));
            (unit.file == SENTINEL) == sentinels
                && !(has_file && machine.facts.running.contains_key(&unit.name))
        })
    }

    /// Each host once, with a group that has it.
    fn machines(&self) -> Vec<(&Site, &Machine)> {
        let mut all =
            Vec::from_iter(self.sites.iter().flat_map(|site| site.machines.iter().map(move |it| (site, it))));
        all.sort_by_key(|(_, machine)| machine.host.address);
        all.dedup_by_key(|(_, machine)| machine.host.address);
        all
    }

    fn old(&self, machine: &Machine, unit: &Unit) -> Result<&OldServer> {
        let old = self.record.hosts.get(&machine.host.name).and_then(|host| host.servers.get(&unit.port?));
        old.ok_or_else(|| {
            printable_error!(
                "{} had no server for {}. Add hosts after this adoption is deployed.",
                machine.host,
                unit.file
            )
        })
    }

    fn stops_keepalived(&self, machine: &Machine) -> bool {
        self.record.hosts.get(&machine.host.name).is_some_and(|host| host.stops_keepalived)
    }

    /// The hosts whose agent has yet to start on its file, each with that file.
    fn agents(&self) -> Vec<(&Machine, String)> {
        let mut all = Vec::new();
        for (site, machine) in self.machines() {
            let text = site.folder.whole()[&machine.host.name].get(AGENT).cloned().unwrap_or_default();
            let is_done = machine.facts.enabled.contains(AGENT_UNIT) && machine.facts.text(AGENT) == text;
            if !is_done && !text.is_empty() {
                all.push((machine, text));
            }
        }
        all
    }

    fn check(&self, ctl: &mut Ctl) -> Result {
        let mut all = Vec::new();
        for (site, machine @ Machine { host, facts }) in self.machines() {
            let mut own =
                [Vec::from_iter(site.lack_of_programs(facts)), needs::lack_of_system(facts)].concat();
            if files::revision(&facts.files)
                .first()
                .is_some_and(|it| Some(it) != site.folder.revision().first())
            {
                own.push("belongs to another folder. Use that one.".into());
            }
            own.extend(site.lack_of_memory(machine));
            all.extend(own.into_iter().map(|why| format!("{host} {why}")));
        }
        refuse(all)?;
        for site in &self.sites {
            site.members(|_, _| true)
                .iter()
                .try_for_each(|(machine, unit)| self.old(machine, unit).map(drop))?;
            enter_as_deployed(ctl, &site.folder)?;
            let now = ctl.survey()?;
            let needed = now.node_members().filter_map(|it| it.info.used_memory).max().unwrap_or(0) * 2;
            for (machine, unit) in
                self.due(site, false).into_iter().filter(|_| !site.folder.blueprint.is_cache)
            {
                let folder = volume::of_member(site.wanted(machine), &unit.file);
                if let Some(free) = machine.facts.free_bytes.get(&folder).filter(|free| **free < needed) {
                    return Err(printable_error!(
                        "{} has {} free for {folder}, and the data may need {}. Make room, or adopt anew with --data-dir.",
                        machine.host,
                        size(*free),
                        size(needed)
                    ));
                }
            }
        }
        Ok(())
    }

    fn plan(&self) -> Vec<String> {
        let listed = |members: Vec<(&Machine, Unit)>| {
            joined(members.iter().filter_map(|(it, unit)| Some(it.host.at(unit.port?))), ", ")
        };
        let lacking = self.machines().into_iter().filter(|(site, machine)| site.lacks_packages(machine));
        let mut lines =
            vec![("Install the packages on".to_owned(), joined(lacking.map(|(_, it)| &it.host), ", "))];
        lines
            .push(("Replace these Sentinels, one at a time:".into(), listed(self.due(&self.sites[0], true))));
        for site in &self.sites {
            let start = format!(
                "Replace the nodes of {}, one at a time, and each master after a switchover:",
                site.folder.group_name()
            );
            lines.push((start, listed(self.due(site, false))));
        }
        let agents = self.agents();
        let start = match agents.iter().any(|(machine, _)| self.stops_keepalived(machine)) {
            true => {
                "Turn keepalived off, and start the agents of the virtual IPs, which do not answer for a moment, on"
            }
            false => "Start the agents of the virtual IPs on",
        };
        lines.push((start.into(), joined(agents.iter().map(|(it, _)| &it.host), ", ")));
        let mut plan = Vec::from_iter(
            lines
                .into_iter()
                .filter(|(_, list)| !list.is_empty())
                .map(|(start, list)| format!("{start} {list}.")),
        );
        plan.push(
            "Deploy the folder: the members' own logins, the in-sync sets, and the nightly backup.".into(),
        );
        plan
    }

    fn carry_out(&self, ctl: &mut Ctl) -> Result {
        for (site, machine) in self.machines() {
            self.prepare(&Run { ctl, site, ssh: self.ssh }, machine)?;
        }
        for (machine, unit) in self.due(&self.sites[0], true) {
            // The Sentinel is a member of all of its groups.
            for site in self.sites.iter().filter(|site| site.folder.blueprint.sentinels.is_some()).rev() {
                self.enter(ctl, site)?;
                until_dispensable(ctl, machine, &unit)?;
            }
            self.replace(&Run { ctl, site: &self.sites[0], ssh: self.ssh }, machine, &unit, None)?;
        }
        for site in &self.sites {
            self.enter(ctl, site)?;
            self.replace_nodes(&Run { ctl, site, ssh: self.ssh })?;
        }
        ctl.out.say(">>> Adding the users for the members, the agents and redoubtctl");
        for (_, machine) in self.machines() {
            let (mut calls, own) = (Calls::default(), &self.with_new_users[&machine.host.name]);
            for name in own.keys().filter(|name| files::is_server(name)) {
                calls.place(name, &own[name]);
                calls.add("reload_if_active", &[&files::unit_of(name)]);
            }
            self.ssh.perform(&machine.host.name, calls)?;
        }
        let agents = self.agents();
        let start = |(machine, text): &(&Machine, String)| {
            let mut calls = Calls::default();
            calls.add("keep_former", &[AGENT]);
            calls.place(AGENT, text);
            calls.add("replace_keepalived", &[if self.stops_keepalived(machine) { "yes" } else { "no" }]);
            self.ssh.perform(&machine.host.name, calls).map(drop)
        };
        if !agents.is_empty() {
            ctl.out.say(">>> Starting the agents");
        }
        // All hosts change at once, since a keepalived that is left alone would take all addresses.
        for_each(&agents, start).into_iter().collect()
    }

    fn enter(&self, ctl: &mut Ctl, site: &Site) -> Result {
        enter_as_deployed(ctl, &site.folder)?;
        ctl.lease = None;
        ctl.stay_alone("deploy")
    }

    /// Installs the packages, and the files that no service reads at its start.
    fn prepare(&self, run: &Run<'_>, machine: &Machine) -> Result {
        if run.site.lacks_packages(machine) {
            run.ctl.out.say(printable(&format!(">>> Installing the packages on {}", machine.host)));
            run.install(&[machine])?;
            // The old servers are the way back.
            run.act(machine, &["end_trial"])?;
        }
        let (mut calls, whole) = (Calls::default(), run.site.folder.whole());
        let is_interim = |name: &str| files::is_server(name) || name.ends_with(CTL);
        let own: &Files = &whole[&machine.host.name];
        // These files admit the old logins and the new ones, so the hosts can return to them one at a time.
        for (name, text) in
            self.with_new_users[&machine.host.name].iter().filter(|(name, _)| is_interim(name))
        {
            calls.add_with_file("keep_for_way_back", text, &with_rights(name));
        }
        for (name, text) in own.iter().filter(|(name, _)| files::is_server(name)) {
            let path = format!("{}/{name}", way_back::OLD_USERS);
            let [_, mode, owner] = with_rights(name);
            calls.add_with_file("keep_for_way_back", text, &[&path, mode, owner]);
        }
        for (name, text) in own.iter().filter(|(name, _)| !files::is_server(name) && *name != AGENT) {
            if !machine.facts.files.contains_key(files::REVISION) {
                calls.add("keep_former", &[name]);
            }
            calls.place(name, text);
        }
        run.perform(machine, calls)
    }

    fn replace_nodes(&self, run: &Run<'_>) -> Result {
        let (ctl, mut due) = (&*run.ctl, self.due(run.site, false));
        while !due.is_empty() {
            let mut now =
                if is_half_done(ctl, &due) { ctl.survey()? } else { until_whole(ctl, &[], |_| None)? };
            // A server that an earlier run has stopped goes first, and the masters last.
            due.sort_by_key(|(machine, unit)| {
                let node = now.nodes.iter().find(|node| is_at(&node.member, machine, unit));
                node.filter(|node| node.member.answers()).map(|node| now.serves(node))
            });
            let (machine, unit) = due.remove(0);
            if let Some(master) = now.serving().find(|node| is_at(&node.member, machine, &unit)) {
                let successor = handover::successor(&now, master, &[], &[])?;
                let new = handover::hand_over(ctl, &successor.member.address, Choice::Free)?;
                if let Err(why) = self.until_address_follows(run, &new) {
                    handover::hand_over(ctl, &master.member.address, Choice::Named)?;
                    return Err(why);
                }
            }
            now = until_dispensable(ctl, machine, &unit)?;
            self.replace(run, machine, &unit, Some(&now))?;
        }
        Ok(())
    }

    /// Waits until keepalived has moved the group's address to a new master. Its check may know only the old servers.
    fn until_address_follows(&self, run: &Run<'_>, master: &Address) -> Result {
        let machine = run.site.machines.iter().find(|it| master.host.parse() == Ok(it.host.address));
        let machine = machine.filter(|it| self.stops_keepalived(it));
        let (Some(Machine { host, .. }), Some(ip)) = (machine, run.site.folder.blueprint.virtual_ip()) else {
            return Ok(());
        };
        let waited = run.ctl.wait_at_most(TIME_FOR_KEEPALIVED, || {
            let has_it = Facts::of(self.ssh, &host.name, &[])?.addresses.contains(&ip.address);
            Ok((!has_it).then(|| printable(&format!("keepalived has not moved {} to {host}.", ip.address))))
        });
        waited.map_err(|why| {
            why.advise(
                "So the former master serves again. keepalived's check has to ask the node's port for its role, and must not \
                 look for a process, a unit or a socket of the old server.",
            )
        })
    }

    /// Replaces one server, and waits until its group is whole again. `now` is a survey in which a node is no master.
    fn replace(&self, run: &Run<'_>, machine: &Machine, unit: &Unit, now: Option<&Deployment>) -> Result {
        let (old, own) = (self.old(machine, unit)?, run.site.wanted(machine));
        run.ctl.out.say(printable(&format!(">>> Replacing {} on {}", old.unit, machine.host)));
        lease::check()?;
        run.prepare_folders(machine)?;
        let (mut first, folder) = (files::settings(own, &unit.file), volume::of_member(own, &unit.file));
        let mut words = vec![unit.name.as_str(), &old.unit, &old.file];
        match (now, &old.cluster_file) {
            (None, _) => {
                let is_state =
                    |key: &Key| key.is_monitor() || key.is_state() && key.name.starts_with("sentinel ");
                first.remove(&Vec::from_iter(first.iter().map(|(key, _)| key.clone()).filter(is_state)));
            }
            (Some(now), None) => {
                let master = &now.master_of(0).member.address;
                first.put("replicaof", &[master.host.clone(), master.port.to_string()]);
            }
            (Some(_), Some(_)) => {}
        }
        let target = first.value("cluster-config-file").unwrap_or(format!("{folder}/nodes.conf"));
        words.extend(old.cluster_file.iter().flat_map(|file| [file.as_str(), &target]));
        let mut calls = Calls::default();
        calls.add("make_folder", &["/var/lib/redoubt"]);
        calls.add("make_folder", &[&folder]);
        calls.add_with_file("replace_server", &first.to_string(), &words);
        // The member has its role in its state now.
        calls.place(&unit.file, &own[&unit.file]);
        calls.add("reload_if_active", &[&unit.name]);
        run.perform(machine, calls)?;
        let is_back = |now: &Deployment| {
            now.members().any(|it| is_at(it, machine, unit) && it.answers() && it.is_redoubt())
        };
        let obstacle = |now: &Deployment| {
            (!is_back(now)).then(|| format!("{} has not joined on {}.", unit.name, machine.host))
        };
        until_whole(run.ctl, &[], obstacle).map(drop)
    }
}

fn is_at(member: &Member, machine: &Machine, unit: &Unit) -> bool {
    machine.has(member) && Some(member.address.port) == unit.port
}

/// Waits until the group can do without a member, which is no master then.
fn until_dispensable(ctl: &Ctl, machine: &Machine, unit: &Unit) -> Result<Deployment> {
    let is_due = |member: &Member| is_at(member, machine, unit);
    let now = ctl.survey()?;
    if now.members().any(|it| is_due(it) && !it.answers()) && !now.serving().any(|it| is_due(&it.member)) {
        return Ok(now);
    }
    until_whole(ctl, &[], |now| match now.serving().find(|master| is_due(&master.member)) {
        Some(master) => Some(format!("{} has become a master.", master.member)),
        None => can_stop::obstacle(now, &Vec::from_iter(now.members().filter(|member| is_due(member)))),
    })
}

/// Whether one of these members is down, as after a run that has lost its host between a stop and a start.
fn is_half_done(ctl: &Ctl, due: &[(&Machine, Unit)]) -> bool {
    let is_down =
        |member: &Member| !member.answers() && due.iter().any(|(machine, unit)| is_at(member, machine, unit));
    ctl.survey().is_ok_and(|now| now.members().any(is_down))
}
