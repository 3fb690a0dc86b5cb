//! A master that has lost its in-sync set sends away the clients that would otherwise never notice.
//!
//! The voters may have replaced it. A client that uses keys learns that from its next command. But a subscriber only listens,
//! a client with a cache reads from that cache until it is invalidated, and a publisher's messages would reach nobody.
//!
//! The Sentinels' channels stay open, since the master gets its set back through them.

use redoubt_insync::Refusal;

use super::Engine;
use super::commands::Command;
use super::error::{CommandError, Handled};
use super::insync::{HELLO_CHANNEL, refused};
use super::session::{Class, Session};

impl Engine {
    /// The refusal of a master whose set has stopped acknowledging. One that only waits for its disk has no successor.
    fn stall(&self) -> Option<Refusal> {
        let refusal = self.replication.feed.insync.may_serve().err()?;
        matches!(refusal, Refusal::Stalled | Refusal::ShardStalled).then_some(refusal)
    }

    /// Closes the subscribers and the clients that track keys, if this master is stalled.
    pub(super) fn close_listeners_in_stall(&mut self) {
        if self.stall().is_none() {
            return;
        }
        let mut listeners = Vec::new();
        for session in self.clients.sessions.iter() {
            let listens = session.in_pubsub() || session.tracking.is_some();
            if listens && session.class == Class::Normal && !session.channels.contains(HELLO_CHANNEL) {
                listeners.push((session.id, session.would_split_transaction()));
            }
        }
        for (client, is_in_transaction) in listeners {
            if is_in_transaction { self.dismiss(client) } else { self.kill(client) }
        }
    }

    /// Refuses to subscribe and to publish while this master is stalled.
    pub(super) fn channel_gate(&self, command: &Command, args: &[&[u8]]) -> Handled {
        let uses_channel = subscribes(command) || matches!(command.spec.name, "publish" | "spublish");
        match self.stall() {
            Some(refusal) if uses_channel && !args[1].starts_with(b"__sentinel__:") => Err(refused(refusal)),
            _ => Ok(()),
        }
    }
}

impl Session {
    /// Whether the refusal of `command` is left out, so that the client sees only its connection close. Every library subscribes
    /// again after that, but some forget their channels after an error.
    pub(super) fn is_spared(&self, command: &Command, error: &CommandError) -> bool {
        subscribes(command) && !self.tx.open && is_of_stall(error)
    }
}

/// Whether the error is that of a master whose replies wait in vain.
pub(super) fn is_of_stall(error: &CommandError) -> bool {
    [Refusal::Stalled, Refusal::ShardStalled, Refusal::DiskStalled].map(refused).contains(error)
}

fn subscribes(command: &Command) -> bool {
    matches!(command.spec.name, "subscribe" | "psubscribe" | "ssubscribe")
}

#[cfg(test)]
mod tests {
    use redoubt_insync::Facts;

    use crate::dismissal::Dismissal;
    use crate::testing::Harness;

    /// A master with a replica in its set, whose client uses `library` and has sent `lines` before that replica fell silent.
    fn stalled_after(library: &str, lines: &[&str]) -> Harness {
        let mut h = Harness::new();
        let copy = h.engine.replication.feed.insync.copy();
        let set = format!("{copy},{}", "f".repeat(copy.to_string().len()));
        for step in [format!("ask {set}"), format!("tell {set} 1,0,0 1000 0")] {
            assert_eq!(h.run(&format!("REPLICAOF INSYNC '1 {copy} {step}'")), "+OK\r\n");
        }
        h.run(&format!("CLIENT SETINFO LIB-NAME {library}"));
        lines.iter().for_each(|line| assert!(!h.run(line).starts_with('-'), "{line}"));
        for now in (0..5000).step_by(100) {
            h.engine.replication.feed.insync.update(now, &Facts { end: now + 1, paused: false, links: &[] });
        }
        assert!(h.engine.stall().is_some());
        h.engine.end_waits_without_set();
        h
    }

    #[test]
    fn only_the_sentinels_channels_stay_open() {
        let mut h = stalled_after("other", &[]);
        assert_eq!(h.run("PUBLISH __sentinel__:hello text"), ":0\r\n");
        assert!(h.run("PUBLISH news text").starts_with("-MASTERDOWN"));
        for (channel, stays) in [("__sentinel__:hello", true), ("news", false)] {
            let h = stalled_after("other", &[&format!("SUBSCRIBE {channel}")]);
            assert_eq!(h.engine.clients.sessions.get(h.client).is_some(), stays, "{channel}");
        }
    }

    #[test]
    fn a_client_that_sends_only_transactions_is_sent_away_after_the_first() {
        for library in ["ioredis", "Lettuce"] {
            let mut h = stalled_after(library, &[]);
            h.run("MULTI");
            for line in ["DECR from", "INCR to"] {
                assert!(h.run(line).starts_with("-MASTERDOWN"), "{library}: {line}");
                assert_eq!(h.session().dismissal(), Some(Dismissal::InTransaction));
                assert!(!h.session().close_asap);
            }
            assert!(h.run("EXEC").starts_with("-EXECABORT"));
            assert_eq!(h.session().dismissal(), Some(Dismissal::Refused));
        }
    }

    #[test]
    fn a_watch_that_is_never_ended_does_not_keep_its_client() {
        let mut h = stalled_after("ioredis", &["WATCH k"]);
        assert!(h.run("GET k").starts_with("-MASTERDOWN"));
        assert_eq!(h.session().dismissal(), Some(Dismissal::InTransaction));
    }

    #[test]
    fn a_client_with_a_cache_gets_time_to_end_its_transaction() {
        let mut h = stalled_after("Lettuce", &["HELLO 3", "CLIENT TRACKING ON", "MULTI", "DECR from"]);
        assert_eq!(h.session().dismissal(), Some(Dismissal::InTransaction));
        assert!(h.run("EXEC").starts_with("-EXECABORT"));
    }
}
