//! A deployment of either mode as plain data, and the judgment of it.
//!
//! ```text
//! survey (I/O) -> Deployment (plain data) -> findings and losses (no I/O)
//! ```
//!
//! Each member is believed about itself only. What it says of the others shows whether they can reach each other.

pub mod findings;
mod inspection;
pub mod lease;
pub mod logins;
pub mod loss;
pub mod maintenance;
pub mod marks;
pub mod masters;
pub mod notes;
mod parallel;
mod planned;
pub mod probe;
pub mod recovery;
pub mod replica;
mod route;
pub mod shards;
pub mod side;
mod sites;
pub mod survey;
#[cfg(test)]
mod testing;
mod virtual_ip;
mod witnesses;
mod zones;

use std::collections::{BTreeMap, BTreeSet};

pub use inspection::ExtraChecks;
use redoubt_cluster::id::NodeId;
use redoubt_cluster::nodes_conf::NodeLine;
pub use redoubt_insync::Site;
use redoubt_wire::slot_set::SlotSet;
pub use route::Route;
pub use virtual_ip::{Hindrance, VirtualIp};
pub use zones::MIGRATION;
pub use zones::is_same_zone;

use crate::link::info::{Info, State};
use crate::link::{Address, Fields};
use crate::{Error, error};

/// The way in which a deployment replaces a master that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Sentinels replace the master.
    Sentinel,
    /// The other masters of a cluster elect a replica.
    Cluster,
    /// Nothing replaces the master, since no Sentinel was heard on it. It may have replicas.
    Standalone,
}

/// All members of a deployment at one moment, including those that do not answer.
#[derive(Clone, Debug)]
pub struct Deployment {
    /// The way in which a deployment replaces a master that fails.
    pub mode: Mode,
    /// The Sentinels' name for the master. It is empty in the other modes.
    pub name: String,
    /// The data nodes, ordered by address.
    pub nodes: Vec<Node>,
    /// The Sentinels, ordered by address.
    pub sentinels: Vec<Sentinel>,
    /// One shard for each master of a cluster, and exactly one in the other modes.
    pub shards: Vec<Shard>,
    /// The addresses that `sentinel vip` names.
    pub virtual_ips: Vec<VirtualIp>,
    /// The facts that only [`Admin::inspect`](crate::Admin::inspect) gathers.
    pub inspection: ExtraChecks,
}

/// The part of a survey that nodes and Sentinels have in common.
#[derive(Clone, Debug)]
pub struct Member {
    /// The address by which the deployment knows the member.
    pub address: Address,
    /// The member's machine, as far as addresses show: its IP address, or its name if that was never resolved.
    pub host: String,
    /// Why nothing is known from the member itself, if so. All that it would have said is then empty.
    pub absence: Option<Absence>,
    /// The member's INFO.
    pub info: Info,
    /// The member's users, each with the rules of ACL LIST. `None` if the list was refused.
    pub users: Option<Fields>,
    /// How far the member's clock is ahead of this machine's, in milliseconds.
    pub clock_ahead_ms: Option<i64>,
    /// The IP addresses in the member's certificate; `None` without TLS.
    pub certified: Option<Vec<std::net::IpAddr>>,
}

/// The reason why a member was not surveyed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Absence {
    /// The member cannot be reached, or does not answer in time.
    Down(Error),
    /// The member runs, and refuses the login or the questions.
    Refused(Error),
}

/// A data node.
#[derive(Clone, Debug)]
pub struct Node {
    /// The node as a member.
    pub member: Member,
    /// The index of the node's shard in [`Deployment::shards`].
    pub shard: usize,
    /// The node's id in a cluster.
    pub id: Option<NodeId>,
    /// The node's directives. `None` if CONFIG GET was refused.
    pub config: Option<Fields>,
    /// What a cluster node that answers says of its cluster.
    pub cluster: Option<ClusterView>,
}

