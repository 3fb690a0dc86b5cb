//! A node's or a Sentinel's records for `redoubtctl history`: failovers, restarts, stalls and full synchronisations.
//!
//! A state machine emits an [`Event`], and its driver adds that to the member's [`Journal`], which stamps it with the
//! time. The journal keeps the last records of each kind in memory, where HISTORY or SENTINEL HISTORY finds them, and a thread
//! of its own appends them to a file. Nothing in a member depends on that file, so no trouble with it stops the member.

mod file;
mod journal;
mod record;
mod records;

pub use journal::{Journal, unix_ms};
pub use record::{Cause, Event, Failover, Lacked, LastRun, Phase, Record, STALL_MS, SyncReason, clipped};
