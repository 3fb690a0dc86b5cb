//! The life of a link: it is opened when it is needed, brought to the state of the one before, and given up at a break.
//!
//! ```text
//! proxy   AUTH …  HELLO 3  REDOUBT.SESSION open …      is this a master, and what has it run?
//! node    OK      role     verdict, kept replies
//! proxy   SELECT …  SUBSCRIBE …                        the settings
//! node    OK        subscribe
//! proxy   the requests that have not run
//! ```
//!
//! A client's first link has no state to restore, and is checked after the client's own login.

use std::collections::VecDeque;

use redoubt_wire::resp::value::{Value, decode, encode_command};
use redoubt_wire::resume::{Attempt, Frame, Opened, Position, Verdict, is_refusal};
use xxhash_rust::xxh3::xxh3_64;

use super::commands::{Effect, Kind};
use super::mistakes::Mistake;
use super::replies::{decoder, is_error};
use super::{Client, Ending, Output, Unwaited, Watch};

/// The most times that a request is sent into a link that then breaks. It may be what stops the masters.
const MOST_SENDS: u8 = 4;
/// A link that has served for this long was sound, so its break begins a new outage.
const SOUND_MS: u64 = 1000;
/// The same for a link whose node has refused nothing. A subscriber or a blocked client may get no reply that would end the outage.
const UNREFUSED_MS: u64 = 100;
/// The wait for the last replies of a node that is no master any more, if no session can tell them later.
const GRACE_MS: u64 = 1000;
/// The pause between two attempts begins with the shortest. Beyond the usual one it is a twentieth of the outage.
const SHORTEST_PAUSE_MS: u64 = 5;
const USUAL_PAUSE_MS: u64 = 40;
/// The first and the longest time after which a node without sessions is asked again. Its writes may have been paused, and it may
/// get an in-sync set.
const CHECK_AGAIN_MS: (u64, u64) = (50, 10_000);
/// Reads take the proxy's position along only once it has more replies than this to confirm.
const LAZY_BYTES: usize = 4 << 10;
/// An idle proxy confirms replies once it has more than this, so that the nodes can drop them.
const CONFIRM_BYTES: usize = 16 << 10;
/// The push that empties a client's cache.
const FLUSH: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

#[derive(Debug)]
pub(super) enum Link {
    /// There is none, and nothing waits for one.
    Unneeded,
    Pausing {
        until_ms: u64,
    },
    Connecting,
    /// The proxy waits for replies of its own.
    Greeting(Box<Greeting>),
    Up,
    /// Another node is the master. The replies in flight still count, and nothing more is sent.
    Leaving {
        until_ms: u64,
    },
    /// The node has refused a command. The replies up to `seen` have shown what else it has refused.
    Draining {
        seen: usize,
        until_ms: u64,
    },
    /// The bytes pass as they are.
    Opaque,
    /// The client's connection ends.
    Closed,
}

impl Link {
    pub fn is_open(&self) -> bool {
        matches!(self, Link::Greeting(_) | Link::Up | Link::Leaving { .. } | Link::Draining { .. })
    }
}

#[derive(Debug, Default)]
pub(super) struct Greeting {
    awaited: VecDeque<Own>,
    /// The link is new, and lacks the settings.
    needs_settings: bool,
    /// The requests in flight that the node has answered, and those that it has not run.
    recovered: usize,
    repeated: usize,
}

/// A command of the proxy's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Own {
    Login,
    Hello,
    Open,
    Info,
    Setting,
}

/// A time without a link that serves.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    since_ms: u64,
    pause_ms: u64,
    /// The time at which the present link began to take requests.
    up_ms: Option<u64>,
}

/// The proxy's side of a session.
#[derive(Debug)]
pub(super) struct Session {
    /// Each new session takes the next number.
    id: u128,
    /// The last attempt to open it.
    attempt: Attempt,
    /// The last master that was asked keeps the session.
    pub is_open: bool,
    /// The number of the next request.
    pub next: u64,
    /// The number of the last request whose reply a node may not keep.
    pub last_unkept: u64,
    pub unconfirmed_bytes: usize,
    /// The time from which the link's node has to be asked for a session.
    pub check_ms: Option<u64>,
    /// The wait before the node is asked again, if it next says that it keeps no session.
    check_pause_ms: u64,
    /// The number that stands for the link's address.
    address: u64,
}

