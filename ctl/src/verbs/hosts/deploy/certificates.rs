//! Changes the hosts' certificates, so that at every moment each member trusts all others.
//!
//! All hosts first trust the old and the new authorities. Then they get their new certificates, and at last the folder's
//! authorities alone. The programs read these files by themselves, so this also works when certificates have expired.
//! Before a host gets a file, this tool uses it to connect to all members.

use std::time::Duration;

use redoubt_admin::link::{Address, Link};
use redoubt_admin::{Result, error};

use super::Run;
use super::plan::{Machine, Unit};
use crate::folder::files::{self, CERTIFICATE, TRUSTED};

/// The programs look at their files every second or two. An agent cannot be asked whether it has.
const TIME_TO_NOTICE: Duration = Duration::from_secs(3);

impl Run<'_> {
    /// All authorities that the folder or some host has.
    pub fn all_authorities(&self) -> String {
        let machines = self.site.machines.iter();
        files::bundle(
            machines
                .flat_map(|it| [self.site.wanted(it), &it.facts.files])
                .filter_map(|files| files.get(TRUSTED)),
        )
    }

    pub fn change_certificates(&mut self) -> Result {
        let (site, all) = (self.site, self.all_authorities());
        let machines = Vec::from_iter(site.machines.iter().filter(|machine| !machine.facts.is_blank()));
        let did_answer = self.ctl.survey().is_ok();
        let lacking = Vec::from_iter(machines.iter().filter(|machine| machine.facts.text(TRUSTED) != all));
        for machine in &lacking {
            self.put(machine, &[(TRUSTED, &all)], &[])?;
        }
        if !lacking.is_empty() {
            std::thread::sleep(TIME_TO_NOTICE);
        }
        if did_answer {
            machines.iter().try_for_each(|machine| self.have_read(machine))?;
            machines.iter().try_for_each(|machine| self.try_as(machine, &all))?;
        }
        for machine in &machines {
            let (wanted, mut names) = (site.wanted(machine), site.differing(machine));
            names.retain(|name| name.starts_with("tls/") && *name != TRUSTED);
            self.enter(wanted, &all)?;
            let files = Vec::from_iter(names.into_iter().map(|name| (name, &*wanted[name])));
            // The agent of a virtual IP that is being added gets its file later.
            let mut units = site.units(&machine.host);
            units.retain(|unit| machine.facts.files.contains_key(&unit.file));
            self.put(machine, &files, &units)?;
            self.have_read(machine)?;
            self.until_shown(machine)?;
        }
        std::thread::sleep(TIME_TO_NOTICE);
        let trusted = |machine| site.wanted(machine).get(TRUSTED).unwrap_or(&all);
        machines.iter().try_for_each(|machine| self.try_as(machine, trusted(machine)))?;
        if did_answer {
            // The lease's connections could not be made again with the old certificate.
            self.ctl.alone("deploy")?;
        }
        for machine in machines.iter().filter(|machine| *trusted(machine) != all) {
            self.put(machine, &[(TRUSTED, trusted(machine))], &[])?;
            self.have_read(machine)?;
        }
        Ok(())
    }

    /// Makes a host's members read their certificates now, if the operator has told them to look rarely or never.
    fn have_read(&self, machine: &Machine) -> Result {
        let settings = files::settings_of(&machine.facts.files, |_| true);
        if !settings.iter().any(|it| it.has("tls-auto-reload-interval")) {
            return Ok(());
        }
        self.until_each(machine, |link, unit| {
            let Some(file) = machine.facts.settings(&unit.file).value("tls-cert-file") else {
                return Ok(());
            };
            let words = ["SENTINEL", "CONFIG", "SET", "tls-cert-file", &file].map(str::as_bytes);
            link.call_words(&words[usize::from(unit.file != files::SENTINEL)..]).map(drop)
        })
    }

    /// Waits until a host's members use their new certificate. They keep the old one if the others would refuse it.
    fn until_shown(&self, machine: &Machine) -> Result {
        let wanted = self.site.wanted(machine).get(CERTIFICATE);
        let serial = wanted.and_then(|text| files::in_certificate(text, |it| format!("{:X}", it.serial)));
        self.until_each(machine, |link, unit| {
            let is_used = machine.facts.text(&unit.file).contains(CERTIFICATE);
            let info = link.info("INFO tls")?;
            let shown = info.tls_server_cert_serial.trim_start_matches('0');
            match is_used && serial.as_ref().is_some_and(|serial| serial.trim_start_matches('0') != shown) {
                true => Err("It keeps the old ones.".into()),
                false => Ok(()),
            }
        })
    }

    /// Connects to all members that run, with a host's new certificate and these authorities.
    fn try_as(&mut self, machine: &Machine, trusted: &str) -> Result {
        let site = self.site;
        let tried = self.enter(site.wanted(machine), trusted).and_then(|()| {
            site.machines
                .iter()
                .try_for_each(|other| self.until_each(other, |link, _| link.try_call("PING").map(drop)))
        });
        tried.map_err(|why| error!("The files in {}/tls of the folder do not work. {why}", machine.host.name))
    }

    /// Waits until `ask` succeeds on each member that runs on a host.
    fn until_each(&self, machine: &Machine, ask: impl Fn(Link, &Unit) -> Result) -> Result {
        for unit in self
            .site
            .units(&machine.host)
            .iter()
            .filter(|unit| machine.facts.running.contains_key(&unit.name))
        {
            let Some(port) = unit.port else { continue };
            let address = Address { host: machine.host.address.to_string(), port };
            self.ctl.wait(|| {
                let link = match unit.file == files::SENTINEL {
                    true => self.ctl.connect_sentinel(&address),
                    false => self.ctl.connect(&address),
                };
                let error = link.and_then(|link| ask(link, unit)).err();
                Ok(error.map(|why| {
                    format!("{address} does not work with the new certificates. See its log. {why}")
                }))
            })?;
        }
        Ok(())
    }
}
