//! The rule of the last copy, without an in-sync set: **no node gives up its data for a master that forgot them, or for a
//! stranger, unless a person said so.**
//!
//! It is checked apart from what the nodes decide. When a master starts, each replica whose writes it really lacks gets a
//! *claim*, and no node with a claim may copy that master. Nor may a node that a Sentinel has sent to a master which started
//! empty. These are the limits of the rule (docs/last-copy.md), at which there is no claim or it ends:
//!
//! - The replica is a Redis, is empty, may not be promoted, has not heard from a Sentinel of ours, had lost its link before
//!   the master died, has lost its own files, or was restarted as a master.
//! - The replica cannot tell the loss from a later history, and has not begun to hold back.
//! - `repl-hold-timeout` has passed, or Sentinels have waited for the replica before they confirmed the master.
//! - A person has declared a restore, or Sentinels have promoted that master, or another before the replica held back.

use redoubt_replication::hold::Hold;
use redoubt_simnode::Data;

use super::checks::Rule;
use super::files::Folder;
use super::node::Life;
use super::plan::Kind;
use super::time::{MS, Us};
use super::world::World;

/// A replica's evidence that its master has lost data.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// The master to which the node's link was up until that master died, unless the node has synchronised since.
    lost_master: Option<usize>,
    claim: Option<Claim>,
    /// The master that a Sentinel has given this process, until the node has synchronised.
    sent_to: Option<usize>,
    is_linked: bool,
    holds_back: bool,
}

/// A replica's right to keep its data.
#[derive(Clone, Copy, Debug)]
struct Claim {
    /// The master that lacks the replica's writes.
    against: usize,
    /// The time at which that master was started.
    since: Us,
    /// The time from which on `repl-hold-timeout` may have ended the claim.
    until: Us,
    /// The replica's process has held back against that master.
    has_held: bool,
}

impl World {
    /// Whether a node's process runs and shows that it holds back.
    pub fn holds_back(&self, n: usize) -> bool {
        self.nodes[n].repl.hold().is_some() && self.servers[n].life != Life::Dead
    }

    pub(super) fn observe_link(&mut self, n: usize) {
        let (is_linked, holds_back) = (self.nodes[n].is_linked(), self.holds_back(n));
        let (of, witness) = (self.servers[n].of, &mut self.servers[n].witness);
        if is_linked && !witness.is_linked {
            *witness = Witness::default();
        }
        self.checks.holds += u64::from(holds_back && !witness.holds_back);
        (witness.is_linked, witness.holds_back) = (is_linked, holds_back);
        if let Some(claim) = &mut witness.claim {
            claim.has_held |= holds_back && of == Some(claim.against);
        }
    }

    /// Records which replicas are linked to a master that is about to die: they are witnesses of the data that it had.
    pub(super) fn note_witnesses(&mut self, n: usize) {
        for r in 0..self.nodes.len() {
            let flows = self.routes.connects(self.host_of_node(r), self.host_of_node(n))
                && [r, n].iter().all(|end| self.servers[*end].life == Life::Running);
            if self.servers[r].of == Some(n) && self.nodes[r].is_linked() && flows {
                self.servers[r].witness.lost_master = Some(n);
            }
        }
    }

    /// Gives a restarted master's replicas their claims to keep their data, unless an operator has chosen its data.
    pub(super) fn note_start(&mut self, n: usize, folder: Folder) {
        let (of, witness) = (self.servers[n].of, &mut self.servers[n].witness);
        (witness.is_linked, witness.sent_to) = (false, None);
        if of.is_none() || of != witness.lost_master || folder != Folder::Whole {
            *witness = Witness::default();
        }
        witness.claim.iter_mut().for_each(|claim| claim.has_held = false);
        if of.is_some() || folder == Folder::Restore || self.plan.insync.is_some() {
            return self.end_claims(n);
        }
        let data = self.nodes[n].holds();
        for (replica, server) in self.nodes.iter().zip(&mut self.servers) {
            let is_heir = server.witness.lost_master == Some(n)
                && replica.repl.has_sentinels()
                && !replica.config.is_redis()
                && replica.config.priority != 0;
            if is_heir && replica.holds().changes_beyond(&data) > 0 {
                let until = self.now + replica.config.feed.hold_timeout_ms * MS * 9 / 10;
                // A hold that has begun ends by its own timeout.
                let mut until = server.witness.claim.map_or(until, |claim| claim.until);
                if let Some(Hold::MasterForgot { until_ms }) = replica.repl.hold() {
                    until = until
                        .min(self.now + until_ms.saturating_sub(replica.clock_ms(self.now)) * MS * 9 / 10);
                }
                let has_held = server.witness.claim.is_some_and(|claim| claim.has_held);
                server.witness.claim = Some(Claim { against: n, since: self.now, until, has_held });
            }
        }
    }

