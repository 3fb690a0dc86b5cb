//! One client's task: moves bytes between its two sockets and its state machine, and carries out what that asks for.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use redoubt_net::stream::Stream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Sleep, sleep_until, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::lateness::Wait;
use super::shared::{Reason, Shared, Trouble};
use crate::core::{Buffer, Client, Ending, Input, Output};

/// The time for which a client that is closed may leave its last replies unread.
const LAST_REPLIES: Duration = Duration::from_secs(10);

/// A new link, and the number that stands for its address.
type Dialled = io::Result<(Stream, u64)>;

/// The socket to the node.
enum Link {
    None,
    Opening(Pin<Box<dyn Future<Output = Dialled>>>),
    Open(Stream),
}

struct Connection<S> {
    shared: Rc<Shared>,
    socket: S,
    client: Client,
    link: Link,
    /// The value of [`Shared::master_changes`] that the state machine knows of.
    master_changes: usize,
    timer: Option<(u64, Pin<Box<Sleep>>)>,
    /// The wait for the node's next bytes, if they should come at once.
    wait: Option<Wait>,
    /// This client's part of the proxy's gauges: itself, its session, its wait and its buffers.
    counted: [usize; 4],
}

/// Serves a client until its connection ends.
pub async fn serve(shared: Rc<Shared>, mut socket: impl AsyncRead + AsyncWrite + Unpin) {
    shared.figures.connections.update(|count| count + 1);
    if shared.figures.clients.get() >= shared.config.maxclients {
        shared.note_closed(
            Reason::MaxClients,
            &"there are maxclients others. Raise that, or use smaller pools",
        );
        let _ = timeout(LAST_REPLIES, socket.write_all(b"-ERR max number of clients reached\r\n")).await;
        return;
    }
    let mut connection = Connection {
        client: Client::new(shared.terms.clone(), rand::random()),
        master_changes: shared.master_changes(),
        shared: shared.clone(),
        socket,
        link: Link::None,
        timer: None,
        wait: None,
        counted: [0; 4],
    };
    let mut news = pin!(shared.news.notified());
    let served = poll_fn(|cx| {
        while news.as_mut().poll(cx).is_ready() {
            news.set(shared.news.notified());
            connection.take_news();
        }
        connection.poll(cx)
    });
    if served.await.is_ok() {
        connection.finish().await;
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    fn take_news(&mut self) {
        let (now_ms, changes) = (self.shared.now_ms(), self.shared.master_changes());
        if std::mem::replace(&mut self.master_changes, changes) != changes {
            self.client.handle(now_ms, Input::MasterChanged);
        }
        if self.shared.is_stopping() {
            self.client.handle(now_ms, Input::ClientLeft);
        }
    }

    /// Ready when the connection has to end; with an error if the client is to get nothing more.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut has_progressed = false;
            // The outputs come before each step, so that no byte of a link that was given up is read or written.
            for step in [Self::read_requests, Self::write_requests, Self::read_replies, Self::write_replies] {
                if let Some(ending) = self.carry_out() {
                    self.note(&ending);
                    return Poll::Ready(Ok(()));
                }
                has_progressed |= step(self, cx)?;
            }
            self.count()?;
            if !self.client.expects_reply() {
                self.end_wait();
            } else if self.wait.is_none() {
                self.wait = Some(self.shared.lateness.begin());
            }
            if !has_progressed && !self.poll_timer(cx) {
                return Poll::Pending;
            }
        }
    }

    /// Does what the state machine asks for. Returns the reason if the connection ends.
    fn carry_out(&mut self) -> Option<Ending> {
        while let Some(output) = self.client.poll_output() {
            match output {
                Output::Connect => {
                    let shared = self.shared.clone();
                    self.link = Link::Opening(Box::pin(async move {
                        let master = shared.master().await;
                        Ok((shared.dial(&master).await?, xxh3_64(master.to_string().as_bytes())))
                    }));
                }
                Output::Disconnect => {
                    self.link = Link::None;
                    self.shared.note_trouble(Trouble::Link);
                }
                Output::Moved { recovered, repeated } => {
                    let figures = &self.shared.figures;
                    figures.moves.update(|count| count + 1);
                    figures.recovered.update(|count| count + recovered);
                    figures.repeated.update(|count| count + repeated);
                }
                Output::Close(ending) => return Some(ending),
            }
        }
        None
    }

    fn note(&self, ending: &Ending) {
        let reason = match ending {
            Ending::Ordinary => return,
            Ending::Doubt(_) | Ending::Repeated(_) | Ending::Garbled(_) => Reason::Doubt,
            Ending::Unmovable(_) | Ending::Refused(_) => Reason::State,
            Ending::NoMaster => Reason::NoMaster,
        };
        self.shared.note_closed(reason, ending);
    }

    fn read_requests(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if !self.client.wants_requests() {
            return Ok(false);
        }
        let mut scratch = self.shared.scratch.borrow_mut();
        let input = match read(&mut self.socket, cx, &mut scratch) {
            Poll::Pending => return Ok(false),
            Poll::Ready([]) => Input::ClientLeft,
            Poll::Ready(bytes) => Input::FromClient(bytes),
        };
        self.client.handle(self.shared.now_ms(), input);
        Ok(true)
    }

    fn write_requests(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let input = match &mut self.link {
            Link::None => return Ok(false),
            Link::Opening(opening) => match opening.as_mut().poll(cx) {
                Poll::Pending => return Ok(false),
                Poll::Ready(Err(_)) => Input::LinkLost,
                Poll::Ready(Ok((stream, address))) => {
                    self.link = Link::Open(stream);
                    Input::Connected(address)
                }
            },
            // After an error the node's last replies may still be there. The read finds them, and then the end.
            Link::Open(stream) => {
                let has_written = write(stream, cx, &mut self.client.to_node).unwrap_or(false);
                if has_written {
                    self.client.advance(self.shared.now_ms());
                }
                return Ok(has_written);
            }
        };
        self.client.handle(self.shared.now_ms(), input);
        Ok(true)
    }

    fn read_replies(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let (Link::Open(stream), true) = (&mut self.link, self.client.wants_replies()) else {
            return Ok(false);
        };
        let mut scratch = self.shared.scratch.borrow_mut();
        let input = match read(stream, cx, &mut scratch) {
            Poll::Pending => return Ok(false),
            Poll::Ready([]) => Input::LinkLost,
            Poll::Ready(bytes) => Input::FromNode(bytes),
        };
        self.client.handle(self.shared.now_ms(), input);
        drop(scratch);
        self.end_wait();
        Ok(true)
    }

    fn write_replies(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        write(&mut self.socket, cx, &mut self.client.to_client)
    }

    /// Returns whether the state machine's time has come.
    fn poll_timer(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(due_ms) = self.client.poll_timeout() else {
            self.timer = None;
            return false;
        };
        self.timer.take_if(|(set_ms, _)| *set_ms != due_ms);
        let set = || (due_ms, Box::pin(sleep_until(self.shared.instant_of(due_ms).into())));
        let is_due = due_ms <= self.shared.now_ms()
            || self.timer.get_or_insert_with(set).1.as_mut().poll(cx).is_ready();
        if is_due {
            self.client.handle_timeout(self.shared.now_ms().max(due_ms));
        }
        is_due
    }

    /// Brings the gauges up to date. Fails if all buffers pass their limit while this client's grow beyond its share.
    fn count(&mut self) -> io::Result<()> {
        let (held, held_before) = (self.client.held_bytes(), self.counted[3]);
        self.set_counts([1, self.client.has_session().into(), self.client.is_waiting().into(), held]);
        let (figures, most) = (&self.shared.figures, self.shared.config.max_buffer_bytes);
        if held > held_before && figures.buffer_bytes.get() > most && held > most / figures.clients.get() {
            let why = format!(
                "its buffers hold {held} bytes, and all pass max-buffer-memory. Raise that, or send less at once"
            );
            self.shared.note_closed(Reason::Buffers, &why);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }

    /// Ends the session, and gives the client its last replies for as long as it reads them.
    async fn finish(&mut self) {
        self.end_wait();
        if let Link::Open(mut stream) = std::mem::replace(&mut self.link, Link::None) {
            // A master that misses this ends the session by itself.
            let _ = poll_fn(|cx| Poll::Ready(write(&mut stream, cx, &mut self.client.to_node))).await;
        }
        while !self.client.to_client.is_empty() {
            let Ok(Ok(count @ 1..)) =
                timeout(LAST_REPLIES, self.socket.write(self.client.to_client.bytes())).await
            else {
                return;
            };
            self.client.to_client.consume(count);
        }
    }
}

