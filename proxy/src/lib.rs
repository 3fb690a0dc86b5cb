//! `redoubt-proxy`: runs beside an application, looks like one Redis to it, and hides the failovers of the master behind it.
//!
//! `core/` has the rules, without I/O: one state machine for each client, and one that decides who the master is. `driver/` connects
//! them to sockets, on one thread.

mod core;
mod driver;

pub use driver::run;

pub use crate::core::commands::{Effect, effect_of};
