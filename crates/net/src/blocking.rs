//! A RESP client for threads that may block: the cluster verbs, the agent's command line, MIGRATE and slot migration.
//!
//! These users do not use the `redis` crate. They need limits on replies, writes that resume after a timeout, and the
//! raw snapshot that follows PSYNC. That crate would also bring its own parser and dependencies into the node.

use std::io::{self, BufRead, ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::time::Duration;

use redoubt_wire::resp::value::{Value, encode_command};

use crate::tls::session::Session;
use crate::tls::{Certificate, Certificates};
use crate::values::{Limits, ReadError, ValueReader};

/// A connection to a server. A read or a write that times out fails with [`ErrorKind::TimedOut`].
///
/// [`Write`] sends commands that are already encoded. [`BufRead`] gives the bytes after the last whole reply.
#[derive(Debug)]
pub struct Connection {
    socket: Socket,
    replies: ValueReader,
}

impl Connection {
    /// Connects to the first of `addresses` that accepts. `timeout` limits each attempt, and later each read and write.
    /// With `tls`, the connection is encrypted.
    ///
    /// # Errors
    /// The error of the last attempt; [`ErrorKind::AddrNotAvailable`] if there is no address.
    pub fn open(
        addresses: impl IntoIterator<Item = SocketAddr>,
        timeout: Duration,
        limits: Limits,
        tls: Option<&Certificates>,
    ) -> io::Result<Connection> {
        let mut stream = Err(ErrorKind::AddrNotAvailable.into());
        for address in addresses {
            stream = stream.or_else(|_: io::Error| TcpStream::connect_timeout(&address, timeout));
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        let stream = Stream::new(stream, tls).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => io::Error::new(
                ErrorKind::TimedOut,
                "it does not answer the TLS handshake. Check that the port is one for TLS",
            ),
            _ => error,
        })?;
        Ok(Connection { socket: Socket(stream), replies: ValueReader::new(limits) })
    }

    /// The stream, for its addresses and the peer's certificate.
    pub fn stream(&self) -> &Stream {
        &self.socket.0
    }

    /// Sets how long a read and a write may make no progress.
    ///
    /// # Errors
    /// One of the timeouts is zero.
    pub fn set_timeouts(&self, read: Duration, write: Duration) -> io::Result<()> {
        self.socket.0.tcp().set_read_timeout(Some(read))?;
        self.socket.0.tcp().set_write_timeout(Some(write))
    }

    /// Sends one command.
    ///
    /// # Errors
    /// The connection failed or timed out; a part of the command may have been sent.
    pub fn send(&mut self, command: &[impl AsRef<[u8]>]) -> io::Result<()> {
        let mut bytes = Vec::new();
        encode_command(&mut bytes, command);
        self.write_all(&bytes)
    }

    /// Waits for the next reply. An error reply is a value.
    ///
    /// # Errors
    /// No reply could be read: see [`ReadError`].
    pub fn receive(&mut self) -> Result<Value, ReadError> {
        self.replies.read(&mut self.socket)
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.0.write(bytes).map_err(name_timeout)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Connection {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.replies.unread() {
            [] => self.socket.read(into),
            mut unread => unread.read(into).inspect(|len| self.replies.consume(*len)),
        }
    }
}

impl BufRead for Connection {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.replies.unread().is_empty() {
            self.replies.fill(&mut self.socket)?;
        }
        Ok(self.replies.unread())
    }

    fn consume(&mut self, len: usize) {
        self.replies.consume(len);
    }
}

/// A TCP connection, with or without TLS, that needs no runtime. Its socket may be made non-blocking after the handshake.
///
/// With TLS, a write that timed out or would block has to be repeated with the same bytes first. And a read that filled its buffer
/// may have left input behind that the socket does not show.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    tls: Option<Box<Session>>,
}

impl Stream {
    /// Takes over a new connection. With `tls`, makes the client's handshake within the socket's timeouts.
    pub fn new(mut socket: TcpStream, tls: Option<&Certificates>) -> io::Result<Stream> {
        let Some(certificates) = tls else { return Ok(Stream { socket, tls: None }) };
        let mut session = Box::new(certificates.connect(socket.peer_addr()?.ip())?);
        session.handshake(&mut socket)?;
        Ok(Stream { socket, tls: Some(session) })
    }

    /// The socket, for its addresses and options.
    pub fn tcp(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether the connection is encrypted.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The certificate that the server has shown.
    pub fn peer_certificate(&self) -> Option<Certificate> {
        self.tls.as_ref()?.peer_certificate()
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.read(into),
            Some(session) => session.read(&mut self.socket, into),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.write(bytes),
            Some(session) => session.write(&mut self.socket, &[IoSlice::new(bytes)]),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(session) = &mut self.tls {
            session.close(self.socket.as_fd());
        }
    }
}

/// A stream whose reads report a timeout as `TimedOut`.
#[derive(Debug)]
struct Socket(Stream);

impl Read for Socket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).map_err(name_timeout)
    }
}

/// Converts `WouldBlock` to `TimedOut`: a socket reports its timeout as "resource temporarily unavailable".
fn name_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A connection, and the server's end of it.
    fn connected() -> (Connection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connection = Connection::open(listener.local_addr(), TIMEOUT, Limits::default(), None).unwrap();
        (connection, listener.accept().unwrap().0)
    }

    #[test]
    fn a_reply_is_resumed_after_a_timeout() {
        let (mut connection, mut server) = connected();
        server.write_all(b"+O").unwrap();
        connection.set_timeouts(Duration::from_millis(1), TIMEOUT).unwrap();
        assert_eq!(io::Error::from(connection.receive().unwrap_err()).kind(), ErrorKind::TimedOut);
        server.write_all(b"K\r\n").unwrap();
        connection.set_timeouts(TIMEOUT, TIMEOUT).unwrap();
        assert_eq!(connection.receive().unwrap(), Value::Simple(b"OK".into()));
    }

    #[test]
    fn raw_bytes_behind_a_reply_are_not_lost() {
        let (mut connection, mut server) = connected();
        server.write_all(b"+FULLRESYNC\r\n$8\r\nREDIS").unwrap();
        connection.receive().unwrap();
        server.write_all(b"012").unwrap();
        drop(server);
        let (mut line, mut rest) = (String::new(), String::new());
        connection.read_line(&mut line).unwrap();
        connection.read_to_string(&mut rest).unwrap();
        assert_eq!((line.as_str(), rest.as_str()), ("$8\r\n", "REDIS012"));
    }
}
