//! One connection to the master: its socket, and its input and output buffers.
//!
//! During a full synchronisation on two connections the first is read *ahead*. Those bytes come before the socket's
//! when it is read again, a piece at a time, so that they make no step of the link longer.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use redoubt_engine::config::Config;
use redoubt_insync::Site;
use redoubt_net::stream::Stream;
use redoubt_net::tls::Certificates;
use tokio::io::{AsyncReadExt, AsyncWrite};

const READ_BYTES: usize = 64 * 1024;
/// TCP doubles its pause after each retransmission, so a connection can stay dead after a cut for as long as the cut has lasted. A
/// new one works at once. This time lies just behind the fourth retransmission.
const LONGEST_STALL: Duration = Duration::from_millis(3500);

#[derive(Default)]
enum Socket {
    #[default]
    None,
    Connecting(Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>),
    Up(Stream),
}

/// An event on the connection to the master.
pub(super) enum Event {
    Connected,
    Read,
    /// The connection has ended, or could not be made, for this reason.
    Lost(String),
    /// CLIENT KILL has closed the master's client.
    Killed,
}

/// A connection to the master. The default has no socket, and never has an event.
#[derive(Default)]
pub(super) struct Connection {
    socket: Socket,
    /// `tls-replication`, and this node's own port and site, as they were when the connection was made.
    made_with: Option<(bool, u16, Site)>,
    ends_if_stalled: bool,
    /// Bytes that were read and not yet taken by the state machine.
    pub(super) input: Vec<u8>,
    /// Bytes to be written to the master.
    pub(super) output: Vec<u8>,
    ahead: VecDeque<Vec<u8>>,
    ahead_bytes: u64,
    /// The reason why the connection has ended. It is reported after all bytes that arrived before.
    broken: Option<String>,
}

impl Connection {
    pub(super) fn to(host: String, port: u16, config: &Config, certificates: &Certificates) -> Connection {
        let (source, tls) = (config.bind_source_addr, config.tls_replication.then(|| certificates.clone()));
        let dial = async move { redoubt_net::dial::to_host(&host, port, source, tls.as_ref()).await };
        let made_with = Some(basis(config));
        Connection { socket: Socket::Connecting(Box::pin(dial)), made_with, ..Connection::default() }
    }

    /// One more connection to the same IP address: a name may resolve to another host each time.
    pub(super) fn another(&self, config: &Config, certificates: &Certificates) -> Connection {
        match self.stream().and_then(|stream| stream.tcp().peer_addr().ok()) {
            Some(peer) => Connection::to(peer.ip().to_string(), peer.port(), config, certificates),
            None => Connection { broken: Some(CLOSED.into()), ..Connection::default() },
        }
    }

    /// Whether the connection is of another kind than `config` asks for, or has told the master another port or site.
    pub(super) fn is_outdated(&self, config: &Config) -> bool {
        self.made_with.is_some_and(|then| then != basis(config))
    }

    pub(super) fn stream(&self) -> Option<&Stream> {
        match &self.socket {
            Socket::Up(stream) => Some(stream),
            _ => None,
        }
    }

    /// Chooses whether the kernel ends the connection if the master's host acknowledges nothing for [`LONGEST_STALL`].
    pub(super) fn end_if_stalled(&mut self, ends: bool) {
        if let (Socket::Up(stream), true) = (&self.socket, self.ends_if_stalled != ends) {
            // Without this option the connection works too, and only takes longer to recover.
            let _ = socket2::SockRef::from(stream.tcp()).set_tcp_user_timeout(ends.then_some(LONGEST_STALL));
            self.ends_if_stalled = ends;
        }
    }

    /// The number of bytes that were read ahead and are still buffered.
    pub(super) fn ahead_bytes(&self) -> u64 {
        self.ahead_bytes
    }

    /// Polls the connection: connects, writes pending output, and appends to `input` if `reads` is set.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, reads: bool) -> Poll<Event> {
        if let Socket::Connecting(dial) = &mut self.socket {
            let event;
            (self.socket, event) = match ready!(dial.as_mut().poll(cx)) {
                Ok(stream) => (Socket::Up(stream), Event::Connected),
                Err(error) => (Socket::None, Event::Lost(reason(&error))),
            };
            return Poll::Ready(event);
        }
        self.write(cx);
        if !reads {
            return Poll::Pending;
        }
        if let Some(piece) = self.ahead.pop_front() {
            self.ahead_bytes -= piece.len() as u64;
            self.input.extend_from_slice(&piece);
            return Poll::Ready(Event::Read);
        }
        match self.socket.read(cx, &mut self.input, READ_BYTES) {
            Poll::Ready(Ok(_)) => Poll::Ready(Event::Read),
            Poll::Ready(Err(reason)) => Poll::Ready(Event::Lost(self.broken.take().unwrap_or(reason))),
            Poll::Pending => {
                self.broken.take().map_or(Poll::Pending, |reason| Poll::Ready(Event::Lost(reason)))
            }
        }
    }

    /// Reads the available bytes, until `most` are buffered. Returns whether there were any.
    pub(super) fn read_ahead(&mut self, cx: &mut Context<'_>, most: u64) -> bool {
        let before = self.ahead_bytes;
        while self.ahead_bytes < most && self.broken.is_none() {
            if self.ahead.back().is_none_or(|piece| piece.len() == READ_BYTES) {
                self.ahead.push_back(Vec::with_capacity(READ_BYTES));
            }
            let Some(piece) = self.ahead.back_mut() else { break };
            let room = (most - self.ahead_bytes).min((READ_BYTES - piece.len()) as u64);
            match self.socket.read(cx, piece, room as usize) {
                Poll::Ready(Ok(n)) => self.ahead_bytes += n as u64,
                Poll::Ready(Err(reason)) => self.broken = Some(reason),
                Poll::Pending => break,
            }
        }
        self.ahead_bytes > before
    }

    fn write(&mut self, cx: &mut Context<'_>) {
        let Socket::Up(stream) = &mut self.socket else { return };
        while !self.output.is_empty() {
            match Pin::new(&mut *stream).poll_write(cx, &self.output) {
                Poll::Pending => break,
                Poll::Ready(Ok(n)) => drop(self.output.drain(..n)),
                Poll::Ready(Err(error)) => {
                    self.output.clear();
                    self.broken = Some(reason(&error));
                }
            }
        }
    }
}

fn basis(config: &Config) -> (bool, u16, Site) {
    (config.tls_replication, config.replica_port(), Site::of_zone(&config.availability_zone))
}

const CLOSED: &str = "Connection closed by the master";

impl Socket {
    /// Adds at most `room` bytes to `into`. The error says why there will be no more.
    fn read(&mut self, cx: &mut Context<'_>, into: &mut Vec<u8>, room: usize) -> Poll<Result<usize, String>> {
        let Socket::Up(stream) = self else { return Poll::Pending };
        // Check readiness first: that is cheaper than growing the buffer.
        ready!(stream.poll_read_ready(cx)).map_err(|error| reason(&error))?;
        into.reserve(room);
        let read = pin!(stream.take(room as u64).read_buf(into)).poll(cx);
        let n = ready!(read).map_err(|error| reason(&error))?;
        Poll::Ready(if n == 0 { Err(CLOSED.into()) } else { Ok(n) })
    }
}

/// The system's text for the error, without its number.
fn reason(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => nix::errno::Errno::from_raw(code).desc().to_owned(),
        None => error.to_string(),
    }
}
