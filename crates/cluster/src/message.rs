//! The messages of the cluster bus, as types. `codec` has the bytes.
//!
//! Every message begins with the same header: who sends it, which epochs it knows, and which slots it claims. So any
//! message spreads the configuration, whatever it is for.

use std::ops::{BitOr, BitOrAssign};
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::id::NodeId;
use super::insync::{self, Note};

/// A short string that many messages share: an address or a name. Empty if the peer sent none, or an unusable one.
pub type Text = Arc<str>;

/// A message on the cluster bus.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// The information about the sender that every message carries.
    pub header: Header,
    /// The part that depends on the message's type.
    pub body: Body,
}

/// The information about its sender that every message carries.
#[derive(Clone, Debug, PartialEq)]
pub struct Header {
    /// The sender's id.
    pub sender: NodeId,
    /// The highest epoch that the sender has seen.
    pub current_epoch: u64,
    /// The epoch under which the sender claims its slots; for a replica, that of its master.
    pub config_epoch: u64,
    /// The sender's replication offset: written as a master, applied as a replica.
    pub offset: u64,
    /// The slots that the sender claims; for a replica, those of its master.
    pub slots: Arc<SlotSet>,
    /// The sender's master, if the sender is a replica.
    pub master: Option<NodeId>,
    /// The address that the sender announces. If it is empty, the connection's peer address applies.
    pub ip: Text,
    /// The port for clients: with TLS if the bus uses TLS, else without.
    pub port: u16,
    /// The second client port: the plain one if `port` has TLS, and the reverse. 0 if there is none.
    pub other_port: u16,
    /// The sender's bus port.
    pub bus_port: u16,
    /// The sender's own node flags.
    pub flags: Flags,
    /// Whether the cluster's state is ok for the sender.
    pub state_ok: bool,
    /// Flags that apply to this message only.
    pub marks: Marks,
    /// The sender's proof of the password, in a heartbeat.
    pub proof: Proof,
}

/// A node's proof that it knows the password (`admission`). It travels in bytes that Redis and Valkey leave at zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The sender knows nothing of proofs.
    Unknown,
    /// The sender has no password, or does not prove it in this message.
    Withheld,
    /// The beginning of an HMAC of the sender's id.
    Given([u8; PROOF_LEN]),
}

/// The length of a [`Proof`], in bytes.
pub const PROOF_LEN: usize = 16;

/// A message's type and payload.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// PING, PONG and MEET: a heartbeat with gossip about other nodes.
    Heartbeat {
        /// Whether this is a PING, a PONG or a MEET.
        kind: Heartbeat,
        /// Gossip about some other nodes.
        gossip: Vec<Gossip>,
        /// Information about the sender that the header has no room for.
        extensions: Vec<Extension>,
    },
    /// FAIL: a majority of the masters cannot reach the given node.
    Fail(NodeId),
    /// A pub/sub message, forwarded for subscribers on other nodes.
    Publish {
        /// Whether the channel is sharded, that is, belongs to a slot.
        sharded: bool,
        /// The pub/sub channel.
        channel: Vec<u8>,
        /// The published payload.
        message: Vec<u8>,
    },
    /// FAILOVER_AUTH_REQUEST: the sender, a replica, wants to be elected in its current epoch.
    VoteRequest,
    /// FAILOVER_AUTH_ACK: the sender votes for the receiver in the header's current epoch.
    Vote,
    /// FAILOVER_AUTH_NACK: the sender does not vote for the receiver. Valkey 9.2 and Redoubt know it.
    VoteRefused {
        /// The epoch of the refused request.
        epoch: u64,
        /// The reason for the refusal.
        reason: Refusal,
    },
    /// UPDATE: a node has newer slot claims than the receiver seems to know.
    Update {
        /// The node that claims the slots.
        node: NodeId,
        /// The configuration epoch under which the node claims the slots.
        config_epoch: u64,
        /// The slots that the node claims.
        slots: Arc<SlotSet>,
    },
    /// MFSTART: the sender, a replica, asks its master to hold back writes, so that it can take over.
    HandOver,
    /// A note about a shard's in-sync record. Only nodes that say that they read notes are sent one.
    InSync(Box<Note>),
    /// A message of a module, or of a newer version. It only shows that the sender is alive.
    Other(u16),
}

/// The kinds of heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heartbeat {
    /// PING: asks for a PONG.
    Ping,
    /// PONG: answers PING and MEET; sent unasked, it spreads the sender's configuration.
    Pong,
    /// MEET: a PING to a node that does not know the sender yet.
    Meet,
}

/// The reason why a vote is refused, for refusals that a new epoch can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The vote request's epoch is out of date.
    OldEpoch,
    /// The voter has voted in this epoch.
    AlreadyVoted,
    /// The candidate does not know the newest owner of the slots.
    StaleConfig,
    /// Any other reason for refusing a vote, by its number.
    Other(u8),
}

