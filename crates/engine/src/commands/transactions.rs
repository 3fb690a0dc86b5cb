//! MULTI, EXEC, DISCARD, WATCH, UNWATCH.

use redoubt_wire::resp::reply::Reply;

use super::{Cx, Row, table};
use crate::error::Handled;
use crate::parts::Clients;
use crate::session::Session;
use crate::transaction::Transaction;
use crate::{Engine, error};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::DISCARD, discard),
    (&table::EXEC, exec),
    (&table::MULTI, multi),
    (&table::UNWATCH, unwatch),
    (&table::WATCH, watch),
];

/// MULTI.
fn multi(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    if cx.session.tx.open {
        return Err(error::NESTED_MULTI);
    }
    cx.session.tx.open = true;
    reply.ok();
    Ok(())
}

/// DISCARD.
fn discard(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    if !cx.session.tx.open {
        return Err(error::DISCARD_WITHOUT_MULTI);
    }
    cx.discard_transaction();
    reply.ok();
    Ok(())
}

/// EXEC: runs the queue as one unit, unless a watched key has changed.
fn exec(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    if !cx.session.tx.open {
        return Err(error::EXEC_WITHOUT_MULTI);
    }
    if cx.session.tx.aborted {
        cx.discard_transaction();
        return Err(error::EXEC_ABORT);
    }
    // Mark watchers first: the timer may have deleted a watched key since the last command of any client.
    cx.tell_watchers();
    if cx.session.tx.dirty || cx.watched_key_expired() {
        cx.discard_transaction();
        reply.null_array();
        return Ok(());
    }
    // End the watches first: the transaction's own changes must not abort the next one.
    cx.unwatch_all();
    let tx = std::mem::take(&mut cx.session.tx);
    cx.run_queue(&tx.queue, reply)
}

/// WATCH key …
fn watch(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if cx.session.tx.open {
        return Err(error::WATCH_IN_MULTI);
    }
    args[1..].iter().for_each(|key| cx.watch(key));
    reply.ok();
    Ok(())
}

/// UNWATCH.
fn unwatch(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.tell_watchers();
    cx.unwatch_all();
    cx.session.tx.dirty = false;
    reply.ok();
    Ok(())
}

impl Engine {
    /// Whether `key` holds an expired object that is not yet deleted.
    pub(super) fn past_expiry(&self, db: usize, key: &[u8]) -> bool {
        self.dataset
            .keyspace
            .find(db, key)
            .and_then(|o| o.expiry_ms())
            .is_some_and(|at| at < self.running.now_ms)
    }

    /// Whether a watched key that was alive at WATCH has expired since, deleted or not.
    pub(super) fn watched_key_expired(&self, session: &Session) -> bool {
        session.tx.watched.iter().any(|w| w.was_alive && self.past_expiry(w.db, &w.key))
    }
}

impl Clients {
    /// Ends the session's transaction without running it.
    pub(crate) fn discard(&mut self, session: &mut Session) {
        self.tell_watchers(session);
        self.unwatch_all(session);
        session.tx = Transaction::default();
    }

    /// Removes all of the session's watches.
    pub(crate) fn unwatch_all(&mut self, session: &mut Session) {
        for watched in std::mem::take(&mut session.tx.watched) {
            self.watch.unwatch(watched.db, &watched.key, session.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn a_watch_of_an_expired_key_ignores_its_deletion_and_nothing_else() {
        for (change, reply) in [("EXISTS k", "*0\r\n"), ("FLUSHALL", "*0\r\n"), ("SET k 2", "*-1\r\n")] {
            let mut h = Harness::new();
            h.run("SET k 1 PX 10");
            h.now_ms += 20;
            h.run("WATCH k");
            h.run(change);
            h.run("MULTI");
            assert_eq!(h.run("EXEC"), reply, "{change}");
        }
    }

    #[test]
    fn a_watched_key_that_the_timer_has_just_deleted_spoils_this_transaction_and_no_other() {
        for (end, reply) in [("EXEC", "*-1\r\n"), ("DISCARD", "+OK\r\n")] {
            let mut h = Harness::new();
            for line in ["SET k 1 PX 10", "WATCH k", "MULTI"] {
                h.run(line);
            }
            h.now_ms += 20;
            h.engine.running.now_ms = h.now_ms;
            assert_eq!(h.engine.expire_step(0, 64).1, 1);
            assert_eq!(h.run(end), reply);
            h.run("MULTI");
            assert_eq!(h.run("EXEC"), "*0\r\n", "after {end}");
        }
    }
}
