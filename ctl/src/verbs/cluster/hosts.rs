//! Places nodes so that a cluster survives the loss of any host or zone. No I/O.
//!
//! A cluster survives the loss of a host if two things hold. A majority of the masters is elsewhere, because only they
//! vote. And every shard has a node elsewhere. The two are fixed separately: a failover changes only the first, and
//! giving a replica another master changes only the second. The same holds for a zone.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::verdict;
use redoubt_admin::deployment::{Deployment, is_same_zone};
use redoubt_admin::terminal::printable;

/// The placement of nodes on hosts. A node is identified by its index in `hosts`.
#[derive(Debug)]
pub(super) struct Layout {
    pub hosts: Vec<String>,
    /// The `availability-zone` of each node, which may be empty.
    pub zones: Vec<String>,
    /// The nodes of each shard, its master first.
    pub shards: Vec<Vec<usize>>,
    /// Every shard has an in-sync set, and so needs a majority of its seats instead of the masters' votes.
    pub has_sets: bool,
}

impl Layout {
    /// Lays out a new cluster. The same hosts in the same order give the same layout.
    pub fn new(hosts: Vec<String>, zones: Vec<String>, masters: usize) -> Layout {
        // Order the nodes round-robin: one node of each host, then a second one of each, and so on. The zones take turns.
        let round = |node: usize| hosts[..node].iter().filter(|host| **host == hosts[node]).count();
        let rounds = Vec::from_iter((0..hosts.len()).map(round));
        let turn = |node: usize| {
            (0..node)
                .filter(|at| rounds[*at] == rounds[node] && is_same_zone(&zones[*at], &zones[node]))
                .count()
        };
        let mut order: Vec<usize> = (0..hosts.len()).collect();
        order.sort_by_cached_key(|&node| (rounds[node], turn(node)));
        let shards =
            (0..masters).map(|shard| order.iter().copied().skip(shard).step_by(masters).collect()).collect();
        let mut layout = Layout { hosts, zones, shards, has_sets: false };
        while layout.part_replicas().is_some() {}
        layout
    }

    /// Like [`Layout::new`], with the masters at the serving site. The nodes of the `standby` are laid out among themselves, so that
    /// they can take over.
    pub fn with_standby(hosts: Vec<String>, zones: Vec<String>, standby: &[bool], masters: usize) -> Layout {
        let mut shards = vec![Vec::new(); masters];
        for stands_by in [false, true] {
            let nodes = Vec::from_iter((0..hosts.len()).filter(|node| standby[*node] == stands_by));
            let of_nodes = |all: &[String]| nodes.iter().map(|node| all[*node].clone()).collect();
            let site = Layout::new(of_nodes(&hosts), of_nodes(&zones), masters.min(nodes.len()));
            for (shard, own) in shards.iter_mut().zip(site.shards) {
                shard.extend(own.into_iter().map(|at| nodes[at]));
            }
        }
        Layout { hosts, zones, shards, has_sets: false }
    }

    /// One message for each way in which the loss of a single host or zone would harm the cluster.
    pub fn risks(&self, name: impl Fn(usize) -> String) -> Vec<String> {
        let mut risks = verdict::host_risks(&self.deployment(), |shard| name(self.shards[shard][0]));
        risks.extend(self.zone_risks(name));
        risks
    }

    /// The part of [`Layout::risks`] that concerns zones.
    pub fn zone_risks(&self, name: impl Fn(usize) -> String) -> Vec<String> {
        let is_confined = |shard: &&Vec<usize>| {
            self.zone_count() > 1 && self.is_in_one_zone(shard) && !self.is_on_one_host(shard)
        };
        let confined = self.shards.iter().filter(is_confined).map(|shard| {
            let (zone, master) = (&self.zones[shard[0]], name(shard[0]));
            format!("Zone {zone} holds every copy of the slots of {master}: its loss takes them down.")
        });
        let crowded = self.crowded_zones(&[]).into_keys();
        let crowded = crowded.map(|zone| {
            format!("Zone {zone} holds half of the masters or more: its loss stops the cluster.")
        });
        confined.chain(crowded).map(|risk| printable(&risk)).collect()
    }

    fn zone_count(&self) -> usize {
        BTreeSet::from_iter(self.zones.iter().filter(|zone| !zone.is_empty())).len()
    }

    /// The zones without whose masters no election could be won after the `promotions`, each with its number of masters. Two
    /// zones cannot avoid that.
    fn crowded_zones(&self, promotions: &[(usize, usize)]) -> BTreeMap<&str, usize> {
        let matters = !self.has_sets && self.zone_count() > 2;
        let mut held = self.masters_by(&self.zones, promotions);
        held.retain(|zone, count| matters && !zone.is_empty() && 2 * *count >= self.shards.len());
        held
    }

