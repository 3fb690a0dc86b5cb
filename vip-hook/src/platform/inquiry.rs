//! Asks the network whether another machine has an address, and changes nothing on this host.

use std::net::IpAddr;
use std::time::Duration;

use super::error::{PlatformError, Result};
use super::frames::{self, Mac};
use super::interfaces::Interfaces;
use super::links::Link;
use super::packet::{Heard, PacketSocket};

/// The number of probes, of which some may be lost.
const PROBES: usize = 3;
/// The wait for an answer to each probe.
const WAIT: Duration = Duration::from_millis(200);

/// The link-layer address of another machine that answers for `ip` on `link`. Needs CAP_NET_RAW, and a tokio runtime.
pub async fn who_has(ip: IpAddr, link: &Link, own: &Interfaces) -> Result<Option<Mac>> {
    let failure = format!("cannot ask for {ip} on {}", link.name);
    let refused = |why| Err(PlatformError::Refused(format!("{failure}: the interface {why}; see `ip link`")));
    let Some(mac) = link.mac.filter(|mac| *mac != [0; 6]) else { return refused("is no Ethernet") };
    if !link.carrier {
        return refused("has no carrier");
    }
    let socket = PacketSocket::open(ip, &[ip])?;
    for _ in 0..PROBES {
        socket.send(link.index, &frames::probe(ip, mac)).map_err(PlatformError::kernel(failure.clone()))?;
        let until = tokio::time::Instant::now() + WAIT;
        while let Ok(heard) = tokio::time::timeout_at(until, socket.heard()).await {
            let Heard { interface, claim } = heard?;
            let is_own = own.links.iter().any(|link| link.mac == Some(claim.by));
            if (interface, claim.address) == (link.index, ip) && !is_own {
                return Ok(Some(claim.by));
            }
        }
    }
    Ok(None)
}
