//! The survey of a cluster: asks every node that any other one names, and groups the nodes into shards.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_cluster::id::NodeId;
use redoubt_wire::slot_set::SlotSet;

use super::parallel::Jobs;
use super::probe::{Prober, absent_node};
use super::survey::{Entry, MOST_MEMBERS, is_silent};
use super::{Absence, Deployment, Node, Shard, field};
use crate::link::Address;
use crate::link::nodes::View;
use crate::{Result, error};

/// Surveys the cluster of the node `id`, which has answered at `address` with `news`.
pub(super) fn survey(
    prober: &Prober,
    entry: &Entry,
    address: &Address,
    id: NodeId,
    mut news: View,
) -> Result<Deployment> {
    // A node that has met no other does not know its own address.
    if let Some(me) = news.get_mut(&id).filter(|me| me.address.host.is_empty()) {
        me.address = address.clone();
    }
    let (mut jobs, mut nodes, mut view) = (Jobs::new(entry.silence), BTreeMap::new(), View::new());
    let mut displaced = BTreeSet::new();
    loop {
        displaced.extend(news.iter().filter(|(_, seen)| seen.address.host.is_empty()).map(|(id, _)| *id));
        news.retain(|id, _| !view.contains_key(id));
        if view.len() + news.len() > MOST_MEMBERS {
            return Err(error!("The members name more than {MOST_MEMBERS} nodes, which is the limit."));
        }
        for (id, seen) in news {
            let (prober, address) = (prober.clone(), seen.address.clone());
            if address.host.is_empty() {
                nodes.insert(id, without_address(id));
            } else {
                nodes.insert(id, absent_node(&address, Some(id), is_silent(&address)));
                jobs.start(move || (id, prober.node(&address, Some(id))))?;
            }
            view.insert(id, seen);
        }
        let Some((id, (node, its_view))) = jobs.next() else {
            name_by_id(&mut nodes, &displaced);
            return Ok(group(nodes, &view));
        };
        nodes.insert(id, node);
        news = its_view;
    }
}

fn without_address(id: NodeId) -> Node {
    let nowhere = Address { host: id.to_string(), port: 0 };
    absent_node(&nowhere, Some(id), "The cluster knows no address of it.".into())
}

/// Names a node that is down by its id if any other has dropped its address. Otherwise its name would depend on where a
/// survey begins, and `remove` might not find the member that `status` has named.
fn name_by_id(nodes: &mut BTreeMap<NodeId, Node>, displaced: &BTreeSet<NodeId>) {
    for (id, node) in nodes {
        if displaced.contains(id) && matches!(node.member.absence, Some(Absence::Down(_))) {
            *node = without_address(*id);
        }
    }
}

/// For each master that was replaced and has not heard of it, its successor. Of the masters of one shard, the one with
/// the newest record counts. A master that is absent counts with the record of its replicas.
fn successors(nodes: &BTreeMap<NodeId, Node>) -> BTreeMap<NodeId, NodeId> {
    let mut masters_by_shard = BTreeMap::<&str, Vec<(u64, bool, NodeId)>>::new();
    for own in nodes.values().filter_map(|node| node.cluster.as_ref()) {
        let Some(shard) = own.insync.get("shard") else { continue };
        let epoch = field(&own.insync, "epoch").parse().unwrap_or(0);
        let master = own.me.master.unwrap_or(own.me.id);
        let is_named = field(&own.insync, "master") == master.as_str();
        let is_absent = nodes.get(&master).is_some_and(|node| !node.member.answers());
        if master == own.me.id || is_named && is_absent {
            masters_by_shard.entry(shard).or_default().push((epoch, is_named, master));
        }
    }
    let mut successors = BTreeMap::new();
    for mut masters in masters_by_shard.into_values() {
        masters.sort();
        if let Some((1.., _, newest)) = masters.pop() {
            masters.retain(|(_, _, id)| nodes[id].member.answers());
            successors.extend(masters.into_iter().map(|(_, _, replaced)| (replaced, newest)));
        }
    }
    successors
}

