//! The harness: starts deployments, injects faults, measures, reports.
//!
//! From the bottom up: [`ports`], [`scratch`] and [`process`] hold what must be given back
//! whatever happens; [`server`] is one server, [`deployment`] a Sentinel deployment of
//! them; [`subscription`] records what its Sentinels publish; [`traffic`] is the load, which leaves
//! a [`history`] to check; [`cluster`] is a whole cluster. [`compare`] puts these together into rounds of faults,
//! which [`demo`] shows and [`mod@bench`] repeats. [`failover`] is a short round for tests with deployments of their own.
//! [`tls`] makes all servers and connections of the process use TLS, and [`logins`] reaches the servers of `init`.
//! [`netns`] makes a network of hosts; [`vip`] is a deployment there whose clients know a virtual address.
//! [`standing`] finds the deployments of `up` again. [`report`] shows what a comparison measured, and
//! [`figures`] writes the manual's figures.
//! [`sim`] stands apart: it runs Sentinels without processes, on virtual time.
//!
//! In `compare`, each round is a child process, in network namespaces of its own if it needs hosts. `compare/stage.rs`
//! gives both modes one interface, `compare/faults.rs` injects and heals faults, and `compare/events.rs` reads the
//! servers' logs. `bench/failover.rs`, `bench/loss.rs` and `bench/restarts.rs` consist of such rounds. Only `report/figures.rs` rounds a
//! number.
//!
//! The simulator's deployments have 3 to 9 Sentinels and up to 20 masters. Sentinels crash just before or after their
//! state reaches the disk, and nodes return empty, older, as clones or as strangers. `sim/checks.rs` lists the rules
//! that hold meanwhile. After the faults, all Sentinels must agree within `Plan::agreement_bound`, which follows from
//! their settings. In the scenario `in-sync` the nodes run the real `Member` and clients write at every node that
//! considers itself the master; all replies must fit one history.

// This crate's print macros replace the standard library's, which panic when the reader of a pipe exits.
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
pub mod error;
pub mod failover;
pub mod fault;
pub mod figures;
pub mod history;
pub mod launcher;
pub mod logins;
pub mod netns;
pub mod played;
pub mod ports;
pub mod process;
pub mod report;
pub mod scratch;
pub mod server;
pub mod sim;
pub mod standing;
pub mod subscription;
pub mod tls;
pub mod tool;
pub mod traffic;
pub mod up;
pub mod view;
pub mod vip;
pub mod wait;

pub use error::{LabError, Result};
