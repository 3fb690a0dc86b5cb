//! The connections of clients: reads their requests and writes their replies.
//!
//! A client's next request is carried out only when the last one is answered, and only while little waits to be
//! sent to it, so that one client can hold neither memory nor the loop. What is published to a client that does
//! not read is bounded by `client-output-buffer-limit`.
//!
//! Requests that arrive together are parsed together, and the loop takes them one after the other in the same turn. Another
//! Sentinel's requests about all masters share one connection. If each waited for a turn of all other connections, they
//! would queue up for seconds just when many masters fail.
//!
//! A reply can also be *held*: it gets its place in the output at once, and its bytes later. The client's next requests
//! are read meanwhile. So the votes for many masters, which share one connection, also share a write to the disk.
//!
//! The end of a client's input is no reason to forget what came before it: `echo PING | nc -N` gets its reply.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redoubt_net::tls::Certificate;
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::{Event, Events};
use crate::core::ClientId;

/// The size limits of a request, which are low since no Sentinel command takes large values.
const LIMITS: Limits =
    Limits { max_bulk_len: 1 << 20, max_multibulk: 1024, max_inline: 64 * 1024, authenticated: true };
/// The amount of unsent output above which a client's requests wait.
const MOST_UNSENT: usize = 1 << 20;
/// The most requests of a client that the loop takes in one turn.
const MOST_PARSED: usize = 256;
/// The size up to which a client's input buffer grows while its reads fill it.
const LARGEST_READ: usize = 64 << 10;
/// The size up to which replies are joined into one write.
const LARGEST_WRITE: usize = 64 << 10;
/// Each held reply counts as this much unsent output, so that their number is bounded while a disk hangs.
const HELD_BYTES: usize = 1024;
/// The time allowed for delivering the last replies to a client that sends nothing more.
const FAREWELL: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 10 });
/// How long a client that we close may go on sending before its connection is reset.
const LINGER: Duration = Duration::from_millis(200);

/// A client's connection, as the tasks around it share it.
#[derive(Debug)]
pub(crate) struct Connection {
    outgoing: UnboundedSender<Outgoing>,
    unsent: Arc<Unsent>,
    inbox: Arc<Inbox>,
    may_command: Arc<AtomicBool>,
    closing: Arc<Notify>,
    task: AbortHandle,
    traffic: Arc<Traffic>,
}

/// A client's requests that are parsed, and wait for the answer to an earlier one.
#[derive(Debug)]
struct Inbox {
    id: ClientId,
    events: Events,
    requests: Mutex<VecDeque<Vec<Vec<u8>>>>,
    /// Wakes the reader when the loop has answered a request, and has not taken another.
    answered: Notify,
}

impl Inbox {
    fn requests(&self) -> MutexGuard<'_, VecDeque<Vec<Vec<u8>>>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the oldest request to the loop. Returns whether there was one.
    fn pass_on(&self) -> bool {
        let Some(argv) = self.requests().pop_front() else { return false };
        drop(self.events.send(Event::Request(self.id, argv)));
        true
    }
}

/// The next thing for a connection's writer.
#[derive(Debug)]
enum Outgoing {
    Bytes(Vec<u8>),
    Held(oneshot::Receiver<Vec<u8>>),
    End,
}

impl Outgoing {
    /// The amount that counts as unsent and the bytes, if they are known already.
    fn into_ready(self) -> Result<(usize, Vec<u8>), Outgoing> {
        match self {
            Outgoing::Bytes(bytes) => Ok((bytes.len(), bytes)),
            Outgoing::Held(mut place) => match place.try_recv() {
                Ok(bytes) => Ok((HELD_BYTES, bytes)),
                Err(TryRecvError::Empty) => Err(Outgoing::Held(place)),
                Err(TryRecvError::Closed) => Err(Outgoing::End),
            },
            Outgoing::End => Err(Outgoing::End),
        }
    }
}

/// The place of a reply whose bytes are not known yet. Nothing behind it is sent before it.
#[derive(Debug)]
pub(crate) struct HeldReply(oneshot::Sender<Vec<u8>>);

impl HeldReply {
    pub(crate) fn release(self, bytes: Vec<u8>) {
        drop(self.0.send(bytes));
    }
}

/// The bytes that wait to be sent to a client.
#[derive(Debug, Default)]
struct Unsent {
    bytes: AtomicUsize,
    fewer: Notify,
}

impl Unsent {
    fn sent(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.fewer.notify_one();
    }

    /// Waits until no more than `limit` bytes are unsent.
    async fn below(&self, limit: usize) {
        while self.bytes.load(Ordering::Relaxed) > limit {
            self.fewer.notified().await;
        }
    }
}

/// The traffic counters of all client connections.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Bytes received.
    pub(super) input: AtomicU64,
    /// Bytes sent.
    pub(super) output: AtomicU64,
    /// System calls that received something.
    pub(super) reads: AtomicU64,
    /// System calls that sent something.
    pub(super) writes: AtomicU64,
    /// The peak size of one client's input buffer.
    pub(super) input_peak: Peak,
    /// The peak size of one client's output buffer.
    pub(super) output_peak: Peak,
}

