//! The harness: starts deployments, injects faults, measures, reports.
//!
//! From the bottom up: [`ports`], [`scratch`] and [`process`] hold what must be given back
//! whatever happens; [`server`] is one server, [`deployment`] a Sentinel deployment of
//! them; [`discovery`] finds the master as clients do, [`load`] writes to it and keeps
//! book; [`failover`] puts these together into one round of a fault and its mending,
//! which [`demo`] shows, [`mod@bench`] repeats, and the end-to-end tests assert upon.
//! [`cluster`] is a whole cluster with the same round; [`traffic`] is its load, which leaves a [`history`] to check.
//! [`netns`] makes a network of hosts; [`vip`] is a deployment there whose clients know a virtual address.
//! [`standing`] finds the deployments of `up` again. [`report`] shows what a comparison measured.
//! [`pages`] writes the manual pages of all programs.
//! [`sim`] stands apart: it runs Sentinels without processes, on virtual time.

// Its macros take the place of the standard library's, which panic when the reader of a pipe leaves.
#[macro_use(eprint, eprintln, print, println)]
extern crate redoubt_vip_hook;

pub mod bench;
pub mod binaries;
pub mod client;
pub mod cluster;
pub mod compare;
pub mod dataset;
pub mod demo;
pub mod deployment;
pub mod discovery;
pub mod error;
pub mod failover;
pub mod history;
pub mod launcher;
pub mod load;
pub mod netns;
pub mod pages;
pub mod played;
pub mod ports;
pub mod process;
pub mod report;
pub mod scratch;
pub mod server;
pub mod sim;
pub mod standing;
pub mod tool;
pub mod traffic;
pub mod view;
pub mod vip;
pub mod wait;

pub use error::{LabError, Result};
