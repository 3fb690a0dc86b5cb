//! redoubt-vip-hook: a virtual IP that follows the master, and never answers from two hosts.
//!
//! Data flows through the folders in this order: `config` (what the user wants), `core` (when this
//! host may hold an address: a state machine without clock or I/O), `platform` (Linux: addresses,
//! the kernel's lease, ARP and neighbour discovery), `agent` (sockets and timers between the two),
//! and `cli` (what the user types, and what Sentinel calls). `control` is what the last two say to each
//! other, `clock` the one clock, `output` the way to the terminal.
//!
//! The agent trusts no event. A script's call or a Sentinel's message only triggers a round of questions, and only the
//! answers move an address. `agent/host.rs` is all that the agent needs from its host, so that tests can stand in for
//! Linux.
//!
//! The simulator (`core/sim/`) runs three to five hosts whose clocks drift and jump. It also checks that no takeover
//! goes back to an older epoch, and that the agent removes no address that it did not add.

// `output` comes first, since its macros are visible only in the modules after it.
#[macro_use]
pub mod output;

pub mod agent;
pub mod cli;
pub mod clock;
pub mod config;
pub mod control;
pub mod core;
pub mod platform;
