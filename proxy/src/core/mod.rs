//! The rules for one client, as a state machine without I/O.
//!
//! Each client has a *link*, its own connection to the master, so that blocking, WATCH and subscriptions keep their meaning. A
//! request stays in the queue until it is answered, and a reply is passed on only when it is whole. A link *breaks* when it closes,
//! when its node refuses a command for its role, or when another node is named as the master.
//!
//! # The rules
//!
//! 1. A command that changes the connection's state goes alone. So that state is known at every break.
//! 2. A new link gets the login, the settings and the subscriptions before any request. An open transaction is sent again from its
//!    MULTI, and after a WATCH its EXEC fails.
//! 3. A request is sent again only if it changes nothing, if the node has refused it, or if a master says that it has not run.
//!    That master also hands over the replies of those that have (`redoubt_replication::sessions`).
//! 4. In any doubt the client's connection is closed, as it would be without a proxy.
//! 5. Nothing is sent again after the client has left, or more often than `MOST_SENDS`. Nobody waits for a master for longer
//!    than [`Terms::master_timeout_ms`].
//!
//! `requests.rs` takes requests in and sends them, `replies.rs` passes replies on, and `link.rs` handles breaks.

mod buffer;
pub mod commands;
mod cursors;
pub mod finder;
mod link;
mod mistakes;
mod replies;
mod requests;
mod scripts;
#[cfg(test)]
mod sim;
mod state;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

pub use buffer::Buffer;
use commands::{Effect, Kind};
use cursors::Tags;
use link::{Link, Outage, Session};
use mistakes::Planted;
use redoubt_wire::resp::request::RequestParser;
use redoubt_wire::resp::value::Decoder;
use requests::Request;
use scripts::Scripts;
use state::State;

/// The bytes that may wait for one side before the proxy stops reading from the other.
const PAUSE_BYTES: usize = 1 << 20;

/// The state that all clients of a proxy share.
#[derive(Debug)]
pub struct Terms {
    /// The longest wait for a master.
    pub master_timeout_ms: u64,
    /// Whether a subscriber goes on with a new link. Otherwise it is closed, which tells it that it may have missed messages.
    pub resubscribes: bool,
    /// The numbers by which cursors name their nodes.
    tags: RefCell<Tags>,
    scripts: RefCell<Scripts>,
}

impl Terms {
    /// The terms of a proxy that has just started.
    pub fn new(master_timeout_ms: u64, resubscribes: bool) -> Terms {
        Terms { master_timeout_ms, resubscribes, tags: RefCell::default(), scripts: RefCell::default() }
    }
}

/// An event at one of a client's two sockets, or news of the master.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The client has sent these bytes.
    FromClient(&'a [u8]),
    /// The client will send nothing more.
    ClientLeft,
    /// The link that [`Output::Connect`] asked for is open. The number stands for its address.
    Connected(u64),
    /// The node has sent these bytes.
    FromNode(&'a [u8]),
    /// The link has closed, or could not be opened.
    LinkLost,
    /// Another node than the link's is the master now.
    MasterChanged,
}

/// A task for the driver, besides writing [`Client::to_client`] and [`Client::to_node`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a link to the master, as soon as one is known.
    Connect,
    /// Drop the link, or the attempt to open one, and find out whether the master has changed.
    Disconnect,
    /// Count that a new link has taken over.
    Moved {
        /// The requests in flight that the master has answered from its kept replies.
        recovered: usize,
        /// The requests in flight that are sent again.
        repeated: usize,
    },
    /// Write the rest to the client, and close both connections.
    Close(Ending),
}

