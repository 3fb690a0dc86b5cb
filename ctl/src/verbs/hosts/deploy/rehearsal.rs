//! The rehearsal: the hosts' own programs check a change before it is made, also in a dry run.

use redoubt_admin::{Error, Result, printable_error};

use super::Run;
use super::calls::Calls;
use super::facts::Facts;
use super::packages::Kind;
use super::plan::{Machine, Site};
use super::ssh::for_each;
use super::state::State;

/// The exit codes with which `redoubt-vip-hook probe` has an answer.
const UNUSED: &str = "0";
const TAKEN: &str = "3";

impl Site {
    fn rehearsal(&self, machine: &Machine, state: &State) -> Result<Calls> {
        let mut calls = Calls::with_packages(self.packages_for(machine)?);
        calls.add("enter_copy", &[]);
        // A running member restarts with the new programs before it gets its new files.
        if self.lacks_packages(machine) && !self.differing(machine).is_empty() {
            let units = self.units(&machine.host);
            units
                .iter()
                .filter(|unit| state.active.contains(&unit.name))
                .for_each(|unit| state.check(unit, &mut calls));
        }
        for name in self.differing(machine) {
            let (path, text) = self.on_host(machine, name, &self.wanted(machine)[name]);
            calls.place(&path, &text);
        }
        for unit in self.units(&machine.host) {
            if unit.port.is_some() && !state.active.contains(&unit.name) {
                // The folders of these directives are made only for the start.
                calls.add("drop_from_copy", &["dir|logfile|unixsocket"]);
            }
            state.check(&unit, &mut calls);
        }
        let checks = calls.take_script();

        calls.add("begin_rehearsal", &[]);
        if self.lacks_packages(machine) {
            calls.add("try_packages", &[]);
            if machine.facts.platform.kind == Kind::Rpm && state.has_proven_packages() {
                calls.add("demand_kept_rpms", &[]);
            }
        }
        for new in self.new_addresses(machine) {
            calls.add("probe", &[&new.address.to_string(), &new.interface.unwrap_or_default()]);
        }
        calls.add_with_file("in_copy", &checks, &[]);
        Ok(calls)
    }
}

impl Run<'_> {
    /// Tries the new programs on each host, checks its new files with them, and asks whether a new virtual IP is in use.
    pub fn rehearse(&self) -> Result {
        let (site, ssh) = (self.site, self.ssh);
        for machine in &site.machines {
            for why in [site.misfits_of_interfaces(machine), site.routed_addresses(machine)].concat() {
                self.ctl.out.warn(format!("{} {why}", machine.host));
            }
        }
        let is_due =
            |it: &&Machine| it.facts.is_blank() || site.lacks_packages(it) || !site.differing(it).is_empty();
        let due = Vec::from_iter(site.machines.iter().filter(is_due));
        if !due.is_empty() {
            self.ctl.out.say(">>> Trying the new programs and files beside the present ones");
        }
        let answers = for_each(&due, |machine| {
            let state = State::of(ssh, machine, &site.units(&machine.host), &[])?;
            ssh.perform(&machine.host.name, site.rehearsal(machine, &state)?)
        });
        if answers.iter().any(Result::is_err) {
            return Err(Error::all(answers.into_iter().filter_map(Result::err)));
        }
        for (machine, said) in due.iter().zip(answers.into_iter().flatten()) {
            said.lines().try_for_each(|line| self.demand_unused(machine, line))?;
        }
        Ok(())
    }

    /// Judges a line that `probe` has printed on a host.
    fn demand_unused(&self, Machine { host, .. }: &Machine, line: &str) -> Result {
        let ["probed", address, exit_code, mut detail] = Vec::from_iter(line.splitn(4, ' '))[..] else {
            return Ok(());
        };
        if exit_code == UNUSED {
            return Ok(());
        }
        if exit_code != TAKEN {
            let peer = format!("{address}/{}", self.site.folder.blueprint.ports[0]);
            if !Facts::of(self.ssh, &host.name, &[peer])?.silent.is_empty() {
                self.ctl.out.warn(format!(
                    "A machine with a firewall could have {address}, since {host} cannot ask its neighbours: {detail}"
                ));
                return Ok(());
            }
            detail = "it takes or refuses connections";
        }
        Err(printable_error!(
            "A machine answers at the virtual IP {address} already: {detail}. Free that address, or choose an unused one."
        ))
    }
}
