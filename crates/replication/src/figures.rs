//! The figures that the two sides tell of themselves; `info.rs` words them for INFO and ROLE.

use super::feed::{Feed, Replica, SyncStats};
use super::info::{BacklogInfo, ReplicaInfo, TransferInfo};
use super::link::{ReplicaLink, State};
use super::payload::Framing;

impl Feed {
    /// Figures for INFO stats.
    pub fn stats(&self) -> SyncStats {
        self.stats
    }

    /// CONFIG RESETSTAT.
    pub fn reset_stats(&mut self) {
        self.stats = SyncStats::default();
    }

    /// The replica that is known by this address and port.
    pub(super) fn replica_at(&self, host: &str, port: u16) -> Option<ReplicaInfo> {
        let mut replicas = self.distinct_replicas();
        let place = |r: &&Replica| {
            port > 0 && r.options.listening_port == i64::from(port) && r.ip().eq_ignore_ascii_case(host)
        };
        replicas.find(place).map(|r| r.info(0))
    }

    /// Number of attached replicas in any state.
    pub fn replica_count(&self) -> usize {
        self.distinct_replicas().count()
    }

    /// The `slaveN` lines of INFO.
    pub fn replica_infos(&self, now_ms: u64) -> Vec<ReplicaInfo> {
        self.distinct_replicas().map(|replica| replica.info(now_ms)).collect()
    }

    /// `min_slaves_good_slaves`, if the check is in force.
    pub fn good_replicas(&self) -> Option<usize> {
        self.checks_good_replicas().then_some(self.good_replicas)
    }

    /// The backlog's fields of INFO.
    pub fn backlog_info(&self) -> BacklogInfo {
        let size = self.config.backlog_size.max(super::backlog::BACKLOG_MIN_SIZE);
        let Some(backlog) = &self.backlog else { return BacklogInfo { size, ..BacklogInfo::default() } };
        let span = backlog.span();
        BacklogInfo {
            active: true,
            size,
            first_byte_offset: span.start + 1,
            histlen: span.end - span.start,
            memory_bytes: backlog.memory_bytes(),
        }
    }
}

impl ReplicaLink {
    /// Seconds since the master was heard, while connected.
    pub fn last_io_seconds_ago(&self, now_ms: u64) -> Option<u64> {
        matches!(self.state, State::Connected).then(|| now_ms.saturating_sub(self.last_io) / 1000)
    }

    /// When the master was last known to feed us, if this link has been up and we still hold what it brought.
    pub fn in_sync_until(&self) -> Option<u64> {
        match self.state {
            State::Connected => Some(self.last_io),
            _ => self.fed_until.filter(|_| self.resumable),
        }
    }

    /// Seconds since the link was lost, if there was one and it is still lost.
    pub fn down_since_seconds(&self, now_ms: u64) -> Option<u64> {
        self.down_since.map(|since| now_ms.saturating_sub(since) / 1000)
    }

    /// Progress of the payload under way.
    pub fn transfer(&self, now_ms: u64) -> Option<TransferInfo> {
        let total = |framing| match framing {
            Framing::Sized(bytes) => bytes as i64,
            Framing::EofMarked(_) => 0,
        };
        let (total_bytes, read_bytes) = match &self.state {
            State::Announce { .. } => (-1, 0),
            State::Transfer { payload, .. } => (total(payload.framing()), payload.received()),
            State::Loading { framing, received, .. } => (total(*framing), *received),
            _ => return None,
        };
        let last_io_seconds_ago = now_ms.saturating_sub(self.last_io) / 1000;
        Some(TransferInfo { total_bytes, read_bytes, last_io_seconds_ago })
    }
}