impl Session {
    pub fn new(id: u128) -> Session {
        Session {
            id,
            attempt: Attempt::default(),
            is_open: false,
            next: 1,
            last_unkept: 0,
            unconfirmed_bytes: 0,
            check_ms: Some(0),
            check_pause_ms: CHECK_AGAIN_MS.0,
            address: 0,
        }
    }

    pub fn should_confirm(&self) -> bool {
        self.is_open && self.unconfirmed_bytes > CONFIRM_BYTES
    }

    /// Whether the position has to go before a request with this effect. A write's note has all replies that are not confirmed.
    pub fn needs_position(&self, effect: Effect) -> bool {
        self.is_open && (effect != Effect::None || self.unconfirmed_bytes > LAZY_BYTES)
    }

    fn abandon(&mut self) {
        (self.id, self.is_open) = (self.id.wrapping_add(1), false);
    }
}

impl Client {
    /// The time at which [`Client::handle_timeout`] is next due.
    pub fn poll_timeout(&self) -> Option<u64> {
        let deadline_ms = self.outage.map(|outage| outage.since_ms + self.terms.master_timeout_ms);
        match self.link {
            Link::Pausing { until_ms } => Some(deadline_ms.map_or(until_ms, |ms| ms.min(until_ms))),
            Link::Connecting | Link::Greeting(_) => deadline_ms,
            Link::Leaving { until_ms } | Link::Draining { until_ms, .. } => Some(until_ms),
            Link::Unneeded | Link::Up | Link::Opaque | Link::Closed => None,
        }
    }

    /// Takes the passing of time.
    pub fn handle_timeout(&mut self, now_ms: u64) {
        if self.poll_timeout().is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        let timeout_ms = self.terms.master_timeout_ms;
        match self.link {
            Link::Leaving { .. } | Link::Draining { .. } => self.break_link(now_ms),
            _ if self.outage.is_some_and(|outage| now_ms >= outage.since_ms + timeout_ms) => {
                let text = format!("MASTERDOWN redoubt-proxy has found no master for {timeout_ms} ms");
                self.give_up(&text, Ending::NoMaster);
            }
            _ => self.ask_for_link(now_ms),
        }
        self.advance(now_ms);
    }

    /// Closes the client. It gets an error first if nothing that it waits for may have run.
    fn give_up(&mut self, error: &str, ending: Ending) {
        if self.first_in_doubt().is_none() && self.awaits_reply() {
            self.to_client.extend(format!("-{error}. The command was not executed.\r\n").as_bytes());
        }
        self.close(ending);
    }

    pub(super) fn needs_link(&self) -> bool {
        self.awaits_reply() || self.state.is_subscribed() || self.state.is_tracking()
    }

    pub(super) fn ask_for_link(&mut self, now_ms: u64) {
        self.outage.get_or_insert(Outage { since_ms: now_ms, pause_ms: 0, up_ms: None });
        self.link = Link::Connecting;
        self.outputs.push_back(Output::Connect);
    }

    pub(super) fn position(&self) -> Position {
        let next = self.session.next;
        let oldest = if self.head < self.next { self.queue[self.head].number } else { next };
        Position { received: oldest - 1, next }
    }

    pub(super) fn end_session(&mut self) {
        if self.session.is_open {
            Frame::End.encode(self.to_node.tail());
        }
        self.session.abandon();
    }

    /// Begins to use a new link.
    pub(super) fn greet(&mut self, now_ms: u64, address: u64) {
        self.session.address = address;
        let has_sent_nothing = self.session.next == 1;
        if has_sent_nothing {
            self.session.check_ms = Some(0);
            return self.serve(now_ms);
        }
        let has_login = self.state.encode_login(self.to_node.tail());
        self.check_node(now_ms);
        if let Link::Greeting(greeting) = &mut self.link {
            greeting.needs_settings = true;
            if has_login {
                greeting.awaited.push_front(Own::Login);
            }
        }
    }

