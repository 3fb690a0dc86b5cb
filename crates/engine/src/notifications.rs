//! Maintenance notifications: RESP3 pushes that make a client wait out a planned move instead of timing out.
//!
//! Only a client whose command a move holds back is notified. The start is pushed when the command is held, and the end
//! right before its reply, whatever became of the move. So the two always pair, and idle, blocked and subscribed
//! clients keep their own timeouts. A library's relaxed timeout replaces even a longer one of the application, so the
//! end also comes when a move outlasts its announced time.
//!
//! MOVING is never sent. After one, node-redis 6.4 hangs for good when it next loses its connection. redis-py 8.2
//! reconnects before it returns a reply, and so reports an executed write as failed if the address is just moving.

use std::sync::{Arc, OnceLock};

use redoubt_cluster::slot_map::{Endpoint, SlotMap};
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slot_set::SlotSet;

use super::Engine;
use super::pause::Reason;
use super::session::{ReplyMode, Session};

/// The time for which a move is announced, in seconds: a Sentinel's longest pause, rounded up.
const FAILOVER_SECS: i64 = 5;
/// The list of shards that FAILING_OVER and FAILED_OVER name.
const SHARDS: &[u8] = b"[\"1\"]";

/// A planned move, shared by the clients that were told of its start.
#[derive(Debug)]
pub(crate) struct Move {
    /// The sequence number of the start; the end has the next one. Clients drop a number that they have seen from any
    /// node, so it follows from the time.
    number: i64,
    /// The Unix time in ms at which the announced time is over.
    pub(super) until_ms: i64,
    /// The slots that may move; none outside of a cluster.
    slots: SlotSet,
    /// The new owners with their slots, once the move is over.
    outcome: OnceLock<Vec<(Endpoint, SlotSet)>>,
}

impl Engine {
    /// Tells a client whose command is held back that a move has begun, if a move is the reason, or that the announced
    /// time is over.
    #[cold]
    pub(super) fn announce_move(&mut self, session: &mut Session, reply: &mut Reply) {
        let now_ms = self.running.now_ms;
        if session.announced_until_ms().is_some_and(|until_ms| now_ms >= until_ms) {
            self.announce_end(session, reply);
        }
        let listens = session.wants_notifications && reply.resp3() && session.reply_mode == ReplyMode::On;
        if !listens || session.announced.is_some() {
            return;
        }
        let Some(current) = self.current_move().filter(|current| now_ms < current.until_ms) else { return };
        if self.cluster.is_some() {
            begin_push(reply, "SMIGRATING", current.number, 1);
            reply.bulk(listed(&current.slots).as_bytes());
        } else {
            begin_push(reply, "FAILING_OVER", current.number, 2);
            reply.integer(FAILOVER_SECS);
            reply.bulk(SHARDS);
        }
        session.announced = Some(current);
    }

    fn current_move(&mut self) -> Option<Arc<Move>> {
        let (pauses, now_ms) = (&self.clients.pauses, self.running.now_ms);
        let hands_over = pauses.is_by_sentinel(now_ms)
            || [Reason::Failover, Reason::Leaving].iter().any(|reason| pauses.is_in_force(*reason, now_ms));
        let migrating = self.clients.holds.slots();
        if !hands_over && migrating.is_none() {
            return None;
        }
        if self.clients.current_move.is_none() {
            let slots = match &self.cluster {
                Some(member) if hands_over => {
                    SlotSet::full().iter().filter(|slot| member.map.is_of_my_shard(*slot)).collect()
                }
                _ => migrating.cloned().unwrap_or_default(),
            };
            let (until_ms, outcome) = (now_ms + FAILOVER_SECS * 1000, OnceLock::new());
            self.clients.current_move = Some(Arc::new(Move { number: 2 * now_ms, until_ms, slots, outcome }));
        }
        self.clients.current_move.clone()
    }

    /// Tells a client that the move which held its command back is over, if it was told of one.
    #[cold]
    pub(super) fn announce_end(&self, session: &mut Session, reply: &mut Reply) {
        let Some(ended) = session.announced.take() else { return };
        let Some(member) = &self.cluster else {
            begin_push(reply, "FAILED_OVER", ended.number + 1, 1);
            return reply.bulk(SHARDS);
        };
        begin_push(reply, "SMIGRATED", ended.number + 1, 1);
        // node-redis 6.4 raises an error for a target that it knows as a replica. It learns the owner from MOVED.
        let Some(me) = member.map.me().filter(|_| !session.uses_library("node-redis")) else {
            return reply.array(0);
        };
        let owners = ended.outcome.get_or_init(|| new_owners(&member.map, &ended.slots));
        let audience = self.settings.audience(session);
        reply.array(owners.len());
        for (owner, slots) in owners {
            reply.array(3);
            for text in [me.address(audience), owner.address(audience), listed(slots)] {
                reply.bulk(text.as_bytes());
            }
        }
    }
}

