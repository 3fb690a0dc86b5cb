//! MULTI, EXEC, DISCARD, WATCH, UNWATCH.

use std::sync::Arc;

use redoubt_wire::acl::Context;
use redoubt_wire::resp::reply::Reply;

use super::{Cx, Row, table};
use crate::error::Handled;
use crate::execute::Caller;
use crate::session::Session;
use crate::transaction::{Transaction, WatchedKey};
use crate::{Engine, error};

/// The rows of this family.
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
    cx.engine.discard(cx.session);
    reply.ok();
    Ok(())
}

/// EXEC: runs the queue as one unit, unless a watched key has changed.
fn exec(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    if !cx.session.tx.open {
        return Err(error::EXEC_WITHOUT_MULTI);
    }
    if cx.session.tx.aborted {
        cx.engine.discard(cx.session);
        return Err(error::EXEC_ABORT);
    }
    // The timer may have deleted a watched key since the last command of any client.
    cx.engine.tell_watchers(cx.session);
    if cx.session.tx.dirty || cx.engine.watched_key_expired(cx.session) {
        cx.engine.discard(cx.session);
        reply.null_array();
        return Ok(());
    }
    // The watches end first: what the transaction itself changes must not spoil the next one.
    cx.engine.unwatch_all(cx.session);
    let tx = std::mem::take(&mut cx.session.tx);
    reply.array(tx.queue.len());
    for queued in &tx.queue {
        let args = queued.args();
        match cx.engine.permit(cx.session, queued.command, &args, Context::Multi) {
            Ok(()) => {
                cx.engine.call(cx.session, queued.command, &args, reply, Caller::Exec);
            }
            Err(denied) => {
                let error = error::no_longer_permitted(denied.text_in_exec());
                cx.engine.stats.count_error(error.code());
                reply.error(&error.0);
            }
        }
    }
    Ok(())
}

/// WATCH key …
fn watch(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if cx.session.tx.open {
        return Err(error::WATCH_IN_MULTI);
    }
    let db = cx.db();
    for key in &args[1..] {
        let key: Arc<[u8]> = Arc::from(*key);
        let was_expired = cx.engine.past_expiry(db, &key);
        if cx.engine.watch.watch(db, key.clone(), cx.session.id, was_expired) {
            let was_alive = cx.engine.live_kind(db, &key).is_some();
            cx.session.tx.watch(WatchedKey { db, key, was_alive });
        }
    }
    reply.ok();
    Ok(())
}

/// UNWATCH.
fn unwatch(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.engine.tell_watchers(cx.session);
    cx.engine.unwatch_all(cx.session);
    cx.session.tx.dirty = false;
    reply.ok();
    Ok(())
}

impl Engine {
    /// Ends the session's transaction without running it.
    pub(crate) fn discard(&mut self, session: &mut Session) {
        self.tell_watchers(session);
        self.unwatch_all(session);
        session.tx = Transaction::default();
    }

    /// The session watches nothing any more.
    pub(crate) fn unwatch_all(&mut self, session: &mut Session) {
        for watched in std::mem::take(&mut session.tx.watched) {
            self.watch.unwatch(watched.db, &watched.key, session.id);
        }
    }

    /// Whether `key` holds an object past its expiry that is still there.
    fn past_expiry(&self, db: usize, key: &[u8]) -> bool {
        self.keyspace.find(db, key).and_then(|o| o.expiry_ms()).is_some_and(|at| at < self.now_ms)
    }

    /// Whether a watched key that was alive at WATCH has run out of time since, deleted or not.
    fn watched_key_expired(&self, session: &Session) -> bool {
        session.tx.watched.iter().any(|w| w.was_alive && self.past_expiry(w.db, &w.key))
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
            h.engine.now_ms = h.now_ms;
            assert_eq!(h.engine.expire_step(0, 64).1, 1);
            assert_eq!(h.run(end), reply);
            h.run("MULTI");
            assert_eq!(h.run("EXEC"), "*0\r\n", "after {end}");
        }
    }
}