/// The reason why a client's connection ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ending {
    /// The client has left, or the node would have closed it too.
    #[error("the client has left")]
    Ordinary,
    /// A command may or may not have run.
    #[error("its link broke, and nobody can tell whether {0} has run. docs/proxy.md lists the cases")]
    Doubt(String),
    /// The connection has state that no other link can have.
    #[error("its link broke, and {0} cannot be carried over")]
    Unmovable(&'static str),
    /// The new master has refused a part of the connection's state.
    #[error(
        "the new master has refused its login or a setting: {0}. Give all nodes the same users and settings"
    )]
    Refused(String),
    /// One request has met one break after the other, and may be their cause.
    #[error("its link broke each time that {0} was sent. The nodes' logs may say why")]
    Repeated(String),
    /// [`Terms::master_timeout_ms`] has passed.
    #[error("no master has served it within master-timeout. Ask `redoubtctl status` why")]
    NoMaster,
    /// The node's bytes are no reply.
    #[error("the node has sent {0}. Check that the address and `tls` are right")]
    Garbled(String),
}

/// The state of a connection's WATCH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Watch {
    None,
    Held,
    /// The keys were watched on a former link, so nobody knows whether they have changed.
    Lost,
}

/// Whether WAIT can speak for the connection's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unwaited {
    None,
    /// There are writes since the last WAIT, and the link's node has them.
    Here,
    /// A former master has answered some, and this one may lack them.
    Elsewhere,
}

/// One client, with its link.
#[derive(Debug)]
pub struct Client {
    /// The bytes that the driver has to write to the client.
    pub to_client: Buffer,
    /// The bytes that the driver has to write to the node.
    pub to_node: Buffer,
    terms: Rc<Terms>,
    /// The bytes of all requests in `queue`, and then those that are not parsed yet.
    input: Buffer,
    /// The position in `input` up to which it is parsed.
    parsed: u64,
    parser: RequestParser,
    /// The parser has used up its input, or has met its last request.
    parsing: requests::Parsing,
    /// The effect of the transaction that is open at `parsed`.
    parsed_transaction: Option<Effect>,
    /// `..head` are the answered requests of an open transaction, `head..next` are in flight, and the rest are unsent.
    queue: VecDeque<Request>,
    head: usize,
    next: usize,
    has_left: bool,
    /// The start of a reply that is not whole yet.
    from_node: Buffer,
    decoder: Decoder,
    /// The confirmations so far of the (un)subscription in flight.
    confirmations: Vec<Vec<u8>>,
    /// The number of them that answers it, once the first has come.
    confirmations_due: usize,
    link: Link,
    outage: Option<Outage>,
    session: Session,
    state: State,
    /// The node has confirmed a MULTI, and not yet its end.
    is_in_transaction: bool,
    watch: Watch,
    unwaited: Unwaited,
    /// A read has had a reply that a node might not keep, so writes wait until earlier reads are answered.
    has_long_reads: bool,
    /// A hash of the `run_id` of the last link's node, or else of its address.
    node: Option<u64>,
    outputs: VecDeque<Output>,
    planted: Planted,
}

impl Client {
    /// A new client. `secret` is random, and names its sessions.
    pub fn new(terms: Rc<Terms>, secret: u128) -> Client {
        Client {
            to_client: Buffer::default(),
            to_node: Buffer::default(),
            terms,
            input: Buffer::default(),
            parsed: 0,
            parser: RequestParser::new(),
            parsing: requests::Parsing::Starved,
            parsed_transaction: None,
            queue: VecDeque::new(),
            head: 0,
            next: 0,
            has_left: false,
            from_node: Buffer::default(),
            decoder: replies::decoder(),
            confirmations: Vec::new(),
            confirmations_due: 0,
            link: Link::Unneeded,
            outage: None,
            session: Session::new(secret),
            state: State::default(),
            is_in_transaction: false,
            watch: Watch::None,
            unwaited: Unwaited::None,
            has_long_reads: false,
            node: None,
            outputs: VecDeque::new(),
            planted: Planted::default(),
        }
    }

