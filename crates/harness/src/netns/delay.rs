//! A delay and a limited bandwidth between hosts, without the kernel's netem, which many machines lack.
//!
//! Each delayed host has a *relay*: a further station on its side of the switch. The other hosts' neighbour tables name the
//! relay instead of the host, unless they are in its zone. The relay holds each frame for a while, and then passes it on. So cuts
//! and firewalls work as they do without a delay, and the lab's own clients reach all hosts at once.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, bind, setsockopt, socket, sockopt};
use nix::{setsockopt_impl, sockopt_impl};
use parking_lot::Mutex;

use super::{Host, Mac, Net};
use crate::error::{LabError, Result};

/// The size of the header that tells of a frame's unfinished checksum and segmentation.
const OFFLOAD_HEADER: usize = 10;
/// Room for the largest frame that the kernel has not yet cut into segments.
const FRAME_BYTES: usize = 66_000;
/// The most frames that wait in a relay. Further ones wait in its socket, or are lost.
const HELD_FRAMES: usize = 4_096;
/// How long a frame may queue for a full line before it is dropped.
const LONGEST_QUEUE: Duration = Duration::from_millis(200);

sockopt_impl!(OffloadHeader, SetOnly, libc::SOL_PACKET, libc::PACKET_VNET_HDR, bool);

/// The line into a zone, which the relays of its hosts share.
#[derive(Debug)]
pub(super) struct Inlet {
    kbit: Option<u64>,
    /// The moment at which the last frame has passed.
    busy_until: Instant,
}

impl Inlet {
    /// The moment at which a frame has passed, or none if it is dropped.
    fn admit(&mut self, bytes: usize) -> Option<Instant> {
        let start = self.busy_until.max(Instant::now());
        if start > Instant::now() + LONGEST_QUEUE {
            return None;
        }
        self.busy_until =
            start + Duration::from_nanos(self.kbit.map_or(0, |kbit| bytes as u64 * 8_000_000 / kbit));
        Some(self.busy_until)
    }
}

impl Net {
    /// Delays the packets between zones by half of `round_trip`. `zones` has the zone of each of the first hosts, and the others
    /// are not delayed. Call this before [`Net::join`].
    pub fn delay(&mut self, zones: &[usize], round_trip: Duration) -> Result<()> {
        let new_inlet = |_| Arc::new(Mutex::new(Inlet { kbit: None, busy_until: Instant::now() }));
        let inlets = Vec::from_iter((0..=zones.iter().copied().max().unwrap_or(0)).map(new_inlet));
        for (host, zone) in self.hosts.iter_mut().zip(zones) {
            let (port, end) = (format!("{}-relay", host.port), format!("{}-end", host.port));
            self.switch.ip_batch([
                format!("link add {port} type veth peer name {end}"),
                format!("link set {port} up"),
                format!("link set {end} arp off up"),
            ])?;
            host.relay_port = Some(port);
            host.inlet = Some(inlets[*zone].clone());
            start_relay(open(&end)?, host.relay_mac(), host.mac, inlets[*zone].clone(), round_trip / 2)?;
        }
        self.heal()
    }

    /// Limits what enters each zone of [`Net::delay`] to `kbit` kbit/s, or removes the limit.
    pub fn limit_lines(&self, kbit: Option<u64>) {
        self.hosts.iter().flat_map(|host| &host.inlet).for_each(|inlet| inlet.lock().kbit = kbit);
    }
}

impl Host {
    /// The link-layer address to which `sender` sends its packets for this host.
    pub(super) fn mac_for(&self, sender: &Host) -> Mac {
        match (&self.inlet, &sender.inlet) {
            (Some(own), Some(other)) if !Arc::ptr_eq(own, other) => self.relay_mac(),
            _ => self.mac,
        }
    }

    /// No interface has this address, so the kernel itself ignores such frames.
    fn relay_mac(&self) -> Mac {
        [2, 0, 0, 0, 2, self.mac[5]]
    }
}

/// Opens a socket for the IPv4 frames of an interface.
fn open(interface: &str) -> Result<File> {
    let failed = || LabError::errno(format!("cannot relay the frames of {interface}"));
    let own = getifaddrs().map_err(failed())?.filter(|entry| entry.interface_name == interface);
    let address = own.filter_map(|entry| entry.address?.as_link_addr().copied()).next();
    let address = address.ok_or(nix::Error::ENODEV).map_err(failed())?;
    let socket = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::EthIp)
        .map_err(failed())?;
    setsockopt(&socket, OffloadHeader, &true)
        .and_then(|()| setsockopt(&socket, sockopt::RcvBuf, &(HELD_FRAMES * FRAME_BYTES)))
        .and_then(|()| bind(socket.as_raw_fd(), &address))
        .map_err(failed())?;
    Ok(socket.into())
}

/// Starts the two threads of a relay. They end when its interface is deleted.
fn start_relay(
    mut input: File,
    own: Mac,
    host: Mac,
    inlet: Arc<Mutex<Inlet>>,
    delay: Duration,
) -> Result<()> {
    let mut output = input.try_clone().map_err(LabError::io("cannot start a relay"))?;
    let (hold, held) = sync_channel(HELD_FRAMES);
    std::thread::spawn(move || {
        let mut buffer = vec![0; FRAME_BYTES];
        while let Ok(length) = input.read(&mut buffer) {
            let is_for_us = buffer[OFFLOAD_HEADER..].starts_with(&own);
            if let Some(passed) = is_for_us.then(|| inlet.lock().admit(length)).flatten() {
                buffer[OFFLOAD_HEADER..][..12].copy_from_slice([host, own].as_flattened());
                let _ = hold.send((passed + delay, buffer[..length].to_vec()));
            }
        }
    });
    std::thread::spawn(move || {
        for (due, frame) in held {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            // A frame that cannot be sent is lost, as on a real link.
            let _ = output.write(&frame);
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_queue_for_a_slow_line_and_are_dropped_when_it_is_full() {
        let start = Instant::now() + LONGEST_QUEUE / 2;
        let mut inlet = Inlet { kbit: Some(8), busy_until: start };
        assert!(inlet.admit(60_000) >= Some(start + Duration::from_secs(60)));
        assert_eq!(inlet.admit(1), None);
    }
}
