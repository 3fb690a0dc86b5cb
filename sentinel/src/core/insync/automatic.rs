//! The operator's commands that end an automatic set (rule 15). `leader/automatic.rs` has the plans.
//!
//! **SENTINEL FAILOVER** stays within the set if it can. If it finds no majority, or has to promote a node that cannot join, the set
//! ends, and a usual failover follows.
//!
//! **SENTINEL REMOVE and a shutdown** take a voter away. If the others were no majority, the master would stall as soon as it lost its
//! replica. So the Sentinel first says *farewell*: it tells the others that it leaves, and learns from their answers who stays. Each
//! says so before it asks, so of two that leave together at least one knows of the other. If too few stay, it ends the set while it
//! still can. A Sentinel that reaches no majority just leaves.

use redoubt_history::Event;
use redoubt_insync::{Ending, FEWEST_VOTERS, Order, Step};

use super::leader::Verb;
use super::record::{Located, Stance};
use crate::core::commands::Postponed;
use crate::core::link::{Link, Pending};
use crate::core::mistakes::Mistake;
use crate::core::model::{Cause, Replica, Target};
use crate::core::timers::{Due, Ms};
use crate::core::{Core, Level, Output};

/// The time for which a Sentinel that leaves waits for the others' answers, and the longest time that it stays.
const ANSWERS_MS: Ms = 500;
const FAREWELL_MS: Ms = 3000;

/// The state of a Sentinel that is about to leave a master's voters.
#[derive(Debug)]
pub struct Farewell {
    since: Ms,
    /// The step that the answers bring back, and the number of them that are missing.
    step: u64,
    unanswered: usize,
}

impl Farewell {
    /// Whether the Sentinels in reach know that we leave, and have said whether they do.
    pub(super) fn is_heard(&self) -> bool {
        self.unanswered == 0
    }
}

impl Core {
    /// Whether a master has the replica and the Sentinels without which no automatic set is worth a word.
    pub(super) fn could_found(&self, m: usize) -> bool {
        let master = &self.masters[m];
        !master.replicas.is_empty() && master.peers.len() + 1 >= FEWEST_VOTERS
    }

    /// Our word on an automatic set, for a report.
    pub(super) fn stance(&self, m: usize) -> Stance {
        let master = &self.masters[m];
        let is_offered = self.node_links(m).filter_map(|(_, link)| link.seen.as_ref()).any(|seen| {
            let wished = seen.status.wish.as_ref().map(|wish| wish.settings.is_automatic);
            seen.is_master && wished.unwrap_or(seen.status.is_automatic && master.insync.in_force().is_none())
        });
        if !is_offered && !master.insync.is_automatic() {
            Stance::Silent
        } else if master.farewell.is_some() {
            Stance::Leaves
        } else if self.knows_only_barred_replicas(m) {
            Stance::Barred
        } else {
            Stance::Stays
        }
    }

    /// Whether a replica may not join a set by its program or its directives. One that is out of reach may be of any kind.
    fn is_barred(&self, replica: &Replica) -> bool {
        self.links.get(&replica.me.link).is_some_and(|link| match &link.seen {
            Some(seen) => !seen.status.may_join,
            None => link.is_foreign || self.planted.is(Mistake::EndsForAbsentReplica),
        })
    }

    fn knows_only_barred_replicas(&self, m: usize) -> bool {
        let replicas = || self.masters[m].replicas.values();
        replicas().all(|replica| self.is_barred(replica)) && replicas().any(|replica| replica.priority > 0)
    }

    /// Tells the other Sentinels that we leave, if the master has an automatic set. Returns whether we have to wait.
    pub(in crate::core) fn say_farewell(&mut self, m: usize, now: Ms) -> bool {
        if self.masters[m].farewell.is_none() && self.masters[m].insync.is_automatic() {
            let master = &self.masters[m];
            let peers = master.peers.iter().filter(|(_, peer)| self.can_be_asked(peer.me.link));
            let peers = Vec::from_iter(peers.map(|(run_id, _)| Target::Peer(run_id.clone())));
            let master = &mut self.masters[m];
            let step = master.insync.next_step();
            (master.farewell, master.due) =
                (Some(Farewell { since: now, step, unanswered: peers.len() }), now);
            peers.iter().for_each(|peer| self.request(m, peer, Verb::Hear, step));
        }
        !self.may_leave(m, now)
    }

    /// Begins a shutdown. The driver ends the process once [`Core::has_said_farewell`].
    pub fn stop(&mut self, now: Ms) {
        for m in 0..self.masters.len() {
            self.say_farewell(m, now);
        }
        self.finish(now);
    }

