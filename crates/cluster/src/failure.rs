//! Failure detection: suspicions of single nodes (PFAIL), and the verdict of a majority (FAIL).
//!
//! A node suspects another (PFAIL) when it has waited a node timeout for an answer, and received nothing else
//! meanwhile. The wait begins with the first unanswered PING, or when the connection closes, which happens at once if
//! only the process died. A suspicion is sent at once to the nodes that can act on it. When a majority of the masters
//! with slots suspects a node, the first node to see that broadcasts that it has failed (FAIL). A suspicion counts for
//! twice the node timeout after it was last reported, so masters that suspected a node at different times never add up
//! to a majority.
//!
//! With sparse pings (`watch`) few masters notice a failure soon, so a majority of the seats of the node's shard gives that
//! verdict too. A seat that begins to suspect a node pings the other seats, and counts what they report from then on.

use std::collections::BTreeSet;

use super::id::NodeId;
use super::insync::Mode;
use super::members::{Health, Key};
use super::message::{Body, Heartbeat};
use super::{Cluster, Level, Ms, refused};

/// The number of masters that are notified of a suspicion at once, besides the suspected node's replicas. The others
/// learn of it from the next heartbeats.
const FIRST_TOLD: usize = 16;
/// Failure reports, and the FAIL state of a master that was not replaced, expire after this many node timeouts.
const REPORT_VALIDITY: Ms = 2;

impl Cluster {
    /// Marks a node as suspected (PFAIL) if it has been silent for too long.
    pub(super) fn judge_silence(&mut self, key: Key) {
        let Some(node) = self.members.get(key) else { return };
        let Some(asked_at) = node.asked_at.filter(|_| node.is_up() && !node.handshake) else { return };
        let timeout = self.config.node_timeout_ms;
        let end = node.heard_at.max(asked_at) + timeout;
        if end > self.now.ms {
            return self.wake_at(end);
        }
        self.suspect(key);
    }

    /// Marks a node that was up as suspected (PFAIL).
    pub(super) fn suspect(&mut self, key: Key) {
        self.log(Level::Debug, format!("*** NODE {} possibly failing", self.name(key)));
        let now = self.now.ms;
        let node = &mut self.members[key];
        node.health = Health::Suspected;
        node.ailing_since = now;
        self.health_changed();
        self.suspicions.push(key);
        self.suspects.insert(key);
        self.weigh_reports(key);
    }

    /// Notifies other nodes of new suspicions (PFAIL). Those that arose at the same moment are sent together.
    pub(super) fn tell_suspicions(&mut self) {
        if self.suspicions.is_empty() {
            return;
        }
        let suspected = std::mem::take(&mut self.suspicions);
        self.ask_other_seats(&suspected);
        let mut told = Vec::new();
        if self.members[self.me].is_voter() {
            for &key in suspected.iter().filter(|key| self.members.get(**key).is_some_and(|n| !n.is_up())) {
                // Every node starts with the master whose id follows the silent node's, so that the reports reach the
                // same masters.
                let id = self.members[key].id;
                let mut masters: Vec<_> = self.members.voters().filter(|(_, n)| n.is_up()).collect();
                masters.sort_unstable_by_key(|(_, n)| (n.id < id, n.id));
                told.extend(masters.into_iter().map(|(key, _)| key).take(FIRST_TOLD));
                told.extend(self.members.replicas_of(key).map(|(key, _)| key));
            }
        }
        told.sort_unstable();
        told.dedup();
        let me = self.me;
        for key in told.into_iter().filter(|key| *key != me) {
            if let Some(conn) = self.members[key].reachable() {
                self.heartbeat(conn, Some(key), Heartbeat::Pong);
            }
        }
        let master = self.members[self.me].master();
        if master.is_some_and(|master| suspected.contains(&master)) {
            self.hail_siblings();
        }
    }

    /// Pings the seats that judge the `suspected` nodes with us. The PING and its answer both name all suspected nodes.
    fn ask_other_seats(&mut self, suspected: &[Key]) {
        let undecided = suspected.iter().filter(|key| self.members[**key].health == Health::Suspected);
        let records = undecided.filter_map(|key| self.record_to_judge_by(*key));
        let seats = BTreeSet::from_iter(records.flat_map(|record| self.seats_of(record)));
        seats.into_iter().for_each(|seat| self.ping(seat, Heartbeat::Ping));
    }

    /// Records one node's report on the health of another.
    pub(super) fn report(&mut self, from: Key, about: Key, ailing: bool) {
        if about == self.me || !(self.members[from].is_voter() || self.watch.is_allowed) {
            return;
        }
        let now = self.now.ms;
        let reports = &mut self.members[about].reports;
        let known = reports.iter().position(|(key, _)| *key == from);
        match (ailing, known) {
            (true, Some(at)) => reports[at].1 = now,
            (true, None) => reports.push((from, now)),
            (false, Some(at)) => drop(reports.swap_remove(at)),
            (false, None) => return,
        }
        if ailing != known.is_some() {
            let what = if ailing { "as not reachable" } else { "is back online" };
            let (from, about) = (self.name(from), self.name(about));
            self.log(Level::Verbose, format!("Node {from} reported node {about} {what}."));
        }
        self.weigh_reports(about);
    }

