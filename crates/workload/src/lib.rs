//! An application's workload: how it is recorded, whether it can run on a cluster, and how it is played again.
//!
//! ```text
//! lines of MONITOR ─► monitor ─► requests ─► observer ─► Recording ─► fitness     can a cluster serve it?
//!                                              └ mask ┘       └─────► stand_in    keys and commands for a replay
//! ```
//!
//! A [`recording::Recording`] has no key's name and no value, so it can be shared. Only the observer's examples name
//! keys, and they are never stored. Nothing here touches a socket: `redoubtctl` reads the servers, and the lab replays.

pub mod fitness;
pub mod mask;
pub mod monitor;
pub mod observer;
pub mod recording;
mod rules;
mod sample;
pub mod stand_in;
#[cfg(test)]
mod tests;

use redoubt_wire::commands::spec::CommandSpec;

/// Finds the spec of a call in the node's table of commands. It is passed in, so that the harness builds without the engine.
pub type Lookup = fn(&[&[u8]]) -> Option<&'static CommandSpec>;
