//! Drives the replication state machine: carries out its outputs, and reports events to it.
//!
//! The machine lives in the engine. After every batch, still under the lock, `Shared::deliver` gives it the batch's
//! effects and carries out its outputs; nothing in there waits. Work that waits lives elsewhere: a replica's connection
//! is an ordinary connection whose output side is a [`writer::ReplicaWriter`]; snapshots for replicas have a thread
//! each (`snapshot.rs`); the link to the master and all timers are one task of the control thread (`link.rs`), and a
//! master's snapshot is loaded by a thread of its own (`load.rs`).

mod connection;
pub mod feeding;
mod fork;
pub mod insync;
pub mod lineage_file;
mod link;
mod load;
mod repeats;
pub mod replica_file;
mod side_file;
mod snapshot;
pub mod writer;

pub use link::run;
