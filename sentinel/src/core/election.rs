//! Votes and candidacies.
//!
//! One vote per master and epoch, on disk before anybody hears of it. A candidate votes for itself in an
//! epoch that is fresh for this master and needs the majority of all known Sentinels, and the quorum, in that very
//! epoch, whatever epochs others have reached meanwhile.
//!
//! Candidates run one after the other, in the order of their ids and 25 ms apart, so that votes rarely split. A vote
//! for another bars our own candidacy for 1 s and up to 500 ms more, and as long as that leader is in reach and has had
//! less than 10 s; a lost or split election is tried again after the same pause, in a new epoch. Each election that
//! brings no new master doubles the pause, up to twice the failover timeout, which is what Redis waits from the start.
//! Only if all have voted for themselves does the first of them run again at once, one time.
//!
//! The same pause damps masters that flap. One that goes down before it has answered for down-after since
//! it was promoted, or since it was down last, is replaced only after the pause, doubled each time it
//! happens in a row; one that has served longer than that begins anew.
//!
//! Elections of several masters that start together share an epoch: an epoch each would void those before. A candidate
//! that learns of a newer epoch runs again in it at once, unless a Sentinel in reach was elected there.

use super::mistakes::Mistake;
use super::model::{Cause, Failover, FailoverState, MasterId, Peer, Replica, Target};
use super::persist::Deferred;
use super::timers::{
    CANDIDACY_PAUSE_MS, CANDIDACY_STEP_MS, Due, FORCED_ELECTION_MS, FRESH_INFO_MS, LEADER_TIMEOUT_MS, Ms,
};
use super::{Core, Level};

/// The longest disk write that the delay between candidates allows for. A slower write is an anomaly.
const MAX_WRITE_MS: Ms = 500;
/// How far the epoch of a failover without votes lies beyond the other epochs, and the width of the range that it is
/// drawn from.
const FAR_EPOCHS: u64 = 1 << 20;
/// The time allowed for a vote request, not counting the disk write before it.
const REQUEST_MS: Ms = 5;
/// The time for which a master that has gone down is taken to keep an earlier candidate busy.
const QUEUED_FOR_MS: Ms = 5000;
/// The most of these masters that the delay between candidates allows for.
const MOST_QUEUED: usize = 99;

impl Core {
    /// Gives our vote to `candidate` in `epoch` if it is still free. Returns the Sentinel that has our vote and the
    /// vote's epoch, which may be sent once the disk write `vote_seq` is done.
    pub(super) fn vote(&mut self, m: usize, epoch: u64, candidate: &str, now: Ms) -> (Option<String>, u64) {
        if epoch > self.epoch {
            self.adopt_epoch(m, epoch, now);
            self.masters[m].vote_seq = self.save();
        }
        // A vote is free in any epoch above all that this master has seen, even if the current epoch is higher: another
        // master's election may have raised it.
        let fresh = epoch > self.masters[m].leader_epoch.max(self.masters[m].newest_config_epoch());
        if fresh && !self.has_set(m) && !self.other_at_work(m, candidate, now) {
            let id = self.masters[m].id;
            if candidate != self.id {
                self.withdraw(m);
                if !self.masters[m].me.s_down() {
                    // Ask the replicas for INFO now: we have to see that a replica holds back before it is promoted, in
                    // case the leader fails just then.
                    self.refresh_replicas(m, now);
                }
                let pause = self.limited_pause(m, self.masters[m].candidacy.failures);
                let candidacy = &mut self.masters[m].candidacy;
                candidacy.not_before = candidacy.not_before.max(now + pause);
                candidacy.voted_other = Some((candidate.to_string(), now));
                candidacy.counted = false;
            }
            self.masters[m].leader = Some(candidate.to_string());
            self.masters[m].leader_epoch = epoch;
            self.masters[m].vote_seq = self.save();
            self.event_text(Level::Warning, "+vote-for-leader", Some(id), format!("{candidate} {epoch}"));
        }
        (self.masters[m].leader.clone(), self.masters[m].leader_epoch)
    }