    fn crowding_of_masters(&self, promotions: &[(usize, usize)]) -> usize {
        self.crowded_zones(promotions).values().map(|count| 2 * count + 1 - self.shards.len()).sum()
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

    /// Makes one step towards spreading each shard over hosts and zones. Returns the replicas that change their master, each with
    /// its new master.
    pub fn part_replicas(&mut self) -> Option<Vec<(usize, usize)>> {
        for a in 0..self.shards.len() {
            if self.crowding(&[a]) == [0; 4] {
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
    ///
    /// A zone that has too many masters is relieved first, and no step makes that worse.
    pub fn part_masters(&mut self, spares: &[usize]) -> Option<Vec<usize>> {
        let crowding = self.crowding_of_masters(&[]);
        let find = |places: &[String], is_better: &dyn Fn(usize) -> bool| {
            let held = self.masters_by(places, &[]);
            let mut ways = held.keys().filter_map(|place| self.way_to_emptier(place, places, &held, spares));
            ways.find(|way| is_better(self.crowding_of_masters(way)))
        };
        let way = find(&self.zones, &|after| after < crowding)
            .or_else(|| find(&self.hosts, &|after| after <= crowding))?;
        way.iter().for_each(|&(shard, at)| self.shards[shard].swap(0, at));
        Some(way.iter().rev().map(|(shard, _)| self.shards[*shard][0]).collect())
    }

    /// Searches breadth-first for a host or zone with fewer masters. `places` has that of each node. A step leads from a
    /// master's place to that of one of its replicas, and is given as a shard and an index in it.
    fn way_to_emptier(
        &self,
        start: &str,
        places: &[String],
        held: &BTreeMap<&str, usize>,
        spares: &[usize],
    ) -> Option<Vec<(usize, usize)>> {
        let (mut reached, mut ways) = (BTreeSet::from([start]), VecDeque::from([(start, Vec::new())]));
        while let Some((place, way)) = ways.pop_front() {
            if held.get(place).unwrap_or(&0) + 2 <= held[start] {
                return Some(way);
            }
            for (shard, nodes) in
                self.shards.iter().enumerate().filter(|(_, nodes)| places[nodes[0]] == place)
            {
                for (at, node) in nodes.iter().enumerate() {
                    if !spares.contains(node) && reached.insert(&places[*node]) {
                        ways.push_back((&places[*node], [&way[..], &[(shard, at)]].concat()));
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

    /// Counts the masters in each of the `places`, after the `promotions`. Those are given as a shard and an index in it.
    fn masters_by<'a>(
        &self,
        places: &'a [String],
        promotions: &[(usize, usize)],
    ) -> BTreeMap<&'a str, usize> {
        let mut held = BTreeMap::new();
        for (shard, nodes) in self.shards.iter().enumerate() {
            let master = promotions.iter().find(|it| it.0 == shard).map_or(nodes[0], |it| nodes[it.1]);
            *held.entry(places[master].as_str()).or_default() += 1;
        }
        held
    }

    fn is_on_one_host(&self, shard: &[usize]) -> bool {
        shard.iter().all(|node| self.hosts[*node] == self.hosts[shard[0]])
    }

    fn is_in_one_zone(&self, shard: &[usize]) -> bool {
        shard.iter().all(|node| is_same_zone(&self.zones[*node], &self.zones[shard[0]]))
    }

    /// Counts the given shards that lie entirely on one host, and in one zone, and then the pairs of nodes within them
    /// that share a host, and a zone. Less is better.
    fn crowding(&self, shards: &[usize]) -> [usize; 4] {
        let shards = || shards.iter().map(|shard| &self.shards[*shard]);
        let pairs = || {
            let all = shards()
                .flat_map(|nodes| nodes.iter().flat_map(move |a| nodes.iter().map(move |b| (*a, *b))));
            all.filter(|(a, b)| a < b)
        };
        [
            shards().filter(|shard| self.is_on_one_host(shard)).count(),
            shards().filter(|shard| self.is_in_one_zone(shard)).count(),
            pairs().filter(|&(a, b)| self.hosts[a] == self.hosts[b]).count(),
            pairs().filter(|&(a, b)| is_same_zone(&self.zones[a], &self.zones[b])).count(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_gives_its_preferred_replica_away() {
        for spare in [1, 2] {
            let mut layout = Layout { has_sets: true, ..placed("ABCD", vec![vec![0, 1, 2], vec![3]]) };
            assert_eq!(layout.prefer(|node| node == spare).part_replicas(), Some(vec![(spare, 3)]));
        }
    }

    fn hosts(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    fn without_zones(hosts: Vec<String>, masters: usize) -> Layout {
        let zones = vec![String::new(); hosts.len()];
        Layout::new(hosts, zones, masters)
    }

    fn placed(letters: &str, shards: Vec<Vec<usize>>) -> Layout {
        Layout { hosts: hosts(letters), zones: vec![String::new(); letters.len()], shards, has_sets: false }
    }

    #[test]
    fn a_new_cluster_can_lose_any_zone_although_the_hosts_are_listed_zone_by_zone() {
        for (zones, hosts_in_zone, copies) in
            [(3, 1, 2), (3, 2, 2), (3, 2, 3), (3, 3, 2), (4, 2, 2), (5, 2, 3), (2, 2, 2)]
        {
            let count = zones * hosts_in_zone;
            for masters in (3..=24).filter(|masters| masters * copies % count == 0) {
                let of_node = || (0..masters * copies).map(|node| node * count / (masters * copies));
                let names = |per: usize| of_node().map(|host| (host / per).to_string()).collect();
                let mut layout = Layout::new(names(1), names(hosts_in_zone), masters);
                assert_eq!(layout.crowding(&Vec::from_iter(0..masters)), [0; 4], "{layout:?}");
                assert!(
                    layout.zone_risks(|_| String::new()).is_empty() || (masters, zones) == (4, 3),
                    "{layout:?}"
                );
                assert_eq!(layout.part_masters(&[]), None, "{layout:?}");
            }
        }
    }

    #[test]
    fn shards_and_masters_leave_a_zone_that_has_too_many() {
        let mut layout =
            Layout { zones: hosts("xxyyzz"), ..placed("ABCDEF", vec![vec![0, 1], vec![2, 4], vec![3, 5]]) };
        assert_eq!(
            risks(&layout),
            [
                "Zone x holds every copy of the slots of 0: its loss takes them down.",
                "Zone y holds half of the masters or more: its loss stops the cluster."
            ]
        );
        while layout.part_replicas().is_some() || layout.part_masters(&[]).is_some() {}
        assert_eq!(risks(&layout), [""; 0]);
    }

    #[test]
    fn masters_leave_a_crowded_host_although_some_zone_has_to_keep_half() {
        let shards = vec![vec![0, 2], vec![1, 4], vec![3, 5], vec![6, 7]];
        let mut layout = Layout { zones: hosts("xxxyyxzx"), ..placed("AABCCBDB", shards) };
        assert_eq!((layout.part_masters(&[]), layout.part_masters(&[])), (Some(vec![2]), None));
    }

    fn risks(layout: &Layout) -> Vec<String> {
        layout.risks(|node| node.to_string())
    }

    #[test]
    fn a_new_cluster_can_lose_any_host_however_the_nodes_are_listed() {
        for (letters, masters) in
            [("AABBCC", 3), ("ABCABC", 3), ("AAABBC", 3), ("AAABBBCCC", 3), ("AAAABBBBCCCC", 6)]
        {
            let layout = without_zones(hosts(letters), masters);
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
                let mut layout = without_zones(all, masters);
                assert_eq!(layout.crowding(&Vec::from_iter(0..masters)), [0; 4], "{layout:?}");
                assert_eq!(layout.part_masters(&[]), None, "{layout:?}");
            }
        }
    }

    #[test]
    fn two_hosts_are_not_enough() {
        let layout = without_zones(hosts("BBBAAA"), 3);
        assert_eq!(risks(&layout), ["Host B holds 2 of 3 masters: its loss stops the cluster."]);
    }

    #[test]
    fn in_sync_sets_need_three_hosts_and_no_majority_of_masters() {
        let count = |letters, has_sets| risks(&Layout { has_sets, ..without_zones(hosts(letters), 1) }).len();
        assert_eq!([count("ABC", true), count("ABC", false), count("ABA", true)], [0, 1, 1]);
    }

    #[test]
    fn a_master_reaches_an_empty_host_by_way_of_a_third() {
        let mut layout = placed("ABABBC", vec![vec![0, 1], vec![2, 3], vec![4, 5]]);
        assert_eq!(layout.part_masters(&[]), Some(vec![5, 1]));
        assert_eq!((layout.part_masters(&[]), risks(&layout)), (None, vec![]));
    }

    #[test]
    fn no_spare_is_promoted() {
        let shards = vec![vec![0, 1, 2], vec![3, 4, 5], vec![6, 7]];
        let mut layout = Layout { has_sets: true, ..placed("ABCABCBA", shards) };
        assert_eq!(layout.part_masters(&[2, 5]), None);
        assert_eq!(layout.part_masters(&[2, 4]), Some(vec![5]));
    }

    #[test]
    fn an_exchange_of_replicas_that_stopped_halfway_is_finished() {
        let mut layout = placed("AABBCD", vec![vec![0, 1, 3], vec![2], vec![4, 5]]);
        assert_eq!(risks(&layout), ["Host B holds every copy of the slots of 2: its loss takes them down."]);
        while layout.part_replicas().is_some() {}
        assert!(
            risks(&layout).is_empty() && layout.shards.iter().all(|shard| shard.len() == 2),
            "{layout:?}"
        );
    }
}
