//! The handshakes of a listener's new connections, on a thread of their own.
//!
//! A handshake takes about a millisecond of processor time, a hundred times a command. On its own thread, a storm of
//! them delays no reply and no heartbeat. Each has a deadline, and the number of concurrent ones is limited; the other
//! connections wait in the kernel.
//!
//! A client that opens thousands of connections at once is slow to go on with each. To close such a handshake would waste
//! its work on both sides, and the client would only begin again. So one that has not begun, or was answered, leaves its
//! slot to the next connection. It waits among the *slow* ones, for as long as the program has descriptors to spare.

use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::ports::{Accepted, Admit, Takes};
use crate::open_files;
use crate::stream::advance;
use crate::tls::session::Session;
use crate::tls::{Audience, Certificates, HANDSHAKE_RECORD, failure};

/// The timeout for a whole TLS handshake.
const DEADLINE: Duration = Duration::from_secs(30);
/// The time after which a silent peer loses its handshake slot, if others wait for one. On a port for both TLS and
/// plain connections, it then counts as plain.
const SILENCE: Duration = Duration::from_secs(2);
/// The maximum number of concurrent TLS handshakes.
pub const MOST_HANDSHAKES: u64 = 512;
/// The maximum number of further handshakes that wait for a slow peer.
pub const MOST_SLOW: u64 = 8192;

/// A handle to the thread for TLS handshakes. Dropping it ends the thread.
#[derive(Debug)]
pub(super) struct Handshakes {
    runtime: Handle,
    places: Arc<Places>,
    certificates: Certificates,
    audience: Audience,
    _running: oneshot::Sender<()>,
}

impl Handshakes {
    pub fn start(certificates: Certificates, audience: Audience) -> io::Result<Handshakes> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, (running, dropped)) = (runtime.handle().clone(), oneshot::channel::<()>());
        std::thread::Builder::new().name("tls-handshakes".into()).spawn(move || runtime.block_on(dropped))?;
        Ok(Handshakes {
            runtime: handle,
            places: Arc::new(Places {
                free: Arc::new(Semaphore::new((open_files::limit() / 8).clamp(4, MOST_HANDSHAKES) as usize)),
                slow: Arc::new(Semaphore::new((open_files::limit() / 2).min(MOST_SLOW) as usize)),
                waiting: watch::Sender::new(0),
            }),
            certificates,
            audience,
            _running: running,
        })
    }

    /// Begins a TLS handshake; on a TLS-only port it first waits for a handshake slot. `admit` gets the connection if
    /// all goes well.
    pub async fn begin(&self, accepted: Accepted, takes: Takes, admit: Admit) {
        // Take a handshake slot now only on a TLS-only port: a plain client may be silent for long, and must not block
        // others meanwhile.
        let place = if takes == Takes::Tls { self.places.take().await } else { None };
        let (certificates, audience, places) =
            (self.certificates.clone(), self.audience, self.places.clone());
        self.runtime.spawn(async move {
            let Accepted { peer, socket, .. } = accepted;
            let Ok(socket) = TcpStream::from_std(socket) else { return };
            let mut handshake = Handshake { socket: &socket, places: &places, place, has_spoken: false };
            let done = timeout(DEADLINE, handshake.run(takes, || certificates.accept(audience))).await;
            match done.unwrap_or_else(|_| Err(too_slow())) {
                Ok(session) => {
                    let session = session.map(|session| Arc::new(Mutex::new(session)));
                    if let Ok(socket) = socket.into_std() {
                        admit(Accepted { peer, socket, session });
                    }
                }
                // Log a failure only if the peer has sent something: health checks connect and leave at once.
                Err(error) if handshake.has_spoken => failure::log(peer, &error),
                Err(_) => {}
            }
        });
    }
}

/// The slots that limit the number of concurrent handshakes.
#[derive(Debug)]
struct Places {
    free: Arc<Semaphore>,
    slow: Arc<Semaphore>,
    /// The number of connections that wait for a handshake slot.
    waiting: watch::Sender<usize>,
}

impl Places {
    async fn take(&self) -> Option<OwnedSemaphorePermit> {
        struct Waiting<'a>(&'a watch::Sender<usize>);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.send_modify(|count| *count -= 1);
            }
        }
        if let Ok(place) = self.free.clone().try_acquire_owned() {
            return Some(place);
        }
        self.waiting.send_modify(|count| *count += 1);
        let _waiting = Waiting(&self.waiting);
        self.free.clone().acquire_owned().await.ok()
    }
}

struct Handshake<'a> {
    socket: &'a TcpStream,
    places: &'a Places,
    place: Option<OwnedSemaphorePermit>,
    has_spoken: bool,
}

impl Handshake<'_> {
    /// Runs the handshake. Returns the TLS session, or `None` for a plain connection that the port accepts too.
    async fn run(
        &mut self,
        takes: Takes,
        begin: impl FnOnce() -> io::Result<Session>,
    ) -> io::Result<Option<Session>> {
        let (socket, mut first) = (self.socket, [0]);
        if takes == Takes::Both {
            let _ = timeout(SILENCE, socket.peek(&mut first)).await;
            if first != [HANDSHAKE_RECORD] {
                return Ok(None);
            }
            self.place = self.places.take().await;
        } else if self.await_greeting(&mut first).await? == 0 {
            return Err(failure::hung_up());
        }
        self.has_spoken = true;
        if first != [HANDSHAKE_RECORD] {
            return Err(io::Error::other(
                "it does not speak TLS, and this port takes nothing else. Turn TLS on there",
            ));
        }
        let (mut session, mut is_slow) = (begin()?, false);
        while let Some(interest) = advance(&mut session, socket)? {
            if is_slow {
                socket.ready(interest).await?;
            } else if let Err(error) = self.unless_displaced(socket.ready(interest)).await {
                let place = session.has_answered().then(|| self.place_among_slow()).flatten();
                self.place = Some(place.ok_or(error)?);
                is_slow = true;
            }
        }
        session.check_resumed()?;
        Ok(Some(session))
    }

    /// Peeks at the peer's `first` byte.
    async fn await_greeting(&mut self, first: &mut [u8]) -> io::Result<usize> {
        let error = match self.unless_displaced(self.socket.peek(first)).await {
            Err(error) if error.kind() == ErrorKind::TimedOut => error,
            other => return other,
        };
        self.place = Some(self.place_among_slow().ok_or(error)?);
        self.socket.peek(first).await
    }

    /// A slot among the slow handshakes. The system gives out the lowest descriptor, so a high one shows that few are left.
    fn place_among_slow(&self) -> Option<OwnedSemaphorePermit> {
        let has_room = (self.socket.as_raw_fd() as u64) < open_files::limit() / 4 * 3;
        if has_room { self.places.slow.clone().try_acquire_owned().ok() } else { None }
    }

    /// Waits for the peer, unless it stays silent while others wait for its handshake slot.
    async fn unless_displaced<T>(&self, wait: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let displaced = async {
            sleep(SILENCE).await;
            let _ = self.places.waiting.subscribe().wait_for(|count| *count > 0).await;
        };
        tokio::select! {
            biased;
            result = wait => result,
            () = displaced => Err(too_slow()),
        }
    }
}

fn too_slow() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "it did not complete the handshake in time")
}
