//! A replica that keeps its data rather than copy any node that answers at its master's address.
//!
//! It *holds back* against a stranger, and against a master that forgot: one that was restarted, and lacks writes that this replica
//! has. A supervisor then promotes the replica. This file keeps the evidence about the master, and the hold itself. `meeting.rs`
//! has the decision taken.

use redoubt_insync::replace::{Bond, Tenure};
use redoubt_wire::log::Level;

use super::introduction::Introduction;
use super::lineage::ReplId;
use super::link::{ReplicaLink, State};
use super::mistakes::Mistake;
use super::role::Replication;

/// How long an answer on the cluster bus proves which node is at the master's address, in ms. It covers the longest
/// delay between two connection attempts.
const BUS_ANSWER_MS: u64 = 10_000;
/// The silence, in ms, after which bytes from the master may be old ones that waited on the way. Sentinels' hellos
/// reach a replica every two seconds.
const SILENCE_MS: u64 = 3_000;
/// The time, in ms, within which old bytes that waited on the way from the master are all read.
const DRAIN_MS: u64 = 5_000;
/// The tenure of a master without an introduction that has shown less than it had.
pub(super) const SEEN_RESTART: Tenure = Tenure::Restarted { was_empty: false, was_seen: true };

/// The reason why a replica holds back, keeping its data instead of copying its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Another node answers at the master's address. This hold has no timeout.
    Stranger,
    /// The master was restarted with less data than this replica has. Outside of a cluster it may also be a stranger.
    MasterForgot {
        /// The time at which the replica stops holding back.
        until_ms: u64,
    },
}

impl Hold {
    /// The value of `master_sync_held` in INFO.
    pub fn as_str(self) -> &'static str {
        match self {
            Hold::Stranger => "stranger",
            Hold::MasterForgot { .. } => "master-forgot",
        }
    }
}

/// The facts from the rest of the node that the decision to hold back needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The replica has keys or functions.
    pub has_data: bool,
    /// The replica's directives and its cluster allow it to become the master.
    pub may_be_promoted: bool,
    /// In a cluster: the master has answered on the bus since [`Replication::bus_answer_wanted_since`].
    pub master_answered: bool,
}

/// The master whose data a replica holds. A replica only ever holds back against that master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Followed {
    /// The master's node id, or outside of a cluster its address.
    pub name: String,
    /// The id of the master's run that fed the replica, if the master gave one.
    pub run: Option<ReplId>,
}

/// How long the master is known to have run. The time of its last bytes does not tell: a replica that was stopped reads old ones.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// When bytes last came from the master, including those of a handshake.
    read_ms: u64,
    /// Bytes that arrive from the master before this time may be old.
    is_stale_until_ms: u64,
    /// The approximate last time at which the master that fed the replica is known to have been running.
    alive_ms: u64,
}

impl Liveness {
    pub(super) fn note_bytes(&mut self, now_ms: u64, is_stream: bool) {
        let before_ms = std::mem::replace(&mut self.read_ms, now_ms);
        if !is_stream {
            self.is_stale_until_ms = 0;
            return;
        }
        let was_silent = now_ms > before_ms + SILENCE_MS;
        if before_ms >= self.is_stale_until_ms {
            self.alive_ms = if was_silent { before_ms } else { now_ms };
        }
        if was_silent {
            self.is_stale_until_ms = now_ms + DRAIN_MS;
        }
    }
}

/// A replica's knowledge of its master and its supervisors.
#[derive(Debug, Default)]
pub(super) struct Custody {
    /// In a cluster, the id of the master.
    node: Option<String>,
    followed: Option<Followed>,
    /// The node that has replaced this one or its master, until this one has followed it.
    successor: Option<String>,
    /// A redoubt-sentinel has contacted this node.
    has_sentinels: bool,
    /// When data last came from the followed master on an earlier link, at another address.
    heard_ms: Option<u64>,
    pub(super) liveness: Liveness,
    standing: Standing,
    pub(super) hold: Option<Hold>,
    /// The end of a hold that a change of role has interrupted. Until then `followed` stays, since an order that is older
    /// than the hold may lead this node back to the master that forgot.
    remembers_until_ms: Option<u64>,
    /// The offset of this node's last change when that hold was interrupted. The master cannot have had any later one.
    changed_at_hold: u64,
}

