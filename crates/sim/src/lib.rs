//! A simulator of whole Sentinel deployments.
//!
//! The Sentinels are the real state machine ([`redoubt_sentinel::core`]), beside models of redis-sentinel
//! ([`classic`]) in some runs. The data nodes are those of [`redoubt_simnode`]; network, disks and clocks are models. Time is
//! a number that the simulator advances, and everything random follows from one seed, so a run that fails
//! replays exactly: `redoubt-lab sim --seed N --trace`.
//!
//! [`plan`] says what a run consists of, [`world`] holds it and lets time pass, [`net`], [`node`] and [`sentinel`] are its
//! parts, [`faults`] breaks them, and [`agents`] ask whom Sentinels vouch for. [`checks`], [`records`], `losses` and `last_copy` have
//! the rules that must hold all the while. [`mod@run`] tells the story of one seed, and [`campaign`] of many.
//!
//! Deployments have 3 to 9 Sentinels and up to 20 masters. Sentinels crash just before or after their
//! state reaches the disk, and nodes return empty, older, as clones or as strangers ([`files`]). After the faults, all Sentinels must
//! agree within `Plan::agreement_bound`, which follows from their settings. With an in-sync set, all replies must fit one history.

pub mod agents;
mod automatic;
mod bad_disks;
pub mod brain;
pub mod campaign;
pub mod checks;
mod choice;
pub mod classic;
mod commands;
pub mod faults;
pub mod files;
mod last_copy;
mod losses;
mod lost_volumes;
pub mod net;
pub mod node;
pub mod plan;
pub mod records;
pub mod run;
pub mod sentinel;
mod serving;
mod sick_hosts;
mod silent_hosts;
mod sites;
pub mod world;

pub use redoubt_simkit::time;
