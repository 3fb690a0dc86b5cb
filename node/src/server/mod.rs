//! Sockets: listeners, the connection loop, cron, signals, and the threads they run on.
//!
//! One control thread accepts connections and keeps the timers; `io-threads` workers serve
//! them, each with a readiness loop of its own, so that a connection's wake-ups never cross
//! threads; a small pool does what may block. All of them meet at the engine's lock.

pub mod acl;
pub mod aof;
pub mod aside;
mod client_memory;
pub mod clock;
pub mod cluster;
pub mod config;
pub mod connection;
mod crash;
pub mod cron;
pub mod cuts;
pub mod facts;
pub mod fault;
pub mod heart;
mod input;
pub mod insync;
pub mod leftovers;
pub mod listener;
pub mod load;
mod lobby;
pub mod migrate;
pub mod open_files;
pub mod outbox;
pub mod pace;
pub mod peer;
mod reload;
pub mod replication;
pub mod replies;
pub mod resharding;
pub mod restore;
mod right_of_way;
pub mod save;
pub mod shared;
pub mod shutdown;
pub mod start;
pub mod tasks;
#[cfg(test)]
pub mod testing;
mod together;
pub mod traffic;
pub mod wait;
pub mod watermark;
pub mod worker;
pub mod workspace;