impl Replication {
    /// Records that a redoubt-sentinel watches this node.
    pub fn note_sentinel(&mut self) {
        self.custody.has_sentinels = true;
    }

    /// Whether a redoubt-sentinel has watched this node, in this run or an earlier one.
    pub fn has_sentinels(&self) -> bool {
        self.custody.has_sentinels
    }

    /// Whether a supervisor would promote this replica: the cluster, or Sentinels.
    pub fn is_supervised(&self) -> bool {
        self.custody.has_sentinels || self.custody.node.is_some()
    }

    /// Sets the master's node id, as the cluster names it.
    pub fn set_master_node(&mut self, node: String) {
        self.custody.node = Some(node);
        self.forget_other_master();
    }

    /// The id of the master, in a cluster.
    pub fn master_node(&self) -> Option<&str> {
        self.custody.node.as_deref()
    }

    /// The master whose data this replica holds.
    pub fn followed(&self) -> Option<&Followed> {
        self.custody.followed.as_ref()
    }

    /// Records that this node followed `master` before its restart.
    pub fn recall_followed(&mut self, master: Followed) {
        self.custody.followed = Some(master);
    }

    /// Records that the master which this node has just been given has taken its place or its master's, and so should have
    /// its data.
    pub fn note_replaced(&mut self) {
        self.custody.successor = self.master_name();
    }

    /// The reason why this replica holds back from copying its master, if it does.
    pub fn hold(&self) -> Option<Hold> {
        self.custody.hold
    }

    /// Whether the master's next bytes may require a decision to hold back. If so, call [`Replication::set_standing`]
    /// first.
    pub fn wants_standing(&self) -> bool {
        self.link().is_some_and(|link| matches!(link.state, State::Handshake(_) | State::Announce { .. }))
    }

    /// The earliest time at which an answer on the bus still proves which node is at the master's address.
    pub fn bus_answer_wanted_since(&self, now_ms: u64) -> u64 {
        let lost_ms = self.link().and_then(|link| link.down_since);
        now_ms.saturating_sub(BUS_ANSWER_MS).max(lost_ms.unwrap_or(0))
    }

    /// Sets the facts on which the next decision to hold back rests.
    pub fn set_standing(&mut self, standing: Standing) {
        self.custody.standing = standing;
    }

    /// Stops holding back against a master that lost data, for the given `reason`: the replica then copies it.
    pub fn end_hold(&mut self, now_ms: u64, reason: &str) -> bool {
        if self.custody.hold.take_if(|hold| *hold != Hold::Stranger).is_none() {
            return false;
        }
        (self.custody.followed, self.custody.successor) = (None, None);
        self.feed.log(
            Level::Warning,
            format!("This replica no longer refuses to resynchronise, and copies its master: {reason}"),
        );
        self.hurry(now_ms);
        true
    }

    /// REPLICAOF for the master that this replica follows already. A person ends a hold that way. A Sentinel's order does
    /// not, since it may have been on its way since before the master forgot. Returns whether a hold has ended.
    pub fn follow_again(&mut self, now_ms: u64, client: &str, is_sentinel: bool) -> bool {
        let may_be_stale = is_sentinel && !self.planted.is(Mistake::ObeysStaleOrder);
        if !may_be_stale && self.end_hold(now_ms, &format!("user request from '{client}'")) {
            return true;
        }
        if self.feed.insync.is_on() {
            // The master has just received its in-sync set, and its replies wait for this replica.
            self.hurry(now_ms);
        }
        false
    }

    fn master_name(&self) -> Option<String> {
        let config = self.link()?.config();
        let address = || format!("{}:{}", config.host.escape_debug(), config.port).to_ascii_lowercase();
        Some(self.custody.node.clone().unwrap_or_else(address))
    }

    /// Records the master that we follow, once the link has come up.
    pub(super) fn note_followed(&mut self) {
        let run = self.introduction().and_then(|master| master.run);
        self.custody.followed = self.master_name().map(|name| Followed { name, run });
        (self.custody.hold, self.custody.successor, self.custody.remembers_until_ms) = (None, None, None);
    }

    /// Remembers when the master was last heard from, before the link is replaced. In a cluster the new link may lead
    /// to the same master.
    pub(super) fn note_link_ends(&mut self) {
        self.custody.heard_ms = self.link().and_then(ReplicaLink::in_sync_until).or(self.custody.heard_ms);
    }

