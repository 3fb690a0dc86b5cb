//! How a replica replaces its failed master: it asks all masters, and needs the votes of a majority.
//!
//! A master votes once in an epoch, and not for two replicas of one master within a short time, so that the winner
//! can make itself known. So an epoch has one winner at most.
//!
//! **Which replica runs first.** The replica with the most data should win, and no two should be candidates at once, or
//! the votes split. Redis's replicas wait for half a second, for a random time, and for a second for each sibling that
//! has more data. Here a replica asks its siblings for their offsets as soon as it suspects the master. When all have
//! answered, the first in rank knows that it is first, and starts its election without delay; only the others wait, as
//! long as Redis's would. Ties go to the lower `cluster-replica-priority`, then to the smaller id. A replica whose data
//! may differ from its master's comes last (`standing`). Replicas of different failed masters start a moment apart,
//! since all share one epoch counter.
//!
//! **A master that forgot.** A master that restarts quickly is never marked as failed. If it comes back with less data
//! than a replica has, that replica starts an election anyway, and marks its request as CLUSTER FAILOVER FORCE does.
//!
//! **A pause.** Until `cluster-failover-paused-until` a replica does not replace a master that has merely failed. It still
//! replaces one that forgot, since it would otherwise have to give up the last copy of the data.
//!
//! **What classic voters need.** They vote only for replicas of a master that they know to have failed. So the
//! candidate repeats the FAIL message on the same connections, ahead of its request.

use std::collections::BTreeSet;

use super::disk::Ballot;
use super::id::NodeId;
use super::members::Key;
use super::message::{Body, Header, Heartbeat, Refusal};
use super::mistakes::Mistake;
use super::{Cluster, Config, Level, Ms, NEVER};

/// The delay for a replica that is not first in rank, and the extra delay for each replica ahead of it. Both are
/// Redis's values.
const SECOND_RANK_MS: Ms = 500;
const PER_RANK_MS: Ms = 1000;
/// How long the replica that ranks first waits for siblings that have not reported their offsets: a thirtieth of the
/// node timeout, within these bounds.
const SIBLINGS_MS: std::ops::RangeInclusive<Ms> = 20..=500;
/// The delay between the elections of replicas of different failed masters.
const PER_FAILED_MASTER_MS: Ms = 20;
/// The shortest time between two votes about the same master, and between two attempts of a candidate.
const MIN_PAUSE_MS: Ms = 500;
/// The maximum random delay before a candidate retries after refusals. A vote splits when masters fail together, and
/// voters give their vote in this epoch to another master's replica.
const SPLIT_VOTE_MS: Ms = 40;
/// The delay before a candidate retries after refusals that still leave it a chance. A voter that has not answered by
/// then may be dead as well.
const CONTESTED_MS: Ms = 300;
/// The first retry delay of a candidate whose master forgot its data or is handing over: neither state lasts long. A
/// voter that has just started does not vote yet.
const URGENT_PAUSE_MS: Ms = 1000;
/// After this many attempts, refusals no longer make a candidate retry early.
const HURRIED_ATTEMPTS: u32 = 6;

/// The interval at which a replica whose election is deferred checks whether the pause is over.
const DEFERRED_CHECK_MS: Ms = 100;

/// An election, seen from a replica.
#[derive(Debug, Default)]
pub(super) struct Election {
    /// The time since which there has been a reason to run for election.
    pub since: Option<Ms>,
    /// This replica's last logged rank among its sibling replicas.
    rank: Option<usize>,
    /// The last logged reason for not running for election.
    obstacle: Option<&'static str>,
    asked: Option<Asked>,
    attempts: u32,
    /// The number of election attempts that collided with another candidate's.
    contested: u32,
    /// The time of the next request for votes.
    again_at: Ms,
}

/// An outstanding request for votes.
#[derive(Debug)]
struct Asked {
    epoch: u64,
    votes: BTreeSet<NodeId>,
    refusals: BTreeSet<NodeId>,
}

impl Cluster {
    /// The time after a vote for one replica of a failed master during which its other replicas get no vote.
    fn vote_pause(&self) -> Ms {
        (self.config.node_timeout_ms / 2).max(MIN_PAUSE_MS)
    }

    /// Pings the other replicas of our master, to exchange replication offsets with them.
    pub(super) fn hail_siblings(&mut self) {
        let Some(master) = self.members[self.me].master() else { return };
        let siblings: Vec<Key> =
            self.members.replicas_of(master).map(|(key, _)| key).filter(|key| *key != self.me).collect();
        for key in siblings {
            self.ping(key, Heartbeat::Ping);
        }
    }

