//! What nodes of a cluster say to each other, as types. `codec` has the bytes.
//!
//! Every message begins with the same header: who sends it, which epochs it knows, and which slots it claims. So any
//! message spreads the configuration, whatever it is for.

use std::ops::{BitOr, BitOrAssign};
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::id::NodeId;

/// Short text that many messages share: an address or a name. Empty where a peer told none, or none that is usable.
pub type Text = Arc<str>;

/// A message.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// What every message tells of its sender.
    pub header: Header,
    /// What it is for.
    pub body: Body,
}

/// What every message tells of its sender.
#[derive(Clone, Debug, PartialEq)]
pub struct Header {
    /// The sender.
    pub sender: NodeId,
    /// The highest epoch that the sender has seen.
    pub current_epoch: u64,
    /// The epoch under which the sender claims its slots; of a replica, that of its master.
    pub config_epoch: u64,
    /// How much of the stream of replication the sender has: written as a master, applied as a replica.
    pub offset: u64,
    /// The slots that the sender claims; of a replica, those of its master.
    pub slots: Arc<SlotSet>,
    /// The sender's master, if the sender is a replica.
    pub master: Option<NodeId>,
    /// The address that the sender announces, or empty: then it is that of the connection.
    pub ip: Text,
    /// The port for clients: with TLS if the bus uses TLS, else without.
    pub port: u16,
    /// The other of the two ports for clients, 0 if there is none.
    pub other_port: u16,
    /// The port of the bus.
    pub bus_port: u16,
    /// What the sender says it is.
    pub flags: Flags,
    /// Whether the cluster's state is ok for the sender.
    pub state_ok: bool,
    /// What concerns this message alone.
    pub marks: Marks,
}

/// What a message is for.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// PING, PONG and MEET: a sign of life with news of others.
    Heartbeat {
        /// Which of the three.
        kind: Heartbeat,
        /// News of some other nodes.
        gossip: Vec<Gossip>,
        /// News of the sender that the header has no room for.
        extensions: Vec<Extension>,
    },
    /// A majority of the masters cannot reach this node.
    Fail(NodeId),
    /// A message for subscribers.
    Publish {
        /// Whether the channel belongs to a slot.
        sharded: bool,
        /// The channel.
        channel: Vec<u8>,
        /// The message.
        message: Vec<u8>,
    },
    /// FAILOVER_AUTH_REQUEST: the sender, a replica, wants to be elected in its current epoch.
    VoteRequest,
    /// FAILOVER_AUTH_ACK: the sender votes for the receiver in the header's current epoch.
    Vote,
    /// FAILOVER_AUTH_NACK: the sender does not vote for the receiver. Valkey 9.2 and Redoubt know it.
    VoteRefused {
        /// The epoch of the request.
        epoch: u64,
        /// Why.
        reason: Refusal,
    },
    /// Newer claims of a node than the receiver seems to know.
    Update {
        /// The node.
        node: NodeId,
        /// The epoch of its claims.
        config_epoch: u64,
        /// Its slots.
        slots: Arc<SlotSet>,
    },
    /// MFSTART: the sender, a replica, asks its master to hold back writes, so that it can take over.
    HandOver,
    /// A message of a module, or of a newer version. It counts as a sign of life.
    Other(u16),
}

/// The kinds of heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heartbeat {
    /// Asks for a PONG.
    Ping,
    /// Answers PING and MEET; sent unasked, it spreads the sender's configuration.
    Pong,
    /// A PING to a node that does not know the sender yet.
    Meet,
}

/// Why a vote is refused, as far as another epoch can change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request's epoch is over.
    OldEpoch,
    /// The voter has voted in this epoch.
    AlreadyVoted,
    /// The candidate does not know the newest owner of the slots.
    StaleConfig,
    /// Another reason, by its number.
    Other(u8),
}

