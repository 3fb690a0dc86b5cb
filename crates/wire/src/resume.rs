//! The frames by which `redoubt-proxy` has each write of a connection run exactly once. `redoubt_replication::sessions` has
//! the rules.
//!
//! ```text
//! REDOUBT.SESSION open <id> <answered> <attempt> <received> <next>   answered by [run id, verdict, the kept replies in one string]
//! REDOUBT.SESSION at <received> <next>                               not answered
//! REDOUBT.SESSION end                                                not answered
//! ```
//!
//! The proxy numbers its commands. `received` says that it needs no reply up to that number, and `next` is the number of the
//! command that follows. It also numbers its attempts to open the session, and `answered` is the last one that got a verdict.
//!
//! A frame has the form of a command, so that Redis and older releases refuse `open` as unknown. But it is none: it may stand inside
//! a transaction, it needs no right beyond a login, and no statistic counts it.

use crate::resp::number::parse_integer;
use crate::resp::reply::Reply;
use crate::resp::value::{Value, encode_command};

/// The first word of each frame.
pub const NAME: &[u8] = b"REDOUBT.SESSION";

/// A proxy's message about its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// Begins the session with this secret id on this connection, or takes it over from a former one.
    Open(&'a [u8], Attempt, Position),
    /// Numbers the commands that follow.
    At(Position),
    /// Lets the nodes forget the session.
    End,
}

/// The position that a proxy has reached in its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The number up to which the proxy needs no reply.
    pub received: u64,
    /// The number of the next command, which is above `received`.
    pub next: u64,
}

/// The place of one [`Frame::Open`] among those of its session. A network may deliver one long after later ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The number of the last attempt whose verdict the proxy has received, or 0.
    pub answered: u64,
    /// The number of this attempt, which is above `answered`.
    pub number: u64,
}

impl<'a> Frame<'a> {
    /// Reads a request, if it is a frame.
    #[inline]
    pub fn parse(args: &[&'a [u8]]) -> Option<Frame<'a>> {
        let rising = |low: &[u8], high: &[u8]| {
            let (low, high) = (parse_integer(low)?, parse_integer(high)?);
            (0..high).contains(&low).then_some((low as u64, high as u64))
        };
        let position =
            |received, next| rising(received, next).map(|(received, next)| Position { received, next });
        match *args {
            [NAME, b"at", received, next] => position(received, next).map(Frame::At),
            [NAME, b"open", id, answered, number, received, next] => {
                let (answered, number) = rising(answered, number)?;
                Some(Frame::Open(id, Attempt { answered, number }, position(received, next)?))
            }
            [NAME, b"end"] => Some(Frame::End),
            _ => None,
        }
    }

    /// Appends the frame as a request.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Frame::At(Position { received, next }) => {
                let (mut first, mut second) = (itoa::Buffer::new(), itoa::Buffer::new());
                let (received, next) = (first.format(received), second.format(next));
                encode_command(out, &[NAME, b"at", received.as_bytes(), next.as_bytes()]);
            }
            Frame::Open(id, Attempt { answered, number }, Position { received, next }) => {
                let [a, b, c, d] = [answered, number, received, next].map(|it| it.to_string().into_bytes());
                encode_command(out, &[NAME, b"open", id, &a, &b, &c, &d]);
            }
            Frame::End => encode_command(out, &[NAME, b"end"]),
        }
    }
}

/// A node's knowledge of the commands whose replies a proxy has not received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// These are the replies up to the last write that has run. No later command has changed anything.
    Known(Vec<u8>),
    /// The node cannot tell. The session goes on from here.
    Doubt,
    /// The node keeps no session, since its replies wait for no in-sync set, or its writes are paused.
    Off,
}

/// The answer to [`Frame::Open`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opened {
    /// The `run_id` of the node's process.
    pub run_id: Vec<u8>,
    /// The fate of the commands in flight.
    pub verdict: Verdict,
}

impl Opened {
    /// Reads a reply, if it has this form.
    pub fn parse(reply: Value) -> Option<Opened> {
        let Value::Array(parts) = reply else { return None };
        let parts: [Value; 3] = parts.try_into().ok()?;
        let [Value::Bulk(run_id), Value::Bulk(word), Value::Bulk(replies)] = parts else {
            return None;
        };
        let verdict = match &word[..] {
            b"known" => Verdict::Known(replies),
            b"doubt" => Verdict::Doubt,
            b"off" => Verdict::Off,
            _ => return None,
        };
        Some(Opened { run_id, verdict })
    }

    /// Appends the answer.
    pub fn encode(&self, reply: &mut Reply) {
        let (word, replies) = match &self.verdict {
            Verdict::Known(replies) => ("known", &replies[..]),
            Verdict::Doubt => ("doubt", &[][..]),
            Verdict::Off => ("off", &[][..]),
        };
        reply.array(3);
        reply.bulk(&self.run_id);
        reply.bulk(word.as_bytes());
        reply.bulk(replies);
    }
}

/// The beginnings of the errors with which a node says that it has not run a command, since it is not a serving master.
const REFUSALS: [&str; 11] = [
    "READONLY You can't write",
    "READONLY This node",
    "MASTERDOWN Link with",
    "MASTERDOWN This master",
    "NOREPLICAS The in-sync set",
    "LOADING Redis is",
    "LOADING Valkey is",
    "LOADING This",
    "CLUSTERDOWN ",
    "UNBLOCKED force unblock",
    "ERR max number of clients",
];

/// Whether a reply says that its command has not run because of the node's role.
#[inline]
pub fn is_refusal(reply: &[u8]) -> bool {
    let Some(text) = reply.strip_prefix(b"-") else { return false };
    let text = text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text);
    // A script that has run may use this word in an error of its own.
    let is_moved =
        matches!(text.strip_prefix(b"MOVED "), Some([b'0'..=b'9', rest @ ..]) if rest.contains(&b':'));
    is_moved || REFUSALS.iter().any(|refusal| text.starts_with(refusal.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_must_lie_before_the_next_command() {
        let parse = |received: &'static str, next: &'static str| {
            Frame::parse(&[NAME, b"at", received.as_bytes(), next.as_bytes()])
        };
        assert_eq!(parse("0", "1"), Some(Frame::At(Position { received: 0, next: 1 })));
        for (received, next) in
            [("1", "1"), ("-1", "1"), ("0", "0"), ("0", "18446744073709551615"), ("", "1")]
        {
            assert_eq!(parse(received, next), None, "{received} {next}");
        }
    }
}