    /// The number of masters that suspect a node, not counting us.
    pub(super) fn count_reports(&self, about: Key) -> usize {
        let oldest = self.oldest_valid_report();
        let valid = |(from, at): &&(Key, Ms)| *at >= oldest && self.members[*from].is_voter();
        self.members[about].reports.iter().filter(valid).count()
    }

    fn oldest_valid_report(&self) -> Ms {
        self.now.ms.saturating_sub(REPORT_VALIDITY * self.config.node_timeout_ms)
    }

    /// Whether most seats of a node's shard suspect it, we among them. Seats seldom hear from each other, so a report from
    /// before our own suspicion may have ended long ago.
    fn most_seats_suspect(&self, key: Key) -> bool {
        let (Some(record), node) = (self.record_to_judge_by(key), &self.members[key]) else { return false };
        let oldest = node.ailing_since.max(self.oldest_valid_report());
        let agrees = |seat: &Key| {
            *seat == self.me || node.reports.iter().any(|(from, at)| from == seat && *at >= oldest)
        };
        2 * self.seats_of(record).filter(agrees).count() > record.seats.len()
    }

    /// Declares a node failed if we suspect it, and so does a majority of the masters or of its shard's seats.
    fn weigh_reports(&mut self, key: Key) {
        if self.members[key].health != Health::Suspected {
            return;
        }
        let suspicions = self.count_reports(key) + usize::from(self.members[self.me].is_voter());
        if suspicions >= self.quorum() || self.most_seats_suspect(key) {
            self.log(Level::Notice, format!("Marking node {} as failing (quorum reached).", self.name(key)));
            self.fail(key);
            let id = self.members[key].id;
            self.broadcast(self.header(), Body::Fail(id));
        }
    }

    fn fail(&mut self, key: Key) {
        let now = self.now.ms;
        let node = &mut self.members[key];
        if node.is_up() {
            node.ailing_since = now;
        }
        node.health = Health::Failed;
        node.failed_at = now;
        self.health_changed();
    }

    /// Notes a change in a node's health. Health is determined anew at startup, so this triggers no write of
    /// `nodes.conf`, behind which a vote would have to wait.
    fn health_changed(&mut self) {
        self.state.dirty = true;
    }

    /// Repeats a FAIL for a node that has missed it. With sparse pings that node would not collect enough reports.
    /// The failed node's replicas are not told, since they would take over although our verdict may be old.
    pub(super) fn repeat_verdict(&mut self, to: Key, about: Key) {
        if self.watch.is_allowed
            && self.members[about].has_failed()
            && self.members[to].master() != Some(about)
        {
            self.tell(to, Body::Fail(self.members[about].id));
        }
    }

    pub(super) fn told_of_failure(&mut self, from: Key, node: &NodeId) {
        let Some(about) = self.members.find(node) else { return };
        // A master that has missed its replacement may take itself for the majority, and would bring its successor down.
        let (sender, node) = (&self.members[from], &self.members[about]);
        let is_predecessor = node.insync.mode == Mode::On
            && [sender, node].iter().all(|one| one.is_master() && one.shard == node.shard)
            && sender.config_epoch < node.config_epoch;
        if about != self.me && !node.has_failed() && !is_predecessor {
            let text = format!("FAIL message received from {} about {}", self.name(from), self.name(about));
            self.log(Level::Notice, text);
            self.fail(about);
        }
    }

    /// Handles a node's answer to a PING.
    pub(super) fn answered(&mut self, key: Key) {
        self.plan_ping(key);
        self.note_host(key, false);
        let now = self.now.ms;
        let node = &mut self.members[key];
        (node.pong_at, node.answered_at) = (Some(now), Some(now));
        node.asked_at = None;
        match node.health {
            Health::Up => {
                node.has_refused = false;
                return;
            }
            Health::Suspected => {}
            Health::Failed => {
                // A master stays failed while a replica may be about to take over its slots: the voters need to see it
                // as failed.
                let longest = if node.has_refused { refused::FAILED_FOR_MS } else { Ms::MAX };
                let failed_for = (REPORT_VALIDITY * self.config.node_timeout_ms).min(longest);
                let why = if node.is_replica() {
                    "replica is reachable again"
                } else if node.slot_count == 0 {
                    "master without slots is reachable again"
                } else if node.insync.mode == Mode::On {
                    "master with an in-sync set is reachable again"
                } else if now >= node.failed_at + failed_for || self.members.replicas_of(key).next().is_none()
                {
                    "is reachable again and nobody is serving its slots after some time"
                } else {
                    return;
                };
                let text = format!("Clear FAIL state for node {}: {why}.", self.name(key));
                self.log(Level::Notice, text);
            }
        }
        let node = &mut self.members[key];
        (node.health, node.has_refused) = (Health::Up, false);
        self.heard_news_of(key);
    }
}
