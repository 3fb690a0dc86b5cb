//! A client that is cheaper than any server: one thread, non-blocking sockets, requests
//! patched in place.
//!
//! What is measured is the server, so the client must never be what limits it. A batch
//! of requests is encoded once per connection; before each sending only the digits of
//! its random keys are written anew. Replies are not parsed into values but counted, by
//! a scanner that takes any split of the stream.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_net::blocking::Stream;

use crate::client;
use crate::error::{LabError, Result};

/// The number of digits in a key's number, as in redis-benchmark.
const DIGITS: usize = 12;
/// A server that is silent for this long is considered hung.
const SILENCE_LIMIT_MS: u16 = 10_000;
const READ_SIZE: usize = 64 * 1024;

/// The template of a workload's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    /// The arguments, separated by spaces; `|` separates requests that are sent together. `$` is the value, and `$900`
    /// one of 900 bytes. At the end of an argument, `#` is a twelve-digit number, `%` is such a number scrambled, so
    /// that ascending numbers come in no order, and `?` is a number's last digit.
    pub line: &'a str,
    /// The value's size in bytes.
    pub value_size: usize,
}

/// The requests to send, and how to send them.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    /// The template of the request to send.
    pub request: Request<'static>,
    /// The number of distinct keys, which are numbered from 0.
    pub keyspace: u64,
    /// The number of connections.
    pub connections: usize,
    /// The pipeline depth: the copies of the template in one write. The next batch is sent when all of them are answered.
    pub pipeline: usize,
    /// The maximum number of requests. A batch that would exceed it is not sent.
    pub most: u64,
}

/// The client's measurements of one run.
#[derive(Debug, Clone)]
pub struct Observed {
    /// Requests answered.
    pub requests: u64,
    /// The duration of the run.
    pub elapsed: Duration,
    /// The time of each batch from its sending to its last reply, in nanoseconds, ascending.
    pub batch_ns: Vec<u64>,
}

impl Observed {
    /// Requests answered per second.
    pub fn per_second(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64()
    }

    /// The time in microseconds that `share` (0 to 1) of the batches did not exceed.
    pub fn percentile_us(&self, share: f64) -> f64 {
        crate::statistics::percentile(&self.batch_ns, 100.0 * share).map_or(0.0, |ns| ns as f64 / 1_000.0)
    }
}

/// Sends the request once for each number of the keyspace, in order.
pub fn fill(addr: SocketAddr, request: Request<'_>, keyspace: u64) -> Result<()> {
    const BATCH: u64 = 200;
    let mut sender = Sender::connect(addr)?;
    let mut next = 0;
    let mut batch = Batch::new(request, 0);
    while next < keyspace {
        let count = BATCH.min(keyspace - next);
        if batch.requests() as u64 != count {
            batch = Batch::new(request, count as usize);
        }
        let each = batch.digits.len() / batch.requests();
        let mut numbers = (next..next + count).flat_map(|number| std::iter::repeat_n(number, each));
        batch.set_keys(|| numbers.next().unwrap_or_default());
        next += count;
        sender.send(&batch.bytes, count)?;
    }
    Ok(())
}

/// A connection that sends one batch at a time.
pub(crate) struct Sender {
    addr: SocketAddr,
    stream: Stream,
    chunk: Vec<u8>,
}

impl Sender {
    pub fn connect(addr: SocketAddr) -> Result<Sender> {
        Ok(Sender { addr, stream: open(addr)?, chunk: vec![0; READ_SIZE] })
    }

    /// Sends `count` encoded requests, and waits for their replies.
    pub fn send(&mut self, requests: &[u8], count: u64) -> Result<()> {
        self.stream.write_all(requests).map_err(at(self.addr))?;
        let (mut scanner, mut answered) = (ReplyScanner::default(), 0);
        while answered < count {
            let length = self.stream.read(&mut self.chunk).map_err(at(self.addr))?;
            answered += count_replies(&mut scanner, &self.chunk[..length], self.addr)?;
        }
        Ok(())
    }
}

pub fn open(addr: SocketAddr) -> Result<Stream> {
    client::open(addr, Duration::from_millis(SILENCE_LIMIT_MS.into()))
        .map_err(LabError::io(format!("cannot connect to {addr}")))
}

pub fn at(addr: SocketAddr) -> impl FnOnce(std::io::Error) -> LabError {
    LabError::io(format!("lost the connection to {addr}"))
}

