//! `redoubtctl`: the operator's tool for a deployment of either mode.
//!
//! It has no agent on the hosts. Every verb surveys the deployment, makes a plan from what it found, prints that, and then
//! takes the steps that are still missing. So a verb that was killed can be run again. `tests/floors.rs` says what may
//! use what.

mod advice;
mod cli;
mod console;
mod ctl;
mod folder;
mod kubernetes;
mod moment;
mod table;
mod transfer;
mod verbs;

pub use cli::run;
#[cfg(feature = "fuzzing")]
pub use verbs::migrating::moving::fuzzing;
