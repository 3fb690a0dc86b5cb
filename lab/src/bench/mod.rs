//! Measurements that repeat: failover, resharding, a virtual address, watching many masters, speed, memory, pauses, saves,
//! TLS; each against peers in the same run.

pub mod archive;
pub mod bare_loop;
pub mod by_size;
mod child;
pub mod clients;
pub mod failover;
pub mod groups;
pub mod insync;
pub mod loss;
pub mod memory;
pub mod moving;
pub mod pauses;
pub mod requests;
pub mod reshard;
pub mod restarts;
pub mod saves;
pub mod scale;
pub mod size;
pub mod speed;
pub mod standby;
pub mod sync;
pub mod table;
pub mod throughput;
pub mod tls;
pub mod turns;
pub mod undo;
pub mod watch;