/// Counts the replies that `bytes` completes.
pub fn count_replies(scanner: &mut ReplyScanner, bytes: &[u8], addr: SocketAddr) -> Result<u64> {
    if bytes.is_empty() {
        return Err(LabError::Other(format!("{addr} closed the connection")));
    }
    scanner.scan(bytes).map_err(|what| LabError::Other(format!("{addr} answered {what}")))
}

/// The open connections of a workload.
pub struct Generator {
    workload: Workload,
    addr: SocketAddr,
    epoll: Epoll,
    connections: Vec<Connection>,
    random: SmallRng,
    is_skewed: bool,
    chunk: Vec<u8>,
    events: Vec<EpollEvent>,
    batch_ns: Vec<u64>,
    busy: usize,
}

struct Connection {
    stream: Stream,
    batch: Batch,
    /// A batch that takes turns with `batch`.
    other: Option<Batch>,
    scanner: ReplyScanner,
    sent_at: Instant,
    awaited: u64,
}

impl Connection {
    fn take_turns(&mut self) {
        if let Some(other) = &mut self.other {
            std::mem::swap(&mut self.batch, other);
        }
    }
}

impl Generator {
    /// Opens the connections. TLS handshakes take the server's time, so measure only [`Generator::run`].
    pub fn connect(addr: SocketAddr, workload: Workload, seed: u64) -> Result<Generator> {
        let epoll =
            Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).map_err(LabError::errno("cannot use epoll"))?;
        let mut connections = Vec::new();
        for index in 0..workload.connections {
            let stream = open(addr)?;
            stream.tcp().set_nonblocking(true).map_err(at(addr))?;
            epoll
                .add(stream.tcp(), EpollEvent::new(EpollFlags::EPOLLIN, index as u64))
                .map_err(LabError::errno("cannot watch a socket"))?;
            let batch = Batch::new(workload.request, workload.pipeline);
            let scanner = ReplyScanner::default();
            connections.push(Connection {
                stream,
                batch,
                other: None,
                scanner,
                sent_at: Instant::now(),
                awaited: 0,
            });
        }
        Ok(Generator {
            addr,
            epoll,
            workload,
            random: SmallRng::seed_from_u64(seed),
            is_skewed: false,
            chunk: vec![0; READ_SIZE],
            events: vec![EpollEvent::empty(); workload.connections],
            batch_ns: Vec::with_capacity(1 << 20),
            connections,
            busy: 0,
        })
    }

    /// Draws numbers by Zipf's law instead of evenly: each doubling of a key's number halves its share of the requests.
    pub fn skew(&mut self) {
        self.is_skewed = true;
    }

    /// Ends each batch of the workload with the request `line`, which is awaited but not counted. To be called before
    /// [`Generator::alternate_with`].
    pub fn end_batches_with(&mut self, line: &str) {
        let last = Batch::new(Request { line, value_size: 0 }, 1);
        for Connection { batch, .. } in &mut self.connections {
            batch.bytes.extend_from_slice(&last.bytes);
            batch.uncounted += last.requests;
        }
    }

    /// Lets each connection send a batch of `request` after each of its own. Half of the connections begin with it.
    pub fn alternate_with(&mut self, request: Request<'_>) {
        for (index, connection) in self.connections.iter_mut().enumerate() {
            connection.other = Some(Batch::new(request, self.workload.pipeline));
            if index % 2 == 1 {
                connection.take_turns();
            }
        }
    }

    /// Keeps the server busy for `duration`.
    pub fn run(&mut self, duration: Duration) -> Result<Observed> {
        let (Workload { connections, most, .. }, start) = (self.workload, Instant::now());
        let pipeline = self.connections.first().map_or(1, |connection| connection.batch.requests());
        let end = start + duration;
        for index in 0..connections {
            self.send(index)?;
        }
        let mut batches = connections as u64..most / pipeline as u64;
        while self.serve_ready(|| Instant::now() < end && batches.next().is_some())? {}
        let (elapsed, mut batch_ns) = (start.elapsed(), std::mem::take(&mut self.batch_ns));
        batch_ns.sort_unstable();
        Ok(Observed { requests: (batch_ns.len() * pipeline) as u64, elapsed, batch_ns })
    }

    fn send(&mut self, index: usize) -> Result<()> {
        let connection = &mut self.connections[index];
        let keyspace = self.workload.keyspace;
        connection.take_turns();
        connection.batch.set_keys(|| match self.is_skewed {
            true => (keyspace as f64).powf(self.random.random()) as u64 - 1,
            false => self.random.random_range(0..keyspace),
        });
        connection.awaited = (connection.batch.requests + connection.batch.uncounted) as u64;
        connection.sent_at = Instant::now();
        self.busy += 1;
        // A batch is far smaller than a socket's buffer, which is empty when a batch goes out; a short
        // write would mean that this is no longer so.
        match connection.stream.write_all(&connection.batch.bytes) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Err(LabError::Other("a batch exceeds the socket's buffer: use a shorter pipeline".into()))
            }
            Err(error) => Err(at(self.addr)(error)),
        }
    }

    /// Handles the replies that have arrived. Returns `false` once no reply is outstanding.
    fn serve_ready(&mut self, mut go_on: impl FnMut() -> bool) -> Result<bool> {
        let ready = self
            .epoll
            .wait(&mut self.events, EpollTimeout::from(SILENCE_LIMIT_MS))
            .map_err(LabError::errno("cannot wait for replies"))?;
        if ready == 0 {
            return Err(LabError::Other(format!("{} has not answered for {SILENCE_LIMIT_MS} ms", self.addr)));
        }
        for event in 0..ready {
            let index = self.events[event].data() as usize;
            let connection = &mut self.connections[index];
            let mut replies = 0;
            // With TLS, a read that fills the buffer may leave input behind that epoll does not report.
            let mut length = READ_SIZE;
            while length == READ_SIZE {
                length = match connection.stream.read(&mut self.chunk) {
                    Ok(length) => length,
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(at(self.addr)(error)),
                };
                replies += count_replies(&mut connection.scanner, &self.chunk[..length], self.addr)?;
            }
            connection.awaited = connection.awaited.saturating_sub(replies);
            if replies > 0 && connection.awaited == 0 {
                self.batch_ns.push(connection.sent_at.elapsed().as_nanos() as u64);
                self.busy -= 1;
                if go_on() {
                    self.send(index)?;
                }
            }
        }
        Ok(self.busy > 0)
    }
}

