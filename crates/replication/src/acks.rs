//! Acknowledgements: the offsets that replicas have confirmed, and which replicas count as having everything.
//!
//! REPLCONF GETACK is itself a part of the stream, and a redis-server answers it before it counts it. So after a GETACK
//! at the end of the stream a replica has everything that was written once it has acknowledged the bytes before the
//! GETACK:
//!
//! ```text
//! stream          ... SET k v | REPLCONF GETACK *
//! offset                    100               137
//! redis-server answers      100, and says 137 only with its next acknowledgement, up to a second later
//! redoubt-node answers                        137
//! ```
//!
//! For WAITAOF the master sends `REPLCONF GETACK FSYNC`. A replica then syncs its append-only file early, and
//! acknowledges again. Redis, Valkey and earlier versions ignore the last word.

use std::collections::BTreeSet;

use super::feed::{Feed, FeedOutput, Replica, ReplicaId, State};
use super::info::ReplicaInfo;

pub(super) const GETACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";
pub(super) const GETACK_FSYNC: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$5\r\nFSYNC\r\n";

impl Feed {
    /// Handles REPLCONF ACK from a replica. Returns whether it acknowledged more than before, in which case WAIT and
    /// WAITAOF should be checked again.
    pub fn handle_ack(&mut self, now_ms: u64, id: ReplicaId, offset: i64, fsynced: Option<i64>) -> bool {
        let Some(replica) = self.replicas.get_mut(&id) else { return false };
        let before = (replica.ack_offset, replica.fsynced_offset);
        let at_least = |old: u64, new: i64| old.max(u64::try_from(new).unwrap_or(0));
        replica.ack_offset = at_least(replica.ack_offset, offset);
        replica.fsynced_offset = at_least(replica.fsynced_offset, fsynced.unwrap_or(-1));
        replica.ack_ms = now_ms;
        let advanced = before != (replica.ack_offset, replica.fsynced_offset);
        match std::mem::replace(&mut replica.state, State::Online) {
            State::OnlineHeld(reader) => {
                self.outputs.push_back(FeedOutput::StartStream { replica: id, reader });
            }
            other => {
                replica.early_ack |= matches!(other, State::WaitEnd(_));
                replica.state = other;
            }
        }
        self.snapshot_is_through(now_ms, id);
        advanced
    }

