//! Requests of HTTP, which must not be taken for commands.
//!
//! A web page can have its visitor's browser send a POST to any port of the visitor's machine. To a parser of inline
//! commands the headers are unknown commands, and the body, which the page chose, would run. So a connection ends at the
//! first word that only HTTP has. Redis ends it at the same words.
//!
//! ```
//! use redoubt_wire::resp::http::{Warnings, is_http};
//!
//! let mut warnings = Warnings::default();
//! let request: &[&[u8]] = &[b"POST", b"/", b"HTTP/1.1"];
//! if is_http(request[0]) {
//!     if let Some(line) = warnings.line("127.0.0.1:50000", 0) {
//!         eprintln!("{line}");
//!     }
//!     // Nothing more is read from this connection.
//! }
//! ```

/// The minimum time between two log lines, in ms: a page can send requests without end.
const PAUSE_MS: u64 = 60_000;

/// Whether a request that begins with the argument `name` is one of HTTP: `POST`, or the header `Host:`.
#[inline]
pub fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Decides which of the connections that were closed for speaking HTTP are logged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Warnings {
    last_ms: Option<u64>,
}

impl Warnings {
    /// The line for the log, at level warning, about the connection from `peer` that is ended at `now_ms` (monotonic);
    /// `None` if there was one less than a minute ago.
    pub fn line(&mut self, peer: &str, now_ms: u64) -> Option<String> {
        if self.last_ms.is_some_and(|last_ms| now_ms.saturating_sub(last_ms) < PAUSE_MS) {
            return None;
        }
        self.last_ms = Some(now_ms);
        Some(format!(
            "Possible SECURITY ATTACK detected. It looks like somebody is sending POST or Host: commands to Redis. This is likely due to an attacker attempting to use Cross Protocol Scripting to compromise your Redis instance. Connection from {peer} aborted."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_that_no_command_has_count_as_http() {
        assert!(is_http(b"POST") && is_http(b"post") && is_http(b"Host:"));
        assert!(!is_http(b"GET") && !is_http(b"host") && !is_http(b""));
    }

    #[test]
    fn the_log_is_told_once_a_minute() {
        let mut warnings = Warnings::default();
        let line = warnings.line("127.0.0.1:50000", 5).expect("the first is told of");
        assert!(line.ends_with("Connection from 127.0.0.1:50000 aborted."), "{line}");
        assert_eq!(warnings.line("127.0.0.1:50001", 60_004), None);
        assert!(warnings.line("127.0.0.1:50001", 60_005).is_some());
    }
}
