//! Whether the cluster is ok, as far as this node can see: it serves clients only then.
//!
//! It is not if a slot has no working owner (unless `cluster-require-full-coverage no`), or if this node cannot reach a
//! majority of the masters. The second rule keeps the minority's side of a partition from taking writes that would be
//! lost. A master there times out from the last message that it received from the others, and they from the first PING
//! that it did not answer, which comes later: so it has stopped serving before they can have replaced it.
//!
//! A master that was out of the majority's reach, or has just started, waits a while before it serves again: it may
//! have been replaced, and be about to learn of it.
//!
//! A master whose replies wait for an in-sync set needs neither rule: once it is replaced, it can acknowledge nothing.

use redoubt_wire::slot_set::SlotSet;

use super::members::{Key, Node};
use super::mistakes::Mistake;
use super::{Cluster, Level, Ms, Now};

/// How long a master that has just started waits before it serves.
pub(super) const AFTER_START_MS: Ms = 2000;
/// How long a master that was cut off waits before it serves again: the node timeout, within these bounds.
const AFTER_RETURN_MS: std::ops::RangeInclusive<Ms> = 500..=5000;

#[derive(Debug)]
pub(super) struct State {
    /// Whether the cluster state is ok, so that clients are served.
    pub ok: bool,
    /// The cluster state must be evaluated again.
    pub dirty: bool,
    /// When to evaluate the cluster state again even if nothing happens.
    pub due: Ms,
    /// A dataset is being loaded. A promotion would cancel the load, and leave the shard empty.
    pub loading: bool,
    /// The node is shutting down. As a master it would exit at once, and might return without the shard's data.
    pub shuts_down: bool,
    pub started_at: Ms,
    /// This node has won an election since it started, so its role does not date from before the start.
    pub was_elected: bool,
    /// Whether a majority of the masters is unreachable.
    cut_off: bool,
    /// When we last regained contact with a majority of the masters.
    returned_at: Option<Ms>,
}

impl State {
    pub fn new(now: Ms) -> State {
        State {
            ok: false,
            dirty: true,
            due: Ms::MAX,
            loading: false,
            shuts_down: false,
            started_at: now,
            was_elected: false,
            cut_off: false,
            returned_at: None,
        }
    }

    /// Records that a member was heard from. That may end a time of being cut off in which nobody was suspected yet, so
    /// that no node's health changes.
    pub fn heard(&mut self) {
        self.dirty |= self.cut_off;
    }

    /// Records that this process was stalled for so long that it may have been replaced.
    pub fn doubt(&mut self, now: Ms) {
        self.returned_at = Some(now);
        self.dirty = true;
    }
}

impl Cluster {
    /// Whether this node serves clients.
    pub fn is_ok(&self) -> bool {
        self.state.ok
    }

    /// Sets whether the node is loading a dataset. While it is, it does not run for election.
    pub fn set_loading(&mut self, now: Now, loading: bool) {
        self.look_at_clock(now);
        self.state.loading = loading;
        self.note_own_data();
        self.finish();
    }

    /// Sets whether the node is shutting down. While it is, it does not run for election.
    pub fn set_shutting_down(&mut self, now: Now, shuts_down: bool) {
        self.look_at_clock(now);
        self.state.shuts_down = shuts_down;
        self.spread_automatic_records();
        self.finish();
    }

    /// Whether this node must not become a master, because it is shutting down.
    pub(super) fn is_leaving(&self) -> bool {
        self.state.shuts_down && !self.planted.is(Mistake::StandsInShutdown)
    }

    /// Records that the node has loaded its data, with keys in the slots `occupied`. A master's startup wait begins
    /// now. An occupied slot without an owner becomes ours. Returns [`Cluster::foreign_slots`].
    pub fn data_loaded(&mut self, now: Now, occupied: &SlotSet) -> SlotSet {
        self.look_at_clock(now);
        if self.members[self.me].is_replica() {
            return SlotSet::default();
        }
        self.state = State { shuts_down: self.state.shuts_down, ..State::new(now.ms) };
        // With an in-sync set, `nodes.conf` may be older than the data, and only the record says which slots are ours.
        let occupied = if self.has_set() { &SlotSet::default() } else { occupied };
        let mut unowned = SlotSet::default();
        for slot in occupied.without(&self.members[self.me].slots).iter() {
            match self.table.owner(slot) {
                _ if self.table.importing.contains_key(&slot) => {}
                None => {
                    unowned.insert(slot);
                    let text =
                        format!("I have keys for unassigned slot {slot}. Taking responsibility for it.");
                    self.log(Level::Notice, text);
                }
                Some(owner) if self.planted.is(Mistake::ImportStrayKeys) => {
                    _ = self.table.importing.insert(slot, owner)
                }
                Some(_) => {}
            }
        }
        self.assign(&unowned, Some(self.me));
        (self.state.dirty, self.map.dirty) = (true, true);
        self.finish();
        self.foreign_slots(occupied)
    }

