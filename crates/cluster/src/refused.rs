//! `cluster-down-on-refused`: a node whose host refuses connections is suspected without waiting for the node timeout.
//!
//! A host refuses connections to a port on which no process listens, so it reports a crash within a round trip. The
//! suspicion is an ordinary one (`failure`): a majority has to share it, and nothing new goes over the bus.
//!
//! A refusal is no proof of death, since a firewall can send one too. Nothing that must be safe may rest on it. These
//! rules keep it from costing more than it gains:
//!
//! - The verdict rests on two refused attempts that lie the configured time apart, and never on a timer alone. So a
//!   stall of this process suspects nobody.
//! - A node that still has a connection to us is alive, and a node that has not answered at this address since our
//!   start may be about to start too. Both get the whole node timeout, and so does a node that others watch for us (`watch`).
//! - A replica whose link to its master still stands does not hurry to replace it: it may have acknowledged writes left
//!   to read.
//! - A master that failed this way and is back does not stay failed for two node timeouts.

use redoubt_insync::DOWN_ON_REFUSED_MS;

use super::insync::Mode;
use super::members::{Key, Node};
use super::message::Heartbeat;
use super::{Cluster, ConnId, Ms, Now};

/// The first pause between two attempts to connect. It grows by half each time, up to the usual one.
const FIRST_RETRY_MS: Ms = 4;
/// How long a master that refused connections stays failed although it answers. That is time enough for the first two
/// replicas in rank, and a master that has just started does not serve for most of it anyway.
pub(super) const FAILED_FOR_MS: Ms = 3000;

impl Cluster {
    /// Sets whether this replica is connected to its master and follows its stream.
    pub fn set_fed(&mut self, now: Now, is_fed: bool) {
        self.look_at_clock(now);
        self.is_fed = is_fed;
        self.finish();
    }

    /// The time for which a node's host may refuse connections, or 0. By default only a node with an in-sync set has one, since a
    /// wrong verdict costs any other its writes.
    fn refusal_limit(&self, node: &Node) -> Ms {
        let usual = if node.insync.mode == Mode::On { DOWN_ON_REFUSED_MS } else { 0 };
        self.config.down_on_refused_ms.unwrap_or(usual)
    }

    /// Handles a connection attempt that the host refused.
    pub(super) fn refused(&mut self, conn: ConnId) {
        let attempt = self.conns.get(&conn).and_then(|conn| Some((conn.node?, conn.since)));
        let (now, limit) =
            (self.now.ms, attempt.map_or(0, |(key, _)| self.refusal_limit(&self.members[key])));
        let counts = |(key, _): &(Key, Ms)| {
            limit > 0 && self.members[*key].answered_at.is_some() && !self.is_far(&self.members[*key])
        };
        let Some((key, began_at)) = attempt.filter(counts) else { return self.disconnected(conn, None) };
        let node = &mut self.members[key];
        node.has_refused = true;
        let since = node.refused_since.unwrap_or(now);
        match node.inbound {
            // The close of the node's own connection may have been lost. A host without the process resets it now.
            Some(inbound) if node.refused_since.is_none() => {
                self.heartbeat(inbound, Some(key), Heartbeat::Pong)
            }
            None if node.is_up() && began_at >= since + limit => self.suspect(key),
            _ => {}
        }
        self.disconnected(conn, Some(since));
        // The attempt that decides is made as soon as it can.
        if began_at < since + limit {
            let node = &mut self.members[key];
            node.retry_at = node.retry_at.min(since + limit);
            self.tend(key);
        }
    }

    /// Shortens the `usual` pause before the next attempt to connect to a node that may have just died. A dying process
    /// may still accept an attempt, so the first ones follow quickly even if none was refused yet.
    pub(super) fn hurried_pause(&self, node: &Node, usual: Ms) -> Ms {
        let (now, limit) = (self.now.ms, self.refusal_limit(node));
        if limit == 0 || !node.is_up() || node.answered_at.is_none() {
            return usual;
        }
        let waited = now.saturating_sub(node.refused_since.or(node.asked_at).unwrap_or(now));
        (waited / 2).max(FIRST_RETRY_MS).min(usual)
    }