    /// Forgets the previous master and any hold after this node was given a role or a master, unless that only repeats
    /// the last assignment.
    pub(super) fn forget_other_master(&mut self) {
        // A cluster names a master only with a newer epoch.
        let may_return = self.custody.node.is_none() && !self.planted.is(Mistake::ObeysStaleOrder);
        if self.link().is_none() {
            self.custody.node = None;
            // Without a link the node was promoted, which counts as a decision about its role.
            self.feed.guard.note_decision();
        }
        if self.follows_as_before() {
            return;
        }
        if may_return && let Some(until_ms) = self.hold_due_ms() {
            self.custody.remembers_until_ms = Some(until_ms);
            self.custody.changed_at_hold = self.feed.lineage.changed_at();
        }
        self.custody.hold = None;
        if self.custody.remembers_until_ms.is_none() {
            (self.custody.followed, self.custody.heard_ms) = (None, None);
        }
    }

    fn follows_as_before(&self) -> bool {
        self.followed().is_some_and(|followed| Some(&followed.name) == self.master_name().as_ref())
    }

    pub(super) fn hold_due_ms(&self) -> Option<u64> {
        match self.custody.hold? {
            Hold::MasterForgot { until_ms } => Some(until_ms),
            Hold::Stranger => None,
        }
    }

    pub(super) fn expire_hold(&mut self, now_ms: u64) {
        let has_lapsed = self.custody.remembers_until_ms.take_if(|until_ms| now_ms >= *until_ms).is_some();
        if has_lapsed && !self.follows_as_before() {
            (self.custody.followed, self.custody.heard_ms) = (None, None);
        }
        if self.hold_due_ms().is_some_and(|until_ms| now_ms >= until_ms) {
            self.end_hold(now_ms, "nobody has promoted a replica in time (repl-hold-timeout)");
        }
    }

    /// This replica's part in an election that would replace its master.
    pub(super) fn bond(&self) -> Bond {
        let Standing { has_data, may_be_promoted, .. } = self.custody.standing;
        let could_take_over = has_data && may_be_promoted && self.is_supervised();
        if self.awaits_failover() {
            Bond::HoldsBack
        } else if !could_take_over || self.feed.config.hold_timeout_ms == 0 {
            Bond::Loose
        } else if self.follows_as_before() && !self.planted.is(Mistake::CopiesForgetful) {
            Bond::Heir
        } else if self.custody.successor == self.master_name()
            && !self.planted.is(Mistake::CopiesEmptySuccessor)
        {
            Bond::Predecessor
        } else {
            Bond::Loose
        }
    }

    /// The tenure of a master that has introduced itself.
    pub(super) fn tenure_by_introduction(&self, now_ms: u64, master: &Introduction) -> Tenure {
        let (lineage, is_in_cluster) = (&self.feed.lineage, self.custody.node.is_some());
        if is_in_cluster && master.node != self.custody.node && !self.planted.is(Mistake::CopiesStranger) {
            return Tenure::Stranger;
        }
        if master.run.is_some() && self.followed().is_some_and(|followed| followed.run == master.run) {
            return Tenure::Settled;
        }
        // Outside of a cluster nodes have no ids, so only its age and its last two histories give another node away.
        let is_related = master.histories().take(2).any(|(replid, _)| lineage.knows(replid));
        let role_age_ms = master.started.map(|started| started.age_ms).or(master.confirmed_age_ms);
        let ran_beside =
            role_age_ms.is_some_and(|age_ms| now_ms.saturating_sub(age_ms) < self.custody.liveness.alive_ms);
        // A new master that has restarted empty is ours, although this node has followed another until now.
        let is_empty_successor =
            self.bond() == Bond::Predecessor && master.started.is_some_and(|started| started.empty);
        if ran_beside && !is_related && !is_in_cluster && !is_empty_successor {
            let is_recent = self.awaits_failover() || self.was_linked_until(now_ms);
            return if is_recent { Tenure::Intruder } else { Tenure::Settled };
        }
        let Some(started) = master.started else { return Tenure::Settled };
        if started.age_ms >= self.feed.config.hold_timeout_ms && !self.awaits_failover() {
            return Tenure::Settled;
        }
        // A master with the longer history may have been restarted twice, unless this replica saw it down all the time.
        let may_be_later = master.formers.last().is_some_and(|(_, end)| *end >= lineage.changed_at());
        let saw_it_down = self.link().is_some_and(|link| link.retry.saw_master_down == Some(true));
        let was_linked = self.was_linked_until(now_ms.saturating_sub(started.age_ms));
        Tenure::Restarted { was_empty: started.empty, was_seen: was_linked && (saw_it_down || !may_be_later) }
    }

