//! Brings a cache in Cluster mode back after the losses that its nodes cannot vote on.
//!
//! A cache has no in-sync set, so only masters vote, and most of them may have gone with one machine or with their
//! volumes. A shard that has lost all its volumes has no candidate either. The steps here may drop keys, as a cache may.

use std::time::{Duration, Instant};

use redoubt_admin::Result;
use redoubt_admin::deployment::{self, Deployment};
use redoubt_admin::link::Link;
use redoubt_admin::link::nodes::{Flags, NodeLine, lines};
use redoubt_admin::terminal::joined;

use super::companion::Companion;
use super::layout::set_of;
use super::shards::{INTERVAL, Node};
use super::{Log, enter};
use crate::ctl::Ctl;

/// The time that an election gets, after a replica has found its master silent for the node timeout.
const ELECTION: Duration = Duration::from_secs(10);

/// The companion's duty to promote its replica if no election does.
#[derive(Default)]
pub struct Takeover {
    link: Option<Link>,
    masterless_since: Option<Instant>,
}

impl Takeover {
    pub fn step(&mut self, companion: &Companion<'_>) -> Result<Duration> {
        let since = self.masterless_since.take().unwrap_or_else(Instant::now);
        let link = self.link.take().map_or_else(|| companion.connect(), Ok)?;
        let (me, known) = lines(&link)?;
        self.link = Some(link);
        let is_gone = |line: &NodeLine| line.flags.any(Flags::SUSPECTED | Flags::FAILED | Flags::NO_ADDRESS);
        if let Some(master) = known.iter().find(|line| me.master == Some(line.id) && is_gone(line)) {
            self.masterless_since = Some(since);
            if since.elapsed() > ELECTION {
                take_over(companion, master)?;
            }
        }
        Ok(INTERVAL)
    }
}

/// Promotes this pod's node if it is the first replica of `master`, and most pods answer without that one.
fn take_over(companion: &Companion<'_>, master: &NodeLine) -> Result {
    let ctl = enter(companion.options)?;
    let pods = companion.pods(&ctl);
    let nodes = Node::answering(&ctl, companion.release, &pods);
    let is_served =
        |node: &Node| node.me.id == master.id || master.slots.without(&node.me.slots) != master.slots;
    if nodes.len() * 2 <= pods.len() || nodes.iter().any(is_served) {
        return Ok(());
    }
    if let Some(first) = nodes.iter().find(|node| node.me.master == Some(master.id))
        && first.pod == companion.pod
    {
        Log::default().say("No election has replaced the master of this shard, so this pod takes over.");
        first.link.call("CLUSTER FAILOVER TAKEOVER")?;
    }
    Ok(())
}

/// Gives a new node the slots that its predecessor has left, unless one of `nodes` has them or can take them over.
pub fn inherit(ctl: &Ctl, own: &Node, former: &NodeLine, nodes: &[Node]) -> Result {
    let slots = nodes.iter().fold(former.slots.clone(), |slots, node| slots.without(&node.me.slots));
    let has_heir = nodes.iter().any(|node| set_of(&node.pod) == set_of(&own.pod) && node.has_role());
    if slots.is_empty() || has_heir {
        return Ok(());
    }
    Log::default().say("No node of this shard is left, so this pod serves its slots without their keys.");
    for member in nodes.iter().filter(|node| node.has_role()) {
        own.meet(ctl, member)?;
    }
    // The others believe a claim only if its epoch is newer than the predecessor's.
    own.link.call("CLUSTER BUMPEPOCH")?;
    let slots = joined(slots.iter(), " ");
    // The node may or may not have heard whose the slots were.
    own.link.try_call(format!("CLUSTER DELSLOTS {slots}"))?;
    own.link.call(format!("CLUSTER ADDSLOTS {slots}")).map(drop)
}

/// A replica whose promotion would spread the voting masters more evenly over the zones.
pub fn better_master(deployment: &Deployment) -> Option<&deployment::Node> {
    let masters_beside = |node: &deployment::Node| {
        let zone = node.setting("availability-zone");
        deployment.masters().filter(|master| master.setting("availability-zone") == zone).count()
    };
    deployment.masters().filter(|master| !master.member.info.wants_set()).find_map(|master| {
        deployment
            .replicas_of(master.shard)
            .find(|replica| masters_beside(replica) + 1 < masters_beside(master))
    })
}
