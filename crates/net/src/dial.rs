//! Outgoing connections. They set `TCP_NODELAY`, since every protocol of the suite waits for answers to small messages.
//!
//! These functions have no timeout: each protocol has its own, and drops the attempt when that is over.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::fd::AsFd;

use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

use crate::stream::Stream;
use crate::tls::Certificates;

/// Connects to the first address of `host` that accepts. `source` is `bind-source-addr`. With `tls`, the connection is encrypted.
pub async fn to_host(
    host: &str,
    port: u16,
    source: Option<IpAddr>,
    tls: Option<&Certificates>,
) -> io::Result<Stream> {
    to_any(tokio::net::lookup_host((host, port)).await?, source, tls).await
}

/// Connects to the first of `addresses` that accepts; the error is that of the last.
///
/// If this host lacks the address `source`, the system chooses another, as in Redis.
pub async fn to_any(
    addresses: impl IntoIterator<Item = SocketAddr>,
    source: Option<IpAddr>,
    tls: Option<&Certificates>,
) -> io::Result<Stream> {
    let mut failure = no_address();
    for address in addresses {
        match (connect(address, source).await, tls) {
            (Ok(socket), None) => return Ok(socket.into()),
            (Ok(socket), Some(certificates)) => return Stream::secure(socket, certificates).await,
            (Err(error), _) => failure = error,
        }
    }
    Err(failure)
}

/// The address of a host, by the system's resolver, which may block. A server rarely listens on both families: IPv4 comes first.
pub fn address_of(host: &str) -> io::Result<IpAddr> {
    (host, 0)
        .to_socket_addrs()?
        .map(|address| address.ip())
        .min_by_key(IpAddr::is_ipv6)
        .ok_or_else(no_address)
}

async fn connect(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    let source = source.filter(|source| source.is_ipv4() == address.is_ipv4());
    let unbound = source.and_then(|source| Some((source, bind_address(&socket, (source, 0).into()).err()?)));
    let stream = socket.connect(address).await?;
    if let Some((source, error)) = unbound {
        redoubt_wire::warning!(
            "bind-source-addr {source}: {error}. The connection to {address} has another address."
        );
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Chooses the address from which a socket connects. The kernel then picks the port when it knows the destination, so
/// connections to different peers share ports. Otherwise a host of a large cluster would run out of them.
pub(crate) fn bind_address(socket: &impl AsFd, source: SocketAddr) -> io::Result<()> {
    // A kernel without the option binds a port of its own, which works until there are none left.
    let _ = setsockopt(socket, sockopt::IpBindAddressNoPort, &true);
    SockRef::from(socket).bind(&source.into())
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::AddrNotAvailable, "the name has no address")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_source_address_takes_no_port_before_the_destination_is_known() {
        let socket = TcpSocket::new_v4().unwrap();
        bind_address(&socket, "127.0.0.7:0".parse().unwrap()).unwrap();
        assert_eq!(socket.local_addr().unwrap().to_string(), "127.0.0.7:0");
    }

    #[tokio::test]
    async fn a_connection_comes_from_the_source_address_if_this_host_has_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        for (source, used) in [("127.0.0.7", "127.0.0.7"), ("192.0.2.1", "127.0.0.1"), ("::1", "127.0.0.1")] {
            let stream = to_host("127.0.0.1", port, source.parse().ok(), None).await.unwrap();
            assert_eq!(stream.tcp().local_addr().unwrap().ip().to_string(), used);
            assert!(stream.tcp().nodelay().unwrap());
        }
    }
}
