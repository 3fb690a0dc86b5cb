//! Leases of ports, so that nobody else takes a port before a server has bound it.
//!
//! Asking the system for "any free port" and giving the answer to a child is a race:
//! until the child binds, the next one asking, or any outgoing connection, may be given
//! the same. A lease closes it from both sides. The ports come from below the system's
//! ephemeral range, where no outgoing connection lands; and every process that leases
//! one holds an abstract Unix socket named after it, which the kernel frees when that
//! process ends, however it ends. What remains, a stranger's server with a fixed port in
//! our range, shows when the child fails to bind, and then another lease is taken.
//!
//! A cluster's bus is at port + 10000, so a cluster node leases both ports.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixListener};

use crate::error::{LabError, Result};

const FIRST: u16 = 11_000;
pub(crate) const BUS_OFFSET: u16 = 10_000;
const ATTEMPTS: usize = 500;

/// The right to one loopback port, held until dropped.
#[derive(Debug)]
pub struct PortLease {
    port: u16,
    _claims: Vec<UnixListener>,
}

impl PortLease {
    /// Leases a port on which nothing listens.
    pub fn take() -> Result<PortLease> {
        PortLease::with_offsets(&[0], ephemeral_start())
    }

    /// Leases a port and the port of its cluster bus.
    pub fn take_with_bus() -> Result<PortLease> {
        PortLease::with_offsets(&[0, BUS_OFFSET], (ephemeral_start() - BUS_OFFSET).max(FIRST + 1_000))
    }

    fn with_offsets(offsets: &[u16], end: u16) -> Result<PortLease> {
        let free = |port| claim(port).filter(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok());
        for _ in 0..ATTEMPTS {
            let port = rand::random_range(FIRST..end);
            if let Some(claims) = offsets.iter().map(|offset| free(port + offset)).collect() {
                return Ok(PortLease { port, _claims: claims });
            }
        }
        Err(LabError::Other(format!(
            "found no free loopback port between {FIRST} and {end} in {ATTEMPTS} attempts: \
             stop some of the servers that listen there (`ss -ltn` lists them)"
        )))
    }

    /// The leased port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The loopback address with this port.
    pub fn addr(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }
}

fn claim(port: u16) -> Option<UnixListener> {
    let name = UnixAddr::from_abstract_name(format!("redoubt-lab-port-{port}")).ok()?;
    UnixListener::bind_addr(&name).ok()
}

/// The first of the system's ephemeral ports, at most 32768.
fn ephemeral_start() -> u16 {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let start: u16 = range.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(32_768);
    // On a machine whose ephemeral ports start very low, rely on probing the port alone.
    if start > FIRST + 1_000 { start.min(32_768) } else { 32_768 }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn leases_are_distinct_and_free() {
        let leases: Vec<_> = (0..50).map(|_| PortLease::take().unwrap()).collect();
        let ports: HashSet<_> = leases.iter().map(PortLease::port).collect();
        assert_eq!(ports.len(), leases.len());
        for lease in &leases {
            TcpListener::bind(lease.addr()).unwrap();
        }
    }

    #[test]
    fn a_claim_is_exclusive_until_dropped() {
        let lease = PortLease::take().unwrap();
        let port = lease.port();
        assert!(claim(port).is_none());
        drop(lease);
        assert!(claim(port).is_some());
    }
}