/// One node's view of its cluster.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The node's own line of CLUSTER NODES.
    pub me: NodeLine,
    /// Whether the node serves clients, and does not answer CLUSTERDOWN.
    pub is_up: bool,
    /// The masters that own slots, with their ranges.
    pub owners: Vec<(NodeId, Vec<(u16, u16)>)>,
    /// The members that the node knows and has not marked as failed.
    pub alive: BTreeSet<NodeId>,
    /// Those of them that it does not even suspect.
    pub heard: BTreeSet<NodeId>,
    /// A sentence for each interrupted migration whose slots the node refuses.
    pub in_doubt: Vec<String>,
    /// The reply of CLUSTER INSYNC; empty unless the node has an in-sync set or asks for one.
    pub insync: Fields,
}

/// A Sentinel, with what it says of this deployment's master.
#[derive(Clone, Debug)]
pub struct Sentinel {
    /// The Sentinel as a member.
    pub member: Member,
    /// The Sentinel's id; empty if it is not known.
    pub id: String,
    /// The reply of SENTINEL MASTER.
    pub master: Fields,
    /// The reply of SENTINEL REPLICAS.
    pub replicas: Vec<Fields>,
    /// The reply of SENTINEL SENTINELS.
    pub peers: Vec<Fields>,
    /// The reply of SENTINEL INSYNC; empty for a redis-sentinel.
    pub insync: Fields,
    /// The IP address of each agent that keeps asking. `None` without a virtual IP, or if CLIENT LIST was refused.
    pub agents: Option<Vec<String>>,
}

/// A master with its replicas.
#[derive(Clone, Debug)]
pub struct Shard {
    /// The index in [`Deployment::nodes`] of the node that the deployment takes for the master. It may be absent.
    pub master: usize,
    /// The master's slots. Outside of a cluster it has all of them.
    pub slots: SlotSet,
}

impl Deployment {
    /// Whether the Sentinels also watch masters about which this survey says nothing.
    pub fn has_further_groups(&self) -> bool {
        self.sentinel_members().any(|member| member.info.sentinel_masters.is_some_and(|count| count > 1))
    }

    /// A cluster of these nodes.
    pub fn of_shards(nodes: Vec<Node>, shards: Vec<Shard>) -> Deployment {
        let (name, sentinels, virtual_ips, inspection) = Default::default();
        Deployment { mode: Mode::Cluster, name, nodes, sentinels, shards, virtual_ips, inspection }
    }

    /// The master of a shard.
    pub fn master_of(&self, shard: usize) -> &Node {
        &self.nodes[self.shards[shard].master]
    }

    /// The masters of all shards.
    pub fn masters(&self) -> impl Iterator<Item = &Node> {
        self.shards.iter().map(|shard| &self.nodes[shard.master])
    }

    /// The masters that clients need.
    pub fn serving(&self) -> impl Iterator<Item = &Node> {
        self.masters().filter(|master| self.serves(master))
    }

