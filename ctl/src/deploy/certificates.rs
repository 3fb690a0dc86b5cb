//! Changes the hosts' certificates, so that at every moment each member trusts all others.
//!
//! All hosts first trust the old and the new authorities. Then they get their new certificates, and at last the folder's
//! authorities alone. The programs read these files by themselves, so this also works when certificates have expired.

use std::time::Duration;

use redoubt_admin::Result;
use redoubt_admin::link::Address;

use super::Run;
use crate::init::files::{self, TRUSTED};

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
        let wanted = site.wanted(machines[0]);
        let did_answer = self.ctl.survey().is_ok();
        let lacking = Vec::from_iter(machines.iter().filter(|machine| machine.facts.text(TRUSTED) != all));
        for machine in &lacking {
            self.put(machine, &[(TRUSTED, &all)], &[])?;
        }
        if !lacking.is_empty() {
            std::thread::sleep(TIME_TO_NOTICE);
        }
        self.enter(wanted, &all)?;
        if did_answer {
            self.until_all_connect()?;
        }
        for machine in &machines {
            let names = site
                .differing(machine)
                .into_iter()
                .filter(|name| name.starts_with("tls/") && *name != TRUSTED);
            self.put(
                machine,
                &Vec::from_iter(names.map(|name| (name, site.wanted(machine)[name].as_str()))),
                &site.units(),
            )?;
        }
        std::thread::sleep(TIME_TO_NOTICE);
        self.enter(wanted, wanted.get(TRUSTED).unwrap_or(&all))?;
        self.until_all_connect()?;
        if did_answer {
            // The lease's connections could not be made again with the old certificate.
            self.ctl.alone("deploy")?;
        }
        for machine in machines {
            if let Some(own) = site.wanted(machine).get(TRUSTED).filter(|own| **own != all) {
                self.put(machine, &[(TRUSTED, own)], &[])?;
            }
        }
        Ok(())
    }

    /// Waits until each member that runs takes our certificate, and has one that we trust.
    fn until_all_connect(&self) -> Result {
        for machine in &self.site.machines {
            for unit in self.site.units().iter().filter(|unit| machine.facts.running.contains_key(&unit.name))
            {
                let Some(port) = unit.port else { continue };
                let address = Address { host: machine.host.address.to_string(), port };
                self.ctl.wait(|| {
                    let link = match unit.file == files::SENTINEL {
                        true => self.ctl.connect_sentinel(&address),
                        false => self.ctl.connect(&address),
                    };
                    let error = link.and_then(|link| link.try_call("PING")).err();
                    Ok(error.map(|why| {
                        format!("{address} does not work with the new certificates. See its log. {why}")
                    }))
                })?;
            }
        }
        Ok(())
    }
}