    /// Whether a Sentinel other than `candidate` is likely to be promoting a replica right now: we, or the one we voted
    /// for a moment ago. A second leader, even in a newer epoch, would promote another replica.
    fn other_at_work(&self, m: usize, candidate: &str, now: Ms) -> bool {
        if candidate == self.id {
            // The obstacles to our own candidacy were checked before it began.
            return false;
        }
        let master = &self.masters[m];
        let leading =
            |f: &Failover| f.state > FailoverState::WaitStart && now - f.started_at < LEADER_TIMEOUT_MS;
        let voted = |(leader, at): &(String, Ms)| {
            now - at < CANDIDACY_PAUSE_MS && leader != candidate && self.in_reach(m, leader)
        };
        master.failover.as_ref().is_some_and(leading)
            || master.candidacy.voted_other.as_ref().is_some_and(voted)
    }

    /// Ends our candidacy, because we are about to vote for another Sentinel or the master is back.
    fn withdraw(&mut self, m: usize) {
        if self.masters[m].failover_state() == Some(FailoverState::WaitStart) {
            self.masters[m].failover = None;
            self.event(Level::Warning, "-failover-abort-not-elected", m, &Target::Master, "");
        }
    }

    /// Adopts a higher epoch.
    pub(super) fn adopt_epoch(&mut self, m: usize, epoch: u64, now: Ms) {
        debug_assert!(epoch > self.epoch, "the current epoch only grows");
        self.epoch = epoch;
        self.epoch_moved_at = now;
        let id = self.masters[m].id;
        self.event_text(Level::Warning, "+new-epoch", Some(id), epoch.to_string());
        self.save();
    }

    /// The pause after `failures` elections without result: 1 s, doubled each time, plus up to half as much at random.
    fn pause(&mut self, failures: u32) -> Ms {
        let base = CANDIDACY_PAUSE_MS << failures.min(20);
        base + self.random(base / 2)
    }

    /// Whether another Sentinel is connected and not down.
    pub(super) fn in_reach(&self, m: usize, run_id: &str) -> bool {
        let target = Target::Peer(run_id.to_string());
        self.connected_to(m, &target).is_some() && self.instance(m, &target).is_some_and(|i| !i.s_down())
    }

    /// The number of reachable peers with smaller ids than ours. Sentinels run for election in the order of their ids.
    fn rank(&self, m: usize) -> Ms {
        let before = self.masters[m].peers.keys().filter(|id| id.as_str() < self.id.as_str());
        before.filter(|id| self.in_reach(m, id) && !self.masters[m].insync.leaves_out(id)).count() as Ms
    }

    /// The delay of our candidacy after the first Sentinel's: 25 ms for each one before us. We learn of an earlier
    /// candidate only once its candidacy is on disk, and assume its disk is as slow as ours, so slower writes lengthen
    /// the delay. So do other masters that have just gone down, since that candidate may take them up first.
    pub(super) fn turn_delay(&self, m: usize) -> Ms {
        let rank = self.rank(m);
        if rank == 0 {
            return 0;
        }
        let (id, now) = (self.masters[m].id, self.tilt.last_look);
        let down_since =
            self.masters.iter().filter(|other| other.id != id).filter_map(|it| it.me.s_down_since);
        let queued = down_since.filter(|since| now < since + QUEUED_FOR_MS).take(MOST_QUEUED).count() as Ms;
        let write_ms = self.persist.usual_ms.min(MAX_WRITE_MS);
        rank * CANDIDACY_STEP_MS.max(write_ms + REQUEST_MS * (1 + queued))
    }

    /// Sets the earliest time for our candidacy when the master has just become objectively down. `served` is how long
    /// it had answered since it was promoted or last down.
    pub(super) fn schedule_candidacy(&mut self, m: usize, served: Ms, now: Ms) {
        let flaps = served < self.masters[m].cfg.down_after_ms;
        let failures = if flaps { self.masters[m].candidacy.failures } else { 0 };
        let pause = if flaps { self.limited_pause(m, failures) } else { 0 };
        let candidacy = &mut self.masters[m].candidacy;
        candidacy.failures = failures + u32::from(flaps);
        candidacy.turns_from = now + pause;
        candidacy.nobody_since = None;
    }

