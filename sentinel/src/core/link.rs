//! The connections to one remote process, and what they tell about its liveness.
//!
//! Data nodes have two (commands, and the subscription to the hello channel), Sentinels one,
//! which all masters that the other Sentinel watches with us share. A link outlives its
//! connections: it remembers when the process last answered, which is what SDOWN counts from.
//! When an entry changes its address the links move with the processes they lead to, so
//! that nothing is reconnected that was connected.

use std::collections::VecDeque;

use redoubt_insync::SilentHost;

use super::insync::Seen;
use super::model::{Addr, MasterId, Target};
use super::orders::Orders;
use super::refusals::Refusals;
use super::strangers::Process;
use super::timers::Ms;
use super::trust::{Handshake, Proof};

/// The id of a link; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkKey(pub u64);

/// The id of a connection attempt and the resulting connection. It is never reused, so that late input from a closed
/// connection is recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// One of a link's two connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// The connection for commands and replies.
    Commands,
    /// The connection for the subscription to the hello channel.
    PubSub,
}

/// The state of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnState {
    /// There is no connection.
    Down {
        /// The time of the next attempt to connect.
        retry_at: Ms,
    },
    /// A connection attempt is under way.
    Connecting {
        /// The attempt's id.
        id: ConnId,
        /// The start of the attempt.
        since: Ms,
    },
    /// The connection is established.
    Up {
        /// The connection's id.
        id: ConnId,
        /// The time at which the connection was established.
        since: Ms,
    },
}

impl ConnState {
    /// The id of the attempt or connection, if there is one.
    pub fn id(self) -> Option<ConnId> {
        match self {
            ConnState::Down { .. } => None,
            ConnState::Connecting { id, .. } | ConnState::Up { id, .. } => Some(id),
        }
    }
}

