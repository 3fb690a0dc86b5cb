//! Subscribers, and workers of a job queue: the clients that receive what the measured clients send.
//!
//! They have a thread of their own, and count bytes instead of parsing them, since every message has the same length.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::{Batch, ReplyScanner, Request, at, count_replies, open};
use redoubt_net::blocking::Stream;

use super::rows::{CHANNEL, QUEUE};

/// The time that the server has for its last messages, once all requests are answered.
const LAST_MESSAGES: Duration = Duration::from_secs(10);
/// The interval at which idle clients check whether the run has ended, in ms.
const CHECK_MS: u8 = 2;

/// The open connections of subscribers or workers.
pub(super) struct Audience {
    addr: SocketAddr,
    /// Each connection, with the bytes that it has received.
    members: Vec<(Stream, u64)>,
    /// The length of one message or job, as the server sends it.
    message_bytes: u64,
    /// The request with which a worker asks for a job. Subscribers have none, and each gets every message.
    next_job: Option<Batch>,
}

impl Audience {
    /// Subscribes `count` clients, for messages of `value_size` bytes.
    pub(super) fn subscribers(addr: SocketAddr, count: usize, value_size: usize) -> Result<Audience> {
        let subscribe = encoded(&format!("SUBSCRIBE {CHANNEL}"), 0);
        let mut members = connect(addr, count, &subscribe)?;
        for (stream, _) in &mut members {
            let (mut scanner, mut chunk, mut replies) = (ReplyScanner::default(), [0; 256], 0);
            while replies == 0 {
                let length = stream.read(&mut chunk).map_err(at(addr))?;
                replies = count_replies(&mut scanner, &chunk[..length], addr)?;
            }
        }
        let message_bytes = encoded(&format!("message {CHANNEL} $"), value_size).bytes().len() as u64;
        Ok(Audience { addr, members, message_bytes, next_job: None })
    }

    /// Lets `count` clients wait for jobs of `value_size` bytes.
    pub(super) fn workers(addr: SocketAddr, count: usize, value_size: usize) -> Result<Audience> {
        let next_job = encoded(&format!("BRPOP {QUEUE} 0"), 0);
        let message_bytes = encoded(&format!("{QUEUE} $"), value_size).bytes().len() as u64;
        Ok(Audience {
            addr,
            members: connect(addr, count, &next_job)?,
            message_bytes,
            next_job: Some(next_job),
        })
    }

    /// Receives until `sent` gives the number of requests of the run, and all of their messages have arrived.
    pub(super) fn listen(&mut self, sent: impl Fn() -> Option<u64>) -> Result<()> {
        let addr = self.addr;
        let epoll =
            Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).map_err(LabError::errno("cannot use epoll"))?;
        for (index, (stream, _)) in self.members.iter().enumerate() {
            stream.tcp().set_nonblocking(true).map_err(at(addr))?;
            epoll
                .add(stream.tcp(), EpollEvent::new(EpollFlags::EPOLLIN, index as u64))
                .map_err(LabError::errno("cannot watch a socket"))?;
        }
        let copies = if self.next_job.is_some() { 1 } else { self.members.len() as u64 };
        let (mut events, mut chunk) = (vec![EpollEvent::empty(); self.members.len()], vec![0; 256 * 1024]);
        let (mut received, mut ended) = (0, None);
        loop {
            if let Some(expected) = sent().map(|requests| requests * copies) {
                let messages = received / self.message_bytes;
                if messages >= expected {
                    return Ok(());
                }
                if ended.get_or_insert_with(Instant::now).elapsed() > LAST_MESSAGES {
                    return Err(LabError::Other(format!(
                        "{addr} delivered {messages} of {expected} messages"
                    )));
                }
            }
            let ready =
                epoll.wait(&mut events, CHECK_MS).map_err(LabError::errno("cannot wait for messages"))?;
            for event in &events[..ready] {
                received += self.receive(event.data() as usize, &mut chunk)?;
            }
        }
    }

    /// Reads what has arrived for one member, and returns its length. A worker then asks for its next job.
    fn receive(&mut self, member: usize, chunk: &mut [u8]) -> Result<u64> {
        let (stream, received) = &mut self.members[member];
        let before = *received;
        let mut length = chunk.len();
        while length == chunk.len() {
            length = match stream.read(chunk) {
                Ok(0) => return Err(LabError::Other(format!("{} closed a receiver of messages", self.addr))),
                Ok(length) => length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                Err(error) => return Err(at(self.addr)(error)),
            };
            *received += length as u64;
        }
        if let Some(next_job) = &self.next_job
            && *received / self.message_bytes > before / self.message_bytes
        {
            stream.write_all(next_job.bytes()).map_err(at(self.addr))?;
        }
        Ok(*received - before)
    }
}

/// An array of bulk strings, which is the form of requests, messages and jobs alike.
fn encoded(line: &str, value_size: usize) -> Batch {
    Batch::new(Request { line, value_size }, 1)
}

fn connect(addr: SocketAddr, count: usize, first: &Batch) -> Result<Vec<(Stream, u64)>> {
    let member = |_| {
        let mut stream = open(addr)?;
        stream.write_all(first.bytes()).map_err(at(addr))?;
        Ok((stream, 0))
    };
    (0..count).map(member).collect()
}
