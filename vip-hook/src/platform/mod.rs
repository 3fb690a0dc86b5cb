//! Linux: addresses, the kernel's lease, ARP and neighbour discovery, behind one interface.
//!
//! [`Platform`] does what the state machine wants done to this host and tells it what happens there. Its calls are
//! short exchanges with the kernel; only [`Platform::next`] and [`Platform::drain`] wait. It needs CAP_NET_ADMIN and CAP_NET_RAW, no program
//! of the system, and a tokio runtime with I/O.
//!
//! - [`fence`]: the kernel itself ends an address's traffic when its lease is over.
//! - [`addresses`]: adds, renews and removes them; their lifetime is the second line of defence.
//! - [`packet`] with [`frames`]: announcements, probes, and the claims of others.
//! - [`monitor`]: what else changes interfaces and addresses.
//! - [`interfaces`]: which interface is on an address's network.
//! - [`inquiry`]: whether another machine has an address, for `probe`.
//! - [`facts`] and [`capabilities`]: what `check` inspects.

pub mod addresses;
pub mod capabilities;
mod connections;
pub mod error;
pub mod facts;
pub mod fence;
pub mod frames;
pub mod inquiry;
pub mod interfaces;
pub mod links;
pub mod monitor;
pub mod netlink;
pub mod packet;
mod sys;

use std::collections::{HashMap, HashSet};
use std::future::pending;
use std::net::IpAddr;
use std::time::Duration;

use nix::errno::Errno;

use self::addresses::{Addresses, Assigned, place};
pub use self::error::{PlatformError, Result};
pub use self::fence::Fence;
use self::frames::{Frame, Mac};
use self::links::Link;
use self::monitor::Monitor;
use self::netlink::{Connection, Family};
use self::packet::{Heard, PacketSocket};
use crate::clock;
use crate::core::types::{AddressState, Now, VirtualAddress};

/// By how much the kernel may end an address's lifetime early: it rounds its timers (`ADDRCONF_TIMER_FUZZ`, a quarter
/// of a second).
const LIFETIME_FUZZ: Duration = Duration::from_millis(300);
/// By how much the kernel may end an address's lifetime late: its work is put off to the next whole second.
const LIFETIME_DELAY_S: u32 = 1;
/// The longest wait for an address's connections to end before it is released.
const DRAIN: Duration = Duration::from_millis(100);
/// The part of every lease that a wait for connections leaves untouched, so that other masters' leases are renewed in time.
const DRAIN_RESERVE: Duration = Duration::from_millis(150);
/// The number of attempts to read a list that changes while it is read.
const LIST_ATTEMPTS: usize = 10;

/// This Linux host's operations on virtual addresses.
#[derive(Debug)]
pub struct Platform {
    watched: Vec<VirtualAddress>,
    monitor: Monitor,
    addresses: Addresses,
    fence: Result<fence::Kernel, String>,
    /// The interfaces on which the fence is installed, with the index that each had.
    fenced: HashMap<String, u32>,
    /// Until when the kernel keeps each address by its lifetime alone.
    kept: HashMap<VirtualAddress, Now>,
    /// The addresses that this process has held, and whose connections it has not reset since.
    served: HashSet<IpAddr>,
    arp: Option<PacketSocket>,
    ndp: Option<PacketSocket>,
}

/// An event on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// An address or its interface changed; also reported once for each address after [`Platform::configure`].
    Address {
        /// The virtual address that changed.
        address: VirtualAddress,
        /// The address's current state.
        state: AddressState,
    },
    /// Another host has claimed one of the virtual addresses.
    Claimed {
        /// The virtual address that the other host claims.
        address: VirtualAddress,
        /// The other host's link-layer address.
        by: Mac,
    },
}

impl Platform {
    /// Opens all sockets to the kernel and installs the fence for these addresses. No address is touched. Fails without
    /// CAP_NET_RAW or netlink; without nf_tables it goes on, and [`Platform::fence`] says so.
    ///
    /// Without addresses, the fence of a predecessor stays as it is until [`Platform::configure`] says what to guard:
    /// what that left on the host must not answer meanwhile.
    pub fn open(watched: Vec<VirtualAddress>) -> Result<Platform> {
        let requests = Connection::open(Family::Route, 0)
            .map_err(PlatformError::kernel("cannot open a netlink socket for addresses"))?;
        let mut platform = Platform {
            watched: Vec::new(),
            monitor: Monitor::open(Vec::new())?,
            addresses: Addresses::open(requests),
            fence: fence::Kernel::open(),
            fenced: HashMap::new(),
            kept: HashMap::new(),
            served: HashSet::new(),
            arp: None,
            ndp: None,
        };
        if !watched.is_empty() {
            platform.configure(watched)?;
        }
        Ok(platform)
    }

