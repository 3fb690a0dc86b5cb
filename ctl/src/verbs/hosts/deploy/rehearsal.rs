//! The rehearsal: the hosts' own programs check a change before it is made, also in a dry run.

use redoubt_admin::terminal::joined;
use redoubt_admin::{Error, Result, printable_error};

use super::Run;
use super::facts::Facts;
use super::plan::Machine;
use super::ssh::for_each;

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
            let (mut names, mut units) = (site.differing(machine), site.units(&machine.host));
            if site.goes_back() {
                // Release 0.2 gets the files that the members export, and not those of the folder.
                (names, units) = (Vec::new(), Vec::new());
            }
            let packages = site.packages_for(machine)?;
            let texts = names.iter().map(|name| site.wanted(machine)[*name].as_bytes());
            let files = Vec::from_iter(packages.iter().map(Vec::as_slice).chain(texts));
            let addresses = site.new_addresses(machine).into_iter();
            let addresses = joined(
                addresses.map(|it| format!("{}%{}", it.address, it.interface.unwrap_or_default())),
                " ",
            );
            let units = joined(units.iter().map(|unit| &unit.name), " ");
            let action = ["rehearse", if packages.is_empty() { "no" } else { "yes" }, &addresses, &units];
            ssh.run(&machine.host.name, &[&action, &names[..]].concat(), &files)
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
        let [verdict @ ("taken" | "unknown"), address, mut detail] = Vec::from_iter(line.splitn(3, ' '))[..]
        else {
            return Ok(());
        };
        if verdict == "unknown" {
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
