//! The inputs and outputs of the state machine for a master's addresses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Time since an arbitrary start, from a clock that neither jumps nor stands still while the process lives.
pub type Now = Duration;

/// The settings of one master's addresses, valid as they are (the configuration has been checked).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The name by which the Sentinels know the master.
    pub master: String,
    /// The addresses under which the Sentinels may know the local node.
    pub host_addresses: Vec<IpAddr>,
    /// The port of the local node, as the Sentinels know it.
    pub port: u16,
    /// How many Sentinels are configured; they are named by their index.
    pub sentinels: usize,
    /// The virtual addresses; all move together. [`Holder`](super::Holder) names each by an index that stays the same
    /// while it lives: first their positions here, and new ones for what a reload adds.
    pub addresses: Vec<VirtualAddress>,
    /// How long a proof permits holding the addresses, from the sending of its first request. The same on all hosts of
    /// a master: each waits for the others' leases by its own figure.
    pub lease: Duration,
    /// The policy for when no majority of the Sentinels can be reached.
    pub on_quorum_loss: OnQuorumLoss,
    /// The policy for when another host claims an address that is proven ours.
    pub on_conflict: OnConflict,
    /// The interval between announcements of an address after the first five.
    pub announce_interval: Duration,
}

/// One virtual address on one interface.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VirtualAddress {
    /// The virtual IP address.
    pub address: IpAddr,
    /// The prefix length; 32 or 128 unless the user asks for another. No route is added for the prefix.
    pub prefix_len: u8,
    /// The name of the interface that gets the address, or [`NO_INTERFACE`].
    pub interface: String,
}

/// Stands for the interface of an address until one on its network is found. The kernel allows no such name.
pub const NO_INTERFACE: &str = "(not found)";

/// Whether a host may have the address in a network of this prefix length: it is neither the network's own address (in
/// IPv6, that of any of its routers: RFC 4291, 2.6.1) nor in IPv4 its broadcast address. A network of two addresses has
/// neither (RFC 3021, RFC 6164), and without a network there is nothing to tell.
pub fn is_of_a_host(address: IpAddr, prefix_len: u8) -> bool {
    match address {
        IpAddr::V4(v4) => {
            let hosts = u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
            let host = u32::from(v4) & hosts;
            prefix_len > 30 || (host != 0 && host != hosts)
        }
        IpAddr::V6(v6) => {
            let hosts = u128::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
            prefix_len > 126 || u128::from(v6) & hosts != 0
        }
    }
}

/// A holder's policy for when it can no longer reach a majority of the Sentinels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnQuorumLoss {
    /// Release the addresses before the lease ends. Only this choice guarantees that no two hosts hold an address.
    Release,
    /// Keep the addresses as long as the local node is a master and no majority names another host.
    Hold,
}

/// The policy for when another host answers for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// Trust the Sentinels' confirmation: log the conflict, take the address, and defend it with an announcement, at
    /// most once in ten seconds (RFC 5227, 2.4 (c)).
    Defend,
    /// Release the addresses, and take them again only when no other host answers for them any more.
    Release,
}

