//! MONITOR: shows every command to the clients that asked for it.

use std::fmt::Write;

use redoubt_wire::quoting::quote_always;

use super::commands::Command;
use super::commands::spec::Flags;
use super::session::Session;
use super::{Engine, redact};
use crate::parts::Clients;

impl Engine {
    /// Shows a command that has run to monitors. Administrative commands are not shown.
    pub(super) fn feed_monitors(&mut self, session: &Session, command: &Command, args: &[&[u8]]) {
        if !command.has(Flags::SKIP_MONITOR) && !command.has(Flags::ADMIN) {
            self.show_to_monitors(session, command, args);
        }
    }

    /// Shows a command to monitors now. A script is shown before the commands that it calls.
    pub(super) fn show_to_monitors(&mut self, session: &Session, command: &Command, args: &[&[u8]]) {
        if self.clients.monitors.is_empty() {
            return;
        }
        let mut line = String::new();
        let (seconds, us) = (self.running.now_us() / 1_000_000, self.running.now_us() % 1_000_000);
        let caller = if self.scripts.is_calling { "lua" } else { &session.addr };
        // Writing to a String cannot fail, so the result is ignored.
        let _ = write!(line, "{seconds}.{us:06} [{} {caller}]", session.db);
        for arg in redact::shown(command, args) {
            line.push(' ');
            line.push_str(&quote_always(arg));
        }
        for client in self.clients.monitors.clone() {
            self.push_to(client, |reply| reply.simple(&line));
        }
    }
}

impl Clients {
    /// Turns MONITOR mode on or off for `session`.
    pub(super) fn set_monitor(&mut self, session: &mut Session, on: bool) {
        if session.monitor != on {
            (session.monitor, session.monitors_as) = (on, None);
            self.monitors.retain(|id| *id != session.id);
            if on {
                self.monitors.push(session.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use redoubt_wire::resp::reply::{Protocol, Reply};

    use crate::request::Output;
    use crate::testing::Harness;

    #[test]
    fn commands_are_shown_quoted_and_in_the_order_in_which_they_ran() {
        let mut h = Harness::new();
        let watcher = h.connect();
        h.engine.clients.sessions.get_mut(watcher).unwrap().db = 3;
        assert_eq!(h.run_as(watcher, "MONITOR"), "+OK\r\n");
        h.run_args(h.client, &[b"SET", b"k", b"a\"\n\x01"]);
        h.run("CONFIG GET port");
        h.run("AUTH u p");
        let lines: String = h
            .engine
            .take_outputs()
            .into_iter()
            .map(|output| match output {
                Output::Push { client, bytes } if client == watcher => String::from_utf8(bytes).unwrap(),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(
            lines,
            [
                "+1700000000.000000 [0 127.0.0.1:50001] \"SET\" \"k\" \"a\\\"\\n\\x01\"\r\n",
                "+1700000000.000000 [0 127.0.0.1:50001] \"AUTH\" \"(redacted)\" \"(redacted)\"\r\n",
            ]
            .concat()
        );
        assert_eq!(h.run_as(watcher, "RESET"), "+RESET\r\n");
        h.run("PING");
        assert!(!h.engine.has_outputs());
    }

    #[test]
    fn the_time_is_shown_in_microseconds() {
        let mut h = Harness::new();
        let watcher = h.connect();
        h.run_as(watcher, "MONITOR");
        let mut batch = h.engine.begin_at_us(h.client, 1_700_000_000_123_456).expect("it is connected");
        batch.execute(&[b"PING"], &mut Reply::new(Protocol::Resp2));
        drop(batch);
        let outputs = h.engine.take_outputs();
        let [Output::Push { bytes, .. }] = &outputs[..] else { panic!("{outputs:?}") };
        assert!(bytes.starts_with(b"+1700000000.123456 [0 "), "{}", String::from_utf8_lossy(bytes));
    }
}