    /// Starts an election if this replica has a reason to run and its delay has passed.
    pub(super) fn stand_if_due(&mut self) {
        let Some(master) = self.members[self.me].master() else { return };
        if self.has_set() && !self.planted.is(Mistake::ElectsAsUsual) {
            return self.election = Election::default();
        }
        let by_hand = self.may_take_over();
        let is_deferred = self.is_failover_paused() && !self.master_forgot() && self.may_stand(master);
        if is_deferred {
            self.deferred_at = self.now.ms;
            self.wake_at(self.now.ms + DEFERRED_CHECK_MS);
        }
        let is_unable = self.state.loading || self.is_leaving();
        if is_unable || !by_hand && (is_deferred || !self.may_stand(master)) {
            let obstacle = self.obstacle(master);
            if let Some(why) = obstacle.filter(|_| obstacle != self.election.obstacle) {
                self.log(Level::Warning, format!("Currently unable to failover: {why}"));
            }
            self.election = Election { obstacle, ..Election::default() };
            return;
        }
        let now = self.now.ms;
        let fed_until = self.fed_until(master);
        if fed_until > now && !by_hand {
            return self.wake_at(fed_until);
        }
        if self.election.since.is_none() {
            self.election.since = Some(now);
            self.hail_siblings();
        }
        if self.election.again_at > now {
            return self.wake_at(self.election.again_at);
        }
        let (rank, at) = if by_hand { (0, now) } else { self.turn(master) };
        if self.election.rank != Some(rank) {
            self.election.rank = Some(rank);
            let (delay, offset) = (at.saturating_sub(now), self.offset);
            let text = format!(
                "Start of election delayed for {delay} milliseconds (rank #{rank}, offset {offset})."
            );
            self.log(Level::Notice, text);
        }
        if at > now {
            return self.wake_at(at);
        }
        self.ask_for_votes(master, by_hand);
    }

    fn may_stand(&self, master: Key) -> bool {
        let has_failed = self.members[master].has_failed();
        self.can_replace_master() && (self.master_forgot() || has_failed && !self.is_outdated())
    }

