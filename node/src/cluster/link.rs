//! One connection of the bus: a task that passes incoming messages to the state machine, and writes the queued ones.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use redoubt_cluster::light::{Frame, Sender};
use redoubt_cluster::{ConnId, Input, codec};
use redoubt_net::host_watch::{HostWatch, Watched};
use redoubt_net::listen;
use redoubt_net::stream::Stream;
use redoubt_net::tls::is_stray_handshake;
use redoubt_wire::{debug, warning};
use tokio::io::{AsyncReadExt, AsyncWrite, ReadHalf, WriteHalf};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use super::bus::ClusterBus;
use crate::buffers::workspace::KEEP_BYTES;
use crate::clock;

/// The minimum buffer space for a read: a heartbeat of a small cluster fits.
const READ_BYTES: usize = 4096;
/// The maximum number of messages in one write.
const PER_WRITE: usize = 64;
/// The timeout for a connection's first message. Nodes send one as soon as they have connected, so only other programs
/// time out.
const FIRST_MESSAGE: Duration = Duration::from_secs(30);
/// The size from which a queue may hold a PING up, and the time between two reports that such a queue drains.
const LONG_QUEUE_BYTES: usize = 256 << 10;
const DRAINING_MS: u64 = 50;
/// The TCP keepalive time, after which the kernel finds out that the host of a silent peer is gone.
const KEEPALIVE_S: u64 = 30;

/// The time that a closed link gets to write what is queued on it.
const LAST_WRITES: Duration = Duration::from_millis(200);

/// A connection, seen from the state machine's side. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct Link {
    /// The connection is encrypted.
    pub is_tls: bool,
    pub host_watch: Arc<HostWatch>,
    frames: UnboundedSender<Arc<Frame>>,
    backlog: Arc<Backlog>,
    task: JoinHandle<()>,
    runtime: Handle,
}

#[derive(Debug, Default)]
struct Backlog {
    bytes: AtomicUsize,
    /// The socket takes no more bytes.
    stalled: AtomicBool,
}

impl Link {
    /// Serves the connection that `socket` gives, on the bus's thread.
    pub fn start(
        bus: Arc<ClusterBus>,
        runtime: &Handle,
        conn: ConnId,
        is_tls: bool,
        socket: impl Future<Output = io::Result<Stream>> + Send + 'static,
    ) -> Link {
        let (frames, queue) = unbounded_channel();
        let backlog = Arc::new(Backlog::default());
        let host_watch = Arc::new(HostWatch::default());
        let (counted, watches) = (backlog.clone(), host_watch.clone());
        let task = runtime.spawn(async move {
            let served = async {
                let socket = socket.await?;
                listen::tune(&socket, KEEPALIVE_S);
                if let ConnId::Out(_) = conn {
                    bus.handle(Input::Connected { conn });
                }
                let peer = socket.tcp().peer_addr()?;
                // Wait for writability first: until the event loop has polled a new socket, it would seem stalled.
                socket.tcp().writable().await?;
                let watched = Watched::of(socket.tcp())?;
                let report = |is_silent| bus.handle(Input::Host { conn, is_silent });
                let (from, to) = tokio::io::split(socket);
                let peer_reads_light = AtomicBool::new(false);
                tokio::select! {
                    ended = read(&bus, conn, peer, from, &peer_reads_light) => ended,
                    ended = write(&bus, conn, queue, &counted, to, &peer_reads_light) => ended,
                    never = watches.serve(watched, report) => match never {},
                }
            };
            if let Err(error) = served.await {
                debug!("I/O error on a node link: {error}");
                if error.kind() == io::ErrorKind::ConnectionRefused {
                    return bus.refused(conn);
                }
            }
            bus.disconnected(conn);
        });
        Link { is_tls, host_watch, frames, backlog, task, runtime: runtime.clone() }
    }

    pub fn send(&self, frame: Arc<Frame>) {
        self.backlog.bytes.fetch_add(frame.size(), Relaxed);
        // Ignore a failed send: the task has ended, and is about to report that.
        let _ = self.frames.send(frame);
    }