/// An event that the driver passes to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The local node's answer to [`Output::AskNode`], however late, or the reason why none will come.
    Node {
        /// The number of the round of queries that this answer belongs to.
        round: u64,
        /// The node's reported role.
        role: NodeRole,
    },
    /// The connection to the local node has ended.
    NodeDisconnected,
    /// A Sentinel's answer to [`Output::AskSentinel`] or [`Output::LookAtSentinel`], or that there was none.
    Sentinel {
        /// The number of the round of queries that this answer belongs to.
        round: u64,
        /// The Sentinel's index in the configured list.
        sentinel: usize,
        /// The Sentinel's answer.
        answer: Answer,
    },
    /// The connection to a Sentinel was re-established: a classic one's earlier answers count no more, nor do late
    /// answers to earlier queries.
    SentinelReconnected {
        /// The Sentinel's index in the configured list.
        sentinel: usize,
    },
    /// An event that triggers a new round of queries: a Sentinel's message, a call by a script, a change of an
    /// interface.
    Hint(Hint),
    /// Netlink reports that an address or its interface has changed.
    Address {
        /// The virtual address's index among the holder's addresses.
        index: usize,
        /// The address's current state.
        state: AddressState,
    },
    /// Another host claimed an address (ARP or neighbour advertisement), also in answer to a probe.
    Claimed {
        /// The virtual address's index among the holder's addresses.
        index: usize,
        /// The other host's link-layer address.
        by: [u8; 6],
    },
    /// The operator turns maintenance on or off. While it is on, held addresses are released and none are taken.
    Maintenance(bool),
    /// This host gives the addresses up for good: they are released, and never taken again.
    Leave {
        /// The reason for giving the addresses up, for the log.
        why: &'static str,
    },
    /// The operator asks to release the addresses now, and not to take them again until another host has been the
    /// master.
    Release,
    /// An action of the platform was carried out. Every [`Output::Platform`] is answered by exactly one of this and
    /// [`Input::Failed`].
    Done {
        /// The virtual address's index among the holder's addresses.
        index: usize,
        /// The action that was carried out.
        what: Action,
    },
    /// An action of the platform failed; the text says what and why.
    Failed {
        /// The virtual address's index among the holder's addresses.
        index: usize,
        /// The action that failed.
        what: Action,
        /// The text of the platform's error.
        error: String,
    },
}

/// The role that the local node reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeRole {
    /// The node's `ROLE` reply was `master`.
    Master,
    /// A master that refuses its clients until the Sentinels tell it its in-sync set.
    Waiting,
    /// A master that refuses its clients, since it reaches neither its in-sync set nor the Sentinels.
    Stalled,
    /// The node has not answered in time on the connection on which it last said `master`, as during a slow command.
    Busy,
    /// The node's `ROLE` reply was `slave`.
    Replica,
    /// The connection to the node is refused: its process is gone.
    Gone,
    /// The node's role is unknown: no answer in time, an error such as -LOADING, or no connection; the text says which.
    Unknown(String),
}

/// One Sentinel's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A redoubt-sentinel vouches for this host.
    Vouched {
        /// The Sentinel's configuration epoch of the master.
        epoch: u64,
        /// How long before the answer the Sentinel last vouched for another address, or started.
        other: Duration,
    },
    /// A redoubt-sentinel refuses to vouch for this host.
    Refused {
        /// The Sentinel's configuration epoch of the master.
        epoch: u64,
        /// The Sentinel's reason for refusing, e.g. `other-master 10.0.0.3 6379`.
        reason: String,
    },
    /// A classic Sentinel names the given address as the master's.
    Names {
        /// The address and port from GET-MASTER-ADDR-BY-NAME.
        address: SocketAddr,
        /// The configuration epoch from SENTINEL MASTER.
        epoch: u64,
    },
    /// The Sentinel gave no answer in time, has no connection, or replied with an error; the text says which.
    Nothing(String),
}

/// The reason why a round of queries is due at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hint {
    /// `+odown` of our master: a takeover may follow, so probing for address conflicts starts.
    Odown,
    /// `+try-failover` of our master: a takeover may follow, so probing for address conflicts starts.
    TryFailover,
    /// `+switch-master` of our master.
    SwitchMaster,
    /// The client-reconfig script was called; `to_us`: with one of our addresses as the new master.
    Notified {
        /// Whether the script call named this host as the new master.
        to_us: bool,
    },
    /// Any other reason for a round of queries, e.g. a link that came up.
    Other,
}

/// The state of one virtual address on this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressState {
    /// The interface is there and its carrier is up.
    pub link_up: bool,
    /// The address is on the interface.
    pub present: bool,
    /// The address has this program's mark or form, so it was added by this agent or a previous one.
    pub ours: bool,
    /// The interface's link-layer address, which a bond or a bridge may change while it is up.
    pub mac: Option<[u8; 6]>,
}