    fn limited_pause(&mut self, m: usize, failures: u32) -> Ms {
        self.pause(failures).min(2 * self.masters[m].cfg.failover_timeout_ms)
    }

    /// Runs for election if the master is objectively down, or came back with less data than a replica holds, and
    /// nothing bars our candidacy.
    pub(super) fn stand_if_due(&mut self, m: usize, now: Ms, due: &mut Due) {
        let master = &self.masters[m];
        if master.failover.is_some() || master.coming.is_some() || self.has_set(m) {
            return;
        }
        let (cause, turns_from) = if master.o_down_since.is_some() {
            if !self.somebody_to_promote(m, now, due) {
                return;
            }
            (Cause::Down, self.masters[m].candidacy.turns_from)
        } else if self.is_overtaken(m, now) {
            (Cause::Overtaken, master.in_doubt_since(now).unwrap_or(now))
        } else {
            return;
        };
        let master = &self.masters[m];
        // Recompute when our candidacy is due: a Sentinel before us in the order may turn out to be gone while we wait,
        // and those after us see that too.
        let turn_at = turns_from + self.turn_delay(m);
        if !due.passed(now, master.candidacy.not_before.max(turn_at)) {
            return;
        }
        if let Some((leader, at)) = master.candidacy.voted_other.clone() {
            if self.in_reach(m, &leader) && !due.passed(now, at + LEADER_TIMEOUT_MS) {
                return;
            }
            let candidacy = &mut self.masters[m].candidacy;
            if !candidacy.counted {
                candidacy.counted = true;
                candidacy.failures += 1;
            }
        }
        self.start_failover(m, cause, now);
    }

    /// Whether an election could bring a new master. If no replica is in reach, one election is held anyway, for the
    /// event that reports it (`-failover-abort-no-good-slave`); none is held while a replica loads its dataset.
    /// Candidacies resume when there is a replica to promote.
    fn somebody_to_promote(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        let anybody = self.best_replica(m, Cause::Down, now).is_some();
        let nobody_since = self.masters[m].candidacy.nobody_since;
        let down_since = self.masters[m].me.s_down_since.unwrap_or(now);
        match (nobody_since, self.replica_that_loads(m)) {
            // The other replicas may be about to report their offsets.
            (None, Some(_))
                if !anybody
                    && self.awaits_replica_info(m, down_since)
                    && !due.passed(now, down_since + FRESH_INFO_MS) =>
            {
                false
            }
            (None, Some(name)) if !anybody => {
                let master = self.masters[m].name();
                let text =
                    format!("{master} waits for {name}, which loads its dataset: there is no other replica");
                self.log(Level::Warning, text);
                // No election was held, so the next candidacy needs no pause.
                self.masters[m].candidacy.nobody_since = Some(now.saturating_sub(CANDIDACY_PAUSE_MS));
                false
            }
            (None, _) => true,
            (Some(since), _) if anybody && due.passed(now, since + CANDIDACY_PAUSE_MS) => {
                let candidacy = &mut self.masters[m].candidacy;
                candidacy.nobody_since = None;
                candidacy.turns_from = candidacy.turns_from.max(now);
                true
            }
            (Some(_), _) => false,
        }
    }

    /// A reachable replica that is loading its dataset, and could be promoted afterwards.
    fn replica_that_loads(&self, m: usize) -> Option<String> {
        let loads = |(name, r): &(&String, &Replica)| {
            r.priority != 0 && !r.me.s_down() && self.is_loading(m, &Target::Replica(name.to_string()))
        };
        self.masters[m].replicas.iter().find(loads).map(|(name, _)| name.clone())
    }

    /// Aborts a failover for lack of a replica. If there is no replica to promote, the next attempt waits for one,
    /// without a further pause.
    pub(super) fn abort_without_replica(&mut self, m: usize, cause: Cause, now: Ms) {
        let candidacy = &self.masters[m].candidacy;
        let (failures, not_before) = (candidacy.failures, candidacy.not_before);
        self.abort_failover(m, "-failover-abort-no-good-slave", now);
        if self.best_replica(m, cause, now).is_none() {
            let candidacy = &mut self.masters[m].candidacy;
            candidacy.failures = failures;
            candidacy.not_before = not_before;
            candidacy.nobody_since = Some(now);
        }
    }

