//! Decides for each slot whether its source shard can continue from the target's mark, and gets what is needed for that:
//! the stream from the oldest such mark on, and a snapshot if any slot has to be copied.
//!
//! One rule covers a backlog that is too short, a failover that lost writes, a slot that changed its shard, and a copy
//! that was interrupted: the slot is *stale*, and is copied again from its present owner. Streams and snapshots outlive a
//! pass, so a failure of the target costs the source nothing.

use std::sync::Arc;
use std::time::Duration;

use redoubt_admin::deployment::Mode;
use redoubt_admin::deployment::side::Side;
use redoubt_admin::link::Address;
use redoubt_admin::link::sync::download;
use redoubt_admin::transfer::packer::Packer;
use redoubt_admin::transfer::spool::Spool;
use redoubt_admin::{Error, Result};
use redoubt_wire::slot_set::SlotSet;

use super::layout::{self, Shard};
use super::position::{History, Lineage, Mark, Point};
use super::rules::Scope;
use super::snapshot::Snapshot;
use super::tap::{self, Tap};
use super::{Move, Ticker, check, joined_thread, now_ms, scan};
use crate::table::size;

/// A deployment that is being moved.
pub struct Source {
    pub side: Arc<Side>,
    taps: Vec<Arc<Tap>>,
    /// The snapshots that are not yet copied, each with its place in the stream.
    pub snapshots: Vec<(Point, Arc<Snapshot>)>,
}

/// One shard of the source during one pass.
pub struct Lane<T = Arc<Tap>> {
    pub shard: Shard,
    pub lineage: Lineage,
    pub tap: T,
    pub stale: SlotSet,
    /// The snapshot for the stale slots, if there are any.
    pub snapshot: Option<(Point, Arc<Snapshot>)>,
}

/// A lane that may still lack its tap and its snapshot.
type Draft = Lane<Option<Arc<Tap>>>;

/// The settings with which a thread takes the snapshot of a source master.
#[derive(Clone, Copy)]
struct Order<'a> {
    side: &'a Arc<Side>,
    scope: &'a Scope,
    packer: &'a Packer,
    scans: bool,
}

impl Source {
    pub fn new(side: Side) -> Source {
        Source { side: Arc::new(side), taps: Vec::new(), snapshots: Vec::new() }
    }

    /// Returns a lane for each shard, for a target that has these marks.
    pub fn attach(&mut self, job: &Move<'_>, marks: &[Mark]) -> Result<Vec<Lane>> {
        let shards = layout::look(&self.side)?.into_iter().filter(|shard| !shard.slots.is_empty());
        let mut drafts = shards.map(|shard| self.draft(job, shard, marks)).collect::<Result<Vec<_>>>()?;
        self.taps = drafts.iter().filter_map(|draft| draft.tap.clone()).collect();
        self.snapshots = drafts.iter().filter_map(|draft| draft.snapshot.clone()).collect();
        self.take_snapshots(job, &mut drafts)?;
        let lane = |Draft { shard, lineage, tap, stale, snapshot }| {
            Some(Lane { shard, lineage, tap: tap?, stale, snapshot })
        };
        Ok(drafts.into_iter().filter_map(lane).collect())
    }

    fn draft(&mut self, job: &Move<'_>, shard: Shard, marks: &[Mark]) -> Result<Draft> {
        let address = &shard.link.address;
        let is_live = |tap: &&Arc<Tap>| {
            let state = tap.0.state();
            state.failure.is_none() && state.address == *address
        };
        let live = self.taps.iter().find(is_live).cloned();
        let lineage = if job.args.scan {
            check::demand_events(&shard)?;
            let (history, offset) = live.as_ref().map_or((History::random(), 0), |tap| tap.0.end());
            Lineage { history, offset, former: None, backlog: None }
        } else {
            let silent =
                || Error::refused(format!("Node {address} does not show its replication id. Pass --scan."));
            Lineage::of(&shard.info).ok_or_else(silent)?
        };
        let now_ms = now_ms();
        let held = |slot: u16| {
            marks[usize::from(slot)].point(now_ms).filter(|at| lineage.holds(at.history, at.offset))
        };
        let oldest =
            shard.slots.iter().filter_map(held).filter(|at| lineage.continues(at.history, at.offset));
        let live = live.filter(|tap| tap.0.end().0 == lineage.history);
        let tap = self.tap_from(address, &lineage, live, oldest.map(|at| at.offset).min())?;
        let first = tap.as_ref().map_or(u64::MAX, |tap| tap.0.spool.range().start);
        let mut stale: SlotSet =
            shard.slots.iter().filter(|slot| held(*slot).is_none_or(|at| at.offset < first)).collect();
        // Where neither side is a cluster, a command may join any two slots. So all have to be at one offset.
        if shard.mode != Mode::Cluster && job.target.mode != Mode::Cluster && !stale.is_empty() {
            stale = SlotSet::full();
        }
        let serves = |(at, snapshot): &&(Point, Arc<Snapshot>)| {
            let covers = stale.without(&snapshot.slots).is_empty();
            !stale.is_empty() && covers && lineage.holds(at.history, at.offset) && at.offset >= first
        };
        let snapshot = self.snapshots.iter().find(serves).cloned();
        Ok(Draft { shard, lineage, tap, stale, snapshot })
    }

