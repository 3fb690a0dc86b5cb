//! A master's record of one replica: how far its synchronisation is, and what it has acknowledged.

use redoubt_insync::Receipt;

use crate::backlog::{Reader, ReaderProbe};
use crate::info::ReplicaInfo;
use crate::options::ReplicaOptions;

/// The states of a replica, as its master sees it. There is no reader for one that wants no stream.
#[derive(Debug)]
pub(crate) enum State {
    /// Waits for a snapshot that includes it.
    WaitStart,
    /// Takes part in the snapshot under way; what comes after the cut waits in the reader.
    WaitEnd(Option<Reader>),
    /// The file of a finished snapshot is being sent.
    SendBulk(Option<Reader>),
    /// The payload is sent, its end was marked: the stream is held until the first acknowledgement.
    OnlineHeld(Reader),
    /// Was told to open a second connection, and waits for the cut of the snapshot on that.
    WaitSecond,
    /// Takes the stream while its second connection takes the snapshot.
    Beside,
    /// Takes the stream.
    Online,
}

/// One replica, as its master sees it.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) options: ReplicaOptions,
    pub(crate) peer_ip: String,
    pub(crate) state: State,
    /// Asked with SYNC: knows no offsets, and acknowledges at most the end of its payload.
    pub(crate) pre_psync: bool,
    pub(crate) attached_ms: u64,
    pub(crate) ack_offset: u64,
    pub(crate) fsynced_offset: u64,
    pub(crate) ack_ms: u64,
    /// What it vouches for, and its name from when the in-sync set has to know of it.
    pub(crate) receipt: Option<Receipt>,
    pub(crate) address: Option<String>,
    /// It has said that its data may differ from ours.
    pub(crate) may_differ: bool,
    /// Acknowledged before the driver reported the end of its payload.
    pub(crate) early_ack: bool,
    /// Where the reader is, wherever the reader is.
    pub(crate) probe: Option<ReaderProbe>,
    pub(crate) soft_limit_since: Option<u64>,
    /// Since when a write of the snapshot has been stuck.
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

    /// How log lines call it.
    pub(crate) fn name(&self) -> String {
        match (self.ip(), self.options.listening_port) {
            (ip, 0) => format!("{ip}:<unknown-replica-port>"),
            (ip, port) if ip.contains(':') => format!("[{ip}]:{port}"),
            (ip, port) => format!("{ip}:{port}"),
        }
    }
}
