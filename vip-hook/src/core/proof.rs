//! Turns the Sentinels' answers into a proof, and a proof into holding the addresses.

use std::time::Duration;

use super::holder::{Holder, Proof};
use super::mistakes::Mistake;
use super::probe::Verdict;
use super::round::{Over, Stage};
use super::types::{Action, Answer, Level, NodeRole, Now, OnConflict, OnQuorumLoss, Output, sentinel_limit};
use super::votes::{Tally, needed_age};

/// The maximum interval between rounds while a majority names this host but another's lease has yet to end: the other
/// may announce its release at any time.
const RIPENING_PERIOD: Duration = Duration::from_millis(25);

/// The interval at which the Sentinels are asked while the node is not a master: short enough that their answers stay
/// current ([`ANSWER_SPEAKS`](super::epoch::ANSWER_SPEAKS)).
const LOOK_PERIOD: Duration = Duration::from_millis(500);

impl Holder {
    pub(super) fn node_answered(&mut self, now: Now, round: u64, role: NodeRole) {
        let asked =
            self.rounds.current().filter(|current| current.id == round && current.stage == Stage::Node);
        if asked.is_none() {
            return;
        }
        let before = self.node.replace((now, role.clone())).map(|(_, role)| role);
        if before.as_ref() != Some(&role) {
            self.node_since = now;
            self.log(Level::Debug, format!("The node of {} now says: {role}.", self.settings.master));
        }
        if !matches!(role, NodeRole::Gone | NodeRole::Unknown(_)) {
            self.role_known_at = now;
        }
        let is_unproven = role == NodeRole::Master && self.permitted() && self.proof.is_none();
        self.unproven_since = is_unproven.then(|| self.unproven_since.unwrap_or(now));
        match role {
            NodeRole::Master | NodeRole::Busy
                if self.permitted() && (self.held || role == NodeRole::Master) =>
            {
                self.rounds.asked_sentinels(now, sentinel_limit(self.settings.lease));
                for sentinel in 0..self.votes.len() {
                    let address = self.votes.ask_about(sentinel);
                    self.asked_about.insert(address);
                    self.output(Output::AskSentinel { round, sentinel, address });
                }
            }
            NodeRole::Master | NodeRole::Busy | NodeRole::Unknown(_) => {
                self.look_at_sentinels(now, round);
                self.end_without_proof();
            }
            NodeRole::Replica | NodeRole::Gone | NodeRole::Waiting | NodeRole::Stalled => {
                if role == NodeRole::Replica {
                    self.released = false;
                }
                let why = if role == NodeRole::Gone {
                    "the local node is gone".into()
                } else {
                    format!("the local node is a {role}")
                };
                if role == NodeRole::Stalled {
                    // The node may still owe its clients the jobs that they have popped, and serves again when the stall ends.
                    self.stop_holding(now, Level::Notice, &why, Action::Suspend);
                } else {
                    self.let_go(now, Level::Notice, &why);
                }
                // The Sentinels' vouches so far will not be used to take the addresses, so send them a release.
                self.releasing = !self.asked_about.is_empty();
                self.look_at_sentinels(now, round);
                self.end_without_proof();
            }
        }
    }

    /// Asks the Sentinels now and then although nothing is held, without waiting for answers. So the host knows the
    /// epoch when it becomes master, and `status` shows what that would depend on. The answers count only for epochs.
    fn look_at_sentinels(&mut self, now: Now, round: u64) {
        if now < self.next_look {
            return;
        }
        self.next_look = now + LOOK_PERIOD;
        for sentinel in 0..self.votes.len() {
            self.output(Output::LookAtSentinel { round, sentinel });
        }
    }

    pub(super) fn sentinel_answered(&mut self, now: Now, round: u64, sentinel: usize, answer: Answer) {
        if let Some(epoch) = answer.epoch() {
            self.saw_epoch(epoch);
        }
        if self.votes.note(&self.settings, now, round, sentinel, answer) {
            self.rounds.hint();
        }
        if self.is_suspended()
            && self.has_lost(self.votes.others_named(&self.settings, self.epochs.highest()))
        {
            self.end_suspension("the Sentinels name another host");
        }
        let common = self.votes.common_epoch(now);
        if let Some(before) = self.epochs.agreed(now, common) {
            let epoch = self.epochs.highest();
            let master = &self.settings.master;
            let text = format!(
                "All Sentinels have agreed on epoch {epoch} of {master} for ten seconds: it replaces {before}."
            );
            self.log(Level::Warning, text);
            self.output(Output::Persist { epoch });
        }
        let current = self.rounds.current().filter(|current| current.id == round);
        if current.is_some_and(|current| current.stage != Stage::Node) {
            self.count(now, None);
        }
    }

