//! CLUSTER FAILOVER: a replica takes over from a master that works, without losing a write.
//!
//! 1. The replica tells its master that it wants to take over.
//! 2. The master holds writes back. When none is in progress any more, it sends its offset, which no longer advances.
//! 3. The replica applies the stream up to that offset, and then runs for election. Voters vote although the master is
//!    up, since the request is marked.
//! 4. The old master learns of the new epoch, becomes a replica, and redirects the held clients to the slots' new
//!    owner.
//!
//! If that takes too long, the replica gives up a moment before the master takes writes again.
//!
//! A master that shuts down or is sick can ask a replica to begin. It sends the message of step 1 in the opposite
//! direction, which Redis ignores.

use redoubt_history::Cause;

use super::id::NodeId;
use super::members::Key;
use super::message::{Body, Heartbeat};
use super::{Cluster, DRAINED_PRIORITY, Level, Ms, NEVER, Now, Output};

/// How long a master waits for its replica to take over in a manual failover.
const GIVE_MS: Ms = 5000;
/// The replica's timeout for a manual failover. It is shorter than the master's, so that its claim is written and
/// announced before the master accepts writes again. Only a disk or a network that stalls for the difference breaks
/// that.
pub(super) const TAKE_MS: Ms = 4500;
/// The maximum time for which clients are held if they are never released, in multiples of [`GIVE_MS`].
const HOLD: Ms = 2;
/// The interval at which a master resends its paused offset during a manual failover.
pub(super) const REPEAT_MS: Ms = 100;

/// A failover that an operator asked for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum HandOver {
    /// No manual failover is in progress.
    None,
    /// This node is the replica that takes over.
    Taking {
        until: Ms,
        /// The offset at which the master has paused its stream, or `None` until it has.
        master_offset: Option<u64>,
        /// Take over without asking the master.
        forced: bool,
    },
    /// This node is the master that hands over.
    Giving {
        until: Ms,
        to: NodeId,
        /// Writes are held back, and none is still in progress.
        held: bool,
    },
}

impl Cluster {
    /// Begins to take over from our master.
    pub(super) fn begin_take_over(&mut self, forced: bool) {
        self.end_hand_over();
        self.election = Default::default();
        let until = self.now.ms + TAKE_MS;
        self.hand_over = HandOver::Taking { until, master_offset: None, forced };
        self.wake_at(until);
        let cause = if forced { Cause::Forced } else { Cause::Switchover };
        (self.course.asked, self.course.caught_up_at) = (Some((cause, self.now.ms)), None);
        let what = if forced { "Forced failover" } else { "Manual failover" };
        self.log(Level::Notice, format!("{what} user request accepted."));
        self.ask_for_hand_over();
    }

    /// Asks our master to hold its writes back, if we wait for that.
    pub(super) fn ask_for_hand_over(&mut self) {
        if let HandOver::Taking { forced: false, master_offset: None, .. } = self.hand_over
            && let Some(master) = self.members[self.me].master()
            && let Some(conn) = self.members[master].reachable()
        {
            // Send a heartbeat first: the master ignores the request of a node that it does not yet know as its
            // replica.
            self.heartbeat(conn, Some(master), Heartbeat::Pong);
            self.send(conn, Body::HandOver);
        }
    }

    /// Asks a replica to take over, unless one is doing so. The first `attempt` goes to the best successor, later ones to the next.
    pub fn offer_mastership(&mut self, now: Now, attempt: usize) {
        self.look_at_clock(now);
        self.offer_to(self.fit_replicas_of(self.me).collect(), attempt);
        self.finish();
    }

    /// The replicas to which `master` could hand its role over.
    fn fit_replicas_of(&self, master: Key) -> impl Iterator<Item = Key> {
        let fit = self.members.replicas_of(master).filter(|(_, node)| node.is_up() && !node.no_failover);
        fit.filter(|(_, node)| node.insync.is_member || !self.has_set()).map(|(key, _)| key)
    }

    /// Like [`Cluster::offer_mastership`], among the given nodes.
    pub(super) fn offer_to(&mut self, mut nodes: Vec<Key>, attempt: usize) {
        nodes.retain(|key| self.members[*key].reachable().is_some());
        // Any replica catches up in a handover, so a sick or drained one comes last whatever its offset.
        let is_drained = |key: Key| self.members[key].priority >= DRAINED_PRIORITY;
        nodes.sort_unstable_by_key(|key| (self.is_sick(*key), is_drained(*key), self.merit(*key)));
        if self.hand_over == HandOver::None && self.members[self.me].is_master() && !nodes.is_empty() {
            self.tell(nodes[attempt % nodes.len()], Body::HandOver);
        }
    }

    /// Handles our master's request that we take over. If we are not in sync, we would only hold up its writes.
    pub(super) fn mastership_offered(&mut self, from: Key) {
        let is_ours = self.members[self.me].master() == Some(from);
        let is_fit = self.insync.marks.is_member || !self.has_set();
        // A sick master may have made its offer before it heard that we are sick too.
        let is_no_better = self.is_sick(from) && self.is_sick(self.me);
        let is_better = |key: Key| !self.is_sick(key) && self.members[key].offset > 0;
        if is_no_better && self.fit_replicas_of(from).any(is_better) {
            return;
        }
        if is_ours && is_fit && self.hand_over == HandOver::None && self.master_heard_at != NEVER {
            let (cause, why) =
                if self.is_sick(from) { (Cause::Sick, "is sick") } else { (Cause::Shutdown, "shuts down") };
            self.log(Level::Notice, format!("The master {why}, and asks this replica to take over."));
            self.begin_take_over(false);
            self.course.asked = Some((cause, self.now.ms));
        }
    }

