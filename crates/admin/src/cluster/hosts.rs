//! Places nodes so that a cluster survives the loss of any host. No I/O.
//!
//! A cluster survives the loss of a host if two things hold. A majority of the masters is elsewhere, because only they
//! vote. And every shard has a node elsewhere. The two are fixed separately: a failover changes only the first, and
//! giving a replica another master changes only the second.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::verdict;
use crate::deployment::Deployment;

/// The placement of nodes on hosts. A node is identified by its index in `hosts`.
#[derive(Debug)]
pub(super) struct Layout {
    pub hosts: Vec<String>,
    /// The nodes of each shard, its master first.
    pub shards: Vec<Vec<usize>>,
    /// Every shard has an in-sync set, and so needs a majority of its seats instead of the masters' votes.
    pub has_sets: bool,
}

impl Layout {
    /// Lays out a new cluster. The same hosts in the same order give the same layout.
    pub fn new(hosts: Vec<String>, masters: usize) -> Layout {
        // Order the nodes round-robin: one node of each host, then a second one of each, and so on.
        let mut order: Vec<usize> = (0..hosts.len()).collect();
        order.sort_by_cached_key(|&node| hosts[..node].iter().filter(|host| **host == hosts[node]).count());
        let shards =
            (0..masters).map(|shard| order.iter().copied().skip(shard).step_by(masters).collect()).collect();
        let mut layout = Layout { hosts, shards, has_sets: false };
        while layout.part_replicas().is_some() {}
        layout
    }

    /// One message for each way in which the loss of a single host would harm the cluster.
    pub fn risks(&self, name: impl Fn(usize) -> String) -> Vec<String> {
        verdict::host_risks(&self.deployment(), |shard| name(self.shards[shard][0]))
    }

    /// The cluster that has this layout, once all its replicas are attached.
    pub fn deployment(&self) -> Deployment {
        let hosts_of = |shard: &Vec<usize>| shard.iter().map(|node| self.hosts[*node].as_str()).collect();
        let has_voters = self.has_sets && BTreeSet::from_iter(&self.hosts).len() >= 3;
        Deployment::planned(&Vec::from_iter(self.shards.iter().map(hosts_of)), has_voters)
    }

    /// Makes the next step choose a replica that `is_preferred`, among those of a shard that would do.
    pub fn prefer(&mut self, is_preferred: impl Fn(usize) -> bool) -> &mut Layout {
        self.shards.iter_mut().for_each(|shard| shard[1..].sort_by_key(|node| !is_preferred(*node)));
        self
    }

    /// Makes one step towards spreading each shard over hosts. Returns the replicas that change their master, each with
    /// its new master.
    pub fn part_replicas(&mut self) -> Option<Vec<(usize, usize)>> {
        for a in 0..self.shards.len() {
            if self.crowding(&[a]) == (0, 0) {
                continue;
            }
            let others = self.shards.iter().enumerate().filter(|(b, _)| *b != a);
            let replicas: Vec<_> =
                others.flat_map(|(b, shard)| (1..shard.len()).map(move |at| (b, at))).collect();
            if let Some(changes) = replicas.into_iter().find_map(|(b, at)| self.try_replica(a, b, at)) {
                return Some(changes);
            }
        }
        None
    }

    /// Gives shard `a` the replica at index `at` of shard `b`, if that spreads the shards better. `a` gives one of its
    /// own replicas in exchange, if it has any.
    fn try_replica(&mut self, a: usize, b: usize, at: usize) -> Option<Vec<(usize, usize)>> {
        let (before, theirs) = (self.crowding(&[a, b]), self.shards[b][at]);
        if self.shards[a].len() == 1 && self.shards[b].len() > 2 {
            self.shards[b].remove(at);
            self.shards[a].push(theirs);
            if self.crowding(&[a, b]) < before {
                return Some(vec![(theirs, self.shards[a][0])]);
            }
            self.shards[a].pop();
            self.shards[b].insert(at, theirs);
        }
        for place in 1..self.shards[a].len() {
            let ours = self.shards[a][place];
            (self.shards[a][place], self.shards[b][at]) = (theirs, ours);
            if self.crowding(&[a, b]) < before {
                return Some(vec![(theirs, self.shards[a][0]), (ours, self.shards[b][0])]);
            }
            (self.shards[a][place], self.shards[b][at]) = (ours, theirs);
        }
        None
    }

    /// Makes one step towards spreading the masters over hosts. Returns the replicas to promote, in order. One host
    /// then has one master less, and a host that had at least two fewer has one more. The path between the two may lead
    /// over other hosts. None of the `spares` is promoted.
    pub fn part_masters(&mut self, spares: &[usize]) -> Option<Vec<usize>> {
        let held = self.masters_by_host();
        let way = held.keys().find_map(|host| self.way_to_emptier_host(host, &held, spares))?;
        let promote = |(shard, at): (usize, usize)| {
            self.shards[shard].swap(0, at);
            self.shards[shard][0]
        };
        Some(way.into_iter().rev().map(promote).collect())
    }

    /// Searches breadth-first for a host with fewer masters. A step leads from a master's host to that of one of its
    /// replicas, and is given as a shard and an index in it.
    fn way_to_emptier_host(
        &self,
        start: &str,
        held: &BTreeMap<&str, usize>,
        spares: &[usize],
    ) -> Option<Vec<(usize, usize)>> {
        let (mut reached, mut ways) = (BTreeSet::from([start]), VecDeque::from([(start, Vec::new())]));
        while let Some((host, way)) = ways.pop_front() {
            if held.get(host).unwrap_or(&0) + 2 <= held[start] {
                return Some(way);
            }
            for (shard, nodes) in
                self.shards.iter().enumerate().filter(|(_, nodes)| self.hosts[nodes[0]] == host)
            {
                for (at, node) in nodes.iter().enumerate() {
                    if !spares.contains(node) && reached.insert(&self.hosts[*node]) {
                        ways.push_back((&self.hosts[*node], [&way[..], &[(shard, at)]].concat()));
                    }
                }
            }
        }
        None
    }