    /// The tenure of a master without an introduction, by the snapshot that it offers. Its offset only ever grows, unless
    /// it was restarted. Then it continues from its snapshot's offset, or from zero: Redis forgets its offset even when it
    /// loads all its data from an append-only file. So a very low offset only raises a doubt, which the snapshot's size settles.
    pub(super) fn tenure_by_offer(&mut self, now_ms: u64) -> Tenure {
        if self.is_unidentified() {
            return Tenure::Stranger;
        }
        let (mut changed_at, was_linked) = (self.feed.lineage.changed_at(), self.was_linked_until(now_ms));
        if self.custody.remembers_until_ms.is_some() {
            changed_at = self.custody.changed_at_hold;
        }
        let Some(link) = &mut self.link else { return Tenure::Settled };
        match link.offered() {
            Some((_, offset)) if was_linked && offset < changed_at => {
                link.doubts_snapshot = offset <= changed_at / 2;
                if link.doubts_snapshot { Tenure::Settled } else { SEEN_RESTART }
            }
            _ => Tenure::Settled,
        }
    }

    /// The tenure of a master without an introduction, before it offers anything. A hold goes on, since a snapshot would
    /// cost the master a fork, only to be refused again.
    pub(super) fn tenure_as_before(&self) -> Tenure {
        match self.custody.hold {
            Some(Hold::Stranger) if self.is_unidentified() => Tenure::Stranger,
            Some(Hold::MasterForgot { .. }) => SEEN_RESTART,
            _ => Tenure::Settled,
        }
    }

    fn awaits_failover(&self) -> bool {
        self.hold_due_ms().is_some()
    }

    fn is_unidentified(&self) -> bool {
        self.custody.node.is_some() && !self.custody.standing.master_answered
    }

    /// Whether the link to the master was up until about `at_ms`.
    fn was_linked_until(&self, at_ms: u64) -> bool {
        let heard_ms = self.link().and_then(|link| link.fed_until).or(self.custody.heard_ms);
        heard_ms.is_some_and(|heard_ms| at_ms <= heard_ms + self.feed.config.hold_timeout_ms)
    }

    /// Holds back against a node that is not the master, or that has not shown that it is.
    pub(super) fn hold_against_stranger(&mut self, introduction: Option<&Introduction>) {
        if self.custody.hold.replace(Hold::Stranger) == Some(Hold::Stranger) {
            return;
        }
        let why = match introduction.map(|stranger| &stranger.node) {
            Some(Some(other)) => format!("node {} answers there", other.escape_debug()),
            Some(None) => "a node of no cluster answers there".into(),
            None => "it has not answered on the cluster's bus yet".into(),
        };
        let node = self.master_name().unwrap_or_default();
        self.feed.log(Level::Warning, format!(
            "This replica keeps its data: it cannot find its master {node} at that master's address, since {why}. If the master is gone, the cluster promotes a replica. To follow another node: CLUSTER REPLICATE."
        ));
    }

    /// Begins to hold back, with a timeout, against a master that lacks this replica's writes.
    pub(super) fn hold_for_failover(&mut self, now_ms: u64, tenure: Tenure) {
        match self.bond() {
            Bond::HoldsBack => return,
            // A hold lasts only against the master that was followed.
            Bond::Predecessor => {
                self.custody.followed =
                    self.custody.successor.take().map(|name| Followed { name, run: None });
            }
            Bond::Heir | Bond::Loose => {}
        }
        let why = match tenure {
            Tenure::Intruder => "another node, with an unrelated history, answers at its master's address",
            _ => "its master was restarted, and lacks writes that this replica has",
        };
        let timeout_ms = self.feed.config.hold_timeout_ms;
        let verb = if self.custody.node.is_some() { "CLUSTER REPLICATE" } else { "REPLICAOF" };
        self.feed.log(Level::Warning, format!(
            "This replica keeps its data: {why}. It waits for a failover, for {} s at most (repl-hold-timeout). To copy that master all the same, name it again with {verb}.",
            timeout_ms / 1000
        ));
        self.custody.hold = Some(Hold::MasterForgot { until_ms: now_ms + timeout_ms });
    }
}
