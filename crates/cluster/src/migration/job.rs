//! One migration as one of its two nodes sees it: its phase, its outcome, and how far it has come.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::{Host, Mark, Name, Next, Record, Request, Shards, Stage, Verb};
use crate::id::NodeId;
use crate::{Ms, Now};

/// The delay between two queries for a migration's outcome. It doubles from the first value up to the last.
const FIRST_PAUSE_MS: Ms = 20;
const LAST_PAUSE_MS: Ms = 500;

/// This node's side of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The slots leave this node.
    Source,
    /// The slots arrive at this node.
    Target,
}

/// The phase of a migration job. The module documentation shows the usual order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The source waits for the target to accept the migration.
    Waiting,
    /// The source sends keys and writes.
    Copying,
    /// As `Copying`, while the record "offered" is on its way to the source's replicas.
    Offering(Mark),
    /// The source holds commands back, and asks the target to take the slots.
    Holding,
    /// The source does not know whether the target has taken the slots.
    InDoubt,
    /// The target has taken the slots; the source waits for the cluster bus to confirm the new owner.
    Given,
    /// The source tells the target that it will send no more requests.
    Closing,
    /// The target asks the source to send the slots.
    Requesting,
    /// The target waits for the source to begin.
    Expecting,
    /// The target stores what the source sends.
    Receiving,
    /// The target found the record "taken" in its data, and asks the source whether that record is still valid.
    Inherited,
    /// The record "taken" is on its way to the target's replicas. Holds its stream offset once it is written.
    Taking(Option<Mark>),
    /// The target serves the slots, and waits for the cluster bus to show it as their owner.
    Serving,
    /// The migration's outcome is known; leftover keys are being deleted.
    Clearing,
}

impl Phase {
    /// Whether this side may still abort the migration by itself.
    pub fn can_stop(self) -> bool {
        use Phase::{Copying, Expecting, Offering, Receiving, Requesting, Waiting};
        matches!(self, Waiting | Copying | Offering(_) | Requesting | Expecting | Receiving)
    }

    /// Whether this side of the migration knows which node has the slots.
    pub fn is_decided(self) -> bool {
        matches!(self, Phase::Given | Phase::Closing | Phase::Serving | Phase::Clearing)
    }

    pub(super) fn has_taken(self) -> bool {
        matches!(self, Phase::Inherited | Phase::Taking(_) | Phase::Serving)
    }
}

/// How a migration job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The target owns the slots.
    Success,
    /// An operator cancelled the migration.
    Cancelled,
    /// The migration was stopped by something other than an operator.
    Failed,
}

/// Whether the target has the keys at its standby, and on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Saving {
    NotAsked,
    /// The target waits for its standby. Holds the offset to be acknowledged once that is written, and the deadline.
    AwaitsStandby(Option<Mark>, Ms),
    Asked,
    Done,
}

/// A migration's progress figures for operators, which the driver updates.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The number of keys that the migration has sent.
    pub keys_done: u64,
    /// The number of keys in the slots being moved.
    pub keys_total: u64,
    /// Bytes of keys and writes that were sent.
    pub bytes_done: u64,
    /// The estimated time for the remaining keys, at the current speed.
    pub eta_ms: Option<u64>,
    /// An operator has paused the copying of keys.
    pub paused: bool,
    /// How long commands were held back during the handover, in microseconds.
    pub write_pause_us: u64,
}

/// One side's state of a migration.
#[derive(Clone, Debug)]
pub struct Job {
    /// The migration's name, the same on both nodes.
    pub name: Name,
    /// Whether this node is the source or the target.
    pub side: Side,
    /// The other node of the migration, or its successor.
    pub peer: NodeId,
    /// The two shards, if they have in-sync sets.
    pub shards: Option<Shards>,
    /// The target has asked the source about an inherited record, as it does only without an in-sync set.
    pub(super) has_asked_source: bool,
    /// The slots being moved.
    pub slots: Arc<SlotSet>,
    /// The job's current phase.
    pub phase: Phase,
    /// The job's outcome, once it is known.
    pub outcome: Option<Outcome>,
    /// The reason for the migration's outcome, or the last error so far.
    pub message: String,
    /// The number of times that the other node was asked for the migration's outcome.
    pub retries: u32,
    /// When the job began.
    pub created: Now,
    /// When the job entered its current phase.
    pub updated: Now,
    /// When the other node of the migration last showed a sign of life.
    pub heard: Now,
    /// The job has been in its phase for longer than commands may wait.
    pub overdue: bool,
    /// The progress of copying the keys.
    pub progress: Progress,
    /// The time from which `overdue` is counted.
    pub(super) since: Ms,
    /// The source has said that it will send no more requests.
    pub(super) released: bool,
    pub(super) saving: Saving,
    /// The source's shard had a standby when the copying began.
    pub(super) source_has_standby: bool,
    /// The outcome is open, and no node of the other shard is left to tell it.
    pub(super) is_orphan: bool,
    ask_at: Ms,
}

