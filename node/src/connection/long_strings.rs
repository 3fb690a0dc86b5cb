//! Sends a long string straight from its chunks, which it shares with the keyspace.
//!
//! The connection waits for a client that reads, so the string costs no memory. The rest is copied only if the client
//! stops reading, since its next commands have to run, or if the reply may not be sent yet. A string that is too
//! long for the room of a reply is never copied: it waits until it may be sent, and a client that reads nothing for
//! half a minute is closed.
//!
//! Meanwhile all that waits beside the string counts as the client's memory. That includes the reply's later strings,
//! since the keyspace may drop them at any time.

use std::future::poll_fn;
use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use redoubt_engine::session::Buffers;
use redoubt_values::Blob;
use tokio::time::timeout;

use super::tasks::close_for_room;
use super::{Connection, Event, HELD_BYTES, Socket};
use crate::buffers::workspace::{KEEP_BYTES, READ_BYTES};

/// The maximum number of a string's chunks in one write.
const PIECES_PER_WRITE: usize = 128;
/// The time without room in the socket after which a client counts as not reading.
const STALL: Duration = Duration::from_millis(100);
/// The same for a string that may not be copied, so that the client has to be closed.
const LONG_STALL: Duration = Duration::from_secs(30);

impl<S: Socket> Connection<S> {
    /// Fills the current hole with the rest of a bulk string, which strings of `later_bytes` follow. Returns whether the
    /// connection stays open.
    pub(super) async fn send_string(&mut self, string: &Blob, later_bytes: usize) -> bool {
        // A client that has left earlier output unread is not waited for.
        if self.unsent > 0 && self.may_copy(string.len()) {
            return self.copy_string(string, 0);
        }
        // Behind more than `HELD_BYTES` the client's next commands would wait anyway, so a copy gains nothing.
        while self.work.as_ref().is_some_and(|work| work.replies.is_barred())
            && (string.len() > HELD_BYTES || !self.may_copy(string.len()))
        {
            if !Box::pin(self.wait_for_barrier()).await {
                // A string that was removed is still sent if its removal is kept (`removed.rs`).
                return self.owes_removal() && self.copy_string(string, 0);
            }
            self.send();
        }
        let (mut sent, mut stall) = (0, STALL);
        loop {
            let write = poll_fn(|cx| match self.outbox.poll_kill(cx) {
                Poll::Ready(()) => Poll::Ready(Err(())),
                Poll::Pending => match self.poll_string(cx, string, sent) {
                    Poll::Ready(taken) => Poll::Ready(Ok(taken)),
                    Poll::Pending => {
                        self.charge_for_waiting(later_bytes);
                        if self.poll_input_is_full(cx).is_ready() && stall == STALL {
                            Poll::Ready(Ok(None))
                        } else {
                            Poll::Pending
                        }
                    }
                },
            });
            match timeout(stall, write).await {
                Ok(Ok(Some(n))) => sent += n,
                Ok(Err(())) => return false,
                _ if stall == STALL && !self.may_copy(string.len().saturating_sub(sent)) => {
                    stall = LONG_STALL
                }
                // The string may be all that is left of a key, so its client is waited for as long as it stays.
                Err(_) if stall == LONG_STALL && self.outbox.is_owed() => {}
                Ok(Ok(None)) | Err(_) => return self.copy_string(string, sent),
            }
            if sent == string.len() + 2 {
                return true;
            }
            // A quick reader may never fill the socket.
            tokio::task::yield_now().await;
        }
    }

    /// Writes once: the output before the string, and the string from byte `sent` on. Returns how many of the string's
    /// bytes the socket took, or `None` if nothing can be written.
    fn poll_string(&mut self, cx: &mut Context<'_>, string: &Blob, sent: usize) -> Poll<Option<usize>> {
        let Some(work) = &mut self.work else { return Poll::Ready(None) };
        let replies = &mut work.replies;
        if replies.is_barred() || replies.has_failed() {
            return Poll::Ready(None);
        }
        let before = replies.sendable();
        let pieces = std::iter::once(before).chain(rest_of(string, sent)).filter(|piece| !piece.is_empty());
        let pieces = Vec::from_iter(pieces.take(PIECES_PER_WRITE).map(IoSlice::new));
        let Ok(n @ 1..) = ready!(Pin::new(&mut self.socket).poll_write_vectored(cx, &pieces)) else {
            return Poll::Ready(None);
        };
        let of_replies = n.min(before.len());
        replies.advance(of_replies);
        self.traffic.written(n, false, false);
        Poll::Ready(Some(n - of_replies))
    }

