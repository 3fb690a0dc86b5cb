//! A connection to another server's port for clients, for threads that may block: keys and slots travel over it.
//!
//! Every wait for the other side ends after a timeout.

use std::io::{self, ErrorKind, Write};
use std::net::ToSocketAddrs;
use std::time::Duration;

use redoubt_net::blocking::Connection;
use redoubt_net::tls::Certificates;
use redoubt_net::values::{Limits, ReadError};
use redoubt_wire::resp::value::{Value, ValueLimits, encode_command};

/// The limits for a peer's replies, each of which is expected to be one line: a status or an error.
const LIMITS: Limits =
    Limits::of_parts(ValueLimits { max_blob_len: 0, max_line_len: 64 * 1024, max_elements: 0, max_depth: 0 });
/// The number of buffered bytes at which commands are sent.
const SEND_BYTES: usize = 32 * 1024;
/// The buffer capacity that is kept for the next commands.
const KEPT_BYTES: usize = 1024 * 1024;

/// A reply: a status, or the text of an error.
pub type Line = Result<String, String>;

/// A blocking connection to another server.
#[derive(Debug)]
pub struct Peer {
    connection: Connection,
    timeout: Duration,
    output: Vec<u8>,
}

impl Peer {
    /// Connects to the first address of `host` that answers.
    pub fn connect(host: &str, port: u16, timeout: Duration, tls: Option<&Certificates>) -> io::Result<Peer> {
        let connection = Connection::open((host, port).to_socket_addrs()?, timeout, LIMITS, tls)?;
        Ok(Peer { connection, timeout, output: Vec::new() })
    }

    /// Sets the timeout for the other side to accept or send anything.
    pub fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        if std::mem::replace(&mut self.timeout, timeout) != timeout {
            self.connection.set_timeouts(timeout, timeout)?;
        }
        Ok(())
    }

    /// Logs in with these arguments of AUTH, if there are any.
    pub fn log_in(&mut self, login: &[Vec<u8>]) -> io::Result<Line> {
        if login.is_empty() {
            return Ok(Ok(String::new()));
        }
        let words = login.iter().map(Vec::as_slice);
        self.call(&std::iter::once(&b"AUTH"[..]).chain(words).collect::<Vec<_>>())
    }

    /// Sends a command and waits for the next reply.
    pub fn call(&mut self, args: &[&[u8]]) -> io::Result<Line> {
        self.queue(args)?;
        self.flush()?;
        self.reply()
    }

    /// Sends a command, now or with [`Peer::flush`].
    pub fn queue(&mut self, args: &[&[u8]]) -> io::Result<()> {
        self.push(args);
        if self.output.len() < SEND_BYTES { Ok(()) } else { self.flush() }
    }

    /// Buffers a command for [`Peer::flush`].
    pub fn push(&mut self, args: &[&[u8]]) {
        encode_command(&mut self.output, args);
    }

    /// Sends the buffered commands. After a timeout another call continues where this one ended.
    pub fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.connection.write(&self.output) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(sent) => drop(self.output.drain(..sent)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.output.shrink_to(KEPT_BYTES);
        Ok(())
    }

    /// Waits for the next reply.
    pub fn reply(&mut self) -> io::Result<Line> {
        let text = |line: Vec<u8>| String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
        match self.connection.receive() {
            Ok(Value::Simple(status)) => Ok(Ok(text(status))),
            Ok(Value::Error(error)) => Ok(Err(text(error))),
            Ok(_) | Err(ReadError::Protocol(_) | ReadError::TooLong) => {
                Err(io::Error::new(ErrorKind::InvalidData, "the reply is neither a status nor an error"))
            }
            Err(error) => Err(error.into()),
        }
    }
}
