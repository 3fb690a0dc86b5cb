//! A client's connection that repeats nothing, and shows replies as text.

use std::io;
use std::net::SocketAddr;

use redoubt_harness::cluster::LIMIT;
use redoubt_net::values::{Limits, ValueReader};
use redoubt_wire::resp::value::{Value, encode_command};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

pub struct Line {
    pub stream: TcpStream,
    reader: ValueReader,
}

/// A reply as words. An aggregate is in brackets, and an error begins with `-`.
pub fn text(value: &Value) -> String {
    match value {
        Value::Null | Value::NullArray => "nil".into(),
        Value::Integer(number) => number.to_string(),
        Value::Error(text) => format!("-{}", String::from_utf8_lossy(text)),
        Value::Map(pairs) => {
            Vec::from_iter(pairs.iter().map(|(key, value)| format!("{}={}", text(key), text(value))))
                .join(" ")
        }
        _ if let Some(items) = value.as_slice() => {
            format!("[{}]", Vec::from_iter(items.iter().map(text)).join(" "))
        }
        _ => String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into(),
    }
}

impl Line {
    pub async fn open(addr: SocketAddr) -> Line {
        Line { stream: TcpStream::connect(addr).await.unwrap(), reader: ValueReader::new(Limits::default()) }
    }

    /// Sends commands that are separated by `; `, in one piece. Returns their number.
    pub async fn send(&mut self, commands: &str) -> usize {
        let mut bytes = Vec::new();
        commands
            .split("; ")
            .for_each(|command| encode_command(&mut bytes, &Vec::from_iter(command.split(' '))));
        self.stream.write_all(&bytes).await.unwrap();
        commands.split("; ").count()
    }

    pub async fn try_read(&mut self) -> io::Result<Value> {
        Ok(tokio::time::timeout(LIMIT, self.reader.read_async(&mut self.stream))
            .await
            .expect("a reply or the end comes")?)
    }

    pub async fn read(&mut self) -> String {
        text(&self.try_read().await.expect("the connection stays open"))
    }

    /// Sends commands, and returns their replies, separated by `; `.
    pub async fn ask(&mut self, commands: &str) -> String {
        let mut replies = Vec::new();
        for _ in 0..self.send(commands).await {
            replies.push(self.read().await);
        }
        replies.join("; ")
    }
}