    /// The time until which this replica keeps following a master that has failed, in case that was a verdict on
    /// refusals, or a sick master's own. It is when the master's silence alone would have sufficed.
    pub(super) fn fed_until(&self, master: Key) -> Ms {
        let master = &self.members[master];
        let may_lack_writes = if master.standing.is_sick {
            self.offset < master.offset
        } else {
            self.refusal_limit(master) > 0
        };
        let waits = may_lack_writes && self.is_fed && master.has_failed();
        if waits { master.heard_at.min(master.ailing_since) + self.config.node_timeout_ms } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driven_tests::{INBOUND, at, connect, hear, pong, started};
    use crate::message::Body;
    use crate::sim::plan::id;
    use crate::tests::outputs;
    use crate::{Config, Input, Output};

    const LIMIT: Ms = 100;

    fn with_limit(host: usize, down_on_refused_ms: Ms) -> Cluster {
        let mut cluster = started(host);
        cluster.configure(
            at(0),
            Config { down_on_refused_ms: Some(down_on_refused_ms), ..cluster.config.clone() },
        );
        cluster
    }

    /// A master whose connection to host 0 brought an answer, and has just ended.
    fn bereaved(limit: Ms) -> Cluster {
        let mut master = with_limit(1, limit);
        let conn = connect(&mut master, 0);
        hear(&mut master, conn, 0, pong(Vec::new()));
        master.handle(at(1), Input::Disconnected { conn });
        master
    }

    fn peer(cluster: &Cluster) -> &Node {
        &cluster.members[cluster.members.find(&id(0)).unwrap()]
    }

    /// Ends each attempt to reach host 0 with `end`, until `until`. Returns when it was first suspected.
    fn turn_down(cluster: &mut Cluster, until: Ms, end: fn(ConnId) -> Input) -> Option<Ms> {
        for ms in cluster.now.ms..=until {
            cluster.handle_timeout(at(ms));
            if let Some(link) = peer(cluster).link {
                cluster.handle(at(ms), end(link.conn));
            }
            if !peer(cluster).is_up() {
                return Some(ms);
            }
        }
        None
    }

    fn refusal(conn: ConnId) -> Input {
        Input::Refused { conn }
    }

    fn other_error(conn: ConnId) -> Input {
        Input::Disconnected { conn }
    }

    #[test]
    fn refusals_count_after_the_limit_and_one_master_alone_fails_nobody() {
        let mut master = bereaved(LIMIT);
        assert_eq!(turn_down(&mut master, 900, refusal), Some(1 + LIMIT));
        assert!(!peer(&master).has_failed());
    }

    #[test]
    fn without_the_directive_a_refusal_is_like_any_other_error() {
        let [refused, failed] = [refusal, other_error].map(|end| {
            let mut master = bereaved(0);
            (turn_down(&mut master, 2000, end), outputs(&mut master))
        });
        assert_eq!(refused.0, Some(1001));
        assert_eq!(refused, failed);
    }

    #[test]
    fn other_errors_do_not_count_and_begin_the_time_anew() {
        let mut master = bereaved(LIMIT);
        assert_eq!(turn_down(&mut master, LIMIT - 10, refusal), None);
        assert_eq!(turn_down(&mut master, 400, other_error), None);
        assert!(turn_down(&mut master, 900, refusal).is_some_and(|ms| ms > 400 + LIMIT));
    }

    #[test]
    fn a_refusal_that_is_read_late_does_not_count_for_the_stall() {
        let mut master = bereaved(LIMIT);
        turn_down(&mut master, 1, refusal);
        master.handle_timeout(at(10));
        master.handle(at(500), refusal(peer(&master).link.unwrap().conn));
        assert!(peer(&master).is_up());
    }

    #[test]
    fn a_node_that_has_not_answered_yet_gets_the_node_timeout() {
        assert_eq!(turn_down(&mut with_limit(1, LIMIT), 900, refusal), None);
    }

    #[test]
    fn a_node_is_not_suspected_early_while_its_own_connection_stands() {
        let mut master = bereaved(LIMIT);
        hear(&mut master, INBOUND, 0, pong(Vec::new()));
        outputs(&mut master);
        assert_eq!(turn_down(&mut master, 500, refusal), None);
        let probes = |output: &Output| matches!(output, Output::Send { conn: INBOUND, .. });
        assert!(outputs(&mut master).iter().any(probes));
        master.handle(at(500), Input::Disconnected { conn: INBOUND });
        assert!(turn_down(&mut master, 700, refusal).is_some());
    }

    #[test]
    fn a_replica_reads_its_masters_stream_to_the_end_before_it_stands() {
        let asks = |replica: &mut Cluster| {
            let is_request =
                |o: &Output| matches!(o, Output::Send { message, .. } if message.body == Body::VoteRequest);
            outputs(replica).iter().any(is_request)
        };
        for ends in [true, false] {
            let mut replica = with_limit(3, LIMIT);
            replica.set_fed(at(1), true);
            hear(&mut replica, INBOUND, 1, Body::Fail(id(0)));
            assert!(!asks(&mut replica));
            if ends {
                replica.set_fed(at(2), false);
            } else {
                (2..=1000).for_each(|ms| replica.handle_timeout(at(ms)));
            }
            assert!(asks(&mut replica), "a stream that goes on delays it for a node timeout at most");
        }
    }
}