    fn end_claims(&mut self, against: usize) {
        for server in &mut self.servers {
            server.witness.claim.take_if(|claim| claim.against == against);
        }
    }

    fn claim_against(&self, n: usize, master: usize) -> Option<Claim> {
        self.servers[n].witness.claim.filter(|claim| claim.against == master && self.now < claim.until)
    }

    /// Whether a Sentinel has sent a node that could take over to a master which has just started empty, and has these `data`.
    fn is_sent_to_empty_master(&self, n: usize, of: usize, data: &Data) -> bool {
        let (node, master) = (&self.nodes[n], &self.nodes[of]);
        let could_take_over =
            node.repl.has_sentinels() && !node.config.is_redis() && node.config.priority != 0;
        let is_recent =
            self.now < self.servers[of].started_at + node.config.feed.hold_timeout_ms * MS * 9 / 10;
        self.plan.insync.is_none()
            && self.servers[n].witness.sent_to == Some(of)
            && could_take_over
            && is_recent
            && master.is_master()
            && master.has_started_empty()
            && master.data.changes.begins_with(&data.changes)
    }

    /// Checks a replica that gives up the data that it `had` for those of its master.
    pub(super) fn check_last_copy(&mut self, n: usize, had: &Data, by: &Data) {
        let Some(of) = self.servers[n].of else { return };
        if self.is_sent_to_empty_master(n, of, by) && had.changes_beyond(by) > 0 {
            let text =
                format!("{} gives up its data for a new master that has started empty", self.node_name(n));
            self.violated(Rule::LastCopy, text);
        }
        let Some(claim) = self.claim_against(n, of) else { return };
        let lost = had.changes_beyond(by);
        if lost > 0 && (claim.has_held || self.nodes[of].shows_loss(&self.nodes[n], had, by)) {
            let text = format!(
                "{} gives up {lost} writes for {}, which forgot them",
                self.node_name(n),
                self.node_name(of)
            );
            self.violated(Rule::LastCopy, text);
        }
        self.servers[n].witness.claim = None;
    }

    /// Checks that a Sentinel of ours sends no node to a master against which it has seen that node hold back. A node of
    /// the last release would obey.
    pub(super) fn check_order_sent(&mut self, s: usize, n: usize, of: usize) {
        let knows_better = |claim: Claim| self.was_shown_hold(s, n, claim.since);
        if self.sentinels[s].kind == Kind::Redoubt && self.claim_against(n, of).is_some_and(knows_better) {
            let text =
                format!("{} sends {} to a master that forgot", self.sentinel_name(s), self.node_name(n));
            self.violated(Rule::LastCopy, text);
        }
    }

    /// Records that a Sentinel gives a node a master, or promotes it.
    pub(super) fn note_order(&mut self, n: usize, of: Option<usize>) {
        self.end_claims(n);
        let server = &mut self.servers[n];
        if server.of != of {
            (server.witness.lost_master, server.witness.sent_to) = (None, of);
            server.witness.claim.take_if(|claim| !claim.has_held);
        }
    }

    /// Records that a Sentinel confirms a master. That ends the replicas' claims only if they were given time to
    /// report.
    pub(super) fn check_confirmation(&mut self, n: usize) {
        let least = (3 * self.plan.timers.ping_period).min(self.plan.failover_timeout_ms) * MS * 9 / 10;
        let is_early =
            |claim: &Claim| self.now < claim.since + least && self.checks.clock_jumped_at < claim.since;
        let mut claims = self.servers.iter().filter_map(|server| server.witness.claim);
        if !claims.any(|claim| claim.against == n && is_early(&claim)) {
            self.end_claims(n);
        }
    }
}
