//! The virtual IP in the folder: which addresses will do, and how one gets into the hosts' files later, or out of them. No I/O.
//!
//! The operator may also edit the address in those files. So they count for more than the blueprint, which follows them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::blueprint::{Host, VirtualIp, is_plain_name, is_unicast};
use super::files::{self, AGENT, CERTIFICATE, Files, SENTINEL};
use super::key::Key;
use super::settings::{Line, Settings};
use super::{Folder, Result, certificates, texts};

const NO_SENTINELS: &str = "--vip concerns Sentinels, and a cluster has none. Leave it out.";

impl VirtualIp {
    /// Reads `ADDRESS/PREFIX`, or an address alone.
    pub fn parse(text: &str, interface: Option<String>) -> Result<VirtualIp> {
        let (address, prefix) =
            text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        match (address.parse(), prefix.map(str::parse).transpose()) {
            (Ok(address), Ok(prefix)) => Ok(VirtualIp { address, prefix, interface }),
            _ => Err(format!("--vip {text} is no address. Write it like 10.0.0.100/24.")),
        }
    }

    pub(super) fn check(&self, hosts: &[Host]) -> Result {
        let (address, width) = (self.address, if self.address.is_ipv4() { 32 } else { 128 });
        if !is_unicast(address) || address.is_loopback() || hosts.iter().any(|host| host.address == address) {
            return Err(format!(
                "--vip {address} cannot move between the hosts. Choose an unused address of their network."
            ));
        }
        if let Some(name) = self.interface.as_ref().filter(|name| !is_plain_name(name) || name.len() > 15) {
            return Err(format!("--interface {name:?} is no interface's name. `ip address` lists them."));
        }
        let Some(prefix) = self.prefix.filter(|prefix| *prefix != width) else { return Ok(()) };
        if !(1..width).contains(&prefix) {
            return Err(format!("--vip {address}/{prefix} needs a prefix length from 1 to {width}."));
        }
        let host_part = (1u128 << (width - prefix)) - 1;
        if bits(address) & host_part == 0 || address.is_ipv4() && bits(address) & host_part == host_part {
            return Err(format!(
                "--vip {address}/{prefix} stands for the whole network. Choose an unused address in it."
            ));
        }
        // If no host has its own address in that network, it is a second one, for clients.
        let (inside, outside): (Vec<_>, Vec<_>) =
            hosts.iter().filter(|host| !host.is_witness()).partition(|host| {
                host.address.is_ipv4() == address.is_ipv4()
                    && (bits(host.address) ^ bits(address)) & !host_part == 0
            });
        match (inside.first(), outside.first()) {
            (Some(other), Some(host)) => Err(format!(
                "{host} is not in the network of --vip {address}/{prefix}, as {other} is. A virtual IP moves only within one network. \
                 To move an existing deployment to another network, run `redoubtctl init --change FOLDER --vip none`, replace the \
                 hosts, and then set the new address."
            )),
            _ => Ok(()),
        }
    }
}

impl Folder {
    /// Makes the blueprint, and the files for applications, name the address that all agents' files name.
    pub(super) fn follow_virtual_ip(&mut self) {
        for own in self.hosts.values_mut().filter(|own| own.get(AGENT).is_some_and(String::is_empty)) {
            own.remove(AGENT);
            self.has_retired_agents = self.blueprint.virtual_ip().is_none();
        }
        if !self.lens().is_clear() {
            // The file stays for the other groups, so it does not show that this one has had an address.
            let has_file = self.hosts.values().any(|own| own.contains_key(AGENT));
            self.has_retired_agents = self.blueprint.virtual_ip().is_none() && !has_file;
        }
        let all = Vec::from_iter(self.blueprint.data_hosts().map(|host| &self.hosts[&host.name]));
        let Some(first) = all.first() else { return };
        let (named, known) = (addresses_in(first), self.blueprint.virtual_ip());
        let is_known = known.is_some_and(|ip| named.contains(&ip.address));
        if named.is_empty() || is_known || all.iter().any(|own| addresses_in(own) != named) {
            return;
        }
        let interface = known.and_then(|ip| ip.interface.clone());
        if let Some(sentinels) = &mut self.blueprint.sentinels {
            sentinels.virtual_ip = Some(VirtualIp { address: named[0], prefix: None, interface });
            self.write_clients();
        }
    }

