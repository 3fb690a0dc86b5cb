//! The two sites of a deployment: the one that has the masters and their voters, and the one that stands by. No I/O.
//!
//! A member that answers names its site in its zone. Of the others, the voters' reports tell whether they stand by.

use std::collections::{BTreeMap, BTreeSet};

use super::{Deployment, Member, Node, Sentinel, Site, field};

impl Member {
    /// The member's site. It has none if it names no zone, or does not answer.
    pub fn site(&self) -> Site {
        Site::of_zone(self.zone())
    }
}

impl Node {
    /// The site that serves, as far as this node knows.
    pub fn serving_site(&self) -> Site {
        self.member.info.insync.as_ref().map(|status| status.serving_site).unwrap_or_default()
    }

    /// The age of this replica's data in milliseconds, by its own clock. It is unknown until a master has sent a heartbeat.
    pub fn data_age_ms(&self) -> Option<u64> {
        let info = &self.member.info;
        Some((info.server_time_usec? / 1000).saturating_sub(info.master_data_time_ms?))
    }
}

impl Deployment {
    /// The site that is to serve a shard, if it has one.
    pub fn serving_site_of(&self, shard: usize) -> Site {
        let master = self.master_of(shard);
        if master.member.answers() {
            return master.serving_site();
        }
        let epoch = |fields| field(fields, "epoch").parse::<u64>().ok();
        let newest = self.set_reports(shard).into_iter().max_by_key(|(_, fields)| epoch(fields));
        newest.and_then(|(_, fields)| Site::parse(field(fields, "serving-site"))).unwrap_or_default()
    }

    /// The site that is to serve, if there is one. During a switch, a cluster's shards may differ in it.
    pub fn serving_site(&self) -> Site {
        self.serving()
            .map(|master| self.serving_site_of(master.shard))
            .find(Site::is_named)
            .unwrap_or_default()
    }

    /// The masters that belong at the serving site: those that clients need, and those of shards that may get slots later.
    pub fn masters_to_switch(&self) -> impl Iterator<Item = &Node> {
        self.masters().filter(|master| {
            let has_both_sites =
                self.replicas_of(master.shard).any(|it| it.member.answers() && self.stands_by(it));
            self.serves(master) || (master.member.answers() && has_both_sites)
        })
    }

    /// The site of a shard's master, if one site serves. It is another than the serving one during a switch.
    pub fn masters_site(&self, shard: usize) -> Site {
        let serving = self.serving_site_of(shard);
        if serving.is_named() { self.master_of(shard).member.site().or(serving) } else { Site::NONE }
    }

    /// Whether a node is at another site than its master, and one site serves.
    pub fn stands_by(&self, node: &Node) -> bool {
        match node.id {
            Some(id) if !node.member.answers() => {
                !self.is_master(node) && self.listed_standby(node.shard).any(|listed| listed == id.as_str())
            }
            _ => self.is_elsewhere(&node.member, node.shard),
        }
    }

    /// Whether a Sentinel is at another site than the master, and one site serves.
    pub fn sentinel_stands_by(&self, sentinel: &Sentinel) -> bool {
        self.is_elsewhere(&sentinel.member, 0)
    }

    fn is_elsewhere(&self, member: &Member, shard: usize) -> bool {
        let site = self.masters_site(shard);
        if !site.is_named() || member.answers() {
            return site.leaves_out(member.site());
        }
        // A member that is down is where the others of its host are.
        let mut beside = self.members().filter(|other| other.host == member.host);
        let is_listed =
            |other: &Member| self.listed_standby(shard).any(|it| it.parse().is_ok_and(|at| other.is_at(&at)));
        beside.any(|other| if other.answers() { site.leaves_out(other.site()) } else { is_listed(other) })
    }

    /// The words by which the voters name the members that stand by: a node's id, or a Sentinel's address.
    fn listed_standby(&self, shard: usize) -> impl Iterator<Item = &str> {
        self.set_reports(shard)
            .into_iter()
            .flat_map(|(_, fields)| field(fields, "standby").split_whitespace())
    }

    /// The Sentinels that stand by, or else those that vote.
    pub fn sentinels_at(&self, stands_by: bool) -> impl Iterator<Item = &Sentinel> + Clone {
        self.sentinels.iter().filter(move |sentinel| self.sentinel_stands_by(sentinel) == stands_by)
    }