    /// Watches and fences these addresses from now on. Those that stay are not touched; drop the others before.
    pub fn configure(&mut self, watched: Vec<VirtualAddress>) -> Result<()> {
        let all: Vec<IpAddr> = watched.iter().map(|address| address.address).collect();
        for (is_v4, socket) in [(true, &mut self.arp), (false, &mut self.ndp)] {
            *socket = match (all.iter().find(|address| address.is_ipv4() == is_v4), socket.take()) {
                (None, _) => None,
                (Some(like), None) => Some(PacketSocket::open(*like, &all)?),
                (Some(_), Some(socket)) => {
                    socket.watch(&all)?;
                    Some(socket)
                }
            };
        }
        self.monitor.watch(watched.clone())?;
        self.kept.retain(|address, _| watched.contains(address));
        let unused: Vec<String> = self
            .fenced
            .keys()
            .filter(|name| !watched.iter().any(|address| address.interface == **name))
            .cloned()
            .collect();
        self.watched = watched;
        self.raise_fence()?;
        if let Ok(fence) = &mut self.fence {
            for interface in unused {
                fence.remove_chains(&interface);
            }
        }
        Ok(())
    }

    /// The protection that the kernel gives if the agent dies while it holds an address under a lease of this length.
    pub fn fence(&self, lease: Duration) -> Fence {
        match &self.fence {
            Ok(kernel) => Fence::Kernel { shortcomings: kernel.shortcomings() },
            Err(reason) => Fence::Unavailable {
                reason: reason.clone(),
                worst_case_s: lifetime_s(lease) + LIFETIME_DELAY_S,
            },
        }
    }

    /// Lets this host answer for an address until `until`, adding it if it is not there; also renews. After `until`
    /// the kernel ends its traffic.
    pub fn hold(&mut self, address: &VirtualAddress, until: Now) -> Result<()> {
        self.monitor.catch_up()?;
        let link = self.link_of(address)?;
        let interface = link.index;
        if let Ok(fence) = &mut self.fence {
            let is_flushed = fence.take_doubt() && fence.is_flushed();
            if is_flushed || self.fenced.get(&address.interface) != Some(&interface) {
                self.raise_fence()?;
            }
            match self.open_fence(address, until) {
                // ENOENT means that another program flushed the host's nf_tables rules, so install the fence again.
                Err(error) if error.is(Errno::ENOENT) => {
                    self.raise_fence()?;
                    self.open_fence(address, until)?;
                }
                other => other?,
            }
        }
        let kept = self.keep(address, interface, until);
        if kept.is_err() {
            // Ignore an error from closing the fence: the first failure is the one to report.
            let _ = self.close_fence(address);
        } else {
            self.served.insert(address.address);
        }
        kept
    }

    /// Prepares the release of an address: refuses new connections, and gives the node a moment to answer and close
    /// the others. The wait stays within the lease, so it changes nothing about who may hold the address.
    pub fn drain(&mut self, address: &VirtualAddress) {
        let Ok(fence) = &mut self.fence else { return };
        let Some(first_end) = fence.first_end().filter(|_| fence.is_open(address.address)) else { return };
        let limit = first_end.saturating_sub(clock::now() + DRAIN_RESERVE).min(DRAIN);
        // Ignore errors: the release then resets the connections.
        if !limit.is_zero() && fence.refuse_connections(address.address, limit + fence::SHORTEST).is_ok() {
            let _ = connections::wait_for_end(address.address, limit);
        }
    }

    /// Stops answering for an address at once, resets its connections, and removes it where this program had added it.
    pub fn release(&mut self, address: &VirtualAddress) -> Result<()> {
        let was_served = self.served.remove(&address.address);
        if was_served && let Ok(fence) = &mut self.fence {
            fence.reject(address.address);
        }
        let closed = self.close_fence(address);
        if was_served && self.fence.is_ok() {
            // Ignore errors: without resets, clients find out by their timeouts.
            let _ = self.put_behind_fence(address);
            let _ = connections::reset(address.address);
        }
        self.remove(address).and(closed)
    }

    /// Stops answering for an address at once, but leaves its connections alone. They go on if it is held again.
    ///
    /// The address is removed, since a reload of the firewall would take its fence away, perhaps when no agent runs.
    pub fn suspend(&mut self, address: &VirtualAddress) -> Result<()> {
        let closed = self.close_fence(address);
        let removed = self.remove(address);
        removed.and(closed).and_then(|()| self.mend_fence(address))
    }

    /// Closes the fence even if another program has flushed its rules. Without one table, the others could not be closed.
    fn mend_fence(&mut self, address: &VirtualAddress) -> Result<()> {
        self.raise_fence()?;
        self.close_fence(address)
    }

