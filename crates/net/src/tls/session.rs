//! The encryption of one connection, over any socket that blocks or does not.
//!
//! A write reports bytes as written only when they are in the socket, encrypted. So nobody needs to flush, and a master that has
//! written to a replica has really sent the bytes, as with a plain socket. In return, **a write that would block has to be repeated
//! with the same bytes first**, which every buffered writer does anyway.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::BorrowedFd;

use nix::libc::{MSG_DONTWAIT, MSG_NOSIGNAL};
use socket2::SockRef;

use super::certificate::{self, Certificate};
use super::failure;

/// The bounds on one read from the socket. rustls by itself would read 4 KB at a time.
const READ_BYTES: std::ops::RangeInclusive<usize> = 4096..=64 * 1024;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; *READ_BYTES.end()]);
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(super) connection: rustls::Connection,
    /// Encrypted bytes from the socket for whose plaintext the last read had no room.
    undecrypted: Vec<u8>,
    /// A read may yield something although the socket is empty.
    may_hold_input: bool,
    /// The peer has announced the end of its input.
    has_ended: bool,
    /// The error of a record that could not be decrypted. It is reported after the plaintext that came before it: Redis
    /// closes the connection of a snapshot with such a record.
    failure: Option<rustls::Error>,
    /// The number of bytes that are encrypted, and not yet reported as written.
    unreported: usize,
}

impl Session {
    pub(super) fn new(connection: rustls::Connection) -> Session {
        Session {
            connection,
            undecrypted: Vec::new(),
            may_hold_input: true,
            has_ended: false,
            failure: None,
            unreported: 0,
        }
    }

    /// Carries the handshake as far as the socket allows. After [`ErrorKind::WouldBlock`] it can be called again.
    pub fn handshake(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        loop {
            self.flush(socket)?;
            if !self.connection.is_handshaking() {
                return Ok(());
            }
            match self.connection.read_tls(socket) {
                Ok(0) => return Err(failure::hung_up()),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return Err(failure::hung_up()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => {}
            }
            if let Err(error) = self.connection.process_new_packets() {
                // Send the TLS alert, which tells the peer the cause, unless the peer does not speak TLS: it would show
                // the alert to its user as a reply.
                if !matches!(error, rustls::Error::InvalidMessage(_)) {
                    let _ = self.flush(socket);
                }
                return Err(failure::explain(error));
            }
        }
    }

    /// Reads as [`Read::read`] does. A connection may end without TLS's announcement: RESP shows by itself when it is cut short.
    pub fn read(&mut self, socket: &mut impl Read, into: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        if self.may_hold_input && !into.is_empty() {
            let left = std::mem::take(&mut self.undecrypted);
            filled = self.decrypt(&left, into)?;
        }
        while filled == 0 && !self.has_ended && !into.is_empty() {
            if let Some(error) = &self.failure {
                return Err(failure::explain(error.clone()));
            }
            filled = SCRATCH.with_borrow_mut(|scratch| {
                let room = into.len().clamp(*READ_BYTES.start(), *READ_BYTES.end());
                let count = socket.read(&mut scratch[..room])?;
                self.has_ended = count == 0;
                self.decrypt(&scratch[..count], into)
            })?;
        }
        Ok(filled)
    }

    /// Fills `into` with the plaintext that waits in rustls, and then with that of `records`.
    fn decrypt(&mut self, mut records: &[u8], into: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        loop {
            match self.connection.reader().read(&mut into[filled..]) {
                Ok(0) => self.has_ended = true,
                Ok(count) => {
                    filled += count;
                    // Read again: the peer's `close_notify` may follow the plaintext.
                    if filled < into.len() {
                        continue;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            self.may_hold_input = filled == into.len() || self.has_ended || self.failure.is_some();
            if self.may_hold_input || records.is_empty() {
                self.undecrypted = records.to_vec();
                return Ok(filled);
            }
            self.connection.read_tls(&mut records)?;
            self.failure = self.connection.process_new_packets().err();
        }
    }

    /// Writes as [`Write::write_vectored`] does. A write that would block has to be repeated with the same bytes first.
    pub fn write(&mut self, socket: &mut impl Write, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.unreported == 0 {
            self.unreported = self.connection.writer().write_vectored(pieces)?;
        }
        self.flush(socket)?;
        let count = self.unreported.min(pieces.iter().map(|piece| piece.len()).sum());
        self.unreported -= count;
        Ok(count)
    }

    fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.connection.wants_write() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Announces the end of the connection, if the socket takes that at once. OpenSSL reports an end without it as an error.
    pub fn close(&mut self, socket: BorrowedFd<'_>) {
        self.connection.send_close_notify();
        let _ = self.flush(&mut AtOnce(socket));
    }

    /// The certificate that the peer has shown, which has been verified.
    pub fn peer_certificate(&self) -> Option<Certificate> {
        let der = self.connection.peer_certificates()?.first()?;
        certificate::parse(der).map(|parsed| Certificate::of(&parsed))
    }

    /// Checks the dates of the peer's certificate in a resumed session, whose tickets may be renewed for ever.
    #[cfg(feature = "tokio")]
    pub fn check_resumed(&self) -> io::Result<()> {
        let is_resumed = self.connection.handshake_kind() == Some(rustls::HandshakeKind::Resumed);
        let shown = is_resumed.then(|| self.peer_certificate()).flatten();
        match shown.and_then(|certificate| certificate.invalid_at(certificate::now())) {
            Some(flaw) => Err(io::Error::new(ErrorKind::InvalidData, format!("its certificate {flaw}"))),
            None => Ok(()),
        }
    }

    /// Whether the peer has ended the connection with an alert.
    #[cfg(feature = "tokio")]
    pub fn was_refused(&self) -> bool {
        matches!(self.failure, Some(rustls::Error::AlertReceived(_)))
    }

    /// Whether the peer's whole greeting has come, and was accepted.
    pub fn has_answered(&self) -> bool {
        self.connection.negotiated_cipher_suite().is_some()
    }

    /// Whether a read may yield something although the socket is empty.
    #[cfg(feature = "tokio")]
    pub fn may_hold_input(&self) -> bool {
        self.may_hold_input
    }

    /// Whether the handshake waits for room in the socket, and not for the peer's bytes.
    #[cfg(feature = "tokio")]
    pub fn wants_write(&self) -> bool {
        self.connection.wants_write()
    }
}

/// A socket that is written to without waiting, from any thread.
pub(crate) struct AtOnce<'a>(pub BorrowedFd<'a>);

impl Write for AtOnce<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        SockRef::from(&self.0).send_with_flags(bytes, MSG_DONTWAIT | MSG_NOSIGNAL)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        SockRef::from(&self.0).send_vectored_with_flags(pieces, MSG_DONTWAIT | MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