    /// Adds or changes the virtual IP in all files but the certificates.
    pub fn set_virtual_ip(
        &mut self,
        mut ip: VirtualIp,
        standby_ip: Option<VirtualIp>,
        keeps_interfaces: bool,
    ) -> Result {
        if keeps_interfaces {
            ip.interface = self.blueprint.virtual_ip().and_then(|old| old.interface.clone());
        }
        let sentinels = self.blueprint.sentinels.as_mut();
        let sentinels = sentinels.ok_or(NO_SENTINELS)?;
        sentinels.virtual_ip = Some(ip);
        let key = Key::sentinel("vip", &sentinels.master_name);
        self.blueprint.sites.virtual_ips.remove(&self.blueprint.sites.serving);
        standby_ip.map_or(Ok(()), |ip| self.blueprint.set_standby_ip(ip))?;
        self.blueprint.check()?;
        self.blueprint.check_site_ips()?;
        let lacks_agents =
            self.blueprint.data_hosts().any(|host| !self.hosts[&host.name].contains_key(AGENT));
        let (node, others_have_agents) = (files::node(self.blueprint.ports[0]), self.others_have_agents());
        for host in &self.blueprint.hosts {
            let Some(ip) = self.blueprint.virtual_ip_at(host) else { continue };
            let own = self.hosts.entry(host.name.clone()).or_default();
            let (fresh, before) = (texts::of_host(&self.blueprint, host, false), addresses_in(own));
            if own.contains_key(AGENT) && before.len() != 1 {
                return Err(format!(
                    "{AGENT} of {host} has several addresses, or none on a line of its own. Edit the hosts' files yourself, and \
                     run `redoubtctl cert renew`."
                ));
            }
            for (name, user) in [(&*node, Key::user("agent")), (SENTINEL, Key::user("vip"))] {
                let (present, model) = (files::settings(own, name), files::settings(&fresh, name));
                if !lacks_agents || !model.has(&user) || (name == SENTINEL && others_have_agents) {
                    continue;
                }
                if present.has(&user) && present.get(&user) != model.get(&user) {
                    return Err(format!(
                        "{name} of {host} has a {user}, and the agents need that name. Rename yours."
                    ));
                }
                files::edit(own, name, |file| file.copy(&user, &model));
            }
            files::edit(own, SENTINEL, |file| file.put(&key, &[ip.address.to_string()]));
            files::edit(own, &node, |file| rebind(file, &before, Some(ip.address)));
            files::edit(own, AGENT, |file| {
                let interface = if keeps_interfaces { file.value("interface") } else { ip.interface.clone() };
                readdress(file, &[VirtualIp { interface, ..ip.clone() }]);
            });
            if let Some(text) = fresh.get(AGENT) {
                own.entry(AGENT.into()).or_insert_with(|| text.clone());
            }
        }
        self.write_clients();
        Ok(())
    }

    /// Takes the virtual IP out of all files but the certificates. An agent's empty file tells `deploy` to stop that agent.
    pub fn drop_virtual_ip(&mut self) -> Result {
        let user = Vec::from_iter((!self.others_have_agents()).then(|| Key::user("vip")));
        let sentinels = self.blueprint.sentinels.as_mut().ok_or(NO_SENTINELS)?;
        let known = sentinels.virtual_ip.take().map(|ip| ip.address);
        self.blueprint.sites.virtual_ips.clear();
        let addresses = Vec::from_iter(self.hosts.values().flat_map(addresses_in).chain(known));
        // Without a virtual IP, users of the agents' names are the operator's own.
        if addresses.is_empty() {
            return Ok(());
        }
        for own in self.hosts.values_mut() {
            files::edit(own, SENTINEL, |file| {
                file.remove(&[&[Key::sentinel("vip", &sentinels.master_name)], &user[..]].concat())
            });
            for port in files::ports_in(own) {
                files::edit(own, &files::node(port), |file| {
                    rebind(file, &addresses, None);
                    file.remove(&[Key::user("agent")]);
                });
                own.insert(AGENT.into(), String::new());
            }
        }
        self.write_clients();
        Ok(())
    }
}

/// Gives a new host the addresses of the others. Unless they all name the same interfaces, its agent finds its own.
pub(super) fn pass_on(others: &[&Files], new: &mut Files) {
    let Some(first) = others.first().filter(|own| !addresses_in(own).is_empty()) else { return };
    let (model, addresses) = (files::settings(first, AGENT), addresses_in(first));
    let interfaces = model.get("interface");
    let is_common = interfaces.len() == addresses.len()
        && others.iter().all(|own| files::settings(own, AGENT).get("interface") == interfaces);
    let mut all = Vec::new();
    for (at, address) in addresses.into_iter().enumerate() {
        let interface = if is_common { interfaces[at].words.first().cloned() } else { None };
        all.push(VirtualIp { address, prefix: None, interface });
        for port in files::ports_in(new) {
            files::edit(new, &files::node(port), |file| rebind(file, &[], Some(address)));
        }
    }
    files::edit(new, AGENT, |file| readdress(file, &all));
}

