//! The handshakes of a listener's new connections, on a thread of their own.
//!
//! A handshake takes about a millisecond of processor time, a hundred times a command. On its own thread, a storm of them delays no
//! reply and no heartbeat. Each has a deadline, and only so many go on at once; the other connections wait in the kernel.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::ports::{Accepted, Admit, Takes};
use crate::open_files;
use crate::stream::advance;
use crate::tls::session::Session;
use crate::tls::{Audience, Certificates, failure};

/// The time for a whole handshake.
const DEADLINE: Duration = Duration::from_secs(10);
/// A peer that is silent this long loses its place if others wait for one. On a port for both kinds, it is taken for plain.
const SILENCE: Duration = Duration::from_secs(2);
/// The most handshakes at once.
pub const MOST_HANDSHAKES: u64 = 512;
/// The first byte of every TLS connection. It begins neither a command nor a message of the bus.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The thread for handshakes, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Handshakes {
    runtime: Handle,
    places: Arc<Semaphore>,
    /// A connection waits for a place.
    is_crowded: watch::Sender<bool>,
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
            places: Arc::new(Semaphore::new((open_files::limit() / 8).clamp(4, MOST_HANDSHAKES) as usize)),
            is_crowded: watch::Sender::new(false),
            certificates,
            audience,
            _running: running,
        })
    }

    /// Waits for a place, and begins the handshake. `admit` gets the connection if that succeeds.
    pub async fn begin(&self, accepted: Accepted, takes: Takes, admit: Admit) {
        if self.places.available_permits() == 0 {
            self.is_crowded.send_replace(true);
        }
        let Ok(place) = self.places.clone().acquire_owned().await else { return };
        self.is_crowded.send_if_modified(std::mem::take);
        let (certificates, audience) = (self.certificates.clone(), self.audience);
        let is_crowded = self.is_crowded.subscribe();
        self.runtime.spawn(async move {
            let Accepted { peer, socket, .. } = accepted;
            let Ok(socket) = TcpStream::from_std(socket) else { return };
            let mut handshake = Handshake { socket: &socket, is_crowded, has_spoken: false };
            let done = timeout(DEADLINE, handshake.run(takes, || certificates.accept(audience))).await;
            match done.unwrap_or_else(|_| Err(too_slow())) {
                Ok(session) => {
                    let session = session.map(|session| Arc::new(Mutex::new(session)));
                    if let Ok(socket) = socket.into_std() {
                        admit(Accepted { peer, socket, session });
                    }
                }
                // Health checks connect, and leave without a word.
                Err(error) if handshake.has_spoken => failure::log(peer, &error),
                Err(_) => {}
            }
            drop(place);
        });
    }
}

struct Handshake<'a> {
    socket: &'a TcpStream,
    is_crowded: watch::Receiver<bool>,
    has_spoken: bool,
}

impl Handshake<'_> {
    /// Returns the session, or `None` for a plain connection that the port takes too.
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
        } else if self.unless_displaced(socket.peek(&mut first)).await? == 0 {
            return Err(failure::hung_up());
        }
        self.has_spoken = true;
        if first != [HANDSHAKE_RECORD] {
            return Err(io::Error::other(
                "it does not speak TLS, and this port takes nothing else. Turn TLS on there",
            ));
        }
        let mut session = begin()?;
        while let Some(interest) = advance(&mut session, socket)? {
            self.unless_displaced(socket.ready(interest)).await?;
        }
        Ok(Some(session))
    }

    /// Waits for the peer, unless it stays silent while others wait for its place.
    async fn unless_displaced<T>(&mut self, wait: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let displaced = async {
            sleep(SILENCE).await;
            let _ = self.is_crowded.wait_for(|is_crowded| *is_crowded).await;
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
