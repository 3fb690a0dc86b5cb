//! A deployment behind virtual addresses: hosts of a network of its own, faults, and what each cost.
//!
//! [`site`] starts three hosts with node, Sentinel and the program that moves the address, a client that knows nothing
//! but the address ([`writer`]), and probers that ask on both sides of a cut who answers for it ([`holders`]). A
//! [`Fault`] is injected into the master's host and healed in [`site::Site::round`], on which the agent's
//! end-to-end tests assert. `bench vip` consists of rounds of [`compare`](crate::compare) instead.

pub mod holders;
pub mod site;
pub mod writer;

use std::time::Duration;

pub use site::{Mover, Shape, Site};

pub use crate::fault::Fault;

/// The measurements of one fault.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The fault that was injected.
    pub fault: Fault,
    /// The host that was the master, by its number.
    pub from: usize,
    /// The host that answers for the virtual IP after the fault.
    pub to: usize,
    /// The time from the last acknowledged write before the fault to the first after it, in ms.
    pub outage_ms: f64,
    /// How long two hosts answered for the address until the fault was healed, in ms; the probes are
    /// [`site::PROBE_PERIOD`] apart.
    pub dual_ms: f64,
    /// Whether the client's neighbour table named the new host as soon as it could write again.
    pub neighbour: bool,
    /// Whether the new host was still the master after the fault was healed.
    pub kept: bool,
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