    /// Measures the client while its socket is full.
    fn charge_for_waiting(&mut self, later_bytes: usize) {
        let Some(work) = &mut self.work else { return };
        let _spare = work.spare.take();
        let unsent_capacity = work.replies.capacity() + later_bytes;
        let output =
            Buffers { unsent_capacity, ..work.replies.buffers(work.replies.waiting() + later_bytes) };
        self.report_output(output, true);
    }

    /// Reads ahead, since many clients read nothing before they have written their whole pipeline. Ready when there is
    /// no room for more.
    fn poll_input_is_full(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while matches!(self.poll_read(cx, READ_BYTES, KEEP_BYTES), Poll::Ready(Event::Read)) {}
        if let Some(work) = &mut self.work {
            work.input.return_scratch(0);
        }
        if self.pending_input().len() < KEEP_BYTES { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Appends the string from byte `sent` on to the pending output, which then counts against the client's limits.
    /// Returns whether the connection stays open.
    fn copy_string(&mut self, string: &Blob, sent: usize) -> bool {
        if !self.may_copy(string.len().saturating_sub(sent)) && !self.outbox.is_owed() {
            close_for_room(&self.client.shared, self.client.id);
            return false;
        }
        self.reserve_replies(|_| string.len() + 2 - sent);
        let Some(work) = &mut self.work else { return false };
        rest_of(string, sent).for_each(|piece| work.replies.fill(piece));
        self.send();
        !self.outbox.is_killed()
    }

    fn may_copy(&self, bytes: usize) -> bool {
        bytes < self.client.shared.visit().engine.reply_room(self.client.id)
    }
}

/// The pieces of a bulk string and its line end, after the first `sent` bytes.
fn rest_of(string: &Blob, sent: usize) -> impl Iterator<Item = &[u8]> {
    string.chunks_in(sent..string.len()).chain([&b"\r\n"[sent.saturating_sub(string.len())..]])
}

#[cfg(test)]
mod tests {
    use redoubt_engine::config::{Config, Share};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::connection::turn::TurnEnd;
    use crate::testing::Stage;

    /// All that a client gets for `requests`, from a node with a string that a socket takes at once, and a longer one.
    async fn replies(config: Config, requests: &str) -> (Stage, String, [String; 2]) {
        let stage = Stage::new(config);
        let values = [14_000, 400_000].map(|count| String::from_iter((0..count).map(|n| format!("{n:05},"))));
        stage.run(&format!("MSET long {} longer {}", values[0], values[1]));
        stage.run("LPUSH list a");
        let (mut connection, _, mut client) = stage.connect();
        tokio::spawn(async move { connection.serve().await });
        client.write_all(format!("{requests}\r\nQUIT\r\n").as_bytes()).await.unwrap();
        let mut seen = String::new();
        timeout(Duration::from_secs(20), client.read_to_string(&mut seen)).await.unwrap().unwrap();
        (stage, seen, values.map(|value| format!("${}\r\n{value}\r\n", value.len())))
    }

    #[tokio::test]
    async fn long_strings_arrive_in_order_and_as_they_were_when_they_were_read() {
        let requests = "GET long\r\nMGET longer list long\r\nMULTI\r\nGET long\r\nEXEC\r\nCLIENT REPLY SKIP\r\n\
                        GET longer\r\nGETSET longer short\r\nGET longer";
        let (stage, seen, [long, longer]) = replies(Config::default(), requests).await;
        let expected = format!(
            "{long}*3\r\n{longer}$-1\r\n{long}+OK\r\n+QUEUED\r\n*1\r\n{long}{longer}$5\r\nshort\r\n+OK\r\n"
        );
        assert!(seen == expected, "{} bytes instead of {}", seen.len(), expected.len());
        assert!(stage.run("COMMANDLOG GET -1 large-reply").contains(&format!(":{}\r\n", longer.len())));
    }

    #[tokio::test]
    async fn a_client_that_reads_gets_strings_beyond_the_memory_of_all_clients() {
        let config = Config { maxmemory_clients: Share::Bytes(200_000), ..Config::default() };
        let (stage, value) = (Stage::new(config), "x".repeat(2_000_000));
        stage.run(&format!("SET long {value}"));
        let (mut connection, _, mut client) = stage.connect();
        client.write_all(b"GET long\r\nGET long\r\nQUIT\r\n").await.unwrap();
        let (mut client, mut seen) = (client.into_std().unwrap(), Vec::new());
        let mut serving = std::pin::pin!(connection.serve());
        // Read after each of the connection's steps, so that no stall of this machine looks like one of the client.
        let reading = poll_fn(|cx| {
            let progress = serving.as_mut().poll(cx);
            let _ = std::io::Read::read_to_end(&mut client, &mut seen);
            progress
        });
        timeout(Duration::from_secs(20), reading).await.unwrap();
        let expected = format!("$2000000\r\n{value}\r\n").repeat(2) + "+OK\r\n";
        assert!(seen == expected.as_bytes(), "{} bytes", seen.len());
    }

    #[tokio::test]
    async fn the_commands_of_a_client_that_does_not_read_run_all_the_same() {
        let stage = Stage::new(Config::default());
        stage.run(&format!("SET long {}", "x".repeat(2_000_000)));
        let (mut connection, _, mut client) = stage.connect();
        tokio::spawn(async move { connection.serve().await });
        client.write_all(b"GET long\r\nGET long\r\nSET done 1\r\n").await.unwrap();
        let is_done = async {
            while stage.run("EXISTS done") != ":1\r\n" {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(20), is_done).await.expect("the last command runs");
    }

    #[tokio::test]
    async fn a_reader_may_pause_in_a_string_that_is_too_long_to_copy() {
        let stage = Stage::new(Config { maxmemory_clients: Share::Bytes(9_000_000), ..Config::default() });
        stage.run("SETRANGE long 19999999 x");
        let (mut connection, _, mut client) = stage.connect();
        tokio::spawn(async move { connection.serve().await });
        client.write_all(b"GET long\r\nQUIT\r\n").await.unwrap();
        let mut seen = vec![client.read_u8().await.unwrap()];
        tokio::time::sleep(3 * STALL).await;
        timeout(LONG_STALL, client.read_to_end(&mut seen)).await.unwrap().unwrap();
        assert!(seen.len() > 20_000_000 && seen.ends_with(b"x\r\n+OK\r\n"), "{} bytes", seen.len());
    }

    /// Runs `requests` up to the first wait for room in the socket. Returns whether the connection waits at all.
    async fn waits(stage: &Stage, requests: &str) -> bool {
        stage.run(&format!("MSET long {} short {}", "x".repeat(2_000_000), "x".repeat(60_000)));
        let (mut connection, _, mut client) = stage.connect();
        client.write_all(requests.as_bytes()).await.unwrap();
        connection.wait(READ_BYTES, usize::MAX).await;
        let (TurnEnd::Holes(holes), _) = connection.turn() else { panic!("no string is lent") };
        let mut filling = std::pin::pin!(connection.fill(*holes));
        // The runtime gets no turn meanwhile, so no timeout can end the wait.
        poll_fn(|cx| Poll::Ready((0..10).all(|_| filling.as_mut().poll(cx).is_pending()))).await
    }

    #[tokio::test]
    async fn a_client_that_is_still_writing_its_pipeline_is_not_waited_for() {
        let stage = Stage::new(Config::default());
        assert!(waits(&stage, "GET long\r\nPING\r\n").await);
        assert!(!waits(&stage, &format!("GET long\r\n{}", "PING\r\n".repeat(12_000))).await);
    }

    #[tokio::test]
    async fn all_that_waits_beside_a_string_counts_as_the_memory_of_its_client() {
        let copies = " short".repeat(10);
        for (before, after, evicted) in [("", "", 0), ("", " long", 1), (&copies, "", 1), ("", &copies, 1)] {
            let stage = Stage::new(Config { maxmemory_clients: Share::Bytes(200_000), ..Config::default() });
            waits(&stage, &format!("MGET{before} long{after}\r\n")).await;
            assert_eq!(stage.shared.lock().engine.figures.stats.evicted_clients, evicted, "{before},{after}");
        }
    }

    #[tokio::test]
    async fn a_reply_that_is_built_outside_the_lock_ends_at_its_room_too() {
        let config = Config { maxmemory_clients: Share::Bytes(9_000_000), ..Config::default() };
        let draw = format!("SADD s {}\r\nSRANDMEMBER s -100000", "x".repeat(9000));
        let (stage, seen, _) = replies(config.clone(), &format!("MGET{}", " longer".repeat(9))).await;
        assert_eq!((seen.len(), stage.shared.lock().engine.figures.stats.evicted_clients), (0, 1));
        // This client has removed data, and so stays.
        let (stage, seen, _) = replies(config, &format!("DEL longer\r\n{draw}\r\nDEL s")).await;
        assert!(
            seen.starts_with(":1\r\n:1\r\n-OOM The command needs") && seen.contains("\n-OOM The write"),
            "{seen:.400}"
        );
        assert_eq!(stage.run("SCARD s"), ":1\r\n");
    }

    #[tokio::test]
    async fn no_byte_of_a_string_beyond_the_output_limit_is_sent() {
        let mut config = Config::default();
        config.client_output_buffer_limit.normal.hard_bytes = 1 << 20;
        assert_eq!(replies(config.clone(), "GET longer").await.1, "");
        assert_eq!(replies(config, "MGET long longer").await.1, "");
    }
}
