//! What the agent needs of its host. [`Platform`](crate::platform) implements it on Linux; tests use a mock.

use std::future::Future;
use std::net::IpAddr;
use std::time::Duration;

use crate::control::Fence;
use crate::core::types::{Action, AddressState, VirtualAddress};
use crate::platform::interfaces::Interfaces;

/// An event on the host that the agent reacts to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostEvent {
    /// A virtual address or its interface changed.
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
        by: [u8; 6],
    },
}

/// The host's operations. All but [`Host::next`] and [`Host::drain`] return quickly.
pub trait Host {
    /// Watches and fences these addresses from now on. Addresses that are no longer among them have been dropped
    /// before.
    ///
    /// # Errors
    /// Returns the kernel's error if it refuses.
    fn configure(&mut self, addresses: &[VirtualAddress]) -> Result<(), String>;

    /// Carries out an action on an address.
    ///
    /// # Errors
    /// Fails if the kernel refuses, or if the lease of an [`Action::Hold`] has already ended.
    fn act(&mut self, address: &VirtualAddress, action: Action) -> Result<(), String>;

    /// Gives the connections of an address that is about to be dropped a moment to end, well within its lease.
    fn drain(&mut self, address: &VirtualAddress);

    /// The current state of a virtual address on this host.
    ///
    /// # Errors
    /// Returns the kernel's error if it refuses.
    fn state(&mut self, address: &VirtualAddress) -> Result<AddressState, String>;

    /// Removes what a previous agent left on this host, other than the addresses in `keep`. Returns one message for
    /// each thing done.
    fn remove_leftovers(&mut self, keep: &[VirtualAddress]) -> Vec<Result<String, String>>;

    /// The addresses of this host's interfaces, without loopback and link-local ones.
    ///
    /// # Errors
    /// Returns the kernel's error if it refuses.
    fn own_addresses(&mut self) -> Result<Vec<IpAddr>, String>;

    /// This host's interfaces and their networks.
    ///
    /// # Errors
    /// Returns the kernel's error if it refuses.
    fn interfaces(&mut self) -> Result<Interfaces, String>;

    /// The protection that the kernel gives if the agent dies.
    fn fence(&self, lease: Duration) -> Fence;

    /// Waits for the host's next event. Cancel-safe: the future may be dropped without losing an event.
    fn next(&mut self) -> impl Future<Output = Result<HostEvent, String>>;
}
