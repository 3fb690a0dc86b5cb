//! The failover of a leader, step by step. Each call of [`Core::failover_step`] takes one
//! step if one is due and says whether another may follow.
//!
//! Two masters must never share an epoch. Another replica is promoted in the epoch of the failover only if the
//! one before cannot have been: nothing was sent to it, or it answered the transaction with an error. Whenever
//! the outcome is unknown, the next attempt is a new election in a new epoch.
//!
//! Clients are notified at the promotion: from then on the new master takes writes. The entry itself keeps the old
//! address until the other replicas follow, as in Redis.

use super::mistakes::Mistake;
use super::model::{Cause, FailoverState, Reconf, Replica, Target};
use super::timers::{Due, FRESH_INFO_MS, Ms};
use super::{Core, Level, Output};

/// The exit code of SENTINEL SIMULATE-FAILURE.
const CRASH_EXIT_CODE: i32 = 99;

impl Core {
    pub(super) fn failover_step(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        match self.masters[m].failover_state() {
            None => false,
            Some(FailoverState::WaitStart) => {
                let elected = self.election_step(m, now, due);
                if elected {
                    self.elected(m, now);
                }
                elected
            }
            Some(FailoverState::SelectSlave) => self.select_step(m, now, due),
            Some(FailoverState::SendSlaveofNoOne) => self.send_promotion_step(m, now, due),
            Some(FailoverState::WaitPromotion) => self.await_promotion_step(m, now, due),
            Some(FailoverState::ReconfSlaves) => self.reconfigure_step(m, now, due),
            Some(FailoverState::UpdateConfig) => {
                let addr = self.masters[m].promoted().map(|r| r.me.addr.clone());
                let addr = addr.unwrap_or_else(|| self.masters[m].me.addr.clone());
                let (old, untold) = (self.masters[m].me.addr.clone(), self.untold_replicas(m));
                self.switch_address(m, addr, now);
                self.owe_new_master(&untold, &old);
                due.at(now);
                false
            }
        }
    }

    pub(super) fn enter(&mut self, m: usize, state: FailoverState, now: Ms) {
        if let Some(f) = self.masters[m].failover.as_mut() {
            f.state = state;
            f.state_at = now;
        }
    }

    pub(super) fn crash(&mut self) {
        self.log(Level::Warning, "Sentinel CRASH because of SENTINEL simulate-failure".into());
        self.out.push_back(Output::Exit { code: CRASH_EXIT_CODE });
    }

    fn elected(&mut self, m: usize, now: Ms) {
        self.masters[m].candidacy.course.elected(now);
        self.event(Level::Warning, "+elected-leader", m, &Target::Master, "");
        if self.crash_after_election {
            self.crash();
        }
        self.select_replica(m, now);
        self.event(Level::Warning, "+failover-state-select-slave", m, &Target::Master, "");
    }

    /// Begins to choose the replica to promote, based on what the replicas report from now on.
    pub(super) fn select_replica(&mut self, m: usize, now: Ms) {
        self.enter(m, FailoverState::SelectSlave, now);
        self.refresh_replicas(m, now);
        if self.is_for_overtaken(m) {
            self.ask_info(m, &Target::Master, false, now);
        }
    }

    fn is_for_overtaken(&self, m: usize) -> bool {
        self.masters[m].failover.as_ref().is_some_and(|f| f.cause == Cause::Overtaken)
    }

    /// Chooses the replica once the reachable ones have reported their offsets.
    fn select_step(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        let Some((since, cause)) = self.masters[m].failover.as_ref().map(|f| (f.state_at, f.cause)) else {
            return false;
        };
        if self.awaits_replica_info(m, since) && !due.passed(now, since + FRESH_INFO_MS) {
            return false;
        }
        if self.is_for_overtaken(m) {
            match self.still_waits(m, since, now, due) {
                None => return false,
                Some(false) => {
                    self.abort_failover(m, "-failover-abort-no-good-slave", now);
                    return false;
                }
                Some(true) => {}
            }
        }
        let Some(name) = self.best_replica(m, cause, now) else {
            self.abort_without_replica(m, cause, now);
            return false;
        };
        let target = Target::Replica(name.clone());
        self.event(Level::Warning, "+selected-slave", m, &target, "");
        if self.masters[m].replicas[&name].may_differ {
            let text =
                format!("The data of {name} may differ from its master's, but no better replica is in reach");
            self.log(Level::Warning, text);
        }
        for (n, replica) in &mut self.masters[m].replicas {
            replica.promoted = *n == name;
        }
        let can_hand_over = self.can_hand_over(m);
        if let Some(f) = self.masters[m].failover.as_mut() {
            f.promoted = Some(name);
            f.is_coordinated |= cause == Cause::Operator && can_hand_over;
        }
        self.enter(m, FailoverState::SendSlaveofNoOne, now);
        self.event(Level::Notice, "+failover-state-send-slaveof-noone", m, &target, "");
        true
    }

    fn send_promotion_step(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        let Some(f) = self.masters[m].failover.as_ref() else { return false };
        let (Some(name), sent, since, cause) = (f.promoted.clone(), f.sent, f.state_at, f.cause) else {
            return false;
        };
        let target = Target::Replica(name);
        if f.is_coordinated && !self.writes_handed_over(m, now, due) {
            return false;
        }
        if self.send_slaveof(m, &target, None) {
            if !sent {
                if self.masters[m].failover.as_ref().is_some_and(|f| f.is_coordinated) {
                    self.masters[m].candidacy.course.caught_up(now);
                }
                self.event(Level::Notice, "+failover-state-wait-promotion", m, &target, "");
                self.enter(m, FailoverState::WaitPromotion, now);
            }
            if let Some(f) = self.masters[m].failover.as_mut() {
                f.state = FailoverState::WaitPromotion;
                f.sent = true;
            }
            return true;
        }
        if !sent && self.best_replica(m, cause, now).is_some() {
            self.select_replica(m, now);
            return true;
        }
        self.abort_if_late(m, since, now, due)
    }

