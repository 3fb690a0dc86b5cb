//! The handshake of a replica with its master: lines that are sent, and what their replies mean.
//!
//! The texts of the log lines, and which errors end the attempt, are Redis 7.2's. One thing
//! differs: a master that continues a history which was not asked for is not believed.

use memchr::memchr;
use redoubt_insync::Terms;
use redoubt_wire::log::Level;

use super::introduction::Introduction;
use super::lineage::ReplId;
use super::link::{LinkConfig, LinkEvent, LinkOutput, Queued, ReplicaLink, State, Step, Takeover, command};
use super::options::REPORTED_VERSION;
use super::payload::{Framing, Payload};
use super::second::{Dialect, parse_place};

/// The longest handshake line accepted, in bytes. Redis's explanation of its protected mode, the longest reply that a
/// master is known to give, has about 900.
const LINE_MAX: usize = 4096;
/// The number of bytes of an overlong line that are logged.
const LINE_SHOWN: usize = 200;
/// The error with which a node that already is a master answers PSYNC … FAILOVER.
pub(super) const IS_A_MASTER: &[u8] = b"-ERR PSYNC FAILOVER can't be sent to a master.";
/// The answer to PSYNC … FAILOVER from a replica whose history is no longer ours.
const GOES_ON: &[u8] = b"-ERR PSYNC FAILOVER replid must match my replid.";

impl ReplicaLink {
    pub(super) fn take_line(&mut self, now_ms: u64, input: &mut &[u8]) -> Option<Vec<u8>> {
        if self.line.is_empty() {
            self.line_since = now_ms;
        }
        let end = memchr(b'\n', input);
        let (part, rest) = input.split_at(end.map_or(input.len(), |at| at + 1));
        *input = rest;
        if self.line.len() + part.len() > LINE_MAX {
            *input = &[];
            let beginning = self.line.iter().chain(part).take(LINE_SHOWN).copied().collect::<Vec<_>>();
            let beginning = String::from_utf8_lossy(&beginning).into_owned();
            self.closed(now_ms, &format!("line too long, it begins with '{beginning}'"));
            return None;
        }
        self.line.extend_from_slice(part);
        end?;
        let mut line = std::mem::take(&mut self.line);
        line.pop();
        line.pop_if(|byte| *byte == b'\r');
        Some(line)
    }

