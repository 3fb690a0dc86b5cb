//! What the agent needs of its host. [`Platform`](crate::platform) implements it on Linux; tests use a mock.

use std::future::Future;
use std::net::IpAddr;
use std::time::Duration;

use crate::control::Fence;
use crate::core::types::{Action, AddressState, VirtualAddress};

/// Something that happened on the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostEvent {
    /// An address or its interface changed.
    Address {
        /// The address that changed.
        address: VirtualAddress,
        /// The address's current state.
        state: AddressState,
    },
    /// Another host said that it has an address.
    Claimed {
        /// The claimed address.
        address: VirtualAddress,
        /// The other host's link-layer address.
        by: [u8; 6],
    },
}

/// The host's operations. All but [`Host::next`] return quickly.
pub trait Host {
    /// Watches and fences these addresses from now on. Addresses that are no longer among them have been dropped
    /// before.
    ///
    /// # Errors
    /// The kernel's refusal.
    fn configure(&mut self, addresses: &[VirtualAddress]) -> Result<(), String>;

    /// Carries out an action on an address.
    ///
    /// # Errors
    /// The kernel's refusal, or a [`Action::Hold`] whose time is over.
    fn act(&mut self, address: &VirtualAddress, action: Action) -> Result<(), String>;

    /// The current state of an address.
    ///
    /// # Errors
    /// The kernel's refusal.
    fn state(&mut self, address: &VirtualAddress) -> Result<AddressState, String>;

    /// Removes what a predecessor left on this host, other than the addresses to be kept. Returns one sentence for each
    /// thing done.
    fn remove_leftovers(&mut self, keep: &[VirtualAddress]) -> Vec<Result<String, String>>;

    /// The addresses of this host's interfaces, without loopback and link-local ones.
    ///
    /// # Errors
    /// The kernel's refusal.
    fn own_addresses(&mut self) -> Result<Vec<IpAddr>, String>;

    /// The protection that the kernel gives if the agent dies.
    fn fence(&self, lease: Duration) -> Fence;

    /// Waits for the next event. May be dropped while it waits; nothing is lost.
    fn next(&mut self) -> impl Future<Output = Result<HostEvent, String>>;
}
