//! Atomic slot migration, without sockets, clocks or data: who serves the slots at each moment, whatever fails.
//!
//! ```text
//!  source                                      target
//!  Waiting    ── BEGIN ──────────────────────► Receiving   records "receiving": the slots' keys are hidden
//!  Copying    ── keys, and writes to them ───►
//!             ── functions, SAVE ────────────►             waits for its standby, and writes them to its disk
//!  Offering   records "offered", and waits for its replicas
//!  Holding    ── the last writes, TAKE ──────► Taking      records "taken", and waits for its replicas
//!  Given      ◄────────────────────── taken ── Serving     claims the slots on the bus
//!  Closing    ── DONE ───────────────────────►
//!  Clearing   deletes the keys                 Clearing    both delete their record
//! ```
//!
//! Clients wait only during `Holding`: two round trips, and no write of `nodes.conf`.
//!
//! A [`Record`] is part of a shard's data: replicas, snapshots and the append-only file have it at the same stream
//! position as the keys. So a promoted replica or a restarted master knows what it has to settle. The rules:
//!
//! 1. **The target's shard decides**, by its record "taken". The target serves when its replicas have that record.
//! 2. **A source that has offered does not guess.** It, or its successor, serves again only when the master of the target's shard
//!    has said that it did not take the slots and never will. No timeout replaces that answer.
//! 3. **An answer counts when the replicas of its sender have acknowledged a later write.** A replaced master cannot answer.
//! 4. **The bus follows the records.** The target outbids claims of the source's shard. Each side keeps its record until its
//!    `nodes.conf` and its replicas know the new owner, and the source keeps the keys for as long. A target that was
//!    replaced defends nothing.
//! 5. **The keys are on the target's disk before the source offers them.** A target that restarts from that state finds
//!    the record "receiving". It keeps the keys if its `nodes.conf` claims the slots; otherwise no node has received a
//!    claim, and the source has them.
//! 6. **The keys are also on each node of the target's standby by then**, if the source has a standby. The source's
//!    nodes there are about to delete them, and any one node may be all that a takeover finds of its shard. A new owner is
//!    known there at once, while the stream may lag. The shards of a standby that takes over stand at different moments, so
//!    their records cannot tell how a migration ended. They drop the records and delete nothing. Each serves the keys if
//!    the bus names its shard, and sets them aside if the bus names another.
//!
//! Between shards with in-sync sets (`insync`) no rule rests on the bus. "Its replicas" are then the set, and "know the new
//! owner" means that the shard's in-sync record lists the slots accordingly. The source gives the slots up on the target's
//! answer alone, and a request names the shard that it is for.
//!
//! A driver runs each job by itself: it calls [`Migrations::poll_output`], does what that says, and reports back to
//! [`Migrations::handle`]. A job has no deadline to ask for: after [`Next::Wait`] the driver polls again.

mod bus;
mod export;
mod import;
mod job;
mod message;
mod record;
#[cfg(test)]
mod sim;

use std::sync::Arc;

pub use import::AWAITS_STANDBY;
use job::Saving;
pub use job::{Job, Outcome, Phase, Progress, Side};
pub use message::{Answer, Request, Verb};
pub use record::{Record, Shards, Stage};
use redoubt_wire::slot_set::SlotSet;
pub use redoubt_wire::slot_set::{parse_ranges, ranges_text};

use super::id::NodeId;
use super::insync::Successor;
use super::mistakes::Mistake;
use super::{Cluster, Ms, Now};

/// The name of a migration has the form of a node's id.
pub type Name = NodeId;
/// An offset in the stream that a master sends to its replicas.
pub type Mark = u64;