/// Encoded requests whose keys' digits can be overwritten.
#[derive(Debug)]
pub struct Batch {
    bytes: Vec<u8>,
    /// The position of each number's digits, and whether that number is scrambled.
    digits: Vec<(Range<usize>, bool)>,
    requests: usize,
    /// The number of further requests at the end, which are no part of the workload.
    uncounted: usize,
}

impl Batch {
    /// Encodes a batch of `count` copies of the template.
    pub fn new(request: Request<'_>, count: usize) -> Batch {
        let mut batch = Batch { bytes: Vec::new(), digits: Vec::new(), requests: 0, uncounted: 0 };
        for line in (0..count).flat_map(|_| request.line.split(" | ")) {
            batch.requests += 1;
            batch.bytes.extend_from_slice(format!("*{}\r\n", line.split(' ').count()).as_bytes());
            for word in line.split(' ') {
                if let Some(prefix) = word.strip_suffix(['#', '%', '?']) {
                    let digits = if word.ends_with('?') { 1 } else { DIGITS };
                    batch.argument(format!("{prefix}{:0digits$}", 0).as_bytes());
                    let end = batch.bytes.len() - 2;
                    batch.digits.push((end - digits..end, word.ends_with('%')));
                } else if let Some(size) = word.strip_prefix('$') {
                    batch.argument(&vec![b'x'; size.parse().unwrap_or(request.value_size)]);
                } else {
                    batch.argument(word.as_bytes());
                }
            }
        }
        batch
    }

    fn argument(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(format!("${}\r\n", bytes.len()).as_bytes());
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }

    /// The requests, encoded.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of requests in the batch.
    pub fn requests(&self) -> usize {
        self.requests
    }

    /// Fills each number placeholder with the next number.
    pub fn set_keys(&mut self, mut next: impl FnMut() -> u64) {
        for (digits, scrambled) in &self.digits {
            let mut number = if *scrambled { SmallRng::seed_from_u64(next()).random() } else { next() };
            for digit in self.bytes[digits.clone()].iter_mut().rev() {
                *digit = b'0' + (number % 10) as u8;
                number /= 10;
            }
        }
    }
}

/// Counts complete replies of the kinds that the workloads get: simple strings, integers, bulk
/// strings, arrays of them; an error is reported with its text.
#[derive(Debug, Default)]
pub struct ReplyScanner {
    /// Bytes of a bulk string, with its line end, that are still to come.
    skip: usize,
    /// The beginning of a line whose end has not arrived.
    line: Vec<u8>,
    /// Elements of an array that are still to come.
    elements: usize,
}

