//! The listening sockets: TCP on the addresses of `bind`, and a Unix socket if one is asked for.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_net::http;
use redoubt_net::listen::{self, Accepted, Addresses, Listeners, Ports};
use redoubt_net::tls::Certificates;
use tokio::net::UnixListener;

use super::Event;
use super::server::{Remote, Terms, serve};
use super::settings::{Network, Settings};
use crate::core::ClientId;

/// The TCP listeners, and the certificates that they share with the outgoing links.
#[derive(Debug)]
pub(crate) struct Sockets {
    pub(super) ports: Ports,
    pub(super) http: http::Server,
    pub(super) certificates: Certificates,
}

impl Sockets {
    /// The certificates of outgoing links, if those use TLS.
    pub(super) fn for_links(&self, network: &Network) -> Option<Certificates> {
        network.tls_replication.then(|| self.certificates.clone())
    }
}

/// The addresses to listen on. `network` is that of `settings`, or its planned replacement.
pub(crate) fn addresses<'a>(settings: &'a Settings, network: &'a Network) -> Addresses<'a> {
    Addresses {
        bind: &network.bind,
        port: network.port,
        tls_port: network.tls_port,
        backlog: settings.backlog,
        unixsocket: settings.unixsocket.as_deref(),
        unixsocketperm: settings.unixsocketperm,
        unixsocketgroup: &settings.unixsocketgroup,
    }
}

/// Accepts clients for as long as the result lives, in tasks of their own.
pub(crate) fn accept(
    listeners: Listeners,
    http: http::Server,
    certificates: Certificates,
    terms: Arc<Terms>,
) -> Sockets {
    let events = terms.events.clone();
    http.start(move |request| drop(events.send(Event::Http(request))));
    let ids = Arc::new(AtomicU64::new(1));
    if let Some((listener, addr)) = listeners.unix {
        tokio::spawn(accept_unix(listener, addr, ids.clone(), terms.clone()));
    }
    let runtime = tokio::runtime::Handle::current();
    listeners.tcp.start(move |accepted| {
        let (_within, peer) = (runtime.enter(), accepted.peer);
        if let Err(error) = welcome(&ids, accepted, &terms) {
            redoubt_wire::log::verbose!("Error registering the client {peer}: {error}");
        }
    });
    Sockets { ports: listeners.tcp, http, certificates }
}

fn welcome(ids: &AtomicU64, accepted: Accepted, terms: &Arc<Terms>) -> io::Result<()> {
    let peer = accepted.peer;
    let stream = accepted.register()?;
    listen::tune(&stream, terms.keepalive_s);
    let local = stream.tcp().local_addr()?;
    let remote = Remote {
        addr: canonical(peer).to_string(),
        laddr: canonical(local).to_string(),
        fd: stream.tcp().as_raw_fd(),
        is_unix: false,
        is_tls: stream.is_tls(),
        is_local: peer.ip().to_canonical().is_loopback(),
        certificate: stream.peer_certificate().map(Box::new),
    };
    serve(next(ids), remote, stream, terms);
    Ok(())
}

async fn accept_unix(listener: UnixListener, addr: String, ids: Arc<AtomicU64>, terms: Arc<Terms>) {
    loop {
        let (stream, _) = listen::next(|| listener.accept()).await;
        let fd = stream.as_raw_fd();
        let remote = Remote {
            addr: addr.clone(),
            laddr: addr.clone(),
            fd,
            is_unix: true,
            is_tls: false,
            is_local: true,
            certificate: None,
        };
        serve(next(&ids), remote, stream, &terms);
    }
}

fn next(ids: &AtomicU64) -> ClientId {
    ClientId(ids.fetch_add(1, Ordering::Relaxed))
}

/// Converts an IPv4 address that came through an IPv6 socket back to IPv4.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}
