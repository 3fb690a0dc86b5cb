//! Reads RESP values from a stream, one after the other and within limits. Every client in the suite reads its replies with it.
//!
//! The reader holds the buffer and not the stream, so that a link can write while it waits for a reply.

use std::io::{self, ErrorKind, Read};

use redoubt_wire::resp::error::ProtocolError;
use redoubt_wire::resp::value::{Decoder, Value, ValueLimits};
use thiserror::Error;

/// The size of one read from the stream.
const READ_BYTES: usize = 16 << 10;
/// The size to which an empty buffer shrinks: `cluster check` keeps a connection to every node, and each has sent one
/// long reply.
const KEPT_BYTES: usize = 32 << 10;

/// The limits for what a peer may send.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The limits for the parts of a value.
    pub parts: ValueLimits,
    /// The maximum size of a value, in bytes; one that is still incomplete then is refused.
    pub value_bytes: usize,
}

impl Limits {
    /// Limits for the parts of a value, and none for their sum.
    pub const fn of_parts(parts: ValueLimits) -> Limits {
        Limits { parts, value_bytes: usize::MAX }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits::of_parts(ValueLimits::default())
    }
}

/// The reason why no value was read. After a timeout the read can be repeated; after any other error the connection is
/// useless.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The peer closed the connection.
    #[error("it closed the connection")]
    Closed,
    /// The value exceeds [`Limits::value_bytes`].
    #[error("its reply is too long")]
    TooLong,
    /// The bytes are not RESP, or exceed [`Limits::parts`].
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// The stream failed or timed out.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> io::Error {
        match error {
            ReadError::Io(error) => error,
            ReadError::Closed => io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed"),
            ReadError::TooLong | ReadError::Protocol(_) => io::Error::new(ErrorKind::InvalidData, error),
        }
    }
}

/// The bytes that one stream has delivered and that have not become values yet.
#[derive(Debug)]
pub struct ValueReader {
    decoder: Decoder,
    value_bytes: usize,
    buf: Vec<u8>,
    /// The number of bytes at the start of `buf` that have been handed out.
    used: usize,
}

impl ValueReader {
    /// A reader at the start of a stream.
    pub fn new(limits: Limits) -> ValueReader {
        ValueReader {
            decoder: Decoder::new(limits.parts),
            value_bytes: limits.value_bytes,
            buf: Vec::new(),
            used: 0,
        }
    }

    /// Blocks until the next value is complete.
    ///
    /// # Errors
    /// No value could be read: see [`ReadError`].
    pub fn read(&mut self, stream: &mut impl Read) -> Result<Value, ReadError> {
        loop {
            if let Some(value) = self.decode()? {
                return Ok(value);
            }
            if self.fill(stream)? == 0 {
                return Err(ReadError::Closed);
            }
        }
    }

    /// Waits until the next value is complete. Dropping the future loses nothing.
    ///
    /// # Errors
    /// No value could be read: see [`ReadError`].
    #[cfg(feature = "tokio")]
    pub async fn read_async(
        &mut self,
        stream: &mut (impl tokio::io::AsyncRead + Unpin),
    ) -> Result<Value, ReadError> {
        use tokio::io::AsyncReadExt;
        loop {
            if let Some(value) = self.decode()? {
                return Ok(value);
            }
            self.drop_used();
            self.buf.reserve(READ_BYTES);
            if stream.read_buf(&mut self.buf).await? == 0 {
                return Err(ReadError::Closed);
            }
        }
    }

    /// The bytes that have arrived after the last value.
    pub(crate) fn unread(&self) -> &[u8] {
        &self.buf[self.used..]
    }

    /// Hands out the first `len` bytes of [`ValueReader::unread`].
    pub(crate) fn consume(&mut self, len: usize) {
        self.used += len;
        if self.used == self.buf.len() {
            self.drop_used();
            self.buf.shrink_to(KEPT_BYTES);
        }
    }

    /// Appends one read to the buffer and returns its length, which is 0 at the end of the stream.
    pub(crate) fn fill(&mut self, stream: &mut impl Read) -> io::Result<usize> {
        self.drop_used();
        let mut chunk = [0; READ_BYTES];
        loop {
            match stream.read(&mut chunk) {
                // A read with a timeout is interrupted when the process is stopped and continued.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => return read.inspect(|len| self.buf.extend_from_slice(&chunk[..*len])),
            }
        }
    }

    fn decode(&mut self) -> Result<Option<Value>, ReadError> {
        match self.decoder.decode(&self.buf[self.used..])? {
            Some((value, len)) => {
                self.consume(len);
                Ok(Some(value))
            }
            None if self.unread().len() > self.value_bytes => Err(ReadError::TooLong),
            None => Ok(None),
        }
    }

    fn drop_used(&mut self) {
        self.buf.drain(..std::mem::take(&mut self.used));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_wherever_the_stream_is_split() {
        let bytes = b"+OK\r\n*2\r\n:1\r\n$2\r\nab\r\n";
        for at in 0..=bytes.len() {
            let (mut stream, mut reader) =
                (bytes[..at].chain(&bytes[at..]), ValueReader::new(Limits::default()));
            assert_eq!(reader.read(&mut stream).unwrap(), Value::Simple(b"OK".into()));
            let array = Value::Array(vec![Value::Integer(1), Value::Bulk(b"ab".into())]);
            assert_eq!(reader.read(&mut stream).unwrap(), array);
            assert!(matches!(reader.read(&mut stream), Err(ReadError::Closed)));
        }
    }

    #[test]
    fn the_limit_holds_for_each_value_and_not_for_their_sum() {
        let mut reader = ValueReader::new(Limits { value_bytes: 8, ..Limits::default() });
        let mut stream = &b":1\r\n:2\r\n:3\r\n*9\r\n:1\r\n:2\r\n"[..];
        (1..=3).for_each(|n| assert_eq!(reader.read(&mut stream).unwrap(), Value::Integer(n)));
        assert!(matches!(reader.read(&mut stream), Err(ReadError::TooLong)));
    }

    #[test]
    fn the_buffer_shrinks_after_a_long_value() {
        let bytes = format!("$1000000\r\n{}\r\n", "x".repeat(1_000_000));
        let mut reader = ValueReader::new(Limits::default());
        reader.read(&mut bytes.as_bytes()).unwrap();
        assert!(reader.buf.capacity() <= KEPT_BYTES);
    }

    #[cfg(feature = "tokio")]
    #[tokio::test]
    async fn a_dropped_read_loses_nothing() {
        use tokio::io::AsyncWriteExt;
        let (mut theirs, mut ours) = tokio::io::duplex(64);
        let mut reader = ValueReader::new(Limits::default());
        theirs.write_all(b"$4\r\nab").await.unwrap();
        tokio::select! {
            biased;
            early = reader.read_async(&mut ours) => panic!("{early:?}"),
            () = std::future::ready(()) => {}
        }
        theirs.write_all(b"cd\r\n").await.unwrap();
        assert_eq!(reader.read_async(&mut ours).await.unwrap(), Value::Bulk(b"abcd".into()));
    }
}