    /// The Sentinels at the site of a member. Each site has its own quorum, and its own virtual IP.
    pub fn sentinels_beside(&self, member: &Member) -> impl Iterator<Item = &Sentinel> + Clone + use<'_> {
        self.sentinels_at(self.is_elsewhere(member, 0))
    }

    /// The hosts of the members that stand by.
    pub fn standby_hosts(&self) -> BTreeSet<&str> {
        let nodes = self.nodes.iter().filter(|node| self.stands_by(node)).map(|node| &node.member);
        let members = nodes.chain(self.sentinels_at(true).map(|sentinel| &sentinel.member));
        members.map(|member| member.host.as_str()).collect()
    }

    /// The hosts that answer at each site, if one site serves.
    pub fn sites(&self) -> BTreeMap<Site, BTreeSet<&str>> {
        let mut sites = BTreeMap::<Site, BTreeSet<&str>>::new();
        if self.serving_site().is_named() {
            for member in self.members().filter(|member| member.site().is_named()) {
                sites.entry(member.site()).or_default().insert(&member.host);
            }
        }
        sites
    }

    /// Whether only nodes that stand by are left of a shard.
    pub fn has_only_standby(&self, shard: usize) -> bool {
        let mut answering = self.nodes_of(shard).filter(|node| node.member.answers()).peekable();
        answering.peek().is_some() && answering.all(|node| self.stands_by(node))
    }

    /// The site that takes over if a shard is recovered now. It has the fullest copy, and the voters are at the other one. That is
    /// also so in the middle of a switch, when the record names the new site already.
    pub fn takeover_site(&self, shard: usize) -> Option<Site> {
        let best = *self.copies_of(shard).first().filter(|_| self.serving_site_of(shard).is_named())?;
        let site = best.member.site();
        let lacks_seats = match &best.cluster {
            Some(view) => {
                let ids = |name| field(&view.insync, name).split_whitespace();
                ids("seats").chain(ids("former-seats")).any(|id| self.is_id_lost_with_site(id, site))
            }
            None => {
                let is_unseated = |sentinel: &Sentinel| {
                    field(&sentinel.insync, "stands-by") == "1"
                        || !matches!(field(&sentinel.insync, "former-sentinels"), "" | "0")
                };
                let mut beside = self.answering_sentinels().filter(|it| it.member.site() == site).peekable();
                beside.peek().is_some() && beside.all(is_unseated)
            }
        };
        Some(site).filter(|site| site.is_named() && (self.stands_by(best) || lacks_seats))
    }

    /// Whether the voters list the node with this id as standing by, while no member outside of `site` answers.
    fn is_id_lost_with_site(&self, id: &str, site: Site) -> bool {
        let is_listed = |node: &Node| self.listed_standby(node.shard).any(|listed| listed == id);
        self.sites().into_keys().eq([site]) && self.nodes.iter().any(is_listed)
    }

    /// The greatest age of the data on a node that stands by, in milliseconds. It is `None` if that of one is unknown.
    pub fn standby_lag_ms(&self) -> Option<u64> {
        let standby = self.nodes.iter().filter(|node| node.member.answers() && self.stands_by(node));
        let ages: Option<Vec<u64>> = standby.map(Node::data_age_ms).collect();
        ages?.into_iter().max()
    }

    /// The sentence on the sites that `status` and the console show, if one site serves.
    pub fn describe_sites(&self) -> Option<String> {
        let serving = Some(self.serving_site()).filter(Site::is_named)?;
        let other = self.sites().into_keys().find(|site| *site != serving);
        let is_switching = self.masters_to_switch().any(|master| self.masters_site(master.shard) != serving);
        let state = match self.sites().contains_key(&serving) {
            true => "serves",
            false => "is to serve, but none of its members answers",
        };
        Some(match (other, self.standby_lag_ms()) {
            _ if is_switching => "A switch of sites has begun, and has not ended.".into(),
            (Some(other), Some(ms)) => {
                format!(
                    "Site {serving} {state}. Site {other} stands by, and is {:.1} s behind.",
                    ms as f64 / 1e3
                )
            }
            (Some(other), None) => {
                format!("Site {serving} {state}. Site {other} stands by, and its lag is unknown.")
            }
            (None, _) => format!("Site {serving} {state}. No member of another site answers."),
        })
    }
}