    pub(super) fn is_check_due(&self, now_ms: u64) -> bool {
        // A connection that cannot move has no use for a session, and a question could part CLIENT CACHING from its read.
        let may_ask = (self.next == 0 && self.state.unmovable.is_none()) || self.session.check_ms == Some(0);
        let is_listening = !self.state.is_resp3 && self.state.is_subscribed();
        self.session.check_ms.is_some_and(|due_ms| due_ms <= now_ms)
            && may_ask
            && !self.is_in_transaction
            && !is_listening
    }

    /// Asks the node for its role, and for the session.
    pub(super) fn check_node(&mut self, now_ms: u64) {
        self.end_outage_if_sound(now_ms);
        self.state.encode_hello(self.to_node.tail());
        self.session.attempt.number += 1;
        Frame::Open(&self.session.id.to_le_bytes(), self.session.attempt, self.position())
            .encode(self.to_node.tail());
        self.link = Link::Greeting(Box::new(Greeting {
            awaited: [Own::Hello, Own::Open].into(),
            ..Greeting::default()
        }));
    }

    pub(super) fn take_own_reply(&mut self, now_ms: u64, reply: &[u8]) {
        let Link::Greeting(greeting) = &mut self.link else { return };
        let (Some(own), Ok(Some((value, _)))) = (greeting.awaited.pop_front(), decode(reply)) else {
            return self.close(Ending::Garbled("a reply that the proxy cannot read".into()));
        };
        let is_busy = reply.starts_with(b"-BUSY");
        // A client that has come to kill a script must get through. One that has moved can wait for the script's end.
        if is_refusal(reply) || (is_busy && greeting.needs_settings) {
            return self.break_link(now_ms);
        }
        match own {
            Own::Login | Own::Setting if is_error(reply) => {
                let text =
                    String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).replace(['\r', '\n'], " ");
                return self.give_up(text.trim_end_matches('.'), Ending::Refused(text.clone()));
            }
            Own::Hello if is_of_replica(&value) => return self.break_link(now_ms),
            Own::Login | Own::Setting | Own::Hello => {}
            Own::Open => self.take_verdict(now_ms, reply, value),
            Own::Info => {
                let mut lines = value.as_bytes().unwrap_or_default().split(|byte| *byte == b'\n');
                let run_id = lines.find_map(|line| line.strip_prefix(b"run_id:"));
                self.identify(run_id.map_or(self.session.address, |id| xxh3_64(id.trim_ascii())));
            }
        }
        self.continue_greeting(now_ms);
    }

    fn take_verdict(&mut self, now_ms: u64, reply: &[u8], value: Value) {
        let Opened { run_id, verdict } =
            Opened::parse(value).unwrap_or(Opened { run_id: Vec::new(), verdict: Verdict::Off });
        let is_lasting = run_id.is_empty() && !reply.starts_with(b"-BUSY");
        let ((first_ms, longest_ms), pause_ms) = (CHECK_AGAIN_MS, self.session.check_pause_ms);
        (self.session.check_ms, self.session.check_pause_ms) = match verdict == Verdict::Off && !is_lasting {
            true => (Some(now_ms + pause_ms), longest_ms.min(2 * pause_ms)),
            false => (None, first_ms),
        };
        let mut recovered = 0;
        match &verdict {
            Verdict::Known(replies) => recovered = self.take_kept(replies),
            _ if let Some(index) = self.first_in_doubt() => {
                return self.close(Ending::Doubt(self.name_at(index)));
            }
            _ => {}
        }
        let Link::Greeting(greeting) = &mut self.link else { return };
        (greeting.recovered, greeting.repeated) = (recovered, self.next - self.head);
        if greeting.needs_settings && self.unwaited == Unwaited::Here && !matches!(verdict, Verdict::Known(_))
        {
            self.unwaited = Unwaited::Elsewhere;
        }
        match verdict {
            Verdict::Off => self.session.abandon(),
            _ => self.session.is_open = true,
        }
        self.session.attempt.answered = self.session.attempt.number;
        if !run_id.is_empty() {
            self.identify(xxh3_64(&run_id));
        } else if !reply.starts_with(b"-NOAUTH") {
            encode_command(self.to_node.tail(), &["INFO", "server"]);
            greeting.awaited.push_back(Own::Info);
        }
        self.rewind();
    }

    fn identify(&mut self, node: u64) {
        let is_new_link = matches!(&self.link, Link::Greeting(greeting) if greeting.needs_settings);
        // The node has closed this subscriber, perhaps for being slow. Nothing else would tell it of the lost messages.
        if self.node.replace(node) == Some(node) && is_new_link && self.state.is_subscribed() {
            self.close(Ending::Unmovable("a subscription that its node has ended"));
        }
    }

    /// Makes all requests unsent, now that none of them has run.
    fn rewind(&mut self) {
        if self.planted.is(Mistake::ForgetsTransaction) {
            self.queue.drain(..self.head);
        }
        // Only now is it known whether the WATCH has seen its EXEC.
        if self.watch == Watch::Held && self.link_is_new() && !self.planted.is(Mistake::ForgetsWatch) {
            self.watch = Watch::Lost;
        }
        (self.head, self.next, self.is_in_transaction) = (0, 0, false);
    }

    fn link_is_new(&self) -> bool {
        !matches!(&self.link, Link::Greeting(greeting) if !greeting.needs_settings)
    }

    fn continue_greeting(&mut self, now_ms: u64) {
        let Link::Greeting(greeting) = &mut self.link else { return };
        if greeting.awaited.is_empty() && std::mem::take(&mut greeting.needs_settings) {
            let Greeting { recovered, repeated, .. } = **greeting;
            self.outputs.push_back(Output::Moved { recovered, repeated });
            if !self.planted.is(Mistake::ForgetsSettings) {
                greeting.awaited.resize(self.state.encode_rest(self.to_node.tail()), Own::Setting);
            }
            // The node counts the settings too, which have no numbers here.
            if self.session.is_open {
                self.send_position();
            }
            // The new node does not know of the reads whose replies it has only kept.
            self.flush_cache();
        }
        if matches!(&self.link, Link::Greeting(greeting) if greeting.awaited.is_empty()) {
            self.serve(now_ms);
        }
    }

    fn serve(&mut self, now_ms: u64) {
        self.link = Link::Up;
        if let Some(outage) = &mut self.outage {
            outage.up_ms.get_or_insert(now_ms);
            // A client may send a command and leave at once, but would not expect it to run much later.
            if self.has_left && now_ms - outage.since_ms >= SOUND_MS {
                self.close(Ending::Ordinary);
            }
        }
    }

    fn end_outage_if_sound(&mut self, now_ms: u64) {
        self.outage.take_if(|outage| outage.up_ms.is_some_and(|up_ms| now_ms - up_ms >= SOUND_MS));
    }

    fn flush_cache(&mut self) {
        if self.state.is_tracking() && self.state.is_resp3 {
            self.to_client.extend(FLUSH);
        }
    }

    /// The oldest request in flight that may have changed something.
    fn first_in_doubt(&self) -> Option<usize> {
        if self.planted.is(Mistake::RepeatsInDoubt) {
            return None;
        }
        self.risky_from(self.head).next()
    }

    /// The requests in flight from `start` on that may have changed something.
    fn risky_from(&self, start: usize) -> impl Iterator<Item = usize> {
        // Behind a MULTI that the node has confirmed, a command is only queued.
        let mut is_queued = self.is_in_transaction;
        (self.head..self.next).filter(move |index| {
            let request = &self.queue[*index];
            is_queued &= !matches!(request.kind, Kind::Exec | Kind::Discard | Kind::Login);
            *index >= start && !is_queued && request.was_error.is_none() && !request.is_harmless()
        })
    }

    pub(super) fn end_of_grace(&self, now_ms: u64) -> u64 {
        if let Link::Leaving { until_ms } = self.link { until_ms } else { now_ms + GRACE_MS }
    }

    /// Gives the link up, since another node is the master.
    pub(super) fn leave_link(&mut self, now_ms: u64) {
        if let Some(outage) = &mut self.outage {
            outage.pause_ms = 0;
        }
        match self.link {
            Link::Pausing { .. } => self.ask_for_link(now_ms),
            Link::Up if !self.session.is_open => {
                self.link = Link::Leaving { until_ms: now_ms + GRACE_MS };
                self.break_if_drained(now_ms);
            }
            Link::Leaving { .. } | Link::Draining { .. } if !self.session.is_open => {}
            _ => self.break_link(now_ms),
        }
    }

    /// Breaks a link that is being left, if its further replies would change nothing.
    pub(super) fn break_if_drained(&mut self, now_ms: u64) {
        let seen = match self.link {
            Link::Leaving { .. } => self.head,
            Link::Draining { seen, .. } => seen,
            _ => return,
        };
        if self.risky_from(seen).next().is_none() {
            self.break_link(now_ms);
        }
    }

    pub(super) fn break_link(&mut self, now_ms: u64) {
        let was_serving = match self.link {
            Link::Unneeded | Link::Pausing { .. } | Link::Closed => return,
            Link::Opaque => {
                return self.close(Ending::Unmovable("a connection whose replies the proxy cannot count"));
            }
            Link::Connecting | Link::Greeting(_) => false,
            Link::Up | Link::Leaving { .. } | Link::Draining { .. } => true,
        };
        let was_sudden = matches!(self.link, Link::Up);
        self.link = Link::Unneeded;
        self.outputs.push_back(Output::Disconnect);
        self.to_node.clear();
        self.from_node.clear();
        self.confirmations.clear();
        self.decoder = decoder();
        self.end_outage_if_sound(now_ms);
        let has_served =
            |outage: &Outage| was_sudden && outage.up_ms.is_some_and(|up_ms| now_ms - up_ms >= UNREFUSED_MS);
        let lasting = self.outage.take().filter(|outage| !has_served(outage));
        if let Some(ending) = self.obstacle(was_sudden, lasting.is_none()) {
            return self.close(ending);
        }
        if was_serving {
            self.flush_cache();
        }
        if self.needs_link() {
            let Outage { since_ms, pause_ms, .. } =
                lasting.unwrap_or(Outage { since_ms: now_ms, pause_ms: 0, up_ms: None });
            let longest_ms = USUAL_PAUSE_MS.max((now_ms - since_ms) / 20);
            self.link = Link::Pausing { until_ms: now_ms + pause_ms };
            let pause_ms = (2 * pause_ms).clamp(SHORTEST_PAUSE_MS, longest_ms);
            self.outage = Some(Outage { since_ms, pause_ms, up_ms: None });
        }
    }

    /// The reason why the client cannot go on with another link, if that is evident at the break.
    fn obstacle(&mut self, was_sudden: bool, was_sound: bool) -> Option<Ending> {
        if let Some(what) = self.state.unmovable {
            return Some(Ending::Unmovable(what));
        }
        if self.has_left || (self.state.is_subscribed() && !self.terms.resubscribes) {
            return Some(Ending::Ordinary);
        }
        let is_past_help =
            |index: &usize| !self.session.is_open || self.queue[*index].effect == Effect::Foreign;
        if let Some(index) = self.first_in_doubt().and_then(|first| self.risky_from(first).find(is_past_help))
        {
            return Some(Ending::Doubt(self.name_at(index)));
        }
        for index in self.head..self.next {
            let request = &mut self.queue[index];
            // A command that waits for keys sees many a failover.
            if was_sound && matches!(request.kind, Kind::Blocking(_) | Kind::Wait) {
                request.breaks = 0;
            } else {
                request.breaks += u8::from(was_sudden && !request.is_refused);
            }
            if request.breaks >= MOST_SENDS {
                return Some(Ending::Repeated(self.name_at(index)));
            }
        }
        None
    }
}

/// Whether a reply to HELLO comes from a replica.
fn is_of_replica(hello: &Value) -> bool {
    let is_role =
        |name: &Value, role: &Value| name.as_bytes() == Some(b"role") && role.as_bytes() != Some(b"master");
    match hello {
        Value::Map(fields) => fields.iter().any(|(name, role)| is_role(name, role)),
        Value::Array(fields) => fields.as_chunks().0.iter().any(|[name, role]| is_role(name, role)),
        _ => false,
    }
}