/// The interface through which migrations access a node's data.
pub trait Data {
    /// Whether the node is a master for replication. With an in-sync set it is one a moment before the bus says so.
    fn is_master(&self) -> bool;
    /// Whether the replication stream may grow: the node is a master that has loaded its data, and writes are not
    /// paused.
    fn may_write(&self) -> bool;
    /// Writes the migration records into the stream, replacing the earlier ones, and asks the replicas for an
    /// acknowledgement.
    fn note(&mut self, records: &[Record]) -> Mark;
    /// Whether the given number of replicas have acknowledged the stream up to `mark`.
    fn is_kept(&self, mark: Mark, replicas: usize) -> bool;
    /// Whether the in-sync set has acknowledged the stream up to `mark`.
    fn is_kept_by_set(&self, mark: Mark) -> bool;
    /// Whether the given number of nodes at the other site have acknowledged the stream up to `mark`.
    fn is_kept_by_standby(&self, mark: Mark, nodes: usize) -> bool;
    /// Whether the in-sync set has fewer zones than `min-sync-zones`. Keys that came here would then be in one zone only.
    fn lacks_zone(&self) -> bool;
    /// The first of `slots` that has keys on this node, hidden or not.
    fn first_with_keys(&self, slots: &SlotSet) -> Option<u16>;
}

/// The parts of the node that migrations work with.
pub struct Host<'a> {
    /// The node's cluster membership.
    pub bus: &'a mut Cluster,
    /// The node's data.
    pub data: &'a mut dyn Data,
    /// The current time.
    pub now: Now,
    /// How long a migration continues without a sign of life from the other side (`repl-timeout`).
    pub timeout_ms: Ms,
    /// How long commands are held back before they are refused.
    pub pause_timeout_ms: Ms,
}

/// An event that the driver of a migration reports.
#[derive(Debug)]
pub enum Input {
    /// The other node's answer to [`Next::Ask`]. `Answer::Refused` also represents a failed connection.
    Answered(Answer),
    /// On either side: the target has written the keys to its disk, or has failed to for this reason.
    Saved(Result<(), String>),
    /// The target and its replicas have just confirmed all keys, and few writes are left to send.
    CaughtUp,
}

/// The next action for the driver of a migration job.
#[derive(Debug)]
pub enum Next {
    /// Send a request to a node, behind all writes that are still to be sent; then report [`Input::Answered`].
    Ask(NodeId, Box<Request>),
    /// Send keys and writes; report [`Input::CaughtUp`] when the target has nearly all.
    Copy,
    /// Write the dataset to disk, if the node's settings ask for persistence; then report [`Input::Saved`].
    Save,
    /// Delete some of the keys in the given slots.
    Delete(Arc<SlotSet>),
    /// Poll the job again in a moment.
    Wait,
    /// The job is over; there is nothing to do.
    End,
}

/// Where migrating slots are served, overriding the owner that the cluster bus names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// The slots' owner is being decided: commands wait.
    Held,
    /// The slots' owner has been undecided for too long: commands are refused.
    Nowhere,
    /// The slots are served at this node.
    Here,
    /// The slots are served at another node.
    At(NodeId),
}

/// A request from the other node of a migration that is not answered yet.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The unanswered request.
    pub request: Request,
    /// The answer, the stream offset that the replicas must acknowledge before it is sent, and the term of that offset.
    decided: Option<(Answer, Mark, u64)>,
}

impl Pending {
    /// Whether the request was carried out, although the answer may still wait.
    pub fn is_accepted(&self) -> bool {
        matches!(self.decided, Some((Answer::Ok, ..)))
    }
}

impl From<Request> for Pending {
    fn from(request: Request) -> Self {
        Pending { request, decided: None }
    }
}

/// The reason why a request cannot be answered yet.
pub type Delay = &'static str;

const FOR_REPLICAS: Delay = "a replica of it does not acknowledge its writes";

/// All migrations of a node.
#[derive(Debug, Default)]
pub struct Migrations {
    records: Vec<Record>,
    /// The running jobs, oldest first.
    jobs: Vec<Job>,
    /// The finished jobs, oldest first.
    past: Vec<Job>,
    /// The number of calls of [`Migrations::begin_term`].
    term: u64,
}

impl Migrations {
    /// The migration records, which are stored with the data.
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// Adopts the migration records that came with data: from our master's stream, or from a file.
    pub fn load(&mut self, records: Vec<Record>) {
        self.records = records;
    }

    /// The running migration jobs, oldest first.
    pub fn jobs(&self) -> &[Job] {
        &self.jobs
    }

