//! A node's attempts to change the record of its own shard, as a state machine that knows nothing of
//! [`Cluster`](crate::Cluster).
//!
//! A [`Leader`] reads a [`Scene`], which has the time, the record and all that the nodes have said, and answers with
//! [`Action`]s. It takes one step at a time, so that each step sees what the actions before have changed.
//!
//! | file | subject |
//! |---|---|
//! | `scene.rs` | the input |
//! | `plan.rs`, `view.rs` | whether a change is due, and the questions to the planner |
//! | `succession.rs` | when a master is replaced |
//! | `port.rs` | whether this master's port is blocked |
//! | `seats.rs` | which nodes keep the record |
//! | `sites.rs` | nodes that stand by at another site |
//! | `hush.rs` | how long a new master waits |
//! | `change.rs` | when to stand, and the messages and timers of the [`Round`](redoubt_insync::round::Round) |

mod change;
mod hush;
mod plan;
mod port;
mod scene;
mod seats;
mod sites;
mod succession;
#[cfg(test)]
mod tests;
mod view;

use std::sync::Arc;

pub(super) use change::Draft;
use redoubt_history::Cause;
use redoubt_insync::lead::{self, Blockage, DueChange};
use redoubt_insync::plan::Stopwatch;
use redoubt_insync::{Order, Summary};
pub(crate) use scene::Scene;

use super::note::{ShardRecord, Verb};
use crate::members::Key;
use crate::{Level, Ms};

pub(super) type Purpose = lead::Purpose<Cause>;

/// How long an operator's ACCEPT-LOSS is retried.
const ACCEPT_LOSS_MS: Ms = 5000;

/// Something that the node has to do for its leader. Each answer to a request comes back with the request's `step`.
#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Promise to confirm no record below this epoch.
    Promise(u64),
    /// Store this record as the newest.
    Keep(Arc<ShardRecord>),
    /// Write the records, and then count our own vote or record in this step.
    Save {
        step: u64,
    },
    Request {
        to: Key,
        verb: Verb,
        step: u64,
    },
    /// Send our notes now. The answers bring what the other nodes hold.
    Spread,
    /// Give our own engine this order, by which it leaves its master.
    Ask(Order),
    /// Take the master's role on the bus, and tell our own engine. The appointment may be new.
    Tell {
        draft: Box<Draft>,
        order: Order,
        is_new: bool,
    },
    /// Ask the leader again at this time.
    WakeAt(Ms),
    Log(Level, String),
}

/// A node's state as the leader of its shard's record.
#[derive(Debug, Default)]
pub(super) struct Leader {
    /// The epoch in which this node was appointed as the master, or 0.
    pub appointed: u64,
    pub blockage: Blockage,
    due_change: Option<DueChange<Cause>>,
    change: Option<change::Change>,
    /// The number of steps that have lately taken too long, and the time until which they count.
    slow_steps: (u32, Ms),
    /// The time at which an operator's ACCEPT-LOSS expires.
    accepts_loss_until: Option<Ms>,
    /// The time for which the nodes that could go on have waited for absent ones.
    stopwatch: Stopwatch,
    port_check: Option<port::PortCheck>,
    actions: Vec<Action>,
}

impl Leader {
    /// Takes the actions that have to be carried out before the next call.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Runs the timers. To be called before each series of [steps](Leader::step).
    pub fn watch(&mut self, scene: &Scene<'_>) {
        self.check_own_port(scene);
        match scene.record() {
            Some(base) if !self.serves_set(scene.summary) && scene.check_majority(base).is_ok() => {
                let end = self.stopwatch.observe(
                    scene.now,
                    &scene.view(base, 0),
                    scene.config.recover_after_power_cut,
                );
                self.actions.extend(end.map(Action::WakeAt));
            }
            _ => self.stopwatch = Stopwatch::default(),
        }
        self.actions.extend(self.accepts_loss_until.map(Action::WakeAt));
        if self.accepts_loss_until.take_if(|until| *until <= scene.now).is_some() {
            let text = "CLUSTER FAILOVER ACCEPT-LOSS timed out. CLUSTER INSYNC says why.";
            self.actions.push(Action::Log(Level::Warning, text.into()));
        }
    }

    /// Tries for a while to go on with this node's data, as an operator has ordered.
    pub fn accept_loss(&mut self, now: Ms) {
        (self.accepts_loss_until, self.due_change) = (Some(now + ACCEPT_LOSS_MS), None);
    }

    /// Whether this node is the master by a record, and the engine with this `summary` was told so.
    pub fn serves_set(&self, summary: Option<&Summary>) -> bool {
        self.appointed > 0 && summary.is_some_and(|me| me.is_told() && me.terms.epoch >= self.appointed)
    }

    /// The time since which a change is due, if one is.
    pub fn due_since(&self) -> Option<Ms> {
        self.due_change.map(|due| due.since)
    }

    /// The epoch in which this node is a candidate or the leader, if it is.
    pub fn leads(&self) -> Option<u64> {
        self.change.as_ref().map(|change| change.round.epoch())
    }

    /// The purpose of the record that this node is about to write, or has written and was not told yet.
    pub fn drafts(&self) -> Option<Purpose> {
        Some(self.change.as_ref()?.draft.as_ref()?.plan.purpose)
    }

    fn wake_at(&mut self, at: Ms) {
        self.actions.push(Action::WakeAt(at));
    }
}
