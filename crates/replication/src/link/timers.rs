//! The timers of the link to the master: reconnecting, giving up on a silent master, and the periodic acknowledgement.

use redoubt_wire::log::Level;

use super::{LinkOutput, ReplicaLink, State, TICK_MS};

/// Time for the rest of a handshake line to arrive, in milliseconds (Redis: fixed at 5 s).
const LINE_TIMEOUT_MS: u64 = 5_000;

impl ReplicaLink {
    /// When `handle_timeout` must be called next. Bytes that have arrived must be passed in first.
    pub fn poll_timeout(&self) -> Option<u64> {
        let silence = self.last_io + self.silence_limit_ms();
        let line = if self.line.is_empty() { u64::MAX } else { self.line_since + LINE_TIMEOUT_MS };
        Some(match self.state {
            State::Connect { retry_at: u64::MAX } => return None,
            State::Connect { retry_at } => retry_at,
            State::Connecting | State::Transfer { .. } => silence,
            State::Handshake(_) | State::Announce { .. } => silence.min(line),
            State::Loading { .. } => self.next_tick,
            State::Connected => silence.min(self.next_tick),
        })
    }

    /// Fires the link's timers that are due.
    pub fn handle_timeout(&mut self, now_ms: u64) {
        let silent = now_ms >= self.last_io + self.silence_limit_ms();
        let cut_line = !self.line.is_empty() && now_ms >= self.line_since + LINE_TIMEOUT_MS;
        match self.state {
            State::Connect { retry_at } if now_ms >= retry_at => {
                self.announce_connect();
                self.connect(now_ms);
            }
            State::Connecting | State::Handshake(_) if silent => {
                self.retry.saw_master_down = Some(false);
                self.retry.hung_connects += u32::from(matches!(self.state, State::Connecting));
                self.log(Level::Warning, "Timeout connecting to the MASTER...".into());
                self.reconnect_after(now_ms, 0);
            }
            State::Handshake(_) if cut_line => self.no_reply(now_ms, "Connection timed out"),
            State::Announce { .. } if cut_line => self.closed(now_ms, "Connection timed out"),
            State::Announce { .. } | State::Transfer { .. } if silent => {
                let text = "Timeout receiving bulk data from MASTER... If the problem persists try to set the 'repl-timeout' parameter in redis.conf to a larger value.";
                self.log(Level::Warning, text.into());
                self.sync_failed(now_ms);
            }
            State::Connected if silent => {
                self.log(Level::Warning, "MASTER timeout: no data nor PING received...".into());
                self.link_lost(now_ms);
            }
            State::Loading { .. } if now_ms >= self.next_tick => {
                self.next_tick = now_ms + TICK_MS;
                self.put(LinkOutput::Send(b"\n".to_vec()));
            }
            State::Connected if now_ms >= self.next_tick => {
                self.next_tick = now_ms + TICK_MS;
                self.request_ack();
            }
            _ => {}
        }
    }
}
