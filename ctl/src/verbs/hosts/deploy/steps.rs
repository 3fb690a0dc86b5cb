//! Takes the steps of a plan, with the actions of `host.sh` and with the verbs `add`, `drain`, `remove` and `restart`.

use redoubt_admin::deployment::{Deployment, Member};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error, printable_error};
use redoubt_wire::slots::SLOT_COUNT;

use super::Run;
use super::calls::Calls;
use super::plan::{self, AGENT_UNIT, Leaver, Machine, Step, Unit};
use super::state::State;
use crate::folder::blueprint::Host;
use crate::folder::files::{self, AGENT, CTL};
use crate::verbs::cluster::Verb;
use crate::verbs::hosts::{add, membership, remove};
use crate::verbs::maintenance::{drain, handover, restart, until_whole};

impl Run<'_> {
    pub fn take(&mut self, step: &Step<'_>) -> Result {
        let site = self.site;
        match step {
            // The folder is written before the first step.
            Step::Adopt | Step::Edit(_) => Ok(()),
            Step::Shrink(_) => self.shrink(),
            Step::Install(machines) => {
                self.install(machines).map_err(|why| self.take_back_early_installs(why))
            }
            Step::Certificates => self.change_certificates(),
            Step::Start(machine, names) => self.start(machine, names).map(|()| self.try_archiver(machine)),
            Step::Remove(leaver) => self.remove(leaver),
            Step::Drain(host) => self.drain(host).map(drop),
            Step::Join => self.join(),
            Step::Upgrade(members) => self.upgrade(members),
            Step::Reload(machine, names) => self.change(machine, names),
            Step::RestartAwaiting => self.restart_awaiting(),
            Step::RaiseQuorum => {
                let now = self.ctl.survey()?;
                site.low_quorums(&now).into_iter().try_for_each(|(sentinel, quorum)| {
                    membership::set_quorum(self.ctl, &now, [sentinel].into_iter(), quorum)
                })
            }
            Step::StartArchiver(machine, url) => self.start_archiver(machine, url),
            Step::StopAgent(machine) => self.stop_agent(machine),
            Step::StopArchiver(machine) => {
                let mut calls = site.calls();
                calls.add("stop_archiver", &[]);
                self.perform(machine, calls)
            }
            Step::ScheduleBackups(machines) => {
                machines.iter().try_for_each(|machine| self.act(machine, &["schedule_backups"]))
            }
            Step::Settle => {
                let now = until_whole(self.ctl, &[], |_| None)?;
                handover::lower_sets(self.ctl, &now)?;
                match plan::is_lopsided(&now) {
                    true => Verb::spread(&now.master_of(0).member.address).run(self.ctl),
                    false => Ok(()),
                }
            }
        }
    }

    /// Takes the group's addresses from a host's agent, which stops for good unless it has other groups'.
    pub fn stop_agent(&self, machine: &Machine) -> Result {
        let (mut calls, is_shared) = (Calls::default(), self.site.shares_agent(machine));
        if !is_shared {
            calls.add("stop_agent", &[]);
        }
        // The Sentinel's unit would start an agent that is merely disabled, but none whose file is empty.
        calls.place(AGENT, &self.site.on_host(machine, AGENT, "").1);
        if is_shared {
            calls.add("reload_if_active", &[AGENT_UNIT]);
        }
        self.perform(machine, calls)
    }

    pub fn act(&self, machine: &Machine, action: &[&str]) -> Result {
        self.ssh.run(&machine.host.name, action, &[]).map(drop)
    }

    pub fn perform(&self, machine: &Machine, calls: Calls) -> Result {
        self.ssh.perform(&machine.host.name, calls).map(drop)
    }

    pub fn act_on_units(&self, host: &Host, action: &str) -> Result {
        let units = self.site.units(host);
        let words = Vec::from_iter([action].into_iter().chain(units.iter().map(|unit| unit.name.as_str())));
        self.ssh.run(&host.name, &words, &[]).map(drop)
    }

    fn is_among(&self, member: &Member, members: &[(&Machine, Unit)]) -> bool {
        let Some((machine, unit)) = self.site.place_of(member) else { return false };
        members.iter().any(|(other, its)| other.host == machine.host && its.name == unit.name)
    }

    pub fn restart(
        &self,
        is_due: impl Fn(&Member) -> bool,
        act: impl Fn(&Machine, &Unit) -> Result,
    ) -> Result {
        restart::some(self.ctl, is_due, |member| {
            let (machine, unit) =
                self.site.place_of(member).ok_or("The folder has no file of this member.")?;
            act(machine, &unit)
        })
    }

    /// Replaces files on a host, and reloads those of the `units` that run.
    pub fn put(&self, machine: &Machine, files: &[(&str, &str)], units: &[Unit]) -> Result {
        let placed = Vec::from_iter(files.iter().map(|(name, text)| self.site.on_host(machine, name, text)));
        let placed = Vec::from_iter(placed.iter().map(|(path, text)| (path.as_str(), text.as_str())));
        let paths = Vec::from_iter(placed.iter().map(|(path, _)| *path));
        let mut calls = State::of(self.ssh, machine, units, &paths)?.put(&placed, units);
        let names = Vec::from_iter(files.iter().map(|(name, _)| *name));
        self.site
            .other_readers(machine, &names)
            .iter()
            .for_each(|unit| calls.add("reload_if_active", &[unit]));
        self.perform(machine, calls)
    }

    /// The units that may read one of these files. Without files, all are meant.
    fn readers(&self, machine: &Machine, names: &[&str]) -> Vec<Unit> {
        let may_be_included = |name: &&str| {
            !files::is_server(name) && ![CTL, AGENT, files::ARCHIVE, files::REVISION].contains(name)
        };
        let mut units = self.site.units(&machine.host);
        units.retain(|unit| {
            names.is_empty() || names.contains(&&*unit.file) || names.iter().any(may_be_included)
        });
        units
    }

    pub fn copy(&self, machine: &Machine, names: &[&str]) -> Result {
        let files =
            Vec::from_iter(names.iter().map(|name| (*name, self.site.wanted(machine)[*name].as_str())));
        self.put(machine, &files, &self.readers(machine, names))
    }

    /// Copies, and waits for the members' verdict, so that a bad setting reaches no second host.
    pub fn reload(&self, machine: &Machine, names: &[&str]) -> Result {
        let readers = Vec::from_iter(self.readers(machine, names).into_iter().map(|unit| (machine, unit)));
        let before = self.ctl.survey()?;
        self.copy(machine, names)?;
        let count = |member: &Member| member.info.config_reloads;
        let after = self.ctl.survey_until(|now| {
            let is_done = |old: &Member| {
                now.members().filter(|new| new.address == old.address).any(|new| {
                    new.answers() && count(new) != count(old) || old.answers() && new.refuses_login()
                })
            };
            let late = before.members().find(|old| self.is_among(old, &readers) && !is_done(old))?;
            Some(printable(&format!("{late} has not confirmed the reload. See its log.")))
        })?;
        let mut reloaded = after.members().filter(|member| self.is_among(member, &readers));
        if let Some(member) = reloaded.clone().find(|member| member.refuses_login()) {
            return Err(printable_error!(
                "{member} refuses redoubtctl with its new files. Undo that edit in the folder, and use `redoubtctl password`."
            ));
        }
        match reloaded.find_map(|member| Some((member, plan::refusal(member)?))) {
            Some((member, why)) => Err(printable_error!("{member} refuses its new file: {why}")),
            None => Ok(()),
        }
    }

    /// Leaves a host without masters. Returns the survey from before any switchover.
    fn drain(&self, host: &Host) -> Result<Deployment> {
        let (ctl, address) = (&*self.ctl, host.address.to_string());
        let masters = |now: &Deployment, answers: bool| {
            now.serving().any(|node| node.member.host == address && node.member.answers() == answers)
        };
        let now = ctl.survey_until(|now| {
            masters(now, false)
                .then(|| format!("No replica has replaced the master on {host}. See `redoubtctl status`."))
        })?;
        if masters(&now, true) {
            drain::drain(ctl, &address)?;
        }
        Ok(now)
    }

    fn remove(&self, Leaver { host, is_in_reach, .. }: &Leaver) -> Result {
        if !self.site.is_new() {
            // A host that was down while a password changed takes no command.
            let is_locked = |it: &Member| it.host.parse() == Ok(host.address) && it.refuses_login();
            let now = self.ctl.survey_until(|_| None)?;
            if *is_in_reach && now.members().any(is_locked) && !now.serving().any(|it| is_locked(&it.member))
            {
                self.act_on_units(host, "retire")?;
            }
            self.forget(host)?;
        }
        if self.site.folder.groups.are_several() {
            // `groups.rs` retires the host when all groups have left it.
            return Ok(());
        }
        if *is_in_reach {
            self.act_on_units(host, "retire")?;
        }
        Ok(self.site.folder.retire(host)?)
    }

    pub fn forget(&self, host: &Host) -> Result {
        let (ctl, address, now) = (&*self.ctl, host.address.to_string(), self.drain(host)?);
        // The Sentinels can forget dead members only all at once. Those of an emptied host are dead too, and join anew.
        let leaves = |member: &Member| {
            self.site.leaving.iter().any(|it| member.host.parse() == Ok(it.host.address))
                || self.site.place_of(member).is_some_and(|(machine, _)| machine.facts.is_blank())
        };
        let going =
            now.members().filter(|member| member.host == address || leaves(member) && !member.answers());
        remove::when_safe(ctl, &joined(going, ","))
    }

    fn join(&mut self) -> Result {
        let (site, blueprint) = (self.site, &self.site.folder.blueprint);
        let now = self.ctl.survey_until(|_| None)?;
        self.ctl.stay_alone("deploy")?;
        let ctl = &*self.ctl;
        if blueprint.sentinels.is_none() {
            self.prepare_cluster(&now)?;
        }
        // With an in-sync set, the Sentinels give each listed node its role.
        if blueprint.sentinels.is_none() || !blueprint.has_set() {
            let leaving = Vec::from_iter(site.leaving.iter().map(|it| it.host.address.to_string()));
            // When an emptied master gets its role, its replica takes over the empty shard, and needs a role too.
            for _ in 0..site.machines.len() * blueprint.ports.len() {
                let now = until_whole(ctl, &["second-master", "set-incomplete"], |_| None)?;
                let Some(&machine) = site.outsiders(&now).first() else { break };
                add::run(ctl, &machine.host.address.to_string(), false, &leaving)?;
            }
        }
        let outsider = |now: &Deployment| {
            Some(format!("{} has not joined. See its logs.", site.outsiders(now).first()?.host))
        };
        until_whole(ctl, &[], outsider).map(drop)
    }

    /// Creates the cluster if there is none. Otherwise makes it forget the former selves of nodes that have lost their files.
    fn prepare_cluster(&self, now: &Deployment) -> Result {
        let (ctl, site) = (&*self.ctl, self.site);
        let slots: usize = now.shards.iter().map(|shard| shard.slots.iter().count()).sum();
        let is_unused = now.nodes.iter().all(|node| node.member.answers() && node.keys() == 0);
        let has_replica = now.nodes.iter().any(|node| !node.acts_as_master());
        if is_unused && (slots < SLOT_COUNT.into() || !has_replica) {
            // `create` goes on where it was interrupted, and refuses nodes that have keys or other roles.
            let (nodes, replicas) = site.folder.blueprint.first_cluster();
            let nodes = nodes.iter().map(|node| node.parse()).collect::<Result<_>>()?;
            let replicas = replicas.try_into().map_err(|_| error!("{replicas} replicas are too many."))?;
            return Verb::create(nodes, replicas).run(ctl);
        }
        let now = ctl.survey_until(|now| {
            let absent = now.members().find(|member| !member.answers() && member.address.port != 0)?;
            Some(printable(&format!("{absent} does not answer. See its log.")))
        })?;
        remove::when_safe(ctl, &joined(now.members().filter(|member| !member.answers()), ","))
    }
}