/// News of a node that is not the sender.
#[derive(Clone, Debug, PartialEq)]
pub struct Gossip {
    /// The node.
    pub node: NodeId,
    /// When the PING was sent that the node has not answered, in seconds since 1970, or 0.
    pub ping_sent_s: u32,
    /// When its last PONG came, in seconds since 1970.
    pub pong_received_s: u32,
    /// Its address.
    pub ip: Text,
    /// Its port for clients, as in [`Header::port`].
    pub port: u16,
    /// Its other port for clients.
    pub other_port: u16,
    /// Its port of the bus.
    pub bus_port: u16,
    /// What the sender thinks of it.
    pub flags: Flags,
}

/// What a heartbeat may tell besides.
#[derive(Clone, Debug, PartialEq)]
pub enum Extension {
    /// The sender's announced host name.
    Hostname(Text),
    /// The name that people gave the sender.
    Nodename(Text),
    /// A node that must not be taken up again for a while.
    Forgotten {
        /// The node.
        node: NodeId,
        /// For how long.
        ttl_s: u64,
    },
    /// The sender's shard.
    Shard(NodeId),
    /// The sender's `cluster-replica-priority`, unless it is 0.
    Priority(u32),
    /// Slots that move key by key between the sender and another master. A master tells its replicas.
    OpenSlots {
        /// Whether the keys come to the sender, or leave it.
        importing: bool,
        /// The other master.
        peer: NodeId,
        /// The slots.
        slots: Arc<SlotSet>,
    },
    /// What a newer version tells, by its number.
    Unknown(u16),
}

/// What a node is and how it does, as a set of bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(pub u16);

impl Flags {
    /// It is a master.
    pub const MASTER: Flags = Flags(1);
    /// It is a replica.
    pub const REPLICA: Flags = Flags(1 << 1);
    /// PFAIL: the sender cannot reach it.
    pub const SUSPECTED: Flags = Flags(1 << 2);
    /// FAIL: a majority cannot.
    pub const FAILED: Flags = Flags(1 << 3);
    /// It is the sender itself.
    pub const MYSELF: Flags = Flags(1 << 4);
    /// Its id is not known yet.
    pub const HANDSHAKE: Flags = Flags(1 << 5);
    /// Its address is not known.
    pub const NO_ADDRESS: Flags = Flags(1 << 6);
    /// It is to be sent a MEET.
    pub const MEET: Flags = Flags(1 << 7);
    /// A master to which spare replicas may migrate.
    pub const MIGRATE_TO: Flags = Flags(1 << 8);
    /// A replica that does not stand for election by itself.
    pub const NO_FAILOVER: Flags = Flags(1 << 9);
    /// It reads extensions of heartbeats.
    pub const EXTENSIONS: Flags = Flags(1 << 10);
    /// A replica that knows that its master has failed.
    pub const MASTER_FAILED: Flags = Flags(1 << 13);
    /// It understands [`Body::VoteRefused`].
    pub const REFUSALS: Flags = Flags(1 << 14);

    /// Whether one of `bits` is set.
    pub fn any(self, bits: Flags) -> bool {
        self.0 & bits.0 != 0
    }

    /// These flags, less `bits`.
    pub fn without(self, bits: Flags) -> Flags {
        Flags(self.0 & !bits.0)
    }

    /// `bits` if `set`, else nothing: to put flags together.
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

/// What concerns one message alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The sender holds back writes, so its offset stands still.
    pub paused: bool,
    /// Vote although the master is not known to have failed: an operator wants it.
    pub force: bool,
    /// The sender reads extensions.
    pub extensions: bool,
    /// What the sender, a replica, knows of its own data.
    pub standing: Standing,
}

/// What a replica knows of its data besides their offset. Only Redoubt tells it, in bits that Redis and Valkey pass over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Its master has restarted with less than the replica has.
    pub master_forgot: bool,
    /// Its data may differ from its master's at the same offset.
    pub may_differ: bool,
}
