//! The frames by which `redoubt-proxy` has each write of a connection run exactly once. `redoubt_replication::sessions` has
//! the rules.
//!
//! ```text
//! REDOUBT.SESSION open <id> <received> <next>    answered by [run id, verdict, the kept replies in one string]
//! REDOUBT.SESSION at <received> <next>           not answered
//! REDOUBT.SESSION end                            not answered
//! ```
//!
//! The proxy numbers its commands. `received` says that it needs no reply up to that number, and `next` is the number of the
//! command that follows.
//!
//! A frame has the form of a command, so that Redis and older releases refuse `open` as unknown. But it is none: it may stand inside
//! a transaction, it needs no right beyond a login, and no statistic counts it.

use crate::resp::number::parse_integer;
use crate::resp::reply::Reply;
use crate::resp::value::{Value, encode_command};

const NAME: &[u8] = b"REDOUBT.SESSION";

/// A proxy's message about its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// Begins the session with this secret id on this connection, or takes it over from a former one.
    Open(&'a [u8], Position),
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

impl<'a> Frame<'a> {
    /// Reads a request, if it is a frame.
    #[inline]
    pub fn parse(args: &[&'a [u8]]) -> Option<Frame<'a>> {
        let position = |received: &[u8], next: &[u8]| {
            let (received, next) = (parse_integer(received)?, parse_integer(next)?);
            (0..next).contains(&received).then_some(Position { received: received as u64, next: next as u64 })
        };
        match *args {
            [NAME, b"at", received, next] => position(received, next).map(Frame::At),
            [NAME, b"open", id, received, next] => Some(Frame::Open(id, position(received, next)?)),
            [NAME, b"end"] => Some(Frame::End),
            _ => None,
        }
    }

    /// Appends the frame as a request.
    pub fn encode(self, out: &mut Vec<u8>) {
        let (mut first, mut second) = (itoa::Buffer::new(), itoa::Buffer::new());
        match self {
            Frame::At(Position { received, next }) => {
                let (received, next) = (first.format(received), second.format(next));
                encode_command(out, &[NAME, b"at", received.as_bytes(), next.as_bytes()]);
            }
            Frame::Open(id, Position { received, next }) => {
                let (received, next) = (first.format(received), second.format(next));
                encode_command(out, &[NAME, b"open", id, received.as_bytes(), next.as_bytes()]);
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
    /// The node keeps no sessions, since its replies wait for no in-sync set.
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
