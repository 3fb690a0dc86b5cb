//! A RESP client for threads that may block: the cluster verbs, the agent's command line, MIGRATE and slot migration.
//!
//! These do not use the `redis` crate. They need limits on replies, writes that resume after a timeout, and the raw snapshot that
//! follows PSYNC. That crate would also bring its own parser and dependencies into the node.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use redoubt_wire::resp::value::{Value, encode_command};

use crate::values::{Limits, ReadError, ValueReader};

/// A connection to a server. A read or a write that times out fails with [`ErrorKind::TimedOut`].
///
/// [`Write`] sends commands that are already encoded. [`BufRead`] gives the bytes behind the last whole reply.
#[derive(Debug)]
pub struct Connection {
    socket: Socket,
    replies: ValueReader,
}

impl Connection {
    /// Connects to the first of `addresses` that accepts. `timeout` limits each attempt, and later each read and write.
    ///
    /// # Errors
    /// The error of the last attempt; [`ErrorKind::AddrNotAvailable`] if there is no address.
    pub fn open(
        addresses: impl IntoIterator<Item = SocketAddr>,
        timeout: Duration,
        limits: Limits,
    ) -> io::Result<Connection> {
        let mut stream = Err(ErrorKind::AddrNotAvailable.into());
        for address in addresses {
            stream = stream.or_else(|_: io::Error| TcpStream::connect_timeout(&address, timeout));
        }
        let connection = Connection { socket: Socket(stream?), replies: ValueReader::new(limits) };
        connection.socket.0.set_nodelay(true)?;
        connection.set_timeouts(timeout, timeout)?;
        Ok(connection)
    }

    /// Sets how long a read and a write may make no progress.
    ///
    /// # Errors
    /// A timeout is zero.
    pub fn set_timeouts(&self, read: Duration, write: Duration) -> io::Result<()> {
        self.socket.0.set_read_timeout(Some(read))?;
        self.socket.0.set_write_timeout(Some(write))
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
    /// See [`ReadError`].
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

/// A stream whose reads report a timeout by that name.
#[derive(Debug)]
struct Socket(TcpStream);

impl Read for Socket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).map_err(name_timeout)
    }
}

/// A socket reports its timeout as "resource temporarily unavailable".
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
        let connection = Connection::open(listener.local_addr(), TIMEOUT, Limits::default()).unwrap();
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