    /// Becomes a candidate. The other Sentinels learn of it once the candidacy is on disk.
    pub(super) fn start_failover(&mut self, m: usize, cause: Cause, now: Ms) {
        debug_assert!(self.masters[m].failover.is_none(), "a master has one failover at a time");
        let electing = |f: &Failover| f.state == FailoverState::WaitStart && f.epoch == self.epoch;
        let others = self.masters.iter().filter_map(|other| other.failover.as_ref()).any(electing);
        let epoch = self.epoch_to_stand_in(m, others, now);
        let failures = self.masters[m].candidacy.failures;
        let limit = self.timers.election_timeout.min(self.masters[m].cfg.failover_timeout_ms);
        let timeout = self.pause(failures).min(limit);
        self.masters[m].failover = Some(Failover::new(cause, epoch, now, timeout));
        self.masters[m].candidacy.course.stood(now);
        self.event(Level::Warning, "+try-failover", m, &Target::Master, "");
        self.stand(m, epoch, now);
    }

    /// The epoch for a candidacy: the current epoch if it may be joined and nobody is known to have voted in it for
    /// this master, else a new epoch.
    fn epoch_to_stand_in(&mut self, m: usize, may_join: bool, now: Ms) -> u64 {
        let master = &self.masters[m];
        let fresh = self.epoch > master.leader_epoch.max(master.newest_config_epoch())
            && master.peers.values().all(|p| p.leader_epoch < self.epoch);
        if !(may_join && fresh) {
            self.adopt_epoch(m, self.epoch + 1, now);
        }
        self.epoch
    }

    /// Votes for ourselves and, once that vote is on disk, asks the other Sentinels for theirs.
    fn stand(&mut self, m: usize, epoch: u64, now: Ms) {
        let own = self.id.clone();
        self.vote(m, epoch, &own, now);
        let seq = self.masters[m].vote_seq;
        self.defer(seq, Deferred::Candidacy { master: self.masters[m].id, epoch });
        self.masters[m].due = now;
    }

    /// Continues our candidacy in the newer epoch that has voided its previous epoch.
    fn stand_again(&mut self, m: usize, now: Ms) {
        if self.has_set(m) {
            // The nodes have told of an in-sync set meanwhile, so we could not even vote for ourselves.
            return self.withdraw(m);
        }
        let epoch = self.epoch_to_stand_in(m, true, now);
        let Some(f) = self.masters[m].failover.as_mut() else { return };
        f.epoch = epoch;
        f.durable = false;
        self.stand(m, epoch, now);
    }

    /// Continues an operator's failover without a majority. The other Sentinels may elect a leader meanwhile, and no
    /// two masters may share an epoch, so it takes an epoch far beyond those that elections will reach.
    fn stand_alone(&mut self, m: usize, now: Ms) {
        let epoch = self.epoch + FAR_EPOCHS + self.random(FAR_EPOCHS);
        self.adopt_epoch(m, epoch, now);
        let Some(f) = self.masters[m].failover.as_mut() else { return };
        f.epoch = epoch;
        f.alone = true;
        f.durable = false;
        self.stand(m, epoch, now);
    }

    /// Asks the other Sentinels for their votes, once our candidacy is on disk.
    pub(super) fn candidacy_durable(&mut self, id: MasterId, epoch: u64, now: Ms) {
        let Some(m) = self.index(id) else { return };
        let Some(f) = self.masters[m].failover.as_mut().filter(|f| f.epoch == epoch) else { return };
        f.durable = true;
        if f.state == FailoverState::WaitStart {
            self.ask_all(m, |_| true, now);
        }
        self.evaluate(id, now);
    }

    /// The number of votes for us in the epoch of our failover, including our own.
    fn votes(&self, m: usize, epoch: u64) -> usize {
        let master = &self.masters[m];
        let valid = |e: u64| e == epoch || self.planted.is(Mistake::OldVotesCount);
        let mine = |leader: &Option<String>, e: u64| valid(e) && leader.as_deref() == Some(self.id.as_str());
        usize::from(mine(&master.leader, master.leader_epoch))
            + master.peers.values().filter(|p| mine(&p.leader, p.leader_epoch)).count()
    }