/// A node that answers is believed about its role and slots. For the others `view` counts.
pub fn group(nodes: BTreeMap<NodeId, Node>, view: &View) -> Deployment {
    let successors = successors(&nodes);
    let follows = |id: &NodeId| {
        let named = nodes[id].cluster.as_ref().map_or(view[id].master, |own| own.me.master);
        let is_successor = successors.values().any(|successor| successor == id);
        named.or(successors.get(id).copied()).filter(|_| !is_successor)
    };
    let mut masters = BTreeMap::new();
    for id in nodes.keys() {
        // For a moment after a failover, a replica follows a node that is a replica itself.
        let chain =
            std::iter::successors(Some(*id), |id| follows(id).filter(|next| nodes.contains_key(next)));
        masters.insert(*id, chain.take(3).last().unwrap_or(*id));
    }
    let (mut claimed, mut inherited) = (SlotSet::default(), BTreeMap::<NodeId, SlotSet>::new());
    for own in nodes.values().filter_map(|node| node.cluster.as_ref()) {
        match successors.get(&own.me.id).filter(|successor| !nodes[successor].member.answers()) {
            Some(successor) => inherited.entry(*successor).or_default().extend(&own.me.slots),
            None => claimed.extend(&own.me.slots),
        }
    }
    let mut nodes: Vec<(NodeId, Node)> = nodes.into_iter().collect();
    nodes.sort_by(|a, b| a.1.member.address.cmp(&b.1.member.address));
    let (mut shards, mut shard_of) = (Vec::new(), BTreeMap::new());
    for (at, (id, node)) in nodes.iter().enumerate() {
        if masters.values().any(|master| master == id) {
            let mut listed = view[id].slots();
            listed.extend(&inherited.remove(id).unwrap_or_default());
            let slots =
                node.cluster.as_ref().map_or_else(|| listed.without(&claimed), |own| own.me.slots.clone());
            shard_of.insert(*id, shards.len());
            shards.push(Shard { master: at, slots });
        }
    }
    let nodes = nodes.into_iter().map(|(id, node)| Node { shard: shard_of[&masters[&id]], ..node }).collect();
    Deployment::of_shards(nodes, shards)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::testing::{cluster, with_sets};
    use crate::link::nodes::Seen;

    /// Groups the nodes of one shard, as the first one lists them. Each has the index of the master in its record, the
    /// record's epoch, and its state, which is `down` if it does not answer.
    fn grouped(records: &[(usize, u64, &str)]) -> Deployment {
        let all = with_sets(cluster(&["a", "b", "c"]), &[]).nodes;
        let ids = Vec::from_iter(all.iter().filter_map(|node| node.id));
        let (mut nodes, mut view) = (BTreeMap::new(), View::new());
        for (at, (mut node, &(master, epoch, state))) in all.into_iter().zip(records).enumerate() {
            let (own, address) = (node.cluster.as_mut().unwrap(), node.member.address.clone());
            let report = [
                ("shard", "one"),
                ("epoch", &epoch.to_string()),
                ("state", state),
                ("master", ids[master].as_str()),
            ];
            own.insync = report.map(|(name, value)| (name.into(), value.into())).into();
            match master == at {
                true => own.me.slots = SlotSet::full(),
                false => own.me.master = Some(ids[master]),
            }
            if state == "down" {
                node = absent_node(&address, node.id, is_silent(&address));
            }
            let master = (at > 0).then_some(ids[0]);
            view.insert(ids[at], Seen { address, master, ranges: Vec::new(), failed: false, is_heard: true });
            nodes.insert(ids[at], node);
        }
        group(nodes, &view)
    }

    #[test]
    fn a_replaced_master_stays_so_when_its_successor_is_down() {
        let deployment = grouped(&[(0, 3, "blocked"), (1, 4, "down"), (1, 4, "blocked")]);
        assert_eq!((deployment.shards.len(), deployment.master_of(0).member.host.as_str()), (1, "b"));
        assert!(deployment.needs_recovery(0) && deployment.copies_of(0).len() == 2);
    }

    #[test]
    fn of_two_masters_that_both_serve_neither_is_called_harmless() {
        let names =
            Vec::from_iter(grouped(&[(0, 3, "on"), (1, 4, "on")]).findings().iter().map(|it| it.name));
        assert!(names.contains(&"second-master") && !names.contains(&"master-replaced"), "{names:?}");
    }

    #[test]
    fn a_master_with_an_older_record_is_a_replaced_one_and_needs_no_recovery() {
        let deployment = grouped(&[(0, 3, "blocked"), (1, 4, "on")]);
        assert_eq!((deployment.shards.len(), deployment.master_of(0).member.host.as_str()), (1, "b"));
        let names: Vec<&str> = deployment.findings().iter().map(|finding| finding.name).collect();
        assert!(names.contains(&"master-replaced") && !names.contains(&"set-blocked"), "{names:?}");
        assert!(!deployment.needs_recovery(0));
    }

    #[test]
    fn a_displaced_node_has_one_name_wherever_the_survey_began() {
        let mut all = with_sets(cluster(&["abc"]), &[]).nodes;
        all[1..]
            .iter_mut()
            .for_each(|node| node.member.absence = Some(Absence::Down("It is silent.".into())));
        let mut nodes: BTreeMap<_, _> = all.into_iter().map(|node| (node.id.unwrap(), node)).collect();
        let displaced = nodes.keys().copied().take(2).collect();
        name_by_id(&mut nodes, &displaced);
        let names: Vec<String> = nodes.values().map(|node| node.member.to_string()).collect();
        assert_eq!(names, ["a:7000", &format!("{:040}:0", 1), "c:7002"]);
    }
}