impl<S> Connection<S> {
    fn end_wait(&mut self) {
        if let Some(wait) = self.wait.take() {
            self.shared.lateness.end(wait);
        }
    }

    fn set_counts(&mut self, counts: [usize; 4]) {
        let figures = &self.shared.figures;
        let gauges: [&Cell<usize>; 4] =
            [&figures.clients, &figures.with_session, &figures.waiting, &figures.buffer_bytes];
        for (index, gauge) in gauges.into_iter().enumerate() {
            gauge.update(|sum| sum - self.counted[index] + counts[index]);
        }
        self.counted = counts;
    }
}

impl<S> Drop for Connection<S> {
    fn drop(&mut self) {
        self.set_counts([0; 4]);
        self.end_wait();
    }
}

/// Reads once. An error counts as the end, which is no bytes.
fn read<'a>(
    from: &mut (impl AsyncRead + Unpin),
    cx: &mut Context<'_>,
    scratch: &'a mut [u8],
) -> Poll<&'a [u8]> {
    let mut into = ReadBuf::new(scratch);
    let count =
        std::task::ready!(Pin::new(from).poll_read(cx, &mut into)).map_or(0, |()| into.filled().len());
    Poll::Ready(&scratch[..count])
}

/// Writes as much as the socket takes. Returns whether that was anything.
fn write(to: &mut (impl AsyncWrite + Unpin), cx: &mut Context<'_>, buffer: &mut Buffer) -> io::Result<bool> {
    let before = buffer.len();
    while !buffer.is_empty() {
        match Pin::new(&mut *to).poll_write(cx, buffer.bytes())? {
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(count) => buffer.consume(count),
            Poll::Pending => break,
        }
    }
    Ok(buffer.len() < before)
}
