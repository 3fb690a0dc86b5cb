//! The planner: which node is to be the master, and with which set (rule 4).
//!
//! Sentinels, the nodes of a cluster and `redoubtctl` all ask here. Each puts the newest record and the reports of the
//! nodes in its reach into a [`View`], and gets a [`Plan`] or an [`Obstacle`]. Whether a master is gone, and how votes
//! and orders travel, is left to them.
//!
//! | question | function | file |
//! |---|---|---|
//! | No master serves. Which member goes on? | [`View::successor`] | `succession.rs` |
//! | The master serves, and hands over. To whom? | [`View::switchover`] | `succession.rs` |
//! | All members in reach have rebooted. Who could refute their disks? | [`View::ensure_disks_checked`] | `reboot.rs` |
//! | All members have lost their power. Which copy goes on? | [`View::recovery`] | `loss.rs` |
//! | A person gives writes up. Which copy goes on? | [`View::accepted_loss`] | `loss.rs` |
//!
//! Some answers depend on how long the shard has waited for absent nodes. A [`Stopwatch`] measures that.

mod loss;
mod obstacle;
mod reboot;
mod succession;
#[cfg(test)]
mod tests;

pub use obstacle::{Names, Obstacle};
pub use succession::Switchover;

use crate::record::{Holder, Record};
use crate::{CopyId, Holding, Ms, Set};

/// The longest wait for a node that may hold more than those which are ready, if service could go on without it.
pub const PATIENCE_MS: Ms = 10_000;

/// A rule of the planner that is deliberately broken, for the simulators to notice. Only tests can plant one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A node outside of the set may take over.
    PromotesOutsider,
    /// After a power cut, one member's file is enough to go on.
    RecoversTooEarly,
    /// A restarted master goes on, whatever the other members hold.
    TrustsRestartedMaster,
    /// An automatic set goes on with the fullest copy while the node of a member is still away.
    RecoversWithoutMember,
}

/// The part of a record that the planner reads. The default stands for no record.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// The record's epoch.
    pub epoch: u64,
    /// The epoch in which the record's master was appointed.
    pub appointed: u64,
    /// The copies of the set, the master's first.
    pub copies: Vec<CopyId>,
    /// The copies whose addresses the record lacks, or has for an earlier copy with the same file. A replica that has
    /// rebooted may be listed under both its ids for a while.
    pub unplaced: Set,
    /// T, the timeout for a replica's acknowledgement.
    pub ack_timeout_ms: Ms,
    /// The set is automatic (rule 15).
    pub is_automatic: bool,
    /// The loss is not merely bounded, so a member that has kept running has every acknowledged write.
    pub replies_wait: bool,
}

/// A node in reach, by its last report. `K` is the caller's key for a node.
#[derive(Clone, Copy, Debug)]
pub struct Node<K> {
    pub key: K,
    /// The node's copy and its extent, which are not final while the node loads.
    pub holding: Holding,
    pub is_loading: bool,
    pub is_healthy: bool,
    /// The node's settings allow it to become the master.
    pub may_lead: bool,
    /// Of two equal successors, the one with the lower number is chosen.
    pub priority: i64,
    /// The copy that the record lists at this node's address.
    pub listed_copy: Option<CopyId>,
}

/// The planner's knowledge of one shard. Of nodes that are equal in everything else, the first is chosen.
#[derive(Clone, Debug)]
pub struct View<K> {
    pub roster: Roster,
    pub nodes: Vec<Node<K>>,
    /// The shard's other nodes, of which there is no report.
    pub absent: Vec<K>,
    /// The highest offset that a node may have which was [left out](View::leave_out).
    pub standby_offset: u64,
    pub planted: redoubt_planted::Planted<Mistake>,
}

/// The master and the set of the next record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan<K> {
    pub master: K,
    pub set: Set,
}

/// Measures for how long a shard has waited for absent nodes. The caller resets it while no majority of the voters is in
/// reach, or the host that boots first would use the wait up.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stopwatch {
    since: Option<Ms>,
    /// The last time at which rebooted members were waiting for other nodes.
    checked_until: Ms,
}

