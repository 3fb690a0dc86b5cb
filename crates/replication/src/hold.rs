//! A replica that keeps its data rather than copy any node that answers at its master's address.
//!
//! It *holds back* against a stranger, and against a master that forgot: one that was restarted, and lacks writes that this replica
//! has. A supervisor then promotes the replica. The replica decides, since the data at stake are its own:
//!
//! | the master | who it is | what it holds | it is told |
//! |---|---|---|---|
//! | Redoubt | from its introduction | from its introduction, before PSYNC | `REPLCONF ahead`, and refuses writes (`guard.rs`) |
//! | Redis, Valkey | from the cluster's bus | from the offset and size of the snapshot that it offers | nothing |
//!
//! An id and an offset do not always show which node is behind. A master's history that is unknown here may also be a
//! later one, which this replica has missed. So it counts against the master only if the link was up until about the
//! restart. Two cases need no such evidence: the master holds a shorter part of this replica's own history, or it
//! started with nothing. If the unknown history is the longer one, the master may have been restarted twice, so the
//! replica must also have seen it down all the time.
//!
//! A cluster's master that was replaced has never followed its successor, and its last writes may rightly be missing there.
//! So it holds back only if the successor has started with nothing.
//!
//! Outside of a cluster nodes have no ids. There a stranger is a node with an unrelated history that already had its role while
//! the master still fed this replica. It is treated like a master that forgot, since Sentinels act on that hold.

use redoubt_wire::log::Level;

use super::introduction::Introduction;
use super::lineage::ReplId;
use super::link::{Queued, ReplicaLink, State, Step};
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
struct Liveness {
    /// When bytes last came from the master, including those of a handshake.
    read_ms: u64,
    /// Bytes that arrive from the master before this time may be old.
    is_stale_until_ms: u64,
    /// The approximate last time at which the master that fed the replica is known to have been running.
    alive_ms: u64,
}

