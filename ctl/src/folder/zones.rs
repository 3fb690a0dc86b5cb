//! The zones of a folder's hosts, and what their loss would do. Only the members' files store them. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::blueprint::{Blueprint, Host};
use super::{Folder, files, includes};

pub const DIRECTIVE: &str = "availability-zone";

impl Folder {
    /// Takes each host's zone and `min-sync-zones` from the files, which the operator may have edited.
    pub fn follow_zones(&mut self) {
        let first = files::node(self.blueprint.ports[0]);
        let needs_two =
            |own| includes::settings(own, &first).value("min-sync-zones").is_some_and(|it| it == "2");
        self.blueprint.needs_two_zones = self.hosts.values().any(needs_two);
        for (host, own) in &self.hosts {
            let servers = own.keys().filter(|name| files::is_server(name));
            let zone = servers
                .filter_map(|name| includes::settings(own, name).value(DIRECTIVE))
                .find(|it| !it.is_empty());
            self.blueprint.zones.extend(zone.map(|zone| (host.clone(), zone)));
        }
        self.follow_sites();
    }
}

impl Blueprint {
    pub fn zone_of(&self, host: &Host) -> Option<&str> {
        self.zones.get(&host.name).map(String::as_str)
    }

    pub fn hosts_by_zone(&self) -> BTreeMap<&str, Vec<&Host>> {
        let mut zones = BTreeMap::<&str, Vec<&Host>>::new();
        for host in &self.hosts {
            self.zone_of(host).into_iter().for_each(|zone| zones.entry(zone).or_default().push(host));
        }
        zones
    }

    /// The number of zones that have nodes, apart from those that stand by.
    pub fn data_zones(&self) -> usize {
        BTreeSet::from_iter(
            self.data_hosts().filter(|host| !self.stands_by(host)).filter_map(|host| self.zone_of(host)),
        )
        .len()
    }

    /// Whether each shard can have nodes in three zones, so that the loss of one leaves its writes two.
    pub fn has_three_zones_for_each_shard(&self) -> bool {
        let (shards, copies) = self.shape();
        let mut places = 0;
        for hosts in self.hosts_by_zone().values() {
            let serving = hosts.iter().filter(|host| !self.stands_by(host));
            // A shard's second node in a zone adds nothing.
            places += serving.map(|host| self.ports_of(host).len()).sum::<usize>().min(shards);
        }
        copies >= 3 && places >= 3 * shards
    }

    /// The number of shards, and of the nodes in each, at the site that serves.
    fn shape(&self) -> (usize, usize) {
        let nodes = self.serving_nodes();
        let copies = if self.sentinels.is_some() { nodes } else { self.first_cluster().1 + 1 };
        (nodes / copies.max(1), copies)
    }

    /// A sentence for each way in which the loss of one zone would do harm, however well the nodes are placed.
    pub fn zone_warnings(&self) -> Vec<String> {
        if self.has_sites() {
            let mut serving = Blueprint { sites: Default::default(), ..self.clone() };
            serving.hosts.retain(|host| !self.stands_by(host));
            return if serving.hosts_by_zone().len() > 1 { serving.zone_warnings() } else { Vec::new() };
        }
        let (zones, nodes, (shards, _)) = (self.hosts_by_zone(), self.serving_nodes(), self.shape());
        let mut warnings = Vec::new();
        for (zone, hosts) in &zones {
            let nodes_there: usize = hosts.iter().map(|host| self.ports_of(host).len()).sum();
            if nodes - nodes_there < shards {
                warnings.push(format!(
                    "The loss of zone {zone} would cost data, since too few nodes are elsewhere. Add hosts in other zones."
                ));
            } else if self.sentinels.is_some() && 2 * hosts.len() >= self.hosts.len() {
                warnings.push(format!(
                    "The loss of zone {zone} would stop service, since it has {} of {} Sentinels. Each zone needs fewer than half of them, so put more hosts into other zones. A --witness is enough.",
                    hosts.len(),
                    self.hosts.len()
                ));
            }
        }
        if self.sentinels.is_none() && zones.len() == 2 {
            warnings.push(
                "A failover after the loss of a zone needs voters in three. Add a host in a third zone."
                    .into(),
            );
        }
        if self.needs_two_zones && !self.has_three_zones_for_each_shard() {
            warnings.push(
                "With --min-sync-zones 2, the loss of a zone stops writes, unless each master has replicas in two other zones. A cluster needs --replicas 2 for that."
                    .into(),
            );
        }
        warnings
    }
}