/// The largest of the sizes noted in this period and the one before.
#[derive(Debug, Default)]
pub(super) struct Peak {
    current: AtomicUsize,
    previous: AtomicUsize,
}

impl Peak {
    fn note(&self, bytes: usize) {
        self.current.fetch_max(bytes, Ordering::Relaxed);
    }

    pub(super) fn recent(&self) -> usize {
        self.current.load(Ordering::Relaxed).max(self.previous.load(Ordering::Relaxed))
    }

    pub(super) fn begin_period(&self) {
        self.previous.store(self.current.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl Connection {
    /// Queues bytes to be sent to the client.
    pub(crate) fn send(&self, bytes: &[u8]) {
        let before = self.unsent.bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        self.traffic.output_peak.note(before + bytes.len());
        if !bytes.is_empty() {
            drop(self.outgoing.send(Outgoing::Bytes(bytes.to_vec())));
        }
    }

    /// Queues the place of a reply.
    pub(crate) fn hold(&self) -> HeldReply {
        let (sender, receiver) = oneshot::channel();
        self.unsent.bytes.fetch_add(HELD_BYTES, Ordering::Relaxed);
        drop(self.outgoing.send(Outgoing::Held(receiver)));
        HeldReply(sender)
    }

    /// How many bytes wait to be sent.
    pub(crate) fn unsent(&self) -> usize {
        self.unsent.bytes.load(Ordering::Relaxed)
    }

    /// Sets whether the client is logged in, or needs no login. Otherwise it may send only small requests.
    pub(crate) fn set_may_command(&self, may: bool) {
        self.may_command.store(may, Ordering::Relaxed);
    }

    /// Lets the client's next request follow. The first request waits for this call too.
    pub(crate) fn next_request(&self) {
        if self.unsent() > MOST_UNSENT || !self.inbox.pass_on() {
            self.inbox.answered.notify_one();
        }
    }

    /// Closes the connection when what is queued has been sent, or the client has not read it for too long.
    pub(crate) fn close(&self) {
        self.inbox.requests().clear();
        drop(self.outgoing.send(Outgoing::End));
        self.closing.notify_one();
    }

    /// Closes the connection at once.
    pub(crate) fn abort(&self) {
        self.inbox.requests().clear();
        self.task.abort();
    }
}

/// The origin of a client's connection.
#[derive(Debug, Default)]
pub(crate) struct Remote {
    /// The client's address, `ip:port` or `path:0`.
    pub(crate) addr: String,
    /// The local address that the client connected to.
    pub(crate) laddr: String,
    /// The socket's file descriptor.
    pub(crate) fd: i32,
    pub(crate) is_unix: bool,
    pub(crate) is_tls: bool,
    /// Whether the client is on this machine.
    pub(crate) is_local: bool,
    /// The certificate that the client has shown, which has been verified.
    pub(crate) certificate: Option<Box<Certificate>>,
}

/// A client that has just connected.
#[derive(Debug)]
pub(crate) struct NewClient {
    pub(crate) id: ClientId,
    pub(crate) remote: Remote,
    pub(crate) connection: Connection,
}

/// The settings and state that all client connections share.
#[derive(Debug)]
pub(crate) struct Terms {
    /// The seconds until a silent client gets a TCP keepalive probe; 0: never.
    pub(crate) keepalive_s: u64,
    /// The maximum size of a client's input buffer (`client-query-buffer-limit`).
    pub(crate) query_limit: usize,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) events: Events,
}

/// Serves a client, in a task of its own.
pub(super) fn serve<S>(id: ClientId, remote: Remote, stream: S, terms: &Arc<Terms>)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (outgoing, queue) = unbounded_channel();
    let unsent = Arc::new(Unsent::default());
    let inbox = Arc::new(Inbox {
        id,
        events: terms.events.clone(),
        requests: Mutex::default(),
        answered: Notify::new(),
    });
    let may_command = Arc::new(AtomicBool::new(false));
    let requests = Requests {
        from: remote.addr.clone(),
        inbox: inbox.clone(),
        may_command: may_command.clone(),
        unsent: unsent.clone(),
        terms: terms.clone(),
    };
    let closing = Arc::new(Notify::new());
    let (last, waiting, to_all, end) = (outgoing.clone(), unsent.clone(), terms.clone(), closing.clone());
    let task = tokio::spawn(async move {
        // The `Gone` guard is dropped also when the task is aborted, so that the event loop is always notified of the
        // connection's end.
        let _gone = Gone { id, events: to_all.events.clone() };
        let (mut reader, mut writer) = tokio::io::split(stream);
        {
            let mut writing = pin!(write(&mut writer, queue, &waiting, &to_all.traffic));
            tokio::select! {
                () = requests.read(&mut reader) => {
                    // All requests that arrived have been carried out. The last reply may still be on its way.
                    drop(last.send(Outgoing::End));
                    drop(timeout(FAREWELL, writing).await);
                    return;
                }
                () = &mut writing => {}
                () = async { end.notified().await; sleep(FAREWELL).await } => return,
            }
        }
        // Discard further input first: closing a socket that holds unread input resets the connection, and the last
        // reply would be lost.
        drop(timeout(LINGER, async { writer.shutdown().await.is_ok() && discard(&mut reader).await }).await);
    });
    let connection = Connection {
        outgoing,
        unsent,
        inbox,
        may_command,
        closing,
        task: task.abort_handle(),
        traffic: terms.traffic.clone(),
    };
    drop(terms.events.send(Event::NewClient(NewClient { id, remote, connection })));
}

struct Gone {
    id: ClientId,
    events: Events,
}

impl Drop for Gone {
    fn drop(&mut self) {
        drop(self.events.send(Event::ClientGone(self.id)));
    }
}

/// Reads and discards input until the other end closes.
async fn discard(reader: &mut (impl AsyncRead + Unpin)) -> bool {
    let mut piece = [0; 4096];
    while reader.read(&mut piece).await.is_ok_and(|len| len > 0) {}
    true
}

/// The side of a connection that reads requests for the loop.
struct Requests {
    /// The client's address.
    from: String,
    inbox: Arc<Inbox>,
    may_command: Arc<AtomicBool>,
    unsent: Arc<Unsent>,
    terms: Arc<Terms>,
}

impl Requests {
    /// Reads requests. Returns when the input has ended and all of it has been answered, or when the client must be
    /// closed.
    async fn read(&self, reader: &mut (impl AsyncRead + Unpin)) {
        let mut parser = RequestParser::new();
        let mut buf: Vec<u8> = Vec::with_capacity(4096);
        let mut start = 0;
        // Wait until the loop has registered the client: only then is it known what the client may send.
        self.inbox.answered.notified().await;
        loop {
            let limits = Limits { authenticated: self.may_command.load(Ordering::Relaxed), ..LIMITS };
            match parser.parse(&buf[start..], &limits) {
                Ok(Parsed::Complete { len }) => {
                    let argv = parser.args(&buf[start..]).iter().map(|a| a.to_vec()).collect();
                    start += len;
                    self.inbox.requests().push_back(argv);
                    // A login changes the limits for the request behind it.
                    if !limits.authenticated || self.inbox.requests().len() >= MOST_PARSED {
                        self.await_answers().await;
                    }
                }
                Ok(Parsed::Empty { len }) => start += len,
                Ok(Parsed::Incomplete { .. }) => {
                    self.await_answers().await;
                    if limits.authenticated && buf.len() == buf.capacity() && buf.len() < LARGEST_READ {
                        buf.reserve(buf.len());
                    }
                    buf.drain(..start);
                    start = 0;
                    if buf.len() > self.terms.query_limit {
                        redoubt_wire::log::warning!(
                            "Closing client {} that reached max query buffer length: {} bytes without the end of a request.",
                            self.from,
                            buf.len()
                        );
                        return;
                    }
                    let len = reader.read_buf(&mut buf).await.unwrap_or(0);
                    if len == 0 {
                        return;
                    }
                    self.terms.traffic.input.fetch_add(len as u64, Ordering::Relaxed);
                    self.terms.traffic.reads.fetch_add(1, Ordering::Relaxed);
                    self.terms.traffic.input_peak.note(buf.len());
                }
                Err(error) => {
                    self.await_answers().await;
                    drop(self.terms.events.send(Event::BadRequest(self.inbox.id, error.reply_text())));
                    return std::future::pending().await;
                }
            }
        }
    }

