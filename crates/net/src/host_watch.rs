//! Finds out whether the host at the other end of a connection still answers, whatever its process does.
//!
//! The kernel of a busy or stopped process acknowledges TCP segments, and `TCP_INFO` shows that. While segments stay
//! unacknowledged, a *watch* also tries a new connection every 50 ms. TCP's own retransmissions back off, so they would
//! make a short cut look three times as long. A host that accepts or refuses one of these attempts has answered.
//!
//! A closed window is no silence, since no segment is in flight then. Nor is any in flight when the route to the host is gone, so
//! unsent bytes count too, unless the window is closed. A proxy answers in its host's place.
//!
//! Invariant of the unsafe code here: the kernel writes at most the size of the structure that it is given.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

use nix::libc;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;
use tokio::sync::Notify;

/// The pause between two attempts to connect. After the verdict it grows, up to the longest.
const PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// A silence has to last for this many round trips, whatever the limit.
const ROUND_TRIPS: u32 = 6;
/// The most attempts that wait for their answer at once.
const OPEN_ATTEMPTS: usize = 8;

/// The protocol's end of a connection's watches.
#[derive(Debug, Default)]
pub struct HostWatch {
    request: parking_lot::Mutex<Option<Request>>,
    requested: Notify,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    waited: Duration,
    limit: Duration,
}

/// The connection that is watched. It must not outlive its socket.
#[derive(Clone, Copy, Debug)]
pub struct Watched {
    socket: RawFd,
    local: SocketAddr,
    peer: SocketAddr,
}

impl Watched {
    /// Notes the descriptor and the addresses of a socket, before that is split.
    pub fn of(socket: &TcpStream) -> io::Result<Watched> {
        Ok(Watched { socket: socket.as_raw_fd(), local: socket.local_addr()?, peer: socket.peer_addr()? })
    }
}

impl HostWatch {
    /// Begins a watch, unless one is under way. A reply has been awaited for `waited_ms`, which count towards `limit_ms`.
    pub fn begin(&self, waited_ms: u64, limit_ms: u64) {
        let [waited, limit] = [waited_ms, limit_ms].map(Duration::from_millis);
        if self.request.lock().replace(Request { waited, limit }).is_none() {
            self.requested.notify_one();
        }
    }

    /// Carries the watches out, and never ends. Calls `report` with `true` when the host has been silent for the limit,
    /// and with `false` when it answers after that.
    pub async fn serve(&self, watched: Watched, report: impl Fn(bool)) -> std::convert::Infallible {
        loop {
            self.requested.notified().await;
            let request = *self.request.lock();
            if let Some(request) = request {
                watch(watched, request, &report).await;
            }
            *self.request.lock() = None;
        }
    }
}

/// Ends when the host has answered, or when this host cannot find that out.
async fn watch(watched: Watched, request: Request, report: impl Fn(bool)) {
    let Some(first) = Acks::read(watched.socket) else { return };
    let (mut silence, mut attempts) = (Silence::new(request, first), VecDeque::new());
    let (mut acks, mut has_reported) = (Some(first), false);
    while acks.is_some_and(|acks| silence.goes_on(acks)) && !attempts.iter().any(is_answered) {
        if silence.is_too_long() && !std::mem::replace(&mut has_reported, true) {
            report(true);
        }
        if silence.is_worth_an_attempt() {
            let Ok(attempt) = attempt(watched) else { break };
            if attempts.len() == OPEN_ATTEMPTS {
                attempts.pop_front();
            }
            attempts.push_back(attempt);
        }
        let began = Instant::now();
        tokio::time::sleep(silence.pause()).await;
        silence.add(began.elapsed());
        acks = Acks::read(watched.socket);
    }
    if has_reported {
        report(false);
    }
}

/// The kernel's knowledge of what the other host has acknowledged.
#[derive(Clone, Copy, Debug)]
struct Acks {
    segments_in_flight: u32,
    /// Bytes wait although the other host has room for them. Kernels before 5.4 do not tell the room, so this is false there.
    cannot_send: bool,
    since_last: Duration,
    round_trip: Duration,
}

impl Acks {
    #[allow(unsafe_code)]
    fn read(socket: RawFd) -> Option<Acks> {
        // SAFETY: the structure has only numbers, for which zero is valid.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut len = size_of_val(&info) as libc::socklen_t;
        // SAFETY: both pointers are valid during the call, and `len` is the size of `info`.
        let status = unsafe {
            libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &mut len)
        };
        (status == 0).then(|| Acks {
            segments_in_flight: info.tcpi_unacked,
            cannot_send: info.tcpi_notsent_bytes > 0
                && info.tcpi_snd_wnd >= info.tcpi_notsent_bytes.min(info.tcpi_snd_mss),
            since_last: Duration::from_millis(info.tcpi_last_ack_recv.into()),
            round_trip: Duration::from_micros(info.tcpi_rtt.into()),
        })
    }
}

/// The length of one silence. It does no I/O.
#[derive(Debug)]
struct Silence {
    /// The time that counts. It leaves out most of any time for which this process has stood still.
    length: Duration,
    /// The whole time since the watch began.
    watched: Duration,
    limit: Duration,
    round_trip: Duration,
}

