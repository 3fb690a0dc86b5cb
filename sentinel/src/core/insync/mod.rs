//! The Sentinels' side of the in-sync set: they remember which copies hold every acknowledged write.
//!
//! [`redoubt_insync`] has the rules and the argument. Here a master's *record* is a register in the manner of Paxos. Every change of
//! it is an election, be it a failover or one replica more in the set:
//!
//! ```text
//! look    the nodes say something else than the record    plan.rs says what would fix that
//! consult SENTINEL INSYNC <name> CONSULT <report>         only if the master wants to drop a replica
//! vote    SENTINEL INSYNC <name> VOTE <report>            each answer brings the voter's record
//! read    INFO of the nodes                               the plan is made again, from these answers alone
//! yield   CLIENT PAUSE, SLAVEOF INSYNC "… yield"          only if a living master hands over
//! ask     SLAVEOF INSYNC "… ask …"                        unless the master serves the newest record
//! write   SENTINEL INSYNC <name> WRITE <report>           until a majority has it on disk
//! tell    SLAVEOF INSYNC "… tell …"                       then replicas, Sentinels and clients hear of it
//! ```
//!
//! A leader may die at any step. The nodes then differ from the record, so the next check finds work.
//!
//! `record` has the report, `peers` the messages between Sentinels, `seats` says which Sentinels count, and
//! `nodes` what the nodes say. `stand` goes through the steps up to the reading, `lead` through the others. `objection`
//! keeps a master from making itself irreplaceable, and `view` puts the reports before the planner. `follow` makes
//! addresses and replicas follow the record, and `show` explains. `founding` chooses the first master of listed nodes.
//!
//! These elections share the master's `leader-epoch` with the ordinary ones, so no epoch has two leaders. The current epoch and the
//! config epoch move only with the address: scripts and agents notice no change of the set.

mod follow;
mod founding;
mod lead;
mod nodes;
mod objection;
mod peers;
mod plan;
mod record;
mod seats;
mod show;
mod stand;
mod view;

pub use nodes::Seen;
pub use record::{NO_PORT, Report};
use redoubt_insync::CopyId;
use redoubt_insync::plan::Stopwatch;
pub use redoubt_insync::record::{Record, Seat};

use self::stand::Phase;
use super::Core;
use super::model::Cause;
use super::timers::Ms;

/// A Sentinel's state for one master's in-sync set.
#[derive(Debug, Default)]
pub struct InSync {
    /// The newest in-sync record that we know. It may never have reached a majority.
    pub(super) record: Option<Record>,
    /// The random part of our [`Seat`].
    pub(super) id: Option<u64>,
    /// Whether there is a record, or a node reports an in-sync set. Otherwise this module does nothing.
    is_concerned: bool,
    /// The highest epoch that another Sentinel has promised.
    promised_elsewhere: u64,
    /// The highest config epoch that another Sentinel reports to its clients.
    named_elsewhere: u64,
    change: Option<stand::Change>,
    due_change: Option<stand::DueChange>,
    /// The Sentinel that has our vote and has not finished: its id, its epoch, and since when.
    at_work: Option<(String, u64, Ms)>,
    /// An operator's failover that has not begun, and the time at which it expires.
    order: Option<(Cause, Ms)>,
    /// The copies that failed to obey an `ask` order, the latest last. Other copies are asked first.
    disobedient: Vec<CopyId>,
    /// How often the current master has paused its writes for us without a handover following, and when it may be
    /// paused again.
    yields: (u32, Ms),
    /// Our objection to the master's wish to drop a replica.
    objection: Option<objection::Objection>,
    /// The time for which the nodes that could go on have waited for absent ones.
    stopwatch: Stopwatch,
    /// The config epoch of the last failover that we led, and its cause.
    led: Option<(u64, Cause)>,
    /// The epoch in which a record's master was appointed (`appointed`), and when we first saw that master serve.
    master_seen: Option<(u64, Ms)>,
    /// The record that was last announced in events.
    announced: Option<Record>,
    /// The reason why a due change cannot be made, and when to log it.
    obstacle: Option<(String, Option<Ms>)>,
}

impl InSync {
    /// Creates the in-sync state at startup, from what the file holds.
    pub(super) fn stored(id: Option<u64>, record: Option<Record>) -> InSync {
        InSync { id, is_concerned: record.is_some(), announced: record.clone(), record, ..InSync::default() }
    }

    /// The in-sync record, unless it says that the in-sync set is turned off.
    pub(super) fn in_force(&self) -> Option<&Record> {
        self.record.as_ref().filter(|record| record.settings.is_on())
    }

    /// Whether the master's replies wait for an in-sync set.
    pub(super) fn replies_wait(&self) -> bool {
        self.in_force().is_some_and(|record| record.settings.replies_wait())
    }

    /// Checks the rules between the record, our change of it, and `promised`, the epoch of our last vote.
    pub(super) fn check(&self, promised: u64) {
        debug_assert!(self.epoch() <= promised, "no vote is given below the epoch of our record (rule 2)");
        debug_assert!(self.record.is_none() || self.is_concerned, "a record is always looked after");
        let Some(change) = &self.change else { return };
        debug_assert!(change.epoch <= promised, "a candidate has promised its own epoch (rule 2)");
        debug_assert_eq!(change.epoch > 0, change.phase >= Phase::Vote, "votes are sought in an epoch");
        debug_assert_eq!(change.draft.is_some(), change.phase > Phase::Read, "orders follow from a plan");
        debug_assert!(
            change.phase < Phase::Write || self.epoch() >= change.epoch,
            "a leader holds the record that it asks the others to write (rule 5)"
        );
    }

    fn epoch(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.epoch)
    }
}

impl Core {
    /// Whether only an in-sync record may appoint a master: we have a record in force, listed nodes await the first
    /// one, or a master serves under a record that we lack.
    pub(super) fn has_set(&self, m: usize) -> bool {
        let insync = &self.masters[m].insync;
        let is_ahead = |seen: &Seen| seen.is_master && seen.knows_set_after(insync.epoch());
        insync.in_force().is_some()
            || self.awaits_first_master(m)
            || (insync.is_concerned
                && self.node_links(m).any(|(_, link)| link.seen.as_ref().is_some_and(is_ahead)))
    }
}