    /// The subset of `slots` that another shard owns and that we do not import. Their keys come from a file that is
    /// older than a reshard, and their owner may have changed or deleted them since. A master sets them aside.
    pub fn foreign_slots(&self, slots: &SlotSet) -> SlotSet {
        self.table.foreign(&self.members, self.shard(), slots)
    }

    /// Whether we may have been replaced without knowing it: then our vote could be a second one of our shard, and a new
    /// epoch would take the slots back from our successor.
    pub(super) fn is_in_doubt(&self) -> bool {
        let rejoin_delay =
            self.config.node_timeout_ms.clamp(*AFTER_RETURN_MS.start(), *AFTER_RETURN_MS.end());
        let since = self.state.returned_at.map_or(0, |at| at + rejoin_delay);
        let has_just_started =
            !self.state.was_elected && self.now.ms < self.state.started_at + AFTER_START_MS;
        self.state.cut_off || self.now.ms < since || has_just_started
    }

    pub(super) fn judge_state(&mut self) {
        if !std::mem::take(&mut self.state.dirty) {
            return;
        }
        let now = self.now.ms;
        self.state.due = Ms::MAX;
        let timeout = self.config.node_timeout_ms;
        let size = self.members.voters().count();
        // For each master that is up, the time at which it will have been silent for too long; the latest first.
        let until =
            |(key, node): (Key, &Node)| if key == self.me { Ms::MAX } else { node.heard_at + timeout };
        let mut reach: Vec<Ms> = self.members.voters().filter(|(_, node)| node.is_up()).map(until).collect();
        reach.sort_unstable_by(|a, b| b.cmp(a));
        let lost_at = reach.get(self.quorum() - 1).copied().unwrap_or(0);
        let lost_at = self.watch.in_touch_at.map_or(lost_at, |at| lost_at.max(at + timeout));
        let cut_off = lost_at <= now;
        if !cut_off {
            self.state.due = lost_at;
        }
        if std::mem::replace(&mut self.state.cut_off, cut_off && size > 0) && !cut_off {
            self.state.returned_at = Some(now);
        }
        let covered: usize = self
            .members
            .iter()
            .filter(|(_, n)| !n.has_failed())
            .map(|(_, n)| usize::from(n.slot_count))
            .sum();
        let covered =
            !self.config.require_full_coverage || covered == usize::from(redoubt_wire::slots::SLOT_COUNT);
        let is_guarded = self.is_guarded_by_set();
        // A minority cannot tell whether all slots are served. Redis's files ask for that, and expect `fail`.
        let needs_majority = !is_guarded || (self.has_automatic_set() && self.config.require_full_coverage);
        let mut ok = covered && (!cut_off || !needs_majority && size > 0);
        if ok && self.members[self.me].is_master() && !is_guarded {
            let rejoin_delay = timeout.clamp(*AFTER_RETURN_MS.start(), *AFTER_RETURN_MS.end());
            let from = self.state.returned_at.map_or(0, |at| at + rejoin_delay);
            let is_confirmed = self.state.ok || self.state.was_elected;
            let from = if is_confirmed { from } else { from.max(self.state.started_at + AFTER_START_MS) };
            if now < from {
                ok = false;
                self.state.due = self.state.due.min(from);
            }
        }
        ok &= !self.is_silent() && !self.is_given_up();
        if let Some((_, until)) = self.dispute() {
            (ok, self.state.due) = (false, self.state.due.min(until));
        }
        self.wake_at(self.state.due);
        if ok != self.state.ok {
            let (level, word) = if ok { (Level::Notice, "ok") } else { (Level::Warning, "fail") };
            self.log(level, format!("Cluster state changed: {word}"));
            self.state.ok = ok;
            self.map.dirty = true;
        }
    }
}
