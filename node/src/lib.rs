//! The sockets, threads and files of `redoubt-node`, around the database of `redoubt-engine`.
//!
//! One control thread accepts connections and keeps the timers. `io-threads` workers serve the connections, each with a
//! readiness loop of its own, so that a connection's wake-ups never cross threads. A small pool does what may block. All of them
//! meet at the engine's lock, in [`shared`]. Nothing here knows what a command does.

pub mod check;
pub mod clock;
pub mod cluster;
pub mod connection;
pub mod fault;
pub mod persistence;
pub mod process;
pub mod replication;
pub mod shared;
#[cfg(test)]
mod testing;