    fn saw_epoch(&mut self, epoch: u64) {
        if self.epochs.see(epoch) {
            self.output(Output::Persist { epoch });
        }
    }

    /// Ends a round of queries whose time is over, and begins one that is due.
    pub(super) fn go_on_with_round(&mut self, now: Now) {
        if let Some(over) = self.rounds.over(now)
            && let Some(round) = self.rounds.current()
        {
            match round.stage {
                Stage::Node if self.said_master => self.node_answered(now, round.id, NodeRole::Busy),
                Stage::Node => {
                    self.node_answered(now, round.id, NodeRole::Unknown("no answer to ROLE in time".into()));
                }
                Stage::Sentinels { .. } => self.count(now, Some(over)),
            }
        }
        if let Some(round) = self.rounds.begin(now) {
            self.output(Output::AskNode { round });
        }
    }

    /// Evaluates the answers to the current round of queries. With `over`, no more are waited for.
    fn count(&mut self, now: Now, over: Option<Over>) {
        let Some(round) = self.rounds.current() else { return };
        let tally = self.votes.tally(&self.settings, round.id, self.epochs.highest(), self.age_of_votes());
        let (sentinels, majority) = (self.votes.len(), self.votes.majority());
        if tally.good >= majority {
            self.in_sight = true;
            self.prove(now, round.began, tally.good);
            self.adopting = false;
            self.rounds.end(self.idle_or_busy_period());
        } else if self.has_lost(tally.other) {
            // Release at once: nothing is gained by waiting for the end of the lease, and the new owner may be waiting.
            self.in_sight = false;
            self.let_go(now, Level::Notice, "the Sentinels name another host");
            self.end_without_proof();
        } else if over.is_some() || tally.answered == sentinels {
            // A round that a hint cut short lacks some answers, so it cannot show that the majority was lost.
            let was = self.in_sight && over == Some(Over::Cut);
            self.in_sight = was || tally.ripe_at(majority).is_some();
            if over != Some(Over::Cut) {
                self.hold_on(round.began);
            }
            self.end_without_proof();
            self.ask_when_ripe(round.began, &tally, majority);
        } else if tally.ripe_at(majority).is_some() {
            self.in_sight = true;
            self.rounds.enough();
        }
    }

    /// Whether enough Sentinels name another host that no majority can name this one. A host that holds on without a
    /// majority requires a majority for another.
    fn has_lost(&self, others: usize) -> bool {
        match self.settings.on_quorum_loss {
            OnQuorumLoss::Release => others + self.votes.majority() > self.votes.len(),
            OnQuorumLoss::Hold => others >= self.votes.majority(),
        }
    }

    fn age_of_votes(&self) -> Duration {
        if self.planted.is(Mistake::NoAge) || (self.held && self.planted.is(Mistake::NoAgeOnRenewal)) {
            Duration::ZERO
        } else if self.planted.is(Mistake::NoMargin) {
            self.settings.lease
        } else {
            needed_age(&self.settings)
        }
    }

    /// Schedules the next round when a majority names this host and its votes are only too young: at the moment they
    /// are old enough, and now and then before that if the old owner's release may age them at once.
    fn ask_when_ripe(&mut self, began: Now, tally: &Tally, majority: usize) {
        if let Some(ripe) = tally.ripe_at(majority) {
            self.rounds.not_later_than(ripe);
            if tally.young_may_ripen_early {
                self.rounds.not_later_than(began + self.eager_period(RIPENING_PERIOD));
            }
        }
    }

    fn end_without_proof(&mut self) {
        self.rounds.end(self.idle_or_busy_period());
        self.adopting = false;
        if !self.held && self.proof.is_none() {
            self.drop_leftovers();
        }
    }

    fn prove(&mut self, now: Now, began: Now, votes: usize) {
        let from = if self.planted.is(Mistake::LeaseFromAnswer) { now } else { began };
        let since = self.proof.map_or(now, |proof| proof.since);
        let proof = Proof { until: from + self.settings.lease, since, epoch: self.epochs.highest(), votes };
        // Answers that this process read late, or that took almost the whole lease, no longer permit holding the
        // addresses.
        if self.let_go_at(proof) <= now {
            return;
        }
        let before = self.proof.replace(proof);
        if self.held {
            self.renew();
            if before.is_some_and(|before| before.votes == 0) {
                self.log(Level::Notice, format!("{votes} Sentinels name this host again."));
            }
        }
    }

