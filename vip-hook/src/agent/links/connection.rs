//! One connection that speaks RESP: commands out, values in.

use std::io;

use redoubt_net::stream::Stream;
use redoubt_net::values::{Limits, ValueReader};
use redoubt_wire::resp::value::{Value, ValueLimits, encode_command};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::CONNECT_LIMIT;
use crate::config::{Endpoint, Login};
use crate::core::types::QUESTION_LIMIT;

/// The size limits for replies. ROLE of a master with many replicas and SENTINEL MASTER are the longest, of a few KiB.
pub(super) const LIMITS: Limits = Limits {
    parts: ValueLimits { max_blob_len: 64 << 10, max_line_len: 16 << 10, max_elements: 4096, max_depth: 6 },
    value_bytes: 256 << 10,
};

/// The reason why a connection could not be opened.
#[derive(Debug)]
pub(super) enum OpenError {
    /// The connection was refused: nothing listens on the port.
    Refused,
    /// Any other failure, described by the text.
    Other(String),
}

/// An authenticated connection to a node or a Sentinel.
#[derive(Debug)]
pub(super) struct Connection {
    stream: Stream,
    replies: ValueReader,
}

impl Connection {
    /// Connects and, where a login is needed, logs in.
    pub(super) async fn open(to: &Endpoint, login: &Login) -> Result<Connection, OpenError> {
        let addresses = tokio::net::lookup_host((to.host.as_str(), to.port)).await;
        let addresses: Vec<_> =
            addresses.map_err(|e| OpenError::Other(format!("no address for {}: {e}", to.host)))?.collect();
        // Double the timeout for TLS: its handshake takes as many round trips again.
        let limit = if login.tls.is_some() { 2 * CONNECT_LIMIT } else { CONNECT_LIMIT };
        let stream =
            match timeout(limit, redoubt_net::dial::to_any(addresses, None, login.certificates())).await {
                Ok(Ok(stream)) => stream,
                Ok(Err(e)) if e.kind() == io::ErrorKind::ConnectionRefused => return Err(OpenError::Refused),
                Ok(Err(e)) => return Err(OpenError::Other(format!("cannot connect: {e}"))),
                Err(_) => {
                    return Err(OpenError::Other(format!("no connection within {} ms", limit.as_millis())));
                }
            };
        let mut connection = Connection { stream, replies: ValueReader::new(LIMITS) };
        if let Some(auth) = login.command() {
            match timeout(CONNECT_LIMIT, connection.log_in(&auth)).await {
                Ok(result) => result.map_err(OpenError::Other)?,
                Err(_) => return Err(OpenError::Other("no answer to AUTH".into())),
            }
        }
        Ok(connection)
    }

    async fn log_in(&mut self, auth: &[&str]) -> Result<(), String> {
        self.send(&[auth]).await?;
        let reply = self.next().await?;
        reply.error_text().map_or(Ok(()), |text| Err(format!("AUTH: {}", String::from_utf8_lossy(text))))
    }

    /// Sends commands in one write. They are short, so if the socket does not take them, the peer has not read for
    /// long.
    pub(super) async fn send(&mut self, commands: &[&[&str]]) -> Result<(), String> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| encode_command(&mut bytes, command));
        match timeout(QUESTION_LIMIT, self.stream.write_all(&bytes)).await {
            Ok(result) => result.map_err(|e| e.to_string()),
            Err(_) => Err("it takes no more requests".into()),
        }
    }

    /// Waits for the next RESP value. Cancel-safe: the future may be dropped without losing anything.
    pub(super) async fn next(&mut self) -> Result<Value, String> {
        self.replies.read_async(&mut self.stream).await.map_err(|e| e.to_string())
    }
}