    /// All nodes of a shard.
    pub fn nodes_of(&self, shard: usize) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(move |node| node.shard == shard)
    }

    /// The nodes of a shard besides its master, whatever their state.
    pub fn replicas_of(&self, shard: usize) -> impl Iterator<Item = &Node> + Clone {
        self.nodes_of(shard).filter(move |node| !self.is_master(node))
    }

    /// Whether the deployment takes this node for the master of its shard.
    pub fn is_master(&self, node: &Node) -> bool {
        self.master_of(node.shard) == node
    }

    /// Whether the node is a master that clients need. In a cluster, a master without slots is not.
    pub fn serves(&self, node: &Node) -> bool {
        self.is_master(node) && !self.shards[node.shard].slots.is_empty()
    }

    /// All nodes, and then all Sentinels.
    pub fn members(&self) -> impl Iterator<Item = &Member> + Clone {
        self.node_members().chain(self.sentinel_members())
    }

    pub fn node_members(&self) -> impl Iterator<Item = &Member> + Clone {
        self.nodes.iter().map(|node| &node.member)
    }

    pub fn sentinel_members(&self) -> impl Iterator<Item = &Member> + Clone {
        self.sentinels.iter().map(|sentinel| &sentinel.member)
    }

    pub fn answering_sentinels(&self) -> impl DoubleEndedIterator<Item = &Sentinel> + Clone {
        self.sentinels.iter().filter(|sentinel| sentinel.member.answers())
    }

    pub fn member_at(&self, address: &Address) -> Option<&Member> {
        self.members().find(|member| member.address == *address)
    }

    pub fn node_at(&self, address: &Address) -> Option<&Node> {
        self.nodes.iter().find(|node| node.member.address == *address)
    }

    /// The hosts of all members.
    pub fn hosts(&self) -> BTreeSet<&str> {
        self.members().map(|member| member.host.as_str()).collect()
    }

    /// The members that an operator means by `name`: all on a host, or the one at `host:port`.
    ///
    /// # Errors
    /// No member fits. The text lists the hosts.
    pub fn named(&self, name: &str) -> crate::Result<Vec<&Member>> {
        let (bare, address) = (name.trim_matches(['[', ']']), name.parse::<Address>().ok());
        // Members on one machine may be known by its name or by its IP address.
        let machines: BTreeSet<_> =
            self.members().filter(|member| member.is_on(bare)).map(|member| &member.host).collect();
        let fits = |member: &&Member| {
            machines.contains(&member.host) || address.as_ref().is_some_and(|it| member.is_at(it))
        };
        match self.members().filter(fits).collect::<Vec<_>>() {
            found if found.is_empty() => Err(error!(
                "The deployment has no member on {name}. Its hosts are {}.",
                crate::terminal::joined(self.hosts(), ", ")
            )),
            found => Ok(found),
        }
    }

    /// The data nodes among the members that [`Deployment::named`] finds.
    ///
    /// # Errors
    /// No member fits.
    pub fn nodes_named(&self, name: &str) -> crate::Result<Vec<&Node>> {
        let named = self.named(name)?;
        Ok(self.nodes.iter().filter(|node| node.member.is_among(&named)).collect())
    }

    /// The Sentinel with the newest configuration among those that answer.
    pub fn best_sentinel(&self) -> Option<&Sentinel> {
        self.answering_sentinels().rev().max_by_key(|sentinel| sentinel.number("config-epoch"))
    }

    /// Whether this node's shard has an in-sync set.
    pub fn has_set(&self, node: &Node) -> bool {
        !self.copies_in_set(node.shard).is_empty()
    }

    /// The ids of the copies in a shard's in-sync set. Its master knows them best, and the voters while that is absent.
    fn copies_in_set(&self, shard: usize) -> &str {
        match &self.master_of(shard).member {
            master if master.answers() => &master.info.insync_set,
            _ => self.newest_record(shard).map_or("", |(_, copies)| copies),
        }
    }

    /// Whether this is a cluster with too few masters for a usual election after the loss of one.
    pub fn needs_sets_to_fail_over(&self) -> bool {
        self.mode == Mode::Cluster && self.serving().count() < 3
    }

    /// The replies of SENTINEL INSYNC or CLUSTER INSYNC about a shard. In a cluster a master that serves knows best, so
    /// its reply stands alone.
    pub fn set_reports(&self, shard: usize) -> Vec<(&Member, &Fields)> {
        let master = self.master_of(shard);
        let is_asked = master.member.info.insync_state != Some(State::Serving);
        let nodes = [master].into_iter().chain(self.replicas_of(shard).filter(|_| is_asked));
        let of_nodes = nodes.filter_map(|node| Some((&node.member, &node.cluster.as_ref()?.insync)));
        let of_sentinels = self.answering_sentinels().map(|sentinel| (&sentinel.member, &sentinel.insync));
        // A node that would take an automatic set only says why it has none.
        let has_news = |(member, fields): &(&Member, &Fields)| {
            !fields.is_empty() && (member.info.wants_set() || !member.info.takes_automatic_set())
        };
        of_nodes.filter(has_news).chain(of_sentinels).collect()
    }

    /// The first master whose writes no in-sync set protects, with the reason and the remedy.
    pub fn unprotected(&self) -> Option<(&Member, String)> {
        let master = self.masters().find(|it| it.member.answers() && !it.member.info.wants_set())?;
        let of_sentinels = self.answering_sentinels().map(|sentinel| &sentinel.insync);
        let mut reports = master.cluster.iter().map(|view| &view.insync).chain(of_sentinels);
        let why = if !master.member.is_redoubt() {
            "it does not run Redoubt. Move it to a redoubt-node"
        } else if !master.member.info.takes_automatic_set() {
            if master.member.info.insync_cache {
                "it is a cache, and needs none"
            } else {
                "it has `target-sync-replicas 0`. `redoubtctl config set target-sync-replicas 1` turns an in-sync set on"
            }
        } else if self.mode == Mode::Standalone {
            "no Sentinel watches it. Start three redoubt-sentinels"
        } else if self.sentinels.iter().any(|one| one.member.answers() && !one.member.is_redoubt()) {
            "not all its Sentinels run Redoubt. Replace the others"
        } else {
            reports
                .find_map(|fields| fields.get("why"))
                .map_or("its in-sync set is about to begin", |why| why)
        };
        Some((&master.member, why.into()))
    }

    /// Whether the node is in its shard's in-sync set.
    pub fn is_in_set(&self, node: &Node) -> bool {
        let copy = &node.member.info.insync_copy;
        !copy.is_empty() && self.copies_in_set(node.shard).split([',', ' ']).any(|member| member == copy)
    }

    /// The bytes of its master's stream that a replica has not applied. The two offsets are read a moment apart.
    pub fn lag_of(&self, node: &Node) -> Option<u64> {
        let (ours, masters) = (&node.member.info, &self.master_of(node.shard).member.info);
        let (applied, written) = (ours.slave_repl_offset?, masters.master_repl_offset?);
        (ours.master_replid == masters.master_replid).then(|| written.saturating_sub(applied))
    }
}