impl<A: PartialEq> From<&Record<A>> for Roster {
    fn from(record: &Record<A>) -> Roster {
        let holders = || std::iter::once(&record.master).chain(&record.replicas);
        let is_placed = |holder: &&Holder<A>| {
            let first =
                holders().find(|other| other.addr == holder.addr && other.copy.has_file_of(holder.copy));
            holder.addr.is_some() && first == Some(*holder)
        };
        Roster {
            epoch: record.epoch,
            appointed: record.appointed,
            copies: holders().map(|holder| holder.copy).collect(),
            unplaced: holders().filter(|holder| !is_placed(holder)).map(|holder| holder.copy).collect(),
            ack_timeout_ms: record.ack_timeout_ms,
            is_automatic: record.settings.is_automatic,
            replies_wait: record.settings.replies_wait(),
        }
    }
}

impl<K> Node<K> {
    /// A healthy node that has loaded its data, may lead, and is at no address of the record.
    pub fn new(key: K, holding: Holding) -> Node<K> {
        Node {
            key,
            holding,
            is_loading: false,
            is_healthy: true,
            may_lead: true,
            priority: 0,
            listed_copy: None,
        }
    }
}

impl<K: Copy + PartialEq> View<K> {
    /// A view in which no node is absent.
    pub fn new(roster: Roster, nodes: Vec<Node<K>>) -> View<K> {
        View { roster, nodes, absent: Vec::new(), standby_offset: 0, planted: Default::default() }
    }

    /// Leaves out the nodes that stand by at another site, unless the record lists them. They do not take over, and nobody waits
    /// for them (rule 14).
    pub fn leave_out(&mut self, stands_by: impl Fn(K) -> bool) {
        // A power cut gives a member another copy id, and the record may lack its address.
        let has_file =
            |node: &Node<K>| self.roster.copies.iter().any(|it| node.holding.copy.has_file_of(*it));
        let is_listed = |node: &Node<K>| node.listed_copy.is_some() || has_file(node);
        let present = self.nodes.extract_if(.., |node| stands_by(node.key) && !is_listed(node));
        let offsets = present.map(|node| if node.is_loading { u64::MAX } else { node.holding.offset });
        let absent = self.absent.extract_if(.., |key| stands_by(*key)).map(|_| u64::MAX);
        self.standby_offset = offsets.chain(absent).max().unwrap_or(0);
    }

    /// Fails while a node loads. Only afterwards does it know which copy it holds, which may be a member's.
    pub fn ensure_loaded(&self) -> Result<(), Obstacle<K>> {
        let loading: Vec<K> = self.nodes.iter().filter(|node| node.is_loading).map(|node| node.key).collect();
        if loading.is_empty() { Ok(()) } else { Err(Obstacle::Loading(loading)) }
    }

    fn loaded(&self) -> impl Iterator<Item = &Node<K>> {
        self.nodes.iter().filter(|node| !node.is_loading)
    }

    fn members(&self) -> impl Iterator<Item = &Node<K>> {
        let admits_all = self.planted.is(Mistake::PromotesOutsider);
        self.loaded().filter(move |node| admits_all || self.roster.copies.contains(&node.holding.copy))
    }

    /// Whether a node holds the copy that the record names as the master.
    fn is_records_master(&self, node: &Node<K>) -> bool {
        self.roster.copies.first() == Some(&node.holding.copy)
    }
}

impl Stopwatch {
    /// Runs while the shard could go on if it did not wait for absent nodes, and starts anew otherwise. `recovers` is
    /// `recover-after-power-cut`. Returns the next time at which a wait ends.
    pub fn observe<K: Copy + PartialEq>(&mut self, now: Ms, view: &View<K>, recovers: bool) -> Option<Ms> {
        let is_recovering = recovers && view.is_back_from_power_cut();
        let doubts_disks = view.rests_on_disks() || view.sick_witness().is_some();
        if !is_recovering && !view.has_restarted_master() && !doubts_disks {
            self.since = None;
            return None;
        }
        let since = *self.since.get_or_insert(now);
        if view.ensure_disks_checked(self.waited_ms(now)).is_err() {
            self.checked_until = now;
        }
        [since + view.roster.ack_timeout_ms, since + PATIENCE_MS].into_iter().find(|end| now < *end)
    }

    /// The time for which the stopwatch has run.
    pub fn waited_ms(self, now: Ms) -> Ms {
        self.since.map_or(0, |since| now.saturating_sub(since))
    }

    /// The part of that time in which a successor could have taken over.
    pub fn waited_for_successor_ms(self, now: Ms) -> Ms {
        self.waited_ms(now).min(now.saturating_sub(self.checked_until))
    }
}
