//! Which shards cannot go on without a person, and with which copy of the data they would. The [planner](plan) that
//! the voters ask ranks the copies here too. No I/O.

use std::cmp::Reverse;

use redoubt_insync::plan::{self, Roster, View};
use redoubt_insync::{CopyId, Holding};

use super::replica::Flaw;
use super::{Absence, Deployment, Member, Mode, Node, field};
use crate::link::info::State;
use crate::link::{Address, Fields};

impl Deployment {
    /// The number of Sentinels that a failover needs, if fewer answer.
    pub fn missing_quorum(&self) -> Option<u64> {
        let voters = self.sentinels_at(false);
        let answering = voters.clone().filter(|sentinel| sentinel.member.answers());
        let best = answering.clone().min_by_key(|sentinel| Reverse(sentinel.number("config-epoch")));
        let needed = best.or(self.best_sentinel())?.number("quorum").max(voters.count() as u64 / 2 + 1);
        ((answering.count() as u64) < needed).then_some(needed)
    }

    /// Whether a shard has stopped or cannot fail over, and stays so unless members return or an operator gives them up.
    pub fn needs_recovery(&self, shard: usize) -> bool {
        let (master, mut reports) = (self.master_of(shard), self.set_reports(shard));
        if self.serves(master) && self.has_only_standby(shard) {
            return true;
        }
        // A Sentinel that stands by changes nothing, so it is never blocked.
        reports.retain(|(_, set)| field(set, "stands-by") != "1");
        let is_blocked =
            |(_, set): &(_, &Fields)| field(set, "state") == "blocked" && !self.is_set_unborn(shard, set);
        match self.mode {
            Mode::Standalone => false,
            Mode::Sentinel => {
                self.missing_quorum().is_some() || !reports.is_empty() && reports.iter().all(is_blocked)
            }
            Mode::Cluster if !self.serves(master) => false,
            Mode::Cluster if !reports.is_empty() => {
                reports.iter().any(|report| is_blocked(report) || self.has_lost_most_voters(report.1))
            }
            Mode::Cluster => {
                let voters = || self.serving();
                let has_majority =
                    voters().filter(|master| master.member.answers()).count() * 2 > voters().count();
                !master.member.answers() && (!has_majority || self.copies_of(shard).is_empty())
            }
        }
    }

    /// Whether most voters of the record in a reply of CLUSTER INSYNC are down, or have lost their files.
    pub fn has_lost_most_voters(&self, report: &Fields) -> bool {
        let ids = |name| field(report, name).split_whitespace();
        let is_down = |id: &str| {
            let node = self.nodes.iter().find(|node| node.id.is_some_and(|own| own.as_str() == id));
            node.is_none_or(|node| matches!(node.member.absence, Some(Absence::Down(_))))
        };
        // A node that is not blocked may merely not have heard from a voter yet.
        let is_unheard =
            |id: &str| field(report, "state") == "blocked" && ids("seats-in-reach").all(|heard| heard != id);
        ["seats", "former-seats"].into_iter().any(|name| {
            let lost = ids(name).filter(|id| is_down(id) || is_unheard(id)).count();
            lost > 0 && 2 * lost >= ids(name).count()
        })
    }

    /// Whether a report is about a cluster's shard that waits for its first record. One that has lost its record has no
    /// epoch either, but its master remembers one, or has less data than a replica.
    pub(super) fn is_set_unborn(&self, shard: usize, report: &Fields) -> bool {
        let master = &self.master_of(shard).member;
        let offset = |node: &Node| node.member.info.master_repl_offset.unwrap_or(0);
        let is_behind = master.info.insync_state == Some(State::Waiting)
            && self.replicas_of(shard).any(|replica| offset(replica) > offset(self.master_of(shard)).max(1));
        let had_record = report.contains_key("epoch") || master.info.insync_epoch > 0;
        self.mode == Mode::Cluster && master.answers() && !had_record && !is_behind
    }

    /// The nodes of a shard that answer, the one with the fullest copy of the data first.
    pub fn copies_of(&self, shard: usize) -> Vec<&Node> {
        let mut nodes: Vec<&Node> = self.nodes_of(shard).filter(|node| node.member.answers()).collect();
        // Redis and Valkey tell nothing but their offsets, which say nothing across the epochs of an in-sync set.
        nodes.sort_by_key(|node| Reverse(node.member.info.master_repl_offset));
        let view = self.view(shard);
        if view.nodes.len() == nodes.len() || view.nodes.iter().any(|node| node.holding.known_epoch > 0) {
            let ranking = view.ranking();
            let rank = |node: &Node| ranking.iter().position(|it| *it.key == node.member.address);
            nodes.sort_by_key(|node| rank(node).unwrap_or(usize::MAX));
        }
        nodes
    }

    /// Whether a node is known to have every acknowledged write.
    pub fn has_every_write(&self, node: &Node) -> bool {
        self.view(node.shard).has_every_write(&node.member.address)
    }

