//! The writer of one replica's socket, which several threads share.
//!
//! Three sources follow one another: lines of the protocol, a payload, the stream. The thread that adds something
//! writes it at once, as far as the socket takes it without waiting: a connection that is about to acknowledge a write
//! has then put it into every replica's socket first, on whichever thread it and the replica live. So a SIGKILL between
//! the two loses no acknowledged write, unless a replica's socket was full. Only then does the task that owns the
//! socket take over, since it alone can wait for room. It also takes over from a thread that has written
//! `TURN_BYTES`, so that neither a client nor the waiters for the engine's lock wait for a replica to catch up. A
//! queue between threads, or a wake-up of the replica's task with a pause in the hope that it runs in time, would give
//! no such order.
//!
//! Several batches in one round of a worker's loop share one write: each first lets the other ready connections
//! execute, and the first to continue afterwards writes for all.
//!
//! A spare of an in-sync set is the exception, since no reply waits for it. Under sustained load, its own task sends it
//! what has gathered every ten milliseconds. That saves both nodes most of their wake-ups, and the spare most of its syncs.
//! A burst of a few writes reaches it at once, since their client may read from it next, and so does the request of a WAIT.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use redoubt_net::stream::Sender;
use redoubt_replication::backlog::{Reader, Slice};
use tokio::io::AsyncWrite;
use tokio::time::{Sleep, sleep};

/// The maximum number of stream bytes in one write.
const SLICE_BYTES: usize = 256 * 1024;
/// The maximum bytes written in one go; then the replica's own task continues, in steps of the same size.
const TURN_BYTES: u64 = 1 << 20;
/// The number of queued bytes from which a payload's chunks wait for room.
const QUEUE_BYTES: usize = 512 * 1024;

/// The time for which the stream gathers before it is sent to a busy master's spare.
const GATHERING: Duration = Duration::from_millis(10);
/// The longest pause between writes that come in quick succession.
const QUICK: Duration = Duration::from_millis(4);
/// The time for which writes have to come in quick succession before the stream gathers.
const SUSTAINED: Duration = Duration::from_millis(20);

/// The output side of one replica's connection.
#[derive(Debug, Default)]
pub struct ReplicaWriter {
    state: Mutex<State>,
    /// Notified when the queue has become shorter, or the replica is gone.
    room: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The handle for writing to the connection's socket; absent until the connection has joined.
    socket: Option<Sender>,
    queue: VecDeque<Vec<u8>>,
    queued: usize,
    stream: Option<Reader>,
    /// The piece being written, and how many of its bytes are sent.
    current: Option<(Piece, usize)>,
    /// There was more to write than the socket or one step took: the replica's own task writes until nothing is left.
    stuck: bool,
    closed: bool,
    waker: Option<Waker>,
    /// Bytes written since the connection became a replica's.
    written: u64,
    is_spare: bool,
    /// The first and the last time of the writes to a spare that have followed each other quickly.
    busy: Option<(Instant, Instant)>,
    /// The stream gathers for a spare, until the replica's own task finds that no more of it comes.
    gathers: bool,
    gathering_ends: Option<Pin<Box<Sleep>>>,
}

#[derive(Debug)]
enum Piece {
    Queued(Vec<u8>),
    Stream(Slice),
}

impl Deref for Piece {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Piece::Queued(bytes) => bytes,
            Piece::Stream(slice) => slice,
        }
    }
}

/// The result of [`ReplicaWriter::push_chunk`].
#[derive(Debug, PartialEq, Eq)]
pub enum Pushed {
    /// The chunk is queued or written.
    Taken,
    /// There was no room for the chunk within the timeout; nothing is queued.
    Full,
    /// The replica is gone.
    Gone,
}

impl State {
    /// The bytes to be written next.
    fn next(&mut self) -> Option<&[u8]> {
        if self.current.is_none() {
            let piece = match self.queue.pop_front() {
                Some(bytes) => {
                    self.queued -= bytes.len();
                    Piece::Queued(bytes)
                }
                None => Piece::Stream(self.stream.as_mut()?.read(SLICE_BYTES)?),
            };
            self.current = Some((piece, 0));
        }
        self.current.as_ref().map(|(piece, sent)| &piece[*sent..])
    }