/// A command whose reply is awaited, and what the reply means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pending {
    /// A command whose reply matters only if it is an error, which is logged under this command name.
    Ignored(&'static str),
    /// A PING that probes the process.
    Ping,
    /// A PING that shows whether the connection carries large packets.
    LargePing,
    /// SENTINEL MYID, to a peer that has shown a certificate.
    Id,
    /// The message that tells a node that it is supervised.
    Watch,
    /// An INFO request; `full` if it names no section.
    Info {
        /// Whether the request is for the whole INFO, which is worth caching.
        full: bool,
    },
    /// A step of a transaction that changes a role: the command's name.
    Order(&'static str),
    /// EXEC of a transaction that changes a role.
    Exec,
    /// CLIENT PAUSE for the coordinated failover of the master with this id.
    Pause(MasterId),
    /// SENTINEL IS-MASTER-DOWN-BY-ADDR about a master.
    Ask {
        /// The master that the query is about.
        master: MasterId,
        /// The epoch in which we asked for a vote; 0 if we did not.
        epoch: u64,
    },
    /// INFO for the step with this number in a change of the in-sync set.
    Survey(u64),
    /// An order in a step of a change of the in-sync set: the command's name, and the step.
    Step(&'static str, u64),
    /// SENTINEL INSYNC about a master.
    Report {
        /// The master that the query is about.
        master: MasterId,
        /// The number of the in-sync step that waits for the answer, or 0.
        step: u64,
    },
    /// The question whether a master is stranded.
    Stranded {
        /// The master that the query is about.
        master: MasterId,
        /// The master's config epoch.
        epoch: u64,
    },
    /// SENTINEL EPOCHS about a master.
    Epochs {
        /// The master that the query is about.
        master: MasterId,
        /// The time at which the request was sent.
        at: Ms,
    },
}

/// The connections to one process and its record of liveness. See the module documentation.
#[derive(Debug)]
pub struct Link {
    /// The address to connect to.
    pub addr: Addr,
    /// The command connection.
    pub commands: ConnState,
    /// The hello subscription; Sentinels have none.
    pub pubsub: Option<ConnState>,
    /// The instances that use this link: one, or one per master for a shared link.
    pub users: Vec<(MasterId, Target)>,
    /// Commands sent and not answered, oldest first.
    pub pending: VecDeque<Pending>,
    /// When the process last gave a reply that proves it available.
    pub available_at: Ms,
    /// When the process last answered a PING in any way.
    pub pong_at: Ms,
    /// When the oldest PING without a valid answer was sent.
    pub unanswered_since: Option<Ms>,
    /// When the last PING was sent.
    pub pinged_at: Option<Ms>,
    /// The time since which every attempt to connect has been refused.
    pub refused_since: Option<Ms>,
    /// The verdicts that the process's host is silent.
    pub host: SilentHost,
    /// When the subscription last received anything.
    pub pubsub_heard_at: Ms,
    /// Our own address on the command connection.
    pub local_ip: Option<String>,
    /// Whether the process is loading its dataset, according to its last answer to a PING.
    pub loading: bool,
    /// Whether the process is a Sentinel that does not know SENTINEL EPOCHS: one of Redis's, which seeks no votes for
    /// an operator's failover.
    pub promotes_alone: bool,
    /// Whether the node was told on this connection that it is supervised.
    pub knows_of_us: bool,
    /// The state of the role orders sent to the node.
    pub orders: Orders,
    /// The evidence of which deployment the node belongs to.
    pub process: Process,
    /// The commands that the process has refused to run for us.
    pub refusals: Refusals,
    /// The unanswered commands that opened the subscription, oldest first.
    pub greeting: VecDeque<Pending>,
    /// The node's last report about its copy on this connection.
    pub seen: Option<Seen>,
    /// The last INFO on this connection came from another program than redoubt-node.
    pub is_foreign: bool,
    /// The number of the last in-sync survey (a round of INFO) that the node has answered on this connection.
    pub surveyed: u64,
    /// Whether the node has answered a large PING on this connection, since it last had no wish for its in-sync set.
    pub carries_large: bool,
    /// Set while the command connection waits for the answer to its challenge.
    pub handshake: Option<Handshake>,
    /// How the Sentinel on the command connection has proved itself.
    pub proof: Option<Proof>,
}

impl Link {
    /// A link to be connected at once; liveness counts from `now`.
    pub fn new(addr: Addr, data_node: bool, now: Ms) -> Self {
        let down = ConnState::Down { retry_at: now };
        Link {
            addr,
            commands: down,
            pubsub: data_node.then_some(down),
            users: Vec::new(),
            pending: VecDeque::new(),
            available_at: now,
            pong_at: now,
            unanswered_since: None,
            pinged_at: None,
            refused_since: None,
            host: SilentHost::default(),
            pubsub_heard_at: now,
            local_ip: None,
            loading: false,
            promotes_alone: false,
            knows_of_us: false,
            orders: Orders::default(),
            process: Process::default(),
            refusals: Refusals::default(),
            greeting: VecDeque::new(),
            seen: None,
            is_foreign: false,
            surveyed: 0,
            carries_large: false,
            handshake: None,
            proof: None,
        }
    }

    /// The established command connection.
    pub fn up(&self) -> Option<ConnId> {
        match self.commands {
            ConnState::Up { id, .. } => Some(id),
            _ => None,
        }
    }

    /// Whether all of the link's connections are established.
    pub fn is_whole(&self) -> bool {
        self.up().is_some()
            && !matches!(self.pubsub, Some(ConnState::Down { .. } | ConnState::Connecting { .. }))
    }

    /// The mutable state of one of the link's two connections.
    pub fn state_mut(&mut self, channel: Channel) -> Option<&mut ConnState> {
        match channel {
            Channel::Commands => Some(&mut self.commands),
            Channel::PubSub => self.pubsub.as_mut(),
        }
    }

    /// How long the process has not proved available: since its last valid reply when a
    /// PING is unanswered or the connection is gone, else 0.
    pub fn silent_ms(&self, now: Ms) -> Ms {
        if self.unanswered_since.is_some() || self.up().is_none() {
            now.saturating_sub(self.available_at)
        } else {
            0
        }
    }

    /// Whether the link is up, its host answers, and it has been silent for no longer than `limit_ms`.
    pub fn answers_within(&self, limit_ms: Ms, now: Ms) -> bool {
        self.up().is_some() && !self.host.is_silent() && self.silent_ms(now) <= limit_ms
    }

    /// Forgets the past silence: everything counts from `now`, and a connection that is
    /// down is tried at once. Called when an entry takes over an address.
    pub fn restart_clocks(&mut self, now: Ms) {
        self.available_at = now;
        self.pong_at = now;
        self.pubsub_heard_at = now;
        self.unanswered_since = self.unanswered_since.map(|_| now);
        self.refused_since = None;
        self.orders.settle();
        for channel in [Channel::Commands, Channel::PubSub] {
            if let Some(state @ ConnState::Down { .. }) = self.state_mut(channel) {
                *state = ConnState::Down { retry_at: now };
            }
        }
    }

    /// Moves all of the link's timestamps forward by `late_ms`, the time during which the Sentinel itself did not run.
    pub fn postpone(&mut self, late_ms: Ms, now: Ms) {
        for at in [&mut self.available_at, &mut self.pong_at, &mut self.pubsub_heard_at] {
            *at = (*at + late_ms).min(now);
        }
        for at in [&mut self.unanswered_since, &mut self.refused_since] {
            *at = at.map(|at| (at + late_ms).min(now));
        }
    }
}
