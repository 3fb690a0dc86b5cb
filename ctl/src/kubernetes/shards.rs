//! Keeps a cluster's shards the same as the StatefulSets. A node's announced host name says which pod it belongs to.
//!
//! Nothing here gives up data. Only a node without slots and keys gets a master, and only one without slots is forgotten.

use std::time::Duration;

use redoubt_admin::link::nodes::{NodeLine, lines};
use redoubt_admin::link::{Address, Link, text};
use redoubt_admin::{Result, error};
use redoubt_wire::slots::SLOT_COUNT;

use super::companion::Companion;
use super::layout::{Layout, Release, set_of};
use super::{Log, cache, enter};
use crate::ctl::Ctl;
use crate::verbs::cluster::Verb;

/// The interval at which a companion looks whether its node is still the same.
pub const INTERVAL: Duration = Duration::from_secs(2);

/// The node in a pod.
pub struct Node {
    pub pod: String,
    pub link: Link,
    /// The address of the pod itself, which the bus uses.
    address: Address,
    pub me: NodeLine,
    known: Vec<NodeLine>,
}

impl Node {
    pub fn open(ctl: &Ctl, release: &Release, pod: &str) -> Result<Node> {
        let link = ctl.connect(&release.node(pod))?;
        let client = text(&link.call("CLIENT INFO")?);
        let address =
            client.split(' ').find_map(|pair| pair.strip_prefix("laddr=")).unwrap_or_default().parse()?;
        let (me, known) = lines(&link)?;
        Ok(Node { pod: pod.into(), link, address, me, known })
    }

    /// The nodes of those pods that answer.
    pub fn answering(ctl: &Ctl, release: &Release, pods: &[String]) -> Vec<Node> {
        pods.iter().filter_map(|pod| Node::open(ctl, release, pod).ok()).collect()
    }

    pub fn has_slots(&self) -> bool {
        !self.me.slots.is_empty()
    }

    pub fn has_role(&self) -> bool {
        self.has_slots() || self.me.master.is_some()
    }

    pub fn is_alone(&self) -> bool {
        self.known.len() == 1
    }

    /// A node that this pod had before it lost its volume, if one of `others` remembers it.
    fn predecessor<'a>(&self, others: &'a [Node]) -> Option<&'a NodeLine> {
        let mut known = others.iter().flat_map(|other| &other.known);
        known.find(|line| line.hostname == self.me.hostname && line.id != self.me.id)
    }

    /// Makes this node a replica, which it refuses if it has keys. Unlike `add-node`, this works while members are down.
    fn follow(&self, ctl: &Ctl, master: &Node) -> Result {
        Log::default().say(format_args!("Making {} a replica of {}.", self.pod, master.pod));
        self.meet(ctl, master)?;
        self.link.call(format!("CLUSTER REPLICATE {}", master.me.id)).map(drop)
    }

    pub fn meet(&self, ctl: &Ctl, other: &Node) -> Result {
        self.link.call(format!("CLUSTER MEET {} {}", other.address.host, other.address.port))?;
        ctl.wait(|| {
            let has_met = lines(&self.link)?.1.iter().any(|line| line.id == other.me.id);
            Ok((!has_met).then(|| format!("{} has not met {}. See their logs.", self.pod, other.pod)))
        })
    }
}

/// The master of a pod's shard. That of a new shard has no slots yet.
fn master_for<'a>(pod: &str, nodes: &'a [Node]) -> Option<&'a Node> {
    let shard = nodes.iter().filter(|node| set_of(&node.pod) == set_of(pod));
    let masters = shard.filter(|node| node.me.master.is_none() && !node.is_alone());
    let is_followed = |node: &Node| nodes.iter().any(|other| other.me.master == Some(node.me.id));
    masters
        .filter(|node| node.has_slots() || node.predecessor(nodes).is_none())
        .min_by_key(|node| (!node.has_slots(), !is_followed(node)))
}

