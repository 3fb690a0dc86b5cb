//! A delay between hosts, without the kernel's netem, which many machines lack.
//!
//! Each delayed host has a *relay*: a further station on its side of the switch. The other hosts' neighbour tables name the
//! relay instead of the host. The relay holds each frame for a while, and then passes it on. So cuts and firewalls work
//! as they do without a delay, and the lab's own clients reach all hosts at once.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, bind, setsockopt, socket, sockopt};
use nix::{setsockopt_impl, sockopt_impl};

use super::{Host, Mac, Net};
use crate::error::{LabError, Result};

/// The size of the header that tells of a frame's unfinished checksum and segmentation.
const OFFLOAD_HEADER: usize = 10;
/// Room for the largest frame that the kernel has not yet cut into segments.
const FRAME_BYTES: usize = 66_000;
/// The most frames that wait in a relay. Further ones wait in its socket, or are lost.
const HELD_FRAMES: usize = 4_096;

sockopt_impl!(OffloadHeader, SetOnly, libc::SOL_PACKET, libc::PACKET_VNET_HDR, bool);

impl Net {
    /// Delays the packets between the first `hosts` hosts by half of `round_trip`. Call this before [`Net::join`].
    pub fn delay(&mut self, hosts: usize, round_trip: Duration) -> Result<()> {
        for host in &mut self.hosts[..hosts] {
            let (port, end) = (format!("{}-relay", host.port), format!("{}-end", host.port));
            self.switch.ip_batch([
                format!("link add {port} type veth peer name {end}"),
                format!("link set {port} up"),
                format!("link set {end} arp off up"),
            ])?;
            host.relay_port = Some(port);
            start_relay(open(&end)?, host.relay_mac(), host.mac, round_trip / 2)?;
        }
        self.heal()
    }
}

impl Host {
    /// The link-layer address to which `sender` sends its packets for this host.
    pub(super) fn mac_for(&self, sender: &Host) -> Mac {
        if self.relay_port.is_some() && sender.relay_port.is_some() { self.relay_mac() } else { self.mac }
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
fn start_relay(mut input: File, own: Mac, host: Mac, delay: Duration) -> Result<()> {
    let mut output = input.try_clone().map_err(LabError::io("cannot start a relay"))?;
    let (hold, held) = sync_channel(HELD_FRAMES);
    std::thread::spawn(move || {
        let mut buffer = vec![0; FRAME_BYTES];
        while let Ok(length) = input.read(&mut buffer) {
            if buffer[OFFLOAD_HEADER..].starts_with(&own) {
                buffer[OFFLOAD_HEADER..][..12].copy_from_slice([host, own].as_flattened());
                let _ = hold.send((Instant::now() + delay, buffer[..length].to_vec()));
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