    /// Takes an event, at a monotonic time in ms.
    pub fn handle(&mut self, now_ms: u64, input: Input<'_>) {
        if matches!(self.link, Link::Closed) {
            return;
        }
        match input {
            Input::FromClient(bytes) if matches!(self.link, Link::Opaque) => self.to_node.extend(bytes),
            Input::FromClient(bytes) => self.take_requests(bytes),
            Input::ClientLeft => self.has_left = true,
            Input::Connected(address) => self.greet(now_ms, address),
            Input::FromNode(bytes) if matches!(self.link, Link::Opaque) => self.to_client.extend(bytes),
            Input::FromNode(bytes) => self.take_replies(now_ms, bytes),
            Input::LinkLost => self.break_link(now_ms),
            Input::MasterChanged => self.leave_link(now_ms),
        }
        self.advance(now_ms);
    }

    /// Does all that has become possible. The driver also calls this after it has written to the node.
    pub fn advance(&mut self, now_ms: u64) {
        self.send_requests(now_ms);
        if self.has_left && self.is_of_no_use() {
            self.close(Ending::Ordinary);
        }
        if matches!(self.link, Link::Unneeded) && self.needs_link() {
            self.ask_for_link(now_ms);
        }
    }

    /// The next thing that the driver has to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Whether the driver should read from the client.
    pub fn wants_requests(&self) -> bool {
        // Many libraries read nothing until they have sent their whole pipeline. And a client that waits for a key has to be
        // seen leaving, or a job would be popped for nobody.
        let must_read = self.to_client.len() >= PAUSE_BYTES || self.is_blocked();
        let has_room = match self.link {
            Link::Opaque => self.to_node.len() < PAUSE_BYTES,
            _ => self.input.len() < PAUSE_BYTES || self.needs_more_input(),
        };
        !self.has_left && (has_room || must_read)
    }

    /// Whether the driver should read from the node.
    pub fn wants_replies(&self) -> bool {
        self.to_client.len() < PAUSE_BYTES
    }

    /// The memory of the buffers, in bytes.
    pub fn held_bytes(&self) -> usize {
        let buffers = [&self.input, &self.to_node, &self.from_node, &self.to_client];
        buffers.into_iter().map(Buffer::memory).sum::<usize>()
            + self.queue.capacity() * size_of::<Request>()
            + self.parser.memory_usage()
            + self.state.memory()
    }

    /// Whether a write in flight would survive a break.
    pub fn has_session(&self) -> bool {
        self.session.is_open
    }

    /// Whether the client waits for a master.
    pub fn is_waiting(&self) -> bool {
        matches!(self.link, Link::Pausing { .. } | Link::Connecting | Link::Greeting(_))
            && self.outage.is_some()
    }

    /// Whether a healthy master would answer at once.
    pub fn expects_reply(&self) -> bool {
        match self.link {
            _ if !self.wants_replies() => false,
            Link::Greeting(_) => true,
            Link::Up => {
                self.head < self.next && !matches!(self.queue[self.head].kind, Kind::Blocking(_) | Kind::Wait)
            }
            _ => false,
        }
    }

    /// Whether a client that has left can expect nothing more.
    fn is_of_no_use(&self) -> bool {
        let was_sent = |request: &Request| request.sent_ms.is_some() && request.was_error.is_none();
        match self.link {
            Link::Closed => false,
            Link::Opaque => self.to_node.is_empty(),
            _ if self.is_blocked() || self.waits_without_end() || !self.awaits_reply() => true,
            // The client may have given up, and sent its request again on another connection.
            Link::Up | Link::Leaving { .. } | Link::Draining { .. } => {
                self.queue.range(self.next..).any(was_sent)
            }
            _ => self.queue.iter().any(was_sent),
        }
    }

    /// Whether the client lacks a reply.
    fn awaits_reply(&self) -> bool {
        self.queue.back().is_some_and(|last| last.was_error.is_none())
    }

    fn close(&mut self, ending: Ending) {
        if matches!(self.link, Link::Closed) {
            return;
        }
        if matches!(self.link, Link::Up) {
            self.end_session();
        } else {
            self.to_node.clear();
        }
        self.link = Link::Closed;
        self.outputs.push_back(Output::Close(ending));
    }
}
