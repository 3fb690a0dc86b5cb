//! The consequences of losing some members now, without a handover and on top of those that are down already.
//!
//! The latest writes that asynchronous replication loses are not counted: any failover without an in-sync set may lose
//! them, wherever the members are. Members that stand by at another site count for nothing, since they take over only at a person's word.

use std::collections::BTreeMap;

use super::replica::Flaw;
use super::{Deployment, Hindrance, Member, Mode, Node, field};

/// A host of a large cluster may have a reason for each of its shards, so a sentence names only this many.
const NAMED_REASONS: usize = 3;

/// The consequences of a loss, each as a clause in lower case.
#[derive(Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Loss {
    /// The reasons why service would stop until an operator acts or the members return.
    pub stops: Vec<String>,
    /// The reasons why data would be lost.
    pub loses: Vec<String>,
    /// One reason to stop is that too few voters would be left for a failover.
    #[serde(skip)]
    pub lacks_votes: bool,
    /// The shards whose data would be lost.
    #[serde(skip)]
    pub lost_shards: Vec<usize>,
    /// The number of reasons to stop that are due to `min-sync-zones`.
    #[serde(skip)]
    lacks_of_zones: usize,
}

impl Loss {
    fn stop_for_votes(&mut self, reason: Option<String>) {
        self.lacks_votes |= reason.is_some();
        self.stops.extend(reason);
    }

    fn stop_for_zones(&mut self, reason: Option<String>) {
        self.lacks_of_zones += usize::from(reason.is_some());
        self.stops.extend(reason);
    }

    /// Whether writes would stop for `min-sync-zones`, and nothing else would happen.
    pub fn only_lacks_zones(&self) -> bool {
        self.lacks_of_zones > 0 && self.stops.len() == self.lacks_of_zones && self.loses.is_empty()
    }

    /// Whether the deployment would go on with its data, after a failover at most.
    pub fn is_harmless(&self) -> bool {
        self.stops.is_empty() && self.loses.is_empty()
    }
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let effects = [("stop service", &self.stops), ("cost data", &self.loses)];
        let effects = effects.iter().filter(|(_, reasons)| !reasons.is_empty());
        let effects = effects.map(|(effect, reasons)| match reasons.split_at_checked(NAMED_REASONS) {
            Some((named, rest @ [_, ..])) => {
                format!("{effect} ({}; and {} more)", named.join("; "), rest.len())
            }
            _ => format!("{effect} ({})", reasons.join("; ")),
        });
        f.write_str(&crate::terminal::joined(effects, " and "))
    }
}

/// A judge of losses. It assesses each replica once, so that a verdict for every host of a large cluster is quick.
pub struct Losses<'a> {
    deployment: &'a Deployment,
    /// The masters that have slots, each with its replicas.
    shards: Vec<(&'a Node, Vec<Replica<'a>>)>,
    /// The nodes of a cluster, by their ids.
    by_id: BTreeMap<&'a str, &'a Member>,
}

/// The abilities of a replica, whichever members are lost.
struct Replica<'a> {
    node: &'a Node,
    /// The replica receives its master's stream.
    is_linked: bool,
    /// The replica's data may differ from its master's.
    differs: bool,
    may_join_set: bool,
    /// A failover could promote the replica, if need be with data that differ.
    is_successor: bool,
    /// A pause or a setting keeps the replica from starting a failover.
    is_held: bool,
    /// The reason why the virtual IP could not follow the master role to the replica.
    hindrance: Option<Hindrance<'a>>,
}

