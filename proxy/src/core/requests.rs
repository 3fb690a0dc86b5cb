//! The way of a request: it is parsed, waits in the queue for its turn, and is sent, perhaps more than once.

use redoubt_wire::resp::http::is_http;
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};
use redoubt_wire::resp::value::encode_command;
use redoubt_wire::resume::Frame;

use super::commands::{Effect, Kind, Timeout, classify};
use super::link::Link;
use super::mistakes::Mistake;
use super::{Client, Ending, PAUSE_BYTES, Unwaited, Watch, cursors};

/// The most requests that are parsed and not answered.
const WINDOW: usize = 1024;
/// The nodes have limits of their own. The proxy's is the memory of its buffers.
const LIMITS: Limits = Limits {
    max_bulk_len: 1 << 40,
    max_multibulk: i32::MAX as usize,
    max_inline: 64 << 10,
    authenticated: true,
};

/// The state of the parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parsing {
    /// The input may have further requests.
    Fed,
    /// It has none that is whole.
    Starved,
    /// The last request in the queue is the last that the proxy will read.
    Over,
}

#[derive(Debug)]
pub(super) struct Request {
    /// The position of its bytes in the input.
    pub start: u64,
    len: usize,
    pub kind: Kind,
    pub effect: Effect,
    /// Its number in the session, from when it was sent last.
    pub number: u64,
    /// The time at which it was first sent.
    pub sent_ms: Option<u64>,
    /// The links that have broken without a word on it.
    pub breaks: u8,
    /// The last link's node has said that it has not run it.
    pub is_refused: bool,
    /// The client has its reply, which was an error or not. It is kept since its transaction is still open.
    pub was_error: Option<bool>,
    /// An EXEC was sent as DISCARD, since its WATCH is lost.
    pub is_discarded: bool,
    /// It was last sent in another form than the client's.
    pub is_rewritten: bool,
}

impl Request {
    /// Whether it can be sent again without asking what has become of it.
    pub fn is_harmless(&self) -> bool {
        let waits_for_news = matches!(self.kind, Kind::Blocking(_)) && self.effect == Effect::Foreign;
        self.effect == Effect::None || self.is_discarded || (self.is_refused && !waits_for_news)
    }
}

impl Client {
    pub(super) fn take_requests(&mut self, bytes: &[u8]) {
        self.input.extend(bytes);
        if self.parsing == Parsing::Starved {
            self.parsing = Parsing::Fed;
        }
    }

    /// Whether nothing can happen before the client has sent more.
    pub(super) fn needs_more_input(&self) -> bool {
        self.parsing == Parsing::Starved && self.head == self.queue.len()
    }

    /// Whether the client's oldest request waits for a key, or will.
    pub(super) fn is_blocked(&self) -> bool {
        let is_blocking = |request: &Request| matches!(request.kind, Kind::Blocking(_));
        self.queue.get(self.head).is_some_and(is_blocking)
    }

    /// Whether the client's oldest request is a WAIT without a timeout.
    pub(super) fn waits_without_end(&self) -> bool {
        self.queue.get(self.head).is_some_and(|request| request.kind == Kind::Wait)
            && self.with_args(self.head, |args| args[args.len() - 1] == b"0")
    }

    /// Calls `read` with the arguments of the request at `index`.
    pub(super) fn with_args<T>(&self, index: usize, read: impl FnOnce(&[&[u8]]) -> T) -> T {
        let (bytes, mut parser) = (self.input.since(self.queue[index].start), RequestParser::new());
        match parser.parse(bytes, &LIMITS) {
            Ok(Parsed::Complete { .. }) => read(&parser.args(bytes)),
            _ => read(&[b""]),
        }
    }

    /// The command's name at `index`, for the log.
    pub(super) fn name_at(&self, index: usize) -> String {
        self.with_args(index, |args| {
            args[0][..args[0].len().min(32)].escape_ascii().to_string().to_uppercase()
        })
    }

