//! The listening sockets: TCP on the addresses of `bind`, and a Unix socket if one is asked for.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_net::listen::{self, Addresses, ListenError, Listeners};
use tokio::net::{TcpListener, TcpStream, UnixListener};

use super::server::{Remote, Terms, serve};
use super::settings::Settings;
use crate::core::ClientId;

/// Opens all listening sockets.
pub(crate) fn bind(settings: &Settings) -> Result<Listeners, ListenError> {
    let &Settings { port, backlog, unixsocketperm, .. } = settings;
    Addresses {
        bind: &settings.bind,
        port,
        backlog,
        unixsocket: settings.unixsocket.as_deref(),
        unixsocketperm,
    }
    .listen()
}

/// Accepts clients for ever, in tasks of their own.
pub(crate) fn accept(listeners: Listeners, terms: Terms) {
    let (ids, terms) = (Arc::new(AtomicU64::new(1)), Arc::new(terms));
    for listener in listeners.tcp {
        tokio::spawn(accept_tcp(listener, ids.clone(), terms.clone()));
    }
    if let Some((listener, addr)) = listeners.unix {
        tokio::spawn(accept_unix(listener, addr, ids, terms));
    }
}

async fn accept_tcp(listener: TcpListener, ids: Arc<AtomicU64>, terms: Arc<Terms>) {
    loop {
        let (stream, peer) = listen::next(|| listener.accept()).await;
        if let Err(error) = welcome(&ids, stream, peer, &terms) {
            redoubt_wire::log::verbose!("Error registering the client {peer}: {error}");
        }
    }
}

fn welcome(ids: &AtomicU64, stream: TcpStream, peer: SocketAddr, terms: &Arc<Terms>) -> io::Result<()> {
    listen::tune(&stream, terms.keepalive_s);
    let local = stream.local_addr()?;
    let remote = Remote {
        addr: canonical(peer).to_string(),
        laddr: canonical(local).to_string(),
        fd: stream.as_raw_fd(),
        is_unix: false,
        is_local: peer.ip().to_canonical().is_loopback(),
    };
    serve(next(ids), remote, stream, terms);
    Ok(())
}

async fn accept_unix(listener: UnixListener, addr: String, ids: Arc<AtomicU64>, terms: Arc<Terms>) {
    loop {
        let (stream, _) = listen::next(|| listener.accept()).await;
        let fd = stream.as_raw_fd();
        let remote = Remote { addr: addr.clone(), laddr: addr.clone(), fd, is_unix: true, is_local: true };
        serve(next(&ids), remote, stream, &terms);
    }
}

fn next(ids: &AtomicU64) -> ClientId {
    ClientId(ids.fetch_add(1, Ordering::Relaxed))
}

/// IPv4 addresses that came through an IPv6 socket, as IPv4.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}