    pub(super) fn handle_line(&mut self, now_ms: u64, line: &[u8]) -> Option<LinkEvent<'static>> {
        let text = String::from_utf8_lossy(line);
        let is_error = line.starts_with(b"-");
        match self.state {
            State::Handshake(Step::Pong) => self.handle_pong(now_ms, line),
            State::Handshake(Step::Auth) if is_error => {
                self.log(Level::Warning, format!("Unable to AUTH to MASTER: {text}"));
                self.retry_later(now_ms);
            }
            // Such a master may close the connection at the next command, which is too long for a client without a login.
            State::Handshake(Step::Port) if line.starts_with(b"-NOAUTH") => {
                self.log(Level::Warning, format!("The master asks for a password: {text} Check masterauth."));
                self.retry_later(now_ms);
            }
            // A master cannot describe its data before it has loaded its files.
            State::Handshake(Step::Version) if line.starts_with(b"-LOADING") => {
                self.log(
                    Level::Notice,
                    format!("Master is currently unable to PSYNC but should be in the future: {text}"),
                );
                self.retry_later(now_ms);
            }
            State::Handshake(Step::Ahead) => self.retry_later(now_ms),
            State::Handshake(Step::Psync) => return self.handle_psync_reply(now_ms, line),
            State::Handshake(Step::Second(step)) => self.handle_second_line(now_ms, step, &text),
            State::Handshake(step) => {
                if is_error {
                    let option = step.option();
                    self.log(
                        Level::Notice,
                        format!("(Non critical) Master does not understand REPLCONF {option}: {text}"),
                    );
                }
                if step == Step::Capa {
                    let terms = text.strip_prefix("+OK ").and_then(Terms::parse);
                    self.heeds_beats = terms.is_some();
                    self.greeting =
                        Some(if is_error { Err(text.to_string()) } else { Ok(terms.unwrap_or_default()) });
                }
                if step == Step::Version {
                    self.introduction = text.strip_prefix("+OK ").and_then(Introduction::parse);
                    self.is_greeted = true;
                }
                self.next_step(step);
            }
            State::Announce { lineage } => return self.handle_announcement(now_ms, line, lineage),
            _ => {}
        }
        None
    }

    fn handle_pong(&mut self, now_ms: u64, line: &[u8]) {
        self.retry.saw_master_down.get_or_insert(false);
        // Continue after a `maxclients` error too: the master keeps reserved connections, and grants one when it sees
        // REPLCONF. And after MISCONF: a master whose disk fails needs a replica more than ever.
        let accepted: [&[u8]; 6] = [
            b"+",
            b"-NOAUTH",
            b"-NOPERM",
            b"-ERR operation not permitted",
            b"-ERR max number of clients",
            b"-MISCONF",
        ];
        if !accepted.iter().any(|start| line.starts_with(start)) {
            let text = String::from_utf8_lossy(line);
            self.log(Level::Warning, format!("Error reply to PING from master: '{text}'"));
            return self.retry_later(now_ms);
        }
        if line.starts_with(accepted[4]) {
            self.log(Level::Warning, "The master has reached maxclients: asking for a reserved place".into());
        } else {
            self.log(Level::Notice, "Master replied to PING, replication can continue...".into());
        }
        let LinkConfig { password, listening_port, announce_ip, .. } = self.config.clone();
        if let Some(login) = self.config.login() {
            self.put(LinkOutput::Send(login));
        }
        self.send(&[b"REPLCONF", b"listening-port", listening_port.to_string().as_bytes()]);
        if let Some(ip) = &announce_ip {
            self.send(&[b"REPLCONF", b"ip-address", ip.as_bytes()]);
        }
        let mut can: Vec<&[u8]> = vec![b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", b"capa", b"insync"];
        can.extend([&b"capa"[..], b"introduction"]);
        if self.asks_for_two() {
            can.extend([&b"capa"[..], b"rdb-channel-repl", b"capa", b"dual-channel"]);
        }
        let site = self.config.site.is_named().then(|| format!("site:{}", self.config.site));
        can.extend(site.iter().flat_map(|site| [b"capa", site.as_bytes()]));
        self.send(&can);
        self.send(&[b"REPLCONF", b"version", REPORTED_VERSION.as_bytes()]);
        self.state = State::Handshake(if password.is_some() { Step::Auth } else { Step::Port });
    }

    fn next_step(&mut self, step: Step) {
        let next = match step {
            Step::Pong | Step::Auth => Step::Port,
            Step::Port if self.config.announce_ip.is_some() => Step::Ip,
            Step::Port | Step::Ip => Step::Capa,
            Step::Capa => Step::Version,
            Step::Version | Step::Ahead | Step::Psync | Step::Second(_) => {
                self.outputs.push_back(Queued::Psync);
                Step::Psync
            }
        };
        self.state = State::Handshake(next);
    }

    fn handle_psync_reply(&mut self, now_ms: u64, line: &[u8]) -> Option<LinkEvent<'static>> {
        let text = String::from_utf8_lossy(line);
        if line.is_empty() {
            return None;
        }
        if let Some(rest) = line.strip_prefix(b"+FULLRESYNC") {
            self.granted();
            let lineage = parse_fullresync(rest);
            match lineage {
                Some((replid, offset)) => {
                    self.log(Level::Notice, format!("Full resync from master: {replid}:{offset}"));
                }
                None => self.log(Level::Warning, "Master replied with wrong +FULLRESYNC syntax.".into()),
            }
            self.state = State::Announce { lineage };
        } else if let Some(dialect) = Dialect::of(&text) {
            self.granted();
            self.open_second(dialect);
        } else if let (Some(rest), true) = (line.strip_prefix(b"+CONTINUE"), self.is_resumable()) {
            self.granted();
            self.log(Level::Notice, "Successful partial resynchronization with master.".into());
            let replid = rest.strip_prefix(b" ").and_then(ReplId::parse);
            self.follow(now_ms, false);
            self.log(
                Level::Notice,
                "MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.".into(),
            );
            return Some(LinkEvent::Continue(replid));
        } else if line.starts_with(b"-NOMASTERLINK") || line.starts_with(b"-LOADING") {
            self.log(
                Level::Notice,
                format!("Master is currently unable to PSYNC but should be in the future: {text}"),
            );
            self.refused();
            self.retry_later(now_ms);
        } else if matches!(self.takeover, Takeover::Wanted { asked: 2.. })
            && (line.starts_with(IS_A_MASTER) || line.starts_with(GOES_ON))
        {
            // Either the peer took over at an earlier request whose answer was lost, or another node did. In both cases
            // we are not the master.
            self.granted();
            self.outputs.push_back(Queued::Psync);
        } else {
            match line.starts_with(b"-ERR") {
                true => self.log(
                    Level::Notice,
                    format!("Master does not support PSYNC or is in error state (reply: {text})"),
                ),
                false => self.log(Level::Warning, format!("Unexpected reply to PSYNC from master: {text}")),
            }
            if matches!(self.takeover, Takeover::Wanted { .. }) {
                self.refused();
                self.retry_later(now_ms);
                return None;
            }
            self.log(Level::Notice, "Retrying with SYNC...".into());
            self.put(LinkOutput::Send(b"SYNC\r\n".to_vec()));
            self.state = State::Announce { lineage: None };
        }
        None
    }

    fn granted(&mut self) {
        if matches!(self.takeover, Takeover::Wanted { .. }) {
            self.takeover = Takeover::Granted;
        }
    }

    /// Handles the peer's refusal to take over. It is final only for the first request: after an unanswered one, the
    /// peer may have taken over anyway.
    fn refused(&mut self) {
        if matches!(self.takeover, Takeover::Wanted { asked: 1 }) {
            self.takeover = Takeover::Refused;
        }
    }

    fn handle_announcement(
        &mut self,
        now_ms: u64,
        line: &[u8],
        lineage: Option<(ReplId, u64)>,
    ) -> Option<LinkEvent<'static>> {
        let text = String::from_utf8_lossy(line);
        if line.is_empty() {
            return None;
        }
        if let Some(error) = text.strip_prefix('-') {
            self.log(Level::Warning, format!("MASTER aborted replication with an error: {error}"));
            self.sync_failed(now_ms);
            return None;
        }
        let Some(framing) = line.strip_prefix(b"$").and_then(Framing::parse) else {
            self.log(Level::Warning, format!(
                "Bad protocol from MASTER, the first byte is not '$' (we received '{text}'), are you sure the host and port are right?"
            ));
            self.sync_failed(now_ms);
            return None;
        };
        let place = if self.config.diskless_load { "to parser" } else { "to disk" };
        let what = match framing {
            Framing::Sized(bytes) => format!("receiving {bytes} bytes from master {place}"),
            Framing::EofMarked(_) => format!("receiving streamed RDB from master with EOF {place}"),
        };
        self.log(Level::Notice, format!("MASTER <-> REPLICA sync: {what}"));
        self.state = State::Transfer { payload: Payload::new(framing), lineage };
        Some(LinkEvent::StartLoad { lineage, payload: framing })
    }
}

impl LinkConfig {
    /// The AUTH command, if there is a password.
    pub(super) fn login(&self) -> Option<Vec<u8>> {
        let password = &self.password.as_ref()?.0;
        Some(match &self.user {
            Some(user) => command(&[b"AUTH", user.as_bytes(), password]),
            None => command(&[b"AUTH", password]),
        })
    }
}

impl Step {
    /// The name of this handshake step's REPLCONF option, for log lines.
    fn option(self) -> &'static str {
        match self {
            Step::Port => "listening-port",
            Step::Ip => "ip-address",
            Step::Capa => "capa",
            Step::Version => "version",
            Step::Pong | Step::Auth | Step::Ahead | Step::Psync | Step::Second(_) => "",
        }
    }
}

/// Parses the ` <id> <offset>` after `+FULLRESYNC`.
fn parse_fullresync(rest: &[u8]) -> Option<(ReplId, u64)> {
    let (replid, offset) = std::str::from_utf8(rest).ok()?.strip_prefix(' ')?.split_once(' ')?;
    parse_place(replid, offset.trim())
}
