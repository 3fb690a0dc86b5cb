//! The harness: starts processes, hosts and load, for the lab and for all tests.
//!
//! From the bottom up: [`ports`], [`scratch`] and [`process`] hold what must be given back
//! whatever happens; [`server`] is one server, [`deployment`] a Sentinel deployment of
//! them; [`subscription`] records what its Sentinels publish; [`traffic`] is the load, which leaves
//! a [`history`] to check; [`cluster`] is a whole cluster. [`compare`] puts these together into rounds of faults,
//! which [`demo`] shows and the lab's benchmarks repeat. [`loadgen`] is the load that measures speed.
//! [`tls`] makes all servers and connections of the process use TLS, and [`logins`] reaches the servers of `init`.
//! [`netns`] makes a network of hosts; [`vip`] is a deployment there whose clients know a virtual address.
//! [`standing`] finds the deployments of `up` again, and [`cli`] has the verbs that need nothing but this crate.
//!
//! In a comparison, each round is a child process, in network namespaces of its own if it needs hosts. `compare/stage.rs`
//! gives both modes one interface, `compare/faults.rs` injects and heals faults, and `compare/events.rs` reads the
//! servers' logs.

// This crate's print macros replace the standard library's, which panic when the reader of a pipe exits.
#[macro_use(eprintln, print, println)]
extern crate redoubt_vip_hook;

pub mod binaries;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod compare;
pub mod dataset;
pub mod demo;
pub mod deployment;
pub mod error;
pub mod fault;
pub mod history;
pub mod json;
pub mod launcher;
pub mod loadgen;
pub mod logins;
pub mod netns;
pub mod peers;
pub mod ports;
pub mod process;
pub mod procfs;
pub mod proxy;
pub mod scratch;
pub mod server;
pub mod standing;
pub mod statistics;
pub mod subscription;
pub mod tls;
pub mod tool;
pub mod traffic;
pub mod up;
pub mod view;
pub mod vip;
pub mod wait;

pub use error::{LabError, Result};
