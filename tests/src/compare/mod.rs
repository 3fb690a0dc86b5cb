//! Sentinel mode against Cluster mode, on the same faults and the same load.

pub mod results;