    /// All remembered migration jobs, running or finished.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Job> {
        self.past.iter().chain(&self.jobs)
    }

    /// Mutable access to all remembered jobs.
    pub fn history_mut(&mut self) -> impl Iterator<Item = &mut Job> {
        self.past.iter_mut().chain(&mut self.jobs)
    }

    /// Forgets all finished jobs but the newest `kept`.
    pub fn trim(&mut self, kept: usize) {
        self.past.drain(..self.past.len().saturating_sub(kept));
    }

    /// Looks up a running job by name.
    pub fn job(&mut self, name: Name) -> Option<&mut Job> {
        self.jobs.iter_mut().find(|job| job.name == name)
    }

    /// Creates a job for each record that has none. A master calls this before it serves after a promotion or a start.
    pub fn inherit(&mut self, now: Now) {
        for record in &self.records {
            if self.jobs.iter().all(|job| job.name != record.name) {
                self.jobs.push(Job::inherit(record, now));
            }
        }
    }

    /// Starts all jobs again from their records, when an in-sync record makes this node the master. Another master may
    /// have acted since the jobs' last steps, and the shard's slots are now those of that record.
    ///
    /// Data from outside the set may be old, so an outsider drops its records "taken": the slots may have moved on. A standby
    /// drops all records (rule 6). Returns whether it has dropped any. The caller then writes the remaining
    /// records into the stream.
    pub fn begin_term(&mut self, now: Now, successor: Successor) -> bool {
        self.term += 1;
        let is_outdated = |record: &mut Record| match successor {
            Successor::Member => false,
            Successor::Outsider => record.stage == Stage::Taken,
            Successor::Standby => true,
        };
        let dropped = self.records.extract_if(.., is_outdated).count();
        for job in &mut self.jobs {
            match self.records.iter().find(|record| record.name == job.name) {
                Some(record) => *job = Job::inherit(record, now),
                None if job.outcome.is_none() => {
                    job.end(now, Outcome::Failed, "The shard's master was replaced")
                }
                None => {}
            }
        }
        self.inherit(now);
        dropped > 0
    }

    /// The slots whose routing on a master overrides the owner that the cluster bus names.
    pub fn services(&self) -> impl Iterator<Item = (&Arc<SlotSet>, Service)> {
        self.jobs.iter().filter_map(|job| {
            let service = match job.phase {
                Phase::Holding | Phase::InDoubt if job.overdue => Service::Nowhere,
                Phase::Holding | Phase::InDoubt => Service::Held,
                Phase::Given => Service::At(job.peer),
                Phase::Serving => Service::Here,
                _ => return None,
            };
            Some((&job.slots, service))
        })
    }

    /// Handles an event that the driver reports for a migration job.
    pub fn handle(&mut self, host: &mut Host<'_>, name: Name, input: Input) {
        match input {
            Input::Answered(answer) => self.answered(host, name, answer),
            Input::Saved(result) => self.saved(host, name, result),
            Input::CaughtUp => self.caught_up(host, name),
        }
    }

    /// Takes the steps that are due in a job, while its driver is busy with the last output.
    pub fn handle_timeout(&mut self, host: &mut Host<'_>, name: Name) {
        self.poll_output(host, name);
    }

    /// Takes the steps that are due in a job, and says what its driver does next.
    pub fn poll_output(&mut self, host: &mut Host<'_>, name: Name) -> Next {
        let Some(at) = self.jobs.iter().position(|job| job.name == name) else { return Next::End };
        host.bus.look_at_clock(host.now);
        let (job, records) = (&mut self.jobs[at], &mut self.records);
        job.overdue = host.now.ms >= job.since + host.pause_timeout_ms;
        let next = loop {
            let next = match (job.phase, job.side) {
                _ if host.awaits_record() => Some(Next::Wait),
                (Phase::Clearing, _) => Some(clear(job, records, host)),
                (_, Side::Source) => export::step(job, records, host),
                (_, Side::Target) => import::step(job, records, host),
            };
            if let Some(next) = next {
                break next;
            }
        };
        if matches!(next, Next::End) {
            self.past.push(self.jobs.remove(at));
        }
        self.defend(host.bus);
        next
    }

    fn answered(&mut self, host: &mut Host<'_>, name: Name, answer: Answer) {
        let Some(job) = self.job(name) else { return };
        let answer = match answer {
            // A node that knows nothing of migrations cannot speak for a shard with an in-sync set.
            Answer::Foreign if job.shards.is_some() => Answer::Refused(Answer::Foreign.complaint()),
            answer => answer,
        };
        match &answer {
            Answer::Refused(why) if job.outcome.is_none() => job.message.clone_from(why),
            Answer::Refused(_) => {}
            _ => job.heard = host.now,
        }
        match (answer, job.side) {
            (Answer::Cancelled, _) if job.phase.can_stop() || job.phase == Phase::Holding => {
                job.end(host.now, Outcome::Cancelled, "Cancelled on the other node");
            }
            (answer, Side::Source) => export::answered(job, host, answer),
            (answer, Side::Target) => import::answered(job, host, answer),
        }
    }

    fn saved(&mut self, host: &Host<'_>, name: Name, result: Result<(), String>) {
        let Some(job) = self.job(name) else { return };
        match result {
            Ok(()) => job.saving = Saving::Done,
            Err(why) => job.fail(host.now, &why),
        }
    }

    /// Answers a request from the other node of a migration.
    ///
    /// # Errors
    /// Returns the reason why the answer must wait. The caller tries again in a moment.
    pub fn answer(&mut self, host: &mut Host<'_>, pending: &mut Pending) -> Result<Answer, Delay> {
        host.bus.look_at_clock(host.now);
        if !host.is_master() {
            return Ok(Answer::Refused("it is a replica".into()));
        }
        let request = &pending.request;
        if let Some(why) = host.misfit(request) {
            return Ok(Answer::Refused(why.into()));
        } else if host.awaits_record() {
            return Err("it waits for the record of its in-sync set");
        } else if matches!(request.verb, Verb::Begin | Verb::Sync) && host.data.lacks_zone() {
            return Err("its in-sync set has fewer zones than min-sync-zones");
        }
        pending.decided.take_if(|(.., term)| *term != self.term);
        if let Some(job) = self.job(request.name) {
            job.heard = host.now;
        }
        let (answer, mark, _) = match &pending.decided {
            Some(decided) => decided,
            None => {
                let answer = match request.verb {
                    Verb::Hello | Verb::Scripts => return Ok(Answer::Ok),
                    Verb::Save => return Ok(self.save(host, request.name)),
                    Verb::Take => return self.take(host, request),
                    Verb::Export => return Ok(self.export_on_request(host, request)),
                    Verb::Done | Verb::Cancel => return Ok(self.close(host, request)),
                    _ if !host.may_decide() => return Err("its writes are paused, or it lacks a majority"),
                    Verb::Begin => self.begin(host, request)?,
                    Verb::Sync => self.receiving(request.name).map_or_else(|refusal| refusal, |_| Answer::Ok),
                    Verb::Outcome => self.outcome(host, request),
                    Verb::Offer => self.offer(host, request),
                };
                self.defend(host.bus);
                pending.decided.insert((answer, host.data.note(&self.records), self.term))
            }
        };
        if host.is_kept(*mark) { Ok(answer.clone()) } else { Err(FOR_REPLICAS) }
    }

    /// The first of `slots` that a migration job still moves.
    fn first_moving(&self, slots: &SlotSet, except: Option<Name>) -> Option<u16> {
        let moves = |job: &&Job| !job.phase.is_decided() && Some(job.name) != except;
        self.jobs.iter().filter(moves).find_map(|job| job.slots.common(slots).iter().next())
    }
}

/// The last step of every job: deletes the keys of its slots unless the slots are ours, and then its record.
fn clear(job: &Job, records: &mut Vec<Record>, host: &mut Host<'_>) -> Next {
    if !host.is_master() || records.iter().all(|record| record.name != job.name) {
        return Next::End;
    }
    if !host.may_decide() {
        return Next::Wait;
    }
    let foreign = job.slots.without(host.own()).without(&host.open_slots());
    if host.data.first_with_keys(&foreign).is_some() && !host.planted(Mistake::KeysLeftBehind) {
        return Next::Delete(Arc::new(foreign));
    }
    records.retain(|record| record.name != job.name);
    host.data.note(records);
    Next::End
}
