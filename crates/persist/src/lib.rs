//! The formats in which a node stores its data: RDB snapshots and the append-only file.

pub mod aof;
pub mod rdb;