/// The addresses in the file of a host's agent.
pub fn addresses_in(own: &Files) -> Vec<IpAddr> {
    let address = |line: &Line| line.words.first()?.split('/').next()?.parse().ok();
    files::settings(own, AGENT).get("address").into_iter().filter_map(address).collect()
}

/// The reasons why a host with these files would not serve clients at all addresses that the agents of `all` hosts have.
/// Each continues a sentence that begins with the host.
pub fn faults<'a>(own: &Files, all: impl IntoIterator<Item = &'a Files>) -> Vec<String> {
    let mut faults = Vec::new();
    let Some(node) = own.keys().find(|name| files::port_of(name).is_some()) else { return faults };
    let has_certificate = own.contains_key(CERTIFICATE) && own[node].contains(CERTIFICATE);
    let sentinel = files::settings(own, SENTINEL);
    let told = sentinel.iter().filter(|(key, _)| key.name == "sentinel vip");
    let told = Vec::from_iter(told.flat_map(|(_, line)| &line.words));
    let all = Vec::from_iter(all);
    let has_command = |own: &Files| files::settings(own, AGENT).has("route-command");
    if !has_command(own) && all.iter().copied().any(has_command) {
        faults.push(format!(
            "lacks the `route-command` that other hosts have in {AGENT}, so the route would not follow the master there. Add \
             it, with its files. A host that needs no command can have `route-command: [/bin/true]`."
        ));
    }
    for address in BTreeSet::from_iter(all.into_iter().flat_map(addresses_in)) {
        for (name, has_it) in [
            (AGENT.into(), addresses_in(own).contains(&address)),
            (format!("`bind` of {node}"), listens_at(&files::settings(own, node), "bind", address)),
            (format!("`sentinel vip` of {SENTINEL}"), told.iter().any(|word| word.parse() == Ok(address))),
        ] {
            if !has_it {
                faults.push(format!(
                    "lacks the virtual IP {address} in {name}. `redoubtctl init --change FOLDER --vip ADDRESS` writes one \
                     address into all files."
                ));
            }
        }
        if has_certificate && !certificates::names_in(own).contains(&address.to_string()) {
            faults.push(format!(
                "lacks the virtual IP {address} in {CERTIFICATE}, so clients would refuse it. Run `redoubtctl cert renew`, or \
                 have your own authority sign the requests of `cert request`."
            ));
        }
    }
    faults
}

/// Whether a list of addresses, such as `bind`, allows this one.
pub fn listens_at(node: &Settings, list: &str, address: IpAddr) -> bool {
    let Some(line) = node.get(list).pop() else { return true };
    let everywhere = if address.is_ipv4() { ["*", "0.0.0.0"] } else { ["::*", "::"] };
    let words = line.words.iter().flat_map(|word| word.split_whitespace());
    words
        .map(|word| word.trim_start_matches('-'))
        .any(|word| everywhere.contains(&word) || word.parse() == Ok(address))
}

/// Makes a node listen at the `new` address instead of the `old` ones. The operator's other addresses stay.
fn rebind(node: &mut Settings, old: &[IpAddr], new: Option<IpAddr>) {
    let Some(line) = node.get("bind").pop() else { return };
    let mut words = Vec::from_iter(line.words.join(" ").split_whitespace().map(String::from));
    words.retain(|word| {
        !word.trim_start_matches('-').parse().is_ok_and(|it| old.contains(&it) && Some(it) != new)
    });
    if let Some(new) = new
        && !listens_at(node, "bind", new)
    {
        words.push(format!("-{new}"));
    }
    node.put("bind", &words);
}

/// Replaces the items of `addresses`, at the depth at which they stand.
fn readdress(agent: &mut Settings, ips: &[VirtualIp]) {
    let depth = agent.get("address").first().and_then(|line| line.text.find("address")).unwrap_or(0);
    let lines = Vec::from_iter(ips.iter().flat_map(|ip| texts::address_item(ip, depth)));
    let items = Settings::parse(AGENT, &lines.join("\n"));
    agent.replace(&"interface".into(), []);
    agent.replace(&"address".into(), items.iter().map(|(_, line)| line.clone()));
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}
