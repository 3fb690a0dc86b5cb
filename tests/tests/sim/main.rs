//! Deployments under Sentinels in the simulator.

mod commands;
mod insync;
mod rules;
mod seeds;
mod stories;