    fn await_promotion_step(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        if self.masters[m].coming.is_some() {
            // The replica is already a master; the next step waits for our disk write.
            return false;
        }
        let since = self.masters[m].failover.as_ref().map_or(now, |f| f.state_at);
        self.abort_if_late(m, since, now, due)
    }

    /// Aborts the failover when its time is over, or when the chosen replica died and the promotion's outcome is
    /// unknown.
    fn abort_if_late(&mut self, m: usize, since: Ms, now: Ms, due: &mut Due) -> bool {
        let master = &self.masters[m];
        let sent = master.failover.as_ref().is_some_and(|f| f.sent);
        let loads = |r: &Replica| self.links.get(&r.me.link).is_some_and(|link| link.loading);
        let dead = sent && master.promoted().is_none_or(|r| r.me.s_down() || loads(r));
        let limit = self.handover_limit(m).unwrap_or(master.cfg.failover_timeout_ms);
        if due.passed(now, since + limit + 1) || dead {
            if sent && self.planted.is(Mistake::PromoteAgain) {
                if let Some(f) = self.masters[m].failover.as_mut() {
                    f.sent = false;
                }
                self.select_replica(m, now);
                return true;
            }
            self.undo_promotion(m);
            self.abort_failover(m, "-failover-abort-slave-timeout", now);
        }
        false
    }

    /// Demotes an old master that can be reached (an operator asked for the failover, or it came back meanwhile).
    /// Further writes to it would be lost when it is corrected after the usual grace period.
    pub(super) fn demote_old_master(&mut self, m: usize, new: &super::model::Addr) {
        let host = new.announced(self.globals.announce_hostnames).to_string();
        let old = &self.masters[m].me;
        let is_ours = self.may_be_ordered_at(m, old.link).is_some();
        if !old.s_down() && is_ours && self.send_slaveof(m, &Target::Master, Some((host, new.port))) {
            let text = format!("Told the old {} to follow the new one", self.describe(m, &Target::Master));
            self.log(Level::Notice, text);
        }
        self.end_handover(m);
    }

    /// Points the replicas at their new master, `parallel-syncs` at a time, and ends when all reachable ones follow it.
    fn reconfigure_step(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        let Some(since) = self.masters[m].failover.as_ref().map(|f| f.state_at) else { return false };
        let Some(promoted) = self.masters[m].promoted() else { return false };
        let gone = promoted.me.s_down();
        let late = due.passed(now, since + self.masters[m].cfg.failover_timeout_ms + 1);
        self.expire_reconfigurations(m, now, due);
        if !gone && !late {
            self.tell_replicas(m, "+slave-reconf-sent", now);
        }
        // A replica that is loading its dataset is reconfigured when it has finished, whether or not the failover is
        // over.
        let waiting = self.masters[m].replicas.iter().any(|(name, r)| {
            let is_waited_for = !r.promoted && r.reconf != Reconf::Done && !r.me.s_down();
            is_waited_for
                && self.may_be_ordered(m, r.me.link, now)
                && !self.is_loading(m, &Target::Replica(name.clone()))
        });
        // Do not wait if the promoted replica has died: the next failover deals with that, and this failover must not
        // delay it.
        if waiting && !late && !gone {
            return false;
        }
        if late {
            self.event(Level::Warning, "+failover-end-for-timeout", m, &Target::Master, "");
        }
        self.event(Level::Warning, "+failover-end", m, &Target::Master, "");
        if late {
            self.tell_replicas(m, "+slave-reconf-sent-be", now);
        }
        self.enter(m, FailoverState::UpdateConfig, now);
        true
    }

    fn expire_reconfigurations(&mut self, m: usize, now: Ms, due: &mut Due) {
        let mut expired = Vec::new();
        for (name, replica) in &mut self.masters[m].replicas {
            if let Reconf::Sent(at) = replica.reconf
                && due.passed(now, at + self.timers.slave_reconf_timeout + 1)
            {
                replica.reconf = Reconf::Done;
                expired.push(Target::Replica(name.clone()));
            }
        }
        for target in expired {
            self.event(Level::Notice, "-slave-reconf-sent-timeout", m, &target, "");
        }
    }

    /// Sends SLAVEOF to the replicas that have not had it: up to `parallel-syncs` at a time, or to all of them as a
    /// last effort.
    fn tell_replicas(&mut self, m: usize, event: &str, now: Ms) {
        let Some(new) = self.masters[m].promoted().map(|r| r.me.addr.clone()) else { return };
        let last_effort = event == "+slave-reconf-sent-be";
        let untold: Vec<String> = self.masters[m]
            .replicas
            .iter()
            .filter(|(_, r)| !r.promoted && r.reconf == Reconf::None)
            .map(|(name, _)| name.clone())
            .collect();
        for name in untold {
            let busy = |r: &&Replica| matches!(r.reconf, Reconf::Sent(_) | Reconf::InProgress(_));
            let in_progress = self.masters[m].replicas.values().filter(busy).count();
            if !last_effort && in_progress >= self.masters[m].cfg.parallel_syncs as usize {
                return;
            }
            let target = Target::Replica(name.clone());
            if self.order_to_follow(m, &target, &new, now) {
                if let Some(replica) = self.masters[m].replicas.get_mut(&name) {
                    replica.reconf = Reconf::Sent(now);
                }
                self.event(Level::Notice, event, m, &target, "");
            }
        }
    }
}