    /// Collects votes. Returns true when we are elected.
    pub(super) fn election_step(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        let master = &self.masters[m];
        let Some(f) = master.failover.as_ref() else { return false };
        let (epoch, forced, started_at, ends_at) = (f.epoch, f.forced(), f.started_at, f.election_ends_at);
        let overtaken = f.cause == Cause::Overtaken && master.in_doubt_since(now).is_some();
        let is_asked_for = f.cause.is_masters_own() && self.reason_to_relieve(m, now).is_some();
        if !forced && !overtaken && !is_asked_for && master.o_down_since.is_none() {
            self.withdraw(m);
            return false;
        }
        if !f.durable {
            // If the candidacy never reaches the disk, it times out without any peer having seen it. Nobody repeats an
            // operator's failover, so that one gives a slow disk the time of the longest election.
            let longest = self.timers.election_timeout.min(master.cfg.failover_timeout_ms);
            if due.passed(now, if forced { started_at + longest } else { ends_at }) {
                self.lose_election(m, now);
            }
            return false;
        }
        if f.alone {
            return true;
        }
        let voters = master.peers.len() + 1;
        let needed = (voters / 2 + 1).max(master.cfg.quorum as usize);
        if self.votes(m, epoch) >= needed {
            return true;
        }
        let other = |p: &Peer| p.leader.clone().filter(|leader| *leader != self.id);
        let taken = |p: &Peer| p.leader_epoch == epoch && other(p).is_some();
        let elected_later =
            |p: &Peer| p.leader_epoch > epoch && other(p).is_some_and(|l| self.in_reach(m, &l));
        let outvoted = master.peers.values().any(|p| taken(p) || elected_later(p));
        let complete = master.peers.iter().all(|(id, p)| p.answered_epoch == epoch || !self.in_reach(m, id));
        if forced {
            let over = complete || due.passed(now, started_at + FORCED_ELECTION_MS);
            if over && outvoted {
                self.stand_again(m, now);
            } else if over {
                self.stand_alone(m, now);
            }
            return false;
        }
        // Every reachable Sentinel has voted for itself, so there is no leader to wait for.
        let stood_too = |(id, p): (&String, &Peer)| {
            !self.in_reach(m, id) || (p.leader_epoch == epoch && p.leader.as_ref() == Some(id))
        };
        let is_first_tie = outvoted && master.candidacy.failures == 0 && master.peers.iter().all(stood_too);
        if (complete && outvoted) || due.passed(now, ends_at) {
            self.lose_election(m, now);
            if is_first_tie && self.rank(m) == 0 {
                self.masters[m].candidacy.not_before = now + CANDIDACY_STEP_MS;
                due.at(now + CANDIDACY_STEP_MS);
            }
        } else if complete && self.epoch > epoch {
            self.stand_again(m, now);
        }
        false
    }

    fn lose_election(&mut self, m: usize, now: Ms) {
        self.abort_failover(m, "-failover-abort-not-elected", now);
    }

    /// Aborts a failover. The next attempt follows after a pause.
    pub(super) fn abort_failover(&mut self, m: usize, event: &str, now: Ms) {
        self.end_handover(m);
        self.event(Level::Warning, event, m, &Target::Master, "");
        let master = &mut self.masters[m];
        let cause = master.failover.take().map(|f| f.cause);
        for replica in master.replicas.values_mut() {
            replica.promoted = false;
            replica.reconf = super::model::Reconf::None;
        }
        if cause == Some(Cause::Stranded) {
            master.stranding.note_failure(now);
        }
        if cause.is_some_and(Cause::is_masters_own) {
            return self.relieve_later(m, now);
        }
        let failures = master.candidacy.failures;
        let next = now + self.limited_pause(m, failures) + self.turn_delay(m);
        let candidacy = &mut self.masters[m].candidacy;
        candidacy.failures = failures + 1;
        candidacy.not_before = candidacy.not_before.max(next);
    }
}
