//! Whole deployments under Sentinels, from end to end.

#[path = "../interpreters/mod.rs"]
mod interpreters;
#[path = "../rights/mod.rs"]
mod rights;
#[path = "../secured/mod.rs"]
mod secured;
#[path = "../writers/mod.rs"]
mod writers;

mod clients;
mod failover;
mod insync;
mod last_copy;
mod mixed_quorum;
mod rejoin;
mod rejoin_guard;
mod restart_pause;
mod tls;
mod trust;
