//! A drop-in for redis-sentinel.
//!
//! [`core`] holds every rule and timer and does no I/O; `driver` connects it to sockets, the
//! clock, processes and its file; [`run`] is the program.
//!
//! Epochs are counted for all masters together, but votes are given for each master. An election therefore continues in
//! its own epoch even if another master's election has raised the count, and many masters can fail over at once. Two
//! nodes must never be promoted in one epoch: after a promotion whose outcome is unknown, the next attempt is an
//! election in a new epoch.
//!
//! Redis's Sentinels stand for election at random times, and wait twice the failover timeout after voting for another.
//! Here they take turns in the order of their ids, and wait longer only while elections keep failing. A Sentinel that
//! did not run for a while does not count that time as another instance's silence.
//!
//! The links use plain sockets instead of a client library, because a Sentinel must know the moment a connection
//! breaks, pairs replies with commands itself, and keeps sending while the other end is silent.
//!
//! In `core/tests/`, `solo.rs` lets a test play all the peers of one Sentinel, message by message. `redoubt-sim` simulates
//! whole deployments.

mod check_config;
pub mod core;
mod driver;
mod program;

pub use program::run;
