//! The way from this machine to a virtual IP, which decides what silence at that address proves. Nothing here sends a packet.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

/// The way from this machine to a virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The address is in this machine's network or in the master's, so it has to answer here.
    Near,
    /// Packets go to a router, which need not pass them on to the clients' network.
    Far,
    /// This machine cannot send to the address.
    None,
}

impl Route {
    pub(super) fn to(address: &str, master: &str) -> Route {
        let Ok(address) = address.parse::<IpAddr>() else { return Route::Near };
        // The master's netmask is not known, so the usual one stands in for it.
        let (any, usual_mask): (IpAddr, IpAddr) = match address {
            IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::from_bits(!0 << 8).into()),
            IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED.into(), Ipv6Addr::from_bits(!0 << 64).into()),
        };
        let is_beside_master = master.parse().is_ok_and(|master| share_network(address, master, usual_mask));
        if UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((address, 1))).is_err() {
            Route::None
        } else if is_beside_master || getifaddrs().into_iter().flatten().any(|own| leads_to(&own, address)) {
            Route::Near
        } else {
            Route::Far
        }
    }
}

fn leads_to(interface: &InterfaceAddress, address: IpAddr) -> bool {
    let ip = |socket: SockaddrStorage| match socket.as_sockaddr_in() {
        Some(socket) => Some(IpAddr::from(socket.ip())),
        None => Some(socket.as_sockaddr_in6()?.ip().into()),
    };
    let Some((own, mask)) = interface.address.and_then(ip).zip(interface.netmask.and_then(ip)) else {
        return false;
    };
    interface.flags.contains(InterfaceFlags::IFF_RUNNING) && share_network(address, own, mask)
}

fn share_network(one: IpAddr, other: IpAddr, mask: IpAddr) -> bool {
    match (one, other, mask) {
        (IpAddr::V4(one), IpAddr::V4(other), IpAddr::V4(mask)) => one & mask == other & mask,
        (IpAddr::V6(one), IpAddr::V6(other), IpAddr::V6(mask)) => one & mask == other & mask,
        _ => false,
    }
}
