//! The two sites of a folder's hosts. Only the members' files store them. No I/O.
//!
//! The files name the site that serves *at first*. After a switch, the members' records count instead, and the files can stay as
//! they are. Each site has its own quorum of Sentinels, and its own virtual IP.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_admin::deployment::Site;
use redoubt_admin::terminal::joined;

use super::blueprint::{Blueprint, FEWEST_HOSTS, Host, VirtualIp};
use super::key::Key;
use super::{Folder, Result, files, includes, texts, virtual_ip, zones};

pub const SERVING_SITE: &str = "serving-site";
pub(super) const READS_WHEN_DOWN: &str = "cluster-allow-reads-when-down";

#[derive(Clone, Default)]
pub struct Sites {
    /// The site that serves at first, if another stands by.
    pub serving: Site,
    /// The virtual IP of each site. One without an entry has the blueprint's.
    pub virtual_ips: BTreeMap<Site, VirtualIp>,
}

/// Reads a site on the command line.
pub fn site(name: &str) -> std::result::Result<Site, &'static str> {
    Site::parse(name).filter(Site::is_named).ok_or(Site::RULE)
}

impl Folder {
    /// Takes the serving site and each site's virtual IP from the files. To be called once the hosts have their zones.
    pub(super) fn follow_sites(&mut self) {
        let first = files::node(self.blueprint.ports[0]);
        let named = self.hosts.values().filter_map(|own| includes::settings(own, &first).value(SERVING_SITE));
        let serving = named.filter_map(|name| Site::parse(&name)).find(Site::is_named);
        self.blueprint.sites.serving = serving.unwrap_or_default();
        for host in self.blueprint.hosts.clone().iter().filter(|_| serving.is_some()) {
            let address =
                self.hosts.get(&host.name).and_then(|own| virtual_ip::addresses_in(own).first().copied());
            let ip = address.map(|address| VirtualIp { address, prefix: None, interface: None });
            let site = self.blueprint.site_of(host);
            if let Some(ip) =
                ip.filter(|ip| self.blueprint.virtual_ip_at(host).is_none_or(|it| it.address != ip.address))
            {
                self.blueprint.sites.virtual_ips.insert(site, ip);
            }
        }
    }

    /// Makes the present hosts the site that serves, so that the next ones can stand by. Their zones become parts of it.
    pub fn begin_serving_site(&mut self, serving: Site) -> Result {
        if !self.blueprint.has_set() {
            return Err("--serving-site needs in-sync sets, which this deployment does not have.".into());
        }
        let had_sites = self.blueprint.has_sites();
        if had_sites && self.blueprint.hosts.iter().all(|host| self.blueprint.site_of(host) != serving) {
            return Err(format!("--serving-site {serving}: none of the present hosts is at that site."));
        }
        self.blueprint.sites.serving = serving;
        for host in self.blueprint.hosts.clone() {
            let zone = match self.blueprint.zone_of(&host) {
                Some(zone) if had_sites || Site::of_zone(zone) == serving => zone.into(),
                Some(zone) => format!("{serving}/{zone}"),
                None => serving.to_string(),
            };
            self.blueprint.zones.insert(host.name.clone(), zone);
            let (fresh, own) =
                (texts::of_host(&self.blueprint, &host, false), self.hosts.entry(host.name).or_default());
            for name in fresh.keys().filter(|name| files::is_server(name)) {
                let model = files::settings(&fresh, name);
                files::edit(own, name, |file| {
                    let keys = [zones::DIRECTIVE, SERVING_SITE, READS_WHEN_DOWN].map(Key::from);
                    keys.iter().filter(|key| model.has(*key)).for_each(|key| file.copy(key, &model));
                });
            }
        }
        Ok(())
    }
}

impl Blueprint {
    pub fn has_sites(&self) -> bool {
        self.sites.serving.is_named()
    }

    /// A host's site, if one site serves.
    pub fn site_of(&self, host: &Host) -> Site {
        let own = Site::of_zone(self.zone_of(host).unwrap_or_default());
        if self.has_sites() { own.or(self.sites.serving) } else { Site::NONE }
    }

    /// Whether a host stands by at first.
    pub fn stands_by(&self, host: &Host) -> bool {
        self.site_of(host) != self.sites.serving
    }

    /// The hosts at the site of `host`. Without sites, those are all.
    pub fn hosts_beside(&self, host: &Host) -> impl Iterator<Item = &Host> + Clone + use<'_> {
        let site = self.site_of(host);
        self.hosts.iter().filter(move |other| self.site_of(other) == site)
    }

    /// The number of nodes at the site that serves at first.
    pub fn serving_nodes(&self) -> usize {
        self.hosts.iter().filter(|host| !self.stands_by(host)).map(|host| self.ports_of(host).len()).sum()
    }

    /// The virtual IP of a host's site.
    pub fn virtual_ip_at(&self, host: &Host) -> Option<&VirtualIp> {
        self.sites.virtual_ips.get(&self.site_of(host)).or(self.virtual_ip())
    }

    /// Gives the site that stands by its virtual IP.
    pub fn set_standby_ip(&mut self, ip: VirtualIp) -> Result {
        let standby = self.hosts.iter().find(|host| self.stands_by(host)).map(|host| self.site_of(host));
        let standby =
            standby.ok_or("--standby-vip needs hosts that stand by. Add --serving-site, or leave it out.")?;
        if self.virtual_ip().is_none() {
            return Err(
                "--standby-vip needs a virtual IP at the serving site too. Give it one with --vip.".into()
            );
        }
        self.sites.virtual_ips.insert(standby, ip);
        Ok(())
    }

    /// Refuses sites that could not serve by themselves.
    pub fn check_sites(&self) -> Result {
        let (serving, all) =
            (self.sites.serving, BTreeSet::from_iter(self.hosts.iter().map(|it| self.site_of(it))));
        if !self.has_sites() {
            return Ok(());
        }
        if !all.contains(&serving) || all.len() != 2 {
            return Err(format!(
                "A standby needs hosts at two sites, one of which is {serving} (--serving-site). These hosts are at {}. Write each as \
                 HOST=SITE, or as HOST=SITE/ZONE.",
                joined(all, ", ")
            ));
        }
        for host in &self.hosts {
            let (site, beside) = (self.site_of(host), self.hosts_beside(host));
            if beside.clone().count() < FEWEST_HOSTS
                || beside.clone().filter(|it| !it.is_witness()).count() < 2
            {
                return Err(format!(
                    "Site {site} has to fail over by itself when it serves, so it needs {FEWEST_HOSTS} hosts, of which two have data."
                ));
            }
        }
        self.check_site_ips()
    }

    /// Refuses one virtual IP for both sites. The agents of a site would know nothing of the other's lease.
    pub(super) fn check_site_ips(&self) -> Result {
        let place = |host: &Host| Some((self.virtual_ip_at(host)?.address, self.site_of(host)));
        let places = BTreeSet::from_iter(self.hosts.iter().filter_map(place));
        match BTreeSet::from_iter(places.iter().map(|(address, _)| address)).len() < places.len() {
            true => {
                Err("Each site needs its own virtual IP. Give the standby another with --standby-vip.".into())
            }
            false => Ok(()),
        }
    }
}
