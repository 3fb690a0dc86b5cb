//! The open connections over which a verb changes a cluster, each with its node's CLUSTER NODES.
//!
//! One node lists the others. Each node is then believed about its own role and slots only. Its view of the others
//! shows whether changes have propagated. Nothing is judged here: [`Survey::deployment`] makes the plain data for that.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use redoubt_cluster::id::NodeId;
use redoubt_cluster::message::Flags;
use redoubt_cluster::nodes_conf::NodeLine;
use redoubt_wire::slot_set::SlotSet;

use redoubt_admin::deployment::{Deployment, field, probe, shards};
use redoubt_admin::link::info::Health;
use redoubt_admin::link::nodes::{Seen, look};
use redoubt_admin::link::{Address, Batch, Link, fields, items, text};
use redoubt_admin::{Admin, Result, error};

/// The time in which an automatic set begins, if it can.
const AUTOMATIC_SET_BEGINS: Duration = Duration::from_secs(5);

/// A cluster node that answers our queries.
pub(super) struct Node {
    pub link: Link,
    /// The node's own line of CLUSTER NODES.
    pub me: NodeLine,
    /// All members that the node knows, including itself.
    pub view: BTreeMap<NodeId, Seen>,
}

impl Node {
    pub fn open(admin: &Admin, address: &Address) -> Result<Node> {
        let link = admin.connect(address)?;
        let (me, view) = look(&link)?;
        Ok(Node { link, me, view })
    }

    pub fn refresh(&mut self) -> Result {
        (self.me, self.view) = look(&self.link)?;
        Ok(())
    }

    pub fn is_master(&self) -> bool {
        !self.me.flags.any(Flags::REPLICA)
    }

    /// The address at which this node reaches `other`. The user may have named `other` by an address that only works on
    /// the user's host.
    pub fn way_to<'a>(&'a self, other: &'a Node) -> &'a Address {
        let known = self.view.get(&other.me.id).map(|seen| &seen.address);
        known.filter(|address| !address.host.is_empty()).unwrap_or(&other.link.address)
    }

    /// The machine that the node runs on, as far as addresses show.
    pub fn host(&self) -> String {
        if self.me.ip.is_empty() { self.link.ip.to_string() } else { self.me.ip.to_string() }
    }

    /// The node's `availability-zone`; empty if it has none, or does not tell.
    pub fn zone(&self) -> String {
        self.link.info("INFO server").map(|info| info.availability_zone).unwrap_or_default()
    }

    /// Whether the node says that it is at another site than the one that serves.
    pub fn stands_by(&self) -> bool {
        let status = self.link.info("INFO replication").ok().and_then(|info| info.insync);
        status.is_some_and(|status| status.serving_site.leaves_out(status.site))
    }

    /// Whether the node says that a directive has this value.
    pub fn has_setting(&self, name: &str, value: &str) -> bool {
        let reply = self.link.try_call(format!("CONFIG GET {name}"));
        reply.is_ok_and(|reply| field(&fields(&reply), name) == value)
    }

    /// Introduces this node to `other`, unless they know each other.
    fn meet(&self, other: &Node) -> Result {
        if !self.view.contains_key(&other.me.id) || !other.view.contains_key(&self.me.id) {
            let (ip, port, bus_port) = (other.link.ip, other.link.address.port, other.me.bus_port);
            self.link.call(format!("CLUSTER MEET {ip} {port} {bus_port}"))?;
        }
        Ok(())
    }

    /// Makes this node a replica of `master`, unless it is one.
    pub fn replicate(&self, master: NodeId) -> Result {
        if self.me.master != Some(master) {
            self.link.call(format!("CLUSTER REPLICATE {master}"))?;
        }
        Ok(())
    }

    /// Sends CLUSTER SETSLOT for each of the slots.
    pub fn set_slots(&self, slots: &[u16], state: &str) -> Result {
        self.link
            .call_all(&slots.iter().map(|slot| format!("CLUSTER SETSLOT {slot} {state}")).collect())
            .map(drop)
    }

    /// The number of keys that the node holds in each of the slots, in all databases.
    pub fn count_keys(&self, slots: &SlotSet) -> Result<Vec<(u16, u64)>> {
        let batch: Batch = slots.iter().map(|slot| format!("CLUSTER COUNTKEYSINSLOT {slot}")).collect();
        let mut counts: Vec<(u16, u64)> = slots.iter().map(|slot| (slot, 0)).collect();
        if counts.is_empty() {
            return Ok(counts);
        }
        for db in self.link.databases()? {
            let replies = self.link.in_database(db, || self.link.call_all(&batch))?;
            for ((_, count), reply) in counts.iter_mut().zip(replies) {
                *count += self.link.number(&reply)?;
            }
        }
        Ok(counts)
    }

