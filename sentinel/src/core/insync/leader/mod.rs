//! A Sentinel's part in the record of one master, as a state machine that knows nothing of [`Core`](crate::core::Core).
//!
//! A [`Leader`] reads a [`Scene`], which has the time and all that the nodes and the other Sentinels have said, and
//! answers with [`Action`]s. It takes one step at a time, so that each step sees what the actions before have changed.
//! From its candidacy on, it runs a [`Round`](redoubt_insync::round::Round).
//!
//! | file | subject |
//! |---|---|
//! | `scene.rs` | the input |
//! | `plan.rs`, `view.rs` | whether a change is due, and the questions to the planner |
//! | `automatic.rs` | when an automatic set begins and ends |
//! | `refounding.rs` | a new record in the place of a lost one |
//! | `seats.rs` | which Sentinels count |
//! | `sites.rs` | Sentinels and nodes that stand by at another site |
//! | `stand.rs` | the steps up to the reading |
//! | `objection.rs` | the consultation that keeps a master from making itself irreplaceable |
//! | `lead.rs` | the steps from the reading on |
//! | `voter.rs` | the answers to other leaders |

mod automatic;
mod lead;
mod objection;
mod plan;
mod refounding;
mod scene;
mod seats;
mod sites;
mod stand;
#[cfg(test)]
mod tests;
mod view;
mod voter;

pub use plan::Plan;
use redoubt_insync::lead::{self as shared, Blockage};
use redoubt_insync::plan::Stopwatch;
use redoubt_insync::round::Phase;
use redoubt_insync::{CopyId, Ending, Order};
pub use scene::{Scene, Voter, Watched};
pub use voter::Verb;

use self::stand::Change;
use super::Record;
use crate::core::Level;
use crate::core::link::LinkKey;
use crate::core::model::Cause;
use crate::core::timers::Ms;

type Purpose = shared::Purpose<Cause>;

/// Something that the Sentinel has to do for its leader. Each answer to a request comes back with the request's `step`.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Promise to confirm no record below this epoch.
    Promise(u64),
    /// The record was replaced by a newer one.
    RecordKept,
    /// Write the state, and then count our own vote or record in this step.
    Save {
        step: u64,
    },
    /// Send our report to another Sentinel.
    Request {
        peer: String,
        verb: Verb,
        step: u64,
    },
    /// Send our report to all, which releases our voters.
    ReportToAll,
    /// Ask a node for INFO.
    Survey {
        node: LinkKey,
        step: u64,
    },
    /// Ask all nodes for INFO, outside of any step.
    RefreshNodes,
    Pause {
        node: LinkKey,
        step: u64,
    },
    Unpause(LinkKey),
    Order {
        node: LinkKey,
        order: Order,
        step: u64,
    },
    /// Send a replica the order that makes it a master.
    Promote {
        node: LinkKey,
        order: Order,
    },
    /// Point the other nodes at the master that this plan has appointed.
    Gather(Plan),
    /// We have become a candidate.
    Stood,
    /// We are elected to replace the master by this node.
    Elected(LinkKey),
    /// The replicas have all that the paused master has.
    CaughtUp,
    /// We have ended the automatic set.
    Ended(Ending),
    /// A stranded master could not be moved.
    StaysStranded,
    /// Publish this warning about the master, with a text behind it.
    Event(&'static str, String),
    Log(Level, String),
}

/// A Sentinel's state for one master's in-sync set.
#[derive(Debug, Default)]
pub struct Leader {
    /// The newest in-sync record that we know. It may never have reached a majority.
    pub record: Option<Record>,
    /// The random part of our seat.
    pub id: Option<u64>,
    /// Whether there is a record, or a node reports an in-sync set. Otherwise the leader is not asked for steps.
    pub is_concerned: bool,
    /// The highest config epoch that another Sentinel reports to its clients.
    pub named_elsewhere: u64,
    /// The epoch in which a record's master was appointed (`appointed`), and when we first saw that master serve.
    pub master_seen: Option<(u64, Ms)>,
    /// The highest epoch that another Sentinel has promised.
    promised_elsewhere: u64,
    change: Option<Change>,
    due_change: Option<shared::DueChange<Cause>>,
    /// The number of the last step.
    steps: u64,
    /// The Sentinel that has our vote and has not finished: its id, its epoch, and since when.
    at_work: Option<(String, u64, Ms)>,
    /// An operator's failover that has not begun, and the time at which it expires.
    order: Option<(Cause, Ms)>,
    /// That failover needs the end of the automatic set.
    order_ends_set: bool,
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
    blockage: Blockage,
    actions: Vec<Action>,
}

impl Leader {
    /// Creates the state at startup, from what the file holds.
    pub fn stored(id: Option<u64>, record: Option<Record>) -> Leader {
        Leader { id, is_concerned: record.is_some(), record, ..Leader::default() }
    }

    /// Takes the actions that have to be carried out before the next call.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// The in-sync record, unless it says that the in-sync set is turned off.
    pub fn in_force(&self) -> Option<&Record> {
        self.record.as_ref().filter(|record| record.settings.is_on())
    }

    /// Whether the master's replies wait for an in-sync set.
    pub fn replies_wait(&self) -> bool {
        self.in_force().is_some_and(|record| record.settings.replies_wait())
    }

    /// Checks the rules between the record, our change of it, and `promised`, the epoch of our last vote.
    pub fn check(&self, promised: u64) {
        debug_assert!(self.epoch() <= promised, "no vote is given below the epoch of our record (rule 2)");
        debug_assert!(self.record.is_none() || self.is_concerned, "a record is always looked after");
        let Some(round) = self.change.as_ref().and_then(Change::round) else { return };
        debug_assert!(round.epoch() <= promised, "a candidate has promised its own epoch (rule 2)");
        debug_assert!(
            round.phase() < Phase::Write || self.epoch() >= round.epoch(),
            "a leader holds the record that it asks the others to write (rule 5)"
        );
    }

    /// The epoch of our record, or 0.
    pub fn epoch(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.epoch)
    }

    /// The link to the master whose writes we have paused, if there is one.
    pub fn paused_link(&self) -> Option<LinkKey> {
        self.change.as_ref()?.plan.as_ref()?.yielder
    }

    /// The cause of the failover that we are carrying out.
    pub fn cause(&self) -> Option<Cause> {
        if let Purpose::Replace(cause) = self.change.as_ref()?.purpose { Some(cause) } else { None }
    }

    /// Whether we are trying to change the record.
    pub fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    /// Whether we are about to change the master.
    pub fn is_failing_over(&self) -> bool {
        self.order.is_some() || self.change.as_ref().is_some_and(Change::is_failover)
    }

    /// The epoch in which we are a candidate or the leader, or 0.
    pub fn leads(&self) -> u64 {
        self.change.as_ref().map_or(0, Change::epoch)
    }

    /// The cause of the failover to this config epoch, if we led it.
    pub fn led_to(&self, config_epoch: u64) -> Option<Cause> {
        self.led.filter(|(epoch, _)| *epoch == config_epoch).map(|(_, cause)| cause)
    }

    fn warn(&mut self, event: &'static str) {
        self.actions.push(Action::Event(event, String::new()));
    }
}
