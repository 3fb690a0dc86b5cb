//! A TCP connection that is plain or encrypted. A plain one pays one branch for the choice.
//!
//! The stream needs no flush: the bytes that a write reports are in the socket. With TLS, a write that was pending has
//! to be repeated with the same bytes first.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::tls::session::{AtOnce, Session};
use crate::tls::{Certificate, Certificates, failure};

/// A TCP connection, with or without TLS.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    tls: Option<Arc<Mutex<Session>>>,
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Stream {
        Stream::new(socket, None)
    }
}

impl Stream {
    pub(crate) fn new(socket: TcpStream, tls: Option<Arc<Mutex<Session>>>) -> Stream {
        Stream { socket, tls }
    }

    /// Makes the client's handshake on a new connection. A failure is logged, at a bounded rate.
    pub(crate) async fn secure(socket: TcpStream, certificates: &Certificates) -> io::Result<Stream> {
        let peer = socket.peer_addr()?;
        let mut session = Box::new(certificates.connect(peer.ip())?);
        while let Some(interest) =
            advance(&mut session, &socket).inspect_err(|error| failure::log(peer, error))?
        {
            socket.ready(interest).await?;
        }
        Ok(Stream::new(socket, Some(Arc::new(Mutex::new(*session)))))
    }

    /// Checks that the server is the `host` that was called. A failure is logged, at a bounded rate.
    ///
    /// # Errors
    /// See [`Certificates::check_server`].
    pub fn check_server(&self, certificates: &Certificates, host: &str) -> io::Result<()> {
        let peer = self.socket.peer_addr()?;
        let checked = certificates.check_server(self.peer_certificate(), host, peer.ip());
        checked.inspect_err(|error| failure::log(peer, error))
    }

    /// The socket, for its addresses and options.
    pub fn tcp(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether the connection is encrypted.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The certificate that the peer has shown, which has been verified.
    pub fn peer_certificate(&self) -> Option<Certificate> {
        self.tls.as_ref()?.lock().peer_certificate()
    }

    /// Polls whether a read from the connection may yield something.
    pub fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.tls.as_ref().is_some_and(|session| session.lock().may_hold_input()) {
            return Poll::Ready(Ok(()));
        }
        self.socket.poll_read_ready(cx)
    }

    /// A handle for writing to this connection from any thread.
    pub fn sender(&self) -> io::Result<Sender> {
        Ok(Sender { socket: self.socket.as_fd().try_clone_to_owned()?, tls: self.tls.clone() })
    }
}

/// Carries a handshake on as far as it goes without waiting. Returns what it waits for, or `None` when it is complete.
pub(crate) fn advance(session: &mut Session, socket: &TcpStream) -> io::Result<Option<Interest>> {
    match session.handshake(&mut Tried(socket)) {
        Ok(()) => Ok(None),
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        Err(_) if session.wants_write() => Ok(Some(Interest::WRITABLE)),
        Err(_) => Ok(Some(Interest::READABLE)),
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(session) = &self.tls {
            session.lock().close(self.socket.as_fd());
        }
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Stream { socket, tls } = self.get_mut();
        match tls {
            None => Pin::new(socket).poll_read(cx, into),
            Some(session) => read_encrypted(session, Polled(socket, cx), into),
        }
    }
}

fn read_encrypted(
    session: &Mutex<Session>,
    mut socket: Polled<'_, '_>,
    into: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    if !session.lock().may_hold_input() {
        ready!(socket.0.poll_read_ready(socket.1))?;
    }
    // Clearing all of a large buffer for each read would cost more than the read.
    let room = into.initialize_unfilled_to(into.remaining().min(64 * 1024));
    let read = session.lock().read(&mut socket, room);
    // In TLS 1.3 a client learns only by its first read that its certificate was refused.
    if let Err(error) = &read
        && session.lock().was_refused()
        && let Ok(peer) = socket.0.peer_addr()
    {
        failure::log(peer, error);
    }
    polled(read).map_ok(|count| into.advance(count))
}

fn write_encrypted(
    session: &Mutex<Session>,
    mut socket: Polled<'_, '_>,
    pieces: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    polled(session.lock().write(&mut socket, pieces))
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Stream { socket, tls } = self.get_mut();
        match tls {
            None => Pin::new(socket).poll_write(cx, bytes),
            Some(session) => write_encrypted(session, Polled(socket, cx), &[IoSlice::new(bytes)]),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Stream { socket, tls } = self.get_mut();
        match tls {
            None => Pin::new(socket).poll_write_vectored(cx, pieces),
            Some(session) => write_encrypted(session, Polled(socket, cx), pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Stream { socket, tls } = self.get_mut();
        if let Some(session) = tls {
            session.lock().close(socket.as_fd());
        }
        Pin::new(socket).poll_shutdown(cx)
    }
}

/// Writes to a connection from any thread, without waiting. It keeps the socket open while it lives.
#[derive(Debug)]
pub struct Sender {
    socket: OwnedFd,
    tls: Option<Arc<Mutex<Session>>>,
}

impl From<OwnedFd> for Sender {
    /// A sender for a plain socket of any kind.
    fn from(socket: OwnedFd) -> Sender {
        Sender { socket, tls: None }
    }
}

impl Sender {
    /// Writes as much as the socket takes at once. After [`ErrorKind::WouldBlock`], the next write to the connection has to begin
    /// with the same bytes, whoever makes it.
    pub fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut socket = AtOnce(self.socket.as_fd());
        match &self.tls {
            None => socket.write(bytes),
            Some(session) => session.lock().write(&mut socket, &[IoSlice::new(bytes)]),
        }
    }
}

fn polled<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        other => Poll::Ready(other),
    }
}

fn unpolled<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

/// A socket adapter for rustls, which wakes a task when an operation that would block can continue.
struct Polled<'a, 'b>(&'a mut TcpStream, &'a mut Context<'b>);

impl Read for Polled<'_, '_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut into = ReadBuf::new(into);
        unpolled(Pin::new(&mut *self.0).poll_read(self.1, &mut into)).map(|()| into.filled().len())
    }
}

impl Write for Polled<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        unpolled(Pin::new(&mut *self.0).poll_write(self.1, bytes))
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match pieces {
            [only] => self.write(only),
            _ => unpolled(Pin::new(&mut *self.0).poll_write_vectored(self.1, pieces)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A socket adapter for rustls, for a caller that awaits the socket's readiness itself.
struct Tried<'a>(&'a TcpStream);

impl Read for Tried<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(into)
    }
}

impl Write for Tried<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