    /// Fails unless the node has database `db`, for which there are keys at `origin`.
    pub fn demand_database(&self, db: u32, origin: impl std::fmt::Display) -> Result {
        self.link.in_database(db, || Ok(())).map_err(|error| {
            error!(
                "{origin} has keys in database {db}. {error}\nThat node needs `cluster-databases` above {db}."
            )
        })
    }

    /// How many keys MIGRATE has brought to this node, or to its master, since this node started.
    pub fn keys_received(&self) -> Result<u64> {
        Ok(self.link.info("INFO commandstats")?.calls.remove("restore-asking").unwrap_or(0))
    }

    /// Whether the node has an in-sync set, or asks for one.
    pub fn wants_set(&self) -> Result<bool> {
        Ok(self.link.info("INFO replication")?.wants_set())
    }

    /// Whether the node takes an automatic in-sync set.
    pub fn is_automatic(&self) -> Result<bool> {
        Ok(self.link.info("INFO replication")?.takes_automatic_set())
    }

    /// Like [`Node::wants_set`], after an automatic set has had the time to begin.
    pub fn gets_set(&self, admin: &Admin) -> Result<bool> {
        let until = Instant::now() + AUTOMATIC_SET_BEGINS;
        admin.wait_for_work(|| {
            let waits = Instant::now() < until && self.is_automatic()? && !self.wants_set()?;
            Ok(waits.then(|| format!("{self} has no in-sync set yet.")))
        })?;
        self.wants_set()
    }

    /// Whether this master continues the history of another one, as a promoted replica does.
    pub fn was_replica(&self) -> Result<bool> {
        Ok(self.link.info("INFO replication")?.second_repl_offset != Some(-1))
    }

    /// The slots of `owner` that this node believes to be another node's, or unowned.
    pub fn unknown_slots(&self, owner: &Node) -> SlotSet {
        owner.me.slots.without(&self.view.get(&owner.me.id).map(Seen::slots).unwrap_or_default())
    }

    /// The error message for a node that cannot join a cluster because it is not empty.
    pub fn not_empty(&self) -> redoubt_admin::Error {
        error!(
            "Node {self} is not empty. Either the node already knows other nodes (check with CLUSTER NODES) or contains some key in \
             database 0.\nIf its data and its slots may go, FLUSHALL and CLUSTER RESET empty it."
        )
    }

    /// Waits until the node serves clients.
    pub(super) fn until_serving(&self, admin: &Admin) -> Result {
        admin.wait(|| {
            let is_down = self.link.info("CLUSTER INFO")?.cluster_state != Health::Good;
            Ok(is_down.then(|| format!("the cluster is down for {self}. See its CLUSTER NODES.")))
        })
    }
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.link.address.fmt(f)
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.me.id == other.me.id
    }
}

/// A cluster member that does not answer our queries.
pub(super) struct Absent {
    pub id: NodeId,
    pub address: Address,
    why: redoubt_admin::Error,
    pub is_master: bool,
    /// The absent member owns slots that no other master claims.
    pub has_slots: bool,
    /// The master that has replaced this member. It is looked up only if a slot was moving to this member.
    pub successor: Option<NodeId>,
}

impl std::fmt::Display for Absent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&name_of(self.id, &self.address))
    }
}

/// A member's name in messages: its address, or its id if it has none. A member loses its address when another node answers there.
pub(super) fn name_of(id: NodeId, address: &Address) -> String {
    if address.host.is_empty() { format!("{id} (no address)") } else { address.to_string() }
}

pub(super) struct Survey {
    /// The nodes that answer. The one that the user named comes first.
    pub nodes: Vec<Node>,
    pub absent: Vec<Absent>,
}