    /// Records whether, according to its acknowledgement, the replica's data may differ from ours.
    pub fn handle_difference(&mut self, id: ReplicaId, may_differ: bool) {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.may_differ = may_differ;
        }
    }

    /// Handles the newline that a loading replica sends as a keepalive.
    pub fn handle_newline(&mut self, now_ms: u64, id: ReplicaId) {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.ack_ms = now_ms;
        }
    }

    /// Asks all replicas to acknowledge at once. Several requests before the next poll result in one GETACK.
    pub fn request_acks(&mut self) {
        self.wanted_getack.get_or_insert(GETACK);
    }

    /// Like [`Feed::request_acks`], and also asks the replicas to sync their append-only files.
    pub fn request_fsyncs(&mut self) {
        self.wanted_getack = Some(GETACK_FSYNC);
    }

    /// The number of online replicas that have applied the stream up to `offset` (WAIT).
    pub fn count_acks(&self, offset: u64) -> usize {
        self.keepers().filter(|r| r.is_online() && r.ack_offset >= offset).count()
    }

    /// Whether all replicas at the other site have acknowledged the stream up to `offset`, and are at least `nodes` nodes.
    pub fn has_standby_acked(&self, offset: u64, nodes: usize) -> bool {
        // A node that has connected anew may be listed twice for a while.
        let (mut all, mut acked) = (BTreeSet::new(), BTreeSet::new());
        for replica in self.keepers().filter(|r| self.insync.is_at_other_site(r.options.site)) {
            all.insert(replica.name());
            if replica.is_online() && replica.ack_offset >= offset {
                acked.insert(replica.name());
            }
        }
        acked == all && acked.len() >= nodes
    }

    /// The number of online replicas whose AOF is on disk up to `offset` (WAITAOF).
    pub fn count_fsynced(&self, offset: u64) -> usize {
        self.keepers().filter(|r| r.is_online() && r.fsynced_offset >= offset).count()
    }

    /// Puts GETACK into a master's stream, even if the stream is paused or about to be.
    pub fn put_getack(&mut self) {
        self.outputs.push_back(FeedOutput::Append(GETACK));
    }

    /// Whether a replica has acknowledged all that was written, `offset` being the end of the stream.
    fn has_all(&self, replica: &Replica, offset: u64) -> bool {
        let before_getack = offset.saturating_sub(GETACK.len() as u64);
        replica.ack_offset == offset || (self.getack_end == offset && replica.ack_offset == before_getack)
    }

    /// Whether every replica at `target`, or without a target every replica, has reported that its data may differ from
    /// ours.
    pub(super) fn all_differ(&self, target: Option<&(String, u16)>) -> bool {
        let is_meant = |r: &&Replica| {
            target.is_none_or(|(host, port)| {
                r.options.listening_port == i64::from(*port) && r.ip().eq_ignore_ascii_case(host)
            })
        };
        self.distinct_replicas().filter(is_meant).all(|r| r.may_differ)
    }

    /// The online replicas that hold our data and have acknowledged exactly the stream up to `offset`: address and port.
    pub(super) fn online_with(&self, offset: u64) -> impl Iterator<Item = (String, u16)> {
        let has_all = move |r: &&Replica| r.is_online() && !r.may_differ && self.has_all(r, offset);
        self.replicas.values().filter(has_all).filter_map(|r| {
            let port = u16::try_from(r.options.listening_port).ok().filter(|port| *port > 0)?;
            Some((r.ip().to_owned(), port))
        })
    }

    /// Describes for the log each replica, in any state, that has not acknowledged exactly the stream up to `offset`:
    /// its name and what it lacks. The standby counts only if no replica at this site has all.
    pub fn lagging(&self, now_ms: u64, offset: u64) -> Vec<String> {
        let is_far = |r: &Replica| self.insync.is_at_other_site(r.options.site);
        let is_kept_here =
            self.distinct_replicas().any(|r| !r.options.is_observer && !is_far(r) && self.has_all(r, offset));
        let lags =
            |r: &&Replica| !(r.options.is_observer || self.has_all(r, offset) || is_kept_here && is_far(r));
        let describe = |r: &Replica| {
            let ReplicaInfo { state, ack_offset, lag_seconds, .. } = r.info(now_ms);
            let behind = offset as i64 - ack_offset as i64;
            format!("{} reported offset {behind} behind master, lag={lag_seconds}, state={state}", r.name())
        };
        self.distinct_replicas().filter(lags).map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use crate::link::{LinkConfig, LinkOutput};
    use crate::role::{Directives, Input, Replication};

    fn sends(replica: &mut Replication, word: &str) -> bool {
        let outputs = Vec::from_iter(std::iter::from_fn(|| replica.poll_output(None)));
        outputs.iter().any(|output| matches!(output, LinkOutput::Send(bytes) if String::from_utf8_lossy(bytes).contains(word)))
    }

    #[test]
    fn a_replica_reports_its_syncs_at_once_while_the_master_waits_for_them() {
        let mut replica = Replication::new(0, Directives::default(), StdRng::seed_from_u64(1));
        replica.follow(0, LinkConfig::default());
        replica.handle(0, Input::Connected);
        while !sends(&mut replica, "PSYNC") {
            assert_eq!(replica.handle_master_bytes(0, &mut &b"+OK\r\n"[..]), None);
        }
        let snapshot = format!("+FULLRESYNC {} 100\r\n$3\r\nabc", "a".repeat(40));
        let mut input = snapshot.as_bytes();
        while replica.handle_master_bytes(0, &mut input).is_some() {}
        assert!(replica.load_succeeded(0, 0));
        while replica.poll_output(None).is_some() {}

        replica.report_fsyncs();
        for (offset, is_reported) in [(90, true), (90, false), (100, true), (110, false)] {
            replica.set_fsynced(Some(offset));
            assert_eq!(sends(&mut replica, "FACK"), is_reported, "{offset}");
        }
    }
}
