//! Replication: one stream of effects, the replicas that take it, and the master it may come from.
//!
//! Everything here is a state machine without clock and I/O. [`role::Replication`] is the whole:
//! it owns the feeding side ([`feed::Feed`]) and, on a replica, the link to the master
//! ([`link::ReplicaLink`]). It lives under the engine's lock; the one thing used outside of
//! it is the [`backlog::Reader`] that writes the stream to a replica's socket. Times are
//! milliseconds of one monotonic clock.
//!
//! What a driver does, always ending with the outputs:
//!
//! - **Outputs.** After any call: `feed.poll_output()` and `poll_output()` until both are
//!   empty, each carried out in order. Then sleep until `poll_timeout()` and call
//!   `handle_timeout`, but hand in first what has arrived meanwhile.
//! - **A command wrote something.** Ask `feed.take_select_needed()` before encoding an effect; `feed.append` the
//!   batch's bytes, and wake the writers of the replicas' sockets. The offset that it returns is what WAIT compares
//!   with `feed.count_acks`.
//! - **Counts of keys.** `feed.append_counts` whenever `feed.are_counts_due`; on a replica, `compare_counts` with each
//!   REPLCONF of the stream.
//! - **A connection becomes a replica.** Its REPLCONF goes to [`options::ReplicaOptions`], its SYNC or
//!   PSYNC to `feed.handle_sync` (first to `take_over` if it ends in FAILOVER), which gives it a
//!   [`feed::ReplicaId`]; then ACKs to `feed.handle_ack`, blank lines to `feed.handle_newline`, and
//!   its end to `feed.detached`. With `StartStream` its writer gets a reader, whose slices it writes.
//! - **Snapshots.** `StartSnapshot` asks for a snapshot; at the snapshot point, under the engine's lock,
//!   `feed.snapshot_started` says which replicas receive it and how. To sockets the driver writes `$EOF:<mark>`, the
//!   payload and the mark to each, reports with `feed.payload_progress`, and calls `feed.snapshot_finished` when all of
//!   it is handed over. To a file it calls that when the file is complete, sends it where `SendFile` says (`$<length>`
//!   before it), and calls `feed.payload_sent`. When BGSAVE or the like runs the one snapshot that there can be,
//!   `feed.set_background_busy`.
//! - **REPLICAOF.** `follow` and `promote`. `Connect`, `Close` and `handle` concern the one connection to the
//!   master; after `Close` nothing of the old connection is reported any more, and what was
//!   read from it is thrown away.
//! - **FAILOVER.** `start_failover` and `abort_failover`; while one is under way `failover_step` after
//!   everything that happens, whose steps are carried out: follow, or be a master again.
//! - **Bytes from the master.** `handle_master_bytes` until it gives nothing more; what it left is
//!   offered again after loading. On `Stream`: `next_command`, execute, and `finish_unit` if it ends a
//!   unit, until there is no command. A link that breaks inside MULTI voids what was queued.
//!   While `wants_standing`, `set_standing` comes before the bytes: the replica may decide to keep its data (`meeting.rs`).
//! - **A fork.** After bytes from the master, `take_fork` may ask the driver to go back in the history (`fork.rs`).
//! - **A second connection.** After `ConnectSecond` the bytes to hand in are those of the connection that
//!   `link.listens_to()` names, which may change with any call. `Close` ends both.
//! - **Loading.** `load_starting` when the old data go (at `StartLoad` if parsed from the socket, at
//!   `PayloadEnd` if from a file, with `replaces: false` for swapdb), then `load_succeeded` or `Input::LoadFailed`,
//!   both after `PayloadEnd` or, if the loader fails earlier, at once.
//!
//! # Rules that span the modules
//!
//! A replica gets its reader of the stream at the snapshot point of its full synchronisation, so no later write is lost
//! while the snapshot is on its way. If the snapshot has a connection of its own, the stream is sent meanwhile. The
//! replica's driver buffers those bytes, and the state machine sees them only after the load. A replica that loads
//! beside its dataset (`repl-diskless-load swapdb`) serves the old data meanwhile, if both belong to one history.
//!
//! A replica passes on exactly the bytes that it received, at the same offsets. It counts an offset as reached only
//! between commands and outside of MULTI, where its data equal what its master had at that offset.
//!
//! A promotion or a restart begins a new history (`lineage.rs`). If the node is told to follow a master before anything
//! was written to that history, and no other node knows of it, the node takes it back. It can then ask to continue
//! under the id that its master knows.
//!
//! During FAILOVER and a shutdown the stream does not advance until a replica has acknowledged all of it: writes are
//! paused, no key expires, and no PING is sent. The data of a restarted master that waits to be confirmed (`guard.rs`)
//! do not change either, and it serves no replica that could hold more than it does.
mod acks;
mod attach;
pub mod backlog;
mod channels;
pub mod counts;
mod cron;
mod difference;
pub mod failover;
pub mod feed;
#[cfg(test)]
mod feed_tests;
mod figures;
pub mod fork;
mod guard;
mod handshake;
mod history;
pub mod hold;
pub mod info;
pub mod insync;
pub mod introduction;
mod limits;
pub mod lineage;
pub mod link;
#[cfg(test)]
mod link_tests;
pub mod master_stream;
mod meeting;
pub mod mistakes;
pub mod options;
pub mod past;
pub mod payload;
pub mod recorder;
pub mod refill;
pub mod retry;
pub mod role;
mod schedule;
pub mod second;
pub mod sessions;
pub mod stamps;
pub mod stream;
mod unit;
