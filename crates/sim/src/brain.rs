//! The logic in a simulated Sentinel's process: Redoubt's state machine, or the model of redis-sentinel. Both are
//! driven through the same inputs and outputs.

use std::collections::BTreeMap;

use redoubt_sentinel::core::config::Config;
use redoubt_sentinel::core::timers::Ms;
use redoubt_sentinel::core::{Core, Input, Output};

use super::classic::Classic;
use super::plan::{Kind, Plan};

/// The state machine of a simulated Sentinel.
#[derive(Debug)]
pub enum Brain {
    /// Redoubt's state machine.
    Redoubt(Box<Core>),
    /// The model of redis-sentinel.
    Classic(Box<Classic>),
}

impl Brain {
    /// Starts a state machine with this configuration.
    pub fn start(
        kind: Kind,
        config: Config,
        plan: &Plan,
        resolved: BTreeMap<String, String>,
        seed: u64,
        now: Ms,
    ) -> Brain {
        match kind {
            Kind::Redoubt => Brain::Redoubt(Box::new(Core::new(config, resolved, seed, now))),
            Kind::Classic => Brain::Classic(Box::new(Classic::new(config, plan.timers.clone(), seed, now))),
        }
    }

    /// The Sentinel's id.
    pub fn id(&self) -> &str {
        match self {
            Brain::Redoubt(core) => core.id(),
            Brain::Classic(classic) => classic.id(),
        }
    }

    /// The epoch in which the Sentinel is a candidate for a master, or leads its failover.
    pub fn failover_epoch(&self, master: &str) -> Option<u64> {
        match self {
            Brain::Redoubt(core) => core.failover_epoch(master),
            Brain::Classic(classic) => classic.failover_epoch(master),
        }
    }

    /// Handles an input.
    pub fn handle(&mut self, now: Ms, input: Input) {
        match self {
            Brain::Redoubt(core) => core.handle(now, input),
            Brain::Classic(classic) => classic.handle(now, input),
        }
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Ms) {
        match self {
            Brain::Redoubt(core) => core.handle_timeout(now),
            Brain::Classic(classic) => classic.tick(now),
        }
    }

    /// The time at which `handle_timeout` must be called next.
    pub fn poll_timeout(&self) -> Ms {
        match self {
            Brain::Redoubt(core) => core.poll_timeout(),
            Brain::Classic(classic) => classic.next_tick(),
        }
    }

    /// The next output to carry out.
    pub fn poll_output(&mut self) -> Option<Output> {
        match self {
            Brain::Redoubt(core) => core.poll_output(),
            Brain::Classic(classic) => classic.poll_output(),
        }
    }
}
