//! Whether this host could hold the addresses, which the Sentinels take into account when they choose a master.

use std::time::Duration;

use super::holder::Holder;
use super::types::{NodeRole, Now};

/// How long another machine's claim counts. A replica's host cannot tell that machine from the master's host.
const CLAIM_COUNTS: Duration = Duration::from_secs(60);
/// How long a trouble may last that a restart, a stall or a slow command causes too.
const PATIENCE: Duration = Duration::from_secs(1);

/// Whether a host holds a master's addresses, could hold them, or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ability {
    /// The host answers for all addresses.
    Holding,
    /// The host would answer for them if its node were the master.
    Ready,
    /// The named interface is missing, or none is on an address's network.
    NoInterface,
    /// An interface is down, or has no carrier.
    NoCarrier,
    /// Maintenance is on.
    Maintenance,
    /// The operator has released the addresses.
    Released,
    /// The kernel refuses an address, or another program has put it on this host.
    Failing,
    /// Another machine answers for an address, and conflicts release it.
    InUse,
    /// The operator's `route-command` has failed.
    NoRoute,
    /// The node does not say its role.
    NoNode,
    /// Too few Sentinels are in reach, or confirm a node that is the master.
    NoMajority,
    /// Too few Sentinels answer within the time that the lease allows.
    LateAnswers,
    /// The agent ends, and reports no more.
    Silent,
}

impl Ability {
    /// The word in a report to the Sentinels.
    pub fn word(self) -> &'static str {
        match self {
            Ability::Holding => "holding",
            Ability::Ready => "ready",
            Ability::NoInterface => "no-interface",
            Ability::NoCarrier => "no-carrier",
            Ability::Maintenance => "maintenance",
            Ability::Released => "released",
            Ability::Failing => "failing",
            Ability::InUse => "in-use",
            Ability::NoRoute => "no-route",
            Ability::NoNode => "no-node",
            Ability::NoMajority => "no-majority",
            Ability::LateAnswers => "late-answers",
            Ability::Silent => "silent",
        }
    }

    /// Whether nothing keeps the host from holding the addresses.
    pub fn is_able(self) -> bool {
        matches!(self, Ability::Holding | Ability::Ready)
    }
}

impl Holder {
    /// The host's ability, as far as the state machine knows it. The driver knows the interfaces and the connections.
    pub fn ability(&self, now: Now) -> Ability {
        let slots = || self.slots.values().filter(|slot| !slot.leaving);
        // A replica's host never tries again, so a lasting refusal counts until the operator says otherwise.
        let counts = |(first, last): (Now, Now)| self.held || last >= first + PATIENCE;
        let lacks_role = matches!(self.node, Some((_, NodeRole::Gone | NodeRole::Unknown(_))));
        if self.maintenance {
            Ability::Maintenance
        } else if self.released {
            Ability::Released
        } else if slots().any(|slot| slot.state.is_some_and(|state| !state.link_up)) {
            Ability::NoCarrier
        } else if self.held && slots().all(|slot| slot.on) {
            Ability::Holding
        } else if slots().any(|slot| slot.is_foreign() || slot.refused.is_some_and(counts)) {
            Ability::Failing
        } else if self.yielded_at.is_some_and(|at| now < at + CLAIM_COUNTS) {
            Ability::InUse
        } else if lacks_role && now >= self.role_known_at + PATIENCE {
            Ability::NoNode
        } else if self.unproven_since.is_some_and(|since| now >= since + self.settings.lease + PATIENCE) {
            Ability::NoMajority
        } else {
            Ability::Ready
        }
    }
}