    /// The tap that reaches back furthest: one that exists, or a new one from the backlog's `oldest` useful offset.
    fn tap_from(
        &mut self,
        address: &Address,
        lineage: &Lineage,
        live: Option<Arc<Tap>>,
        oldest: Option<u64>,
    ) -> Result<Option<Arc<Tap>>> {
        let reaches = |tap: &Arc<Tap>| oldest.is_none_or(|oldest| tap.0.spool.range().start <= oldest);
        if let Some(tap) = live.filter(reaches) {
            return Ok(Some(tap));
        }
        let continues = |tap: &Arc<Tap>| {
            let (history, offset) = tap.0.end();
            lineage.continues(history, offset) && reaches(tap)
        };
        let broken = self.taps.iter().position(continues);
        let (history, spool) = match (broken.map(|at| &self.taps[at]), oldest) {
            (Some(tap), _) => {
                tap.stop();
                (tap.0.end().0, tap.0.spool.clone())
            }
            (None, Some(oldest)) => (lineage.history, Spool::new(oldest)),
            (None, None) => return Ok(None),
        };
        let tap = Arc::new(Tap::follow(&self.side, tap::introduce(&self.side, address)?, history, spool)?);
        drop(broken.map(|at| self.taps.remove(at)));
        self.taps.push(tap.clone());
        Ok(Some(tap))
    }

    /// Takes the snapshots that are missing, of all shards side by side.
    fn take_snapshots(&mut self, job: &Move<'_>, drafts: &mut [Draft]) -> Result {
        let order = Order { side: &self.side, scope: &job.scope, packer: &job.packer, scans: job.args.scan };
        let wanting = drafts.iter_mut().filter(|draft| !draft.stale.is_empty() && draft.snapshot.is_none());
        let mut wanting: Vec<_> = wanting.map(|draft| (draft, Spool::new(0))).collect();
        let spools: Vec<Arc<Spool>> = wanting.iter().map(|(_, spool)| spool.clone()).collect();
        for (Draft { shard, .. }, _) in &wanting {
            job.say(format_args!(">>> Taking a snapshot of {}", shard.link.address));
        }
        let outcome = std::thread::scope(|scope| {
            let threads: Vec<_> = wanting
                .iter_mut()
                .map(|(draft, spool)| scope.spawn(move || order.take(draft, spool)))
                .collect();
            let mut ticker = Ticker::new();
            while !threads.iter().all(|thread| thread.is_finished()) {
                std::thread::sleep(Duration::from_millis(5));
                if ticker.is_due() {
                    job.say(format_args!("Received {}.", size(spools.iter().map(|it| it.range().end).sum())));
                }
            }
            threads.into_iter().map(joined_thread).fold(Ok(()), Result::and)
        });
        self.taps = drafts.iter().filter_map(|draft| draft.tap.clone()).collect();
        self.snapshots = drafts.iter().filter_map(|draft| draft.snapshot.clone()).collect();
        outcome
    }
}

impl Order<'_> {
    /// Gives the draft a snapshot, and a tap that has the stream from the snapshot on.
    fn take(self, draft: &mut Draft, spool: &Arc<Spool>) -> Result {
        let address = &draft.shard.link.address.clone();
        let (history, offset) = if self.scans {
            let tap = match draft.tap.take() {
                Some(tap) => tap,
                None => Arc::new(scan::listen(self.side, address, self.scope)?),
            };
            let feed = &draft.tap.insert(tap).0;
            let place = feed.end();
            scan::snapshot(self.side, address, self.scope, spool, feed)?;
            place
        } else {
            // The second link is ready beforehand, since the backlog has to last until it asks.
            let (link, second) = (tap::introduce(self.side, address)?, tap::introduce(self.side, address)?);
            let (history, offset) = tap::request_snapshot(&link)?;
            match &draft.tap {
                Some(tap) if tap.0.end().0 == history && tap.0.spool.range().start <= offset => {}
                Some(_) => {
                    return Err(Error::passing(format!(
                        "The snapshot of {address} does not fit its stream."
                    )));
                }
                None => {
                    draft.tap = Some(Arc::new(Tap::follow(self.side, second, history, Spool::new(offset))?))
                }
            }
            download(&link, drop, |chunk| spool.append(chunk).map_err(Error::refused))?;
            (history, offset)
        };
        let name = format!("the snapshot of {address}");
        let snapshot =
            Snapshot::inspect(name, spool.clone(), draft.shard.slots.clone(), self.scope, self.packer)?;
        draft.snapshot = Some((Point { history, offset, db: snapshot.stream_db }, Arc::new(snapshot)));
        // A master that had no backlog has begun a new history for this snapshot.
        draft.lineage.history = history;
        Ok(())
    }
}