impl ReplyScanner {
    fn scan(&mut self, mut bytes: &[u8]) -> std::result::Result<u64, String> {
        let mut replies = 0;
        loop {
            if self.skip > 0 {
                let step = self.skip.min(bytes.len());
                self.skip -= step;
                bytes = &bytes[step..];
                if self.skip > 0 {
                    return Ok(replies);
                }
                replies += self.end_value();
            }
            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
                self.line.extend_from_slice(bytes);
                return Ok(replies);
            };
            let (head, rest) = bytes.split_at(end + 1);
            bytes = rest;
            let complete = if self.line.is_empty() {
                self.header(head)
            } else {
                self.line.extend_from_slice(head);
                let line = std::mem::take(&mut self.line);
                self.header(&line)
            }?;
            if complete {
                replies += self.end_value();
            }
        }
    }

    /// Records the end of a value. Returns 1 if it completes a reply.
    fn end_value(&mut self) -> u64 {
        self.elements = self.elements.saturating_sub(1);
        u64::from(self.elements == 0)
    }

    /// Whether this line is a whole value; otherwise it announces a bulk string or an array.
    fn header(&mut self, line: &[u8]) -> std::result::Result<bool, String> {
        let text = || String::from_utf8_lossy(line).trim_end().to_string();
        match line {
            [b'+' | b':' | b'_', ..] => Ok(true),
            [b'$' | b'*', b'-', ..] | [b'*', b'0', ..] => Ok(true),
            [kind @ (b'$' | b'*'), digits @ .., b'\r', b'\n']
                if digits.len() < 10 && digits.iter().all(u8::is_ascii_digit) =>
            {
                let length = digits.iter().fold(0, |length, digit| length * 10 + usize::from(digit - b'0'));
                match kind {
                    b'$' => self.skip = length + 2,
                    _ => self.elements = self.elements.saturating_sub(1) + length,
                }
                Ok(false)
            }
            _ => Err(text()),
        }
    }
}

/// Runs blocking work on its own thread, so that Ctrl-C still works.
pub async fn aside<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || done.send(work()));
    result.await.unwrap_or_else(|_| Err(LabError::Other("the load generator panicked".into())))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn requests_are_encoded_with_their_keys() {
        let mut batch = Batch::new(Request { line: "SET key:# $", value_size: 3 }, 2);
        let mut numbers = [7, 123_456_789_012].into_iter();
        batch.set_keys(|| numbers.next().unwrap());
        let expected = "*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000007\r\n$3\r\nxxx\r\n\
                        *3\r\n$3\r\nSET\r\n$16\r\nkey:123456789012\r\n$3\r\nxxx\r\n";
        assert_eq!(String::from_utf8(batch.bytes).unwrap(), expected);
    }

    #[test]
    fn a_template_may_hold_several_requests_with_values_of_their_own_sizes() {
        let mut batch = Batch::new(Request { line: "HSET h f? $2 | GET k", value_size: 9 }, 1);
        batch.set_keys(|| 57);
        let text = String::from_utf8(batch.bytes).unwrap().replace("\r\n", " ");
        assert_eq!((text.as_str(), batch.requests), ("*4 $4 HSET $1 h $2 f7 $2 xx *2 $3 GET $1 k ", 2));
    }

    #[test]
    fn an_error_reply_is_quoted() {
        let error = ReplyScanner::default().scan(b"+OK\r\n-ERR no\r\n").unwrap_err();
        assert_eq!(error, "-ERR no");
    }

    proptest! {
        #[test]
        fn replies_are_counted_at_any_split(cuts in proptest::collection::vec(0usize..64, 0..6)) {
            let stream = b"+OK\r\n$5\r\na\r\nbc\r\n:12\r\n$-1\r\n$0\r\n\r\n+PONG\r\n*0\r\n*2\r\n*1\r\n$1\r\na\r\n:1\r\n";
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(stream.len())).collect();
            cuts.extend([0, stream.len()]);
            cuts.sort_unstable();
            let mut scanner = ReplyScanner::default();
            let mut total = 0;
            for pair in cuts.windows(2) {
                total += scanner.scan(&stream[pair[0]..pair[1]]).unwrap();
            }
            prop_assert_eq!(total, 8);
        }
    }
}