impl Deployment {
    /// The judge of what the loss of members would do to this deployment.
    pub fn losses(&self) -> Losses<'_> {
        let mut shards: Vec<_> = self.masters().map(|master| (master, Vec::new())).collect();
        for node in self.nodes.iter().filter(|node| !self.is_master(node) && !self.stands_by(node)) {
            let flaw = self.flaw_of(node);
            let differs = flaw == Some(Flaw::Differs);
            shards[node.shard].1.push(Replica {
                node,
                is_linked: matches!(flaw, None | Some(Flaw::Differs | Flaw::NeverStands)),
                differs,
                hindrance: match self.hindrances(node).first() {
                    // Clients that take the master's certificate without the address take its successor's too.
                    Some(Hindrance::Uncertified(_)) => self.disadvantage_of(node),
                    other => other.copied(),
                },
                may_join_set: self.may_join_set(node),
                is_successor: self.can_take_over(node) || differs && !self.has_set(node),
                is_held: node.pause_left_secs().is_some() || flaw == Some(Flaw::NeverStands),
            });
        }
        shards.retain(|(master, _)| self.serves(master));
        let by_id =
            self.nodes.iter().filter_map(|node| Some((node.id.as_ref()?.as_str(), &node.member))).collect();
        Losses { deployment: self, shards, by_id }
    }
}

impl Losses<'_> {
    /// Whether a replica could take over from the master of a shard that has slots.
    pub fn has_successor(&self, shard: usize) -> bool {
        let mut replicas =
            self.shards.iter().filter(|(master, _)| master.shard == shard).flat_map(|(_, all)| all);
        replicas.any(|replica| replica.is_successor)
    }

    /// The consequences of losing a host.
    pub fn of_host(&self, host: &str) -> Loss {
        self.of(|member| member.host == host)
    }

    /// The consequences of losing the members for which `is_lost` holds.
    pub fn of(&self, is_lost: impl Fn(&Member) -> bool) -> Loss {
        let has_spares = self.has_enough_spares(&|member| member.answers() && !is_lost(member));
        self.judge(is_lost, usize::from(has_spares))
    }

    /// Like [`Losses::of`], for a planned stop. That does not rely on replica migration, since writes would be refused
    /// until the spare has copied its new master.
    pub fn of_stop(&self, is_stopped: impl Fn(&Member) -> bool) -> Loss {
        self.judge(is_stopped, 0)
    }

    fn judge(&self, is_lost: impl Fn(&Member) -> bool, spare: usize) -> Loss {
        let remains = |member: &Member| member.answers() && !is_lost(member);
        let mut loss = Loss::default();
        for (master, replicas) in &self.shards {
            judge_shard(master, replicas, &remains, spare, &mut loss);
            loss.stop_for_votes(self.lacks_seats(master, replicas, &remains));
        }
        let all = self.shards.len();
        let left = self.shards.iter().filter(|(master, _)| remains(&master.member)).count();
        loss.stop_for_votes(match self.deployment.mode {
            Mode::Sentinel => self.deployment.lacks_sentinels(&remains),
            // A shard with an in-sync set needs its seats instead of the masters' votes.
            Mode::Cluster => (left * 2 <= all
                && self
                    .shards
                    .iter()
                    .any(|(master, _)| !master.member.info.wants_set() && !self.deployment.has_set(master)))
            .then(|| format!("only {left} of {all} masters would be left, which is no majority")),
            Mode::Standalone => (left == 0).then(|| "no Sentinel would replace the master".into()),
        });
        loss
    }

    /// The reason why a shard could not change its in-sync set after losing a member.
    fn lacks_seats(
        &self,
        master: &Node,
        replicas: &[Replica<'_>],
        remains: &dyn Fn(&Member) -> bool,
    ) -> Option<String> {
        let seats = field(&master.cluster.as_ref()?.insync, "seats");
        let is_lost_member =
            |replica: &Replica<'_>| !remains(&replica.node.member) && self.deployment.is_in_set(replica.node);
        if seats.is_empty() || remains(&master.member) && !replicas.iter().any(is_lost_member) {
            return None;
        }
        let is_left = |id: &&str| self.by_id.get(id).is_some_and(|member| remains(member));
        let (left, all) = (seats.split(' ').filter(is_left).count(), seats.split(' ').count());
        (left * 2 <= all).then(|| {
            format!(
                "only {left} of {all} voters would be left, too few to change the in-sync set of {}",
                master.member
            )
        })
    }

    /// Whether a cluster's replica migration would give a replica to every master that is left without one.
    fn has_enough_spares(&self, remains: &dyn Fn(&Member) -> bool) -> bool {
        let (mut orphans, mut spares) = (0, 0);
        for (master, replicas) in &self.shards {
            let nodes = [*master].into_iter().chain(replicas.iter().map(|replica| replica.node));
            let left: Vec<_> = nodes.filter(|node| remains(&node.member)).collect();
            orphans += u64::from(left.len() == 1);
            if let [_, .., last] = left[..]
                && last.setting("cluster-allow-replica-migration") == "yes"
            {
                spares += (left.len() as u64 - 1).saturating_sub(last.number("cluster-migration-barrier"));
            }
        }
        self.deployment.mode == Mode::Cluster && orphans <= spares
    }
}

