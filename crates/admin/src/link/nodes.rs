//! The reader of CLUSTER NODES, for all verbs.

use std::collections::BTreeMap;

use redoubt_cluster::id::NodeId;
pub use redoubt_cluster::message::Flags;
pub use redoubt_cluster::nodes_conf::NodeLine;
use redoubt_cluster::nodes_conf::NodesConf;
use redoubt_wire::slot_set::SlotSet;

use crate::link::{Address, Link, is_error, text};
use crate::terminal::joined;
use crate::{Result, error};

/// All members that a node knows, including itself.
pub type View = BTreeMap<NodeId, Seen>;

/// One node's view of a member. A thousand nodes have a million of these, so the slots are stored as ranges.
#[derive(Clone)]
pub struct Seen {
    pub address: Address,
    pub master: Option<NodeId>,
    pub ranges: Vec<(u16, u16)>,
    pub failed: bool,
    /// The node hears from the member. Without most masters, a silent member is only suspected and never failed.
    pub is_heard: bool,
}

impl Seen {
    pub fn slots(&self) -> SlotSet {
        self.ranges.iter().flat_map(|&(first, last)| first..=last).collect()
    }
}

/// Formats slots as in `[0-5460],[6000]`.
pub fn ranges_text(slots: &SlotSet) -> String {
    let range =
        |(first, last)| if first == last { format!("[{first}]") } else { format!("[{first}-{last}]") };
    joined(slots.ranges().into_iter().map(range), ",")
}

/// A node's own line of CLUSTER NODES, and the lines of all members that it knows, including itself.
pub fn lines(link: &Link) -> Result<(NodeLine, Vec<NodeLine>)> {
    let address = &link.address;
    let reply = link.try_call("CLUSTER NODES")?;
    if is_error(&reply, "cluster support disabled") || is_error(&reply, "unknown command") {
        return Err(error!(
            "Node {address} is not configured as a cluster node. Start it with `cluster-enabled yes`."
        ));
    }
    let invalid = |what: &str| format!("Node {address} gave an invalid CLUSTER NODES reply: {what}");
    let conf = NodesConf::parse(&text(&link.accept(reply)?), false).map_err(|error| invalid(&error.what))?;
    let me = conf.myself().ok_or_else(|| invalid("it leaves itself out"))?.clone();
    Ok((me, conf.nodes.into_iter().filter(|line| !line.flags.any(Flags::HANDSHAKE)).collect()))
}

/// The addresses of the nodes that the node at `link` takes for failed.
pub fn failed_nodes(link: &Link) -> Result<Vec<Address>> {
    Ok(look(link)?.1.into_values().filter(|seen| seen.failed).map(|seen| seen.address).collect())
}

/// A node's own line of CLUSTER NODES, and its view of all members.
pub fn look(link: &Link) -> Result<(NodeLine, View)> {
    let (me, members) = lines(link)?;
    let seen = |line: &NodeLine| Seen {
        address: Address { host: line.ip.to_string(), port: line.tcp_port },
        master: line.master,
        ranges: line.slots.ranges(),
        failed: line.flags.any(Flags::FAILED),
        is_heard: !line.flags.any(Flags::FAILED | Flags::SUSPECTED | Flags::NO_ADDRESS),
    };
    Ok((me, members.iter().map(|line| (line.id, seen(line))).collect()))
}

/// The slots that a node calls its own, and is not handing over key by key.
pub fn settled_slots(link: &Link) -> Result<SlotSet> {
    let (me, _) = look(link)?;
    Ok(me.slots.without(&me.migrating.iter().map(|(slot, _)| *slot).collect()))
}

/// Whether a node knows this member.
pub fn knows(link: &Link, id: NodeId) -> Result<bool> {
    Ok(look(link)?.1.contains_key(&id))
}