    /// `on-quorum-loss: hold`: a holder without a majority goes on while its node is a master and no majority names
    /// another (which has been checked before).
    fn hold_on(&mut self, began: Now) {
        if self.settings.on_quorum_loss != OnQuorumLoss::Hold || !self.held || !self.node_answers() {
            return;
        }
        let until = began + self.settings.lease;
        if let Some(proof) = &mut self.proof
            && until > proof.until
        {
            proof.until = until;
            let before = std::mem::take(&mut proof.votes);
            self.renew();
            if before > 0 {
                let text = format!(
                    "No majority of the Sentinels names this host any more; {} stays all the same, as `on-quorum-loss: \
                     hold` asks: another host may hold it too.",
                    self.names()
                );
                self.log(Level::Warning, text);
            }
        }
    }

    /// The indices of the addresses, except those that are being removed.
    pub(super) fn in_settings(&self) -> Vec<usize> {
        self.slots.iter().filter(|(_, slot)| !slot.leaving).map(|(index, _)| *index).collect()
    }

    fn renew(&mut self) {
        for index in self.in_settings() {
            self.hold(index);
        }
    }

    /// Tells the platform to hold one address until the end of the lease.
    pub(super) fn hold(&mut self, index: usize) {
        let Some(proof) = self.proof else { return };
        let Some(slot) = self.slots.get_mut(&index) else { return };
        slot.may_be_on = true;
        slot.retry_drop = None;
        let announce = slot.announcements.retry() && slot.on;
        self.act(index, Action::Hold { until: proof.until });
        if announce {
            self.act(index, Action::Announce);
        }
    }

    /// The time since which there has been a proof on which the addresses may be taken.
    pub(super) fn takeable_since(&self) -> Option<Now> {
        self.proof.filter(|_| !self.held && self.permitted()).map(|proof| proof.since)
    }

    /// Whether it is worth probing for other hosts that answer for the addresses. Sentinel events can start probing
    /// too.
    pub(super) fn wants_probe(&self) -> bool {
        !self.held && self.permitted() && (self.proof.is_some() || self.in_sight)
    }

    pub(super) fn go_on_with_taking(&mut self, now: Now) {
        if let Some(since) = self.takeable_since() {
            self.decide(now, since);
        }
        let proven = self.takeable_since().is_some();
        if self.probe.take_due(now, self.wants_probe(), proven) {
            for index in self.in_settings() {
                self.act(index, Action::Probe);
            }
        }
    }

    /// Takes the addresses if the proof, which has existed since `since`, may be acted on now.
    fn decide(&mut self, now: Now, since: Now) {
        // Addresses that a previous agent held on this host until a moment ago need no probing.
        let adopted = !self.probe.is_blocked()
            && self.slots.values().all(|slot| slot.may_be_on && slot.drops_under_way == 0);
        let verdict =
            if adopted { Verdict::Take } else { self.probe.verdict(now, since, self.settings.on_conflict) };
        match verdict {
            Verdict::Wait => {}
            Verdict::Take => self.take(now),
            Verdict::Blocked(claim) => {
                self.warn_of_claim(now, claim.index, claim.by, "it is not taken before that ends");
            }
        }
    }

    fn take(&mut self, now: Now) {
        let Some(proof) = self.proof else { return };
        self.held = true;
        self.yielded_at = None;
        self.suspended_until = None;
        self.releasing = false;
        match self.settings.on_conflict {
            OnConflict::Defend => self.probe.outlast_taking(now),
            OnConflict::Release => self.probe.stop(),
        }
        let text = format!(
            "Taking {}: the local node is the master of {} in epoch {}, and {} of {} Sentinels name it.",
            self.names(),
            self.settings.master,
            proof.epoch,
            proof.votes,
            self.votes.len(),
        );
        self.log(Level::Notice, text);
        for slot in self.slots.values_mut() {
            slot.announce_when_on = false;
            slot.announcements.start(now);
        }
        self.renew();
    }

    /// Handles another host's claim of an address that this host holds.
    pub(super) fn claimed_while_held(&mut self, now: Now, index: usize, by: [u8; 6]) {
        self.rounds.hint();
        match self.settings.on_conflict {
            OnConflict::Defend => {
                self.warn_of_claim(now, index, by, "it is ours by proof and defended");
                self.defend(now, index);
            }
            OnConflict::Release => {
                self.warn_of_claim(now, index, by, "it is let go until that ends");
                self.let_go(now, Level::Warning, "another host answers for an address");
                self.probe.block(now);
            }
        }
    }
}
