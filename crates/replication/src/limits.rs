//! What becomes of a replica that falls behind: first the writers are slowed for it, then it is dropped.
//!
//! A dropped replica comes back for a full synchronisation, which costs more than the writes that it missed. So from
//! half of `client-output-buffer-limit replica` on, each batch of writes is answered later: at first by a millisecond,
//! at the limit by `repl-max-write-delay-ms`. The delay settles where the writers are as fast as the replica. Writers
//! are not slowed for a replica that gives no sign of life, nor for an archiver.

use redoubt_wire::log::Level;

use super::feed::{CloseReason, Feed, Replica, ReplicaId, State, Upstream};

/// The silence, in ms, after which a replica counts as hung. A healthy one reports once a second.
const SILENT_MS: u64 = 3_000;
/// The minimum interval between log lines about slowed writers, in ms.
const TELL_EVERY_MS: u64 = 60_000;

/// The state of slowing down writing clients for a lagging replica.
#[derive(Debug, Default)]
pub(super) struct Brake {
    delay_ms: u64,
    quiet_until_ms: u64,
}

impl Replica {
    fn lag(&self, end: u64) -> u64 {
        self.probe.as_ref().map_or(0, |probe| probe.lag(end))
    }

    fn shows_life(&self, now_ms: u64) -> bool {
        match self.state {
            State::WaitEnd(_) | State::SendBulk(_) => self.stuck_since.is_none(),
            _ => now_ms.saturating_sub(self.ack_ms) < SILENT_MS,
        }
    }
}

impl Feed {
    /// The delay before a client that has written gets its replies, in ms.
    pub fn write_delay_ms(&self) -> u64 {
        self.brake.delay_ms
    }

    /// Drops the replicas that have too much of the stream up to `end` unread, and slows the writers for those that are
    /// close to the limit.
    pub(super) fn check_output_limits(&mut self, now_ms: u64, end: u64) {
        let (limit, backlog_size) = (self.config.output_limit, self.config.backlog_size);
        let over = |replica: &mut Replica| {
            limit.exceeded(now_ms, replica.lag(end), backlog_size, &mut replica.soft_limit_since)
        };
        let lagging: Vec<ReplicaId> =
            self.replicas.iter_mut().filter_map(|(id, replica)| over(replica).then_some(*id)).collect();
        for id in lagging {
            self.advise(id, end, "is dropped");
            self.drop_replica(now_ms, id, CloseReason::OutputLimit);
        }
        self.expire_reserved(now_ms, end);
        self.set_brake(now_ms, end);
    }

    pub(super) fn set_brake(&mut self, now_ms: u64, end: u64) {
        let delays = self.replicas.iter().map(|(id, replica)| (self.delay_for(replica, now_ms, end), *id));
        let worst = delays.max().filter(|(delay_ms, _)| *delay_ms > 0 && self.upstream == Upstream::None);
        self.brake.delay_ms = worst.map_or(0, |(delay_ms, _)| delay_ms);
        if let Some((_, id)) = worst.filter(|_| now_ms >= self.brake.quiet_until_ms) {
            self.brake.quiet_until_ms = now_ms + TELL_EVERY_MS;
            self.advise(id, end, "writers are slowed for it (repl-max-write-delay-ms)");
        }
    }

    fn delay_for(&self, replica: &Replica, now_ms: u64, end: u64) -> u64 {
        let busy = self.partner_of(replica).and_then(|second| self.replicas.get(&second)).unwrap_or(replica);
        let is_standby = self.insync.is_at_other_site(replica.options.site);
        if replica.options.is_archiver || is_standby || !busy.shows_life(now_ms) {
            return 0;
        }
        let limit = self.config.output_limit;
        let of_hard = match limit.hard_bytes {
            0 => 0.0,
            bytes => replica.lag(end) as f64 / bytes.max(self.config.backlog_size) as f64,
        };
        // Only a replica that is receiving the stream can get back under the soft limit.
        let since =
            replica.soft_limit_since.filter(|_| matches!(replica.state, State::Online | State::Beside));
        let of_soft =
            since.map_or(0.0, |since| now_ms.saturating_sub(since) as f64 / limit.soft_ms.max(1) as f64);
        let danger = (2.0 * of_hard.max(of_soft) - 1.0).clamp(0.0, 1.0);
        (danger * danger * self.config.max_write_delay_ms as f64).ceil() as u64
    }

    fn advise(&mut self, id: ReplicaId, end: u64, outcome: &str) {
        let Some(replica) = self.replicas.get(&id) else { return };
        let (name, lag, limit) = (replica.name(), replica.lag(end), self.config.output_limit);
        let (hard, soft, seconds) = (limit.hard_bytes, limit.soft_bytes, limit.soft_ms / 1000);
        let other = match replica.state {
            State::Beside => ", or replica-full-sync-buffer-limit on the replica",
            _ => "",
        };
        self.log(Level::Warning, format!(
            "Replica {name} is {lag} bytes behind, and {outcome}. To give it more room, raise 'client-output-buffer-limit replica {hard} {soft} {seconds}'{other}."
        ));
    }
}
