//! Proves new programs and files on one host before the next gets them, and takes back what fails.
//!
//! A host keeps its old programs and files until its members run on the new ones, inside their units, and are part of the
//! deployment again. `way_back` prepares the host to go back, also after this tool has been killed.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use redoubt_admin::deployment::{Deployment, Member, lease};
use redoubt_admin::link::Address;
use redoubt_admin::pauses::{Pauses, Ticker};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, error, printable_error};

use super::calls::Calls;
use super::plan::{self, AGENT_UNIT, Machine, Unit};
use super::ssh::for_each;
use super::state::State;
use super::{Run, TIME_TO_SETTLE, applications, fallback};
use crate::folder::files::{self, AGENT, SENTINEL};
use crate::folder::volume;
use crate::verbs::maintenance::until_whole;

/// An agent refuses the reload of a file in which one of these has changed.
const READ_AT_START: [&str; 4] = ["socket", "socket-group", "state-dir", "logfile"];

/// A change of one host that is not proven yet.
struct Trial<'a> {
    run: &'a Run<'a>,
    machine: &'a Machine,
    /// These units have to restart again if the change is taken back.
    restarted: RefCell<Vec<String>>,
}

impl Trial<'_> {
    fn restart(&self, unit: &str) -> Result {
        self.run.act(self.machine, &["restart", unit])?;
        self.restarted.borrow_mut().push(unit.into());
        Ok(())
    }

    fn take_back(self, why: Error) -> Error {
        let (run, restarted) = (self.run, self.restarted.into_inner());
        if lease::check().is_err() {
            return error!("{why}\nA host takes an unproven change back as soon as a service fails there.");
        }
        let units = match run.ctl.survey() {
            Ok(now) => run.site.free_to_restart(&now, self.machine, restarted),
            Err(_) => Vec::new(),
        };
        let action = Vec::from_iter(["take_back"].into_iter().chain(units.iter().map(String::as_str)));
        match run.ssh.run(&self.machine.host.name, &action, &[]) {
            Ok(said) if said.trim().is_empty() => why,
            Ok(said) => error!(
                "{why}\n{}",
                printable(&format!("On {}: {}", self.machine.host, joined(said.lines(), " ")))
            ),
            Err(more) => error!(
                "{why}\nThe host takes the change back as soon as a service fails there. It could not do so now. {more}"
            ),
        }
    }
}

