//! Issues the certificates of the folder. No I/O.
//!
//! Clients may use any name that a certificate has. So a new certificate keeps the names of the one before it, and a new
//! host gets those that all others have. The certificates and the requests for them are the only record of these names.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use redoubt_admin::terminal::joined;
use redoubt_net::tls::authority::Authority;
use x509_parser::extensions::GeneralName;

use super::blueprint::{Blueprint, Host, is_plain_name};
use super::files::{self, APPLICATION, CA_CERTIFICATE, CA_KEY, CERTIFICATE, Files, PEER_NAME, TRUSTED};
use super::{Folder, Result, virtual_ip};

/// Nothing renews the certificates by itself, and their expiry would stop the deployment. So they last as long as the authority.
const CERTIFICATE_LIFE: Duration = Duration::from_secs(3650 * 86_400);

impl Folder {
    /// A host's files under `tls/`, with a new key.
    pub fn issue(
        &self,
        host: &Host,
        authority: &Authority,
        added: &[String],
        dropped: &[String],
    ) -> Result<Files> {
        let names = self.names_for(host, added, dropped);
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let own = identity(authority, "tls/host", &host.address.to_string(), &names)?;
        Ok(own.into_iter().chain([(TRUSTED.into(), authority.certificate())]).collect())
    }

    /// The names that a host's next certificate is to have.
    pub fn names_for(&self, host: &Host, added: &[String], dropped: &[String]) -> BTreeSet<String> {
        let mut names = self.common_names();
        names.extend(self.hosts.get(&host.name).into_iter().flat_map(names_in));
        names.retain(|name| !dropped.contains(name));
        names.extend(self.needed_names(host).into_iter().chain(added.iter().cloned()));
        names
    }

    /// Fails unless the certificates have the `dropped` names, and can do without them.
    pub fn demand_unneeded(&self, added: &[String], dropped: &[String]) -> Result {
        let needed = Vec::from_iter(self.blueprint.hosts.iter().flat_map(|host| self.needed_names(host)));
        let present = BTreeSet::from_iter(
            self.hosts.iter().flat_map(|(host, own)| &names_in(own) | &self.requested_names(host)),
        );
        if let Some(name) = dropped.iter().find(|name| needed.contains(name) || added.contains(name)) {
            return Err(format!("--drop-name {name}: the deployment uses that name. Leave the option out."));
        }
        if let Some(name) = dropped.iter().find(|name| !present.contains(*name)) {
            return Err(format!(
                "--drop-name {name}: the certificates name only {}.",
                joined(&present, ", ")
            ));
        }
        Ok(())
    }

    /// Gives all hosts new certificates and keys. They trust `authority` besides those that they trust now.
    pub fn renew(&mut self, authority: &Authority, added: &[String], dropped: &[String]) -> Result {
        self.demand_unneeded(added, dropped)?;
        for host in &self.blueprint.hosts {
            let mut new = self.issue(host, authority, added, dropped)?;
            let own = self.hosts.entry(host.name.clone()).or_default();
            new.insert(TRUSTED.into(), files::bundle(own.get(TRUSTED).into_iter().chain(new.get(TRUSTED))));
            own.extend(new);
        }
        Ok(())
    }

    /// Fails if the operator has given some host a certificate of another authority.
    pub fn demand_issuer(&self, authority: &Authority) -> Result {
        let name = files::in_certificate(&authority.certificate(), |it| it.subject().to_string());
        for (host, own) in &self.hosts {
            let issuer = own
                .get(CERTIFICATE)
                .and_then(|text| files::in_certificate(text, |it| it.issuer().to_string()));
            if issuer.is_some() && issuer != name {
                return Err(format!(
                    "{host} uses another authority than the folder's. `redoubtctl cert request` writes the requests for that one. To leave it, run `cert renew --new-authority`."
                ));
            }
        }
        Ok(())
    }

    /// The names that all hosts' certificates have, without those that only members use.
    pub fn common_names(&self) -> BTreeSet<String> {
        let all = self.hosts.values().map(names_in).filter(|names| !names.is_empty());
        let mut common = all.reduce(|one, other| &one & &other).unwrap_or_default();
        let is_of_a_host = |name: &str| self.ever.iter().any(|host| host.is_called(name));
        common.retain(|name| name != PEER_NAME && !is_of_a_host(name));
        common
    }

    fn needed_names(&self, host: &Host) -> Vec<String> {
        let mut addresses = Vec::from_iter(self.hosts.values().flat_map(virtual_ip::addresses_in));
        addresses.extend(
            self.blueprint
                .hosts
                .iter()
                .filter_map(|it| self.blueprint.virtual_ip_at(it))
                .map(|ip| ip.address),
        );
        let others = self.groups.iter().filter(|group| group.name != self.group_name());
        addresses.extend(others.filter_map(|group| Some(group.blueprint.virtual_ip()?.address)));
        let mut names = Vec::from_iter(addresses.iter().chain([&host.address]).map(IpAddr::to_string));
        names.extend(is_plain_name(&host.name).then(|| host.name.to_lowercase()));
        names.extend(["127.0.0.1", "localhost", PEER_NAME].map(String::from));
        names
    }
}

/// Reads a name or an address for a certificate, and spells it as [`names_in`] does.
pub fn name(word: &str) -> Result<String> {
    if let Ok(address) = word.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = word.strip_suffix('.').unwrap_or(word).to_lowercase();
    let mut labels = name.strip_prefix("*.").unwrap_or(&name).split('.');
    let is_label = |label: &str| is_plain_name(label) && label.len() < 64 && !label.ends_with('-');
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    match name.len() < 254 && labels.all(is_label) && !is_number {
        true => Ok(name),
        false => Err("write a name in ASCII such as redis.example.com, or an address, without a port".into()),
    }
}

/// The DNS names and addresses in a host's certificate.
pub fn names_in(own: &Files) -> BTreeSet<String> {
    let names = files::in_certificate(own.get(CERTIFICATE).map_or("", String::as_str), |it| {
        Some(it.subject_alternative_name().ok()??.value.general_names.iter().filter_map(spelled).collect())
    });
    names.flatten().unwrap_or_default()
}

pub(super) fn spelled(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_lowercase()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    }
}

/// The authority's own files, and those that applications get from it.
pub fn of_authority(blueprint: &Blueprint, authority: &Authority) -> Result<Files> {
    let mut files = Files::from([
        (CA_KEY.into(), authority.key()),
        (CA_CERTIFICATE.into(), authority.certificate()),
        (format!("{APPLICATION}/{CA_CERTIFICATE}"), authority.certificate()),
    ]);
    if blueprint.passwords.is_none() {
        files.extend(identity(authority, &format!("{APPLICATION}/application"), "application", &[])?);
    }
    Ok(files)
}

/// A certificate and its key, as `STEM.crt` and `STEM.key`.
fn identity(authority: &Authority, stem: &str, name: &str, hosts: &[&str]) -> Result<[(String, String); 2]> {
    let issued = authority.issue_until(name, hosts, SystemTime::now() + CERTIFICATE_LIFE);
    let issued = issued.map_err(|error| format!("Cannot make a certificate for {name}: {error}"))?;
    Ok([(format!("{stem}.crt"), issued.certificate), (format!("{stem}.key"), issued.key)])
}
