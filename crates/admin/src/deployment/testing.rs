//! Healthy deployments for tests, written as letters: each letter is a member, and names its host.

use redoubt_cluster::id::NodeId;
use redoubt_cluster::nodes_conf::NodeLine;
use redoubt_wire::slot_set::SlotSet;

use super::{ClusterView, Deployment, Member, Mode, Node, Sentinel, Shard};
use crate::link::info::Info;
use crate::link::{Address, Fields};

/// A master, which is the first of `nodes`, under Sentinels with a quorum of 2.
pub fn under_sentinels(nodes: &str, sentinels: &str) -> Deployment {
    let sentinel = |(at, host)| Sentinel {
        master: [("quorum".into(), "2".into())].into(),
        peers: vec![Fields::new(); sentinels.len() - 1],
        ..Sentinel::new(member(host, 26379 + at, ""))
    };
    Deployment {
        mode: Mode::Sentinel,
        sentinels: sentinels.chars().enumerate().map(sentinel).collect(),
        ..cluster(&[nodes])
    }
}

/// A cluster with a word for each shard, whose first letter is the master.
pub fn cluster(words: &[&str]) -> Deployment {
    let (mut nodes, mut shards) = (Vec::new(), Vec::new());
    for (shard, hosts) in words.iter().enumerate() {
        shards.push(Shard { master: nodes.len(), slots: SlotSet::full() });
        for (at, host) in hosts.chars().enumerate() {
            let info = if at == 0 { "role:master" } else { "role:slave\nmaster_link_status:up" };
            let member = member(host, 7000 + nodes.len(), info);
            nodes.push(Node { member, shard, id: None, config: Some(Fields::new()), cluster: None });
        }
    }
    Deployment::of_shards(nodes, shards)
}

/// Gives each shard of a cluster an in-sync set of all its nodes, with seats on the nodes at these indices.
pub fn with_sets(mut deployment: Deployment, seats: &[usize]) -> Deployment {
    let id = |at: usize| format!("{at:040}");
    let seats = crate::terminal::joined(seats.iter().map(|at| id(*at)), " ");
    for (at, node) in deployment.nodes.iter_mut().enumerate() {
        let me = NodeLine::new(NodeId::parse(id(at).as_bytes()).unwrap());
        node.member.info.read("\ninsync_state:serving\ninsync_copy:x\ninsync_set:x");
        node.id = Some(me.id);
        let (owners, alive, heard, in_doubt) = Default::default();
        let insync = [("seats".into(), seats.clone())].into();
        node.cluster = Some(ClusterView { me, is_up: true, owners, alive, heard, in_doubt, insync });
    }
    deployment
}

fn member(host: char, port: usize, info: &str) -> Member {
    let address = Address { host: host.into(), port: port as u16 };
    Member { users: Some(Fields::new()), ..Member::new(address, Info::parse(info)) }
}