/// `spare` is the number of replicas that a master without any would get from other shards.
fn judge_shard(
    master: &Node,
    replicas: &[Replica<'_>],
    remains: &dyn Fn(&Member) -> bool,
    spare: usize,
    loss: &mut Loss,
) {
    let left = replicas.iter().filter(|replica| remains(&replica.node.member));
    let linked = left.clone().filter(|replica| replica.is_linked);
    let eligible = linked.clone().filter(|replica| replica.may_join_set).count();
    let name = &master.member;
    let zones =
        linked.clone().filter(|replica| replica.may_join_set).map(|replica| replica.node.member.zone());
    if remains(name) {
        loss.stop_for_zones(lacks_zone(master, zones));
        return loss.stops.extend(lacks_replicas(master, linked.count().max(spare), eligible));
    }
    // The Sentinels avoid a host whose agent has reported a hindrance. Among the others they may choose the worst.
    let rank = |replica: &&Replica<'_>| {
        let is_avoided = matches!(replica.hindrance, Some(Hindrance::Reported { .. }));
        (replica.differs, is_avoided, replica.hindrance.is_none())
    };
    let successor = linked.clone().filter(|replica| replica.is_successor).min_by_key(rank);
    loss.stop_for_zones(successor.and_then(|successor| lacks_zone(successor.node, zones)));
    loss.stops.extend(match successor {
        Some(_) if linked.clone().all(|replica| replica.is_held) => {
            Some(format!("automatic failover from {name} is paused"))
        }
        Some(Replica { node, hindrance: Some(why), .. }) => Some(format!(
            "{} would take over, and is unfit for the virtual IP, since {why}",
            node.member.host
        )),
        Some(successor) => {
            lacks_replicas(successor.node, (left.count() - 1).max(spare), eligible.saturating_sub(1))
        }
        None => Some(format!("no replica could take over from {name}")),
    });
    if linked.clone().all(|replica| replica.differs) {
        loss.lost_shards.push(master.shard);
        loss.loses.push(format!("no other node has all the data of {name}"));
    }
}

impl Deployment {
    fn lacks_sentinels(&self, remains: &dyn Fn(&Member) -> bool) -> Option<String> {
        let left: Vec<_> = self.sentinels_at(false).filter(|sentinel| remains(&sentinel.member)).collect();
        let (count, all) = (left.len(), self.sentinels_at(false).count());
        let standby = self.sentinels.len() - all;
        if left.is_empty() {
            return Some("no Sentinel would be left to tell clients the master".into());
        }
        let master = self.master_of(0);
        if !remains(&master.member) {
            // Each Sentinel counts by its own quorum, and by the Sentinels that it knows.
            let needs = |one: &&super::Sentinel| {
                one.number("quorum").max(one.peers.len().saturating_sub(standby).div_ceil(2) as u64 + 1)
            };
            let needed = left.iter().map(needs).min().unwrap_or(0);
            if (count as u64) < needed {
                return Some(format!(
                    "only {count} of {all} Sentinels would be left, and a failover needs {needed}"
                ));
            }
            // A paused Sentinel votes, but does not count towards a quorum.
            let unpaused = || left.iter().filter(|one| one.pause_left_secs().is_none());
            let is_paused = unpaused().all(|one| one.number("quorum") > unpaused().count() as u64);
            return is_paused.then(|| "automatic failover is paused".into());
        }
        if !self.virtual_ips.is_empty() && count * 2 <= all {
            return Some(format!(
                "only {count} of {all} Sentinels would be left, too few to confirm the virtual IP"
            ));
        }
        let loses_member = self.replicas_of(0).any(|node| self.is_in_set(node) && !remains(&node.member));
        let voters = left.iter().find_map(|one| field(&one.insync, "sentinels").parse().ok()).unwrap_or(all);
        (loses_member && count * 2 <= voters).then(|| {
            format!("only {count} of {voters} Sentinels would be left, too few to take a replica out of the in-sync set")
        })
    }
}