    /// Adds a suspended address again without letting it answer. The kernel can end a connection only from an address
    /// that it has.
    fn put_behind_fence(&mut self, address: &VirtualAddress) -> Result<()> {
        if self.state(address)?.present || !self.fence.as_ref().is_ok_and(fence::Kernel::is_complete) {
            return Ok(());
        }
        self.mend_fence(address)?;
        let interface = self.link_of(address)?.index;
        self.keep(address, interface, clock::now())
    }

    fn remove(&mut self, address: &VirtualAddress) -> Result<()> {
        self.kept.remove(address);
        let caught_up = self.monitor.catch_up();
        let there: Vec<Assigned> = self.monitor.assigned(address.address).cloned().collect();
        for found in there.iter().filter(|found| found.is_ours()) {
            self.addresses.remove(found)?;
        }
        caught_up?;
        Ok(())
    }

    /// Announces that an address is at this host, once.
    pub fn announce(&mut self, address: &VirtualAddress) -> Result<()> {
        self.monitor.catch_up()?;
        let (interface, mac) = self.sender(address, "announce")?;
        for frame in frames::announcement(address.address, mac) {
            self.send(address, interface, &frame, "announce")?;
        }
        Ok(())
    }

    /// Asks once whether any other host has an address; answers come as [`Event::Claimed`].
    pub fn probe(&mut self, address: &VirtualAddress) -> Result<()> {
        self.monitor.catch_up()?;
        let (interface, mac) = self.sender(address, "probe")?;
        self.send(address, interface, &frames::probe(address.address, mac), "probe")
    }

    /// Waits for the host's next event. Cancel-safe: the future may be dropped without losing an event.
    pub async fn next(&mut self) -> Result<Event> {
        loop {
            let heard = tokio::select! {
                biased;
                changed = self.monitor.changed() => {
                    let (address, state) = changed?;
                    return Ok(Event::Address { address, state });
                }
                heard = heard(self.arp.as_ref()) => heard?,
                heard = heard(self.ndp.as_ref()) => heard?,
            };
            let Heard { interface, claim } = heard;
            let claimed = self.watched.iter().find(|watched| {
                watched.address == claim.address
                    && self.monitor.link(&watched.interface).is_some_and(|link| link.index == interface)
            });
            if let Some(address) = claimed
                && !self.monitor.is_own_mac(claim.by)
            {
                return Ok(Event::Claimed { address: address.clone(), by: claim.by });
            }
        }
    }

    /// The current state of a virtual address on this host.
    pub fn state(&mut self, address: &VirtualAddress) -> Result<AddressState> {
        self.monitor.catch_up()?;
        Ok(self.monitor.state(address))
    }

    /// The addresses that a previous agent left on this host, on whichever interface.
    pub fn leftovers(&mut self) -> Result<Vec<Assigned>> {
        let mut connection = Connection::open(Family::Route, 0)
            .map_err(PlatformError::kernel("cannot open a netlink socket for addresses"))?;
        let mut all =
            addresses::list(&mut connection).map_err(PlatformError::kernel("cannot list addresses"))?;
        all.retain(Assigned::is_virtual);
        Ok(all)
    }

    /// Ends the traffic of an address that a previous agent left, and removes the address.
    pub fn remove_leftover(&mut self, found: &Assigned) -> Result<()> {
        if let Ok(fence) = &mut self.fence {
            fence.close(found.address)?;
        }
        self.addresses.remove(found).map(|_| ())
    }

    /// Adds the address, or sees to it that its lifetime reaches beyond `until`.
    fn keep(&mut self, address: &VirtualAddress, interface: u32, until: Now) -> Result<()> {
        let there: Vec<Assigned> = self.monitor.assigned(address.address).cloned().collect();
        if let Some(foreign) = there.iter().find(|found| !found.is_ours()) {
            return Err(PlatformError::Refused(format!(
                "{}/{} is on this host already (interface {}, protocol {}), put there by another program: take it \
                 out of that one's configuration and remove it, then it is taken here",
                foreign.address, foreign.prefix_len, foreign.interface, foreign.protocol
            )));
        }
        let in_place =
            |found: &Assigned| found.interface == interface && found.prefix_len == address.prefix_len;
        for misplaced in there.iter().filter(|found| !in_place(found)) {
            self.addresses.remove(misplaced)?;
        }
        let now = clock::now();
        let valid_s = lifetime_s(until.saturating_sub(now));
        if !there.iter().any(in_place) {
            self.addresses.add(address, interface, valid_s)?;
        } else if self.kept.get(address).is_none_or(|&kept| kept < until + LIFETIME_FUZZ) {
            self.addresses.renew(address, interface, valid_s)?;
        } else {
            return Ok(());
        }
        self.kept.insert(address.clone(), now + Duration::from_secs(valid_s.into()));
        // Without a fence the address answers as soon as it is added, so check that the lease has not ended meanwhile.
        if self.fence.is_err() && clock::now() >= until {
            self.remove(address)?;
            return Err(PlatformError::Refused(format!(
                "the proof for {} was over before the address was there",
                address.address
            )));
        }
        Ok(())
    }

