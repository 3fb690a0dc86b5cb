//! The statistics of both sides of replication; `info.rs` formats them for INFO and ROLE.

use super::feed::{Feed, Replica, SyncStats};
use super::info::{BacklogInfo, LinkState, ReplicaInfo, ReplicationInfo, Role, TransferInfo, UpstreamInfo};
use super::link::{ReplicaLink, State};
use super::payload::Framing;
use super::role::{ReplicaSettings, Replication};

impl Replication {
    /// The replication section of INFO.
    pub fn info(&self, now_ms: u64, settings: ReplicaSettings) -> ReplicationInfo {
        let lineage = self.feed.lineage();
        ReplicationInfo {
            guarded: self.feed.is_guarded(),
            forgot: self.feed.has_forgotten(),
            restored: self.feed.is_restored(),
            sessions: (self.feed.sessions.count(), self.feed.sessions.bytes()),
            write_delay_ms: self.feed.write_delay_ms(),
            upstream: self.link.as_ref().map(|link| self.upstream_info(now_ms, link, settings)),
            connected_replicas: self.feed.replica_count(),
            good_replicas: self.feed.good_replicas(),
            replicas: self.feed.replica_infos(now_ms),
            waiting_replicas: self.feed.waiting_replicas(),
            failover: self.failover_state(),
            replid: lineage.replid(),
            replid2: lineage.replid2(),
            offset: lineage.offset(),
            second_offset: lineage.second_offset(),
            backlog: self.feed.backlog_info(),
        }
    }

    fn upstream_info(&self, now_ms: u64, link: &ReplicaLink, settings: ReplicaSettings) -> UpstreamInfo {
        // A node that is still loading its file does not have the data for the file's offset yet, so that offset is not
        // reported.
        let known = link.state() == LinkState::Connected || (link.resumable && !link.is_waiting());
        let offset = self.feed.lineage.offset();
        let (read_offset, applied_offset) =
            if known { (offset + self.stream.unapplied(), offset) } else { (1, 1) };
        UpstreamInfo {
            host: link.config().host.clone(),
            port: link.config().port,
            state: link.state(),
            last_io_seconds_ago: link.last_io_seconds_ago(now_ms),
            read_offset,
            applied_offset,
            transfer: link.transfer(now_ms),
            down_since_seconds: link.down_since_seconds(now_ms),
            priority: settings.priority,
            read_only: settings.read_only,
            announced: settings.announced,
            failed_commands: link.failed_commands(),
            hold: self.hold(),
            may_differ: self.may_differ(),
            has_other_counts: self.has_other_counts,
            ahead_bytes: self.ahead_bytes,
        }
    }

    /// The reply to ROLE.
    pub fn role(&self, now_ms: u64) -> Role {
        let offset = self.feed.lineage.offset();
        let Some(link) = &self.link else {
            let online =
                self.feed.replica_infos(now_ms).into_iter().filter(|replica| replica.state == "online");
            return Role::Master { offset, replicas: online.map(|r| (r.ip, r.port, r.ack_offset)).collect() };
        };
        let counts = link.state() == LinkState::Connected && link.is_numbered();
        Role::Replica {
            host: link.config().host.clone(),
            port: link.config().port,
            state: link.state(),
            offset: if counts { offset as i64 } else { -1 },
        }
    }
}

impl Feed {
    /// The counters of synchronisations for INFO stats.
    pub fn stats(&self) -> SyncStats {
        self.stats
    }

    /// Resets the statistics, for CONFIG RESETSTAT.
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

    /// Whether a replica offers itself to the in-sync set, or is still synchronising and so could not.
    pub fn has_candidate(&self) -> bool {
        self.distinct_replicas().any(|r| !r.options.is_observer && (r.receipt.is_some() || !r.is_online()))
    }

    /// `min_slaves_good_slaves`, if `min-replicas-to-write` is in force.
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
    /// Seconds since data last came from the master, while connected.
    pub fn last_io_seconds_ago(&self, now_ms: u64) -> Option<u64> {
        matches!(self.state, State::Connected).then(|| now_ms.saturating_sub(self.last_io) / 1000)
    }

    /// When the master last sent us data, if this link has been up and we still hold the data that it brought.
    pub fn in_sync_until(&self) -> Option<u64> {
        match self.state {
            State::Connected => Some(self.last_io),
            _ => self.fed_until.filter(|_| self.resumable),
        }
    }

    /// Seconds since the link to the master was lost, if it was up once and is still down.
    pub fn down_since_seconds(&self, now_ms: u64) -> Option<u64> {
        self.down_since.map(|since| now_ms.saturating_sub(since) / 1000)
    }

    /// The progress of the snapshot transfer, if one is running.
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
