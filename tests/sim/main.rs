//! Deployments under Sentinels in the simulator.

mod commands;
mod insync;
mod last_copy;
mod rules;
mod stories;
mod trust;
