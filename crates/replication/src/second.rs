//! The replica's side of a full synchronisation on two connections; `channels.rs` shows the messages.
//!
//! The link listens to one connection at a time ([`ReplicaLink::listens_to`]). While that is the second, the driver reads the first
//! ahead, and hands those bytes in when the snapshot is loaded. So the link sees what it sees on one connection: a payload, then
//! the stream.
//!
//! If the second connection fails before its snapshot is granted (`maxclients`, a proxy, a user without the right to SYNC), the
//! next attempts ask for one connection only, until the link has been up.

use redoubt_wire::log::Level;

use super::lineage::ReplId;
use super::link::{LinkOutput, ReplicaLink, State, Step, command};
use super::options::REPORTED_VERSION;

/// One of the connections to the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// The main connection to the master, which stays open.
    First,
    /// The extra connection to the master, which carries only a snapshot.
    Second,
}

/// The protocol, Redis's or Valkey's, in which the master has asked for a second connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis { ticket: u64 },
    Valkey,
}

impl Dialect {
    /// The dialect of this answer to PSYNC, if it asks for a second connection.
    pub(super) fn of(answer: &str) -> Option<Dialect> {
        match answer.strip_prefix("+RDBCHANNELSYNC ") {
            Some(ticket) => Some(Dialect::Redis { ticket: ticket.parse().ok()? }),
            None => (answer == "+DUALCHANNELSYNC").then_some(Dialect::Valkey),
        }
    }
}

/// The reply that the second connection's handshake waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecondStep {
    Auth,
    Options,
    /// Waiting for the replication id and offset of the snapshot.
    Offset,
    /// Waiting for Valkey's reply to the ticket that pairs the two connections. This step and `Continue` take place on
    /// the first connection.
    Ticket(ReplId, u64),
    Continue(ReplId, u64),
}

impl ReplicaLink {
    /// The connection whose bytes [`ReplicaLink::handle_bytes`] takes now.
    pub fn listens_to(&self) -> Channel {
        match self.state {
            State::Handshake(Step::Second(SecondStep::Auth | SecondStep::Options | SecondStep::Offset)) => {
                Channel::Second
            }
            State::Announce { .. } | State::Transfer { .. } if self.second.is_some() => Channel::Second,
            _ => Channel::First,
        }
    }

    /// How many bytes of the first connection the driver may buffer before the link consumes them.
    pub fn reads_ahead(&self) -> u64 {
        let waits = self.listens_to() == Channel::Second || (self.is_loading() && self.second.is_some());
        if waits { self.config.ahead_bytes } else { 0 }
    }

    pub(super) fn asks_for_two(&self) -> bool {
        self.config.two_channels && !self.second_failed
    }

    pub(super) fn open_second(&mut self, dialect: Dialect) {
        self.log(Level::Notice, "PSYNC is not possible, initialize RDB channel.".into());
        self.second = Some(dialect);
        // Count the second connection as failed until it is known to work.
        self.second_failed = true;
        self.put(LinkOutput::ConnectSecond);
        let login = self.config.login();
        self.expect(if login.is_some() { SecondStep::Auth } else { SecondStep::Options });
        let port = self.config.listening_port;
        let mut line = format!("REPLCONF capa eof rdb-only 1 rdb-channel 1 listening-port {port}");
        line += &match dialect {
            Dialect::Redis { ticket } => format!(" main-ch-client-id {ticket}"),
            Dialect::Valkey => format!(" version {REPORTED_VERSION}"),
        };
        let mut words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        if let Some(ip) = &self.config.announce_ip {
            words.extend([b"ip-address", ip.as_bytes()]);
        }
        self.put(LinkOutput::SendSecond([login.unwrap_or_default(), command(&words)].concat()));
    }

    pub(super) fn handle_second_line(&mut self, now_ms: u64, step: SecondStep, line: &str) {
        if !line.is_empty() && self.take_second_step(step, line).is_none() {
            self.log(Level::Warning, format!(
                "The master gives no snapshot on a second connection (reply: {line}). The next attempt uses one connection."
            ));
            self.retry_later(now_ms);
        }
    }

    /// Handles a reply of the second connection's handshake. `None` if the line is not the expected one.
    fn take_second_step(&mut self, step: SecondStep, line: &str) -> Option<()> {
        let words: Vec<&str> = line.split([' ', ':']).collect();
        match (step, self.second?, &words[..]) {
            (SecondStep::Auth, _, ["+OK"]) => self.expect(SecondStep::Options),
            (SecondStep::Options, dialect, ["+OK"]) => {
                self.put(LinkOutput::SendSecond(match dialect {
                    Dialect::Redis { .. } => command(&[b"PSYNC", b"?", b"-1"]),
                    Dialect::Valkey => command(&[b"SYNC"]),
                }));
                self.expect(SecondStep::Offset);
            }
            (SecondStep::Offset, Dialect::Redis { .. }, ["+FULLRESYNC", replid, offset]) => {
                self.await_snapshot(parse_place(replid, offset)?);
            }
            // Ignore the database in `$ENDOFF`: the snapshot itself says which one is selected.
            (SecondStep::Offset, Dialect::Valkey, ["$ENDOFF", offset, replid, _, ticket]) => {
                let (replid, offset) = parse_place(replid, offset)?;
                self.send(&[b"REPLCONF", b"set-rdb-client-id", ticket.as_bytes()]);
                self.expect(SecondStep::Ticket(replid, offset));
            }
            (SecondStep::Ticket(replid, offset), _, ["+OK"]) => {
                self.send(&[b"PSYNC", replid.to_string().as_bytes(), (offset + 1).to_string().as_bytes()]);
                self.expect(SecondStep::Continue(replid, offset));
            }
            (SecondStep::Continue(replid, offset), _, ["+CONTINUE", id]) if replid.matches(id.as_bytes()) => {
                self.await_snapshot((replid, offset));
            }
            _ => return None,
        }
        Some(())
    }

    fn expect(&mut self, step: SecondStep) {
        self.state = State::Handshake(Step::Second(step));
    }

    fn await_snapshot(&mut self, (replid, offset): (ReplId, u64)) {
        self.second_failed = false;
        self.log(Level::Notice, format!("Full resync from master: {replid}:{offset}"));
        self.state = State::Announce { lineage: Some((replid, offset)) };
    }
}

/// Parses a replication id and offset. Offsets are signed in the protocol, which leaves room for them to grow without
/// overflow.
pub(super) fn parse_place(replid: &str, offset: &str) -> Option<(ReplId, u64)> {
    Some((ReplId::parse(replid.as_bytes())?, offset.parse::<i64>().ok()?.try_into().ok()?))
}
