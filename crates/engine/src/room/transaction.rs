//! Runs the queue of a transaction within its room: whole, or not at all.
//!
//! Until a command has done more than read, the transaction can still be discarded, so it is if a reply or a working
//! copy does not fit. From then on, all commands up to its last write have the host's memory.

use redoubt_wire::acl::Context;
use redoubt_wire::resp::reply::Reply;

use super::{AFTER_REFUSAL, is_refusal, refusal};
use crate::Engine;
use crate::commands::spec::Flags;
use crate::error::{self, CommandError, Handled};
use crate::execute::Caller;
use crate::session::Session;
use crate::transaction::Queued;

/// The percentage of `maxmemory` up to which a transaction that writes may read first. Draining a backlog frees memory,
/// so it gets more than a plain read.
const DRAINING_PERCENT: u64 = 180;

impl Engine {
    /// Runs the commands of `queue`, and writes the array of their replies.
    ///
    /// # Errors
    /// The transaction lacks room, and has changed nothing.
    pub(crate) fn run_queue(
        &mut self,
        session: &mut Session,
        queue: &[Queued],
        reply: &mut Reply,
    ) -> Handled {
        let (start, usual_room) = (reply.buf.len(), self.running.room);
        reply.array(queue.len());
        let last_write = queue.iter().rposition(|queued| queued.command.may_write());
        let (Some(room), Some(last_write), true) = (usual_room, last_write, self.running.has_limited_room())
        else {
            queue.iter().for_each(|queued| self.call_queued(session, queued, reply));
            return Ok(());
        };
        self.may_begin_writes().map_err(discarded)?;
        self.spares_unread(session, queue).map_err(discarded)?;
        // Nothing stops it halfway. And if it is discarded, so is the delete behind its refused read.
        let unread = session.unread.take();
        let room_to_begin = room.max(self.room_up_to(DRAINING_PERCENT));
        let output_end = start.saturating_add(self.output_room(session));
        let (mut has_acted, mut is_over_output_limit) = (false, false);
        for (index, queued) in queue.iter().enumerate() {
            let (at, holes, effects) = (reply.buf.len(), self.running.holes.len(), self.running.effects_seen);
            let may_write = queued.command.may_write();
            let room = if has_acted && index <= last_write {
                self.room_to_finish()
            } else {
                room_to_begin.saturating_sub(at - start).max(super::LAST_BYTES)
            };
            // The first write pays for what it takes before it changes anything. Its reply is never cut.
            let reply_room = if may_write { self.room_to_finish() } else { room };
            let output_room = output_end.saturating_sub(at);
            self.running.room = Some(room);
            if !is_over_output_limit {
                reply.limit_to(reply_room.min(output_room));
            }
            self.call_queued(session, queued, reply);
            self.running.room = usual_room;

            // Beyond the limit that the operator has set, the transaction runs to its end and its client is closed.
            let has_changed = may_write && self.running.effects_seen > effects;
            is_over_output_limit |= reply.is_cut() && (output_room <= reply_room || has_changed);
            let lacks_room = !is_over_output_limit && (reply.is_cut() || is_refusal(&reply.buf[at..]));
            if lacks_room && !has_acted && !has_changed {
                reply.limit_to(usize::MAX);
                session.unread = unread;
                return Err(discarded(refusal(room)));
            }
            if lacks_room && reply.is_cut() {
                reply.buf.truncate(at);
                self.running.holes.truncate(holes);
                reply.limit_to(usize::MAX);
                reply.error(&refusal(room).0);
                session.was_refused = true;
            }
            has_acted |= !queued.command.has(Flags::READONLY);
        }
        if let Some(mut unread) = unread.filter(|_| session.unread.is_none()) {
            queue.iter().for_each(|queued| unread.note_success(queued.command, &queued.args()));
            session.unread = Some(unread);
        }
        Ok(())
    }

    /// Fails if a command of the queue might destroy a key whose read was refused, and no earlier one reads it.
    fn spares_unread(&self, session: &Session, queue: &[Queued]) -> Handled {
        let Some(mut unread) = session.unread.clone() else { return Ok(()) };
        for queued in queue {
            if unread.forbids(queued.command, &queued.args(), self.running.now_ms) {
                return Err(AFTER_REFUSAL);
            }
            unread.note_success(queued.command, &queued.args());
        }
        Ok(())
    }

    /// Runs a command of the queue, if the user may still run it.
    fn call_queued(&mut self, session: &mut Session, queued: &Queued, reply: &mut Reply) {
        let (command, args) = (queued.command, queued.args());
        let error = match self.permit(session, command, &args, Context::Multi) {
            Err(denied) => error::no_longer_permitted(denied.text_in_exec()),
            Ok(()) if session.was_refused && command.has(Flags::WRITE) => AFTER_REFUSAL,
            Ok(()) => {
                self.call(session, command, &args, reply, Caller::Exec);
                return;
            }
        };
        self.figures.stats.count_error(error.code());
        reply.error(&error.0);
    }
}

fn discarded(why: CommandError) -> CommandError {
    CommandError::new(format!("EXECABORT Transaction discarded because of: {}", why.0))
}
