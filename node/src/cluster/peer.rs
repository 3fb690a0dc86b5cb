//! A connection to another server's port for clients, for threads that may block: keys and slots travel over it.
//!
//! Every wait for the other side ends after a timeout.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use redoubt_wire::resp::value::encode_command;

/// The longest reply that is accepted. All that are expected are a status or an error.
const LINE_BYTES: usize = 64 * 1024;
/// Commands are sent when so many bytes have gathered.
const SEND_BYTES: usize = 32 * 1024;
/// So much room is kept for the next commands.
const KEPT_BYTES: usize = 1024 * 1024;

/// A reply: a status, or the text of an error.
pub type Line = Result<String, String>;

/// The connection.
#[derive(Debug)]
pub struct Peer {
    socket: TcpStream,
    timeout: Duration,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Peer {
    /// Connects to the first address of `host` that answers.
    pub fn connect(host: &str, port: u16, timeout: Duration) -> io::Result<Peer> {
        let mut socket = Err(ErrorKind::AddrNotAvailable.into());
        for address in (host, port).to_socket_addrs()? {
            socket = socket.or_else(|_: io::Error| TcpStream::connect_timeout(&address, timeout));
        }
        let mut peer =
            Peer { socket: socket?, timeout: Duration::ZERO, input: Vec::new(), output: Vec::new() };
        peer.socket.set_nodelay(true)?;
        peer.set_timeout(timeout)?;
        Ok(peer)
    }

    /// Sets how long the other side may take or send nothing.
    pub fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        if std::mem::replace(&mut self.timeout, timeout) != timeout {
            self.socket.set_read_timeout(Some(timeout))?;
            self.socket.set_write_timeout(Some(timeout))?;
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

    /// Gathers a command for [`Peer::flush`].
    pub fn push(&mut self, args: &[&[u8]]) {
        encode_command(&mut self.output, args);
    }

    /// Sends what has gathered. After a timeout another call goes on where this one ended.
    pub fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(sent) => drop(self.output.drain(..sent)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(name_timeout(error)),
            }
        }
        self.output.shrink_to(KEPT_BYTES);
        Ok(())
    }

    /// Waits for the next reply.
    pub fn reply(&mut self) -> io::Result<Line> {
        let foreign = || io::Error::new(ErrorKind::InvalidData, "the reply is neither a status nor an error");
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.input) {
                let line: Vec<u8> = self.input.drain(..=end).collect();
                let text = String::from_utf8_lossy(line[1..].trim_ascii_end()).into_owned();
                return match line[0] {
                    b'+' => Ok(Ok(text)),
                    b'-' => Ok(Err(text)),
                    _ => Err(foreign()),
                };
            }
            if self.input.len() > LINE_BYTES {
                return Err(foreign());
            }
            let mut chunk = [0; 1024];
            match self.socket.read(&mut chunk) {
                Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")),
                Ok(n) => self.input.extend_from_slice(&chunk[..n]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(name_timeout(error)),
            }
        }
    }
}

/// A socket reports its timeout as "resource temporarily unavailable".
fn name_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}
