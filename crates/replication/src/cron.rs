//! The timers of the feeding side: keeps replicas alive, drops silent and slow ones, and frees an unused backlog.

use redoubt_wire::log::Level;

use super::feed::{CloseReason, Feed, FeedOutput, Replica, ReplicaId, State, Upstream};

/// The interval at which waiting replicas get a keepalive and all replicas are checked, in milliseconds.
pub(super) const TICK_MS: u64 = 1_000;
const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
/// How long the stream is held back for an acknowledgement from a replica that asked with SYNC.
const SYNC_HOLD_MS: u64 = 3_000;

impl Feed {
    /// When `handle_timeout` must be called next.
    pub fn poll_timeout(&self) -> Option<u64> {
        let idle = self.replicas.is_empty() && self.backlog.is_none();
        let tick = (!idle).then_some(self.next_tick);
        tick.into_iter().chain(self.snapshot_due()).chain(self.guard.due_ms()).min()
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now_ms: u64) {
        self.guard.date_decision(now_ms);
        self.expire_ahead(now_ms);
        self.start_snapshot_if_due(now_ms);
        if now_ms < self.next_tick {
            return;
        }
        self.next_tick = now_ms + TICK_MS;
        self.ping(now_ms);
        self.keep_waiting_replicas_awake();
        self.feed_replicas_that_never_acknowledge(now_ms);
        self.drop_silent_replicas(now_ms);
        if let Some(end) = self.backlog.as_ref().map(|backlog| backlog.end()) {
            self.check_output_limits(now_ms, end);
        }
        self.expire_backlog(now_ms);
        self.trim_refill();
        self.refresh_good_replicas(now_ms);
    }

    /// Whether we may add our own commands to the stream. A replica adds none to the stream that it passes on, nor does
    /// a paused master.
    pub(super) fn may_inject(&self) -> bool {
        self.upstream == Upstream::None && !self.paused && !self.replicas.is_empty()
    }

    fn ping(&mut self, now_ms: u64) {
        if !self.may_inject() {
            self.next_ping = now_ms + self.config.ping_period_ms;
        } else if now_ms >= self.next_ping {
            self.next_ping = now_ms + self.config.ping_period_ms;
            self.outputs.push_back(FeedOutput::Append(PING));
            self.request_counts();
        }
    }

    fn keep_waiting_replicas_awake(&mut self) {
        let to_sockets = self.snapshot.is_to_sockets();
        for (id, replica) in &self.replicas {
            let waits = match replica.state {
                State::WaitStart => true,
                State::WaitEnd(_) => !to_sockets,
                _ => false,
            };
            if waits {
                self.outputs.push_back(FeedOutput::Send { replica: *id, bytes: b"\n".to_vec() });
            }
        }
    }

    /// Starts the stream for SYNC replicas that do not acknowledge their payload: they need not, and those of the first
    /// release do not. Tools, which announce no port, are excluded.
    fn feed_replicas_that_never_acknowledge(&mut self, now_ms: u64) {
        let is_due = |replica: &Replica| {
            matches!(replica.state, State::OnlineHeld(_))
                && replica.pre_psync
                && replica.options.listening_port != 0
                && now_ms.saturating_sub(replica.ack_ms) >= SYNC_HOLD_MS
        };
        while let Some((&id, _)) = self.replicas.iter().find(|(_, replica)| is_due(replica)) {
            self.handle_ack(now_ms, id, 0, None);
        }
    }

    fn drop_silent_replicas(&mut self, now_ms: u64) {
        let timeout = self.config.timeout_ms;
        let late = |since: u64| now_ms.saturating_sub(since) > timeout;
        let silent: Vec<(ReplicaId, &str, String)> = self
            .replicas
            .iter()
            .filter_map(|(id, replica)| {
                let phase = match replica.state {
                    State::Online | State::OnlineHeld(_) if !replica.pre_psync && late(replica.ack_ms) => {
                        "streaming sync"
                    }
                    State::WaitEnd(_) | State::SendBulk(_) if replica.stuck_since.is_some_and(late) => {
                        "full sync"
                    }
                    State::WaitSecond | State::Beside
                        if late(replica.ack_ms) && self.partner(*id).is_none() =>
                    {
                        "full sync"
                    }
                    _ => return None,
                };
                Some((*id, phase, replica.name()))
            })
            .collect();
        for (id, phase, name) in silent {
            self.log(Level::Warning, format!("Disconnecting timedout replica ({phase}): {name}"));
            self.drop_replica(now_ms, id, CloseReason::Timeout);
        }
    }

    /// Frees an unused backlog. Without one the offset no longer counts what is written, so the history must get a new
    /// id: otherwise a replica that has its beginning could wrongly be allowed to continue.
    fn expire_backlog(&mut self, now_ms: u64) {
        let ttl = self.config.backlog_ttl_ms;
        let idle = self.replicas.is_empty() && self.upstream == Upstream::None && self.backlog.is_some();
        if !idle
            || self.is_guarded()
            || self.insync.is_on()
            || ttl == 0
            || now_ms.saturating_sub(self.no_replicas_since) <= ttl
        {
            return;
        }
        self.lineage.renew(&mut self.rng);
        self.backlog = None;
        let seconds = ttl / 1000;
        self.log(
            Level::Notice,
            format!("Replication backlog freed after {seconds} seconds without connected replicas."),
        );
    }
}
