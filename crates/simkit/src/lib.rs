//! The parts that Redoubt's five simulators share: those of the Sentinel, the cluster, slot migration, replication and the virtual IP.
//!
//! A simulator runs real state machines against models of everything around them. Time is a number that it advances, and all
//! randomness follows from one seed, so a run replays exactly.
//!
//! - [`queue`]: the events to come, in a fixed order.
//! - [`time`]: units of virtual time, and clocks that drift and jump.
//! - [`network`]: cuts, partitions and slow hosts, and delivery in order.
//! - [`seeds`]: series of seeds in tests, their length, and the replay of one seed.
//!
//! Nothing here draws a random number. Each simulator has its own delays and faults, and the order of its draws is what a seed means.

pub mod network;
pub mod queue;
pub mod seeds;
pub mod time;
