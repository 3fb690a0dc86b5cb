//! How a model replica synchronises or holds back, and the rule of the last copy.
//!
//! A supervised replica whose master was restarted without its writes keeps its data, and tells the master, which then
//! refuses writes. It gives in when it is told to follow, when the master is confirmed, or after `repl-hold-timeout`.
//!
//! The rule: **no node gives up its data for a master that forgot them, or for a stranger, unless a person said so.** It is
//! checked apart from what the nodes decide. When a master starts, each replica whose writes it really lacks gets a *claim*,
//! and no node with a claim may copy that master. These are the limits of the rule, at which there is no claim or it ends:
//!
//! - The replica is a Redis, is empty, may not be promoted, has not heard from a Sentinel of ours, had lost its link before
//!   the master died, has lost its own files, or was restarted as a master.
//! - `repl-hold-timeout` has passed, or Sentinels have waited for the replica before they confirmed the master.
//! - A person has declared a restore, or Sentinels have promoted that master or another.
//! - The order to follow comes from a redis-sentinel, or a Sentinel sent it before it saw the replica hold back.

use rand::RngExt;
use redoubt_insync::replace::{Bond, Master, Overlap, Own, Tenure, Verdict, decide};

use super::checks::Rule;
use super::node::Life;
use super::plan::{Flaw, Kind};
use super::replication::RETRY;
use super::time::{MS, Us};
use super::world::{Event, World};

/// A replica's right to keep its data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    /// The master that lacks the replica's writes.
    against: usize,
    /// The time at which the master `against` was started.
    since: Us,
}

impl World {
    /// Schedules a replica's next request for its master's stream.
    pub(super) fn ask_later(&mut self, n: usize, at: Us) {
        let link = &mut self.nodes[n].link;
        (link.asks_at, link.ready_at, link.stale) = (at, Us::MAX, true);
        if self.stores.is_empty() {
            self.queue.push(at, Event::Replicate(n));
        }
    }

    /// Takes the step of a node's replication that is due now, if any.
    pub(super) fn replicate(&mut self, n: usize) {
        let node = &self.nodes[n];
        if node.held_since.is_some_and(|since| self.now >= since.saturating_add(self.hold_timeout())) {
            self.trace(|w| format!("{} has held back for long enough", w.node_name(n)));
            self.nodes[n].claim = None;
            self.end_hold(n);
        }
        let node = &self.nodes[n];
        let Some(of) = node.of.filter(|_| node.link.flows) else { return };
        if node.link.asks_at == self.now {
            self.ask_for_stream(n, of);
        } else if node.link.ready_at == self.now {
            self.finish_sync(n, of);
        }
    }

    fn hold_timeout(&self) -> Us {
        self.plan.hold_timeout_ms.saturating_mul(MS)
    }

    /// Whether replica `n` is allowed to hold back against the master `of`.
    fn is_custodian(&self, n: usize, of: usize) -> bool {
        let node = &self.nodes[n];
        node.files.lost_master == Some(of)
            && node.files.is_supervised
            && !node.is_redis
            && node.priority != 0
            && self.offset(n) > 0
    }

    /// What replica `n` decides about its master `of`, whose backlog never runs out.
    fn verdict_on(&self, n: usize, of: usize) -> Verdict {
        let is_contained = self.histories.is_known_to_contain(self.place(of), self.place(n));
        let is_heir = self.is_custodian(n, of) && !self.plan.planted.is(Flaw::CopiesAnyMaster);
        let own = Own {
            bond: if is_heir { Bond::Heir } else { Bond::Loose },
            ..Own::with(if is_contained { Overlap::Contained } else { Overlap::Unrelated })
        };
        let master = &self.nodes[of];
        let tenure = if master.of.is_none() && !master.is_confirmed {
            let was_seen = self.nodes[n].files.lost_master == Some(of);
            Tenure::Restarted { was_empty: self.offset(of) == 0, was_seen }
        } else {
            Tenure::Settled
        };
        decide(&own, &Master { tenure, has_stream: true, ..Master::default() })
    }

    fn ask_for_stream(&mut self, n: usize, of: usize) {
        self.nodes[n].link.asks_at = Us::MAX;
        let (node, master) = (&self.nodes[n], &self.nodes[of]);
        let is_loading = self.now < node.loading_until.max(master.loading_until);
        if is_loading || (master.of.is_some() && !self.link_up(of)) {
            return self.ask_again(n);
        }
        let verdict = self.verdict_on(n, of);
        let can_continue = verdict == Verdict::Continue;
        if matches!(verdict, Verdict::Refuse(_)) {
            self.hold_back(n, of);
            return self.ask_again(n);
        }
        self.nodes[n].held_since = None;
        if self.nodes[of].guarded && !can_continue {
            return self.ask_again(n);
        }
        let ready_at = self.now + self.sync_time();
        let link = &mut self.nodes[n].link;
        (link.ready_at, link.is_full_sync) = (ready_at, !can_continue);
        self.queue.push(ready_at, Event::Replicate(n));
    }

