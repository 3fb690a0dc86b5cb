//! The room that one command has for its reply, its messages and its working copies.
//!
//! A short command can name a long value thousands of times, so a limit that is checked after the command comes too late.
//! Each reply therefore gets its limit before the handler runs, and [`Reply`] drops all that is written beyond it. The
//! handler still runs to its end, so a transaction stays atomic. Then the client is closed, as in Redis: an error would
//! tell it that the command has not run.

use redoubt_wire::resp::reply::Reply;

use crate::Engine;
use crate::commands::client;
use crate::config::Share;
use crate::request::Output;
use crate::session::{Class, ClientId, Session};

/// The room under any `maxmemory-clients`. A socket can take this much at once, and the client then holds nothing.
const LEAST_BYTES: usize = 8 << 20;

impl Engine {
    /// The bytes that one command of `session` may take under `maxmemory-clients`.
    #[inline]
    pub(crate) fn memory_room(&self, session: &Session) -> usize {
        let config = &self.settings.config;
        let Some(share) = config.clients_limit().filter(|_| !session.no_evict && !is_member(session)) else {
            return usize::MAX;
        };
        // `auto` also gives what is left up to a fifth beyond `maxmemory`, halved since a growing buffer is copied.
        let left = if config.maxmemory_clients == Share::Auto {
            let ceiling = config.maxmemory.saturating_add(config.maxmemory / 5) as usize;
            ceiling.saturating_sub((self.driver.memory_used)()) / 2
        } else {
            0
        };
        share.max(left).max(LEAST_BYTES)
    }

    /// The hard `client-output-buffer-limit` of `session`.
    #[inline]
    fn output_room(&self, session: &Session) -> usize {
        match session.output_limit(&self.settings.config.client_output_buffer_limit).hard_bytes {
            bytes if bytes == 0 || is_member(session) => usize::MAX,
            bytes => bytes as usize,
        }
    }

    /// Sets the limits of the commands of `session` that run next, and of their replies together.
    #[inline]
    pub(crate) fn give_room(&mut self, session: &Session, reply: &mut Reply) {
        let room = self.memory_room(session);
        self.running.room = Some(room);
        reply.limit_to(room.min(self.output_room(session)));
    }

    /// The bytes that a reply to `client` may take, if the driver builds it.
    pub fn reply_room(&self, client: ClientId) -> usize {
        let room = |session| self.memory_room(session).min(self.output_room(session));
        self.clients.sessions.get(client).map_or(0, room)
    }

    /// Closes a client whose output has not fitted into its room.
    #[cold]
    pub fn close_for_room(&mut self, client: ClientId) {
        if let Some(mut session) = self.clients.sessions.take(client) {
            self.close_session_for_room(&mut session);
            self.clients.sessions.put(session);
        }
    }

    /// [`Engine::close_for_room`] for a session that is taken out of the registry.
    #[cold]
    pub(crate) fn close_session_for_room(&mut self, session: &mut Session) {
        let client = client::line(session, self.running.now_ms);
        let room = self.memory_room(session);
        if self.output_room(session) <= room {
            self.figures.stats.closed_for_output += 1;
            self.output(Output::Log(output_overrun_line(&client)));
        } else {
            self.figures.stats.evicted_clients += 1;
            self.output(Output::Log(format!("Evicting client: {client}")));
            self.output(Output::Log(
                "One command made more output for it than maxmemory-clients leaves room for. The command has run. Ask for \
                 less at a time, or raise maxmemory-clients."
                    .into(),
            ));
        }
        session.close_asap = true;
        self.close_client(session.id);
    }
}

/// The log's line for a client that has passed `client-output-buffer-limit`; `client` is its line of CLIENT LIST.
pub fn output_overrun_line(client: &str) -> String {
    format!("Client {client} scheduled to be closed ASAP for overcoming of output buffer limits.")
}

/// Whether the session is our master's or a replica's, whose streams have limits of their own.
fn is_member(session: &Session) -> bool {
    matches!(session.class, Class::Master | Class::Replica)
}

#[cfg(test)]
mod tests;
