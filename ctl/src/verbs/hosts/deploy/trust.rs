//! Checks that the other hosts and the applications accept each host's certificate, before any host gets a new one.

use std::collections::BTreeMap;

use redoubt_admin::terminal::joined;
use redoubt_net::tls::Peer;

use super::plan::{Machine, Site};
use crate::folder::certificates::names_in;
use crate::folder::files::{self, APPLICATION, CA_CERTIFICATE, CERTIFICATE, TRUSTED};
use crate::folder::includes;
use crate::folder::settings::Settings;

impl Site {
    /// All that is wrong with the certificates. A fault that the hosts have already holds up no other change.
    pub fn misfits_of_certificates(&self) -> Vec<String> {
        let has_new = |it: &Machine| {
            it.facts.is_blank() || self.differing(it).iter().any(|name| name.starts_with("tls/"))
        };
        if !self.machines.iter().any(has_new) {
            return Vec::new();
        }
        // Most hosts trust the same authorities, so one of them stands for all.
        let usual =
            Vec::from_iter(self.machines.iter().filter_map(|it| Some((it, self.usual_settings(it)?))));
        let judges = BTreeMap::from_iter(
            usual.iter().filter_map(|(it, _)| Some((self.wanted(it).get(TRUSTED)?.as_str(), *it))),
        );
        let misfit = |(machine, settings): &(&Machine, Settings)| {
            Some(format!(
                "{}/{CERTIFICATE} in the folder {}",
                machine.host.name,
                self.misfit(machine, settings, &judges)?
            ))
        };
        let distrust =
            judges.iter().filter_map(|(trusted, judge)| self.distrust_of_applications(trusted, judge));
        usual.iter().filter_map(misfit).chain(distrust).collect()
    }

    /// The settings of a host's first member, if that takes its certificate and its authorities from the usual files.
    fn usual_settings(&self, machine: &Machine) -> Option<Settings> {
        let own = self.wanted(machine);
        let settings = includes::settings(own, own.keys().find(|name| files::is_server(name))?);
        let names = |directive: &str, file| settings.value(directive) == Some(format!("/etc/redoubt/{file}"));
        let is_usual = names("tls-cert-file", CERTIFICATE)
            && names("tls-ca-cert-file", TRUSTED)
            && !settings.has("tls-ca-cert-dir");
        is_usual.then_some(settings)
    }

    fn misfit(
        &self,
        machine: &Machine,
        settings: &Settings,
        judges: &BTreeMap<&str, &Machine>,
    ) -> Option<String> {
        let own = self.wanted(machine);
        let needed = || {
            joined(
                &self.folder.names_for(&machine.host, &[], &[])
                    | &self.folder.requested_names(&machine.host.name),
                ", ",
            )
        };
        // Another program may keep the certificate on the host up to date.
        let Some(chain) = own.get(CERTIFICATE).or(machine.facts.files.get(CERTIFICATE)) else {
            return machine.facts.links.is_empty().then(|| format!(
                "is missing. Save a certificate for {} there. `redoubtctl cert request` writes the request for it.",
                needed()
            ));
        };
        let own_trusted = own.get(TRUSTED)?;
        let expected =
            settings.get("tls-expected-peer-name").pop().map(|line| line.words.join(" ")).unwrap_or_default();
        let names = &Vec::from_iter(expected.split_whitespace().map(String::from));
        let is_dialled = settings.is_on("tls-replication") && !settings.has("tls-client-cert-file");
        for (trusted, judge) in judges {
            if let Some(why) = (Peer { trusted, names, is_dialled }).refusal_of(chain, own_trusted) {
                return Some(format!(
                    "would be refused by a member with {}/{TRUSTED}: it {why}. A certificate needs all names and usages of its request.",
                    judge.host.name
                ));
            }
        }
        self.misfit_for_applications(machine, chain, own_trusted)
            .map(|why| format!("would lock the applications out, since {why}"))
    }

    fn misfit_for_applications(&self, machine: &Machine, chain: &str, own_trusted: &str) -> Option<String> {
        let (known, host) = (self.folder.of_applications(CA_CERTIFICATE)?, &machine.host);
        let is_refused = |trusted: &str, links: &str| {
            trusted.is_empty()
                || Peer { trusted, names: &[], is_dialled: false }.refusal_of(chain, links).is_some()
        };
        if is_refused(&known, own_trusted) {
            return Some(format!(
                "{APPLICATION}/{CA_CERTIFICATE} lacks its authority. Append {}/{TRUSTED} to that file, and give it to the \
                 applications before you deploy.",
                host.name
            ));
        }
        if is_refused(&files::roots_in(&known), &format!("{own_trusted}\n{known}")) {
            return Some(format!(
                "{APPLICATION}/{CA_CERTIFICATE} lacks the root above its authority, which most clients need. Append the root's \
                 certificate to that file, and give it to the applications before you deploy."
            ));
        }
        let (own, mut needed) = (self.wanted(machine), self.folder.requested_names(&host.name));
        let address_in_use = names_in(&machine.facts.files).take(&host.address.to_string());
        needed.extend(address_in_use.clone());
        // A company's authority may refuse these, and no application on another machine uses them.
        needed.retain(|name| !["127.0.0.1", "localhost", files::PEER_NAME].contains(&name.as_str()));
        let lost = &needed - &names_in(own);
        let is_new = own.get(CERTIFICATE).is_some_and(|text| text != machine.facts.text(CERTIFICATE));
        (is_new && !lost.is_empty()).then(|| {
            let loses_address = address_in_use.is_some_and(|address| lost.contains(&address));
            let otherwise = if loses_address { "" } else { " If no client uses them, remove that tls/host.csr." };
            format!(
                "it does not name {}, which most clients check. Have it signed with all names of its request.{otherwise}",
                joined(&lost, ", ")
            )
        })
    }

    /// Without passwords, the applications log in with a certificate, whose issuer each host has to trust.
    fn distrust_of_applications(&self, trusted: &str, judge: &Machine) -> Option<String> {
        let chain = self.folder.of_applications("application.crt")?;
        let issuers = Vec::from_iter(
            files::certificates_in(&chain)
                .filter_map(|one| files::in_certificate(&one, |it| it.issuer().to_string())),
        );
        let is_issuer = |one: String| {
            files::in_certificate(&one, |it| issuers.contains(&it.subject().to_string())) == Some(true)
        };
        if self.folder.blueprint.passwords.is_some() || files::certificates_in(trusted).any(is_issuer) {
            return None;
        }
        Some(format!(
            "{}/{TRUSTED} in the folder would lock the applications out, since it lacks the authority of \
             {APPLICATION}/application.crt. Keep that authority in each host's file until the applications, and that folder, \
             have a certificate of the new one.",
            judge.host.name
        ))
    }
}