    /// Whether the members that are down cannot have gone on without a node that [has every write](Self::has_every_write).
    /// Only a majority of the voters is sure to know the newest record, and a standby has none.
    pub fn knows_newest_record(&self, shard: usize) -> bool {
        let lacks_majority = |(_, report): &(_, &Fields)| match self.mode {
            Mode::Cluster => self.has_lost_most_voters(report),
            _ => {
                let count = |name| field(report, name).parse::<u64>().unwrap_or(0);
                2 * count("sentinels-in-reach") <= count("sentinels")
            }
        };
        let has_voters =
            self.takeover_site(shard).is_none() && !self.set_reports(shard).iter().all(lacks_majority);
        has_voters || self.nodes_of(shard).all(|node| node.member.answers())
    }

    /// Whether a node has keys whose files did not tell their epoch, so that it ranks low although it may be the fullest.
    pub fn is_of_unknown_age(&self, node: &Node) -> bool {
        // A node that has lost `dump.rdb.insync` does not know itself that there are epochs.
        let has_epochs = self.view(node.shard).nodes.iter().any(|it| it.holding.known_epoch > 0);
        let lacks_epoch = match self.holding_of(node) {
            Some(holding) => holding.data_epoch == 0 && has_epochs,
            None => self.newest_record(node.shard).is_some(),
        };
        lacks_epoch && node.keys() > 0
    }

    /// What a node holds, if it is Redoubt.
    pub fn holding_of(&self, node: &Node) -> Option<Holding> {
        let info = &node.member.info;
        let offset = info.master_repl_offset.unwrap_or(0);
        let may_differ = info.replica_may_differ || self.flaw_of(node) == Some(Flaw::Differs);
        Some(Holding::of(
            info.insync.as_ref()?,
            offset,
            node.acts_as_master(),
            may_differ,
            self.is_master(node),
        ))
    }

    /// The planner's view of a shard, with the nodes of Redoubt that answer.
    fn view(&self, shard: usize) -> View<&Address> {
        let (epoch, copies) = self.newest_record(shard).unwrap_or_default();
        let copies = copies.split(' ').filter_map(CopyId::parse).collect();
        let nodes = self.nodes_of(shard).filter(|node| node.member.answers()).filter_map(|node| {
            let Member { address, info, .. } = &node.member;
            let (is_healthy, may_lead) = (info.sickness.is_none(), info.slave_priority != Some(0));
            Some(plan::Node { is_healthy, may_lead, ..plan::Node::new(address, self.holding_of(node)?) })
        });
        View::new(Roster { epoch, copies, ..Roster::default() }, nodes.collect())
    }

    /// The epoch and the copies of the newest record that a voter in reach has.
    pub(super) fn newest_record(&self, shard: usize) -> Option<(u64, &str)> {
        let records = self.set_reports(shard).into_iter().filter_map(|(_, report)| {
            Some((field(report, "epoch").parse().ok()?, report.get("copies")?.as_str()))
        });
        records.max_by_key(|(epoch, _)| *epoch)
    }
}

#[cfg(test)]
mod tests {
    use crate::deployment::testing::under_sentinels;
    use crate::link::info::Info;

    #[test]
    fn the_offset_of_a_replaced_master_does_not_beat_the_writes_of_its_successor() {
        let mut deployment = under_sentinels("abc", "abc");
        for (at, (epoch, offset)) in [(3, 200_000), (4, 9000), (4, 8000)].into_iter().enumerate() {
            deployment.nodes[at].member.info.read(&format!(
                "\nmaster_repl_offset:{offset}\ninsync_state:waiting\ninsync_copy:{at:016x}\ninsync_epoch:4\ninsync_data_epoch:{epoch}"
            ));
        }
        let hosts: Vec<&str> = deployment.copies_of(0).iter().map(|node| node.member.host.as_str()).collect();
        assert_eq!(hosts, ["b", "c", "a"]);
        deployment.nodes[2].member.info = Info::parse("redis_version:7.2.0\nmaster_repl_offset:300000");
        let hosts: Vec<&str> = deployment.copies_of(0).iter().map(|node| node.member.host.as_str()).collect();
        assert_eq!(hosts, ["b", "a", "c"], "with a replica of Redis");
    }

    #[test]
    fn keys_without_an_epoch_are_not_known_to_be_old() {
        let mut deployment = under_sentinels("abc", "abc");
        for (at, (epoch, keys, expected)) in
            [(4, 12, false), (0, 19, true), (0, 0, false)].into_iter().enumerate()
        {
            deployment.nodes[at].member.info.read(&format!(
                "\ndb0:keys={keys}\ninsync_state:waiting\ninsync_copy:{at:016x}\ninsync_epoch:6\ninsync_data_epoch:{epoch}"
            ));
            assert_eq!(deployment.is_of_unknown_age(&deployment.nodes[at]), expected);
        }
        deployment.nodes[1].member.info.read(
            "\ninsync_state:waiting\ninsync_copy:0000000000000001\ninsync_epoch:0\ninsync_data_epoch:0",
        );
        assert!(deployment.is_of_unknown_age(&deployment.nodes[1]), "it has lost its record too");
    }
}