/// Writes a push's name and sequence number. `more` elements have to follow.
fn begin_push(reply: &mut Reply, name: &str, number: i64, more: usize) {
    reply.push(2 + more);
    reply.bulk(name.as_bytes());
    reply.integer(number);
}

/// The other nodes that own any of `slots`, each with its share.
fn new_owners(map: &SlotMap, slots: &SlotSet) -> Vec<(Endpoint, SlotSet)> {
    let mut owners: Vec<(Endpoint, SlotSet)> = Vec::new();
    for slot in slots.iter().filter(|slot| !map.is_mine(*slot)) {
        let Some(owner) = map.owner(slot) else { continue };
        match owners.iter_mut().find(|(known, _)| known.id == owner.id) {
            Some((_, share)) => _ = share.insert(slot),
            None => owners.push((owner.clone(), [slot].into_iter().collect())),
        }
    }
    owners
}

/// Slots in the form `7,100-200`.
fn listed(slots: &SlotSet) -> String {
    let text = |(first, last)| if first == last { format!("{first}") } else { format!("{first}-{last}") };
    Vec::from_iter(slots.ranges().into_iter().map(text)).join(",")
}

#[cfg(test)]
mod tests {
    use redoubt_wire::resp::reply::Protocol;

    use super::*;
    use crate::execute::Executed;
    use crate::pause::Pause;
    use crate::testing::Harness;

    /// Submits a write that a pause holds back, and returns what the client is sent meanwhile.
    fn held(h: &mut Harness) -> String {
        let mut reply = Reply::new(Protocol::Resp3);
        let mut batch = h.engine.begin(h.client, h.now_ms).expect("the client is connected");
        assert_eq!(batch.execute(&[b"INCR", b"n"], &mut reply), Executed::Paused);
        String::from_utf8_lossy(&reply.buf).into_owned()
    }

    /// A node whose first client has asked for notifications, and whose writes a client named `name` has paused.
    fn paused_by(name: &str) -> Harness {
        let mut h = Harness::new();
        h.run("HELLO 3");
        assert_eq!(h.run("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type internal-ip"), "+OK\r\n");
        let other = h.connect();
        h.run_as(other, &format!("CLIENT SETNAME {name}"));
        h.run_as(other, "CLIENT PAUSE 4000 WRITE");
        h
    }

    #[test]
    fn a_held_write_gets_one_start_and_one_end_whatever_becomes_of_the_handover() {
        for (ending, answer) in
            [("CLIENT UNPAUSE", ":1"), ("REPLICAOF 10.0.0.2 1", "-READONLY"), ("PING", ":1")]
        {
            let mut h = paused_by("sentinel-0123abcd-cmd");
            let number = 2 * h.now_ms;
            assert_eq!(h.run("GET n"), "_\r\n");
            assert_eq!(
                held(&mut h),
                format!(">4\r\n$12\r\nFAILING_OVER\r\n:{number}\r\n:5\r\n$5\r\n[\"1\"]\r\n")
            );
            assert_eq!(held(&mut h), "");
            let other = h.connect();
            h.run_as(other, "CLIENT SETNAME sentinel-0123abcd-cmd");
            h.run_as(other, ending);
            h.now_ms += 4000;
            let end = format!(">3\r\n$11\r\nFAILED_OVER\r\n:{}\r\n$5\r\n[\"1\"]\r\n{answer}", number + 1);
            assert!(h.run("INCR n").starts_with(&end), "{ending}");
            assert!(!h.run("INCR n").starts_with('>'));
        }
    }

    #[test]
    fn a_move_that_outlasts_its_time_gives_clients_their_own_timeouts_back() {
        let mut h = paused_by("sentinel-0123abcd-cmd");
        h.engine.pause(Reason::Failover, Pause::WRITES);
        assert!(held(&mut h).contains("FAILING_OVER"));
        h.now_ms = h.session().announced_until_ms().expect("a move is announced");
        assert_eq!(held(&mut h).matches("FAIL").count(), 1);
        assert_eq!(h.session().announced_until_ms(), None);
        assert_eq!(held(&mut h), "");
    }

    #[test]
    fn nothing_is_pushed_for_an_operators_pause_or_to_a_client_that_does_not_listen() {
        assert_eq!(held(&mut paused_by("operator")), "");
        for line in ["CLIENT MAINT_NOTIFICATIONS OFF", "HELLO 2", "RESET", "CLIENT REPLY OFF"] {
            let mut h = paused_by("sentinel-0123abcd-cmd");
            h.run(line);
            assert_eq!(held(&mut h), "", "{line}");
        }
    }

    #[test]
    fn slots_are_listed_as_ranges() {
        assert_eq!(listed(&[7, 100, 101, 102].into_iter().collect()), "7,100-102");
    }
}