/// Creates the cluster, or brings the pods into it that have never been members.
pub fn join(ctl: &mut Ctl, layout: &Layout) -> Result {
    let open_all = |ctl: &Ctl| -> Result<Vec<Node>> {
        layout.pods().iter().map(|pod| Node::open(ctl, &layout.release, pod)).collect()
    };
    let mut nodes = open_all(ctl)?;
    let knows_all_slots = |node: &Node| {
        node.known.iter().map(|line| line.slots.len()).sum::<usize>() == usize::from(SLOT_COUNT)
    };
    let Some(entry) = nodes.iter().find(|node| knows_all_slots(node) && !node.is_alone()) else {
        // This goes on with an interrupted creation, and refuses nodes that have keys or know others.
        let addresses = nodes.into_iter().map(|node| node.address).collect();
        return Verb::create_in_order(addresses, layout.replicas - 1).run(ctl);
    };
    let entry = entry.address.clone();
    for at in 0..nodes.len() {
        let (node, master) = (&nodes[at], master_for(&nodes[at].pod, &nodes));
        let is_master = master.is_some_and(|master| master.pod == node.pod);
        if node.has_role() || is_master || node.predecessor(&nodes).is_some() {
            continue;
        }
        ctl.stay_alone("kubernetes settle")?;
        // The volume may be that of a node which was taken out, and whose id the others refuse. One with keys refuses this.
        if node.is_alone() {
            node.link.call("CLUSTER RESET HARD")?;
        }
        let is_begun = |other: &Node| other.has_role() || other.predecessor(&nodes).is_some();
        match master {
            Some(master) => node.follow(ctl, master)?,
            None if nodes.iter().any(|other| set_of(&other.pod) == set_of(&node.pod) && is_begun(other)) => {
                return Err(error!("The shard of {} has no master. See `redoubtctl status`.", node.pod));
            }
            None => Verb::add_node(&node.address, &entry, None).run(ctl)?,
        }
        nodes = open_all(ctl)?;
    }
    Ok(())
}

/// Moves all slots off the nodes that the layout drops, and takes those out of the cluster.
pub fn shrink(ctl: &Ctl, layout: &Layout) -> Result {
    let deployment = ctl.survey()?;
    let stays = |line: &NodeLine| !layout.drops(line.hostname.as_ref());
    let entry = deployment.nodes.iter().find(|node| node.cluster.as_ref().is_some_and(|own| stays(&own.me)));
    let entry = &entry.ok_or("No node that stays answers. See `redoubtctl status`.")?.member.address;
    let (me, mut leaving) = lines(&ctl.connect(entry)?)?;
    if leaving.len() == 1 && me.slots.is_empty() {
        return Err("No member of the cluster answers, so it is not known which pods have slots.".into());
    }
    leaving.retain(|line| !stays(line));
    let owners =
        Vec::from_iter(leaving.iter().filter(|line| !line.slots.is_empty()).map(|line| line.id.to_string()));
    if !owners.is_empty() {
        Verb::vacate(entry, owners).run(ctl)?;
    }
    // Replicas go first, or they would be given another master.
    leaving.sort_by_key(|line| line.master.is_none());
    for line in leaving {
        Verb::del_node(entry, line.id.as_str()).run(ctl)?;
    }
    Ok(())
}

/// The companion's duty in a cluster: puts a node with a new volume into the place of its predecessor.
#[derive(Default)]
pub struct Return {
    link: Option<Link>,
    /// The id of the node, once its shard's master is known to remember no predecessor.
    settled: String,
}

impl Return {
    pub fn step(&mut self, companion: &Companion<'_>) -> Result<Duration> {
        let link = self.link.take().map_or_else(|| companion.connect(), Ok)?;
        let id = text(&link.call("CLUSTER MYID")?);
        self.link = Some(link);
        if id != self.settled && rejoin(companion)? {
            self.settled = id;
        }
        Ok(INTERVAL)
    }
}

/// Returns whether nothing is left to do.
fn rejoin(companion: &Companion<'_>) -> Result<bool> {
    let mut ctl = enter(companion.options)?;
    let own = Node::open(&ctl, companion.release, companion.pod)?;
    // A cache also returns if only other shards remember this one.
    let pods = if companion.is_cache { companion.pods(&ctl) } else { companion.shard(&ctl) };
    let nodes = Node::answering(&ctl, companion.release, &pods);
    let master = master_for(companion.pod, &nodes);
    let Some(former) = own.predecessor(&nodes) else { return Ok(master.is_some()) };
    if companion.is_cache {
        cache::inherit(&ctl, &own, former, &nodes)?;
    }
    let master = master.filter(|_| former.slots.is_empty()).ok_or(
        "This pod has lost its volume, and waits until its shard has a master. If that lasts, see `redoubtctl status`.",
    )?;
    if !own.has_role() {
        own.follow(&ctl, master)?;
    }
    Verb::del_node(&master.address, former.id.as_str()).run(ctl.alone("cluster del-node")?)?;
    Ok(false)
}