/// A gossip entry about a node other than the sender.
#[derive(Clone, Debug, PartialEq)]
pub struct Gossip {
    /// The id of the node that the entry describes.
    pub node: NodeId,
    /// When the PING that the node has not answered was sent, in seconds since 1970, or 0.
    pub ping_sent_s: u32,
    /// When the node's last PONG came, in seconds since 1970.
    pub pong_received_s: u32,
    /// The node's IP address.
    pub ip: Text,
    /// The node's client port, as in [`Header::port`].
    pub port: u16,
    /// The node's other client port.
    pub other_port: u16,
    /// The node's bus port.
    pub bus_port: u16,
    /// The node's flags, as the sender sees them.
    pub flags: Flags,
}

/// Optional extra information in a heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub enum Extension {
    /// The sender's announced host name.
    Hostname(Text),
    /// The sender's human-readable name.
    Nodename(Text),
    /// The sender's availability zone.
    Zone(Text),
    /// A forgotten node, which must not be added again for a while.
    Forgotten {
        /// The forgotten node's id.
        node: NodeId,
        /// The remaining time, in seconds, for which the forgotten node must not be added again.
        ttl_s: u64,
    },
    /// The sender's shard id.
    Shard(NodeId),
    /// The sender's `cluster-replica-priority`, unless it is 0.
    Priority(u32),
    /// Slots that move key by key between the sender and another master. A master sends this to its replicas.
    OpenSlots {
        /// Whether the sender is importing the slots, rather than migrating them away.
        importing: bool,
        /// The master at the other end of the move.
        peer: NodeId,
        /// The slots that are being imported or migrated.
        slots: Arc<SlotSet>,
    },
    /// An extension of a newer version, by its type number.
    Unknown(u16),
}

/// A node's role and health, as a set of bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(pub u16);

impl Flags {
    /// The node is a master.
    pub const MASTER: Flags = Flags(1);
    /// The node is a replica.
    pub const REPLICA: Flags = Flags(1 << 1);
    /// PFAIL: the sender cannot reach the node.
    pub const SUSPECTED: Flags = Flags(1 << 2);
    /// FAIL: a majority of the masters cannot reach the node.
    pub const FAILED: Flags = Flags(1 << 3);
    /// The node is the sender itself.
    pub const MYSELF: Flags = Flags(1 << 4);
    /// The node's id is not known yet.
    pub const HANDSHAKE: Flags = Flags(1 << 5);
    /// The node's address is not known.
    pub const NO_ADDRESS: Flags = Flags(1 << 6);
    /// The node is to be sent a MEET.
    pub const MEET: Flags = Flags(1 << 7);
    /// A master to which spare replicas may migrate.
    pub const MIGRATE_TO: Flags = Flags(1 << 8);
    /// A replica that does not run for election by itself.
    pub const NO_FAILOVER: Flags = Flags(1 << 9);
    /// The node reads heartbeat extensions.
    pub const EXTENSIONS: Flags = Flags(1 << 10);
    /// A replica that knows that its master has failed.
    pub const MASTER_FAILED: Flags = Flags(1 << 13);
    /// The node understands [`Body::VoteRefused`].
    pub const REFUSALS: Flags = Flags(1 << 14);

    /// Whether any of the flags in `bits` is set.
    pub fn any(self, bits: Flags) -> bool {
        self.0 & bits.0 != 0
    }

    /// These flags, with `bits` cleared.
    pub fn without(self, bits: Flags) -> Flags {
        Flags(self.0 & !bits.0)
    }

    /// `bits` if `set`, else no flags. Used to combine flags.
    pub fn when(bits: Flags, set: bool) -> Flags {
        if set { bits } else { Flags(0) }
    }
}

impl BitOr for Flags {
    type Output = Flags;
    fn bitor(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }
}

impl BitOrAssign for Flags {
    fn bitor_assign(&mut self, other: Flags) {
        self.0 |= other.0;
    }
}

/// Flags that apply to one message only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The sender holds back writes, so its offset does not advance.
    pub paused: bool,
    /// Asks for a vote although the master is not known to have failed, as in a manual failover.
    pub force: bool,
    /// The sender reads extensions.
    pub extensions: bool,
    /// The sender reads [light messages](crate::light), and takes part in sparse pings (`watch`). Only Redoubt sends it.
    pub light: bool,
    /// The state of the sender's data, if it is a replica.
    pub standing: Standing,
    /// The sender's part in the in-sync set. Only Redoubt sends it, in bits that Redis and Valkey ignore.
    pub insync: insync::Marks,
}

/// The facts besides its offset that rank a replica as a successor. Only Redoubt sends it, in bits that Redis and Valkey ignore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The replica's master has restarted with less data than the replica has.
    pub master_forgot: bool,
    /// The replica's data may differ from its master's at the same offset.
    pub may_differ: bool,
    /// The sender's host is sick, so it cannot do its job. A master says this too.
    pub is_sick: bool,
}