    fn parse_requests(&mut self) {
        while self.parsing == Parsing::Fed && self.queue.len() - self.head < WINDOW {
            let bytes = self.input.since(self.parsed);
            let (len, mut kind, mut effect) = match self.parser.parse(bytes, &LIMITS) {
                Ok(Parsed::Incomplete { .. }) => {
                    self.parsing = Parsing::Starved;
                    break;
                }
                Ok(Parsed::Empty { len }) => {
                    self.parsed += len as u64;
                    continue;
                }
                Ok(Parsed::Complete { len }) => {
                    let args = self.parser.args(bytes);
                    // A web page can make a browser send this to loopback, with commands in its body.
                    let (kind, effect) =
                        if is_http(args[0]) { (Kind::Invalid, Effect::None) } else { classify(&args) };
                    if args.len() == 1 && args[0].eq_ignore_ascii_case(b"reset") {
                        self.parsed_transaction = None;
                    }
                    (len, kind, effect)
                }
                Err(_) => (0, Kind::Invalid, Effect::None),
            };
            match (kind, &mut self.parsed_transaction) {
                (Kind::Multi, open @ None) => *open = Some(Effect::None),
                (Kind::Exec, open) => effect = open.take().unwrap_or(Effect::None),
                (Kind::Discard, open) => *open = None,
                (_, Some(so_far)) => {
                    *so_far = effect.max(*so_far);
                    if matches!(kind, Kind::Blocking(_) | Kind::Wait) {
                        kind = Kind::Plain;
                    }
                }
                (_, None) => {}
            }
            if matches!(kind, Kind::Quit | Kind::Invalid | Kind::Opaque) {
                self.parsing = Parsing::Over;
            }
            self.queue.push_back(Request {
                start: self.parsed,
                len,
                kind,
                effect,
                number: 0,
                sent_ms: None,
                breaks: 0,
                is_refused: false,
                was_error: None,
                is_discarded: false,
                is_rewritten: false,
            });
            self.parsed += len as u64;
        }
        if self.queue.is_empty() {
            self.input.consume_until(self.parsed);
        }
    }

    /// Sends the requests whose turn has come.
    pub(super) fn send_requests(&mut self, now_ms: u64) {
        let mut is_positioned = false;
        while !matches!(self.link, Link::Closed | Link::Opaque) {
            self.parse_requests();
            let Some(kind) = self.queue.get(self.next).map(|request| request.kind) else { break };
            let is_idle = self.head == self.next;
            if is_idle && self.answer_without_node(kind) {
                continue;
            }
            if !matches!(self.link, Link::Up) || self.to_node.len() >= PAUSE_BYTES || !self.is_turn_of_next()
            {
                break;
            }
            if kind != Kind::Login && self.is_check_due(now_ms) {
                if is_idle {
                    self.check_node(now_ms);
                }
                break;
            }
            // Within a transaction the node would apply such a command later, and answer it inside another reply.
            if kind == Kind::Opaque
                || (self.is_in_transaction && kind.goes_alone() && !self.is_reset(self.next))
            {
                return self.become_opaque();
            }
            if kind == Kind::Wait && self.unwaited == Unwaited::Elsewhere {
                return self.close(Ending::Unmovable("the offset for WAIT"));
            }
            if self.session.needs_position(self.queue[self.next].effect)
                && !std::mem::replace(&mut is_positioned, true)
            {
                self.send_position();
            }
            self.send_next(now_ms);
        }
        if matches!(self.link, Link::Up) && self.head == self.next && self.session.should_confirm() {
            self.send_position();
        }
    }

    pub(super) fn is_reset(&self, index: usize) -> bool {
        self.queue[index].kind == Kind::Login
            && self.with_args(index, |args| args[0].eq_ignore_ascii_case(b"reset"))
    }

    pub(super) fn send_position(&mut self) {
        let mut position = self.position();
        if self.planted.is(Mistake::ConfirmsUnanswered) {
            position.received = position.next - 1;
        }
        Frame::At(position).encode(self.to_node.tail());
        self.session.unconfirmed_bytes = 0;
    }

    /// Whether the next request may go out behind those in flight.
    fn is_turn_of_next(&self) -> bool {
        if self.head == self.next {
            return true;
        }
        let (last, request) = (&self.queue[self.next - 1], &self.queue[self.next]);
        // An UNWATCH in flight may yet make up for a lost WATCH.
        let is_undecided = request.kind == Kind::Exec && self.watch == Watch::Lost;
        // A write's note has to carry all earlier replies that the proxy lacks.
        let is_behind_unkept = self.session.is_open
            && request.effect == Effect::Write
            && self.session.last_unkept >= self.queue[self.head].number;
        !(last.kind.goes_last() || request.kind.goes_alone() || is_undecided || is_behind_unkept)
    }