impl Job {
    pub(super) fn new(
        name: Name,
        side: Side,
        (peer, shards): (NodeId, Option<Shards>),
        slots: Arc<SlotSet>,
        phase: Phase,
        now: Now,
    ) -> Job {
        Job {
            name,
            side,
            peer,
            shards,
            has_asked_source: false,
            slots,
            phase,
            outcome: None,
            message: String::new(),
            retries: 0,
            created: now,
            updated: now,
            heard: now,
            overdue: false,
            progress: Progress::default(),
            since: now.ms,
            released: false,
            saving: Saving::NotAsked,
            source_has_standby: false,
            is_orphan: false,
            ask_at: now.ms,
        }
    }

    /// The job that settles a record which this node has found in its data.
    pub(super) fn inherit(record: &Record, now: Now) -> Job {
        let (side, phase) = match record.stage {
            Stage::Offered => (Side::Source, Phase::InDoubt),
            Stage::Receiving => (Side::Target, Phase::Receiving),
            Stage::Taken => (Side::Target, Phase::Inherited),
        };
        let mut job =
            Job::new(record.name, side, (record.peer, record.shards), record.slots.clone(), phase, now);
        job.fail(now, "The target was restarted or replaced during the import");
        job
    }

    /// Fails the job, unless the handover has begun.
    pub fn fail(&mut self, now: Now, why: &str) {
        if self.phase.can_stop() {
            self.end(now, Outcome::Failed, why);
        }
    }

    /// Cancels the job at an operator's request, unless the handover has begun and the other shard still exists.
    /// Returns whether it did.
    pub fn cancel(&mut self, now: Now) -> bool {
        let stops = self.phase.can_stop() || self.phase == Phase::InDoubt && self.is_orphan;
        if stops {
            self.end(now, Outcome::Cancelled, "Cancelled by an operator");
        }
        stops
    }

    /// Pauses or resumes the source's copying of keys. Returns whether that changed anything.
    pub fn pause(&mut self, paused: bool) -> bool {
        let copies = matches!(self.phase, Phase::Waiting | Phase::Copying);
        copies && std::mem::replace(&mut self.progress.paused, paused) != paused
    }

    /// Whether the target has saved the keys to its disk, if its settings require that.
    pub fn is_saved(&self) -> bool {
        self.saving == Saving::Done
    }

    /// Builds a request about this job, with the node `me` as its sender.
    pub fn request(&self, verb: Verb, me: NodeId) -> Request {
        Request {
            verb,
            name: self.name,
            from: me,
            slots: self.slots.clone(),
            bytes_sent: self.progress.bytes_done,
            shards: self.shards,
            has_standby: verb == Verb::Begin && self.source_has_standby,
        }
    }

    pub(super) fn end(&mut self, now: Now, outcome: Outcome, why: &str) {
        (self.outcome, self.message) = (Some(outcome), why.into());
        (self.progress.paused, self.progress.eta_ms) = (false, Some(0));
        self.enter(Phase::Clearing, now);
    }

    pub(super) fn enter(&mut self, phase: Phase, now: Now) {
        (self.phase, self.updated) = (phase, now);
        if phase == Phase::InDoubt {
            // Keep `since` and query the other node at once: clients have been waiting since `Holding`.
            self.ask_at = now.ms;
        } else {
            // Delay the first query for the outcome: without a failure, none is needed.
            (self.since, self.overdue, self.ask_at) = (now.ms, false, now.ms + LAST_PAUSE_MS);
        }
    }

    pub(super) fn ask(&self, host: &Host<'_>, verb: Verb) -> Next {
        Next::Ask(self.peer, self.request(verb, host.bus.id()).into())
    }

    /// Repeats a request to the other node of the migration, with a growing delay.
    pub(super) fn ask_again(&mut self, host: &Host<'_>, verb: Verb) -> Next {
        if host.now.ms < self.ask_at {
            return Next::Wait;
        }
        self.ask_at = host.now.ms + (FIRST_PAUSE_MS << self.retries.min(8)).min(LAST_PAUSE_MS);
        self.retries = self.retries.saturating_add(1);
        self.ask(host, verb)
    }

    /// Puts this job's record into `records`, replacing an earlier one.
    pub(super) fn record(&self, stage: Stage, records: &mut Vec<Record>) {
        records.retain(|record| record.name != self.name);
        let Job { name, peer, shards, .. } = *self;
        records.push(Record { name, stage, peer, shards, slots: self.slots.clone() });
    }
}