    /// Has the loop carry out the requests that are parsed.
    async fn await_answers(&self) {
        while self.inbox.pass_on() {
            self.inbox.answered.notified().await;
            self.unsent.below(MOST_UNSENT).await;
        }
    }
}

/// Sends what is queued up to the end mark. Once the client cannot be reached, replies are dropped: what it sent
/// before it left is carried out all the same.
async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    mut queue: UnboundedReceiver<Outgoing>,
    unsent: &Unsent,
    traffic: &Traffic,
) {
    let mut reachable = true;
    // What was taken from the queue, but could not be sent with the bytes before it.
    let mut next = None;
    loop {
        let first = if next.is_some() { next.take() } else { queue.recv().await };
        let (mut counted, mut bytes) = match first {
            Some(Outgoing::Bytes(bytes)) => (bytes.len(), bytes),
            Some(Outgoing::Held(place)) => match place.await {
                Ok(bytes) => (HELD_BYTES, bytes),
                // The client has been dropped, and would take the next reply for this one.
                Err(_) => return,
            },
            Some(Outgoing::End) | None => return,
        };
        // All replies that are ready share one system call.
        while next.is_none()
            && bytes.len() < LARGEST_WRITE
            && let Ok(following) = queue.try_recv()
        {
            match following.into_ready() {
                Ok((count, more)) => {
                    counted += count;
                    bytes.extend(more);
                }
                Err(following) => next = Some(following),
            }
        }
        reachable = reachable && writer.write_all(&bytes).await.is_ok();
        unsent.sent(counted);
        if reachable {
            traffic.output.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            traffic.writes.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
