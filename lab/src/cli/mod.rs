//! One file for each verb: its arguments, and the function that runs it.

pub mod bench_archive;
pub mod bench_clients;
pub mod bench_failover;
pub mod bench_insync;
pub mod bench_loss;
pub mod bench_memory;
pub mod bench_move;
pub mod bench_pauses;
pub mod bench_reshard;
pub mod bench_restarts;
pub mod bench_saves;
pub mod bench_size;
pub mod bench_speed;
pub mod bench_sync;
pub mod bench_throughput;
pub mod bench_tls;
pub mod bench_vip;
pub mod bench_watch;
mod common;
pub mod compare;
pub mod demo;
pub mod examples;
pub mod figures;
pub mod history;
mod methods;
pub mod sim;
pub mod up;
