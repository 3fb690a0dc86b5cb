//! Which host has a virtual IP, and which hosts could serve clients there. No I/O.
//!
//! A connection to the address proves little by itself. On the master's host it succeeds without a cable, and on a machine
//! outside of the clients' network it always fails. So the agents' reports to the Sentinels count too. redis-sentinel
//! takes none, so there an agent is known only as its client.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::discriminant;
use std::net::IpAddr;

use super::replica::Flaw;
use super::{Deployment, Member, Node, Route, Sentinel, describes, field};
use crate::Kind;
use crate::link::{Address, Fields};

/// An address that moves with the master.
#[derive(Clone, Debug)]
pub struct VirtualIp {
    /// The virtual IP, with the master's port.
    pub address: Address,
    /// The run id of the server that answers there, or why none does.
    pub run_id: crate::Result<String>,
    /// The way on which that was asked.
    pub route: Route,
}

/// A reason why clients would not be served at the virtual IP if a certain node were the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance<'a> {
    /// The Sentinels know that the agent cannot hold the address, and prefer other hosts.
    Reported {
        /// The Sentinels' word for the cause, such as `no-carrier`.
        state: &'a str,
        /// The interface that the agent uses.
        interface: &'a str,
    },
    /// Most Sentinels have no agent from the host among their clients.
    NoAgent,
    /// The agent's file lacks this address.
    Unlisted(&'a str),
    /// The node does not listen at this address and port.
    Unbound(&'a Address),
    /// The agent's file names an interface outside of the address's network.
    WrongInterface {
        /// The interface that the agent uses.
        named: &'a str,
        /// The interface on the address's network.
        better: &'a str,
    },
    /// The node's certificate lacks this address.
    Uncertified(&'a str),
    /// This address is routed, and has never been seen to move.
    Unproven(&'a str),
}

impl Deployment {
    /// The node that clients reach at a virtual IP.
    pub fn holder_of(&self, virtual_ip: &VirtualIp) -> Option<&Node> {
        if self.is_out_of_sight(virtual_ip) {
            return self
                .masters()
                .find(|master| master.member.answers() && self.agent_state(master).is_some());
        }
        let node = self.answering_at(virtual_ip)?;
        let is_denied =
            self.is_master(node) && self.agent_state(node).is_some_and(|state| state != "holding");
        (!is_denied).then_some(node)
    }

    /// The node that has answered this machine at a virtual IP.
    pub fn answering_at(&self, virtual_ip: &VirtualIp) -> Option<&Node> {
        let run_id = virtual_ip.run_id.as_ref().ok()?;
        self.nodes.iter().find(|node| node.member.info.run_id == *run_id)
    }

    /// Whether a virtual IP is silent only for this machine, as far as anything shows.
    pub fn is_out_of_sight(&self, virtual_ip: &VirtualIp) -> bool {
        let master = self.master_of(0);
        let Err(why) = &virtual_ip.run_id else { return false };
        let is_excused = match (virtual_ip.route, self.agent_state(master)) {
            // A refusal or a foreign certificate comes from a machine that this one does reach.
            (Route::Far, Some("holding")) => matches!(why.kind(), Kind::Unreachable | Kind::Passing),
            (Route::None, Some("holding")) => true,
            (Route::None, None) => !self.lacks_agent(master),
            _ => false,
        };
        is_excused && master.listens_at(&virtual_ip.address) && !self.agent_lacks(master, &virtual_ip.address)
    }

    /// The virtual IPs that a router or a hoster has to move, and that no switchover has seen move yet.
    pub fn unproven_routes(&self) -> impl Iterator<Item = &str> {
        let is_routed = self
            .nodes
            .iter()
            .filter_map(|node| self.latest_report(node))
            .any(|it| it.contains_key("vip-routed"));
        let has_moved = |host: &str| {
            let mut noted = self.node_members().flat_map(|member| member.info.vip_moved.split(','));
            noted.any(|one| one.parse::<IpAddr>() == host.parse())
        };
        self.virtual_ips
            .iter()
            .map(|it| it.address.host.as_str())
            .filter(move |host| is_routed && !has_moved(host))
    }

    /// Whether the agent beside a node has reported its addresses, and this one is not among them.
    fn agent_lacks(&self, node: &Node, address: &Address) -> bool {
        let listed = self.latest_report(node).and_then(|report| report.get("vip-addresses"));
        listed.is_some_and(|all| all.split(',').all(|one| one.parse::<IpAddr>() != address.host.parse()))
    }

    /// The Sentinels' word for the agent beside a node, such as `ready`. It is `None` if that has never reported.
    pub fn agent_state(&self, node: &Node) -> Option<&str> {
        self.latest_report(node).map(|report| field(report, "vip-agent"))
    }

    fn latest_report(&self, node: &Node) -> Option<&Fields> {
        let reports = self.sentinels.iter().filter_map(|sentinel| sentinel.report_on(node));
        reports.min_by_key(|report| field(report, "vip-agent-refresh").parse().unwrap_or(u64::MAX))
    }

    /// All that would keep clients from this node at the virtual IP, the surest first.
    pub(super) fn hindrances(&self, node: &Node) -> Vec<Hindrance<'_>> {
        let (mut all, report) = (Vec::new(), self.latest_report(node));
        let interface = report.map_or("", |report| field(report, "vip-interface"));
        match self.agent_state(node) {
            // The last report of an agent that has ended stands for some seconds.
            Some("holding" | "ready") | None => {
                all.extend(self.lacks_agent(node).then_some(Hindrance::NoAgent))
            }
            Some(state) => all.push(Hindrance::Reported { state, interface }),
        }
        // The addresses are those of the site that serves.
        let addresses = || self.virtual_ips.iter().filter(|_| !self.stands_by(node)).map(|it| &it.address);
        all.extend(
            addresses().filter(|it| self.agent_lacks(node, it)).map(|it| Hindrance::Unlisted(&it.host)),
        );
        all.extend(addresses().filter(|address| !node.listens_at(address)).map(Hindrance::Unbound));
        if let Some(better) = report.and_then(|report| report.get("vip-better-interface")) {
            all.push(Hindrance::WrongInterface { named: interface, better });
        }
        for Address { host, .. } in addresses() {
            // If no certificate has either kind of address, applications are evidently set up to check something else.
            let has_address = |member: &Member| {
                [host, &member.address.host].iter().any(|host| member.is_certified_for(host) == Some(true))
            };
            if node.member.is_certified_for(host) == Some(false) && self.node_members().any(has_address) {
                all.push(Hindrance::Uncertified(host));
            }
        }
        if !self.virtual_ips.is_empty() {
            all.extend(self.unproven_routes().map(Hindrance::Unproven));
        }
        all
    }

    /// The reason why the virtual IP speaks against this node as the next master. A kind of hindrance that all share
    /// does not count: clients would be no worse off, and its repair may take a restart of the master.
    pub fn disadvantage_of(&self, node: &Node) -> Option<Hindrance<'_>> {
        let is_shared = |own: &Hindrance<'_>| {
            let has_it =
                |other| self.hindrances(other).iter().any(|it| discriminant(it) == discriminant(own));
            self.nodes_with_agents().filter(|other| self.stands_by(other) == self.stands_by(node)).all(has_it)
        };
        self.hindrances(node).into_iter().find(|own| !is_shared(own))
    }

    /// The nodes whose hosts would have to take the virtual IP one day.
    pub(super) fn nodes_with_agents(&self) -> impl Iterator<Item = &Node> {
        let may_lead = |node: &&Node| self.is_master(node) || self.flaw_of(node) != Some(Flaw::NeverStands);
        self.nodes.iter().filter(|node| node.member.answers()).filter(may_lead)
    }

    /// Whether a Sentinel is not asked from the node's host. Agents may come from other addresses than their nodes have,
    /// so none counts as missing among the clients while there are enough from unknown ones.
    pub(super) fn misses_agent(&self, sentinel: &Sentinel, node: &Node) -> bool {
        // An agent asks only the Sentinels of its own site.
        let is_beside = |node: &&Node| self.stands_by(node) == self.sentinel_stands_by(sentinel);
        if !is_beside(&node) {
            return false;
        }
        if sentinel.report_on(node).is_some_and(|report| field(report, "vip-agent") == "silent") {
            return true;
        }
        let Some(agents) = &sentinel.agents else { return false };
        let hosts = self.nodes_with_agents().filter(is_beside).map(|node| &node.member.host);
        let unheard: BTreeSet<_> = hosts.filter(|host| !agents.contains(host)).collect();
        let unknown = agents.iter().filter(|agent| self.nodes.iter().all(|node| node.member.host != **agent));
        !agents.contains(&node.member.host) && unknown.count() < unheard.len()
    }

    pub(super) fn lacks_agent(&self, node: &Node) -> bool {
        let asked = self.sentinels_beside(&node.member);
        asked.clone().filter(|one| self.misses_agent(one, node)).count() * 2 > asked.count()
    }
}