/// The reason why a master would refuse writes with so many replicas, of which `eligible` may join an in-sync set.
fn lacks_replicas(master: &Node, replicas: usize, eligible: usize) -> Option<String> {
    let is_off = master.number("min-replicas-max-lag") == 0 || master.is_fenced();
    let to_write = if is_off { 0 } else { master.number("min-replicas-to-write") };
    let demands = [
        ("min-replicas-to-write", to_write, replicas),
        ("min-sync-replicas", master.number("min-sync-replicas"), eligible),
    ];
    let (directive, wanted, left) = demands.into_iter().find(|(_, wanted, left)| (*left as u64) < *wanted)?;
    Some(format!("{} has `{directive} {wanted}`, and would be left with {left}", master.member))
}

/// The reason why a master would refuse writes if the replicas that may join its in-sync set were in these `zones`.
fn lacks_zone<'a>(master: &Node, mut zones: impl Iterator<Item = &'a str>) -> Option<String> {
    let own = master.member.zone();
    let has_second = !own.is_empty() && zones.any(|zone| !zone.is_empty() && zone != own);
    (master.number("min-sync-zones") > 1 && master.member.info.wants_set() && !has_second).then(|| {
        format!("{} has `min-sync-zones 2`, and would have no replica in another zone", master.member)
    })
}

#[cfg(test)]
mod tests {
    use crate::deployment::Absence;
    use crate::deployment::testing::{cluster, under_sentinels, with_sets};
    use crate::link::info::Info;

    #[test]
    fn three_hosts_with_a_node_and_a_sentinel_each_can_lose_any() {
        let deployment = under_sentinels("abc", "abc");
        assert!(deployment.hosts().iter().all(|host| deployment.losses().of_host(host).is_harmless()));
    }

    #[test]
    fn most_sentinels_matter_only_beside_the_master() {
        assert!(under_sentinels("ab", "abb").losses().of_host("b").is_harmless());
        let loss = under_sentinels("ab", "aab").losses().of_host("a");
        assert_eq!(
            loss.to_string(),
            "stop service (only 1 of 3 Sentinels would be left, and a failover needs 2)"
        );
    }

    #[test]
    fn four_sentinels_need_three_votes() {
        assert!(!under_sentinels("ab", "aabc").losses().of_host("a").is_harmless());
    }

    #[test]
    fn a_host_with_every_copy_costs_data() {
        assert_eq!(under_sentinels("aa", "bcd").losses().of_host("a").loses.len(), 1);
        assert_eq!(cluster(&["aa", "bc", "cb"]).losses().of_host("a").loses.len(), 1);
    }

    #[test]
    fn a_member_that_is_down_counts_as_lost() {
        let mut deployment = under_sentinels("abc", "abc");
        deployment.sentinels[1].member.absence = Some(crate::deployment::Absence::Down("".into()));
        assert!(!deployment.losses().of_host("a").is_harmless());
        assert!(deployment.losses().of_host("c").is_harmless());
    }

