//! The records of a full synchronisation for `redoubtctl history`.
//!
//! The master emits one at the beginning, with the reason. The replica emits one at the end, with the bytes that it had
//! and its master lacked. For a former master those are what a failover has lost.

use redoubt_history::{Event, SyncReason};
use redoubt_wire::resp::number::parse_integer;

use super::feed::{Feed, FeedOutput, SyncRequest};
use super::introduction::Introduction;
use super::lineage::{Mismatch, ReplId};
use super::role::Replication;

/// A snapshot that a replica is receiving.
#[derive(Clone, Copy, Debug)]
pub(super) struct Copying {
    since_ms: u64,
    lacked_bytes: Option<u64>,
    had_followed: bool,
}

impl Feed {
    /// Emits the reason why the sender of `request` gets a snapshot. A backup or a second connection wants one anyway.
    pub(super) fn record_full_sync(&mut self, request: &SyncRequest<'_>) {
        let options = request.options;
        if options.rdb_only {
            return;
        }
        let asked = request.psync.filter(|(replid, _)| !replid.starts_with(b"?"));
        let reason = match asked.and_then(|(replid, wanted)| Some((replid, parse_integer(wanted)?))) {
            None => SyncReason::NoHistory,
            Some((replid, wanted)) => match self.lineage.can_continue(replid, wanted, None) {
                // A new node starts as a master, with an id of its own and an empty stream.
                Err(Mismatch::UnknownId) if wanted <= 1 => SyncReason::NoHistory,
                Err(Mismatch::UnknownId) => SyncReason::OtherHistory,
                Err(Mismatch::BeyondSecond { .. }) => SyncReason::Ahead,
                _ if u64::try_from(wanted).is_ok_and(|at| at > self.lineage.offset() + 1) => {
                    SyncReason::Ahead
                }
                _ => SyncReason::Backlog,
            },
        };
        let ip = options.ip_address.as_deref().unwrap_or(request.peer_ip);
        let replica = format!("{ip}:{}", options.listening_port);
        self.outputs.push_back(FeedOutput::Record(Event::FullSync { replica, reason }));
    }
}

impl Replication {
    /// Notes that a snapshot begins to arrive, which holds the history `offered`.
    pub(super) fn begin_copy(&mut self, now_ms: u64, offered: Option<(ReplId, u64)>) {
        let introduced =
            self.link.iter().flat_map(|link| &link.introduction).flat_map(Introduction::histories);
        let lacked_bytes = self.feed.lineage.bytes_beyond(introduced.chain(offered));
        let had_followed = offered.is_some_and(|(replid, _)| self.feed.lineage.knows(replid));
        self.copying = Some(Copying { since_ms: now_ms, lacked_bytes, had_followed });
    }

    /// Emits the record of a snapshot that has been loaded.
    pub(super) fn record_copy(&mut self, now_ms: u64) {
        let (Some(copying), Some(link)) = (self.copying.take(), &self.link) else { return };
        let Copying { since_ms, lacked_bytes, had_followed } = copying;
        let master = format!("{}:{}", link.config.host, link.config.port);
        let duration_ms = now_ms.saturating_sub(since_ms);
        let event = Event::Copied { master, duration_ms, lacked_bytes, had_followed };
        self.feed.outputs.push_back(FeedOutput::Record(event));
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::feed::FeedConfig;
    use crate::lineage::Lineage;
    use crate::options::ReplicaOptions;

    #[test]
    fn a_master_tells_why_a_replica_cannot_continue() {
        let mut feed = Feed::new(0, FeedConfig::default(), StdRng::seed_from_u64(1));
        feed.lineage.advance(100);
        feed.lineage.shift(&mut feed.rng);
        feed.lineage.advance(100);
        let [old, new] = [feed.lineage.replid2(), feed.lineage.replid()].map(|id| id.to_string());
        let options = ReplicaOptions { listening_port: 7, ..ReplicaOptions::default() };
        for (replid, wanted, reason) in [
            ("?", "-1", SyncReason::NoHistory),
            ("other", "1", SyncReason::NoHistory),
            ("other", "5", SyncReason::OtherHistory),
            (old.as_str(), "102", SyncReason::Ahead),
            (new.as_str(), "202", SyncReason::Ahead),
            (old.as_str(), "101", SyncReason::Backlog),
        ] {
            let psync = Some((replid.as_bytes(), wanted.as_bytes()));
            feed.record_full_sync(&SyncRequest {
                psync,
                options: &options,
                peer_ip: "h",
                pending_output: false,
            });
            let Some(FeedOutput::Record(event)) = feed.outputs.pop_back() else { panic!("no record") };
            assert_eq!(event, Event::FullSync { replica: "h:7".into(), reason });
        }
    }

    #[test]
    fn a_former_master_counts_the_changes_that_its_successor_lacked() {
        let mut rng = StdRng::seed_from_u64(1);
        let (mut old, successor) = (Lineage::new(&mut rng), ReplId::random(&mut rng));
        let common = old.replid();
        old.advance(150);
        old.note_change();
        // Pings and messages come after the last change, and a restart gives the history a new id.
        old.advance(30);
        old.shift(&mut rng);
        assert_eq!(old.bytes_beyond([(successor, 900), (common, 100)].into_iter()), Some(50));
        assert_eq!(old.bytes_beyond([(successor, 900), (common, 160)].into_iter()), Some(0));
        assert_eq!(old.bytes_beyond([(successor, 900)].into_iter()), None);
    }
}