    /// Whether no automatic set needs this Sentinel any more.
    pub fn has_said_farewell(&self, now: Ms) -> bool {
        (0..self.masters.len()).all(|m| self.may_leave(m, now))
    }

    /// Carries out each SENTINEL REMOVE whose farewell is over.
    pub(in crate::core) fn finish_farewells(&mut self, now: Ms) {
        for m in (0..self.masters.len()).rev() {
            if !self.masters[m].removers.is_empty() && self.may_leave(m, now) {
                for Postponed { client, argv, protocol } in std::mem::take(&mut self.masters[m].removers) {
                    self.command(client, argv, protocol, now);
                }
            }
        }
    }

    /// Counts another Sentinel's answer to the request of `step`, if that was our farewell.
    pub(super) fn note_farewell_answer(&mut self, m: usize, step: u64) {
        if let Some(farewell) = self.masters[m].farewell.as_mut().filter(|farewell| farewell.step == step) {
            farewell.unanswered = farewell.unanswered.saturating_sub(1);
        }
    }

    /// Whether our farewell to a master, if there is one, has nothing left to wait for.
    fn may_leave(&self, m: usize, now: Ms) -> bool {
        let master = &self.masters[m];
        master.farewell.as_ref().is_none_or(|farewell| {
            now >= farewell.since + FAREWELL_MS
                || (farewell.is_heard() && !master.insync.has_set_to_end(&self.scene(m, now)))
        })
    }

    /// Runs the timers of a farewell.
    pub(super) fn time_farewell(&mut self, m: usize, now: Ms, due: &mut Due) {
        let Some(farewell) = &mut self.masters[m].farewell else { return };
        due.passed(now, farewell.since + FAREWELL_MS);
        if due.passed(now, farewell.since + ANSWERS_MS) {
            farewell.unanswered = 0;
        }
    }

    /// Carries out a SENTINEL FAILOVER that an automatic set cannot take as it is. The leader has accepted it if it `is_ordered`.
    /// Returns whether the failover will be tried.
    pub(super) fn make_way_for_failover(
        &mut self,
        m: usize,
        cause: Cause,
        is_ordered: bool,
        now: Ms,
    ) -> bool {
        let master = &self.masters[m];
        let Some(record) =
            master.insync.in_force().filter(|it| it.settings.is_automatic && cause != Cause::AcceptLoss)
        else {
            return false;
        };
        let Some(best) = self.best_replica(m, cause, now).map(|name| &master.replicas[&name]) else {
            return false;
        };
        let may_join = !self.is_barred(best);
        let members = master
            .replicas
            .values()
            .filter(|it| record.replicas.iter().any(|holder| holder.is_at(&it.me.addr)));
        let is_preferred = members.into_iter().all(|member| best.priority < member.priority);
        if is_ordered && (may_join || !is_preferred) {
            return false;
        }
        let has_majority = !self.lacks_majority(m, now);
        let is_calm = has_majority && self.is_master_serving(m, now);
        let is_member = |link: &Link| link.seen.as_ref().is_some_and(|seen| record.has(seen.status.copy));
        // Just after a failover, the Sentinel has yet to connect to its nodes again.
        let is_passing =
            has_majority && (!master.me.s_down() || self.node_links(m).any(|(_, link)| is_member(link)));
        if !is_calm && cause.is_coordinated() {
            // Whoever asks for a switchover accepts no loss.
            return false;
        }
        if may_join && is_calm {
            // The replica that an operator has named joins first.
            let order =
                Order { epoch: record.epoch, copy: record.master.copy, step: Step::Widen }.to_string();
            self.send_to(m, &Target::Master, &["SLAVEOF", "INSYNC", &order], Pending::Ignored("SLAVEOF"));
        }
        self.masters[m].insync.pursue_order(cause, !(may_join && (is_calm || is_passing)), now);
        true
    }

    /// Begins the usual failover for which the set had to end.
    pub(super) fn fail_over_after_end(&mut self, m: usize, now: Ms, due: &mut Due) {
        if !self.has_set(m)
            && self.masters[m].failover.is_none()
            && let Some(cause) = self.masters[m].insync.take_order_after_end()
        {
            self.start_failover(m, cause, now);
            due.at(now);
        }
    }

    pub(super) fn report_end(&mut self, m: usize, why: Ending) {
        let (master, reason) = (self.masters[m].name().to_owned(), why.to_string());
        self.log(
            Level::Warning,
            format!("Writes to {master} are no longer protected: its in-sync set has ended, since {why}"),
        );
        self.out.push_back(Output::Record(Event::SetEnded { master, reason }));
    }
}
