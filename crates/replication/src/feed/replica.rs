//! A master's record of one replica: how far its synchronisation is, and what it has acknowledged.

use redoubt_insync::Receipt;

use crate::backlog::{Reader, ReaderProbe};
use crate::info::ReplicaInfo;
use crate::options::ReplicaOptions;

/// The states of a replica, as its master sees it. There is no reader for one that wants no stream.
#[derive(Debug)]
pub(crate) enum State {
    /// The replica waits for a snapshot that includes it.
    WaitStart,
    /// The replica takes part in the running snapshot; the stream after the snapshot point waits in the reader.
    WaitEnd(Option<Reader>),
    /// The finished snapshot's file is being sent to the replica.
    SendBulk(Option<Reader>),
    /// The snapshot was sent with an end mark: the stream is held until the replica's first acknowledgement.
    OnlineHeld(Reader),
    /// The replica was told to open a second connection, and waits for the snapshot on that one to start.
    WaitSecond,
    /// The replica receives the stream while its second connection receives the snapshot.
    Beside,
    /// The replica receives the stream.
    Online,
}

/// One replica, as its master sees it.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) options: ReplicaOptions,
    pub(crate) peer_ip: String,
    pub(crate) state: State,
    /// The replica asked with SYNC: it knows no offsets, and acknowledges at most the end of its payload.
    pub(crate) pre_psync: bool,
    pub(crate) attached_ms: u64,
    pub(crate) ack_offset: u64,
    pub(crate) fsynced_offset: u64,
    pub(crate) ack_ms: u64,
    /// The replica's last in-sync acknowledgement (copy id and offset), and its address, which is set once the in-sync
    /// set has to know of it.
    pub(crate) receipt: Option<Receipt>,
    pub(crate) address: Option<String>,
    /// The replica connects from the master's own address.
    pub(crate) shares_host: bool,
    /// The replica has reported that its data may differ from ours.
    pub(crate) may_differ: bool,
    /// The replica acknowledged before the driver reported the end of its payload.
    pub(crate) early_ack: bool,
    /// Shows the position of the replica's reader, wherever that reader is held.
    pub(crate) probe: Option<ReaderProbe>,
    pub(crate) soft_limit_since: Option<u64>,
    /// The time since which a write of the snapshot to the replica has been stuck.
    pub(crate) stuck_since: Option<u64>,
}

impl Replica {
    pub(crate) fn is_online(&self) -> bool {
        matches!(self.state, State::Online | State::OnlineHeld(_))
    }

    pub(crate) fn ip(&self) -> &str {
        self.options.ip_address.as_deref().unwrap_or(&self.peer_ip)
    }

    pub(crate) fn info(&self, now_ms: u64) -> ReplicaInfo {
        ReplicaInfo {
            ip: self.ip().to_owned(),
            port: self.options.listening_port,
            state: match self.state {
                State::WaitStart | State::WaitEnd(_) | State::WaitSecond | State::Beside => "wait_bgsave",
                State::SendBulk(_) => "send_bulk",
                State::OnlineHeld(_) | State::Online => "online",
            },
            ack_offset: self.ack_offset,
            lag_seconds: if self.is_online() { now_ms.saturating_sub(self.ack_ms) / 1000 } else { 0 },
        }
    }

    /// The replica's name in log lines: its address and port.
    pub(crate) fn name(&self) -> String {
        match (self.ip(), self.options.listening_port) {
            (ip, 0) => format!("{ip}:<unknown-replica-port>"),
            (ip, port) if ip.contains(':') => format!("[{ip}]:{port}"),
            (ip, port) => format!("{ip}:{port}"),
        }
    }
}
