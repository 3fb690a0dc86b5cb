//! A program's TCP listeners, which can change while it runs, and the connections that they accept.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::handshakes::Handshakes;
use super::{ListenError, bind_tcp, is_missing_address, next};
use crate::open_files;
use crate::stream::Stream;
use crate::tls::session::Session;
use crate::tls::{Audience, Certificate, Certificates};

/// The kinds of connection that a port accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    /// The port accepts only plain connections.
    Plain,
    /// The port accepts only TLS connections.
    Tls,
    /// The port accepts plain and TLS connections, told apart by their first byte.
    Both,
}

/// A new connection whose handshake, if it has one, is complete. It belongs to no thread's event loop yet.
#[derive(Debug)]
pub struct Accepted {
    /// The address of the connection's peer.
    pub peer: SocketAddr,
    pub(super) socket: std::net::TcpStream,
    pub(super) session: Option<Arc<Mutex<Session>>>,
}

impl Accepted {
    /// The socket, for its addresses and options.
    pub fn tcp(&self) -> &std::net::TcpStream {
        &self.socket
    }

    /// Whether the connection is encrypted.
    pub fn is_tls(&self) -> bool {
        self.session.is_some()
    }

    /// The certificate that the peer has shown, which has been verified.
    pub fn peer_certificate(&self) -> Option<Certificate> {
        self.session.as_ref()?.lock().peer_certificate()
    }

    /// Registers the connection with the event loop of the current runtime.
    pub fn register(self) -> io::Result<Stream> {
        Ok(Stream::new(TcpStream::from_std(self.socket)?, self.session))
    }
}

pub(super) type Admit = Arc<dyn Fn(Accepted) + Send + Sync>;

/// The TCP listeners for one kind of peer: clients or members. Dropping this value closes them.
pub struct Ports {
    runtime: Handle,
    certificates: Certificates,
    audience: Audience,
    admit: watch::Sender<Option<Admit>>,
    handshakes: Option<Arc<Handshakes>>,
    open: Vec<Open>,
}

/// A configured listener: an address of `bind`, a port, and the kinds of connection that it accepts.
#[derive(Clone, Debug)]
struct Wanted {
    host: String,
    port: u16,
    takes: Takes,
}

struct Open {
    wanted: Wanted,
    /// The listening socket, which is taken out to close it at once; its task may end later.
    socket: Arc<Mutex<Option<TcpListener>>>,
    task: AbortHandle,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.socket.lock().take();
        self.task.abort();
    }
}

impl std::fmt::Debug for Ports {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.open.iter().map(|open| &open.wanted)).finish()
    }
}

impl Ports {
    /// Creates an empty set of listeners, which will accept on `runtime`.
    pub fn new(runtime: Handle, certificates: Certificates, audience: Audience) -> Ports {
        Ports {
            runtime,
            certificates,
            audience,
            admit: watch::Sender::new(None),
            handshakes: None,
            open: Vec::new(),
        }
    }

    /// Listens on each of `ports` of each address of `bind`, and nowhere else. A socket that is still wanted stays open, with the
    /// connections that wait in it. After an error the listeners are as before.
    ///
    /// An address that starts with `-` may be missing, and is served as soon as it appears. So a program can wait for a
    /// virtual address without listening on every other address as well.
    pub fn listen(
        &mut self,
        bind: &[String],
        ports: &[(u16, Takes)],
        backlog: u32,
    ) -> Result<(), ListenError> {
        let wanted = ports.iter().flat_map(|&(port, takes)| {
            bind.iter().map(move |host| Wanted { host: host.clone(), port, takes })
        });
        let before: Vec<_> = self.open.iter().map(|open| open.wanted.clone()).collect();
        self.change_to(wanted.collect(), backlog).inspect_err(|_| {
            if let Err(error) = self.change_to(before, backlog) {
                redoubt_wire::warning!("The earlier listeners could not be opened again. {error}");
            }
        })
    }

    /// Begins to accept connections. `admit` is called with each, on the runtime's thread or on that of the handshakes.
    pub fn start(&self, admit: impl Fn(Accepted) + Send + Sync + 'static) {
        self.admit.send_replace(Some(Arc::new(admit)));
    }

    /// Closes all listeners.
    pub fn close(&mut self) {
        self.open.clear();
    }

    /// The addresses that are listened on.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.open.iter().filter_map(|open| open.socket.lock().as_ref()?.local_addr().ok()).collect()
    }

    fn change_to(&mut self, wanted: Vec<Wanted>, backlog: u32) -> Result<(), ListenError> {
        let runtime = self.runtime.clone();
        let _within = runtime.enter();
        let is_same = |a: &Wanted, b: &Wanted| a.host == b.host && a.port == b.port;
        // Close unwanted listeners first, since a new address may overlap an old one.
        self.open.retain(|open| wanted.iter().any(|wanted| is_same(wanted, &open.wanted)));
        for wanted in wanted {
            let (host, optional) =
                wanted.host.strip_prefix('-').map_or((&*wanted.host, false), |host| (host, true));
            let failed = |source| ListenError::Tcp { host: host.into(), port: wanted.port, source };
            if wanted.takes != Takes::Plain && self.handshakes.is_none() {
                let started = Handshakes::start(self.certificates.clone(), self.audience).map_err(failed)?;
                self.handshakes = Some(Arc::new(started));
            }
            let kept = match self.open.iter().position(|open| is_same(&open.wanted, &wanted)) {
                Some(at) if self.open[at].wanted.takes == wanted.takes => continue,
                Some(at) => self.open.remove(at).socket.lock().take(),
                None => None,
            };
            let socket = match kept.map_or_else(|| bind_tcp(host, wanted.port, backlog, optional), Ok) {
                Ok(socket) => Arc::new(Mutex::new(Some(socket))),
                Err(source) if optional && is_missing_address(&source) => continue,
                Err(source) => return Err(failed(source)),
            };
            let handshakes = self.handshakes.clone().filter(|_| wanted.takes != Takes::Plain);
            let task =
                runtime.spawn(accept(socket.clone(), wanted.takes, handshakes, self.admit.subscribe()));
            self.open.push(Open { wanted, socket, task: task.abort_handle() });
        }
        Ok(())
    }
}

async fn accept(
    socket: Arc<Mutex<Option<TcpListener>>>,
    takes: Takes,
    handshakes: Option<Arc<Handshakes>>,
    mut admit: watch::Receiver<Option<Admit>>,
) {
    let Some(admit) = admit.wait_for(Option::is_some).await.ok().and_then(|admit| admit.clone()) else {
        return;
    };
    let poll =
        |cx: &mut std::task::Context<'_>| socket.lock().as_ref().map_or(Poll::Pending, |s| s.poll_accept(cx));
    loop {
        let (stream, peer) = next(|| poll_fn(poll)).await;
        // Set `TCP_NODELAY` before the TLS handshake, which consists of small messages too.
        let _ = stream.set_nodelay(true);
        let Ok(socket) = stream.into_std() else { continue };
        let accepted = Accepted { peer, socket, session: None };
        match &handshakes {
            None => admit(accepted),
            Some(_) if open_files::is_among_last(accepted.socket.as_raw_fd()) => {}
            Some(handshakes) => handshakes.begin(accepted, takes, admit.clone()).await,
        }
    }
}