    fn advance(&mut self, n: usize) {
        self.written += n as u64;
        if let Some((piece, sent)) = &mut self.current {
            *sent += n;
            if *sent == piece.len() {
                self.current = None;
            }
        }
    }

    fn close(&mut self) {
        self.closed = true;
        self.socket = None;
        self.queue.clear();
        self.queued = 0;
        self.current = None;
        // Drop the stream reader, so that it no longer holds the backlog.
        self.stream = None;
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Writes as much as the socket takes without waiting, but not much more than `most` bytes.
    fn flush(&mut self, most: u64) {
        if self.stuck || self.closed {
            return;
        }
        let Some(socket) = self.socket.take() else { return };
        self.write_to(&socket, most);
        self.socket = (!self.closed).then_some(socket);
    }

    /// Like [`State::flush`], but leaves a spare to its own task under sustained load.
    fn flush_or_gather(&mut self) {
        if self.is_spare && self.gathers {
            return;
        }
        let before = self.written;
        self.flush(TURN_BYTES);
        if self.is_spare && self.written > before {
            let now = Instant::now();
            let since = self.busy.filter(|(_, last)| now - *last < QUICK).map_or(now, |(first, _)| first);
            (self.busy, self.gathers) = (Some((since, now)), now - since >= SUSTAINED);
            if self.gathers {
                self.wake();
            }
        }
    }

    /// Sends what has gathered for a spare, whenever that is due.
    fn poll_gathered(&mut self, cx: &mut Context<'_>) {
        while self.gathers {
            let end = self.gathering_ends.get_or_insert_with(|| Box::pin(sleep(GATHERING)));
            if end.as_mut().poll(cx).is_pending() {
                return;
            }
            let before = self.written;
            self.flush(TURN_BYTES);
            (self.gathers, self.gathering_ends) = (self.is_spare && self.written > before, None);
        }
    }

    fn write_to(&mut self, socket: &Sender, most: u64) {
        let turn_ends = self.written + most;
        loop {
            let over = self.written >= turn_ends;
            let Some(bytes) = self.next() else { return };
            if over {
                self.stuck = true;
                return self.wake();
            }
            match socket.send(bytes) {
                Ok(n) => self.advance(n),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.stuck = true;
                    self.wake();
                    return;
                }
                Err(_) => return self.close(),
            }
        }
    }
}

impl ReplicaWriter {
    /// Attaches the replica's connection.
    pub fn join(&self, socket: Sender) {
        let mut state = self.state.lock();
        state.socket = Some(socket);
        self.settle(state);
    }