    /// Answers the next request, if no node is needed for that. Returns whether it did.
    fn answer_without_node(&mut self, kind: Kind) -> bool {
        match kind {
            Kind::Agreed if !self.is_in_transaction && self.next == 0 => {
                self.to_client.extend(b"+OK\r\n");
                self.queue.pop_front();
                self.release_input();
            }
            Kind::Quit => {
                self.to_client.extend(b"+OK\r\n");
                self.close(Ending::Ordinary);
            }
            Kind::Invalid => {
                if let Err(error) =
                    RequestParser::new().parse(self.input.since(self.queue[self.next].start), &LIMITS)
                {
                    self.to_client.extend(format!("-ERR {error}\r\n").as_bytes());
                }
                self.close(Ending::Ordinary);
            }
            _ => return false,
        }
        true
    }

    /// Drops the bytes of the requests that have left the queue.
    pub(super) fn release_input(&mut self) {
        self.input.consume_until(self.queue.front().map_or(self.parsed, |request| request.start));
        if self.queue.is_empty() && self.queue.capacity() > 2 * WINDOW {
            self.queue = Default::default();
        }
    }

    /// From now on only passes bytes on, until the link breaks.
    fn become_opaque(&mut self) {
        self.end_session();
        self.to_node.extend(self.input.since(self.queue[self.next].start));
        self.to_client.extend(self.from_node.bytes());
        self.input.clear();
        self.from_node.clear();
        self.queue.clear();
        (self.head, self.next, self.link) = (0, 0, Link::Opaque);
    }

    fn send_next(&mut self, now_ms: u64) {
        let rewritten = self.rewrite(self.next, now_ms);
        let has_failed_command =
            || self.queue.range(..self.head).any(|request| request.was_error == Some(true));
        let is_discarded = self.queue[self.next].kind == Kind::Exec
            && self.watch == Watch::Lost
            && self.is_in_transaction
            && !has_failed_command();
        let request = &mut self.queue[self.next];
        request.is_rewritten = rewritten.is_some();
        match rewritten {
            _ if is_discarded => encode_command(self.to_node.tail(), &["DISCARD"]),
            Some(bytes) => self.to_node.extend(&bytes),
            None => self.to_node.extend(&self.input.since(request.start)[..request.len]),
        }
        (request.number, request.is_refused, request.is_discarded) = (self.session.next, false, is_discarded);
        request.sent_ms.get_or_insert(now_ms);
        let may_be_long =
            self.has_long_reads && request.effect == Effect::None && request.kind != Kind::Multi;
        if request.kind == Kind::Unkept || may_be_long {
            self.session.last_unkept = request.number;
        }
        self.session.next += 1;
        self.next += 1;
    }

    /// The request at `index` as this link needs it, if that is not as the client has sent it.
    fn rewrite(&self, index: usize, now_ms: u64) -> Option<Vec<u8>> {
        let request = &self.queue[index];
        let replace = |at: usize, change: &dyn Fn(&[u8]) -> Option<String>| {
            self.with_args(index, |args| {
                let (text, mut args, mut bytes) = (change(args.get(at)?)?, args.to_vec(), Vec::new());
                args[at] = text.as_bytes();
                encode_command(&mut bytes, &args);
                Some(bytes)
            })
        };
        match request.kind {
            Kind::Scan(at) => replace(at.into(), &|cursor| {
                cursors::for_node(cursor, self.tag()).map(|cursor| cursor.to_string())
            }),
            Kind::EvalSha => {
                self.with_args(index, |args| self.terms.scripts.borrow().expand(args, self.node?))
            }
            Kind::Blocking(timeout) => {
                let waited_ms = now_ms - request.sent_ms?;
                // A timeout of 0 has no end, and the node refuses a negative one.
                let left_ms = |ms: u64| (ms > 0).then(|| ms.saturating_sub(waited_ms).max(1));
                match timeout {
                    Timeout::MillisecondsAt(at) => replace(at as usize, &|ms| {
                        Some(left_ms(parse_integer(ms)?.try_into().ok()?)?.to_string())
                    }),
                    Timeout::SecondsAt(at) => replace(at as usize, &|seconds| {
                        let seconds: f64 = str::from_utf8(seconds).ok()?.parse().ok()?;
                        let ms = left_ms((seconds * 1000.0).ceil() as u64)?;
                        Some(format!("{}.{:03}", ms / 1000, ms % 1000))
                    }),
                }
            }
            _ => None,
        }
    }

    /// The tag of the link's node in cursors.
    pub(super) fn tag(&self) -> u64 {
        self.terms.tags.borrow_mut().of(self.node.unwrap_or_default())
    }
}