    /// Whether we may run for election although our master is up.
    pub(super) fn may_take_over(&self) -> bool {
        match self.hand_over {
            HandOver::Taking { forced, master_offset, .. } => {
                // A master that has only loaded its data is at offset 0, like a replica that has nothing yet.
                let is_synced = self.master_heard_at != NEVER;
                forced || is_synced && master_offset.is_some_and(|offset| self.offset >= offset)
            }
            _ => false,
        }
    }

    /// Whether the takeover's deadline has passed, even if its timer has not fired yet: the master may accept writes
    /// again.
    pub(super) fn is_late_to_take_over(&self) -> bool {
        matches!(self.hand_over, HandOver::Taking { until, .. } if until <= self.now.ms)
    }

    /// Whether a manual failover is waiting for replication to reach an offset. The driver then reports each new offset
    /// at once.
    pub fn awaits_offset(&self) -> bool {
        matches!(self.hand_over, HandOver::Taking { forced: false, .. })
    }

    /// Whether writes are paused, so that our offset does not advance.
    pub(super) fn is_paused(&self) -> bool {
        matches!(self.hand_over, HandOver::Giving { held: true, .. })
    }

    /// Handles the request of one of our replicas to take over.
    pub(super) fn hand_over_wanted(&mut self, from: Key) {
        if self.members[from].master() != Some(self.me) || self.members[self.me].is_replica() {
            return;
        }
        if self.admits_successor_first(from) {
            return;
        }
        // A handover in progress is replaced, not ended: ending it would release the writes.
        let until = self.now.ms + GIVE_MS;
        self.hand_over = HandOver::Giving { until, to: self.members[from].id, held: false };
        self.wake_at(until);
        self.log(Level::Notice, format!("Manual failover requested by replica {}.", self.name(from)));
        self.out.push_back(Output::HoldWrites { for_ms: HOLD * GIVE_MS });
    }

    pub(super) fn writes_held(&mut self, offset: u64) {
        if let HandOver::Giving { held, .. } = &mut self.hand_over {
            *held = true;
            self.offset = offset;
            self.tell_successor();
            // All nodes note the pause, so that CLUSTER SLOTS keeps listing us once the successor has our slots.
            self.members[self.me].paused_at = Some(self.now.ms);
            self.announce();
        }
    }

    /// Whether the node has just handed its slots over to a replica, and its process still runs. It then has the data,
    /// although it reports offset 0 until its successor has accepted it, and its new role may not be known here yet.
    pub(super) fn has_just_handed_over(&self, key: Key) -> bool {
        let node = &self.members[key];
        let Some(at) = node.paused_at.filter(|_| node.slot_count == 0) else { return false };
        let still_runs = key == self.me || node.link.is_some_and(|link| link.up && link.since <= at);
        still_runs && self.now.ms < at + self.config.node_timeout_ms
    }

    fn tell_successor(&mut self) {
        let HandOver::Giving { to, held: true, .. } = self.hand_over else { return };
        if let Some(to) = self.members.find(&to)
            && let Some(conn) = self.members[to].reachable()
        {
            self.heartbeat(conn, Some(to), Heartbeat::Ping);
        }
    }

    /// Handles the offset at which a master has paused its stream.
    pub(super) fn master_paused(&mut self, from: Key, offset: u64) {
        self.members[from].paused_at = Some(self.now.ms);
        if let HandOver::Taking { master_offset: known @ None, .. } = &mut self.hand_over
            && self.members[self.me].master() == Some(from)
        {
            *known = Some(offset);
            let text = format!("Received replication offset for paused master manual failover: {offset}");
            self.log(Level::Notice, text);
        }
    }

    /// Checks whether the replica has reached its master's paused offset, and logs that once.
    pub(super) fn advance_hand_over(&mut self) {
        if let HandOver::Taking { until, forced: false, master_offset: Some(_) } = self.hand_over
            && self.may_take_over()
        {
            // The master's paused offset is reached, so continue as in a forced failover.
            self.hand_over = HandOver::Taking { until, forced: true, master_offset: None };
            self.course.caught_up_at = Some(self.now.ms);
            let text = "All master replication stream processed, manual failover can start.";
            self.log(Level::Notice, text.into());
        }
    }

    /// Resends the master's paused offset, and aborts a manual failover that takes too long.
    pub(super) fn time_hand_over(&mut self) {
        let (HandOver::Taking { until, .. } | HandOver::Giving { until, .. }) = self.hand_over else {
            return;
        };
        if until <= self.now.ms {
            self.log(Level::Warning, "Manual failover timed out.".into());
            return self.end_hand_over();
        }
        self.wake_at(until);
        if self.is_paused() {
            self.tell_successor();
            self.wake_at(self.now.ms + REPEAT_MS);
        }
    }

    /// Ends the manual failover, whatever its outcome.
    pub(super) fn end_hand_over(&mut self) {
        if let HandOver::Giving { .. } = self.hand_over {
            // Release writes only after the new slot map is published: clients must not write to this node if the slots
            // have moved.
            self.map.release_writes = true;
        }
        // A change of the in-sync record may have waited for this.
        self.insync.dirty |= std::mem::replace(&mut self.hand_over, HandOver::None) != HandOver::None;
    }
}