    /// Installs the fence on every interface of ours that is there.
    fn raise_fence(&mut self) -> Result<()> {
        let Ok(fence) = &mut self.fence else { return Ok(()) };
        self.monitor.catch_up()?;
        let mut present: HashMap<String, u32> = HashMap::new();
        for address in &self.watched {
            if let Some(link) = self.monitor.link(&address.interface) {
                present.insert(link.name.clone(), link.index);
            }
        }
        let interfaces: Vec<&str> = present.keys().map(String::as_str).collect();
        let all: Vec<IpAddr> = self.watched.iter().map(|address| address.address).collect();
        fence.install(&interfaces, &all)?;
        self.fenced = present;
        Ok(())
    }

    fn open_fence(&mut self, address: &VirtualAddress, until: Now) -> Result<()> {
        self.fence.as_mut().map_or(Ok(()), |fence| fence.open_until(address.address, until))
    }

    fn close_fence(&mut self, address: &VirtualAddress) -> Result<()> {
        self.fence.as_mut().map_or(Ok(()), |fence| fence.close(address.address))
    }

    fn link_of(&self, address: &VirtualAddress) -> Result<&Link> {
        self.monitor.link(&address.interface).ok_or_else(|| {
            PlatformError::Refused(format!(
                "interface {}, for {}, is not there",
                address.interface, address.address
            ))
        })
    }

    fn sender(&self, address: &VirtualAddress, what: &str) -> Result<(u32, Mac)> {
        let link = self.link_of(address)?;
        let refused =
            |why| PlatformError::Refused(format!("cannot {what} {}: the interface {why}", place(address)));
        // Check for a carrier first: the kernel silently accepts frames that it cannot send.
        if !link.carrier {
            return Err(refused(if link.up { "has no carrier" } else { "is down" }));
        }
        Ok((link.index, link.mac.ok_or_else(|| refused("has no Ethernet address"))?))
    }

    fn send(&self, address: &VirtualAddress, interface: u32, frame: &Frame, what: &str) -> Result<()> {
        let socket = if address.address.is_ipv4() { &self.arp } else { &self.ndp };
        let socket = socket.as_ref().ok_or_else(|| {
            PlatformError::Refused(format!("{} is not among the configured addresses", address.address))
        })?;
        socket
            .send(interface, frame)
            .map_err(PlatformError::kernel(format!("cannot {what} {}", place(address))))
    }
}

/// Removes the fence from this host, for uninstalling. Returns whether there was one.
pub fn uninstall_fence() -> Result<bool> {
    let mut fence = fence::Kernel::open().map_err(PlatformError::Refused)?;
    fence.uninstall()
}

/// Whether the kernel and this process's rights permit a fence, without leaving anything behind; for `check`.
pub fn fence_available(lease: Duration) -> Fence {
    match fence::Kernel::open() {
        Ok(kernel) => Fence::Kernel { shortcomings: kernel.shortcomings() },
        Err(reason) => Fence::Unavailable { reason, worst_case_s: lifetime_s(lease) + LIFETIME_DELAY_S },
    }
}

/// The lifetime to give an address when `left` remains of its proof: it ends after the proof, though the kernel rounds.
fn lifetime_s(left: Duration) -> u32 {
    let whole = left.as_secs().saturating_add(u64::from(left.subsec_nanos() > 0));
    u32::try_from(whole.saturating_add(1)).unwrap_or(u32::MAX - 1).min(u32::MAX - 1)
}

async fn heard(socket: Option<&PacketSocket>) -> Result<Heard> {
    match socket {
        Some(socket) => socket.heard().await,
        None => pending().await,
    }
}

/// Retries reading a netlink list that changed while it was read.
fn retry_interrupted<T>(mut read: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    for _ in 1..LIST_ATTEMPTS {
        match read() {
            Err(Errno::EINTR) => {}
            other => return other,
        }
    }
    read()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_outlives_its_proof_by_a_second() {
        let of = |ms| lifetime_s(Duration::from_millis(ms));
        assert_eq!([of(1), of(400), of(1000), of(1001)], [2, 2, 2, 3]);
        assert_ne!(lifetime_s(Duration::MAX), u32::MAX, "that would mean for ever");
    }
}