    /// The number of bytes that are queued on the link and not written yet.
    pub fn waiting(&self) -> usize {
        self.backlog.bytes.load(Relaxed)
    }

    /// Whether the unsent bytes wait for the peer, and not for our own thread.
    pub fn is_stalled(&self) -> bool {
        self.backlog.stalled.load(Relaxed)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if self.waiting() == 0 || self.is_stalled() {
            return self.task.abort();
        }
        // The task ends by itself when it has written the last messages, such as the farewell of a node that is reset.
        let task = self.task.abort_handle();
        self.runtime.spawn(async move {
            tokio::time::sleep(LAST_WRITES).await;
            task.abort();
        });
    }
}

async fn read(
    bus: &ClusterBus,
    conn: ConnId,
    peer: SocketAddr,
    mut socket: ReadHalf<Stream>,
    peer_reads_light: &AtomicBool,
) -> io::Result<()> {
    let (mut input, mut last_slots) = (Vec::new(), None);
    let mut deadline = matches!(conn, ConnId::In(_)).then(|| tokio::time::Instant::now() + FIRST_MESSAGE);
    loop {
        input.reserve(READ_BYTES);
        let count = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, socket.read_buf(&mut input)).await??,
            None => socket.read_buf(&mut input).await?,
        };
        if count == 0 || deadline.is_some() && is_stray_handshake(&input, || Some(peer)) {
            return Ok(());
        }
        let (mut taken, longest) = (0, bus.longest_message());
        loop {
            let rest = &input[taken..];
            let frame = match codec::frame_len(rest, longest) {
                Ok(Some(len)) if len <= rest.len() => &rest[..len],
                Ok(_) => break,
                Err(error) => {
                    warning!("{error}. Closing the link with {peer}: only nodes belong on this port.");
                    return Ok(());
                }
            };
            (taken, deadline) = (taken + frame.len(), None);
            match codec::decode_after(frame, &mut last_slots) {
                Ok(message) => {
                    peer_reads_light.store(message.header.marks.light, Relaxed);
                    bus.received(conn, message, frame.len()).await;
                }
                Err(error) => debug!("Dropping a message of the cluster bus: {error}"),
            }
        }
        input.drain(..taken);
        if input.is_empty() && input.capacity() > KEEP_BYTES {
            input = Vec::new();
        }
    }
}

async fn write(
    bus: &ClusterBus,
    conn: ConnId,
    mut queue: UnboundedReceiver<Arc<Frame>>,
    backlog: &Backlog,
    mut socket: WriteHalf<Stream>,
    peer_reads_light: &AtomicBool,
) -> io::Result<()> {
    let (mut frames, mut sender) = (Vec::new(), Sender::default());
    let mut report_at = 0;
    while queue.recv_many(&mut frames, PER_WRITE).await > 0 {
        let mut slices = Vec::new();
        for frame in &frames {
            let pieces = sender.pieces(frame, peer_reads_light.load(Relaxed));
            let omitted = frame.size() - pieces.iter().map(|piece| piece.len()).sum::<usize>();
            backlog.bytes.fetch_sub(omitted, Relaxed);
            slices.extend(pieces.into_iter().filter(|piece| !piece.is_empty()).map(IoSlice::new));
        }
        let mut left = &mut slices[..];
        while !left.is_empty() {
            let write = poll_fn(|cx| {
                let written = Pin::new(&mut socket).poll_write_vectored(cx, left);
                backlog.stalled.store(written.is_pending(), Relaxed);
                written
            });
            // Only a full socket may leave the write pending, and not tokio's budget for the task.
            let count = tokio::task::unconstrained(write).await?;
            let is_long = backlog.bytes.fetch_sub(count, Relaxed) - count > LONG_QUEUE_BYTES;
            if is_long && report_at <= clock::monotonic_ms() {
                report_at = clock::monotonic_ms() + DRAINING_MS;
                bus.handle(Input::Draining { conn });
            }
            IoSlice::advance_slices(&mut left, count);
        }
        frames.clear();
    }
    Ok(())
}