impl Silence {
    fn new(Request { waited, limit }: Request, acks: Acks) -> Silence {
        Silence {
            length: waited.min(acks.since_last),
            watched: Duration::ZERO,
            limit: limit.max(ROUND_TRIPS * acks.round_trip),
            round_trip: acks.round_trip,
        }
    }

    fn goes_on(&self, acks: Acks) -> bool {
        (acks.segments_in_flight > 0 || acks.cannot_send) && acks.since_last >= self.watched
    }

    fn is_too_long(&self) -> bool {
        self.length >= self.limit
    }

    /// On a long line the acknowledgement may simply be on its way.
    fn is_worth_an_attempt(&self) -> bool {
        self.length >= 2 * self.round_trip
    }

    fn pause(&self) -> Duration {
        match self.limit.checked_sub(self.length) {
            Some(left) if !left.is_zero() => left.min(PAUSE),
            _ => (self.length / 10).clamp(PAUSE, LONGEST_PAUSE),
        }
    }

    /// Counts a pause that has taken `elapsed`.
    fn add(&mut self, elapsed: Duration) {
        self.length += elapsed.min(self.pause() + PAUSE / 2);
        self.watched += elapsed;
    }
}

/// A new connection to the watched host. Only the kernel works on it, so its state is right after any stall of ours.
enum Attempt {
    Begun(Socket),
    Refused,
    /// The route to the host is gone, or a rule of this host forbids the packet.
    Unsent,
}

fn attempt(Watched { mut local, peer, .. }: Watched) -> io::Result<Attempt> {
    let socket = Socket::new(Domain::for_address(peer), Type::STREAM.nonblocking(), None)?;
    local.set_port(0);
    crate::dial::bind_address(&socket, local)?;
    Ok(match socket.connect(&peer.into()).map_err(|error| error.raw_os_error()) {
        Ok(()) | Err(Some(libc::EINPROGRESS)) => Attempt::Begun(socket),
        Err(Some(libc::ECONNREFUSED)) => Attempt::Refused,
        Err(_) => Attempt::Unsent,
    })
}

fn is_answered(attempt: &Attempt) -> bool {
    match attempt {
        Attempt::Begun(socket) => {
            let is_reset = |error: io::Error| {
                matches!(error.raw_os_error(), Some(libc::ECONNREFUSED | libc::ECONNRESET))
            };
            socket.peer_addr().is_ok() || socket.take_error().ok().flatten().is_some_and(is_reset)
        }
        Attempt::Refused => true,
        Attempt::Unsent => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn unanswered(since_last_ms: u64, round_trip_ms: u64) -> Acks {
        Acks {
            segments_in_flight: 1,
            cannot_send: false,
            since_last: ms(since_last_ms),
            round_trip: ms(round_trip_ms),
        }
    }

    /// The number of pauses up to the verdict, if each takes `late_ms` longer than it should.
    fn pauses(acks: Acks, late_ms: u64) -> u32 {
        let (mut silence, mut count) = (Silence::new(Request { waited: ms(150), limit: ms(300) }, acks), 0);
        while !silence.is_too_long() {
            silence.add(silence.pause() + ms(late_ms));
            count += 1;
        }
        count
    }

    #[test]
    fn a_silence_counts_from_the_request_or_the_last_acknowledgement_and_lasts_six_round_trips() {
        assert_eq!(pauses(unanswered(290, 1), 0), 3);
        assert_eq!(pauses(unanswered(50, 1), 0), 5);
        assert_eq!(pauses(unanswered(290, 100), 0), 9);
    }

    #[test]
    fn a_stall_of_the_observer_alone_brings_no_verdict() {
        assert_eq!(pauses(unanswered(290, 1), 5000), 2);
    }

    #[test]
    fn any_acknowledgement_and_a_closed_window_end_a_silence() {
        let mut silence = Silence::new(Request { waited: ms(150), limit: ms(300) }, unanswered(200, 1));
        silence.add(ms(50));
        assert!(silence.goes_on(unanswered(250, 1)));
        assert!(!silence.goes_on(unanswered(20, 1)));
        assert!(!silence.goes_on(Acks { segments_in_flight: 0, ..unanswered(250, 1) }));
        assert!(silence.goes_on(Acks { segments_in_flight: 0, cannot_send: true, ..unanswered(250, 1) }));
    }

    #[tokio::test]
    async fn a_process_that_neither_accepts_nor_reads_is_no_silent_host() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let watched = Watched::of(&socket).unwrap();
        socket.writable().await.unwrap();
        while socket.try_write(&[0; 1 << 16]).is_ok() {}
        assert!(!Acks::read(watched.socket).unwrap().round_trip.is_zero());
        watch(watched, Request { waited: ms(0), limit: ms(300) }, |_| panic!("the host answers")).await;
    }

    #[tokio::test]
    async fn an_attempt_is_answered_by_an_open_port_and_by_a_closed_one() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let watched = Watched::of(&socket).unwrap();
        let answer = async || {
            let attempt = attempt(watched).unwrap();
            while !is_answered(&attempt) {
                tokio::time::sleep(ms(1)).await;
            }
        };
        tokio::time::timeout(ms(30_000), answer()).await.unwrap();
        drop(listener);
        tokio::time::timeout(ms(30_000), answer()).await.unwrap();
    }
}