impl Sentinel {
    /// This Sentinel's entry for a node, if that has a report of the node's agent.
    fn report_on(&self, node: &Node) -> Option<&Fields> {
        let mut entries = [&self.master].into_iter().chain(&self.replicas);
        entries.find(|entry| entry.contains_key("vip-agent") && describes(entry, &node.member))
    }
}

impl Node {
    /// Whether the node would take connections at an address of its host. A `bind` that is hidden or has names might.
    fn listens_at(&self, address: &Address) -> bool {
        let Ok(wanted) = address.host.parse::<IpAddr>() else { return true };
        let covers = |word: &str| match (word, word.parse::<IpAddr>()) {
            ("*" | "0.0.0.0", _) => wanted.is_ipv4(),
            ("::*" | "::", _) => wanted.is_ipv6(),
            (_, Ok(bound)) => bound == wanted,
            (name, Err(_)) => name != "localhost",
        };
        self.member.address.port == address.port
            && self.setting("bind").split(' ').any(|word| covers(word.trim_start_matches('-')))
    }
}

/// The hindrance as a clause about a host.
impl fmt::Display for Hindrance<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Hindrance::Reported { state, interface } => match state {
                "no-interface" => f.write_str("its agent finds no interface for the address"),
                "no-carrier" => write!(f, "its interface {interface} is down or has no carrier"),
                "maintenance" => f.write_str("its agent is in maintenance"),
                "released" => f.write_str("its agent was told to release the address"),
                "failing" => write!(f, "its agent fails to put the address on {interface}"),
                "in-use" => f.write_str("another machine answers for the address"),
                "no-route" => f.write_str("its agent's route-command fails"),
                "no-node" => f.write_str("its agent cannot ask its node"),
                "no-majority" => f.write_str("its agent reaches too few Sentinels"),
                "late-answers" => {
                    f.write_str("the round trip from its agent to most Sentinels takes too long")
                }
                "silent" => f.write_str("its agent is silent"),
                other => write!(f, "its agent reports \"{other}\""),
            },
            Hindrance::NoAgent => f.write_str("no agent there asks most Sentinels"),
            Hindrance::Unlisted(address) => write!(f, "its agent does not know {address}"),
            Hindrance::Unbound(address) => write!(f, "its node does not listen at {address}"),
            Hindrance::WrongInterface { named, better } => {
                write!(f, "its agent uses {named}, while the address's network is on {better}")
            }
            Hindrance::Uncertified(address) => write!(f, "its node's certificate lacks {address}"),
            Hindrance::Unproven(address) => write!(f, "the route of {address} has never been seen to move"),
        }
    }
}