    /// Queues a line of the protocol, and writes as much as it can.
    pub fn push(&self, bytes: Vec<u8>) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        state.queued += bytes.len();
        state.queue.push_back(bytes);
        self.settle(state);
    }

    /// Queues a chunk of a payload, once there is room for it; waits at most `timeout`. Blocks.
    pub fn push_chunk(&self, bytes: &[u8], timeout: Duration) -> Pushed {
        let deadline = Instant::now() + timeout;
        let mut state = self.state.lock();
        while !state.closed && state.queued >= QUEUE_BYTES {
            if self.room.wait_until(&mut state, deadline).timed_out() {
                return Pushed::Full;
            }
        }
        if state.closed {
            return Pushed::Gone;
        }
        state.queued += bytes.len();
        state.queue.push_back(bytes.to_vec());
        self.settle(state);
        Pushed::Taken
    }

    /// Waits until all that was queued is written, at most `timeout`. Blocks.
    pub fn wait_written(&self, timeout: Duration) -> Pushed {
        let deadline = Instant::now() + timeout;
        let mut state = self.state.lock();
        while !state.closed && (!state.queue.is_empty() || state.current.is_some()) {
            if self.room.wait_until(&mut state, deadline).timed_out() {
                return Pushed::Full;
            }
        }
        if state.closed { Pushed::Gone } else { Pushed::Taken }
    }

    /// Starts sending the stream, after the bytes that are queued.
    pub fn start_stream(&self, reader: Reader) {
        let mut state = self.state.lock();
        if !state.closed {
            state.stream = Some(reader);
            self.settle(state);
        }
    }

    /// Writes as much of the pending output as the socket takes. A spare may get it a moment later.
    pub fn flush(&self) {
        self.state.lock().flush_or_gather();
        self.room.notify_all();
    }

    /// Sets whether the replica is a spare of the in-sync set.
    pub fn set_spare(&self, is_spare: bool) {
        self.state.lock().is_spare = is_spare;
    }

    /// Makes the next flush send all that has gathered for a spare, since somebody waits for its answer.
    pub fn hurry(&self) {
        let mut state = self.state.lock();
        (state.busy, state.gathers, state.gathering_ends) = (None, false, None);
    }

    fn settle(&self, mut state: MutexGuard<'_, State>) {
        state.flush(TURN_BYTES);
        self.room.notify_all();
    }

    /// Writes the lines that the socket takes at once, and ends the connection. The stream's remaining bytes are left
    /// out: they may belong to a history whose id the replica has yet to learn, and would put it ahead of where it can
    /// continue.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.stream = None;
        state.current.take_if(|(piece, _)| matches!(piece, Piece::Stream(_)));
        state.flush(TURN_BYTES);
        state.close();
        self.room.notify_all();
    }

    /// The number of bytes written to the replica so far.
    pub fn written(&self) -> u64 {
        self.state.lock().written
    }

    /// Bytes that wait for the socket, not counting the stream's.
    pub fn queued(&self) -> usize {
        self.state.lock().queued
    }

    /// Polled by the socket's own task: continues writing where other threads found the socket full. Ready when the
    /// connection is to be closed.
    pub fn poll<S: AsyncWrite + Unpin>(&self, socket: &mut S, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        state.poll_gathered(cx);
        let turn_ends = state.written + TURN_BYTES;
        while !state.closed && state.stuck {
            if state.written >= turn_ends {
                cx.waker().wake_by_ref();
                break;
            }
            let Some(bytes) = state.next() else {
                state.stuck = false;
                break;
            };
            match Pin::new(&mut *socket).poll_write_vectored(cx, &[IoSlice::new(bytes)]) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(n)) => {
                    state.advance(n);
                    self.room.notify_all();
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => break,
            }
        }
        if state.closed {
            return Poll::Ready(Ok(()));
        }
        match &state.waker {
            Some(waker) if waker.will_wake(cx.waker()) => {}
            _ => state.waker = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use redoubt_replication::backlog::Backlog;

    use super::*;

    fn pair() -> (UnixStream, UnixStream) {
        UnixStream::pair().expect("a pair of sockets")
    }

    fn sender(socket: UnixStream) -> Sender {
        std::os::fd::OwnedFd::from(socket).into()
    }

    #[test]
    fn lines_payload_and_stream_follow_one_another() {
        let (ours, mut theirs) = pair();
        let writer = ReplicaWriter::default();
        writer.push(b"+FULLRESYNC\r\n".to_vec());
        writer.join(sender(ours));
        let backlog = Backlog::new(0, 1 << 20);
        let reader = backlog.reader(0).expect("the beginning is held");
        backlog.append(b"stream");
        assert_eq!(writer.push_chunk(b"payload ", Duration::ZERO), Pushed::Taken);
        writer.start_stream(reader);
        backlog.append(b" goes on");
        writer.flush();
        assert_eq!(writer.wait_written(Duration::ZERO), Pushed::Taken);
        writer.close();
        let mut seen = String::new();
        theirs.read_to_string(&mut seen).expect("closed, so that it ends");
        assert_eq!(seen, "+FULLRESYNC\r\npayload stream goes on");
        assert_eq!(writer.written(), seen.len() as u64);
        assert_eq!(writer.push_chunk(b"more", Duration::ZERO), Pushed::Gone);
    }

    #[tokio::test]
    async fn a_spare_gets_a_burst_at_once_and_sustained_writes_together_and_a_member_all_at_once() {
        let (ours, mut theirs) = pair();
        std::thread::spawn(move || io::copy(&mut theirs, &mut io::sink()));
        let (writer, backlog) = (ReplicaWriter::default(), Backlog::new(0, 1 << 20));
        writer.join(sender(ours));
        writer.start_stream(backlog.reader(0).expect("the beginning is held"));
        let is_sent = || {
            backlog.append(b"x");
            writer.flush();
            writer.written() == backlog.end()
        };
        writer.set_spare(true);
        assert!(is_sent() && is_sent() && is_sent(), "a burst waits for nothing");
        let gather = || {
            while !writer.state.lock().gathers {
                is_sent();
                std::thread::sleep(QUICK / 20);
            }
            assert!(!is_sent());
        };
        gather();
        poll_fn(|cx| {
            assert!(writer.poll(&mut tokio::io::sink(), cx).is_pending());
            if writer.written() == backlog.end() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        gather();
        writer.hurry();
        assert!(is_sent(), "a WAIT is not kept waiting");
        gather();
        writer.set_spare(false);
        assert!(is_sent() && is_sent());
    }

    #[test]
    fn nothing_of_the_stream_follows_the_decision_to_close() {
        let (ours, mut theirs) = pair();
        let writer = ReplicaWriter::default();
        writer.join(sender(ours));
        let backlog = Backlog::new(0, 1 << 20);
        writer.start_stream(backlog.reader(0).expect("the beginning is held"));
        backlog.append(b"of the old history ");
        writer.flush();
        backlog.append(b"of a new one");
        writer.close();
        let mut seen = String::new();
        theirs.read_to_string(&mut seen).expect("closed, so that it ends");
        assert_eq!(seen, "of the old history ");
    }

    #[test]
    fn a_turn_ends_and_leaves_the_rest_to_the_sockets_own_task() {
        let (ours, mut theirs) = pair();
        let writer = ReplicaWriter::default();
        let mut state = writer.state.lock();
        state.socket = Some(sender(ours));
        state.queue.extend([b"one ".to_vec(), b"two ".to_vec(), b"three".to_vec()]);
        state.queued = 13;
        state.flush(8);
        assert_eq!((state.written, state.stuck), (8, true));
        state.flush(8);
        assert_eq!(state.written, 8, "nobody else goes on");
        state.stuck = false;
        state.flush(8);
        assert!(!state.stuck, "there is no more");
        state.close();
        drop(state);
        let mut seen = String::new();
        theirs.read_to_string(&mut seen).expect("closed, so that it ends");
        assert_eq!(seen, "one two three");
    }

    #[test]
    fn the_timeout_ends_however_often_others_try() {
        let (ours, _theirs) = pair();
        ours.set_nonblocking(true).expect("a socket");
        let writer = std::sync::Arc::new(ReplicaWriter::default());
        writer.join(sender(ours));
        let chunk = vec![b'x'; 64 * 1024];
        while writer.push_chunk(&chunk, Duration::from_millis(1)) == Pushed::Taken {}
        let other = writer.clone();
        let flushing = std::thread::spawn(move || {
            while !other.state.lock().closed {
                other.flush();
            }
        });
        assert_eq!(writer.push_chunk(&chunk, Duration::from_millis(50)), Pushed::Full);
        writer.close();
        flushing.join().expect("it ends");
    }

    #[tokio::test]
    async fn the_sockets_own_task_goes_on_where_it_was_full() {
        let (ours, mut theirs) = pair();
        ours.set_nonblocking(true).expect("a socket");
        let writer = ReplicaWriter::default();
        writer.join(sender(ours.try_clone().expect("a duplicate")));
        let mut socket = tokio::net::UnixStream::from_std(ours).expect("a socket");
        let chunk = vec![b'x'; 64 * 1024];
        let mut taken = 0;
        while writer.push_chunk(&chunk, Duration::from_millis(1)) == Pushed::Taken {
            taken += chunk.len();
        }
        assert!(writer.queued() >= QUEUE_BYTES);
        let reader = std::thread::spawn(move || {
            let mut seen = Vec::new();
            theirs.read_to_end(&mut seen).map(|_| seen.len())
        });
        poll_fn(|cx| {
            assert!(writer.poll(&mut socket, cx).is_pending());
            if writer.written() == taken as u64 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        assert_eq!(writer.wait_written(Duration::ZERO), Pushed::Taken);
        writer.close();
        drop(socket);
        assert_eq!(reader.join().expect("the reader ends").expect("it reads"), taken);
    }
}
