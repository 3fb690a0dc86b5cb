//! The parts that both modes' leaders share around their [round](crate::round): the purposes of a change, the pace of their
//! attempts, and the record that follows from a plan.

use std::collections::BTreeSet;

use crate::record::{EPOCHS_OF_TAKEOVER, EPOCHS_WITHOUT_MAJORITY, Holder, Record, Seat};
use crate::{CopyId, Ending, Ms, Set, Settings};

/// How long a step of a change may take at the first attempt.
pub const STEP_MS: Ms = 1000;
/// How long a leader waits for answers that are useful but not required.
pub const STRAGGLERS_MS: Ms = 50;
/// The pause after the first failed attempt.
const FIRST_PAUSE_MS: Ms = 25;

/// The outcome of a step: whether another step may follow at once, or why the change fails.
pub type Stepped = Result<bool, String>;

/// The purpose of a change of the record. `C` is the cause of a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose<C> {
    /// Create a record where none is in force.
    Start,
    /// Cancel a shard's first record that was never told.
    Withdraw,
    /// The master serves under the newest record, and needs the next one.
    Amend,
    /// Like `Amend`, but no client waits for it: a change of the voters, of the timeout T, or of an address.
    Tidy,
    /// The record's master has to go through the `ask` and `tell` steps again.
    Reappoint,
    /// An operator has restored a backup on the record's master. The set begins anew with that copy.
    Restore,
    /// The record gets another master, by a failover with this cause.
    Replace(C),
    /// The Sentinels end an automatic set, whether or not its master is in reach.
    End(Ending),
    /// The Sentinels have lost their records or their seats, and make a new record from what the nodes know.
    Refound,
}

impl<C> Purpose<C> {
    /// Whether the master goes on serving, and need not be asked.
    pub fn is_amendment(self) -> bool {
        matches!(self, Purpose::Amend | Purpose::Tidy | Purpose::End(_))
    }
}

/// A change that is due, while its leader waits for its time to run for election.
#[derive(Clone, Copy, Debug)]
pub struct DueChange<C> {
    pub purpose: Purpose<C>,
    pub since: Ms,
    /// The earliest time for the next attempt.
    pub from: Ms,
    pub failures: u32,
}

impl<C> DueChange<C> {
    /// Whether a change that is no longer due is forgotten. Its failures count for a while, since its reason may come and go.
    pub fn has_lapsed(&self, now: Ms) -> bool {
        self.failures == 0 || now > self.from + STEP_MS
    }

    /// Counts a failed attempt, and puts the next one off by [`pause_ms`].
    pub fn fail(&mut self, now: Ms, random_below: impl FnOnce(Ms) -> Ms) {
        self.from = now + pause_ms(self.failures, random_below);
        self.failures += 1;
    }
}

/// The pause after `failures` failed attempts: 25 ms, doubled up to 3.2 s, plus up to half as much at random.
pub fn pause_ms(failures: u32, random_below: impl FnOnce(Ms) -> Ms) -> Ms {
    let pause = FIRST_PAUSE_MS << failures.min(7);
    pause + random_below(pause / 2)
}

/// The epoch of a candidate that knows of none above `known`.
pub fn next_epoch(known: u64, lacks_majority: bool, stands_by: bool) -> u64 {
    known.saturating_add(match (lacks_majority, stands_by) {
        (false, _) => 1,
        (true, false) => EPOCHS_WITHOUT_MAJORITY,
        (true, true) => EPOCHS_OF_TAKEOVER,
    })
}

/// The reason why a due change cannot be made, which is logged once if it lasts.
#[derive(Clone, Debug, Default)]
pub struct Blockage {
    pub why: Option<String>,
    /// The time at which the reason is logged, unless it was already.
    pub log_at: Option<Ms>,
}

impl Blockage {
    /// Notes the present reason. Returns it once, when it has lasted for `lasting_ms`.
    pub fn note(&mut self, why: Option<&String>, now: Ms, lasting_ms: Ms) -> Option<&String> {
        if self.why.as_ref() != why {
            *self = Blockage { why: why.cloned(), log_at: why.map(|_| now + lasting_ms) };
        }
        self.log_at.take_if(|at| *at <= now).and(self.why.as_ref())
    }
}

/// The facts about the next record that a leader has decided.
#[derive(Clone, Debug)]
pub struct Outline<'a, A> {
    pub epoch: u64,
    pub is_amendment: bool,
    pub master: Holder<A>,
    pub set: &'a Set,
    pub settings: Settings,
    pub ack_timeout_ms: Ms,
    /// The new list of seats, if it changes.
    pub seats: Option<BTreeSet<Seat>>,
}

impl<A: Clone> Outline<'_, A> {
    /// The record that follows `base`. A member that the leader cannot `locate` keeps its address. `None` if neither has seats.
    pub fn record(self, base: Option<&Record<A>>, locate: impl Fn(CopyId) -> Option<A>) -> Option<Record<A>> {
        let amended = if self.is_amendment { base } else { None };
        let (seats, former_seats) = match (self.seats, amended) {
            (Some(seats), Some(base)) => (seats, base.seats.clone()),
            (Some(seats), None) => (seats, BTreeSet::new()),
            // The master was told the record with both lists, so the former one can go.
            (None, Some(base)) => (base.seats.clone(), BTreeSet::new()),
            (None, None) => (base?.seats.clone(), base?.former_seats.clone()),
        };
        let old_address =
            |copy| base?.replicas.iter().chain([&base?.master]).find(|old| old.copy == copy)?.addr.clone();
        let replicas = self.set.0.iter().filter(|copy| **copy != self.master.copy);
        Some(Record {
            epoch: self.epoch,
            appointed: amended.map_or(self.epoch, |base| base.appointed),
            config_epoch: 0,
            settings: self.settings,
            ack_timeout_ms: self.ack_timeout_ms,
            replicas: replicas
                .map(|&copy| Holder { copy, addr: locate(copy).or_else(|| old_address(copy)) })
                .collect(),
            master: self.master,
            seats,
            former_seats,
        })
    }
}

impl<A: crate::record::Address> Record<A> {
    /// Whether the record's master, which serves the record of epoch `told`, may get the set that it wishes for (rule 4).
    /// Otherwise it has to be appointed again: it may not wait for the copies of a record that it was not told.
    pub fn may_amend(&self, told: u64) -> bool {
        told == self.epoch
    }

    /// The settings as SENTINEL INSYNC and CLUSTER INSYNC show them.
    pub fn setting_fields(&self) -> impl Iterator<Item = (&'static str, String)> {
        let Settings { serving, target, is_automatic, .. } = self.settings;
        [
            ("target-sync-replicas", if is_automatic { "auto".into() } else { target.to_string() }),
            ("min-sync-replicas", self.settings.min.to_string()),
            ("max-unacknowledged-ms", self.settings.max_unacknowledged_ms.to_string()),
            ("patience-ms", self.ack_timeout_ms.to_string()),
        ]
        .into_iter()
        .chain(serving.is_named().then(|| ("serving-site", serving.to_string())))
    }
}
