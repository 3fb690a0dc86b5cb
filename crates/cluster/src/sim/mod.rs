//! Whole clusters on virtual time: real state machines, in some runs beside models of classic Redis nodes, on a network,
//! disks and clocks that misbehave.
//!
//! A run takes everything random from its seed. First comes a time of faults: processes are killed, machines lose
//! power, the network is partitioned, firewalls reject, processes are suspended, disks are slow or fail, clocks jump,
//! and operators ask for failovers at bad moments. Then the faults end, after which all nodes must agree. `checks` has
//! the rules that hold meanwhile. In some runs nodes also come back with less data, on other files or at other addresses
//! (`returns`), which must not cost the last copy (`last_copy`).
//!
//! `sickness` has hosts whose disks are full or hang, and `shards` the engines with their data nodes, and the runs with in-sync sets.
//!
//! ```text
//! REDOUBT_CLUSTER_SEED=17 cargo test -p redoubt-cluster sim::tests::one_seed -- --nocapture
//! REDOUBT_CLUSTER_SEEDS=10000 cargo test --release -p redoubt-cluster sim::tests::faults
//! ```

mod checks;
mod classic;
mod faults;
mod host;
mod last_copy;
mod machine;
mod moves;
mod network;
pub(super) mod plan;
mod refusals;
mod returns;
mod shards;
mod sickness;
mod stories;
mod tests;
mod world;

pub(super) use world::World;

/// The result of a simulated run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    /// The first rule that was broken, and when.
    pub broken: Option<String>,
    /// The number of elections won during the run.
    pub elections: usize,
    /// The number of bus messages sent during the run.
    pub messages: u64,
    /// How long the nodes took to agree after the faults ended, in milliseconds.
    pub agreed_after_ms: u64,
}