impl Survey {
    pub(super) fn take(admin: &Admin, entry: &Address) -> Result<Survey> {
        let entry = Node::open(admin, entry)?;
        let mut others: Vec<_> = entry.view.iter().filter(|(id, _)| **id != entry.me.id).collect();
        others.sort_by_key(|(_, seen)| (&seen.address.host, seen.address.port));
        let (mut nodes, mut absent) = (Vec::new(), Vec::new());
        for (&id, seen) in others {
            let address = seen.address.clone();
            let found = match (seen.failed, address.host.is_empty()) {
                (true, false) => Err(error!("{address} has failed, says {entry}.")),
                (true, true) => Err(error!("It has failed and has no address, says {entry}.")),
                (false, true) => Err(error!("{entry} knows no address of it.")),
                (false, false) => Node::open(admin, &address),
            };
            match found {
                Ok(node) if node.me.id == id => nodes.push(node),
                other => {
                    let why =
                        other.err().unwrap_or_else(|| format!("Another node answers at {address}.").into());
                    admin.out.say(format_args!("*** Node {id} is left out. {why}"));
                    let is_master = seen.master.is_none();
                    absent.push(Absent { id, address, why, is_master, has_slots: false, successor: None });
                }
            }
        }
        nodes.insert(0, entry);
        admin.out.record("unreachable", absent.iter().map(|node| node.id.as_str()).collect::<Vec<_>>());
        let mut survey = Survey { nodes, absent };
        let uncovered = survey.uncovered_slots();
        for at in 0..survey.absent.len() {
            let id = survey.absent[at].id;
            // A node that imports a slot ignores its new owner, and so may name a master that was replaced.
            survey.absent[at].has_slots = !survey.nodes[0].view[&id].slots().common(&uncovered).is_empty();
            if survey.is_target(id) {
                survey.absent[at].successor = survey.find_successor(id)?;
            }
        }
        Ok(survey)
    }

    /// Waits until every node knows the role and the slots of every other one.
    pub(super) fn settle(&mut self, admin: &Admin) -> Result {
        admin.wait(|| self.refresh().map(|()| self.lacking_news()))
    }

    /// Introduces all nodes to the first one, and waits until they agree. Nodes do not retry a handshake that timed
    /// out, so this function does.
    pub(super) fn join(&mut self, admin: &Admin) -> Result {
        admin.out.say("Waiting for the cluster to join");
        let (start, mut due) = (Instant::now(), Duration::ZERO);
        admin.wait(|| {
            self.refresh()?;
            if start.elapsed() >= due {
                for node in &self.nodes[1..] {
                    node.meet(&self.nodes[0])?;
                    // A node that cannot prove the password on the bus joins only if a member calls it.
                    if !due.is_zero() {
                        self.nodes[0].meet(node)?;
                    }
                }
                due = due * 2 + Duration::from_secs(2);
            }
            Ok(self.lacking_news())
        })
    }

    /// Waits until every node serves clients.
    pub(super) fn until_up(&self, admin: &Admin) -> Result {
        self.nodes.iter().try_for_each(|node| node.until_serving(admin))
    }

    pub fn refresh(&mut self) -> Result {
        self.nodes.iter_mut().try_for_each(Node::refresh)
    }

    /// These nodes as a deployment, with the roles and slots of the last refresh. So a verb judges the very state from
    /// which it plans.
    pub fn deployment(&self) -> Result<Deployment> {
        let (mut nodes, mut view) = (BTreeMap::new(), BTreeMap::new());
        for node in &self.nodes {
            let id = node.me.id;
            let Some(seen) = node.view.get(&id) else { continue };
            let mut found = match probe::linked_node(&node.link, &node.me, &node.view) {
                Err(why) if !node.is_master() => probe::absent_node(&node.link.address, Some(id), why),
                found => found?,
            };
            found.member.host = node.host();
            nodes.insert(id, found);
            view.insert(id, seen.clone());
        }
        for Absent { id, address, why, .. } in &self.absent {
            let Some(seen) = self.nodes[0].view.get(id) else { continue };
            nodes.insert(*id, probe::absent_node(address, Some(*id), why.clone()));
            view.insert(*id, seen.clone());
        }
        Ok(shards::group(nodes, &view))
    }