    /// Whether a replica shares a host with its master.
    pub fn has_replica_beside_master(&self) -> bool {
        self.shards
            .iter()
            .any(|shard| shard[1..].iter().any(|node| self.hosts[*node] == self.hosts[shard[0]]))
    }

    fn masters_by_host(&self) -> BTreeMap<&str, usize> {
        let mut held = BTreeMap::new();
        self.shards.iter().for_each(|shard| *held.entry(self.hosts[shard[0]].as_str()).or_default() += 1);
        held
    }

    fn is_on_one_host(&self, shard: &[usize]) -> bool {
        shard.iter().all(|node| self.hosts[*node] == self.hosts[shard[0]])
    }

    /// Counts the given shards that lie entirely on one host, and the pairs of nodes within them that share a host.
    /// Less is better.
    fn crowding(&self, shards: &[usize]) -> (usize, usize) {
        let shards = || shards.iter().map(|shard| &self.shards[*shard]);
        let pairs =
            shards().flat_map(|nodes| nodes.iter().flat_map(move |a| nodes.iter().map(move |b| (*a, *b))));
        let together = pairs.filter(|&(a, b)| a < b && self.hosts[a] == self.hosts[b]);
        (shards().filter(|shard| self.is_on_one_host(shard)).count(), together.count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_gives_its_preferred_replica_away() {
        for spare in [1, 2] {
            let hosts = ["a", "b", "c", "d"].map(String::from).into();
            let mut layout = Layout { hosts, shards: vec![vec![0, 1, 2], vec![3]], has_sets: true };
            assert_eq!(layout.prefer(|node| node == spare).part_replicas(), Some(vec![(spare, 3)]));
        }
    }

    fn hosts(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    fn risks(layout: &Layout) -> Vec<String> {
        layout.risks(|node| node.to_string())
    }

    #[test]
    fn a_new_cluster_can_lose_any_host_however_the_nodes_are_listed() {
        for (letters, masters) in
            [("AABBCC", 3), ("ABCABC", 3), ("AAABBC", 3), ("AAABBBCCC", 3), ("AAAABBBBCCCC", 6)]
        {
            let layout = Layout::new(hosts(letters), masters);
            assert!(risks(&layout).is_empty() && !layout.has_replica_beside_master(), "{layout:?}");
            assert!(layout.shards.iter().all(|shard| shard.len() == letters.len() / masters));
        }
    }

    #[test]
    fn nodes_that_are_dealt_out_evenly_give_no_host_two_copies_of_a_shard() {
        for (count, copies) in (3..=8).flat_map(|count| (2..=count.min(5)).map(move |copies| (count, copies)))
        {
            for masters in 1..=24 {
                let mut all = Vec::from_iter((0..masters * copies).map(|node| (node % count).to_string()));
                all.sort();
                let mut layout = Layout::new(all, masters);
                assert_eq!(layout.crowding(&Vec::from_iter(0..masters)), (0, 0), "{layout:?}");
                assert_eq!(layout.part_masters(&[]), None, "{layout:?}");
            }
        }
    }

    #[test]
    fn two_hosts_are_not_enough() {
        let layout = Layout::new(hosts("BBBAAA"), 3);
        assert_eq!(risks(&layout), ["Host B holds 2 of 3 masters: its loss stops the cluster."]);
    }

    #[test]
    fn in_sync_sets_need_three_hosts_and_no_majority_of_masters() {
        let count = |letters, has_sets| risks(&Layout { has_sets, ..Layout::new(hosts(letters), 1) }).len();
        assert_eq!([count("ABC", true), count("ABC", false), count("ABA", true)], [0, 1, 1]);
    }

    #[test]
    fn a_master_reaches_an_empty_host_by_way_of_a_third() {
        let mut layout = Layout {
            hosts: hosts("ABABBC"),
            shards: vec![vec![0, 1], vec![2, 3], vec![4, 5]],
            has_sets: false,
        };
        assert_eq!(layout.part_masters(&[]), Some(vec![5, 1]));
        assert_eq!((layout.part_masters(&[]), risks(&layout)), (None, vec![]));
    }

    #[test]
    fn no_spare_is_promoted() {
        let shards = vec![vec![0, 1, 2], vec![3, 4, 5], vec![6, 7]];
        let mut layout = Layout { hosts: hosts("ABCABCBA"), shards, has_sets: true };
        assert_eq!(layout.part_masters(&[2, 5]), None);
        assert_eq!(layout.part_masters(&[2, 4]), Some(vec![5]));
    }

    #[test]
    fn an_exchange_of_replicas_that_stopped_halfway_is_finished() {
        let mut layout = Layout {
            hosts: hosts("AABBCD"),
            shards: vec![vec![0, 1, 3], vec![2], vec![4, 5]],
            has_sets: false,
        };
        assert_eq!(risks(&layout), ["Host B holds every copy of the slots of 2: its loss takes them down."]);
        while layout.part_replicas().is_some() {}
        assert!(
            risks(&layout).is_empty() && layout.shards.iter().all(|shard| shard.len() == 2),
            "{layout:?}"
        );
    }
}