    /// The reason why we are not a candidate although our master needs a successor, and what an operator can do.
    fn obstacle(&self, master: Key) -> Option<&'static str> {
        if !self.members[master].has_failed() && !self.master_forgot() {
            return None;
        }
        Some(if self.state.loading {
            "this replica is loading its data, and stands for election afterwards."
        } else if self.state.shuts_down {
            "this replica is shutting down. SHUTDOWN ABORT lets it stand for election."
        } else if self.config.replica_no_failover {
            "cluster-replica-no-failover is set. CLUSTER FAILOVER FORCE makes this replica the master."
        } else if self.is_failover_paused() && self.may_stand(master) {
            "cluster-failover-paused-until is set. `redoubtctl resume` ends the pause."
        } else if !self.can_replace_master() {
            "no master has slots, so nobody can vote. CLUSTER FAILOVER TAKEOVER makes this replica the master."
        } else if self.master_heard_at == NEVER {
            "this replica has not been in sync with its master since it started, so its data may be old. Start the master again, \
             or accept these data with CLUSTER FAILOVER FORCE. With cluster-replica-validity-factor 0 it stands by itself."
        } else {
            "Disconnected from master for longer than cluster-replica-validity-factor allows. Start the master again, or accept \
             this replica's data with CLUSTER FAILOVER FORCE."
        })
    }

    pub(super) fn is_failover_paused(&self) -> bool {
        self.now.unix_ms < self.config.failover_paused_until_ms
    }

    fn master_forgot(&self) -> bool {
        self.members[self.me].standing.master_forgot
    }

    /// Whether our data are too old for this replica to take over.
    fn is_outdated(&self) -> bool {
        let Config {
            node_timeout_ms: timeout,
            replica_validity_factor: factor,
            replica_ping_period_ms: period,
            ..
        } = self.config;
        // Do not count the node timeout: it passes for every replica before the master counts as failed.
        // Nor does a pause count, or no replica could take over after a long one.
        let age =
            self.now.ms.saturating_sub(self.master_heard_at.max(self.deferred_at)).saturating_sub(timeout);
        factor > 0 && (self.master_heard_at == NEVER || age > period + timeout * factor)
    }

    /// Our rank among the replicas of a failed master, and the time at which we may ask for votes.
    fn turn(&self, master: Key) -> (usize, Ms) {
        let since = self.election.since.unwrap_or(self.now.ms);
        let mine = self.merit(self.me);
        let siblings = || {
            let all = self.members.replicas_of(master);
            all.filter(|(key, node)| *key != self.me && !node.no_failover && node.is_up())
        };
        let rank = siblings().filter(|(key, _)| self.merit(*key) < mine).count();
        if rank > 0 {
            // A sibling that runs Redis ranks by offsets alone, and may wait for us although we are the last choice.
            let turns = rank + usize::from(self.members[self.me].standing.may_differ);
            return (rank, since + SECOND_RANK_MS + PER_RANK_MS * turns as Ms);
        }
        let asked_at = if self.master_forgot() { since } else { self.members[master].ailing_since };
        let all_told = siblings().all(|(_, node)| node.offset_at >= asked_at);
        let timeout = self.config.node_timeout_ms;
        let wait_for_siblings = (timeout / 30).clamp(*SIBLINGS_MS.start(), *SIBLINGS_MS.end());
        let before = self.members.voters().filter(|(_, n)| n.has_failed() && n.id < self.members[master].id);
        let apart = PER_FAILED_MASTER_MS * before.count() as Ms;
        (0, since + apart + if all_told { 0 } else { wait_for_siblings })
    }

    fn ask_for_votes(&mut self, master: Key, by_hand: bool) {
        if let Some(Asked { epoch, votes, .. }) = &self.election.asked {
            let text = format!(
                "Currently unable to failover: {} of the {} votes needed came for epoch {epoch}. If most masters are gone for \
                 good, CLUSTER FAILOVER TAKEOVER makes this replica the master.",
                votes.len(),
                self.quorum()
            );
            self.log(Level::Notice, text);
        }
        self.current_epoch += 1;
        let epoch = self.current_epoch;
        self.disk.dirty = true;
        self.log(Level::Notice, format!("Starting a failover election for epoch {epoch}."));
        // Repeat the verdict for voters that have missed it, but not once the master has answered: two replicas would
        // renew it for each other for ever.
        let node = &self.members[master];
        if node.has_failed() && node.answered_at.is_none_or(|at| at <= node.failed_at) {
            self.broadcast(self.header(), Body::Fail(node.id));
        }
        let mut header = self.header();
        header.marks.force = by_hand || self.master_forgot();
        self.broadcast(header, Body::VoteRequest);
        // Redis voters do not vote about the same master for two node timeouts, so asking them repeatedly only drives
        // the epoch up.
        let unanswered = self.election.attempts.saturating_sub(self.election.contested);
        let is_urgent = by_hand || self.master_forgot();
        let first = if is_urgent { self.vote_pause().min(URGENT_PAUSE_MS) } else { self.vote_pause() };
        let pause = (first << unanswered.min(8)).min(4 * self.config.node_timeout_ms);
        let again_at = self.now.ms + pause.max(MIN_PAUSE_MS) + self.random(100);
        self.election.attempts += 1;
        self.election.again_at = again_at;
        self.election.asked = Some(Asked { epoch, votes: BTreeSet::new(), refusals: BTreeSet::new() });
        self.wake_at(again_at);
    }

    pub(super) fn got_vote(&mut self, from: Key, header: &Header) {
        if self.is_late_to_take_over() {
            return;
        }
        let any_epoch = self.planted.is(Mistake::LateVotes);
        let Some(asked) = &mut self.election.asked else { return };
        if !self.members[from].is_voter() || header.current_epoch != asked.epoch && !any_epoch {
            return;
        }
        asked.votes.insert(header.sender);
        let (epoch, votes) = (asked.epoch, asked.votes.len());
        if votes + usize::from(self.planted.is(Mistake::NoMajority)) < self.quorum() {
            return;
        }
        self.log(Level::Notice, "Failover election won: I'm the new master.".into());
        self.state.was_elected = true;
        let me = &mut self.members[self.me];
        if me.config_epoch < epoch {
            me.config_epoch = epoch;
            self.log(Level::Notice, format!("configEpoch set to {epoch} after successful failover"));
        }
        self.take_over(true);
    }

    pub(super) fn vote_refused(&mut self, from: Key, epoch: u64, reason: Refusal) {
        let voters = self.members.voters().filter(|(_, node)| node.is_up()).count();
        let quorum = self.quorum();
        let Some(asked) = self.election.asked.as_mut().filter(|asked| asked.epoch == epoch) else { return };
        // Retry the election early only for vote refusals that a new epoch can change.
        if matches!(reason, Refusal::Other(_)) || !self.members[from].is_voter() {
            return;
        }
        asked.refusals.insert(self.members[from].id);
        if self.election.attempts >= HURRIED_ATTEMPTS {
            return;
        }
        self.election.contested += u32::from(asked.refusals.len() == 1);
        let is_lost = voters.saturating_sub(asked.refusals.len()) < quorum;
        self.election.asked.take_if(|_| is_lost);
        let again_at = self.now.ms + self.random(SPLIT_VOTE_MS) + if is_lost { 0 } else { CONTESTED_MS };
        self.election.again_at = self.election.again_at.min(again_at);
        self.wake_at(again_at);
    }

    /// Handles a replica's request for our vote.
    pub(super) fn vote_requested(&mut self, from: Key, header: &Header) {
        // Until our own takeover is on disk and announced, our old master votes for the shard.
        let told = self.disk.told().master.is_none();
        if !self.members[self.me].is_voter() || !told || self.is_in_doubt() {
            return;
        }
        let twice = self.planted.is(Mistake::VoteTwice);
        let refusal = if header.current_epoch < self.current_epoch {
            let (asked, current) = (header.current_epoch, self.current_epoch);
            Err((Some(Refusal::OldEpoch), format!("reqEpoch ({asked}) < curEpoch({current})")))
        } else if self.last_vote_epoch >= self.current_epoch && !twice {
            Err((Some(Refusal::AlreadyVoted), format!("already voted for epoch {}", self.current_epoch)))
        } else {
            self.weigh_request(from, header)
        };
        let name = self.name(from);
        match refusal {
            Ok(master) => {
                self.last_vote_epoch = self.current_epoch;
                self.members[master].voted = Some((from, self.now.ms));
                let epoch = self.current_epoch;
                self.cast(Ballot { to: header.sender, epoch });
                self.log(Level::Notice, format!("Failover auth granted to {name} for epoch {epoch}"));
            }
            Err((reason, why)) => {
                self.log(Level::Warning, format!("Failover auth denied to {name}: {why}"));
                if reason == Some(Refusal::StaleConfig) {
                    self.correct(from, header);
                }
                if let Some(reason) = reason.filter(|_| self.members[from].refusals) {
                    self.tell(from, Body::VoteRefused { epoch: header.current_epoch, reason });
                }
            }
        }
    }

    /// Decides whether a vote request with a current epoch is granted. Returns the master to be replaced, or the reason
    /// for refusing.
    fn weigh_request(&self, from: Key, header: &Header) -> Result<Key, (Option<Refusal>, String)> {
        let node = &self.members[from];
        if node.is_master() {
            return Err((None, "it is a master node".into()));
        }
        let Some(master) = node.master() else { return Err((None, "I don't know its master".into())) };
        if !self.members[master].has_failed() && !header.marks.force {
            return Err((None, "its master is up".into()));
        }
        if self.is_for_shard_with_set(master, header) {
            return Err((
                None,
                "its shard has an in-sync set, and only the set's record makes a master".into(),
            ));
        }
        // Delay only a vote for a rival replica: after a split vote the same replica asks again at once.
        let for_rival = self.members[master].voted.filter(|(replica, _)| *replica != from);
        let free_at = for_rival.map_or(0, |(_, at)| at + self.vote_pause());
        if self.now.ms < free_at && !self.planted.is(Mistake::VoteTwice) {
            let left = free_at - self.now.ms;
            return Err((None, format!("can't vote about this master before {left} milliseconds")));
        }
        if header.slots.is_empty() && self.members[master].slot_count > 0 {
            return Err((Some(Refusal::StaleConfig), "it does not know that its master has slots".into()));
        }
        for slot in header.slots.iter() {
            let Some(owner) = self.table.owner(slot).filter(|_| !self.table.unclaimed.contains(slot)) else {
                continue;
            };
            let epoch = self.members[owner].config_epoch;
            if epoch > header.config_epoch {
                let why = format!("slot {slot} epoch ({epoch}) > reqEpoch ({})", header.config_epoch);
                return Err((Some(Refusal::StaleConfig), why));
            }
        }
        Ok(master)
    }
}
