//! A cluster that exists only as a plan, so that plans are judged by the same rules as running deployments.

use redoubt_wire::slot_set::SlotSet;

use super::probe::absent_node;
use super::{Deployment, Shard};
use crate::link::Address;
use crate::link::info::Info;

impl Deployment {
    /// A healthy cluster with default settings. Each shard is given as the hosts of its nodes, its master's first. With
    /// `has_voters`, each shard has an in-sync set whose voters outlast any one host.
    pub fn planned(hosts: &[Vec<&str>], has_voters: bool) -> Deployment {
        let (mut nodes, mut shards) = (Vec::new(), Vec::new());
        for (shard, hosts) in hosts.iter().enumerate() {
            shards.push(Shard { master: nodes.len(), slots: SlotSet::full() });
            for (at, host) in hosts.iter().enumerate() {
                let info = match (at, has_voters) {
                    (0, true) => "role:master\ninsync_state:serving",
                    (0, false) => "role:master",
                    _ => "role:slave\nmaster_link_status:up",
                };
                let mut node =
                    absent_node(&Address { host: (*host).into(), port: at as u16 }, None, "".into());
                (node.shard, node.member.absence, node.member.info) = (shard, None, Info::parse(info));
                nodes.push(node);
            }
        }
        Deployment::of_shards(nodes, shards)
    }
}
