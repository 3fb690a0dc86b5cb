//! A simulator of whole Sentinel deployments.
//!
//! The Sentinels are the real state machine ([`redoubt_sentinel::core`]), beside models of redis-sentinel
//! ([`classic`]) in some runs; data nodes, network, disks and clocks are models. Time is a number
//! that the simulator advances, and everything random follows from one seed, so a run that fails
//! replays exactly: `redoubt-lab sim --seed N --trace`.
//!
//! [`plan`] says what a run consists of, [`world`] holds it and lets time pass, [`net`], [`node`],
//! [`replication`] and [`sentinel`] are its parts, [`faults`] breaks them, [`agents`] ask whom Sentinels vouch for, [`checks`] are
//! the rules that must hold all the while, [`mod@run`] tells the story of one seed and [`campaign`] of many.
//! [`files`] has what a node finds when it starts, and `last_copy` what its replicas make of that. [`insync`] has nodes with data and clients, for the in-sync set.
//!
//! Deployments have 3 to 9 Sentinels and up to 20 masters. Sentinels crash just before or after their
//! state reaches the disk, and nodes return empty, older, as clones or as strangers. After the faults, all Sentinels must
//! agree within `Plan::agreement_bound`, which follows from their settings. In the scenario `in-sync` the nodes run the
//! real `Member` and clients write at every node that considers itself the master; all replies must fit one history.

pub mod agents;
mod bad_disks;
pub mod brain;
pub mod campaign;
pub mod checks;
pub mod classic;
pub mod faults;
pub mod files;
pub mod insync;
mod last_copy;
mod lost_volumes;
pub mod net;
pub mod node;
pub mod plan;
pub mod replication;
pub mod run;
pub mod sentinel;
mod serving;
mod sick_hosts;
mod silent_hosts;
mod sites;
pub mod world;

pub use redoubt_simkit::time;