impl Absence {
    /// The error that the survey got.
    pub fn why(&self) -> &Error {
        let (Absence::Down(why) | Absence::Refused(why)) = self;
        why
    }
}

impl Member {
    /// A member that answers with this INFO, and has shown nothing else.
    pub fn new(address: Address, info: Info) -> Member {
        let host = address.host.clone();
        Member { address, host, absence: None, info, users: None, clock_ahead_ms: None, certified: None }
    }

    /// Whether the member was surveyed.
    pub fn answers(&self) -> bool {
        self.absence.is_none()
    }

    /// Whether the member runs, and refuses the login or the questions.
    pub fn refuses_login(&self) -> bool {
        matches!(self.absence, Some(Absence::Refused(_)))
    }

    /// Whether another member means this one by this address, whose host it may write as a name or as an IP address.
    pub fn is_at(&self, address: &Address) -> bool {
        address.port == self.address.port && self.is_on(&address.host)
    }

    pub fn is_among(&self, members: &[&Member]) -> bool {
        members.iter().any(|other| other.address == self.address)
    }

    /// Whether the member's certificate has an IP address. It is `None` without TLS, for a name, and on the loopback.
    pub fn is_certified_for(&self, host: &str) -> Option<bool> {
        let ip = host.parse::<std::net::IpAddr>().ok().filter(|ip| !ip.is_loopback())?;
        Some(self.certified.as_ref()?.contains(&ip))
    }

    fn is_on(&self, host: &str) -> bool {
        self.host == host || self.address.host.eq_ignore_ascii_case(host)
    }

    /// Whether the member is a program of Redoubt, and not of Redis or Valkey.
    pub fn is_redoubt(&self) -> bool {
        !self.info.redoubt_version.is_empty()
    }

    /// Whether the member answers as a Sentinel.
    pub fn is_sentinel(&self) -> bool {
        self.info.sentinel_masters.is_some()
    }

    /// The commit from which the member's program was built, if it is Redoubt and knows that.
    pub fn commit(&self) -> Option<&str> {
        Some(&*self.info.redis_git_sha1)
            .filter(|commit| self.is_redoubt() && commit.bytes().any(|digit| digit != b'0'))
    }