    pub fn masters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_master())
    }

    pub fn replicas_of(&self, master: NodeId) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.me.master == Some(master))
    }

    pub fn get(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.me.id == id)
    }

    /// The one node whose address is `name`, or whose id begins with it.
    pub fn named(&self, name: &str) -> Option<&Node> {
        let start = name.to_ascii_lowercase();
        let mut found = self
            .nodes
            .iter()
            .filter(|node| node.me.id.as_str().starts_with(&start) || node.to_string() == name);
        found.next().filter(|_| !name.is_empty() && found.next().is_none())
    }

    /// The index in `nodes` of the slot's owner.
    pub fn owner(&self, slot: u16) -> Result<usize> {
        let owner = self.nodes.iter().position(|node| node.me.slots.contains(slot));
        owner.ok_or_else(|| error!("Slot {slot} has no owner. Run `redoubtctl cluster fix`."))
    }

    fn lacking_news(&self) -> Option<String> {
        self.nodes.iter().find_map(|node| self.nodes.iter().find_map(|other| lacking_news(node, other)))
    }

    /// Whether a master is moving a slot to this node, key by key.
    pub fn is_target(&self, id: NodeId) -> bool {
        self.masters().any(|node| node.me.migrating.iter().any(|open| open.1 == id))
    }

    /// The current master of a member's shard. The marks of open slots name nodes, and in Redis they outlast a
    /// failover.
    pub fn master_for(&self, id: NodeId) -> Option<&Node> {
        let node =
            self.get(id).or_else(|| self.get(self.absent.iter().find(|node| node.id == id)?.successor?))?;
        node.me.master.map_or(Some(node), |master| self.get(master)).filter(|node| node.is_master())
    }

    /// The master to whose shard `source` is moving a slot, key by key.
    pub fn target_of(&self, source: &Node, slot: u16) -> Option<&Node> {
        let (_, id) = source.me.migrating.iter().find(|open| open.0 == slot)?;
        self.master_for(*id).filter(|target| *target != source)
    }

    /// The master that has replaced an unreachable migration target.
    fn find_successor(&self, id: NodeId) -> Result<Option<NodeId>> {
        let entry = &self.nodes[0];
        let shards = entry.link.try_call("CLUSTER SHARDS")?;
        let shard = items(&shards).iter().map(text).find(|shard| shard.contains(id.as_str()));
        let is_in_shard = |node: &&Node| {
            entry.view[&id].master == Some(node.me.id)
                || shard.as_ref().is_some_and(|shard| shard.contains(node.me.id.as_str()))
        };
        if let Some(node) = self.masters().find(is_in_shard) {
            return Ok(Some(node.me.id));
        }
        // Before Redis 7.2 a failed master belongs to no shard. Recognise its successor by the keys that were moved to
        // it.
        let marks = self.masters().flat_map(|node| &node.me.migrating);
        let slots: SlotSet = marks.filter(|open| open.1 == id).map(|open| open.0).collect();
        for node in self.masters() {
            let holds_keys =
                node.count_keys(&slots.without(&node.me.slots))?.iter().any(|(_, keys)| *keys > 0);
            if holds_keys && node.was_replica()? && node.keys_received()? > 0 {
                return Ok(Some(node.me.id));
            }
        }
        Ok(None)
    }

    /// The masters that do not answer and may hold keys: of their own slots, or of one that they were importing.
    pub fn absent_with_keys(&self) -> impl Iterator<Item = &Absent> {
        self.absent
            .iter()
            .filter(|node| node.has_slots || self.is_target(node.id) && node.successor.is_none())
    }

    pub fn uncovered_slots(&self) -> SlotSet {
        self.masters().fold(SlotSet::full(), |rest, node| rest.without(&node.me.slots))
    }

    /// The slots that a master marks as migrating or importing.
    pub fn open_slots(&self) -> SlotSet {
        self.masters()
            .flat_map(|node| node.me.migrating.iter().chain(&node.me.importing))
            .map(|open| open.0)
            .collect()
    }
}

/// Describes what `node` has not yet learned about `other`, if anything.
fn lacking_news(node: &Node, other: &Node) -> Option<String> {
    let Some(seen) = node.view.get(&other.me.id) else {
        return Some(format!(
            "{node} has not met {other}. Each must reach the other's cluster bus port ({} and {}): see firewalls, `bind` and \
             `cluster-announce-ip`. A node that was removed is ignored for a minute.",
            node.me.bus_port, other.me.bus_port
        ));
    };
    let stale = seen.master != other.me.master || seen.ranges != other.me.slots.ranges();
    stale.then(|| {
        format!("{node} does not agree with {other} on that node's role or slots. See CLUSTER NODES on both.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_without_an_address_is_named_by_its_id() {
        let id = NodeId::parse("a".repeat(40).as_bytes()).unwrap();
        let absent = |host: &str, port| {
            let address = Address { host: host.into(), port };
            Absent { id, address, why: "".into(), is_master: true, has_slots: true, successor: None }
                .to_string()
        };
        assert_eq!(absent("", 0), format!("{id} (no address)"));
        assert_eq!(absent("10.0.0.1", 7000), "10.0.0.1:7000");
    }
}
