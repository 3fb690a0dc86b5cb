//! Cluster mode from end to end: real processes on loopback, one module a subject.

#[path = "../interpreters/mod.rs"]
mod interpreters;
#[path = "../repeats/mod.rs"]
mod repeats;
#[path = "../secured/mod.rs"]
mod secured;
#[path = "../writers/mod.rs"]
mod writers;

mod clients;
mod comeback;
mod compare;
mod databases;
mod failover;
mod guides;
mod harness;
mod insync;
mod lab;
mod lab_clients;
mod lab_faults;
mod lab_init;
mod lab_report;
mod lab_size;
mod lab_up;
mod lab_workload;
mod last_copy;
mod member;
mod migration;
mod mixed;
mod peer_migrations;
mod planted;
mod readme;
mod repairs;
mod restore;
mod shipped;
mod tls;
mod typing;
mod verbs;

use std::path::PathBuf;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::scratch::Scratch;

/// The node under test.
fn node() -> PathBuf {
    Binaries::locate(None, None).unwrap().node
}

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A settled cluster of the node under test.
async fn cluster(masters: usize, replicas_each: usize) -> Cluster {
    Cluster::start(&Shape::of(&node(), masters, replicas_each), scratch()).await.unwrap()
}