    #[test]
    fn a_cluster_needs_most_of_its_masters() {
        assert!(cluster(&["ab", "bc", "ca"]).losses().of_host("a").is_harmless());
        let loss = cluster(&["ab", "ac", "bc", "ca"]).losses().of_host("a");
        assert_eq!(loss.stops, ["only 2 of 4 masters would be left, which is no majority"]);
    }

    #[test]
    fn a_shard_with_an_in_sync_set_needs_most_of_its_seats_instead() {
        let one_shard = with_sets(cluster(&["abc"]), &[0, 1, 2]);
        assert!(one_shard.hosts().iter().all(|host| one_shard.losses().of_host(host).is_harmless()));
        let on_two_hosts = with_sets(cluster(&["ab", "ba"]), &[0, 1, 3]);
        assert!(on_two_hosts.losses().of_host("b").is_harmless());
        let stops = on_two_hosts.losses().of_host("a").stops;
        assert_eq!(stops[0], "only 1 of 3 voters would be left, too few to change the in-sync set of a:7000");
    }

    #[test]
    fn a_sentence_names_only_the_first_reasons() {
        let loss = cluster(&["aa"; 10]).losses().of_host("a");
        assert_eq!(loss.loses.len(), 10);
        assert!(loss.to_string().ends_with("all the data of a:7004; and 7 more)"), "{loss}");
    }

    #[test]
    fn a_spare_replica_helps_after_a_crash_and_not_in_a_planned_stop() {
        let mut deployment = cluster(&["ad", "bca", "cb"]);
        let settings = [
            ("min-replicas-to-write", "1"),
            ("min-replicas-max-lag", "10"),
            ("cluster-allow-replica-migration", "yes"),
            ("cluster-migration-barrier", "1"),
        ];
        for node in &mut deployment.nodes {
            node.config = Some(settings.map(|(name, value)| (name.into(), value.into())).into());
        }
        assert!(deployment.losses().of_host("d").is_harmless());
        assert!(!deployment.losses().of_stop(|member| member.host == "d").is_harmless());
    }

    #[test]
    fn a_host_is_found_by_its_name_with_the_members_that_are_known_by_its_ip_address() {
        let mut deployment = under_sentinels("ab", "aab");
        deployment.nodes[0].member.address.host = "db1".into();
        assert_eq!(["DB1", "a", "db1:7000"].map(|name| deployment.named(name).unwrap().len()), [3, 3, 1]);
    }

    #[test]
    fn a_successor_that_demands_a_replica_refuses_writes() {
        let mut deployment = under_sentinels("ab", "abc");
        let demands = [("min-replicas-to-write", "1"), ("min-replicas-max-lag", "10")];
        deployment.nodes[1].config = Some(demands.map(|(name, value)| (name.into(), value.into())).into());
        assert!(deployment.losses().of_host("a").to_string().contains("`min-replicas-to-write 1`"));
    }

    #[test]
    fn a_spare_is_no_successor_while_the_master_is_down() {
        for mut deployment in [under_sentinels("abc", "def"), with_sets(cluster(&["abc"]), &[])] {
            let record = [("epoch", "4"), ("copies", "0 1")].map(|(name, value)| (name.into(), value.into()));
            deployment.sentinels.iter_mut().for_each(|sentinel| sentinel.insync.extend(record.clone()));
            for (copy, node) in deployment.nodes.iter_mut().enumerate() {
                node.member.info =
                    Info::parse(&format!("role:slave\nmaster_link_status:up\ninsync_copy:{copy}"));
                node.cluster.iter_mut().for_each(|view| view.insync.extend(record.clone()));
            }
            let master = &mut deployment.nodes[0].member;
            (master.absence, master.info) = (Some(Absence::Down("".into())), Info::default());
            assert_eq!(deployment.losses().of_host("b").stops, ["no replica could take over from a:7000"]);
            assert!(deployment.losses().of_host("c").is_harmless());
        }
    }
}