impl Run<'_> {
    /// Installs the packages on hosts whose services are about to start.
    pub fn install(&self, machines: &[&Machine]) -> Result {
        let (site, ssh) = (self.site, self.ssh);
        machines.iter().try_for_each(|machine| self.wait_for_dpkg(machine))?;
        let install = |machine: &&Machine| {
            let (packages, units) = (site.packages_for(machine)?, site.units(&machine.host));
            ssh.perform(&machine.host.name, State::of(ssh, machine, &[], &[])?.install(packages, &units))
                .map(drop)
        };
        for_each(machines, install).into_iter().collect()
    }

    /// Copies files, and starts the services that do not run.
    pub fn start(&self, machine: &Machine, names: &[&str]) -> Result {
        let started = self.prove(machine, |_| {
            self.prepare_folders(machine)?;
            let has_all_data = || {
                self.ctl.survey().is_ok_and(|now| {
                    now.serving().next().is_some() && now.serving().all(|it| it.member.answers())
                })
            };
            if machine.facts.had_data && has_all_data() {
                let files = Vec::from_iter(self.site.units(&machine.host).into_iter().map(|unit| unit.file));
                self.act(
                    machine,
                    &Vec::from_iter(["allow_empty"].into_iter().chain(files.iter().map(String::as_str))),
                )?;
            }
            if !machine.facts.is_blank()
                && let Ok(now) = self.ctl.survey()
            {
                // A stopped member cannot say which commands it has had, so the others speak for it.
                self.send_fallback(machine, names, now.members())?;
            }
            self.copy(machine, names)?;
            if machine.facts.is_blank() {
                // A new host has nothing to go back to, and without its files its first data would pass for a stranger's.
                self.act(machine, &["end_trial"])?;
            }
            self.act_on_units(&machine.host, "start")
        });
        started.map_err(|why| self.take_back_early_installs(why))
    }

    /// Takes programs that have failed on one host back on the others that have them on trial.
    pub fn take_back_early_installs(&self, why: Error) -> Error {
        let others = self.site.machines.iter().filter(|it| self.site.installs_early(it));
        others.fold(why, |why, other| self.trial(other).take_back(why))
    }

    /// Gives one host after the other the new programs, and restarts these members.
    pub fn upgrade(&self, members: &[(&Machine, Unit)]) -> Result {
        let (site, now) = (self.site, until_whole(self.ctl, &[], |_| None)?);
        let mut machines = site.replicas_first(Some(&now));
        machines.retain(|machine| members.iter().any(|(it, _)| it.host == machine.host));
        for machine in machines {
            let has_old_agent = site.is_outdated(machine, AGENT_UNIT);
            let unit_of = |member: &Member| {
                site.place_of(member).filter(|(it, _)| it.host == machine.host).map(|(_, unit)| unit)
            };
            let is_outdated = |unit: Unit| {
                site.is_outdated(machine, &unit.name) || (has_old_agent && unit.file != SENTINEL)
            };
            self.prove(machine, |trial| {
                if site.lacks_packages(machine) && !site.installs_early(machine) {
                    self.ctl.out.say(printable(&format!("    Install the packages on {}.", machine.host)));
                    self.install(&[machine])?;
                }
                self.upgrade_neighbours(machine, |unit| trial.restart(unit))?;
                self.restart(
                    |member| unit_of(member).is_some_and(is_outdated),
                    |_, unit| {
                        if has_old_agent && unit.file != SENTINEL {
                            trial.restart(AGENT_UNIT)?;
                        }
                        trial.restart(&unit.name)
                    },
                )
            })
            .map_err(|why| self.take_back_early_installs(why))?;
        }
        let is_classic =
            |member: &Member| site.place_of(member).is_some_and(|(it, unit)| it.is_classic(&unit.file));
        self.restart(is_classic, |machine, unit| self.act(machine, &["take_over", &unit.name]))
    }

    /// Copies files and reloads, and restarts the host's members if a setting needs that.
    pub fn change(&self, machine: &Machine, names: &[&str]) -> Result {
        let (facts, wanted) = (&machine.facts, self.site.wanted(machine));
        let changes_agent =
            (names.contains(&AGENT) || facts.has_agent_on_trial) && facts.running.contains_key(AGENT_UNIT);
        let changed = facts.settings(AGENT).differences(&files::settings(wanted, AGENT));
        let needs_start =
            facts.has_agent_on_trial || changed.iter().any(|key| READ_AT_START.contains(&&*key.name));
        // An agent objects to these changes until the other hosts have them too.
        let needs_others = names.contains(&SENTINEL) || changed.contains(&"lease-ms".into());
        let judges_agent =
            changes_agent && !needs_others && self.check_agent(machine, Duration::ZERO).is_ok();
        let now = self.ctl.survey()?;
        // If no host admits applications, this change is not the cause, and the check at the end reports it.
        let has_served = self.site.machines.iter().any(|it| {
            now.members().any(|member| it.has(member) && member.answers()) && self.admits(it, &now).is_ok()
        });
        self.prove(machine, |trial| {
            self.send_fallback(machine, names, now.members().filter(|it| machine.has(it)))?;
            self.reload(machine, names)?;
            let is_idle = || Result::Ok(!self.ctl.survey()?.serving().any(|node| machine.has(&node.member)));
            if changes_agent && !self.site.shares_agent(machine) && is_idle()? {
                // Away from the master, this proof costs nothing.
                trial.restart(AGENT_UNIT)?;
            } else if changes_agent && needs_start {
                self.restart(
                    |it| machine.has(it) && !it.is_sentinel(),
                    |_, unit| trial.restart(AGENT_UNIT).and_then(|()| trial.restart(&unit.name)),
                )?;
            }
            if judges_agent {
                self.check_agent(machine, TIME_TO_SETTLE.min(self.ctl.timeout))?;
            }
            self.restart(
                |it| machine.has(it) && plan::awaits_restart(it),
                |_, unit| trial.restart(&unit.name),
            )?;
            if has_served {
                self.admits(machine, &self.ctl.survey()?)?;
            }
            Ok(())
        })
    }

    fn admits(&self, machine: &Machine, now: &Deployment) -> Result {
        applications::demand_entry(self.ctl, &self.site.folder, now.members().filter(|it| machine.has(it)))
    }

    /// Restarts the members whose settings still need that, as after a run that was killed.
    pub fn restart_awaiting(&self) -> Result {
        let now = self.ctl.survey()?;
        for machine in self.site.replicas_first(Some(&now)) {
            let is_due = |member: &Member| machine.has(member) && plan::awaits_restart(member);
            if now.members().any(is_due) {
                self.prove(machine, |trial| self.restart(is_due, |_, unit| trial.restart(&unit.name)))?;
            }
        }
        Ok(())
    }

    /// Ends the trials that a killed run has left although they were passed.
    pub fn keep_proven(&self) -> Result {
        for machine in self.site.machines.iter().filter(|it| it.facts.is_on_trial) {
            // This run has seen the host as it is now.
            self.act(machine, &["forget_take_back"])?;
            self.perform(machine, self.state(machine)?.resume())?;
            if !machine.facts.has_agent_on_trial {
                self.keep(machine)?;
            }
        }
        Ok(())
    }

    /// Ends the last trials. Shows what the agents' own check finds, and fails if one of them cannot work.
    pub fn conclude(&self) -> Result {
        for machine in &self.site.machines {
            if self.state(machine)?.has_trial {
                self.keep(machine)?;
                if self.state(machine)?.has_trial {
                    self.ctl.out.warn(format!("The change of {} is not proven, so the failure of a service would take it back. Run this again.", machine.host));
                }
            }
            if self.site.units(&machine.host).iter().any(|unit| unit.name == AGENT_UNIT) {
                for warning in self.check_agent(machine, TIME_TO_SETTLE.min(self.ctl.timeout))? {
                    self.ctl.out.warn(format!("The agent of {}: {warning}", machine.host));
                }
            }
        }
        Ok(())
    }

    /// Sees to it that taking these files back undoes no command that the members have had.
    fn send_fallback<'a>(
        &self,
        machine: &Machine,
        names: &[&str],
        members: impl Iterator<Item = &'a Member>,
    ) -> Result {
        let texts = self.site.fallback(machine, names, &fallback::commanded(members));
        if texts.is_empty() {
            return Ok(());
        }
        let texts = texts.iter().map(|(name, text)| self.site.on_host(machine, name, text)).collect();
        self.perform(machine, self.state(machine)?.fall_back_to(&texts))
    }

    fn state(&self, machine: &Machine) -> Result<State> {
        State::of(self.ssh, machine, &[], &[])
    }

    fn trial<'a>(&'a self, machine: &'a Machine) -> Trial<'a> {
        Trial { run: self, machine, restarted: RefCell::default() }
    }

    fn prove(&self, machine: &Machine, change: impl FnOnce(&Trial<'_>) -> Result) -> Result {
        let trial = self.trial(machine);
        match change(&trial) {
            Ok(()) if machine.facts.is_blank() => Ok(()),
            Ok(()) => self.keep(machine),
            Err(why) => Err(trial.take_back(why)),
        }
    }

    /// Lets a host drop its old files and programs, if each of its members says that it uses the new ones.
    fn keep(&self, machine: &Machine) -> Result {
        let uses_its_files = |unit: &Unit| {
            let Some(port) = unit.port else { return true };
            let address = Address { host: machine.host.address.to_string(), port };
            let link = if unit.file == SENTINEL {
                self.ctl.connect_sentinel(&address)
            } else {
                self.ctl.connect(&address)
            };
            link.and_then(|link| link.info("INFO server")).is_ok_and(|info| {
                info.config_awaits_restart.is_empty()
                    && info.config_reload_error.is_empty()
                    && info.config_refused.is_empty()
            })
        };
        let units = self.site.units(&machine.host);
        // The file of another group's node is proven in that group's turn.
        let is_others = |path: &String| {
            path.strip_prefix("new/").is_some_and(|it| self.site.folder.lens().is_others_node(it))
        };
        let has_passed = |state: State| state.has_passed(&units) && !state.stored.iter().any(is_others);
        let is_proven =
            units.iter().all(uses_its_files) && has_passed(State::of(self.ssh, machine, &units, &[])?);
        self.act(machine, &[if is_proven { "keep" } else { "demand_no_take_back" }])
    }

    /// Waits until an agent's check finds no error, and returns its warnings.
    fn check_agent(&self, Machine { host, .. }: &Machine, patience: Duration) -> Result<Vec<String>> {
        let (start, mut pauses) = (Instant::now(), Pauses::growing(250, 4000, 100));
        loop {
            let said = self.ssh.hide(&self.ssh.run(&host.name, &["agent_findings"], &[])?);
            let of_kind = |kind| {
                Vec::from_iter(
                    said.lines().filter_map(|line| Some(line.strip_prefix(kind)?.trim().to_owned())),
                )
            };
            let errors = of_kind("ERROR ");
            if errors.is_empty() {
                return Ok(of_kind("WARNING "));
            }
            if start.elapsed() >= patience {
                return Err(printable_error!("The agent of {host} cannot work: {}.", errors.join(". ")));
            }
            self.ctl.out.say(printable(&format!("    Waiting for the agent of {host}: {}", errors[0])));
            pauses.sleep();
        }
    }

    fn wait_for_dpkg(&self, Machine { host, .. }: &Machine) -> Result {
        let (start, mut ticker, mut pauses) = (Instant::now(), Ticker::new(), Pauses::growing(500, 4000, 50));
        loop {
            let said = self.ssh.run(&host.name, &["dpkg_lock"], &[])?;
            let Some(why) = said.lines().find_map(|line| line.strip_prefix("dpkg: error: ")) else {
                return Ok(());
            };
            if start.elapsed() > self.ssh.limit {
                return Err(printable_error!(
                    "{host} still installs other packages after {:?}, ten times --timeout: {why}. Let that program end.",
                    self.ssh.limit
                ));
            }
            if ticker.is_due() {
                self.ctl
                    .out
                    .say(printable(&format!("    Waiting while {host} installs other packages: {why}")));
            }
            pauses.sleep();
        }
    }

    /// Makes the members' data folders, and lets their units write there.
    pub fn prepare_folders(&self, machine: &Machine) -> Result {
        let mut calls = Calls::default();
        // The check of the files comes before the start, which would make the folders for logs and sockets.
        calls.add("make_folder", &["/var/log/redoubt"]);
        for unit in self.site.units(&machine.host).into_iter().filter(|unit| unit.port.is_some()) {
            calls.add("make_folder", &[&format!("/run/redoubt/{}", unit.file.trim_end_matches(".conf"))]);
            let path = format!("/etc/systemd/system/{}.service.d/data-folder.conf", unit.name);
            // A folder that fits no drop-in passes the checks only if the operator has made it work already.
            if let Some(folder) = volume::named_in(self.site.wanted(machine), &unit.file)
                && let Ok(drop_in) = volume::drop_in(&folder)
            {
                calls.add_with_file("write_drop_in", &drop_in, &[&path]);
                calls.add("make_data_folder", &[&folder]);
            } else {
                calls.add("remove_drop_in", &[&path]);
            }
        }
        self.perform(machine, calls)
    }
}
