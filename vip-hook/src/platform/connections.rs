//! Waits for the TCP connections of an address that leaves this host, and resets those that remain.
//!
//! Once the address is gone, this host cannot tell their clients anything. A client that waits for a reply sends nothing, so the
//! new holder does not reset it either, and it waits for its own timeout. Numbers and layouts are those of linux/inet_diag.h.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc::{AF_INET, AF_INET6, IPPROTO_TCP};

use super::netlink::message::Builder;
use super::netlink::{Connection, Family};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const ESTABLISHED: u32 = 1 << 1;
/// The state of a connection that the node has closed. Without the address, its client has not been told.
const FIN_WAIT1: u32 = 1 << 4;
/// The time limit for resetting connections. The next holder waits meanwhile, and so do the leases of other masters.
const LIMIT: Duration = Duration::from_millis(50);
/// The interval at which connections are counted while they end.
const POLL: Duration = Duration::from_millis(2);

/// Ports, addresses, interface and cookie of a socket.
type SocketId = [u8; 48];

/// Waits until no connection has the local address `address`, for `limit` at most.
pub(super) fn wait_for_end(address: IpAddr, limit: Duration) -> Result<(), Errno> {
    let deadline = Instant::now() + limit;
    let mut kernel = Connection::open(Family::Sockets, 0)?;
    while Instant::now() < deadline && !connections(&mut kernel, address, ESTABLISHED)?.is_empty() {
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Resets the connections whose local address is `address`, as many as [`LIMIT`] allows. It needs INET_DIAG_DESTROY in the kernel.
pub(super) fn reset(address: IpAddr) -> Result<(), Errno> {
    let deadline = Instant::now() + LIMIT;
    let mut kernel = Connection::open(Family::Sockets, 0)?;
    let open = connections(&mut kernel, address, ESTABLISHED | FIN_WAIT1)?;
    for (family, id) in open.iter().take_while(|_| Instant::now() < deadline) {
        match kernel.request(request(SOCK_DESTROY, *family, 0, id)) {
            // ENOENT means that the connection has ended meanwhile.
            Ok(()) | Err(Errno::ENOENT) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// The connections in these `states` whose local address is `address`, each with its socket's family.
fn connections(kernel: &mut Connection, address: IpAddr, states: u32) -> Result<Vec<(i32, SocketId)>, Errno> {
    let mut found = Vec::new();
    // For an IPv4 address, search IPv6 sockets too: they also accept IPv4 clients.
    for family in [AF_INET, AF_INET6].into_iter().skip(usize::from(address.is_ipv6())) {
        let dumped = kernel.dump(request(SOCK_DIAG_BY_FAMILY, family, states, &[0; 48]), |message| {
            let id = message.payload.get(4..).and_then(<[u8]>::first_chunk);
            found.extend(id.filter(|id| local_address(family, id) == Some(address)).map(|id| (family, *id)));
        });
        // A kernel without IPv6 may refuse the second search.
        if family == AF_INET || address.is_ipv6() {
            dumped?;
        }
    }
    Ok(found)
}

fn request(kind: u16, family: i32, states: u32, id: &SocketId) -> Builder {
    let fixed = [&[family as u8, IPPROTO_TCP as u8, 0, 0][..], &states.to_ne_bytes(), id].concat();
    Builder::one(kind, 0, &fixed, |_| ())
}

fn local_address(family: i32, id: &SocketId) -> Option<IpAddr> {
    Some(match family {
        AF_INET => Ipv4Addr::from(*id[4..].first_chunk::<4>()?).into(),
        _ => Ipv6Addr::from(*id[4..].first_chunk::<16>()?).to_canonical(),
    })
}