impl Liveness {
    fn note_bytes(&mut self, now_ms: u64, is_stream: bool) {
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
    /// The node that has replaced this one as the master, until this one has followed it.
    successor: Option<String>,
    /// A redoubt-sentinel has contacted this node.
    has_sentinels: bool,
    /// When data last came from the followed master on an earlier link, at another address.
    heard_ms: Option<u64>,
    /// The offset of the incoming snapshot suggests that the master may have forgotten data. The snapshot's size will
    /// decide.
    doubts_snapshot: bool,
    liveness: Liveness,
    standing: Standing,
    hold: Option<Hold>,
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

    /// Records that the master which this node has just been given has taken its place, and so should have its data.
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

    /// Whether the master has introduced itself, which only Redoubt does.
    pub fn is_master_introduced(&self) -> bool {
        self.link().is_some_and(|link| link.introduction.is_some())
    }

    /// Whether the incoming snapshot may lack changes that this node holds, and that a client may know of. Valid from
    /// `StartLoad` until the load begins.
    pub fn gives_up_history(&self) -> bool {
        let Some(link) = self.link() else { return false };
        let introduced = link.introduction.iter().flat_map(Introduction::all_histories);
        let may_have_more = self.has_other_counts && !self.planted.is(Mistake::DropsOtherCounts);
        let is_within = self.feed.lineage.is_within(introduced.chain(link.offered()));
        may_have_more || !(is_within || self.has_unacknowledged_tail())
    }

    /// Whether [`Replication::refuses_snapshot`] must be called before the incoming snapshot is loaded.
    pub fn doubts_snapshot(&self) -> bool {
        self.custody.doubts_snapshot
    }

    /// Judges a doubted snapshot that has `offered` keys where this replica has `own`. Returns whether the replica
    /// holds back, and has closed the link. A master that has all its data may still have fewer keys, because some
    /// expired meanwhile.
    pub fn refuses_snapshot(&mut self, now_ms: u64, offered: u64, own: u64) -> bool {
        if !std::mem::take(&mut self.custody.doubts_snapshot) || offered >= own - own / 10 {
            return false;
        }
        self.custody.hold = self.meet_forgetful_master(now_ms);
        if self.custody.hold.is_some() {
            self.with_link(|link| link.retry_later(now_ms));
        }
        self.custody.hold.is_some()
    }

    fn master_name(&self) -> Option<String> {
        let config = self.link()?.config();
        let address = || format!("{}:{}", config.host.escape_debug(), config.port).to_ascii_lowercase();
        Some(self.custody.node.clone().unwrap_or_else(address))
    }

    /// Records the master that we follow, once the link has come up.
    pub(super) fn note_followed(&mut self) {
        let run = self.link().and_then(|link| link.introduction.as_ref()?.run);
        self.custody.followed = self.master_name().map(|name| Followed { name, run });
        (self.custody.hold, self.custody.successor) = (None, None);
    }

    /// Remembers when the master was last heard from, before the link is replaced. In a cluster the new link may lead
    /// to the same master.
    pub(super) fn note_link_ends(&mut self) {
        self.custody.heard_ms = self.link().and_then(ReplicaLink::in_sync_until).or(self.custody.heard_ms);
    }

    /// Forgets the previous master and any hold after this node was given a role or a master, unless that only repeats
    /// the last assignment.
    pub(super) fn forget_other_master(&mut self) {
        if self.link().is_none() {
            self.custody.node = None;
            // Without a link the node was promoted, which counts as a decision about its role.
            self.feed.guard.note_decision();
        }
        if !self.follows_as_before() {
            (self.custody.followed, self.custody.heard_ms, self.custody.hold) = (None, None, None);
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
        if self.hold_due_ms().is_some_and(|until_ms| now_ms >= until_ms) {
            self.end_hold(now_ms, "nobody has promoted a replica in time (repl-hold-timeout)");
        }
    }

    /// Checks the master's latest reply. Returns whether this sync attempt ends, so that the replica keeps its data.
    pub(super) fn holds_back(&mut self, now_ms: u64) -> bool {
        let Some(link) = &mut self.link else { return false };
        self.custody.liveness.note_bytes(now_ms, matches!(link.state, State::Connected));
        let is_greeted = std::mem::take(&mut link.is_greeted);
        let is_offered = matches!(link.state, State::Announce { .. } | State::Transfer { .. })
            && !std::mem::replace(&mut link.offer_is_judged, true);
        if !is_greeted && !is_offered {
            return false;
        }
        self.custody.doubts_snapshot = false;
        let (introduction, offered) = (link.introduction.clone(), link.offered());
        let hold = match &introduction {
            Some(_) if !is_greeted => None,
            Some(introduction) => self.judge_introduction(now_ms, introduction),
            None if is_offered => self.judge_offer(now_ms, offered),
            // Keep holding back without asking for a snapshot: it would cost the master a fork, only to be refused
            // again.
            None => self.custody.hold.filter(|hold| *hold != Hold::Stranger || self.is_unidentified()),
        };
        self.custody.hold = hold;
        let (Some(hold), Some(link)) = (hold, &mut self.link) else { return false };
        link.outputs.retain(|queued| !matches!(queued, Queued::Psync));
        match (hold, introduction) {
            (Hold::MasterForgot { until_ms }, Some(_)) => {
                link.send(&[b"REPLCONF", b"ahead", until_ms.saturating_sub(now_ms).to_string().as_bytes()]);
                link.state = State::Handshake(Step::Ahead);
            }
            _ => link.retry_later(now_ms),
        }
        true
    }

    fn judge_introduction(&mut self, now_ms: u64, master: &Introduction) -> Option<Hold> {
        if self.custody.node.is_some() && master.node != self.custody.node {
            let other = master.node.as_deref().map(|node| format!("node {}", node.escape_debug()));
            return self.meet_stranger(&format!(
                "{} answers there",
                other.as_deref().unwrap_or("a node of no cluster")
            ));
        }
        if master.started.is_some_and(|started| started.empty) && self.custody.successor == self.master_name()
        {
            self.custody.followed = self.custody.successor.take().map(|name| Followed { name, run: None });
        }
        let lineage = &self.feed.lineage;
        let is_same_run =
            master.run.is_some() && self.followed().is_some_and(|followed| followed.run == master.run);
        let is_related = master.histories().any(|(replid, _)| lineage.knows(replid));
        let begun = self.custody.hold.filter(|hold| *hold != Hold::Stranger);
        let role_age_ms = master.started.map(|started| started.age_ms).or(master.confirmed_age_ms);
        let ran_beside =
            role_age_ms.is_some_and(|age_ms| now_ms.saturating_sub(age_ms) < self.custody.liveness.alive_ms);
        if ran_beside && !is_same_run && !is_related && self.custody.node.is_none() {
            let why = "another node, with an unrelated history, answers at its master's address";
            return begun
                .or_else(|| self.was_linked_until(now_ms).then(|| self.await_failover(now_ms, why))?);
        }
        let Some(started) = master.started else {
            self.end_hold(now_ms, "a person or a supervisor has confirmed it");
            return None;
        };
        if is_same_run || lineage.is_within(master.histories()) {
            return None;
        }
        let is_proved = started.empty || is_related;
        let is_recent = started.age_ms < self.feed.config.hold_timeout_ms;
        let may_be_later = master.former.is_some_and(|(_, end)| end >= lineage.changed_at());
        let saw_it_down = self.link().is_some_and(|link| link.retry.saw_master_down == Some(true));
        let saw_restart =
            self.was_linked_until(now_ms.saturating_sub(started.age_ms)) && (saw_it_down || !may_be_later);
        let has_forgotten = is_recent && (is_proved || saw_restart);
        begun.or_else(|| if has_forgotten { self.meet_forgetful_master(now_ms) } else { None })
    }

    /// Judges a master that does not introduce itself. Its offset only ever grows, unless it was restarted. Then it
    /// continues from its snapshot's offset, or from zero: Redis forgets its offset even when it loads all its data
    /// from an append-only file.
    fn judge_offer(&mut self, now_ms: u64, offered: Option<(ReplId, u64)>) -> Option<Hold> {
        if self.is_unidentified() {
            return self.meet_stranger("it has not answered on the cluster's bus yet");
        }
        let ((_, offset), changed_at) = (offered?, self.feed.lineage.changed_at());
        if offset >= changed_at || !self.was_linked_until(now_ms) {
            return None;
        }
        self.custody.doubts_snapshot = offset <= changed_at / 2;
        if self.custody.doubts_snapshot { None } else { self.meet_forgetful_master(now_ms) }
    }

    fn is_unidentified(&self) -> bool {
        self.custody.node.is_some() && !self.custody.standing.master_answered
    }

    /// Whether the link to the master was up until about `at_ms`.
    fn was_linked_until(&self, at_ms: u64) -> bool {
        let heard_ms = self.link().and_then(|link| link.fed_until).or(self.custody.heard_ms);
        heard_ms.is_some_and(|heard_ms| at_ms <= heard_ms + self.feed.config.hold_timeout_ms)
    }

    fn meet_stranger(&mut self, why: &str) -> Option<Hold> {
        if self.custody.hold != Some(Hold::Stranger) {
            let node = self.master_name()?;
            self.feed.log(Level::Warning, format!(
                "This replica keeps its data: it cannot find its master {node} at that master's address, since {why}. If the master is gone, the cluster promotes a replica. To follow another node: CLUSTER REPLICATE."
            ));
        }
        Some(Hold::Stranger)
    }

    fn meet_forgetful_master(&mut self, now_ms: u64) -> Option<Hold> {
        self.await_failover(now_ms, "its master was restarted, and lacks writes that this replica has")
    }

    /// Begins to hold back, with a timeout, if this replica could take over from its master.
    fn await_failover(&mut self, now_ms: u64, why: &str) -> Option<Hold> {
        let Standing { has_data, may_be_promoted, .. } = self.custody.standing;
        let timeout_ms = self.feed.config.hold_timeout_ms;
        let is_successor = has_data && may_be_promoted && self.is_supervised();
        // An in-sync set has its own rules for holding back, which never time out.
        if !is_successor || timeout_ms == 0 || self.feed.insync.is_on() || !self.follows_as_before() {
            return None;
        }
        let verb = if self.custody.node.is_some() { "CLUSTER REPLICATE" } else { "REPLICAOF" };
        self.feed.log(Level::Warning, format!(
            "This replica keeps its data: {why}. It waits for a failover, for {} s at most (repl-hold-timeout). To copy that master all the same, name it again with {verb}.",
            timeout_ms / 1000
        ));
        Some(Hold::MasterForgot { until_ms: now_ms + timeout_ms })
    }
}

impl ReplicaLink {
    /// The history and offset of the snapshot that the master has granted, if it named them.
    fn offered(&self) -> Option<(ReplId, u64)> {
        match self.state {
            State::Announce { lineage }
            | State::Transfer { lineage, .. }
            | State::Loading { lineage, .. } => lineage,
            _ => None,
        }
    }
}