/// An action for the driver or the platform to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send `ROLE` to the local node; answer with [`Input::Node`] within [`QUESTION_LIMIT`].
    AskNode {
        /// The number of the round of queries, which comes back with the answer.
        round: u64,
    },
    /// Ask a Sentinel, with `VOUCH` or as a classic one; answer with [`Input::Sentinel`] within [`sentinel_limit`].
    AskSentinel {
        /// The number of the round of queries, which comes back with the answer.
        round: u64,
        /// The Sentinel's index in the configured list.
        sentinel: usize,
        /// Which of the host's addresses to ask about (a redoubt-sentinel is asked about one).
        address: IpAddr,
    },
    /// Ask a Sentinel which master it names, with queries that it does not remember as a vouch; answer as to
    /// [`Output::AskSentinel`], or not at all.
    LookAtSentinel {
        /// The number of the round of queries, which comes back with the answer.
        round: u64,
        /// The Sentinel's index in the configured list.
        sentinel: usize,
    },
    /// Tell every redoubt-sentinel that this host holds the addresses no more (`SENTINEL VOUCH … RELEASE`), on the
    /// connection on which it was asked: only so can no later vouch be taken back by it.
    TellReleased {
        /// The host address under which the Sentinels knew this host while it held the virtual addresses.
        address: IpAddr,
    },
    /// Carry out an action on a virtual address. The actions of one address are carried out in the order they came, and
    /// each is answered by [`Input::Done`] or [`Input::Failed`].
    Platform {
        /// The virtual address's index among the holder's addresses.
        index: usize,
        /// The action to carry out.
        action: Action,
    },
    /// Write the highest configuration epoch to disk; a lower one than before if the deployment was rebuilt.
    Persist {
        /// The configuration epoch to store.
        epoch: u64,
    },
    /// Write a log line.
    Log {
        /// The log level.
        level: Level,
        /// The log line's text, a whole sentence.
        text: String,
    },
}

/// An action on an address on this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Add the address if it is not there, and let it answer until `until`; also renews. After `until` the kernel
    /// itself must see to it that it answers no more. Carried out so late that `until` is over, it must fail.
    Hold {
        /// The end of the lease, on the clock of [`Now`].
        until: Now,
    },
    /// Stop answering for the address at once (end the kernel's lease first), reset its connections, then remove it.
    Drop,
    /// Stop answering for the address at once, but leave its connections alone. They go on after a `Hold`, and are reset
    /// by a `Drop`. The address is off its interface meanwhile.
    Suspend,
    /// Send one announcement: gratuitous ARP with both opcodes, or an unsolicited neighbour advertisement.
    Announce,
    /// Send one probe for other hosts that answer for the address (ARP probe, neighbour solicitation from ::).
    Probe,
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Details for troubleshooting.
    Debug,
    /// Normal events of a running system.
    Notice,
    /// A problem that needs attention.
    Warning,
}

/// The timeout for an answer from the node; a later one is ignored. The state machine enforces it itself.
pub const QUESTION_LIMIT: Duration = Duration::from_millis(100);

/// Like [`QUESTION_LIMIT`], for a Sentinel, which may be far away: a quarter of the lease, so that a proof can be renewed
/// before it ends. The upper bound stays below the silence after which a connection is given up.
pub fn sentinel_limit(lease: Duration) -> Duration {
    (lease / 4).clamp(QUESTION_LIMIT, Duration::from_millis(500))
}

/// How long connections wait for an address whose lease has run out. It is a Sentinel's default for down-after.
pub const LONGEST_SUSPENSION: Duration = Duration::from_secs(30);

/// By how much the time since a Sentinel named another host must exceed the lease: what clocks, timers and the
/// kernel's granularity may differ by.
pub const MARGIN: Duration = Duration::from_millis(50);