    /// The member's version with its commit, such as `Redoubt 0.3.0 (76d70cf5)`.
    pub fn build(&self) -> String {
        self.version() + &self.commit().map(|commit| format!(" ({commit})")).unwrap_or_default()
    }

    /// The member's program and version, such as `Redoubt 0.1.0`; empty if it does not answer.
    pub fn version(&self) -> String {
        let Info { redoubt_version, valkey_version, redis_version, .. } = &self.info;
        let versions = [("Redoubt", redoubt_version), ("Valkey", valkey_version), ("Redis", redis_version)];
        let found = versions.into_iter().find(|(_, version)| !version.is_empty());
        found.map(|(program, version)| format!("{program} {version}")).unwrap_or_default()
    }
}

impl Node {
    /// The value of a directive; empty if it is not known.
    pub fn setting(&self, name: &str) -> &str {
        self.config.as_ref().map_or("", |config| field(config, name))
    }

    /// The value of a directive that is a number; 0 if it is not known.
    pub fn number(&self, name: &str) -> u64 {
        self.setting(name).parse().unwrap_or(0)
    }

    /// The number of replicas that this master wants in its in-sync set. That of an automatic one counts once it has begun.
    pub fn set_size(&self) -> u64 {
        let info = &self.member.info;
        if info.takes_automatic_set() { info.wants_set().into() } else { self.number(notes::SET_SIZE) }
    }

    /// Whether the node itself says that it is a master.
    pub fn acts_as_master(&self) -> bool {
        self.member.info.is_master()
    }

    /// The number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.member.info.total(|db| db.keys)
    }
}

/// Nodes are the same if their addresses are, also in different surveys.
impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.member.address == other.member.address
    }
}

impl Sentinel {
    /// A Sentinel that has said nothing of a master.
    pub fn new(member: Member) -> Sentinel {
        let (id, master, replicas, peers, insync, agents) = Default::default();
        Sentinel { member, id, master, replicas, peers, insync, agents }
    }

    /// Whether this Sentinel keeps the record of an in-sync set.
    pub fn has_set(&self) -> bool {
        !matches!(field(&self.insync, "state"), "" | "off")
    }

    /// Whether this Sentinel takes `member` for the master.
    pub fn names(&self, member: &Member) -> bool {
        describes(&self.master, member)
    }

    /// A field of SENTINEL MASTER that is a number; 0 if it is not known.
    pub fn number(&self, name: &str) -> u64 {
        field(&self.master, name).parse().unwrap_or(0)
    }
}

impl std::fmt::Display for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.address.fmt(f)
    }
}

/// Groups members by a value that each of them has.
pub fn by_value<'a, V: Ord>(
    values: impl IntoIterator<Item = (&'a Member, V)>,
) -> BTreeMap<V, Vec<&'a Member>> {
    let mut members = BTreeMap::<V, Vec<&Member>>::new();
    values.into_iter().for_each(|(member, value)| members.entry(value).or_default().push(member));
    members
}

/// The value of a field; empty if there is none.
pub fn field<'a>(fields: &'a Fields, name: &str) -> &'a str {
    fields.get(name).map_or("", String::as_str)
}

/// The address of an instance that a Sentinel describes.
pub fn address_in(instance: &Fields) -> Option<Address> {
    Address::of(field(instance, "ip"), field(instance, "port").parse().ok()?)
}

/// Whether a Sentinel's entry for an instance is that of `member`, under whatever name.
pub fn describes(instance: &Fields, member: &Member) -> bool {
    address_in(instance).is_some_and(|address| member.is_at(&address))
}

/// Whether the instance answers the Sentinel. One that is cut off also calls a master down that only refuses keys.
pub fn is_heard(instance: &Fields) -> bool {
    (!has_flag(instance, "s_down") || has_flag(instance, "refuses_keys"))
        && !has_flag(instance, "disconnected")
}

/// Whether a Sentinel has this flag on an instance, such as `s_down`.
pub fn has_flag(instance: &Fields, flag: &str) -> bool {
    field(instance, "flags").split(',').any(|set| set == flag)
}