    fn ask_again(&mut self, n: usize) {
        let pause = self.rng.random_range(1..RETRY);
        self.ask_later(n, self.now + pause);
    }

    fn hold_back(&mut self, n: usize, of: usize) {
        if self.nodes[n].held_since.is_none() {
            self.trace(|w| format!("{} holds back against {}", w.node_name(n), w.node_name(of)));
            self.nodes[n].held_since = Some(self.now);
            self.checks.holds += 1;
        }
        let until = self.nodes[n].held_since.unwrap_or(self.now).saturating_add(self.hold_timeout());
        let master = &mut self.nodes[of];
        let is_news = !master.is_redis && master.told_until < Some(until);
        if is_news {
            (master.guarded, master.told_until) = (true, Some(until));
            self.queue.push(until, Event::GuardEnds(of));
            self.replication_changed();
        }
    }

    /// Lets a master take writes again once the time for which a replica told it to wait is over.
    pub(super) fn end_told_guard(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if node.told_until.take_if(|until| *until <= self.now).is_some() && !node.waits {
            self.lift_guard(n);
            self.replication_changed();
        }
    }

    /// Ends a replica's hold, because it gives in or changes its role.
    pub(super) fn end_hold(&mut self, n: usize) {
        self.nodes[n].held_since = None;
        self.nodes[n].files.lost_master = None;
    }

    /// Completes a synchronisation: the replica now has its master's data.
    fn finish_sync(&mut self, n: usize, of: usize) {
        let node = &self.nodes[n];
        let had = (node.files.history, node.link.held);
        if node.claim.is_some_and(|claim| claim.against == of)
            && !self.histories.contains(self.place(of), had)
        {
            let text = format!(
                "{} gives up {} bytes for {}, which forgot them",
                self.node_name(n),
                had.1,
                self.node_name(of)
            );
            self.violated(Rule::LastCopy, text);
        }
        self.end_hold(n);
        self.nodes[n].claim = None;
        let fails = std::mem::take(&mut self.nodes[n].fails_next_sync);
        let history = if fails { self.histories.begin(None) } else { self.nodes[of].files.history };
        let is_new = std::mem::replace(&mut self.nodes[n].files.history, history) != history;
        if is_new {
            self.resync_replicas(n);
        }
        if fails {
            self.trace(|w| format!("{} fails to load the snapshot, and is empty", w.node_name(n)));
            self.nodes[n].link.held = 0;
            self.ask_again(n);
        }
    }

    /// Records which replicas are linked to a master that is about to die: they are witnesses of the data that it had.
    pub(super) fn note_witnesses(&mut self, n: usize) {
        for r in 0..self.nodes.len() {
            if self.nodes[r].of == Some(n) && self.nodes[r].link.flows && self.link_up(r) {
                self.nodes[r].files.lost_master = Some(n);
            }
        }
    }

    /// Gives a restarted node's replicas their claims to keep their data, unless an operator has chosen the node's
    /// data.
    pub(super) fn note_claims(&mut self, n: usize) {
        if self.nodes[n].of.is_none() {
            self.nodes[n].claim = None;
        }
        if self.nodes[n].of.is_some() || self.nodes[n].is_restored || !self.stores.is_empty() {
            return self.end_claims(n);
        }
        for r in 0..self.nodes.len() {
            if self.is_custodian(r, n) && !self.histories.contains(self.place(n), self.place(r)) {
                self.nodes[r].claim = Some(Claim { against: n, since: self.now });
            }
        }
    }

    fn end_claims(&mut self, against: usize) {
        for node in &mut self.nodes {
            node.claim.take_if(|claim| claim.against == against);
        }
    }

    /// Records that Sentinel `s` gives a node a master, or promotes it. A promoted replica keeps its claim: it must not
    /// be demoted again.
    pub(super) fn note_order(&mut self, s: usize, n: usize, of: Option<usize>) {
        self.end_hold(n);
        self.end_claims(n);
        let Some(of) = of else { return };
        let knows_better = |claim: &Claim| {
            claim.against == of
                && self.sentinels[s].kind == Kind::Redoubt
                && self.was_shown_hold(s, n, claim.since)
                && self.now - claim.since < self.hold_timeout()
        };
        self.nodes[n].claim = self.nodes[n].claim.filter(knows_better);
    }

    /// Records that a Sentinel confirms a master. That ends the replicas' claims only if they were given time to
    /// report.
    pub(super) fn check_confirmation(&mut self, n: usize) {
        let least = (3 * self.plan.timers.ping_period).min(self.plan.failover_timeout_ms) * MS * 9 / 10;
        let is_early =
            |claim: &Claim| self.now < claim.since + least && self.checks.clock_jumped_at < claim.since;
        let mut claims = self.nodes.iter().filter_map(|node| node.claim);
        if !claims.any(|claim| claim.against == n && is_early(&claim)) {
            self.end_claims(n);
        }
    }

    /// Whether a node's process runs and shows that it holds back.
    pub fn holds_back(&self, n: usize) -> bool {
        self.nodes[n].held_since.is_some() && self.nodes[n].life != Life::Dead
    }
}
